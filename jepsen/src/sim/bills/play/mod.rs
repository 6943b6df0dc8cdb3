//! Plays a random history on a [`Cluster`], and writes down what its actors did and were told.
//!
//! Units are divided in the order in which they reach the ledger. The player keeps that order
//! certain wherever it matters (see `timing.rs`), so a history has exactly one correct bill.

mod administrator;
mod calendars;
mod clients;
mod customer;
mod faults;
mod files;
mod refusals;
mod setup;
mod stories;
mod timing;

use super::model::{DAY, Event, MINUTE, NEW_YEAR, Terms, Time};
use crate::sim::Cluster;
use crate::sim::rng::Rng;
use crate::sim::scenario::Scenario;
pub(super) use customer::Customer;
use setup::{Setup, draw_calendar};
use std::collections::BTreeSet;

const EDGES: usize = 2;
const PLANS: usize = 3;
/// The least and the most steps of a history.
const LENGTH: (u64, u64) = (20, 90);

/// Something that can happen, and its weight in the draw.
type Step = (fn(&mut Player), usize);

const COMMON_STEPS: [Step; 5] = [
    (Player::resume, 3),
    (Player::check_repeatedly, 10),
    (Player::choose_caller, 3),
    (Player::skip_time, 3),
    (Player::cross_boundary, 3),
];

/// Each seed has only some of these, so that the others meet more often.
const OPTIONAL_STEPS: [Step; 25] = [
    (Player::convert, 1),
    (Player::switch_and_top_up, 2),
    (Player::override_and_switch, 1),
    (Player::turn_to_other_customer, 1),
    (Player::begin_period, 1),
    (Player::reserve, 4),
    (Player::end_reservation, 2),
    (Player::report, 4),
    (Player::switch_plan, 4),
    (Player::schedule, 2),
    (Player::edit_plan, 2),
    (Player::set_override, 2),
    (Player::set_status, 3),
    (Player::set_expiry, 1),
    (Player::add_license, 2),
    (Player::change_calendar, 2),
    (Player::change_seats, 2),
    (Player::add_credit, 3),
    (Player::void_credit, 1),
    (Player::correct, 1),
    (Player::close_early, 1),
    (Player::cut_or_reconnect, 2),
    (Player::miss_change, 1),
    (Player::kill_node, 1),
    (Player::restart_edge, 1),
];

pub(super) struct Player {
    pub(super) cluster: Cluster,
    pub(super) setup: Setup,
    /// The customer whom the next steps concern, and the one who waits.
    customer: Customer,
    other: Customer,
    /// Faults and other facts that the model does not need, for whoever reads the history.
    pub(super) remarks: Vec<(Time, String)>,
    rng: Rng,
    began: Time,
    /// True once a process has crashed, which can forfeit units.
    has_crashed: bool,
    /// The sizes that quotas have had.
    sizes: BTreeSet<u64>,
    reservations: Vec<clients::Reservation>,
    outage: Option<faults::Outage>,
    timing: timing::Timing,
}

impl Player {
    pub(super) fn new(seed: u64) -> Self {
        let mut rng = Rng::stream(seed, "bills");
        let setup = Setup::draw(&mut rng);
        let mut scenario = Scenario::scripted(EDGES);
        scenario.seed = seed;
        scenario.clocks.begin = NEW_YEAR + rng.between(100 * DAY, 465 * DAY);
        let [customer, other] =
            [0, 1].map(|it| Customer::new(it, draw_calendar(&mut rng), setup.grace));
        let began = scenario.clocks.begin;
        let mut cluster = Cluster::of(scenario, files::ROUTES);
        cluster.place([&*customer.id(), &*other.id()]);
        Self {
            began,
            cluster,
            customer,
            other,
            remarks: Vec::new(),
            rng,
            has_crashed: false,
            sizes: BTreeSet::new(),
            reservations: Vec::new(),
            outage: None,
            timing: timing::Timing::default(),
            setup,
        }
    }

    /// The customers that have signed up.
    pub(super) fn customers(&self) -> impl Iterator<Item = &Customer> {
        [&self.customer, &self.other]
            .into_iter()
            .filter(|it| !it.keys.is_empty())
    }

    /// Goes on with the other customer, once nothing of this one is under way.
    fn turn_to_other_customer(&mut self) {
        self.reconnect();
        self.end_reservations_by(Time::MAX);
        self.await_usage();
        std::mem::swap(&mut self.customer, &mut self.other);
        self.timing.forbid_racing();
        if self.customer.keys.is_empty() {
            self.sign_up();
        }
    }

    /// Plays the whole history, and goes on until all its statements are closed.
    pub(super) fn play(&mut self) {
        self.publish_plans();
        self.sign_up();
        let optional = OPTIONAL_STEPS.into_iter().filter(|_| self.rng.chance(600));
        let steps = optional.chain(COMMON_STEPS);
        let steps: Vec<_> = steps
            .flat_map(|(step, weight)| vec![step; weight])
            .collect();
        for _ in 0..self.rng.between(LENGTH.0, LENGTH.1) {
            self.sleep_until(self.now());
            self.rng.pick(&steps)(self);
        }
        self.reconnect();
        self.end_reservations_by(Time::MAX);
        // After an early close, the next period has adjustments too.
        let ends = self
            .customers()
            .map(|it| it.model.period(it.model.period(self.now()).1).1);
        let end = ends.fold(0, Time::max);
        self.sleep_until(end + self.setup.grace + 2 * MINUTE);
        self.await_news();
    }

    pub(super) fn now(&self) -> Time {
        self.cluster.time().0
    }

    fn period_end(&self, time: Time) -> Time {
        self.customer.model.period(time).1
    }

    fn terms(&mut self) -> &Terms {
        self.customer.model.pass_time(self.now());
        self.customer.model.terms_at(Time::MAX)
    }

    fn record(&mut self, time: Time, event: Event) {
        self.customer.record(time, event);
    }

    fn remark(&mut self, text: String) {
        self.remarks.push((self.now(), text));
    }
}
