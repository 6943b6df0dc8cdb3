//! Removes a destination's secrets from what its receiver answered, before that is stored or logged.
//!
//! A receiver may repeat a secret escaped, encoded or in part. Text is therefore compared only by its
//! letters and digits, and every word that shares a short run of them with a secret is removed. A
//! secret has no spaces, so it lies within one word.

use base64::Engine;
use base64::engine::general_purpose::STANDARD_NO_PAD;
use std::collections::HashSet;
use tollgate_core::base::hex;

/// How many letters and digits in a row count as a part of a secret.
const RUN_LENGTH: usize = 6;

/// How many layers of escapes are undone.
const LAYERS_MAX: usize = 3;

/// The escapes of JSON, URLs and HTML: how each begins, its radix, and its most digits.
const ESCAPES: [(&str, u32, usize); 5] = [
    ("\\u", 16, 4),
    ("\\x", 16, 2),
    ("%", 16, 2),
    ("&#x", 16, 4),
    ("&#", 10, 3),
];

/// Replaces each word that holds a part of a secret with `(secret)`.
pub(super) fn without_secrets(text: &str, secrets: &[String]) -> String {
    let (mut runs, mut short) = (HashSet::new(), Vec::new());
    for secret in secrets {
        let bytes = secret.as_bytes();
        // Base64 spells a secret in three ways, depending on the length of what comes before it.
        let base64 =
            (0..3).map(|skipped| STANDARD_NO_PAD.encode(bytes.get(skipped..).unwrap_or_default()));
        for spelling in base64.chain([hex::encode(bytes), secret.clone()]) {
            runs.extend(
                letters(&spelling)
                    .as_bytes()
                    .windows(RUN_LENGTH)
                    .map(<[u8]>::to_vec),
            );
        }
        short.extend(Some(letters(secret)).filter(|it| it.len() < RUN_LENGTH));
    }
    let has_part = |word: &String| {
        let word = letters(word);
        word.as_bytes()
            .windows(RUN_LENGTH)
            .any(|run| runs.contains(run))
            || short.iter().any(|secret| word.contains(secret))
    };
    let words = text.split_whitespace().map(|word| {
        let layers = std::iter::successors(Some(word.to_owned()), |it| Some(unescaped(it)));
        let is_secret = layers.take(LAYERS_MAX + 1).any(|layer| has_part(&layer));
        if is_secret { "(secret)" } else { word }
    });
    Vec::from_iter(words).join(" ")
}

/// The letters and digits of a string, in lower case.
fn letters(text: &str) -> String {
    let kept = text.chars().filter(char::is_ascii_alphanumeric);
    kept.map(|c| c.to_ascii_lowercase()).collect()
}

/// Undoes one layer of numeric escapes.
fn unescaped(mut text: &str) -> String {
    let mut plain = String::new();
    while let Some((c, rest)) = first_char(text) {
        plain.push(c);
        text = rest;
    }
    plain
}

/// The first character of a string, which may be escaped, and what follows it.
fn first_char(text: &str) -> Option<(char, &str)> {
    let escaped = ESCAPES.iter().find_map(|&(start, radix, digits_max)| {
        let rest = text.strip_prefix(start)?;
        let digits = rest
            .chars()
            .take(digits_max)
            .take_while(|c| c.is_digit(radix));
        let (digits, rest) = rest.split_at(digits.count());
        let code = u32::from_str_radix(digits, radix).ok()?;
        Some((char::from_u32(code)?, rest))
    });
    let mut chars = text.chars();
    escaped.or_else(|| Some((chars.next()?, chars.as_str())))
}
