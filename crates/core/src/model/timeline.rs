//! A [`Timeline`] lists the calendars that billing periods have followed. Both the periods of statements
//! and the windows of `billing_period` quotas are read from it.

use crate::base::tagged::is_default;
use crate::base::time::{HOUR_MS, LedgerTime};
use crate::model::account::Name;
use crate::model::calendar::{Calendar, Span};
use crate::model::window::Window;
use crate::model::zone::ZoneRule;
use jiff::civil::Date;
use serde::{Deserialize, Serialize};
use std::sync::Arc;

/// The most calendars that a timeline remembers. A license adds at most one in each period.
const PHASES_MAX: usize = 24;

/// A change of the calendar never makes a period of this length or shorter.
const SLIVER_MS: u64 = 10 * HOUR_MS;

/// The calendar of all periods from some moment until the next phase.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Phase {
    /// The start of its first period. It is 0 in the oldest phase.
    pub from: LedgerTime,
    /// The calendar, in the form that edges get. It also gives the bounds of the first period.
    pub calendar: Calendar,
    /// The name of the time zone.
    pub time_zone: Arc<str>,
    /// The name of the first period, if a license's change of calendar began it.
    #[serde(default, skip_serializing_if = "is_default")]
    pub first_period: Option<Name>,
    /// The billing anchor that the calendar comes from. This and the next fields need cluster version 5.
    #[serde(default, skip_serializing_if = "is_default")]
    pub anchor: Option<LedgerTime>,
    /// True if its first period was begun at once, which ended the one before it early.
    #[serde(default, skip_serializing_if = "is_default")]
    pub is_cut: bool,
    /// The greatest name of a period up to the last one that was begun at once. A month can then have
    /// several periods, so later ones get a name that sorts after this.
    #[serde(default, skip_serializing_if = "is_default")]
    pub named_through: Option<Name>,
}

impl Phase {
    /// The calendar of a time zone and a billing day that have always been the same.
    #[must_use]
    pub fn new(calendar: Calendar, time_zone: Arc<str>) -> Self {
        Self {
            from: LedgerTime(0),
            calendar,
            time_zone,
            first_period: None,
            anchor: None,
            is_cut: false,
            named_through: None,
        }
    }

    /// This calendar, or that of a billing anchor if there is one.
    pub(crate) fn anchored(self, anchor: Option<LedgerTime>) -> Self {
        match anchor.and_then(|at| Calendar::of_anchor(at, Window::BillingPeriod)) {
            Some(calendar) => Self {
                anchor,
                ..Self::new(calendar, "UTC".into())
            },
            None => self,
        }
    }

    /// True if both have the same billing day, and the same time zone by name or by rule.
    pub(crate) fn agrees_with(&self, other: &Self) -> bool {
        let has_name = self.time_zone == other.time_zone && self.anchor == other.anchor;
        self.calendar.billing_day == other.calendar.billing_day
            && (has_name || self.calendar.zone == other.calendar.zone)
    }

    /// True if both have exactly the same billing day, time zone and anchor.
    pub(crate) fn has_settings_of(&self, other: &Self) -> bool {
        (self.calendar.billing_day, self.anchor) == (other.calendar.billing_day, other.anchor)
            && (&self.time_zone, &self.calendar.zone) == (&other.time_zone, &other.calendar.zone)
    }

    /// The name of this phase's period that begins at `start`.
    pub(crate) fn name_of(&self, start: LedgerTime) -> Option<Name> {
        let name = match &self.first_period {
            Some(name) if start == self.from => return Some(name.clone()),
            _ if self
                .calendar
                .whole_span(Window::BillingPeriod, start)?
                .start
                == start =>
            {
                month_of(self.calendar.date_of_boundary(start)?)
            }
            _ => return Name::new(&self.calendar.date(start)?.to_string()).ok(),
        };
        self.unused_name(name, self.calendar.date_of_boundary(start)?, start)
    }

    /// The usual name of a period. If that may be taken, this is its first day or its first moment.
    fn unused_name(&self, usual: String, day: Date, start: LedgerTime) -> Option<Name> {
        let taken = self.named_through.as_ref().map(Name::as_str);
        let mut names = [usual, day.to_string()].into_iter();
        let name = names.find(|name| Some(name.as_str()) > taken);
        Name::new(&name.unwrap_or_else(|| start.to_string())).ok()
    }

    fn period(&self, time: LedgerTime) -> Option<Span> {
        self.calendar.span(Window::BillingPeriod, time)
    }

    /// The same calendar with a first period that begins at `from`.
    fn beginning(mut self, from: LedgerTime) -> Self {
        self.is_cut &= self.from == from;
        (self.from, self.calendar.anew) = (from, Some(from));
        self
    }

    /// The phase in which this calendar takes over from `old` at `from`. Returns `None` beyond the year 9999.
    fn after(self, old: &Calendar, from: LedgerTime) -> Option<Self> {
        let mut phase = self.beginning(from);
        let (old_end, boundary) = (old.date_of_boundary(from)?, phase.period(from)?.end);
        let new = &mut phase.calendar;
        if new.date_of_boundary(boundary)? <= old_end || boundary.since_ms(from) <= SLIVER_MS {
            new.zone = new.zone.with_early_boundary(boundary)?;
        }
        let name = match new.billing_date(old_end) == old_end {
            true => month_of(old_end),
            false => old_end.to_string(),
        };
        phase.first_period = phase.unused_name(name, old_end, from);
        Some(phase)
    }
}

/// The month of a date, such as `2027-01`.
fn month_of(day: Date) -> String {
    format!("{:04}-{:02}", day.year(), day.month())
}

/// The calendars of one owner's billing periods.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Timeline {
    /// The oldest phase that is remembered.
    pub first: Phase,
    /// The phases after it, in order.
    #[serde(default, skip_serializing_if = "is_default")]
    pub later: Vec<Phase>,
}

impl From<Phase> for Timeline {
    fn from(first: Phase) -> Self {
        let later = Vec::new();
        Self { first, later }
    }
}

impl Timeline {
    /// The phase that a moment lies in.
    pub(crate) fn at(&self, time: LedgerTime) -> &Phase {
        let found = self.later.iter().rfind(|phase| phase.from <= time);
        found.unwrap_or(&self.first)
    }

    /// When the phase that a moment lies in ends. Its last period ends then too.
    pub(crate) fn end_of_phase(&self, time: LedgerTime) -> LedgerTime {
        let next = self.later.iter().find(|phase| time < phase.from);
        next.map_or(LedgerTime::NEVER, |phase| phase.from)
    }

    /// When the period that a moment lies in ends.
    pub(crate) fn end_of_period(&self, time: LedgerTime) -> LedgerTime {
        let period = self.at(time).period(time).unwrap_or(Span::ENDLESS);
        period.end.min(self.end_of_phase(time))
    }

    /// When edges must next fetch their calendar. They do so at the end of each period, until the first
    /// period of the last phase is over.
    pub(crate) fn next_fetch(&self, now: LedgerTime) -> Option<LedgerTime> {
        let settled = self.end_of_period(self.later.last()?.from);
        (now < settled).then(|| self.end_of_period(now))
    }

    /// Adapts `running`, the calendar of the window at `time`, so that an edge finds that window's end and
    /// the next window by itself.
    ///
    /// One calendar cannot describe every such pair. The next window may then end too late, which the next
    /// fetch corrects. It must not end too soon, because an edge of 0.2.0 keeps the end that it first saw, and
    /// would refuse requests from then on. Returns `None` if no calendar fits, as when billing day 28 becomes 31
    /// at the end of February.
    pub(crate) fn for_edges(&self, running: &Calendar, time: LedgerTime) -> Option<Calendar> {
        let span = |calendar: &Calendar, time| calendar.span(Window::BillingPeriod, time);
        let (start, end) = (span(running, time)?.start, self.end_of_period(time));
        let (next, next_end) = (&self.at(end).calendar, self.end_of_period(end));
        let last_moment = LedgerTime(end.0.checked_sub(1)?);
        let followed_by = |zone: ZoneRule| {
            let mut calendar = Calendar { zone, ..*running };
            calendar.zone = calendar.zone_after(&running.zone, last_moment);
            calendar
        };
        let calendars = [
            running.clone(),
            next.clone(),
            followed_by(next.zone.starting_at(end)),
            followed_by(ZoneRule::a_day_behind()),
        ];
        let candidates = calendars.iter().flat_map(|it| {
            [start, end, next_end].map(|at| Calendar {
                anew: Some(at),
                ..it.clone()
            })
        });
        candidates
            .filter(|it| span(it, time) == Some(Span { start, end }))
            .filter_map(|it| Some((span(&it, end)?.end.0.checked_sub(next_end.0)?, it)))
            .min_by_key(|(late_ms, _)| *late_ms)
            .map(|(_, calendar)| calendar)
    }

    /// Lets the periods from `from` on follow the calendar `new`.
    pub(crate) fn change(&mut self, mut new: Phase, from: LedgerTime) {
        self.later.retain(|phase| phase.from < from);
        new.named_through.clone_from(&self.at(from).named_through);
        if let Some(phase) = new.after(&self.at(from).calendar, from) {
            self.push(phase);
        }
    }

    /// Ends the running period at `now`, and lets the next ones follow the anchored calendar `new`.
    /// `taken` is the greatest name that a period has had. Returns `None` beyond the year 9999.
    pub(crate) fn cut(&mut self, new: Phase, now: LedgerTime, taken: Option<Name>) -> Option<()> {
        let mut phase = new.beginning(now);
        let boundary = phase.period(now)?.end;
        if boundary.since_ms(now) <= SLIVER_MS {
            phase.calendar.zone = phase.calendar.zone.with_early_boundary(boundary)?;
        }
        let today = Calendar::default().date(now)?;
        phase.named_through = taken.max(self.at(now).named_through.clone());
        phase.first_period = phase.unused_name(month_of(today), today, now);
        phase.named_through = phase.named_through.max(phase.first_period.clone());
        phase.is_cut = true;
        self.later.retain(|phase| phase.from < now);
        self.push(phase);
        Some(())
    }

    /// True if a period was begun at once at this moment.
    pub(crate) fn was_cut_at(&self, time: LedgerTime) -> bool {
        let phase = self.at(time);
        phase.is_cut && phase.from == time
    }

    /// The calendar of the `year` window at `time`, and the moment at which it is replaced. `plain` is
    /// the one that years follow while there is no anchor. A new anchor or a cut begins a year.
    pub(crate) fn years(&self, plain: Calendar, time: LedgerTime) -> (Calendar, LedgerTime) {
        let (mut anchor, mut from, mut until) = (self.first.anchor, None, LedgerTime::NEVER);
        for phase in &self.later {
            if phase.anchor == anchor && !phase.is_cut {
                continue;
            }
            if time < phase.from {
                until = phase.from;
                break;
            }
            (anchor, from) = (phase.anchor, Some(phase.from));
        }
        let anchored = anchor.and_then(|at| Calendar::of_anchor(at, Window::Year));
        let mut calendar = anchored.unwrap_or(plain);
        calendar.anew = from.or(calendar.anew);
        (calendar, until)
    }

    /// Takes over the periods of `other` from `from` on. Phases that have not begun by `now` are dropped.
    pub(crate) fn join(&mut self, other: &Self, now: LedgerTime, from: LedgerTime) {
        self.later.retain(|it| it.from <= now && it.from < from);
        self.push(other.at(from).clone().beginning(from));
        for phase in other.later.iter().filter(|phase| from < phase.from) {
            self.push(phase.clone());
        }
    }

    /// Appends a phase, unless the last one has the same periods.
    fn push(&mut self, phase: Phase) {
        let last = self.at(phase.from);
        if last.has_settings_of(&phase) && last.period(phase.from) == phase.period(phase.from) {
            return;
        }
        self.later.push(phase);
        if self.later.len() >= PHASES_MAX {
            self.first = self.later.remove(0);
            self.first.from = LedgerTime(0);
        }
    }
}
