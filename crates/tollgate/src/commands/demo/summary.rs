//! The demo's output: the verdict of the chaos test, and the figures behind it. Nothing is judged
//! here.

use super::story::{LIMIT, RAISED, Story, WINDOWS};
use crate::chaos::checker;
use crate::chaos::observed::{Observed, Quota};
use crate::chaos::rate::RateLimited;
use crate::chaos::recorded::Books;
use crate::chaos::report::text::count;
use crate::chaos::report::{Outcome, Report, VIOLATIONS_KEPT, Verdict};
use crate::cli::output::{Failure, duration, number, table};
use crate::harness::load;
use serde::Serialize;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::slice::from_ref;

/// Lease traffic of both edges over a stretch of time.
#[derive(Default, Serialize)]
pub(super) struct Leases {
    /// Leases and resolves.
    round_trips: u64,
    checks: u64,
}

impl Leases {
    /// Measures how much the edges' counters grow during `work`.
    pub(super) async fn during(edges: &[SocketAddr], work: impl Future) -> Result<Self, Failure> {
        let before = Self::read(edges).await?;
        work.await;
        let after = Self::read(edges).await?;
        Ok(Self {
            round_trips: after.round_trips.saturating_sub(before.round_trips),
            checks: after.checks.saturating_sub(before.checks),
        })
    }

    async fn read(edges: &[SocketAddr]) -> Result<Self, Failure> {
        let mut sum = Self::default();
        for edge in edges {
            let page = load::metrics(*edge).await.map_err(Failure::failed)?;
            for (series, value) in page.lines().filter_map(|line| line.rsplit_once(' ')) {
                let counter = match series.split('{').next().unwrap_or(series) {
                    "tollgate_edge_leases_total" | "tollgate_edge_resolves_total" => {
                        &mut sum.round_trips
                    }
                    "tollgate_checks_total" => &mut sum.checks,
                    _ => continue,
                };
                *counter += value.parse::<u64>().map_err(Failure::failed)?;
            }
        }
        Ok(sum)
    }

    /// The round trips per thousand checks, and the counts behind that.
    fn text(&self) -> String {
        let tenths = (self.round_trips * 10_000)
            .checked_div(self.checks)
            .unwrap_or(0);
        let [trips, checks] = [self.round_trips, self.checks].map(number);
        format!("{}.{} ({trips} in {checks})", tenths / 10, tenths % 10)
    }
}

/// The failover after a node was killed.
#[derive(Serialize)]
pub(super) struct Takeover {
    /// The node's role, such as "the Raft leader".
    pub(super) what: &'static str,
    pub(super) node: u64,
    /// The number of slots that it issued.
    pub(super) slots: usize,
    /// The time from the kill until all its slots had a live issuer.
    pub(super) without_issuer_ms: u64,
}

/// The time from each acknowledged change until both edges had applied it.
#[derive(Default, Serialize)]
pub(super) struct Changes {
    pub(super) raise_ms: u64,
    pub(super) revoke_ms: u64,
}

/// The measurements taken while the demo ran.
#[derive(Default, Serialize)]
pub(super) struct Figures {
    /// Leases while clients came for the first time.
    pub(super) cold: Leases,
    /// Leases under sustained load on one account.
    pub(super) hot: Leases,
    /// How far ledger time was ahead of this machine's clock at the end.
    pub(super) ledger_ahead_ms: u64,
    pub(super) takeovers: Vec<Takeover>,
    pub(super) changes: Changes,
}

/// The result of the demo. Its fields are those of the JSON output.
#[derive(Serialize)]
pub(super) struct Summary {
    /// Whether every promise was tested and held.
    pub(super) holds: bool,
    /// The checks that were decided, and their number by reason. `ok` are those allowed.
    checks: u64,
    reasons: BTreeMap<String, u64>,
    /// The checks that were not sent or not decided.
    unknown: u64,
    /// The number of accounts compared.
    accounts: usize,
    /// The units by the clients' answers, by the ledger's accounts and by the usage records.
    admitted: u64,
    settled: u64,
    metered: u64,
    over_issued: u64,
    metering_difference: u64,
    excess: u64,
    /// Units still outstanding at the end. They were in the pools of killed issuers.
    stranded: u64,
    /// Checks of the `hot` customer that were refused, although its edge held units.
    held_refused: u64,
    /// Checks refused while their account had units elsewhere: at the other edge for longer than a
    /// recall may take, or at an issuer that had just been killed. This happens with tiny quotas on
    /// a busy machine and violates no guarantee.
    elsewhere_refused: u64,
    /// The first few accounts with a violation, each as `account` and `what`.
    broken: Vec<Value>,
    /// Latency of a check over HTTP in nanoseconds: p50, p99, p99.9.
    latency_ns: [u64; 3],
    paced: RateLimited,
    /// The units that `hasty` used of its daily quota. If the demo spans midnight, this is the
    /// larger of the two days.
    day: u64,
    #[serde(flatten)]
    figures: Figures,
    #[serde(skip)]
    report: Report,
}

impl Summary {
    pub(super) fn new(
        story: &Story,
        report: Report,
        observed: &Observed,
        books: &[Books],
        figures: Figures,
        paced: RateLimited,
    ) -> Self {
        let (traffic, quotas) = (&observed.traffic, &observed.quotas);
        let mut reasons = traffic.reasons.clone();
        reasons.insert("ok".to_owned(), traffic.count(Outcome::Admitted));
        let latency = |q| {
            observed
                .latency
                .as_ref()
                .map_or(0, |it| it.value_at_quantile(q))
        };
        let customers = || quotas.iter().zip(books);
        let sum = |of: fn(&Quota, &Books) -> u64| customers().map(|(q, b)| of(q, b)).sum();
        let stranded = |books: &Books| books.accounts.iter().map(|it| it.out).sum::<u64>();
        let days = books.iter().flat_map(|it| it.of_window(WINDOWS[0].0));
        let day = days.map(|account| account.settled).max().unwrap_or(0);
        let had_units = |(index, (quota, books)): &(usize, (&Quota, &Books))| match *index {
            index if index == story.hot => false,
            index if index == story.hasty => day < WINDOWS[0].1,
            // This customer was correctly refused at its old limit.
            index if index == story.raised => quota.admitted + stranded(books) < RAISED.0,
            _ => quota.admitted + stranded(books) < quota.usage.limit,
        };
        let with_units = customers().enumerate().filter(had_units);
        let broken = customers().flat_map(|(quota, books)| {
            let account = format!("live/{}/-/customer/{LIMIT}/open", quota.usage.name);
            let checks = [checker::quotas_hold, checker::metering_is_exact];
            let violations = checks.map(|check| check(from_ref(quota), from_ref(books)).violations);
            let violations = violations.into_iter().flatten();
            violations.map(move |it| json!({ "account": account, "what": it.evidence }))
        });
        Self {
            holds: report.verdict() == Verdict::Passed,
            checks: reasons.values().sum(),
            reasons,
            unknown: traffic.count(Outcome::Unknown) + traffic.count(Outcome::Unsent),
            accounts: books.len(),
            admitted: quotas.iter().map(|quota| quota.admitted).sum(),
            settled: sum(|_, books| checker::settled(&books.accounts)),
            metered: sum(|_, books| books.metered),
            over_issued: sum(checker::over_issued),
            metering_difference: sum(checker::metering_difference),
            excess: sum(|_, books| books.all().map(|it| it.excess).sum()),
            stranded: books.iter().map(stranded).sum(),
            held_refused: quotas[story.hot].refused_for_units,
            elsewhere_refused: with_units.map(|(_, it)| it.0.refused_for_units).sum(),
            broken: broken.take(VIOLATIONS_KEPT).collect(),
            latency_ns: [0.5, 0.99, 0.999].map(latency),
            paced,
            day,
            figures,
            report,
        }
    }

    /// The figures that the narration and the properties do not have, and then the verdict.
    pub(super) fn text(&self) -> String {
        let row = |name: &str, value: String| vec![name.to_owned(), value];
        let mut rows = vec![row("checks", number(self.checks))];
        let reasons = self.reasons.iter();
        rows.extend(reasons.map(|(reason, n)| row(&format!("· {reason}"), number(*n))));
        let (Figures { cold, hot, .. }, latency) = (&self.figures, self.latency_ns.map(duration));
        rows.extend([
            row("answers that never came", number(self.unknown)),
            row(
                "refusals while units were elsewhere",
                number(self.elsewhere_refused),
            ),
            row("accounts compared", number(self.accounts as u64)),
            row(
                "units of its daily quota that `hasty` used",
                number(self.day),
            ),
            row("lease round trips per 1,000 checks, cold", cold.text()),
            row("… hot", hot.text()),
            row("check over HTTP, p50 / p99 / p99.9", latency.join(" / ")),
        ]);
        let mut lines = vec![format!("\n{}\n", table(&["figures", ""], rows))];
        if self.stranded > 0 {
            lines.push(format!(
                "The kills stranded {}. Such units were never admitted and still count as \
                 outstanding, so they cannot be over-issued. `tollgate write-off` releases them.\n",
                count(self.stranded, "unit")
            ));
        }
        lines.extend(self.report.lines());
        let verdict = match self.report.verdict() {
            Verdict::Passed => "every promise held",
            Verdict::Failed => "A PROMISE BROKE",
            Verdict::Inconclusive => "A PROMISE WAS NOT TESTED",
        };
        format!("{}\nVerdict: {verdict}", lines.join("\n"))
    }
}

#[cfg(test)]
mod tests {
    use super::super::story::RATE;
    use super::*;
    use std::time::Duration;
    use tollgate_api::ledger::Account;

    /// A demo in which the first customer used up a quota of 3, and a kill stranded 2 units of `hot`.
    fn summary(metered: u64) -> Summary {
        let (story, mut observed) = (Story::new(1).unwrap(), Observed::default());
        let mut books: Vec<Books> = story.customers.iter().map(|_| Books::default()).collect();
        observed.quotas.resize_with(books.len(), Quota::default);
        observed.quotas[story.hot].usage.limit = 10;
        let first = &mut observed.quotas[0];
        (first.usage.name, first.usage.limit, first.admitted) = ("first".to_owned(), 3, 3);
        let account = |settled, out| Account {
            settled,
            out,
            ..Account::default()
        };
        (books[0].accounts, books[0].metered) = (vec![account(3, 0)], metered);
        books[story.hot].accounts = vec![account(0, 2)];
        let report = Report {
            properties: vec![checker::metering_is_exact(&observed.quotas, &books)],
            ..Report::default()
        };
        let (_, paced) = RATE.judge(&[], Duration::ZERO);
        Summary::new(&story, report, &observed, &books, Figures::default(), paced)
    }

    #[test]
    fn the_json_has_the_released_fields_and_stranded_units_break_nothing() {
        let summary = summary(3);
        let (leases, interval) = (
            json!({ "round_trips": 0, "checks": 0 }),
            json!({ "admitted": 0, "ms": 1 }),
        );
        let expected = json!({
            "holds": true, "checks": 0, "reasons": { "ok": 0 }, "unknown": 0, "accounts": 1756,
            "admitted": 3, "settled": 3, "metered": 3, "over_issued": 0, "metering_difference": 0,
            "excess": 0, "stranded": 2, "held_refused": 0, "elsewhere_refused": 0, "broken": [],
            "cold": leases, "hot": leases, "latency_ns": [0, 0, 0],
            "paced": { "all": interval, "tightest": interval }, "day": 0, "ledger_ahead_ms": 0,
            "takeovers": [], "changes": { "raise_ms": 0, "revoke_ms": 0 },
        });
        assert_eq!(serde_json::to_value(&summary).unwrap(), expected);
        let text = summary.text();
        assert!(text.contains("The kills stranded 2 units."), "{text}");
        assert!(text.ends_with("\nVerdict: every promise held"), "{text}");
    }

    #[test]
    fn a_violation_fails_the_demo_and_names_its_account() {
        let summary = summary(4);
        assert_eq!((summary.holds, summary.metering_difference), (false, 1));
        let accounts = Vec::from_iter(summary.broken.iter().map(|it| &it["account"]));
        assert_eq!(accounts, ["live/first/-/customer/calls/open"]);
        assert!(summary.text().ends_with("\nVerdict: A PROMISE BROKE"));
    }
}
