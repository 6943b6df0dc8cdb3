//! Checks that an issuer acquires reserves ahead of time when many customers call for the first time.

use crate::protocol::issuer_bounds::{lease, line, positions};
use crate::protocol::orders::opened;
use crate::protocol::world::{apply, name};
use tollgate_core::account::{AccountId, Environment, Per};
use tollgate_core::admin::Item;
use tollgate_core::calendar::StatedCalendar;
use tollgate_core::catalog::{Allowance, Limit, OnUnavailable, PepperId, SecretMac};
use tollgate_core::command::{Command, Entry};
use tollgate_core::ids::{Boot, NodeId};
use tollgate_core::issuer::Issuer;
use tollgate_core::ledger::Ledger;
use tollgate_core::message::{LeaseState, SlotOutcome};
use tollgate_core::time::Mono;

const LICENSES: usize = 100;

fn account(license: usize) -> AccountId {
    AccountId::parse(&format!("live/acme/l{license}/license/calls/open")).unwrap()
}

/// A ledger with a key and a quota of a million for each license.
fn ledger() -> Ledger {
    let limits = vec![Limit {
        name: name("calls"),
        meter: name("requests"),
        per: Per::License,
        allowance: Allowance::balance(1_000_000),
        on_unavailable: OnUnavailable::Deny,
    }];
    let (id, calendar) = (name("plan"), StatedCalendar::default);
    let mut items = vec![Item::Plan { id, limits }];
    items.push(Item::Customer {
        id: name("acme"),
        calendar: calendar(),
    });
    for number in 0..LICENSES {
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
                hmac: [u8::try_from(number).unwrap(); 32],
                pepper: PepperId(1),
            }),
        });
    }
    opened(apply(items))
}

/// Lets this many licenses ask for their first units. Returns the number of accounts that have
/// outstanding units afterwards, and the immediate answer to the last license's first request.
fn after_first_leases(count: usize) -> (usize, LeaseState) {
    let (mut ledger, mut issuer) = (ledger(), Issuer::new(NodeId(1), Boot(1)));
    issuer.handle_connected(Boot(2));
    let lines = (0..count).map(account).map(line).collect();
    issuer.handle_lease(Mono(1000), &ledger, &lease(2, 2, lines));
    for step in 1..=10 {
        issuer.handle_timeout(Mono(1000 + step * 50), &ledger);
        let commands = positions(&mut issuer).into_iter().map(Command::Position);
        let (time, commands) = (ledger.time(), commands.collect());
        ledger.apply(ledger.index() + 1, &Entry { time, commands });
    }
    let rows = (0..LICENSES).filter_map(|license| ledger.account(&account(license)));
    let outstanding: Vec<_> = rows.map(|row| row.out).collect();
    assert!(outstanding.iter().all(|out| (1..=1000).contains(out)));
    let last = lease(2, 2, vec![line(account(LICENSES - 1))]);
    let answer = issuer.handle_lease(Mono(2000), &ledger, &last).unwrap();
    let SlotOutcome::Lines { lines, .. } = &answer.slots[0].outcome else {
        panic!("{answer:?}");
    };
    (outstanding.len(), lines[0].state)
}

#[test]
fn after_many_first_leases_the_other_customers_wait_for_no_commit() {
    assert_eq!(after_first_leases(40), (LICENSES, LeaseState::Granted));
}

#[test]
fn a_few_first_leases_acquire_nothing_for_other_customers() {
    assert_eq!(after_first_leases(5), (5, LeaseState::Pending));
}
