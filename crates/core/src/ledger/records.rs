//! Converts the ledger to and from individual records, for checkpoints and snapshots.
//!
//! A [`RecordKey`] identifies a [`Record`]. [`Ledger::take_dirty`] lists the records that changed,
//! and [`Ledger::restore`] builds a ledger from all records. `tollgate-wire` encodes them. The
//! order of enum variants is stored on disk, so add new variants only at the end.

use super::Ledger;
use super::accounts::Row;
use super::accounts::credits::Credit;
use super::accounts::losses::Lost;
use super::accounts::suspense::SuspenseKey;
use super::accounts::tally::Tally;
use super::accounts::usage::UsageKey;
use super::admin::access::{AccessKey, AccessRecord};
use super::billing::stored::{BillingKey, BillingRecord};
use super::tables::Meta;
use super::tables::absence::Absence;
use super::tables::cluster_id::ClusterIdEntry;
use super::tables::delivery::{DeliveryKey, DeliveryRecord};
use super::tables::events::Event;
use super::tables::key_activity::LastSeen;
use super::tables::report_keys::{SeenReport, SeenReportId};
use super::tables::seats::Seat;
use super::tables::sessions::Session;
use super::tables::slots::{NodeEntry, SlotEntry};
use crate::base::ids::{Boot, Incarnation, NodeId, SessionId, Slot, Units};
use crate::base::tagged::Tagged;
use crate::catalog::records::{CatalogKey, CatalogRecord};
use crate::model::account::{AccountId, Name};
use crate::model::catalog::PepperId;
use crate::protocol::seats::SeatId;
use crate::protocol::version::CLUSTER_VERSION;
use serde::{Deserialize, Serialize};

/// After how many records a restore clears the lists of changed keys, which would otherwise grow to
/// hold every key of the ledger.
const RESTORED_AT_ONCE: usize = 4096;

/// The name of a record.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum RecordKey {
    /// The one [`Meta`].
    Meta,
    /// A node.
    Node(NodeId),
    /// A slot.
    Slot(Slot),
    /// A session.
    Session(SessionId),
    /// A quota account.
    Account(AccountId),
    /// A usage record.
    Usage(UsageKey),
    /// A line in suspense.
    Suspense(SuspenseKey),
    /// A record of the catalog.
    Catalog(CatalogKey),
    /// The cluster's pepper.
    Pepper,
    /// That a node is drained.
    Drained(NodeId),
    /// That an edge is absent.
    Absence(Boot),
    /// The cluster's id.
    ClusterId,
    /// The tally of a quota account.
    Tally(AccountId),
    /// A prepaid credit, by its number.
    Credit(u64),
    /// An event, by its number.
    Event(u64),
    /// A seat that is taken.
    Seat(SeatId),
    /// The hour in which a key was last used.
    LastUse(Name),
    /// When a key was last used from many networks.
    ManyNetworks(Name),
    /// The lost units of a quota account.
    Lost(AccountId),
    /// A record of tokens or approvals.
    Access(AccessKey),
    /// A record of billing, or an entry of its archive.
    Billing(Box<BillingKey>),
    /// A record about sinks, webhooks or expiry notices.
    Delivery(DeliveryKey),
    /// A direct report that was counted within the last day.
    SeenReport(SeenReportId),
}

/// A record.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Record {
    /// See [`RecordKey::Meta`].
    Meta(Meta),
    /// See [`RecordKey::Node`].
    Node(NodeEntry),
    /// See [`RecordKey::Slot`].
    Slot(SlotEntry),
    /// See [`RecordKey::Session`].
    Session(Session),
    /// See [`RecordKey::Account`].
    Account(Row),
    /// See [`RecordKey::Usage`].
    Usage(Units),
    /// See [`RecordKey::Suspense`].
    Suspense(Units),
    /// See [`RecordKey::Catalog`].
    Catalog(CatalogRecord),
    /// See [`RecordKey::Pepper`].
    Pepper(PepperId),
    /// See [`RecordKey::Drained`].
    Drained,
    /// See [`RecordKey::Absence`].
    Absence(Absence),
    /// See [`RecordKey::ClusterId`].
    ClusterId(Tagged<ClusterIdEntry>),
    /// See [`RecordKey::Tally`].
    Tally(Tagged<Tally>),
    /// See [`RecordKey::Credit`].
    Credit(Tagged<Credit>),
    /// See [`RecordKey::Event`].
    Event(Tagged<Event>),
    /// See [`RecordKey::Seat`].
    Seat(Tagged<Seat>),
    /// See [`RecordKey::LastUse`].
    LastUse(Tagged<LastSeen>),
    /// See [`RecordKey::ManyNetworks`].
    ManyNetworks(Tagged<LastSeen>),
    /// See [`RecordKey::Lost`].
    Lost(Tagged<Lost>),
    /// See [`RecordKey::Access`].
    Access(AccessRecord),
    /// See [`RecordKey::Billing`].
    Billing(Box<Tagged<BillingRecord>>),
    /// See [`RecordKey::Delivery`].
    Delivery(Box<DeliveryRecord>),
    /// See [`RecordKey::SeenReport`].
    SeenReport(Tagged<SeenReport>),
}

impl From<BillingKey> for RecordKey {
    fn from(key: BillingKey) -> Self {
        Self::Billing(Box::new(key))
    }
}

impl From<BillingRecord> for Record {
    fn from(record: BillingRecord) -> Self {
        Self::Billing(Box::new(Tagged(record)))
    }
}

/// Why records make no ledger.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum RestoreError {
    /// A key came with a record of another kind.
    #[error("the record under {0:?} has the wrong type: the data is damaged, so rebuild the node")]
    Kind(RecordKey),
    /// There was no [`Meta`].
    #[error("the ledger's meta record is missing: the data is damaged, so rebuild the node")]
    NoMeta,
    /// Later builds wrote it, under another meaning of `apply`: by this one's the replicas would
    /// differ.
    #[error(
        "the ledger has version {found}, but this build supports only versions up to {known}: run the newer build"
    )]
    Newer {
        /// The records' version.
        found: u32,
        /// [`CLUSTER_VERSION`].
        known: u32,
    },
}

impl Ledger {
    /// Takes up to `most` changed keys from each of the tables that usage changes for every customer.
    /// [`Self::take_dirty`] names them again only if they change again.
    pub fn take_some_dirty(&mut self, most: usize) -> Vec<RecordKey> {
        let mut keys = Vec::from_iter(self.billing.take_some_dirty(most).map(RecordKey::from));
        keys.extend(
            self.accounts
                .take_some_dirty(most)
                .into_iter()
                .map(RecordKey::Account),
        );
        keys.extend(
            self.usage
                .take_some_dirty(most)
                .into_iter()
                .map(RecordKey::Usage),
        );
        keys.extend(
            self.tallies
                .take_some_dirty(most)
                .into_iter()
                .map(RecordKey::Tally),
        );
        let last_use = self.key_activity.last_use.take_some_dirty(most).into_iter();
        keys.extend(last_use.map(RecordKey::LastUse));
        keys.extend(
            self.lost
                .take_some_dirty(most)
                .into_iter()
                .map(RecordKey::Lost),
        );
        keys
    }

    /// Keys of the records that changed since the last call.
    pub fn take_dirty(&mut self) -> Vec<RecordKey> {
        let mut keys = vec![RecordKey::Meta];
        keys.extend(self.access.take_dirty().into_iter().map(RecordKey::Access));
        keys.extend(self.nodes.take_dirty().into_iter().map(RecordKey::Node));
        keys.extend(self.slots.take_dirty().into_iter().map(RecordKey::Slot));
        keys.extend(
            self.sessions
                .take_dirty()
                .into_iter()
                .map(RecordKey::Session),
        );
        keys.extend(
            self.accounts
                .take_dirty()
                .into_iter()
                .map(RecordKey::Account),
        );
        keys.extend(self.usage.take_dirty().into_iter().map(RecordKey::Usage));
        keys.extend(
            self.suspense
                .take_dirty()
                .into_iter()
                .map(RecordKey::Suspense),
        );
        keys.extend(
            self.catalog
                .take_dirty()
                .into_iter()
                .map(RecordKey::Catalog),
        );
        keys.extend(self.billing.take_dirty().map(RecordKey::from));
        let seats = self.seats.records.take_dirty().into_iter();
        keys.extend(seats.map(RecordKey::Seat));
        let pepper = self.pepper.take_dirty().into_iter();
        keys.extend(pepper.map(|()| RecordKey::Pepper));
        let drained = self.drained.take_dirty().into_iter();
        keys.extend(drained.map(RecordKey::Drained));
        let absent = self.sessions.absent.take_dirty().into_iter();
        keys.extend(absent.map(RecordKey::Absence));
        let cluster_id = self.cluster_id.take_dirty().into_iter();
        keys.extend(cluster_id.map(|()| RecordKey::ClusterId));
        keys.extend(self.tallies.take_dirty().into_iter().map(RecordKey::Tally));
        keys.extend(self.lost.take_dirty().into_iter().map(RecordKey::Lost));
        let credits = self.credits.records.take_dirty().into_iter();
        keys.extend(credits.map(RecordKey::Credit));
        keys.extend(self.events.take_dirty().into_iter().map(RecordKey::Event));
        keys.extend(self.take_dirty_deliveries().map(RecordKey::Delivery));
        let last_use = self.key_activity.last_use.take_dirty().into_iter();
        keys.extend(last_use.map(RecordKey::LastUse));
        let many_networks = self.key_activity.many_networks.take_dirty().into_iter();
        keys.extend(many_networks.map(RecordKey::ManyNetworks));
        let reports = self.report_keys.take_dirty().into_iter();
        keys.extend(reports.map(RecordKey::SeenReport));
        keys
    }

    /// The record under a key; `None` when it was removed.
    #[must_use]
    pub fn record(&self, key: &RecordKey) -> Option<Record> {
        match key {
            RecordKey::Meta => Some(Record::Meta(self.meta.clone())),
            RecordKey::Access(key) => self.access.get(key).cloned().map(Record::Access),
            RecordKey::Node(id) => self.nodes.get(id).copied().map(Record::Node),
            RecordKey::Slot(slot) => self.slots.get(slot).copied().map(Record::Slot),
            RecordKey::Session(id) => self.sessions.get(*id).cloned().map(Record::Session),
            RecordKey::Account(id) => self.accounts.get(id).copied().map(Record::Account),
            RecordKey::Usage(key) => self.usage.get(key).map(Record::Usage),
            RecordKey::Suspense(key) => self.suspense.get(key).copied().map(Record::Suspense),
            RecordKey::Catalog(key) => self.catalog.record(key).map(Record::Catalog),
            RecordKey::Seat(id) => self.seats.records.get(id).cloned().map(Record::Seat),
            RecordKey::Billing(key) => self.billing.record(key).map(Record::from),
            RecordKey::Pepper => self.pepper().map(Record::Pepper),
            RecordKey::Drained(node) => self.is_drained(*node).then_some(Record::Drained),
            RecordKey::Absence(boot) => self.absence(*boot).map(Record::Absence),
            RecordKey::ClusterId => self.cluster_id.get(&()).cloned().map(Record::ClusterId),
            RecordKey::Tally(id) => self.tallies.get(id).cloned().map(Record::Tally),
            RecordKey::Lost(id) => self.lost.get(id).cloned().map(Record::Lost),
            RecordKey::Credit(id) => self.credits.records.get(id).cloned().map(Record::Credit),
            RecordKey::Event(number) => self.events.get(number).cloned().map(Record::Event),
            RecordKey::Delivery(key) => self
                .delivery_record(key)
                .map(|it| Record::Delivery(Box::new(it))),
            RecordKey::SeenReport(id) => self.report_keys.get(id).cloned().map(Record::SeenReport),
            RecordKey::LastUse(id) => {
                let last = self.key_activity.last_use.get(id);
                last.cloned().map(Record::LastUse)
            }
            RecordKey::ManyNetworks(id) => {
                let last = self.key_activity.many_networks.get(id);
                last.cloned().map(Record::ManyNetworks)
            }
        }
    }

    /// Every record that is kept in memory. The entries of the archive are not among them.
    pub fn records(&self) -> impl Iterator<Item = (RecordKey, Record)> + '_ {
        let meta = std::iter::once((RecordKey::Meta, Record::Meta(self.meta.clone())));
        meta.chain(
            self.nodes
                .iter()
                .map(|(k, v)| (RecordKey::Node(*k), Record::Node(*v))),
        )
        .chain(
            self.slots
                .iter()
                .map(|(k, v)| (RecordKey::Slot(*k), Record::Slot(*v))),
        )
        .chain(
            self.sessions
                .iter()
                .map(|(k, v)| (RecordKey::Session(k), Record::Session(v.clone()))),
        )
        .chain(
            self.accounts
                .iter()
                .map(|(k, v)| (RecordKey::Account(k.clone()), Record::Account(*v))),
        )
        .chain(
            self.usage
                .iter()
                .map(|(k, v)| (RecordKey::Usage(k.clone()), Record::Usage(v))),
        )
        .chain(
            self.suspense
                .iter()
                .map(|(k, v)| (RecordKey::Suspense(k.clone()), Record::Suspense(*v))),
        )
        .chain(
            self.catalog
                .records()
                .map(|(k, v)| (RecordKey::Catalog(k), Record::Catalog(v))),
        )
        .chain(self.billing.records().map(|(k, v)| (k.into(), v.into())))
        .chain(
            self.pepper()
                .map(|v| (RecordKey::Pepper, Record::Pepper(v))),
        )
        .chain(
            self.drained()
                .map(|node| (RecordKey::Drained(node), Record::Drained)),
        )
        .chain(
            self.sessions
                .absent
                .iter()
                .map(|(k, v)| (RecordKey::Absence(*k), Record::Absence(*v))),
        )
        .chain(
            self.record(&RecordKey::ClusterId)
                .map(|v| (RecordKey::ClusterId, v)),
        )
        .chain(
            self.tallies
                .iter()
                .map(|(k, v)| (RecordKey::Tally(k.clone()), Record::Tally(v.clone()))),
        )
        .chain(
            self.credits
                .records
                .iter()
                .map(|(k, v)| (RecordKey::Credit(*k), Record::Credit(v.clone()))),
        )
        .chain(
            self.events
                .iter()
                .map(|(k, v)| (RecordKey::Event(*k), Record::Event(v.clone()))),
        )
        .chain(
            self.seats
                .records
                .iter()
                .map(|(k, v)| (RecordKey::Seat(k.clone()), Record::Seat(v.clone()))),
        )
        .chain(
            self.key_activity
                .last_use
                .iter()
                .map(|(k, v)| (RecordKey::LastUse(k.clone()), Record::LastUse(v.clone()))),
        )
        .chain(self.key_activity.many_networks.iter().map(|(k, v)| {
            (
                RecordKey::ManyNetworks(k.clone()),
                Record::ManyNetworks(v.clone()),
            )
        }))
        .chain(
            self.access
                .iter()
                .map(|(k, v)| (RecordKey::Access(k.clone()), Record::Access(v.clone()))),
        )
        .chain(
            self.lost
                .iter()
                .map(|(k, v)| (RecordKey::Lost(k.clone()), Record::Lost(v.clone()))),
        )
        .chain(
            self.delivery_records()
                .map(|(k, v)| (RecordKey::Delivery(k), Record::Delivery(Box::new(v)))),
        )
        .chain(
            self.report_keys
                .iter()
                .map(|(k, v)| (RecordKey::SeenReport(*k), Record::SeenReport(v.clone()))),
        )
    }

    /// A ledger from all its records, in any order. Stops at a meta record of a later version:
    /// where that comes first, as in the order of keys, nothing of a kind that this build does not
    /// know is asked for.
    ///
    /// # Errors
    /// [`RestoreError`] when a record does not fit its key, the meta record is missing, or it is of
    /// a later version.
    pub fn restore(
        records: impl IntoIterator<Item = (RecordKey, Record)>,
    ) -> Result<Self, RestoreError> {
        let mut ledger = Self::new(Incarnation(0));
        let mut meta = None;
        for (number, (key, record)) in records.into_iter().enumerate() {
            if number.is_multiple_of(RESTORED_AT_ONCE) {
                ledger.take_dirty();
            }
            match (key, record) {
                (RecordKey::Meta, Record::Meta(found)) => {
                    if found.cluster_version > CLUSTER_VERSION {
                        return Err(RestoreError::Newer {
                            found: found.cluster_version,
                            known: CLUSTER_VERSION,
                        });
                    }
                    meta = Some(found);
                }
                (RecordKey::Access(key), Record::Access(v)) => ledger.access.put(key, v),
                (RecordKey::Node(id), Record::Node(v)) => ledger.nodes.put(id, v),
                (RecordKey::Slot(slot), Record::Slot(v)) => ledger.slots.put(slot, v),
                (RecordKey::Session(id), Record::Session(v)) => ledger.sessions.put(id, v),
                (RecordKey::Account(id), Record::Account(v)) => ledger.put_row(&id, v),
                (RecordKey::Usage(key), Record::Usage(v)) => ledger.usage.put(key, v),
                (RecordKey::Suspense(key), Record::Suspense(v)) => {
                    ledger.suspense_units = ledger.suspense_units.saturating_add(v);
                    ledger.suspense.put(key, v);
                }
                (RecordKey::Catalog(key), Record::Catalog(v)) => {
                    if !ledger.catalog.restore(key.clone(), v) {
                        return Err(RestoreError::Kind(RecordKey::Catalog(key)));
                    }
                }
                (RecordKey::Billing(key), Record::Billing(v)) => {
                    if !ledger.billing.restore(&key, v.0) {
                        return Err(RestoreError::Kind(RecordKey::Billing(key)));
                    }
                }
                (RecordKey::Seat(id), Record::Seat(v)) => ledger.seats.put(id, v.0),
                (RecordKey::Pepper, Record::Pepper(v)) => ledger.pepper.put((), v),
                (RecordKey::Drained(node), Record::Drained) => ledger.drained.put(node, ()),
                (RecordKey::Absence(boot), Record::Absence(v)) => {
                    ledger.sessions.absent.put(boot, v);
                }
                (RecordKey::ClusterId, Record::ClusterId(v)) => ledger.cluster_id.put((), v),
                (RecordKey::Tally(id), Record::Tally(v)) => ledger.put_tally(&id, v.0),
                (RecordKey::Lost(id), Record::Lost(v)) => ledger.put_lost(&id, v.0),
                (RecordKey::Credit(id), Record::Credit(v)) => ledger.put_credit(id, v.0),
                (RecordKey::Event(number), Record::Event(v)) => ledger.events.put(number, v),
                (RecordKey::Delivery(key), Record::Delivery(v)) => {
                    if !ledger.restore_delivery(key.clone(), *v) {
                        return Err(RestoreError::Kind(RecordKey::Delivery(key)));
                    }
                }
                (RecordKey::LastUse(id), Record::LastUse(v)) => {
                    ledger.key_activity.last_use.put(id, v);
                }
                (RecordKey::ManyNetworks(id), Record::ManyNetworks(v)) => {
                    ledger.key_activity.many_networks.put(id, v);
                }
                (RecordKey::SeenReport(id), Record::SeenReport(v)) => ledger.report_keys.put(id, v),
                (key, _) => return Err(RestoreError::Kind(key)),
            }
        }
        let meta = meta.ok_or(RestoreError::NoMeta)?;
        ledger.catalog.set_cluster_version(meta.cluster_version);
        ledger.usage.past_changed_at = meta.index;
        ledger.meta = meta;
        ledger.take_dirty();
        Ok(ledger)
    }
}
