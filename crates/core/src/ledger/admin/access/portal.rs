//! The sessions of the customer portal, and the changes that customers make in them.
//!
//! The node verifies a session's secret. The ledger decides who is first to use a link, whose keys a
//! session may change and how many there may be, so requests that race on several nodes cannot get more.

use super::records::{AccessKey, AccessRecord, PortalSession};
use super::{audit, done, unchanged};
use crate::base::tagged::{Tagged, is_default};
use crate::base::time::LedgerTime;
use crate::ledger::admin::{AdminLayer, keys, upsert};
use crate::model::account::{Environment, Name};
use crate::model::catalog::{Key, LicenseStatus, SecretMac};
use crate::model::key_details::KeyKind;
use crate::model::labels::LabelOwner;
use crate::protocol::access::{AccessReply, ResourceKind};
use crate::protocol::admin::{AdminCommand, AdminReply, Item};
use crate::protocol::audit::Action;
use crate::protocol::portal::{PortalArea, PortalChange, PortalGrant, PortalSecret};
use crate::protocol::resources::{LabelChange, ResourceItem};
use serde_json::json;

/// How long a session lasts after its link was used.
const SESSION_MS: u64 = 3_600_000;
/// The most stored sessions. The oldest one makes room.
const SESSIONS_MAX: usize = 100_000;
/// The most expired sessions that are removed when one is created.
const REMOVED_AT_ONCE: usize = 16;
/// The most keys that one session creates or rotates, because each leaves an audit entry.
const NEW_SECRETS_MAX: u32 = 100;
/// The portal creates no key for a customer that has had this many, because revoked keys are kept.
const KEYS_EVER_MAX: usize = 2000;
const SUSPENDED: &str = "the API's provider has suspended a key: contact them";

impl AdminLayer {
    /// A portal session, unless it has ended by `now` or the token that created it was revoked.
    #[must_use]
    pub fn portal_session(&self, id: &Name, now: LedgerTime) -> Option<&PortalSession> {
        let AccessRecord::Portal(session) = self.access.get(&AccessKey::Portal(id.clone()))? else {
            return None;
        };
        let is_revoked = self
            .token_of(&session.creator)
            .is_some_and(|it| it.revoked.is_some());
        (now < session.expires && !is_revoked).then_some(&session.0)
    }

    /// The keys that a customer manages in the portal. OAuth clients and the like are the seller's to manage.
    fn portal_keys<'a>(&'a self, customer: &Name) -> impl Iterator<Item = &'a Key> + use<'a> {
        let licenses = self.catalog.licenses_of(customer);
        let keys = licenses.flat_map(|license| self.catalog.keys_of(&license.id, None));
        keys.filter(|key| !self.is_declared(&key.id))
            .take(KEYS_EVER_MAX)
    }

    /// False while keys need approval. Whoever can create a link could otherwise ask for a key in the
    /// customer's name, and then approve it.
    #[must_use]
    pub fn portal_makes_secrets(&self) -> bool {
        !self.approval_policy().contains(&ResourceKind::Keys)
    }

    fn is_declared(&self, key: &Name) -> bool {
        matches!(
            self.catalog.key_details(key.as_str()).kind,
            KeyKind::Declared { .. }
        )
    }

    fn portal_sessions(&self) -> impl Iterator<Item = (&AccessKey, &PortalSession)> {
        let records = self.access.range(AccessKey::Portal(Name::least())..);
        records.map_while(|(key, record)| match record {
            AccessRecord::Portal(session) => Some((key, &session.0)),
            _ => None,
        })
    }

    fn put_portal_session(&mut self, id: &Name, session: PortalSession) {
        let record = AccessRecord::Portal(Box::new(Tagged(session)));
        self.access.put(AccessKey::Portal(id.clone()), record);
    }
}

fn require(condition: bool, otherwise: &str) -> Result<(), AdminReply> {
    match condition {
        true => Ok(()),
        false => Err(AccessReply::Forbidden(otherwise.to_owned()).into()),
    }
}

pub(super) fn apply(
    ledger: &mut AdminLayer,
    command: &AdminCommand,
    id: &Name,
    change: &PortalChange,
) -> Result<AdminReply, AdminReply> {
    let now = ledger.time();
    let mut session = match (change, ledger.portal_session(id, now)) {
        (_, Some(session)) => session.clone(),
        (
            PortalChange::Create {
                grant,
                link,
                lifetime_ms,
            },
            None,
        ) => {
            return Ok(create(
                ledger,
                command,
                id,
                grant,
                (*link, now.plus_ms(*lifetime_ms)),
            ));
        }
        (_, None) => return Err(AccessReply::Forbidden("the session has ended".to_owned()).into()),
    };
    let reply = match change {
        PortalChange::Create { .. } => unchanged(ledger),
        PortalChange::Open(secret) if session.is_open => {
            require(session.secret == *secret, "the link was used already")?;
            unchanged(ledger)
        }
        PortalChange::Open(secret) => {
            (session.is_open, session.secret) = (true, *secret);
            session.expires = now.plus_ms(SESSION_MS);
            done(ledger, 1)
        }
        PortalChange::Close => {
            session.expires = now;
            done(ledger, 1)
        }
        PortalChange::CreateKey { key, mac, .. } | PortalChange::RotateKey { key, mac, .. }
            if has_secret(ledger, key, mac) =>
        {
            unchanged(ledger)
        }
        PortalChange::CreateKey {
            license,
            key,
            mac,
            name,
        } => {
            let owner = ledger
                .catalog
                .license(license.as_str())
                .map(|it| &it.customer);
            require_own(&session, owner, "such license")?;
            count_new_secret(ledger, &mut session)?;
            require_not_barred(ledger, license)?;
            require_unrestricted(ledger, license)?;
            require_room(ledger, &session.grant)?;
            require(
                ledger.catalog.key(key.as_str()).is_none(),
                "the generated id is taken: try again",
            )?;
            let labels = LabelChange {
                owner: LabelOwner::Key(key.clone()),
                name: name.clone(),
                metadata: None,
            };
            // Test keys are never billed, so only the seller gives them out.
            let key = Item::Key {
                id: key.clone(),
                license: license.clone(),
                environment: Environment::Live,
                mac: Some(mac.clone()),
            };
            upsert::apply(ledger, command, &[key, ResourceItem::Labels(labels).into()])
        }
        PortalChange::RotateKey {
            key,
            mac,
            overlap_ms,
        } => {
            require_own_key(ledger, &session, key)?;
            count_new_secret(ledger, &mut session)?;
            keys::rotate(ledger, command, key, mac, *overlap_ms)
        }
        PortalChange::RevokeKey(key) => {
            require_own_key(ledger, &session, key)?;
            require(
                !ledger.catalog.key_details(key.as_str()).suspended,
                SUSPENDED,
            )?;
            keys::revoke(ledger, command, key)
        }
    };
    if !reply.is_refusal() {
        ledger.put_portal_session(id, session);
    }
    Ok(reply)
}

fn create(
    ledger: &mut AdminLayer,
    command: &AdminCommand,
    id: &Name,
    grant: &PortalGrant,
    (secret, expires): (PortalSecret, LedgerTime),
) -> AdminReply {
    if ledger.access.contains(&AccessKey::Portal(id.clone())) {
        return unchanged(ledger);
    }
    if ledger.catalog.customer(grant.customer.as_str()).is_none() {
        return AdminReply::NotFound(format!("customer {}", grant.customer).into());
    }
    make_room(ledger);
    // The return URL is left out, because it may carry the application's own state.
    let after =
        json!({ "customer": grant.customer, "allow": grant.allow, "max_keys": grant.max_keys });
    audit(
        ledger,
        command,
        Action::Create,
        format!("portal_session/{id}"),
        after,
    );
    let session = PortalSession {
        grant: grant.clone(),
        creator: command.principal.clone(),
        is_open: false,
        secret,
        expires,
        new_secrets: 0,
    };
    ledger.put_portal_session(id, session);
    done(ledger, 1)
}

fn make_room(ledger: &mut AdminLayer) {
    // Sessions come last in the table, and the other records are far fewer to count.
    let others = || {
        ledger
            .access
            .range(..AccessKey::Portal(Name::least()))
            .count()
    };
    let is_full = ledger
        .access
        .len()
        .checked_sub(SESSIONS_MAX)
        .is_some_and(|beyond| beyond >= others());
    let oldest = ledger.portal_sessions().take(REMOVED_AT_ONCE);
    let ended = oldest.filter(|(_, session)| is_full || session.expires <= ledger.time());
    for key in ended.map(|(key, _)| key.clone()).collect::<Vec<_>>() {
        ledger.access.remove(&key);
    }
}

fn has_secret(ledger: &AdminLayer, key: &Name, mac: &SecretMac) -> bool {
    let key = ledger.catalog.key(key.as_str());
    key.is_some_and(|key| key.secrets.iter().any(|secret| secret.mac == *mac))
}

/// What belongs to another customer gets the same answer as what does not exist.
fn require_own(
    session: &PortalSession,
    owner: Option<&Name>,
    what: &str,
) -> Result<(), AdminReply> {
    let may_manage = session.is_open && session.grant.allow.contains(&PortalArea::Keys);
    require(may_manage, "this session may not manage keys")?;
    match owner == Some(&session.grant.customer) {
        true => Ok(()),
        false => Err(AdminReply::NotFound(what.into())),
    }
}

fn require_own_key(
    ledger: &AdminLayer,
    session: &PortalSession,
    key: &Name,
) -> Result<(), AdminReply> {
    let owner = ledger.catalog.customer_of_key(key.as_str());
    require_own(
        session,
        owner.filter(|_| !ledger.is_declared(key)),
        "such key",
    )
}

fn count_new_secret(ledger: &AdminLayer, session: &mut PortalSession) -> Result<(), AdminReply> {
    require(
        ledger.portal_makes_secrets(),
        "new keys need the approval of the API's provider: contact them",
    )?;
    session.new_secrets = session.new_secrets.saturating_add(1);
    require(
        session.new_secrets <= NEW_SECRETS_MAX,
        "this session has created or rotated too many keys: open the portal again",
    )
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
    let keys = || ledger.catalog.keys_of(license, None).take(KEYS_EVER_MAX);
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
