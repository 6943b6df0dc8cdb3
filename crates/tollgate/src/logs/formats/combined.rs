//! The common and combined log formats of Apache, nginx and Traefik, and their usual extensions:
//!
//! ```text
//! [vhost] client identity user [time] "request" status bytes ["referrer" "agent" ["forwarded-for"]]
//! ```

use super::record::LogRecord;
use super::time;
use super::words::{Words, duration, number};
use crate::logs::parser::BadReason;
use std::net::IpAddr;

/// Parses a line from the text before its bracketed time, the time, and the text after it.
pub(super) fn parse(
    head: &str,
    time: &str,
    tail: &str,
    record: &mut LogRecord,
) -> Result<(), BadReason> {
    parse_head(without_syslog_header(head), record)?;
    record.time_ms = time::common_log(time).ok_or(BadReason::Time)?;
    let mut words = Words(tail);
    record.set_request_line(words.quoted().ok_or(BadReason::Quotes)?)?;
    let (status, rest) = words
        .0
        .trim_start()
        .split_at_checked(3)
        .ok_or(BadReason::Status)?;
    let status = number(status).and_then(|status| u16::try_from(status).ok());
    record.status = status.ok_or(BadReason::Status)?;
    let mut words = Words(rest.strip_prefix(' ').ok_or(BadReason::Bytes)?);
    record.response_bytes = Some(match words.next() {
        // Apache writes this for a response without a body.
        Some("-") => 0,
        bytes => bytes.and_then(number).ok_or(BadReason::Bytes)?,
    });
    if words.quoted().is_some() && words.quoted().is_some() {
        parse_extensions(words, record);
    }
    Ok(())
}

/// Removes a header such as `Mar  3 10:00:00 web-1 nginx: `. An IPv6 address may end in `::`.
fn without_syslog_header(head: &str) -> &str {
    match head.split_once(": ") {
        Some((header, rest)) if !header.ends_with(':') && !header.contains(" - ") => rest,
        _ => head,
    }
}

/// Parses `[vhost] client identity user`.
fn parse_head(head: &str, record: &mut LogRecord) -> Result<(), BadReason> {
    let (mut client, rest) = split_list(head).ok_or(BadReason::Fields)?;
    let user = match user_after_identity(rest) {
        Some(user) => user,
        None => {
            // The first field is a virtual host, or `X-Forwarded-For` in front of the client.
            let first_entry = client.split(',').next().unwrap_or(client);
            if first_entry.parse::<IpAddr>().is_ok() {
                record.set_forwarded_for(client);
            }
            let (second, rest) = split_list(rest).ok_or(BadReason::Fields)?;
            client = second;
            user_after_identity(rest).ok_or(BadReason::Fields)?
        }
    };
    if client.is_empty() {
        return Err(BadReason::Client);
    }
    record.set_user(user);
    record.set_client(client)
}

/// Splits off the first field, which is a word or a list such as `a, b`.
fn split_list(text: &str) -> Option<(&str, &str)> {
    let mut spaces = text.match_indices(' ').map(|(at, _)| at);
    let end = spaces.find(|at| !text[..*at].ends_with(','))?;
    Some((&text[..end], &text[end + 1..]))
}

/// Returns the user if `text` is `identity user`. A user may contain spaces if the identity is `-`.
fn user_after_identity(text: &str) -> Option<&str> {
    let (identity, user) = text.split_once(' ')?;
    let may_have_spaces = identity == "-" && !user.starts_with("- ");
    (may_have_spaces || !user.contains(' ')).then_some(user)
}

/// Reads what well-known formats append after the user agent, and ignores anything else.
fn parse_extensions(mut words: Words<'_>, record: &mut LogRecord) {
    let seconds = |word: &str| duration(word, 1.0).filter(|_| word.contains('.'));
    let is_quoted = words.is_at_quote();
    let Some(first) = words.next() else {
        return;
    };
    // The `main` format in nginx's default configuration.
    record.set_forwarded_for(first);
    let mut following = words.clone();
    let (second, third) = (following.next(), following.next());
    if !is_quoted && third.is_some_and(|word| word.starts_with('[')) {
        // ingress-nginx: `$request_length $request_time [$proxy_upstream_name]`.
        record.request_bytes = number(first);
    }
    let labelled = || {
        let mut all = std::iter::once(first).chain(words.clone());
        all.find_map(|word| seconds(word.strip_prefix("rt=")?))
    };
    // Traefik ends its lines with a duration such as `12ms`.
    let traefik = || duration(words.clone().last()?.strip_suffix("ms")?, 1e3);
    let request_time = seconds(first).or_else(|| seconds(second?));
    record.duration = labelled().or(request_time).or_else(traefik);
}
