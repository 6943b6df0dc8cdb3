//! Says which kinds of resource a change names, and of which kind an entry of a diff is.
//!
//! The matches here have no catch-all arm, so a new kind of change does not compile until somebody
//! has decided whether it can need approval.

use crate::protocol::access::{AccessChange, ResourceKind as Kind, ResourceKinds};
use crate::protocol::admin::{Change, Item};
use crate::protocol::billing::BillingChange;
use crate::protocol::credentials::{CredentialItem, KeyChange};
use crate::protocol::delivery::DestinationAction;
use crate::protocol::item::ItemView;

/// The kinds of resource that a change names. [`super::effects`] adds those that it changes besides.
pub(super) fn of_change(change: &Change) -> ResourceKinds {
    let kind = match change {
        Change::Apply { items } => return of_items(items),
        // A part has no effect, and the caller replaces a commit with its items.
        Change::Stage { .. } | Change::Commit { .. } => None,
        Change::CreateKey { .. } | Change::CreateRestrictedKey(_) | Change::RotateKey { .. } => {
            Some(Kind::Keys)
        }
        // Stopping a leaked key must not wait for a second person.
        Change::RevokeKey { .. } => None,
        Change::Keys(change) => match change.0 {
            KeyChange::SetSuspended { suspended, .. } => (!suspended).then_some(Kind::Keys),
            KeyChange::Import(_) | KeyChange::CreateSharedSecret(_) => Some(Kind::Keys),
        },
        Change::SetLicenseStatus { .. } => Some(Kind::Licenses),
        Change::AssignSeat(_) | Change::ReleaseSeat(_) => Some(Kind::Seats),
        Change::Destination(change) => match change.action {
            // A retry sends only what the destination was meant to get anyway.
            DestinationAction::Retry(_) => None,
            DestinationAction::Create { .. }
            | DestinationAction::Update { .. }
            | DestinationAction::Delete
            | DestinationAction::Discard(_) => Some(Kind::Delivery),
        },
        Change::AddCredit(_) | Change::VoidCredit { .. } => Some(Kind::Credits),
        Change::Billing(change) => match change.0 {
            // Sealing only does early what would happen within the hour.
            BillingChange::Seal => None,
            BillingChange::Close { .. }
            | BillingChange::Correct { .. }
            | BillingChange::Import(_)
            | BillingChange::Settings { .. } => Some(Kind::Billing),
        },
        Change::WriteOff { .. } => Some(Kind::WriteOffs),
        // These depend on the state of the nodes at the moment, which a request cannot pin.
        Change::AddNode { .. }
        | Change::RemoveNode { .. }
        | Change::SetNodeDrained { .. }
        | Change::RaiseClusterVersion { .. } => None,
        Change::Access(change) => match change.0 {
            AccessChange::CreateToken(_) => Some(Kind::Tokens),
            AccessChange::SetPolicy(_) => Some(Kind::Policy),
            // The portal makes no new secrets while keys need approval.
            AccessChange::Portal(..) | AccessChange::EndPortalSessions(_) => None,
            AccessChange::RevokeToken { .. }
            | AccessChange::RevokeCertificate { .. }
            | AccessChange::AdoptEdges
            | AccessChange::NoteUse { .. }
            | AccessChange::NoteBackup { .. }
            | AccessChange::Approve { .. }
            | AccessChange::Reject { .. } => None,
        },
    };
    kind.into_iter().collect()
}

fn of_items(items: &[Item]) -> ResourceKinds {
    let of_item = |item: &Item| {
        Some(match item.view() {
            ItemView::Plan(_) | ItemView::Meter(_) => Kind::Plans,
            ItemView::Route(..)
            | ItemView::NoRoutes
            | ItemView::Paths(_)
            | ItemView::Model(..)
            | ItemView::Namespace(..) => Kind::Routes,
            ItemView::Customer(..) => Kind::Customers,
            ItemView::License(_) => Kind::Licenses,
            ItemView::Key(_) => Kind::Keys,
            ItemView::Credential(item) => match item {
                CredentialItem::Provider(_) | CredentialItem::RemoveProvider(_) => {
                    Kind::IdentityProviders
                }
                CredentialItem::Caller { .. } | CredentialItem::RemoveCaller(_) => Kind::Keys,
            },
            // Labels and scheduled changes come with their records, and a guard changes nothing.
            ItemView::Resource(_) => return None,
        })
    };
    items.iter().filter_map(of_item).collect()
}

impl Kind {
    /// True if a policy that names this kind protects an entry of a diff, such as `plan/pro@2`.
    #[must_use]
    pub fn covers(self, resource: &str) -> bool {
        may_be(resource, self)
    }
}

/// True if an entry of a diff, such as `plan/pro@2`, may be of this kind.
///
/// A catalog file usually repeats many records that it does not change, and those need no approval.
/// A name that is not known here counts as every kind.
pub(super) fn may_be(resource: &str, kind: Kind) -> bool {
    match resource.split('/').next() {
        Some("plan" | "meter") => kind == Kind::Plans,
        Some("sink" | "webhook") => kind == Kind::Delivery,
        Some("route" | "paths" | "model" | "namespace") => kind == Kind::Routes,
        Some("customer") => kind == Kind::Customers,
        Some("license") => kind == Kind::Licenses,
        Some("key" | "oauth_client" | "signing_key" | "anonymous") => kind == Kind::Keys,
        Some("identity_provider") => kind == Kind::IdentityProviders,
        _ => true,
    }
}
