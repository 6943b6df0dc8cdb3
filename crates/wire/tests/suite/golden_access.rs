//! Samples of the changes, replies and records of tokens and approvals, and their golden bytes.

#![allow(
    clippy::unwrap_used,
    reason = "helpers of tests, which clippy does not see as such"
)]

use expect_test::expect_file;
use serde::Serialize;
use serde::de::DeserializeOwned;
use std::fmt::Debug;
use tollgate_core::base::hex;
use tollgate_core::base::ids::{NodeId, Revision};
use tollgate_core::base::tagged::Tagged;
use tollgate_core::base::time::LedgerTime;
use tollgate_core::catalog::idempotency::Holder;
use tollgate_core::ledger::admin::access::{
    AccessKey, AccessRecord, ApiUse, ChangeRequest, Decision, Difference, Outcome, Policy, Token,
};
use tollgate_core::ledger::records::{Record, RecordKey};
use tollgate_core::model::account::Name;
use tollgate_core::protocol::access::{
    AccessChange, AccessReply, AdminRole, NewToken, ResourceKind,
};
use tollgate_core::protocol::admin::{AdminReply, Change};
use tollgate_core::protocol::audit::Action;
use tollgate_core::protocol::item::TaggedItem;
use tollgate_wire::codec::{budget, decode, encode};

fn name(text: &str) -> Name {
    Name::new(text).unwrap()
}

pub(crate) fn change() -> Change {
    AccessChange::SetPolicy(ResourceKind::SELECTABLE.into()).into()
}

pub(crate) fn reply() -> AdminReply {
    AccessReply::TokenCreated(name("3f9a")).into()
}

pub(crate) fn record() -> (RecordKey, Record) {
    let (key, record) = records().remove(0);
    (RecordKey::Access(key), Record::Access(record))
}

fn changes() -> Vec<Change> {
    let (request, caller_role) = (57, AdminRole::Admin);
    let new = NewToken {
        holder: None,
        certificate: None,
        id: name("3f9a"),
        name: name("ci"),
        role: AdminRole::Operator,
        sha256: [0xab; 32],
        lifetime_ms: 1000,
        caller_role,
    };
    let id = name("3f9a");
    let changes = [
        AccessChange::CreateToken(new),
        AccessChange::RevokeToken { id, caller_role },
        AccessChange::NoteUse { caller_role },
        AccessChange::Approve {
            request,
            caller_role,
        },
        AccessChange::Reject {
            request,
            caller_role,
        },
    ];
    changes.map(Change::from).into()
}

fn replies() -> Vec<AdminReply> {
    let pending = AccessReply::Pending {
        request: 57,
        kinds: [ResourceKind::Policy].into(),
        expires_ms: 2000,
        fingerprint: change().fingerprint(),
    };
    let forbidden = AccessReply::Forbidden("no".to_owned());
    let undecidable = AccessReply::Undecidable("late".to_owned());
    [pending, forbidden, undecidable]
        .map(AdminReply::from)
        .into()
}

fn records() -> Vec<(AccessKey, AccessRecord)> {
    let (first, last) = (LedgerTime(1000), LedgerTime(2000));
    let kinds = [ResourceKind::Plans].into();
    let token = Token {
        holder: None,
        certificate: None,
        id: name("3f9a"),
        name: name("ci"),
        principal: name("token:ci:3f9a"),
        role: AdminRole::Billing,
        sha256: [0xab; 32],
        person: name("ann"),
        parent: Some(name("0b7e")),
        created: first,
        expires: last,
        revoked: Some(first),
    };
    let request = ChangeRequest {
        holder: None,
        id: 57,
        kinds: [ResourceKind::Plans].into(),
        author: name("token:ci:3f9a"),
        person: name("ann"),
        reason: "why".into(),
        revision: Revision::default(),
        created: first,
        expires: last,
        records: 1,
        diff_sha256: [0xcd; 32],
        fingerprint: 9,
        bytes: 300,
        decision: Some(Decision {
            outcome: Outcome::Approved,
            person: name("bob"),
            time: last,
            reason: "checked".into(),
        }),
    };
    let difference = Difference {
        action: Action::Update,
        resource: "plan/pro@2".into(),
        before: Some("1".into()),
        after: Some("2".into()),
    };
    vec![
        (
            AccessKey::Policy,
            AccessRecord::Policy(Tagged(Policy { kinds })),
        ),
        (
            AccessKey::Token(name("3f9a")),
            AccessRecord::Token(Box::new(Tagged(token))),
        ),
        (
            AccessKey::Use(name("ann"), AdminRole::Viewer),
            AccessRecord::Use(Tagged(ApiUse { first, last })),
        ),
        (
            AccessKey::Request(57),
            AccessRecord::Request(Box::new(Tagged(request))),
        ),
        (
            AccessKey::Part(57, 0),
            AccessRecord::Items(vec![TaggedItem::NoRoutes.into()]),
        ),
        (
            AccessKey::Part(58, 0),
            AccessRecord::Change(Box::new(change())),
        ),
        (
            AccessKey::Difference(57, 0),
            AccessRecord::Difference(Tagged(difference)),
        ),
    ]
}

/// Every kind of holder of a remembered reply.
pub(crate) fn holders() -> [Tagged<Holder>; 4] {
    let person = |token_role| Holder::Person {
        name: name("ann"),
        token_role,
    };
    let billing = person(Some(AdminRole::Billing));
    [
        billing,
        person(None),
        Holder::Credit(12),
        Holder::Request(57),
    ]
    .map(Tagged)
}

/// One line of hexadecimal digits for each sample, which must also decode to itself.
fn lines<T: Serialize + DeserializeOwned + PartialEq + Debug>(samples: &[T]) -> String {
    let line = |sample: &T| {
        let bytes = encode(sample).unwrap();
        assert_eq!(
            decode::<T, { budget(64 * 1024) }>(&bytes).as_ref(),
            Ok(sample)
        );
        hex::encode(&bytes) + "\n"
    };
    samples.iter().map(line).collect()
}

#[test]
fn tokens_and_approvals_keep_their_encoding() {
    let backup = Change::from(AccessChange::NoteBackup {
        id: name("9c1d"),
        node: NodeId(2),
        began: LedgerTime(1000),
    });
    let of_version_4 = lines(&[backup]) + &lines(&holders());
    let text = [
        lines(&changes()),
        lines(&replies()),
        lines(&records()),
        of_version_4,
    ]
    .join("\n");
    expect_file![concat!(env!("CARGO_MANIFEST_DIR"), "/testdata/access.txt")].assert_eq(&text);
}
