//! [`LogEntry`]: one decision, and its line in the log.
//!
//! A line has no path and no query, because clients put keys into both. It names the route instead.

use http::{HeaderName, HeaderValue};
use serde_json::{Value, json};
use std::borrow::Cow;
use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::{SystemTime, UNIX_EPOCH};
use tollgate_core::base::ids::Units;
use tollgate_core::base::time::LedgerTime;
use tollgate_core::model::account::Name;
use tollgate_core::model::routes::Route;
use tollgate_core::protocol::inquiry::CallerIds;
use tollgate_edge::{Decision, Edge, Request, Verdict};

/// The header of W3C Trace Context.
pub(crate) const TRACEPARENT: HeaderName = HeaderName::from_static("traceparent");

/// OpenTelemetry writes any other method as `_OTHER`.
const METHODS: [&str; 10] = [
    "GET", "POST", "PUT", "PATCH", "DELETE", "HEAD", "OPTIONS", "CONNECT", "TRACE", "QUERY",
];
/// How keys, admin tokens and the tokens of the portal begin.
const SECRET_PREFIXES: [&str; 4] = ["tg_live_", "tg_test_", "tgadmin_", "tgportal_"];
/// A longer name of an end user is cut.
const USER_CHARS_MAX: usize = 128;

/// What is written of one request.
pub(crate) struct LogEntry {
    time: SystemTime,
    /// The ids of the trace and of the calling span.
    trace: Option<(u128, u64)>,
    method: Option<&'static str>,
    address: Option<IpAddr>,
    user: Option<String>,
    caller: Option<CallerIds>,
    plan: Option<Name>,
    route: Option<Arc<Route>>,
    verdict: Verdict,
    reason: Cow<'static, str>,
    limit: Option<Name>,
    held: Option<Vec<(Name, Units)>>,
    settled: Option<Vec<(Name, Units)>>,
}

impl LogEntry {
    /// The entry of a request that was refused for `reason`.
    pub(crate) fn refused(
        caller: Option<CallerIds>,
        request: &Request<'_>,
        traceparent: Option<&HeaderValue>,
        route: Option<Arc<Route>>,
        reason: Cow<'static, str>,
    ) -> Self {
        let known = |method| METHODS.into_iter().find(|known| *known == method);
        let is_secret = |user: &&str| {
            let own = Some(request.credential).filter(|it| !it.is_empty());
            SECRET_PREFIXES
                .into_iter()
                .chain(own)
                .any(|it| user.contains(it))
        };
        let user = request.user.filter(|user| !is_secret(user));
        Self {
            time: SystemTime::now(),
            trace: traceparent.and_then(|value| trace_of(value.to_str().ok()?)),
            method: request
                .method
                .map(|method| known(method).unwrap_or("_OTHER")),
            address: request.source,
            user: user.map(|user| user.chars().take(USER_CHARS_MAX).collect()),
            caller,
            plan: None,
            route,
            verdict: Verdict::Refuse,
            reason,
            limit: None,
            held: None,
            settled: None,
        }
    }

    /// The entry of a decision. The costs of an allowed request are settled at once, unless it `holds` them.
    pub(crate) fn decided(
        edge: &Edge,
        request: &Request<'_>,
        traceparent: Option<&HeaderValue>,
        decision: &Decision,
        holds: bool,
    ) -> Self {
        let costs = || {
            decision
                .costs()
                .map(|(meter, units)| (meter.clone(), units))
                .collect()
        };
        let caller = decision.caller_ids().or_else(|| edge.on(request).owner());
        let (route, reason) = (decision.route().cloned(), decision.reason().as_str());
        Self {
            plan: decision.plan().cloned(),
            verdict: decision.verdict(),
            limit: decision.refused_by().or(decision.overage()).cloned(),
            held: holds.then(costs),
            settled: (decision.is_allowed() && !holds).then(costs),
            ..Self::refused(caller, request, traceparent, route, reason.into())
        }
    }

    /// Adds units that were counted.
    pub(super) fn settle(&mut self, counted: Vec<(Name, Units)>) {
        let settled = self.settled.get_or_insert_default();
        for (meter, units) in counted {
            match settled.iter_mut().find(|(known, _)| *known == meter) {
                Some((_, sum)) => *sum = sum.saturating_add(units),
                None => settled.push((meter, units)),
            }
        }
    }

    /// The line, without the fields that are not known.
    pub(super) fn into_json(self) -> Value {
        let (caller, route) = (self.caller.as_ref(), self.route.as_deref());
        let since_1970 = self.time.duration_since(UNIX_EPOCH).unwrap_or_default();
        let second = LedgerTime(since_1970.as_secs() * 1000).to_string();
        let mut line = json!({
            "time": format!("{}.{:03}Z", second.trim_end_matches('Z'), since_1970.subsec_millis()),
            "trace_id": self.trace.map(|(trace, _)| format!("{trace:032x}")),
            "span_id": self.trace.map(|(_, span)| format!("{span:016x}")),
            "http.request.method": self.method,
            "http.route": route.map(|route| route.pattern.path()),
            "client.address": self.address,
            "enduser.id": self.user,
            "tollgate.customer": caller.map(|it| &it.customer),
            "tollgate.license": caller.map(|it| &it.license),
            "tollgate.key": caller.map(|it| &it.key),
            "tollgate.environment": caller.map(|it| it.environment),
            "tollgate.plan": self.plan,
            "tollgate.route": route.map(|route| &route.id),
            "tollgate.verdict": self.verdict.as_str(),
            "tollgate.reason": self.reason,
            "tollgate.limit": self.limit,
            "tollgate.held": self.held.map(BTreeMap::from_iter),
            "tollgate.settled": self.settled.map(BTreeMap::from_iter),
        });
        if let Some(fields) = line.as_object_mut() {
            fields.retain(|_, value| !value.is_null());
        }
        line
    }
}

/// Reads `VERSION-TRACE-SPAN-FLAGS`. A later version may have more parts.
fn trace_of(header: &str) -> Option<(u128, u64)> {
    let mut parts = header.split('-');
    let mut next = |digits| {
        let is_hex = |part: &&str| {
            part.bytes()
                .all(|it| matches!(it, b'0'..=b'9' | b'a'..=b'f'))
        };
        let part = parts
            .next()
            .filter(|part| part.len() == digits)
            .filter(is_hex)?;
        u128::from_str_radix(part, 16).ok()
    };
    let (version, trace, span, _flags) = (next(2)?, next(32)?, next(16)?, next(2)?);
    let has_ended = version > 0 || parts.next().is_none();
    (has_ended && version < 0xff && trace > 0 && span > 0).then_some((trace, span.try_into().ok()?))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_valid_traceparent_is_read() {
        let valid = "00-000000000000000000000000000000ab-00000000000000cd-01";
        assert_eq!(trace_of(valid), Some((0xab, 0xcd)));
        assert!(trace_of(&format!("01{}-more", &valid[2..])).is_some());
        for (from, to) in [
            ("ab", "00"),
            ("cd", "00"),
            ("ab", "AB"),
            ("ab", "a"),
            ("00-", "ff-"),
            ("-01", ""),
            ("-01", "-01-more"),
            ("-0", "-+"),
        ] {
            assert_eq!(trace_of(&valid.replacen(from, to, 1)), None, "{to}");
        }
    }
}
