//! Lets a test script one rate or concurrency limit in a [`Cluster`], and look at its shares.
//!
//! The observer of shares judges such a cluster as it judges a seed, so every method that lets time
//! pass panics when a promise breaks.

use super::super::catalog;
use super::super::cluster::{Cluster, items_of};
use super::super::scenario::Scenario;
use super::super::script::Script;
use super::super::story::{Detail, Story};
use super::super::terms::Terms;
use super::super::world::World;
use super::Limits;
use super::clients::{Call, Tally};
use tollgate_core::base::ids::Boot;
use tollgate_core::model::share::Share;
use tollgate_core::model::subject_memory::SubjectBudgets;
use tollgate_core::protocol::command::Command;
use tollgate_core::shares::divider::Divider;

/// The limit of a scripted cluster's only customer.
#[derive(Clone, Copy, Debug)]
pub enum Limit {
    /// Units per hour, and the burst.
    Rate(u64, u64),
    /// The same with `after_crash = "refund"`.
    RefundedRate(u64, u64),
    /// The same for each user. The observer does not judge this one.
    RatePerUser(u64, u64),
    /// The same where the observer judges, so that all checks must be those of the user 0.
    RateOfOneUser(u64, u64),
    /// The number of permits, and how many ms a request lasts, give or take a half.
    Permits(u64, u64),
}

impl Cluster {
    /// Starts a cluster without a catalog. Node 2 leads, and node 0 issues the customer's slot. Slots
    /// move only when the test moves them.
    #[must_use]
    pub fn for_shares(seed: u64, edges: usize) -> Self {
        let scenario = Scenario {
            seed,
            terms: vec![Terms::default()],
            ..Scenario::scripted(edges)
        };
        let script = Script {
            holds_slots: true,
            ..Script::default()
        };
        let mut world = World::new(scenario, script, Story::new(Detail::Verdict));
        world.epochs = vec![0];
        let mut cluster = Self { world, keys: 0 };
        cluster.run_until(|world| {
            let are_open = (world.edges.iter()).all(|edge| edge.seen.session.is_some());
            are_open && world.raft.all_asked_are_committed()
        });
        cluster.make_leader(2);
        cluster.move_slot_to(0);
        // The epoch opens once every edge has had a keepalive confirmed.
        cluster.run_for(2000);
        cluster
    }

    /// Commits this limit at once. The first call creates the customer.
    pub fn set_limit(&mut self, limit: Limit) {
        let rate = |per_hour, burst, more| {
            format!("name = 'rate', rate = '{per_hour}/h', burst = {burst}, {more}")
        };
        let shares = &mut self.world.scenario.shares;
        let fields = match limit {
            Limit::Rate(per_hour, burst) => rate(per_hour, burst, "per = 'license'"),
            Limit::RefundedRate(per_hour, burst) => rate(per_hour, burst, "after_crash = 'refund'"),
            Limit::RatePerUser(per_hour, burst) | Limit::RateOfOneUser(per_hour, burst) => {
                rate(per_hour, burst, "per = 'user'")
            }
            Limit::Permits(permits, _) => format!("name = 'permits', permits = {permits}"),
        };
        let mut limits = Limits::default();
        match limit {
            Limit::Permits(permits, ms) => (limits.permits, shares.lasts_ms) = (permits, ms),
            Limit::Rate(rate, burst)
            | Limit::RefundedRate(rate, burst)
            | Limit::RateOfOneUser(rate, burst) => {
                (limits.rate, limits.burst) = (rate, burst);
            }
            Limit::RatePerUser(..) => {}
        }
        shares.limits = Vec::from_iter(Some(limits).filter(|it| *it != Limits::default()));
        shares.refunds = matches!(limit, Limit::RefundedRate(..));
        shares.plan = format!("plan = [{{ id = 'c0-p', limit = [{{ {fields} }}] }}]");
        self.set_status("active");
    }

    /// Commits a status of the customer's license at once.
    ///
    /// # Panics
    /// Panics if that is no status, or if no limit has been set.
    pub fn set_status(&mut self, status: &str) {
        let file = format!(
            "{}\ncustomer = [{{ id = 'c0' }}]\n\
             license = [{{ id = 'c0-l', customer = 'c0', plan = 'c0-p', status = '{status}' }}]",
            self.world.scenario.shares.plan
        );
        let mut items = items_of(&file);
        if std::mem::replace(&mut self.keys, 1) == 0 {
            items.push(catalog::key_item(catalog::key(0), catalog::license(0)));
        }
        let change = self.world.next_change();
        self.commit_now(catalog::command(change, items));
    }

    /// Puts a command into the log at once. The replicas apply it a few ms later.
    pub fn commit_now(&mut self, command: Command) {
        self.world.commit_now(command);
    }

    /// The commands in the log.
    pub fn commands(&self) -> impl Iterator<Item = &Command> {
        (self.world.raft.log.iter()).flat_map(|committed| &committed.entry.commands)
    }

    /// Lets so many plain checks per hour come to an edge, at random times.
    pub fn set_demand(&mut self, edge: usize, per_hour: u64) {
        self.world.set_demand(edge, per_hour);
    }

    /// Begins so many checks at an edge at once.
    pub fn call(&mut self, edge: usize, checks: u64, call: Call) {
        (0..checks).for_each(|_| self.world.call(edge, call));
    }

    /// A random number below `bound`, which the seed determines.
    pub fn draw(&mut self, bound: u64) -> u64 {
        self.world.random.shares.below(bound)
    }

    /// What has happened at each edge since the last call.
    pub fn take_tallies(&mut self) -> Vec<Tally> {
        let clients = self.world.clients.iter_mut();
        clients.map(|it| std::mem::take(&mut it.tally)).collect()
    }

    /// The share that an edge may use now.
    pub fn share(&mut self, edge: usize) -> Share {
        let process = self.world.edges[edge].at(self.world.now);
        let first = process.and_then(|it| it.shares().next());
        first.map_or(Share::NONE, |(_, reading)| reading.share)
    }

    /// The number of requests with a permit that are running at an edge.
    #[must_use]
    pub fn running(&self, edge: usize) -> usize {
        self.world.edges[edge].requests.len()
    }

    /// The boot of an edge.
    #[must_use]
    pub fn boot(&self, edge: usize) -> Boot {
        self.world.edges[edge].seen.session.unwrap_or_default().1
    }

    /// The divider of a node.
    ///
    /// # Panics
    /// Panics if the node is not running.
    #[must_use]
    pub fn divider(&self, node: usize) -> &Divider {
        let service = self.world.nodes[node].service.as_ref();
        service.expect("the node is down").divider()
    }

    /// Sets the bytes that a running node may spend on the subjects of rates, and on those of quotas.
    pub fn set_subject_budgets(&mut self, node: usize, budgets: SubjectBudgets) {
        self.world.nodes[node].serve(self.world.now, |service, _, _| service.set_budgets(budgets));
    }

    /// Runs until an edge has just sent its keepalives.
    pub fn run_to_keepalive(&mut self, edge: usize) {
        let before = self.world.edges[edge].seen.keepalives;
        self.run_until(|world| world.edges[edge].seen.keepalives > before);
    }
}
