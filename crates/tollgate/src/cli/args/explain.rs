//! Options of `explain`.

use super::ConnectionArgs;
use crate::cli::host::HostPort;
use clap::Args;
use std::net::IpAddr;
use std::path::PathBuf;
use tollgate_gateway::{is_method, is_path};

/// Options of `explain`.
#[derive(Debug, Args)]
pub struct Explain {
    /// A file with the key or access token, or `-` for standard input. A file keeps it out of the
    /// process list. Without it, the request has no credential.
    #[arg(long, value_name = "FILE")]
    pub credential_file: Option<PathBuf>,
    /// A license to ask about through the admin API, in place of a credential. Its recent refusals are
    /// shown too.
    #[arg(long, value_name = "ID", conflicts_with_all = ["credential_file", "edge", "key"])]
    pub license: Option<String>,
    /// The same for a key, by its public id.
    #[arg(long, value_name = "ID", conflicts_with_all = ["credential_file", "edge"])]
    pub key: Option<String>,
    /// The request's method.
    #[arg(long, default_value = "GET", value_parser = method)]
    pub method: String,
    /// The request's path, exactly as a client sends it.
    #[arg(long, default_value = "/", value_parser = path)]
    pub path: String,
    /// The HTTP API of the edge to ask, as a URL or as host:port. The default is the `tollgate dev`
    /// that runs in this directory.
    #[arg(long, value_name = "URL", value_parser = edge)]
    pub edge: Option<HostPort>,
    /// The client's IP address.
    #[arg(long, value_name = "ADDRESS")]
    pub client_ip: Option<IpAddr>,
    /// The end user.
    #[arg(long)]
    pub user: Option<String>,
    /// An attribute of the request, such as team=red. It may be repeated.
    #[arg(long, value_name = "NAME=VALUE", value_parser = attribute)]
    pub attribute: Vec<(String, String)>,
    /// A cost in place of the route's, such as tokens=900. It may be repeated.
    #[arg(long, value_name = "METER=UNITS", value_parser = cost)]
    pub cost: Vec<(String, u64)>,
    /// Scopes to require in addition to the route's.
    #[arg(long, value_delimiter = ',')]
    pub scopes: Vec<String>,
    /// A feature to require in addition to the route's.
    #[arg(long)]
    pub feature: Option<String>,
    /// How to reach the admin API, for --license and --key.
    #[command(flatten)]
    pub admin: ConnectionArgs,
}

fn method(text: &str) -> Result<String, &'static str> {
    let method = is_method(text).then(|| text.to_ascii_uppercase());
    method.ok_or("expected an HTTP method, such as GET")
}

fn path(text: &str) -> Result<String, &'static str> {
    let path = is_path(text).then(|| text.to_owned());
    path.ok_or("expected a path that starts with a slash, such as /v1/orders")
}

pub(super) fn edge(text: &str) -> Result<HostPort, &'static str> {
    let address = text.strip_prefix("http://").unwrap_or(text);
    let address = address.trim_end_matches('/').parse();
    address.or(Err(
        "expected an http URL with a port and no path, such as http://127.0.0.1:8081",
    ))
}

fn attribute(text: &str) -> Result<(String, String), &'static str> {
    let (name, value) = text
        .split_once('=')
        .ok_or("expected NAME=VALUE, such as team=red")?;
    Ok((name.to_owned(), value.to_owned()))
}

fn cost(text: &str) -> Result<(String, u64), &'static str> {
    let cost = text.split_once('=');
    let cost = cost.and_then(|(meter, units)| Some((meter.to_owned(), units.parse().ok()?)));
    cost.ok_or("expected METER=UNITS, such as tokens=900")
}
