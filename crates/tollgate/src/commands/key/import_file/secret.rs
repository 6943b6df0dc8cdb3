//! Hashes the key of a row, and refuses what stands in for a key without being one.
//!
//! An imported placeholder would be a working key that anybody can guess. A client whose variable
//! is not set even sends `Bearer null` by itself.

use base64::Engine;
use base64::engine::general_purpose::{STANDARD_NO_PAD, URL_SAFE_NO_PAD};
use std::collections::BTreeSet;
use std::sync::LazyLock;
use tollgate_core::model::identity::{IMPORTED_KEY_BYTES_MAX, Lookup};
use tollgate_core::model::key_details::SHARED_SECRET_PREFIX;
use tollgate_core::{base::hex, model::credential};

/// A key with fewer characters needs `--allow-short-keys`.
const KEY_BYTES_MIN: usize = 12;

/// What databases, programs and people write for a missing value.
const PLACEHOLDERS: &str = "null,\\n,nil,none,nan,undefined,n/a,na,-,?,0,true,false,empty,blank,\
    missing,unknown,not set,not available,not applicable,no key,tbd,todo,hidden,masked,revoked,deleted,\
    changeme,change me,placeholder,object object";

/// The errors of spreadsheet formulas.
const FORMULA_ERRORS: &str =
    "#N/A #REF! #VALUE! #NAME? #DIV/0! #NUM! #NULL! #ERROR! #SPILL! #CALC!";

/// The hashes that a system which stores only hashes has for missing keys.
static PLACEHOLDER_HASHES: LazyLock<BTreeSet<String>> = LazyLock::new(|| {
    let words = PLACEHOLDERS.split(',').chain(FORMULA_ERRORS.split(' '));
    let words = words.chain(["", "None", "NaN"]);
    let spellings = words.flat_map(|word| [sha256(word), sha256(&word.to_ascii_uppercase())]);
    spellings.collect()
});

fn sha256(key: &str) -> String {
    hex::encode(&Lookup::imported(key).to_fields().1)
}

/// Reads a SHA-256 in hexadecimal or in Base64, and returns it in hexadecimal.
pub(super) fn stated_hash(cell: &str) -> Result<String, String> {
    // PostgreSQL and MySQL write binary values with these prefixes.
    let mut digits = ["", "\\x", "0x", "sha256:"]
        .into_iter()
        .filter_map(|it| cell.strip_prefix(it));
    let unpadded = cell.trim_end_matches('=');
    let base64 = || {
        let bytes = STANDARD_NO_PAD.decode(unpadded);
        let bytes = bytes.or_else(|_| URL_SAFE_NO_PAD.decode(unpadded));
        bytes.ok()?.try_into().ok()
    };
    let hash = digits.find_map(|it| hex::decode32(&it.to_ascii_lowercase()));
    let hash = hash.or_else(base64).map(|hash| hex::encode(&hash)).ok_or(
        "sha256: expected a SHA-256 of the whole key, as 64 hexadecimal digits or 44 characters of \
         Base64. Other hashes cannot be imported",
    )?;
    match PLACEHOLDER_HASHES.contains(&hash) {
        true => Err(
            "sha256: found the hash of an empty key or of a placeholder. Remove the row".to_owned(),
        ),
        false => Ok(hash),
    }
}

/// The SHA-256 of a key that clients can present.
pub(super) fn hash(key: &str, allows_short: bool) -> Result<String, String> {
    if credential::has_own_prefix(key) || key.starts_with(SHARED_SECRET_PREFIX) {
        return Err(format!(
            "one that begins with tg_live_, tg_test_ or {SHARED_SECRET_PREFIX} cannot be imported, \
             because those are Tollgate's own. Create a new key with `tollgate key create`"
        ));
    }
    if key.len() > IMPORTED_KEY_BYTES_MAX {
        let found = key.len();
        return Err(format!(
            "found {found} bytes, expected at most {IMPORTED_KEY_BYTES_MAX}"
        ));
    }
    if let Some(problem) = mistake(key) {
        return Err(problem.to_owned());
    }
    if key.len() < KEY_BYTES_MIN && !allows_short {
        return Err(format!(
            "it has fewer than {KEY_BYTES_MIN} characters, so it is easy to guess. If it is a \
             whole key, pass --allow-short-keys"
        ));
    }
    Ok(sha256(key))
}

/// Says why a cell is probably not the key that clients send.
fn mistake(key: &str) -> Option<&'static str> {
    let lower = key.to_ascii_lowercase();
    let masks = ["***", "...", "…", "•", "●", "xxxxxxxx", "####", "redacted"];
    // Four x occur by chance in long keys, so they count only in a short end such as `_xxxx1234`.
    let end = lower.rsplit(['_', '-']).next().unwrap_or_default();
    let has_masked_end = end.len() <= 10 && (end.starts_with("xxxx") || end.starts_with("**"));
    let is_rounded = lower.split_once("e+").is_some_and(|(digits, exponent)| {
        digits.replace(',', ".").parse::<f64>().is_ok() && exponent.parse::<u16>().is_ok()
    });
    Some(if is_placeholder(&lower) {
        "found a placeholder such as NULL or #N/A, which anybody could send. Remove the row, or fill in its key"
    } else if has_masked_end || masks.iter().any(|mask| lower.contains(mask)) {
        "it looks masked, as in sk_****abcd. Export the whole keys. If it is whole, give its sha256 in its place"
    } else if lower.starts_with("bearer ") {
        "it begins with `Bearer`, which is not part of a key. Remove that word"
    } else if key.starts_with(['\'', '"']) {
        "it begins with an apostrophe or a quote, which spreadsheets add. Remove that. If it is part of the key, give the key's sha256 in its place"
    } else if !key.bytes().all(|it| it.is_ascii_graphic() || it == b' ') {
        "found a character that is not printable ASCII. Copy the key again, and check that every quote is closed"
    } else if is_rounded {
        "a spreadsheet has rounded it to a number like 1.2E+15. Format the column as text and enter the keys again"
    } else {
        return None;
    })
}

/// Recognizes placeholders in lower case, also in brackets, and templates such as `${API_KEY}`.
fn is_placeholder(key: &str) -> bool {
    let inside = key.trim_start_matches(['$', '<', '(', '[', '{']);
    let inside = inside.trim_end_matches(['>', ')', ']', '}']);
    let is_words = inside
        .chars()
        .all(|c| c.is_ascii_alphabetic() || " _-".contains(c));
    let is_template = is_words
        && (inside.len() + 2 <= key.len()
            || ["your_", "your-", "your "]
                .iter()
                .any(|it| inside.starts_with(it)));
    is_template
        || PLACEHOLDERS.split(',').any(|word| word == inside)
        || FORMULA_ERRORS
            .split(' ')
            .any(|it| it.eq_ignore_ascii_case(key))
        || key.bytes().all(|byte| byte == key.as_bytes()[0])
}
