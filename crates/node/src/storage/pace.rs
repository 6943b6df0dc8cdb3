//! [`Pace`] makes long work on the store take breaks, in which commits and lookups have the CPU, the
//! disk and the locks to themselves.
//!
//! A lower priority for the thread would not do, because it could be descheduled while it holds a lock.

use super::store::StoreShared;
use std::time::{Duration, Instant};

/// The length of a stretch of work. It takes longer if other threads need the CPU.
const STRETCH: Duration = Duration::from_millis(2);

/// A break is this many times as long as the stretch before it, up to [`BREAK_MAX`].
const BREAK_FACTOR: u32 = 4;
const BREAK_MAX: Duration = Duration::from_millis(40);

/// The store and the start of the current stretch, or `None` for work that takes no breaks.
pub(crate) struct Pace<'a>(Option<(&'a StoreShared, Instant)>);

impl<'a> Pace<'a> {
    pub(crate) fn hurried() -> Self {
        Self(None)
    }

    /// Takes breaks until the store is closed.
    pub(crate) fn background(store: &'a StoreShared) -> Self {
        Self(Some((store, Instant::now())))
    }

    /// Takes a break if one is due. Call this between two steps, without holding a lock.
    pub(crate) fn rest(&mut self) {
        if let Some((store, began)) = &mut self.0
            && began.elapsed() >= STRETCH
            && !store.is_closing()
        {
            std::thread::sleep((began.elapsed() * BREAK_FACTOR).min(BREAK_MAX));
            *began = Instant::now();
        }
    }
}
