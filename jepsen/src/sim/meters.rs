//! The observer's check that each meter is billed exactly once.
//!
//! It compares three counts: what clients said that their admitted requests cost, what the reports
//! in the log contain, and the ledger's usage records.

use super::catalog::{self, METERS};
use super::edge::Edge;
use super::load::Costs;
use std::collections::BTreeMap;
use tollgate_core::ledger::Ledger;
use tollgate_core::protocol::command::UsageLine;

/// The name of this check.
pub(super) const CHECK: &str = "I10 each meter is billed once";

/// The counts of one meter of one customer at one edge.
#[derive(Clone, Copy, Debug, Default)]
struct Count {
    admitted: u64,
    reported: u64,
    /// What was not in the log when the edge last crashed.
    may_be_lost: u64,
}

/// The counts by the identity of an edge, and then by customer and meter.
#[derive(Default)]
pub(super) struct Meters(BTreeMap<String, BTreeMap<(usize, usize), Count>>);

impl Meters {
    /// A client's request was admitted, or its reservation has ended.
    pub(super) fn admit(&mut self, edge: usize, customer: usize, costs: Costs) {
        let counts = self.0.entry(Edge::identity(edge)).or_default();
        for (meter, cost) in costs.into_iter().enumerate().filter(|(_, cost)| *cost > 0) {
            counts.entry((customer, meter)).or_default().admitted += cost;
        }
    }

    /// A report is applied for the first time.
    pub(super) fn report(&mut self, identity: &str, lines: &[UsageLine]) {
        let counts = self.0.entry(identity.to_owned()).or_default();
        for line in lines {
            let of = catalog::counted(&line.license, &line.meter);
            counts.entry(of).or_default().reported += line.units;
        }
    }

    pub(super) fn edge_crashed(&mut self, edge: usize) {
        let counts = self.0.entry(Edge::identity(edge)).or_default();
        for count in counts.values_mut() {
            count.may_be_lost = count.admitted.saturating_sub(count.reported);
        }
    }

    /// Describes the first count that is wrong. Every report must be settled, and the ledger must
    /// have applied the whole log.
    pub(super) fn mistake(&self, ledger: &Ledger) -> Option<String> {
        let mut reported = BTreeMap::new();
        for (identity, counts) in &self.0 {
            for (&(customer, meter), count) in counts {
                let most = count.reported + count.may_be_lost;
                if !(count.reported..=most).contains(&count.admitted) {
                    let meter = METERS[meter];
                    return Some(format!("{meter} of c{customer} at {identity}: {count:?}"));
                }
                *reported.entry((customer, meter)).or_insert(0) += count.reported;
            }
        }
        reported.retain(|_, units| *units > 0);
        let mut billed = BTreeMap::new();
        for (key, units) in ledger.usage().filter(|(_, units)| *units > 0) {
            let of = catalog::counted(&key.license, &key.meter);
            *billed.entry(of).or_insert(0) += units;
        }
        let text =
            || format!("by customer and meter, {reported:?} were reported and {billed:?} billed");
        (billed != reported).then(text)
    }
}
