//! Requests that hold something after they are admitted: a permit, or the units of a reservation.
//!
//! A reservation that costs less returns the rest. One that expires counts in full, because the work
//! may have been done. If the edge crashes, its reservations are lost and their units stay outstanding.

use super::check::{Check, Purpose};
use super::edge::Leaving;
use super::shares::Permit;
use super::situations::Situation;
use super::world::{Event, World};
use std::task::Waker;
use tollgate_core::base::ids::{AskNo, Boot};
use tollgate_core::base::time::Mono;
use tollgate_edge::{InFlight, ReservationId};

/// How long the requests last with which the end of a run uses permits. All must run at once.
const PROBE_LASTS_MS: u64 = 3000;

/// What an edge has handed to an admitted request.
pub(super) enum Holds {
    Nothing,
    Permit(Box<InFlight>),
    Reservation(ReservationId),
}

/// A request that is running.
pub(super) struct Request {
    check: Check,
    holds: Holds,
    /// The observer's numbers of the accounts of its quotas.
    accounts: Vec<usize>,
    /// When its units of the rate count.
    passed_at: u64,
    /// The earliest date that its usage can get.
    earliest_date: u64,
    pub(super) permit: Option<Permit>,
    /// Its reservation cannot expire before this time.
    until: Mono,
    /// The epoch of its customer's slot when it began.
    epoch: u64,
}

impl Request {
    /// True if its application must wait for it before a graceful shutdown.
    pub(super) fn has_permit(&self) -> bool {
        matches!(self.holds, Holds::Permit(_))
    }
}

impl World {
    /// Starts an admitted request. A reservation's client settles it in time, too late or never.
    pub(super) fn begin_request(
        &mut self,
        number: usize,
        check: &Check,
        holds: Holds,
        accounts: Vec<usize>,
        grants: &[(Boot, AskNo)],
    ) {
        let (passed_at, permit) = self.use_of_shares(number, check, grants);
        let (rng, edge) = (&mut self.random.reservations, &mut self.edges[number]);
        let end = match holds {
            Holds::Nothing => None,
            Holds::Permit(_) if !self.scenario.is_judged => {
                let lasts_ms = self.scenario.shares.lasts_ms;
                Some((rng.between(lasts_ms / 2, lasts_ms * 3 / 2), 0))
            }
            Holds::Permit(_) if check.purpose == Purpose::Shares => Some((PROBE_LASTS_MS, 0)),
            Holds::Permit(_) => Some((rng.between(1, self.scenario.shares.lasts_ms), 0)),
            Holds::Reservation(_) => {
                let used = match rng.below(5) {
                    0 => None,
                    1 => Some(0),
                    2 => Some(check.cost),
                    _ => Some(rng.between(0, check.cost)),
                };
                Some(rng.between(10, check.ttl_ms * 5 / 4)).zip(used)
            }
        };
        if !matches!(holds, Holds::Reservation(_)) {
            let owner = self.scenario.shares.owner(check);
            self.watch.pass(passed_at, owner, check.wants.rate);
        }
        if matches!(holds, Holds::Nothing) {
            return;
        }
        let request = Request {
            check: *check,
            holds,
            accounts,
            passed_at,
            earliest_date: self.truth.earliest_date(self.now),
            permit,
            until: edge.mono(self.now).plus_ms(check.ttl_ms),
            epoch: self.epochs[check.customer],
        };
        edge.requests.insert(check.number, request);
        if let Some((lasts_ms, used)) = end {
            let (edge, check) = (number, check.number);
            self.at(lasts_ms, Event::RequestEnds { edge, check, used });
        }
    }

    /// Ends a request, unless it has expired or its edge has crashed. A reservation comes to `used`.
    pub(super) fn end_request(&mut self, number: usize, check: u64, used: u64) {
        let edge = &mut self.edges[number];
        let (Some(request), Some(process)) = (edge.requests.remove(&check), edge.at(self.now))
        else {
            return;
        };
        if let Holds::Reservation(id) = request.holds {
            let costs = request.check.named_costs(&self.scenario, used);
            let handle = process.with(Clone::clone);
            let settled = process.poll(
                &mut Box::pin(handle.settle_costs(id, &costs)),
                Waker::noop(),
            );
            if !matches!(settled, Ok(Ok(_))) {
                let text = format!(
                    "e{number} answers {settled:?} to settling {:?}",
                    request.check
                );
                self.truth.fail("I10 reservations", None, text);
            }
            self.note_settled(number, &request, used);
        } else if let Holds::Permit(permit) = request.holds {
            process.with(|_| drop(permit));
        }
        self.run_edge(number);
    }

    /// Finds the reservations that an edge has ended by itself. They count in full.
    pub(super) fn find_expired_reservations(&mut self, number: usize) {
        let edge = &mut self.edges[number];
        let (mono, is_closing) = (edge.mono(self.now), edge.leaving == Leaving::Closing);
        let Some(process) = &edge.process else { return };
        let has_ended = |(_, request): &(&u64, &Request)| {
            matches!(request.holds, Holds::Reservation(id) if (is_closing || mono >= request.until)
                && process.with(|edge| edge.environment_of(id).is_none()))
        };
        let ended: Vec<u64> = (edge
            .requests
            .iter()
            .filter(has_ended)
            .map(|(check, _)| *check))
        .collect();
        for check in ended {
            if let Some(request) = self.edges[number].requests.remove(&check) {
                self.note_settled(number, &request, request.check.cost);
                self.reach(Situation::ReservationExpired);
            }
        }
    }

    fn note_settled(&mut self, number: usize, request: &Request, used: u64) {
        let (check, now) = (&request.check, self.now);
        self.edges[number].seen.used_at = now;
        (self.truth).meter(
            number,
            check.customer,
            check.costs(&self.scenario, used),
            request.earliest_date,
        );
        (self.watch).pass(
            request.passed_at,
            self.scenario.shares.owner(check),
            check.wants.rate.min(used),
        );
        let [held, used] = [check.cost, used].map(|cost| check.charges(&self.scenario, cost));
        for ((of, (_, held)), (_, used)) in request.accounts.iter().zip(held).zip(used) {
            self.truth.settle(number, *of, (held, used), now);
            if self.truth.has_ended(*of, now) {
                self.reach(Situation::ReservationAcrossWindow);
            }
        }
        if self.epochs[check.customer] != request.epoch {
            self.reach(Situation::ReservationAcrossTakeover);
        }
    }

    /// Ends the requests of an edge whose process has ended. What they came to is never known.
    pub(super) fn lose_requests(&mut self, number: usize) {
        for request in std::mem::take(&mut self.edges[number].requests).into_values() {
            if let Holds::Reservation(_) = request.holds {
                self.reach(Situation::ReservationLost);
                let held = request.check.charges(&self.scenario, request.check.cost);
                for (of, (_, units)) in request.accounts.iter().zip(held) {
                    let account = self.truth.account(*of);
                    *(self.truth.naive.refunds.unreported.entry(account)).or_default() += units;
                }
            }
        }
    }
}
