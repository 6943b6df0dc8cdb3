//! [`Touched`] records which principals checks have looked up, so that the driver can leave the others
//! alone.
//!
//! The principals are divided into *groups* by their hashes, and each group has one bit. A check writes
//! that bit only if it is clear, so a busy key causes one write in each pass of the driver.

use super::counts::{Counts, Quiet};
use crate::principal::credential::Hash;
use std::collections::BTreeSet;
use std::ops::RangeInclusive;
use std::sync::atomic::{AtomicU64, Ordering};

const GROUP_BITS: u32 = 16;
const WORDS: usize = (1 << GROUP_BITS) / 64;

/// The principals whose hashes begin with the same bits.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Group(u64);

impl Group {
    #[inline]
    pub(crate) fn of(hash: Hash) -> Self {
        Self(hash.place >> (u64::BITS - GROUP_BITS))
    }

    /// All hashes of the group.
    pub(crate) fn hashes(self) -> RangeInclusive<Hash> {
        let place = self.0 << (u64::BITS - GROUP_BITS);
        let last = Hash {
            place: place | (u64::MAX >> GROUP_BITS),
            proof: u64::MAX,
        };
        Hash { place, proof: 0 }..=last
    }
}

/// One bit for each group. Checks set it, and the driver clears it.
pub(crate) struct Touched(Box<[AtomicU64; WORDS]>);

impl Default for Touched {
    fn default() -> Self {
        Self(Box::new(std::array::from_fn(|_| AtomicU64::new(0))))
    }
}

impl Touched {
    /// Marks a principal. A check must call this after [`Counts::enter`].
    #[inline]
    pub(crate) fn mark(&self, hash: Hash) {
        let Group(group) = Group::of(hash);
        let word = &self.0[usize::try_from(group / 64).unwrap_or(0) % WORDS];
        // ORDERING: the bit orders nothing. `Marks::take` relies on the order that `Counts` provides.
        if word.load(Ordering::Relaxed) & (1 << (group % 64)) == 0 {
            word.fetch_or(1 << (group % 64), Ordering::Relaxed);
        }
    }

    fn take(&self, groups: &mut BTreeSet<Group>) {
        for (first, word) in (0..).step_by(64).zip(self.0.iter()) {
            if word.load(Ordering::Relaxed) != 0 {
                let bits = word.swap(0, Ordering::SeqCst);
                let set = (0..64).filter(|bit| bits & (1 << bit) != 0);
                groups.extend(set.map(|bit| Group(first + bit)));
            }
        }
    }
}

/// The driver's side of [`Touched`]. A check adds its usage after it has marked its principal, so a
/// group stays here until every check that can have marked it has ended.
#[derive(Default)]
pub(crate) struct TouchedBits {
    /// The groups that wait for `quiet`, and those that were marked after it was created.
    ending: BTreeSet<Group>,
    later: BTreeSet<Group>,
    quiet: Quiet,
}

impl TouchedBits {
    /// The groups whose cells may have changed since the last call. Read the cells afterwards.
    pub(crate) fn take(&mut self, touched: &Touched, counts: &Counts) -> BTreeSet<Group> {
        touched.take(&mut self.later);
        let groups: BTreeSet<Group> = self.ending.union(&self.later).copied().collect();
        if groups.is_empty() {
            return groups;
        }
        let look = counts.look();
        if self.quiet.is_reached(&look) {
            (self.ending, self.quiet) = (std::mem::take(&mut self.later), Quiet::default());
            if self.quiet.is_reached(&look) {
                self.ending.clear();
            }
        }
        groups
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::api::Reason;

    #[test]
    fn a_group_is_reported_until_the_check_that_marked_it_has_ended() {
        let (touched, counts, mut marks) =
            (Touched::default(), Counts::new(), TouchedBits::default());
        let [first, last] = [0, u64::MAX].map(|place| Hash { place, proof: 7 });
        assert!(
            [first, last]
                .iter()
                .all(|hash| Group::of(*hash).hashes().contains(hash))
        );
        let mut take = || Vec::from_iter(marks.take(&touched, &counts));
        let running = counts.enter();
        touched.mark(last);
        assert_eq!(take(), [Group::of(last)]);
        touched.mark(first);
        assert_eq!(take(), [first, last].map(Group::of));
        running.leave(Reason::Ok);
        assert_eq!(take(), [first, last].map(Group::of));
        assert_eq!(take(), []);
    }
}
