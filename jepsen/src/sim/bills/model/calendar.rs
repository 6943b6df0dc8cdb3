//! Dates, time zones, and the windows of one calendar, as in `docs/guides/plans-and-limits.md`.

/// Milliseconds since 1970.
pub(crate) type Time = u64;
/// A start and an end.
pub(crate) type Span = (Time, Time);

pub(crate) const MINUTE: u64 = 60_000;
pub(crate) const HOUR: u64 = 60 * MINUTE;
pub(crate) const DAY: u64 = 24 * HOUR;
/// 2027-01-01T00:00:00Z. Histories begin after it.
pub(crate) const NEW_YEAR: Time = 1_798_761_600_000;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Window {
    Minute,
    Hour,
    Day,
    Week,
    Month,
    Period,
    Year,
    Open,
    /// A fixed number of minutes.
    Fixed(u64),
}

impl Window {
    /// The usual length.
    pub(crate) fn length(self) -> u64 {
        match self {
            Self::Minute => MINUTE,
            Self::Hour => HOUR,
            Self::Day => DAY,
            Self::Week => 7 * DAY,
            Self::Month | Self::Period => 31 * DAY,
            Self::Year => 365 * DAY,
            Self::Open => Time::MAX,
            Self::Fixed(minutes) => minutes * MINUTE,
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Date {
    year: u64,
    month: u64,
    day: u64,
}

impl Date {
    /// The date in UTC.
    pub(super) fn of(time: Time) -> Self {
        let (year, month) = (1970 + time / (366 * DAY), 1);
        let mut date = Self {
            year,
            month,
            day: 1,
        };
        while date.next_month().time() <= time {
            date = date.next_month();
        }
        Self {
            day: 1 + (time - date.time()) / DAY,
            ..date
        }
    }

    /// Its first moment in UTC.
    fn time(self) -> Time {
        let leap_days = (self.year - 1969) / 4;
        let days_before = [0, 31, 59, 90, 120, 151, 181, 212, 243, 273, 304, 334];
        let month = usize::try_from(self.month - 1).expect("a year has twelve months");
        let leap_day = u64::from(self.month > 2 && self.year.is_multiple_of(4));
        ((self.year - 1970) * 365 + leap_days + days_before[month] + leap_day + self.day - 1) * DAY
    }

    fn days_of_month(self) -> u64 {
        match self.month {
            2 => 28 + u64::from(self.year.is_multiple_of(4)),
            4 | 6 | 9 | 11 => 30,
            _ => 31,
        }
    }

    fn next_month(self) -> Self {
        Self {
            year: self.year + self.month / 12,
            month: self.month % 12 + 1,
            day: 1,
        }
    }

    /// The number of days since the last Sunday.
    fn weekday(self) -> u64 {
        (self.time() / DAY + 4) % 7
    }

    pub(super) fn month_name(self) -> String {
        format!("{}-{:02}", self.year, self.month)
    }

    pub(super) fn name(self) -> String {
        format!("{}-{:02}", self.month_name(), self.day)
    }
}

/// A time as in `2027-01-20T14:37:00.25Z`.
pub(super) fn time_name(time: Time) -> String {
    let (hour, minute, second) = (
        time % DAY / HOUR,
        time % HOUR / MINUTE,
        time % MINUTE / 1000,
    );
    let fraction = format!(".{:03}", time % 1000);
    let fraction = fraction.trim_end_matches('0').trim_end_matches('.');
    format!(
        "{}T{hour:02}:{minute:02}:{second:02}{fraction}Z",
        Date::of(time).name()
    )
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Zone {
    pub name: &'static str,
    /// By how many minutes it is ahead of UTC in winter.
    pub offset: i64,
    /// When summer time begins and ends. Each is on the first Sunday from a month and a day on, at an
    /// hour in UTC.
    pub summer: Option<[(u64, u64, u64); 2]>,
}

impl Zone {
    /// By how many milliseconds the zone is ahead of UTC.
    fn ahead(self, time: Time) -> i64 {
        let year = Date::of(time).year;
        let moment = |(month, day, hour): (u64, u64, u64)| {
            let date = Date { year, month, day };
            date.time() + (7 - date.weekday()) % 7 * DAY + hour * HOUR
        };
        let is_summer =
            (self.summer).is_some_and(|[from, to]| (moment(from)..moment(to)).contains(&time));
        (self.offset + 60 * i64::from(is_summer)) * 60_000
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Calendar {
    pub zone: Zone,
    pub billing_day: u64,
    pub anchor: Option<Time>,
}

impl Calendar {
    /// The anchor, if windows of this kind follow it.
    fn anchor_of(self, window: Window) -> Option<Time> {
        self.anchor
            .filter(|_| matches!(window, Window::Period | Window::Year))
    }

    pub(super) fn is_billing_day(self, date: Date) -> bool {
        self.begins_on(Window::Period, self.anchor.map(Date::of), date)
    }

    /// True if a window of this kind begins on this date. `anchor` is the date of the anchor.
    fn begins_on(self, window: Window, anchor: Option<Date>, date: Date) -> bool {
        let is_billing_day = date.day
            == anchor
                .map_or(self.billing_day, |it| it.day)
                .min(date.days_of_month());
        match (window, anchor) {
            (Window::Week, _) => date.weekday() == 1,
            (Window::Month, _) => date.day == 1,
            (Window::Period, _) => is_billing_day,
            (Window::Year, Some(anchor)) => is_billing_day && date.month == anchor.month,
            (Window::Year, None) => (date.month, date.day) == (1, 1),
            _ => true,
        }
    }

    /// The last start of a window up to `time`, and the next one, each with its date.
    pub(super) fn boundaries(self, window: Window, time: Time) -> [(Time, Date); 2] {
        let start = |date: Date| {
            let winter = date
                .time()
                .saturating_add_signed(-self.zone.offset * 60_000);
            let midnight = date.time().saturating_add_signed(-self.zone.ahead(winter));
            self.anchor_of(window)
                .map_or(midnight, |anchor| date.time() + anchor % DAY)
        };
        let today = Date::of(time);
        let month = |number: u64| Date {
            year: number / 12,
            month: number % 12 + 1,
            day: 1,
        };
        let reach = window.length() / (31 * DAY) + 2;
        let this_month = today.year * 12 + today.month - 1;
        let months = (this_month - reach..=this_month + reach).map(month);
        let dates =
            months.flat_map(|it| (1..=it.days_of_month()).map(move |day| Date { day, ..it }));
        let anchor = self.anchor_of(window).map(Date::of);
        let dates: Vec<_> = dates
            .filter(|it| self.begins_on(window, anchor, *it))
            .collect();
        let next = dates.partition_point(|date| start(*date) <= time);
        [dates[next - 1], dates[next]].map(|date| (start(date), date))
    }

    /// The window at a time, if this calendar has always been in force.
    pub(super) fn window(self, window: Window, time: Time) -> Span {
        let shift = match window {
            Window::Open => return (0, Time::MAX),
            Window::Minute | Window::Fixed(_) => 0,
            Window::Hour => self.zone.offset * 60_000,
            _ => {
                let [start, end] = self.boundaries(window, time);
                return (start.0, end.0);
            }
        };
        let start = time - time.saturating_add_signed(shift) % window.length();
        (start, start + window.length())
    }
}
