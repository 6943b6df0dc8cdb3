//! The routes of the plain rate limiter. Nodes know only hashes of identifiers, so they ask the edges.

use super::AdminState;
use super::changes::read;
use super::problem::{self, Problem};
use super::roles::{self, Caller};
use super::routes::{Routes, only};
use crate::issuer::Directory;
use axum::body::Body;
use axum::extract::{Query, State};
use axum::{Extension, Json};
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use tollgate_api::traffic::limiter::{
    ByNamespace, IdentifierCount, IdentifierCounts, IdentifierRequest, LimitCalls, LimitTraffic,
    NamespaceList, RefusedIdentifier, StatedLimit,
};
use tollgate_core::catalog::file::NamespaceEntry;
use tollgate_core::model::limiter::{IDENTIFIER_BYTES_MAX, NAMESPACE_BYTES_MAX, Period, RateLimit};
use tollgate_core::protocol::inquiry::{Finding, IdentifierInquiry, Inquiry, ReasonCounts};
use tollgate_core::protocol::rules::Rule;
use utoipa_axum::routes;

/// The most refused identifiers of an answer.
const REFUSED_MAX: usize = 100;
/// The most limits under which an identifier is looked up.
const LIMITS_MAX: usize = 32;

pub(super) fn routes() -> Routes {
    let reading = Routes::new()
        .routes(routes!(namespaces))
        .routes(routes!(traffic))
        .routes(routes!(show));
    only(roles::READING, reading).merge(only(roles::KEYS, Routes::new().routes(routes!(reset))))
}

/// List the namespaces
#[utoipa::path(get, path = "/admin/v1/namespaces", tag = "limits",
    responses((status = 200, description = "All namespaces of the catalog.", body = NamespaceList)))]
async fn namespaces(State(state): State<Arc<AdminState>>) -> Json<NamespaceList> {
    let stored: Vec<_> = state
        .ledger
        .read()
        .catalog()
        .namespaces()
        .cloned()
        .collect();
    Json(NamespaceList {
        namespaces: NamespaceEntry::of(stored.iter().map(|it| &**it)),
    })
}

/// Show the traffic of the rate limiter
///
/// Each edge keeps its counts, and the last 16 refused identifiers of a namespace, until it restarts.
#[utoipa::path(get, path = "/admin/v1/limits/traffic", tag = "limits", params(ByNamespace),
    responses((status = 200, description = "The sums of all edges.", body = LimitTraffic)))]
async fn traffic(
    State(state): State<Arc<AdminState>>,
    Query(query): Query<ByNamespace>,
) -> Result<Json<LimitTraffic>, Problem> {
    let namespace = query
        .namespace
        .map(|it| at_most("namespace", it, NAMESPACE_BYTES_MAX));
    let inquiry = namespace
        .transpose()?
        .map_or(Inquiry::Namespaces, Inquiry::Namespace);
    let (mut sums, mut refused) = (BTreeMap::<String, ReasonCounts>::new(), BTreeMap::new());
    let mut edges_answered = 0;
    let take = |finding| {
        let (calls, identifiers) = match finding {
            Finding::Namespaces(calls) => (calls, Vec::new()),
            Finding::Namespace(traffic) => (traffic.rules, traffic.refused),
            _ => return,
        };
        edges_answered += 1;
        for (name, counts) in calls {
            let sum = sums.entry(name).or_default();
            counts
                .into_iter()
                .for_each(|(reason, count)| *sum.entry(reason).or_default() += count);
        }
        for it in identifiers {
            let (time_ms, count) = refused.entry((it.identifier, it.limit)).or_insert((0, 0));
            (*time_ms, *count) = (it.last.0.max(*time_ms), *count + it.count);
        }
    };
    let edges = directory(&state)?.ask_all_edges(&inquiry, take).await;
    let mut calls = Vec::from_iter(
        sums.into_iter()
            .map(|(name, reasons)| LimitCalls { name, reasons }),
    );
    calls.sort_by_key(|it| Reverse(it.reasons.values().sum::<u64>()));
    let mut refused = Vec::from_iter(refused.into_iter().map(
        |((identifier, limit), (time_ms, count))| RefusedIdentifier {
            identifier,
            limit: stated(limit),
            can_reset: is_bucket(limit),
            time_ms,
            count,
        },
    ));
    refused.sort_by_key(|it| Reverse(it.time_ms));
    refused.truncate(REFUSED_MAX);
    Ok(Json(LimitTraffic {
        calls,
        refused,
        edges,
        edges_answered,
    }))
}

/// Show what is left to an identifier
///
/// This counts nothing. It is a POST so that the identifier stays out of access logs.
#[utoipa::path(post, path = "/admin/v1/limits/show", tag = "limits", request_body = IdentifierRequest,
    responses((status = 200, description = "The identifier's counts.", body = IdentifierCounts)))]
async fn show(
    State(state): State<Arc<AdminState>>,
    body: Body,
) -> Result<Json<IdentifierCounts>, Problem> {
    ask(&state, read(body).await?, false).await.map(Json)
}

/// Reset the buckets of an identifier
///
/// Its quotas stay as they are.
#[utoipa::path(post, path = "/admin/v1/limits/reset", tag = "limits", request_body = IdentifierRequest,
    responses((status = 200, description = "The identifier's counts afterwards.", body = IdentifierCounts)))]
async fn reset(
    State(state): State<Arc<AdminState>>,
    Extension(caller): Extension<Caller>,
    body: Body,
) -> Result<Json<IdentifierCounts>, Problem> {
    let request: IdentifierRequest = read(body).await?;
    let namespace = request.namespace.clone();
    let counts = ask(&state, request, true).await?;
    if !counts.counts.iter().any(|it| it.can_reset) {
        return Err(problem::malformed(
            "nothing was reset, because only a period of up to an hour can be",
        ));
    }
    tracing::info!(by = %caller.name(), ?namespace, "an identifier was reset");
    Ok(Json(counts))
}

async fn ask(
    state: &AdminState,
    request: IdentifierRequest,
    resets: bool,
) -> Result<IdentifierCounts, Problem> {
    if !state.ledger.read().follows(Rule::Limiter) {
        return Err(problem::cluster_version(
            "the rate limiter needs cluster version 5".to_owned(),
        ));
    }
    let namespace = at_most("namespace", request.namespace, NAMESPACE_BYTES_MAX)?;
    let identifier = at_most("identifier", request.identifier, IDENTIFIER_BYTES_MAX)?;
    let (edges, mut limits) = (directory(state)?, BTreeSet::new());
    let mut refusing = BTreeSet::new();
    if let Some(limit) = &request.limit {
        limits.insert(parse(limit)?);
    } else {
        let take = |finding| {
            if let Finding::Namespace(traffic) = finding {
                let own = traffic
                    .refused
                    .iter()
                    .filter(|it| it.identifier == identifier);
                refusing.extend(own.map(|it| it.limit));
                limits.extend(traffic.limits);
            }
        };
        edges
            .ask_all_edges(&Inquiry::Namespace(namespace.clone()), take)
            .await;
    }
    let limits = refusing.iter().chain(limits.difference(&refusing));
    let limits = limits.take(LIMITS_MAX).copied().collect();
    let inquiry = Inquiry::Identifier(Box::new(IdentifierInquiry {
        namespace,
        identifier,
        limits,
        resets,
    }));
    let Some(Finding::Identifier(Some(mut states))) = edges.ask_any_edge(&inquiry).await else {
        return Err(problem::unavailable(
            "no edge has answered. This needs a running edge of release 0.4.0 or later",
        ));
    };
    // The limits of other identifiers say nothing about one that has a rule.
    if states.iter().any(|it| it.rule.is_some()) {
        states.retain(|it| it.rule.is_some() || it.remaining < it.limit.burst());
    }
    if states.is_empty() {
        return Err(problem::malformed(
            "no rule has a limit for this identifier, and no edge remembers one of this namespace. \
             State the limit and the period of its calls",
        ));
    }
    let counts = states.into_iter().map(|it| IdentifierCount {
        limit: stated(it.limit),
        can_reset: is_bucket(it.limit),
        rule: it.rule,
        remaining: it.remaining,
        reset_ms: it.reset_ms,
    });
    Ok(IdentifierCounts {
        counts: counts.collect(),
    })
}

fn directory(state: &AdminState) -> Result<Arc<Directory>, Problem> {
    let directory = state
        .serving
        .borrow()
        .as_ref()
        .map(|it| it.directory.clone());
    directory
        .ok_or_else(|| problem::unavailable("the node is still starting, and has no edges yet"))
}

fn at_most(field: &str, text: String, bytes: usize) -> Result<String, Problem> {
    match text.len() <= bytes {
        true => Ok(text),
        false => Err(problem::malformed(format!(
            "`{field}` may have at most {bytes} bytes"
        ))),
    }
}

fn is_bucket(limit: RateLimit) -> bool {
    limit.period().bucket_ms().is_some()
}

fn stated(limit: RateLimit) -> StatedLimit {
    StatedLimit {
        limit: limit.limit(),
        period: limit.period().to_string(),
        burst: Some(limit.burst()).filter(|it| *it != limit.limit()),
    }
}

fn parse(stated: &StatedLimit) -> Result<RateLimit, Problem> {
    let wrong =
        |error: &dyn std::fmt::Display| problem::malformed(format!("`limit` is invalid: {error}"));
    let period: Period = stated.period.parse().map_err(|error| wrong(&error))?;
    let limit = RateLimit::new(stated.limit, period)
        .and_then(|it| it.with_burst(stated.burst.unwrap_or(stated.limit)));
    limit.map_err(|error| wrong(&error))
}
