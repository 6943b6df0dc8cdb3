//! Reports the progress of an incoming snapshot to the status endpoint, the metrics and the log.
//!
//! A snapshot of millions of accounts takes minutes, and the node serves nothing until it is
//! installed. Operators need to see that it is advancing.

use crate::raft::consensus::Transfer;
use std::time::{Duration, Instant};
use tokio::sync::watch;

/// Between two lines about one snapshot.
const EVERY: Duration = Duration::from_secs(5);

/// Tracks one incoming snapshot. The transfer counts as running until this is dropped.
pub(super) struct IncomingSnapshot<'a> {
    began: Instant,
    told: Instant,
    bytes: u64,
    shown: &'a watch::Sender<Transfer>,
}

impl<'a> IncomingSnapshot<'a> {
    /// One of so many bytes begins.
    pub(super) fn begin(now: Instant, bytes: u64, shown: &'a watch::Sender<Transfer>) -> Self {
        let mut progress = Self {
            began: now,
            told: now,
            bytes,
            shown,
        };
        progress.at(now, 0);
        progress
    }

    /// Records the bytes received so far. Returns the percentage if it is time to log it.
    pub(super) fn at(&mut self, now: Instant, received: u64) -> Option<u64> {
        // Replace all fields, because an abandoned transfer may end only after the next one has
        // started.
        self.shown.send_replace(Transfer {
            received,
            bytes: self.bytes,
            is_under_way: true,
        });
        if now.duration_since(self.told) < EVERY {
            return None;
        }
        self.told = now;
        received.saturating_mul(100).checked_div(self.bytes)
    }

    /// Answers how long it has taken.
    pub(super) fn end(self, now: Instant) -> Duration {
        now.duration_since(self.began)
    }
}

impl Drop for IncomingSnapshot<'_> {
    fn drop(&mut self) {
        self.shown.send_modify(|shown| shown.is_under_way = false);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn it_is_told_every_few_seconds_and_not_for_every_piece() {
        let (began, shown) = (Instant::now(), watch::Sender::default());
        let mut progress = IncomingSnapshot::begin(began, 2000, &shown);
        let at = |ms| began + Duration::from_millis(ms);
        assert_eq!(progress.at(at(4999), 900), None);
        assert_eq!(progress.at(at(5000), 1000), Some(50));
        assert_eq!(progress.at(at(9999), 1990), None);
        assert_eq!(progress.at(at(10_000), 2000), Some(100));
        assert_eq!(progress.end(at(10_000)), Duration::from_secs(10));
    }

    #[test]
    fn every_piece_shows_and_one_that_breaks_off_is_no_longer_under_way() {
        let (now, shown) = (Instant::now(), watch::Sender::default());
        let of_2000 = |received, is_under_way| Transfer {
            received,
            bytes: 2000,
            is_under_way,
        };
        let mut progress = IncomingSnapshot::begin(now, 2000, &shown);
        assert_eq!(*shown.borrow(), of_2000(0, true));
        progress.at(now, 900);
        assert_eq!(*shown.borrow(), of_2000(900, true));
        drop(progress);
        assert_eq!(*shown.borrow(), of_2000(900, false));
    }
}
