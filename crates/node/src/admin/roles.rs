//! Authorizes admin requests by comparing the role in the client's certificate with the route.
//!
//! Only the certificate counts, and nothing in a request can grant more. A 403 names the client's
//! role and the roles that would be accepted. Roles are defined in [`tollgate_wire::identity`].

use super::problem;
use axum::extract::{Request, State};
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};
use tollgate_core::account::Name;
use tollgate_wire::identity::{PeerIdentity, Role};

/// Every administrative role may read everything.
pub(super) const READING: &[Role] = &[Role::Viewer, Role::Operator, Role::Billing, Role::Admin];
/// The roles that may manage keys and seats.
pub(super) const KEYS: &[Role] = &[Role::Operator, Role::Admin];
/// The roles that may add credits and write units off.
pub(super) const BALANCES: &[Role] = &[Role::Billing, Role::Admin];
/// The roles that may change plans, customers and licenses.
pub(super) const CATALOG: &[Role] = &[Role::Admin];
/// Nodes join and leave the cluster.
pub(super) const NODES: &[Role] = &[Role::Admin];

/// The identity in the client's certificate, which is attached to every request of its connection.
#[derive(Clone, Debug)]
pub(crate) struct Caller(pub(super) PeerIdentity);

impl Caller {
    /// The name under which the audit log records this caller.
    pub(super) fn name(&self) -> &Name {
        self.0.name()
    }
}

/// Lets only certificates of some roles pass.
pub(super) async fn only(
    State(roles): State<&'static [Role]>,
    request: Request,
    next: Next,
) -> Response {
    match request.extensions().get::<Caller>() {
        Some(Caller(peer)) if roles.contains(&peer.role()) => next.run(request).await,
        Some(Caller(peer)) => problem::forbidden(peer, roles).into_response(),
        None => problem::internal("the request has no client identity").into_response(),
    }
}
