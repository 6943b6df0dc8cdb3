//! Checks that an issuer acquires reserves ahead of time when many customers call for the first time.

use crate::protocol::issuer_bounds::{lease, line, positions};
use crate::protocol::orders::opened;
use crate::protocol::world::{apply, name};
use tollgate_core::base::ids::{Boot, NodeId, Nonce};
use tollgate_core::base::time::Mono;
use tollgate_core::ledger::Ledger;
use tollgate_core::model::account::{AccountId, Environment, Per};
use tollgate_core::model::calendar::StatedCalendar;
use tollgate_core::model::catalog::{
    Allowance, Limit, OnUnavailable, Overage, PepperId, Quota, SecretMac,
};
use tollgate_core::model::window::Window;
use tollgate_core::protocol::admin::{ITEMS_MAX, Item};
use tollgate_core::protocol::command::{Assign, Command, Entry, OpenNode};
use tollgate_core::protocol::message::{LeaseState, SlotOutcome};
use tollgate_core::quota::issuer::Issuer;

const LICENSES: usize = 100;

fn account(ledger: &Ledger, license: usize) -> AccountId {
    let key = format!("k{license}");
    let (caller, _) = ledger.catalog().caller_of_key(&key, ledger.time()).unwrap();
    caller.limits[0].account.clone()
}

/// A ledger with a key and a quota of a million for each license.
fn ledger(window: Window) -> Ledger {
    ledger_of(window, LICENSES)
}

fn ledger_of(window: Window, licenses: usize) -> Ledger {
    let limits = vec![Limit {
        name: name("calls"),
        meter: name("requests"),
        per: Per::License,
        allowance: Allowance::Quota(Quota {
            units: 1_000_000,
            window,
            overage: Overage::Reject,
        }),
        on_unavailable: OnUnavailable::Deny,
    }];
    let (id, calendar) = (name("plan"), StatedCalendar::default);
    let mut items = vec![Item::Plan { id, limits }];
    items.push(Item::Customer {
        id: name("acme"),
        calendar: calendar(),
    });
    for number in 0..licenses {
        let license = name(&format!("l{number}"));
        items.push(Item::License {
            id: license.clone(),
            customer: name("acme"),
            plan: name("plan"),
            version: None,
            status: None,
            calendar: calendar(),
            on_switch: None,
        });
        items.push(Item::Key {
            id: name(&format!("k{number}")),
            license,
            environment: Environment::Live,
            mac: Some(SecretMac {
                hmac: std::array::from_fn(|at| number.to_le_bytes()[at % 4]),
                pepper: PepperId(1),
            }),
        });
    }
    let mut changes = items.chunks(ITEMS_MAX).map(|items| apply(items.to_vec()));
    let mut ledger = opened(changes.next().unwrap());
    changes.for_each(|change| commit(&mut ledger, vec![change]));
    ledger
}

fn commit(ledger: &mut Ledger, commands: Vec<Command>) {
    let time = ledger.time();
    ledger.apply(ledger.index() + 1, &Entry { time, commands });
}

fn commit_positions(ledger: &mut Ledger, issuer: &mut Issuer) {
    let commands = positions(issuer).into_iter().map(Command::Position);
    commit(ledger, commands.collect());
}

/// Lets this many licenses ask for their first units. Returns the number of accounts that have
/// outstanding units afterwards, and the immediate answer to the last license's first request.
fn after_first_leases(mut ledger: Ledger, count: usize) -> (usize, LeaseState) {
    let mut issuer = Issuer::new(NodeId(1), Boot(1));
    issuer.handle_connected(Boot(2));
    let lines = (0..count).map(|it| line(account(&ledger, it))).collect();
    issuer.handle_lease(Mono(1000), &ledger, &lease(2, 2, lines));
    for step in 1..=10 {
        issuer.handle_timeout(Mono(1000 + step * 50), &ledger);
        commit_positions(&mut ledger, &mut issuer);
    }
    let rows = issuer
        .accounts()
        .filter_map(|account| ledger.account(account));
    let outstanding: Vec<_> = rows.map(|row| row.out).collect();
    assert!(outstanding.iter().all(|out| (1..=1000).contains(out)));
    let last = lease(2, 2, vec![line(account(&ledger, LICENSES - 1))]);
    let answer = issuer.handle_lease(Mono(2000), &ledger, &last).unwrap();
    let SlotOutcome::Lines { lines, .. } = &answer.slots[0].outcome else {
        panic!("{answer:?}");
    };
    (outstanding.len(), lines[0].state)
}

#[test]
fn after_many_first_leases_the_other_customers_wait_for_no_commit() {
    assert_eq!(
        after_first_leases(ledger(Window::Month), 40),
        (LICENSES, LeaseState::Granted)
    );
}

#[test]
fn a_few_first_leases_acquire_nothing_for_other_customers() {
    assert_eq!(
        after_first_leases(ledger(Window::Month), 5),
        (5, LeaseState::Pending)
    );
}

#[test]
fn nothing_is_acquired_ahead_of_a_balance_or_a_short_window() {
    for window in [Window::Open, Window::Hour] {
        assert_eq!(
            after_first_leases(ledger(window), 40),
            (40, LeaseState::Pending)
        );
    }
}

#[test]
fn a_large_catalog_gets_reserves_as_far_as_its_slots_have_room() {
    let (books, _) = after_first_leases(ledger_of(Window::Month, 17_000), 40);
    assert_eq!(books, 112);
}

#[test]
fn the_reserves_of_a_lost_slot_are_returned_without_a_look_at_each_for_every_entry() {
    let (mut ledger, mut issuer) = (ledger(Window::Month), Issuer::new(NodeId(1), Boot(1)));
    issuer.handle_connected(Boot(2));
    let lines = (0..LICENSES).map(|it| line(account(&ledger, it))).collect();
    issuer.handle_lease(Mono(1000), &ledger, &lease(2, 2, lines));
    commit_positions(&mut ledger, &mut issuer);
    issuer.handle_applied(Mono(1001), &ledger);

    let (node, nonce) = (NodeId(2), Nonce(2));
    commit(
        &mut ledger,
        vec![Command::OpenNode(OpenNode { node, nonce })],
    );
    let slot = account(&ledger, 0).slot();
    let slots = vec![(slot, ledger.route(slot).epoch)];
    let boot = ledger.node_boot(node).unwrap();
    commit(
        &mut ledger,
        vec![Command::Assign(Assign { slots, node, boot })],
    );
    issuer.handle_applied(Mono(1002), &ledger);
    let lost = positions(&mut issuer);
    assert_eq!(lost.iter().flat_map(|it| &it.lines).count(), LICENSES);

    let before = issuer.counts().looked_at;
    (1..=10).for_each(|ms| issuer.handle_applied(Mono(1002 + ms), &ledger));
    assert_eq!(issuer.counts().looked_at - before, 10);

    issuer.handle_applied(Mono(1502), &ledger);
    assert_eq!(positions(&mut issuer), lost);
    commit(
        &mut ledger,
        lost.into_iter().map(Command::Position).collect(),
    );
    assert!(issuer.brings_back(Mono(1503)));
    issuer.handle_applied(Mono(1503), &ledger);
    assert!(!issuer.brings_back(Mono(1503)));
}

#[test]
fn a_node_that_stops_proposes_again_the_returns_that_were_dropped() {
    let (mut ledger, mut issuer) = (ledger(Window::Month), Issuer::new(NodeId(1), Boot(1)));
    let account = account(&ledger, 0);
    issuer.handle_connected(Boot(2));
    issuer.handle_lease(
        Mono(1000),
        &ledger,
        &lease(2, 2, vec![line(account.clone())]),
    );
    commit_positions(&mut ledger, &mut issuer);
    issuer.handle_applied(Mono(1001), &ledger);

    issuer.release(Mono(1002), &ledger, [account.slot()]);
    let dropped = positions(&mut issuer);
    assert!(dropped[0].lines[0].returned_total > 0);
    issuer.repeat_returns();
    assert_eq!(positions(&mut issuer), dropped);
}
