//! [`News`]: what every edge is told without asking, which is the description of the cluster, the slot
//! table, the kinds of credential, the routes and the catalog's revision.

use super::{Settings, api_routes};
use crate::view::View;
use tollgate_core::base::ids::Revision;
use tollgate_core::base::tagged::{Advisory, Tagged};
use tollgate_core::base::time::Mono;
use tollgate_core::ledger::Ledger;
use tollgate_core::ledger::records::{Record, RecordKey};
use tollgate_core::model::identity::CredentialKinds;
use tollgate_core::protocol::cluster_info::{ClusterId, ClusterInfo, MemberList};
use tollgate_core::protocol::credentials::PROVIDERS_BYTES_MAX;
use tollgate_core::protocol::message::{NodeMessage, Route};
use tollgate_core::protocol::needs::can_decode_provider;
use tollgate_core::protocol::version::EDGE_PROTOCOL_2;
use tollgate_wire::frame::Class;

const _: () = assert!(PROVIDERS_BYTES_MAX + 256 <= Class::Control.payload_max());

/// What the edges that are connected have been told.
#[derive(Default)]
pub(super) struct News {
    /// The index of the replica when it was last looked at.
    index: Option<u64>,
    members: MemberList,
    /// It stays `None` until the replica has applied this start's boot and, if the cluster version
    /// allows one, the cluster's id. A new cluster is therefore never mistaken for one without an id.
    info: Option<ClusterInfo>,
    /// The id, the version and the newest audit entry that `info` is of. Every other change of the
    /// description leaves an audit entry.
    described: Option<(Option<ClusterId>, u32, u64)>,
    routes_index: Option<u64>,
    /// The slot table, by slot.
    routes: Vec<Route>,
    revision: Option<Revision>,
    api_routes_revision: Option<Revision>,
    credentials: CredentialKinds,
}

/// The parts of the news that an edge lacks.
#[derive(Default, PartialEq, Eq)]
pub(super) struct Changes {
    info: bool,
    routes: Vec<Route>,
    credentials: bool,
    api_routes: bool,
    revision: bool,
}

/// Stores a value, and returns true if it is another one than before.
fn update<T: PartialEq>(known: &mut Option<T>, value: T) -> bool {
    known.replace(value) != *known
}

impl News {
    pub(super) fn set_members(&mut self, members: MemberList) {
        (self.members, self.index, self.described) = (members, None, None);
    }

    /// True once the cluster can be described.
    pub(super) fn is_ready(&self) -> bool {
        self.info.is_some()
    }

    /// Follows the replica, and returns what has changed.
    pub(super) fn follow(&mut self, ledger: &Ledger, settings: &Settings) -> Option<Changes> {
        if !update(&mut self.index, ledger.index()) {
            return None;
        }
        let mut changes = Changes::default();
        if ledger.node_boot(settings.node) >= Some(settings.boot) && !ledger.needs_cluster_id() {
            changes.info = self.describe(ledger);
        }
        if update(&mut self.routes_index, ledger.routes_index()) {
            let before = std::mem::replace(&mut self.routes, ledger.routes().collect());
            let differs = |route: &&Route| before.get(route.slot.index()) != Some(*route);
            changes.routes = self.routes.iter().filter(differs).copied().collect();
        }
        let catalog = ledger.catalog();
        if update(&mut self.revision, catalog.revision()) {
            let credentials = catalog.accepted_credentials();
            self.credentials.revision = credentials.revision;
            changes.credentials = self.credentials != credentials;
            self.credentials = credentials;
            changes.api_routes = update(&mut self.api_routes_revision, catalog.routes_revision());
            changes.revision = true;
        }
        (changes != Changes::default()).then_some(changes)
    }

    /// Describes the cluster, and returns true if the description has changed.
    fn describe(&mut self, ledger: &Ledger) -> bool {
        let (entry, version) = (ledger.cluster_id(), ledger.cluster_version());
        let audit_head = match ledger.record(&RecordKey::Meta) {
            Some(Record::Meta(meta)) => meta.audit_head.0,
            _ => 0,
        };
        let id = entry.map(|it| it.id);
        if !update(&mut self.described, (id, version, audit_head)) {
            return false;
        }
        let info = ClusterInfo {
            id,
            older_than_id: entry.is_some_and(|it| it.older_than_id),
            version,
            origin: entry.and_then(|it| Some(it.ancestors.first()?.1)),
            adopts_edges: entry.is_some_and(|it| it.adopts_edges),
            empty: ledger.catalog().licenses().next().is_none(),
            revoked: ledger.revoked_for_edges(),
            members: self.members.clone(),
            confirmed: false,
        };
        update(&mut self.info, info)
    }

    /// The messages that follow the node's first `Hello`.
    pub(super) fn welcome(&self, now: Mono, view: &View<'_>, protocol: u16) -> Vec<NodeMessage> {
        let everything = Changes {
            info: true,
            routes: self.routes.clone(),
            credentials: true,
            api_routes: true,
            revision: false,
        };
        self.messages(now, view, &everything, protocol)
    }

    /// The messages that tell an edge of this protocol version about some changes.
    pub(super) fn messages(
        &self,
        now: Mono,
        view: &View<'_>,
        changes: &Changes,
        protocol: u16,
    ) -> Vec<NodeMessage> {
        let (mut messages, catalog) = (Vec::new(), view.ledger.catalog());
        if let Some(info) = self
            .info
            .as_ref()
            .filter(|_| changes.info && protocol >= EDGE_PROTOCOL_2)
        {
            let confirmed = view.confirmed.age_ms(now).is_some();
            messages.push(NodeMessage::Cluster(Advisory(ClusterInfo {
                confirmed,
                ..info.clone()
            })));
        }
        if !changes.routes.is_empty() {
            let (index, routes) = (view.ledger.routes_index(), changes.routes.clone());
            messages.push(NodeMessage::Routes { index, routes });
        }
        if changes.credentials && protocol >= EDGE_PROTOCOL_2 {
            let mut credentials = self.credentials.clone();
            // An edge that cannot apply all settings of a provider must not accept its tokens.
            credentials
                .providers
                .retain(|it| can_decode_provider(protocol, it));
            messages.push(NodeMessage::Credentials(Tagged(credentials)));
        }
        if changes.api_routes {
            messages.extend(api_routes::messages(catalog, protocol));
        }
        if changes.revision {
            messages.push(NodeMessage::Push {
                revision: catalog.revision(),
            });
        }
        messages
    }
}
