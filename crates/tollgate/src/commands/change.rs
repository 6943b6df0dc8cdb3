//! Sends a change to the admin API with an idempotency key and an optional base revision.

use crate::admin::client::{AdminClient, IDEMPOTENCY_KEY, draw_key};
use crate::cli::args::ChangeArgs;
use crate::cli::output::{Exit, Failure, command_line};
use hyper::Method;
use serde_json::Value;

/// Returns the value of the `If-Match` header if a base revision was given.
pub(super) fn if_match(change: &ChangeArgs) -> Option<String> {
    let base = change.base_revision;
    base.map(|revision| format!("\"{revision}\""))
}

/// Sends a change with the given idempotency key or a generated one. If no node responds, the
/// failure includes a command that retries it safely.
pub(super) async fn post(
    client: &AdminClient,
    path: &str,
    change: &ChangeArgs,
    body: &Value,
) -> Result<Value, Failure> {
    send(client, Method::POST, path, change, body).await
}

/// Like [`post`], with another method such as PUT, PATCH or DELETE.
pub(super) async fn send(
    client: &AdminClient,
    method: Method,
    path: &str,
    change: &ChangeArgs,
    body: &Value,
) -> Result<Value, Failure> {
    send_as(
        std::env::args().collect(),
        client,
        method,
        path,
        change,
        body,
    )
    .await
}

/// Like [`post`], but suggests `command` for a retry instead of what was typed.
pub(super) async fn post_as(
    command: Vec<String>,
    client: &AdminClient,
    path: &str,
    change: &ChangeArgs,
    body: &Value,
) -> Result<Value, Failure> {
    send_as(command, client, Method::POST, path, change, body).await
}

async fn send_as(
    command: Vec<String>,
    client: &AdminClient,
    method: Method,
    path: &str,
    change: &ChangeArgs,
    body: &Value,
) -> Result<Value, Failure> {
    let revision = if_match(change);
    let key = match &change.idempotency_key {
        Some(key) => key.clone(),
        None => draw_key()?,
    };
    let mut headers = vec![(IDEMPOTENCY_KEY, key.as_str())];
    headers.extend(revision.as_deref().map(|revision| ("if-match", revision)));
    let done = client.change(method, path, &headers, body).await;
    done.map_err(|mut failure| {
        if failure.exit == Exit::Unavailable {
            let again = again(command.into_iter(), &key, change.idempotency_key.is_none());
            let more = format!(
                "\nTo retry safely, run this command. It applies the change at most once:\n  \
                     {again}"
            );
            failure.message.push_str(&more);
        }
        failure
    })
}

/// Returns the current command line, with `--idempotency-key` added if the key was generated.
fn again(words: impl Iterator<Item = String>, key: &str, drawn: bool) -> String {
    let mut words: Vec<String> = words.collect();
    if drawn {
        // The option must come before `--`, or it would be read as a positional argument.
        let end = words.iter().position(|word| word == "--");
        let option = ["--idempotency-key".to_owned(), key.to_owned()];
        let at = end.unwrap_or(words.len());
        words.splice(at..at, option);
    }
    command_line(words)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn words(line: &str) -> impl Iterator<Item = String> {
        line.split(' ').map(str::to_owned)
    }

    #[test]
    fn a_repeat_has_the_key_of_the_first_try() {
        let first = "tollgate key revoke 3d0000000001 --reason x";
        assert_eq!(
            again(words(first), "k1", true),
            format!("{first} --idempotency-key k1")
        );
        let typed = format!("{first} --idempotency-key mine");
        assert_eq!(again(words(&typed), "mine", false), typed);
        let dashes = "tollgate key revoke --reason x -- -3";
        assert_eq!(
            again(words(dashes), "k1", true),
            "tollgate key revoke --reason x --idempotency-key k1 -- -3"
        );
    }
}
