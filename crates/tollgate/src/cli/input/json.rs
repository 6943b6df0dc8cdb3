//! Splits a JSON text without parsing it, so that each part can be bounded before it is parsed.
//!
//! Nothing here validates the text. Invalid JSON gives parts that a parser then refuses.

/// The brackets, commas and colons outside of strings, each with its offset.
pub(super) fn punctuation(text: &str) -> impl Iterator<Item = (usize, u8)> {
    let (bytes, mut next, mut is_string) = (text.as_bytes(), 0, false);
    std::iter::from_fn(move || {
        while next < bytes.len() {
            let byte = bytes[next];
            next += 1;
            match (is_string, byte) {
                (_, b'"') => is_string = !is_string,
                (true, b'\\') => next += 1,
                (false, b'{' | b'}' | b'[' | b']' | b',' | b':') => return Some((next - 1, byte)),
                _ => {}
            }
        }
        None
    })
}

/// The elements of an array, or the names and values of an object in turn.
pub(crate) fn parts(text: &str) -> impl Iterator<Item = &str> {
    let (mut depth, mut start) = (0_usize, 0);
    // The last mark ends the last part of a text that was cut short.
    let marks = punctuation(text).chain([(text.len(), 0)]);
    marks.filter_map(move |(at, mark)| {
        let before = depth;
        match mark {
            b'{' | b'[' => depth += 1,
            b'}' | b']' => depth = depth.saturating_sub(1),
            _ => {}
        }
        let is_end = (before == 1 && depth <= 1) || (before > 1 && mark == 0);
        let part = is_end.then(|| text[start..at].trim());
        if is_end || before == 0 {
            start = at + 1;
        }
        part.filter(|part| !part.is_empty())
    })
}

/// The names of an object, still in their quotes, each with its value.
pub(crate) fn members(text: &str) -> impl Iterator<Item = (&str, &str)> {
    let mut parts = parts(text);
    std::iter::from_fn(move || Some((parts.next()?, parts.next()?)))
}

/// The offset at which a part of `text` begins.
pub(crate) fn offset(text: &str, part: &str) -> usize {
    part.as_ptr().addr() - text.as_ptr().addr()
}
