//! Logs with one JSON object per line: those of Caddy, Traefik and Istio, and those of nginx if
//! their keys are named after its variables. `--field` names other keys.

use super::record::{LogRecord, logged};
use super::time;
use super::words::{duration, number, status};
use crate::logs::field::{FieldKey, LogField};
use crate::logs::parser::BadReason;
use serde_json::{Map, Value};
use std::borrow::Cow;
use std::time::Duration;

/// The fields for a duration, each with the number of its units in a second.
const DURATIONS: [(LogField, f64); 4] = [
    (LogField::Duration, 1.0),
    (LogField::DurationMs, 1e3),
    (LogField::DurationUs, 1e6),
    (LogField::DurationNs, 1e9),
];

/// The keys that are tried for a field, in order.
fn usual_keys(field: LogField) -> &'static [&'static str] {
    match field {
        // Traefik's `time` is when it wrote the line, so its `StartUTC` comes first.
        LogField::Time => &[
            "StartUTC",
            "StartLocal",
            "ts",
            "start_time",
            "time_iso8601",
            "time_local",
            "msec",
            "time",
            "timestamp",
            "@timestamp",
        ],
        LogField::Client => &[
            "request.client_ip",
            "request.remote_ip",
            "request.remote_addr",
            "ClientHost",
            "ClientAddr",
            "remote_addr",
            "downstream_remote_address",
            "client_ip",
            "remote_ip",
        ],
        LogField::User => &["user_id", "ClientUsername", "remote_user", "user"],
        LogField::ForwardedFor => &[
            "request.headers.X-Forwarded-For",
            "request_X-Forwarded-For",
            "http_x_forwarded_for",
            "x_forwarded_for",
            "x-forwarded-for",
        ],
        LogField::Request => &["request"],
        LogField::Method => &[
            "request.method",
            "RequestMethod",
            "request_method",
            "method",
        ],
        LogField::Path => &["request.uri", "RequestPath", "request_uri", "uri", "path"],
        LogField::Status => &["status", "DownstreamStatus", "response_code"],
        LogField::ResponseBytes => &[
            "size",
            "DownstreamContentSize",
            "body_bytes_sent",
            "bytes_sent",
        ],
        LogField::RequestBytes => &[
            "bytes_read",
            "RequestContentSize",
            "request_length",
            "bytes_received",
        ],
        LogField::Duration => &["request_time"],
        LogField::DurationMs => &["duration_ms"],
        LogField::DurationUs => &["duration_us"],
        LogField::DurationNs => &["Duration"],
    }
}

pub(super) fn parse(
    line: &str,
    keys: &[FieldKey],
    record: &mut LogRecord,
) -> Result<(), BadReason> {
    let object = serde_json::from_str(line).map_err(|_| BadReason::Json)?;
    let line = JsonLine { object, keys };
    if line.is_other_message() {
        return Err(BadReason::OtherMessage);
    }
    let time_ms = line.get(LogField::Time).and_then(|text| {
        let text = text.trim_matches(['[', ']']);
        time::iso_8601(text)
            .or_else(|| time::common_log(text))
            .or_else(|| time::unix(text))
    });
    record.time_ms = time_ms.ok_or(BadReason::JsonField(LogField::Time))?;
    line.read_request(record)?;
    let forwarded_for = line.get(LogField::ForwardedFor).unwrap_or_default();
    record.set_forwarded_for(&forwarded_for);
    record.set_client(&line.get(LogField::Client).unwrap_or(forwarded_for))?;
    record.set_user(&line.get(LogField::User).unwrap_or_default());
    if let Some(text) = line.get(LogField::Status) {
        record.status = status(&text).ok_or(BadReason::JsonField(LogField::Status))?;
    }
    record.response_bytes = line
        .get(LogField::ResponseBytes)
        .and_then(|text| number(&text));
    record.request_bytes = line
        .get(LogField::RequestBytes)
        .and_then(|text| number(&text));
    record.duration = line.duration();
    Ok(())
}

/// A line's object, with the keys that the user named.
struct JsonLine<'k> {
    object: Map<String, Value>,
    keys: &'k [FieldKey],
}

impl JsonLine<'_> {
    fn named_key(&self, field: LogField) -> Option<&str> {
        let named = self.keys.iter().rfind(|named| named.field == field)?;
        Some(&named.key)
    }

    /// The value of a field as text, unless it is missing or empty.
    fn get(&self, field: LogField) -> Option<Cow<'_, str>> {
        match self.named_key(field) {
            Some(key) => self.at(key),
            None => usual_keys(field).iter().find_map(|key| self.at(key)),
        }
    }

    fn at(&self, key: &str) -> Option<Cow<'_, str>> {
        text(find(&self.object, key)?)
    }

    /// True for Caddy's other messages. Those about errors repeat a request that it also logs.
    fn is_other_message(&self) -> bool {
        let is_caddy = self.object.contains_key("ts") && self.object.contains_key("msg");
        let logger = self
            .at("logger")
            .filter(|_| is_caddy && self.keys.is_empty());
        logger.is_some_and(|logger| !logger.starts_with("http.log.access"))
    }

    fn read_request(&self, record: &mut LogRecord) -> Result<(), BadReason> {
        let is_named = |field| self.named_key(field).is_some();
        let parts_are_named = is_named(LogField::Method) || is_named(LogField::Path);
        // Some logs have only the path under the key `request`.
        let request = self.get(LogField::Request);
        let (whole, only_path) = match request {
            Some(request) if request.starts_with('/') => (None, Some(request)),
            request => (request.filter(|_| !parts_are_named), None),
        };
        let path = self.get(LogField::Path).or(only_path);
        match (whole, self.get(LogField::Method), path) {
            (Some(request), ..) => record.set_request_line(&request),
            (None, Some(method), Some(path)) => record.set_request(&method, &path),
            (None, None, None) if self.object.get("request").is_some_and(is_blank) => {
                Err(BadReason::NoRequest)
            }
            (None, None, _) => Err(BadReason::JsonField(LogField::Method)),
            (None, Some(_), None) => Err(BadReason::JsonField(LogField::Path)),
        }
    }

    fn duration(&self) -> Option<Duration> {
        let read =
            |(field, per_second): &(LogField, f64)| duration(&self.get(*field)?, *per_second);
        if let Some(named) = DURATIONS
            .iter()
            .find(|(field, _)| self.named_key(*field).is_some())
        {
            return read(named);
        }
        DURATIONS.iter().find_map(read).or_else(|| {
            // The key `duration` has seconds in Caddy's logs and milliseconds in Istio's.
            let per_second = if self.object.get("request").is_some_and(Value::is_object) {
                1.0
            } else if self.object.contains_key("response_code") {
                1e3
            } else {
                return None;
            };
            duration(&self.at("duration")?, per_second)
        })
    }
}

/// Looks up a key. If the object does not have it as it is, each dot leads into a nested object.
fn find<'v>(object: &'v Map<String, Value>, key: &str) -> Option<&'v Value> {
    object.get(key).or_else(|| {
        let (outer, inner) = key.split_once('.')?;
        find(object.get(outer)?.as_object()?, inner)
    })
}

fn is_blank(value: &Value) -> bool {
    value.as_str().is_some_and(|text| logged(text).is_none())
}

/// A value as text. The values of an array, such as those of a repeated header, form a list.
fn text(value: &Value) -> Option<Cow<'_, str>> {
    match value {
        Value::String(text) => logged(text).map(Cow::Borrowed),
        // Some exporters write whole numbers as `200.0`.
        Value::Number(number) => Some(number.to_string().trim_end_matches(".0").to_owned().into()),
        Value::Array(values) => {
            let texts: Vec<_> = values.iter().filter_map(text).collect();
            (!texts.is_empty()).then(|| texts.join(", ").into())
        }
        Value::Null | Value::Bool(_) | Value::Object(_) => None,
    }
}
