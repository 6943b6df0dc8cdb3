//! The commands, one module each. A command takes its parsed options and, if it prints results, a
//! [`Format`](crate::cli::output::OutputFormat).

pub mod access;
pub mod apply;
pub mod audit;
pub mod backtest;
pub mod backup;
pub mod certs;
mod change;
pub mod chaos;
pub mod cluster;
pub mod credit;
pub mod delivery;
pub mod demo;
pub mod deploy;
pub mod dev;
pub mod edge;
pub mod events;
pub mod explain;
pub mod export;
pub mod import;
pub mod init;
pub mod inspect;
pub mod key;
pub mod limit;
mod log_input;
pub mod node;
pub mod replay;
pub mod resources;
pub mod seat;
pub mod server;
pub mod standalone;
pub mod statement;
mod status;
mod supervisor;
mod unknown_filter;
pub mod usage;
pub mod write_off;

// These paths are part of the released API.
pub use {apply as catalog, inspect as look};
