//! Hands rate buckets from a live issuer to its successor, so that moving a slot does not cost
//! callers their burst.
//!
//! An epoch starts with empty buckets, because the previous one may have granted everything. Once
//! an issuer has applied the end of its epoch, it grants nothing more and reports what it had left
//! ([`Buckets`]). The successor adds that amount once, **minus what the whole rate has refilled
//! since the new epoch opened**. During that time both buckets may have been filling, or a single
//! bucket would have been full.
//!
//! Only checks that would otherwise be refused wait for the handover. After a crash there is none.
//! `docs/internals/rates.md` gives the full argument.

use super::allocation::{Allocation, NO_RATE, Start};
use super::bare::{Bare, BareBuckets};
use super::epoch::EpochState;
use super::{Divider, View};
use crate::base::ids::{Epoch, Slot};
use crate::base::time::Mono;
use crate::ledger::Ledger;
use crate::ledger::tables::handed_over::{Levels, SUBJECT_LINES_MAX};
use crate::model::account::AccountId;
use crate::model::rate::Bucket;
use crate::model::share::{least_by_another, most_by_another};
use crate::planted::planted;
use crate::protocol::command::{BucketLine, Buckets, Command, SubjectBuckets, SubjectLine};
use crate::protocol::rules::Rule;
use std::collections::{BTreeMap, BTreeSet, VecDeque};

/// The largest size of one command, which holds about 400 rates.
const COMMAND_BYTES_MAX: usize = 32 * 1024;
/// The most bytes of named rates that wait to be handed over. That is about 100,000 rates, in half as
/// many commands as a node may have in flight. A slot that does not fit is not handed over at all,
/// because an account without a line would look unused.
const LEAVING_BYTES_MAX: usize = 256 * COMMAND_BYTES_MAX;
/// An upper bound on the encoded size of a slot without its lines, and of a line without its
/// account id.
const NUMBERS_BYTES: usize = 32;
/// The most quiet subjects in one command. Each takes up to 27 bytes, and usually 17.
const COMMAND_SUBJECTS_MAX: usize = 1024;

/// The most busy identifiers of the plain rate limiter that one slot hands over, and the most of its limits.
const LIMITER_LINES_MAX: usize = 256;

/// The buckets of lost slots that have not been proposed yet.
#[derive(Default)]
pub(super) struct ToHandOver {
    /// The parts with named rates, and their sizes in bytes. They go first, so that a slot with many
    /// subjects does not hold up the others.
    named: VecDeque<(usize, Buckets)>,
    subjects: VecDeque<SubjectBuckets>,
}

impl ToHandOver {
    /// Queues the buckets of a slot after this node has applied the end of its epoch.
    pub(super) fn push(&mut self, now: Mono, ledger: &Ledger, slot: Slot, state: &mut EpochState) {
        let mut levels = match (state.opened, state.to_inherit(ledger, slot)) {
            (Some(opened), _) => state.levels(now, opened),
            // This epoch granted nothing, so it passes on what it would have inherited.
            (None, Some(levels)) => levels.clone(),
            (None, None) => return,
        };
        planted!(quiet_subjects_not_handed_over, {
            levels.subjects.clear();
        });
        thin_out_limiter(&mut levels);
        let waiting = self.subjects.iter().map(|part| part.lines.len());
        let fits = waiting.fold(levels.subject_lines(), usize::saturating_add) <= SUBJECT_LINES_MAX;
        if levels.subject_lines() > 0 && !(fits && ledger.follows(Rule::HashedSubjects)) {
            // These subjects get no line, so a bucket without one must start empty.
            (levels.filled_ms, levels.subjects) = (0, BTreeMap::new());
        }
        let named = in_parts(levels.lines);
        let waiting = self.named.iter().map(|(bytes, _)| bytes);
        let bytes: usize = waiting.chain(named.iter().map(|(bytes, _)| bytes)).sum();
        let subjects = levels.subjects.iter().flat_map(|(rate, lines)| {
            let chunks = lines.chunks(COMMAND_SUBJECTS_MAX);
            chunks.map(move |lines| (rate, lines))
        });
        let count = u16::try_from(named.len().saturating_add(subjects.clone().count())).ok();
        let Some(count) = count.filter(|_| bytes <= LEAVING_BYTES_MAX) else {
            return;
        };
        let (epoch, mut parts) = (state.epoch, (0..count).map(|part| (part, count)));
        for ((bytes, lines), part) in named.into_iter().zip(parts.by_ref()) {
            let buckets = Buckets {
                slot,
                epoch,
                filled_ms: levels.filled_ms,
                part,
                lines,
            };
            self.named.push_back((bytes, buckets));
        }
        for ((rate, lines), part) in subjects.zip(parts) {
            self.subjects.push_back(SubjectBuckets {
                rate: rate.clone(),
                epoch,
                part,
                lines: lines.to_vec(),
            });
        }
    }

    /// The next command, with as many parts as fit.
    pub(super) fn pop(&mut self) -> Option<Command> {
        let (mut slots, mut room) = (Vec::new(), COMMAND_BYTES_MAX);
        while let Some(rest) = (self.named.front()).and_then(|(bytes, _)| room.checked_sub(*bytes))
        {
            room = rest;
            slots.extend(self.named.pop_front().map(|(_, buckets)| buckets));
        }
        if !slots.is_empty() {
            return Some(Command::HandOver(slots));
        }
        let subjects = self.subjects.pop_front()?;
        Some(Command::HandOverSubjects(Box::new(subjects)))
    }
}

/// Keeps the limits that callers have invented from holding up the customers of their slot. A bucket of the
/// plain rate limiter that is left out starts full.
fn thin_out_limiter(levels: &mut Levels) {
    let mut kept = 0..LIMITER_LINES_MAX;
    levels
        .lines
        .retain(|line| !line.account.is_of_limiter() || kept.next().is_some());
    let rates = levels
        .subjects
        .iter()
        .filter(|(rate, _)| rate.is_of_limiter());
    let mut rates: Vec<_> = rates
        .map(|(rate, lines)| (lines.len(), rate.clone()))
        .collect();
    rates.sort_unstable();
    for (_, rate) in rates.iter().rev().skip(LIMITER_LINES_MAX) {
        levels.subjects.remove(rate);
    }
}

/// Divides lines into at least one part, each with its size in bytes.
fn in_parts(lines: Vec<BucketLine>) -> Vec<(usize, Vec<BucketLine>)> {
    let mut parts = vec![(NUMBERS_BYTES, Vec::new())];
    for line in lines {
        let more = line.account.as_str().len().saturating_add(NUMBERS_BYTES);
        match parts.last_mut() {
            Some((bytes, lines)) if bytes.saturating_add(more) <= COMMAND_BYTES_MAX => {
                *bytes = bytes.saturating_add(more);
                lines.push(line);
            }
            _ => parts.push((more.saturating_add(NUMBERS_BYTES), vec![line])),
        }
    }
    parts
}

impl EpochState {
    /// What is left of the rates of an epoch that has opened.
    fn levels(&mut self, now: Mono, opened: Mono) -> Levels {
        let lines = self
            .accounts
            .iter_mut()
            .filter_map(|(account, allocation)| {
                let (parts, kept_ms) = allocation.bucket(now)?;
                let account = account.clone();
                Some(BucketLine {
                    account,
                    parts,
                    kept_ms,
                })
            });
        let subjects = self.quiet.iter();
        Levels {
            filled_ms: least_by_another(now.since_ms(opened)).saturating_add(self.filled_ms),
            lines: lines.collect(),
            subjects: (subjects.map(|(rate, it)| (rate.clone(), it.lines(now)))).collect(),
        }
    }

    /// The buckets of the previous epoch, if they have arrived and were not added yet.
    pub(super) fn to_inherit<'l>(&self, ledger: &'l Ledger, slot: Slot) -> Option<&'l Levels> {
        static FULL: Levels = Levels::FULL;
        if self.has_inherited {
            return None;
        }
        planted!(buckets_inherited_full, {
            if ledger.handed_over(slot, self.epoch).is_some() {
                return Some(&FULL);
            }
        });
        // Nothing was granted before the first epoch.
        let first = (self.epoch == Epoch(1)).then_some(&FULL);
        ledger.handed_over(slot, self.epoch).or(first)
    }
}

impl Allocation {
    /// Adds the level that the previous issuer had left, `late_ms` after this epoch has opened.
    fn take_over(&mut self, now: Mono, (parts, kept_ms): (u64, u64), late_ms: u64) {
        self.keep_until(now.plus_ms(most_by_another(kept_ms)));
        self.inherit(now, parts, late_ms);
        if self.start == Start::Unknown {
            self.start = Start::Settled;
        }
    }
}

impl Divider {
    /// Ends the divider at a graceful shutdown, and returns the commands that hand over the buckets
    /// of all its slots. The ledger accepts them once those slots are in their next epoch.
    #[must_use]
    pub fn into_hand_over(mut self, now: Mono, ledger: &Ledger) -> Vec<Command> {
        for (slot, state) in &mut self.slots {
            self.to_hand_over.push(now, ledger, *slot, state);
        }
        std::iter::from_fn(|| self.to_hand_over.pop()).collect()
    }

    /// Adds the buckets that the previous issuer left, once they have arrived and the epoch is
    /// open.
    pub(super) fn inherit(&mut self, now: Mono, view: &View<'_>, slot: Slot) {
        let Some(state) = self.slots.get_mut(&slot) else {
            return;
        };
        let (Some(opened), Some(levels)) = (state.opened, state.to_inherit(view.ledger, slot))
        else {
            return;
        };
        state.has_inherited = true;
        let mut late_ms = most_by_another(now.since_ms(opened));
        planted!(late_buckets_inherited_whole, {
            late_ms = 0;
        });
        // An account that has no limit now is kept too, or it would look unused when its limit
        // returns.
        let bounds = |account: &AccountId| (view.bounds)(account).or(Some(NO_RATE));
        let view = &View {
            bounds: &bounds,
            ..*view
        };
        // The levels are taken whatever the budget says, for the same reason.
        let mut served = BTreeSet::new();
        for line in levels.lines.iter().filter(|it| it.account.slot() == slot) {
            if let Ok(allocation) = self.allocation_if(true, now, view, &line.account)
                && served.insert(line.account.clone())
            {
                allocation.take_over(now, (line.parts, line.kept_ms), late_ms);
            }
        }
        for (rate, lines) in &levels.subjects {
            let times = (now, opened, late_ms);
            served.extend(self.inherit_subjects(times, view, rate, lines));
        }
        let Some(state) = self.slots.get_mut(&slot) else {
            return;
        };
        for (account, allocation) in &mut state.accounts {
            self.timers.put(account, allocation, Some(now));
            if !served.contains(account) {
                allocation.inherit(now, allocation.filled_in(levels.filled_ms), late_ms);
            }
        }
        state.filled_ms = levels.filled_ms.saturating_sub(late_ms);
        self.counts.inherited = self.counts.inherited.saturating_add(1);
    }

    /// Adds the quiet subjects of the rate with this common account. Returns the accounts of those that
    /// have an allocation already.
    fn inherit_subjects(
        &mut self,
        (now, opened, late_ms): (Mono, Mono, u64),
        view: &View<'_>,
        rate: &AccountId,
        lines: &[SubjectLine],
    ) -> Vec<AccountId> {
        let Some(state) = self.slots.get_mut(&rate.slot()) else {
            return Vec::new();
        };
        let subjects = state.accounts.iter_mut();
        let subjects = subjects.filter(|(it, _)| it.names_a_caller() && it.common() == *rate);
        let mut tracked: BTreeMap<_, _> = subjects.map(|it| (it.0.subject_hash(), it)).collect();
        let whole = (view.bounds)(rate).unwrap_or(NO_RATE).whole();
        let came = whole.refill.units_per_hour().saturating_mul(late_ms);
        let mut served = Vec::new();
        let inherited = lines.iter().filter_map(|line| {
            if let Some((account, allocation)) = tracked.remove(&line.subject) {
                allocation.take_over(now, (line.parts, line.kept_ms), late_ms);
                served.push(account.clone());
                return None;
            }
            let mut bucket = Bucket::empty(opened, whole.refill, whole.cap);
            bucket.put_parts(now, line.parts.saturating_sub(came));
            let kept_until = now.plus_ms(most_by_another(line.kept_ms));
            Some((line.subject, Bare::new(now, bucket, kept_until)))
        });
        let buckets = (state.quiet.entry(rate.clone())).or_insert_with(|| BareBuckets::new(whole));
        self.subjects.change(now, (rate, buckets), |buckets| {
            buckets.set_whole(now, whole);
            buckets.inherit(now, inherited);
        });
        if buckets.due.is_none() {
            state.quiet.remove(rate);
        }
        served
    }
}
