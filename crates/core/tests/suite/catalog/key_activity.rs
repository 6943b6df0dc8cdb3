//! Tests the last use of keys, and the event for a key that is used from many networks.

use super::book::{Book, acme, key, name};
use tollgate_core::base::ids::{Incarnation, Nonce};
use tollgate_core::base::tagged::Tagged;
use tollgate_core::base::time::LedgerTime;
use tollgate_core::ledger::Ledger;
use tollgate_core::ledger::accounts::usage::USAGE_KEYS_PER_HOUR_MAX;
use tollgate_core::ledger::records::RecordKey;
use tollgate_core::model::account::Environment;
use tollgate_core::protocol::admin::Change;
use tollgate_core::protocol::command::{Command, ManyNetworks, OpenSession, Report, UsageLine};

const HOUR_MS: u64 = 3_600_000;

/// Moves ledger time to five minutes past this hour.
fn go_to(book: &mut Book, hour: u64) {
    book.index = hour * 3600 + 300;
    book.tell(Command::Tick);
}

/// Reports one unit for each key.
fn report(book: &mut Book, keys: &[impl AsRef<str>]) {
    book.tell(Command::OpenSession(OpenSession {
        session: None,
        nonce: Nonce(book.index),
        identity: name("edge"),
        incarnation: Incarnation(1),
    }));
    let (session, known) = book.ledger.sessions().last().unwrap();
    let (boot, seq) = (known.boot, known.last_seq.next());
    let lines = keys.iter().map(|key| UsageLine {
        environment: Environment::Live,
        license: name("acme-free"),
        key: name(key.as_ref()),
        meter: name("requests"),
        units: 1,
    });
    let usage: Vec<_> = lines.collect();
    book.tell(Command::Report(Report {
        session,
        boot,
        seq,
        hash: Report::content_hash(session, seq, &[], &usage),
        spent: Vec::new(),
        usage,
    }));
}

#[test]
fn the_last_use_is_kept_to_the_hour_and_outlives_the_usage_records() {
    let mut book = acme();
    report(&mut book, &["k1"]);
    assert_eq!(book.ledger.last_use("k1"), None, "at cluster version 1");
    book.change(Change::RaiseClusterVersion { to: 2 });
    for hour in [3, 5] {
        go_to(&mut book, hour);
        book.ledger.take_dirty();
        report(&mut book, &["k1", "invented"]);
        assert_eq!(book.ledger.last_use("k1"), Some(LedgerTime(hour * HOUR_MS)));
        let dirty = book.ledger.take_dirty();
        assert!(dirty.contains(&RecordKey::LastUse(name("k1"))));
    }
    assert_eq!(book.ledger.last_use("invented"), None);
    go_to(&mut book, 40 * 24);
    assert_eq!(book.ledger.usage().count(), 0);
    let last = book.restored().last_use("k1");
    assert_eq!(last, Some(LedgerTime(5 * HOUR_MS)));

    let records = book.ledger.records();
    let older = records.filter(|(key, _)| !matches!(key, RecordKey::LastUse(_)));
    let older = Ledger::restore(older).unwrap();
    assert_eq!(older.digest(), book.ledger.digest());
}

#[test]
fn keys_without_a_usage_record_of_their_own_have_a_last_use() {
    let mut book = acme();
    book.change(Change::RaiseClusterVersion { to: 2 });
    let ids = (0..USAGE_KEYS_PER_HOUR_MAX + 50).map(|number| format!("key{number}"));
    let ids: Vec<_> = ids.collect();
    for part in ids.chunks(100) {
        let keys: Vec<_> = part.iter().map(|id| key(id, "acme-free", 1)).collect();
        book.apply(&keys);
        report(&mut book, part);
    }
    assert!(book.ledger.usage().any(|(record, _)| record.key.is_none()));
    assert!(ids.iter().all(|id| book.ledger.last_use(id).is_some()));
}

#[test]
fn only_a_key_that_was_not_used_from_many_networks_lately_raises_an_event() {
    let mut book = acme();
    let events_after = |book: &mut Book, key: &str, hour: u64| {
        go_to(book, hour);
        let (key, networks) = (name(key), 20);
        book.tell(Command::ManyNetworks(Tagged(ManyNetworks {
            key,
            networks,
        })));
        book.ledger.newest_event()
    };
    assert_eq!(events_after(&mut book, "k1", 1), 0, "at cluster version 1");
    book.change(Change::RaiseClusterVersion { to: 2 });
    assert_eq!(events_after(&mut book, "invented", 2), 0);
    assert_eq!(events_after(&mut book, "k1", 3), 1);
    let (key, networks) = (name("k1"), 30);
    let repeat = ManyNetworks { key, networks };
    assert!(!book.ledger.needs_many_networks(&repeat));

    book.ledger = book.restored();
    for day in (1..=61).step_by(10) {
        assert_eq!(events_after(&mut book, "k1", day * 24), 1, "day {day}");
    }
    assert_eq!(events_after(&mut book, "k1", 76 * 24), 2);
    let (_, event) = book.ledger.events_after(1).next().unwrap();
    assert_eq!(event.kind.customer(), Some("acme"));
    assert_eq!(book.restored().digest(), book.ledger.digest());
}
