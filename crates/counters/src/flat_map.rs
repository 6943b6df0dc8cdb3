//! [`FlatMap`]: a hash table with inline values, which checks read while the driver changes it.
//!
//! Inline values save a check one cache miss. Each entry, called a line, is written only once, so
//! readers need no lock and no reference count. A value is replaced by writing a new line and
//! marking the old one as gone. The map never grows or drops removed values. Its owner publishes a
//! [copy](FlatMap::compacted) instead.

use crate::sync::{AtomicU8, OnceLock, Ordering, planted};

/// A keyed hash of 128 bits. The lowest 32 and highest 8 bits of the first word determine its
/// position, so an attacker must not be able to choose them.
pub type FlatKey = [u64; 2];

/// The tag of a line that was never written. A search ends here.
const EMPTY: u8 = 0;
/// The tag of a line whose value was removed or replaced. A search continues past it.
const GONE: u8 = 1;
/// Lines of the smallest map.
const LINES_MIN: usize = 4;

#[repr(align(64))]
struct MapLine<V>(OnceLock<(FlatKey, V)>);

/// A hash table of fixed size. Any thread may look up values, and one thread at a time may change
/// it.
///
/// # Invariant
/// A key that is being replaced is always found, with its old or its new value, and a thread that
/// has seen the new value never sees the old one again. This holds because probing is linear and
/// lines are never reused, so the new line comes after the old one.
pub struct FlatMap<V> {
    /// For each line, [`EMPTY`], [`GONE`] or some bits of its key, so that a search rarely loads a
    /// wrong line. The length is a power of two.
    tags: Box<[AtomicU8]>,
    lines: Box<[MapLine<V>]>,
}

impl<V> FlatMap<V> {
    /// An empty map with [`room`](Self::room) for at least so many insertions.
    #[must_use]
    pub fn with_room(insertions: usize) -> Self {
        let lines = 0..(insertions * 2).next_power_of_two().max(LINES_MIN);
        Self {
            tags: lines.clone().map(|_| AtomicU8::new(EMPTY)).collect(),
            lines: lines.map(|_| MapLine(OnceLock::new())).collect(),
        }
    }

    /// How many insertions, including replacements, the map should take in its lifetime. This is
    /// half its lines, because searches get long beyond that.
    #[must_use]
    pub fn room(&self) -> usize {
        self.lines.len() / 2
    }

    /// Looks up a key without waiting or writing.
    #[inline]
    #[must_use]
    pub fn get(&self, key: FlatKey) -> Option<&V> {
        self.find(key).map(|(_, value)| value)
    }

    #[inline]
    fn find(&self, key: FlatKey) -> Option<(usize, &V)> {
        for at in self.row(key) {
            // ORDERING: Acquire, paired with `set_tag`. A thread that sees that a line is gone also
            // sees the line that replaced it
            // (loom_flat_map::a_key_that_is_replaced_is_always_there).
            let tag = self.tags[at].load(Ordering::Acquire);
            if tag == tag_of(key)
                && let Some((found, value)) = self.lines[at].0.get()
                && (found[0], found[1]) == (key[0], key[1])
            {
                return Some((at, value));
            }
            planted!(SearchEndsAtGone, {
                if tag == GONE {
                    break;
                }
            });
            if tag == EMPTY {
                break;
            }
        }
        None
    }

    /// Sets the value of a key, and returns whether it replaced one. Only the driver may call this.
    ///
    /// # Panics
    /// Panics after twice [`room`](Self::room) insertions, or if two threads change the map at
    /// once.
    pub fn insert(&self, key: FlatKey, value: V) -> bool {
        let former = self.find(key).map(|(at, _)| at);
        planted!(GoneBeforeWritten, {
            self.remove(key);
        });
        let empty = self.row(key).find(|at| self.tag(*at) == EMPTY);
        let at = empty.expect("its owner makes a larger one when half the lines are written");
        let written = self.lines[at].0.set((key, value));
        assert!(written.is_ok(), "one thread at a time changes a map");
        self.set_tag(at, tag_of(key));
        former.inspect(|at| self.set_tag(*at, GONE)).is_some()
    }

    /// Removes a key, and returns whether it was present. The value lives as long as the map. Only
    /// the driver may call this.
    pub fn remove(&self, key: FlatKey) -> bool {
        let found = self.find(key);
        found.inspect(|(at, _)| self.set_tag(*at, GONE)).is_some()
    }

    /// Copies the live values into a map with room for `insertions`, including those values. Only
    /// the driver may call this.
    ///
    /// # Panics
    /// Panics in the same cases as [`insert`](Self::insert).
    #[must_use]
    pub fn compacted(&self, insertions: usize) -> Self
    where
        V: Clone,
    {
        let live = (0..self.lines.len()).filter(|at| self.tag(*at) > GONE);
        let copy = Self::with_room(insertions);
        for (key, value) in live.filter_map(|at| self.lines[at].0.get()) {
            copy.insert(*key, value.clone());
        }
        copy
    }

    /// The indexes of all lines, starting at the key's position.
    #[inline]
    #[allow(
        clippy::cast_possible_truncation,
        reason = "the lowest bits are wanted"
    )]
    fn row(&self, key: FlatKey) -> impl Iterator<Item = usize> + use<V> {
        let (first, lines) = (key[0] as usize, self.tags.len());
        (0..lines).map(move |step| first.wrapping_add(step) & (lines - 1))
    }

    fn tag(&self, at: usize) -> u8 {
        // ORDERING: Relaxed: the driver reads what it wrote.
        self.tags[at].load(Ordering::Relaxed)
    }

    fn set_tag(&self, at: usize, tag: u8) {
        planted!(TagRelaxed, {
            return self.tags[at].store(tag, Ordering::Relaxed);
        });
        // ORDERING: Release, see `find`.
        self.tags[at].store(tag, Ordering::Release);
    }
}

/// The tag of a key, which is always greater than [`GONE`].
#[inline]
fn tag_of(key: FlatKey) -> u8 {
    key[0].to_be_bytes()[0] | (GONE + 1)
}
