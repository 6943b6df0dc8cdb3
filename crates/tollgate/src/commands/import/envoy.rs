//! `tollgate import envoy`: turns the trees of envoyproxy/ratelimit into the ordered rules of namespaces.
//!
//! That service prefers an exact value to a wildcard, and a wildcard to a node without a value. A namespace
//! takes the first rule that matches, so the siblings of each level are written in that order.

use super::{read, yaml};
use crate::cli::output::{Failure, OutputFormat, show, warn};
use crate::cli::terminal::{one_line, to_toml};
use serde_json::{Map, Value};
use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use tollgate_core::catalog::file::{CatalogFile, NamespaceEntry};
use tollgate_core::model::limiter::namespace::{NamespacePart, NamespaceRule, RULES_MAX};
use tollgate_core::model::limiter::{RateLimit, descriptor};

/// The fields that only name the metrics of that service.
const METRIC_FIELDS: [&str; 2] = ["detailed_metric", "value_to_metric"];
const NODE_FIELDS: [&str; 9] = [
    "key",
    "value",
    "descriptors",
    "rate_limit",
    "shadow_mode",
    "quota_mode",
    "share_threshold",
    METRIC_FIELDS[0],
    METRIC_FIELDS[1],
];

const HEAD: &str = "# Namespaces from the files of envoyproxy/ratelimit. The first rule that matches applies, so keep their order.\n";

/// A node of a file's tree.
struct Node {
    /// The file and the place in it, for messages.
    path: String,
    key: String,
    /// It is empty for any value.
    value: String,
    is_shared: bool,
    /// The rule without its descriptor.
    rule: NamespaceRule,
    children: Vec<Node>,
}

pub(super) fn import(format: OutputFormat, paths: &[PathBuf], merges: bool) -> Result<(), Failure> {
    let read = |path: &PathBuf| {
        let name = path.display().to_string();
        let text = read(path).map_err(|why| format!("{name}: {why}"))?;
        Ok((name, text))
    };
    let files: Result<Vec<_>, String> = paths.iter().map(read).collect();
    let converted = files.and_then(|files| convert(&files, merges));
    let (file, notes) = converted.map_err(|why| Failure::usage(one_line(&why)))?;
    notes.iter().for_each(warn);
    let text = to_toml(&file).map_err(Failure::failed)?;
    show(format, &file, |_| format!("{HEAD}\n{}", text.trim_end()))
}

/// Converts files, each given by its name and its text. Also returns what will differ.
fn convert(
    files: &[(String, String)],
    merges: bool,
) -> Result<(CatalogFile, BTreeSet<String>), String> {
    let (mut domains, mut notes) = (
        BTreeMap::<String, (&str, Vec<Node>)>::new(),
        BTreeSet::new(),
    );
    for (name, text) in files {
        let document = yaml::parse(text).map_err(|why| format!("{name}: {why}"))?;
        let fields = Fields::of(&document, format!("{name}: "), &["domain", "descriptors"])?;
        let domain = fields.required("domain")?;
        if let Some((first, _)) = domains.get(domain).filter(|_| !merges) {
            return Err(format!(
                "{name}: the domain {domain} is in {first} too. Pass --merge to join them"
            ));
        }
        let nodes = fields.nodes(&mut notes)?;
        domains
            .entry(domain.to_owned())
            .or_insert((name, Vec::new()))
            .1
            .extend(nodes);
    }
    let mut parts = Vec::new();
    for (id, (_, nodes)) in domains {
        let mut rules = Vec::new();
        flatten(nodes, &[], &mut rules)?;
        parts.push(NamespacePart {
            id,
            rules,
            ..NamespacePart::default()
        });
    }
    let rules: usize = parts.iter().map(|it| it.rules.len()).sum();
    if rules > RULES_MAX {
        return Err(format!(
            "the files have {rules} rules, but a catalog holds at most {RULES_MAX}"
        ));
    }
    let file = CatalogFile {
        namespace: NamespaceEntry::of(&parts),
        ..CatalogFile::default()
    };
    match file
        .validate()
        .err()
        .and_then(|problems| problems.into_iter().next())
    {
        Some(problem) => Err(format!("the files do not fit into a catalog: {problem}")),
        None => Ok((file, notes)),
    }
}

/// Appends the rules of some siblings. `above` has the key, the entry and the flag `share_threshold` of each parent.
fn flatten(
    mut nodes: Vec<Node>,
    above: &[(String, String, bool)],
    rules: &mut Vec<NamespaceRule>,
) -> Result<(), String> {
    nodes.sort_by_key(|it| (it.value.is_empty(), it.value.contains('*')));
    let mut seen = BTreeSet::new();
    for Node {
        path,
        key,
        value,
        is_shared,
        rule,
        children,
    } in nodes
    {
        let entry = if value.is_empty() {
            key.clone()
        } else {
            format!("{key}={value}")
        };
        if !seen.insert(entry.clone()) {
            return Err(format!(
                "{path}key: an earlier descriptor of this level is {entry} too"
            ));
        }
        if above.iter().any(|it| it.0 == key && it.2 != is_shared) {
            return Err(format!(
                "{path}share_threshold: it must be the same for both descriptors with the key {key}"
            ));
        }
        let entries = [above, &[(key, entry, is_shared)]].concat();
        // A node without a limit still keeps its values from its later siblings, also through its children.
        if children.is_empty() || rule.limit.is_some() || rule.unlimited {
            rules.push(NamespaceRule {
                descriptor: entries.iter().map(|it| it.1.clone()).collect(),
                shared: entries
                    .iter()
                    .filter(|it| it.2)
                    .map(|it| it.0.clone())
                    .collect(),
                ..rule
            });
        }
        flatten(children, &entries, rules)?;
    }
    Ok(())
}

/// A mapping of a file, and what precedes the names of its fields in messages.
struct Fields<'a>(&'a Map<String, Value>, String);

impl<'a> Fields<'a> {
    /// Refuses every field that is not `known`. That service ignores some of them without a word.
    fn of(value: &'a Value, path: String, known: &[&str]) -> Result<Self, String> {
        let Value::Object(fields) = value else {
            return Err(format!(
                "{}: expected a mapping with {}",
                path.trim_end_matches(['.', ':', ' ']),
                known.join(", ")
            ));
        };
        match fields.keys().find(|name| !known.contains(&name.as_str())) {
            Some(name) if name == "metadata" => Err(format!(
                "{path}metadata: Tollgate returns no dynamic metadata. Remove the field if no filter of yours reads it"
            )),
            Some(name) => Err(format!(
                "{path}{name}: this place has no such field, but only {}",
                known.join(", ")
            )),
            None => Ok(Self(fields, path)),
        }
    }

    fn wrong<T>(&self, name: &str, why: &str) -> Result<T, String> {
        Err(format!("{}{name}: {why}", self.1))
    }

    fn get(&self, name: &str) -> Option<&'a Value> {
        self.0.get(name).filter(|it| !it.is_null())
    }

    /// A field that is left out is empty.
    fn text(&self, name: &str) -> Result<&'a str, String> {
        match self.get(name) {
            None => Ok(""),
            Some(Value::String(text)) => Ok(text),
            Some(_) => self.wrong(name, "expected a single value"),
        }
    }

    fn required(&self, name: &str) -> Result<&'a str, String> {
        match self.text(name)? {
            "" => self.wrong(name, "it is missing or empty"),
            text => Ok(text),
        }
    }

    /// The files are YAML 1.1.
    fn flag(&self, name: &str) -> Result<bool, String> {
        match self.text(name)?.to_ascii_lowercase().as_str() {
            "true" | "yes" | "on" | "y" => Ok(true),
            "false" | "no" | "off" | "n" | "" => Ok(false),
            _ => self.wrong(name, "expected true or false"),
        }
    }

    fn list(&self, name: &str, known: &[&str]) -> Result<Vec<Self>, String> {
        let items = match self.get(name) {
            None => &[][..],
            Some(Value::Array(items)) => items,
            Some(_) => return self.wrong(name, "expected a list"),
        };
        let item = |(at, item)| Self::of(item, format!("{}{name}[{at}].", self.1), known);
        items.iter().enumerate().map(item).collect()
    }

    fn nodes(&self, notes: &mut BTreeSet<String>) -> Result<Vec<Node>, String> {
        let nodes = self.list("descriptors", &NODE_FIELDS)?;
        nodes.iter().map(|it| it.node(notes)).collect()
    }

    fn node(&self, notes: &mut BTreeSet<String>) -> Result<Node, String> {
        let (key, value, is_shared) = (
            self.required("key")?,
            self.text("value")?,
            self.flag("share_threshold")?,
        );
        if key.contains('=') {
            return self.wrong(
                "key",
                "a key with an equals sign cannot be kept. Rename it here and in Envoy",
            );
        }
        if is_shared && !value.contains('*') {
            return self.wrong("share_threshold", "it needs a value with a wildcard");
        }
        for name in METRIC_FIELDS {
            if self.flag(name)? {
                notes.insert(format!(
                    "{name} is left out: metrics count by rule, and never by a request's values"
                ));
            }
        }
        let mut rule = NamespaceRule::default();
        if let Some(limit) = self.get("rate_limit") {
            let known = ["unit", "requests_per_unit", "unlimited", "name", "replaces"];
            rule = Self::of(limit, format!("{}rate_limit.", self.1), &known)?.rule(notes)?;
            (rule.shadow, rule.quota_mode) = (self.flag("shadow_mode")?, self.flag("quota_mode")?);
        }
        let (path, key, value) = (self.1.clone(), key.to_owned(), value.to_owned());
        Ok(Node {
            path,
            key,
            value,
            is_shared,
            rule,
            children: self.nodes(notes)?,
        })
    }

    fn rule(&self, notes: &mut BTreeSet<String>) -> Result<NamespaceRule, String> {
        let (name, unit, unlimited) = (
            self.text("name")?,
            self.text("unit")?,
            self.flag("unlimited")?,
        );
        let limit = match (descriptor::period_of(unit), unlimited) {
            (None, true) => None,
            (Some(_), true) => return self.wrong("unit", "an unlimited descriptor has no unit"),
            (None, false) => {
                return self.wrong(
                    "unit",
                    "expected second, minute, hour, day, week, month or year",
                );
            }
            (Some(period), false) => RateLimit::new(self.requests()?.into(), period).ok(),
        };
        if unit.eq_ignore_ascii_case("week") {
            notes.insert("a week now begins on Monday, and no longer on Thursday".to_owned());
        }
        let mut replaces = Vec::new();
        for other in self.list("replaces", &["name"])? {
            match other.required("name")? {
                own if own == name => return other.wrong("name", "a limit cannot replace itself"),
                other => replaces.push(other.to_owned()),
            }
        }
        let name = (!name.is_empty()).then(|| name.to_owned());
        Ok(NamespaceRule {
            limit,
            unlimited,
            name,
            replaces,
            ..NamespaceRule::default()
        })
    }

    /// Reads `requests_per_unit` as an integer of YAML 1.1.
    fn requests(&self) -> Result<u32, String> {
        let text = self.text("requests_per_unit")?.replace('_', "");
        let prefixes = [("0x", 16), ("0b", 2), ("0o", 8), ("0", 8), ("", 10)];
        let digits = prefixes
            .iter()
            .find_map(|(prefix, radix)| Some((text.strip_prefix(prefix)?, *radix)));
        match digits.and_then(|(digits, radix)| u32::from_str_radix(digits, radix).ok()) {
            Some(number) => Ok(number),
            None if text.is_empty() || text == "0" => Ok(0),
            None => self.wrong(
                "requests_per_unit",
                "expected a whole number from 0 to 4294967295",
            ),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use expect_test::expect;

    fn imported(texts: &[&str], merges: bool) -> String {
        let files = Vec::from_iter(
            texts
                .iter()
                .enumerate()
                .map(|(at, it)| (format!("{at}.yaml"), (*it).to_owned())),
        );
        convert(&files, merges).map_or_else(|why| why, |(file, _)| to_toml(&file).unwrap())
    }

    #[test]
    fn siblings_are_ordered_as_that_service_prefers_them() {
        let first = "
domain: shop
descriptors:
  - key: path
    rate_limit: {unit: Month, requests_per_unit: 1_000}
  - key: path
    value: /files/*
    share_threshold: yes
    descriptors:
      - key: user
        shadow_mode: true
        rate_limit: {unit: second, name: files, replaces: [{name: all}]}
";
        let second = "{domain: shop, descriptors: [{key: path, value: 010}]}";
        expect![[r#"
            [[namespace]]
            id = "shop"

            [[namespace.rule]]
            descriptor = ["path=010"]

            [[namespace.rule]]
            descriptor = ["path=/files/*", "user"]
            shared = ["path"]
            limit = 0
            period = "1s"
            shadow = true
            name = "files"
            replaces = ["all"]

            [[namespace.rule]]
            descriptor = ["path"]
            limit = 1000
            period = "30d"
        "#]]
        .assert_eq(&imported(&[first, second], true));
        expect!["1.yaml: the domain shop is in 0.yaml too. Pass --merge to join them"]
            .assert_eq(&imported(&[first, second], false));
    }

    #[test]
    fn what_cannot_be_kept_is_refused_by_name() {
        let nodes = [
            "{key: a, metadata: {b: c}}",
            "{key: a, rate_limit: {unit: day, shadow_mode: true}}",
            "{key: a, rate_limit: {unit: fortnight}}",
            "{key: a, rate_limit: {unit: day, unlimited: true}}",
            "{key: a, rate_limit: {unit: day, requests_per_unit: -1}}",
            "{key: a, rate_limit: {unit: day, name: b, replaces: [{name: b}]}}",
            "{key: a, value: b, share_threshold: true}",
            "{key: a}, {key: a, value: ''}",
            "{key: a=b}",
            "{value: a}",
            "a",
        ];
        let errors =
            nodes.map(|it| imported(&[&format!("{{domain: d, descriptors: [{it}]}}")], false));
        expect![[r#"
            0.yaml: descriptors[0].metadata: Tollgate returns no dynamic metadata. Remove the field if no filter of yours reads it
            0.yaml: descriptors[0].rate_limit.shadow_mode: this place has no such field, but only unit, requests_per_unit, unlimited, name, replaces
            0.yaml: descriptors[0].rate_limit.unit: expected second, minute, hour, day, week, month or year
            0.yaml: descriptors[0].rate_limit.unit: an unlimited descriptor has no unit
            0.yaml: descriptors[0].rate_limit.requests_per_unit: expected a whole number from 0 to 4294967295
            0.yaml: descriptors[0].rate_limit.replaces[0].name: a limit cannot replace itself
            0.yaml: descriptors[0].share_threshold: it needs a value with a wildcard
            0.yaml: descriptors[1].key: an earlier descriptor of this level is a too
            0.yaml: descriptors[0].key: a key with an equals sign cannot be kept. Rename it here and in Envoy
            0.yaml: descriptors[0].key: it is missing or empty
            0.yaml: descriptors[0]: expected a mapping with key, value, descriptors, rate_limit, shadow_mode, quota_mode, share_threshold, detailed_metric, value_to_metric"#]].assert_eq(&errors.join("\n"));
    }
}
