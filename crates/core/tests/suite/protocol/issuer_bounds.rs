//! Checks that an issuer's memory and message sizes stay bounded whatever edges request.

use crate::protocol::orders::opened;
use crate::protocol::world::{account, apply, catalog, name, slot};
use std::collections::BTreeSet;
use std::ops::Range;
use tollgate_core::base::ids::{Boot, Epoch, Incarnation, LeaseNo, NodeId, Nonce};
use tollgate_core::base::time::Mono;
use tollgate_core::ledger::Ledger;
use tollgate_core::model::account::{AccountId, Per};
use tollgate_core::model::calendar::StatedCalendar;
use tollgate_core::model::catalog::{Allowance, Limit, OnUnavailable};
use tollgate_core::protocol::admin::Item;
use tollgate_core::protocol::command::{
    Command, Entry, OpenSession, OpenSessionReply, Position, Reply,
};
use tollgate_core::protocol::message::{Lease, LeaseLine, SlotLease, SlotOutcome};
use tollgate_core::quota::issuer::{Issuer, IssuerOutput};

/// Bytes that an entry of the log has for one command.
const COMMAND_BYTES: usize = 60 * 1024;

pub(crate) fn line(account: AccountId) -> LeaseLine {
    LeaseLine {
        account,
        lease_no: LeaseNo(1),
        carried: 0,
        want_total: 5,
        need_total: 5,
        surrendered_total: 0,
        demand: 0,
        closing: false,
    }
}

pub(crate) fn lease(boot: u64, epoch: u64, lines: Vec<LeaseLine>) -> Lease {
    let slots = vec![SlotLease {
        slot: slot(),
        epoch: Epoch(epoch),
        lines,
    }];
    Lease {
        boot: Boot(boot),
        slots,
    }
}

pub(crate) fn positions(issuer: &mut Issuer) -> Vec<Position> {
    let mut positions = Vec::new();
    while let Some(output) = issuer.poll() {
        if let IssuerOutput::Propose(position) = output {
            positions.push(position);
        }
    }
    positions
}

/// The catalog of 500 licenses with a quota each, and what an edge asks of all.
fn long_names() -> (Ledger, Vec<LeaseLine>) {
    licensed(500)
}

/// The same of any number of licenses.
fn licensed(count: usize) -> (Ledger, Vec<LeaseLine>) {
    let names: Vec<String> = (0..count).map(|n| format!("{n:0>64}")).collect();
    let license = |id: &String| Item::License {
        id: name(id),
        customer: name("acme"),
        plan: name("plan"),
        version: None,
        status: None,
        calendar: StatedCalendar::default(),
        on_switch: None,
    };
    let calls = Limit {
        name: name("calls"),
        meter: name("requests"),
        per: Per::License,
        allowance: Allowance::balance(1000),
        on_unavailable: OnUnavailable::Deny,
    };
    let plan = Item::Plan {
        id: name("plan"),
        limits: vec![calls],
    };
    let mut items = vec![
        plan,
        Item::Customer {
            id: name("acme"),
            calendar: StatedCalendar::default(),
        },
    ];
    items.extend(names.iter().map(license));
    let text = |id| format!("live/acme/{id}/license/calls/open");
    let lines = names
        .iter()
        .map(|id| line(AccountId::parse(&text(id)).unwrap()))
        .collect();
    (opened(apply(items)), lines)
}

#[test]
fn what_the_log_brings_an_edge_is_told_together() {
    let (mut ledger, lines) = long_names();
    let mut issuer = Issuer::new(NodeId(1), Boot(1));
    let accounts = lines.len();
    issuer.handle_lease(Mono(1000), &ledger, &lease(2, 2, lines));
    let positions = positions(&mut issuer).into_iter().map(Command::Position);
    let entry = Entry {
        time: ledger.time(),
        commands: positions.collect(),
    };
    ledger.apply(ledger.index() + 1, &entry);
    // One call serves 256 of the accounts.
    issuer.handle_applied(Mono(1010), &ledger);
    issuer.handle_applied(Mono(1010), &ledger);
    let told: Vec<IssuerOutput> = std::iter::from_fn(|| issuer.poll()).collect();
    let [IssuerOutput::Answer(news)] = &told[..] else {
        panic!("{} messages", told.len())
    };
    let SlotOutcome::Lines { lines, .. } = &news.slots[0].outcome else {
        panic!("{news:?}")
    };
    assert_eq!(lines.len(), accounts);
    assert!(lines.iter().all(|line| line.granted_total == 5));
}

#[test]
fn positions_of_long_names_fit_entries_and_none_is_left_out() {
    let (ledger, lines) = long_names();
    let accounts = lines.len();
    let mut issuer = Issuer::new(NodeId(1), Boot(1));
    issuer.handle_lease(Mono(1000), &ledger, &lease(2, 2, lines));
    let positions = positions(&mut issuer);
    let mut seen = BTreeSet::new();
    for position in &positions {
        let bytes: usize = position
            .lines
            .iter()
            .map(|line| line.account.as_str().len() + 2 + 9 + 9)
            .sum();
        assert!(bytes < COMMAND_BYTES, "{bytes}");
        for line in &position.lines {
            assert!(seen.insert(line.account.clone()), "{}", line.account);
        }
    }
    assert_eq!(seen.len(), accounts);
    assert!(positions.len() > 1, "else this tests nothing");
}

#[test]
fn a_request_from_the_future_is_held_for_a_while_and_crowds_nobody_out() {
    let ledger = opened(catalog(&[("calls", 1000)]));
    let mut issuer = Issuer::new(NodeId(1), Boot(1));
    let ahead = |boot| lease(boot, u64::MAX, vec![line(account("calls"))]);
    assert!(
        issuer
            .handle_lease(Mono(1000), &ledger, &ahead(3))
            .is_none()
    );
    for _ in 0..100 {
        assert!(
            issuer
                .handle_lease(Mono(1000), &ledger, &ahead(2))
                .is_none()
        );
    }
    assert_eq!(
        issuer.counts().held_dropped,
        92,
        "8 of boot 2 and 1 of boot 3 are kept"
    );
    issuer.handle_applied(Mono(2999), &ledger);
    assert_eq!(issuer.counts().held_dropped, 92);
    issuer.handle_applied(Mono(3000), &ledger);
    assert_eq!(issuer.counts().held_dropped, 101);
    assert!(issuer.poll().is_none(), "and nothing came of it");
}

/// How many edges, and how many accounts, are many here.
const MANY: usize = 100;

/// [`MANY`] edges that have two units each of the accounts that `of` names for the edge, out of
/// [`MANY`], and what they say to have them.
fn many_edges(of: fn(usize) -> Range<usize>) -> (Ledger, Issuer, Vec<Lease>) {
    let (mut ledger, lines) = licensed(MANY);
    let tell = |ledger: &mut Ledger, commands| {
        let time = ledger.time();
        ledger.apply(ledger.index() + 1, &Entry { time, commands })
    };
    let open = |edge| {
        Command::OpenSession(OpenSession {
            session: None,
            nonce: Nonce(1),
            identity: name(&format!("edge-{edge}")),
            incarnation: Incarnation(1),
        })
    };
    let replies = tell(&mut ledger, (0..MANY).map(open).collect());
    let ask = |(edge, reply)| {
        let Reply::OpenSession(OpenSessionReply::Opened { boot, .. }) = reply else {
            panic!("{reply:?}")
        };
        let mut lines = lines[of(edge)].to_vec();
        for line in &mut lines {
            (line.want_total, line.need_total) = (2, 2);
        }
        lease(boot.0, 2, lines)
    };
    let leases: Vec<Lease> = replies.into_iter().enumerate().map(ask).collect();
    let mut issuer = Issuer::new(NodeId(1), Boot(1));
    for lease in &leases {
        issuer.handle_lease(Mono(1000), &ledger, lease);
    }
    loop {
        let positions = positions(&mut issuer);
        if positions.is_empty() {
            break;
        }
        let commands = positions.into_iter().map(Command::Position);
        tell(&mut ledger, commands.collect());
        issuer.handle_applied(Mono(1001), &ledger);
    }
    (ledger, issuer, leases)
}

/// What an edge says that hands in both units of each account.
fn hand_in(mut lease: Lease, closing: bool) -> Lease {
    for line in &mut lease.slots[0].lines {
        line.surrendered_total = 2;
        line.closing = closing;
    }
    lease
}

#[test]
fn an_edge_that_hands_in_costs_no_look_at_all_others() {
    let (ledger, mut issuer, leases) = many_edges(|_| 0..MANY);
    for lease in leases {
        issuer.handle_lease(Mono(1002), &ledger, &hand_in(lease, false));
    }
    let units = 2 * MANY * MANY;
    assert!(issuer.pooled() >= units as u64, "all came back");
    assert_eq!(issuer.counts().looked_at, 0);
}

#[test]
fn upkeep_costs_what_is_kept_and_not_edges_times_accounts() {
    let (ledger, mut issuer, leases) = many_edges(|edge| edge..edge + 1);
    for lease in leases {
        issuer.handle_lease(Mono(1002), &ledger, &hand_in(lease, true));
    }
    issuer.handle_timeout(Mono(1003), &ledger);
    // Of each edge: what it carries, its last word, and the slot's number.
    assert_eq!(issuer.counts().looked_at, 3 * MANY as u64);
}

#[test]
fn accounts_that_nobody_uses_do_not_hold_up_the_return_of_a_pool() {
    let (mut ledger, mut lines) = licensed(20 * MANY);
    let used = lines.split_off(lines.len() - 1);
    let mut issuer = Issuer::new(NodeId(1), Boot(1));
    for mut line in lines {
        (line.want_total, line.need_total, line.closing) = (0, 0, true);
        issuer.handle_lease(Mono(1000), &ledger, &lease(2, 2, vec![line]));
    }
    let mut used = lease(3, 2, used);
    issuer.handle_lease(Mono(1000), &ledger, &used);
    let commands = positions(&mut issuer).into_iter().map(Command::Position);
    let (time, commands) = (ledger.time(), commands.collect());
    ledger.apply(ledger.index() + 1, &Entry { time, commands });
    assert_eq!(issuer.accounts().count(), 20 * MANY);
    for _ in 0..MANY {
        issuer.handle_timeout(Mono(1001), &ledger);
    }
    // Again and again: once a round over all accounts may just be there.
    for unit in 1..=3 {
        let now = Mono(unit * 60_000);
        used.slots[0].lines[0].surrendered_total = unit;
        issuer.handle_lease(now, &ledger, &used);
        assert_eq!(issuer.pooled(), 1);
        issuer.handle_timeout(now.plus_ms(10_000), &ledger);
        assert_eq!(issuer.pooled(), 0, "it was idle for ten seconds");
    }
    assert_eq!(issuer.accounts().count(), 20 * MANY, "no book is forgotten");
}

/// The edges that are asked for units of a quota with this window, when all of them are stranded.
/// Edge 3 speaks protocol 1.
fn recalled_from(window: tollgate_core::model::window::Window) -> BTreeSet<u64> {
    use tollgate_core::model::catalog::{Overage, Quota};
    use tollgate_core::protocol::admin::Change;
    use tollgate_core::protocol::command::{Assign, PositionLine};
    let (mut ledger, _) = licensed(1);
    let Command::Admin(mut raise) = apply(Vec::new()) else {
        unreachable!()
    };
    raise.change = Change::RaiseClusterVersion { to: 2 };
    let (units, overage) = (7, Overage::Reject);
    let limits = vec![Limit {
        name: name("scarce"),
        meter: name("requests"),
        per: Per::Customer,
        allowance: Allowance::Quota(Quota {
            units,
            window,
            overage,
        }),
        on_unavailable: OnUnavailable::Deny,
    }];
    let time = tollgate_core::base::time::LedgerTime(1_800_000_000_000);
    let window = tollgate_core::model::calendar::Calendar::default().window(window, time);
    let account = account("scarce").in_window(window.unwrap());
    let commands = vec![
        Command::Admin(raise),
        apply(vec![Item::Plan {
            id: name("plan"),
            limits,
        }]),
        Command::Position(Position {
            slot: slot(),
            epoch: Epoch(2),
            lines: vec![PositionLine {
                account: account.clone(),
                acquired_total: units,
                returned_total: 0,
            }],
        }),
        Command::Assign(Assign {
            slots: vec![(slot(), Epoch(2))],
            node: NodeId(1),
            boot: Boot(1),
        }),
    ];
    ledger.apply(ledger.index() + 1, &Entry { time, commands });
    let mut issuer = Issuer::new(NodeId(1), Boot(1));
    [2, 3, 4]
        .into_iter()
        .for_each(|boot| issuer.handle_connected(Boot(boot)));
    issuer.handle_outdated(Boot(3));
    issuer.handle_lease(Mono(1000), &ledger, &lease(2, 3, vec![line(account)]));
    let recalls = std::iter::from_fn(|| issuer.poll()).filter_map(|output| match output {
        IssuerOutput::Recall { to, .. } => Some(to.0),
        _ => None,
    });
    recalls.collect()
}

#[test]
fn an_old_edge_gets_no_recall_that_it_cannot_decode() {
    use tollgate_core::model::window::Window;
    assert_eq!(recalled_from(Window::Month), [3, 4].into());
    assert_eq!(recalled_from(Window::Year), [4].into());
}
