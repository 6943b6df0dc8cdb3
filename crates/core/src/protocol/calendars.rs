//! The time zones that the items of a catalog file state.

use super::admin::Item;
use super::item::{ItemView, LicenseView, TaggedItem};
use crate::model::calendar::Zone;
use crate::model::zone::ZoneRule;
use std::collections::BTreeMap;
use std::sync::Arc;

impl Item {
    /// The time zone that this item states.
    #[must_use]
    pub fn time_zone(&self) -> Option<&Zone> {
        match self.view() {
            ItemView::Customer(_, calendar) | ItemView::License(LicenseView { calendar, .. }) => {
                calendar.time_zone.as_ref()
            }
            _ => None,
        }
    }

    pub(crate) fn time_zone_mut(&mut self) -> Option<&mut Zone> {
        match self {
            Self::Customer { calendar, .. } | Self::License { calendar, .. } => {
                calendar.time_zone.as_mut()
            }
            Self::Tagged(item) => match &mut item.0 {
                TaggedItem::License { calendar, .. } => calendar.time_zone.as_mut(),
                _ => None,
            },
            Self::Plan { .. } | Self::Key { .. } => None,
        }
    }
}

/// Gives every time zone of these items its [complete](ZoneRule::complete) rule. The items may need
/// cluster version 2 afterwards.
pub(crate) fn complete_zones(items: &mut [Item]) {
    let mut rules: BTreeMap<Arc<str>, Option<ZoneRule>> = BTreeMap::new();
    for zone in items.iter_mut().filter_map(Item::time_zone_mut) {
        let known = rules.entry(zone.name.clone());
        if let Some(rule) = known.or_insert_with(|| ZoneRule::complete(&zone.name)) {
            zone.rule = rule.clone();
        }
    }
}
