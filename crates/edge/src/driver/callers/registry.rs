//! [`Registry`]: the driver's record of each principal in the cache: its caller, its reported usage
//! and when it was last used.
//!
//! A principal that leaves the cache is *retired*. Its usage cells are read until every check that
//! could still add to them has ended, so no usage is lost. The cells of accounts belong to the
//! lessee.
//!
//! Subjects, which are the principals of single users and addresses, have their own eviction queue,
//! so that they cannot evict a credential. They are also indexed by credential, so that they can
//! follow its changes. The counters of the plain rate limiter have a third queue, and evict neither.

use super::windows::Prepared;
use crate::cache::counts::{Counts, Quiet};
use crate::cache::touched::Group;
use crate::principal::credential::{Hash, PresentedCredential};
use crate::principal::{Caller, Usage};

use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeBounds;
use std::sync::Arc;
use tollgate_core::base::ids::Units;
use tollgate_core::model::account::Name;
use tollgate_counters::UsageRef;

use tollgate_core::base::time::{LedgerTime, Mono};
use tollgate_core::model::share::SUBJECT_IDLE_MS;
use tollgate_core::model::subject::Named;

/// The most principals that one eviction examines. If all were used recently, the last one is
/// evicted.
const LOOKS_MAX: usize = 64;

/// Where a caller comes from.
#[derive(Clone)]
pub(super) enum Origin {
    /// A node resolved this credential.
    Presented(PresentedCredential),
    /// It is a user or an address of a credential.
    Within {
        /// The hash of the credential.
        of: Hash,
        /// The user and the address.
        named: Named,
        /// True if it was added for a check that cannot wait for its issuer.
        is_hurried: bool,
    },
    /// It is a counter of the plain rate limiter.
    Counter,
}

struct Metered {
    cell: UsageRef,
    /// Units handed to the reporter.
    reported: Units,
}

struct CallerRecord {
    caller: Arc<Caller>,
    origin: Origin,
    meters: Vec<Metered>,
    used_at: Mono,
    /// Its position in its eviction queue. `turn_at` is when it got that position.
    turn: u64,
    turn_at: Mono,
    /// When its windows next need work, or [`LedgerTime::NEVER`] if none ends.
    due: LedgerTime,
    /// Its prepared next windows. Checks count on their usage cells as soon as they begin.
    next: Option<Box<Prepared>>,
}

/// Selects one of the eviction queues.
type Queue = fn(&mut Registry) -> &mut BTreeMap<u64, Hash>;

struct Retired {
    caller: Arc<Caller>,
    meters: Vec<Metered>,

    quiet: Quiet,
}

/// The records of all principals in the cache, with their indexes.
#[derive(Default)]
pub(in crate::driver) struct Registry {
    records: BTreeMap<Hash, CallerRecord>,
    /// The resolved credentials, by customer.
    by_customer: BTreeSet<(Name, Hash)>,
    /// The eviction queue of credentials.
    turns: BTreeMap<u64, Hash>,
    /// The eviction queue of subjects.
    subject_turns: BTreeMap<u64, Hash>,
    /// The eviction queue of counters.
    counter_turns: BTreeMap<u64, Hash>,
    last_turn: u64,
    /// The subjects, by credential.
    within: BTreeSet<(Hash, Hash)>,
    /// The subjects whose credential has changed or was removed.
    to_follow: BTreeSet<Hash>,
    /// The principals, by when their windows next need work.
    agenda: BTreeSet<(LedgerTime, Hash)>,
    retired: Vec<Retired>,
    /// See [`Registry::changes`].
    changes: u64,
    /// The callers that were added, replaced or removed since [`Registry::take_changed`].
    changed: Vec<(Hash, Arc<Caller>)>,
}

impl Registry {
    /// The number of resolved credentials.
    pub(in crate::driver) fn len(&self) -> usize {
        self.turns.len()
    }

    /// A number that changes whenever a principal is added, replaced or removed.
    pub(in crate::driver) fn changes(&self) -> u64 {
        self.changes
    }

    /// Counts a visitor as a change, because its rates stay open until the next full pass.
    pub(super) fn note_visitor(&mut self) {
        self.changes = self.changes.wrapping_add(1);
    }

    /// The callers that were added, replaced or removed since the last call. Checks may have used
    /// their cells under another principal.
    pub(super) fn take_changed(&mut self) -> Vec<(Hash, Arc<Caller>)> {
        std::mem::take(&mut self.changed)
    }

    /// The number of principals.
    pub(in crate::driver) fn principals(&self) -> usize {
        self.records.len()
    }

    /// The callers of one group, with those of their prepared windows.
    pub(in crate::driver) fn callers_of(&self, group: Group) -> impl Iterator<Item = &Caller> {
        self.records.range(group.hashes()).flat_map(|(_, record)| {
            let next = record.next.as_ref().map(|next| &*next.caller);
            next.into_iter().chain([&*record.caller])
        })
    }

    /// Every known caller.
    pub(super) fn callers(&self) -> impl Iterator<Item = &Caller> {
        self.records.values().map(|record| &*record.caller)
    }

    /// The hashes of all principals.
    pub(super) fn hashes(&self) -> impl Iterator<Item = Hash> {
        self.records.keys().copied()
    }

    /// The number of subjects.
    pub(in crate::driver) fn subjects(&self) -> usize {
        self.subject_turns.len()
    }

    /// The number of counters.
    pub(in crate::driver) fn counters(&self) -> usize {
        self.counter_turns.len()
    }

    /// The usage cells that `caller` takes over from the principal that it replaces. A cell counts under
    /// one caller only, so there are none if the terms or the windows differ.
    pub(super) fn meters(&self, hash: Hash, caller: &Caller) -> Vec<UsageRef> {
        let same = self.records.get(&hash).filter(|it| *it.caller == *caller);
        same.iter()
            .flat_map(|it| &it.meters)
            .map(|it| it.cell.clone())
            .collect()
    }

    pub(super) fn presented(&self, hash: Hash) -> Option<&PresentedCredential> {
        match self.origin(hash)? {
            Origin::Presented(presented) => Some(presented),
            Origin::Within { .. } | Origin::Counter => None,
        }
    }

    pub(super) fn origin(&self, hash: Hash) -> Option<&Origin> {
        self.records.get(&hash).map(|record| &record.origin)
    }

    /// Records a principal that was just added to the cache or replaced there.
    pub(super) fn put(
        &mut self,
        now: Mono,
        hash: Hash,
        caller: Arc<Caller>,
        origin: Origin,
        meters: Vec<UsageRef>,
    ) {
        let before = self.take_out(hash);
        self.changed.push((hash, caller.clone()));
        let (turn, turn_at) = match &before {
            Some(before) => (before.turn, before.turn_at),
            None => (self.next_turn(hash, &origin), now),
        };
        let meters = match before {
            Some(before) if before.meters.iter().map(|it| &it.cell).eq(&meters) => before.meters,
            before => {
                before
                    .into_iter()
                    .for_each(|it| self.retire(it.caller, it.meters));
                meters
                    .into_iter()
                    .map(|cell| Metered { cell, reported: 0 })
                    .collect()
            }
        };
        match &origin {
            Origin::Presented(_) => {
                self.by_customer.insert((caller.customer.clone(), hash));
            }
            Origin::Within { of, .. } => {
                self.within.insert((*of, hash));
            }
            Origin::Counter => {}
        }
        self.records.insert(
            hash,
            CallerRecord {
                caller,
                origin,
                meters,
                used_at: now,
                turn,
                turn_at,
                due: LedgerTime::NEVER,
                next: None,
            },
        );
    }

    /// Stores a principal's prepared next windows.
    pub(super) fn set_next(&mut self, hash: Hash, next: Prepared) {
        if let Some(record) = self.records.get_mut(&hash) {
            record.next = Some(Box::new(next));
        }
    }

    /// Removes and returns a principal's prepared next windows.
    pub(super) fn take_next(&mut self, hash: Hash) -> Option<Prepared> {
        let next = self.records.get_mut(&hash)?.next.take()?;
        Some(*next)
    }

    /// Like [`Registry::take_next`], but only if those windows last beyond `time`.
    pub(super) fn take_next_for(&mut self, hash: Hash, time: LedgerTime) -> Option<Prepared> {
        let next = &mut self.records.get_mut(&hash)?.next;
        Some(*next.take_if(|next| time < next.caller.ends_at())?)
    }

    /// A principal's caller, and when it was last used.
    pub(super) fn caller(&self, hash: Hash) -> Option<(&Arc<Caller>, Mono)> {
        let record = self.records.get(&hash)?;
        Some((&record.caller, record.used_at))
    }

    /// Sets when a principal was last used.
    pub(super) fn set_used_at(&mut self, hash: Hash, used_at: Mono) {
        if let Some(record) = self.records.get_mut(&hash) {
            record.used_at = used_at;
        }
    }

    /// Schedules the next work on a principal's windows.
    pub(super) fn set_due(&mut self, hash: Hash, due: LedgerTime) {
        let Some(record) = self.records.get_mut(&hash) else {
            return;
        };
        self.agenda.remove(&(record.due, hash));
        record.due = due;
        if due != LedgerTime::NEVER {
            self.agenda.insert((due, hash));
        }
    }

    /// A principal whose windows need work by `time`.
    pub(super) fn next_due(&self, time: LedgerTime) -> Option<Hash> {
        let (due, hash) = self.agenda.first()?;
        (*due <= time).then_some(*hash)
    }

    /// Retires a principal that was removed from the cache.
    pub(super) fn remove(&mut self, hash: Hash) {
        if let Some(record) = self.take_out(hash) {
            self.queue(&record.origin).remove(&record.turn);
            self.retire(record.caller, record.meters);
            self.follow(hash);
        }
    }

    /// Queues the subjects of a changed or removed credential for an update.
    pub(super) fn follow(&mut self, of: Hash) {
        let theirs = self.within.range((of, Hash::LEAST)..);
        let theirs = theirs.take_while(|(credential, _)| *credential == of);
        self.to_follow.extend(theirs.map(|(_, hash)| *hash));
    }

    /// The next subject that needs an update.
    pub(super) fn next_to_follow(&mut self) -> Option<Hash> {
        self.to_follow.pop_first()
    }

    /// True if some subjects still need an update.
    pub(super) fn is_following(&self) -> bool {
        !self.to_follow.is_empty()
    }

    fn take_out(&mut self, hash: Hash) -> Option<CallerRecord> {
        self.changes = self.changes.wrapping_add(1);
        let mut record = self.records.remove(&hash)?;
        self.changed.push((hash, record.caller.clone()));
        self.agenda.remove(&(record.due, hash));
        if let Some(next) = record.next.take() {
            // The next window may have begun, so checks may have counted there.
            self.changed.push((hash, next.caller.clone()));
            let meters = next.parts.meters.into_iter();
            let metered = |cell| Metered { cell, reported: 0 };
            self.retire(next.caller, meters.map(metered).collect());
        }
        if let Origin::Within { of, .. } = &record.origin {
            self.within.remove(&(*of, hash));
        } else {
            let customer = record.caller.customer.clone();
            self.by_customer.remove(&(customer, hash));
        }
        Some(record)
    }

    fn retire(&mut self, caller: Arc<Caller>, meters: Vec<Metered>) {
        if !meters.is_empty() {
            self.retired.push(Retired {
                caller,
                meters,
                quiet: Quiet::default(),
            });
        }
    }

    /// Chooses a credential to evict.
    pub(super) fn give_way(&mut self, now: Mono) -> Option<Hash> {
        self.unused(now, |registry| &mut registry.turns)
    }

    /// Chooses a subject to evict.
    pub(super) fn subject_to_forget(&mut self, now: Mono) -> Option<Hash> {
        self.unused(now, |registry| &mut registry.subject_turns)
    }

    /// Chooses a counter to evict.
    pub(super) fn counter_to_forget(&mut self, now: Mono) -> Option<Hash> {
        self.unused(now, |registry| &mut registry.counter_turns)
    }

    /// A subject or a counter that was last examined [`SUBJECT_IDLE_MS`] ago.
    pub(super) fn subject_due(&mut self, now: Mono) -> Option<Hash> {
        let due = self.due(now, SUBJECT_IDLE_MS, |registry| &mut registry.subject_turns);
        let due =
            due.or_else(|| self.due(now, SUBJECT_IDLE_MS, |registry| &mut registry.counter_turns));
        due.map(|(hash, _)| hash)
    }

    /// A credential that was last examined `idle_ms` ago, and whether it was used since.
    pub(super) fn principal_due(&mut self, now: Mono, idle_ms: u64) -> Option<(Hash, bool)> {
        self.due(now, idle_ms, |registry| &mut registry.turns)
    }

    fn due(&mut self, now: Mono, idle_ms: u64, queue: Queue) -> Option<(Hash, bool)> {
        let (_, hash) = queue(self).first_key_value()?;
        let hash = *hash;
        let turn_at = self.records.get(&hash)?.turn_at;
        let is_due = now.since_ms(turn_at) >= idle_ms;
        is_due.then(|| self.take_turn(now, queue))?
    }

    /// The first principal in a queue that was not used since it was last examined.
    fn unused(&mut self, now: Mono, queue: Queue) -> Option<Hash> {
        for _ in 1..LOOKS_MAX {
            if let (hash, false) = self.take_turn(now, queue)? {
                return Some(hash);
            }
        }
        Some(self.take_turn(now, queue)?.0)
    }

    /// Moves the first principal of a queue to the end. Returns it, and whether it was used since
    /// it was last examined.
    fn take_turn(&mut self, now: Mono, queue: Queue) -> Option<(Hash, bool)> {
        let (_, hash) = queue(self).pop_first()?;
        self.last_turn += 1;
        let turn = self.last_turn;
        queue(self).insert(turn, hash);
        let callers = self.within.range((hash, Hash::LEAST)..).next();
        let has_callers = callers.is_some_and(|(of, _)| *of == hash);
        let record = self.records.get_mut(&hash)?;
        let is_used = record.used_at > record.turn_at || has_callers;
        (record.turn, record.turn_at) = (turn, now);
        Some((hash, is_used))
    }

    /// Adds a principal to the end of its queue.
    fn next_turn(&mut self, hash: Hash, origin: &Origin) -> u64 {
        self.last_turn += 1;
        let turn = self.last_turn;
        self.queue(origin).insert(turn, hash);
        turn
    }

    fn queue(&mut self, origin: &Origin) -> &mut BTreeMap<u64, Hash> {
        match origin {
            Origin::Presented(_) => &mut self.turns,
            Origin::Within { .. } => &mut self.subject_turns,
            Origin::Counter => &mut self.counter_turns,
        }
    }

    /// The credentials of these customers, or of all customers for `None`.
    pub(super) fn of_customers(&self, customers: Option<&[Name]>) -> Vec<Hash> {
        match customers {
            None => self.turns.values().copied().collect(),
            Some(customers) => customers.iter().flat_map(|c| self.of_customer(c)).collect(),
        }
    }

    fn of_customer<'a>(&'a self, customer: &'a Name) -> impl Iterator<Item = Hash> + 'a {
        let theirs = self.by_customer.range((customer.clone(), Hash::LEAST)..);
        let theirs = theirs.take_while(move |(of, _)| of == customer);
        theirs.map(|(_, hash)| *hash)
    }

    /// Passes the usage since the last call to `add`.
    pub(super) fn collect(&mut self, now: Mono, counts: &Counts, add: impl FnMut(&Caller, &Usage)) {
        self.collect_of([Hash::LEAST..], now, counts, add);
    }

    /// Works like [`Self::collect`], for the retired principals and those in some ranges of hashes.
    pub(super) fn collect_of(
        &mut self,
        ranges: impl IntoIterator<Item = impl RangeBounds<Hash>>,
        now: Mono,
        counts: &Counts,
        mut add: impl FnMut(&Caller, &Usage),
    ) {
        if !self.retired.is_empty() {
            // Test for running checks first, so that the values read afterwards are final.
            let look = counts.look();
            self.retired.retain_mut(|retired| {
                let over = retired.quiet.is_reached(&look);

                grown(&retired.caller, &mut retired.meters, &mut add);
                !over
            });
            if self.retired.is_empty() {
                // Free the capacity, which may be large.
                self.retired = Vec::new();
            }
        }
        for hashes in ranges {
            for (_, record) in self.records.range_mut(hashes) {
                if grown(&record.caller, &mut record.meters, &mut add) {
                    record.used_at = now;
                }
            }
        }
    }
}

/// Passes the usage since the last call to `add`, and returns whether there was any.
fn grown(caller: &Caller, meters: &mut [Metered], add: &mut impl FnMut(&Caller, &Usage)) -> bool {
    let mut has_grown = false;
    for (metered, &kind) in meters.iter_mut().zip(&caller.plan.usages) {
        let admitted = metered.cell.admitted();
        let units = admitted.saturating_sub(metered.reported);
        if units > 0 {
            has_grown = true;
            metered.reported = admitted;
            add(
                caller,
                &Usage {
                    kind,
                    units,
                    ..Usage::default()
                },
            );
        }
    }
    has_grown
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::api::Reason;
    use crate::driver::testing::presented;
    use crate::principal::credential::HashKeys;
    use crate::principal::testing::{OWN, info};
    use crate::principal::{Parts, Plans};

    fn hash(number: usize) -> Hash {
        HashKeys::new((1, 2)).hash(&number.to_string())
    }

    fn put(registry: &mut Registry, hash: Hash, meter: &str) -> Vec<UsageRef> {
        let caller = Plans::default().caller(&info("k1", &[(OWN, meter)]));
        let meters =
            Parts::gather(&caller, &BTreeMap::new(), &registry.meters(hash, &caller)).meters;
        let origin = Origin::Presented(presented(&caller));
        registry.put(Mono(0), hash, caller, origin, meters.clone());
        meters
    }

    fn collected(registry: &mut Registry, counts: &Counts) -> Vec<(String, Units)> {
        let mut lines = Vec::new();
        registry.collect(Mono(0), counts, |caller, usage| {
            let line = caller.item(usage, LedgerTime(0)).usage;
            lines.push((line.meter.to_string(), line.units));
        });
        lines
    }

    #[test]
    fn use_is_collected_once_also_from_what_left_the_view() {
        let (mut registry, counts) = (Registry::default(), Counts::new());
        let meters = put(&mut registry, hash(1), "requests");
        meters[0].add(3);
        assert_eq!(
            collected(&mut registry, &counts),
            [("requests".to_owned(), 3)]
        );
        assert_eq!(collected(&mut registry, &counts), []);
        let running = counts.enter();
        meters[0].add(2);
        registry.remove(hash(1));
        assert_eq!(
            collected(&mut registry, &counts),
            [("requests".to_owned(), 2)]
        );
        meters[0].add(4);
        running.leave(Reason::Ok);
        assert_eq!(
            collected(&mut registry, &counts),
            [("requests".to_owned(), 4)]
        );
        assert!(
            registry.retired.is_empty(),
            "nobody can count on it any more"
        );
    }

    #[test]
    fn a_meter_goes_on_across_a_change_and_one_that_ends_is_read_to_its_end() {
        let (mut registry, counts) = (Registry::default(), Counts::new());
        let before = put(&mut registry, hash(1), "requests");
        before[0].add(1);
        assert_eq!(collected(&mut registry, &counts).len(), 1);
        assert_eq!(put(&mut registry, hash(1), "requests")[0].admitted(), 1);
        assert_eq!(collected(&mut registry, &counts), []);
        put(&mut registry, hash(1), "bytes");
        before[0].add(5);
        assert_eq!(
            collected(&mut registry, &counts),
            [("requests".to_owned(), 5)]
        );
    }

    #[test]
    fn the_one_whose_turn_it_is_gives_way_and_mass_removal_looks_at_no_other() {
        let mut registry = Registry::default();
        for number in 1..=100_000 {
            put(&mut registry, hash(number), "requests");
        }
        // This would take minutes if each removal scanned all records.
        for number in (1..=100_000).rev().filter(|number| number % 4 != 0) {
            registry.remove(hash(number));
        }
        assert_eq!((registry.len(), registry.records.len()), (25_000, 25_000));
        // None was used since it was added, so the first is evicted. A used one gets another turn.
        assert_eq!(registry.give_way(Mono(1)), Some(hash(4)));
        registry.remove(hash(4));
        let meters = registry.meters(hash(8), registry.caller(hash(8)).unwrap().0);
        meters[0].add(1);
        registry.collect(Mono(2), &Counts::new(), |_, _| {});
        assert_eq!(registry.give_way(Mono(3)), Some(hash(12)));
        registry.remove(hash(12));
        // All were used just now, so the last one examined is evicted.
        for record in registry.records.values_mut() {
            record.used_at = Mono(4);
        }
        assert_eq!(registry.give_way(Mono(5)), Some(hash(4 * (LOOKS_MAX + 3))));
        put(&mut registry, hash(16), "bytes");
        assert_eq!((registry.len(), registry.records.len()), (24_998, 24_998));
    }

    #[test]
    fn callers_told_apart_put_out_no_credential_and_follow_theirs() {
        let mut registry = Registry::default();
        put(&mut registry, hash(1), "requests");
        put(&mut registry, hash(2), "requests");
        let mut within = |of, number| {
            let caller = info("k1", &[("live/acme/a/user=anna/calls/open", "requests")]);
            let caller = Plans::default().caller(&caller);
            let named = Named::default();
            let origin = Origin::Within {
                of,
                named,
                is_hurried: false,
            };
            registry.put(Mono(0), hash(number), caller, origin, Vec::new());
        };
        within(hash(1), 10);
        within(hash(1), 11);
        within(hash(2), 12);
        assert_eq!((registry.len(), registry.subjects()), (2, 3));
        assert_eq!(registry.of_customers(None).len(), 2, "nodes know no others");
        assert_eq!(
            registry
                .of_customers(Some(&[Name::new("acme").unwrap()]))
                .len(),
            2
        );
        assert_eq!(registry.subject_to_forget(Mono(1)), Some(hash(10)));
        assert_eq!(registry.subject_due(Mono(SUBJECT_IDLE_MS - 1)), None);
        assert_eq!(registry.subject_due(Mono(SUBJECT_IDLE_MS)), Some(hash(11)));
        registry.remove(hash(1));
        let mut left = [registry.next_to_follow(), registry.next_to_follow()];
        left.sort();
        let mut theirs = [Some(hash(10)), Some(hash(11))];
        theirs.sort();
        assert_eq!(left, theirs);
        assert!(!registry.is_following());
    }
}
