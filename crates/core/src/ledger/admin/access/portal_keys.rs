//! The keys that a customer creates in the portal. Such a key must give no more than the seller's own did.

use super::portal::require;
use crate::base::tagged::is_default;
use crate::ledger::admin::{AdminLayer, keys, upsert};
use crate::model::account::{Environment, Name, Per};
use crate::model::catalog::{Key, LicenseStatus, SecretMac};
use crate::model::credential::slot_of_key;
use crate::model::key_details::KeyKind;
use crate::model::labels::LabelOwner;
use crate::protocol::admin::{AdminCommand, AdminReply, Item};
use crate::protocol::portal::PortalGrant;
use crate::protocol::resources::{LabelChange, ResourceItem};
use crate::protocol::rules::Rule;

/// The portal creates no key for a customer that has had this many, because revoked keys are kept.
const KEYS_EVER_MAX: usize = 2000;
pub(super) const SUSPENDED: &str = "the API's provider has suspended a key: contact them";

impl AdminLayer {
    /// The keys that a customer manages in the portal. OAuth clients and the like are the seller's to manage.
    fn portal_keys<'a>(&'a self, customer: &Name) -> impl Iterator<Item = &'a Key> + use<'a> {
        let licenses = self.catalog.licenses_of(customer);
        let keys = licenses.flat_map(|license| self.catalog.keys_of(&license.id, None));
        keys.filter(|key| !self.is_declared(&key.id))
            .take(KEYS_EVER_MAX)
    }

    /// The revoked key whose id the license's next key from the portal must take, if its plan has a quota
    /// per key. The new key then counts in the same accounts, so replacing a key gives no new quota.
    #[must_use]
    pub fn key_to_replace(&self, license: &Name) -> Option<&Name> {
        let catalog = &self.catalog;
        let license = catalog.license(license.as_str())?;
        let mut limits = catalog
            .plan_of(&license.plan, license.version)?
            .limits
            .iter();
        let has_quota = limits.any(|it| it.per == Per::Key && it.allowance.quota().is_some());
        if !has_quota || !self.follows(Rule::PortalBounds) {
            return None;
        }
        let is_like_a_new_one = |key: &&Key| {
            let details = catalog.key_details(key.id.as_str());
            key.environment == Environment::Live
                && matches!(details.kind, KeyKind::Generated | KeyKind::Imported(_))
                && slot_of_key(key.id.as_str()).is_some()
                && !details.suspended
                && is_default(catalog.key_terms(key.id.as_str()))
        };
        let keys = catalog.keys_of(&license.id, None).take(KEYS_EVER_MAX);
        let revoked = keys
            .filter(|key| key.revoked_at.is_some())
            .filter(is_like_a_new_one);
        revoked.max_by_key(|key| key.revoked_at).map(|key| &key.id)
    }
}

pub(super) fn create(
    ledger: &mut AdminLayer,
    command: &AdminCommand,
    grant: &PortalGrant,
    license: &Name,
    (key, mac): (&Name, &SecretMac),
    name: Option<String>,
) -> Result<AdminReply, AdminReply> {
    require_not_barred(ledger, license)?;
    require_unrestricted(ledger, license)?;
    require_room(ledger, grant)?;
    let labels = ResourceItem::Labels(LabelChange {
        owner: LabelOwner::Key(key.clone()),
        name,
        metadata: None,
    });
    if let Some(replaced) = ledger.key_to_replace(license) {
        require(
            replaced == key,
            "another key has just been revoked: try again",
        )?;
        let reply = keys::reissue(ledger, command, key, mac);
        if !reply.is_refusal() {
            upsert::apply(ledger, command, &[labels.into()]);
        }
        return Ok(reply);
    }
    require(
        ledger.catalog.key(key.as_str()).is_none(),
        "the generated id is taken: try again",
    )?;
    // Test keys are never billed, so only the seller gives them out.
    let key = Item::Key {
        id: key.clone(),
        license: license.clone(),
        environment: Environment::Live,
        mac: Some(mac.clone()),
    };
    Ok(upsert::apply(ledger, command, &[key, labels.into()]))
}

/// A new key must not undo the seller's suspension of another.
fn require_not_barred(ledger: &AdminLayer, license: &Name) -> Result<(), AdminReply> {
    let catalog = &ledger.catalog;
    let status = catalog.license(license.as_str()).map(|it| it.status);
    require(
        status != Some(LicenseStatus::Cancelled),
        "this license is cancelled",
    )?;
    let is_suspended =
        |key: &Key| key.revoked_at.is_none() && catalog.key_details(key.id.as_str()).suspended;
    require(
        !catalog
            .keys_of(license, None)
            .take(KEYS_EVER_MAX)
            .any(is_suspended),
        SUSPENDED,
    )
}

/// A new key is live and has no restrictions, so it must not give more than the seller's keys did.
/// Revoked keys count too, because the customer can revoke them.
fn require_unrestricted(ledger: &AdminLayer, license: &Name) -> Result<(), AdminReply> {
    // An OAuth client or a signing key says nothing about what a key with a secret may do.
    let skips_declared = ledger.follows(Rule::PortalBounds);
    let is_counted = |key: &&Key| !(skips_declared && ledger.is_declared(&key.id));
    let keys = || {
        ledger
            .catalog
            .keys_of(license, None)
            .filter(is_counted)
            .take(KEYS_EVER_MAX)
    };
    let live = || keys().filter(|key| key.environment == Environment::Live);
    let is_unrestricted = |key: &Key| is_default(ledger.catalog.key_terms(key.id.as_str()));
    let has_one = live().any(|key| key.revoked_at.is_none() && is_unrestricted(key));
    let only_tests = keys().next().is_some() && live().next().is_none();
    require(
        has_one || (!only_tests && live().all(is_unrestricted)),
        "the keys of this license are restricted: rotate one, or contact the API's provider",
    )
}

fn require_room(ledger: &AdminLayer, grant: &PortalGrant) -> Result<(), AdminReply> {
    let (keys, most) = (|| ledger.portal_keys(&grant.customer), grant.max_keys);
    require(
        keys().count() < KEYS_EVER_MAX,
        "this account has had too many keys: rotate one, or contact the API's provider",
    )?;
    let in_use = keys().filter(|key| key.revoked_at.is_none()).count();
    require(
        u32::try_from(in_use).is_ok_and(|it| it < most),
        &format!("this account may have at most {most} keys: revoke one first"),
    )
}
