//! Statements at cluster version 4, where usage arrives as items. A segment is shown as its plan, its
//! status and its seats.

use super::*;
use tollgate_core::base::time::Mono;
use tollgate_core::model::account::Environment;
use tollgate_core::protocol::command::{Position, PositionLine};
use tollgate_core::protocol::credit::Expiry;
use tollgate_core::protocol::report_date::UsageItem;
use tollgate_core::protocol::seats::SeatId;
use tollgate_core::quota::reporter::Reporter;

impl Book {
    /// Usage of the license `a` that is admitted a minute later.
    fn admit(&mut self, units: u64) -> UsageItem {
        self.pass_to(self.now.plus_ms(60_000));
        let (spent, mut usage) = self.lines(("a-live", units), self.now, |_| true);
        let (admitted, revision) = (self.now, self.ledger.catalog().revision());
        UsageItem {
            usage: usage.remove(0),
            spent,
            admitted,
            revision,
        }
    }

    pub(super) fn post(&mut self, item: UsageItem) {
        let (happened, items) = (item.admitted, vec![item.head()]);
        self.send_dated(
            (item.spent, vec![item.usage]),
            ReportDate { happened, items },
        );
    }

    fn use_now(&mut self, units: u64) {
        let item = self.admit(units);
        self.post(item);
    }

    /// Works like `admit` for units that an issuer has acquired.
    fn lease(&mut self, units: u64) -> UsageItem {
        let mut item = self.admit(units);
        (item.spent[0].leased, item.spent[0].unleased) = (units, 0);
        let account = item.spent[0].account.clone();
        let (slot, acquired_total, returned_total) = (account.slot(), units, 0);
        let lines = vec![PositionLine {
            account,
            acquired_total,
            returned_total,
        }];
        self.tell(Command::Position(Position {
            slot,
            epoch: Default::default(),
            lines,
        }));
        assert_eq!(
            self.ledger.account(&item.spent[0].account).unwrap().out,
            units
        );
        item
    }

    fn relicense(&mut self, fields: &str) {
        self.now = self.now.plus_ms(60_000);
        self.apply(&format!(
            "[[license]]\nid = 'a'\ncustomer = 'acme'\n{fields}"
        ));
    }

    fn shows(&self, period: &str) -> String {
        shown(&self.draft("a", period))
    }

    fn events(&self) -> Vec<String> {
        let events = self
            .ledger
            .events_after(0)
            .map(|(_, it)| serde_json::json!(it.kind));
        events
            .map(|it| it["type"].as_str().unwrap().to_owned())
            .collect()
    }
}

fn two_plans() -> String {
    format!(
        "seats = 1\n{}[[plan]]\nid = 'large'\nseats = 5\n{}",
        monthly(100),
        monthly(1000)
    )
}

#[test]
fn a_job_is_billed_under_the_terms_that_admitted_it() {
    let mut book = Book::at_version(4, &two_plans());
    let job = book.admit(130);
    book.relicense("plan = 'large'");
    book.use_now(500);
    book.pass_to(time("2027-02-01T00:00:00Z"));
    book.relicense("plan = 'p'\nstatus = 'cancelled'");
    book.post(job);
    assert_eq!(
        book.shows("2027-01"),
        "600+0+0+30, p@1 Active 0, 100+0+0+30, large@1 Active 0, 500+0+0+0"
    );
    book.pass_to(time("2027-03-05T00:00:00Z"));
    assert_eq!(book.closed()[0].plan, name("large"));
    let records = book
        .records()
        .into_iter()
        .map(|it| (it.terms.unwrap().0, it.beyond.unwrap().overage));
    assert_eq!(
        records.collect::<Vec<_>>(),
        [(name("large"), 0), (name("p"), 30)]
    );
    let in_use = |month| book.ledger.periods_in_use(&name("a"), &name(month)).len();
    assert_eq!(
        ["2026-12", "2027-01", "2027-02", "2027-03"].map(in_use),
        [0, 1, 1, 0]
    );
}

#[test]
fn a_segment_has_the_most_seats_that_were_taken_in_it() {
    let mut book = Book::at_version(4, &two_plans());
    let seat = |user| {
        Tagged(SeatId {
            license: name("a"),
            environment: Environment::Live,
            user: name(user),
        })
    };
    book.relicense("plan = 'large'");
    for user in ["ann", "bo", "cy"] {
        book.change(Change::AssignSeat(seat(user)));
    }
    book.change(Change::ReleaseSeat(seat("bo")));
    book.pass_to(time("2027-02-01T00:00:00Z"));
    book.relicense("plan = 'p'");
    assert_eq!(book.shows("2027-01"), "p@1 Active 0, large@1 Active 3");
    assert_eq!(book.shows("2027-02"), "large@1 Active 2, p@1 Active 1");
}

#[test]
fn credits_come_before_the_overage_of_either_quota() {
    let daily = quota("day", "customer", 30, "day", "overage = 'bill'");
    let mut book = Book::at_version(4, &(monthly(100) + &daily));
    book.change(credit(20));
    book.use_now(46);
    assert_eq!(book.events()[0], "credits_low");
    book.use_now(14);
    assert_eq!(
        book.shows("2027-01"),
        "30+20+0+10, p@1 Active 0, 30+20+0+10"
    );
    assert!(book.events().contains(&"credits_exhausted".to_owned()));
}

#[test]
fn a_credit_that_another_window_holds_pays_but_is_not_leased_twice() {
    let capped = quota(
        "month",
        "customer",
        0,
        "month",
        "overage = 'bill'\noverage_cap = 10",
    );
    let mut book = Book::at_version(4, &capped);
    book.change(credit(50));
    book.pass_to(time("2027-01-31T18:28:30Z"));
    let (january, february) = (book.lease(60), book.lease(10));
    let account = february.spent[0].account.clone();
    book.post(february);
    assert_eq!(book.shows("2027-02"), "0+10+0+0, p@1 Active 0, 0+10+0+0");
    book.post(january);
    assert_eq!(book.ledger.limit(&account), Some(10));
}

#[test]
fn units_that_were_leased_against_an_ended_credit_do_not_use_up_the_next() {
    for is_voided in [false, true] {
        let mut book = Book::at_version(4, &quota("wallet", "customer", 0, "open", ""));
        let expires = (!is_voided).then_some(Expiry::AfterMs(90_000));
        book.change(NewCredit {
            expires,
            ..credit(50)
        });
        let mut item = book.lease(20);
        let account = item.spent[0].account.clone();
        if is_voided {
            let credit = book.ledger.credits_after(0).next().unwrap().0;
            book.change(Change::VoidCredit { credit });
        }
        item.admitted = book.admit(0).admitted;
        assert_eq!(book.ledger.limit(&account), Some(0));
        assert_eq!(book.events(), ["credits_low", "credits_exhausted"]);
        book.post(item);
        assert_eq!(book.shows("2027-01"), "0+0+20+0, p@1 Active 0, 0+0+20+0");
        book.change(credit(100));
        assert_eq!(book.ledger.supply(&account).unwrap().remaining, 100);
    }
}

#[test]
fn a_period_adds_up_across_the_raise_with_old_and_new_edges() {
    let mut book = Book::new(&two_plans());
    book.change(credit(20));
    book.used("a-live", 105);
    book.change(Change::RaiseClusterVersion { to: 4 });
    book.used("a-live", 10);
    book.use_now(7);
    book.relicense("plan = 'p'\nstatus = 'trialing'");
    book.used("a-live", 3);
    book.use_now(1);
    assert_eq!(
        book.shows("2027-01"),
        "100+20+4+2, p@1 Active 0, 100+20+0+2, p@1 Trialing 0, 0+0+4+0"
    );

    // Sinks got the first 105 units as included, and learn that credits paid for five of them.
    book.change(close("a", "2027-01"));
    let changes = book.archive().filter_map(|entry| match entry {
        ArchiveEntry::Amendment(it) => Some((it.change.included, it.change.overage)),
        _ => None,
    });
    assert_eq!(Vec::from_iter(changes), [(-5, 0)]);
}

#[test]
fn a_period_keeps_a_plan_that_was_left_after_its_end_and_before_the_raise() {
    let mut book = Book::new(&two_plans());
    book.used("a-live", 5);
    book.pass_to(time("2027-02-01T00:00:00Z"));
    book.relicense("plan = 'large'");
    book.change(Change::RaiseClusterVersion { to: 4 });
    assert_eq!(book.draft("a", "2027-01").plan, name("p"));
    assert_eq!(
        book.ledger.empty_periods_known_from(),
        time("2027-01-30T00:00:00Z")
    );
}

#[test]
fn items_stay_whole_and_count_once_if_a_crash_divides_their_reports() {
    let item = Book::at_version(4, &monthly(100)).admit(3);
    let mut reporter = Reporter::new(SessionId(1), Boot(1), true);
    for key in 0..400 {
        let mut item = item.clone();
        item.usage.key = name(&format!("k{key}"));
        reporter.add_item(Mono(0), &item);
    }
    let checkpoint = reporter.checkpoint().unwrap();
    assert!(reporter.seal());
    let journal = [checkpoint, reporter.poll_journal().unwrap()];
    let mut resumed =
        Reporter::resume(Mono(0), SessionId(1), Boot(2), Default::default(), journal).unwrap();
    assert!(resumed.seal(), "one report cannot take all items");
    assert_eq!(resumed.unsettled(&item.spent[0].account), 1200);
    resumed.handle_written(resumed.last_seq());
    let mut keys = BTreeSet::new();
    while let Some(report) = resumed.poll_send(Mono(0)) {
        for found in resumed
            .date_of(report.seq)
            .unwrap()
            .items_of(&report)
            .unwrap()
        {
            assert_eq!(found.head(), item.head());
            assert!(found.spent == item.spent && keys.insert(found.usage.key));
        }
    }
    assert_eq!(keys.len(), 400);
}

#[test]
fn billed_overage_does_not_use_up_a_later_hard_quota_or_its_credits() {
    let hard = quota("month", "customer", 1000, "month", "");
    let mut book = Book::at_version(4, &format!("{}[[plan]]\nid = 'hard'\n{hard}", monthly(100)));
    let item = book.lease(400);
    let account = item.spent[0].account.clone();
    book.post(item);
    book.relicense("plan = 'hard'");
    book.change(credit(200));
    assert_eq!(book.ledger.supply(&account).unwrap().remaining, 900 + 200);
}

#[test]
fn ends_that_pass_in_one_tick_keep_their_own_times() {
    let mut book = Book::at_version(4, &monthly(100));
    book.relicense(
        "plan = 'p'\nexpires = 2027-02-10\n[[license.override]]\nlimit = 'month'\nquota = 500\nuntil = 2027-01-20",
    );
    // An edge that has been cut off since then admits this after the override has ended.
    let revision = book.ledger.catalog().revision();
    let admitted = time("2027-02-05T00:00:00Z");
    let (spent, mut usage) = book.lines(("a-live", 130), admitted, |_| true);
    book.pass_to(time("2027-02-11T00:00:00Z"));
    book.post(UsageItem {
        usage: usage.remove(0),
        spent,
        admitted,
        revision,
    });
    assert_eq!(
        book.shows("2027-02"),
        "100+0+0+30, p@1 Active 0, 100+0+0+30"
    );
}

#[test]
fn a_quota_that_ended_before_the_period_bills_no_overage() {
    let limited = quota("month", "license", 100, "month", "overage = 'bill'");
    let mut book = Book::at_version(4, &(limited + "[[plan]]\nid = 'unlimited'\n"));
    let revision = book.ledger.catalog().revision();
    let admitted = time("2027-02-05T00:00:00Z");
    let (spent, mut usage) = book.lines(("a-live", 130), admitted, |_| true);
    book.relicense("plan = 'unlimited'");
    book.pass_to(admitted);
    book.post(UsageItem {
        usage: usage.remove(0),
        spent,
        admitted,
        revision,
    });
    assert_eq!(
        book.shows("2027-02"),
        "130+0+0+0, unlimited@1 Active 0, 130+0+0+0"
    );
}

#[test]
fn the_credit_of_another_license_pays_by_the_plan_version_of_the_admission() {
    let mut book = Book::at_version(4, &monthly(100));
    book.change(NewCredit {
        license: name("b"),
        ..credit(50)
    });
    let job = book.admit(130);
    book.apply("[[plan]]\nid = 'p'\n");
    book.post(job);
    assert_eq!(
        book.shows("2027-01"),
        "100+30+0+0, p@1 Active 0, 100+30+0+0, p@2 Active 0"
    );
}

#[test]
fn late_usage_is_divided_by_its_terms_from_version_5_on() {
    let parts = "of which p@1 Active 3+0+0+0, of which p@1 PastDue 4+0+0+0, ";
    for (version, parts, bought) in [(4, "", None), (5, parts, Some(0))] {
        let mut book = Book::at_version(version, &monthly(100));
        let first = book.admit(1);
        book.relicense("plan = 'p'\nstatus = 'past_due'");
        let second = book.admit(4);
        book.relicense("plan = 'p'\nstatus = 'active'");
        let third = book.admit(2);
        book.change(close("a", "2027-01"));
        for item in [first, second, third] {
            book.post(item);
        }
        assert_eq!(
            book.shows("2027-02"),
            format!("late 2027-01 7+0+0+0, {parts}p@1 Active 0")
        );
        let draft = book.draft("a", "2027-02");
        assert_eq!(draft.segments()[0].0.seats_bought, bought);
    }
}
