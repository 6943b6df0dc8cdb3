//! What the ledger itself enforces of the portal, whatever a node has checked. A minute passes before each command.

use crate::access::{World, apply, assert_done, assert_says, mac, name, new_key};
use serde_json::json;
use tollgate_core::base::tagged::Tagged;
use tollgate_core::base::time::LedgerTime;
use tollgate_core::model::account::Environment::{Live, Test};
use tollgate_core::protocol::access::{AccessChange, AdminRole, ResourceKind};
use tollgate_core::protocol::admin::{AdminReply, Change};
use tollgate_core::protocol::item::RestrictedKey;
use tollgate_core::protocol::portal::{PortalArea, PortalChange, PortalGrant, PortalSecret};

fn send(world: &mut World, session: &str, change: PortalChange) -> AdminReply {
    world.send("app", AccessChange::Portal(name(session), change))
}

fn link(customer: &str) -> PortalChange {
    link_by(customer, None)
}

fn link_by(customer: &str, certificate: Option<&str>) -> PortalChange {
    let grant = PortalGrant {
        customer: name(customer),
        allow: [PortalArea::Keys].into(),
        max_keys: 1,
        return_url: None,
    };
    PortalChange::Create {
        grant,
        link: PortalSecret([0; 32]),
        lifetime_ms: 300_000,
        certificate: certificate.map(name),
    }
}

fn open(browser: u8) -> PortalChange {
    PortalChange::Open(PortalSecret([browser; 32]))
}

fn create(key: &str) -> PortalChange {
    PortalChange::CreateKey {
        license: name("acme-1"),
        key: name(key),
        mac: mac(2),
        name: None,
    }
}

fn rotate(key: &str) -> PortalChange {
    PortalChange::RotateKey {
        key: name(key),
        mac: mac(3),
        overlap_ms: 0,
    }
}

#[test]
fn a_repeated_command_has_no_second_effect() {
    let world = &mut World::new(&[]);
    for change in [
        link("acme"),
        open(1),
        create("k1"),
        rotate("k1"),
        PortalChange::RevokeKey(name("k1")),
    ] {
        assert_says(&send(world, "s", change.clone()), "revision");
        assert_says(&send(world, "s", change), "Unchanged");
    }
    assert_done(&send(world, "s", PortalChange::Close));
    assert_says(&send(world, "s", link("acme")), "Unchanged");
    assert_says(&send(world, "s", open(1)), "has ended");
}

#[test]
fn a_link_works_once_and_expires_and_so_does_its_session() {
    let world = &mut World::new(&[]);
    for session in ["late", "used"] {
        assert_done(&send(world, session, link("acme")));
    }
    assert_says(&send(world, "used", create("k1")), "may not manage keys");
    assert_done(&send(world, "used", open(1)));
    assert_says(&send(world, "used", open(2)), "used already");
    assert_says(&send(world, "late", open(1)), "has ended");
    world.now += 3_600_000;
    assert_says(&send(world, "used", create("k1")), "has ended");

    let is_stored = |world: &World| {
        world
            .ledger
            .portal_session(&name("used"), LedgerTime(0))
            .is_some()
    };
    assert!(is_stored(world));
    assert_done(&send(world, "next", link("acme")));
    assert!(!is_stored(world));
}

#[test]
fn a_session_changes_no_key_of_another_customer() {
    let world = &mut World::new(&[]);
    world.send("ann", new_key("k1"));
    world.send("ann", apply(json!({ "customer": [{ "id": "other" }] })));
    send(world, "s", link("other"));
    send(world, "s", open(1));
    for change in [
        create("k2"),
        rotate("k1"),
        PortalChange::RevokeKey(name("k1")),
    ] {
        assert_says(&send(world, "s", change), "NotFound");
    }
}

#[test]
fn the_portal_is_no_way_around_approvals() {
    let world = &mut World::new(&[]);
    world.send("ann", new_key("k1"));
    world.send("ann", AccessChange::SetPolicy([ResourceKind::Keys].into()));
    send(world, "s", link("acme"));
    send(world, "s", open(1));
    assert_says(&send(world, "s", rotate("k1")), "approval");
    assert_done(&send(world, "s", PortalChange::RevokeKey(name("k1"))));
    assert_says(&send(world, "s", create("k2")), "approval");
}

#[test]
fn a_new_key_is_no_way_around_the_restrictions_of_the_others() {
    let (live, test, expiring) = ((Live, None), (Test, None), (Live, Some(86_400_000)));
    for (keys, expected) in [
        (vec![test], "restricted"),
        (vec![expiring], "restricted"),
        (vec![live, expiring], "restricted"),
        (vec![live, test], "revision"),
    ] {
        let world = &mut World::new(&[]);
        send(world, "s", link("acme"));
        send(world, "s", open(1));
        for ((environment, lifetime_ms), id) in keys.into_iter().zip(["k1", "k2"]) {
            let key = RestrictedKey {
                id: name(id),
                license: name("acme-1"),
                environment,
                mac: mac(1),
                terms: Default::default(),
                lifetime_ms,
            };
            world.send("ann", Change::CreateRestrictedKey(Box::new(Tagged(key))));
            assert_done(&send(world, "s", PortalChange::RevokeKey(name(id))));
        }
        assert_says(&send(world, "s", create("k3")), expected);
    }
}

#[test]
fn the_portal_and_the_role_support_need_version_4() {
    let world = &mut World::at_version(3, &[]);
    assert_says(&send(world, "s", link("acme")), "cluster version 4");
    assert_says(
        &world.token(("ann", AdminRole::Admin), "t", AdminRole::Support),
        "cluster version 4",
    );
}

#[test]
fn a_removed_oauth_client_lifts_no_restriction() {
    let world = &mut World::new(&[]);
    let file = json!({
        "identity_provider": [{ "id": "idp", "issuer": "https://idp.example/", "audience": "api" }],
        "oauth_client": [{ "provider": "idp", "id": "app", "license": "acme-1" }],
    });
    assert_done(&world.send("ann", apply(file)));
    let removal = json!({ "oauth_client": [{ "provider": "idp", "id": "app", "remove": true }] });
    assert_done(&world.send("ann", apply(removal)));
    let key = RestrictedKey {
        id: name("k1"),
        license: name("acme-1"),
        environment: Live,
        mac: mac(1),
        terms: Default::default(),
        lifetime_ms: Some(86_400_000),
    };
    world.send("ann", Change::CreateRestrictedKey(Box::new(Tagged(key))));
    send(world, "s", link("acme"));
    send(world, "s", open(1));
    assert_done(&send(world, "s", PortalChange::RevokeKey(name("k1"))));
    assert_says(&send(world, "s", create("k2")), "restricted");
}

#[test]
fn links_and_sessions_end_with_the_certificate_that_created_them() {
    let world = &mut World::new(&[]);
    for (session, certificate) in [("open", "a1"), ("unused", "a1"), ("other", "b2")] {
        assert_done(&send(world, session, link_by("acme", Some(certificate))));
        if session == "open" {
            assert_done(&send(world, session, open(1)));
        }
    }
    assert_done(&world.send(
        "ann",
        AccessChange::RevokeCertificate {
            serial: name("a1"),
            holder: None,
        },
    ));
    world.restart();
    assert_says(&send(world, "unused", open(1)), "has ended");
    assert_done(&send(world, "other", open(1)));
    assert_says(&send(world, "open", create("k1")), "has ended");
}

#[test]
fn a_customer_adds_a_bounded_number_of_audit_entries_a_day() {
    let world = &mut World::new(&[]);
    world.send("ann", new_key("k1"));
    world.send("ann", apply(json!({ "customer": [{ "id": "other" }] })));
    let rotate_anew = |world: &mut World, number: u8| {
        let session = format!("s{}", world.now);
        assert_done(&send(world, &session, link("acme")));
        send(world, &session, open(1));
        send(
            world,
            &session,
            PortalChange::RotateKey {
                key: name("k1"),
                mac: mac(number),
                overlap_ms: 0,
            },
        )
    };
    for number in 2..202 {
        assert_says(&rotate_anew(world, number), "KeyRotated");
    }
    world.restart();
    assert_says(&rotate_anew(world, 202), "too many keys today");
    for number in 201..1000 {
        assert_done(&send(world, &format!("t{number}"), link("acme")));
        world.now -= 60_000;
    }
    assert_says(&send(world, "u", link("acme")), "1000 links today");
    assert_done(&send(world, "u", link("other")));
    world.now += 86_400_000;
    assert_says(&rotate_anew(world, 203), "KeyRotated");
}
