//! Checks the demo's guarantees by comparing the responses that clients received with the ledger.

use super::ms;
use super::story::{BURST, RAISED, RATE, Story, WINDOWS};
use crate::admin::responses::Accounts;
use crate::cli::output::{duration, number, table};
use crate::harness::load::{Admission, Tally};
use serde::Serialize;
use std::collections::BTreeMap;
use std::time::Duration;

/// Lease traffic of both edges over a stretch of time.
#[derive(Debug, Clone, Copy, Default, Serialize)]
pub struct Leases {
    /// Round trips: leases and resolves.
    pub round_trips: u64,
    /// Checks decided.
    pub checks: u64,
}

impl Leases {
    /// Adds the counters of an edge's metrics page.
    pub fn add(&mut self, metrics: &str) {
        for line in metrics.lines() {
            let Some((series, value)) = line.rsplit_once(' ') else {
                continue;
            };
            let name = series.split('{').next().unwrap_or(series);
            let value = value.parse::<f64>().map_or(0, as_count);
            match name {
                "tollgate_edge_leases_total" | "tollgate_edge_resolves_total" => {
                    self.round_trips += value;
                }
                "tollgate_checks_total" => self.checks += value,
                _ => {}
            }
        }
    }

    /// Returns the increase since an earlier reading.
    #[must_use]
    pub fn since(&self, before: &Self) -> Self {
        Self {
            round_trips: self.round_trips.saturating_sub(before.round_trips),
            checks: self.checks.saturating_sub(before.checks),
        }
    }

    /// Round trips per thousand checks, in tenths.
    fn per_thousand(&self) -> String {
        let tenths = (self.round_trips * 10_000)
            .checked_div(self.checks)
            .unwrap_or(0);
        format!("{}.{}", tenths / 10, tenths % 10)
    }
}

#[allow(
    clippy::cast_possible_truncation,
    clippy::cast_sign_loss,
    reason = "a counter of a metrics page is a whole number far below 2^53"
)]
fn as_count(value: f64) -> u64 {
    value as u64
}

/// The failover after a node was killed.
#[derive(Debug, Serialize)]
pub struct Takeover {
    /// The node's role, such as "the Raft leader".
    pub what: &'static str,
    /// The node's id.
    pub node: u64,
    /// Slots it issued.
    pub slots: usize,
    /// The time from the kill until all its slots had a live issuer.
    pub without_issuer_ms: u64,
}

/// How long the edges took to apply the changes made during the demo.
#[derive(Debug, Serialize)]
pub struct Changes {
    /// From the acknowledged raise until both edges admitted again.
    pub raise_ms: u64,
    /// From the acknowledged revocation until both edges refused.
    pub revoke_ms: u64,
    /// False if these times are only reported, and do not decide the verdict.
    #[serde(skip)]
    pub are_judged: bool,
}

impl Changes {
    fn were_late(&self) -> bool {
        self.are_judged && self.raise_ms.max(self.revoke_ms) > CHANGE_MS_MAX
    }
}

/// The units admitted in an interval of time.
#[derive(Debug, Clone, Copy, Serialize)]
pub struct Interval {
    /// The units admitted, according to the responses.
    pub admitted: u64,
    /// The length of the interval in milliseconds, rounded up.
    pub ms: u64,
}

impl Interval {
    /// The most that the rate allows in this time, over all edges together.
    #[must_use]
    pub fn most(&self) -> u64 {
        BURST.saturating_add(RATE.saturating_mul(self.ms).div_ceil(1000))
    }
}

/// The units admitted for the customer that exceeded its rate limit.
#[derive(Debug, Clone, Copy, Serialize)]
pub struct RateLimited {
    /// From before its first check until after its last answer.
    pub all: Interval,
    /// The interval in which the admitted units came closest to the limit, or exceeded it most.
    /// Every interval from a request to a response is considered.
    pub tightest: Interval,
}

/// The former name of [`RateLimited`].
pub type Paced = RateLimited;

impl RateLimited {
    /// Evaluates the admissions of a run that took `lasted`.
    #[must_use]
    pub fn new(admissions: &[Admission], lasted: Duration) -> Self {
        let interval = |admitted, lasted: Duration| Interval {
            admitted,
            ms: ms(lasted).saturating_add(1),
        };
        let all = interval(
            admissions.iter().map(|admission| admission.cost).sum(),
            lasted,
        );
        let mut tightest = all;
        let mut ends = admissions.to_vec();
        ends.sort_unstable_by_key(|admission| admission.answered);
        for Admission { asked: begin, .. } in admissions {
            let mut admitted = 0;
            // A check that was both sent and answered in the interval was admitted in it.
            for admission in ends.iter().filter(|admission| admission.asked >= *begin) {
                admitted += admission.cost;
                let seen = interval(admitted, admission.answered - *begin);
                if seen.most() + tightest.admitted < tightest.most() + seen.admitted {
                    tightest = seen;
                }
            }
        }
        Self { all, tightest }
    }
}

/// The measurements taken while the demo ran.
#[derive(Debug)]
pub struct Figures {
    /// How far ledger time was ahead of this machine's clock at the end.
    pub ledger_ahead_ms: u64,
    /// Leases while clients came for the first time.
    pub cold: Leases,
    /// Leases under sustained load on one account.
    pub hot: Leases,
    /// The customer with a rate.
    pub paced: RateLimited,
    /// The kills.
    pub takeovers: Vec<Takeover>,
    /// The changes.
    pub changes: Changes,
}

/// The ledger's state at the end of the demo.
#[derive(Debug)]
pub struct Ledger {
    /// The quota accounts.
    pub accounts: Accounts,
    /// Metered units by customer.
    pub usage: BTreeMap<String, u64>,
}

/// The longest allowed time for a change to reach every connected edge, in ms (promise P7).
const CHANGE_MS_MAX: u64 = 1_000;

/// How far ledger time may be ahead of a correct clock, in ms. Windows would start early by the
/// same amount.
const LEDGER_AHEAD_MS_MAX: u64 = tollgate_core::cluster::guarded_clock::AGREE_MS;

/// An account for which a guarantee was violated.
#[derive(Debug, Serialize)]
pub struct Broken {
    /// Its name.
    pub account: String,
    /// What is wrong.
    pub what: String,
}

/// The result of the demo, with the figures that it is based on.
#[derive(Debug, Serialize)]
pub struct Verdict {
    /// Whether every promise held.
    pub holds: bool,
    /// Checks decided.
    pub checks: u64,
    /// Decisions by reason; `ok` are those allowed.
    pub reasons: BTreeMap<String, u64>,
    /// The units of checks without a response, plus the checks that were not sent or not decided.
    pub unknown: u64,
    /// Accounts compared.
    pub accounts: usize,
    /// Units admitted, by clients' answers.
    pub admitted: u64,
    /// Units settled, by the ledger's accounts.
    pub settled: u64,
    /// Units metered, by the usage records.
    pub metered: u64,
    /// Units admitted beyond a limit.
    pub over_issued: u64,
    /// The differences between admitted, settled and metered units, summed over all accounts. It
    /// must be 0, because the demo kills no edge and so can lose no usage.
    pub metering_difference: u64,
    /// Units of `excess` in the ledger.
    pub excess: u64,
    /// Units still outstanding at the end. They were in the pools of killed issuers and were never
    /// admitted.
    pub stranded: u64,
    /// Checks of the `hot` customer that were refused, although its edge held units.
    pub held_refused: u64,
    /// Checks refused while their account had units elsewhere: at the other edge for longer than a
    /// recall may take, or at an issuer that had just been killed. This happens with tiny quotas on
    /// a busy machine and violates no guarantee.
    pub elsewhere_refused: u64,
    /// The first few accounts with a violation.
    pub broken: Vec<Broken>,
    /// Leases while clients came for the first time.
    pub cold: Leases,
    /// Leases under sustained load on one account.
    pub hot: Leases,
    /// Latency of a check over HTTP in nanoseconds: p50, p99, p99.9.
    pub latency_ns: [u64; 3],
    /// The customer with a rate.
    pub paced: RateLimited,
    /// The units that this customer used of its daily quota. If the demo spans midnight, this is
    /// the larger of the two days.
    pub day: u64,
    /// How far ledger time was ahead of this machine's clock at the end, while one node's clock was
    /// far ahead.
    pub ledger_ahead_ms: u64,
    /// The kills.
    pub takeovers: Vec<Takeover>,
    /// The changes.
    pub changes: Changes,
}

/// The daily quota of the `hasty` customer.
const DAY: (&str, u64) = WINDOWS[0];

/// Broken accounts shown.
const BROKEN_SHOWN: usize = 10;

impl Verdict {
    /// Compares the clients' tally with the ledger and evaluates every guarantee.
    #[must_use]
    pub fn new(story: &Story, tally: &Tally, ledger: &Ledger, figures: Figures) -> Self {
        let Figures {
            ledger_ahead_ms,
            cold,
            hot,
            paced,
            takeovers,
            changes,
        } = figures;
        let mut this = Self {
            holds: false,
            checks: tally.decided(),
            reasons: tally.reasons.clone(),
            unknown: tally.unknown_units() + tally.unsent + tally.undecided,
            accounts: story.customers.len(),
            admitted: tally.admitted.iter().sum(),
            settled: 0,
            metered: 0,
            over_issued: 0,
            metering_difference: 0,
            excess: 0,
            stranded: 0,
            held_refused: tally.refused_for_units[story.hot],
            elsewhere_refused: 0,
            broken: Vec::new(),
            cold,
            hot,
            latency_ns: [0.5, 0.99, 0.999].map(|q| tally.latency.value_at_quantile(q)),
            paced,
            day: 0,
            ledger_ahead_ms,
            takeovers,
            changes,
        };
        for subject in 0..story.customers.len() {
            this.judge(story, tally, ledger, subject);
        }
        this.holds = this.over_issued == 0
            && this.metering_difference == 0
            && this.excess == 0
            && this.held_refused == 0
            && this.paced.all.admitted >= BURST
            && this.paced.tightest.admitted <= this.paced.tightest.most()
            && this.ledger_ahead_ms <= LEDGER_AHEAD_MS_MAX
            && !this.changes.were_late();
        this
    }

    fn judge(&mut self, story: &Story, tally: &Tally, ledger: &Ledger, subject: usize) {
        let account = story.account(subject);
        let admitted = tally.admitted[subject];
        let row = ledger.accounts.get(&account);
        let settled = row.map_or(0, |row| row.settled);
        let customer = &*story.customers[subject].id;
        let metered = ledger.usage.get(customer).copied().unwrap_or(0);
        let limit = story.limit(subject);
        self.settled += settled;
        self.metered += metered;
        self.excess += row.map_or(0, |row| row.excess);
        let mut over = admitted.saturating_sub(limit);
        // A check without a response may have been admitted, so it can explain up to its cost in
        // settled usage.
        let most = admitted + tally.unknown[subject];
        let off = |counted: u64| admitted.saturating_sub(counted) + counted.saturating_sub(most);
        let mut difference = off(settled)
            .max(off(metered))
            .max(settled.abs_diff(metered));
        if subject == story.hasty {
            for (window, units) in WINDOWS {
                let rows = || ledger.accounts.of_limit(customer, window);
                difference = difference.max(off(rows().map(|row| row.settled).sum()));
                // Check each window separately, because the demo may run past midnight.
                over += rows()
                    .map(|row| row.settled.saturating_sub(units))
                    .sum::<u64>();
            }
        }
        self.over_issued += over;
        self.metering_difference += difference;
        let refused = tally.refused_for_units[subject];
        let mut break_with = |what: String| {
            if self.broken.len() < BROKEN_SHOWN {
                self.broken.push(Broken {
                    account: account.clone(),
                    what,
                });
            }
        };
        if over > 0 {
            break_with(format!("admitted {admitted} of {limit}"));
        }
        if difference > 0 {
            break_with(format!(
                "clients were admitted {admitted}, the ledger settled {settled} and metered {metered}"
            ));
        }
        // The customer whose quota was raised was correctly refused at its old limit. Units that
        // are still outstanding after all edges have returned theirs were stranded in the pool of a
        // killed issuer.
        let limit = if subject == story.raised {
            RAISED.0
        } else {
            limit
        };
        let stranded = row.map_or(0, |row| row.out);
        self.stranded += stranded;
        let is_used_up = if subject == story.hasty {
            self.day = ledger
                .accounts
                .of_limit(customer, DAY.0)
                .map(|row| row.settled)
                .max()
                .unwrap_or(0);
            self.day >= DAY.1
        } else {
            admitted + stranded >= limit
        };
        if subject != story.hot && !is_used_up {
            self.elsewhere_refused += refused;
        }
    }

    /// Formats the verdict as a table.
    #[must_use]
    pub fn people(&self) -> String {
        let mut rows = vec![vec!["checks".to_owned(), number(self.checks)]];
        rows.extend(
            self.reasons
                .iter()
                .map(|(reason, n)| vec![format!("· {reason}"), number(*n)]),
        );
        let good = |n: u64| {
            if n == 0 {
                "0".to_owned()
            } else {
                format!("{}  BROKEN", number(n))
            }
        };
        rows.push(vec![
            "accounts compared".to_owned(),
            number(self.accounts as u64),
        ]);
        rows.push(vec![
            "units admitted, by clients' answers".to_owned(),
            number(self.admitted),
        ]);
        rows.push(vec![
            "units settled, by the ledger".to_owned(),
            number(self.settled),
        ]);
        rows.push(vec![
            "units metered, by the usage records".to_owned(),
            number(self.metered),
        ]);
        rows.push(vec!["over-issued units".to_owned(), good(self.over_issued)]);
        rows.push(vec![
            "metering difference".to_owned(),
            good(self.metering_difference),
        ]);
        rows.push(vec!["excess in the ledger".to_owned(), good(self.excess)]);
        rows.push(vec![
            "units stranded by the kills".to_owned(),
            number(self.stranded),
        ]);
        rows.push(vec![
            "refusals of held units".to_owned(),
            good(self.held_refused),
        ]);
        rows.push(vec![
            "refusals while units were elsewhere".to_owned(),
            number(self.elsewhere_refused),
        ]);
        rows.push(vec![
            "answers that never came".to_owned(),
            number(self.unknown),
        ]);
        let of_most = |interval: &Interval| {
            let (admitted, most) = (interval.admitted, interval.most());
            // A customer that constantly exceeds its rate must still get at least its burst.
            let is_refused = self.paced.all.admitted < BURST;
            let is_broken = admitted > most || is_refused;
            let mark = if is_broken { "  BROKEN" } else { "" };
            let seconds = format!("{}.{:02} s", interval.ms / 1000, interval.ms % 1000 / 10);
            let [admitted, most] = [admitted, most].map(number);
            format!("{admitted} of at most {most} in {seconds}{mark}")
        };
        let rate = format!("{RATE}/s, burst {BURST}: admitted");
        rows.push(vec![rate, of_most(&self.paced.all)]);
        rows.push(vec![
            "… in the tightest of all intervals".to_owned(),
            of_most(&self.paced.tightest),
        ]);
        rows.push(vec![
            format!("its day's {} units: used", number(DAY.1)),
            number(self.day),
        ]);
        let ahead = match self.ledger_ahead_ms {
            ms if ms > LEDGER_AHEAD_MS_MAX => {
                format!("{ms} ms  BROKEN: at most {LEDGER_AHEAD_MS_MAX} ms")
            }
            ms => format!("{ms} ms"),
        };
        rows.push(vec!["ledger time ahead, one clock wrong".to_owned(), ahead]);
        let trips = |l: &Leases| {
            format!(
                "{} ({} in {})",
                l.per_thousand(),
                number(l.round_trips),
                number(l.checks)
            )
        };
        rows.push(vec![
            "lease round trips per 1,000 checks, cold".to_owned(),
            trips(&self.cold),
        ]);
        rows.push(vec!["… hot".to_owned(), trips(&self.hot)]);
        let [p50, p99, p999] = self.latency_ns.map(duration);
        rows.push(vec![
            "check over HTTP, p50 / p99 / p99.9".to_owned(),
            format!("{p50} / {p99} / {p999}"),
        ]);
        for t in &self.takeovers {
            rows.push(vec![
                format!("kill -9 of {}, {} slots without an issuer", t.what, t.slots),
                format!("{} ms", t.without_issuer_ms),
            ]);
        }
        let Changes {
            raise_ms,
            revoke_ms,
            ..
        } = self.changes;
        let late = if self.changes.were_late() {
            format!("  BROKEN: at most {CHANGE_MS_MAX} ms")
        } else {
            String::new()
        };
        rows.push(vec![
            "raise / revocation known to both edges".to_owned(),
            format!("{raise_ms} ms / {revoke_ms} ms{late}"),
        ]);
        let verdict = if self.holds {
            "every promise held"
        } else {
            "A PROMISE BROKE"
        };
        let broken: String = self
            .broken
            .iter()
            .map(|b| format!("\n  {}: {}", b.account, b.what))
            .collect();
        format!(
            "\n{}\n\n{}Verdict: {verdict}{broken}",
            table(&["verdict", ""], rows),
            self.about_stranded()
        )
    }

    /// Explains the stranded units, if there are any.
    fn about_stranded(&self) -> String {
        if self.stranded == 0 {
            return String::new();
        }
        format!(
            "{} stranded with the killed nodes: such units were never admitted and still count as \
             outstanding, so they cannot be over-issued. `tollgate write-off` releases them.\n\n",
            match self.stranded {
                1 => "1 unit is".to_owned(),
                units => format!("{} units are", number(units)),
            }
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tollgate_api::ledger::Account;

    /// Admits `cost` units within one second of an otherwise idle minute.
    fn paced(cost: u64) -> RateLimited {
        let asked = std::time::Instant::now();
        let admission = Admission {
            asked,
            answered: asked + Duration::from_millis(999),
            cost,
        };
        RateLimited::new(&[admission], Duration::from_secs(60))
    }

    /// A finished demo in which customer 0 used three units and every guarantee held.
    struct Ended {
        story: Story,
        tally: Tally,
        row: Account,
        metered: u64,
        changes: (u64, u64),
        paced: RateLimited,
        ledger_ahead_ms: u64,
    }

    impl Ended {
        fn well() -> Self {
            let story = Story::new(1).unwrap();
            let mut tally = Tally::new(story.customers.len());
            tally.admitted[0] = 3;
            let row = Account {
                account: story.account(0),
                settled: 3,
                limit: Some(story.limit(0)),
                ..Account::default()
            };
            let (metered, changes) = (3, (5, 1));
            let paced = paced(BURST + RATE);
            Self {
                story,
                tally,
                row,
                metered,
                changes,
                paced,
                ledger_ahead_ms: 0,
            }
        }

        fn verdict(&self) -> Verdict {
            let customer = self.story.customers[0].id.to_string();
            let ledger = Ledger {
                accounts: Accounts::of([self.row.clone()]),
                usage: BTreeMap::from([(customer, self.metered)]),
            };
            Verdict::new(&self.story, &self.tally, &ledger, self.figures())
        }

        fn figures(&self) -> Figures {
            Figures {
                ledger_ahead_ms: self.ledger_ahead_ms,
                cold: Leases::default(),
                hot: Leases::default(),
                paced: self.paced,
                takeovers: Vec::new(),
                changes: Changes {
                    raise_ms: self.changes.0,
                    revoke_ms: self.changes.1,
                    are_judged: true,
                },
            }
        }
    }

    /// The verdict after something went wrong.
    fn after(change: impl FnOnce(&mut Ended)) -> Verdict {
        let mut ended = Ended::well();
        change(&mut ended);
        ended.verdict()
    }

    #[test]
    fn what_held_holds() {
        let verdict = after(|_| ());
        assert!(verdict.holds, "{}", verdict.people());
        assert_eq!((verdict.settled, verdict.metered), (3, 3));
    }

    #[test]
    fn one_unit_settled_or_metered_more_or_less_breaks_it() {
        let faults: [fn(&mut Ended); 4] = [
            |e| e.row.settled = 2,
            |e| e.row.settled = 4,
            |e| e.metered = 2,
            |e| e.metered = 4,
        ];
        for fault in faults {
            let verdict = after(fault);
            assert_eq!((verdict.holds, verdict.metering_difference), (false, 1));
        }
    }

    #[test]
    fn an_unknown_answer_explains_a_unit_that_both_count() {
        let verdict = after(|e| (e.tally.unknown[0], e.row.settled, e.metered) = (1, 4, 4));
        assert!(verdict.holds);
        let verdict = after(|e| (e.tally.unknown[0], e.row.settled, e.metered) = (1, 4, 3));
        assert_eq!((verdict.holds, verdict.metering_difference), (false, 1));
    }

    #[test]
    fn a_change_that_took_longer_than_a_second_breaks_it() {
        assert!(after(|e| e.changes = (1_000, 1_000)).holds);
        for late in [(1_001, 1), (5, 1_001)] {
            let verdict = after(|e| e.changes = late);
            assert!(!verdict.holds);
            assert!(verdict.people().contains("BROKEN: at most 1000 ms"));
        }
    }

    #[test]
    fn ledger_time_that_follows_a_wrong_clock_breaks_it() {
        assert!(after(|e| e.ledger_ahead_ms = 5_000).holds);
        let verdict = after(|e| e.ledger_ahead_ms = 90_000);
        assert!(!verdict.holds);
        assert!(
            verdict
                .people()
                .contains("90000 ms  BROKEN: at most 5000 ms")
        );
    }

    #[test]
    fn one_unit_beyond_the_rate_breaks_it() {
        assert!(after(|e| e.paced = paced(BURST + RATE)).holds);
        assert!(!after(|e| e.paced = paced(BURST - 1)).holds, "all refused");
        let verdict = after(|e| e.paced = paced(BURST + RATE + 1));
        assert!(!verdict.holds);
        let people = verdict.people();
        assert!(
            people.contains("301 of at most 300 in 1.00 s  BROKEN"),
            "{people}"
        );
        assert!(
            people.contains("301 of at most 12,101 in 60.00 s\n"),
            "{people}"
        );
    }

    #[test]
    fn stranded_units_are_explained_and_break_nothing() {
        assert!(!after(|_| ()).people().contains("stranded with"));
        for (out, line) in [
            (1, "\n1 unit is stranded with the killed nodes: "),
            (8_305, "\n8,305 units are stranded with the killed nodes: "),
        ] {
            let verdict = after(|e| e.row.out = out);
            assert!(verdict.holds);
            assert!(verdict.people().contains(line), "{}", verdict.people());
        }
    }

    #[test]
    fn one_unit_beyond_a_day_breaks_it_but_two_days_may_each_be_used_up() {
        let story = Story::new(1).unwrap();
        let hasty = &story.customers[story.hasty].id;
        let after = |days: &[u64]| {
            let mut ended = Ended::well();
            let used: u64 = days.iter().sum();
            (ended.tally.admitted[story.hasty], ended.metered) = (used, used);
            let row = |account: String, settled| Account {
                account,
                settled,
                ..ended.row.clone()
            };
            let all = [
                row(story.account(story.hasty), used),
                row(format!("live/{hasty}/-/key/month/1"), used),
            ];
            let days = days.iter().enumerate();
            let days = days.map(|(n, used)| row(format!("live/{hasty}/-/key/day/{n}"), *used));
            let figures = ended.figures();
            let ledger = Ledger {
                accounts: Accounts::of(all.into_iter().chain(days)),
                usage: BTreeMap::from([(hasty.to_string(), used)]),
            };
            ended.tally.admitted[0] = 0;
            Verdict::new(&ended.story, &ended.tally, &ledger, figures)
        };
        let verdict = after(&[DAY.1, 7]);
        assert!(verdict.holds, "{}", verdict.people());
        let verdict = after(&[DAY.1 + 1]);
        assert_eq!((verdict.holds, verdict.over_issued), (false, 1));
    }

    #[test]
    fn over_issue_excess_and_refusals_of_held_units_break_it() {
        let story = Story::new(1).unwrap();
        let tiny = story.customers.iter().position(|c| c.plan == "tiny");
        let tiny = tiny.unwrap();
        let over = after(|e| e.tally.admitted[tiny] = story.limit(tiny) + 1);
        assert_eq!((over.holds, over.over_issued), (false, 1));
        assert!(!after(|e| e.row.excess = 1).holds);
        assert!(!after(|e| e.tally.refused_for_units[e.story.hot] = 1).holds);
    }
}
