//! [`PermitCell`]: this edge's share of one concurrency limit.
//!
//! The cell counts how many permits are in use and how many may be. The code that took a permit
//! must release it, even if the share has expired in the meantime.

use crate::contacts::{Contacts, Place};
use crate::sync::{AtomicU64, Ordering, planted};

/// The most permits that one cell can have in use.
pub const MAX_PERMITS: u64 = COUNT;

const COUNT_BITS: u32 = 29;
const COUNT: u64 = (1 << COUNT_BITS) - 1;

/// This edge's permits of one concurrency limit, in 8 bytes.
///
/// Any thread may take and release permits. Only the driver grants them.
#[derive(Debug)]
pub struct PermitCell {
    /// The contact's place, the cap and the permits in use, from the highest bits down. They share
    /// one word so that no check is admitted under an outdated cap.
    word: AtomicU64,
}

/// Why a permit cell refused. Nothing was taken.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PermitShort {
    /// No permits are granted, or their contact has expired. Ask the issuer.
    Void,
    /// Too few permits are free. That changes when some are released or the issuer grants more.
    Busy {
        /// Permits in use.
        in_use: u64,
        /// The most permits that may be in use.
        cap: u64,
    },
}

/// A snapshot of a permit cell.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PermitReading {
    /// The permits that are taken and not yet released, under this or an earlier grant.
    pub in_use: u64,
    /// The most permits that may be in use, or 0 if none are granted.
    pub cap: u64,
    /// The contact under which they were granted, or `None` if the cap is 0.
    pub contact: Option<Place>,
}

impl PermitReading {
    /// The permits in use beyond a lowered cap. The issuer waits for them to be released.
    #[must_use]
    pub fn overrun(&self) -> u64 {
        self.in_use.saturating_sub(self.cap)
    }
}

impl PermitCell {
    /// Creates a cell without permits, which refuses every check.
    #[must_use]
    pub fn new() -> Self {
        Self {
            word: AtomicU64::new(0),
        }
    }

    /// Replaces the cell's grant with `cap` permits under `contact`, and returns how many are in
    /// use. Only the driver may call this.
    ///
    /// Permits in use stay in use and count against the new cap, even if they exceed it. No check
    /// is admitted under the old cap after this returns. The cap is limited to [`MAX_PERMITS`].
    pub fn grant(&self, contact: Place, cap: u64) -> u64 {
        let contact = (contact.number() as u64) << (2 * COUNT_BITS);
        let granted = contact | (cap.min(MAX_PERMITS) << COUNT_BITS);
        // ORDERING: Relaxed, as in `try_take`.
        let mut word = self.word.load(Ordering::Relaxed);
        loop {
            let in_use = word & COUNT;
            planted!(GrantByStore, {
                self.word.store(granted | in_use, Ordering::Relaxed);
                return in_use;
            });
            match self.exchange(word, granted | in_use) {
                Ok(()) => return in_use,
                Err(now) => word = now,
            }
        }
    }

    /// Removes the grant, and returns how many permits are in use. Only the driver may call this.
    pub fn void(&self) -> u64 {
        self.grant(Place::FIRST, 0)
    }

    /// Takes `permits`, which the caller must [`release`](Self::release) exactly once. Taking 0
    /// always succeeds.
    ///
    /// * `now_ns`: the time, as for [`RateCell::try_take`](crate::RateCell::try_take).
    ///
    /// # Errors
    /// Returns [`PermitShort`] if too few are free.
    #[inline]
    pub fn try_take(
        &self,
        contacts: &Contacts,
        now_ns: u64,
        permits: u64,
    ) -> Result<(), PermitShort> {
        // ORDERING: Relaxed. The whole state is in one word, and the exchange succeeds only on the
        // value that was read (loom_permit::take_and_grant).
        let mut word = self.word.load(Ordering::Relaxed);
        loop {
            let is_valid = contacts.is_valid(contact_of(word), now_ns);
            if !is_valid || permits > cap_of(word).saturating_sub(word & COUNT) {
                return refuse(word, is_valid, permits);
            }
            planted!(PermitTakeByStore, {
                self.word.store(word + permits, Ordering::Relaxed);
                return Ok(());
            });
            match self.exchange(word, word + permits) {
                Ok(()) => return Ok(()),
                Err(now) => word = now,
            }
        }
    }

    /// Gives `permits` back, from any thread.
    #[inline]
    pub fn release(&self, permits: u64) {
        planted!(ReleaseByStore, {
            let word = self.word.load(Ordering::Relaxed);
            self.word.store(word - permits, Ordering::Relaxed);
            return;
        });
        // ORDERING: Relaxed, one step; loom_permit::release_and_grant.
        let word = self.word.fetch_sub(permits, Ordering::Relaxed);
        // Otherwise the count would wrap, and the cell would refuse every later check.
        debug_assert!(
            word & COUNT >= permits,
            "permits released that were never taken"
        );
    }

    /// What the cell holds now.
    #[must_use]
    pub fn read(&self) -> PermitReading {
        // ORDERING: Relaxed: one word.
        let word = self.word.load(Ordering::Relaxed);
        let cap = cap_of(word);
        PermitReading {
            in_use: word & COUNT,
            cap,
            contact: (cap > 0).then(|| contact_of(word)),
        }
    }

    /// Tries one compare-and-swap of the word. The error is its current value.
    #[inline]
    fn exchange(&self, seen: u64, wanted: u64) -> Result<(), u64> {
        // ORDERING: Relaxed both ways, see the callers.
        self.word
            .compare_exchange_weak(seen, wanted, Ordering::Relaxed, Ordering::Relaxed)
            .map(|_| ())
    }
}

#[inline]
fn cap_of(word: u64) -> u64 {
    (word >> COUNT_BITS) & COUNT
}

#[inline]
fn contact_of(word: u64) -> Place {
    Place::in_low_bits(word >> (2 * COUNT_BITS))
}

#[cold]
fn refuse(word: u64, is_valid: bool, permits: u64) -> Result<(), PermitShort> {
    let (in_use, cap) = (word & COUNT, cap_of(word));
    match permits {
        0 => Ok(()),
        _ if is_valid && cap > 0 => Err(PermitShort::Busy { in_use, cap }),
        _ => Err(PermitShort::Void),
    }
}

impl Default for PermitCell {
    fn default() -> Self {
        Self::new()
    }
}
