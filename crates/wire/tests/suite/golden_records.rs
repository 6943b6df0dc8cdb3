//! Checks that every stored record of the ledger keeps its bytes and its part of the digest.
//! `testdata/README.md` explains what to do about a difference.
//!
//! Neighboring fields have different values, so that swapping two of them changes the bytes.

#![allow(
    clippy::unwrap_used,
    reason = "helpers of tests, which clippy does not see as such"
)]

use crate::golden::frozen;
use expect_test::expect_file;
use serde::de::DeserializeOwned;
use std::fmt::{Debug, Write};
use std::sync::Arc;
use tollgate_core::base::hex;
use tollgate_core::base::ids::{
    Boot, Epoch, Incarnation, NodeId, Nonce, Revision, Seq, SessionId, Slot,
};
use tollgate_core::base::tagged::Tagged;
use tollgate_core::base::time::LedgerTime;
use tollgate_core::catalog::calendars::{CalendarKey, CalendarRecord};
use tollgate_core::catalog::history::{Former, FormerState, Tracked};
use tollgate_core::catalog::idempotency::Remembered;
use tollgate_core::catalog::records::{CatalogKey, CatalogMeta, CatalogRecord};
use tollgate_core::catalog::staging::{Part, PartKey};
use tollgate_core::ledger::Ledger;
use tollgate_core::ledger::accounts::Row;
use tollgate_core::ledger::accounts::suspense::SuspenseKey;
use tollgate_core::ledger::accounts::usage::UsageKey;
use tollgate_core::ledger::records::{Record, RecordKey};
use tollgate_core::ledger::tables::Meta;
use tollgate_core::ledger::tables::absence::Absence;
use tollgate_core::ledger::tables::sessions::Session;
use tollgate_core::ledger::tables::slots::{NodeEntry, SlotEntry};
use tollgate_core::model::account::{AccountId, Environment, Name, Per};
use tollgate_core::model::calendar::{Calendar, Changed, StatedCalendar, Zone};
use tollgate_core::model::catalog::{
    Allowance, CountedPlan, Customer, FormerPlan, Key, License, LicenseStatus, Limit, OnSwitch,
    OnUnavailable, Overage, Pace, PepperId, Plan, Quota, Secret, SecretMac, SwitchedWindow,
};
use tollgate_core::model::rate::Rate;
use tollgate_core::model::timeline::Phase;
use tollgate_core::model::window::Window;
use tollgate_core::protocol::admin::{AdminReply, Item};
use tollgate_core::protocol::audit::{Action, AuditEntry};
use tollgate_wire::codec::{DecodeError, budget, decode, encode};

const BUDGET: usize = budget(64 * 1024);

const REVISION: Revision = Revision {
    incarnation: Incarnation(1),
    index: 812,
};

fn name(text: &str) -> Name {
    Name::new(text).unwrap()
}

fn time(second: u64) -> LedgerTime {
    LedgerTime(1_700_000_000_000 + second * 1000)
}

fn meta() -> (RecordKey, Record) {
    let meta = Meta {
        incarnation: Incarnation(3),
        cluster_version: 1,
        index: 70_000,
        time: time(0),
        last_boot: Boot(302),
        last_session: SessionId(9),
        routes_index: 640,
        audit_head: (12, [0xcd; 32]),
    };
    (RecordKey::Meta, Record::Meta(meta))
}

/// One record of each kind, except for those of the catalog.
fn ledger_records() -> Vec<(RecordKey, Record)> {
    let account = AccountId::parse("live/acme/-/customer/calls/day-2023-11-14T00:00:00Z").unwrap();
    let session = Session {
        identity: name("gw-1"),
        boot: Boot(301),
        nonce: Nonce(4),
        last_seq: Seq(17),
        hashes: [0x0123_4567_89ab_cdef, 2].into(),
        seen: time(1),
        closed: false,
    };
    let row = Row {
        settled: 1000,
        out: 20,
        excess: 3,
        written_off: 4,
        epoch: Epoch(7),
        acquired_total: 70_000,
        returned_total: 251,
        former_epoch: Epoch(6),
        former_acquired_total: 500,
        former_returned_total: 8,
        ends_at: time(6400),
        closed: false,
        late: 9,
    };
    let usage = UsageKey {
        license: name("acme-free"),
        hour: 472_222,
        environment: Environment::Test,
        meter: name("requests"),
        key: Some(name("k1")),
    };
    let suspense = SuspenseKey {
        session: SessionId(5),
        name: Some("gone/k9/requests".into()),
    };
    let node = NodeEntry {
        boot: Boot(300),
        nonce: Nonce(4),
    };
    let slot = SlotEntry {
        epoch: Epoch(7),
        owner: Some((NodeId(2), Boot(300))),
    };
    let absence = Absence {
        since: 7,
        is_gone: true,
    };
    vec![
        meta(),
        (RecordKey::Node(NodeId(2)), Record::Node(node)),
        (RecordKey::Slot(Slot::of("acme")), Record::Slot(slot)),
        (RecordKey::Session(SessionId(5)), Record::Session(session)),
        (RecordKey::Account(account), Record::Account(row)),
        (RecordKey::Usage(usage), Record::Usage(1003)),
        (RecordKey::Suspense(suspense), Record::Suspense(11)),
        (RecordKey::Pepper, Record::Pepper(PepperId(3_000_000_000))),
        (RecordKey::Drained(NodeId(3)), Record::Drained),
        (RecordKey::Absence(Boot(301)), Record::Absence(absence)),
        (
            RecordKey::ClusterId,
            Record::ClusterId(tollgate_core::base::tagged::Tagged(
                tollgate_core::ledger::tables::cluster_id::ClusterIdEntry {
                    ancestors: Vec::new(),
                    adopts_edges: false,
                    id: tollgate_core::protocol::cluster_info::ClusterId(7),
                    incarnation: Incarnation(1),
                    older_than_id: true,
                },
            )),
        ),
        crate::golden_seats::record(),
        crate::golden_losses::record(),
        crate::golden_access::record(),
        crate::golden_billing::record(),
        crate::golden_delivery::record(),
    ]
}

fn plan() -> Plan {
    let limit = |called, per, allowance, on_unavailable| Limit {
        name: name(called),
        meter: name("requests"),
        per,
        allowance,
        on_unavailable,
    };
    let quota = Quota {
        units: 1_000_000,
        window: Window::Day,
        overage: Overage::Reject,
    };
    let pace = Pace {
        rate: Rate::per_hour(3600).unwrap(),
        burst: 20,
    };
    Plan {
        id: name("free"),
        version: 3,
        limits: vec![
            limit(
                "calls",
                Per::Customer,
                Allowance::Quota(quota),
                OnUnavailable::Allow,
            ),
            limit(
                "rate",
                Per::Key,
                Allowance::Rate(pace),
                OnUnavailable::Emergency,
            ),
            limit(
                "running",
                Per::User,
                Allowance::Permits(4),
                OnUnavailable::Deny,
            ),
        ],
    }
}

fn calendar() -> StatedCalendar {
    let zone = Zone {
        name: "Europe/Berlin".into(),
        rule: "CET-1CEST,M3.5.0,M10.5.0/3".parse().unwrap(),
    };
    StatedCalendar {
        time_zone: Some(zone),
        billing_day: Some(15.try_into().unwrap()),
    }
}

fn changed(second: u64) -> Changed {
    Changed {
        time_zone: time(second),
        billing_day: time(second + 1),
    }
}

fn switched() -> Vec<SwitchedWindow> {
    let counted = CountedPlan {
        plan: name("trial"),
        start: time(10),
        until: time(11),
        units: 12,
        rest: 13,
    };
    vec![SwitchedWindow {
        name: name("calls"),
        per: Per::License,
        window: Window::Month,
        start: time(14),
        end: time(15),
        until: time(16),
        units: 17,
        rest: 18,
        counted: vec![counted],
    }]
}

fn license() -> License {
    License {
        id: name("acme-free"),
        customer: name("acme"),
        plan: name("free"),
        version: Some(3),
        status: LicenseStatus::Suspended,
        calendar: calendar(),
        calendar_changed: changed(4),
        customer_changed: changed(6),
        on_switch: OnSwitch::Reset,
        former_plans: vec![FormerPlan {
            plan: (name("trial"), Some(2)),
            left_at: time(8),
        }],
        switched: switched(),
    }
}

/// One record of each kind in the catalog.
fn catalog_records() -> Vec<(CatalogKey, CatalogRecord)> {
    let customer = Customer {
        id: name("acme"),
        calendar: calendar(),
        calendar_changed: changed(2),
        switched: switched(),
    };
    let secret = Secret {
        mac: SecretMac {
            hmac: [0xab; 32],
            pepper: PepperId(2),
        },
        valid_from: time(20),
        valid_until: Some(time(21)),
    };
    let key = Key {
        id: name("k1"),
        license: name("acme-free"),
        environment: Environment::Test,
        secrets: vec![secret],
        revoked_at: Some(time(22)),
    };
    let part_key = PartKey {
        principal: name("ann"),
        upload: name("u1"),
        part: 1,
    };
    let part = Part {
        time: time(23),
        items: vec![
            Item::Plan {
                id: name("free"),
                limits: plan().limits,
            },
            Item::Customer {
                id: name("acme"),
                calendar: calendar(),
            },
        ],
    };
    let reply = Remembered {
        principal: name("ann"),
        key: name("once-1"),
        content: u128::MAX - 1,
        reply: AdminReply::Done {
            revision: REVISION,
            changed: 4,
        },
    };
    vec![
        (
            CatalogKey::Meta,
            CatalogRecord::Meta(CatalogMeta { revision: REVISION }),
        ),
        (
            CatalogKey::Plan(name("free"), 3),
            CatalogRecord::Plan(Arc::new(plan())),
        ),
        (
            CatalogKey::Customer(name("acme")),
            CatalogRecord::Customer(customer),
        ),
        (
            CatalogKey::License(name("acme-free")),
            CatalogRecord::License(license()),
        ),
        (CatalogKey::Key(name("k1")), CatalogRecord::Key(key)),
        (CatalogKey::Staged(part_key), CatalogRecord::Staged(part)),
        (CatalogKey::Reply(5), CatalogRecord::Reply(reply)),
    ]
}

/// Fails unless the enum `T` has exactly `count` variants, so that a new one gets a sample.
fn has_variants<T: DeserializeOwned + Debug>(count: usize) {
    let decoded = decode::<T, BUDGET>(&[u8::try_from(count).unwrap()]);
    assert!(
        matches!(&decoded, Err(DecodeError::Invalid { reason, .. }) if reason.contains("variant")),
        "a variant of {} has no sample: {decoded:?}",
        std::any::type_name::<T>()
    );
}

/// The records of overage, credits and events.
fn billing_records() -> Vec<(RecordKey, Record)> {
    use tollgate_core::base::tagged::Tagged;
    use tollgate_core::catalog::QuotaTerms;
    use tollgate_core::ledger::accounts::credits::Credit;
    use tollgate_core::ledger::accounts::tally::Tally;
    use tollgate_core::ledger::tables::events::{Event, EventKind};

    let account = AccountId::parse("live/acme/-/customer/calls/open").unwrap();
    let tally = Tally {
        forgiven: 0,
        within_cap: 0,
        is_kept: false,
        sizes: Default::default(),
        terms: Some(QuotaTerms {
            included: 1000,
            overage: Overage::Bill,
            cap: 500,
            shadow: true,
        }),
        credits: 30,
        held: [(12, 4)].into(),
        overage: [(Overage::Bill, 5), (Overage::Grace, 6)].into(),
        shadow: 7,
        reached: 80,
    };
    let credit = Credit {
        voided: 0,
        is_expiry_noted: false,
        order: None,
        customer: name("acme"),
        license: name("acme-pro"),
        meter: name("tokens"),
        units: 70_000,
        added_at: time(1),
        expires: Some(time(3)),
        spent: 30,
        held: 4,
        used_up_at: Some(time(2)),
    };
    let event = Event {
        time: time(1),
        kind: EventKind::QuotaThreshold {
            account: account.clone(),
            percent: 80,
            quota: 1000,
            used: 812,
        },
    };
    vec![
        (RecordKey::Tally(account), Record::Tally(Tagged(tally))),
        (RecordKey::Credit(12), Record::Credit(Tagged(credit))),
        (RecordKey::Event(41), Record::Event(Tagged(event))),
    ]
}

/// The records of a key's activity, and the event that goes with them.
fn key_activity_records() -> [(RecordKey, Record); 3] {
    use tollgate_core::base::tagged::Tagged;
    use tollgate_core::ledger::tables::events::{Event, EventKind};
    use tollgate_core::ledger::tables::key_activity::LastSeen;

    let seen = Tagged(LastSeen { at: time(1) });
    let event = Event {
        time: time(1),
        kind: EventKind::ManyNetworks {
            environment: Environment::Live,
            customer: name("acme"),
            license: name("acme-pro"),
            key: name("k1"),
            networks: 20,
        },
    };
    [
        (
            RecordKey::LastUse(name("k1")),
            Record::LastUse(seen.clone()),
        ),
        (
            RecordKey::ManyNetworks(name("k1")),
            Record::ManyNetworks(seen),
        ),
        (RecordKey::Event(42), Record::Event(Tagged(event))),
    ]
}

fn assert_file(file: &str, text: &str) {
    expect_file![format!("{}/testdata/{file}", env!("CARGO_MANIFEST_DIR"))].assert_eq(text);
}

fn calendar_record() -> (CatalogKey, CatalogRecord) {
    let phase = |from, first_period| Phase {
        from: LedgerTime(from),
        first_period,
        ..Phase::new(Calendar::default(), "UTC".into())
    };
    let mut record = CalendarRecord::from(phase(0, None));
    record
        .periods
        .later
        .push(phase(1000, Some(name("2027-01"))));
    (record.follows, record.due) = (Some(name("l")), Some(LedgerTime(1000)));
    (
        CatalogKey::Calendar(CalendarKey::Customer(name("acme"))),
        CatalogRecord::Calendar(Box::new(Tagged(record))),
    )
}

#[test]
fn records_keep_their_bytes_and_digests() {
    let (ledger, mut catalog) = (ledger_records(), catalog_records());
    catalog.extend(crate::golden_licensing::records());
    catalog.extend(crate::golden_credentials::records());
    catalog.push(crate::golden_resources::record());
    let [holder, ..] = crate::golden_access::holders();
    catalog.push((
        CatalogKey::ReplyHolder(5),
        CatalogRecord::ReplyHolder(holder),
    ));
    let (until, state) = (LedgerTime(1000), FormerState::NoLicense(name("acme")));
    catalog.push((
        CatalogKey::Former((Tracked::License(name("l")), Default::default())),
        CatalogRecord::Former(Former { until, state }),
    ));
    catalog.push(calendar_record());
    let mut billing = billing_records();
    let [last_use, many_networks, second_event] = key_activity_records();
    billing.extend([last_use, many_networks]);
    billing.push(crate::golden_direct_reports::record());
    // The catalog's records share one variant of the ledger's.
    has_variants::<Record>(ledger.len() + billing.len() + 1);
    billing.push(second_event);
    has_variants::<CatalogRecord>(catalog.len());
    let catalog = catalog
        .into_iter()
        .map(|(key, record)| (RecordKey::Catalog(key), Record::Catalog(record)));
    let mut text = String::new();
    for (key, record) in ledger.into_iter().chain(catalog).chain(billing) {
        let (key_bytes, bytes) = (encode(&key).unwrap(), encode(&record).unwrap());
        assert_eq!(decode::<RecordKey, BUDGET>(&key_bytes).as_ref(), Ok(&key));
        assert_eq!(decode::<Record, BUDGET>(&bytes).as_ref(), Ok(&record));
        let shown = format!("{key:?}").replace("Catalog(", "Catalog");
        let kind = shown.split(|c: char| !c.is_alphanumeric()).next().unwrap();
        let digest = Ledger::restore([meta(), (key, record)]).unwrap().digest();
        let (key, record) = (hex::encode(&key_bytes), hex::encode(&bytes));
        writeln!(
            text,
            "{kind}: key {key} record {record} digest {digest:032x}"
        )
        .unwrap();
    }
    assert_file("record.txt", &text);
}

#[test]
fn an_audit_entry_keeps_its_bytes() {
    let entry = AuditEntry {
        seq: 12,
        time: time(0),
        principal: name("ann"),
        action: Action::Update,
        resource: "node/2".into(),
        reason: "maintenance".into(),
        before: Some(r#"{"drained":false}"#.into()),
        after: Some(r#"{"drained":true}"#.into()),
        revision: REVISION,
        previous: [0xab; 32],
        hash: [0xcd; 32],
    };
    let bytes = encode(&entry).unwrap();
    assert_file(
        "audit_entry.txt",
        &format!("AuditEntry: {}\n", hex::encode(&bytes)),
    );
    assert_eq!(decode::<AuditEntry, BUDGET>(&bytes), Ok(entry));
    frozen(
        "audit_action.txt",
        &[
            Action::Create,
            Action::Update,
            Action::Revoke,
            Action::Rotate,
            Action::WriteOff,
            Action::Remove,
        ],
    );
}
