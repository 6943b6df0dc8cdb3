//! Measurements ("figures") of the lease protocol on a healthy network: how much of a quota can be
//! used, how often edges ask for units, and how the cost grows. Each has a regression budget.
//!
//! Each is a scenario of the simulated world, with real edges and without the observer, so it can
//! run millions of checks. Every check costs one unit. Start reading at `trial.rs`.

mod demand;
mod growth;
pub mod herd;
mod last;
mod midnight;
mod trial;
mod zipf;

use std::time::Duration;

/// What was measured, and whether it is good enough.
#[derive(Clone, Debug)]
pub struct Figure {
    /// The result and its regression budget, as text.
    pub text: String,
    /// True if the result is within its budget.
    pub is_met: bool,
}

/// Who is told of each figure as soon as it is there.
type Seen<'s> = &'s mut dyn FnMut(&Figure);

/// Tells how much processor time this thread has used.
///
/// Whoever prints figures may have one. Tests have none: what hangs on the machine decides none of them.
pub type Clock = fn() -> Duration;

/// A way to measure, and its name.
pub struct Measure {
    /// One word, or some with hyphens.
    pub name: &'static str,
    run: fn(Option<Clock>, Seen<'_>),
}

/// All there are. Those that take longest come last.
pub const ALL: [Measure; 10] = [
    Measure {
        name: "quiet-account",
        run: |_, seen| seen(&demand::quiet_account(demand::QUIET_CHECKS)),
    },
    Measure {
        name: "busy-account",
        run: |_, seen| seen(&demand::one_account(demand::ONE_CHECKS)),
    },
    Measure {
        name: "small-quota",
        run: |_, seen| {
            last::SMALL
                .into_iter()
                .map(|load| last::small_quota(load, last::SMALL_SEEDS))
                .for_each(|figure| seen(&figure));
        },
    },
    Measure {
        name: "large-quota",
        run: |_, seen| {
            last::LARGE
                .into_iter()
                .map(last::large_quota)
                .for_each(|figure| seen(&figure));
        },
    },
    Measure {
        name: "messages",
        run: |_, seen| seen(&growth::messages(&growth::HOT)),
    },
    Measure {
        name: "midnight",
        run: |_, seen| seen(&midnight::peak()),
    },
    Measure {
        name: "herd",
        run: |_, seen| {
            for trouble in herd::TROUBLES {
                seen(&herd::after(trouble, herd::EDGES));
            }
        },
    },
    Measure {
        name: "edges",
        run: |clock, seen| growth::many_edges(clock).iter().for_each(seen),
    },
    Measure {
        name: "idle-accounts",
        run: |clock, seen| seen(&growth::idle_accounts(clock)),
    },
    Measure {
        name: "many-accounts",
        run: |_, seen| seen(&demand::many_accounts()),
    },
];

impl Measure {
    /// The one of a name, or of a number: its place in [`ALL`], from 1.
    #[must_use]
    pub fn find(name: &str) -> Option<&'static Self> {
        const { &ALL }
            .iter()
            .enumerate()
            .find(|(place, measure)| measure.name == name || (place + 1).to_string() == name)
            .map(|(_, measure)| measure)
    }

    /// Measures; `seen` is told each figure as it comes. Without a clock none is about processor time.
    pub fn run(&self, clock: Option<Clock>, mut seen: impl FnMut(&Figure)) {
        (self.run)(clock, &mut seen);
    }
}

/// The tests run smaller sizes, because a debug build does not optimize the edge.
#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_small_quota_is_used_to_its_last_unit_before_anybody_is_refused() {
        for load in last::SMALL {
            let figure = last::small_quota(load, 2);
            assert!(figure.is_met, "{}", figure.text);
        }
    }

    #[test]
    fn an_edge_and_an_issuer_speak_of_busy_accounts_together() {
        let figure = growth::messages(&[100]);
        assert!(figure.is_met, "{}", figure.text);
    }

    #[test]
    fn edges_do_not_all_ask_at_once_after_an_outage() {
        for trouble in herd::TROUBLES {
            let figure = herd::after(trouble, 100);
            assert!(figure.is_met, "{}", figure.text);
        }
    }

    #[test]
    fn neither_a_busy_nor_a_quiet_account_costs_many_round_trips() {
        for figure in [demand::one_account(30_000), demand::quiet_account(40)] {
            assert!(figure.is_met, "{}", figure.text);
        }
    }
}
