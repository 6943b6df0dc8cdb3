//! Authorizes admin requests by comparing the caller's role with the route.
//!
//! The role comes from the client's certificate or token. A 403 names the caller's role and the
//! roles that would be accepted. Roles are defined in [`tollgate_wire::identity`].

use super::problem;
use axum::extract::{Request, State};
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};
use tollgate_core::model::account::Name;
use tollgate_core::protocol::access::AdminRole;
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
/// A backup holds the hashes of all keys and tokens, and the encrypted secrets.
pub(super) const BACKUPS: &[Role] = &[Role::Admin];

/// The authenticated sender of a request. For a token, the identity has the token's role and its
/// principal as the name.
#[derive(Clone, Debug)]
pub(crate) struct Caller(pub(super) PeerIdentity);

impl Caller {
    /// The name under which the audit log records this caller.
    pub(super) fn name(&self) -> &Name {
        self.0.name()
    }

    /// The caller's role as the ledger knows it. Fails for nodes and edges.
    pub(super) fn admin_role(&self) -> Result<AdminRole, problem::Problem> {
        AdminRole::named(self.0.role().as_str()).ok_or_else(|| problem::forbidden(&self.0, READING))
    }
}

/// The certificate role that has the same rights as a token's role.
pub(super) fn of_token(role: AdminRole) -> Role {
    match role {
        AdminRole::Admin => Role::Admin,
        AdminRole::Operator => Role::Operator,
        AdminRole::Billing => Role::Billing,
        AdminRole::Viewer => Role::Viewer,
    }
}

/// Lets only callers of some roles pass.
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
