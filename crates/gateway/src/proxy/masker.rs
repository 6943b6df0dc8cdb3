//! [`Masker`]: overwrites a secret in bytes that arrive in pieces, however it is escaped.
//!
//! The length never changes, so `Content-Length` and the frames of gRPC and WebSockets stay valid.

use bytes::Bytes;
use std::sync::Arc;

/// The most bytes that pass although they may begin the secret. A message of a stream may end in the secret's
/// first letter, and its receiver must not wait for the next message to get it.
const PASSED_BYTES_MAX: usize = 8;

/// The ways in which each byte of a secret can be written.
pub(super) struct Spellings {
    secret: Vec<u8>,
    /// The escapes of JSON, URLs and HTML for each possible byte. Their letter case does not matter.
    escapes: Vec<Vec<String>>,
}

enum Found {
    /// The secret is there, in so many bytes.
    Whole(usize),
    /// The input ends before that is decided.
    Beginning,
    Nothing,
}

impl Spellings {
    pub(super) fn of(secret: &str) -> Arc<Self> {
        let escapes = (0..=u8::MAX).map(|byte| {
            // An error is often quoted inside another, which escapes it once more.
            let mut all = vec![
                format!("\\u{byte:04x}"),
                format!("\\\\u{byte:04x}"),
                format!("%25{byte:02x}"),
                format!("%{byte:02x}"),
                format!("&#x{byte:x};"),
                format!("&#{byte};"),
            ];
            match byte {
                b'/' | b'"' | b'\\' => {
                    all.extend(
                        [3, 2, 1].map(|n| format!("{}{}", "\\".repeat(n), char::from(byte))),
                    );
                }
                b'+' => all.extend([" ", "%20"].map(str::to_owned)),
                b'&' => all.push("&amp;".to_owned()),
                _ => {}
            }
            all
        });
        Arc::new(Self {
            secret: secret.into(),
            escapes: escapes.collect(),
        })
    }

    fn at_start_of(&self, input: &[u8]) -> Found {
        if input.starts_with(&self.secret) {
            return Found::Whole(self.secret.len());
        }
        let mut rest = input;
        for byte in &self.secret {
            let escapes = self.escapes[usize::from(*byte)]
                .iter()
                .map(String::as_bytes);
            let agrees = |escape: &&[u8]| {
                escape
                    .iter()
                    .zip(rest)
                    .all(|(a, b)| a.eq_ignore_ascii_case(b))
            };
            let length = match escapes
                .filter(agrees)
                .map(<[u8]>::len)
                .min_by_key(|it| *it > rest.len())
            {
                Some(length) if length > rest.len() => return Found::Beginning,
                Some(length) => length,
                None if rest.first() == Some(byte) => 1,
                None => return Found::Nothing,
            };
            rest = &rest[length..];
        }
        Found::Whole(input.len() - rest.len())
    }

    /// The next place from `from` on at which the secret is or may begin.
    fn find(&self, input: &[u8], from: usize, is_last: bool) -> Option<(usize, Option<usize>)> {
        let may_begin =
            |byte: u8| matches!(byte, b'\\' | b'%' | b'&') || Some(&byte) == self.secret.first();
        let mut starts = (from..input.len()).filter(|at| may_begin(input[*at]));
        starts.find_map(|at| match self.at_start_of(&input[at..]) {
            Found::Whole(length) => Some((at, Some(length))),
            Found::Beginning if !is_last => Some((at, None)),
            _ => None,
        })
    }
}

/// Masks one stream of bytes.
pub(super) struct Masker {
    spellings: Arc<Spellings>,
    /// The end of the stream so far, which may be the beginning of the secret.
    undecided: Vec<u8>,
    /// How many of those bytes have passed.
    passed: usize,
}

impl Masker {
    pub(super) fn new(spellings: Arc<Spellings>) -> Self {
        Self {
            spellings,
            undecided: Vec::new(),
            passed: 0,
        }
    }

    /// The number of bytes that have been taken and have not passed.
    pub(super) fn held(&self) -> usize {
        self.undecided.len() - self.passed
    }

    /// Takes the next piece, and returns what may pass now.
    pub(super) fn mask(&mut self, piece: Bytes, is_last: bool) -> Bytes {
        if self.undecided.is_empty() && self.spellings.find(&piece, 0, is_last).is_none() {
            return piece;
        }
        let (mut bytes, from) = (
            std::mem::take(&mut self.undecided),
            std::mem::take(&mut self.passed),
        );
        bytes.extend_from_slice(&piece);
        let (mut next, mut until) = (0, bytes.len());
        while let Some((at, length)) = self.spellings.find(&bytes, next, is_last) {
            let Some(length) = length else {
                let harmless = PASSED_BYTES_MAX.min(self.spellings.secret.len() / 3);
                until = (at + harmless).clamp(from, bytes.len());
                (self.undecided, self.passed) = (bytes[at..].to_vec(), until - at);
                break;
            };
            next = at + length;
            let mask = b"redacted".iter().chain(std::iter::repeat(&b'*'));
            bytes[at..next]
                .iter_mut()
                .zip(mask)
                .for_each(|(byte, mask)| *byte = *mask);
        }
        Bytes::from(bytes).slice(from..until)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECRET: &str = "sk-0123456789ab/cd+ef=";

    fn masked(text: &[u8], size: usize) -> Vec<u8> {
        let mut masker = Masker::new(Spellings::of(SECRET));
        let mut all: Vec<u8> = text
            .chunks(size)
            .flat_map(|it| masker.mask(it.to_vec().into(), false))
            .collect();
        all.extend(masker.mask(Bytes::new(), true));
        all
    }

    #[test]
    fn no_spelling_passes_wherever_it_is_split() {
        for end in [
            "/cd+ef=",
            r"\/cd\u002Bef\u003d",
            r"\\\/cd+ef=",
            "%2Fcd%2bef%3D",
            "%252Fcd ef=",
            "&#x2F;cd&#43;ef=",
        ] {
            let text = [
                b"\xff ssk-0 sk-0123456789ab",
                end.as_bytes(),
                b" \xfe sk-0123456789",
            ]
            .concat();
            for size in 1..=text.len() {
                let masked = masked(&text, size);
                assert_eq!(masked.len(), text.len());
                assert!(
                    masked.starts_with(b"\xff ssk-0 ")
                        && masked.ends_with(b"****** \xfe sk-0123456789"),
                    "{end} by {size}"
                );
                assert!(
                    !masked.windows(4).any(|it| it == b"89ab"),
                    "{end} by {size}"
                );
            }
        }
    }

    #[test]
    fn a_message_that_ends_like_the_beginning_of_the_secret_is_not_delayed() {
        let mut masker = Masker::new(Spellings::of(SECRET));
        for message in ["items", "50%", "a\\", "task-"] {
            assert_eq!(masker.mask(message.into(), false), message);
        }
    }
}
