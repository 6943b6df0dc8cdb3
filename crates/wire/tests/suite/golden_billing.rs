//! Freezes the encoding of the commands and records of billing, and the hashes that are derived from
//! them.

#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

use expect_test::expect_file;
use serde::Serialize;
use serde::de::DeserializeOwned;
use std::fmt::Debug;
use tollgate_core::base::digest::hash64;
use tollgate_core::base::hex;
use tollgate_core::base::tagged::Tagged;
use tollgate_core::base::time::LedgerTime;
use tollgate_core::ledger::accounts::division::Beyond;
use tollgate_core::ledger::accounts::tally::Tally;
use tollgate_core::ledger::billing::amendment::{Amendment, Billable, BilledSoFar};
use tollgate_core::ledger::billing::archive::ArchiveEntry;
use tollgate_core::ledger::billing::late::LatePart;
use tollgate_core::ledger::billing::orders::CreditedOrder;
use tollgate_core::ledger::billing::parts::{Parts, Subtotal};
use tollgate_core::ledger::billing::periods::{BillingPeriod, ClosedPeriods, TotalKey};
use tollgate_core::ledger::billing::sealing::{Round, UnsealedKey, UsageRecord};
use tollgate_core::ledger::billing::segments::{SeatPeak, Segment};
use tollgate_core::ledger::billing::split::{MeterUsage, QuotaUse, Unassigned, UnassignedKey};
use tollgate_core::ledger::billing::statement::{Closing, Correction, Line, Statement};
use tollgate_core::ledger::billing::stored::{BillingKey, BillingRecord};
use tollgate_core::ledger::billing::{Head, Settings};
use tollgate_core::ledger::records::{Record, RecordKey};
use tollgate_core::model::account::{Environment, Name};
use tollgate_core::model::catalog::LicenseStatus;
use tollgate_core::model::terms::LicenseTerms;
use tollgate_core::model::window::Window;
use tollgate_core::protocol::admin::{Change, Item};
use tollgate_core::protocol::billing::{BillingChange, Part};
use tollgate_core::protocol::credit::NewCredit;
use tollgate_core::protocol::resources::ResourceItem;
use tollgate_wire::codec;

const BUDGET: usize = codec::budget(64 * 1024);

fn name(text: &str) -> Name {
    Name::new(text).unwrap()
}

/// The bytes of a value, which must decode to the same value.
fn bytes<T: Serialize + DeserializeOwned + PartialEq + Debug>(value: &T) -> String {
    let bytes = codec::encode(value).unwrap();
    assert_eq!(&codec::decode::<T, BUDGET>(&bytes).unwrap(), value);
    hex::encode(&bytes)
}

fn period() -> BillingPeriod {
    BillingPeriod {
        name: name("2027-01"),
        start: LedgerTime(1000),
        end: LedgerTime(2000),
        time_zone: "UTC".into(),
    }
}

fn correction() -> Correction {
    Correction {
        period: name("2026-12"),
        meter: name("m"),
        part: Part::Credits,
        units: -5,
        reason: "why".into(),
        by: name("ops"),
        time: LedgerTime(1500),
    }
}

fn statement() -> Statement {
    let usage = MeterUsage {
        meter: name("m"),
        units: 10,
        included: 4,
        credits: 3,
        grace: 2,
        overage: 1,
    };
    let late = Line::Late {
        period: name("2026-12"),
        usage: usage.clone(),
    };
    Statement {
        customer: name("c"),
        license: name("l"),
        plan: name("p"),
        period: period(),
        incomplete_before: Some(LedgerTime(1100)),
        lines: vec![Line::Usage(usage), late, Line::Correction(correction())],
        closing: Some(Closing {
            time: LedgerTime(3000),
            by: name("ops"),
            reason: "why".into(),
            audit_entry: 9,
        }),
        previous: 2,
    }
}

fn unsealed_key() -> UnsealedKey {
    UnsealedKey {
        round: Round {
            hour: 1,
            seals: 2,
            origin: 3,
        },
        license: name("l"),
        environment: Environment::Live,
        key: name("k"),
        meter: name("m"),
        time: LedgerTime(1000),
        periods: Some((name("2026-12"), name("2027-01"))),
    }
}

pub(crate) fn record() -> (RecordKey, Record) {
    let (key, record) = records().remove(0);
    (key.into(), record.into())
}

fn records() -> Vec<(BillingKey, BillingRecord)> {
    use {BillingKey as K, BillingRecord as R};
    let open = (name("l"), LedgerTime(1000));
    let total = TotalKey {
        statement: open.clone(),
        late_for: Some(name("2026-12")),
        meter: name("m"),
    };
    let beyond = Beyond {
        credits: 1,
        overage: 2,
        grace: 3,
    };
    let head = Head {
        settings: Settings {
            grace_ms: 60_000,
            retention_days: 90,
        },
        oldest: 1,
        newest: 2,
        hash: [7; 32],
        seals: 3,
        upgraded_at: Some(LedgerTime(1100)),
        next_to_open: Some(name("l")),
        opened_ahead_ms: 500,
        seal_at: None,
        history_from: None,
    };
    let sealing = Head {
        seal_at: Some(LedgerTime(2100)),
        ..head.clone()
    };
    let amendment = ArchiveEntry::Amendment(Amendment {
        id: "00fe".into(),
        time: LedgerTime(1500),
        customer: name("c"),
        license: name("l"),
        meter: name("m"),
        period: name("2026-12"),
        statement: period(),
        change: Billable {
            included: -1,
            overage: 2,
        },
        before: Some(BilledSoFar {
            own: Billable::new(3, 4),
            added: Billable::new(5, 6),
        }),
    });
    let usage = UsageRecord {
        id: "00ff".into(),
        time: LedgerTime(1000),
        received: LedgerTime(2000),
        customer: name("c"),
        license: name("l"),
        environment: Environment::Live,
        key: name("k"),
        meter: name("m"),
        units: 10,
        period: Some(name("2026-12")),
        statement: Some(name("2027-01")),
        beyond: None,
        terms: None,
    };
    let (from, to, status) = (LedgerTime(1000), LedgerTime(2000), LicenseStatus::Trialing);
    let divided = UsageRecord {
        beyond: Some(beyond),
        terms: Some((name("p"), 2, status)),
        ..usage.clone()
    };
    let [usage, divided] = [usage, divided].map(ArchiveEntry::Usage);
    let segment = Segment {
        from,
        to,
        plan: name("p"),
        plan_version: 2,
        status,
        seats: 3,
        seats_bought: None,
    };
    let segment = ArchiveEntry::Lines(vec![Line::Segment(segment)]);
    let all = Parts { units: 10, beyond };
    let (statement, more) = (statement(), 1);
    let statement = ArchiveEntry::Statement { statement, more };
    let lines = ArchiveEntry::Lines(vec![Line::Correction(correction())]);
    let closed = ClosedPeriods {
        statement: 2,
        recent: vec![period()],
    };
    let (plan, limit) = (name("p"), name("q"));
    let quota = QuotaUse {
        plan,
        limit,
        beyond,
    };
    let unassigned_key = UnassignedKey {
        customer: name("c"),
        license: Some(name("l")),
        meter: name("m"),
        end: LedgerTime(2000),
        limit: name("q"),
    };
    let unassigned = Unassigned {
        window: Window::Day,
        start: LedgerTime(1000),
        since: LedgerTime(1500),
        beyond,
    };
    vec![
        (K::Head, R::Head(head)),
        (K::Archive(1), R::Archive(Box::new(usage))),
        (K::Archive(2), R::Archive(Box::new(statement))),
        (K::Archive(3), R::Archive(Box::new(lines))),
        (K::Day(20_000), R::Day(1)),
        (K::Closed(name("l")), R::Closed(closed)),
        (K::Open(open.clone()), R::Open(period())),
        (K::Total(total.clone()), R::Total(10)),
        (K::Beyond(total.clone()), R::Beyond(vec![quota])),
        (K::Unassigned(unassigned_key), R::Unassigned(unassigned)),
        (K::Unsealed(unsealed_key()), R::Unsealed(10)),
        (K::Correction((open, 9)), R::Correction(correction())),
        (
            K::Subtotal((total, from)),
            R::Subtotal(Subtotal { all, matched: all }),
        ),
        (
            K::UnsealedParts((unsealed_key(), from)),
            R::UnsealedParts(all),
        ),
        (
            K::SeatPeak((name("l"), from)),
            R::SeatPeak(SeatPeak { before: 1, most: 3 }),
        ),
        (K::Archive(4), R::Archive(Box::new(divided))),
        (K::Archive(5), R::Archive(Box::new(segment))),
        (K::Archive(6), R::Archive(Box::new(amendment))),
        (K::Head, R::Head(sealing)),
    ]
}

#[test]
fn the_changes_of_billing_keep_their_bytes() {
    let changes = [
        BillingChange::Seal,
        BillingChange::Close {
            license: name("l"),
            period: name("2027-01"),
        },
        BillingChange::Correct {
            license: name("l"),
            period: name("2027-01"),
            meter: name("m"),
            part: Part::Overage,
            units: -5,
        },
        BillingChange::Settings {
            grace_ms: Some(60_000),
            retention_days: Some(90),
        },
    ];
    let lines = changes.map(|change| bytes(&Change::from(change)));
    expect_file![concat!(
        env!("CARGO_MANIFEST_DIR"),
        "/testdata/billing_changes.txt"
    )]
    .assert_eq(&lines.join("\n"));
}

#[test]
fn the_records_of_billing_keep_their_bytes_and_their_keys_keep_their_hashes() {
    let line = |(key, record): (BillingKey, BillingRecord)| {
        let hash = hash64(&key);
        let (key, record) = (RecordKey::from(key), Record::from(record));
        format!("{} {hash:016x} {}", bytes(&key), bytes(&record))
    };
    let lines: Vec<_> = records().into_iter().map(line).collect();
    expect_file![concat!(
        env!("CARGO_MANIFEST_DIR"),
        "/testdata/billing_records.txt"
    )]
    .assert_eq(&lines.join("\n"));
}

#[test]
fn a_statement_keeps_its_hash_and_a_usage_record_its_id() {
    let hash = hex::encode(&statement().hash());
    expect_file![concat!(
        env!("CARGO_MANIFEST_DIR"),
        "/testdata/billing_hashes.txt"
    )]
    .assert_eq(&format!("{hash}\n{}", unsealed_key().record_id()));
}

#[test]
fn orders_and_the_terms_on_statements_keep_their_bytes() {
    let new = NewCredit {
        license: name("l"),
        meter: name("m"),
        units: 10,
        expires: None,
        order: Some("o".into()),
    };
    let key = BillingKey::Order((name("l"), "o".into()));
    let order = BillingRecord::Order(CreditedOrder {
        credit: 9,
        meter: name("m"),
        units: 10,
        expires: Some(LedgerTime(2000)),
    });
    let segment = Segment {
        from: LedgerTime(1000),
        to: LedgerTime(2000),
        plan: name("p"),
        plan_version: 2,
        status: LicenseStatus::Active,
        seats: 3,
        seats_bought: Some(9),
    };
    let late = LatePart {
        period: name("2026-12"),
        plan: name("p"),
        plan_version: 2,
        status: LicenseStatus::Active,
        usage: MeterUsage {
            meter: name("m"),
            units: 10,
            included: 4,
            credits: 3,
            grace: 2,
            overage: 1,
        },
    };
    let entry = ArchiveEntry::Lines(vec![Line::LatePart(late), Line::Segment(segment)]);
    let lines = [
        bytes(&Change::from(new)),
        bytes(&RecordKey::from(key)),
        bytes(&Record::from(order)),
        bytes(&Record::from(BillingRecord::Archive(Box::new(entry)))),
    ];
    expect_file![concat!(
        env!("CARGO_MANIFEST_DIR"),
        "/testdata/billing_orders_and_terms.txt"
    )]
    .assert_eq(&lines.join("\n"));
}

#[test]
fn new_periods_anchors_and_kept_counts_keep_their_bytes() {
    let terms = LicenseTerms {
        billing_anchor: Some(LedgerTime(1000)),
        ..LicenseTerms::default()
    };
    let tally = Tally {
        is_kept: true,
        ..Tally::default()
    };
    let lines = [
        bytes(&Item::from(ResourceItem::NewPeriod(name("l")))),
        bytes(&Item::from(ResourceItem::ExpireAtPeriodEnd(name("l")))),
        bytes(&Tagged(terms)),
        bytes(&Tagged(tally)),
    ];
    expect_file![concat!(
        env!("CARGO_MANIFEST_DIR"),
        "/testdata/billing_subscriptions.txt"
    )]
    .assert_eq(&lines.join("\n"));
}
