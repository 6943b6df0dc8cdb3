//! Reads the request for a change, sends it to the ledger, and interprets the reply.
//!
//! Each request becomes ledger commands under one idempotency key, which is the caller's or is
//! generated here. A command with an unknown outcome can therefore be retried without taking effect
//! twice.

use super::problem::{self, Problem};
use super::roles::Caller;
use super::{AdminState, BODY_BYTES_MAX, version};
use crate::base::clock;
use crate::base::pepper::Pepper;
use crate::cluster::confirm;
use crate::machine::SharedLedger;
use crate::raft::consensus::{Consensus, ProposeError};
use axum::Json;
use axum::body::Body;
use axum::extract::Extension;
use axum::http::{HeaderMap, header};
use serde::de::DeserializeOwned;
use serde_json::Value;
use sha2::{Digest, Sha256};
use std::fmt::Display;
use std::sync::Arc;
use std::time::Duration;
use tollgate_core::base::hex;
use tollgate_core::base::ids::Revision;
use tollgate_core::base::tagged::Tagged;
use tollgate_core::catalog::Catalog;
use tollgate_core::model::account::Name;
use tollgate_core::protocol::access::AccessReply;
use tollgate_core::protocol::admin::{AdminCommand, AdminReply, Change, malformed_reason};
use tollgate_core::protocol::command::{Command, Reply};
use tollgate_core::protocol::resources::FileGuard;

/// How long a change is proposed again while its outcome is unknown, in ms.
pub(super) const CHANGE_DEADLINE_MS: u64 = 12_000;

/// The longest `Idempotency-Key`, in bytes.
pub(super) const IDEMPOTENCY_KEY_BYTES_MAX: usize = 255;

/// Pause before it is proposed again.
const CHANGE_PAUSE: Duration = Duration::from_millis(100);

/// Reads a JSON body. An error names the field that is wrong.
pub(super) async fn read<T: DeserializeOwned>(body: Body) -> Result<T, Problem> {
    let bytes = axum::body::to_bytes(body, BODY_BYTES_MAX)
        .await
        .map_err(|_| problem::too_large(BODY_BYTES_MAX))?;
    parse(&bytes)
}

/// Parses a JSON body. An error names the field that is wrong.
pub(super) fn parse<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, Problem> {
    // serde would also fill a struct from an array, in the order of its fields.
    if !bytes.trim_ascii_start().starts_with(b"{") {
        return Err(problem::malformed("the body must be a JSON object"));
    }
    let invalid = |error: &dyn Display| problem::malformed(format!("the body is invalid: {error}"));
    let mut json = serde_json::Deserializer::from_slice(bytes);
    let request = serde_path_to_error::deserialize(&mut json).map_err(|error| invalid(&error))?;
    json.end().map_err(|error| invalid(&error))?;
    Ok(request)
}

/// What every change says of itself.
pub(super) struct About {
    principal: Name,
    reason: Arc<str>,
    pub(super) idempotency_key: Name,
    base_revision: Option<Revision>,
}

impl About {
    /// From headers, with the reason from wherever the caller put it.
    pub(super) fn new(
        caller: &Caller,
        headers: &HeaderMap,
        reason: Option<String>,
    ) -> Result<Self, Problem> {
        let text = |name: &str| match headers.get(name).map(|value| value.to_str()) {
            None => Ok(None),
            Some(Ok(text)) => Ok(Some(text.trim().to_owned())),
            Some(Err(_)) => Err(problem::field(name, "non-ASCII bytes", "an ASCII string")),
        };
        let reason = reason.or(text("x-tollgate-reason")?).ok_or_else(|| {
            problem::malformed(
                "a reason is required for the audit log: give it in `reason` or in the \
                 X-Tollgate-Reason header",
            )
        })?;
        if let Some(why) = malformed_reason(&reason) {
            return Err(problem::malformed(why));
        }
        let idempotency_key = match text("idempotency-key")? {
            Some(key) => name_of_key(&key)?,
            None => random_name()?,
        };
        let base_revision = match text(header::IF_MATCH.as_str())? {
            None => None,
            Some(any) if any == "*" => None,
            Some(tag) => {
                let expected = "a revision as returned in the ETag header, such as \"1-812\"";
                let parsed = tag.trim_matches('"').parse();
                Some(parsed.map_err(|_| problem::field("If-Match", &tag, expected))?)
            }
        };
        let principal = caller.name().clone();
        Ok(Self {
            principal,
            reason: reason.into(),
            idempotency_key,
            base_revision,
        })
    }

    pub(super) fn command(&self, change: Change) -> AdminCommand {
        AdminCommand {
            principal: self.principal.clone(),
            idempotency_key: Some(self.idempotency_key.clone()),
            base_revision: self.base_revision,
            reason: self.reason.clone(),
            change,
        }
    }
}

/// The name under which the ledger remembers an idempotency key. A key that is a valid name stands
/// for itself, and any other is replaced by its hash.
fn name_of_key(key: &str) -> Result<Name, Problem> {
    let found = if !(1..=IDEMPOTENCY_KEY_BYTES_MAX).contains(&key.len()) {
        format!("{} bytes", key.len())
    } else if !key.bytes().all(|byte| byte.is_ascii_graphic()) {
        "whitespace".to_owned()
    } else {
        let hashed = |_| Name::new(&hex::encode(&Sha256::digest(key)));
        let name = Name::new(key).or_else(hashed);
        return name.map_err(|error| problem::internal(error.to_string()));
    };
    Err(problem::malformed(format!(
        "the Idempotency-Key has {found}: expected 1 to {IDEMPOTENCY_KEY_BYTES_MAX} printable \
         ASCII characters without spaces"
    )))
}

fn random_name() -> Result<Name, Problem> {
    let bytes = random::<16>()?;
    Name::new(&hex::encode(&bytes)).map_err(|error| problem::internal(error.to_string()))
}

pub(super) fn random<const N: usize>() -> Result<[u8; N], Problem> {
    let mut bytes = [0; N];
    getrandom::fill(&mut bytes)
        .map_err(|error| problem::internal(format!("cannot generate random bytes: {error}")))?;
    Ok(bytes)
}

/// Returns the pepper once it is known to be the cluster's. A key created under another one would
/// not work.
pub(super) fn pepper(state: &AdminState) -> Result<&Pepper, Problem> {
    let cluster = state.ledger.read().pepper().ok_or_else(|| {
        problem::unavailable(
            "the node is still starting and has not yet checked its pepper against the cluster's",
        )
    })?;
    state
        .pepper
        .is_the_clusters(cluster)
        .map_err(|error| problem::unavailable(error.to_string()))?;
    Ok(&state.pepper)
}

/// Makes a change. If it needs approval, the request ends early with the 202 that says so.
pub(super) async fn submit(
    state: &AdminState,
    command: AdminCommand,
) -> Result<AdminReply, Problem> {
    submit_guarded(state, command, None).await
}

/// Like [`submit`], for a file that may have a guard. The caller has checked that the cluster version
/// allows one.
pub(super) async fn submit_guarded(
    state: &AdminState,
    command: AdminCommand,
    guard: Option<FileGuard>,
) -> Result<AdminReply, Problem> {
    match propose(state, command, guard).await? {
        AdminReply::Access(Tagged(pending @ AccessReply::Pending { .. })) => {
            Err(super::access::response_to(pending))
        }
        reply => Ok(reply),
    }
}

/// Like [`submit`], for a change that carries a newly generated secret. The 202 shows the secret as
/// `credential`, because it cannot be shown when the change is approved.
pub(super) async fn submit_with_secret(
    state: &AdminState,
    command: AdminCommand,
    secret: &str,
) -> Result<AdminReply, Problem> {
    let sent = command.change.fingerprint();
    match propose(state, command, None).await? {
        AdminReply::Access(Tagged(pending @ AccessReply::Pending { fingerprint, .. })) => {
            let response = super::access::response_to(pending);
            // A retry gets the change request of the first attempt, which has another secret.
            Err(if fingerprint == sent {
                response.with("credential", secret)
            } else {
                response
            })
        }
        reply => Ok(reply),
    }
}

/// Proposes a command until the ledger replies. If any attempt had an unknown outcome, the command
/// may have been applied, so the caller is told that however the later attempts fail.
async fn propose(
    state: &AdminState,
    command: AdminCommand,
    guard: Option<FileGuard>,
) -> Result<AdminReply, Problem> {
    version::require(state, &command.change).await?;
    let command = match guard {
        Some(guard) => Command::GuardedAdmin(Box::new(command), Tagged(guard)),
        None => Command::Admin(Box::new(command)),
    };
    let until = clock::mono().plus_ms(CHANGE_DEADLINE_MS);
    let mut unknown = None;
    loop {
        let error = match state.proposer.propose(&command).await {
            Ok(Reply::Admin(reply)) => return Ok(*reply),
            Ok(Reply::Malformed(why)) => return Err(problem::malformed(why.to_string())),
            Ok(other) => {
                return Err(problem::internal(format!(
                    "unexpected reply from the ledger: {other:?}"
                )));
            }
            Err(error @ ProposeError::TooLarge { .. }) => {
                return Err(problem::malformed(error.to_string()));
            }
            Err(error) => error,
        };
        let ends = error == ProposeError::Stopped || clock::mono() >= until;
        if matches!(error, ProposeError::UnknownFate(_)) {
            unknown = Some(error.clone());
        }
        if ends {
            let error = unknown.unwrap_or(error);
            return Err(problem::unavailable(format!(
                "{error}; repeat the request with the same Idempotency-Key"
            )));
        }
        tokio::time::sleep(CHANGE_PAUSE).await;
    }
}

/// Waits until this node's replica is current, so that an answer read from it is definite.
pub(super) async fn catch_up(consensus: &dyn Consensus) -> Result<(), Problem> {
    let caught_up = confirm::catch_up(consensus).await;
    caught_up.map_err(|error| problem::unavailable(format!("{error}; repeat the request")))
}

/// Looks something up in the replica. If it is missing, it may have been created a moment ago, so
/// the lookup is repeated once the replica is current.
pub(super) async fn find<T>(
    ledger: &SharedLedger,
    consensus: &dyn Consensus,
    what: impl Display,
    look: impl Fn(&Catalog) -> Option<T>,
) -> Result<T, Problem> {
    let found = look(ledger.read().catalog());
    if let Some(found) = found {
        return Ok(found);
    }
    catch_up(consensus).await?;
    let found = look(ledger.read().catalog());
    found.ok_or_else(|| problem::not_found(what))
}

/// The answer to a change, under the revision it made ([`super::with_revision`]).
pub(super) type Changed<T = Value> = (Extension<Revision>, Json<T>);

/// What an answer of the ledger means to the caller.
pub(super) fn judged(reply: AdminReply) -> Result<(Revision, u32), Problem> {
    match reply {
        AdminReply::Done { revision, changed } => Ok((revision, changed)),
        AdminReply::Unchanged { revision } => Ok((revision, 0)),
        AdminReply::Conflict { expected, current } => Err(problem::conflict(expected, current)),
        AdminReply::Invalid(problems) => Err(problem::invalid(&problems)),
        AdminReply::NotFound(what) => Err(problem::not_found(what)),
        AdminReply::Access(reply) => Err(super::access::response_to(reply.0)),
        AdminReply::IdempotencyMismatch => Err(problem::idempotency()),
        AdminReply::Malformed(why) => Err(problem::malformed(why.to_string())),
        AdminReply::Held { out, stranded } => Err(problem::counted_again(out, stranded)),
        other @ (AdminReply::KeyCreated { .. }
        | AdminReply::KeyRotated { .. }
        | AdminReply::WrittenOff { .. }
        | AdminReply::CreditAdded { .. }
        | AdminReply::Staged { .. }) => Err(problem::internal(format!(
            "the ledger's reply belongs to a different command: {other:?}"
        ))),
    }
}

pub(super) fn name(field: &str, text: &str) -> Result<Name, Problem> {
    Name::new(text).map_err(|error| problem::malformed(format!("`{field}` {error}")))
}

/// The id of a customer or license, escaped as in a catalog file.
pub(super) fn external_id(field: &str, text: &str) -> Result<Name, Problem> {
    Name::of_external_id(text).map_err(|error| problem::malformed(format!("`{field}` {error}")))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cluster::confirm::tests::Agreed;
    use crate::machine::tests::new_customers;
    use axum::http::StatusCode;
    use axum::response::IntoResponse;
    use tokio::sync::watch;
    use tollgate_core::base::ids::Incarnation;

    #[tokio::test(start_paused = true)]
    async fn a_node_that_is_behind_denies_nothing() {
        let ledger = SharedLedger::new(Incarnation(1));
        let (applied, receiver) = watch::channel(Some(0));
        let find = async |read_index, id: &str| {
            let agreed = Agreed(read_index, receiver.clone());
            let look = |catalog: &Catalog| catalog.customer(id).map(|known| known.id.clone());
            let found = find(&ledger, &agreed, format!("customer {id}"), look).await;
            found.map_err(|refused| refused.into_response().status())
        };
        // Agreed on, and not applied here.
        assert_eq!(
            find(Some(1), "c0").await,
            Err(StatusCode::SERVICE_UNAVAILABLE)
        );
        assert_eq!(find(None, "c0").await, Err(StatusCode::SERVICE_UNAVAILABLE));
        let apply = async {
            tokio::task::yield_now().await;
            let machine = ledger.machine();
            machine.write().unwrap().apply(1, &new_customers(0..2));
            applied.send_replace(Some(1));
        };
        let (found, ()) = tokio::join!(find(Some(1), "c0"), apply);
        assert_eq!(found.unwrap().as_str(), "c0");
        assert!(
            find(None, "c1").await.is_ok(),
            "what is there needs no proof"
        );
        assert_eq!(find(Some(1), "c2").await, Err(StatusCode::NOT_FOUND));
    }
}
