//! The input and output of the command line: arguments, printing, exit codes and audit files.

pub mod args;
pub mod audit_file;
pub mod host;
pub(crate) mod input;
pub(crate) mod log_filter;
pub(crate) mod log_queue;
pub(crate) mod logging;
pub mod output;
pub(crate) mod runtime;
pub(crate) mod settings;
pub(crate) mod spreadsheet;
pub(crate) mod terminal;
