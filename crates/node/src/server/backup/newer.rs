//! Compares a backup with a later state of its cluster, to show what a restore loses.

use super::{BackupError, blank, verify};
use crate::machine::{SharedLedger, decode_audit, decode_record};
use crate::storage::backup::{Part, Reader, Stopped};
use std::path::Path;
use tollgate_core::audit::AuditEntry;
use tollgate_core::ids::Units;
use tollgate_core::ledger::records::{Record, RecordKey};
use tollgate_core::time::LedgerTime;

/// What a later state has that the backup lacks.
#[derive(Clone, Copy, Debug, Default)]
pub struct Newer {
    /// The ledger time of the later state.
    pub time: LedgerTime,
    /// The units that were settled since the backup, summed over all quota accounts.
    pub units: Units,
    /// The number of accounts in which units were settled since the backup.
    pub accounts: u64,
}

/// Reads a later backup or a stopped data directory, and passes its whole audit log to `audit`.
/// Returns `None` if `path` is neither.
///
/// # Errors
/// Fails if the backup or the directory cannot be read.
pub fn read_newer(
    path: &Path,
    backup: &SharedLedger,
    audit: &mut dyn FnMut(AuditEntry),
) -> Result<Option<Newer>, BackupError> {
    let mut newer = Newer::default();
    let unreadable = |what: &str| {
        BackupError::Refused(format!("{}: this build cannot read {what}", path.display()))
    };
    let mut each = |part: Part| {
        match part {
            Part::Audit(_, entry) => {
                audit(decode_audit(&entry).ok_or_else(|| unreadable("an audit entry"))?);
            }
            Part::State(key, content) => {
                match decode_record((key, content)).map_err(|_| unreadable("a record"))? {
                    (_, Record::Meta(meta)) => newer.time = meta.time,
                    (RecordKey::Account(account), Record::Account(row)) => {
                        let more = row.settled.saturating_sub(backup.read().settled(&account));
                        newer.units = newer.units.saturating_add(more);
                        newer.accounts += u64::from(more > 0);
                    }
                    _ => {}
                }
            }
        }
        Ok::<(), BackupError>(())
    };
    if path.is_dir() {
        Stopped::open(path, blank().machine())?.each(each)?;
    } else if Reader::is_backup(path) {
        verify(path, &|_| ())?;
        let (mut reader, _) = Reader::open(path, &|_| ())?;
        while let Some(part) = reader.next_part()? {
            each(part)?;
        }
    } else {
        return Ok(None);
    }
    Ok(Some(newer))
}
