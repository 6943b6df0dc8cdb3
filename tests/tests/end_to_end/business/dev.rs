//! A `tollgate dev`, with its command line and a client of its admin API.

use crate::guarding::setup::{address, greeting, start_dev};
use crate::process::{DEADLINE, Exit, Process, Said, run};
use crate::repeats::when_available;
use serde_json::Value;
use std::fs;
use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::sync::atomic::{AtomicU64, Ordering};
use tempfile::TempDir;

/// A `tollgate dev`, which may send to loopback. Its first administrator is called `admin`.
pub(super) struct Dev {
    pub(super) process: Process,
    pub(super) dir: TempDir,
    /// The edge's HTTP API.
    pub(super) edge: SocketAddr,
    pub(super) api: Api,
}

impl Dev {
    /// Starts with the sample catalog.
    pub(super) fn start() -> Self {
        Self::start_in(tempfile::tempdir().unwrap(), &[])
    }

    pub(super) fn with_catalog(catalog: &str) -> Self {
        let dir = tempfile::tempdir().unwrap();
        fs::write(dir.path().join("catalog.toml"), catalog).unwrap();
        Self::start_in(dir, &["--catalog", "catalog.toml"])
    }

    fn start_in(dir: TempDir, arguments: &[&str]) -> Self {
        let (process, printed) =
            start_dev(dir.path(), &[arguments, &["--output", "json"]].concat());
        let greeting = greeting(&printed);
        let (_, token) = greeting["console"]
            .as_str()
            .unwrap()
            .split_once("#token=")
            .unwrap();
        Self {
            process,
            dir,
            edge: address(&greeting["http"]),
            api: Api {
                address: address(&greeting["admin"]),
                token: token.to_owned(),
                keys: AtomicU64::new(0),
            },
        }
    }

    pub(super) fn crash_and_restart(self) -> Self {
        drop(self.process);
        Self::start_in(self.dir, &[])
    }

    pub(super) fn write(&self, file: &str, text: &str) {
        fs::write(self.dir.path().join(file), text).unwrap();
    }

    /// Runs a command. Its words are separated by `|`, or else by spaces.
    pub(super) fn run_with(&self, line: &str, env: &[(&str, &str)]) -> Said {
        let words = Vec::from_iter(line.split(if line.contains('|') { '|' } else { ' ' }));
        when_available(line, || run(self.dir.path(), &words, env))
    }

    pub(super) fn run(&self, line: &str) -> Said {
        self.run_with(line, &[])
    }

    pub(super) fn json(&self, line: &str, exit: Exit) -> Value {
        self.run(&format!("{line} --output json")).json(exit)
    }

    pub(super) fn text(&self, line: &str) -> String {
        let said = self.run(line);
        assert_eq!(said.exit(), Exit::Ok, "{said}");
        said.out()
    }

    /// Runs a command that changes something. Its words are separated by `|`.
    pub(super) fn change(&self, line: &str) -> Said {
        let key = self.api.new_key();
        self.run(&format!(
            "{line}|--reason|a test|--idempotency-key|{key}|--output|json"
        ))
    }
}

/// A client of the admin API over plain HTTP, with an admin token.
pub(super) struct Api {
    pub(super) address: SocketAddr,
    pub(super) token: String,
    /// The number of idempotency keys that were used.
    pub(super) keys: AtomicU64,
}

impl Api {
    pub(super) fn new_key(&self) -> String {
        format!("test-{}", self.keys.fetch_add(1, Ordering::Relaxed))
    }

    pub(super) fn get(&self, path: &str) -> Value {
        self.expect(200, &format!("GET {path}"), &Value::Null)
    }

    #[track_caller]
    pub(super) fn expect(&self, status: u16, start: &str, body: &Value) -> Value {
        let (found, response) = self.send(start, body);
        assert_eq!(found, status, "{start} {body}: {response}");
        response
    }

    pub(super) fn send(&self, start: &str, body: &Value) -> (u16, Value) {
        self.send_with(start, &format!("idempotency-key: {}", self.new_key()), body)
    }

    /// Sends a request until the node is available. `start` is the method and the path below `/admin/v1`.
    pub(super) fn send_with(&self, start: &str, headers: &str, body: &Value) -> (u16, Value) {
        let body = if body.is_null() {
            String::new()
        } else {
            body.to_string()
        };
        let (start, length) = (start.replacen(' ', " /admin/v1", 1), body.len());
        let Self { address, token, .. } = self;
        let request = format!(
            "{start} HTTP/1.1\r\nhost: {address}\r\nconnection: close\r\ncontent-length: {length}\r\n\
             authorization: Bearer {token}\r\nx-tollgate-reason: a test\r\n{headers}\r\n\r\n{body}"
        );
        when_available(&start, || {
            let mut stream = TcpStream::connect(address).unwrap();
            stream.set_read_timeout(Some(DEADLINE)).unwrap();
            stream.write_all(request.as_bytes()).unwrap();
            let mut response = String::new();
            stream.read_to_string(&mut response).unwrap();
            let (head, body) = response.split_once("\r\n\r\n").unwrap();
            let status: u16 = head.split(' ').nth(1).unwrap().parse().unwrap();
            assert_eq!(
                status >= 400,
                head.contains("application/problem+json"),
                "{response}"
            );
            (status, serde_json::from_str::<Value>(body).unwrap())
        })
    }
}
