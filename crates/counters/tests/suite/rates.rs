//! Single-threaded tests that compare rate cells with an exact integer model of a bucket.
//!
//! `loom_rate.rs` tests concurrency.
#![cfg(not(loom))]
#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

use proptest::prelude::*;
use tollgate_counters::{CellShare, Contacts, InHand, MAX_TTL_NS, Place, RateCell, RateShort};

const HOUR_NS: u64 = 3_600_000_000_000;
/// One unit, in sixteenths of what a refill of one unit an hour brings in a nanosecond.
const UNIT: i128 = 16 * HOUR_NS as i128;

fn contact() -> Place {
    Place::new(3).unwrap()
}

fn share(refill: u64, cap: u64) -> CellShare {
    CellShare {
        refill,
        cap,
        contact: contact(),
    }
}

/// A cell with its contact, which stands whenever it is asked.
struct Rate {
    cell: RateCell,
    contacts: Contacts,
    now_ns: u64,
}

impl Rate {
    fn new(share: &CellShare) -> Self {
        let mut rate = Self {
            cell: RateCell::new(),
            contacts: Contacts::new(),
            now_ns: 0,
        };
        rate.pass(1_000_000_000_000_000);
        rate.replace(share);
        rate
    }

    fn pass(&mut self, ns: u64) {
        self.now_ns += ns;
        self.contacts.extend(contact(), self.now_ns, MAX_TTL_NS);
    }

    /// Another share, whose growth was paid for.
    fn replace(&self, share: &CellShare) {
        let brings = share.cap.saturating_sub(self.cell.read(self.now_ns).cap);
        self.cell
            .replace(&self.contacts, || self.now_ns, share, brings);
    }

    fn hold(&self, now_ns: u64, cost: u64) -> Result<InHand, RateShort> {
        self.cell.try_take(&self.contacts, now_ns, cost)
    }

    fn take(&self, cost: u64) -> Result<(), RateShort> {
        self.hold(self.now_ns, cost)
            .map(|in_hand| self.cell.commit(in_hand))
    }

    /// Takes single units until one is refused; says how many they were.
    fn drain(&self) -> u64 {
        (0..).take_while(|_| self.take(1).is_ok()).count() as u64
    }
}

#[test]
fn a_full_bucket_gives_all_it_holds_at_once_and_then_one_unit_each_interval() {
    for (refill, cap) in [(1, 1), (36_000, 20), (7 * 3600, 3), (3_600_000_000, 1000)] {
        let mut rate = Rate::new(&share(refill, cap));
        assert_eq!(rate.drain(), cap, "{refill} an hour");
        let Err(RateShort::Wait { wait_ns }) = rate.take(1) else {
            panic!("a wait")
        };
        assert_eq!(wait_ns, HOUR_NS.div_ceil(refill));
        rate.pass(wait_ns - 1);
        assert_eq!(rate.take(1), Err(RateShort::Wait { wait_ns: 1 }));
        rate.pass(1);
        assert_eq!(rate.drain(), 1);
        assert_eq!(rate.cell.taken(), cap + 1);
    }
}

#[test]
fn a_refusal_says_whether_waiting_helps() {
    let rate = Rate::new(&share(3600, 5));
    assert_eq!(rate.take(6), Err(RateShort::Never { cap: 5 }));
    assert_eq!(rate.take(u64::MAX), Err(RateShort::Never { cap: 5 }));
    rate.replace(&share(0, 5));
    assert_eq!(rate.take(4), Ok(()));
    assert_eq!(rate.take(2), Err(RateShort::Never { cap: 5 }), "no refill");
    rate.replace(&share(3600, 0));
    assert_eq!(rate.take(1), Err(RateShort::Void));
    assert_eq!(rate.take(0), Ok(()), "nothing is always given");
}

#[test]
fn a_share_ends_with_its_contact() {
    let contacts = Contacts::new();
    let cell = RateCell::new();
    let take = |now_ns| {
        cell.try_take(&contacts, now_ns, 1)
            .map(|in_hand| cell.commit(in_hand))
    };
    cell.replace(&contacts, || 10, &share(3600, 9), 9);
    assert_eq!(
        take(10),
        Err(RateShort::Void),
        "granted under a contact that never stood"
    );
    assert_eq!(cell.read(10).contact, None);

    contacts.extend(contact(), 10, 5);
    cell.replace(&contacts, || 10, &share(3600, 9), 9);
    assert_eq!(cell.read(10).contact, Some(contact()));
    assert_eq!([take(14), take(15)], [Ok(()), Err(RateShort::Void)]);
    contacts.extend(contact(), 12, 5);
    contacts.extend(contact(), 11, 5);
    assert_eq!(
        [take(16), take(17)],
        [Ok(()), Err(RateShort::Void)],
        "never shortened"
    );
    contacts.extend(contact(), 20, u64::MAX);
    assert_eq!(
        take(20 + MAX_TTL_NS),
        Err(RateShort::Void),
        "never for long"
    );
    cell.void();
    assert_eq!(take(21), Err(RateShort::Void));
}

#[test]
fn a_larger_cap_alone_brings_nothing() {
    let rate = Rate::new(&share(3600, 2));
    rate.take(1).unwrap();
    rate.cell
        .replace(&rate.contacts, || rate.now_ns, &share(3600, 9), 0);
    assert_eq!(rate.cell.read(rate.now_ns).level, 1);
    rate.cell
        .replace(&rate.contacts, || rate.now_ns, &share(3600, 9), 20);
    assert_eq!(rate.cell.read(rate.now_ns).level, 9);
}

#[test]
fn a_growth_brings_its_units_along_and_a_shrink_drops_only_what_has_no_room() {
    let rate = Rate::new(&share(3600, 10));
    let level = |cap| {
        rate.replace(&share(7200, cap));
        rate.cell.read(rate.now_ns).level
    };
    rate.take(4).unwrap();
    assert_eq!([level(10), level(8), level(5), level(7)], [6, 6, 5, 7]);
    rate.take(7).unwrap();
    assert_eq!(
        [level(7), level(3), level(4), level(0), level(2)],
        [0, 0, 1, 0, 2]
    );
}

/// Slow buckets count in coarser steps, and what would take longer than 104 days to fill does not
/// refill.
#[test]
fn slow_and_large_buckets_keep_what_they_promise() {
    let mut rate = Rate::new(&share(1, 1000));
    assert_eq!(rate.drain(), 1000);
    rate.pass(HOUR_NS - 1);
    assert_eq!(rate.drain(), 0);
    rate.pass(1 + HOUR_NS);
    assert_eq!(rate.drain(), 2);

    // More than fills in 104 days is room that it does not have; what it has fills.
    let mut rate = Rate::new(&share(1, u64::MAX));
    let all = rate.drain();
    assert!((104 * 24..105 * 24).contains(&all), "{all}");
    rate.pass(1000 * HOUR_NS);
    assert_eq!(rate.drain(), 1000);
}

/// The word turns once in 52 days. A bucket nobody touched for that long must be full all the same,
/// but for the time it takes to fill, just before the turn.
#[test]
fn a_bucket_left_alone_for_weeks_is_full() {
    const DAY_NS: u64 = 24 * HOUR_NS;
    for days in [1, 25, 26, 27, 40, 51, 52, 53, 77, 103, 105] {
        let mut rate = Rate::new(&share(3_600_000, 1000));
        rate.drain();
        rate.pass(days * DAY_NS);
        assert_eq!(rate.drain(), 1000, "after {days} days");
    }
}

/// The exact bucket, and how far the cell may lag behind it.
#[derive(Debug)]
struct Exact {
    share: CellShare,
    level: i128,
    behind: i128,
}

impl Exact {
    fn pass(&mut self, ns: u64) {
        let filled = self.level + 16 * i128::from(self.share.refill) * i128::from(ns);
        let room = i128::from(self.share.cap) * UNIT;
        self.level = filled.min(room);
        self.behind = (self.behind - (filled - self.level)).max(0);
    }

    /// What refills in one step of the cell's time: a sixteenth of a nanosecond, or one where the
    /// bucket takes longer than 3 days to fill. Without refill, the least part of a unit that a
    /// cell can miss.
    fn step(&self) -> i128 {
        let refill = i128::from(self.share.refill);
        if refill == 0 {
            return UNIT >> 20;
        }
        let whole_ns = i128::from(self.share.cap) * i128::from(HOUR_NS) / refill;
        if whole_ns < 1 << 48 {
            refill
        } else {
            16 * refill
        }
    }

    fn replace(&mut self, share: CellShare) {
        let growth = share.cap.saturating_sub(self.share.cap);
        let level = self.level + i128::from(growth) * UNIT;
        self.level = level.min(i128::from(share.cap) * UNIT);
        self.share = share;
        // Each unit that is missing refills under this share now.
        let missing = i128::from(share.cap) - self.level / UNIT;
        self.behind += (missing + 1) * self.step();
    }
}

#[derive(Clone, Debug)]
enum Step {
    /// Time passes: so many quarters of what one unit takes to refill, and some nanoseconds.
    Pass(u64, u64),
    Take(u64),
    Replace(CellShare),
}

fn any_share() -> impl Strategy<Value = CellShare> {
    let refill = prop_oneof![
        Just(0),
        1..100_u64,
        1..3_600_000_000_u64,
        Just(3_600_000_000)
    ];
    (refill, 0..30_u64).prop_map(|(refill, cap)| share(refill, cap))
}

fn pass() -> impl Strategy<Value = (u64, u64)> {
    (0..9_u64, 0..3_u64)
}

fn ns_of(refill: u64, (quarters, ns): (u64, u64)) -> u64 {
    quarters * HOUR_NS / (4 * refill.max(1)) + ns
}

fn step() -> impl Strategy<Value = Step> {
    prop_oneof![
        3 => pass().prop_map(|(quarters, ns)| Step::Pass(quarters, ns)),
        5 => (0..12_u64).prop_map(Step::Take),
        1 => any_share().prop_map(Step::Replace),
    ]
}

/// A check that was admitted: when it read the clock, and for how much.
type Admitted = (u64, u64);

/// Over any time, no more than the bucket and what refilled.
fn assert_bounded(share: &CellShare, admitted: &[Admitted]) {
    for &(from, _) in admitted {
        for &(to, _) in admitted.iter().filter(|(to, _)| *to >= from) {
            let within = admitted.iter().filter(|(at, _)| (from..=to).contains(at));
            let units: u64 = within.map(|(_, cost)| cost).sum();
            let refilled = 16 * i128::from(share.refill) * i128::from(to - from);
            assert!(
                i128::from(units) * UNIT <= i128::from(share.cap) * UNIT + refilled,
                "{units} units within {} ns of {share:?}",
                to - from
            );
        }
    }
}

#[test]
fn a_high_rate_gives_exactly_its_cap_and_its_refill() {
    for per_second in [1_000_001, 123_456_789, 10_000_000_000, 100_000_000_000] {
        for cap in [per_second * 10, 5_000_000_000_000] {
            let mut rate = Rate::new(&share(per_second * 3600, cap));
            assert_eq!(rate.take(cap + 1), Err(RateShort::Never { cap }));
            assert_eq!(rate.take(cap), Ok(()));
            assert_eq!(
                rate.take(1),
                Err(RateShort::Wait {
                    wait_ns: (1_000_000_000_u64).div_ceil(per_second)
                })
            );
            rate.pass(1_000_000_000);
            let level = rate.cell.read(rate.now_ns).level;
            assert!(
                (per_second - 1..=per_second).contains(&level),
                "{level} of {per_second}"
            );
        }
    }
}

#[test]
fn small_costs_do_not_use_up_a_high_rate() {
    let (per_second, cap) = (100_000_000_000, 1000);
    let mut rate = Rate::new(&share(per_second * 3600, cap));
    for _ in 0..1000 {
        assert_eq!(rate.take(1), Ok(()));
        assert!((cap - 7..cap).contains(&rate.cell.read(rate.now_ns).level));
        rate.pass(1);
        assert_eq!(rate.cell.read(rate.now_ns).level, cap);
    }
}

/// Shares up to the highest rate and the largest burst, which fill within ten minutes.
fn high_share() -> impl Strategy<Value = CellShare> {
    let refill = prop_oneof![
        3_000_000_000..9_000_000_000_u64,
        3_600_000_000..360_000_000_000_000_u64,
        Just(360_000_000_000_000)
    ];
    (refill, 1..600_u64).prop_map(|(refill, seconds)| {
        share(refill, (refill / 3600 * seconds).min(5_000_000_000_000))
    })
}

proptest! {
    /// The cell never holds more than the exact bucket. It lags by a step for each operation, and
    /// by 7 in 100,000 of the units that went through a share below a million a second.
    #[test]
    fn keeps_to_the_exact_bucket_at_high_rates(
        first in high_share(),
        steps in proptest::collection::vec(
            (0..2_000_000_000_u64, 0..44_u32, any::<u64>(), proptest::option::weighted(0.1, high_share())),
            0..80,
        ),
    ) {
        let mut rate = Rate::new(&first);
        let mut exact = Exact { share: first, level: i128::from(first.cap) * UNIT, behind: 0 };
        let mut lag = 1;
        for (ns, bits, cost, next) in steps {
            rate.pass(ns);
            exact.pass(ns);
            if let Some(share) = next {
                rate.replace(&share);
                exact.replace(share);
            }
            let cost = cost % (1 << bits) + 1;
            let had = rate.cell.read(rate.now_ns).level;
            prop_assert_eq!(rate.take(cost).is_ok(), cost <= had);
            if cost <= had {
                exact.level -= i128::from(cost) * UNIT;
            }
            lag += 16 + if exact.share.refill <= 3_600_000_000 { 140 } else { 0 };
            let level = i128::from(rate.cell.read(rate.now_ns).level);
            prop_assert!(level * UNIT <= exact.level, "too much: {level}, {exact:?}");
            prop_assert!(level + lag >= exact.level / UNIT, "too little: {level}, {exact:?}");
        }
    }

    /// Never a unit more than the exact bucket has, and none less than it had a step of time ago.
    #[test]
    fn keeps_to_the_exact_bucket(first in any_share(), steps in proptest::collection::vec(step(), 0..80)) {
        let mut rate = Rate::new(&first);
        let mut exact = Exact { share: first, level: i128::from(first.cap) * UNIT, behind: 0 };
        for step in steps {
            match step {
                Step::Pass(quarters, ns) => {
                    let ns = ns_of(exact.share.refill, (quarters, ns));
                    rate.pass(ns);
                    exact.pass(ns);
                }
                Step::Replace(share) => {
                    rate.replace(&share);
                    exact.replace(share);
                }
                Step::Take(cost) => {
                    let wanted = i128::from(cost) * UNIT;
                    match rate.take(cost) {
                        Ok(()) => {
                            prop_assert!(exact.level >= wanted, "too early: {exact:?}");
                            exact.level -= wanted;
                            exact.behind += i128::from(cost) * exact.step();
                        }
                        Err(short) => {
                            prop_assert!(exact.level - exact.behind < wanted, "too late: {exact:?}");
                            if let RateShort::Wait { wait_ns } = short {
                                let then = rate.now_ns + wait_ns;
                                prop_assert!(rate.cell.read(then).level >= cost);
                                prop_assert!(rate.cell.read(then - 1).level < cost);
                            }
                        }
                    }
                }
            }
        }
    }

    /// Checks that stall after reading the clock, that are refused elsewhere after a while, and
    /// shares that come and go meanwhile: the bound holds for every share on its own.
    #[test]
    fn keeps_its_bound_whatever_stalls(
        shares in proptest::collection::vec(any_share(), 1..4),
        checks in proptest::collection::vec((pass(), pass(), 1..5_u64, any::<bool>(), 0..6_usize), 0..120),
    ) {
        let mut rate = Rate::new(&shares[0]);
        let mut admitted = vec![Vec::new(); shares.len()];
        let mut waiting: Vec<(usize, u64, u64, InHand, bool)> = Vec::new();
        for (number, (time, late, cost, stays, holds)) in checks.iter().enumerate() {
            let current = number * shares.len() / checks.len();
            let refill = shares[current].refill;
            if number > 0 && current != (number - 1) * shares.len() / checks.len() {
                rate.replace(&shares[current]);
            }
            rate.pass(ns_of(refill, *time));
            let read_at = rate.now_ns - ns_of(refill, *late);
            if let Ok(in_hand) = rate.hold(read_at, *cost) {
                waiting.push((current, read_at, *cost, in_hand, *stays));
            }
            while waiting.len() > *holds {
                let (under, read_at, cost, in_hand, stays) = waiting.remove(waiting.len() / 2);
                if stays {
                    rate.cell.commit(in_hand);
                    admitted[under].push((read_at, cost));
                } else {
                    rate.cell.put_back(in_hand, || rate.now_ns);
                }
            }
        }
        for (share, admitted) in shares.iter().zip(&admitted) {
            assert_bounded(share, admitted);
        }
    }
}
