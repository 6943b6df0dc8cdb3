//! Compares what clients were admitted with the metered usage and with the ledger's accounts.

use super::super::catalog::{METERS, OnUnavailable, Window};
use super::super::evidence::{Books, What};
use super::accounts::{Run, Total};
use std::collections::{BTreeMap, BTreeSet};
use tollgate::chaos::report::Property;

/// One count of the cluster, beside what the clients know.
pub(super) struct Line {
    name: String,
    total: Total,
    counted: u64,
}

/// A line for each meter of each customer.
pub(super) fn usage(run: &Run<'_>) -> Vec<Line> {
    let mut lines = Vec::new();
    for (position, customer) in run.evidence.catalog.customers.iter().enumerate() {
        lines.extend((0..METERS.len()).map(|meter| Line {
            name: format!("{} of {}", METERS[meter], customer.id),
            total: run.total(position, meter),
            counted: run.metered(&customer.id, meter).unwrap_or(0),
        }));
    }
    lines
}

/// A line for each account. The ledger drops the rows of past minutes, so those are left out.
fn settlements(run: &Run<'_>) -> Vec<Line> {
    let kept = run
        .accounts
        .iter()
        .filter(|it| it.quota.window != Window::Minute);
    kept.map(|account| Line {
        name: account.name.clone(),
        total: account.total,
        counted: account.sum(|row| row.settled),
    })
    .collect()
}

pub(super) fn nothing_is_overbilled(
    run: &Run<'_>,
    books: &Books,
    usage: &[Line],
    it: &mut Property,
) {
    let sum = |of: fn(&Line) -> u64| usage.iter().map(of).sum::<u64>();
    it.measured = format!(
        "{} units were billed and {} admitted. Another {} got no answer.",
        sum(|line| line.counted),
        sum(|line| line.total.admitted),
        sum(|line| line.total.unknown)
    );
    for line in usage.iter().chain(&settlements(run)) {
        let (name, counted) = (&line.name, line.counted);
        let (admitted, unknown) = (line.total.admitted, line.total.unknown);
        if counted > admitted + unknown {
            let words =
                format!("{name}: {counted} billed, but {admitted} admitted and {unknown} unknown");
            it.violate(None, words);
        }
    }
    let customers = run.evidence.catalog.customers.iter().map(|it| &it.id);
    let rows = run.accounts.iter().flat_map(|account| &account.rows);
    let known: BTreeSet<&String> = customers.chain(rows.map(|row| &row.account)).collect();
    let settled = books.rows.iter().filter(|row| row.settled > 0);
    for name in books.usage.keys().chain(settled.map(|row| &row.account)) {
        if !known.contains(name) {
            it.violate(None, format!("{name} was billed, but nobody used it"));
        }
    }
}

pub(super) fn usage_is_billed(run: &Run<'_>, books: &Books, usage: &[Line], it: &mut Property) {
    let sum = |of: fn(&Line) -> u64| usage.iter().map(of).sum::<u64>();
    it.measured = format!(
        "{} units were not billed. The {} kills of edges and {} restores could have lost {}.",
        sum(|line| line.total.admitted.saturating_sub(line.counted)),
        run.evidence.edge_kills.len(),
        run.evidence.restores.len(),
        sum(|line| line.total.at_risk)
    );
    for line in usage.iter().chain(&settlements(run)) {
        let (name, counted) = (&line.name, line.counted);
        let (admitted, at_risk) = (line.total.admitted, line.total.at_risk);
        if counted + at_risk < admitted {
            let words = format!(
                "{name}: {admitted} admitted and {counted} billed, but only {at_risk} may be lost"
            );
            it.violate(None, words);
        }
    }
    // Only a restored cluster can lack a name under which usage is reported.
    if books.suspense > 0 && run.evidence.restores.is_empty() {
        it.violate(None, format!("{} units are in suspense", books.suspense));
    }
}

/// Usage and accounts are written separately, so what a crash loses may be missing in only one.
pub(super) fn metered_is_settled(run: &Run<'_>, it: &mut Property) {
    let mut limits = BTreeMap::new();
    for account in &run.accounts {
        if account.day.is_none() && account.quota.window != Window::Minute {
            let limit = (
                &account.customer.id,
                account.quota.meter,
                account.quota.name(),
            );
            let (settled, at_risk) = limits.entry(limit).or_insert((0, 0));
            *settled += account.sum(|row| row.settled);
            *at_risk += account.total.at_risk;
        }
    }
    it.measured = format!("{} limits were compared with their meters.", limits.len());
    for ((customer, meter, limit), (settled, at_risk)) in limits {
        let metered = run.metered(customer, meter).unwrap_or(0);
        if metered.abs_diff(settled) > at_risk {
            it.violate(
                None,
                format!("{customer}: {metered} metered, {settled} settled on {limit}"),
            );
        }
    }
}

/// Checks `settled - excess + out <= limit`, and that leased usage never became excess.
pub(super) fn ledger_is_within_limits(run: &Run<'_>, books: &Books, it: &mut Property) {
    let out: u64 = books.rows.iter().map(|row| row.out).sum();
    it.measured = format!("{} rows have {out} units outstanding.", books.rows.len());
    for account in run.accounts.iter().filter(|account| account.day.is_none()) {
        let fails_open = account.customer.on_unavailable == OnUnavailable::Allow;
        let may_exceed = fails_open || !run.evidence.restores.is_empty();
        let credits = books.credits.get(&account.position);
        let beyond = account.quota.cap + credits.filter(|_| account.is_first).unwrap_or(&0);
        // The catalog has no limit for an account whose keys are revoked, or lost in a restore.
        let is_gone = |key: &usize| {
            let mut changes = run.evidence.changes.iter();
            !books.keys.contains_key(key) || changes.any(|it| it.what == What::RevokeKey(*key))
        };
        let former = account
            .keys
            .iter()
            .all(is_gone)
            .then_some(account.quota.units);
        for row in &account.rows {
            let (name, taken) = (
                &row.account,
                (row.settled + row.out).saturating_sub(row.excess),
            );
            if row.excess > 0 && !may_exceed && !row.closed {
                it.violate(None, format!("{name} has an excess of {}", row.excess));
            }
            match row.limit.or(former).map(|limit| limit + beyond) {
                Some(limit) if taken <= limit => {}
                Some(limit) => {
                    it.violate(None, format!("{name} has issued {taken} of {limit} units"));
                }
                None => it.violate(None, format!("{name} has no limit")),
            }
        }
    }
}

/// The edges have shut down gracefully, so all units that are still outstanding were lost.
pub(super) fn lost_units_follow_the_plan(run: &Run<'_>, books: &Books, it: &mut Property) {
    let refunds = run.evidence.catalog.refunds;
    let (mut limits, mut lost, mut beyond) = (0, 0, 0);
    // The units of a window that has ended lapse, and a revoked key has no quota any more.
    let current = |day: Option<usize>, window| window != Window::Day || day == Some(1);
    for account in run
        .accounts
        .iter()
        .filter(|it| current(it.day, it.quota.window))
    {
        for (row, limit) in account
            .rows
            .iter()
            .filter_map(|row| Some((row, row.limit?)))
        {
            if refunds && row.out > 0 {
                it.violate(
                    None,
                    format!("{}: {} units were not refunded", row.account, row.out),
                );
            }
            // Only a quota that nearly ran out shows what its customer could use.
            if account.quota.window == Window::Open && (row.settled + row.out) * 10 >= limit * 9 {
                (limits, lost) = (limits + limit, lost + row.out);
                beyond += account.total.admitted.saturating_sub(limit);
            }
        }
    }
    let open = books.rows.iter().filter(|row| !row.closed);
    let refunded: u64 = open.map(|row| row.written_off).sum();
    if !refunds && refunded > 0 {
        it.violate(
            None,
            format!("{refunded} units were written off without `refund`"),
        );
    }
    it.measured = format!(
        "The quotas that ran out include {limits} units. Crashes cost them {lost}, and {beyond} were \
         admitted beyond what they include. {refunded} units were refunded."
    );
}
