//! Turns stored namespaces into the entries of a file.

use super::field::Field;
use super::{NamespaceEntry, RuleEntry};
use crate::model::limiter::namespace::{NamespacePart, NamespaceRule};

impl NamespaceEntry {
    /// The entries that state these parts, which are in the catalog's order.
    pub fn of<'a>(parts: impl IntoIterator<Item = &'a NamespacePart>) -> Vec<Self> {
        let mut entries: Vec<Self> = Vec::new();
        for part in parts {
            let rule = part.rules.iter().map(RuleEntry::of);
            match entries.last_mut().filter(|_| part.part > 0) {
                Some(entry) => entry.rule.extend(rule),
                None => entries.push(Self {
                    id: Some(Field::text(&part.id)),
                    on_unavailable: part.fails_open.then(|| Field::text("allow")),
                    headers: part.omits_headers.then_some(Field::Flag(false)),
                    rule: rule.collect(),
                    remove: None,
                }),
            }
        }
        entries
    }
}

impl RuleEntry {
    fn of(rule: &NamespaceRule) -> Self {
        let NamespaceRule {
            pattern,
            descriptor,
            shared,
            limit,
            unlimited,
            shadow,
            name,
            replaces,
            quota_mode,
        } = rule;
        let list = |values: &Vec<String>| (!values.is_empty()).then(|| Field::list(values));
        let flag = |is_set: &bool| is_set.then_some(Field::Flag(true));
        let number = |units: u64| Field::Integer(units.cast_signed());
        Self {
            r#match: pattern.as_ref().map(Field::text),
            descriptor: list(descriptor),
            shared: list(shared),
            limit: limit.map(|it| number(it.limit())),
            period: limit.map(|it| Field::text(it.period())),
            burst: limit
                .filter(|it| it.burst() != it.limit())
                .map(|it| number(it.burst())),
            unlimited: flag(unlimited),
            shadow: flag(shadow),
            name: name.as_ref().map(Field::text),
            replaces: list(replaces),
            quota_mode: flag(quota_mode),
        }
    }
}
