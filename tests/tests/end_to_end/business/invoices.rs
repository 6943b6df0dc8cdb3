//! Compares the invoices of the Stripe mock with the statements, on three nodes and two edges. Time
//! passes when the cluster restarts with its clocks further ahead.

mod refunds;

use super::company::Company;
use super::receiver::{Receiver, Reply};
use super::stripe::{Stripe, real_time};
use crate::process::{Exit, Process, post, run, until};
use jiff::Timestamp;
use serde_json::{Value, json};
use std::fs;
use std::sync::LazyLock;
use tollgate_ports::Ports;

const CATALOG: &str = r#"
    customer = [
        { id = "acme", metadata = { stripe_customer_id = "acme" } },
        { id = "globex", metadata = { stripe_customer_id = "globex" } },
        { id = "brill", metadata = { stripe_customer_id = "brill" }, time_zone = "Europe/Berlin" },
    ]
    [[plan]]
    id = "small"
    limit = [{ name = "calls", quota = 100, window = "billing_period", overage = "bill" }]
    [[plan]]
    id = "large"
    limit = [{ name = "calls", quota = 1000, window = "billing_period", overage = "bill" }]
    [[plan]]
    id = "metered"
"#;

static NEXT_YEAR: LazyLock<i16> =
    LazyLock::new(|| real_time().to_string()[..4].parse::<i16>().unwrap() + 1);

/// The seconds since 1970 of a moment of next year in UTC, such as `03-31T22:00`.
fn at(moment: &str) -> i64 {
    let time: Timestamp = format!("{}-{moment}Z", *NEXT_YEAR).parse().unwrap();
    time.as_second()
}

fn seconds_until(moment: &str) -> u64 {
    (at(moment) - real_time().as_second()).try_into().unwrap()
}

struct StripeSeller {
    second_edge: Option<Process>,
    second_port: Ports,
    company: Company,
    stripes: Vec<Stripe>,
    /// All units that were admitted.
    used: u64,
}

impl StripeSeller {
    fn start(moment: &str) -> Self {
        let company = Company::start(CATALOG, seconds_until(moment));
        let (dir, second_port) = (company.cluster.dir(), Ports::claim(1).unwrap());
        let certs = Vec::from_iter("certs --dir tls --cluster demo --edge b".split(' '));
        assert_eq!(run(&dir, &certs, &[]).exit(), Exit::Ok);
        let [first, second] =
            [company.cluster.edge_address(), second_port.addresses()[0]].map(|it| it.to_string());
        let config = fs::read_to_string(dir.join("edge.toml")).unwrap();
        fs::write(
            dir.join("edge-b.toml"),
            config.replace("edge-a", "edge-b").replace(&first, &second),
        )
        .unwrap();
        fs::write(dir.join("key.txt"), "sk_test_1").unwrap();
        let mut seller = Self {
            second_edge: None,
            second_port,
            company,
            stripes: Vec::new(),
            used: 0,
        };
        seller.start_second_edge();
        seller
    }

    fn start_second_edge(&mut self) {
        let mut edge = Process::start(&self.company.cluster.dir(), "edge", "edge-b.toml", &[]);
        edge.await_ready(self.second_port.addresses()[0]);
        self.second_edge = Some(edge);
    }

    fn change(&self, line: &str) -> Value {
        self.company.change(line)
    }

    /// Creates a Stripe account and a sink for it. `sink` is the id with further options.
    fn connect(&mut self, sink: &str, boundaries: &[&str], grace_hours: i64) {
        let stripe = Stripe::start(boundaries.iter().copied().map(at).collect(), grace_hours);
        stripe.set_clock_ahead(self.company.cluster.clocks_ahead);
        let url = stripe.receiver.url();
        self.change(&format!(
            "sink create {sink} --format stripe --secret-file key.txt --url {url}"
        ));
        self.stripes.push(stripe);
    }

    /// Gives a customer a license with the same id, and returns a credential.
    fn subscribe(&self, id: &str, plan: &str) -> Value {
        self.change(&format!(
            "license create {id} --customer {id} --plan {plan}"
        ));
        self.new_key(id)
    }

    fn new_key(&self, license: &str) -> Value {
        until("a key whose answer was not lost", || {
            let mut key = self.change(&format!("key create --license {license}"));
            Some(key["credential"].take()).filter(Value::is_string)
        })
    }

    fn pass_to(&mut self, moment: &str) {
        self.second_edge.take().unwrap().stop();
        let cluster = &mut self.company.cluster;
        cluster.stop_edge();
        cluster.stop_nodes_together();
        cluster.clocks_ahead = seconds_until(moment);
        for stripe in &self.stripes {
            stripe.set_clock_ahead(cluster.clocks_ahead);
        }
        cluster.start_nodes();
        cluster.start_edge();
        self.start_second_edge();
    }

    /// Uses half of the units at each edge, and waits until the ledger has them.
    fn spend(&mut self, credential: &Value, units: u64) {
        let check = json!({ "credential": credential, "cost": units / 2 }).to_string();
        let settled = || {
            total(
                self.company
                    .read("statement list")
                    .as_array()
                    .unwrap()
                    .iter()
                    .map(|it| &it["meters"][0]),
            )
        };
        let before = settled();
        for edge in [
            self.company.cluster.edge_address(),
            self.second_port.addresses()[0],
        ] {
            until("an admitted check", || {
                let answer: Value = post(&edge, "/v1/check", &check)?.1.parse().unwrap();
                (answer["allowed"] == true).then_some(())
            });
        }
        until("the usage to be settled", || {
            (settled() == before + units).then_some(())
        });
        self.used += units;
    }

    /// Waits until all usage is sealed, and every sink has handled it.
    fn await_sinks(&self) {
        until("all usage to be sealed", || {
            let export = self.company.run("usage export --format ndjson").out();
            let records: Vec<Value> = export.lines().map(|line| line.parse().unwrap()).collect();
            (total(&records) == self.used).then_some(())
        });
        until("the sinks to catch up", || {
            let sinks = self.company.read("sink list");
            sinks
                .as_array()?
                .iter()
                .all(|it| it["status"]["pending"] == 0)
                .then_some(())
        });
    }

    fn correct(&self, license: &str, month: &str, units: i64) {
        let period = format!("--license {license} --period {}-{month}", *NEXT_YEAR);
        self.change(&format!(
            "statement adjust {period} --meter requests --units {units}"
        ));
    }
}

fn total<'a>(rows: impl IntoIterator<Item = &'a Value>) -> u64 {
    rows.into_iter()
        .filter_map(|row| row["units"].as_u64())
        .sum()
}

const MONTHS_IN_UTC: [&str; 3] = ["03-10T08:46", "04-01T00:00", "05-01T00:00"];

#[test]
fn stripe_gets_neither_prepaid_units_nor_a_date_before_the_subscription() {
    let mut seller = StripeSeller::start(MONTHS_IN_UTC[0]);
    seller.connect("stripe", &MONTHS_IN_UTC, 1);
    let key = seller.subscribe("acme", "small");
    seller.change("credit add --license acme --meter requests --units 50");
    seller.spend(&key, 170);
    seller.change("usage seal");
    seller.await_sinks();
    assert_eq!(seller.stripes[0].quantity("acme", 0, "requests"), 120);
    assert_eq!(
        seller.stripes[0].receiver.requests()[0].header("stripe-version"),
        "2025-06-30.basil"
    );

    seller.connect("overage --send overage --from oldest", &MONTHS_IN_UTC, 1);
    seller.connect("all --send all --from oldest", &MONTHS_IN_UTC, 1);
    let other = Receiver::start(|_, _| Reply::With(204, ""));
    let create = format!(
        "sink create other --format cloudevents --batch-size 1 --from oldest --url {}",
        other.url()
    );
    seller
        .company
        .request(&format!("{create} --invoice-grace 2h"))
        .fails(Exit::Usage, &["invoice_grace_ms"]);
    seller
        .company
        .request("sink update stripe --invoice-grace 4d")
        .fails(Exit::Usage, &["72 hours"]);
    seller.change(&format!("{create} --send overage"));
    seller.correct("acme", "03", -5);
    // Only 15 units of overage are left, so Stripe cannot take off 16.
    seller.correct("acme", "03", -16);
    seller.await_sinks();
    let quantities = seller
        .stripes
        .iter()
        .map(|it| it.quantity("acme", 0, "requests"));
    assert_eq!(Vec::from_iter(quantities), [115, 15, 170]);
    let rejected = seller.company.run("sink rejected stripe").out();
    assert!(
        rejected.contains("-16 requests") && rejected.contains("credit note"),
        "{rejected}"
    );
    let events = other.requests().into_iter().map(|it| it.json());
    let mut events = Vec::from_iter(events.map(|it| json!([it["type"], it["data"]["units"]])));
    events.dedup();
    assert_eq!(
        json!(events),
        json!([
            ["tollgate.usage", 20],
            ["tollgate.adjustment", -5],
            ["tollgate.adjustment", -16]
        ])
    );
}

#[test]
fn usage_that_arrives_just_after_a_period_reaches_its_invoice_within_the_hour() {
    let mut seller = StripeSeller::start(MONTHS_IN_UTC[0]);
    seller.connect("stripe", &MONTHS_IN_UTC, 1);
    let key = seller.subscribe("acme", "small");
    seller.pass_to("04-01T00:00");
    let time = format!("{}-03-31T23:59:59Z", *NEXT_YEAR);
    let report = json!({ "credential": key, "cost": 130, "time": time }).to_string();
    assert_eq!(
        crate::ask(&seller.company.cluster, "/v1/report", &report)["allowed"],
        true
    );
    seller.used += 130;
    seller.pass_to("04-01T00:20");
    seller.await_sinks();
    assert_eq!(seller.stripes[0].quantity("acme", 0, "requests"), 130);
}

#[test]
fn what_is_owed_for_a_finalized_invoice_goes_onto_the_next_one() {
    let mut seller = StripeSeller::start(MONTHS_IN_UTC[0]);
    seller.connect("stripe --paused", &MONTHS_IN_UTC, 1);
    for (customer, plan) in [("acme", "small"), ("globex", "metered")] {
        let key = seller.subscribe(customer, plan);
        seller.spend(&key, 130);
    }
    seller.pass_to("04-01T01:10");
    seller.change("sink resume stripe");
    seller.await_sinks();
    let stripe = &seller.stripes[0];
    assert_eq!(stripe.quantity("globex", 1, "requests"), 130);

    // April's free tier would absorb March's overage, which therefore needs a meter of its own.
    let rejected = seller.company.run("sink rejected stripe").out();
    assert!(rejected.contains("--adjustment-names"), "{rejected}");
    seller.change("sink update stripe --adjustment-names requests=extra");
    seller.change("sink retry stripe --all");
    until("the retry", || {
        (seller.company.read("sink get stripe")["status"]["late"] == 2).then_some(())
    });
    assert_eq!(
        ["requests", "extra"].map(|it| stripe.quantity("acme", 1, it)),
        [0, 30]
    );
    let shown = seller.company.run("sink get stripe").out();
    assert!(shown.contains("30 units"), "{shown}");
}

#[test]
fn three_months_of_invoices_equal_the_statements() {
    // Stripe renews at Berlin's midnight of summer time, which is an hour early from November on.
    let boundaries = ["09-10T08:46", "09-30T22:00", "10-31T22:00", "11-30T22:00"];
    let mut seller = StripeSeller::start(boundaries[0]);
    seller.connect("billable --invoice-grace 72h", &boundaries, 72);
    seller.connect(
        "overage --invoice-grace 72h --send overage",
        &boundaries,
        72,
    );

    // September has a trial, overage and an upgrade. An edge looks a new key up with the present terms.
    let key = seller.subscribe("brill", "small --status trialing");
    seller.spend(&key, 120);
    seller.change("license update brill --status active");
    seller.pass_to("09-24T12:10");
    seller.spend(&key, 30);
    seller.change("license update brill --plan large");
    seller.spend(&seller.new_key("brill"), 400);

    // October has credits, and a leader that dies before it hears that Stripe has stored an event.
    seller.pass_to("10-01T09:10");
    seller.await_sinks();
    seller.change("credit add --license brill --meter requests --units 200");
    seller.change("license update brill --plan small --at period-end");
    seller.spend(&key, 1250);
    let stripe = &seller.stripes[1];
    stripe.withhold_answers(true);
    seller.change("usage seal");
    until("an unanswered event", || {
        (stripe.quantity("brill", 1, "requests") > 0).then_some(())
    });
    let leader = seller.company.leader();
    seller.company.cluster.lose_node_number(leader);
    stripe.withhold_answers(false);
    seller.await_sinks();
    seller.spend(&key, 10);
    seller.company.cluster.start_node(leader);
    seller.pass_to("10-31T22:30");
    seller.spend(&key, 8);

    // November begins on the small plan, and October is corrected before it closes.
    seller.pass_to("10-31T23:10");
    seller.spend(&key, 140);
    seller.correct("brill", "10", -3);
    seller.change("usage seal");
    seller.await_sinks();
    seller.pass_to("12-04T12:00");

    let months = [
        ("09", "large", [500, 0, 20, 30]),
        ("10", "large", [1000, 200, 0, 65]),
        ("11", "small", [100, 0, 0, 40]),
    ];
    for (invoice, (month, plan, expected)) in months.into_iter().enumerate() {
        let show = format!("statement --license brill --period {}-{month}", *NEXT_YEAR);
        let statement = until("the close", || {
            Some(seller.company.read(&show)).filter(|it| it["status"] == "closed")
        });
        seller.await_sinks();
        let lines = ["meters", "adjustments"]
            .map(|it| statement[it].as_array().unwrap().clone())
            .concat();
        let sum = |part| {
            lines
                .iter()
                .map(|it| it[part].as_i64().unwrap())
                .sum::<i64>()
        };
        let parts @ [included, _, _, overage] =
            ["included", "credits", "grace", "overage"].map(sum);
        assert_eq!((statement["plan"].as_str(), parts), (Some(plan), expected));
        let invoiced = seller
            .stripes
            .iter()
            .map(|it| it.quantity("brill", invoice, "requests"));
        assert_eq!(Vec::from_iter(invoiced), [included + overage, overage]);
    }
    for sink in seller.company.read("sink list").as_array().unwrap() {
        assert_eq!(
            [&sink["status"]["rejected"], &sink["status"]["late"]],
            [0, 0],
            "{sink}"
        );
    }
    assert_eq!(seller.company.read("usage reconcile")["agrees"], true);
}
