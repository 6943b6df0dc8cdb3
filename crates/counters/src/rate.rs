//! [`RateCell`]: this edge's share of one rate, as a bucket that refills over time.
//!
//! The cell stores the point in time at which the bucket is full again, and the share that this
//! point refers to. The arithmetic is in `share.rs`. The caller supplies the time, and the rate's
//! issuer decides the size of the share.

use crate::contacts::{Contacts, Place};
use crate::share::{CellShare, FINE_SPEED, GENERATION, ShareTerms};
use crate::sync::{AtomicU64, Ordering, planted};

/// This edge's share of one rate, in 48 bytes.
///
/// Any thread may take units, and only the driver replaces the share. Times are exact nanoseconds
/// of one monotonic clock that keeps running in suspend. A coarse clock will not do, because its
/// reading can be from before the check began.
///
/// # Invariant
/// While one share is in force, the checks that read the clock between `a` and `b` are admitted for
/// at most `cap + refill · (b − a)` units, rounded down. This holds even if a check stalls for up
/// to three weeks after reading the clock.
#[derive(Debug)]
pub struct RateCell {
    /// When the bucket is full again. The lowest byte counts the shares so far, modulo 128.
    word: AtomicU64,
    /// The lowest bit of `word` selects the share in force. The driver writes only the other one.
    shares: [PackedShare; 2],
    /// The units of admitted checks since the cell was created. Only checks write it, and it never
    /// decreases.
    taken: AtomicU64,
}

/// A share in the form of [`ShareTerms::pack`].
#[derive(Debug)]
struct PackedShare {
    interval: AtomicU64,
    whole: AtomicU64,
}

/// Why a rate cell refused. Nothing was taken.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RateShort {
    /// No share is in force, because none was granted or its contact has expired. This is also
    /// returned if the check stalled for longer than a contact can last. Ask the issuer.
    Void,
    /// The cost is more than the share can ever hold. Ask the issuer.
    Never {
        /// Units that it can hold at once.
        cap: u64,
    },
    /// The units will be there after `wait_ns`, unless another check takes them.
    Wait {
        /// Nanoseconds from the reading of the check; at least 1.
        wait_ns: u64,
    },
}

/// A snapshot of a rate cell.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RateReading {
    /// Whole units that a check could have taken.
    pub level: u64,
    /// The most units that the share can hold, or 0 if there is no share.
    pub cap: u64,
    /// The share's contact, or `None` if there is no share.
    pub contact: Option<Place>,
}

/// Units that a check holds after [`RateCell::try_take`].
#[derive(Clone, Copy, Debug)]
#[must_use = "the units are out of the cell: commit them or put them back"]
pub struct InHand {
    cost: u64,
    now_ns: u64,
    generation: u64,
}

/// A change of the cell's word that a check has computed but not applied yet.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Move {
    from: u64,
    to: u64,
}

impl RateCell {
    /// Creates a cell without a share, which refuses every check.
    #[must_use]
    pub fn new() -> Self {
        let [interval, whole] = ShareTerms::VOID.pack();
        let slot = || PackedShare {
            interval: AtomicU64::new(interval),
            whole: AtomicU64::new(whole),
        };
        Self {
            word: AtomicU64::new(0),
            shares: [slot(), slot()],
            taken: AtomicU64::new(0),
        }
    }

    /// Replaces the share. Only the driver may call this.
    ///
    /// The bucket keeps its units, up to the new cap, and gains `brings` units that the issuer took
    /// from the rate's central bucket. No check is admitted under the old share after this returns.
    /// Returns the whole units above the new cap, which were removed in the same atomic step. A
    /// share whose contact has expired is void.
    ///
    /// * `clock`: reads the exact time. It is called after each load of the cell, so no check that
    ///   has changed the cell has seen a later time.
    pub fn replace(
        &self,
        contacts: &Contacts,
        clock: impl Fn() -> u64,
        share: &CellShare,
        brings: u64,
    ) -> u64 {
        let granted = ShareTerms::of(share);
        let (mut word, former) = self.look();
        let generation = word.wrapping_add(1) & GENERATION;
        loop {
            let now_ns = clock();
            let is_valid = contacts.is_valid(share.contact, now_ns);
            let terms = if is_valid { granted } else { ShareTerms::VOID };
            let surrendered = former.level(word, now_ns).saturating_sub(share.cap);
            let point = terms.carry_over(&former, word, now_ns, brings);
            let next = point | generation;
            planted!(ShareAfterWord, {
                self.word.store(next, Ordering::Release);
                self.slot(generation).write(&terms);
                return surrendered;
            });
            planted!(GenerationKept, {
                self.slot(word).write(&terms);
                return surrendered;
            });
            self.slot(generation).write(&terms);
            planted!(ReplaceByStore, {
                self.word.store(next, Ordering::Release);
                return surrendered;
            });
            match self.exchange(word, next) {
                Ok(()) => return surrendered,
                Err(now) => word = now,
            }
        }
    }

    /// Removes the share, so that nothing more is admitted. Only the driver may call this.
    pub fn void(&self) {
        // ORDERING: Relaxed, because only the driver changes the generation.
        let word = self.word.load(Ordering::Relaxed);
        planted!(GenerationKept, {
            self.slot(word).write(&ShareTerms::VOID);
            return;
        });
        let generation = word.wrapping_add(1) & GENERATION;
        self.slot(generation).write(&ShareTerms::VOID);
        // ORDERING: Release, as in `exchange`; loom_rate::place_given_away.
        self.word.swap(generation, Ordering::Release);
    }

    /// Takes `cost` units, which the caller must pass to either [`commit`](Self::commit) or
    /// [`put_back`](Self::put_back). A cost of 0 always succeeds. Most callers want
    /// [`take_limits`](crate::take_limits).
    ///
    /// * `now_ns`: the time, read after the check began.
    ///
    /// # Errors
    /// Returns [`RateShort`] if the share has too few units, or if there is none.
    #[inline]
    pub fn try_take(
        &self,
        contacts: &Contacts,
        now_ns: u64,
        cost: u64,
    ) -> Result<InHand, RateShort> {
        let mut planned = self.plan(contacts, now_ns, cost)?;
        while !self.make(planned) {
            planned = self.plan(contacts, now_ns, cost)?;
        }
        Ok(planned.in_hand(now_ns, cost))
    }

    /// Works out what taking `cost` would do to the word, and takes nothing.
    #[inline]
    pub(crate) fn plan(
        &self,
        contacts: &Contacts,
        now_ns: u64,
        cost: u64,
    ) -> Result<Move, RateShort> {
        // ORDERING: Acquire, paired with the Release in `exchange`, so that the share which this
        // word selects is seen completely (loom_rate::take_and_replace).
        let from = self.word.load(Ordering::Acquire);
        let [interval, whole] = self.slot(from).read();
        let now = now_ns.wrapping_mul(FINE_SPEED);
        let ahead = from.wrapping_sub(now);
        // The word wraps around, so half its range counts as future and half as past. This is
        // coarser than `ShareTerms::missing`, and never admits more.
        let missing = if ahead.cast_signed() < 0 {
            from & GENERATION
        } else {
            ahead
        };
        let units = cost.cast_signed().checked_mul(interval.cast_signed());
        if let Some(units) = units
            && contacts.is_valid(Place::in_low_bits(whole), now_ns)
            && cost.cast_signed() > 0
            && missing + units.cast_unsigned() <= whole
        {
            let to = missing + units.cast_unsigned();
            return Ok(Move {
                from,
                to: to.wrapping_add(now),
            });
        }
        self.plan_closely(contacts, now_ns, cost)
    }

    /// The slow path of [`plan`](Self::plan). It handles every resolution, and verifies a refusal,
    /// because the share may have been replaced while it was being read.
    #[cold]
    fn plan_closely(&self, contacts: &Contacts, now_ns: u64, cost: u64) -> Result<Move, RateShort> {
        let (from, terms) = self.look();
        if cost == 0 {
            return Ok(Move { from, to: from });
        }
        if terms.cap() == 0 || !contacts.is_valid_now(terms.contact, now_ns) {
            return Err(RateShort::Void);
        }
        match terms.take(from, now_ns, cost) {
            Ok(to) => Ok(Move { from, to }),
            Err(Some(wait_ns)) => Err(RateShort::Wait { wait_ns }),
            Err(None) => Err(RateShort::Never { cap: terms.cap() }),
        }
    }

    /// Applies a planned move. Returns `false` if the cell has changed since it was planned.
    #[inline]
    pub(crate) fn make(&self, planned: Move) -> bool {
        planted!(RateTakeByStore, {
            self.word.store(planned.to, Ordering::Release);
            return true;
        });
        self.exchange(planned.from, planned.to).is_ok()
    }

    /// Counts the units that a check holds as taken, because it was admitted.
    #[inline]
    pub fn commit(&self, in_hand: InHand) {
        self.count(in_hand.cost);
    }

    #[inline]
    pub(crate) fn count(&self, units: u64) {
        // ORDERING: Relaxed. The addition is atomic, and no reader relates it to `word`.
        self.taken.fetch_add(units, Ordering::Relaxed);
    }

    /// Returns the units of a check that another limit refused, minus what the share has refilled
    /// since. Other checks may already have used that refill, so returning it would count it twice.
    /// For the same reason, nothing is returned to a share that has been replaced.
    ///
    /// * `clock`: reads the exact time, as in [`replace`](Self::replace).
    #[cold]
    pub fn put_back(&self, in_hand: InHand, clock: impl Fn() -> u64) {
        planted!(PutBackByOldClock, {
            let now_ns = clock();
            let word = self.word.load(Ordering::Acquire);
            let units = self.left_of(in_hand, word, now_ns);
            self.word.fetch_sub(units, Ordering::Release);
            return;
        });
        // ORDERING: Acquire, and the clock is read afterwards. No check that has moved the point so
        // far can then have read a later time (loom_rate::put_back_after_a_refill).
        let mut word = self.word.load(Ordering::Acquire);
        loop {
            let units = self.left_of(in_hand, word, clock());
            match self.exchange(word, word.wrapping_sub(units)) {
                Ok(()) => return,
                Err(now) => word = now,
            }
        }
    }

    /// The time by which the point of `word` moves back when these units return at `now_ns`.
    fn left_of(&self, in_hand: InHand, word: u64, now_ns: u64) -> u64 {
        let terms = ShareTerms::unpack(self.slot(word).read());
        let units = terms.time_of(in_hand.cost);
        planted!(PutBackToAnyShare, { return units });
        if word & GENERATION != in_hand.generation {
            return 0;
        }
        planted!(PutBackRefilled, { return units });
        let refilled = now_ns
            .saturating_sub(in_hand.now_ns)
            .saturating_mul(terms.speed());
        units.saturating_sub(refilled)
    }

    /// What the cell holds at `now_ns`.
    #[must_use]
    pub fn read(&self, now_ns: u64) -> RateReading {
        let (word, terms) = self.look();
        RateReading {
            level: terms.level(word, now_ns),
            cap: terms.cap(),
            contact: (terms.cap() > 0).then_some(terms.contact),
        }
    }

    /// The units of admitted checks since the cell was created. This never decreases.
    #[inline]
    #[must_use]
    pub fn taken(&self) -> u64 {
        // ORDERING: Relaxed: a single atomic that is only added to never falls for one reader.
        self.taken.load(Ordering::Relaxed)
    }

    /// Reads the word together with the share that it refers to.
    fn look(&self) -> (u64, ShareTerms) {
        loop {
            let word = self.word.load(Ordering::Acquire);
            let terms = ShareTerms::unpack(self.slot(word).read());
            planted!(LookOnce, { return (word, terms) });
            // ORDERING: Relaxed, after the Acquire in `PackedShare::read`. If that saw a later
            // share, this sees that the word has changed (loom_rate::no_false_refusal).
            let after = self.word.load(Ordering::Relaxed);
            if (word ^ after) & GENERATION == 0 {
                return (word, terms);
            }
        }
    }

    /// The share that `word` selects.
    #[inline]
    fn slot(&self, word: u64) -> &PackedShare {
        &self.shares[usize::from(word & 1 == 1)]
    }

    /// Tries one compare-and-swap of the word. The error is its current value.
    #[inline]
    fn exchange(&self, seen: u64, wanted: u64) -> Result<(), u64> {
        // ORDERING: Release for the next reader (see `plan`), and Acquire for a retry.
        self.word
            .compare_exchange_weak(seen, wanted, Ordering::Release, Ordering::Acquire)
            .map(|_| ())
    }
}

impl PackedShare {
    /// Reads the share. The result may be torn if the driver is writing it.
    #[inline]
    fn read(&self) -> [u64; 2] {
        // ORDERING: Acquire, paired with `write`. A thread that sees part of a later share also
        // sees that the word has changed, and so detects the torn read.
        [
            self.interval.load(Ordering::Acquire),
            self.whole.load(Ordering::Acquire),
        ]
    }

    /// Writes the share. Only the driver may call this.
    fn write(&self, terms: &ShareTerms) {
        let [interval, whole] = terms.pack();
        // ORDERING: Release, see `read`.
        self.interval.store(interval, Ordering::Release);
        self.whole.store(whole, Ordering::Release);
    }
}

impl Move {
    #[inline]
    pub(crate) fn in_hand(self, now_ns: u64, cost: u64) -> InHand {
        InHand {
            cost,
            now_ns,
            generation: self.to & GENERATION,
        }
    }
}

impl Default for RateCell {
    fn default() -> Self {
        Self::new()
    }
}
