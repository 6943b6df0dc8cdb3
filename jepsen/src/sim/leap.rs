//! Makes monotonic clocks jump forward by seconds to days, to test that quotas do not rely on them.
//!
//! Rates, permits and window boundaries assume that clock speeds differ by at most 1%, so these
//! runs have only quotas without a window. All checks stay enabled: no unit may be issued twice,
//! lost or billed twice. Like `CLOCK_BOOTTIME`, the clocks ([`super::clock`]) never go backwards.
//! Connections are unaffected, because QUIC uses a different clock.

use super::catalog;
use super::network::Actor;
use super::situations::Situation;
use super::world::{Event, World};
use tollgate_core::base::ids::{NodeId, Slot};

const SECOND_MS: u64 = 1000;
const HOUR_MS: u64 = 3600 * SECOND_MS;
/// How far a clock leaps: less than a contact lives, more than an account takes to be idle, and days.
const LEAPS_MS: [u64; 6] = [
    SECOND_MS,
    4 * SECOND_MS,
    40 * SECOND_MS,
    HOUR_MS,
    24 * HOUR_MS,
    9 * 24 * HOUR_MS,
];

impl World {
    /// One clock leaps, and the next one's time.
    pub(super) fn next_leap(&mut self) {
        let (true, Some((low, high))) = (self.busy, self.scenario.leap_gap_ms) else {
            return;
        };
        let is_played = self.script.leaps.begin(&mut self.random.leaps);
        let rng = &mut self.random.leaps;
        let gap = rng.between(low, high);
        let (node, edge) = (rng.index(self.nodes.len()), rng.index(self.edges.len()));
        let actor = if rng.chance(500) {
            Actor::Node(node)
        } else {
            Actor::Edge(edge)
        };
        let leap_ms = rng.pick(&LEAPS_MS);
        self.at(gap, Event::Leap);
        if is_played && self.start_of(actor).is_some() {
            self.leap(actor, leap_ms);
        }
    }

    fn leap(&mut self, actor: Actor, ms: u64) {
        self.story.tell(self.now, || {
            format!("* the monotonic clock of {actor} leaps by {ms} ms")
        });
        match actor {
            Actor::Node(number) => {
                if self.has_issued(self.nodes[number].id()) {
                    self.reach(Situation::IssuersClockLeaps);
                }
                self.nodes[number].leap(ms);
                if self.runs(actor) {
                    self.run_node(number);
                }
            }
            Actor::Edge(number) => {
                if self.edges[number].seen.holds_units() {
                    self.reach(Situation::EdgesClockLeaps);
                }
                self.edges[number].leap(ms);
                if self.runs(actor) {
                    self.run_edge(number);
                }
            }
        }
    }

    /// Whether units are out of which a node is the issuer.
    fn has_issued(&self, id: NodeId) -> bool {
        let naive = &self.truth.naive;
        let mut customers = (0..self.scenario.customers.len()).map(catalog::customer);
        customers.any(|customer| {
            let owned = naive.slots.get(&Slot::of(&customer));
            let owner = owned.and_then(|(_, owner)| *owner);
            owner.is_some_and(|(node, _)| node == id) && naive.has_out(&customer)
        })
    }
}
