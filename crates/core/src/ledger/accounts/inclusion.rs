//! [`QuotaSizes`] decides how many units a quota includes if its size has changed within the window.
//!
//! Units do not arrive in the order of their admission. A job that began under a small plan can be
//! settled after much usage under a large one. A window nevertheless includes as many units as if
//! they had arrived in the order of the changes to the catalog. Late units that are within their own
//! quota, but find its room taken by later ones, are *displaced*.

use crate::base::ids::Units;
use crate::base::tagged::is_default;
use crate::base::time::LedgerTime;
use crate::model::catalog::Overage;
use serde::{Deserialize, Serialize};

/// The most changes that an account remembers. Usage from before them counts as one span.
const SIZES_MAX: usize = 32;

/// The sizes under which an account has had usage, oldest first. The one at the start of its window
/// is not listed, so most accounts have none.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct QuotaSizes(Vec<QuotaSize>);

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct QuotaSize {
    since: LedgerTime,
    quota: Units,
    /// The units that are included of those admitted before `since`.
    before: Units,
    /// What happened beyond the quota. It is recorded from cluster version 5 on.
    #[serde(default, skip_serializing_if = "is_default")]
    overage: Option<Overage>,
}

/// The size of a quota and its kind of overage.
pub(super) type Terms = (Units, Option<Overage>);

impl QuotaSizes {
    /// How many of `units` are within their quota, if usage under later terms is left out. Call this
    /// before [`Self::include`], with the same arguments.
    pub(super) fn within(
        &self,
        (since, terms): (Option<LedgerTime>, Terms),
        units: Units,
        total: Units,
    ) -> Units {
        let is_later = |it: &&QuotaSize| Some(it.since) > since && (it.quota, it.overage) != terms;
        let before = self.0.iter().find(is_later).map_or(total, |it| it.before);
        terms.0.saturating_sub(before).min(units)
    }

    /// Returns how many of `units` an account includes, in addition to the `total` so far. They were
    /// admitted under `quota`, which held from `since` on, or from the window's start for `None`.
    pub(super) fn include(
        &mut self,
        (since, (quota, overage)): (Option<LedgerTime>, Terms),
        units: Units,
        total: Units,
    ) -> Units {
        let mut later = self
            .0
            .split_off(self.0.partition_point(|it| Some(it.since) <= since));
        let before = later.first().map_or(total, |next| next.before);
        if let Some(since) = since.filter(|it| self.0.last().is_none_or(|last| last.since < *it)) {
            self.0.push(QuotaSize {
                since,
                quota,
                before,
                overage,
            });
        }
        let fill =
            |sum: Units, units: Units, quota: Units| sum.saturating_add(units).min(quota).max(sum);
        let mut sum = fill(before, units, quota);
        let ends: Vec<_> = later
            .iter()
            .skip(1)
            .map(|it| it.before)
            .chain([total])
            .collect();
        for (size, end) in later.iter_mut().zip(ends) {
            let own = end.saturating_sub(std::mem::replace(&mut size.before, sum));
            sum = fill(sum, own, size.quota);
        }
        self.0.append(&mut later);
        self.0.drain(..self.0.len().saturating_sub(SIZES_MAX));
        sum.saturating_sub(total).min(units)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The included units of each arrival, which has the time of a change, a quota and units.
    fn included<const N: usize>(arrivals: [(u64, Units, Units); N]) -> [Units; N] {
        let (mut sizes, mut total) = (QuotaSizes::default(), 0);
        arrivals.map(|(since, quota, units)| {
            let since = (since > 0).then_some(LedgerTime(since));
            let included = sizes.include((since, (quota, None)), units, total);
            total += included;
            included
        })
    }

    #[test]
    fn the_order_of_arrival_does_not_change_how_many_units_are_included() {
        assert_eq!(included([(0, 100, 130), (1, 1000, 950)]), [100, 900]);
        assert_eq!(included([(1, 1000, 950), (0, 100, 130)]), [950, 50]);
        assert_eq!(
            included([(1, 1000, 500), (0, 100, 40), (0, 100, 70)]),
            [500, 40, 60]
        );
        assert_eq!(included([(0, 1000, 500), (1, 100, 100)]), [500, 0]);
        assert_eq!(included([(1, 100, 100), (0, 1000, 500)]), [100, 400]);
        assert_eq!(
            included([(2, 90, 20), (0, 30, 20), (1, 50, 40)]),
            [20, 20, 30]
        );
    }
}
