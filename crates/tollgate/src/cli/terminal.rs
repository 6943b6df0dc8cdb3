//! Writes to standard output and standard error, so that text cannot control the terminal.
//!
//! Names, features and error messages hold text that other people wrote. A control character in it
//! could hide what follows, and a direction character could reverse it. Everything that the program
//! prints therefore passes [`TerminalStream`], which shows such characters as escapes like `\u001b`. JSON
//! and TOML strings have the same escapes, so they still read back to the same data.
//!
//! A stream cannot tell the line breaks of a layout from those inside a value. Code that puts a
//! value into a layout passes it through [`one_line`], as tables and diffs do.

use serde::Serialize;
use serde::ser::Error as _;
use std::borrow::Cow;
use std::fs::File;
use std::io::{self, IsTerminal, Write};
use std::os::fd::AsFd;
use toml_parser::Source;
use toml_parser::lexer::TokenKind;

/// True if a terminal acts on a character instead of showing it.
pub(crate) fn is_active(c: char) -> bool {
    // The direction marks, the line and paragraph separators, the overrides and the isolates.
    c.is_control()
        || matches!(c, '\u{61c}' | '\u{200e}' | '\u{200f}' | '\u{2028}'..='\u{202e}' | '\u{2066}'..='\u{2069}')
}

/// Escapes every active character of a value, including its line breaks.
pub(crate) fn one_line(value: &str) -> Cow<'_, str> {
    escaped(value, |_| false)
}

/// Escapes the active characters of a text, except for its tabs and line breaks.
pub(super) fn printable(text: &str) -> Cow<'_, str> {
    escaped(text, |rest| {
        rest.starts_with(['\n', '\t']) || rest.starts_with("\r\n")
    })
}

/// Escapes active characters, except where `is_layout` accepts the text that begins with one.
fn escaped(text: &str, is_layout: impl Fn(&str) -> bool) -> Cow<'_, str> {
    let (mut shown, mut copied) = (String::new(), 0);
    for (at, c) in text.char_indices() {
        if !is_active(c) || is_layout(&text[at..]) {
            continue;
        }
        shown.push_str(&text[copied..at]);
        copied = at + c.len_utf8();
        match c {
            '\n' | '\r' | '\t' => shown.extend(c.escape_default()),
            _ => shown.push_str(&format!("\\u{:04x}", u32::from(c))),
        }
    }
    match copied {
        0 => Cow::Borrowed(text),
        _ => Cow::Owned(shown + &text[copied..]),
    }
}

/// Standard output or standard error. Each write must consist of whole characters.
#[derive(Clone, Copy)]
pub(super) enum TerminalStream {
    Out,
    Err,
}

impl TerminalStream {
    pub(super) fn is_terminal(self) -> bool {
        match self {
            Self::Out => io::stdout().is_terminal(),
            Self::Err => io::stderr().is_terminal(),
        }
    }

    /// A second handle of the stream, whose writes do not hold the stream's lock.
    pub(super) fn duplicate(self) -> io::Result<File> {
        match self {
            Self::Out => io::stdout().as_fd().try_clone_to_owned(),
            Self::Err => io::stderr().as_fd().try_clone_to_owned(),
        }
        .map(File::from)
    }

    /// Writes text without escapes. It is for CSV in a file or a pipe, and for the log's colors.
    pub(super) fn write_unescaped(self, text: &str) -> io::Result<()> {
        match self {
            Self::Out => io::stdout().write_all(text.as_bytes()),
            Self::Err => io::stderr().write_all(text.as_bytes()),
        }
    }
}

impl Write for TerminalStream {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.write_unescaped(&printable(&String::from_utf8_lossy(bytes)))?;
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        match self {
            Self::Out => io::stdout().flush(),
            Self::Err => Ok(()),
        }
    }
}

/// Formats a value as TOML that can be printed.
///
/// The TOML writer may choose a literal string, in which an escape would change the value, or a
/// string of several lines, which could imitate other entries. Both become basic strings on one line.
pub(crate) fn to_toml(value: &impl Serialize) -> Result<String, toml::ser::Error> {
    let text = toml::to_string(value)?;
    let mut printable = String::with_capacity(text.len());
    for token in Source::new(&text).lex() {
        let written = &text[token.span().start()..token.span().end()];
        if token.kind() == TokenKind::Newline || !written.contains(is_active) {
            printable.push_str(written);
            continue;
        }
        let string: toml::Value = written.parse().map_err(toml::ser::Error::custom)?;
        // A JSON string is a basic string of TOML.
        let basic = serde_json::to_string(&string).map_err(toml::ser::Error::custom)?;
        printable.push_str(&one_line(&basic));
    }
    Ok(printable)
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;
    use proptest::test_runner::{Config, RngSeed};
    use std::collections::BTreeMap;

    #[test]
    fn only_active_characters_are_escaped() {
        let plain = "Müller 株式会社 שלום 👩\u{200d}💻 a\\b";
        assert_eq!(one_line(plain), plain);
        assert_eq!(
            one_line("a\u{1b}[8m\r\n\u{7f}\u{9b}\u{202e}b"),
            r"a\u001b[8m\r\n\u007f\u009b\u202eb"
        );
    }

    const TEXT: &str = "[a\"'\\\\ \n\r\t\0\u{1b}\u{7f}\u{85}\u{202e}\u{2066}é]{0,8}";

    proptest! {
        #![proptest_config(Config {
            rng_seed: RngSeed::Fixed(40),
            failure_persistence: None,
            ..Config::default()
        })]

        #[test]
        fn escaped_json_and_toml_read_back_to_the_same_data(
            data in prop::collection::btree_map(TEXT, TEXT, 0..4),
        ) {
            type Data = BTreeMap<String, String>;
            let json = serde_json::to_string(&data).unwrap();
            prop_assert_eq!(&serde_json::from_str::<Data>(&one_line(&json)).unwrap(), &data);
            let toml = to_toml(&data).unwrap();
            prop_assert_eq!(toml.lines().count(), data.len());
            prop_assert!(!toml.replace('\n', "").contains(is_active));
            prop_assert_eq!(toml::from_str::<Data>(&toml).unwrap(), data);
        }
    }
}
