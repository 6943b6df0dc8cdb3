//! Tests of routes, scopes, features, meters and overage at a connected edge.

use crate::world::{World, hourly, limit, name, until};
use std::time::Duration;
use tollgate_core::base::ids::NodeId;
use tollgate_core::model::account::Per;
use tollgate_core::model::catalog::{Allowance, Limit, OnUnavailable, Overage, Pace, Quota};
use tollgate_core::model::routes::{ChargeOn, Measure, Route};
use tollgate_core::model::tariff::Denied;
use tollgate_core::model::terms::{Feature, LimitTerms, Meter, PlanTerms};
use tollgate_core::protocol::admin::{AdminReply, Change, Item};
use tollgate_core::protocol::item::TaggedItem;
use tollgate_edge::{Decision, Edge, Reason, Request, ReservationError, ReserveOptions};

fn route(id: &str, pattern: &str, change: impl FnOnce(&mut Route)) -> Item {
    let mut route = Route::new(name(id), pattern.parse().unwrap());
    route.cost.insert(name("requests"), 1);
    change(&mut route);
    TaggedItem::Route(route).into()
}

fn plan(id: &str, limits: Vec<Limit>, change: impl FnOnce(&mut PlanTerms)) -> Item {
    let (id, mut terms) = (name(id), PlanTerms::default());
    change(&mut terms);
    TaggedItem::Plan { id, limits, terms }.into()
}

fn terms_of<'a>(terms: &'a mut PlanTerms, limit: &str) -> &'a mut LimitTerms {
    terms.limits.entry(name(limit)).or_default()
}

fn tokens(units: u64) -> Limit {
    Limit {
        meter: name("tokens"),
        ..limit("budget", Per::Customer, units)
    }
}

fn apply(world: &World, items: Vec<Item>) {
    let reply = world.state().admin(Change::Apply { items });
    assert!(matches!(reply, AdminReply::Done { .. }), "{reply:?}");
}

/// A cluster with the meter `tokens` and these items, an edge, and a key on the plan `acme`.
async fn licensed(mut items: Vec<Item>) -> (World, Edge, String) {
    let world = World::with_nodes(1);
    world.state().admin(Change::RaiseClusterVersion { to: 2 });
    let first = [limit("first", Per::Customer, 1)];
    let key = world.state().add_customer("acme", &first);
    let (id, unit) = (name("tokens"), None);
    items.push(TaggedItem::Meter(Meter { id, unit }).into());
    apply(&world, items);
    let edge = world.edge("e1").await;
    (world, edge, key)
}

async fn check(edge: &Edge, key: &str, line: &str) -> Decision {
    let (method, path) = line.split_once(' ').unwrap();
    edge.on(&Request::new(key).to(method, path))
        .check_or_wait()
        .await
}

/// Closes the edge, and returns the usage on `requests` and `tokens`.
async fn billed(world: &World, edge: &Edge) -> [u64; 2] {
    assert!(edge.close(Duration::from_secs(20)).await.closed);
    let state = world.state();
    ["requests", "tokens"].map(|meter| {
        let usage = state
            .ledger
            .usage()
            .filter(|(key, _)| key.meter.as_str() == meter);
        usage.map(|(_, units)| units).sum()
    })
}

fn shop(scopes: &[&str]) -> Vec<Item> {
    let calls = limit("calls", Per::Customer, 1_000_000);
    let (rate, burst) = ("1000000/s".parse().unwrap(), 1_000_000);
    let fast = Limit {
        allowance: Allowance::Rate(Pace { rate, burst }),
        ..limit("fast", Per::Customer, 0)
    };
    let grant = |scopes: &[&str], export, terms: &mut PlanTerms| {
        terms.scopes = scopes.iter().map(|scope| scope.parse().unwrap()).collect();
        terms.features.insert(name("export"), Feature::Flag(export));
        terms.features.insert(name("orders"), Feature::Flag(true));
    };
    let needs = |scope: &str, feature: &str, route: &mut Route| {
        route.scopes.insert(scope.parse().unwrap());
        route.feature = Some(name(feature));
    };
    vec![
        plan(
            "acme",
            vec![calls, limit("each", Per::Key, 1_000_000), fast],
            |terms| grant(scopes, false, terms),
        ),
        plan("full", vec![], |terms| {
            grant(&["read", "write"], true, terms);
        }),
        route("list", "GET /orders/{id}", |route| {
            needs("read", "orders", route);
        }),
        route("create", "POST /orders", |route| {
            needs("write", "orders", route);
        }),
        route("export", "GET /export", |route| {
            needs("read", "export", route);
        }),
        route("health", "GET /healthz", |route| {
            route.cost.clear();
            route.public = true;
        }),
    ]
}

#[tokio::test]
async fn scopes_and_features_are_enforced_and_follow_a_change() {
    let (world, edge, key) = licensed(shop(&["read"])).await;
    for (key, line, reason) in [
        (&*key, "GET /orders/7", Reason::Ok),
        (&key, "POST /orders", Reason::InsufficientScope),
        (&key, "GET /export", Reason::FeatureNotEntitled),
        (&key, "GET /other", Reason::InsufficientScope),
        ("", "GET /other", Reason::CredentialMissing),
        ("", "GET /healthz", Reason::Ok),
        ("", "GET /healthz/../export", Reason::CredentialMissing),
    ] {
        assert_eq!(check(&edge, key, line).await.reason(), reason, "{line}");
    }
    let mut paid_option = Request::new(&key).to("GET", "/healthz");
    paid_option.feature = Some("export");
    let refused = edge.on(&paid_option).check_or_wait().await;
    assert_eq!(
        refused.reason(),
        Reason::FeatureNotEntitled,
        "also on a public route"
    );
    let refused = check(&edge, &key, "POST /orders").await;
    assert_eq!(refused.denied(), Some(&Denied::Scope("write".into())));
    assert!(
        refused
            .explain()
            .contains(&"The key's scopes are: read.".to_owned())
    );
    let mut items = shop(&["read", "write"]);
    items.push(route("other", "GET /other", |_| {}));
    apply(&world, items);
    until("the new route", || edge.route("GET", "/other").is_some()).await;
    assert!(
        check(&edge, &key, "POST /orders").await.is_allowed(),
        "the plan came first"
    );
    assert_eq!(
        billed(&world, &edge).await,
        [2, 0],
        "refusals and public routes are free"
    );
}

#[tokio::test]
async fn a_routed_check_allocates_nothing() {
    let mut items = shop(&["read"]);
    items.extend((0..196).map(|n| route(&format!("r{n}"), &format!("GET /r{n}/{{id}}"), |_| {})));
    let (_world, edge, key) = licensed(items).await;
    let request = Request::new(&key).to("GET", "/orders/AbC-7?page=2");
    let mut allocations = None;
    until("a check from memory", || {
        let mut is_allowed = false;
        let _ = edge.on(&request).check();
        let counted =
            allocation_counter::measure(|| is_allowed = edge.on(&request).check().is_allowed());
        allocations = is_allowed.then_some(counted.count_total);
        is_allowed
    })
    .await;
    assert_eq!(allocations, Some(0));
}

fn chat(budget: u64) -> Vec<Item> {
    let limits = vec![limit("calls", Per::Customer, 100), tokens(budget)];
    let chat = route("chat", "POST /chat", |route| {
        route.reserve.insert(name("tokens"), 400);
        route.measure.insert(name("tokens"), Measure::ResponseBytes);
        route.charge_on = ChargeOn::Success;
    });
    let download = route("download", "GET /file", |route| {
        route.measure.insert(name("tokens"), Measure::ResponseBytes);
    });
    vec![plan("acme", limits, |_| {}), chat, download]
}

#[tokio::test]
async fn a_response_decides_what_a_request_costs() {
    let (world, edge, key) = licensed(chat(2000)).await;
    let request = Request::new(&key).to("POST", "/chat");
    for (status, measured) in [(200, Some(150)), (502, Some(150)), (200, None)] {
        let (_, in_flight) = edge.on(&request).begin().await;
        in_flight.unwrap().finish(status, |_, _| measured);
    }
    drop(edge.on(&request).begin().await);
    assert_eq!(billed(&world, &edge).await, [3, 150 + 400 + 400]);
}

#[tokio::test]
async fn usage_above_the_reservation_uses_the_quota_up_and_counts_beyond_it() {
    let (world, edge, key) = licensed(chat(1000)).await;
    let request = Request::new(&key).to("GET", "/file");
    for bytes in [700, 700] {
        let (_, id) = edge.on(&request).reserve(ReserveOptions::default()).await;
        let settled = edge
            .settle_response(id.unwrap(), 200, |_, _| Some(bytes))
            .await;
        assert!(settled.unwrap().contains(&(name("tokens"), bytes)));
    }
    let unseen = edge.on(&request).check_or_wait().await;
    assert_eq!(
        unseen.reason(),
        Reason::QuotaExceeded,
        "also for a plain check"
    );
    let (refused, _) = edge.on(&request).begin().await;
    assert_eq!(refused.refused_by(), Some(&name("budget")), "{refused:?}");
    assert_eq!(
        billed(&world, &edge).await,
        [2, 1400],
        "the refused request is charged nowhere"
    );
}

#[tokio::test]
async fn a_reservation_can_grow_shrink_to_fit_and_be_refunded() {
    let (world, edge, key) = licensed(chat(1000)).await;
    let request = Request::new(&key).to("POST", "/chat");
    let mut options = ReserveOptions::default();
    let first = edge.on(&request).reserve(options).await.1.unwrap();
    let grown = edge.extend(first, None, &[("tokens", 300)]).await.unwrap();
    assert!(grown.contains(&(name("tokens"), 700)));
    let too_much = edge.extend(first, None, &[("tokens", 301)]).await;
    assert_eq!(
        too_much,
        Err(ReservationError::QuotaExceeded(name("budget")))
    );
    let unknown = edge.settle_costs(first, &[("tokns", 1)]).await;
    assert_eq!(unknown, Err(Denied::UnknownMeter("tokns".into()).into()));
    assert_eq!(
        edge.on(&request).reserve(options).await.0.reason(),
        Reason::QuotaExceeded
    );
    (options.partial, options.refund_on_expiry) = (true, true);
    let second = edge.on(&request).reserve(options).await.1.unwrap();
    assert!(
        edge.reserved(second)
            .unwrap()
            .contains(&(name("tokens"), 300))
    );
    edge.extend(second, Some(Duration::from_millis(1)), &[])
        .await
        .unwrap();
    until("the expiry", || edge.reserved(second).is_none()).await;
    edge.settle_costs(first, &[("tokens", 650)]).await.unwrap();
    assert_eq!(billed(&world, &edge).await, [1, 650]);
}

async fn reasons(edge: &Edge, request: &Request<'_>, count: usize) -> Vec<Reason> {
    let mut reasons = Vec::new();
    for _ in 0..count {
        reasons.push(edge.on(request).check_or_wait().await.reason());
    }
    reasons
}

fn with_overage(overage: Overage) -> Limit {
    let mut calls = limit("calls", Per::Customer, 2);
    let quota = calls.allowance.quota().unwrap();
    calls.allowance = Allowance::Quota(Quota { overage, ..quota });
    calls
}

#[tokio::test]
async fn overage_is_admitted_up_to_its_cap() {
    let cap = |terms: &mut PlanTerms| terms_of(terms, "calls").overage_cap = Some(2);
    let (_world, edge, key) =
        licensed(vec![plan("acme", vec![with_overage(Overage::Bill)], cap)]).await;
    use Reason::{Ok, Overage as Beyond, QuotaExceeded};
    let found = reasons(&edge, &Request::new(&key), 5).await;
    assert_eq!(found, [Ok, Ok, Beyond, Beyond, QuotaExceeded]);
}

#[tokio::test]
async fn a_throttle_slows_only_what_is_beyond_the_quota() {
    let slow = hourly("calls:throttle", Per::Customer, 1);
    let limits = vec![with_overage(Overage::Throttle), slow];
    let throttled = plan("acme", limits, |terms| {
        terms_of(terms, "calls").overage_cap = Some(100);
        terms_of(terms, "calls:throttle").throttles = Some(name("calls"));
    });
    let (_world, edge, key) = licensed(vec![throttled]).await;
    let found = reasons(&edge, &Request::new(&key), 4).await;
    assert_eq!(
        found,
        [Reason::Ok, Reason::Ok, Reason::Overage, Reason::RateLimited]
    );
}

#[tokio::test]
async fn a_limit_counts_only_its_routes_and_each_value_of_its_attribute() {
    let limits = vec![Limit {
        per: Per::Attribute,
        ..limit("team", Per::Customer, 1)
    }];
    let per_team = plan("acme", limits, |terms| {
        terms_of(terms, "team").attribute = Some(name("team"));
        terms_of(terms, "team").routes.insert(name("search"));
    });
    let routes = [
        route("search", "GET /search", |_| {}),
        route("rest", "* /{*rest}", |_| {}),
    ];
    let (_world, edge, key) = licensed([per_team].into_iter().chain(routes).collect()).await;
    for (path, team, reason) in [
        ("/search", "red", Reason::Ok),
        ("/search", "red", Reason::QuotaExceeded),
        ("/other", "red", Reason::Ok),
        ("/search", "dark blue", Reason::Ok),
    ] {
        let (mut request, attributes) = (Request::new(&key).to("GET", path), [("team", team)]);
        request.attributes = &attributes;
        assert_eq!(reasons(&edge, &request, 1).await, [reason], "{path} {team}");
    }
}

#[tokio::test]
async fn a_revoked_key_can_settle_its_reservation_but_not_extend_it() {
    let (world, edge, key) = licensed(chat(1000)).await;
    let request = Request::new(&key).to("POST", "/chat");
    let id = edge
        .on(&request)
        .reserve(ReserveOptions::default())
        .await
        .1
        .unwrap();
    world.state().revoke(&key);
    let probe = Request::new(&key).to("GET", "/nothing");
    until("the revocation", || {
        edge.on(&probe).check().reason() == Reason::CredentialRevoked
    })
    .await;
    let refused = edge.extend(id, None, &[("tokens", 1)]).await;
    assert_eq!(
        refused,
        Err(ReservationError::Refused(Reason::CredentialRevoked))
    );
    edge.settle_costs(id, &[("tokens", 7)]).await.unwrap();
    assert_eq!(billed(&world, &edge).await, [1, 7]);
}

/// Starts an outage for a known caller whose requests are waived and whose tokens follow `policy`.
async fn cut_off(policy: OnUnavailable) -> (World, Edge, String) {
    let (mut calls, mut budget) = (limit("calls", Per::Customer, 100), tokens(1000));
    (calls.on_unavailable, budget.on_unavailable) = (OnUnavailable::Allow, policy);
    let mut items = chat(1000);
    items[0] = plan("acme", vec![calls, budget], |_| {});
    items.push(route("free", "GET /", |_| {}));
    let (world, edge, key) = licensed(items).await;
    assert!(check(&edge, &key, "GET /").await.is_allowed());
    world.state().mute(NodeId(1));
    until("the issuer's silence", || edge.status().silent_slots > 0).await;
    (world, edge, key)
}

#[tokio::test]
async fn a_measured_quota_without_units_stays_closed_in_an_outage() {
    let (_world, edge, key) = cut_off(OnUnavailable::Emergency).await;
    let file = Request::new(&key).to("GET", "/file");
    assert!(!edge.on(&file).begin().await.0.is_allowed());
    assert!(!edge.on(&file).check().is_allowed());
    assert!(check(&edge, &key, "GET /").await.is_allowed());
}

#[tokio::test]
async fn a_request_that_fails_open_is_charged_by_its_response() {
    let (world, edge, key) = cut_off(OnUnavailable::Allow).await;
    let chat = Request::new(&key).to("POST", "/chat");
    for status in [500, 200] {
        let (decision, in_flight) = edge.on(&chat).begin().await;
        assert_eq!(decision.reason(), Reason::Emergency);
        in_flight.unwrap().finish(status, |_, _| Some(150));
    }
    // The edge stops while the second request still waits for a lease of what it used.
    world.state().hear(NodeId(1));
    assert_eq!(billed(&world, &edge).await, [2, 150]);
}
