//! [`Frequent`] finds the busy subjects among any number of quiet ones, in a table of fixed size.

use super::time::Mono;

/// A subject is busy if it has this many checks within [`WINDOW_MS`].
pub const BUSY_CHECKS: u16 = 8;
const WINDOW_MS: u64 = 1000;
/// The places of the table, at 16 bytes each.
const PLACES: usize = 8192;

#[derive(Clone, Copy, Default)]
struct Place {
    /// The bits of the hash that do not choose the place.
    tag: u32,
    checks: u16,
    since: Mono,
}

/// Counts recent checks by the hash of their subject.
///
/// Subjects that share a place take turns. One that has come twice keeps its place for the window, so a
/// flood of new subjects cannot hide a busy one. A mistake only delays or hastens a share.
#[derive(Default)]
pub struct Frequent(Vec<Place>);

impl Frequent {
    /// Counts a check, and returns true if its subject is busy.
    pub fn note(&mut self, now: Mono, hash: u64) -> bool {
        self.0.resize(PLACES, Place::default());
        let tag = u32::try_from(hash >> 32).unwrap_or_default();
        let index = usize::try_from(hash % PLACES as u64).unwrap_or_default();
        let place = &mut self.0[index];
        if now.since_ms(place.since) >= WINDOW_MS || (place.tag != tag && place.checks <= 1) {
            *place = Place {
                tag,
                checks: 0,
                since: now,
            };
        }
        if place.tag != tag {
            return false;
        }
        place.checks = place.checks.saturating_add(1);
        place.checks >= BUSY_CHECKS
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::digest::hash64;

    #[test]
    fn only_the_busy_subject_is_found_amid_a_flood() {
        let (mut frequent, mut found_at) = (Frequent::default(), None);
        for ms in 0..5000_u64 {
            for stranger in 0..50 {
                assert!(!frequent.note(Mono(ms), hash64(&(ms, stranger))));
            }
            assert!(ms % 200 > 0 || !frequent.note(Mono(ms), hash64("five a second")));
            if ms % 50 == 0 && frequent.note(Mono(ms), hash64("twenty a second")) {
                found_at.get_or_insert(ms);
            }
        }
        assert!(found_at.is_some_and(|ms| ms < 1000), "{found_at:?}");
    }
}
