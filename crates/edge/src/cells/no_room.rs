//! [`NoRoomMark`]: an issuer's word that it has no memory left for the subject of an account.

use std::sync::atomic::{AtomicU64, Ordering};
use tollgate_core::base::time::Mono;

/// How long checks rely on that word before they ask again.
const HOLDS_MS: u64 = 1000;

/// Until when the word holds, in ms, or 0 if it was never given. Only the driver writes it.
#[derive(Debug, Default)]
pub(crate) struct NoRoomMark(AtomicU64);

impl NoRoomMark {
    pub(crate) fn set(&self, now: Mono) {
        self.0.store(now.plus_ms(HOLDS_MS).0, Ordering::Relaxed);
    }

    pub(crate) fn clear(&self) {
        self.0.store(0, Ordering::Relaxed);
    }

    pub(crate) fn holds(&self, now: Mono) -> bool {
        now.0 < self.0.load(Ordering::Relaxed)
    }

    /// True if the word was given and not cleared, however long ago.
    pub(crate) fn is_set(&self) -> bool {
        self.holds(Mono(0))
    }
}
