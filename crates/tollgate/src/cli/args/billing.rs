//! Options of `credit` and `events`.

use super::{ChangeArgs, ConnectionArgs};
use clap::{Args, Subcommand};
use tollgate_core::protocol::credit::{Expiry, ExpiryError};

/// The subcommands of `credit`.
#[derive(Debug, Subcommand)]
pub enum CreditCommand {
    /// Give a license prepaid units, which are spent after its quota and before any overage.
    ///
    /// Credits last across windows. They extend the quota of the license's plan that counts the
    /// meter per customer or per license. If there are several, it is the one with the longest
    /// window.
    Add {
        /// The license that bought the credits.
        #[arg(long)]
        license: String,
        /// The meter that the units count on, such as `requests`.
        #[arg(long)]
        meter: String,
        /// The number of units.
        #[arg(long, value_parser = clap::value_parser!(u64).range(1..))]
        units: u64,
        /// When unused units expire: a duration such as 90d, a date in UTC, or a time such as
        /// 2027-12-31T00:00:00Z. By default they never expire.
        #[arg(long, value_name = "WHEN", value_parser = expiry)]
        expires: Option<String>,
        /// Your id of the purchase, with up to 255 bytes. A license gets one credit for each order,
        /// however often and by whom it is added.
        #[arg(long)]
        order: Option<String>,
        /// The reason, idempotency key and base revision.
        #[command(flatten)]
        change: ChangeArgs,
        /// The connection to the admin API.
        #[command(flatten)]
        admin: ConnectionArgs,
    },
    /// Take back the unspent units of a credit, such as after a refund. This cannot be undone.
    Void {
        /// The credit's number, as `credit list` shows it.
        #[arg(required_unless_present = "order", conflicts_with_all = ["order", "license"])]
        id: Option<u64>,
        /// Void the credit that was added for this order.
        #[arg(long)]
        order: Option<String>,
        /// The license of the order. It is needed only if several licenses have the same order.
        #[arg(long)]
        license: Option<String>,
        /// The reason, idempotency key and base revision.
        #[command(flatten)]
        change: ChangeArgs,
        /// The connection to the admin API.
        #[command(flatten)]
        admin: ConnectionArgs,
    },
    /// List credits, with the units that are spent, held for leases, and free.
    List {
        /// Show only the credits of this customer.
        #[arg(long)]
        customer: Option<String>,
        /// Show only the credits of this license.
        #[arg(long)]
        license: Option<String>,
        /// Show only the credits of this order.
        #[arg(long)]
        order: Option<String>,
        /// The connection to the admin API.
        #[command(flatten)]
        admin: ConnectionArgs,
    },
}

/// Checks `--expires`, which is sent to the node as it was typed.
fn expiry(text: &str) -> Result<String, ExpiryError> {
    text.parse::<Expiry>().map(|_| text.to_owned())
}

/// Options of `events`.
#[derive(Debug, Args)]
pub struct Events {
    /// Show only the events after this number, such as the last one that you have seen.
    #[arg(long, value_name = "NUMBER")]
    pub after: Option<u64>,
    /// Show only the events of this customer.
    #[arg(long)]
    pub customer: Option<String>,
    /// The connection to the admin API.
    #[command(flatten)]
    pub admin: ConnectionArgs,
}
