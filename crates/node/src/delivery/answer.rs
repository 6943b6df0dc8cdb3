//! Decides what a receiver's answer means.

use super::client::{Answer, SendError};
use hyper::StatusCode;
use serde_json::Value;
use std::time::Duration;
use tollgate_core::protocol::delivery::Format;

/// The most bytes of an error or summary that are stored.
const TEXT_BYTES_MAX: usize = 300;

/// What became of a request.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Verdict {
    /// The receiver has the items, from this request or an earlier one.
    Delivered,
    /// The receiver objects to the contents, so repeating them would not help.
    Rejected(String),
    /// The receiver is not working or not set up, which is no fault of the items.
    Failed(Failure),
}

/// An attempt that will be repeated.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Failure {
    pub(super) error: String,
    /// True if the receiver may have accepted the items nevertheless.
    pub(super) may_have_arrived: bool,
    /// True for status 500, with which many receivers answer contents that they cannot handle.
    pub(super) is_internal_error: bool,
    pub(super) retry_after: Option<Duration>,
}

impl Failure {
    /// A failure before anything was sent.
    pub(super) fn new(error: &str) -> Self {
        Self {
            error: one_line(error),
            ..Self::default()
        }
    }
}

/// Judges the result of a request that carried `items` items and was authorized with `secret`.
pub(super) fn judge(
    format: Format,
    items: usize,
    secret: Option<&str>,
    result: Result<Answer, SendError>,
) -> Verdict {
    let answer = match result {
        Ok(answer) if answer.status.is_success() => return Verdict::Delivered,
        Ok(answer) => answer,
        Err(SendError::NotSent(error)) => return Verdict::Failed(Failure::new(&error)),
        Err(SendError::NoAnswer(error)) => {
            return Verdict::Failed(Failure {
                may_have_arrived: true,
                ..Failure::new(&error)
            });
        }
    };
    let json: Value = serde_json::from_str(&answer.body).unwrap_or_default();
    let mut said = match json["error"]["message"].as_str() {
        _ if answer.status.is_redirection() => "redirects are not followed".to_owned(),
        Some(message) => message.to_owned(),
        None => answer.body,
    };
    if let Some(secret) = secret {
        said = said.replace(secret, "(secret)");
    }
    let error = format!("the receiver answered {}: {said}", answer.status.as_u16());
    let error = one_line(error.trim_end_matches([':', ' ']));
    let is_stripes_duplicate = json["error"]["code"] == "duplicate_meter_event"
        || said.contains("already exists with identifier");
    match (format, answer.status.as_u16()) {
        (Format::Stripe, 400 | 409) if is_stripes_duplicate => Verdict::Delivered,
        (Format::CloudEvents | Format::StandardWebhooks, 409) if items == 1 => Verdict::Delivered,
        // A conflict does not say which events of a batch are duplicates.
        (Format::CloudEvents, 409) | (_, 400 | 413 | 422) => Verdict::Rejected(error),
        _ => Verdict::Failed(Failure {
            error,
            may_have_arrived: answer.status.is_server_error(),
            is_internal_error: answer.status == StatusCode::INTERNAL_SERVER_ERROR,
            retry_after: answer.retry_after,
        }),
    }
}

/// Shortens a string for storage, and removes what a terminal would interpret.
pub(super) fn one_line(text: &str) -> String {
    let mut line = String::new();
    for c in text.trim().chars() {
        if line.len() >= TEXT_BYTES_MAX {
            break;
        }
        line.push(if c.is_control() { ' ' } else { c });
    }
    line
}

#[cfg(test)]
mod tests {
    use super::*;

    fn verdict(format: Format, items: usize, status: u16, body: &str) -> Verdict {
        let answer = Answer {
            status: StatusCode::from_u16(status).unwrap(),
            retry_after: None,
            body: body.to_owned(),
        };
        judge(format, items, Some("sk_1"), Ok(answer))
    }

    #[test]
    fn a_duplicate_is_delivered_and_only_an_objection_to_the_contents_is_a_rejection() {
        let duplicate = r#"{"error":{"message":"An event already exists with identifier a."}}"#;
        for (format, items, status, body, expected) in [
            (Format::Stripe, 1, 400, duplicate, "Delivered"),
            (Format::Stripe, 1, 400, "{}", "Rejected"),
            (Format::Stripe, 1, 409, "{}", "Failed"),
            (Format::Stripe, 1, 401, "{}", "Failed"),
            (Format::CloudEvents, 1, 409, "", "Delivered"),
            (Format::CloudEvents, 2, 409, "", "Rejected"),
            (Format::CloudEvents, 1, 404, "", "Failed"),
            (Format::StandardWebhooks, 1, 204, "", "Delivered"),
            (Format::StandardWebhooks, 1, 307, "", "Failed"),
        ] {
            let found = format!("{:?}", verdict(format, items, status, body));
            assert!(found.starts_with(expected), "{format:?} {status}: {found}");
        }
    }

    #[test]
    fn an_error_holds_neither_the_secret_nor_control_characters() {
        assert_eq!(
            verdict(Format::CloudEvents, 1, 400, "bad\x1b sk_1\n"),
            Verdict::Rejected("the receiver answered 400: bad  (secret)".to_owned())
        );
    }
}
