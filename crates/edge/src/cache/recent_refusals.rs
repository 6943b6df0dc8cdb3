//! [`RecentRefusals`]: the last refusals of each license, for the people who must explain them.
//!
//! Each license has its own short list, and equal refusals share an entry. A flood therefore pushes out
//! neither other licenses nor the other reasons of its own.

use hashlink::{DefaultHashBuilder, LruCache};
use std::hash::BuildHasher;
use std::net::IpAddr;
use std::sync::{Mutex, PoisonError};
use tollgate_core::base::time::LedgerTime;
use tollgate_core::model::account::Name;
use tollgate_core::protocol::inquiry::{REFUSALS_PER_LICENSE_MAX, RecentRefusal};

/// The licenses are spread over this many locks.
const SHARDS: usize = 32;
/// At most this many licenses are remembered.
const LICENSES: usize = 8192;
/// A refusal joins an equal one that is at most this old.
const RUN_GAP_MS: u64 = 60_000;

/// One refused request.
pub(crate) struct RefusedRequest<'a> {
    pub(crate) time: LedgerTime,
    pub(crate) license: &'a Name,
    pub(crate) key: &'a Name,
    pub(crate) route: Option<&'a Name>,
    pub(crate) reason: &'a str,
    pub(crate) limit: Option<&'a Name>,
    pub(crate) address: Option<IpAddr>,
}

impl RefusedRequest<'_> {
    /// Counts this refusal in the last of `runs`, which is an equal one if that is recent enough.
    fn add_to(&self, runs: &mut Vec<RecentRefusal>) {
        let continued = runs.iter().rposition(|run| {
            (&run.key, &*run.reason) == (self.key, self.reason)
                && (run.route.as_ref(), run.limit.as_ref()) == (self.route, self.limit)
                && self.time.since_ms(run.last) <= RUN_GAP_MS
        });
        if let Some(at) = continued {
            let run = &mut runs[at];
            (run.last, run.address) = (run.last.max(self.time), self.address);
            run.count += 1;
            runs[at..].rotate_left(1);
            return;
        }
        if runs.len() >= REFUSALS_PER_LICENSE_MAX {
            runs.remove(0);
        }
        runs.reserve_exact(1);
        runs.push(self.new_run());
    }

    fn new_run(&self) -> RecentRefusal {
        RecentRefusal {
            first: self.time,
            last: self.time,
            count: 1,
            key: self.key.clone(),
            route: self.route.cloned(),
            reason: self.reason.to_owned(),
            limit: self.limit.cloned(),
            address: self.address,
        }
    }
}

type Shard = Mutex<LruCache<Name, Vec<RecentRefusal>>>;

/// The refusals of the licenses that were refused last, oldest first.
pub(crate) struct RecentRefusals {
    shards: Box<[Shard]>,
    hasher: DefaultHashBuilder,
}

impl RecentRefusals {
    pub(crate) fn new() -> Self {
        Self {
            hasher: DefaultHashBuilder::default(),
            shards: (0..SHARDS)
                .map(|_| Mutex::new(LruCache::new(LICENSES / SHARDS)))
                .collect(),
        }
    }

    fn shard(&self, license: &Name) -> &Shard {
        &self.shards[usize::from(self.hasher.hash_one(license).to_le_bytes()[0]) % SHARDS]
    }

    /// Remembers a refusal. Unless the check `may_wait`, it is left out while another thread has the lock.
    pub(crate) fn add(&self, refused: &RefusedRequest<'_>, may_wait: bool) {
        let shard = self.shard(refused.license);
        let locked = if may_wait {
            shard.lock().ok()
        } else {
            shard.try_lock().ok()
        };
        let Some(mut licenses) = locked else { return };
        if let Some(runs) = licenses.get_mut(refused.license) {
            refused.add_to(runs);
        } else {
            licenses.insert(refused.license.clone(), vec![refused.new_run()]);
        }
    }

    pub(crate) fn of(&self, license: &Name) -> Vec<RecentRefusal> {
        let licenses = self
            .shard(license)
            .lock()
            .unwrap_or_else(PoisonError::into_inner);
        licenses.peek(license).cloned().unwrap_or_default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn refuse(recent: &RecentRefusals, license: &str, reason: &str, ms: u64) {
        let (license, time) = (&Name::new(license).unwrap(), LedgerTime(ms));
        recent.add(
            &RefusedRequest {
                time,
                license,
                key: license,
                route: None,
                reason,
                limit: None,
                address: None,
            },
            true,
        );
    }

    fn counts(recent: &RecentRefusals, license: &str) -> Vec<u64> {
        recent
            .of(&Name::new(license).unwrap())
            .iter()
            .map(|run| run.count)
            .collect()
    }

    #[test]
    fn a_flood_pushes_out_nothing_and_a_pause_begins_a_new_entry() {
        let recent = RecentRefusals::new();
        refuse(&recent, "quiet", "seat_limit", 0);
        refuse(&recent, "loud", "seat_limit", 0);
        (0..10_000).for_each(|ms| refuse(&recent, "loud", "rate_limited", ms));
        refuse(&recent, "loud", "rate_limited", 10_000 + RUN_GAP_MS);
        assert_eq!(counts(&recent, "quiet"), [1]);
        assert_eq!(counts(&recent, "loud"), [1, 10_000, 1]);
    }

    #[test]
    fn the_licenses_and_their_entries_are_bounded() {
        let recent = RecentRefusals::new();
        (0..100).for_each(|run| refuse(&recent, "one", "rate_limited", run * 2 * RUN_GAP_MS));
        assert_eq!(counts(&recent, "one").len(), REFUSALS_PER_LICENSE_MAX);
        let licenses = || (0..5 * LICENSES).map(|number| number.to_string());
        licenses().for_each(|license| refuse(&recent, &license, "rate_limited", 0));
        let kept = licenses().filter(|license| !counts(&recent, license).is_empty());
        assert_eq!(kept.count(), LICENSES);
    }
}
