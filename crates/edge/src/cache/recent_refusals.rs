//! [`RecentRefusals`]: the last refusals of each license, for the people who must explain them.
//!
//! Each license has its own short list, and equal refusals share an entry. A flood therefore pushes out
//! neither other licenses nor the other reasons of its own.

use std::net::IpAddr;
use std::sync::{Mutex, PoisonError};
use tollgate_core::base::digest::hash64;
use tollgate_core::base::recent::RecentMap;
use tollgate_core::base::time::LedgerTime;
use tollgate_core::model::account::Name;
use tollgate_core::protocol::inquiry::{REFUSALS_PER_LICENSE_MAX, RecentRefusal};

/// The licenses are spread over this many locks.
const SHARDS: usize = 32;
/// About this many licenses are remembered, and never more than twice as many.
const LICENSES: usize = 4096;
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

type Shard = Mutex<RecentMap<Name, Vec<RecentRefusal>>>;

/// The refusals of the licenses that were refused last, oldest first.
pub(crate) struct RecentRefusals(Box<[Shard]>);

impl RecentRefusals {
    pub(crate) fn new() -> Self {
        Self(
            (0..SHARDS)
                .map(|_| Mutex::new(RecentMap::new(LICENSES / SHARDS)))
                .collect(),
        )
    }

    fn shard(&self, license: &Name) -> &Shard {
        &self.0[usize::from(hash64(license).to_le_bytes()[0]) % SHARDS]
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
        let runs = licenses.get_or_insert_with(refused.license.clone(), Vec::new);
        let continued = runs.iter().rposition(|run| {
            (&run.key, &*run.reason) == (refused.key, refused.reason)
                && (run.route.as_ref(), run.limit.as_ref()) == (refused.route, refused.limit)
                && refused.time.since_ms(run.last) <= RUN_GAP_MS
        });
        let mut run = match continued {
            Some(at) => runs.remove(at),
            None => RecentRefusal {
                first: refused.time,
                last: refused.time,
                count: 0,
                key: refused.key.clone(),
                route: refused.route.cloned(),
                reason: refused.reason.to_owned(),
                limit: refused.limit.cloned(),
                address: None,
            },
        };
        (run.last, run.address) = (run.last.max(refused.time), refused.address);
        run.count += 1;
        if runs.len() >= REFUSALS_PER_LICENSE_MAX {
            runs.remove(0);
        }
        runs.reserve_exact(1);
        runs.push(run);
    }

    pub(crate) fn of(&self, license: &Name) -> Vec<RecentRefusal> {
        let licenses = self
            .shard(license)
            .lock()
            .unwrap_or_else(PoisonError::into_inner);
        licenses.get(license).cloned().unwrap_or_default()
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
        assert!((LICENSES..=2 * LICENSES).contains(&kept.count()));
    }
}
