//! The simulated network. It tracks which links are cut, and delays, drops, duplicates and reorders
//! messages.

use super::rng::Rng;
use super::scenario::Scenario;
use super::wire::Wire;
use std::fmt;
use tollgate_node_core::output::Stream;

/// QUIC sends a lost packet again after a round trip and this time.
const RETRANSMIT_MS: u64 = 50;

/// A process that sends and receives.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Actor {
    Node(usize),
    Edge(usize),
}

impl fmt::Display for Actor {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Node(node) => write!(f, "n{node}"),
            Self::Edge(edge) => write!(f, "e{edge}"),
        }
    }
}

/// What the links do to messages; rates in 1/1000.
#[derive(Clone, Copy, Debug)]
pub(super) struct Profile {
    pub(super) loss: u64,
    pub(super) duplication: u64,
    /// Messages that take `slow_ms` instead: they arrive after later ones.
    pub(super) slow: u64,
    pub(super) delay_ms: (u64, u64),
    pub(super) slow_ms: (u64, u64),
}

impl Profile {
    /// Whether it is a healthy network's, however long its links are.
    pub(super) fn is_clean(&self) -> bool {
        (self.loss, self.duplication, self.slow) == (0, 0, 0)
    }

    /// A healthy network.
    pub(super) const CLEAN: Self = Self {
        loss: 0,
        duplication: 0,
        slow: 0,
        delay_ms: (1, 4),
        slow_ms: (0, 0),
    };
}

/// The state of the links between all simulated processes.
pub(super) struct Network {
    pub(super) profile: Profile,
    /// Picks messages that are always lost, for scripted tests.
    pub(super) loses: Option<fn(&Wire) -> bool>,
    /// The messages that were sent, with their times, while a test records them.
    pub(super) recorded: Option<Vec<(u64, Actor, Wire)>>,
    nodes: usize,
    actors: usize,
    /// How much longer each edge's messages take, in either direction.
    pub(super) distances_ms: Vec<u64>,
    /// True if a lost message of any stream is sent again, as with QUIC.
    is_reliable: bool,
    /// How many cuts forbid each direction.
    cuts: Vec<u32>,
    /// Messages of a link arrive in the order they were sent, on each of its streams: in runs without faults.
    in_order: bool,
    /// When the last message of each direction and stream arrives.
    last: Vec<u64>,
}

impl Network {
    pub(super) fn new(scenario: &Scenario) -> Self {
        let (nodes, actors, profile) = (
            scenario.nodes,
            scenario.nodes + scenario.edges,
            scenario.profile,
        );
        Self {
            distances_ms: (0..scenario.edges)
                .map(|edge| scenario.distance_ms(edge))
                .collect(),
            is_reliable: scenario.outage.is_some(),
            profile,
            loses: None,
            recorded: None,
            nodes,
            actors,
            cuts: vec![0; 2 * nodes * actors],
            in_order: profile.is_clean() || scenario.outage.is_some(),
            last: vec![0; 2 * nodes * actors * Stream::ALL.len()],
        }
    }

    /// The index of one direction of a link. Every link has a node at one end.
    fn at(&self, from: Actor, to: Actor) -> usize {
        let number = |actor| match actor {
            Actor::Node(node) => node,
            Actor::Edge(edge) => self.nodes + edge,
        };
        match from {
            Actor::Node(node) => node * self.actors + number(to),
            Actor::Edge(_) => (self.nodes + number(to)) * self.actors + number(from),
        }
    }

    pub(super) fn cut(&mut self, links: &[(Actor, Actor)]) {
        for (from, to) in links {
            let at = self.at(*from, *to);
            self.cuts[at] += 1;
        }
    }

    pub(super) fn mend(&mut self, links: &[(Actor, Actor)]) {
        for (from, to) in links {
            let at = self.at(*from, *to);
            self.cuts[at] = self.cuts[at].saturating_sub(1);
        }
    }

    /// Everything reaches everything again, without faults.
    pub(super) fn heal(&mut self) {
        self.cuts.fill(0);
        self.loses = None;
        self.profile = Profile::CLEAN;
    }

    pub(super) fn reaches(&self, from: Actor, to: Actor) -> bool {
        from == to || self.cuts[self.at(from, to)] == 0
    }

    /// Delays after which a message sent now arrives: none, one, or two of them.
    pub(super) fn send(
        &mut self,
        rng: &mut Rng,
        now: u64,
        (from, to): (Actor, Actor),
        stream: Stream,
    ) -> [Option<u64>; 2] {
        if from == to {
            return [Some(0), None];
        }
        // Between nodes, three in four losses only delay a call. The others stand for broken connections.
        let is_between_nodes = matches!((from, to), (Actor::Node(_), Actor::Node(_)));
        let is_lost = rng.chance(self.profile.loss);
        let is_repeated = self.is_reliable || (is_lost && is_between_nodes && rng.chance(750));
        if !self.reaches(from, to) || (is_lost && !is_repeated) {
            return [None, None];
        }
        let mut first = self.delay(rng, (from, to), is_lost);
        let second =
            (rng.chance(self.profile.duplication)).then(|| self.delay(rng, (from, to), false));
        if self.in_order {
            let at = self.at(from, to) * Stream::ALL.len() + stream as usize;
            self.last[at] = self.last[at].max(now + first);
            first = self.last[at] - now;
        }
        [Some(first), second]
    }

    /// The least that a message takes beyond the delay of the profile.
    pub(super) fn distance_ms(&self, link: (Actor, Actor)) -> u64 {
        match link {
            (Actor::Edge(edge), _) | (_, Actor::Edge(edge)) => self.distances_ms[edge],
            _ => 0,
        }
    }

    /// How long a message takes, whose first packet may be lost.
    pub(super) fn delay(&self, rng: &mut Rng, link: (Actor, Actor), is_lost: bool) -> u64 {
        let (low, high) = match rng.chance(self.profile.slow) {
            true => self.profile.slow_ms,
            false => self.profile.delay_ms,
        };
        let distance_ms = self.distance_ms(link);
        let repeat_ms = 2 * (distance_ms + self.profile.delay_ms.1) + RETRANSMIT_MS;
        rng.between(low, high) + distance_ms + u64::from(is_lost) * repeat_ms
    }
}
