//! Connects the ledger ([`tollgate_core::ledger`]) to storage as its [`Machine`]. It applies log
//! entries and produces replies, changed records and audit entries.
//!
//! An entry is decoded completely before any of it is applied. If this build cannot read a command,
//! or does not support the cluster version that a command sets, the node stops before the entry.
//! Skipping it would make this replica diverge. A panic in `apply` ends the process.
//!
//! Readers ([`SharedLedger::read`]) share one lock with `apply`. While `apply` waits for the lock,
//! it blocks all new readers, including confirmations. A reader must therefore hold the lock for
//! well under a millisecond, whatever the ledger's size, and never across an await.

use crate::base::blocking;
use crate::base::fatal;
use crate::raft_types::batch::{Batch, COMMAND_BYTES_MAX};
use crate::storage::{
    self, CommandCheck, Machine, MachineRestoreError, RecordChange, SharedMachine, StoredRecords,
};
use serde::Serialize;
use std::collections::{BTreeSet, VecDeque};
use std::ops::{Deref, Range};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, PoisonError, RwLock, RwLockReadGuard, RwLockWriteGuard};
use tollgate_core::base::ids::{Incarnation, NodeId};
use tollgate_core::ledger::billing::stored::BillingKey;
use tollgate_core::ledger::records::{self, Record, RecordKey};
use tollgate_core::ledger::{Alarm, Ledger};
use tollgate_core::protocol::admin::Change;
use tollgate_core::protocol::audit::AuditEntry;
use tollgate_core::protocol::command::Command;
use tollgate_core::protocol::version::CLUSTER_VERSION;
use tollgate_wire::codec;

/// Digests of the last entries kept to be compared with other nodes.
pub const DIGESTS_MAX: usize = 4096;

/// How many of the newest audit entries are kept in memory, in addition to those that may not be on
/// disk yet. It is far more than a page.
pub const AUDIT_RECENT_MAX: usize = 4096;

const COMMAND_BUDGET: usize = codec::budget(COMMAND_BYTES_MAX);
const RECORD_BUDGET: usize = codec::budget(128 * 1024);

/// How often each alarm was raised since the node started. Replayed log entries count again.
#[derive(Debug, Default)]
pub struct AlarmCounts {
    counts: [AtomicU64; ALARM_KINDS.len()],
}

/// The alarms' names in metrics, in the order of [`kind`].
pub const ALARM_KINDS: [&str; 9] = [
    "returned_beyond_out",
    "excess",
    "suspense",
    "hash_mismatch",
    "overflow",
    "clock",
    "late",
    "crowded",
    "subject_memory",
];

/// Raised by [`crate::cluster::coordinator`] and [`crate::cluster::confirm`], not by the ledger.
const CLOCK: usize = 5;
/// Raised by the issuer's task.
const SUBJECT_MEMORY: usize = 8;

fn kind(alarm: &Alarm) -> usize {
    match alarm {
        Alarm::ReturnedBeyondOut { .. } => 0,
        Alarm::Excess { .. } => 1,
        Alarm::Suspense { .. } => 2,
        Alarm::HashMismatch { .. } => 3,
        Alarm::Overflow { .. } => 4,
        Alarm::Late { .. } => 6,
        Alarm::Crowded { .. } => 7,
    }
}

impl AlarmCounts {
    /// Name and count of each kind.
    pub fn all(&self) -> impl Iterator<Item = (&'static str, u64)> {
        let count =
            |(at, name): (usize, &'static str)| (name, self.counts[at].load(Ordering::Relaxed));
        ALARM_KINDS.into_iter().enumerate().map(count)
    }

    fn note(&self, alarm: &Alarm) {
        self.counts[kind(alarm)].fetch_add(1, Ordering::Relaxed);
        tracing::warn!(?alarm, "the ledger raised an alarm");
    }

    /// Counts the alarm that a budget of memory for subjects is nearly full.
    pub(crate) fn note_subject_memory(&self) {
        self.counts[SUBJECT_MEMORY].fetch_add(1, Ordering::Relaxed);
    }

    /// Counts a clock alarm: a voter's wall clock deviates from the majority's, no majority of
    /// clocks agrees, or a monotonic clock stood still.
    pub(crate) fn note_clock(&self) {
        self.counts[CLOCK].fetch_add(1, Ordering::Relaxed);
    }
}

/// The ledger as a state machine that the Raft log drives.
pub struct LedgerMachine {
    ledger: Ledger,
    supported_version: u32,
    alarms: Arc<AlarmCounts>,
    /// Entries the store has not taken yet.
    audit: Vec<(u64, Vec<u8>)>,
    /// All entries that may not be on disk yet, and the newest of those that are.
    audit_recent: VecDeque<AuditEntry>,
    /// Number of the newest entry that the store has taken.
    audit_taken: u64,
    digests: VecDeque<(u64, u128)>,
    /// Where batches are unpacked to, again and again.
    room: Vec<u8>,
}

impl LedgerMachine {
    fn new(incarnation: Incarnation) -> Self {
        Self {
            ledger: Ledger::new(incarnation),
            supported_version: CLUSTER_VERSION,
            alarms: Arc::default(),
            audit: Vec::new(),
            audit_recent: VecDeque::new(),
            audit_taken: 0,
            digests: VecDeque::new(),
            room: Vec::new(),
        }
    }

    /// The newest cluster version that this node supports.
    #[must_use]
    pub fn supported_version(&self) -> u32 {
        self.supported_version
    }

    /// The audit entries in memory that follow number `last` without a gap, oldest first. They
    /// include all entries that may not be on disk yet.
    pub fn audit_after(&self, last: u64) -> impl Iterator<Item = &AuditEntry> {
        let from = self.audit_recent.partition_point(|entry| entry.seq <= last);
        let newer = self.audit_recent.range(from..);
        newer
            .zip(last.saturating_add(1)..)
            .take_while(|(entry, next)| entry.seq == *next)
            .map(|(entry, _)| entry)
    }

    /// Number of the newest audit entry; 0 before the first.
    #[must_use]
    pub fn audit_head(&self) -> u64 {
        match self.ledger.record(&RecordKey::Meta) {
            Some(Record::Meta(meta)) => meta.audit_head.0,
            _ => 0,
        }
    }

    /// The state's digest after the entry at `index`, if this process applied it recently.
    #[must_use]
    pub fn digest_at(&self, index: u64) -> Option<u128> {
        let at = self
            .digests
            .binary_search_by_key(&index, |(index, _)| *index)
            .ok()?;
        self.digests.get(at).map(|(_, digest)| *digest)
    }

    /// The newest entry applied by this process, with the digest after it.
    #[must_use]
    pub fn newest_digest(&self) -> Option<(u64, u128)> {
        self.digests.back().copied()
    }

    /// Applies all commands of an entry, or none of them.
    fn apply_batch(
        &mut self,
        index: u64,
        batch: &[u8],
        answered: bool,
    ) -> Result<Vec<Vec<u8>>, String> {
        let batch = Batch::unpack(batch, &mut self.room).map_err(|error| error.to_string())?;
        let decode = |bytes: &&serde_bytes::Bytes| {
            decode_command(bytes, self.supported_version)
                .map_err(|why| format!("has a command that {why}"))
        };
        let commands: Vec<Command> = batch
            .commands
            .iter()
            .map(decode)
            .collect::<Result<_, _>>()?;
        self.ledger.begin(index, batch.time);
        let mut replies = Vec::new();
        for command in &commands {
            let mut apply = || self.ledger.apply_command(command);
            let reply = match command {
                // One of these can change ten thousand records.
                Command::Admin(_) | Command::GuardedAdmin(..) => blocking::aside(apply),
                _ => apply(),
            };
            if answered {
                replies.push(encode(&reply));
            }
        }
        self.after_apply(index);
        Ok(replies)
    }

    /// See [`Ledger::begin_incarnation`].
    pub(crate) fn begin_incarnation(&mut self, members: &BTreeSet<NodeId>) {
        self.ledger.begin_incarnation(members);
        self.after_apply(self.ledger.index());
    }

    fn after_apply(&mut self, index: u64) {
        for alarm in self.ledger.take_alarms() {
            self.alarms.note(&alarm);
        }
        for entry in self.ledger.take_audit() {
            self.audit.push((entry.seq, encode(&entry)));
            self.audit_recent.push_back(entry);
        }
        if self.digests.len() == DIGESTS_MAX {
            self.digests.pop_front();
        }
        self.digests.push_back((index, self.ledger.digest()));
    }
}

impl Deref for LedgerMachine {
    type Target = Ledger;
    fn deref(&self) -> &Ledger {
        &self.ledger
    }
}

impl Machine for LedgerMachine {
    fn apply(&mut self, index: u64, batch: &[u8]) -> Vec<Vec<u8>> {
        match self.try_apply(index, batch, true) {
            Ok(replies) => replies,
            Err(why) => panic!("log entry {index} {why}"),
        }
    }

    fn try_apply(
        &mut self,
        index: u64,
        batch: &[u8],
        answered: bool,
    ) -> Result<Vec<Vec<u8>>, String> {
        fatal::or_exit(
            || failed(index),
            || self.apply_batch(index, batch, answered),
        )
    }

    fn command_check(&self) -> CommandCheck {
        let supported = self.supported_version;
        Arc::new(move |bytes| decode_command(bytes, supported).map(drop))
    }

    fn digest(&self) -> u128 {
        self.ledger.digest()
    }

    fn take_dirty(&mut self) -> Vec<RecordChange> {
        self.capture_dirty()()
    }

    fn capture_dirty(&mut self) -> Box<dyn FnOnce() -> Vec<RecordChange>> {
        let keys = self.ledger.take_dirty();
        let records: Vec<_> = keys.iter().map(|key| self.ledger.record(key)).collect();
        Box::new(move || {
            let changes = keys.iter().zip(records);
            changes
                .map(|(key, record)| (encode(key), record.as_ref().map(encode)))
                .collect()
        })
    }

    fn take_some_dirty(&mut self, least: usize) -> Vec<RecordChange> {
        let keys = self.ledger.take_some_dirty(least);
        let change = |key| (encode(key), self.ledger.record(key).as_ref().map(encode));
        keys.iter().map(change).collect()
    }

    /// A large catalog file leaves an audit entry for each record. Waiting saves no work here,
    /// because each entry is written exactly once.
    fn needs_checkpoint(&self) -> bool {
        self.audit.len() >= AUDIT_RECENT_MAX
    }

    fn archived_keys(&self) -> Range<Vec<u8>> {
        // A key's bytes begin with the number of its variant, and `Day` follows `Archive`.
        let bytes = |key: BillingKey| encode(&RecordKey::from(key));
        bytes(BillingKey::Archive(0))..bytes(BillingKey::Day(0))
    }

    fn take_audit(&mut self) -> Vec<(u64, Vec<u8>)> {
        // The store calls again only once the entries it took before are on disk, so only the
        // newest of those need to stay here.
        let stored = self
            .audit_recent
            .partition_point(|entry| entry.seq <= self.audit_taken);
        let spare = self.audit_recent.len().saturating_sub(AUDIT_RECENT_MAX);
        self.audit_recent.drain(..spare.min(stored));
        let kept = self.audit_recent.len().max(AUDIT_RECENT_MAX);
        self.audit_recent.shrink_to(4 * kept);
        self.audit_taken = self.audit_recent.back().map_or(0, |entry| entry.seq);
        std::mem::take(&mut self.audit)
    }

    fn restore(
        &mut self,
        records: StoredRecords<'_>,
        digest: u128,
    ) -> Result<(), MachineRestoreError> {
        let mut failure = None;
        let decoded = records.map_while(|record| {
            record
                .map_err(MachineRestoreError::from)
                .and_then(decode_record)
                .map_err(|error| failure = Some(error))
                .ok()
        });
        let restored = Ledger::restore(decoded);
        if let Some(error) = failure {
            return Err(error);
        }
        let ledger = restored.map_err(|error| match error {
            records::RestoreError::Newer { found, known } => {
                MachineRestoreError::Newer { found, known }
            }
            error => MachineRestoreError::Record(error.to_string()),
        })?;
        if ledger.cluster_version() > self.supported_version {
            return Err(MachineRestoreError::Newer {
                found: ledger.cluster_version(),
                known: self.supported_version,
            });
        }
        let found = ledger.digest();
        if found != digest {
            return Err(MachineRestoreError::Digest {
                found,
                expected: digest,
            });
        }
        self.ledger = ledger;
        self.audit.clear();
        self.digests.clear();
        Ok(())
    }

    fn blank(&self) -> Box<dyn Machine> {
        Box::new(Self {
            supported_version: self.supported_version,
            ..Self::new(self.ledger.incarnation())
        })
    }

    fn exchange(&mut self, other: &mut dyn Machine) {
        let other: &mut Self = storage::of_one_kind(other);
        std::mem::swap(&mut self.ledger, &mut other.ledger);
        std::mem::swap(&mut self.audit, &mut other.audit);
        std::mem::swap(&mut self.digests, &mut other.digests);
    }
}

/// The audit entry in a stored record; `None` when it is none.
#[must_use]
pub fn decode_audit(content: &[u8]) -> Option<AuditEntry> {
    codec::decode::<AuditEntry, RECORD_BUDGET>(content).ok()
}

/// Decodes a command that a node with this `supported` cluster version can apply.
fn decode_command(bytes: &[u8], supported: u32) -> Result<Command, String> {
    let command = codec::decode::<Command, COMMAND_BUDGET>(bytes)
        .map_err(|error| format!("this build cannot read ({error})"))?;
    if let Command::Admin(admin) | Command::GuardedAdmin(admin, _) = &command
        && let Change::RaiseClusterVersion { to } = admin.change
        && to > supported
    {
        return Err(format!(
            "raises the cluster version to {to}, and this build supports versions up to {supported}"
        ));
    }
    Ok(command)
}

pub(crate) fn decode_record(
    (key, content): (Vec<u8>, Vec<u8>),
) -> Result<(RecordKey, Record), MachineRestoreError> {
    let damaged = |error: codec::DecodeError| MachineRestoreError::Record(error.to_string());
    let key = codec::decode::<RecordKey, RECORD_BUDGET>(&key).map_err(damaged)?;
    let record = codec::decode::<Record, RECORD_BUDGET>(&content).map_err(damaged)?;
    Ok((key, record))
}

/// The final message of a node that cannot apply an entry.
fn failed(index: u64) -> String {
    format!(
        "applying log entry {index} failed because of a bug in Tollgate, and this node \
         acknowledged none of it. Every node will stop at this entry, even after a restart, until \
         it runs a build that fixes the bug. Keep the data directory, and report the entry's \
         number together with this message"
    )
}

fn encode<T: Serialize>(value: &T) -> Vec<u8> {
    match codec::encode(value) {
        Ok(bytes) => bytes,
        // Only a sequence of unknown length could fail to encode, and the golden tests would catch
        // that.
        Err(error) => unreachable!("records, commands and replies have an encoding: {error}"),
    }
}

/// The machine behind its lock. Clones share the same state.
#[derive(Clone)]
pub struct SharedLedger {
    machine: Arc<RwLock<LedgerMachine>>,
    alarms: Arc<AlarmCounts>,
}

impl SharedLedger {
    /// The ledger of a new cluster's data, to be restored from a store.
    #[must_use]
    pub fn new(incarnation: Incarnation) -> Self {
        Self::up_to_version(incarnation, CLUSTER_VERSION)
    }

    /// Like [`Self::new`], for a node that supports no cluster version above `version`.
    #[must_use]
    pub(crate) fn up_to_version(incarnation: Incarnation, version: u32) -> Self {
        let machine = LedgerMachine {
            supported_version: version.min(CLUSTER_VERSION),
            ..LedgerMachine::new(incarnation)
        };
        let alarms = machine.alarms.clone();
        Self {
            machine: Arc::new(RwLock::new(machine)),
            alarms,
        }
    }

    /// For [`crate::storage::Store::open`].
    #[must_use]
    pub fn machine(&self) -> SharedMachine {
        self.machine.clone()
    }

    /// Locks a ledger that no store drives, in order to change it.
    pub(crate) fn write(&self) -> RwLockWriteGuard<'_, LedgerMachine> {
        self.machine.write().unwrap_or_else(PoisonError::into_inner)
    }

    /// The alarms raised so far.
    #[must_use]
    pub fn alarms(&self) -> &Arc<AlarmCounts> {
        &self.alarms
    }

    /// The replica, unless an entry is being applied.
    pub(crate) fn try_read(&self) -> Option<RwLockReadGuard<'_, LedgerMachine>> {
        self.machine.try_read().ok()
    }

    /// The replica, to read from: briefly, never across an await.
    ///
    /// # Panics
    /// Panics if an earlier `apply` panicked, because the state is then half changed.
    pub fn read(&self) -> RwLockReadGuard<'_, LedgerMachine> {
        match blocking::lock(self.machine.try_read(), || self.machine.read()) {
            Ok(guard) => guard,
            Err(_) => panic!(
                "applying an entry panicked and left the state half changed, so the node must stop"
            ),
        }
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;
    use serde_bytes::Bytes;
    use tollgate_core::base::ids::{Boot, Nonce};
    use tollgate_core::base::time::LedgerTime;
    use tollgate_core::model::account::Name;
    use tollgate_core::model::calendar::StatedCalendar;
    use tollgate_core::protocol::admin::{AdminCommand, Change, Item};
    use tollgate_core::protocol::command::OpenNode;

    fn batch(commands: &[Vec<u8>]) -> Vec<u8> {
        let commands = commands.iter().map(|bytes| Bytes::new(bytes)).collect();
        let batch = Batch {
            time: LedgerTime(7),
            commands,
        };
        batch.pack().unwrap()
    }

    /// A log entry that makes customers, half of them by each of two commands.
    pub(crate) fn new_customers(ids: std::ops::Range<usize>) -> Vec<u8> {
        let customer = |id: usize| Item::Customer {
            id: Name::new(&format!("c{id}")).unwrap(),
            calendar: StatedCalendar::default(),
        };
        let make = |ids: std::ops::Range<usize>| {
            encode(&Command::Admin(Box::new(AdminCommand {
                principal: Name::new("root").unwrap(),
                idempotency_key: None,
                base_revision: None,
                reason: "a test".into(),
                change: Change::Apply {
                    items: ids.map(customer).collect(),
                },
            })))
        };
        let half = ids.start.midpoint(ids.end);
        batch(&[make(ids.start..half), make(half..ids.end)])
    }

    fn open_node(nonce: u64) -> Vec<u8> {
        encode(&Command::OpenNode(OpenNode {
            node: NodeId(1),
            nonce: Nonce(nonce),
        }))
    }

    #[test]
    fn audit_entries_are_in_memory_until_they_are_on_the_disk_however_many_one_entry_makes() {
        const MADE: usize = AUDIT_RECENT_MAX + 1000;
        let mut machine = LedgerMachine::new(Incarnation(1));
        machine.apply(1, &new_customers(0..MADE));
        assert_eq!(machine.audit_head(), MADE as u64);
        assert_eq!(machine.audit_after(0).count(), MADE);
        assert!(machine.needs_checkpoint());
        assert_eq!(machine.take_audit().len(), MADE);
        assert!(!machine.needs_checkpoint());
        assert_eq!(machine.audit_after(0).count(), MADE, "being written");

        machine.apply(2, &new_customers(MADE..MADE + 2));
        assert_eq!(machine.take_audit().len(), 2);
        assert_eq!(machine.audit_after(0).count(), 0, "no entry is left out");
        let kept = machine.audit_after(1002);
        assert_eq!(kept.map(|entry| entry.seq).next(), Some(1003));
        assert_eq!(machine.audit_after(1002).count(), AUDIT_RECENT_MAX);
        assert_eq!(machine.audit_after(u64::MAX).count(), 0);
    }

    #[test]
    fn a_restore_skips_the_keys_of_the_archive_and_no_others() {
        let skipped = LedgerMachine::new(Incarnation(1)).archived_keys();
        let is_skipped = |key: BillingKey| skipped.contains(&encode(&RecordKey::from(key)));
        assert!(!is_skipped(BillingKey::Head));
        for number in [0, 1, 250, 251, 1 << 16, 1 << 32, u64::MAX] {
            assert!(is_skipped(BillingKey::Archive(number)), "{number}");
            assert!(!is_skipped(BillingKey::Day(number)), "{number}");
        }
    }

    fn raise(to: u32) -> Vec<u8> {
        encode(&Command::Admin(Box::new(AdminCommand {
            principal: Name::new("root").unwrap(),
            idempotency_key: None,
            base_revision: None,
            reason: "a test".into(),
            change: Change::RaiseClusterVersion { to },
        })))
    }

    #[test]
    fn no_part_of_an_entry_is_applied_unless_all_of_it_can_be() {
        let whole = batch(&[open_node(1)]);
        let after_a_good_one = |command| batch(&[open_node(1), command]);
        let with_a_new_field = [open_node(2), vec![1]].concat();
        for (entry, expected) in [
            (
                &b"\xff from the future"[..],
                "has format 255, expected 0 or 1",
            ),
            (b"", "is empty"),
            (b"\x01 garbage", "does not decompress"),
            (&whole[..whole.len() - 1], "cannot be read"),
            (
                &after_a_good_one(vec![250, 1, 2]),
                "has a command that this build cannot read",
            ),
            (
                &after_a_good_one(with_a_new_field),
                "has a command that this build cannot read",
            ),
            (
                &after_a_good_one(raise(CLUSTER_VERSION + 1)),
                "has a command that raises the cluster version",
            ),
        ] {
            let mut machine = LedgerMachine::new(Incarnation(1));
            let before = Machine::digest(&machine);
            let why = machine.try_apply(3, entry, true).unwrap_err();
            assert!(why.starts_with(expected), "{why}");
            assert_eq!(Machine::digest(&machine), before, "{why}");
            assert_eq!(machine.digest_at(3), None, "{why}");
        }
    }

    #[test]
    fn a_raise_is_audited_unless_it_founds_the_cluster() {
        for (commands, entries) in [
            ([raise(CLUSTER_VERSION), open_node(1)], 0),
            ([open_node(1), raise(CLUSTER_VERSION)], 1),
        ] {
            let mut machine = LedgerMachine::new(Incarnation(1));
            assert_eq!(machine.apply(1, &batch(&commands)).len(), 2);
            assert_eq!(machine.cluster_version(), CLUSTER_VERSION);
            assert_eq!(machine.audit_head(), entries);
        }
    }

    #[test]
    fn a_restored_machine_has_the_digest_and_the_records_of_the_one_before() {
        let mut one = LedgerMachine::new(Incarnation(1));
        one.apply(1, &batch(&[open_node(1)]));
        let records: Vec<_> = one
            .take_dirty()
            .into_iter()
            .map(|(key, content)| (key, content.unwrap()))
            .collect();
        let mut other = LedgerMachine::new(Incarnation(1));
        other
            .restore(
                &mut records.clone().into_iter().map(Ok),
                Machine::digest(&one),
            )
            .unwrap();
        assert_eq!(Machine::digest(&other), Machine::digest(&one));
        assert_eq!(other.node_boot(NodeId(1)), Some(Boot(1)));
        let wrong = other.restore(&mut records.into_iter().map(Ok), 1);
        assert!(matches!(
            wrong,
            Err(MachineRestoreError::Digest { expected: 1, .. })
        ));
        let garbage = [(vec![99], vec![99])];
        let wrong = other.restore(&mut garbage.into_iter().map(Ok), 1);
        assert!(matches!(wrong, Err(MachineRestoreError::Record(_))));
        assert_eq!(
            Machine::digest(&other),
            Machine::digest(&one),
            "a failed restore changes nothing"
        );
    }
}
