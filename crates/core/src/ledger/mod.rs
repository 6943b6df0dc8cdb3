//! The replicated state machine, which every node computes from the Raft log.
//!
//! [`Ledger::apply`] handles every input and cannot fail: a rejected command gets a reply that says
//! so. It reads no clock, does no I/O and does not know which node leads.
//!
//! The state is built in layers. Each layer is a type that owns the layer below it, and that
//! dereferences to it. A method can therefore use its own layer and the lower ones, but has no way to
//! reach a higher one. What a higher layer needs to know is returned to it.
//!
//! | module | type | contents |
//! |---|---|---|
//! | [`tables`] | [`tables::TableLayer`] | time, the catalog, slots, sessions, seats, events and the audit chain |
//! | [`accounts`] | [`accounts::AccountLayer`] | quota accounts, credits and usage |
//! | [`billing`] | [`billing::BillingLayer`] | posting reports, statements and the archive |
//! | [`admin`] | [`AdminLayer`] | admin commands, tokens and approvals |
//! | this one | [`Ledger`] | applying commands, the digest, and [`records`] for storage |
//!
//! To borrow fields of two layers at once, name the lower one through the field `below`.

// `apply` runs on every node alike: a sum that panicked would stop them all at the same entry.
#![cfg_attr(
    not(test),
    warn(
        clippy::arithmetic_side_effects,
        clippy::iter_over_hash_type,
        clippy::float_arithmetic
    )
)]

pub mod accounts;
pub mod admin;
pub mod billing;
mod incarnation;
pub mod records;
pub mod tables;

pub use tables::alarms::{ALARMS_MAX, Alarm};
pub use tables::registry::EdgeBoot;

use crate::base::ids::{Incarnation, Units};
use crate::base::tagged::Tagged;
use crate::base::time::LedgerTime;
use crate::protocol::command::{Command, Entry, Reply};
use admin::AdminLayer;
use std::ops::{Deref, DerefMut};

/// How large the ledger is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Sizes {
    /// Accounts with a row.
    pub accounts: usize,
    /// Sessions that are open.
    pub sessions_open: usize,
    /// Those of them whose edge is [absent](tables::absence).
    pub sessions_absent: usize,
    /// Sessions, open or closed.
    pub sessions_known: usize,
}

/// The replicated state. Equal logs give equal ledgers, equal [`Ledger::digest`]s and equal
/// replies.
#[derive(Clone, Debug)]
pub struct Ledger {
    below: AdminLayer,
}

impl Deref for Ledger {
    type Target = AdminLayer;

    fn deref(&self) -> &AdminLayer {
        &self.below
    }
}

impl DerefMut for Ledger {
    fn deref_mut(&mut self) -> &mut AdminLayer {
        &mut self.below
    }
}

impl Ledger {
    /// The ledger of a new cluster, before its first entry.
    #[must_use]
    pub fn new(incarnation: Incarnation) -> Self {
        Self {
            below: AdminLayer::new(incarnation),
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
        self.advance(index, time);
    }

    /// Applies one command of the entry begun last.
    pub fn apply_command(&mut self, command: &Command) -> Reply {
        // Restoring the seats from storage lists them as changed too.
        self.seats.changed.clear();
        let reply = self.dispatch(command);
        self.note_seat_peaks();
        reply
    }

    fn dispatch(&mut self, command: &Command) -> Reply {
        self.make_due_changes();
        match command {
            Command::OpenNode(c) => Reply::OpenNode(self.open_node(c)),
            Command::OpenSession(c) => Reply::OpenSession(self.open_session(c)),
            Command::Assign(c) => Reply::Assign(self.assign(c)),
            Command::Position(c) => Reply::Position(self.position(c)),
            Command::Report(c) => Reply::Report(self.report(c, None)),
            Command::DatedReport(c, date) => Reply::Report(self.report(c, Some(date))),
            Command::DirectReport(c) => Reply::DirectReport(Box::new(Tagged(self.post_direct(c)))),
            Command::CloseSession(c) => Reply::CloseSession(self.close_session(c)),
            Command::Tick => {
                self.tick();
                Reply::Tick(self.time())
            }
            Command::Admin(c) => Reply::Admin(Box::new(admin::apply(self, c, None))),
            Command::GuardedAdmin(c, guard) => {
                Reply::Admin(Box::new(admin::apply(self, c, Some(guard.0))))
            }
            Command::NamePepper(c) => Reply::NamePepper(self.name_pepper(*c)),
            Command::Attendance(c) => {
                self.note_attendance(c);
                Reply::Noted
            }
            Command::HandOver(c) => {
                self.hand_over(c);
                Reply::Noted
            }
            Command::HandOverSubjects(c) => {
                self.hand_over_subjects(c);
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

    /// Does a bounded amount of the work that the passing of time brings.
    fn tick(&mut self) {
        self.retire_sessions();
        self.forget_expired_reports();
        self.retire_usage();
        self.fold_usage();
        self.tick_billing();
        self.close_windows();
        self.note_expired_credits();
        self.retire_credits();
        self.retire_events();
        self.give_expiry_notices();
        self.note_delivery_backlogs();
        self.forget_handed_over();
        self.free_expired_seats();
        let (time, index) = (self.time(), self.index());
        self.catalog.pass_ends(time, index);
        self.pass_calendars();
        debug_assert_eq!(
            self.lost_units(),
            (self.losses().map(|(_, units)| units)).fold(0, Units::saturating_add),
            "every change of outstanding units updates the sum of lost units"
        );
    }

    /// Whether sessions, usage records or windows are past their retention: the next `Tick` should
    /// not wait.
    #[must_use]
    pub fn retention_is_behind(&self) -> bool {
        self.has_old_sessions()
            || self.expired_reports().next().is_some()
            || self.has_old_usage()
            || self.has_due_windows()
            || self.billing_is_behind()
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

    /// Digest of the whole state except [`tables::TableLayer::last_use`]; equal on every replica at equal index.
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
            self.report_keys.digest(),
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
}
