//! [`Cluster`]: the simulated world without random load or faults, for tests that script their own.
//!
//! It has the same nodes, real edges and network as a seed. Its catalog comes from a file, and the
//! observer is off, because that knows only the catalogs that seeds have.

mod faults;

use super::catalog;
use super::edge::Leaving;
use super::network::Actor;
use super::node::Node;
use super::scenario::Scenario;
use super::script::Script;
use super::story::{Detail, Story};
use super::wire::Wire;
use super::world::World;
use std::cell::Cell;
use std::rc::Rc;
use tollgate_core::base::ids::{Slot, Units};
use tollgate_core::base::time::LedgerTime;
use tollgate_core::catalog::file::CatalogFile;
use tollgate_core::ledger::Ledger;
use tollgate_core::protocol::admin::{Change, Item};
use tollgate_core::protocol::command::Command;
use tollgate_core::protocol::item::ItemView;
use tollgate_core::protocol::message::EdgeMessage;
use tollgate_edge::{Edge, Left};

/// The longest that anything is waited for, in virtual ms.
const PATIENCE_MS: u64 = 120_000;
/// A new cluster gives out shares of rates after this time.
const START_MS: u64 = 10_000;

/// Three nodes and some edges in virtual time, which passes only while a method runs.
pub struct Cluster {
    pub(super) world: World,
    pub(super) keys: usize,
}

/// The items of a catalog file, which must be valid.
pub(super) fn items_of(catalog: &str) -> Vec<Item> {
    let file: CatalogFile = toml::from_str(catalog).unwrap_or_else(|error| panic!("{error}"));
    let valid = file.validate();
    valid
        .unwrap_or_else(|problems| panic!("{problems:?}"))
        .items
}

impl Cluster {
    /// Starts a cluster with this catalog, and runs it until its edges are ready.
    ///
    /// # Panics
    /// Panics if the catalog is invalid.
    #[must_use]
    pub fn start(edges: usize, catalog: &str) -> Self {
        Self::of(Scenario::scripted(edges), catalog)
    }

    /// Like [`Cluster::start`], but the delays of the network and the clocks come from this seed.
    #[must_use]
    pub fn start_seeded(seed: u64, edges: usize, catalog: &str) -> Self {
        Self::of(
            Scenario {
                seed,
                ..Scenario::scripted(edges)
            },
            catalog,
        )
    }

    /// Gives an issuer to the slots of some customers that are in no catalog, and runs until those serve.
    pub fn place<'a>(&mut self, customers: impl IntoIterator<Item = &'a str>) {
        self.world.slots.extend(customers.into_iter().map(Slot::of));
        self.world.place_slots();
        self.run_for(START_MS);
    }

    /// Like [`Cluster::start`], but the cluster is ready at this ledger time.
    #[must_use]
    pub fn start_at(time: LedgerTime, edges: usize, catalog: &str) -> Self {
        let mut scenario = Scenario::scripted(edges);
        scenario.clocks.begin = time.0 - 2 * START_MS;
        let mut cluster = Self::of(scenario, catalog);
        cluster.run_for(time.since_ms(cluster.time()));
        cluster
    }

    pub(super) fn of(scenario: Scenario, catalog: &str) -> Self {
        let world = World::new(scenario, Script::default(), Story::new(Detail::Verdict));
        let mut cluster = Self { world, keys: 0 };
        cluster.apply(catalog);
        cluster.run_for(START_MS);
        cluster
    }

    /// Applies a catalog file, and runs until that is committed.
    ///
    /// # Panics
    /// Panics if the file is invalid.
    pub fn apply(&mut self, catalog: &str) {
        let items = items_of(catalog);
        for item in &items {
            if let ItemView::Customer(id, _) = item.view() {
                self.world.slots.insert(Slot::of(id.as_str()));
            }
        }
        self.world.place_slots();
        self.commit(Change::Apply { items });
    }

    /// Creates a key for a license of a customer, and returns its credential.
    pub fn add_key(&mut self, customer: &str, license: &str) -> String {
        self.add_keys(customer, license, 1).remove(0)
    }

    /// Creates several keys in one change.
    pub fn add_keys(&mut self, customer: &str, license: &str, count: usize) -> Vec<String> {
        let create = |number| {
            let key = catalog::compose_key(customer, self.keys + number);
            (catalog::key_item(key.key, catalog::name(license)), key.text)
        };
        let (items, credentials) = (1..=count).map(create).unzip();
        self.keys += count;
        self.commit(Change::Apply { items });
        credentials
    }

    /// Makes an administrator's change, and runs until it is committed.
    pub fn commit(&mut self, change: Change) {
        let number = self.world.next_change();
        self.world.raft.ask(catalog::admin(number, change));
        self.run_until(|world| world.raft.all_asked_are_committed());
    }

    /// The virtual time in ms.
    #[must_use]
    pub fn now(&self) -> u64 {
        self.world.now
    }

    /// What the nodes' wall clocks show.
    #[must_use]
    pub fn time(&self) -> LedgerTime {
        self.world.scenario.clocks.read(self.world.now, 0)
    }

    /// Lets time pass.
    ///
    /// # Panics
    /// Panics if an edge stops or a change to the catalog is refused.
    pub fn run_for(&mut self, ms: u64) {
        if let Some(violation) = self.world.run_until(self.world.now + ms) {
            panic!("{violation:?}");
        }
    }

    pub(super) fn run_until(&mut self, is_done: impl Fn(&World) -> bool) {
        let deadline = self.world.now + PATIENCE_MS;
        while !is_done(&self.world) {
            assert!(
                self.world.now < deadline,
                "no result within {PATIENCE_MS} ms"
            );
            self.run_for(1);
        }
    }

    /// Starts some work with the handle of an edge. Its result appears in the returned cell.
    ///
    /// # Panics
    /// Panics if the edge is not running.
    pub fn spawn<T: 'static>(
        &mut self,
        edge: usize,
        work: impl AsyncFnOnce(Edge) -> T + 'static,
    ) -> Rc<Cell<Option<T>>> {
        let handle = self.with(edge, Clone::clone);
        let result = self.add_task(edge, work(handle));
        self.world.run_edge(edge);
        result
    }

    /// Adds a task and polls it once, without letting the edge's driver run.
    fn add_task<T: 'static>(
        &mut self,
        edge: usize,
        work: impl Future<Output = T> + 'static,
    ) -> Rc<Cell<Option<T>>> {
        let result = Rc::new(Cell::new(None));
        let slot = Rc::clone(&result);
        let work = async move {
            slot.set(Some(work.await));
            None
        };
        self.world.edges[edge].spawn(Box::pin(work), None);
        self.world.poll_newest_task(edge, self.world.now);
        result
    }

    /// Does some work with the handle of an edge, and runs until it has ended.
    ///
    /// # Panics
    /// Panics if that takes two virtual minutes, or the edge ends first.
    pub fn wait<T: 'static>(
        &mut self,
        edge: usize,
        work: impl AsyncFnOnce(Edge) -> T + 'static,
    ) -> T {
        self.wait_for_all(edge, [work]).remove(0)
    }

    /// Like [`Cluster::wait`], for tasks that all begin at the same moment.
    ///
    /// # Panics
    /// Panics in the same cases.
    pub fn wait_for_all<T: 'static>(
        &mut self,
        edge: usize,
        tasks: impl IntoIterator<Item = impl AsyncFnOnce(Edge) -> T + 'static>,
    ) -> Vec<T> {
        let handle = self.with(edge, Clone::clone);
        let results: Vec<_> = (tasks.into_iter())
            .map(|work| self.add_task(edge, work(handle.clone())))
            .collect();
        self.world.run_edge(edge);
        self.run_until(|_| results.iter().all(|it| Rc::strong_count(it) == 1));
        let results = results.iter().map(|it| it.take());
        results.map(|it| it.expect("the edge has ended")).collect()
    }

    /// Shuts an edge down gracefully. It starts again a moment later.
    ///
    /// # Panics
    /// Panics if the edge is not running.
    pub fn close(&mut self, edge: usize) -> Left {
        self.world.edges[edge].leaving = Leaving::Draining;
        self.world.run_edge(edge);
        self.run_until(|world| world.edges[edge].left.is_some());
        self.world.edges[edge].left.take().expect("it has closed")
    }

    /// Uses the handle of an edge without waiting.
    ///
    /// # Panics
    /// Panics if the edge is not running.
    pub fn with<T>(&mut self, edge: usize, with: impl FnOnce(&Edge) -> T) -> T {
        let process = self.world.edges[edge].at(self.world.now);
        let result = process.expect("the edge is down").with(with);
        self.world.run_edge(edge);
        result
    }

    /// Returns the messages that edges have sent since the last call, each with its time and its edge.
    /// The first call begins the recording.
    pub fn take_sent(&mut self) -> Vec<(u64, usize, EdgeMessage)> {
        let recorded = self.world.network.recorded.replace(Vec::new());
        let of_edge = |sent| match sent {
            (at, Actor::Edge(edge), Wire::ToNode(_, message)) => Some((at, edge, message)),
            _ => None,
        };
        recorded.into_iter().flatten().filter_map(of_edge).collect()
    }

    /// How many positions of issuers the log has. Each acquires units or returns them.
    #[must_use]
    pub fn positions(&self) -> usize {
        let commands = self.world.raft.log.iter().flat_map(|it| &it.entry.commands);
        commands
            .filter(|it| matches!(it, Command::Position(_)))
            .count()
    }

    /// Cuts an edge off from all nodes for a while.
    pub fn cut_off(&mut self, edge: usize, ms: u64) {
        self.world.cut_edge(edge, ms);
    }

    /// The units that issuers hold and have not leased to an edge.
    #[must_use]
    pub fn pooled(&self) -> Units {
        let issuers = self.world.nodes.iter().flat_map(Node::issuer);
        issuers.map(|issuer| issuer.pooled()).sum()
    }

    /// The number of accounts of rates that issuers remember.
    #[must_use]
    pub fn rate_accounts(&self) -> usize {
        let services = self.world.nodes.iter().flat_map(|node| &node.service);
        services.map(|it| it.divider().accounts()).sum()
    }

    /// The replica that is furthest ahead.
    #[must_use]
    pub fn ledger(&self) -> &Ledger {
        let running =
            (self.world.nodes.iter()).filter(|it| self.world.runs(Actor::Node(it.number)));
        let newest = running.max_by_key(|node| node.ledger.index());
        &newest.unwrap_or(&self.world.nodes[0]).ledger
    }
}
