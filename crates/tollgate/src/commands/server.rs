//! `tollgate server`: runs a node until it receives SIGTERM.

use super::supervisor::{self, CLUSTER_WAIT};
use crate::cli::args::{ExitCodes, ServerArgs};
use crate::cli::output::{Exit, Failure};
use crate::cli::runtime::start_apart;
use crate::cli::settings::combined::CombinedFile;
use crate::cli::settings::{NODE_PREFIX, ProcessEnvironment, invalid};
use std::path::Path;
use std::pin::{Pin, pin};
use tokio::sync::watch;
use tollgate_core::base::ids::Boot;
use tollgate_core::protocol::version::CLUSTER_VERSION;
use tollgate_node::base::fatal::EXIT_REMOVED;
use tollgate_node::config::{NodeConfigError, ServerConfig};
use tollgate_node::server::{EXIT_CONFIG, Server, ServerError};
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
    // A signal during the start leads to a graceful shutdown afterwards.
    let terminated = supervisor::service_signals()?;
    let config = load_alone(&args.file.config)?;
    ProcessEnvironment::read(NODE_PREFIX)
        .map_err(Failure::usage)?
        .log();
    let started = start(config, version).await?;
    let server = started.map_err(|error| failure(&error, args.exit_codes))?;
    let wait = async |stop: StopSignal<'_>| {
        supervisor::report_started();
        stop.await;
        Ok(())
    };
    run_beside(server, args.exit_codes, terminated, wait).await
}

/// Starts a node. Raft, the issuer and the connections of edges get one thread for every four that the
/// command's runtime has.
pub(super) async fn start(
    config: ServerConfig,
    version: u32,
) -> Result<Result<Server, ServerError>, Failure> {
    tollgate_gateway::raise_open_file_limit();
    let runtime = tokio::runtime::Handle::current();
    let threads = runtime.metrics().num_workers().div_ceil(4);
    start_apart(
        "node",
        threads,
        Server::start_beside(config, version, runtime),
    )
    .await
}

/// Completes when the process is asked to stop, or when its node has ended.
pub(super) type StopSignal<'a> = Pin<&'a mut dyn Future<Output = ()>>;

/// Runs `work` beside a started node, and then stops the node gracefully.
///
/// The work begins once the node serves or has waited [`CLUSTER_WAIT`] for its cluster. If both
/// fail, the node's error is returned.
pub(super) async fn run_beside(
    server: Server,
    codes: ExitCodes,
    terminated: impl Future<Output = ()>,
    work: impl AsyncFnOnce(StopSignal<'_>) -> Result<(), Failure>,
) -> Result<(), Failure> {
    let mut terminated = pin!(terminated);
    let is_running = tokio::select! {
        boot = tokio::time::timeout(CLUSTER_WAIT, server.serves()) => boot != Ok(Boot(0)),
        () = &mut terminated => false,
    };
    let (leaving, stop_node) = (server.leaving(), server.stopper());
    let (running, mut node_ended) = watch::channel(());
    let node = async move {
        let ended = server.ended().await;
        drop(running);
        ended.map_err(|error| failure(&error, codes))
    };
    let beside = async move {
        let mut result = Ok(());
        if is_running {
            let stop = pin!(async {
                tokio::select! {
                    () = terminated => {}
                    _ = node_ended.changed() => {}
                }
            });
            result = work(stop).await;
        }
        tokio::select! {
            biased;
            _ = node_ended.changed() => {}
            () = leaving.leave() => stop_node(),
        }
        result
    };
    let (ended, worked) = tokio::join!(node, beside);
    ended.and(worked)
}

/// Reads a node's configuration from the environment and a file, which may be a standalone server's.
pub(super) fn load(path: &Path) -> Result<ServerConfig, Failure> {
    load_with(path, |environment, text| match CombinedFile::parse(text)? {
        file if file.edge.is_empty() => environment.parse(text),
        file => environment.parse_table(file.node),
    })
}

/// Works like [`load`], but rejects the settings of an edge, since nothing would run that edge.
pub(super) fn load_alone(path: &Path) -> Result<ServerConfig, Failure> {
    load_with(path, |environment, text| {
        let file = CombinedFile::parse(text)?;
        match file.edge.keys().next() {
            Some(section) if !file.node.is_empty() => Err(format!(
                "[{section}] is a section of an edge. Remove it, or use `tollgate standalone` to \
                 run a node and an edge together"
            )),
            _ => environment.parse(text),
        }
    })
}

fn load_with(
    path: &Path,
    parse: impl FnOnce(&ProcessEnvironment, &str) -> Result<ServerConfig, String>,
) -> Result<ServerConfig, Failure> {
    let environment = ProcessEnvironment::read(NODE_PREFIX).map_err(Failure::usage)?;
    let base = environment.base_directory(path).map_err(Failure::usage)?;
    let loaded = ServerConfig::load_with(path, base, |text| parse(&environment, text));
    loaded.map_err(|error| match error {
        NodeConfigError::Toml { reason, .. } => invalid(path, &reason),
        other => Failure::usage(other),
    })
}

/// Converts a node's error into a failure with the matching exit code.
pub(super) fn failure(error: &ServerError, codes: ExitCodes) -> Failure {
    let exit = match error.exit_code() {
        EXIT_STORAGE => Exit::Storage,
        EXIT_REMOVED => Exit::Removed,
        EXIT_CONFIG => Exit::Usage,
        _ if codes.detailed && error.is_unfit() => Exit::Unfit,
        _ => Exit::Failed,
    };
    Failure::new(exit, error.to_string())
}
