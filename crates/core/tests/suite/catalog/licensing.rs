//! Tests the terms of licenses and keys over time, and the bounds of plans and routes.

use super::book::{Book, account, limit, mac, name, plan, status};
use std::fmt::Write;
use tollgate_core::base::tagged::Tagged;
use tollgate_core::base::time::LedgerTime;
use tollgate_core::catalog::CallerRefusal;
use tollgate_core::catalog::file::CatalogFile;
use tollgate_core::model::account::{Environment, Per};
use tollgate_core::model::catalog::{Allowance, LicenseStatus, Pace};
use tollgate_core::model::share::Bound;
use tollgate_core::model::terms::{Ending, KeyTerms};
use tollgate_core::protocol::admin::{AdminCommand, AdminReply, Change, Item};
use tollgate_core::protocol::command::{Command, UsageLine};
use tollgate_core::protocol::item::RestrictedKey;

const CALLS: &str = "live/acme/-/customer/calls/open";
const PLAN: &str = r#"
    customer = [{ id = "acme" }, { id = "other" }]
    [[plan]]
    id = "pro"
    scopes = ["read", "write"]
    limit = [
        { name = "calls", quota = 100, window = "open" },
        { name = "pace", per = "license", rate = "5/s" },
        { name = "guests", per = "ip", quota = 9, window = "open" },
        { name = "flood", per = "ip", rate = "5/s" },
    ]
"#;

fn apply(book: &mut Book, text: &str) -> String {
    super::file::apply(book, &toml::from_str(text).unwrap())
}

fn license(fields: &str) -> String {
    format!("[[license]]\nid = 'l'\ncustomer = 'acme'\nplan = 'pro'\n{fields}")
}

/// A ledger of version 2 with the plan, the license `l` and its key `k`.
fn licensed(fields: &str) -> Book {
    let mut book = Book::new();
    book.change(Change::RaiseClusterVersion { to: 2 });
    assert_eq!(
        apply(&mut book, &format!("{PLAN}{}", license(fields))),
        "4 changed\n"
    );
    book.apply(&[super::book::key("k", "l", 1)]);
    book
}

fn tick_at(book: &mut Book, second: u64) {
    book.index = second - 1;
    book.tell(Command::Tick);
}

/// The limit of an account, which a restored replica must agree on.
fn limit_of(book: &Book, id: &str) -> Option<u64> {
    let restored = book.restored();
    assert_eq!(restored.limit(&account(id)), book.limit(id));
    assert_eq!(
        restored.catalog().next_end(),
        book.ledger.catalog().next_end()
    );
    book.limit(id)
}

#[test]
fn an_override_and_then_the_license_end_with_a_tick_that_moves_the_revision() {
    let fields = "expires = 1970-01-01T00:02:00Z\noverride = [
        { limit = 'calls', quota = 500, until = 1970-01-01T00:01:00Z },
        { limit = 'pace', rate = '50/s', burst = 70 }]";
    let mut book = licensed(fields);
    let before = book.revision();
    let bound = book
        .ledger
        .catalog()
        .bound(&account("live/acme/l/license/pace/open"));
    assert!(matches!(bound, Some(Bound::Rate { burst: 70, .. })));
    let (principal, terms) = book
        .ledger
        .catalog()
        .caller("k", &mac(1), book.ledger.time())
        .unwrap();
    assert_eq!(principal.limits[0].allowance.quota().unwrap().units, 500);
    assert_eq!(principal.valid_until, Some(LedgerTime(120_000)));
    assert_eq!(terms.ending, Ending::LicenseExpired);

    tick_at(&mut book, 59);
    assert_eq!(
        (limit_of(&book, CALLS), book.revision()),
        (Some(500), before)
    );
    tick_at(&mut book, 60);
    assert_eq!(limit_of(&book, CALLS), Some(100));
    assert_eq!(
        book.ledger.catalog().customers_changed_since(before),
        Some(vec![name("acme")])
    );
    assert_eq!(apply(&mut book, &license(fields)), "unchanged\n");

    tick_at(&mut book, 120);
    assert_eq!(limit_of(&book, CALLS), None);
    assert_eq!(book.ledger.catalog().next_end(), None);
    assert_eq!(
        book.ledger.catalog().principal("k", LedgerTime(0)),
        Err(CallerRefusal::LicenseExpired)
    );
    assert_eq!(apply(&mut book, &license(fields)), "unchanged\n");

    assert_eq!(
        apply(&mut book, &license("expires = 1971-01-01")),
        "1 changed\n"
    );
    assert_eq!(limit_of(&book, CALLS), Some(100));
}

#[test]
fn the_grace_period_runs_from_when_the_license_became_past_due() {
    let mut book = licensed("status = 'trialing'\npast_due_grace = '10s'");
    assert_eq!(limit_of(&book, CALLS), Some(100));
    tick_at(&mut book, 99);
    book.change(status("l", LicenseStatus::PastDue));
    let again = license("status = 'past_due'\npast_due_grace = '10s'");
    assert_eq!(apply(&mut book, &again), "unchanged\n");
    let principal = |book: &Book, ms| book.ledger.catalog().principal("k", LedgerTime(ms));
    assert_eq!(
        principal(&book, 109_999).unwrap().valid_until,
        Some(LedgerTime(110_000))
    );
    assert_eq!(
        principal(&book, 110_000),
        Err(CallerRefusal::LicenseSuspended)
    );
    tick_at(&mut book, 110);
    assert_eq!(limit_of(&book, CALLS), None);
    book.change(status("l", LicenseStatus::Active));
    assert_eq!(principal(&book, 200_000).unwrap().valid_until, None);
    assert_eq!(limit_of(&book, CALLS), Some(100));
}

#[test]
fn a_generated_key_keeps_its_restrictions_and_is_created_once() {
    let mut book = licensed("");
    let create = |id: &str, scope: &str| {
        let terms = KeyTerms {
            scopes: Some([scope.parse().unwrap()].into()),
            ..KeyTerms::default()
        };
        let key = RestrictedKey {
            id: name(id),
            license: name("l"),
            environment: Environment::Live,
            mac: mac(2),
            terms,
            lifetime_ms: Some(5000),
        };
        AdminCommand {
            idempotency_key: Some(name(scope)),
            ..super::book::command(Change::CreateRestrictedKey(Box::new(Tagged(key))))
        }
    };
    let AdminReply::Invalid(problems) = book.admin(&create("n", "raed")) else {
        panic!("a scope that the plan lacks was accepted");
    };
    assert!(problems[0].help.contains("did you mean \"read\""));
    let created = book.admin(&create("n", "read"));
    let expires = book.ledger.time().plus_ms(5000);
    assert_eq!(book.admin(&create("another", "read")), created);
    // An entry that states no restrictions does not lift them.
    let unchanged = book.apply(&[super::book::key("n", "l", 2)]);
    assert!(matches!(unchanged, AdminReply::Unchanged { .. }));

    let restored = book.restored();
    let (principal, terms) = restored
        .catalog()
        .caller("n", &mac(2), restored.time())
        .unwrap();
    assert_eq!(
        (principal.valid_until, terms.ending),
        (Some(expires), Ending::KeyExpired)
    );
    assert_eq!(terms.plan.scopes, ["read".parse().unwrap()].into());
    assert_eq!(
        restored.catalog().resolve("n", &mac(2), expires),
        Err(CallerRefusal::KeyExpired)
    );
    assert_eq!(
        restored.catalog().resolve("n", &mac(3), expires),
        Err(CallerRefusal::Invalid)
    );
}

#[test]
fn a_change_names_the_customers_whose_callers_it_affects() {
    let mut book = licensed("");
    let route = |path: &str| format!("route = [{{ id = 'r', match = 'GET {path}' }}]");
    for (file, customers, moves_routes) in [
        ("meter = [{ id = 'tokens' }]".to_owned(), None, false),
        (route("/a"), None, true),
        (route("/b"), Some(vec![]), true),
        ("route = []".to_owned(), None, true),
    ] {
        let before = book.revision();
        assert_eq!(apply(&mut book, &file), "1 changed\n");
        let catalog = book.ledger.catalog();
        assert_eq!(catalog.customers_changed_since(before), customers, "{file}");
        assert_eq!(
            catalog.routes_revision() == catalog.revision(),
            moves_routes
        );
        assert_eq!(
            book.restored().catalog().routes_revision(),
            catalog.routes_revision()
        );
        assert_eq!(apply(&mut book, &file), "unchanged\n");
    }
}

#[test]
fn usage_is_known_on_declared_meters_and_on_quotas_of_addresses() {
    let mut book = licensed("");
    apply(
        &mut book,
        "meter = [{ id = 'tokens' }]\nplan = [{ id = 'pro' }]",
    );
    let restored = book.restored();
    let knows = |meter: &str| {
        restored.catalog().knows_use(&UsageLine {
            environment: Environment::Live,
            license: name("l"),
            key: name("k"),
            meter: name(meter),
            units: 1,
        })
    };
    assert_eq!(
        ["requests", "tokens", "bytes"].map(knows),
        [true, true, false]
    );
    let knows = |limit| {
        restored.catalog().knows(&account(&format!(
            "live/acme/l/ip=203.0.113.9/{limit}/open"
        )))
    };
    assert_eq!(["guests", "flood"].map(knows), [true, false]);
}

#[test]
fn version_1_gives_its_old_replies_and_old_files_give_their_old_items() {
    let mut book = Book::new();
    for item in [plan("p", &[]), plan("p", &[limit("a", Per::Ip, 1)])] {
        assert_eq!(item.cluster_version_needed(), None);
        let AdminReply::Invalid(problems) = book.apply(&[item]) else {
            panic!("version 1 accepted a plan of version 2");
        };
        assert!(!problems[0].help.contains("upgrade"), "{problems:?}");
    }
    let refused = book.change(status("l", LicenseStatus::Trialing));
    assert!(matches!(refused, AdminReply::Invalid(_)));
    let old = "plan = [{ id = 'p', limit = [{ name = 'a', quota = 1, window = 'open' }] }]";
    let items: Vec<Item> = toml::from_str::<CatalogFile>(old)
        .unwrap()
        .validate()
        .unwrap()
        .items;
    assert_eq!(items, [plan("p", &[limit("a", Per::Customer, 1)])]);
}

#[test]
fn a_caller_needs_the_edge_protocol_that_enforces_its_plan() {
    for (limit, protocol) in [
        ("quota = 1, window = 'day'", 1),
        ("quota = 1, window = 'week'", 2),
        ("quota = 1, window = 'day', per = 'ip'", 2),
        ("rate = '1/s', shadow = true", 2),
        ("rate = '1/s', burst = 3_600_000_001", 2),
    ] {
        let mut book = licensed("");
        let plan = format!("plan = [{{ id = 'pro', limit = [{{ name = 'a', {limit} }}] }}]");
        assert_eq!(apply(&mut book, &plan), "1 changed\n");
        let caller = book.ledger.catalog().caller_of_key("k", book.ledger.time());
        let needed = caller.map(|(principal, terms)| principal.edge_protocol_to_enforce(&terms));
        assert_eq!(needed, Ok(protocol), "{limit}");
    }
}

#[test]
fn high_rates_and_bursts_need_version_2() {
    for (pace, version) in [
        ("rate = '1M/s', burst = 3_600_000_000", None),
        ("rate = '1M/s', burst = 3_600_000_001", Some(2)),
        ("rate = '1000001/s'", Some(2)),
        ("rate = '100GB/s', burst = '5TB'", Some(2)),
    ] {
        let text = format!("plan = [{{ id = 'p', limit = [{{ name = 'a', {pace} }}] }}]");
        let file = toml::from_str::<CatalogFile>(&text).unwrap();
        let items = file.validate().unwrap().items;
        let needed = items[0].cluster_version_needed();
        assert_eq!(needed.map(|(version, _)| version), version, "{pace}");
        let mut book = Book::new();
        if version.is_some() {
            assert!(matches!(book.apply(&items), AdminReply::Invalid(_)));
            book.change(Change::RaiseClusterVersion { to: 2 });
        }
        assert!(matches!(book.apply(&items), AdminReply::Done { .. }));
    }
    // An old log can hold a burst that was too large, and its reply must not change.
    let mut large = limit("a", Per::Customer, 1);
    let (rate, burst) = ("1/s".parse().unwrap(), 3_600_000_001);
    large.allowance = Allowance::Rate(Pace { rate, burst });
    let AdminReply::Invalid(problems) = Book::new().apply(&[plan("p", &[large])]) else {
        panic!("version 1 accepted a burst of version 2");
    };
    assert_eq!(problems[0].expected, "1 to 3600000000");
}

/// A plan with `count` quotas. Each applies to the route that `route_of` names, or to all.
fn wide_plan(id: &str, count: usize, route_of: impl Fn(usize) -> Option<usize>) -> String {
    let mut text = format!("[[plan]]\nid = '{id}'\n");
    for at in 0..count {
        writeln!(
            text,
            "[[plan.limit]]\nname = 'q{at}'\nquota = 1\nwindow = 'day'"
        )
        .unwrap();
        if let Some(route) = route_of(at) {
            writeln!(text, "routes = ['r{route}']").unwrap();
        }
    }
    text
}

#[test]
fn a_plan_has_64_limits_of_which_a_request_meets_16() {
    let mut book = licensed("");
    let routes: String = (0..4)
        .map(|at| format!("[[route]]\nid = 'r{at}'\nmatch = 'GET /{at}'\n"))
        .collect();
    let spread = |at| Some(at % 4);
    assert_eq!(
        apply(&mut book, &(routes + &wide_plan("wide", 64, spread))),
        "5 changed\n"
    );
    for (file, problem) in [
        (wide_plan("wide", 65, spread), "65 limits"),
        (
            wide_plan("wide", 17, |_| None),
            "17 limits for a request with a cost on requests",
        ),
        (
            wide_plan("wide", 17, |at| (at > 8).then_some(2)),
            "17 limits for a request to route r2",
        ),
        (
            license("on_switch = 'reset'").replace("'pro'", "'wide'"),
            "64 quotas",
        ),
        (
            format!(
                "[[plan]]\nid = 'big'\nfeatures = {{ a = '{}' }}",
                "x".repeat(50_000)
            ),
            "a record of",
        ),
        (
            (0..64)
                .map(|at| format!("[[meter]]\nid = 'm{at}'\n"))
                .collect(),
            "65 meters",
        ),
    ] {
        let said = apply(&mut book, &file);
        assert!(said.contains(problem), "{problem} in {said}");
    }
}
