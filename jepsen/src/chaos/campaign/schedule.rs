//! Generates the schedule of a campaign from its seed.
//!
//! A schedule is a series of episodes. Each has one main fault and up to two more that overlap with
//! it. The main faults are dealt from a shuffled deck, so every kind comes up equally often. A
//! schedule names roles such as the leader, and the runner looks up the process when it is time.

use crate::chaos::plan::Random;
use std::fmt;
use std::time::Duration;

/// The number of edges in every campaign.
pub const EDGES: u64 = 2;

/// The time under load before the first episode, and after each one, in seconds.
const CALM_S: u64 = 8;

/// Only a campaign of this many seconds replaces the CA, because that takes three minutes.
const NEW_CA_FROM_S: u64 = 20 * 60;

/// The sizes of clock jumps, in seconds. The first is small enough for a cluster to believe it.
const JUMPS_S: [i64; 6] = [200, -200, 3_600, -3_600, 777_600, -777_600];

/// A kind of fault, as `--faults` names it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, clap::ValueEnum)]
pub enum Kind {
    /// Processes are killed with SIGKILL, and started again.
    Kill,
    /// A process is stopped with SIGSTOP, and continued.
    Pause,
    /// Some nodes or an edge are cut off.
    Partition,
    /// A process can only send, or only receive.
    OneWay,
    /// A process loses some of its links, but stays connected through others.
    Partial,
    /// Datagrams are lost, delayed, duplicated and reordered.
    Lossy,
    /// The wall clock of a process jumps, and jumps back.
    Clock,
    /// Every sync of a process is delayed.
    SlowDisk,
    /// The syncs or writes of a node fail.
    FailingDisk,
    /// The data of a node is deleted, and a new node replaces it.
    LostDisk,
    /// A new node replaces a healthy one.
    Membership,
    /// All certificates are replaced while the processes run.
    Certificates,
    /// Each process is restarted with the newer binary, and the cluster version is raised.
    Upgrade,
    /// The data of all nodes is deleted, and the cluster is restored from a backup.
    Restore,
}

impl Kind {
    /// True for the kinds that follow an operator's procedure. An episode has at most one of them.
    #[must_use]
    pub fn is_procedure(self) -> bool {
        matches!(
            self,
            Self::LostDisk | Self::Membership | Self::Certificates | Self::Upgrade | Self::Restore
        )
    }
}

impl fmt::Display for Kind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        clap::ValueEnum::to_possible_value(self)
            .map_or(Ok(()), |value| f.write_str(value.get_name()))
    }
}

/// The processes that a fault hits. The runner leaves out those that another fault is using.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Target {
    /// The leader.
    Leader,
    /// The follower at this position, in the order of the ids.
    Follower(usize),
    /// As many nodes as the cluster can lose, including the leader.
    Minority,
    /// One node more than the cluster can lose, including the leader.
    Majority,
    /// All nodes.
    AllNodes,
    /// The edge with this number, from 1.
    Edge(u64),
}

/// A fault with its parameters. [`Kind`] describes the variants.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[allow(missing_docs, reason = "the variants are those of `Kind`")]
pub enum Fault {
    Kill(Target),
    Pause(Target),
    Partition { target: Target, from_edges: bool },
    OneWay { target: Target, can_send: bool },
    Partial(Target),
    Lossy { percent: u32, delay_ms: u64 },
    Clock { target: Target, jump_s: i64 },
    SlowDisk { target: Target, delay_ms: i64 },
    FailingDisk { target: Target, is_full: bool },
    LostDisk(Target),
    Membership(Target),
    Certificates { new_ca: bool },
    Upgrade,
    Restore,
}

impl Fault {
    /// The fault's kind.
    #[must_use]
    pub fn kind(self) -> Kind {
        match self {
            Self::Kill(_) => Kind::Kill,
            Self::Pause(_) => Kind::Pause,
            Self::Partition { .. } => Kind::Partition,
            Self::OneWay { .. } => Kind::OneWay,
            Self::Partial(_) => Kind::Partial,
            Self::Lossy { .. } => Kind::Lossy,
            Self::Clock { .. } => Kind::Clock,
            Self::SlowDisk { .. } => Kind::SlowDisk,
            Self::FailingDisk { .. } => Kind::FailingDisk,
            Self::LostDisk(_) => Kind::LostDisk,
            Self::Membership(_) => Kind::Membership,
            Self::Certificates { .. } => Kind::Certificates,
            Self::Upgrade => Kind::Upgrade,
            Self::Restore => Kind::Restore,
        }
    }

    /// The processes that the fault hits, unless it concerns the whole cluster.
    #[must_use]
    pub fn target(self) -> Option<Target> {
        match self {
            Self::Kill(target)
            | Self::Pause(target)
            | Self::Partition { target, .. }
            | Self::OneWay { target, .. }
            | Self::Partial(target)
            | Self::Clock { target, .. }
            | Self::SlowDisk { target, .. }
            | Self::FailingDisk { target, .. }
            | Self::LostDisk(target)
            | Self::Membership(target) => Some(target),
            Self::Lossy { .. } | Self::Certificates { .. } | Self::Upgrade | Self::Restore => None,
        }
    }

    /// True if both faults together stay within the assumptions of the guarantees, and the checker
    /// can still tell their effects apart.
    fn can_overlap(self, other: Self) -> bool {
        let kinds = [self.kind(), other.kind()];
        // A majority of the clocks must be right, also while a procedure leaves two members.
        let risks_time = kinds.contains(&Kind::Clock)
            && (kinds[0] == kinds[1] || kinds.iter().any(|kind| kind.is_procedure()));
        // What a killed edge may lose is measured in time, which a pause or a slow disk stretches.
        let shares_edge =
            matches!(self.target(), Some(Target::Edge(_))) && self.target() == other.target();
        !risks_time && !shares_edge && kinds != [Kind::Lossy; 2]
    }
}

/// One fault of an episode.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Step {
    /// The fault.
    pub fault: Fault,
    /// The seconds from the start of the episode to the fault.
    pub after_s: u64,
    /// The seconds for which the fault lasts. A procedure takes as long as it needs, and this is an
    /// estimate.
    pub lasts_s: u64,
}

/// Faults that overlap. The cluster must recover from them before the next episode begins.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Episode {
    /// The earliest start, in seconds after the load has started.
    pub at_s: u64,
    /// The main fault, followed by those that overlap with it.
    pub steps: Vec<Step>,
}

impl fmt::Display for Episode {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (position, step) in self.steps.iter().enumerate() {
            let (at_s, lasts_s) = (self.at_s + step.after_s, step.lasts_s);
            let joint = if position == 0 { "" } else { "  + " };
            writeln!(f, "{at_s:>6} s {lasts_s:>4} s  {joint}{:?}", step.fault)?;
        }
        Ok(())
    }
}

/// Generates episodes until `duration` is filled and each of `kinds` has been a main fault.
#[must_use]
pub fn generate(seed: u64, nodes: u64, duration: Duration, kinds: &[Kind]) -> Vec<Episode> {
    let mut kinds = kinds.to_vec();
    kinds.sort_unstable();
    kinds.dedup();
    let mut extras = kinds.clone();
    extras.retain(|kind| !kind.is_procedure());
    let mut dealer = Dealer {
        random: Random::new(seed, 40),
        nodes,
        owes_new_ca: duration.as_secs() >= NEW_CA_FROM_S,
    };
    let (mut episodes, mut deck, mut at_s) = (Vec::new(), Vec::new(), CALM_S);
    while !kinds.is_empty() && (at_s < duration.as_secs() || episodes.len() < kinds.len()) {
        if deck.is_empty() {
            deck.clone_from(&kinds);
        }
        // The upgrade comes first, because the older binary may lack what other faults need.
        let upgrade = deck.iter().position(|kind| *kind == Kind::Upgrade);
        let first = upgrade.filter(|_| episodes.is_empty());
        let kind = deck.remove(first.unwrap_or_else(|| dealer.random.index(deck.len())));
        let steps = dealer.steps(kind, &extras);
        let ends = steps.iter().map(|step| step.after_s + step.lasts_s);
        let length_s = ends.max().unwrap_or(0);
        episodes.push(Episode { at_s, steps });
        at_s += length_s + CALM_S;
    }
    episodes
}

/// Draws the faults and their parameters.
struct Dealer {
    random: Random,
    nodes: u64,
    owes_new_ca: bool,
}

impl Dealer {
    fn steps(&mut self, kind: Kind, extras: &[Kind]) -> Vec<Step> {
        let main = self.step(kind, 0);
        let mut steps = vec![main];
        let count = if extras.is_empty() {
            0
        } else {
            self.pick(&[0, 1, 1, 2])
        };
        for _ in 0..count {
            let (kind, after_s) = (self.pick(extras), self.random.between(1, main.lasts_s - 1));
            let extra = self.step(kind, after_s);
            if steps.iter().all(|step| step.fault.can_overlap(extra.fault)) {
                steps.push(extra);
            }
        }
        steps
    }

    fn step(&mut self, kind: Kind, after_s: u64) -> Step {
        let fault = self.fault(kind);
        let lasts_s = match fault {
            Fault::Certificates { new_ca: true } => 180,
            Fault::Certificates { new_ca: false } => 60,
            Fault::Upgrade => 4 * (self.nodes + EDGES),
            Fault::Restore => 25,
            Fault::LostDisk(_) | Fault::Membership(_) => 15,
            // Some faults outlast the 20 s after which an edge counts as gone, and `max_stale`.
            _ if self.random.between(1, 8) == 1 => self.random.between(22, 40),
            _ => self.random.between(2, 12),
        };
        Step {
            fault,
            after_s,
            lasts_s,
        }
    }

    fn fault(&mut self, kind: Kind) -> Fault {
        let follower = Target::Follower(self.random.index(4));
        let edge = Target::Edge(self.random.between(1, EDGES));
        let node = self.pick(&[Target::Leader, follower]);
        let target = self.pick(&[Target::Leader, follower, edge]);
        let either = self.pick(&[false, true]);
        match kind {
            Kind::Kill => Fault::Kill(self.pick(&[
                node,
                node,
                edge,
                edge,
                Target::Majority,
                Target::AllNodes,
            ])),
            Kind::Pause => Fault::Pause(target),
            Kind::Partition => Fault::Partition {
                target: self.pick(&[node, edge, Target::Minority]),
                from_edges: either,
            },
            Kind::OneWay => Fault::OneWay {
                target,
                can_send: either,
            },
            Kind::Partial => Fault::Partial(target),
            Kind::Lossy => Fault::Lossy {
                percent: self.pick(&[2, 10, 25]),
                delay_ms: self.pick(&[1, 10, 40]),
            },
            Kind::Clock => Fault::Clock {
                target,
                jump_s: self.pick(&JUMPS_S),
            },
            Kind::SlowDisk => Fault::SlowDisk {
                target,
                delay_ms: self.pick(&[50, 300, 1_500]),
            },
            Kind::FailingDisk => Fault::FailingDisk {
                target: node,
                is_full: either,
            },
            Kind::LostDisk => Fault::LostDisk(node),
            Kind::Membership => Fault::Membership(node),
            Kind::Certificates => Fault::Certificates {
                new_ca: std::mem::take(&mut self.owes_new_ca),
            },
            Kind::Upgrade => Fault::Upgrade,
            Kind::Restore => Fault::Restore,
        }
    }

    fn pick<T: Copy>(&mut self, choices: &[T]) -> T {
        choices[self.random.index(choices.len())]
    }
}
