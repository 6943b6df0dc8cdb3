//! openraft's types with this project's parameters. Other modules import them from here.
//!
//! A term has at most one leader (`leader_id_std`), so a log id is a term and an index, and a vote
//! names one candidate. [`batch`] is the format of an entry's content, and `form` converts
//! openraft's values to the types that are stored and sent. Both storage and replication build on
//! this module.

pub mod batch;
pub(crate) mod form;

use std::fmt;
use std::sync::Arc;

use openraft::alias;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

openraft::declare_raft_types!(
    /// What the log of this project carries: opaque batches in, opaque replies out.
    pub TypeConfig:
        D = EncodedBatch,
        R = EncodedReplies,
        NodeId = u64,
        Node = openraft::BasicNode,
        LeaderId = openraft::impls::leader_id_std::LeaderId<u64, u64>,
);

/// A log entry's id: term and index.
pub type LogId = alias::LogIdOf<TypeConfig>;
/// A vote: term, candidate, and whether a quorum granted it.
pub type Vote = alias::VoteOf<TypeConfig>;
/// A log entry.
pub type RaftEntry = alias::EntryOf<TypeConfig>;
/// The content of a log entry.
pub(crate) type Payload = alias::EntryPayloadOf<TypeConfig>;
/// A membership with the id of the entry that set it.
pub type StoredMembership = alias::StoredMembershipOf<TypeConfig>;
/// What a snapshot covers.
pub type SnapshotMeta = alias::SnapshotMetaOf<TypeConfig>;

/// One log entry's content: the encoded batch of commands. Cloning copies a pointer.
#[derive(Clone, PartialEq, Eq)]
pub struct EncodedBatch(pub Arc<[u8]>);

impl EncodedBatch {
    /// The encoded batch.
    #[must_use]
    pub fn bytes(&self) -> &[u8] {
        &self.0
    }
}

impl From<Vec<u8>> for EncodedBatch {
    fn from(bytes: Vec<u8>) -> Self {
        Self(bytes.into())
    }
}

impl fmt::Display for EncodedBatch {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "batch of {} bytes", self.0.len())
    }
}

impl fmt::Debug for EncodedBatch {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

impl Serialize for EncodedBatch {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_bytes(&self.0)
    }
}

impl<'de> Deserialize<'de> for EncodedBatch {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        serde_bytes::ByteBuf::deserialize(deserializer).map(|bytes| Self(bytes.into_vec().into()))
    }
}

/// The encoded replies to one batch, in the order of its commands. It is empty for Raft's own
/// entries.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct EncodedReplies(pub Vec<Vec<u8>>);

impl fmt::Display for EncodedReplies {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} replies", self.0.len())
    }
}

/// The membership itself.
pub type Membership = openraft::Membership<u64, openraft::BasicNode>;

pub(crate) type AppendRequest = openraft::raft::AppendEntriesRequest<TypeConfig>;
pub(crate) type AppendResult = openraft::raft::AppendResult<TypeConfig>;
pub(crate) type VoteRequest = openraft::raft::VoteRequest<TypeConfig>;
pub(crate) type VoteResponse = openraft::raft::VoteResponse<TypeConfig>;
pub(crate) type TransferRequest = openraft::raft::TransferLeaderRequest<TypeConfig>;
pub(crate) type TransferResponse = openraft::raft::TransferLeaderResponse<TypeConfig>;
pub(crate) type SnapshotResponse = openraft::raft::SnapshotResponse<TypeConfig>;
