//! Simulates how catalog changes reach edges, including a key that is revoked while some edges are
//! cut off.
//!
//! [`super::freshness`] is the real edge's code. It tracks which changes an edge has applied and
//! when its view was last confirmed. An edge admits no check once that is older than `max_stale`.

use super::catalog;
use super::network::Actor;
use super::situations::Situation;
use super::wire::Wire;
use super::world::World;
use tollgate_core::base::ids::Revision;
use tollgate_core::protocol::command::{Command, Entry};
use tollgate_core::shares::drift::Marks;

/// A change is known to every connected edge within so long.
const KNOWN_MS: u64 = 1000;
/// Edges are cut off for so much longer than they trust what they know.
const CUT_LONGER_MS: u64 = 3000;
/// So much faster one clock may run than another, in percent, with a part to spare.
const DRIFT_PERCENT: u64 = 2;

impl World {
    /// The last customer's key is revoked for good. Half of the edges hear nothing of it, where there are faults.
    pub(super) fn revoke(&mut self) {
        if !self.busy {
            return;
        }
        self.story
            .tell(self.now, || "* a key is revoked".to_owned());
        for edge in 0..self.edges.len() {
            if !self.scenario.is_calm() && self.random.revocation.chance(500) {
                let lasts_ms = self.scenario.max_stale_ms + CUT_LONGER_MS;
                self.cut_edge(edge, lasts_ms);
            }
        }
        self.ask_to_revoke(self.scenario.customers.len() - 1);
    }

    /// An entry was committed: the promise counts from here.
    pub(super) fn note_revocation(&mut self, entry: &Entry) {
        let revokes = |command: &Command| match command {
            Command::Admin(admin) => catalog::revoked_by(admin).is_some(),
            _ => false,
        };
        if entry.commands.iter().any(revokes) {
            self.revoked_at.get_or_insert(self.now);
        }
    }

    /// P7: a customer's check was admitted by what its edge knew at `read_at`.
    pub(super) fn check_revoked(&mut self, edge: usize, customer: usize, read_at: u64) {
        let (Some(revoked_at), true) = (self.revoked_at, self.scenario.is_revoked(customer)) else {
            return;
        };
        if read_at <= revoked_at {
            return;
        }
        self.reach(Situation::RevokedKeyPasses);
        let (late_ms, most_ms) = (read_at - revoked_at, self.scenario.max_stale_ms);
        let (check, most_ms) = if self.scenario.is_healthy() {
            ("P7 known within a second", KNOWN_MS)
        } else {
            let drift_ms = most_ms * DRIFT_PERCENT / 100;
            ("P7 a revoked key is refused", most_ms + drift_ms)
        };
        if late_ms > most_ms {
            let key = catalog::key(customer);
            let text = format!("e{edge} lets {key} pass {late_ms} ms after it was revoked");
            self.truth.fail(check, None, text);
        }
    }

    /// A node names the catalog's revision.
    pub(super) fn hear_revision(&mut self, number: usize, node: usize, revision: Revision) {
        let id = self.nodes[node].id();
        let edge = &mut self.edges[number];
        if edge.freshness.hear(id, revision)
            && let Some(lessee) = &mut edge.lessee
        {
            lessee.handle_revision(revision);
        }
    }

    /// A node answered a keepalive, and says how old the proof of its view is.
    pub(super) fn take_proof(
        &mut self,
        number: usize,
        node: usize,
        marks: Marks,
        (age_ms, revision): (Option<u64>, Revision),
    ) {
        let id = self.nodes[node].id();
        let edge = &mut self.edges[number];
        if let Some(boot) = edge.links[node].boot {
            let freshness = &mut edge.freshness;
            freshness.handle_keepalive((id, boot), marks, age_ms, revision);
        }
        if tollgate_core::planted::revision_taken_for_acted_on() {
            edge.freshness.reach(revision);
        }
    }

    /// Asks what changed, if the catalog did.
    pub(super) fn follow_changes(&mut self, number: usize) {
        let edge = &mut self.edges[number];
        let now = edge.mono(self.now);
        if edge.lessee.is_none() {
            return;
        }
        let freshness = &mut edge.freshness;
        if freshness.is_refreshing() && !edge.resolving.values().any(|asked| asked.is_refresh) {
            freshness.finish();
        }
        if edge.known.is_empty() && freshness.known() > freshness.acted() {
            // Nothing is held that could be old; answers below this revision are not taken.
            freshness.reach(freshness.known());
        }
        let Some((teller, except)) = freshness.wants_changes(now) else {
            return;
        };
        let nodes = self.nodes.iter().map(|node| (node.number, node.id()));
        let up: Vec<_> = nodes
            .filter(|(node, _)| edge.links[*node].boot.is_some())
            .collect();
        let told = up.iter().find(|(_, id)| Some(*id) == teller);
        let other = up.iter().find(|(_, id)| Some(*id) != except);
        if let Some((node, id)) = told.or(other).or(up.first()).copied() {
            edge.freshness.asked(now, id);
            self.send(Actor::Edge(number), Actor::Node(node), Wire::Changes);
        }
    }

    /// What changed up to a revision is asked about anew.
    pub(super) fn catalog_changed(&mut self, number: usize, revision: Revision) {
        let edge = &mut self.edges[number];
        let Some(lessee) = &mut edge.lessee else {
            return;
        };
        if !edge.freshness.begin(revision) {
            return;
        }
        lessee.handle_revision(edge.freshness.known());
        let customers: Vec<usize> = edge.known.keys().copied().collect();
        for customer in customers {
            self.resolve_customer(number, customer, 0);
            if let Some(asked) = self.edges[number].resolving.get_mut(&customer) {
                asked.is_refresh = true;
            }
        }
    }
}
