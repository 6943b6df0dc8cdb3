//! [`Driver`]: the state machine that supplies an edge with callers and units, and reports its usage.
//!
//! It has the interface of the core. Inputs come through `handle_*`, and after them
//! [`Driver::poll_output`] is called until it returns `None`. The driver does no I/O and is told the
//! time, so the shell can run it on tokio and the simulator in virtual time.
//!
//! This file only passes inputs to the parts. Each part keeps its state to itself.
//!
//! | part | job |
//! |---|---|
//! | [`Links`] | Knows the nodes and the cluster, and queues messages. |
//! | [`Keepalives`] | Keeps in touch with the nodes, and detects silent issuers. |
//! | [`CatalogView`] | Tracks the catalog's revision, its routes and ledger time. |
//! | [`OwnSession`] | Opens and resumes the session. |
//! | [`Callers`] | Looks up credentials, and adds callers to the cache and removes them. |
//! | [`Leases`] | Leases the units of quotas. |
//! | [`Rates`] | Gets shares of rates and concurrency limits. |
//! | [`SeatClaims`] | Claims and renews seats. |
//! | [`EstimateQuestions`] | Asks what is left of limits. |
//! | [`Relay`] | Passes calls about reservations between edges. |
//! | [`Calls`] | Repeats direct reports until the ledger has them. |
//! | [`Buckets`] | Lets calls of the plain rate limiter wait at their issuer. |
//! | [`Passes`] | Collects usage from the cells and measures demand. |
//! | [`Reports`] | Journals usage and reports it. |
//! | [`GracefulClose`] | Orders the steps of a graceful shutdown. |

mod buckets;
mod callers;
mod calls;
mod catalog;
mod closing;
mod distance;
mod estimates;
mod interface;
pub(crate) mod journal;
mod keepalives;
mod leases;
mod links;
mod passes;
mod rates;
mod relay;
mod reports;
mod seats;
mod session;
#[cfg(test)]
pub(crate) mod testing;

pub(crate) use callers::Asker;
pub(crate) use calls::{ClusterCall, Question};
pub(crate) use interface::{ANSWERS_MS, DriverReply, DriverRequest, NodeAddresses, Output, Wake};
pub use interface::{Arrival, LinkEvent, LinkOutput};
pub(crate) use links::hello;
pub(crate) use seats::Seating;

use crate::api::settings::EdgeSettings;
use crate::api::status::{Left, Status, TrafficCounts};
use crate::cache::PrincipalCache;
use buckets::Buckets;
use callers::{Callers, Context};
use calls::Calls;
use catalog::CatalogView;
use closing::{ClosingStep, GracefulClose};
use distance::Distance;
use estimates::EstimateQuestions;
use journal::{JournalEntry, JournalError, Kept};
use keepalives::Keepalives;
use leases::Leases;
use links::Links;
use passes::{Passes, Sources};
use rates::Rates;
use relay::Relay;
use reports::{Reports, SessionLoss};
use seats::SeatClaims;
use session::{OwnSession, SessionNews};
use std::sync::Arc;
use std::time::Duration;
use tollgate_core::base::ids::{Boot, NodeId, Revision};
use tollgate_core::base::tagged::Tagged;
use tollgate_core::base::time::Mono;
use tollgate_core::protocol::direct_report::DirectReport;
use tollgate_core::protocol::message::NodeMessage;

/// How often the driver checks its timers while something is waiting, in ms.
const BUSY_TICK_MS: u64 = 10;

/// The news that the ledger knows a later boot of this edge's session.
struct Fenced;

fn ms(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}

/// The state machine of an edge.
pub(crate) struct Driver {
    cache: Arc<PrincipalCache>,
    links: Links,
    keepalives: Keepalives,
    distance: Distance,
    catalog: CatalogView,
    session: OwnSession,
    callers: Callers,
    leases: Leases,
    rates: Rates,
    seats: SeatClaims,
    estimates: EstimateQuestions,
    relay: Relay,
    direct_reports: Calls<DirectReport>,
    buckets: Buckets,
    passes: Passes,
    reports: Reports,
    closing: Option<GracefulClose>,
    timeout: Mono,
    /// When the timers are next checked, while something is waiting.
    busy_tick: Option<Mono>,
    /// True if an input has come since the parts were last asked for their output.
    has_input: bool,
    unpublished_status: Option<Box<Status>>,
    /// True if the last status said that the edge is ready.
    was_ready: bool,
    /// The counts of the parts that were replaced together with the cluster.
    former_traffic: TrafficCounts,
}

impl Driver {
    /// Creates a driver. `kept` is what the journal holds, if there is one, and `seed` is a random
    /// number from which the start numbers of sessions are derived.
    pub(crate) fn new(
        config: &EdgeSettings,
        cache: Arc<PrincipalCache>,
        kept: Option<Kept>,
        seed: u64,
    ) -> Self {
        Self {
            links: Links::new(config, kept.as_ref(), cache.clone()),
            keepalives: Keepalives::new(ms(config.keepalive), cache.clone()),
            distance: Distance::new(ms(config.cold_deadline)),
            catalog: CatalogView::new(cache.clone()),
            callers: Callers::new(cache.clone()),
            leases: Leases::new(cache.clone()),
            rates: Rates::default(),
            seats: SeatClaims::default(),
            estimates: EstimateQuestions::default(),
            relay: Relay::new(cache.clone(), ms(config.cold_deadline)),
            direct_reports: Calls::new(),
            buckets: Buckets::new(),
            passes: Passes::new(kept.is_some().then(|| ms(config.journal_interval))),
            reports: Reports::new(config, kept.is_some()),
            session: OwnSession::new(seed, kept, cache.clone()),
            closing: None,
            timeout: Mono(0),
            busy_tick: None,
            has_input: true,
            unpublished_status: None,
            was_ready: false,
            former_traffic: TrafficCounts::default(),
            cache,
        }
    }

    /// The cache that this driver fills, for the edge's handle.
    pub(crate) fn cache(&self) -> Arc<PrincipalCache> {
        self.cache.clone()
    }

    /// Returns the write of the start number before it is due, so that a shell can find out at once
    /// whether the journal is writable.
    pub(crate) fn poll_first_write(&mut self) -> Option<Output> {
        self.session.write_start(&mut self.reports);
        self.reports.poll_write()
    }

    /// Handles a request from a check or a handle.
    pub(crate) fn handle_request(&mut self, now: Mono, request: DriverRequest) {
        self.has_input = true;
        self.passes.note_change(now);
        match request {
            _ if self.closing.is_some() => {}
            DriverRequest::Want { wants, wake } => self.leases.want(now, wants, wake, &self.links),
            DriverRequest::Share {
                account,
                cost,
                wake,
            } => {
                if wake.is_some() {
                    self.estimates.want_for_check(&account, &self.rates);
                }
                self.rates.ask(now, &account, cost, wake);
            }
            DriverRequest::Released { account } => self.rates.handle_released(&account),
            DriverRequest::Unused { account, ask } => self.rates.handle_unused(&account, ask),
            DriverRequest::Resolve(asker) => {
                self.with_callers(now, |callers, cx| callers.resolve(cx, asker));
            }
            DriverRequest::Reactivate {
                hash,
                presented,
                wake,
            } => self.with_callers(now, |callers, cx| {
                callers.reactivate_for(cx, hash, &presented, wake);
            }),
            DriverRequest::Subject {
                hash,
                within,
                cost,
                wake,
            } => self.with_callers(now, |callers, cx| {
                callers.add_subject(cx, hash, within, cost, wake);
            }),
            DriverRequest::Visit {
                hash,
                within,
                slot,
                wake,
            } => {
                self.catalog.tell_ledger_time(now);
                self.with_callers(now, |callers, cx| {
                    callers.visit(cx, hash, within, &slot, wake);
                });
            }
            DriverRequest::VisitCounter {
                hash,
                counter,
                slot,
                wake,
            } => self.with_callers(now, |callers, cx| {
                callers.visit_counter(cx, hash, &counter, &slot, wake);
            }),
            DriverRequest::Window { hash, wake } => {
                self.catalog.tell_ledger_time(now);
                self.with_callers(now, |callers, cx| callers.roll_for(cx, hash, wake));
            }
            DriverRequest::Seat {
                seating,
                intent,
                wake,
            } => (self.seats).ask(&self.cache.seats, now, seating, intent, wake),
            DriverRequest::Estimates { caller, wake } => self.estimates.refresh(&caller, wake),
            DriverRequest::ManyNetworks(report) => {
                if self.session.boot().is_some() {
                    self.links.report_many_networks(&report);
                }
            }
            DriverRequest::Relay(call) => self.relay.ask(now, *call, &self.links),
            DriverRequest::Finding(node, finding) => relay::send(&mut self.links, node, *finding),
            DriverRequest::DirectReport(call) => self.direct_reports.add(now, *call),
            DriverRequest::Bucket(call) => self.buckets.add(now, *call, &self.rates),
            DriverRequest::Close { deadline, done } => {
                self.cache.set_open(false);
                self.callers.drop_held_lookups();
                self.closing = Some(GracefulClose::new(now.plus_ms(ms(deadline)), done));
            }
        }
    }

    /// Handles an event on a connection. `now` must have been read after the event happened.
    pub(crate) fn handle_event(&mut self, now: Mono, event: LinkEvent) {
        self.has_input = true;
        match event {
            LinkEvent::Up(arrival) => {
                let is_stopping = self.closing.is_some() || self.session.is_over();
                let node = arrival.node;
                if self.links.handle_arrival(now, arrival, is_stopping) {
                    self.greet(now, node);
                }
            }
            LinkEvent::Down(node, reason) => self.links.handle_down(node, reason),
            LinkEvent::Message(node, message) => {
                // Late messages from a node that is already down are ignored.
                if let Some(boot) = self.links.boot(node) {
                    self.handle_message(now, (node, boot), message);
                }
            }
        }
        self.follow_links(now);
    }

    /// Handles the end of a write to the journal.
    pub(crate) fn handle_written(&mut self, result: Result<(), JournalError>) {
        self.has_input = true;
        match result {
            Ok(()) => self.reports.handle_written(),
            Err(error) => self.session.fail(format!(
                "{error}. Usage can no longer be saved, so all checks are refused. The next \
                 start reports what was already written"
            )),
        }
    }

    /// Counts a message that was dropped because the queue of its connection was full.
    pub(crate) fn handle_dropped(&mut self) {
        self.former_traffic.dropped += 1;
    }

    /// Does the periodic work, if the time of [`Driver::poll_timeout`] has come.
    pub(crate) fn handle_timeout(&mut self, now: Mono) {
        if now < self.poll_timeout() {
            return;
        }
        self.busy_tick = None;
        (self.timeout, self.has_input) = (Mono(u64::MAX), true);
        self.catalog.tell_ledger_time(now);
        self.with_callers(now, Callers::roll_due);
        self.leases.repeat_wants(now, &self.links);
        if now >= self.passes.due_at() {
            self.make_pass(now);
        }
        if let Some(boot) = self.session.boot().filter(|_| self.keepalives.is_due(now)) {
            self.keep_alive(now, boot);
        }
    }

    /// Returns the next thing to do. `now` should be read after the inputs were handled, because the
    /// driver measures with it how long they took.
    pub(crate) fn poll_output(&mut self, now: Mono) -> Option<Output> {
        if std::mem::take(&mut self.has_input) {
            self.pump(now);
        }
        (self.links.poll().map(Output::Link))
            .or_else(|| self.leases.poll_reply())
            .or_else(|| self.callers.poll_reply())
            .or_else(|| self.rates.poll_reply())
            .or_else(|| self.seats.poll_reply())
            .or_else(|| self.estimates.poll_reply())
            .or_else(|| self.relay.poll_output())
            .or_else(|| self.direct_reports.poll_output())
            .or_else(|| self.buckets.poll_output())
            .or_else(|| self.reports.poll_write())
            .or_else(|| self.unpublished_status.take().map(Output::Status))
            .or_else(|| self.closing.as_mut()?.poll_stopped())
    }

    /// Returns an output about the connections that is ready, without asking the parts for more. Call
    /// this after each event if several are handled before [`Driver::poll_output`].
    pub(crate) fn poll_link_output(&mut self) -> Option<LinkOutput> {
        self.links.poll()
    }

    /// When [`Driver::handle_timeout`] is due. Call this after [`Driver::poll_output`] has returned
    /// `None`.
    pub(crate) fn poll_timeout(&self) -> Mono {
        self.busy_tick.into_iter().fold(self.timeout, Mono::min)
    }

    fn handle_message(&mut self, now: Mono, from: (NodeId, Boot), message: NodeMessage) {
        let node = from.0;
        let is_routine = matches!(
            message,
            NodeMessage::Keepalive { .. } | NodeMessage::Standing(_) | NodeMessage::Estimates(_)
        );
        if !is_routine {
            self.passes.note_change(now);
        }
        match message {
            NodeMessage::Lease(answer) => {
                (self.leases).handle_answer(now, from, &answer, (&self.links, &self.reports));
            }
            NodeMessage::Recall(recall) => {
                self.leases.handle_recall(now, from, &recall, &self.reports);
            }
            NodeMessage::Resolve(answer) => {
                self.hear(node, answer.revision);
                self.with_callers(now, |callers, cx| callers.handle_answer(cx, from, answer));
            }
            NodeMessage::ResolveWithShares(answer, first) => {
                self.handle_message(now, from, NodeMessage::Resolve(answer));
                self.rates.handle_first_shares(now, from, &first.shares);
                self.handle_message(now, from, NodeMessage::Estimates(Tagged(first.estimates)));
            }
            NodeMessage::Standing(standing) => {
                self.rates.handle_standing(now, from, &standing);
                self.distance
                    .note(now, &self.cache, self.rates.sharer().round_trip_ms());
            }
            NodeMessage::Shares(shares) => self.rates.handle_shares(now, from, &shares),
            NodeMessage::NoRoom(no_room) => {
                let is_current = self.session.boot() == Some(no_room.boot);
                for account in no_room.accounts.iter().filter(|_| is_current) {
                    self.leases.handle_no_room(now, account);
                    self.rates.handle_no_room(now, account);
                }
            }
            NodeMessage::Seats(answers) => {
                self.hear(node, answers.revision);
                let known = self.catalog.known();
                (self.seats).handle_answers(&self.cache.seats, now, &answers, known);
            }
            NodeMessage::Estimates(answer) => {
                if self.session.boot() == Some(answer.boot) {
                    // The estimates include the grants that arrived before them, so those count first.
                    self.pump_rates(now, answer.boot);
                    let cells = (&mut self.leases, &self.rates);
                    (self.estimates).handle_answer(now, node, &answer, cells, &self.reports);
                }
            }
            NodeMessage::Relay(message) => {
                (self.relay).handle_message(now, node, message.0, &mut self.links);
            }
            NodeMessage::DirectReport(answer) => {
                let Tagged(answer) = *answer;
                (self.direct_reports).handle_answer(answer.call, answer.outcome);
            }
            NodeMessage::Buckets(answers) => {
                // A refusal that arrived before this message must not be cached after it.
                if let Some(boot) = self.session.boot() {
                    self.pump_rates(now, boot);
                }
                self.buckets.handle_answers(&answers, &mut self.rates);
            }
            NodeMessage::Routes { index, routes } => {
                self.leases.handle_routes(now, &routes);
                self.rates.handle_routes(now, index, &routes);
                self.links.set_issuers(self.leases.issuers_of_slots());
                self.keepalives.tell_silence(&self.leases);
            }
            NodeMessage::Keepalive {
                sent_mark,
                received_mark,
                confirmed_age_ms,
                revision,
                time,
                ..
            } => {
                self.catalog.hear_time(now, time);
                self.hear(node, revision);
                (self.keepalives).handle_answer(node, confirmed_age_ms, &self.leases);
                let marks = [sent_mark, received_mark].map(Mono);
                (self.catalog).handle_confirmation(now, from, marks, confirmed_age_ms, revision);
            }
            NodeMessage::Push { revision } => self.hear(node, revision),
            NodeMessage::Changes {
                revision,
                customers,
            } => {
                if self.catalog.begin_refresh(revision) {
                    self.leases.handle_revision(self.catalog.known());
                    self.callers.refresh(customers.as_deref());
                    self.seats.refresh(&self.cache.seats, customers.as_deref());
                }
            }
            NodeMessage::ApiRoutes(part) => {
                self.hear(node, part.revision);
                self.catalog.handle_api_routes(node, part.0);
            }
            NodeMessage::Credentials(accepted) => self.cache.set_accepted(accepted.0),
            NodeMessage::Cluster(info) => self.links.handle_cluster_info(now, info.0),
            NodeMessage::Session(reply) => {
                let incarnation = self.links.incarnation();
                match (self.session).handle_reply(now, &reply, incarnation, &mut self.reports) {
                    Some(SessionNews::Opened(boot)) => self.begin_boot(now, boot),
                    // The next handshake finds out which cluster this is.
                    Some(SessionNews::OtherIncarnation) => {
                        (self.links).disconnect_all("the cluster has a new incarnation");
                    }
                    None => {}
                }
            }
            NodeMessage::Report(answer) => {
                let lost = self.reports.handle_answer(&answer);
                self.handle_lost(lost);
            }
            NodeMessage::Closed(answer) => {
                let closing = self.closing.as_mut();
                let lost = closing.and_then(|it| it.handle_answer(&answer, &mut self.reports));
                self.handle_lost(lost);
            }
            NodeMessage::Unavailable(reason) => {
                tracing::debug!(%node, %reason, "a node cannot serve a request; trying another one");
                self.reports.handle_unable(now, node);
                self.session.handle_unable(now, node);
                self.catalog.handle_unable(now, node);
            }
            // The handshake has handled the first `Hello`.
            NodeMessage::Hello(_) => {}
        }
    }

    /// Lets the callers do something with the other parts that they need.
    fn with_callers<R>(
        &mut self,
        now: Mono,
        with: impl FnOnce(&mut Callers, &mut Context<'_>) -> R,
    ) -> R {
        let mut context = Context {
            now,
            leases: &mut self.leases,
            rates: &mut self.rates,
            links: &mut self.links,
            catalog: &self.catalog,
            reports: &self.reports,
        };
        with(&mut self.callers, &mut context)
    }

    /// Lets the passes read the cells.
    fn with_passes<R>(
        &mut self,
        now: Mono,
        with: impl FnOnce(&mut Passes, &mut Sources<'_>) -> R,
    ) -> R {
        let mut sources = Sources {
            now,
            date: self.catalog.date(now),
            cells_at: now,
            cluster_version: self.links.cluster_version(),
            cache: &self.cache,
            callers: &mut self.callers,
            leases: &mut self.leases,
            rates: &mut self.rates,
            estimates: &mut self.estimates,
            reports: &mut self.reports,
        };
        with(&mut self.passes, &mut sources)
    }

    /// Notes a revision of the catalog that a node has named.
    fn hear(&mut self, node: NodeId, revision: Revision) {
        if self.catalog.hear(node, revision) {
            self.leases.handle_revision(revision);
        }
    }

    /// Starts to use a connection that was accepted.
    fn greet(&mut self, now: Mono, node: NodeId) {
        self.reports.handle_up(node);
        if let Some(boot) = self.session.boot() {
            self.links.name_boot(node, boot);
            (self.links).keep_alive(now, node, boot, self.catalog.acted());
        }
    }

    /// Sends what lost nodes have not answered to others, and journals what is new about the cluster.
    fn follow_links(&mut self, now: Mono) {
        while let Some(node) = self.links.poll_lost() {
            self.callers.handle_down(now, node);
            self.reports.handle_down(now, node);
            self.session.handle_unable(now, node);
            self.catalog.handle_unable(now, node);
        }
        if let Some(cluster) = self.links.poll_unsaved() {
            self.reports.append(JournalEntry::Cluster(cluster));
        }
    }

    /// Starts to work under the boot that the ledger has given to the session.
    fn begin_boot(&mut self, now: Mono, boot: Boot) {
        self.leases.handle_new_boot(now, boot);
        self.rates.handle_new_boot(now, boot);
        if self.closing.is_none() {
            self.cache.set_open(true);
        }
        for node in self.links.connected() {
            self.links.name_boot(node, boot);
        }
        self.keep_alive(now, boot);
    }

    fn keep_alive(&mut self, now: Mono, boot: Boot) {
        self.keepalives.begin_round(now, &self.leases);
        for node in self.links.connected() {
            (self.links).keep_alive(now, node, boot, self.catalog.acted());
        }
    }

    fn handle_lost(&mut self, lost: Option<SessionLoss>) {
        match lost {
            Some(SessionLoss::Boot) => self.handle_fenced(),
            Some(SessionLoss::Session(why)) => self.session.handle_lost(why, &mut self.reports),
            None => {}
        }
    }

    fn handle_fenced(&mut self) {
        if self.session.boot().is_none() {
            return;
        }
        let is_returned = self.leases.is_returned() && self.reports.is_settled();
        match &mut self.closing {
            // The session was closed as requested, and only the answer is missing.
            Some(closing) if closing.has_nothing_left(is_returned) => {
                closing.note_closed(&mut self.reports);
            }
            _ => self.session.handle_fenced(&self.reports),
        }
    }

    fn is_waiting(&self) -> bool {
        self.leases.is_waiting()
            || self.rates.is_waiting()
            || self.callers.is_waiting()
            || self.seats.is_waiting()
            || self.relay.is_waiting()
            || self.session.is_opening()
            || self.catalog.is_refreshing()
            || self.links.is_changing()
            || self.closing.is_some()
    }

    /// Does the work that is due four times a second.
    fn make_pass(&mut self, now: Mono) {
        // The shares of a silent issuer are about to expire, which only a pass notices.
        let is_waiting = self.is_waiting() || self.keepalives.silent_slots() > 0;
        self.with_passes(now, Passes::end_quarter);
        let was_full = self.with_passes(now, |passes, it| passes.pass(it, is_waiting));
        self.with_callers(now, Callers::remove_idle);
        self.callers.sweep(was_full);
        if was_full {
            self.leases.let_go(self.catalog.ledger_time(now));
        }
        self.links.update(now);
        self.follow_links(now);
        self.publish(now);
    }

    /// Ends all reservations and collects all usage, once no check can add to it.
    fn collect_last_usage(&mut self, now: Mono) {
        closing::end_reservations(&self.cache.reservations);
        self.with_passes(now, |passes, sources| passes.collect_all(sources));
    }

    /// Lets every part do what the inputs have made possible.
    fn pump(&mut self, now: Mono) {
        if let Some(began) = self.passes.end_pass(now) {
            self.reports.checkpoint_due(began);
        }
        let is_stopping = self.closing.is_some() || self.session.is_over();
        if let Some(arrival) = self.links.poll_successor(is_stopping) {
            self.move_to_cluster(now, arrival);
        }
        self.session.pump(now, &mut self.links, &mut self.reports);
        self.with_callers(now, Callers::follow_credentials);
        let is_running = self.session.boot().is_some() && self.closing.is_none();
        let cells = (&mut self.leases, &mut self.rates);
        self.relay.pump(now, is_running, cells, &mut self.links);
        self.direct_reports.pump(now, is_running, &mut self.links);
        let running = self.session.boot().filter(|_| is_running);
        self.buckets
            .pump(now, running, &self.leases, &mut self.links);
        if let Some(boot) = self.session.boot() {
            let is_empty = self.callers.is_empty() && self.seats.is_empty();
            self.catalog.ask_for_changes(now, is_empty, &mut self.links);
            self.seats.pump(&self.cache.seats, now, &mut self.links);
            self.with_callers(now, |callers, cx| callers.pump_lookups(cx, boot));
            if !self.callers.is_refreshing() && !self.seats.is_refreshing() {
                self.catalog.finish_refresh();
            }
            while let Some(Fenced) = self.leases.pump(now, &mut self.links) {
                self.handle_fenced();
            }
            self.pump_rates(now, boot);
            (self.reports).pump(now, self.closing.is_some(), &mut self.links);
        } else if self.session.is_opening() {
            // Held units are still being spent, but reports are sealed only in an open session.
            self.reports.pump_journal(now);
        }
        if let Some(reason) = self.catalog.poll_failure() {
            self.session.fail(reason);
        }
        self.pump_closing(now);
        if !self.was_ready && self.cache.is_ready(now) {
            // `Edge::ready` may be waiting for this.
            self.publish(now);
        }
        if let Some(due) = self.with_passes(now, Passes::end_quarter) {
            self.timeout = self.timeout.min(due);
        }
        self.timeout = self.timeout.min(self.passes.due_at());
        self.timeout = self.timeout.min(self.relay.due_at());
        self.timeout = self.timeout.min(self.direct_reports.due_at());
        self.timeout = self.timeout.min(self.buckets.due_at());
        let busy_tick = self.busy_tick.unwrap_or(now.plus_ms(BUSY_TICK_MS));
        self.busy_tick = self.is_waiting().then_some(busy_tick);
    }

    /// The questions about estimates go first, so that a check that waits for an issuer gets its
    /// estimate before its answer.
    fn pump_rates(&mut self, now: Mono, boot: Boot) {
        let cells = (&mut self.leases, &self.rates);
        self.estimates.pump(now, boot, cells, &mut self.links);
        while let Some(Fenced) = self.rates.pump(now, &mut self.links) {
            self.handle_fenced();
        }
    }

    fn pump_closing(&mut self, now: Mono) {
        let Some(closing) = &mut self.closing else {
            return;
        };
        // The answer to an open lookup may still bring units.
        let is_returned =
            || self.leases.is_returned() && self.rates.has_left() && !self.callers.is_waiting();
        let parts = (&self.session, &self.reports);
        match closing.poll(now, &self.cache.counts, parts, is_returned, &mut self.links) {
            Some(ClosingStep::HandIn) => {
                self.collect_last_usage(now);
                self.leases.return_all();
                self.rates.leave(now);
            }
            Some(ClosingStep::Finish { closed }) => {
                closing.finish(Left {
                    units: self.leases.held(),
                    reports: self.reports.unacknowledged(),
                    closed,
                });
                self.session.set_closed();
                self.publish(now);
            }
            None => {}
        }
    }

    /// Drops everything that came from the previous cluster, and accepts a node of the next one.
    fn move_to_cluster(&mut self, now: Mono, arrival: Arrival) {
        // The last usage is collected first, so that all of it is carried over or set aside.
        self.collect_last_usage(now);
        let restored = self
            .links
            .is_related(&arrival)
            .then_some(arrival.incarnation);
        self.session
            .leave(self.links.incarnation(), restored, &mut self.reports);
        drop(self.cache.reservations.extra.take());
        self.former_traffic = self.traffic_of_cluster();
        self.callers.clear();
        self.seats.clear(&self.cache.seats);
        self.keepalives.clear();
        self.catalog.clear(now);
        self.leases = Leases::new(self.cache.clone());
        self.rates = Rates::default();
        let node = arrival.node;
        self.links.move_to(now, arrival);
        self.greet(now, node);
        self.follow_links(now);
        self.publish(now);
    }

    fn traffic_of_cluster(&self) -> TrafficCounts {
        let mut counts = self.former_traffic;
        self.callers.add_counts(&mut counts);
        self.leases.add_counts(&mut counts);
        self.rates.add_counts(&mut counts);
        counts
    }

    fn publish(&mut self, now: Mono) {
        let status = self.status(now);
        if status.ready != self.was_ready {
            // One search for each outage is enough, because no caller is learned during it. Until
            // the search has run the answer is yes, so that readiness does not flap.
            (self.cache).set_admits_when_stale(status.ready || self.callers.any_fails_open());
        }
        let is_ready = status.ready;
        (self.unpublished_status, self.was_ready) = (Some(Box::new(status)), is_ready);
    }

    /// A snapshot of the edge's state.
    pub(crate) fn status(&self, now: Mono) -> Status {
        let mut traffic = self.traffic_of_cluster();
        self.reports.add_counts(&mut traffic);
        traffic.overrun += self.cache.reservations.overrun();
        let (accounts, held) = self.passes.totals();
        Status {
            session: self.session.state(),
            nodes: self.links.status(),
            strangers: self.links.strangers().clone(),
            silent_slots: self.keepalives.silent_slots(),
            revision: self.catalog.acted(),
            stale_ms: self.cache.stale_ms(now),
            ready: self.cache.is_ready(now),
            principals: self.callers.registry().len(),
            subjects: self.callers.registry().subjects() + self.callers.registry().counters(),
            resting: self.callers.idle_count(),
            hot: 0,
            accounts,
            held,
            reservations: self.cache.reservations.count(),
            unacknowledged: self.reports.unacknowledged(),
            journal_late: self.reports.journal_late(),
            traffic,
            // `Edge::status` fills this in.
            certificate_expires: None,
        }
    }

    #[cfg(feature = "simulation")]
    pub(crate) fn is_settled(&self) -> bool {
        self.reports.is_settled()
    }

    /// The cells of the quotas and of the shares, for the simulator's observer.
    #[cfg(feature = "simulation")]
    pub(crate) fn cells(
        &self,
    ) -> (
        &tollgate_core::quota::lessee::Lessee<crate::cells::quota::EdgeCell>,
        &tollgate_core::shares::sharer::Sharer<crate::cells::share::ShareCell>,
    ) {
        (self.leases.lessee(), self.rates.sharer())
    }
}
