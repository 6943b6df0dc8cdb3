//! An HTTP/1.1 client that sends exactly the bytes that a test gives it.

use crate::process::DEADLINE;
use serde_json::Value;
use std::io::{BufRead, BufReader, Read, Write};
use std::net::{Shutdown, SocketAddr, TcpStream};
use tokio::net::TcpSocket;
use tokio::runtime::Runtime;

/// A response. Header names are in lower case.
#[derive(Debug)]
pub(crate) struct Response {
    pub(crate) status: u16,
    headers: Vec<(String, String)>,
    pub(crate) body: String,
}

impl Response {
    /// The value of a header, which must not appear twice.
    pub(crate) fn header(&self, name: &str) -> Option<&str> {
        let mut found = self.headers.iter().filter(|(found, _)| found == name);
        let first = found.next().map(|(_, value)| value.as_str());
        assert!(found.next().is_none(), "{name} is repeated in {self:?}");
        first
    }

    /// The entries of a header that is a list, from all its lines.
    pub(crate) fn list(&self, name: &str) -> Vec<&str> {
        let lines = self.headers.iter().filter(|(found, _)| found == name);
        lines
            .flat_map(|(_, value)| value.split(',').map(str::trim))
            .collect()
    }

    pub(crate) fn json(&self) -> Value {
        serde_json::from_str(&self.body).unwrap_or_else(|_| panic!("not JSON: {self:?}"))
    }

    /// Asserts that this is a problem document with the given status, and returns the document.
    pub(crate) fn problem(&self, status: u16) -> Value {
        assert_eq!(self.status, status, "{self:?}");
        assert_eq!(
            self.header("content-type"),
            Some("application/problem+json"),
            "{self:?}"
        );
        let problem = self.json();
        assert_eq!(problem["status"], status, "{self:?}");
        problem
    }
}

pub(crate) struct Connection(BufReader<TcpStream>);

impl Connection {
    pub(crate) fn open(address: SocketAddr) -> Self {
        Self::of(TcpStream::connect(address).unwrap())
    }

    /// Connects from another address of the loopback network, which no edge trusts.
    pub(crate) fn of_stranger(runtime: &Runtime, address: SocketAddr) -> Self {
        let socket = TcpSocket::new_v4().unwrap();
        socket.bind(([127, 0, 0, 2], 0).into()).unwrap();
        let stream = runtime
            .block_on(socket.connect(address))
            .unwrap()
            .into_std()
            .unwrap();
        stream.set_nonblocking(false).unwrap();
        Self::of(stream)
    }

    fn of(stream: TcpStream) -> Self {
        stream.set_read_timeout(Some(DEADLINE)).unwrap();
        stream.set_nodelay(true).unwrap();
        Self(BufReader::new(stream))
    }

    pub(crate) fn write(&mut self, bytes: &str) {
        self.0.get_mut().write_all(bytes.as_bytes()).unwrap();
    }

    /// Writes to a peer that may answer and close the connection before it has read everything.
    pub(crate) fn write_until_closed(&mut self, bytes: &str) {
        let _ = self.0.get_mut().write_all(bytes.as_bytes());
    }

    /// Sends the head of a request. `start` is its method and target.
    pub(crate) fn send(&mut self, start: &str, headers: &[&str]) -> &mut Self {
        let lines: String = headers.iter().map(|line| format!("{line}\r\n")).collect();
        self.write(&format!(
            "{start} HTTP/1.1\r\nhost: api.example\r\n{lines}\r\n"
        ));
        self
    }

    pub(crate) fn line(&mut self) -> String {
        let mut line = String::new();
        self.0.read_line(&mut line).unwrap();
        line.trim_end().to_owned()
    }

    /// Reads the status and the headers, and leaves the body unread.
    pub(crate) fn head(&mut self) -> Response {
        let first = self.line();
        let status = first
            .split(' ')
            .nth(1)
            .and_then(|status| status.parse().ok());
        let headers = std::iter::from_fn(|| {
            let line = self.line();
            let (name, value) = line.split_once(':')?;
            Some((name.to_ascii_lowercase(), value.trim().to_owned()))
        });
        Response {
            status: status.unwrap_or_else(|| panic!("not a status line: {first:?}")),
            headers: headers.collect(),
            body: String::new(),
        }
    }

    /// Reads one chunk of a chunked body, or `None` at its end.
    pub(crate) fn chunk(&mut self) -> Option<String> {
        let length = usize::from_str_radix(&self.line(), 16).unwrap();
        let chunk = self.exactly(length);
        self.line();
        (length > 0).then_some(chunk)
    }

    pub(crate) fn response(&mut self) -> Response {
        let mut response = self.head();
        response.body = match response.header("content-length") {
            Some(length) => self.exactly(length.parse().unwrap()),
            None => std::iter::from_fn(|| self.chunk()).collect(),
        };
        response
    }

    /// Waits for the next byte, and returns true if the peer closes the connection instead.
    pub(crate) fn is_closed(&mut self) -> bool {
        match self.0.read(&mut [0]) {
            Ok(count) => count == 0,
            Err(error) => error.kind() == std::io::ErrorKind::ConnectionReset,
        }
    }

    /// Reads and discards everything until the peer closes the connection.
    pub(crate) fn drain(&mut self) {
        let _ = self.0.read_to_end(&mut Vec::new());
    }

    /// Closes the sending half of the connection, which a server takes as the client hanging up.
    pub(crate) fn hang_up(&mut self) {
        self.0.get_ref().shutdown(Shutdown::Write).unwrap();
    }

    fn exactly(&mut self, length: usize) -> String {
        let mut bytes = vec![0; length];
        self.0.read_exact(&mut bytes).unwrap();
        String::from_utf8_lossy(&bytes).into_owned()
    }
}

/// Makes one request on a connection of its own.
pub(crate) fn request(address: SocketAddr, start: &str, headers: &[&str]) -> Response {
    Connection::open(address).send(start, headers).response()
}

pub(crate) fn bearer(key: &str) -> String {
    format!("Authorization: Bearer {key}")
}
