//! The scenarios: fixed schedules, each with the requirements that it is judged by in addition.

use super::catalog::{CONTESTED, DAILY, HELD, HOT, KEYLESS, SLOW};
use super::evidence::{Requirement, Timed};
use super::random::Random;
use super::schedule::{Crowd, EDGES, Episode, Fault, Schedule, Step, Target, Watch};
use std::time::Duration;

/// How long after the nodes' start their clocks reach midnight.
pub(super) const TO_MIDNIGHT: Duration = Duration::from_secs(25);

/// The time under load in which the edges learn the demand of the hot customer.
pub(super) const WARM_UP_MS: u64 = 8_000;

/// How long a link or a node is cut off.
const CUT_MS: u64 = 3_000;

/// Clients that ask for several times the rate of their customer. A few would only be slowed down,
/// each waiting for its unit, and never be refused.
const CONTESTING: Crowd = Crowd::of(CONTESTED, 64, 100);

const FOLLOWER: Target = Target::Follower(0);

/// A fault that begins its episode.
fn step(fault: Fault, lasts_ms: u64, watch: Watch) -> Step {
    Step {
        fault,
        after_ms: 0,
        lasts_ms,
        watch,
    }
}

/// Cuts a node off from the other nodes. Edges still reach it.
fn isolate(target: Target) -> Fault {
    Fault::Partition {
        target,
        from_edges: false,
    }
}

/// Cuts an edge off from all nodes.
fn cut_off(edge: u64) -> Step {
    step(isolate(Target::Edge(edge)), CUT_MS, Watch::Repair)
}

impl Schedule {
    /// Three nodes under the mixed load and that of the hot customer, without any fault.
    fn scenario(requirements: &[Requirement]) -> Self {
        let mixed = Crowd {
            customer: None,
            ..Crowd::of(HOT, 6, 4)
        };
        Self {
            is_scenario: true,
            nodes: 3,
            duration: Duration::ZERO,
            crowds: vec![mixed, Crowd::of(HOT, 2, 4)],
            episodes: Vec::new(),
            requirements: [requirements, &[Requirement::Promptness]].concat(),
        }
    }

    /// Adds an episode that begins after `calm_ms` without a fault, `rounds` times.
    fn repeat(mut self, rounds: u64, calm_ms: u64, steps: &[Step]) -> Self {
        self.episodes.extend((0..rounds).map(|_| Episode {
            at_s: 0,
            calm_ms,
            is_hurried: false,
            steps: steps.to_vec(),
        }));
        self
    }

    /// Adds one episode after the warm-up.
    fn then(self, steps: &[Step]) -> Self {
        self.repeat(1, WARM_UP_MS, steps)
    }
}

fn held(customer: &str) -> Requirement {
    Requirement::HeldUnitsServe(customer.to_owned())
}

/// Quotas are used up at both edges while nothing is wrong.
#[must_use]
pub fn healthy(duration: Duration) -> Schedule {
    Schedule {
        duration,
        ..Schedule::scenario(&[
            Requirement::NothingFails,
            Requirement::QuotasAreUsable,
            held(HOT),
        ])
    }
}

/// The leader is killed `rounds` times, and then an issuer.
#[must_use]
pub fn takeover(rounds: u64) -> Schedule {
    let kill = |target, what| [step(Fault::Kill(target), 0, Watch::Takeover(what))];
    let mut schedule = Schedule::scenario(&[held(HOT)])
        .repeat(rounds, 2_000, &kill(Target::Leader, Timed::LeaderTakeover))
        .repeat(rounds, 2_000, &kill(Target::Issuer, Timed::IssuerTakeover));
    if let Some(first) = schedule.episodes.first_mut() {
        first.calm_ms += WARM_UP_MS;
    }
    schedule
}

/// All links between edges and nodes are cut, `rounds` times.
#[must_use]
pub fn cut(rounds: u64) -> Schedule {
    let mut schedule = Schedule::scenario(&[Requirement::CutsGoUnnoticed, held(HOT)]);
    schedule.crowds.push(Crowd::of(KEYLESS, 1, 3));
    schedule.repeat(rounds, WARM_UP_MS, &[1, EDGES].map(cut_off))
}

/// A follower is cut off from the other nodes and returns, `rounds` times.
#[must_use]
pub fn rejoin(rounds: u64) -> Schedule {
    let steps = [step(isolate(FOLLOWER), CUT_MS, Watch::Rejoin)];
    Schedule::scenario(&[Requirement::LeaderStays]).repeat(rounds, 0, &steps)
}

/// One of five nodes is dead, and the leader reaches only one follower. The three followers can
/// elect a leader only if the old one stops sending heartbeats to the one that it reaches.
#[must_use]
pub fn partial_partition() -> Schedule {
    let mut partial = step(Fault::Partial(Target::Leader), 0, Watch::Election);
    partial.after_ms = 3_000;
    let dead = step(Fault::Kill(FOLLOWER), 10_000, Watch::Nothing);
    Schedule {
        nodes: 5,
        ..Schedule::scenario(&[]).then(&[dead, partial])
    }
}

/// A new node replaces a follower. The edges keep running, and their files never name it.
#[must_use]
pub fn replace() -> Schedule {
    let steps = [step(Fault::Membership(FOLLOWER), 0, Watch::Repair)];
    Schedule::scenario(&[Requirement::NothingFails, held(HOT)]).then(&steps)
}

/// Each node in turn is shut down gracefully and started again, `rounds` times.
#[must_use]
pub fn restart(rounds: u64) -> Schedule {
    let mut schedule = Schedule::scenario(&[
        Requirement::NothingFails,
        Requirement::NewUsersPass,
        Requirement::QuotasAreUsable,
        Requirement::RateIsUsed,
        held(HOT),
    ]);
    // More than 10,000 users of one customer would share a bucket, so longer runs send them slower.
    let new_users = Crowd::of(SLOW, 1, rounds.max(1).saturating_mul(15));
    schedule.crowds.extend([CONTESTING, new_users]);
    schedule.then(&[step(Fault::Restart { rounds }, 0, Watch::Nothing)])
}

/// The nodes move to the newer binary one at a time, and the cluster version is raised. The edges
/// keep the older binary.
#[must_use]
pub fn upgrade() -> Schedule {
    let steps = [step(Fault::UpgradeNodes, 0, Watch::Nothing)];
    Schedule::scenario(&[Requirement::NothingFails, held(HOT)]).then(&steps)
}

/// All nodes are down until the edges have been full of callers for `seconds`.
#[must_use]
pub fn outage(seconds: u64) -> Schedule {
    let steps = [step(
        Fault::Outage,
        seconds.saturating_mul(1_000),
        Watch::Repair,
    )];
    let requirements = [
        Requirement::MemoryIsBounded,
        Requirement::UnknownKeysFail,
        held(HELD),
    ];
    Schedule::scenario(&requirements).repeat(1, 0, &steps)
}

/// Short kills and cuts that follow each other quickly, until `kills` processes have been killed.
#[must_use]
pub fn kills_and_cuts(seed: u64, kills: u64) -> Schedule {
    let mut schedule = Schedule::scenario(&[Requirement::CrossesMidnight]);
    schedule.crowds.extend([CONTESTING, Crowd::of(DAILY, 1, 5)]);
    schedule.duration = TO_MIDNIGHT + Duration::from_secs(3);
    let (mut random, mut deck, mut planned) = (Random::new(seed, 1), Vec::new(), 0);
    while planned < kills {
        // Kinds are dealt from a deck, so that a run of its length meets each.
        if deck.is_empty() {
            deck = vec![0, 0, 0, 1, 1, 2, 2, 3, 3, 4, 5, 6, 7, 8, 9, 10];
        }
        let mut steps = round(deck.remove(random.index(deck.len())), &mut random);
        planned += steps.iter().map(|step| step.fault.kills()).sum::<u64>();
        // A third of the rounds has clear links. Otherwise the recovery has bad ones too.
        if random.index(3) > 0 {
            let lossy = Fault::LossyEdges {
                percent: random.pick(&[1, 2, 5]),
                delay_ms: random.between(1, 20),
            };
            steps.push(step(lossy, steps[0].lasts_ms + 1_500, Watch::Nothing));
        }
        schedule = schedule.repeat(1, random.between(200, 1_500), &steps);
    }
    for episode in &mut schedule.episodes {
        episode.is_hurried = true;
    }
    schedule
}

fn round(kind: u8, random: &mut Random) -> Vec<Step> {
    use Target::{Issuer, Leader};
    let (edge, takeover) = (random.between(1, EDGES), Watch::Takeover(Timed::Service));
    let (lasts_ms, stagger_ms) = (random.between(50, 1_500), random.between(0, 200));
    // Each process is killed and started a little after the one before, and all are down together.
    let kill = |victims: &[(Target, Watch)]| {
        let lasts_ms = lasts_ms + stagger_ms * (victims.len() as u64 - 1);
        let kill = |(&(target, watch), number): (_, u64)| Step {
            after_ms: number * stagger_ms,
            ..step(Fault::Kill(target), lasts_ms, watch)
        };
        victims.iter().zip(0..).map(kill).collect()
    };
    match kind {
        0 => kill(&[(Leader, takeover)]),
        1 => kill(&[(Issuer, takeover)]),
        2 => kill(&[(FOLLOWER, takeover)]),
        3 => kill(&[(Target::Edge(edge), Watch::Repair)]),
        4 => kill(&[(Leader, takeover), (Target::Edge(edge), Watch::Repair)]),
        // Service is timed from the start that restores the majority.
        5 => kill(&[(Leader, Watch::Repair), (FOLLOWER, Watch::Nothing)]),
        6 => kill(&[
            (FOLLOWER, Watch::Nothing),
            (FOLLOWER, Watch::Repair),
            (Leader, Watch::Nothing),
        ]),
        7 => {
            let again_ms = random.between(20, 600);
            vec![step(
                Fault::KillLeaderTwice { again_ms },
                lasts_ms / 3,
                takeover,
            )]
        }
        8 => vec![cut_off(edge)],
        9 => {
            let (node, can_send) = (random.between(1, 3), random.pick(&[false, true]));
            let fault = Fault::OneLink {
                edge,
                node,
                can_send,
            };
            vec![step(fault, 500 + lasts_ms, Watch::Repair)]
        }
        _ => {
            let target = random.pick(&[Leader, FOLLOWER, Issuer]);
            vec![step(isolate(target), 2 * lasts_ms, takeover)]
        }
    }
}
