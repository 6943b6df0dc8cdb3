//! Applies admin commands, which change the catalog or correct a balance.
//!
//! Every command gets an [`AdminReply`] and takes effect completely or not at all. The checks run
//! in this order: the command's form, a remembered reply for its idempotency key ([`replies`]), its
//! base revision, and its contents. Each changed record appends an entry to the audit chain
//! ([`crate::protocol::audit`]) in the same step. Files larger than one log entry go through
//! [`staging`]. The admin API has checked the caller's role, and [`access`] holds back the changes
//! that need approval.
//!
//! Remembered replies are replicated state, including their text. Rewording a message in this
//! module makes replicas of different builds diverge.

pub mod access;
mod audit;
mod billing;
mod credits;
mod destinations;
mod idempotency;
mod import;
mod incarnation;
mod keys;
mod seats;
mod trial;
mod upsert;
mod version;
mod zones;

pub use trial::Trial;

pub use crate::protocol::item::{
    ItemView, KeyView, LicenseView, PlanView, RestrictedKey, TaggedItem,
};

// These are defined in lower layers, and are also public API under this path.
pub use crate::catalog::idempotency::{self as replies, REPLIES_MAX};
pub use crate::catalog::staging::{self, STAGED_BYTES_MAX, UPLOAD_TTL_MS, UPLOADS_MAX};
pub use crate::protocol::admin::{
    AdminCommand, AdminReply, Census, Change, ITEMS_MAX, Item, PART_BYTES_MAX, PARTS_MAX,
    REASON_BYTES_MAX, items_hash, malformed_reason, parts,
};

use crate::base::ids::{NodeId, Units};
use crate::catalog::staging::{Part, PartKey};
use crate::ledger::Ledger;
use crate::model::account::{AccountId, Name};
use crate::model::catalog::{Key, LicenseStatus, Secret};
use crate::model::key_details::KeyKind;
use crate::model::problem::Problem;
use crate::model::terms::KeyTerms;
use crate::protocol::audit::Action;
use crate::protocol::credentials::KeyChange;
use audit::Statement;
use serde_json::{Value, json};
use std::sync::Arc;

impl Census {
    /// A lower bound on the units of the account that no pool or cell holds. Returns `None` if the
    /// census is outdated because the account has a new issuer.
    ///
    /// The result never grows during an epoch, because acquired units are held and every other
    /// change lowers `out`. A write-off that a census rejects once is therefore always rejected by
    /// it.
    #[must_use]
    pub fn stranded(&self, ledger: &Ledger, account: &AccountId) -> Option<Units> {
        let row = ledger.account(account)?;
        if ledger.route(account.slot()).epoch != self.epoch {
            return None;
        }
        let acquired = row.acquired_under(self.epoch);
        let since = acquired.checked_sub(self.acquired_total)?;
        Some(row.out.saturating_sub(self.held.saturating_add(since)))
    }
}

/// What is wrong with writing `units` of an account off while `out` are.
#[must_use]
pub fn beyond_out(units: Units, out: Units) -> Option<Problem> {
    let expected = match out {
        0 => "nothing: no unit of the account is out".to_owned(),
        out => format!("1 to {out}, as many as are out of the account"),
    };
    let help = "look at the account again: units settle and come back meanwhile";
    let fits = (1..=out).contains(&units);
    (!fits).then(|| Problem::new("units", units, expected, help))
}

pub(crate) fn apply(ledger: &mut Ledger, command: &AdminCommand) -> AdminReply {
    if let Some(why) = command.malformed() {
        return AdminReply::Malformed(why.into());
    }
    if let Some(problem) = ledger.version_problem(&command.change) {
        return AdminReply::Invalid(vec![problem]);
    }
    let now = ledger.time();
    ledger.catalog.staging.age(now);
    if let Change::Stage {
        upload,
        part,
        items,
    } = &command.change
    {
        return stage(ledger, command, upload, *part, items);
    }
    idempotency::apply_once(ledger, command)
}

fn stage(
    ledger: &mut Ledger,
    command: &AdminCommand,
    upload: &Name,
    part: u32,
    items: &[Item],
) -> AdminReply {
    let key = PartKey {
        principal: command.principal.clone(),
        upload: upload.clone(),
        part,
    };
    let staged = Part {
        time: ledger.time(),
        items: items.to_vec(),
    };
    match ledger.catalog.staging.stage(key, staged) {
        Some(parts) => AdminReply::Staged {
            parts: u32::try_from(parts).unwrap_or(u32::MAX),
        },
        None => AdminReply::Malformed(
            format!("upload {upload} would exceed {STAGED_BYTES_MAX} bytes: divide the file")
                .into(),
        ),
    }
}

fn judge(ledger: &mut Ledger, command: &AdminCommand) -> AdminReply {
    let current = ledger.catalog.revision();
    if let Some(expected) = command.base_revision.filter(|base| *base != current) {
        return AdminReply::Conflict { expected, current };
    }
    access::intercept(ledger, command).unwrap_or_else(|| execute(ledger, command))
}

/// Makes a change that needs no approval, or that has got it.
fn execute(ledger: &mut Ledger, command: &AdminCommand) -> AdminReply {
    match &command.change {
        Change::Access(change) => access::apply(ledger, command, change),
        Change::Apply { items } => upsert::apply(ledger, command, items),
        Change::Stage { .. } => unreachable!("staging is handled before anything is judged"),
        Change::Commit {
            upload,
            parts,
            hash,
        } => commit(ledger, command, upload, *parts, *hash),
        Change::CreateKey {
            license,
            environment,
            id,
            mac,
            valid_until,
        } => {
            let secret = Secret {
                mac: mac.clone(),
                valid_from: ledger.time(),
                valid_until: *valid_until,
            };
            let key = Key {
                id: id.clone(),
                license: license.clone(),
                environment: *environment,
                secrets: vec![secret],
                revoked_at: None,
            };
            keys::create(
                ledger,
                command,
                key,
                KeyTerms::default(),
                KeyKind::Generated,
            )
        }
        Change::CreateRestrictedKey(key) => keys::create_restricted(ledger, command, key),
        Change::Keys(change) => match &change.0 {
            KeyChange::Import(keys) => import::import(ledger, command, keys),
            KeyChange::CreateSharedSecret(key) => keys::create_shared_secret(ledger, command, key),
            KeyChange::SetSuspended { key, suspended } => {
                keys::set_suspended(ledger, command, key, *suspended)
            }
        },
        Change::Billing(change) => billing::apply(ledger, command, change),
        Change::Destination(change) => destinations::apply(ledger, command, change),
        Change::AssignSeat(id) => seats::assign(ledger, command, id),
        Change::ReleaseSeat(id) => seats::release(ledger, command, id),
        Change::RevokeKey { key } => keys::revoke(ledger, command, key),
        Change::RotateKey {
            key,
            mac,
            overlap_ms,
        } => keys::rotate(ledger, command, key, mac, *overlap_ms),
        Change::SetLicenseStatus { license, status } => {
            set_license_status(ledger, command, license, *status)
        }
        Change::WriteOff {
            account,
            units,
            census,
        } => write_off(ledger, command, account, *units, census),
        Change::AddNode { node, quic } => {
            let after = json!({ "quic": quic });
            state_node(ledger, command, Action::Create, *node, (None, Some(after)))
        }
        Change::RemoveNode { node } => {
            state_node(ledger, command, Action::Remove, *node, (None, None))
        }
        Change::SetNodeDrained { node, drained } => {
            set_node_drained(ledger, command, *node, *drained)
        }
        Change::RaiseClusterVersion { to } => version::raise(ledger, command, *to),
        Change::AddCredit(credit) => credits::add(ledger, command, credit),
    }
}

fn state_node(
    ledger: &mut Ledger,
    command: &AdminCommand,
    action: Action,
    node: NodeId,
    (before, after): (Option<Value>, Option<Value>),
) -> AdminReply {
    let revision = ledger.catalog.revision();
    ledger.state(Statement {
        principal: &command.principal,
        reason: &command.reason,
        action,
        resource: format!("node/{node}"),
        before,
        after,
        revision,
    });
    AdminReply::Done {
        revision,
        changed: 1,
    }
}

fn set_node_drained(
    ledger: &mut Ledger,
    command: &AdminCommand,
    node: NodeId,
    drained: bool,
) -> AdminReply {
    if ledger.node_boot(node).is_none() {
        return AdminReply::NotFound(format!("node {node}").into());
    }
    if !ledger.set_drained(node, drained) {
        let revision = ledger.catalog.revision();
        return AdminReply::Unchanged { revision };
    }
    let shown = |drained: bool| Some(json!({ "drained": drained }));
    let values = (shown(!drained), shown(drained));
    state_node(ledger, command, Action::Update, node, values)
}

fn commit(
    ledger: &mut Ledger,
    command: &AdminCommand,
    upload: &Name,
    parts: u32,
    hash: u64,
) -> AdminReply {
    let key = (command.principal.clone(), upload.clone());
    let Some(items) = ledger.catalog.staging.whole(&key, parts) else {
        let standing = ledger.catalog.staging.standing(&key);
        return AdminReply::NotFound(
            format!("upload {upload} ({standing} of {parts} parts)").into(),
        );
    };
    let found = items_hash(&items);
    if found != hash {
        return AdminReply::Invalid(vec![Problem::new(
            "commit.hash",
            format!("{found:016x}"),
            format!("{hash:016x}"),
            "parts of another file were staged under this name: stage all parts again",
        )]);
    }
    let reply = upsert::apply(ledger, command, &items);
    if matches!(
        reply,
        AdminReply::Done { .. } | AdminReply::Unchanged { .. }
    ) {
        ledger.catalog.staging.drop_upload(&key);
    }
    reply
}

fn set_license_status(
    ledger: &mut Ledger,
    command: &AdminCommand,
    id: &Name,
    status: LicenseStatus,
) -> AdminReply {
    let Some(license) = ledger.catalog.license(id.as_str()) else {
        return AdminReply::NotFound(format!("license {id}").into());
    };
    let item = LicenseView {
        id,
        customer: &license.customer,
        plan: &license.plan,
        version: license.version,
        status: Some(status),
        calendar: &license.calendar,
        on_switch: None,
        terms: ledger.catalog.license_terms(id.as_str()),
    }
    .to_item();
    upsert::apply(ledger, command, std::slice::from_ref(&item))
}

fn write_off(
    ledger: &mut Ledger,
    command: &AdminCommand,
    account: &AccountId,
    units: Units,
    census: &Census,
) -> AdminReply {
    let Some(before) = ledger.account(account).copied() else {
        return AdminReply::NotFound(format!("account {account}").into());
    };
    if let Some(problem) = beyond_out(units, before.out) {
        return AdminReply::Invalid(vec![problem]);
    }
    // Since the count others may have written the same units off, or reported them as used.
    let stranded = census.stranded(ledger, account).unwrap_or(0);
    if units > stranded {
        let out = before.out;
        return AdminReply::Held { out, stranded };
    }
    free(
        ledger,
        (&command.principal, &command.reason),
        account,
        units,
    )
}

/// Writes off the lost units of a limit with `after_crash = "refund"`.
pub(super) fn refund(ledger: &mut Ledger, account: &AccountId, units: Units) {
    let Ok(principal) = Name::new("tollgate") else {
        unreachable!("this is a valid name");
    };
    let reason = "the units were lost in a crash, and the limit refunds them".into();
    free(ledger, (&principal, &reason), account, units);
}

/// Frees outstanding units, with an audit entry that says who did it and why.
fn free(
    ledger: &mut Ledger,
    (principal, reason): (&Name, &Arc<str>),
    account: &AccountId,
    units: Units,
) -> AdminReply {
    let before = ledger.account(account).copied().unwrap_or_default();
    let freed = ledger.write_off(account, units).unwrap_or_default();
    let after = ledger.account(account).copied().unwrap_or_default();
    let revision = ledger.catalog.revision();
    ledger.state(Statement {
        principal,
        reason,
        action: Action::WriteOff,
        resource: format!("account/{account}"),
        before: Some(json!({ "out": before.out, "written_off": before.written_off })),
        after: Some(json!({
            "out": after.out,
            "written_off": after.written_off,
            "admitted_beyond_limit_at_most": freed,
        })),
        revision,
    });
    AdminReply::WrittenOff {
        freed,
        out: after.out,
    }
}
