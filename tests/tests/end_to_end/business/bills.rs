//! The rules of the bill, with one customer for each. They share a cluster that passes the end of a year.

use crate::ask;
use crate::seller::{DECEMBER, JANUARY, Seller, summary};
use serde_json::{Value, json};

const LICENSES: &[(&str, &str, &str)] = &[
    ("credits", "prepaid", ""),
    ("downgrade", "large", ""),
    ("idle", "small", ""),
    ("job", "small", ""),
    ("long-job", "small", ""),
    ("new-day", "small", ""),
    ("own-day", "small", "billing_day = 15"),
    ("own-zone", "small", "time_zone = 'America/Chicago'"),
    ("raised", "hard-small", ""),
    ("to-azores", "small", ""),
    ("to-paris", "small", ""),
    (
        "trial",
        "small",
        "status = 'trialing'\nexpires = '2080-06-01'",
    ),
    ("upgrade", "small", ""),
    ("wallet", "wallet", ""),
];

#[test]
fn every_customer_is_billed_by_the_rules() {
    let mut seller = Seller::new();
    seller.cluster.start_nodes();
    seller.sign_up(LICENSES);
    seller.cluster.start_edge();
    december(&mut seller);
    midnight_with_running_jobs(&mut seller);
    january(&mut seller);
    assert_eq!(
        seller.bills(),
        [
            "credits 2079-12 prepaid 0+501+0+0",
            "credits 2080-01 prepaid 0+499+0+0",
            "downgrade 2079-12 large 800+0+0+0",
            "job 2079-12 small 100+0+0+30",
            "job 2080-01 small 100+0+0+0",
            "long-job 2079-12 small 100+0+0+50",
            "new-day 2079-12 small 100+0+0+100",
            "new-day 2080-01-01 small 100+0+0+10",
            "own-day 2079-12 small 100+0+0+100",
            "own-zone 2079-12 small 100+0+0+100",
            "raised 2079-12 hard-large 1000+0+0+0",
            "to-azores 2079-12 small 100+0+0+0",
            "to-azores 2080-01 small 100+0+0+10",
            "to-paris 2079-12 small 100+0+0+100",
            "to-paris 2080-01 small 100+0+0+10",
            "trial 2079-12 small 100+0+50+10",
            "upgrade 2079-12 large 1000+0+0+30",
            "wallet 2079-12 wallet 0+100+0+0",
        ]
    );
    quotas_follow_the_new_calendars(&seller);
    segments_show_each_plan_and_status(&seller);
    events_tell_who_has_run_out(&seller);
    a_license_without_usage_is_listed_on_request(&seller);
    a_voided_credit_pays_no_more(&mut seller);
    assert_eq!(seller.read("usage reconcile")["agrees"], true);
}

fn december(seller: &mut Seller) {
    seller.change("credit add --license credits --meter requests --units 1000");
    seller.change("credit add --license wallet --meter requests --units 100");
    let whole_quota = [
        "new-day",
        "own-day",
        "own-zone",
        "raised",
        "to-azores",
        "to-paris",
    ];
    seller.spend(&whole_quota.map(|license| (license, 100)));
    seller.spend(&[
        ("credits", 500),
        ("downgrade", 800),
        ("job", 90),
        ("trial", 150),
        ("upgrade", 130),
        ("wallet", 80),
    ]);
    seller.change("license update new-day --billing-day 15");
    seller.change("license update raised --plan hard-large");
    seller.change("license update to-azores --time-zone Atlantic/Azores");
    seller.change("customer update to-paris --time-zone Europe/Paris");
    seller.change("license update trial --status active --unset expires");
    seller.change("license update upgrade --plan large");
    seller.await_edge("upgrade");
    seller.spend(&[
        ("credits", 1),
        ("new-day", 100),
        ("raised", 900),
        ("to-paris", 100),
        ("trial", 10),
        ("upgrade", 900),
        ("wallet", 20),
    ]);
}

fn midnight_with_running_jobs(seller: &mut Seller) {
    let jobs = [("job", 40), ("long-job", 150)].map(|(license, cost)| {
        let body = json!({ "cost": cost, "ttl_ms": 900_000 });
        (license, cost, seller.request(license, "/v1/reserve", body))
    });
    seller.jump_to(-3);
    seller.await_reset_in("job", 31 * 24);
    for (license, cost, answer) in jobs {
        let body = json!({ "reservation": answer["reservation"], "cost": cost }).to_string();
        assert_eq!(ask(&seller.cluster, "/v1/settle", &body)["settled"], cost);
        *seller.admitted.entry(license).or_default() += cost;
    }
}

fn january(seller: &mut Seller) {
    seller.spend(&[
        ("credits", 499),
        ("job", 100),
        ("new-day", 110),
        ("own-day", 100),
        ("own-zone", 100),
        ("to-azores", 110),
        ("to-paris", 110),
    ]);
    seller.change("license update downgrade --plan small");
    seller.change(&format!(
        "statement close --license downgrade --period {DECEMBER}"
    ));
}

fn quotas_follow_the_new_calendars(seller: &Seller) {
    for (license, hours) in [
        ("new-day", 14 * 24),
        ("own-day", 14 * 24),
        ("own-zone", 6),
        ("to-azores", 31 * 24 + 1),
        ("to-paris", 31 * 24 - 1),
    ] {
        seller.await_reset_in(license, hours);
        let accounts = seller.read(&format!("accounts --customer {license}"));
        let newest = accounts.as_array().unwrap().last().unwrap();
        assert_eq!(
            newest["end_ms"],
            seller.statement(license, "current")["end_ms"]
        );
    }
    let said = seller.apply("[[license]]\nid = 'second'\ncustomer = 'own-day'\nplan = 'small'");
    let warning = "own-day (billing day 15, UTC) and second (billing day 1, UTC)";
    assert!(said.err().contains(warning), "{said}");
}

fn segments_show_each_plan_and_status(seller: &Seller) {
    for (license, expected) in [
        (
            "trial",
            ["trialing small 100+0+50+0", "active small 0+0+0+10"],
        ),
        (
            "upgrade",
            ["active small 100+0+0+30", "active large 900+0+0+0"],
        ),
    ] {
        let statement = seller.statement(license, DECEMBER);
        let segments = statement["segments"].as_array().unwrap();
        let shown = |it: &Value| format!("{} {}", it["status"].as_str().unwrap(), summary(it));
        assert_eq!(segments.iter().map(shown).collect::<Vec<_>>(), expected);
        assert_eq!(segments[0]["to"], segments[1]["from"]);
        assert_eq!(segments[1]["to"], "2080-01-01T00:00:00Z");
    }
}

fn events_tell_who_has_run_out(seller: &Seller) {
    let events = seller.read("events");
    let of = |customer: &str, fields: [&str; 2]| -> Value {
        let own = events
            .as_array()
            .unwrap()
            .iter()
            .filter(|it| it["customer"] == customer);
        let own = own.filter(|it| it["type"] != "plan_changed");
        own.map(|it| json!(fields.map(|field| &it[field])))
            .collect()
    };
    let thresholds = json!([
        [100, 50],
        [100, 80],
        [100, 100],
        [1000, 50],
        [1000, 80],
        [1000, 100]
    ]);
    assert_eq!(of("raised", ["quota", "percent"]), thresholds);
    let credits = json!([["credits_low", 20], ["credits_exhausted", null]]);
    assert_eq!(of("wallet", ["type", "remaining"]), credits);
}

fn a_license_without_usage_is_listed_on_request(seller: &Seller) {
    let list = format!("statement list --customer idle --period {JANUARY} --output csv");
    let without = seller.cluster.when_available(&list).out();
    assert_eq!(without.lines().count(), 1, "{without}");
    let with = seller
        .cluster
        .when_available(&format!("{list} --include-empty"))
        .out();
    let row = "idle,idle,2080-01,draft,usage,2080-01-01T00:00:00Z,2080-02-01T00:00:00Z,small,1,active,0,,0,0,0,0,0,,,,idle,idle,0\n";
    assert_eq!(with, without + row);
}

fn a_voided_credit_pays_no_more(seller: &mut Seller) {
    let added = seller.change("credit add --license idle --meter requests --units 50");
    seller.spend(&[("idle", 120)]);
    seller.change(&format!("credit void {}", added["id"]));
    assert_eq!(seller.read("credit list --license idle")[0]["voided"], 30);
    seller.spend(&[("idle", 5)]);
    assert_eq!(
        summary(&seller.statement("idle", JANUARY)),
        "small 100+20+0+5"
    );
}
