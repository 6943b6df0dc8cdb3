//! Applies a command once for each idempotency key, and decides which replies are remembered.
//!
//! From cluster version 4 on, a refusal is not remembered, so its sender can remove the cause and
//! repeat the command under the same key. A delayed copy of a refused command can therefore still
//! take effect, but only once. Older versions remember refusals.

use super::{AdminLayer, judge};
use crate::catalog::idempotency::{Holder, Remembered};
use crate::protocol::access::{AccessReply, ResourceKind};
use crate::protocol::admin::{AdminCommand, AdminReply};
use crate::protocol::resources::FileGuard;
use crate::protocol::rules::Rule;

impl AdminLayer {
    /// True if a reply is remembered under the command's idempotency key. The command then gets that
    /// reply, whatever has changed since.
    #[must_use]
    pub fn has_answered(&self, command: &AdminCommand) -> bool {
        let key = command.idempotency_key.as_ref();
        key.is_some_and(|key| self.catalog.replies.find(&command.principal, key).is_some())
    }
}

pub(super) fn apply_once(
    ledger: &mut AdminLayer,
    command: &AdminCommand,
    guard: Option<FileGuard>,
) -> AdminReply {
    let Some(key) = &command.idempotency_key else {
        return judge(ledger, command, guard);
    };
    let content = command.content_hash();
    if let Some(remembered) = ledger.catalog.replies.find(&command.principal, key) {
        return if remembered.content == content {
            remembered.reply.clone()
        } else {
            AdminReply::IdempotencyMismatch
        };
    }
    let reply = judge(ledger, command, guard);
    let remembered = Remembered {
        principal: command.principal.clone(),
        key: key.clone(),
        content,
        reply: reply.clone(),
    };
    if ledger.follows(Rule::PersonalIdempotency) {
        if let Some(holder) = holder_of(ledger, &remembered) {
            ledger.catalog.replies.remember(holder, remembered);
        }
    } else if !stays_refused(&reply) {
        ledger.catalog.replies.remember_in_ring(remembered);
    }
    reply
}

/// True if the command names a base revision or a census that never comes again. No cluster version
/// remembers such a reply.
fn stays_refused(reply: &AdminReply) -> bool {
    match reply {
        AdminReply::Conflict { expected, current } => expected < current,
        AdminReply::Held { .. } => true,
        _ => false,
    }
}

/// For whom or what a reply is kept, or `None` if it is not kept.
fn holder_of(ledger: &AdminLayer, remembered: &Remembered) -> Option<Holder> {
    match &remembered.reply {
        reply if reply.is_refusal() => return None,
        AdminReply::CreditAdded { credit, .. } if ledger.credits.records.contains(credit) => {
            return Some(Holder::Credit(*credit));
        }
        AdminReply::Access(reply) => {
            if let AccessReply::Pending { request, kinds, .. } = &reply.0
                && kinds.contains(&ResourceKind::Credits)
                && ledger.change_request(*request).is_some()
            {
                return Some(Holder::Request(*request));
            }
        }
        _ => {}
    }
    Some(Holder::Person {
        name: ledger.person_of(&remembered.principal),
        token_role: ledger.token_of(&remembered.principal).map(|it| it.role),
    })
}

/// Puts the replies of an older cluster version under the rules of version 4.
pub(super) fn assign_holders(ledger: &mut AdminLayer) {
    let replies = ledger.catalog.replies.iter();
    let holders: Vec<_> = replies
        .map(|(number, it)| (*number, holder_of(ledger, it)))
        .collect();
    for (number, holder) in holders {
        match holder {
            Some(holder) => ledger.catalog.replies.set_holder(number, holder),
            None => ledger.catalog.replies.forget(number),
        }
    }
}
