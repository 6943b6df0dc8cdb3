//! [`Matcher`] finds the rule of an identifier in one namespace.
//!
//! The rules form a tree. Each entry of a descriptor chooses the first node of its level that matches, and
//! there is no going back. The rule is that of the node which the last entry has chosen. A pattern for
//! whole identifiers is a tree of one level.

use super::descriptor;
use super::namespace::{NamespaceRule, key_and_pattern};
use std::borrow::Cow;
use std::collections::BTreeMap;

/// The index of the node whose children are the patterns for whole identifiers.
const WHOLE: usize = 0;
/// The index of the node whose children are the first entries of descriptors.
const DESCRIPTORS: usize = 1;

/// The rules of one namespace.
#[derive(Debug)]
pub struct Matcher {
    rules: Vec<NamespaceRule>,
    /// In the order in which the rules first name them.
    nodes: Vec<Node>,
}

#[derive(Debug, Default)]
struct Node {
    rule: Option<usize>,
    children: BTreeMap<String, Children>,
}

/// The children of a node that have one key.
#[derive(Debug, Default)]
struct Children {
    /// By their value. A namespace can have thousands of these.
    exact: BTreeMap<String, usize>,
    wildcards: Vec<(String, usize)>,
}

/// The rule of an identifier.
#[derive(Debug)]
pub struct Matched<'a> {
    /// The index of the rule.
    pub rule: usize,
    /// What the identifier counts as. It differs only if the rule shares a count between values.
    pub counted_as: Cow<'a, str>,
}

impl Matcher {
    /// Indexes some rules.
    #[must_use]
    pub fn new(rules: Vec<NamespaceRule>) -> Self {
        let mut nodes = vec![Node::default(), Node::default()];
        let mut known = BTreeMap::new();
        for (index, rule) in rules.iter().enumerate() {
            let whole = rule.pattern.iter().map(|it| (it, ("", it.as_str())));
            let entries = rule.descriptor.iter().map(|it| (it, key_and_pattern(it)));
            let mut at = if rule.pattern.is_some() {
                WHOLE
            } else {
                DESCRIPTORS
            };
            for (entry, (key, pattern)) in whole.chain(entries) {
                at = *known.entry((at, entry)).or_insert_with(|| {
                    let new = nodes.len();
                    let children = nodes[at].children.entry(key.to_owned()).or_default();
                    match pattern.contains('*') {
                        true => children.wildcards.push((pattern.to_owned(), new)),
                        false => drop(children.exact.insert(pattern.to_owned(), new)),
                    }
                    nodes.push(Node::default());
                    new
                });
            }
            nodes[at].rule.get_or_insert(index);
        }
        Self { rules, nodes }
    }

    /// All rules, in order.
    #[must_use]
    pub fn rules(&self) -> &[NamespaceRule] {
        &self.rules
    }

    /// The first rule that matches an identifier.
    #[must_use]
    pub fn find<'a>(&self, identifier: &'a str) -> Option<Matched<'a>> {
        let whole = self.child(WHOLE, "", identifier).and_then(|at| {
            let (rule, counted_as) = (self.nodes[at].rule?, identifier.into());
            Some(Matched { rule, counted_as })
        });
        let found = [whole, self.find_descriptor(identifier)];
        found.into_iter().flatten().min_by_key(|it| it.rule)
    }

    fn find_descriptor<'a>(&self, identifier: &'a str) -> Option<Matched<'a>> {
        if self.nodes[DESCRIPTORS].children.is_empty() {
            return None;
        }
        let entries = descriptor::split(identifier)?;
        let last = (entries.iter())
            .try_fold(DESCRIPTORS, |at, (key, value)| self.child(at, key, value))?;
        let rule = self.nodes[last].rule?;
        let NamespaceRule {
            descriptor, shared, ..
        } = &self.rules[rule];
        let counted = entries.iter().zip(descriptor).map(|((key, value), entry)| {
            match shared.contains(key) {
                true => key_and_pattern(entry),
                false => (key.as_str(), value.as_str()),
            }
        });
        let counted_as = descriptor::join(counted).into();
        Some(Matched { rule, counted_as })
    }

    fn child(&self, parent: usize, key: &str, value: &str) -> Option<usize> {
        let children = self.nodes[parent].children.get(key)?;
        let exact = children.exact.get(value).copied();
        let mut earlier =
            (children.wildcards.iter()).take_while(|(_, at)| exact.is_none_or(|exact| *at < exact));
        let wildcard = earlier.find(|(pattern, _)| matches(pattern, value));
        wildcard.map(|(_, at)| *at).or(exact)
    }
}

/// True if a pattern with at least one `*` matches the whole value. Its literal parts may not overlap.
fn matches(pattern: &str, value: &str) -> bool {
    let mut parts = pattern.split('*');
    let (first, last) = (
        parts.next().unwrap_or_default(),
        parts.next_back().unwrap_or_default(),
    );
    let middle = value
        .strip_prefix(first)
        .and_then(|rest| rest.strip_suffix(last));
    middle.is_some_and(|middle| {
        parts
            .try_fold(middle, |rest, part| Some(rest.split_once(part)?.1))
            .is_some()
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn whole(pattern: &str) -> NamespaceRule {
        NamespaceRule {
            pattern: Some(pattern.to_owned()),
            ..NamespaceRule::default()
        }
    }

    fn entries(descriptor: &str) -> NamespaceRule {
        NamespaceRule {
            descriptor: descriptor.split(' ').map(str::to_owned).collect(),
            ..NamespaceRule::default()
        }
    }

    #[test]
    fn the_first_pattern_that_matches_applies() {
        let matcher = Matcher::new(
            ["root@a.com", "*@a.com", "eve@a.com", "ab*ba", "x*1*2*"]
                .map(whole)
                .into(),
        );
        for (identifier, rule) in [
            ("root@a.com", Some(0)),
            ("eve@a.com", Some(1)),
            ("@a.com", Some(1)),
            ("eve@a.com.evil", None),
            ("abba", Some(3)),
            ("aba", None),
            ("x12", Some(4)),
            ("x21", None),
        ] {
            assert_eq!(
                matcher.find(identifier).map(|it| it.rule),
                rule,
                "{identifier}"
            );
        }
    }

    #[test]
    fn a_descriptor_never_goes_back() {
        let matcher = Matcher::new(
            ["plan=free", "plan=free path=/a*", "plan user", "plan"]
                .map(entries)
                .into(),
        );
        for (identifier, rule) in [
            ("plan=free", Some(0)),
            ("plan=free,path=/a/b", Some(1)),
            ("plan=free,user=1", None),
            ("plan=pro,user=1", Some(2)),
            ("plan=", Some(3)),
            ("plan=pro,user=1,more=1", None),
            ("user=1,plan=pro", None),
            ("plan", None),
        ] {
            assert_eq!(
                matcher.find(identifier).map(|it| it.rule),
                rule,
                "{identifier}"
            );
        }
    }

    #[test]
    fn a_shared_key_counts_as_its_pattern() {
        let shared = vec!["path".to_owned()];
        let matcher = Matcher::new(vec![NamespaceRule {
            shared,
            ..entries("user path=/files/*")
        }]);
        let matched = matcher.find("user=1,path=/files/a").unwrap();
        assert_eq!(matched.counted_as, "user=1,path=/files/*");
    }
}
