//! `tollgate key`: creates, imports, rotates, suspends, revokes and lists API keys.

mod import;
mod import_file;
mod target;

use super::change::post;
use crate::admin::client::AdminClient;
use crate::admin::responses::{filtered, pages};
use crate::cli::args::{ChangeArgs, ConnectionArgs, KeyCommand, KeysArgs};
use crate::cli::output::{Failure, OutputFormat, say, show, table};
use serde_json::{Value, json};
use std::time::{SystemTime, UNIX_EPOCH};
use target::LocatedKey;
use tollgate_core::base::time::LedgerTime;

/// The number of rows requested per page.
const PAGE: usize = 1000;

/// Runs the command.
///
/// # Errors
/// Fails with the node's error message.
pub async fn run(format: OutputFormat, command: &KeyCommand) -> Result<(), Failure> {
    match command {
        KeyCommand::Create {
            license,
            environment,
            scopes,
            expires,
            allow_ip,
            signing,
            change,
            admin,
        } => {
            let client = AdminClient::from_args(admin).await?;
            let mut body =
                json!({ "license": license, "environment": environment, "reason": change.reason });
            // Older nodes reject these fields, so they are sent only if they were given.
            for (field, values) in [("scopes", scopes), ("allow_ip", allow_ip)] {
                if !values.is_empty() {
                    body[field] = values.iter().map(|value| value.trim()).collect();
                }
            }
            for (field, value) in [("expires", expires), ("signing", signing)] {
                if let Some(value) = value {
                    body[field] = json!(value);
                }
            }
            let made = post(&client, "/admin/v1/keys", change, &body).await?;
            if signing.is_some() {
                show(format, &made, |made| created_secret(made, license))?;
                return secret_arrived(&made["secret"], change);
            }
            show(format, &made, |made| created(made, license))?;
            secret_arrived(&made["credential"], change)
        }
        KeyCommand::Rotate {
            id,
            overlap,
            change,
            admin,
        } => {
            let target = LocatedKey::find(admin, id, change).await?;
            let body = json!({ "overlap_ms": overlap.0, "reason": change.reason });
            let made = target.post("rotate", change, &body).await?;
            show(format, &made, |made| rotated(made, &overlap.to_string()))?;
            secret_arrived(&made["credential"], change)
        }
        KeyCommand::Revoke { id, change, admin } => {
            let words = ["revoke", "is revoked", "was already revoked"];
            set_state(format, (admin, id, change), words).await
        }
        KeyCommand::Suspend { id, change, admin } => {
            let words = ["suspend", "is suspended", "was already suspended"];
            set_state(format, (admin, id, change), words).await
        }
        KeyCommand::Resume { id, change, admin } => {
            let words = ["resume", "is resumed", "was not suspended"];
            set_state(format, (admin, id, change), words).await
        }
        KeyCommand::Import(args) => import::run(format, args).await,
        KeyCommand::List { of, admin } => {
            let client = AdminClient::from_args(admin).await?;
            list(format, &client, of).await
        }
    }
}

/// Revokes, suspends or resumes a key, and says whether that changed anything.
async fn set_state(
    format: OutputFormat,
    (admin, typed, change): (&ConnectionArgs, &str, &ChangeArgs),
    [action, changed, unchanged]: [&str; 3],
) -> Result<(), Failure> {
    let target = LocatedKey::find(admin, typed, change).await?;
    let body = json!({ "reason": change.reason });
    let done = target.post(action, change, &body).await?;
    show(format, &done, |done| match done["changed"].as_u64() {
        Some(0) => format!("key {} {unchanged}", target.id),
        _ => format!("key {} {changed}", target.id),
    })
}

/// Fails if the response has no secret although the idempotency key was generated just now. An
/// earlier attempt of this command must then have created the secret, and its response was lost.
pub(super) fn secret_arrived(secret: &Value, change: &ChangeArgs) -> Result<(), Failure> {
    match (secret, &change.idempotency_key) {
        (Value::Null, None) => Err(Failure::failed(
            "the secret was generated, but the node failed before its response arrived, so the \
             secret is lost",
        )),
        _ => Ok(()),
    }
}

/// The output of `key rotate`: the new secret, or why it cannot be shown.
fn rotated(made: &Value, overlap: &str) -> String {
    let id = made["key"].as_str().unwrap_or_default();
    match made["credential"].as_str() {
        Some(credential) => format!(
            "key {id} has a new secret. The old secret expires in {overlap}.\n\
             credential, shown only now:\n  {credential}"
        ),
        None => format!(
            "key {id} was already rotated with this idempotency key. The new secret was shown \
             then and is not stored.\nIf you did not receive it, rotate the key again:\n  \
             tollgate key rotate {id} --overlap {overlap} --reason 'its secret was lost'"
        ),
    }
}

/// The output of `key create`: the secret, or why it cannot be shown.
fn created(made: &Value, license: &str) -> String {
    let id = made["key"].as_str().unwrap_or_default();
    match made["credential"].as_str() {
        Some(credential) => format!("key {id}\ncredential, shown only now:\n  {credential}"),
        None => format!(
            "key {id} was already created with this idempotency key; its secret was shown then \
             and is not stored.\n\
             If you did not receive it, revoke this key and create another:\n  \
             tollgate key revoke {id} --reason 'its secret was lost'\n  \
             tollgate key create --license {license} --reason 'in place of {id}'"
        ),
    }
}

/// The output of `key create --signing`: the keyid and the secret, or why it cannot be shown.
fn created_secret(made: &Value, license: &str) -> String {
    let id = made["key"].as_str().unwrap_or_default();
    match made["secret"].as_str() {
        Some(secret) => format!(
            "keyid {id}\nsecret, shown only now:\n  {secret}\n\
             The HMAC key is this whole string as ASCII bytes, including its prefix. Do not decode it."
        ),
        None => format!(
            "key {id} was already created with this idempotency key, and its secret is shown only \
             once.\nIf you did not receive it, revoke this key and create another:\n  \
             tollgate key revoke {id} --reason 'its secret was lost'\n  \
             tollgate key create --license {license} --signing hmac-sha256 --reason 'in place of {id}'"
        ),
    }
}

async fn list(format: OutputFormat, client: &AdminClient, of: &KeysArgs) -> Result<(), Failure> {
    let filters = [
        ("customer", of.customer.as_deref()),
        ("license", of.license.as_deref()),
    ];
    let path = filtered("/admin/v1/keys", &filters);
    let keys = pages(client, &path, "keys", PAGE).await?;
    if keys.is_empty() {
        say(format, "no keys");
    }
    let now = SystemTime::now().duration_since(UNIX_EPOCH);
    let now = now.map_or(0, |since| since.as_millis());
    show(format, &keys, |keys| {
        let word = |key: &Value, field: &str| key[field].as_str().unwrap_or("-").to_owned();
        let state = |key: &Value| {
            let revoked = key["revoked"].as_bool().unwrap_or(false);
            let expires = key["terms"]["expires"].as_u64();
            match (revoked, expires) {
                (true, _) => "revoked".to_owned(),
                _ if key["removed"] == true => "removed".to_owned(),
                _ if key["suspended"] == true => "suspended".to_owned(),
                (false, None) => "valid".to_owned(),
                (false, Some(at)) if u128::from(at) <= now => "expired".to_owned(),
                (false, Some(at)) => format!("valid until {}", LedgerTime(at - at % 1000)),
            }
        };
        let rows = keys.iter().map(|key| {
            vec![
                word(key, "id"),
                word(key, "license"),
                word(key, "customer"),
                word(key, "environment"),
                state(key),
                old_secret_ends(key, now),
                last_used(key),
                // A node of release 0.1.0 has only generated keys.
                key["kind"].as_str().unwrap_or("generated").to_owned(),
                word(key, "name"),
            ]
        });
        if keys.is_empty() {
            String::new()
        } else {
            table(
                &[
                    "key",
                    "license",
                    "customer",
                    "environment",
                    "state",
                    "old secret expires",
                    "last used (hour)",
                    "kind",
                    "name",
                ],
                rows,
            )
        }
    })
}

/// Returns the start of the hour in which the key was last used, or `-` if no use is recorded.
fn last_used(key: &Value) -> String {
    let hour = key["last_used_ms"].as_u64();
    hour.map_or_else(|| "-".to_owned(), |at| LedgerTime(at).to_string())
}

/// Returns when the key's last rotated-out secret expires, or `-` if none is still valid.
fn old_secret_ends(key: &Value, now_ms: u128) -> String {
    let secrets = key["secrets"].as_array().into_iter().flatten();
    let ends = secrets.filter_map(|secret| secret["valid_until_ms"].as_u64());
    let last = ends.max().filter(|end| u128::from(*end) > now_ms);
    match last {
        Some(end) if key["revoked"] != true => LedgerTime(end - end % 1000).to_string(),
        _ => "-".to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_secret_that_a_rotation_replaced_is_shown_with_its_end_while_it_is_good() {
        let ends = |revoked: bool, until: &[Option<u64>]| {
            let secret = |until: &Option<u64>| json!({ "valid_until_ms": until });
            let secrets: Vec<Value> = until.iter().map(secret).collect();
            old_secret_ends(&json!({ "revoked": revoked, "secrets": secrets }), 5000)
        };
        assert_eq!(ends(false, &[None]), "-");
        assert_eq!(
            ends(false, &[Some(6000), Some(86_400_123), None]),
            "1970-01-02T00:00:00Z"
        );
        assert_eq!(ends(false, &[Some(5000), None]), "-");
        assert_eq!(ends(true, &[Some(6000), None]), "-");
    }

    #[test]
    fn a_key_made_before_says_so_and_what_to_do() {
        let made = json!({ "revision": "1-8", "key": "3d0000000001", "credential": null });
        let said = created(&made, "acme-free");
        assert!(
            said.starts_with("key 3d0000000001 was already created"),
            "{said}"
        );
        assert!(said.contains("its secret was shown then"), "{said}");
        assert!(said.contains("key create --license acme-free"), "{said}");
        let made = json!({ "revision": "1-8", "key": "3d0000000001", "credential": "tg_live_x" });
        assert!(created(&made, "acme-free").ends_with("shown only now:\n  tg_live_x"));
    }
}
