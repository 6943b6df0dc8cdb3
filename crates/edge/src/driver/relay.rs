//! [`Relay`]: passes calls on to the edge that holds their reservation, and carries out the calls that
//! other edges pass to this one.
//!
//! A call may arrive several times. A reservation ends only once and remembers the keys of its
//! extensions, so no repeat has an effect. The recent answers are kept as well, so that a repeat is
//! answered like the first call.

use super::calls::{Calls, ClusterCall, ForAnyNode, Question};
use super::leases::Leases;
use super::links::Links;
use super::rates::Rates;
use super::{DriverReply, Output};
use crate::cache::PrincipalCache;
use crate::cache::reservations::ReservationId;
use crate::cache::settling::{COVER_ROUNDS_MAX, PendingAction};
use futures_channel::oneshot;
use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use tollgate_core::base::ids::{NodeId, SessionId};
use tollgate_core::base::recent::RecentMap;
use tollgate_core::base::tagged::Tagged;
use tollgate_core::base::time::Mono;
use tollgate_core::protocol::inquiry::NODE;
use tollgate_core::protocol::message::EdgeMessage;
use tollgate_core::protocol::relay::{RelayAnswer, RelayBody, Relayed};
use tollgate_core::protocol::version::EDGE_PROTOCOL_4;

/// The most calls of other edges that wait for units. Further ones are dropped, and come again.
const SERVING_MAX: usize = 1024;
/// An answer is kept for at least this many later ones.
const ANSWERS_KEPT: usize = 32_768;

/// The session of the asking edge, and its number for the call.
type CallId = (SessionId, u64);

impl Question for Relayed {
    type Answer = RelayAnswer;
    const REPEAT_MS: u64 = 250;

    fn number(&self) -> u64 {
        self.call
    }
}

impl ForAnyNode for Relayed {
    fn message(&self, waited_ms: u64) -> EdgeMessage {
        let mut message = self.clone();
        if let RelayBody::Ticket(report) = &mut message.body {
            report.waited_ms = waited_ms;
        }
        EdgeMessage::Relay(Tagged(message))
    }
}

/// Sends an answer to the node that its question came from.
pub(super) fn send(links: &mut Links, via: NodeId, answer: Relayed) {
    links.send(via, EdgeMessage::Relay(Tagged(answer)));
}

/// A call of another edge whose reservation may still need units.
struct Serving {
    action: PendingAction,
    /// The node through which the call came last.
    via: NodeId,
    until: Mono,
    rounds: usize,
    /// The reply to the last request for units.
    woken: Option<oneshot::Receiver<DriverReply>>,
}

impl Serving {
    /// Asks for the units that are missing. Returns `false` once there is nothing left to wait for.
    fn lease(
        &mut self,
        now: Mono,
        cache: &PrincipalCache,
        leases: &mut Leases,
        links: &Links,
    ) -> bool {
        match self.woken.as_mut().map(oneshot::Receiver::try_recv) {
            _ if now >= self.until => return false,
            Some(Ok(None)) => return true,
            None | Some(Ok(Some(DriverReply::LookAgain))) => {}
            Some(_) => return false,
        }
        let (action, principal) = (&self.action, &self.action.priced.principal);
        let wants = cache.units_to_lease(now, action.id, principal, &action.needed);
        let is_hopeless =
            self.rounds >= COVER_ROUNDS_MAX || cache.is_silent(principal.caller.slot());
        if wants.is_empty() || is_hopeless {
            return false;
        }
        let (wake, woken) = oneshot::channel();
        leases.want(now, wants, Some(wake), links);
        (self.woken, self.rounds) = (Some(woken), self.rounds + 1);
        true
    }
}

/// Both ends of the calls between edges.
pub(super) struct Relay {
    cache: Arc<PrincipalCache>,
    /// How long a call waits for units.
    wait_ms: u64,
    asked: Calls<Relayed>,
    serving: BTreeMap<CallId, Serving>,
    answers: RecentMap<CallId, RelayAnswer>,
    outputs: VecDeque<Output>,
}

impl Relay {
    pub(super) fn new(cache: Arc<PrincipalCache>, wait_ms: u64) -> Self {
        Self {
            cache,
            wait_ms,
            asked: Calls::new(),
            serving: BTreeMap::new(),
            answers: RecentMap::new(ANSWERS_KEPT),
            outputs: VecDeque::new(),
        }
    }

    /// Begins a call to another edge. With nodes of an earlier release, every edge knows only its
    /// own reservations.
    pub(super) fn ask(&mut self, now: Mono, call: ClusterCall<Relayed>, links: &Links) {
        if links.speaking(EDGE_PROTOCOL_4).is_empty() && !links.connected().is_empty() {
            self.asked.answer_at_once(call, RelayAnswer::Unknown);
        } else {
            self.asked.add(now, call);
        }
    }

    /// Handles a message that another edge has sent through the node `via`.
    pub(super) fn handle_message(
        &mut self,
        now: Mono,
        via: NodeId,
        message: Relayed,
        links: &mut Links,
    ) {
        let id = (message.peer, message.call);
        if let Some(serving) = self.serving.get_mut(&id) {
            serving.via = via;
            return;
        }
        let answer = match (message.body, self.answers.get(&id)) {
            (RelayBody::Answer(answer), _) => return self.asked.handle_answer(id.1, answer),
            (RelayBody::Inquiry(inquiry), _) => {
                // Only a node may ask, and not another edge.
                if let (NODE, Some(handler)) = (id.0, self.cache.inquiry_handler.load_full()) {
                    let deliver = Box::new(move || handler(via, id.1, inquiry));
                    self.outputs.push_back(Output::Deliver(deliver));
                }
                return;
            }
            (RelayBody::Finding(_), _) => return,
            (_, Some(answer)) => answer.clone(),
            (RelayBody::Ticket(report), None) => match self.cache.ticket_handler.load_full() {
                Some(handler) => {
                    let deliver = Box::new(move || handler(&report));
                    self.outputs.push_back(Output::Deliver(deliver));
                    RelayAnswer::Delivered
                }
                None => RelayAnswer::Unknown,
            },
            (RelayBody::Reservation { number, action }, None) => {
                let session = self.cache.reservations.session();
                let Some(session) = session.filter(|_| self.serving.len() < SERVING_MAX) else {
                    return;
                };
                let reservation = ReservationId::from_parts(session, number);
                match self.cache.begin_action(reservation, action) {
                    Ok(action) => {
                        let serving = Serving {
                            action,
                            via,
                            until: now.plus_ms(self.wait_ms),
                            rounds: 0,
                            woken: None,
                        };
                        self.serving.insert(id, serving);
                        return;
                    }
                    Err(answer) => answer,
                }
            }
        };
        self.answer(id, via, answer, links);
    }

    fn answer(&mut self, id: CallId, via: NodeId, answer: RelayAnswer, links: &mut Links) {
        self.answers.get_or_insert_with(id, || answer.clone());
        let ((peer, call), body) = (id, RelayBody::Answer(answer));
        send(links, via, Relayed { peer, call, body });
    }

    /// Sends this edge's calls, and ends those of others that have their units. No call waits for
    /// units unless the edge `is_running`, with an open session and no shutdown under way.
    pub(super) fn pump(
        &mut self,
        now: Mono,
        is_running: bool,
        (leases, rates): (&mut Leases, &mut Rates),
        links: &mut Links,
    ) {
        self.asked.pump(now, is_running, links);
        for (id, mut serving) in std::mem::take(&mut self.serving) {
            if is_running && serving.lease(now, &self.cache, leases, links) {
                self.serving.insert(id, serving);
                continue;
            }
            let (answer, awaited) = self.cache.end_action(now, &serving.action);
            for account in &awaited {
                rates.handle_released(account);
            }
            self.answer(id, serving.via, answer, links);
        }
    }

    /// True while a call of another edge waits for units.
    pub(super) fn is_waiting(&self) -> bool {
        !self.serving.is_empty()
    }

    /// When one of this edge's calls must be repeated.
    pub(super) fn due_at(&self) -> Mono {
        self.asked.due_at()
    }

    pub(super) fn poll_output(&mut self) -> Option<Output> {
        (self.asked.poll_output()).or_else(|| self.outputs.pop_front())
    }
}
