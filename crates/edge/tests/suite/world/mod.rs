//! A test cluster in one process, with the real ledger and the real service of each node behind QUIC,
//! but without Raft.
//!
//! Proposals are applied at once. All nodes read the same ledger. `nodes.rs` runs the services.

mod nodes;

use nodes::{Node, mac, serve};
use std::collections::BTreeMap;
use std::net::{Ipv4Addr, SocketAddr};
use std::path::PathBuf;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::{Duration, Instant};
use tempfile::TempDir;
use tollgate_core::base::ids::{Boot, Incarnation, NodeId, Nonce, Seq, SessionId, Slot, Units};
use tollgate_core::base::time::{LedgerTime, Mono};
use tollgate_core::ledger::Ledger;
use tollgate_core::model::account::{Environment, Name, Per};
use tollgate_core::model::calendar::StatedCalendar;
use tollgate_core::model::catalog::{Allowance, Limit, OnSwitch, OnUnavailable, Pace};
use tollgate_core::model::credential;
use tollgate_core::model::rate::Rate;
use tollgate_core::protocol::admin::{AdminCommand, AdminReply, Change, Item};
use tollgate_core::protocol::cluster_info::{ClusterId, ClusterInfo, Member, MemberList};
use tollgate_core::protocol::command::{
    Assign, CloseSession, Command, OpenSession, OpenSessionReply, Reply, ReportReply,
};
use tollgate_edge::{CheckRequest, Edge, EdgeConfig, NodeConfig, Reason, SessionState, TlsConfig};
use tollgate_wire::certs::{Authority, Validity};
use tollgate_wire::identity::Role;
use tollgate_wire::quic::{Endpoint, Protocol};
use tollgate_wire::tls::Tls;

/// Far longer than anything here takes; only a hang meets it.
pub(crate) const DEADLINE: Duration = Duration::from_secs(30);
const CLUSTER: &str = "c";
/// What the nodes' clocks show at first. Their services began at 0, and wait for no edge any more.
const BEGINS_MS: u64 = 60_000;

/// What edges asked, over all nodes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Asked {
    /// Lookups that a lagging node has answered.
    pub(crate) resolves_behind: u64,
    pub(crate) reports: u64,
}

pub(crate) struct State {
    pub(crate) ledger: Ledger,
    started: Instant,
    /// Ledger time when it started.
    pub(crate) begins: LedgerTime,
    nodes: BTreeMap<NodeId, Node>,
    /// Connections of edges so far.
    pub(crate) contacts: u64,
    pub(crate) asked: Asked,
    /// Every report that came, in order.
    pub(crate) reports: Vec<(SessionId, Boot, Seq)>,
    /// Whose keepalives came, in order, each once in a row.
    pub(crate) kept_alive: Vec<Boot>,
    /// Reports are applied, but their answers are lost.
    pub(crate) lose_report_answers: bool,
    /// Nobody opens a session.
    pub(crate) refuse_sessions: bool,
    /// The newest edge protocol that the nodes speak.
    pub(crate) protocol: u16,
    /// What nodes of protocol 2 say about their cluster.
    pub(crate) info: ClusterInfo,
    keys: u32,
}

pub(crate) struct World {
    pub(crate) home: TempDir,
    authority: Authority,
    state: Arc<Mutex<State>>,
    addresses: BTreeMap<NodeId, SocketAddr>,
    tasks: Vec<tokio::task::JoinHandle<()>>,
}

impl Drop for World {
    fn drop(&mut self) {
        self.tasks.iter().for_each(tokio::task::JoinHandle::abort);
    }
}

pub(crate) fn name(text: &str) -> Name {
    Name::new(text).unwrap()
}

pub(crate) fn limit(name_: &str, per: Per, quota: Units) -> Limit {
    Limit {
        name: name(name_),
        meter: name("requests"),
        per,
        allowance: Allowance::balance(quota),
        on_unavailable: OnUnavailable::Deny,
    }
}

pub(crate) fn rate(per_second: u64, burst: u64) -> Limit {
    Limit {
        allowance: Allowance::Rate(Pace {
            rate: Rate::per_hour(per_second * 3600).unwrap(),
            burst,
        }),
        ..limit("pace", Per::Customer, 0)
    }
}

/// One unit an hour: whatever a test takes of its burst is gone.
pub(crate) fn hourly(name: &str, per: Per, burst: u64) -> Limit {
    let rate = Rate::per_hour(1).unwrap();
    Limit {
        allowance: Allowance::Rate(Pace { rate, burst }),
        ..limit(name, per, 0)
    }
}

impl World {
    /// A cluster of so many nodes that share the slots.
    pub(crate) fn with_nodes(nodes: u64) -> Self {
        let home = tempfile::tempdir().unwrap();
        let authority = Authority::create(home.path(), CLUSTER, Validity::days(1), false).unwrap();
        let state = State {
            ledger: Ledger::new(Incarnation(1)),
            started: Instant::now(),
            begins: LedgerTime(1_700_000_000_000),
            nodes: BTreeMap::new(),
            contacts: 0,
            asked: Asked::default(),
            reports: Vec::new(),
            kept_alive: Vec::new(),
            lose_report_answers: false,
            refuse_sessions: false,
            protocol: 2,
            info: ClusterInfo {
                origin: None,
                empty: false,
                adopts_edges: false,
                revoked: [].into(),
                id: Some(ClusterId(1)),
                older_than_id: true,
                confirmed: true,
                members: MemberList::default(),
                version: 0,
            },
            keys: 0,
        };
        let state = Arc::new(Mutex::new(state));
        let mut world = Self {
            home,
            authority,
            state,
            addresses: BTreeMap::new(),
            tasks: Vec::new(),
        };
        for node in (1..=nodes).map(NodeId) {
            world.add_node(node);
        }
        world
            .state()
            .spread(&(1..=nodes).map(NodeId).collect::<Vec<_>>());
        let state = world.state.clone();
        world.tasks.push(tokio::spawn(async move {
            loop {
                tokio::time::sleep(Duration::from_millis(20)).await;
                state.lock().unwrap().tick();
            }
        }));
        world
    }

    /// Starts a node and makes it a member. It has no slots yet.
    pub(crate) fn add_node(&mut self, node: NodeId) {
        self.state().start(node);
        self.listen(node);
        let address = self.addresses[&node].to_string();
        self.state()
            .change_members(|members| members.push(Member { node, address }));
    }

    pub(crate) fn state(&self) -> MutexGuard<'_, State> {
        // A test that asks twice in one statement would wait for itself.
        let patience = Instant::now() + DEADLINE;
        loop {
            match self.state.try_lock() {
                Ok(state) => return state,
                Err(error) => assert!(Instant::now() < patience, "{error}"),
            }
            std::thread::yield_now();
        }
    }

    fn listen(&mut self, node: NodeId) {
        let tls = self.tls(Role::Node, &node.to_string());
        let any = SocketAddr::from((Ipv4Addr::LOCALHOST, 0));
        let endpoint = Endpoint::listen(any, &tls, &[Protocol::Edge]).unwrap();
        self.addresses.insert(node, endpoint.local_addr().unwrap());
        let state = self.state.clone();
        self.tasks.push(tokio::spawn(async move {
            while let Some(incoming) = endpoint.accept().await {
                let state = state.clone();
                tokio::spawn(async move {
                    if let Ok(connection) = incoming.establish().await {
                        serve(state, node, connection).await;
                    }
                });
            }
        }));
    }

    fn tls(&self, role: Role, name: &str) -> Tls {
        let files =
            self.authority
                .issue(self.home.path(), (role, name), &[], Validity::days(1), true);
        Tls::load(files.unwrap(), role).unwrap()
    }

    /// The configuration of an edge that knows every node.
    pub(crate) fn config(&self, edge: &str) -> EdgeConfig {
        let files = self
            .authority
            .issue(
                self.home.path(),
                (Role::Edge, edge),
                &[],
                Validity::days(1),
                true,
            )
            .unwrap();
        EdgeConfig {
            cluster: name(CLUSTER),
            nodes: self
                .addresses
                .iter()
                .map(|(id, address)| NodeConfig {
                    id: *id,
                    address: address.to_string(),
                })
                .collect(),
            tls: TlsConfig {
                ca: files.ca,
                certificate: files.certificate,
                key: files.key,
            },
            journal: None,
            journal_interval: Duration::from_millis(500),
            report_spacing: Duration::from_millis(100),
            keepalive: Duration::from_millis(200),
            cold_deadline: Duration::from_secs(10),
            max_stale: Duration::from_secs(600),
        }
    }

    pub(crate) fn journal(&self) -> PathBuf {
        self.home.path().join("journal")
    }

    pub(crate) fn config_with_journal(&self, edge: &str) -> EdgeConfig {
        EdgeConfig {
            journal: Some(self.journal()),
            ..self.config(edge)
        }
    }

    /// An edge that answers checks.
    pub(crate) async fn edge(&self, edge: &str) -> Edge {
        ready(self.config(edge)).await
    }

    /// Waits until the state is as `is` wants it.
    pub(crate) async fn until(&self, what: &str, mut is: impl FnMut(&mut State) -> bool) {
        let ended = tokio::time::timeout(DEADLINE, async {
            while !is(&mut self.state()) {
                tokio::time::sleep(Duration::from_millis(2)).await;
            }
        });
        assert!(ended.await.is_ok(), "never: {what}");
    }
}

pub(crate) async fn ready(config: EdgeConfig) -> Edge {
    // Seen with RUST_LOG, when a test fails; only the first one succeeds.
    let log = tracing_subscriber::fmt().with_test_writer();
    let _ = log
        .with_env_filter(tracing_subscriber::EnvFilter::from_default_env())
        .try_init();
    let edge = Edge::connect(config).await.unwrap();
    assert!(edge.ready(DEADLINE).await, "{:?}", edge.status());
    edge
}

/// Checks so often, each of them allowed.
pub(crate) async fn allow(edge: &Edge, credential: &str, checks: usize) {
    for _ in 0..checks {
        let decision = edge.check_or_wait(&CheckRequest::new(credential)).await;
        assert_eq!(decision.reason(), Reason::Ok, "{:?}", edge.status());
    }
}

/// The session an edge has open, and its boot.
pub(crate) fn open_session(edge: &Edge) -> (SessionId, Boot) {
    match edge.status().session {
        SessionState::Open { session, boot } => (session, boot),
        other => panic!("{other:?}"),
    }
}

/// Waits until the edge is as `is` wants it.
pub(crate) async fn until(what: &str, mut is: impl FnMut() -> bool) {
    let ended = tokio::time::timeout(DEADLINE, async {
        while !is() {
            tokio::time::sleep(Duration::from_millis(2)).await;
        }
    });
    assert!(ended.await.is_ok(), "never: {what}");
}

impl State {
    fn now(&self) -> Mono {
        Mono(u64::try_from(self.started.elapsed().as_millis()).unwrap() + BEGINS_MS)
    }

    /// So much time goes by for the nodes. To be done before there are edges, whose clocks do not
    /// follow.
    pub(crate) fn pass(&mut self, time: Duration) {
        self.started = self.started.checked_sub(time).unwrap();
    }

    /// Ledger time, which goes on also while nothing is written.
    pub(crate) fn time(&self) -> LedgerTime {
        self.begins.plus_ms(self.now().0)
    }

    /// Gives the slots to these nodes in turn.
    pub(crate) fn spread(&mut self, nodes: &[NodeId]) {
        for (turn, node) in nodes.iter().enumerate() {
            let slots = Slot::all().filter(|slot| slot.index() % nodes.len() == turn);
            let slots = slots
                .map(|slot| (slot, self.ledger.route(slot).epoch))
                .collect();
            let boot = self.nodes[node].boot;
            self.apply(Command::Assign(Assign {
                slots,
                node: *node,
                boot,
            }));
        }
    }

    /// Changes the members, and tells the connected edges.
    pub(crate) fn change_members(&mut self, change: impl FnOnce(&mut Vec<Member>)) {
        change(&mut self.info.members.nodes);
        self.info.members.index += 1;
        self.tell_info();
    }

    /// Replaces the cluster with an empty one at the same addresses.
    pub(crate) fn begin_anew(&mut self, id: ClusterId, incarnation: Incarnation) {
        self.cut();
        let nodes: Vec<NodeId> = std::mem::take(&mut self.nodes).into_keys().collect();
        self.ledger = Ledger::new(incarnation);
        (self.info.id, self.info.older_than_id) = (Some(id), false);
        self.info.adopts_edges = true;
        self.reports.clear();
        nodes.iter().for_each(|node| self.start(*node));
        self.spread(&nodes);
    }

    /// The node answers nothing any more; its connections stay.
    pub(crate) fn mute(&mut self, node: NodeId) {
        self.nodes.get_mut(&node).unwrap().mute = true;
    }

    /// The node answers again.
    pub(crate) fn hear(&mut self, node: NodeId) {
        self.nodes.get_mut(&node).unwrap().mute = false;
    }

    /// From now on the node's replica stays as it is.
    pub(crate) fn fall_behind(&mut self, node: NodeId) {
        let ledger = self.ledger.clone();
        self.nodes.get_mut(&node).unwrap().behind = Some(ledger);
    }

    /// The session ends, and not by its edge.
    pub(crate) fn end(&mut self, session: SessionId) {
        let known = self.ledger.session(session).unwrap();
        let close = CloseSession {
            session,
            boot: known.boot,
            last_seq: known.last_seq,
        };
        let reply = self.apply(Command::CloseSession(close));
        assert!(
            matches!(reply, Reply::CloseSession(ReportReply::Settled { .. })),
            "{reply:?}"
        );
    }

    /// A session as an edge of this name opens it, without the edge.
    pub(crate) fn open_session(&mut self, edge: &str, nonce: Nonce) -> (SessionId, Boot) {
        let open = OpenSession {
            session: None,
            nonce,
            identity: name(edge),
            incarnation: self.ledger.incarnation(),
        };
        match self.apply(Command::OpenSession(open)) {
            Reply::OpenSession(OpenSessionReply::Opened { session, boot, .. }) => (session, boot),
            other => panic!("{other:?}"),
        }
    }

    /// Another process goes on with the session, as a copy of its journal would.
    pub(crate) fn fence(&mut self, session: SessionId) {
        let known = self.ledger.session(session).unwrap();
        let (identity, nonce) = (known.identity.clone(), known.nonce);
        let incarnation = self.ledger.incarnation();
        let open = OpenSession {
            session: Some(session),
            nonce,
            identity,
            incarnation,
        };
        let next = OpenSession {
            nonce: Nonce(nonce.0.wrapping_add(1).max(1)),
            ..open
        };
        self.apply(Command::OpenSession(next));
    }

    pub(crate) fn admin(&mut self, change: Change) -> AdminReply {
        let command = AdminCommand {
            principal: name("tester"),
            idempotency_key: None,
            base_revision: None,
            reason: "a test".into(),
            change,
        };
        match self.apply(Command::Admin(Box::new(command))) {
            Reply::Admin(reply) => *reply,
            other => panic!("{other:?}"),
        }
    }

    /// A customer with a plan of its own and one key; answers the credential.
    pub(crate) fn add_customer(&mut self, customer: &str, limits: &[Limit]) -> String {
        self.set_limits(customer, limits);
        let items = vec![Item::Customer {
            id: name(customer),
            calendar: StatedCalendar::default(),
        }];
        let reply = self.admin(Change::Apply { items });
        assert!(matches!(reply, AdminReply::Done { .. }), "{reply:?}");
        self.switch(customer, customer, OnSwitch::Keep);
        self.add_key(customer)
    }

    /// Puts the customer's license on a plan.
    pub(crate) fn switch(&mut self, customer: &str, plan: &str, on_switch: OnSwitch) {
        let items = vec![Item::License {
            id: name(&format!("{customer}-license")),
            customer: name(customer),
            plan: name(plan),
            version: None,
            status: None,
            calendar: StatedCalendar::default(),
            on_switch: Some(on_switch),
        }];
        let reply = self.admin(Change::Apply { items });
        assert!(matches!(reply, AdminReply::Done { .. }), "{reply:?}");
    }

    pub(crate) fn set_limits(&mut self, customer: &str, limits: &[Limit]) {
        let items = vec![Item::Plan {
            id: name(customer),
            limits: limits.to_vec(),
        }];
        let reply = self.admin(Change::Apply { items });
        assert!(matches!(reply, AdminReply::Done { .. }), "{reply:?}");
    }

    /// Another key of the customer's license.
    pub(crate) fn add_key(&mut self, customer: &str) -> String {
        self.keys += 1;
        let composed = self.last_key(customer, Environment::Live);
        let secret = credential::parse(&composed.text).unwrap().secret_sha256();
        let reply = self.admin(Change::CreateKey {
            license: name(&format!("{customer}-license")),
            environment: Environment::Live,
            id: composed.key,
            mac: mac(secret),
            valid_until: None,
        });
        assert!(matches!(reply, AdminReply::KeyCreated { .. }), "{reply:?}");
        composed.text
    }

    /// The key that was added last, written down for an environment.
    pub(crate) fn last_key(
        &self,
        customer: &str,
        environment: Environment,
    ) -> credential::Composed {
        let mut random = [0; credential::RANDOM_BYTES];
        random[..4].copy_from_slice(&self.keys.to_be_bytes());
        credential::compose(environment, Slot::of(customer), &random)
    }

    pub(crate) fn revoke(&mut self, credential: &str) {
        let key = name(credential::parse(credential).unwrap().key);
        let reply = self.admin(Change::RevokeKey { key });
        assert!(matches!(reply, AdminReply::Done { .. }), "{reply:?}");
    }

    /// (settled, out, excess) summed over all accounts.
    pub(crate) fn sums(&self) -> (Units, Units, Units) {
        self.ledger
            .accounts()
            .fold((0, 0, 0), |(settled, out, excess), (_, row)| {
                (settled + row.settled, out + row.out, excess + row.excess)
            })
    }

    /// Units settled, and units that are out but in no node's pool: with edges, or stranded.
    pub(crate) fn settled_and_with_edges(&self) -> (Units, Units) {
        let pools: Units = self
            .nodes
            .values()
            .map(|node| node.service.issuer().pooled())
            .sum();
        let (settled, out, _) = self.sums();
        (settled, out - pools)
    }

    pub(crate) fn used(&self) -> Units {
        self.ledger.usage().map(|(_, units)| units).sum()
    }
}
