//! Tests quotas whose windows are a minute, a week, a year or a fixed length.

use super::zones::file;
use super::{AdminReply, Book, Command, HOUR_MS, MIDNIGHT, OpenNode, Reply, account};
use tollgate_core::base::ids::{NodeId, Nonce};
use tollgate_core::catalog::file::CatalogFile;
use tollgate_core::ledger::accounts::windows::SHORT_GRACE_MS;
use tollgate_core::protocol::command::{Assign, AssignReply, OpenNodeReply};

/// A ledger whose issuer owns the slot of `globex`, which has 100 units in each window.
fn book(window: &str) -> Book {
    let mut book = Book::new(MIDNIGHT).raised();
    book.apply_through_node(&file("Europe/Berlin", window));
    let (node, nonce) = (NodeId(2), Nonce(2));
    let opened = book.apply(Command::OpenNode(OpenNode { node, nonce }));
    let Reply::OpenNode(OpenNodeReply::Boot(boot)) = opened else {
        panic!("{opened:?}");
    };
    let slot = account(&book.account_now()).slot();
    let slots = vec![(slot, book.ledger.route(slot).epoch)];
    let assigned = book.apply(Command::Assign(Assign { slots, node, boot }));
    let Reply::Assign(AssignReply::Assigned(slots)) = assigned else {
        panic!("{assigned:?}");
    };
    book.epoch = slots[0].1;
    book
}

#[test]
fn each_window_has_its_quota_once() {
    for window in ["minute", "week", "year", "15min", "6h", "30d"] {
        let mut book = book(window);
        for _ in 0..3 {
            let name = book.account_now();
            assert!(name.contains(&format!("/{window}-")), "{name}");
            assert_eq!(book.acquire(&name, 150), Some(100), "{name}");
            book.time = book.principal_now().ends_at().0 - 1;
            assert_eq!(book.account_now(), name);
            assert_eq!(book.acquire(&name, 200), Some(100), "{name}");
            book.time += 1;
        }
        let exported = toml::to_string(&CatalogFile::from_catalog(book.ledger.catalog())).unwrap();
        assert!(
            exported.contains(&format!("window = \"{window}\"")),
            "{exported}"
        );
    }
}

#[test]
fn a_fixed_window_has_one_name() {
    let parse = |window| {
        format!("live/acme/-/customer/calls/{window}-2026-12-18T00:00:00Z")
            .parse::<tollgate_core::model::account::AccountId>()
    };
    assert!(parse("6h").is_ok());
    for window in ["360min", "06h", "+6h", "1h", "0min", "fixed", "daily"] {
        assert!(parse(window).is_err(), "{window}");
    }
}

#[test]
fn rows_of_minutes_stay_few_even_without_ticks() {
    let mut book = book("minute");
    for _ in 0..300 {
        assert_eq!(book.acquire(&book.account_now(), 1), Some(1));
        assert!(book.ledger.accounts().count() <= 22);
        book.time += 60_000;
    }
}

#[test]
fn late_usage_does_not_keep_the_row_of_a_minute() {
    let mut book = book("minute");
    let name = book.account_now();
    assert_eq!(book.acquire(&name, 10), Some(10));
    book.time += 60_000 + SHORT_GRACE_MS - 1;
    book.apply(Command::Tick);
    book.report(&name, 3);
    book.time += 1;
    book.apply(Command::Tick);
    book.report(&name, 2);
    assert_eq!(book.row(&name), Some([3, 0, 2]));
    book.time += 60_000;
    book.apply(Command::Tick);
    assert_eq!(book.row(&name), None);
}

#[test]
fn a_fixed_window_is_prorated_like_any_other() {
    let mut book = book("6h");
    // At 04:00 UTC, four of the six hours are over.
    book.time += 5 * HOUR_MS;
    let larger = file("Europe/Berlin", "6h")
        .replace("\"paid\"", "\"larger\"")
        .replace("100", "400");
    let reply = book.apply_through_node(&format!("{larger}on_switch = \"prorate\""));
    assert!(matches!(reply, AdminReply::Done { .. }), "{reply:?}");
    assert_eq!(book.acquire(&book.account_now(), 1000), Some(200));
}
