//! The admin token in the console link and the sign-up command that `dev` prints.
//!
//! The token is kept in the data directory, so that restarts do not pile up tokens.

use super::cluster::DevNode;
use crate::cli::output::{Failure, warn};
use serde_json::json;
use std::fs::{self, File};
use std::io::Write;
use std::os::unix::fs::OpenOptionsExt;
use tollgate_api::access::{CreateToken, CreatedToken, Me};
use tollgate_core::ledger::admin::access::TOKEN_LIFETIME_MS_MAX;

/// Returns the token. `dev` also works without it, so a failure is only a warning.
pub(super) async fn token(node: &DevNode) -> Option<String> {
    match find_or_create_token(node).await {
        Ok(token) => Some(token),
        Err(failure) => {
            warn(format!("there is no link to the console: {failure}"));
            None
        }
    }
}

async fn find_or_create_token(node: &DevNode) -> Result<String, Failure> {
    let file = node.dir.join("console-token");
    if let Ok(saved) = fs::read_to_string(&file)
        && let Ok(client) = node.admin().with_token(&node.dir.join("tls"), &saved)
        && client.get::<Me>("/admin/v1/me").await.is_ok()
    {
        return Ok(saved.trim().to_owned());
    }
    let body = json!(CreateToken {
        name: "dev-console".to_owned(),
        role: "admin".to_owned(),
        holder: None,
        lifetime_ms: TOKEN_LIFETIME_MS_MAX,
        reason: Some("the console link that tollgate dev prints".to_owned()),
    });
    let created: CreatedToken = node.admin().post("/admin/v1/tokens", &[], &body).await?;
    let token = created.credential.unwrap_or_default();
    let mut options = File::options();
    options.write(true).create(true).truncate(true).mode(0o600);
    (options.open(&file))
        .and_then(|mut out| writeln!(out, "{token}"))
        .map_err(|error| Failure::failed(format!("cannot write {}: {error}", file.display())))?;
    Ok(token)
}
