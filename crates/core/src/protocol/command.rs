//! The commands in the Raft log, and the replies that [`crate::ledger`] gives to them.
//!
//! An [`Entry`] is one log entry. It holds the leader's ledger time and a list of commands, each of
//! which is applied and answered separately. Any command may arrive twice or late, and a repeat
//! changes nothing. The order of enum variants is stored on disk, so add new variants only at the
//! end.

use crate::base::ids::{Boot, Epoch, Incarnation, NodeId, Nonce, Seq, SessionId, Slot, Units};
use crate::base::tagged::Tagged;
use crate::base::time::LedgerTime;
use crate::model::account::{AccountId, Environment, Name};
use crate::model::catalog::PepperId;
use crate::model::subject::SubjectHash;
use crate::protocol::admin::{AdminCommand, AdminReply};
use crate::protocol::cluster_info::ClusterId;
use crate::protocol::delivery::DeliveryReport;
use crate::protocol::direct_report::{DirectAnswer, DirectPosting};
use crate::protocol::losses::Losses;
use crate::protocol::report_date::ReportDate;
use crate::protocol::resources::FileGuard;
use crate::protocol::seats::{SeatAnswers, SeatAsks};
use serde::{Deserialize, Serialize};
use std::sync::Arc;

/// The most lines in one [`Position`], in one list of a [`Report`], or in one slot of a `Lease`. It
/// bounds the size of frames and the time to apply a command.
pub const LINES_MAX: usize = 512;

/// One log entry.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Entry {
    /// The proposing leader's guarded clock.
    pub time: LedgerTime,
    /// The commands, applied in this order.
    pub commands: Vec<Command>,
}

/// A change asked of the ledger.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Command {
    /// Gives a node that has started its boot number.
    OpenNode(OpenNode),
    /// Gives an edge that has started its boot number, in a new or an existing session.
    OpenSession(OpenSession),
    /// Slots get an owner, if their epoch is still the expected one.
    Assign(Assign),
    /// An issuer's totals.
    Position(Position),
    /// An edge's usage.
    Report(Report),
    /// A session ends.
    CloseSession(CloseSession),
    /// Advances ledger time, and does the work that is due, such as closing windows.
    Tick,
    /// A change of the catalog or a controlled correction, with its audit entry.
    Admin(Box<AdminCommand>),
    /// Names the pepper of a node that is starting. The first one becomes the cluster's.
    NamePepper(PepperId),
    /// Reports which edges are silent, and which have returned.
    Attendance(Attendance),
    /// Passes the rate buckets of slots that an issuer has lost to the next issuers.
    HandOver(Vec<Buckets>),
    /// Gives the cluster its id, unless it has one. It needs cluster version 2.
    SetClusterId(Tagged<SetClusterId>),
    /// An edge claims or renews seats. This needs cluster version 2.
    Seats(Tagged<SeatAsks>),
    /// An edge has seen a key in use from many networks. This needs cluster version 2.
    ManyNetworks(Tagged<ManyNetworks>),
    /// An issuer has counted who holds the units of some accounts. This needs cluster version 2.
    Losses(Tagged<Losses>),
    /// An edge's usage, with the time at which it happened. This needs cluster version 3.
    DatedReport(Report, Tagged<ReportDate>),
    /// The leader has sent items to a sink or webhook. This needs cluster version 3.
    Delivery(Box<Tagged<DeliveryReport>>),
    /// Counts one report of an application, at most once. This needs cluster version 4.
    DirectReport(Box<Tagged<DirectPosting>>),
    /// Like [`Self::Admin`], for a catalog file that a dry run has compared. This needs cluster version 4.
    GuardedAdmin(Box<AdminCommand>, Tagged<FileGuard>),
    /// A further part of a [`Self::HandOver`], with the buckets of quiet subjects. This needs cluster
    /// version 5.
    HandOverSubjects(Box<SubjectBuckets>),
}

/// See [`Command::ManyNetworks`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ManyNetworks {
    /// The key's public id.
    pub key: Name,
    /// The number of networks that the edge had counted within an hour.
    pub networks: u32,
}

/// See [`Command::SetClusterId`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SetClusterId {
    /// The id that the proposing node has generated.
    pub id: ClusterId,
}

/// The contents of one slot's central buckets when their issuer learned that its epoch had ended.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Buckets {
    /// The slot.
    pub slot: Slot,
    /// The epoch that is over; only the next one may use this.
    pub epoch: Epoch,
    /// A bucket without a line is full, or has been filling for at least this many milliseconds by
    /// any clock.
    pub filled_ms: u64,
    /// The index of this part, and the number of parts. The parts count only if all of them arrive.
    pub part: (u16, u16),
    /// Rates that were in use.
    pub lines: Vec<BucketLine>,
}

/// One rate of [`Buckets`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct BucketLine {
    /// The account.
    pub account: AccountId,
    /// The contents of its central bucket, in [parts](crate::model::rate::Bucket::parts) of a unit.
    pub parts: u64,
    /// For how many milliseconds the account must be remembered, which is until its bucket would be
    /// full under this and all earlier limits.
    pub kept_ms: u64,
}

/// Buckets of the quiet subjects of one rate. They are one of the parts that [`Buckets::part`] counts.
///
/// This is not tagged, because a handover can have millions of lines, and it is never stored outside the log.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SubjectBuckets {
    /// The common account of the rate.
    pub rate: AccountId,
    /// The epoch that is over; only the next one may use this.
    pub epoch: Epoch,
    /// The index of this part, and the number of all parts of the slot.
    pub part: (u16, u16),
    /// The buckets that were not full.
    pub lines: Vec<SubjectLine>,
}

/// One bucket of [`SubjectBuckets`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SubjectLine {
    /// The hash of the user, the address or the attribute's value.
    pub subject: SubjectHash,
    /// See [`BucketLine::parts`].
    pub parts: u64,
    /// See [`BucketLine::kept_ms`].
    pub kept_ms: u64,
}

/// See [`Command::Attendance`]. Each list has at most [`LINES_MAX`] boots.
/// [`crate::ledger::tables::absence`] explains why a wrong, late or repeated one does no harm.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Attendance {
    /// Edges that have been silent: they are absent from now on.
    pub silent: Vec<Boot>,
    /// Edges whose absence, under this log index, has lasted longer than any share.
    pub gone: Vec<(Boot, u64)>,
    /// Absent edges that have sent a message again.
    pub back: Vec<Boot>,
}

/// See [`Command::OpenNode`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct OpenNode {
    /// The node, by the id in its data directory.
    pub node: NodeId,
    /// Its start number; the same one gets the same boot.
    pub nonce: Nonce,
}

/// See [`Command::OpenSession`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct OpenSession {
    /// The session to resume from the journal, or `None` for a new one.
    pub session: Option<SessionId>,
    /// The start number. The journal counts starts, and an edge without one chooses a random
    /// number.
    pub nonce: Nonce,
    /// The edge's name in its certificate.
    pub identity: Name,
    /// The incarnation that the edge expects. The command is refused if the cluster has another.
    pub incarnation: Incarnation,
}

/// See [`Command::Assign`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Assign {
    /// Slots with the epoch each is expected to have.
    pub slots: Vec<(Slot, Epoch)>,
    /// The new owner.
    pub node: NodeId,
    /// Its boot; refused unless this is the node's latest.
    pub boot: Boot,
}

/// An issuer's totals of the units that it has acquired and returned under one epoch.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Position {
    /// The slot.
    pub slot: Slot,
    /// The epoch the totals belong to.
    pub epoch: Epoch,
    /// At most [`LINES_MAX`] accounts of the slot.
    pub lines: Vec<PositionLine>,
}

/// One account of a [`Position`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PositionLine {
    /// The account.
    pub account: AccountId,
    /// The total to acquire under this epoch, as far as the ledger has room.
    pub acquired_total: Units,
    /// The total returned under this epoch. It can exceed the acquired total, because edges also
    /// surrender units of earlier epochs.
    pub returned_total: Units,
}

/// A numbered statement of what an edge admitted since the report before.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Report {
    /// The stream it belongs to.
    pub session: SessionId,
    /// The boot that sends it; not part of the hash, so that a later boot can send it again.
    pub boot: Boot,
    /// Its number. It is applied only if this directly follows the last applied number.
    pub seq: Seq,
    /// [`Report::content_hash`] of the lines.
    pub hash: u64,
    /// The usage of quota accounts.
    pub spent: Vec<SpentLine>,
    /// The usage of meters, for billing.
    pub usage: Vec<UsageLine>,
}

/// Use of one quota account.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct SpentLine {
    /// The account.
    pub account: AccountId,
    /// Units that were leased before they were spent.
    pub leased: Units,
    /// Units admitted without a lease (debt, `allow`): counted in `excess`.
    pub unleased: Units,
}

/// Use of one meter by one key.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct UsageLine {
    /// Live or test.
    pub environment: Environment,
    /// The license that is billed.
    pub license: Name,
    /// The key that was presented.
    pub key: Name,
    /// What was counted.
    pub meter: Name,
    /// How much.
    pub units: Units,
}

/// See [`Command::CloseSession`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CloseSession {
    /// The session.
    pub session: SessionId,
    /// The boot that closes it; a fenced one is refused.
    pub boot: Boot,
    /// Its last report; the close waits until that is applied.
    pub last_seq: Seq,
}

/// The answer to one [`Command`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Reply {
    /// To [`Command::OpenNode`].
    OpenNode(OpenNodeReply),
    /// To [`Command::OpenSession`].
    OpenSession(OpenSessionReply),
    /// To [`Command::Assign`]: the slots that changed owner, with their new epochs.
    Assign(AssignReply),
    /// To [`Command::Position`].
    Position(PositionReply),
    /// To [`Command::Report`] and [`Command::DatedReport`].
    Report(ReportReply),
    /// To [`Command::CloseSession`].
    CloseSession(ReportReply),
    /// To [`Command::Tick`].
    Tick(LedgerTime),
    /// To [`Command::Admin`].
    Admin(Box<AdminReply>),
    /// The bytes were no command. Only release 0.1.0 gave this reply. A node now stops instead.
    Malformed(Arc<str>),
    /// To [`Command::NamePepper`].
    NamePepper(NamePepperReply),
    /// To a command whose sender sees the result in its replica.
    Noted,
    /// To [`Command::Seats`].
    Seats(Tagged<SeatAnswers>),
    /// To [`Command::DirectReport`].
    DirectReport(Box<Tagged<DirectAnswer>>),
}

/// Answer to [`OpenNode`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum OpenNodeReply {
    /// The boot that goes with the nonce.
    Boot(Boot),
    /// A later start of this node already has a boot number, so this process must stop.
    StaleNonce {
        /// The newest start number seen.
        last: Nonce,
    },
}

/// Answer to [`Command::NamePepper`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum NamePepperReply {
    /// It is the cluster's.
    Same,
    /// The cluster's is another one: the node must not serve.
    Other {
        /// The cluster's.
        cluster: PepperId,
    },
}

/// Answer to [`OpenSession`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum OpenSessionReply {
    /// The session is open under this boot; older boots of it are fenced.
    Opened {
        /// The session.
        session: SessionId,
        /// The boot.
        boot: Boot,
        /// The last report applied.
        last_seq: Seq,
    },
    /// A later start has resumed this session, so this process must stop.
    StaleNonce {
        /// The newest start number seen.
        last: Nonce,
    },
    /// No such session was ever given out, or not to this identity.
    Unknown,
    /// The session ended, by close or by retention.
    Expired,
    /// The cluster has another incarnation, so the edge must open a new session.
    OtherIncarnation {
        /// The cluster's.
        current: Incarnation,
    },
    /// The identity has the maximum number of open sessions. An edge with a journal avoids this by
    /// resuming its session. An abandoned session expires after 35 days of silence.
    TooMany {
        /// How many are kept.
        limit: u64,
    },
}

/// Answer to [`Assign`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum AssignReply {
    /// The slots that changed, with their new epochs; those with another epoch than expected are
    /// left out.
    Assigned(Vec<(Slot, Epoch)>),
    /// The boot is not the node's latest: nothing changed.
    StaleBoot {
        /// The node's latest boot, if it ever had one.
        latest: Option<Boot>,
    },
}

/// Answer to [`Position`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PositionReply {
    /// The slot.
    pub slot: Slot,
    /// The epoch the position named.
    pub epoch: Epoch,
    /// The outcome.
    pub outcome: PositionOutcome,
}

/// What became of a [`Position`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum PositionOutcome {
    /// The outcome of each line, in order.
    Lines(Vec<(AccountId, LineOutcome)>),
    /// The slot has another epoch: nothing changed.
    WrongEpoch {
        /// The slot's epoch.
        current: Epoch,
    },
}

/// What became of one line of a [`Position`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum LineOutcome {
    /// The totals that the ledger has recorded.
    Stands {
        /// May be less than asked.
        acquired_total: Units,
        /// Returned in all under this epoch.
        returned_total: Units,
    },
    /// The account has no limit now. Returned units were still counted.
    NoLimit {
        /// The total that was acquired earlier.
        acquired_total: Units,
        /// Returned in all under this epoch.
        returned_total: Units,
    },
    /// The account does not hash to the slot.
    WrongSlot,
}

/// Answer to [`Report`] and [`CloseSession`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ReportReply {
    /// Everything up to here is applied; this report too.
    Settled {
        /// The last applied.
        last_seq: Seq,
    },
    /// A report before this one is missing.
    Gap {
        /// The number that is next.
        expected: Seq,
    },
    /// A later boot of the session exists.
    Fenced,
    /// No such session was ever given out.
    Unknown,
    /// The session ended.
    Expired,
    /// A report with this number and different contents was applied. This one is never
    /// acknowledged.
    HashMismatch {
        /// The number.
        seq: Seq,
    },
}

impl Report {
    /// Hash of what the report says: session, number and lines, without the boot.
    #[must_use]
    pub fn content_hash(
        session: SessionId,
        seq: Seq,
        spent: &[SpentLine],
        usage: &[UsageLine],
    ) -> u64 {
        crate::base::digest::hash64(&(session, seq, spent, usage))
    }
}
