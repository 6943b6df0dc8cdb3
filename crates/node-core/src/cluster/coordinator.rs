//! The leader's duties beyond Raft. It tracks which nodes are alive, reassigns the slots of failed
//! nodes, advances ledger time and compares the replicas' digests.
//!
//! The coordinator runs on every node and is idle on followers. Each proposal that is based on a
//! suspected failure names the epochs it expects, so a leader that stalls and resumes changes
//! nothing. [`crate::cluster::failure_detector`] decides when a node has failed,
//! [`tollgate_core::cluster::placement`] chooses the new issuers, and [`tollgate_core::cluster::guarded_clock`]
//! determines the time.

use super::Alarm;
use super::digest_check::{DigestAnswer, DigestCheck, DigestQuestion, DigestVerdict, ProcessId};
use super::failure_detector::{FailureDetector, SILENCE_MS};
use crate::raft::{ProposeError, RaftStatus};
use std::collections::{BTreeMap, BTreeSet};
use tollgate_core::base::ids::{Boot, NodeId, Slot};
use tollgate_core::base::time::{LedgerTime, Mono, Received};
use tollgate_core::cluster::guarded_clock::{self, ClockReading, GuardedClock};
use tollgate_core::cluster::placement::{self, Released};
use tollgate_core::ledger::Ledger;
use tollgate_core::protocol::command::{Command, Reply};
use tollgate_core::protocol::message::Route;

/// How often the leader looks around while a node is overdue. Otherwise it looks at each confirmation.
const LOOK_MS: u64 = 25;
/// How long the coordinator waits for its proposals before it may make others. The earlier ones are not
/// canceled, because with a slow log the leader would then never get a reply.
const ROUND_MS: u64 = 500;
/// How often ledger time is moved on when nothing else does it, in ms.
pub const TICK_MS: u64 = 60_000;
/// The tick interval while the ledger has a backlog of expired records to delete.
pub const TICK_BEHIND_MS: u64 = 1000;
/// The tick interval while the end of a license, an override or a seat is waiting to take effect.
const TICK_ENDED_MS: u64 = 250;
/// How long one point of agreement stands, in ms.
pub const POINT_MS: u64 = 1000;

// A leader that is reelected knows ledger time from an entry that may be one tick old. That must
// not count as a clock jump.
const _: () = assert!(guarded_clock::LEAP_MAX_MS > 2 * TICK_MS);

/// How often the leader looks whether a node has too many slots, in ms.
pub const SURPLUS_MS: u64 = 250;

/// How long a node that is about to be removed is asked to release its slots. If it is still a
/// member after that, it gets slots again.
pub const RETIRE_MS: u64 = 3000;

/// What a node knows when its coordinator looks around.
#[derive(Clone, Copy)]
pub struct Surroundings<'a> {
    /// Its wall clock.
    pub wall: LedgerTime,
    /// Where Raft stands.
    pub standing: &'a RaftStatus,
    /// Its replica.
    pub ledger: &'a Ledger,
    /// The newest index that this process has applied, and the replica's digest there.
    pub digest: Option<(u64, u128)>,
}

/// The state machine for the leader's duties: failure detection, slot assignment, time and digests.
pub struct Coordinator {
    process: ProcessId,
    /// The slots that it gives an issuer.
    slots: Vec<Slot>,
    term: Option<u64>,
    /// The newest leader that it knows, and the one before.
    leader: Option<NodeId>,
    previous_leader: Option<NodeId>,
    detector: Option<FailureDetector>,
    /// When each node was last heard from. This includes requests that arrived before this node
    /// noticed that it is the leader.
    heard: BTreeMap<NodeId, (Boot, Mono)>,
    digests: DigestCheck,
    pointed_at: Mono,
    ticked_at: Mono,
    voters: BTreeSet<NodeId>,
    clock: GuardedClock,
    /// Since when this leadership lasts.
    led_since: Mono,
    /// What nodes have released, and are to release.
    released: Released,
    surplus: Released,
    looked_for_surplus_at: Mono,
    /// The last inputs for which no slot had to be assigned, and for which none had to be released.
    assigned: Option<Placement>,
    balanced: Option<(Placement, bool)>,
    /// A node that is to have no slots, and since when.
    retiring: Option<(NodeId, Mono)>,
    /// What was last logged about the clocks: which nodes deviate, and whether no majority agrees.
    deviating: BTreeSet<NodeId>,
    is_undecided: bool,
    /// How far ledger time is ahead of the voters' clocks, if that is too far.
    ledger_ahead_ms: Option<u64>,
    /// See [`FailureDetector::stalled`].
    stalled: Vec<NodeId>,
    /// The number of its proposals that have not ended, and when it made the last.
    proposals: usize,
    proposed_at: Mono,
    timeout: Option<Mono>,
    alarms: Vec<Alarm>,
}

/// What the placement of slots depends on. The slots need no new look while this stays the same.
#[derive(Clone, PartialEq, Eq)]
struct Placement {
    routes_index: u64,
    /// Each live node with the boot that it was heard under, its latest boot, and its drained flag.
    nodes: Vec<(NodeId, Boot, Option<Boot>, bool)>,
}

impl Placement {
    fn of(ledger: &Ledger, live: &BTreeMap<NodeId, Boot>) -> Self {
        let node = |(node, boot): (&NodeId, &Boot)| {
            (
                *node,
                *boot,
                ledger.node_boot(*node),
                ledger.is_drained(*node),
            )
        };
        Self {
            routes_index: ledger.routes_index(),
            nodes: live.iter().map(node).collect(),
        }
    }
}

impl Coordinator {
    /// Creates the coordinator of a node whose replica stands at `time`.
    #[must_use]
    pub fn new(now: Mono, wall: LedgerTime, node: NodeId, time: LedgerTime) -> Self {
        Self {
            process: (node, wall),
            slots: Slot::all().collect(),
            term: None,
            leader: None,
            previous_leader: None,
            detector: None,
            heard: BTreeMap::new(),
            digests: DigestCheck::default(),
            pointed_at: Mono::default(),
            ticked_at: Mono::default(),
            voters: BTreeSet::new(),
            clock: GuardedClock::new(node, time, now),
            led_since: Mono::default(),
            released: Released::new(),
            surplus: Released::new(),
            looked_for_surplus_at: Mono::default(),
            assigned: None,
            balanced: None,
            retiring: None,
            deviating: BTreeSet::new(),
            is_undecided: false,
            ledger_ahead_ms: None,
            stalled: Vec::new(),
            proposals: 0,
            proposed_at: now,
            timeout: None,
            alarms: Vec::new(),
        }
    }

    /// Leaves all other slots without an issuer. The simulator saves time by naming those with customers.
    pub fn place_only(&mut self, slots: Vec<Slot>) {
        (self.slots, self.assigned, self.balanced) = (slots, None, None);
    }

    /// Answers a node that asks for a confirmation. Call [`Self::look`] afterwards.
    pub fn handle_question(
        &mut self,
        now: Mono,
        wall: LedgerTime,
        from: NodeId,
        question: DigestQuestion,
    ) -> DigestAnswer {
        if question.boot != Boot(0) {
            self.heard.insert(from, (question.boot, now));
            if let Some(detector) = &mut self.detector {
                detector.handle_heard(Received(now), from, question.boot);
                if question.leaves {
                    detector.handle_leaving(from, question.boot);
                }
            }
            self.released
                .insert(from, question.released.into_iter().collect());
        }
        self.clock.handle_wall(now, from, question.wall);
        if let Some(digest) = question.digest {
            self.digests.take(from, digest);
        }
        DigestAnswer {
            point: self.digests.point(),
            leader: self.process,
            received_mark: now.0,
            verdict: self.digests.verdict(from, &self.voters),
            release: self
                .surplus
                .get(&from)
                .into_iter()
                .flatten()
                .copied()
                .collect(),
            time: self.read_clock(now, wall).time,
        }
    }

    /// Handles the end of a proposal. Call [`Self::look`] afterwards, which repeats what has failed.
    pub fn handle_reply(&mut self, reply: &Result<Reply, ProposeError>) {
        self.proposals -= 1;
        match reply {
            Ok(reply) => tracing::debug!(?reply, "the leader's proposal was applied"),
            Err(error) => tracing::debug!(%error, "the leader's proposal got no reply"),
        }
    }

    /// Reads the guarded clock. As leader, this node stamps the entries that it proposes with its time.
    pub fn read_clock(&mut self, now: Mono, wall: LedgerTime) -> ClockReading {
        self.clock.read(now, wall, &self.voters)
    }

    /// On the leader, the nodes that run but do not store its entries.
    #[must_use]
    pub fn stalled(&self) -> &[NodeId] {
        &self.stalled
    }

    /// On the leader, how far ledger time is ahead of the voters' clocks, if that is more than minutes.
    #[must_use]
    pub fn ledger_ahead_ms(&self) -> Option<u64> {
        self.ledger_ahead_ms
    }

    /// Makes a node that is about to be removed release its slots, for [`RETIRE_MS`]. This works
    /// only on the leader.
    pub fn retire(&mut self, now: Mono, node: NodeId) {
        self.retiring = Some((node, now));
    }

    /// Returns the next alarm that [`Self::look`] has raised.
    pub fn poll_alarm(&mut self) -> Option<Alarm> {
        self.alarms.pop()
    }

    /// When [`Self::look`] is due. On a follower that is `None`, and it is due after each entry.
    #[must_use]
    pub fn poll_timeout(&self) -> Option<Mono> {
        self.timeout
    }

    /// Looks after the cluster, and returns the commands to propose. Call it whenever Raft's status changes.
    pub fn look(&mut self, now: Mono, at: Surroundings<'_>) -> Vec<Command> {
        let Surroundings {
            wall,
            standing,
            ledger,
            digest,
        } = at;
        if standing.leader.is_some() && standing.leader != self.leader {
            self.previous_leader = std::mem::replace(&mut self.leader, standing.leader);
        }
        if self.voters != standing.voters {
            self.voters.clone_from(&standing.voters);
        }
        if !standing.is_leader {
            (self.term, self.detector, self.timeout) = (None, None, None);
            (self.ledger_ahead_ms, self.stalled) = (None, Vec::new());
            self.clock.follow(now, wall, ledger.time());
            return Vec::new();
        }
        if self.term != Some(standing.term) {
            self.begin_to_lead(now, standing, ledger);
        }
        self.compare(now, digest);
        self.look_at_clocks(now, wall, ledger.time());
        self.look_at_replicas(now, standing);
        let detector = self.detector.as_mut();
        let live = detector.and_then(|it| it.live(now, ledger, &self.slots, &standing.voters));
        // A slow round is not waited for, because another node may fail meanwhile. Repeating a proposal
        // is harmless, because the epochs that it expects have passed.
        let mut due = Vec::new();
        if self.proposals == 0 || now.since_ms(self.proposed_at) >= ROUND_MS {
            due = live.map_or(due, |live| self.place(now, &live, ledger));
            due.extend(self.tick(now, wall, ledger));
        }
        if !due.is_empty() {
            (self.proposals, self.proposed_at) = (self.proposals + due.len(), now);
        }
        self.timeout = (self.detector.as_mut()).map(|it| now.plus_ms(it.rest_ms(now).max(LOOK_MS)));
        due
    }

    fn routes(&self, ledger: &Ledger) -> Vec<Route> {
        self.slots.iter().map(|slot| ledger.route(*slot)).collect()
    }

    /// Returns the commands that give every slot a live issuer.
    fn place(&mut self, now: Mono, live: &BTreeMap<NodeId, Boot>, ledger: &Ledger) -> Vec<Command> {
        let (inputs, mut assigns) = (Some(Placement::of(ledger, live)), Vec::new());
        if self.assigned != inputs || self.released.values().any(|slots| !slots.is_empty()) {
            assigns = placement::plan_of(&self.routes(ledger), ledger, live, &self.released);
            self.assigned = inputs.filter(|_| assigns.is_empty());
        }
        self.look_for_surplus(now, live, ledger);
        assigns.into_iter().map(Command::Assign).collect()
    }

    /// Returns the command that advances ledger time, if that is due.
    fn tick(&mut self, now: Mono, wall: LedgerTime, ledger: &Ledger) -> Option<Command> {
        let since_tick = now.since_ms(self.ticked_at);
        let ends = [
            ledger.catalog().next_end(),
            ledger.catalog().scheduled_changes().next().map(|it| it.0),
            ledger.next_seat_expiry(),
            ledger.next_expiry_notice(),
        ];
        let has_ended = since_tick >= TICK_ENDED_MS
            && (ends.into_iter().flatten().min())
                .is_some_and(|end| end <= self.read_clock(now, wall).time);
        let is_behind = since_tick >= TICK_BEHIND_MS && ledger.retention_is_behind();
        (since_tick >= TICK_MS || is_behind || has_ended).then(|| {
            self.ticked_at = now;
            Command::Tick
        })
    }

    fn begin_to_lead(&mut self, now: Mono, standing: &RaftStatus, ledger: &Ledger) {
        let predecessor = self.previous_leader.filter(|node| *node != self.process.0);
        let mut detector = FailureDetector::new(now, predecessor, ledger, &standing.voters);
        for (node, (boot, at)) in &self.heard {
            if now.since_ms(*at) < SILENCE_MS {
                detector.handle_heard(Received(*at), *node, *boot);
            }
        }
        self.detector = Some(detector);
        (self.released, self.surplus) = (Released::new(), Released::new());
        self.term = Some(standing.term);
        (self.ticked_at, self.led_since) = (now, now);
        tracing::info!(
            term = standing.term,
            ?predecessor,
            "this node is now the leader"
        );
    }

    /// Logs once when a node's clock deviates from the majority's, and when no majority agrees. If
    /// no majority is heard from at all, the nodes are down and their clocks are not reported.
    fn look_at_clocks(&mut self, now: Mono, wall: LedgerTime, ledger_time: LedgerTime) {
        let ClockReading {
            time,
            agreed,
            heard,
            deviating,
            leap_ms,
        } = self.read_clock(now, wall);
        let undecided = heard && !agreed && now.since_ms(self.led_since) > guarded_clock::FRESH_MS;
        let (told, told_undecided) = (&mut self.deviating, &mut self.is_undecided);
        for (node, ahead_ms) in &deviating {
            if !told.contains(node) {
                self.alarms.push(Alarm::Clock);
                tracing::error!(
                    %node, ahead_ms,
                    "this node's wall clock differs from the majority's and is ignored for ledger \
                     time: correct the clock"
                );
            }
        }
        if undecided && !*told_undecided {
            self.alarms.push(Alarm::Clock);
        }
        if undecided && !*told_undecided && leap_ms != 0 {
            tracing::error!(
                leap_ms,
                "the voters' wall clocks jumped together, so ledger time ignores them. Correct \
                 the clocks or, if they are correct now, restart the nodes one at a time"
            );
        } else if undecided && !*told_undecided {
            tracing::error!(
                "no majority of the voters' wall clocks agrees, so ledger time follows this \
                 node's monotonic clock: correct the clocks"
            );
        }
        if agreed {
            *told = deviating.into_keys().collect();
        }
        *told_undecided = undecided;
        let ahead_ms = ledger_time.0.saturating_sub(time.0);
        let is_ahead = agreed && ahead_ms > guarded_clock::LEAP_MAX_MS;
        if is_ahead && self.ledger_ahead_ms.is_none() {
            self.alarms.push(Alarm::Clock);
            tracing::error!(
                ahead_ms,
                "ledger time is ahead of the clocks, and stands still until they reach it, so no quota \
                 renews. Correct the clocks or, if they are correct now, restore a backup from before \
                 they were wrong"
            );
        }
        self.ledger_ahead_ms = is_ahead.then_some(ahead_ms);
    }

    /// Names the next point of agreement, and looks at the own digest.
    fn compare(&mut self, now: Mono, newest: Option<(u64, u128)>) {
        let node = self.process.0;
        if let DigestVerdict::Diverged(diverged) = self.digests.verdict(node, &self.voters) {
            self.alarms.push(Alarm::Diverged(diverged));
        }
        if let Some(newest) = newest
            && now.since_ms(self.pointed_at) >= POINT_MS
            && self.digests.point() != Some(newest.0)
        {
            self.digests.begin(node, newest);
            self.pointed_at = now;
        }
    }

    fn look_at_replicas(&mut self, now: Mono, standing: &RaftStatus) {
        let Some(detector) = &mut self.detector else {
            return;
        };
        detector.handle_stored(now, &standing.stored, standing.committed_index);
        let stalled = Vec::from_iter(
            detector
                .stalled(now)
                .filter(|it| standing.voters.contains(it)),
        );
        for node in stalled.iter().filter(|it| !self.stalled.contains(it)) {
            tracing::warn!(
                %node,
                "this node runs but does not store new entries, so its slots move to the others: check its \
                 disk, and that the leader can reach its UDP port"
            );
        }
        self.stalled = stalled;
    }

    /// Gives a node that has returned its share of the slots, after a delay in case it fails again. A
    /// node that is drained or about to be removed gets none, however the other members change.
    fn look_for_surplus(&mut self, now: Mono, live: &BTreeMap<NodeId, Boot>, ledger: &Ledger) {
        if let Some((node, since)) = self.retiring
            && now.since_ms(since) < RETIRE_MS
        {
            let owned = Slot::all().filter(|slot| owns(ledger, node, *slot));
            self.surplus = Released::from([(node, owned.collect())]);
            return;
        }
        if now.since_ms(self.looked_for_surplus_at) < SURPLUS_MS {
            return;
        }
        self.looked_for_surplus_at = now;
        let all = self.voters.iter().all(|node| live.contains_key(node));
        let steady = self.detector.as_ref().is_some_and(|p| p.is_steady(now));
        let inputs = Some((Placement::of(ledger, live), all && steady));
        if self.balanced != inputs || !self.surplus.is_empty() {
            self.surplus = placement::surplus_of(&self.routes(ledger), ledger, live, all && steady);
            self.balanced = inputs.filter(|_| self.surplus.is_empty());
        }
    }
}

/// Whether a node is the issuer of a slot.
pub fn owns(ledger: &Ledger, node: NodeId, slot: Slot) -> bool {
    let owner = ledger.route(slot).owner;
    owner.is_some_and(|(owner, _)| owner == node)
}

#[cfg(test)]
mod tests {
    use super::*;
    use tollgate_core::base::ids::{Incarnation, Nonce};
    use tollgate_core::protocol::command::{Entry, OpenNode};

    const NOON: u64 = 1_767_268_800_000;

    /// Node 1 as the leader of these voters.
    struct Leader(Coordinator, RaftStatus, Ledger);

    impl Leader {
        fn of(voters: &[u64]) -> Self {
            let standing = RaftStatus {
                term: 1,
                leader: Some(NodeId(1)),
                is_leader: true,
                voters: voters.iter().copied().map(NodeId).collect(),
                ..RaftStatus::default()
            };
            let coordinator = Coordinator::new(Mono(0), LedgerTime(NOON), NodeId(1), LedgerTime(0));
            Self(coordinator, standing, Ledger::new(Incarnation(1)))
        }

        fn look(&mut self, ms: u64) -> Vec<Command> {
            let (wall, standing, ledger) = (LedgerTime(NOON + ms), &self.1, &self.2);
            self.0.look(
                Mono(ms),
                Surroundings {
                    wall,
                    standing,
                    ledger,
                    digest: None,
                },
            )
        }

        /// Lets a node ask whose clock is so far ahead, and returns the time in the answer.
        fn ask(&mut self, ms: u64, node: u64, ahead_ms: u64) -> u64 {
            let question = DigestQuestion {
                boot: Boot(1),
                wall: LedgerTime(NOON + ms + ahead_ms),
                digest: None,
                leaves: false,
                released: Vec::new(),
            };
            (self
                .0
                .handle_question(Mono(ms), LedgerTime(NOON + ms), NodeId(node), question))
            .time
            .0
        }
    }

    #[test]
    fn time_is_stamped_a_step_further_at_most_until_a_majority_agrees() {
        let mut leader = Leader::of(&[1, 2, 3]);
        leader.look(0);
        assert_eq!(leader.ask(0, 1, 0), guarded_clock::STEP_MAX_MS);
        assert_eq!(leader.ask(0, 2, 0), NOON);
    }

    #[test]
    fn voters_that_are_lost_are_no_alarm_of_clocks_and_clocks_that_disagree_are() {
        let (mut leader, later) = (Leader::of(&[1, 2, 3]), 2 * guarded_clock::FRESH_MS);
        for ms in [0, later] {
            leader.look(ms);
            assert_eq!(leader.0.poll_alarm(), None, "nobody else is heard");
        }
        leader.ask(later, 2, 3_600_000);
        for alarm in [Some(Alarm::Clock), None] {
            leader.look(later);
            assert_eq!(leader.0.poll_alarm(), alarm, "two of three disagree");
        }
    }

    #[test]
    fn a_leader_proposes_again_while_the_log_is_stuck() {
        let mut leader = Leader::of(&[1]);
        let commands = vec![Command::OpenNode(OpenNode {
            node: NodeId(1),
            nonce: Nonce(1),
        })];
        leader.2.apply(
            1,
            &Entry {
                time: LedgerTime(1),
                commands,
            },
        );
        let proposed = [0, ROUND_MS - 1, ROUND_MS].map(|ms| {
            leader.ask(ms, 1, 0);
            leader.look(ms).len()
        });
        assert_eq!(proposed, [1, 0, 1]);
    }
}
