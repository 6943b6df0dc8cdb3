//! [`Pockets`]: units of some cells that threads carry with them, so that they do not wait for each other.
//!
//! A line that several threads write goes from processor to processor, and each step on it waits: beside a second thread
//! a check of the same caller takes three times as long. So each thread takes units of every limit along, as one long
//! check would that has them in its hand, and counts there what it admitted; the driver counts that and brings the rest
//! back again and again. Near the end of what the cells have nothing is carried. Whoever finds too little in a cell brings
//! back and looks again.
//!
//! # Rates
//! A bucket must never be full beside units that were taken out of it. So a rate *lends* units together with the room that
//! they fill: its cell holds so much less until they are back, and a pocket is never filled beyond its part of that room.
//! Room in the cell and in the pockets is the share's cap at any time, and only the cell refills. So what leaves both
//! from `a` to `b` is at most `cap + refill · (b − a)`, as without pockets; for a check with a pocket the moment that
//! it takes counts. A pocket knows when the shares' contacts end, and everything is recalled before a share is replaced or
//! taken away. Who lends, fills or recalls has the slot's [`Lending`]; checks that find it taken go on without.
//!
//! Refuses to say for whom that is worth a kilobyte: the edge's driver does. Permits are not carried: checks take none.

use crate::contacts::{Contacts, Lending};
use crate::limits::{RATES_MAX, TakePermits, TakeRate, take_out};
use crate::shared::{CellRef, RateRef, UsageRef};
use crate::sync::{AtomicU64, Ordering, planted};
use crate::take::{Take, hold_all};
use std::iter::empty;

/// Pockets of one caller; threads beyond that many share them.
pub const POCKETS: usize = if cfg!(loom) { 2 } else { 16 };
/// A pocket is filled with one of so many parts of what a cell has free …
const PARTS: u64 = 2 * POCKETS as u64;
/// … if that is enough for so many checks.
const CHECKS_MIN: u64 = if cfg!(loom) { 1 } else { 64 };
/// Rates lend each pocket one of so many parts: an eighth in all, as what idle threads have is missing elsewhere.
const LENT_PARTS: u64 = 8 * POCKETS as u64;

/// Instead of the room that rates lent: the first check that can is to have them lend. That is once between two passes of
/// the driver, as each time counts as another share in the words of their cells.
const TO_LEND: u64 = u64::MAX;

/// The low half of what a pocket has: units. Above them the tick in which they end.
const UNITS: u64 = u32::MAX as u64;
const END_SHIFT: u32 = u32::BITS;
/// A tick of 67 ms is so many bits of ns: 32 bits of them last for nine years.
const TICK_SHIFT: u32 = 26;
/// The end of units that no rate gave.
const NEVER: u64 = u32::MAX as u64;

/// What one thread carries, or several.
#[derive(Debug)]
#[repr(C, align(64))]
struct Pocket {
    /// Units of every limit, and until when they may be used. In one word: units under a new share never have the end of
    /// the former one.
    carried: AtomicU64,
    /// Units of admitted checks, which every limit and every meter counts. Never falls.
    admitted: AtomicU64,
    /// What those have counted of it. Driver only.
    counted: AtomicU64,
}

#[cfg(not(loom))]
const _: () = assert!(size_of::<Pocket>() == 64);

/// See the module's text.
#[derive(Debug)]
pub struct Pockets {
    /// Each check takes its cost from all of these …
    quotas: Box<[CellRef]>,
    rates: Box<[RateRef]>,
    /// … and counts it on all of these.
    usages: Box<[UsageRef]>,
    pockets: Box<[Pocket]>,
    /// The most units that each may have: with rates, what those lent room for, or [`TO_LEND`]. Changes with [`Lending`]
    /// alone.
    room: AtomicU64,
}

impl Pockets {
    /// Of a caller whose checks take their cost from each of `quotas` and `rates`, which are in the one global order, and
    /// count it on each of `usages`.
    ///
    /// # Panics
    /// Where there are more than [`RATES_MAX`] rates.
    #[must_use]
    pub fn new(quotas: Box<[CellRef]>, rates: Box<[RateRef]>, usages: Box<[UsageRef]>) -> Self {
        assert!(rates.len() <= RATES_MAX, "no check takes from so many");
        let pocket = |_| Pocket {
            carried: AtomicU64::new(0),
            admitted: AtomicU64::new(0),
            counted: AtomicU64::new(0),
        };
        Self {
            room: AtomicU64::new(if rates.is_empty() { UNITS } else { TO_LEND }),
            quotas,
            rates,
            usages,
            pockets: (0..POCKETS).map(pocket).collect(),
        }
    }

    /// Takes `cost` from what `thread` carries and counts it, or changes nothing: then the cells themselves are to be asked.
    ///
    /// * `thread`: any number; threads with different ones mostly write different lines.
    /// * `contacts`: those of all the rates; of nobody else where there are none.
    /// * `clock`: reads the exact time.
    #[inline]
    pub fn take(
        &self,
        thread: usize,
        cost: u64,
        contacts: &Contacts,
        clock: impl Fn() -> u64,
    ) -> bool {
        let pocket = &self.pockets[thread % POCKETS];
        let taken = match pocket.take(cost) {
            None if self.fill(pocket, cost, contacts, &clock) => pocket.take(cost),
            taken => taken,
        };
        let Some(end) = taken else { return false };
        // Read after the units were taken: a check that stalls before it must not use them when they have ended.
        if end != NEVER && clock() >> TICK_SHIFT >= end {
            // What rates gave has ended with their shares.
            self.quotas.iter().for_each(|cell| cell.put_back(cost));
            return false;
        }
        // ORDERING: Release, paired with the Acquire in `settle`.
        pocket.admitted.fetch_add(cost, Ordering::Release);
        true
    }

    /// Counts in the cells what was admitted since the last call, and brings back what is left. Driver only; what it finds
    /// after every check has ended is the last word. Answers how many pockets were in use.
    pub fn settle(&self, contacts: &Contacts, clock: impl Fn() -> u64) -> usize {
        let in_use = self.count();
        let lending = contacts.lending();
        self.recall(&lending, clock);
        if !self.rates.is_empty() {
            self.room.store(TO_LEND, Ordering::Relaxed);
        }
        in_use
    }

    /// Brings back all that is carried, for whoever looks at the cells alone. Any thread may; who finds that another one
    /// changes what is lent leaves it to that one.
    pub fn bring_back(&self, contacts: &Contacts, clock: impl Fn() -> u64) {
        planted!(RecallOutOfTurn, { return self.recall_now(clock) });
        if self.rates.is_empty() {
            self.empty();
        } else if let Some(lending) = contacts.try_lending() {
            self.recall(&lending, clock);
        }
    }

    /// Brings back all that is carried, and the room for it: as if nothing had been lent. To be done before the share of a
    /// rate is replaced or taken away, and [`Lending`] kept until it is.
    pub fn recall(&self, _: &Lending<'_>, clock: impl Fn() -> u64) {
        self.recall_now(clock);
    }

    fn recall_now(&self, clock: impl Fn() -> u64) {
        let units = self.empty();
        let room = self.room.load(Ordering::Relaxed);
        if self.rates.is_empty() || [0, TO_LEND].contains(&room) {
            return;
        }
        self.room.store(0, Ordering::Relaxed);
        let room = room * POCKETS as u64;
        let rates = self.rates.iter();
        rates.for_each(|rate| rate.regain(&clock, room, units));
    }

    /// Counts what was admitted since the last call; answers in how many pockets.
    fn count(&self) -> usize {
        let mut in_use = 0;
        for pocket in &self.pockets {
            // ORDERING: Acquire, paired with `take`: whoever reads these units as used in a cell sees that they
            // left its `free`, as with any other check (loom_pockets::carried_and_settled).
            let admitted = pocket.admitted.load(Ordering::Acquire);
            let units = admitted - pocket.counted.load(Ordering::Relaxed);
            pocket.counted.store(admitted, Ordering::Relaxed);
            planted!(CountedTwice, { pocket.counted.store(0, Ordering::Relaxed) });
            if units > 0 {
                in_use += 1;
                self.quotas.iter().for_each(|cell| cell.commit(units));
                self.rates.iter().for_each(|cell| cell.count(units));
                self.usages.iter().for_each(|usage| usage.add(units));
            }
        }
        in_use
    }

    /// Empties every pocket and gives quotas what was in them; answers how much, for the rates.
    fn empty(&self) -> u64 {
        let units = self.pockets.iter().map(Pocket::empty).sum();
        if units > 0 {
            self.quotas.iter().for_each(|cell| cell.put_back(units));
        }
        units
    }

    /// What the poorest cell has.
    fn least_free(&self, now_ns: u64) -> u64 {
        let quotas = self.quotas.iter().map(|cell| cell.free());
        let rates = self.rates.iter().map(|cell| cell.read(now_ns).level);
        quotas.chain(rates).min().unwrap_or(0)
    }

    /// Has a pocket carry a part of what each cell has free. `false`: there is too little, or others are at it.
    #[cold]
    fn fill(
        &self,
        pocket: &Pocket,
        cost: u64,
        contacts: &Contacts,
        clock: impl Fn() -> u64,
    ) -> bool {
        let least = cost.saturating_mul(CHECKS_MIN);
        let room = self.room.load(Ordering::Relaxed);
        if room < least {
            return false;
        }
        let is_to_lend = room == TO_LEND;
        let part = self.least_free(clock()) / if is_to_lend { LENT_PARTS } else { PARTS };
        if part < least {
            return false;
        }
        let lending = contacts.try_lending();
        planted!(FillOutOfTurn, {
            drop(lending);
            return self.fill_up_to(room, pocket, part, contacts, clock);
        });
        match lending {
            Some(_turn) if self.room.load(Ordering::Relaxed) == room => {
                if is_to_lend {
                    self.lend(part.min(UNITS), contacts, clock)
                } else {
                    self.fill_up_to(room, pocket, part, contacts, clock)
                }
            }
            _ => false,
        }
    }

    /// Has rates lend `part` to each pocket, and fills them all: what is lent is not to be missing.
    fn lend(&self, part: u64, contacts: &Contacts, clock: impl Fn() -> u64) -> bool {
        let all = part * POCKETS as u64;
        let quotas = self.quotas.iter();
        if hold_all(quotas.map(|cell| Take { cell, cost: all })).is_err() {
            return false;
        }
        let lent = self.rates.iter().take_while(|rate| {
            planted!(RoomKept, {
                return rate.try_take(contacts, clock(), all).is_ok();
            });
            rate.lend(&clock, all)
        });
        let lent = lent.count();
        if lent < self.rates.len() {
            let rates = self.rates.iter().take(lent);
            rates.for_each(|rate| rate.regain(&clock, all, all));
            self.quotas.iter().for_each(|cell| cell.put_back(all));
            return false;
        }
        self.room.store(part, Ordering::Relaxed);
        let end = self.end(contacts);
        self.pockets.iter().for_each(|pocket| pocket.put(part, end));
        true
    }

    fn fill_up_to(
        &self,
        room: u64,
        pocket: &Pocket,
        at_most: u64,
        contacts: &Contacts,
        clock: impl Fn() -> u64,
    ) -> bool {
        let part = at_most.min(room.saturating_sub(pocket.units()));
        let taken = take_out::<RATES_MAX, _, _, _>(
            contacts,
            clock(),
            clock,
            self.quotas.iter().map(|cell| Take { cell, cost: part }),
            empty::<TakePermits<'_>>(),
            self.rates.iter().map(|cell| TakeRate { cell, cost: part }),
        );
        if taken.is_ok() {
            pocket.put(part, self.end(contacts));
        }
        taken.is_ok()
    }

    /// The tick in which the first of the rates' shares ends.
    fn end(&self, contacts: &Contacts) -> u64 {
        let ends = self.rates.iter().map(|rate| rate.end_ns(contacts));
        let tick = |end_ns: u64| (end_ns >> TICK_SHIFT).min(NEVER - 1);
        ends.min().map_or(NEVER, tick)
    }
}

impl Drop for Pockets {
    /// Without the rates: they have everything back, or their shares are gone.
    fn drop(&mut self) {
        self.count();
        self.empty();
    }
}

impl Pocket {
    /// Takes units, if there are so many; answers when they end.
    #[inline]
    fn take(&self, cost: u64) -> Option<u64> {
        let mut seen = self.carried.load(Ordering::Relaxed);
        while seen & UNITS >= cost {
            // ORDERING: Acquire, paired with the Release in `put`: who takes these units has seen them leave the cells.
            let taken = self.carried.compare_exchange_weak(
                seen,
                seen - cost,
                Ordering::Acquire,
                Ordering::Relaxed,
            );
            match taken {
                Ok(_) => return Some(seen >> END_SHIFT),
                Err(now) => seen = now,
            }
        }
        None
    }

    /// Adds units; all that it has ends with these. Only with [`Lending`].
    fn put(&self, units: u64, end: u64) {
        // ORDERING: Release, see `take`. The driver would see it without, as `settle` waits for its turn.
        let mut seen = self.carried.load(Ordering::Relaxed);
        loop {
            let next = (end << END_SHIFT) | ((seen & UNITS) + units);
            let put = self.carried.compare_exchange_weak(
                seen,
                next,
                Ordering::Release,
                Ordering::Relaxed,
            );
            match put {
                Ok(_) => return,
                Err(now) => seen = now,
            }
        }
    }

    fn empty(&self) -> u64 {
        planted!(EmptyByStore, {
            let units = self.units();
            self.carried.store(0, Ordering::Relaxed);
            return units;
        });
        // ORDERING: Acquire, as in `take`.
        self.carried.swap(0, Ordering::Acquire) & UNITS
    }

    fn units(&self) -> u64 {
        self.carried.load(Ordering::Relaxed) & UNITS
    }
}
