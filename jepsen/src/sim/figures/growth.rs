//! Measures how messages and log entries grow with more busy accounts, idle accounts and edges.
//!
//! No quota is close to being used up. Each measurement starts after a warm-up, because the cost of
//! a caller's first check is measured in `demand.rs`.

use super::traffic::Traffic;
use super::world::{Commit, Setup, World};
use super::{Clock, Figure};
use tollgate_core::base::ids::Units;

const QUOTA: Units = 1_000_000_000_000;

/// How long a load is measured once it has settled.
const MEASURED_MS: u64 = 30_000;
/// Two clusters are measured so often, in turns: what else the machine does meets both alike.
const TURNS: u64 = 20;

/// Accounts of one issuer that one edge uses: the most are those of an edge with 10,000, in the smallest cluster of three …
pub(super) const HOT: [usize; 5] = [1, 10, 100, 1000, 3334];
/// … each so often.
const HOT_PER_SECOND: u64 = 10;
/// After this its demand is known.
const HOT_SETTLE_MS: u64 = 15_000;

/// Messages of an edge and an issuer, both ways.
const MESSAGES_MAX: u64 = 4;

/// Runs `per_second` checks, each by an edge and of a caller that `draw` tells; none is refused.
fn load(
    world: &mut World,
    lasts_ms: u64,
    per_second: u64,
    mut draw: impl FnMut(&mut World) -> (usize, usize),
) {
    let begun = world.now;
    let mut checks = 0;
    while world.now < begun + lasts_ms {
        let due = (world.now + 1 - begun) * per_second / 1000;
        while checks < due {
            checks += 1;
            let (edge, caller) = draw(world);
            world.check(edge, caller);
        }
        world.run_until(world.now + 1);
    }
    let tally = world.tally();
    assert_eq!(tally.refused + tally.given_up, 0, "{tally:?}");
}

/// What a load leads to once it has settled.
fn settled(
    world: &mut World,
    settle_ms: u64,
    per_second: u64,
    mut draw: impl FnMut(&mut World) -> (usize, usize),
) -> Traffic {
    load(world, settle_ms, per_second, &mut draw);
    let before = world.traffic;
    load(world, MEASURED_MS, per_second, &mut draw);
    world.traffic - before
}

/// With one decimal: of a second, in a measured time.
fn per_second(count: u64) -> String {
    let tenths = count * 10_000 / MEASURED_MS;
    format!("{}.{}", tenths / 10, tenths % 10)
}

/// What one edge and its issuer say while so many accounts are busy.
fn hot(callers: usize) -> Traffic {
    let setup = Setup {
        edges: 1,
        callers,
        quota: QUOTA,
        commit: Commit::Far,
        day_left_ms: None,
    };
    let mut world = World::new(1, setup);
    let checks = HOT_PER_SECOND * callers as u64;
    settled(&mut world, HOT_SETTLE_MS, checks, |world| {
        (0, world.rng.index(callers))
    })
}

/// Messages between an edge and an issuer, however many accounts are busy.
pub(super) fn messages(accounts: &[usize]) -> Figure {
    let counts: Vec<Traffic> = accounts.iter().map(|callers| hot(*callers)).collect();
    let list = |count: fn(&Traffic) -> u64| {
        let each = counts.iter().map(|traffic| per_second(count(traffic)));
        each.collect::<Vec<_>>().join(", ")
    };
    Figure {
        text: format!(
            "an edge and an issuer, {accounts:?} accounts, each used {HOT_PER_SECOND} times a second: {} messages/s, both ways \
             (at most {MESSAGES_MAX}); reports and their answers, to any node: {}",
            list(|traffic| traffic.asked + traffic.told),
            list(|traffic| traffic.reports),
        ),
        is_met: counts
            .iter()
            .all(|traffic| (traffic.asked + traffic.told) * 1000 <= MESSAGES_MAX * MEASURED_MS),
    }
}

/// How much more there is of something, in hundredths.
#[derive(Clone, Copy)]
struct Growth(u64);

impl Growth {
    fn of(few: Traffic, many: Traffic, count: fn(&Traffic) -> u64) -> Self {
        Self((count(&many) * 100).div_ceil(count(&few).max(1)))
    }
}

/// How much more processor time the servers take; `None` without a clock.
fn busier(clock: Option<Clock>, few: Traffic, many: Traffic) -> Option<Growth> {
    clock.map(|_| Growth::of(few, many, |traffic| traffic.busy_ns))
}

/// Whether processor time is that of a node: the core's assertions go through whole books, which no release build does.
const IS_TIME_OF_NODES: bool = !cfg!(debug_assertions);

/// The same in words, after others.
fn in_words(busier: Option<Growth>) -> String {
    let remark = if IS_TIME_OF_NODES {
        ""
    } else {
        " (not judged: with the core's assertions)"
    };
    busier.map_or_else(String::new, |growth| {
        format!(", processor time of issuer and ledger {growth}{remark}")
    })
}

impl std::fmt::Display for Growth {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "× {}.{:02}", self.0 / 100, self.0 % 100)
    }
}

/// Edges that are all in use; compared with a tenth of them.
const EDGES: usize = 5000;
/// Customers in all …
const CUSTOMERS: usize = 100;
/// … and those that one edge meets: each account is shared by a tenth of the edges.
const CUSTOMERS_OF_EDGE: usize = 10;
/// Checks at each edge.
const EDGE_PER_SECOND: u64 = 10;
const EDGES_SETTLE_MS: u64 = 15_000;

const ENTRIES_MAX: u64 = 500;
/// With ten times the edges.
const ENTRIES_GROWTH_MAX: Growth = Growth(150);
const WORK_GROWTH_MAX: Growth = Growth(1200);

/// A cluster that has settled with so many edges.
fn edges(edges: usize, clock: Option<Clock>) -> World {
    let setup = Setup {
        edges,
        callers: CUSTOMERS,
        quota: QUOTA,
        commit: Commit::Near,
        day_left_ms: None,
    };
    let mut world = World::new(1, setup);
    world.clock = clock;
    edges_load(&mut world, EDGES_SETTLE_MS);
    world.traffic = Traffic::default();
    world
}

fn edges_load(world: &mut World, lasts_ms: u64) {
    let edges = world.edges.len();
    load(world, lasts_ms, EDGE_PER_SECOND * edges as u64, |world| {
        let edge = world.rng.index(edges);
        let first = edge * CUSTOMERS_OF_EDGE % CUSTOMERS;
        (edge, first + world.rng.index(CUSTOMERS_OF_EDGE))
    });
}

/// Log entries of many edges, and how much more ten times the edges cost.
pub(super) fn many_edges(clock: Option<Clock>) -> [Figure; 2] {
    let mut worlds = [EDGES / 10, EDGES].map(|number| edges(number, clock));
    for _ in 0..TURNS {
        for world in &mut worlds {
            edges_load(world, MEASURED_MS / TURNS);
        }
    }
    let [few, many] = worlds.map(|world| world.traffic);
    let busier = busier(clock, few, many);
    let entries = Growth::of(few, many, |traffic| traffic.entries);
    let work = [
        Growth::of(few, many, Traffic::messages),
        Growth::of(few, many, |traffic| traffic.lines),
        Growth::of(few, many, |traffic| traffic.commands),
    ];
    let [messages, lines, commands] = work;
    [
        Figure {
            text: format!(
                "{EDGES} edges, {EDGE_PER_SECOND} checks/s at each, {CUSTOMERS_OF_EDGE} of {CUSTOMERS} accounts, a commit takes 1 ms: \
                 {} log entries/s (at most {ENTRIES_MAX})",
                per_second(many.entries)
            ),
            is_met: many.entries * 1000 <= ENTRIES_MAX * MEASURED_MS,
        },
        Figure {
            text: format!(
                "as many against a tenth of them: log entries {entries} (at most {ENTRIES_GROWTH_MAX}); messages of the servers \
                 {messages}, lines in them {lines}, commands applied {commands}{} (each at most {WORK_GROWTH_MAX})",
                in_words(busier)
            ),
            is_met: entries.0 <= ENTRIES_GROWTH_MAX.0
                && work
                    .iter()
                    .chain(busier.iter().filter(|_| IS_TIME_OF_NODES))
                    .all(|growth| growth.0 <= WORK_GROWTH_MAX.0),
        },
    ]
}

/// Edges that share the callers: each meets its own.
const IDLE_EDGES: usize = 5;
/// Callers that nobody hears of again once they were met.
const IDLE: [usize; 2] = [100_000, 1_000_000];
const ACTIVE: usize = 1000;
const ACTIVE_PER_SECOND: u64 = 10_000;
/// The next of them begins after so many checks: who begin together would ask for units together, for minutes.
const ACTIVE_BEGIN_EVERY: usize = 100;
/// First the idle ones are met in this time, then the others.
const MEET_MS: u64 = 10_000;
/// How long a caller must be unused before a real edge drops its cells and stores it as idle.
const REST_MS: u64 = 60_000;
/// So long after that what they had is back in the ledger and their books rest: two rounds of an issuer, which looks after
/// 2,500 such accounts a second at least.
const IDLE_SETTLE_MS: u64 = 900_000;

const IDLE_GROWTH_MAX: Growth = Growth(110);

fn at_its_edge(caller: usize) -> (usize, usize) {
    (caller % IDLE_EDGES, caller)
}

fn active(world: &mut World) -> (usize, usize) {
    at_its_edge(world.rng.index(ACTIVE))
}

/// A cluster that has settled with so many idle accounts beside the active ones.
fn idle(idle: usize, clock: Option<Clock>) -> World {
    let setup = Setup {
        edges: IDLE_EDGES,
        callers: ACTIVE + idle,
        quota: QUOTA,
        commit: Commit::Near,
        day_left_ms: None,
    };
    let mut world = World::new(1, setup);
    world.clock = clock;
    let mut next = ACTIVE;
    let met = idle as u64 * 1000 / MEET_MS;
    load(&mut world, MEET_MS, met, |_| {
        next += 1;
        at_its_edge(next - 1)
    });
    let mut checks = 0;
    load(&mut world, MEET_MS, ACTIVE_PER_SECOND, |world| {
        checks += 1;
        let met = (checks / ACTIVE_BEGIN_EVERY).clamp(1, ACTIVE);
        at_its_edge(world.rng.index(met))
    });
    load(&mut world, REST_MS - MEET_MS, ACTIVE_PER_SECOND, active);
    for edge in &mut world.edges {
        edge.lay_to_rest(ACTIVE);
    }
    load(&mut world, IDLE_SETTLE_MS, ACTIVE_PER_SECOND, active);
    world.traffic = Traffic::default();
    world
}

/// Whether accounts that are idle cost anything.
pub(super) fn idle_accounts(clock: Option<Clock>) -> Figure {
    let mut worlds = IDLE.map(|callers| idle(callers, clock));
    for _ in 0..TURNS {
        for world in &mut worlds {
            settled(world, 0, ACTIVE_PER_SECOND, active);
        }
    }
    let [few, many] = worlds.map(|world| world.traffic);
    let busier = busier(clock, few, many);
    let work = [
        Growth::of(few, many, Traffic::messages),
        Growth::of(few, many, |traffic| traffic.lines),
        Growth::of(few, many, |traffic| traffic.entries),
        Growth::of(few, many, |traffic| traffic.commands),
    ];
    let [messages, lines, entries, commands] = work;
    let times = clock.map_or_else(String::new, |_| {
        let [few, many] = [few, many].map(|traffic| traffic.busy_ns / (TURNS * MEASURED_MS));
        format!("; {many} µs a second against {few}")
    });
    Figure {
        text: format!(
            "{ACTIVE} busy accounts at {IDLE_EDGES} edges, beside them {} idle ones against {}: {} log entries/s against {}, {entries}; \
             messages {messages}, lines in them {lines}, commands applied {commands}{} (each at most {IDLE_GROWTH_MAX}){times}",
            IDLE[1],
            IDLE[0],
            per_second(many.entries / TURNS),
            per_second(few.entries / TURNS),
            in_words(busier),
        ),
        is_met: work
            .iter()
            .chain(busier.iter().filter(|_| IS_TIME_OF_NODES))
            .all(|growth| growth.0 <= IDLE_GROWTH_MAX.0),
    }
}
