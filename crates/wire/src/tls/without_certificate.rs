//! TLS for clients of the admin API that authenticate with a token instead of a certificate.

use super::{Current, Tls, TlsError, provider, read_certificates, tls13, unusable};
use rustls::client::Resumption;
use rustls::client::danger::HandshakeSignatureValid;
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::{
    ClientConfig, DigitallySignedStruct, DistinguishedName, RootCertStore, ServerConfig,
    SignatureScheme,
};
use rustls_pki_types::{CertificateDer, UnixTime};
use std::path::Path;
use std::sync::Arc;

impl Tls {
    /// Like [`Self::server_config`], but a client may present no certificate. One that is presented
    /// must still be valid.
    #[must_use]
    pub fn server_config_with_optional_certificate(&self, alpns: &[&str]) -> Arc<ServerConfig> {
        self.server_config_with(Arc::new(Optional(self.current.clone())), alpns)
    }
}

/// The configuration for dialing without a client certificate. It accepts a server that has the
/// dialed name in a certificate from one of the CAs in the file `ca`.
///
/// # Errors
/// Returns [`TlsError`] if the file cannot be read or holds no usable certificate.
pub fn client_config_without_certificate(
    ca: &Path,
    alpns: &[&str],
) -> Result<Arc<ClientConfig>, TlsError> {
    let mut roots = RootCertStore::empty();
    for authority in read_certificates(ca)? {
        roots.add(authority).map_err(|error| unusable(ca, &error))?;
    }
    let mut config = tls13(ClientConfig::builder_with_provider(provider()))
        .with_root_certificates(roots)
        .with_no_client_auth();
    config.alpn_protocols = alpns.iter().map(|alpn| alpn.as_bytes().to_vec()).collect();
    config.resumption = Resumption::disabled();
    Ok(Arc::new(config))
}

/// Verifies client certificates like [`Current`], but does not require one.
#[derive(Debug)]
struct Optional(Arc<Current>);

impl ClientCertVerifier for Optional {
    fn client_auth_mandatory(&self) -> bool {
        false
    }

    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        self.0.root_hint_subjects()
    }

    fn verify_client_cert(
        &self,
        leaf: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, rustls::Error> {
        self.0.verify_client_cert(leaf, intermediates, now)
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        self.0.verify_tls12_signature(message, certificate, signed)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        self.0.verify_tls13_signature(message, certificate, signed)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.0.supported_verify_schemes()
    }
}
