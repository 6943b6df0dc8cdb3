//! Options shared by the commands that use the admin API.

use crate::cli::host::HostPort;
use clap::Args;
use std::net::SocketAddr;
use std::path::PathBuf;
use tollgate_wire::identity::Role;

/// The connection settings of the admin API, with addresses already resolved.
#[derive(Debug, Clone)]
pub struct Admin {
    /// The admin addresses of the nodes, which are tried in order.
    pub addr: Vec<SocketAddr>,
    /// The directory that contains ca.pem, admin-NAME.pem and admin-NAME.key.
    pub tls_dir: PathBuf,
    /// The NAME of the client certificate.
    pub admin: String,
}

/// The options that say how to connect to the admin API.
#[derive(Debug, Args, Clone)]
pub struct ConnectionArgs {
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
    /// The ROLE of the client certificate: admin, viewer, operator or billing.
    #[arg(long, env = "TOLLGATE_ROLE", default_value = "admin")]
    pub role: Role,
    /// A file with an admin token to use instead of a client certificate. The token may also be in
    /// TOLLGATE_TOKEN. --tls-dir then needs only ca.pem.
    #[arg(long, env = "TOLLGATE_TOKEN_FILE", value_name = "FILE")]
    pub token_file: Option<PathBuf>,
}

/// The options of every command that changes the cluster.
#[derive(Debug, Args, Clone)]
pub struct ChangeArgs {
    /// The reason for the change, which is recorded in the audit log.
    #[arg(long)]
    pub reason: String,
    /// A key that makes the command safe to retry: the change is applied at most once per key. The
    /// cluster remembers your last 1,024 keys. By default a random key is generated, and it is
    /// printed if you need to retry.
    #[arg(long)]
    pub idempotency_key: Option<String>,
    /// Fail unless the catalog is at this revision.
    #[arg(long)]
    pub base_revision: Option<tollgate_core::base::ids::Revision>,
}
