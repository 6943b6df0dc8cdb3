//! The interface through which the rest of the node uses Raft: to commit a command, to confirm that
//! the replica is current, and to learn which node leads.
//!
//! It keeps openraft's types out of the issuer, the edge protocol and the admin API, and Raft sees
//! their commands only as bytes. [`Proposer`] adds the encoding of commands and replies.

use crate::raft_types::batch::COMMAND_BYTES_MAX;
use futures::future::BoxFuture;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;
use tollgate_core::base::ids::NodeId;
use tollgate_core::protocol::command::{Command, Reply};
use tollgate_wire::codec;

pub use tollgate_node_core::raft::{ProposeError, RaftStatus};

/// How long a proposal is waited for before its outcome counts as unknown.
pub const PROPOSE_DEADLINE: Duration = Duration::from_secs(3);

/// The progress of the latest snapshot that a leader sent to this process. All fields are 0 before
/// the first.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Transfer {
    /// Bytes that are here.
    pub received: u64,
    /// Bytes in all.
    pub bytes: u64,
    /// Whether it is still coming, or being installed.
    pub is_under_way: bool,
}

/// Answer of the leader to a confirmation.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Confirmed {
    /// The view is current once this index is applied.
    pub read_index: u64,
    /// What [`OnConfirm`] said at the leader.
    pub answer: Vec<u8>,
}

/// Why a view could not be confirmed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the replica is not confirmed as current: {0}")]
pub struct ConfirmError(pub String);

/// The leader's handler for a confirmation request, which returns the response.
pub type OnConfirm = Arc<dyn Fn(NodeId, &[u8]) -> Vec<u8> + Send + Sync>;

/// Raft, as the rest of the node sees it.
pub trait Consensus: Send + Sync + 'static {
    /// Commits and applies a command through the leader, and returns its encoded reply within
    /// [`PROPOSE_DEADLINE`]. Commands that one caller proposes in sequence keep their order.
    ///
    /// The command waits up to `patience` for others to share its log entry. That time counts
    /// toward the deadline and must be far shorter.
    fn propose(
        &self,
        command: Vec<u8>,
        patience: Duration,
    ) -> BoxFuture<'_, Result<Vec<u8>, ProposeError>>;

    /// Performs a ReadIndex at the leader, which proves its leadership *after* the request arrives.
    /// The leader also passes `question` to its [`OnConfirm`].
    fn confirm(&self, question: Vec<u8>) -> BoxFuture<'_, Result<Confirmed, ConfirmError>>;

    /// Follows where Raft stands.
    fn standing(&self) -> watch::Receiver<RaftStatus>;

    /// Follows the index of the last entry applied here.
    fn applied(&self) -> watch::Receiver<Option<u64>>;

    /// See [`Transfer`].
    fn transfer(&self) -> Transfer {
        Transfer::default()
    }
}

/// Proposes commands and reads their replies. Clones share the way to the log.
#[derive(Clone)]
pub struct Proposer {
    consensus: Arc<dyn Consensus>,
}

const REPLY_BUDGET: usize = codec::budget(4 * COMMAND_BYTES_MAX);

impl Proposer {
    /// Proposes through `consensus`.
    #[must_use]
    pub fn new(consensus: Arc<dyn Consensus>) -> Self {
        Self { consensus }
    }

    /// Proposes one command and returns within [`PROPOSE_DEADLINE`]. The Raft layer enforces that
    /// deadline, because a timer per command costs a twentieth of a commit's CPU time.
    ///
    /// # Errors
    /// [`ProposeError`].
    pub async fn propose(&self, command: &Command) -> Result<Reply, ProposeError> {
        self.propose_within(command, Duration::ZERO).await
    }

    /// Proposes a command that is not urgent. It is sent with the next urgent one, or after
    /// `patience`.
    ///
    /// # Errors
    /// [`ProposeError`].
    pub async fn propose_within(
        &self,
        command: &Command,
        patience: Duration,
    ) -> Result<Reply, ProposeError> {
        let bytes =
            codec::encode(command).map_err(|error| ProposeError::NotTaken(error.to_string()))?;
        if bytes.len() > COMMAND_BYTES_MAX {
            return Err(ProposeError::TooLarge {
                found: bytes.len(),
                limit: COMMAND_BYTES_MAX,
            });
        }
        let answered = self.consensus.propose(bytes, patience).await?;
        codec::decode::<Reply, REPLY_BUDGET>(&answered).map_err(|error| {
            ProposeError::UnknownFate(format!("its reply cannot be decoded: {error}"))
        })
    }
}
