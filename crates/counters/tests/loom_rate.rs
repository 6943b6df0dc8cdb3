//! loom models of one rate cell: concurrent checks and the driver never lose or duplicate a unit,
//! and no check is admitted under a share that was replaced.
//!
//! Each model is followed by the planted faults that it must catch. `cargo xtask loom` runs them.
#![cfg(loom)]
#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

use loom::sync::Arc;
use loom::sync::atomic::{AtomicU64, Ordering};
use loom::thread;
use tollgate_counters::planted::{Bug, assert_caught};
use tollgate_counters::{CellShare, Contacts, MAX_TTL_NS, Place, RateCell};

/// One unit a nanosecond.
const FAST: u64 = 3_600_000_000_000;

/// A rate cell with the contact of its shares.
struct Rate {
    cell: RateCell,
    contacts: Contacts,
}

impl Rate {
    /// A full bucket under a contact that ends at `end_ns`.
    fn new(refill: u64, cap: u64, end_ns: u64) -> Arc<Self> {
        let rate = Self {
            cell: RateCell::new(),
            contacts: Contacts::new(),
        };
        rate.contacts.extend(contact(), 0, end_ns);
        rate.grant(refill, cap, cap);
        Arc::new(rate)
    }

    /// Another share, which brings nothing along; says how many units were surrendered.
    fn replace(&self, refill: u64, cap: u64) -> u64 {
        self.grant(refill, cap, 0)
    }

    fn grant(&self, refill: u64, cap: u64, brings: u64) -> u64 {
        let share = CellShare {
            refill,
            cap,
            contact: contact(),
        };
        self.cell.replace(&self.contacts, || 0, &share, brings)
    }

    /// A check that admits itself on this cell alone; says how many units it took.
    fn check(&self, now_ns: u64, cost: u64) -> u64 {
        match self.cell.try_take(&self.contacts, now_ns, cost) {
            Ok(in_hand) => {
                self.cell.commit(in_hand);
                cost
            }
            Err(_) => 0,
        }
    }

    fn level(&self) -> u64 {
        self.cell.read(0).level
    }
}

fn contact() -> Place {
    Place::new(1).unwrap()
}

fn spawn<R: 'static>(rate: &Arc<Rate>, run: fn(&Rate) -> R) -> thread::JoinHandle<R> {
    let rate = Arc::clone(rate);
    thread::spawn(move || run(&rate))
}

/// Three units, two checks of two: one is admitted.
fn take_and_take_model() {
    let rate = Rate::new(0, 3, 1);
    let other = spawn(&rate, |rate| rate.check(0, 2));
    let admitted = rate.check(0, 2) + other.join().unwrap();

    assert_eq!(admitted, 2, "admitted what fits");
    assert_eq!(rate.level() + admitted, 3, "units conserved");
    assert_eq!(rate.cell.taken(), admitted, "taken is what was admitted");
}

#[test]
fn take_and_take() {
    loom::model(take_and_take_model);
}

#[test]
fn take_by_store_is_caught() {
    assert_caught(
        Bug::RateTakeByStore,
        "admitted what fits",
        take_and_take_model,
    );
}

/// A check that takes the whole bucket, against shares that hold less: it is admitted before, or
/// judged by one of them. Two, so that the place of the first is written anew.
fn take_and_replace_model() {
    let rate = Rate::new(FAST, 2, 1);
    let check = spawn(&rate, |rate| rate.check(0, 2));
    rate.replace(FAST, 1);
    rate.replace(FAST, 1);
    let left = rate.level();
    let admitted = check.join().unwrap();

    let before = admitted == 2;
    assert_eq!(left, u64::from(!before), "admitted before or not at all");
}

#[test]
fn take_and_replace() {
    loom::model(take_and_replace_model);
}

#[test]
fn generation_kept_is_caught() {
    let broken = "admitted before or not at all";
    assert_caught(Bug::GenerationKept, broken, take_and_replace_model);
}

#[test]
fn replace_by_store_is_caught() {
    let broken = "admitted before or not at all";
    assert_caught(Bug::ReplaceByStore, broken, take_and_replace_model);
}

/// What a smaller share has no room for goes to other edges: no check here may have had it.
fn take_and_surrender_model() {
    let rate = Rate::new(FAST, 3, 1);
    let check = spawn(&rate, |rate| rate.check(0, 1));
    let surrendered = rate.replace(FAST, 1);
    let admitted = check.join().unwrap();
    assert_eq!(admitted + surrendered + rate.level(), 3, "each unit once");
}

#[test]
fn take_and_surrender() {
    loom::model(take_and_surrender_model);
}

#[test]
fn surrender_by_store_is_caught() {
    assert_caught(
        Bug::ReplaceByStore,
        "each unit once",
        take_and_surrender_model,
    );
}

/// Two replacements, so that a share is written where the one was that the check may be looking at.
/// Each of the three has room for it, but not what a look might mix from parts of the first and of
/// the last.
fn no_false_refusal_model(first: (u64, u64), last: (u64, u64)) {
    let rate = Rate::new(first.0, first.1, 1);
    let check = spawn(&rate, |rate| rate.check(0, 1));
    rate.replace(0, 2);
    rate.replace(last.0, last.1);
    assert_eq!(check.join().unwrap(), 1, "admitted under any of the shares");
}

/// An interval of the last does not fit the bucket of the first.
fn slower_share_model() {
    no_false_refusal_model((0, 1), (3600, 1));
}

/// An interval of the first does not fit the bucket of the last.
fn faster_share_model() {
    no_false_refusal_model((1, 100), (0, 1));
}

#[test]
fn no_false_refusal() {
    loom::model(slower_share_model);
    loom::model(faster_share_model);
}

#[test]
fn share_after_word_is_caught() {
    let broken = "admitted under any of the shares";
    assert_caught(Bug::ShareAfterWord, broken, slower_share_model);
}

#[test]
fn look_once_is_caught() {
    let broken = "admitted under any of the shares";
    assert_caught(Bug::LookOnce, broken, slower_share_model);
}

/// A check that is refused elsewhere, against one that is not.
fn take_and_put_back_model() {
    let rate = Rate::new(0, 2, 1);
    let undecided = spawn(&rate, |rate| {
        if let Ok(in_hand) = rate.cell.try_take(&rate.contacts, 0, 1) {
            rate.cell.put_back(in_hand, || 0);
        }
    });
    let admitted = rate.check(0, 1);
    undecided.join().unwrap();

    assert_eq!(admitted, 1, "room for both");
    assert_eq!(rate.level(), 1, "units conserved");
    assert_eq!(rate.cell.taken(), 1, "taken is what was admitted");
}

#[test]
fn take_and_put_back() {
    loom::model(take_and_put_back_model);
}

#[test]
fn take_by_store_beside_put_back_is_caught() {
    let broken = "units conserved";
    assert_caught(Bug::RateTakeByStore, broken, take_and_put_back_model);
}

/// A roll-back against a share that is smaller: the new bucket is full with or without the unit
/// that returns.
fn put_back_and_replace_model() {
    let rate = Rate::new(0, 2, 1);
    let undecided = spawn(&rate, |rate| {
        if let Ok(in_hand) = rate.cell.try_take(&rate.contacts, 0, 1) {
            rate.cell.put_back(in_hand, || 0);
        }
    });
    rate.replace(0, 1);
    let admitted = rate.check(0, 1);
    undecided.join().unwrap();

    assert!(admitted + rate.check(0, 1) <= 1, "no more than the share");
}

#[test]
fn put_back_and_replace() {
    loom::model(put_back_and_replace_model);
}

#[test]
fn put_back_to_any_share_is_caught() {
    let broken = "no more than the share";
    assert_caught(Bug::PutBackToAnyShare, broken, put_back_and_replace_model);
}

/// Time passes while a check has a unit in hand: the bucket is full again, somebody takes the unit,
/// and it must not come back a second time.
fn put_back_after_a_refill_model() {
    let rate = Rate::new(FAST, 1, 9);
    let clock = Arc::new(AtomicU64::new(0));
    let undecided = {
        let (rate, clock) = (Arc::clone(&rate), Arc::clone(&clock));
        thread::spawn(move || {
            let read = || clock.load(Ordering::Relaxed);
            if let Ok(in_hand) = rate.cell.try_take(&rate.contacts, read(), 1) {
                rate.cell.put_back(in_hand, read);
            }
        })
    };
    clock.store(1, Ordering::Relaxed);
    let admitted = rate.check(1, 1);
    undecided.join().unwrap();

    assert!(
        admitted + rate.check(1, 1) <= 1,
        "one bucket at one instant"
    );
}

#[test]
fn put_back_after_a_refill() {
    loom::model(put_back_after_a_refill_model);
}

#[test]
fn put_back_refilled_is_caught() {
    let broken = "one bucket at one instant";
    assert_caught(Bug::PutBackRefilled, broken, put_back_after_a_refill_model);
}

#[test]
fn put_back_by_old_clock_is_caught() {
    let broken = "one bucket at one instant";
    assert_caught(
        Bug::PutBackByOldClock,
        broken,
        put_back_after_a_refill_model,
    );
}

/// The contact's end moves from 2 to 4 while checks are under way: what lies before both is
/// admitted, what lies after both is not.
fn expiry_and_extension_model() {
    let rate = Rate::new(0, 3, 2);
    let checks = [1, 4].map(|now_ns| {
        let rate = Arc::clone(&rate);
        thread::spawn(move || rate.check(now_ns, 1))
    });
    rate.contacts.extend(contact(), 2, 2);
    let [early, late] = checks.map(|check| check.join().unwrap());

    assert_eq!(early, 1, "admitted while the contact stands");
    assert_eq!(late, 0, "refused at its end");
    assert_eq!(rate.check(3, 1), 1, "admitted once it is extended");
}

#[test]
fn expiry_and_extension() {
    loom::model(expiry_and_extension_model);
}

#[test]
fn end_included_is_caught() {
    assert_caught(
        Bug::EndIncluded,
        "refused at its end",
        expiry_and_extension_model,
    );
}

/// A share is voided, and its place given to a contact that stands: a check under the former one
/// must not profit.
fn place_given_away_model() {
    let rate = Rate::new(FAST, 1, 2);
    let check = spawn(&rate, |rate| rate.check(5, 1));
    rate.cell.void();
    rate.contacts.extend(contact(), 5, 3);
    assert_eq!(check.join().unwrap(), 0, "refused, its contact has ended");
}

#[test]
fn place_given_away() {
    loom::model(place_given_away_model);
}

#[test]
fn void_in_place_is_caught() {
    let broken = "refused, its contact has ended";
    assert_caught(Bug::GenerationKept, broken, place_given_away_model);
}

/// A check read the clock, and then nothing for longer than any contact stands: it must not take
/// the point that others have moved since for one in the past, and move it back there.
fn a_late_reading_model() {
    const LATER: u64 = 2 * MAX_TTL_NS;
    let rate = Rate::new(FAST, 1, 2);
    let late = spawn(&rate, |rate| rate.check(1, 1));
    rate.contacts.extend(contact(), LATER, 9);
    let admitted = rate.check(LATER, 1);
    late.join().unwrap();

    assert!(
        admitted + rate.check(LATER, 1) <= 1,
        "one bucket at one instant"
    );
}

#[test]
fn a_late_reading() {
    loom::model(a_late_reading_model);
}

#[test]
fn late_for_idle_is_caught() {
    let broken = "one bucket at one instant";
    assert_caught(Bug::LateForIdle, broken, a_late_reading_model);
}
