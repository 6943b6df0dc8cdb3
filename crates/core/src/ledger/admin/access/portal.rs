//! The sessions of the customer portal, and the changes that customers make in them.
//!
//! The node verifies a session's secret. The ledger decides who is first to use a link, whose keys a
//! session may change and how many there may be, so requests that race on several nodes cannot get more.

use super::portal_keys::{self, SUSPENDED};
use super::records::{AccessKey, AccessRecord, PortalDay, PortalSession, Token};
use super::{audit, done, unchanged};
use crate::base::tagged::Tagged;
use crate::base::time::LedgerTime;
use crate::ledger::admin::{AdminLayer, keys};
use crate::model::account::Name;
use crate::model::catalog::SecretMac;
use crate::model::key_details::KeyKind;
use crate::protocol::access::{AccessReply, ResourceKind};
use crate::protocol::admin::{AdminCommand, AdminReply};
use crate::protocol::audit::Action;
use crate::protocol::portal::{PortalArea, PortalChange, PortalGrant, PortalSecret};
use crate::protocol::rules::Rule;
use serde_json::json;

/// How long a session lasts after its link was used.
const SESSION_MS: u64 = 3_600_000;
/// The most stored sessions. The oldest one makes room.
const SESSIONS_MAX: usize = 100_000;
/// The most expired sessions that are removed when one is created.
const REMOVED_AT_ONCE: usize = 16;
/// The most keys that one session creates or rotates, because each leaves an audit entry.
const NEW_SECRETS_MAX: u32 = 100;
/// The same for one customer in a day of UTC, and for its links. The audit log is never shortened.
const NEW_SECRETS_PER_DAY_MAX: u32 = 200;
const LINKS_PER_DAY_MAX: u32 = 1000;
const DAY_MS: u64 = 86_400_000;

impl AdminLayer {
    /// A portal session, unless it has ended by `now`, or the token or certificate that created it has.
    #[must_use]
    pub fn portal_session(&self, id: &Name, now: LedgerTime) -> Option<&PortalSession> {
        let AccessRecord::Portal(session) = self.access.get(&AccessKey::Portal(id.clone()))? else {
            return None;
        };
        let has_expired = |it: &Token| self.follows(Rule::PortalCreators) && now >= it.expires;
        let creator_has_ended = match self.token_of(&session.creator) {
            Some(token) => token.revoked.is_some() || has_expired(token),
            None => (session.certificate.as_ref()).is_some_and(|it| self.revocation(it).is_some()),
        };
        (now < session.expires && !creator_has_ended).then_some(&session.0)
    }

    /// False while keys need approval. Whoever can create a link could otherwise ask for a key in the
    /// customer's name, and then approve it.
    #[must_use]
    pub fn portal_makes_secrets(&self) -> bool {
        !self.approval_policy().contains(&ResourceKind::Keys)
    }

    pub(super) fn is_declared(&self, key: &Name) -> bool {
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

pub(super) fn require(condition: bool, otherwise: &str) -> Result<(), AdminReply> {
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
                certificate,
            },
            None,
        ) => {
            let link = (*link, now.plus_ms(*lifetime_ms));
            return create(ledger, command, id, (grant, certificate.clone()), link);
        }
        (_, None) => return Err(AccessReply::Forbidden("the session has ended".to_owned()).into()),
    };
    let secrets_before = session.new_secrets;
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
            portal_keys::create(
                ledger,
                command,
                &session.grant,
                license,
                (key, mac),
                name.clone(),
            )?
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
        if session.new_secrets > secrets_before {
            count_today(ledger, &session.grant.customer, |day| &mut day.new_secrets);
        }
        ledger.put_portal_session(id, session);
    }
    Ok(reply)
}

fn create(
    ledger: &mut AdminLayer,
    command: &AdminCommand,
    id: &Name,
    (grant, certificate): (&PortalGrant, Option<Name>),
    (secret, expires): (PortalSecret, LedgerTime),
) -> Result<AdminReply, AdminReply> {
    if ledger.access.contains(&AccessKey::Portal(id.clone())) {
        return Ok(unchanged(ledger));
    }
    if ledger.catalog.customer(grant.customer.as_str()).is_none() {
        return Err(AdminReply::NotFound(
            format!("customer {}", grant.customer).into(),
        ));
    }
    require(
        today(ledger, &grant.customer).1.links < LINKS_PER_DAY_MAX,
        &format!(
            "this customer has had {LINKS_PER_DAY_MAX} links today: try again after midnight UTC"
        ),
    )?;
    count_today(ledger, &grant.customer, |day| &mut day.links);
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
        certificate,
    };
    ledger.put_portal_session(id, session);
    Ok(done(ledger, 1))
}

pub(super) fn end_all(
    ledger: &mut AdminLayer,
    command: &AdminCommand,
    customer: &Name,
) -> AdminReply {
    if ledger.catalog.customer(customer.as_str()).is_none() {
        return AdminReply::NotFound(format!("customer {customer}").into());
    }
    let now = ledger.time();
    let is_ended = |it: &PortalSession| it.grant.customer == *customer && now < it.expires;
    let ended = ledger.portal_sessions().filter(|(_, it)| is_ended(it));
    let ended: Vec<_> = ended.map(|(key, it)| (key.clone(), it.clone())).collect();
    let count = ended.len();
    if count == 0 {
        return unchanged(ledger);
    }
    for (key, session) in ended {
        let session = PortalSession {
            expires: now,
            ..session
        };
        ledger
            .access
            .put(key, AccessRecord::Portal(Box::new(Tagged(session))));
    }
    let after = json!({ "customer": customer, "sessions": count });
    audit(
        ledger,
        command,
        Action::Revoke,
        format!("portal_sessions/{customer}"),
        after,
    );
    done(ledger, count)
}

/// What a customer has done today, and where that is stored. Nothing is counted below cluster version 5.
fn today(ledger: &AdminLayer, customer: &Name) -> (AccessKey, PortalDay) {
    let key = AccessKey::PortalDay(ledger.time().0 / DAY_MS, customer.clone());
    match ledger.access.get(&key) {
        Some(AccessRecord::PortalDay(day)) => (key, day.0),
        _ => (key, PortalDay::default()),
    }
}

fn count_today(ledger: &mut AdminLayer, customer: &Name, count: fn(&mut PortalDay) -> &mut u32) {
    if !ledger.follows(Rule::PortalBounds) {
        return;
    }
    let (key, mut day) = today(ledger, customer);
    let count = count(&mut day);
    *count = count.saturating_add(1);
    ledger.access.put(key, AccessRecord::PortalDay(Tagged(day)));
    let past = ledger
        .access
        .range(first_of_day(0)..first_of_day(ledger.time().0 / DAY_MS));
    for key in Vec::from_iter(past.take(REMOVED_AT_ONCE).map(|(key, _)| key.clone())) {
        ledger.access.remove(&key);
    }
}

fn first_of_day(day: u64) -> AccessKey {
    AccessKey::PortalDay(day, Name::least())
}

fn make_room(ledger: &mut AdminLayer) {
    // The records before and after the sessions are fewer to count.
    let others = || {
        let before = ledger.access.range(..AccessKey::Portal(Name::least()));
        before.chain(ledger.access.range(first_of_day(0)..)).count()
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
    require(
        today(ledger, &session.grant.customer).1.new_secrets < NEW_SECRETS_PER_DAY_MAX,
        "this account has created or rotated too many keys today: contact the API's provider",
    )?;
    session.new_secrets = session.new_secrets.saturating_add(1);
    require(
        session.new_secrets <= NEW_SECRETS_MAX,
        "this session has created or rotated too many keys: open the portal again",
    )
}
