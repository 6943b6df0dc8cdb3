//! The model's input: what administrators did, and what clients were told.
//!
//! Each customer has its own history. Plans, licenses, keys and credits are numbered from 0.

use super::calendar::{Calendar, Time, Window};

pub(crate) type Meter = &'static str;

#[derive(Clone, Debug)]
pub(crate) enum Event {
    /// A plan gets its next version, which has these quotas.
    Plan(usize, Vec<Quota>),
    /// A license is created or changed.
    License(usize, License, OnSwitch),
    /// A license's scheduled change is set or cancelled.
    Schedule(usize, Option<Scheduled>),
    /// The customer and its licenses get another calendar.
    Calendar(Calendar),
    /// All licenses begin a new period at once, under this calendar with an anchor.
    NewPeriod(Calendar),
    /// A license now has this many seats taken.
    Seats(usize, u32),
    Credit(Credit),
    Void(usize),
    /// Usage that a client was told is counted reaches the ledger.
    Usage(Usage),
    /// The overage of a license's period at a time is corrected by some units.
    Correct(usize, Time, Meter, i64),
    /// A license's period at a time is closed early.
    Close(usize, Time),
}

/// A quota of a plan. Those with one name have the same meter, `per` and window.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Quota {
    pub name: &'static str,
    pub meter: Meter,
    pub per: &'static str,
    pub window: Window,
    pub route: Option<&'static str>,
    pub size: u64,
    pub overage: &'static str,
    pub cap: Option<u64>,
    pub is_shadow: bool,
}

#[derive(Clone, Copy, Debug)]
pub(crate) struct License {
    pub plan: usize,
    /// The version of the plan, from 1 on. Without one, the license follows the newest.
    pub pinned: Option<usize>,
    pub status: &'static str,
    pub expires: Option<Time>,
    /// When its grace ends, while it is `past_due`.
    pub grace_ends: Option<Time>,
    pub overridden: Option<Override>,
}

impl License {
    /// When it stops working by itself.
    pub(crate) fn end(&self) -> Time {
        let ends = [self.expires, self.grace_ends].into_iter().flatten();
        ends.fold(Time::MAX, Time::min)
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Override {
    pub quota: &'static str,
    pub size: u64,
    pub until: Option<Time>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum OnSwitch {
    Keep,
    Prorate,
    Reset,
}

#[derive(Clone, Copy, Debug)]
pub(crate) struct Scheduled {
    pub at: Time,
    /// True if it is for the end of the running period, whenever that turns out to be.
    pub is_at_period_end: bool,
    pub plan: usize,
    pub on_switch: OnSwitch,
}

#[derive(Clone, Copy, Debug)]
pub(crate) struct Credit {
    pub license: usize,
    pub meter: Meter,
    pub units: u64,
    pub expires: Option<Time>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Caller {
    pub license: usize,
    pub key: usize,
    pub is_test: bool,
    pub user: usize,
    pub route: &'static str,
}

#[derive(Clone, Debug)]
pub(crate) struct Usage {
    pub caller: Caller,
    pub costs: Vec<(Meter, u64)>,
    /// When the check or the reservation was made, or the `time` of the report.
    pub admitted: Time,
    pub source: Source,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Source {
    Edge,
    /// An edge that has been cut off since this time.
    CutOffEdge(Time),
    /// A report with an idempotency key.
    Report,
}
