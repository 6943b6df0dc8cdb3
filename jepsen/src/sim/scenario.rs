//! Derives a run's scenario from its seed: the cluster size, limits, load and enabled faults.
//!
//! This is swarm testing: each run enables a random subset of the faults, so that runs with few
//! kinds of fault occur as well as runs with many. Three seeds in ten have no faults. In half of
//! the seeds limits have windows, and some of those end during the run.

use super::calendar::{TURNS, Turn};
use super::clock::WallClocks;
use super::edge::KEEPALIVE_MS;
use super::network::Profile;
use super::outage::Outage;
use super::rng::Rng;
use super::shares;
use super::terms::Terms;
use super::wall::ClocksSet;
use tollgate_core::model::catalog::Overage;
use tollgate_core::model::share::CONFIRMATION_TTL_MS;
use tollgate_core::model::window::Window;
use tollgate_core::protocol::version::{CLUSTER_VERSION, EDGE_PROTOCOL};

/// The limits a run draws from.
const LIMITS: [u64; 6] = [1, 3, 100, 100, 1000, 1_000_000];

/// By how much the nodes' wall clocks differ: what is synchronised, what is not quite, and what still counts as agreeing.
const CLOCKS_DIFFER_MS: [u64; 4] = [20, 20, 300, 3000];
/// Ledger time of the first moment of a run without windows: 2026-01-01.
const BEGIN: u64 = 1_767_225_600_000;
/// So old the proof of what an edge knows may be, where no key is revoked: beyond that its checks wait for another.
const MAX_STALE_MS: u64 = 30_000;
/// A run goes on for so long after a turn by the last clock.
pub(super) const AFTER_TURN_MS: u64 = 4000;

/// Plans that a customer can be on.
pub(super) const PLANS: usize = 3;

/// How long a message takes; there and back always less than a recall waits.
const DELAYS_MS: [(u64, u64); 3] = [(1, 4), (1, 20), (5, 80)];

/// How much longer the messages of a distant edge take. The last makes round trips of up to 600 ms.
const DISTANCES_MS: [u64; 4] = [40, 100, 175, 296];

/// Which faults a run has.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Fault {
    /// One node cut off from the other nodes; edges still reach it.
    IsolateNode,
    /// The leader cut off from the other nodes.
    IsolateLeader,
    /// The nodes fall into two halves.
    SplitNodes,
    /// An edge cut off from every node.
    CutEdge,
    /// An edge cut off from one node, perhaps in one direction only.
    CutLink,
    /// A node stops and starts again; what it had in memory is gone.
    CrashNode,
    /// An edge stops and starts again; what its journal had not synced is gone.
    CrashEdge,
    /// A slot is given to another node while its owner lives.
    ForceTakeover,
    /// Another leader, although the old one is well.
    ChangeLeader,
    /// A limit is raised or lowered.
    ChangeLimit,
    /// A node's replica falls behind for a while.
    LagReplica,
    /// Connections between an edge and a node break and come back.
    Reconnect,
    /// An edge hands everything in, closes its session and starts anew.
    LeaveEdge,
    /// A twin of an edge with a journal opens its session: the edge is fenced.
    FenceEdge,
    /// Nobody checks anything for longer than an account takes to be idle.
    Silence,
    /// An issuer takes units in, its answer is lost, and the slot moves.
    LoseSurrender,
    /// A node hears no other node, or none hears it.
    CutNodeOneWay,
    /// A node runs, but its disk takes no entries.
    HangDisk,
}

const FAULTS: [Fault; 18] = [
    Fault::IsolateNode,
    Fault::IsolateLeader,
    Fault::SplitNodes,
    Fault::CutEdge,
    Fault::CutLink,
    Fault::CrashNode,
    Fault::CrashEdge,
    Fault::ForceTakeover,
    Fault::ChangeLeader,
    Fault::ChangeLimit,
    Fault::LagReplica,
    Fault::Reconnect,
    Fault::LeaveEdge,
    Fault::FenceEdge,
    Fault::Silence,
    Fault::LoseSurrender,
    Fault::CutNodeOneWay,
    Fault::HangDisk,
];

/// What the edges keep on disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Journals {
    None,
    All,
    /// Edges of even number keep one.
    Half,
}

/// One limit of a customer.
#[derive(Clone, Copy, Debug)]
pub(super) struct LimitSpec {
    pub(super) quota: u64,
    pub(super) window: Window,
    pub(super) overage: Overage,
    pub(super) cap: u64,
}

impl LimitSpec {
    /// A quota without a window and without overage.
    pub(super) fn balance(quota: u64) -> Self {
        Self {
            quota,
            window: Window::Open,
            overage: Overage::Reject,
            cap: 0,
        }
    }
}

/// The parameters of one run, all derived from its seed.
#[derive(Clone, Debug)]
pub(super) struct Scenario {
    pub(super) seed: u64,
    pub(super) nodes: usize,
    pub(super) edges: usize,
    /// Customers with their limits.
    pub(super) customers: Vec<Vec<LimitSpec>>,
    pub(super) profile: Profile,
    pub(super) faults: Vec<Fault>,
    /// Pause from one fault to the next.
    pub(super) fault_gap_ms: (u64, u64),
    pub(super) journals: Journals,
    /// Pause from one check to the next, over all edges.
    pub(super) check_gap_ms: (u64, u64),
    /// Largest cost of a check as a part of the limit, in 1/1000; at least 1 unit.
    pub(super) cost_per_mille: u64,
    /// Checks go to this many edges most of the time.
    pub(super) hot_edges: usize,
    /// How often edges send reports.
    pub(super) report_spacing_ms: u64,
    /// How long the faults last.
    pub(super) run_ms: u64,
    /// At the end only one edge asks, and it finds what the others hold.
    pub(super) one_asks: bool,
    /// Some use is recorded without a lease.
    pub(super) debt: bool,
    /// Edges that crashed stay away for good.
    pub(super) edges_stay_dead: bool,
    pub(super) clocks: WallClocks,
    /// Where some limits count in windows: which of them turn over in the run.
    pub(super) turn: Option<&'static Turn>,
    /// When everything sleeps, until shortly before windows turn over again.
    pub(super) sleeps_at: Option<u64>,
    /// What the customers have of rates and permits, too.
    pub(super) shares: shares::Setup,
    /// Single processes stand still: from one pause to the next.
    pub(super) pause_gap_ms: Option<(u64, u64)>,
    /// Nodes leave in order and come back, and slots go over while their issuer lives: from one to the next.
    pub(super) handover_gap_ms: Option<(u64, u64)>,
    /// So old the proof of what an edge knows may be.
    pub(super) max_stale_ms: u64,
    /// When the key of the last customer is revoked for good, in runs that have one more for it.
    pub(super) revokes_at: Option<u64>,
    /// Some requests hold units until they have ended.
    pub(super) reserves: bool,
    /// Wall clocks of nodes are set.
    pub(super) clocks_set: Option<ClocksSet>,
    /// Monotonic clocks of single processes leap: from one to the next.
    pub(super) leap_gap_ms: Option<(u64, u64)>,
    /// The plan of each customer, as it was last asked for.
    pub(super) plans: Vec<usize>,
    /// Licenses go to other plans: from one to the next.
    pub(super) switch_gap_ms: Option<(u64, u64)>,
    /// True if plans have overage, and licenses get credits.
    pub(super) licensing: bool,
    /// The cluster version at the start, and when it is raised to the newest.
    pub(super) version: u32,
    pub(super) raises_at: Option<u64>,
    /// The protocol version of the edges with odd numbers.
    pub(super) older_protocol: u16,
    /// How far away the edges are, apart from every third one.
    pub(super) distance_ms: u64,
    /// The one fault of a run that checks how soon service returns while it lasts.
    pub(super) outage: Option<Outage>,
    pub(super) has_routes: bool,
    /// The further terms of each customer.
    pub(super) terms: Vec<Terms>,
    /// False if a test scripts the run. It then has no customers, load or faults of its own, and no
    /// observer.
    pub(super) is_judged: bool,
}

impl Scenario {
    /// Three nodes and these edges on a healthy network, with nothing to do.
    pub(super) fn scripted(edges: usize) -> Self {
        Self {
            seed: 1,
            nodes: 3,
            edges,
            customers: Vec::new(),
            profile: Profile::CLEAN,
            faults: Vec::new(),
            fault_gap_ms: (0, 0),
            journals: Journals::All,
            check_gap_ms: (0, 0),
            cost_per_mille: 0,
            hot_edges: 0,
            report_spacing_ms: 1000,
            run_ms: 0,
            one_asks: false,
            debt: false,
            edges_stay_dead: false,
            clocks: WallClocks {
                begin: BEGIN,
                differ_ms: 0,
            },
            turn: None,
            sleeps_at: None,
            shares: shares::Setup::default(),
            pause_gap_ms: None,
            handover_gap_ms: None,
            max_stale_ms: MAX_STALE_MS,
            revokes_at: None,
            reserves: false,
            clocks_set: None,
            leap_gap_ms: None,
            plans: Vec::new(),
            switch_gap_ms: None,
            licensing: false,
            version: CLUSTER_VERSION,
            raises_at: None,
            older_protocol: EDGE_PROTOCOL,
            distance_ms: 0,
            outage: None,
            has_routes: false,
            terms: Vec::new(),
            is_judged: false,
        }
    }

    /// The scenario of a seed.
    pub(super) fn draw(seed: u64) -> Self {
        let mut rng = Rng::stream(seed, "scenario");
        let has_outage = seed % 10 == 9;
        let calm = !has_outage && rng.chance(333);
        let faults: Vec<Fault> = FAULTS
            .iter()
            .copied()
            .filter(|fault| !calm && !has_outage && is_on(&mut rng, *fault))
            .collect();
        let edges = match rng.below(10) {
            0..=5 => rng.between(1, 4),
            6..=8 => rng.between(4, 9),
            _ => rng.between(10, 20),
        };
        let edges = usize::try_from(edges).unwrap_or(1);
        let customers = (0..rng.between(1, 3))
            .map(|_| {
                let limits = rng.between(1, 2);
                (0..limits)
                    .map(|_| LimitSpec::balance(rng.pick(&LIMITS)))
                    .collect()
            })
            .collect();
        let gap = rng.pick(&[(5, 40), (20, 150), (50, 600)]);
        let fault_gap = rng.pick(&[(100, 800), (300, 2500), (1000, 5000)]);
        let mut scenario = Self {
            seed,
            nodes: usize::try_from(rng.between(3, 5)).unwrap_or(3),
            edges,
            customers,
            profile: if calm {
                Profile {
                    delay_ms: rng.pick(&DELAYS_MS),
                    ..Profile::CLEAN
                }
            } else {
                draw_profile(&mut rng)
            },
            fault_gap_ms: fault_gap,
            journals: rng.pick(&[Journals::None, Journals::All, Journals::Half]),
            // Without faults it is races that go wrong, where limits come to their end: more load, and checks of many units.
            check_gap_ms: if calm { (5, 40) } else { gap },
            cost_per_mille: rng.pick(if calm {
                &[0, 50, 200, 200, 200]
            } else {
                &[0, 0, 10, 50, 200]
            }),
            hot_edges: rng.index(edges) + 1,
            report_spacing_ms: rng.pick(&[500, 1000, 5000]),
            run_ms: rng.pick(&[8_000, 15_000, 30_000]),
            one_asks: rng.chance(500),
            debt: rng.chance(100),
            edges_stay_dead: rng.chance(200),
            reserves: Rng::stream(seed, "reservations of a run").chance(400),
            faults,
            is_judged: true,
            ..Self::scripted(edges)
        };
        scenario.draw_windows();
        scenario.shares = shares::Setup::draw(seed, scenario.customers.len());
        if !has_outage {
            scenario.draw_handovers();
            scenario.draw_revocation();
        }
        if !scenario.faults.is_empty() {
            scenario.draw_pauses();
            scenario.draw_clocks();
            scenario.draw_leaps();
            scenario.draw_switches();
        }
        scenario.draw_licensing();
        scenario.draw_terms();
        if has_outage {
            scenario.draw_outage();
        }
        scenario.draw_distance();
        scenario.plans = vec![0; scenario.customers.len()];
        scenario
    }

    fn draw_windows(&mut self) {
        let mut rng = Rng::stream(self.seed, "windows");
        self.clocks.differ_ms = rng.pick(&CLOCKS_DIFFER_MS);
        if rng.chance(500) {
            return;
        }
        let turn = &TURNS[rng.index(TURNS.len())];
        for limit in self.customers.iter_mut().flatten() {
            if rng.chance(700) {
                limit.window = rng.pick(&turn.windows());
            }
        }
        let turns_at = rng.between(3000, self.run_ms * 3 / 4);
        self.clocks.begin = turn.at() - turns_at;
        self.run_ms = self.run_ms.max(turns_at + AFTER_TURN_MS);
        self.sleeps_at = rng
            .chance(500)
            .then(|| turns_at + rng.between(500, AFTER_TURN_MS));
        self.turn = Some(turn);
    }

    fn draw_distance(&mut self) {
        let mut rng = Rng::stream(self.seed, "distance");
        if !self.is_calm() && rng.chance(if self.outage.is_some() { 600 } else { 200 }) {
            (self.distance_ms, self.profile.delay_ms) = (rng.pick(&DISTANCES_MS), DELAYS_MS[0]);
            // Two keepalives and a proof must find room in it.
            self.max_stale_ms = self.max_stale_ms.max(5000);
        }
    }

    /// How much longer the messages of an edge take than those of the nodes.
    pub(super) fn distance_ms(&self, edge: usize) -> u64 {
        if edge % 3 == 2 { 0 } else { self.distance_ms }
    }

    /// The longest round trip between an edge and a node, if no message is lost or slow.
    pub(super) fn round_trip_ms(&self) -> u64 {
        2 * (self.distance_ms + self.profile.delay_ms.1)
    }

    /// The newest protocol version that an edge speaks.
    pub(super) fn protocol(&self, edge: usize) -> u16 {
        if edge % 2 == 1 {
            self.older_protocol
        } else {
            EDGE_PROTOCOL
        }
    }

    fn draw_pauses(&mut self) {
        let mut rng = Rng::stream(self.seed, "pauses of a run");
        let gap_ms = rng.pick(&[(200, 1500), (1000, 4000), (3000, 9000)]);
        self.pause_gap_ms = rng.chance(400).then_some(gap_ms);
    }

    /// Also without faults: nobody is to notice.
    fn draw_handovers(&mut self) {
        let mut rng = Rng::stream(self.seed, "handovers of a run");
        let gap_ms = rng.pick(&[(500, 2000), (2000, 6000)]);
        if !rng.chance(300) {
            return;
        }
        self.handover_gap_ms = Some(gap_ms);
        // Only of large limits issuers have pools that could be stranded.
        self.customers[0][0].quota = 1_000_000;
    }

    fn draw_revocation(&mut self) {
        let mut rng = Rng::stream(self.seed, "revocation");
        if !rng.chance(250) {
            return;
        }
        let revokes_at = rng.between(1500, 5000);
        self.max_stale_ms = rng.pick(&[2000, 5000]);
        if self.is_calm() {
            // Two keepalives and a proof must find room in it.
            self.max_stale_ms = 5000;
        }
        let until = revokes_at + self.max_stale_ms + AFTER_TURN_MS;
        self.run_ms = self.run_ms.max(until);
        self.revokes_at = Some(revokes_at);
        self.customers.push(vec![LimitSpec::balance(1_000_000)]);
    }

    /// Whether a customer's key is revoked in this run.
    pub(super) fn is_revoked(&self, customer: usize) -> bool {
        self.revokes_at.is_some() && customer + 1 == self.customers.len()
    }

    fn draw_clocks(&mut self) {
        let mut rng = Rng::stream(self.seed, "clocks of a run");
        let gap_ms = rng.pick(&[(300, 2000), (2000, 8000)]);
        let all = self.turn.is_none();
        // What leaders say first after a sleep of all is late by their clocks' drift: the observer could not judge it.
        let is_on = rng.chance(400) && self.sleeps_at.is_none();
        self.clocks_set = is_on.then_some(ClocksSet { gap_ms, all });
    }

    /// Only where nothing that is promised needs a clock: no window turns over, nothing comes back with time, and ledger
    /// time does not go by monotonic clocks.
    fn draw_leaps(&mut self) {
        let mut rng = Rng::stream(self.seed, "leaps of a run");
        let gap_ms = rng.pick(&[(100, 800), (500, 3000), (3000, 8000)]);
        let needs_clocks = self.turn.is_some() || self.shares.is_on() || self.clocks_set.is_some();
        self.leap_gap_ms = (rng.chance(500) && !needs_clocks).then_some(gap_ms);
    }

    fn draw_switches(&mut self) {
        let mut rng = Rng::stream(self.seed, "switches of a run");
        let gap_ms = rng.pick(&[(300, 1500), (1000, 5000)]);
        self.switch_gap_ms = rng.chance(250).then_some(gap_ms);
    }

    /// Whether windows turn over while somebody sets clocks: then ledger time is what a majority of them shows.
    pub(super) fn rests_on_a_majority(&self) -> bool {
        self.clocks_set.is_some_and(|set| !set.all)
    }

    /// Whether nothing goes wrong in this run.
    pub(super) fn is_calm(&self) -> bool {
        self.faults.is_empty() && self.profile.loss == 0 && self.outage.is_none()
    }

    /// Whether no message is lost or late, either: each stream keeps its order, an answer is back in 160 ms.
    pub(super) fn is_healthy(&self) -> bool {
        self.is_calm() && self.profile.is_clean()
    }

    /// How late an edge may be when windows turn over: ledger time reaches it by two messages, and its clock may be
    /// slow since it heard of it, as long as it trusts what it knows.
    pub(super) fn late_ms(&self) -> u64 {
        let slowest = self.profile.delay_ms.1.max(self.profile.slow_ms.1) + self.distance_ms;
        2 * slowest + self.unheard_ms() / 50
    }

    /// How old what an edge knows of ledger time may be while it trusts that.
    pub(super) fn unheard_ms(&self) -> u64 {
        let unheard_ms = if self.is_healthy() {
            2 * KEEPALIVE_MS
        } else {
            self.max_stale_ms
        };
        unheard_ms + CONFIRMATION_TTL_MS
    }

    /// Whether an edge keeps a journal.
    pub(super) fn has_journal(&self, edge: usize) -> bool {
        match self.journals {
            Journals::None => false,
            Journals::All => true,
            Journals::Half => edge.is_multiple_of(2),
        }
    }
}

fn is_on(rng: &mut Rng, fault: Fault) -> bool {
    match fault {
        Fault::Silence => rng.chance(120),
        _ => rng.chance(400),
    }
}

fn draw_profile(rng: &mut Rng) -> Profile {
    Profile {
        loss: rng.pick(&[0, 10, 50, 200]),
        duplication: rng.pick(&[0, 20, 100, 300]),
        slow: rng.pick(&[0, 20, 100]),
        delay_ms: rng.pick(&DELAYS_MS),
        slow_ms: rng.pick(&[(50, 300), (200, 3000)]),
    }
}
