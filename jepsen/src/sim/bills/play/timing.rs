//! Lets time pass, and makes the player wait wherever the manual allows more than one bill.
//!
//! Usage may race other usage of the same caller, a change of the catalog, a boundary or a fault.
//! The player waits for usage to arrive before that of another caller, and for edges to hear of a
//! change before the next request. It waits for fixed times, and never looks into the product.

use super::Player;
use crate::sim::bills::model::{Caller, DAY, Event, HOUR, MINUTE, Source, Time, Usage, Window};

pub(super) const QUARTER: u64 = 15 * MINUTE;
/// A change reaches the connected edges within this time.
const NEWS_MS: u64 = 1200;
/// Usage reaches the ledger within this time, and a call is answered.
const ARRIVAL_MS: u64 = 2000;
/// The cluster is healthy again this long after a fault.
const RECOVERY_MS: u64 = 5000;
/// Edges are connected again this long after everything has slept.
const WAKING_MS: u64 = 1500;
/// A connected edge knows the cluster's time this well.
const CLOCK_ERROR_MS: u64 = 60;
const OUTAGE_MAX: u64 = 5 * DAY;
/// A history stops skipping time at this age, because empty statements are not listed for ever.
const AGE_MAX: u64 = 250 * DAY;

#[derive(Default)]
pub(super) struct Timing {
    in_flight: Vec<InFlight>,
    /// The caller whose further usage may race what is in flight.
    racer: Option<Caller>,
    /// When all usage will have arrived, all changes will be known, and all faults will be over.
    arrived_at: Time,
    heard_at: Time,
    healthy_at: Time,
    changed_at: Time,
    /// The times for which an expiry or a change was ever announced.
    deadlines: Vec<Time>,
}

/// Usage that may not have reached the ledger yet.
struct InFlight {
    edge: usize,
    since: Time,
    /// Its place in the history.
    place: usize,
    is_billed: bool,
}

impl Timing {
    pub(super) fn forbid_racing(&mut self) {
        self.racer = None;
    }

    /// Removes the usage that an edge has counted since a time, and returns its places in the history.
    pub(super) fn take_in_flight(&mut self, edge: usize, since: Time) -> Vec<usize> {
        let taken = self
            .in_flight
            .extract_if(.., |it| it.edge == edge && it.since >= since);
        taken.map(|it| it.place).collect()
    }
}

impl Player {
    fn run_until(&mut self, time: Time) {
        self.cluster.run_for(time.saturating_sub(self.now()));
    }

    /// The next moment at which the cluster is certainly healthy.
    fn healthy_at(&self) -> Time {
        self.now().max(self.timing.healthy_at)
    }

    pub(super) fn note_change(&mut self) {
        (self.timing.changed_at, self.timing.heard_at) = (self.now(), self.healthy_at() + NEWS_MS);
    }

    pub(super) fn note_fault(&mut self) {
        self.timing.healthy_at = self.now() + RECOVERY_MS;
        self.timing.arrived_at = self.healthy_at() + ARRIVAL_MS;
    }

    /// Notes usage that an edge has just counted.
    pub(super) fn send(&mut self, edge: usize, usage: Usage) {
        match &mut self.outage {
            Some(outage) if outage.edge == edge => {
                outage.backlog.push(usage);
                self.timing.arrived_at = self.healthy_at() + ARRIVAL_MS;
            }
            _ => self.send_since(edge, self.now(), usage),
        }
    }

    /// Notes that usage, which an edge counted at `since`, is on its way to the ledger.
    pub(super) fn send_since(&mut self, edge: usize, since: Time, usage: Usage) {
        let is_billed = !usage.caller.is_test && usage.costs.iter().any(|it| it.1 > 0);
        self.timing.in_flight.push(InFlight {
            edge,
            since,
            place: self.customer.history.len(),
            is_billed,
        });
        self.timing.racer = Some(usage.caller);
        self.timing.arrived_at = self.healthy_at() + ARRIVAL_MS;
        self.record(self.now(), Event::Usage(usage));
    }

    pub(super) fn await_usage(&mut self) {
        self.run_until(self.timing.arrived_at);
        self.customer.has_usage_arrived |= self.timing.in_flight.drain(..).any(|it| it.is_billed);
    }

    pub(super) fn await_recovery(&mut self) {
        self.run_until(self.timing.healthy_at);
    }

    /// Waits until the connected edges know the terms, and those will last for a call.
    pub(super) fn await_news(&mut self) {
        self.run_until(self.timing.heard_at);
        self.avoid_boundaries();
    }

    /// The kinds of windows that quotas have, each with the licenses that own one, or `None` for the customer.
    fn windows(&self) -> impl Iterator<Item = (Window, Option<usize>)> {
        let quotas = self
            .setup
            .quotas
            .iter()
            .filter(|it| it.window != Window::Open);
        quotas.flat_map(|quota| {
            let licenses = 0..self.customer.keys.len();
            licenses.map(|it| (quota.window, (quota.per != "customer").then_some(it)))
        })
    }

    /// True if an edge that knows the terms of `known_at` cannot tell when the period ends that runs at
    /// `time`. It divides usage that counts in no `billing_period` quota only by quarters of an hour.
    fn is_blurred(&self, known_at: Time, time: Time) -> bool {
        let caller = self.customer.caller;
        let quotas = self
            .customer
            .model
            .terms_at(known_at)
            .quotas(caller.license);
        let follows_period = |meter| {
            let mut own = quotas
                .iter()
                .filter(|it| it.route.is_none_or(|it| it == caller.route));
            own.any(|it| (it.meter, it.window) == (meter, Window::Period))
        };
        !self.period_end(time).is_multiple_of(QUARTER)
            && !["requests", "tokens"].into_iter().all(follows_period)
    }

    /// The first end of a window, or deadline, after a time.
    fn boundary_after(&self, time: Time) -> Time {
        let ends = self
            .windows()
            .map(|(window, owner)| self.customer.model.window(window, owner, time).1);
        let ends = ends.fold(self.period_end(time), Time::min);
        let deadlines = self.timing.deadlines.iter().copied();
        deadlines.filter(|it| *it > time).fold(ends, Time::min)
    }

    /// True if a fault could delay usage until after the next boundary.
    pub(super) fn is_boundary_ahead(&self) -> bool {
        self.boundary_after(self.now()) < self.now() + RECOVERY_MS + ARRIVAL_MS
    }

    /// Waits until it is certain on which side of every boundary a call and its usage will fall.
    pub(super) fn avoid_boundaries(&mut self) {
        let mut boundary = self.boundary_after(self.now() - NEWS_MS);
        while boundary <= self.healthy_at() + ARRIVAL_MS {
            self.run_until(
                match self.timing.deadlines.contains(&boundary)
                    || self.is_blurred(self.now(), boundary - 1)
                {
                    true => boundary.max(self.timing.healthy_at) + NEWS_MS,
                    false => boundary.max(self.timing.healthy_at) + CLOCK_ERROR_MS,
                },
            );
            boundary = self.boundary_after(boundary);
        }
    }

    /// Waits until the caller's next usage at an edge has a certain place in the order of arrival.
    /// Returns `None` if the edge is cut off, and its place or its window would be uncertain.
    pub(super) fn await_turn(&mut self, edge: usize) -> Option<Source> {
        let now = self.now();
        if let Some(outage) = self.outage.as_ref().filter(|it| it.edge == edge) {
            // The edge's clock drifts, and it orders its usage only by quarters of an hour.
            let error = ARRIVAL_MS + (now - outage.since) / 50;
            // It may also sum a quarter's requests. After a missed change, that can decide whether two
            // quotas include the same units or different ones.
            let may_be_summed = self.setup.quotas.len() == 1;
            let is_in_order = (outage.backlog.last()).is_none_or(|it| {
                (may_be_summed && it.caller == self.customer.caller)
                    || it.admitted + QUARTER + MINUTE < now
            });
            let margin = error + QUARTER;
            let is_blurred = self.is_blurred(outage.since, now - margin)
                && self.period_end(now - margin) < now + margin;
            // The edge has not heard of a year that a change of the anchor begins.
            let year = self.customer.model.window(Window::Year, None, outage.since);
            let is_year_unknown =
                self.setup.has(Window::Year) && year.1 <= now && year.1 - year.0 < 365 * DAY;
            let is_certain = is_in_order
                && !is_blurred
                && !is_year_unknown
                && self.boundary_after(now - error) > now + error;
            return is_certain.then_some(Source::CutOffEdge(outage.since));
        }
        self.await_news();
        // One edge reports a caller's usage in order. Between edges, only equal usage may race.
        let may_race = |it: &InFlight| {
            it.edge == edge
                || (self.timing.changed_at <= it.since
                    && self.boundary_after(it.since) > self.now())
        };
        if self.timing.racer != Some(self.customer.caller)
            || !self.timing.in_flight.iter().all(may_race)
        {
            self.await_usage();
            self.await_news();
        }
        Some(Source::Edge)
    }

    /// Draws a future time that is a multiple of `step`, and is often the end of the period.
    pub(super) fn draw_deadline(&mut self, step: u64) -> Time {
        // The clock of a cut-off edge may have dated its usage this far ahead.
        let drift = self
            .outage
            .as_ref()
            .map_or(0, |it| (self.now() - it.since) / 50);
        let deadline = match self.rng.pick(&[0, 0, MINUTE, DAY, 40 * DAY]) {
            0 => self.period_end(self.now()),
            most => self.healthy_at() + ARRIVAL_MS + drift + self.rng.below(most),
        };
        self.note_deadline(deadline.next_multiple_of(step))
    }

    /// Notes a time at which the terms change by themselves, and returns it.
    pub(super) fn note_deadline(&mut self, deadline: Time) -> Time {
        self.timing.deadlines.push(deadline);
        deadline
    }

    /// Until when the ledger keeps the counts of all windows from a time on.
    pub(super) fn counts_kept_until(&self, time: Time) -> Time {
        let reset = self.customer.model.terms_at(time).newest_account();
        let kept = |(window, owner)| {
            let (start, end) = self.customer.model.window(window, owner, time);
            let next_end = self.customer.model.window(window, owner, end).1;
            (2 * end - start.max(reset).min(end)).min(2 * next_end - end)
        };
        let windows = self.windows().filter(|it| !self.setup.keeps_counts(it.0));
        windows.map(kept).fold(time + 34 * DAY, Time::min)
    }

    /// The end of a grace time so close to `time` that a step could meet the closing of its period.
    pub(super) fn closing_near(&self, time: Time) -> Option<Time> {
        let closing = self.period_end(time - self.setup.grace - MINUTE) + self.setup.grace;
        (closing < time + 2 * MINUTE).then_some(closing)
    }

    /// Suspends all processes until a time, or a little longer if a period closes then.
    pub(super) fn sleep_until(&mut self, mut time: Time) {
        while let Some(closing) = self.closing_near(time) {
            time = closing + 2 * MINUTE;
        }
        let since = self.outage.as_ref().map(|it| it.since);
        if since.is_some_and(|it| time > self.counts_kept_until(it).min(it + OUTAGE_MAX)) {
            self.reconnect();
        }
        self.end_reservations_by(time);
        if time > self.now() {
            self.await_usage();
            self.await_news();
            self.cluster.sleep(time.saturating_sub(self.now()));
            self.cluster.run_for(WAKING_MS);
            self.note_change();
        }
    }

    pub(super) fn is_old(&self) -> bool {
        self.now() > self.began + AGE_MAX
    }

    pub(super) fn skip_time(&mut self) {
        let most = self.rng.pick(&[10 * MINUTE, 2 * HOUR, 2 * DAY, 12 * DAY]);
        let time = self.now() + self.rng.below(most);
        if !self.is_old() {
            self.sleep_until(time);
        }
    }

    /// Goes to shortly before a boundary. Either the following steps cross it, or checks on both sides do.
    pub(super) fn cross_boundary(&mut self) {
        let (now, end) = (self.now(), self.period_end(self.now()));
        let deadlines = self.timing.deadlines.iter().copied();
        let deadline = deadlines.filter(|it| *it > now).fold(end, Time::min);
        let boundary = self.rng.pick(&[self.boundary_after(now), deadline, end]);
        if self.is_old() {
            return;
        }
        let lead = self.rng.between(5000, 10_000);
        self.sleep_until(now.max(boundary - lead));
        if self.rng.chance(300) {
            self.reserve();
        }
        if self.rng.chance(500) {
            let edge = self.connected_edge();
            self.check(edge);
            let last = boundary - CLOCK_ERROR_MS - self.rng.below(300);
            let is_sharp = !self.is_blurred(self.now(), boundary - 1);
            if is_sharp && self.healthy_at() < last && self.boundary_after(self.now()) == boundary {
                self.run_until(last);
                self.check_at_once(edge);
                self.check(edge);
            }
        }
    }
}
