//! The pepper: the cluster's secret key for the HMACs under which API key secrets are stored.
//!
//! Neither edges nor the ledger hold the pepper, so a stolen ledger gives no access. A node reads
//! it once from a file that other users must not be able to read. The pepper's id, a short hash, is
//! stored beside every HMAC and once in the ledger for the whole cluster. A node with a different
//! pepper does not serve. The pepper is never printed.

use super::sealing::SealingKey;
use hmac::{Hmac, Mac};
use sha2::{Digest, Sha256};
use std::fmt;
use std::io::Read;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use tollgate_core::model::account::Name;
use tollgate_core::model::catalog::{PepperId, SecretMac};
use tollgate_core::model::key_details::SealedSecret;
use tollgate_node_core::view::Secrets;

/// Fewest bytes of a pepper file.
pub const PEPPER_BYTES_MIN: usize = 32;
/// Most bytes of a pepper file.
pub const PEPPER_BYTES_MAX: usize = 1024;

/// Why a pepper was refused.
#[derive(Debug, thiserror::Error)]
pub enum PepperError {
    /// The file cannot be read.
    #[error(
        "cannot read the pepper {}: {source}; generate it with `head -c 32 /dev/urandom`, set its \
         mode to 0600, and copy the same file to every node",
        path.display()
    )]
    Read {
        /// The file.
        path: PathBuf,
        /// The system's error.
        source: std::io::Error,
    },
    /// Others may read or write it.
    #[error(
        "the pepper {} has mode {mode:04o}, expected 0600 or 0400 so that other users cannot read \
         it; use `chmod 600`. A file that root owns may also be readable by its group",
        path.display()
    )]
    Mode {
        /// The file.
        path: PathBuf,
        /// Its permission bits.
        mode: u32,
    },
    /// Too few or too many bytes.
    #[error("the pepper {} has {found} bytes, expected {PEPPER_BYTES_MIN} to {PEPPER_BYTES_MAX}", path.display())]
    Length {
        /// The file.
        path: PathBuf,
        /// Its size, as far as it was read.
        found: usize,
    },
}

/// The secret key for the HMACs under which API key secrets are stored.
#[derive(Clone)]
pub struct Pepper {
    file: PathBuf,
    secret: Vec<u8>,
    id: PepperId,
}

/// The cluster has another pepper than this node.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "the pepper {} has the id {}, but the cluster's keys are stored under the pepper with the id \
     {}. This node would reject every key, and other nodes would reject keys created here. Copy \
     the pepper file from a working node, or correct `pepper.file`",
    file.display(), found.0, expected.0
)]
pub struct OtherPepper {
    /// The node's file.
    pub file: PathBuf,
    /// The node's pepper.
    pub found: PepperId,
    /// The cluster's.
    pub expected: PepperId,
}

impl fmt::Debug for Pepper {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Pepper({})", self.id.0)
    }
}

impl Pepper {
    /// Reads and checks a pepper file.
    ///
    /// # Errors
    /// [`PepperError`].
    pub fn load(path: &Path) -> Result<Self, PepperError> {
        let failed = |source| PepperError::Read {
            path: path.to_owned(),
            source,
        };
        let file = std::fs::File::open(path).map_err(failed)?;
        let metadata = file.metadata().map_err(failed)?;
        let mode = metadata.mode() & 0o7777;
        if !is_private(mode, metadata.uid()) {
            return Err(PepperError::Mode {
                path: path.to_owned(),
                mode,
            });
        }
        let mut secret = Vec::new();
        file.take(PEPPER_BYTES_MAX as u64 + 1)
            .read_to_end(&mut secret)
            .map_err(failed)?;
        if !(PEPPER_BYTES_MIN..=PEPPER_BYTES_MAX).contains(&secret.len()) {
            return Err(PepperError::Length {
                path: path.to_owned(),
                found: secret.len(),
            });
        }
        let digest = Sha256::new()
            .chain_update(b"tollgate pepper id\0")
            .chain_update(&secret)
            .finalize();
        let id = PepperId(u32::from_le_bytes([
            digest[0], digest[1], digest[2], digest[3],
        ]));
        Ok(Self {
            file: path.to_owned(),
            secret,
            id,
        })
    }

    /// Names the pepper without telling it.
    #[must_use]
    pub fn id(&self) -> PepperId {
        self.id
    }

    /// Checks that this is the cluster's pepper.
    ///
    /// # Errors
    /// [`OtherPepper`].
    pub fn is_the_clusters(&self, cluster: PepperId) -> Result<(), OtherPepper> {
        if self.id == cluster {
            return Ok(());
        }
        Err(OtherPepper {
            file: self.file.clone(),
            found: self.id,
            expected: cluster,
        })
    }

    /// What is stored of a secret, given its SHA-256.
    ///
    /// # Panics
    /// Never: HMAC takes keys of any length.
    #[must_use]
    pub fn mac(&self, secret_sha256: &[u8; 32]) -> SecretMac {
        SecretMac {
            hmac: self.hmac(secret_sha256),
            pepper: self.id,
        }
    }

    /// The key that encrypts shared signing secrets.
    #[must_use]
    pub fn sealing_key(&self) -> SealingKey {
        // The label is not 32 bytes long, so no stored HMAC can equal this key.
        SealingKey::new(self.hmac(b"tollgate signing secrets 1"))
    }

    /// The seed of the Ed25519 key that signs audit checkpoints.
    pub(crate) fn audit_signing_seed(&self) -> [u8; 32] {
        // This label is not 32 bytes long either.
        self.hmac(b"tollgate audit checkpoints 1")
    }

    fn hmac(&self, message: &[u8]) -> [u8; 32] {
        let mut mac = <Hmac<Sha256> as Mac>::new_from_slice(&self.secret)
            .unwrap_or_else(|error| unreachable!("HMAC takes keys of any length: {error}"));
        mac.update(message);
        mac.finalize().into_bytes().into()
    }
}

impl Secrets for Pepper {
    fn mac(&self, secret_sha256: &[u8; 32]) -> SecretMac {
        self.mac(secret_sha256)
    }

    fn open(&self, key: &Name, sealed: &SealedSecret) -> Option<Vec<u8>> {
        self.sealing_key().open(key, sealed)
    }
}

/// True if only the owner can access a file. If that is root, its group may also read it, because
/// this is how Kubernetes gives a Secret to a pod that does not run as root.
fn is_private(mode: u32, owner: u32) -> bool {
    let forbidden = if owner == 0 { 0o037 } else { 0o077 };
    mode & forbidden == 0
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::os::unix::fs::PermissionsExt;

    fn written(bytes: &[u8], mode: u32) -> (tempfile::TempDir, PathBuf) {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("pepper");
        std::fs::write(&path, bytes).unwrap();
        std::fs::set_permissions(&path, std::fs::Permissions::from_mode(mode)).unwrap();
        (dir, path)
    }

    #[test]
    fn short_open_or_missing_files_are_refused() {
        let (_dir, path) = written(&[7; 31], 0o600);
        assert!(matches!(
            Pepper::load(&path),
            Err(PepperError::Length { found: 31, .. })
        ));
        let (_dir, path) = written(&[7; 32], 0o660);
        assert!(matches!(
            Pepper::load(&path),
            Err(PepperError::Mode { mode: 0o660, .. })
        ));
        assert!(matches!(
            Pepper::load(&path.join("none")),
            Err(PepperError::Read { .. })
        ));
    }

    #[test]
    fn only_a_file_of_root_may_be_readable_by_its_group() {
        let (root, user) = (0, 1000);
        assert!(is_private(0o440, root) && is_private(0o640, root) && is_private(0o600, user));
        for (mode, owner) in [(0o440, user), (0o640, user), (0o444, root), (0o660, root)] {
            assert!(!is_private(mode, owner), "{mode:o} of user {owner}");
        }
    }

    #[test]
    fn the_mac_depends_on_pepper_and_secret_and_neither_is_shown() {
        let load = |byte| {
            let (_dir, path) = written(&[byte; 32], 0o600);
            Pepper::load(&path).unwrap()
        };
        let (one, other) = (load(1), load(2));
        assert_ne!(one.id(), other.id());
        assert_eq!(one.mac(&[9; 32]), load(1).mac(&[9; 32]));
        assert_ne!(one.mac(&[9; 32]).hmac, one.mac(&[8; 32]).hmac);
        assert_ne!(one.mac(&[9; 32]).hmac, other.mac(&[9; 32]).hmac);
        assert_eq!(format!("{one:?}"), format!("Pepper({})", one.id().0));
    }

    #[test]
    fn another_pepper_than_the_clusters_is_named_by_file_and_ids() {
        let (_dir, path) = written(&[1; 32], 0o600);
        let pepper = Pepper::load(&path).unwrap();
        pepper.is_the_clusters(pepper.id()).unwrap();
        let words = pepper.is_the_clusters(PepperId(7)).unwrap_err().to_string();
        let (own, file) = (pepper.id().0.to_string(), path.to_str().unwrap());
        for part in [file, &own, "id 7", "Copy the pepper file", "`pepper.file`"] {
            assert!(words.contains(part), "`{part}` in `{words}`");
        }
    }
}
