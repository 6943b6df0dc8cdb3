//! Measures the thundering herd after an outage: how many of the edges that ran out of units ask
//! their issuer at the same moment, and how soon all of them are served.
//!
//! A new issuer also asks every edge what it holds of each account, to find lost units. The issuer
//! sets the pace of these counts itself, so they are shown beside the herd and not as a part of it.

use super::super::traffic::Traffic;
use super::Figure;
use super::trial::{Setup, Trial};

pub(super) const EDGES: usize = 1000;
/// Customers in all …
const CUSTOMERS: usize = 100;
/// … and those that one edge meets.
const CUSTOMERS_OF_EDGE: usize = 2;
/// Checks at each edge: what it holds is gone after some seconds.
const EDGE_PER_SECOND: u64 = 20;

const SETTLE_MS: u64 = 10_000;
const ORDINARY_MS: u64 = 5000;
/// Longer than a contact lives, and than units last.
const TROUBLE_MS: u64 = 15_000;
const AFTER_MS: u64 = 4000;
/// What is counted together.
const PART_MS: u64 = 100;

/// The longest interval between an edge's attempts to reconnect. As with the real QUIC dialer, each
/// edge picks its own moments.
const DIAL_MS: u64 = 1000;

/// Of all edges, so many percent may ask in the same [`PART_MS`].
const PERCENT_MAX: u64 = 50;
/// Until every account is served that had run out: its edge dials, and then asks again after its pause, which is a second by then.
const SERVED_MS_MAX: u64 = 3000;

/// Why the edges ran out of units.
#[derive(Clone, Copy, Debug)]
pub enum Trouble {
    /// No edge reached any node.
    CutOff,
    /// The issuer did not answer. All edges hear of its successor at once.
    NoIssuer,
}

pub(super) const TROUBLES: [Trouble; 2] = [Trouble::CutOff, Trouble::NoIssuer];

fn load(trial: &mut Trial, lasts_ms: u64) -> Traffic {
    let edges = trial.cluster.world.edges.len();
    trial.load(lasts_ms, EDGE_PER_SECOND * edges as u64, |rng| {
        let edge = rng.index(edges);
        let first = edge * CUSTOMERS_OF_EDGE % CUSTOMERS;
        (edge, first + rng.index(CUSTOMERS_OF_EDGE))
    })
}

/// The most in any part.
fn peak(parts: &[Traffic], count: fn(&Traffic) -> u64) -> u64 {
    parts.iter().map(count).max().unwrap_or(0)
}

/// Measures what this many edges ask once the trouble is over, and how soon all are served.
///
/// # Panics
/// Panics if no edge runs out of units.
#[must_use]
pub fn after(trouble: Trouble, edges: usize) -> Figure {
    let mut trial = Trial::start(Setup {
        nodes: 3,
        commits_fast: true,
        ..Setup::new(edges, CUSTOMERS)
    });
    load(&mut trial, SETTLE_MS);
    let ordinary: Vec<_> = (0..ORDINARY_MS / PART_MS)
        .map(|_| load(&mut trial, PART_MS))
        .collect();
    match trouble {
        Trouble::CutOff => {
            for edge in 0..edges {
                let lasts_ms = TROUBLE_MS + trial.rng.below(DIAL_MS);
                trial.cluster.cut_off(edge, lasts_ms);
            }
        }
        Trouble::NoIssuer => trial.cluster.handicaps(0).ignores_leases = true,
    }
    load(&mut trial, TROUBLE_MS);
    let (over_at, ran_out) = (trial.now(), trial.tally().starved.len());
    assert!(ran_out > 0, "no edge ran out of units");
    if matches!(trouble, Trouble::NoIssuer) {
        let slots = Vec::from_iter(trial.cluster.world.slots.clone());
        trial.cluster.assign(slots, 1);
    }
    let (mut parts, mut served_ms) = (Vec::new(), None);
    while trial.now() < over_at + AFTER_MS {
        parts.push(load(&mut trial, PART_MS));
        if trial.tally().starved.is_empty() {
            served_ms.get_or_insert(trial.now() - over_at);
        }
    }
    let asked = peak(&parts, |traffic| traffic.asked);
    let of = match trouble {
        Trouble::CutOff => "were cut off",
        Trouble::NoIssuer => "had no issuer",
    };
    let against = |count: fn(&Traffic) -> u64| {
        format!("{} against {}", peak(&parts, count), peak(&ordinary, count))
    };
    Figure {
        text: format!(
            "{edges} edges {of} for {} s, and {ran_out} accounts ran out at them: in the busiest {PART_MS} ms after it, against the \
             busiest before, their issuer is asked {} times (at most {PERCENT_MAX} % of the edges), and there are {} reports with \
             their answers, {} counts with their answers and {} log entries; all are served after {} ms (at most {SERVED_MS_MAX})",
            TROUBLE_MS / 1000,
            against(|traffic| traffic.asked),
            against(|traffic| traffic.reports),
            against(|traffic| traffic.recalls),
            against(|traffic| traffic.entries),
            served_ms.map_or("more".to_owned(), |ms| ms.to_string()),
        ),
        is_met: asked * 100 <= PERCENT_MAX * edges as u64
            && served_ms.is_some_and(|ms| ms <= SERVED_MS_MAX),
    }
}
