//! Envoy's rate limit service (`envoy.service.ratelimit.v3`) on the plain rate limiter.
//!
//! A domain is a namespace of the catalog, and each descriptor is one call. The answer follows the rules of
//! envoyproxy/ratelimit. `docs/guides/envoy-rate-limits.md` lists the differences.

use super::settle;
use crate::api::AppState;
use envoy_types::pb::envoy::config::core::v3::HeaderValue;
use envoy_types::pb::envoy::extensions::common::ratelimit::v3::RateLimitDescriptor;
use envoy_types::pb::envoy::service::ratelimit::v3::rate_limit_response::rate_limit::Unit;
use envoy_types::pb::envoy::service::ratelimit::v3::rate_limit_response::{
    self, Code, DescriptorStatus,
};
use envoy_types::pb::envoy::service::ratelimit::v3::rate_limit_service_server::RateLimitService;
use envoy_types::pb::envoy::service::ratelimit::v3::{RateLimitRequest, RateLimitResponse};
use envoy_types::pb::google::protobuf::Duration;
use futures::future::join_all;
use std::collections::BTreeSet;
use std::sync::Arc;
use tollgate_core::model::limiter::descriptor::{self, UNITS};
use tollgate_core::model::limiter::{LIMIT_MAX, RateLimit};
use tollgate_edge::internals::LimitCall;
use tollgate_edge::{Edge, LimitRequest, LimitResult, Reason};
use tonic::{Request, Response, Status};

/// The most descriptors in one request.
const DESCRIPTORS_MAX: u32 = 1024;

pub(super) struct RateLimiter(pub(super) Arc<AppState<Edge>>);

/// What became of one descriptor.
struct Decided {
    status: DescriptorStatus,
    is_in_quota_mode: bool,
    is_unavailable: bool,
}

impl Decided {
    fn is_over(&self) -> bool {
        self.status.code == i32::from(Code::OverLimit)
    }
}

#[tonic::async_trait]
impl RateLimitService for RateLimiter {
    async fn should_rate_limit(
        &self,
        request: Request<RateLimitRequest>,
    ) -> Result<Response<RateLimitResponse>, Status> {
        let request = request.into_inner();
        Ok(Response::new(match request.domain.as_str() {
            settle::DOMAIN => settle::settle(&self.0.settlements, request).await,
            "" => return Err(Status::invalid_argument("the request has no domain")),
            _ => self.limit(&request).await?,
        }))
    }
}

impl RateLimiter {
    async fn limit(&self, request: &RateLimitRequest) -> Result<RateLimitResponse, Status> {
        let (edge, descriptors) = (&self.0.edge, &request.descriptors);
        let count = u32::try_from(descriptors.len())
            .ok()
            .filter(|it| (1..=DESCRIPTORS_MAX).contains(it));
        let count = count.ok_or_else(|| {
            Status::invalid_argument(format!(
                "a request must have 1 to {DESCRIPTORS_MAX} descriptors"
            ))
        })?;
        let _permit = (self.0.limits.try_acquire_many(count))
            .map_err(|_| Status::unavailable("too many calls are in progress"))?;
        let Some(namespace) = edge
            .namespace(&request.domain)
            .await
            .map_err(|_| unavailable())?
        else {
            return Ok(RateLimitResponse {
                overall_code: Code::Ok.into(),
                statuses: vec![without_limit(0); descriptors.len()],
                ..RateLimitResponse::default()
            });
        };
        let identifiers: Vec<String> = (descriptors.iter())
            .map(|it| descriptor::join(it.entries.iter().map(|entry| (&*entry.key, &*entry.value))))
            .collect();
        let calls = descriptors
            .iter()
            .zip(&identifiers)
            .map(|(descriptor, identifier)| {
                let hits = descriptor
                    .hits_addend
                    .map_or(request.hits_addend.max(1).into(), |it| it.value);
                let mut call = LimitRequest::new(&request.domain, identifier);
                (call.cost, call.peek) = (hits.clamp(1, LIMIT_MAX + 1), hits == 0);
                call.limit = override_of(descriptor)?;
                Ok((
                    edge.prepare_descriptor(&namespace, &call),
                    descriptor.is_negative_hits && hits > 0,
                ))
            });
        let calls = calls.collect::<Result<Vec<_>, Status>>()?;
        let rules = calls.iter().filter_map(|(call, _)| call.rule());
        let replaced: BTreeSet<&String> = rules.flat_map(|rule| &rule.replaces).collect();
        let decided = calls.iter().map(|(call, is_refund)| {
            let is_replaced = call
                .rule()
                .and_then(|it| it.name.as_ref())
                .is_some_and(|it| replaced.contains(it));
            decide(call, is_replaced, *is_refund)
        });
        answer(join_all(decided).await, !namespace.omits_headers)
    }
}

fn unavailable() -> Status {
    Status::unavailable("the cluster cannot be reached, or has no room for another identifier")
}

/// The limit that a descriptor brings along.
fn override_of(descriptor: &RateLimitDescriptor) -> Result<Option<RateLimit>, Status> {
    let Some(stated) = &descriptor.limit else {
        return Ok(None);
    };
    // The units of an override have the same numbers as those of the answer.
    let unit = Unit::try_from(stated.unit).ok();
    let period = unit.and_then(|it| descriptor::period_of(it.as_str_name()));
    let limit = period.and_then(|it| RateLimit::new(stated.requests_per_unit.into(), it).ok());
    limit
        .map(Some)
        .ok_or_else(|| Status::invalid_argument("the limit of a descriptor has no valid unit"))
}

fn without_limit(limit_remaining: u32) -> DescriptorStatus {
    DescriptorStatus {
        code: Code::Ok.into(),
        limit_remaining,
        ..DescriptorStatus::default()
    }
}

async fn decide(call: &LimitCall<'_>, is_replaced: bool, is_refund: bool) -> Decided {
    let mut decided = Decided {
        status: without_limit(0),
        is_in_quota_mode: false,
        is_unavailable: false,
    };
    if is_replaced || (call.limit().is_none() && !call.is_unlimited()) {
        return decided;
    }
    let result = match is_refund {
        true => call.refund_hits().await,
        false => call.decide_hits().await,
    };
    decided.is_in_quota_mode =
        call.limit().is_some() && call.rule().is_some_and(|it| it.quota_mode);
    decided.is_unavailable = result.reason == Reason::Unavailable;
    decided.status = match result.limit {
        None => without_limit(u32::MAX),
        Some(_) if matches!(result.reason, Reason::Unavailable | Reason::Emergency) => {
            without_limit(0)
        }
        Some(limit) => status(call, limit, &result),
    };
    decided
}

fn status(call: &LimitCall<'_>, limit: RateLimit, result: &LimitResult) -> DescriptorStatus {
    let fitted = |units: u64| u32::try_from(units).unwrap_or(u32::MAX);
    let period = limit.period().to_string();
    let unit = UNITS.iter().find(|(_, known)| *known == period);
    let unit = unit.and_then(|(name, _)| Unit::from_str_name(name));
    // A bucket has no window, so a refused client is told when it may try again.
    let wait_ms = result
        .retry_after_ms
        .filter(|_| !result.is_allowed())
        .unwrap_or(result.reset_ms);
    DescriptorStatus {
        code: if result.is_allowed() {
            Code::Ok
        } else {
            Code::OverLimit
        }
        .into(),
        current_limit: Some(rate_limit_response::RateLimit {
            name: call
                .rule()
                .and_then(|it| it.name.clone())
                .unwrap_or_default(),
            requests_per_unit: fitted(limit.limit()),
            unit: unit.unwrap_or(Unit::Unknown).into(),
        }),
        limit_remaining: if result.reason == Reason::Ok {
            fitted(result.remaining)
        } else {
            0
        },
        duration_until_reset: Some(Duration {
            seconds: wait_ms.div_ceil(1000).max(1).cast_signed(),
            nanos: 0,
        }),
        quota: None,
    }
}

fn answer(decided: Vec<Decided>, adds_headers: bool) -> Result<RateLimitResponse, Status> {
    let refusing = decided
        .iter()
        .rfind(|it| it.is_over() && !it.is_in_quota_mode);
    let mut quotas = decided.iter().filter(|it| it.is_in_quota_mode).peekable();
    let is_over = refusing.is_some() || (quotas.peek().is_some() && quotas.all(Decided::is_over));
    if !is_over && decided.iter().any(|it| it.is_unavailable) {
        // Envoy's `failure_mode_deny` decides.
        return Err(unavailable());
    }
    let limited = decided
        .iter()
        .filter(|it| it.status.current_limit.is_some());
    let shown = refusing.or_else(|| limited.min_by_key(|it| it.status.limit_remaining));
    Ok(RateLimitResponse {
        overall_code: if is_over { Code::OverLimit } else { Code::Ok }.into(),
        response_headers_to_add: shown
            .filter(|_| adds_headers)
            .map(|it| headers(&it.status))
            .unwrap_or_default(),
        statuses: decided.into_iter().map(|it| it.status).collect(),
        ..RateLimitResponse::default()
    })
}

fn headers(status: &DescriptorStatus) -> Vec<HeaderValue> {
    let limit = status
        .current_limit
        .as_ref()
        .map_or(0, |it| it.requests_per_unit);
    let reset = status.duration_until_reset.map_or(0, |it| it.seconds);
    let header = |(key, value): (&str, i64)| HeaderValue {
        key: key.to_owned(),
        value: value.to_string(),
        ..HeaderValue::default()
    };
    [
        ("RateLimit-Limit", limit.into()),
        ("RateLimit-Remaining", status.limit_remaining.into()),
        ("RateLimit-Reset", reset),
    ]
    .map(header)
    .into()
}
