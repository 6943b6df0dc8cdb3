//! Finds a caller and describes it to an edge, in the form that the edge's protocol version understands.

use crate::view::Secrets;
use std::sync::Arc;
use tollgate_core::base::tagged::Tagged;
use tollgate_core::base::time::LedgerTime;
use tollgate_core::catalog::{CallerRefusal, Catalog};
use tollgate_core::model::account::AccountId;
use tollgate_core::model::catalog::SecretMac;
use tollgate_core::model::identity::{IdentityDigest, Lookup, SignatureAlgorithm, Verifier};
use tollgate_core::model::key_details::KeyKind;
use tollgate_core::model::principal::Principal;
use tollgate_core::model::terms::{CallerTerms, REQUESTS};
use tollgate_core::protocol::inquiry::CallerIds;
use tollgate_core::protocol::message::{CallerEnd, ResolveOutcome};
use tollgate_core::protocol::needs::can_decode_route;
use tollgate_core::protocol::version::{EDGE_PROTOCOL, EDGE_PROTOCOL_2, EDGE_PROTOCOL_4};

/// Answers a lookup. `secret` is the HMAC of its hash. Returns the answer,
/// and the accounts whose first units go along with it.
///
/// An edge is never given a caller with parts left out, because it would then admit what those
/// parts forbid. It is told instead that the key is invalid, and `withheld` counts that.
pub(super) fn resolve(
    catalog: &Catalog,
    (lookup, secret, secrets): (&Lookup, &SecretMac, &dyn Secrets),
    time: LedgerTime,
    protocol: u16,
    withheld: &mut u64,
) -> (ResolveOutcome, Vec<AccountId>) {
    let is_old = protocol < EDGE_PROTOCOL_2;
    let caller = match lookup {
        Lookup::Key(id, _) => catalog.caller(id.as_str(), secret, time),
        _ if is_old => Err(CallerRefusal::Invalid),
        Lookup::Imported(_) => match catalog.imported_key(secret) {
            Some(key) => catalog.caller(key.id.as_str(), secret, time),
            None => Err(CallerRefusal::Invalid),
        },
        Lookup::Identity(digest) => match catalog.key_of_identity(*digest) {
            Some(key) => catalog.caller_of_key(key.id.as_str(), time),
            None => Err(CallerRefusal::Invalid),
        },
        Lookup::Verifier(digest) => {
            verifier(catalog, *digest, secrets).ok_or(CallerRefusal::Invalid)
        }
        Lookup::License(id) => catalog.caller_of_license(id, time),
        Lookup::KeyId(id) => catalog.caller_of_key(id.as_str(), time),
    };
    let (principal, terms) = match caller {
        Ok(caller) => caller,
        Err(refusal) => {
            let outcome = refused(refusal, protocol);
            let end = outcome.end().filter(|_| protocol >= EDGE_PROTOCOL_4);
            let named = end.and_then(|end| ended(catalog, lookup, secret, end));
            return (named.unwrap_or(outcome), Vec::new());
        }
    };
    let is_too_old = protocol < EDGE_PROTOCOL
        && (protocol < principal.edge_protocol_to_enforce(&terms)
            || protocol < catalog.llm_protocol()
            || (catalog.routes()).any(|route| !can_decode_route(protocol, route)));
    if is_too_old {
        // The log thins out, because a busy edge may ask for many keys.
        *withheld += 1;
        if withheld.is_power_of_two() {
            tracing::warn!(
                key = %principal.key,
                plan = %principal.plan.0,
                "an edge of an older release cannot enforce this key's plan or the catalog's \
                 routes, so it refuses the key as invalid; upgrade that edge"
            );
        }
        return (ResolveOutcome::Invalid, Vec::new());
    }
    let accounts = general_accounts(&principal, &terms);
    let principal = Arc::new(principal);
    match is_old || terms == CallerTerms::default() {
        true => (ResolveOutcome::Principal(principal), accounts),
        false => {
            let terms = Box::new(Tagged(terms));
            (ResolveOutcome::Licensed(principal, terms), accounts)
        }
    }
}

/// The refusal of a genuine credential, with the caller whom it belongs to.
fn ended(
    catalog: &Catalog,
    lookup: &Lookup,
    secret: &SecretMac,
    end: CallerEnd,
) -> Option<ResolveOutcome> {
    let key = catalog.proven_key(lookup, secret)?.key;
    let ids = CallerIds {
        customer: catalog.license(key.license.as_str())?.customer.clone(),
        license: key.license,
        key: key.id,
        environment: key.environment,
    };
    Some(ResolveOutcome::Ended(end, Box::new(Tagged(ids))))
}

/// What verifies the signatures of a signing key. The principal has no limits, so no lease is opened.
fn verifier(
    catalog: &Catalog,
    digest: IdentityDigest,
    secrets: &dyn Secrets,
) -> Option<(Principal, CallerTerms)> {
    let key = catalog.key_of_identity(digest)?;
    let verifier = match &catalog.key_details(key.id.as_str()).kind {
        KeyKind::Declared { public_key, .. } => public_key.clone()?,
        KeyKind::SharedSecret(sealed) => Verifier {
            algorithm: SignatureAlgorithm::HmacSha256,
            material: secrets.open(&key.id, sealed)?,
        },
        KeyKind::Generated | KeyKind::Imported(_) => return None,
    };
    let terms = CallerTerms {
        verifier: Some(verifier),
        ..CallerTerms::default()
    };
    Some((catalog.principal_without_limits(key)?, terms))
}

/// The accounts that every ordinary request of this caller is charged to.
fn general_accounts(principal: &Principal, terms: &CallerTerms) -> Vec<AccountId> {
    let general = principal.limits.iter().filter(|limit| {
        let of_limit = terms.plan.limits.get(&limit.name);
        limit.meter.as_str() == REQUESTS && of_limit.is_none_or(|terms| terms.routes.is_empty())
    });
    general.map(|limit| limit.account.clone()).collect()
}

fn refused(refusal: CallerRefusal, protocol: u16) -> ResolveOutcome {
    let is_old = protocol < EDGE_PROTOCOL_2;
    match refusal {
        CallerRefusal::Invalid => ResolveOutcome::Invalid,
        CallerRefusal::KeyExpired if !is_old => ResolveOutcome::KeyExpired,
        CallerRefusal::LicenseExpired if !is_old => ResolveOutcome::LicenseExpired,
        CallerRefusal::Revoked | CallerRefusal::KeyExpired => ResolveOutcome::Revoked,
        CallerRefusal::LicenseCancelled if protocol >= EDGE_PROTOCOL_4 => {
            ResolveOutcome::LicenseCancelled
        }
        CallerRefusal::LicenseSuspended
        | CallerRefusal::LicenseCancelled
        | CallerRefusal::LicenseExpired => ResolveOutcome::LicenseSuspended,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_older_edge_hears_that_a_cancelled_license_is_suspended() {
        for protocol in 1..EDGE_PROTOCOL_4 {
            assert_eq!(
                refused(CallerRefusal::LicenseCancelled, protocol),
                ResolveOutcome::LicenseSuspended
            );
        }
    }
}
