//! The cluster of one node that `dev` runs: its directory, certificates and configuration.

use crate::admin::client::AdminClient;
use crate::cli::args::{Admin, Certs, ExitCodes};
use crate::cli::output::Failure;
use crate::commands::{certs, cluster, server};
use serde_json::json;
use std::fs::{self, DirBuilder};
use std::net::{Ipv4Addr, SocketAddr};
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};
use tollgate_core::base::ids::Boot;
use tollgate_core::protocol::version::CLUSTER_VERSION;
use tollgate_edge::EdgeConfig;
use tollgate_node::config::{PortalSection, ServerConfig};
use tollgate_node::server::{Server, ServerError};
use tollgate_node::storage::StoreError;
use tollgate_ports::Ports;

const CLUSTER: &str = "dev";

/// The name in the certificate of `dev`'s own edge.
const EDGE: &str = "dev";
/// The name in the certificate for an application that embeds an edge.
const APP_EDGE: &str = "app";
/// The configuration for such an application. It also remembers the node's port between starts.
const APP_FILE: &str = "edge.toml";
/// The name in the certificate of each administrative role.
const ADMIN: &str = "admin";

/// The port of the admin API, if it is free.
const ADMIN_PORT: u16 = 8082;

/// How long the certificates are valid. They are only used on loopback.
const CERTIFICATE_DAYS: u32 = 3650;

/// Where the node of `dev` keeps its files and listens.
pub(super) struct DevNode {
    /// The data directory, as an absolute path.
    pub(super) dir: PathBuf,
    pub(super) admin_address: SocketAddr,
    quic: SocketAddr,
    admin: AdminClient,
}

impl DevNode {
    /// Creates what is missing in `dir`, and starts the node. It leaves `edge_ports` to the edge.
    pub(super) async fn start(
        dir: &Path,
        admin_listen: Option<SocketAddr>,
        edge_ports: &[u16],
        portal: PortalSection,
    ) -> Result<(Self, Server), Failure> {
        let dir = create(dir).map_err(|error| {
            Failure::failed(format!(
                "cannot create the data directory {}: {error}",
                dir.display()
            ))
        })?;
        let tls = dir.join("tls");
        let admins = vec![ADMIN.to_owned()];
        certs::make(&Certs {
            dir: tls.clone(),
            cluster: CLUSTER.to_owned(),
            node: vec![1],
            edge: vec![EDGE.to_owned(), APP_EDGE.to_owned()],
            admin: admins.clone(),
            viewer: admins.clone(),
            operator: admins.clone(),
            billing: admins,
            days: CERTIFICATE_DAYS,
            ..Certs::default()
        })?;
        // The member's address must be known before the start, so the system cannot choose this port.
        let kept = previous_port(&dir).and_then(|port| Ports::claim_these(&[port]));
        let ports = kept
            .map_or_else(|| Ports::claim(1), Ok)
            .map_err(Failure::failed)?;
        let quic = ports.addresses()[0];
        let (admin_listen, _claim) = match admin_listen {
            Some(address) => (address, None),
            None => preferably(ADMIN_PORT, edge_ports),
        };
        let config = json!({
            "cluster": CLUSTER,
            "node": 1,
            "data_dir": text(&dir.join("node"))?,
            "listen": { "quic": quic, "admin": admin_listen, "portal": SocketAddr::new(admin_listen.ip(), 0) },
            "admin": { "plain_http_on_loopback": true },
            "member": [{ "node": 1, "quic": quic }],
            "tls": tls_files(&tls, "node-1")?,
            "pepper": { "file": text(&tls.join(certs::PEPPER))? },
            "delivery": { "allow_networks": ["127.0.0.0/8", "::1"] },
        });
        let config = serde_json::from_value(config).map_err(Failure::failed)?;
        let started = server::start(ServerConfig { portal, ..config }, CLUSTER_VERSION).await?;
        let failure = |error| match error {
            ServerError::Store(StoreError::InUse { .. }) => Failure::failed(format!(
                "another `tollgate dev` is using {}. Stop it, or choose another directory with --data",
                dir.display()
            )),
            error => super::with_flag_names(server::failure(&error, ExitCodes::default())),
        };
        let server = started.map_err(failure)?;
        // An edge that connects earlier is turned away, and would warn about it.
        if server.serves().await == Boot(0) {
            server.ended().await.map_err(failure)?;
            return Err(Failure::failed("the node stopped while it was starting"));
        }
        let admin_address = super::greeting::reachable(server.admin());
        let admin = AdminClient::new(&Admin {
            addr: vec![admin_address],
            tls_dir: tls,
            admin: ADMIN.to_owned(),
        })?;
        Ok((
            Self {
                dir,
                admin_address,
                quic,
                admin,
            },
            server,
        ))
    }

    pub(super) fn admin(&self) -> &AdminClient {
        &self.admin
    }

    /// Turns on this build's features in a data directory that an older build created.
    pub(super) async fn raise_cluster_version(&self) -> Result<(), Failure> {
        let body = json!({ "reason": "tollgate dev runs a newer build" });
        let raised = self
            .admin
            .post::<serde_json::Value>(cluster::UPGRADE_PATH, &[], &body);
        raised.await.map(drop)
    }

    /// The configuration of `dev`'s own edge, which is `settings` with a connection to this node.
    pub(super) fn edge_config(&self, settings: &EdgeConfig) -> Result<EdgeConfig, Failure> {
        let own: EdgeConfig = serde_json::from_value(connection(&self.dir, self.quic, EDGE)?)
            .map_err(Failure::failed)?;
        Ok(EdgeConfig {
            cluster: own.cluster,
            nodes: own.nodes,
            tls: own.tls,
            journal: Some(self.dir.join("edge.journal")),
            ..settings.clone()
        })
    }

    /// Writes the configuration with which an application can connect an edge of its own.
    pub(super) fn write_app_config(&self) -> Result<(), Failure> {
        let file = self.dir.join(APP_FILE);
        let settings = toml::to_string(&connection(&self.dir, self.quic, APP_EDGE)?)
            .map_err(Failure::failed)?;
        let note = "# For an application that embeds an edge. `tollgate dev` rewrites this file at each start.";
        fs::write(&file, format!("{note}\n{settings}"))
            .map_err(|error| Failure::failed(format!("cannot write {}: {error}", file.display())))
    }
}

/// The settings that connect the edge `name` to the node at `quic`, whose files are in `dir`.
pub(super) fn connection(
    dir: &Path,
    quic: SocketAddr,
    name: &str,
) -> Result<serde_json::Value, Failure> {
    Ok(json!({
        "cluster": CLUSTER,
        "nodes": [{ "id": 1, "address": quic }],
        "tls": tls_files(&dir.join("tls"), &format!("edge-{name}"))?,
    }))
}

/// A loopback address with `port` if that is free and not in `reserved`, and otherwise with port 0.
/// The claim keeps another `dev` that starts at the same moment from choosing the port too.
fn preferably(port: u16, reserved: &[u16]) -> (SocketAddr, Option<Ports>) {
    let claim = Ports::claim_these(&[port]).filter(|_| !reserved.contains(&port));
    let port = if claim.is_some() { port } else { 0 };
    ((Ipv4Addr::LOCALHOST, port).into(), claim)
}

/// The node's port at the last start. Using it again lets embedded edges reconnect by themselves.
fn previous_port(dir: &Path) -> Option<u16> {
    let config = EdgeConfig::parse(&fs::read_to_string(dir.join(APP_FILE)).ok()?).ok()?;
    Some(
        config
            .nodes
            .first()?
            .address
            .parse::<SocketAddr>()
            .ok()?
            .port(),
    )
}

/// Creates a directory that only its owner can read and that git ignores, since it holds secrets.
/// A directory that exists already is left as it is.
pub(super) fn create(dir: &Path) -> std::io::Result<PathBuf> {
    if !dir.exists() {
        DirBuilder::new().recursive(true).mode(0o700).create(dir)?;
        fs::write(dir.join(".gitignore"), "*\n")?;
    }
    dir.canonicalize()
}

fn tls_files(tls: &Path, name: &str) -> Result<serde_json::Value, Failure> {
    Ok(json!({
        "ca": text(&tls.join(tollgate_wire::certs::CA_CERTIFICATE))?,
        "certificate": text(&tls.join(format!("{name}.pem")))?,
        "key": text(&tls.join(format!("{name}.key")))?,
    }))
}

fn text(path: &Path) -> Result<String, Failure> {
    let not_utf8 = || {
        Failure::usage(format!(
            "{} is not UTF-8. Choose another directory with --data",
            path.display()
        ))
    };
    path.to_str().map(str::to_owned).ok_or_else(not_utf8)
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::net::TcpListener;

    #[test]
    fn the_preferred_port_is_used_only_while_nothing_else_needs_it() {
        // Neither the system nor other tests choose ports in this range.
        let bind = |port| TcpListener::bind((Ipv4Addr::LOCALHOST, port)).ok();
        let listener = (14_000..15_000).find_map(bind).unwrap();
        let port = listener.local_addr().unwrap().port();
        assert_eq!(preferably(port, &[]).0.port(), 0, "something listens there");
        drop(listener);
        assert_eq!(
            preferably(port, &[port]).0.port(),
            0,
            "the edge is going to"
        );
        let (address, _claim) = preferably(port, &[]);
        assert_eq!(address.port(), port);
        assert_eq!(
            preferably(port, &[]).0.port(),
            0,
            "another `dev` is going to"
        );
    }
}
