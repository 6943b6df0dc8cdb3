//! An edge in the model, with its clients, its cells and the driver of its [`Sharer`].

use crate::shares::cell::PlainCell;
use crate::shares::clock::{Chance, Clock, MS, SECOND, Time};
use crate::shares::node::Up;
use crate::shares::world::{Event, PERMITS, RATE, World, slot};
use std::collections::BTreeMap;
use tollgate_core::base::ids::{AskNo, Boot, Incarnation, NodeId, Nonce, SessionId};
use tollgate_core::model::account::{AccountId, Name};
use tollgate_core::protocol::command::{Command, OpenSession, OpenSessionReply, Reply};
use tollgate_core::protocol::message::{Route, Shares, Standing};
use tollgate_core::shares::sharer::{AskEnd, Sharer, SharerOutput, Want};

/// Between two keepalives, measurements and looks at the time.
const KEEPALIVE: Time = SECOND;
const OBSERVE: Time = 250 * MS;
const TICK: Time = 50 * MS;

/// What a node says.
#[derive(Clone, Debug)]
pub(crate) enum Down {
    Standing(Standing),
    Shares(Shares),
    Routes(u64, Route),
}

/// What wakes an edge.
#[derive(Clone, Copy, Debug)]
pub(crate) enum EdgeWake {
    Keepalive,
    Observe,
    Tick,
    /// A client wants something, of the rate or a permit, under a demand of this number.
    Check(bool, u32),
    /// A request ends that had a permit of this life of the cell.
    Leave(u64),
    /// Another limit has refused a check that the issuer let pass.
    Unused(AskNo),
}

/// What became of an edge's checks.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Tally {
    pub(crate) passed: u64,
    pub(crate) refused: u64,
    /// Those of `passed` that the issuer was asked for.
    pub(crate) asked: u64,
    pub(crate) entered: u64,
    pub(crate) turned_away: u64,
    /// When the first check of the rate passed.
    pub(crate) first: Option<Time>,
}

pub(crate) struct Edge {
    pub(crate) boot: Boot,
    session: SessionId,
    nonce: u64,
    life: u32,
    pub(crate) paused_until: Time,
    pub(crate) clock: Clock,
    pub(crate) sharer: Sharer<PlainCell>,
    /// Those of the rate and of the permits.
    accounts: [AccountId; 2],
    pub(crate) rate: PlainCell,
    pub(crate) permits: PlainCell,
    /// Checks that wait: of the rate, or for a permit.
    waiting: BTreeMap<AskNo, bool>,
    pub(crate) tally: Tally,
    /// Counts changes of the demand for the rate.
    demands: u32,
    /// Messages it sent and got about shares.
    pub(crate) messages: u64,
}

impl World {
    pub(crate) fn add_edge(&mut self, chance: &mut Chance) {
        let place = self.edges.len();
        let clock = Clock::new(chance);
        let nonce = 1 + 1000 * place as u64;
        let (session, boot) = self.open_session(place, None, nonce);
        let edge = self.new_edge((session, boot, nonce), 1, clock);
        self.edges.push(edge);
        self.begin_edge(place);
    }

    fn open_session(
        &mut self,
        edge: usize,
        session: Option<SessionId>,
        nonce: u64,
    ) -> (SessionId, Boot) {
        let open = OpenSession {
            session,
            nonce: Nonce(nonce),
            identity: Name::new(&format!("edge-{edge}")).unwrap(),
            incarnation: Incarnation(1),
        };
        match self.commit(Command::OpenSession(open)) {
            Reply::OpenSession(OpenSessionReply::Opened { session, boot, .. }) => (session, boot),
            other => panic!("{other:?}"),
        }
    }

    fn new_edge(
        &self,
        (session, boot, nonce): (SessionId, Boot, u64),
        life: u32,
        clock: Clock,
    ) -> Edge {
        let now = clock.read(self.now);
        let mut sharer = Sharer::new(boot);
        let (of_rate, of_permits) = (PlainCell::new(now, true), PlainCell::new(now, false));
        let accounts = [RATE, PERMITS].map(|name| AccountId::parse(name).unwrap());
        sharer.open(now, &accounts[0], of_rate.clone());
        sharer.open(now, &accounts[1], of_permits.clone());
        Edge {
            boot,
            session,
            nonce,
            life,
            paused_until: 0,
            clock,
            sharer,
            accounts,
            rate: of_rate,
            permits: of_permits,
            waiting: BTreeMap::new(),
            tally: Tally::default(),
            demands: 0,
            messages: 0,
        }
    }

    fn begin_edge(&mut self, edge: usize) {
        let life = self.edges[edge].life;
        for wake in [EdgeWake::Keepalive, EdgeWake::Observe, EdgeWake::Tick] {
            self.schedule(self.now, Event::Edge(edge, life, wake));
        }
        for is_rate in [true, false] {
            self.next_check(edge, is_rate);
        }
    }

    /// An edge dies and starts again with nothing; with a journal it goes on with its session.
    pub(crate) fn restart_edge(&mut self, edge: usize, has_journal: bool) {
        let old = &self.edges[edge];
        let (life, clock, nonce) = (old.life + 1, old.clock, old.nonce + 1);
        let session = has_journal.then_some(old.session);
        let (session, boot) = self.open_session(edge, session, nonce);
        let tally = self.edges[edge].tally;
        self.edges[edge] = self.new_edge((session, boot, nonce), life, clock);
        self.edges[edge].tally = tally;
        self.begin_edge(edge);
    }

    /// Draws when the next client comes; nobody comes where the demand is 0.
    pub(crate) fn next_check(&mut self, edge: usize, is_rate: bool) {
        let (of_rate, of_permits) = self.setup.demands[edge];
        let demand = if is_rate { of_rate } else { of_permits };
        if demand > 0 {
            let at = self.now + self.load.pause(spacing(demand));
            let Edge { life, demands, .. } = self.edges[edge];
            self.schedule(
                at,
                Event::Edge(edge, life, EdgeWake::Check(is_rate, demands)),
            );
        }
    }

    /// Changes an edge's demand for the rate, at once.
    pub(crate) fn demand(&mut self, edge: usize, per_hour: u64) {
        self.setup.demands[edge].0 = per_hour;
        self.edges[edge].demands += 1;
        self.next_check(edge, true);
    }

    pub(crate) fn wake_edge(&mut self, edge: usize, life: u32, wake: EdgeWake) {
        let this = &mut self.edges[edge];
        if this.life != life {
            return;
        }
        let now = this.clock.read(self.now);
        match wake {
            EdgeWake::Keepalive => {
                let keepalive = Up::Keepalive(this.boot, now.0);
                for node in 0..self.nodes.len() {
                    self.send_up(edge, node, &keepalive);
                }
                self.schedule(self.now + KEEPALIVE, Event::Edge(edge, life, wake));
            }
            EdgeWake::Observe => {
                this.sharer.observe(now);
                self.schedule(self.now + OBSERVE, Event::Edge(edge, life, wake));
            }
            EdgeWake::Tick => {
                let pause = if this.sharer.is_waiting() {
                    TICK
                } else {
                    5 * TICK
                };
                self.schedule(self.now + pause, Event::Edge(edge, life, wake));
            }
            EdgeWake::Check(is_rate, demand) => {
                if demand == this.demands {
                    self.next_check(edge, is_rate);
                    self.check(edge, is_rate, true);
                }
            }
            EdgeWake::Leave(permit) => this.permits.leave(permit),
            EdgeWake::Unused(ask) => this.sharer.handle_unused(&this.accounts[0], ask),
        }
        self.forward(edge);
    }

    /// A client's request: passes, waits, or is refused.
    fn check(&mut self, edge: usize, is_rate: bool, is_first: bool) {
        let this = &mut self.edges[edge];
        let now = this.clock.read(self.now);
        let passes = if !is_rate {
            let permit = this.permits.enter(now);
            if let Some(permit) = permit {
                let lasts = self.setup.lasts;
                let at = self.now + self.load.between(lasts / 2, lasts * 3 / 2);
                let life = this.life;
                self.schedule(at, Event::Edge(edge, life, EdgeWake::Leave(permit)));
            }
            permit.is_some()
        } else {
            if is_first {
                this.rate.want(1);
            }
            this.rate.take(now, 1)
        };
        if passes {
            self.count(edge, is_rate, true);
            if is_rate {
                self.observer.pass(self.now, 1);
            }
            return;
        }
        let this = &mut self.edges[edge];
        let account = &this.accounts[usize::from(!is_rate)];
        if is_first && let Want::Waits(ask) = this.sharer.handle_want(now, account, 1) {
            this.waiting.insert(ask, is_rate);
        } else {
            self.count(edge, is_rate, false);
        }
    }

    fn count(&mut self, edge: usize, is_rate: bool, passed: bool) {
        let tally = &mut self.edges[edge].tally;
        match (is_rate, passed) {
            (true, true) => {
                tally.passed += 1;
                tally.first = tally.first.or(Some(self.now));
            }
            (true, false) => tally.refused += 1,
            (false, true) => tally.entered += 1,
            (false, false) => tally.turned_away += 1,
        }
    }

    pub(crate) fn take_down(&mut self, edge: usize, from: (NodeId, Boot), message: &Down) {
        let this = &mut self.edges[edge];
        let now = this.clock.read(self.now);
        match message {
            Down::Standing(standing) => this.sharer.handle_standing(now, from, standing),
            Down::Shares(shares) => {
                this.messages += 1;
                this.sharer.handle_shares(now, from, shares);
            }
            Down::Routes(index, route) => {
                debug_assert_eq!(route.slot, slot());
                this.sharer.handle_routes(now, *index, &[*route]);
            }
        }
        self.forward(edge);
    }

    /// Carries out what an edge's sharer wants.
    fn forward(&mut self, edge: usize) {
        loop {
            let this = &mut self.edges[edge];
            let now = this.clock.read(self.now);
            let Some(output) = this.sharer.poll(now) else {
                return;
            };
            match output {
                SharerOutput::Demand { to, demand } => {
                    this.messages += 1;
                    let node = usize::try_from(to.0).unwrap() - 1;
                    self.send_up(edge, node, &Up::Demand(demand));
                }
                SharerOutput::Asked { ask, end } => {
                    let (boot, life) = (this.boot, this.life);
                    if end == AskEnd::Passes && self.troubled() && ask.0.is_multiple_of(3) {
                        self.edges[edge].waiting.remove(&ask);
                        // From at once to more than a second later.
                        let at = self.now + (ask.0 % 7).pow(4) * MS;
                        self.schedule(at, Event::Edge(edge, life, EdgeWake::Unused(ask)));
                        continue;
                    }
                    if end == AskEnd::Passes {
                        self.observer.follow(self.now, (boot, ask));
                    }
                    let Some(is_rate) = self.edges[edge].waiting.remove(&ask) else {
                        continue;
                    };
                    match end {
                        AskEnd::Passes => {
                            self.edges[edge].tally.asked += 1;
                            self.count(edge, is_rate, true);
                        }
                        AskEnd::LookAgain => self.check(edge, is_rate, false),
                        AskEnd::Refused(_) | AskEnd::Unanswered => self.count(edge, is_rate, false),
                    }
                }
                SharerOutput::Fenced => panic!("nobody else starts edge {edge}"),
            }
        }
    }
}

/// True time between two checks of an edge that makes so many an hour.
fn spacing(per_hour: u64) -> Time {
    3600 * SECOND / per_hour.max(1)
}
