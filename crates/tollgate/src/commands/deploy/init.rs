//! `tollgate cluster init`: writes one directory for each node and edge of a new cluster, with its
//! configuration and only the secrets that it needs.

use crate::cli::args::{Certs, ClusterInit};
use crate::cli::output::{Failure, OutputFormat, command_line, show, table};
use crate::commands::certs::{self, PEPPER};
use rustls_pki_types::ServerName;
use serde::Serialize;
use std::collections::BTreeSet;
use std::fs;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::os::unix::fs::DirBuilderExt;
use std::path::Path;
use tollgate_node::raft::members::MEMBERS_MAX;
use tollgate_wire::certs::CA_CERTIFICATE;
use tollgate_wire::identity::{PeerIdentity, Role};

/// The directory with the CA and a copy of every secret. `tollgate certs --dir` works on it.
const CA_DIR: &str = "ca";

/// The name of the first administrator, which is also the default of `--admin`.
const ADMIN: &str = "admin";

/// A node of the new cluster.
struct PlannedNode<'a> {
    id: u64,
    host: &'a str,
    quic_port: u16,
    admin_port: u16,
    metrics_port: u16,
}

impl PlannedNode<'_> {
    /// The address at which other machines reach a port of this node.
    fn address(&self, port: u16) -> String {
        match self.host.parse() {
            Ok(ip) => SocketAddr::new(ip, port).to_string(),
            Err(_) => format!("{}:{port}", self.host),
        }
    }

    /// The address to bind. Unless the host is loopback, that is every interface, because the
    /// host's address may belong to a NAT.
    fn listener(&self, port: u16) -> SocketAddr {
        let ip = match self.host.parse::<IpAddr>() {
            Ok(ip) if ip.is_loopback() => ip,
            Ok(IpAddr::V6(_)) => Ipv6Addr::UNSPECIFIED.into(),
            _ if self.host == "localhost" => Ipv4Addr::LOCALHOST.into(),
            _ => Ipv4Addr::UNSPECIFIED.into(),
        };
        SocketAddr::new(ip, port)
    }
}

/// What the command wrote.
#[derive(Serialize)]
struct InitReport {
    directories: Vec<Directory>,
    /// The value for `TOLLGATE_ADDR`.
    addr: String,
    /// The value for `TOLLGATE_TLS_DIR`.
    tls_dir: String,
}

#[derive(Serialize)]
struct Directory {
    path: String,
    purpose: String,
}

/// Runs the command. If it fails, it leaves nothing behind.
pub(crate) fn run(format: OutputFormat, args: &ClusterInit) -> Result<(), Failure> {
    check_names(args)?;
    let nodes = nodes(args)?;
    let created = fs::DirBuilder::new().mode(0o700).create(&args.dir);
    created.map_err(|error| {
        Failure::usage(format!(
            "cannot create --dir {}: {error}. Name a new directory inside an existing one. To add \
             a certificate to an existing cluster, use `tollgate certs`",
            args.dir.display()
        ))
    })?;
    let report = write(args, &nodes).inspect_err(|_| {
        // This command created the directory, and the first error is the one to report.
        let _ = fs::remove_dir_all(&args.dir);
    })?;
    show(format, &report, to_text)
}

fn check_names(args: &ClusterInit) -> Result<(), Failure> {
    PeerIdentity::new(&args.cluster, Role::Admin, ADMIN)
        .map_err(|error| Failure::usage(format!("--cluster: {error}")))?;
    let mut seen = BTreeSet::new();
    for name in &args.edge {
        PeerIdentity::new(&args.cluster, Role::Edge, name)
            .map_err(|error| Failure::usage(format!("--edge: {error}")))?;
        if !seen.insert(name) {
            return Err(Failure::usage(format!("--edge: `{name}` is given twice")));
        }
    }
    Ok(())
}

/// Pairs the hosts with their ports, and checks that no two listeners collide.
fn nodes(args: &ClusterInit) -> Result<Vec<PlannedNode<'_>>, Failure> {
    let count = args.node.len();
    if count > MEMBERS_MAX {
        return Err(Failure::usage(format!(
            "--node: found {count} hosts, expected at most {MEMBERS_MAX}"
        )));
    }
    let port = |option: &str, ports: &[u16], index: usize| match ports {
        [port] => Ok(*port),
        _ if ports.len() == count => Ok(ports[index]),
        _ => Err(Failure::usage(format!(
            "{option}: found {} ports, expected one for all nodes or one for each of the {count}",
            ports.len()
        ))),
    };
    let mut nodes = Vec::new();
    let mut taken = BTreeSet::new();
    for (id, (index, host)) in (1..).zip(args.node.iter().enumerate()) {
        if ServerName::try_from(host.as_str()).is_err() {
            return Err(Failure::usage(format!(
                "--node: found `{host}`, expected a DNS name or an IP address without a port"
            )));
        }
        let node = PlannedNode {
            id,
            host,
            quic_port: port("--quic-port", &args.quic_port, index)?,
            admin_port: port("--admin-port", &args.admin_port, index)?,
            metrics_port: port("--metrics-port", &args.metrics_port, index)?,
        };
        for (option, protocol, port) in [
            ("--quic-port", "UDP", node.quic_port),
            ("--admin-port", "TCP", node.admin_port),
            ("--metrics-port", "TCP", node.metrics_port),
        ] {
            if !taken.insert((host.to_ascii_lowercase(), protocol, port)) {
                return Err(Failure::usage(format!(
                    "{option}: two listeners would use {protocol} port {port} on {host}. Give \
                     each node its own host, or its own ports"
                )));
            }
        }
        nodes.push(node);
    }
    Ok(nodes)
}

fn write(args: &ClusterInit, nodes: &[PlannedNode<'_>]) -> Result<InitReport, Failure> {
    let ca = args.dir.join(CA_DIR);
    let request = || Certs {
        dir: ca.clone(),
        cluster: args.cluster.clone(),
        days: args.days,
        ..Certs::default()
    };
    certs::make(&Certs {
        edge: args.edge.clone(),
        admin: vec![ADMIN.to_owned()],
        ..request()
    })?;
    let mut directories = Vec::new();
    let mut record = |path: &Path, purpose: String| {
        let path = path.display().to_string();
        directories.push(Directory { path, purpose });
    };
    for node in nodes {
        let hosts = BTreeSet::from([node.host, "localhost", "127.0.0.1"]);
        certs::make(&Certs {
            node: vec![node.id],
            host: hosts.into_iter().map(str::to_owned).collect(),
            ..request()
        })?;
        let name = format!("node-{}", node.id);
        let dir = args.dir.join(&name);
        copy_identity(&ca, &dir, &name)?;
        copy(&ca, &dir, PEPPER)?;
        write_file(&dir.join("node.toml"), &node_file(args, node, nodes))?;
        record(&dir, format!("copy it to {}", node.host));
    }
    for edge in &args.edge {
        let name = format!("edge-{edge}");
        let dir = args.dir.join(&name);
        copy_identity(&ca, &dir, &name)?;
        write_file(&dir.join("edge.toml"), &edge_file(args, &name, nodes))?;
        record(&dir, format!("copy it to the host of edge {edge}"));
    }
    let admin = args.dir.join(ADMIN);
    copy_identity(&ca, &admin, &format!("{}-{ADMIN}", Role::Admin))?;
    record(&admin, "give it to the first administrator".to_owned());
    record(&ca, "keep it safe, and off the servers".to_owned());
    let addresses: Vec<String> = nodes.iter().map(|n| n.address(n.admin_port)).collect();
    Ok(InitReport {
        directories,
        addr: addresses.join(","),
        tls_dir: admin.display().to_string(),
    })
}

/// Creates `dir` with the CA's certificate and the certificate and key called `name`.
fn copy_identity(ca: &Path, dir: &Path, name: &str) -> Result<(), Failure> {
    fs::create_dir(dir).map_err(|error| cannot_write(dir, &error))?;
    copy(ca, dir, CA_CERTIFICATE)?;
    copy(ca, dir, &format!("{name}.pem"))?;
    copy(ca, dir, &format!("{name}.key"))
}

/// Copies a file with its permissions.
fn copy(from: &Path, to: &Path, file: &str) -> Result<(), Failure> {
    let target = to.join(file);
    let copied = fs::copy(from.join(file), &target);
    copied
        .map(drop)
        .map_err(|error| cannot_write(&target, &error))
}

fn write_file(path: &Path, text: &str) -> Result<(), Failure> {
    fs::write(path, text).map_err(|error| cannot_write(path, &error))
}

fn cannot_write(path: &Path, error: &std::io::Error) -> Failure {
    Failure::failed(format!("cannot write {}: {error}", path.display()))
}

/// Formats `dir/name` as a TOML string.
fn quoted_path(dir: &str, name: &str) -> String {
    toml::Value::from(Path::new(dir).join(name).display().to_string()).to_string()
}

fn node_file(args: &ClusterInit, node: &PlannedNode<'_>, nodes: &[PlannedNode<'_>]) -> String {
    let (cluster, id, host) = (&args.cluster, node.id, node.host);
    let data_dir = quoted_path(&args.data_dir, &format!("node-{id}"));
    let [quic, admin, metrics] =
        [node.quic_port, node.admin_port, node.metrics_port].map(|port| node.listener(port));
    let member = |node: &PlannedNode<'_>| {
        let (id, quic) = (node.id, node.address(node.quic_port));
        format!("[[member]]\nnode = {id}\nquic = \"{quic}\"\n")
    };
    let members = nodes.iter().map(member).collect::<Vec<_>>().join("\n");
    format!(
        r#"# Node {id}, on {host}. Relative paths start at this file's directory.
cluster = "{cluster}"
node = {id}
data_dir = {data_dir}

[listen]
quic = "{quic}" # UDP, for nodes and edges
admin = "{admin}" # HTTPS, for administrators
metrics = "{metrics}" # plain HTTP without authentication, so keep it private

[tls]
ca = "{CA_CERTIFICATE}"
certificate = "node-{id}.pem"
key = "node-{id}.key"

[pepper]
file = "{PEPPER}"

# The initial members. The list is the same on every node.
{members}"#
    )
}

fn edge_file(args: &ClusterInit, name: &str, nodes: &[PlannedNode<'_>]) -> String {
    let cluster = &args.cluster;
    let journal = quoted_path(&args.journal_dir, &format!("{name}.journal"));
    let seed = |node: &PlannedNode<'_>| {
        let (id, address) = (node.id, node.address(node.quic_port));
        format!("  {{ id = {id}, address = \"{address}\" }},")
    };
    let seeds = nodes.iter().map(seed).collect::<Vec<_>>().join("\n");
    format!(
        r#"# Relative paths start at this file's directory.
[http]
listen = "127.0.0.1:8081" # no authentication, so open it only to your gateways and applications

[edge]
cluster = "{cluster}"
nodes = [
{seeds}
]
journal = {journal}

[edge.tls]
ca = "{CA_CERTIFICATE}"
certificate = "{name}.pem"
key = "{name}.key"
"#
    )
}

fn to_text(report: &InitReport) -> String {
    let rows = report.directories.iter();
    let rows = rows.map(|dir| vec![dir.path.clone(), dir.purpose.clone()]);
    let export = command_line([
        "export".to_owned(),
        format!("TOLLGATE_ADDR={}", report.addr),
        format!("TOLLGATE_TLS_DIR={}", report.tls_dir),
    ]);
    format!(
        "{}\n\nStart every node with `tollgate server --config node.toml`, and then run:\n\n  \
         {export}\n  tollgate status --wait",
        table(&["directory", "what to do with it"], rows)
    )
}
