//! Tracks the users, addresses and attribute values of rates and permits, within a budget of memory.
//!
//! A subject has an [`Allocation`] only while a check waits for it or an edge wants a share. At all other
//! times it is a [bare bucket](super::bare), or nothing if that is full. The level moves unchanged from one
//! form to the other, and only while no edge holds a share. That keeps **invariant I4**.
//!
//! If the [budget](crate::model::subject_memory) is full, a new subject is turned away and a known one is
//! still served. The shares of rates get at most half of the budget. Beyond that, busy subjects keep asking.

use super::allocation::Allocation;
use super::bare::{Bare, BareBuckets};
use super::epoch::EpochState;
use super::{Divider, View};
use crate::base::ids::{AskNo, Boot};
use crate::base::time::Mono;
use crate::model::account::AccountId;
use crate::model::share::{Bound, Share};
use crate::model::subject_memory::{Fullness, SubjectBudgets, SubjectMemory};
use crate::planted::planted;
use crate::protocol::rules::Rule;
use std::collections::BTreeSet;

/// What the allocation of a subject counts as in the budget.
pub const ALLOCATION_BYTES: u64 = 3072;
/// The most bare buckets that one call of [`Divider::handle_timeout`] looks at.
const SWEEP_STEPS: usize = 4096;
/// A sweep that is scheduled already may come this much later than it should.
const SWEEP_SLACK_MS: u64 = 1000;

/// The memory of an issuer's subjects, and the schedule by which it forgets them.
pub(super) struct Subjects {
    budget: u64,
    /// The bare buckets and the allocations.
    all: SubjectMemory,
    /// The allocations alone.
    allocations: SubjectMemory,
    /// The common accounts of the rates with bare buckets, by [`BareBuckets::due`].
    sweeps: BTreeSet<(Mono, AccountId)>,
}

impl Default for Subjects {
    fn default() -> Self {
        Self {
            budget: SubjectBudgets::default().rates,
            all: SubjectMemory::default(),
            allocations: SubjectMemory::default(),
            sweeps: BTreeSet::new(),
        }
    }
}

impl Subjects {
    fn has_room(&self, account: &AccountId) -> bool {
        self.all.has_room(account.budget_holder(), self.budget)
    }

    /// True if the subject of a rate may begin to have shares.
    pub(super) fn has_room_for_shares(&self, account: &AccountId) -> bool {
        self.has_room(account)
            && (self.allocations).has_room(account.budget_holder(), self.budget / 2)
    }

    /// Counts a new allocation, if it is that of a subject.
    fn enter(&mut self, account: &AccountId) {
        if account.names_a_caller() {
            self.all.add(account.budget_holder(), ALLOCATION_BYTES);
            self.allocations
                .add(account.budget_holder(), ALLOCATION_BYTES);
        }
    }

    /// Stops counting an allocation.
    pub(super) fn leave(&mut self, account: &AccountId) {
        if account.names_a_caller() {
            self.all.remove(account.budget_holder(), ALLOCATION_BYTES);
            (self.allocations).remove(account.budget_holder(), ALLOCATION_BYTES);
        }
    }

    /// Changes the bare buckets of the rate with this common account, and counts their memory.
    pub(super) fn change<R>(
        &mut self,
        now: Mono,
        (rate, buckets): (&AccountId, &mut BareBuckets),
        change: impl FnOnce(&mut BareBuckets) -> R,
    ) -> R {
        let before = buckets.bytes(rate);
        let result = change(buckets);
        match buckets.bytes(rate).checked_sub(before) {
            Some(0) => {}
            Some(more) => self.all.add(rate.budget_holder(), more),
            None => (self.all).remove(
                rate.budget_holder(),
                before.saturating_sub(buckets.bytes(rate)),
            ),
        }
        if let Some(at) = buckets.next_sweep(now)
            && buckets
                .due
                .is_none_or(|due| at.plus_ms(SWEEP_SLACK_MS) < due)
        {
            if let Some(due) = buckets.due.replace(at) {
                self.sweeps.remove(&(due, rate.clone()));
            }
            self.sweeps.insert((at, rate.clone()));
        }
        result
    }

    /// Stops counting the bare buckets of a slot that has moved.
    pub(super) fn leave_all(&mut self, rate: AccountId, buckets: &BareBuckets) {
        self.all.remove(rate.budget_holder(), buckets.bytes(&rate));
        if let Some(due) = buckets.due {
            self.sweeps.remove(&(due, rate));
        }
    }

    pub(super) fn next_sweep(&self) -> Option<Mono> {
        self.sweeps.first().map(|(at, _)| *at)
    }
}

/// Why an account has no allocation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Untracked {
    /// The catalog has no such rate or concurrency limit, or the slot is not this issuer's.
    NoLimit,
    /// It belongs to a new subject, and the budget is full.
    NoRoom,
}

impl EpochState {
    /// The bare bucket of an account whose limit is now `whole`, if it has one.
    pub(super) fn bare(&mut self, now: Mono, account: &AccountId, whole: Share) -> Option<Bare> {
        if self.quiet.is_empty() || !account.names_a_caller() {
            return None;
        }
        let buckets = self.quiet.get_mut(&account.common())?;
        buckets.set_whole(now, whole);
        buckets.get(now, account.subject_hash())
    }
}

impl Divider {
    /// Sets the bytes that the subjects of rates and permits may take.
    pub fn set_subject_budget(&mut self, bytes: u64) {
        self.subjects.budget = bytes;
    }

    /// How full that budget is.
    #[must_use]
    pub fn subject_fullness(&self) -> Fullness {
        self.subjects.all.fullness(self.subjects.budget)
    }

    /// The number of bare buckets.
    #[must_use]
    pub fn quiet_subjects(&self) -> usize {
        let rates = self.slots.values().flat_map(|state| state.quiet.values());
        rates.map(BareBuckets::len).sum()
    }

    /// Finds or creates the allocation of an account.
    pub(super) fn allocation(
        &mut self,
        now: Mono,
        view: &View<'_>,
        account: &AccountId,
    ) -> Result<&mut Allocation, Untracked> {
        let has_room = !account.names_a_caller() || self.subjects.has_room(account);
        self.allocation_if(has_room, now, view, account)
    }

    /// Works like [`Self::allocation`], but `may_be_new` decides whether a new subject gets one.
    pub(super) fn allocation_if(
        &mut self,
        may_be_new: bool,
        now: Mono,
        view: &View<'_>,
        account: &AccountId,
    ) -> Result<&mut Allocation, Untracked> {
        let state = (self.slots.get_mut(&account.slot())).ok_or(Untracked::NoLimit)?;
        if !state.accounts.contains_key(account) {
            let bound = (view.bounds)(account).ok_or(Untracked::NoLimit)?;
            let allocation = match take_bare(&mut self.subjects, state, now, account, bound) {
                Some(bare) => Allocation::from_bare(now, bound, bare),
                None if may_be_new => state.new_allocation(now, view.ledger, account, bound),
                None => return Err(Untracked::NoRoom),
            };
            self.subjects.enter(account);
            state.accounts.insert(account.clone(), allocation);
        }
        state.accounts.get_mut(account).ok_or(Untracked::NoLimit)
    }

    /// Replaces the allocation of a quiet subject with a bare bucket, if that is possible now.
    pub(super) fn make_bare(&mut self, now: Mono, view: &View<'_>, account: &AccountId) -> bool {
        let Some(state) = self.slots.get_mut(&account.slot()) else {
            return false;
        };
        let Some(allocation) = state.accounts.get(account) else {
            return false;
        };
        let is_rate_in_use = allocation.is_used_rate();
        // A handed-over level is added only to an allocation. And before cluster version 5, a handover
        // needs the names of the subjects, so they keep their allocations while there is room. So does
        // a subject at which an edge waits for its turn.
        let must_wait = state.awaits_levels(now, view.ledger, account.slot(), allocation)
            || !allocation.has_started()
            || ((!view.ledger.follows(Rule::HashedSubjects)
                || allocation.turn_until(now).is_some())
                && self.subjects.has_room_for_shares(account));
        if is_rate_in_use && must_wait {
            return false;
        }
        let Some(mut allocation) = state.accounts.remove(account) else {
            return false;
        };
        self.timers.put(account, &mut allocation, None);
        self.subjects.leave(account);
        planted!(quiet_subject_forgotten, {
            if allocation.has_shared() {
                return true;
            }
        });
        if is_rate_in_use {
            let (rate, whole) = (account.common(), allocation.whole());
            let (bare, refunds) = allocation.into_bare(now);
            let buckets =
                (state.quiet.entry(rate.clone())).or_insert_with(|| BareBuckets::new(whole));
            self.subjects.change(now, (&rate, buckets), |buckets| {
                buckets.set_whole(now, whole);
                buckets.insert(now, account.subject_hash(), bare);
                buckets.refunds.absorb(now, refunds);
            });
        }
        true
    }

    /// Refunds an ask whose check did not pass. Returns false if the account is not tracked any more.
    pub(super) fn take_back(
        &mut self,
        now: Mono,
        view: &View<'_>,
        account: &AccountId,
        ask: (Boot, AskNo),
    ) -> bool {
        let is_tracked = self.find(account).is_some()
            || (account.names_a_caller() && self.allocation_if(false, now, view, account).is_ok());
        let Some(state) = self.slots.get_mut(&account.slot()).filter(|_| is_tracked) else {
            return false;
        };
        let Some(allocation) = state.accounts.get_mut(account) else {
            return false;
        };
        let rate = account.names_a_caller().then(|| account.common());
        let earlier = rate.and_then(|rate| state.quiet.get_mut(&rate));
        allocation.take_back(now, ask, earlier.map(|buckets| &mut buckets.refunds));
        true
    }

    /// Forgets the bare buckets that are full, a bounded number at a time.
    pub(super) fn sweep(&mut self, now: Mono) {
        let mut steps = SWEEP_STEPS;
        while steps > 0
            && self.subjects.next_sweep().is_some_and(|at| at <= now)
            && let Some((_, rate)) = self.subjects.sweeps.pop_first()
        {
            let Some(state) = self.slots.get_mut(&rate.slot()) else {
                continue;
            };
            let Some(buckets) = state.quiet.get_mut(&rate) else {
                continue;
            };
            buckets.due = None;
            let left = (self.subjects).change(now, (&rate, buckets), |it| it.sweep(now, steps));
            steps = left.saturating_sub(1);
            if buckets.due.is_none() {
                state.quiet.remove(&rate);
            }
        }
    }
}

/// Removes and returns the bare bucket of an account, if it has one.
fn take_bare(
    subjects: &mut Subjects,
    state: &mut EpochState,
    now: Mono,
    account: &AccountId,
    bound: Bound,
) -> Option<Bare> {
    if state.quiet.is_empty() || !account.names_a_caller() {
        return None;
    }
    let (rate, subject) = (account.common(), account.subject_hash());
    let buckets = state.quiet.get_mut(&rate)?;
    buckets.set_whole(now, bound.whole());
    let bare = buckets.get(now, subject)?;
    subjects.change(now, (&rate, buckets), |buckets| buckets.remove(subject));
    Some(bare)
}
