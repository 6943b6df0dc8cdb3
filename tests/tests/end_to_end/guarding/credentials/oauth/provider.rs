//! Runs npm's `oidc-provider` by `tests/tools/oauth/provider.cjs`, and gets tokens from it.

use crate::guarding::client::Connection;
use crate::process::{Process, post, until};
use crate::tools::{self, root};
use serde_json::{Value, json};
use std::net::SocketAddr;
use std::path::Path;
use std::process::Command;
use std::time::SystemTime;
use tempfile::TempDir;

/// The `aud` of the provider's access tokens.
pub(super) const AUDIENCE: &str = "https://api.acme.example";
/// The secret of the client `edge`, which introspects.
pub(super) const EDGE_SECRET: &str = "top:s3cret +%/";

pub(super) struct Provider {
    pub(super) issuer: String,
    control: SocketAddr,
    _process: Process,
    _dir: TempDir,
}

impl Provider {
    /// Starts a provider. `tls` is empty, or names the files of its certificate and its key.
    pub(super) fn start(tls: &[&Path]) -> Self {
        let dir = tempfile::tempdir().unwrap();
        let mut node = Command::new("node");
        node.arg(root().join("tests/tools/oauth/provider.cjs"))
            .args(tls)
            .env("NODE_PATH", tools::directory("oauth").join("node_modules"));
        let mut process = Process::spawn(dir.path(), "provider", &mut node);
        let (issuer, control) = until("the provider to listen", || {
            process.must_run();
            let said = process.said();
            let (line, _) = said.split_once("listening ")?.1.split_once('\n')?;
            let (issuer, control) = line.split_once(' ')?;
            Some((issuer.to_owned(), control.parse().unwrap()))
        });
        Self {
            issuer,
            control,
            _process: process,
            _dir: dir,
        }
    }

    /// Calls one of the script's controls.
    pub(super) fn control(&self, name: &str, body: &Value) -> Value {
        if name == "down" {
            crate::repeats::note_fault();
        }
        let (_, answer) = post(&self.control, &format!("/test/{name}"), &body.to_string()).unwrap();
        serde_json::from_str(&answer).unwrap()
    }

    /// How many requests edges have made to this path.
    pub(super) fn requests(&self, path: &str) -> u64 {
        let requests = self.control("requests", &Value::Null);
        requests[path].as_u64().unwrap_or(0)
    }

    /// Gets an access token by the client credentials grant. `format` is `jwt` or `opaque`.
    pub(super) fn token(&self, client: &str, format: &str, scope: &str) -> String {
        let form = format!("grant_type=client_credentials&resource=urn:{format}&scope={scope}");
        let answer: Value = serde_json::from_str(&self.post("/token", client, &form)).unwrap();
        answer["access_token"].as_str().unwrap().to_owned()
    }

    pub(super) fn revoke(&self, token: &str) {
        self.post("/token/revocation", "abc123", &format!("token={token}"));
    }

    /// Signs a JWT with the provider's key for the header's `alg`. It is valid for an hour, unless the
    /// claims have an `exp`.
    pub(super) fn sign(&self, header: &Value, claims: &Value) -> String {
        let claims = with(&json!({"iat": now(), "exp": now() + 3600}), claims);
        let token = self.control("sign", &json!({"header": header, "claims": claims}));
        token.as_str().unwrap().to_owned()
    }

    fn post(&self, path: &str, client: &str, form: &str) -> String {
        let form = format!("client_id={client}&client_secret=secret&{form}");
        let length = format!("content-length: {}", form.len());
        let headers = ["content-type: application/x-www-form-urlencoded", &length];
        let mut connection = Connection::open(self.control);
        connection.send(&format!("POST {path}"), &headers);
        connection.write(&form);
        let response = connection.response();
        assert_eq!(response.status, 200, "{response:?}");
        response.body
    }
}

/// The seconds since 1970.
pub(super) fn now() -> u64 {
    SystemTime::UNIX_EPOCH.elapsed().unwrap().as_secs()
}

/// An object with the fields of `base` and `changes`.
pub(super) fn with(base: &Value, changes: &Value) -> Value {
    let objects = [base, changes].map(|object| object.as_object().unwrap().clone());
    objects.into_iter().flatten().collect()
}
