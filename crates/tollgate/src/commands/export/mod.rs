//! `tollgate export`: prints the catalog as a file that `apply` accepts without changing anything.
//!
//! The catalog is read page by page from one node. If it changes during the read, it is read again,
//! so that the file reflects a single revision. Keys are read before licenses, and licenses before
//! customers and plans. None of these is ever deleted, so the file has every record that another one
//! refers to, even if `--allow-changes` accepts a catalog that changed.

mod new_cluster;

use super::apply::{FILE_BYTES_MAX, SPLIT_HINT};
use crate::admin::client::AdminClient;
use crate::admin::responses;
use crate::cli::args::Export;
use crate::cli::output::{Exit, Failure, OutputFormat, TaskProgress, show, warn};
use crate::cli::terminal::to_toml;
use new_cluster::NewCluster;
use serde::de::DeserializeOwned;
use serde_json::Value;
use std::mem::take;
use tollgate_api::catalog::{ModelList, RoutePage};
use tollgate_api::traffic::limiter::NamespaceList;
use tollgate_core::catalog::file::CatalogFile;
use tollgate_core::model::account::{Environment, Name};
use tollgate_core::model::catalog::Plan;
use tollgate_core::model::identity::Verifier;
use tollgate_core::model::key_details::{KeyDetails, KeyKind};
use tollgate_core::model::labels::Labels;
use tollgate_core::model::schedule::ScheduledChange;
use tollgate_core::model::terms::PlanTerms;

/// The number of rows requested per page.
const PAGE: usize = 1000;

/// How many times the catalog is read before the command gives up because it keeps changing.
const READS_MAX: usize = 5;

/// The catalog as it was read.
#[derive(Default)]
struct Exported {
    /// All entries that are not in the three strings below.
    file: CatalogFile,
    /// These hold TOML, which takes a fraction of the memory of its entries. They stay empty for JSON.
    customers: String,
    licenses: String,
    keys: String,
    /// What `--for-new-cluster` has left out or changed.
    notes: Vec<String>,
}

/// Runs the command.
///
/// # Errors
/// Fails with the node's error message, or if the catalog changed during every read.
pub async fn run(format: OutputFormat, args: &Export) -> Result<(), Failure> {
    let client = AdminClient::from_args(&args.admin).await?;
    let node = client.first_that_answers().await?;
    let mut revision = revision_of(&node).await?;
    for _ in 0..READS_MAX {
        let exported = read(&node, format, args.for_new_cluster).await?;
        let after = revision_of(&node).await?;
        if after == revision {
            return print(format, args, exported, &format!("at revision {revision}"));
        }
        if args.allow_changes {
            let when = format!("between revisions {revision} and {after}");
            return print(format, args, exported, &when);
        }
        revision = after;
    }
    Err(Failure::new(
        Exit::Conflict,
        format!(
            "the catalog changed during each of {READS_MAX} attempts to read it. Try again, or pass \
             --allow-changes"
        ),
    ))
}

fn print(
    format: OutputFormat,
    args: &Export,
    exported: Exported,
    when: &str,
) -> Result<(), Failure> {
    exported.notes.iter().for_each(warn);
    if format == OutputFormat::Json {
        return show(format, &exported.file, |_| String::new());
    }
    let mut text = if args.for_new_cluster {
        format!("# The catalog {when}, for a new cluster. It has no keys that need a secret.\n")
    } else {
        format!(
            "# The catalog {when}. Keys are listed without their secrets, so\n\
             # `tollgate apply` keeps the keys that exist and does not create missing ones.\n"
        )
    };
    let mut callers = exported.file;
    let definitions = CatalogFile {
        meter: take(&mut callers.meter),
        routes: take(&mut callers.routes),
        plan: take(&mut callers.plan),
        ..CatalogFile::default()
    };
    append(&mut text, &definitions)?;
    for section in [exported.customers, exported.licenses, exported.keys] {
        text.push_str(&section);
    }
    append(&mut text, &callers)?;
    if text.len() as u64 > FILE_BYTES_MAX {
        warn(format!(
            "the file has {} bytes, but `apply` accepts at most {FILE_BYTES_MAX}. {SPLIT_HINT}",
            text.len()
        ));
    }
    text.truncate(text.trim_end().len());
    show(format, &(), |_| text)
}

/// Appends entries as TOML, after an empty line.
fn append(text: &mut String, entries: &CatalogFile) -> Result<(), Failure> {
    let written = to_toml(entries).map_err(Failure::failed)?;
    if !written.is_empty() {
        text.push('\n');
        text.push_str(&written);
    }
    Ok(())
}

async fn revision_of(node: &AdminClient) -> Result<String, Failure> {
    let status: Value = node.get("/admin/v1/status").await?;
    let revision = status["revision"].as_str().map(str::to_owned);
    revision.ok_or_else(|| Failure::failed("the node's status response has no `revision`"))
}

async fn read(
    node: &AdminClient,
    format: OutputFormat,
    for_new_cluster: bool,
) -> Result<Exported, Failure> {
    let mut exported = Exported::default();
    let file = &mut exported.file;
    let mut new_cluster = match for_new_cluster {
        true => Some(NewCluster::new(plans(node).await?)),
        false => None,
    };
    let end_page = |file: &mut CatalogFile, text: &mut String| {
        if format == OutputFormat::Json {
            return Ok(());
        }
        let page = CatalogFile {
            customer: take(&mut file.customer),
            license: take(&mut file.license),
            key: take(&mut file.key),
            ..CatalogFile::default()
        };
        append(text, &page)
    };
    each_page(node, "keys", |keys| {
        for key in keys {
            add_key(file, key, new_cluster.as_mut())?;
        }
        end_page(file, &mut exported.keys)
    })
    .await?;
    each_page(node, "licenses", |licenses| {
        for mut license in licenses {
            let mut terms = terms(&mut license)?;
            let mut scheduled: Option<ScheduledChange> = row(license["scheduled"].take())?;
            let mut license = row(license)?;
            if let Some(new_cluster) = &mut new_cluster {
                new_cluster.adapt_license(&mut license, &mut terms, &mut scheduled)?;
            }
            file.add_license_with(&license, &terms, scheduled.as_ref());
        }
        end_page(file, &mut exported.licenses)
    })
    .await?;
    each_page(node, "customers", |customers| {
        for customer in customers {
            let labels = labels(&customer)?;
            file.add_customer_with(&row(customer)?, &labels);
        }
        end_page(file, &mut exported.customers)
    })
    .await?;
    for (plan, terms) in plans(node).await? {
        file.add_plan_with(&plan, &terms);
    }
    for route in newer_rows(node, "routes").await? {
        let llm = route.get("llm").map(|_| row(route.clone())).transpose()?;
        file.add_route_with(&row(route)?, llm.as_ref());
    }
    match node.get::<ModelList>("/admin/v1/models").await {
        // A node of release 0.2.0 has no models.
        Err(failure) if failure.status == Some(404) => {}
        list => file.model = list?.models,
    }
    match node.get::<NamespaceList>("/admin/v1/namespaces").await {
        // A node of release 0.3.0 has no namespaces.
        Err(failure) if failure.status == Some(404) => {}
        list => file.namespace = list?.namespaces,
    }
    match node.get::<RoutePage>("/admin/v1/routes?limit=1").await {
        // A node of release 0.1.0 has no routes.
        Err(failure) if failure.status == Some(404) => {}
        page => file.set_paths(page?.paths),
    }
    for meter in newer_rows(node, "meters").await? {
        file.add_meter(&row(meter)?);
    }
    for provider in newer_rows(node, "identity_providers").await? {
        file.add_identity_provider(&row(provider)?);
    }
    if let Some(new_cluster) = new_cluster {
        exported.notes = new_cluster.finish(file);
    }
    Ok(exported)
}

/// Every version of every plan, in order.
async fn plans(node: &AdminClient) -> Result<Vec<(Plan, PlanTerms)>, Failure> {
    let mut plans = Vec::new();
    for mut plan in rows(node, "plans").await? {
        let terms = terms(&mut plan)?;
        plans.push((row(plan)?, terms));
    }
    Ok(plans)
}

fn add_key(
    file: &mut CatalogFile,
    mut key: Value,
    new_cluster: Option<&mut NewCluster>,
) -> Result<(), Failure> {
    let mut labels = labels(&key)?;
    let Some(details) = details(&mut key)? else {
        return Ok(());
    };
    let (id, license): (Name, Name) = (row(key["id"].take())?, row(key["license"].take())?);
    let environment: Environment = row(key["environment"].take())?;
    let terms = terms(&mut key)?;
    // A declared caller that has no name is listed under its id.
    if let KeyKind::Declared { caller, .. } = &details.kind
        && labels.name == caller.label()
    {
        labels.name = None;
    }
    if new_cluster.is_none_or(|it| it.adapt_key(&details, &terms, &mut labels)) {
        file.add_labeled_key((&id, &license, environment), &terms, &details, &labels);
    }
    Ok(())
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

/// Hands each page of a listing that can be long to `take`.
async fn each_page(
    node: &AdminClient,
    kind: &str,
    mut take: impl FnMut(Vec<Value>) -> Result<(), Failure>,
) -> Result<(), Failure> {
    let progress = TaskProgress::new(OutputFormat::Table, &format!("reading {kind}"), None);
    let path = format!("/admin/v1/{kind}");
    let read = responses::for_each_page(node, &path, kind, PAGE, |rows| {
        progress.advance(rows.len() as u64);
        take(rows)
    })
    .await;
    progress.finish();
    read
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
