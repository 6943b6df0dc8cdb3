//! Generates a cluster's CA and a certificate for each node, edge and administrator.
//!
//! `tollgate certs` and the tests use this module. A cluster may use its own certificates instead,
//! if they carry the names that [`crate::identity`] expects. Keys are ECDSA P-256, in files of mode
//! 0600. Every file is synced before it gets its final name, and nothing is overwritten unless the
//! caller asks for it. Issued certificates are not recorded and cannot be revoked. To withdraw one,
//! reissue the others under a new CA.

use crate::identity::{IdentityError, PeerIdentity, Role, any_node_server_name, node_server_name};
use crate::tls::TlsFiles;
use rcgen::{
    BasicConstraints, CertificateParams, DistinguishedName, DnType, ExtendedKeyUsagePurpose, IsCa,
    Issuer, KeyPair, KeyUsagePurpose, SanType,
};
use rustls_pki_types::CertificateDer;
use rustls_pki_types::pem::PemObject;
use std::fs;
use std::io::{self, Write};
use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};
use tollgate_core::base::ids::NodeId;
use x509_parser::prelude::{FromDer, GeneralName, X509Certificate};

/// Files of the CA in its directory.
pub const CA_CERTIFICATE: &str = "ca.pem";
/// The CA's private key: keep it away from nodes and edges.
pub const CA_KEY: &str = "ca.key";

/// How far the beginning of a validity lies in the past: clocks differ.
const BACKDATED: Duration = Duration::from_secs(3600);

/// Why a certificate was not generated. Existing files are unchanged unless overwriting was
/// requested.
#[derive(Debug, thiserror::Error)]
pub enum CertsError {
    /// The file is there and overwriting was not asked for.
    #[error("{} already exists: choose another directory, or renew it", path.display())]
    Exists {
        /// The file.
        path: PathBuf,
    },
    /// A file cannot be read or written.
    #[error("{}: {source}", path.display())]
    Io {
        /// The file.
        path: PathBuf,
        /// The system's error.
        source: io::Error,
    },
    /// The CA's files hold something else, or do not belong together.
    #[error("the CA in {} cannot be used: {reason}", folder.display())]
    Authority {
        /// Its directory.
        folder: PathBuf,
        /// What is wrong.
        reason: String,
    },
    /// A file that should be a certificate.
    #[error("{} is not a certificate: {reason}", path.display())]
    Certificate {
        /// The file.
        path: PathBuf,
        /// What the parser said.
        reason: String,
    },
    /// The peer cannot be named so.
    #[error(transparent)]
    Identity(#[from] IdentityError),
    /// An extra name that cannot stand in a certificate.
    #[error("`{found}` is neither a DNS name nor an IP address")]
    ExtraName {
        /// The name.
        found: String,
    },
    /// The cryptography failed.
    #[error("cannot generate a certificate: {0}")]
    Crypto(#[from] rcgen::Error),
}

/// From when until when a certificate is valid.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Validity {
    /// First moment.
    pub not_before: SystemTime,
    /// Last moment.
    pub not_after: SystemTime,
}

impl Validity {
    /// From an hour ago (clocks differ) for `days` days.
    #[must_use]
    pub fn days(days: u32) -> Self {
        let now = SystemTime::now();
        let length = Duration::from_secs(u64::from(days) * 24 * 3600);
        Self {
            not_before: now - BACKDATED,
            not_after: now + length,
        }
    }
}

/// A cluster's CA, able to issue.
pub struct Authority {
    cluster: String,
    certificate: String,
    issuer: Issuer<'static, KeyPair>,
}

impl std::fmt::Debug for Authority {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Authority")
            .field("cluster", &self.cluster)
            .finish_non_exhaustive()
    }
}

impl Authority {
    /// Generates the CA of `cluster` and writes it to `folder`, which is created if necessary.
    ///
    /// # Errors
    /// See [`CertsError`].
    pub fn create(
        folder: &Path,
        cluster: &str,
        validity: Validity,
        overwrite: bool,
    ) -> Result<Self, CertsError> {
        // Checked by the same rules as the names it will issue.
        PeerIdentity::new(cluster, Role::Admin, "check")?;
        let key = new_key()?;
        let mut params = params(&common_name(cluster), validity);
        params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
        params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
        let certificate = params.self_signed(&key)?.pem();
        write_pair(
            folder,
            (CA_KEY, &key.serialize_pem()),
            (CA_CERTIFICATE, &certificate),
            overwrite,
        )?;
        Ok(Self {
            cluster: cluster.to_owned(),
            certificate,
            issuer: Issuer::new(params, key),
        })
    }

    /// Reads the CA back that [`Authority::create`] wrote.
    ///
    /// # Errors
    /// [`CertsError::Io`], [`CertsError::Authority`].
    pub fn open(folder: &Path) -> Result<Self, CertsError> {
        let read = |name| {
            let path = folder.join(name);
            fs::read_to_string(&path).map_err(|source| CertsError::Io { path, source })
        };
        let wrong = |reason: String| CertsError::Authority {
            folder: folder.to_owned(),
            reason,
        };
        let certificate = read(CA_CERTIFICATE)?;
        let key = KeyPair::from_pem(&read(CA_KEY)?)
            .map_err(|error| wrong(format!("{CA_KEY}: {error}")))?;
        let cluster = check_authority(&certificate, &key).map_err(wrong)?;
        let issuer = Issuer::from_ca_cert_pem(&certificate, key)
            .map_err(|error| wrong(format!("{CA_CERTIFICATE}: {error}")))?;
        Ok(Self {
            cluster,
            certificate,
            issuer,
        })
    }

    /// The cluster it is for.
    #[must_use]
    pub fn cluster(&self) -> &str {
        &self.cluster
    }

    /// What a certificate of node `id` names beside that node: the `extra_names` of [`Authority::issue`].
    ///
    /// # Errors
    /// [`CertsError::Io`], [`CertsError::Certificate`].
    pub fn extra_names(&self, id: NodeId, certificate: &Path) -> Result<Vec<String>, CertsError> {
        let path = || certificate.to_owned();
        let pem = fs::read(certificate).map_err(|source| CertsError::Io {
            path: path(),
            source,
        })?;
        let names = server_names(&pem).map_err(|reason| CertsError::Certificate {
            path: path(),
            reason,
        })?;
        let own = [
            node_server_name(&self.cluster, id),
            any_node_server_name(&self.cluster),
        ];
        Ok(names
            .into_iter()
            .filter(|name| !own.contains(name))
            .collect())
    }

    /// Issues a certificate for `name` in `role` and writes it, its key and `ca.pem` to `folder`.
    ///
    /// A node's certificate also carries its DNS names and `extra_names`, which are DNS names or IP
    /// addresses for other clients such as curl. The files are `{role}-{name}.pem` and
    /// `{role}-{name}.key`.
    ///
    /// # Errors
    /// See [`CertsError`].
    pub fn issue(
        &self,
        folder: &Path,
        (role, name): (Role, &str),
        extra_names: &[String],
        validity: Validity,
        overwrite: bool,
    ) -> Result<TlsFiles, CertsError> {
        let peer = PeerIdentity::new(&self.cluster, role, name)?;
        let mut params = params(&format!("{role} {name} of {}", self.cluster), validity);
        params
            .subject_alt_names
            .push(SanType::URI(peer.to_string().try_into()?));
        params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ClientAuth];
        params.use_authority_key_identifier_extension = true;
        if let Some(id) = peer.node_id() {
            params
                .extended_key_usages
                .push(ExtendedKeyUsagePurpose::ServerAuth);
            let names = [
                node_server_name(&self.cluster, id),
                any_node_server_name(&self.cluster),
            ];
            for name in names.iter().chain(extra_names) {
                params.subject_alt_names.push(server_name(name)?);
            }
        }
        let key = new_key()?;
        let certificate = params.signed_by(&key, &self.issuer)?.pem();
        let (key_file, certificate_file) =
            (format!("{role}-{name}.key"), format!("{role}-{name}.pem"));
        create_folder(folder)?;
        let ca = folder.join(CA_CERTIFICATE);
        if fs::read(&ca).ok().as_deref() != Some(self.certificate.as_bytes()) {
            write_file(&ca, &self.certificate, 0o644, overwrite)?;
        }
        write_pair(
            folder,
            (&key_file, &key.serialize_pem()),
            (&certificate_file, &certificate),
            overwrite,
        )?;
        Ok(TlsFiles {
            ca,
            certificate: folder.join(certificate_file),
            key: folder.join(key_file),
        })
    }
}

fn new_key() -> Result<KeyPair, rcgen::Error> {
    KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256)
}

fn common_name(cluster: &str) -> String {
    format!("{COMMON_NAME}{cluster}")
}

const COMMON_NAME: &str = "Tollgate authority of ";

fn params(common_name: &str, validity: Validity) -> CertificateParams {
    let mut params = CertificateParams::default();
    params.distinguished_name = DistinguishedName::new();
    params
        .distinguished_name
        .push(DnType::CommonName, common_name);
    params.not_before = validity.not_before.into();
    params.not_after = validity.not_after.into();
    params
}

fn server_name(name: &str) -> Result<SanType, CertsError> {
    if let Ok(address) = name.parse::<IpAddr>() {
        return Ok(SanType::IpAddress(address));
    }
    let wrong = || CertsError::ExtraName {
        found: name.to_owned(),
    };
    rustls_pki_types::DnsName::try_from(name).map_err(|_| wrong())?;
    Ok(SanType::DnsName(name.try_into().map_err(|_| wrong())?))
}

/// The DNS names and addresses in a certificate.
fn server_names(pem: &[u8]) -> Result<Vec<String>, String> {
    let der = CertificateDer::from_pem_slice(pem).map_err(|error| error.to_string())?;
    let (_, parsed) = X509Certificate::from_der(&der).map_err(|error| error.to_string())?;
    let names = parsed
        .subject_alternative_name()
        .map_err(|error| error.to_string())?
        .map(|extension| extension.value.general_names.as_slice())
        .unwrap_or_default();
    let text = |name: &GeneralName<'_>| match name {
        GeneralName::DNSName(name) => Some((*name).to_owned()),
        GeneralName::IPAddress(bytes) => {
            let v4 = <[u8; 4]>::try_from(*bytes).map(IpAddr::from);
            let v6 = || <[u8; 16]>::try_from(*bytes).map(IpAddr::from);
            v4.or_else(|_| v6()).ok().map(|address| address.to_string())
        }
        _ => None,
    };
    Ok(names.iter().filter_map(text).collect())
}

/// The cluster of a CA, if certificate and key belong together.
fn check_authority(certificate: &str, key: &KeyPair) -> Result<String, String> {
    let der = CertificateDer::from_pem_slice(certificate.as_bytes())
        .map_err(|error| format!("{CA_CERTIFICATE}: {error}"))?;
    let (_, parsed) =
        X509Certificate::from_der(&der).map_err(|error| format!("{CA_CERTIFICATE}: {error}"))?;
    if parsed.public_key().subject_public_key.data.as_ref() != key.public_key_raw() {
        return Err(format!("{CA_KEY} is not the key of {CA_CERTIFICATE}"));
    }
    let name = parsed
        .subject()
        .iter_common_name()
        .next()
        .and_then(|name| name.as_str().ok());
    let cluster = name.and_then(|name| name.strip_prefix(COMMON_NAME));
    cluster.map(str::to_owned).ok_or_else(|| {
        let found = name.unwrap_or("nothing");
        format!("{CA_CERTIFICATE} is for `{found}`, expected `{COMMON_NAME}CLUSTER`")
    })
}

/// Writes a key and its certificate, or neither if one of them already exists.
fn write_pair(
    folder: &Path,
    (key_file, key): (&str, &str),
    (certificate_file, certificate): (&str, &str),
    overwrite: bool,
) -> Result<(), CertsError> {
    create_folder(folder)?;
    let (key_path, certificate_path) = (folder.join(key_file), folder.join(certificate_file));
    if !overwrite
        && let Some(path) = [&key_path, &certificate_path]
            .into_iter()
            .find(|path| path.exists())
    {
        return Err(CertsError::Exists { path: path.clone() });
    }
    write_file(&key_path, key, 0o600, overwrite)?;
    write_file(&certificate_path, certificate, 0o644, overwrite)
}

fn create_folder(folder: &Path) -> Result<(), CertsError> {
    fs::create_dir_all(folder).map_err(|source| CertsError::Io {
        path: folder.to_owned(),
        source,
    })
}

/// Writes and syncs `text`, then atomically names it `path`. An existing file is replaced only with
/// `overwrite`.
fn write_file(path: &Path, text: &str, mode: u32, overwrite: bool) -> Result<(), CertsError> {
    let mut temporary = path.as_os_str().to_owned();
    temporary.push(".new");
    let temporary = PathBuf::from(temporary);
    let remove = || match fs::remove_file(&temporary) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
        _ => Ok(()),
    };
    let write = || {
        // What a crash left of an earlier attempt would keep its mode.
        remove()?;
        let mut options = fs::OpenOptions::new();
        #[cfg(unix)]
        std::os::unix::fs::OpenOptionsExt::mode(&mut options, mode);
        // Elsewhere the file inherits the permissions of its directory.
        #[cfg(not(unix))]
        let _ = mode;
        let mut file = options.write(true).create_new(true).open(&temporary)?;
        file.write_all(text.as_bytes())?;
        file.sync_all()?;
        if overwrite {
            fs::rename(&temporary, path)?;
        } else {
            // Unlike a rename, a link never replaces.
            fs::hard_link(&temporary, path)?;
            remove()?;
        }
        if cfg!(windows) {
            // Windows has no documented way to sync a directory.
            return Ok(());
        }
        let folder = path
            .parent()
            .filter(|folder| !folder.as_os_str().is_empty());
        fs::File::open(folder.unwrap_or(Path::new(".")))?.sync_all()
    };
    let written = write();
    if written.is_err() {
        // Report the first error, but do not leave a key behind under a temporary name.
        let _ = remove();
    }
    written.map_err(|source| {
        let path = path.to_owned();
        match source.kind() {
            io::ErrorKind::AlreadyExists => CertsError::Exists { path },
            _ => CertsError::Io { path, source },
        }
    })
}

#[cfg(unix)]
#[cfg(test)]
mod tests;
