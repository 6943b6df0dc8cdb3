//! Warns if a file would undo what a command or a schedule has done to a license since it was written.

use super::Catalog;
use super::conversions::expiring;
use super::switch_warnings::bounded;
use crate::model::catalog::LicenseStatus;
use crate::protocol::admin::Item;
use crate::protocol::item::{ItemView, LicenseView};

impl Catalog {
    /// Warns of each license that a file would move back to its last plan or into a trial, or whose billing
    /// anchor or notice it would remove.
    #[must_use]
    pub fn reversal_warnings(&self, items: &[Item]) -> Vec<String> {
        let (mut warnings, expiring) = (Vec::new(), expiring(items));
        for item in items {
            if let ItemView::License(stated) = item.view() {
                let texts = self
                    .reversals(&stated, expiring.contains(stated.id))
                    .into_iter();
                warnings
                    .extend(texts.map(|text| format!("license[{}]: the file {text}", stated.id)));
            }
        }
        bounded(warnings)
    }

    fn reversals(&self, stated: &LicenseView<'_>, ends_with_period: bool) -> Vec<String> {
        let Some(stored) = self.licenses.get(stated.id) else {
            return Vec::new();
        };
        let (terms, mut found) = (self.license_terms(stated.id.as_str()), Vec::new());
        if let Some(left) = stored.former_plans.last()
            && stored.plan != *stated.plan
            && left.plan.0 == *stated.plan
        {
            found.push(format!(
                "moves it from plan {} back to {}, which it left at {}. Update the file if that is not \
                 intended",
                stored.plan, stated.plan, left.left_at
            ));
        }
        if let (Some(anchor), None) = (terms.billing_anchor, stated.terms.billing_anchor) {
            found.push(format!(
                "removes its billing anchor, so its periods will follow its billing day again. To keep \
                 them, add billing_anchor = \"{anchor}\""
            ));
        }
        let is_active = stored.status == LicenseStatus::Active;
        if is_active && stated.status == Some(LicenseStatus::Trialing) {
            found.push("makes this active license a trial, whose overage is free".to_owned());
        }
        if is_active
            && !ends_with_period
            && let (Some(expires), None) = (terms.expires, stated.terms.expires)
        {
            found.push(format!(
                "removes its expiry, so it will go on getting statements. To keep the expiry, add \
                 expires = \"{expires}\""
            ));
        }
        found
    }
}
