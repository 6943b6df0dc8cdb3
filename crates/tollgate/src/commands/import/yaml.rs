//! Reads a YAML document into a JSON value, with bounds on its size, on its depth and on what aliases expand to.
//!
//! Every scalar other than null becomes a string, which is all that the import needs.

use super::too_large;
use crate::cli::input::TreeSize;
use serde_json::{Map, Value};
use std::cell::Cell;
use std::collections::BTreeMap;
use yaml_rust2::parser::{Event, Parser};
use yaml_rust2::scanner::TScalarStyle;

/// The deepest nesting, also after aliases are expanded. It matches that of the JSON parser.
const DEPTH_MAX: usize = 128;

/// The most memory that anchors and aliases may copy, in bytes. A few lines of aliases that refer
/// to each other could otherwise expand to terabytes.
const COPIED_BYTES_MAX: usize = 128 << 20;

/// An estimate of the memory of a value, without the text in it.
const VALUE_BYTES: usize = 128;

/// The same for a mapping, which reserves room for several entries.
const MAPPING_BYTES: usize = 768;

/// The most punctuation marks that the parser may read without reporting anything. It keeps all
/// tokens of a list or mapping in brackets until its end, in case it turns out to be a key.
const MARKS_AHEAD_MAX: usize = 500_000;

#[derive(Clone)]
struct YamlNode {
    value: Value,
    bytes: usize,
    depth: usize,
}

impl YamlNode {
    fn new(value: Value) -> Self {
        let bytes = match &value {
            Value::Object(_) => MAPPING_BYTES,
            other => VALUE_BYTES + other.as_str().map_or(0, str::len),
        };
        Self {
            value,
            bytes,
            depth: 0,
        }
    }
}

/// A list or mapping whose end has not been read.
struct OpenCollection {
    node: YamlNode,
    anchor: usize,
    /// The key whose value comes next.
    key: Option<String>,
}

/// Parses the first document of a text.
pub(super) fn parse(text: &str) -> Result<Value, String> {
    let marks_ahead = Cell::new(0);
    let mut parser = Parser::new(text.chars().take_while(|c| {
        marks_ahead.set(marks_ahead.get() + usize::from(c.is_ascii_punctuation()));
        marks_ahead.get() <= MARKS_AHEAD_MAX
    }));
    let (mut size, mut line) = (TreeSize::default(), 1);
    let (mut open, mut anchors, mut copied) = (
        Vec::<OpenCollection>::new(),
        BTreeMap::<usize, YamlNode>::new(),
        0,
    );
    loop {
        let next = parser.next_token();
        if marks_ahead.take() > MARKS_AHEAD_MAX {
            return Err(format!(
                "line {line}: the next string, or list or mapping in brackets, has more than \
                 {MARKS_AHEAD_MAX} punctuation marks. Convert the document to JSON"
            ));
        }
        let (event, at) = next.map_err(|error| format!("invalid YAML: {error}"))?;
        line = at.line();
        let wrong = |why: &str| format!("line {line}: {why}");
        size.containers += usize::from(matches!(event, Event::SequenceEnd | Event::MappingEnd));
        size.values += usize::from(!matches!(event, Event::SequenceEnd | Event::MappingEnd));
        size.check().map_err(|excess| too_large(&excess))?;
        let mut copy = |node: &YamlNode| {
            copied += node.bytes;
            let why = format!("the aliases expand to more than {COPIED_BYTES_MAX} bytes");
            (copied <= COPIED_BYTES_MAX)
                .then(|| node.clone())
                .ok_or_else(|| wrong(&why))
        };
        let too_deep = || {
            wrong(&format!(
                "the document is nested more than {DEPTH_MAX} levels deep"
            ))
        };
        let (node, anchor) = match event {
            Event::SequenceStart(anchor, _) | Event::MappingStart(anchor, _) => {
                if open.len() >= DEPTH_MAX {
                    return Err(too_deep());
                }
                let node = YamlNode::new(match event {
                    Event::SequenceStart(..) => Value::Array(Vec::new()),
                    _ => Value::Object(Map::new()),
                });
                open.push(OpenCollection {
                    node,
                    anchor,
                    key: None,
                });
                continue;
            }
            Event::SequenceEnd | Event::MappingEnd => match open.pop() {
                Some(ended) => (ended.node, ended.anchor),
                None => continue,
            },
            Event::Scalar(text, TScalarStyle::Plain, anchor, _)
                if matches!(&*text, "" | "~" | "null" | "Null" | "NULL") =>
            {
                (YamlNode::new(Value::Null), anchor)
            }
            // The parser's strings have spare capacity, which a copy does not.
            Event::Scalar(text, _, anchor, _) => (YamlNode::new(text.as_str().into()), anchor),
            Event::Alias(anchor) => {
                let node = anchors
                    .get(&anchor)
                    .ok_or_else(|| wrong("an alias refers to a value that contains it"))?;
                (copy(node)?, 0)
            }
            Event::StreamEnd => return Ok(Value::Null),
            Event::Nothing | Event::StreamStart | Event::DocumentStart | Event::DocumentEnd => {
                continue;
            }
        };
        if open.len() + node.depth > DEPTH_MAX {
            return Err(too_deep());
        }
        // The parser numbers anchors from 1.
        if anchor != 0 {
            anchors.insert(anchor, copy(&node)?);
        }
        match open.last_mut() {
            Some(parent) => parent.add(node).map_err(|why| wrong(&why))?,
            None => return Ok(node.value),
        }
    }
}

impl OpenCollection {
    fn add(&mut self, child: YamlNode) -> Result<(), String> {
        self.node.bytes += child.bytes;
        self.node.depth = self.node.depth.max(child.depth + 1);
        match (&mut self.node.value, self.key.take(), child.value) {
            (Value::Array(list), _, value) => list.push(value),
            (_, None, Value::String(key)) => self.key = Some(key),
            (_, None, Value::Null) => self.key = Some("null".to_owned()),
            (_, None, _) => {
                return Err(
                    "a key must be a string, not a list or a mapping. Put quotes around \
                            text such as {{name}}"
                        .to_owned(),
                );
            }
            // A merge key supplies the entries that the mapping does not have itself.
            (Value::Object(entries), Some(key), value) if key == "<<" => {
                let merged = match value {
                    Value::Array(list) => list,
                    single => vec![single],
                };
                for mapping in merged {
                    let Value::Object(mapping) = mapping else {
                        return Err(
                            "<< must be followed by a mapping or a list of mappings".to_owned()
                        );
                    };
                    for (key, value) in mapping {
                        entries.entry(key).or_insert(value);
                    }
                }
            }
            (Value::Object(entries), Some(key), value) => {
                // Dropping one of two entries for the same path would silently lose routes.
                let is_repeated = entries.insert(key.clone(), value).is_some();
                if is_repeated && key.starts_with('/') {
                    return Err(format!("the path {key} appears twice"));
                }
            }
            _ => {}
        }
        Ok(())
    }
}
