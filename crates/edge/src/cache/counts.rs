//! Counts checks by reason, and tells the driver when running checks have ended.
//!
//! The counters are striped, so that threads do not share a cache line (see `base/stripes.rs`). A
//! check calls [`Counts::enter`] first and [`Entered::leave`] last, and holds units or adds usage
//! only in between. [`Quiet`] proves that all checks that had entered by some moment have left. The
//! driver can then read a cell for the last time.

use crate::api::Reason;
use crate::base::stripes::{self, SHARED, STRIPES};
use std::marker::PhantomData;
use std::sync::atomic::{AtomicU64, Ordering, compiler_fence, fence};

const REASONS: usize = Reason::ALL.len();

#[repr(align(64))]
struct Stripe {
    entered: AtomicU64,
    /// Indexed by reason. The last counter is for attempts that ended without a decision.
    left: [AtomicU64; REASONS + 1],
}

/// The counters of started and finished checks.
pub(crate) struct Counts {
    stripes: Box<[Stripe; STRIPES]>,
}

/// The number of checks answered since the edge started, by reason.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CheckCounts([u64; REASONS]);

impl CheckCounts {
    /// The number of checks that were answered with this reason.
    #[must_use]
    pub fn of(&self, reason: Reason) -> u64 {
        self.0.get(reason as usize).copied().unwrap_or_default()
    }

    /// Iterates over all reasons with their counts.
    pub fn iter(&self) -> impl Iterator<Item = (Reason, u64)> {
        Reason::ALL.iter().map(|reason| (*reason, self.of(*reason)))
    }
}

/// A running check. It must end on the thread on which it began.
pub(crate) struct Entered<'a> {
    stripe: &'a Stripe,
    /// True if the thread owns the stripe.
    alone: bool,
    same_thread: PhantomData<*const ()>,
}

/// Adds one. Both branches are a Release, paired with the Acquire in `Stripe::is_quiet`.
#[inline]
fn add_one(count: &AtomicU64, alone: bool) {
    if alone {
        // ORDERING: no other thread writes this counter, so no update is lost.
        let next = count.load(Ordering::Relaxed).wrapping_add(1);
        count.store(next, Ordering::Release);
    } else {
        count.fetch_add(1, Ordering::SeqCst);
        // ORDERING: except on x86, a read-modify-write does not order later reads of other
        // locations.
        fence(Ordering::SeqCst);
    }
}

impl Counts {
    pub(crate) fn new() -> Self {
        let stripe = || Stripe {
            entered: AtomicU64::new(0),
            left: std::array::from_fn(|_| AtomicU64::new(0)),
        };
        let stripes: Box<[Stripe]> = std::iter::repeat_with(stripe).take(STRIPES).collect();
        match stripes.try_into() {
            Ok(stripes) => Self { stripes },
            Err(_) => unreachable!("as many were taken"),
        }
    }

    /// Begins a check. The check may read the edge's state only after this call.
    #[inline]
    pub(crate) fn enter(&self) -> Entered<'_> {
        let (stripe, alone) = match stripes::alone() {
            Some(own) => (&self.stripes[own], true),
            None => (&self.stripes[SHARED], false),
        };
        add_one(&stripe.entered, alone);
        // ORDERING: either the check sees the driver's change of state, or the driver sees that the
        // check has entered. This fence orders the compiler. The processor is ordered by the
        // driver's `stripes::fence`, or by the fence in `add_one` on a shared stripe.
        compiler_fence(Ordering::SeqCst);
        Entered {
            stripe,
            alone,
            same_thread: PhantomData,
        }
    }

    /// Finds the stripes that had no running check at some moment during this call.
    pub(crate) fn look(&self) -> Look {
        if !stripes::fence() {
            return Look([false; STRIPES]);
        }
        let mut quiet = [true; STRIPES];
        stripes::used().for_each(|at| quiet[at] = self.stripes[at].is_quiet());
        Look(quiet)
    }

    /// A number that changes whenever a check begins or ends.
    pub(crate) fn activity(&self) -> u64 {
        let counters = stripes::used().map(|at| &self.stripes[at]);
        let counters = counters.flat_map(|stripe| stripe.left.iter().chain([&stripe.entered]));
        // ORDERING: Acquire, paired with the Release in `add_one`, so a counted check's usage is seen.
        let counts = counters.map(|count| count.load(Ordering::Acquire));
        counts.fold(0, u64::wrapping_add)
    }

    pub(crate) fn totals(&self) -> CheckCounts {
        CheckCounts(std::array::from_fn(|reason| {
            let of = |stripe: &Stripe| stripe.left[reason].load(Ordering::Relaxed);
            stripes::used()
                .map(|at| of(&self.stripes[at]))
                .fold(0, u64::wrapping_add)
        }))
    }
}

impl Entered<'_> {
    /// Ends the check, which must hold no more units. A thread that sees this also sees its usage.
    #[inline]
    pub(crate) fn leave(self, reason: Reason) {
        add_one(&self.stripe.left[reason as usize], self.alone);
        std::mem::forget(self);
    }

    /// Ends an attempt that reached no decision.
    pub(crate) fn leave_undecided(self) {
        drop(self);
    }
}

impl Drop for Entered<'_> {
    /// This also runs for a check that panics. Otherwise its stripe would never be quiet again.
    fn drop(&mut self) {
        add_one(&self.stripe.left[REASONS], self.alone);
    }
}

impl Stripe {
    /// Whether no check was running on this stripe at some moment within this call.
    fn is_quiet(&self) -> bool {
        // ORDERING: `left` is read first. As left(then) ≤ entered(then) ≤ entered(now), equality
        // means that no check was running between the two reads.
        let left = self.left.iter().map(|count| count.load(Ordering::Acquire));
        let left = left.fold(0, u64::wrapping_add);
        left == self.entered.load(Ordering::SeqCst)
    }
}

/// Which stripes were quiet during one call of [`Counts::look`].
pub(crate) struct Look([bool; STRIPES]);

/// Tracks whether all checks that were running at its creation have ended. Create it after the
/// change that later checks must see.
pub(crate) struct Quiet {
    seen: [bool; STRIPES],
}

impl Default for Quiet {
    fn default() -> Self {
        Self {
            seen: [false; STRIPES],
        }
    }
}

impl Quiet {
    /// Adds a look that began after this was created. Returns `true` once every stripe has been
    /// quiet.
    pub(crate) fn is_reached(&mut self, look: &Look) -> bool {
        for (seen, quiet) in self.seen.iter_mut().zip(look.0) {
            *seen |= quiet;
        }
        self.seen.iter().all(|seen| *seen)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn quiet_waits_for_the_checks_that_ran_and_for_no_others() {
        let counts = Counts::new();
        let running = counts.enter();
        let mut quiet = Quiet::default();
        assert!(!quiet.is_reached(&counts.look()));
        running.leave(Reason::Ok);
        assert!(quiet.is_reached(&counts.look()));
        let _later = counts.enter();
        assert!(
            quiet.is_reached(&counts.look()),
            "a later check does not matter"
        );
        assert_eq!(counts.totals().of(Reason::Ok), 1);
        assert_eq!(counts.totals().of(Reason::Unavailable), 0);
    }

    #[test]
    fn a_check_that_never_left_keeps_it_waiting_however_many_came_after() {
        let counts = Counts::new();
        let _running = counts.enter();
        let mut quiet = Quiet::default();
        for _ in 0..3 {
            counts.enter().leave(Reason::Ok);
            assert!(!quiet.is_reached(&counts.look()));
        }
    }

    #[test]
    fn a_check_that_panics_has_ended() {
        let counts = Counts::new();
        let panicked = std::panic::catch_unwind(std::panic::AssertUnwindSafe(|| {
            let _running = counts.enter();
            panic!("a bug of a caller's closure");
        }));
        panicked.unwrap_err();
        assert!(Quiet::default().is_reached(&counts.look()));
        assert_eq!(counts.totals().of(Reason::Ok), 0);
    }

    /// The barrier itself is tested in `stripes.rs`, whose loop is fast enough to notice its
    /// absence.
    #[test]
    fn what_checks_did_before_it_is_reached_is_seen_and_later_ones_see_the_change() {
        const ROUNDS: u64 = 20_000;
        let counts = Counts::new();
        // An odd number means that the edge is open.
        let round = AtomicU64::new(0);
        let done = AtomicU64::new(0);
        std::thread::scope(|scope| {
            scope.spawn(|| {
                while round.load(Ordering::Relaxed) < 2 * ROUNDS {
                    let entered = counts.enter();
                    // This is Relaxed on purpose, because the barrier must provide the order.
                    if round.load(Ordering::Relaxed) % 2 == 1 {
                        let next = done.load(Ordering::Relaxed) + 1;
                        done.store(next, Ordering::Relaxed);
                    }
                    entered.leave(Reason::Ok);
                }
            });
            for turn in 0..ROUNDS {
                // Stay open for a varying time, so that the change meets checks at every point.
                round.store(2 * turn + 1, Ordering::Relaxed);
                for _ in 0..turn % 61 {
                    std::hint::spin_loop();
                }
                round.store(2 * turn + 2, Ordering::Relaxed);
                let mut quiet = Quiet::default();
                while !quiet.is_reached(&counts.look()) {
                    std::thread::yield_now();
                }
                let last_word = done.load(Ordering::Relaxed);
                for _ in 0..100 {
                    assert_eq!(done.load(Ordering::Relaxed), last_word);
                }
            }
        });
    }
}
