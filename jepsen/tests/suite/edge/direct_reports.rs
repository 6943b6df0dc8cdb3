//! Tests of reports that have an idempotency key or a time.

use super::acme::{Acme, MIDNIGHT, NEWS_MS, Request, by, costing, daily, quota, rate};
use tollgate_core::base::time::LedgerTime;
use tollgate_edge::Reason::{self, Overage, QuotaExceeded, RateLimited};
use tollgate_edge::internals::ReportError::{self, Unconfirmed};

/// The reason of a report's decision, and whether an earlier call had counted it.
type Reported = Result<(Reason, bool), ReportError>;

async fn report(
    edge: tollgate_edge::Edge,
    request: Request,
    key: Option<&str>,
    time: Option<LedgerTime>,
) -> Reported {
    let (decision, receipt) = edge.on(&request).report(key, time).await?;
    Ok((decision.reason(), receipt.unwrap().is_repeat))
}

impl Acme {
    fn report_once(&mut self, edge: usize, request: Request, key: &'static str) -> Reported {
        self.wait(edge, move |edge| report(edge, request, Some(key), None))
    }
}

#[test]
fn a_report_counts_once_through_lost_answers_an_outage_and_a_crash() {
    let (mut acme, key) = Acme::start(3, &[quota("units", 1000)]);
    let work = costing(key, 70);
    acme.lose_direct_answers();
    assert_eq!(acme.report_once(0, work, "first"), Err(Unconfirmed));
    acme.heal();
    assert_eq!(acme.report_once(1, work, "first"), Ok((Reason::Ok, true)));

    acme.cut_off(1, 5000);
    assert_eq!(acme.report_once(1, work, "second"), Err(Unconfirmed));
    assert_eq!(acme.report_once(2, work, "second"), Ok((Reason::Ok, false)));
    // The answer has waited for the ledger, so the crash loses nothing.
    acme.kill_edge(2);
    acme.run_for(5000);
    assert_eq!(acme.report_once(1, work, "second"), Ok((Reason::Ok, true)));

    // The edge's own repeats are not the application's, and need no key.
    acme.lose_direct_answers();
    let time = Some(acme.time());
    let answer = acme.spawn(0, move |edge| report(edge, work, None, time));
    acme.run_for(1000);
    acme.heal();
    acme.run_for(NEWS_MS);
    assert_eq!(answer.take(), Some(Ok((Reason::Ok, false))));
    assert_eq!((acme.bill(2), acme.settled()), (210, vec![210]));
}

#[test]
fn of_simultaneous_reports_with_one_key_one_counts() {
    let (mut acme, key) = Acme::start(3, &[quota("units", 1000)]);
    let answers = [0, 1, 2].map(|edge| {
        acme.spawn(edge, move |edge| {
            report(edge, costing(key, 70), Some("e1"), None)
        })
    });
    acme.run_for(NEWS_MS);
    let mut repeats = answers.map(|answer| answer.take().unwrap().unwrap().1);
    repeats.sort_unstable();
    assert_eq!((repeats, acme.bill(3)), ([false, true, true], 70));
}

#[test]
fn a_report_uses_up_a_quota_even_if_its_units_are_leased() {
    let (mut acme, key) = Acme::start(2, &[quota("units", 1000)]);
    acme.allow(0, key, 100);
    acme.run_for(NEWS_MS);
    assert!(acme.with_edges() + acme.pooled() > 3);
    assert_eq!(
        acme.report_once(1, costing(key, 897), "large"),
        Ok((Reason::Ok, false))
    );
    acme.run_for(NEWS_MS);
    assert_eq!(acme.exhaust(&[0, 1], key), (3, QuotaExceeded));
    acme.run_for(NEWS_MS);
    assert_eq!(
        acme.report_once(1, costing(key, 50), "beyond"),
        Ok((Overage, false))
    );
    assert_eq!((acme.bill(2), acme.excess()), (1050, 50));
}

#[test]
fn a_report_counts_once_against_a_rate_and_in_the_quota_of_its_user() {
    let limits = [
        quota("each", 100).with("per", "user"),
        rate("pace", "1/h", 150),
    ];
    let (mut acme, key) = Acme::start(1, &limits);
    for is_repeat in [false, true] {
        let answer = acme.report_once(0, by(costing(key, 100), "ann"), "e1");
        assert_eq!(answer, Ok((Reason::Ok, is_repeat)));
    }
    acme.run_for(NEWS_MS);
    assert_eq!(acme.check(0, by(key, "ann")).reason, QuotaExceeded);
    assert_eq!(acme.exhaust(&[0], by(key, "bob")), (50, RateLimited));
}

#[test]
fn a_dated_report_counts_in_the_window_of_its_time() {
    let (mut acme, key) = Acme::before_midnight(5000, &[daily(100)]);
    acme.run_for(70_000);
    let time = Some(LedgerTime(MIDNIGHT.0 - 1));
    let answer = acme.wait(0, move |edge| report(edge, costing(key, 90), None, time));
    assert_eq!(answer, Ok((Reason::Ok, false)));
    assert_eq!(acme.exhaust(&[0], key), (100, QuotaExceeded));
    assert_eq!((acme.bill(1), acme.settled()), (190, vec![90, 100]));
    let hours: Vec<_> = acme
        .ledger()
        .usage()
        .map(|(key, units)| (key.hour, units))
        .collect();
    assert_eq!(hours, [(MIDNIGHT.hour() - 1, 90), (MIDNIGHT.hour(), 100)]);
}
