//! Validates the namespaces of a catalog file.

use super::Check;
use super::value::shown;
use crate::base::tagged::Tagged;
use crate::catalog::file::field::Field;
use crate::catalog::file::{NamespaceEntry, RuleEntry};
use crate::model::limiter::namespace::{NamespacePart, NamespaceRule, key_and_pattern};
use crate::model::limiter::{
    IDENTIFIER_BYTES_MAX, LIMIT_MAX, NAMESPACE_BYTES_MAX, RateLimit, RateLimitError,
};
use crate::model::problem::Problem;
use crate::model::terms::ITEM_BYTES_MAX;
use crate::protocol::admin::Item;
use crate::protocol::item::TaggedItem;
use std::collections::BTreeMap;

/// The space for rules in one part.
const RULES_BYTES_MAX: usize = ITEM_BYTES_MAX - 1024;

impl Check {
    pub(super) fn namespaces(&mut self, entries: &[NamespaceEntry]) -> Vec<Item> {
        let (mut items, mut paths) = (Vec::new(), BTreeMap::new());
        for (at, entry) in entries.iter().enumerate() {
            let path = format!("namespace[{at}]");
            let id = self.label(format!("{path}.id"), entry.id.as_ref(), NAMESPACE_BYTES_MAX);
            if let Some(first) = id.clone().and_then(|id| paths.insert(id, path.clone())) {
                let expected = format!("a unique id, but {first} already has it");
                self.refuse(
                    format!("{path}.id"),
                    entry.id.as_ref(),
                    &expected,
                    "join the rules of the two",
                );
            }
            items.extend(self.namespace(&path, id.unwrap_or_default(), entry));
        }
        items
    }

    fn namespace(&mut self, path: &str, id: String, entry: &NamespaceEntry) -> Vec<Item> {
        let at = |word: &str| format!("{path}.{word}");
        if self.flag(at("remove"), entry.remove.as_ref()) {
            return vec![TaggedItem::RemoveNamespace(id).into()];
        }
        let fails_open = entry.on_unavailable.as_ref().and_then(|field| {
            let help = "during an outage, a namespace either refuses or admits everything";
            self.word(
                at("on_unavailable"),
                Some(field),
                &[("deny", false), ("allow", true)],
                help,
            )
        });
        let empty = NamespacePart {
            id,
            fails_open: fails_open.unwrap_or(false),
            omits_headers: entry.headers.is_some()
                && !self.flag(at("headers"), entry.headers.as_ref()),
            ..NamespacePart::default()
        };
        let (mut parts, mut part, mut bytes) = (Vec::new(), empty.clone(), 0_usize);
        for (index, rule) in entry.rule.iter().enumerate() {
            let rule = self.rule(&format!("{path}.rule[{index}]"), rule);
            let size = Tagged(&rule).size_bytes();
            if bytes.saturating_add(size) > RULES_BYTES_MAX {
                let next = NamespacePart {
                    part: part.part.saturating_add(1),
                    ..empty.clone()
                };
                parts.push(NamespacePart {
                    continues: true,
                    ..std::mem::replace(&mut part, next)
                });
                bytes = 0;
            }
            bytes = bytes.saturating_add(size);
            part.rules.push(rule);
        }
        parts.push(part);
        let items = parts
            .into_iter()
            .map(|part| TaggedItem::Namespace(part).into());
        items.filter_map(|item| self.fitting(path, item)).collect()
    }

    fn rule(&mut self, path: &str, entry: &RuleEntry) -> NamespaceRule {
        let at = |word: &str| format!("{path}.{word}");
        let mut list = |word: &str, field: &Option<Field>| -> Vec<String> {
            match field {
                // A value may have commas and spaces, so a string is not divided.
                Some(Field::Text(_)) => self.text(at(word), field.as_ref()).into_iter().collect(),
                _ => self.list(&at(word), field.as_ref(), Self::text),
            }
        };
        let rule = NamespaceRule {
            descriptor: list("descriptor", &entry.descriptor),
            shared: list("shared", &entry.shared),
            replaces: list("replaces", &entry.replaces),
            pattern: entry
                .r#match
                .as_ref()
                .and_then(|it| self.text(at("match"), Some(it))),
            name: entry
                .name
                .as_ref()
                .and_then(|it| self.text(at("name"), Some(it))),
            limit: self.rate_limit(path, entry),
            unlimited: self.flag(at("unlimited"), entry.unlimited.as_ref()),
            shadow: self.flag(at("shadow"), entry.shadow.as_ref()),
            quota_mode: self.flag(at("quota_mode"), entry.quota_mode.as_ref()),
        };
        if entry.r#match.is_some() {
            self.refuse(
                at("descriptor"),
                entry.descriptor.as_ref(),
                "nothing",
                "a rule has either match or descriptor",
            );
        } else if rule.descriptor.is_empty() {
            let help = "write match = \"*\" for all identifiers";
            self.problems.add(Problem::new(
                at("match"),
                "nothing",
                "either match or descriptor",
                help,
            ));
        }
        if rule.unlimited {
            self.refuse(
                at("limit"),
                entry.limit.as_ref(),
                "nothing",
                "remove either limit or unlimited",
            );
        }
        let is_key = |key: &String| {
            rule.descriptor
                .iter()
                .any(|it| key_and_pattern(it).0 == key)
        };
        if !rule.shared.iter().all(is_key) {
            self.refuse(
                at("shared"),
                entry.shared.as_ref(),
                "keys of the rule's descriptor",
                "leave out their values",
            );
        }
        rule
    }

    fn rate_limit(&mut self, path: &str, entry: &RuleEntry) -> Option<RateLimit> {
        let at = |word: &str| format!("{path}.{word}");
        entry
            .limit
            .as_ref()
            .or(entry.period.as_ref())
            .or(entry.burst.as_ref())?;
        let limit = self.number(at("limit"), entry.limit.as_ref(), 0..=LIMIT_MAX);
        let period = self.parsed(
            at("period"),
            entry.period.as_ref(),
            "a period such as \"15m\" or \"1d\"",
        );
        let burst = entry
            .burst
            .as_ref()
            .and_then(|it| self.number(at("burst"), Some(it), 1..=LIMIT_MAX));
        let stated = RateLimit::new(limit?, period?)
            .and_then(|it| it.with_burst(burst.unwrap_or(it.limit())));
        let report = |error: RateLimitError| {
            let field = if error.field() == "limit" {
                &entry.limit
            } else {
                &entry.burst
            };
            self.refuse(
                at(error.field()),
                field.as_ref(),
                "a number that fits the period",
                &error.to_string(),
            );
        };
        stated.map_err(report).ok()
    }

    /// A string that is compared exactly, so its spaces stay.
    fn text(&mut self, path: String, field: Option<&Field>) -> Option<String> {
        let found = match field {
            Some(Field::Text(text)) if (1..=IDENTIFIER_BYTES_MAX).contains(&text.len()) => {
                return Some(text.clone());
            }
            Some(Field::Text(text)) => format!("a string of {} bytes", text.len()),
            _ => shown(field),
        };
        let expected = format!("a string of 1 to {IDENTIFIER_BYTES_MAX} bytes");
        self.problems.add(Problem::new(
            path,
            found,
            expected,
            "write a single value, in quotes",
        ));
        None
    }
}
