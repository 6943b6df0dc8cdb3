//! Options of `statement`, and of the subcommands of `usage`.

use super::{ChangeArgs, ConnectionArgs, Overlap};
use clap::{Args, Subcommand, ValueEnum};
use std::path::PathBuf;

/// Options of `statement`. Without a subcommand, it does what `statement show` does.
#[derive(Debug, Args)]
#[command(args_conflicts_with_subcommands = true, subcommand_negates_reqs = true)]
pub struct StatementArgs {
    /// The subcommand to run.
    #[command(subcommand)]
    pub command: Option<StatementCommand>,
    /// The license whose statement is shown.
    #[arg(long, required = true)]
    pub license: Option<String>,
    /// The month in which the period begins, such as 2027-01, or `current`.
    #[arg(long, default_value = "current")]
    pub period: String,
    /// The connection to the admin API.
    #[command(flatten)]
    pub admin: ConnectionArgs,
}

impl StatementArgs {
    pub(crate) fn is_list(&self) -> bool {
        matches!(self.command, Some(StatementCommand::List { .. }))
    }
}

/// The subcommands of `statement`.
#[derive(Debug, Subcommand)]
pub enum StatementCommand {
    /// Show the statement of a license for one period, or its draft if the period is open.
    Show {
        /// The license.
        #[arg(long)]
        license: String,
        /// The month in which the period begins, such as 2027-01, or `current`.
        #[arg(long, default_value = "current")]
        period: String,
        /// The connection to the admin API.
        #[command(flatten)]
        admin: ConnectionArgs,
    },
    /// List the statements of all periods that have had usage or adjustments.
    List {
        /// Show only the statements of this customer.
        #[arg(long)]
        customer: Option<String>,
        /// Show only the statements of this license.
        #[arg(long)]
        license: Option<String>,
        /// Show only the statements of this period, such as 2027-01.
        #[arg(long)]
        period: Option<String>,
        /// Also show the licenses that could be used in the period and had no usage.
        #[arg(long, requires = "period")]
        include_empty: bool,
        /// Add these entries of each customer's metadata, such as `stripe_customer,email`. This needs
        /// `--output csv` or `--output json`.
        #[arg(long, value_name = "KEYS", value_delimiter = ',')]
        metadata: Vec<String>,
        /// The connection to the admin API.
        #[command(flatten)]
        admin: ConnectionArgs,
    },
    /// Close a period early, such as for a final invoice. This cannot be undone.
    ///
    /// Periods close by themselves after their grace time. Usage of a closed period that is reported
    /// later becomes an adjustment on the next statement.
    Close {
        /// The license.
        #[arg(long)]
        license: String,
        /// The month in which the period begins, such as 2027-01, or `current`.
        #[arg(long)]
        period: String,
        /// The reason, idempotency key and base revision.
        #[command(flatten)]
        change: ChangeArgs,
        /// The connection to the admin API.
        #[command(flatten)]
        admin: ConnectionArgs,
    },
    /// Correct a period with an adjustment, whose reason the statement shows.
    ///
    /// A closed statement never changes, so the next open statement bills its adjustments. Quotas
    /// and credit balances are not affected.
    Adjust {
        /// The license.
        #[arg(long)]
        license: String,
        /// The month in which the period begins, such as 2027-01, or `current`.
        #[arg(long)]
        period: String,
        /// The meter, such as `requests`.
        #[arg(long)]
        meter: String,
        /// The units to add, or a negative number to take units off.
        #[arg(long, allow_negative_numbers = true)]
        units: i64,
        /// The part of the usage that is corrected.
        #[arg(long, default_value = "overage", value_parser = ["included", "credits", "grace", "overage"])]
        part: String,
        /// The reason, idempotency key and base revision.
        #[command(flatten)]
        change: ChangeArgs,
        /// The connection to the admin API.
        #[command(flatten)]
        admin: ConnectionArgs,
    },
    /// Show or change the grace time of periods and the retention of statements.
    Settings(BillingSettingsArgs),
}

/// Options of `statement settings`.
#[derive(Debug, Args)]
pub struct BillingSettingsArgs {
    /// How long a period stays open after its end, from 1m to 30d.
    #[arg(long, value_name = "DURATION", requires = "reason")]
    pub grace: Option<Overlap>,
    /// How many days statements and usage records are kept, at least 90. Older ones are deleted
    /// permanently.
    #[arg(long, value_name = "DAYS", requires = "reason")]
    pub retention_days: Option<u64>,
    /// The reason for a change, which is recorded in the audit log.
    #[arg(long)]
    pub reason: Option<String>,
    /// A key that makes the command safe to retry. By default a random key is generated.
    #[arg(long, requires = "reason")]
    pub idempotency_key: Option<String>,
    /// The connection to the admin API.
    #[command(flatten)]
    pub admin: ConnectionArgs,
}

/// The subcommands of `usage`.
#[derive(Debug, Subcommand)]
pub enum UsageCommand {
    /// Export usage records, each with an id that is the same in every export.
    ///
    /// Usage becomes a record shortly after the end of the hour in which the cluster received it.
    /// Run `usage seal` first to include the present hour.
    Export(UsageExport),
    /// Bill the usage that an edge has set aside in a file named JOURNAL.lost-SESSION.
    ///
    /// Usage that the cluster has already counted is left out, so the command can be repeated.
    Import(UsageImport),
    /// Turn all usage that has been received into records now.
    Seal {
        /// The reason, idempotency key and base revision.
        #[command(flatten)]
        change: ChangeArgs,
        /// The connection to the admin API.
        #[command(flatten)]
        admin: ConnectionArgs,
    },
    /// Verify that the statements, the exported records and the ledger agree.
    ///
    /// It also compares each closed statement with its hash in the audit log. It changes nothing and
    /// can run under load. The exit code is 1 if anything differs.
    Reconcile {
        /// Verify only this license.
        #[arg(long)]
        license: Option<String>,
        /// The connection to the admin API.
        #[command(flatten)]
        admin: ConnectionArgs,
    },
}

/// Options of `usage import`.
#[derive(Debug, Args)]
pub struct UsageImport {
    /// The file.
    pub file: std::path::PathBuf,
    /// The reason for the import, which is recorded in the audit log.
    #[arg(long)]
    pub reason: String,
    /// Show what would be billed, and change nothing.
    #[arg(long)]
    pub dry_run: bool,
    /// Bill the usage even if the cluster cannot tell whether the edge had reported it.
    #[arg(long)]
    pub unverified: bool,
    /// Leave out the usage of licenses and meters that the catalog lacks, permanently.
    #[arg(long)]
    pub skip_unknown: bool,
    /// The connection to the admin API.
    #[command(flatten)]
    pub admin: ConnectionArgs,
}

/// Options of `usage export`.
#[derive(Debug, Args)]
pub struct UsageExport {
    /// The format of the records. `--output` has no effect on it.
    #[arg(long, value_enum, default_value = "csv")]
    pub format: RecordFormat,
    /// Add the plan, the status and the four parts of each record to the CSV. The other formats always
    /// have them.
    #[arg(long)]
    pub segments: bool,
    /// Write to this file instead of standard output. An existing file is replaced only when the
    /// export is complete.
    #[arg(long)]
    pub file: Option<PathBuf>,
    /// Export only the usage of this customer.
    #[arg(long)]
    pub customer: Option<String>,
    /// Export only the usage of this license.
    #[arg(long)]
    pub license: Option<String>,
    /// Export only the usage that the statements of this period bill, such as 2027-01.
    #[arg(long, value_name = "PERIOD")]
    pub statement: Option<String>,
    /// Export only usage that happened at or after this time: a date in UTC, or a full hour such as
    /// 2026-12-20T05:00:00Z.
    #[arg(long, value_name = "TIME")]
    pub from: Option<String>,
    /// Export only usage that happened before this time.
    #[arg(long, value_name = "TIME")]
    pub to: Option<String>,
    /// Export only the records after this number, such as the last one of the previous export.
    #[arg(long, value_name = "NUMBER")]
    pub after: Option<u64>,
    /// The keys whose usage is exported. The usage of test keys is never billed.
    #[arg(long, default_value = "live", value_parser = ["live", "test", "all"])]
    pub environment: String,
    /// The connection to the admin API.
    #[command(flatten)]
    pub admin: ConnectionArgs,
}

/// The format of exported usage records.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum RecordFormat {
    /// Comma-separated values with a header row.
    Csv,
    /// One JSON object on each line.
    Ndjson,
    /// One CloudEvent in JSON on each line.
    Cloudevents,
}
