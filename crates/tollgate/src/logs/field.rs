//! The fields of a request, and the `--field` option that says where a JSON log has them.

use clap::ValueEnum;
use std::fmt;
use std::str::FromStr;

/// A field of a logged request.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord, ValueEnum)]
#[non_exhaustive]
pub enum LogField {
    /// The time of the request.
    Time,
    /// The address that connected.
    Client,
    /// The authenticated user.
    User,
    /// The `X-Forwarded-For` header.
    ForwardedFor,
    /// The whole request line, such as `GET / HTTP/1.1`.
    Request,
    /// The method.
    Method,
    /// The path, with or without its query.
    Path,
    /// The status of the response.
    Status,
    /// The size of the response.
    ResponseBytes,
    /// The size of the request.
    RequestBytes,
    /// The duration in seconds.
    Duration,
    /// The duration in milliseconds.
    DurationMs,
    /// The duration in microseconds.
    DurationUs,
    /// The duration in nanoseconds.
    DurationNs,
}

impl fmt::Display for LogField {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.to_possible_value()
            .map_or(Ok(()), |value| f.write_str(value.get_name()))
    }
}

/// The key under which a JSON log has a field, written as `NAME=KEY`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FieldKey {
    /// The field.
    pub field: LogField,
    /// Its key. A dot leads into a nested object.
    pub key: String,
}

impl FromStr for FieldKey {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let parsed = text.split_once('=').and_then(|(name, key)| {
            let field = LogField::from_str(&name.replace('_', "-"), true).ok()?;
            let key = key.to_owned();
            (!key.is_empty()).then_some(Self { field, key })
        });
        parsed.ok_or_else(|| {
            let names: Vec<_> = LogField::value_variants()
                .iter()
                .map(LogField::to_string)
                .collect();
            format!(
                "expected NAME=KEY, such as user=auth.tenant, where NAME is one of {}",
                names.join(", ")
            )
        })
    }
}
