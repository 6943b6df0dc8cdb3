//! The Lease stream. It passes lookups, lease requests and replies to recalls to the issuer, in the
//! order of their arrival. It also carries seats, direct reports and calls between edges.
//!
//! A request that this node cannot serve gets no answer, and the edge repeats it at another node.

use super::connection::{BoundSession, Connection, boot_of, name};
use super::{Context, callers};
use crate::output::{Awaiting, EdgeRequest, Output, Stream, Violation};
use crate::raft::ProposeError;
use std::collections::VecDeque;
use tollgate_core::base::ids::{SLOTS, SessionId};
use tollgate_core::base::tagged::Tagged;
use tollgate_core::ledger::billing::direct::DirectStep;
use tollgate_core::model::identity::Lookup;
use tollgate_core::model::share::SHARE_LINES_MAX;
use tollgate_core::protocol::buckets::BUCKET_CALLS_MAX;
use tollgate_core::protocol::command::{Command, ManyNetworks, Reply};
use tollgate_core::protocol::direct_report::{DIRECT_REPORT_BYTES_MAX, DirectReport};
use tollgate_core::protocol::message::{
    EdgeMessage, LEASE_LINES_MAX, NodeMessage, Resolve, ResolveAnswer, ResolveOutcome, SlotDemand,
    SlotLease,
};
use tollgate_core::protocol::relay::{RELAYED_BYTES_MAX, RelayBody, Relayed};
use tollgate_core::protocol::seats::{SEAT_ASKS_MAX, SeatAsk, SeatAsks};
use tollgate_core::protocol::version::{
    EDGE_PROTOCOL_2, EDGE_PROTOCOL_4, EDGE_PROTOCOL_5, EDGE_PROTOCOL_FIRST,
};
use tollgate_core::quota::issuer::ResolveLease;

/// The maximum number of lines in one message, where each slot's part counts as one more. The
/// issuer holds the replica's lock for a whole message. A part without lines takes 3 bytes on the
/// wire but many times that in memory.
const MESSAGE_LINES_MAX: usize = 2 * LEASE_LINES_MAX;

// A `Lease` names a slot only with at least one line, but a `Demand` may name a slot without any.
const _: () = assert!(SLOTS as usize + SHARE_LINES_MAX <= MESSAGE_LINES_MAX);

/// A message without lines counts as one line for so many bytes.
const LINE_BYTES: usize = 200;
/// The most claims and renewals of seats of one edge that wait to be proposed.
const CLAIMS_MAX: usize = 32 * SEAT_ASKS_MAX;
/// The most keys with many networks of one edge that wait to be proposed.
const KEYS_MAX: usize = 256;
/// The most direct reports of one edge that wait for the ledger.
const DIRECT_REPORTS_MAX: usize = 1024;

/// What one edge has asked of the ledger on this stream. Seats and keys are proposed one command at a time.
#[derive(Default)]
pub(super) struct LeaseQueues {
    claims: Vec<SeatAsk>,
    is_claiming: bool,
    /// The first of these is in flight.
    keys: VecDeque<ManyNetworks>,
    direct_reports: usize,
}

/// Checks a message as it arrives, and returns its number of lines.
pub(super) fn admit(message: &EdgeMessage) -> Result<usize, Violation> {
    let leased = |part: &SlotLease| 1 + part.lines.len();
    let demanded = |part: &SlotDemand| {
        let shown = part.rejoin.as_ref().map_or(0, |rejoin| rejoin.held.len());
        1 + part.lines.len() + part.asks.len() + part.unused.len() + shown
    };
    let at_most = |found: usize, unit: &str, most: usize| match found <= most {
        true => Ok(found),
        false => Err(Violation::Protocol(format!(
            "{} of {found} {unit}: expected {most} at most",
            name(message)
        ))),
    };
    let lines = |found| at_most(found, "lines, with one for each slot", MESSAGE_LINES_MAX);
    Ok(1 + match message {
        EdgeMessage::Resolve(_) | EdgeMessage::Held(_) | EdgeMessage::ManyNetworks(_) => 0,
        EdgeMessage::Lease(lease) => lines(lease.slots.iter().map(leased).sum())?,
        EdgeMessage::Demand(demand) => lines(demand.slots.iter().map(demanded).sum())?,
        EdgeMessage::Estimates(estimates) => lines(estimates.asks.len())?,
        EdgeMessage::Buckets(calls) => at_most(calls.calls.len(), "calls", BUCKET_CALLS_MAX)?,
        EdgeMessage::Seats(seats) => at_most(seats.asks.len(), "questions", SEAT_ASKS_MAX)?,
        EdgeMessage::Relay(call) => {
            at_most(call.size_bytes(), "bytes", RELAYED_BYTES_MAX)? / LINE_BYTES
        }
        EdgeMessage::DirectReport(report) => {
            at_most(report.size_bytes(), "bytes", DIRECT_REPORT_BYTES_MAX)? / LINE_BYTES
        }
        _ => {
            return Err(Violation::Protocol(format!(
                "{} on the Lease stream: expected Resolve, Lease, Held or Demand",
                name(message)
            )));
        }
    })
}

impl Connection {
    pub(super) fn handle_lease(
        &mut self,
        cx: &mut Context<'_>,
        bound: BoundSession,
        message: EdgeMessage,
    ) -> Result<(), Violation> {
        let needs = match message {
            EdgeMessage::Seats(_) | EdgeMessage::ManyNetworks(_) => EDGE_PROTOCOL_2,
            EdgeMessage::Relay(_) | EdgeMessage::DirectReport(_) => EDGE_PROTOCOL_4,
            EdgeMessage::Buckets(_) => EDGE_PROTOCOL_5,
            _ => EDGE_PROTOCOL_FIRST,
        };
        if self.protocol() < needs {
            return Err(Violation::Protocol(format!(
                "{} on a connection of protocol {}: it needs protocol {needs}",
                name(&message),
                self.protocol()
            )));
        }
        let (now, view) = (cx.now, cx.view);
        match message {
            // A message of an earlier boot needs no reply.
            _ if boot_of(&message).is_some_and(|boot| boot < bound.boot) => {}
            EdgeMessage::Resolve(resolve) => self.resolve(cx, &resolve),
            EdgeMessage::Lease(lease) => {
                cx.issuing.handle_lease(now, view.ledger, &lease, cx.outbox);
            }
            EdgeMessage::Held(held) => cx.issuing.handle_held(now, view.ledger, &held),
            EdgeMessage::Demand(demand) => {
                view.divide(|view| cx.issuing.divider.handle_demand(now, view, &demand));
            }
            EdgeMessage::Estimates(asks) => {
                cx.issuing.handle_estimates(now, view, &asks, cx.outbox);
            }
            EdgeMessage::Buckets(calls) => {
                view.divide(|view| cx.issuing.divider.handle_bucket_calls(now, view, &calls));
            }
            EdgeMessage::Seats(seats) => self.take_seats(cx, seats.0.asks),
            EdgeMessage::ManyNetworks(report) => self.take_many_networks(cx, report.0),
            EdgeMessage::Relay(call) => relay(cx, bound.session, call.0),
            EdgeMessage::DirectReport(report) => {
                self.take_direct_report(cx, bound.session, &report);
            }
            _ => unreachable!("the message was checked when it arrived"),
        }
        Ok(())
    }

    /// Answers a lookup, with the caller's first units, shares and estimates.
    fn resolve(&self, cx: &mut Context<'_>, resolve: &Resolve) {
        let (now, view, secrets) = (cx.now, cx.view, &*cx.settings.secrets);
        let catalog = view.ledger.catalog();
        cx.outbox.counts.resolves += 1;
        let (outcome, accounts) = match view.confirmed_time(now) {
            Some(time) => {
                let lookup = Lookup::from_fields(&resolve.key, resolve.secret_sha256);
                let key = (&lookup, &secrets.mac(&resolve.secret_sha256), secrets);
                callers::resolve(
                    catalog,
                    key,
                    time,
                    self.protocol(),
                    &mut cx.outbox.counts.withheld,
                )
            }
            None => (ResolveOutcome::Unconfirmed, Vec::new()),
        };
        let request = ResolveLease {
            boot: resolve.boot,
            lease_no: resolve.lease_no,
            want: resolve.want,
            need: resolve.need,
            accounts: &accounts,
        };
        let answer = ResolveAnswer {
            nonce: resolve.nonce,
            revision: catalog.revision(),
            outcome,
            lease: cx.issuing.issuer.handle_resolve(now, view.ledger, &request),
        };
        let mut first = None;
        if self.protocol() >= EDGE_PROTOCOL_4 {
            first = view.divide(|view| cx.issuing.divider.handle_resolve(now, view, &request));
            cx.issuing.send_shares(cx.outbox);
        }
        let answer = match first {
            Some(first) => NodeMessage::ResolveWithShares(answer, Box::new(first)),
            None => NodeMessage::Resolve(answer),
        };
        self.send(cx, Stream::Lease, answer);
    }

    /// Answers every question that would change nothing from the replica, so that repeats and refusals
    /// never reach the log, and queues the others.
    fn take_seats(&mut self, cx: &mut Context<'_>, asks: Vec<SeatAsk>) {
        let claims = self.answer_seats(cx, asks);
        let room = CLAIMS_MAX - self.queues.claims.len();
        cx.outbox.counts.unavailable += u64::from(claims.len() > room);
        self.queues.claims.extend(claims.into_iter().take(room));
        self.propose_seats(cx);
    }

    /// Sends the answers that the replica has, and returns the questions that need the log. A replica
    /// that is not confirmed as current handles none of them.
    fn answer_seats(&self, cx: &mut Context<'_>, asks: Vec<SeatAsk>) -> Vec<SeatAsk> {
        let Some(time) = cx.view.confirmed_time(cx.now) else {
            cx.outbox.counts.unavailable += 1;
            return Vec::new();
        };
        let (answers, claims) = cx.view.ledger.look_up_seats(asks, time);
        if !answers.answers.is_empty() {
            self.send(cx, Stream::Lease, NodeMessage::Seats(Tagged(answers)));
        }
        claims
    }

    fn propose_seats(&mut self, cx: &mut Context<'_>) {
        while !self.queues.is_claiming && !self.queues.claims.is_empty() {
            let count = self.queues.claims.len().min(SEAT_ASKS_MAX);
            let queued = self.queues.claims.drain(..count).collect();
            // The last seat may have been taken while these were waiting.
            let asks = self.answer_seats(cx, queued);
            self.queues.is_claiming = !asks.is_empty();
            if self.queues.is_claiming {
                // Only a plan with seats leads here, and such a plan implies cluster version 2.
                let command = Command::Seats(Tagged(SeatAsks { asks }));
                (cx.outbox).propose(command, Awaiting::Edge(self.id, EdgeRequest::Seats));
            }
        }
    }

    pub(super) fn end_seats(&mut self, cx: &mut Context<'_>, reply: Result<Reply, ProposeError>) {
        match reply {
            Ok(Reply::Seats(answers)) if answers.answers.is_empty() => {}
            Ok(Reply::Seats(answers)) => self.send(cx, Stream::Lease, NodeMessage::Seats(answers)),
            other => note_failure(cx, other),
        }
        self.queues.is_claiming = false;
        self.propose_seats(cx);
    }

    /// Passes the report of a key that is used from many networks on to the ledger, if that has a use for
    /// it. There is no answer, because the edge repeats it as long as the key is used in that way.
    fn take_many_networks(&mut self, cx: &mut Context<'_>, report: ManyNetworks) {
        if self.queues.keys.len() < KEYS_MAX && cx.view.ledger.needs_many_networks(&report) {
            self.queues.keys.push_back(report);
            if self.queues.keys.len() == 1 {
                self.propose_many_networks(cx);
            }
        }
    }

    fn propose_many_networks(&self, cx: &mut Context<'_>) {
        if let Some(report) = self.queues.keys.front() {
            let command = Command::ManyNetworks(Tagged(report.clone()));
            (cx.outbox).propose(command, Awaiting::Edge(self.id, EdgeRequest::ManyNetworks));
        }
    }

    pub(super) fn end_many_networks(&mut self, cx: &mut Context<'_>) {
        self.queues.keys.pop_front();
        self.propose_many_networks(cx);
    }

    /// Checks the credential of a direct report, and answers it from the replica or proposes it. The
    /// ledger counts it once, however often it is repeated.
    fn take_direct_report(
        &mut self,
        cx: &mut Context<'_>,
        session: SessionId,
        report: &DirectReport,
    ) {
        let step = cx.view.confirmed_time(cx.now).and_then(|time| {
            let lookup = Lookup::from_fields(&report.key, report.secret_sha256);
            let secret = cx.settings.secrets.mac(&report.secret_sha256);
            // The edge has looked the credential up before, so a replica that does not know it is behind.
            let key = cx.view.ledger.catalog().proven_key(&lookup, &secret)?;
            cx.view.ledger.prepare_direct(session, report, &key, time)
        });
        match step {
            Some(DirectStep::Answer(answer)) => {
                self.send(
                    cx,
                    Stream::Lease,
                    NodeMessage::DirectReport(Box::new(Tagged(answer))),
                );
            }
            Some(DirectStep::Propose(posting))
                if self.queues.direct_reports < DIRECT_REPORTS_MAX =>
            {
                self.queues.direct_reports += 1;
                let command = Command::DirectReport(Box::new(Tagged(posting)));
                (cx.outbox).propose(command, Awaiting::Edge(self.id, EdgeRequest::DirectReport));
            }
            _ => cx.outbox.counts.unavailable += 1,
        }
    }

    pub(super) fn end_direct_report(
        &mut self,
        cx: &mut Context<'_>,
        reply: Result<Reply, ProposeError>,
    ) {
        self.queues.direct_reports -= 1;
        match reply {
            Ok(Reply::DirectReport(answer)) => {
                self.send(cx, Stream::Lease, NodeMessage::DirectReport(answer));
            }
            other => note_failure(cx, other),
        }
    }
}

fn note_failure(cx: &mut Context<'_>, reply: Result<Reply, ProposeError>) {
    cx.outbox.counts.unavailable += 1;
    match reply {
        Ok(other) => tracing::error!(?other, "unexpected reply from the ledger"),
        Err(error) => tracing::debug!(%error, "a request of an edge got no reply"),
    }
}

/// Passes a message on from one edge to another, so that a reservation can be settled at any edge. The
/// node keeps nothing, and drops a message whose recipient is not connected.
fn relay(cx: &mut Context<'_>, from: SessionId, message: Relayed) {
    if let RelayBody::Finding(finding) = message.body {
        return cx.outbox.push(Output::Finding(from, message.call, finding));
    }
    if let Some((_, boot, message)) = cx.view.ledger.route_relayed(from, message)
        && let Some((to, EDGE_PROTOCOL_4..)) = cx.outbox.connection_of(boot)
    {
        cx.outbox.push(Output::Send(
            to,
            Stream::Lease,
            NodeMessage::Relay(Tagged(message)),
        ));
    }
}
