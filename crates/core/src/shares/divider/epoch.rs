//! [`EpochState`] holds the rates and permits of one slot for one epoch.
//!
//! An epoch starts closed, because edges still use shares from earlier issuers. While it is closed,
//! edges rejoin and declare those shares. The issuer adopts them and grants nothing. The epoch
//! opens when every open session whose edge is not gone has declared all its shares, or when all
//! earlier shares must have expired. After that no share is adopted.
//!
//! Even if the epoch opens early, the shares of an expired contact are not reassigned until all
//! earlier shares must have expired. The edge may still be using them under its contact with the
//! previous issuer.

use super::allocation::Allocation;
use super::bare::BareBuckets;
use crate::base::ids::{Epoch, Rev, SessionId, Slot};
use crate::base::time::Mono;
use crate::ledger::Ledger;
use crate::model::account::AccountId;
use crate::model::share::{Bound, CONFIRMATION_TTL_MS, CONTACT_TTL_MS, outlast};
use crate::planted::planted;
use std::collections::BTreeMap;
use std::sync::Arc;

/// With more sessions to wait for than this, an epoch opens only by timeout. No node accepts this
/// many connections.
pub(super) const AWAITED_MAX: usize = 8192;

/// The time allowed for a planned move, from the assignment until the epoch is open and has its
/// buckets. It usually takes a few milliseconds.
const BEGINNING_MS: u64 = 250;

/// How long a rate below one unit a second waits for its handed-over bucket. Such a rate refills too
/// slowly to serve checks without it. This is half of an edge's default `cold_deadline`, so that a
/// check still gets its answer in time after a crash, when no bucket comes.
const SLOW_BEGINNING_MS: u64 = 1000;

/// How long rates wait for the rest of a handover whose first part has come. The levels of millions of
/// subjects take seconds to pass through the log.
const LONG_HANDOVER_MS: u64 = 15_000;

/// How long after a node applies a log entry every share granted without knowledge of that entry
/// has expired. This is the lifetime of another node's confirmation plus that of a share.
pub(super) fn outlived_ms() -> u64 {
    planted!(barrier_without_the_confirmation, {
        return outlast(CONTACT_TTL_MS);
    });
    let held_ms = CONFIRMATION_TTL_MS.saturating_add(CONTACT_TTL_MS);
    planted!(barrier_without_drift, {
        return held_ms;
    });
    outlast(held_ms)
}

/// The sessions that an epoch waits for.
struct Awaited {
    /// Sorted, and shared by all slots that were assigned together.
    sessions: Arc<[SessionId]>,
    /// For each session, whether it has declared all its shares.
    rejoined: Vec<bool>,
    /// The number of leading sessions that are no longer waited for.
    done: usize,
}

/// The allocations of one slot, and whether its epoch has opened.
pub(super) struct EpochState {
    pub(super) epoch: Epoch,
    /// When this node applied the assignment.
    since: Mono,
    /// A log index at which the assignment had been applied.
    index: u64,
    /// When the epoch opened.
    pub(super) opened: Option<Mono>,
    /// True once the buckets of the previous epoch have been added ([`super::handover`]).
    pub(super) has_inherited: bool,
    /// For how many milliseconds unused buckets had been filling when the epoch opened.
    pub(super) filled_ms: u64,
    /// `None` if the epoch opens only by timeout.
    awaited: Option<Awaited>,
    pub(super) accounts: BTreeMap<AccountId, Allocation>,
    /// The quiet subjects, by the common account of their rate.
    pub(super) quiet: BTreeMap<AccountId, BareBuckets>,
    /// The revision of the last share that was sent.
    pub(super) last_rev: Rev,
}

impl EpochState {
    pub(super) fn new(
        epoch: Epoch,
        (now, index): (Mono, u64),
        awaited: Option<Arc<[SessionId]>>,
    ) -> Self {
        let awaited = awaited.map(|sessions| Awaited {
            rejoined: vec![false; sessions.len()],
            sessions,
            done: 0,
        });
        Self {
            epoch,
            since: now,
            index,
            opened: None,
            has_inherited: false,
            filled_ms: 0,
            awaited,
            accounts: BTreeMap::new(),
            quiet: BTreeMap::new(),
            last_rev: Rev(0),
        }
    }

    /// The time by which all shares from earlier issuers have expired.
    pub(super) fn clear_at(&self) -> Mono {
        planted!(no_barrier, {
            return self.since;
        });
        self.since.plus_ms(outlived_ms())
    }

    /// True if the shares of expired contacts may be reassigned.
    pub(super) fn frees(&self, now: Mono) -> bool {
        planted!(adopted_share_freed_at_once, {
            return true;
        });
        now >= self.clear_at()
    }

    /// True if the epoch may be about to open or to receive its buckets. Meanwhile checks wait, and
    /// shares of rates do not change.
    pub(super) fn is_beginning(&self, now: Mono) -> bool {
        !self.has_inherited && now.since_ms(self.since) < BEGINNING_MS
    }

    /// Like [`Self::is_beginning`], for a rate below one unit a second.
    pub(super) fn is_beginning_for_slow_rates(&self, now: Mono) -> bool {
        !self.has_inherited && now.since_ms(self.since) < SLOW_BEGINNING_MS
    }

    /// True if the checks of an allocation should wait, because its level may yet be handed over.
    pub(super) fn awaits_levels(
        &self,
        now: Mono,
        ledger: &Ledger,
        slot: Slot,
        allocation: &Allocation,
    ) -> bool {
        self.is_beginning(now)
            || (self.is_beginning_for_slow_rates(now) && allocation.starts_slowly())
            || self.is_receiving(now, ledger, slot)
    }

    /// True if the previous issuer has begun to hand its buckets over, and they have not been added.
    pub(super) fn is_receiving(&self, now: Mono, ledger: &Ledger, slot: Slot) -> bool {
        !self.has_inherited
            && now.since_ms(self.since) < LONG_HANDOVER_MS
            && ledger.is_handing_over(slot, self.epoch)
    }

    /// Creates the allocation for an account that is not tracked. Its bucket has been filling since the
    /// epoch opened, or starts full if its owner was created during this epoch.
    pub(super) fn new_allocation(
        &self,
        now: Mono,
        ledger: &Ledger,
        account: &AccountId,
        bound: Bound,
    ) -> Allocation {
        let mut allocation = Allocation::new(now, self.opened, bound);
        if ledger.is_created_after(account, self.index) {
            allocation.start_full(now);
        } else if self.filled_ms > 0 {
            allocation.inherit(now, allocation.filled_in(self.filled_ms), 0);
        }
        allocation
    }

    /// Records that a session has declared all its shares from earlier epochs.
    pub(super) fn note_rejoined(&mut self, session: SessionId) {
        if let Some(awaited) = &mut self.awaited
            && let Ok(at) = awaited.sessions.binary_search(&session)
        {
            awaited.rejoined[at] = true;
        }
    }

    /// Makes the epoch open only by timeout, because an edge holds a share that cannot be tracked
    /// here.
    pub(super) fn open_by_time(&mut self) {
        self.awaited = None;
    }

    /// Opens the epoch if it may open. Returns true if this call opened it.
    pub(super) fn open(&mut self, now: Mono, ledger: &Ledger) -> bool {
        if self.opened.is_some() {
            return false;
        }
        // An edge holds no shares if it closed its session or is gone.
        let may_hold = |id: &SessionId| {
            let session = ledger.session(*id);
            session.is_some_and(|session| !session.closed && !ledger.is_gone(session.boot))
        };
        let all_rejoined = self.awaited.as_mut().is_some_and(|awaited| {
            let rest = awaited
                .sessions
                .iter()
                .zip(&awaited.rejoined)
                .skip(awaited.done);
            let done = rest.take_while(|(id, rejoined)| **rejoined || !may_hold(id));
            awaited.done = awaited.done.saturating_add(done.count());
            awaited.done == awaited.sessions.len()
        });
        if !all_rejoined && now < self.clear_at() {
            return false;
        }
        self.opened = Some(now);
        self.awaited = None;
        for allocation in self.accounts.values_mut() {
            allocation.open(now);
        }
        true
    }
}
