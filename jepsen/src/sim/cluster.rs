//! [`Cluster`]: the simulated world without random load or faults, for tests that script their own.
//!
//! It has the same nodes, real edges and network as a seed. Its catalog comes from a file, and the
//! observer is off, because that knows only the catalogs that seeds have.

use super::catalog;
use super::network::Actor;
use super::scenario::Scenario;
use super::script::Script;
use super::story::{Detail, Story};
use super::world::World;
use std::cell::Cell;
use std::rc::Rc;
use tollgate_core::base::ids::Slot;
use tollgate_core::catalog::file::CatalogFile;
use tollgate_core::ledger::Ledger;
use tollgate_core::protocol::admin::Item;
use tollgate_core::protocol::item::ItemView;
use tollgate_edge::Edge;

/// The longest that anything is waited for, in virtual ms.
const PATIENCE_MS: u64 = 120_000;
/// A new cluster gives out shares of rates after this time.
const START_MS: u64 = 10_000;

/// Three nodes and some edges in virtual time, which passes only while a method runs.
pub struct Cluster {
    world: World,
    keys: usize,
}

impl Cluster {
    /// Starts a cluster with this catalog, and runs it until its edges are ready.
    ///
    /// # Panics
    /// Panics if the catalog is invalid.
    #[must_use]
    pub fn start(edges: usize, catalog: &str) -> Self {
        let story = Story::new(Detail::Verdict);
        let world = World::new(Scenario::scripted(edges), Script::default(), story);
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
        let file: CatalogFile = toml::from_str(catalog).unwrap_or_else(|error| panic!("{error}"));
        let items = file
            .validate()
            .unwrap_or_else(|problems| panic!("{problems:?}"));
        for item in &items.items {
            if let ItemView::Customer(id, _) = item.view() {
                self.world.slots.insert(Slot::of(id.as_str()));
            }
        }
        self.commit(items.items);
    }

    /// Creates a key for a license of a customer, and returns its credential.
    pub fn add_key(&mut self, customer: &str, license: &str) -> String {
        self.keys += 1;
        let key = catalog::compose_key(customer, self.keys);
        self.commit(vec![catalog::key_item(key.key, catalog::name(license))]);
        key.text
    }

    fn commit(&mut self, items: Vec<Item>) {
        let change = self.world.next_change();
        self.world.raft.ask(catalog::command(change, items));
        self.run_until(|world| world.raft.all_asked_are_committed());
    }

    /// The virtual time in ms.
    #[must_use]
    pub fn now(&self) -> u64 {
        self.world.now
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

    fn run_until(&mut self, is_done: impl Fn(&World) -> bool) {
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
        let (handle, result) = (self.with(edge, Clone::clone), Rc::new(Cell::new(None)));
        let slot = Rc::clone(&result);
        let work = async move {
            slot.set(Some(work(handle).await));
            None
        };
        self.world.edges[edge].spawn(Box::pin(work), None);
        self.world.run_edge(edge);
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
        let result = self.spawn(edge, work);
        self.run_until(|_| Rc::strong_count(&result) == 1);
        result.take().expect("the edge has ended")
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

    /// Cuts an edge off from all nodes for a while.
    pub fn cut_off(&mut self, edge: usize, ms: u64) {
        self.world.cut_edge(edge, ms);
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
