//! A minimal blocking HTTP/1.1 client, so that the load generator takes little CPU from the servers.

use crate::Failure;
use crate::load::{ALLOWED, Client, connect};
use serde_json::Value;
use std::io::{BufRead, BufReader, Read, Write};
use std::net::{SocketAddr, TcpStream};

/// A connection that is kept alive between requests.
pub(crate) struct Http(BufReader<TcpStream>);

impl Http {
    pub(crate) fn open(address: SocketAddr) -> Result<Self, Failure> {
        connect(address).map(Self)
    }

    /// Returns the status and the body of the response.
    fn send(&mut self, request: &str) -> Result<(u16, String), Failure> {
        self.0.get_mut().write_all(request.as_bytes())?;
        let mut line = String::new();
        self.0.read_line(&mut line)?;
        let status = line
            .split(' ')
            .nth(1)
            .ok_or("the connection was closed")?
            .parse()?;
        let mut length = None;
        loop {
            line.clear();
            self.0.read_line(&mut line)?;
            let Some((name, value)) = line.split_once(':') else {
                break;
            };
            if name.eq_ignore_ascii_case("content-length") {
                length = Some(value.trim().parse()?);
            }
        }
        let mut body = vec![0; length.ok_or("the response has no content-length")?];
        self.0.read_exact(&mut body)?;
        Ok((status, String::from_utf8(body)?))
    }
}

impl Client for Http {
    fn check(&mut self, key: &str) -> Result<String, Failure> {
        let body = format!(r#"{{"credential":"{key}"}}"#);
        let (status, body) = self.send(&format!(
            "POST /v1/check HTTP/1.1\r\nhost: localhost\r\ncontent-type: application/json\r\n\
             content-length: {}\r\n\r\n{body}",
            body.len()
        ))?;
        if status != 200 {
            return Ok(format!("status {status}"));
        }
        // A refusal also has status 200.
        let decision: Value = serde_json::from_str(&body)?;
        if decision["allowed"] == true {
            return Ok(ALLOWED.to_owned());
        }
        let reason = decision["reason"]
            .as_str()
            .ok_or("a refusal has no reason")?;
        Ok(format!("refused: {reason}"))
    }
}

fn get(address: SocketAddr, path: &str) -> Result<(u16, String), Failure> {
    Http::open(address)?.send(&format!("GET {path} HTTP/1.1\r\nhost: localhost\r\n\r\n"))
}

pub(crate) fn is_ready(address: SocketAddr) -> bool {
    matches!(get(address, "/readyz"), Ok((200, _)))
}

/// Reads a metric that has no labels.
pub(crate) fn metric(address: SocketAddr, name: &str) -> Result<f64, Failure> {
    let (_, page) = get(address, "/metrics")?;
    let mut lines = page.lines();
    let value = lines.find_map(|line| line.strip_prefix(name)?.strip_prefix(' '));
    Ok(value
        .ok_or(format!("{address} has no metric {name}"))?
        .parse()?)
}
