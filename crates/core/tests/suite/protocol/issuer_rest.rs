//! Checks that an issuer spends no work on idle books, and still visits them when a window ends or
//! a boot is fenced.

use crate::protocol::issuer_bounds::{lease, line};
use crate::protocol::orders::opened;
use crate::protocol::world::{apply, name};
use tollgate_core::base::ids::{Boot, NodeId, Nonce, Seq, SessionId, Slot};
use tollgate_core::base::time::{LedgerTime, Mono};
use tollgate_core::ledger::Ledger;
use tollgate_core::ledger::accounts::windows::LATE_MS;
use tollgate_core::model::account::{AccountId, Per};
use tollgate_core::model::calendar::StatedCalendar;
use tollgate_core::model::catalog::{Allowance, Limit, OnUnavailable};
use tollgate_core::model::window::Window;
use tollgate_core::protocol::admin::Item;
use tollgate_core::protocol::command::{Assign, CloseSession, Command, Entry, OpenNode};
use tollgate_core::quota::issuer::Issuer;

/// In this order by name, and in the other by slot.
const CUSTOMERS: [&str; 2] = ["acme", "umbrella"];
/// Of each customer, with a quota for the hour and one for the day: more books than a timeout looks
/// at.
const LICENSES: usize = 50;
const BOOKS: usize = CUSTOMERS.len() * LICENSES * 2;
const HOUR_MS: u64 = 3_600_000;

struct Resting {
    ledger: Ledger,
    issuer: Issuer,
}

impl Resting {
    /// In the first hour of 1970 an edge has opened and closed every account.
    fn new() -> Self {
        let limit = |(limit, window)| {
            let mut allowance = Allowance::balance(1000);
            if let Allowance::Quota(quota) = &mut allowance {
                quota.window = window;
            }
            Limit {
                name: name(limit),
                meter: name("requests"),
                per: Per::License,
                allowance,
                on_unavailable: OnUnavailable::Deny,
            }
        };
        let windows = [("hour", Window::Hour), ("day", Window::Day)];
        let mut items = vec![Item::Plan {
            id: name("plan"),
            limits: windows.map(limit).into(),
        }];
        let mut accounts = Vec::new();
        for customer in CUSTOMERS {
            items.push(Item::Customer {
                id: name(customer),
                calendar: StatedCalendar::default(),
            });
            for id in (0..LICENSES).map(|number| format!("{customer}-{number}")) {
                items.push(Item::License {
                    id: name(&id),
                    customer: name(customer),
                    plan: name("plan"),
                    version: None,
                    status: None,
                    calendar: StatedCalendar::default(),
                    on_switch: None,
                });
                accounts.extend(windows.map(|(of, _)| {
                    format!("live/{customer}/{id}/license/{of}/{of}-1970-01-01T00:00:00Z")
                }));
            }
        }
        let mut resting = Self {
            ledger: opened(apply(items)),
            issuer: Issuer::new(NodeId(1), Boot(1)),
        };
        resting.assign(CUSTOMERS[1], NodeId(1), Boot(1));
        // So the books come to rest after a round, and not before the first.
        resting.looks();
        for account in accounts {
            let mut line = line(AccountId::parse(&account).unwrap());
            (line.want_total, line.need_total, line.closing) = (0, 0, true);
            let route = resting.ledger.route(line.account.slot());
            let mut lease = lease(2, route.epoch.0, vec![line]);
            lease.slots[0].slot = route.slot;
            resting
                .issuer
                .handle_lease(Mono(1), &resting.ledger, &lease);
        }
        resting.looks();
        assert_eq!(resting.books(), BOOKS);
        resting
    }

    fn tell(&mut self, time: LedgerTime, command: Command) {
        let (index, commands) = (self.ledger.index() + 1, vec![command]);
        self.ledger.apply(index, &Entry { time, commands });
    }

    fn assign(&mut self, customer: &str, node: NodeId, boot: Boot) {
        let route = self.ledger.route(Slot::of(customer));
        let slots = vec![(route.slot, route.epoch)];
        self.tell(
            self.ledger.time(),
            Command::Assign(Assign { slots, node, boot }),
        );
    }

    fn fence(&mut self, session: SessionId, boot: Boot) {
        let close = CloseSession {
            session,
            boot,
            last_seq: Seq(0),
        };
        self.tell(self.ledger.time(), Command::CloseSession(close));
    }

    /// How much was looked at in timeouts enough for a round.
    fn looks(&mut self) -> usize {
        let before = self.issuer.counts().looked_at;
        for _ in 0..20 {
            self.issuer.handle_timeout(Mono(1), &self.ledger);
        }
        usize::try_from(self.issuer.counts().looked_at - before).unwrap()
    }

    fn books(&self) -> usize {
        self.issuer.accounts().count()
    }
}

#[test]
fn books_at_rest_are_looked_at_once_for_a_fenced_boot_and_then_no_more() {
    let mut resting = Resting::new();
    resting.fence(SessionId(1), Boot(2));
    assert!(resting.looks() >= BOOKS);
    assert_eq!((resting.looks(), resting.books()), (0, BOOKS));
}

#[test]
fn a_boot_that_is_fenced_in_the_middle_of_a_round_is_forgotten_by_all_books() {
    let mut resting = Resting::new();
    resting.fence(SessionId(2), Boot(3));
    resting.issuer.handle_timeout(Mono(1), &resting.ledger);
    resting.fence(SessionId(1), Boot(2));
    resting.looks();
    // One more round, in which whatever was still kept of an edge would count beside its book.
    let (node, nonce) = (NodeId(2), Nonce(1));
    resting.tell(
        resting.ledger.time(),
        Command::OpenNode(OpenNode { node, nonce }),
    );
    assert_eq!(resting.looks(), BOOKS);
}

#[test]
fn books_at_rest_go_with_their_windows_each_in_its_time() {
    let mut resting = Resting::new();
    let left = [HOUR_MS - 1, HOUR_MS, 24 * HOUR_MS].map(|ms| {
        resting.tell(LedgerTime(ms + LATE_MS), Command::Tick);
        resting.looks();
        resting.books()
    });
    assert_eq!(left, [BOOKS, BOOKS / 2, 0]);
}

#[test]
fn a_round_whose_slot_is_lost_misses_nothing_of_the_next() {
    assert!(Slot::of(CUSTOMERS[1]) < Slot::of(CUSTOMERS[0]));
    let mut resting = Resting::new();
    let time = LedgerTime(24 * HOUR_MS + LATE_MS);
    let (node, nonce) = (NodeId(2), Nonce(1));
    resting.tell(time, Command::OpenNode(OpenNode { node, nonce }));
    resting.issuer.handle_timeout(Mono(1), &resting.ledger);
    resting.assign(CUSTOMERS[1], node, Boot(4));
    resting.looks();
    assert_eq!(resting.books(), 0);
}
