//! Gives each thread its own stripe of counters, which it can write without atomic
//! read-modify-write instructions, and provides the [`fence`] that makes this safe.
//!
//! A check announces that it is running and then reads the edge's state. The driver changes that
//! state and then reads which checks are running. At least one must see the other, so both need a
//! full barrier between their write and their read. Checks are frequent and the driver reads
//! rarely, so the driver pays for both with membarrier(2) (Linux 4.14), which makes every running
//! thread of the process execute a barrier. If that call is not permitted, or the system is not
//! Linux, all threads share one stripe and use atomic instructions. The counters themselves are in
//! `cache/counts.rs`.

use super::membarrier;
use std::cell::{Cell, OnceCell};
use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

/// The most threads that have their own stripe. Further threads share the last stripe.
const ALONE_MAX: usize = 128;
/// The number of stripes.
pub(crate) const STRIPES: usize = ALONE_MAX + 1;
/// The stripe of all threads that have none of their own.
pub(crate) const SHARED: usize = ALONE_MAX;
/// This thread has not asked for a stripe yet.
const NOT_ASKED: usize = usize::MAX;

static TAKEN: [AtomicBool; ALONE_MAX] = [const { AtomicBool::new(false) }; ALONE_MAX];
/// No stripe from this one up to [`SHARED`] has ever had an owner.
static NEVER_TAKEN: AtomicUsize = AtomicUsize::new(0);

thread_local! {
    static STRIPE: Cell<usize> = const { Cell::new(NOT_ASKED) };
    /// This is separate from `STRIPE`, so that reading `STRIPE` needs no test for a running
    /// destructor.
    static CLAIM: OnceCell<StripeClaim> = const { OnceCell::new() };
}

/// A thread's ownership of a stripe, which lasts until the thread ends.
struct StripeClaim(usize);

impl Drop for StripeClaim {
    fn drop(&mut self) {
        // Checks in later destructors of this thread count on the shared stripe.
        STRIPE.set(SHARED);
        if let Some(taken) = TAKEN.get(self.0) {
            // ORDERING: Release, paired with the Acquire in `ask`, so that the next owner continues
            // from this thread's counts.
            taken.store(false, Ordering::Release);
        }
    }
}

/// The stripe that this thread owns, if any. It is below [`SHARED`].
#[inline]
pub(crate) fn alone() -> Option<usize> {
    let stripe = STRIPE.get();
    if stripe < SHARED {
        return Some(stripe);
    }
    ask_once(stripe)
}

#[cold]
fn ask_once(stripe: usize) -> Option<usize> {
    let stripe = if stripe == NOT_ASKED { ask() } else { stripe };
    (stripe < SHARED).then_some(stripe)
}

fn ask() -> usize {
    let free = |taken: &AtomicBool| {
        taken
            .compare_exchange(false, true, Ordering::Acquire, Ordering::Relaxed)
            .is_ok()
    };
    let found = barriers_work()
        .then(|| TAKEN.iter().position(free))
        .flatten();
    let kept = found.is_some_and(|stripe| {
        let keep = CLAIM.try_with(|claim| claim.set(StripeClaim(stripe)).is_ok());
        // A thread that is ending cannot store the claim, so the stripe is released.
        keep.unwrap_or_else(|_| {
            drop(StripeClaim(stripe));
            false
        })
    });
    let stripe = found.filter(|_| kept).unwrap_or(SHARED);
    if stripe < SHARED {
        // ORDERING: this is written before the thread counts on its stripe, so whoever would see
        // such a count, through `fence` or otherwise, sees this too.
        NEVER_TAKEN.fetch_max(stripe + 1, Ordering::SeqCst);
    }
    STRIPE.set(stripe);
    stripe
}

/// The stripes on which any thread has ever counted.
pub(crate) fn used() -> impl Iterator<Item = usize> + Clone {
    (0..NEVER_TAKEN.load(Ordering::SeqCst)).chain([SHARED])
}

/// True if the kernel supports membarrier(2) for this process.
fn barriers_work() -> bool {
    static REGISTERED: OnceLock<bool> = OnceLock::new();
    *REGISTERED.get_or_init(|| {
        let registered = membarrier::register();
        if let Err(error) = &registered {
            tracing::info!(%error, "membarrier(2) is not available, so each check takes about 10 ns longer");
        }
        registered.is_ok()
    })
}

/// After this call, each check has either seen this thread's earlier changes, or its own earlier
/// writes are visible here. Returns `false` if the system call failed and neither is guaranteed.
#[must_use]
pub(crate) fn fence() -> bool {
    // Without membarrier(2) no thread owns a stripe, and checks execute their own barriers.
    std::sync::atomic::fence(Ordering::SeqCst);
    #[cfg(feature = "simulation")]
    if super::clock::simulated::get().is_some() {
        // A simulated edge has only one thread.
        return true;
    }
    if !barriers_work() {
        return true;
    }
    let passed = membarrier::execute();
    if let Err(error) = &passed {
        tracing::error!(%error, "membarrier(2) failed although it worked before; restart the edge");
    }
    passed.is_ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Spins, so that two processors continue at nearly the same moment, and yields if that takes
    /// long.
    fn wait(until: impl Fn() -> bool) {
        const SPINS: u32 = 2000;
        for spin in 0_u32.. {
            if until() {
                return;
            }
            if spin < SPINS {
                std::hint::spin_loop();
            } else {
                std::thread::yield_now();
            }
        }
    }

    /// This is one test, because all tests of the process share the stripes.
    #[test]
    #[cfg(any(target_os = "linux", target_os = "android"))]
    fn threads_have_stripes_alone_while_there_are_some_and_give_them_back() {
        use std::collections::BTreeSet;
        use std::sync::Barrier;
        assert!(fence());
        for _ in 0..3 {
            const THREADS: usize = ALONE_MAX + 20;
            let all_have = Barrier::new(THREADS);
            let stripes: Vec<Option<usize>> = std::thread::scope(|scope| {
                let ask = || {
                    let stripe = alone();
                    all_have.wait();
                    assert_eq!(stripe, alone());
                    stripe
                };
                let threads: Vec<_> = (0..THREADS).map(|_| scope.spawn(ask)).collect();
                let ended = threads.into_iter().map(|thread| thread.join().unwrap());
                ended.collect()
            });
            let alone: Vec<_> = stripes.iter().flatten().collect();
            let distinct: BTreeSet<_> = alone.iter().collect();
            assert_eq!(distinct.len(), alone.len(), "two threads had one stripe");
            // Other tests' threads have some.
            assert!(alone.len() > ALONE_MAX / 2, "{} had one alone", alone.len());
            assert!(alone.len() <= ALONE_MAX);
        }
    }

    /// Two threads that each write and then look (store buffering): one must see the other. Without
    /// the barrier some of these rounds fail on two x86 processors.
    #[test]
    fn of_a_check_and_a_driver_one_sees_the_other() {
        use std::sync::atomic::{AtomicU64, compiler_fence};
        const ROUNDS: u64 = 30_000;
        #[repr(align(128))]
        struct Apart(AtomicU64);
        let [check, driver, begun, ended] = [(); 4].map(|()| Apart(AtomicU64::new(0)));
        let saw = Apart(AtomicU64::new(0));
        let mut missed = 0;
        std::thread::scope(|scope| {
            scope.spawn(|| {
                for round in 1..=ROUNDS {
                    wait(|| begun.0.load(Ordering::Acquire) >= round);
                    check.0.store(round, Ordering::Relaxed);
                    if barriers_work() {
                        compiler_fence(Ordering::SeqCst);
                    } else {
                        std::sync::atomic::fence(Ordering::SeqCst);
                    }
                    let seen = driver.0.load(Ordering::Relaxed);
                    saw.0.store(seen, Ordering::Relaxed);
                    ended.0.store(round, Ordering::Release);
                }
            });
            for round in 1..=ROUNDS {
                begun.0.store(round, Ordering::Release);
                // Vary the point at which the two threads meet.
                for _ in 0..round % 40 {
                    compiler_fence(Ordering::SeqCst);
                }
                driver.0.store(round, Ordering::Relaxed);
                assert!(fence());
                let seen = check.0.load(Ordering::Relaxed);
                wait(|| ended.0.load(Ordering::Acquire) >= round);
                missed += u64::from(seen < round && saw.0.load(Ordering::Relaxed) < round);
            }
        });
        assert_eq!(missed, 0, "rounds in which neither saw the other");
    }
}
