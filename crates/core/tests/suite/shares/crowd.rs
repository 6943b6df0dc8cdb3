//! Tests an issuer that sees very many IP addresses.

use crate::shares::issuer::{ACME, Issuer, LONG_MS, account};
use tollgate_core::base::ids::{AskNo, Slot};
use tollgate_core::base::time::Received;
use tollgate_core::model::rate::Rate;
use tollgate_core::model::share::Bound;
use tollgate_core::protocol::command::LINES_MAX;
use tollgate_core::protocol::message::{Ask, Demand, SharesOutcome, SlotDemand};
use tollgate_core::protocol::version::{CLUSTER_VERSION_4, CLUSTER_VERSION_5};
use tollgate_core::shares::divider::BARE_BUCKET_BYTES;

const BURST: u64 = 5;

fn issuer() -> Issuer {
    issuer_at(CLUSTER_VERSION_5)
}

fn issuer_at(version: u32) -> Issuer {
    let rate = Rate::per_hour(60).unwrap();
    Issuer::at_version(version, 1, Bound::Rate { rate, burst: BURST })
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
fn a_quiet_address_takes_no_more_than_the_budget_counts_and_is_forgotten_when_full() {
    const ADDRESSES: u32 = 200_000;
    let mut issuer = issuer();
    let heap = allocation_counter::measure(|| {
        assert_eq!(issuer.ask(ACME, 0..ADDRESSES), ADDRESSES as usize);
        issuer.wait(3000);
    });
    let each = heap.bytes_current.unsigned_abs() / u64::from(ADDRESSES);
    println!("a quiet address takes {each} B");
    assert!(each <= BARE_BUCKET_BYTES);
    let counted = |it: &Issuer| (it.divider.accounts(), it.divider.quiet_subjects());
    assert_eq!(counted(&issuer), (0, ADDRESSES as usize));
    issuer.wait(LONG_MS);
    assert_eq!(counted(&issuer), (0, 0));
    assert_eq!(issuer.divider.subject_fullness().bytes, 0);
}

/// Asks for one address after the other. Returns how many passed, and for how many there was no room.
fn flood(issuer: &mut Issuer, customer: &str, addresses: std::ops::Range<u32>) -> (usize, usize) {
    let passed = addresses.map(|it| issuer.ask(customer, it..it + 1)).sum();
    let no_room = std::iter::from_fn(|| issuer.divider.poll_no_room());
    (passed, no_room.map(|it| it.accounts.len()).sum())
}

#[test]
fn a_flood_has_half_of_the_budget_and_leaves_other_customers_theirs() {
    let mut issuer = issuer();
    (issuer.divider).set_subject_budget(2000 * BARE_BUCKET_BYTES);
    assert_eq!(flood(&mut issuer, ACME, 0..1200), (1000, 200));
    assert_eq!(issuer.divider.subject_fullness().percent, 100);
    assert_eq!(use_up(&mut issuer, 0), BURST - 1, "it is known");
    let mut neighbours = (0..).map(|number| format!("c{number}"));
    let neighbour = neighbours.find(|name| Slot::of(name) == Slot::of(ACME));
    assert_eq!(flood(&mut issuer, &neighbour.unwrap(), 0..500), (500, 0));
    issuer.wait(LONG_MS);
    assert_eq!(flood(&mut issuer, ACME, 1000..1200), (200, 0));
}

/// Asks one after the other, until one is refused; answers how many passed.
fn use_up(issuer: &mut Issuer, address: u32) -> u64 {
    let passing = (0..).take_while(|_| issuer.ask(ACME, address..address + 1) == 1);
    passing.count() as u64
}

#[test]
fn each_address_has_after_a_move_what_it_had_before() {
    for version in [CLUSTER_VERSION_4, CLUSTER_VERSION_5] {
        let mut issuer = issuer_at(version);
        assert_eq!(issuer.ask(ACME, 0..9000), 9000);
        assert_eq!(use_up(&mut issuer, 0), BURST - 1);
        issuer.move_slot(issuer.bound, 0);
        let left = [0, 8999, 9000].map(|address| use_up(&mut issuer, address));
        assert_eq!(left, [0, BURST - 1, BURST], "version {version}");
    }
}

#[test]
fn a_handover_that_lacks_a_part_brings_no_second_burst() {
    let mut issuer = issuer();
    issuer.ask(ACME, 0..5000);
    (0..20).for_each(|address| assert_eq!(use_up(&mut issuer, address), BURST - 1));
    issuer.move_slot(issuer.bound, 1);
    issuer.wait(10_000);
    (0..20).for_each(|address| assert_eq!(use_up(&mut issuer, address), 0));
}

#[test]
fn an_older_cluster_that_cannot_hand_bare_buckets_over_brings_no_second_burst() {
    let mut issuer = issuer_at(CLUSTER_VERSION_4);
    issuer.divider.set_subject_budget(1 << 20);
    assert_eq!(flood(&mut issuer, ACME, 0..1000), (1000, 0));
    assert_eq!(use_up(&mut issuer, 999), BURST - 1);
    assert!(issuer.divider.quiet_subjects() > 0);
    issuer.move_slot(issuer.bound, 0);
    assert_eq!(use_up(&mut issuer, 999), 0);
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
