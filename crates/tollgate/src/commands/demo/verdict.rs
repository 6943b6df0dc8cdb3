//! Checks the demo's guarantees by comparing the responses that clients received with the ledger.

use super::story::{BURST, RAISED, RATE, Story, WINDOWS};
use crate::admin::responses::Accounts;
use crate::chaos::observed::{Admission, Observed, Quota, millis};
use crate::chaos::report::Outcome;
use crate::cli::output::{duration, number, table};
use serde::Serialize;
use std::collections::BTreeMap;
use std::time::Duration;

/// Lease traffic of both edges over a stretch of time.
#[derive(Debug, Clone, Copy, Default, Serialize)]
pub(super) struct Leases {
    /// Round trips: leases and resolves.
    pub(super) round_trips: u64,
    /// Checks decided.
    pub(super) checks: u64,
}

impl Leases {
    /// Adds the counters of an edge's metrics page.
    pub(super) fn add(&mut self, metrics: &str) {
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
    pub(super) fn since(&self, before: &Self) -> Self {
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
pub(super) struct Takeover {
    /// The node's role, such as "the Raft leader".
    pub(super) what: &'static str,
    /// The node's id.
    pub(super) node: u64,
    /// Slots it issued.
    pub(super) slots: usize,
    /// The time from the kill until all its slots had a live issuer.
    pub(super) without_issuer_ms: u64,
}

/// How long the edges took to apply the changes made during the demo.
#[derive(Debug, Serialize)]
pub(super) struct Changes {
    /// From the acknowledged raise until both edges admitted again.
    pub(super) raise_ms: u64,
    /// From the acknowledged revocation until both edges refused.
    pub(super) revoke_ms: u64,
    /// False if these times are only reported, and do not decide the verdict.
    #[serde(skip)]
    pub(super) are_judged: bool,
}

impl Changes {
    fn were_late(&self) -> bool {
        self.are_judged && self.raise_ms.max(self.revoke_ms) > CHANGE_MS_MAX
    }
}

/// The units admitted in an interval of time.
#[derive(Debug, Clone, Copy, Serialize)]
pub(super) struct Interval {
    /// The units admitted, according to the responses.
    pub(super) admitted: u64,
    /// The length of the interval in milliseconds, rounded up.
    pub(super) ms: u64,
}

impl Interval {
    /// The most that the rate allows in this time, over all edges together.
    pub(super) fn most(&self) -> u64 {
        BURST.saturating_add(RATE.saturating_mul(self.ms).div_ceil(1000))
    }
}

/// The units admitted for the customer that exceeded its rate limit.
#[derive(Debug, Clone, Copy, Serialize)]
pub(super) struct RateLimited {
    /// From before its first check until after its last answer.
    pub(super) all: Interval,
    /// The interval in which the admitted units came closest to the limit, or exceeded it most.
    /// Every interval from a request to a response is considered.
    pub(super) tightest: Interval,
}

impl RateLimited {
    /// Evaluates the admissions of a run that took `lasted`.
    pub(super) fn new(admissions: &[Admission], lasted: Duration) -> Self {
        let interval = |admitted, lasted: Duration| Interval {
            admitted,
            ms: millis(lasted).saturating_add(1),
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
pub(super) struct Figures {
    /// How far ledger time was ahead of this machine's clock at the end.
    pub(super) ledger_ahead_ms: u64,
    /// Leases while clients came for the first time.
    pub(super) cold: Leases,
    /// Leases under sustained load on one account.
    pub(super) hot: Leases,
    /// The customer with a rate.
    pub(super) paced: RateLimited,
    /// The kills.
    pub(super) takeovers: Vec<Takeover>,
    /// The changes.
    pub(super) changes: Changes,
}

/// The ledger's state at the end of the demo.
#[derive(Debug)]
pub(super) struct Ledger {
    /// The quota accounts.
    pub(super) accounts: Accounts,
    /// Metered units by customer.
    pub(super) usage: BTreeMap<String, u64>,
}

/// The longest allowed time for a change to reach every connected edge, in ms (promise P7).
const CHANGE_MS_MAX: u64 = 1_000;

/// How far ledger time may be ahead of a correct clock, in ms. Windows would start early by the
/// same amount.
const LEDGER_AHEAD_MS_MAX: u64 = tollgate_core::cluster::guarded_clock::AGREE_MS;

/// An account for which a guarantee was violated.
#[derive(Debug, Serialize)]
pub(super) struct Broken {
    /// Its name.
    pub(super) account: String,
    /// What is wrong.
    pub(super) what: String,
}

/// The result of the demo, with the figures that it is based on.
#[derive(Debug, Serialize)]
pub(super) struct Verdict {
    /// Whether every promise held.
    pub(super) holds: bool,
    /// Checks decided.
    pub(super) checks: u64,
    /// Decisions by reason; `ok` are those allowed.
    pub(super) reasons: BTreeMap<String, u64>,
    /// The units of checks without a response, plus the checks that were not sent or not decided.
    pub(super) unknown: u64,
    /// Accounts compared.
    pub(super) accounts: usize,
    /// Units admitted, by clients' answers.
    pub(super) admitted: u64,
    /// Units settled, by the ledger's accounts.
    pub(super) settled: u64,
    /// Units metered, by the usage records.
    pub(super) metered: u64,
    /// Units admitted beyond a limit.
    pub(super) over_issued: u64,
    /// The differences between admitted, settled and metered units, summed over all accounts. It
    /// must be 0, because the demo kills no edge and so can lose no usage.
    pub(super) metering_difference: u64,
    /// Units of `excess` in the ledger.
    pub(super) excess: u64,
    /// Units still outstanding at the end. They were in the pools of killed issuers and were never
    /// admitted.
    pub(super) stranded: u64,
    /// Checks of the `hot` customer that were refused, although its edge held units.
    pub(super) held_refused: u64,
    /// Checks refused while their account had units elsewhere: at the other edge for longer than a
    /// recall may take, or at an issuer that had just been killed. This happens with tiny quotas on
    /// a busy machine and violates no guarantee.
    pub(super) elsewhere_refused: u64,
    /// The first few accounts with a violation.
    pub(super) broken: Vec<Broken>,
    /// Leases while clients came for the first time.
    pub(super) cold: Leases,
    /// Leases under sustained load on one account.
    pub(super) hot: Leases,
    /// Latency of a check over HTTP in nanoseconds: p50, p99, p99.9.
    pub(super) latency_ns: [u64; 3],
    /// The customer with a rate.
    pub(super) paced: RateLimited,
    /// The units that this customer used of its daily quota. If the demo spans midnight, this is
    /// the larger of the two days.
    pub(super) day: u64,
    /// How far ledger time was ahead of this machine's clock at the end, while one node's clock was
    /// far ahead.
    pub(super) ledger_ahead_ms: u64,
    /// The kills.
    pub(super) takeovers: Vec<Takeover>,
    /// The changes.
    pub(super) changes: Changes,
}

/// The daily quota of the `hasty` customer.
const DAY: (&str, u64) = WINDOWS[0];

/// Broken accounts shown.
const BROKEN_SHOWN: usize = 10;

impl Verdict {
    /// Compares the clients' answers with the ledger and evaluates every guarantee.
    pub(super) fn new(
        story: &Story,
        observed: &Observed,
        ledger: &Ledger,
        figures: Figures,
    ) -> Self {
        let Figures {
            ledger_ahead_ms,
            cold,
            hot,
            paced,
            takeovers,
            changes,
        } = figures;
        let (traffic, quotas) = (&observed.traffic, &observed.quotas);
        let mut reasons = traffic.reasons.clone();
        reasons.insert("ok".to_owned(), traffic.count(Outcome::Admitted));
        let latency = |q| {
            observed
                .latency
                .as_ref()
                .map_or(0, |it| it.value_at_quantile(q))
        };
        let mut this = Self {
            holds: false,
            checks: reasons.values().sum(),
            reasons,
            unknown: traffic.count(Outcome::Unknown) + traffic.count(Outcome::Unsent),
            accounts: story.customers.len(),
            admitted: quotas.iter().map(|quota| quota.admitted).sum(),
            settled: 0,
            metered: 0,
            over_issued: 0,
            metering_difference: 0,
            excess: 0,
            stranded: 0,
            held_refused: quotas[story.hot].refused_for_units,
            elsewhere_refused: 0,
            broken: Vec::new(),
            cold,
            hot,
            latency_ns: [0.5, 0.99, 0.999].map(latency),
            paced,
            day: 0,
            ledger_ahead_ms,
            takeovers,
            changes,
        };
        for (subject, quota) in quotas.iter().enumerate() {
            this.judge(story, quota, ledger, subject);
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

    fn judge(&mut self, story: &Story, quota: &Quota, ledger: &Ledger, subject: usize) {
        let account = story.account(subject);
        let admitted = quota.admitted;
        let row = ledger.accounts.get(&account);
        let settled = row.map_or(0, |row| row.settled);
        let customer = &*story.customers[subject].id;
        let metered = ledger.usage.get(customer).copied().unwrap_or(0);
        let limit = quota.usage.limit;
        self.settled += settled;
        self.metered += metered;
        self.excess += row.map_or(0, |row| row.excess);
        let mut over = quota.over_issued();
        let off = |counted: u64| quota.missing_from(counted) + quota.surplus_in(counted);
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
            self.elsewhere_refused += quota.refused_for_units;
        }
    }

    /// Formats the verdict as a table.
    pub(super) fn people(&self) -> String {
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
        seen: Observed,
        row: Account,
        metered: u64,
        changes: (u64, u64),
        paced: RateLimited,
        ledger_ahead_ms: u64,
    }

    impl Ended {
        fn well() -> Self {
            let story = Story::new(1).unwrap();
            let mut seen = Observed::new(&story.customers);
            seen.quotas[0].admitted = 3;
            let row = Account {
                account: story.account(0),
                settled: 3,
                limit: Some(story.customers[0].quota),
                ..Account::default()
            };
            let (metered, changes) = (3, (5, 1));
            let paced = paced(BURST + RATE);
            Self {
                story,
                seen,
                row,
                metered,
                changes,
                paced,
                ledger_ahead_ms: 0,
            }
        }

        fn verdict(&self) -> Verdict {
            let customer = self.story.customers[0].id.clone();
            let ledger = Ledger {
                accounts: Accounts::of([self.row.clone()]),
                usage: BTreeMap::from([(customer, self.metered)]),
            };
            Verdict::new(&self.story, &self.seen, &ledger, self.figures())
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
        let verdict =
            after(|e| (e.seen.quotas[0].usage.unknown, e.row.settled, e.metered) = (1, 4, 4));
        assert!(verdict.holds);
        let verdict =
            after(|e| (e.seen.quotas[0].usage.unknown, e.row.settled, e.metered) = (1, 4, 3));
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
            (ended.seen.quotas[story.hasty].admitted, ended.metered) = (used, used);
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
                usage: BTreeMap::from([(hasty.clone(), used)]),
            };
            ended.seen.quotas[0].admitted = 0;
            Verdict::new(&ended.story, &ended.seen, &ledger, figures)
        };
        let verdict = after(&[DAY.1, 7]);
        assert!(verdict.holds, "{}", verdict.people());
        let verdict = after(&[DAY.1 + 1]);
        assert_eq!((verdict.holds, verdict.over_issued), (false, 1));
    }

    #[test]
    fn over_issue_excess_and_refusals_of_held_units_break_it() {
        let story = Story::new(1).unwrap();
        let tiny = story.customers.iter().position(|c| c.quota == 3);
        let tiny = tiny.unwrap();
        let over = after(|e| e.seen.quotas[tiny].admitted = 4);
        assert_eq!((over.holds, over.over_issued), (false, 1));
        assert!(!after(|e| e.row.excess = 1).holds);
        assert!(!after(|e| e.seen.quotas[e.story.hot].refused_for_units = 1).holds);
    }
}
