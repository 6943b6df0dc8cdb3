//! Sets up the log on standard error, as text or as one JSON object per line.

use super::output::{self, Failure};
use super::terminal::{TerminalStream, one_line, printable};
use super::{log_filter, log_queue};
use clap::ColorChoice;
use std::{fmt, io};
use tracing_subscriber::field::RecordFields;
use tracing_subscriber::fmt::format::{DefaultFields, FormatFields, Writer};

/// The environment variable that holds the log filter, in the syntax of `tracing`.
const FILTER_VARIABLE: &str = "TOLLGATE_LOG";

/// The environment variable that chooses between `text` and `json`.
const FORMAT_VARIABLE: &str = "TOLLGATE_LOG_FORMAT";

/// Silences openraft's warnings about failed calls, unless the user's filter names these targets or
/// asks for debugging. The node logs a lost peer once, while openraft would log every call to it.
const QUIET: &str = "openraft::core::heartbeat=error,openraft::core::raft_core=error,\
    openraft::replication=error,openraft::engine::handler::replication_handler=error,";

/// The target of the messages that the text format prints outside the log. No filter hides them.
const ALWAYS: &str = "tollgate::process";

/// The format of the log.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Log {
    Text,
    Json,
}

impl Log {
    /// Installs the global subscriber. A wrong variable causes a warning and is ignored.
    pub(crate) fn start(default_filter: &str, color: ColorChoice) -> Self {
        let filter = std::env::var(FILTER_VARIABLE).unwrap_or_else(|_| default_filter.to_owned());
        let (filter, warnings) = log_filter::checked(&filter, default_filter);
        let is_debugging =
            |it: &str| matches!(it.trim_start_matches("openraft="), "debug" | "trace");
        let quiet = if filter.split(',').any(is_debugging) {
            ""
        } else {
            QUIET
        };
        let format = std::env::var_os(FORMAT_VARIABLE).unwrap_or_default();
        // A node outlives its terminal, and reporting the failed write there would panic.
        let builder = tracing_subscriber::fmt().log_internal_errors(false);
        if format == "json" {
            let filter = format!("{ALWAYS}=warn,{quiet}{filter}");
            let builder = builder.json().with_writer(|| Lines(Self::Json));
            builder.with_env_filter(filter).init();
            for warning in warnings {
                tracing::warn!(target: ALWAYS, "{FILTER_VARIABLE}: {warning}");
            }
            return Self::Json;
        }
        if !format.is_empty() && format != "text" {
            output::warn(format!(
                "{FORMAT_VARIABLE}: found `{}`, expected `text` or `json`. Logging as text",
                format.display()
            ));
        }
        for warning in warnings {
            output::warn(format!("{FILTER_VARIABLE}: {warning}"));
        }
        builder
            .fmt_fields(EscapedFields)
            .with_writer(|| Lines(Self::Text))
            .with_env_filter(format!("{quiet}{filter}"))
            .with_ansi(output::is_coloured(
                color,
                TerminalStream::Err.is_terminal(),
                std::env::var_os("NO_COLOR").as_deref(),
            ))
            .init();
        Self::Text
    }

    /// Reports the failure that ends the process.
    pub(crate) fn report(self, failure: &Failure) {
        match self {
            Self::Text => output::complain(failure),
            Self::Json => {
                let exit_code = failure.exit as u8;
                tracing::error!(target: ALWAYS, exit_code, "{}", failure.message);
                log_queue::flush();
            }
        }
    }
}

/// Formats the message and the fields of an event on one line, with escapes.
struct EscapedFields;

impl<'w> FormatFields<'w> for EscapedFields {
    fn format_fields<R: RecordFields>(&self, mut out: Writer<'w>, fields: R) -> fmt::Result {
        let mut text = String::new();
        DefaultFields::new().format_fields(Writer::new(&mut text), fields)?;
        out.write_str(&one_line(&text))
    }
}

/// Writes the log.
struct Lines(Log);

impl io::Write for Lines {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let line = String::from_utf8_lossy(bytes);
        match self.0 {
            // Its fields are escaped already, and its colors must not be.
            Log::Text => log_queue::write(&line)?,
            Log::Json => log_queue::write(&printable(&line))?,
        }
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_event_of_the_text_log_stays_on_one_line() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let log = tracing_subscriber::fmt().fmt_fields(EscapedFields);
        let log = log.with_writer(file.reopen().unwrap()).finish();
        let name = "\u{1b}[8m\u{202e}";
        tracing::subscriber::with_default(log, || tracing::warn!(%name, "one\ntwo"));
        let logged = std::fs::read_to_string(&file).unwrap();
        assert!(
            logged.contains(r"one\ntwo name=\u001b[8m\u202e"),
            "{logged}"
        );
    }
}
