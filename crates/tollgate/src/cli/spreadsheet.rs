//! Writes CSV that is safe to open in a spreadsheet.

use super::output::Failure;
use serde_json::Value;

/// One line with the `columns` of some JSON objects. Each cell comes from the first object that has
/// such a field, and is empty if none has.
pub(crate) fn line(columns: &str, objects: &[&Value]) -> Result<String, Failure> {
    let cell = |column| match objects.iter().find_map(|it| it.get(column)) {
        None | Some(Value::Null) => String::new(),
        // The apostrophe keeps a spreadsheet from running the text as a formula. No stored id contains
        // an apostrophe, so a program can remove it from those again.
        Some(Value::String(text)) if text.starts_with(['=', '+', '-', '@', '\t', '\r']) => {
            format!("'{text}")
        }
        Some(Value::String(text)) => text.clone(),
        Some(number) => number.to_string(),
    };
    let mut writer = csv::Writer::from_writer(Vec::new());
    writer
        .write_record(columns.split(',').map(cell))
        .map_err(Failure::failed)?;
    String::from_utf8(writer.into_inner().map_err(Failure::failed)?).map_err(Failure::failed)
}
