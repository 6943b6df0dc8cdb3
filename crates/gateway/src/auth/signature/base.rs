//! Builds the signature base: the bytes that a signature is made over (RFC 9421, section 2).

use super::SignatureRefusal;
use super::fields::{self, Signature};
use super::message::SignedMessage;
use crate::problem::cut;
use http::HeaderName;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use sfv::{DictSerializer, Dictionary, Item, List, ListEntry, ListSerializer};

/// The characters that are percent-encoded in the name and the value of a `@query-param`.
const FORM_ENCODED: &AsciiSet = &NON_ALPHANUMERIC
    .remove(b'*')
    .remove(b'-')
    .remove(b'.')
    .remove(b'_');

pub(super) fn build(
    message: &SignedMessage<'_>,
    signature: &Signature,
) -> Result<Vec<u8>, SignatureRefusal> {
    let mut base = Vec::new();
    let components = &signature.input.items;
    for (index, component) in components.iter().enumerate() {
        let identifier = serialize(&[component.clone().into()]);
        let wrong = |problem: &str| {
            let identifier = cut(&identifier);
            SignatureRefusal::invalid(format!("The signature covers {identifier}, {problem}."))
        };
        if components[..index].contains(component) {
            return Err(wrong("and lists it twice"));
        }
        let value = match fields::string(&component.bare_item) {
            Some(name) if name.starts_with('@') => derived(message, name, component),
            Some(name) => field(message, name, component),
            None => Err("which must be in double quotes"),
        };
        base.extend_from_slice(identifier.as_bytes());
        base.extend_from_slice(b": ");
        base.extend(value.map_err(wrong)?);
        base.push(b'\n');
    }
    base.extend_from_slice(b"\"@signature-params\": ");
    base.extend(serialize(&[signature.input.clone().into()]).into_bytes());
    Ok(base)
}

/// The value of a component, or the end of a sentence that says why it has none.
type Value = Result<Vec<u8>, &'static str>;

const UNSUPPORTED_PARAMETERS: &str = "whose parameters are not supported";

/// The value of a component such as `@method`.
fn derived(message: &SignedMessage<'_>, name: &str, component: &Item) -> Value {
    let SignedMessage { path, query, .. } = *message;
    let target = || query.map_or_else(|| path.to_owned(), |query| format!("{path}?{query}"));
    let value = match (name, component.params.len()) {
        ("@method", 0) => message.method.to_owned(),
        ("@scheme", 0) => message.scheme.to_owned(),
        ("@authority", 0) => message.normalized_authority(),
        ("@path", 0) => path.to_owned(),
        ("@query", 0) => format!("?{}", query.unwrap_or_default()),
        ("@request-target", 0) => target(),
        ("@target-uri", 0) => format!("{}://{}{}", message.scheme, message.authority, target()),
        ("@query-param", 1) => {
            let name = component.params.get("name").and_then(fields::string);
            let name = name.ok_or(UNSUPPORTED_PARAMETERS)?;
            query_parameter(query.unwrap_or_default(), name)?
        }
        (_, 0) => return Err("which is not a component of a request"),
        _ => return Err(UNSUPPORTED_PARAMETERS),
    };
    Ok(value.into_bytes())
}

fn query_parameter(query: &str, wanted: &str) -> Result<String, &'static str> {
    let encode = |text: &str| utf8_percent_encode(text, FORM_ENCODED).to_string();
    let pairs = form_urlencoded::parse(query.as_bytes());
    let mut found = pairs.filter(|(name, _)| encode(name) == wanted);
    match (found.next(), found.next()) {
        (Some((_, value)), None) => Ok(encode(&value)),
        _ => Err("which must appear exactly once in the query"),
    }
}

/// The value of a component that names a header.
fn field(message: &SignedMessage<'_>, name: &str, component: &Item) -> Value {
    let header = HeaderName::from_lowercase(name.as_bytes());
    let header = header.map_err(|_| "which is not a header name in lower case")?;
    let lines = message.lines(&header);
    if lines.is_empty() {
        return Err("but that header did not arrive");
    }
    let parameters = &component.params;
    let is_set = |flag: &str| parameters.get(flag).and_then(|set| set.as_boolean()) == Some(true);
    let key = parameters.get("key").and_then(fields::string);
    let (is_strict, is_binary) = (is_set("sf"), is_set("bs"));
    let known = usize::from(key.is_some()) + usize::from(is_strict) + usize::from(is_binary);
    if parameters.len() > known || (is_binary && known > 1) {
        return Err(UNSUPPORTED_PARAMETERS);
    }
    let value = lines.join(&b", "[..]);
    let dictionary = || {
        fields::structured::<Dictionary>(name, &value)
            .map_err(|_| "but that header is not a structured field of the right type")
    };
    let serialized = if is_binary {
        let wrapped = lines.iter().map(|line| Item::new(*line).into());
        serialize(&wrapped.collect::<Vec<_>>())
    } else if let Some(key) = key {
        let member = dictionary()?.swap_remove(key);
        serialize(&[member.ok_or("but that header has no such member")?])
    } else if !is_strict {
        return Ok(value);
    } else if let Ok(list) = fields::structured::<List>(name, &value) {
        // An item is serialized like a list of one, so the header's type need not be known.
        serialize(&list)
    } else {
        let mut serializer = DictSerializer::new();
        serializer.members(&dictionary()?);
        serializer.finish().unwrap_or_default()
    };
    Ok(serialized.into_bytes())
}

fn serialize(entries: &[ListEntry]) -> String {
    let mut serializer = ListSerializer::new();
    serializer.members(entries);
    serializer.finish().unwrap_or_default()
}
