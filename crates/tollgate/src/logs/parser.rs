//! A streaming parser for access logs, plain or gzip. It recognises the format of each line.
//!
//! An invalid line is counted and skipped. Reading fails only if the source does, for example
//! because a gzip file is truncated. The parser ignores the referrer and user agent, and does not
//! follow a growing file. `tests/suite/log_formats.rs` has examples of every format, and
//! `tests/suite/access_log.rs` of invalid lines.

use std::fmt;
use std::io::{self, BufRead, BufReader, Cursor, Read};
use std::time::Duration;

use flate2::bufread::MultiGzDecoder;

use super::field::{FieldKey, LogField};
use super::formats::{Formats, LogRecord};
use super::utf16::Utf16Reader;

/// The longest valid line, in bytes without its newline. A longer line is skipped and counted as
/// bad. Web servers limit the request line to 8 KiB by default, which leaves 56 KiB for the
/// referrer and user agent.
pub const MAX_LINE_BYTES: usize = 64 * 1024;

/// The number of bad lines whose position and reason a [`LineCounts`] keeps. All are counted.
pub const KEPT_BAD_LINES: usize = 5;

/// The error message for a file in which no line is a request.
pub const NO_LOG: &str = "no line could be parsed as a request: expected an access log, plain or gzip, in the combined \
     or common format, as one JSON object per line, or from Envoy, HAProxy, AWS ALB, CloudFront or IIS";

/// The size of each read buffer, before and after decompression, in bytes.
const BUFFER_BYTES: usize = 128 * 1024;

/// The value of [`LogLine::client`] if the line does not name a client.
pub const NO_CLIENT: &str = "-";

/// The first two bytes of every gzip file.
const GZIP_MAGIC: [u8; 2] = [0x1f, 0x8b];

/// One request, as the web server logged it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct LogLine<'a> {
    /// When the server logged the request, in milliseconds since the Unix epoch.
    pub time_ms: u64,
    /// The client's IP address or host name, without a port, or [`NO_CLIENT`]. It is never empty.
    pub client: &'a str,
    /// The user that the server authenticated, or `None` if the log has `-`.
    pub user: Option<&'a str>,
    /// The request's method, such as `GET`; letters, digits, `-` and `_`.
    pub method: &'a str,
    /// The request's target without its scheme, host and query. It is never empty. Percent and backslash escapes
    /// are kept as logged. Invalid UTF-8 is replaced by U+FFFD.
    pub path: &'a str,
    /// The response's status, 0 to 999 (nginx logs 000 and 499 for requests it never answered). It
    /// is 0 if the line has none.
    pub status: u16,
    /// The same as [`LogEntry::response_bytes`], but 0 if the line does not have it.
    pub bytes: u64,
}

/// One request, with the fields that only some formats have.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub struct LogEntry<'a> {
    /// The fields that every format has.
    pub line: LogLine<'a>,
    /// The original client's IP address according to `X-Forwarded-For`: the first public address in
    /// the header, or its first address if all are private.
    pub forwarded_for: Option<&'a str>,
    /// The size of the response. HAProxy, ALB and W3C logs include the headers in it.
    pub response_bytes: Option<u64>,
    /// The size of the request. nginx, ALB and W3C logs include the headers in it.
    pub request_bytes: Option<u64>,
    /// How long the server took for the request.
    pub duration: Option<Duration>,
}

/// The reason why a line is not a valid request.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum BadReason {
    /// Nothing on the line.
    Empty,
    /// Longer than [`MAX_LINE_BYTES`].
    TooLong,
    /// The time is not preceded by client, identity and user, with an optional virtual host first.
    Fields,
    /// The client is empty or not UTF-8.
    Client,
    /// No time in brackets, not in the format, no such day, or before 1970.
    Time,
    /// No quoted request after the time, or its closing quote is missing.
    Quotes,
    /// The server logged `-` or an empty string, because the client sent no request.
    NoRequest,
    /// The request is not a method and a target (often a TLS handshake on a plain port).
    Request,
    /// The status is not three digits.
    Status,
    /// The number of bytes is neither digits nor `-`, or does not fit.
    Bytes,
    /// The line starts like a JSON object, but is not valid JSON.
    Json,
    /// A JSON object has no usable value for a field that every request needs.
    JsonField(LogField),
    /// The time is not in the form that the line's format uses.
    Timestamp,
    /// A W3C line has more or fewer values than its `#Fields` directive names.
    Columns,
    /// A W3C log has no column for a field that every request needs.
    MissingColumn(LogField),
    /// The line is another message of the server, such as an error.
    OtherMessage,
    /// The line has a carriage return in its middle, so it probably holds several requests.
    CarriageReturn,
}

impl fmt::Display for BadReason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Empty => f.write_str("empty line"),
            Self::TooLong => write!(f, "the line is longer than {MAX_LINE_BYTES} bytes"),
            Self::Fields => {
                f.write_str("expected exactly `client identity user` before the time in brackets")
            }
            Self::Client => f.write_str("the client field is empty or is not valid UTF-8"),
            Self::Time => f.write_str("expected a time such as `[17/May/2015:10:05:03 +0000]`"),
            Self::Quotes => f.write_str("expected a request in quotes after the time"),
            Self::NoRequest => f.write_str("the client sent no request"),
            Self::Request => f.write_str("expected a request such as `GET /path HTTP/1.1`"),
            Self::Status => f.write_str("expected a status of three digits after the request"),
            Self::Bytes => f.write_str("expected a number of bytes or `-` after the status"),
            Self::CarriageReturn => f.write_str(
                "the line has a carriage return in its middle; lines must end in LF or CRLF",
            ),
            Self::Json => f.write_str("expected one complete JSON object on the line"),
            Self::JsonField(field) => write!(
                f,
                "the JSON object has no valid {field}; name its key with --field {field}=KEY"
            ),
            Self::Timestamp => f.write_str("the time is not valid in this log format"),
            Self::Columns => f.write_str("expected one value for each name in the #Fields line"),
            Self::MissingColumn(field) => {
                write!(f, "the #Fields line has no column for the {field}")
            }
            Self::OtherMessage => f.write_str("a message of the server that is not a request"),
        }
    }
}

/// The position of an invalid line and what is wrong with it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct BadLine {
    /// 1 for the log's first line.
    pub number: u64,
    /// What is wrong with it.
    pub reason: BadReason,
}

impl fmt::Display for BadLine {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "line {}: {}", self.number, self.reason)
    }
}

/// Counts of what has been read so far. `good + bad` is the number of lines, apart from the
/// directives of a W3C log.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct LineCounts {
    /// The number of lines returned as requests.
    pub good: u64,
    /// The number of invalid lines.
    pub bad: u64,
    /// Bytes of text taken from the log, after decompression.
    pub text_bytes: u64,
    /// The first [`KEPT_BAD_LINES`] bad lines, in order.
    pub first_bad: Vec<BadLine>,
}

impl LineCounts {
    /// All whole lines read, good and bad.
    #[must_use]
    pub fn lines(&self) -> u64 {
        self.good + self.bad
    }

    /// True if the file has lines but none of them is a request, so it is not an access log.
    #[must_use]
    pub fn is_no_log(&self) -> bool {
        self.good == 0 && self.bad > 0
    }

    /// Describes the first few bad lines, and then says how many more there are.
    pub fn bad_lines(&self) -> impl Iterator<Item = String> {
        let more = self.bad.saturating_sub(self.first_bad.len() as u64);
        let more = (more > 0).then(|| format!("{more} more bad lines"));
        self.first_bad.iter().map(ToString::to_string).chain(more)
    }

    fn count_bad(&mut self, number: u64, reason: BadReason) {
        self.bad += 1;
        if self.first_bad.len() < KEPT_BAD_LINES {
            self.first_bad.push(BadLine { number, reason });
        }
    }
}

/// The source failed before its end. The lines returned so far are valid, and a line that the
/// failure cut off is not returned.
#[derive(Debug, thiserror::Error)]
#[error("{} ended early, after {lines} complete lines ({text_bytes} bytes of text): {source}; {}",
    if *.gzip { "the gzip log" } else { "the log" },
    if *.gzip { "the file is truncated or damaged: fetch it again" } else { "try to read it again" })]
pub struct ReadError {
    /// Whole lines read before, good and bad.
    pub lines: u64,
    /// Bytes of text read before, after decompression, the cut-off line included.
    pub text_bytes: u64,
    /// Whether the source is a gzip file.
    pub gzip: bool,
    /// The underlying error.
    pub source: io::Error,
}

/// A log being read, line by line, in bounded memory.
pub struct AccessLog<'r> {
    reader: Box<dyn BufRead + Send + 'r>,
    gzip: bool,
    ended: bool,
    /// The raw bytes of the current line. The buffer is kept to reuse its memory.
    raw: Vec<u8>,
    /// The current line as text.
    text: String,
    formats: Formats,
    /// The current request, which an [`LogEntry`] borrows.
    record: LogRecord,
    line_number: u64,
    unreadable: u64,
    tally: LineCounts,
}

impl fmt::Debug for AccessLog<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("AccessLog")
            .field("gzip", &self.gzip)
            .field("ended", &self.ended)
            .field("tally", &self.tally)
            .finish_non_exhaustive()
    }
}

impl<'r> AccessLog<'r> {
    /// Starts reading `source`. Its first two bytes determine whether it is gzip, with one or more
    /// members, UTF-16 with a byte order mark, or UTF-8.
    ///
    /// # Errors
    /// The source cannot be read at all.
    pub fn open(mut source: impl Read + Send + 'r) -> Result<Self, ReadError> {
        let mut head = Vec::with_capacity(GZIP_MAGIC.len());
        source
            .by_ref()
            .take(GZIP_MAGIC.len() as u64)
            .read_to_end(&mut head)
            .map_err(|source| ReadError {
                lines: 0,
                text_bytes: 0,
                gzip: false,
                source,
            })?;
        let gzip = head == GZIP_MAGIC;
        let utf16 = Utf16Reader::byte_order(&head);
        let whole = BufReader::with_capacity(BUFFER_BYTES, Cursor::new(head).chain(source));
        let reader: Box<dyn BufRead + Send + 'r> = if gzip {
            Box::new(BufReader::with_capacity(
                BUFFER_BYTES,
                MultiGzDecoder::new(whole),
            ))
        } else if let Some(byte_order) = utf16 {
            Box::new(BufReader::new(Utf16Reader::new(
                Box::new(whole),
                byte_order,
            )))
        } else {
            Box::new(whole)
        };
        Ok(Self {
            reader,
            gzip,
            ended: false,
            raw: Vec::new(),
            text: String::new(),
            formats: Formats::default(),
            record: LogRecord::default(),
            line_number: 0,
            unreadable: 0,
            tally: LineCounts::default(),
        })
    }

    /// Sets the keys under which JSON lines have these fields, in place of the usual keys.
    #[must_use]
    pub fn with_keys(mut self, keys: &[FieldKey]) -> Self {
        self.formats.json_keys = keys.to_vec();
        self
    }

    /// Returns the next request, or `None` at the end. Bad lines are counted and skipped.
    ///
    /// # Errors
    /// Fails if the source does. Later calls then return `None`.
    pub fn next_line(&mut self) -> Result<Option<LogLine<'_>>, ReadError> {
        Ok(self.next_entry()?.map(|entry| entry.line))
    }

    /// Like [`Self::next_line`], but also returns the fields that only some formats have.
    ///
    /// # Errors
    /// Fails if the source does. Later calls then return `None`.
    pub fn next_entry(&mut self) -> Result<Option<LogEntry<'_>>, ReadError> {
        loop {
            let parsed = match self.read_line()? {
                LineResult::End => return Ok(None),
                LineResult::TooLong => Err(BadReason::TooLong),
                LineResult::Line if self.text.trim_end().contains('\r') => {
                    Err(BadReason::CarriageReturn)
                }
                LineResult::Line => {
                    // Joined files can have a byte order mark at the start of any line.
                    let text = self.text.trim_start_matches('\u{feff}');
                    if self.formats.take_directive(text) {
                        self.line_number += 1;
                        continue;
                    }
                    self.formats.parse(text, &mut self.record)
                }
            };
            self.line_number += 1;
            let Err(reason) = parsed else {
                self.tally.good += 1;
                return Ok(Some(self.record.entry()));
            };
            self.tally.count_bad(self.line_number, reason);
            let is_understood = matches!(
                reason,
                BadReason::Empty | BadReason::NoRequest | BadReason::OtherMessage
            );
            self.unreadable += u64::from(!is_understood);
        }
    }

    /// The number of the line that was read last, counting from 1.
    #[must_use]
    pub fn line_number(&self) -> u64 {
        self.line_number
    }

    /// The number of bad lines that may have been requests. It leaves out the lines that are known
    /// to hold none: empty lines, connections without a request, and other messages of the server.
    #[must_use]
    pub fn unreadable(&self) -> u64 {
        self.unreadable
    }

    /// The counts so far. They are final once [`Self::next_line`] has returned `None` or an error.
    #[must_use]
    pub fn tally(&self) -> &LineCounts {
        &self.tally
    }

    /// Takes one line into `self.text`, without its line ending.
    fn read_line(&mut self) -> Result<LineResult, ReadError> {
        self.raw.clear();
        // Two bytes more than a line may have: room for its `\r\n`.
        if self.ended || self.read_until_newline(MAX_LINE_BYTES + 2)? == 0 {
            self.ended = true;
            return Ok(LineResult::End);
        }
        let mut complete = self.raw.ends_with(b"\n");
        if complete {
            self.raw.pop();
        }
        if self.raw.ends_with(b"\r") {
            self.raw.pop();
        }
        if self.raw.len() > MAX_LINE_BYTES {
            while !complete {
                self.raw.clear();
                complete =
                    self.read_until_newline(MAX_LINE_BYTES)? == 0 || self.raw.ends_with(b"\n");
            }
            return Ok(LineResult::TooLong);
        }
        self.text.clear();
        match std::str::from_utf8(&self.raw) {
            Ok(text) => self.text.push_str(text),
            Err(_) => self.text.push_str(&String::from_utf8_lossy(&self.raw)),
        }
        Ok(LineResult::Line)
    }

    /// Appends to `self.raw` until a newline, the end of the source or `limit` bytes, and returns
    /// the number of bytes read.
    fn read_until_newline(&mut self, limit: usize) -> Result<usize, ReadError> {
        let before = self.raw.len();
        let outcome = self
            .reader
            .by_ref()
            .take(limit as u64)
            .read_until(b'\n', &mut self.raw);
        self.tally.text_bytes += (self.raw.len() - before) as u64;
        outcome.map_err(|source| {
            self.ended = true;
            ReadError {
                lines: self.line_number,
                text_bytes: self.tally.text_bytes,
                gzip: self.gzip,
                source,
            }
        })
    }
}

/// What [`AccessLog::read_line`] found.
enum LineResult {
    Line,
    TooLong,
    End,
}
