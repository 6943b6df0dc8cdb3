//! Options of `limit`.

use super::ConnectionArgs;
use clap::{Args, Subcommand};

/// The subcommands of `limit`.
#[derive(Debug, Subcommand)]
pub enum LimitCommand {
    /// Show what an identifier has left. This counts nothing.
    Show(IdentifierArgs),
    /// Fill the buckets of an identifier. A period of more than an hour cannot be reset.
    Reset(IdentifierArgs),
}

/// Options of `limit show` and `limit reset`.
#[derive(Debug, Args)]
pub struct IdentifierArgs {
    /// The namespace, or the domain of Envoy.
    pub namespace: String,
    /// The identifier. Write one of Envoy's descriptors as key=value,key=value, with a backslash before a
    /// comma in a value.
    pub identifier: String,
    /// The limit that the calls state. By default it is every limit that edges have seen lately in the
    /// namespace.
    #[arg(long, requires = "period")]
    pub limit: Option<u64>,
    /// The period that the calls state, such as 15m.
    #[arg(long, requires = "limit")]
    pub period: Option<String>,
    /// The burst that the calls state.
    #[arg(long, requires = "limit")]
    pub burst: Option<u64>,
    /// The connection to the admin API.
    #[command(flatten)]
    pub admin: ConnectionArgs,
}
