//! `tollgate standalone`: one node and one edge in one process.
//!
//! They are the node and the edge that a cluster runs, and they talk over QUIC as usual. Further
//! nodes and edges can therefore join while the process runs.

use super::edge::{self, EdgeFile};
use super::server::{self, StopSignal};
use super::supervisor;
use crate::cli::args::{ExitCodes, StandaloneArgs};
use crate::cli::output::{Exit, Failure};
use crate::cli::settings::combined::CombinedFile;
use crate::cli::settings::{EDGE_PREFIX, NODE_PREFIX, ProcessEnvironment, invalid};
use std::path::Path;
use tollgate_core::protocol::version::CLUSTER_VERSION;
use tollgate_edge::{Edge, EdgeSettings};
use tollgate_gateway::{Gateway, GatewayConfig};
use tollgate_node::config::ServerConfig;
use tollgate_node::server::Server;

/// A started node, and the edge that is to run beside it.
pub(super) struct Standalone {
    pub(super) server: Server,
    pub(super) edge: EdgeSettings,
    pub(super) gateway: GatewayConfig,
    pub(super) exit_codes: ExitCodes,
}

impl Standalone {
    /// Serves until `terminated` completes or either part fails. The edge stops first, so that it
    /// can report its usage. [`edge::run_until`] explains `prepare`.
    pub(super) async fn serve<F: Future<Output = ()>>(
        self,
        terminated: impl Future<Output = ()>,
        prepare: impl AsyncFnOnce(&Edge, &Gateway) -> Result<F, Failure>,
    ) -> Result<(), Failure> {
        let (config, gateway) = (self.edge, self.gateway);
        let run_edge = async move |stop: StopSignal<'_>| {
            edge::run_until(config, &gateway, stop, prepare).await
        };
        server::run_beside(self.server, self.exit_codes, terminated, run_edge).await
    }
}

/// Runs the command until SIGTERM or Ctrl-C.
///
/// # Errors
/// Fails if the configuration is invalid, or if the node or the edge cannot start or has to stop.
pub async fn run(args: &StandaloneArgs) -> Result<(), Failure> {
    let terminated = supervisor::service_signals()?;
    let (node, file) = load(&args.file.config)?;
    for prefix in [NODE_PREFIX, EDGE_PREFIX] {
        let environment = ProcessEnvironment::read(prefix);
        environment.map_err(Failure::usage)?.log();
    }
    refuse_lost_data(&node, args.exit_codes).await?;
    let started = server::start(node, CLUSTER_VERSION).await?;
    let standalone = Standalone {
        server: started.map_err(|error| server::failure(&error, args.exit_codes))?,
        gateway: file.gateway(),
        edge: file.edge,
        exit_codes: args.exit_codes,
    };
    standalone.serve(terminated, edge::announce).await
}

/// Keeps a server whose disk is lost or not mounted from founding an empty cluster, which would refuse
/// every key. Its edge's journal was on the same disk, so only the backups show that there was a cluster.
async fn refuse_lost_data(node: &ServerConfig, codes: ExitCodes) -> Result<(), Failure> {
    let has_data = node
        .data_dir
        .read_dir()
        .is_ok_and(|mut it| it.next().is_some());
    let (section, cluster) = (
        node.backup.clone().filter(|_| !has_data),
        node.cluster.clone(),
    );
    let newest = tokio::task::spawn_blocking(move || section?.newest_of(&cluster));
    let Some(backup) = newest.await.map_err(Failure::failed)? else {
        return Ok(());
    };
    let message = format!(
        "{} has no data, but this server has the backup {backup}. Mount its disk, or run \
         `tollgate backup restore`. To begin with nothing, choose another `backup.to`",
        node.data_dir.display()
    );
    Err(Failure::new(
        if codes.detailed {
            Exit::Unfit
        } else {
            Exit::Failed
        },
        message,
    ))
}

/// Reads the configurations of the node and the edge, and checks that they belong together.
pub(super) fn load(path: &Path) -> Result<(ServerConfig, EdgeFile), Failure> {
    let node = server::load(path)?;
    let file = edge::load_with(path, |environment, text| {
        environment.parse_table(CombinedFile::parse(text)?.edge)
    })?;
    let (found, expected) = (file.edge.cluster.as_str(), &node.cluster);
    if found != expected {
        let reason = format!("`edge.cluster` is `{found}`, expected the node's, `{expected}`");
        return Err(invalid(path, &reason));
    }
    Ok((node, file))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cli::settings::combined::EDGE_SECTIONS;

    /// The top-level settings of a file, which serde lists when it meets an unknown one.
    fn settings<T: serde::de::DeserializeOwned>() -> Vec<String> {
        let error = toml::from_str::<T>("unknown = 1").err().unwrap();
        let quoted = error.message().split('`').skip(3).step_by(2);
        quoted.map(str::to_owned).collect()
    }

    #[test]
    fn every_section_belongs_to_either_the_node_or_the_edge() {
        assert_eq!(settings::<EdgeFile>(), EDGE_SECTIONS);
        for name in settings::<ServerConfig>() {
            assert!(!EDGE_SECTIONS.contains(&name.as_str()), "{name}");
        }
    }
}
