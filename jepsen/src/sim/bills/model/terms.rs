//! Which plans and quotas are in force at each time, as in `docs/guides/changing-plans.md`.

use super::{Calendar, License, Meter, Model, OnSwitch, Quota, Time, Window};
use std::collections::BTreeMap;

/// The catalog between one change and the next.
#[derive(Clone, Default)]
pub(crate) struct Terms {
    pub since: Time,
    /// The versions of each plan.
    pub plans: BTreeMap<usize, Vec<Vec<Quota>>>,
    pub licenses: BTreeMap<usize, License>,
    switched: BTreeMap<WindowId, Switched>,
}

/// A quota's name, its license unless it counts per customer, and the start of a window.
pub(super) type WindowId = (&'static str, Option<usize>, Time);

/// A window in which plans were switched. Each `reset` begins an account, which is named by its start.
#[derive(Clone, Default)]
struct Switched {
    account: Time,
    account_of_plan: BTreeMap<usize, Time>,
    prorated: BTreeMap<Time, Prorated>,
}

/// An account whose size is the mean of several over the time from `from` to `to`.
#[derive(Clone, Copy)]
struct Prorated {
    from: Time,
    to: Time,
    /// The time of the last `prorate`, and the sum of size × time until then.
    until: Time,
    sum: u64,
}

impl Terms {
    pub(crate) fn version(&self, license: usize) -> usize {
        let license = self.licenses[&license];
        license.pinned.unwrap_or(self.plans[&license.plan].len())
    }

    pub(crate) fn is_in_use(&self, license: usize) -> bool {
        self.licenses.get(&license).is_some_and(|it| {
            !matches!(it.status, "suspended" | "cancelled") && self.since < it.end()
        })
    }

    /// The quotas of a license's plan, with its override. Shadow limits have no effect.
    pub(crate) fn quotas(&self, license: usize) -> Vec<Quota> {
        let Some(License {
            plan, overridden, ..
        }) = self.licenses.get(&license)
        else {
            return Vec::new();
        };
        let overridden = overridden.filter(|it| it.until.is_none_or(|end| self.since < end));
        let mut quotas = self.plans[plan][self.version(license) - 1].clone();
        quotas.retain(|it| !it.is_shadow);
        for quota in &mut quotas {
            quota.size = overridden
                .filter(|it| it.quota == quota.name)
                .map_or(quota.size, |it| it.size);
        }
        quotas
    }

    fn own(&self, license: usize, quota: &Quota) -> Option<Quota> {
        self.quotas(license)
            .into_iter()
            .find(|it| it.name == quota.name)
    }

    /// A quota per customer has the size and the overage of the largest among the licenses in use.
    pub(crate) fn in_force(&self, license: usize, quota: &Quota) -> Option<Quota> {
        if quota.per != "customer" {
            return self.own(license, quota);
        }
        let in_use = self.licenses.keys().filter(|it| self.is_in_use(**it));
        in_use
            .filter_map(|it| self.own(*it, quota))
            .max_by_key(|it| it.size)
    }

    /// The quota that a license's credits extend: one without routes, then the longest, and then the first.
    pub(super) fn extended(&self, license: usize, meter: Meter) -> Option<Quota> {
        let quotas = self.quotas(license).into_iter();
        let suitable =
            quotas.filter(|it| it.meter == meter && matches!(it.per, "customer" | "license"));
        suitable
            .rev()
            .max_by_key(|it| (it.route.is_none(), it.window.length()))
    }

    /// The start of the account that counts in a window.
    pub(super) fn account(&self, window: WindowId) -> Time {
        self.switched.get(&window).map_or(window.2, |it| it.account)
    }

    /// The start of the newest account in a window with a switch, or 0.
    pub(crate) fn newest_account(&self) -> Time {
        self.switched
            .values()
            .map(|it| it.account)
            .max()
            .unwrap_or(0)
    }

    /// The size of a quota in a window that may have been prorated.
    pub(super) fn size(&self, quota: &Quota, window: WindowId) -> u64 {
        let switched = self.switched.get(&window);
        let prorated = switched.and_then(|it| it.prorated.get(&it.account));
        prorated.map_or(quota.size, |it| {
            (it.sum + quota.size * (it.to - it.until)) / (it.to - it.from)
        })
    }

    /// The size of a quota in a license's plan, without an override.
    pub(crate) fn of_plan(&self, license: usize, name: &str) -> Option<u64> {
        let quotas = &self.plans[&self.licenses[&license].plan][self.version(license) - 1];
        quotas.iter().find(|it| it.name == name).map(|it| it.size)
    }

    /// Every quota that a plan has or had.
    fn all_quotas(&self) -> Vec<Quota> {
        let quotas = self.plans.values().flatten().flatten();
        let by_name: BTreeMap<_, _> = quotas.map(|it| (it.name, *it)).collect();
        by_name.into_values().collect()
    }

    fn switched(&mut self, id: WindowId) -> &mut Switched {
        let account = id.2;
        self.switched.entry(id).or_insert(Switched {
            account,
            ..Switched::default()
        })
    }
}

impl Model {
    /// The number of the terms that were in force at a time.
    pub(super) fn revision_at(&self, time: Time) -> usize {
        self.terms.partition_point(|it| it.since <= time) - 1
    }

    pub(crate) fn terms_at(&self, time: Time) -> &Terms {
        &self.terms[self.revision_at(time)]
    }

    pub(super) fn next_terms(&self, since: Time) -> Terms {
        Terms {
            since,
            ..self.terms_at(since).clone()
        }
    }

    pub(super) fn window_id(&self, license: usize, quota: &Quota, time: Time) -> WindowId {
        let owner = (quota.per != "customer").then_some(license);
        (quota.name, owner, self.window(quota.window, owner, time).0)
    }

    /// The next time at which the terms change by themselves.
    pub(crate) fn next_due(&self) -> Option<Time> {
        let terms = self.terms_at(Time::MAX);
        let ends = terms.licenses.values().flat_map(|it| {
            [
                it.expires,
                it.grace_ends,
                it.overridden.and_then(|it| it.until),
            ]
        });
        let ends = ends.flatten().filter(|end| *end > terms.since);
        ends.chain(self.scheduled.values().map(|it| it.at)).min()
    }

    /// Makes the scheduled changes, and ends the overrides and licenses, that are due by now.
    pub(crate) fn pass_time(&mut self, now: Time) {
        while let Some(due) = self.next_due().filter(|due| *due <= now) {
            self.terms.push(self.next_terms(due));
            for (number, change) in self.scheduled.clone() {
                if change.at == due {
                    let mut license = self.terms_at(due).licenses[&number];
                    (license.plan, license.pinned) = (change.plan, None);
                    self.scheduled.remove(&number);
                    // The change lapses if its license is cancelled.
                    if license.status != "cancelled" {
                        self.set_license(due, number, license, change.on_switch);
                    }
                }
            }
        }
    }

    pub(super) fn set_license(&mut self, now: Time, number: usize, new: License, how: OnSwitch) {
        let (before, mut after) = (self.terms_at(now), self.next_terms(now));
        let old = after.licenses.insert(number, new);
        let Some(old) = old.filter(|old| (old.plan, old.pinned) != (new.plan, new.pinned)) else {
            return self.terms.push(after);
        };
        if let Some(own) = new.overridden.filter(|_| new.overridden == old.overridden)
            && before
                .of_plan(number, own.quota)
                .is_some_and(|size| size < own.size)
            && after
                .of_plan(number, own.quota)
                .is_some_and(|size| own.size < size)
        {
            after.licenses.insert(
                number,
                License {
                    overridden: None,
                    ..new
                },
            );
        }
        for quota in &before.all_quotas() {
            let is_affected = before
                .own(number, quota)
                .or(after.own(number, quota))
                .is_some();
            let id = self.window_id(number, quota, now);
            let window = after.switched(id);
            let left = window.account;
            if now > id.2 {
                window.account_of_plan.entry(old.plan).or_insert(left);
            }
            // A plan that the license returns to continues its count, whatever `on_switch` says.
            if is_affected && !self.was_shared(number, quota) {
                let account = if how == OnSwitch::Reset { now } else { left };
                window.account = *window.account_of_plan.entry(new.plan).or_insert(account);
            }
            if is_affected && how == OnSwitch::Prorate && window.account == left {
                let size = before.in_force(number, quota).map_or(0, |it| it.size);
                let from = left.max(self.created(id.1.unwrap_or(0)));
                let to = self
                    .windows
                    .window(quota.window, id.1.map_or(0, |it| self.created(it)), now)
                    .1;
                let it = (window.prorated.entry(left)).or_insert(Prorated {
                    from,
                    to,
                    until: from,
                    sum: 0,
                });
                (it.sum, it.until) = (it.sum + size * (now - it.until), now);
            }
        }
        self.terms.push(after);
    }

    /// Begins a new period, in which every quota with a window is whole unless licenses share it.
    pub(super) fn begin_period(&mut self, now: Time, calendar: Calendar) {
        self.windows.cut(now, calendar);
        let end = self.period(now).1;
        for change in self.scheduled.values_mut().filter(|it| it.is_at_period_end) {
            change.at = end;
        }
        let (before, mut after) = (self.terms_at(now - 1), self.next_terms(now));
        for quota in before
            .all_quotas()
            .iter()
            .filter(|it| it.window != Window::Open)
        {
            for &number in before.licenses.keys() {
                let is_affected = before
                    .own(number, quota)
                    .or(after.own(number, quota))
                    .is_some();
                if is_affected && !self.was_shared(number, quota) {
                    let window = after.switched(self.window_id(number, quota, now));
                    window.account = now;
                    window.account_of_plan.values_mut().for_each(|it| *it = now);
                }
            }
        }
        self.terms.push(after);
    }

    /// True if another license is or was on a plan that has this quota per customer in any version.
    fn was_shared(&self, license: usize, quota: &Quota) -> bool {
        let plans = &self.terms_at(Time::MAX).plans;
        let has = |plan| {
            plans[plan]
                .iter()
                .flatten()
                .any(|it| it.name == quota.name && !it.is_shadow)
        };
        let mut others = self.terms.iter().flat_map(|it| &it.licenses);
        quota.per == "customer" && others.any(|(number, it)| *number != license && has(&it.plan))
    }
}
