//! Tests what a sharer does with checks that wait: after a refusal, when its issuer is dead, and when
//! its slot moves.

use crate::shares::issuer::{ACME, account};
use std::cell::Cell;
use std::rc::Rc;
use tollgate_core::base::ids::{Boot, ContactNo, Epoch, NodeId, Rev, Slot, Units};
use tollgate_core::base::time::Mono;
use tollgate_core::model::rate::Rate;
use tollgate_core::model::share::{ASK_TTL_MS, CONTACT_TTL_MS, Share};
use tollgate_core::protocol::message::{
    AskAnswer, Route, ShareLine, ShareLines, Shares, SharesOutcome, SlotShares, Standing,
};
use tollgate_core::shares::sharer::{
    AskEnd, Deadline, Refused, Sharer, SharerCell, SharerOutput, Want,
};

const EDGE: Boot = Boot(9);
const ISSUER: (NodeId, Boot) = (NodeId(1), Boot(1));
const NEXT_ISSUER: (NodeId, Boot) = (NodeId(2), Boot(2));
/// The contact begins a second before this.
const NOW: Mono = Mono(2000);

#[derive(Clone)]
struct End(Rc<Cell<Mono>>);

impl Deadline for End {
    fn new(until: Mono) -> Self {
        Self(Rc::new(Cell::new(until)))
    }

    fn extend(&self, until: Mono) {
        self.0.set(self.0.get().max(until));
    }

    fn until(&self) -> Mono {
        self.0.get()
    }
}

/// The cell of a rate that has no units. It keeps only the deadline of its share.
#[derive(Default)]
struct EmptyCell(Cell<Option<End>>);

impl SharerCell for EmptyCell {
    type Deadline = End;

    fn replace(&self, _: Mono, _: Share, _: Units, deadline: &End) -> Units {
        self.0.set(Some(deadline.clone()));
        0
    }

    fn void(&self) {
        self.0.set(None);
    }

    fn wanted(&self) -> Units {
        0
    }

    fn in_use(&self) -> Option<Units> {
        None
    }
}

/// The route of an epoch, which begins at the log index with the same number.
fn route(epoch: u64, owner: (NodeId, Boot)) -> Route {
    Route {
        slot: Slot::of(ACME),
        epoch: Epoch(epoch),
        owner: Some(owner),
    }
}

fn answer_keepalive(sharer: &mut Sharer<EmptyCell>, now: Mono, from: (NodeId, Boot), index: u64) {
    let standing = Standing {
        boot: EDGE,
        sent_mark: now.0,
        contact: ContactNo(1),
        received_mark: now.0,
        confirmed: true,
        routes_index: index,
    };
    sharer.handle_standing(now, from, &standing);
}

fn tell(sharer: &mut Sharer<EmptyCell>, shares: Vec<ShareLine>, answers: Vec<AskAnswer>) {
    let outcome = SharesOutcome::Lines(ShareLines {
        epoch: Epoch(1),
        contact: ContactNo(1),
        rejoined: None,
        shares,
        answers,
    });
    let slot = Slot::of(ACME);
    let slots = vec![SlotShares { slot, outcome }];
    sharer.handle_shares(NOW, ISSUER, &Shares { boot: EDGE, slots });
}

fn outputs(sharer: &mut Sharer<EmptyCell>, now: Mono) -> Vec<SharerOutput> {
    std::iter::from_fn(|| sharer.poll(now)).collect()
}

fn ends(outputs: &[SharerOutput]) -> Vec<AskEnd> {
    let end = |output: &SharerOutput| match output {
        SharerOutput::Asked { end, .. } => Some(*end),
        _ => None,
    };
    outputs.iter().filter_map(end).collect()
}

/// A sharer with one open rate, in contact with two nodes.
fn sharer() -> Sharer<EmptyCell> {
    let (mut sharer, began) = (Sharer::new(EDGE), Mono(1000));
    sharer.handle_routes(began, 1, &[route(1, ISSUER)]);
    sharer.open(began, &account(ACME, 0), EmptyCell::default());
    for node in [ISSUER, NEXT_ISSUER] {
        answer_keepalive(&mut sharer, began, node, 1);
    }
    outputs(&mut sharer, began);
    sharer
}

/// It holds a share, has asked for more, and hears that its slot has moved.
fn moving() -> Sharer<EmptyCell> {
    let mut sharer = sharer();
    let refill = Rate::per_hour(360_000).unwrap();
    let line = ShareLine {
        account: account(ACME, 0),
        rev: Rev(1),
        share: Share { refill, cap: 50 },
        brings: 0,
        used_up: false,
    };
    tell(&mut sharer, vec![line], Vec::new());
    sharer.handle_want(NOW, &account(ACME, 0), 99);
    outputs(&mut sharer, NOW);
    sharer.handle_routes(NOW, 2, &[route(2, NEXT_ISSUER)]);
    sharer
}

/// That there is too little for many units says nothing about fewer.
#[test]
fn a_check_that_wants_less_than_was_refused_is_asked_for() {
    let (mut sharer, rate) = (sharer(), account(ACME, 0));
    let Want::Waits(number) = sharer.handle_want(NOW, &rate, 40) else {
        panic!("the issuer is there");
    };
    let answer = AskAnswer {
        number,
        retry_ms: Some(60_000),
        lacked: true,
    };
    tell(&mut sharer, Vec::new(), vec![answer]);
    let refused = Refused {
        cost: 40,
        until: NOW.plus_ms(1000),
        comes_at: NOW.plus_ms(60_000),
    };
    assert_eq!(sharer.handle_want(NOW, &rate, 41), Want::Refused(refused));
    assert!(matches!(sharer.handle_want(NOW, &rate, 39), Want::Waits(_)));
}

#[test]
fn an_answer_that_comes_twice_ends_its_check_once() {
    let mut sharer = sharer();
    let Want::Waits(number) = sharer.handle_want(NOW, &account(ACME, 0), 1) else {
        panic!("the issuer is there");
    };
    for _ in 0..2 {
        let answer = AskAnswer {
            number,
            retry_ms: None,
            lacked: false,
        };
        tell(&mut sharer, Vec::new(), vec![answer]);
    }
    assert_eq!(ends(&outputs(&mut sharer, NOW)), [AskEnd::Passes]);
}

/// The contact lasts for seconds more, and says nothing about how the earlier checks fared.
#[test]
fn checks_that_wait_behind_others_for_a_dead_issuer_are_not_told_that_they_are_too_fast() {
    let mut sharer = sharer();
    for _ in 0..20 {
        sharer.handle_want(NOW, &account(ACME, 0), 1);
    }
    let outputs = outputs(&mut sharer, NOW.plus_ms(ASK_TTL_MS));
    assert_eq!(ends(&outputs), [AskEnd::Unanswered; 20]);
}

#[test]
fn a_keepalive_that_knows_of_the_move_extends_nothing_meanwhile() {
    let extends = [1, 2].map(|routes_index| {
        let mut sharer = moving();
        answer_keepalive(&mut sharer, NOW, ISSUER, routes_index);
        let end = sharer.cell(&account(ACME, 0)).unwrap().0.take().unwrap();
        end.until() == NOW.plus_ms(CONTACT_TTL_MS)
    });
    assert_eq!(extends, [true, false]);
}

#[test]
fn checks_that_come_meanwhile_say_nothing_to_the_former_issuer_and_ask_the_next() {
    let (mut sharer, other) = (moving(), account(ACME, 1));
    sharer.handle_want(NOW, &account(ACME, 0), 99);
    sharer.open(NOW, &other, EmptyCell::default());
    sharer.handle_lack(NOW, &other, 1);
    assert_eq!(sharer.poll(NOW.plus_ms(49)), None);
    let outputs = outputs(&mut sharer, NOW.plus_ms(50));
    assert_eq!(ends(&outputs), [AskEnd::Unanswered, AskEnd::LookAgain]);
    let mut is_told = false;
    for output in &outputs {
        if let SharerOutput::Demand { to, demand } = output {
            assert_eq!(*to, NEXT_ISSUER.0);
            is_told |= demand.slots[0].lines.iter().any(|it| it.account == other);
        }
    }
    assert!(is_told);
}
