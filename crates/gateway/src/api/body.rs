//! Reads JSON request bodies, and explains what is wrong with an invalid one.
//!
//! Each endpoint has a serde struct that rejects unknown fields, so that a misspelled `cost` is not
//! charged as 1. An error names the field and what it must be. It never quotes the value, which
//! could be a credential, so serde's own messages about values are not passed on.

use super::{AppState, BODIES_MAX};
use crate::problem::{self, Problem, cut};
use axum::body::Body;
use axum::http::{HeaderMap, HeaderValue, header};
use bytes::Bytes;
use http_body_util::{BodyExt, LengthLimitError, Limited};
use serde::Deserialize;
use serde_json::Value;
use serde_path_to_error::Segment;
use std::collections::BTreeMap;
use std::time::Duration;
use tollgate_core::base::ids::Units;
use tollgate_core::model::catalog::QUOTA_MAX;
use tollgate_core::model::terms::REQUESTS;

/// The maximum size of a body.
pub(crate) const BODY_BYTES_MAX: usize = 16 * 1024;
/// How long a body may take to arrive.
const BODY_DEADLINE: Duration = Duration::from_secs(10);

/// The JSON body of one endpoint.
pub(crate) trait JsonBody {
    /// Each field's name and what its value must be. This is used only for error messages.
    const FIELDS: &[(&str, &str)];

    /// The problem for a field that has a wrong value or does not belong to this endpoint.
    fn invalid(field: &str) -> Problem {
        let detail = match Self::FIELDS.iter().find(|(name, _)| *name == field) {
            Some((_, expected)) => format!("`{field}` must be {expected}."),
            None => format!(
                "This endpoint has no field `{}`. It accepts: {}.",
                cut(field),
                Self::field_names()
            ),
        };
        problem::invalid_field(field, detail)
    }

    fn field_names() -> String {
        let names: Vec<_> = Self::FIELDS.iter().map(|(name, _)| *name).collect();
        names.join(", ")
    }
}

/// The type of a field that belongs to a related endpoint. It accepts only `null`, so that a client
/// can serialize the same struct for both endpoints.
pub(crate) type OnlyNull = ();

/// The field `costs`: units by meter.
pub(crate) type Costs = BTreeMap<String, Units>;

/// The entry of [`JsonBody::FIELDS`] for [`Costs`].
pub(crate) const COSTS: (&str, &str) = (
    "costs",
    r#"an object that gives each meter a whole number from 0 to 9223372036854775807, such as {"tokens": 900}"#,
);

/// Checks the field `costs` of a body that also has the field `cost`, and lists its entries.
pub(crate) fn costs<T: JsonBody>(
    cost: Option<Units>,
    costs: Option<&Costs>,
) -> Result<Vec<(&str, Units)>, Problem> {
    let Some(costs) = costs else {
        return Ok(Vec::new());
    };
    if costs.values().any(|units| *units > QUOTA_MAX) {
        return Err(T::invalid("costs"));
    }
    if cost.is_some() && costs.contains_key(REQUESTS) {
        let detail = "`cost` and `costs` both give the cost on `requests`. Send only one of them.";
        return Err(problem::invalid_field("costs", detail.to_owned()));
    }
    Ok(costs
        .iter()
        .map(|(meter, units)| (&**meter, *units))
        .collect())
}

/// Reads a JSON body to its end.
pub(crate) async fn read<E>(
    state: &AppState<E>,
    headers: &HeaderMap,
    body: Body,
) -> Result<Bytes, Problem> {
    read_up_to(BODY_BYTES_MAX, state, headers, body).await
}

/// Works like [`read`] for a body that may be larger. It then counts as several.
pub(crate) async fn read_up_to<E>(
    bytes_max: usize,
    state: &AppState<E>,
    headers: &HeaderMap,
    body: Body,
) -> Result<Bytes, Problem> {
    let content_type = headers.get(header::CONTENT_TYPE);
    if !content_type.is_some_and(is_json) {
        return Err(problem::media_type(content_type));
    }
    let announced = http_body::Body::size_hint(&body)
        .upper()
        .and_then(|it| usize::try_from(it).ok());
    let counts_as = announced
        .unwrap_or(bytes_max)
        .clamp(1, bytes_max)
        .div_ceil(BODY_BYTES_MAX);
    let Ok(_permit) = state
        .bodies
        .try_acquire_many(u32::try_from(counts_as).unwrap_or(u32::MAX))
    else {
        return Err(problem::busy(BODIES_MAX, "request bodies"));
    };
    let collected = Limited::new(body, bytes_max).collect();
    match tokio::time::timeout(BODY_DEADLINE, collected).await {
        Ok(Ok(collected)) => Ok(collected.to_bytes()),
        Ok(Err(error)) if error.is::<LengthLimitError>() => Err(problem::body_too_long(bytes_max)),
        Ok(Err(_)) => Err(Problem::body_broken()),
        Err(_) => Err(Problem::body_too_slow(BODY_DEADLINE.as_secs())),
    }
}

/// True for `application/json`, with or without parameters.
fn is_json(content_type: &HeaderValue) -> bool {
    let text = content_type.to_str().unwrap_or_default();
    let essence = text.split(';').next().unwrap_or_default().trim();
    essence.eq_ignore_ascii_case("application/json")
}

/// Parses a body into its endpoint's struct.
pub(crate) fn parse<'b, T: JsonBody + Deserialize<'b>>(bytes: &'b [u8]) -> Result<T, Problem> {
    // serde would also fill a struct from an array, in the order of its fields.
    if bytes.trim_ascii_start().starts_with(b"{")
        && let Ok(body) = serde_json::from_slice(bytes)
    {
        return Ok(body);
    }
    Err(explain::<T>(bytes))
}

/// Parses a rejected body again to find out what is wrong. Tracking the path allocates for every
/// field, so valid bodies are parsed without it.
fn explain<'b, T: JsonBody + Deserialize<'b>>(bytes: &'b [u8]) -> Problem {
    let not_an_object = || {
        let names = T::field_names();
        Problem::malformed_body(format!(
            "The body must be a JSON object. Its fields are: {names}."
        ))
    };
    let fields = match serde_json::from_slice(bytes) {
        Ok(Value::Object(fields)) => fields,
        Ok(_) => return not_an_object(),
        // A syntax error gives a position and quotes nothing.
        Err(error) => {
            return Problem::malformed_body(format!("The body is not valid JSON: {error}."));
        }
    };
    let mut json = serde_json::Deserializer::from_slice(bytes);
    let Err(error) = serde_path_to_error::deserialize::<_, T>(&mut json) else {
        return not_an_object();
    };
    let is_known = |key: &str| T::FIELDS.iter().any(|(name, _)| *name == key);
    match error.path().iter().next() {
        // A required field that is null counts as missing.
        Some(Segment::Map { key }) if is_known(key) && fields.get(key) == Some(&Value::Null) => {
            Problem::malformed_body(format!("The body is invalid: missing field `{key}`."))
        }
        Some(Segment::Map { key }) => T::invalid(key),
        // A field is missing or appears twice. The message quotes only its name.
        _ => Problem::malformed_body(format!("The body is invalid: {}.", error.inner())),
    }
}

/// The longest `Idempotency-Key`, in bytes.
const IDEMPOTENCY_KEY_BYTES_MAX: usize = 255;

/// The value of the header `Idempotency-Key`, if the request has one.
pub(super) fn idempotency_key(headers: &HeaderMap) -> Result<Option<&str>, Problem> {
    let mut values = headers.get_all("idempotency-key").iter();
    let is_valid = |key: &&str| (1..=IDEMPOTENCY_KEY_BYTES_MAX).contains(&key.len());
    match (
        values.next().map(|it| it.to_str().ok().filter(is_valid)),
        values.next(),
    ) {
        (None, _) => Ok(None),
        (Some(Some(key)), None) => Ok(Some(key)),
        _ => Err(Problem::bad_request(format!(
            "Idempotency-Key must be sent once, with 1 to {IDEMPOTENCY_KEY_BYTES_MAX} printable ASCII characters."
        ))),
    }
}
