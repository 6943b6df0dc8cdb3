//! Defines the commands, their options and their help texts.
//!
//! Clap prints the doc comments of commands and options as `--help`, so they are written for users.

mod access;
mod backup;
mod billing;
mod catalog;
mod chaos;
mod cluster;
mod connection;
mod delivery;
mod deploy;
mod duration;
mod explain;
mod ledger;
mod limit;
mod resources;
mod seat;
mod statement;
mod traffic;

pub use access::{
    AccessReviewArgs, Approval, Decide, NewTokenArgs, PolicyArgs, ReviewFormat, TokenCommand,
};
pub use backup::{BackupCommand, BackupFile};
pub use billing::{CreditCommand, Events};
pub use catalog::{
    ApplyArgs, DateOrder, Export, ImportCommand, KeyCommand, KeyFileOptions, KeyImport, KeysArgs,
};
pub use chaos::Chaos;
pub use cluster::{
    Certs, CertsArgs, CertsCommand, ClusterCommand, Config, DAYS_MAX, Demo, NewNode, NodeCommand,
    ServerArgs, StatusArgs,
};
pub use connection::{Admin, ChangeArgs, ConnectionArgs};
pub use delivery::{
    DestinationChangeArgs, DestinationCommand, SelectionArgs, SinkCommand, SinkSettings,
    WebhookCommand, WebhookSettings,
};
pub use deploy::{
    ClusterInit, ConfigCheck, ConfigCommand, Deploy, ExitCodes, NodeInit, ProcessKind,
    StandaloneArgs,
};
pub use duration::Overlap;
pub use explain::Explain;
pub use ledger::{AccountsArgs, Audit, UsageArgs, WriteOffArgs};
pub use limit::{IdentifierArgs, LimitCommand};
pub use resources::{
    CustomerCommand, CustomerFields, LicenseCommand, LicenseFields, PlanCommand, PlanFields,
    ResourceChange, ResourceId, SignupArgs,
};
pub use seat::{SeatChangeArgs, SeatCommand};
pub use statement::{
    BillingSettingsArgs, RecordFormat, StatementArgs, StatementCommand, UsageCommand, UsageExport,
    UsageImport,
};
pub use traffic::{BacktestArgs, Replay, Speed};

use crate::cli::output::OutputFormat;
use clap::{ColorChoice, Parser, Subcommand};
use clap_complete::Shell;

/// The licensing gate for API products. It checks requests from memory, against quotas that a crash
/// cannot over-issue.
#[derive(Debug, Parser)]
#[command(
    name = "tollgate",
    version,
    max_term_width = 100,
    arg_required_else_help = true,
    after_help = crate::cli::output::AFTER_HELP
)]
pub struct Cli {
    /// The format in which results are printed.
    #[arg(long, global = true, value_enum, default_value = "table")]
    pub output: OutputFormat,
    /// When to use color in help and logs. `auto` uses it on a terminal, unless NO_COLOR is set.
    #[arg(long, global = true, value_enum, default_value = "auto")]
    pub color: ColorChoice,
    /// The command to run.
    #[command(subcommand)]
    pub command: CliCommand,
}

/// The top-level commands.
#[derive(Debug, Subcommand)]
pub enum CliCommand {
    /// Guard an API on this machine, with one node, one edge and a reverse proxy in one process.
    ///
    /// It prints a key and some commands to try, and keeps its data across restarts. Other commands
    /// that you run in the same directory find it without flags.
    Dev(crate::commands::dev::Dev),
    /// Write a commented starter catalog with a free plan and a paid plan.
    Init(crate::commands::init::Init),
    /// Run a local cluster under load, kill two nodes, and verify the usage counts.
    ///
    /// The demo starts three nodes and two edges, replays a real access log through them, and
    /// compares what clients were told with the ledger.
    Demo(Demo),
    /// Run one node and one edge in one process, for production on a single server.
    ///
    /// `cluster init --standalone` writes its files. It can grow into a cluster while it runs. See
    /// docs/operations/standalone.md.
    Standalone(StandaloneArgs),
    /// Run a node of a cluster.
    Server(ServerArgs),
    /// Run an edge, which answers POST /v1/check from memory.
    Edge(Config),
    /// Generate a cluster's CA, certificates and pepper, or revoke a certificate.
    ///
    /// The pepper is the secret with which nodes hash API keys.
    Certs(CertsArgs),
    /// Create or update the routes, plans, customers, licenses and keys in a catalog file.
    ///
    /// Records that the file does not mention are left as they are, except that a file with
    /// routes replaces all routes. The command prints the diff
    /// first and then applies exactly that diff. If the catalog changes in between, the file is
    /// compared again. The file format is described in docs/reference/catalog-file.md.
    Apply(ApplyArgs),
    /// Print the catalog as a file that `apply` accepts.
    ///
    /// Applying the exported file changes nothing. With `--output json` the file is JSON, which
    /// `apply` reads if the file name ends in `.json`.
    Export(Export),
    /// Convert another description of an API into a catalog file.
    Import {
        /// The subcommand to run.
        #[command(subcommand)]
        command: ImportCommand,
    },
    /// Create a customer with a license and a key, all in one change.
    ///
    /// The key's secret is shown only once.
    Signup(SignupArgs),
    /// Create, show, list or update customers.
    Customer {
        /// The subcommand to run.
        #[command(subcommand)]
        command: CustomerCommand,
    },
    /// Create, show, list or update licenses.
    #[command(alias = "licence")]
    License {
        /// The subcommand to run.
        #[command(subcommand)]
        command: LicenseCommand,
    },
    /// Create, show, list or update plans.
    Plan {
        /// The subcommand to run.
        #[command(subcommand)]
        command: PlanCommand,
    },
    /// Create, rotate, revoke or list API keys.
    Key {
        /// The subcommand to run.
        #[command(subcommand)]
        command: KeyCommand,
    },
    /// Show or reset what an identifier has left in the plain rate limiter.
    Limit {
        /// The subcommand to run.
        #[command(subcommand)]
        command: LimitCommand,
    },
    /// List, assign or release the seats of licenses.
    Seat {
        /// The subcommand to run.
        #[command(subcommand)]
        command: SeatCommand,
    },
    /// Prepare, add, drain, resume or remove a node of a running cluster.
    Node {
        /// The subcommand to run.
        #[command(subcommand)]
        command: NodeCommand,
    },
    /// Show each step of the decision that an edge would make about a request.
    ///
    /// Nothing is counted, and the key is never printed. The exit code is 0 whether the request
    /// would be allowed or refused.
    Explain(Explain),
    /// Write the files of a new cluster, or raise the cluster version after an upgrade.
    Cluster {
        /// The subcommand to run.
        #[command(subcommand)]
        command: ClusterCommand,
    },
    /// Save a backup of the cluster, inspect one, or restore a node from one.
    Backup {
        /// The subcommand to run.
        #[command(subcommand)]
        command: BackupCommand,
    },
    /// The commands that prepare a deployment.
    #[command(flatten)]
    Deploy(Deploy),
    /// Show metered usage, export it, or reconcile it with the statements.
    Usage(UsageArgs),
    /// Show, close or correct the statement of a license for a billing period.
    ///
    /// A statement divides the live usage of each meter into included units, credits, grace and
    /// overage.
    Statement(StatementArgs),
    /// Show quota accounts with their settled units, outstanding units and limits.
    ///
    /// If any account has used credits or overage, the table also shows how the usage divides.
    Accounts(AccountsArgs),
    /// Add or list prepaid credits.
    Credit {
        /// The subcommand to run.
        #[command(subcommand)]
        command: CreditCommand,
    },
    /// Show events: quota thresholds, overage, expiries, and keys that may have leaked.
    Events(Events),
    /// Push usage to a billing system, as CloudEvents or as Stripe's meter events.
    Sink {
        /// The subcommand to run.
        #[command(subcommand)]
        command: SinkCommand,
    },
    /// Send events to your own endpoints, as signed webhooks.
    Webhook {
        /// The subcommand to run.
        #[command(subcommand)]
        command: WebhookCommand,
    },
    /// Release outstanding units that were stranded by the crash of an edge or a node.
    ///
    /// `--lost` writes off everything that `accounts --lost` shows.
    ///
    /// `accounts --out` shows the outstanding units of each account. Only units that no edge or
    /// issuer holds can be written off. A lost edge still counts as holding its units until it
    /// restarts with its journal, or for ten minutes.
    ///
    /// If some of the units were not stranded after all, that many may be admitted beyond the
    /// limit, once. The output and the audit log state the maximum.
    WriteOff(WriteOffArgs),
    /// Create, list or revoke tokens for the admin API and the console.
    Token {
        /// The subcommand to run.
        #[command(subcommand)]
        command: TokenCommand,
    },
    /// Review changes that need a second person's approval, and choose which ones do.
    Change {
        /// The subcommand to run.
        #[command(subcommand)]
        command: Approval,
    },
    /// List, verify or export the audit log of administrative changes.
    Audit {
        /// The subcommand to run.
        #[command(subcommand)]
        command: Audit,
    },
    /// Show the state of the cluster's nodes, slots and edge sessions.
    Status(StatusArgs),
    /// Send the requests of an access log to edges as checks.
    Replay(Replay),
    /// Print a shell completion script.
    ///
    /// For bash, save it as /etc/bash_completion.d/tollgate. For zsh, save it as _tollgate in a
    /// directory on $fpath. For fish, save it as ~/.config/fish/completions/tollgate.fish.
    Completions {
        /// The shell to generate the script for.
        shell: Shell,
    },
    /// Test a plan against an access log, without a cluster.
    ///
    /// The report shows which customers the plan would have refused, when and by which limit, and
    /// how much it would have billed.
    Backtest(BacktestArgs),
    /// Test your own cluster under load while your commands inject faults, and write a report.
    ///
    /// The test creates a plan, customers and test keys of its own, which are never billed. The
    /// faults are real, and affect every user of the cluster. The exit code is 7 if a guarantee
    /// was violated. The hooks file is described in jepsen/README.md.
    Chaos(Chaos),
}
