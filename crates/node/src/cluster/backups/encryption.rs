//! Encrypts and decrypts backups in the age format, as streams.

use crate::storage::backup::BackupError;
use age::{DecryptError, Decryptor, Encryptor, Identity, IdentityFile, Recipient};
use serde::Deserialize;
use std::fs::File;
use std::io::{self, BufRead, BufReader, Read, Write};
use std::path::Path;
use std::sync::Arc;

/// How every encrypted file begins.
pub(super) const MAGIC: &[u8] = b"age-encryption.org/";

/// The most public keys of one backup.
const RECIPIENTS_MAX: usize = 128;
/// The longest header, which has room for that many post-quantum keys. The library has no such bound,
/// and parses the header again for each of its lines.
const HEADER_BYTES_MAX: u64 = 256 * 1024;
const HEADER_LINES_MAX: usize = 4096;

/// The public keys that can read a backup. Without any, it is not encrypted.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(try_from = "Vec<String>")]
pub(super) struct Recipients(Vec<String>);

impl TryFrom<Vec<String>> for Recipients {
    type Error = String;

    fn try_from(keys: Vec<String>) -> Result<Self, String> {
        if keys.len() > RECIPIENTS_MAX {
            return Err(format!(
                "a backup can have at most {RECIPIENTS_MAX} recipients"
            ));
        }
        let recipients = Self(keys);
        recipients.encryptor()?;
        Ok(recipients)
    }
}

impl Recipients {
    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    #[allow(deprecated, reason = "X25519 keys are what `age-keygen` generates")]
    fn encryptor(&self) -> Result<Option<Encryptor>, String> {
        if self.is_empty() {
            return Ok(None);
        }
        let mut keys: Vec<Box<dyn Recipient>> = Vec::new();
        for (key, number) in self.0.iter().zip(1..) {
            if let Ok(key) = key.parse::<age::x25519::Recipient>() {
                keys.push(Box::new(key));
            } else if let Ok(key) = key.parse::<age::pq::Recipient>() {
                keys.push(Box::new(key));
            } else {
                // The value is not shown, because it may be the private key.
                return Err(format!(
                    "recipient {number} is not a public key of age: expected the `age1…` that \
                     `age-keygen -y` prints"
                ));
            }
        }
        let encryptor = Encryptor::with_recipients(keys.iter().map(|key| &**key));
        encryptor.map(Some).map_err(|error| error.to_string())
    }

    /// Copies a backup, and encrypts it if there are recipients.
    pub(super) fn copy(&self, from: &mut dyn Read, to: &mut dyn Write) -> io::Result<()> {
        let Some(encryptor) = self.encryptor().map_err(io::Error::other)? else {
            return io::copy(from, to).map(drop);
        };
        let mut encrypted = encryptor.wrap_output(to)?;
        io::copy(from, &mut encrypted)?;
        encrypted.finish().map(drop)
    }
}

/// The private keys of an identity file. The file is read only once, so it may be a pipe.
#[derive(Clone, Default)]
pub(super) struct Identities(Arc<Vec<Box<dyn Identity + Send + Sync>>>);

impl Identities {
    pub(super) fn load(path: &Path) -> Result<Self, BackupError> {
        let read = || {
            let file = IdentityFile::from_buffer(BufReader::new(File::open(path)?))?;
            let keys = file.into_identities().map_err(io::Error::other)?;
            if keys.is_empty() {
                return Err(io::Error::other("it has no key"));
            }
            Ok(Self(Arc::new(keys)))
        };
        read().map_err(|error| {
            BackupError::Refused(format!(
                "--identity: cannot use {}: {error}. Expected a file from `age-keygen`",
                path.display()
            ))
        })
    }

    pub(super) fn decrypt<R: Read>(
        &self,
        input: R,
        name: &Path,
    ) -> Result<impl Read + use<R>, BackupError> {
        let keys = self.0.iter().map(|key| &**key as &dyn Identity);
        let mut input = BufReader::new(input);
        let header = read_header(&mut input).map_err(DecryptError::Io);
        let opened = header
            .and_then(|header| Decryptor::new_buffered(io::Cursor::new(header).chain(input)))
            .and_then(|it| it.decrypt(keys));
        opened.map_err(|error| match error {
            DecryptError::NoMatchingKeys => BackupError::Refused(format!(
                "the backup {} is encrypted{}: pass --identity with the private key of one of its \
                 `recipients`",
                name.display(),
                if self.0.is_empty() {
                    ""
                } else {
                    " for another key"
                }
            )),
            error => BackupError::Damaged {
                path: name.to_owned(),
                what: format!("it cannot be decrypted ({error})"),
            },
        })
    }
}

/// Reads up to the end of the line with the header's MAC.
fn read_header(input: &mut impl BufRead) -> io::Result<Vec<u8>> {
    let (mut input, mut header) = (input.take(HEADER_BYTES_MAX), Vec::new());
    for _ in 0..HEADER_LINES_MAX {
        let start = header.len();
        input.read_until(b'\n', &mut header)?;
        if header[start..].starts_with(b"---") && header.ends_with(b"\n") {
            return Ok(header);
        }
    }
    Err(io::Error::other(format!(
        "its header does not end within {HEADER_LINES_MAX} lines and {HEADER_BYTES_MAX} bytes"
    )))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_header_without_an_end_is_not_read_for_ever() {
        let stanzas = "-> a\n\n".repeat(30_000);
        let endless: [Box<dyn Read>; 2] =
            [Box::new(stanzas.as_bytes()), Box::new(io::repeat(b'a'))];
        for rest in endless {
            let file = b"age-encryption.org/v1\n".chain(rest);
            let error = Identities::default()
                .decrypt(file, Path::new("a"))
                .err()
                .unwrap();
            assert!(error.to_string().contains("does not end within"), "{error}");
        }
    }
}
