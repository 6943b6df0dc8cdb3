//! Single-threaded tests of permits, and of taking from several kinds of cells.
//!
//! `loom_permit.rs` and `loom_limits.rs` test concurrency.
#![cfg(not(loom))]
#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

use std::cell::Cell;
use std::sync::Arc;
use tollgate_counters::{
    CellBlock, CellRef, CellShare, Contacts, LimitBlock, LimitShort, MAX_PERMITS, PermitCell,
    PermitReading, PermitRef, PermitShort, Place, RATES_MAX, RATES_PER_BLOCK, RateRef, RateShort,
    RefusingCell, Take, TakePermits, TakeRate, UsageRef, take_limits,
};

fn contact() -> Place {
    Place::new(5).unwrap()
}

fn standing_until(end_ns: u64) -> Contacts {
    let contacts = Contacts::new();
    contacts.extend(contact(), 0, end_ns);
    contacts
}

#[test]
fn permits_come_back_and_a_smaller_cap_waits_for_them() {
    let contacts = standing_until(10);
    let cell = PermitCell::new();
    let take = |now_ns, permits| cell.try_take(&contacts, now_ns, permits);
    let busy = |in_use, cap| Err(PermitShort::Busy { in_use, cap });
    assert_eq!(take(0, 1), Err(PermitShort::Void));
    assert_eq!(cell.grant(contact(), 5), 0);
    assert_eq!(
        [take(0, 6), take(0, 4), take(0, 2)],
        [busy(0, 5), Ok(()), busy(4, 5)]
    );

    assert_eq!(cell.grant(contact(), 2), 4);
    assert_eq!(cell.read().overrun(), 2);
    assert_eq!(take(0, 1), busy(4, 2));
    cell.release(3);
    assert_eq!((cell.read().overrun(), take(0, 1)), (0, Ok(())));

    assert_eq!(take(10, 1), Err(PermitShort::Void), "its contact has ended");
    assert_eq!(take(10, 0), Ok(()), "nothing is always given");
    cell.release(1);
    let reading = PermitReading {
        in_use: 1,
        cap: 2,
        contact: Some(contact()),
    };
    assert_eq!(
        cell.read(),
        reading,
        "what is in use still counts, and still comes back"
    );
}

#[test]
fn a_permit_cell_ends_where_it_says() {
    let contacts = standing_until(10);
    let cell = PermitCell::new();
    cell.grant(Place::new(63).unwrap(), u64::MAX);
    contacts.extend(Place::new(63).unwrap(), 0, 1);
    assert_eq!(cell.try_take(&contacts, 0, MAX_PERMITS), Ok(()));
    assert!(cell.try_take(&contacts, 0, 1).is_err());
    assert!(cell.try_take(&contacts, 0, u64::MAX).is_err());
    cell.release(MAX_PERMITS);
    assert_eq!(cell.read().in_use, 0);
    assert_eq!(Place::new(64), None);
}

/// A block with `units` in each cell, and how a check of each takes from it.
struct Limits {
    block: LimitBlock,
    contacts: Contacts,
    clock_reads: Cell<u64>,
}

impl Limits {
    fn new(quota: u64, permits: u64, rates: [u64; RATES_PER_BLOCK]) -> Self {
        let (block, contacts) = (LimitBlock::new(), standing_until(10));
        block.quota().deposit(quota).unwrap();
        block.permit().grant(contact(), permits);
        for (rate, cap) in block.rates().into_iter().zip(rates) {
            let share = CellShare {
                refill: 3600,
                cap,
                contact: contact(),
            };
            rate.replace(&contacts, || 0, &share, cap);
        }
        Self {
            block,
            contacts,
            clock_reads: Cell::new(0),
        }
    }

    fn take(&self, cost: u64) -> Result<(), LimitShort> {
        let (quota, permit) = (self.block.quota(), self.block.permit());
        let clock = || {
            self.clock_reads.set(self.clock_reads.get() + 1);
            0
        };
        take_limits::<RATES_MAX, _, _, _>(
            &self.contacts,
            clock(),
            clock,
            [Take { cell: quota, cost }].into_iter(),
            [TakePermits {
                cell: permit,
                permits: 1,
            }]
            .into_iter(),
            self.block
                .rates()
                .into_iter()
                .map(|cell| TakeRate { cell, cost }),
        )
    }

    /// Quota free and used, permits in use, level and units taken of each rate.
    fn state(&self) -> [u64; 7] {
        let [first, second] = self.block.rates();
        let quota = self.block.quota().read();
        [
            quota.free,
            quota.used,
            self.block.permit().read().in_use,
            first.read(0).level,
            first.taken(),
            second.read(0).level,
            second.taken(),
        ]
    }
}

#[test]
fn takes_from_every_kind_or_from_none() {
    let limits = Limits::new(9, 2, [8, 7]);
    assert_eq!(limits.take(3), Ok(()));
    assert_eq!(limits.state(), [6, 3, 1, 5, 3, 4, 3]);
    assert_eq!(
        limits.clock_reads.get(),
        1,
        "a clock costs as much as the rest"
    );

    let wait = RateShort::Wait {
        wait_ns: 1_000_000_000,
    };
    let rate = |index, short| Err(LimitShort::Rate { index, short });
    let before = limits.state();
    assert_eq!(
        limits.take(7),
        Err(LimitShort::Quota(RefusingCell { index: 0, free: 6 }))
    );
    assert_eq!(limits.take(6), rate(0, wait));
    assert_eq!(limits.take(5), rate(1, wait));
    assert_eq!(limits.state(), before);

    assert_eq!(limits.take(1), Ok(()));
    let busy = PermitShort::Busy { in_use: 2, cap: 2 };
    assert_eq!(
        limits.take(1),
        Err(LimitShort::Permit {
            index: 0,
            short: busy
        })
    );
    assert_eq!(limits.state(), [5, 4, 2, 4, 4, 3, 4]);
}

/// Passes the first look and is refused while taking: the way back that threads otherwise cause.
#[test]
fn rolls_back_every_kind_when_the_same_rate_twice_is_too_much() {
    let limits = Limits::new(9, 2, [8, 3]);
    let [first, second] = limits.block.rates();
    let (quota, permit) = (limits.block.quota(), limits.block.permit());
    let before = limits.state();
    let taken = take_limits::<RATES_MAX, _, _, _>(
        &limits.contacts,
        0,
        || 0,
        [Take {
            cell: quota,
            cost: 2,
        }]
        .into_iter(),
        [TakePermits {
            cell: permit,
            permits: 1,
        }]
        .into_iter(),
        [first, second, second]
            .into_iter()
            .map(|cell| TakeRate { cell, cost: 2 }),
    );
    assert!(matches!(taken, Err(LimitShort::Rate { index: 2, .. })));
    assert_eq!(limits.state(), before);
}

#[test]
fn shares_of_cells_in_both_blocks_have_one_order() {
    let (cells, limits) = (Arc::new(CellBlock::new()), Arc::new(LimitBlock::new()));
    let quota = || CellRef::from(Arc::clone(&limits));
    quota().deposit(4).unwrap();
    assert_eq!(limits.quota().free(), 4);
    let other = CellRef::new(Arc::clone(&cells), 0).unwrap();
    let (mut one, mut two) = ([quota(), other.clone()], [other, quota()]);
    one.sort();
    two.sort();
    assert_eq!(one, two);

    let rate = |index| RateRef::new(Arc::clone(&limits), index);
    assert!(rate(0) < rate(1));
    assert_eq!(rate(RATES_PER_BLOCK), None);
    assert!(std::ptr::eq(&*rate(1).unwrap(), limits.rates()[1]));
    let permit = PermitRef::from(Arc::clone(&limits));
    permit.grant(contact(), 3);
    assert_eq!(limits.permit().read().cap, 3);
    UsageRef::from(Arc::clone(&limits)).add(2);
    assert_eq!(limits.usage().admitted(), 2);
}
