//! A fixture for tests with many accounts: the divider of one slot, always confirmed and without a
//! network.

use tollgate_core::base::ids::{Boot, Incarnation, NodeId, Nonce, Slot};
use tollgate_core::base::time::{LedgerTime, Mono, Sent};
use tollgate_core::ledger::Ledger;
use tollgate_core::model::account::{AccountId, Name};
use tollgate_core::model::share::Bound;
use tollgate_core::protocol::admin::{AdminCommand, Change};
use tollgate_core::protocol::command::{
    Assign, Command, Entry, OpenNode, OpenNodeReply, OpenSession, OpenSessionReply, Reply,
};
use tollgate_core::protocol::version::CLUSTER_VERSION;
use tollgate_core::shares::divider::{Divider, View};

/// A customer of the slot.
pub(crate) const ACME: &str = "acme";
/// As long as an idle account is remembered, and the longest that anything waits besides.
pub(crate) const LONG_MS: u64 = 120_000;

/// A divider and its ledger, which a test drives directly.
pub(crate) struct Issuer {
    pub(crate) ledger: Ledger,
    pub(crate) divider: Divider,
    /// Those whose sessions are open.
    pub(crate) edges: Vec<Boot>,
    pub(crate) now: Mono,
    /// Of every account.
    pub(crate) bound: Bound,
    /// But for this one, which has no limit.
    pub(crate) suspended: Option<AccountId>,
}

pub(crate) fn account(customer: &str, address: u32) -> AccountId {
    let address = std::net::Ipv4Addr::from(address);
    AccountId::parse(&format!("live/{customer}/free/ip={address}/burst/open")).unwrap()
}

impl Issuer {
    pub(crate) fn new(edges: usize, bound: Bound) -> Self {
        Self::at_version(CLUSTER_VERSION, edges, bound)
    }

    pub(crate) fn at_version(version: u32, edges: usize, bound: Bound) -> Self {
        let mut ledger = Ledger::new(Incarnation(1));
        let mut tell = |command| {
            let index = ledger.index() + 1;
            let time = LedgerTime(index);
            let commands = vec![command];
            ledger.apply(index, &Entry { time, commands }).remove(0)
        };
        tell(Command::Admin(Box::new(AdminCommand {
            principal: Name::new("admin").unwrap(),
            idempotency_key: None,
            base_revision: None,
            reason: "a test".into(),
            change: Change::RaiseClusterVersion { to: version },
        })));
        let (node, nonce) = (NodeId(1), Nonce(1));
        let Reply::OpenNode(OpenNodeReply::Boot(boot)) =
            tell(Command::OpenNode(OpenNode { node, nonce }))
        else {
            panic!("no boot")
        };
        let open = |edge: usize| {
            let open = OpenSession {
                session: None,
                nonce: Nonce(edge as u64),
                identity: Name::new(&format!("e{edge}")).unwrap(),
                incarnation: Incarnation(1),
            };
            match tell(Command::OpenSession(open)) {
                Reply::OpenSession(OpenSessionReply::Opened { boot, .. }) => boot,
                other => panic!("{other:?}"),
            }
        };
        let edges = (1..=edges).map(open).collect();
        let slot = Slot::of(ACME);
        let slots = vec![(slot, ledger.route(slot).epoch)];
        let index = ledger.index() + 1;
        let assign = Command::Assign(Assign { slots, node, boot });
        let time = LedgerTime(index);
        let commands = vec![assign];
        ledger.apply(index, &Entry { time, commands });
        let mut issuer = Self {
            ledger,
            divider: Divider::new(node, boot),
            edges,
            now: Mono(1),
            bound,
            suspended: None,
        };
        // The epoch opens, and buckets fill.
        issuer.wait(5 * LONG_MS);
        issuer
    }

    pub(crate) fn with<R>(&mut self, what: impl FnOnce(&mut Divider, Mono, &View<'_>) -> R) -> R {
        let bounds =
            |account: &AccountId| (self.suspended.as_ref() != Some(account)).then_some(self.bound);
        let view = View {
            ledger: &self.ledger,
            bounds: &bounds,
            confirmed: Some(Sent(self.now)),
        };
        what(&mut self.divider, self.now, &view)
    }

    /// The slot begins another epoch here, which is handed the buckets; then the limit may be
    /// another, before it opens. Each command comes twice, the last first; so many of them are
    /// `lost`.
    pub(crate) fn move_slot(&mut self, bound: Bound, lost: usize) {
        let route = self.ledger.route(Slot::of(ACME));
        let (node, boot) = route.owner.unwrap();
        let slots = vec![(route.slot, route.epoch)];
        self.tell(Command::Assign(Assign { slots, node, boot }));
        let commands = std::iter::from_fn(|| self.divider.poll_command());
        let commands = commands.filter(|command| !matches!(command, Command::Attendance(_)));
        for command in commands.collect::<Vec<_>>().into_iter().rev().skip(lost) {
            self.tell(command.clone());
            self.tell(command);
        }
        self.bound = bound;
        self.wait(8000);
    }

    fn tell(&mut self, command: Command) {
        let (index, commands) = (self.ledger.index() + 1, vec![command]);
        let time = LedgerTime(index);
        self.ledger.apply(index, &Entry { time, commands });
        self.with(|divider, now, view| divider.handle_applied(now, view));
    }

    pub(crate) fn wait(&mut self, ms: u64) {
        let until = self.now.plus_ms(ms);
        while self.now < until {
            self.now = self.now.plus_ms(250);
            self.with(|divider, now, view| divider.handle_timeout(now, view));
            while self.divider.poll().is_some() {}
        }
    }
}
