//! The typed admin API: single resources, sign-ups and the OpenAPI document.

mod conflicts;
mod contract;
mod requests;
mod signups;
mod subscriptions;

use crate::process::{DEADLINE, PROGRAM, Process, Said, run, until};
use crate::repeats::when_available;
use serde_json::Value;
use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::process::Command;
use std::sync::atomic::{AtomicU64, Ordering};
use tempfile::TempDir;

/// A `tollgate dev` with the sample catalog.
struct Dev {
    _process: Process,
    dir: TempDir,
    /// The edge's HTTP API.
    edge: SocketAddr,
    api: Api,
}

/// A client of the admin API over plain HTTP, with an admin token.
struct Api {
    address: SocketAddr,
    token: String,
    /// The number of idempotency keys that were used.
    keys: AtomicU64,
}

impl Dev {
    fn start() -> Self {
        let dir = tempfile::tempdir().unwrap();
        let words = "dev --listen 0 --proxy-listen 0 --grpc-listen 0 --output json".split(' ');
        let mut process = Process::spawn(dir.path(), "dev", Command::new(PROGRAM).args(words));
        let greeting: Value = until("the greeting of dev", || {
            process.must_run();
            let printed = process.said();
            let (start, end) = (printed.find("{\n")?, printed.find("\n}\n")?);
            serde_json::from_str(&printed[start..end + 2]).ok()
        });
        let text = |field: &str| greeting[field].as_str().unwrap();
        Self {
            _process: process,
            dir,
            edge: text("http").parse().unwrap(),
            api: Api {
                address: text("admin").parse().unwrap(),
                token: text("console").split_once("#token=").unwrap().1.to_owned(),
                keys: AtomicU64::new(0),
            },
        }
    }

    /// Runs a command whose words are separated by `|`.
    fn run(&self, line: &str) -> Said {
        let words: Vec<&str> = line.split('|').collect();
        when_available(line, || run(self.dir.path(), &words, &[]))
    }

    /// Runs a command that changes something.
    fn change(&self, line: &str) -> Said {
        let key = self.api.new_key();
        self.run(&format!(
            "{line}|--reason|a test|--idempotency-key|{key}|--output|json"
        ))
    }
}

impl Api {
    fn new_key(&self) -> String {
        format!("test-{}", self.keys.fetch_add(1, Ordering::Relaxed))
    }

    fn get(&self, path: &str) -> Value {
        self.expect(200, &format!("GET {path}"), &Value::Null)
    }

    #[track_caller]
    fn expect(&self, status: u16, start: &str, body: &Value) -> Value {
        let (found, response) = self.send(start, body);
        assert_eq!(found, status, "{start} {body}: {response}");
        response
    }

    fn send(&self, start: &str, body: &Value) -> (u16, Value) {
        self.send_with(start, &format!("idempotency-key: {}", self.new_key()), body)
    }

    /// Sends a request until the node is available. `start` is the method and the path below `/admin/v1`.
    fn send_with(&self, start: &str, headers: &str, body: &Value) -> (u16, Value) {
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
