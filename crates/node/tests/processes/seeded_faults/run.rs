//! One run: a cluster, its clients and the faults that the seed chooses. A violated property
//! panics.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::sync::{Arc, Mutex, OnceLock};
use std::time::Duration;

use openraft::async_runtime::WatchReceiver;
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout};
use tollgate_node::raft::RaftProposeError;
use tollgate_node::raft::consensus::{Consensus, PROPOSE_DEADLINE};
use tollgate_node::storage::Machine;

use crate::seeded_faults::chance::Chance;
use crate::seeded_faults::network::Network;
use crate::seeded_faults::node::{Node, Seen};
use crate::toy;

/// Longest wait for what must come while a majority is well.
const PATIENCE: Duration = Duration::from_secs(30);

/// Once everything has healed, a command is applied through every node within this.
const RECOVERY_MAX: Duration = Duration::from_secs(5);

/// Past the deadline that the product promises, in which its tasks may notice it.
const GRACE: Duration = Duration::from_millis(100);

/// Every run meets each of them once.
#[derive(Clone, Copy, Debug)]
enum Trouble {
    LeaderCutOff,
    /// One way between the leader and another node is cut, the way back is not.
    OneWayCut,
    /// A follower is cut off until the log it lacks is gone: it needs a snapshot.
    FollowerLeftBehind,
    LeaderWithoutPower,
    FollowerWithoutPower,
    AllWithoutPower,
}

/// What a caller was told of a command.
#[derive(Clone, Debug, PartialEq, Eq)]
enum Told {
    Applied,
    /// It certainly was not and will not be.
    NotTaken(String),
    Unknown,
}

/// A cluster and its clients under the faults of one seed.
pub(crate) struct Run {
    size: u64,
    root: PathBuf,
    network: Network,
    seen: Arc<Mutex<Seen>>,
    chance: Chance,
    disks_lie: bool,
    /// Lives of nodes that were begun.
    lives: u64,
    /// Entries that power cuts took from logs.
    entries_cut: u64,
}

impl Run {
    /// A run in an empty directory.
    pub(crate) fn new(seed: u64, root: PathBuf, disks_lie: bool) -> Self {
        let mut chance = Chance(seed);
        Self {
            size: chance.pick(&[3, 3, 5]),
            root,
            network: Network::new(chance.fork()),
            seen: Arc::default(),
            chance,
            disks_lie,
            lives: 0,
            entries_cut: 0,
        }
    }

    async fn start(&mut self, node: u64, dir: PathBuf) -> Node {
        self.lives += 1;
        let (own, chance) = ((node, self.lives), self.chance.fork());
        Node::start(own, dir, &self.network, &self.seen, chance, self.disks_lie).await
    }

    /// Cuts the power of some nodes at once; it comes back to one after the other.
    async fn power_cut(&mut self, nodes: &[u64]) {
        let mut down = Vec::new();
        for id in nodes {
            let node = self.network.leave(*id);
            let dir = self.root.join(format!("{id}-after-{}", node.life));
            down.push((*id, node.last_index(), dir.clone()));
            node.cut_power(&dir);
        }
        self.chance.shuffle(&mut down);
        for (id, had, dir) in down {
            sleep(self.chance.ms(0..=1000)).await;
            let found = self.start(id, dir).await.found;
            let cut = had.saturating_sub(found);
            self.entries_cut += cut;
            tell(&format!(
                "node {id} is back with its log to {found}, {cut} less than it had"
            ));
        }
    }

    fn cut_off(&self, node: u64) {
        for other in (1..=self.size).filter(|other| *other != node) {
            self.network.cut(node, other);
            self.network.cut(other, node);
        }
    }

    /// Waits for what `look` finds among the nodes that have power.
    async fn until<T>(&self, what: &str, look: impl Fn(&[Node]) -> Option<T>) -> T {
        let waiting = async {
            loop {
                if let Some(found) = look(&self.network.nodes()) {
                    return found;
                }
                sleep(Duration::from_millis(10)).await;
            }
        };
        let found = timeout(PATIENCE, waiting).await;
        found.unwrap_or_else(|_| panic!("not within {PATIENCE:?}: {what}"))
    }

    /// The leader that a majority of all knows, once it is another than `but`.
    async fn leader(&self, but: Option<u64>) -> u64 {
        let look = |nodes: &[Node]| {
            let mut known = BTreeMap::<_, u64>::new();
            for node in nodes {
                let standing = node.raft.standing().borrow().clone();
                *known.entry((standing.term, standing.leader)).or_default() += 1;
            }
            let (&(_, leader), _) = known.iter().find(|(_, count)| **count > self.size / 2)?;
            leader
                .map(|leader| leader.0)
                .filter(|leader| Some(*leader) != but)
        };
        self.until("a leader that a majority knows", look).await
    }

    async fn meet(&mut self, trouble: Trouble) {
        let leader = self.leader(None).await;
        let followers: Vec<u64> = (1..=self.size).filter(|node| *node != leader).collect();
        let follower = self.chance.pick(&followers);
        tell(&format!(
            "{trouble:?}: leader {leader}, follower {follower}"
        ));
        match trouble {
            Trouble::LeaderCutOff => {
                self.cut_off(leader);
                self.leader(Some(leader)).await;
                sleep(self.chance.ms(0..=1500)).await;
            }
            Trouble::OneWayCut => {
                let (from, to) = self.chance.pick(&[(leader, follower), (follower, leader)]);
                self.network.cut(from, to);
                sleep(self.chance.ms(100..=3000)).await;
            }
            Trouble::FollowerLeftBehind => {
                self.cut_off(follower);
                let snapshots = self.network.counts().snapshots;
                let look = |nodes: &[Node]| {
                    let has = nodes.iter().find(|node| node.id == follower)?.last_index();
                    let mut others = nodes.iter().filter(|node| node.id != follower);
                    let purged = |node: &Node| node.raft.raft().metrics().borrow_watched().purged;
                    others
                        .all(|node| purged(node).is_some_and(|id| id.index > has))
                        .then_some(())
                };
                self.until("the others purge what it lacks", look).await;
                self.network.heal();
                let has_come =
                    |_: &[Node]| (self.network.counts().snapshots > snapshots).then_some(());
                self.until("a snapshot comes", has_come).await;
            }
            Trouble::LeaderWithoutPower => self.power_cut(&[leader]).await,
            Trouble::FollowerWithoutPower => self.power_cut(&[follower]).await,
            Trouble::AllWithoutPower => {
                let all: Vec<u64> = (1..=self.size).collect();
                self.power_cut(&all).await;
            }
        }
        self.network.heal();
        sleep(self.chance.ms(0..=800)).await;
    }

    /// Every node serves again soon after everything has healed.
    async fn recover(&self) {
        self.network.calm();
        let healed = Instant::now();
        for node in self.network.nodes() {
            for attempt in 0.. {
                let key = format!("healed {} {attempt}", node.id);
                let (_, told) = propose(self.network.clone(), node.clone(), key).await;
                let took = healed.elapsed();
                assert!(
                    took <= RECOVERY_MAX,
                    "node {} does not serve after {took:?}",
                    node.id
                );
                if told == Told::Applied {
                    break;
                }
            }
        }
        tell(&format!(
            "every node serves {:?} after everything healed",
            healed.elapsed()
        ));
    }

    /// Plays it from beginning to end.
    pub(crate) async fn play(mut self) {
        let members = (1..=self.size).map(|node| (node, format!("node-{node}:1")));
        let members: BTreeMap<u64, String> = members.collect();
        for node in 1..=self.size {
            let node = self.start(node, self.root.join(node.to_string())).await;
            node.raft.initialize(&members).await.unwrap();
        }
        let (stop, stopping) = watch::channel(false);
        let callers = tokio::spawn(call_on(self.network.clone(), self.chance.fork(), stopping));
        let mut troubles = [
            Trouble::LeaderCutOff,
            Trouble::OneWayCut,
            Trouble::FollowerLeftBehind,
            Trouble::LeaderWithoutPower,
            Trouble::FollowerWithoutPower,
            Trouble::AllWithoutPower,
        ];
        self.chance.shuffle(&mut troubles);
        for trouble in troubles {
            self.meet(trouble).await;
        }
        self.recover().await;
        stop.send_replace(true);
        let told = callers.await.unwrap();
        let state = |node: &Node| {
            let digest = node.machine.read().unwrap().digest();
            (*node.raft.applied().borrow(), digest)
        };
        let look = |nodes: &[Node]| {
            let states: BTreeSet<_> = nodes.iter().map(state).collect();
            (states.len() == 1).then(|| states.first().copied())?
        };
        let (index, digest) = self.until("all nodes have the same state", look).await;
        self.check(&told);
        let count =
            |wanted: fn(&Told) -> bool| told.iter().filter(|(_, told)| wanted(told)).count();
        tell(&format!(
            "{} nodes; {} commands applied, {} not taken, {} of unknown fate; {} terms, {} entries cut, {:?}; \
             index {index:?}, digest {digest:032x}",
            self.size,
            count(|told| *told == Told::Applied),
            count(|told| matches!(told, Told::NotTaken(_))),
            count(|told| *told == Told::Unknown),
            self.seen.lock().unwrap().leaders.len(),
            self.entries_cut,
            self.network.counts(),
        ));
    }

    /// Holds what callers were told against the state, which is the same on all nodes.
    fn check(&self, told: &[(String, Told)]) {
        let nodes = self.network.nodes();
        let machine = nodes[0].machine.read().unwrap();
        let toy = &machine.toy.0;
        for (key, told) in told {
            match (told, toy.cells.contains_key(key.as_bytes())) {
                (Told::Applied, false) => panic!("command {key} was acknowledged and is LOST"),
                (Told::NotTaken(words), true) => {
                    panic!("command {key} was applied, its caller was told \"{words}\"")
                }
                _ => {}
            }
        }
        // Each wrote a cell of its own, and the count has one, too.
        assert_eq!(
            toy.count(),
            toy.cells.len() as u64 - 1,
            "a command was applied twice"
        );
    }
}

/// Proposes a command through a node; what its caller is told.
async fn propose(network: Network, node: Node, key: String) -> (String, Told) {
    let proposed = node.raft.propose(toy::batch(&key, b"written"));
    let told = match timeout(PROPOSE_DEADLINE + GRACE, proposed).await {
        // A reply from a process that has lost power never reaches its client.
        _ if !network.lives(node.id, node.life) => Told::Unknown,
        Ok(Ok(_)) => Told::Applied,
        Ok(Err(RaftProposeError::UnknownFate(_))) => Told::Unknown,
        Ok(Err(error)) => Told::NotTaken(error.to_string()),
        Err(_) => panic!("node {} answered nothing in time", node.id),
    };
    (key, told)
}

/// Proposes new commands through any node all the time, without waiting for answers in between.
async fn call_on(
    network: Network,
    mut chance: Chance,
    stop: watch::Receiver<bool>,
) -> Vec<(String, Told)> {
    let mut waiting = JoinSet::new();
    for number in 0.. {
        sleep(chance.ms(1..=10)).await;
        if *stop.borrow() {
            break;
        }
        let nodes = network.nodes();
        if !nodes.is_empty() {
            let node = chance.pick(&nodes);
            waiting.spawn(propose(network.clone(), node, format!("{number}")));
        }
    }
    waiting.join_all().await
}

/// Prints a line of the run's story, with the time since its start.
pub(crate) fn tell(words: &str) {
    static BEGAN: OnceLock<Instant> = OnceLock::new();
    let passed = BEGAN.get_or_init(Instant::now).elapsed();
    println!("{:>8.3} s  {words}", passed.as_secs_f64());
}
