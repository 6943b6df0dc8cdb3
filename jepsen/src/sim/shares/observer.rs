//! The observer checks the invariants of one rate and its permits, from what the cells hold and
//! which checks pass in real time. It shares no arithmetic with the core.
//!
//! Each check is named after its invariant, and the first violation is kept with its message.

use std::collections::BTreeMap;
use tollgate_core::base::ids::{AskNo, Boot, Units};

/// True time, in microseconds.
pub(crate) type Time = u64;

pub(crate) const MS: Time = 1000;
pub(crate) const SECOND: Time = 1000 * MS;

/// The most that a clock may run faster than true time, in millionths: 1 %. The slowest keeps it
/// exactly.
pub(crate) const DRIFT_MAX: u64 = 10_000;

/// A lowered limit may live on with edges for so long: until an issuer knows that stays, and their
/// shares have ended.
const LOWERED: Time = 16 * SECOND;
/// How long after the issuer's decision a client may see it, and a little for the whole
/// milliseconds of clocks.
const ASKED: Time = 300 * MS + 3 * MS + 2 * MS;

/// A unit in parts that make every sum exact: microseconds of an hour, times millionths of drift.
const UNIT: u128 = 3_600_000_000 * 1_000_000;

/// What is to be divided.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Limits {
    /// Units per hour.
    pub(crate) rate: u64,
    pub(crate) burst: Units,
    pub(crate) permits: Units,
}

impl Limits {
    /// The higher of each.
    fn or(self, other: Self) -> Self {
        Self {
            rate: self.rate.max(other.rate),
            burst: self.burst.max(other.burst),
            permits: self.permits.max(other.permits),
        }
    }
}

/// What all edges together may use at a moment.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Valid {
    pub(crate) refill: u64,
    pub(crate) caps: Units,
    pub(crate) permits: Units,
}

/// What an issuer decided for an ask.
struct Decision {
    at: Time,
    units: Units,
    used: bool,
}

/// One bucket that everything comes out of which passes anywhere, by a clock that is one percent
/// fast.
struct Bucket {
    from: Time,
    limits: Limits,
    level: u128,
    filled: Time,
    /// All that passed beyond its level.
    overdrawn: u128,
}

impl Bucket {
    fn full(from: Time, limits: Limits) -> Self {
        Self {
            from,
            limits,
            level: u128::from(limits.burst) * UNIT,
            filled: from,
            overdrawn: 0,
        }
    }

    /// Takes what passed at a time. Answers what lacks, in millionths of a unit.
    fn take(&mut self, now: Time, units: Units) -> Option<u128> {
        if now < self.from {
            return None;
        }
        let rate = u128::from(self.limits.rate) * u128::from(1_000_000 + DRIFT_MAX);
        let came = rate * u128::from(now.saturating_sub(self.filled));
        self.level = (self.level + came).min(u128::from(self.limits.burst) * UNIT);
        self.filled = now;
        let parts = u128::from(units) * UNIT;
        let lacks = parts.saturating_sub(self.level);
        self.level = self.level.saturating_sub(parts);
        self.overdrawn += lacks;
        (lacks > 0).then_some(lacks / (UNIT / 1_000_000))
    }

    /// Takes everything that passed, in its order. Answers what lacked first.
    fn take_all(&mut self, passed: &[(Time, Units)]) -> Option<u128> {
        let lacks = passed.iter().map(|(at, units)| self.take(*at, *units));
        lacks.fold(None, Option::or)
    }
}

/// Records what cells hold and admit, and keeps the first violation of an invariant.
pub(crate) struct Observer {
    limits: Limits,
    /// Limits of before that edges may still go by, and until when.
    former: Vec<(Time, Limits)>,
    /// One for everything that passed, and one more from each time on when a lowered limit was the
    /// only one left.
    buckets: Vec<Bucket>,
    /// What passed, and when.
    passed: Vec<(Time, Units)>,
    /// What passed lately: something may still pass that was decided before.
    lately: BTreeMap<Time, Units>,
    decisions: BTreeMap<(Boot, AskNo), Decision>,
    /// How many more bursts may pass, because the rate refunds one after each takeover.
    pub(crate) refunded_bursts: u64,
    /// The first check that broke, and how.
    pub(crate) broken: Option<(&'static str, String)>,
}

impl Observer {
    pub(crate) fn new(limits: Limits) -> Self {
        Self {
            limits,
            former: Vec::new(),
            buckets: vec![Bucket::full(0, limits)],
            passed: Vec::new(),
            lately: BTreeMap::new(),
            decisions: BTreeMap::new(),
            refunded_bursts: 0,
            broken: None,
        }
    }

    fn check(&mut self, name: &'static str, holds: bool, text: impl FnOnce() -> String) {
        if !holds && self.broken.is_none() {
            self.broken = Some((name, text()));
        }
    }

    /// The highest of each that can be in force.
    fn most(&self) -> Limits {
        let former = self.former.iter().map(|(_, limits)| *limits);
        former.fold(self.limits, Limits::or)
    }

    /// Another limit is in force.
    pub(crate) fn limit(&mut self, now: Time, limits: Limits) {
        self.go_on(now);
        self.former.push((now + LOWERED, self.limits));
        self.limits = limits;
        for bucket in &mut self.buckets {
            let most = bucket.limits.or(limits);
            if most != bucket.limits {
                // An interval counts by the highest limit in it, also for what passed before that
                // one.
                let from = bucket.from;
                *bucket = Bucket::full(from, most);
                bucket.take_all(&self.passed);
            }
        }
    }

    /// Another issuer begins: it takes over what edges hold by former limits, and can lower nothing
    /// at first.
    pub(crate) fn takeover(&mut self, now: Time) {
        self.go_on(now);
        for (until, _) in &mut self.former {
            *until = now + LOWERED;
        }
    }

    /// Judges what passed in the order of its times. From when on a lowered limit is the only one,
    /// another bucket begins.
    fn go_on(&mut self, now: Time) {
        while let Some(first) = self.lately.first_entry()
            && first.key() + ASKED < now
        {
            let (at, units) = first.remove_entry();
            self.judge(at, units);
        }
        let before = self.most();
        self.former.retain(|(until, _)| now < *until);
        let most = self.most();
        if most != before {
            self.buckets.push(Bucket::full(now, most));
        }
    }

    /// I5: at each true instant what unexpired shares allow is within the limit.
    pub(crate) fn see(&mut self, now: Time, valid: Valid) {
        self.go_on(now);
        let most = self.most();
        self.check("I5 refill", valid.refill <= most.rate, || {
            format!("shares refill {} an hour of {}", valid.refill, most.rate)
        });
        self.check("I5 caps", valid.caps <= most.burst, || {
            format!("shares hold up to {} of {}", valid.caps, most.burst)
        });
        self.check("I6 permits", valid.permits <= most.permits, || {
            format!("{} permits are valid of {}", valid.permits, most.permits)
        });
    }

    /// I4: in no interval passes more than the burst and what comes in it, at the highest limits
    /// that can be in force there.
    fn judge(&mut self, at: Time, units: Units) {
        let place = self.passed.partition_point(|(passed, _)| *passed <= at);
        let is_last = place == self.passed.len();
        self.passed.insert(place, (at, units));
        let mut lacks = None;
        for bucket in &mut self.buckets {
            let found = if is_last {
                bucket.take(at, units)
            } else {
                // Its edge stood still since it read the clock: what passed later is judged again.
                *bucket = Bucket::full(bucket.from, bucket.limits);
                bucket.take_all(&self.passed)
            };
            let refunded = u128::from(self.refunded_bursts * bucket.limits.burst) * UNIT;
            let found = found.filter(|_| bucket.overdrawn > refunded);
            lacks = lacks.or(found.map(|lacks| (lacks, bucket.limits)));
        }
        if let Some((lacks, limits)) = lacks {
            self.check("I4 interval", false, || {
                format!(
                    "{units} pass at {at}, {lacks} millionths of a unit too much for {limits:?}"
                )
            });
        }
    }

    /// Units pass at an edge by what it holds.
    pub(crate) fn pass(&mut self, now: Time, units: Units) {
        *self.lately.entry(now).or_default() += units;
    }

    /// An issuer lets a single check pass.
    pub(crate) fn decide(&mut self, now: Time, ask: (Boot, AskNo), units: Units) {
        let first = Decision {
            at: now,
            units,
            used: false,
        };
        // An ask that comes twice may be decided twice.
        self.decisions.entry(ask).or_insert(first).at = now;
    }

    /// An edge lets a single check pass on its issuer's word.
    pub(crate) fn follow(&mut self, now: Time, ask: (Boot, AskNo), round_trip: Time) {
        let decision = self.decisions.get_mut(&ask);
        let (at, units, again) = match decision {
            Some(Decision { at, units, used }) => (*at, *units, std::mem::replace(used, true)),
            None => (now, 0, true),
        };
        // It counts from the decision on; one that nobody heard of lets nothing pass.
        self.pass(at, units);
        self.check("answer used once", !again, || {
            format!("{ask:?} passed again")
        });
        // A distant edge has three round trips, by a clock that may be slow.
        let distant = 3 * round_trip.min(SECOND) * 101 / 100 + 2 * MS;
        self.check("answer in time", now <= at + ASKED.max(distant), || {
            format!("{ask:?} passed {} us after the decision", now - at)
        });
    }
}
