//! Recognises the format of a log line and parses it.
//!
//! Each line is recognised by itself, so logs of several servers can be joined into one stream.
//! Only a W3C log has state: its `#Fields` directive names the columns of the lines below it.

mod alb;
mod combined;
mod envoy;
mod haproxy;
mod json;
mod record;
mod time;
mod w3c;
mod words;

use super::field::FieldKey;
use super::parser::BadReason;
pub(super) use record::LogRecord;

/// What is known about a log besides its current line.
#[derive(Debug, Default)]
pub(super) struct Formats {
    /// The keys that the user named for JSON lines.
    pub(super) json_keys: Vec<FieldKey>,
    /// The columns of the last `#Fields` directive.
    columns: Option<w3c::Columns>,
}

impl Formats {
    /// Returns true if the line is a W3C directive, and remembers the columns that it names.
    pub(super) fn take_directive(&mut self, line: &str) -> bool {
        if let Some(names) = line.strip_prefix("#Fields:") {
            self.columns = Some(w3c::Columns::new(names));
            return true;
        }
        w3c::is_other_directive(line)
    }

    /// Parses a line into `record`.
    pub(super) fn parse(&self, line: &str, record: &mut LogRecord) -> Result<(), BadReason> {
        let line = line.trim_end();
        record.clear();
        if line.is_empty() {
            return Err(BadReason::Empty);
        }
        if line.trim_start().starts_with('{') {
            return json::parse(line, &self.json_keys, record);
        }
        if let Some(parsed) = alb::parse(line, record).or_else(|| envoy::parse(line, record)) {
            return parsed;
        }
        // The remaining formats have a time such as `[17/May/2015:10:05:03`, unless they are W3C.
        match (split_at_time(line), &self.columns) {
            (Some((head, time, tail)), _) if time.contains(' ') => {
                combined::parse(head, time, tail, record)
            }
            (Some((head, time, tail)), _) => haproxy::parse(head, time, tail, record),
            (None, Some(columns)) => columns.parse(line, record),
            (None, None) => Err(BadReason::Time),
        }
    }
}

/// Splits a line into what precedes its bracketed time, the time, and what follows it.
fn split_at_time(line: &str) -> Option<(&str, &str, &str)> {
    line.match_indices('[').find_map(|(at, _)| {
        let (head, rest) = (line[..at].strip_suffix(' ')?, &line[at + 1..]);
        if !matches!(rest.as_bytes(), [b'0'..=b'9', b'0'..=b'9', b'/', ..]) {
            return None;
        }
        let (time, tail) = rest.split_once(']')?;
        Some((head, time, tail))
    })
}
