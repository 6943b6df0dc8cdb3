//! Computes the cluster version that a change needs, and the edge protocol that a caller or a route
//! needs. `table.rs` says which version introduced each field and variant.

mod table;

use super::access::AccessChange;
use super::admin::{Change, Item};
use super::version::{
    CLUSTER_VERSION_2, CLUSTER_VERSION_3, CLUSTER_VERSION_4, CLUSTER_VERSION_5,
    CLUSTER_VERSION_FIRST, EDGE_PROTOCOL_2, EDGE_PROTOCOL_4, EDGE_PROTOCOL_5, EDGE_PROTOCOL_FIRST,
};
use crate::model::account::Per;
use crate::model::catalog::{LIMITS_PER_PLAN_MAX, Limit};
use crate::model::identity::ProviderRecord;
use crate::model::llm::{LlmRoute, Model};
use crate::model::principal::{Principal, PrincipalLimit};
use crate::model::routes::{PathRules, Route};
use crate::model::terms::{CallerTerms, REQUESTS};
use std::cmp::Reverse;

/// The oldest cluster version and edge protocol that can decode a value.
#[derive(Clone, Copy, PartialEq, Eq)]
struct Needs {
    cluster: u32,
    edge: u16,
}

/// What every build can decode.
const V1: Needs = Needs::new(CLUSTER_VERSION_FIRST, EDGE_PROTOCOL_FIRST);
const V2: Needs = Needs::new(CLUSTER_VERSION_2, EDGE_PROTOCOL_2);
const V4: Needs = Needs::new(CLUSTER_VERSION_4, EDGE_PROTOCOL_4);
const V5: Needs = Needs::new(CLUSTER_VERSION_5, EDGE_PROTOCOL_5);
const EDGE_2: Needs = Needs::new(CLUSTER_VERSION_FIRST, EDGE_PROTOCOL_2);
// These are for additions that are not sent to edges.
const CLUSTER_3: Needs = Needs::new(CLUSTER_VERSION_3, EDGE_PROTOCOL_FIRST);
const CLUSTER_4: Needs = Needs::new(CLUSTER_VERSION_4, EDGE_PROTOCOL_FIRST);
const CLUSTER_5: Needs = Needs::new(CLUSTER_VERSION_5, EDGE_PROTOCOL_FIRST);

impl Needs {
    const fn new(cluster: u32, edge: u16) -> Self {
        Self { cluster, edge }
    }

    /// What two values need together.
    fn and(self, other: Self) -> Self {
        Self::new(self.cluster.max(other.cluster), self.edge.max(other.edge))
    }

    /// These needs if the condition holds, and otherwise none.
    fn when(self, condition: bool) -> Self {
        if condition { self } else { V1 }
    }
}

/// A value that older builds may be unable to decode.
trait Versioned {
    fn needs(&self) -> Needs;
}

/// The oldest edge protocol that can read a model.
pub(crate) fn protocol_of_model(model: &Model) -> u16 {
    V4.and(model.needs()).edge
}

/// The oldest edge protocol that can read how a route is metered by tokens.
pub(crate) fn protocol_of_llm_route(route: &LlmRoute) -> u16 {
    V4.and(route.needs()).edge
}

/// True if an edge of this protocol can read an identity provider.
#[must_use]
pub fn can_decode_provider(protocol: u16, provider: &ProviderRecord) -> bool {
    provider.needs().edge <= protocol
}

/// True if an edge of this protocol can read these rules.
#[must_use]
pub fn can_decode_path_rules(protocol: u16, rules: PathRules) -> bool {
    rules.needs().edge <= protocol
}

impl Change {
    /// The lowest cluster version at which this change may enter the log, and the part of the
    /// change that needs it.
    #[must_use]
    pub fn cluster_version_needed(&self) -> (u32, String) {
        let version = self.needs().cluster;
        let what = match self {
            _ if version == CLUSTER_VERSION_FIRST => "",
            Self::Apply { items } | Self::Stage { items, .. } => {
                let newer = items.iter().filter_map(Item::cluster_version_needed);
                let newest = newer.min_by_key(|(version, _)| Reverse(*version));
                return (version, newest.map(|(_, what)| what).unwrap_or_default());
            }
            Self::Destination(change) => return (version, change.id.kind.to_string()),
            Self::Access(change) if matches!(change.0, AccessChange::NoteBackup { .. }) => "backup",
            Self::Access(change) if matches!(change.0, AccessChange::EndPortalSessions(_)) => {
                "ending portal sessions"
            }
            Self::Access(_) => "tokens and approvals",
            Self::Billing(_) => "billing",
            Self::AddCredit(credit) if credit.order.is_some() => "order",
            Self::AddCredit(_) => "credit",
            Self::VoidCredit { .. } => "voiding a credit",
            Self::SetLicenseStatus { .. } => "status",
            Self::CreateRestrictedKey(_) => "scopes, expires or allow_ip",
            Self::AssignSeat(_) | Self::ReleaseSeat(_) => "seat",
            Self::Keys(_) => "key",
            _ => "request",
        };
        (version, what.to_owned())
    }
}

impl Item {
    /// The cluster version that this item needs and the item's name, unless the first one will do.
    /// If only a window or a time zone needs that version, the name is the path of that field.
    ///
    /// An [`Item::Plan`] that version 1 can read but rejects, such as one without limits, needs no
    /// newer version: old logs may contain it, and the ledger must still give the old reply.
    /// [`PlanView::to_item`](super::item::PlanView::to_item) gives such a plan the tagged encoding.
    #[must_use]
    pub fn cluster_version_needed(&self) -> Option<(u32, String)> {
        let version = self.needs().cluster;
        if version == CLUSTER_VERSION_FIRST {
            return None;
        }
        let is_older = |needs: Needs| needs.cluster < version;
        let field = match self {
            Self::Plan { id: _, limits } if is_older(limits.needs()) => limits
                .iter()
                .find(|limit| !is_older(limit.allowance.window().needs()))
                .map(|limit| format!(".limit[{}].window", limit.name)),
            Self::License { status, .. } if is_older(status.needs()) => Some(".time_zone".into()),
            Self::Customer { .. } => Some(".time_zone".into()),
            _ => None,
        };
        Some((version, self.view().field() + &field.unwrap_or_default()))
    }
}

/// True if cluster version 1 accepts this limit, apart from its window.
pub(super) fn is_accepted_at_version_1(limit: &Limit) -> bool {
    limit.needs() == V1
        && limit.meter.as_str() == REQUESTS
        && (limit.per != Per::Ip || limit.allowance.quota().is_none())
}

impl Principal {
    /// The oldest edge protocol that can decode this principal and computes the same windows as the
    /// nodes. A node must not send the principal to an older edge.
    #[must_use]
    pub fn edge_protocol_needed(&self) -> u16 {
        self.needs().edge
    }

    /// The oldest edge protocol that enforces everything about this caller and its terms.
    #[must_use]
    pub fn edge_protocol_to_enforce(&self, terms: &CallerTerms) -> u16 {
        let fits = |limit: &PrincipalLimit| {
            let is_quota = limit.allowance.quota().is_some();
            limit.meter.as_str() == REQUESTS
                && !(is_quota && limit.account.unnamed() == Some(Per::Ip))
        };
        let fits_protocol_1 =
            (1..=LIMITS_PER_PLAN_MAX).contains(&self.limits.len()) && self.limits.iter().all(fits);
        let needs = self.needs().and(terms.needs());
        needs.and(EDGE_2.when(!fits_protocol_1)).edge
    }
}

/// True if an edge of this protocol can decode the route.
#[must_use]
pub fn can_decode_route(protocol: u16, route: &Route) -> bool {
    protocol >= V2.and(route.needs()).edge
}
