//! Tests what a slow rate keeps of its burst when an edge or its issuer stops or crashes. Messages
//! arrive at once, so the counts are exact.

use super::cell::PlainCell;
use std::sync::Arc;
use tollgate_core::base::ids::{Boot, Epoch, Incarnation, NodeId, Nonce, Seq, SessionId};
use tollgate_core::base::time::{LedgerTime, Mono, Received, Sent};
use tollgate_core::catalog::file::CatalogFile;
use tollgate_core::ledger::Ledger;
use tollgate_core::model::account::{AccountId, Name};
use tollgate_core::protocol::admin::{AdminCommand, Change};
use tollgate_core::protocol::command::{
    Assign, CloseSession, Command, Entry, OpenNode, OpenSession, OpenSessionReply, Reply,
};
use tollgate_core::shares::divider::{Divider, View};
use tollgate_core::shares::sharer::{AskEnd, Sharer, SharerOutput, Want};

const NODE: NodeId = NodeId(1);

fn account() -> AccountId {
    AccountId::parse("live/acme/-/customer/pace/open").unwrap()
}

struct Edge {
    session: SessionId,
    boot: Boot,
    sharer: Sharer<PlainCell>,
    cell: PlainCell,
}

/// One node and at most one edge.
struct Pair {
    now: Mono,
    ledger: Ledger,
    divider: Divider,
    edge: Option<Edge>,
}

impl Pair {
    fn new() -> Self {
        let mut pair = Self {
            now: Mono(1000),
            ledger: Ledger::new(Incarnation(1)),
            divider: Divider::new(NODE, Boot(0)),
            edge: None,
        };
        pair.change(Change::RaiseClusterVersion { to: 2 });
        pair.start_node();
        pair.tell(Command::Assign(Assign {
            slots: vec![(account().slot(), Epoch(0))],
            node: NODE,
            boot: pair.ledger.node_boot(NODE).unwrap(),
        }));
        pair.run(100);
        pair
    }

    fn tell(&mut self, command: Command) -> Reply {
        let entry = Entry {
            time: LedgerTime(self.now.0),
            commands: vec![command],
        };
        let index = self.ledger.index() + 1;
        self.ledger.apply(index, &entry).remove(0)
    }

    fn change(&mut self, change: Change) {
        self.tell(Command::Admin(Box::new(AdminCommand {
            principal: Name::new("ops").unwrap(),
            idempotency_key: None,
            base_revision: None,
            reason: Arc::from("a test"),
            change,
        })));
    }

    fn create_customer(&mut self, after_crash: &str) {
        let limit = serde_json::json!({
            "name": "pace", "rate": "10/h", "burst": 10, "after_crash": after_crash,
        });
        let file = serde_json::json!({
            "plan": [{ "id": "plan", "limit": [limit] }],
            "customer": [{ "id": "acme" }],
            "license": [{ "id": "acme", "customer": "acme", "plan": "plan" }],
        });
        let file: CatalogFile = serde_json::from_value(file).unwrap();
        let items = file.validate().unwrap();
        let items = items.into_items(|_| unreachable!("the file has no keys"));
        self.change(Change::Apply { items });
    }

    /// Starts the node under a new boot, and returns the divider that it had.
    fn start_node(&mut self) -> Divider {
        let nonce = Nonce(self.ledger.index());
        self.tell(Command::OpenNode(OpenNode { node: NODE, nonce }));
        let divider = Divider::new(NODE, self.ledger.node_boot(NODE).unwrap());
        std::mem::replace(&mut self.divider, divider)
    }

    /// Starts the node under a new boot, and returns the commands that hand over its buckets.
    fn start_node_without_buckets(&mut self) -> Vec<Command> {
        let before = self.ledger.clone();
        self.start_node().into_hand_over(self.now, &before)
    }

    fn restart_node_gracefully(&mut self) {
        for command in self.start_node_without_buckets() {
            self.tell(command);
        }
    }

    fn start_edge(&mut self) {
        self.open_edge();
        self.run(1000);
    }

    fn open_edge(&mut self) {
        let reply = self.tell(Command::OpenSession(OpenSession {
            session: None,
            nonce: Nonce(self.ledger.index()),
            identity: Name::new("a").unwrap(),
            incarnation: Incarnation(1),
        }));
        let Reply::OpenSession(OpenSessionReply::Opened { session, boot, .. }) = reply else {
            unreachable!("{reply:?}");
        };
        let (mut sharer, cell) = (Sharer::new(boot), PlainCell::new(self.now, true));
        let route = self.ledger.route(account().slot());
        sharer.handle_routes(self.now, self.ledger.routes_index(), &[route]);
        sharer.open(self.now, &account(), cell.clone());
        self.edge = Some(Edge {
            session,
            boot,
            sharer,
            cell,
        });
    }

    fn stop_edge(&mut self) {
        self.edge.as_mut().unwrap().sharer.leave(self.now);
        self.run(50);
        let edge = self.edge.take().unwrap();
        assert!(edge.sharer.has_left());
        self.tell(Command::CloseSession(CloseSession {
            session: edge.session,
            boot: edge.boot,
            last_seq: Seq(0),
        }));
    }

    /// Lets time pass, and returns how the asks ended. Every message of the edge arrives twice,
    /// except for asks.
    fn run(&mut self, ms: u64) -> Vec<AskEnd> {
        let mut ends = Vec::new();
        let from = (NODE, self.ledger.node_boot(NODE).unwrap());
        for _ in 0..ms / 50 {
            self.now = self.now.plus_ms(50);
            let (now, divider) = (self.now, &mut self.divider);
            let view = View {
                ledger: &self.ledger,
                bounds: &|account| self.ledger.catalog().bound(account),
                confirmed: Some(Sent(now)),
            };
            divider.handle_timeout(now, &view);
            let Some(Edge { sharer, boot, .. }) = &mut self.edge else {
                continue;
            };
            let standing = divider.handle_keepalive(Received(now), &view, *boot, now.0);
            sharer.handle_standing(now, from, &standing.unwrap());
            if now.0.is_multiple_of(250) {
                sharer.observe(now);
            }
            loop {
                while let Some(shares) = divider.poll() {
                    sharer.handle_shares(now, from, &shares);
                }
                match sharer.poll(now) {
                    Some(SharerOutput::Demand { mut demand, .. }) => {
                        divider.handle_demand(now, &view, &demand);
                        demand.slots.iter_mut().for_each(|slot| slot.asks.clear());
                        divider.handle_demand(now, &view, &demand);
                    }
                    Some(SharerOutput::Asked { end, .. }) => ends.push(end),
                    Some(SharerOutput::Fenced) | None => break,
                }
            }
        }
        ends
    }

    /// Makes a check every second, and returns how many of them were admitted.
    fn admitted_of(&mut self, checks: usize) -> usize {
        (0..checks).filter(|_| self.check()).count()
    }

    fn check(&mut self) -> bool {
        let edge = self.edge.as_mut().unwrap();
        edge.cell.want(1);
        let is_local = edge.cell.take(self.now, 1);
        let asks = !is_local
            && matches!(
                edge.sharer.handle_want(self.now, &account(), 1),
                Want::Waits(_)
            );
        let ends = self.run(1000);
        is_local || (asks && ends.contains(&AskEnd::Passes))
    }

    /// Lets one check wait for `ms`, and asks again whenever it is told to, as a real edge does. Returns
    /// how the check ended, or `None` if it is still waiting.
    fn wait(&mut self, ms: u64) -> Option<AskEnd> {
        for _ in 0..ms / 50 {
            let edge = self.edge.as_mut().unwrap();
            if !edge.sharer.is_waiting() {
                edge.cell.want(1);
                if edge.cell.take(self.now, 1) {
                    return Some(AskEnd::Passes);
                }
                let want = edge.sharer.handle_want(self.now, &account(), 1);
                assert!(matches!(want, Want::Waits(_)), "{want:?}");
            }
            let end = self.run(50).pop();
            if end.is_some_and(|end| end != AskEnd::LookAgain) {
                return end;
            }
        }
        None
    }
}

#[test]
fn an_edge_that_stops_gracefully_returns_its_tokens_once() {
    let mut pair = Pair::new();
    pair.create_customer("forfeit");
    pair.start_edge();
    assert_eq!(pair.admitted_of(1), 1);
    assert!(pair.edge.as_ref().unwrap().cell.has(pair.now, 2));
    pair.stop_edge();
    pair.start_edge();
    assert_eq!(pair.admitted_of(12), 9);
}

#[test]
fn a_graceful_restart_of_everything_keeps_used_and_unused_buckets() {
    for used in [0, 3] {
        let mut pair = Pair::new();
        pair.create_customer("forfeit");
        pair.start_edge();
        assert_eq!(pair.admitted_of(used), used);
        pair.stop_edge();
        pair.restart_node_gracefully();
        pair.start_edge();
        assert_eq!(pair.admitted_of(12), 10 - used);
    }
}

/// When a whole cluster stops or starts, another node can own a slot for a moment. The ledger cannot know that
/// this node granted nothing, so it must not accept the levels from the epoch before.
#[test]
fn saved_buckets_are_lost_if_their_slot_moves_twice_before_they_arrive() {
    for (after_crash, admitted) in [("forfeit", 0), ("refund", 10)] {
        let mut pair = Pair::new();
        pair.create_customer(after_crash);
        let saved = pair.start_node_without_buckets();
        assert!(!saved.is_empty());
        pair.run(100);
        pair.restart_node_gracefully();
        for command in saved {
            pair.tell(command);
        }
        pair.start_edge();
        assert_eq!(pair.admitted_of(12), admitted, "{after_crash}");
    }
}

#[test]
fn a_crash_of_the_issuer_costs_the_burst_unless_the_rate_refunds_it() {
    for (after_crash, admitted) in [("forfeit", 0), ("refund", 10)] {
        let mut pair = Pair::new();
        pair.create_customer(after_crash);
        pair.start_node();
        pair.run(1000);
        // The slot usually moves again soon, when the crashed node is back.
        pair.restart_node_gracefully();
        pair.start_edge();
        assert_eq!(pair.admitted_of(12), admitted, "{after_crash}");
    }
}

#[test]
fn a_rate_with_refunds_gets_no_second_burst_from_a_graceful_restart() {
    let mut pair = Pair::new();
    pair.create_customer("refund");
    pair.start_edge();
    assert_eq!(pair.admitted_of(4), 4);
    pair.stop_edge();
    pair.restart_node_gracefully();
    pair.start_edge();
    assert_eq!(pair.admitted_of(12), 6);
}

#[test]
fn a_customer_created_after_a_crash_has_its_whole_burst() {
    let mut pair = Pair::new();
    pair.start_node();
    pair.run(1000);
    pair.create_customer("forfeit");
    pair.start_edge();
    assert_eq!(pair.admitted_of(12), 10);
}

#[test]
fn after_a_burst_the_next_unit_comes_at_the_pace_of_the_edges_share() {
    let mut pair = Pair::new();
    pair.create_customer("forfeit");
    pair.start_edge();
    assert_eq!(pair.admitted_of(12), 10);
    // The share is 9 of the 10 units an hour, so a unit takes 400 s, of which 12 have passed.
    assert_eq!(pair.admitted_of(380), 0);
    assert_eq!(pair.admitted_of(15), 1);
}

#[test]
fn buckets_that_commit_late_cost_no_check_and_none_of_the_burst() {
    for late_ms in [100, 250, 500, 900] {
        let mut pair = Pair::new();
        pair.create_customer("forfeit");
        let commands = pair.start_node_without_buckets();
        pair.open_edge();
        assert_eq!(pair.wait(late_ms), None, "{late_ms}");
        for command in commands {
            pair.tell(command);
        }
        assert_eq!(pair.wait(300), Some(AskEnd::Passes), "{late_ms}");
        // The handover deducts what the rate has refilled meanwhile, which is part of one unit.
        assert!((8..=9).contains(&pair.admitted_of(12)), "{late_ms}");
    }
}

#[test]
fn after_a_crash_a_check_stops_waiting_for_buckets_before_its_deadline() {
    for (after_crash, passes, ms) in [("forfeit", false, 1300), ("refund", true, 500)] {
        let mut pair = Pair::new();
        pair.create_customer(after_crash);
        pair.start_node();
        pair.open_edge();
        match pair.wait(ms) {
            Some(AskEnd::Passes) => assert!(passes),
            Some(AskEnd::Refused(_)) => assert!(!passes),
            end => panic!("{after_crash}: {end:?}"),
        }
    }
}
