//! What the fixtures of both test binaries do with a ledger.

#![allow(clippy::unwrap_used, clippy::panic, reason = "helpers of tests")]

use tollgate_core::base::time::LedgerTime;
use tollgate_core::ledger::Ledger;
use tollgate_core::model::account::Name;
use tollgate_core::protocol::admin::{AdminCommand, AdminReply, Change};
use tollgate_core::protocol::command::{Command, Entry, Reply};

/// Applies one command as the next log entry.
pub(crate) fn commit(ledger: &mut Ledger, time: LedgerTime, command: Command) -> Reply {
    let commands = vec![command];
    ledger
        .apply(ledger.index() + 1, &Entry { time, commands })
        .remove(0)
}

/// Has `tell` commit a change of an administrator.
pub(crate) fn administer(
    (principal, idempotency_key): (&str, Option<&str>),
    change: Change,
    tell: impl FnOnce(Command) -> Reply,
) -> AdminReply {
    let command = AdminCommand {
        principal: Name::new(principal).unwrap(),
        idempotency_key: idempotency_key.map(|key| Name::new(key).unwrap()),
        base_revision: None,
        reason: "a test".into(),
        change,
    };
    match tell(Command::Admin(Box::new(command))) {
        Reply::Admin(reply) => *reply,
        other => panic!("{other:?}"),
    }
}

/// A ledger built from the records of this one. They come back to front, because nothing may depend on their order.
pub(crate) fn restored(ledger: &Ledger) -> Ledger {
    let mut records = Vec::from_iter(ledger.records());
    records.reverse();
    let restored = Ledger::restore(records).unwrap();
    assert_eq!(restored.digest(), ledger.digest());
    restored
}
