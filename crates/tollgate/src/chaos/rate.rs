//! Checks that a rate limit held over all edges together, in every interval of a run.

use super::checker::measurement;
use super::observed::{Admission, millis};
use super::report::Property;
use super::report::text::span;
use crate::cli::output::number;
use serde::Serialize;
use std::time::Duration;

/// A rate limit, in units.
#[derive(Clone, Copy)]
pub(crate) struct Rate {
    pub(crate) per_second: u64,
    pub(crate) burst: u64,
}

/// The units admitted in an interval of time.
#[derive(Clone, Copy, Serialize)]
struct Interval {
    admitted: u64,
    /// The length of the interval, rounded up.
    ms: u64,
    /// The most that the rate allows in this time.
    #[serde(skip)]
    most: u64,
}

/// The units admitted for a customer that constantly asked for more than its rate.
#[derive(Serialize)]
pub(crate) struct RateLimited {
    /// From before its first check until after its last answer.
    all: Interval,
    /// The interval in which the admitted units came closest to the limit, or exceeded it most.
    /// Every interval from a request to a response is considered.
    tightest: Interval,
}

impl Rate {
    /// Judges the admissions of a load that took `lasted`.
    pub(crate) fn judge(
        self,
        admissions: &[Admission],
        lasted: Duration,
    ) -> (Property, RateLimited) {
        let Self { per_second, burst } = self;
        let interval = |admitted, lasted: Duration| {
            let ms = millis(lasted).saturating_add(1);
            let most = burst.saturating_add(per_second.saturating_mul(ms).div_ceil(1000));
            Interval { admitted, ms, most }
        };
        let all = interval(admissions.iter().map(|it| it.cost).sum(), lasted);
        let mut tightest = all;
        let mut ends = admissions.to_vec();
        ends.sort_unstable_by_key(|admission| admission.answered);
        for Admission { asked: begin, .. } in admissions {
            let mut admitted = 0;
            // A check that was both sent and answered in the interval was admitted in it.
            for admission in ends.iter().filter(|admission| admission.asked >= *begin) {
                admitted += admission.cost;
                let seen = interval(admitted, admission.answered - *begin);
                if seen.most + tightest.admitted < tightest.most + seen.admitted {
                    tightest = seen;
                }
            }
        }
        let [whole, part] = [all, tightest].map(|it| {
            let [admitted, most] = [it.admitted, it.most].map(number);
            format!("{admitted} of at most {most} in {}", span(it.ms))
        });
        let name = format!("A rate of {per_second}/s with a burst of {burst} holds");
        let measured = format!("Edges admitted {whole}, and {part} in the tightest interval.");
        // Such a customer must still get at least its burst.
        let holds = tightest.admitted <= tightest.most && all.admitted >= burst;
        (
            measurement(&name, holds, measured),
            RateLimited { all, tightest },
        )
    }
}

#[cfg(test)]
mod tests {
    use super::super::report::Status::{Held, Violated};
    use super::*;

    #[test]
    fn one_second_of_an_idle_minute_must_have_the_burst_and_stay_within_the_rate() {
        let (per_second, burst, asked) = (200, 100, std::time::Instant::now());
        let answered = asked + Duration::from_millis(999);
        for (cost, status) in [(99, Violated), (100, Held), (300, Held), (301, Violated)] {
            let admissions = [Admission {
                asked,
                answered,
                cost,
            }];
            let rate = Rate { per_second, burst };
            let (property, _) = rate.judge(&admissions, Duration::from_secs(60));
            assert_eq!(property.status, status);
            let tightest = format!("{cost} of at most 300 in 1 s");
            assert!(property.measured.contains(&tightest), "{property:?}");
        }
    }
}
