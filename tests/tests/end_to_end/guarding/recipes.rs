//! Runs a real gateway with its recipe from `cluster/gateways`.

use super::setup::Setup;
use crate::process::{Process, until};
use crate::tools;
use std::net::{SocketAddr, TcpStream};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::{env, fs};
use tollgate_ports::Ports;

/// Finds a gateway's program. Returns `None` if the gateways are missing, and the test is then skipped.
pub(super) fn program(name: &str) -> Option<PathBuf> {
    if tools::is_missing("gateways") {
        return None;
    }
    let path = env::var_os("PATH").unwrap_or_default();
    let unpacked = tools::directory("gateways").join("bin");
    let directories = [unpacked, "/usr/sbin".into()].into_iter();
    let mut files = directories
        .chain(env::split_paths(&path))
        .map(|dir| dir.join(name));
    Some(files.find(|file| file.is_file()).unwrap())
}

/// The edits that the comments of the recipes ask for with a second edge, whose HTTP API and gRPC service
/// have these addresses.
pub(super) fn with_second_edge(http: SocketAddr, grpc: SocketAddr) -> Vec<(&'static str, String)> {
    let after = |line: &'static str, more: String| (line, format!("{line}{more}"));
    let endpoint = "\n              - endpoint: { address: { socket_address: { address: 127.0.0.1, port_value:";
    vec![
        after(
            "server 127.0.0.1:8081;",
            format!(" server {http}; server {http} backup max_fails=0;"),
        ),
        after("forward_auth 127.0.0.1:8081", format!(" {http}")),
        ("health_uri /livez", "health_uri /readyz".to_owned()),
        after(
            "server edge1-unready 127.0.0.1:8081 backup",
            format!(
                "\n    server edge2 {http} check inter 500ms fall 1 rise 1\n    server edge2-unready {http} backup"
            ),
        ),
        (
            "http://127.0.0.1:8081/v1/auth",
            "http://127.0.0.1:8001/v1/auth".to_owned(),
        ),
        after(
            "- url: http://127.0.0.1:8081",
            format!("\n          - url: http://{http}"),
        ),
        after(
            "port_value: 8082 }",
            format!("{endpoint} {} }} }} }}", grpc.port()),
        ),
    ]
}

/// A running gateway, which is stopped when this is dropped.
pub(super) struct Gateway {
    process: Process,
    _ports: Ports,
}

impl Drop for Gateway {
    /// SIGKILL alone would leave the workers of nginx running.
    fn drop(&mut self) {
        self.process.terminate();
    }
}

impl Gateway {
    /// Starts `program` on `setup.front`. `edits` are replacements in the recipe, made before those of
    /// the addresses.
    pub(super) fn start(program: &Path, setup: &Setup, edits: &[(&str, &str)]) -> Self {
        let dir = setup.dir().join("gateway");
        fs::create_dir_all(&dir).unwrap();
        let ports = Ports::claim(1).unwrap();
        for file in
            fs::read_dir(Path::new(env!("CARGO_MANIFEST_DIR")).join("../cluster/gateways")).unwrap()
        {
            let file = file.unwrap();
            let mut text = fs::read_to_string(file.path()).unwrap();
            // HAProxy's internal socket needs a name that no other test has.
            text = text.replace(
                "abns@tollgate",
                &format!("abns@tollgate-{}", setup.front.port()),
            );
            // Only root may write to the directories that nginx uses by default.
            let temporary = ["client_body", "proxy", "fastcgi", "uwsgi", "scgi"]
                .map(|kind| format!("{kind}_temp_path {kind}_temp;"));
            if !rustix::process::geteuid().is_root() {
                text = text.replace("\nhttp {", &format!("\nhttp {{ {}", temporary.concat()));
            }
            for (from, to) in edits {
                text = text.replace(from, to);
            }
            text = text.replace("127.0.0.1:8001", &ports.addresses()[0].to_string());
            for (port, address) in [
                (8081, setup.http),
                (8000, setup.front),
                (8082, setup.grpc),
                (3000, setup.upstream.address),
            ] {
                // The end of the number is part of the pattern, so that 3000 does not match 30001.
                for (before, after) in [
                    (":", "\n"),
                    (":", " "),
                    (":", ";"),
                    (":", "/"),
                    ("port_value: ", " "),
                ] {
                    text = text.replace(
                        &format!("{before}{port}{after}"),
                        &format!("{before}{}{after}", address.port()),
                    );
                }
            }
            fs::write(dir.join(file.file_name()), text).unwrap();
        }
        let name = program.file_name().unwrap().to_str().unwrap();
        let here = dir.to_str().unwrap();
        let arguments: &[&str] = match name {
            "nginx" => &[
                "-p",
                here,
                "-c",
                "nginx.conf",
                "-e",
                "stderr",
                "-g",
                "daemon off; pid nginx.pid; error_log stderr;",
            ],
            "envoy" => &[
                "-c",
                "envoy.yaml",
                "--disable-hot-restart",
                "--concurrency",
                "1",
                "-l",
                "warn",
            ],
            "caddy" => &["run", "--config", "Caddyfile"],
            "traefik" => &["--configFile=traefik.yaml"],
            "haproxy" => &["-f", "haproxy.cfg"],
            other => panic!("there is no recipe for {other}"),
        };
        let mut command = Command::new(program);
        // Caddy keeps state in these directories.
        command
            .args(arguments)
            .envs([("XDG_DATA_HOME", here), ("XDG_CONFIG_HOME", here)]);
        let mut process = Process::spawn(&dir, name, &mut command);
        until("the gateway to listen", || {
            process.must_run();
            TcpStream::connect(setup.front).ok()
        });
        Self {
            process,
            _ports: ports,
        }
    }
}
