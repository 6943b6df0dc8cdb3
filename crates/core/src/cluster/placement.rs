//! Computes the slot assignments that the leader proposes when a node is silent or slots have no
//! owner.
//!
//! The functions are pure: the caller says which nodes are alive, and the ledger says who owns each
//! slot. Each proposal carries the epochs that it expects, so a leader that stalled and wakes up
//! changes nothing (see the compare-and-set in [`crate::ledger::tables::slots`]).
//!
//! A slot with a live owner moves only after the owner has released it ([`surplus`]), because its
//! pool would otherwise be stranded. A drained node releases its slots and gets no new ones, unless
//! no other node is alive.

use crate::base::ids::{Boot, Epoch, NodeId, SLOTS, Slot};
use crate::ledger::Ledger;
use crate::protocol::command::Assign;
use crate::protocol::message::Route;
use std::collections::{BTreeMap, BTreeSet};

/// Most slots that nodes are asked to release at a time: a part of them each does without its
/// issuer for a moment.
pub const RELEASED_AT_ONCE: usize = 64;

/// What slots nodes have released, by owner.
pub type Released = BTreeMap<NodeId, BTreeSet<Slot>>;

/// The live nodes that the ledger knows under the boot they were heard under.
fn able(ledger: &Ledger, live: &BTreeMap<NodeId, Boot>) -> BTreeMap<NodeId, Boot> {
    let is_latest = |(node, boot): &(&NodeId, &Boot)| ledger.node_boot(**node) == Some(**boot);
    live.iter()
        .filter(is_latest)
        .map(|(node, boot)| (*node, *boot))
        .collect()
}

/// The able nodes that get slots: those that are not drained, or all of them if all are drained.
fn takers(ledger: &Ledger, able: &BTreeMap<NodeId, Boot>) -> BTreeSet<NodeId> {
    let all = || able.keys().copied();
    let takers: BTreeSet<NodeId> = all().filter(|node| !ledger.is_drained(*node)).collect();
    if takers.is_empty() {
        all().collect()
    } else {
        takers
    }
}

/// Slots that nodes are to release for others, by owner: all of drained nodes, and where slots are
/// to be `spread` evenly also those that a node has beyond its part while another has less; at most
/// [`RELEASED_AT_ONCE`] of each. Empty while a slot has no live owner: that comes first.
#[must_use]
pub fn surplus(ledger: &Ledger, live: &BTreeMap<NodeId, Boot>, spread: bool) -> Released {
    surplus_of(&Vec::from_iter(ledger.routes()), ledger, live, spread)
}

/// Works like [`surplus`], as if there were no other slots than those of `routes`.
#[must_use]
pub fn surplus_of(
    routes: &[Route],
    ledger: &Ledger,
    live: &BTreeMap<NodeId, Boot>,
    spread: bool,
) -> Released {
    let live = able(ledger, live);
    let takers = takers(ledger, &live);
    let mut owned: BTreeMap<NodeId, BTreeSet<Slot>> =
        live.keys().map(|node| (*node, BTreeSet::new())).collect();
    for route in routes {
        match route.owner {
            Some((node, boot)) if live.get(&node) == Some(&boot) => {
                owned.entry(node).or_default().insert(route.slot);
            }
            _ => return Released::new(),
        }
    }
    let Some(part) = routes.len().checked_div(takers.len()) else {
        return Released::new();
    };
    let counts = owned.iter().map(|(node, slots)| (node, slots.len()));
    let (taking, drained): (Vec<_>, Vec<_>) = counts.partition(|(node, _)| takers.contains(node));
    // A difference of one slot is not an imbalance. The slots of drained nodes are used first.
    let lacking = taking.iter().map(|(_, count)| part.saturating_sub(*count));
    let coming = drained.iter().map(|(_, count)| count).sum();
    let mut lacking = if spread {
        lacking.sum::<usize>().saturating_sub(coming)
    } else {
        0
    };
    let mut surplus = Released::new();
    for (node, slots) in owned {
        let too_many = if takers.contains(&node) {
            let too_many = slots.len().saturating_sub(part).min(lacking);
            lacking = lacking.saturating_sub(too_many);
            too_many
        } else {
            slots.len()
        };
        let given: BTreeSet<Slot> = slots
            .into_iter()
            .take(too_many.min(RELEASED_AT_ONCE))
            .collect();
        if !given.is_empty() {
            surplus.insert(node, given);
        }
    }
    surplus
}

/// The assignments that give every slot a live owner, spread evenly; empty when all have one.
///
/// `live` are the nodes heard of recently, each with the boot it was heard under. A node that is
/// heard under another boot than its latest counts as silent. What a node has `released` goes to
/// another, if there is one. A drained node gets nothing unless all that live are.
#[must_use]
pub fn plan(ledger: &Ledger, live: &BTreeMap<NodeId, Boot>, released: &Released) -> Vec<Assign> {
    plan_of(&Vec::from_iter(ledger.routes()), ledger, live, released)
}

/// Works like [`plan`], as if there were no other slots than those of `routes`.
#[must_use]
pub fn plan_of(
    routes: &[Route],
    ledger: &Ledger,
    live: &BTreeMap<NodeId, Boot>,
    released: &Released,
) -> Vec<Assign> {
    let live = able(ledger, live);
    let takers = takers(ledger, &live);
    let is_released = |node: &NodeId, slot: &Slot| {
        released.get(node).is_some_and(|slots| slots.contains(slot))
            && takers.iter().any(|taker| taker != node)
    };
    let mut load: BTreeMap<NodeId, usize> = takers.iter().map(|node| (*node, 0)).collect();
    let mut orphans: Vec<(Slot, Epoch, Option<NodeId>)> = Vec::new();
    for &Route { slot, epoch, owner } in routes {
        match owner {
            Some((node, boot)) if live.get(&node) == Some(&boot) && !is_released(&node, &slot) => {
                if let Some(count) = load.get_mut(&node) {
                    *count = count.saturating_add(1);
                }
            }
            owner => orphans.push((slot, epoch, owner.map(|(node, _)| node))),
        }
    }
    let mut given: BTreeMap<NodeId, Vec<(Slot, Epoch)>> = BTreeMap::new();
    for (slot, epoch, before) in orphans {
        let is_back = |node: &NodeId| before == Some(*node) && is_released(node, &slot);
        let Some((node, count)) = load
            .iter_mut()
            .filter(|(node, _)| !is_back(node))
            .min_by_key(|(node, count)| (**count, **node))
        else {
            break;
        };
        *count = count.saturating_add(1);
        given.entry(*node).or_default().push((slot, epoch));
    }
    debug_assert!(given.values().map(Vec::len).sum::<usize>() <= usize::from(SLOTS));
    given
        .into_iter()
        .filter_map(|(node, slots)| {
            live.get(&node).map(|boot| Assign {
                slots,
                node,
                boot: *boot,
            })
        })
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::ids::{Incarnation, Nonce};
    use crate::base::time::LedgerTime;
    use crate::model::account::Name;
    use crate::protocol::admin::{AdminCommand, Change};
    use crate::protocol::command::{Command, Entry, OpenNode};

    fn apply(ledger: &mut Ledger, commands: Vec<Command>) {
        let index = ledger.index() + 1;
        ledger.apply(
            index,
            &Entry {
                time: LedgerTime(index),
                commands,
            },
        );
    }

    fn open(ledger: &mut Ledger, node: u64, nonce: u64) -> Boot {
        let open = OpenNode {
            node: NodeId(node),
            nonce: Nonce(nonce),
        };
        apply(ledger, vec![Command::OpenNode(open)]);
        ledger.node_boot(NodeId(node)).unwrap()
    }

    fn owned(ledger: &Ledger, node: u64) -> usize {
        let owner = |slot| ledger.route(slot).owner.map(|(node, _)| node);
        Slot::all()
            .filter(|slot| owner(*slot) == Some(NodeId(node)))
            .count()
    }

    #[test]
    fn slots_spread_evenly_and_only_orphans_move() {
        let mut ledger = Ledger::new(Incarnation(1));
        let mut live: BTreeMap<NodeId, Boot> = (1..=3)
            .map(|node| (NodeId(node), open(&mut ledger, node, 1)))
            .collect();
        let assigns = plan(&ledger, &live, &Released::new());
        apply(
            &mut ledger,
            assigns.into_iter().map(Command::Assign).collect(),
        );
        assert_eq!([1, 2, 3].map(|node| owned(&ledger, node)), [342, 341, 341]);
        assert!(plan(&ledger, &live, &Released::new()).is_empty());
        live.remove(&NodeId(2));
        let assigns = plan(&ledger, &live, &Released::new());
        apply(
            &mut ledger,
            assigns.into_iter().map(Command::Assign).collect(),
        );
        assert_eq!([1, 2, 3].map(|node| owned(&ledger, node)), [512, 0, 512]);
    }

    #[test]
    fn a_node_heard_under_an_old_boot_gets_nothing() {
        let mut ledger = Ledger::new(Incarnation(1));
        let old = open(&mut ledger, 1, 1);
        open(&mut ledger, 1, 2);
        assert!(
            plan(
                &ledger,
                &BTreeMap::from([(NodeId(1), old)]),
                &Released::new()
            )
            .is_empty()
        );
    }

    #[test]
    fn a_node_that_is_back_gets_its_part_of_what_others_release() {
        let mut ledger = Ledger::new(Incarnation(1));
        let mut live: BTreeMap<NodeId, Boot> = (1..=2)
            .map(|node| (NodeId(node), open(&mut ledger, node, 1)))
            .collect();
        let assigns = plan(&ledger, &live, &Released::new());
        let commands = assigns.into_iter().map(Command::Assign);
        apply(&mut ledger, commands.collect());
        live.insert(NodeId(3), open(&mut ledger, 3, 1));
        let mut rounds = 0;
        loop {
            let released = surplus(&ledger, &live, true);
            if released.is_empty() {
                break;
            }
            assert!(
                released
                    .values()
                    .all(|slots| slots.len() <= RELEASED_AT_ONCE)
            );
            let assigns = plan(&ledger, &live, &released);
            let commands = assigns.into_iter().map(Command::Assign);
            apply(&mut ledger, commands.collect());
            rounds += 1;
            assert!(rounds < 10, "it comes to an end");
        }
        let mut parts = [1, 2, 3].map(|node| owned(&ledger, node));
        parts.sort_unstable();
        assert_eq!(parts, [341, 341, 342]);
        // Alone, a node keeps what it released.
        live.retain(|node, _| *node == NodeId(1));
        let all = Slot::all().collect();
        let assigns = plan(&ledger, &live, &Released::from([(NodeId(1), all)]));
        let slots: usize = assigns.iter().map(|assign| assign.slots.len()).sum();
        assert_eq!(slots, 1024 - owned(&ledger, 1));
    }

    fn drain(ledger: &mut Ledger, node: u64, drained: bool) {
        let command = AdminCommand {
            principal: Name::new("ann").unwrap(),
            idempotency_key: None,
            base_revision: None,
            reason: "its disk is replaced".into(),
            change: Change::SetNodeDrained {
                node: NodeId(node),
                drained,
            },
        };
        apply(ledger, vec![Command::Admin(Box::new(command))]);
        assert_eq!(ledger.is_drained(NodeId(node)), drained);
    }

    /// What three nodes own once nothing more is to be released.
    fn moved(ledger: &mut Ledger, live: &BTreeMap<NodeId, Boot>, spread: bool) -> [usize; 3] {
        for _ in 0..20 {
            let released = surplus(ledger, live, spread);
            let assigns = plan(ledger, live, &released);
            assert_eq!(released.is_empty(), assigns.is_empty(), "all find a taker");
            if assigns.is_empty() {
                return [1, 2, 3].map(|node| owned(ledger, node));
            }
            assert!(
                released
                    .values()
                    .all(|slots| slots.len() <= RELEASED_AT_ONCE)
            );
            let commands = assigns.into_iter().map(Command::Assign);
            apply(ledger, commands.collect());
        }
        panic!("it comes to an end");
    }

    #[test]
    fn a_drained_node_owns_nothing_while_another_can_and_gets_its_part_once_it_is_resumed() {
        let mut ledger = Ledger::new(Incarnation(1));
        let mut live: BTreeMap<NodeId, Boot> = (1..=3)
            .map(|node| (NodeId(node), open(&mut ledger, node, 1)))
            .collect();
        drain(&mut ledger, 3, true);
        let assigns = plan(&ledger, &live, &Released::new());
        let commands = assigns.into_iter().map(Command::Assign);
        apply(&mut ledger, commands.collect());
        assert_eq!([1, 2, 3].map(|node| owned(&ledger, node)), [512, 512, 0]);

        drain(&mut ledger, 2, true);
        assert_eq!(moved(&mut ledger, &live, false), [1024, 0, 0]);

        // The last that could: those that are drained issue after all, and no longer than they
        // must.
        let boot = live.remove(&NodeId(1)).unwrap();
        let assigns = plan(&ledger, &live, &Released::new());
        let commands = assigns.into_iter().map(Command::Assign);
        apply(&mut ledger, commands.collect());
        assert_eq!(moved(&mut ledger, &live, true), [0, 512, 512]);
        live.insert(NodeId(1), boot);
        assert_eq!(moved(&mut ledger, &live, false), [1024, 0, 0]);

        // A start anew changes nothing in that.
        live.insert(NodeId(2), open(&mut ledger, 2, 2));
        assert_eq!(moved(&mut ledger, &live, true), [1024, 0, 0]);
        drain(&mut ledger, 2, false);
        assert_eq!(moved(&mut ledger, &live, false), [1024, 0, 0]);
        assert_eq!(moved(&mut ledger, &live, true), [512, 512, 0]);
        drain(&mut ledger, 3, false);
        let mut parts = moved(&mut ledger, &live, true);
        parts.sort_unstable();
        assert_eq!(parts, [341, 341, 342]);

        // The slots of the drained node are enough, so no other node releases any.
        drain(&mut ledger, 1, true);
        let released = surplus(&ledger, &live, true);
        assert_eq!(released.keys().collect::<Vec<_>>(), [&NodeId(1)]);
    }
}
