//! `POST /write-offs`, which frees an account's units that can no longer be spent or returned.
//!
//! Units leased by a crashed edge or issuer stay outstanding permanently, because the cluster
//! cannot tell how many of them were spent. An operator decides to write them off. The request must
//! go to the account's issuer, which first counts the units that it and every connected edge hold
//! in a census. Those are never freed. The issuer cannot count edges that are
//! connected only to other nodes, so the response and the audit entry state an upper bound for what
//! they hold. The ledger frees only what the count still allows when the command is applied, even
//! if another write-off happens in between ([`Census`]).

use super::AdminState;
use super::changes::{About, catch_up, judged, read, submit};
use super::problem::{self, Problem};
use super::roles::Caller;
use crate::issuer::Input;
use axum::Json;
use axum::body::Body;
use axum::extract::{Extension, State};
use axum::http::HeaderMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::oneshot;
use tollgate_api::ledger::{WriteOff, WrittenOff};
use tollgate_core::base::ids::{Epoch, Units};
use tollgate_core::ledger::accounts::Row;
use tollgate_core::ledger::admin;
use tollgate_core::model::account::AccountId;
use tollgate_core::protocol::admin::{AdminReply, Census, Change};
use tollgate_core::quota::issuer::Holdings;

/// How long connected edges may take to say what they hold.
const CENSUS_DEADLINE: Duration = Duration::from_secs(2);

/// How long it takes until usage that the census could not see has been reported. By default, edges
/// report every second.
const REPORTED_AFTER: Duration = Duration::from_millis(1500);

/// Write off outstanding units
///
/// The request must go to the account's issuer. Other nodes answer 421 and name it.
#[utoipa::path(post, path = "/admin/v1/write-offs", tag = "usage",
    request_body = WriteOff,
    responses((status = 200, description = "The result.", body = WrittenOff)))]
pub(super) async fn write_off(
    State(state): State<Arc<AdminState>>,
    Extension(caller): Extension<Caller>,
    headers: HeaderMap,
    body: Body,
) -> Result<Json<WrittenOff>, Problem> {
    let request: WriteOff = read(body).await?;
    let about = About::new(&caller, &headers, request.reason)?;
    let account = AccountId::parse(&request.account)
        .map_err(|error| problem::malformed(format!("`account`: {error}")))?;
    let command = |census| {
        about.command(Change::WriteOff {
            account: account.clone(),
            units: request.units,
            census,
        })
    };
    // A lagging replica might not know the account, or that this request was already handled.
    catch_up(&*state.consensus).await?;
    let repeat = command(Census::default());
    let is_repeated = state.ledger.read().has_answered(&repeat);
    let command = if is_repeated {
        repeat
    } else {
        command(take_census(&state, &account, request.units).await?)
    };
    let reply = submit(&state, command).await?;
    let AdminReply::WrittenOff { freed, out } = reply else {
        let refused = judged(reply).err();
        return Err(refused.unwrap_or_else(|| problem::internal("nothing was written off")));
    };
    Ok(Json(WrittenOff {
        account: account.to_string(),
        written_off: freed,
        out_before: out.saturating_add(freed),
        out,
        admitted_beyond_limit_at_most: freed,
    }))
}

/// Counts the account's units that the issuer and the edges hold, and fails unless at least `units`
/// of the outstanding ones are held by none of them. Another write-off may happen meanwhile, so the
/// ledger checks the same count again.
async fn take_census(
    state: &AdminState,
    account: &AccountId,
    units: Units,
) -> Result<Census, Problem> {
    let (epoch, before) = standing(state, account)?;
    if let Some(problem) = admin::beyond_out(units, before.out) {
        return Err(problem::invalid(&[problem]));
    }
    let holdings = count(state, account).await?;
    tokio::time::sleep(REPORTED_AFTER).await;
    let census = Census {
        epoch,
        acquired_total: before.acquired_under(epoch),
        held: holdings.sum(),
    };
    let (_, after) = standing(state, account)?;
    let stranded = census.stranded(&state.ledger.read(), account);
    let stranded = stranded.ok_or_else(|| {
        problem::unavailable(
            "the account moved to another issuer during the request: repeat the request",
        )
    })?;
    if units > stranded {
        return Err(problem::held(account, after.out, &holdings, stranded));
    }
    Ok(census)
}

/// The account's row, and the epoch under which this node is its issuer.
fn standing(state: &AdminState, account: &AccountId) -> Result<(Epoch, Row), Problem> {
    let own = state.serving.borrow().as_ref().map(|it| (it.node, it.boot));
    let ledger = state.ledger.read();
    let row = ledger.account(account).copied();
    let row = row.ok_or_else(|| problem::not_found(format!("account {account}")))?;
    let route = ledger.route(account.slot());
    match route.owner {
        Some(owner) if Some(owner) == own => Ok((route.epoch, row)),
        Some((issuer, _)) => Err(problem::misdirected(
            issuer,
            "is the account's issuer, and only the issuer knows what edges hold",
        )),
        None => Err(problem::unavailable(
            "the account currently has no issuer to count what edges hold: repeat the request",
        )),
    }
}

/// Asks this node's issuer how many of the account's units it and the edges hold.
async fn count(state: &AdminState, account: &AccountId) -> Result<Holdings, Problem> {
    let service = state.serving.borrow().clone();
    let service = service.ok_or_else(|| problem::unavailable("this node is shutting down"))?;
    let (tell, told) = oneshot::channel();
    let counted = async {
        let count = Input::Count(account.clone(), tell);
        service.inputs.leases.send(count).await.ok()?;
        told.await.ok()
    };
    let counted = tokio::time::timeout(CENSUS_DEADLINE, counted).await;
    counted
        .ok()
        .flatten()
        .ok_or_else(|| problem::untold(account, CENSUS_DEADLINE))
}
