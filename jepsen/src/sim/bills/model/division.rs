//! Divides usage into its four parts, as "How usage is divided" in `docs/guides/billing.md` says.

use super::terms::WindowId;
use super::{Meter, Model, Parts, Source, Time, Usage};

/// A window, the start of its account, and the key or user that it counts for.
pub(super) type CountId = (WindowId, Time, usize);

/// The size of a quota, and its kind of overage.
type Size = (u64, &'static str);

/// The revision of the terms, the quota's size and the units of each arrival, ordered by revision.
#[derive(Default)]
pub(super) struct Count(Vec<(usize, Size, u64)>);

/// How many units some arrivals include if they come in this order.
fn included(arrivals: &[(usize, Size, u64)]) -> u64 {
    arrivals.iter().fold(0, |sum, (_, (size, _), units)| {
        sum + size.saturating_sub(sum).min(*units)
    })
}

impl Count {
    /// Counts units. Returns how many of them the quota includes, and how many are within it if usage
    /// under a later quota is left out.
    fn add(&mut self, revision: usize, size: Size, units: u64) -> (u64, u64) {
        let later = self.0.iter().position(|it| it.0 > revision && it.1 != size);
        let taken = included(&self.0[..later.unwrap_or(self.0.len())]);
        let before = included(&self.0);
        self.0.push((revision, size, units));
        self.0.sort_by_key(|it| it.0);
        (included(&self.0) - before, size.0.saturating_sub(taken))
    }
}

/// What one quota says of some arriving units.
struct Counted {
    window: WindowId,
    /// The first so many units are included.
    included: u64,
    /// The first so many units are within the quota.
    within: u64,
    is_billed: bool,
}

impl Model {
    /// A report is dated at the last moment, up to its `time`, at which its license could be used.
    pub(crate) fn report_date(&self, license: usize, time: Time) -> Time {
        let mut time = time.max(self.created(license));
        while !self.terms_at(time).is_in_use(license) {
            time = self.terms_at(time).since - 1;
        }
        time
    }

    pub(super) fn post(&mut self, now: Time, mut usage: Usage) {
        let license = usage.caller.license;
        if usage.source == Source::Report {
            usage.admitted = self.report_date(license, usage.admitted);
        }
        let known_at = match usage.source {
            Source::CutOffEdge(since) => since,
            Source::Edge | Source::Report => usage.admitted,
        };
        // A period in which the license could not be used gets no usage.
        let last = self.report_date(license, now.min(self.period(usage.admitted).1 - 1));
        let date = if last < self.period(usage.admitted).0 {
            last
        } else {
            usage.admitted
        };
        // The terms that an edge last knew end with the period in which they were replaced.
        let terms_at = known_at.max(self.period(date).0);
        for &(meter, units) in usage.costs.iter().filter(|it| it.1 > 0) {
            let counted = self.count(&usage, (meter, units), known_at, terms_at);
            let parts = self.divide(&usage, (meter, units), &counted, (date, terms_at));
            self.bill(now, license, terms_at, meter, parts);
        }
    }

    /// Counts units in each quota that their edge knew of.
    fn count(
        &mut self,
        usage: &Usage,
        (meter, units): (Meter, u64),
        known_at: Time,
        terms_at: Time,
    ) -> Vec<Counted> {
        let (caller, revision) = (usage.caller, self.revision_at(terms_at));
        let (known, terms) = (
            &self.terms[self.revision_at(known_at)],
            &self.terms[revision],
        );
        let quotas = known.quotas(caller.license).into_iter();
        let quotas =
            quotas.filter(|it| it.meter == meter && it.route.is_none_or(|it| it == caller.route));
        let mut counted = Vec::new();
        for quota in quotas.filter_map(|it| known.in_force(caller.license, &it)) {
            let window = self.window_id(caller.license, &quota, usage.admitted);
            // A quota that has ended unknown to a cut-off edge counts, but has no effect on the bill.
            let is_reset = known.account(window) != terms.account(window);
            let current = terms.in_force(caller.license, &quota).filter(|it| {
                !is_reset && (it.per == "customer" || terms.is_in_use(caller.license))
            });
            let (terms, quota) = current.map_or((known, quota), |it| (terms, it));
            let size = terms.size(&quota, window);
            let subject = match quota.per {
                "key" => caller.key,
                "user" => caller.user,
                _ => 0,
            };
            // Only the changes within a window put its usage in order.
            let revision = revision.max(self.revision_at(window.2));
            let count = self.counts.entry((window, known.account(window), subject));
            let fit = count
                .or_default()
                .add(revision, (size, quota.overage), units);
            let (included, within) = current.map_or((units, units), |_| fit);
            counted.push(Counted {
                window,
                included,
                within,
                is_billed: quota.overage == "bill",
            });
        }
        counted
    }

    fn divide(
        &mut self,
        usage: &Usage,
        (meter, units): (Meter, u64),
        counted: &[Counted],
        (date, terms_at): (Time, Time),
    ) -> Parts {
        let (license, terms) = (usage.caller.license, self.terms_at(terms_at));
        let is_trial = terms.licenses[&license].status == "trialing";
        // The credits that can pay, each with the quota that it extends if the units counted there.
        let mut usable = Vec::new();
        for (number, credit) in self.credits.iter().enumerate() {
            // A license that did not exist yet counts with its present plan.
            let terms = if self.created(credit.license) <= terms_at {
                terms
            } else {
                self.terms_at(Time::MAX)
            };
            let quota = terms.extended(credit.license, meter);
            let window = quota.map(|it| self.window_id(credit.license, &it, usage.admitted));
            let extended = counted.iter().find(|it| Some(it.window) == window);
            let expires = credit.expires.unwrap_or(Time::MAX);
            if credit.meter == meter
                && date < expires
                && (credit.license == license || extended.is_some())
            {
                usable.push((expires, number, extended));
            }
        }
        usable.sort_by_key(|(expires, number, _)| (*expires, *number));

        let mut parts = Parts::default();
        for unit in 1..=units {
            let is_beyond = |quota: &Counted| unit > quota.within;
            let is_overage = !is_trial && counted.iter().any(|it| it.is_billed && is_beyond(it));
            let payer = usable.iter().find(|(_, number, extended)| {
                self.credits[*number].units > 0 && (is_overage || extended.is_some_and(is_beyond))
            });
            if counted.iter().all(|it| unit <= it.included) {
                parts.included += 1;
            } else if let Some((_, number, _)) = payer {
                self.credits[*number].units -= 1;
                parts.credits += 1;
            } else if is_overage {
                parts.overage += 1;
            } else {
                parts.grace += 1;
            }
        }
        parts
    }
}
