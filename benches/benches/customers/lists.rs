//! Measures the searches and lists of the console, and what they do to the leases that run beside them.
//!
//! Every customer has a name and metadata, and a tenth of them have usage. Each request is repeated without a
//! pause at one node. Meanwhile an edge checks keys that it has never seen, each of which needs a lookup and a
//! lease. That node is the issuer of a third of them.

use crate::Failure;
use crate::catalog::Catalog;
use crate::cluster::Cluster;
use crate::http::Http;
use crate::load::{ALLOWED, Client};
use crate::options::Options;
use serde_json::{Value, json};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};
use std::{fs, thread};
use tollgate::admin_client::AdminClient;
use tollgate::args::Admin;
use tollgate_benches::workload::Credential;
use tollgate_core::model::credential::Composed;

/// The first checks that are timed beside each kind of request, if there are enough customers.
const LEASES: usize = 300;
/// The pause between two of them.
const LEASE_PAUSE: Duration = Duration::from_millis(10);
/// The connections that make the usage.
const CONNECTIONS: usize = 16;

/// Each request with its name. `CUSTOMER` stands for the id of one.
const REQUESTS: [(&str, &str); 18] = [
    ("no request", ""),
    ("search, no match", "/search?q=nobody"),
    ("search by metadata", "/search?q=owner-7@example.com"),
    ("search by a whole key", "/search"),
    ("customers by name", "/summaries?limit=25"),
    ("customers by usage", "/summaries?limit=25&sort=usage"),
    ("customers by quota", "/summaries?limit=25&sort=quota"),
    ("customers of a plan", "/summaries?limit=25&plan=pro"),
    ("licenses of a customer", "/licenses?customer=CUSTOMER"),
    ("keys", "/keys?limit=25"),
    ("keys of a customer", "/keys?customer=CUSTOMER"),
    ("1,000 statements", "/statements?limit=1000"),
    ("statements of a customer", "/statements?customer=CUSTOMER"),
    ("credits of a license", "/credits?license=lic-7"),
    ("seats of a license", "/seats?license=lic-7"),
    ("refusals of a license", "/licenses/lic-7/refusals"),
    ("entitlements of a license", "/licenses/lic-7/entitlements"),
    ("audit log", "/audit?limit=25"),
];

pub(crate) fn run(options: &Options) -> Result<(), Failure> {
    options
        .customers
        .iter()
        .try_for_each(|&customers| measure(options, customers))
}

fn measure(options: &Options, customers: u32) -> Result<(), Failure> {
    if customers < 100 {
        return Err("lists needs at least 100 customers".into());
    }
    let catalog = Catalog::new(customers, options.limits);
    let (used, unused) = catalog.keys.split_at(catalog.keys.len() / 10);
    let cluster = prepare(options, &catalog, used)?;
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()?;
    let admin = Admin {
        addr: vec![cluster.local.node(1).admin],
        tls_dir: cluster.dir.path.join("tls"),
        admin: "admin".to_owned(),
    };
    let admin = AdminClient::new(&admin).map_err(|failure| failure.message)?;
    let mut edge = Http::open(cluster.edge_addresses()[0])?;

    println!("\n{customers} customers. Times are in ms, and a request includes its TLS handshake.");
    println!(
        "{:28}{:>24}{:>32}",
        "", "the request", "a first check beside it"
    );
    println!("{:28}{1:>24}{1:>32}", "", "median     p99     max");
    for ((name, path), keys) in REQUESTS
        .into_iter()
        .zip(unused.chunks(LEASES.min(unused.len() / REQUESTS.len())))
    {
        let target = format!(
            "/admin/v1{}",
            path.replace("CUSTOMER", &Credential::customer(7).to_string())
        );
        let request = || {
            match path {
                "/search" => runtime
                    .block_on(admin.try_out::<Value>(&target, &[], &json!({ "q": used[7].text })))
                    .map(drop),
                _ => runtime.block_on(admin.get_bytes(&target)).map(drop),
            }
            .map_err(|failure| failure.message.into())
        };
        let is_running = AtomicBool::new(!path.is_empty());
        let (requests, leases) = thread::scope(|scope| {
            let repeated = scope.spawn(|| {
                std::iter::from_fn(|| is_running.load(Ordering::Relaxed).then(|| timed(request)))
                    .collect::<Result<Vec<_>, _>>()
            });
            let leases = keys.iter().map(|key| {
                thread::sleep(LEASE_PAUSE);
                timed(|| admit(&mut edge, key))
            });
            let leases: Result<Vec<_>, _> = leases.collect();
            is_running.store(false, Ordering::Relaxed);
            (repeated.join(), leases)
        });
        let requests = requests.map_err(|_| "a request has panicked")??;
        println!("{name:28}{:>24}{:>32}", spread(requests), spread(leases?));
    }
    Ok(())
}

/// Starts a cluster with named customers, of which those with the `used` keys have usage.
fn prepare(options: &Options, catalog: &Catalog, used: &[Composed]) -> Result<Cluster, Failure> {
    let customers = catalog.keys.len();
    let mut cluster = Cluster::start(options, &format!("lists-{customers}"), &options.binary)?;
    let mut files = catalog.write(&cluster.dir.path, customers)?;
    let names = (0..customers).map(|number| {
        let (id, shuffled) = (Credential::customer(number), number * 7919 % customers);
        format!("[[customer]]\nid='{id}'\nname='Company {shuffled}'\nmetadata.email='owner-{number}@example.com'\n")
    });
    files.push(cluster.dir.path.join("names.toml"));
    fs::write(&files[1], String::from_iter(names))?;
    cluster.apply(&files)?;
    cluster.start_edges("")?;
    let address = cluster.edge_addresses()[1];
    thread::scope(|scope| {
        let parts = used.chunks(used.len().div_ceil(CONNECTIONS)).map(|keys| {
            scope.spawn(move || {
                let mut edge = Http::open(address)?;
                keys.iter()
                    .try_for_each(|key| edge.check(&key.text).map(drop))
            })
        });
        Vec::from_iter(parts)
            .into_iter()
            .try_for_each(|part| part.join().map_err(|_| "a check has panicked")?)
    })?;
    // The edges report that usage and return its leases meanwhile.
    thread::sleep(Duration::from_secs(options.rest.into()));
    cluster.wait_for_followers()?;
    Ok(cluster)
}

fn admit(edge: &mut Http, key: &Composed) -> Result<(), Failure> {
    match edge.check(&key.text)? {
        answer if answer == ALLOWED => Ok(()),
        answer => Err(format!("a first check got: {answer}").into()),
    }
}

fn timed(work: impl FnOnce() -> Result<(), Failure>) -> Result<Duration, Failure> {
    let began = Instant::now();
    work().map(|()| began.elapsed())
}

/// The median, the 99th percentile and the maximum.
fn spread(mut times: Vec<Duration>) -> String {
    times.sort_unstable();
    let at = |percent: usize| times.get(times.len().saturating_sub(1) * percent / 100);
    [50, 99, 100]
        .into_iter()
        .filter_map(at)
        .map(|time| format!("{:8.1}", time.as_secs_f64() * 1000.0))
        .collect()
}
