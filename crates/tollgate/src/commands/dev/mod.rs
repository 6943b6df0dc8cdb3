//! `tollgate dev`: one durable node and one edge in one process, in front of an API.
//!
//! It is a [`Standalone`] server that writes its own files and follows a catalog file. The
//! catalog and the first key go through the admin API, like any other change.

mod catalog;
mod cluster;
mod console;
pub(crate) mod discovery;
mod examples;
mod greeting;
mod key;
mod sample_api;
mod settings;

use super::standalone::Standalone;
use super::supervisor;
use crate::cli::args::ExitCodes;
use crate::cli::output::{Failure, OutputFormat, show};
use catalog::Catalog;
use clap::Args;
use cluster::DevNode;
use discovery::Running;
use greeting::Greeting;
use settings::Settings;
use std::net::{Ipv4Addr, SocketAddr};
use std::path::PathBuf;
use std::time::Duration;
use tollgate_edge::{Edge, EdgeSettings};
use tollgate_gateway::Gateway;

/// How long the edge may take to connect to the node. Only a fault makes it take this long.
const START_DEADLINE: Duration = Duration::from_secs(30);

/// How long running requests may delay the exit after Ctrl-C.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(3);

/// Options of `dev`.
#[derive(Debug, Args)]
pub struct Dev {
    /// The catalog to apply at the start and whenever the file changes. By default a sample is used.
    #[arg(long, value_name = "FILE")]
    pub catalog: Option<PathBuf>,
    /// The API to guard, such as http://127.0.0.1:3000. By default a built-in sample API is used.
    #[arg(long, value_name = "URL")]
    #[allow(rustdoc::bare_urls, reason = "this is a help text")]
    pub upstream: Option<String>,
    /// A file with any settings of an edge, and the `portal` section of a node. Flags win over it, and `dev`
    /// connects the edge to its own node.
    #[arg(long, value_name = "FILE")]
    pub config: Option<PathBuf>,
    /// Where the edge's HTTP API listens, for applications and for gateways that use forward auth. The default
    /// is 127.0.0.1:8081.
    #[arg(long, value_name = "ADDRESS", value_parser = listen_address)]
    pub listen: Option<SocketAddr>,
    /// Where the guarded API is served. The default is 127.0.0.1:8080.
    #[arg(long, value_name = "ADDRESS", value_parser = listen_address)]
    pub proxy_listen: Option<SocketAddr>,
    /// Where Envoy's ext_authz service listens. By default a free port is chosen.
    #[arg(long, value_name = "ADDRESS", value_parser = listen_address)]
    pub grpc_listen: Option<SocketAddr>,
    /// Where the admin API and the console listen. The default is 127.0.0.1:8082 if that is free, and
    /// otherwise a free port.
    #[arg(long, value_name = "ADDRESS", value_parser = admin_address)]
    pub admin_listen: Option<SocketAddr>,
    /// The directory for the ledger, the certificates and the printed key.
    #[arg(long, value_name = "DIR", default_value = discovery::DIRECTORY)]
    pub data: PathBuf,
    /// A file with the `oauth` section of an edge's configuration, which opaque access tokens need.
    #[arg(long, value_name = "FILE")]
    pub oauth_config: Option<PathBuf>,
}

/// Reads an address to listen on. A port alone, or `localhost` with a port, means loopback.
fn listen_address(text: &str) -> Result<SocketAddr, String> {
    let port = text
        .trim_start_matches("localhost")
        .trim_start_matches(':')
        .parse::<u16>();
    port.map(|port| (Ipv4Addr::LOCALHOST, port).into())
        .or_else(|_| text.parse())
        .map_err(|_| {
            "expected a port, or an IP address and a port such as 127.0.0.1:8080".to_owned()
        })
}

/// Reads the admin address. The printed link and commands use plain HTTP, which only loopback peers may speak.
fn admin_address(text: &str) -> Result<SocketAddr, String> {
    let address = listen_address(text)?;
    if address.ip().is_loopback() || address.ip().is_unspecified() {
        return Ok(address);
    }
    Err("expected a loopback address, or 0.0.0.0 with a port for all interfaces".to_owned())
}

/// Runs the command until SIGTERM or Ctrl-C.
///
/// # Errors
/// Returns [`Failure`] if the catalog is wrong at the start, a port or the data directory is in use, or
/// the node or the edge fails.
pub async fn run(format: OutputFormat, args: &Dev) -> Result<(), Failure> {
    let terminated = supervisor::terminated()?;
    let settings = Settings::read(args).await?;
    let catalog = Catalog::read(args.catalog.as_deref(), &args.data)?;
    let (node, server) = DevNode::start(
        &args.data,
        args.admin_listen,
        &settings.ports(),
        settings.portal,
    )
    .await?;
    node.raise_cluster_version().await?;
    node.write_app_config()?;
    let mut edge = EdgeSettings::from(node.edge_config(&settings.edge)?);
    edge.follow_new_cluster = true;
    let standalone = Standalone {
        server,
        edge,
        gateway: settings.gateway,
        exit_codes: ExitCodes::default(),
    };
    let upstream = settings.upstream;
    let prepare = async move |edge: &Edge, gateway: &Gateway| {
        greet(format, args, node, edge.clone(), gateway, catalog, upstream).await
    };
    let served = standalone.serve(terminated, prepare).await;
    served.map_err(with_flag_names)
}

/// Applies the catalog and prints a key. Returns a future that follows the catalog's changes.
async fn greet(
    format: OutputFormat,
    args: &Dev,
    node: DevNode,
    edge: Edge,
    gateway: &Gateway,
    mut catalog: Catalog,
    upstream: Option<String>,
) -> Result<impl Future<Output = ()> + use<>, Failure> {
    if !edge.ready(START_DEADLINE).await {
        let session = edge.status().session;
        return Err(Failure::failed(format!(
            "the edge did not become ready: {session}"
        )));
    }
    catalog.apply_at_start(node.admin()).await?;
    let key = key::find_or_create(&node, &edge, &catalog).await?;
    let token = console::token(&node).await;
    let mut greeting = Greeting::new(args, gateway, &node, upstream, key, token);
    greeting.find_examples(&edge, &catalog).await;
    greeting.link_to_portal(&node).await;
    let announced = Running::of(&node, gateway.http_addr()).announce();
    show(format, &greeting, Greeting::text)?;
    Ok(async move {
        let _announced = announced;
        loop {
            catalog.apply_next_change(format, node.admin()).await;
            greeting.add_first_key(format, &node, &edge, &catalog).await;
        }
    })
}

/// Replaces the settings that an error names with the flags that `dev` has for them.
fn with_flag_names(mut failure: Failure) -> Failure {
    for (setting, flag) in [
        ("`http.listen`", "--listen"),
        ("`proxy.listen`", "--proxy-listen"),
        ("`grpc.listen`", "--grpc-listen"),
        ("`listen.admin`", "--admin-listen"),
        ("`proxy.upstream`", "--upstream"),
    ] {
        failure.message = failure.message.replace(setting, flag);
    }
    failure
}
