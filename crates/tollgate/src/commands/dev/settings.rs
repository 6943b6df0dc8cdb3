//! The settings of `dev`'s edge. A flag wins over the file of `--config`, and that over the defaults.

use super::{Dev, cluster, sample_api, with_flag_names};
use crate::cli::output::{Failure, warn};
use crate::cli::settings::{invalid, parse_toml};
use crate::commands::edge::{self, EdgeFile};
use std::net::{Ipv4Addr, SocketAddr};
use std::path::Path;
use tollgate_edge::EdgeConfig;
use tollgate_gateway::{GatewayConfig, UpstreamUrl};
use tollgate_node::config::PortalSection;
use toml::{Table, Value};

/// The settings of `[edge]` that tie an edge to its cluster. `dev` always uses its own.
const CONNECTION: [&str; 4] = ["cluster", "nodes", "tls", "journal"];

pub(super) struct Settings {
    /// The settings in [`CONNECTION`] are placeholders until the node has started.
    pub(super) edge: EdgeConfig,
    pub(super) gateway: GatewayConfig,
    /// The one section of a node's file that `dev` takes.
    pub(super) portal: PortalSection,
    /// `None` for the sample API.
    pub(super) upstream: Option<String>,
}

impl Settings {
    /// Reads and validates the settings, and starts the sample API if they name no upstream.
    pub(super) async fn read(args: &Dev) -> Result<Self, Failure> {
        if let Some(Err(error)) = args.upstream.as_deref().map(str::parse::<UpstreamUrl>) {
            return Err(with_flag_names(Failure::usage(error)));
        }
        let path = args.config.as_deref();
        let wrong = |error: &dyn std::fmt::Display| match path {
            Some(path) => invalid(path, error),
            None => with_flag_names(Failure::usage(error)),
        };
        let text = path.map(crate::commands::edge::read_config).transpose();
        let text = text.map_err(|error| wrong(&error))?.unwrap_or_default();
        let mut table: Table = parse_toml(&text).map_err(|error| wrong(&error))?;

        for (name, flag, default) in [
            ("http", args.listen, "127.0.0.1:8081"),
            ("proxy", args.proxy_listen, "127.0.0.1:8080"),
            ("grpc", args.grpc_listen, "127.0.0.1:0"),
        ] {
            let section = section(&mut table, name).map_err(|error| wrong(&error))?;
            section.extend(flag.map(|address| ("listen".to_owned(), address.to_string().into())));
            section.entry("listen").or_insert(default.into());
        }
        let http = section(&mut table, "http").map_err(|error| wrong(&error))?;
        let drain_timeout = format!("{}s", super::DRAIN_TIMEOUT.as_secs());
        http.entry("drain_timeout").or_insert(drain_timeout.into());
        http.entry("allow_limits").or_insert(true.into());

        let proxy = section(&mut table, "proxy").map_err(|error| wrong(&error))?;
        proxy.extend((args.upstream.clone()).map(|url| ("upstream".to_owned(), url.into())));
        let is_sample = !proxy.contains_key("upstream");
        if is_sample {
            let url = sample_api::start().await?.to_string();
            proxy.insert("upstream".to_owned(), url.into());
        }
        replace_connection(section(&mut table, "edge").map_err(|error| wrong(&error))?)?;

        let portal = table.remove("portal").map(Value::try_into).transpose();
        let mut portal: PortalSection = portal
            .map_err(|error| wrong(&format!("`portal`: {error}")))?
            .unwrap_or_default();
        let mut file: EdgeFile = serde_path_to_error::deserialize(table)
            .map_err(|error| wrong(&format!("`{}`: {}", error.path(), error.inner().message())))?;
        let base = path.and_then(Path::parent).unwrap_or(Path::new(""));
        file.prepare(base).map_err(|error| wrong(&error))?;
        // Links must lead to this process, also with a production file.
        (portal.url, portal.logo) = (None, portal.logo.map(|logo| base.join(logo)));
        let mut gateway = file.gateway();
        if let Some(file) = &args.oauth_config {
            gateway.oauth = edge::load_oauth(file)?;
        }
        let proxy = gateway.proxy.as_ref().filter(|_| !is_sample);
        Ok(Self {
            edge: file.edge.config,
            upstream: proxy.map(|proxy| proxy.upstream.to_string()),
            gateway,
            portal,
        })
    }

    /// The ports on which the edge is going to listen.
    pub(super) fn ports(&self) -> Vec<u16> {
        let gateway = &self.gateway;
        let addresses = [
            Some(gateway.http.listen),
            gateway.grpc.as_ref().map(|grpc| grpc.listen),
            gateway.proxy.as_ref().map(|proxy| proxy.listen),
        ];
        addresses.iter().flatten().map(SocketAddr::port).collect()
    }
}

/// The section with this name, which is added if the file lacks it.
fn section<'a>(table: &'a mut Table, name: &str) -> Result<&'a mut Table, String> {
    let section = table.entry(name).or_insert(Table::new().into());
    (section.as_table_mut()).ok_or_else(|| format!("`{name}` must be a section, as in [{name}]"))
}

/// Replaces the file's connection with placeholders, so that a production file can be tried safely.
fn replace_connection(edge: &mut Table) -> Result<(), Failure> {
    for name in CONNECTION {
        if edge.remove(name).is_some() {
            warn(format!(
                "`edge.{name}` is ignored, because `dev` connects the edge to its own node"
            ));
        }
    }
    let placeholders = cluster::connection(Path::new(""), (Ipv4Addr::LOCALHOST, 1).into(), "")?;
    if let Value::Table(placeholders) = Value::try_from(placeholders).map_err(Failure::failed)? {
        edge.extend(placeholders);
    }
    Ok(())
}
