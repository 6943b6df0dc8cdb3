//! `POST /write-offs/lost`, which writes off the units that issuers have found to be lost.
//!
//! The ledger knows their number, so any node can serve the request. Each account gets an ordinary
//! write-off with its own audit entry. Repeating the request is safe without an idempotency key,
//! because units that were written off are no longer lost.

use super::AdminState;
use super::changes::{About, catch_up, external_id, judged, read, submit};
use super::problem::Problem;
use super::roles::Caller;
use axum::Json;
use axum::body::Body;
use axum::extract::{Extension, State};
use axum::http::HeaderMap;
use std::sync::Arc;
use tollgate_api::ledger::{LostWrittenOff, WriteOffLost};
use tollgate_core::base::ids::Units;
use tollgate_core::ledger::Ledger;
use tollgate_core::model::account::AccountId;
use tollgate_core::protocol::admin::{AdminCommand, AdminReply, Census, Change};

/// The most accounts that one request writes off. The response says how many remain.
const ACCOUNTS_MAX: usize = 256;
/// How often the write-off of one account is tried. A report that is applied first defeats it.
const ATTEMPTS: usize = 5;

/// Write off the units that crashes lost
#[utoipa::path(post, path = "/admin/v1/write-offs/lost", tag = "usage",
    request_body = WriteOffLost,
    responses((status = 200, description = "The result.", body = LostWrittenOff)))]
pub(super) async fn write_off_lost(
    State(state): State<Arc<AdminState>>,
    Extension(caller): Extension<Caller>,
    headers: HeaderMap,
    body: Body,
) -> Result<Json<LostWrittenOff>, Problem> {
    let request: WriteOffLost = read(body).await?;
    let about = About::new(&caller, &headers, request.reason)?;
    let customer = request.customer.as_deref();
    let customer = customer.map(|id| external_id("customer", id)).transpose()?;
    catch_up(&*state.consensus).await?;
    let is_wanted = |account: &&AccountId| {
        (customer.as_ref()).is_none_or(|id| account.parts().customer == id.as_str())
    };
    let (accounts, later) = {
        let ledger = state.ledger.read();
        let mut lost = ledger.losses().map(|(id, _)| id).filter(is_wanted);
        let accounts: Vec<AccountId> = lost.by_ref().take(ACCOUNTS_MAX).cloned().collect();
        (accounts, lost.count())
    };
    let write_offs = accounts.iter().map(|id| write_off(&state, &about, id));
    let freed = super::access::all_or_pending(futures::future::join_all(write_offs).await)?;
    let units = freed.iter().flatten().copied();
    let units = units.fold(0, Units::saturating_add);
    Ok(Json(LostWrittenOff {
        accounts: freed.iter().flatten().filter(|units| **units > 0).count(),
        written_off: units,
        admitted_beyond_limit_at_most: units,
        accounts_remaining: later + freed.iter().filter(|units| units.is_none()).count(),
    }))
}

/// Returns the units that were written off, or `None` if the account kept changing.
async fn write_off(
    state: &AdminState,
    about: &About,
    account: &AccountId,
) -> Result<Option<Units>, Problem> {
    for _ in 0..ATTEMPTS {
        let change = change(&state.ledger.read(), account);
        let Some(change) = change else {
            return Ok(Some(0));
        };
        let command = AdminCommand {
            idempotency_key: None,
            ..about.command(change)
        };
        match submit(state, command).await? {
            AdminReply::WrittenOff { freed, .. } => return Ok(Some(freed)),
            AdminReply::Held { .. } | AdminReply::Invalid(_) => catch_up(&*state.consensus).await?,
            reply => drop(judged(reply)?),
        }
    }
    Ok(None)
}

/// The write-off of an account's lost units. Its census counts all other units as held, so that a
/// repeated or concurrent write-off frees nothing more.
fn change(ledger: &Ledger, account: &AccountId) -> Option<Change> {
    let (row, units) = (ledger.account(account)?, ledger.lost(account));
    let epoch = ledger.route(account.slot()).epoch;
    (units > 0).then(|| Change::WriteOff {
        account: account.clone(),
        units,
        census: Census {
            epoch,
            acquired_total: row.acquired_under(epoch),
            held: row.out.saturating_sub(units),
        },
    })
}
