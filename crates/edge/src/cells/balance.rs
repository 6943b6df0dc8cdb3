//! [`Balance`]: what this edge owes to one rate, or has paid to it in excess.
//!
//! Usage that is known only afterwards is a *debt*. It is repaid with real units, from the edge's
//! share or from the issuer (`driver/rates/repayments.rs`), and the edge admits nothing meanwhile.
//!
//! Units that a reservation did not use are a *credit*, which later checks spend first. A credit
//! shrinks as fast as the rate refills, counted from when its units were taken. Had they stayed in
//! the bucket, it might have overflowed by that much. Buckets and credits together therefore never
//! hold more than the burst, which keeps **invariant I4**.

use tollgate_core::base::ids::Units;
use tollgate_core::base::time::Mono;
use tollgate_core::model::catalog::Pace;
use tollgate_core::model::share::most_by_another;

/// A credit counts in this many parts of a unit, so that one unit an hour is one part a millisecond.
const PARTS: u128 = 3_600_000;
/// A debt is forgotten this long after it last grew, because its limit may have been removed.
const DEBT_KEPT_MS: u64 = 2 * 3_600_000;

/// The debt or credit of one rate at this edge.
#[derive(Debug)]
pub(crate) struct Balance {
    pace: Pace,
    /// When `pace` last changed. Units that were taken until then are not given back.
    changed_at: Option<Mono>,
    debt: Units,
    debt_until: Mono,
    /// The credit in parts, before the refill since `credit_since` is deducted.
    credit: u128,
    credit_since: Mono,
}

impl Balance {
    pub(crate) fn new(pace: Pace) -> Self {
        Self {
            pace,
            changed_at: None,
            debt: 0,
            debt_until: Mono(0),
            credit: 0,
            credit_since: Mono(0),
        }
    }

    pub(crate) fn burst(&self) -> Units {
        self.pace.burst
    }

    /// Follows a change of the limit. The credit is dropped, because the rate may now refill faster
    /// than the credit has shrunk.
    pub(crate) fn set_pace(&mut self, now: Mono, pace: Pace) {
        if pace != self.pace {
            (self.pace, self.changed_at, self.credit) = (pace, Some(now), 0);
            self.debt = self.debt.min(self.debt_max());
        }
    }

    /// The largest debt: the burst and an hour of the rate. Usage beyond it is not owed.
    fn debt_max(&self) -> Units {
        let hour = self.pace.rate.units_per_hour();
        self.pace.burst.saturating_add(hour)
    }

    pub(crate) fn debt(&self, now: Mono) -> Units {
        if now < self.debt_until { self.debt } else { 0 }
    }

    pub(crate) fn credit(&self, now: Mono) -> Units {
        let parts = self.shrunk(now, self.credit, self.credit_since);
        Units::try_from(parts / PARTS).unwrap_or(Units::MAX)
    }

    /// What is left of `parts` that were taken at `since`.
    fn shrunk(&self, now: Mono, parts: u128, since: Mono) -> u128 {
        let ms = most_by_another(now.since_ms(since));
        parts.saturating_sub(u128::from(self.pace.rate.units_per_hour()) * u128::from(ms))
    }

    /// Adds usage that no check has paid for.
    pub(crate) fn owe(&mut self, now: Mono, units: Units) {
        let unpaid = units - self.spend(now, units);
        self.debt = self.debt(now).saturating_add(unpaid).min(self.debt_max());
        self.debt_until = now.plus_ms(DEBT_KEPT_MS);
    }

    /// Lowers the debt by units that were taken from the rate.
    pub(crate) fn repay(&mut self, units: Units) {
        self.debt = self.debt.saturating_sub(units);
    }

    /// Takes up to `units` from the credit, and returns how many it took.
    pub(crate) fn spend(&mut self, now: Mono, units: Units) -> Units {
        let spent = units.min(self.credit(now));
        self.credit -= u128::from(spent) * PARTS;
        spent
    }

    /// Gives back unused units that were taken from the rate at `taken_at` or later.
    pub(crate) fn give_back(&mut self, now: Mono, units: Units, taken_at: Mono) {
        if self.changed_at.is_some_and(|at| taken_at <= at) {
            return;
        }
        let parts = u128::from(units) * PARTS;
        if self.shrunk(now, self.credit, self.credit_since) == 0 {
            (self.credit, self.credit_since) = (parts, taken_at);
        } else {
            self.credit += self.shrunk(now, parts, taken_at);
        }
        let repaid = self.spend(now, self.debt(now));
        self.repay(repaid);
    }

    /// The ms that the whole rate needs to refill the debt and `cost` more.
    pub(crate) fn wait_ms(&self, now: Mono, cost: Units) -> u64 {
        let parts = u128::from(self.debt(now).saturating_add(cost)) * PARTS;
        let ms = parts.div_ceil(self.pace.rate.units_per_hour().max(1).into());
        u64::try_from(ms).unwrap_or(u64::MAX)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tollgate_core::model::rate::Bucket;

    fn pace(rate: &str, burst: Units) -> Pace {
        let rate = rate.parse().unwrap();
        Pace { rate, burst }
    }

    #[test]
    fn a_debt_is_bounded_and_is_forgotten_in_the_end() {
        let mut balance = Balance::new(pace("1/s", 100));
        balance.owe(Mono(0), Units::MAX);
        assert_eq!(balance.debt(Mono(0)), 3700);
        balance.repay(3690);
        assert_eq!(balance.wait_ms(Mono(0), 2), 12_000);
        assert_eq!(balance.debt(Mono(DEBT_KEPT_MS)), 0);
    }

    #[test]
    fn a_credit_pays_debts_shrinks_with_the_refill_and_ends_with_its_limit() {
        let mut balance = Balance::new(pace("1/s", 1000));
        balance.owe(Mono(0), 90);
        balance.give_back(Mono(9000), 890, Mono(0));
        assert_eq!(balance.debt(Mono(9000)), 0);
        assert_eq!(balance.credit(Mono(9000)), 790);
        assert_eq!(balance.credit(Mono(99_000)), 700);
        balance.set_pace(Mono(99_000), pace("2/s", 1000));
        balance.give_back(Mono(99_001), 500, Mono(98_000));
        assert_eq!(balance.credit(Mono(99_001)), 0);
    }

    /// Reservations overlap and use a part of their units. One ideal bucket must be able to supply
    /// what each really used, at the time when it was admitted.
    #[test]
    fn giving_back_never_exceeds_burst_plus_rate_times_time() {
        let (pace, mut seed, mut spent) = (pace("100/s", 1000), 1_u64, 0);
        let mut below = |bound: u64| {
            seed = seed.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
            (seed >> 33) % bound
        };
        let mut bucket = Bucket::full(Mono(0), pace.rate, pace.burst);
        let (mut balance, mut now, mut open) = (Balance::new(pace), Mono(0), Vec::new());
        // In tenths of a unit, of which one comes each millisecond.
        let mut ideal = 10_000;
        for _ in 0..50_000 {
            let pause = below(12).pow(3) * below(2) * below(4);
            now = now.plus_ms(pause);
            ideal = (ideal + pause).min(10_000);
            let cost = 1 + below(900);
            if bucket.take(now, cost.saturating_sub(balance.credit(now))) {
                spent += balance.spend(now, cost);
                let used = cost * below(3) / 2;
                ideal = ideal.checked_sub(used * 10).expect("the bound holds");
                open.push((cost - used, now));
            }
            if below(2) == 0
                && let Some((unused, at)) = open.pop()
            {
                balance.give_back(now, unused, at);
            }
        }
        assert!(spent > 100_000, "{spent}");
    }
}
