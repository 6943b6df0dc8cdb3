//! Options of `seat`.

use super::{ChangeArgs, ConnectionArgs};
use clap::{Args, Subcommand};

/// The subcommands of `seat`.
#[derive(Debug, Subcommand)]
pub enum SeatCommand {
    /// List the seats that are taken.
    List {
        /// List only the seats of this customer.
        #[arg(long)]
        customer: Option<String>,
        /// List only the seats of this license.
        #[arg(long, alias = "licence")]
        license: Option<String>,
        /// The connection to the admin API.
        #[command(flatten)]
        admin: ConnectionArgs,
    },
    /// Give a user a seat. It is kept until you release it, even if the plan's seats float.
    Assign(SeatChangeArgs),
    /// Free a user's seat. Connected edges stop honouring it within a second.
    ///
    /// This does not lock the user out. Their next request claims a seat again if one is free.
    Release(SeatChangeArgs),
}

/// Options of `seat assign` and `seat release`.
#[derive(Debug, Args)]
pub struct SeatChangeArgs {
    /// The user, as your application names it in checks or as `seat list` shows it.
    pub user: String,
    /// The license that the seat belongs to.
    #[arg(long, alias = "licence")]
    pub license: String,
    /// The seat's environment: live or test.
    #[arg(long, default_value = "live")]
    pub environment: String,
    /// The reason, idempotency key and base revision.
    #[command(flatten)]
    pub change: ChangeArgs,
    /// The connection to the admin API.
    #[command(flatten)]
    pub admin: ConnectionArgs,
}
