//! The replicated state machine, which every node computes from the Raft log.
//!
//! [`Ledger::apply`] handles every input and cannot fail: a rejected command gets a reply that says
//! so. It reads no clock, does no I/O and does not know which node leads.
//!
//! * [`accounts`] tracks the units that are leased and settled, and [`windows`] closes accounts
//!   whose window has ended. [`cardinality`] limits the number of per-user accounts.
//! * [`tally`] divides usage into included units, [`credits`] and overage, and records [`events`].
//!   [`supply`] adds these up to the limit of an account.
//! * [`losses`] records the units that crashes have lost, and refunds them.
//! * [`sessions`] tracks edges and their reports, and [`absence`] the edges that are missing.
//! * [`usage`] holds the records for billing, which are queried by [`period`].
//! * [`billing`] turns usage into immutable records and statements.
//! * [`key_activity`] records the last use of each key, and keys that are used from many networks.
//! * [`delivery`] tracks what sinks and webhooks have received, and [`expiry`] records the events
//!   about licenses and keys that expire.
//! * [`seats`] records which users hold the seats of a license.
//! * [`slots`] records which node issues each slot.
//! * [`admin`] applies changes to the [`crate::catalog`].
//! * [`records`] converts the state for storage.
//!
//! **Invariant I1** (promise P1): units are acquired only if `settled − excess + out ≤ limit` holds
//! afterwards. Leased units stay in `out` until they are settled, returned or written off, even if
//! their holder has crashed. [`accounts`] maintains this, and the ledger tests, the protocol tests
//! and the simulator check it.

// `apply` runs on every node alike: a sum that panicked would stop them all at the same entry.
#![cfg_attr(
    not(test),
    warn(
        clippy::arithmetic_side_effects,
        clippy::iter_over_hash_type,
        clippy::float_arithmetic
    )
)]

pub mod absence;
pub mod accounts;
pub mod admin;
pub mod billing;
pub mod cardinality;
pub mod cluster_id;
mod created;
pub mod credits;
pub mod delivery;
pub mod events;
pub mod expiry;
mod handed_over;
pub mod key_activity;
pub mod losses;
mod pepper;
pub mod period;
pub mod records;
mod registry;
pub mod seats;
pub mod sessions;
pub mod slots;
pub mod supply;
pub mod tally;
pub mod usage;
pub mod windows;

// The former name of the module, which is public API.
pub use cardinality as crowd;

use crate::base::ids::{Boot, Epoch, Incarnation, NodeId, SessionId, Slot, Units};
use crate::base::table::Table;
use crate::base::tagged::Tagged;
use crate::base::time::LedgerTime;
use crate::catalog::Catalog;
use crate::model::account::{AccountId, Name};
use crate::model::catalog::PepperId;
use crate::protocol::audit::AuditEntry;
use crate::protocol::command::{Command, Entry, Reply};
use crate::protocol::message::Route;
use accounts::{LimitMemo, Row};
use cardinality::UserAccountLimit;
use handed_over::HandedOver;
use records::{Meta, SuspenseKey};
use registry::Registry;
use seats::SeatTable;
use sessions::Session;
use slots::{NodeEntry, SlotEntry};
use std::ops::Bound;
use usage::Usage;
use windows::Due;

/// Something that must be looked at by a person; counted and logged by the node, never silent.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Alarm {
    /// An issuer returned more than was out.
    ReturnedBeyondOut {
        /// The account.
        account: AccountId,
        /// The remainder that found nothing.
        units: Units,
    },
    /// A report used leased units that were not out, or units without a lease.
    Excess {
        /// The account.
        account: AccountId,
        /// Units added to `excess`.
        units: Units,
    },
    /// A report line named no known account or license.
    Suspense {
        /// The session that reported it.
        session: SessionId,
        /// The name it gave.
        name: String,
        /// The units.
        units: Units,
    },
    /// One report number came with two contents.
    HashMismatch {
        /// The session.
        session: SessionId,
    },
    /// Use was reported after the count of its window was final.
    Late {
        /// The account.
        account: AccountId,
        /// The units.
        units: Units,
    },
    /// A sum would have left the number range; the line went to suspense.
    Overflow {
        /// The account.
        account: AccountId,
    },
    /// A license has reached its maximum of per-user accounts in a window, so new users are
    /// refused.
    Crowded {
        /// The license.
        license: Name,
    },
}

/// What the registry says of an edge's boot.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum EdgeBoot {
    /// The latest boot of an open session.
    Live(SessionId),
    /// A later boot of its session exists, or the session ended.
    Fenced,
    /// This boot has not been assigned yet at this log index, so the replica is lagging.
    NotYet,
}

/// How large the ledger is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Sizes {
    /// Accounts with a row.
    pub accounts: usize,
    /// Sessions that are open.
    pub sessions_open: usize,
    /// Those of them whose edge is [absent](absence).
    pub sessions_absent: usize,
    /// Sessions, open or closed.
    pub sessions_known: usize,
}

/// Most alarms kept between two [`Ledger::take_alarms`]; later ones are counted by the caller's
/// metric only.
pub const ALARMS_MAX: usize = 1024;

/// The replicated state. Equal logs give equal ledgers, equal [`Ledger::digest`]s and equal
/// replies.
#[derive(Clone, Debug)]
pub struct Ledger {
    pub(crate) meta: Meta,
    access: admin::access::AccessTable,
    pub(crate) nodes: Table<NodeId, NodeEntry>,
    /// Some of `nodes`.
    pub(crate) drained: Table<NodeId, ()>,
    pub(crate) slots: Table<Slot, SlotEntry>,
    /// At most one.
    pub(crate) pepper: Table<(), PepperId>,
    pub(crate) sessions: Registry,
    /// At most one.
    pub(crate) cluster_id: Table<(), Tagged<cluster_id::ClusterIdEntry>>,
    pub(crate) accounts: Table<AccountId, Row, LimitMemo>,
    tallies: Table<AccountId, Tagged<tally::Tally>>,
    lost: Table<AccountId, Tagged<losses::Lost>>,
    /// The sum of [`Ledger::losses`].
    lost_units: u128,
    credits: credits::Credits,
    events: Table<u64, Tagged<events::Event>>,
    deliveries: delivery::Deliveries,
    due: Due,
    user_accounts: UserAccountLimit,
    pub(crate) usage: Usage,
    billing: billing::Billing,
    pub(crate) suspense: Table<SuspenseKey, Units>,
    pub(crate) catalog: Catalog,
    /// The sum of `suspense`.
    pub(crate) suspense_units: Units,
    handed_over: HandedOver,
    created: created::Created,
    seats: SeatTable,
    key_activity: key_activity::KeyActivity,
    alarms: Vec<Alarm>,
    audit: Vec<AuditEntry>,
    /// Set only in a dry run, whose audit entries are shown and never stored.
    keeps_long_audit_values: bool,
}

impl Ledger {
    /// The ledger of a new cluster, before its first entry.
    #[must_use]
    pub fn new(incarnation: Incarnation) -> Self {
        let mut slots = Table::new(records::KIND_SLOT);
        for slot in Slot::all() {
            slots.put(
                slot,
                SlotEntry {
                    epoch: Epoch(0),
                    owner: None,
                },
            );
        }
        Self {
            meta: Meta::new(incarnation),
            access: admin::access::table(),
            nodes: Table::new(records::KIND_NODE),
            drained: Table::new(records::KIND_DRAINED),
            slots,
            pepper: Table::new(records::KIND_PEPPER),
            sessions: Registry::new(),
            cluster_id: Table::new(records::KIND_CLUSTER_ID),
            accounts: Table::new(records::KIND_ACCOUNT),
            tallies: Table::new(records::KIND_TALLY),
            lost: Table::new(records::KIND_LOST),
            lost_units: 0,
            credits: credits::Credits::new(),
            events: Table::new(records::KIND_EVENT),
            deliveries: delivery::Deliveries::new(),
            due: Due::default(),
            user_accounts: UserAccountLimit::default(),
            usage: Usage::new(),
            billing: billing::Billing::new(),
            suspense: Table::new(records::KIND_SUSPENSE),
            catalog: Catalog::new(incarnation),
            suspense_units: 0,
            handed_over: HandedOver::default(),
            created: created::Created::default(),
            seats: SeatTable::new(),
            key_activity: key_activity::KeyActivity::new(),
            alarms: Vec::new(),
            audit: Vec::new(),
            keeps_long_audit_values: false,
        }
    }

    /// A ledger of the same moment that holds nothing, with a catalog that still counts what it
    /// left out.
    pub(crate) fn bare_copy(&self) -> Self {
        Self {
            meta: self.meta.clone(),
            catalog: self.catalog.bare_copy(),
            ..Self::new(self.meta.incarnation)
        }
    }

    /// Applies one log entry; one reply per command, in order.
    pub fn apply(&mut self, index: u64, entry: &Entry) -> Vec<Reply> {
        self.begin(index, entry.time);
        entry
            .commands
            .iter()
            .map(|command| self.apply_command(command))
            .collect()
    }

    /// Starts an entry: its index and time stand for every command that follows until the next one.
    /// For callers that decode the commands of a batch one by one.
    pub fn begin(&mut self, index: u64, time: LedgerTime) {
        self.meta.index = index;
        self.meta.time = self.meta.time.max(time);
    }

    /// Applies one command of the entry begun last.
    pub fn apply_command(&mut self, command: &Command) -> Reply {
        match command {
            Command::OpenNode(c) => Reply::OpenNode(self.open_node(c)),
            Command::OpenSession(c) => Reply::OpenSession(self.open_session(c)),
            Command::Assign(c) => Reply::Assign(self.assign(c)),
            Command::Position(c) => Reply::Position(self.position(c)),
            Command::Report(c) => Reply::Report(self.report(c, None)),
            Command::DatedReport(c, date) => Reply::Report(self.report(c, Some(date.happened))),
            Command::CloseSession(c) => Reply::CloseSession(self.close_session(c)),
            Command::Tick => {
                self.retire_sessions();
                self.retire_usage();
                self.fold_usage();
                self.tick_billing();
                self.close_windows();
                self.retire_credits();
                self.retire_events();
                self.give_expiry_notices();
                self.note_delivery_backlogs();
                self.forget_handed_over();
                self.free_expired_seats();
                self.catalog.pass_ends(self.meta.time, self.meta.index);
                debug_assert_eq!(
                    self.lost_units(),
                    (self.losses().map(|(_, units)| units)).fold(0, Units::saturating_add),
                    "every change of outstanding units updates the sum of lost units"
                );
                Reply::Tick(self.meta.time)
            }
            Command::Admin(c) => Reply::Admin(Box::new(admin::apply(self, c))),
            Command::NamePepper(c) => Reply::NamePepper(self.name_pepper(*c)),
            Command::Attendance(c) => {
                self.note_attendance(c);
                Reply::Noted
            }
            Command::HandOver(c) => {
                self.hand_over(c);
                Reply::Noted
            }
            Command::SetClusterId(c) => {
                self.set_cluster_id(c.id);
                Reply::Noted
            }
            Command::Delivery(c) => {
                self.note_delivery(c);
                Reply::Noted
            }
            Command::Seats(c) => Reply::Seats(Tagged(self.claim_seats(&c.asks))),
            Command::ManyNetworks(c) => {
                self.note_many_networks(c);
                Reply::Noted
            }
            Command::Losses(c) => {
                self.note_losses(c);
                Reply::Noted
            }
        }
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

    /// The catalog: who may, and how much.
    #[must_use]
    pub fn catalog(&self) -> &Catalog {
        &self.catalog
    }

    /// The row of an account, once units were acquired or used.
    #[must_use]
    pub fn account(&self, account: &AccountId) -> Option<&Row> {
        self.accounts.get(account)
    }

    /// All accounts with a row, in order of their names.
    pub fn accounts(&self) -> impl DoubleEndedIterator<Item = (&AccountId, &Row)> {
        self.accounts.iter()
    }

    /// The accounts after a name, or whatever text, for listings in pages.
    pub fn accounts_after(&self, after: &str) -> impl Iterator<Item = (&AccountId, &Row)> {
        self.accounts
            .range::<str, _>((Bound::Excluded(after), Bound::Unbounded))
    }

    /// How many accounts have a row, and how many sessions are open and known.
    #[must_use]
    pub fn sizes(&self) -> Sizes {
        Sizes {
            accounts: self.accounts.len(),
            sessions_open: self.sessions.open(),
            sessions_absent: self.sessions.absent.len(),
            sessions_known: self.sessions.len(),
        }
    }

    /// The limit up to which units of an account can be leased now: its quota, its credits and its
    /// overage cap. Returns `None` if it has no quota, its window is not open, or its license has
    /// too many users ([`crowd`]).
    #[must_use]
    pub fn limit(&self, account: &AccountId) -> Option<Units> {
        self.supply(account).map(|supply| supply.limit)
    }

    /// Who owns a slot.
    #[must_use]
    pub fn route(&self, slot: Slot) -> Route {
        let entry = self.slot_entry(slot);
        Route {
            slot,
            epoch: entry.epoch,
            owner: entry.owner,
        }
    }

    /// Who owns each slot, in their order: for all of them faster than one by one.
    pub fn routes(&self) -> impl Iterator<Item = Route> {
        self.slots.iter().map(|(slot, entry)| Route {
            slot: *slot,
            epoch: entry.epoch,
            owner: entry.owner,
        })
    }

    /// The latest boot of a node.
    #[must_use]
    pub fn node_boot(&self, node: NodeId) -> Option<Boot> {
        self.nodes.get(&node).map(|entry| entry.boot)
    }

    /// A session of the registry.
    #[must_use]
    pub fn session(&self, session: SessionId) -> Option<&Session> {
        self.sessions.get(session)
    }

    /// All sessions, in order.
    pub fn sessions(&self) -> impl Iterator<Item = (SessionId, &Session)> {
        self.sessions.iter()
    }

    /// What the registry says of an edge's boot.
    #[must_use]
    pub fn edge_boot(&self, boot: Boot) -> EdgeBoot {
        match self.sessions.of_boot(boot) {
            Some(session) => EdgeBoot::Live(session),
            None if boot <= self.meta.last_boot => EdgeBoot::Fenced,
            None => EdgeBoot::NotYet,
        }
    }

    /// Of how many boots [`Self::edge_boot`] says that they are fenced. None comes back, so the
    /// same number means the same ones.
    pub(crate) fn boots_fenced(&self) -> u64 {
        let live = self.sessions.open() as u64;
        self.meta.last_boot.0.saturating_sub(live)
    }

    /// Log index of the newest change of the slot table.
    #[must_use]
    pub fn routes_index(&self) -> u64 {
        self.meta.routes_index
    }

    /// What named no known account or license.
    pub fn suspense(&self) -> impl Iterator<Item = (&SuspenseKey, Units)> {
        self.suspense.iter().map(|(key, units)| (key, *units))
    }

    /// The sum of [`Self::suspense`]; stays at the largest number rather than wrap.
    #[must_use]
    pub fn suspense_units(&self) -> Units {
        self.suspense_units
    }

    /// Digest of the whole state except [`Ledger::last_use`]; equal on every replica at equal index.
    #[must_use]
    pub fn digest(&self) -> u128 {
        [
            self.meta.digest(),
            self.access.digest(),
            self.nodes.digest(),
            self.drained.digest(),
            self.slots.digest(),
            self.pepper.digest(),
            self.sessions.digest(),
            self.cluster_id.digest(),
            self.seats.records.digest(),
            self.accounts.digest(),
            self.tallies.digest(),
            self.lost.digest(),
            self.credits.records.digest(),
            self.events.digest(),
            self.delivery_digest(),
            self.key_activity.many_networks.digest(),
            self.usage.digest(),
            self.billing.digest(),
            self.suspense.digest(),
            self.catalog.digest(),
        ]
        .into_iter()
        .fold(0, u128::wrapping_add)
    }

    /// Alarms since the last call.
    pub fn take_alarms(&mut self) -> Vec<Alarm> {
        std::mem::take(&mut self.alarms)
    }

    /// Audit entries since the last call, in order of their numbers.
    pub fn take_audit(&mut self) -> Vec<AuditEntry> {
        std::mem::take(&mut self.audit)
    }

    pub(crate) fn raise(&mut self, alarm: Alarm) {
        if self.alarms.len() < ALARMS_MAX {
            self.alarms.push(alarm);
        }
    }

    pub(crate) fn audit(&mut self, entry: AuditEntry) {
        self.audit.push(entry);
    }

    pub(crate) fn next_boot(&mut self) -> Boot {
        self.meta.last_boot = self.meta.last_boot.next();
        self.meta.last_boot
    }
}
