//! Holds a large catalog file in about as many bytes as its text.
//!
//! The *definitions* are the meters, routes, plans and identity providers. They are validated against
//! each other, so they stay together. Every other entry is a *record*: it depends only on the
//! definitions and on its parent, which is the customer of a license or the license of a key.

use crate::cli::input::{TreeSize, memory_bytes};
use serde::Serialize;
use std::collections::HashMap;
use std::ops::Range;
use tollgate_core::base::ids::Slot;
use tollgate_core::catalog::file::{CatalogFile, FileItems};
use tollgate_core::model::account::Name;
use tollgate_core::model::credential::slot_of_key;
use tollgate_core::model::problem::{PROBLEMS_MAX, Problem};
use tollgate_core::protocol::admin::Item;
use tollgate_core::protocol::credentials::CredentialItem;
use tollgate_core::protocol::item::{ItemView, KeyView};

/// The most bytes of a file's definitions, as JSON. It leaves half of a request for records.
pub(in crate::commands) const DEFINITIONS_BYTES_MAX: usize =
    tollgate_node::admin::STEP_BYTES_MAX / 2;

/// About how much memory a record takes besides its text, including the indexes that find and order it.
const RECORD_OVERHEAD_BYTES: usize = 200;

/// The advice for a catalog file that is too large.
pub(in crate::commands) const SPLIT_HINT: &str = "Split the file and apply the parts in order, so that each \
    record exists before another refers to it";

pub(super) fn out_of_memory() -> String {
    format!("the file needs more memory than this process can get. {SPLIT_HINT}")
}

/// The kinds of record, with parents before their children.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Kind {
    Customer,
    License,
    Key,
    OauthClient,
    SigningKey,
    Anonymous,
}

impl Kind {
    const ALL: [Self; 6] = [
        Self::Customer,
        Self::License,
        Self::Key,
        Self::OauthClient,
        Self::SigningKey,
        Self::Anonymous,
    ];

    /// The name of its table in a file.
    fn table(self) -> &'static str {
        match self {
            Self::Customer => "customer",
            Self::License => "license",
            Self::Key => "key",
            Self::OauthClient => "oauth_client",
            Self::SigningKey => "signing_key",
            Self::Anonymous => "anonymous",
        }
    }
}

/// A valid entry. Its three strings follow each other in [`FileRecords::text`].
struct FileRecord {
    kind: Kind,
    /// Its position among the entries of its kind.
    position: usize,
    /// Where its name in a diff begins, such as `license/acme-pro`.
    resource: usize,
    /// Where the name of its parent begins. That is empty if it has none.
    parent_resource: usize,
    json: Range<usize>,
    /// The index of its parent, if the file has that.
    parent: Option<usize>,
    /// About how many bytes it takes in a log entry.
    log_bytes: usize,
}

/// The entries of a valid file. Records are named by their index.
#[derive(Default)]
pub(super) struct FileRecords {
    definitions: CatalogFile,
    definitions_bytes: usize,
    text: String,
    records: Vec<FileRecord>,
}

impl FileRecords {
    pub(super) fn definitions(&self) -> &CatalogFile {
        &self.definitions
    }

    pub(super) fn definitions_bytes(&self) -> usize {
        self.definitions_bytes
    }

    pub(super) fn count(&self) -> usize {
        self.records.len()
    }

    /// The name of a record in a diff.
    pub(super) fn resource(&self, index: usize) -> &str {
        let record = &self.records[index];
        &self.text[record.resource..record.parent_resource]
    }

    fn parent_resource(&self, index: usize) -> &str {
        let record = &self.records[index];
        &self.text[record.parent_resource..record.json.start]
    }

    /// The bytes that a record adds to a request.
    pub(super) fn json_bytes(&self, index: usize) -> usize {
        self.records[index].json.len() + 1
    }

    pub(super) fn log_bytes(&self, index: usize) -> usize {
        self.records[index].log_bytes
    }

    /// The parent of a record and that one's parent, as far as the file has them.
    pub(super) fn ancestors(&self, index: usize) -> impl Iterator<Item = usize> {
        let parent = |index: &usize| self.records[*index].parent;
        std::iter::successors(parent(&index), parent)
    }

    /// The order in which the records are written: each customer with its licenses and keys. Declared
    /// callers come last, because one that moves takes along what a `[[key]]` has said about it.
    pub(super) fn in_order(&self) -> Vec<usize> {
        let mut order: Vec<usize> = (0..self.count()).collect();
        order.sort_by_cached_key(|index| {
            let kind = self.records[*index].kind;
            let root = self.ancestors(*index).last().unwrap_or(*index);
            (kind > Kind::Key, root, kind)
        });
        order
    }

    /// Appends a catalog file in JSON with these records, and with the definitions if they are wanted.
    pub(super) fn write_file(
        &self,
        with_definitions: bool,
        indexes: &[usize],
        out: &mut Vec<u8>,
    ) -> serde_json::Result<()> {
        if with_definitions {
            serde_json::to_writer(&mut *out, &self.definitions)?;
            // The records go before its closing brace.
            out.pop();
        } else {
            out.push(b'{');
        }
        for kind in Kind::ALL {
            let records = indexes.iter().map(|index| &self.records[*index]);
            let entries = records.filter(|record| record.kind == kind);
            let entries: Vec<_> = entries.map(|it| &self.text[it.json.clone()]).collect();
            if entries.is_empty() {
                continue;
            }
            if out.last() != Some(&b'{') {
                out.push(b',');
            }
            let (table, entries) = (kind.table(), entries.join(","));
            let field = match kind {
                Kind::Anonymous => format!("\"{table}\":{entries}"),
                _ => format!("\"{table}\":[{entries}]"),
            };
            out.extend_from_slice(field.as_bytes());
        }
        out.push(b'}');
        Ok(())
    }
}

/// Collects and validates the entries of a file.
pub(super) struct RecordsBuilder {
    file: FileRecords,
    definitions_size: TreeSize,
    /// The bytes of memory that the records may take.
    room: u64,
    /// How many entries of each kind there were, including invalid ones.
    counts: [usize; Kind::ALL.len()],
    problems: Vec<Problem>,
}

impl RecordsBuilder {
    /// Creates a builder that leaves memory for a file's text of `text_bytes`.
    pub(super) fn new(text_bytes: usize) -> Self {
        Self {
            file: FileRecords::default(),
            definitions_size: TreeSize::default(),
            room: memory_bytes().saturating_sub(text_bytes as u64),
            counts: Default::default(),
            problems: Vec::new(),
        }
    }

    /// Makes room for a record, so that a file which is too large is an error and not an abort.
    fn reserve(&mut self, json: &str) -> Result<(), String> {
        let FileRecords { text, records, .. } = &mut self.file;
        // The text is held twice while it grows. The names that precede a record are parts of its JSON.
        let needed = 2 * text.len() + RECORD_OVERHEAD_BYTES * records.len();
        let fits = needed as u64 <= self.room
            && text
                .try_reserve(2 * json.len() + RECORD_OVERHEAD_BYTES)
                .is_ok()
            && records.try_reserve(1).is_ok();
        fits.then_some(()).ok_or_else(out_of_memory)
    }

    /// Adds some entries, and returns how many of them are records.
    pub(super) fn add(&mut self, mut entries: CatalogFile) -> Result<u64, String> {
        let before: usize = self.counts.iter().sum();
        self.add_list(Kind::Customer, &mut entries, |it| &mut it.customer)?;
        self.add_list(Kind::License, &mut entries, |it| &mut it.license)?;
        self.add_list(Kind::Key, &mut entries, |it| &mut it.key)?;
        self.add_list(Kind::OauthClient, &mut entries, |it| &mut it.oauth_client)?;
        self.add_list(Kind::SigningKey, &mut entries, |it| &mut it.signing_key)?;
        if let Some(entry) = entries.anonymous.take() {
            let json = to_json(&entry)?;
            let alone = CatalogFile {
                anonymous: Some(entry),
                ..CatalogFile::default()
            };
            self.add_record(Kind::Anonymous, &json, &alone);
        }
        if entries != CatalogFile::default() {
            self.add_definitions(entries)?;
        }
        Ok((self.counts.iter().sum::<usize>() - before) as u64)
    }

    fn add_definitions(&mut self, entries: CatalogFile) -> Result<(), String> {
        let json = to_json(&entries)?;
        self.definitions_size.add_json(&json).map_err(|excess| {
            format!("the meters, routes, plans and identity providers have {excess}. {SPLIT_HINT}")
        })?;
        self.file.definitions_bytes += json.len();
        if self.file.definitions_bytes > DEFINITIONS_BYTES_MAX {
            return Err(format!(
                "the meters, routes, plans and identity providers of one file may have at most \
                 {DEFINITIONS_BYTES_MAX} bytes as JSON. Move some plans to a file of their own, and \
                 apply that first"
            ));
        }
        let all = &mut self.file.definitions;
        if entries
            .paths
            .is_some_and(|paths| all.paths.replace(paths).is_some())
        {
            return Err("`paths` appears twice. Join the two tables".to_owned());
        }
        all.meter.extend(entries.meter);
        all.model.extend(entries.model);
        all.namespace.extend(entries.namespace);
        all.plan.extend(entries.plan);
        all.identity_provider.extend(entries.identity_provider);
        if let Some(routes) = entries.routes {
            all.routes.get_or_insert_default().extend(routes);
        }
        Ok(())
    }

    /// Takes the entries of the list that `list` selects.
    fn add_list<T: Serialize>(
        &mut self,
        kind: Kind,
        entries: &mut CatalogFile,
        list: fn(&mut CatalogFile) -> &mut Vec<T>,
    ) -> Result<(), String> {
        let mut alone = CatalogFile::default();
        for entry in list(entries).drain(..) {
            let json = to_json(&entry)?;
            self.reserve(&json)?;
            list(&mut alone).push(entry);
            self.add_record(kind, &json, &alone);
            list(&mut alone).clear();
        }
        Ok(())
    }

    /// Adds the only entry of the file `alone`.
    fn add_record(&mut self, kind: Kind, json: &str, alone: &CatalogFile) {
        let position = self.counts[kind as usize];
        self.counts[kind as usize] += 1;
        let items = match alone.validate() {
            Ok(items) => items,
            Err(problems) => {
                let first = format!("{}[0]", kind.table());
                for mut problem in problems {
                    if let Some(rest) = problem.field.strip_prefix(&first) {
                        problem.field = format!("{}[{position}]{rest}", kind.table());
                    }
                    report(&mut self.problems, problem);
                }
                return;
            }
        };
        let (id, parent) = names(&items);
        let text = &mut self.file.text;
        let resource = text.len();
        text.push_str(kind.table());
        text.extend(id.iter().flat_map(|id| ["/", id.as_str()]));
        let parent_resource = text.len();
        text.extend(
            parent
                .iter()
                .flat_map(|(table, id)| [*table, "/", id.as_str()]),
        );
        let start = text.len();
        text.push_str(json);
        self.file.records.push(FileRecord {
            kind,
            position,
            resource,
            parent_resource,
            json: start..text.len(),
            parent: None,
            log_bytes: log_bytes(&items),
        });
    }

    /// Runs the checks that concern more than one entry.
    pub(super) fn finish(self) -> Result<FileRecords, Vec<Problem>> {
        let mut file = self.file;
        let mut problems = file.definitions.validate().err().unwrap_or_default();
        for problem in self.problems {
            report(&mut problems, problem);
        }
        let path = |index: usize| {
            let record = &file.records[index];
            format!("{}[{}]", record.kind.table(), record.position)
        };
        let id = |resource: &str| resource.split_once('/').map_or("", |it| it.1).to_owned();
        let mut indexes = HashMap::with_capacity(file.count());
        for index in 0..file.count() {
            if let Some(first) = indexes.insert(file.resource(index), index) {
                let problem = Problem::new(
                    format!("{}.id", path(index)),
                    format!("\"{}\" again", id(file.resource(index))),
                    format!("a unique id, but {} already has it", path(first)),
                    "remove or rename one of the two",
                );
                report(&mut problems, problem);
            }
        }
        let parent = |index| indexes.get(file.parent_resource(index)).copied();
        let parents: Vec<_> = (0..file.count()).map(parent).collect();
        drop(indexes);
        for (index, license) in parents.iter().enumerate() {
            let Some(license) = license.filter(|_| file.records[index].kind == Kind::Key) else {
                continue;
            };
            let (key, customer) = (id(file.resource(index)), id(file.parent_resource(license)));
            let slot = Slot::of(&customer);
            if let Some(found) = slot_of_key(&key).filter(|found| *found != slot) {
                let problem = Problem::new(
                    format!("{}.id", path(index)),
                    format!("\"{key}\", which encodes slot {found}"),
                    format!("slot {slot}, the slot of customer {customer}"),
                    "a key belongs to the customer it was created for: create a new key for this customer",
                );
                report(&mut problems, problem);
            }
        }
        if !problems.is_empty() {
            return Err(problems);
        }
        for (record, parent) in file.records.iter_mut().zip(parents) {
            record.parent = parent;
        }
        Ok(file)
    }
}

fn report(problems: &mut Vec<Problem>, problem: Problem) {
    if problems.len() < PROBLEMS_MAX {
        problems.push(problem);
    }
}

fn to_json(entry: &impl Serialize) -> Result<String, String> {
    serde_json::to_string(entry).map_err(|e| e.to_string())
}

/// The id of the one record that some items state, and the table and id of its parent.
fn names(items: &FileItems) -> (Option<String>, Option<(&'static str, &Name)>) {
    if let Some(key) = items.keys.first() {
        return (Some(key.id.to_string()), Some(("license", &key.license)));
    }
    match items.items.first().map(Item::view) {
        Some(ItemView::Customer(id, _)) => (Some(id.to_string()), None),
        Some(ItemView::License(it)) => (Some(it.id.to_string()), Some(("customer", it.customer))),
        Some(ItemView::Credential(CredentialItem::Caller {
            caller, license, ..
        })) => (caller.label(), Some(("license", license))),
        Some(ItemView::Credential(CredentialItem::RemoveCaller(caller))) => (caller.label(), None),
        _ => unreachable!("a valid record begins with one of these items"),
    }
}

fn log_bytes(items: &FileItems) -> usize {
    let keys = items.keys.iter().map(|key| {
        let view = KeyView {
            id: &key.id,
            license: &key.license,
            environment: key.environment,
            mac: None,
            terms: None,
        };
        view.to_item().size_bytes()
    });
    items.items.iter().map(Item::size_bytes).chain(keys).sum()
}

/// Removes the first records from `rest` and returns them: as many as fit `bytes_max`, but at least one.
pub(super) fn take_batch<'a>(
    rest: &mut &'a [usize],
    bytes_max: usize,
    mut bytes_of: impl FnMut(usize) -> usize,
) -> &'a [usize] {
    let mut bytes = 0;
    let too_many = rest.iter().position(|index| {
        bytes += bytes_of(*index);
        bytes > bytes_max
    });
    let (batch, later) = rest.split_at(too_many.map_or(rest.len(), |at| at.max(1)));
    *rest = later;
    batch
}
