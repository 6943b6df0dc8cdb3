//! The ways in which gateways and frameworks may read one request path.
//!
//! They disagree on whether to decode `%41` and `%2F`, merge `//`, and drop `;parameters`. This
//! module lists the paths that a backend might end up routing. Letter case and trailing slashes
//! also depend on how the pattern is written, so the router handles those.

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

/// Every reading of a path, or `None` if it contains something that no honest client sends: a `.`
/// or `..` segment, a backslash, a control character, or a broken or doubled percent-encoding.
///
/// A path that starts with `//` has none either. A URL parser takes its first segment for a host,
/// and the rest can be any endpoint, including one that has no route.
pub(super) fn readings(path: &str) -> Option<Vec<PathReading>> {
    let decoded = decode(path, true)?;
    let is_doubled = decoded
        .as_bytes()
        .windows(3)
        .any(|bytes| bytes[0] == b'%' && bytes[1..].iter().all(u8::is_ascii_hexdigit));
    let is_suspect = |segment: &str| {
        !segment.is_empty() && matches!(without_parameters(segment), "" | "." | "..")
    };
    if is_doubled
        || path.contains('#')
        || decoded.starts_with("//")
        || decoded.contains(|c: char| c == '\\' || c.is_control())
        || decoded.split('/').any(is_suspect)
    {
        return None;
    }
    let mut readings = Vec::new();
    for (is_decoded, path) in [
        (false, path.to_owned()),
        (true, decode(path, false)?),
        (true, decoded),
    ] {
        for (strips, merges) in [(false, false), (false, true), (true, false), (true, true)] {
            readings.push(PathReading {
                path: cleaned(&path, strips, merges),
                is_normalized: is_decoded && strips && merges,
            });
        }
    }
    Some(readings)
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

/// Decodes percent-encoding. `%2F` becomes a slash only if `slashes` is set.
fn decode(path: &str, slashes: bool) -> Option<String> {
    let mut parts = path.split('%');
    let mut decoded = parts.next()?.as_bytes().to_vec();
    for part in parts {
        let (digits, rest) = part.split_at_checked(2)?;
        let is_hex = digits.bytes().all(|byte| byte.is_ascii_hexdigit());
        match u8::from_str_radix(digits, 16).ok().filter(|_| is_hex)? {
            b'/' if !slashes => decoded.extend(b"%2F"),
            byte => decoded.push(byte),
        }
        decoded.extend(rest.as_bytes());
    }
    // Invalid UTF-8 includes the overlong forms of `/` and `.`, which some decoders accept.
    String::from_utf8(decoded).ok()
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
