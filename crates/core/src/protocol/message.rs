//! The messages between edges and nodes, and the bounds that both sides observe. See
//! `docs/internals/protocol.md`.
//!
//! Every amount is a cumulative total, so a repeated, late or reordered message does no harm. Add
//! new enum variants only at the end.

pub use crate::model::principal::{Principal, PrincipalLimit};

use crate::base::ids::{
    AskNo, Boot, ContactNo, Epoch, Incarnation, LeaseNo, NodeId, Nonce, Rev, Revision, Seq,
    SessionId, Slot, Units,
};
use crate::base::tagged::{Advisory, Tagged};
use crate::base::time::LedgerTime;
use crate::model::account::{AccountId, Name};
use crate::model::share::Share;
use crate::model::terms::CallerTerms;
use crate::protocol::command::{ManyNetworks, Report, ReportReply};
use crate::protocol::estimates::{EstimateAsks, Estimates};
use crate::protocol::report_date::ReportDate;
use crate::protocol::seats::{SeatAnswers, SeatAsks};
use crate::protocol::traffic::CheckTotals;
use serde::{Deserialize, Serialize};
use std::sync::Arc;

/// Most lines in one [`Lease`]. An issuer answers a message as a whole, with a line for each of its
/// lines: more would only make the first answer later.
pub const LEASE_LINES_MAX: usize = 1024;

/// Most bytes of one [`Lease`], every number counted at its widest. A quarter of what a frame of
/// its class takes: the message and its answer both fit, whatever amounts are in them.
pub const LEASE_BYTES_MAX: usize = 128 * 1024;

/// K: the last hashes kept per session, and the most reports an edge may have unacknowledged.
pub const UNACKNOWLEDGED_MAX: usize = 8;

/// An edge holds at most this part of a quota (5 %), which bounds what its crash can lose. An issuer
/// grants no more at once, and an edge asks for no more than fills its cell up to it.
pub const HELD_PART: Units = 20;

/// Most checks of one edge that wait for units of one account.
pub const ASKS_MAX: usize = 8;

/// First frame, both ways. A mismatch closes the connection with both values named.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Hello {
    /// The cluster's name.
    pub cluster: Name,
    /// The life of the data; `None` from an edge that has not seen one yet.
    pub incarnation: Option<Incarnation>,
    /// Who speaks.
    pub sender: Sender,
    /// Lowest and highest protocol version spoken.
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
    /// Units of former openings that were in the cell when this one began; fixed by the first line.
    pub carried: Units,
    /// Units the edge wants granted under this opening in all.
    pub want_total: Units,
    /// Units granted under this opening in all at which the largest waiting check would pass; at
    /// most `want_total`, 0 when no check waits.
    pub need_total: Units,
    /// Units that left the cell for the issuer under this opening in all.
    pub surrendered_total: Units,
    /// Units used per second, smoothed: a hint for sizing, never part of the book.
    pub demand: Units,
    /// The last line of this opening: everything was surrendered, the row may go.
    pub closing: bool,
}

/// Answer to a [`Lease`], or news for rows that waited.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LeaseAnswer {
    /// The boot it is for.
    pub boot: Boot,
    /// The catalog revision it was computed at: a refusal is void on any higher one.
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
    /// Units granted under it in all.
    pub granted_total: Units,
    /// Units the issuer has taken back under it in all: the edge stops repeating itself.
    pub surrendered_total: Units,
    /// The `need_total` it judged: a `none_now` refuses so much and more, and says nothing of less.
    /// 0 where no check waited.
    pub need_total: Units,
    /// Estimate of what is left for everyone: limit − settled + excess, from the issuer's replica.
    /// It includes credits, and is above the overage cap until overage begins.
    pub remaining: Units,
    /// Where the request stands.
    pub state: LeaseState,
}

/// Where a request for units stands.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum LeaseState {
    /// The need is met.
    Granted,
    /// A position is under way; ask again, never remember as a refusal.
    Pending,
    /// A recall is under way (at most 300 ms); ask again, never remember as a refusal.
    Recalling,
    /// Nothing is left to lease or recall at this moment; remembered at most 1 s.
    NoneNow,
    /// Everything is settled; remembered until the catalog changes.
    NoneForGood,
    /// The row is gone; `granted_total` is its last word.
    Closed,
    /// No limit is in force for the account.
    NoLimit,
    /// The opening is older than a row that was dropped: take in what `granted_total` says beyond
    /// what was seen, then draw a new `lease_no`.
    Stale,
}

/// Asks every connected edge to hand in idle units of an account.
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
    /// Units an edge whose checks are using them may keep; it hands in the rest. [`Units::MAX`]: it
    /// only says what it holds.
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

/// Answer to a [`Recall`]; the units themselves come as a [`Lease`] with a higher
/// `surrendered_total`, which goes out first.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Held {
    /// The answering boot.
    pub boot: Boot,
    /// The recall answered.
    pub number: u64,
    /// The account.
    pub account: AccountId,
    /// Units kept: free, or in the hands of requests under way. From protocol 2 on, the answer to a
    /// census or a count also includes usage that the ledger has not acknowledged.
    pub held: Units,
    /// The opening that stands at the edge; 0 where none does.
    pub lease_no: LeaseNo,
    /// Units granted under it that had reached the edge. Where the issuer granted more, those were
    /// under way when the recall came, and this is not the edge's last word.
    pub granted_seen: Units,
}

/// Asks who a credential is, and opens the rows of its accounts in the same round trip.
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
    /// The request's.
    pub nonce: u64,
    /// The catalog revision it was computed at.
    pub revision: Revision,
    /// Who it is, or why not.
    pub outcome: ResolveOutcome,
    /// Rows of the principal's accounts where this node is their issuer; `None` where another is.
    pub lease: Option<SlotAnswer>,
}

/// Who a credential is.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ResolveOutcome {
    /// A known caller.
    Principal(Arc<Principal>),
    /// No such key, or another secret; which of the two is not said.
    Invalid,
    /// The key was revoked, or this secret ended.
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
}

/// What an edge sends.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum EdgeMessage {
    /// First frame.
    Hello(Hello),
    /// Number my boot.
    OpenSession {
        /// The session to go on with.
        session: Option<SessionId>,
        /// The start number.
        nonce: Nonce,
    },
    /// Once a second.
    Keepalive {
        /// The edge's boot.
        boot: Boot,
        /// Echoed; the edge's own clock before sending, in ms: only it reads meaning into it.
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
    /// The stream ends; units were surrendered and reports acknowledged.
    CloseSession {
        /// The last report.
        last_seq: Seq,
    },
    /// What changed after this revision?
    Changes {
        /// The edge's.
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
}

/// What the ledger said of a report or an end, and of whose: an edge may be in another session by
/// then.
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
        /// The edge's, back.
        sent_mark: u64,
        /// Number of this contact, given by the node.
        contact: u64,
        /// The node's own clock when it took the keepalive in, in ms.
        received_mark: u64,
        /// How old the node's confirmed view is, in ms; `None` when it has none.
        confirmed_age_ms: Option<u64>,
        /// The least that ledger time can be, as far as the node knows.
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
        /// The node's.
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
        /// Customers whose principals may differ; `None` when the node cannot tell: all.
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
    Credentials(Tagged<crate::model::identity::AcceptedCredentials>),
    /// Answers to `Estimates`.
    Estimates(Tagged<Estimates>),
}

/// Some of the catalog's routes. A node sends all of them, in consecutive messages on the Control
/// stream, after its `Hello` and whenever they change.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ApiRoutes {
    /// The catalog revision at which the routes last changed.
    pub revision: Revision,
    /// True for the first message of a series.
    pub is_first: bool,
    /// True for the last message of a series.
    pub is_last: bool,
    /// The routes of this part.
    pub routes: Vec<crate::model::routes::Route>,
}

/// A node's answer to a keepalive, for shares: what the edge holds of this node may live on from
/// the keepalive's sending.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Standing {
    /// The boot it is for.
    pub boot: Boot,
    /// The keepalive's, back.
    pub sent_mark: u64,
    /// The edge's contact with this boot of the node.
    pub contact: ContactNo,
    /// The node's own clock when it had taken the keepalive in, in ms: the edge compares how fast
    /// it runs.
    pub received_mark: u64,
    /// Whether the node could prove its view: without that, nothing is extended.
    pub confirmed: bool,
    /// Log index of the node's newest change of the slot table.
    pub routes_index: u64,
}

/// What an edge tells an issuer of its rates and permits: what it wants, what it has taken in, what
/// it holds from before. At most [`crate::model::share::SHARE_LINES_MAX`] lines of all kinds, and
/// one part per slot.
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
    /// What it holds of former epochs, until it was told what becomes of that.
    pub rejoin: Option<Rejoin>,
    /// Accounts that want more or less, or took a share in.
    pub lines: Vec<DemandLine>,
    /// Checks that found nothing in their cells.
    pub asks: Vec<Ask>,
    /// Asks that were served, of checks that did not pass after all and never will by that answer.
    pub unused: Vec<(AccountId, AskNo)>,
}

/// What an edge holds of former epochs of a slot.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Rejoin {
    /// Its shares; for permits the larger of the cap and what is in use.
    pub held: Vec<(AccountId, Share)>,
    /// The issuer answered for every other one before: it knows all by now.
    pub complete: bool,
}

/// Where an edge stands with one account.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DemandLine {
    /// The account.
    pub account: AccountId,
    /// The newest share that the edge took in.
    pub rev: Rev,
    /// Permits in use beyond that share, until their requests end. They only become fewer.
    pub beyond: Units,
    /// Whatever it was given up to `rev` is void: it holds nothing of that, anywhere.
    pub void: bool,
    /// What its checks want: units per hour; for permits, units in use and waited for.
    pub demand: u64,
    /// The largest single check that lacked units; at least 1.
    pub cost: Units,
    /// Units that its checks want at one moment, as in a batch; at least 1.
    pub clump: Units,
    /// Checks wait for what the issuer makes of this: it is not to be left to the next beat.
    pub urgent: bool,
    /// Checks have been refused for seconds.
    pub pressed: bool,
    /// Lately a check that lacked units did not wait for the issuer, or did in vain: only a share
    /// serves such checks.
    pub needs_share: bool,
    /// Units of a rate that share `rev` had no room for; they left the cell when it was taken in.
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
            clump: 1,
            urgent: true,
            pressed: false,
            needs_share: false,
            surrendered: units,
        }
    }

    /// True for a line that [`Self::farewell`] made.
    #[must_use]
    pub fn is_farewell(&self) -> bool {
        self.void && self.cost == 0
    }
}

/// A check that found its cell empty asks the issuer's own bucket.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Ask {
    /// Its number, echoed by the answer.
    pub number: AskNo,
    /// The account.
    pub account: AccountId,
    /// The units it needs.
    pub cost: Units,
    /// For how long it has waited behind others at its edge, in ms: so much less it can wait at the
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

/// What becomes of shares of former epochs.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Rejoined {
    /// Each account shown, and whether its share lives on under this epoch; else it ends with its
    /// own contact.
    pub held: Vec<(AccountId, bool)>,
    /// The issuer knows everything the edge holds.
    pub complete: bool,
}

/// An edge's new share of an account, in the place of the one before.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ShareLine {
    /// The account.
    pub account: AccountId,
    /// Its number: one that is not higher than the last changes nothing.
    pub rev: Rev,
    /// What the edge may use.
    pub share: Share,
    /// Units that come along, paid for by the issuer's own bucket; 0 for permits.
    pub brings: Units,
    /// The rate is used up: a check that finds this share empty is refused without asking.
    pub used_up: bool,
}

/// Answer to an [`Ask`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AskAnswer {
    /// The ask's.
    pub number: AskNo,
    /// `None`: the check may pass, once, until [`crate::model::share::ASK_TTL_MS`] after it asked.
    /// Otherwise, the number of milliseconds before it makes sense to ask again. That is a refusal,
    /// unless it is [`AskAnswer::ASK_AGAIN`].
    pub retry_ms: Option<u64>,
    /// Whether the issuer had too little when the ask came: what is slow then is the rate, not the
    /// way.
    pub lacked: bool,
}

impl AskAnswer {
    /// The `retry_ms` of a new issuer that does not know yet how many units the rate has. The check
    /// keeps waiting and asks again. An edge of release 0.1.0 takes it as a refusal.
    pub const ASK_AGAIN: u64 = 0;
}
