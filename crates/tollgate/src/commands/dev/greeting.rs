//! What `dev` prints once it serves: its addresses, a key and commands to try.

use super::Dev;
use super::catalog::Catalog;
use super::cluster::DevNode;
use super::examples;
use super::key::{self, Key};
use crate::cli::output::{OutputFormat, say, warn};
use crate::commands::init;
use serde::Serialize;
use serde_json::json;
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr};
use std::path::Path;
use tollgate_api::support::PortalLink;
use tollgate_edge::Edge;
use tollgate_gateway::Gateway;

/// The state of a running `dev`. `--output json` prints it as it is.
#[derive(Serialize)]
pub(super) struct Greeting {
    proxy: SocketAddr,
    http: SocketAddr,
    grpc: SocketAddr,
    admin: SocketAddr,
    /// The link that opens the console, with a token.
    console: Option<String>,
    /// A link that opens the portal once, for the key's customer.
    portal: Option<String>,
    /// A command that signs up a customer. `None` while there is no key, whose plan it uses.
    signup: Option<String>,
    /// `None` for the sample API.
    upstream: Option<String>,
    /// `None` for the sample catalog.
    catalog: Option<String>,
    data: String,
    key: Option<Key>,
    #[serde(skip)]
    examples: String,
    #[serde(skip)]
    token: Option<String>,
}

/// The address that a client on this machine uses to reach a listener.
pub(super) fn reachable(mut address: SocketAddr) -> SocketAddr {
    match address {
        _ if !address.ip().is_unspecified() => {}
        SocketAddr::V4(_) => address.set_ip(Ipv4Addr::LOCALHOST.into()),
        SocketAddr::V6(_) => address.set_ip(Ipv6Addr::LOCALHOST.into()),
    }
    address
}

impl Greeting {
    pub(super) fn new(
        args: &Dev,
        gateway: &Gateway,
        node: &DevNode,
        upstream: Option<String>,
        key: Option<Key>,
        token: Option<String>,
    ) -> Self {
        let (http, admin) = (gateway.http_addr(), node.admin_address);
        // The token is in the link's fragment, which a browser does not send to the server.
        let link = |token| format!("http://{admin}/console#token={token}");
        Self {
            // `dev` always opens all three listeners.
            proxy: reachable(gateway.proxy_addr().unwrap_or(http)),
            http: reachable(http),
            grpc: reachable(gateway.grpc_addr().unwrap_or(http)),
            admin,
            console: token.as_ref().map(link),
            portal: None,
            signup: None,
            upstream,
            catalog: args.catalog.as_ref().map(|path| path.display().to_string()),
            data: args.data.display().to_string(),
            key,
            examples: String::new(),
            token,
        }
    }

    pub(super) fn text(&self) -> String {
        let Self {
            proxy,
            http,
            grpc,
            data,
            ..
        } = self;
        let upstream = self.upstream.as_deref().unwrap_or("the sample API");
        let catalog = match &self.catalog {
            Some(file) => format!("{file}, applied whenever you save it"),
            None if Path::new(init::FILE).exists() => {
                format!("the sample; add --catalog {} to use yours", init::FILE)
            }
            None => "the sample; `tollgate init` writes it to a file that you can edit".to_owned(),
        };
        let console = self.console.as_deref().unwrap_or("no link");
        let portal = self
            .portal
            .as_deref()
            .unwrap_or("no link; the console makes one for each customer");
        format!(
            "Tollgate is guarding {upstream} at http://{proxy}\n\n  \
             catalog    {catalog}\n  \
             data       {data}\n  \
             console    {console}\n  \
             portal     {portal}\n  \
             gateways   http://{http}/v1/auth, or {grpc} for Envoy\n\n\
             {}\n\n\
             Other commands find this process when you run them in this directory. Try `tollgate usage`.\n\
             Press Ctrl-C to stop.",
            self.examples
        )
    }

    /// Creates the link to the portal. `dev` also works without it, so a failure is only a warning.
    pub(super) async fn link_to_portal(&mut self, node: &DevNode) {
        let Some(key) = &self.key else { return };
        let body =
            json!({ "customer": key.customer, "reason": "the link that tollgate dev prints" });
        match node
            .admin()
            .post::<PortalLink>("/admin/v1/portal-sessions", &[], &body)
            .await
        {
            Ok(link) => self.portal = Some(link.url),
            Err(failure) => warn(format!("there is no link to the portal: {failure}")),
        }
    }

    /// Prints a key if the catalog had no active license until now.
    pub(super) async fn add_first_key(
        &mut self,
        format: OutputFormat,
        node: &DevNode,
        edge: &Edge,
        catalog: &Catalog,
    ) {
        if self.key.is_some() {
            return;
        }
        match key::find_or_create(node, edge, catalog).await {
            Ok(key) => self.key = key,
            Err(failure) => warn(failure.message),
        }
        self.find_examples(edge, catalog).await;
        say(format, &self.examples);
    }

    /// Finds commands to suggest for the key.
    pub(super) async fn find_examples(&mut self, edge: &Edge, catalog: &Catalog) {
        let path = match self.upstream {
            Some(_) => "/",
            None => "/hello",
        };
        self.examples = examples::text(edge, catalog, self.key.as_ref(), self.proxy, path).await;
        if let (Some(key), Some(token)) = (&self.key, &self.token) {
            let signup = examples::signup(self.admin, token, &key.plan);
            self.examples.extend([
                "\n\nYour application signs up a customer like this:\n  ",
                &signup,
            ]);
            self.signup = Some(signup);
        }
    }
}
