//! Tests files that reach the ledger through nodes with different time zone databases.

use super::calendars::{list, time};
use super::{
    AdminReply, Book, Change, DAY, DAY_MS, FILE, HOUR_MS, Item, MAC, MIDNIGHT, Name, items,
};
use expect_test::expect;
use proptest::prelude::*;
use tollgate_core::base::time::LedgerTime;
use tollgate_core::ledger::Ledger;
use tollgate_core::model::account::Environment;
use tollgate_core::model::calendar::{Calendar, StatedCalendar};
use tollgate_core::model::principal::Principal;
use tollgate_core::model::window::Window;

const BERLIN: &str = "CET-1CEST,M3.5.0,M10.5.0/3";
/// What another database might say: summer time all year.
const ALWAYS_SUMMER: &str = "CEST-2";

/// The usual file with another zone and window.
pub(super) fn file(zone: &str, window: &str) -> String {
    FILE.replace("Europe/Berlin", zone)
        .replace("\"day\"", &format!("\"{window}\""))
        .replace("acme", "globex")
        .replace("free", "paid")
}

/// The items of the usual file as a node validates them if its database has `rule` for Berlin.
fn items_with(rule: &str) -> Vec<Item> {
    let mut items = items(FILE);
    for item in &mut items {
        if let Item::Customer { calendar, .. } = item {
            calendar.time_zone.as_mut().unwrap().rule = rule.parse().unwrap();
        }
    }
    items
}

impl Book {
    pub(super) fn raised(mut self) -> Self {
        self.change(Change::RaiseClusterVersion { to: 2 });
        self
    }

    /// Applies a file as a node does, and gives its license a key.
    pub(super) fn apply_through_node(&mut self, text: &str) -> AdminReply {
        let mut items = items(text);
        items.push(Item::Key {
            id: Name::new("k").unwrap(),
            license: Name::new("globex-paid").unwrap(),
            environment: Environment::Live,
            mac: Some(MAC),
        });
        self.ledger.choose_zone_rules(&mut items);
        self.change(Change::Apply { items })
    }

    pub(super) fn principal_now(&self) -> Principal {
        let catalog = self.ledger.catalog();
        catalog.principal("k", LedgerTime(self.time)).unwrap()
    }

    pub(super) fn account_now(&self) -> String {
        self.principal_now().limits[0].account.to_string()
    }

    fn calendar_of(&self, customer: &str) -> Calendar {
        let customer = self.ledger.catalog().customer(customer).unwrap();
        assert_eq!(
            customer.calendar_changed.time_zone,
            LedgerTime(0),
            "windows began anew"
        );
        customer.calendar.or(&StatedCalendar::default())
    }
}

#[test]
fn at_version_1_a_node_proposes_the_stored_rule() {
    let mut book = Book::new(MIDNIGHT + HOUR_MS);
    let mut items = items_with(ALWAYS_SUMMER);
    book.ledger.choose_zone_rules(&mut items);
    let reply = book.change(Change::Apply { items });
    assert!(matches!(reply, AdminReply::Unchanged { .. }), "{reply:?}");
}

#[test]
fn another_rule_in_a_log_of_version_1_still_begins_windows_anew() {
    let mut book = Book::new(MIDNIGHT + HOUR_MS);
    let items = items_with(ALWAYS_SUMMER);
    book.change(Change::Apply { items });
    let customer = book.ledger.catalog().customer("acme").unwrap();
    assert_eq!(customer.calendar_changed.time_zone, LedgerTime(book.time));
}

#[test]
fn a_new_rule_gives_no_quota_away_and_applies_after_the_open_windows() {
    let mut book = Book::new(MIDNIGHT + 2 * HOUR_MS).raised();
    assert_eq!(book.acquire(DAY, 200), Some(100));
    for rule in [ALWAYS_SUMMER, BERLIN, ALWAYS_SUMMER] {
        let items = items_with(rule);
        let reply = book.change(Change::Apply { items });
        assert!(
            matches!(reply, AdminReply::Done { changed: 1, .. }),
            "{reply:?}"
        );
        assert_eq!(book.acquire(DAY, 200), Some(100));
        for start in ["2026-12-17T22:00:00Z", "2026-12-18T01:00:00Z"] {
            let other = format!("live/acme/-/customer/daily/day-{start}");
            assert_eq!(book.acquire(&other, 1), None, "{other}");
        }
    }
    let calendar = book.calendar_of("acme");
    let now = "2026-12-18T01:00:00Z";
    let lists = [
        list(&calendar, "day", now, 4),
        list(&calendar, "month", now, 3),
    ];
    expect![[r#"
        CET-1CEST,M3.5.0,M10.5.0/3;2026-12-19T00:00:00Z CEST-2
        day-2026-12-17T23:00:00Z 24:00
        day-2026-12-18T23:00:00Z 24:00
        day-2026-12-19T23:00:00Z 23:00
        day-2026-12-20T22:00:00Z 24:00
        month-2026-11-30T23:00:00Z 744:00
        month-2026-12-31T23:00:00Z 743:00
        month-2027-01-31T22:00:00Z 672:00
    "#]]
    .assert_eq(&format!("{}\n{}", calendar.zone.as_str(), lists.concat()));

    book.time += 40 * DAY_MS;
    let items = items_with(ALWAYS_SUMMER);
    let reply = book.change(Change::Apply { items });
    assert!(matches!(reply, AdminReply::Unchanged { .. }), "{reply:?}");
    let restored = Ledger::restore(book.ledger.records()).unwrap();
    assert_eq!(restored.digest(), book.ledger.digest());
}

#[test]
fn another_zone_still_begins_windows_anew() {
    let mut book = Book::new(MIDNIGHT).raised();
    book.apply_through_node(&file("Asia/Kolkata", "day"));
    book.time += HOUR_MS;
    book.apply_through_node(&file("Asia/Kathmandu", "day"));
    assert!(book.account_now().ends_with("/day-2026-12-18T00:00:00Z"));
}

#[test]
fn havana_stays_on_summer_time_as_announced() {
    let mut book = Book::new(MIDNIGHT).raised();
    book.apply_through_node(&file("America/Havana", "month"));
    assert!(book.account_now().ends_with("/month-2026-12-01T04:00:00Z"));
    assert_eq!(book.principal_now().edge_protocol_needed(), 2);
    book.time = time("2027-12-15T00:00:00Z").0;
    assert!(book.account_now().ends_with("/month-2027-12-01T05:00:00Z"));
    assert_eq!(book.principal_now().edge_protocol_needed(), 1);
}

#[test]
fn old_edges_keep_the_principals_whose_windows_they_compute_correctly() {
    for (zone, window, protocol) in [
        ("Europe/Berlin", "hour", 1),
        ("America/Vancouver", "month", 1),
        ("America/Havana", "hour", 1),
        ("Asia/Kolkata", "month", 1),
        ("Asia/Kolkata", "hour", 2),
        ("UTC", "week", 2),
        ("UTC", "15min", 2),
    ] {
        let mut book = Book::new(MIDNIGHT).raised();
        book.apply_through_node(&file(zone, window));
        let needed = book.principal_now().edge_protocol_needed();
        assert_eq!(needed, protocol, "{zone} {window}");
    }
}

#[test]
fn hours_move_to_the_local_clock_without_a_second_quota() {
    let text = file("Asia/Kolkata", "hour");
    let mut book = Book::new(time("2026-12-18T10:10:00Z").0);
    book.apply_through_node(&text);
    let before = book.principal_now();
    assert!(book.account_now().ends_with("/hour-2026-12-18T10:00:00Z"));
    assert_eq!(before.edge_protocol_needed(), 1);
    let mut book = book.raised();
    assert_eq!(book.principal_now(), before);

    book.apply_through_node(&text);
    let after = book.principal_now();
    assert_eq!(after.limits[0].account, before.limits[0].account);
    assert_eq!(after.edge_protocol_needed(), 2);
    let calendar = book.calendar_of("globex");
    expect![[r#"
        hour-2026-12-19T00:00:00Z 1:00
        hour-2026-12-19T01:00:00Z 1:30
        hour-2026-12-19T02:30:00Z 1:00
    "#]]
    .assert_eq(&list(&calendar, "hour", "2026-12-19T00:00:00Z", 3));
    // An edge that got the principal today computes the accounts that the nodes use later.
    for _ in 0..100 {
        book.time += HOUR_MS / 4;
        let at_edge = after.at(LedgerTime(book.time));
        assert_eq!(at_edge.limits[0].account.as_str(), book.account_now());
        assert_eq!(at_edge.ends_at(), book.principal_now().ends_at());
    }
}

#[test]
fn version_1_rejects_new_windows_and_extended_rules() {
    let mut book = Book::new(MIDNIGHT);
    for (items, field) in [
        (
            items(&file("UTC", "weekly")),
            "plan[paid].limit[daily].window",
        ),
        (
            items_with("IST-5:30 local-hours"),
            "customer[acme].time_zone",
        ),
    ] {
        let AdminReply::Invalid(problems) = book.change(Change::Apply { items }) else {
            panic!("{field} was accepted");
        };
        let told = problems[0].to_string();
        assert!(
            told.starts_with(field) && told.contains("cluster upgrade"),
            "{told}"
        );
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(32))]

    #[test]
    fn no_sequence_of_rules_moves_a_window_that_can_be_leased_from(
        steps in prop::collection::vec((0..5_usize, 0..4_u32, 0..DAY_MS), 1..60),
    ) {
        let rules = [BERLIN, ALWAYS_SUMMER, "CET-1", "<+0130>-1:30 local-hours", "EST5"];
        let mut book = Book::new(MIDNIGHT).raised();
        for (rule, scale, pause) in steps {
            book.time += pause * 20_u64.pow(scale) / 100;
            let before = book.calendar_of("acme");
            book.change(Change::Apply { items: items_with(rules[rule]) });
            let after = book.calendar_of("acme");
            for window in [Window::Hour, Window::Day, Window::Week, Window::Month, Window::Year] {
                for at in [book.time - HOUR_MS, book.time, book.time + 60_000].map(LedgerTime) {
                    prop_assert_eq!(before.span(window, at), after.span(window, at));
                }
                let mut span = after.span(window, LedgerTime(book.time)).unwrap();
                for _ in 0..3 {
                    let next = after.span(window, span.end).unwrap();
                    prop_assert_eq!(next.start, span.end);
                    prop_assert!(next.end.since_ms(next.start) * 3 > span.end.since_ms(span.start));
                    span = next;
                }
            }
        }
    }
}
