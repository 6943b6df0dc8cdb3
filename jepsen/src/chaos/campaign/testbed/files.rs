//! Writes the configuration files and certificates of nodes, edges and gateways.

use super::super::schedule::EDGES;
use std::fmt::Write as _;
use std::net::SocketAddr;
use std::path::Path;
use tollgate::args::Certs;
use tollgate::output::Failure;

/// The cluster's name.
const CLUSTER: &str = "chaos";

/// The recipe for nginx that users are given.
const NGINX_RECIPE: &str = include_str!("../../../../../cluster/gateways/nginx.conf");

/// The addresses on which a node listens.
#[derive(Debug, Clone, Copy)]
pub(crate) struct NodeAddresses {
    pub(crate) quic: SocketAddr,
    pub(crate) admin: SocketAddr,
    pub(crate) metrics: SocketAddr,
}

/// Issues certificates for `nodes`, the edges and the administrator. Existing ones are replaced only
/// if `renew` is true.
pub(crate) fn certificates(
    dir: &Path,
    nodes: Vec<u64>,
    days: u32,
    renew: bool,
) -> Result<(), Failure> {
    let certs = Certs {
        dir: dir.to_owned(),
        cluster: CLUSTER.to_owned(),
        node: nodes,
        edge: (1..=EDGES).map(|edge| edge.to_string()).collect(),
        admin: vec!["admin".to_owned()],
        days,
        renew,
        ..Certs::default()
    };
    tollgate::commands::certs::make(&certs).map(drop)
}

/// A node's file. Snapshots are frequent, so that new and lagging nodes need them. Elections are
/// slower than by default, because a busy machine could otherwise not keep a leader.
pub(super) fn node(id: u64, listen: NodeAddresses, members: &[(u64, SocketAddr)]) -> String {
    let NodeAddresses {
        quic,
        admin,
        metrics,
    } = listen;
    let mut text = format!(
        r#"cluster = "{CLUSTER}"
node = {id}
data_dir = "data/node-{id}"
listen = {{ quic = "{quic}", admin = "{admin}", metrics = "{metrics}" }}
tls = {{ ca = "tls/ca.pem", certificate = "tls/node-{id}.pem", key = "tls/node-{id}.key" }}
pepper = {{ file = "tls/pepper" }}
raft = {{ snapshot_entries = 2000, heartbeat = "200ms", election_min = "1s", election_max = "2s" }}
"#
    );
    for (id, address) in members {
        let _ = write!(text, "\n[[member]]\nnode = {id}\nquic = \"{address}\"\n");
    }
    text
}

pub(super) fn edge(id: u64, http: SocketAddr, members: &[(u64, SocketAddr)]) -> String {
    let seeds = members
        .iter()
        .map(|(id, address)| format!("{{ id = {id}, address = \"{address}\" }}"));
    let seeds = seeds.collect::<Vec<_>>().join(", ");
    format!(
        r#"[http]
listen = "{http}"

[edge]
cluster = "{CLUSTER}"
nodes = [{seeds}]
journal = "data/edge-{id}.journal"
tls = {{ ca = "tls/ca.pem", certificate = "tls/edge-{id}.pem", key = "tls/edge-{id}.key" }}
"#
    )
}

/// The nginx recipe with other addresses, and with a second server that plays the API. With
/// `checks_twice`, the gateway is misconfigured to check each admitted request again.
pub(super) fn nginx(
    listen: SocketAddr,
    edge: SocketAddr,
    api: SocketAddr,
    checks_twice: bool,
) -> Result<String, Failure> {
    let mut additions = format!("access_log off;\n    server {{ listen {api}; return 200; }}");
    for kind in ["client_body", "proxy", "fastcgi", "uwsgi", "scgi"] {
        let _ = write!(additions, "\n    {kind}_temp_path nginx-temp;");
    }
    let check = "auth_request /_tollgate;";
    let mirror = if checks_twice {
        " mirror /_tollgate;"
    } else {
        ""
    };
    let mut text = NGINX_RECIPE.to_owned();
    for (old, new) in [
        ("listen 127.0.0.1:8000 ", format!("listen {listen} ")),
        ("server 127.0.0.1:8081;", format!("server {edge};")),
        ("server 127.0.0.1:3000;", format!("server {api};")),
        ("access_log off;", additions),
        (check, format!("{check}{mirror}")),
    ] {
        if text.matches(old).count() != 1 {
            return Err(Failure::failed(format!(
                "expected `{old}` once in the nginx recipe"
            )));
        }
        text = text.replace(old, &new);
    }
    Ok(text)
}

#[cfg(test)]
mod tests {
    #[test]
    fn every_address_of_the_nginx_recipe_is_replaced() {
        let address = "127.0.0.2:1".parse().unwrap();
        let text = super::nginx(address, address, address, false).unwrap();
        assert!(!text.contains("127.0.0.1"), "{text}");
    }
}
