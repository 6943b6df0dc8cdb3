//! [`Scanner`]: finds the values in JSON that arrives in pieces, without keeping the document.
//!
//! A response can have hundreds of megabytes, or a single string of that size, and serde needs at least
//! each string whole. The scanner does not validate, and accepts any number of documents in a row.

/// The most bytes that are kept of a key or a value.
const KEPT_BYTES_MAX: usize = 48;
/// Objects and arrays that are nested deeper do not extend the path.
const DEPTH_MAX: usize = 64;

/// A string, a number, `true` or `false`. Its escapes are not decoded.
#[derive(Clone, Copy)]
pub(super) struct Scalar<'a> {
    /// The keys that lead to it, as in `/choices/delta/content`. Arrays add nothing to the path.
    pub(super) path: &'a [u8],
    /// Its first bytes, without quotes.
    pub(super) start: &'a [u8],
    pub(super) bytes: u64,
    /// How many documents have begun so far, and how many objects in lists.
    pub(super) place: (u64, u64),
}

#[derive(Default)]
pub(super) struct Scanner {
    path: Vec<u8>,
    /// The length of the path at each open object, and `None` for each open array.
    open: Vec<Option<usize>>,
    depth: usize,
    expects_key: bool,
    is_in_string: bool,
    is_escaped: bool,
    token: Vec<u8>,
    token_bytes: u64,
    place: (u64, u64),
}

impl Scanner {
    /// True between documents.
    pub(super) fn is_idle(&self) -> bool {
        self.depth == 0 && !self.is_in_string
    }

    /// Calls `found` with every value that ends in these bytes, except for `null`.
    pub(super) fn feed(&mut self, mut bytes: &[u8], mut found: impl FnMut(Scalar<'_>)) {
        while let [byte, ..] = bytes {
            let mut length = 1;
            match byte {
                _ if std::mem::take(&mut self.is_escaped) => self.keep(&bytes[..1]),
                b'"' => {
                    self.end_token(&mut found);
                    self.is_in_string = !self.is_in_string;
                }
                _ if self.is_in_string => {
                    let special = bytes.iter().position(|it| matches!(it, b'"' | b'\\'));
                    length = special.unwrap_or(bytes.len()).max(1);
                    self.is_escaped = *byte == b'\\';
                    self.keep(&bytes[..length]);
                }
                b'{' | b'[' | b'}' | b']' | b',' | b':' | b' ' | b'\t' | b'\r' | b'\n' => {
                    self.end_token(&mut found);
                    self.punctuation(*byte);
                }
                _ => self.keep(&bytes[..1]),
            }
            bytes = &bytes[length..];
        }
    }

    fn keep(&mut self, bytes: &[u8]) {
        let room = KEPT_BYTES_MAX - self.token.len();
        self.token
            .extend_from_slice(&bytes[..bytes.len().min(room)]);
        self.token_bytes += bytes.len() as u64;
    }

    fn end_token(&mut self, found: &mut impl FnMut(Scalar<'_>)) {
        if self.is_in_string && std::mem::take(&mut self.expects_key) {
            self.path.push(b'/');
            // A key must not pass for several.
            self.path.extend(
                self.token
                    .iter()
                    .map(|it| if *it == b'/' { b'\\' } else { *it }),
            );
        } else if self.is_in_string || !matches!(&self.token[..], b"" | b"null") {
            found(Scalar {
                path: &self.path,
                start: &self.token,
                bytes: self.token_bytes,
                place: self.place,
            });
        }
        self.token.clear();
        self.token_bytes = 0;
    }

    fn punctuation(&mut self, byte: u8) {
        if matches!(byte, b'{' | b'[') {
            self.place.0 += u64::from(self.depth == 0);
            self.place.1 += u64::from(byte == b'{' && self.open.last() == Some(&None));
            self.depth += 1;
            if self.depth <= DEPTH_MAX {
                self.open.push((byte == b'{').then_some(self.path.len()));
            }
        } else if !matches!(byte, b'}' | b']' | b',') {
            return;
        }
        let object = self
            .open
            .last()
            .copied()
            .flatten()
            .filter(|_| self.depth <= DEPTH_MAX);
        self.path.truncate(object.unwrap_or(usize::MAX));
        self.expects_key = object.is_some() && matches!(byte, b'{' | b',');
        if matches!(byte, b'}' | b']') {
            self.depth = self.depth.saturating_sub(1);
            self.open.truncate(self.depth);
        }
    }
}
