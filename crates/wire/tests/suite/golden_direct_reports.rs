//! Samples of the messages, the command and the record of direct reports, for the golden tests.

#![allow(
    clippy::unwrap_used,
    reason = "helpers of tests, which clippy does not see as such"
)]

use tollgate_core::base::ids::SessionId;
use tollgate_core::base::tagged::Tagged;
use tollgate_core::base::time::LedgerTime;
use tollgate_core::ledger::records::{Record, RecordKey};
use tollgate_core::ledger::tables::report_keys::{SeenReport, SeenReportId};
use tollgate_core::model::account::{AccountId, Environment, Name};
use tollgate_core::protocol::direct_report::{
    Billed, DirectAnswer, DirectPosting, DirectRefusal, DirectReport, PostedMeter, Receipt,
    ReportKey,
};

const TIME: LedgerTime = LedgerTime(1_700_000_000_000);

fn name(text: &str) -> Name {
    Name::new(text).unwrap()
}

fn billed() -> Billed {
    Billed {
        environment: Environment::Live,
        customer: name("acme"),
        license: name("acme-pro"),
        plan: name("pro"),
        key: name("k1"),
    }
}

pub(crate) fn report() -> Box<Tagged<DirectReport>> {
    Box::new(Tagged(DirectReport {
        call: 77,
        key: name("k1"),
        secret_sha256: [0xcd; 32],
        idempotency_key: Some("e1".to_owned()),
        fingerprint: 300,
        time: Some(TIME),
        route: Some(name("chat")),
        costs: vec![("tokens".to_owned(), 70)],
        user: Some("ann".to_owned()),
        address: Some([203, 0, 113, 9].into()),
        attributes: vec![("team".to_owned(), "red".to_owned())],
    }))
}

pub(crate) fn posting() -> Box<Tagged<DirectPosting>> {
    let account = |limit| AccountId::parse(&format!("live/acme/-/customer/{limit}/open")).unwrap();
    Box::new(Tagged(DirectPosting {
        session: SessionId(5),
        call: 77,
        report: ReportKey([1, 2]),
        is_keyed: true,
        fingerprint: 300,
        time: TIME,
        billed: billed(),
        meters: vec![PostedMeter {
            meter: name("tokens"),
            units: 70,
            quotas: vec![account("budget")],
            shadows: vec![account("planned")],
        }],
    }))
}

pub(crate) fn counted() -> Box<Tagged<DirectAnswer>> {
    let outcome = Ok(Receipt {
        billed: billed(),
        overage: Some(name("budget")),
        is_repeat: true,
    });
    Box::new(Tagged(DirectAnswer { call: 77, outcome }))
}

pub(crate) fn refused() -> Box<Tagged<DirectAnswer>> {
    let outcome = Err(DirectRefusal::Mismatch);
    Box::new(Tagged(DirectAnswer { call: 77, outcome }))
}

pub(crate) fn record() -> (RecordKey, Record) {
    let id = SeenReportId {
        expires: 499_680,
        report: ReportKey([1, 2]),
    };
    let seen = SeenReport {
        call: 77,
        fingerprint: 300,
        overage: Some(name("budget")),
    };
    (RecordKey::SeenReport(id), Record::SeenReport(Tagged(seen)))
}
