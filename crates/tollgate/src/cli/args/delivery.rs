//! Options of `sink` and `webhook`.

use super::{ChangeArgs, ConnectionArgs, Overlap};
use clap::{Args, Subcommand};
use std::path::PathBuf;

/// The subcommands of `sink`.
#[derive(Debug, Subcommand)]
pub enum SinkCommand {
    /// Start pushing usage to a billing system. The usage of test keys is never pushed.
    Create {
        /// The URL that records are posted to.
        #[arg(long)]
        url: String,
        /// The format that the receiver expects.
        #[arg(long, value_parser = ["cloudevents", "stripe"])]
        format: String,
        /// Start with the next record that is sealed, or with the oldest one that is kept.
        #[arg(long, value_parser = ["now", "oldest"], default_value = "now")]
        from: String,
        /// Create the sink without sending anything yet.
        #[arg(long)]
        paused: bool,
        /// The other settings.
        #[command(flatten)]
        settings: SinkSettings,
    },
    /// Change the settings that are named, and keep the others.
    Update {
        /// A new URL. If the sink has a secret, it must be given again.
        #[arg(long)]
        url: Option<String>,
        /// Send the usage of all meters again, after --meters had narrowed them.
        #[arg(long, conflicts_with = "meters")]
        all_meters: bool,
        /// The other settings.
        #[command(flatten)]
        settings: SinkSettings,
    },
    /// The subcommands that webhooks have too.
    #[command(flatten)]
    Common(DestinationCommand),
}

/// The options of both `sink create` and `sink update`.
#[derive(Debug, Args)]
pub struct SinkSettings {
    /// The sink's id.
    pub id: String,
    /// A file that holds the bearer token or Stripe key, or - for standard input.
    #[arg(long, value_name = "FILE")]
    pub secret_file: Option<PathBuf>,
    /// Send only the usage of these meters.
    #[arg(long, value_delimiter = ',')]
    pub meters: Option<Vec<String>>,
    /// Which units to send. `billable` is the included units and the overage, without credits and
    /// grace. A new sink has `billable` for Stripe, and otherwise `all`. Choose `overage` for Stripe if
    /// your plans bill overage.
    #[arg(long, value_parser = ["billable", "overage", "all"])]
    pub send: Option<String>,
    /// CloudEvents: the most events in one request, from 1 to 500. A new sink has 100.
    #[arg(long)]
    pub batch_size: Option<u32>,
    /// Stripe: the field of a customer's metadata that holds its Stripe id. A new sink has
    /// stripe_customer_id.
    #[arg(long, value_name = "FIELD")]
    pub customer_field: Option<String>,
    /// Stripe: the event names of meters. A meter that is not listed is sent under its own id.
    #[arg(long, value_name = "METER=NAME", value_delimiter = ',', value_parser = pair)]
    pub event_names: Option<Vec<(String, String)>>,
    /// Stripe: the event names for late or corrected overage, which a free tier must not absorb. Only
    /// `--send billable` needs them.
    #[arg(long, value_name = "METER=NAME", value_delimiter = ',', value_parser = pair)]
    pub adjustment_names: Option<Vec<(String, String)>>,
    /// Stripe: your account's grace period for finalizing invoices, up to 72h. A new sink has 1h.
    #[arg(long, value_name = "DURATION")]
    pub invoice_grace: Option<Overlap>,
    /// Stripe: skip the usage of customers without a Stripe id, instead of listing it as rejected.
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true)]
    #[arg(default_missing_value = "true")]
    pub skip_unmapped: Option<bool>,
    /// The reason, idempotency key and base revision.
    #[command(flatten)]
    pub change: ChangeArgs,
    /// The connection to the admin API.
    #[command(flatten)]
    pub admin: ConnectionArgs,
}

fn pair(text: &str) -> Result<(String, String), &'static str> {
    let (meter, name) = text
        .split_once('=')
        .ok_or("expected METER=NAME, such as requests=api_calls")?;
    Ok((meter.to_owned(), name.to_owned()))
}

/// The subcommands of `webhook`.
#[derive(Debug, Subcommand)]
pub enum WebhookCommand {
    /// Start sending events to an endpoint, and print the secret that they are signed with.
    Create {
        /// The URL that events are posted to.
        #[arg(long)]
        url: String,
        /// Create the webhook without sending anything yet.
        #[arg(long)]
        paused: bool,
        /// The other settings.
        #[command(flatten)]
        settings: WebhookSettings,
    },
    /// Change the settings that are named, and keep the others.
    Update {
        /// A new URL.
        #[arg(long)]
        url: Option<String>,
        /// Send all types of events again, after --events had narrowed them.
        #[arg(long, conflicts_with = "events")]
        all_events: bool,
        /// Generate and print a new secret. The previous one also signs for another 24 hours.
        #[arg(long, conflicts_with = "secret_file")]
        rotate_secret: bool,
        /// The other settings.
        #[command(flatten)]
        settings: WebhookSettings,
    },
    /// The subcommands that sinks have too.
    #[command(flatten)]
    Common(DestinationCommand),
}

/// The options of both `webhook create` and `webhook update`.
#[derive(Debug, Args)]
pub struct WebhookSettings {
    /// The webhook's id.
    pub id: String,
    /// Send only these types of events, such as quota_threshold,overage_started.
    #[arg(long, value_delimiter = ',')]
    pub events: Option<Vec<String>>,
    /// A file that holds your own signing secret, or - for standard input. The secret is whsec_
    /// followed by 24 to 64 bytes in Base64.
    #[arg(long, value_name = "FILE")]
    pub secret_file: Option<PathBuf>,
    /// The reason, idempotency key and base revision.
    #[command(flatten)]
    pub change: ChangeArgs,
    /// The connection to the admin API.
    #[command(flatten)]
    pub admin: ConnectionArgs,
}

/// The subcommands that `sink` and `webhook` have in common.
#[derive(Debug, Subcommand)]
pub enum DestinationCommand {
    /// List them, with their lag and their last errors.
    List {
        /// The connection to the admin API.
        #[command(flatten)]
        admin: ConnectionArgs,
    },
    /// Show the settings and the progress of one.
    Get {
        /// Its id.
        id: String,
        /// The connection to the admin API.
        #[command(flatten)]
        admin: ConnectionArgs,
    },
    /// Stop sending. What is not delivered is kept.
    Pause(DestinationChangeArgs),
    /// Continue sending from where it was paused.
    Resume(DestinationChangeArgs),
    /// Delete one. What it has not received yet is never sent.
    Delete(DestinationChangeArgs),
    /// List what was rejected and set aside, with the reasons.
    Rejected {
        /// The id of the sink or webhook.
        id: String,
        /// The connection to the admin API.
        #[command(flatten)]
        admin: ConnectionArgs,
    },
    /// Send again what was rejected.
    Retry(SelectionArgs),
    /// Give up on what was rejected. The audit log records the numbers.
    Discard(SelectionArgs),
}

/// The options of a change that needs nothing but an id.
#[derive(Debug, Args)]
pub struct DestinationChangeArgs {
    /// The id of the sink or webhook.
    pub id: String,
    /// The reason, idempotency key and base revision.
    #[command(flatten)]
    pub change: ChangeArgs,
    /// The connection to the admin API.
    #[command(flatten)]
    pub admin: ConnectionArgs,
}

/// The options of `retry` and `discard`.
#[derive(Debug, Args)]
pub struct SelectionArgs {
    /// The sink or webhook.
    #[command(flatten)]
    pub destination: DestinationChangeArgs,
    /// The numbers that `rejected` shows.
    #[arg(long, value_delimiter = ',', required_unless_present = "all")]
    pub numbers: Option<Vec<u64>>,
    /// Select everything that was rejected.
    #[arg(long, conflicts_with = "numbers")]
    pub all: bool,
}
