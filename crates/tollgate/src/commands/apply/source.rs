//! Reads a catalog file, and runs the validation that does not need the cluster's catalog.

use super::records::{FileRecords, RecordsBuilder, SPLIT_HINT, out_of_memory};
use super::{json_reader, progress, toml_reader};
use crate::cli::input::{line_at, memory_bytes};
use crate::cli::output::{Failure, warn};
use crate::cli::terminal::one_line;
use std::fmt::Display;
use std::fs::File;
use std::io::Read;
use std::path::Path;
use tollgate_core::catalog::file::{CatalogFile, FileItems};
use tollgate_core::model::problem::Problem;
use tollgate_node::admin::BODY_BYTES_MAX;

/// The largest catalog file, in bytes. A catalog with the most customers, licenses and keys that a
/// cluster holds exports to about half of this, unless they have long ids or much metadata.
pub(in crate::commands) const FILE_BYTES_MAX: u64 = 4 * 1024 * 1024 * 1024;

/// A file needs at least this many times its size in memory.
const MEMORY_FACTOR: u64 = 3;

/// A valid catalog file.
pub(super) enum CatalogSource {
    /// A file that is no larger than a request.
    Small(Box<CatalogFile>, FileItems),
    /// A larger file.
    Large(Box<FileRecords>),
}

/// Reads a catalog file. It fails with all problems that it finds.
pub(super) fn read(path: &Path) -> Result<CatalogSource, Failure> {
    let text = read_text(path).map_err(|why| wrong(path, why))?;
    let text = text.trim_start_matches('\u{feff}');
    let is_json = path.extension().is_some_and(|end| end == "json");
    if text.len() <= BODY_BYTES_MAX {
        let file: CatalogFile = if is_json {
            serde_json::from_str(text).map_err(|e| wrong(path, e))?
        } else {
            toml::from_str(text).map_err(|e| wrong_lines(path, &toml_error(text, &e)))?
        };
        let items = file.validate().map_err(|found| invalid(path, &found))?;
        show_warnings(path, &file);
        return Ok(CatalogSource::Small(Box::new(file), items));
    }
    let (mut builder, progress) = (
        RecordsBuilder::new(text.len()),
        progress("reading records", None),
    );
    let add = |entries| builder.add(entries).map(|count| progress.advance(count));
    let read = if is_json {
        json_reader::read(text, add)
    } else {
        toml_reader::read(text, add)
    };
    progress.finish();
    read.map_err(|why| wrong(path, why))?;
    let records = builder.finish().map_err(|found| invalid(path, &found))?;
    show_warnings(path, records.definitions());
    Ok(CatalogSource::Large(Box::new(records)))
}

/// Converts a small file that turned out not to fit one request.
pub(super) fn into_records(path: &Path, file: CatalogFile) -> Result<FileRecords, Failure> {
    let mut builder = RecordsBuilder::new(0);
    builder.add(file).map_err(|why| wrong(path, why))?;
    builder.finish().map_err(|found| invalid(path, &found))
}

/// Reads a catalog file for its meters, routes and plans. The result may lack its other records.
///
/// # Errors
/// Fails with all problems found in the file.
pub(in crate::commands) fn read_plans(path: &Path) -> Result<FileItems, Failure> {
    match read(path)? {
        CatalogSource::Small(_, items) => Ok(items),
        CatalogSource::Large(records) => {
            let items = records.definitions().validate();
            items.map_err(|found| invalid(path, &found))
        }
    }
}

/// Reads a catalog file that is no larger than a request.
///
/// # Errors
/// Fails with all problems found in the file, or if it is larger.
pub(in crate::commands) fn read_small(path: &Path) -> Result<CatalogFile, Failure> {
    match read(path)? {
        CatalogSource::Small(file, _) => Ok(*file),
        CatalogSource::Large(_) => Err(wrong(
            path,
            format!(
                "this command reads a catalog of at most {BODY_BYTES_MAX} bytes. Start it with a \
                 smaller one, and send this one with `tollgate apply`"
            ),
        )),
    }
}

fn read_text(path: &Path) -> Result<String, String> {
    let too_large = |size: &dyn Display| {
        format!(
            "the file has {size} bytes, but the limit is {FILE_BYTES_MAX} (4 GiB). {SPLIT_HINT}"
        )
    };
    let file = File::open(path).map_err(|e| e.to_string())?;
    let size = file.metadata().map_err(|e| e.to_string())?.len();
    if size > FILE_BYTES_MAX {
        return Err(too_large(&size));
    }
    let fitting = memory_bytes() / MEMORY_FACTOR;
    let mut bytes = Vec::new();
    if size > fitting
        || bytes
            .try_reserve_exact(usize::try_from(size).unwrap_or(0))
            .is_err()
    {
        return Err(out_of_memory());
    }
    // A pipe has no size.
    let read = file
        .take(FILE_BYTES_MAX.min(fitting) + 1)
        .read_to_end(&mut bytes);
    match read.map_err(|e| e.to_string())? as u64 {
        read if read > FILE_BYTES_MAX => return Err(too_large(&"too many")),
        read if read > fitting => return Err(out_of_memory()),
        _ => {}
    }
    String::from_utf8(bytes).map_err(|_| "the file is not UTF-8. Save it as UTF-8".to_owned())
}

fn show_warnings(path: &Path, file: &CatalogFile) {
    let unreserved = super::warnings::unreserved_headers(file);
    for warning in file.warnings().into_iter().chain(unreserved) {
        warn(one_line(&format!("{}: {warning}", path.display())));
    }
}

fn wrong(path: &Path, why: impl Display) -> Failure {
    wrong_lines(path, &one_line(&why.to_string()))
}

fn wrong_lines(path: &Path, lines: &str) -> Failure {
    Failure::usage(format!("{}: {lines}", path.display()))
}

fn invalid(path: &Path, problems: &[Problem]) -> Failure {
    if let [problem] = problems {
        return wrong(path, problem);
    }
    let lines: String = problems
        .iter()
        .map(|problem| format!("\n  {}", one_line(&problem.to_string())))
        .collect();
    wrong_lines(path, &format!("{} problems{lines}", problems.len()))
}

/// The parser's error quotes the line that is wrong, so only its number is given if the file has a
/// private key.
fn toml_error(text: &str, error: &toml::de::Error) -> String {
    let message = one_line(error.message());
    if !text.contains("PRIVATE KEY") {
        return error.to_string().replace(error.message(), &message);
    }
    let line = line_at(text, error.span().map_or(0, |span| span.start));
    format!(
        "line {line}: {message}. The file also has a private key (not shown), which must be removed"
    )
}
