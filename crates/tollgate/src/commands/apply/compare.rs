//! Compares a large file with the catalog, through dry runs of one batch of records at a time.
//!
//! A batch may refer to definitions and parents that the catalog does not have yet. It is sent together
//! with those, and the node tries it as if they had been applied.

use super::progress;
use super::records::{FileRecords, take_batch};
use super::sender::{Selection, StepSender, body};
use crate::admin::diff;
use crate::cli::args::ChangeArgs;
use crate::cli::output::{Failure, OutputFormat, TaskProgress, number, warn};
use crate::commands::change::if_match;
use serde::ser::{Error, SerializeSeq};
use serde::{Serialize, Serializer};
use serde_json::Value;
use std::collections::{BTreeSet, HashMap};
use tollgate_api::catalog::{CatalogRoom, Difference, StepApplied};

/// The bytes of JSON in a batch. A node compares this much in a few hundredths of a second.
const BATCH_BYTES: usize = 256 * 1024;

/// What a file would change. Its JSON is that of a dry run of a small file.
#[derive(Default, Serialize)]
pub(super) struct Comparison {
    pub(super) revision: String,
    pub(super) changed: u64,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub(super) dry_run: bool,
    unchanged: u64,
    diff: Diff,
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    warnings: BTreeSet<String>,
    /// True if a meter, route, plan or identity provider would change.
    #[serde(skip)]
    pub(super) changes_definitions: bool,
    /// The records that would change, in the order in which they must be written.
    #[serde(skip)]
    pub(super) changed_records: Vec<usize>,
    #[serde(skip)]
    pub(super) needs_approval: bool,
    /// How many records of each kind would be created.
    #[serde(skip)]
    created: CatalogRoom,
}

/// The entries of a diff that will be printed, as JSON. Parsed values would take ten times the memory.
#[derive(Default)]
struct Diff(Vec<Box<str>>);

impl Serialize for Diff {
    fn serialize<S: Serializer>(&self, out: S) -> Result<S::Ok, S::Error> {
        let mut list = out.serialize_seq(Some(self.0.len()))?;
        for entry in &self.0 {
            let entry: Value = serde_json::from_str(entry).map_err(S::Error::custom)?;
            list.serialize_element(&entry)?;
        }
        list.end()
    }
}

impl Comparison {
    /// The diff as text.
    pub(super) fn lines(&self) -> String {
        let shown = self.diff.0.iter().take(diff::SHOWN_MAX);
        let shown: Vec<Value> = shown
            .filter_map(|it| serde_json::from_str(it).ok())
            .collect();
        let total = usize::try_from(self.changed).unwrap_or(usize::MAX);
        diff::first_lines(&shown, total, self.unchanged)
    }

    /// Adds the result of one dry run, and returns the entries of its diff.
    fn add(&mut self, step: StepApplied, is_brief: bool) -> Result<Vec<Difference>, Failure> {
        let (applied, room) = (step.applied, step.room);
        self.revision = applied.revision;
        self.changed += u64::from(applied.changed);
        self.unchanged += applied.unchanged.unwrap_or(0) as u64;
        self.needs_approval |= step.needs_approval;
        self.warnings.extend(applied.warnings);
        let entries = applied.diff.unwrap_or_default();
        for entry in &entries {
            if !is_brief {
                let json = serde_json::to_string(entry).map_err(Failure::failed)?;
                self.diff.0.push(json.into());
            }
            match (entry.resource.split('/').next(), entry.action.as_str()) {
                (Some("customer"), "create") => self.created.customers += 1,
                (Some("license"), "create") => self.created.licenses += 1,
                // A declared caller gets a new key when it moves to another license.
                (Some("key"), "create")
                | (Some("oauth_client" | "signing_key" | "anonymous"), "create" | "update") => {
                    self.created.keys += 1;
                }
                _ => {}
            }
        }
        room.map_or(Ok(()), |room| self.check_room(room))?;
        Ok(entries)
    }

    /// Each batch alone may fit the catalog, and all of them together may not.
    fn check_room(&self, room: CatalogRoom) -> Result<(), Failure> {
        for (kind, created, room) in [
            ("customers", self.created.customers, room.customers),
            ("licenses", self.created.licenses, room.licenses),
            ("keys", self.created.keys, room.keys),
        ] {
            if created > room {
                return Err(Failure::usage(format!(
                    "the cluster has room for {} more {kind}, but the file adds more than that. \
                     Apply fewer, or run a second cluster",
                    number(room as u64)
                )));
            }
        }
        Ok(())
    }
}

/// Validates every entry against the catalog, and finds those that differ from it.
pub(super) async fn compare(
    format: OutputFormat,
    sender: &mut StepSender,
    change: &ChangeArgs,
    records: &FileRecords,
) -> Result<Comparison, Failure> {
    let mut comparer = Comparer {
        format,
        sender,
        change,
        records,
        found: Comparison::default(),
        is_changed: vec![false; records.count()],
    };
    let progress = progress("comparing records", Some(records.count()));
    let compared = comparer.compare_all(&progress).await;
    progress.finish();
    compared?;
    comparer.found.warnings.iter().for_each(warn);
    Ok(comparer.found)
}

struct Comparer<'a> {
    format: OutputFormat,
    sender: &'a mut StepSender,
    change: &'a ChangeArgs,
    records: &'a FileRecords,
    found: Comparison,
    /// For each record, whether an earlier batch found that it would change.
    is_changed: Vec<bool>,
}

impl Comparer<'_> {
    async fn compare_all(&mut self, progress: &TaskProgress) -> Result<(), Failure> {
        let records = self.records;
        let definitions = Selection {
            definitions: true,
            records: &[],
        };
        let diff = self.try_out(definitions, Selection::default()).await?;
        self.found.changes_definitions = !diff.is_empty();
        // Changed definitions go with every batch. Batches grow with them, so that the total work stays
        // proportional to the size of the file.
        let batch_bytes = match self.found.changes_definitions {
            true => BATCH_BYTES.max(records.definitions_bytes() / 4),
            false => BATCH_BYTES,
        };
        let order = records.in_order();
        let mut rest = order.as_slice();
        while !rest.is_empty() {
            let batch = take_batch(&mut rest, batch_bytes, |index| {
                let ancestors = records.ancestors(index).filter(|it| self.is_changed[*it]);
                ancestors
                    .chain([index])
                    .map(|it| records.json_bytes(it))
                    .sum()
            });
            self.compare_batch(batch).await?;
            progress.advance(batch.len() as u64);
        }
        Ok(())
    }

    async fn compare_batch(&mut self, batch: &[usize]) -> Result<(), Failure> {
        let records = self.records;
        let ancestors = batch.iter().flat_map(|index| records.ancestors(*index));
        let ancestors: BTreeSet<_> = ancestors.filter(|it| self.is_changed[*it]).collect();
        let ancestors = Vec::from_iter(ancestors);
        let earlier = Selection {
            definitions: self.found.changes_definitions,
            records: &ancestors,
        };
        let file = Selection {
            definitions: false,
            records: batch,
        };
        let diff = self.try_out(file, earlier).await?;
        let by_name = batch.iter().map(|index| (records.resource(*index), *index));
        let by_name: HashMap<_, _> = by_name.collect();
        for entry in &diff {
            match by_name.get(entry.resource.as_str()) {
                Some(index) => self.is_changed[*index] = true,
                // A license that changes plans also changes its customer.
                None if entry.resource.starts_with("customer/") => {}
                None => {
                    return Err(Failure::failed(format!(
                        "the node reports a change of {}, which is not in the file. Use the same \
                         version of tollgate as the node",
                        entry.resource
                    )));
                }
            }
        }
        let changed = batch.iter().filter(|index| self.is_changed[**index]);
        self.found.changed_records.extend(changed);
        Ok(())
    }

    async fn try_out(
        &mut self,
        file: Selection<'_>,
        earlier: Selection<'_>,
    ) -> Result<Vec<Difference>, Failure> {
        let is_brief =
            self.format == OutputFormat::Table && self.found.diff.0.len() >= diff::SHOWN_MAX;
        let query = format!("?dry_run=true&brief={is_brief}");
        let base = if_match(self.change);
        let headers = base.as_deref().map(|base| ("if-match", base));
        let body = body(self.records, file, earlier, &self.change.reason)?;
        let step = self.sender.send(&query, headers.as_slice(), body).await?;
        self.found.add(step, is_brief)
    }
}
