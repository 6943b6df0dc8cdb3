//! Compares what clients saw with what the cluster recorded. Each function checks one guarantee.
//!
//! Only definite answers count against a guarantee. A check without a response may be metered, but
//! it does not count towards exceeding a quota.

use super::observed::{ExtraKey, Quota};
use super::recorded::{AuditLog, Books};
use super::report::text::{count, moment, percent, span};
use super::report::{Fault, Property, Recovery};
use crate::cli::host::HostPort;
use crate::cli::output::number;
use tollgate_api::ledger::Account;
use tollgate_core::cluster::guarded_clock::AGREE_MS;

const NO_LEDGER: &str = "The ledger could not be read.";

/// The longest time that a change may take to reach every connected edge.
const CHANGE_MS_MAX: u64 = 1000;

/// The longest time for which an edge may admit a revoked key. It allows for clocks that differ in
/// speed by 1%, and for the second that a change takes to reach the edges.
pub(super) fn revocation_bound_ms(max_stale_ms: u64) -> u64 {
    max_stale_ms + max_stale_ms / 100 + CHANGE_MS_MAX
}

/// Each account of a customer with its quota, and the units that the ledger issued beyond that.
fn overdrawn<'a>(quota: &Quota, books: &'a Books) -> impl Iterator<Item = (&'a Account, u64, u64)> {
    let windows = quota
        .windows
        .iter()
        .map(|(name, limit)| (books.of_window(name), *limit));
    let all = windows.chain([(books.accounts.as_slice(), quota.usage.final_limit())]);
    all.flat_map(|(accounts, limit)| {
        let beyond = move |it: &Account| it.settled.saturating_add(it.out).saturating_sub(limit);
        accounts.iter().map(move |it| (it, limit, beyond(it)))
    })
}

/// The units beyond a customer's quotas, by the answers or by the ledger, whichever shows more.
pub(crate) fn over_issued(quota: &Quota, books: &Books) -> u64 {
    let by_ledger = overdrawn(quota, books).map(|(_, _, beyond)| beyond);
    quota.over_issued().max(by_ledger.sum())
}

/// `books` is empty if the ledger could not be read.
pub(crate) fn quotas_hold(quotas: &[Quota], books: &[Books]) -> Property {
    let reached = |quota: &&Quota| quota.is_used_up || quota.exceeded_at_ms.is_some();
    // A customer with several quotas is not told which of them is used up.
    let single = quotas.iter().filter(|quota| quota.windows.is_empty());
    let reached: Vec<&Quota> = single.filter(reached).collect();
    let measured = format!(
        "The load used up {}. Edges admitted {} of their {} units.",
        count(reached.len() as u64, "quota"),
        number(reached.iter().map(|quota| quota.admitted).sum()),
        number(reached.iter().map(|quota| quota.usage.final_limit()).sum())
    );
    let mut property = Property::new("No quota is exceeded", measured);
    for quota in quotas.iter().filter(|it| it.exceeded_at_ms.is_some()) {
        let evidence = format!(
            "The customer {} went over its quota of {}, and was admitted {} in all.",
            quota.usage.name,
            number(quota.usage.final_limit()),
            count(quota.admitted, "unit")
        );
        property.violate(quota.exceeded_at_ms, evidence);
    }
    for (quota, books) in quotas.iter().zip(books) {
        for (account, limit, beyond) in overdrawn(quota, books).filter(|it| it.2 > 0) {
            let evidence = format!(
                "The ledger has {} settled or leased in {}, whose quota is {}.",
                count(limit + beyond, "unit"),
                account.account,
                number(limit)
            );
            property.violate(None, evidence);
        }
    }
    if reached.is_empty() {
        property.untested("The load did not use up any quota.");
    }
    property
}

pub(super) fn metering_is_bounded(quotas: &[Quota], books: &[Books]) -> Property {
    let admitted: u64 = quotas.iter().map(|quota| quota.admitted).sum();
    let unknown: u64 = quotas.iter().map(|quota| quota.usage.unknown).sum();
    let metered: u64 = books.iter().map(|books| books.metered).sum();
    let gaps = quotas.iter().zip(books);
    let gap = gaps.map(|(quota, books)| quota.missing_from(books.metered));
    let gap: u64 = gap.sum();
    let mut measured = format!(
        "Edges admitted {} and the ledger metered {}. The gap of admitted but unmetered usage is \
         {} ({}).",
        count(admitted, "unit"),
        number(metered),
        count(gap, "unit"),
        percent(gap, admitted)
    );
    if unknown > 0 {
        let unknown = count(unknown, "unit");
        measured.push_str(&format!(" Checks without a response asked for {unknown}."));
    }
    let mut property = Property::new("No more is metered than was admitted", measured);
    for (quota, books) in quotas.iter().zip(books) {
        if quota.surplus_in(books.metered) > 0 {
            let evidence = format!(
                "The ledger metered {} for {}, but edges admitted {} and left {} unanswered.",
                count(books.metered, "unit"),
                quota.usage.name,
                number(quota.admitted),
                number(quota.usage.unknown)
            );
            property.violate(None, evidence);
        }
    }
    if books.is_empty() {
        property.untested(NO_LEDGER);
    } else if metered == 0 {
        let admitted = count(admitted, "unit");
        property.untested(format!("Edges admitted {admitted}, but none was metered."));
    }
    property
}

/// The units that were reported as used in these accounts.
pub(crate) fn settled(accounts: &[Account]) -> u64 {
    accounts.iter().map(|account| account.settled).sum()
}

/// The largest difference between a customer's admitted, settled and metered units.
pub(crate) fn metering_difference(quota: &Quota, books: &Books) -> u64 {
    let main = settled(&books.accounts);
    let windows = quota
        .windows
        .iter()
        .map(|(name, _)| settled(books.of_window(name)));
    let counts = windows.chain([main, books.metered]);
    let differences = counts.map(|units| quota.missing_from(units) + quota.surplus_in(units));
    differences.fold(main.abs_diff(books.metered), u64::max)
}

/// This is promised only if no edge crashed, because a crash may lose usage.
pub(crate) fn metering_is_exact(quotas: &[Quota], books: &[Books]) -> Property {
    let measured = format!(
        "Clients were admitted {}. The ledger settled {}, and the usage records have {}.",
        count(quotas.iter().map(|quota| quota.admitted).sum(), "unit"),
        number(books.iter().map(|books| settled(&books.accounts)).sum()),
        number(books.iter().map(|books| books.metered).sum())
    );
    let mut property = Property::new("Every admitted unit is billed once", measured);
    for (quota, books) in quotas.iter().zip(books) {
        let excess: u64 = books.all().map(|account| account.excess).sum();
        if metering_difference(quota, books) > 0 || excess > 0 {
            let evidence = format!(
                "{} was admitted {}. The ledger settled {} with an excess of {}, and metered {}.",
                quota.usage.name,
                count(quota.admitted, "unit"),
                number(settled(&books.accounts)),
                number(excess),
                number(books.metered)
            );
            property.violate(None, evidence);
        }
    }
    if books.is_empty() {
        property.untested(NO_LEDGER);
    }
    property
}

/// A property that rests on one measurement, which is also the evidence against it.
pub(super) fn measurement(name: &str, holds: bool, measured: String) -> Property {
    let mut property = Property::new(name, &measured);
    if !holds {
        property.violate(None, measured);
    }
    property
}

/// `quota` is of a customer whose load was so steady that its edges always held units.
pub(crate) fn held_units_are_served(quota: &Quota) -> Property {
    let measured = format!(
        "Under sustained load, {} was admitted {} and refused {}.",
        quota.usage.name,
        count(quota.admitted, "unit"),
        count(quota.refused_for_units, "time")
    );
    let holds = quota.refused_for_units == 0;
    measurement("An edge that holds units never refuses", holds, measured)
}

/// Windows would start early by as much as ledger time is ahead of a correct clock.
pub(crate) fn ledger_time_is_guarded(ahead_ms: u64) -> Property {
    let measured = format!("Ledger time was {ahead_ms} ms ahead, of at most {AGREE_MS} ms.");
    let holds = ahead_ms <= AGREE_MS;
    measurement(
        "One wrong clock does not move the cluster's time",
        holds,
        measured,
    )
}

pub(crate) fn changes_arrive(slowest_ms: u64) -> Property {
    let measured = format!("The slowest took {slowest_ms} ms, of at most {CHANGE_MS_MAX} ms.");
    let holds = slowest_ms <= CHANGE_MS_MAX;
    measurement("Changes reach every edge in time", holds, measured)
}

pub(super) fn nothing_is_billed(quotas: &[Quota], books: &[Books]) -> Property {
    let live: u64 = books.iter().map(|books| books.live).sum();
    let billed: u64 = books.iter().map(|books| books.on_statements).sum();
    let measured = format!(
        "The test customers have {} of live usage and {} on statements.",
        count(live, "unit"),
        count(billed, "unit")
    );
    let mut property = Property::new("Test keys are not billed", measured);
    for (quota, books) in quotas.iter().zip(books) {
        if books.live > 0 || books.on_statements > 0 {
            let evidence = format!(
                "{} has {} of live usage and {} on statements.",
                quota.usage.name,
                count(books.live, "unit"),
                number(books.on_statements)
            );
            property.violate(None, evidence);
        }
    }
    if books.is_empty() {
        property.untested(NO_LEDGER);
    }
    property
}

/// `were_all_tried` is true if every edge decided on every revoked key after `bound_ms` had passed.
pub(super) fn revocations_hold(
    keys: &[ExtraKey],
    edges: &[HostPort],
    bound_ms: u64,
    were_all_tried: bool,
) -> Property {
    let mut property = Property::new("Revoked keys stay refused", "");
    let (mut revoked, mut longest_ms) = (0, None);
    for key in keys {
        let Some(revoked_ms) = key.revoked_at_ms else {
            continue;
        };
        revoked += 1;
        let Some((sent_ms, edge)) = key.last_admitted.filter(|last| last.0 > revoked_ms) else {
            continue;
        };
        longest_ms = longest_ms.max(Some(sent_ms - revoked_ms));
        if sent_ms - revoked_ms > bound_ms {
            let evidence = format!(
                "The edge at {} admitted the key {}, which had been revoked {} earlier.",
                edges[edge],
                key.key.id,
                span(sent_ms - revoked_ms)
            );
            property.violate(Some(sent_ms), evidence);
        }
    }
    let longest = match longest_ms {
        None => "No check was admitted after a revocation".to_owned(),
        Some(ms) => format!("The latest admission came {} after a revocation", span(ms)),
    };
    property.measured = format!(
        "The run revoked {}. {longest}, and an edge that is cut off may take {}.",
        count(revoked, "key"),
        span(bound_ms)
    );
    if revoked == 0 || !were_all_tried {
        property.untested("The run ended before every edge had refused every revoked key.");
    }
    property
}

/// `obstacle` says what still failed if service did not return after a fault.
pub(super) fn service_returns(faults: &[Fault], timeout_ms: u64, obstacle: &str) -> Property {
    let mut property = Property::new("Service returns after every fault", "");
    let (mut recovered, mut slowest_ms) = (0, 0);
    for fault in faults {
        match fault.recovery {
            Recovery::NotMeasured => {}
            Recovery::AfterMs(ms) => (recovered, slowest_ms) = (recovered + 1, slowest_ms.max(ms)),
            Recovery::Never => {
                let evidence = format!(
                    "Service was not back {} after \"{}\" ended at {}: {obstacle}",
                    span(timeout_ms),
                    fault.kind,
                    moment(fault.end_ms)
                );
                property.violate(Some(fault.end_ms + timeout_ms), evidence);
            }
        }
    }
    property.measured = format!(
        "After {recovered} of {}, every node answered and every edge admitted a new key.",
        count(faults.len() as u64, "fault")
    );
    if recovered == 0 {
        property.untested("No recovery was measured.");
    } else {
        let slowest = span(slowest_ms);
        property
            .measured
            .push_str(&format!(" That took at most {slowest}."));
    }
    property
}

/// `anchor` is the number of the last entry before the run.
pub(super) fn audit_chain_is_intact(anchor: u64, logs: &[(HostPort, AuditLog)]) -> Property {
    let measured = format!(
        "The hash chain of {} was verified from entry {} on, and searched for every revocation.",
        count(logs.len() as u64, "node"),
        number(anchor + 1)
    );
    let mut property = Property::new("The audit log is intact", measured);
    let mut first_intact = None;
    for (node, log) in logs {
        match log {
            AuditLog::Intact(head) => {
                let (other, expected) = *first_intact.get_or_insert((node, head));
                if head != expected {
                    let evidence = format!("The audit logs of {other} and {node} differ.");
                    property.violate(None, evidence);
                }
            }
            AuditLog::Broken(why) => {
                property.violate(None, format!("The audit log of {node} is broken: {why}."));
            }
            AuditLog::Unreadable(why) => {
                property.untested(format!("The audit log of {node} could not be read: {why}."));
            }
        }
    }
    if logs.is_empty() {
        property.untested("The audit log was not read.");
    }
    property
}

#[cfg(test)]
mod tests {
    use super::super::catalog::Key;
    use super::super::report::{LimitUse, Status};
    use super::*;
    use Status::{Held, Untested, Violated};

    fn host() -> HostPort {
        "127.0.0.1:1".parse().unwrap()
    }

    #[test]
    fn unanswered_checks_may_be_metered_but_nothing_more() {
        let quotas = [Quota {
            usage: LimitUse {
                unknown: 2,
                ..LimitUse::default()
            },
            admitted: 10,
            ..Quota::default()
        }];
        for (metered, status) in [(0, Untested), (7, Held), (12, Held), (13, Violated)] {
            let books = [Books {
                metered,
                live: metered / 13,
                ..Books::default()
            }];
            let property = metering_is_bounded(&quotas, &books);
            assert_eq!(property.status, status);
            assert_eq!(property.measured.contains("3 units (30%)"), metered == 7);
            let is_billed = nothing_is_billed(&quotas, &books).status == Violated;
            assert_eq!(is_billed, metered == 13);
        }
        assert_eq!(quotas_hold(&quotas, &[]).status, Untested);
    }

    fn account(settled: u64) -> Account {
        Account {
            settled,
            ..Account::default()
        }
    }

    #[test]
    fn one_unit_more_or_less_in_any_count_is_found() {
        // The customer has a quota of 5 in all and of 3 a day, and was admitted 4 units.
        type Change = fn(&mut Quota, &mut Books);
        fn days(books: &mut Books, settled: &[u64]) {
            let accounts = settled.iter().copied().map(account).collect();
            books.windows.insert("day".to_owned(), accounts);
        }
        let cases: [(Change, u64, u64); 11] = [
            (|_, _| (), 0, 0),
            (|_, b| b.accounts[0].settled = 3, 0, 1),
            (|_, b| b.accounts[0].settled = 5, 0, 1),
            (|_, b| b.metered = 3, 0, 1),
            (|_, b| b.metered = 5, 0, 1),
            (|_, b| days(b, &[3]), 0, 1),
            (|_, b| days(b, &[4]), 1, 0),
            (|_, b| b.accounts[0].out = 1, 0, 0),
            (|_, b| b.accounts[0].out = 2, 1, 0),
            // An unanswered check explains a unit only if the account and the usage both have it.
            (|q, b| (q.usage.unknown, b.metered) = (1, 5), 0, 1),
            (|q, _| (q.usage.unknown, q.admitted) = (1, 3), 0, 0),
        ];
        let after = |change: Change| {
            let (mut quota, mut books) = (Quota::default(), Books::default());
            (quota.usage.limit, quota.windows, quota.admitted) = (5, &[("day", 3)], 4);
            (books.accounts, books.metered) = (vec![account(4)], 4);
            days(&mut books, &[3, 1]);
            change(&mut quota, &mut books);
            ([quota], [books])
        };
        for (case, (change, over, difference)) in cases.into_iter().enumerate() {
            let (quotas, books) = after(change);
            assert_eq!(over_issued(&quotas[0], &books[0]), over, "{case}");
            assert_eq!(
                metering_difference(&quotas[0], &books[0]),
                difference,
                "{case}"
            );
            let properties = [quotas_hold, metering_is_exact].map(|it| it(&quotas, &books));
            let violated = properties.map(|property| property.status == Violated);
            assert_eq!(violated, [over > 0, difference > 0], "{case}");
        }
        let (quotas, books) = after(|q, _| q.admitted = 6);
        assert_eq!(over_issued(&quotas[0], &books[0]), 1);
        let (quotas, books) = after(|_, b| b.accounts[0].excess = 1);
        assert_eq!(metering_is_exact(&quotas, &books).status, Violated);
    }

    #[test]
    fn a_measurement_may_reach_its_bound_but_not_pass_it() {
        for (beyond, status) in [(0, Held), (1, Violated)] {
            let quota = Quota {
                refused_for_units: beyond,
                ..Quota::default()
            };
            assert_eq!(held_units_are_served(&quota).status, status);
            assert_eq!(ledger_time_is_guarded(5000 + beyond).status, status);
            assert_eq!(changes_arrive(1000 + beyond).status, status);
        }
    }

    #[test]
    fn a_revoked_key_may_be_admitted_only_within_the_bound() {
        for (sent_ms, were_all_tried, status) in [
            (1100, true, Held),
            (1100, false, Untested),
            (1101, false, Violated),
        ] {
            let keys = [ExtraKey {
                key: Key {
                    id: "k".to_owned(),
                    credential: "".into(),
                    customer: 0,
                },
                revoked_at_ms: Some(100),
                last_admitted: Some((sent_ms, 0)),
            }];
            let property = revocations_hold(&keys, &[host()], 1000, were_all_tried);
            assert_eq!(property.status, status);
        }
    }

    #[test]
    fn audit_logs_must_be_intact_and_equal() {
        let intact = |hash| AuditLog::Intact((5, [hash; 32]));
        for (second, status) in [
            (intact(1), Held),
            (intact(2), Violated),
            (AuditLog::Broken(String::new()), Violated),
            (AuditLog::Unreadable(String::new()), Untested),
        ] {
            let logs = [(host(), intact(1)), (host(), second)];
            assert_eq!(audit_chain_is_intact(0, &logs).status, status);
        }
    }
}
