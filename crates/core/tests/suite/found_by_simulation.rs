//! Regression tests for issuer and lessee bugs that the simulator found, each reduced to a few
//! steps.

#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

use std::cell::Cell as Number;
use std::rc::Rc;
use tollgate_core::base::ids::{
    Boot, Epoch, Incarnation, LeaseNo, NodeId, Nonce, Revision, Slot, Units,
};
use tollgate_core::base::time::{LedgerTime, Mono};
use tollgate_core::ledger::Ledger;
use tollgate_core::model::account::{
    AccountId, AccountParts, Environment, Name, Per, Subject, WindowId,
};
use tollgate_core::model::calendar::StatedCalendar;
use tollgate_core::model::catalog::{Allowance, Limit, OnUnavailable, Overage, Quota};
use tollgate_core::model::window::Window;
use tollgate_core::protocol::admin::{AdminCommand, Change, Item};
use tollgate_core::protocol::command::{
    Assign, Command, Entry, OpenNode, OpenSession, Position, PositionReply, Reply,
};
use tollgate_core::protocol::message::{
    AnswerLine, Held, Lease, LeaseAnswer, LeaseLine, LeaseState, Recall, Route, SlotAnswer,
    SlotLease, SlotOutcome,
};
use tollgate_core::quota::issuer::{Issuer, IssuerOutput, ResolveLease};
use tollgate_core::quota::lessee::{self, Lessee, LesseeCell as _, Refusal};

const NODE: NodeId = NodeId(1);

fn name(text: &str) -> Name {
    Name::new(text).unwrap()
}

fn account() -> AccountId {
    AccountId::new(&AccountParts {
        environment: Environment::Live,
        customer: "acme",
        license: None,
        subject: Subject::Customer,
        limit: "calls",
        window: WindowId::OPEN,
    })
    .unwrap()
}

fn slot() -> Slot {
    account().slot()
}

/// One node that owns the slot, a ledger with one limit, sessions of some edges.
struct Cluster {
    ledger: Ledger,
    issuer: Issuer,
    edges: Vec<Boot>,
}

impl Cluster {
    fn new(quota: Units, edges: usize) -> Self {
        Self::with(Allowance::balance(quota), edges)
    }

    fn with(allowance: Allowance, edges: usize) -> Self {
        let mut ledger = Ledger::new(Incarnation(1));
        let limit = Limit {
            name: name("calls"),
            meter: name("requests"),
            per: Per::Customer,
            allowance,
            on_unavailable: OnUnavailable::Deny,
        };
        let license = Item::License {
            id: name("acme-l"),
            customer: name("acme"),
            plan: name("p"),
            version: None,
            status: None,
            calendar: StatedCalendar::default(),
            on_switch: None,
        };
        let items = vec![
            Item::Plan {
                id: name("p"),
                limits: vec![limit],
            },
            Item::Customer {
                id: name("acme"),
                calendar: StatedCalendar::default(),
            },
            license,
        ];
        let setup = AdminCommand {
            principal: name("test"),
            idempotency_key: None,
            base_revision: None,
            reason: "setup".into(),
            change: Change::Apply { items },
        };
        let open = OpenNode {
            node: NODE,
            nonce: Nonce(1),
        };
        apply(
            &mut ledger,
            vec![Command::Admin(Box::new(setup)), Command::OpenNode(open)],
        );
        let boot = ledger.node_boot(NODE).unwrap();
        let assign = Assign {
            slots: vec![(slot(), Epoch(0))],
            node: NODE,
            boot,
        };
        apply(&mut ledger, vec![Command::Assign(assign)]);
        let mut issuer = Issuer::new(NODE, boot);
        let edges = (0..edges)
            .map(|edge| open_session(&mut ledger, edge))
            .collect::<Vec<_>>();
        edges.iter().for_each(|edge| issuer.handle_connected(*edge));
        Self {
            ledger,
            issuer,
            edges,
        }
    }

    /// Takes what the issuer wants done: positions and the rest.
    fn outputs(&mut self) -> (Vec<Position>, Vec<IssuerOutput>) {
        let (mut positions, mut others) = (Vec::new(), Vec::new());
        while let Some(output) = self.issuer.poll() {
            match output {
                IssuerOutput::Propose(position) => positions.push(position),
                other => others.push(other),
            }
        }
        (positions, others)
    }

    fn commit(&mut self, position: Position) -> PositionReply {
        match apply(&mut self.ledger, vec![Command::Position(position)]).remove(0) {
            Reply::Position(reply) => reply,
            other => panic!("{other:?}"),
        }
    }

    /// Commits positions and hands the answers in until nothing is asked of the ledger any more.
    fn run_until_quiet(&mut self, now: Mono) -> Vec<IssuerOutput> {
        let mut seen = Vec::new();
        loop {
            let (positions, others) = self.outputs();
            seen.extend(others);
            if positions.is_empty() {
                return seen;
            }
            for position in positions {
                let reply = self.commit(position);
                self.issuer.handle_position(now, &self.ledger, &reply);
            }
        }
    }

    fn lease(&mut self, now: Mono, edge: usize, line: LeaseLine) -> AnswerLine {
        let part = SlotLease {
            slot: slot(),
            epoch: Epoch(1),
            lines: vec![line],
        };
        let lease = Lease {
            boot: self.edges[edge],
            slots: vec![part],
        };
        let answer = self.issuer.handle_lease(now, &self.ledger, &lease).unwrap();
        match &answer.slots[0].outcome {
            SlotOutcome::Lines { lines, .. } => lines[0].clone(),
            other => panic!("{other:?}"),
        }
    }
}

fn apply(ledger: &mut Ledger, commands: Vec<Command>) -> Vec<Reply> {
    let index = ledger.index() + 1;
    ledger.apply(
        index,
        &Entry {
            time: LedgerTime(index),
            commands,
        },
    )
}

fn open_session(ledger: &mut Ledger, edge: usize) -> Boot {
    let open = OpenSession {
        session: None,
        nonce: Nonce(1),
        identity: name(&format!("edge-{edge}")),
        incarnation: Incarnation(1),
    };
    let sessions = ledger.sessions().count();
    apply(ledger, vec![Command::OpenSession(open)]);
    ledger.sessions().nth(sessions).unwrap().1.boot
}

fn line(lease_no: u64, want: Units, need: Units, surrendered: Units) -> LeaseLine {
    LeaseLine {
        account: account(),
        lease_no: LeaseNo(lease_no),
        carried: 0,
        want_total: want,
        need_total: need,
        surrendered_total: surrendered,
        demand: 0,
        closing: false,
    }
}

#[test]
fn a_late_copy_of_a_positions_answer_brings_no_position_of_its_own() {
    let mut cluster = Cluster::new(1000, 1);
    cluster.lease(Mono(0), 0, line(1, 1, 1, 0));
    let first = cluster.outputs().0.remove(0);
    let old = cluster.commit(first);
    cluster
        .issuer
        .handle_position(Mono(1), &cluster.ledger, &old);
    cluster.lease(Mono(2), 0, line(1, 2, 2, 0));
    assert_eq!(
        cluster.outputs().0.len(),
        1,
        "the second unit is asked for once"
    );
    for _ in 0..5 {
        cluster
            .issuer
            .handle_position(Mono(3), &cluster.ledger, &old);
    }
    assert!(
        cluster.outputs().0.is_empty(),
        "a copy of an old answer asks for nothing again"
    );
}

#[test]
fn units_recalled_for_a_check_do_not_go_back_to_who_handed_them_in() {
    let mut cluster = Cluster::new(3, 2);
    // The first edge got all three and still wishes for many.
    cluster.lease(Mono(0), 0, line(1, 50, 3, 0));
    cluster.run_until_quiet(Mono(1));
    let answer = cluster.lease(Mono(2), 1, line(1, 2, 2, 0));
    assert_eq!(answer.state, LeaseState::Recalling);
    cluster.run_until_quiet(Mono(2));
    // It hands in one unit: too little for the check that waits, and not for its own stock.
    cluster.lease(Mono(3), 0, line(1, 3, 3, 1));
    assert_eq!(cluster.issuer.pool(&account()), 1);
    // The second unit meets the need.
    cluster.lease(Mono(4), 0, line(1, 3, 3, 2));
    let news = cluster.run_until_quiet(Mono(4));
    let served = news.iter().any(|output| match output {
        IssuerOutput::Answer(answer) => answer.boot == cluster.edges[1],
        _ => false,
    });
    assert!(served, "{news:?}");
    assert_eq!(cluster.issuer.pool(&account()), 0);
}

#[test]
fn a_surrender_that_comes_after_its_recall_ended_stays_for_who_asks_next() {
    let mut cluster = Cluster::new(1, 2);
    cluster.lease(Mono(0), 0, line(1, 20, 1, 0));
    cluster.run_until_quiet(Mono(1));
    cluster.lease(Mono(2), 1, line(1, 1, 1, 0));
    let recalls = cluster.run_until_quiet(Mono(2));
    let Some(IssuerOutput::Recall { recall, .. }) = recalls.first() else {
        panic!("{recalls:?}")
    };
    // The answer to the recall overtakes the unit.
    let held = Held {
        boot: cluster.edges[0],
        number: recall.number,
        account: account(),
        held: 0,
        lease_no: LeaseNo(1),
        granted_seen: 1,
    };
    cluster.issuer.handle_held(Mono(3), &cluster.ledger, &held);
    cluster.lease(Mono(4), 0, line(1, 1, 1, 1));
    assert_eq!(
        cluster.issuer.pool(&account()),
        1,
        "its old wish for 20 is over"
    );
    let answer = cluster.lease(Mono(5), 1, line(1, 1, 1, 0));
    assert_eq!(
        (answer.granted_total, answer.state),
        (1, LeaseState::Granted)
    );
}

#[test]
fn an_edge_below_the_number_that_a_resolve_opened_is_told_to_draw_another() {
    let mut cluster = Cluster::new(100, 1);
    let resolve = ResolveLease {
        boot: cluster.edges[0],
        lease_no: LeaseNo(9),
        want: 0,
        need: 0,
        accounts: &[account()],
    };
    cluster
        .issuer
        .handle_resolve(Mono(0), &cluster.ledger, &resolve)
        .unwrap();
    let answer = cluster.lease(Mono(1), 0, line(6, 1, 1, 0));
    assert_eq!(
        (answer.lease_no, answer.state),
        (LeaseNo(6), LeaseState::Stale)
    );
}

#[derive(Clone, Default)]
struct TestCell(Rc<[Number<Units>; 2]>, Rc<Number<Option<Refusal>>>);

impl lessee::LesseeCell for TestCell {
    fn deposit(&self, units: Units) {
        self.0[0].set(self.0[0].get() + units);
    }
    fn withdraw(&self, at_most: Units) -> Units {
        let units = at_most.min(self.0[0].get());
        self.0[0].set(self.0[0].get() - units);
        units
    }
    fn free(&self) -> Units {
        self.0[0].get()
    }
    fn used(&self) -> Units {
        self.0[1].get()
    }
    fn set_refusal(&self, refusal: Option<Refusal>) {
        self.1.set(refusal);
    }
}

fn lessee_at(epoch: u64) -> (Lessee<TestCell>, (NodeId, Boot)) {
    lessee_of(Boot(5), epoch)
}

fn lessee_of(boot: Boot, epoch: u64) -> (Lessee<TestCell>, (NodeId, Boot)) {
    let mut lessee = Lessee::new(boot);
    let owner = (NODE, Boot(1));
    let route = Route {
        slot: slot(),
        epoch: Epoch(epoch),
        owner: Some(owner),
    };
    lessee.handle_routes(Mono(0), &[route]);
    (lessee, owner)
}

fn granted(epoch: u64, lease_no: u64, units: Units, state: LeaseState) -> SlotAnswer {
    let line = AnswerLine {
        account: account(),
        lease_no: LeaseNo(lease_no),
        granted_total: units,
        surrendered_total: 0,
        need_total: 1,
        remaining: 100,
        state,
    };
    SlotAnswer {
        slot: slot(),
        outcome: SlotOutcome::Lines {
            epoch: Epoch(epoch),
            lines: vec![line],
        },
    }
}

/// The next `Lease` line it sends, if it sends one.
fn sent(lessee: &mut Lessee<TestCell>, now: Mono) -> Option<LeaseLine> {
    match lessee.poll(now)? {
        lessee::LesseeOutput::Lease { lease, .. } => Some(lease.slots[0].lines[0].clone()),
        other => panic!("{other:?}"),
    }
}

#[test]
fn a_row_without_an_answer_takes_what_a_later_resolve_granted_once() {
    let (mut lessee, owner) = lessee_at(1);
    let cell = TestCell::default();
    lessee.open(Mono(0), &account(), cell.clone(), None);
    lessee.handle_want(Mono(0), &account(), 1);
    let own = sent(&mut lessee, Mono(0)).unwrap().lease_no;
    let resolve = lessee.draw();
    assert!(resolve > own);
    for _ in 0..2 {
        // Twice: a late copy of the answer must not count again.
        lessee.open(Mono(1), &account(), TestCell::default(), Some(resolve));
        let part = granted(1, resolve.0, 4, LeaseState::Granted);
        lessee.handle_slot_answer(Mono(1), owner, Revision::default(), &part);
        assert_eq!(cell.free(), 4);
    }
}

#[test]
fn a_resolve_that_crosses_a_request_costs_neither_of_them_its_grant() {
    let (mut lessee, owner) = lessee_at(1);
    let cell = TestCell::default();
    lessee.open(Mono(0), &account(), cell.clone(), None);
    let resolve = lessee.draw();
    // Before its answer comes a check asks: the issuer hears of that opening after the one of the
    // `Resolve`.
    lessee.handle_want(Mono(0), &account(), 5);
    let own = sent(&mut lessee, Mono(0)).unwrap().lease_no;
    assert!(own > resolve);
    for (lease_no, units, held) in [(resolve, 4, 4), (resolve, 4, 4), (own, 5, 9), (own, 5, 9)] {
        lessee.open(Mono(1), &account(), TestCell::default(), Some(resolve));
        let part = granted(1, lease_no.0, units, LeaseState::Granted);
        lessee.handle_slot_answer(Mono(1), owner, Revision::default(), &part);
        assert_eq!(cell.free(), held);
    }
}

#[test]
fn a_late_answer_of_a_former_issuer_does_not_bind_a_row_to_its_epoch() {
    let (mut lessee, owner) = lessee_at(2);
    let resolve = lessee.draw();
    lessee.open(Mono(0), &account(), TestCell::default(), Some(resolve));
    let part = granted(1, resolve.0, 0, LeaseState::Pending);
    lessee.handle_slot_answer(Mono(0), owner, Revision::default(), &part);
    lessee.handle_want(Mono(1), &account(), 1);
    assert!(
        sent(&mut lessee, Mono(1)).is_some(),
        "the row asks the issuer of today"
    );
}

#[test]
fn a_refusal_of_an_older_catalog_is_waited_out_with_back_off() {
    let (mut lessee, owner) = lessee_at(1);
    lessee.open(Mono(0), &account(), TestCell::default(), None);
    let newer = Revision {
        incarnation: Incarnation(1),
        index: 9,
    };
    lessee.handle_revision(newer);
    let mut sendings = 0;
    for now in (0..1000).map(Mono) {
        // A check that waits looks again at every turn.
        lessee.handle_want(now, &account(), 1);
        if let Some(line) = sent(&mut lessee, now) {
            sendings += 1;
            let part = granted(1, line.lease_no.0, 0, LeaseState::NoneNow);
            let answer = LeaseAnswer {
                boot: Boot(5),
                revision: Revision::default(),
                slots: vec![part],
            };
            lessee.handle_answer(now, owner, &answer);
        }
    }
    assert!(
        (2..10).contains(&sendings),
        "asked {sendings} times in a second"
    );
}

/// A unit is on its way to the first edge when the second one's check makes the issuer recall it.
struct Overtaken {
    cluster: Cluster,
    holder: Lessee<TestCell>,
    cell: TestCell,
    owner: (NodeId, Boot),
    /// What was granted to the first edge, not there yet.
    grant: Vec<IssuerOutput>,
    recall: Recall,
}

impl Overtaken {
    fn new() -> Self {
        let mut cluster = Cluster::new(1, 2);
        let (mut holder, owner) = lessee_of(cluster.edges[0], 1);
        let cell = TestCell::default();
        holder.open(Mono(0), &account(), cell.clone(), None);
        holder.handle_want(Mono(0), &account(), 1);
        let asked = sent(&mut holder, Mono(0)).unwrap();
        cluster.lease(Mono(0), 0, asked);
        let grant = cluster.run_until_quiet(Mono(1));
        let answer = cluster.lease(Mono(2), 1, line(1, 1, 1, 0));
        assert_eq!(answer.state, LeaseState::Recalling);
        let recall = recalls(cluster.run_until_quiet(Mono(2))).remove(0);
        Self {
            cluster,
            holder,
            cell,
            owner,
            grant,
            recall,
        }
    }

    /// The first edge's word on a recall reaches the issuer, after what it hands in.
    fn answer_recall(&mut self, now: Mono, recall: &Recall) -> Vec<IssuerOutput> {
        self.holder.handle_recall(now, self.owner, recall);
        while let Some(output) = self.holder.poll(now) {
            match output {
                lessee::LesseeOutput::Lease { lease, .. } => {
                    let Cluster { issuer, ledger, .. } = &mut self.cluster;
                    issuer.handle_lease(now, ledger, &lease).unwrap();
                }
                lessee::LesseeOutput::Held { held, .. } => {
                    let Cluster { issuer, ledger, .. } = &mut self.cluster;
                    issuer.handle_held(now, ledger, &held);
                }
                lessee::LesseeOutput::Fenced => panic!("nobody is fenced"),
            }
        }
        self.cluster.run_until_quiet(now)
    }

    /// Answers among `outputs` to the first edge arrive.
    fn arrive(&mut self, now: Mono, outputs: Vec<IssuerOutput>) {
        for output in outputs {
            if let IssuerOutput::Answer(answer) = output {
                self.holder.handle_answer(now, self.owner, &answer);
            }
        }
    }

    fn time(&mut self, now: Mono) -> Vec<IssuerOutput> {
        let Cluster { issuer, ledger, .. } = &mut self.cluster;
        issuer.handle_timeout(now, ledger);
        self.cluster.run_until_quiet(now)
    }

    /// What the issuer told the second edge last.
    fn told(&self, outputs: &[IssuerOutput]) -> Option<(Units, LeaseState)> {
        let mut told = outputs.iter().filter_map(|output| match output {
            IssuerOutput::Answer(answer) if answer.boot == self.cluster.edges[1] => {
                match &answer.slots[0].outcome {
                    SlotOutcome::Lines { lines, .. } => {
                        let line = lines.last()?;
                        Some((line.granted_total, line.state))
                    }
                    other => panic!("{other:?}"),
                }
            }
            _ => None,
        });
        told.next_back()
    }
}

fn recalls(outputs: Vec<IssuerOutput>) -> Vec<Recall> {
    let recall = |output| match output {
        IssuerOutput::Recall { recall, .. } => Some(recall),
        _ => None,
    };
    outputs.into_iter().filter_map(recall).collect()
}

#[test]
fn a_recall_that_overtakes_a_grant_refuses_nobody() {
    let mut run = Overtaken::new();
    let recall = run.recall.clone();
    let outputs = run.answer_recall(Mono(3), &recall);
    assert_eq!(run.told(&outputs), None, "the unit is on its way");
    let grant = std::mem::take(&mut run.grant);
    run.arrive(Mono(4), grant);
    assert_eq!(run.cell.free(), 1);
    let answer = run.cluster.lease(Mono(5), 1, line(1, 1, 1, 0));
    assert_eq!(answer.state, LeaseState::Recalling);
    assert_eq!(recalls(run.time(Mono(301))), []);
    let next = recalls(run.time(Mono(302))).remove(0);
    let outputs = run.answer_recall(Mono(303), &next);
    assert_eq!(run.told(&outputs), Some((1, LeaseState::Granted)));
}

#[test]
fn a_grant_that_was_lost_is_said_again_where_its_recall_was_answered() {
    let mut run = Overtaken::new();
    let recall = run.recall.clone();
    let outputs = run.answer_recall(Mono(3), &recall);
    run.arrive(Mono(4), outputs);
    assert_eq!(run.cell.free(), 1);
}

#[test]
fn an_edge_that_never_sees_a_grant_makes_others_wait_for_one_more_recall() {
    let mut run = Overtaken::new();
    let recall = run.recall.clone();
    let outputs = run.answer_recall(Mono(3), &recall);
    assert_eq!(run.told(&outputs), None);
    let next = recalls(run.time(Mono(302))).remove(0);
    let outputs = run.answer_recall(Mono(303), &next);
    assert_eq!(run.told(&outputs), Some((0, LeaseState::NoneNow)));
}

#[test]
fn a_late_word_of_a_grant_not_seen_brings_the_next_recall_sooner() {
    let mut run = Overtaken::new();
    let recall = run.recall.clone();
    let outputs = run.time(Mono(302));
    assert_eq!(
        run.told(&outputs),
        Some((0, LeaseState::NoneNow)),
        "nobody answered in time"
    );
    run.answer_recall(Mono(310), &recall);
    let grant = std::mem::take(&mut run.grant);
    run.arrive(Mono(311), grant);
    let answer = run.cluster.lease(Mono(320), 1, line(1, 1, 1, 0));
    assert_eq!(answer.state, LeaseState::Recalling);
    let next = recalls(run.cluster.run_until_quiet(Mono(320))).remove(0);
    let outputs = run.answer_recall(Mono(321), &next);
    assert_eq!(run.told(&outputs), Some((1, LeaseState::Granted)));
}

#[test]
fn a_late_copy_of_a_refusal_does_not_answer_a_smaller_need() {
    let mut cluster = Cluster::new(5, 1);
    let (mut lessee, owner) = lessee_of(cluster.edges[0], 1);
    lessee.open(Mono(0), &account(), TestCell::default(), None);
    lessee.handle_want(Mono(0), &account(), 10);
    let ten = sent(&mut lessee, Mono(0)).unwrap();
    cluster.lease(Mono(0), 0, ten);
    let Some(IssuerOutput::Answer(refused)) = cluster.run_until_quiet(Mono(1)).pop() else {
        panic!("five units are all there are")
    };
    lessee.handle_answer(Mono(2), owner, &refused);
    assert!(!lessee.is_waiting());
    lessee.handle_want(Mono(3), &account(), 1);
    let one = sent(&mut lessee, Mono(3)).unwrap();
    lessee.handle_answer(Mono(4), owner, &refused);
    assert!(lessee.is_waiting(), "one unit was not refused");
    let answer = cluster.lease(Mono(5), 0, one);
    assert_eq!(
        (answer.granted_total, answer.state),
        (1, LeaseState::Granted)
    );
}

/// Ten units, six with the first edge and four with the second; the first one's check needs four
/// more, which the second one has spent.
fn spent_by_the_second() -> Cluster {
    let mut cluster = Cluster::new(10, 2);
    cluster.lease(Mono(0), 0, line(1, 6, 6, 0));
    cluster.lease(Mono(0), 1, line(1, 4, 4, 0));
    cluster.run_until_quiet(Mono(1));
    let answer = cluster.lease(Mono(2), 0, line(1, 10, 10, 0));
    assert_eq!(answer.state, LeaseState::Recalling);
    cluster
}

/// An edge with nothing to hand in answers the recall that went out.
fn nothing_held(
    cluster: &mut Cluster,
    now: Mono,
    edge: usize,
    granted_seen: Units,
) -> Vec<IssuerOutput> {
    answer_held(cluster, now, edge, (0, granted_seen))
}

/// An edge that hands in nothing says what it holds all the same: requests have it in hand.
fn answer_held(
    cluster: &mut Cluster,
    now: Mono,
    edge: usize,
    (held, granted_seen): (Units, Units),
) -> Vec<IssuerOutput> {
    let recall = recalls(cluster.run_until_quiet(now)).remove(0);
    let held = Held {
        boot: cluster.edges[edge],
        number: recall.number,
        account: account(),
        held,
        lease_no: LeaseNo(1),
        granted_seen,
    };
    cluster.issuer.handle_held(now, &cluster.ledger, &held);
    cluster.run_until_quiet(now)
}

#[test]
fn an_edge_that_a_recall_spared_is_asked_before_another_is_refused() {
    let mut cluster = spent_by_the_second();
    nothing_held(&mut cluster, Mono(3), 1, 4);
    // The first edge was refused and holds its six. The pause after a recall that brought nothing
    // is not over.
    let answer = cluster.lease(Mono(400), 1, line(1, 5, 5, 0));
    assert_eq!(answer.state, LeaseState::Recalling);
    let asked = recalls(cluster.run_until_quiet(Mono(400)));
    assert_eq!(asked.len(), 1);
    cluster.lease(Mono(401), 0, line(1, 6, 6, 6));
    let answer = cluster.lease(Mono(402), 1, line(1, 5, 5, 0));
    assert_eq!(
        (answer.granted_total, answer.state),
        (5, LeaseState::Granted)
    );
}

#[test]
fn a_check_that_needs_more_than_there_is_keeps_no_units_from_others() {
    let mut cluster = Cluster::new(10, 2);
    cluster.lease(Mono(0), 0, line(1, 1, 1, 0));
    cluster.lease(Mono(0), 1, line(1, 9, 9, 0));
    cluster.run_until_quiet(Mono(1));
    let answer = cluster.lease(Mono(2), 0, line(1, 12, 12, 0));
    assert_eq!(answer.state, LeaseState::NoneNow);
    assert_eq!(
        cluster.run_until_quiet(Mono(2)),
        [],
        "nobody is to hand anything in"
    );
    // Its one unit is asked for, and not kept for whoever waits longest.
    let answer = cluster.lease(Mono(3), 1, line(1, 10, 10, 0));
    assert_eq!(answer.state, LeaseState::Recalling);
    assert_eq!(recalls(cluster.run_until_quiet(Mono(3))).len(), 1);
    cluster.lease(Mono(4), 0, line(1, 1, 1, 1));
    let answer = cluster.lease(Mono(5), 1, line(1, 10, 10, 0));
    assert_eq!(
        (answer.granted_total, answer.state),
        (10, LeaseState::Granted)
    );
}

#[test]
fn what_requests_have_in_hand_is_recalled_every_second_until_they_give_it_back() {
    let mut cluster = spent_by_the_second();
    for second in 0..5 {
        let told = answer_held(&mut cluster, Mono(1000 * second + 3), 1, (4, 4));
        assert_eq!(told.len(), 1, "who waits is refused for now");
        let answer = cluster.lease(Mono(1000 * second + 1002), 0, line(1, 10, 10, 0));
        assert_eq!(answer.state, LeaseState::Recalling, "second {second}");
    }
    cluster.lease(Mono(5003), 1, line(1, 4, 4, 4));
    let answer = cluster.lease(Mono(5004), 0, line(1, 10, 10, 0));
    assert_eq!(
        (answer.granted_total, answer.state),
        (10, LeaseState::Granted)
    );
}

#[test]
fn of_two_that_wait_the_second_is_refused_when_the_first_has_been_asked() {
    let mut cluster = spent_by_the_second();
    cluster.lease(Mono(3), 1, line(1, 5, 5, 0));
    let told = nothing_held(&mut cluster, Mono(4), 1, 4);
    let told: Vec<Boot> = told
        .iter()
        .map(|output| match output {
            IssuerOutput::Answer(answer) => answer.boot,
            other => panic!("{other:?}"),
        })
        .collect();
    assert_eq!(told, [cluster.edges[0]], "the second waits on");
    cluster.issuer.handle_timeout(Mono(302), &cluster.ledger);
    nothing_held(&mut cluster, Mono(302), 0, 6);
    let answer = cluster.lease(Mono(303), 1, line(1, 5, 5, 0));
    assert_eq!(answer.state, LeaseState::NoneNow);
}

#[test]
fn what_an_edge_hands_in_after_a_long_sleep_can_be_had_again() {
    let mut cluster = Cluster::new(5, 3);
    for edge in 0..2 {
        cluster.lease(Mono(0), edge, line(1, 2, 2, 0));
        cluster.run_until_quiet(Mono(1));
        cluster.issuer.handle_disconnected(cluster.edges[edge]);
    }
    let later = Mono(11 * 60_000);
    cluster.issuer.handle_timeout(later, &cluster.ledger);
    cluster.run_until_quiet(later);
    // The first one lets its idle account go, the second answers a recall.
    let closing = LeaseLine {
        closing: true,
        ..line(1, 0, 0, 2)
    };
    assert_eq!(cluster.lease(later, 0, closing).state, LeaseState::Closed);
    for copy in 0..2 {
        let answer = cluster.lease(later, 1, line(1, 0, 0, 2));
        assert_eq!(answer.state, LeaseState::Stale, "copy {copy}");
    }
    cluster.run_until_quiet(later);
    cluster.lease(later, 2, line(1, 5, 5, 0));
    cluster.run_until_quiet(later);
    let answer = cluster.lease(later, 2, line(1, 5, 5, 0));
    assert_eq!(
        (answer.granted_total, answer.state),
        (5, LeaseState::Granted)
    );
}

#[test]
fn what_it_hands_in_counts_also_when_a_resolve_came_first() {
    let mut cluster = Cluster::new(5, 2);
    cluster.lease(Mono(0), 0, line(1, 5, 5, 0));
    cluster.run_until_quiet(Mono(1));
    cluster.issuer.handle_disconnected(cluster.edges[0]);
    let later = Mono(11 * 60_000);
    cluster.issuer.handle_timeout(later, &cluster.ledger);
    cluster.run_until_quiet(later);
    let resolve = ResolveLease {
        boot: cluster.edges[0],
        lease_no: LeaseNo(2),
        want: 0,
        need: 0,
        accounts: &[account()],
    };
    cluster
        .issuer
        .handle_resolve(later, &cluster.ledger, &resolve)
        .unwrap();
    for copy in 0..2 {
        let answer = cluster.lease(later, 0, line(1, 5, 0, 5));
        assert_eq!(answer.state, LeaseState::Stale, "copy {copy}");
        assert_eq!(cluster.issuer.pool(&account()), 5, "copy {copy}");
    }
}

#[test]
fn a_grant_that_was_lost_before_a_long_silence_comes_with_the_word_that_the_row_is_gone() {
    let mut cluster = Cluster::new(5, 1);
    let (mut lessee, owner) = lessee_of(cluster.edges[0], 1);
    let cell = TestCell::default();
    lessee.open(Mono(0), &account(), cell.clone(), None);
    lessee.handle_want(Mono(0), &account(), 5);
    let asked = sent(&mut lessee, Mono(0)).unwrap();
    cluster.lease(Mono(0), 0, asked.clone());
    // The grant goes out on a connection that ends.
    cluster.run_until_quiet(Mono(1));
    cluster.issuer.handle_disconnected(cluster.edges[0]);
    let later = Mono(11 * 60_000);
    cluster.issuer.handle_timeout(later, &cluster.ledger);
    let answer = cluster.lease(later, 0, asked);
    assert_eq!((answer.granted_total, answer.state), (5, LeaseState::Stale));
    for copy in 0..2 {
        let outcome = SlotOutcome::Lines {
            epoch: Epoch(1),
            lines: vec![answer.clone()],
        };
        let part = SlotAnswer {
            slot: slot(),
            outcome,
        };
        lessee.handle_slot_answer(later, owner, Revision::default(), &part);
        assert_eq!(cell.free(), 5, "copy {copy}");
    }
}

#[test]
fn an_edge_that_asked_for_a_window_long_before_it_begins_can_leave() {
    let hourly = Allowance::Quota(Quota {
        units: 5,
        window: Window::Hour,
        overage: Overage::Reject,
    });
    let mut cluster = Cluster::with(hourly, 1);
    let next = WindowId::starting(Window::Hour, LedgerTime(3_600_000));
    let wish = LeaseLine {
        account: account().in_window(next),
        ..line(1, 1, 0, 0)
    };
    let answer = cluster.lease(Mono(0), 0, wish.clone());
    assert_eq!(answer.state, LeaseState::Pending);
    let last = LeaseLine {
        closing: true,
        ..wish
    };
    assert_eq!(cluster.lease(Mono(1), 0, last).state, LeaseState::Closed);
}

#[test]
fn a_window_that_begins_sooner_than_thought_keeps_no_idle_units_from_others() {
    let (mut lessee, owner) = lessee_at(1);
    let before = TestCell::default();
    lessee.open(Mono(0), &account(), before.clone(), None);
    before.0[1].set(1000);
    lessee.observe(Mono(250));
    let next = account().in_window(WindowId::starting(Window::Hour, LedgerTime(3_600_000)));
    let cell = TestCell::default();
    lessee.open_next(&account(), &next, cell.clone(), Mono(60_000));
    cell.deposit(3);
    cell.0[1].set(100);
    for now in (1000..3000).step_by(250) {
        lessee.observe(Mono(now));
    }
    let recall = Recall {
        slot: slot(),
        epoch: Epoch(1),
        account: next,
        number: 1,
        keep: 3,
    };
    lessee.handle_recall(Mono(3000), owner, &recall);
    assert_eq!(cell.free(), 0, "unused for two seconds");
}

#[test]
fn a_refusal_that_a_recall_overtakes_is_not_about_what_was_handed_in() {
    let mut cluster = Cluster::new(10, 1);
    let (mut lessee, owner) = lessee_of(cluster.edges[0], 1);
    let cell = TestCell::default();
    lessee.open(Mono(0), &account(), cell.clone(), None);
    let mut refused = None;
    // Six units are there; five more are not.
    for need in [6, 11] {
        lessee.handle_want(Mono(0), &account(), need);
        let asked = sent(&mut lessee, Mono(0)).unwrap();
        cluster.lease(Mono(0), 0, asked);
        let Some(IssuerOutput::Answer(answer)) = cluster.run_until_quiet(Mono(1)).pop() else {
            panic!("{need} units: no answer")
        };
        if need == 6 {
            lessee.handle_answer(Mono(1), owner, &answer);
        } else {
            refused = Some(answer);
        }
    }
    let recall = Recall {
        slot: slot(),
        epoch: Epoch(1),
        account: account(),
        number: 1,
        keep: 0,
    };
    lessee.handle_recall(Mono(2), owner, &recall);
    assert_eq!(cell.free(), 0);
    lessee.handle_answer(Mono(3), owner, &refused.unwrap());
    let refusal = cell.1.get().unwrap();
    assert!(refusal.refuses(Mono(4), 11) && !refusal.refuses(Mono(4), 10));
}

#[test]
fn a_surrender_that_was_lost_before_its_opening_was_replaced_is_not_held_for_ever() {
    let mut cluster = Cluster::new(10, 1);
    let (mut lessee, owner) = lessee_of(cluster.edges[0], 1);
    lessee.open(Mono(0), &account(), TestCell::default(), None);
    lessee.handle_want(Mono(0), &account(), 4);
    let asked = sent(&mut lessee, Mono(0)).unwrap();
    let number = asked.lease_no.0;
    cluster.lease(Mono(0), 0, asked);
    let Some(IssuerOutput::Answer(answer)) = cluster.run_until_quiet(Mono(1)).pop() else {
        panic!("no grant")
    };
    lessee.handle_answer(Mono(1), owner, &answer);
    // Returns what the edge says that it holds, and the line that it sends.
    let recall = |lessee: &mut Lessee<TestCell>, keep| {
        let recall = Recall {
            slot: slot(),
            epoch: Epoch(1),
            account: account(),
            number: 1,
            keep,
        };
        lessee.handle_recall(Mono(2), owner, &recall);
        let (mut units, mut line) = (None, None);
        while let Some(output) = lessee.poll(Mono(2)) {
            match output {
                lessee::LesseeOutput::Held { held, .. } => units = Some(held.held),
                lessee::LesseeOutput::Lease { lease, .. } => {
                    line = Some(lease.slots[0].lines[0].clone());
                }
                other => panic!("{other:?}"),
            }
        }
        (units.unwrap(), line)
    };
    let lost = recall(&mut lessee, 0).1.unwrap();
    assert_eq!(lost.surrendered_total, 4);
    let stale = granted(1, number, 4, LeaseState::Stale);
    lessee.handle_slot_answer(Mono(2), owner, Revision::default(), &stale);

    let (held, repeated) = recall(&mut lessee, Recall::COUNT);
    assert_eq!(held, 4, "the surrender may still arrive");
    let taken = cluster.lease(Mono(2), 0, repeated.unwrap());
    assert_eq!(taken.surrendered_total, 4);
    let answer = SlotAnswer {
        slot: slot(),
        outcome: SlotOutcome::Lines {
            epoch: Epoch(1),
            lines: vec![taken],
        },
    };
    lessee.handle_slot_answer(Mono(2), owner, Revision::default(), &answer);
    assert_eq!(recall(&mut lessee, Recall::COUNT), (0, None));
}
