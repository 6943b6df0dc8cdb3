//! Creates and revokes admin tokens, and finds the person behind a principal.
//!
//! A token that is created with another token belongs to the same person, expires no later, and is
//! revoked with it. A leaked token therefore cannot be used to keep access.

use super::records::{AccessKey, AccessRecord, Token};
use super::{done, unchanged};
use crate::base::tagged::Tagged;
use crate::ledger::admin::AdminLayer;
use crate::ledger::tables::audit::NewAuditEntry;
use crate::model::account::Name;
use crate::model::problem::Problem;
use crate::protocol::access::{AccessReply, AdminRole, NewToken};
use crate::protocol::admin::{AdminCommand, AdminReply};
use crate::protocol::audit::Action;
use serde_json::{Value, json};
use std::collections::BTreeSet;
use std::ops::Bound;

/// The longest lifetime of a token: 366 days.
pub const TOKEN_LIFETIME_MS_MAX: u64 = 366 * 24 * 3_600_000;
/// The longest name of a token, in bytes.
pub const TOKEN_NAME_BYTES_MAX: usize = 40;
/// The most active tokens of one person.
pub const TOKENS_PER_PERSON_MAX: usize = 256;
/// The most stored tokens. To make room, the one that was revoked or expired first is forgotten.
pub const TOKENS_MAX: usize = 10_000;

const PRINCIPAL_PREFIX: &str = "token:";

impl AdminLayer {
    /// The admin token with this id.
    #[must_use]
    pub fn token(&self, id: &Name) -> Option<&Token> {
        match self.access.get(&AccessKey::Token(id.clone()))? {
            AccessRecord::Token(token) => Some(token),
            _ => None,
        }
    }

    /// The admin tokens after an id, in order of their ids.
    pub fn tokens_after(&self, after: Option<&Name>) -> impl Iterator<Item = &Token> {
        let start = after.cloned().map_or(AccessKey::Policy, AccessKey::Token);
        let records = self
            .access
            .range((Bound::Excluded(start), Bound::Unbounded));
        records.map_while(|(_, record)| match record {
            AccessRecord::Token(token) => Some(&token.0),
            _ => None,
        })
    }

    /// The token behind a principal. Returns `None` for a certificate.
    #[must_use]
    pub fn token_of(&self, principal: &Name) -> Option<&Token> {
        let rest = principal.as_str().strip_prefix(PRINCIPAL_PREFIX)?;
        let id = Name::new(rest.rsplit_once(':')?.1).ok()?;
        self.token(&id).filter(|it| it.principal == *principal)
    }

    /// The person behind a principal, which for a certificate is its own name.
    #[must_use]
    pub fn person_of(&self, principal: &Name) -> Name {
        let token = self.token_of(principal);
        token.map_or(principal, |token| &token.person).clone()
    }

    /// The person to whom the token behind a principal was handed.
    #[must_use]
    pub fn holder_of(&self, principal: &Name) -> Option<&Name> {
        self.token_of(principal)?.holder.as_ref()
    }

    fn put_token(&mut self, token: Token) {
        let key = AccessKey::Token(token.id.clone());
        let record = AccessRecord::Token(Box::new(Tagged(token)));
        self.access.put(key, record);
    }
}

fn invalid(field: &str, found: impl std::fmt::Display, expected: String, help: &str) -> AdminReply {
    AdminReply::Invalid(vec![Problem::new(field, found, expected, help)])
}

/// Validates a new token, and returns the record that creating it would store.
pub(super) fn plan(
    ledger: &AdminLayer,
    creator: &Name,
    new: &NewToken,
) -> Result<Token, AdminReply> {
    if new.caller_role == AdminRole::Support {
        return Err(
            AccessReply::Forbidden("the role support may not create tokens".to_owned()).into(),
        );
    }
    if new.caller_role != AdminRole::Admin && new.caller_role != new.role {
        let own = new.caller_role.as_str();
        let why = format!("the role {own} may only create tokens of the role {own}");
        return Err(AccessReply::Forbidden(why).into());
    }
    if new
        .certificate
        .as_ref()
        .is_some_and(|it| ledger.revocation(it).is_some())
    {
        return Err(AccessReply::Forbidden("the certificate was revoked".to_owned()).into());
    }
    if !(1..=TOKEN_LIFETIME_MS_MAX).contains(&new.lifetime_ms) {
        let expected = format!("1 to {TOKEN_LIFETIME_MS_MAX}, which is 366 days");
        let help = "every token must expire";
        return Err(invalid("lifetime_ms", new.lifetime_ms, expected, help));
    }
    let name = new.name.as_str();
    let is_plain = name.starts_with(|c: char| c.is_ascii_alphanumeric()) && !name.contains(':');
    let principal = Name::new(&format!("{PRINCIPAL_PREFIX}{name}:{}", new.id)).ok();
    let Some(principal) = principal.filter(|_| is_plain && name.len() <= TOKEN_NAME_BYTES_MAX)
    else {
        let expected = format!("1 to {TOKEN_NAME_BYTES_MAX} characters of A-Z a-z 0-9 . _ @ + -");
        let help = "start the name with a letter or a digit";
        return Err(invalid("name", name, expected, help));
    };
    if ledger.token(&new.id).is_some() {
        let help = "repeat the request with a new Idempotency-Key";
        return Err(invalid("id", &new.id, "an unused id".to_owned(), help));
    }
    let (now, person) = (ledger.time(), ledger.person_of(creator));
    let active = || ledger.tokens_after(None).filter(|it| it.is_active(now));
    if active().filter(|it| it.person == person).count() >= TOKENS_PER_PERSON_MAX
        || active().count() >= TOKENS_MAX
    {
        let expected = format!(
            "at most {TOKENS_PER_PERSON_MAX} active tokens for one person, and {TOKENS_MAX} in the \
             cluster"
        );
        let help = "revoke the tokens that are no longer needed";
        return Err(invalid("name", "one token too many", expected, help));
    }
    let (parent, expires) = (ledger.token_of(creator), now.plus_ms(new.lifetime_ms));
    // A holder must not get rid of its name by creating another token.
    let inherited = parent.and_then(|it| it.holder.as_ref());
    if let (Some(inherited), Some(named)) = (inherited, &new.holder)
        && inherited != named
    {
        let why = format!("a token that {inherited} holds may create tokens only for {inherited}");
        return Err(AccessReply::Forbidden(why).into());
    }
    Ok(Token {
        holder: inherited.or(new.holder.as_ref()).cloned(),
        id: new.id.clone(),
        name: new.name.clone(),
        principal,
        role: new.role,
        sha256: new.sha256,
        person,
        parent: parent.map(|parent| parent.id.clone()),
        created: now,
        expires: parent.map_or(expires, |parent| parent.expires.min(expires)),
        revoked: None,
        certificate: parent
            .map_or(&new.certificate, |it| &it.certificate)
            .clone(),
    })
}

pub(super) fn create(
    ledger: &mut AdminLayer,
    command: &AdminCommand,
    new: &NewToken,
) -> AdminReply {
    let token = match plan(ledger, &command.principal, new) {
        Ok(token) => token,
        Err(refusal) => return refusal,
    };
    make_room(ledger);
    record(ledger, command, Action::Create, None, &token);
    ledger.put_token(token);
    AccessReply::TokenCreated(new.id.clone()).into()
}

fn make_room(ledger: &mut AdminLayer) {
    if ledger.tokens_after(None).count() < TOKENS_MAX {
        return;
    }
    let now = ledger.time();
    let ended = ledger.tokens_after(None).filter(|it| !it.is_active(now));
    if let Some(oldest) = ended.min_by_key(|it| it.revoked.unwrap_or(it.expires)) {
        let token = AccessKey::Token(oldest.id.clone());
        let used = AccessKey::Use(oldest.principal.clone(), oldest.role);
        ledger.access.remove(&token);
        ledger.access.remove(&used);
    }
}

pub(super) fn revoke(
    ledger: &mut AdminLayer,
    command: &AdminCommand,
    id: &Name,
    caller_role: AdminRole,
) -> AdminReply {
    let Some(token) = ledger.token(id) else {
        return AdminReply::NotFound(format!("token {id}").into());
    };
    // Support tokens are handed out, so those of one person have different holders.
    if caller_role == AdminRole::Support && token.principal != command.principal {
        return AccessReply::Forbidden(
            "a token of the role support may revoke only itself".to_owned(),
        )
        .into();
    }
    let is_own = token.person == ledger.person_of(&command.principal) && token.role == caller_role;
    if caller_role != AdminRole::Admin && !is_own {
        let why = "only an admin may revoke a token of another person or another role";
        return AccessReply::Forbidden(why.to_owned()).into();
    }
    let now = ledger.time();
    if !token.is_active(now) {
        return unchanged(ledger);
    }
    // A token never outlives its parent, so the active descendants have only active ancestors.
    let mut candidates: Vec<Token> = (ledger.tokens_after(None))
        .filter(|it| it.person == token.person && it.is_active(now))
        .cloned()
        .collect();
    let mut revoked = BTreeSet::new();
    let is_next = |it: &Token, revoked: &BTreeSet<Name>| {
        it.id == *id || it.parent.as_ref().is_some_and(|up| revoked.contains(up))
    };
    while let Some(at) = candidates.iter().position(|it| is_next(it, &revoked)) {
        let token = candidates.remove(at);
        revoked.insert(token.id.clone());
        end(ledger, command, token);
    }
    done(ledger, revoked.len())
}

/// Revokes one token, without those that were created with it.
pub(super) fn end(ledger: &mut AdminLayer, command: &AdminCommand, mut token: Token) {
    let before = view(&token);
    token.revoked = Some(ledger.time());
    record(ledger, command, Action::Revoke, Some(before), &token);
    ledger.put_token(token);
}

fn record(
    ledger: &mut AdminLayer,
    command: &AdminCommand,
    action: Action,
    before: Option<Value>,
    token: &Token,
) {
    let revision = ledger.catalog.revision();
    ledger.append_audit_entry(NewAuditEntry {
        principal: &command.principal,
        reason: &command.reason,
        action,
        resource: format!("token/{}", token.id),
        before,
        after: Some(view(token)),
        revision,
    });
}

/// A token for the audit log, which leaves out the hash of its secret.
fn view(token: &Token) -> Value {
    let mut view = json!({
        "name": token.name,
        "role": token.role,
        "person": token.person,
        "parent": token.parent,
        "expires": token.expires.0,
        "revoked_at": token.revoked.map(|at| at.0),
    });
    if let Some(holder) = &token.holder {
        view["holder"] = json!(holder);
    }
    view
}
