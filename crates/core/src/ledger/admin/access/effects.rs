//! Finds the kinds of resource that a change affects, which decide whether it needs approval.
//!
//! A catalog file can change records that it does not name. Most of those show in its diff, such as
//! the OAuth clients of a removed identity provider. Two effects do not, because they have no audit
//! entry: seats that must fit a new plan, and licenses whose customer gets a new calendar. They are
//! not pinned either, because users take and leave seats all the time.
//!
//! Below cluster version 4, only the kinds that a change names count.

use super::kinds;
use super::records::Difference;
use crate::ledger::admin::AdminLayer;
use crate::model::calendar::StatedCalendar;
use crate::protocol::access::{ResourceKind as Kind, ResourceKinds};
use crate::protocol::admin::{Change, Item};
use crate::protocol::item::ItemView;
use crate::protocol::rules::Rule;

/// Every kind that a catalog file can change.
const CATALOG_KINDS: [Kind; 7] = [
    Kind::Plans,
    Kind::Routes,
    Kind::Customers,
    Kind::Licenses,
    Kind::Keys,
    Kind::IdentityProviders,
    Kind::Seats,
];

/// The kinds that a change could affect. If none is protected, its diff need not be computed.
pub(super) fn possible(ledger: &AdminLayer, change: &Change) -> ResourceKinds {
    match change {
        Change::Apply { .. } if ledger.follows(Rule::ApprovalByEffect) => CATALOG_KINDS.into(),
        _ => kinds::of_change(change),
    }
}

/// The kinds that a change with this diff affects.
pub(super) fn actual(ledger: &AdminLayer, change: &Change, diff: &[Difference]) -> ResourceKinds {
    let mut affected = possible(ledger, change);
    affected.retain(|kind| diff.iter().any(|it| kinds::may_be(&it.resource, *kind)));
    if let Change::Apply { items } = change {
        affected.extend(ledger.effects_beyond_diff(items));
    }
    affected
}

impl AdminLayer {
    /// The kinds of resource that applying these items would affect without an entry in its diff.
    #[must_use]
    pub fn effects_beyond_diff(&self, items: &[Item]) -> ResourceKinds {
        let mut affected = ResourceKinds::new();
        if !self.follows(Rule::ApprovalByEffect) {
            return affected;
        }
        if self.would_change_seats(items) {
            affected.insert(Kind::Seats);
        }
        if (self.with_zone_history(items).iter())
            .any(|item| self.changes_calendar_of_licenses(item))
        {
            affected.insert(Kind::Licenses);
        }
        affected
    }

    /// True if the item gives another calendar to a customer that has licenses. That also concerns a
    /// license with a calendar of its own, whose daily quotas per customer, for example, follow the customer's.
    fn changes_calendar_of_licenses(&self, item: &Item) -> bool {
        let ItemView::Customer(id, stated) = item.view() else {
            return false;
        };
        let standard = StatedCalendar::default();
        let known = self.catalog.customer(id.as_str());
        known.is_some_and(|known| known.calendar.or(&standard) != stated.or(&standard))
            && self.catalog.has_licenses(id)
    }
}
