//! A cluster, an edge and an upstream for one test, or for several cases that share them.

use super::upstream::Upstream;
use crate::process::{Exit, PROGRAM, Process, run, until};
use crate::repeats;
use serde_json::Value;
use std::fs;
use std::net::SocketAddr;
use std::path::Path;
use std::process::Command;
use tempfile::TempDir;
use tollgate_ports::Ports;

/// Each entry becomes a plan, a customer and a license of that name, with this one limit.
const PLANS: [(&str, &str); 6] = [
    ("large", "quota = 1_000_000\nwindow = \"open\""),
    ("suspended", "quota = 1_000_000\nwindow = \"open\""),
    ("spent", "quota = 1\nwindow = \"month\""),
    ("three-hundred", "quota = 300\nwindow = \"open\""),
    (
        "fail-open",
        "quota = 1_000_000\nwindow = \"open\"\non_unavailable = \"allow\"",
    ),
    ("one-at-a-time", "permits = 1"),
];

/// Arguments that keep `tollgate dev` off the default ports, which another test may have.
pub(super) const FREE_PORTS: [&str; 6] = [
    "--listen",
    "0",
    "--proxy-listen",
    "0",
    "--admin-listen",
    "0",
];

/// Starts `tollgate dev`, and returns it with everything that it printed before it began to serve.
pub(crate) fn start_dev(dir: &Path, arguments: &[&str]) -> (Process, String) {
    let mut dev = Process::spawn(
        dir,
        "dev",
        Command::new(PROGRAM)
            .arg("dev")
            .args(FREE_PORTS)
            .args(arguments),
    );
    let printed = until("the greeting of dev", || {
        dev.must_run();
        let printed = dev.said();
        (printed.contains("Press Ctrl-C") || printed.contains("\n}\n")).then_some(printed)
    });
    (dev, printed)
}

/// The object that `tollgate dev --output json` printed, without any log lines around it.
pub(crate) fn greeting(printed: &str) -> Value {
    let (start, end) = (printed.find("{\n").unwrap(), printed.find("\n}\n").unwrap());
    serde_json::from_str(&printed[start..end + 2]).unwrap()
}

pub(crate) fn address(text: &Value) -> SocketAddr {
    text.as_str().unwrap().parse().unwrap()
}

/// A `tollgate dev` that serves as the cluster, and a separate `tollgate edge` with every listener.
pub(super) struct Setup {
    pub(super) edge: Option<Process>,
    pub(super) cluster: Option<Process>,
    pub(super) upstream: Upstream,
    pub(super) http: SocketAddr,
    pub(super) grpc: SocketAddr,
    pub(super) proxy: SocketAddr,
    /// A free port for a gateway.
    pub(super) front: SocketAddr,
    /// The HTTP API of the edge inside `dev`.
    pub(super) second_http: SocketAddr,
    /// The reverse proxy of the edge inside `dev`.
    pub(super) second_proxy: SocketAddr,
    _ports: Ports,
    dir: TempDir,
}

impl Setup {
    pub(super) fn start() -> Self {
        let mut setup = Self::without_edge();
        setup.start_edge("", "");
        setup
    }

    /// Runs cases that inject no fault into the cluster, one after the other on the same one. Each case gets
    /// a customer of its own, whose license on a large plan is its second argument, and starts its own edge.
    pub(super) fn share(cases: &[fn(&mut Self, &str)]) {
        let license = |number| format!("case-{number}");
        let entry = |id: String| {
            format!(
                "[[customer]]\nid = \"{id}\"\n[[license]]\nid = \"{id}\"\ncustomer = \"{id}\"\nplan = \"large-plan\"\n"
            )
        };
        let licenses: String = (0..cases.len()).map(license).map(entry).collect();
        let mut setup = Self::with_catalog(&(Self::usual_catalog() + &licenses));
        for (number, case) in cases.iter().enumerate() {
            case(&mut setup, &license(number));
            if let Some(edge) = setup.edge.take() {
                edge.stop();
            }
            repeats::note_recovery();
        }
    }

    pub(super) fn without_edge() -> Self {
        Self::with_catalog(&Self::usual_catalog())
    }

    fn usual_catalog() -> String {
        let entry = |(id, limit): (&str, &str)| {
            let status = if id == "suspended" { id } else { "active" };
            format!(
                "[[plan]]\nid = \"{id}-plan\"\n[[plan.limit]]\nname = \"calls\"\nmeter = \"requests\"\nper = \"customer\"\n{limit}\n\
                 [[customer]]\nid = \"{id}-inc\"\n\
                 [[license]]\nid = \"{id}\"\ncustomer = \"{id}-inc\"\nplan = \"{id}-plan\"\nstatus = \"{status}\"\n"
            )
        };
        PLANS.map(entry).concat()
    }

    /// A cluster with this catalog, and no edge but the one inside `dev`.
    pub(super) fn with_catalog(catalog: &str) -> Self {
        let dir = tempfile::tempdir().unwrap();
        let upstream = Upstream::start();
        fs::write(dir.path().join("catalog.toml"), catalog).unwrap();
        let (cluster, printed) = start_dev(
            dir.path(),
            &[
                "--catalog",
                "catalog.toml",
                "--output",
                "json",
                "--upstream",
                &upstream.address.to_string(),
            ],
        );
        let ports = Ports::claim(4).unwrap();
        let [http, grpc, proxy, front] = ports.addresses().try_into().unwrap();
        Self {
            edge: None,
            cluster: Some(cluster),
            upstream,
            http,
            grpc,
            proxy,
            front,
            second_http: address(&greeting(&printed)["http"]),
            second_proxy: address(&greeting(&printed)["proxy"]),
            _ports: ports,
            dir,
        }
    }

    pub(super) fn dir(&self) -> &Path {
        self.dir.path()
    }

    /// The settings of an edge that joins the cluster. It soon notices if the cluster is gone.
    pub(super) fn edge_settings(&self) -> String {
        let written = fs::read_to_string(self.dir().join(".tollgate/edge.toml")).unwrap();
        format!("max_stale = \"4s\"\nkeepalive = \"200ms\"\n{written}")
    }

    /// The same settings as the contents of an `[edge]` section.
    pub(super) fn edge_section(&self) -> String {
        self.edge_settings()
            .replace("[[nodes]]", "[[edge.nodes]]")
            .replace("[tls]", "[edge.tls]")
    }

    /// Writes `edge.toml`, with further lines for its `[http]` and `[proxy]` sections.
    pub(super) fn configure_edge(&self, http: &str, proxy: &str) {
        let edge = self.edge_section();
        let upstream = match proxy.contains("upstream =") {
            true => String::new(),
            false => format!("upstream = \"http://{}\"", self.upstream.address),
        };
        let text = format!(
            "[http]\nlisten = \"{}\"\n{http}\n[grpc]\nlisten = \"{}\"\n[proxy]\nlisten = \"{}\"\n{upstream}\n{proxy}\n\
             [edge]\njournal = \"edge.journal\"\n{edge}",
            self.http, self.grpc, self.proxy
        );
        fs::write(self.dir().join("edge.toml"), text).unwrap();
    }

    pub(super) fn start_edge(&mut self, http: &str, proxy: &str) {
        self.configure_edge(http, proxy);
        self.adopt_edge(Process::start(self.dir(), "edge", "edge.toml", &[]));
    }

    /// Waits until an edge that was just started is ready.
    pub(super) fn adopt_edge(&mut self, mut edge: Process) {
        edge.await_ready(self.http);
        self.edge = Some(edge);
    }

    /// Runs an administrative command, which finds the cluster without flags.
    pub(super) fn admin(&self, words: &[&str]) -> Value {
        run(self.dir(), &[words, &["--output", "json"]].concat(), &[]).json(Exit::Ok)
    }

    /// Creates a key, and returns its public id and its credential.
    pub(super) fn key(&self, license: &str) -> (String, String) {
        let key = self.admin(&["key", "create", "--license", license, "--reason", "a test"]);
        ["key", "credential"]
            .map(|field| key[field].as_str().unwrap().to_owned())
            .into()
    }

    /// The units that are billed to a license so far.
    pub(super) fn billed(&self, license: &str) -> u64 {
        let rows = self.admin(&["usage", "--license", license]);
        rows.as_array()
            .unwrap()
            .iter()
            .map(|row| row["units"].as_u64().unwrap())
            .sum()
    }
}
