//! The messages between nodes. [`tollgate_wire::codec`] encodes them and [`super::inbound`] handles
//! them.
//!
//! Every message is made of Tollgate's own types, so its bytes do not depend on openraft's version.
//! The messages are frozen, but there are two ways to extend them while builds share a cluster:
//!
//! * Add an optional field to `Extensions`, which follows every message. An older node ignores it.
//! * Append a variant to `RaftCall`. An older node answers it with `RaftAnswer::Failed`, and the
//!   connection stays usable. A new variant of `RaftAnswer` may only answer a new call.

mod append_answer;
mod forms;
#[cfg(test)]
mod tests;
mod vote_call;

use serde::{Deserialize, Serialize};
use serde_bytes::ByteBuf;
use tollgate_core::base::tagged::Advisory;
use tollgate_wire::codec;
use tollgate_wire::frame::Class;

use crate::raft_types::{
    AppendRequest, SnapshotMeta, SnapshotResponse, TransferRequest, TransferResponse, Vote,
    VoteResponse, form,
};

pub(crate) use append_answer::{AppendAnswer, AppendRange};
pub(crate) use vote_call::VoteCall;

/// Largest of all payloads in which a call or an answer travels.
const BUDGET: usize = codec::budget(Class::Append.payload_max());

/// A question to a node.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum RaftCall {
    Append(#[serde(with = "form")] AppendRequest),
    Vote(VoteCall),
    PreVote(VoteCall),
    TransferLeader(#[serde(with = "form")] TransferRequest),
    /// To the leader: prove that you lead, now. The bytes are for its
    /// [`OnConfirm`](crate::raft::consensus::OnConfirm).
    Confirm(ByteBuf),
    /// To the leader: propose these commands.
    Forward(Vec<ByteBuf>),
}

/// What a node answers.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum RaftAnswer {
    Append(AppendAnswer),
    Vote(#[serde(with = "form")] VoteResponse),
    TransferLeader(#[serde(with = "form")] TransferResponse),
    /// The read index, and what the leader's hook said.
    Confirmed(u64, ByteBuf),
    /// One outcome per command, in order.
    Forwarded(Vec<ForwardOutcome>),
    /// The call failed, with this explanation.
    Failed(String),
}

/// What became of one forwarded command.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum ForwardOutcome {
    /// Applied, with this reply.
    Applied(ByteBuf),
    /// Certainly not taken.
    NotTaken(String),
    /// May have been or may yet be applied.
    Unknown(String),
}

/// The first frame of a snapshot's stream. It is followed by the file's chunks and an empty frame.
#[derive(Debug, Serialize, Deserialize)]
pub struct SnapshotStart {
    /// The vote of the leader that sends the snapshot.
    #[serde(with = "form")]
    pub vote: Vote,
    /// What the snapshot covers.
    #[serde(with = "form")]
    pub meta: SnapshotMeta,
    /// The length of the file.
    pub bytes: u64,
}

/// The answer at the end of a snapshot's stream.
#[derive(Debug, Serialize, Deserialize)]
pub enum SnapshotAnswer {
    /// The receiver installed the snapshot or did not need it, and reports its vote.
    Done(#[serde(with = "form")] SnapshotResponse),
    /// The snapshot was not installed, for this reason.
    Failed(String),
}

/// The named, optional fields that follow every message. There are none yet.
#[derive(Serialize, Deserialize)]
struct Extensions {}

/// Encodes a message.
///
/// # Errors
/// Fails only if there is a bug in the message's type.
pub fn encode<T: Serialize>(value: &T) -> Result<Vec<u8>, String> {
    codec::encode(&(value, Advisory(Extensions {}))).map_err(|error| error.to_string())
}

/// Decodes a message from another node.
///
/// # Errors
/// Fails with a description if the bytes are not a message of this type that this build knows.
pub fn decode<T: serde::de::DeserializeOwned>(bytes: &[u8]) -> Result<T, String> {
    codec::decode::<(T, Advisory<Extensions>), BUDGET>(bytes)
        .map(|(message, _)| message)
        .map_err(|error| error.to_string())
}
