//! Takes the steps of one page, in a directory and on ports of its own.

use super::page::{self, Step};
use crate::guarding::upstream::Upstream;
use crate::process::{DEADLINE, PROGRAM, Process, until};
use crate::tools;
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};
use std::{env, fs};
use tempfile::TempDir;
use tollgate_ports::Ports;

/// The flags of `dev`, with the ports that they default to.
const LISTENERS: [(&str, u16); 3] = [
    ("--proxy-listen", 8080),
    ("--listen", 8081),
    ("--admin-listen", 8082),
];

/// How long an `eventually` block may take. It ends before [`DEADLINE`], so that its output can be reported.
const PATIENCE: Duration = DEADLINE.checked_div(2).unwrap();

pub(super) struct Reader {
    dev: Option<Process>,
    upstream: Upstream,
    ports: Ports,
    dir: TempDir,
}

impl Reader {
    pub(super) fn new() -> Self {
        let dir = tempfile::tempdir().unwrap();
        fs::create_dir(dir.path().join(".bin")).unwrap();
        std::os::unix::fs::symlink(PROGRAM, dir.path().join(".bin/tollgate")).unwrap();
        fs::write(dir.path().join(".variables"), "").unwrap();
        Self {
            dev: None,
            upstream: Upstream::start(),
            ports: Ports::claim(LISTENERS.len()).unwrap(),
            dir,
        }
    }

    /// Each documented port, with the one that stands for it.
    fn port_map(&self) -> impl Iterator<Item = (u16, u16)> {
        let listeners = LISTENERS.iter().zip(self.ports.addresses());
        let listeners = listeners.map(|((_, documented), own)| (*documented, own.port()));
        // Port 3000 is replaced first, because it is the beginning of free ports such as 30001.
        [(3000, self.upstream.address.port())]
            .into_iter()
            .chain(listeners)
    }

    pub(super) fn with_own_ports(&self, text: &str) -> String {
        let mut text = text.to_owned();

        for (documented, own) in self.port_map() {
            for before in ["localhost:", "127.0.0.1:", "-listen "] {
                text = text.replace(&format!("{before}{documented}"), &format!("{before}{own}"));
            }
        }
        text
    }

    pub(super) fn take(&mut self, step: &Step) -> Result<(), String> {
        match step {
            Step::Save { name, text } => {
                fs::write(self.dir.path().join(name), text).map_err(|error| error.to_string())
            }
            Step::Dev(rest) => self.start_dev(rest),
            Step::Script(script) => match self.run(script, "--fail-with-body")? {
                printed if printed.contains("\"allowed\":false") => {
                    Err(format!("{script}was refused: {printed}"))
                }
                _ => Ok(()),
            },
            Step::Shown {
                command,
                output,
                is_awaited,
            } => {
                let deadline = Instant::now() + PATIENCE;
                let compare = || match self.run(command, "")? {
                    printed if page::matches(output, &printed) => Ok(()),
                    printed => Err(format!(
                        "{command}\nprinted\n{printed}\nbut the page shows\n{output}"
                    )),
                };
                until(command, || {
                    Some(compare())
                        .filter(|result| result.is_ok() || !is_awaited || Instant::now() > deadline)
                })
            }
        }
    }

    fn start_dev(&mut self, rest: &str) -> Result<(), String> {
        if let Some(previous) = self.dev.take() {
            previous.stop();
        }
        let mut words = vec!["exec tollgate dev".to_owned()];
        for ((flag, _), own) in LISTENERS.iter().zip(self.ports.addresses()) {
            if !rest.contains(flag) {
                // The page may have given this port to another listener.
                let is_taken = rest.contains(&own.port().to_string());
                words.push(format!("{flag} {}", if is_taken { 0 } else { own.port() }));
            }
        }
        let mut shell = self.shell(&(words.join(" ") + rest), "")?;
        let dev = self
            .dev
            .insert(Process::spawn(self.dir.path(), ".dev", &mut shell));
        until("the greeting of dev", || {
            if dev.has_ended() {
                return Some(Err(format!("tollgate dev{rest}\nended: {}", dev.said())));
            }
            dev.said().contains("Press Ctrl-C").then_some(Ok(()))
        })
    }

    /// Runs commands that must succeed, and returns their standard output.
    fn run(&self, script: &str, curl_flags: &str) -> Result<String, String> {
        let output = self.shell(script, curl_flags)?.output().unwrap();
        let [printed, errors] =
            [&output.stdout, &output.stderr].map(|bytes| String::from_utf8_lossy(bytes));
        if !output.status.success() {
            return Err(format!(
                "{script}\nended with {}:\n{printed}\n{errors}",
                output.status
            ));
        }
        Ok(printed.into_owned())
    }

    /// A shell for the script, with the variables that earlier scripts have set.
    fn shell(&self, script: &str, curl_flags: &str) -> Result<Command, String> {
        self.refuse_other_hosts(script)?;
        self.copy_named_files(script);
        let (dir, seconds) = (self.dir.path().display(), DEADLINE.as_secs());
        let mut shell = Command::new("bash");
        shell
            .arg("-c")
            .arg(format!(
                "curl() {{ command curl -q -sS --max-time {seconds} {curl_flags} \"$@\"; }}\n\
                 source .variables\n\
                 set -aeuo pipefail\n\
                 {script}\n\
                 export -p > '{dir}/.variables'"
            ))
            .current_dir(self.dir.path())
            .stdin(Stdio::null())
            .env_clear()
            .env("PATH", format!("{dir}/.bin:{}", env::var("PATH").unwrap()));
        Ok(shell)
    }

    fn refuse_other_hosts(&self, script: &str) -> Result<(), String> {
        let is_own = |rest: &str| {
            let port = rest
                .trim_start_matches("localhost:")
                .trim_start_matches("127.0.0.1:");
            self.port_map()
                .any(|(_, own)| port.starts_with(&own.to_string()))
        };
        let starts = ["://", "localhost:", "127.0.0.1:"];
        if starts
            .iter()
            .flat_map(|start| script.split(start).skip(1))
            .all(is_own)
        {
            return Ok(());
        }
        Err(format!(
            "{script}\nnames another host or port. Use 127.0.0.1:3000, or mark the block as not run"
        ))
    }

    fn copy_named_files(&self, script: &str) {
        for word in script.split_whitespace() {
            let (from, to) = (tools::root().join(word), self.dir.path().join(word));
            if (word.starts_with("crates/") || word.starts_with("cluster/")) && from.is_file() {
                fs::create_dir_all(to.parent().unwrap()).unwrap();
                fs::copy(from, to).unwrap();
            }
        }
    }
}
