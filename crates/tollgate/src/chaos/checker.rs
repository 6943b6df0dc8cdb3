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

const NO_LEDGER: &str = "The ledger could not be read.";

/// The longest time for which an edge may admit a revoked key. It allows for clocks that differ in
/// speed by 1%, and for the second that a change takes to reach the edges.
pub(super) fn revocation_bound_ms(max_stale_ms: u64) -> u64 {
    max_stale_ms + max_stale_ms / 100 + 1000
}

/// `books` is empty if the ledger could not be read.
pub(super) fn quotas_hold(quotas: &[Quota], books: &[Books]) -> Property {
    let reached = |quota: &&Quota| quota.is_used_up || quota.exceeded_at_ms.is_some();
    let reached: Vec<&Quota> = quotas.iter().filter(reached).collect();
    let measured = format!(
        "The load used up {}. Edges admitted {} of their {} units.",
        count(reached.len() as u64, "quota"),
        number(reached.iter().map(|quota| quota.admitted).sum()),
        number(reached.iter().map(|quota| quota.usage.limit).sum())
    );
    let mut property = Property::new("No quota is exceeded", measured);
    for quota in quotas.iter().filter(|it| it.exceeded_at_ms.is_some()) {
        let evidence = format!(
            "The customer {} went over its quota of {}, and was admitted {} in all.",
            quota.usage.name,
            number(quota.usage.limit),
            count(quota.admitted, "unit")
        );
        property.violate(quota.exceeded_at_ms, evidence);
    }
    for (quota, books) in quotas.iter().zip(books) {
        for account in &books.accounts {
            let issued = account.settled.saturating_add(account.out);
            if issued > quota.usage.limit {
                let evidence = format!(
                    "The ledger has {} settled or leased in {}, whose quota is {}.",
                    count(issued, "unit"),
                    account.account,
                    number(quota.usage.limit)
                );
                property.violate(None, evidence);
            }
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
