//! Sinks and webhooks against mocks on loopback. [`super::story`] covers a change of leader.

use super::dev::Dev;
use super::receiver::{Receiver, Reply};
use super::stripe::{DUPLICATE, field};
use crate::cluster::Cluster;
use crate::process::{Exit, get, post, until};
use serde_json::{Value, json};
use std::collections::BTreeSet;
use std::fs;
use std::io::ErrorKind;
use std::net::TcpListener;

const CATALOG: &str = r#"
    [[plan]]
    id = "pro"
    limit = [{ name = "calls", quota = 1_000_000, window = "open" }]
    [[customer]]
    id = "acme"
    metadata = { stripe_customer_id = "cus_acme" }
    [[customer]]
    id = "globex"
    [[license]]
    id = "acme-pro"
    customer = "acme"
    plan = "pro"
    [[license]]
    id = "globex-pro"
    customer = "globex"
    plan = "pro"
"#;

impl Dev {
    fn read(&self, line: &str) -> Value {
        self.json(line, Exit::Ok)
    }

    fn done(&self, line: &str) -> Value {
        self.read(&format!("{line} --reason test"))
    }

    /// Uses some units with a new key, and waits until the ledger has them.
    fn spend(&self, license: &str, options: &str, cost: u64) {
        let key = self.done(&format!("key create --license {license}{options}"));
        let check = json!({ "credential": key["credential"], "cost": cost }).to_string();
        until("an admitted check", || {
            let (_, answer) = post(&self.edge, "/v1/check", &check)?;
            (serde_json::from_str::<Value>(&answer).unwrap()["allowed"] == true).then_some(())
        });
        until("the usage to be settled", || {
            let rows = self.read(&format!("usage --license {license}"));
            let mut rows = rows.as_array().unwrap().iter();
            rows.any(|row| row["key"] == key["key"]).then_some(())
        });
    }

    /// Waits until a sink or webhook has these counts.
    fn counts(&self, destination: &str, [delivered, skipped, rejected]: [u64; 3]) {
        until(&format!("the counts of {destination}"), || {
            let status = self.read(&destination.replace(' ', " get "))["status"].take();
            let found = ["delivered", "skipped", "rejected", "pending"].map(|it| &status[it]);
            (json!(found) == json!([delivered, skipped, rejected, 0])).then_some(())
        });
    }
}

#[test]
fn sinks_deliver_live_usage_and_keep_what_is_rejected_until_somebody_decides() {
    // This Stripe stores every event, but its first answer to each is an error.
    let stripe = Receiver::start(|request, earlier| {
        let id = field(request, "identifier");
        match earlier.iter().any(|it| field(it, "identifier") == id) {
            true => Reply::With(400, DUPLICATE),
            false => Reply::With(500, "sk_test_1 is fine, but we are not"),
        }
    });
    let picky = Receiver::start(|request, _| match request.body.contains("globex") {
        true => Reply::With(422, "unknown subject"),
        false => Reply::With(204, ""),
    });
    let dev = Dev::with_catalog(CATALOG);
    fs::write(dev.dir.path().join("key.txt"), "sk_test_1\n").unwrap();
    let create = format!("sink create stripe --format stripe --url {}", stripe.url());
    for (more, field) in [
        ("", "secret"),
        (" --secret-file key.txt --batch-size 5", "batch_size"),
        (" --secret-file key.txt --meters reqests", "reqests"),
    ] {
        let said = dev.run(&format!("{create}{more} --reason test"));
        said.fails(Exit::Usage, &[field]);
    }
    let create = format!("{create} --secret-file key.txt --event-names requests=api_calls");
    let create = format!("{create} --idempotency-key once");
    assert_eq!(dev.done(&create), dev.done(&create));
    dev.run(&format!(
        "sink update stripe --url {} --reason test",
        picky.url()
    ))
    .fails(Exit::Usage, &["never sent to another URL"]);

    dev.spend("acme-pro", "", 7);
    dev.spend("acme-pro", " --environment test", 1000);
    dev.spend("globex-pro", "", 5);
    dev.done("usage seal");
    dev.counts("sink stripe", [1, 1, 1]);
    let rejected = dev.run("sink rejected stripe").out();
    assert!(rejected.contains("5 requests of globex"), "{rejected}");
    assert!(rejected.contains("`stripe_customer_id`"), "{rejected}");

    let mapped = "[[customer]]\nid = 'globex'\nmetadata = { stripe_customer_id = 'cus_globex' }";
    fs::write(dev.dir.path().join("globex.toml"), mapped).unwrap();
    dev.done("apply -f globex.toml");
    assert_eq!(dev.done("sink retry stripe --all")["changed"], 1);
    dev.counts("sink stripe", [2, 1, 0]);
    let requests = stripe.requests();
    let events = BTreeSet::from_iter(requests.iter().map(|request| {
        assert_eq!(request.header("authorization"), "Bearer sk_test_1");
        let names = [
            "event_name",
            "payload[stripe_customer_id]",
            "payload[value]",
        ];
        names.map(|name| field(request, name)).join(" ")
    }));
    let expected = ["api_calls cus_acme 7", "api_calls cus_globex 5"];
    assert_eq!(Vec::from_iter(events), expected);
    let shown = dev.run("sink get stripe").out();
    assert!(shown.contains("answered 500: (secret) is fine"), "{shown}");
    assert!(!dev.read("audit list").to_string().contains("sk_test_1"));

    // One record spoils the batch, and the other is delivered nevertheless.
    let url = picky.url();
    dev.done(&format!(
        "sink create picky --format cloudevents --from oldest --url {url}"
    ));
    dev.counts("sink picky", [1, 1, 1]);
    let rejected = dev.read("sink rejected picky")[0].take();
    assert_eq!(
        rejected["error"],
        "the receiver answered 422: unknown subject"
    );
    dev.done(&format!(
        "sink discard picky --numbers {}",
        rejected["number"]
    ));
    dev.counts("sink picky", [1, 1, 0]);
    assert_eq!(dev.read("sink list")[0]["status"]["discarded"], 1);
    dev.done("sink delete picky");
    dev.run("sink get picky")
        .fails(Exit::NotFound, &["sink picky"]);
}

#[test]
fn a_webhook_hears_of_an_expiry_and_is_signed_with_both_secrets_after_a_rotation() {
    let endpoint = Receiver::start(|_, earlier| match earlier {
        [] => Reply::With(307, ""),
        _ => Reply::With(200, ""),
    });
    let dev = Dev::with_catalog(CATALOG);
    let create = format!("webhook create app --url {} --paused", endpoint.url());
    dev.run(&format!("{create} --events expired --reason test"))
        .fails(Exit::Usage, &["key_expired"]);
    let create = format!("{create} --events key_expired --idempotency-key once");
    let first = dev.done(&create)["secret"].take();
    assert_eq!(dev.done(&create)["secret"], Value::Null);
    let second = dev.done("webhook update app --rotate-secret")["secret"].take();
    let key = dev.done("key create --license acme-pro --expires 1s")["key"].take();
    until("the event about the expiry", || {
        dev.run("events").out().contains("expired").then_some(())
    });
    assert!(endpoint.requests().is_empty(), "it is paused");
    dev.done("webhook resume app");
    until("the delivery", || {
        (dev.read("webhook get app")["status"]["delivered"] == 1).then_some(())
    });
    let requests = endpoint.requests();
    assert!(requests.len() >= 2, "a redirect is a failure");
    for request in &requests {
        assert_eq!(request.path, "/in", "a redirect is not followed");
        assert_eq!(
            request.header("webhook-id"),
            requests[0].header("webhook-id")
        );
        assert_eq!(request.json()["type"], "key_expired");
        assert_eq!(request.json()["data"]["key"], key);
        for secret in [&first, &second] {
            assert!(request.is_signed_with(secret.as_str().unwrap()));
        }
    }

    dev.done("change policy --require delivery");
    let rotate = "webhook update app --rotate-secret --reason test --output json";
    let pending = dev.run(rotate).json(Exit::Pending);
    let secret = pending["credential"].as_str().unwrap();
    assert!(secret.starts_with("whsec_"));
    let shown = dev.run(&format!("change show {}", pending["change"])).out();
    assert!(
        shown.contains("webhook/app") && !shown.contains(secret),
        "{shown}"
    );
}

#[test]
fn a_node_does_not_connect_to_loopback_unless_its_configuration_allows_it() {
    let mock = TcpListener::bind("127.0.0.1:0").unwrap();
    mock.set_nonblocking(true).unwrap();
    let mut cluster = Cluster::elsewhere();
    cluster.start_nodes();
    let answer = |line: &str| cluster.done(line);
    let url = format!("https://{}/in", mock.local_addr().unwrap());
    for line in [
        "apply -f catalog.toml",
        &format!("webhook create app --url {url}"),
        "key create --license acme-starter --expires 1h",
    ] {
        let once = line.split(' ').next().unwrap();
        answer(&format!("{line} --reason test --idempotency-key {once}"));
    }
    let error = until("the refusal", || {
        let webhook = answer("webhook get app");
        webhook["status"]["last_error"].as_str().map(str::to_owned)
    });
    assert!(
        error.starts_with("127.0.0.1 is not a public address"),
        "{error}"
    );
    assert!(error.contains("allow_networks"), "{error}");
    assert_eq!(mock.accept().unwrap_err().kind(), ErrorKind::WouldBlock);
    until("the backlog in the metrics", || {
        let (_, page) = get(&cluster.metrics_address(2), "/metrics")?;
        let pending = r#"tollgate_delivery_pending{kind="webhook",id="app"} 1"#;
        page.contains(pending).then_some(())
    });
}

#[test]
fn a_webhook_repeats_every_failure_and_is_paused_when_its_endpoint_is_gone() {
    let endpoint = Receiver::start(|_, earlier| {
        Reply::With(*[409, 400, 410].get(earlier.len()).unwrap_or(&200), "")
    });
    let dev = Dev::with_catalog(CATALOG);
    dev.done(&format!("webhook create app --url {}", endpoint.url()));
    dev.done("key create --license acme-pro --expires 1h");
    let status = until("the attempts to end", || {
        let status = dev.read("webhook get app")["status"].take();
        (status["state"] == "paused" || status["cursor"] == 1).then_some(status)
    });
    assert_eq!(
        (endpoint.requests().len(), &status["pending"]),
        (3, &json!(1))
    );
    assert!(dev.read("audit list").to_string().contains("410 Gone"));
    dev.done("webhook resume app");
    dev.counts("webhook app", [1, 0, 0]);
}
