//! [`UsageCell`]: the units admitted on one meter.
//!
//! The number only grows. It is used for billing and never for enforcement, which `quota.rs` does.

use crate::sync::{AtomicU64, Ordering, planted};

/// The units admitted on one meter since the cell was created, in 8 bytes.
///
/// A check adds to it once, after [`take_all`](crate::take_all) has admitted it and before it is
/// answered. The driver reports the increase.
#[derive(Debug)]
pub struct UsageCell {
    /// Written by admitted checks only.
    admitted: AtomicU64,
}

impl UsageCell {
    /// A cell that has counted nothing.
    #[must_use]
    pub fn new() -> Self {
        Self {
            admitted: AtomicU64::new(0),
        }
    }

    /// Counts the `units` of an admitted check.
    ///
    /// The count would wrap after 2⁶⁴ units in one boot of an edge. Quotas are far below that, and
    /// a meter without a quota counts requests or bytes.
    #[inline]
    pub fn add(&self, units: u64) {
        planted!(AddByStore, {
            let admitted = self.admitted.load(Ordering::Relaxed);
            self.admitted.store(admitted + units, Ordering::Relaxed);
            return;
        });
        // ORDERING: Relaxed. The addition is atomic, and no reader relates it to another cell,
        // because quotas and meters are reported separately (loom_usage::adds_and_reads).
        let admitted = self.admitted.fetch_add(units, Ordering::Relaxed);
        debug_assert!(admitted.checked_add(units).is_some(), "usage beyond u64");
    }

    /// Units admitted so far.
    #[inline]
    #[must_use]
    pub fn admitted(&self) -> u64 {
        // ORDERING: Relaxed: a single atomic that is only added to never falls for one reader.
        self.admitted.load(Ordering::Relaxed)
    }
}

impl Default for UsageCell {
    fn default() -> Self {
        Self::new()
    }
}
