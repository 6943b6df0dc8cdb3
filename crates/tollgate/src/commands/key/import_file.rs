//! Reads the file of `key import`: CSV as spreadsheets save it, or JSON objects.
//!
//! Any cell may hold a key by mistake, so no problem repeats the contents of a row. A key is hashed
//! here and goes no further.

mod columns;
mod csv_rows;
mod expiry;
mod json_rows;
mod secret;

use crate::cli::args::KeyFileOptions;
use crate::cli::input;
use columns::{COLUMNS, KeyFileColumn, KeyFileHeader};
use hashbrown::HashTable;
use std::collections::BTreeSet;
use tollgate_core::catalog::file::ImportedKeyEntry;
use tollgate_core::catalog::file::field::Field;
use tollgate_core::model::problem::PROBLEMS_MAX;
use tollgate_core::model::terms::ITEM_BYTES_MAX;
use xxhash_rust::xxh3::xxh3_64;

/// The largest file, in bytes. It has room for a million keys with their names.
pub(super) const FILE_BYTES_MAX: u64 = 256 * 1024 * 1024;

/// The most keys in one file.
const ROWS_MAX: usize = 2_000_000;

/// The longest row, in bytes. Its key must fit into a log entry.
const ROW_BYTES_MAX: usize = ITEM_BYTES_MAX;

/// One key of the file.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct KeyFileRow {
    /// The line on which it begins, from 1.
    pub(super) line: usize,
    pub(super) entry: ImportedKeyEntry,
}

/// A valid file.
#[derive(Debug, Default)]
pub(super) struct KeyFile {
    pub(super) rows: Vec<KeyFileRow>,
    /// What was left out or assumed.
    pub(super) warnings: BTreeSet<String>,
}

/// Reads all keys. A row that is repeated counts once.
///
/// # Errors
/// Returns up to [`PROBLEMS_MAX`] problems, each with its line.
pub(super) fn parse(bytes: Vec<u8>, options: KeyFileOptions) -> Result<KeyFile, Vec<String>> {
    let text = input::decode(bytes, FILE_BYTES_MAX).map_err(|problem| vec![problem])?;
    let mut reader = KeyFileReader {
        options,
        ..KeyFileReader::default()
    };
    match text.trim_start().starts_with(['{', '[']) {
        true => json_rows::read(&text, &mut reader),
        false => csv_rows::read(&text, &mut reader),
    }
    if reader.file.rows.is_empty() && reader.problems.is_empty() {
        let problem = format!("the file has no keys. Its columns must be {COLUMNS}");
        reader.problems.push(problem);
    }
    match reader.problems.is_empty() {
        true => Ok(reader.file),
        false => Err(reader.problems),
    }
}

/// Collects the rows of either format.
#[derive(Default)]
struct KeyFileReader {
    options: KeyFileOptions,
    file: KeyFile,
    /// The indexes of the rows, by their `sha256`.
    seen: HashTable<usize>,
    problems: Vec<String>,
}

impl KeyFileReader {
    fn problem(&mut self, line: usize, problem: &str) {
        self.problems.push(format!("line {line}: {problem}"));
    }

    fn warn(&mut self, warning: String) {
        if self.file.warnings.len() < PROBLEMS_MAX {
            self.file.warnings.insert(warning);
        }
    }

    /// False once there is no point in reading on.
    fn wants_more(&self) -> bool {
        self.problems.len() < PROBLEMS_MAX && self.file.rows.len() <= ROWS_MAX
    }

    /// Reads the names of the columns, and warns of those that are ignored.
    fn header(&mut self, names: &[&str]) -> Result<KeyFileHeader, String> {
        let header = KeyFileHeader::of(names)?;
        for label in header.ignored() {
            self.warn(format!("{label} is ignored"));
        }
        Ok(header)
    }

    fn add(&mut self, line: usize, entry: ImportedKeyEntry) -> Result<(), String> {
        let rows = &mut self.file.rows;
        let hash = |entry: &ImportedKeyEntry| xxh3_64(entry.sha256.as_bytes());
        let is_same_key = |at: &usize| rows[*at].entry.sha256 == entry.sha256;
        let Some(&first) = self.seen.find(hash(&entry), is_same_key) else {
            self.seen
                .insert_unique(hash(&entry), rows.len(), |at| hash(&rows[*at].entry));
            rows.push(KeyFileRow { line, entry });
            return match rows.len() <= ROWS_MAX {
                true => Ok(()),
                false => Err(format!("the file has more than {ROWS_MAX} keys. Split it")),
            };
        };
        let what = match &rows[first].entry {
            same if *same == entry => return Ok(()),
            other if other.license != entry.license => "for another license",
            _ => "with another name, scopes or expiry",
        };
        Err(format!(
            "line {} has the same key {what}. Remove one of the two",
            rows[first].line
        ))
    }

    /// Converts the cells of a row. The caller validates the result.
    fn entry(
        &mut self,
        header: &KeyFileHeader,
        cells: &[&str],
    ) -> Result<ImportedKeyEntry, String> {
        let (mut entry, mut key) = (ImportedKeyEntry::default(), None);
        for (at, &cell) in cells.iter().enumerate() {
            match header.column(at) {
                // A key that is not said to be in use may be blocked.
                KeyFileColumn::InUse => header.check_other(at, cell)?,
                _ if cell.is_empty() => {}
                KeyFileColumn::Key => key = Some(cell),
                KeyFileColumn::License => cell.clone_into(&mut entry.license),
                _ if is_null(cell) => {}
                KeyFileColumn::Sha256 => entry.sha256 = secret::stated_hash(cell)?,
                KeyFileColumn::Name => entry.name = Some(cell.to_owned()),
                KeyFileColumn::Scopes => entry.scopes = Some(scopes(cell)?),
                KeyFileColumn::Expires => {
                    let expiry = expiry::read(cell, self.options.date_order);
                    let expiry = expiry.map_err(|problem| format!("expires: {problem}"))?;
                    if expiry.assumes_utc {
                        self.warn("times without a zone are read as UTC".to_owned());
                    }
                    entry.expires = expiry.time.map(Field::Text);
                }
                _ => header.check_other(at, cell)?,
            }
        }
        let Some(key) = key.filter(|key| entry.sha256.is_empty() || !is_null(key)) else {
            return match entry.sha256.is_empty() {
                true => Err("the row has neither a key nor a sha256".to_owned()),
                false => Ok(entry),
            };
        };
        let sha256 = secret::hash(key, self.options.allow_short_keys)
            .map_err(|problem| format!("key: {problem}"))?;
        if !entry.sha256.is_empty() && entry.sha256 != sha256 {
            return Err("sha256 is not the hash of the key. Give only one of the two".to_owned());
        }
        if entry.name.as_ref().is_some_and(|name| name.contains(key)) {
            return Err(
                "name contains the key, and listings would show it. Change the name".to_owned(),
            );
        }
        Ok(ImportedKeyEntry { sha256, ..entry })
    }

    /// Adds a row, or its problem.
    fn row(&mut self, line: usize, header: &KeyFileHeader, cells: &[&str]) {
        let added = self.entry(header, cells).and_then(|entry| {
            entry.validate().map_err(|problem| problem.to_string())?;
            self.add(line, entry)
        });
        if let Err(problem) = added {
            self.problem(line, &problem);
        }
    }
}

/// True for what database tools write in place of a missing value.
fn is_null(cell: &str) -> bool {
    cell.eq_ignore_ascii_case("null") || cell == "\\N"
}

/// Reads scopes that are separated by spaces or commas, or that are a JSON list.
fn scopes(cell: &str) -> Result<Field, String> {
    if !cell.starts_with('[') {
        return Ok(Field::text(cell));
    }
    let list = serde_json::from_str::<Vec<String>>(cell).ok();
    let is_one = |scope: &String| !scope.is_empty() && !scope.contains([' ', ',']);
    match list.filter(|list| list.iter().all(is_one)) {
        // An empty list means no scopes, and an empty cell means all of them.
        Some(list) if list.is_empty() => Ok(Field::List(Vec::new())),
        // One string takes a fraction of the memory of a list.
        Some(list) => Ok(Field::Text(list.join(" "))),
        None => Err("scopes: expected a list of strings, each of them one scope".to_owned()),
    }
}

fn row_too_long() -> String {
    format!("the row has more than {ROW_BYTES_MAX} bytes")
}

#[cfg(test)]
mod tests;
