//! Measures how messages and log entries grow with more busy accounts, idle accounts and edges.
//!
//! No quota is close to being used up. Each measurement starts after a warm-up, because the cost of
//! a caller's first check is measured in `demand.rs`.

use super::super::rng::Rng;
use super::super::traffic::Traffic;
use super::trial::{Setup, Trial};
use super::{Clock, Figure};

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

/// Works like [`Trial::load`], for a load of which no check may be refused.
fn load(
    trial: &mut Trial,
    lasts_ms: u64,
    per_second: u64,
    draw: impl FnMut(&mut Rng) -> (usize, usize),
) -> Traffic {
    let traffic = trial.load(lasts_ms, per_second, draw);
    assert_eq!(trial.tally().refused, 0, "checks were refused");
    traffic
}

/// Measures two trials in turns, and returns the traffic of each.
fn in_turns(
    mut trials: [Trial; 2],
    clock: Option<Clock>,
    turn: impl Fn(&mut Trial),
) -> [Traffic; 2] {
    for trial in &mut trials {
        let measuring = trial.measuring();
        (measuring.clock, measuring.traffic) = (clock, Traffic::default());
    }
    for _ in 0..TURNS {
        trials.iter_mut().for_each(&turn);
    }
    trials.map(|mut trial| trial.traffic())
}

/// With one decimal: of a second, in a measured time.
fn per_second(count: u64) -> String {
    let tenths = count * 10_000 / MEASURED_MS;
    format!("{}.{}", tenths / 10, tenths % 10)
}

/// What one edge and its issuer say while so many accounts are busy.
fn hot(callers: usize) -> Traffic {
    let mut trial = Trial::start(Setup::new(1, callers));
    let checks = HOT_PER_SECOND * callers as u64;
    let draw = |rng: &mut Rng| (0, rng.index(callers));
    load(&mut trial, HOT_SETTLE_MS, checks, draw);
    load(&mut trial, MEASURED_MS, checks, draw)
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
            list(Traffic::with_issuers),
            list(|traffic| traffic.reports),
        ),
        is_met: counts
            .iter()
            .all(|traffic| traffic.with_issuers() * 1000 <= MESSAGES_MAX * MEASURED_MS),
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
        format!(", processor time of the nodes {growth}{remark}")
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
/// The growth of commits with ten times the edges. Entries grow more, because a large batch is split.
const BATCHES_GROWTH_MAX: Growth = Growth(150);
const WORK_GROWTH_MAX: Growth = Growth(1200);

/// A cluster that has settled with so many edges.
fn edges(edges: usize) -> Trial {
    let mut trial = Trial::start(Setup {
        nodes: 3,
        commits_fast: true,
        ..Setup::new(edges, CUSTOMERS)
    });
    edges_load(&mut trial, EDGES_SETTLE_MS);
    trial
}

fn edges_load(trial: &mut Trial, lasts_ms: u64) {
    let edges = trial.cluster.world.edges.len();
    load(trial, lasts_ms, EDGE_PER_SECOND * edges as u64, |rng| {
        let edge = rng.index(edges);
        let first = edge * CUSTOMERS_OF_EDGE % CUSTOMERS;
        (edge, first + rng.index(CUSTOMERS_OF_EDGE))
    });
}

/// Log entries of many edges, and how much more ten times the edges cost.
pub(super) fn many_edges(clock: Option<Clock>) -> [Figure; 2] {
    let [few, many] = in_turns([EDGES / 10, EDGES].map(edges), clock, |trial| {
        edges_load(trial, MEASURED_MS / TURNS);
    });
    let busier = busier(clock, few, many);
    let entries = Growth::of(few, many, |traffic| traffic.entries);
    let batches = Growth::of(few, many, |traffic| traffic.batches);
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
                "as many against a tenth of them: log entries {entries}, from batches {batches} (at most {BATCHES_GROWTH_MAX}); \
                 messages of the servers {messages}, lines in them {lines}, commands applied {commands}{} (each at most {WORK_GROWTH_MAX})",
                in_words(busier)
            ),
            is_met: batches.0 <= BATCHES_GROWTH_MAX.0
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
/// How long a caller that holds units must be unused before an edge drops its cells.
const REST_MS: u64 = 600_000;
/// So long after that what they had is back in the ledger and their books rest: two rounds of an issuer, which looks after
/// 2,500 such accounts a second at least.
const IDLE_SETTLE_MS: u64 = 900_000;

const IDLE_GROWTH_MAX: Growth = Growth(110);

fn at_its_edge(caller: usize) -> (usize, usize) {
    (caller % IDLE_EDGES, caller)
}

fn active(rng: &mut Rng) -> (usize, usize) {
    at_its_edge(rng.index(ACTIVE))
}

/// A cluster that has settled with so many idle accounts beside the active ones.
fn idle(idle: usize) -> Trial {
    let mut trial = Trial::start(Setup {
        commits_fast: true,
        ..Setup::new(IDLE_EDGES, ACTIVE + idle)
    });
    let mut next = ACTIVE;
    let met = idle as u64 * 1000 / MEET_MS;
    load(&mut trial, MEET_MS, met, |_| {
        next += 1;
        at_its_edge(next - 1)
    });
    let mut checks = 0;
    load(&mut trial, MEET_MS, ACTIVE_PER_SECOND, |rng| {
        checks += 1;
        let met = (checks / ACTIVE_BEGIN_EVERY).clamp(1, ACTIVE);
        at_its_edge(rng.index(met))
    });
    load(
        &mut trial,
        REST_MS + IDLE_SETTLE_MS,
        ACTIVE_PER_SECOND,
        active,
    );
    trial
}

/// Whether accounts that are idle cost anything.
pub(super) fn idle_accounts(clock: Option<Clock>) -> Figure {
    let [few, many] = in_turns(IDLE.map(idle), clock, |trial| {
        load(trial, MEASURED_MS, ACTIVE_PER_SECOND, active);
    });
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
