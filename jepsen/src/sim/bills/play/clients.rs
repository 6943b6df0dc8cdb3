//! The steps that clients take: checks, reservations and reports.

use super::administrator::{KEYS, USERS};
use super::{EDGES, Player};
use crate::sim::bills::model::{Caller, DAY, Event, HOUR, MINUTE, Meter, Source, Time, Usage};
use std::time::Duration;
use tollgate_core::base::time::LedgerTime;
use tollgate_core::model::account::Environment;
use tollgate_core::protocol::relay::{RelayAnswer, ReservationAction};
use tollgate_edge::{Call, Reason, Request, ReservationId, ReserveOptions};

const RESERVATION_TTL: u64 = 15 * MINUTE;

pub(super) struct Reservation {
    pub(super) edge: usize,
    id: ReservationId,
    usage: Usage,
}

impl Player {
    pub(super) fn choose_caller(&mut self) {
        let key = self.rng.pick(&[0, 0, 0, 0, 0, 1, 1, 1, 1, 2]);
        self.customer.caller = Caller {
            license: self.rng.index(self.customer.keys.len()),
            key,
            is_test: KEYS[key] == Environment::Test,
            user: self.rng.index(USERS as usize),
            route: self.rng.pick(&["search", "export"]),
        };
    }

    fn draw_usage(&mut self, source: Source) -> Usage {
        let most = self.rng.pick(&[2, 20, 60]);
        let meters: &[Meter] = &["requests", "tokens"][..=self.rng.index(2)];
        Usage {
            caller: self.customer.caller,
            costs: meters
                .iter()
                .map(|it| (*it, self.rng.between(1, most)))
                .collect(),
            admitted: self.now(),
            source,
        }
    }

    /// Makes the request of some usage at an edge, and waits for the answer.
    pub(super) fn call<T: 'static>(
        &mut self,
        edge: usize,
        usage: &Usage,
        call: impl AsyncFnOnce(Call<'_>) -> T + 'static,
    ) -> T {
        let Usage { caller, costs, .. } = usage.clone();
        let credential = self.customer.keys[caller.license][caller.key].clone();
        let (path, user) = (format!("/{}", caller.route), format!("u{}", caller.user));
        self.cluster.world.checks += 1;
        self.cluster.wait(edge, async move |edge| {
            let mut request = Request::new(&credential);
            (request.method, request.path) = (Some("GET"), Some(path.as_str()));
            (request.user, request.costs) = (Some(user.as_str()), costs.as_slice());
            call(edge.on(&request)).await
        })
    }

    /// One caller makes some checks, whose usage races from both edges to the ledger.
    pub(super) fn check_repeatedly(&mut self) {
        for _ in 0..self.rng.between(1, 4) {
            let edge = self.rng.index(EDGES);
            self.cluster.run_for(self.rng.below(200));
            self.check(edge);
        }
    }

    /// Makes a check, or a report without an idempotency key.
    pub(super) fn check(&mut self, edge: usize) {
        let Some(source) = self.await_turn(edge) else {
            return;
        };
        let (usage, is_report) = (self.draw_usage(source), self.rng.chance(150));
        let decision = self.call(edge, &usage, async move |call| match is_report {
            true => call.record().await,
            false => call.check_or_wait().await,
        });
        if decision.is_allowed() {
            self.send(
                edge,
                Usage {
                    admitted: self.now(),
                    ..usage
                },
            );
        } else if decision.reason() == Reason::QuotaExceeded {
            self.insist(edge, usage);
        }
    }

    /// Makes a check that does not wait, and so has a known time even just before a boundary.
    pub(super) fn check_at_once(&mut self, edge: usize) {
        let mut usage = self.draw_usage(Source::Edge);
        usage.costs = vec![("requests", 1)];
        if self.call(edge, &usage, async |call| call.check().is_allowed()) {
            self.send(edge, usage);
        }
    }

    pub(super) fn reserve(&mut self) {
        let edge = self.connected_edge();
        self.await_news();
        let mut usage = self.draw_usage(Source::Edge);
        let mut options = ReserveOptions::default();
        options.ttl = Duration::from_millis(RESERVATION_TTL);
        if let (_, Some(id)) =
            self.call(edge, &usage, async move |call| call.reserve(options).await)
        {
            usage.admitted = self.now();
            self.remark(format!("edge {edge} reserves {:?}", usage.costs));
            self.reservations.push(Reservation { edge, id, usage });
        }
    }

    /// Settles a reservation at any edge for more or less than it holds, or releases it.
    pub(super) fn end_reservation(&mut self) {
        if self.reservations.is_empty() {
            return;
        }
        let number = self.rng.index(self.reservations.len());
        let Reservation {
            edge,
            id,
            mut usage,
        } = self.reservations.remove(number);
        for (_, units) in &mut usage.costs {
            *units = self.rng.below(*units * 3 / 2 + 2);
        }
        let costs = usage
            .costs
            .iter()
            .map(|(meter, units)| ((*meter).to_owned(), *units));
        let mut action = ReservationAction::Settle {
            cost: None,
            costs: costs.collect(),
        };
        if self.rng.chance(100) {
            (action, usage.costs) = (ReservationAction::Release, Vec::new());
        }
        self.await_usage();
        self.await_news();
        let at = self.connected_edge();
        let answer = self.cluster.wait(at, async move |edge| {
            edge.act_on_reservation(id, action).await
        });
        assert!(
            matches!(answer, Some(RelayAnswer::Done { .. })),
            "a reservation ended with {answer:?}"
        );
        self.send(edge, usage);
        self.timing.forbid_racing();
    }

    /// Ends the reservations if one would expire by then. The last one may be left to expire.
    pub(super) fn end_reservations_by(&mut self, time: Time) {
        let expiry = |it: &Reservation| it.usage.admitted + RESERVATION_TTL;
        while let Some(expires) = self
            .reservations
            .first()
            .map(expiry)
            .filter(|it| it - 3 * MINUTE < time)
        {
            let expired = expires + MINUTE;
            let may_expire = self.reservations.len() == 1
                && expired < time
                && self.closing_near(expired).is_none();
            if may_expire && self.rng.chance(300) {
                let Reservation { edge, usage, .. } = self.reservations.remove(0);
                self.sleep_until(expired);
                self.remark("the reservation has expired".to_owned());
                self.send(edge, usage);
                self.await_usage();
            } else {
                self.end_reservation();
            }
        }
    }

    /// Sends a report with an idempotency key, which is often dated and sometimes repeated.
    pub(super) fn report(&mut self) {
        self.await_usage();
        self.await_news();
        let mut usage = self.draw_usage(Source::Report);
        let most = self.rng.pick(&[0, 20_000, HOUR, 2 * DAY, 34 * DAY]);
        usage.admitted -= self.rng.below(most);
        self.customer.model.pass_time(self.now());
        let date = self
            .customer
            .model
            .report_date(usage.caller.license, usage.admitted);
        if self.counts_kept_until(date) < self.now() {
            return;
        }
        let (time, sent) = ((most > 0).then_some(LedgerTime(usage.admitted)), self.now());
        let mut is_counted = false;
        for _ in 0..self.rng.between(1, 2) {
            let (edge, key) = (self.connected_edge(), format!("job-{sent}"));
            let answer = self.call(edge, &usage, async move |call| {
                call.report(Some(&key), time).await
            });
            is_counted |= answer
                .expect("a healthy cluster answers a report")
                .0
                .is_allowed();
        }
        if is_counted {
            self.record(self.now(), Event::Usage(usage));
        }
    }
}
