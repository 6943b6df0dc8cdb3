//! Decides, on the leader, which nodes are alive.
//!
//! A node counts as failed once it misses two rounds of confirmations. If it is heard from again
//! under the same boot, it lost its slots needlessly, so its timeout is doubled, up to
//! [`SILENCE_MAX_MS`]. Time during which the leader itself was stalled does not count against other
//! nodes.
//!
//! A node that is heard from also counts as failed while it does not store the leader's entries, because
//! it cannot serve from an outdated replica. Its disk may hang, or the way to it may be closed.
//!
//! A new leader has not heard from any node yet, so it gives each a full timeout. The exception is
//! the previous leader, whose silence usually caused the election. It gets only the time for a few
//! messages, which is enough if it transferred its leadership on purpose.
//!
//! The module does no I/O. [`crate::cluster::coordinator`] passes in messages and the time.

use super::confirmer::CONFIRM_MS;
use std::collections::{BTreeMap, BTreeSet};
use tollgate_core::base::ids::{Boot, NodeId, Slot};
use tollgate_core::base::time::{Mono, Received};
use tollgate_core::ledger::Ledger;

/// How long a node may be silent before its slots move: two rounds of confirmations plus network
/// delay.
pub const SILENCE_MS: u64 = 600;
/// The longest timeout for a node that was wrongly declared failed. It keeps a takeover within two
/// seconds.
pub const SILENCE_MAX_MS: u64 = 1500;
/// How long a node keeps its longer timeout after it was wrongly declared failed.
pub const FLAP_MEMORY_MS: u64 = 60_000;
/// The longest normal gap between two checks. Any time beyond it counts as a stall of the leader.
pub const STALL_MS: u64 = 100;
/// How long a node may take to store a committed entry. Its last confirmation has expired by then.
pub const STORE_MS_MAX: u64 = 3000;
/// How long all nodes must have been alive before slots move just to balance them.
pub const STEADY_MS: u64 = 5000;
/// The timeout for the previous leader, and the longest that a new leader waits to hear from the
/// other nodes before it reports which are alive.
pub const FIRST_WORD_MS: u64 = 100;
/// How long slots that never had an owner wait for all voters. Otherwise the first node would get
/// them all.
pub const FIRST_OWNERS_WAIT_MS: u64 = 3000;

const _: () = assert!(SILENCE_MS > 2 * CONFIRM_MS);

/// Tracks which nodes the leader has heard from recently. Each new leadership starts a new one.
#[derive(Clone, Debug)]
pub struct FailureDetector {
    since: Mono,
    looked_at: Mono,
    predecessor: Option<NodeId>,
    heard: BTreeMap<NodeId, (Boot, Mono)>,
    /// Each node's latest boot in the ledger. A change during this leadership counts as a sign of
    /// life.
    boots: BTreeMap<NodeId, Boot>,
    /// The nodes that count as failed, with their boots.
    silent: BTreeMap<NodeId, Boot>,
    /// The nodes that are shutting down, with their boots.
    leaving: BTreeMap<NodeId, Boot>,
    /// When a node last came or went.
    moved_at: Mono,
    /// For each node that was wrongly declared failed, its longer timeout and when that last
    /// happened.
    patience: BTreeMap<NodeId, (u64, Mono)>,
    /// For each node that is behind, an entry that it lacks, and since when that has been committed.
    lacking: BTreeMap<NodeId, (u64, Mono)>,
}

impl FailureDetector {
    /// A leadership that begins now.
    #[must_use]
    pub fn new(
        now: Mono,
        predecessor: Option<NodeId>,
        ledger: &Ledger,
        voters: &BTreeSet<NodeId>,
    ) -> Self {
        let boots = voters
            .iter()
            .filter_map(|node| Some((*node, ledger.node_boot(*node)?)))
            .collect();
        Self {
            since: now,
            looked_at: now,
            predecessor,
            heard: BTreeMap::new(),
            boots,
            silent: BTreeMap::new(),
            leaving: BTreeMap::new(),
            moved_at: now,
            patience: BTreeMap::new(),
            lacking: BTreeMap::new(),
        }
    }

    /// A node confirmed under a boot.
    pub fn handle_heard(&mut self, at: Received, node: NodeId, boot: Boot) {
        let (known, last) = self.heard.entry(node).or_insert((boot, at.0));
        if boot >= *known {
            (*known, *last) = (boot, at.0.max(*last));
        }
    }

    /// A node is about to stop, and its slots can go to others.
    pub fn handle_leaving(&mut self, node: NodeId, boot: Boot) {
        self.leaving.insert(node, boot);
    }

    /// Notes the last entry that each node has stored.
    pub fn handle_stored(&mut self, now: Mono, stored: &BTreeMap<NodeId, u64>, committed: u64) {
        self.forgive_stall(now);
        if self.stalled(now).next().is_some() {
            self.moved_at = now;
        }
        self.lacking
            .retain(|node, (index, _)| stored.get(node).is_some_and(|it| it < index));
        for (node, _) in stored.iter().filter(|(_, index)| **index < committed) {
            self.lacking.entry(*node).or_insert((committed, now));
        }
    }

    /// The nodes that have lacked a committed entry for [`STORE_MS_MAX`], although they are not silent.
    pub fn stalled(&self, now: Mono) -> impl Iterator<Item = NodeId> {
        let late = self
            .lacking
            .iter()
            .filter(move |(_, (_, since))| now.since_ms(*since) >= STORE_MS_MAX);
        late.map(|(node, _)| *node)
            .filter(|node| self.heard.contains_key(node) && !self.silent.contains_key(node))
    }

    /// Whether no node has come or gone for [`STEADY_MS`].
    #[must_use]
    pub fn is_steady(&self, now: Mono) -> bool {
        now.since_ms(self.moved_at) >= STEADY_MS
    }

    /// Returns the nodes that count as alive with their boots, or `None` if it is too early to
    /// tell. `slots` are those that need an issuer.
    #[must_use]
    pub fn live(
        &mut self,
        now: Mono,
        ledger: &Ledger,
        slots: &[Slot],
        voters: &BTreeSet<NodeId>,
    ) -> Option<BTreeMap<NodeId, Boot>> {
        self.forgive_stall(now);
        self.follow_boots(now, ledger, voters);
        let leading_ms = now.since_ms(self.since);
        let all_heard = voters.iter().all(|node| self.heard.contains_key(node));
        if !all_heard && leading_ms < FIRST_WORD_MS {
            return None;
        }
        let without_owner = || slots.iter().any(|slot| ledger.route(*slot).owner.is_none());
        if !all_heard && leading_ms < FIRST_OWNERS_WAIT_MS && without_owner() {
            return None;
        }
        self.follow_silence(now, voters);
        let alive = |node: &NodeId| match self.heard.get(node) {
            _ if self.stalled(now).any(|it| it == *node) => None,
            Some((boot, _)) if self.leaving.get(node) == Some(boot) => None,
            Some((boot, _)) => (!self.silent.contains_key(node)).then_some(*boot),
            None if self.predecessor == Some(*node) => None,
            None => (leading_ms < SILENCE_MS)
                .then(|| self.boots.get(node).copied())
                .flatten(),
        };
        Some(
            voters
                .iter()
                .filter_map(|node| Some((*node, alive(node)?)))
                .collect(),
        )
    }

    /// Returns for how many ms [`Self::live`] has no news unless a node is heard from, which is until
    /// the first confirmation is overdue. That time does not count as a stall.
    pub(super) fn rest_ms(&mut self, now: Mono) -> u64 {
        let living = self
            .heard
            .iter()
            .filter(|(node, _)| !self.silent.contains_key(node));
        // A node that was removed is neither heard from nor declared failed.
        let heard = living
            .map(|(_, (_, at))| *at)
            .filter(|at| now.since_ms(*at) <= SILENCE_MAX_MS);
        let oldest = heard
            .min()
            .filter(|_| now.since_ms(self.since) > FIRST_OWNERS_WAIT_MS);
        self.looked_at = oldest.map_or(now, |at| at.plus_ms(SILENCE_MS / 2).max(now));
        self.looked_at.since_ms(now)
    }

    /// Extends all timeouts by the time during which this node itself was stalled.
    fn forgive_stall(&mut self, now: Mono) {
        let stall = now.since_ms(self.looked_at).saturating_sub(STALL_MS);
        self.looked_at = now;
        if stall > 0 {
            self.since = self.since.plus_ms(stall);
            let heard = self.heard.values_mut().map(|(_, at)| at);
            for at in heard.chain(self.lacking.values_mut().map(|(_, since)| since)) {
                *at = at.plus_ms(stall).min(now);
            }
        }
    }

    fn follow_silence(&mut self, now: Mono, voters: &BTreeSet<NodeId>) {
        self.patience
            .retain(|_, (_, at)| now.since_ms(*at) < FLAP_MEMORY_MS);
        for node in voters {
            let Some((boot, at)) = self.heard.get(node).copied() else {
                continue;
            };
            let patience = self.patience.get(node).map_or(SILENCE_MS, |(ms, _)| *ms);
            if now.since_ms(at) >= patience {
                self.silent.insert(*node, boot);
                self.moved_at = now;
            } else if self.silent.remove(node) == Some(boot) {
                let more = patience.saturating_mul(2).min(SILENCE_MAX_MS);
                self.patience.insert(*node, (more, now));
            }
        }
    }

    fn follow_boots(&mut self, now: Mono, ledger: &Ledger, voters: &BTreeSet<NodeId>) {
        for node in voters {
            let Some(boot) = ledger.node_boot(*node) else {
                continue;
            };
            if self.boots.insert(*node, boot) != Some(boot) {
                self.moved_at = now;
                self.handle_heard(Received(now), *node, boot);
                self.lacking.remove(node);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tollgate_core::base::ids::{Incarnation, Nonce};
    use tollgate_core::base::time::LedgerTime;
    use tollgate_core::cluster::placement;
    use tollgate_core::protocol::command::{Command, Entry, OpenNode};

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

    fn nodes(live: &Option<BTreeMap<NodeId, Boot>>) -> Vec<u64> {
        live.as_ref().unwrap().keys().map(|node| node.0).collect()
    }

    fn three(owned: bool) -> (Ledger, BTreeSet<NodeId>, [Boot; 3]) {
        let mut ledger = Ledger::new(Incarnation(1));
        let boots = [1, 2, 3].map(|node| open(&mut ledger, node, 1));
        if owned {
            let live = [1, 2, 3].map(NodeId).into_iter().zip(boots).collect();
            let assigns = placement::plan(&ledger, &live, &placement::Released::new());
            apply(
                &mut ledger,
                assigns.into_iter().map(Command::Assign).collect(),
            );
        }
        (ledger, [1, 2, 3].map(NodeId).into(), boots)
    }

    #[test]
    fn a_new_leader_judges_its_predecessor_soon_and_the_others_later() {
        let (ledger, voters, boots) = three(true);
        let mut detector = FailureDetector::new(Mono(1000), Some(NodeId(1)), &ledger, &voters);
        detector.handle_heard(Received(Mono(1000)), NodeId(2), boots[1]);
        assert_eq!(
            detector.live(Mono(1050), &ledger, &Vec::from_iter(Slot::all()), &voters),
            None
        );
        assert_eq!(
            nodes(&detector.live(Mono(1100), &ledger, &Vec::from_iter(Slot::all()), &voters)),
            [2, 3]
        );
        detector.handle_heard(Received(Mono(1400)), NodeId(2), boots[1]);
        let before = look(&mut detector, 1100, 1000 + SILENCE_MS - 1, &ledger);
        assert_eq!(before, [2, 3]);
        let after = look(
            &mut detector,
            1000 + SILENCE_MS - 1,
            1000 + SILENCE_MS,
            &ledger,
        );
        assert_eq!(after, [2]);
    }

    /// Looks as a leader that runs does, and answers who lives at the end.
    fn look(detector: &mut FailureDetector, from: u64, to: u64, ledger: &Ledger) -> Vec<u64> {
        let voters = [1, 2, 3].map(NodeId).into();
        let mut live = None;
        for at in (from..to).step_by(25).chain([to]) {
            live = detector.live(Mono(at), ledger, &Vec::from_iter(Slot::all()), &voters);
        }
        nodes(&live)
    }

    /// Nodes 1 and 2 confirm all the time, node 3 at the moments given; answers when it began to
    /// count as silent.
    fn silences(heard: &[u64], until: u64) -> Vec<u64> {
        let (ledger, voters, boots) = three(true);
        let mut detector = FailureDetector::new(Mono(0), None, &ledger, &voters);
        let mut silences = Vec::new();
        let mut lives = true;
        for at in (0..until).step_by(25) {
            detector.handle_heard(Received(Mono(at)), NodeId(1), boots[0]);
            detector.handle_heard(Received(Mono(at)), NodeId(2), boots[1]);
            if heard.contains(&at) {
                detector.handle_heard(Received(Mono(at)), NodeId(3), boots[2]);
            }
            let Some(live) =
                detector.live(Mono(at), &ledger, &Vec::from_iter(Slot::all()), &voters)
            else {
                continue;
            };
            let now = live.contains_key(&NodeId(3));
            if lives && !now {
                silences.push(at);
            }
            lives = now;
        }
        silences
    }

    #[test]
    fn one_missed_round_is_no_silence_and_two_are() {
        assert_eq!(silences(&[0, 250, 800], 1000), Vec::<u64>::new());
        assert_eq!(silences(&[0, 250], 1000), [250 + SILENCE_MS]);
    }

    #[test]
    fn who_was_judged_too_soon_is_given_longer_and_in_the_end_as_long_as_before() {
        let rounds = |from: u64, to: u64| (from..to).step_by(250);
        let mut heard: Vec<u64> = rounds(0, 1000).collect();
        assert_eq!(silences(&heard, 10_000), [750 + SILENCE_MS]);
        // Back after 1000 ms of silence, then silent for as long again: not judged twice.
        heard.extend(rounds(1750, 3000));
        heard.extend(rounds(3750, 4000));
        assert_eq!(silences(&heard, 10_000)[1..], [3750 + 2 * SILENCE_MS]);
        heard.extend(rounds(5500, 6000));
        let third = silences(&heard, 10_000)[2];
        assert_eq!(third, 5750 + SILENCE_MAX_MS, "never longer than that");
        heard.extend(rounds(8000, 8000 + FLAP_MEMORY_MS + 1000));
        let last = *heard.last().unwrap();
        let silences = silences(&heard, last + 5000);
        assert_eq!(silences.last(), Some(&(last + SILENCE_MS)));
    }

    #[test]
    fn a_stall_of_the_leader_is_not_the_silence_of_the_others() {
        let (ledger, voters, boots) = three(true);
        let mut detector = FailureDetector::new(Mono(0), None, &ledger, &voters);
        for (node, boot) in [1, 2, 3].map(NodeId).into_iter().zip(boots) {
            detector.handle_heard(Received(Mono(0)), node, boot);
        }
        assert_eq!(look(&mut detector, 0, 100, &ledger), [1, 2, 3]);
        // The process stood for three seconds and hears itself first.
        detector.handle_heard(Received(Mono(3100)), NodeId(1), boots[0]);
        assert_eq!(
            nodes(&detector.live(Mono(3100), &ledger, &Vec::from_iter(Slot::all()), &voters)),
            [1, 2, 3]
        );
        // But who stays silent from then on is dead.
        assert_eq!(
            look(&mut detector, 3100, 3100 + SILENCE_MS, &ledger),
            Vec::<u64>::new()
        );
    }

    #[test]
    fn a_node_that_is_heard_but_stores_nothing_is_failed_until_it_has_caught_up() {
        let (ledger, voters, boots) = three(true);
        let mut detector = FailureDetector::new(Mono(0), None, &ledger, &voters);
        for at in (0..8000).step_by(50) {
            for (node, boot) in voters.iter().zip(boots) {
                detector.handle_heard(Received(Mono(at)), *node, boot);
            }
            // Node 2 is always a little behind.
            let stored = [at + 10, at, if at < 6000 { 0 } else { at + 10 }];
            detector.handle_stored(
                Mono(at),
                &voters.iter().copied().zip(stored).collect(),
                at + 10,
            );
            let expected: &[u64] = if (STORE_MS_MAX..6000).contains(&at) {
                &[1, 2]
            } else {
                &[1, 2, 3]
            };
            assert_eq!(
                nodes(&detector.live(Mono(at), &ledger, &Vec::from_iter(Slot::all()), &voters)),
                expected,
                "at {at}"
            );
        }
        assert!(!detector.is_steady(Mono(8000)));
    }

    #[test]
    fn slots_without_an_owner_wait_for_everyone() {
        let (ledger, voters, boots) = three(false);
        let mut detector = FailureDetector::new(Mono(0), None, &ledger, &voters);
        for (at, node) in [(10, 1), (20, 2)] {
            detector.handle_heard(
                Received(Mono(at)),
                NodeId(node),
                boots[usize::try_from(node).unwrap() - 1],
            );
        }
        assert_eq!(
            detector.live(Mono(400), &ledger, &Vec::from_iter(Slot::all()), &voters),
            None
        );
        detector.handle_heard(Received(Mono(450)), NodeId(3), boots[2]);
        assert_eq!(
            nodes(&detector.live(Mono(460), &ledger, &Vec::from_iter(Slot::all()), &voters)),
            [1, 2, 3]
        );
    }

    #[test]
    fn a_restart_is_a_sign_of_life_and_the_old_boot_none() {
        let (mut ledger, voters, boots) = three(true);
        let mut detector = FailureDetector::new(Mono(0), None, &ledger, &voters);
        for (node, boot) in [1, 2, 3].map(NodeId).into_iter().zip(boots) {
            detector.handle_heard(Received(Mono(0)), node, boot);
        }
        let newer = open(&mut ledger, 3, 2);
        let live = detector
            .live(Mono(300), &ledger, &Vec::from_iter(Slot::all()), &voters)
            .unwrap();
        assert_eq!(live.get(&NodeId(3)), Some(&newer));
        detector.handle_heard(Received(Mono(310)), NodeId(3), boots[2]);
        let live = detector
            .live(Mono(320), &ledger, &Vec::from_iter(Slot::all()), &voters)
            .unwrap();
        assert_eq!(
            live.get(&NodeId(3)),
            Some(&newer),
            "a late word of the old boot changes nothing"
        );
    }
}
