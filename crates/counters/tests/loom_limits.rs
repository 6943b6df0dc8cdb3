//! loom models of [`take_limits`]: it takes from all quota, permit and rate cells or from none.
//!
//! Each model is followed by the planted faults that it must catch. `cargo xtask loom` runs them.
#![cfg(loom)]
#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

use loom::sync::Arc;
use loom::thread;
use std::iter::{empty, once};
use tollgate_counters::planted::{Bug, assert_caught};
use tollgate_counters::{
    CellShare, Contacts, LimitShort, PermitCell, Place, QuotaCell, RATES_MAX, RateCell, Take,
    TakePermits, TakeRate, take_limits,
};

/// One unit in each cell, which nothing refills.
struct Cells {
    quota: QuotaCell,
    permit: PermitCell,
    rates: [RateCell; 2],
    contacts: Contacts,
}

impl Cells {
    fn new() -> Arc<Self> {
        let contact = Place::new(1).unwrap();
        let cells = Self {
            quota: QuotaCell::new(),
            permit: PermitCell::new(),
            rates: [RateCell::new(), RateCell::new()],
            contacts: Contacts::new(),
        };
        cells.contacts.extend(contact, 0, 1);
        cells.quota.deposit(1).unwrap();
        cells.permit.grant(contact, 1);
        let share = CellShare {
            refill: 0,
            cap: 1,
            contact,
        };
        for rate in &cells.rates {
            rate.replace(&cells.contacts, || 0, &share, share.cap);
        }
        Arc::new(cells)
    }

    fn permit(&self) -> TakePermits<'_> {
        TakePermits {
            cell: &self.permit,
            permits: 1,
        }
    }

    /// Takes one unit of the quota, the permit and the first rate.
    fn take_each_kind(&self) -> Result<(), LimitShort> {
        let quotas = once(Take {
            cell: &self.quota,
            cost: 1,
        });
        let permits = once(self.permit());
        let rates = once(rate(&self.rates[0]));
        take_limits::<RATES_MAX, _, _, _>(&self.contacts, 0, || 0, quotas, permits, rates)
    }

    /// Takes one unit of the permit and of both rates.
    fn take_both_rates(&self) -> Result<(), LimitShort> {
        let permits = once(self.permit());
        let rates = self.rates.iter().map(rate);
        take_limits::<RATES_MAX, _, _, _>(&self.contacts, 0, || 0, empty(), permits, rates)
    }

    /// Takes the unit of the second rate alone.
    fn take_second_rate(&self) -> Result<(), LimitShort> {
        let rates = once(rate(&self.rates[1]));
        take_limits::<RATES_MAX, _, _, _>(&self.contacts, 0, || 0, empty(), empty(), rates)
    }
}

fn rate(cell: &RateCell) -> TakeRate<'_> {
    TakeRate { cell, cost: 1 }
}

fn spawn(
    cells: &Arc<Cells>,
    check: fn(&Cells) -> Result<(), LimitShort>,
) -> thread::JoinHandle<Result<(), LimitShort>> {
    let cells = Arc::clone(cells);
    thread::spawn(move || check(&cells))
}

/// Two checks want the same: one has all, the other leaves no trace.
fn each_kind_model() {
    let cells = Cells::new();
    let other = spawn(&cells, Cells::take_each_kind);
    let answers = [cells.take_each_kind(), other.join().unwrap()];

    let admitted = answers.iter().filter(|answer| answer.is_ok()).count();
    assert_eq!(admitted, 1, "one of them admitted");
    let left = [cells.quota.free(), cells.rates[0].read(0).level];
    assert_eq!(left, [0, 0], "units conserved");
    let used = [
        cells.quota.used(),
        cells.permit.read().in_use,
        cells.rates[0].taken(),
    ];
    assert_eq!(used, [1; 3], "all or none");
}

#[test]
fn each_kind() {
    loom::model(each_kind_model);
}

#[test]
fn take_of_permits_by_store_is_caught() {
    assert_caught(Bug::PermitTakeByStore, "all or none", each_kind_model);
}

/// The second rate may be gone after the first was taken.
fn rates_rolled_back_model() {
    let cells = Cells::new();
    let rival = spawn(&cells, Cells::take_second_rate);
    let admitted = u64::from(cells.take_both_rates().is_ok());
    let rivals = u64::from(rival.join().unwrap().is_ok());

    assert_eq!(admitted + rivals, 1, "one of them admitted");
    assert_eq!(
        cells.rates[0].read(0).level,
        1 - admitted,
        "units conserved"
    );
    assert_eq!(cells.permit.read().in_use, admitted, "permits released");
    assert_eq!(
        cells.rates.each_ref().map(RateCell::taken),
        [admitted, 1],
        "all or none"
    );
}

#[test]
fn rates_rolled_back() {
    loom::model(rates_rolled_back_model);
}

#[test]
fn no_release_is_caught() {
    assert_caught(Bug::NoRelease, "permits released", rates_rolled_back_model);
}

#[test]
fn no_put_back_of_rates_is_caught() {
    assert_caught(
        Bug::NoPutBackOfRates,
        "units conserved",
        rates_rolled_back_model,
    );
}
