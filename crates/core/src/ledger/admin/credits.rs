//! Adds prepaid credits to a license, and voids them.

use super::AdminLayer;
use crate::base::time::LedgerTime;
use crate::ledger::accounts::credits::{CREDITS_MAX, CREDITS_PER_CUSTOMER_MAX, Credit};
use crate::ledger::billing::orders::{CreditedOrder, ORDERS_MAX};
use crate::ledger::tables::audit::NewAuditEntry;
use crate::model::catalog::{License, QUOTA_MAX};
use crate::model::problem::Problem;
use crate::protocol::admin::{AdminCommand, AdminReply};
use crate::protocol::audit::Action;
use crate::protocol::credit::{NewCredit, ORDER_BYTES_MAX};
use serde_json::json;

/// The latest expiry: the first moment of the year 9999. Later times cannot be printed.
const EXPIRY_MAX: LedgerTime = LedgerTime(253_370_764_800_000);

/// The reply to a request whose order has been credited before, or `None` for any other request.
pub(super) fn reply_to_known_order(ledger: &AdminLayer, new: &NewCredit) -> Option<AdminReply> {
    let known = ledger.credited_order(new)?;
    if known.is_repeated_by(new) {
        let revision = ledger.catalog.revision();
        return Some(AdminReply::Unchanged { revision });
    }
    Some(AdminReply::Invalid(vec![Problem::new(
        "order",
        format!("{} units of {}", new.units, new.meter),
        format!(
            "{} units of {}, which this order has added as credit {}",
            known.units, known.meter, known.credit
        ),
        "give each purchase an order of its own",
    )]))
}

pub(super) fn add(ledger: &mut AdminLayer, command: &AdminCommand, new: &NewCredit) -> AdminReply {
    // This comes first, because a repeat must succeed even if the credit could no longer be added.
    if let Some(reply) = reply_to_known_order(ledger, new) {
        return reply;
    }
    let Some(license) = ledger.catalog.license(new.license.as_str()) else {
        return AdminReply::NotFound(format!("license {}", new.license).into());
    };
    let credit = Credit {
        customer: license.customer.clone(),
        license: new.license.clone(),
        meter: new.meter.clone(),
        units: new.units,
        added_at: ledger.time(),
        expires: new.expires.map(|expiry| expiry.time(ledger.time())),
        spent: 0,
        held: 0,
        used_up_at: None,
        voided: 0,
        is_expiry_noted: false,
        order: new.order.clone(),
    };
    let problems = problems(ledger, license, &credit);
    if !problems.is_empty() {
        return AdminReply::Invalid(problems);
    }
    if !ledger.make_room_for_credit(&credit.customer) {
        return AdminReply::Invalid(vec![Problem::new(
            "license",
            "one credit too many",
            format!(
                "at most {CREDITS_PER_CUSTOMER_MAX} unspent credits for one customer, and \
                 {CREDITS_MAX} credits in the cluster"
            ),
            "wait until some are used up or expire, and add fewer, larger credits",
        )]);
    }
    // Edges forget their refusals and fetch the customer's callers again when the revision moves.
    let customers = [credit.customer.clone()].into();
    let revision = ledger.catalog.next_revision(ledger.index());
    ledger.catalog.changed(revision.index, customers);
    let id = ledger.meta.audit_head.0.saturating_add(1);
    ledger.append_audit_entry(NewAuditEntry {
        principal: &command.principal,
        reason: &command.reason,
        action: Action::Create,
        resource: format!("credit/{id}"),
        before: None,
        after: Some(json!(credit)),
        revision,
    });
    let expires = credit.expires;
    if let Some(order) = &new.order {
        let credited = CreditedOrder {
            credit: id,
            meter: new.meter.clone(),
            units: new.units,
            expires,
        };
        ledger.put_order((new.license.clone(), order.clone()), credited);
    }
    ledger.put_credit(id, credit);
    AdminReply::CreditAdded {
        revision,
        credit: id,
        expires,
    }
}

pub(super) fn void(ledger: &mut AdminLayer, command: &AdminCommand, id: u64) -> AdminReply {
    let Some(before) = ledger.credit(id).cloned() else {
        return AdminReply::NotFound(format!("credit {id}").into());
    };
    if before.unspent() == 0 {
        let revision = ledger.catalog.revision();
        return AdminReply::Unchanged { revision };
    }
    ledger.void_credit(id);
    // The new revision makes the issuer recall the units that were leased against the credit.
    let revision = ledger.catalog.next_revision(ledger.index());
    ledger
        .catalog
        .changed(revision.index, [before.customer.clone()].into());
    let after = Some(json!(ledger.credit(id)));
    ledger.append_audit_entry(NewAuditEntry {
        principal: &command.principal,
        reason: &command.reason,
        action: Action::Update,
        resource: format!("credit/{id}"),
        before: Some(json!(before)),
        after,
        revision,
    });
    AdminReply::Done {
        revision,
        changed: 1,
    }
}

fn problems(ledger: &AdminLayer, license: &License, credit: &Credit) -> Vec<Problem> {
    let mut problems = Vec::new();
    if !(1..=QUOTA_MAX).contains(&credit.units) {
        let (expected, help) = (
            format!("1 to {QUOTA_MAX}"),
            "give the number of units bought",
        );
        problems.push(Problem::new("units", credit.units, expected, help));
    }
    let is_unusable = |expires: &LedgerTime| *expires <= credit.added_at || *expires > EXPIRY_MAX;
    if let Some(expires) = credit.expires.filter(is_unusable) {
        problems.push(Problem::new(
            "expires",
            expires,
            format!("a time after {} and before the year 9999", credit.added_at),
            "leave it out if the credits do not expire",
        ));
    }
    if (ledger.catalog.credited_quota(license, &credit.meter)).is_none() {
        problems.push(Problem::new(
            "meter",
            &credit.meter,
            format!(
                "a meter on which plan {} has a quota per customer or per license that is not a \
                 shadow limit",
                license.plan
            ),
            "credits extend such a quota: add one to the plan, with `quota = 0` if all usage is \
             prepaid",
        ));
    }
    let order = credit.order.as_deref();
    problems.extend(order.and_then(|order| order_problem(ledger, order)));
    problems
}

fn order_problem(ledger: &AdminLayer, order: &str) -> Option<Problem> {
    let found = if !(1..=ORDER_BYTES_MAX).contains(&order.len()) {
        format!("{} bytes", order.len())
    } else if order.chars().any(char::is_control) {
        "a control character".to_owned()
    } else if order.trim() != order {
        "whitespace at its start or end".to_owned()
    } else if ledger.has_room_for_order() {
        return None;
    } else {
        return Some(Problem::new(
            "order",
            "one order too many",
            format!("at most {ORDERS_MAX} orders in the cluster"),
            "leave out the order, and send its id as the idempotency key",
        ));
    };
    Some(Problem::new(
        "order",
        found,
        format!("one line of 1 to {ORDER_BYTES_MAX} bytes without whitespace around it"),
        "give the id that the purchase has in your shop or payment system",
    ))
}
