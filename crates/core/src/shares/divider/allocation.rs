//! [`Allocation`] divides one rate, or one number of permits, between edges.
//!
//! **Invariant I5**: the shares that are granted plus the part that the issuer keeps never exceed
//! the limit.
//!
//! The part that the issuer keeps is its central bucket. When a share grows, the increase comes out
//! of that bucket, along with at most the units that the bucket holds. When a share shrinks, the
//! capacity and the surrendered units return to the bucket only after the edge has acknowledged the
//! smaller share. Over any period, all parts together therefore admit no more than a single bucket
//! would.
//!
//! [`super::targets`] computes how much each edge should have, and [`super::row`] tracks what it
//! has.

mod limiter;

use super::asks::{CentralQueue, RETRY_MS};
use super::bare::Bare;
use super::contacts::EdgeContacts;
use super::line::{Line, LineResults};
use super::mode::{Mode, SATURATED_PER_HOUR_MIN};
use super::refunds::Refunds;
use super::row::{EdgeShare, SentShare};
use super::targets::{self, DemandingEdge};
use super::tick::Tick;
use crate::base::ids::{AskNo, Boot, ContactNo, Rev, Units};
use crate::base::time::Mono;
use crate::ledger::Ledger;
use crate::model::account::AccountId;
use crate::model::rate::{Bucket, Rate, parts_of};
use crate::model::share::{Bound, DIVIDE_MS, Share};
use crate::planted::planted;
use crate::protocol::estimates::EstimateAsk;
use crate::protocol::message::{Ask, AskAnswer, DemandLine};
use std::collections::BTreeMap;

/// While any share is more than this many percent below its target, smaller changes are sent too.
const SHORT_PERCENT: u64 = 15;
/// The smallest change that is sent in that case, in percent. Without it, an edge that joined late
/// would stay below its target permanently.
const BAND_SHORT_PERCENT: u64 = 2;
/// The smallest change that is sent otherwise, in percent.
const BAND_PERCENT: u64 = 20;

/// While less than this percentage of a saturated rate's divided part is granted, every increase is
/// sent, however small.
const GIVEN_PERCENT: u64 = 99;

/// Shares are not recalled for this long after the bucket started empty, because a shortage then
/// does not mean that the shares are badly placed.
const UNRECALLED_MS: u64 = 1000;

/// Shares are not recalled for this long after an ask for a check so cheap that all such checks
/// would need too many round trips.
const CHEAP_MS: u64 = 60_000;

/// The bound of a rate whose limit was removed and may come back.
pub(super) const NO_RATE: Bound = Bound::Rate {
    rate: Rate::ZERO,
    burst: 0,
};

/// The inputs of one visit to an allocation.
pub(super) struct VisitInputs<'a> {
    pub(super) now: Mono,
    pub(super) contacts: &'a EdgeContacts,
    /// True if the issuer may grant: the epoch is open and its view is confirmed.
    pub(super) gives: bool,
    /// True if the epoch may be about to open or to receive handed-over buckets.
    pub(super) is_beginning: bool,
    /// True if the shares of expired contacts may be reassigned.
    pub(super) frees: bool,
    /// The revision of the last share that was sent.
    pub(super) last_rev: &'a mut Rev,
}

/// The results of one visit to an allocation.
#[derive(Default)]
pub(super) struct VisitResults {
    /// The shares to send, with the contact that each is bound to.
    pub(super) told: Vec<(Boot, ContactNo, SentShare)>,
    /// Answers to asks.
    pub(super) answers: Vec<(Boot, AskAnswer)>,
    /// What has happened in the line, if there is one.
    pub(super) line: Option<LineResults>,
    /// The time of the next visit, or `None` if the allocation can be forgotten.
    pub(super) due: Option<Mono>,
}

/// What is known about the level at which a bucket starts its epoch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Start {
    /// Earlier issuers may have granted everything. A limit with refunds may still fill the bucket.
    Unknown,
    /// The level was handed over, or the limit has no refunds.
    Settled,
    /// The bucket was filled, or may have been, so nothing that is handed over may be added.
    Full,
}

/// The shares and the central bucket of one rate or permit account.
pub(super) struct Allocation {
    bound: Bound,
    /// The highest rate that this account has had.
    fastest: Rate,
    /// The central bucket, which holds what is not granted. For permits only its cap matters.
    own: Bucket,
    rows: BTreeMap<Boot, EdgeShare>,
    asks: CentralQueue,
    /// Only a bucket of the plain rate limiter has one, and only while calls wait there.
    line: Option<Box<Line>>,
    pub(super) mode: Mode,
    /// See [`UNRECALLED_MS`].
    empty_until: Mono,
    /// See [`CHEAP_MS`].
    cheap_until: Mono,
    /// When the shares were last recalled.
    recalled_at: Mono,
    tick: Tick,
    divided_at: Option<Mono>,
    /// True if something changed since `divided_at`.
    is_news: bool,
    /// Counts how often an edge was served, which orders edges for fairness.
    served: u64,
    /// True once an edge has stated a demand or a share.
    has_shared: bool,
    /// When the buckets of earlier limits would be full. If the account were forgotten sooner, it
    /// would come back with a second burst.
    full_at: Mono,
    pub(super) start: Start,
    /// The time of this allocation's entry in the timers.
    pub(super) due: Option<Mono>,
}

impl Allocation {
    /// Creates an allocation without shares. Its bucket has been filling from `since`, when its
    /// epoch opened.
    pub(super) fn new(now: Mono, since: Option<Mono>, bound: Bound) -> Self {
        let whole = bound.whole();
        Self {
            bound,
            fastest: whole.refill,
            own: Bucket::empty(since.unwrap_or(now), whole.refill, whole.cap),
            rows: BTreeMap::new(),
            asks: CentralQueue::default(),
            line: None,
            mode: Mode::Shared,
            empty_until: since.unwrap_or(now).plus_ms(UNRECALLED_MS),
            cheap_until: Mono(0),
            recalled_at: Mono(0),
            tick: Tick::default(),
            divided_at: None,
            is_news: false,
            served: 0,
            has_shared: false,
            full_at: Mono(0),
            start: Start::Unknown,
            due: None,
        }
    }

    /// Creates the allocation of a subject that was a bare bucket.
    pub(super) fn from_bare(now: Mono, bound: Bound, bare: Bare) -> Self {
        Self {
            own: bare.bucket(bound.whole()),
            empty_until: now,
            full_at: bare.full_at,
            start: Start::Full,
            ..Self::new(now, None, bound)
        }
    }

    /// Turns a [quiet](Self::is_quiet) rate into a bare bucket, and the grants that may yet be refunded.
    pub(super) fn into_bare(mut self, now: Mono) -> (Bare, Refunds) {
        self.resize_own_bucket(now);
        (Bare::new(now, self.own, self.full_at), self.asks.refunds)
    }

    /// True if no check waits, and no edge holds or wants a share.
    pub(super) fn is_quiet(&self, now: Mono) -> bool {
        self.asks.is_empty()
            && self.line.is_none()
            && self.rows.values().all(|row| row.needs_nothing(now))
    }

    /// Until when an edge waits for [its turn](super::turn), which a bare bucket would forget.
    pub(super) fn turn_until(&self, now: Mono) -> Option<Mono> {
        self.asks.turn.awaited_until(now)
    }

    /// True for a rate whose level may differ from that of an account which was never seen.
    pub(super) fn is_used_rate(&self) -> bool {
        let is_used = self.served > 0 || self.has_shared || self.full_at > Mono(0);
        is_used && matches!(self.bound, Bound::Rate { .. })
    }

    /// True once it is decided at which level the bucket starts its epoch.
    pub(super) fn has_started(&self) -> bool {
        self.start != Start::Unknown
    }

    pub(super) fn has_shared(&self) -> bool {
        self.has_shared
    }

    pub(super) fn whole(&self) -> Share {
        self.bound.whole()
    }

    /// Starts the central bucket, because the epoch has opened. It is empty unless the account is new.
    pub(super) fn open(&mut self, now: Mono) {
        self.is_news = true;
        self.tick.hurry(now);
        self.empty_until = now.plus_ms(UNRECALLED_MS);
        self.own = Bucket::empty(now, Rate::ZERO, 0);
        self.resize_own_bucket(now);
        if self.start == Start::Full {
            self.start_full(now);
        }
    }

    /// Fills the bucket of a limit with refunds if no level was handed over, because its burst may
    /// have been lost in a crash. Call it only after the time for a handover has passed.
    pub(super) fn refund_lost_burst(&mut self, now: Mono, ledger: &Ledger, account: &AccountId) {
        if self.start == Start::Unknown {
            self.start = Start::Settled;
            if ledger.catalog().refunds(account) {
                self.start_full(now);
            }
        }
    }

    /// Fills the central bucket, because the account is new or its limit refunds a lost burst.
    pub(super) fn start_full(&mut self, now: Mono) {
        self.start = Start::Full;
        self.resize_own_bucket(now);
        self.own.put(now, self.own.cap());
        self.empty_until = now;
    }

    /// True for a rate below one unit a second whose bucket did not start full.
    pub(super) fn starts_slowly(&self) -> bool {
        let Bound::Rate { rate, .. } = self.bound else {
            return false;
        };
        let is_slow = (1..SATURATED_PER_HOUR_MIN).contains(&rate.units_per_hour());
        is_slow && self.start != Start::Full
    }

    /// For a rate, returns the level of the central bucket in fractions of a unit, and for how many
    /// milliseconds the account must be [kept](Self::keep_until).
    pub(super) fn bucket(&mut self, now: Mono) -> Option<(u64, u64)> {
        let Bound::Rate { rate, burst } = self.bound else {
            return None;
        };
        // The next issuer may only see a lower limit, and would forget the account too early.
        let (parts, mut whole) = (self.own.parts(now), Bucket::empty(now, rate, burst));
        whole.put_parts(now, parts);
        let fills_ms = whole.ms_until(now, burst).unwrap_or(0);
        Some((parts, fills_ms.max(self.full_at.since_ms(now))))
    }

    /// Prevents the allocation from being forgotten before `at`.
    pub(super) fn keep_until(&mut self, at: Mono) {
        self.full_at = self.full_at.max(at);
    }

    /// The level that a bucket for the whole rate reaches `ms` after being empty, in fractions of a
    /// unit.
    pub(super) fn filled_in(&self, ms: u64) -> u64 {
        let whole = self.bound.whole();
        let mut bucket = Bucket::empty(Mono(0), Rate::ZERO, whole.cap);
        bucket.put_parts(Mono(0), whole.refill.units_per_hour().saturating_mul(ms));
        bucket.parts(Mono(0))
    }

    /// Adds what the previous issuer had left, minus what the whole rate may have refilled in
    /// `late_ms`.
    pub(super) fn inherit(&mut self, now: Mono, parts: u64, late_ms: u64) {
        if self.start == Start::Full {
            return;
        }
        let came = self.fastest.units_per_hour().saturating_mul(late_ms);
        self.own.put_parts(now, parts.saturating_sub(came));
        self.empty_until = now;
    }

    /// Sets the current limit. `None` means that the limit was removed.
    pub(super) fn set_bound(&mut self, now: Mono, bound: Option<Bound>) {
        let bound = bound.unwrap_or(match self.bound {
            Bound::Rate { .. } => NO_RATE,
            Bound::Permits(_) => Bound::Permits(0),
        });
        if bound != self.bound {
            let before = self.bound.whole();
            let mut emptied = Bucket::empty(now, before.refill, before.cap);
            let fills_ms = emptied.ms_until(now, before.cap).unwrap_or(0);
            self.keep_until(now.plus_ms(fills_ms));
            self.bound = bound;
            self.asks.refunds = Refunds::default();
            self.fastest = self.fastest.max(bound.whole().refill);
            if let Mode::Recalled(_) = self.mode {
                self.mode = Mode::Shared;
            }
            self.divided_at = None;
            self.tick.hurry(now);
            self.is_news = true;
            self.resize_own_bucket(now);
        }
    }

    /// Handles an edge's report of its demand and of the share it holds.
    pub(super) fn hear(&mut self, now: Mono, boot: Boot, line: &DemandLine) {
        self.has_shared = true;
        let cost = self.possible(line.cost);
        let row = self.rows.entry(boot).or_default();
        row.verify(line);
        let surrendered = match line.is_farewell() {
            true => row.leave(line),
            false => row.surrendered(line),
        };
        row.hear(now, line, cost);
        if line.urgent {
            self.tick.hurry(now);
        }
        self.is_news = true;
        self.resize_own_bucket(now);
        self.own.put(now, surrendered);
    }

    /// Gives a share of a rate to an edge that has none, for a first check of this cost. Returns `None`
    /// if the rate has no part to spare, in which case the check asks.
    ///
    /// The share is an equal part for every edge in contact, so that the others can get theirs
    /// without a move.
    pub(super) fn give_first(
        &mut self,
        now: Mono,
        contacts: &EdgeContacts,
        (boot, cost): (Boot, Units),
        rev: Rev,
    ) -> Option<SentShare> {
        let (whole, contact) = (self.bound.whole(), contacts.live(now, boot)?);
        let is_content = |(other, row): (&Boot, &EdgeShare)| {
            !row.is_moving()
                && row.has_ample(now, row.counted())
                && (*other != boot || !row.holds())
        };
        if self.mode != Mode::Shared || whole.cap / 2 < cost || !self.rows.iter().all(is_content) {
            return None;
        }
        let free = self.mode.divided(whole.less(self.given()));
        let share = targets::first(self.mode.divided(whole), free, contacts.count(), cost);
        let brings = share.cap.min(self.own.units(now));
        if brings < cost {
            return None;
        }
        self.own.take(now, brings);
        if Mode::are_too_many(whole, cost) {
            self.cheap_until = now.plus_ms(CHEAP_MS);
        }
        let first = SentShare {
            rev,
            share,
            brings,
            used_up: false,
        };
        let row = self.rows.entry(boot).or_default();
        row.note_ask(now, cost);
        row.presume(now, contact, first);
        self.resize_own_bucket(now);
        Some(first)
    }

    /// Queues a check that asks for units. Returns a refusal at once if too many are waiting.
    pub(super) fn ask(&mut self, now: Mono, boot: Boot, ask: &Ask) -> Option<AskAnswer> {
        let possible = self.possible(ask.cost);
        self.rows.entry(boot).or_default().note_ask(now, possible);
        // Edges report only their largest checks, so cheap ones are noticed only when they ask.
        if Mode::are_too_many(self.bound.whole(), ask.cost.max(1)) {
            self.cheap_until = now.plus_ms(CHEAP_MS);
            if let (Mode::Recalled(_), None) = (self.mode, &self.line) {
                (self.mode, self.divided_at) = (Mode::Shared, None);
                self.tick.hurry(now);
            }
        }
        self.asks.push(now, boot, ask)
    }

    /// Refunds a check that the central bucket served but that did not pass. `earlier` has the grants
    /// from before the account was last a bare bucket.
    pub(super) fn take_back(
        &mut self,
        now: Mono,
        ask: (Boot, AskNo),
        earlier: Option<&mut Refunds>,
    ) {
        let rate = self.bound.whole().refill;
        let parts = match (self.asks.refunds.take_back(now, rate, ask), earlier) {
            (0, Some(earlier)) => earlier.take_back(now, rate, ask),
            (parts, _) => parts,
        };
        self.own.put_parts(now, parts);
    }

    /// Estimates what a rate has outside the share of the asking edge, in fractions of a unit.
    /// Returns `None` while units are on their way to or from that share.
    pub(super) fn estimate(&mut self, now: Mono, boot: Boot, ask: &EstimateAsk) -> Option<u64> {
        let whole = self.bound.whole();
        let mut sum = Bucket::empty(now, Rate::ZERO, whole.cap);
        for (other, row) in &mut self.rows {
            if *other != boot {
                sum.put(now, row.estimated_units(now));
            } else if !row.hear_level(now, ask) {
                return None;
            }
        }
        // An edge with a share of a saturated rate does not ask for the central bucket's units.
        if self.mode != Mode::Saturated || !self.rows.get(&boot).is_some_and(EdgeShare::holds) {
            sum.put_parts(now, self.own.parts(now));
        }
        Some(sum.parts(now).saturating_sub(parts_of(self.claimed())))
    }

    /// The cost to size shares for. A check that can never pass counts as 1.
    fn possible(&self, cost: Units) -> Units {
        if cost > self.bound.whole().cap {
            return 1;
        }
        cost.max(1)
    }

    /// Adopts an edge's share from an earlier epoch. Returns true if the share continues under
    /// `contact`, which it does if the epoch is still closed or the share was already adopted.
    pub(super) fn adopt(
        &mut self,
        now: Mono,
        (boot, contact): (Boot, ContactNo),
        share: Share,
        is_open: bool,
    ) -> bool {
        self.has_shared = true;
        let row = self.rows.entry(boot).or_default();
        if !is_open && !row.holds() {
            row.adopt(now, contact, share);
            if let Bound::Permits(_) = self.bound {
                // Adopted permits start a turn like granted ones, so that other edges get theirs
                // next.
                self.served = self.served.saturating_add(1);
                row.serve(now, self.served);
            }
            self.resize_own_bucket(now);
            return true;
        }
        row.is_adopted(contact)
    }

    /// Marks the shares of contacts that have provably ended. Returns true if any of them held
    /// something.
    pub(super) fn end(&mut self, over: &[(Boot, ContactNo)]) -> bool {
        let mut any = false;
        for (boot, contact) in over {
            if let Some(row) = self.rows.get_mut(boot)
                && row.contact <= *contact
            {
                any |= row.end();
            }
        }
        any
    }

    /// Does whatever is due: frees shares, recomputes targets, answers asks and sends shares.
    pub(super) fn visit(&mut self, mut visit: VisitInputs<'_>) -> VisitResults {
        let VisitInputs { now, .. } = visit;
        let mut seen = VisitResults::default();
        // An edge that is lost or silent sends no message that would trigger this.
        self.is_news |= self.rows.values().any(|row| row.is_gone(now));
        if visit.frees {
            self.rows.values_mut().for_each(EdgeShare::release);
        }
        self.rows.retain(|_, row| !row.is_idle(now));
        self.resize_own_bucket(now);
        for (boot, row) in &mut self.rows {
            if visit.contacts.live(now, *boot) == Some(row.contact)
                && let Some(told) = row.repeat(now)
            {
                seen.told.push((*boot, row.contact, told));
            }
        }
        let is_early = visit.is_beginning && matches!(self.bound, Bound::Rate { .. });
        let mut is_undecided = is_early;
        let next;
        seen.line = self.serve_line(now, visit.gives && !visit.is_beginning);
        if visit.gives {
            self.recall(now, visit.contacts);
            // A share that grew now would take capacity from the central bucket without any of the
            // units that are about to be handed over.
            let moves_shares = !is_early && self.tick.take(now);
            let is_old = |at| now.since_ms(at) >= DIVIDE_MS;
            if moves_shares && self.divided_at.is_none_or(is_old) {
                self.aim(now, visit.contacts);
            }
            let comes_back = self.mode.is_undivided() && self.rows.values().any(EdgeShare::holds);
            let is_moving = self.awaits_move(now, visit.contacts);
            let more_comes = comes_back || is_moving || visit.is_beginning;
            is_undecided |= is_moving;
            // An edge that takes longer than this is lost, and its units with it.
            is_undecided |= comes_back && now.since_ms(self.recalled_at) < RETRY_MS;
            (seen.answers, next) = self.asks.serve(
                (now, more_comes),
                (self.bound.whole(), self.claimed()),
                &mut self.own,
                &mut self.rows,
                &mut self.served,
            );
            // Waiting checks come first, because a growing share may take all units of the bucket.
            if moves_shares {
                self.give(&mut visit, &mut seen);
            }
            if self.is_over() {
                // Shares from a higher limit refill faster than the refund formula assumes.
                self.asks.refunds = Refunds::default();
            }
        } else {
            (seen.answers, next) = self.asks.put_off(now);
        }
        if is_undecided {
            // The units may yet be handed over or come back, so a check that timed out here is not refused.
            for (_, answer) in &mut seen.answers {
                answer.retry_ms = answer.retry_ms.map(|_| AskAnswer::ASK_AGAIN);
            }
        }
        seen.due = self.next_visit(now, next);
        seen
    }

    /// Recalls all shares instead of refusing a check whose units may be at another edge, or may
    /// have overflowed a share with room for only one check.
    fn recall(&mut self, now: Mono, contacts: &EdgeContacts) {
        if self.mode != Mode::Shared || now < self.empty_until.max(self.cheap_until) {
            return;
        }
        let whole = self.bound.whole();
        let Some(asker) = self.asks.unserved(now, whole, &mut self.own) else {
            return;
        };
        let may_have = |(boot, row): (&Boot, &EdgeShare)| {
            let is_narrow = row.counted().cap < row.cost.saturating_mul(2);
            (*boot != asker || is_narrow) && row.holds() && contacts.live(now, *boot).is_some()
        };
        if self.rows.iter().any(may_have)
            && !self.rows.values().any(|row| row.needs_share)
            && let Some(cost) = self.rows.values().map(|row| row.cost).min()
            && let Some(recalled) = Mode::recalled(now, whole, cost)
        {
            (self.mode, self.divided_at, self.recalled_at) = (recalled, None, now);
            self.tick.hurry(now);
        }
    }

    /// True if a check that the central bucket cannot serve should wait for a share to move to its edge.
    ///
    /// A fast rate is never recalled. When its load moves to another edge, the central bucket is empty
    /// before that edge has measured its demand, although the units are unused at the first one.
    fn awaits_move(&mut self, now: Mono, contacts: &EdgeContacts) -> bool {
        if self.mode != Mode::Shared || now >= self.cheap_until {
            return false;
        }
        let Some(asker) = self.asks.unserved(now, self.bound.whole(), &mut self.own) else {
            return false;
        };
        let may_have = |(boot, row): (&Boot, &EdgeShare)| {
            *boot != asker && row.holds() && contacts.live(now, *boot).is_some()
        };
        self.rows.iter().any(may_have)
            && (self.rows.get_mut(&asker)).is_some_and(|row| row.note_shortage(now) < RETRY_MS)
    }

    /// The sum of all shares that count against the limit.
    fn given(&self) -> Share {
        let counted = self.rows.values().map(EdgeShare::counted);
        counted.fold(Share::NONE, Share::plus)
    }

    /// True if more is granted than the limit allows, which happens after it was lowered.
    fn is_over(&self) -> bool {
        !self.given().less(self.bound.whole()).is_none()
    }

    /// Sets the rate and cap of the central bucket to the part of the limit that is not granted.
    fn resize_own_bucket(&mut self, now: Mono) {
        let left = self.bound.whole().less(self.given());
        if (self.own.refill(), self.own.cap()) != (left.refill, left.cap) {
            self.own.reshape(now, left.refill, left.cap);
        }
    }

    /// Computes the target share of each edge.
    fn aim(&mut self, now: Mono, contacts: &EdgeContacts) {
        self.divided_at = Some(now);
        self.is_news = false;
        let whole = self.bound.whole();
        // An edge without a live contact cannot be granted anything.
        let asks =
            |boot: &Boot, row: &EdgeShare| row.want(now) > 0 && contacts.live(now, *boot).is_some();
        let asker = |row: &EdgeShare| DemandingEdge {
            want: row.want(now),
            cost: row.cost,
            batch: row.batch.max(row.cost),
            served: row.turn(now),
            pressed: row.pressed,
            needs_share: row.needs_share,
        };
        let asking = self.rows.iter().filter(|(boot, row)| asks(boot, row));
        let askers: Vec<DemandingEdge> = asking.map(|(_, row)| asker(row)).collect();
        let parts = match self.bound {
            Bound::Permits(permits) => targets::of_permits(permits, &askers),
            Bound::Rate { .. } => {
                self.mode = self.mode.next(now, whole, &askers, now < self.cheap_until);
                if self.line.is_some() {
                    self.mode = Mode::Recalled(now.plus_ms(RETRY_MS));
                }
                if self.mode == Mode::Shared && self.keep_ample_shares(now, contacts) {
                    return;
                }
                let divided = self.mode.divided(whole);
                match self.mode {
                    Mode::Remote | Mode::Recalled(_) => Vec::new(),
                    Mode::Shared => targets::of_rate(divided, &askers),
                    Mode::Saturated => targets::of_saturated_rate(divided, &askers),
                }
            }
        };
        let is_over = self.is_over();
        let mut parts = parts.into_iter();
        for (boot, row) in &mut self.rows {
            let part = if asks(boot, row) { parts.next() } else { None };
            // While no edge has demand, existing shares stay until their edges go silent.
            let stays = askers.is_empty() && !row.is_quiet(now) && !is_over && self.line.is_none();
            row.aim = if stays {
                // A share of a saturated rate gives back the part that the issuer normally keeps.
                let refill = self.mode.divided(row.share()).refill;
                row.is_mistaken(false).then_some(Share {
                    refill,
                    ..row.share()
                })
            } else {
                Some(part.unwrap_or_default())
            };
        }
        self.damp(is_over);
    }

    /// Leaves the shares of a rate as they are if each is far more than its edge needs, and offers the
    /// free part to an edge without one. Returns `false`, and changes nothing, if that is not enough.
    ///
    /// Following the demand of a quiet customer would move the shares back and forth with each request.
    fn keep_ample_shares(&mut self, now: Mono, contacts: &EdgeContacts) -> bool {
        let free = self.mode.divided(self.bound.whole().less(self.given()));
        let is_new = |row: &EdgeShare| !row.holds() && row.want(now) > 0;
        let is_content = |(boot, row): (&Boot, &EdgeShare)| match contacts.live(now, *boot) {
            Some(_) if is_new(row) => row.has_ample(now, free),
            Some(contact) if row.holds() => {
                let is_current = row.contact == contact && !row.is_gone(now);
                is_current && !row.is_mistaken(false) && row.has_ample(now, row.counted())
            }
            _ => !row.holds() && !is_new(row),
        };
        let keeps = !self.is_over()
            && self.rows.values().any(EdgeShare::holds)
            && self.rows.values().filter(|row| is_new(row)).count() <= 1
            && self.rows.iter().all(is_content);
        if keeps {
            for row in self.rows.values_mut() {
                row.aim = is_new(row).then_some(free);
            }
        }
        keeps
    }

    /// Drops the targets that differ too little from the current share to be worth a message.
    fn damp(&mut self, is_over: bool) {
        let used_up = self.mode == Mode::Saturated;
        let is_short = |row: &EdgeShare| {
            let aim = row.aim.unwrap_or_default();
            is_below(row.share(), aim, SHORT_PERCENT)
        };
        let is_any_short = self.rows.values().any(is_short);
        let is_permits = matches!(self.bound, Bound::Permits(_));
        // In these cases the issuer keeps no reserve from which a share could grow.
        let is_all_given = is_permits || used_up;
        let band = if is_over || (is_all_given && is_any_short) {
            0
        } else if is_any_short {
            BAND_SHORT_PERCENT
        } else {
            BAND_PERCENT
        };
        // The undivided part of a saturated rate is wasted, because no edge asks for it.
        let divided = self.mode.divided(self.bound.whole());
        let is_wasted = used_up && reached_percent(self.given(), divided) < GIVEN_PERCENT;
        for row in self.rows.values_mut() {
            let share = row.share();
            row.aim = row.aim.filter(|aim| {
                let is_all = aim.is_none() || share.is_none();
                let differs = is_below(share, *aim, band) || is_below(*aim, share, band);
                let saves = is_wasted && aim.refill > share.refill;
                // This includes a first share that is not acknowledged yet.
                let ends = aim.is_none() && row.holds();
                ends || row.is_mistaken(used_up) || (*aim != share && (is_all || differs || saves))
            });
        }
    }

    /// Sends smaller shares, and grows others from what is free. Edges furthest below their target
    /// go first.
    fn give(&mut self, visit: &mut VisitInputs<'_>, seen: &mut VisitResults) {
        let (now, used_up) = (visit.now, self.mode == Mode::Saturated);
        let left = self.bound.whole().less(self.given());
        let mut free = match self.bound {
            Bound::Rate { .. } if used_up => {
                self.mode.divided(self.bound.whole()).less(self.given())
            }
            Bound::Rate { .. } => self.mode.divided(left),
            Bound::Permits(_) => left,
        };
        let mut order: Vec<(u64, Boot)> = Vec::new();
        for (boot, row) in &self.rows {
            if let Some(aim) = row.aim {
                order.push((reached_percent(row.share(), aim), *boot));
            }
        }
        order.sort_unstable();
        for (_, boot) in order {
            let (Some(row), Some(contact)) =
                (self.rows.get_mut(&boot), visit.contacts.live(now, boot))
            else {
                continue;
            };
            let Some((share, more)) = row.next_share(contact, free, used_up) else {
                continue;
            };
            free = free.less(more);
            let mut brings = 0;
            if let Bound::Rate { .. } = self.bound {
                brings = more.cap.min(self.own.units(now));
                self.own.take(now, brings);
                planted!(cap_moved_full, {
                    brings = more.cap;
                });
            } else if row.share().is_none() {
                self.served = self.served.saturating_add(1);
                row.serve(now, self.served);
            }
            *visit.last_rev = visit.last_rev.next();
            let told = SentShare {
                rev: *visit.last_rev,
                share,
                brings,
                used_up,
            };
            row.tell(now, contact, told);
            seen.told.push((boot, contact, told));
        }
        self.resize_own_bucket(now);
    }

    /// The time of the next visit. Returns `None` if no edge has a row and the bucket is full,
    /// which is the same state as if the account had never been used.
    pub(super) fn next_visit(&mut self, now: Mono, asks: Option<Mono>) -> Option<Mono> {
        let divided = self.divided_at.map(|at| at.plus_ms(DIVIDE_MS));
        let soon = divided
            .filter(|at| *at > now)
            .unwrap_or(now.plus_ms(DIVIDE_MS));
        let is_moving = self.is_news || self.rows.values().any(EdgeShare::is_moving);
        let moving = is_moving.then(|| self.tick.wait(now, soon));
        let quiet = self.rows.values().map(EdgeShare::quiet_at).min();
        let next = [
            asks,
            moving,
            quiet.map(|at| at.max(soon)),
            self.turn_until(now),
            (self.line.as_ref()).and_then(|line| line.next_visit(now, &mut self.own)),
        ];
        if let Some(next) = next.into_iter().flatten().min() {
            return Some(next);
        }
        let cap = self.own.cap();
        match self.own.ms_until(now, cap) {
            None | Some(0) => (self.full_at > now).then_some(self.full_at),
            Some(ms) => Some(now.plus_ms(ms)),
        }
    }
}

/// True if `share` is more than `band` percent below `other`. Permits compare the cap. Rates
/// compare the refill, and the cap only if it lags far behind.
fn is_below(share: Share, other: Share, band: u64) -> bool {
    let below = |part: u64, whole: u64, band: u64| {
        part.saturating_mul(100) < whole.saturating_mul(100_u64.saturating_sub(band))
    };
    let (refill, other_refill) = (share.refill.units_per_hour(), other.refill.units_per_hour());
    let is_permits = refill == 0 && other_refill == 0;
    let cap_band = if is_permits || band == 0 {
        band
    } else {
        BAND_PERCENT
    };
    below(refill, other_refill, band) || below(share.cap, other.cap, cap_band)
}

/// The size of a share as a percentage of its target.
fn reached_percent(share: Share, aim: Share) -> u64 {
    let (has, of) = if aim.refill == Rate::ZERO {
        (share.cap, aim.cap)
    } else {
        (share.refill.units_per_hour(), aim.refill.units_per_hour())
    };
    has.saturating_mul(100).checked_div(of).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::time::Received;

    #[test]
    fn a_growing_share_does_not_take_the_unit_of_a_waiting_check() {
        let (now, asker, other) = (Mono(10_000), Boot(1), Boot(2));
        let mut contacts = EdgeContacts::default();
        contacts.hear(Received(now), asker);
        contacts.hear(Received(now), other);
        let rate = Rate::per_hour(7200).unwrap();
        let mut allocation = Allocation::new(now, None, Bound::Rate { rate, burst: 20 });
        allocation.own.put(now, 3);
        allocation.rows.entry(other).or_default().aim = Some(Share {
            refill: Rate::per_hour(3600).unwrap(),
            cap: 10,
        });
        allocation.divided_at = Some(now);
        allocation.tick.hurry(now);
        let ask = Ask {
            number: AskNo(1),
            account: AccountId::parse("live/acme/-/customer/pace/open").unwrap(),
            cost: 1,
            waited_ms: 0,
        };
        allocation.ask(now, asker, &ask);
        allocation.rows.entry(other).or_default().note_ask(now, 1);

        let results = allocation.visit(VisitInputs {
            now,
            contacts: &contacts,
            gives: true,
            is_beginning: false,
            frees: false,
            last_rev: &mut Rev::default(),
        });

        assert_eq!(results.answers[0].1.retry_ms, None);
        assert_eq!(results.told[0].2.brings, 2);
    }
}
