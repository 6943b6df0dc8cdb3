//! Fetches the listings of the admin API page by page, and builds their queries.

use crate::admin::client::AdminClient;
use crate::cli::output::Failure;
use serde_json::Value;

/// Fetches all pages of a listing. `kind` is the response field that holds the rows.
///
/// # Errors
/// Fails if a page cannot be fetched.
pub async fn pages(
    admin: &AdminClient,
    path: &str,
    kind: &str,
    page: usize,
) -> Result<Vec<Value>, Failure> {
    let mut rows = Vec::new();
    for_each_page(admin, path, kind, page, |found| {
        rows.extend(found);
        Ok(())
    })
    .await?;
    Ok(rows)
}

/// Like [`pages`], but hands each page to `take` instead of keeping all rows.
///
/// # Errors
/// Fails if a page cannot be fetched, or with the error of `take`.
pub async fn for_each_page(
    admin: &AdminClient,
    path: &str,
    kind: &str,
    page: usize,
    mut take: impl FnMut(Vec<Value>) -> Result<(), Failure>,
) -> Result<(), Failure> {
    let mut after = String::new();
    let joint = if path.contains('?') { '&' } else { '?' };
    loop {
        let mut answer: Value = admin
            .get(&format!("{path}{joint}limit={page}{after}"))
            .await?;
        if let Value::Array(found) = answer[kind].take() {
            take(found)?;
        }
        match answer["next"].as_str() {
            Some(next) => after = format!("&after={}", encode(next)),
            None => return Ok(()),
        }
    }
}

/// Appends the filters that have a value to `path` as query parameters.
#[must_use]
pub fn filtered(path: &str, filters: &[(&str, Option<&str>)]) -> String {
    let mut path = path.to_owned();
    for (name, value) in filters {
        if let Some(value) = value {
            let joint = if path.contains('?') { '&' } else { '?' };
            path.push_str(&format!("{joint}{name}={}", encode(value)));
        }
    }
    path
}

/// Percent-encodes a query value.
#[must_use]
pub fn encode(text: &str) -> String {
    let mut out = String::with_capacity(text.len());
    for byte in text.bytes() {
        if byte.is_ascii_alphanumeric() || b"-._~".contains(&byte) {
            out.push(char::from(byte));
        } else {
            out.push_str(&format!("%{byte:02X}"));
        }
    }
    out
}
