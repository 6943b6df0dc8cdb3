//! Approval follows what a change does, whichever kinds of record it names.

use crate::access::{World, apply, assert_done, assert_says, name, new_key, pending, plan};
use proptest::prelude::*;
use proptest::sample::{select, subsequence};
use proptest::test_runner::{RngAlgorithm, TestRng, TestRunner};
use serde_json::{Value, json};
use std::mem::discriminant;
use tollgate_core::base::ids::Slot;
use tollgate_core::base::tagged::Tagged;
use tollgate_core::catalog::records::CatalogKey;
use tollgate_core::ledger::Ledger;
use tollgate_core::ledger::admin::access::AccessKey;
use tollgate_core::ledger::billing::stored::BillingKey;
use tollgate_core::ledger::records::RecordKey;
use tollgate_core::model::account::Environment;
use tollgate_core::model::calendar::StatedCalendar;
use tollgate_core::model::catalog::LicenseStatus;
use tollgate_core::model::credential;
use tollgate_core::model::labels::LabelOwner;
use tollgate_core::protocol::access::{AccessChange, AccessReply, ResourceKind as Kind};
use tollgate_core::protocol::admin::{AdminReply, Change, items_hash};
use tollgate_core::protocol::command::Command;
use tollgate_core::protocol::credit::NewCredit;
use tollgate_core::protocol::seats::{SeatAsk, SeatAsks, SeatId, SeatIntent};
use tollgate_core::protocol::version::{CLUSTER_VERSION, CLUSTER_VERSION_3};

/// Adds fields to an entry of a catalog file.
fn with(mut entry: Value, fields: &Value) -> Value {
    let fields = fields.as_object().unwrap().clone();
    entry.as_object_mut().unwrap().extend(fields);
    entry
}

fn seat(user: &str) -> SeatId {
    SeatId {
        license: name("acme-1"),
        environment: Environment::Live,
        user: name(user),
    }
}

fn claim(world: &mut World, user: &str) {
    let asks = vec![SeatAsk {
        number: 1,
        seat: seat(user),
        intent: SeatIntent::Claim,
    }];
    (world.ledger).apply_command(&Command::Seats(Tagged(SeatAsks { asks })));
}

fn provider() -> Value {
    json!({ "id": "idp", "issuer": "https://idp.example/", "audience": "api" })
}

fn free_plan_with(fields: &Value) -> Value {
    json!({ "plan": [with(plan("free", 10), fields)] })
}

/// The license `acme-1` has an OAuth client, and two of its three seats are taken.
fn world_at(version: u32, policy: &[Kind]) -> World {
    let mut world = World::at_version(version, &[]);
    let file = json!({
        "plan": [
            with(plan("free", 10), &json!({ "seats": 3 })),
            with(plan("pro", 1000), &json!({ "seats": 1 })),
        ],
        "identity_provider": [provider()],
        "oauth_client": [{ "provider": "idp", "id": "app", "license": "acme-1" }],
    });
    assert_done(&world.send("ann", apply(file)));
    assert_done(&world.send("ann", Change::AssignSeat(Tagged(seat("a")))));
    claim(&mut world, "b");
    world.send(
        "ann",
        AccessChange::SetPolicy(policy.iter().copied().collect()),
    );
    world
}

/// Files that change a kind of record which they do not name.
fn indirect_changes() -> Vec<(Kind, Value)> {
    let on_pro = json!({ "id": "acme-1", "customer": "acme", "plan": "pro", "on_switch": "reset" });
    let acme = |fields: Value| json!({ "customer": [with(json!({ "id": "acme" }), &fields)] });
    vec![
        (
            Kind::Keys,
            json!({ "identity_provider": [{ "id": "idp", "remove": true }] }),
        ),
        (Kind::Seats, free_plan_with(&json!({ "seats": 1 }))),
        (
            Kind::Seats,
            free_plan_with(&json!({ "seats": 3, "seat_idle": "1s" })),
        ),
        (Kind::Seats, json!({ "license": [on_pro] })),
        (Kind::Customers, json!({ "license": [on_pro] })),
        (Kind::Licenses, acme(json!({ "time_zone": "Asia/Tokyo" }))),
        (
            Kind::Licenses,
            acme(json!({ "time_zone": "Europe/Berlin", "billing_day": 9 })),
        ),
    ]
}

#[test]
fn a_change_waits_for_the_kinds_that_it_changes_without_naming_them() {
    for (kind, file) in indirect_changes() {
        let mut world = world_at(CLUSTER_VERSION, &[kind]);
        let before = records_of(&world.ledger, &[kind]);
        let id = pending(world.send("ann", apply(file.clone())));
        assert_eq!(
            world.ledger.change_request(id).unwrap().kinds,
            [kind].into()
        );
        assert_eq!(records_of(&world.ledger, &[kind]), before, "{file}");
        world.restart();
        assert_done(&world.approve("bob", id));
        assert_ne!(records_of(&world.ledger, &[kind]), before, "{file}");
    }
}

#[test]
fn fewer_seats_for_a_license_wait_for_approval_even_if_they_are_scheduled() {
    let license = json!({ "id": "acme-1", "customer": "acme", "plan": "free" });
    for fields in [
        json!({ "seats": 1 }),
        json!({ "scheduled": { "at": "period-end", "seats": 1 } }),
        json!({ "scheduled": { "at": "period-end", "plan": "pro" } }),
    ] {
        let file = json!({ "license": [with(license.clone(), &fields)] });
        pending(world_at(CLUSTER_VERSION, &[Kind::Seats]).send("ann", apply(file)));
    }
}

#[test]
fn a_change_without_such_effects_does_not_wait() {
    let mut world = world_at(CLUSTER_VERSION, &[Kind::Licenses, Kind::Seats, Kind::Keys]);
    for file in [
        free_plan_with(&json!({ "seats": 2 })),
        json!({ "customer": [{ "id": "acme", "time_zone": "Europe/Berlin", "name": "Acme" }] }),
        json!({ "customer": [{ "id": "unlicensed" }] }),
        json!({ "customer": [{ "id": "unlicensed", "billing_day": 9 }] }),
    ] {
        assert_done(&world.send("ann", apply(file)));
    }
}

#[test]
fn a_request_is_void_if_it_would_now_release_protected_seats() {
    let mut world = world_at(CLUSTER_VERSION, &[Kind::Plans, Kind::Seats]);
    let id = pending(world.send("ann", apply(free_plan_with(&json!({ "seats": 2 })))));
    claim(&mut world, "c");
    assert_says(&world.approve("bob", id), "covers more");
    assert!(world.ledger.seat(&seat("c")).is_some());
}

#[test]
fn version_3_judges_by_the_named_kinds_and_its_requests_outlive_the_raise() {
    for (kind, file) in indirect_changes() {
        assert_done(&world_at(CLUSTER_VERSION_3, &[kind]).send("ann", apply(file)));
    }
    let mut world = world_at(CLUSTER_VERSION_3, &[Kind::Plans]);
    let id = pending(world.send("ann", apply(free_plan_with(&json!({ "seats": 1 })))));
    world.send(
        "ann",
        Change::RaiseClusterVersion {
            to: CLUSTER_VERSION,
        },
    );
    assert_done(&world.approve("bob", id));
}

fn kind_of(key: &RecordKey) -> Option<Kind> {
    use CatalogKey as C;
    Some(match key {
        RecordKey::Catalog(key) => match key {
            C::Plan(..) | C::PlanTerms(..) | C::Meter(_) => Kind::Plans,
            C::Route(_) => Kind::Routes,
            C::Customer(_) | C::Labels(LabelOwner::Customer(_)) => Kind::Customers,
            C::License(_) | C::LicenseTerms(_) => Kind::Licenses,
            C::Key(_) | C::KeyTerms(_) | C::KeyDetails(_) | C::Labels(_) => Kind::Keys,
            C::IdentityProvider(_) => Kind::IdentityProviders,
            _ => return None,
        },
        RecordKey::Seat(_) => Kind::Seats,
        RecordKey::Credit(_) => Kind::Credits,
        RecordKey::Account(_) => Kind::WriteOffs,
        RecordKey::Billing(key) if matches!(**key, BillingKey::SeatPeak(_)) => Kind::Seats,
        RecordKey::Billing(_) => Kind::Billing,
        RecordKey::Delivery(_) => Kind::Delivery,
        RecordKey::Access(AccessKey::Token(_)) => Kind::Tokens,
        RecordKey::Access(AccessKey::Policy) => Kind::Policy,
        _ => return None,
    })
}

/// The stored records of some kinds. The calendar of its customer counts as part of a license.
fn records_of(ledger: &Ledger, kinds: &[Kind]) -> Vec<String> {
    let is_wanted = |key: &RecordKey| kind_of(key).is_some_and(|kind| kinds.contains(&kind));
    let records = ledger.records().filter(|(key, _)| is_wanted(key));
    let mut found: Vec<_> = records.map(|record| format!("{record:?}")).collect();
    if kinds.contains(&Kind::Licenses) {
        found.extend(ledger.catalog().licenses().map(|license| {
            let customer = ledger.catalog().customer(license.customer.as_str());
            format!(
                "{:?}",
                customer.unwrap().calendar.or(&StatedCalendar::default())
            )
        }));
    }
    found
}

/// One list of a catalog file, with a single entry that has one of each group of fields.
fn any_entry(list: &'static str, groups: Value) -> BoxedStrategy<(&'static str, Value)> {
    let groups: Vec<Vec<Value>> = serde_json::from_value(groups).unwrap();
    let groups: Vec<_> = groups.into_iter().map(select).collect();
    let entry = move |chosen: Vec<Value>| (list, json!([chosen.iter().fold(json!({}), with)]));
    groups.prop_map(entry).boxed()
}

fn any_file() -> impl Strategy<Value = Change> {
    let calendars = json!([{}, { "time_zone": "Europe/Berlin" }, { "time_zone": "Asia/Tokyo" }, { "billing_day": 9 }]);
    let licenses = json!([{ "license": "acme-1" }, { "license": "globex-1" }]);
    let key = credential::key_id(Slot::of("acme"), &[7; 32]);
    let entry = prop_oneof![
        any_entry(
            "meter",
            json!([[{ "id": "tokens" }], [{ "unit": "token" }, { "unit": "word" }]])
        ),
        any_entry(
            "route",
            json!([[{ "id": "a", "match": "GET /a" }, { "id": "b", "match": "GET /b" }]])
        ),
        any_entry(
            "plan",
            json!([
                [plan("free", 10), plan("free", 20), plan("pro", 1000)],
                [{}, { "seats": 1 }, { "seats": 3 }, { "seats": 3, "seat_idle": "1h" }],
            ])
        ),
        any_entry(
            "customer",
            json!([[{ "id": "acme" }, { "id": "globex" }], [{}, { "name": "A" }], calendars])
        ),
        any_entry(
            "license",
            json!([
                [{ "id": "acme-1", "customer": "acme" }, { "id": "globex-1", "customer": "globex" }],
                [{ "plan": "free" }, { "plan": "pro" }],
                [{}, {}, { "plan_version": 2 }, { "plan_version": 3 }],
                [{}, { "on_switch": "reset" }, { "on_switch": "prorate" }],
                calendars,
            ])
        ),
        any_entry(
            "key",
            json!([
                [{ "id": key, "license": "acme-1", "secret_sha256": "ab".repeat(32) }],
                [{}, { "name": "ci" }, { "allow_ip": ["203.0.113.0/24"] }],
            ])
        ),
        any_entry(
            "identity_provider",
            json!([[provider(), { "id": "idp", "remove": true }]])
        ),
        any_entry(
            "oauth_client",
            json!([[{ "provider": "idp", "id": "app" }], licenses])
        ),
    ];
    let file = |lists: Vec<(&str, Value)>| apply(lists.into_iter().collect());
    prop::collection::vec(entry, 1..4).prop_map(file)
}

fn any_change() -> impl Strategy<Value = Change> {
    let license = name("acme-1");
    let mut others = vec![new_key("k2")];
    others.push(Change::from(NewCredit {
        license: license.clone(),
        meter: name("requests"),
        units: 5,
        expires: None,
        order: None,
    }));
    for (status, user) in [
        (LicenseStatus::Cancelled, "a"),
        (LicenseStatus::Active, "c"),
    ] {
        let license = license.clone();
        others.push(Change::SetLicenseStatus { license, status });
        others.push(Change::AssignSeat(Tagged(seat(user))));
        others.push(Change::ReleaseSeat(Tagged(seat(user))));
    }
    prop_oneof![3 => any_file(), 1 => select(others)]
}

/// Sends a change, or uploads it first if it is a file and `is_staged`.
fn submit(world: &mut World, change: Change, is_staged: bool) -> AdminReply {
    match change {
        Change::Apply { items } if is_staged => {
            let (hash, upload) = (items_hash(&items), name("file"));
            world.send(
                "ann",
                Change::Stage {
                    upload: upload.clone(),
                    part: 0,
                    items,
                },
            );
            world.send(
                "ann",
                Change::Commit {
                    upload,
                    parts: 1,
                    hash,
                },
            )
        }
        change => world.send("ann", change),
    }
}

/// Sends a change, and has it approved if it waits. Checks it against a copy that has no policy.
fn check_change(world: &mut World, change: Change, is_staged: bool) {
    let mut protected = Vec::from_iter(world.ledger.approval_policy());
    protected.push(Kind::Policy);
    let is_policy = |key: &RecordKey| kind_of(key) == Some(Kind::Policy);
    let others = world.ledger.records().filter(|(key, _)| !is_policy(key));
    let mut free = World {
        ledger: Ledger::restore(others).unwrap(),
        now: world.now,
    };
    let unguarded = submit(&mut free, change.clone(), is_staged);

    let before = records_of(&world.ledger, &protected);
    let reply = submit(world, change, is_staged);
    assert_eq!(records_of(&world.ledger, &protected), before, "{reply:?}");
    if let AdminReply::Access(Tagged(AccessReply::Pending { request, .. })) = reply {
        world.approve("bob", request);
    } else {
        assert_eq!(
            discriminant(&reply),
            discriminant(&unguarded),
            "{reply:?} {unguarded:?}"
        );
    }
}

#[test]
fn under_any_policy_a_change_that_needs_no_approval_leaves_every_protected_record_as_it_was() {
    let config = ProptestConfig {
        cases: 100,
        max_shrink_iters: 100,
        failure_persistence: None,
        ..ProptestConfig::default()
    };
    let seeded = TestRng::deterministic_rng(RngAlgorithm::ChaCha);
    let policy = subsequence(Kind::SELECTABLE.to_vec(), 1..=6);
    let changes = prop::collection::vec((any_change(), any::<bool>()), 1..20);
    let result =
        TestRunner::new_with_rng(config, seeded).run(&(policy, changes), |(policy, changes)| {
            let mut world = world_at(CLUSTER_VERSION, &policy);
            for (change, is_staged) in changes {
                check_change(&mut world, change, is_staged);
                claim(&mut world, "b");
            }
            Ok(())
        });
    result.unwrap();
}
