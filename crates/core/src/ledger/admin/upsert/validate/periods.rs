//! The rules for beginning a billing period at once.

use crate::ledger::admin::AdminLayer;
use crate::model::problem::Problem;
use crate::protocol::admin::Item;
use crate::protocol::item::ItemView;
use crate::protocol::resources::{Guard, ResourceItem};

/// Checks that each license which is to begin a new period can do so.
pub(in crate::ledger::admin::upsert) fn validate_periods(
    ledger: &AdminLayer,
    items: &[Item],
) -> Result<(), Vec<Problem>> {
    for item in items.iter().map(Item::view) {
        let ItemView::Resource(ResourceItem::NewPeriod(license)) = item else {
            continue;
        };
        let closed_through = ledger.closed_through(license);
        let (found, expected, help) = if Guard::of(items).is_none() {
            (
                "a new period in a catalog file".to_owned(),
                "nothing",
                "every apply would begin another period: use `tollgate license update --new-period`",
            )
        } else if ledger.catalog.license(license.as_str()).is_none() {
            (
                "a new period for a new license".to_owned(),
                "nothing",
                "state `billing_anchor` to say when its periods begin",
            )
        } else if ledger.time() < closed_through {
            (
                format!("a statement that is closed until {closed_through}"),
                "a running period that is open",
                "a closed statement never changes: create a new license, or wait for the period's end",
            )
        } else {
            continue;
        };
        return Err(vec![Problem::new(item.field(), found, expected, help)]);
    }
    Ok(())
}
