//! A deterministic simulator that runs whole clusters in virtual time: the real state machines of
//! edges and nodes.
//!
//! Nodes, edges, the network, disks and a model of Raft run on one thread. After every event, an
//! observer that shares no code with the core checks the protocol's promises. The same seed always
//! gives the same run, which [`Run::trace`] verifies. `docs/internals/testing.md` describes the
//! checks and the planted faults that test them. Start reading at `world.rs`.

pub mod bills;
mod bookings;
mod books;
mod calendar;
pub mod campaign;
mod catalog;
mod changes;
mod check;
mod clock;
mod cluster;
mod confirm;
mod connections;
mod edge;
pub mod figures;
mod finish;
mod former;
mod handover;
mod inspect;
mod leap;
mod licensing;
mod load;
mod measuring;
mod meters;
mod naive;
mod nemesis;
mod network;
mod node;
mod outage;
mod parts;
mod pause;
mod proposals;
mod raft;
mod refunds;
mod requests;
mod rng;
mod scenario;
mod script;
mod service;
mod shares;
pub mod shrink;
pub mod situations;
mod sleep;
mod story;
mod switches;
mod terms;
mod traffic;
mod truth;
mod wall;
mod wire;
mod world;

pub use cluster::Cluster;
pub use node::Handicaps;
pub use rng::Rng;
pub use shares::{Call, Limit, Patience, Tally};

use scenario::Scenario;
use script::Script;
use situations::Reached;
use story::{Detail, Story};
use world::World;

/// What a run came to.
#[derive(Clone, Debug)]
pub struct Run {
    /// Its seed.
    pub seed: u64,
    /// Hash of everything that happened; equal for equal seeds and equal code. Without the messages where a run was only
    /// [`judge`]d.
    pub trace: u64,
    /// The first promise that broke, if one did.
    pub broken: Option<Broken>,
    /// Virtual time in which something happened, in ms.
    pub virtual_ms: u64,
    /// Checks that clients made.
    pub checks: u64,
    /// Log entries committed.
    pub entries: u64,
    /// What it met.
    pub reached: Reached,
    /// What kind of run it was, in words.
    pub scenario: String,
}

/// A promise that broke.
#[derive(Clone, Debug)]
pub struct Broken {
    /// The name of the check that detected it, such as `I2 conservation`.
    pub check: &'static str,
    /// What was found, with numbers.
    pub text: String,
    /// The last lines that concern the account, if the run was told to keep them.
    pub story: Vec<String>,
}

/// Runs one seed. Of what led to a violation the last `lines` lines are told.
#[must_use]
pub fn run(seed: u64, lines: usize) -> Run {
    let detail = match lines {
        0 => Detail::Trace,
        lines => Detail::Lines(lines),
    };
    play(Scenario::draw(seed), Script::default(), detail)
}

/// Runs one seed only to know whether a promise breaks, which is faster.
#[must_use]
pub fn judge(seed: u64) -> Run {
    play(Scenario::draw(seed), Script::default(), Detail::Verdict)
}

fn play(scenario: Scenario, script: Script, detail: Detail) -> Run {
    let seed = scenario.seed;
    let words = format!("{scenario:?}");
    let mut world = World::new(scenario, script, Story::new(detail));
    let violation = world.run();
    let broken = violation.map(|violation| {
        let customer = violation
            .account
            .as_ref()
            .map(|account| account.parts().customer.to_owned());
        let at = violation
            .account
            .map_or(String::new(), |account| format!("{account}: "));
        Broken {
            check: violation.check,
            text: format!("{at}{}", violation.text),
            story: world.story.about(customer.as_deref()),
        }
    });
    Run {
        seed,
        trace: world.story.hash.value(),
        broken,
        virtual_ms: world.now - world.slept_ms,
        checks: world.checks,
        entries: world.raft.index(),
        reached: world.reached,
        scenario: words,
    }
}
