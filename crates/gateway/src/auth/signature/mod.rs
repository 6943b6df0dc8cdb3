//! Signed requests (RFC 9421, HTTP Message Signatures).
//!
//! [`Signatures::verify`] takes these steps, and each has a file:
//!
//! 1. `message.rs` reconstructs the request as the client sent it.
//! 2. `fields.rs` parses `Signature-Input` and `Signature`, and the edge finds the signing key.
//! 3. `policy.rs` checks that the signature is recent and covers enough of the request.
//! 4. `base.rs` builds the signature base, and `algorithm.rs` verifies the signature over it.
//! 5. `replay.rs` refuses a signature that was accepted before.
//!
//! The body arrives later. The layer checks it against the [`ContentDigest`] that `verify` returns.

mod algorithm;
mod base;
mod digest;
mod fields;
mod message;
mod policy;
mod replay;
#[cfg(test)]
mod tests;

pub(crate) use digest::{ContentDigest, MISMATCH};
pub(crate) use message::{BodyAccess, RequestTransport};
pub(crate) use policy::{SignaturePolicy, UrlOrigin};

use fields::Signature;
use http::HeaderMap;
use message::SignedMessage;
use replay::{ReplayCache, Sighting};
use std::net::IpAddr;
use std::time::{SystemTime, UNIX_EPOCH};
use tollgate_core::model::identity::Verifier;
use tollgate_edge::{Edge, Identity, Reason};

/// Verifies signed requests, and remembers those that it has accepted.
#[derive(Default)]
pub(crate) struct Signatures {
    replays: ReplayCache,
}

/// A request that may be signed, as an adapter received it.
#[derive(Clone, Copy)]
pub(crate) struct ReceivedRequest<'h> {
    pub(crate) headers: &'h HeaderMap,
    /// The method and the raw path, or a sentence that says why they cannot be relied on.
    pub(crate) target: Result<(&'h str, &'h str), &'static str>,
    pub(crate) transport: RequestTransport<'h>,
    pub(crate) source: Option<IpAddr>,
    pub(crate) purpose: Purpose,
}

/// Why the edge is asked about a signed request.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Purpose {
    /// The request is to be served. This uses the signature up.
    Admit,
    /// The answer is only an estimate, so the signature can still be used afterwards.
    Peek,
    /// The request was served already, perhaps long ago. Neither its age nor a replay matters.
    Report,
}

/// The result of verifying a signed request.
pub(crate) struct SignatureVerdict {
    /// The signing key, or the reason why the request is refused.
    pub(crate) identity: Identity,
    /// What the body must hash to, if there is a body that is still to be checked.
    pub(crate) digest: Option<ContentDigest>,
}

/// Why a signed request is refused. `detail` tells the client what to change.
#[derive(Debug)]
struct SignatureRefusal {
    reason: Reason,
    detail: String,
}

impl SignatureRefusal {
    fn new(reason: Reason, detail: impl Into<String>) -> Self {
        let detail = detail.into();
        Self { reason, detail }
    }

    fn invalid(detail: impl Into<String>) -> Self {
        Self::new(Reason::CredentialInvalid, detail)
    }
}

/// A signing key of the catalog.
struct CatalogSigningKey {
    id: String,
    customer: String,
    verifier: Verifier,
    /// The reason, if the key is known to be revoked, suspended or expired.
    blocked: Option<Reason>,
}

impl Signatures {
    /// Verifies the signature of a request that has no other credential.
    ///
    /// Returns `None` if the request is not signed, or if the catalog has no signing keys. In that
    /// case a signature can only be meant for the upstream.
    pub(crate) async fn verify(
        &self,
        edge: &Edge,
        policy: &SignaturePolicy,
        request: ReceivedRequest<'_>,
    ) -> Option<SignatureVerdict> {
        if !request.headers.contains_key(fields::SIGNATURE_INPUT) {
            return None;
        }
        // The box keeps this state out of the future of every request that is not signed.
        Box::pin(async move {
            let found = match edge.credential_kinds().await {
                Some(accepted) if !accepted.signing_keys => return None,
                Some(_) => find_signature(edge, request.headers, request.source).await,
                None => Err(SignatureRefusal::new(Reason::Unavailable, super::NOT_READY)),
            };
            let accepted = found.and_then(|(signature, key)| {
                let digest = self.accept(policy, &request, &signature, &key, unix_seconds())?;
                Ok((Identity::signing_key(&key.id), digest))
            });
            let (identity, digest) = accepted.unwrap_or_else(|refusal| {
                (Identity::rejected(refusal.reason, refusal.detail), None)
            });
            Some(SignatureVerdict { identity, digest })
        })
        .await
    }

    /// Checks one signature, whose key is known, at the Unix time `now`.
    fn accept(
        &self,
        policy: &SignaturePolicy,
        request: &ReceivedRequest<'_>,
        signature: &Signature,
        key: &CatalogSigningKey,
        now: i64,
    ) -> Result<Option<ContentDigest>, SignatureRefusal> {
        let message = SignedMessage::read(request, policy)?;
        let parameters = signature.parameters()?;
        let valid_until = match request.purpose {
            Purpose::Admit | Purpose::Peek => Some(policy.valid_until(&parameters, now)?),
            Purpose::Report => None,
        };
        policy::require_target(signature)?;
        let digest = digest::expected(&message, signature)?;
        algorithm::require_same(parameters.algorithm, &key.verifier)?;
        let base = base::build(&message, signature)?;
        if !algorithm::verifies(&key.verifier, &base, signature.bytes()?) {
            return Err(SignatureRefusal::invalid(format!(
                "The signature does not match the request. Check the key, and that nothing it covers \
                 changes after signing. The request arrived for {}://{}.",
                message.scheme, message.authority
            )));
        }
        // Whoever holds a revoked key must not use up its customer's room in the replay cache.
        if let Some(reason) = key.blocked {
            let detail = "The signing key was revoked or has expired. Use a current key.";
            return Err(SignatureRefusal::new(reason, detail));
        }
        if let Some(valid_until) = valid_until {
            let unique = parameters.nonce.map_or(&base[..], str::as_bytes);
            let sighting = Sighting::new(key, unique, message.request_id, valid_until);
            match request.purpose {
                Purpose::Admit => self.replays.insert(&sighting, now)?,
                Purpose::Peek | Purpose::Report => self.replays.peek(&sighting, now)?,
            }
        }
        Ok(digest)
    }
}

/// The signing key of a request whose signature was verified when it was admitted.
pub(crate) async fn earlier_signer(
    edge: &Edge,
    headers: &HeaderMap,
    source: Option<IpAddr>,
) -> Option<Identity> {
    headers.get(fields::SIGNATURE_INPUT)?;
    edge.credential_kinds().await.filter(|it| it.signing_keys)?;
    Some(match find_signature(edge, headers, source).await {
        Ok((_, key)) => Identity::signing_key(&key.id),
        Err(refusal) => Identity::rejected(refusal.reason, refusal.detail),
    })
}

/// Finds the one signature that names a signing key of the catalog. Others, such as that of a CDN, are
/// ignored.
///
/// Two such signatures are refused, because whoever saw the request could send it once with each.
async fn find_signature(
    edge: &Edge,
    headers: &HeaderMap,
    source: Option<IpAddr>,
) -> Result<(Signature, CatalogSigningKey), SignatureRefusal> {
    let mut found = None;
    let mut refusal = SignatureRefusal::invalid(
        "The signature's `keyid` is missing or is not a signing key of this API. Use the id that \
         the API's provider gave you.",
    );
    for signature in fields::parse(headers)? {
        let Some(id) = signature.key_id() else {
            continue;
        };
        match edge.verifier(id, source).await {
            Ok(_) if found.is_some() => {
                return Err(SignatureRefusal::invalid(
                    "The request has more than one signature by a signing key of this API. Send \
                     only one.",
                ));
            }
            Ok(verifier) => {
                let customer = edge.customer_of_verifier(id);
                let key = CatalogSigningKey {
                    id: id.to_owned(),
                    customer: customer
                        .as_ref()
                        .map_or(id, |name| name.as_str())
                        .to_owned(),
                    verifier,
                    blocked: edge
                        .known_refusal(&Identity::signing_key(id))
                        .filter(|reason| {
                            matches!(
                                reason,
                                Reason::CredentialRevoked | Reason::CredentialExpired
                            )
                        }),
                };
                found = Some((signature, key));
            }
            Err(reason @ Reason::Unavailable) => {
                let detail = "The signature cannot be checked at the moment, and the request was \
                              not counted. Try again shortly.";
                refusal = SignatureRefusal::new(reason, detail);
            }
            Err(reason @ Reason::RateLimited) => {
                let detail = "Too many unknown keys came from this address. Check the signature's \
                              `keyid` and try again.";
                refusal = SignatureRefusal::new(reason, detail);
            }
            Err(_) => {}
        }
    }
    found.ok_or(refusal)
}

/// The time by this machine's clock, which is what a client's `created` can be compared with.
fn unix_seconds() -> i64 {
    let elapsed = SystemTime::now().duration_since(UNIX_EPOCH);
    i64::try_from(elapsed.unwrap_or_default().as_secs()).unwrap_or(i64::MAX)
}
