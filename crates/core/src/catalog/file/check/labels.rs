//! Validates the names and metadata of customers and keys.

use super::Check;
use crate::catalog::file::field::Field;
use crate::model::key_details::LABEL_BYTES_MAX;
use crate::model::labels::{
    LabelOwner, METADATA_ENTRIES_MAX, METADATA_KEY_BYTES_MAX, METADATA_VALUE_BYTES_MAX,
};
use crate::model::problem::Problem;
use crate::protocol::admin::Item;
use crate::protocol::resources::{LabelChange, ResourceItem};
use std::collections::BTreeMap;

impl Check {
    /// The item that carries the labels of an entry, if the entry states any.
    pub(super) fn labels(
        &mut self,
        path: &str,
        owner: Option<LabelOwner>,
        (name, metadata): (Option<&Field>, Option<&Field>),
    ) -> Option<Item> {
        name.or(metadata)?;
        let name = name.map(|name| self.line(format!("{path}.name"), name, LABEL_BYTES_MAX));
        let metadata = metadata.map(|table| self.metadata(&format!("{path}.metadata"), table));
        let change = LabelChange {
            owner: owner?,
            name,
            metadata,
        };
        Some(ResourceItem::Labels(change).into())
    }

    fn metadata(&mut self, path: &str, field: &Field) -> BTreeMap<String, String> {
        let expected = format!("a table of at most {METADATA_ENTRIES_MAX} strings");
        let entries = match field {
            Field::Table(entries) if entries.len() <= METADATA_ENTRIES_MAX => entries,
            Field::Table(entries) => {
                let found = format!("{} entries", entries.len());
                let help = "keep larger data in your own system, and store only its id here";
                self.problems.add(Problem::new(path, found, expected, help));
                return BTreeMap::new();
            }
            other => {
                let help = "write metadata = { crm_id = \"42\" }";
                self.problems.add(Problem::new(path, other, expected, help));
                return BTreeMap::new();
            }
        };
        let mut metadata = BTreeMap::new();
        for (key, value) in entries {
            // Keys that start with a dollar sign have a meaning of their own in a `Field`.
            if key.is_empty() || key.starts_with('$') || !is_line(key, METADATA_KEY_BYTES_MAX) {
                self.problems.add(Problem::new(
                    path,
                    format!("the key \"{key}\""),
                    format!(
                        "one line of 1 to {METADATA_KEY_BYTES_MAX} bytes that does not start with $"
                    ),
                    "rename the entry",
                ));
                continue;
            }
            let value = self.line(format!("{path}.{key}"), value, METADATA_VALUE_BYTES_MAX);
            metadata.insert(key.clone(), value);
        }
        metadata
    }

    /// One line of text. After a problem it is empty.
    fn line(&mut self, path: String, field: &Field, bytes_max: usize) -> String {
        let (found, help) = match field {
            Field::Text(text) if is_line(text, bytes_max) => return text.clone(),
            Field::Text(text) if text.len() > bytes_max => {
                (format!("a string of {} bytes", text.len()), "shorten it")
            }
            Field::Text(_) => (field.to_string(), "remove its control characters"),
            other => (other.to_string(), "write it as a string, in quotes"),
        };
        let expected = format!("one line of at most {bytes_max} bytes");
        self.problems.add(Problem::new(path, found, expected, help));
        String::new()
    }
}

fn is_line(text: &str, bytes_max: usize) -> bool {
    text.len() <= bytes_max && !text.chars().any(char::is_control)
}
