//! [`Line`] holds the calls that wait at one bucket of the plain rate limiter: for their turn, or until the
//! bucket is refilled.
//!
//! Both need the whole rate in the central bucket, so the allocation recalls its shares while anybody waits.
//! A turn takes its units from that bucket like any ask, which keeps **invariant I4**. A reset adds at most
//! one burst, and a refund at most its units.

use crate::base::ids::{Boot, Units};
use crate::base::time::Mono;
use crate::model::rate::{Bucket, parts_of};
use crate::planted::planted;
use crate::protocol::buckets::BUCKET_REPEAT_MS_MAX;
use std::collections::{BTreeMap, BTreeSet};

/// The most calls that wait at one bucket. Further ones are refused.
pub const LINE_MAX: usize = 10_000;
/// A call that was not repeated for this long has lost its edge, and loses its turn.
const SILENT_MS: u64 = 3 * BUCKET_REPEAT_MS_MAX + 500;
/// A refill is answered after this time even if a share has not come back. The rest follows with that share.
const REFILL_WAIT_MS: u64 = 1000;
/// How soon a line is looked at again while it waits for something other than units.
const POLL_MS: u64 = 50;

/// The boot of an edge and the number of its call.
pub(super) type Caller = (Boot, u64);
/// When a call was made, and a number that orders the calls of one millisecond.
type Place = (Mono, u64);

/// How a call has ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum LineEnd {
    Passed,
    /// Its turn would have come in so many ms.
    Refused(u64),
    Refilled,
}

#[derive(Clone, Copy)]
struct Waiter {
    caller: Caller,
    cost: Units,
    until: Mono,
    heard_at: Mono,
    /// What it adds to [`Line::promised`].
    promised: Units,
}

/// The units that have yet to be put into the bucket.
struct Refill {
    parts: u64,
    is_reset: bool,
    since: Mono,
    callers: BTreeSet<Caller>,
}

/// The calls that wait at one bucket.
#[derive(Default)]
pub(super) struct Line {
    waiters: BTreeMap<Place, Waiter>,
    places: BTreeMap<Caller, Place>,
    /// The waiters of which it is not known yet whether their turn comes in time.
    unjudged: BTreeSet<Place>,
    /// The units of all other waiters.
    promised: Units,
    last_place: u64,
    refill: Option<Refill>,
}

/// What one look at a line has brought.
#[derive(Default)]
pub(super) struct LineResults {
    pub(super) ended: Vec<(Caller, LineEnd)>,
    /// This is set if the bucket has got units back, and is true if that was a reset.
    pub(super) refilled: Option<bool>,
}

impl Line {
    pub(super) fn is_empty(&self) -> bool {
        self.waiters.is_empty() && self.refill.is_none()
    }

    /// The units that waiting calls get before anybody else.
    pub(super) fn claimed(&self) -> Units {
        self.promised
            .max(self.waiters.values().next().map_or(0, |it| it.cost))
    }

    /// Adds a call that was made `waited_ms` ago, or notes its repeat. Returns false if the line is full.
    pub(super) fn join(
        &mut self,
        now: Mono,
        caller: Caller,
        cost: Units,
        (waited_ms, within_ms): (u64, u64),
    ) -> bool {
        if let Some(&place) = self.places.get(&caller)
            && let Some(waiter) = self.waiters.get_mut(&place)
        {
            waiter.heard_at = now;
            // Turns come a little later than computed, because timers do.
            if now > waiter.until {
                self.unjudged.insert(place);
                self.promised = self
                    .promised
                    .saturating_sub(std::mem::take(&mut waiter.promised));
            }
            return true;
        }
        if self.waiters.len() >= LINE_MAX {
            return false;
        }
        self.last_place = self.last_place.wrapping_add(1);
        // The calls that follow their slot to a new issuer keep their order.
        let mut place = (Mono(now.0.saturating_sub(waited_ms)), self.last_place);
        planted!(last_waiter_served_first, {
            place = (Mono(0), !self.last_place);
        });
        let until = now.plus_ms(within_ms.saturating_sub(waited_ms));
        self.waiters.insert(
            place,
            Waiter {
                caller,
                cost,
                until,
                heard_at: now,
                promised: 0,
            },
        );
        self.places.insert(caller, place);
        self.unjudged.insert(place);
        true
    }

    pub(super) fn leave(&mut self, caller: Caller) {
        if let Some(place) = self.places.remove(&caller)
            && let Some(waiter) = self.waiters.remove(&place)
        {
            self.unjudged.remove(&place);
            self.promised = self.promised.saturating_sub(waiter.promised);
        }
    }

    /// Gives `units` back to a bucket with this `burst`, or fills it for `None`. Ignores a repeat.
    pub(super) fn refill(&mut self, now: Mono, caller: Caller, units: Option<Units>, burst: Units) {
        let refill = self.refill.get_or_insert_with(|| Refill {
            parts: 0,
            is_reset: false,
            since: now,
            callers: BTreeSet::new(),
        });
        if refill.callers.len() < LINE_MAX && refill.callers.insert(caller) {
            let parts = refill
                .parts
                .saturating_add(parts_of(units.unwrap_or(burst)));
            refill.parts = parts.min(parts_of(burst));
            refill.is_reset |= units.is_none();
        }
    }

    /// Refills the central bucket `own`, gives the turns that have come, and refuses the calls whose turn
    /// comes too late. It can tell that only if the bucket `is_whole`, so that no edge has a share.
    pub(super) fn serve(&mut self, now: Mono, own: &mut Bucket, is_whole: bool) -> LineResults {
        let mut results = LineResults::default();
        self.put_back(now, own, is_whole, &mut results);
        while let Some(&first) = self.waiters.values().next() {
            if now.since_ms(first.heard_at) < SILENT_MS {
                if !own.take(now, first.cost) {
                    break;
                }
                results.ended.push((first.caller, LineEnd::Passed));
            }
            self.leave(first.caller);
        }
        while is_whole
            && let Some(&place) = self.unjudged.first()
            && let Some(&waiter) = self.waiters.get(&place)
        {
            let behind = self.waiters.range(place..);
            let ahead = behind.fold(self.promised, |sum, (_, it)| {
                sum.saturating_sub(it.promised)
            });
            let wait_ms = own.ms_until(now, ahead.saturating_add(waiter.cost));
            match wait_ms
                .filter(|_| waiter.cost <= own.cap())
                .unwrap_or(u64::MAX)
            {
                wait_ms if now.plus_ms(wait_ms) <= waiter.until => {
                    self.unjudged.remove(&place);
                    self.waiters.insert(
                        place,
                        Waiter {
                            promised: waiter.cost,
                            ..waiter
                        },
                    );
                    self.promised = self.promised.saturating_add(waiter.cost);
                }
                wait_ms => {
                    self.leave(waiter.caller);
                    results
                        .ended
                        .push((waiter.caller, LineEnd::Refused(wait_ms)));
                }
            }
        }
        results
    }

    fn put_back(&mut self, now: Mono, own: &mut Bucket, is_whole: bool, results: &mut LineResults) {
        let Some(refill) = &mut self.refill else {
            return;
        };
        let fitting = refill
            .parts
            .min(parts_of(own.cap()).saturating_sub(own.parts(now)));
        own.put_parts(now, fitting);
        refill.parts = refill.parts.saturating_sub(fitting);
        let mut is_done = is_whole || refill.parts == 0;
        planted!(reset_without_the_shares, {
            is_done = true;
        });
        if is_done || (!refill.callers.is_empty() && now.since_ms(refill.since) >= REFILL_WAIT_MS) {
            let callers = std::mem::take(&mut refill.callers).into_iter();
            results
                .ended
                .extend(callers.map(|it| (it, LineEnd::Refilled)));
            results.refilled = Some(refill.is_reset);
        }
        self.refill.take_if(|_| is_done);
    }

    /// When [`Self::serve`] should next run.
    pub(super) fn next_visit(&self, now: Mono, own: &mut Bucket) -> Option<Mono> {
        let first = self
            .waiters
            .values()
            .next()
            .filter(|it| it.cost <= own.cap() && self.refill.is_none());
        let wait_ms = first
            .and_then(|it| own.ms_until(now, it.cost))
            .filter(|ms| *ms > 0);
        (!self.is_empty()).then(|| now.plus_ms(wait_ms.map_or(POLL_MS, |ms| ms.min(SILENT_MS))))
    }
}
