//! [`LogRecord`]: the request that a format's parser fills in. It normalises what the formats share.

use crate::logs::address::{host, original_client};
use crate::logs::parser::{BadReason, LogEntry, LogLine, NO_CLIENT};
use std::time::Duration;

/// One request. Its strings are reused from line to line, and an empty one means "not logged".
#[derive(Debug, Default)]
pub(in crate::logs) struct LogRecord {
    pub(super) time_ms: u64,
    pub(super) status: u16,
    pub(super) response_bytes: Option<u64>,
    pub(super) request_bytes: Option<u64>,
    pub(super) duration: Option<Duration>,
    client: String,
    user: String,
    forwarded_for: String,
    method: String,
    path: String,
}

impl LogRecord {
    /// Forgets the optional fields of the previous line.
    pub(super) fn clear(&mut self) {
        self.status = 0;
        self.response_bytes = None;
        self.request_bytes = None;
        self.duration = None;
        self.client.clear();
        self.user.clear();
        self.forwarded_for.clear();
    }

    pub(in crate::logs) fn entry(&self) -> LogEntry<'_> {
        LogEntry {
            line: LogLine {
                time_ms: self.time_ms,
                client: logged(&self.client).unwrap_or(NO_CLIENT),
                user: logged(&self.user),
                method: &self.method,
                path: &self.path,
                status: self.status,
                bytes: self.response_bytes.unwrap_or(0),
            },
            forwarded_for: logged(&self.forwarded_for),
            response_bytes: self.response_bytes,
            request_bytes: self.request_bytes,
            duration: self.duration,
        }
    }

    /// Sets the client from an address or a host name, or from a list of addresses, which servers
    /// log if they are told to write `X-Forwarded-For` in the client's place.
    pub(super) fn set_client(&mut self, client: &str) -> Result<(), BadReason> {
        if client.contains(char::REPLACEMENT_CHARACTER) {
            return Err(BadReason::Client);
        }
        if client.contains(',') {
            self.set_forwarded_for(client);
            self.client.clone_from(&self.forwarded_for);
        } else {
            replace(&mut self.client, host(client));
        }
        Ok(())
    }

    pub(super) fn set_user(&mut self, user: &str) {
        replace(&mut self.user, user);
    }

    /// Takes the original client from an `X-Forwarded-For` header, if it has an address.
    pub(super) fn set_forwarded_for(&mut self, header: &str) {
        if let Some(client) = original_client(header) {
            replace(&mut self.forwarded_for, client);
        }
    }

    /// Sets the method and the path from a request line such as `GET /a?b HTTP/1.1`.
    pub(super) fn set_request_line(&mut self, request: &str) -> Result<(), BadReason> {
        logged(request).ok_or(BadReason::NoRequest)?;
        let (method, rest) = request.split_once(' ').ok_or(BadReason::Request)?;
        // HTTP/0.9 has no protocol field. Some servers accept spaces in a target, so they are kept.
        let target = match rest.rsplit_once(' ') {
            Some((target, protocol)) if protocol.starts_with("HTTP/") => target,
            _ if rest.starts_with("HTTP/") => return Err(BadReason::Request),
            _ => rest,
        };
        self.set_request(method, target)
    }

    pub(super) fn set_request(&mut self, method: &str, target: &str) -> Result<(), BadReason> {
        if method == "-" {
            return Err(BadReason::NoRequest);
        }
        let is_method_byte = |b: u8| b.is_ascii_alphanumeric() || b == b'-' || b == b'_';
        let path = path_of(target);
        if method.is_empty() || !method.bytes().all(is_method_byte) || path.is_empty() {
            return Err(BadReason::Request);
        }
        replace(&mut self.method, method);
        replace(&mut self.path, path);
        Ok(())
    }
}

/// Returns `None` for the values that servers write when they have none.
pub(super) fn logged(value: &str) -> Option<&str> {
    (!matches!(value, "" | "-" | "\"\"")).then_some(value)
}

fn replace(field: &mut String, value: &str) {
    field.clear();
    field.push_str(value);
}

/// Removes the query, and the scheme and host that ALB, and HAProxy for HTTP/2, log.
fn path_of(target: &str) -> &str {
    let target = target.split_once('?').map_or(target, |(path, _)| path);
    if target.starts_with('/') {
        return target;
    }
    match target.split_once("://") {
        Some((_scheme, rest)) => rest.find('/').map_or("/", |at| &rest[at..]),
        None => target,
    }
}
