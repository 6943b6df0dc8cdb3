//! Windows and billing periods across changes of the calendar, as in `docs/guides/changing-plans.md`.

use super::calendar::{Calendar, Date, HOUR, Span, Time, Window, time_name};

/// All past and future windows of one customer and its licenses.
pub(super) struct Windows {
    /// Each calendar that was stated, with the time of that change.
    stated: Vec<(Time, Calendar)>,
    phases: Vec<Phase>,
}

/// The billing periods from one change of the calendar to the next.
struct Phase {
    first: Span,
    first_name: String,
    calendar: Calendar,
    /// True if its first period was begun at once.
    is_cut: bool,
    /// The name after which the names of its periods must sort.
    taken: String,
}

/// The first of a period's possible names that is not taken.
fn free_name(usual: String, (start, date): (Time, Date), taken: &str) -> String {
    let mut names = [usual, date.name()].into_iter();
    names
        .find(|name| name.as_str() > taken)
        .unwrap_or_else(|| time_name(start))
}

/// The window at a time under the time zones of `stated`. At each change, the running window keeps its end.
/// The next one ends at a new boundary, and is more than half as long as usual.
fn by_zones(stated: &[(Time, Calendar)], window: Window, time: Time) -> Span {
    let ((changed, calendar), earlier) = stated.split_last().expect("there is a first calendar");
    let new = |time| {
        Calendar {
            anchor: None,
            ..*calendar
        }
        .window(window, time)
    };
    if earlier.is_empty() {
        return new(time);
    }
    let (start, end) = by_zones(earlier, window, time.min(*changed));
    if time < end {
        return (start, end);
    }
    let (before, after) = new(end);
    let first_end = if after - end <= end - before {
        new(after).1
    } else {
        after
    };
    if time < first_end {
        (end, first_end)
    } else {
        new(time)
    }
}

impl Windows {
    pub(super) fn new(calendar: Calendar) -> Self {
        let first = Phase {
            first: (0, 0),
            first_name: String::new(),
            calendar,
            is_cut: false,
            taken: String::new(),
        };
        Self {
            stated: vec![(0, calendar)],
            phases: vec![first],
        }
    }

    fn phase(&self, time: Time) -> usize {
        self.phases.partition_point(|it| it.first.0 <= time) - 1
    }

    pub(super) fn period(&self, time: Time) -> Span {
        let at = self.phase(time);
        let (start, end) = match &self.phases[at] {
            phase if time < phase.first.1 => phase.first,
            phase => phase.calendar.window(Window::Period, time),
        };
        let next = self.phases.get(at + 1);
        (start, next.map_or(end, |it| it.first.0.min(end)))
    }

    /// A period is named by its month, unless that name is taken or it does not begin on its billing day.
    pub(super) fn name(&self, time: Time) -> String {
        let phase = &self.phases[self.phase(time)];
        if time < phase.first.1 {
            return phase.first_name.clone();
        }
        let [start, _] = phase.calendar.boundaries(Window::Period, time);
        free_name(start.1.month_name(), start, &phase.taken)
    }

    /// The window at a time of an owner that was created at `created`. It also returns the end that a
    /// year would have if no new anchor ended it.
    pub(super) fn window(&self, window: Window, created: Time, time: Time) -> (Span, Time) {
        let first = self.stated.partition_point(|it| it.0 <= created) - 1;
        let plain = || by_zones(&self.stated[first..], window, time);
        if window != Window::Year {
            let span = if window == Window::Period {
                self.period(time)
            } else {
                plain()
            };
            return (span, span.1);
        }
        let calendar = self.phases[self.phase(time)].calendar;
        let whole = calendar
            .anchor
            .map_or_else(plain, |_| calendar.window(window, time));
        let begins_year =
            |pair: &&[Phase]| pair[1].is_cut || pair[0].calendar.anchor != pair[1].calendar.anchor;
        let starts = self
            .phases
            .windows(2)
            .filter(begins_year)
            .map(|pair| pair[1].first.0);
        let span = starts.fold(whole, |(start, end), at| match at <= time {
            true => (start.max(at), end),
            false => (start, end.min(at)),
        });
        (span, whole.1)
    }

    /// The running period keeps its end. One period leads from there to a new boundary.
    pub(super) fn change(&mut self, now: Time, calendar: Calendar) {
        self.stated.push((now, calendar));
        let (end, at) = (self.period(now).1, self.phase(now));
        self.phases.truncate(at + 1);
        let old = &self.phases[at];
        let [(_, date), _] = old.calendar.boundaries(Window::Period, end);
        let [_, mut next] = calendar.boundaries(Window::Period, end);
        if next.1 <= date || next.0 <= end + 10 * HOUR {
            [_, next] = calendar.boundaries(Window::Period, next.0);
        }
        let usual = if calendar.is_billing_day(date) {
            date.month_name()
        } else {
            date.name()
        };
        self.phases.push(Phase {
            first: (end, next.0),
            first_name: free_name(usual, (end, date), &old.taken),
            calendar,
            is_cut: false,
            taken: old.taken.clone(),
        });
    }

    /// The running period ends now. The next one lasts until the anchor, and for more than ten hours.
    pub(super) fn cut(&mut self, now: Time, calendar: Calendar) {
        self.stated.push((now, calendar));
        let at = self.phase(now);
        let names = [now, self.period(now).0 - 1].map(|time| self.name(time));
        let taken = names
            .into_iter()
            .fold(self.phases[at].taken.clone(), Ord::max);
        let today = Date::of(now);
        let first_name = free_name(today.month_name(), (now, today), &taken);
        self.phases.truncate(at + 1);
        self.phases.push(Phase {
            first: (now, calendar.window(Window::Period, now + 10 * HOUR).1),
            taken: taken.max(first_name.clone()),
            first_name,
            calendar,
            is_cut: true,
        });
    }
}
