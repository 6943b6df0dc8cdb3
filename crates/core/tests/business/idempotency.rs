//! Which idempotency keys the ledger remembers, and for how long.

use crate::access::{World, apply, assert_done, assert_says, name, new_key, pending};
use serde_json::json;
use tollgate_core::catalog::idempotency::REPLIES_MAX;
use tollgate_core::catalog::records::CatalogKey;
use tollgate_core::ledger::accounts::credits::CREDIT_RETENTION_MS;
use tollgate_core::ledger::records::RecordKey;
use tollgate_core::model::catalog::LicenseStatus;
use tollgate_core::protocol::access::{AdminRole, ResourceKind as Kind};
use tollgate_core::protocol::admin::{AdminReply, Change};
use tollgate_core::protocol::command::Command;
use tollgate_core::protocol::credit::{Expiry, NewCredit};
use tollgate_core::protocol::version::{CLUSTER_VERSION, CLUSTER_VERSION_3, CLUSTER_VERSION_4};

const CREDIT_LIFETIME_MS: u64 = 30 * 24 * 3_600_000;

fn order(world: &mut World, key: &str, license: &str) -> AdminReply {
    let credit = NewCredit {
        license: name(license),
        meter: name("requests"),
        units: 500,
        expires: Some(Expiry::AfterMs(CREDIT_LIFETIME_MS)),
        order: None,
    };
    world.send_with_key("ann", Some(key), credit)
}

fn credits(world: &World) -> usize {
    world.ledger.credits_after(0).count()
}

fn remembered(world: &World) -> usize {
    let keys = world.ledger.records().map(|(key, _)| key);
    keys.filter(|key| matches!(key, RecordKey::Catalog(CatalogKey::Reply(_))))
        .count()
}

/// Sends more requests than are remembered of one person, with a restart in between.
fn flood(world: &mut World, principal: &str) {
    for number in 0..REPLIES_MAX + 6 {
        let change = Change::SetLicenseStatus {
            license: name("acme-1"),
            status: LicenseStatus::Active,
        };
        let reply = world.send_with_key(principal, Some(&format!("n{number}")), change);
        assert_says(&reply, "Unchanged");
        if number == REPLIES_MAX / 2 {
            world.restart();
        }
    }
}

/// Creates a key, and returns a check of whether a repeat still gets the same reply.
fn first_request(world: &mut World) -> impl Fn(&mut World) -> bool + use<> {
    let first = world.send_with_key("ann", Some("once"), new_key("k"));
    assert_says(&first, "KeyCreated");
    move |world| world.send_with_key("ann", Some("once"), new_key("k")) == first
}

#[test]
fn nobody_pushes_out_the_keys_of_another_person_or_role() {
    let mut world = World::new(&[]);
    let is_remembered = first_request(&mut world);
    world.token(("ann", AdminRole::Admin), "a", AdminRole::Viewer);
    for id in ["b", "c"] {
        world.token(("bob", AdminRole::Admin), id, AdminRole::Viewer);
    }
    for principal in ["token:t:a", "token:t:b", "token:t:c"] {
        flood(&mut world, principal);
        assert!(is_remembered(&mut world), "after {principal}");
    }
    assert_eq!(
        remembered(&world),
        1 + 2 * REPLIES_MAX,
        "more tokens give no more room"
    );
    flood(&mut world, "ann");
    assert!(!is_remembered(&mut world));
}

#[test]
fn a_credit_keeps_its_key_for_as_long_as_it_exists() {
    let mut world = World::new(&[]);
    let first = order(&mut world, "order-7", "acme-1");
    flood(&mut world, "ann");
    assert_eq!(order(&mut world, "order-7", "acme-1"), first);
    assert_eq!(
        order(&mut world, "order-7", "other"),
        AdminReply::IdempotencyMismatch
    );
    assert_eq!((credits(&world), remembered(&world)), (1, REPLIES_MAX + 1));

    world.now += CREDIT_LIFETIME_MS + CREDIT_RETENTION_MS;
    world.send("ann", new_key("k"));
    world.ledger.apply_command(&Command::Tick);
    assert_eq!((credits(&world), remembered(&world)), (0, REPLIES_MAX));
    world.restart();
}

#[test]
fn a_credit_that_needs_approval_keeps_its_key_too() {
    let mut world = World::new(&[Kind::Credits]);
    let id = pending(order(&mut world, "order-7", "acme-1"));
    flood(&mut world, "ann");
    assert_eq!(pending(order(&mut world, "order-7", "acme-1")), id);
    assert_done(&world.approve("bob", id));
    flood(&mut world, "ann");
    assert_eq!(pending(order(&mut world, "order-7", "acme-1")), id);
    assert_eq!(credits(&world), 1);
}

#[test]
fn two_equal_orders_that_wait_for_approval_are_two_credits() {
    let mut world = World::new(&[Kind::Credits]);
    for id in ["order-7", "order-8"].map(|key| pending(order(&mut world, key, "acme-1"))) {
        assert_done(&world.approve("bob", id));
    }
    assert_eq!(credits(&world), 2);
}

fn sign_up_tarn(world: &mut World) {
    let license = json!({ "id": "tarn", "customer": "tarn", "plan": "free" });
    let file = json!({ "customer": [{ "id": "tarn" }], "license": [license] });
    assert_done(&world.send("ann", apply(file)));
}

#[test]
fn a_refused_order_succeeds_once_its_license_exists() {
    let mut world = World::new(&[]);
    assert_says(&order(&mut world, "o-1", "tarn"), "NotFound");
    sign_up_tarn(&mut world);
    for _ in 0..2 {
        assert_says(&order(&mut world, "o-1", "tarn"), "CreditAdded");
    }
    assert_eq!(credits(&world), 1);
}

#[test]
fn the_keys_of_version_3_outlive_the_raise() {
    let mut world = World::at_version(CLUSTER_VERSION_3, &[]);
    let is_remembered = first_request(&mut world);
    let credit = order(&mut world, "order-7", "acme-1");
    let refused = order(&mut world, "o-1", "tarn");
    sign_up_tarn(&mut world);
    assert_eq!(order(&mut world, "o-1", "tarn"), refused);

    world.send(
        "ann",
        Change::RaiseClusterVersion {
            to: CLUSTER_VERSION,
        },
    );
    flood(&mut world, "bob");
    assert!(is_remembered(&mut world));
    assert_says(&order(&mut world, "o-1", "tarn"), "CreditAdded");
    flood(&mut world, "ann");
    assert!(!is_remembered(&mut world));
    assert_eq!(order(&mut world, "order-7", "acme-1"), credit);
}

fn purchase(units: u64) -> NewCredit {
    NewCredit {
        license: name("acme-1"),
        meter: name("requests"),
        units,
        expires: Some(Expiry::AfterMs(CREDIT_LIFETIME_MS)),
        order: Some("cs_live_1".into()),
    }
}

#[test]
fn an_order_is_remembered_after_its_credit_is_removed() {
    let mut world = World::new(&[]);
    assert_says(&world.send("ann", purchase(500)), "CreditAdded");
    world.now += CREDIT_LIFETIME_MS + CREDIT_RETENTION_MS;
    world.send("ann", new_key("k"));
    world.ledger.apply_command(&Command::Tick);
    world.restart();
    assert_says(&world.send("bob", purchase(500)), "Unchanged");
    assert_says(&world.send("bob", purchase(600)), "this order has added");
    assert_eq!(credits(&world), 0);
}

#[test]
fn an_order_that_is_requested_twice_is_approved_once() {
    let mut world = World::new(&[Kind::Credits]);
    let [first, second] =
        ["a", "b"].map(|key| pending(world.send_with_key("ann", Some(key), purchase(500))));
    assert_done(&world.approve("bob", first));
    assert_says(&world.approve("bob", second), "was not applied");
    assert_says(&world.send("ann", purchase(500)), "Unchanged");
    assert_eq!(credits(&world), 1);
}

#[test]
fn an_order_needs_cluster_version_5() {
    let mut world = World::at_version(CLUSTER_VERSION_4, &[]);
    assert_says(&world.send("ann", purchase(500)), "cluster version 5");
    assert_eq!(credits(&world), 0);
}
