//! `tollgate import`: prints the routes and scopes of an OpenAPI document, or the files of Envoy's rate limit
//! service, as a catalog file.

mod envoy;
mod openapi;
mod route_table;
mod yaml;

use crate::cli::args::ImportCommand;
use crate::cli::input::{TreeSize, decode, read_at_most};
use crate::cli::output::{Failure, OutputFormat, show, warn};
use crate::cli::terminal::{one_line, to_toml};
use serde_json::Value;
use std::collections::BTreeSet;
use std::path::Path;
use tollgate_core::catalog::file::{CatalogFile, PlanEntry, field::Field};
use tollgate_core::model::routes::Route;
use tollgate_core::model::terms::PlanTerms;

/// The largest document, in bytes. The largest public ones have about half of this.
const DOCUMENT_BYTES_MAX: u64 = 128 << 20;

/// The id of the plan that has every scope. Routes can only require scopes that some plan has.
const PLAN: &str = "all-scopes";

/// What the catalog file does not express exactly as the document does.
type Notes = BTreeSet<String>;

/// Runs the command.
///
/// # Errors
/// Fails if a file cannot be read or converted.
pub fn run(format: OutputFormat, command: &ImportCommand) -> Result<(), Failure> {
    match command {
        ImportCommand::Openapi { file, base_path } => {
            import_openapi(format, file, base_path.as_deref())
        }
        ImportCommand::Envoy { files, merge } => envoy::import(format, files, *merge),
    }
}

fn import_openapi(
    format: OutputFormat,
    path: &Path,
    base_path: Option<&str>,
) -> Result<(), Failure> {
    let converted = read(path).and_then(|text| convert(&text, base_path));
    let (file, notes) = converted
        .map_err(|why| Failure::usage(format!("{}: {}", path.display(), one_line(&why))))?;
    let text = written(&file, &notes)?;
    match format {
        // JSON has no comments.
        OutputFormat::Json => notes.iter().for_each(|note| warn(one_line(note))),
        _ if notes.is_empty() => {}
        _ => warn("read the notes at the top of the output before you apply it"),
    }
    let most = super::apply::DEFINITIONS_BYTES_MAX;
    if text.len() > most {
        warn(format!(
            "the file has {} bytes, but `apply` accepts at most {most} of routes and plans. Cover similar paths with one pattern",
            text.len()
        ));
    }
    show(format, &file, |_| text.trim_end().to_owned())
}

fn read(path: &Path) -> Result<String, String> {
    let bytes = std::fs::File::open(path).and_then(|file| read_at_most(file, DOCUMENT_BYTES_MAX));
    decode(bytes.map_err(|e| e.to_string())?, DOCUMENT_BYTES_MAX)
}

fn parse(text: &str) -> Result<Value, String> {
    if text.trim_start().starts_with('/') {
        return Err(
            "the document begins with a comment, which JSON does not allow. Remove it".to_owned(),
        );
    }
    if !text.trim_start().starts_with('{') {
        return yaml::parse(text);
    }
    let counted = TreeSize::default().add_json(text);
    counted.map_err(|excess| too_large(&excess))?;
    // YAML can begin with a brace too, but broken JSON is far more likely then.
    serde_json::from_str(text)
        .or_else(|error| yaml::parse(text).map_err(|_| format!("invalid JSON: {error}")))
}

fn too_large(excess: &str) -> String {
    format!(
        "the document has {excess}. Remove its schemas and examples, which the import does not need"
    )
}

fn convert(text: &str, base_path: Option<&str>) -> Result<(CatalogFile, Notes), String> {
    let mut notes = Notes::new();
    let operations = openapi::operations(&parse(text)?, base_path, &mut notes)?;
    let file = catalog(&route_table::routes(&operations, &mut notes)?);
    match file
        .validate()
        .err()
        .and_then(|problems| problems.into_iter().next())
    {
        Some(problem) => Err(format!("its routes do not fit into a catalog: {problem}")),
        None => Ok((file, notes)),
    }
}

fn catalog(routes: &[Route]) -> CatalogFile {
    let mut file = CatalogFile::default();
    let mut terms = PlanTerms::default();
    for route in routes {
        file.add_route(route);
        terms.scopes.extend(route.scopes.iter().cloned());
    }
    if !terms.scopes.is_empty() {
        file.plan.push(PlanEntry {
            id: Some(Field::text(PLAN)),
            ..PlanEntry::of(&[], &terms)
        });
    }
    file
}

fn written(file: &CatalogFile, notes: &Notes) -> Result<String, Failure> {
    let mut text = "# Routes from an OpenAPI document. Applying this file replaces all routes of the catalog.\n".to_owned();
    if !file.plan.is_empty() {
        text.push_str(&format!("# The plan {PLAN} at the end has every scope and no limits. Copy scopes from it into your plans.\n"));
    }
    if file
        .routes
        .iter()
        .flatten()
        .any(|route| matches!(&route.pattern, Some(Field::Text(text)) if text.contains('{')))
    {
        text.push_str(
            "# A {parameter} is one segment. If a value may contain slashes, write {*parameter} at the end of the path,\n\
             # or set encoded_slash = \"keep\" in [paths] if clients send %2F and your API keeps it in its segment.\n",
        );
    }
    for note in notes {
        text.push_str(&format!("# Note: {}\n", one_line(note)));
    }
    Ok(format!(
        "{text}\n{}",
        to_toml(file).map_err(Failure::failed)?
    ))
}

#[cfg(test)]
mod tests;
