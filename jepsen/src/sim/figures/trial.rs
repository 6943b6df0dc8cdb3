//! [`Trial`]: a [`Cluster`] with many alike customers, whose checks are tallied.

use super::super::catalog::{self, name};
use super::super::cluster::Cluster;
use super::super::edge::Work;
use super::super::measuring::Measuring;
use super::super::rng::Rng;
use super::super::scenario::{Journals, Scenario};
use super::super::script::Script;
use super::super::story::{Detail, Story};
use super::super::traffic::Traffic;
use super::super::world::World;
use std::cell::{Ref, RefCell};
use std::collections::BTreeSet;
use std::rc::Rc;
use std::task::Waker;
use tollgate_core::base::ids::{Slot, Units};
use tollgate_core::model::account::Per;
use tollgate_core::model::calendar::StatedCalendar;
use tollgate_core::model::catalog::{Allowance, Limit, OnUnavailable};
use tollgate_core::model::window::Window;
use tollgate_core::protocol::admin::{Change, Item, parts};
use tollgate_edge::{CheckRequest, Edge, Reason};

/// How long a message takes.
const DELAY_MS: (u64, u64) = (1, 5);
/// A trial with daily quotas begins at this time, by which its catalog is complete.
const DAY_TRIAL_BEGINS_MS: u64 = 60_000;

/// The size of a trial.
#[derive(Clone, Copy, Debug)]
pub(super) struct Setup {
    pub(super) seed: u64,
    /// One node issues all slots. Further ones take their part of the reports.
    pub(super) nodes: usize,
    pub(super) edges: usize,
    /// Each is a customer with one key and one account.
    pub(super) callers: usize,
    pub(super) quota: Units,
    /// See [`Measuring::commits_fast`].
    pub(super) commits_fast: bool,
    /// If set, quotas are per day, and this much of the day is left when the trial begins.
    pub(super) day_left_ms: Option<u64>,
}

impl Setup {
    /// One node, and quotas that nobody uses up.
    pub(super) const fn new(edges: usize, callers: usize) -> Self {
        Self {
            seed: 1,
            nodes: 1,
            edges,
            callers,
            quota: 1_000_000_000_000,
            commits_fast: false,
            day_left_ms: None,
        }
    }

    fn plan(self) -> Item {
        let mut allowance = Allowance::balance(self.quota);
        if let (Allowance::Quota(quota), Some(_)) = (&mut allowance, self.day_left_ms) {
            quota.window = Window::Day;
        }
        Item::Plan {
            id: name("plan"),
            limits: vec![Limit {
                name: name("calls"),
                meter: name("requests"),
                per: Per::Customer,
                allowance,
                on_unavailable: OnUnavailable::Deny,
            }],
        }
    }

    fn world(self) -> World {
        let mut scenario = Scenario::scripted(self.edges);
        (scenario.seed, scenario.nodes) = (self.seed, self.nodes);
        (scenario.journals, scenario.profile.delay_ms) = (Journals::None, DELAY_MS);
        // A scripted run would begin at midnight.
        scenario.clocks.begin -= self.day_left_ms.map_or(0, |ms| DAY_TRIAL_BEGINS_MS + ms);
        let script = Script {
            holds_slots: true,
            ..Script::default()
        };
        let mut world = World::new(scenario, script, Story::new(Detail::Verdict));
        world.slots = (0..self.callers)
            .map(|caller| Slot::of(&catalog::customer(caller)))
            .collect();
        world.measuring = Some(Measuring {
            commits_fast: self.commits_fast,
            clock: None,
            traffic: Traffic::default(),
        });
        world
    }
}

/// What became of the checks of a trial.
#[derive(Debug, Default)]
pub(super) struct Tally {
    pub(super) admitted: u64,
    pub(super) admitted_by_edge: Vec<u64>,
    /// The checks that were refused, or got no units before their deadline.
    pub(super) refused: u64,
    /// Those of them that were told that the quota is used up.
    pub(super) exceeded: u64,
    /// Each edge and caller whose last answer was `unavailable`.
    pub(super) starved: BTreeSet<(usize, usize)>,
    /// The longest that a check has waited. It is exact if time passes in steps of 1 ms.
    pub(super) waited_ms: u64,
    /// The end of the current step of time.
    now: u64,
}

impl Tally {
    fn count(&mut self, (edge, caller): (usize, usize), reason: Reason, asked_at: u64) {
        self.waited_ms = self.waited_ms.max(self.now.saturating_sub(asked_at));
        match reason {
            Reason::Ok => {
                self.admitted += 1;
                self.admitted_by_edge[edge] += 1;
                self.starved.remove(&(edge, caller));
            }
            Reason::QuotaExceeded => {
                self.refused += 1;
                self.exceeded += 1;
            }
            Reason::Unavailable => {
                self.refused += 1;
                self.starved.insert((edge, caller));
            }
            other => unreachable!("no check of a figure ends with {other}"),
        }
    }
}

/// A running cluster, and the clients of its edges.
pub(super) struct Trial {
    pub(super) cluster: Cluster,
    pub(super) rng: Rng,
    credentials: Rc<[String]>,
    handles: Vec<Rc<Edge>>,
    /// The edges that have had checks since time last passed.
    checked: BTreeSet<usize>,
    tally: Rc<RefCell<Tally>>,
}

impl Trial {
    /// Starts a cluster, and runs it until its edges are ready and its slots have their issuer.
    pub(super) fn start(setup: Setup) -> Self {
        let (mut items, mut credentials) = (vec![setup.plan()], Vec::new());
        for caller in 0..setup.callers {
            let (customer, license) = (catalog::customer(caller), catalog::license(caller));
            let key = catalog::compose_key(&customer, caller + 1);
            items.push(Item::Customer {
                id: name(&customer),
                calendar: StatedCalendar::default(),
            });
            items.push(Item::License {
                id: license.clone(),
                customer: name(&customer),
                plan: name("plan"),
                version: None,
                status: None,
                on_switch: None,
                calendar: StatedCalendar::default(),
            });
            items.push(catalog::key_item(key.key, license));
            credentials.push(key.text);
        }
        let (world, keys) = (setup.world(), setup.callers);
        let mut cluster = Cluster { world, keys };
        for items in parts(items) {
            cluster.commit(Change::Apply { items });
        }
        cluster.run_until(|world| world.nodes[0].boot.is_some());
        cluster.assign(Vec::from_iter(cluster.world.slots.clone()), 0);
        cluster.run_until(|world| {
            let is_owned = |slot: &Slot| world.nodes[0].ledger.route(*slot).owner.is_some();
            let mut edges = world.edges.iter().map(|edge| edge.process.as_ref());
            world.slots.iter().all(is_owned)
                && edges.all(|edge| edge.is_some_and(|it| it.with(Edge::status).ready))
        });
        // The slot table is still on its way to the edges.
        cluster.run_for(match setup.day_left_ms {
            Some(_) => DAY_TRIAL_BEGINS_MS - cluster.now(),
            None => 2 * DELAY_MS.1,
        });
        let tally = Tally {
            admitted_by_edge: vec![0; setup.edges],
            ..Tally::default()
        };
        Self {
            rng: Rng::stream(setup.seed, "figures"),
            credentials: credentials.into(),
            handles: (0..setup.edges)
                .map(|edge| Rc::new(cluster.with(edge, Clone::clone)))
                .collect(),
            checked: BTreeSet::new(),
            tally: Rc::new(RefCell::new(tally)),
            cluster,
        }
    }

    pub(super) fn now(&self) -> u64 {
        self.cluster.now()
    }

    pub(super) fn tally(&self) -> Ref<'_, Tally> {
        self.tally.borrow()
    }

    pub(super) fn measuring(&mut self) -> &mut Measuring {
        let measuring = self.cluster.world.measuring.as_mut();
        measuring.expect("every trial is measured")
    }

    pub(super) fn traffic(&mut self) -> Traffic {
        self.measuring().traffic
    }

    /// Asks an edge for one unit of a caller. The check waits if the edge has none.
    pub(super) fn check(&mut self, edge: usize, caller: usize) {
        let (handle, now) = (Rc::clone(&self.handles[edge]), self.now());
        let (credentials, tally) = (Rc::clone(&self.credentials), Rc::clone(&self.tally));
        let mut work: Work = Box::pin(async move {
            let request = CheckRequest::new(&credentials[caller]);
            let reason = handle.check_or_wait(&request).await.reason();
            tally.borrow_mut().count((edge, caller), reason, now);
            None
        });
        // Most checks end at once, and never become tasks.
        let machine = &mut self.cluster.world.edges[edge];
        let process = machine.at(now).expect("no edge of a figure stops");
        if process.poll(&mut work, Waker::noop()).is_err() {
            machine.spawn(work, None);
        }
        self.checked.insert(edge);
    }

    /// Lets the drivers handle what the checks have asked for, and then lets time pass.
    pub(super) fn run_for(&mut self, ms: u64) {
        while let Some(edge) = self.checked.pop_first() {
            self.cluster.world.run_edge(edge);
        }
        self.tally.borrow_mut().now = self.now() + ms;
        self.cluster.run_for(ms);
    }

    /// Makes evenly spaced checks for a while, and returns the traffic of that time. `draw` picks the
    /// edge and the caller of each.
    pub(super) fn load(
        &mut self,
        lasts_ms: u64,
        per_second: u64,
        mut draw: impl FnMut(&mut Rng) -> (usize, usize),
    ) -> Traffic {
        let before = self.traffic();
        for ms in 0..lasts_ms {
            for _ in ms * per_second / 1000..(ms + 1) * per_second / 1000 {
                let (edge, caller) = draw(&mut self.rng);
                self.check(edge, caller);
            }
            self.run_for(1);
        }
        self.traffic() - before
    }
}
