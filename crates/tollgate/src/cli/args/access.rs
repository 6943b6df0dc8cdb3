//! Options of the commands that control access to the admin API.

use super::{ChangeArgs, ConnectionArgs};
use crate::cli::host::HostPort;
use clap::{Args, Subcommand};
use std::path::PathBuf;
use std::time::Duration;
use tollgate_wire::identity::Role;

/// The subcommands of `token`.
#[derive(Debug, Subcommand)]
pub enum TokenCommand {
    /// Create a token and print it. It is shown only once.
    ///
    /// The token belongs to the person who creates it. An admin may create tokens of any role, and
    /// everybody else tokens of their own role.
    Create(NewTokenArgs),
    /// List the tokens, without their secrets.
    List {
        /// Also show tokens that have expired or were revoked.
        #[arg(long)]
        all: bool,
        /// The connection to the admin API.
        #[command(flatten)]
        admin: ConnectionArgs,
    },
    /// Revoke a token, and every token that was created with it.
    Revoke {
        /// The token's id, as `token list` shows it.
        id: String,
        /// The reason, idempotency key and base revision.
        #[command(flatten)]
        change: ChangeArgs,
        /// The connection to the admin API.
        #[command(flatten)]
        admin: ConnectionArgs,
    },
}

/// Options of `token create`. Here `--role` is the role of the new token, so the command has
/// connection options of its own.
#[derive(Debug, Args)]
pub struct NewTokenArgs {
    /// What the token is for, such as ci.
    #[arg(long)]
    pub name: String,
    /// The role of the new token.
    #[arg(long, value_parser = ["admin", "operator", "billing", "support", "viewer"])]
    pub role: String,
    /// The person to whom you hand the token, by the name in their certificate if they have one. They
    /// cannot approve what the token requests.
    #[arg(long, value_name = "NAME")]
    pub holder: Option<String>,
    /// How long the token is valid, up to 366d.
    #[arg(long, default_value = "30d", value_name = "DURATION", value_parser = tollgate_core::base::duration::parse)]
    pub expires: Duration,
    /// The reason for the audit log. By default it says what the token is for.
    #[arg(long)]
    pub reason: Option<String>,
    /// A key that makes the command safe to retry: at most one token is created per key.
    #[arg(long)]
    pub idempotency_key: Option<String>,
    /// The admin addresses of the nodes (host:port), which are tried in order until one responds.
    /// The default is the `tollgate dev` that runs in this directory.
    #[arg(long, env = "TOLLGATE_ADDR", value_delimiter = ',')]
    pub addr: Vec<HostPort>,
    /// The directory that contains ca.pem, ROLE-NAME.pem and ROLE-NAME.key. Required with --addr.
    #[arg(long, env = "TOLLGATE_TLS_DIR")]
    pub tls_dir: Option<PathBuf>,
    /// The NAME of the client certificate to use.
    #[arg(long, env = "TOLLGATE_ADMIN", default_value = "admin")]
    pub admin: String,
    /// The ROLE of the client certificate, which other commands take as --role.
    #[arg(long, env = "TOLLGATE_ROLE", default_value = "admin")]
    pub certificate_role: Role,
    /// A file with an existing admin token to use instead of a client certificate.
    #[arg(long, env = "TOLLGATE_TOKEN_FILE", value_name = "FILE")]
    pub token_file: Option<PathBuf>,
}

impl NewTokenArgs {
    /// The connection to the admin API.
    #[must_use]
    pub fn reach(&self) -> ConnectionArgs {
        ConnectionArgs {
            addr: self.addr.clone(),
            tls_dir: self.tls_dir.clone(),
            admin: self.admin.clone(),
            role: self.certificate_role,
            token_file: self.token_file.clone(),
        }
    }
}

/// The subcommands of `change`.
#[derive(Debug, Subcommand)]
pub enum Approval {
    /// List the changes that wait for approval, newest first.
    List {
        /// Also show those that were decided or have expired.
        #[arg(long)]
        all: bool,
        /// The connection to the admin API.
        #[command(flatten)]
        admin: ConnectionArgs,
    },
    /// Show a change request with its diff.
    Show {
        /// The number of the change request.
        id: u64,
        /// The connection to the admin API.
        #[command(flatten)]
        admin: ConnectionArgs,
    },
    /// Approve another person's change, which applies it.
    ///
    /// The command fails if the diff would now differ from the one that `change show` prints.
    Approve(Decide),
    /// Reject a change, or withdraw your own.
    Reject(Decide),
    /// Show or set the kinds of resource whose changes need approval.
    ///
    /// While any kind needs approval, changing the policy does too. Make sure that two people have
    /// admin certificates before you set one.
    Policy(PolicyArgs),
}

/// Options of `change approve` and `change reject`.
#[derive(Debug, Args)]
pub struct Decide {
    /// The number of the change request.
    pub id: u64,
    /// The reason, idempotency key and base revision.
    #[command(flatten)]
    pub change: ChangeArgs,
    /// The connection to the admin API.
    #[command(flatten)]
    pub admin: ConnectionArgs,
}

/// Options of `change policy`.
#[derive(Debug, Args)]
pub struct PolicyArgs {
    /// Replace the policy with these kinds, separated by commas: plans, routes, customers, licenses,
    /// keys, identity_providers, seats, credits, write_offs, billing, delivery and tokens.
    #[arg(
        long,
        value_name = "KINDS",
        value_delimiter = ',',
        group = "new",
        requires = "reason"
    )]
    pub require: Vec<String>,
    /// Turn approvals off.
    #[arg(long, group = "new", requires = "reason")]
    pub off: bool,
    /// The reason for the change, which is recorded in the audit log.
    #[arg(long, requires = "new")]
    pub reason: Option<String>,
    /// A key that makes the command safe to retry.
    #[arg(long, requires = "new")]
    pub idempotency_key: Option<String>,
    /// The connection to the admin API.
    #[command(flatten)]
    pub admin: ConnectionArgs,
}

/// Options of `audit access`.
#[derive(Debug, Args)]
pub struct AccessReviewArgs {
    /// Print the review as a file of this format instead of a table.
    #[arg(long, value_enum)]
    pub format: Option<ReviewFormat>,
    /// The connection to the admin API.
    #[command(flatten)]
    pub admin: ConnectionArgs,
}

/// The file formats of an access review.
#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub enum ReviewFormat {
    /// One row for each certificate and token. A spreadsheet runs no cell as a formula.
    Csv,
    /// One JSON object, which also has the approval policy.
    Json,
}
