//! Computes the diff of a change without making it.
//!
//! A change of the catalog runs on a copy of the records that it names, as in a dry run. Other
//! changes are described by the record that they concern and the values that they ask for. The diff
//! depends on nothing else, so an unrelated change leaves it as it was.

use super::records::Difference;
use super::{tokens, unchanged};
use crate::base::hex;
use crate::base::time::LedgerTime;
use crate::ledger::admin::{AdminLayer, beyond_out, billing, credits, execute};
use crate::ledger::tables::audit;
use crate::model::account::{Environment, Name};
use crate::model::calendar::StatedCalendar;
use crate::protocol::access::AccessChange;
use crate::protocol::admin::{AdminCommand, AdminReply, Change, Item};
use crate::protocol::audit::Action;
use crate::protocol::credentials::{ImportedKey, KeyChange};
use crate::protocol::delivery::{DestinationAction, DestinationChange};
use crate::protocol::seats::SeatId;
use serde_json::{Value, json};
use sha2::{Digest, Sha256};

/// A diff with at least one entry, or the reply to a change that would fail or change nothing.
pub(super) type Preview = Result<Vec<Difference>, AdminReply>;

/// The diff of a change. Records get `time` wherever they would get the present time, so that the
/// diffs of a request and of its approval can be compared.
pub(super) fn preview(ledger: &AdminLayer, command: &AdminCommand, time: LedgerTime) -> Preview {
    let on_copy = |named: &[Item]| try_on_copy(ledger, command, time, named);
    let of_key = |id: &Name, license: &Name| on_copy(&naming(ledger, license, Some(id)));
    let of_known_key = |id: &Name| match ledger.catalog.key(id.as_str()) {
        Some(key) => of_key(id, &key.license),
        None => Err(AdminReply::NotFound(format!("key {id}").into())),
    };
    match &command.change {
        Change::Apply { items } => on_copy(items),
        Change::CreateKey { id, license, .. } => of_key(id, license),
        Change::CreateRestrictedKey(key) => of_key(&key.id, &key.license),
        Change::RotateKey { key, .. } => of_known_key(key),
        Change::Keys(change) => match &change.0 {
            KeyChange::CreateSharedSecret(key) => of_key(&key.id, &key.license),
            KeyChange::SetSuspended { key, .. } => of_known_key(key),
            KeyChange::Import(keys) => import(ledger, keys),
        },
        Change::SetLicenseStatus { license, .. } => on_copy(&naming(ledger, license, None)),
        Change::AddCredit(credit) => {
            // The copy has no orders.
            if let Some(reply) = credits::reply_to_known_order(ledger, credit) {
                return Err(reply);
            }
            let mut diff = on_copy(&naming(ledger, &credit.license, None))?;
            // A credit gets its number when it is added.
            for entry in &mut diff {
                entry.resource = format!("credit/{}", credit.license).into();
            }
            Ok(diff)
        }
        Change::VoidCredit { credit: id } => {
            let missing = || AdminReply::NotFound(format!("credit {id}").into());
            let it = ledger.credit(*id).ok_or_else(missing)?;
            // The spent units are left out, because they can grow until the change is approved.
            let before = json!({ "license": it.license, "meter": it.meter, "units": it.units });
            Ok(vec![entry(format!("credit/{id}"), Some(before), None)])
        }
        Change::Billing(change) => {
            let (resource, before, after) = billing::preview(ledger, command, change)?;
            Ok(vec![entry(resource, before, Some(after))])
        }
        Change::Destination(change) => destination(ledger, command, change, time),
        Change::AssignSeat(id) => assign_seat(ledger, id),
        Change::ReleaseSeat(id) => match ledger.seat(id) {
            Some(seat) => {
                let before = json!({ "assigned": seat.assigned });
                Ok(vec![entry(format!("seat/{}", id.0), Some(before), None)])
            }
            None => Err(AdminReply::NotFound(format!("seat {}", id.0).into())),
        },
        Change::WriteOff { account, units, .. } => {
            let missing = || AdminReply::NotFound(format!("account {account}").into());
            let row = ledger.account(account).ok_or_else(missing)?;
            if let Some(problem) = beyond_out(*units, row.out) {
                return Err(AdminReply::Invalid(vec![problem]));
            }
            let before = json!({ "written_off": row.written_off });
            let after = json!({ "written_off": row.written_off.saturating_add(*units) });
            Ok(vec![Difference {
                action: Action::WriteOff,
                ..entry(format!("account/{account}"), Some(before), Some(after))
            }])
        }
        Change::Access(change) => access(ledger, command, change),
        // These never need approval.
        Change::Stage { .. }
        | Change::Commit { .. }
        | Change::RevokeKey { .. }
        | Change::AddNode { .. }
        | Change::RemoveNode { .. }
        | Change::SetNodeDrained { .. }
        | Change::RaiseClusterVersion { .. } => Err(unchanged(ledger)),
    }
}

fn try_on_copy(
    ledger: &AdminLayer,
    command: &AdminCommand,
    time: LedgerTime,
    named: &[Item],
) -> Preview {
    let mut copy = ledger.bare_copy();
    for item in named {
        ledger.catalog.copy_named(item, &mut copy.catalog);
    }
    run_on(copy, command, time)
}

fn run_on(mut copy: AdminLayer, command: &AdminCommand, time: LedgerTime) -> Preview {
    copy.keeps_long_audit_values = true;
    copy.meta.time = time;
    let reply = execute(&mut copy, command);
    let entries = copy.take_audit().into_iter();
    let diff: Vec<_> = entries
        .map(|entry| Difference {
            action: entry.action,
            resource: entry.resource,
            before: entry.before,
            after: entry.after,
        })
        .collect();
    if diff.is_empty() {
        Err(reply)
    } else {
        Ok(diff)
    }
}

/// Items that name a license with its customer and plan, and a key, so that those are copied.
fn naming(ledger: &AdminLayer, license: &Name, key: Option<&Name>) -> Vec<Item> {
    let known = ledger.catalog.license(license.as_str());
    let of_license = known.map(|known| Item::License {
        id: license.clone(),
        customer: known.customer.clone(),
        plan: known.plan.clone(),
        version: None,
        status: None,
        calendar: StatedCalendar::default(),
        on_switch: None,
    });
    let of_key = key.map(|id| Item::Key {
        id: id.clone(),
        license: license.clone(),
        environment: Environment::Live,
        mac: None,
    });
    of_license.into_iter().chain(of_key).collect()
}

fn entry(resource: String, before: Option<Value>, after: Option<Value>) -> Difference {
    Difference {
        action: match (&before, &after) {
            (None, _) => Action::Create,
            (Some(_), Some(_)) => Action::Update,
            (Some(_), None) => Action::Remove,
        },
        resource: resource.into(),
        before: before.map(|value| audit::whole(&value)),
        after: after.map(|value| audit::whole(&value)),
    }
}

fn import(ledger: &AdminLayer, keys: &[ImportedKey]) -> Preview {
    let plan = (ledger.catalog.plan_import(keys)).map_err(AdminReply::Invalid)?;
    if plan.new.is_empty() {
        return Err(unchanged(ledger));
    }
    let of_key = |key: &&ImportedKey| {
        let fingerprint = hex::encode(&Sha256::digest(key.mac.hmac)[..4]);
        let after = json!({ "license": key.license, "label": key.name, "terms": key.terms });
        entry(format!("key/imported/{fingerprint}"), None, Some(after))
    };
    Ok(plan.new.iter().map(of_key).collect())
}

/// Runs the change on a copy of the destination and its rejections.
fn destination(
    ledger: &AdminLayer,
    command: &AdminCommand,
    change: &DestinationChange,
    time: LedgerTime,
) -> Preview {
    let mut copy = ledger.bare_copy();
    ledger.copy_destination(&change.id, &mut copy);
    let mut diff = run_on(copy, command, time)?;
    // The copy has no progress, and its zeros would tell the approver that nothing is undelivered.
    for entry in &mut diff {
        for text in [&mut entry.before, &mut entry.after].into_iter().flatten() {
            if let Ok(Value::Object(mut fields)) = serde_json::from_str(text) {
                fields
                    .retain(|name, _| !["cursor", "pending", "rejected"].contains(&name.as_str()));
                if let DestinationAction::Create { from_oldest, .. } = change.action {
                    fields.insert("from_oldest".to_owned(), from_oldest.into());
                }
                *text = audit::whole(&Value::Object(fields));
            }
        }
    }
    Ok(diff)
}

fn assign_seat(ledger: &AdminLayer, id: &SeatId) -> Preview {
    let license = &id.license;
    if ledger.catalog.license(license.as_str()).is_none() {
        return Err(AdminReply::NotFound(format!("license {license}").into()));
    }
    if ledger.seat(id).is_some_and(|seat| seat.assigned) {
        return Err(unchanged(ledger));
    }
    let after = json!({ "assigned": true });
    Ok(vec![entry(format!("seat/{id}"), None, Some(after))])
}

fn access(ledger: &AdminLayer, command: &AdminCommand, change: &AccessChange) -> Preview {
    match change {
        AccessChange::CreateToken(new) => {
            let token = tokens::plan(ledger, &command.principal, new)?;
            let mut after = json!({
                "token_name": token.name, "role": token.role, "person": token.person,
                "parent": token.parent, "lifetime_ms": new.lifetime_ms,
            });
            if let Some(holder) = &token.holder {
                after["holder"] = json!(holder);
            }
            Ok(vec![entry(format!("token/{}", new.id), None, Some(after))])
        }
        AccessChange::SetPolicy(kinds) if *kinds != ledger.approval_policy() => {
            let before = json!({ "kinds": ledger.approval_policy() });
            let (resource, after) = (
                super::policy::RESOURCE.to_owned(),
                json!({ "kinds": kinds }),
            );
            Ok(vec![entry(resource, Some(before), Some(after))])
        }
        AccessChange::SetPolicy(_)
        | AccessChange::RevokeToken { .. }
        | AccessChange::RevokeCertificate { .. }
        | AccessChange::AdoptEdges
        | AccessChange::EndPortalSessions(_)
        | AccessChange::Portal(..)
        | AccessChange::NoteUse { .. }
        | AccessChange::NoteBackup { .. }
        | AccessChange::Approve { .. }
        | AccessChange::Reject { .. } => Err(unchanged(ledger)),
    }
}

/// The SHA-256 that pins a diff. Each string is hashed after its length, and an absent one is empty.
pub(super) fn sha256(diff: &[Difference]) -> [u8; 32] {
    let mut hash = Sha256::new();
    for entry in diff {
        let [before, after] = [&entry.before, &entry.after].map(|it| it.as_deref().unwrap_or(""));
        for text in [entry.action.as_str(), &entry.resource, before, after] {
            hash.update((text.len() as u64).to_le_bytes());
            hash.update(text);
        }
    }
    hash.finalize().into()
}
