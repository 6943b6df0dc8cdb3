//! Tests backups and restores with real processes, beside an edge that is never restarted.

mod disaster;
mod members;
mod s3;
mod scheduled;

use super::receiver::{Receiver, Reply};
use crate::cluster::Cluster;
use crate::process::{Exit, Said, run, until};
use crate::quota::{allow, reason};
use serde_json::{Value, json};
use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::thread::JoinHandle;
use std::time::Duration;

/// The plan `metered` needs no lease, so the edge admits its requests throughout an outage.
const CATALOG: &str = r#"
    customer = [
        { id = "quiet" },
        { id = "busy" },
        { id = "metered", metadata = { stripe_customer_id = "cus_1" } },
    ]
    license = [
        { id = "quiet", customer = "quiet", plan = "small" },
        { id = "busy", customer = "busy", plan = "large" },
        { id = "metered", customer = "metered", plan = "metered" },
    ]
    [[plan]]
    id = "small"
    limit = [{ name = "calls", meter = "requests", per = "customer", quota = 10, window = "open" }]
    [[plan]]
    id = "large"
    limit = [{ name = "calls", meter = "requests", per = "customer", quota = 100000000, window = "open" }]
    [[plan]]
    id = "metered"
"#;

/// Sends checks until it is stopped, and counts those that were allowed.
struct Load {
    is_stopped: Arc<AtomicBool>,
    allowed: Arc<AtomicU64>,
    thread: JoinHandle<()>,
}

impl Load {
    fn start(cluster: &Cluster, credential: &str) -> Self {
        let (is_stopped, allowed) = (Arc::<AtomicBool>::default(), Arc::<AtomicU64>::default());
        let (stop, count) = (is_stopped.clone(), allowed.clone());
        let body = json!({ "credential": credential }).to_string();
        let edge = cluster.edge_address();
        let thread = std::thread::spawn(move || {
            while !stop.load(Ordering::Relaxed) {
                let (_, answer) = crate::process::post(&edge, "/v1/check", &body).unwrap();
                let answer: Value = serde_json::from_str(&answer).unwrap();
                count.fetch_add(u64::from(answer["allowed"] == true), Ordering::Relaxed);
                std::thread::sleep(Duration::from_millis(5));
            }
        });
        Self {
            is_stopped,
            allowed,
            thread,
        }
    }

    fn wait_for_more(&self) {
        let wanted = self.allowed.load(Ordering::Relaxed) + 50;
        until("allowed checks", || {
            (self.allowed.load(Ordering::Relaxed) >= wanted).then_some(())
        });
    }

    fn stop(self) -> u64 {
        self.is_stopped.store(true, Ordering::Relaxed);
        self.thread.join().unwrap();
        self.allowed.load(Ordering::Relaxed)
    }
}

fn words(line: &str) -> Vec<&str> {
    line.split(' ').collect()
}

fn admin(cluster: &Cluster, line: &str) -> Said {
    cluster.admin(&words(line))
}

/// Repeats a command while the cluster is unavailable.
fn done(cluster: &Cluster, line: &str) -> Value {
    cluster.done(line)
}

fn started() -> Cluster {
    let mut cluster = Cluster::elsewhere();
    cluster.add_to_node_files("[delivery]\nallow_networks = ['127.0.0.0/8']");
    start(&mut cluster);
    cluster
}

fn start(cluster: &mut Cluster) {
    cluster.start_nodes();
    fs::write(cluster.dir().join("own.toml"), CATALOG).unwrap();
    done(cluster, "apply -f own.toml --reason test");
    cluster.start_edge();
}

/// The value of a metric without labels, if the node runs and has it.
fn metric(cluster: &Cluster, node: usize, name: &str) -> Option<f64> {
    let (_, page) = crate::process::get(&cluster.metrics_address(node), "/metrics")?;
    page.lines()
        .find_map(|line| line.strip_prefix(name)?.trim().parse().ok())
}

fn leader(cluster: &Cluster) -> usize {
    until("a leader", || {
        (1..=3).find(|node| metric(cluster, *node, "tollgate_raft_is_leader") == Some(1.0))
    })
}

/// Returns the id and the credential of a new key.
fn new_key(cluster: &Cluster, license: &str) -> (String, String) {
    let key = done(
        cluster,
        &format!("key create --license {license} --reason test"),
    );
    let field = |name: &str| key[name].as_str().unwrap().to_owned();
    (field("key"), field("credential"))
}

fn billed(cluster: &Cluster, customer: &str) -> u64 {
    let rows = done(cluster, &format!("usage --customer {customer}"));
    let rows = rows.as_array().unwrap().iter();
    rows.map(|row| row["units"].as_u64().unwrap()).sum()
}

fn wait_until_billed(cluster: &Cluster, customer: &str, units: u64) {
    let found = until(&format!("{units} units of {customer}"), || {
        Some(billed(cluster, customer)).filter(|found| *found >= units)
    });
    assert_eq!(found, units, "{customer}");
}

fn destroy(cluster: &Cluster, node: usize) {
    fs::remove_dir_all(cluster.dir().join(format!("data/node-{node}"))).unwrap();
}

fn restore(cluster: &Cluster, file: &str, node: usize) -> Said {
    admin(
        cluster,
        &format!("backup restore {file} --config node{node}.toml"),
    )
}

fn wait_for_moves_of_the_edge(cluster: &Cluster, moves: usize) {
    until("the edge to follow", || {
        let log = cluster.edge_log();
        (log.matches("unacknowledged usage to the restored").count() >= moves).then_some(())
    });
}

/// A node commits an edge's reports one at a time. On a busy machine, those of a load can therefore
/// take longer than the edge waits at its shutdown.
fn stop_edge_without_backlog(cluster: &mut Cluster) {
    until("all reports to be acknowledged", || {
        let (_, page) = crate::process::get(&cluster.edge_address(), "/metrics")?;
        page.contains("\ntollgate_edge_unacknowledged_reports 0\n")
            .then_some(())
    });
    cluster.stop_edge();
}

fn bad_restores_leave_no_data(cluster: &Cluster) {
    let path = |name: &str| cluster.dir().join(name);
    let intact = fs::read(path("all.backup")).unwrap();
    let mut flipped = intact.clone();
    flipped[intact.len() - 50] ^= 1;
    let longer = [&intact[..], b"\n"].concat();
    for (bytes, what) in [
        (&flipped[..], "do not match its checksum"),
        (&intact[..intact.len() / 2], "ends too early"),
        (&longer[..], "more bytes after its end"),
    ] {
        fs::write(path("bad.backup"), bytes).unwrap();
        restore(cluster, "bad.backup", 1).fails(Exit::Failed, &["bad.backup is damaged", what]);
    }
    restore(cluster, "own.toml", 1).fails(Exit::Usage, &["own.toml is not a backup"]);

    let pepper = fs::read(path("tls/pepper")).unwrap();
    fs::write(path("tls/pepper"), vec![b'x'; pepper.len()]).unwrap();
    restore(cluster, "all.backup", 1).fails(Exit::Usage, &["needs the pepper", "`pepper.file`"]);
    fs::write(path("tls/pepper"), pepper).unwrap();
    assert!(!path("data/node-1").exists());

    // This is what a restore leaves if it is killed. The next one cleans up.
    fs::create_dir_all(path("data/node-1/restoring/sled")).unwrap();
    let server = run(&cluster.dir(), &words("server --config node1.toml"), &[]);
    server.fails(Exit::Failed, &["an unfinished restore"]);
}

#[test]
fn three_data_directories_are_destroyed_under_load_and_restored() {
    let mut cluster = started();
    let [(quiet_id, quiet), (_, busy), (_, metered)] =
        ["quiet", "busy", "metered"].map(|license| new_key(&cluster, license));
    allow(&cluster, &quiet, 7);
    allow(&cluster, &metered, 2);
    wait_until_billed(&cluster, "quiet", 7);
    wait_until_billed(&cluster, "metered", 2);
    let closed = done(
        &cluster,
        "statement close --license quiet --period current --reason test",
    );
    let period = closed["period"].as_str().unwrap();
    let export = "usage export --format ndjson --customer quiet";
    let records = until("a sealed record", || {
        let records = cluster.admin_for_people(&words(export)).out();
        records.contains("quiet").then_some(records)
    });
    let load = Load::start(&cluster, &busy);
    load.wait_for_more();

    let saved = done(&cluster, "backup save all.backup");
    let file = fs::metadata(cluster.dir().join("all.backup")).unwrap();
    assert_eq!(file.permissions().mode() & 0o777, 0o600);
    done(&cluster, &format!("key revoke {quiet_id} --reason test"));
    until("the revocation in an export", || {
        done(&cluster, "audit export --file audit.log");
        let log = fs::read_to_string(cluster.dir().join("audit.log")).unwrap();
        log.contains("\"revoke\"").then_some(())
    });
    load.wait_for_more();
    (1..=3).for_each(|_| cluster.lose_node());
    allow(&cluster, &metered, 5);
    restore(&cluster, "all.backup", 1).fails(Exit::Usage, &["is not empty"]);
    (1..=3).for_each(|node| destroy(&cluster, node));

    bad_restores_leave_no_data(&cluster);
    let unknown = cluster.admin_for_people(&words("backup inspect all.backup"));
    assert!(unknown.out().contains("cannot tell which"), "{unknown}");
    let compared = done(&cluster, "backup inspect all.backup --compare audit.log");
    let revoked = &compared["loss"]["compared"]["revoked"];
    assert_eq!(revoked[0]["resource"], format!("key/{quiet_id}"));
    let digests = [1, 2, 3].map(|node| {
        restore(&cluster, "all.backup", node).json(Exit::Ok)["restored"]["digest"].take()
    });
    assert!(digests[0].is_string() && digests.iter().all(|it| *it == digests[0]));
    cluster.start_nodes();
    wait_for_moves_of_the_edge(&cluster, 1);

    // The usage of the outage is billed, and the revocation is undone as the command has said.
    wait_until_billed(&cluster, "metered", 7);
    assert_eq!(billed(&cluster, "quiet"), 7);
    let statement = done(
        &cluster,
        &format!("statement --license quiet --period {period}"),
    );
    assert_eq!(statement["status"], "closed");
    assert_eq!(statement["closed"], closed["closed"]);
    assert_eq!(cluster.admin_for_people(&words(export)).out(), records);
    until(
        "the units that were leased at the backup to be freed",
        || {
            admin(&cluster, "write-off --lost --reason test");
            let account = &done(&cluster, "accounts --customer quiet")[0];
            (account["out"] == 0).then_some(())
        },
    );
    allow(&cluster, &quiet, 3);
    assert_eq!(reason(&cluster, &quiet), "quota_exceeded");
    let anchor = saved["audit_head"].as_str().unwrap();
    done(&cluster, &format!("audit verify --anchor {anchor}"));
    let entries = done(&cluster, "audit list --limit 1000");
    let next = usize::try_from(saved["audit_entries"].as_u64().unwrap()).unwrap();
    assert_eq!(entries[next]["resource"], "cluster/incarnation");
    let is_backup = |it: &&Value| it["resource"].as_str().unwrap().starts_with("backup/");
    let backups: Vec<_> = (entries.as_array().unwrap().iter())
        .filter(is_backup)
        .collect();
    assert_eq!(backups.len(), 1, "a backup contains its own audit entry");

    load.wait_for_more();
    let admitted = load.stop();
    stop_edge_without_backlog(&mut cluster);
    assert!((50..=admitted).contains(&billed(&cluster, "busy")));

    // A second restore of the same backup cannot join the first.
    until("both other nodes to know that node 3 has run", || {
        let status = done(&cluster, "status");
        let knows = |node: usize| status[node]["slots"]["3"].as_u64() > Some(0);
        (knows(0) && knows(1)).then_some(())
    });
    cluster.lose_node_number(3);
    destroy(&cluster, 3);
    restore(&cluster, "all.backup", 3).json(Exit::Ok);
    let server = run(&cluster.dir(), &words("server --config node3.toml"), &[]);
    server.fails(Exit::Failed, &["an earlier restore of the same backup"]);
}

#[test]
fn a_survivor_gives_a_backup_and_stays_out_of_the_restored_cluster() {
    let mut cluster = started();
    let (_, busy) = new_key(&cluster, "busy");
    let survivor = format!("--addr {}", cluster.admin_address(3));
    until("the key on node 3", || {
        let keys = done(&cluster, &format!("key list {survivor}"));
        keys.to_string().contains("busy").then_some(())
    });
    (1..=2).for_each(|_| cluster.lose_node());
    let saved = done(&cluster, "backup save last.backup");
    assert_eq!(
        (&saved["node"], &saved["confirmed"]),
        (&json!(3), &json!(false))
    );

    // The new cluster has only node 1, which node 3 keeps dialing.
    for node in 1..=2 {
        destroy(&cluster, node);
        let file = cluster.dir().join(format!("node{node}.toml"));
        let text = fs::read_to_string(&file).unwrap();
        let (first_member, _) = text.split_once("[[member]]\nnode = 2").unwrap();
        fs::write(&file, first_member).unwrap();
    }
    restore(&cluster, "last.backup", 1).json(Exit::Ok);
    cluster.start_node(1);
    wait_for_moves_of_the_edge(&cluster, 1);
    until("node 3 to be turned away", || {
        let logs = cluster.logs();
        logs.contains("node 1 belongs to a cluster that was restored")
            .then_some(())
    });

    // The directory of a sole node has every report that was applied, also if its acknowledgement
    // was lost. After a restore from it, every admitted request is therefore billed exactly once.
    let load = Load::start(&cluster, &busy);
    load.wait_for_more();
    until("a report", || (billed(&cluster, "busy") > 0).then_some(()));
    let save = "backup save disk.backup --data-dir data/node-1";
    admin(&cluster, save).fails(Exit::Failed, &["in use"]);
    cluster.lose_node_number(2);
    done(&cluster, save);
    let compared = done(&cluster, "backup inspect last.backup --compare data/node-1");
    assert!(
        compared["loss"]["compared"]["units"]["requests"].as_u64() > Some(0),
        "{compared}"
    );
    destroy(&cluster, 1);
    let restored = restore(&cluster, "disk.backup", 1).json(Exit::Ok);
    assert_eq!(restored["restored"]["incarnation"], 3);
    cluster.start_node(1);
    wait_for_moves_of_the_edge(&cluster, 2);
    load.wait_for_more();
    let admitted = load.stop();
    stop_edge_without_backlog(&mut cluster);
    wait_until_billed(&cluster, "busy", admitted);

    // A node with an empty data directory can join.
    let quic = cluster.quic_address(2);
    cluster.start_node(2);
    let leader = format!("--addr {}", cluster.admin_address(1));
    done(
        &cluster,
        &format!("node add 2={quic} --reason test --idempotency-key add {leader}"),
    );
    until("node 2 to vote", || {
        let said = admin(
            &cluster,
            &format!("status --addr {}", cluster.admin_address(2)),
        );
        let status = (said.exit() == Exit::Ok).then(|| said.json(Exit::Ok)[0].take())?;
        (status["incarnation"] == 3 && status["voters"] == json!([1, 2])).then_some(())
    });
}

#[test]
fn stripe_gets_no_record_again_that_it_may_have_forgotten() {
    let stripe = Receiver::start(|_, _| Reply::With(200, "{}"));
    let mut cluster = started();
    fs::write(cluster.dir().join("key.txt"), "sk_test_1").unwrap();
    let create = "sink create stripe --format stripe --secret-file key.txt --reason test \
                  --invoice-grace 72h --idempotency-key sink";
    done(
        &cluster,
        &format!("{create} --url {} --paused", stripe.url()),
    );
    let (_, metered) = new_key(&cluster, "metered");
    let deliver = |cluster: &Cluster, [delivered, rejected]: [u64; 2]| {
        done(cluster, "usage seal --reason test");
        until("the sink to catch up", || {
            let status = done(cluster, "sink get stripe")["status"].take();
            (status["delivered"] == delivered && status["rejected"] == rejected).then_some(())
        });
    };
    // One check makes one record, also at the turn of an hour.
    allow(&cluster, &metered, 1);
    wait_until_billed(&cluster, "metered", 1);
    done(&cluster, "backup save all.backup");
    done(&cluster, "sink resume stripe --reason test");
    deliver(&cluster, [1, 0]);
    let sent = stripe.requests()[0].body.clone();

    cluster.stop_edge();
    for node in 1..=3 {
        cluster.lose_node();
        destroy(&cluster, node);
        restore(&cluster, "all.backup", node).json(Exit::Ok);
    }
    cluster.clocks_ahead = 2 * 24 * 3600;
    cluster.start_nodes();
    let before = stripe.requests().len();
    done(&cluster, "sink resume stripe --reason test");
    deliver(&cluster, [0, 1]);
    assert_eq!(
        done(&cluster, "sink retry stripe --all --reason test")["changed"],
        0
    );
    assert_eq!(stripe.requests().len(), before);

    // The record is the same as before, and is sent once an administrator names it.
    let number = done(&cluster, "sink rejected stripe")[0]["number"].take();
    done(
        &cluster,
        &format!("sink retry stripe --numbers {number} --reason test --idempotency-key retry"),
    );
    deliver(&cluster, [1, 0]);
    assert_eq!(stripe.requests()[before].body, sent);
}
