//! The bill when a subscription begins, converts and ends. Each case has its own customer, and all share a
//! cluster that runs on December 3, December 20 and January 2.

use crate::ask;
use crate::process::{Exit, until};
use crate::seller::{DECEMBER, JANUARY, Seller, summary};
use serde_json::{Value, json};

const HOUR_S: i64 = 3600;
const DAY_S: i64 = 24 * HOUR_S;
/// The name of a period that is begun on December 20.
const CONVERTED: &str = "2079-12-20";

const PLANS: &str = r#"plan = [
  { id = "capped", limit = [{ name = "calls", quota = 100, window = "billing_period", overage = "bill", overage_cap = 50 }] },
  { id = "smaller", limit = [{ name = "calls", quota = 10, window = "billing_period" }] },
  { id = "daily", limit = [{ name = "daily", quota = 50, window = "day", overage = "bill" }] },
  { id = "annual", limit = [{ name = "yearly", quota = 50, window = "year", overage = "bill" }] },
  { id = "calendar", limit = [{ name = "calls", quota = 100, window = "month", overage = "bill" }] },
]"#;

const LICENSES: &[(&str, &str, &str)] = &[
    (
        "annual",
        "annual",
        "billing_anchor = '2079-12-03T00:30:00Z'",
    ),
    ("capped-trial", "capped", "status = 'trialing'"),
    (
        "courtesy",
        "small",
        "override = [{ limit = 'calls', quota = 150 }]",
    ),
    ("daily", "daily", ""),
    ("downgrade", "large", ""),
    ("expiring", "small", "expires = '2079-12-10T00:00:00Z'"),
    ("free", "hard-small", ""),
    ("late", "large", ""),
    ("leaving", "small", "time_zone = 'Europe/Berlin'"),
    ("probe", "large", ""),
    ("prorated", "large", ""),
    ("replaced", "small", "status = 'trialing'"),
    ("starter", "pro", "billing_day = 15"),
    (
        "trial",
        "small",
        "status = 'trialing'\nexpires = '2079-12-25'",
    ),
    ("two-licenses", "small", "status = 'trialing'"),
    ("wallet", "wallet", ""),
];

#[test]
fn the_bill_is_right_when_subscriptions_begin_convert_and_end() {
    let mut seller = Seller::new();
    seller.set_clocks(-29 * DAY_S + HOUR_S);
    seller.cluster.start_nodes();
    seller.apply(PLANS);
    seller.apply(&starter_plans(&seller));
    seller.sign_up(LICENSES);
    seller.cluster.start_edge();
    proration_begins_with_the_license(&mut seller);
    a_month_quota_with_another_billing_day_is_warned_of(&seller);
    a_trial_leaves_the_cap_whole(&mut seller);
    credits_can_be_used_after_a_downgrade(&mut seller);
    a_wallet_can_use_its_next_purchase_after_an_overrun(&mut seller);
    a_late_report_within_its_plan_is_free(&mut seller);
    a_better_plan_ends_an_override(&mut seller);
    seller.change("license update leaving --expires period-end");
    seller.report("starter", 900_000, &Value::Null);
    seller.spend(&[
        ("annual", 50),
        ("daily", 50),
        ("expiring", 20),
        ("free", 80),
        ("replaced", 95),
        ("trial", 95),
        ("two-licenses", 95),
    ]);

    pass_time(&mut seller, -12 * DAY_S + 14 * HOUR_S + 37 * 60);
    conversions_begin_a_period_with_a_whole_quota(&mut seller);
    a_quota_per_customer_follows_the_new_subscription(&mut seller);
    changes_that_undo_a_conversion_or_a_notice_are_warned_of(&seller);
    seller.report("starter", 900_000, &Value::Null);
    for _ in 0..4 {
        seller.report("daily", 40, &json!("2079-12-03T12:00:00Z"));
    }

    pass_time(&mut seller, DAY_S + HOUR_S);
    seller.report("starter", 90_000, &Value::Null);
    seller.spend(&[
        ("annual", 50),
        ("free", 100),
        ("replacement", 30),
        ("trial", 25),
        ("two-licenses", 30),
    ]);
    statements_end_with_their_licenses(&seller);
    assert_eq!(
        seller.bills(),
        [
            "annual 2079-12 annual 50+0+0+50",
            "capped-trial 2079-12 capped 100+0+50+50",
            "courtesy 2079-12 large 900+0+0+0",
            "daily 2079-12 daily 50+0+0+160",
            "downgrade 2079-12 hard-small 500+100+0+0",
            "expiring 2079-12 small 20+0+0+0",
            "free 2079-12 hard-small 80+0+0+0",
            "free 2079-12-20 small 100+0+0+80",
            "late 2079-12 hard-small 300+0+100+0",
            "prorated 2079-12 hard-small 100+0+0+0",
            "replaced 2079-12 small 95+0+0+0",
            "replacement 2079-12 small 100+0+0+5",
            "starter 2079-11 pro 900000+0+0+0",
            "starter 2079-12 pro 990000+0+0+0",
            "trial 2079-12 small 95+0+0+0",
            "trial 2079-12-20 small 100+0+0+0",
            "two-licenses 2079-12 small 95+0+0+0",
            "two-licenses 2079-12-20 small 100+0+0+5",
            "wallet 2079-12 wallet 0+1500+800+0",
        ]
    );
    assert_eq!(seller.read("usage reconcile")["agrees"], true);
}

/// The plans of the catalog that `tollgate init` writes.
fn starter_plans(seller: &Seller) -> String {
    assert_eq!(seller.cluster.admin(&["init"]).exit(), Exit::Ok);
    let file = std::fs::read_to_string(seller.cluster.dir().join("tollgate.toml")).unwrap();
    file[file.find("[[plan]]").unwrap()..file.find("[[customer]]").unwrap()].to_owned()
}

fn pass_time(seller: &mut Seller, after_midnight_s: i64) {
    seller.cluster.stop_edge();
    seller.jump_to(after_midnight_s);
    seller.cluster.start_edge();
}

/// Makes a change, and waits until the edge knows of it.
fn change(seller: &Seller, line: &str) -> Value {
    let changed = seller.change(line);
    seller.await_edge("probe");
    changed
}

fn assert_has_run_out(seller: &Seller, license: &str) {
    let body = json!({ "credential": seller.credentials[license] }).to_string();
    let answer = until("an answer from the quota", || {
        Some(ask(&seller.cluster, "/v1/check", &body)).filter(|it| it["reason"] != "unavailable")
    });
    assert_eq!(answer["reason"], "quota_exceeded", "{license}: {answer}");
}

fn proration_begins_with_the_license(seller: &mut Seller) {
    change(
        seller,
        "license update prorated --plan hard-small --on-switch prorate",
    );
    seller.spend(&[("prorated", 100)]);
    assert_has_run_out(seller, "prorated");
}

fn a_month_quota_with_another_billing_day_is_warned_of(seller: &Seller) {
    let warnings = |day: u8| {
        let license = format!("id = 'm', customer = 'm', plan = 'calendar', billing_day = {day}");
        seller
            .apply(&format!(
                "customer = [{{ id = 'm' }}]\nlicense = [{{ {license} }}]"
            ))
            .err()
    };
    assert!(!warnings(1).contains("billing_period"));
    assert!(warnings(15).contains("Set window = \"billing_period\""));
}

fn a_trial_leaves_the_cap_whole(seller: &mut Seller) {
    seller.spend(&[("capped-trial", 150)]);
    assert_has_run_out(seller, "capped-trial");
    change(seller, "license update capped-trial --status active");
    seller.spend(&[("capped-trial", 50)]);
    assert_has_run_out(seller, "capped-trial");
}

fn credits_can_be_used_after_a_downgrade(seller: &mut Seller) {
    seller.spend(&[("downgrade", 500)]);
    change(seller, "license update downgrade --plan hard-small");
    seller.change("credit add --license downgrade --meter requests --units 100");
    seller.spend(&[("downgrade", 10), ("downgrade", 90)]);
    assert_has_run_out(seller, "downgrade");
}

fn a_wallet_can_use_its_next_purchase_after_an_overrun(seller: &mut Seller) {
    change(
        seller,
        "credit add --license wallet --meter requests --units 1000",
    );
    let job = seller.request(
        "wallet",
        "/v1/reserve",
        json!({ "cost": 800, "ttl_ms": 900_000 }),
    );
    seller.report("wallet", 1000, &Value::Null);
    let settlement = json!({ "reservation": job["reservation"], "cost": 800 }).to_string();
    assert_eq!(
        ask(&seller.cluster, "/v1/settle", &settlement)["settled"],
        800
    );
    *seller.admitted.entry("wallet").or_default() += 800;
    seller.await_usage();
    seller.change("credit add --license wallet --meter requests --units 500");
    seller.spend(&[("wallet", 10), ("wallet", 490)]);
    assert_has_run_out(seller, "wallet");
}

fn a_late_report_within_its_plan_is_free(seller: &mut Seller) {
    change(seller, "license update late --plan hard-small");
    seller.spend(&[("late", 100)]);
    let under_large = seller.statement("late", DECEMBER)["segments"][0]["from"].take();
    seller.report("late", 300, &under_large);
    assert_eq!(
        summary(&seller.statement("late", DECEMBER)["segments"][0]),
        "large 200+0+100+0"
    );
}

fn a_better_plan_ends_an_override(seller: &mut Seller) {
    let changed = change(seller, "license update courtesy --plan large");
    assert_eq!(changed["warnings"], Value::Null, "{changed}");
    seller.spend(&[("courtesy", 900)]);
}

fn conversions_begin_a_period_with_a_whole_quota(seller: &mut Seller) {
    seller.change("license update trial --status active --new-period");
    let subscribe =
        "license update free --plan small --new-period --billing-anchor 2079-12-20T14:37:00Z";
    change(seller, subscribe);
    seller.spend(&[("free", 80), ("trial", 75)]);
    // A billing system can send its message twice.
    seller.read(&format!("{subscribe} --reason again"));
    for license in ["free", "trial"] {
        let [before, after] = [DECEMBER, CONVERTED].map(|period| seller.statement(license, period));
        assert_eq!(before["end_ms"], after["start_ms"]);
        assert_eq!(after["segments"][0]["status"], "active");
    }
    assert_eq!(
        seller.statement("free", CONVERTED)["segments"][0]["to"],
        "2080-01-20T14:37:00Z"
    );
}

fn a_quota_per_customer_follows_the_new_subscription(seller: &mut Seller) {
    seller.change("license create unused --customer two-licenses --plan smaller");
    let converted = seller.change("license update two-licenses --status active --new-period");
    assert!(
        converted["warnings"]
            .to_string()
            .contains("different billing periods"),
        "{converted}"
    );

    seller.change("license create replacement --billing-anchor 2079-12-20T14:37:00Z --customer replaced --plan small");
    seller.change("license update replaced --status cancelled");
    let key = change(seller, "key create --license replacement");
    seller
        .credentials
        .insert("replacement", key["credential"].clone());
    seller.spend(&[("replacement", 75), ("two-licenses", 75)]);
}

fn changes_that_undo_a_conversion_or_a_notice_are_warned_of(seller: &Seller) {
    let file = "license = [{ id = 'trial', customer = 'trial', plan = 'small', status = 'trialing' }, \
                { id = 'leaving', customer = 'leaving', plan = 'small' }]";
    std::fs::write(seller.cluster.dir().join("old.toml"), file).unwrap();
    let warnings = seller
        .cluster
        .when_available("apply -f old.toml --dry-run --reason test")
        .err();
    for words in [
        "removes its billing anchor",
        "active license a trial",
        "removes its expiry",
    ] {
        assert!(warnings.contains(words), "{warnings}");
    }
    seller.change("license update probe --status trialing --expires 2080-06-01");
    let converted = seller.change("license update probe --status active");
    assert!(
        converted["warnings"].to_string().contains("still expires"),
        "{converted}"
    );
}

fn statements_end_with_their_licenses(seller: &Seller) {
    let list = |license: &str, period: &str| {
        seller.read(&format!(
            "statement list --license {license} --period {period} --include-empty"
        ))
    };
    for (license, end) in [
        ("expiring", "2079-12-10T00:00:00Z"),
        ("leaving", "2079-12-31T23:00:00Z"),
    ] {
        let segments = list(license, DECEMBER)[0]["segments"].take();
        assert_eq!(
            segments.as_array().unwrap().last().unwrap()["to"],
            end,
            "{segments}"
        );
        assert_eq!(list(license, JANUARY), json!([]));
    }
}
