//! The key that `dev` prints.
//!
//! A cluster stores no secrets, so `dev` keeps this one in its data directory. A restart then prints
//! the same key, and commands in the shell's history keep working.

use super::catalog::Catalog;
use super::cluster::DevNode;
use crate::cli::output::Failure;
use serde::Serialize;
use serde_json::{Value, json};
use std::fs::{self, File};
use std::io::Write;
use std::os::unix::fs::OpenOptionsExt;
use tollgate_edge::{Edge, Request};

/// A working key.
#[derive(Serialize)]
pub(super) struct Key {
    pub(super) credential: String,
    pub(super) customer: String,
    pub(super) license: String,
    pub(super) plan: String,
}

/// Returns the saved key if it still works for a license of the catalog. Otherwise it creates one for
/// the first active license. Returns `None` if there is no such license.
pub(super) async fn find_or_create(
    node: &DevNode,
    edge: &Edge,
    catalog: &Catalog,
) -> Result<Option<Key>, Failure> {
    let file = node.dir.join("key");
    let licenses = catalog.licenses();
    if let Ok(saved) = fs::read_to_string(&file)
        && let Some(key) = describe(edge, saved.trim()).await
        && licenses.contains(&key.license)
    {
        return Ok(Some(key));
    }
    let stored = crate::watch::pages(node.admin(), "/admin/v1/licenses", "licenses", 1000).await?;
    let is_active = |id: &&String| {
        stored
            .iter()
            .any(|license| license["id"] == **id && license["status"] == "active")
    };
    let Some(license) = licenses.iter().find(is_active) else {
        return Ok(None);
    };
    let body = json!({ "license": license, "environment": "live", "reason": "the key that tollgate dev prints" });
    let created: Value = node.admin().post("/admin/v1/keys", &[], &body).await?;
    let credential = created["credential"].as_str().unwrap_or_default();
    let out = File::options()
        .write(true)
        .create(true)
        .truncate(true)
        .mode(0o600)
        .open(&file);
    out.and_then(|mut out| writeln!(out, "{credential}"))
        .map_err(|error| Failure::failed(format!("cannot write {}: {error}", file.display())))?;
    let unknown = || {
        Failure::failed(format!(
            "the edge does not accept the new key of license {license}"
        ))
    };
    describe(edge, credential)
        .await
        .map(Some)
        .ok_or_else(unknown)
}

/// Asks the edge whose key this is, without counting a request.
async fn describe(edge: &Edge, credential: &str) -> Option<Key> {
    let decision = edge.on(&Request::new(credential)).entitlements().await;
    Some(Key {
        credential: credential.to_owned(),
        customer: decision.customer()?.to_string(),
        license: decision.license()?.to_string(),
        plan: decision.plan()?.to_string(),
    })
}
