//! Options of the commands that work on the ledger's records: `usage`, `accounts`, `write-off` and
//! `audit`.

use super::{ChangeArgs, ConnectionArgs};
use clap::{Args, Subcommand};
use std::path::PathBuf;

/// Options of `usage`.
#[derive(Debug, Args)]
#[command(args_conflicts_with_subcommands = true)]
pub struct UsageArgs {
    /// The subcommand to run. Without one, the usage is shown.
    #[command(subcommand)]
    pub command: Option<super::UsageCommand>,
    /// Show only the usage of this customer.
    #[arg(long)]
    pub customer: Option<String>,
    /// Show only the usage of this license.
    #[arg(long)]
    pub license: Option<String>,
    /// Show only usage that happened at or after this time: a date in UTC, or a full hour such as
    /// 2026-12-20T05:00:00Z. Below cluster version 3, usage counts when its report arrives.
    #[arg(long, value_name = "TIME")]
    pub from: Option<String>,
    /// Show only usage that happened before this time.
    #[arg(long, value_name = "TIME")]
    pub to: Option<String>,
    /// The connection to the admin API.
    #[command(flatten)]
    pub admin: ConnectionArgs,
}

/// Options of `accounts`.
#[derive(Debug, Args)]
pub struct AccountsArgs {
    /// Show only the accounts of this customer.
    #[arg(long)]
    pub customer: Option<String>,
    /// Show only accounts with outstanding units, largest first.
    #[arg(long)]
    pub out: bool,
    /// Show only accounts with units that were lost in a crash. `write-off --lost` frees those.
    #[arg(long)]
    pub lost: bool,
    /// The connection to the admin API.
    #[command(flatten)]
    pub admin: ConnectionArgs,
}

/// Options of `write-off`.
#[derive(Debug, Args)]
pub struct WriteOffArgs {
    /// The account's name as `accounts` prints it, such as live/acme/-/customer/calls/open.
    #[arg(required_unless_present = "lost")]
    pub account: Option<String>,
    /// The number of units to write off. The command fails if fewer are outstanding, or if an edge
    /// or issuer may still hold some of them.
    #[arg(long, required_unless_present = "lost")]
    pub units: Option<u64>,
    /// Write off all units that `accounts` shows as lost, in every account.
    #[arg(long, conflicts_with_all = ["account", "units"])]
    pub lost: bool,
    /// With --lost, write off only the units of this customer.
    #[arg(long, conflicts_with_all = ["account", "units"])]
    pub customer: Option<String>,
    /// The reason, idempotency key and base revision.
    #[command(flatten)]
    pub change: ChangeArgs,
    /// The connection to the admin API. Without --lost, the account's issuer must be among the addresses.
    #[command(flatten)]
    pub admin: ConnectionArgs,
}

/// The subcommands of `audit`.
#[derive(Debug, Subcommand)]
pub enum Audit {
    /// Show the most recent changes, with the newest last.
    List {
        /// The number of entries to show.
        #[arg(long, default_value_t = 20, value_parser = clap::value_parser!(u64).range(1..))]
        limit: u64,
        /// The connection to the admin API.
        #[command(flatten)]
        admin: ConnectionArgs,
    },
    /// Export the whole log to a file, and print an anchor for `audit verify`.
    ///
    /// The file has one entry per line. The anchor is the number and hash of the newest entry.
    Export {
        /// The file to write. An existing file is replaced only when the export is complete.
        #[arg(long)]
        file: PathBuf,
        /// The connection to the admin API.
        #[command(flatten)]
        admin: ConnectionArgs,
    },
    /// Verify that no entry was altered, removed or reordered, and print an anchor.
    ///
    /// The anchor is the number and hash of the newest entry. Without --file, the log of every node
    /// in --addr is verified.
    Verify {
        /// Verify a file written by `audit export`, without contacting a cluster.
        #[arg(long)]
        file: Option<PathBuf>,
        /// An anchor (NUMBER:HASH) that you saved earlier. The log must still contain that entry.
        #[arg(long)]
        anchor: Option<crate::cli::audit_file::Anchor>,
        /// A file of lines that `audit checkpoint` printed. The log must match every one of them.
        #[arg(long, value_name = "FILE", requires_all = ["file", "public_key"])]
        checkpoints: Option<PathBuf>,
        /// The key that must have signed the checkpoints, as `audit public-key` printed it.
        #[arg(long, value_name = "HEX", requires = "checkpoints")]
        public_key: Option<String>,
        /// The connection to the admin API. Every address is queried, unless a file is given.
        #[command(flatten)]
        admin: ConnectionArgs,
    },
    /// Print a signed checkpoint of the log as one line of JSON.
    ///
    /// Append it regularly to a file outside the cluster. `audit verify --checkpoints` then shows
    /// that the log was neither rewritten nor cut short since.
    Checkpoint(ConnectionArgs),
    /// Print the public key that verifies this cluster's checkpoints.
    PublicKey(ConnectionArgs),
    /// Export an access review: every admin token, and every certificate that has been used.
    Access(super::AccessReviewArgs),
}
