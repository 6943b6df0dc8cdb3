//! Applies the limits of a plan to the requests of one subject, using the timestamps of the log.
//!
//! Unlike [`crate::model::rate::Bucket`], which allows for clock readings that lag, this code takes
//! each timestamp as exact and rounds nothing. A subject's usage is stored separately from the
//! limit and takes 16 bytes, because there can be millions of subjects.

use super::Second;
use crate::base::ids::Units;
use crate::base::time::LedgerTime;
use crate::model::calendar::{Calendar, Span};
use crate::model::catalog::{Pace, Quota};
use crate::model::tariff::{Charge, Tariff};
use crate::model::window::Window;

/// A rate is counted in parts of a unit: as many as there are seconds in an hour, since rates are
/// per hour.
const PARTS_PER_UNIT: u64 = 3600;

/// A plan, as it counts for those of one calendar.
#[derive(Debug)]
pub(super) struct CountedTerms {
    /// In the order of the file.
    pub(super) bounds: Vec<CountedLimit>,
    pub(super) tariff: Tariff,
    /// What a request costs if the file has no routes.
    pub(super) plain: Charge,
}

/// A limit, ready to count.
#[derive(Debug)]
pub(super) struct CountedLimit {
    /// Its place in the candidate's list.
    pub(super) limit: usize,
    /// The index of its limit in the plan, and of its meter in the tariff.
    pub(super) in_plan: (usize, usize),
    /// For the rate of a throttled overage, the index of its quota in the plan.
    pub(super) throttles: Option<usize>,
    /// What may be spent without overage, and at most. A rate counts in parts of a unit.
    included: u64,
    most: u64,
    /// What one unit spends.
    scale: u64,
    refill: Refill,
}

/// How what was spent comes back.
#[derive(Debug)]
enum Refill {
    /// Bit by bit: a token bucket, seen from its empty part.
    Steady { parts_per_second: u64 },
    /// All at once, when a window begins. `now` is the one that the last request lay in.
    Windows {
        window: Window,
        calendar: Calendar,
        now: Span,
    },
}

/// What one subject spent of one limit. All zeros for who never asked.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct SubjectSpending {
    spent: u64,
    /// The first second of the window it was spent in; for a rate up to when the refill is counted.
    at: Second,
}

impl CountedTerms {
    /// Admits a request at all limits, or at none. The error is the place in the candidate's list of
    /// the first limit that has no room for `held`. An admitted request spends `used`, and `overage`
    /// receives the units that it takes beyond each quota.
    ///
    /// * `cells`: one for each bound.
    /// * `at`: not before the last call's.
    pub(super) fn admit(
        &mut self,
        cells: &mut [SubjectSpending],
        at: Second,
        [mut held, mut used]: [Charge; 2],
        overage: &mut [Units],
    ) -> Result<(), usize> {
        for (bound, cell) in self.bounds.iter_mut().zip(cells.iter_mut()) {
            bound.refill(cell, at);
        }
        for throttle in &self.bounds {
            let Some(quota) = throttle.throttles else {
                continue;
            };
            let is_beyond = self.bounds.iter().zip(&*cells).any(|(bound, cell)| {
                bound.in_plan.0 == quota && bound.after(cell, &held) > bound.included
            });
            if !is_beyond {
                let idle = std::iter::once(throttle.in_plan.0).collect();
                (held, used) = (held.without(idle), used.without(idle));
            }
        }
        for (bound, cell) in self.bounds.iter().zip(&*cells) {
            if held.limits.has(bound.in_plan.0) && bound.after(cell, &held) > bound.most {
                return Err(bound.limit);
            }
        }
        for (bound, cell) in self.bounds.iter().zip(cells) {
            let spent = bound.after(cell, &used);
            if matches!(bound.refill, Refill::Windows { .. }) {
                let beyond = spent.saturating_sub(bound.included.max(cell.spent));
                overage[bound.limit] = overage[bound.limit].saturating_add(beyond);
            }
            cell.spent = spent;
        }
        Ok(())
    }
}

impl CountedLimit {
    /// * `limit`: its place in the candidate's list.
    pub(super) fn quota(limit: usize, quota: Quota, cap: Units, calendar: &Calendar) -> Self {
        let refill = Refill::Windows {
            window: quota.window,
            calendar: calendar.clone(),
            now: Span {
                start: LedgerTime(0),
                end: LedgerTime(0),
            },
        };
        Self {
            limit,
            in_plan: (0, 0),
            throttles: None,
            included: quota.units,
            most: quota.units.saturating_add(cap),
            scale: 1,
            refill,
        }
    }

    /// * `limit`: its place in the candidate's list.
    pub(super) fn rate(limit: usize, pace: Pace) -> Self {
        let most = pace.burst.saturating_mul(PARTS_PER_UNIT);
        Self {
            limit,
            in_plan: (0, 0),
            throttles: None,
            included: most,
            most,
            scale: PARTS_PER_UNIT,
            refill: Refill::Steady {
                parts_per_second: pace.rate.units_per_hour(),
            },
        }
    }

    /// What a cell has spent once it is charged.
    fn after(&self, cell: &SubjectSpending, charge: &Charge) -> u64 {
        let (limit, meter) = self.in_plan;
        let cost = if charge.limits.has(limit) {
            charge.cost(meter)
        } else {
            0
        };
        cell.spent.saturating_add(cost.saturating_mul(self.scale))
    }

    fn refill(&mut self, cell: &mut SubjectSpending, at: Second) {
        match &mut self.refill {
            Refill::Steady { parts_per_second } => {
                let seconds = u64::from(at.0.saturating_sub(cell.at.0));
                let came = parts_per_second.saturating_mul(seconds);
                cell.spent = cell.spent.saturating_sub(came);
                cell.at = at;
            }
            Refill::Windows {
                window,
                calendar,
                now,
            } => {
                let time = LedgerTime(u64::from(at.0) * 1000);
                if now.end <= time {
                    // Only the first hours of 1970 lie in no day: some zones had begun it the year
                    // before.
                    let end = time.plus_ms(1000);
                    let unknown = Span { end, ..*now };
                    *now = calendar.span(*window, time).unwrap_or(unknown);
                }
                let start = Second::of_ms(now.start.0);
                if cell.at != start {
                    *cell = SubjectSpending {
                        spent: 0,
                        at: start,
                    };
                }
            }
        }
    }
}
