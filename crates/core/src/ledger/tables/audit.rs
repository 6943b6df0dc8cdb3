//! Builds audit entries from admin changes and appends them to the ledger's hash chain.

use super::TableLayer;
use crate::base::ids::Revision;
use crate::model::account::Name;
use crate::protocol::audit::{Action, AuditEntry, VALUE_BYTES_MAX};
use serde_json::Value;
use sha2::{Digest, Sha256};
use std::sync::Arc;

/// Characters kept of a value that was cut.
const VALUE_HEAD_CHARS: usize = 1024;

/// What one administrative change has to say of one record; the ledger adds number, time and
/// hashes.
pub(in crate::ledger) struct NewAuditEntry<'a> {
    pub(in crate::ledger) principal: &'a Name,
    pub(in crate::ledger) reason: &'a Arc<str>,
    pub(in crate::ledger) action: Action,
    pub(in crate::ledger) resource: String,
    pub(in crate::ledger) before: Option<Value>,
    pub(in crate::ledger) after: Option<Value>,
    pub(in crate::ledger) revision: Revision,
}

impl TableLayer {
    /// The number and hash of the newest audit entry.
    #[must_use]
    pub fn newest_audit_entry(&self) -> crate::protocol::audit::AuditHead {
        self.meta.audit_head
    }

    /// Adds an entry to the chain.
    pub(in crate::ledger) fn append_audit_entry(&mut self, new: NewAuditEntry<'_>) {
        let (last, previous) = self.meta.audit_head;
        let text = if self.keeps_long_audit_values {
            whole
        } else {
            bounded
        };
        let mut entry = AuditEntry {
            seq: last.saturating_add(1),
            time: self.meta.time,
            principal: new.principal.clone(),
            action: new.action,
            resource: new.resource.into(),
            reason: Arc::clone(new.reason),
            before: new.before.as_ref().map(text),
            after: new.after.as_ref().map(text),
            revision: new.revision,
            previous,
            hash: [0; 32],
        };
        entry.hash = entry.computed_hash();
        self.meta.audit_head = entry.head();
        self.audit.push(entry);
    }

    /// Audit entries since the last call, in order of their numbers.
    pub fn take_audit(&mut self) -> Vec<AuditEntry> {
        std::mem::take(&mut self.audit)
    }
}

/// Canonical JSON of a value, however long it is.
pub(in crate::ledger) fn whole(value: &Value) -> Arc<str> {
    let mut text = String::new();
    canonical(value, &mut text);
    text.into()
}

/// Canonical JSON of a value; a long one is cut, and says so with the length and hash of the whole.
fn bounded(value: &Value) -> Arc<str> {
    let whole = whole(value);
    if whole.len() <= VALUE_BYTES_MAX {
        return whole;
    }
    let cut = serde_json::json!({
        "cut_bytes": whole.len(),
        "cut_sha256": crate::base::hex::encode(&Sha256::digest(whole.as_bytes())),
        "start": whole.chars().take(VALUE_HEAD_CHARS).collect::<String>(),
    });
    let mut text = String::new();
    canonical(&cut, &mut text);
    text.into()
}

/// Keys in the order of their bytes, no spaces: the same text whatever the map's own order is (it
/// depends on a feature of `serde_json` that any other crate may switch on).
fn canonical(value: &Value, out: &mut String) {
    match value {
        Value::Object(map) => {
            let mut fields: Vec<_> = map.iter().collect();
            fields.sort_by_key(|(key, _)| *key);
            out.push('{');
            for (at, (key, value)) in fields.into_iter().enumerate() {
                if at > 0 {
                    out.push(',');
                }
                out.push_str(&Value::from(key.as_str()).to_string());
                out.push(':');
                canonical(value, out);
            }
            out.push('}');
        }
        Value::Array(values) => {
            out.push('[');
            for (at, value) in values.iter().enumerate() {
                if at > 0 {
                    out.push(',');
                }
                canonical(value, out);
            }
            out.push(']');
        }
        plain => out.push_str(&plain.to_string()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ledger::Ledger;
    use crate::protocol::audit::{ChainError, verify, verify_from};
    use serde_json::json;

    #[test]
    fn canonical_text_does_not_depend_on_the_order_of_writing() {
        let mut text = String::new();
        canonical(
            &json!({"b": [1, {"z": null, "a": "x\"y"}], "a": true}),
            &mut text,
        );
        assert_eq!(text, r#"{"a":true,"b":[1,{"a":"x\"y","z":null}]}"#);
    }

    #[test]
    fn a_long_value_is_cut_and_says_of_what() {
        let long = json!({"x": "é".repeat(VALUE_BYTES_MAX)});
        let text = bounded(&long);
        assert!(text.len() <= VALUE_BYTES_MAX);
        let cut: Value = serde_json::from_str(&text).unwrap();
        assert_eq!(cut["cut_bytes"], 2 * VALUE_BYTES_MAX + 8);
        assert_eq!(cut["cut_sha256"].as_str().unwrap().len(), 64);
    }

    fn chain(length: u64) -> Vec<AuditEntry> {
        let mut ledger = Ledger::new(crate::base::ids::Incarnation(1));
        for n in 0..length {
            ledger.append_audit_entry(NewAuditEntry {
                principal: &Name::new("ops").unwrap(),
                reason: &Arc::from("a test"),
                action: Action::Update,
                resource: format!("plan/p@{n}"),
                before: None,
                after: Some(json!(n)),
                revision: Revision::default(),
            });
        }
        ledger.take_audit()
    }

    #[test]
    fn a_chain_verifies_and_every_alteration_of_it_shows() {
        let entries = chain(4);
        assert_eq!(verify(&entries), Ok(()));
        assert_eq!(verify(&entries[2..]), Ok(()));
        assert_eq!(verify_from((0, [0; 32]), &entries), Ok(entries[3].head()));

        let alter = |change: fn(&mut Vec<AuditEntry>)| {
            let mut altered = entries.clone();
            change(&mut altered);
            verify(&altered)
        };
        assert_eq!(
            alter(|e| e[1].reason = "another".into()),
            Err(ChainError::Hash { seq: 2 })
        );
        assert_eq!(
            alter(|e| e[1].before = Some("".into())),
            Err(ChainError::Hash { seq: 2 })
        );
        assert_eq!(
            alter(|e| e[0].previous = [1; 32]),
            Err(ChainError::Previous { seq: 1 })
        );
        assert_eq!(
            alter(|e| drop(e.remove(1))),
            Err(ChainError::Number {
                found: 3,
                expected: 2
            })
        );
        let rehashed = alter(|e| {
            e[1].reason = "another".into();
            e[1].hash = e[1].computed_hash();
        });
        assert_eq!(rehashed, Err(ChainError::Previous { seq: 3 }));
    }

    #[test]
    fn the_encoding_under_the_hash_is_the_released_one() {
        let entries = chain(1);
        expect_test::expect!["d864a4c7fcf9bbcf324972ed1de2e002d9eaa57a065111db84d71b107a86a7ee"]
            .assert_eq(&crate::base::hex::encode(&entries[0].hash));
    }
}
