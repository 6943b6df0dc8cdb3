//! The route that revokes a certificate.

use crate::admin::AdminState;
use crate::admin::changes::{About, judged, read, submit};
use crate::admin::connection::Connection;
use crate::admin::problem::{self, Problem};
use crate::admin::roles::Caller;
use axum::Json;
use axum::body::Body;
use axum::extract::{Extension, State};
use axum::http::HeaderMap;
use std::sync::Arc;
use tollgate_api::access::{RevokeCertificate, RevokedCertificate};
use tollgate_core::model::account::Name;
use tollgate_core::protocol::access::{AccessChange, CertificateHolder};
use tollgate_wire::revoked::{describe, parse_serial};

/// Revoke a certificate
///
/// Its connections are closed, and the tokens that were created with it are revoked too. This never
/// waits for approval, and cannot be undone.
#[utoipa::path(post, path = "/admin/v1/certificates/revoke", tag = "access",
    operation_id = "revoke_certificate", request_body = RevokeCertificate,
    responses((status = 200, description = "The certificate no longer works.", body = RevokedCertificate)))]
pub(super) async fn revoke(
    State(state): State<Arc<AdminState>>,
    Extension(caller): Extension<Caller>,
    Extension(connection): Extension<Arc<Connection>>,
    headers: HeaderMap,
    body: Body,
) -> Result<Json<RevokedCertificate>, Problem> {
    let request: RevokeCertificate = read(body).await?;
    let about = About::new(&caller, &headers, request.reason)?;
    let (serial, holder) = identify(&state, &request.certificate)?;
    if connection.serial.as_ref() == Some(&serial) {
        return Err(problem::malformed(
            "this request was made with the certificate that it would revoke: issue another one \
             with `tollgate certs`, and use that",
        ));
    }
    let change = AccessChange::RevokeCertificate {
        serial: serial.clone(),
        holder: holder.clone(),
    };
    let (_, changed) = judged(submit(&state, about.command(change.into())).await?)?;
    let ledger = state.ledger.read();
    let active = ledger
        .tokens_after(None)
        .filter(|it| it.is_active(super::now(&ledger)));
    let untraced = active.filter(|it| holder.is_none() && it.certificate.is_none());
    Ok(Json(RevokedCertificate {
        serial: serial.to_string(),
        untraced_tokens: untraced.map(|it| it.id.to_string()).collect(),
        holder: holder.map(|it| format!("{} {}", it.role, it.name)),
        changed,
    }))
}

fn identify(state: &AdminState, text: &str) -> Result<(Name, Option<CertificateHolder>), Problem> {
    if let Some(serial) = parse_serial(text) {
        return Ok((serial, None));
    }
    let (serial, identity, expires) = describe(text.as_bytes()).map_err(|why| {
        problem::malformed(format!(
            "`certificate` must be a hexadecimal serial number, or the certificate of a node, an \
             edge or a person: {why}"
        ))
    })?;
    if *identity.cluster() != state.cluster {
        let expected = format!("a certificate of cluster {}", state.cluster);
        return Err(problem::field(
            "certificate",
            &identity.to_string(),
            &expected,
        ));
    }
    if state.tls.is_of_unknown_issuer(text.as_bytes()) {
        return Err(problem::malformed(
            "this certificate is not from this cluster's CA, so revoking it would shut nobody out. If it \
             is from an intermediate CA, revoke it by its serial number",
        ));
    }
    let (role, name) = (identity.role().to_string(), identity.name().clone());
    Ok((
        serial,
        Some(CertificateHolder {
            role,
            name,
            expires,
        }),
    ))
}
