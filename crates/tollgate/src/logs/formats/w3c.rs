//! The W3C extended log format of IIS and CloudFront. A `#Fields` directive names the columns, and
//! times are in UTC. IIS separates values with spaces, and CloudFront with tabs.

use super::record::{LogRecord, logged};
use super::time;
use super::words::{Words, duration, number, status};
use crate::logs::field::LogField;
use crate::logs::parser::BadReason;

/// True for the directives other than `#Fields`, which say nothing that is needed here.
pub(super) fn is_other_directive(line: &str) -> bool {
    const NAMES: [&str; 6] = [
        "Version",
        "Software",
        "Date",
        "Start-Date",
        "End-Date",
        "Remark",
    ];
    let name = line.strip_prefix('#').and_then(|rest| rest.split_once(':'));
    name.is_some_and(|(name, _)| NAMES.contains(&name))
}

/// The position of each column that is used.
#[derive(Debug)]
pub(super) struct Columns {
    count: usize,
    date: Option<usize>,
    time: Option<usize>,
    client: Option<usize>,
    user: Option<usize>,
    forwarded_for: Option<usize>,
    method: Option<usize>,
    path: Option<usize>,
    status: Option<usize>,
    response_bytes: Option<usize>,
    request_bytes: Option<usize>,
    duration: Option<usize>,
}

impl Columns {
    /// Reads the names that follow `#Fields:`.
    pub(super) fn new(names: &str) -> Self {
        let position = |wanted: &str| {
            let mut names = names.split_whitespace();
            names.position(|name| name.eq_ignore_ascii_case(wanted))
        };
        Self {
            count: names.split_whitespace().count(),
            date: position("date"),
            time: position("time"),
            client: position("c-ip"),
            user: position("cs-username"),
            forwarded_for: position("x-forwarded-for").or_else(|| position("cs(x-forwarded-for)")),
            method: position("cs-method"),
            path: position("cs-uri-stem").or_else(|| position("cs-uri")),
            status: position("sc-status"),
            response_bytes: position("sc-bytes"),
            request_bytes: position("cs-bytes"),
            duration: position("time-taken"),
        }
    }

    pub(super) fn parse(&self, line: &str, record: &mut LogRecord) -> Result<(), BadReason> {
        let values: Vec<&str> = if line.contains('\t') {
            line.split('\t').collect()
        } else {
            Words(line).collect()
        };
        if values.len() != self.count {
            return Err(BadReason::Columns);
        }
        let value = |column: Option<usize>| values.get(column?).copied();
        let required = |column, field| value(column).ok_or(BadReason::MissingColumn(field));
        let (date, time) = (
            required(self.date, LogField::Time)?,
            required(self.time, LogField::Time)?,
        );
        record.time_ms = time::date_and_time(date, time).ok_or(BadReason::Timestamp)?;
        record.set_request(
            required(self.method, LogField::Method)?,
            required(self.path, LogField::Path)?,
        )?;
        record.set_client(value(self.client).unwrap_or_default())?;
        record.set_user(value(self.user).unwrap_or_default());
        if let Some(header) = value(self.forwarded_for).and_then(logged) {
            // IIS writes a space as `+`, and CloudFront escapes it.
            let header = header
                .replace('+', " ")
                .replace("%20", " ")
                .replace("\\x20", " ");
            record.set_forwarded_for(&header);
        }
        record.status = value(self.status)
            .map_or(Some(0), status)
            .ok_or(BadReason::Status)?;
        record.response_bytes = value(self.response_bytes).and_then(number);
        record.request_bytes = value(self.request_bytes).and_then(number);
        // CloudFront writes seconds with a fraction, and IIS whole milliseconds.
        record.duration = value(self.duration)
            .and_then(|taken| duration(taken, if taken.contains('.') { 1.0 } else { 1e3 }));
        Ok(())
    }
}
