//! Simulates reservations: requests that hold units until their actual cost is known.
//!
//! Reserved units are neither free nor used. A reservation that costs less returns the rest. One
//! that expires counts in full, because the work may have been done. If the edge crashes, its
//! reservations are lost and their units stay outstanding.

use super::check::Waiting;
use super::network::Actor;
use super::situations::Situation;
use super::windows::Open;
use super::world::{Event, World};
use std::collections::BTreeMap;
use tollgate_core::base::time::Mono;
use tollgate_core::model::account::AccountId;

/// How often a check of the load only reserves, in runs where some do.
const RESERVES_PER_MILLE: u64 = 300;
/// How long a reservation stands.
const TTL_MS: [u64; 3] = [300, 2000, 8000];

/// A request under way.
struct Reservation {
    customer: usize,
    /// Only this limit of the customer, or all of them.
    only: Option<usize>,
    /// The most that it can cost.
    units: u64,
    held: Vec<Open>,
    until: Mono,
    /// Of its customer's slot when it began.
    epoch: u64,
}

/// Those of an edge's process.
#[derive(Default)]
pub(super) struct Reservations {
    last: u64,
    open: BTreeMap<u64, Reservation>,
}

impl Reservations {
    pub(super) fn is_empty(&self) -> bool {
        self.open.is_empty()
    }

    /// Accounts of which somebody holds units.
    pub(super) fn accounts(&self) -> impl Iterator<Item = &AccountId> {
        let held = self.open.values().flat_map(|reservation| &reservation.held);
        held.map(|open| &open.account)
    }
}

impl World {
    /// Whether the next check of the load reserves.
    pub(super) fn draw_reserving(&mut self) -> bool {
        self.scenario.reserves && self.random.reservations.chance(RESERVES_PER_MILLE)
    }

    /// A request was let in, and holds its units. Its client settles it in time, too late or never.
    pub(super) fn reserve(&mut self, number: usize, check: &Waiting, limits: &[Open]) {
        let rng = &mut self.random.reservations;
        let ttl_ms = rng.pick(&TTL_MS);
        let settles_in = rng.between(10, ttl_ms * 5 / 4);
        let used = match rng.below(5) {
            0 => None,
            1 => Some(0),
            2 => Some(check.cost),
            _ => Some(rng.between(0, check.cost)),
        };
        let epoch = self.epochs[check.customer];
        let edge = &mut self.edges[number];
        let reservation = Reservation {
            customer: check.customer,
            only: check.only,
            units: check.cost,
            held: limits.to_vec(),
            until: edge.mono(self.now).plus_ms(ttl_ms),
            epoch,
        };
        edge.reservations.last += 1;
        let reserved = edge.reservations.last;
        edge.reservations.open.insert(reserved, reservation);
        if let Some(used) = used {
            let settle = Event::Settle {
                edge: number,
                start: edge.start,
                reserved,
                used,
            };
            self.at(settles_in, settle);
        }
    }

    /// A client says what its request came to.
    pub(super) fn settle(&mut self, (number, start): (usize, u32), reserved: u64, used: u64) {
        if self.start_of(Actor::Edge(number)) != Some(start) {
            return;
        }
        // Too late: it has counted in full.
        let Some(reservation) = self.edges[number].reservations.open.remove(&reserved) else {
            return;
        };
        self.end_reservation(number, &reservation, (used, used));
        self.move_on(number);
    }

    /// Settles in full whatever should have been by now, or everything. Answers how many there were.
    pub(super) fn expire_reservations(&mut self, number: usize, all: bool) -> usize {
        let edge = &mut self.edges[number];
        let now = edge.mono(self.now);
        let (over, open) = std::mem::take(&mut edge.reservations.open)
            .into_iter()
            .partition(|(_, reservation)| all || reservation.until <= now);
        edge.reservations.open = open;
        let over: BTreeMap<u64, Reservation> = over;
        for reservation in over.values() {
            let units = reservation.units;
            let given_back = tollgate_core::planted::expired_reservation_given_back();
            let counted = if given_back { 0 } else { units };
            self.end_reservation(number, reservation, (units, counted));
            self.reach(Situation::ReservationExpired);
        }
        over.len()
    }

    /// It came to `used` units, and the edge counts as many.
    fn end_reservation(
        &mut self,
        number: usize,
        reservation: &Reservation,
        (used, counted): (u64, u64),
    ) {
        let time = self.edges[number].ledger_time(self.now);
        let Reservation { customer, only, .. } = *reservation;
        let costs = self.scenario.costs(only, used);
        self.truth.naive.meters.admit(number, customer, costs);
        let price = |cost| self.price(number, customer, self.scenario.costs(only, cost));
        let [held, used, counted] = [reservation.units, used, counted].map(price);
        for open in &reservation.held {
            open.cell.settle(held.of(open), counted.of(open));
            let units = (held.of(open), used.of(open));
            self.truth.settle(number, open.observed, units, self.now);
            if time >= open.cell.ends_at() {
                self.reach(Situation::ReservationAcrossWindow);
            }
        }
        if self.epochs[reservation.customer] != reservation.epoch {
            self.reach(Situation::ReservationAcrossTakeover);
        }
        self.count_usage(number, customer, &counted);
    }

    /// An edge's process is gone, and with it what its requests came to.
    pub(super) fn lose_reservations(&mut self, number: usize) {
        let lost = std::mem::take(&mut self.edges[number].reservations);
        if !lost.is_empty() {
            self.reach(Situation::ReservationLost);
        }
        for reservation in lost.open.values() {
            let costs = self.scenario.costs(reservation.only, reservation.units);
            let priced = self.price(number, reservation.customer, costs);
            for open in &reservation.held {
                let unreported = &mut self.truth.naive.refunds.unreported;
                *unreported.entry(open.account.clone()).or_default() += priced.of(open);
            }
        }
    }
}
