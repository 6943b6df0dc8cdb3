//! The messages between edges and nodes, and the bounds that both sides observe. See
//! `docs/internals/protocol.md`.
//!
//! Every amount is a cumulative total, so a repeated, late or reordered message does no harm. The
//! totals of a lease count from the start of an *opening*, which is the time during which an edge
//! uses one lease number for an account. Add new enum variants only at the end.

use crate::base::ids::{
    AskNo, Boot, ContactNo, Epoch, Incarnation, LeaseNo, NodeId, Nonce, Rev, Revision, Seq,
    SessionId, Slot, Units,
};
use crate::base::tagged::{Advisory, Tagged};
use crate::base::time::LedgerTime;
use crate::model::account::{AccountId, Name};
use crate::model::principal::Principal;
use crate::model::share::Share;
use crate::model::terms::CallerTerms;
use crate::protocol::buckets::{BucketAnswers, BucketCalls};
use crate::protocol::command::{ManyNetworks, Report, ReportReply};
use crate::protocol::direct_report::{DirectAnswer, DirectReport};
use crate::protocol::estimates::{EstimateAsks, Estimates};
use crate::protocol::inquiry::CallerIds;
use crate::protocol::relay::Relayed;
use crate::protocol::report_date::ReportDate;
use crate::protocol::seats::{SeatAnswers, SeatAsks};
use crate::protocol::traffic::CheckTotals;
use serde::{Deserialize, Serialize};
use std::sync::Arc;

/// The most lines in one [`Lease`]. An issuer answers a message as a whole, so more lines would
/// only delay the first answer.
pub const LEASE_LINES_MAX: usize = 1024;

/// The most bytes in one [`Lease`], counting every number at its largest size. This is a quarter of
/// a frame, so the message and its answer always fit.
pub const LEASE_BYTES_MAX: usize = 128 * 1024;

/// The most reports that an edge may have unacknowledged. The ledger keeps this many hashes for
/// each session.
pub const UNACKNOWLEDGED_MAX: usize = 8;

/// An edge holds at most one part in this many of a quota (5%), which bounds what its crash can
/// lose. Both the issuer's grants and the edge's requests keep to it.
pub const HELD_PART: Units = 20;

/// The most asks that a nearby edge has in flight for one account. A distant one has
/// [so many times](crate::model::share::distance_factor) more.
pub const ASKS_MAX: usize = 8;

/// The first frame in each direction. A mismatch closes the connection with an error that names
/// both values.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Hello {
    /// The cluster's name.
    pub cluster: Name,
    /// The cluster's incarnation, or `None` from an edge that has not learned it yet.
    pub incarnation: Option<Incarnation>,
    /// Who speaks.
    pub sender: Sender,
    /// The lowest and highest protocol version that the sender supports.
    pub versions: (u16, u16),
}

/// Who speaks in a [`Hello`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Sender {
    /// A node under one boot.
    Node {
        /// Its id.
        node: NodeId,
        /// Its boot.
        boot: Boot,
    },
    /// An edge; without a boot until its session is open.
    Edge {
        /// Its boot, once the ledger numbered it.
        boot: Option<Boot>,
    },
}

/// Asks for units of accounts of several slots of one issuer.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Lease {
    /// The asking edge's boot.
    pub boot: Boot,
    /// One part per slot.
    pub slots: Vec<SlotLease>,
}

/// The part of a [`Lease`] that concerns one slot.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SlotLease {
    /// The slot.
    pub slot: Slot,
    /// The epoch the edge's rows belong to.
    pub epoch: Epoch,
    /// At most [`crate::protocol::command::LINES_MAX`] accounts.
    pub lines: Vec<LeaseLine>,
}

/// One account of a [`Lease`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LeaseLine {
    /// The account.
    pub account: AccountId,
    /// The opening this line belongs to.
    pub lease_no: LeaseNo,
    /// The units of earlier openings that were in the cell when this one began. Only the first
    /// line's value counts.
    pub carried: Units,
    /// The total that the edge wants to be granted under this opening.
    pub want_total: Units,
    /// The granted total at which the largest waiting check would pass, or 0 if no check is
    /// waiting. It is at most `want_total`.
    pub need_total: Units,
    /// The total that the edge has surrendered under this opening.
    pub surrendered_total: Units,
    /// The smoothed usage in units per second. It only helps to size grants.
    pub demand: Units,
    /// True if the edge has surrendered everything and asks to end this opening.
    pub closing: bool,
}

/// The answer to a [`Lease`], or a later update for accounts that were waiting.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LeaseAnswer {
    /// The boot it is for.
    pub boot: Boot,
    /// The catalog revision that it is based on. A higher revision ends its refusals.
    pub revision: Revision,
    /// One part per slot asked for.
    pub slots: Vec<SlotAnswer>,
}

/// The part of a [`LeaseAnswer`] that concerns one slot.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SlotAnswer {
    /// The slot.
    pub slot: Slot,
    /// What the issuer says.
    pub outcome: SlotOutcome,
}

/// What an issuer says of a slot.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum SlotOutcome {
    /// It owns the slot under this epoch; one line per line asked.
    Lines {
        /// The epoch of the rows.
        epoch: Epoch,
        /// The answers.
        lines: Vec<AnswerLine>,
    },
    /// It does not own the slot under the epoch named.
    WrongEpoch(Route),
    /// The boot is fenced: a later start of its session exists.
    Fenced,
}

/// Who owns a slot.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, Hash)]
pub struct Route {
    /// The slot.
    pub slot: Slot,
    /// Its epoch; 0 before the first owner.
    pub epoch: Epoch,
    /// Its owner.
    pub owner: Option<(NodeId, Boot)>,
}

/// One account of an answer.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AnswerLine {
    /// The account.
    pub account: AccountId,
    /// The opening the totals belong to.
    pub lease_no: LeaseNo,
    /// The total that was granted under this opening.
    pub granted_total: Units,
    /// The total of surrendered units that the issuer has accepted. The edge repeats its surrender
    /// until this matches.
    pub surrendered_total: Units,
    /// The `need_total` that this answers, or 0 if no check was waiting. A `none_now` refuses that
    /// need and any larger one, but not a smaller one.
    pub need_total: Units,
    /// Estimate of what is left for everyone: limit − settled + excess, from the issuer's replica.
    /// It includes credits, and is above the overage cap until overage begins.
    pub remaining: Units,
    /// The state of the request.
    pub state: LeaseState,
}

/// The state of a request for units.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum LeaseState {
    /// The need is met.
    Granted,
    /// The issuer is waiting for the ledger. This is not a refusal, and the edge asks again.
    Pending,
    /// The issuer is waiting for a recall, for at most 300 ms. This is not a refusal, and the edge
    /// asks again.
    Recalling,
    /// No units can be leased or recalled now. The edge remembers this for at most a second.
    NoneNow,
    /// The whole limit is settled. The edge remembers this until the catalog changes.
    NoneForGood,
    /// The opening has ended, and `granted_total` is final.
    Closed,
    /// No limit is in force for the account.
    NoLimit,
    /// The issuer has ended this opening or a later one. The edge deposits any part of
    /// `granted_total` that it has not received yet, and continues under a new `lease_no`.
    Stale,
}

/// Asks an edge to surrender the idle units of an account.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Recall {
    /// The slot.
    pub slot: Slot,
    /// The issuer's epoch.
    pub epoch: Epoch,
    /// The account.
    pub account: AccountId,
    /// Its number, echoed by [`Held`].
    pub number: u64,
    /// The most units that an edge may keep if its checks are using them. With [`Self::CENSUS`] or
    /// [`Self::COUNT`], the edge only says what it holds.
    pub keep: Units,
}

impl Recall {
    /// The `keep` of a census. The edge says what it holds, and gives up the grants that it could
    /// not count, because all other units may be written off.
    pub const CENSUS: Units = Units::MAX;
    /// The `keep` of a count. The edge says what it holds, and changes nothing. This needs protocol
    /// 2.
    pub const COUNT: Units = Units::MAX - 1;
}

/// The answer to a [`Recall`]. The surrendered units are sent before it, in a [`Lease`] with a
/// higher `surrendered_total`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Held {
    /// The answering boot.
    pub boot: Boot,
    /// The recall answered.
    pub number: u64,
    /// The account.
    pub account: AccountId,
    /// The units that the edge has kept, whether free or held by running requests. From protocol 2
    /// on, the answer to a census or a count also includes usage that the ledger has not
    /// acknowledged.
    pub held: Units,
    /// The edge's current lease number, or 0 if it has no opening.
    pub lease_no: LeaseNo,
    /// The units of that opening that had reached the edge. If the issuer has granted more, the
    /// recall overtook a grant, and the edge will hold more than it says.
    pub granted_seen: Units,
}

/// Asks which caller a credential belongs to, and leases units of its accounts in the same round
/// trip.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Resolve {
    /// The edge's boot.
    pub boot: Boot,
    /// Names this request; echoed by the answer.
    pub nonce: u64,
    /// The key's public id.
    pub key: Name,
    /// SHA-256 of the presented secret.
    pub secret_sha256: [u8; 32],
    /// The opening for rows not yet open; a retry keeps it.
    pub lease_no: LeaseNo,
    /// Units wanted of each account.
    pub want: Units,
    /// Units the waiting check needs.
    pub need: Units,
}

/// Answer to a [`Resolve`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ResolveAnswer {
    /// The nonce of the request.
    pub nonce: u64,
    /// The catalog revision it was computed at.
    pub revision: Revision,
    /// The caller, or the reason for the refusal.
    pub outcome: ResolveOutcome,
    /// Rows of the principal's accounts where this node is their issuer; `None` where another is.
    pub lease: Option<SlotAnswer>,
}

/// What the divider adds to a [`ResolveAnswer`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FirstShares {
    /// A share of each of the caller's rates that has a part to spare. The edge does not acknowledge
    /// these.
    pub shares: Shares,
    /// What is left of the caller's limits, after those shares. Its number is 0.
    pub estimates: Estimates,
}

/// The result of looking up a credential.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ResolveOutcome {
    /// A known caller.
    Principal(Arc<Principal>),
    /// The key does not exist, or the secret is wrong. The answer does not say which.
    Invalid,
    /// The key was revoked, or this secret has expired.
    Revoked,
    /// The license does not allow use.
    LicenseSuspended,
    /// The node cannot prove that its view is current: ask another.
    Unconfirmed,
    /// A known caller that has further terms. This and the following variants need protocol 2.
    Licensed(Arc<Principal>, Box<Tagged<CallerTerms>>),
    /// The key has expired.
    KeyExpired,
    /// The license has expired.
    LicenseExpired,
    /// The license is cancelled. An edge below protocol 4 gets [`Self::LicenseSuspended`] instead.
    LicenseCancelled,
    /// A genuine credential that is no longer accepted. It names the caller, so that the edge can
    /// tell whose requests it refuses. It needs protocol 4.
    Ended(CallerEnd, Box<Tagged<CallerIds>>),
}

/// Why a genuine credential is no longer accepted.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum CallerEnd {
    /// The key was revoked or is suspended, or this secret has expired.
    Revoked,
    /// The key has expired.
    KeyExpired,
    /// The license does not allow use.
    LicenseSuspended,
    /// The license has expired.
    LicenseExpired,
    /// The license is cancelled.
    LicenseCancelled,
}

impl ResolveOutcome {
    /// Why the credential is no longer accepted, if it is genuine and was refused.
    #[must_use]
    pub fn end(&self) -> Option<CallerEnd> {
        match self {
            Self::Ended(end, _) => Some(*end),
            Self::Revoked => Some(CallerEnd::Revoked),
            Self::KeyExpired => Some(CallerEnd::KeyExpired),
            Self::LicenseSuspended => Some(CallerEnd::LicenseSuspended),
            Self::LicenseExpired => Some(CallerEnd::LicenseExpired),
            Self::LicenseCancelled => Some(CallerEnd::LicenseCancelled),
            Self::Principal(_) | Self::Licensed(..) | Self::Invalid | Self::Unconfirmed => None,
        }
    }
}

/// What an edge sends.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum EdgeMessage {
    /// First frame.
    Hello(Hello),
    /// Asks the ledger for a boot number, in a new or an existing session.
    OpenSession {
        /// The session to resume.
        session: Option<SessionId>,
        /// The start number.
        nonce: Nonce,
    },
    /// An edge sends this once a second.
    Keepalive {
        /// The edge's boot.
        boot: Boot,
        /// The edge's clock before sending, in ms. The node returns it unchanged.
        sent_mark: u64,
        /// The catalog the edge has acted on.
        revision: Revision,
    },
    /// See [`Resolve`].
    Resolve(Resolve),
    /// See [`Lease`].
    Lease(Lease),
    /// See [`Held`].
    Held(Held),
    /// See [`Report`].
    Report(Report),
    /// Ends the session, after all units were surrendered and all reports acknowledged.
    CloseSession {
        /// The last report.
        last_seq: Seq,
    },
    /// Asks which customers have changed since a revision.
    Changes {
        /// The revision that the edge has.
        since: Revision,
    },
    /// See [`Demand`].
    Demand(Demand),
    /// Questions about seats, on the Lease stream. They need protocol 2.
    Seats(Tagged<SeatAsks>),
    /// A key is in use from many networks. It travels on the Lease stream, gets no answer, and needs
    /// protocol 2.
    ManyNetworks(Tagged<ManyNetworks>),
    /// Questions about what is left of limits, on the Lease stream. They need protocol 2.
    Estimates(Tagged<EstimateAsks>),
    /// A [`Report`] with the time at which its usage happened. It needs protocol 3.
    DatedReport(Report, Tagged<ReportDate>),
    /// Counts of checks. They travel on the Control stream, get no answer, and need protocol 3.
    Traffic(Advisory<CheckTotals>),
    /// A message for another edge, on the Lease stream. It needs protocol 4.
    Relay(Tagged<Relayed>),
    /// One report of an application, on the Lease stream. It needs protocol 4.
    DirectReport(Box<Tagged<DirectReport>>),
    /// Calls about buckets of the plain rate limiter, on the Lease stream. They need protocol 5.
    Buckets(Tagged<BucketCalls>),
}

/// The ledger's reply to a report or to the closing of a session. It names the session, because the
/// edge may have started another one by then.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SessionAnswer {
    /// The session it was about.
    pub session: SessionId,
    /// The boot that asked.
    pub boot: Boot,
    /// What became of it.
    pub reply: ReportReply,
}

/// What a node sends.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum NodeMessage {
    /// First frame.
    Hello(Hello),
    /// Answer to `OpenSession`.
    Session(crate::protocol::command::OpenSessionReply),
    /// Answer to `Keepalive`.
    Keepalive {
        /// The `sent_mark` of the keepalive.
        sent_mark: u64,
        /// Number of this contact, given by the node.
        contact: u64,
        /// The node's clock when it received the keepalive, in ms.
        received_mark: u64,
        /// How old the node's confirmed view is, in ms; `None` when it has none.
        confirmed_age_ms: Option<u64>,
        /// A lower bound on ledger time.
        time: LedgerTime,
        /// The node's catalog revision.
        revision: Revision,
        /// Log index of the node's newest change of the slot table.
        routes_index: u64,
    },
    /// See [`ResolveAnswer`].
    Resolve(ResolveAnswer),
    /// See [`LeaseAnswer`].
    Lease(LeaseAnswer),
    /// See [`Recall`].
    Recall(Recall),
    /// Answer to a report.
    Report(SessionAnswer),
    /// Answer to `CloseSession`.
    Closed(SessionAnswer),
    /// A hint: the catalog has a newer revision.
    Push {
        /// The node's revision.
        revision: Revision,
    },
    /// The slot table, or the part of it that changed; `index` orders tables of different nodes.
    Routes {
        /// Log index of the newest change.
        index: u64,
        /// Slots with their owners.
        routes: Vec<Route>,
    },
    /// Answer to `Changes`.
    Changes {
        /// The revision reached.
        revision: Revision,
        /// The customers whose callers may have changed. `None` means that any of them may have.
        customers: Option<Vec<Name>>,
    },
    /// The node cannot serve the request; the edge asks another.
    Unavailable(Arc<str>),
    /// Answer to `Keepalive`, for shares; see [`Standing`].
    Standing(Standing),
    /// See [`Shares`].
    Shares(Shares),
    /// The cluster's id and members. It needs protocol 2.
    Cluster(Advisory<crate::protocol::cluster_info::ClusterInfo>),
    /// A part of the catalog's routes. It needs protocol 2.
    ApiRoutes(Tagged<ApiRoutes>),
    /// Answers to `Seats`.
    Seats(Tagged<SeatAnswers>),
    /// The kinds of credential that the catalog has. It needs protocol 2.
    Credentials(Tagged<crate::model::identity::CredentialKinds>),
    /// Answers to `Estimates`.
    Estimates(Tagged<Estimates>),
    /// A message from another edge, on the Lease stream. It needs protocol 4.
    Relay(Tagged<Relayed>),
    /// Answer to `DirectReport`.
    DirectReport(Box<Tagged<DirectAnswer>>),
    /// Answer to `Resolve` from the caller's issuer, with all that a first check needs. It needs
    /// protocol 4.
    ResolveWithShares(ResolveAnswer, Box<FirstShares>),
    /// See [`NoRoom`]. It travels on the Lease stream, and needs protocol 5.
    NoRoom(Tagged<NoRoom>),
    /// Answers to `Buckets`.
    Buckets(Tagged<BucketAnswers>),
}

/// Tells an edge that the issuer's memory for subjects is full, so that it cannot decide the checks of
/// these new accounts. An older edge is only told to ask again, until its checks time out.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NoRoom {
    /// The boot that has asked.
    pub boot: Boot,
    /// The accounts, which can be of rates, permits and quotas.
    pub accounts: Vec<AccountId>,
}

/// Some of the catalog's routes. A node sends all of them, in consecutive messages on the Control
/// stream, after its `Hello` and whenever they change.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ApiRoutes {
    /// The catalog revision at which the routes last changed.
    pub revision: Revision,
    /// True for the first message of a series.
    pub is_first: bool,
    /// True for the last message of a series.
    pub is_last: bool,
    /// The routes of this part.
    pub routes: Vec<crate::model::routes::Route>,
    /// How the API reads paths. It is the same in every part, and needs protocol 4.
    #[serde(default, skip_serializing_if = "crate::base::tagged::is_default")]
    pub paths: crate::model::routes::PathRules,
    /// How routes of this part are metered by tokens, by their ids. It needs protocol 4.
    #[serde(default, skip_serializing_if = "crate::base::tagged::is_default")]
    pub llm: std::collections::BTreeMap<Name, crate::model::llm::LlmRoute>,
    /// The models of this part. They need protocol 4.
    #[serde(default, skip_serializing_if = "crate::base::tagged::is_default")]
    pub models: Vec<Arc<crate::model::llm::Model>>,
    /// The namespaces of this part. They need protocol 5.
    #[serde(default, skip_serializing_if = "crate::base::tagged::is_default")]
    pub namespaces: Vec<Arc<crate::model::limiter::namespace::NamespacePart>>,
}

/// A node's answer to a keepalive. It extends the shares that this node has granted, counted from
/// the sending of the keepalive.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Standing {
    /// The boot it is for.
    pub boot: Boot,
    /// The `sent_mark` of the keepalive.
    pub sent_mark: u64,
    /// The edge's contact with this boot of the node.
    pub contact: ContactNo,
    /// The node's clock after it received the keepalive, in ms. The edge uses it to detect a clock
    /// that has stopped.
    pub received_mark: u64,
    /// True if the node's replica is confirmed. Otherwise no share is extended.
    pub confirmed: bool,
    /// Log index of the node's newest change of the slot table.
    pub routes_index: u64,
}

/// An edge's message to an issuer about rates and permits: its demand, the shares that it has
/// received, and those that it holds from earlier epochs. It has one part for each slot, and at
/// most [`crate::model::share::SHARE_LINES_MAX`] lines of all kinds.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Demand {
    /// The edge's boot.
    pub boot: Boot,
    /// One part per slot.
    pub slots: Vec<SlotDemand>,
}

/// The part of a [`Demand`] that concerns one slot.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SlotDemand {
    /// The slot.
    pub slot: Slot,
    /// The epoch that the edge's shares belong to.
    pub epoch: Epoch,
    /// The shares that the edge holds from earlier epochs. They are repeated until the issuer
    /// answers.
    pub rejoin: Option<Rejoin>,
    /// The accounts whose demand has changed, or that have received a share.
    pub lines: Vec<DemandLine>,
    /// Checks that found nothing in their cells.
    pub asks: Vec<Ask>,
    /// The asks that were served, but whose checks did not pass and will never use the answer.
    pub unused: Vec<(AccountId, AskNo)>,
}

/// The shares that an edge holds from earlier epochs of a slot.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Rejoin {
    /// The shares. For permits, the cap includes those in use beyond it.
    pub held: Vec<(AccountId, Share)>,
    /// True if the issuer has already answered for all other such shares.
    pub complete: bool,
}

/// An edge's demand for one account, and the share that it holds.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DemandLine {
    /// The account.
    pub account: AccountId,
    /// The revision of the newest share that the edge has received.
    pub rev: Rev,
    /// The permits in use beyond that share. Their number only falls, as requests end.
    pub beyond: Units,
    /// True if the edge holds nothing of the shares up to `rev`.
    pub void: bool,
    /// The units per hour that its checks want. For permits, it is the number in use or waited for.
    pub demand: u64,
    /// The largest single check that lacked units; at least 1.
    pub cost: Units,
    /// The units that its checks want at once. It is 0 only in a [return](Self::is_return).
    pub batch: Units,
    /// True if checks are waiting, so that the issuer should not wait for its next tick.
    pub urgent: bool,
    /// True if checks have been refused for several seconds.
    pub pressed: bool,
    /// True if a recent check could not wait for the issuer, or timed out. Only a share can serve
    /// such checks.
    pub needs_share: bool,
    /// The units of a rate that left the cell because they did not fit into share `rev`.
    pub surrendered: Units,
}

impl DemandLine {
    /// The last line of an edge that shuts down. It gives up share `rev` and every later one, and
    /// returns the `units` that its cell had. A cost of 0 marks it, which no other line has. A node
    /// of release 0.1.0 frees the share and drops the units.
    #[must_use]
    pub fn farewell(account: AccountId, rev: Rev, units: Units) -> Self {
        Self {
            account,
            rev,
            beyond: 0,
            void: true,
            demand: 0,
            cost: 0,
            batch: 1,
            urgent: true,
            pressed: false,
            needs_share: false,
            surrendered: units,
        }
    }

    /// True if the edge gives share `rev` back because it is unused. `surrendered` then has the units
    /// of its cell. A node of release 0.2.0 frees the share and drops the units.
    #[must_use]
    pub fn is_return(&self) -> bool {
        self.void && self.batch == 0
    }

    /// True for a line that [`Self::farewell`] made.
    #[must_use]
    pub fn is_farewell(&self) -> bool {
        self.void && self.cost == 0
    }
}

/// A request to serve one check from the issuer's central bucket, because the cell was empty.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Ask {
    /// Its number, echoed by the answer.
    pub number: AskNo,
    /// The account.
    pub account: AccountId,
    /// The units it needs.
    pub cost: Units,
    /// How long the check has been queued at its edge, in ms. It may wait that much less at the
    /// issuer.
    pub waited_ms: u64,
}

/// What an issuer tells an edge of its rates and permits.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Shares {
    /// The boot it is for.
    pub boot: Boot,
    /// One part per slot.
    pub slots: Vec<SlotShares>,
}

/// The part of [`Shares`] that concerns one slot.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SlotShares {
    /// The slot.
    pub slot: Slot,
    /// What the issuer says.
    pub outcome: SharesOutcome,
}

/// What an issuer says of the rates and permits of a slot.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum SharesOutcome {
    /// It owns the slot.
    Lines(ShareLines),
    /// It does not own the slot under the epoch named.
    WrongEpoch(Route),
    /// The boot is fenced: a later start of its session exists.
    Fenced,
}

/// What the owner of a slot says.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ShareLines {
    /// Its epoch.
    pub epoch: Epoch,
    /// The contact that shares in here are bound to.
    pub contact: ContactNo,
    /// Answer to a [`Rejoin`].
    pub rejoined: Option<Rejoined>,
    /// New shares.
    pub shares: Vec<ShareLine>,
    /// Answers to asks.
    pub answers: Vec<AskAnswer>,
}

/// The issuer's decision about shares of earlier epochs.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Rejoined {
    /// Each declared account, and whether its share continues in this epoch. Otherwise the share
    /// expires with its old contact.
    pub held: Vec<(AccountId, bool)>,
    /// The issuer knows everything the edge holds.
    pub complete: bool,
}

/// A share that replaces an edge's previous share of an account.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ShareLine {
    /// The account.
    pub account: AccountId,
    /// Its revision. An edge ignores a share whose revision is not higher than the last.
    pub rev: Rev,
    /// What the edge may use.
    pub share: Share,
    /// The units that the share brings from the central bucket. It is 0 for permits.
    pub brings: Units,
    /// True if the rate is saturated, so that a check that finds this share empty is refused
    /// without asking.
    pub used_up: bool,
}

/// Answer to an [`Ask`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AskAnswer {
    /// The number of the ask.
    pub number: AskNo,
    /// `None`: the check may pass, once, until [`crate::model::share::ASK_TTL_MS`] after it asked.
    /// Otherwise, the number of milliseconds before it makes sense to ask again. That is a refusal,
    /// unless it is [`AskAnswer::ASK_AGAIN`].
    pub retry_ms: Option<u64>,
    /// True if the central bucket had too few units when the ask arrived. A delay is then due to
    /// the rate and not to the network.
    pub lacked: bool,
}

impl AskAnswer {
    /// The `retry_ms` of an issuer that cannot tell at the moment how many units the rate has. The check
    /// keeps waiting and asks again. An edge of release 0.1.0 takes it as a refusal.
    pub const ASK_AGAIN: u64 = 0;
}
