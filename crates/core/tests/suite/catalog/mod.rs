//! Tests the catalog through admin commands: which limits apply, what changes do, and that repeated
//! commands change nothing.

#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

mod book;
mod credentials;
mod file;
mod key_activity;
mod licensing;
#[cfg(feature = "planted")]
mod planted;
mod properties;
mod seats;
mod staging;

use book::{
    Book, CALLS, EACH, SITE, account, acme, audit_of, command, customer, key, license, limit, mac,
    name, plan, status,
};
use staging::{large_file, stage};
use std::sync::Arc;
use tollgate_core::base::ids::{Boot, Epoch, Incarnation, NodeId, Nonce, Revision};
use tollgate_core::base::time::LedgerTime;
use tollgate_core::catalog::CallerRefusal;
use tollgate_core::catalog::idempotency::REPLIES_MAX;
use tollgate_core::model::account::{AccountId, Environment, Name, Per};
use tollgate_core::model::calendar::StatedCalendar;
use tollgate_core::model::catalog::{
    Allowance, LicenseStatus, Limit, Pace, PepperId, SecretCheck, SecretMac,
};
use tollgate_core::model::principal::PrincipalLimit;
use tollgate_core::model::rate::Rate;
use tollgate_core::protocol::admin::{
    AdminCommand, AdminReply, Census, Change, ITEMS_MAX, Item, PARTS_MAX, REASON_BYTES_MAX, parts,
};
use tollgate_core::protocol::audit;
use tollgate_core::protocol::command::{
    Assign, Command, Entry, OpenNode, Position, PositionLine, Reply,
};

#[test]
fn the_largest_active_license_counts_for_the_customer() {
    let mut book = acme();
    assert_eq!(book.limit(CALLS), Some(1000));
    book.change(status("acme-pro", LicenseStatus::Suspended));
    assert_eq!(book.limit(CALLS), Some(100));
    book.change(status("acme-free", LicenseStatus::Cancelled));
    assert_eq!(book.limit(CALLS), None);
    book.change(status("acme-pro", LicenseStatus::Active));
    assert_eq!(book.limit(CALLS), Some(1000));
    assert_eq!(
        book.limit("live/acme/-/customer/each/open"),
        None,
        "each is per key"
    );
    assert_eq!(book.limit("live/other/-/customer/calls/open"), None);
}

#[test]
fn license_and_key_accounts_have_their_own_license_s_limit() {
    let mut book = acme();
    assert_eq!(book.limit(SITE), Some(7));
    assert_eq!(
        book.limit("live/other/acme-pro/license/site/open"),
        None,
        "another's licence"
    );
    assert_eq!(
        book.limit("live/acme/acme-free/license/site/open"),
        None,
        "not in its plan"
    );
    assert_eq!(book.limit(EACH), Some(10));
    assert_eq!(
        book.limit("test/acme/-/key=k1/each/open"),
        None,
        "a live key has no test account"
    );
    assert_eq!(
        book.limit("live/other/-/key=k1/each/open"),
        None,
        "another's key"
    );
    book.change(Change::RevokeKey { key: name("k1") });
    assert_eq!(book.limit(EACH), None);
}

#[test]
fn what_was_ever_part_of_a_plan_stays_known() {
    let mut book = acme();
    let knows = |book: &Book, text: &str| {
        let answer = book.ledger.catalog().knows(&account(text));
        assert_eq!(
            book.restored().catalog().knows(&account(text)),
            answer,
            "also when restored"
        );
        answer
    };
    book.apply(&[plan("free", &[limit("calls", Per::Customer, 100)])]);
    assert_eq!(book.limit(EACH), None, "version 2 has no such limit");
    assert!(knows(&book, EACH));
    book.apply(&[license("acme-free", "acme", "pro")]);
    assert!(knows(&book, EACH), "the plan before had it");
    book.change(status("acme-pro", LicenseStatus::Cancelled));
    book.change(status("acme-free", LicenseStatus::Cancelled));
    book.change(Change::RevokeKey { key: name("k1") });
    for known in [CALLS, EACH, SITE] {
        assert!(knows(&book, known), "{known}");
        assert_eq!(book.limit(known), None, "{known}");
    }
    for unknown in [
        "live/acme/-/customer/other/open",
        "live/acme/-/customer/each/open",
        "live/other/-/customer/calls/open",
        "live/acme/-/key=k2/each/open",
        "test/acme/-/key=k1/each/open",
        "live/other/acme-pro/license/site/open",
    ] {
        assert!(!knows(&book, unknown), "{unknown}");
    }
}

#[test]
fn a_change_of_plan_changes_numbers_and_never_the_account() {
    let mut book = acme();
    let before = book
        .ledger
        .catalog()
        .principal("k1", book.ledger.time())
        .unwrap();
    let raised = [
        limit("calls", Per::Customer, 5000),
        limit("each", Per::Key, 20),
    ];
    book.apply(&[plan("free", &raised)]);
    let after = book
        .ledger
        .catalog()
        .principal("k1", book.ledger.time())
        .unwrap();
    assert_eq!((before.plan.1, after.plan.1), (1, 2));
    for (before, after) in before.limits.iter().zip(&after.limits) {
        assert_eq!(before.account, after.account);
        let units = |limit: &PrincipalLimit| limit.allowance.quota().unwrap().units;
        assert!(units(before) < units(after));
        let of_customer = before.name.as_str() == "calls";
        let in_force = if of_customer { 5000 } else { 20 };
        assert_eq!(book.ledger.limit(&after.account), Some(in_force));
    }
    assert_eq!(
        book.ledger.catalog().plan(&name("free"), 1).unwrap().limits[0].allowance,
        Allowance::balance(100)
    );
    assert!(matches!(
        book.apply(&[plan("free", &raised)]),
        AdminReply::Unchanged { .. }
    ));
    assert_eq!(
        book.ledger.catalog().newest_plan("free").unwrap().version,
        2
    );
}

#[test]
fn a_pinned_license_keeps_its_version() {
    let mut book = acme();
    let pinned = Item::License {
        id: name("acme-free"),
        customer: name("acme"),
        plan: name("free"),
        version: Some(1),
        status: None,
        calendar: StatedCalendar::default(),
        on_switch: None,
    };
    book.apply(&[pinned]);
    book.apply(&[plan("free", &[limit("each", Per::Key, 99)])]);
    assert_eq!(book.limit(EACH), Some(10));
    book.apply(&[license("acme-free", "acme", "free")]);
    assert_eq!(book.limit(EACH), Some(99));
}

#[test]
fn who_presents_a_key_and_why_not() {
    let mut book = acme();
    let file = key("k1", "acme-free", 2);
    let resolve = |book: &Book, key: &str, byte: u8| {
        let catalog = book.ledger.catalog();
        catalog
            .resolve(key, &mac(byte), book.ledger.time())
            .map(|p| p.license.to_string())
    };
    assert_eq!(resolve(&book, "k1", 1), Ok("acme-free".to_owned()));
    assert_eq!(resolve(&book, "k1", 2), Err(CallerRefusal::Invalid));
    assert_eq!(resolve(&book, "k2", 1), Err(CallerRefusal::Invalid));
    let other_pepper = SecretMac {
        hmac: [1; 32],
        pepper: PepperId(2),
    };
    let refused = book
        .ledger
        .catalog()
        .resolve("k1", &other_pepper, book.ledger.time());
    assert_eq!(refused, Err(CallerRefusal::Invalid));

    // Rotation: both are good during the overlap of 3 s, then the new one only.
    book.change(Change::RotateKey {
        key: name("k1"),
        mac: mac(2),
        overlap_ms: 3000,
    });
    let ends = |byte| {
        let time = book.ledger.time();
        let principal = book.ledger.catalog().resolve("k1", &mac(byte), time);
        principal.unwrap().valid_until.map(|end| end.since_ms(time))
    };
    assert_eq!([ends(1), ends(2)], [Some(3000), None]);
    for _ in 0..3 {
        book.tell(Command::Tick);
    }
    assert_eq!(resolve(&book, "k1", 1), Err(CallerRefusal::Revoked));
    assert!(resolve(&book, "k1", 2).is_ok());
    let key = book.ledger.catalog().key("k1").unwrap();
    let time = book.ledger.time();
    assert_eq!(key.check(&[1; 32], PepperId(1), time), SecretCheck::Ended);
    assert!(key.accepts(&[2; 32], PepperId(1), time));
    assert!(
        !key.accepts(&[2; 32], PepperId(1), LedgerTime(0)),
        "not valid before it was made"
    );

    book.change(status("acme-free", LicenseStatus::Suspended));
    assert_eq!(
        resolve(&book, "k1", 2),
        Err(CallerRefusal::LicenseSuspended)
    );
    assert_eq!(
        resolve(&book, "k1", 3),
        Err(CallerRefusal::Invalid),
        "no news for who guesses"
    );
    book.change(status("acme-free", LicenseStatus::Active));
    book.change(Change::RevokeKey { key: name("k1") });
    assert_eq!(resolve(&book, "k1", 2), Err(CallerRefusal::Revoked));
    assert_eq!(resolve(&book, "k1", 3), Err(CallerRefusal::Invalid));
    assert!(matches!(book.apply(&[file]), AdminReply::Unchanged { .. }));
    assert_eq!(
        resolve(&book, "k1", 2),
        Err(CallerRefusal::Revoked),
        "a file revives nothing"
    );
}

#[test]
fn rotation_keeps_a_bounded_list() {
    let mut book = acme();
    let rotate = |byte, overlap_ms| Change::RotateKey {
        key: name("k1"),
        mac: mac(byte),
        overlap_ms,
    };
    for byte in 2..=6 {
        assert!(matches!(
            book.change(rotate(byte, 1_000_000)),
            AdminReply::KeyRotated { .. }
        ));
    }
    let AdminReply::Invalid(problems) = book.change(rotate(7, 1_000_000)) else {
        panic!()
    };
    assert_eq!(problems[0].field, "key[k1].secrets");
    for _ in 0..1000 {
        book.tell(Command::Tick);
    }
    assert!(
        matches!(
            book.change(rotate(8, 1_000_000)),
            AdminReply::KeyRotated { .. }
        ),
        "five ended"
    );
    assert!(matches!(
        book.change(rotate(9, 0)),
        AdminReply::KeyRotated { .. }
    ));
    let key = book.ledger.catalog().key("k1").unwrap();
    let accepts = |byte| key.accepts(&[byte; 32], PepperId(1), book.ledger.time());
    assert_eq!(
        [6, 8, 9].map(accepts),
        [false, false, true],
        "no overlap ends the others at once"
    );
}

#[test]
fn the_file_that_made_a_key_applies_however_often_it_was_rotated() {
    let mut book = acme();
    for byte in 2..=20 {
        let reply = book.change(Change::RotateKey {
            key: name("k1"),
            mac: mac(byte),
            overlap_ms: 1500,
        });
        assert!(matches!(reply, AdminReply::KeyRotated { .. }), "{reply:?}");
        let reply = book.apply(&[key("k1", "acme-free", 1)]);
        assert!(matches!(reply, AdminReply::Unchanged { .. }), "{reply:?}");
    }
    let known = book.ledger.catalog().key("k1").unwrap();
    let check = |byte| known.check(&[byte; 32], PepperId(1), book.ledger.time());
    assert_eq!(
        [1, 15, 16, 19, 20].map(check),
        [
            SecretCheck::Ended,
            SecretCheck::Unknown,
            SecretCheck::Ended,
            SecretCheck::Valid,
            SecretCheck::Valid
        ],
        "the file revives nothing; the latest are known, too"
    );
    let reply = book.apply(&[key("k1", "acme-free", 21)]);
    assert!(matches!(reply, AdminReply::Invalid(_)), "{reply:?}");
}

#[test]
fn nothing_is_half_applied() {
    let mut book = acme();
    let (digest, head) = (book.restored().digest(), audit_of(&mut book).len());
    let reply = book.apply(&[
        customer("new"),
        plan("free", &[limit("calls", Per::Customer, 1)]),
        license("new-1", "new", "gold"),
        license("acme-pro", "new", "pro"),
        key("k1", "acme-pro", 1),
        key("k9", "nobody", 9),
        plan("empty", &[]),
        plan("twice", &[limit("a", Per::Key, 1), limit("a", Per::Key, 2)]),
        plan("pro", &[limit("calls", Per::Key, 1)]),
        customer("new"),
    ]);
    let AdminReply::Invalid(problems) = reply else {
        panic!("{reply:?}")
    };
    let fields: Vec<_> = problems.iter().map(|p| p.field.as_str()).collect();
    let expected = [
        "customer[new]",
        "license[new-1].plan",
        "license[acme-pro].customer",
        "key[k1].license",
        "key[k9].license",
        "plan[empty].limit",
        "plan[twice].limit[a]",
        "plan[pro].limit[calls]",
    ];
    assert_eq!(fields, expected);
    assert_eq!(book.limit(CALLS), Some(1000));
    assert!(book.ledger.catalog().customer("new").is_none());
    assert_eq!((audit_of(&mut book).len(), head), (0, 6));
    // Only the index and the time of the ledger went on.
    let mut idle = acme();
    idle.tell(Command::Tick);
    assert_ne!(digest, idle.ledger.digest());
    assert_eq!(book.ledger.digest(), idle.ledger.digest());
}

#[test]
fn every_change_is_explained_in_one_chain() {
    let mut book = acme();
    let mut entries = audit_of(&mut book);
    book.change(status("acme-pro", LicenseStatus::Suspended));
    book.change(Change::RevokeKey { key: name("k1") });
    entries.extend(audit_of(&mut book));
    assert_eq!(audit::verify(&entries), Ok(()));
    let told: Vec<_> = entries
        .iter()
        .map(|e| {
            let [before, after] = [&e.before, &e.after].map(|v| v.as_deref().unwrap_or("-"));
            format!(
                "{} {} {} {} {}\n  {before}\n  {after}",
                e.seq,
                e.revision,
                e.principal,
                e.action.as_str(),
                e.resource
            )
        })
        .collect();
    expect_test::expect![[r#"
        1 1-1 ops create plan/free@1
          -
          {"id":"free","limits":[{"allowance":{"quota":{"overage":"reject","units":100,"window":"open"}},"meter":"requests","name":"calls","on_unavailable":"deny","per":"customer"},{"allowance":{"quota":{"overage":"reject","units":10,"window":"open"}},"meter":"requests","name":"each","on_unavailable":"deny","per":"key"}],"version":1}
        2 1-1 ops create plan/pro@1
          -
          {"id":"pro","limits":[{"allowance":{"quota":{"overage":"reject","units":1000,"window":"open"}},"meter":"requests","name":"calls","on_unavailable":"deny","per":"customer"},{"allowance":{"quota":{"overage":"reject","units":7,"window":"open"}},"meter":"requests","name":"site","on_unavailable":"deny","per":"license"}],"version":1}
        3 1-1 ops create customer/acme
          -
          {"calendar":{"billing_day":null,"time_zone":null},"calendar_changed":{"billing_day":0,"time_zone":0},"id":"acme","switched":[]}
        4 1-1 ops create license/acme-free
          -
          {"calendar":{"billing_day":null,"time_zone":null},"calendar_changed":{"billing_day":0,"time_zone":0},"customer":"acme","customer_changed":{"billing_day":0,"time_zone":0},"former_plans":[],"id":"acme-free","on_switch":"keep","plan":"free","status":"active","switched":[],"version":null}
        5 1-1 ops create license/acme-pro
          -
          {"calendar":{"billing_day":null,"time_zone":null},"calendar_changed":{"billing_day":0,"time_zone":0},"customer":"acme","customer_changed":{"billing_day":0,"time_zone":0},"former_plans":[],"id":"acme-pro","on_switch":"keep","plan":"pro","status":"active","switched":[],"version":null}
        6 1-1 ops create key/k1
          -
          {"environment":"live","id":"k1","license":"acme-free","revoked_at":null,"secrets":[{"fingerprint":"72cd6e84","pepper":1,"valid_from":1000,"valid_until":null}]}
        7 1-2 ops update license/acme-pro
          {"calendar":{"billing_day":null,"time_zone":null},"calendar_changed":{"billing_day":0,"time_zone":0},"customer":"acme","customer_changed":{"billing_day":0,"time_zone":0},"former_plans":[],"id":"acme-pro","on_switch":"keep","plan":"pro","status":"active","switched":[],"version":null}
          {"calendar":{"billing_day":null,"time_zone":null},"calendar_changed":{"billing_day":0,"time_zone":0},"customer":"acme","customer_changed":{"billing_day":0,"time_zone":0},"former_plans":[],"id":"acme-pro","on_switch":"keep","plan":"pro","status":"suspended","switched":[],"version":null}
        8 1-3 ops revoke key/k1
          {"environment":"live","id":"k1","license":"acme-free","revoked_at":null,"secrets":[{"fingerprint":"72cd6e84","pepper":1,"valid_from":1000,"valid_until":null}]}
          {"environment":"live","id":"k1","license":"acme-free","revoked_at":3000,"secrets":[{"fingerprint":"72cd6e84","pepper":1,"valid_from":1000,"valid_until":null}]}"#]].assert_eq(&told.join("\n"));
}

#[test]
fn a_stale_base_is_refused() {
    let mut book = acme();
    let base = book.revision();
    let mut raise = command(Change::Apply {
        items: vec![plan("free", &[limit("each", Per::Key, 11)])],
    });
    raise.base_revision = Some(base);
    assert!(matches!(
        book.admin(&raise),
        AdminReply::Done { changed: 1, .. }
    ));
    let current = book.revision();
    assert_ne!(base, current);
    assert_eq!(
        book.admin(&raise),
        AdminReply::Conflict {
            expected: base,
            current
        }
    );
    raise.base_revision = Some(Revision {
        incarnation: Incarnation(2),
        index: current.index,
    });
    assert!(matches!(book.admin(&raise), AdminReply::Conflict { .. }));
    raise.base_revision = Some(current);
    assert_eq!(
        book.admin(&raise),
        AdminReply::Unchanged { revision: current }
    );
}

#[test]
fn the_same_key_gets_the_same_answer() {
    let mut book = acme();
    let create = |id: &str, byte| AdminCommand {
        idempotency_key: Some(name("first")),
        ..command(Change::CreateKey {
            license: name("acme-free"),
            environment: Environment::Live,
            id: name(id),
            mac: mac(byte),
            valid_until: None,
        })
    };
    let made = book.admin(&create("k2", 2));
    let AdminReply::KeyCreated { key: id, .. } = &made else {
        panic!("{made:?}")
    };
    assert_eq!(id.as_str(), "k2");
    // A node that is asked again draws another id and secret: still the same request.
    assert_eq!(book.admin(&create("k3", 3)), made);
    assert!(book.ledger.catalog().key("k3").is_none());
    let mut other = create("k4", 4);
    other.reason = Arc::from("another");
    assert_eq!(book.admin(&other), AdminReply::IdempotencyMismatch);
    other.principal = name("somebody");
    assert!(matches!(book.admin(&other), AdminReply::KeyCreated { .. }));

    // Who looked again names another base: the change is the same, and was made.
    let mut again = create("k6", 6);
    again.base_revision = Some(book.revision());
    assert_eq!(book.admin(&again), made);

    // Refusals are remembered too: a late copy must not take effect after its sender was told so.
    let late = AdminCommand {
        idempotency_key: Some(name("late")),
        ..command(Change::RevokeKey { key: name("k5") })
    };
    let refused = book.admin(&late);
    assert_eq!(refused, AdminReply::NotFound("key k5".into()));
    book.apply(&[key("k5", "acme-free", 5)]);
    assert_eq!(book.admin(&late), refused);
    assert_eq!(book.ledger.catalog().key("k5").unwrap().revoked_at, None);
}

#[test]
fn a_change_refused_for_its_base_is_made_under_the_same_key_after_another_look() {
    let mut book = acme();
    let mut change = AdminCommand {
        idempotency_key: Some(name("once")),
        base_revision: Some(book.revision()),
        ..command(Change::RevokeKey { key: name("k1") })
    };
    book.apply(&[customer("other")]);
    let late = change.clone();
    for _ in 0..2 {
        assert!(matches!(book.admin(&change), AdminReply::Conflict { .. }));
    }
    change.base_revision = Some(book.revision());
    let made = book.admin(&change);
    assert!(matches!(made, AdminReply::Done { .. }), "{made:?}");
    assert_eq!(book.admin(&late), made);
}

#[test]
fn the_ring_of_answers_is_bounded() {
    let mut book = acme();
    let numbered = |n: usize| AdminCommand {
        idempotency_key: Some(name(&format!("n{n}"))),
        ..command(Change::RevokeKey { key: name("none") })
    };
    for n in 0..=REPLIES_MAX {
        book.admin(&numbered(n));
    }
    let remembered = |n: usize, book: &mut Book| {
        let mut other = numbered(n);
        other.reason = Arc::from("another");
        book.admin(&other) == AdminReply::IdempotencyMismatch
    };
    assert!(remembered(1, &mut book) && !remembered(0, &mut book));
    assert_eq!(book.restored().digest(), book.ledger.digest());
}

#[test]
fn the_form_of_a_command_is_checked() {
    let mut book = acme();
    let good = command(status("acme-pro", LicenseStatus::Suspended));
    let long = "x".repeat(REASON_BYTES_MAX + 1);
    for reason in ["", "  ", "two\nlines", long.as_str()] {
        let bad = AdminCommand {
            reason: Arc::from(reason),
            ..good.clone()
        };
        assert!(
            matches!(book.admin(&bad), AdminReply::Malformed(_)),
            "{reason:?}"
        );
    }
    for change in [
        Change::Apply { items: vec![] },
        Change::Apply {
            items: vec![customer("a"); ITEMS_MAX + 1],
        },
        stage("f", PARTS_MAX, vec![customer("a")]),
        stage("f", 0, vec![]),
        Change::Commit {
            upload: name("f"),
            parts: 0,
            hash: 0,
        },
    ] {
        assert!(matches!(book.change(change), AdminReply::Malformed(_)));
    }
    assert_eq!(book.limit(CALLS), Some(1000));
}

/// Gives the account's slot its next epoch.
fn assign(book: &mut Book, account: &AccountId) {
    let slot = account.slot();
    let epoch = book.ledger.route(slot).epoch;
    let assigned = book.tell(Command::Assign(Assign {
        slots: vec![(slot, epoch)],
        node: NodeId(1),
        boot: Boot(1),
    }));
    assert_eq!(book.ledger.route(slot).epoch, epoch.next(), "{assigned:?}");
}

/// Has the issuer of the first epoch acquire so many units in all.
fn acquire(book: &mut Book, account: &AccountId, acquired_total: u64) {
    let lines = vec![PositionLine {
        account: account.clone(),
        acquired_total,
        returned_total: 0,
    }];
    book.tell(Command::Position(Position {
        slot: account.slot(),
        epoch: Epoch(1),
        lines,
    }));
    let row = book.ledger.account(account).unwrap();
    assert_eq!(row.acquired_total, acquired_total);
}

/// The issuer of the first epoch returns so many units in all; answers what is out then.
fn bring_back(book: &mut Book, account: &AccountId, returned_total: u64) -> u64 {
    let lines = vec![PositionLine {
        account: account.clone(),
        acquired_total: 0,
        returned_total,
    }];
    book.tell(Command::Position(Position {
        slot: account.slot(),
        epoch: Epoch(1),
        lines,
    }));
    book.ledger.account(account).unwrap().out
}

/// [`acme`] with units out of [`CALLS`].
fn acme_with_out(units: u64) -> Book {
    let mut book = acme();
    book.tell(Command::OpenNode(OpenNode {
        node: NodeId(1),
        nonce: Nonce(1),
    }));
    assign(&mut book, &account(CALLS));
    acquire(&mut book, &account(CALLS), units);
    book
}

#[test]
fn a_write_off_frees_what_is_out_and_says_what_that_may_cost() {
    let mut book = acme_with_out(400);
    let account = account(CALLS);
    let revision = book.revision();
    let write_off = |units| Change::WriteOff {
        account: account.clone(),
        units,
        census: Census {
            epoch: Epoch(1),
            acquired_total: 400,
            held: 0,
        },
    };
    let once = AdminCommand {
        idempotency_key: Some(name("w")),
        ..command(write_off(300))
    };
    audit_of(&mut book);
    assert_eq!(
        book.admin(&once),
        AdminReply::WrittenOff {
            freed: 300,
            out: 100
        }
    );
    assert_eq!(
        book.admin(&once),
        AdminReply::WrittenOff {
            freed: 300,
            out: 100
        }
    );
    let entries = audit_of(&mut book);
    assert_eq!(entries.len(), 1);
    expect_test::expect![[r#"{"admitted_beyond_limit_at_most":300,"out":100,"written_off":300}"#]]
        .assert_eq(entries[0].after.as_deref().unwrap());
    let refused = |reply| match reply {
        AdminReply::Invalid(problems) => problems[0].expected.clone(),
        other => panic!("more than is out, and yet {other:?}"),
    };
    for units in [0, 101, u64::MAX] {
        let expected = refused(book.change(write_off(units)));
        assert_eq!(expected, "1 to 100, as many as are out of the account");
    }
    assert_eq!(
        book.change(write_off(100)),
        AdminReply::WrittenOff { freed: 100, out: 0 }
    );
    let expected = refused(book.change(write_off(1)));
    assert_eq!(expected, "nothing: no unit of the account is out");
    assert_eq!(book.revision(), revision, "no edge has to act on it");
    let none = Change::WriteOff {
        account: book::account(EACH),
        units: 1,
        census: Census::default(),
    };
    assert!(matches!(book.change(none), AdminReply::NotFound(_)));
}

#[test]
fn units_that_somebody_holds_are_not_written_off_by_a_count_that_is_past() {
    let mut book = acme_with_out(300);
    let account = account(CALLS);
    let write_off = |once: &str, held| AdminCommand {
        idempotency_key: Some(name(once)),
        ..command(Change::WriteOff {
            account: account.clone(),
            units: 100,
            census: Census {
                epoch: Epoch(1),
                acquired_total: 300,
                held,
            },
        })
    };
    let freed = |out| AdminReply::WrittenOff { freed: 100, out };
    let held = |out, stranded| AdminReply::Held { out, stranded };
    // Both were judged while 300 were out, of which 200 were held.
    assert_eq!(book.admin(&write_off("a", 200)), freed(200));
    assert_eq!(book.admin(&write_off("b", 200)), held(200, 0));
    acquire(&mut book, &account, 350);
    assert_eq!(
        book.admin(&write_off("b", 200)),
        held(250, 0),
        "what was acquired since is held, too"
    );
    // Who counts again is judged again, under the same key.
    assert_eq!(book.admin(&write_off("b", 90)), freed(150));
    assert_eq!(
        book.admin(&write_off("a", 0)),
        freed(200),
        "a repeat gets the first answer, whatever was counted for it"
    );

    assign(&mut book, &account);
    assert_eq!(
        book.admin(&write_off("c", 0)),
        held(150, 0),
        "another issuer counts anew"
    );
}

#[test]
fn an_edge_learns_whose_principals_changed() {
    let mut book = acme();
    let first = book.revision();
    book.apply(&[
        customer("other"),
        license("other-1", "other", "pro"),
        plan("x", &[limit("x", Per::Key, 1)]),
    ]);
    let second = book.revision();
    book.change(Change::RevokeKey { key: name("k1") });
    let third = book.revision();
    let since = |book: &Book, revision| {
        let names = book.ledger.catalog().customers_changed_since(revision);
        names.map(|names| {
            names
                .iter()
                .map(Name::to_string)
                .collect::<Vec<_>>()
                .join(" ")
        })
    };
    assert_eq!(since(&book, first).as_deref(), Some("acme"), "other is new");
    assert_eq!(since(&book, second).as_deref(), Some("acme"));
    assert_eq!(since(&book, third).as_deref(), Some(""));
    book.apply(&[plan("pro", &[limit("calls", Per::Customer, 2000)])]);
    assert_eq!(
        since(&book, third).as_deref(),
        Some("acme other"),
        "all who are on the plan"
    );
    let alien = Revision {
        incarnation: Incarnation(9),
        index: third.index,
    };
    assert_eq!(since(&book, alien), None);

    let restored = book.restored();
    assert_eq!(
        restored.catalog().customers_changed_since(third),
        None,
        "cannot tell"
    );
    let now = restored.catalog().revision();
    assert_eq!(
        restored.catalog().customers_changed_since(now),
        Some(vec![])
    );
}

#[test]
fn changes_of_one_log_entry_have_a_revision_each() {
    let mut book = acme();
    book.apply(&[customer("other")]);
    let before = book.revision();
    let admin = |change| Command::Admin(Box::new(change));
    let entry = Entry {
        time: LedgerTime(9000),
        commands: vec![
            admin(command(status("acme-free", LicenseStatus::Suspended))),
            admin(command(Change::Apply {
                items: vec![customer("other"), license("other-1", "other", "pro")],
            })),
        ],
    };
    book.index += 1;
    let replies = book.ledger.apply(book.index, &entry);
    let made: Vec<Revision> = replies
        .iter()
        .map(|reply| match reply {
            Reply::Admin(reply) => match **reply {
                AdminReply::Done { revision, .. } => revision,
                ref other => panic!("{other:?}"),
            },
            other => panic!("{other:?}"),
        })
        .collect();
    assert!(before < made[0] && made[0] < made[1], "{before} {made:?}");
    assert_eq!(book.revision(), made[1]);
    // Who made the first has not seen the second.
    let mut late = command(status("other-1", LicenseStatus::Cancelled));
    late.base_revision = Some(made[0]);
    let (expected, current) = (made[0], made[1]);
    assert_eq!(
        book.admin(&late),
        AdminReply::Conflict { expected, current }
    );
    let touched = book.ledger.catalog().customers_changed_since(made[0]);
    assert_eq!(touched, Some(vec![name("other")]));

    // The log is behind the revision now, which goes on all the same.
    late.base_revision = Some(made[1]);
    assert!(matches!(book.admin(&late), AdminReply::Done { .. }));
    assert!(book.revision() > made[1]);
}

#[test]
fn an_import_of_new_customers_outdates_nobody() {
    let mut book = acme();
    let before = book.revision();
    for step in 0..20 {
        let ids = (0..100).map(|n| format!("new-{step}-{n}"));
        let items = ids.flat_map(|id| [customer(&id), license(&id, &id, "pro")]);
        let reply = book.apply(&items.collect::<Vec<_>>());
        assert!(matches!(reply, AdminReply::Done { changed: 200, .. }));
    }
    let changed = book.ledger.catalog().customers_changed_since(before);
    assert_eq!(changed, Some(vec![]));
}

#[test]
fn a_change_that_touches_too_many_is_told_as_everyone() {
    let mut book = Book::new();
    for part in parts(large_file().into_iter().rev().collect()) {
        book.apply(&part);
    }
    let before = book.revision();
    assert!(matches!(
        book.apply(&[plan("free", &[limit("calls", Per::Customer, 4)])]),
        AdminReply::Done { changed: 1, .. }
    ));
    assert_eq!(book.ledger.catalog().customers_changed_since(before), None);
}

#[test]
fn no_change_of_the_catalog_brings_a_quota_per_address() {
    let mut book = Book::new();
    let items = vec![plan("free", &[limit("calls", Per::Ip, 100)])];
    let AdminReply::Invalid(problems) = book.change(Change::Apply { items }) else {
        panic!("it was taken")
    };
    assert_eq!(problems[0].field, "plan[free].limit[calls].per");
}

#[test]
fn rates_and_permits_of_one_name_do_not_meet_in_one_account() {
    let of = |allowance| Limit {
        allowance,
        ..limit("pace", Per::Customer, 1)
    };
    let rate = Allowance::Rate(Pace {
        rate: Rate::per_hour_at_most(1),
        burst: 5,
    });
    let (one, other) = (
        plan("one", &[of(rate)]),
        plan("other", &[of(Allowance::Permits(5))]),
    );
    let mut book = Book::new();
    let mut is_refused = |items: &[Item]| match book.apply(items) {
        AdminReply::Invalid(problems) => problems[0].expected.contains("as in plan one"),
        _ => false,
    };
    assert!(is_refused(&[one.clone(), other.clone()]), "in one file");
    assert!(!is_refused(&[one]));
    assert!(is_refused(&[other]), "one after the other");
}

#[test]
fn what_was_written_off_does_not_come_back_once_more() {
    let mut book = acme_with_out(300);
    let account = account(CALLS);
    assign(&mut book, &account);
    assert_eq!(
        bring_back(&mut book, &account, 50),
        250,
        "late, and in time"
    );
    let written_off = book.change(Change::WriteOff {
        account: account.clone(),
        units: 100,
        census: Census {
            epoch: Epoch(2),
            acquired_total: 0,
            held: 150,
        },
    });
    assert_eq!(
        written_off,
        AdminReply::WrittenOff {
            freed: 100,
            out: 150
        }
    );
    // They may have been in the pool of the former issuer: what is out now is held by edges.
    assert_eq!(bring_back(&mut book, &account, 150), 150);
}
