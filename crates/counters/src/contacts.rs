//! [`Contacts`]: the deadlines at which shares expire unless their issuer confirms them.
//!
//! A contact is the edge's connection with one issuer. There are few contacts and many shares, so a
//! keepalive moves one deadline here and touches no cell. The edge's driver assigns the places in
//! the table.

use crate::sync::{AtomicU64, Ordering, planted};

/// The most contacts in one table.
pub const PLACES: usize = 1 << PLACE_BITS;
const PLACE_BITS: u32 = 6;
/// The longest that a contact is valid without being extended, about 17 s. Endless contacts are
/// exempt.
pub const MAX_TTL_NS: u64 = 1 << 34;
/// The deadline of a contact that never expires, which an edge without a cluster uses.
const ENDLESS_NS: u64 = u64::MAX;

/// An index into [`Contacts`], by which shares and permits refer to their deadline.
///
/// A place may be reused once every share and permit that refers to it was replaced or voided. A
/// check that has already read such a share then fails its compare-and-swap and retries, so no
/// check is admitted under the wrong contact.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Place(u8);

impl Place {
    pub(crate) const FIRST: Self = Self(0);

    /// The place with this number, or `None` unless the number is below [`PLACES`].
    #[must_use]
    pub fn new(number: usize) -> Option<Self> {
        let number = u8::try_from(number).ok()?;
        (usize::from(number) < PLACES).then_some(Self(number))
    }

    /// Its number, below [`PLACES`].
    #[must_use]
    pub fn number(self) -> usize {
        usize::from(self.0)
    }

    /// Reads a place from the lowest bits of `word`, and ignores the other bits.
    #[inline]
    pub(crate) fn in_low_bits(word: u64) -> Self {
        Self(word.to_le_bytes()[0] & ((1 << PLACE_BITS) - 1))
    }
}

/// The deadlines of all contacts, in ns of the clock that checks read.
#[derive(Debug)]
pub struct Contacts {
    /// Only the driver writes these. An unused place is 0.
    ends_ns: [AtomicU64; PLACES],
}

impl Contacts {
    /// Creates a table without any valid contact.
    #[must_use]
    pub fn new() -> Self {
        Self {
            ends_ns: std::array::from_fn(|_| AtomicU64::new(0)),
        }
    }

    /// Extends the contact at `place` to `ttl_ns` after `sent_ns`, unless it already lasts longer.
    /// Only the driver may call this.
    ///
    /// * `sent_ns`: the time just before the answered keepalive was sent. If the sum saturates, the
    ///   contact never expires.
    /// * `ttl_ns`: capped at [`MAX_TTL_NS`].
    pub fn extend(&self, place: Place, sent_ns: u64, ttl_ns: u64) {
        let end_ns = sent_ns.saturating_add(ttl_ns.min(MAX_TTL_NS));
        // ORDERING: Relaxed. The value only grows, and a check that sees the old one refuses what
        // it would have refused a moment ago (loom_rate::expiry_and_extension).
        self.ends_ns[place.number()].fetch_max(end_ns, Ordering::Relaxed);
    }

    /// Resets `place`, because its next contact may expire sooner than the last. Only the driver
    /// may call this, once no cell refers to the place.
    pub fn clear(&self, place: Place) {
        // ORDERING: Relaxed. No cell refers to the place, so no check depends on it.
        self.ends_ns[place.number()].store(0, Ordering::Relaxed);
    }

    /// True if the contact at `place` is valid at `now_ns`.
    #[inline]
    pub(crate) fn is_valid(&self, place: Place, now_ns: u64) -> bool {
        now_ns < self.end_ns(place)
    }

    /// Like [`is_valid`](Self::is_valid), but also requires that `now_ns` was read within the last
    /// [`MAX_TTL_NS`]. A deadline further ahead than that shows that the reading is old.
    pub(crate) fn is_valid_now(&self, place: Place, now_ns: u64) -> bool {
        let end_ns = self.end_ns(place);
        let left_ns = end_ns.checked_sub(now_ns);
        planted!(LateForIdle, { return left_ns.is_some() });
        left_ns
            .is_some_and(|left_ns| 0 < left_ns && (left_ns <= MAX_TTL_NS || end_ns == ENDLESS_NS))
    }

    #[inline]
    fn end_ns(&self, place: Place) -> u64 {
        // ORDERING: Relaxed. After an Acquire load of a rate cell, this sees a deadline at least as
        // new as the checks that changed the cell did (loom_rate::a_late_reading).
        let end_ns = self.ends_ns[place.number()].load(Ordering::Relaxed);
        planted!(EndIncluded, { return end_ns + 1 });
        end_ns
    }
}

impl Default for Contacts {
    fn default() -> Self {
        Self::new()
    }
}
