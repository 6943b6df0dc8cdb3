//! Tests an issuer that sees more IP addresses than it can track individually.

use crate::shares::issuer::{ACME, Issuer, LONG_MS, account};
use tollgate_core::base::ids::{AskNo, Slot};
use tollgate_core::base::time::Received;
use tollgate_core::model::rate::Rate;
use tollgate_core::model::share::Bound;
use tollgate_core::protocol::command::LINES_MAX;
use tollgate_core::protocol::message::{Ask, Demand, SharesOutcome, SlotDemand};
use tollgate_core::shares::divider::{CALLERS_MAX, CUSTOMER_CALLERS_MAX};

const BURST: u64 = 5;

fn issuer() -> Issuer {
    let rate = Rate::per_hour(60).unwrap();
    Issuer::new(1, Bound::Rate { rate, burst: BURST })
}

impl Issuer {
    /// Its edge asks.
    fn hear(&mut self, asks: Vec<Ask>) {
        let (slot, edge) = (Slot::of(ACME), self.edges[0]);
        let part = SlotDemand {
            slot,
            epoch: self.ledger.route(slot).epoch,
            rejoin: None,
            lines: Vec::new(),
            asks,
            unused: Vec::new(),
        };
        let demand = Demand {
            boot: edge,
            slots: vec![part],
        };
        self.with(|divider, now, view| {
            divider.handle_keepalive(Received(now), view, edge, now.0);
            divider.handle_demand(now, view, &demand);
        });
    }

    /// One check of each of these addresses of a customer in the slot; answers how many passed.
    fn ask(&mut self, customer: &str, addresses: std::ops::Range<u32>) -> usize {
        let asks = addresses.map(|address| Ask {
            number: AskNo(address.into()),
            account: account(customer, address),
            cost: 1,
            waited_ms: 0,
        });
        let asks: Vec<Ask> = asks.collect();
        let mut passed = 0;
        for asks in asks.chunks(LINES_MAX) {
            self.hear(asks.to_vec());
            while let Some(shares) = self.divider.poll() {
                for part in shares.slots {
                    let SharesOutcome::Lines(lines) = part.outcome else {
                        panic!("{:?}", part.outcome)
                    };
                    let served = lines.answers.iter().filter(|a| a.retry_ms.is_none());
                    passed += served.count();
                }
            }
        }
        passed
    }
}

#[test]
fn a_flood_of_addresses_has_room_up_to_a_bound_and_leaves_other_customers_theirs() {
    let room = u32::try_from(CUSTOMER_CALLERS_MAX).unwrap();
    let mut issuer = issuer();
    let burst = usize::try_from(BURST).unwrap();
    assert_eq!(issuer.ask(ACME, 0..room), CUSTOMER_CALLERS_MAX, "its own");
    assert_eq!(issuer.divider.accounts(), CUSTOMER_CALLERS_MAX);
    let late = room..room + 5000;
    assert_eq!(issuer.ask(ACME, late.clone()), burst);
    assert_eq!(
        issuer.divider.accounts(),
        CUSTOMER_CALLERS_MAX + 1,
        "common"
    );
    assert_eq!(issuer.divider.counts().crowded, 5000);
    // Who is known keeps what is its own.
    assert_eq!(issuer.ask(ACME, 0..100), 100);
    // Neighbours fill the issuer, each up to the same bound.
    let neighbours = (0..).map(|number| format!("c{number}"));
    let mut neighbours = neighbours.filter(|name| Slot::of(name) == Slot::of(ACME));
    for neighbour in neighbours
        .by_ref()
        .take(CALLERS_MAX / CUSTOMER_CALLERS_MAX - 1)
    {
        assert_eq!(issuer.ask(&neighbour, 0..room), CUSTOMER_CALLERS_MAX);
    }
    assert_eq!(issuer.ask(&neighbours.next().unwrap(), 0..100), burst);
    assert_eq!(issuer.divider.accounts(), CALLERS_MAX + 2);
    issuer.wait(5 * LONG_MS);
    assert_eq!(issuer.divider.accounts(), 0);
    assert_eq!(issuer.ask(ACME, late), 5000, "there is room again");
}

#[test]
fn who_finds_room_later_has_not_a_second_burst() {
    let room = u32::try_from(CUSTOMER_CALLERS_MAX).unwrap();
    let mut issuer = issuer();
    issuer.ask(ACME, 0..room);
    // One presses on while others go: it has the common burst, then what its own bucket gets from
    // then on.
    let one = |issuer: &mut Issuer| {
        let asks = (0..BURST).map(|_| issuer.ask(ACME, room..room + 1));
        asks.sum::<usize>()
    };
    let burst = usize::try_from(BURST).unwrap();
    assert_eq!(one(&mut issuer), burst);
    issuer.wait(LONG_MS);
    let accounts = issuer.divider.accounts();
    assert_eq!(accounts, 1, "the common one, which is not full yet");
    assert!(one(&mut issuer) <= 3, "60 an hour, two minutes later");
}

/// Asks one after the other, until one is refused; answers how many passed.
fn use_up(issuer: &mut Issuer, address: u32) -> u64 {
    let passing = (0..).take_while(|_| issuer.ask(ACME, address..address + 1) == 1);
    passing.count() as u64
}

#[test]
fn each_address_has_after_a_move_what_it_had_before() {
    let mut issuer = issuer();
    assert_eq!(issuer.ask(ACME, 0..9000), 9000);
    assert_eq!(use_up(&mut issuer, 0), BURST - 1);
    issuer.move_slot(issuer.bound, 0);
    let left = [0, 8999, 9000].map(|address| use_up(&mut issuer, address));
    assert_eq!(left, [0, BURST - 1, BURST]);
}

#[test]
fn whose_bucket_was_not_handed_over_has_no_second_burst_from_the_common_one() {
    let room = u32::try_from(CUSTOMER_CALLERS_MAX).unwrap();
    let mut issuer = issuer();
    issuer.ask(ACME, 0..room + 1);
    assert_eq!(use_up(&mut issuer, room - 1), BURST - 1);
    issuer.move_slot(issuer.bound, 1);
    issuer.ask(ACME, 2 * room..3 * room - 1000);
    // These fill the room, and take too much to have anything of the common bucket.
    let costly = |address: u32| Ask {
        number: AskNo(address.into()),
        account: account(ACME, address),
        cost: BURST,
        waited_ms: 0,
    };
    issuer.hear((4 * room..4 * room + 1000).map(costly).collect());
    while issuer.divider.poll().is_some() {}
    assert_eq!(use_up(&mut issuer, room - 1), 0);
}

#[test]
fn a_limit_that_is_lowered_during_a_move_and_raised_again_brings_no_second_burst() {
    let of = |burst| Bound::Rate {
        rate: Rate::per_hour(60).unwrap(),
        burst,
    };
    let mut issuer = Issuer::new(1, of(100));
    assert_eq!(use_up(&mut issuer, 0), 100);
    issuer.move_slot(of(1), 0);
    issuer.wait(2 * LONG_MS);
    issuer.bound = of(100);
    assert!(use_up(&mut issuer, 0) <= 4, "one a minute");
}

#[test]
fn an_account_that_has_no_limit_during_a_move_costs_others_nothing_and_gains_nothing() {
    let mut issuer = issuer();
    assert_eq!(use_up(&mut issuer, 0), BURST);
    issuer.suspended = Some(account(ACME, 0));
    issuer.move_slot(issuer.bound, 0);
    issuer.suspended = None;
    assert_eq!(
        [0, 1].map(|address| use_up(&mut issuer, address)),
        [0, BURST]
    );
}
