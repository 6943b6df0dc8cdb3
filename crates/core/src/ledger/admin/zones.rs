//! Decides which rule is stored for the time zones of a catalog file.
//!
//! The node that receives a file looks its zones up in its own database, which may be newer or older
//! than the one that the stored rules came from. That difference must never begin windows anew.

use super::AdminLayer;
use crate::ledger::accounts::windows::EARLY_MS;
use crate::model::calendar::Zone;
use crate::protocol::admin::Item;
use crate::protocol::calendars::complete_zones;
use crate::protocol::item::ItemView;
use crate::protocol::rules::Rule;
use std::borrow::Cow;

impl AdminLayer {
    /// Chooses the rules to propose for the time zones of validated items. A node calls this on a
    /// current replica before it proposes the items or tries them in a dry run.
    ///
    /// From cluster version 2 on, each zone gets its complete rule. A ledger of version 1 would
    /// begin new windows for any other rule, so a zone keeps its stored rule until the version is
    /// raised.
    pub fn choose_zone_rules(&self, items: &mut [Item]) {
        if self.follows(Rule::ZoneHistory) {
            return complete_zones(items);
        }
        for item in items {
            if let (Some(stored), Some(stated)) = (self.stored_zone(item), item.time_zone_mut())
                && stored.name == stated.name
            {
                stated.rule = stored.rule.clone();
            }
        }
    }

    /// Returns the items with the rules to store. Another rule for the same zone is appended to the
    /// stored one, so that it applies only after the windows that can already be leased from.
    pub(super) fn with_zone_history<'a>(&self, items: &'a [Item]) -> Cow<'a, [Item]> {
        let mut merged = Cow::Borrowed(items);
        if !self.follows(Rule::ZoneHistory) {
            return merged;
        }
        for (at, item) in items.iter().enumerate() {
            let Some(stated) = item.time_zone() else {
                continue;
            };
            let rule = match self.stored_zone(item) {
                Some(stored) if stored.rule == stated.rule => continue,
                Some(stored)
                    if stored.name == stated.name
                        || stored.rule.has_posix_rule_of(&stated.rule) =>
                {
                    let not_before = self.time().plus_ms(EARLY_MS);
                    stored.rule.followed_by(&stated.rule, not_before)
                }
                _ => stated.rule.starting_at(self.time()),
            };
            if rule != stated.rule
                && let Some(zone) = merged.to_mut()[at].time_zone_mut()
            {
                zone.rule = rule;
            }
        }
        merged
    }

    /// The zone that the customer or license of an item follows now.
    fn stored_zone(&self, item: &Item) -> Option<&Zone> {
        let (license, customer) = match item.view() {
            ItemView::Customer(id, _) => (None, id),
            ItemView::License(stated) => {
                (self.catalog.license(stated.id.as_str()), stated.customer)
            }
            _ => return None,
        };
        let own = license.and_then(|license| license.calendar.time_zone.as_ref());
        own.or_else(|| {
            let customer = self.catalog.customer(customer.as_str())?;
            customer.calendar.time_zone.as_ref()
        })
    }
}
