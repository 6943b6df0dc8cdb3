//! The format of HAProxy's `option httplog` and `option httpslog`, with or without a syslog header:
//!
//! ```text
//! client:port [time] frontend backend/server TR/Tw/Tc/Tr/Ta status bytes cookie cookie state
//!     connections queues [{request headers} {response headers}] "request"
//! ```
//!
//! The time is the server's local time and has no offset, so it is taken as UTC.

use super::record::LogRecord;
use super::time;
use super::words::{Words, duration, number, status};
use crate::logs::address::without_port;
use crate::logs::parser::BadReason;

/// Parses a line from the text before its bracketed time, the time, and the text after it.
pub(super) fn parse(
    head: &str,
    time: &str,
    tail: &str,
    record: &mut LogRecord,
) -> Result<(), BadReason> {
    // Without milliseconds, this is a line in the common format that lacks its offset.
    let time_ms = time::common_log(time).filter(|_| time.contains('.'));
    record.time_ms = time_ms.ok_or(BadReason::Time)?;
    record.set_client(without_port(head.rsplit(' ').next().unwrap_or(head)))?;
    let mut words = Words(tail);
    // Lines about TCP connections have three timers, and failed handshakes have none.
    let timers = words.nth(2).filter(|timers| timers.split('/').count() == 5);
    let total_ms = timers.ok_or(BadReason::OtherMessage)?.rsplit('/').next();
    // With `option logasap`, the total time and the bytes have a `+` in front.
    record.duration = total_ms.and_then(|ms| duration(ms, 1e3));
    record.status = words.next().and_then(status).ok_or(BadReason::Status)?;
    let bytes = words
        .next()
        .and_then(|bytes| number(bytes.trim_start_matches('+')));
    record.response_bytes = Some(bytes.ok_or(BadReason::Bytes)?);

    // HAProxy escapes quotes and braces in captures, so the first quote starts the request.
    let (before, request) = words.0.split_once('"').ok_or(BadReason::Quotes)?;
    let captures = before
        .split_once('{')
        .and_then(|(_, rest)| rest.split_once('}'));
    if let Some((request_headers, _)) = captures {
        // Captured headers have no names. One that holds addresses is taken as `X-Forwarded-For`.
        for header in request_headers.split('|') {
            record.set_forwarded_for(header);
        }
    }
    // A long line is cut off by syslog, and then has no closing quote.
    match request
        .split_once('"')
        .map_or(request, |(request, _)| request)
    {
        "<BADREQ>" => Err(BadReason::NoRequest),
        request => record.set_request_line(request),
    }
}
