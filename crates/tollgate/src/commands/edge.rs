//! `tollgate edge`: runs an edge and its listeners until SIGTERM, or until the edge fails permanently.

use super::supervisor::{self, CLUSTER_WAIT};
use crate::cli::args::Config;
use crate::cli::input::read_at_most;
use crate::cli::output::Failure;
use crate::cli::runtime::start_apart;
use crate::cli::settings::{EDGE_PREFIX, ProcessEnvironment, invalid, parse_toml};
use serde::Deserialize;
use std::path::Path;
use std::time::Duration;
use tollgate_edge::{Edge, EdgeError, EdgeSettings};
use tollgate_gateway::{
    DecisionLogConfig, Gateway, GatewayConfig, GatewayError, GrpcConfig, HttpSettings, OAuthConfig,
    ProxyConfig,
};

/// How long a graceful shutdown may take to return leased units, report usage and close the session.
const CLOSE_DEADLINE: Duration = Duration::from_secs(10);

/// How long an edge whose start has failed may take to close its session.
const ABORT_DEADLINE: Duration = Duration::from_secs(3);

/// The configuration file of an edge.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct EdgeFile {
    /// The edge itself.
    pub edge: EdgeSettings,
    http: HttpSettings,
    grpc: Option<GrpcConfig>,
    proxy: Option<ProxyConfig>,
    #[serde(default)]
    oauth: OAuthConfig,
    decision_log: Option<DecisionLogConfig>,
}

impl EdgeFile {
    /// Makes relative paths start at `base`, and validates the settings.
    pub(super) fn prepare(&mut self, base: &Path) -> Result<(), String> {
        let tls = &mut self.edge.tls;
        for path in [&mut tls.ca, &mut tls.certificate, &mut tls.key] {
            *path = base.join(&*path);
        }
        if let Some(journal) = &mut self.edge.journal {
            *journal = base.join(&*journal);
        }
        if let Some(proxy) = &mut self.proxy {
            proxy.resolve_paths(base);
        }
        self.oauth.resolve_paths(base);
        if let Some(log) = &mut self.decision_log {
            log.resolve_paths(base);
        }
        self.gateway().validate().map_err(|e| e.to_string())?;
        self.edge.validate().map_err(|e| e.to_string())
    }

    pub(super) fn gateway(&self) -> GatewayConfig {
        let mut config = GatewayConfig::new(self.http.clone());
        config.grpc = self.grpc.clone();
        config.proxy = self.proxy.clone();
        config.oauth = self.oauth.clone();
        config.decision_log = self.decision_log.clone();
        config
    }
}

/// Runs the command.
///
/// # Errors
/// Returns [`Failure`] if the file is wrong, a port cannot be opened, the edge fails permanently, or
/// usage is left unreported at the end.
pub async fn run(args: &Config) -> Result<(), Failure> {
    let file = load(&args.config)?;
    ProcessEnvironment::read(EDGE_PREFIX)
        .map_err(Failure::usage)?
        .log();
    let terminated = supervisor::service_signals()?;
    run_until(file.edge.clone(), &file.gateway(), terminated, announce).await
}

/// Runs an edge and its listeners until `stop` completes.
///
/// `prepare` is called when the ports are open, before any request is answered. The future that it
/// returns runs while the edge serves.
pub(super) async fn run_until<F: Future<Output = ()>>(
    config: EdgeSettings,
    gateway: &GatewayConfig,
    stop: impl Future<Output = ()>,
    prepare: impl AsyncFnOnce(&Edge, &Gateway) -> Result<F, Failure>,
) -> Result<(), Failure> {
    tollgate_gateway::raise_open_file_limit();
    let edge = connect(config).await?;
    let start = async {
        let gateway = Gateway::open(edge.clone(), gateway).map_err(|error| match error {
            GatewayError::Setting(_) => Failure::usage(error),
            _ => Failure::failed(error),
        })?;
        Ok((prepare(&edge, &gateway).await?, gateway))
    };
    let (background, gateway) = match start.await {
        Ok(started) => started,
        Err(failure) => {
            edge.close(ABORT_DEADLINE).await;
            return Err(failure);
        }
    };
    let mut serving = std::pin::pin!(serve(&edge, gateway, stop));
    tokio::select! {
        served = &mut serving => served,
        () = background => serving.await,
    }
}

/// Logs the edge's addresses, and returns a future that reports the start to the supervisor.
pub(super) async fn announce(
    edge: &Edge,
    gateway: &Gateway,
) -> Result<impl Future<Output = ()> + use<>, Failure> {
    tracing::info!(
        http = %gateway.http_addr(),
        grpc = gateway.grpc_addr().map(tracing::field::display),
        proxy = gateway.proxy_addr().map(tracing::field::display),
        "the edge is listening"
    );
    let edge = edge.clone();
    Ok(async move {
        tokio::select! {
            biased;
            _ = edge.failed() => {}
            _ = edge.ready(CLUSTER_WAIT) => supervisor::report_started(),
        }
    })
}

/// Starts an edge on a thread of its own, so that its periodic work never delays a check from memory.
/// A wrong setting or certificate is a usage error.
async fn connect(config: EdgeSettings) -> Result<Edge, Failure> {
    start_apart("edge-driver", 1, Edge::connect_with(config))
        .await?
        .map_err(|error| match error {
            EdgeError::Config(_) | EdgeError::Tls(_) | EdgeError::OtherCluster { .. } => {
                Failure::usage(error)
            }
            _ => Failure::failed(error),
        })
}

/// Serves until `stop` completes or the edge fails, then drains the listeners and closes the edge.
async fn serve(
    edge: &Edge,
    gateway: Gateway,
    stop: impl Future<Output = ()>,
) -> Result<(), Failure> {
    let mut failure = None;
    let ended = async {
        tokio::select! {
            () = stop => {}
            // A failed edge refuses every check. Exiting lets a supervisor restart it.
            reason = edge.failed() => failure = Some(reason),
        }
    };
    let flushed = gateway.flush_decision_log();
    gateway.serve(ended).await;
    let left = edge.close(CLOSE_DEADLINE).await;
    flushed.await;
    if let Some(reason) = failure {
        return Err(Failure::failed(format!(
            "the edge has stopped permanently: {reason}"
        )));
    }
    if !left.is_nothing() {
        return Err(Failure::failed(format!(
            "the cluster did not confirm the shutdown within {} s: {} leased units were not returned and {} usage \
             reports were not acknowledged. With a journal, the next start sends those reports",
            CLOSE_DEADLINE.as_secs(),
            left.units,
            left.reports
        )));
    }
    tracing::info!("shut down: leased units returned, usage reported, session closed");
    Ok(())
}

/// The largest configuration file of an edge, in bytes.
const CONFIG_BYTES_MAX: u64 = 1024 * 1024;

pub(super) fn read_config(path: &Path) -> std::io::Result<String> {
    let bytes = read_at_most(std::fs::File::open(path)?, CONFIG_BYTES_MAX)?;
    std::io::read_to_string(bytes.as_slice())
}

/// Reads the configuration of an edge from its file and from the environment.
///
/// # Errors
/// [`Failure`] naming the file and what is wrong in it.
pub fn load(path: &Path) -> Result<EdgeFile, Failure> {
    load_with(path, ProcessEnvironment::parse)
}

pub(super) fn load_with(
    path: &Path,
    parse: impl FnOnce(&ProcessEnvironment, &str) -> Result<EdgeFile, String>,
) -> Result<EdgeFile, Failure> {
    let wrong = |e: &dyn std::fmt::Display| invalid(path, e);
    let text = read_config(path).map_err(|e| wrong(&e))?;
    let environment = ProcessEnvironment::read(EDGE_PREFIX).map_err(Failure::usage)?;
    let base = environment.base_directory(path).map_err(Failure::usage)?;
    let mut file = parse(&environment, &text).map_err(|e| wrong(&e))?;
    file.prepare(base).map_err(|e| wrong(&e))?;
    Ok(file)
}

/// Reads the `[oauth]` section of an edge's configuration from a file that has nothing else.
pub(super) fn load_oauth(path: &Path) -> Result<OAuthConfig, Failure> {
    #[derive(Deserialize)]
    #[serde(deny_unknown_fields)]
    struct OAuthFile {
        #[serde(default)]
        oauth: OAuthConfig,
    }
    let wrong = |e: &dyn std::fmt::Display| {
        Failure::usage(format!("--oauth-config {}: {e}", path.display()))
    };
    let text = read_config(path).map_err(|e| wrong(&e))?;
    let OAuthFile { mut oauth } = parse_toml(&text).map_err(|e| wrong(&e))?;
    oauth.resolve_paths(path.parent().unwrap_or(Path::new("")));
    Ok(oauth)
}
