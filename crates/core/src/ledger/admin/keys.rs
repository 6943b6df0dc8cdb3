//! Creates, revokes, suspends and rotates keys. The node that generated a secret puts only its HMAC
//! into the command, or for a signing secret its ciphertext.

use super::{AdminLayer, upsert};
use crate::base::time::LedgerTime;
use crate::model::account::Name;
use crate::model::catalog::{Key, SECRETS_PER_KEY_MAX, Secret, SecretMac};
use crate::model::key_details::{KeyDetails, KeyKind};
use crate::model::problem::Problem;
use crate::model::terms::KeyTerms;
use crate::protocol::admin::{AdminCommand, AdminReply};
use crate::protocol::audit::Action;
use crate::protocol::credentials::SharedSecretKey;
use crate::protocol::item::RestrictedKey;

/// Validates the restrictions of a new key, and turns its lifetime into a time of expiry.
fn new_terms(
    ledger: &AdminLayer,
    license: &Name,
    terms: &KeyTerms,
    lifetime_ms: Option<u64>,
) -> Result<KeyTerms, Vec<Problem>> {
    let now = ledger.time();
    let mut terms = terms.clone();
    terms.expires = lifetime_ms.map(|ms| now.plus_ms(ms)).or(terms.expires);
    if let Some(at) = terms.expires.filter(|at| *at <= now) {
        let help = "give a later time, or a duration such as 90d";
        return Err(vec![Problem::new(
            "expires",
            at,
            "a time in the future",
            help,
        )]);
    }
    upsert::validate_new_key(&ledger.catalog, license, &terms)?;
    Ok(terms)
}

pub(super) fn create_shared_secret(
    ledger: &mut AdminLayer,
    command: &AdminCommand,
    new: &SharedSecretKey,
) -> AdminReply {
    let terms = match new_terms(ledger, &new.license, &new.terms, new.lifetime_ms) {
        Ok(terms) => terms,
        Err(problems) => return AdminReply::Invalid(problems),
    };
    let key = Key {
        id: new.id.clone(),
        license: new.license.clone(),
        environment: new.environment,
        secrets: Vec::new(),
        revoked_at: None,
    };
    let kind = KeyKind::SharedSecret(new.secret.clone());
    create(ledger, command, key, terms, kind)
}

pub(super) fn create_restricted(
    ledger: &mut AdminLayer,
    command: &AdminCommand,
    new: &RestrictedKey,
) -> AdminReply {
    let terms = match new_terms(ledger, &new.license, &new.terms, new.lifetime_ms) {
        Ok(terms) => terms,
        Err(problems) => return AdminReply::Invalid(problems),
    };
    let key = Key {
        id: new.id.clone(),
        license: new.license.clone(),
        environment: new.environment,
        secrets: vec![Secret {
            mac: new.mac.clone(),
            valid_from: ledger.time(),
            valid_until: None,
        }],
        revoked_at: None,
    };
    create(ledger, command, key, terms, KeyKind::Generated)
}

pub(super) fn create(
    ledger: &mut AdminLayer,
    command: &AdminCommand,
    key: Key,
    terms: KeyTerms,
    kind: KeyKind,
) -> AdminReply {
    if ledger.catalog.license(key.license.as_str()).is_none() {
        return AdminReply::NotFound(format!("license {}", key.license).into());
    }
    let is_declared = |digest| ledger.catalog.key_of_identity(digest).is_some();
    let taken = ledger.catalog.key(key.id.as_str()).is_some()
        || kind.digest(&key.id).is_some_and(is_declared);
    let full = ledger.catalog.sizes()[3] >= upsert::KEYS_MAX;
    if taken || full {
        let (found, help) = if taken {
            (
                "one that exists",
                "draw another public id and send the command again",
            )
        } else {
            (
                "as many as a cluster holds",
                "remove what is not used any more",
            )
        };
        let field = format!("key[{}]", key.id);
        return AdminReply::Invalid(vec![Problem::new(field, found, "a new key", help)]);
    }
    let id = key.id.clone();
    let index = ledger.index();
    ledger.created.keys.note(&id, index);
    ledger.catalog.put_key_terms(&id, terms);
    let details = KeyDetails {
        kind,
        ..KeyDetails::default()
    };
    let revision = upsert::write_key(ledger, command, Action::Create, (key, details));
    AdminReply::KeyCreated { revision, key: id }
}

pub(super) fn revoke(ledger: &mut AdminLayer, command: &AdminCommand, id: &Name) -> AdminReply {
    let Some(key) = ledger.catalog.key(id.as_str()) else {
        return AdminReply::NotFound(format!("key {id}").into());
    };
    if key.revoked_at.is_some() {
        return AdminReply::Unchanged {
            revision: ledger.catalog.revision(),
        };
    }
    let details = ledger.catalog.key_details(id.as_str()).clone();
    if details.removed {
        return not_in_use(id);
    }
    let revoked = Key {
        revoked_at: Some(ledger.time()),
        ..key.clone()
    };
    let revision = upsert::write_key(ledger, command, Action::Revoke, (revoked, details));
    AdminReply::Done {
        revision,
        changed: 1,
    }
}

pub(super) fn set_suspended(
    ledger: &mut AdminLayer,
    command: &AdminCommand,
    id: &Name,
    suspended: bool,
) -> AdminReply {
    let Some(key) = ledger.catalog.key(id.as_str()).cloned() else {
        return AdminReply::NotFound(format!("key {id}").into());
    };
    let mut details = ledger.catalog.key_details(id.as_str()).clone();
    if details.removed {
        return not_in_use(id);
    }
    if key.revoked_at.is_some() {
        return AdminReply::Invalid(vec![Problem::new(
            format!("key[{id}]"),
            "a revoked key",
            "a key in use",
            "a revocation is permanent, so the key can be neither suspended nor resumed",
        )]);
    }
    if std::mem::replace(&mut details.suspended, suspended) == suspended {
        let revision = ledger.catalog.revision();
        return AdminReply::Unchanged { revision };
    }
    let revision = upsert::write_key(ledger, command, Action::Update, (key, details));
    AdminReply::Done {
        revision,
        changed: 1,
    }
}

/// The reply for a key whose caller may be using another key now, which the change would not stop.
fn not_in_use(id: &Name) -> AdminReply {
    AdminReply::Invalid(vec![Problem::new(
        format!("key[{id}]"),
        "the former key of a caller that was removed or moved to another license",
        "a key in use",
        "find the caller's present key with `tollgate key list`",
    )])
}

/// What to do instead, for a kind of key that cannot be rotated.
fn instead_of_rotating(kind: &KeyKind) -> Option<&'static str> {
    match kind {
        KeyKind::Generated | KeyKind::Imported(_) => None,
        KeyKind::SharedSecret(_) => Some(
            "create another with `tollgate key create --signing hmac-sha256`, and revoke this one when its holder has switched",
        ),
        KeyKind::Declared {
            public_key: Some(_),
            ..
        } => Some("replace its public_key in the catalog file, or add a second [[signing_key]]"),
        KeyKind::Declared { .. } => Some("Tollgate holds no secret of this caller"),
    }
}

pub(super) fn rotate(
    ledger: &mut AdminLayer,
    command: &AdminCommand,
    id: &Name,
    mac: &SecretMac,
    overlap_ms: u64,
) -> AdminReply {
    let Some(key) = ledger.catalog.key(id.as_str()) else {
        return AdminReply::NotFound(format!("key {id}").into());
    };
    let now = ledger.time();
    if let Some(at) = key.revoked_at {
        return AdminReply::Invalid(vec![Problem::new(
            format!("key[{id}]"),
            format!("one revoked at {} ms", at.0),
            "a key in use",
            "make a new key: a revoked one stays so for good",
        )]);
    }
    let details = ledger.catalog.key_details(id.as_str()).clone();
    if let Some(help) = instead_of_rotating(&details.kind) {
        return AdminReply::Invalid(vec![Problem::new(
            format!("key[{id}]"),
            format!("a key of the kind {}", details.kind.as_str()),
            "a generated or imported key, because only those can be rotated",
            help,
        )]);
    }
    let end = LedgerTime(now.0.saturating_add(overlap_ms));
    add_secret(ledger, command, (key.clone(), details), mac, end)
}

/// Gives the id of a revoked key to a new secret. The earlier secrets stay ended.
pub(super) fn reissue(
    ledger: &mut AdminLayer,
    command: &AdminCommand,
    id: &Name,
    mac: &SecretMac,
) -> AdminReply {
    let Some(mut key) = ledger.catalog.key(id.as_str()).cloned() else {
        return AdminReply::NotFound(format!("key {id}").into());
    };
    let end = key.revoked_at.take().unwrap_or(ledger.time());
    let details = ledger.catalog.key_details(id.as_str()).clone();
    add_secret(ledger, command, (key, details), mac, end)
}

/// Adds a secret to a key, whose other secrets work until `end` at the latest.
fn add_secret(
    ledger: &mut AdminLayer,
    command: &AdminCommand,
    (mut rotated, details): (Key, KeyDetails),
    mac: &SecretMac,
    end: LedgerTime,
) -> AdminReply {
    let (id, now) = (rotated.id.clone(), ledger.time());
    for secret in &mut rotated.secrets {
        secret.valid_until = Some(secret.valid_until.map_or(end, |until| until.min(end)));
    }
    if rotated.secrets.len() >= SECRETS_PER_KEY_MAX {
        // The first one stays: the file that made the key goes on naming it, and is no mistake.
        let mut later = rotated.secrets.iter().enumerate().skip(1);
        let ended = later.find(|(_, secret)| secret.valid_until.is_some_and(|until| until <= now));
        let Some((ended, _)) = ended else {
            return AdminReply::Invalid(vec![Problem::new(
                format!("key[{id}].secrets"),
                rotated.secrets.len(),
                format!("fewer than {SECRETS_PER_KEY_MAX}"),
                "wait until one more ends, or rotate with a shorter overlap",
            )]);
        };
        rotated.secrets.remove(ended);
    }
    rotated.secrets.push(Secret {
        mac: mac.clone(),
        valid_from: now,
        valid_until: None,
    });
    let revision = upsert::write_key(ledger, command, Action::Rotate, (rotated, details));
    let mac = mac.clone();
    AdminReply::KeyRotated { revision, mac }
}
