//! Computes how much of a rate or of permits each edge should have. [`super::allocation`] then
//! moves the shares towards these targets.
//!
//! The split is max-min fair: each edge gets what it wants, or an equal part if there is not
//! enough. Any surplus is spread in proportion to demand. For the burst, each edge first gets room
//! for its largest check, and the rest is split in the same proportion as the refill rate.

use crate::base::ids::Units;
use crate::model::rate::Rate;
use crate::model::share::{DIVIDE_MS, Share};
use std::cmp::Reverse;

/// The demand, in units per hour, that amounts to one unit per measurement. Rarer checks arrive in
/// batches far above their mean, so they get this weight when the surplus and the caps are split.
const RARE: u64 = 3_600_000 / DIVIDE_MS;

/// Every edge with demand counts as wanting at least a hundredth of the rate, so that it has
/// something when its traffic grows. These minimums together are at most a tenth of the rate
/// (`ALL_LEAST_PART`), because they are taken from the edges that want more.
const LEAST_PART: u64 = 100;
const ALL_LEAST_PART: u64 = 10;

/// An edge that has demand for an account.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct DemandingEdge {
    /// Units per hour for a rate, or units for permits.
    pub(super) want: u64,
    /// The largest single check.
    pub(super) cost: Units,
    /// The units that its checks want at once. This is at least `cost`.
    pub(super) batch: Units,
    /// Its position in the order of service. The lowest was served least recently.
    pub(super) served: u64,
    /// True if its checks have been refused for several seconds.
    pub(super) pressed: bool,
    /// True if asking the issuer does not work for it, so that it needs a share.
    pub(super) needs_share: bool,
}

/// A percentage of a number, rounded down.
pub(super) fn percent(of: u64, percent: u64) -> u64 {
    scaled(of, percent, 100)
}

/// `of · part / whole`, rounded down; 0 where `whole` is 0.
fn scaled(of: u64, part: u64, whole: u64) -> u64 {
    let product = u128::from(of).saturating_mul(u128::from(part));
    let scaled = product.checked_div(u128::from(whole)).unwrap_or(0);
    u64::try_from(scaled).unwrap_or(u64::MAX)
}

pub(super) fn sum(numbers: impl Iterator<Item = u64>) -> u64 {
    numbers.fold(0, u64::saturating_add)
}

/// True if a burst is too small to divide between these edges, so that all must ask the issuer. If
/// it `was` too small before, it must be twice as large to be divided again.
pub(super) fn is_too_small(burst: Units, askers: &[DemandingEdge], was: bool) -> bool {
    let costs = sum(askers.iter().map(|asker| asker.cost));
    let least = costs.saturating_mul(if was { 4 } else { 2 });
    burst < least
}

/// Splits the divided part of a rate into one share per asker.
pub(super) fn of_rate(divided: Share, askers: &[DemandingEdge]) -> Vec<Share> {
    let budget = divided.refill.units_per_hour();
    let least = least_want(budget, askers);
    let wants: Vec<u64> = askers.iter().map(|asker| asker.want.max(least)).collect();
    let refills = with_surplus(budget, &wants, RARE);
    let costs = sum(askers.iter().map(|asker| asker.cost));
    let rest = divided.cap.saturating_sub(costs);
    let refilled = sum(refills.iter().map(|refill| RARE.max(*refill)));
    let part = |(asker, refill): (&DemandingEdge, &u64)| {
        let of_rest = scaled(rest, RARE.max(*refill), refilled);
        share(*refill, asker.cost.saturating_add(of_rest))
    };
    askers.iter().zip(&refills).map(part).collect()
}

/// The share of an edge whose demand is unknown: an equal part for each of `edges`, with room for one
/// check, as far as that is `free`.
pub(super) fn first(divided: Share, free: Share, edges: usize, cost: Units) -> Share {
    let part = |of| scaled(of, 1, edges as u64);
    let refill = part(divided.refill.units_per_hour()).min(free.refill.units_per_hour());
    share(refill, part(divided.cap).max(cost).min(free.cap))
}

/// Splits a saturated rate. Units that overflow at one edge are lost to the edges that are
/// refusing, and small caps overflow often (`docs/internals/rates.md`). The units left by rounding
/// therefore go to the smallest caps, and beyond the minimum an edge gets only the [`usable`] part
/// of what it wants.
pub(super) fn of_saturated_rate(divided: Share, askers: &[DemandingEdge]) -> Vec<Share> {
    let mut parts = of_rate(divided, askers);
    let left = divided
        .cap
        .saturating_sub(sum(parts.iter().map(|part| part.cap)));
    let mut smallest: Vec<&mut Share> = parts.iter_mut().filter(|part| !part.is_none()).collect();
    smallest.sort_by_key(|part| (part.cap, Reverse(part.refill)));
    for (part, _) in smallest.into_iter().zip(0..left) {
        part.cap = part.cap.saturating_add(1);
    }
    let budget = divided.refill.units_per_hour();
    let least = least_want(budget, askers);
    let want = |(asker, part): (&DemandingEdge, &Share)| {
        let beyond = asker.want.saturating_sub(least);
        // An edge gets at least a third, so that large batches do not starve it.
        least.saturating_add(usable(beyond, part.cap, asker.batch.min(part.cap)))
    };
    let wants: Vec<u64> = askers.iter().zip(&parts).map(want).collect();
    let refills = with_surplus(budget, &wants, 1);
    let shares = refills.into_iter().zip(parts);
    shares
        .map(|(refill, part)| share(refill, part.cap))
        .collect()
}

/// The part of a demand that can be granted with little overflow. If the cap has room for `n`
/// batches, that is `n / (n + 2)`, or `n / 3` if `n` is below one. The formula was measured for
/// batches at random times.
pub(super) fn usable(want: u64, cap: Units, batch: Units) -> u64 {
    let whole = cap.max(batch).saturating_add(batch.saturating_mul(2));
    scaled(want, cap, whole)
}

/// See [`LEAST_PART`].
fn least_want(budget: u64, askers: &[DemandingEdge]) -> u64 {
    let count = u64::try_from(askers.len()).unwrap_or(u64::MAX);
    budget.div_ceil(LEAST_PART.max(count.saturating_mul(ALL_LEAST_PART)))
}

/// Builds a share of a rate. One without refill or without capacity is no share at all.
fn share(per_hour: u64, cap: Units) -> Share {
    if per_hour == 0 || cap == 0 {
        return Share::NONE;
    }
    let refill = Rate::per_hour_at_most(per_hour);
    Share { refill, cap }
}

/// Splits permits into one share per asker. If there are fewer permits than edges, the edges served
/// least recently get one each.
pub(super) fn of_permits(permits: Units, askers: &[DemandingEdge]) -> Vec<Share> {
    let count = u64::try_from(askers.len()).unwrap_or(u64::MAX);
    let caps = if permits < count {
        let mut order: Vec<usize> = (0..askers.len()).collect();
        order.sort_by_key(|at| askers.get(*at).map(|asker| asker.served));
        let mut caps = vec![0; askers.len()];
        for at in order
            .into_iter()
            .take(usize::try_from(permits).unwrap_or(usize::MAX))
        {
            if let Some(cap) = caps.get_mut(at) {
                *cap = 1;
            }
        }
        caps
    } else {
        let wants: Vec<u64> = askers.iter().map(|asker| asker.want.max(1)).collect();
        with_surplus(permits, &wants, 1)
    };
    let share = |cap: u64| Share {
        refill: Rate::ZERO,
        cap,
    };
    caps.into_iter().map(share).collect()
}

/// Max-min fair parts, plus the surplus in proportion to demand. Each demand weighs at least
/// `least`.
fn with_surplus(budget: u64, wants: &[u64], least: u64) -> Vec<u64> {
    let mut parts = max_min(budget, wants);
    let surplus = budget.saturating_sub(sum(parts.iter().copied()));
    let weights = wants.iter().map(|want| least.max(*want));
    let wanted = sum(weights.clone());
    for (part, want) in parts.iter_mut().zip(weights) {
        *part = part.saturating_add(scaled(surplus, want, wanted));
    }
    parts
}

/// Gives each edge what it wants, or an equal part of what the edges that want less leave over.
fn max_min(budget: u64, wants: &[u64]) -> Vec<u64> {
    let mut order: Vec<usize> = (0..wants.len()).collect();
    order.sort_by_key(|at| wants.get(*at));
    let mut parts = vec![0; wants.len()];
    let (mut left, mut count) = (budget, u64::try_from(wants.len()).unwrap_or(u64::MAX));
    for at in order {
        if let (Some(part), Some(want)) = (parts.get_mut(at), wants.get(at)) {
            *part = left.checked_div(count).unwrap_or(0).min(*want);
            left = left.saturating_sub(*part);
            count = count.saturating_sub(1);
        }
    }
    parts
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::shares::divider::mode::Mode;
    use expect_test::{Expect, expect};

    fn askers(wants: &[u64]) -> Vec<DemandingEdge> {
        let asker = |(place, want): (usize, &u64)| DemandingEdge {
            want: *want,
            cost: 1,
            batch: 1,
            served: place as u64,
            pressed: false,
            needs_share: false,
        };
        wants.iter().enumerate().map(asker).collect()
    }

    #[track_caller]
    fn check(parts: &[Share], expected: &Expect) {
        let text = |share: &Share| format!("{}+{}", share.refill.units_per_hour(), share.cap);
        let texts: Vec<String> = parts.iter().map(text).collect();
        expected.assert_eq(&texts.join(" "));
    }

    #[test]
    fn a_rate_goes_to_those_who_want_it() {
        let whole = Share {
            refill: Rate::per_hour(1_000_000).unwrap(),
            cap: 40,
        };
        let of = |wants: &[u64]| of_rate(Mode::Shared.divided(whole), &askers(wants));
        // A single edge gets everything. Several get fair parts of a shortage, or split the
        // surplus.
        check(&of(&[1]), &expect!["950000+38"]);
        check(
            &of(&[100_000, 5_000_000, 700_000]),
            &expect!["100000+4 425000+16 425000+16"],
        );
        check(&of(&[100_000, 300_000]), &expect!["237500+10 712500+28"]);
        // For rare checks, the exact estimate makes little difference.
        check(&of(&[1000, 9000]), &expect!["475000+19 475000+19"]);
    }

    #[test]
    fn of_a_rate_that_is_used_up_light_edges_get_room_and_less_than_would_run_over() {
        let whole = Share {
            refill: Rate::per_hour(36_000).unwrap(),
            cap: 10,
        };
        let (divided, askers) = (
            Mode::Saturated.divided(whole),
            askers(&[80_000, 4000, 4000]),
        );
        check(
            &of_rate(divided, &askers),
            &expect!["27640+3 4000+2 4000+2"],
        );
        check(
            &of_saturated_rate(divided, &askers),
            &expect!["30556+3 2542+3 2542+3"],
        );
    }

    #[test]
    fn no_batch_takes_more_than_two_thirds_of_a_want() {
        let whole = Share {
            refill: Rate::per_hour(1_000_000).unwrap(),
            cap: 60,
        };
        let refill = |batch| {
            let mut askers = askers(&[5_000_000, 600_000]);
            askers[1].batch = batch;
            of_saturated_rate(whole, &askers)[1].refill.units_per_hour()
        };
        let refills = [1, 15, 30, u64::MAX].map(refill);
        assert_eq!(refills, [500_000, 305_000, 206_666, 206_666]);
    }

    #[test]
    fn permits_are_divided_whole_and_go_round_where_they_are_few() {
        check(
            &of_permits(10, &askers(&[2, 50, 1])),
            &expect!["0+2 0+7 0+1"],
        );
        check(&of_permits(10, &askers(&[1, 3])), &expect!["0+2 0+7"]);
        check(&of_permits(2, &askers(&[9, 1, 1])), &expect!["0+1 0+1 0+0"]);
    }

    #[test]
    fn a_burst_is_divided_again_only_when_it_has_become_large() {
        let three = askers(&[1, 1, 1]);
        assert!(is_too_small(5, &three, false) && !is_too_small(6, &three, false));
        assert!(is_too_small(11, &three, true) && !is_too_small(12, &three, true));
    }
}
