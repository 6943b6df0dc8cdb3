//! A minimal edge for tests. It sends and receives protocol messages and has no logic of its own.

use super::cluster::{NAME, soon};
use std::net::SocketAddr;
use tollgate_core::base::ids::{
    AskNo, Boot, Incarnation, LeaseNo, NodeId, Nonce, Rev, Revision, Seq, SessionId, Slot,
};
use tollgate_core::model::account::{AccountId, Environment, Name};
use tollgate_core::protocol::command::{
    OpenSessionReply, Report, ReportReply, SpentLine, UsageLine,
};
use tollgate_core::protocol::message::{
    AnswerLine, Ask, Demand, DemandLine, EdgeMessage, Held, Hello, Lease, LeaseLine, LeaseState,
    NodeMessage, Rejoin, Resolve, ResolveAnswer, ResolveOutcome, Route, Sender, ShareLines,
    SharesOutcome, SlotDemand, SlotLease, SlotOutcome, Standing,
};
use tollgate_wire::codec;
use tollgate_wire::frame::Class;
use tollgate_wire::quic::{Connection, Endpoint, Framed, Protocol};
use tollgate_wire::tls::Tls;

pub(crate) struct Edge {
    pub(crate) connection: Connection,
    _endpoint: Endpoint,
    pub(crate) control: Framed,
    pub(crate) lease: Framed,
    pub(crate) reports: Framed,
    routes: Vec<Route>,
    session: SessionId,
    boot: Boot,
    /// News that came while an answer was waited for.
    pushes: usize,
    /// The newest revision told of.
    revision: Revision,
}

async fn send(framed: &mut Framed, message: &EdgeMessage) {
    framed.writer.push_value(message).unwrap();
    framed.writer.flush().await.unwrap();
}

async fn next(framed: &mut Framed) -> NodeMessage {
    let payload = soon("a frame", framed.reader.next())
        .await
        .unwrap()
        .expect("the node ended the stream");
    codec::decode::<NodeMessage, { codec::budget(1 << 20) }>(payload).unwrap()
}

impl Edge {
    pub(crate) async fn dial(tls: &Tls, node: NodeId, address: SocketAddr) -> Self {
        let endpoint = Endpoint::dialling(tls).unwrap();
        let connection = endpoint.dial(node, address, Protocol::Edge).await.unwrap();
        let control = connection.open_framed(Class::Control).await.unwrap();
        let lease = connection.open_framed(Class::Lease).await.unwrap();
        let reports = connection.open_framed(Class::Report).await.unwrap();
        Self {
            connection,
            _endpoint: endpoint,
            control,
            lease,
            reports,
            routes: Vec::new(),
            session: SessionId(0),
            boot: Boot(0),
            pushes: 0,
            revision: Revision::default(),
        }
    }

    pub(crate) async fn hello(&mut self, boot: Option<Boot>) {
        let hello = Hello {
            cluster: Name::new(NAME).unwrap(),
            incarnation: Some(Incarnation(1)),
            sender: Sender::Edge { boot },
            versions: (1, 1),
        };
        self.say(&EdgeMessage::Hello(hello)).await;
    }

    pub(crate) async fn say(&mut self, message: &EdgeMessage) {
        send(&mut self.control, message).await;
    }

    /// Takes the node's hello and its slot table.
    pub(crate) async fn greeted(&mut self) {
        let NodeMessage::Hello(hello) = next(&mut self.control).await else {
            panic!("hello comes first");
        };
        assert!(matches!(hello.sender, Sender::Node { .. }), "{hello:?}");
        let NodeMessage::Routes { routes, .. } = next(&mut self.control).await else {
            panic!("the slot table follows");
        };
        self.routes = routes;
    }

    pub(crate) fn issuer(&self, slot: Slot) -> Option<NodeId> {
        let route = self.routes.iter().find(|route| route.slot == slot)?;
        route.owner.map(|(node, _)| node)
    }

    pub(crate) fn belongs(&mut self, session: SessionId, boot: Boot) {
        (self.session, self.boot) = (session, boot);
    }

    /// The next control message that is wanted; news on the way are taken in.
    async fn control(&mut self, wanted: impl Fn(&NodeMessage) -> bool) -> NodeMessage {
        loop {
            let message = next(&mut self.control).await;
            if wanted(&message) {
                return message;
            }
            match message {
                NodeMessage::Push { revision } => {
                    self.revision = revision;
                    self.pushes += 1;
                }
                NodeMessage::Routes { routes, .. } => {
                    for route in routes {
                        self.routes[route.slot.index()] = route;
                    }
                }
                NodeMessage::Recall(_)
                | NodeMessage::Standing(_)
                | NodeMessage::Keepalive { .. } => {}
                other => panic!("unexpected: {other:?}"),
            }
        }
    }

    pub(crate) async fn open_session(&mut self, nonce: u64) -> (SessionId, Boot) {
        self.say(&EdgeMessage::OpenSession {
            session: None,
            nonce: Nonce(nonce),
        })
        .await;
        let answer = self
            .control(|message| matches!(message, NodeMessage::Session(_)))
            .await;
        let NodeMessage::Session(OpenSessionReply::Opened { session, boot, .. }) = answer else {
            panic!("a session, not {answer:?}");
        };
        self.belongs(session, boot);
        (session, boot)
    }

    /// How old the node's confirmed view is. The node, on the same clock, must not date the
    /// keepalive before it was sent.
    pub(crate) async fn keepalive(&mut self) -> Option<u64> {
        let revision = Revision::default();
        let sent = tollgate_node::base::clock::mono();
        self.say(&EdgeMessage::Keepalive {
            boot: self.boot,
            sent_mark: 42,
            revision,
        })
        .await;
        let answer = self
            .control(|message| matches!(message, NodeMessage::Keepalive { .. }))
            .await;
        let NodeMessage::Keepalive {
            sent_mark,
            contact,
            received_mark,
            confirmed_age_ms,
            ..
        } = answer
        else {
            unreachable!("that was waited for");
        };
        assert_eq!(sent_mark, 42);
        assert!(contact > 0);
        assert!(received_mark >= sent.0, "received before it was sent");
        confirmed_age_ms
    }

    /// A keepalive, for what the node says of shares.
    pub(crate) async fn standing(&mut self) -> Standing {
        self.say(&EdgeMessage::Keepalive {
            boot: self.boot,
            sent_mark: 43,
            revision: Revision::default(),
        })
        .await;
        let standing = self
            .control(|message| matches!(message, NodeMessage::Standing(_)))
            .await;
        let NodeMessage::Standing(standing) = standing else {
            unreachable!("that was waited for");
        };
        standing
    }

    /// Says what it wants of a rate, and asks for one unit; answers what the issuer says next.
    pub(crate) async fn demand(&mut self, account: &AccountId, ask: u64) -> ShareLines {
        let slot = account.slot();
        let line = DemandLine {
            account: account.clone(),
            rev: Rev(0),
            beyond: 0,
            void: true,
            demand: 3600,
            cost: 1,
            batch: 1,
            urgent: true,
            pressed: false,
            needs_share: false,
            surrendered: 0,
        };
        let ask = Ask {
            number: AskNo(ask),
            account: account.clone(),
            cost: 1,
            waited_ms: 0,
        };
        let demand = Demand {
            boot: self.boot,
            slots: vec![SlotDemand {
                slot,
                epoch: self.routes[slot.index()].epoch,
                rejoin: Some(Rejoin {
                    held: Vec::new(),
                    complete: true,
                }),
                lines: vec![line],
                asks: vec![ask],
                unused: Vec::new(),
            }],
        };
        send(&mut self.lease, &EdgeMessage::Demand(demand)).await;
        loop {
            if let NodeMessage::Shares(shares) = next(&mut self.lease).await {
                let outcome = shares.slots.into_iter().next().map(|part| part.outcome);
                match outcome {
                    Some(SharesOutcome::Lines(lines)) => return lines,
                    other => panic!("this node owns the slot: {other:?}"),
                }
            }
        }
    }

    /// Answers the next recall: everything granted was seen, and this much is kept.
    pub(crate) async fn say_held(&mut self, lease_no: u64, held: u64) {
        let recall = self
            .control(|message| matches!(message, NodeMessage::Recall(it) if it.keep == u64::MAX))
            .await;
        let NodeMessage::Recall(recall) = recall else {
            unreachable!("that was waited for");
        };
        let held = Held {
            boot: self.boot,
            number: recall.number,
            account: recall.account,
            held,
            lease_no: LeaseNo(lease_no),
            granted_seen: held,
        };
        send(&mut self.lease, &EdgeMessage::Held(held)).await;
    }

    pub(crate) async fn changes_since_zero(&mut self) -> NodeMessage {
        self.say(&EdgeMessage::Changes {
            since: Revision::default(),
        })
        .await;
        self.control(|message| matches!(message, NodeMessage::Changes { .. }))
            .await
    }

    /// Waits until the node has told of a change of the catalog.
    pub(crate) async fn pushed(&mut self) {
        if self.pushes == 0 {
            let push = self
                .control(|message| matches!(message, NodeMessage::Push { .. }))
                .await;
            if let NodeMessage::Push { revision } = push {
                self.revision = revision;
            }
        } else {
            self.pushes -= 1;
        }
    }

    pub(crate) async fn resolve(
        &mut self,
        key: &str,
        secret: &str,
        lease_no: u64,
        want: u64,
    ) -> ResolveAnswer {
        use sha2::Digest;
        loop {
            let resolve = Resolve {
                boot: self.boot,
                nonce: lease_no,
                key: Name::new(key).unwrap(),
                secret_sha256: sha2::Sha256::digest(secret.as_bytes()).into(),
                lease_no: LeaseNo(lease_no),
                want,
                need: want,
            };
            send(&mut self.lease, &EdgeMessage::Resolve(resolve)).await;
            let answer = loop {
                if let NodeMessage::Resolve(answer) | NodeMessage::ResolveWithShares(answer, _) =
                    next(&mut self.lease).await
                {
                    break answer;
                }
            };
            let is_late = match &answer.outcome {
                ResolveOutcome::Unconfirmed => true,
                // The replica of this node has not applied the key yet.
                ResolveOutcome::Invalid => answer.revision.index == 0,
                _ => false,
            };
            if !is_late {
                return answer;
            }
        }
    }

    /// What a resolve granted of an account, asking on while a position is under way.
    pub(crate) async fn granted_by(
        &mut self,
        answer: &ResolveAnswer,
        account: &AccountId,
        need: u64,
    ) -> u64 {
        let outcome = answer.lease.as_ref().map(|part| &part.outcome);
        let Some(SlotOutcome::Lines { lines, .. }) = outcome else {
            panic!("the issuer answers with lines: {answer:?}");
        };
        let line = lines
            .iter()
            .find(|line| line.account == *account)
            .expect("a line per account");
        if line.state == LeaseState::Granted {
            return line.granted_total;
        }
        self.lease_until_decided(account, line.lease_no.0, need)
            .await
            .granted_total
    }

    /// Leases until the answer is neither pending nor recalling.
    pub(crate) async fn lease_until_decided(
        &mut self,
        account: &AccountId,
        lease_no: u64,
        total: u64,
    ) -> AnswerLine {
        self.lease_with_demand(account, lease_no, total, 0).await
    }

    /// As [`Self::lease_until_decided`], and says that so many units are used per second.
    pub(crate) async fn lease_with_demand(
        &mut self,
        account: &AccountId,
        lease_no: u64,
        total: u64,
        demand: u64,
    ) -> AnswerLine {
        let here = self.lease_here(account, lease_no, total, demand).await;
        here.unwrap_or_else(|route| panic!("this node owns the slot: {route:?}"))
    }

    /// As [`Self::lease_with_demand`], at a node that may lose the slot meanwhile: who has it then.
    pub(crate) async fn lease_here(
        &mut self,
        account: &AccountId,
        lease_no: u64,
        total: u64,
        demand: u64,
    ) -> Result<AnswerLine, Route> {
        let slot = account.slot();
        loop {
            let epoch = self.routes[slot.index()].epoch;
            let line = LeaseLine {
                account: account.clone(),
                lease_no: LeaseNo(lease_no),
                carried: 0,
                want_total: total,
                need_total: total,
                surrendered_total: 0,
                demand,
                closing: false,
            };
            let lease = Lease {
                boot: self.boot,
                slots: vec![SlotLease {
                    slot,
                    epoch,
                    lines: vec![line],
                }],
            };
            send(&mut self.lease, &EdgeMessage::Lease(lease)).await;
            let NodeMessage::Lease(answer) = next(&mut self.lease).await else {
                continue;
            };
            let lines = match &answer.slots[0].outcome {
                SlotOutcome::Lines { lines, .. } => lines,
                SlotOutcome::WrongEpoch(route) => return Err(*route),
                SlotOutcome::Fenced => panic!("a later start: {answer:?}"),
            };
            // Answers to earlier requests come too: they grant less, or refuse what a push lifted
            // since.
            let decided = |line: &&AnswerLine| match line.state {
                LeaseState::Pending | LeaseState::Recalling => false,
                LeaseState::Granted => line.granted_total >= total,
                _ => answer.revision >= self.revision,
            };
            match lines.first().filter(decided) {
                Some(line) => return Ok(line.clone()),
                _ => tokio::time::sleep(std::time::Duration::from_millis(10)).await,
            }
        }
    }

    pub(crate) fn report(&self, seq: u64, key: &str, account: &AccountId, units: u64) -> Report {
        let name = |text| Name::new(text).unwrap();
        let spent = vec![SpentLine {
            account: account.clone(),
            leased: units,
            unleased: 0,
        }];
        let usage = vec![UsageLine {
            environment: Environment::Live,
            license: name("acme-free"),
            key: name(key),
            meter: name("requests"),
            units,
        }];
        let (session, seq) = (self.session, Seq(seq));
        let hash = Report::content_hash(session, seq, &spent, &usage);
        Report {
            session,
            boot: self.boot,
            seq,
            hash,
            spent,
            usage,
        }
    }

    /// Sends a report once; whatever the node answers.
    pub(crate) async fn offer_report(&mut self, report: &Report) -> NodeMessage {
        send(&mut self.reports, &EdgeMessage::Report(report.clone())).await;
        next(&mut self.reports).await
    }

    pub(crate) async fn send_report(&mut self, report: &Report) -> ReportReply {
        loop {
            match self.offer_report(report).await {
                NodeMessage::Report(answer) => return answer.reply,
                NodeMessage::Unavailable(_) => {}
                other => panic!("unexpected: {other:?}"),
            }
        }
    }

    pub(crate) async fn close_session(&mut self, last_seq: u64) -> ReportReply {
        loop {
            send(
                &mut self.reports,
                &EdgeMessage::CloseSession {
                    last_seq: Seq(last_seq),
                },
            )
            .await;
            match next(&mut self.reports).await {
                NodeMessage::Closed(answer) => return answer.reply,
                NodeMessage::Unavailable(_) => {}
                other => panic!("unexpected: {other:?}"),
            }
        }
    }

    /// Waits until the node closes the connection: its words.
    pub(crate) async fn closed_because(&self) -> String {
        soon("the node closes", self.connection.closed())
            .await
            .to_string()
    }
}

pub(crate) fn account_of(answer: &ResolveAnswer) -> AccountId {
    match &answer.outcome {
        ResolveOutcome::Principal(principal) => principal.limits[0].account.clone(),
        other => panic!("a principal, not {other:?}"),
    }
}
