//! Options of the commands that manage the catalog: `apply`, `export`, `import` and `key`.

use super::{ChangeArgs, ConnectionArgs, Overlap};
use clap::{Args, Subcommand};
use std::path::PathBuf;

/// Options of `apply`.
#[derive(Debug, Args)]
#[command(mut_arg("reason", |reason| reason
    .required(false)
    .required_unless_present("dry_run")
    .default_value_if("dry_run", "true", "a dry run")))]
pub struct ApplyArgs {
    /// The catalog file. It is read as JSON if its name ends in .json, and as TOML otherwise.
    #[arg(long, short = 'f')]
    pub file: PathBuf,
    /// Print the diff without applying it. This needs no --reason.
    #[arg(long)]
    pub dry_run: bool,
    /// The reason, idempotency key and base revision.
    #[command(flatten)]
    pub change: ChangeArgs,
    /// The connection to the admin API.
    #[command(flatten)]
    pub admin: ConnectionArgs,
}

/// Options of `export`.
#[derive(Debug, Args)]
pub struct Export {
    /// Print a file that can be applied to an empty cluster.
    ///
    /// It leaves out the keys that have secrets, which cannot be exported. A plan version that a
    /// license is pinned to becomes a plan of its own, such as pro.v2.
    #[arg(long)]
    pub for_new_cluster: bool,
    /// Do not start again if the catalog changes while it is read.
    ///
    /// Use this for a large catalog that changes all the time. The file can still be applied, but its
    /// records may be from different revisions.
    #[arg(long)]
    pub allow_changes: bool,
    /// The connection to the admin API.
    #[command(flatten)]
    pub admin: ConnectionArgs,
}

/// The subcommands of `import`.
#[derive(Debug, Subcommand)]
pub enum ImportCommand {
    /// Print the routes and scopes of an OpenAPI 3 or Swagger 2.0 document as a catalog file.
    ///
    /// Each operation becomes a route. The file also has a plan with all scopes, so that it can be
    /// applied as it is. Comments at its top say what could not be expressed exactly.
    Openapi {
        /// The document, in YAML or JSON.
        file: PathBuf,
        /// The path that precedes every route, such as /v1, or / for none. By default it is the
        /// path of the first entry of `servers`, or Swagger's `basePath`.
        #[arg(long)]
        base_path: Option<String>,
    },
    /// Print the files of envoyproxy/ratelimit as a catalog file. Each domain becomes a namespace.
    ///
    /// A field whose effect cannot be kept is refused by its name.
    Envoy {
        /// The files, in YAML.
        #[arg(required = true)]
        files: Vec<PathBuf>,
        /// Join the files of one domain, as `MERGE_DOMAIN_CONFIG` does.
        #[arg(long)]
        merge: bool,
    },
}

/// The subcommands of `key`.
#[derive(Debug, Subcommand)]
pub enum KeyCommand {
    /// Create a key. Its secret is shown only once.
    Create {
        /// The license that the key belongs to.
        #[arg(long, alias = "licence")]
        license: String,
        /// The key's environment: live or test.
        #[arg(long, default_value = "live")]
        environment: String,
        /// Give the key only these of its plan's scopes, separated by commas.
        #[arg(long, value_delimiter = ',')]
        scopes: Vec<String>,
        /// When the key expires: a duration such as 90d, a date, or a time such as
        /// 2027-12-31T18:00:00Z.
        #[arg(long)]
        expires: Option<String>,
        /// Accept the key only from these addresses or networks, separated by commas.
        #[arg(long, value_delimiter = ',')]
        allow_ip: Vec<String>,
        /// Create a shared secret for signed requests instead of a bearer key. The only algorithm is
        /// hmac-sha256.
        #[arg(long, value_name = "ALGORITHM")]
        signing: Option<String>,
        /// The reason, idempotency key and base revision.
        #[command(flatten)]
        change: ChangeArgs,
        /// The connection to the admin API.
        #[command(flatten)]
        admin: ConnectionArgs,
    },
    /// Rotate a key with an overlap, so the old secret keeps working for a while.
    ///
    /// The new secret is shown only once. The key keeps its usage counters and limits.
    Rotate {
        /// The key's public id, the whole key, or - to read either from standard input.
        #[arg(value_name = "KEY", allow_hyphen_values = true)]
        id: String,
        /// How long the old secret stays valid, such as 30m, 24h or 7d. The maximum is 366d. With 0
        /// it expires immediately.
        #[arg(long, default_value = "24h")]
        overlap: Overlap,
        /// The reason, idempotency key and base revision.
        #[command(flatten)]
        change: ChangeArgs,
        /// The connection to the admin API.
        #[command(flatten)]
        admin: ConnectionArgs,
    },
    /// Revoke a key permanently. Connected edges refuse it within a second.
    Revoke {
        /// The key's public id, the whole key, or - to read either from standard input.
        #[arg(value_name = "KEY", allow_hyphen_values = true)]
        id: String,
        /// The reason, idempotency key and base revision.
        #[command(flatten)]
        change: ChangeArgs,
        /// The connection to the admin API.
        #[command(flatten)]
        admin: ConnectionArgs,
    },
    /// List keys.
    List {
        /// The filters to apply.
        #[command(flatten)]
        of: KeysArgs,
        /// The connection to the admin API.
        #[command(flatten)]
        admin: ConnectionArgs,
    },
    /// Suspend a key. Edges refuse it as revoked until it is resumed.
    Suspend {
        /// The key's public id, the whole key, or - to read either from standard input.
        #[arg(value_name = "KEY", allow_hyphen_values = true)]
        id: String,
        /// The reason, idempotency key and base revision.
        #[command(flatten)]
        change: ChangeArgs,
        /// The connection to the admin API.
        #[command(flatten)]
        admin: ConnectionArgs,
    },
    /// Let a suspended key work again.
    Resume {
        /// The key's public id, the whole key, or - to read either from standard input.
        #[arg(value_name = "KEY", allow_hyphen_values = true)]
        id: String,
        /// The reason, idempotency key and base revision.
        #[command(flatten)]
        change: ChangeArgs,
        /// The connection to the admin API.
        #[command(flatten)]
        admin: ConnectionArgs,
    },
    /// Import the keys of another system, so that its customers can keep them.
    ///
    /// The whole file is validated before anything changes, and only hashes of the keys are sent.
    /// Keys that were imported before stay as they are, so the command can be repeated.
    Import(KeyImport),
}

/// Options of `key import`.
#[derive(Debug, Args)]
#[command(mut_arg("reason", |reason| reason
    .required(false)
    .required_unless_present("dry_run")
    .default_value_if("dry_run", "true", "a dry run")))]
pub struct KeyImport {
    /// A CSV, JSON or NDJSON file, or - for standard input. Its columns are license, either key or sha256,
    /// and optionally name, scopes and expires.
    pub file: PathBuf,
    /// Validate the file and count its new keys without importing them. This needs no --reason.
    #[arg(long)]
    pub dry_run: bool,
    /// How the file is read.
    #[command(flatten)]
    pub options: KeyFileOptions,
    /// The reason, idempotency key and base revision.
    #[command(flatten)]
    pub change: ChangeArgs,
    /// The connection to the admin API.
    #[command(flatten)]
    pub admin: ConnectionArgs,
}

/// The options of `key import` that say how its file is read.
#[derive(Debug, Clone, Copy, Default, Args)]
pub struct KeyFileOptions {
    /// Accept keys of fewer than 12 characters, although they are easy to guess.
    #[arg(long)]
    pub allow_short_keys: bool,
    /// The order of day, month and year in dates such as 01/02/2027. Without it, a date that can be
    /// read in two ways is an error.
    #[arg(long, value_name = "ORDER")]
    pub date_order: Option<DateOrder>,
}

/// The order of the parts of a date.
#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub enum DateOrder {
    /// Day, month, year.
    Dmy,
    /// Month, day, year.
    Mdy,
    /// Year, month, day.
    Ymd,
}

/// The filters of `key list`.
#[derive(Debug, Args)]
pub struct KeysArgs {
    /// List only the keys of this customer.
    #[arg(long)]
    pub customer: Option<String>,
    /// List only the keys of this license.
    #[arg(long)]
    pub license: Option<String>,
}
