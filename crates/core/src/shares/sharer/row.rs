//! [`SharedAccount`] holds one account on an edge: its cell, its current share, and the demand to report.
//!
//! The deadline in the cell binds the share to the contact that granted it, and the share ends
//! permanently with that contact. When a share of permits shrinks, the permits in use stay in use
//! until their requests end, and the edge tells the issuer how many remain.
//!
//! The rate of a user or an address begins *quiet*: the edge reports no demand and gets no share, and each
//! check asks the issuer. See [`SubjectState`].

use super::asks::{AskQueue, Refused};
use super::demand_estimator::DemandEstimator;
use super::refusals::Refusals;
use super::subject::SubjectState;
use super::{Deadline, SharerCell};
use crate::base::ids::{Rev, Units};
use crate::base::time::Mono;
use crate::model::account::AccountId;
use crate::model::rate::Bucket;
use crate::model::share::{BEAT_MS, CONTACT_TTL_MS, DIVIDE_MS, SHARE_IDLE_MS, Share};
use crate::planted::planted;
use crate::protocol::message::{DemandLine, ShareLine};

/// Converts the units lacked in one [`DIVIDE_MS`] to units per hour.
const PER_HOUR: u64 = 3_600_000 / DIVIDE_MS;
/// An account in use is reported at least this often, or the issuer would consider it silent.
const REPORT_EVERY_MS: u64 = 20_000;
/// How long a peak in concurrent permits counts as the demand.
const WANTED_MS: u64 = 2000;
/// How long the cost of a check that lacked units is remembered. During that time the edge's share
/// should have room for another such check.
const COSTLY_MS: u64 = 10_000;
/// After a check could not be served by asking, shares should not be recalled for this long.
const UNSERVED_MS: u64 = 60_000;
/// Asking does not work once so many asks in a row have timed out. One or two may be lost packets.
const TIMEOUTS_MAX: u8 = 3;
/// How long a shortage is urgent. It lasts until the cell has been measured again.
const URGENT_MS: u64 = 2 * DIVIDE_MS;
/// A sudden change in demand for a saturated rate is reported on this many ticks, because shortages
/// do not trigger a repeat. If messages are lost for longer, the contact expires.
const REPEATS: u64 = CONTACT_TTL_MS / BEAT_MS;
/// A change in demand is reported if it exceeds a quarter of the share.
const REPORTED_PART: u64 = 4;

/// The state of one rate or permit account on an edge.
pub(super) struct SharedAccount<C: SharerCell> {
    pub(super) cell: C,
    /// The revision of the newest share received.
    rev: Rev,
    share: Share,
    /// The units that did not fit into that share.
    surrendered: Units,
    /// True if the rate is saturated, so that the issuer has nothing besides the shares.
    used_up: bool,
    /// The most permits in use that some share allowed. The issuer counts this many.
    allowed: Units,
    /// The permits in use beyond the newest share, as last reported.
    told_beyond: Units,
    deadline: Option<C::Deadline>,
    /// True if the issuer has answered for the share held from an earlier epoch.
    pub(super) shown: bool,
    estimator: DemandEstimator,
    /// When a measurement last found that checks had wanted units.
    used_at: Option<Mono>,
    /// True from the return of an unused share until the issuer has acknowledged it.
    pub(super) is_returning: bool,
    /// The demand last reported, and when. The time is `None` before the first report.
    told: u64,
    told_at: Option<Mono>,
    /// The number of ticks on which the demand must still be reported, even if it is unchanged.
    due: u64,
    /// The units that checks lacked since the last measurement.
    lacked: Units,
    /// Until when that shortage is urgent.
    urgent_until: Mono,
    /// Until when asking the issuer is considered not to work for this account.
    needs_share_until: Mono,
    /// The asks that have timed out since the issuer last answered one in time.
    pub(super) timeouts: u8,
    pub(super) refusals: Refusals,
    told_pressed: bool,
    /// The recent peak of permits wanted at once, and its time.
    wanted: (Units, Mono),
    /// The cost of the largest check that recently lacked units, and its time.
    cost: (Units, Mono),
    pub(super) ask_queue: AskQueue,
    /// This is set for the rate of a user or an address.
    pub(super) subject: Option<SubjectState>,
}

impl<C: SharerCell> SharedAccount<C> {
    /// Creates a row without a share. Revisions up to `rev` belong to earlier rows and are ignored.
    pub(super) fn new(now: Mono, account: &AccountId, cell: C, rev: Rev) -> Self {
        let is_subject_rate = account.names_a_caller() && cell.in_use().is_none();
        let estimator = DemandEstimator::new(now, cell.wanted());
        Self {
            cell,
            rev,
            share: Share::NONE,
            surrendered: 0,
            used_up: false,
            allowed: 0,
            told_beyond: 0,
            deadline: None,
            shown: true,
            estimator,
            used_at: None,
            is_returning: false,
            told: 0,
            told_at: None,
            due: 0,
            lacked: 0,
            urgent_until: now,
            needs_share_until: now,
            timeouts: 0,
            refusals: Refusals::default(),
            told_pressed: false,
            wanted: (0, now),
            cost: (1, now),
            ask_queue: AskQueue::new(),
            subject: is_subject_rate.then(SubjectState::default),
        }
    }

    /// True for the rate of a user or an address that should have a share.
    pub(super) fn is_busy_subject(&self) -> bool {
        self.subject.is_some_and(|subject| !subject.is_quiet())
    }

    /// True for the rate of a user or an address that should have no share.
    pub(super) fn is_quiet(&self) -> bool {
        self.subject.is_some_and(|subject| subject.is_quiet())
    }

    pub(super) fn rev(&self) -> Rev {
        self.rev
    }

    /// True if the row holds a share that has not expired.
    pub(super) fn holds(&self, now: Mono) -> bool {
        let deadline = self.deadline.as_ref();
        deadline.is_some_and(|deadline| now < deadline.until())
    }

    /// Drops the share if its contact has expired. Returns the permits that are still in use.
    pub(super) fn end_if_over(&mut self, now: Mono) -> Units {
        planted!(a_contact_resumes, {
            return 0;
        });
        if self.deadline.is_none() || self.holds(now) {
            return 0;
        }
        self.void()
    }

    /// Drops the share permanently. Returns the permits that are still in use.
    pub(super) fn void(&mut self) -> Units {
        self.cell.void();
        let ended = self.deadline.take();
        (self.share, self.allowed) = (Share::NONE, 0);
        // The permits are counted once for each deadline that ends.
        let in_use = ended.and_then(|_| self.cell.in_use());
        in_use.unwrap_or(0)
    }

    /// Drops the share permanently, and returns the units of a rate that it still had.
    pub(super) fn empty(&mut self, now: Mono) -> Units {
        let live = self.deadline.as_ref().filter(|_| self.holds(now));
        let units = live.map_or(0, |end| self.cell.replace(now, Share::NONE, 0, end));
        self.void();
        units
    }

    /// Accepts a share if it is newer than the current one, and returns true if it was.
    pub(super) fn take(&mut self, now: Mono, line: &ShareLine, deadline: &C::Deadline) -> bool {
        if line.rev <= self.rev {
            return false;
        }
        (self.rev, self.is_returning) = (line.rev, false);
        self.share = line.share;
        self.used_up = line.used_up;
        self.allowed = self.allowed.max(line.share.cap);
        self.shown = true;
        self.surrendered = self.cell.replace(now, line.share, line.brings, deadline);
        self.deadline = Some(deadline.clone());
        self.note_kept();
        true
    }

    /// Prepares for a new epoch. The share must be declared to the new issuer, and keeps its
    /// deadline. Permits in use that were due to be given up still count as part of it. Permits
    /// beyond what any share allowed do not, because other edges may hold the same capacity by now.
    pub(super) fn rejoin(&mut self) {
        let in_use = self.cell.in_use().unwrap_or(0);
        if self.deadline.is_some() {
            self.share.cap = self.share.cap.max(in_use.min(self.allowed));
        }
        (self.rev, self.is_returning) = (Rev(0), false);
        self.used_up = false;
        self.shown = self.deadline.is_none();
        self.told = 0;
        self.told_at = None;
        self.ask_queue.reset();
        // That the previous issuer did not answer says nothing about the next one.
        if std::mem::take(&mut self.timeouts) > 0 {
            self.needs_share_until = Mono(0);
        }
    }

    /// The share to declare from an earlier epoch, or `None` if there is none or it was answered
    /// for.
    pub(super) fn to_show(&self, now: Mono) -> Option<Share> {
        (!self.shown && self.holds(now)).then_some(self.share)
    }

    /// Binds the share from an earlier epoch to a new deadline.
    pub(super) fn bind(&mut self, now: Mono, deadline: &C::Deadline) {
        self.shown = true;
        self.cell.replace(now, self.share, 0, deadline);
        self.deadline = Some(deadline.clone());
    }

    /// Records a check that lacked units. Returns true if the issuer must be told at once.
    pub(super) fn note_lack(&mut self, now: Mono, cost: Units, waits: bool) -> bool {
        if let Some(subject) = &mut self.subject {
            subject.note_cost(cost);
            if !waits {
                subject.note_hurried(now);
            }
        }
        if self.is_quiet() {
            return false;
        }
        self.lacked = self.lacked.saturating_add(cost);
        self.urgent_until = now.plus_ms(URGENT_MS);
        if !waits {
            self.note_unserved(now);
            self.refusals.note(now);
        }
        let (most, at) = self.cost;
        if cost >= most || now.since_ms(at) >= COSTLY_MS {
            self.cost = (cost, now);
        }
        let is_due = self.told == 0 || self.told_at.is_none_or(|at| now.since_ms(at) >= DIVIDE_MS);
        !self.has_all(now, cost) && is_due
    }

    /// Records that an ask timed out, because the round trip is too slow or there are too many checks.
    pub(super) fn note_timeout(&mut self, now: Mono) {
        self.timeouts = self.timeouts.saturating_add(1);
        if self.timeouts >= TIMEOUTS_MAX {
            self.note_unserved(now);
        }
    }

    /// Records that asking does not work. The issuer then recalls no share of this rate at any edge.
    fn note_unserved(&mut self, now: Mono) {
        self.needs_share_until = now.plus_ms(UNSERVED_MS);
        if let Some(subject) = &mut self.subject {
            subject.note_busy(now);
        }
    }

    /// True if the rate is saturated, so that a check of this cost can use only the share.
    fn has_all(&self, now: Mono, cost: Units) -> bool {
        self.used_up && self.holds(now) && cost <= self.share.cap
    }

    /// Returns an immediate refusal if there is no point in waiting for the issuer.
    pub(super) fn refuses(&self, now: Mono, cost: Units) -> Option<Refused> {
        if !self.has_all(now, cost) {
            return self.ask_queue.refuses(now, cost);
        }
        // The refusal is short, so that the driver keeps reporting checks that lack units.
        let until = now.plus_ms(DIVIDE_MS);
        let mut empty = Bucket::empty(now, self.share.refill, self.share.cap);
        Some(Refused {
            cost,
            until,
            // This is an upper bound for any check until then. The cell has a better estimate.
            comes_at: until.plus_ms(empty.ms_until(now, cost)?),
        })
    }

    /// Measures the cell, and returns true if the issuer must be told. Changes that no check is
    /// waiting for are reported only on a tick.
    pub(super) fn observe(&mut self, now: Mono, is_tick: bool) -> bool {
        let wanted = self.cell.wanted();
        self.note_usage(now, wanted);
        if let Some(subject) = self.subject.as_mut().filter(|_| is_tick) {
            subject.calm_down(now);
        }
        if is_tick && self.returns_at().is_some_and(|at| at <= now) {
            (self.surrendered, self.is_returning) = (self.empty(now), true);
        }
        if self.is_quiet() {
            self.estimator = DemandEstimator::new(now, wanted);
            (self.lacked, self.due, self.told_pressed) = (0, 0, false);
            // The issuer is told once that the demand has ended, and a return is repeated until it is acknowledged.
            return is_tick && (self.is_returning || self.told > 0);
        }
        let is_used = self.estimator.measure(now, wanted, self.cost.0);
        let is_held = self.cell.in_use().is_some_and(|in_use| in_use > 0);
        self.note_kept();
        self.note_wanted(now);
        let lacks = std::mem::take(&mut self.lacked) > 0;
        // A new issuer assumes that the whole share is wanted until it gets a report. A report sent
        // before it answered the rejoin may be lost, because it may not have been reachable yet.
        let is_time = match self.told_at {
            None => self.deadline.is_some() && self.shown,
            Some(at) => (is_used || is_held) && now.since_ms(at) >= REPORT_EVERY_MS,
        };
        let is_unknown = is_time || (self.told == 0 && self.demand() > 0);
        if self.cell.in_use().is_some() {
            return lacks || is_unknown || self.has_news_of_permits(is_held);
        }
        self.due = self.due.max((is_unknown || self.is_returning).into());
        self.has_news_of_rate(now, lacks, is_tick)
    }

    /// Notes when the cell was used, and keeps the requests of a quiet customer out of the demand. One
    /// check in a reading would look like four a second, and move the shares of a slow rate.
    fn note_usage(&mut self, now: Mono, wanted: Units) {
        let units = self.estimator.unread(wanted);
        if units == 0 {
            return;
        }
        let follows_pause = (self.used_at.replace(now)).is_none_or(|at| now.since_ms(at) > BEAT_MS);
        if let Some(subject) = &mut self.subject {
            subject.note_usage(now, units, follows_pause);
        }
        let is_small = units <= self.cost.0.max(self.share.cap / REPORTED_PART);
        let is_served =
            self.returns_at().is_some() && !self.used_up && now >= self.needs_share_until;
        if follows_pause && is_small && is_served && self.is_still() {
            self.estimator.ignore(wanted);
            // The issuer takes a share back if it hears nothing of it for twice the idle time.
            let is_forgotten = |at| now.since_ms(at) >= SHARE_IDLE_MS / 2;
            self.due = self.told_at.is_some_and(is_forgotten).into();
        }
    }

    /// When the share of a rate is returned if no check uses it, or `None` if there is none.
    pub(super) fn returns_at(&self) -> Option<Mono> {
        let has_share = self.deadline.is_some() && self.shown && self.cell.in_use().is_none();
        let idle_at = match self.subject {
            Some(subject) => Some(subject.quiet_at()),
            None => (self.used_at.max(self.told_at)).map(|at| at.plus_ms(SHARE_IDLE_MS)),
        };
        idle_at.filter(|_| has_share)
    }

    /// Notes that the issuer knows of this share without a report.
    pub(super) fn note_known(&mut self, now: Mono) {
        self.told_at = Some(now);
    }

    /// True if the row has no demand, no permits in use, and nothing to report.
    pub(super) fn is_still(&self) -> bool {
        let is_held = self.cell.in_use().is_some_and(|in_use| in_use > 0);
        let has_news = self.due > 0 || self.told_pressed || self.is_returning;
        self.demand() == 0 && !has_news && !is_held && !self.is_busy_subject()
    }

    /// Starts the next measurement at `at`, because the cell was not used before then.
    pub(super) fn skip_until(&mut self, at: Mono) {
        self.estimator.skip_until(at);
    }

    /// True if the demand for permits must be reported. Checks at other edges may be waiting, so
    /// this does not wait for a tick. A rise is reported before the share is too small, because
    /// permits in use cannot be reassigned.
    fn has_news_of_permits(&self, is_held: bool) -> bool {
        let (demand, has) = (self.demand(), self.share.cap);
        let returned = self.beyond() < self.told_beyond;
        returned
            || is_far_above(self.told, demand, has)
            || (is_held && is_far_above(demand, self.told, has))
    }

    /// True if the demand for a rate must be reported. That happens at once if a new split would
    /// admit checks that are refused now, and otherwise on a tick.
    fn has_news_of_rate(&self, now: Mono, lacks: bool, is_tick: bool) -> bool {
        let (demand, has) = (self.demand(), self.share.refill.units_per_hour());
        let calmed = self.told_pressed && !self.refusals.is_pressed(now);
        let is_due = self.due > 0 || calmed;
        if !self.has_all(now, self.cost.0) {
            let moved = is_far_above(self.told.max(demand), self.told.min(demand), has);
            return lacks || (is_tick && (is_due || moved));
        }
        // An edge that wants more than its fair part gets that part, whatever its demand. A large
        // rise is still reported, because the share may be small only until the next one arrives.
        let may_grow = !is_far_above(self.told, has, has) || demand > self.told.saturating_mul(2);
        let rose = may_grow && demand > self.told.max(has);
        let fell = is_far_above(self.told.min(has), demand, has);
        ((rose || fell) && self.estimator.leaps(now))
            || (is_tick && (is_due || (rose && lacks) || fell))
    }

    /// The permits in use beyond the newest share that an earlier share allowed. No check gets a
    /// permit until they are returned.
    fn beyond(&self) -> Units {
        planted!(permits_acknowledged_in_use, {
            return 0;
        });
        let in_use = self.cell.in_use().unwrap_or(0).min(self.allowed);
        in_use.saturating_sub(self.share.cap)
    }

    /// Updates the state after permits beyond the newest share were returned.
    fn note_kept(&mut self) {
        let beyond = self.beyond();
        self.allowed = self.share.cap.saturating_add(beyond);
        if self.share.is_none() && beyond == 0 {
            self.deadline = None;
        }
    }

    /// Notes how many permits are wanted at once.
    fn note_wanted(&mut self, now: Mono) {
        let wanted = self.cell.in_use().unwrap_or(0).saturating_add(self.lacked);
        let (most, at) = self.wanted;
        if wanted >= most || now.since_ms(at) >= WANTED_MS {
            self.wanted = (wanted, now);
        }
    }

    fn demand(&self) -> u64 {
        match self.cell.in_use() {
            None if self.is_quiet() => 0,
            None => match self.estimator.demand() {
                0 => self.lacked.saturating_mul(PER_HOUR),
                demand => demand,
            },
            Some(_) => self.wanted.0,
        }
    }

    /// Builds the line that reports this account to its issuer.
    pub(super) fn line(&mut self, now: Mono, account: &AccountId) -> DemandLine {
        self.note_wanted(now);
        self.told = self.demand();
        self.told_at = Some(now);
        self.due = self.due.saturating_sub(1);
        self.told_beyond = self.beyond();
        self.told_pressed = self.refusals.is_pressed(now);
        // With a saturated rate, checks lack units however it is divided, so that alone is not
        // urgent.
        let urgent = if self.has_all(now, self.cost.0) {
            if self.estimator.leaps(now) {
                self.due = REPEATS;
            }
            self.due > 0
        } else {
            now < self.urgent_until || self.cell.in_use().is_some()
        };

        DemandLine {
            account: account.clone(),
            rev: self.rev,
            beyond: self.told_beyond,
            void: self.deadline.is_none(),
            demand: self.told,
            cost: self.cost.0,
            batch: if self.is_returning {
                0
            } else {
                self.estimator.batch()
            },
            urgent,
            pressed: self.told_pressed,
            needs_share: now < self.needs_share_until,
            surrendered: self.surrendered,
        }
    }
}

/// True if `one` exceeds `other` by enough to report, relative to the share that the edge `has`.
fn is_far_above(one: u64, other: u64, has: u64) -> bool {
    one.saturating_sub(other).saturating_mul(REPORTED_PART) > has
}
