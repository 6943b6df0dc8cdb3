//! The server side of a measurement: one ledger, and one issuer that owns every slot.

use super::super::catalog::name;
use super::wire::{Resolved, Wire};
use std::sync::Arc;
use tollgate_core::base::ids::{Boot, Incarnation, LeaseNo, NodeId, Nonce, SessionId, Slot, Units};
use tollgate_core::base::time::{LedgerTime, Mono};
use tollgate_core::ledger::Ledger;
use tollgate_core::model::account::{Environment, Per};
use tollgate_core::model::calendar::StatedCalendar;
use tollgate_core::model::catalog::{Allowance, Limit, OnUnavailable, PepperId, SecretMac};
use tollgate_core::model::window::Window;
use tollgate_core::protocol::admin::{AdminCommand, Change, Item, parts};
use tollgate_core::protocol::command::{
    Assign, Command, Entry, OpenNode, OpenNodeReply, OpenSession, OpenSessionReply, Reply,
};
use tollgate_core::protocol::message::{Route, SessionAnswer};
use tollgate_core::quota::issuer::{Issuer, ResolveLease};

const NODE: NodeId = NodeId(1);
/// A midnight: 2026-01-01. Ledger time begins with it, or so long before as a day has left.
const MIDNIGHT_MS: u64 = 1_767_225_600_000;
/// What an edge wants of each account of a caller that it meets, as the driver of a real one does.
const FIRST_WANT: Units = 4;

/// The ledger and the single issuer of a measurement.
pub(super) struct Server {
    pub(super) ledger: Ledger,
    pub(super) issuer: Issuer,
    boot: Boot,
    /// Ledger time of the first moment.
    pub(super) begins: LedgerTime,
}

fn key(caller: usize) -> String {
    format!("k{caller}")
}

/// One plan with a quota for each customer, and as many customers with a key.
fn items(callers: usize, allowance: Allowance) -> Vec<Item> {
    let mut items = vec![Item::Plan {
        id: name("plan"),
        limits: vec![Limit {
            name: name("calls"),
            meter: name("requests"),
            per: Per::Customer,
            allowance,
            on_unavailable: OnUnavailable::Deny,
        }],
    }];
    for caller in 0..callers {
        let (customer, license) = (name(&format!("c{caller}")), name(&format!("l{caller}")));
        items.push(Item::Customer {
            id: customer.clone(),
            calendar: StatedCalendar::default(),
        });
        items.push(Item::License {
            id: license.clone(),
            customer,
            plan: name("plan"),
            version: None,
            status: None,
            on_switch: None,
            calendar: StatedCalendar::default(),
        });
        items.push(Item::Key {
            id: name(&key(caller)),
            license,
            environment: Environment::Live,
            mac: Some(SecretMac {
                hmac: [7; 32],
                pepper: PepperId(1),
            }),
        });
    }
    items
}

impl Server {
    pub(super) fn new(callers: usize, quota: Units, day_left_ms: Option<u64>) -> Self {
        let begins = LedgerTime(MIDNIGHT_MS - day_left_ms.unwrap_or(0));
        let mut allowance = Allowance::balance(quota);
        if let (Allowance::Quota(quota), Some(_)) = (&mut allowance, day_left_ms) {
            quota.window = Window::Day;
        }
        let mut ledger = Ledger::new(Incarnation(1));
        let boot = start(&mut ledger, begins, Nonce(1));
        for items in parts(items(callers, allowance)) {
            let change = AdminCommand {
                principal: name("simulator"),
                idempotency_key: None,
                base_revision: None,
                reason: Arc::from("a figure wants it"),
                change: Change::Apply { items },
            };
            tell(&mut ledger, begins, Command::Admin(Box::new(change)));
            ledger.take_audit();
        }
        Self {
            ledger,
            issuer: Issuer::new(NODE, boot),
            boot,
            begins,
        }
    }

    /// Its node starts anew, with an empty book, and owns every slot under a new epoch.
    pub(super) fn take_over(&mut self, now: u64, connected: impl Iterator<Item = Boot>) {
        let time = self.begins.plus_ms(now);
        self.boot = start(&mut self.ledger, time, Nonce(1 + self.boot.0));
        self.issuer = Issuer::new(NODE, self.boot);
        connected.for_each(|boot| self.issuer.handle_connected(boot));
    }

    /// Who answers edges.
    pub(super) fn id(&self) -> (NodeId, Boot) {
        (NODE, self.boot)
    }

    /// An edge's session, and its connection.
    pub(super) fn open(&mut self, edge: usize) -> (SessionId, Boot) {
        let open = OpenSession {
            session: None,
            nonce: Nonce(1 + edge as u64),
            identity: name(&format!("edge-{edge}")),
            incarnation: Incarnation(1),
        };
        let reply = tell(&mut self.ledger, self.begins, Command::OpenSession(open));
        let Reply::OpenSession(OpenSessionReply::Opened { session, boot, .. }) = reply else {
            unreachable!("a new session opens: {reply:?}")
        };
        self.issuer.handle_connected(boot);
        (session, boot)
    }

    pub(super) fn routes(&self) -> Vec<Route> {
        Slot::all().map(|slot| self.ledger.route(slot)).collect()
    }

    /// The log has an entry. Answers what edges are told of their reports.
    pub(super) fn apply(&mut self, now: u64, commands: Vec<Command>) -> Vec<Option<SessionAnswer>> {
        let about = |command: &Command| match command {
            Command::Report(report) => Some((report.session, report.boot)),
            _ => None,
        };
        let about: Vec<_> = commands.iter().map(about).collect();
        let replies = apply(&mut self.ledger, self.begins.plus_ms(now), commands);
        for reply in &replies {
            if let Reply::Position(reply) = reply {
                self.issuer.handle_position(Mono(now), &self.ledger, reply);
            }
        }
        self.issuer.handle_applied(Mono(now), &self.ledger);
        let answer = |((session, boot), reply)| match reply {
            Reply::Report(reply) => Some(SessionAnswer {
                session,
                boot,
                reply,
            }),
            _ => None,
        };
        let told = about.into_iter().zip(replies);
        told.map(|(about, reply)| answer((about?, reply))).collect()
    }

    /// Says whom a key is of, with the first units.
    pub(super) fn resolve(
        &mut self,
        now: u64,
        (boot, caller, lease_no, need): (Boot, usize, LeaseNo, Units),
    ) -> Wire {
        let catalog = self.ledger.catalog();
        let who = catalog.principal(&key(caller), self.ledger.time()).ok();
        let limits = who.iter().flat_map(|who| &who.limits);
        let accounts: Vec<_> = limits.map(|limit| limit.account.clone()).collect();
        let request = ResolveLease {
            boot,
            lease_no,
            want: need.max(FIRST_WANT),
            need,
            accounts: &accounts,
        };
        let lease = self
            .issuer
            .handle_resolve(Mono(now), &self.ledger, &request);
        Wire::Resolved(Resolved {
            customer: caller,
            lease_no,
            who: who.map(Arc::new),
            terms: Arc::default(),
            is_revoked: false,
            revision: self.ledger.catalog().revision(),
            lease,
        })
    }
}

fn apply(ledger: &mut Ledger, time: LedgerTime, commands: Vec<Command>) -> Vec<Reply> {
    let entry = Entry { time, commands };
    ledger.apply(ledger.index() + 1, &entry)
}

/// The node starts, and gets every slot.
fn start(ledger: &mut Ledger, time: LedgerTime, nonce: Nonce) -> Boot {
    let open = OpenNode { node: NODE, nonce };
    let Reply::OpenNode(OpenNodeReply::Boot(boot)) = tell(ledger, time, Command::OpenNode(open))
    else {
        unreachable!("each start of a node gets a boot")
    };
    let slots = Slot::all().map(|slot| (slot, ledger.route(slot).epoch));
    let assign = Assign {
        slots: slots.collect(),
        node: NODE,
        boot,
    };
    tell(ledger, time, Command::Assign(assign));
    boot
}

/// A command with an entry of its own.
fn tell(ledger: &mut Ledger, time: LedgerTime, command: Command) -> Reply {
    match apply(ledger, time, vec![command]).pop() {
        Some(reply) => reply,
        None => unreachable!("each command has a reply"),
    }
}
