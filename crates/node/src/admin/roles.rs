//! Authorizes admin requests by comparing the caller's role with the route.
//!
//! The role comes from the client's certificate or token. A 403 names the caller's role and the
//! roles that would be accepted. Only a token can have the role `support`.

use super::problem;
use axum::extract::{Request, State};
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};
use tollgate_core::model::account::Name;
use tollgate_core::protocol::access::AdminRole::{self, Admin, Billing, Operator, Support, Viewer};
use tollgate_wire::identity::{PeerIdentity, Role};

/// Every administrative role may read everything.
pub(super) const READING: &[AdminRole] = &[Viewer, Operator, Billing, Support, Admin];
/// The roles that may manage keys and seats, and reset an identifier of the plain rate limiter.
pub(super) const KEYS: &[AdminRole] = &[Operator, Support, Admin];
/// The roles that may manage customers and licenses, and create links to the portal.
pub(super) const CUSTOMERS: &[AdminRole] = &[Support, Admin];
/// The roles that may add credits and write units off.
pub(super) const BALANCES: &[AdminRole] = &[Billing, Admin];
/// The roles that may change plans, routes and the rest of the catalog.
pub(super) const CATALOG: &[AdminRole] = &[Admin];
/// Nodes join and leave the cluster.
pub(super) const NODES: &[AdminRole] = &[Admin];
/// A backup holds the hashes of all keys and tokens, and the encrypted secrets.
pub(super) const BACKUPS: &[AdminRole] = &[Admin];

/// The authenticated sender of a request.
#[derive(Clone, Debug)]
pub(crate) struct Caller {
    /// Whom its connections count against. For a token, the name is the token's principal.
    pub(super) peer: PeerIdentity,
    /// `None` for nodes and edges.
    role: Option<AdminRole>,
}

impl Caller {
    pub(super) fn of_certificate(peer: &PeerIdentity) -> Self {
        Self {
            peer: peer.clone(),
            role: AdminRole::named(peer.role().as_str()),
        }
    }

    pub(super) fn of_token(
        cluster: &Name,
        principal: &Name,
        role: AdminRole,
    ) -> Result<Self, problem::Problem> {
        let nearest = role.as_str().parse().unwrap_or(Role::Viewer);
        let peer = PeerIdentity::new(cluster.as_str(), nearest, principal.as_str());
        let peer = peer.map_err(|error| problem::internal(error.to_string()))?;
        Ok(Self {
            peer,
            role: Some(role),
        })
    }

    /// The name under which the audit log records this caller.
    pub(super) fn name(&self) -> &Name {
        self.peer.name()
    }

    pub(super) fn role_name(&self) -> &'static str {
        self.role
            .map_or(self.peer.role().as_str(), AdminRole::as_str)
    }

    /// The caller's role as the ledger knows it. Fails for nodes and edges.
    pub(super) fn admin_role(&self) -> Result<AdminRole, problem::Problem> {
        self.role.ok_or_else(|| self.forbidden(READING))
    }

    fn forbidden(&self, needed: &[AdminRole]) -> problem::Problem {
        match self.role {
            Some(Support) => problem::forbidden(self.name(), self.role_name(), needed),
            _ => problem::forbidden(&self.peer, self.role_name(), needed),
        }
    }
}

/// Lets only callers of some roles pass.
pub(super) async fn only(
    State(roles): State<&'static [AdminRole]>,
    request: Request,
    next: Next,
) -> Response {
    match request.extensions().get::<Caller>() {
        Some(caller) if caller.role.is_some_and(|role| roles.contains(&role)) => {
            next.run(request).await
        }
        Some(caller) => caller.forbidden(roles).into_response(),
        None => problem::internal("the request has no client identity").into_response(),
    }
}
