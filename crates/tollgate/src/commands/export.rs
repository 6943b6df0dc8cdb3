//! `tollgate export`: prints the catalog as a file that `apply` accepts without changing anything.
//!
//! The catalog is read page by page from one node. If it changes during the read, it is read again,
//! so that the file reflects a single revision.

use super::apply::SPLIT_HINT;
use crate::admin::client::AdminClient;
use crate::admin::responses;
use crate::cli::args::Export;
use crate::cli::output::{Exit, Failure, Format, show, warn};
use serde::de::DeserializeOwned;
use serde_json::Value;
use tollgate_core::account::{Environment, Name};
use tollgate_core::file::CatalogFile;
use tollgate_core::identity::Verifier;
use tollgate_core::key_details::{KeyDetails, KeyKind};
use tollgate_core::model::labels::Labels;

/// The number of rows requested per page.
const PAGE: usize = 1000;

/// How many times the catalog is read before the command gives up because it keeps changing.
const READS_MAX: usize = 5;

/// Runs the command.
///
/// # Errors
/// Fails with the node's error message, or if the catalog changed during every read.
pub async fn run(format: Format, args: &Export) -> Result<(), Failure> {
    let client = AdminClient::from_args(&args.admin).await?;
    let node = client.first_that_answers().await?;
    let mut revision = revision_of(&node).await?;
    for _ in 0..READS_MAX {
        let file = read(&node).await?;
        let after = revision_of(&node).await?;
        if after == revision {
            let text = written(&file, &revision)?;
            let most = tollgate_node::admin::BODY_BYTES_MAX;
            if text.len() > most {
                warn(format!(
                    "the file has {} bytes, but `apply` accepts at most {most}. {SPLIT_HINT}",
                    text.len()
                ));
            }
            return show(format, &file, |_| text.trim_end().to_owned());
        }
        revision = after;
    }
    Err(Failure::new(
        Exit::Conflict,
        format!("the catalog changed during each of {READS_MAX} attempts to read it. Try again"),
    ))
}

fn written(file: &CatalogFile, revision: &str) -> Result<String, Failure> {
    let text = toml::to_string(file).map_err(Failure::failed)?;
    Ok(format!(
        "# The catalog at revision {revision}. Keys are listed without their secrets, so\n\
         # `tollgate apply` keeps the keys that exist and does not create missing ones.\n\n{text}"
    ))
}

async fn revision_of(node: &AdminClient) -> Result<String, Failure> {
    let status: Value = node.get("/admin/v1/status").await?;
    let revision = status["revision"].as_str().map(str::to_owned);
    revision.ok_or_else(|| Failure::failed("the node's status response has no `revision`"))
}

async fn read(node: &AdminClient) -> Result<CatalogFile, Failure> {
    let mut file = CatalogFile::default();
    for meter in newer_rows(node, "meters").await? {
        file.add_meter(&row(meter)?);
    }
    for route in newer_rows(node, "routes").await? {
        file.add_route(&row(route)?);
    }
    for mut plan in rows(node, "plans").await? {
        let terms = terms(&mut plan)?;
        file.add_plan_with(&row(plan)?, &terms);
    }
    for customer in rows(node, "customers").await? {
        let labels = labels(&customer)?;
        file.add_customer_with(&row(customer)?, &labels);
    }
    for mut license in rows(node, "licenses").await? {
        let terms = terms(&mut license)?;
        file.add_license_with(&row(license)?, &terms);
    }
    for mut key in rows(node, "keys").await? {
        let mut labels = labels(&key)?;
        let Some(details) = details(&mut key)? else {
            continue;
        };
        let (id, license): (Name, Name) = (row(key["id"].take())?, row(key["license"].take())?);
        let environment: Environment = row(key["environment"].take())?;
        // A declared caller that has no name is listed under its id.
        if let KeyKind::Declared { caller, .. } = &details.kind
            && labels.name == caller.label()
        {
            labels.name = None;
        }
        file.add_labeled_key(
            (&id, &license, environment),
            &terms(&mut key)?,
            &details,
            &labels,
        );
    }
    for provider in newer_rows(node, "identity_providers").await? {
        file.add_identity_provider(&row(provider)?);
    }
    Ok(file)
}

/// The name and metadata of a customer or key. An older node sends none.
fn labels(record: &Value) -> Result<Labels, Failure> {
    Ok(Labels {
        name: row(record["name"].clone())?,
        metadata: row::<Option<_>>(record["metadata"].clone())?.unwrap_or_default(),
    })
}

/// The details of a key that decide how it is exported. Returns `None` if it is left out.
fn details(key: &mut Value) -> Result<Option<KeyDetails>, Failure> {
    if key["kind"] == "imported" || key["removed"] == true {
        return Ok(None);
    }
    // The entry of a declared caller is complete, and would make it work again in another cluster.
    let is_blocked = !key["revoked_at_ms"].is_null() || key["suspended"] == true;
    if is_blocked && !key["caller"].is_null() {
        return Ok(None);
    }
    let public_key = key["public_key"].as_str().map(Verifier::from_pem);
    let public_key = public_key.transpose().map_err(Failure::failed)?;
    let kind = match row(key["caller"].take())? {
        Some(caller) => KeyKind::Declared { caller, public_key },
        None => KeyKind::Generated,
    };
    Ok(Some(KeyDetails {
        kind,
        ..KeyDetails::default()
    }))
}

async fn rows(node: &AdminClient, kind: &str) -> Result<Vec<Value>, Failure> {
    let path = format!("/admin/v1/{}", kind.replace('_', "-"));
    responses::pages(node, &path, kind, PAGE).await
}

/// The rows of a listing that a node of release 0.1.0 does not have.
async fn newer_rows(node: &AdminClient, kind: &str) -> Result<Vec<Value>, Failure> {
    match rows(node, kind).await {
        Err(failure) if failure.status == Some(404) => Ok(Vec::new()),
        rows => rows,
    }
}

/// Takes the further terms out of a row. A node of release 0.1.0 sends none.
fn terms<T: DeserializeOwned + Default>(record: &mut Value) -> Result<T, Failure> {
    Ok(row::<Option<T>>(record["terms"].take())?.unwrap_or_default())
}

fn row<T: DeserializeOwned>(value: Value) -> Result<T, Failure> {
    serde_json::from_value(value).map_err(|e| {
        Failure::failed(format!(
            "the node sent a record that this build cannot read: {e}. Use the same version of \
             tollgate as the node"
        ))
    })
}
