//! The access logs of an AWS Application Load Balancer:
//!
//! ```text
//! type time balancer client:port target:port request-time target-time response-time status
//!     target-status received sent "request" …
//! ```

use super::record::LogRecord;
use super::time;
use super::words::{Words, duration, number, status};
use crate::logs::address::without_port;
use crate::logs::parser::BadReason;
use std::time::Duration;

/// The types of request, one of which starts each line.
const TYPES: [&str; 6] = ["http", "https", "h2", "grpcs", "ws", "wss"];

/// Returns `None` if the line is not in this format.
pub(super) fn parse(line: &str, record: &mut LogRecord) -> Option<Result<(), BadReason>> {
    let mut words = Words(line);
    words.next().filter(|word| TYPES.contains(word))?;
    record.time_ms = time::iso_8601(words.next()?)?;
    Some(parse_fields(words, record))
}

fn parse_fields(mut words: Words<'_>, record: &mut LogRecord) -> Result<(), BadReason> {
    record.set_client(without_port(words.nth(1).ok_or(BadReason::Client)?))?;
    let _target = words.next();
    // Each of the three times is -1 if the request reached no target.
    let times = [(); 3].map(|()| words.next().and_then(|seconds| duration(seconds, 1.0)));
    let add = |sum: Duration, time: Option<Duration>| sum.checked_add(time?);
    record.duration = times.into_iter().try_fold(Duration::ZERO, add);
    record.status = words.next().and_then(status).ok_or(BadReason::Status)?;
    let _target_status = words.next();
    let mut bytes = || words.next().and_then(number).ok_or(BadReason::Bytes);
    record.request_bytes = Some(bytes()?);
    record.response_bytes = Some(bytes()?);
    record.set_request_line(words.quoted().ok_or(BadReason::Quotes)?)
}
