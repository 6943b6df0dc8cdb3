//! Reads a key file in JSON: objects one after another, an array of them, or a listing such as
//! `{"items": […]}`. Only one object is parsed at a time.

use super::columns::{COLUMNS_MAX, KeyFileColumn};
use super::{KeyFileReader, ROW_BYTES_MAX, row_too_long};
use crate::cli::input::{json, line_at};
use serde::de::IgnoredAny;

pub(super) fn read(text: &str, reader: &mut KeyFileReader) {
    let (mut line, mut counted) = (1, 0);
    let mut line_of = |part: &str| {
        let offset = json::offset(text, part);
        line += line_at(&text[counted..], offset - counted) - 1;
        counted = offset;
        line
    };
    let mut values = serde_json::Deserializer::from_str(text).into_iter::<IgnoredAny>();
    while reader.wants_more() {
        let start = values.byte_offset();
        let value = match values.next() {
            None => return,
            Some(Ok(_)) => text[start..values.byte_offset()].trim_start(),
            // The parser's message may quote the text.
            Some(Err(error)) => {
                let problem = format!(
                    "the JSON that begins here is invalid or cut short on line {}",
                    error.line()
                );
                return reader.problem(line_of(text[start..].trim_start()), &problem);
            }
        };
        let list = list_in(value);
        let alone = list.is_none().then_some(value);
        for object in list.into_iter().flat_map(json::parts).chain(alone) {
            let line = line_of(object);
            if let Err(problem) = read_object(line, object, reader) {
                reader.problem(line, &problem);
            }
            if !reader.wants_more() {
                return;
            }
        }
    }
}

/// The value itself if it is an array, or else the only array of objects in a listing.
fn list_in(value: &str) -> Option<&str> {
    if value.starts_with('[') {
        return Some(value);
    }
    let has_objects = |list: &str| {
        let inside = list.strip_prefix('[');
        inside.is_some_and(|inside| inside.trim_start().starts_with('{'))
    };
    let mut lists = json::members(value).filter(|(_, value)| has_objects(value));
    let (_, list) = lists.next()?;
    let is_row = json::members(value)
        .any(|(name, value)| value.starts_with('"') && KeyFileColumn::named(name).is_secret());
    (!is_row && lists.next().is_none()).then_some(list)
}

fn read_object(line: usize, object: &str, reader: &mut KeyFileReader) -> Result<(), String> {
    if !object.starts_with('{') {
        return Err("expected a JSON object with a license and a key".to_owned());
    }
    if object.len() > ROW_BYTES_MAX {
        return Err(row_too_long());
    }
    let string = |quoted: &str| {
        serde_json::from_str::<String>(quoted).map_err(|_| "a string is not valid Unicode")
    };
    let (mut names, mut cells) = (Vec::new(), Vec::new());
    for (name, value) in json::members(object) {
        let name = string(name)?;
        // Other values are kept as they are written. A number as a key may have been rounded.
        cells.push(match KeyFileColumn::named(&name) {
            _ if value.starts_with('"') => string(value)?,
            _ if value == "null" => String::new(),
            KeyFileColumn::Key | KeyFileColumn::Sha256 | KeyFileColumn::Name => {
                return Err(format!("{} must be a string", name.trim().escape_debug()));
            }
            _ => value.to_owned(),
        });
        names.push(name);
    }
    if names.len() > COLUMNS_MAX {
        return Err(format!("the object has more than {COLUMNS_MAX} fields"));
    }
    let [names, cells] = [&names, &cells].map(|all| Vec::from_iter(all.iter().map(|it| it.trim())));
    let header = reader.header(&names)?;
    reader.row(line, &header, &cells);
    Ok(())
}
