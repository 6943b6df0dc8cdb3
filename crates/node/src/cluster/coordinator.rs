//! The leader's duties beyond Raft. It tracks which nodes are alive, reassigns the slots of failed
//! nodes, advances ledger time and compares the replicas' digests.
//!
//! The coordinator runs on every node and is idle on followers. Each proposal that is based on a
//! suspected failure names the epochs it expects, so a leader that stalls and resumes changes
//! nothing. [`crate::cluster::failure_detector`] decides when a node has failed,
//! [`tollgate_core::cluster::placement`] chooses the new issuers, and [`tollgate_core::cluster::guarded_clock`]
//! determines the time.

use crate::base::clock;
use crate::base::fatal::Fatal;
use crate::cluster::digest_check::{
    self, DigestAnswer, DigestCheck, DigestQuestion, DigestVerdict,
};
use crate::cluster::failure_detector::{FailureDetector, SILENCE_MS};
use crate::machine::SharedLedger;
use crate::raft::consensus::{Consensus, PROPOSE_DEADLINE, Proposer, RaftStatus};
use futures::StreamExt;
use futures::stream::FuturesUnordered;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};
use tokio::sync::Notify;
use tollgate_core::base::ids::{Boot, NodeId, Slot};
use tollgate_core::base::time::{LedgerTime, Mono, Received};
use tollgate_core::cluster::guarded_clock::{self, ClockReading, GuardedClock};
use tollgate_core::cluster::placement::{self, Released};
use tollgate_core::ledger::Ledger;
use tollgate_core::protocol::command::{Assign, AssignReply, Command, Reply};
use tollgate_wire::codec;

/// How often the leader looks around while a node is overdue. Otherwise it looks at each confirmation.
pub const LOOK_INTERVAL: Duration = Duration::from_millis(25);

/// How long the coordinator waits for a round of proposals before it may start another. The earlier
/// proposals are not canceled, because with a slow log the leader would then never get a reply.
pub const ROUND_DEADLINE: Duration = Duration::from_millis(500);
/// Rounds of proposals under way at once: each ends with its own deadline.
pub const ROUNDS_MAX: usize = 8;
/// How often ledger time is moved on when nothing else does it, in ms.
pub const TICK_MS: u64 = 60_000;
/// The tick interval while the ledger has a backlog of expired records to delete.
pub const TICK_BEHIND_MS: u64 = 1000;
/// The tick interval while the end of a license, an override or a seat is waiting to take effect.
const TICK_ENDED_MS: u64 = 250;
/// How long one point of agreement stands, in ms.
pub const POINT_MS: u64 = 1000;

const _: () =
    assert!(PROPOSE_DEADLINE.as_millis() < ROUND_DEADLINE.as_millis() * ROUNDS_MAX as u128);

// A leader that is reelected knows ledger time from an entry that may be one tick old. That must
// not count as a clock jump.
const _: () = assert!(guarded_clock::LEAP_MAX_MS > 2 * TICK_MS);

/// How often the leader looks whether a node has too many slots, in ms.
pub const SURPLUS_MS: u64 = 250;

/// How long a node that is about to be removed is asked to release its slots. If it is still a
/// member after that, it gets slots again.
pub const RETIRE_MS: u64 = 3000;

const QUESTION_BUDGET: usize = codec::budget(digest_check::BYTES_MAX);

/// Performs the leader's duties: failure detection, slot assignment, time and digest checks.
pub struct Coordinator {
    node: NodeId,
    /// See [`digest_check::ProcessId`].
    begun: LedgerTime,
    ledger: SharedLedger,
    fatal: Fatal,
    state: Mutex<CoordinatorState>,
    /// Notified by each confirmation.
    asked: Notify,
}

/// The name under which [`Coordinator`] was released.
pub type Overseer = Coordinator;

struct CoordinatorState {
    term: Option<u64>,
    /// The leader before the one that stands.
    leaders: (Option<NodeId>, Option<NodeId>),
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
    clocks_told: (BTreeSet<NodeId>, bool),
    /// How far ledger time is ahead of the voters' clocks, if that is too far.
    ledger_ahead_ms: Option<u64>,
    /// See [`FailureDetector::stalled`].
    stalled: Vec<NodeId>,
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
    /// The coordinator of one node.
    #[must_use]
    pub fn new(node: NodeId, ledger: SharedLedger, fatal: Fatal) -> Self {
        let clock = GuardedClock::new(node, ledger.read().time(), clock::mono());
        let state = CoordinatorState {
            term: None,
            leaders: (None, None),
            detector: None,
            heard: BTreeMap::new(),
            digests: DigestCheck::default(),
            pointed_at: Mono::default(),
            ticked_at: Mono::default(),
            voters: BTreeSet::new(),
            clock,
            led_since: Mono::default(),
            released: Released::new(),
            surplus: Released::new(),
            looked_for_surplus_at: Mono::default(),
            assigned: None,
            balanced: None,
            retiring: None,
            clocks_told: Default::default(),
            ledger_ahead_ms: None,
            stalled: Vec::new(),
        };
        Self {
            node,
            begun: clock::wall(),
            ledger,
            fatal,
            state: Mutex::new(state),
            asked: Notify::new(),
        }
    }

    fn state(&self) -> MutexGuard<'_, CoordinatorState> {
        // Each change under the lock is complete in itself.
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The leader's side of a confirmation: see [`crate::raft::consensus::OnConfirm`].
    pub fn handle_question(&self, from: NodeId, question: &[u8]) -> Vec<u8> {
        let at = Received(clock::mono());
        let answer = match codec::decode::<DigestQuestion, QUESTION_BUDGET>(question) {
            Ok(question) => self.take_question(at, from, question),
            Err(error) => {
                tracing::warn!(%from, %error, "cannot decode a confirmation request");
                DigestAnswer {
                    point: None,
                    verdict: DigestVerdict::Same,
                    time: self.ledger_time(),
                    release: Vec::new(),
                    leader: (self.node, self.begun),
                    received_mark: at.0.0,
                }
            }
        };
        self.asked.notify_one();
        codec::encode(&answer).unwrap_or_default()
    }

    fn take_question(&self, at: Received, from: NodeId, question: DigestQuestion) -> DigestAnswer {
        let mut state = self.state();
        if question.boot != Boot(0) {
            state.heard.insert(from, (question.boot, at.0));
            if let Some(detector) = &mut state.detector {
                detector.handle_heard(at, from, question.boot);
                if question.leaves {
                    detector.handle_leaving(from, question.boot);
                }
            }
            let released = question.released.into_iter().collect();
            state.released.insert(from, released);
        }
        state.clock.handle_wall(at.0, from, question.wall);
        if let Some(digest) = question.digest {
            state.digests.take(from, digest);
        }
        let verdict = state.digests.verdict(from, &state.voters);
        let CoordinatorState {
            digests,
            clock: guarded,
            voters,
            surplus,
            ..
        } = &mut *state;
        DigestAnswer {
            point: digests.point(),
            leader: (self.node, self.begun),
            received_mark: at.0.0,
            verdict,
            release: surplus.get(&from).into_iter().flatten().copied().collect(),
            time: guarded.read(clock::mono(), clock::wall(), voters).time,
        }
    }

    /// The time from the guarded clock. As leader, this node stamps the entries it proposes with
    /// it.
    #[must_use]
    pub fn ledger_time(&self) -> LedgerTime {
        let mut state = self.state();
        let CoordinatorState { clock, voters, .. } = &mut *state;
        clock.read(clock::mono(), clock::wall(), voters).time
    }

    /// On the leader, the nodes that run but do not store its entries.
    #[must_use]
    pub fn stalled(&self) -> Vec<NodeId> {
        self.state().stalled.clone()
    }

    /// On the leader, how far ledger time is ahead of the voters' clocks, if that is more than minutes.
    #[must_use]
    pub fn ledger_ahead_ms(&self) -> Option<u64> {
        self.state().ledger_ahead_ms
    }

    /// Makes a node that is about to be removed release its slots, for [`RETIRE_MS`]. This works
    /// only on the leader.
    pub fn retire(&self, node: NodeId) {
        self.state().retiring = Some((node, clock::mono()));
    }

    /// Looks after the cluster while this node leads it, until the node stops.
    pub async fn run(self: Arc<Self>, consensus: Arc<dyn Consensus>, proposer: Proposer) {
        let mut standing = consensus.standing();
        let mut applied = consensus.applied();
        let mut pause = Some(Duration::ZERO);
        let mut rounds = FuturesUnordered::new();
        let mut begun = Instant::now();
        loop {
            tokio::select! {
                () = tokio::time::sleep(pause.unwrap_or_default()), if pause.is_some() => {}
                () = self.asked.notified() => {}
                // A follower only keeps track of ledger time.
                Ok(()) = applied.changed(), if pause.is_none() => {}
                changed = standing.changed() => if changed.is_err() { return },
                Some(()) = rounds.next() => {}
                () = self.fatal.stopping() => return,
            }
            let seen = standing.borrow_and_update().clone();

            // The next iteration sees the result of this round. A slow round is not waited for,
            // because another node may fail meanwhile. Repeating a proposal is harmless, because
            // the epochs it expects have passed.
            let waited = begun.elapsed() >= ROUND_DEADLINE && rounds.len() < ROUNDS_MAX;
            let may_propose = rounds.is_empty() || waited;
            let now = clock::mono();
            let due = self.look(now, &seen, may_propose);
            let rest_ms = self.state().detector.as_mut().map(|it| it.rest_ms(now));
            pause = rest_ms.map(|ms| Duration::from_millis(ms).max(LOOK_INTERVAL));
            if !due.is_empty() {
                begun = Instant::now();
                rounds.push(self.propose_all(&proposer, due));
            }
        }
    }

    async fn propose_all(&self, proposer: &Proposer, due: Vec<Command>) {
        let proposals = due
            .into_iter()
            .map(|command| self.propose(proposer, command));
        futures::future::join_all(proposals).await;
    }

    /// What is to be proposed now.
    fn look(&self, now: Mono, standing: &RaftStatus, may_propose: bool) -> Vec<Command> {
        let ledger = self.ledger.read();
        let mut state = self.state();
        let CoordinatorState { leaders, .. } = &mut *state;
        if standing.leader.is_some() && standing.leader != leaders.1 {
            *leaders = (leaders.1, standing.leader);
        }
        state.voters.clone_from(&standing.voters);
        if !standing.is_leader {
            (state.term, state.detector) = (None, None);
            (state.ledger_ahead_ms, state.stalled) = (None, Vec::new());
            state.clock.follow(now, clock::wall(), ledger.time());
            return Vec::new();
        }
        if state.term != Some(standing.term) {
            self.begin_to_lead(now, &mut state, standing, &ledger);
        }
        self.compare(now, &mut state, ledger.newest_digest());
        self.look_at_clocks(now, &mut state, ledger.time());
        look_at_replicas(now, &mut state, standing);
        let mut due = Vec::new();
        let live = state
            .detector
            .as_mut()
            .and_then(|p| p.live(now, &ledger, &standing.voters));
        if !may_propose {
            return due;
        }
        if let Some(live) = live {
            let inputs = Some(Placement::of(&ledger, &live));
            if state.assigned != inputs || state.released.values().any(|slots| !slots.is_empty()) {
                let assigns = placement::plan(&ledger, &live, &state.released);
                state.assigned = inputs.filter(|_| assigns.is_empty());
                due.extend(assigns.into_iter().map(Command::Assign));
            }
            look_for_surplus(now, &mut state, &live, &ledger);
        }
        let since_tick = now.since_ms(state.ticked_at);
        let ends = [
            ledger.catalog().next_end(),
            ledger.catalog().scheduled_changes().next().map(|it| it.0),
            ledger.next_seat_expiry(),
            ledger.next_expiry_notice(),
        ];
        let has_ended = since_tick >= TICK_ENDED_MS
            && ends.into_iter().flatten().min().is_some_and(|end| {
                end <= state.clock.read(now, clock::wall(), &standing.voters).time
            });
        let is_behind = since_tick >= TICK_BEHIND_MS && ledger.retention_is_behind();
        if since_tick >= TICK_MS || is_behind || has_ended {
            state.ticked_at = now;
            due.push(Command::Tick);
        }
        due
    }

    fn begin_to_lead(
        &self,
        now: Mono,
        state: &mut CoordinatorState,
        standing: &RaftStatus,
        ledger: &Ledger,
    ) {
        let predecessor = state.leaders.0.filter(|node| *node != self.node);
        let mut detector = FailureDetector::new(now, predecessor, ledger, &standing.voters);
        for (node, (boot, at)) in &state.heard {
            if now.since_ms(*at) < SILENCE_MS {
                detector.handle_heard(Received(*at), *node, *boot);
            }
        }
        state.detector = Some(detector);
        (state.released, state.surplus) = (Released::new(), Released::new());
        state.term = Some(standing.term);
        (state.ticked_at, state.led_since) = (now, now);
        tracing::info!(
            term = standing.term,
            ?predecessor,
            "this node is now the leader"
        );
    }

    /// Logs once when a node's clock deviates from the majority's, and when no majority agrees. If
    /// no majority is heard from at all, the nodes are down and their clocks are not reported.
    fn look_at_clocks(&self, now: Mono, state: &mut CoordinatorState, ledger_time: LedgerTime) {
        let CoordinatorState { clock, voters, .. } = &mut *state;
        let ClockReading {
            time,
            agreed,
            heard,
            deviating,
            leap_ms,
        } = clock.read(now, clock::wall(), voters);
        let undecided = heard && !agreed && now.since_ms(state.led_since) > guarded_clock::FRESH_MS;
        let (told, told_undecided) = &mut state.clocks_told;
        for (node, ahead_ms) in &deviating {
            if !told.contains(node) {
                self.ledger.alarms().note_clock();
                tracing::error!(
                    %node, ahead_ms,
                    "this node's wall clock differs from the majority's and is ignored for ledger \
                     time: correct the clock"
                );
            }
        }
        if undecided && !*told_undecided {
            self.ledger.alarms().note_clock();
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
        if is_ahead && state.ledger_ahead_ms.is_none() {
            self.ledger.alarms().note_clock();
            tracing::error!(
                ahead_ms,
                "ledger time is ahead of the clocks, and stands still until they reach it, so no quota \
                 renews. Correct the clocks or, if they are correct now, restore a backup from before \
                 they were wrong"
            );
        }
        state.ledger_ahead_ms = is_ahead.then_some(ahead_ms);
    }

    /// Names the next point of agreement, and looks at the own digest.
    fn compare(&self, now: Mono, state: &mut CoordinatorState, newest: Option<(u64, u128)>) {
        if let DigestVerdict::Diverged(diverged) = state.digests.verdict(self.node, &state.voters) {
            self.fatal.report_unfit(diverged.to_string());
        }
        if let Some(newest) = newest
            && now.since_ms(state.pointed_at) >= POINT_MS
            && state.digests.point() != Some(newest.0)
        {
            state.digests.begin(self.node, newest);
            state.pointed_at = now;
        }
    }

    async fn propose(&self, proposer: &Proposer, command: Command) {
        match (&command, proposer.propose(&command).await) {
            (
                Command::Assign(Assign { node, .. }),
                Ok(Reply::Assign(AssignReply::Assigned(slots))),
            ) => {
                tracing::info!(%node, slots = slots.len(), "slots assigned");
            }
            (_, Ok(reply)) => tracing::debug!(?reply, "the leader's proposal was applied"),
            // It is looked at again in a moment.
            (_, Err(error)) => tracing::debug!(%error, "the leader's proposal got no reply"),
        }
    }
}

fn look_at_replicas(now: Mono, state: &mut CoordinatorState, standing: &RaftStatus) {
    let Some(detector) = &mut state.detector else {
        return;
    };
    detector.handle_stored(now, &standing.stored, standing.committed_index);
    let stalled = Vec::from_iter(
        detector
            .stalled(now)
            .filter(|it| standing.voters.contains(it)),
    );
    for node in stalled.iter().filter(|it| !state.stalled.contains(it)) {
        tracing::warn!(
            %node,
            "this node runs but does not store new entries, so its slots move to the others: check its \
             disk, and that the leader can reach its UDP port"
        );
    }
    state.stalled = stalled;
}

/// Gives a node that has returned its share of the slots, after a delay in case it fails again. A
/// node that is drained or about to be removed gets none, however the other members change.
fn look_for_surplus(
    now: Mono,
    state: &mut CoordinatorState,
    live: &BTreeMap<NodeId, Boot>,
    ledger: &Ledger,
) {
    if let Some((node, since)) = state.retiring
        && now.since_ms(since) < RETIRE_MS
    {
        let owned = Slot::all().filter(|slot| owns(ledger, node, *slot));
        state.surplus = Released::from([(node, owned.collect())]);
        return;
    }
    if now.since_ms(state.looked_for_surplus_at) < SURPLUS_MS {
        return;
    }
    state.looked_for_surplus_at = now;
    let all = state.voters.iter().all(|node| live.contains_key(node));
    let steady = state.detector.as_ref().is_some_and(|p| p.is_steady(now));
    let inputs = Some((Placement::of(ledger, live), all && steady));
    if state.balanced != inputs || !state.surplus.is_empty() {
        state.surplus = placement::surplus(ledger, live, all && steady);
        state.balanced = inputs.filter(|_| state.surplus.is_empty());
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
    use crate::raft::consensus::{ConfirmError, Confirmed, ProposeError};
    use crate::raft_types::batch::Batch;
    use futures::future::BoxFuture;
    use std::sync::atomic::{AtomicUsize, Ordering};
    use tokio::sync::watch;
    use tollgate_core::base::ids::{Incarnation, Nonce};
    use tollgate_core::protocol::command::OpenNode;

    /// A log that answers nothing; counts the proposals that wait for it.
    struct Stuck {
        waiting: AtomicUsize,
        standing: watch::Sender<RaftStatus>,
    }

    impl Consensus for Stuck {
        fn propose(&self, _: Vec<u8>, _: Duration) -> BoxFuture<'_, Result<Vec<u8>, ProposeError>> {
            self.waiting.fetch_add(1, Ordering::SeqCst);
            Box::pin(std::future::pending())
        }
        fn confirm(&self, _: Vec<u8>) -> BoxFuture<'_, Result<Confirmed, ConfirmError>> {
            Box::pin(std::future::pending())
        }
        fn standing(&self) -> watch::Receiver<RaftStatus> {
            self.standing.subscribe()
        }
        fn applied(&self) -> watch::Receiver<Option<u64>> {
            watch::channel(None).1
        }
    }

    fn question(boot: u64) -> Vec<u8> {
        let question = DigestQuestion {
            boot: Boot(boot),
            wall: clock::wall(),
            digest: None,
            leaves: false,
            released: Vec::new(),
        };
        codec::encode(&question).unwrap()
    }

    #[test]
    fn time_is_stamped_a_step_further_at_most_until_a_majority_agrees() {
        let ledger = SharedLedger::new(Incarnation(1));
        let coordinator = Coordinator::new(NodeId(1), ledger, Fatal::default());
        coordinator.state().voters = [1, 2, 3].map(NodeId).into();
        let year = 365 * 24 * 3_600_000;
        assert!(
            coordinator.ledger_time().0 < year,
            "the ledger stands at 1970"
        );
        let before = clock::wall();
        coordinator.handle_question(NodeId(2), &question(0));
        let agreed = coordinator.ledger_time();
        assert!(agreed.0 + 1000 >= before.0, "{agreed:?} {before:?}");
    }

    #[test]
    fn voters_that_are_lost_are_no_alarm_of_clocks_and_clocks_that_disagree_are() {
        let ledger = SharedLedger::new(Incarnation(1));
        let coordinator = Coordinator::new(NodeId(1), ledger.clone(), Fatal::default());
        let leads = RaftStatus {
            term: 1,
            leader: Some(NodeId(1)),
            is_leader: true,
            voters: [1, 2, 3].map(NodeId).into(),
            ..RaftStatus::default()
        };
        let alarms = || {
            let mut all = ledger.alarms().all();
            all.find(|(name, _)| *name == "clock").map(|(_, n)| n)
        };
        let began = clock::mono();
        let later = Mono(began.0 + 2 * guarded_clock::FRESH_MS);
        for now in [began, later] {
            coordinator.look(now, &leads, true);
            assert_eq!(alarms(), Some(0), "nobody else is heard");
        }
        let hour_ahead = clock::wall().plus_ms(3_600_000);
        coordinator
            .state()
            .clock
            .handle_wall(later, NodeId(2), hour_ahead);
        for _ in 0..2 {
            coordinator.look(later, &leads, true);
            assert_eq!(alarms(), Some(1), "two of three disagree");
        }
    }

    #[tokio::test]
    async fn a_leader_goes_on_looking_while_the_log_is_stuck() {
        let ledger = SharedLedger::new(Incarnation(1));
        let open = Command::OpenNode(OpenNode {
            node: NodeId(1),
            nonce: Nonce(1),
        });
        let open = codec::encode(&open).unwrap();
        let batch = Batch {
            time: LedgerTime(1),
            commands: vec![open.as_slice().into()],
        };
        let batch = batch.pack().unwrap();
        ledger.machine().write().unwrap().apply(1, &batch);
        let fatal = Fatal::default();
        let coordinator = Arc::new(Coordinator::new(NodeId(1), ledger, fatal.clone()));
        let leads = RaftStatus {
            term: 1,
            leader: Some(NodeId(1)),
            is_leader: true,
            voters: [NodeId(1)].into(),
            ..RaftStatus::default()
        };
        let stuck = Arc::new(Stuck {
            waiting: AtomicUsize::new(0),
            standing: watch::Sender::new(leads),
        });
        let run = tokio::spawn(
            coordinator
                .clone()
                .run(stuck.clone(), Proposer::new(stuck.clone())),
        );
        // Nothing is ever answered before its deadline of three seconds: two at once is a second
        // look.
        let asked_twice = async {
            while stuck.waiting.load(Ordering::SeqCst) < 2 {
                coordinator.handle_question(NodeId(1), &question(1));
                tokio::time::sleep(LOOK_INTERVAL).await;
            }
        };
        tokio::time::timeout(PROPOSE_DEADLINE, asked_twice)
            .await
            .expect("the leader proposes again while the first proposal waits");
        fatal.stop(crate::base::fatal::StopReason::Asked);
        run.await.unwrap();
    }
}
