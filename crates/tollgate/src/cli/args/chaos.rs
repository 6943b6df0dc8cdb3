//! Options of `chaos`.

use super::{ConnectionArgs, duration, explain};
use crate::cli::host::HostPort;
use clap::Args;
use std::path::PathBuf;
use std::time::Duration;

/// Options of `chaos`.
#[derive(Debug, Args)]
pub struct Chaos {
    /// A TOML file with the commands that start and stop each fault.
    #[arg(long, value_name = "FILE")]
    pub hooks: PathBuf,
    /// The HTTP API of each edge to test, as a URL or as host:port, separated by commas.
    #[arg(long, value_name = "URL", required = true, value_delimiter = ',', value_parser = explain::edge)]
    pub edge: Vec<HostPort>,
    /// The total length of the faults and the pauses between them. Hook commands, recoveries and
    /// the final checks add to it.
    #[arg(long, default_value = "5m", value_parser = duration::wait)]
    pub duration: Duration,
    /// The checks to send each second, to all edges together.
    #[arg(long, default_value_t = 100, value_parser = clap::value_parser!(u32).range(1..=10_000))]
    pub rate: u32,
    /// The seed of the schedule. The default is a random one.
    #[arg(long)]
    pub seed: Option<u64>,
    /// How long service may take to return after a fault.
    #[arg(long, value_name = "DURATION", default_value = "60s", value_parser = duration::wait)]
    pub recovery_timeout: Duration,
    /// The highest `max_stale` of the edges, which bounds how long they may admit a revoked key.
    #[arg(long, value_name = "DURATION", default_value = "30s", value_parser = duration::wait)]
    pub max_stale: Duration,
    /// A new or empty directory for the report. The default is named after the run.
    #[arg(long, value_name = "DIR")]
    pub report: Option<PathBuf>,
    /// Check the hooks file and the access to the cluster, print the schedule, and change nothing.
    #[arg(long)]
    pub dry_run: bool,
    /// How to connect to the admin API. `--addr` should name every node.
    #[command(flatten)]
    pub admin: ConnectionArgs,
}
