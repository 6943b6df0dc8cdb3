//! [`ResponseReader`]: finds the usage in a JSON response or a stream of events, in bounded memory.

use super::formats::{Format, Meaning, is_error};
use super::reported::Reported;
use super::scanner::Scanner;
use bytes::Bytes;
use flate2::write::{MultiGzDecoder, ZlibDecoder};
use http::{HeaderMap, header};
use std::io::{self, Write};

/// The most bytes of a line that are held back because it may turn out to be the chunk with the usage.
const HELD_BYTES_MAX: usize = 16 * 1024;
/// The most compressed bytes that are decoded at once. They can grow a thousandfold.
const COMPRESSED_BYTES_MAX: usize = 256;
const DATA: &[u8] = b"data:";

/// The line of an event stream that is being read.
#[derive(Default)]
struct Line {
    /// Its first bytes, up to the length of [`DATA`].
    start: Vec<u8>,
    has_usage: bool,
    has_content: bool,
    held: Vec<u8>,
}

enum Decoder {
    Gzip(MultiGzDecoder<Vec<u8>>),
    Deflate(ZlibDecoder<Vec<u8>>),
    Unreadable,
}

impl Decoder {
    fn decode(&mut self, bytes: &[u8]) -> io::Result<Vec<u8>> {
        let write = |to: &mut dyn Write| to.write_all(bytes).and_then(|()| to.flush());
        Ok(std::mem::take(match self {
            Self::Gzip(it) => write(it).map(|()| it.get_mut())?,
            Self::Deflate(it) => write(it).map(|()| it.get_mut())?,
            Self::Unreadable => return Err(io::ErrorKind::Unsupported.into()),
        }))
    }
}

pub(super) struct ResponseReader {
    format: &'static dyn Format,
    pub(super) reported: Reported,
    pub(super) has_body: bool,
    is_event_stream: bool,
    /// True if the chunk with the usage is taken out of the stream.
    pub(super) hides_usage: bool,
    decoder: Option<Box<Decoder>>,
    scanner: Scanner,
    line: Line,
    /// True if the line before was hidden, so that the empty one after it is too.
    was_hidden: bool,
}

impl ResponseReader {
    pub(super) fn new(format: &'static dyn Format, hides_usage: bool) -> Self {
        Self {
            format,
            hides_usage,
            reported: Reported::default(),
            has_body: false,
            is_event_stream: false,
            decoder: None,
            scanner: Scanner::default(),
            line: Line::default(),
            was_hidden: false,
        }
    }

    pub(super) fn read_head(&mut self, headers: &HeaderMap) {
        let value = |name| {
            headers
                .get(name)
                .map(|it| it.as_bytes().to_ascii_lowercase())
        };
        self.is_event_stream =
            value(header::CONTENT_TYPE).is_some_and(|it| it.starts_with(b"text/event-stream"));
        // The request has asked for no compression, but a server may ignore that.
        let encoding = value(header::CONTENT_ENCODING).filter(|it| it != b"identity");
        self.decoder = encoding.map(|encoding| {
            Box::new(match &encoding[..] {
                b"gzip" | b"x-gzip" => Decoder::Gzip(MultiGzDecoder::new(Vec::new())),
                b"deflate" => Decoder::Deflate(ZlibDecoder::new(Vec::new())),
                _ => Decoder::Unreadable,
            })
        });
        self.hides_usage &= self.is_event_stream && self.decoder.is_none();
    }

    /// False if the response is compressed in a way that cannot be decoded.
    pub(super) fn is_readable(&self) -> bool {
        !matches!(self.decoder.as_deref(), Some(Decoder::Unreadable))
    }

    /// True if the counts so far are the last ones, unless more follow. Some servers end a stream without
    /// saying that the answer is finished.
    pub(super) fn has_last_counts(&self, is_complete: bool) -> bool {
        let it = &self.reported;
        !self.line.has_usage_in_doubt(&self.scanner)
            && (it.is_finished || !self.is_event_stream || (is_complete && !it.has_error))
    }

    /// Reads the next bytes of the body, and replaces them by what the client gets.
    pub(super) fn read(&mut self, data: &mut Bytes) {
        self.has_body |= !data.is_empty();
        let mut shown = Vec::new();
        let Some(mut decoder) = self.decoder.take() else {
            self.read_decoded(data, &mut shown);
            if self.hides_usage {
                *data = shown.into();
            }
            return;
        };
        for piece in data.chunks(COMPRESSED_BYTES_MAX) {
            match decoder.decode(piece) {
                Ok(decoded) => self.read_decoded(&decoded, &mut shown),
                Err(_) => *decoder = Decoder::Unreadable,
            }
        }
        self.decoder = Some(decoder);
    }

    fn read_decoded(&mut self, bytes: &[u8], shown: &mut Vec<u8>) {
        if !self.is_event_stream {
            return self.scan(bytes);
        }
        for piece in bytes.split_inclusive(|byte| *byte == b'\n') {
            let (start, rest) = piece.split_at(piece.len().min(DATA.len() - self.line.start.len()));
            self.line.start.extend_from_slice(start);
            if self.line.start == DATA {
                self.scan(rest);
            }
            let (line, is_complete) = (&mut self.line, piece.ends_with(b"\n"));
            let is_empty = line.start.trim_ascii().is_empty();
            if self.hides_usage {
                line.held.extend_from_slice(piece);
                // The last line may lack its end, so only what can still be the usage is held.
                let may_be_usage = match line.held.strip_prefix(DATA) {
                    Some(data) => !data.trim_ascii_start().starts_with(b"[DONE]"),
                    None => is_empty || DATA.starts_with(&line.held),
                };
                line.has_content |= line.held.len() > HELD_BYTES_MAX || !may_be_usage;
                let is_hidden = if is_empty {
                    self.was_hidden
                } else {
                    line.has_usage
                };
                if line.has_content || (is_complete && !is_hidden) {
                    shown.append(&mut line.held);
                }
            }
            if is_complete {
                self.was_hidden = line.has_usage && !line.has_content;
                line.clear();
                // An event that is not valid JSON must not spoil the next.
                if is_empty && !self.scanner.is_idle() {
                    self.scanner = Scanner::default();
                }
            }
        }
    }

    fn scan(&mut self, bytes: &[u8]) {
        let (format, reported, line) = (self.format, &mut self.reported, &mut self.line);
        self.scanner.feed(bytes, |value| {
            let error = is_error(value.path, value.start).then_some(Meaning::Error);
            let Some(meaning) = error.or_else(|| format.meaning(value.path, value.start)) else {
                return;
            };
            reported.note(meaning, value);
            match meaning {
                Meaning::Count(_) => line.has_usage = true,
                Meaning::Text | Meaning::Content | Meaning::Error | Meaning::Finished
                    if value.bytes > 0 =>
                {
                    line.has_content = true;
                    // The last counts may follow in the same event.
                    line.has_usage |= meaning == Meaning::Finished;
                }
                _ => {}
            }
        });
    }
}

impl Line {
    /// True if the document that has begun to report usage has not ended.
    fn has_usage_in_doubt(&self, scanner: &Scanner) -> bool {
        self.has_usage && !scanner.is_idle()
    }

    fn clear(&mut self) {
        self.start.clear();
        self.held.clear();
        (self.has_usage, self.has_content) = (false, false);
    }
}
