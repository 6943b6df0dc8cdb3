//! [`Issuing`] drives the core's [`Issuer`] and [`Divider`], which make all decisions about units.
//!
//! It passes on the messages of edges, the replies to positions, the replica's progress and the time,
//! and turns the results into outputs. Any of those may be lost, because the issuer repeats its
//! positions and edges repeat their requests.

mod census;
pub mod handover;
mod proposals;

use crate::output::{Outbox, Output, Retry, Stream};
use crate::raft::ProposeError;
use crate::view::View;
use census::Censuses;
use handover::{GivenUp, Handover};
use proposals::{Buckets, Positions};
use std::collections::BTreeSet;
use tollgate_core::base::ids::{Boot, NodeId, Slot};
use tollgate_core::base::tagged::Tagged;
use tollgate_core::base::time::Mono;
use tollgate_core::ledger::{EdgeBoot, Ledger};
use tollgate_core::model::account::AccountId;
use tollgate_core::protocol::command::{Attendance, Command, Position, Reply};
use tollgate_core::protocol::estimates::EstimateAsks;
use tollgate_core::protocol::message::{Held, Lease, NoRoom, NodeMessage};
use tollgate_core::protocol::version::EDGE_PROTOCOL_5;
use tollgate_core::quota::issuer::{Issuer, IssuerOutput};
use tollgate_core::shares::divider::Divider;

/// The shortest time between two rounds of upkeep.
const UPKEEP_MS: u64 = 50;
/// The longest that upkeep is put off because the last round took long.
const REST_MS_MAX: u64 = 250;
/// How long a shutdown waits for the ledger to take the pools back, for every 10,000 accounts.
const DRAIN_MS: u64 = 1000;
/// How long a shutdown waits for the buckets of quiet subjects to be handed over, for every million.
const MILLION_BUCKETS_MS: u64 = 10_000;

/// The issuer and the divider of one boot of a node.
pub(crate) struct Issuing {
    pub(crate) issuer: Issuer,
    pub(crate) divider: Divider,
    positions: Positions,
    buckets: Buckets,
    censuses: Censuses,
    pub(crate) handover: Handover,
    /// True if the node is shutting down, so that all slots must be released.
    pub(crate) is_leaving: bool,
    /// True if slots were being released in the last call of [`Self::pump`].
    gives_up: bool,
    /// When the round of upkeep began that [`Self::pump`] has yet to time.
    upkeep_began: Option<Mono>,
    rested_at: Mono,
}

impl Issuing {
    pub(crate) fn new(now: Mono, node: NodeId, boot: Boot) -> Self {
        let mut issuer = Issuer::new(node, boot);
        issuer.handle_listening(now);
        Self {
            issuer,
            divider: Divider::new(node, boot),
            positions: Positions::default(),
            buckets: Buckets::default(),
            censuses: Censuses::default(),
            handover: Handover::default(),
            is_leaving: false,
            gives_up: false,
            upkeep_began: None,
            rested_at: now,
        }
    }

    pub(crate) fn handle_lease(
        &mut self,
        now: Mono,
        ledger: &Ledger,
        lease: &Lease,
        outbox: &mut Outbox,
    ) {
        outbox.counts.leases += 1;
        let overstated = self.issuer.counts().overstated;
        if let Some(answer) = self.issuer.handle_lease(now, ledger, lease) {
            outbox.send_to_boot(lease.boot, Stream::Lease, NodeMessage::Lease(answer));
        }
        if self.issuer.counts().overstated > overstated {
            tracing::warn!(
                boot = %lease.boot,
                "an edge returned more units than it can have held; the excess is ignored"
            );
        }
    }

    pub(crate) fn handle_held(&mut self, now: Mono, ledger: &Ledger, held: &Held) {
        if !self.censuses.take(held) {
            self.issuer.handle_held(now, ledger, held);
        }
    }

    /// Tells an edge what is left of some limits, after the shares that this accounts for.
    pub(crate) fn handle_estimates(
        &mut self,
        now: Mono,
        view: &View<'_>,
        asks: &EstimateAsks,
        outbox: &mut Outbox,
    ) {
        self.send_shares(outbox);
        if let Some(answer) = view.divide(|view| self.divider.handle_estimates(now, view, asks)) {
            outbox.send_to_boot(
                asks.boot,
                Stream::Lease,
                NodeMessage::Estimates(Tagged(answer)),
            );
        }
    }

    pub(crate) fn handle_applied(&mut self, now: Mono, view: &View<'_>) {
        self.issuer.handle_applied(now, view.ledger);
        view.divide(|view| self.divider.handle_applied(now, view));
    }

    /// Handles the end of a proposal that the issuer or the divider would repeat.
    pub(crate) fn handle_reply(
        &mut self,
        now: Mono,
        ledger: &Ledger,
        (position, reply): (Option<&Position>, Result<Reply, ProposeError>),
        outbox: &mut Outbox,
    ) {
        self.positions.end(position, outbox);
        match reply {
            Ok(Reply::Position(reply)) => self.issuer.handle_position(now, ledger, &reply),
            // The issuer sees the effect of these commands in the replica.
            Ok(Reply::Tick(_) | Reply::Noted) => {}
            Ok(other) => tracing::error!(?other, "unexpected reply from the ledger to a position"),
            Err(error) => {
                outbox.counts.positions_unknown += u64::from(position.is_some());
                tracing::debug!(%error, "a proposal got no reply");
            }
        }
    }

    pub(crate) fn hand_over(&mut self, buckets: Command, outbox: &mut Outbox) {
        self.buckets.push(buckets, outbox);
    }

    pub(crate) fn handle_handed_over(
        &mut self,
        retry: Retry,
        is_accepted: bool,
        outbox: &mut Outbox,
    ) {
        self.buckets.end(retry, is_accepted, outbox);
    }

    fn upkeep_at(&self, ledger: &Ledger) -> Mono {
        let due = self.issuer.next_upkeep(ledger).into_iter();
        due.fold(self.divider.next_upkeep(), Mono::min)
            .max(self.rested_at)
    }

    pub(crate) fn poll_timeout(&self, ledger: &Ledger) -> Mono {
        (self.divider.next_due().into_iter()).fold(self.upkeep_at(ledger), Mono::min)
    }

    pub(crate) fn handle_timeout(&mut self, now: Mono, view: &View<'_>) {
        if now >= self.upkeep_at(view.ledger) {
            self.issuer.handle_timeout(now, view.ledger);
            self.upkeep_began = Some(now);
        }
        view.divide(|view| self.divider.handle_timeout(now, view));
    }

    /// Starts a census and returns its number, unless too many are running.
    pub(crate) fn begin_census(
        &mut self,
        ledger: &Ledger,
        account: AccountId,
        outbox: &mut Outbox,
    ) -> Option<u64> {
        // A killed edge stays connected for some seconds. Once it is fenced it can spend nothing, so
        // the census does not wait for it.
        let lives = |boot: &Boot| {
            ledger.edge_boot(*boot) != EdgeBoot::Fenced && self.issuer.may_ask(*boot, &account)
        };
        let edges: BTreeSet<Boot> = outbox.boots().filter(lives).collect();
        let route = ledger.route(account.slot());
        let recall = self.censuses.begin(route, account, edges.clone())?;
        for boot in edges {
            outbox.send_to_boot(boot, Stream::Control, NodeMessage::Recall(recall.clone()));
        }
        Some(recall.number)
    }

    pub(crate) fn cancel_census(&mut self, number: u64) {
        self.censuses.cancel(number);
    }

    /// Returns all pools to the ledger, and says how long that may take. Units that are not back by
    /// then stay outstanding, so they are stranded but never issued twice.
    pub(crate) fn stop(&mut self, now: Mono, ledger: &Ledger) -> u64 {
        self.issuer.release(now, ledger, Slot::all());
        self.issuer.repeat_returns();
        self.positions.stop();
        let times = (self.issuer.accounts().count() / 10_000).min(14) as u64;
        let millions = self.buckets.subjects.div_ceil(1_000_000).min(2) as u64;
        DRAIN_MS * (1 + times) + MILLION_BUCKETS_MS * millions
    }

    /// True if every proposal has ended.
    pub(crate) fn is_idle(&self) -> bool {
        self.positions.is_idle() && self.buckets.is_idle()
    }

    /// Turns what the inputs have made possible into outputs.
    pub(crate) fn pump(&mut self, now: Mono, view: &View<'_>, outbox: &mut Outbox) {
        if let Some(began) = self.upkeep_began.take() {
            // On an overloaded machine, upkeep takes at most a fifth of the time.
            self.rested_at = began.plus_ms((5 * now.since_ms(began)).clamp(UPKEEP_MS, REST_MS_MAX));
        }
        self.give_up(now, view);
        while let Some(output) = self.issuer.poll() {
            match output {
                IssuerOutput::Answer(answer) => {
                    outbox.send_to_boot(answer.boot, Stream::Lease, NodeMessage::Lease(answer));
                }
                IssuerOutput::Recall { to, recall } => {
                    outbox.send_to_boot(to, Stream::Control, NodeMessage::Recall(recall));
                }
                IssuerOutput::Propose(position) => {
                    self.positions.propose(Command::Position(position), outbox);
                }
                IssuerOutput::Tick => self.positions.propose(Command::Tick, outbox),
            }
        }
        while let Some(command) = self.issuer.poll_command() {
            self.positions.propose(command, outbox);
        }
        while let Some(no_room) = self.issuer.poll_no_room() {
            outbox.counts.quotas_turned_away += no_room.accounts.len() as u64;
            send_no_room(no_room, outbox);
        }
        self.send_shares(outbox);
        while let Some(command) = self.divider.poll_command() {
            if let Command::Attendance(attendance) = &command {
                log_attendance(attendance);
                self.positions.propose(command, outbox);
            } else {
                self.buckets.push(command, outbox);
            }
        }
        while let Some((number, census)) = self.censuses.next_ended() {
            let holdings = (self.issuer).holdings(view.ledger, &census.account, &census.answers);
            outbox.push(Output::Counted(number, holdings));
        }
    }

    pub(crate) fn send_shares(&mut self, outbox: &mut Outbox) {
        while let Some(no_room) = self.divider.poll_no_room() {
            outbox.counts.rates_turned_away += no_room.accounts.len() as u64;
            send_no_room(no_room, outbox);
        }
        while let Some(shares) = self.divider.poll() {
            outbox.send_to_boot(shares.boot, Stream::Lease, NodeMessage::Shares(shares));
        }
        while let Some((boot, answers)) = self.divider.poll_bucket_answers() {
            // Only an edge of protocol 5 uses the buckets that these are about.
            outbox.send_to_boot(boot, Stream::Lease, NodeMessage::Buckets(Tagged(answers)));
        }
    }

    /// Continues to release slots. If the node is leaving, it releases all of them.
    fn give_up(&mut self, now: Mono, view: &View<'_>) {
        let gives_up = self.is_leaving || self.issuer.is_releasing();
        // Run once more after giving up ends, so that released slots are no longer offered to other
        // nodes.
        if !std::mem::replace(&mut self.gives_up, gives_up) && !gives_up {
            return;
        }
        if self.is_leaving {
            if let Some(slot) = self.issuer.wind_down(now) {
                self.handover.winding = Some(slot);
                return;
            }
            self.issuer.release(now, view.ledger, Slot::all());
        }
        // The node may stop once it owns no slot, so the slots' buckets must be proposed by then.
        view.divide(|view| self.divider.handle_applied(now, view));
        let owned = self.issuer.owned_slots(view.ledger);
        let released = Vec::from_iter(self.issuer.released());
        let leaves = self.is_leaving && released.len() == owned;
        self.handover.given_up = GivenUp { released, leaves };
        self.handover.has_left = self.is_leaving && owned == 0 && !self.issuer.brings_back(now);
    }
}

fn send_no_room(no_room: NoRoom, outbox: &mut Outbox) {
    if let Some((connection, EDGE_PROTOCOL_5..)) = outbox.connection_of(no_room.boot) {
        outbox.push(Output::Send(
            connection,
            Stream::Lease,
            NodeMessage::NoRoom(Tagged(no_room)),
        ));
    }
}

fn log_attendance(Attendance { silent, back, .. }: &Attendance) {
    if !silent.is_empty() {
        tracing::warn!(
            boots = ?silent,
            "some edges are not responding; slot takeovers will soon stop waiting for them"
        );
    }
    if !back.is_empty() {
        tracing::info!(boots = ?back, "edges that were absent are responding again");
    }
}
