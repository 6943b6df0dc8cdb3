//! Many accounts at one issuer: what they cost in messages, and more addresses than it remembers.

use crate::cell::PlainCell;
use crate::clock::Chance;
use tollgate_core::account::{AccountId, Name};
use tollgate_core::command::{
    Assign, Command, Entry, LINES_MAX, OpenNode, OpenNodeReply, OpenSession, OpenSessionReply,
    Reply,
};
use tollgate_core::divider::{CALLERS_MAX, CUSTOMER_CALLERS_MAX, Divider, View};
use tollgate_core::ids::{AskNo, Boot, Incarnation, NodeId, Nonce, Slot};
use tollgate_core::ledger::Ledger;
use tollgate_core::message::{Ask, Demand, SharesOutcome, SlotDemand};
use tollgate_core::rate::Rate;
use tollgate_core::share::Bound;
use tollgate_core::sharer::{Output, Sharer};
use tollgate_core::time::{LedgerTime, Mono, Received, Sent};

const ACME: &str = "acme";
const BURST: u64 = 5;
/// As long as an idle account is remembered, and the longest that anything waits besides.
const LONG_MS: u64 = 120_000;

/// An issuer of one slot and an edge that asks it.
struct Pair {
    ledger: Ledger,
    divider: Divider,
    edge: Boot,
    now: Mono,
    /// Of every account.
    bound: Bound,
}

fn account(customer: &str, address: u32) -> AccountId {
    let address = std::net::Ipv4Addr::from(address);
    AccountId::parse(&format!("live/{customer}/free/ip={address}/burst/open")).unwrap()
}

impl Pair {
    fn new() -> Self {
        let mut ledger = Ledger::new(Incarnation(1));
        let mut tell = |command| {
            let index = ledger.index() + 1;
            let time = LedgerTime(index);
            let commands = vec![command];
            ledger.apply(index, &Entry { time, commands }).remove(0)
        };
        let (node, nonce) = (NodeId(1), Nonce(1));
        let Reply::OpenNode(OpenNodeReply::Boot(boot)) =
            tell(Command::OpenNode(OpenNode { node, nonce }))
        else {
            panic!("no boot")
        };
        let open = OpenSession {
            session: None,
            nonce,
            identity: Name::new("e").unwrap(),
            incarnation: Incarnation(1),
        };
        let Reply::OpenSession(OpenSessionReply::Opened { boot: edge, .. }) =
            tell(Command::OpenSession(open))
        else {
            panic!("no session")
        };
        let slot = Slot::of(ACME);
        let slots = vec![(slot, ledger.route(slot).epoch)];
        let index = ledger.index() + 1;
        let assign = Command::Assign(Assign { slots, node, boot });
        let time = LedgerTime(index);
        let commands = vec![assign];
        ledger.apply(index, &Entry { time, commands });
        let mut pair = Self {
            ledger,
            divider: Divider::new(node, boot),
            edge,
            now: Mono(1),
            bound: Bound::Rate {
                rate: Rate::per_hour(60).unwrap(),
                burst: BURST,
            },
        };
        // The epoch opens, and buckets fill.
        pair.wait(5 * LONG_MS);
        pair
    }

    fn with<R>(&mut self, what: impl FnOnce(&mut Divider, Mono, &View<'_>) -> R) -> R {
        let bounds = |_: &AccountId| Some(self.bound);
        let view = View {
            ledger: &self.ledger,
            bounds: &bounds,
            confirmed: Some(Sent(self.now)),
        };
        what(&mut self.divider, self.now, &view)
    }

    fn wait(&mut self, ms: u64) {
        let until = self.now.plus_ms(ms);
        while self.now < until {
            self.now = self.now.plus_ms(250);
            self.with(|divider, now, view| divider.handle_timeout(now, view));
            while self.divider.poll().is_some() {}
        }
    }

    /// One check of each of these addresses of a customer in the slot; answers how many passed.
    fn ask(&mut self, customer: &str, addresses: std::ops::Range<u32>) -> usize {
        let (slot, edge) = (Slot::of(ACME), self.edge);
        let asks = addresses.map(|address| Ask {
            number: AskNo(address.into()),
            account: account(customer, address),
            cost: 1,
        });
        let asks: Vec<Ask> = asks.collect();
        let mut passed = 0;
        for asks in asks.chunks(LINES_MAX) {
            let part = SlotDemand {
                slot,
                epoch: self.ledger.route(slot).epoch,
                rejoin: None,
                lines: Vec::new(),
                asks: asks.to_vec(),
            };
            let demand = Demand {
                boot: edge,
                slots: vec![part],
            };
            self.with(|divider, now, view| {
                divider.handle_keepalive(Received(now), view, edge, now.0);
                divider.handle_demand(now, view, &demand);
            });
            while let Some(shares) = self.divider.poll() {
                for part in shares.slots {
                    let SharesOutcome::Lines(lines) = part.outcome else {
                        panic!("{:?}", part.outcome)
                    };
                    let served = lines.answers.iter().filter(|a| a.retry_ms.is_none());
                    passed += served.count();
                }
            }
        }
        passed
    }
}

#[test]
fn a_flood_of_addresses_has_room_up_to_a_bound_and_leaves_other_customers_theirs() {
    let room = u32::try_from(CUSTOMER_CALLERS_MAX).unwrap();
    let mut pair = Pair::new();
    let burst = usize::try_from(BURST).unwrap();
    assert_eq!(pair.ask(ACME, 0..room), CUSTOMER_CALLERS_MAX, "its own");
    assert_eq!(pair.divider.accounts(), CUSTOMER_CALLERS_MAX);
    let late = room..room + 5000;
    assert_eq!(pair.ask(ACME, late.clone()), burst);
    assert_eq!(pair.divider.accounts(), CUSTOMER_CALLERS_MAX + 1, "common");
    assert_eq!(pair.divider.counts().crowded, 5000);
    // Who is known keeps what is its own.
    assert_eq!(pair.ask(ACME, 0..100), 100);
    // Neighbours fill the issuer, each up to the same bound.
    let neighbours = (0..).map(|number| format!("c{number}"));
    let mut neighbours = neighbours.filter(|name| Slot::of(name) == Slot::of(ACME));
    for neighbour in neighbours
        .by_ref()
        .take(CALLERS_MAX / CUSTOMER_CALLERS_MAX - 1)
    {
        assert_eq!(pair.ask(&neighbour, 0..room), CUSTOMER_CALLERS_MAX);
    }
    assert_eq!(pair.ask(&neighbours.next().unwrap(), 0..100), burst);
    assert_eq!(pair.divider.accounts(), CALLERS_MAX + 2);
    pair.wait(5 * LONG_MS);
    assert_eq!(pair.divider.accounts(), 0);
    assert_eq!(pair.ask(ACME, late), 5000, "there is room again");
}

#[test]
fn who_finds_room_later_has_not_a_second_burst() {
    let room = u32::try_from(CUSTOMER_CALLERS_MAX).unwrap();
    let mut pair = Pair::new();
    pair.ask(ACME, 0..room);
    // One presses on while others go: it has the common burst, then what its own bucket gets from then on.
    let one = |pair: &mut Pair| {
        let asks = (0..BURST).map(|_| pair.ask(ACME, room..room + 1));
        asks.sum::<usize>()
    };
    let burst = usize::try_from(BURST).unwrap();
    assert_eq!(one(&mut pair), burst);
    pair.wait(LONG_MS);
    let accounts = pair.divider.accounts();
    assert_eq!(accounts, 1, "the common one, which is not full yet");
    assert!(one(&mut pair) <= 3, "60 an hour, two minutes later");
}

/// Demands and shares of 40 s between an edge and an issuer, once so many rates of 100 a second are each used 10 times a
/// second.
fn messages_of(accounts: u32) -> u64 {
    let mut pair = Pair::new();
    let (rate, burst) = (Rate::per_hour(360_000).unwrap(), 100);
    pair.bound = Bound::Rate { rate, burst };
    let (route, edge) = (pair.ledger.route(Slot::of(ACME)), pair.edge);
    let issuer = route.owner.unwrap();
    let mut sharer = Sharer::new(edge);
    sharer.handle_routes(pair.now, pair.ledger.routes_index(), &[route]);
    let cells = (0..accounts).map(|at| (account(ACME, at), PlainCell::new(pair.now, true)));
    let cells: Vec<_> = cells.collect();
    for (account, cell) in &cells {
        sharer.open(pair.now, account, cell.clone());
    }
    let (mut chance, mut messages) = (Chance::new(1), 0);
    for ms in (0..70_000).step_by(10) {
        pair.now = pair.now.plus_ms(10);
        let (now, counts) = (pair.now, u64::from(ms >= 30_000));
        if ms % 1000 == 0 {
            let standing = pair.with(|divider, now, view| {
                divider.handle_keepalive(Received(now), view, edge, now.0)
            });
            sharer.handle_standing(now, issuer, &standing.unwrap());
        }
        // They begin one after the other, within the 20 s after which each is spoken of again.
        let begun = cells.iter().take(1 + cells.len() * ms / 20_000);
        for (account, cell) in begun.filter(|_| chance.percent(10)) {
            cell.want(1);
            if !cell.take(now, 1) {
                assert_eq!(counts, 0, "{account} has no share");
                sharer.handle_lack(now, account, 1);
            }
        }
        if ms % 250 == 0 {
            sharer.observe(now);
        }
        while let Some(Output::Demand { demand, .. }) = sharer.poll(now) {
            messages += counts;
            pair.with(|divider, now, view| divider.handle_demand(now, view, &demand));
        }
        pair.with(|divider, now, view| divider.handle_timeout(now, view));
        while let Some(shares) = pair.divider.poll() {
            messages += counts;
            sharer.handle_shares(now, issuer, &shares);
        }
    }
    messages
}

#[test]
fn figures_of_messages_stay_flat_over_many_busy_rates() {
    for accounts in [1, 100, 3334] {
        let per_second = messages_of(accounts) as f64 / 40.0;
        println!("{accounts} rates in use, none used up: {per_second:.2} messages a second");
        assert!(per_second <= 4.0);
    }
}
