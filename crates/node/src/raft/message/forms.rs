//! The forms in which openraft's requests and responses travel. See [`crate::raft_types::form`].

use openraft::raft::TransferLeaderError;
use serde::{Deserialize, Serialize};

use crate::raft_types::form::{EntryForm, HasForm, LogIdForm, VoteForm};
use crate::raft_types::{
    AppendRequest, SnapshotResponse, TransferRequest, TransferResponse, VoteResponse,
};

#[derive(Serialize, Deserialize)]
pub(crate) struct AppendRequestForm {
    vote: VoteForm,
    /// The entry that must precede `entries` in the follower's log.
    previous: Option<LogIdForm>,
    entries: Vec<EntryForm>,
    committed: Option<LogIdForm>,
}

impl HasForm for AppendRequest {
    type Form = AppendRequestForm;

    fn to_form(&self) -> Self::Form {
        AppendRequestForm {
            vote: self.vote.to_form(),
            previous: self.prev_log_id.to_form(),
            entries: self.entries.to_form(),
            committed: self.leader_commit.to_form(),
        }
    }

    fn from_form(form: Self::Form) -> Result<Self, String> {
        Ok(Self {
            vote: HasForm::from_form(form.vote)?,
            prev_log_id: HasForm::from_form(form.previous)?,
            entries: HasForm::from_form(form.entries)?,
            leader_commit: HasForm::from_form(form.committed)?,
        })
    }
}

#[derive(Serialize, Deserialize)]
pub(crate) struct VoteResponseForm {
    /// The voter's vote after it handled the request.
    vote: VoteForm,
    granted: bool,
    /// The last entry in the voter's log.
    last: Option<LogIdForm>,
}

impl HasForm for VoteResponse {
    type Form = VoteResponseForm;

    fn to_form(&self) -> Self::Form {
        VoteResponseForm {
            vote: self.vote.to_form(),
            granted: self.vote_granted,
            last: self.last_log_id.to_form(),
        }
    }

    fn from_form(form: Self::Form) -> Result<Self, String> {
        Ok(Self {
            vote: HasForm::from_form(form.vote)?,
            vote_granted: form.granted,
            last_log_id: HasForm::from_form(form.last)?,
        })
    }
}

#[derive(Serialize, Deserialize)]
pub(crate) struct TransferRequestForm {
    leader: VoteForm,
    successor: u64,
    /// The entry that the successor must have before it starts an election.
    last: Option<LogIdForm>,
}

impl HasForm for TransferRequest {
    type Form = TransferRequestForm;

    fn to_form(&self) -> Self::Form {
        TransferRequestForm {
            leader: self.from_leader().to_form(),
            successor: *self.to_node_id(),
            last: self.last_log_id().map(HasForm::to_form),
        }
    }

    fn from_form(form: Self::Form) -> Result<Self, String> {
        Ok(Self::new(
            HasForm::from_form(form.leader)?,
            form.successor,
            HasForm::from_form(form.last)?,
        ))
    }
}

#[derive(Serialize, Deserialize)]
pub(crate) enum TransferResponseForm {
    Accepted,
    /// The receiver no longer follows the leader that sent the request.
    VoteChanged {
        expected: VoteForm,
        actual: VoteForm,
    },
    /// The successor does not have the leader's whole log on its disk.
    LogBehind {
        expected: Option<LogIdForm>,
        actual: Option<LogIdForm>,
    },
}

impl HasForm for TransferResponse {
    type Form = TransferResponseForm;

    fn to_form(&self) -> Self::Form {
        match self {
            Ok(()) => TransferResponseForm::Accepted,
            Err(TransferLeaderError::VoteChanged { expected, actual }) => {
                let (expected, actual) = (expected.to_form(), actual.to_form());
                TransferResponseForm::VoteChanged { expected, actual }
            }
            Err(TransferLeaderError::LogNotFlushed { expected, actual }) => {
                let (expected, actual) = (expected.to_form(), actual.to_form());
                TransferResponseForm::LogBehind { expected, actual }
            }
        }
    }

    fn from_form(form: Self::Form) -> Result<Self, String> {
        Ok(match form {
            TransferResponseForm::Accepted => Ok(()),
            TransferResponseForm::VoteChanged { expected, actual } => {
                Err(TransferLeaderError::VoteChanged {
                    expected: HasForm::from_form(expected)?,
                    actual: HasForm::from_form(actual)?,
                })
            }
            TransferResponseForm::LogBehind { expected, actual } => {
                Err(TransferLeaderError::LogNotFlushed {
                    expected: HasForm::from_form(expected)?,
                    actual: HasForm::from_form(actual)?,
                })
            }
        })
    }
}

impl HasForm for SnapshotResponse {
    type Form = VoteForm;

    fn to_form(&self) -> VoteForm {
        self.vote.to_form()
    }

    fn from_form(form: VoteForm) -> Result<Self, String> {
        HasForm::from_form(form).map(Self::new)
    }
}
