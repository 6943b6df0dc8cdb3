//! How the admin client proves who it is: with a client certificate or with a token.

use crate::cli::args::ConnectionArgs;
use crate::cli::output::Failure;
use hyper::header::HeaderValue;
use std::fs::File;
use std::io::Read;
use std::path::Path;
use std::sync::Arc;
use tokio_rustls::rustls::ClientConfig;
use tollgate_api::access::{TOKEN_PREFIX, TokenParts};
use tollgate_wire::certs::CA_CERTIFICATE;
use tollgate_wire::identity::Role;
use tollgate_wire::tls::{self, Tls, TlsFiles};

/// The environment variable that holds a token. There is no flag for it, because other users of a
/// machine can see command lines.
const TOKEN_VARIABLE: &str = "TOLLGATE_TOKEN";

/// How much of a token file is read. A token has fewer than 200 bytes.
const TOKEN_FILE_BYTES_MAX: u64 = 4096;

const ALPN: &[&str] = &["http/1.1"];

/// What a client needs to connect to the nodes of one cluster.
#[derive(Debug, Clone)]
pub(super) struct ClientIdentity {
    pub(super) cluster: String,
    pub(super) tls: Arc<ClientConfig>,
    /// The `Authorization` header. It is marked as sensitive, so `Debug` does not show it.
    pub(super) authorization: Option<HeaderValue>,
}

impl ClientIdentity {
    /// Uses the token of `--token-file` or the environment, and otherwise the certificate.
    pub(super) fn from_args(args: &ConnectionArgs, tls_dir: &Path) -> Result<Self, Failure> {
        if let Some(file) = &args.token_file {
            let (source, mut token) = (file.display().to_string(), String::new());
            File::open(file)
                .and_then(|file| file.take(TOKEN_FILE_BYTES_MAX).read_to_string(&mut token))
                .map_err(|error| {
                    // The user may have given the token itself instead of a path.
                    let is_secret = source.contains(TOKEN_PREFIX);
                    let shown = if is_secret { "(not shown)" } else { &source };
                    Failure::usage(format!("cannot read the token file {shown}: {error}"))
                })?;
            return Self::token(tls_dir, &token, &source);
        }
        match std::env::var_os(TOKEN_VARIABLE) {
            Some(token) if !token.is_empty() => {
                Self::token(tls_dir, &token.to_string_lossy(), TOKEN_VARIABLE)
            }
            _ => Self::certificate(tls_dir, args.role, &args.admin),
        }
    }

    pub(super) fn certificate(tls_dir: &Path, role: Role, name: &str) -> Result<Self, Failure> {
        let files = TlsFiles {
            ca: tls_dir.join(CA_CERTIFICATE),
            certificate: tls_dir.join(format!("{role}-{name}.pem")),
            key: tls_dir.join(format!("{role}-{name}.key")),
        };
        let tls = Tls::load(files, role).map_err(Failure::usage)?;
        Ok(Self {
            cluster: tls.identity().cluster().to_string(),
            tls: tls.client_config(ALPN),
            authorization: None,
        })
    }

    /// `source` says in an error where the token came from.
    pub(super) fn token(tls_dir: &Path, token: &str, source: &str) -> Result<Self, Failure> {
        let token = token.trim();
        let parts = TokenParts::parse(token).ok_or_else(|| {
            Failure::usage(format!(
                "{source} does not hold an admin token: expected the whole string that \
                 `tollgate token create` printed, which starts with {TOKEN_PREFIX}"
            ))
        })?;
        let mut header =
            HeaderValue::try_from(format!("Bearer {token}")).map_err(Failure::usage)?;
        header.set_sensitive(true);
        let tls = tls::client_config_without_certificate(&tls_dir.join(CA_CERTIFICATE), ALPN);
        Ok(Self {
            cluster: parts.cluster.to_owned(),
            tls: tls.map_err(Failure::usage)?,
            authorization: Some(header),
        })
    }
}
