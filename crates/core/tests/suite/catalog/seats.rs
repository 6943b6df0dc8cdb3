//! Tests the ledger's side of seats: claims, floating, plan changes and the administrator's commands.

use super::book::{Book, audit_of, name};
use proptest::prelude::*;
use std::collections::BTreeMap;
use tollgate_core::base::tagged::Tagged;
use tollgate_core::model::account::Environment;
use tollgate_core::protocol::admin::{AdminReply, Change};
use tollgate_core::protocol::command::{Command, Reply};
use tollgate_core::protocol::seats::{SeatAsk, SeatAsks, SeatId, SeatIntent, SeatState};

fn set_plan(book: &mut Book, fields: &str) {
    let text = format!(
        "customer = [{{ id = 'acme' }}]\nlicense = [{{ id = 'l', customer = 'acme', plan = 'team' }}]\n\
         [[plan]]\nid = 'team'\n{fields}"
    );
    let said = super::file::apply(book, &toml::from_str(&text).unwrap());
    assert!(said.ends_with("changed\n"), "{said}");
}

/// A ledger with the license `l`, whose plan has these fields.
fn team(fields: &str) -> Book {
    let mut book = Book::new();
    book.change(Change::RaiseClusterVersion { to: 2 });
    set_plan(&mut book, fields);
    book
}

fn id(user: &str) -> SeatId {
    SeatId {
        license: name("l"),
        environment: Environment::Live,
        user: name(user),
    }
}

fn ask(seat: SeatId, intent: SeatIntent) -> SeatAsk {
    SeatAsk {
        number: 1,
        seat,
        intent,
    }
}

fn propose(book: &mut Book, ask: SeatAsk) -> SeatState {
    match book.tell(Command::Seats(Tagged(SeatAsks { asks: vec![ask] }))) {
        Reply::Seats(answers) => answers.answers[0].state,
        other => panic!("{other:?}"),
    }
}

fn claim(book: &mut Book, user: &str) -> SeatState {
    propose(book, ask(id(user), SeatIntent::Claim))
}

fn users(book: &Book) -> Vec<&str> {
    let seats = book.ledger.seats(None, None);
    seats.map(|(id, _)| id.user.as_str()).collect()
}

fn tick_at(book: &mut Book, second: u64) {
    book.index = second - 1;
    book.tell(Command::Tick);
}

#[test]
fn only_a_claim_that_finds_a_free_seat_needs_the_log() {
    let mut book = team("seats = 1");
    let from_replica = |book: &Book, seat, intent| {
        let ledger = &book.ledger;
        let (found, _) = ledger.look_up_seats(vec![ask(seat, intent)], ledger.time());
        found.answers.first().map(|answer| answer.state)
    };
    let claimed = |book: &Book, seat| from_replica(book, seat, SeatIntent::Claim);
    assert_eq!(claimed(&book, id("anna")), None);
    let renewed = from_replica(&book, id("anna"), SeatIntent::Renew);
    assert_eq!(renewed, Some(SeatState::Available));
    assert_eq!(claim(&mut book, "anna"), SeatState::Held);
    assert_eq!(claimed(&book, id("anna")), Some(SeatState::Held));
    assert_eq!(claimed(&book, id("bert")), Some(SeatState::Full));
    let (mut in_test, mut unknown) = (id("bert"), id("bert"));
    (in_test.environment, unknown.license) = (Environment::Test, name("nobody"));
    assert_eq!(claimed(&book, in_test), None);
    assert_eq!(claimed(&book, unknown), Some(SeatState::NoSeats));
}

#[test]
fn a_floating_seat_is_freed_after_its_last_renewal_and_an_assigned_one_is_not() {
    let mut book = team("seats = 2\nseat_idle = '80s'");
    book.change(Change::AssignSeat(Tagged(id("boss"))));
    book.index = 99;
    let fresh = SeatState::Floating {
        valid_ms: 99_000,
        renew_ms: 19_000,
    };
    assert_eq!(claim(&mut book, "anna"), fresh);
    assert_ne!(claim(&mut book, "anna"), fresh, "a repeat renews nothing");
    book.index = 119;
    assert_eq!(
        propose(&mut book, ask(id("anna"), SeatIntent::Renew)),
        fresh
    );
    tick_at(&mut book, 220);
    assert_eq!(claim(&mut book, "bert"), SeatState::Full);
    tick_at(&mut book, 222);
    assert_eq!(users(&book), ["boss"]);
    assert_eq!(book.ledger.next_seat_expiry(), None);
}

#[test]
fn a_lowered_count_keeps_the_assigned_and_then_the_oldest_seats() {
    let mut book = team("seats = 4");
    for user in ["zoe", "anna", "bert"] {
        claim(&mut book, user);
    }
    book.change(Change::AssignSeat(Tagged(id("new"))));
    set_plan(&mut book, "seats = 2");
    assert_eq!(users(&book), ["new", "zoe"]);
    set_plan(&mut book, "seats = 2\nseat_idle = '1s'");
    tick_at(&mut book, 100);
    assert_eq!(users(&book), ["new"]);
    claim(&mut book, "anna");
    set_plan(&mut book, "seats = 2");
    tick_at(&mut book, 200);
    assert_eq!(users(&book), ["anna", "new"]);
}

#[test]
fn assignments_and_releases_are_audited_and_announced_to_edges() {
    let mut book = team("seats = 1");
    let assign = |user| Change::AssignSeat(Tagged(id(user)));
    let release = |user| Change::ReleaseSeat(Tagged(id(user)));
    claim(&mut book, "anna");
    audit_of(&mut book);
    assert!(matches!(
        book.change(assign("bert")),
        AdminReply::Invalid(_)
    ));
    assert!(matches!(
        book.change(release("bert")),
        AdminReply::NotFound(_)
    ));
    let before = book.revision();
    book.change(release("anna"));
    let changed = book.ledger.catalog().customers_changed_since(before);
    assert_eq!(changed, Some(vec![name("acme")]));
    book.change(assign("bert"));
    assert!(matches!(
        book.change(assign("bert")),
        AdminReply::Unchanged { .. }
    ));
    let entries = audit_of(&mut book);
    let said = entries
        .iter()
        .map(|it| format!("{} {}", it.action.as_str(), it.resource));
    assert_eq!(
        said.collect::<Vec<_>>(),
        ["remove seat/l/live/anna", "create seat/l/live/bert"]
    );
    assert!(matches!(
        Book::new().change(assign("anna")),
        AdminReply::Invalid(_)
    ));
}

#[derive(Clone, Debug)]
enum Step {
    /// An edge asks a node, which queues the question if it needs the log.
    Ask(u8, SeatIntent),
    /// One of the questions that were ever queued reaches the log, perhaps not for the first time.
    Deliver(prop::sample::Index),
    Wait(u64),
    Assign(u8),
    Release(u8),
    Plan(u32, Option<u64>),
}

fn any_step() -> impl Strategy<Value = Step> {
    use SeatIntent::{Claim, Look, Renew};
    let intent = prop::sample::select(vec![Look, Renew, Claim, Claim]);
    prop_oneof![
        8 => (0..6_u8, intent).prop_map(|(user, intent)| Step::Ask(user, intent)),
        10 => any::<prop::sample::Index>().prop_map(Step::Deliver),
        2 => (1..15_u64).prop_map(Step::Wait),
        1 => (0..6_u8).prop_map(Step::Assign),
        1 => (0..6_u8).prop_map(Step::Release),
        1 => (1..5_u32, prop::option::of(1..20_u64)).prop_map(|(count, idle)| Step::Plan(count, idle)),
    ]
}

proptest! {
    #[test]
    fn no_more_seats_are_taken_or_honoured_than_the_plan_has(
        steps in prop::collection::vec(any_step(), 1..80),
    ) {
        let (mut book, mut count) = (team("seats = 3\nseat_idle = '8s'"), 3);
        let user = |number: u8| id(&format!("u{number}"));
        let mut queued: Vec<SeatAsk> = Vec::new();
        // Until when some edge honours each seat.
        let mut honoured: BTreeMap<SeatId, u64> = BTreeMap::new();
        for step in steps {
            let mut answered = None;
            match step {
                Step::Ask(number, intent) => {
                    let asks = vec![ask(user(number), intent)];
                    let (found, writes) = book.ledger.look_up_seats(asks, book.ledger.time());
                    answered = found.answers.first().map(|it| (user(number), it.state));
                    queued.extend(writes);
                }
                Step::Deliver(_) if queued.is_empty() => {}
                Step::Deliver(which) => {
                    let ask = which.get(&queued).clone();
                    answered = Some((ask.seat.clone(), propose(&mut book, ask)));
                }
                Step::Wait(seconds) => {
                    let second = book.index + seconds;
                    tick_at(&mut book, second);
                }
                Step::Assign(number) => drop(book.change(Change::AssignSeat(Tagged(user(number))))),
                Step::Release(number) => {
                    book.change(Change::ReleaseSeat(Tagged(user(number))));
                    honoured.remove(&user(number));
                }
                Step::Plan(seats, idle) => {
                    let idle = idle.map(|seconds| format!("seat_idle = '{seconds}s'"));
                    set_plan(&mut book, &format!("seats = {seats}\n{}", idle.unwrap_or_default()));
                    count = seats;
                    // Edges look at all seats of a changed customer again.
                    honoured.clear();
                }
            }
            let now = book.ledger.time().0;
            if let Some((seat, state)) = answered {
                let until = honoured.entry(seat).or_default();
                *until = (*until).max(match state {
                    SeatState::Held => u64::MAX,
                    SeatState::Floating { valid_ms, .. } => now + valid_ms,
                    _ => 0,
                });
            }
            let in_use = book.ledger.seats_in_use(&name("l"), Environment::Live);
            prop_assert!(in_use <= count);
            prop_assert_eq!(users(&book).len(), in_use as usize);
            for (seat, until) in &honoured {
                prop_assert!(*until <= now || book.ledger.seat(seat).is_some(), "{}", seat);
            }
        }
        let restored = book.restored();
        prop_assert_eq!(restored.digest(), book.ledger.digest());
        prop_assert_eq!(restored.next_seat_expiry(), book.ledger.next_seat_expiry());
        let in_use = restored.seats_in_use(&name("l"), Environment::Live);
        prop_assert_eq!(users(&book).len(), in_use as usize);
    }
}
