//! `tollgate standalone`, and what it shares with nodes and edges: SIGHUP, readiness and exit codes.
//!
//! `cargo xtask deploy` runs the same under systemd, and follows the guide that grows a server.

use super::deploy::{start, tollgate};
use crate::process::{DEADLINE, Exit, PROGRAM, Process, Said, get, post, until};
use rustix::process::{Pid, Signal, kill_process_group};
use serde_json::{Value, json};
use std::fs;
use std::net::SocketAddr;
use std::os::unix::net::UnixDatagram;
use std::os::unix::process::CommandExt;
use std::path::PathBuf;
use tempfile::TempDir;
use tollgate::harness::process::clean_command;
use tollgate_ports::Ports;

const FILE: &str = "out/server/tollgate-server.toml";

/// The files of a standalone server, with ports for a second node and a second edge.
struct Site {
    home: TempDir,
    ports: Ports,
}

/// The positions in [`Site::ports`]. The second node and edge add [`SECOND`].
const QUIC: usize = 0;
const ADMIN: usize = 1;
const METRICS: usize = 2;
const HTTP: usize = 3;
const SECOND: usize = 4;

impl Site {
    fn new() -> Self {
        let (home, ports) = (tempfile::tempdir().unwrap(), Ports::claim(8).unwrap());
        let site = Self { home, ports };
        let [quic, admin, metrics] = [QUIC, ADMIN, METRICS].map(|it| site.address(it).port());
        site.json(&format!(
            "cluster init --standalone --dir out --data-dir data --edge b --journal-dir . \
             --quic-port {quic} --admin-port {admin} --metrics-port {metrics}"
        ));
        site.edit(FILE, "0.0.0.0", "127.0.0.1");
        for (file, http) in [(FILE, HTTP), ("out/edge-b/edge.toml", SECOND + HTTP)] {
            site.edit(file, "127.0.0.1:8081", &site.address(http).to_string());
        }
        let [admin, metrics] = [ADMIN, METRICS].map(|it| site.address(SECOND + it).port());
        let [first, second] = [QUIC, SECOND + QUIC].map(|it| site.address(it));
        site.json(&format!(
            "node init 2 --dir out --data-dir data --member 1={first},2={second} \
             --admin-port {admin} --metrics-port {metrics}"
        ));
        site
    }

    fn address(&self, position: usize) -> SocketAddr {
        self.ports.addresses()[position]
    }

    fn path(&self, file: &str) -> PathBuf {
        self.home.path().join(file)
    }

    fn edit(&self, file: &str, from: &str, to: &str) {
        let text = fs::read_to_string(self.path(file)).unwrap();
        assert!(text.contains(from), "no `{from}` in {text}");
        fs::write(self.path(file), text.replace(from, to)).unwrap();
    }

    fn run(&self, line: &str) -> Said {
        let addr = self.address(ADMIN).to_string();
        let variables = [("TOLLGATE_ADDR", &*addr), ("TOLLGATE_TLS_DIR", "out/admin")];
        tollgate(self.home.path(), line, &variables)
    }

    fn json(&self, line: &str) -> Value {
        self.run(&format!("{line} --output json")).json(Exit::Ok)
    }

    /// Starts a process as systemd would, and waits until it reports its start.
    fn start(&self, dir: &str, line: &str) -> Process {
        let sockets = tempfile::tempdir().unwrap();
        let path = sockets.path().join("notify");
        let socket = UnixDatagram::bind(&path).unwrap();
        socket.set_read_timeout(Some(DEADLINE)).unwrap();
        let process = start(
            &self.path(dir),
            line,
            &[("NOTIFY_SOCKET", path.to_str().unwrap())],
        );
        let mut message = [0; 64];
        let length = socket.recv(&mut message).unwrap();
        assert_eq!(&message[..length], b"READY=1\n");
        process
    }

    fn start_server(&self) -> Process {
        let mut server = self.start(".", &format!("standalone --config {FILE}"));
        server.await_ready(self.address(HTTP));
        self.json("status --wait 2m");
        server
    }

    /// Checks what SIGHUP does with a broken key and with a renewed one.
    fn check_reloads(
        &self,
        process: &Process,
        dir: &str,
        (role, name): (&str, &str),
        metrics: usize,
    ) {
        let metric = |name: &str| -> u64 {
            let page = get(&self.address(metrics), "/metrics").unwrap().1;
            let prefix = format!("tollgate_certificate_{name} ");
            let value = page.lines().find_map(|line| line.strip_prefix(&prefix));
            value.unwrap().parse().unwrap()
        };
        let reload = |failed: u64| {
            process.signal(Signal::HUP);
            until("a reload", || {
                (metric("reload_failed") == failed).then_some(())
            });
        };
        // Only a reload on request logs this, so the periodic one cannot make the test pass.
        let unchanged = || process.said().matches("have not changed").count();
        let before = unchanged();
        reload(0);
        until("a line in the log", || (unchanged() > before).then_some(()));

        let expires = metric("expires_timestamp_seconds");
        let file =
            |dir: &str, extension: &str| self.path(&format!("{dir}/{role}-{name}.{extension}"));
        fs::write(file(dir, "key"), "no key").unwrap();
        reload(1);
        assert_eq!(metric("expires_timestamp_seconds"), expires);
        self.json(&format!(
            "certs --dir out/ca --cluster tollgate --{role} {name} --renew --days 400"
        ));
        for extension in ["pem", "key"] {
            fs::copy(file("out/ca", extension), file(dir, extension)).unwrap();
        }
        reload(0);
        assert!(metric("expires_timestamp_seconds") > expires);
        let log = process.said();
        let loaded = log
            .lines()
            .rfind(|line| line.contains("loaded new certificates"));
        assert!(loaded.unwrap().contains("INFO"), "{log}");
    }
}

#[test]
fn a_server_starts_empty_and_keeps_its_usage_through_a_restart_and_a_restore() {
    let site = Site::new();
    assert_eq!(
        site.json(&format!("config check {FILE}"))["kind"],
        "standalone"
    );
    let server = site.start_server();
    assert!(!site.run("export").out().contains("[["));
    let catalog = include_str!("../../../../cluster/catalog.toml");
    fs::write(site.path("catalog.toml"), catalog).unwrap();
    site.json("apply -f catalog.toml --reason test");
    let key = site.json("key create --license acme-starter --reason test");
    let body = json!({ "credential": key["credential"] }).to_string();
    let admit_one = || {
        until("an allowed check", || {
            let (_, answer) = post(&site.address(HTTP), "/v1/check", &body)?;
            answer.contains("\"allowed\":true").then_some(())
        });
    };
    admit_one();
    assert!(!server.said().contains("tg_"), "{}", server.said());
    server.stop();

    let server = site.start_server();
    assert_eq!(site.json("usage --customer acme")[0]["units"], 1);
    site.json("backup save last.backup");
    server.stop();
    fs::remove_dir_all(site.path("out/server/data")).unwrap();
    site.json(&format!("backup restore last.backup --config {FILE}"));
    let server = site.start_server();
    assert_eq!(site.json("usage --customer acme")[0]["units"], 1);
    admit_one();
    server.stop();
}

#[test]
fn wrong_settings_of_a_server_are_named_before_any_data_is_written() {
    let site = Site::new();
    for (good, bad, expected) in [
        ("[pepper]", "[peper]", "unknown field `peper`"),
        ("journal =", "diary =", "unknown field `diary`"),
        (
            "[edge]\ncluster = \"",
            "[edge]\ncluster = \"x",
            "`edge.cluster` is `xtollgate`",
        ),
    ] {
        site.edit(FILE, good, bad);
        for command in ["standalone --config", "config check"] {
            site.run(&format!("{command} {FILE}"))
                .fails(Exit::Usage, &[FILE, expected]);
        }
        site.edit(FILE, bad, good);
    }
    for (line, expected) in [
        (
            &*format!("server --config {FILE}"),
            "use `tollgate standalone`",
        ),
        (
            "standalone --config out/node-2/node.toml",
            "missing field `edge`",
        ),
        (
            "cluster init --standalone --dir new --node a,b",
            "expected one with",
        ),
        (
            "cluster init --standalone --dir new --edge standalone",
            "own edge",
        ),
        ("cluster init --dir new --node a", "--cluster"),
        ("cluster init --dir new --cluster c", "--node"),
    ] {
        site.run(line).fails(Exit::Usage, &[expected]);
    }
    assert!(!site.path("out/server/data").exists() && !site.path("new").exists());
}

#[test]
fn every_process_reports_its_start_and_reloads_its_certificates_on_sighup() {
    let site = Site::new();
    // These two have no cluster yet.
    let node = site.start("out/node-2", "server --config node.toml");
    site.check_reloads(&node, "out/node-2", ("node", "2"), SECOND + METRICS);
    let edge = site.start("out/edge-b", "edge --config edge.toml");
    site.check_reloads(&edge, "out/edge-b", ("edge", "b"), SECOND + HTTP);
    let server = site.start_server();
    site.check_reloads(&server, "out/server", ("node", "1"), METRICS);
    site.check_reloads(&server, "out/server", ("edge", "standalone"), HTTP);
}

#[test]
fn lost_data_has_an_exit_code_of_its_own_only_on_request() {
    let site = Site::new();
    let _server = site.start_server();
    let mut node = site.start("out/node-2", "server --config node.toml");
    site.json(&format!(
        "node add 2={} --reason test",
        site.address(SECOND + QUIC)
    ));
    node.await_ready(site.address(SECOND + METRICS));
    node.stop();
    fs::remove_dir_all(site.path("out/node-2/data")).unwrap();

    let line = "server --config out/node-2/node.toml";
    site.run(line).fails(Exit::Failed, &["Its data was lost"]);
    let mut detailed = clean_command(PROGRAM, site.home.path());
    detailed.args(line.split(' ')).arg("--detailed-exit-codes");
    assert_eq!(detailed.output().unwrap().status.code(), Some(77));
}

#[test]
fn the_first_server_of_a_grown_cluster_stops_if_it_has_lost_its_data() {
    let site = Site::new();
    let server = site.start_server();
    let mut node = site.start("out/node-2", "server --config node.toml");
    site.json(&format!(
        "node add 2={} --reason test",
        site.address(SECOND + QUIC)
    ));
    node.await_ready(site.address(SECOND + METRICS));
    drop(server);
    fs::remove_dir_all(site.path("out/server/data")).unwrap();
    for entry in fs::read_dir(site.path("out/server"))
        .unwrap()
        .map(|it| it.unwrap().path())
    {
        if entry.extension().is_some_and(|it| it == "journal") {
            fs::remove_file(entry).unwrap();
        }
    }

    let mut server = start(
        site.home.path(),
        &format!("standalone --config {FILE}"),
        &[],
    );
    until("the server to stop", || server.has_ended().then_some(()));
    assert!(
        server
            .said()
            .contains("node 2 takes this node for a member"),
        "{}",
        server.said()
    );
    node.must_run();
}

#[test]
fn the_demo_takes_its_nodes_along_when_its_terminal_closes() {
    let home = tempfile::tempdir().unwrap();
    // The tests themselves may run under `nohup`.
    let mut command = clean_command("env", home.path());
    command.args(["--default-signal=HUP", PROGRAM, "demo", "--dir", "demo"]);
    let mut demo = Process::spawn(home.path(), "output", command.process_group(0));
    until("the demo's nodes", || {
        demo.must_run();
        demo.said().contains("Started three nodes").then_some(())
    });
    let group = Pid::from_raw(demo.pid().try_into().unwrap()).unwrap();
    kill_process_group(group, Signal::HUP).unwrap();
    until("the demo's end", || demo.has_ended().then_some(()));
    assert!(
        kill_process_group(group, Signal::KILL).is_err(),
        "some processes stayed"
    );
}

#[test]
fn a_server_that_has_backups_does_not_start_without_its_data() {
    let site = Site::new();
    site.edit(FILE, "\n[http]", "\n[backup]\nto = \"backups\"\n[http]");
    let server = site.start_server();
    until("a backup", || {
        (site.run("backup inspect out/server/backups").exit() == Exit::Ok).then_some(())
    });
    server.stop();
    fs::remove_dir_all(site.path("out/server/data")).unwrap();
    site.run(&format!("standalone --config {FILE}"))
        .fails(Exit::Failed, &["has no data", "backup restore"]);
}
