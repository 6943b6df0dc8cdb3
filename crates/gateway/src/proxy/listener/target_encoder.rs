//! [`TargetEncoder`]: percent-encodes the bytes in a request line that hyper would refuse.
//!
//! Hand-written clients send `?q={"a":1}` as it is, and most servers accept that. The encoder has to know
//! where each request begins. It follows only `Content-Length`, and leaves the rest of a connection alone
//! after a chunked body, an upgrade, or anything else that it is not sure of.

use crate::guard::encode_invalid_utf8;
use percent_encoding::percent_encode_byte;

/// How much of each line is remembered. A `Content-Length` header that is longer ends the encoding.
const LINE_BYTES_MAX: usize = 64;

#[derive(Clone, Copy, Default, PartialEq, Eq)]
enum Position {
    #[default]
    Path,
    Query,
    Headers,
    Body,
    Unknown,
}

/// Rewrites the bytes that a client sends on one connection.
#[derive(Default)]
pub(crate) struct TargetEncoder {
    position: Position,
    /// The start of the current line.
    line: Vec<u8>,
    /// The bytes of a character that is not complete yet.
    character: Vec<u8>,
    body_bytes: Option<usize>,
}

impl TargetEncoder {
    /// Takes the next `length` bytes if none of them can change, so that a body need not be copied.
    pub(crate) fn skip(&mut self, length: usize) -> bool {
        match (self.position, &mut self.body_bytes) {
            (Position::Body, Some(left)) if *left >= length => {
                *left -= length;
                true
            }
            (position, _) => position == Position::Unknown,
        }
    }

    /// Appends what hyper is to read in place of `input`.
    pub(crate) fn encode(&mut self, mut input: &[u8], output: &mut Vec<u8>) {
        while !self.skip(input.len()) && !input.is_empty() {
            let part;
            if self.position == Position::Body {
                (part, input) = input.split_at(self.body_bytes.take().unwrap_or(0));
                output.extend_from_slice(part);
                self.position = Position::Path;
                continue;
            }
            let end = input.iter().position(|byte| *byte == b'\n');
            (part, input) = input.split_at(end.map_or(input.len(), |end| end + 1));
            match self.position {
                Position::Headers => output.extend_from_slice(part),
                _ => part.iter().for_each(|byte| self.encode_byte(*byte, output)),
            }
            let room = LINE_BYTES_MAX - self.line.len();
            self.line
                .extend(part.iter().take(room).map(u8::to_ascii_lowercase));
            if end.is_some() {
                self.position = self.after_line().unwrap_or(Position::Unknown);
                self.line.clear();
            }
        }
        output.extend_from_slice(input);
    }

    fn encode_byte(&mut self, byte: u8, output: &mut Vec<u8>) {
        if !byte.is_ascii() {
            self.character.push(byte);
            if str::from_utf8(&self.character).is_err_and(|error| error.error_len().is_none()) {
                return;
            }
        }
        if !self.character.is_empty() {
            output.extend(encode_invalid_utf8(&self.character).bytes());
            self.character.clear();
        }
        match (byte, self.position) {
            (b'<' | b'>', _) | (b'"', Position::Query) | (b'`', Position::Path) => {
                output.extend(percent_encode_byte(byte).bytes());
            }
            _ if byte.is_ascii() => output.push(byte),
            _ => {}
        }
        if byte == b'?' {
            self.position = Position::Query;
        }
    }

    /// What follows the line that has just ended, if that is certain.
    fn after_line(&mut self) -> Option<Position> {
        let line = &self.line[..];
        match (line, self.position) {
            (b"\r\n" | b"\n", Position::Headers) => return Some(Position::Body),
            (b"\r\n" | b"\n", _) => return Some(Position::Path),
            _ => {}
        }
        if let Some(value) = line.strip_prefix(b"content-length:") {
            let value = str::from_utf8(value.strip_suffix(b"\n")?.trim_ascii()).ok()?;
            let earlier = self.body_bytes.replace(value.parse().ok()?);
            return earlier.is_none().then_some(Position::Headers);
        }
        // `PRI` begins a connection of HTTP/2.
        let others = [
            "transfer-encoding",
            "upgrade:",
            "connect ",
            "pri ",
            " ",
            "\t",
        ];
        let is_known = !others
            .iter()
            .any(|start| line.starts_with(start.as_bytes()));
        is_known.then_some(Position::Headers)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_request_lines_change_however_the_bytes_arrive() {
        let sent = b"GET /\"`?q=\"<\xc3\xa4\xe0\xe1 HTTP/1.1\r\nA: <\xe0\r\n\r\n";
        let read = b"GET /\"%60?q=%22%3C\xc3\xa4%E0%E1 HTTP/1.1\r\nA: <\xe0\r\n\r\n";
        let padded = format!("PUT / HTTP/1.1\nContent-Length: {:064}\n\n", 999);
        for (before, goes_on) in [
            ("\r\n", true),
            (
                "PUT / HTTP/1.1\r\nContent-LENGTH: 9\r\n\r\n\n\nGET /?<",
                true,
            ),
            ("PUT / HTTP/1.1\nContent-Length:0\n\n", true),
            ("PUT / HTTP/1.1\nContent-Length: 999\n\n", false),
            ("PUT / HTTP/1.1\nContent-Length: 1, 1\n\n", false),
            (
                "PUT / HTTP/1.1\nTransfer-Encoding: chunked\n\nff\r\n",
                false,
            ),
            ("GET / HTTP/1.1\nUpgrade: websocket\n\n", false),
            ("PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n", false),
            (&padded, false),
        ] {
            let input = [sent, before.as_bytes(), sent].concat();
            let last: &[u8] = if goes_on { read } else { sent };
            for size in 1..=input.len() {
                let (mut encoder, mut output) = (TargetEncoder::default(), Vec::new());
                for part in input.chunks(size) {
                    encoder.encode(part, &mut output);
                }
                assert_eq!(
                    output,
                    [read, before.as_bytes(), last].concat(),
                    "{before} by {size}"
                );
            }
        }
    }
}
