//! Tests that a credit lets its units be leased once, whichever usage it pays for in the end.

use super::*;
use tollgate_core::protocol::command::{Position, PositionLine};
use tollgate_core::protocol::credit::Expiry;
use tollgate_core::protocol::report_date::UsageItem;

const QUOTA: u64 = 2;

/// One step. Where it has two numbers, the first selects one of two windows.
#[derive(Clone, Copy, Debug)]
enum Step {
    /// Adds a credit, which lasts for so many waits, or for ever with 0.
    Buy {
        units: u64,
        lasts: u64,
    },
    VoidFirst,
    Wait,
    Lease(usize, u64),
    Return(usize, u64),
    Use(usize, u64),
    UseUnleased(usize, u64),
    /// Reports one of the unreported uses.
    Report(usize),
}

fn steps() -> impl Strategy<Value = Vec<Step>> {
    let of = |step: fn(usize, u64) -> Step| {
        (0..2_usize, 1..8_u64).prop_map(move |(at, units)| step(at, units))
    };
    let step = prop_oneof![
        4 => (1..6_u64, 0..3_u64).prop_map(|(units, lasts)| Step::Buy { units, lasts }),
        1 => Just(Step::VoidFirst),
        3 => Just(Step::Wait),
        8 => of(Step::Lease),
        1 => of(Step::Return),
        6 => of(Step::Use),
        2 => of(Step::UseUnleased),
        6 => (0..4_usize).prop_map(Step::Report),
    ];
    prop::collection::vec(step, 1..80)
}

/// Takes the steps while two windows are open, and checks after each that neither could lease too much.
/// Returns the limit of the first window.
fn check(cap: u64, steps: &[Step]) -> u64 {
    let overage = match cap {
        0 => String::new(),
        _ => format!("overage = 'bill'\noverage_cap = {cap}"),
    };
    let mut book = Book::at_version(4, &quota("day", "customer", QUOTA, "day", &overage));
    book.now = time("2027-01-10T18:29:59Z");
    book.tell(Command::Tick);
    let lines = [0, 2000].map(|ms| book.lines(("a-live", 0), book.now.plus_ms(ms), |_| true));
    let account = |at: usize| &lines[at].0[0].account;
    let row = |book: &Book, at| {
        book.ledger
            .account(account(at))
            .copied()
            .unwrap_or_default()
    };
    let position = |book: &mut Book, at, acquired, returned| {
        let line = PositionLine {
            account: account(at).clone(),
            acquired_total: row(book, at).acquired_total + acquired,
            returned_total: row(book, at).returned_total + returned,
        };
        book.tell(Command::Position(Position {
            slot: account(at).slot(),
            epoch: Default::default(),
            lines: vec![line],
        }));
    };
    let item = |book: &Book, at: usize, leased, unleased| {
        let (mut spent, mut usage) = lines[at].clone();
        (spent[0].leased, spent[0].unleased, usage[0].units) =
            (leased, unleased, leased + unleased);
        UsageItem {
            usage: usage.remove(0),
            spent,
            admitted: book.now,
            revision: book.ledger.catalog().revision(),
        }
    };
    let (mut bought, mut used, mut unreported) = (0, [0, 0], Vec::new());
    for step in steps {
        let unused = [0, 1].map(|at| row(&book, at).committed() - used[at]);
        match *step {
            Step::Buy { units, lasts } => {
                let expires = (lasts > 0).then_some(Expiry::AfterMs(10 * lasts));
                book.change(NewCredit {
                    expires,
                    ..credit(units)
                });
                bought += units;
            }
            Step::VoidFirst => {
                let first = book.ledger.credits_after(0).find(|it| it.1.unspent() > 0);
                if let Some((credit, _)) = first {
                    book.admin(Change::VoidCredit { credit });
                }
            }
            Step::Wait => {
                book.now = book.now.plus_ms(10);
                book.tell(Command::Tick);
            }
            Step::Lease(at, units) => position(&mut book, at, units, 0),
            Step::Return(at, units) => position(&mut book, at, 0, units.min(unused[at])),
            Step::Use(at, units) if unused[at] > 0 => {
                used[at] += units.min(unused[at]);
                unreported.push(item(&book, at, units.min(unused[at]), 0));
            }
            Step::UseUnleased(at, units) => unreported.push(item(&book, at, 0, units)),
            Step::Report(at) if !unreported.is_empty() => {
                book.post(unreported.remove(at % unreported.len()));
            }
            Step::Use(..) | Step::Report(_) => {}
        }
        for (one, other) in [(0, 1), (1, 0)] {
            let most = book
                .ledger
                .limit(account(one))
                .unwrap()
                .max(row(&book, one).committed());
            let beyond =
                [most, row(&book, other).committed()].map(|it| it.saturating_sub(QUOTA + cap));
            assert!(
                beyond[0] + beyond[1] <= bought,
                "{beyond:?} with {bought} credits, after {step:?}"
            );
        }
    }
    book.ledger.limit(account(0)).unwrap()
}

#[test]
fn a_credit_that_makes_up_for_the_hold_of_another_window_is_not_held_again() {
    use Step::*;
    let buy = Buy { units: 2, lasts: 0 };
    let leases = [buy, Lease(1, 4), buy, buy, Lease(0, 6)];
    let usage = [UseUnleased(0, 6), Report(0), Use(0, 1), Report(0)];
    assert_eq!(check(0, &[&leases[..], &usage].concat()), QUOTA + 4);
}

#[test]
fn an_expired_credit_that_was_leased_against_does_not_count_again_when_it_pays() {
    use Step::*;
    let before = [
        Buy { units: 4, lasts: 1 },
        Lease(0, 6),
        UseUnleased(0, 3),
        Wait,
    ];
    let after = [Use(0, 6), Report(1), Buy { units: 3, lasts: 0 }, Report(0)];
    assert_eq!(check(0, &[before, after].concat()), QUOTA + 7);
}

#[test]
fn no_credit_is_lost_if_usage_from_before_an_expiry_arrives_last() {
    use Step::*;
    let before = [
        Lease(0, 2),
        Use(0, 2),
        Report(0),
        Buy { units: 4, lasts: 1 },
        Lease(0, 4),
        Use(0, 4),
    ];
    let after = [
        Wait,
        Buy { units: 9, lasts: 0 },
        Lease(0, 4),
        Use(0, 4),
        Report(1),
        Report(0),
    ];
    assert_eq!(check(0, &[before, after].concat()), QUOTA + 13);
}

proptest! {
    #[test]
    fn leases_beyond_quota_and_cap_never_exceed_the_credits(cap in 0..3_u64, steps in steps()) {
        check(cap, &steps);
    }
}
