//! Parses the headers `Signature-Input` and `Signature` (RFC 9421, section 4).

use super::SignatureRefusal;
use crate::problem::cut;
use http::{HeaderMap, HeaderName};
use sfv::{BareItem, Dictionary, InnerList, Item, ListEntry, Parser};

pub(super) const SIGNATURE_INPUT: HeaderName = HeaderName::from_static("signature-input");
const SIGNATURE: HeaderName = HeaderName::from_static("signature");

/// The most signatures on one request. Each may cost a lookup at a node.
pub(super) const SIGNATURES_MAX: usize = 4;
/// The most components that one signature may cover.
pub(super) const COMPONENTS_MAX: usize = 64;
/// The longest header that is parsed as a structured field.
pub(super) const FIELD_BYTES_MAX: usize = 8 * 1024;

/// One signature of a request. It has not been verified.
pub(super) struct Signature {
    /// The covered components and the parameters.
    pub(super) input: InnerList,
    /// The member of `Signature` with the same label.
    value: Option<ListEntry>,
}

/// The parameters that decide whether a signature is accepted, apart from `keyid`.
pub(super) struct Parameters<'s> {
    pub(super) created: i64,
    pub(super) expires: Option<i64>,
    pub(super) nonce: Option<&'s str>,
    pub(super) algorithm: Option<&'s str>,
}

/// Lists the signatures of a request.
pub(super) fn parse(headers: &HeaderMap) -> Result<Vec<Signature>, SignatureRefusal> {
    let inputs = dictionary(headers, &SIGNATURE_INPUT)?;
    if inputs.len() > SIGNATURES_MAX {
        return Err(SignatureRefusal::invalid(format!(
            "A request may have at most {SIGNATURES_MAX} signatures."
        )));
    }
    let mut values = dictionary(headers, &SIGNATURE)?;
    let signatures = inputs.into_iter().map(|(label, input)| match input {
        ListEntry::InnerList(input) if input.items.len() <= COMPONENTS_MAX => Ok(Signature {
            input,
            value: values.swap_remove(&label),
        }),
        _ => Err(SignatureRefusal::invalid(format!(
            "Each member of the header signature-input must be a list of at most {COMPONENTS_MAX} \
             components in parentheses, such as sig1=(\"@method\" \"@target-uri\")."
        ))),
    });
    signatures.collect()
}

impl Signature {
    pub(super) fn key_id(&self) -> Option<&str> {
        string(self.input.params.get("keyid")?)
    }

    pub(super) fn parameters(&self) -> Result<Parameters<'_>, SignatureRefusal> {
        let integer = |item: &BareItem| item.as_integer().map(i64::from);
        let (time, text) = ("a Unix time in whole seconds", "a string in double quotes");
        let created = self.parameter("created", time, integer)?;
        Ok(Parameters {
            created: created.ok_or_else(|| {
                SignatureRefusal::invalid(format!(
                    "The signature needs the parameter `created`, {time}."
                ))
            })?,
            expires: self.parameter("expires", time, integer)?,
            nonce: self.parameter("nonce", text, string)?,
            algorithm: self.parameter("alg", text, string)?,
        })
    }

    fn parameter<'s, T>(
        &'s self,
        name: &str,
        expected: &str,
        read: impl Fn(&'s BareItem) -> Option<T>,
    ) -> Result<Option<T>, SignatureRefusal> {
        let wrong =
            || SignatureRefusal::invalid(format!("The signature's `{name}` must be {expected}."));
        let found = self.input.params.get(name);
        found.map(|item| read(item).ok_or_else(wrong)).transpose()
    }

    /// True if the whole of this component is covered, and not only one member of it.
    pub(super) fn covers(&self, name: &str) -> bool {
        let is_whole =
            |item: &Item| string(&item.bare_item) == Some(name) && !item.params.contains_key("key");
        self.input.items.iter().any(is_whole)
    }

    pub(super) fn bytes(&self) -> Result<&[u8], SignatureRefusal> {
        self.value.as_ref().and_then(byte_sequence).ok_or_else(|| {
            SignatureRefusal::invalid(
                "The header signature must have the same label as signature-input, and the \
                 signature in base64 between colons, such as sig1=:c2ln:.",
            )
        })
    }
}

/// Parses all lines of a header as one dictionary, which is empty if the header is missing.
pub(super) fn dictionary(
    headers: &HeaderMap,
    name: &HeaderName,
) -> Result<Dictionary, SignatureRefusal> {
    let lines: Vec<_> = lines(headers, name).collect();
    structured(name.as_str(), &lines.join(&b", "[..]))
}

/// Parses the value of the header `name` as a structured field (RFC 9651).
pub(super) fn structured<T: sfv::FieldType>(
    name: &str,
    value: &[u8],
) -> Result<T, SignatureRefusal> {
    if value.len() > FIELD_BYTES_MAX {
        return Err(SignatureRefusal::invalid(format!(
            "The header {} may be at most {FIELD_BYTES_MAX} bytes long.",
            cut(name)
        )));
    }
    // The parser's errors give a position and quote nothing.
    Parser::new(value).parse().map_err(|error| {
        SignatureRefusal::invalid(format!(
            "The header {} is not a valid structured field: {error}.",
            cut(name)
        ))
    })
}

/// The lines of a header, without surrounding whitespace.
pub(super) fn lines<'h>(
    headers: &'h HeaderMap,
    name: &HeaderName,
) -> impl Iterator<Item = &'h [u8]> + use<'h> {
    let lines = headers.get_all(name).into_iter();
    lines.map(|line| line.as_bytes().trim_ascii())
}

pub(super) fn string(item: &BareItem) -> Option<&str> {
    Some(item.as_string()?.as_str())
}

pub(super) fn byte_sequence(entry: &ListEntry) -> Option<&[u8]> {
    match entry {
        ListEntry::Item(item) => item.bare_item.as_byte_sequence(),
        ListEntry::InnerList(_) => None,
    }
}
