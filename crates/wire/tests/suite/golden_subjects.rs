//! The values about quiet subjects whose encoding the golden files freeze.

use tollgate_core::base::ids::{Boot, Epoch};
use tollgate_core::base::tagged::Tagged;
use tollgate_core::model::account::AccountId;
use tollgate_core::protocol::command::{Command, SubjectBuckets, SubjectLine};
use tollgate_core::protocol::message::{NoRoom, NodeMessage};

#[allow(clippy::unwrap_used, reason = "a test fails by panicking")]
fn account() -> AccountId {
    AccountId::parse("live/acme/free/ip=203.0.113.7/pace/open").unwrap()
}

/// This freezes the hash of a subject too, on which the nodes of different releases must agree.
pub(crate) fn command() -> Command {
    Command::HandOverSubjects(Box::new(SubjectBuckets {
        rate: account().common(),
        epoch: Epoch(3),
        part: (1, 2),
        lines: vec![SubjectLine {
            subject: account().subject_hash(),
            parts: 3_600_000,
            kept_ms: 251,
        }],
    }))
}

pub(crate) fn no_room() -> NodeMessage {
    NodeMessage::NoRoom(Tagged(NoRoom {
        boot: Boot(7),
        accounts: vec![account()],
    }))
}
