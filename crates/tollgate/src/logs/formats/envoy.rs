//! Envoy's default format, and Istio's, which adds the fields in brackets:
//!
//! ```text
//! [time] "request" status flags [details termination "failure"] received sent duration upstream-time
//!     "forwarded-for" "agent" "id" "authority" "upstream" [cluster upstream-local local remote]
//! ```

use super::record::LogRecord;
use super::time;
use super::words::{Words, duration, number, status};
use crate::logs::parser::BadReason;

/// Returns `None` if the line is not in this format.
pub(super) fn parse(line: &str, record: &mut LogRecord) -> Option<Result<(), BadReason>> {
    let (time, rest) = line.strip_prefix('[')?.split_once(']')?;
    record.time_ms = time::iso_8601(time)?;
    Some(parse_fields(Words(rest), record))
}

fn parse_fields(mut words: Words<'_>, record: &mut LogRecord) -> Result<(), BadReason> {
    // Envoy's own messages also start with a time, and continue with `[thread][level]`.
    if words.0.starts_with('[') {
        return Err(BadReason::OtherMessage);
    }
    record.set_request_line(words.quoted().ok_or(BadReason::Quotes)?)?;
    record.status = words.next().and_then(status).ok_or(BadReason::Status)?;
    let _flags = words.next();
    let is_istio = words.clone().next().and_then(number).is_none();
    if is_istio {
        while !words.is_at_quote() && words.next().is_some() {}
        let _failure = words.next();
    }
    let mut bytes = || words.next().and_then(number).ok_or(BadReason::Bytes);
    record.request_bytes = Some(bytes()?);
    record.response_bytes = Some(bytes()?);
    record.duration = words.next().and_then(|ms| duration(ms, 1e3));
    let forwarded_for = words.nth(1).unwrap_or_default();
    record.set_forwarded_for(forwarded_for);
    // The default format does not have the peer's address, so the header stands in for it.
    let remote = words.nth(7).filter(|_| is_istio);
    record.set_client(remote.unwrap_or(forwarded_for))
}
