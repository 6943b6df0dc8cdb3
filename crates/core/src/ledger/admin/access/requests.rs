//! Stores change requests within bounds.
//!
//! A stored record has at most 64 KiB, so a request is several records: its header, the parts of
//! its change, and one for each entry of its diff. The parts are dropped when it is decided. The
//! oldest requests that are no longer pending make room for new ones, and the audit log keeps their
//! history.

use super::records::{AccessKey, AccessRecord, ChangeRequest, Difference};
use crate::base::hex;
use crate::base::tagged::Tagged;
use crate::catalog::idempotency::Holder;
use crate::ledger::admin::AdminLayer;
use crate::ledger::tables::audit;
use crate::model::problem::Problem;
use crate::protocol::admin::{Change, Item, PART_BYTES_MAX, parts};
use serde_json::json;
use sha2::{Digest, Sha256};
use std::ops::RangeInclusive;
use std::sync::Arc;

/// How long a request can be approved: seven days.
pub const REQUEST_TTL_MS: u64 = 7 * 24 * 3_600_000;
/// The most records that one request may change.
pub const REQUEST_RECORDS_MAX: u32 = 10_000;
/// The most bytes of one request's change and diff.
pub const REQUEST_BYTES_MAX: u64 = 16 * 1024 * 1024;
/// The most stored requests.
pub const REQUESTS_MAX: usize = 2000;
/// The most pending requests of one person.
pub const REQUESTS_PER_PERSON_MAX: usize = 500;
/// The most bytes of all stored requests.
pub const REQUESTS_BYTES_MAX: u64 = 64 * 1024 * 1024;

/// The longest `before` or `after` that is stored whole. The hash of a diff covers longer ones too.
const VALUE_BYTES_MAX: usize = 30 * 1024;
/// How many characters of a longer value are kept.
const VALUE_HEAD_CHARS: usize = 4096;

fn parts_of(id: u64) -> RangeInclusive<AccessKey> {
    AccessKey::Part(id, 0)..=AccessKey::Part(id, u32::MAX)
}

fn diff_of(id: u64) -> RangeInclusive<AccessKey> {
    AccessKey::Difference(id, 0)..=AccessKey::Difference(id, u32::MAX)
}

impl AdminLayer {
    /// The change request with this id.
    #[must_use]
    pub fn change_request(&self, id: u64) -> Option<&ChangeRequest> {
        match self.access.get(&AccessKey::Request(id))? {
            AccessRecord::Request(request) => Some(request),
            _ => None,
        }
    }

    /// The stored change requests, oldest first.
    pub fn change_requests(&self) -> impl DoubleEndedIterator<Item = &ChangeRequest> {
        let all = AccessKey::Request(0)..=AccessKey::Request(u64::MAX);
        self.access.range(all).filter_map(|(_, it)| match it {
            AccessRecord::Request(request) => Some(&request.0),
            _ => None,
        })
    }

    /// The diff that a change request has pinned.
    pub fn pinned_diff(&self, id: u64) -> impl Iterator<Item = &Difference> {
        let records = self.access.range(diff_of(id));
        records.filter_map(|(_, record)| match record {
            AccessRecord::Difference(entry) => Some(&entry.0),
            _ => None,
        })
    }
}

/// About how many bytes a request takes.
pub(super) fn size_bytes(change: &Change, diff: &[Difference]) -> u64 {
    let of_change = match change {
        Change::Apply { items } => items.iter().map(Item::size_bytes).sum(),
        // Any other change fits one log entry, and its diff repeats nearly all of it.
        _ => PART_BYTES_MAX.min(diff.len().saturating_mul(256)),
    };
    let length = |value: &Option<Arc<str>>| value.as_ref().map_or(0, |it| it.len());
    let lengths = diff
        .iter()
        .flat_map(|it| [it.resource.len(), length(&it.before), length(&it.after)]);
    lengths.fold(of_change, usize::saturating_add) as u64
}

/// Stores a new request, unless it exceeds a limit.
pub(super) fn insert(
    ledger: &mut AdminLayer,
    request: &ChangeRequest,
    change: &Change,
    diff: Vec<Difference>,
) -> Result<(), Problem> {
    check_limits(ledger, request)?;
    make_room(ledger, request.bytes);
    let stored: Vec<_> = match change {
        Change::Apply { items } => (parts(items.clone()).into_iter())
            .map(AccessRecord::Items)
            .collect(),
        other => vec![AccessRecord::Change(Box::new(other.clone()))],
    };
    for (part, at) in stored.into_iter().zip(0..) {
        ledger.access.put(AccessKey::Part(request.id, at), part);
    }
    for (entry, at) in diff.into_iter().zip(0..) {
        let entry = Difference {
            before: entry.before.map(bounded),
            after: entry.after.map(bounded),
            ..entry
        };
        let key = AccessKey::Difference(request.id, at);
        (ledger.access).put(key, AccessRecord::Difference(Tagged(entry)));
    }
    put(ledger, request.clone());
    Ok(())
}

fn check_limits(ledger: &AdminLayer, new: &ChangeRequest) -> Result<(), Problem> {
    if new.records > REQUEST_RECORDS_MAX || new.bytes > REQUEST_BYTES_MAX {
        return Err(Problem::new(
            "change",
            format!("{} changed records in {} bytes", new.records, new.bytes),
            format!(
                "at most {REQUEST_RECORDS_MAX} records and {REQUEST_BYTES_MAX} bytes in a change \
                 that needs approval"
            ),
            "split the file, and apply the parts one after another",
        ));
    }
    let pending = || (ledger.change_requests()).filter(|it| it.is_pending(ledger.time()));
    let bytes = (pending().map(|it| it.bytes)).fold(new.bytes, u64::saturating_add);
    if pending().count() >= REQUESTS_MAX
        || pending().filter(|it| it.person == new.person).count() >= REQUESTS_PER_PERSON_MAX
        || bytes > REQUESTS_BYTES_MAX
    {
        return Err(Problem::new(
            "change",
            "one pending request too many",
            format!(
                "at most {REQUESTS_PER_PERSON_MAX} of one person, and {REQUESTS_MAX} with \
                 {REQUESTS_BYTES_MAX} bytes in the cluster"
            ),
            "approve or reject some of those in `tollgate change list`",
        ));
    }
    Ok(())
}

fn make_room(ledger: &mut AdminLayer, needed: u64) {
    let all = || ledger.change_requests();
    let mut count = all().count();
    let mut bytes = all().map(|it| it.bytes).fold(needed, u64::saturating_add);
    let mut forgotten = Vec::new();
    for request in all().filter(|it| !it.is_pending(ledger.time())) {
        if count < REQUESTS_MAX && bytes <= REQUESTS_BYTES_MAX {
            break;
        }
        count = count.saturating_sub(1);
        bytes = bytes.saturating_sub(request.bytes);
        forgotten.push(request.id);
    }
    for id in forgotten {
        remove_all(ledger, parts_of(id));
        remove_all(ledger, diff_of(id));
        ledger.access.remove(&AccessKey::Request(id));
        ledger.catalog.replies.forget_all_of(&Holder::Request(id));
    }
}

fn bounded(value: Arc<str>) -> Arc<str> {
    if value.len() <= VALUE_BYTES_MAX {
        return value;
    }
    audit::whole(&json!({
        "cut_bytes": value.len(),
        "cut_sha256": hex::encode(&Sha256::digest(value.as_bytes())),
        "start": value.chars().take(VALUE_HEAD_CHARS).collect::<String>(),
    }))
}

fn remove_all(ledger: &mut AdminLayer, keys: RangeInclusive<AccessKey>) -> Vec<AccessRecord> {
    let keys: Vec<_> = ledger.access.range(keys).map(|it| it.0.clone()).collect();
    let removed = keys.iter().filter_map(|key| ledger.access.remove(key));
    removed.collect()
}

pub(super) fn put(ledger: &mut AdminLayer, request: ChangeRequest) {
    let key = AccessKey::Request(request.id);
    let record = AccessRecord::Request(Box::new(Tagged(request)));
    ledger.access.put(key, record);
}

/// Removes the change that a request holds, and returns it.
pub(super) fn take_change(ledger: &mut AdminLayer, id: u64) -> Change {
    let mut items = Vec::new();
    for part in remove_all(ledger, parts_of(id)) {
        match part {
            AccessRecord::Change(change) => return *change,
            AccessRecord::Items(more) => items.extend(more),
            _ => {}
        }
    }
    Change::Apply { items }
}
