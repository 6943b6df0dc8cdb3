//! The lowest layer of the ledger: its clock, the catalog, and the tables that count no units.
//!
//! * [`slots`] records which node issues each slot, and [`cluster_id`] identifies the cluster.
//! * [`sessions`] tracks edges and the order of their reports, and [`absence`] the edges that are
//!   missing.
//! * [`report_keys`] remembers the idempotency keys of reports.
//! * [`seats`] records which users hold the seats of a license.
//! * [`key_activity`] records the last use of each key, and keys that are used from many networks.
//! * [`events`] keeps the numbered events, and [`expiry`] adds those about licenses and keys.
//! * [`delivery`] holds the settings and cursors of sinks and webhooks.
//! * `audit` appends to the audit chain, and `alarms` collects alarms for the node.

pub mod absence;
pub(super) mod alarms;
pub(super) mod audit;
pub mod cluster_id;
mod created;
pub mod delivery;
pub(super) mod earlier_sessions;
pub mod events;
pub mod expiry;
pub(crate) mod handed_over;
pub mod key_activity;
pub(super) mod kinds;
mod pepper;
pub(super) mod registry;
pub mod report_keys;
pub mod seats;
pub mod sessions;
pub mod slots;

use crate::base::digest::StableHasher;
use crate::base::ids::{Boot, Epoch, Incarnation, NodeId, SessionId, Slot};
use crate::base::table::Table;
use crate::base::tagged::Tagged;
use crate::base::time::LedgerTime;
use crate::catalog::Catalog;
use crate::model::catalog::PepperId;
use crate::protocol::audit::AuditEntry;
use crate::protocol::rules::Rule;
use alarms::Alarm;
use cluster_id::ClusterIdEntry;
use created::CreationIndexes;
use delivery::Deliveries;
use events::Event;
use handed_over::HandedOver;
use key_activity::KeyActivity;
use kinds::KIND_META;
use registry::SessionRegistry;
use report_keys::{SeenReport, SeenReportId};
use seats::SeatTable;
use serde::{Deserialize, Serialize};
use slots::{NodeEntry, SlotEntry};
use std::hash::Hash;

/// Counters and clocks of the ledger.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Meta {
    /// The life of this data.
    pub incarnation: Incarnation,
    /// What `apply` means.
    pub cluster_version: u32,
    /// Last applied index.
    pub index: u64,
    /// Ledger time.
    pub time: LedgerTime,
    /// Last boot given out.
    pub last_boot: Boot,
    /// Last session given out.
    pub last_session: SessionId,
    /// Index of the newest change of the slot table.
    pub routes_index: u64,
    /// Number and hash of the newest audit entry.
    pub audit_head: (u64, [u8; 32]),
}

impl Meta {
    pub(crate) fn new(incarnation: Incarnation) -> Self {
        Self {
            incarnation,
            cluster_version: crate::protocol::version::CLUSTER_VERSION_FIRST,
            index: 0,
            time: LedgerTime(0),
            last_boot: Boot(0),
            last_session: SessionId(0),
            routes_index: 0,
            audit_head: (0, [0; 32]),
        }
    }

    pub(crate) fn digest(&self) -> u128 {
        let mut hasher = StableHasher::default();
        (KIND_META, self).hash(&mut hasher);
        hasher.take128()
    }
}

/// The part of the ledger that every other layer builds on.
#[derive(Clone, Debug)]
pub struct TableLayer {
    pub(super) meta: Meta,
    pub(super) catalog: Catalog,
    pub(super) nodes: Table<NodeId, NodeEntry>,
    /// The nodes that are to own no slots.
    pub(super) drained: Table<NodeId, ()>,
    pub(super) slots: Table<Slot, SlotEntry>,
    /// It has at most one record.
    pub(super) pepper: Table<(), PepperId>,
    /// It has at most one record.
    pub(super) cluster_id: Table<(), Tagged<ClusterIdEntry>>,
    pub(super) sessions: SessionRegistry,
    pub(super) report_keys: Table<SeenReportId, Tagged<SeenReport>>,
    pub(super) seats: SeatTable,
    pub(super) key_activity: KeyActivity,
    pub(super) events: Table<u64, Tagged<Event>>,
    pub(super) deliveries: Deliveries,
    pub(super) created: CreationIndexes,
    handed_over: HandedOver,
    alarms: Vec<Alarm>,
    audit: Vec<AuditEntry>,
    /// Set only in a dry run, whose audit entries are shown and never stored.
    pub(super) keeps_long_audit_values: bool,
    /// Set only in a dry run, which has no accounts, if its ledger has counted usage.
    pub(super) stands_for_usage: bool,
}

impl TableLayer {
    pub(super) fn new(incarnation: Incarnation) -> Self {
        let mut slots = Table::new(kinds::KIND_SLOT);
        for slot in Slot::all() {
            let unowned = SlotEntry {
                epoch: Epoch(0),
                owner: None,
            };
            slots.put(slot, unowned);
        }
        Self {
            meta: Meta::new(incarnation),
            catalog: Catalog::new(incarnation),
            nodes: Table::new(kinds::KIND_NODE),
            drained: Table::new(kinds::KIND_DRAINED),
            slots,
            pepper: Table::new(kinds::KIND_PEPPER),
            cluster_id: Table::new(kinds::KIND_CLUSTER_ID),
            sessions: SessionRegistry::new(),
            report_keys: Table::new(kinds::KIND_REPORT_KEY),
            seats: SeatTable::new(),
            key_activity: KeyActivity::new(),
            events: Table::new(kinds::KIND_EVENT),
            deliveries: Deliveries::new(),
            created: CreationIndexes::default(),
            handed_over: HandedOver::default(),
            alarms: Vec::new(),
            audit: Vec::new(),
            keeps_long_audit_values: false,
            stands_for_usage: false,
        }
    }

    /// Moves on to a log entry. Ledger time never goes back.
    pub(super) fn advance(&mut self, index: u64, time: LedgerTime) {
        self.meta.index = index;
        self.meta.time = self.meta.time.max(time);
    }

    /// Ledger time: that of the newest entry.
    #[must_use]
    pub fn time(&self) -> LedgerTime {
        self.meta.time
    }

    /// Index of the last applied entry.
    #[must_use]
    pub fn index(&self) -> u64 {
        self.meta.index
    }

    /// The life of this data.
    #[must_use]
    pub fn incarnation(&self) -> Incarnation {
        self.meta.incarnation
    }

    /// The cluster version in force.
    #[must_use]
    pub fn cluster_version(&self) -> u32 {
        self.meta.cluster_version
    }

    /// True if the cluster version in force has this rule.
    #[must_use]
    pub fn follows(&self, rule: Rule) -> bool {
        rule.applies_at(self.meta.cluster_version)
    }

    /// The catalog: who may, and how much.
    #[must_use]
    pub fn catalog(&self) -> &Catalog {
        &self.catalog
    }

    pub(crate) fn next_boot(&mut self) -> Boot {
        self.meta.last_boot = self.meta.last_boot.next();
        self.meta.last_boot
    }
}
