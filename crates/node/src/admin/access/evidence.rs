//! The evidence that auditors ask for: the access review and signed checkpoints of the audit log.
//!
//! Both are read from a replica that is known to be current, because they are filed as a statement
//! about the present.

use super::{kind_names, tokens};
use crate::admin::AdminState;
use crate::admin::changes::{catch_up, pepper};
use crate::admin::problem::{self, Problem};
use axum::Json;
use axum::extract::State;
use ring::signature::{Ed25519KeyPair, KeyPair};
use std::sync::Arc;
use tollgate_api::access::{AccessGrant, AccessReview, AuditCheckpoint, AuditPublicKey};
use tollgate_core::base::hex;
use tollgate_core::ledger::Ledger;
use tollgate_core::ledger::admin::access::Token;

/// Show who has access to the admin API
///
/// The review lists every token, and every certificate that has been used.
#[utoipa::path(get, path = "/admin/v1/access-review", tag = "access",
    operation_id = "get_access_review",
    responses((status = 200, description = "The review.", body = AccessReview)))]
pub(super) async fn access_review(
    State(state): State<Arc<AdminState>>,
) -> Result<Json<AccessReview>, Problem> {
    catch_up(&*state.consensus).await?;
    let mut review = {
        let ledger = state.ledger.read();
        let tokens = ledger.tokens_after(None).map(|it| of_token(&ledger, it));
        AccessReview {
            cluster: state.cluster.to_string(),
            time_ms: ledger.time().0,
            audit_entry: ledger.newest_audit_entry().0,
            approval_policy: kind_names(&ledger.approval_policy()),
            access: certificates(&ledger).chain(tokens).collect(),
        }
    };
    review.access.sort_by(|a, b| a.person.cmp(&b.person));
    Ok(Json(review))
}

fn certificates(ledger: &Ledger) -> impl Iterator<Item = AccessGrant> {
    let uses = ledger.api_uses();
    let uses = uses.filter(|(name, ..)| ledger.token_of(name).is_none());
    uses.map(|(name, role, used)| AccessGrant {
        person: name.to_string(),
        method: "certificate".to_owned(),
        name: name.to_string(),
        principal: name.to_string(),
        role: role.as_str().to_owned(),
        status: "seen".to_owned(),
        since_ms: used.first.0,
        expires_ms: None,
        revoked_ms: None,
        last_used_ms: Some(used.last.0),
    })
}

fn of_token(ledger: &Ledger, token: &Token) -> AccessGrant {
    let shown = tokens::describe(ledger, token);
    AccessGrant {
        person: shown.person,
        method: "token".to_owned(),
        name: shown.name,
        principal: token.principal.to_string(),
        role: shown.role,
        status: shown.status,
        since_ms: shown.created_ms,
        expires_ms: Some(shown.expires_ms),
        revoked_ms: shown.revoked_ms,
        last_used_ms: shown.last_used_ms,
    }
}

/// Sign a checkpoint of the audit log
///
/// The cluster does not keep checkpoints. Save them where its administrators cannot change them.
#[utoipa::path(get, path = "/admin/v1/audit/checkpoints/current", tag = "audit",
    operation_id = "get_audit_checkpoint",
    responses((status = 200, description = "The signed checkpoint.", body = AuditCheckpoint)))]
pub(super) async fn checkpoint(
    State(state): State<Arc<AdminState>>,
) -> Result<Json<AuditCheckpoint>, Problem> {
    catch_up(&*state.consensus).await?;
    let key = signing_key(&state)?;
    let ((entry, hash), time) = {
        let ledger = state.ledger.read();
        (ledger.newest_audit_entry(), ledger.time())
    };
    let mut checkpoint = AuditCheckpoint {
        cluster: state.cluster.to_string(),
        entry,
        hash: hex::encode(&hash),
        time_ms: time.0,
        signature: String::new(),
    };
    checkpoint.signature = hex::encode(key.sign(checkpoint.message().as_bytes()).as_ref());
    Ok(Json(checkpoint))
}

/// Show the key that verifies audit checkpoints
#[utoipa::path(get, path = "/admin/v1/audit/public-key", tag = "audit",
    operation_id = "get_audit_public_key",
    responses((status = 200, description = "The public key.", body = AuditPublicKey)))]
pub(super) async fn public_key(
    State(state): State<Arc<AdminState>>,
) -> Result<Json<AuditPublicKey>, Problem> {
    Ok(Json(AuditPublicKey {
        algorithm: "ed25519".to_owned(),
        public_key: hex::encode(signing_key(&state)?.public_key().as_ref()),
    }))
}

fn signing_key(state: &AdminState) -> Result<Ed25519KeyPair, Problem> {
    Ed25519KeyPair::from_seed_unchecked(&pepper(state)?.audit_signing_seed())
        .map_err(|error| problem::internal(format!("cannot derive the signing key: {error}")))
}
