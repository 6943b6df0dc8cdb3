//! The ways in which gateways and frameworks may read one request path.
//!
//! They disagree on whether to decode `%41` and `%2F` and how often, merge `//`, drop `;parameters`,
//! and take a backslash for a slash. This module lists the paths that a backend might end up routing.
//! Letter case and trailing slashes also depend on how the pattern is written, so the router handles those.

use crate::base::tagged::is_default;
use serde::{Deserialize, Serialize};

/// The most spellings that decoding and cleaning may give for one path. One with more is refused.
const SPELLINGS_MAX: usize = 24;

/// The catalog's `[paths]`: what its operator knows of how the API reads a path.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct PathRules {
    /// What a slash at the end means.
    #[serde(skip_serializing_if = "is_default")]
    pub trailing_slash: Option<TrailingSlash>,
    /// What `%2F` and `%5C` mean.
    #[serde(skip_serializing_if = "is_default")]
    pub encoded_slash: Option<EncodedSlash>,
}

/// How an API reads a slash at the end of a path.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum TrailingSlash {
    /// It never leads to another endpoint.
    Same,
}

/// How an API reads `%2F` and `%5C`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum EncodedSlash {
    /// They stay inside their segment.
    Keep,
}

/// True if every backend splits this path into the same segments. Almost all real paths are simple.
pub(super) fn is_simple(path: &str) -> bool {
    let mut previous = 0;
    for byte in path.bytes() {
        let is_odd = match byte {
            b'%' | b';' | b'\\' | b'#' => true,
            b'/' | b'.' => previous == b'/',
            _ => !byte.is_ascii_graphic(),
        };
        if is_odd {
            return false;
        }
        previous = byte;
    }
    true
}

/// One way to read a path.
pub(super) struct PathReading {
    pub(super) path: String,
    /// True if this reading cleans up as much as any backend does, with `%2F` read either way.
    pub(super) is_normalized: bool,
}

/// Every reading of a path, or `None` if one of them could lead anywhere. See [`hazard`].
pub(super) fn readings(path: &str, rules: PathRules) -> Option<Vec<PathReading>> {
    let mut readings = Vec::new();
    for (path, is_decoded) in spellings(path, rules).ok()? {
        let merged = cleaned(&path, false, true);
        let is_normalized = is_decoded && merged == cleaned(&path, true, true);
        if merged != path {
            readings.push(PathReading {
                path,
                is_normalized: false,
            });
        }
        readings.push(PathReading {
            path: merged,
            is_normalized,
        });
    }
    Some(readings)
}

/// What a path can become if gateways and frameworks decode it, drop its parameters and replace its
/// backslashes, in any order and any number of times. Each spelling comes with whether it was decoded.
///
/// The error names what makes the path unusable with any routes.
fn spellings(path: &str, rules: PathRules) -> Result<Vec<(String, bool)>, &'static str> {
    let is_broken = path.split('%').skip(1).any(|part| escaped(part).is_none());
    if is_broken || String::from_utf8(decode(path, true)).is_err() {
        return Err("a `%` that does not encode a character of UTF-8");
    }
    if path.contains('#') {
        return Err("`#`");
    }
    let splits = rules.encoded_slash.is_none();
    let (mut all, mut done) = (vec![(path.to_owned(), false)], 0);
    while let Some((path, is_decoded)) = all.get(done) {
        hazard(path).map_or(Ok(()), Err)?;
        let text = |bytes: Vec<u8>| without_invalid_utf8(&bytes).ok_or("double encoding (`%25`)");
        let mut next = vec![
            (text(decode(path, false))?, true),
            (cleaned(path, true, false), *is_decoded),
        ];
        if splits {
            next.push((text(decode(path, true))?, true));
        }
        if splits || !is_decoded {
            next.push((path.replace('\\', "/"), *is_decoded));
        }
        if *is_decoded {
            next = next.into_iter().flat_map(without_controls).collect();
        }
        for spelling in next {
            if !all.contains(&spelling) {
                all.push(spelling);
            }
        }
        if all.len() > SPELLINGS_MAX {
            return Err("too many layers of encoding (`%25`)");
        }
        done += 1;
    }
    Ok(all)
}

/// What a backend may make of the control characters that a second decoding gives, as for the text
/// `50%10`. It may keep them, drop them, or end the path at the first one.
fn without_controls((path, is_decoded): (String, bool)) -> Vec<(String, bool)> {
    let Some((before, _)) = path.split_once(char::is_control) else {
        return vec![(path, is_decoded)];
    };
    let [kept, dropped] = ["\u{fffd}", ""].map(|by| path.replace(char::is_control, by));
    [kept, dropped, before.to_owned()]
        .map(|it| (it, is_decoded))
        .into()
}

/// Names what lets a spelling lead to any endpoint, including one that has no route. After a leading
/// `//`, for example, a URL parser takes the first segment for a host.
fn hazard(path: &str) -> Option<&'static str> {
    // An API that keeps an encoded slash may still use the segment as the name of a file.
    let path = path.replace("%2F", "/").replace('\\', "/");
    if path.starts_with("//") {
        return Some("`//` at its start");
    }
    if path.contains(char::is_control) {
        return Some("a control character");
    }
    let mut segments = path.split('/').filter(|segment| !segment.is_empty());
    segments.find_map(|segment| match without_parameters(segment) {
        "." | ".." => Some("a `.` or `..` segment"),
        "" => Some("a segment that is blank or begins with `;`"),
        _ => None,
    })
}

/// Tells a client what to change in a path that was refused as ambiguous. It may include the query.
#[must_use]
pub fn explain_ambiguity(target: &str) -> String {
    let path = target.split('?').next().unwrap_or_default();
    let cause = spellings(path, PathRules::default())
        .err()
        .map(str::to_owned)
        .or_else(|| {
            let mut found = Vec::new();
            let escapes = path.split('%').skip(1).filter_map(escaped);
            let mut escapes: Vec<_> = escapes.map(|(byte, _)| byte.min(0x80)).collect();
            escapes.sort_unstable();
            escapes.dedup();
            let ascii = escapes.iter().filter(|byte| byte.is_ascii()).take(8);
            found.extend(ascii.map(|byte| format!("`%{byte:02X}`")));
            let has_capital = decode(path, true).iter().any(u8::is_ascii_uppercase);
            for (is_there, name) in [
                (path.contains('\\'), "a backslash"),
                (path.contains(';'), "`;`"),
                (path.contains("//"), "`//`"),
                (path.ends_with('/'), "`/` at its end"),
                (has_capital, "a capital letter"),
                (
                    escapes.contains(&0x80) || !path.is_ascii(),
                    "a character outside ASCII",
                ),
            ] {
                found.extend(is_there.then(|| name.to_owned()));
            }
            (!found.is_empty()).then(|| found.join(" and "))
        });
    let cause = cause
        .map(|cause| format!(": it has {cause}"))
        .unwrap_or_default();
    format!(
        "The path is ambiguous{cause}. Write it exactly as the API's documentation does, with the same \
         letter case and trailing slash."
    )
}

/// A segment as servlet containers route it: without `;parameters` and surrounding spaces.
fn without_parameters(segment: &str) -> &str {
    segment.split(';').next().unwrap_or_default().trim()
}

fn cleaned(path: &str, strips_parameters: bool, merges_slashes: bool) -> String {
    let mut cleaned = String::with_capacity(path.len());
    for segment in path.split('/').skip(1) {
        if !(merges_slashes && cleaned.ends_with('/')) {
            cleaned.push('/');
        }
        cleaned.push_str(match strips_parameters {
            true => without_parameters(segment),
            false => segment,
        });
    }
    cleaned
}

/// The byte that the text after a `%` encodes, and the rest of that text.
fn escaped(part: &str) -> Option<(u8, &str)> {
    let (digits, rest) = part.split_at_checked(2)?;
    let is_hex = digits.bytes().all(|byte| byte.is_ascii_hexdigit());
    Some((
        u8::from_str_radix(digits, 16).ok().filter(|_| is_hex)?,
        rest,
    ))
}

/// Decodes percent-encoding, and leaves any other `%`. `%2F` becomes a slash only if `slashes` is set.
fn decode(path: &str, slashes: bool) -> Vec<u8> {
    let mut parts = path.split('%');
    let mut decoded = parts.next().unwrap_or_default().as_bytes().to_vec();
    for part in parts {
        let (byte, rest) = escaped(part).unwrap_or((b'%', part));
        match byte {
            b'/' if !slashes => decoded.extend(b"%2F"),
            byte => decoded.push(byte),
        }
        decoded.extend(rest.as_bytes());
    }
    decoded
}

/// Drops the bytes that are not UTF-8, as a lenient decoder does. Returns `None` if one of them could
/// begin an overlong form of `/` or `.`, which some decoders accept.
fn without_invalid_utf8(bytes: &[u8]) -> Option<String> {
    let parts = bytes.utf8_chunks().map(|chunk| match chunk.invalid() {
        [0xC0 | 0xC1 | 0xE0 | 0xF0 | 0xF8 | 0xFC, ..] => None,
        _ => Some(chunk.valid()),
    });
    parts.collect()
}

/// The most bytes that [`with_lower_case`] converts without allocating.
const STACK_BYTES: usize = 256;

/// Calls `with` on the path in lower case.
pub(super) fn with_lower_case<R>(path: &str, with: impl FnOnce(&str) -> R) -> R {
    if !path.is_ascii() {
        // Some frameworks compare in upper case, where `ſ` equals `s` and `ı` equals `i`.
        return with(&path.to_uppercase().to_lowercase());
    }
    if !path.bytes().any(|byte| byte.is_ascii_uppercase()) {
        return with(path);
    }
    let mut buffer = [0; STACK_BYTES];
    let Some(copy) = buffer.get_mut(..path.len()) else {
        return with(&path.to_ascii_lowercase());
    };
    copy.copy_from_slice(path.as_bytes());
    copy.make_ascii_lowercase();
    with(str::from_utf8(copy).unwrap_or(path))
}
