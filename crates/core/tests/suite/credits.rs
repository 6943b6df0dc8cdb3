//! Tests overage, prepaid credits and events in the ledger, and how an issuer leases under them.

#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

use crate::common::{administer, commit};
use proptest::prelude::*;
use std::collections::BTreeMap;
use tollgate_core::base::ids::{
    Boot, Epoch, Incarnation, LeaseNo, NodeId, Nonce, SessionId, Slot, Units,
};
use tollgate_core::base::time::{LedgerTime, Mono};
use tollgate_core::ledger::Ledger;
use tollgate_core::ledger::accounts::credits::{CREDIT_RETENTION_MS, CREDITS_PER_CUSTOMER_MAX};
use tollgate_core::ledger::tables::events::EventKind;
use tollgate_core::model::account::{AccountId, Environment, Name, Per, WindowId};
use tollgate_core::model::calendar::StatedCalendar;
use tollgate_core::model::catalog::{
    Allowance, LicenseStatus, Limit, OnUnavailable, Overage, PepperId, Quota, SecretMac,
};
use tollgate_core::model::terms::{LimitTerms, PlanTerms, UNCAPPED};
use tollgate_core::model::window::Window;
use tollgate_core::protocol::admin::{AdminReply, Change, Item};
use tollgate_core::protocol::command::{
    Assign, Command, OpenNode, OpenSession, Position, PositionLine, Reply, Report, SpentLine,
};
use tollgate_core::protocol::credit::{Expiry, NewCredit};
use tollgate_core::protocol::item::TaggedItem;
use tollgate_core::protocol::message::{
    AnswerLine, Lease, LeaseLine, LeaseState, SlotLease, SlotOutcome,
};
use tollgate_core::quota::issuer::{Issuer, IssuerOutput};

const HOUR_MS: u64 = 3_600_000;
/// The first hour of every test.
const START_MS: u64 = 480_000 * HOUR_MS;
const SECRET: SecretMac = SecretMac {
    hmac: [1; 32],
    pepper: PepperId(1),
};
const NODE: (NodeId, Boot) = (NodeId(1), Boot(1));
const EDGE: (SessionId, Boot) = (SessionId(1), Boot(2));

fn name(text: &str) -> Name {
    Name::new(text).unwrap()
}

/// The account of the quota `calls` in an hour of the test.
fn hour(number: u64) -> AccountId {
    let start = LedgerTime(START_MS + number * HOUR_MS);
    let window = WindowId::starting(Window::Hour, start);
    AccountId::parse(&format!("live/a/-/customer/calls/{window}")).unwrap()
}

/// An hourly quota per customer that is named `calls`.
fn calls(units: Units, overage: Overage, cap: Units) -> (Limit, LimitTerms) {
    let limit = Limit {
        name: name("calls"),
        meter: name("requests"),
        per: Per::Customer,
        allowance: Allowance::Quota(Quota {
            units,
            window: Window::Hour,
            overage,
        }),
        on_unavailable: OnUnavailable::Deny,
    };
    let terms = LimitTerms {
        overage_cap: (overage != Overage::Reject).then_some(cap),
        ..LimitTerms::default()
    };
    (limit, terms)
}

fn plan(quotas: Vec<(Limit, LimitTerms)>) -> Item {
    let (id, mut limits, mut terms) = (name("p"), Vec::new(), PlanTerms::default());
    for (limit, stated) in quotas {
        if stated != LimitTerms::default() {
            terms.limits.insert(limit.name.clone(), stated);
        }
        limits.push(limit);
    }
    match terms == PlanTerms::default() {
        true => Item::Plan { id, limits },
        false => TaggedItem::Plan { id, limits, terms }.into(),
    }
}

fn credit(units: Units, expires: Option<Expiry>) -> NewCredit {
    NewCredit {
        license: name("a-1"),
        meter: name("requests"),
        units,
        expires,
        order: None,
    }
}

/// A ledger with customer `a`, license `a-1` and key `k`, one node and one edge.
struct Book {
    ledger: Ledger,
    now: u64,
}

impl Book {
    fn new(quota: (Limit, LimitTerms)) -> Self {
        Self::at_version(2, quota)
    }

    fn at_version(to: u32, quota: (Limit, LimitTerms)) -> Self {
        let mut book = Self {
            ledger: Ledger::new(Incarnation(1)),
            now: START_MS,
        };
        book.admin(Change::RaiseClusterVersion { to });
        let calendar = StatedCalendar::default();
        book.apply(vec![
            plan(vec![quota]),
            Item::Customer {
                id: name("a"),
                calendar: calendar.clone(),
            },
            Item::License {
                id: name("a-1"),
                customer: name("a"),
                plan: name("p"),
                version: None,
                status: None,
                calendar,
                on_switch: None,
            },
            Item::Key {
                id: name("k"),
                license: name("a-1"),
                environment: Environment::Live,
                mac: Some(SECRET),
            },
        ]);
        let ((node, boot), nonce) = (NODE, Nonce(1));
        book.tell(Command::OpenNode(OpenNode { node, nonce }));
        let slots = vec![(Slot::of("a"), Epoch(0))];
        book.tell(Command::Assign(Assign { slots, node, boot }));
        book.tell(Command::OpenSession(OpenSession {
            session: None,
            nonce,
            identity: name("edge"),
            incarnation: Incarnation(1),
        }));
        book
    }

    fn tell(&mut self, command: Command) -> Reply {
        commit(&mut self.ledger, LedgerTime(self.now), command)
    }

    fn admin(&mut self, change: impl Into<Change>) -> AdminReply {
        self.admin_with_key(None, change.into())
    }

    fn admin_with_key(&mut self, key: Option<&str>, change: Change) -> AdminReply {
        administer(("ops", key), change, |it| self.tell(it))
    }

    fn apply(&mut self, items: Vec<Item>) {
        let reply = self.admin(Change::Apply { items });
        let is_applied = matches!(
            reply,
            AdminReply::Done { .. } | AdminReply::Unchanged { .. }
        );
        assert!(is_applied, "{reply:?}");
    }

    fn pass(&mut self, ms: u64) {
        self.now += ms;
        self.tell(Command::Tick);
    }

    /// Acquires and returns units, and returns how many were acquired.
    fn position(&mut self, account: &AccountId, acquired: Units, returned: Units) -> Units {
        let row = |book: &Self| book.ledger.account(account).copied().unwrap_or_default();
        let before = row(self);
        self.tell(Command::Position(Position {
            slot: account.slot(),
            epoch: Epoch(1),
            lines: vec![PositionLine {
                account: account.clone(),
                acquired_total: before.acquired_total + acquired,
                returned_total: before.returned_total + returned,
            }],
        }));
        row(self).acquired_total - before.acquired_total
    }

    fn report(&mut self, account: &AccountId, leased: Units, unleased: Units) {
        let (session, boot) = EDGE;
        let seq = self.ledger.session(session).unwrap().last_seq.next();
        let spent = vec![SpentLine {
            account: account.clone(),
            leased,
            unleased,
        }];
        self.tell(Command::Report(Report {
            session,
            boot,
            seq,
            hash: Report::content_hash(session, seq, &spent, &[]),
            spent,
            usage: Vec::new(),
        }));
    }

    /// Leases and uses up to `units`, and returns how many could be had.
    fn spend(&mut self, account: &AccountId, units: Units) -> Units {
        let acquired = self.position(account, units, 0);
        self.report(account, acquired, 0);
        acquired
    }

    /// The included units, the credits and the overage of an account.
    fn split(&self, account: &AccountId) -> [Units; 3] {
        let tally = self.ledger.tally(account).cloned().unwrap_or_default();
        let included = tally.included(self.ledger.account(account).unwrap());
        [included, tally.credits, tally.overage_total()]
    }

    /// The spent, held and free units of each credit.
    fn credits(&self) -> Vec<[Units; 3]> {
        let credits = self.ledger.credits_after(0);
        let time = self.ledger.time();
        credits
            .map(|(_, credit)| [credit.spent, credit.held, credit.free(time)])
            .collect()
    }

    fn events(&self) -> Vec<String> {
        let events = self.ledger.events_after(0);
        let shown = events.map(|(number, event)| match &event.kind {
            EventKind::QuotaThreshold { percent, .. } => format!("{number}: {percent}%"),
            EventKind::OverageStarted { overage, .. } => format!("{number}: {overage:?}"),
            other => format!("{other:?}"),
        });
        shown.collect()
    }

    /// Sends an issuer one request for units, commits what it proposes, and returns its last answer.
    fn lease(&mut self, issuer: &mut Issuer, account: &AccountId, want: Units) -> AnswerLine {
        let line = LeaseLine {
            account: account.clone(),
            lease_no: LeaseNo(1),
            carried: 0,
            want_total: want,
            need_total: 1,
            surrendered_total: 0,
            demand: want,
            closing: false,
        };
        let lease = Lease {
            boot: EDGE.1,
            slots: vec![SlotLease {
                slot: account.slot(),
                epoch: self.ledger.route(account.slot()).epoch,
                lines: vec![line],
            }],
        };
        let mut answer = issuer.handle_lease(Mono(1), &self.ledger, &lease).unwrap();
        while let Some(output) = issuer.poll() {
            match output {
                IssuerOutput::Propose(position) => {
                    self.tell(Command::Position(position));
                    issuer.handle_applied(Mono(1), &self.ledger);
                }
                IssuerOutput::Answer(news) => answer = news,
                IssuerOutput::Recall { .. } | IssuerOutput::Tick => {}
            }
        }
        let SlotOutcome::Lines { lines, .. } = &answer.slots[0].outcome else {
            unreachable!("{answer:?}");
        };
        lines.last().unwrap().clone()
    }
}

#[test]
fn usage_is_included_then_paid_by_credits_then_overage_up_to_the_cap() {
    let mut book = Book::new(calls(100, Overage::Bill, 50));
    book.admin(credit(30, None));
    assert_eq!(book.ledger.limit(&hour(0)), Some(180));
    assert_eq!(book.spend(&hour(0), 110), 110);
    assert_eq!(book.split(&hour(0)), [100, 10, 0]);
    assert_eq!(book.events(), ["1: 50%", "2: 80%", "3: 100%"]);
    assert_eq!(book.spend(&hour(0), 1000), 70);
    assert_eq!(book.split(&hour(0)), [100, 30, 50]);
    assert_eq!(book.events()[3..], ["4: Bill"]);
    assert_eq!(book.credits(), [[30, 0, 0]]);
}

#[test]
fn credits_last_across_windows_and_two_windows_never_lease_the_same_ones() {
    let mut book = Book::new(calls(10, Overage::Reject, 0));
    book.admin(credit(100, None));
    assert_eq!(book.spend(&hour(0), 30), 30);
    assert_eq!(book.position(&hour(0), 50, 0), 50);
    book.pass(HOUR_MS - 1000);
    assert_eq!(book.position(&hour(1), 1000, 0), 40);
    assert_eq!(book.credits(), [[20, 80, 0]]);

    // Returned units come back at once, and the others when the count of their window is final.
    book.position(&hour(0), 0, 15);
    assert_eq!(book.credits(), [[20, 65, 15]]);
    book.report(&hour(1), 40, 0);
    book.pass(HOUR_MS + 1000);
    assert_eq!(book.credits(), [[50, 0, 50]]);
    assert_eq!(book.spend(&hour(2), 1000), 60);
}

#[test]
fn the_credit_that_expires_first_is_spent_first_and_an_expired_one_is_not_leased() {
    let mut book = Book::new(calls(0, Overage::Reject, 0));
    book.admin(credit(10, None));
    book.admin(credit(10, Some(Expiry::AfterMs(5000))));
    assert_eq!(book.position(&hour(0), 6, 0), 6);
    book.pass(5000);
    assert_eq!(book.credits(), [[0, 0, 10], [0, 6, 0]]);
    book.report(&hour(0), 4, 0);
    book.position(&hour(0), 0, 2);
    assert_eq!(book.spend(&hour(0), 1000), 10);
    assert_eq!(book.credits(), [[10, 0, 0], [4, 0, 0]]);
    assert!(book.events().is_empty(), "a quota of 0 has no thresholds");

    book.pass(CREDIT_RETENTION_MS - 1);
    assert_eq!(book.credits().len(), 2);
    book.pass(1);
    assert!(book.credits().is_empty());
}

#[test]
fn later_credits_and_plans_do_not_change_what_was_settled() {
    let mut book = Book::new(calls(100, Overage::Grace, 500));
    book.spend(&hour(0), 300);
    let remaining = |book: &Book| book.ledger.supply(&hour(0)).unwrap().remaining;
    assert_eq!(remaining(&book), 300, "below the cap: this is overage");
    book.admin(credit(20, None));
    assert_eq!(book.credits(), [[0, 0, 20]]);
    assert_eq!(remaining(&book), 520, "the next 20 units are not overage");
    book.apply(vec![plan(vec![calls(50, Overage::Bill, 500)])]);
    book.spend(&hour(0), 25);
    assert_eq!(book.split(&hour(0)), [100, 20, 205]);
    let overage = &book.ledger.tally(&hour(0)).unwrap().overage;
    assert_eq!(*overage, [(Overage::Bill, 5), (Overage::Grace, 200)].into());
}

#[test]
fn overage_that_is_reported_after_a_suspension_or_late_is_billable() {
    let mut book = Book::new(calls(100, Overage::Bill, UNCAPPED));
    book.position(&hour(0), 150, 0);
    book.admin(Change::SetLicenseStatus {
        license: name("a-1"),
        status: LicenseStatus::Suspended,
    });
    book.report(&hour(0), 120, 0);
    assert_eq!(book.split(&hour(0)), [100, 0, 20]);
    book.pass(2 * HOUR_MS);
    book.report(&hour(0), 30, 5);
    assert_eq!(book.split(&hour(0)), [100, 0, 55]);
}

#[test]
fn overage_is_billable_if_the_license_is_suspended_far_below_its_quota() {
    let mut book = Book::new(calls(1000, Overage::Bill, UNCAPPED));
    book.position(&hour(0), 10, 0);
    book.admin(Change::SetLicenseStatus {
        license: name("a-1"),
        status: LicenseStatus::Suspended,
    });
    book.report(&hour(0), 10, 4990);
    assert_eq!(book.split(&hour(0)), [1000, 0, 4000]);
}

#[test]
fn unleased_usage_spends_credits_and_is_billable_except_under_a_shadow_limit() {
    let mut book = Book::new(calls(10, Overage::Bill, 5));
    book.admin(credit(20, None));
    book.report(&hour(0), 0, 50);
    assert_eq!(book.split(&hour(0)), [10, 20, 20]);

    book.admin(credit(20, None));
    let (limit, mut terms) = calls(10, Overage::Bill, 5);
    terms.shadow = true;
    book.apply(vec![plan(vec![(limit, terms)])]);
    book.pass(HOUR_MS);
    let events = book.events();
    book.spend(&hour(1), 10);
    book.report(&hour(1), 0, 50);
    assert_eq!(book.split(&hour(1)), [10, 0, 0]);
    assert_eq!(book.ledger.tally(&hour(1)).unwrap().shadow, 50);
    assert_eq!((book.credits()[1], book.events()), ([0, 0, 20], events));
}

#[test]
fn each_event_comes_once_per_window_also_after_a_raise_and_a_restore() {
    let mut book = Book::new(calls(100, Overage::Reject, 0));
    book.spend(&hour(0), 49);
    assert!(book.events().is_empty() && book.ledger.tally(&hour(0)).is_none());
    book.spend(&hour(0), 31);
    book.apply(vec![plan(vec![calls(1000, Overage::Reject, 0)])]);
    book.admin(credit(5, None));
    let restored = Ledger::restore(book.ledger.records()).unwrap();
    assert_eq!(restored.digest(), book.ledger.digest());
    book.ledger = restored;
    book.spend(&hour(0), 1);
    book.spend(&hour(0), 800);
    assert_eq!(book.events(), ["1: 50%", "2: 80%"]);
    assert_eq!(book.spend(&hour(0), 800), 124);
    book.pass(HOUR_MS);
    book.spend(&hour(1), 500);
    assert_eq!(book.events()[2..], ["3: 100%", "4: 50%"]);
    book.pass(2 * HOUR_MS);
    assert!(
        book.ledger.tally(&hour(0)).is_none(),
        "it goes with its row"
    );
}

#[test]
fn cluster_version_1_has_no_events_and_no_credits() {
    let mut book = Book::at_version(1, calls(100, Overage::Reject, 0));
    book.spend(&hour(0), 100);
    assert!(book.events().is_empty() && book.ledger.tally(&hour(0)).is_none());
    let reply = book.admin(credit(5, None));
    assert!(
        format!("{reply:?}").contains("cluster upgrade"),
        "{reply:?}"
    );
}

#[test]
fn a_credit_is_audited_added_once_and_made_known_to_edges() {
    let mut book = Book::new(calls(100, Overage::Reject, 0));
    let credited = |book: &Book| {
        let caller = book
            .ledger
            .catalog()
            .caller("k", &SECRET, book.ledger.time());
        caller.unwrap().1.credited
    };
    assert!(credited(&book).is_empty());
    let before = book.ledger.catalog().revision();
    book.ledger.take_audit();
    let add = |book: &mut Book, units| {
        book.now += 1000;
        let change = credit(units, Some(Expiry::AfterMs(HOUR_MS))).into();
        book.admin_with_key(Some("order-1"), change)
    };
    let first = add(&mut book, 5);
    assert_eq!(add(&mut book, 5), first);
    assert_eq!(add(&mut book, 6), AdminReply::IdempotencyMismatch);
    assert_eq!(book.credits(), [[0, 0, 5]]);
    let [entry] = book.ledger.take_audit().try_into().unwrap();
    assert!(matches!(first, AdminReply::CreditAdded { credit, .. } if credit == entry.seq));
    assert_eq!(*entry.resource, format!("credit/{}", entry.seq));
    let changed = book.ledger.catalog().customers_changed_since(before);
    assert_eq!(changed, Some(vec![name("a")]));
    assert_eq!(credited(&book), [name("calls")].into());
    let of_test = AccountId::parse(&hour(0).as_str().replace("live/", "test/")).unwrap();
    assert_eq!(book.ledger.limit(&of_test), Some(100));
}

#[test]
fn credits_extend_the_longest_enforced_quota_of_the_customer_or_the_license() {
    let quota = |id: &str, per, window, shadow| {
        let (mut limit, mut terms) = calls(10, Overage::Reject, 0);
        let (units, overage) = (10, Overage::Reject);
        (limit.name, limit.per, terms.shadow) = (name(id), per, shadow);
        limit.allowance = Allowance::Quota(Quota {
            units,
            window,
            overage,
        });
        (limit, terms)
    };
    let mut book = Book::new(calls(10, Overage::Reject, 0));
    book.apply(vec![plan(vec![
        calls(10, Overage::Reject, 0),
        quota("of-key", Per::Key, Window::Open, false),
        quota("trial", Per::License, Window::Open, true),
        quota("monthly", Per::License, Window::Month, false),
        quota("daily", Per::License, Window::Day, false),
    ])]);
    book.admin(credit(5, None));
    let caller = book.ledger.catalog().principal("k", book.ledger.time());
    let limits = caller.unwrap().limits.into_iter();
    let limits: Vec<_> = limits.map(|l| book.ledger.limit(&l.account)).collect();
    assert_eq!(limits, [10, 10, 10, 15, 10].map(Some));
}

#[test]
fn a_wrong_credit_is_refused_with_the_name_of_the_field() {
    let mut book = Book::new(calls(100, Overage::Reject, 0));
    let on_tokens = NewCredit {
        meter: name("tokens"),
        ..credit(1, None)
    };
    for (wrong, field) in [
        (credit(0, None), "units"),
        (credit(u64::MAX, None), "units"),
        (credit(1, Some(Expiry::At(LedgerTime(START_MS)))), "expires"),
        (credit(1, Some(Expiry::AfterMs(u64::MAX))), "expires"),
        (on_tokens, "meter"),
    ] {
        let reply = book.admin(wrong);
        let is_named = matches!(&reply, AdminReply::Invalid(found) if found[0].field == field);
        assert!(is_named, "{reply:?}");
    }
    let license = name("nobody");
    let reply = book.admin(NewCredit {
        license,
        ..credit(1, None)
    });
    assert_eq!(reply, AdminReply::NotFound("license nobody".into()));
    assert!(book.credits().is_empty());
}

#[test]
fn a_customer_has_a_bounded_number_of_credits_and_spent_ones_make_room() {
    let mut book = Book::new(calls(0, Overage::Reject, 0));
    let add =
        |book: &mut Book| matches!(book.admin(credit(1, None)), AdminReply::CreditAdded { .. });
    assert!((0..CREDITS_PER_CUSTOMER_MAX).all(|_| add(&mut book)));
    assert!(!add(&mut book));
    book.position(&hour(0), 1 << 20, 0);
    let tally = book.ledger.tally(&hour(0)).unwrap();
    assert_eq!(tally.held.len(), CREDITS_PER_CUSTOMER_MAX);
    book.report(&hour(0), 1, 0);
    assert!(add(&mut book) && !add(&mut book));
    assert_eq!(book.credits().len(), CREDITS_PER_CUSTOMER_MAX);
}

#[test]
fn leases_and_pools_follow_the_quota_and_not_an_unbounded_cap() {
    let outstanding = |overage| {
        let mut book = Book::new(calls(100_000, overage, UNCAPPED));
        let answer = book.lease(&mut Issuer::new(NODE.0, NODE.1), &hour(0), 1 << 40);
        assert_eq!(answer.state, LeaseState::Granted);
        book.ledger.account(&hour(0)).unwrap().out
    };
    assert_eq!(outstanding(Overage::Bill), 5100);
    assert_eq!(outstanding(Overage::Reject), 5100);

    // Far into overage, leases grow with the usage so far.
    let mut book = Book::new(calls(10, Overage::Bill, UNCAPPED));
    let mut issuer = Issuer::new(NODE.0, NODE.1);
    assert_eq!(book.lease(&mut issuer, &hour(0), 1 << 40).granted_total, 1);
    // These units belong to an earlier issuer.
    book.spend(&hour(0), 2000);
    let (node, boot) = NODE;
    let slots = vec![(Slot::of("a"), Epoch(1))];
    book.tell(Command::Assign(Assign { slots, node, boot }));
    let answer = book.lease(&mut issuer, &hour(0), 1 << 40);
    assert_eq!(answer.granted_total, 100, "{answer:?}");
    assert!(answer.remaining < UNCAPPED, "{answer:?}");
}

#[test]
fn a_refusal_is_not_permanent_while_another_window_holds_credits() {
    let mut book = Book::new(calls(0, Overage::Reject, 0));
    let mut issuer = Issuer::new(NODE.0, NODE.1);
    let mut ask = |book: &mut Book| book.lease(&mut issuer, &hour(1), 1).state;
    book.admin(credit(10, None));
    book.position(&hour(0), 10, 0);
    book.pass(HOUR_MS);
    assert_eq!(ask(&mut book), LeaseState::NoneNow);
    let mut returned = Book {
        ledger: book.ledger.clone(),
        now: book.now,
    };
    book.report(&hour(0), 10, 0);
    assert_eq!(ask(&mut book), LeaseState::NoneForGood);
    returned.position(&hour(0), 0, 10);
    assert_eq!(ask(&mut returned), LeaseState::Granted);
}

proptest! {
    /// Two windows are open at once, and the plan changes between any two steps.
    #[test]
    fn leased_usage_beyond_quota_and_cap_is_always_paid_by_credits(
        steps in prop::collection::vec((0..6_u8, 0..2_u64, 1..40_u64), 1..60),
    ) {
        let mut book = Book::new(calls(20, Overage::Reject, 0));
        book.pass(HOUR_MS - 1000);
        let (mut highest, mut bought, mut spent) = (20, 0, BTreeMap::new());
        for (step, window, units) in steps {
            let account = hour(window);
            let out = book.ledger.account(&account).map_or(0, |row| row.out);
            match step {
                0 => drop(book.admin(credit(units, None))),
                1 | 2 => assert!(book.position(&account, units, 0) <= units),
                3 => assert_eq!(book.position(&account, 0, units.min(out)), 0),
                4 => book.report(&account, units.min(out), 0),
                _ => {
                    let overage = if window == 0 { Overage::Reject } else { Overage::Bill };
                    book.apply(vec![plan(vec![calls(units, overage, 10)])]);
                    highest = highest.max(units + 10 * window);
                }
            }
            bought += if step == 0 { units } else { 0 };
            let rows = book.ledger.accounts();
            let beyond = rows.map(|(_, row)| row.committed().saturating_sub(highest));
            let taken: Units = book.credits().iter().map(|[spent, held, _]| spent + held).sum();
            prop_assert!(beyond.sum::<Units>() <= taken && taken <= bought);
            for (id, credit) in book.ledger.credits_after(0) {
                prop_assert!(spent.insert(id, credit.spent) <= Some(credit.spent));
            }
        }
    }
}
