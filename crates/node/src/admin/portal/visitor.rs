//! [`Visitor`]: the customer behind a request to the portal, and what belongs to that customer.

use crate::admin::changes::{catch_up, judged, random, submit};
use crate::admin::problem::{self, Problem};
use crate::admin::{AdminState, access};
use crate::base::clock;
use axum::extract::FromRequestParts;
use axum::http::request::Parts;
use axum::http::{HeaderMap, HeaderValue, StatusCode, header};
use sha2::{Digest, Sha256};
use std::sync::{Arc, Mutex, PoisonError};
use tollgate_core::base::hex;
use tollgate_core::base::recent::RecentMap;
use tollgate_core::model::account::{NAME_BYTES_MAX, Name};
use tollgate_core::protocol::access::AccessChange;
use tollgate_core::protocol::admin::{AdminCommand, AdminReply};
use tollgate_core::protocol::portal::{PortalArea, PortalChange, PortalGrant, PortalSecret};

/// The token of a link or a session is this prefix, the session's id, an underscore and 256 random bits.
const TOKEN_PREFIX: &str = "tgportal_";
/// The most requests of one customer at one node in a minute. Some of them reach every edge.
const REQUESTS_PER_MINUTE_MAX: u32 = 1200;
/// The same for new links, so that one customer's sessions cannot push out those of the others.
const LINKS_PER_MINUTE_MAX: u32 = 60;
/// The requests of at least this many customers are counted.
const COUNTED_CUSTOMERS: usize = 4096;

/// Generates a token for a session, and returns it with what is stored of it.
pub(super) fn new_token(session: &Name) -> Result<(String, PortalSecret), Problem> {
    let token = format!("{TOKEN_PREFIX}{session}_{}", hex::encode(&random::<32>()?));
    let secret = secret_of(&token);
    Ok((token, secret))
}

fn secret_of(token: &str) -> PortalSecret {
    PortalSecret(Sha256::digest(token).into())
}

/// A used, an expired and a forged token all get this answer.
pub(super) fn not_signed_in() -> Problem {
    let (title, detail) = (
        "This link or session is no longer valid",
        "open the portal again from your account",
    );
    let mut problem = Problem::new(
        StatusCode::UNAUTHORIZED,
        "/problems/unauthenticated",
        title,
        detail,
    );
    problem
        .headers_mut()
        .insert(header::WWW_AUTHENTICATE, HeaderValue::from_static("Bearer"));
    problem
}

/// What a request counts towards.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) enum PortalCounter {
    Requests(Name),
    Links(Name),
    UnknownTokens,
}

/// For each recent counter, a minute and the requests in it.
pub(super) struct RequestCounts(Mutex<RecentMap<PortalCounter, (u64, u32)>>);

impl RequestCounts {
    pub(super) fn new() -> Self {
        Self(Mutex::new(RecentMap::new(COUNTED_CUSTOMERS)))
    }

    pub(super) fn count_now(&self, counter: PortalCounter) -> Result<(), Problem> {
        self.count(counter, clock::mono().0 / 60_000)
    }

    fn count(&self, counter: PortalCounter, minute: u64) -> Result<(), Problem> {
        let most = match counter {
            PortalCounter::Links(_) => LINKS_PER_MINUTE_MAX,
            PortalCounter::Requests(_) | PortalCounter::UnknownTokens => REQUESTS_PER_MINUTE_MAX,
        };
        let mut counts = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let counted = counts.get_or_insert_with(counter, || (minute, 0));
        let before = if counted.0 == minute { counted.1 } else { 0 };
        if before >= most {
            return Err(Problem::new(
                StatusCode::TOO_MANY_REQUESTS,
                "/problems/busy",
                "Too many requests",
                "try again in a minute",
            ));
        }
        *counted = (minute, before + 1);
        Ok(())
    }
}

/// A customer who has presented a valid token.
pub(super) struct Visitor {
    pub(super) state: Arc<AdminState>,
    pub(super) session: Name,
    pub(super) grant: PortalGrant,
}

impl FromRequestParts<Arc<AdminState>> for Visitor {
    type Rejection = Problem;

    async fn from_request_parts(
        parts: &mut Parts,
        state: &Arc<AdminState>,
    ) -> Result<Self, Problem> {
        Self::authenticate(state.clone(), &parts.headers, true).await
    }
}

impl Visitor {
    /// Verifies the token of a session that `is_open`, or else that of an unused link.
    pub(super) async fn authenticate(
        state: Arc<AdminState>,
        headers: &HeaderMap,
        is_open: bool,
    ) -> Result<Self, Problem> {
        let token = access::bearer(headers).unwrap_or_default();
        let parts = token
            .strip_prefix(TOKEN_PREFIX)
            .and_then(|it| it.split_once('_'));
        let session = parts
            .and_then(|(id, _)| Name::new(id).ok())
            .ok_or_else(not_signed_in)?;
        let look = || {
            let ledger = state.ledger.read();
            let found = ledger.portal_session(&session, access::now(&ledger));
            let valid = found.filter(|it| it.is_open == is_open && it.secret == secret_of(token));
            valid.map(|it| it.grant.clone())
        };
        // This comes first, so that nobody can make the node ask the leader without bounds.
        let counted = look().map_or(PortalCounter::UnknownTokens, |it| {
            PortalCounter::Requests(it.customer)
        });
        state.portal.requests.count_now(counted)?;
        // The previous request may have gone to another node.
        catch_up(&*state.consensus).await?;
        let grant = look().ok_or_else(not_signed_in)?;
        Ok(Self {
            state,
            session,
            grant,
        })
    }

    pub(super) fn require(&self, area: PortalArea) -> Result<(), Problem> {
        if self.grant.allow.contains(&area) {
            return Ok(());
        }
        Err(Problem::new(
            StatusCode::FORBIDDEN,
            "/problems/forbidden",
            "Not allowed",
            "this session does not include that part of the portal",
        ))
    }

    /// The id of one of the customer's licenses. Another customer's is answered like one that does not exist.
    pub(super) fn own_license(&self, area: PortalArea, id: &str) -> Result<Name, Problem> {
        self.require(area)?;
        let ledger = self.state.ledger.read();
        let own = ledger
            .catalog()
            .license(id)
            .filter(|it| it.customer == self.grant.customer);
        own.map(|it| it.id.clone())
            .ok_or_else(|| problem::not_found("such license"))
    }

    /// The same for a key.
    pub(super) fn own_key(&self, area: PortalArea, id: &str) -> Result<Name, Problem> {
        self.require(area)?;
        let is_own =
            self.state.ledger.read().catalog().customer_of_key(id) == Some(&self.grant.customer);
        Name::new(id)
            .ok()
            .filter(|_| is_own)
            .ok_or_else(|| problem::not_found("such key"))
    }

    /// Makes a change, which the audit log records as the customer's.
    pub(super) async fn change(&self, change: PortalChange) -> Result<(), Problem> {
        let (session, customer) = (&self.session, &self.grant.customer);
        let mut principal = format!("customer:{customer}");
        // The reason has the whole id.
        principal.truncate(NAME_BYTES_MAX);
        let command = AdminCommand {
            principal: Name::new(&principal)
                .map_err(|error| problem::internal(error.to_string()))?,
            idempotency_key: None,
            base_revision: None,
            reason: format!("by the customer {customer}, in portal session {session}").into(),
            change: AccessChange::Portal(session.clone(), change).into(),
        };
        match submit(&self.state, command).await? {
            AdminReply::KeyRotated { .. } => Ok(()),
            reply => judged(reply).map(drop),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_busy_customer_waits_for_the_next_minute_and_holds_up_nobody_else() {
        let counts = RequestCounts::new();
        let passes = |customer, minute| {
            counts
                .count(
                    PortalCounter::Requests(Name::new(customer).unwrap()),
                    minute,
                )
                .is_ok()
        };
        assert!((0..REQUESTS_PER_MINUTE_MAX).all(|_| passes("busy", 7)));
        assert_eq!(
            [passes("busy", 7), passes("other", 7), passes("busy", 8)],
            [false, true, true]
        );
    }
}
