//! `tollgate server`: runs a node until it receives SIGTERM.

use crate::cli::args::ServerArgs;
use crate::cli::output::{Exit, Failure};
use crate::cli::settings::{NODE_PREFIX, ProcessEnvironment, invalid};
use std::path::Path;
use tollgate_core::protocol::version::CLUSTER_VERSION;
use tollgate_node::base::fatal::EXIT_REMOVED;
use tollgate_node::config::{NodeConfigError, ServerConfig};
use tollgate_node::server::{EXIT_CONFIG, ServerError};
use tollgate_node::storage::EXIT_STORAGE;

const _: () = assert!(Exit::Storage as i32 == EXIT_STORAGE);
const _: () = assert!(Exit::Removed as i32 == EXIT_REMOVED);
const _: () = assert!(Exit::Usage as i32 == EXIT_CONFIG);

/// Runs the command.
///
/// # Errors
/// Fails if the configuration is invalid, the node cannot start, or it has to stop.
pub async fn run(args: &ServerArgs) -> Result<(), Failure> {
    run_up_to_version(args, CLUSTER_VERSION).await
}

/// Runs a node that supports no cluster version above `version`.
pub(crate) async fn run_up_to_version(args: &ServerArgs, version: u32) -> Result<(), Failure> {
    tollgate_node::base::clock::shift_wall(i64::from(args.clock_ahead) * 1000);
    let config = load(&args.file.config)?;
    ProcessEnvironment::read(NODE_PREFIX)
        .map_err(Failure::usage)?
        .log();
    tollgate_node::server::run_up_to_version(config, version)
        .await
        .map_err(failure)
}

/// Reads a node's configuration from its file and from the environment.
pub(super) fn load(path: &Path) -> Result<ServerConfig, Failure> {
    let environment = ProcessEnvironment::read(NODE_PREFIX).map_err(Failure::usage)?;
    let base = environment.base_directory(path).map_err(Failure::usage)?;
    ServerConfig::load_with(path, base, |text| environment.parse(text)).map_err(|error| match error
    {
        NodeConfigError::Toml { reason, .. } => invalid(path, &reason),
        other => Failure::usage(other),
    })
}

/// Converts a node's error into a failure with the matching exit code.
#[allow(clippy::needless_pass_by_value, reason = "it is passed to `map_err`")]
pub(super) fn failure(error: ServerError) -> Failure {
    let exit = match error.exit_code() {
        EXIT_STORAGE => Exit::Storage,
        EXIT_REMOVED => Exit::Removed,
        EXIT_CONFIG => Exit::Usage,
        _ => Exit::Failed,
    };
    Failure::new(exit, error.to_string())
}
