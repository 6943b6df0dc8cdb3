//! [`EdgeShare`] tracks one edge's share of one account, and the edge's demand.
//!
//! A share counts against the limit until the edge acknowledges the next one or reports that it
//! holds nothing. A share that was sent but not acknowledged counts as well, and so do permits in
//! use beyond the share. Silence alone never frees anything: [`super::contacts`] decides when that
//! is safe.

use super::asks::RETRY_MS;
use crate::base::ids::{ContactNo, Rev, Units};
use crate::base::time::Mono;
use crate::model::account::AccountId;
use crate::model::rate::{Bucket, Rate};
use crate::model::share::{SHARE_IDLE_MS, SUBJECT_IDLE_MS, Share};
use crate::planted::planted;
use crate::protocol::estimates::EstimateAsk;
use crate::protocol::message::{DemandLine, ShareLine};
use std::ops::Range;

/// An unacknowledged share is sent again after this long.
const REPEAT_MS: u64 = 500;

/// A share grows by at least a quarter of what it lacks, to avoid many tiny increases.
const GROWTH_PART: u64 = 4;

/// How long an edge keeps a permit that other edges are waiting for.
const TURN_MS: u64 = 1000;

/// An edge that has not mentioned an account for this long is assumed to have no demand for it.
const QUIET_MS: u64 = 60_000;

/// Such an edge keeps its share for this long if no other edge needs it. An edge returns an unused
/// share sooner by itself, unless it is of an earlier release or the message is lost.
const KEPT_MS: u64 = 2 * SHARE_IDLE_MS;
/// A share is ample if it has this many times the edge's demand, and room for as many of its batches.
const AMPLE_TIMES: u64 = 4;

/// A share as it was sent to the edge.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct SentShare {
    pub(super) rev: Rev,
    pub(super) share: Share,
    pub(super) brings: Units,
    pub(super) used_up: bool,
}

impl SentShare {
    pub(super) fn line(self, account: &AccountId) -> ShareLine {
        ShareLine {
            account: account.clone(),
            rev: self.rev,
            share: self.share,
            brings: self.brings,
            used_up: self.used_up,
        }
    }
}

/// What one edge holds and wants of one account.
#[derive(Clone, Debug, Default)]
pub(super) struct EdgeShare {
    /// The contact that its shares are bound to.
    pub(super) contact: ContactNo,
    /// The last share that was acknowledged or adopted.
    held: SentShare,
    /// True if `held` went with the answer to a lookup, and the edge has not mentioned it since.
    is_presumed: bool,
    /// The permits in use beyond `held`, as last reported, and when the edge was last asked.
    beyond: Units,
    beyond_at: Mono,
    /// The next share, which is not acknowledged yet, and when it was last sent.
    told: Option<(SentShare, Mono)>,
    /// True if the contact has provably ended. Its share is freed as soon as the epoch allows.
    over: bool,
    demand: u64,
    /// True if the edge's checks have been refused for several seconds.
    pub(super) pressed: bool,
    /// True if asking the issuer does not work for the edge, so that it needs a share.
    pub(super) needs_share: bool,
    /// The largest single check.
    pub(super) cost: Units,
    /// The units that the edge's checks want at once.
    pub(super) batch: Units,
    heard_at: Mono,
    /// The time in which the central bucket has been too small for the edge's asks.
    shortage: Option<Range<Mono>>,
    /// The edge's position in the order of service, or 0 if it was never served, and the time.
    served: u64,
    served_at: Mono,
    /// The target that the share is moving towards.
    pub(super) aim: Option<Share>,
    /// What the share of a rate holds if the edge has used nothing since it last told its level.
    /// It serves only for estimates.
    level: Option<Bucket>,
}

impl EdgeShare {
    /// The units that `line` returns to the central bucket. Call this before [`Self::hear`]. Only
    /// a return or the first acknowledgement of a share has units, and at most as many as the capacity it
    /// frees. That capacity counted as the edge's until now, so the units cannot be anywhere else.
    pub(super) fn surrendered(&self, line: &DemandLine) -> Units {
        let acknowledged = self.told.filter(|(told, _)| told.rev == line.rev);
        let room = if line.is_return() && line.rev == self.held.rev {
            let next = self.told.map_or(Share::NONE, |(told, _)| told.share);
            self.held.share.less(next).cap
        } else {
            acknowledged.map_or(0, |(told, _)| self.held.share.less(told.share).cap)
        };
        planted!(cap_comes_back_full, {
            return room;
        });
        planted!(surrender_of_a_share_taken_twice, {
            return line.surrendered;
        });
        line.surrendered.min(room)
    }

    /// Frees everything that an edge holds, because it shuts down and accepts no further share.
    /// Returns the units that come back: those of its cell, and those of a share that never reached
    /// it. A repeated farewell finds no share, and returns nothing.
    pub(super) fn leave(&mut self, line: &DemandLine) -> Units {
        let told = self.told.map(|(told, _)| told);
        let has_told = told.is_some_and(|told| told.rev == line.rev);
        let room = match has_told {
            true => self.counted().cap,
            false if self.held.rev == line.rev => self.held.share.cap,
            false => 0,
        };
        let unseen = told.filter(|told| told.rev > line.rev);
        let units = line.surrendered.min(room);
        (self.held.share, self.beyond) = (Share::NONE, 0);
        (self.told, self.aim, self.over) = (None, None, false);
        units.saturating_add(unseen.map_or(0, |told| told.brings))
    }

    /// Updates the row from the edge's report.
    pub(super) fn hear(&mut self, now: Mono, line: &DemandLine, cost: Units) {
        self.heard_at = now;
        self.demand = line.demand;
        self.pressed = line.pressed;
        self.needs_share = line.needs_share;
        self.cost = cost;
        self.batch = line.batch;
        if line.void {
            if self.held.rev <= line.rev {
                (self.held.share, self.beyond) = (Share::NONE, 0);
            }
            self.told = self.told.filter(|(told, _)| told.rev > line.rev);
            if self.over && !self.holds() {
                // As in [`Self::end`], a share sent under an ended contact is never acknowledged.
                (self.over, self.told) = (false, None);
            }
        } else if let Some((told, _)) = self.told
            && told.rev == line.rev
        {
            // Permits that outlived an earlier contact were not granted here. They are this edge's
            // overrun, and must not reduce the shares of others.
            let most = self.counted().cap.saturating_sub(told.share.cap);
            (self.beyond, self.beyond_at) = (line.beyond.min(most), now);
            let units = self.estimated_units(now);
            self.held = told;
            self.set_level(now, units);
            self.told = None;
        } else if self.held.rev == line.rev {
            self.beyond = self.beyond.min(line.beyond);
        }
    }

    /// Records how many units the edge has in its share of a rate. Returns `false`, and records
    /// nothing, while that share is being replaced.
    pub(super) fn hear_level(&mut self, now: Mono, ask: &EstimateAsk) -> bool {
        let is_settled = self.told.is_none();
        if is_settled && ask.share == self.held.rev {
            self.set_level(now, ask.units);
        }
        is_settled
    }

    fn set_level(&mut self, now: Mono, units: Units) {
        let Share { refill, cap } = self.held.share;
        let level = self.level.insert(Bucket::empty(now, refill, cap));
        level.put(now, units);
    }

    /// Estimates the units in the edge's share of a rate, with those that are on their way to it.
    pub(super) fn estimated_units(&mut self, now: Mono) -> Units {
        let units = self.level.as_mut().map_or(0, |level| level.units(now));
        let coming = self.told.map_or(0, |(told, _)| told.brings);
        units.min(self.held.share.cap).saturating_add(coming)
    }

    /// Records an ask, which also shows that the edge is not silent.
    pub(super) fn note_ask(&mut self, now: Mono, cost: Units) {
        self.heard_at = now;
        self.cost = self.cost.max(cost);
    }

    /// Records that the central bucket cannot serve an ask of the edge, and returns for how many ms
    /// that has been so. A pause longer than any refusal is cached ends the shortage.
    pub(super) fn note_shortage(&mut self, now: Mono) -> u64 {
        let lasts = |it: &Range<Mono>| now.since_ms(it.end) <= RETRY_MS;
        let since = (self.shortage.take().filter(lasts)).map_or(now, |it| it.start);
        self.shortage = Some(since..now);
        now.since_ms(since)
    }

    /// Records that the edge was served, at position `place` in the order of service.
    pub(super) fn serve(&mut self, now: Mono, place: u64) {
        self.served = place;
        self.served_at = now;
    }

    /// The edge's position in the order of service.
    pub(super) fn served(&self) -> u64 {
        self.served
    }

    /// The edge's priority for a permit, lowest first. An edge that holds one keeps it for its
    /// turn. After that it comes behind all that wait, and the longest holder comes last.
    pub(super) fn turn(&self, now: Mono) -> u64 {
        if !self.holds() {
            self.served
        } else if now.since_ms(self.served_at) < TURN_MS {
            0
        } else {
            u64::MAX.saturating_sub(self.served)
        }
    }

    /// Records a first share as held without waiting for an acknowledgement. That is safe because it
    /// replaces no share, so nothing is freed.
    pub(super) fn presume(&mut self, now: Mono, contact: ContactNo, first: SentShare) {
        (self.contact, self.held, self.is_presumed) = (contact, first, true);
        self.set_level(now, first.brings);
    }

    /// Makes a presumed share due to be sent again, if `line` shows that it has not arrived. Call this
    /// before anything else is done with the line.
    pub(super) fn verify(&mut self, line: &DemandLine) {
        let is_missing = std::mem::take(&mut self.is_presumed) && line.rev < self.held.rev;
        if is_missing && self.told.is_none() && self.holds() {
            self.told = Some((std::mem::take(&mut self.held), Mono(0)));
        }
    }

    /// Takes over a share of a former epoch.
    pub(super) fn adopt(&mut self, now: Mono, contact: ContactNo, share: Share) {
        self.contact = contact;
        self.beyond = 0;
        self.held = SentShare {
            share,
            ..SentShare::default()
        };
        self.cost = self.cost.max(1);
        if self.heard_at == Mono(0) {
            // Until the edge reports its demand, assume that it wants what it has.
            self.demand = match share.refill.units_per_hour() {
                0 => share.cap,
                refill => refill,
            };
        }
        self.heard_at = now;
    }

    /// True if the row still holds an adopted share, unchanged, under `contact`.
    pub(super) fn is_adopted(&self, contact: ContactNo) -> bool {
        self.held.rev == Rev(0) && !self.held.share.is_none() && self.contact == contact
    }

    /// The share that counts against the limit.
    pub(super) fn counted(&self) -> Share {
        let held = Share {
            cap: self.held.share.cap.saturating_add(self.beyond),
            ..self.held.share
        };
        planted!(shrink_not_awaited, {
            if let Some((told, _)) = self.told {
                return told.share;
            }
        });
        match self.told {
            Some((told, _)) => held.or(told.share),
            None => held,
        }
    }

    /// True if anything counts against the limit.
    pub(super) fn holds(&self) -> bool {
        !self.counted().is_none()
    }

    /// The last share that was acknowledged or adopted.
    pub(super) fn share(&self) -> Share {
        self.held.share
    }

    /// True if the edge holds a share whose saturation flag differs from `used_up`.
    pub(super) fn is_mistaken(&self, used_up: bool) -> bool {
        !self.held.share.is_none() && self.held.used_up != used_up
    }

    /// When the edge's silence ends its share, or the row if it has none.
    pub(super) fn quiet_at(&self) -> Mono {
        let ms = if self.holds() { KEPT_MS } else { QUIET_MS };
        self.heard_at.plus_ms(ms)
    }

    pub(super) fn is_quiet(&self, now: Mono) -> bool {
        now >= self.quiet_at()
    }

    /// True if this share of a rate is far more than the edge needs.
    pub(super) fn has_ample(&self, now: Mono, share: Share) -> bool {
        let (want, batch) = (self.want(now), self.batch.max(self.cost));
        !self.pressed
            && !self.needs_share
            && share.refill.units_per_hour() / AMPLE_TIMES >= want
            && (want == 0 || share.cap / AMPLE_TIMES >= batch)
    }

    /// The edge's demand plus 10%, or 0 if it is silent.
    pub(super) fn want(&self, now: Mono) -> u64 {
        if now.since_ms(self.heard_at) >= QUIET_MS {
            return 0;
        }
        self.demand.saturating_add(self.demand.div_ceil(10))
    }

    /// True if the row holds a share although its edge is lost or silent.
    pub(super) fn is_gone(&self, now: Mono) -> bool {
        self.over || (self.is_quiet(now) && self.holds())
    }

    /// True if the row can be forgotten.
    pub(super) fn is_idle(&self, now: Mono) -> bool {
        self.is_quiet(now) && !self.holds()
    }

    /// True if the edge of a user or an address holds nothing, and has not asked for a share lately.
    pub(super) fn needs_nothing(&self, now: Mono) -> bool {
        let is_silent = now.since_ms(self.heard_at) >= SUBJECT_IDLE_MS;
        !self.holds() && self.told.is_none() && (self.demand == 0 || is_silent)
    }

    /// True if a change to the share is pending or unfinished.
    pub(super) fn is_moving(&self) -> bool {
        self.told.is_some() || self.aim.is_some() || self.over || self.beyond > 0
    }

    /// The next share on the way to the target, and how much of it comes from `free`. Returns
    /// `None` while the last share is unacknowledged, while the edge may hold one under another
    /// contact, and for increases that are too small. A cap is either zero or large enough for one
    /// check.
    pub(super) fn next_share(
        &mut self,
        contact: ContactNo,
        free: Share,
        used_up: bool,
    ) -> Option<(Share, Share)> {
        let (aim, share) = (self.aim?, self.held.share);
        if self.told.is_some() || (self.holds() && self.contact != contact) {
            return None;
        }
        let is_mistaken = self.is_mistaken(used_up);
        if aim == share && !is_mistaken {
            self.aim = None;
            return None;
        }
        let lacks = aim.less(share);
        // Permits in use beyond the share already count as this edge's.
        let more = Share {
            refill: lacks.refill.min(free.refill),
            cap: lacks.cap.min(free.cap.saturating_add(self.beyond)),
        };
        let taken = Share {
            cap: more.cap.saturating_sub(self.beyond),
            ..more
        };
        let next = Share {
            refill: share.refill.min(aim.refill),
            cap: share.cap.min(aim.cap),
        }
        .plus(more);
        if next.cap < self.cost || (next.refill == Rate::ZERO && aim.refill > Rate::ZERO) {
            return aim.is_none().then_some((Share::NONE, Share::NONE));
        }
        let shrinks = !share.less(aim).is_none();
        let enough = |more: u64, lacks: u64| lacks > 0 && more.saturating_mul(GROWTH_PART) >= lacks;
        // Permits are returned one at a time, and a check is waiting for each.
        let is_permits = aim.refill == Rate::ZERO;
        let grows = enough(more.cap, lacks.cap)
            || (is_permits && more.cap > 0)
            || enough(more.refill.units_per_hour(), lacks.refill.units_per_hour());
        (shrinks || grows || share.is_none() || is_mistaken).then_some((next, taken))
    }

    /// Records that a new share is sent under a live contact.
    pub(super) fn tell(&mut self, now: Mono, contact: ContactNo, told: SentShare) {
        self.contact = contact;
        self.told = Some((told, now));
    }

    /// Returns the share to send again, if a repeat is due.
    pub(super) fn repeat(&mut self, now: Mono) -> Option<SentShare> {
        let Some((told, at)) = self.told.as_mut() else {
            // The report that the extra permits were returned may have been lost.
            let is_time = self.beyond > 0 && now.since_ms(self.beyond_at) >= REPEAT_MS;
            return is_time.then(|| {
                self.beyond_at = now;
                self.held
            });
        };
        (now.since_ms(*at) >= REPEAT_MS).then(|| {
            *at = now;
            *told
        })
    }

    /// Marks the contact as provably ended. Returns true if that leaves a share to free.
    pub(super) fn end(&mut self) -> bool {
        self.over = self.holds();
        if !self.over {
            self.told = None;
        }
        self.over
    }

    /// Frees the share of a contact that has provably ended.
    pub(super) fn release(&mut self) {
        if std::mem::take(&mut self.over) {
            (self.held.share, self.beyond) = (Share::NONE, 0);
            self.told = None;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::model::account::AccountId;

    /// The simulator found this case: a smaller share was sent, the contact ended, and the edge
    /// then reported that it held nothing.
    #[test]
    fn an_edge_that_comes_back_from_a_lost_contact_gets_a_share_again() {
        let one = Share {
            refill: Rate::ZERO,
            cap: 1,
        };
        let mut row = EdgeShare::default();
        row.adopt(Mono(0), ContactNo(1), one);
        let shrunk = SentShare {
            rev: Rev(1),
            ..SentShare::default()
        };
        row.tell(Mono(1), ContactNo(1), shrunk);
        assert!(row.end(), "its permit is still counted");
        let void = DemandLine {
            account: AccountId::parse("live/acme/-/customer/permits/open").unwrap(),
            rev: Rev(0),
            beyond: 0,
            void: true,
            demand: 1,
            cost: 1,
            batch: 1,
            urgent: true,
            pressed: false,
            needs_share: false,
            surrendered: 0,
        };
        row.hear(Mono(2), &void, 1);
        row.aim = Some(one);
        assert_eq!(row.next_share(ContactNo(2), one, false), Some((one, one)));
    }
}
