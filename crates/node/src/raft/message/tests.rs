//! The golden bytes of the messages between nodes. Released builds send these bytes, so a line here
//! never changes, and a new variant adds one.

use super::*;
use crate::raft_types::form::tests::{bytes, log_id, membership, snapshot_meta};
use crate::raft_types::{LogId, Payload, RaftEntry};
use openraft::raft::TransferLeaderError;
use serde::de::DeserializeOwned;
use std::fmt::Debug;

/// The end of a message without extensions: a byte string that holds an empty CBOR map.
const NO_EXTENSIONS: &str = "01 a0";

#[track_caller]
fn golden<T: Serialize + DeserializeOwned + Debug>(message: &T, hex: &str) {
    let expected = bytes(&format!("{hex} {NO_EXTENSIONS}"));
    assert_eq!(encode(message).unwrap(), expected);
    let decoded: T = decode(&expected).unwrap();
    assert_eq!(encode(&decoded).unwrap(), expected);
    assert_eq!(format!("{decoded:?}"), format!("{message:?}"));
}

fn leader() -> Vote {
    Vote::new_committed(3, 2)
}

fn candidate() -> Vote {
    Vote::new(4, 1)
}

#[test]
fn calls_keep_their_bytes() {
    let entry = |index, payload| RaftEntry {
        log_id: LogId::new_term_index(3, index),
        payload,
    };
    let append = AppendRequest {
        vote: leader(),
        prev_log_id: Some(LogId::new_term_index(2, 9)),
        entries: vec![
            entry(10, Payload::Blank),
            entry(11, Payload::Normal(vec![7, 8].into())),
            entry(12, Payload::Membership(membership())),
        ],
        leader_commit: Some(LogId::new_term_index(2, 8)),
    };
    golden(
        &RaftCall::Append(append),
        "00 03010201 010209 03 030a00 030b01020708 030c02010101020103613a310203623a32 010208",
    );
    let mut request = VoteCall {
        vote: candidate(),
        last: Some(log_id()),
        is_transfer: false,
    };
    golden(&RaftCall::PreVote(request), "02 04010100 0103fbe803 00");
    request.is_transfer = true;
    golden(&RaftCall::Vote(request), "01 04010100 0103fbe803 01");
    golden(
        &RaftCall::TransferLeader(TransferRequest::new(leader(), 5, Some(log_id()))),
        "03 03010201 05 0103fbe803",
    );
    golden(&RaftCall::Confirm(ByteBuf::from([7, 8])), "04 020708");
    golden(&RaftCall::Forward(vec![ByteBuf::from([7])]), "05 01 0107");
}

#[test]
fn answers_keep_their_bytes() {
    golden(&RaftAnswer::Append(AppendAnswer::Appended), "00 00");
    golden(
        &RaftAnswer::Append(AppendAnswer::AppendedUpTo(Some(log_id()))),
        "00 01 0103fbe803",
    );
    golden(&RaftAnswer::Append(AppendAnswer::Conflict), "00 02");
    golden(
        &RaftAnswer::Append(AppendAnswer::HigherVote(candidate())),
        "00 03 04010100",
    );
    golden(
        &RaftAnswer::Vote(VoteResponse::new(candidate(), Some(log_id()), true)),
        "01 04010100 01 0103fbe803",
    );
    golden(&RaftAnswer::TransferLeader(Ok(())), "02 00");
    let changed = TransferLeaderError::VoteChanged {
        expected: leader(),
        actual: candidate(),
    };
    golden(
        &RaftAnswer::TransferLeader(Err(changed)),
        "02 01 03010201 04010100",
    );
    let behind = TransferLeaderError::LogNotFlushed {
        expected: Some(log_id()),
        actual: None,
    };
    golden(
        &RaftAnswer::TransferLeader(Err(behind)),
        "02 02 0103fbe803 00",
    );
    golden(&RaftAnswer::Confirmed(9, ByteBuf::from([7])), "03 09 0107");
    let fates = vec![
        ForwardOutcome::Applied(ByteBuf::from([7])),
        ForwardOutcome::NotTaken("a".into()),
        ForwardOutcome::Unknown("b".into()),
    ];
    golden(&RaftAnswer::Forwarded(fates), "04 03 000107 010161 020162");
    golden(&RaftAnswer::Failed("a".into()), "05 0161");
}

#[test]
fn snapshot_messages_keep_their_bytes() {
    let start = SnapshotStart {
        vote: leader(),
        meta: snapshot_meta(),
        bytes: 9,
    };
    golden(
        &start,
        "03010201 0103fbe803 010207 010101020103613a310203623a32 00 09",
    );
    let done = SnapshotAnswer::Done(SnapshotResponse::new(leader()));
    golden(&done, "00 03010201");
    golden(&SnapshotAnswer::Failed("a".into()), "01 0161");
}

#[test]
fn an_extension_of_a_later_build_is_ignored() {
    #[derive(Serialize)]
    struct Later {
        priority: u8,
    }
    let call = RaftCall::Confirm(ByteBuf::from([7]));
    let sent = codec::encode(&(&call, Advisory(Later { priority: 3 }))).unwrap();
    assert!(matches!(decode(&sent), Ok(RaftCall::Confirm(question)) if question == [7]));
}

#[test]
fn a_call_of_a_later_build_is_an_error() {
    let error = decode::<RaftCall>(&bytes("7f 00 01a0")).unwrap_err();
    assert!(error.contains("127"), "{error}");
}
