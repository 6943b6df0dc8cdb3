//! Mutual TLS 1.3: a process's own certificate and the CAs it trusts.
//!
//! A [`Tls`] is loaded from three PEM files and validated immediately, so a wrong file fails at
//! startup and not in a later handshake. It provides rustls configurations for QUIC
//! ([`crate::quic`]) and for the admin API over TCP. After a [`Tls::reload`], all of them use the
//! new certificates for new connections. The crypto provider `ring` is named explicitly, because
//! rustls would panic if a build contained two providers.
//!
//! Session resumption and early data are disabled, because a resumed session would not be verified
//! against the current certificates. [`Tls::disbelieved`] reports when the peer of an open
//! connection is no longer trusted, and the connection's owner must then close it.

mod renewal;
mod without_certificate;

pub use renewal::{LOOK_EVERY, ReloadCause, ReloadTimer, request_reload};
pub use without_certificate::client_config_without_certificate;

use crate::identity::{IdentityError, PeerIdentity, Role, node_server_name};
use crate::revoked::Revoked;
use arc_swap::ArcSwap;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{ResolvesClientCert, Resumption, WebPkiServerVerifier};
use rustls::crypto::CryptoProvider;
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::server::{
    ClientHello, NoServerSessionStorage, ResolvesServerCert, WebPkiClientVerifier,
};
use rustls::sign::CertifiedKey;
use rustls::{
    CertificateError, ClientConfig, ConfigBuilder, ConfigSide, DigitallySignedStruct,
    DistinguishedName, OtherError, RootCertStore, ServerConfig, SignatureScheme, WantsVerifier,
    WantsVersions,
};
use rustls_pki_types::pem::PemObject;
use rustls_pki_types::{CertificateDer, PrivateKeyDer, ServerName, UnixTime};
use std::io::{self, Read};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::{Duration, SystemTime, UNIX_EPOCH};
use tokio::sync::watch;
use x509_parser::prelude::{FromDer, X509Certificate};

/// Largest PEM file that is read; a chain is a few KiB.
pub const PEM_BYTES_MAX: u64 = 1024 * 1024;

/// Where a process finds its certificates.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TlsFiles {
    /// The CAs trusted, PEM; several while one replaces another.
    pub ca: PathBuf,
    /// The own certificate, PEM, with intermediates after it.
    pub certificate: PathBuf,
    /// Its private key, PEM.
    pub key: PathBuf,
}

/// Why certificates cannot be used. Each names the file; none leaves anything changed.
#[derive(Debug, thiserror::Error)]
pub enum TlsError {
    /// A file cannot be read.
    #[error("cannot read {}: {source}; {}", path.display(), read_advice(source))]
    Read {
        /// The file.
        path: PathBuf,
        /// The system's error.
        source: io::Error,
    },
    /// A file holds something else.
    #[error("{} has no PEM section `{expected}`: {reason}", path.display())]
    NotPem {
        /// The file.
        path: PathBuf,
        /// The section looked for.
        expected: &'static str,
        /// What was found.
        reason: String,
    },
    /// A certificate or key that cannot be used.
    #[error("{} cannot be used: {reason}", path.display())]
    Unusable {
        /// The file.
        path: PathBuf,
        /// What is wrong.
        reason: String,
    },
    /// The key belongs to another certificate.
    #[error("{} is not the key of {}", key.display(), certificate.display())]
    KeyMismatch {
        /// The key file.
        key: PathBuf,
        /// The certificate file.
        certificate: PathBuf,
    },
    /// Too late.
    #[error("{} expired at {not_after}: issue a new one", path.display())]
    Expired {
        /// The file.
        path: PathBuf,
        /// The end of its validity.
        not_after: String,
    },
    /// Too early: a wrong clock, here or where it was issued.
    #[error("{} is not valid before {not_before}: check the clock", path.display())]
    NotYetValid {
        /// The file.
        path: PathBuf,
        /// The beginning of its validity.
        not_before: String,
    },
    /// The certificate was signed by a CA that is not in the CA file, so peers would reject it.
    #[error("{} was not issued by a CA in {}: {reason}", certificate.display(), ca.display())]
    OtherAuthority {
        /// The certificate file.
        certificate: PathBuf,
        /// The CA file.
        ca: PathBuf,
        /// What the verifier said.
        reason: String,
    },
    /// The certificate names no peer of ours.
    #[error("{}: {source}", path.display())]
    Identity {
        /// The file.
        path: PathBuf,
        /// What is wrong.
        source: IdentityError,
    },
    /// The certificate's identity is not the expected one, or changed in a reload.
    #[error("{} is for {found}, expected {expected}", path.display())]
    OtherIdentity {
        /// The file.
        path: PathBuf,
        /// The identity in the certificate.
        found: PeerIdentity,
        /// A role, or the identity before.
        expected: String,
    },
}

fn read_advice(error: &io::Error) -> &'static str {
    match error.kind() {
        io::ErrorKind::PermissionDenied => "make this process's user the owner of the file",
        _ => "use `tollgate certs` to generate certificates",
    }
}

/// Certificates in force. Clones share them.
#[derive(Clone, Debug)]
pub struct Tls {
    files: TlsFiles,
    identity: PeerIdentity,
    current: Arc<Current>,
    /// Sent to when other certificates come into force.
    renewed: watch::Sender<()>,
    reload_failed: Arc<AtomicBool>,
}

impl Tls {
    /// Reads and checks `files`; the certificate must be for `role`.
    ///
    /// # Errors
    /// The first thing that is wrong, see [`TlsError`].
    pub fn load(files: TlsFiles, role: Role) -> Result<Self, TlsError> {
        let loaded = Loaded::read(&files)?;
        let identity = loaded.identity.clone();
        if identity.role() != role {
            return Err(TlsError::OtherIdentity {
                path: files.certificate,
                found: identity,
                expected: format!("role {role}"),
            });
        }
        if loaded.expired_authorities > 0 {
            let (file, count) = (files.ca.display(), loaded.expired_authorities);
            tracing::warn!(%file, count, "ignoring CA certificates that have expired");
        }
        Ok(Self {
            files,
            identity,
            current: Arc::new(Current(ArcSwap::from_pointee(loaded), Revoked::default())),
            renewed: watch::Sender::new(()),
            reload_failed: Arc::default(),
        })
    }

    /// The certificates that this process refuses, on new connections and on open QUIC connections.
    #[must_use]
    pub fn revoked(&self) -> &Revoked {
        &self.current.1
    }

    /// True if this process's own certificate is among those.
    #[must_use]
    pub fn is_revoked(&self) -> bool {
        let loaded = self.current.0.load();
        loaded
            .key
            .cert
            .first()
            .is_some_and(|own| self.revoked().check(own).is_err())
    }

    /// This process's identity, which no reload changes.
    #[must_use]
    pub fn identity(&self) -> &PeerIdentity {
        &self.identity
    }

    /// When the first of certificate, intermediates and CAs in force expires.
    #[must_use]
    pub fn expires(&self) -> SystemTime {
        self.current.0.load().expires
    }

    /// Reads the certificate, key and CA files again, and uses them for new connections. Returns
    /// true if they changed.
    ///
    /// # Errors
    /// Returns the errors of [`Tls::load`], and [`TlsError::OtherIdentity`] if the identity
    /// changed. The previous certificates then remain in use.
    pub fn reload(&self) -> Result<bool, TlsError> {
        let loaded = Loaded::read(&self.files)?;
        if loaded.identity != self.identity {
            return Err(TlsError::OtherIdentity {
                path: self.files.certificate.clone(),
                found: loaded.identity,
                expected: self.identity.to_string(),
            });
        }
        let is_new = loaded.certificates != self.current.0.load().certificates;
        self.current.0.store(Arc::new(loaded));
        if is_new {
            self.renewed.send_replace(());
        }
        Ok(is_new)
    }

    /// Waits until the CA of this chain, which a peer has just presented, is no longer trusted, and
    /// returns the reason. The chain's expiry is ignored. It is cancel safe.
    pub async fn disbelieved(&self, chain: &[CertificateDer<'static>]) -> rustls::Error {
        // Before the first look, so that no change falls between the two.
        let mut renewed = self.renewed.subscribe();
        let now = UnixTime::now();
        loop {
            let Some((leaf, intermediates)) = chain.split_first() else {
                return rustls::Error::NoCertificatesPresented;
            };
            if let Err(error) = self.current.verify_client_cert(leaf, intermediates, now) {
                return error;
            }
            // The sender lives as long as `self`.
            if renewed.changed().await.is_err() {
                std::future::pending::<()>().await;
            }
        }
    }

    /// For accepting: asks for a certificate of this cluster. `alpns` in order of preference.
    #[must_use]
    pub fn server_config(&self, alpns: &[&str]) -> Arc<ServerConfig> {
        self.server_config_with(self.current.clone(), alpns)
    }

    fn server_config_with(
        &self,
        clients: Arc<dyn ClientCertVerifier>,
        alpns: &[&str],
    ) -> Arc<ServerConfig> {
        let mut config = tls13(ServerConfig::builder_with_provider(provider()))
            .with_client_cert_verifier(clients)
            .with_cert_resolver(self.current.clone());
        config.alpn_protocols = alpns.iter().map(|alpn| alpn.as_bytes().to_vec()).collect();
        config.session_storage = Arc::new(NoServerSessionStorage {});
        config.send_tls13_tickets = 0;
        Arc::new(config)
    }

    /// The configuration for dialing. It presents this process's certificate, and accepts a node of
    /// this cluster that has the dialed server name ([`crate::identity::node_server_name`]).
    #[must_use]
    pub fn client_config(&self, alpns: &[&str]) -> Arc<ClientConfig> {
        let mut config = tls13(ClientConfig::builder_with_provider(provider()))
            .dangerous() // rustls' word for any verifier of one's own; this one adds to webpki's
            .with_custom_certificate_verifier(self.current.clone())
            .with_client_cert_resolver(self.current.clone());
        config.alpn_protocols = alpns.iter().map(|alpn| alpn.as_bytes().to_vec()).collect();
        config.resumption = Resumption::disabled();
        config.enable_early_data = false;
        Arc::new(config)
    }

    /// True if the first certificate of a PEM file is not from any CA that this process trusts.
    #[must_use]
    pub fn is_of_unknown_issuer(&self, pem: &[u8]) -> bool {
        use rustls::CertificateError::{BadSignature, UnknownIssuer};
        let loaded = self.current.0.load();
        let verified = CertificateDer::from_pem_slice(pem).map(|it| {
            loaded
                .clients
                .verify_client_cert(&it, &loaded.certificates, UnixTime::now())
        });
        matches!(
            verified,
            Ok(Err(rustls::Error::InvalidCertificate(
                UnknownIssuer | BadSignature
            )))
        )
    }

    /// Derives 32 bytes from the private key. They are the same after every restart.
    pub(crate) fn derive_secret(&self, purpose: &str) -> [u8; 32] {
        let key = ring::hmac::Key::new(ring::hmac::HMAC_SHA256, &self.current.0.load().secret);
        let mut secret = [0; 32];
        secret.copy_from_slice(ring::hmac::sign(&key, purpose.as_bytes()).as_ref());
        secret
    }
}

fn provider() -> Arc<CryptoProvider> {
    Arc::new(rustls::crypto::ring::default_provider())
}

/// Allows only TLS 1.3. QUIC requires it, and every client of a node is ours or recent.
fn tls13<S: ConfigSide>(
    builder: ConfigBuilder<S, WantsVersions>,
) -> ConfigBuilder<S, WantsVerifier> {
    builder
        .with_protocol_versions(&[&rustls::version::TLS13])
        .expect("ring has cipher suites for TLS 1.3")
}

/// What one reading of the files gave.
struct Loaded {
    identity: PeerIdentity,
    key: Arc<CertifiedKey>,
    /// Digest of the private key, for [`Tls::derive_secret`].
    secret: [u8; 32],
    /// The CAs and the own chain, as read.
    certificates: Vec<CertificateDer<'static>>,
    clients: Arc<dyn ClientCertVerifier>,
    servers: Arc<WebPkiServerVerifier>,
    expires: SystemTime,
    /// How many CAs of the file were skipped because they have expired.
    expired_authorities: usize,
}

impl Loaded {
    fn read(files: &TlsFiles) -> Result<Self, TlsError> {
        let mut authorities = read_certificates(&files.ca)?;
        // A bundle may still hold a CA that was replaced. If all have expired, that is the error.
        let has_expired = |ca: &CertificateDer<'_>| {
            matches!(
                check_validity(&files.ca, std::slice::from_ref(ca)),
                Err(TlsError::Expired { .. })
            )
        };
        let mut expired_authorities = 0;
        if !authorities.iter().all(has_expired) {
            expired_authorities = authorities.extract_if(.., |ca| has_expired(ca)).count();
        }
        let chain = read_certificates(&files.certificate)?;
        let key = read_key(&files.key)?;
        let mut expires = check_validity(&files.ca, &authorities)?;
        expires = expires.min(check_validity(&files.certificate, &chain)?);

        let mut secret = [0; 32];
        let digest = ring::digest::digest(&ring::digest::SHA256, key.secret_der());
        secret.copy_from_slice(digest.as_ref());
        let certified = CertifiedKey::from_der(chain.clone(), key, &provider());
        let key = certified.map_err(|error| match error {
            rustls::Error::InconsistentKeys(_) => TlsError::KeyMismatch {
                key: files.key.clone(),
                certificate: files.certificate.clone(),
            },
            other => unusable(&files.key, &other),
        })?;

        let certificates = authorities.iter().chain(&chain).cloned().collect();
        let mut roots = RootCertStore::empty();
        for authority in authorities {
            roots
                .add(authority)
                .map_err(|error| unusable(&files.ca, &error))?;
        }
        let roots = Arc::new(roots);
        let clients = WebPkiClientVerifier::builder_with_provider(roots.clone(), provider())
            .build()
            .map_err(|error| unusable(&files.ca, &error))?;
        let servers = WebPkiServerVerifier::builder_with_provider(roots, provider())
            .build()
            .map_err(|error| unusable(&files.ca, &error))?;

        let certificate = files.certificate.clone();
        let Some((leaf, intermediates)) = chain.split_first() else {
            return Err(unusable(&certificate, &"no certificate"));
        };
        clients
            .verify_client_cert(leaf, intermediates, UnixTime::now())
            .map_err(|error| {
                if lacks_usage(&error) {
                    return unusable(&certificate, &"it needs the extended key usage clientAuth");
                }
                let (certificate, ca) = (certificate.clone(), files.ca.clone());
                TlsError::OtherAuthority {
                    certificate,
                    ca,
                    reason: error.to_string(),
                }
            })?;
        let identity =
            PeerIdentity::from_certificate(leaf).map_err(|source| TlsError::Identity {
                path: certificate.clone(),
                source,
            })?;
        // Only its peers would otherwise learn why they cannot connect to this node.
        if let Some(node) = identity.node_id() {
            let name = node_server_name(identity.cluster().as_str(), node);
            let dialed = ServerName::try_from(name.as_str())
                .map_err(|error| unusable(&certificate, &error))?;
            let verified =
                servers.verify_server_cert(leaf, intermediates, &dialed, &[], UnixTime::now());
            verified.map_err(|error| match lacks_usage(&error) {
                true => unusable(
                    &certificate,
                    &"a node needs the extended key usage serverAuth",
                ),
                false => unusable(
                    &certificate,
                    &format!("a node needs the DNS name {name}: {error}"),
                ),
            })?;
        }
        Ok(Self {
            identity,
            key: Arc::new(key),
            secret,
            certificates,
            clients,
            servers,
            expires,
            expired_authorities,
        })
    }

    /// Returns the identity in a verified certificate, if it belongs to this cluster.
    fn peer(&self, certificate: &CertificateDer<'_>) -> Result<PeerIdentity, IdentityError> {
        let peer = PeerIdentity::from_certificate(certificate)?;
        if peer.cluster() == self.identity.cluster() {
            Ok(peer)
        } else {
            let (found, expected) = (peer.cluster().clone(), self.identity.cluster().clone());
            Err(IdentityError::OtherCluster { found, expected })
        }
    }
}

fn lacks_usage(error: &rustls::Error) -> bool {
    use CertificateError::{InvalidPurpose, InvalidPurposeContext};
    matches!(
        error,
        rustls::Error::InvalidCertificate(InvalidPurpose | InvalidPurposeContext { .. })
    )
}

fn unusable(path: &Path, reason: &dyn std::fmt::Display) -> TlsError {
    TlsError::Unusable {
        path: path.to_owned(),
        reason: reason.to_string(),
    }
}

fn read_file(path: &Path) -> Result<Vec<u8>, TlsError> {
    let failed = |source| TlsError::Read {
        path: path.to_owned(),
        source,
    };
    let mut bytes = Vec::new();
    let file = std::fs::File::open(path).map_err(failed)?;
    file.take(PEM_BYTES_MAX + 1)
        .read_to_end(&mut bytes)
        .map_err(failed)?;
    if bytes.len() as u64 > PEM_BYTES_MAX {
        let reason = format!("larger than {PEM_BYTES_MAX} bytes");
        return Err(TlsError::Unusable {
            path: path.to_owned(),
            reason,
        });
    }
    Ok(bytes)
}

fn read_certificates(path: &Path) -> Result<Vec<CertificateDer<'static>>, TlsError> {
    let not_pem = |reason: String| TlsError::NotPem {
        path: path.to_owned(),
        expected: "CERTIFICATE",
        reason,
    };
    let bytes = read_file(path)?;
    let certificates: Vec<_> = CertificateDer::pem_slice_iter(&bytes)
        .collect::<Result<_, _>>()
        .map_err(|error| not_pem(error.to_string()))?;
    if certificates.is_empty() {
        return Err(not_pem(format!("{} bytes of other content", bytes.len())));
    }
    Ok(certificates)
}

fn read_key(path: &Path) -> Result<PrivateKeyDer<'static>, TlsError> {
    PrivateKeyDer::from_pem_slice(&read_file(path)?).map_err(|error| TlsError::NotPem {
        path: path.to_owned(),
        expected: "PRIVATE KEY",
        reason: error.to_string(),
    })
}

/// The first end of validity among `certificates`, all of which must be valid now.
fn check_validity(
    path: &Path,
    certificates: &[CertificateDer<'_>],
) -> Result<SystemTime, TlsError> {
    let now = i64::try_from(UnixTime::now().as_secs()).unwrap_or(i64::MAX);
    let mut first = i64::MAX;
    for certificate in certificates {
        let (_, parsed) =
            X509Certificate::from_der(certificate).map_err(|error| unusable(path, &error))?;
        let (not_before, not_after) = (parsed.validity().not_before, parsed.validity().not_after);
        let path = path.to_owned();
        if not_after.timestamp() < now {
            return Err(TlsError::Expired {
                path,
                not_after: not_after.to_string(),
            });
        }
        if not_before.timestamp() > now {
            return Err(TlsError::NotYetValid {
                path,
                not_before: not_before.to_string(),
            });
        }
        first = first.min(not_after.timestamp());
    }
    Ok(UNIX_EPOCH + Duration::from_secs(u64::try_from(first).unwrap_or(0)))
}

/// The current certificates. rustls reads them on each handshake, so it always sees the latest
/// reload.
struct Current(ArcSwap<Loaded>, Revoked);

impl std::fmt::Debug for Current {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        // Nothing of the key.
        f.debug_tuple("Current")
            .field(&self.0.load().identity)
            .finish()
    }
}

/// Wraps the error in the one rustls variant that displays the original message.
fn refused(error: IdentityError) -> rustls::Error {
    rustls::Error::Other(OtherError(Arc::new(error)))
}

/// Translates webpki's two errors for an untrusted issuer: an unknown name, and our name with
/// another key.
fn in_words(error: rustls::Error) -> rustls::Error {
    match error {
        rustls::Error::InvalidCertificate(
            CertificateError::UnknownIssuer | CertificateError::BadSignature,
        ) => refused(IdentityError::OtherAuthority),
        other => other,
    }
}

impl ResolvesServerCert for Current {
    fn resolve(&self, _: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        Some(self.0.load().key.clone())
    }
}

impl ResolvesClientCert for Current {
    fn resolve(&self, _: &[&[u8]], _: &[SignatureScheme]) -> Option<Arc<CertifiedKey>> {
        Some(self.0.load().key.clone())
    }

    fn has_certs(&self) -> bool {
        true
    }
}

impl ClientCertVerifier for Current {
    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        // No hints: a client of ours has one certificate, and the CAs may change.
        &[]
    }

    fn verify_client_cert(
        &self,
        leaf: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, rustls::Error> {
        let loaded = self.0.load();
        let verified = loaded
            .clients
            .verify_client_cert(leaf, intermediates, now)
            .map_err(in_words)?;
        loaded.peer(leaf).map_err(refused)?;
        self.1.check(leaf)?;
        Ok(verified)
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        self.0
            .load()
            .clients
            .verify_tls12_signature(message, certificate, signed)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        self.0
            .load()
            .clients
            .verify_tls13_signature(message, certificate, signed)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.0.load().clients.supported_verify_schemes()
    }
}

impl ServerCertVerifier for Current {
    fn verify_server_cert(
        &self,
        leaf: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        server_name: &ServerName<'_>,
        ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        let loaded = self.0.load();
        let verified = loaded
            .servers
            .verify_server_cert(leaf, intermediates, server_name, ocsp_response, now)
            .map_err(in_words)?;
        let found = loaded.peer(leaf).map_err(refused)?;
        self.1.check(leaf)?;
        if found.role() != Role::Node {
            return Err(refused(IdentityError::OtherRole {
                found,
                expected: Role::Node,
            }));
        }
        Ok(verified)
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        self.0
            .load()
            .servers
            .verify_tls12_signature(message, certificate, signed)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        self.0
            .load()
            .servers
            .verify_tls13_signature(message, certificate, signed)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.0.load().servers.supported_verify_schemes()
    }
}

#[cfg(test)]
mod tests;
