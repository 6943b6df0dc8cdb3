//! Runs a real gateway with its recipe from `cluster/gateways`.

use super::setup::Setup;
use crate::process::{Process, until};
use crate::tools;
use std::net::TcpStream;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::{env, fs};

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

/// A running gateway, which is stopped when this is dropped.
pub(super) struct Gateway(Process);

impl Drop for Gateway {
    /// SIGKILL alone would leave the workers of nginx running.
    fn drop(&mut self) {
        self.0.terminate();
    }
}

impl Gateway {
    /// Starts `program` on `setup.front`. `edits` are replacements in the recipe, made before those of
    /// the addresses.
    pub(super) fn start(program: &Path, setup: &Setup, edits: &[(&str, &str)]) -> Self {
        let dir = setup.dir().join("gateway");
        fs::create_dir_all(&dir).unwrap();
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
        Self(process)
    }
}
