//! Measures the heap memory used for each one-time user. The ledger keeps a row for each user until its
//! window ends, and the issuer a book while it has units.

use crate::protocol::issuer_bounds::{lease, line, positions};
use crate::protocol::orders::opened;
use crate::protocol::world::{apply, name, report};
use tollgate_core::base::ids::{Boot, LeaseNo, NodeId, Units};
use tollgate_core::base::time::Mono;
use tollgate_core::ledger::Ledger;
use tollgate_core::ledger::accounts::cardinality::USER_ACCOUNTS_MAX;
use tollgate_core::ledger::accounts::suspense::SUSPENSE_ROWS_MAX;
use tollgate_core::model::account::{AccountId, Per};
use tollgate_core::model::calendar::StatedCalendar;
use tollgate_core::model::catalog::{Allowance, Limit, OnUnavailable};
use tollgate_core::protocol::admin::Item;
use tollgate_core::protocol::command::{
    Command, Entry, LINES_MAX, Position, PositionLine, SpentLine,
};
use tollgate_core::protocol::message::Lease;
use tollgate_core::quota::issuer::Issuer;

/// A row of the ledger, with its name and its places in the indexes.
const LEDGER_BYTES_MAX: usize = 512;
/// A book of an issuer.
const BOOK_BYTES_MAX: usize = 3072;
/// Users who find no room are in the suspense account at most.
const STRANGERS_BYTES_MAX: usize = SUSPENSE_ROWS_MAX * 256;
/// How many of them come.
const STRANGERS: usize = 2 * SUSPENSE_ROWS_MAX;
/// Units of which an edge asks 5 for each user, and its user takes one.
const ASKED: Units = 5;

/// A customer whose license has a quota for each user.
fn per_user() -> Command {
    let each = Limit {
        name: name("each"),
        meter: name("requests"),
        per: Per::User,
        allowance: Allowance::balance(1000),
        on_unavailable: OnUnavailable::Deny,
    };
    apply(vec![
        Item::Plan {
            id: name("plan"),
            limits: vec![each],
        },
        Item::Customer {
            id: name("acme"),
            calendar: StatedCalendar::default(),
        },
        Item::License {
            id: name("acme-1"),
            customer: name("acme"),
            plan: name("plan"),
            version: None,
            status: None,
            calendar: StatedCalendar::default(),
            on_switch: None,
        },
    ])
}

fn user(number: usize) -> AccountId {
    AccountId::parse(&format!("live/acme/acme-1/user={number:0>32}/each/open")).unwrap()
}

/// An edge asks for units of the users from a number on, or hands in what they left.
fn ask(first: usize, is_over: bool) -> Lease {
    let line = |number| {
        let mut line = line(user(number));
        line.lease_no = LeaseNo(1 + first as u64);
        if is_over {
            (line.surrendered_total, line.closing) = (ASKED - 1, true);
        }
        line
    };
    lease(2, 2, (first..first + LINES_MAX).map(line).collect())
}

/// What they took.
fn use_of(first: usize) -> Command {
    let line = |number| SpentLine {
        account: user(number),
        leased: 1,
        unleased: 0,
    };
    let seq = 1 + first / LINES_MAX;
    let lines = (first..first + LINES_MAX).map(line).collect();
    Command::Report(report(1, 2, seq as u64, lines))
}

/// What a node reads from its log has names of its own.
fn read(position: &Position) -> Command {
    let line = |line: &PositionLine| PositionLine {
        account: AccountId::parse(line.account.as_str()).unwrap(),
        ..line.clone()
    };
    Command::Position(Position {
        lines: position.lines.iter().map(line).collect(),
        ..position.clone()
    })
}

struct Node {
    ledger: Ledger,
    issuer: Issuer,
}

impl Node {
    fn new() -> Self {
        Self {
            ledger: opened(per_user()),
            issuer: Issuer::new(NodeId(1), Boot(1)),
        }
    }

    fn apply(&mut self, commands: Vec<Command>) {
        let time = self.ledger.time();
        let entry = Entry { time, commands };
        self.ledger.apply(self.ledger.index() + 1, &entry);
        // As with the next checkpoint.
        self.ledger.take_dirty();
        self.ledger.take_alarms();
        self.issuer.handle_applied(Mono(1001), &self.ledger);
    }

    /// Tells the issuer, and has the log carry out what it wants, until it wants nothing more.
    fn tell(&mut self, lease: &Lease) {
        self.issuer.handle_lease(Mono(1000), &self.ledger, lease);
        loop {
            let positions = positions(&mut self.issuer);
            if positions.is_empty() {
                return;
            }
            self.apply(positions.iter().map(read).collect());
        }
    }

    /// So many users come, each once, and leave or stay.
    fn meet(&mut self, users: std::ops::Range<usize>, leave: bool) {
        for first in users.step_by(LINES_MAX) {
            self.tell(&ask(first, false));
            if leave {
                self.apply(vec![use_of(first)]);
                self.tell(&ask(first, true));
            }
        }
    }
}

/// The heap that something keeps.
fn bytes<T>(kept: T) -> usize {
    let freed = allocation_counter::measure(|| drop(kept)).bytes_current;
    usize::try_from(-freed).unwrap()
}

/// So many users come once: what a node keeps for each, in its issuer and its ledger.
fn bytes_of_each(users: usize, leave: bool) -> [usize; 2] {
    let mut node = Node::new();
    node.meet(0..users, leave);
    [bytes(node.issuer) / users, bytes(node.ledger) / users]
}

#[test]
fn a_user_who_comes_once_takes_little_memory() {
    for leave in [false, true] {
        let [book, row] = bytes_of_each(20 * LINES_MAX, leave);
        println!(
            "a user who came once: {book} B at its issuer, {row} B in the ledger; has left: {leave}"
        );
        assert!(book <= BOOK_BYTES_MAX && row <= LEDGER_BYTES_MAX);
    }
}

#[test]
fn users_take_no_more_memory_than_their_licence_has_room_for() {
    let mut node = Node::new();
    node.meet(0..USER_ACCOUNTS_MAX, true);
    let first = USER_ACCOUNTS_MAX.next_multiple_of(LINES_MAX);
    let more = allocation_counter::measure(|| node.meet(first..first + STRANGERS, true));
    let more = usize::try_from(more.bytes_current).unwrap_or(0);
    let all = bytes(node.issuer) + bytes(node.ledger);
    println!(
        "{USER_ACCOUNTS_MAX} users who came once: {all} B in all, {more} B of them for {STRANGERS} more"
    );
    assert!(more <= STRANGERS_BYTES_MAX);
    let each = BOOK_BYTES_MAX + LEDGER_BYTES_MAX;
    assert!(all <= first * each + STRANGERS_BYTES_MAX);
}
