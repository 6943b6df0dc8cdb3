//! Tests a license that switches plans while units of its windows are leased.

use super::{AdminReply, Book, Change, Command, DAY, DAY_MS, HOUR_MS, MAC, MIDNIGHT, Name, Units};
use super::{account, items};
use expect_test::{Expect, expect};
use proptest::prelude::*;
use std::collections::BTreeMap;
use tollgate_core::catalog::file::CatalogFile;
use tollgate_core::ledger::Ledger;
use tollgate_core::ledger::admin::Trial;
use tollgate_core::model::account::Environment;
use tollgate_core::model::catalog::OnSwitch;
use tollgate_core::model::principal::PrincipalLimit;
use tollgate_core::model::window::Window;
use tollgate_core::protocol::audit::AuditEntry;

/// Beside `free` with its 100 a day: other numbers of the same limit, and limits of other kinds and
/// owners.
const PLANS: &str = r#"
[[plan]]
id = "pro"
limit = [
  { name = "daily", meter = "requests", per = "customer", quota = 1000, window = "day" },
  { name = "site", meter = "requests", per = "license", quota = 70, window = "month" },
  { name = "each", meter = "requests", per = "key", quota = 50, window = "hour" },
]
[[plan]]
id = "plus"
limit = [
  { name = "daily", meter = "requests", per = "customer", quota = 400, window = "day" },
]
[[plan]]
id = "pack"
limit = [
  { name = "daily", meter = "requests", per = "customer", quota = 10, window = "day" },
  { name = "credits", meter = "requests", per = "customer", quota = 5, window = "open" },
]
[[plan]]
id = "refill"
limit = [
  { name = "credits", meter = "requests", per = "customer", quota = 8, window = "open" },
]
"#;

/// A plan whose first limit follows the billing day.
const BILLED: &str = r#"
[[plan]]
id = "billed"
limit = [
  { name = "billed", meter = "requests", per = "license", quota = 60, window = "billing_period" },
  { name = "daily", meter = "requests", per = "customer", quota = 30, window = "day" },
]
"#;

/// What a day is called that began anew at so many hours after midnight in Berlin.
fn day_from(hour: u64) -> String {
    assert!(hour > 0 && hour < 24);
    format!(
        "live/acme/-/customer/daily/day-2026-12-18T{:02}:00:00Z",
        hour - 1
    )
}

/// A file that puts the license on a plan.
fn to(plan: &str, on_switch: &str) -> String {
    format!(
        "[[license]]\nid = \"acme-free\"\ncustomer = \"acme\"\nplan = \"{plan}\"\non_switch = \"{on_switch}\""
    )
}

impl Book {
    /// A day with four more plans, at so many hours after midnight.
    fn at_hour(hour: u64) -> Self {
        let mut book = Self::new(MIDNIGHT);
        let reply = book.apply_file(PLANS);
        assert!(
            matches!(reply, AdminReply::Done { changed: 4, .. }),
            "{reply:?}"
        );
        book.time = MIDNIGHT + hour * HOUR_MS;
        book
    }

    fn switch(&mut self, plan: &str, on_switch: &str) -> AdminReply {
        self.apply_file(&to(plan, on_switch))
    }

    fn switched(&mut self, plan: &str, on_switch: &str) {
        let reply = self.switch(plan, on_switch);
        assert!(matches!(reply, AdminReply::Done { .. }), "{reply:?}");
    }

    fn limit(&self, name: &str) -> Option<Units> {
        self.ledger.limit(&account(name))
    }

    fn create_key(&mut self) {
        let reply = self.change(Change::CreateKey {
            license: Name::new("acme-free").unwrap(),
            environment: Environment::Live,
            id: Name::new("k1").unwrap(),
            mac: MAC,
            valid_until: None,
        });
        assert!(matches!(reply, AdminReply::KeyCreated { .. }), "{reply:?}");
    }

    /// What an edge that asks now is told to count in.
    fn limits_of_key(&mut self) -> Vec<PrincipalLimit> {
        self.apply(Command::Tick);
        let (ledger, time) = (&self.ledger, self.ledger.time());
        ledger.catalog().principal("k1", time).unwrap().limits
    }
}

#[test]
fn a_count_that_is_kept_goes_on_under_the_new_number() {
    let mut book = Book::at_hour(6);
    assert_eq!(book.acquire(DAY, 100), Some(100));
    book.report(DAY, 80);
    book.switched("pro", "keep");
    assert_eq!(book.acquire(DAY, 2000), Some(1000));
    // Lower than what is out: frozen, until enough came back. What is out stays good.
    book.switched("free", "keep");
    assert_eq!(book.acquire(DAY, 2000), Some(1000));
    book.report(DAY, 920);
    assert_eq!(book.row(DAY), Some([1000, 0, 0]));
    assert_eq!(book.ledger.take_alarms(), []);
}

#[test]
fn a_prorated_day_has_the_old_number_for_what_has_passed_and_the_new_one_for_the_rest() {
    let mut book = Book::at_hour(6);
    assert_eq!(book.acquire(DAY, 90), Some(90));
    book.report(DAY, 30);
    book.switched("pro", "prorate");
    assert_eq!(book.limit(DAY), Some(25 + 750));
    assert_eq!(book.acquire(DAY, 2000), Some(775), "what is out counts");
    let next = "live/acme/-/customer/daily/day-2026-12-18T23:00:00Z";
    book.time = MIDNIGHT + 12 * HOUR_MS;
    book.switched("free", "prorate");
    assert_eq!(book.limit(DAY), Some(25 + 250 + 50));
    book.report(DAY, 745);
    assert_eq!(book.row(DAY), Some([775, 0, 0]), "what was leased is good");
    book.time = MIDNIGHT + DAY_MS;
    assert_eq!(book.acquire(next, 2000), Some(100), "the next day is whole");
    assert_eq!(book.ledger.take_alarms(), []);
}

#[test]
fn a_limit_that_a_plan_brings_is_prorated_from_nothing() {
    let mut book = Book::at_hour(12);
    // 17 of 31 days of December had passed in Berlin, and half of one.
    let site = "live/acme/acme-free/license/site/month-2026-11-30T23:00:00Z";
    assert_eq!(book.limit(site), None);
    book.switched("pro", "prorate");
    assert_eq!(book.limit(site), Some(70 * 27 / 62));
}

#[test]
fn plans_that_change_with_the_switch_are_prorated_as_they_were() {
    let raised = r#"
[[plan]]
id = "free"
limit = [
  { name = "daily", meter = "requests", per = "customer", quota = 5000, window = "day" },
  { name = "site", meter = "requests", per = "license", quota = 7000, window = "month" },
]
"#;
    let mut book = Book::at_hour(12);
    let reply = book.apply_file(&format!("{raised}{}", to("pro", "prorate")));
    assert!(matches!(reply, AdminReply::Done { .. }), "{reply:?}");
    assert_eq!(book.limit(DAY), Some(50 + 500));
    let site = "live/acme/acme-free/license/site/month-2026-11-30T23:00:00Z";
    assert_eq!(book.limit(site), Some(70 * 27 / 62));
}

#[test]
fn a_reset_day_counts_anew_and_late_reports_find_the_old_one() {
    let mut book = Book::at_hour(6);
    assert_eq!(book.acquire(DAY, 100), Some(100));
    book.report(DAY, 40);
    book.switched("pro", "reset");
    let anew = day_from(6);
    assert_eq!(book.acquire(DAY, 2000), None, "nothing more of before");
    assert_eq!(book.acquire(&anew, 2000), Some(1000));
    book.report(DAY, 60);
    book.report(&anew, 1000);
    assert_eq!(book.row(DAY), Some([100, 0, 0]));
    assert_eq!(book.row(&anew), Some([1000, 0, 0]));
    for other in [&day_from(5), &day_from(7)] {
        assert_eq!(book.acquire(other, 1), None, "{other} is no day");
    }
    book.time = MIDNIGHT + DAY_MS;
    let next = "live/acme/-/customer/daily/day-2026-12-18T23:00:00Z";
    assert_eq!(book.acquire(next, 2000), Some(1000));
    assert_eq!(book.ledger.take_alarms(), []);
    // Both parts of the day close and go with it.
    for _ in 0..2 {
        book.time += 2 * DAY_MS;
        book.apply(Command::Tick);
    }
    assert_eq!((book.row(DAY), book.row(&anew)), (None, None));
}

#[test]
fn who_goes_to_and_fro_has_each_plan_once_a_window() {
    let mut book = Book::at_hour(1);
    assert_eq!(book.acquire(DAY, 100), Some(100));
    book.switched("pro", "reset");
    assert_eq!(book.acquire(&day_from(1), 1000), Some(1000));
    for (hour, how) in [(2, "reset"), (4, "keep"), (6, "prorate")] {
        book.time = MIDNIGHT + hour * HOUR_MS;
        book.switched("free", how);
        book.time += HOUR_MS;
        book.switched("pro", "reset");
        for name in [DAY, &day_from(1), &day_from(hour), &day_from(hour + 1)] {
            let had = book.row(name).map_or(0, |[_, out, _]| out);
            let more = book.acquire(name, had + 1);
            assert!(
                more.is_none_or(|total| total == had),
                "{how}: {name} {more:?}"
            );
        }
    }
    // The next day each is had again.
    book.time = MIDNIGHT + DAY_MS + HOUR_MS;
    book.switched("free", "reset");
    let anew = "live/acme/-/customer/daily/day-2026-12-19T00:00:00Z";
    assert_eq!(book.acquire(anew, 2000), Some(100));
}

#[test]
fn versions_of_a_plan_are_one_plan() {
    let mut book = Book::at_hour(6);
    assert_eq!(book.acquire(DAY, 100), Some(100));
    let pinned = format!("{}\nplan_version = 1", to("free", "reset"));
    let reply = book.apply_file(&pinned);
    assert!(matches!(reply, AdminReply::Done { .. }), "{reply:?}");
    assert_eq!(book.limit(DAY), Some(100));
    assert_eq!(book.acquire(&day_from(6), 1), None);
}

#[test]
fn more_plans_than_are_remembered_bring_no_free_units() {
    const PLANS: u64 = 20;
    let mut book = Book::at_hour(1);
    book.create_key();
    for plan in 0..PLANS {
        book.apply_file(&format!(
            "[[plan]]\nid = \"p{plan}\"\nlimit = [{{ name = \"daily\", meter = \"requests\", per = \"customer\", quota = {}, window = \"day\" }}]",
            PLANS - plan
        ));
    }
    for plan in (0..PLANS).chain(0..PLANS).chain(0..PLANS) {
        book.time += 60_000;
        book.switched(&format!("p{plan}"), "reset");
        let limit = book.limits_of_key().remove(0);
        assert!(book.acquire(limit.account.as_str(), PLANS).is_some());
    }
    let had: Units = book.ledger.accounts().map(|(_, row)| row.out).sum();
    assert!(had <= (1..=PLANS).sum(), "{had}");
}

#[test]
fn a_count_that_licences_share_or_shared_is_not_reset_by_one_of_them() {
    for status in ["active", "cancelled"] {
        let mut book = Book::at_hour(1);
        let plus = "[[license]]\nid = \"acme-plus\"\ncustomer = \"acme\"\nplan = \"plus\"";
        book.apply_file(plus);
        assert_eq!(book.acquire(DAY, 2000), Some(400));
        book.apply_file(&format!("{plus}\nstatus = \"{status}\""));
        book.switched("pro", "reset");
        assert_eq!(book.acquire(DAY, 2000), Some(1000), "{status}");
        let site = "live/acme/acme-free/license/site/month-2026-12-18T00:00:00Z";
        assert_eq!(book.acquire(site, 99), Some(70), "its own is");
    }
}

#[test]
fn who_comes_back_to_a_prorated_count_finds_it_as_it_was() {
    let mut book = Book::at_hour(6);
    book.switched("pro", "prorate");
    assert_eq!(book.limit(DAY), Some(25 + 750));
    for (hour, plan) in [(8, "plus"), (10, "pro")] {
        book.time = MIDNIGHT + hour * HOUR_MS;
        book.switched(plan, "reset");
    }
    assert_eq!(book.limit(DAY), Some(25 + 750));
    assert_eq!(book.limit(&day_from(8)), None);
}

#[test]
fn late_reports_find_every_part_of_a_day_and_end_none() {
    let mut book = Book::at_hour(6);
    book.switched("pro", "reset");
    book.time += HOUR_MS;
    book.switched("plus", "reset");
    // Nothing was had of either part before.
    book.report(DAY, 3);
    book.report(&day_from(6), 4);
    assert_eq!(book.ledger.suspense_units(), 0);
    book.time = MIDNIGHT + 12 * HOUR_MS;
    book.apply(Command::Tick);
    book.switched("pro", "keep");
    assert_eq!(book.acquire(&day_from(6), 20), Some(20));
    book.switched("free", "keep");
    assert_eq!(book.acquire(DAY, 20), Some(20));
}

/// Found by the simulator: the use went to suspense.
#[test]
fn late_use_of_a_part_finds_its_account_when_only_its_name_is_left() {
    let mut book = Book::at_hour(23);
    book.switched("pro", "reset");
    let part = day_from(23);
    assert_eq!(book.acquire(&part, 10), Some(10));
    // The next day is switched as well, and the row of the part goes.
    book.time = MIDNIGHT + DAY_MS + HOUR_MS;
    book.switched("plus", "reset");
    book.time += 2 * HOUR_MS;
    book.apply(Command::Tick);
    assert_eq!(book.row(&part), None);
    book.report(&part, 10);
    assert_eq!(book.row(&part), Some([0, 0, 10]));
    assert_eq!(book.ledger.suspense_units(), 0);
    // No such part of today ever began.
    let never = "live/acme/-/customer/daily/day-2026-12-19T01:00:00Z";
    book.report(never, 10);
    assert_eq!((book.row(never), book.ledger.suspense_units()), (None, 10));
}

#[test]
fn another_calendar_begins_whole_windows_whatever_was_switched() {
    for on_switch in ["prorate", "reset"] {
        let mut book = Book::at_hour(6);
        book.create_key();
        book.apply_file(BILLED);
        book.switched("billed", on_switch);
        book.apply_file(
            "[[customer]]\nid = \"acme\"\ntime_zone = \"Asia/Tokyo\"\nbilling_day = 15",
        );
        // The period that was switched would have ended with the month; this one does in the middle
        // of the next.
        for days in [0, 20] {
            book.time += days * DAY_MS;
            for (limit, units) in book.limits_of_key().iter().zip([60, 30]) {
                let name = limit.account.as_str();
                assert_eq!(book.acquire(name, 99), Some(units), "{on_switch}: {name}");
            }
        }
    }
}

#[test]
fn a_period_that_would_end_later_in_another_calendar_begins_anew() {
    let calendar = |day| {
        format!("[[customer]]\nid = \"acme\"\ntime_zone = \"Europe/Berlin\"\nbilling_day = {day}")
    };
    let mut book = Book::at_hour(6);
    book.create_key();
    book.apply_file(BILLED);
    book.switched("billed", "keep");
    // Both begin on the last of November, which has no 31st.
    let mut periods = Vec::new();
    for day in [30, 31] {
        book.time += HOUR_MS;
        let reply = book.apply_file(&calendar(day));
        assert!(matches!(reply, AdminReply::Done { .. }), "{reply:?}");
        let period = book.limits_of_key()[0].account.clone();
        assert_eq!(book.acquire(period.as_str(), 99), Some(60), "{period}");
        periods.push(period);
    }
    assert_ne!(periods[0], periods[1]);
    // On the 30th of December only the first of them is over.
    book.time = MIDNIGHT + 12 * DAY_MS + HOUR_MS;
    assert_eq!(book.limits_of_key()[0].account, periods[1]);
    let had = periods
        .iter()
        .map(|period| book.acquire(period.as_str(), 99));
    assert_eq!(had.collect::<Vec<_>>(), [None, Some(60)]);
    let again = book.apply_file(&calendar(31));
    assert!(matches!(again, AdminReply::Unchanged { .. }), "{again:?}");
    // Nor does it matter who says so: the license goes on in the period that it is in.
    let stated =
        "[[license]]\nid = \"acme-free\"\ncustomer = \"acme\"\nplan = \"billed\"\nbilling_day = 31";
    let reply = book.apply_file(stated);
    assert!(matches!(reply, AdminReply::Done { .. }), "{reply:?}");
    assert_eq!(book.limits_of_key()[0].account, periods[1]);
    book.time += DAY_MS;
    let next = book.limits_of_key()[0].account.clone();
    assert!(
        next.as_str()
            .ends_with("billing_period-2026-12-30T23:00:00Z"),
        "{next}"
    );
}

#[test]
fn a_reset_of_a_former_period_does_not_hide_another_calendar() {
    let calendar = |day| format!("[[customer]]\nid = \"acme\"\nbilling_day = {day}");
    // The 10th of February; the period ends with the 28th.
    let mut book = Book::new(MIDNIGHT + 54 * DAY_MS);
    book.create_key();
    book.apply_file(BILLED);
    book.apply_file(&calendar(28));
    book.time += HOUR_MS;
    book.switched("billed", "reset");
    // The 10th of March.
    book.time += 28 * DAY_MS;
    let before = book.limits_of_key()[0].account.clone();
    assert!(
        before.as_str().ends_with("2027-02-28T00:00:00Z"),
        "{before}"
    );
    assert_eq!(book.acquire(before.as_str(), 99), Some(60));
    book.apply_file(&calendar(31));
    let after = book.limits_of_key()[0].account.clone();
    assert_ne!(before, after);
    // The 29th.
    book.time += 19 * DAY_MS;
    assert_eq!(book.acquire(after.as_str(), 99), Some(60));
}

#[test]
fn a_plan_left_before_another_calendar_did_not_count_in_it() {
    let tokyo = "[[customer]]\nid = \"acme\"\ntime_zone = \"Asia/Tokyo\"\n";
    let together = |on_switch| format!("{tokyo}{}", to("pro", on_switch));
    for files in [
        &[&to("pro", "keep"), tokyo][..],
        &[&together("keep")],
        &[&together("reset")],
    ] {
        let mut book = Book::at_hour(6);
        book.create_key();
        for file in files {
            book.time += HOUR_MS;
            book.apply_file(file);
        }
        let day = book.limits_of_key()[0].account.clone();
        assert_eq!(book.acquire(day.as_str(), 2000), Some(1000));
        book.time += HOUR_MS;
        book.switched("free", "reset");
        let day = book.limits_of_key()[0].account.clone();
        assert_eq!(book.acquire(day.as_str(), 2000), Some(100));
    }
}

#[test]
fn a_period_that_was_leased_ahead_ends_as_in_the_calendar_it_begins_in() {
    let calendar = |day| {
        format!("[[customer]]\nid = \"acme\"\ntime_zone = \"Europe/Berlin\"\nbilling_day = {day}")
    };
    // In Berlin the 28th of February, with which periods begin that are to begin on the 31st.
    let midnight = MIDNIGHT + 72 * DAY_MS;
    let period = "live/acme/acme-free/license/billed/billing_period-2027-02-27T23:00:00Z";
    for changed_at in [midnight - 20_000, midnight] {
        let mut book = Book::new(midnight - 30_000);
        book.create_key();
        book.apply_file(BILLED);
        book.switched("billed", "keep");
        book.apply_file(&calendar(28));
        assert_eq!(book.acquire(period, 1), Some(1));
        book.time = changed_at;
        book.apply_file(&calendar(31));
        // The 29th of March.
        book.time = midnight + 29 * DAY_MS;
        assert_eq!(book.limits_of_key()[0].account.as_str(), period);
        assert_eq!(book.acquire(period, 99), Some(60));
        book.time += 2 * DAY_MS;
        assert_eq!(book.acquire(period, 99), None);
    }
}

#[test]
fn a_balance_is_had_once_from_each_plan() {
    let mut book = Book::at_hour(1);
    book.switched("pack", "reset");
    let first = "live/acme/-/customer/credits/open-2026-12-18T00:00:00Z";
    let second = "live/acme/-/customer/credits/open-2026-12-18T01:00:00Z";
    assert_eq!(book.acquire(first, 9), Some(5));
    book.time += HOUR_MS;
    book.switched("refill", "reset");
    assert_eq!(
        (book.acquire(first, 9), book.acquire(second, 9)),
        (None, Some(8))
    );
    book.time += 99 * DAY_MS;
    book.switched("pack", "reset");
    assert_eq!((book.limit(first), book.limit(second)), (Some(5), None));
    assert_eq!(book.acquire(first, 9), Some(5), "where it left off");
    for other in [
        "open",
        "open-2026-12-18T00:00:01Z",
        "open-2027-03-27T01:00:00Z",
    ] {
        let other = format!("live/acme/-/customer/credits/{other}");
        assert_eq!(book.acquire(&other, 1), None, "{other}");
    }
}

#[test]
fn what_was_switched_once_is_not_switched_again() {
    let mut book = Book::at_hour(6);
    book.switched("pro", "reset");
    book.time += HOUR_MS;
    let again = book.switch("pro", "reset");
    assert!(matches!(again, AdminReply::Unchanged { .. }), "{again:?}");
    let exported = CatalogFile::from_catalog(book.ledger.catalog());
    let again = book.apply_file(&toml::to_string(&exported).unwrap());
    assert!(matches!(again, AdminReply::Unchanged { .. }), "{again:?}");
    assert_eq!(book.limit(&day_from(6)), Some(1000));
    let restored = Ledger::restore(book.ledger.records()).unwrap();
    assert_eq!(restored.digest(), book.ledger.digest());
    assert_eq!(restored.limit(&account(&day_from(6))), Some(1000));
}

#[test]
fn a_dry_run_tells_the_switch_as_it_will_be() {
    let mut book = Book::at_hour(6);
    // The customer has the number of this one, which the file does not name.
    book.apply_file("[[license]]\nid = \"acme-plus\"\ncustomer = \"acme\"\nplan = \"plus\"");
    book.ledger.take_audit();
    let items = items(&to("pro", "prorate"));
    let mut trial = Trial::new(&book.ledger);
    assert!(trial.copy_named(&book.ledger, &items));
    let ann = Name::new("ann").unwrap();
    let (_, told) = trial.judge(ann, "a test".into(), None, &items);
    assert!(matches!(
        book.change(Change::Apply { items }),
        AdminReply::Done { .. }
    ));
    let made = book.ledger.take_audit();
    let change = |entry: &AuditEntry| {
        (
            entry.resource.clone(),
            entry.before.clone(),
            entry.after.clone(),
        )
    };
    assert!(
        told.iter().map(change).eq(made.iter().map(change)),
        "{told:?}"
    );
    assert_eq!(made.len(), 2, "the licence and the customer");
    assert_eq!(book.limit(DAY), Some(100 + 750));
}

#[test]
fn what_cannot_be_is_said() {
    fn check(book: &mut Book, plan: &str, on_switch: &str, expect: &Expect) {
        let found = match book.switch(plan, on_switch) {
            AdminReply::Invalid(problems) => problems[0].to_string(),
            other => panic!("{other:?}"),
        };
        expect.assert_eq(&found);
    }
    let mut book = Book::at_hour(6);
    check(
        &mut book,
        "pack",
        "prorate",
        &expect![
            "license[acme-free].on_switch: found prorate, expected keep or reset; limit credits of plan pack is a balance: it has no end, so no part of it has passed"
        ],
    );
    check(
        &mut book,
        "free",
        "reset",
        &expect![
            "license[acme-free].on_switch: found reset, where nothing switches, expected another plan or plan_version than free, which the license is on; it counts at the moment of a switch only: state it together with the new plan, or leave it out"
        ],
    );
    let file: CatalogFile = toml::from_str(
        "[[license]]\nid = \"a\"\ncustomer = \"a\"\nplan = \"p\"\non_switch = \"refund\"",
    )
    .unwrap();
    expect![[r#"license[0].on_switch: found "refund", expected "keep" or "prorate" or "reset"; this decides what happens to usage in the current windows, and the default is keep"#]].assert_eq(&file.validate().unwrap_err()[0].to_string());
}

/// Who states the billing day in a step, and whether they state one, or the standard, the first.
fn any_statement() -> impl Strategy<Value = [Option<bool>; 2]> {
    let one = || prop::option::of(any::<bool>());
    [one(), one()]
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 300, failure_persistence: None, ..ProptestConfig::default() })]

    /// Whoever states a license's billing day or leaves it out: its period begins anew when the day
    /// is another one, and only then, also where a reset had begun one.
    #[test]
    fn a_period_goes_on_as_long_as_its_day_is_the_same(steps in prop::collection::vec(any_statement(), 1..8)) {
        let mut book = Book::at_hour(6);
        book.create_key();
        book.apply_file(BILLED);
        book.switched("billed", "reset");
        let records = [
            "[[customer]]\nid = \"acme\"\ntime_zone = \"Europe/Berlin\"\n",
            "[[license]]\nid = \"acme-free\"\ncustomer = \"acme\"\nplan = \"billed\"\n",
        ];
        let mut stated = [false; 2];
        let mut periods = vec![book.limits_of_key()[0].account.clone()];
        for step in steps {
            book.time += HOUR_MS;
            let before = stated.contains(&true);
            let mut file = String::new();
            for (owner, day) in step.into_iter().enumerate() {
                if let Some(day) = day {
                    stated[owner] = day;
                    file += records[owner];
                    file += if day { "billing_day = 28\n" } else { "" };
                }
            }
            book.apply_file(&file);
            let now = book.limits_of_key()[0].account.clone();
            if stated.contains(&true) == before {
                prop_assert_eq!(periods.last(), Some(&now), "{}", file);
            } else {
                prop_assert!(!periods.contains(&now), "{}", file);
                periods.push(now);
            }
        }
    }
}

/// Plans with a limit that can be prorated, and their numbers.
const PLANS_OF_A_DAY: [(&str, Units); 3] = [("free", 100), ("plus", 400), ("pro", 1000)];

/// One switch of a day: to which plan, how, and how long after the one before.
fn any_switch() -> impl Strategy<Value = (usize, OnSwitch, u64)> {
    let how = prop_oneof![
        Just(OnSwitch::Keep),
        Just(OnSwitch::Prorate),
        Just(OnSwitch::Reset)
    ];
    (0..PLANS_OF_A_DAY.len(), how, 0..DAY_MS / 4)
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 300, failure_persistence: None, ..ProptestConfig::default() })]

    /// However a license switches, the units that can be had of a day are at most those of the
    /// plans that it was on; as long as every switch is prorated they are the exact mean, less a
    /// part of a unit.
    #[test]
    fn switching_brings_no_free_units(switches in prop::collection::vec(any_switch(), 1..12)) {
        let mut book = Book::at_hour(0);
        book.create_key();
        let (mut on, mut mean, mut since) = (100_u64, 0_u128, 0);
        let mut is_prorated = true;
        let mut were_on = vec![on];
        for (plan, how, pause) in switches {
            book.time += pause;
            if book.time >= MIDNIGHT + DAY_MS {
                break;
            }
            let (plan, units) = PLANS_OF_A_DAY[plan];
            let word = match how {
                OnSwitch::Keep => "keep",
                OnSwitch::Prorate => "prorate",
                OnSwitch::Reset => "reset",
            };
            let passed = book.time - MIDNIGHT;
            if units != on {
                book.switched(plan, word);
                is_prorated &= how == OnSwitch::Prorate;
                mean += u128::from(on) * u128::from(passed - since);
                (on, since) = (units, passed);
            }
            if !were_on.contains(&on) {
                were_on.push(on);
            }
            let limits = book.limits_of_key();
            let (ledger, time) = (&book.ledger, book.ledger.time());
            for limit in &limits {
                prop_assert!(ledger.limit(&limit.account).is_some(), "{:?} can be had", limit);
                prop_assert_eq!(&limit.at(time), limit, "edges find the same window");
            }
            if is_prorated {
                let rest = u128::from(on) * u128::from(DAY_MS - since);
                let limit = ledger.limit(&limits[0].account);
                prop_assert_eq!(limit.map(u128::from), Some((mean + rest) / u128::from(DAY_MS)));
            }
            for limit in &limits {
                book.acquire(limit.account.as_str(), u64::MAX);
            }
            // By limit and whole window, whatever accounts it was divided into.
            let mut had: BTreeMap<(String, u64), Units> = BTreeMap::new();
            for (account, row) in book.ledger.accounts() {
                let parts = account.parts();
                let hour = match parts.window.window() {
                    Window::Hour => parts.window.start().0 / HOUR_MS,
                    _ => 0,
                };
                *had.entry((parts.limit.to_owned(), hour)).or_default() += row.out;
            }
            for ((limit, _), units) in had {
                let most = match limit.as_str() {
                    "daily" => were_on.iter().sum(),
                    "site" => 70,
                    _ => 50,
                };
                prop_assert!(units <= most, "{} units of {}, of {}", units, limit, most);
            }
        }
    }
}
