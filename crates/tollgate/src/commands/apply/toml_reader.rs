//! Parses a large TOML catalog a piece at a time.
//!
//! The parser builds a tree that is dozens of times larger than its input. So the lexer first cuts the
//! text at its table headers, and the sections are collected by the first key of their header.
//! `[[plan.limit]]` thus stays with the last `[[plan]]`, even if other tables stand between them.

use crate::cli::input::line_at;
use std::collections::BTreeMap;
use std::ops::Range;
use tollgate_core::catalog::file::CatalogFile;
use toml_parser::Source;
use toml_parser::lexer::TokenKind;

/// A piece is parsed when it has this many bytes and its next entry begins.
const PIECE_BYTES: usize = 64 * 1024;

/// The most bytes that are parsed at once. Only a single huge entry or inline array reaches this.
const PIECE_BYTES_MAX: usize = 16 * 1024 * 1024;

/// The most tokens that are parsed at once, which is about 100,000 short entries of an inline array.
/// The tree takes up to 500 bytes for each.
const PIECE_TOKENS_MAX: usize = 2_000_000;

/// The most table headers in a piece. No valid entry comes near this.
const PIECE_SECTIONS_MAX: usize = 100_000;

/// More different first keys than this cannot all be known ones.
const KINDS_MAX: usize = 32;

/// Sections of the file that make a TOML document together.
#[derive(Default)]
struct Piece {
    sections: Vec<Range<usize>>,
    bytes: usize,
}

impl Piece {
    /// Parses the sections and empties the piece.
    fn parse(&mut self, text: &str) -> Result<CatalogFile, String> {
        let Self { sections, .. } = std::mem::take(self);
        let joined: String = sections.iter().map(|it| &text[it.clone()]).collect();
        // Every token has a byte, so only a huge piece needs to be counted.
        if joined.len() > PIECE_TOKENS_MAX
            && Source::new(&joined).lex().nth(PIECE_TOKENS_MAX).is_some()
        {
            let largest = sections.iter().max_by_key(|section| section.len());
            let start = largest.map_or(0, |section| section.start);
            return Err(too_large(text, start, PIECE_TOKENS_MAX, "tokens"));
        }
        toml::from_str(&joined).map_err(|error: toml::de::Error| {
            let offset = error.span().map_or(0, |span| span.start);
            let mut offsets = sections.iter().flat_map(Range::clone);
            let end = sections.last().map_or(0, |last| last.end);
            let line = line_at(text, offsets.nth(offset).unwrap_or(end));
            format!("line {line}: {}", error.message())
        })
    }
}

/// Hands all entries of the text to `add`, some at a time. Entries of one kind keep their order.
pub(super) fn read(
    text: &str,
    mut add: impl FnMut(CatalogFile) -> Result<(), String>,
) -> Result<(), String> {
    let mut pieces: BTreeMap<&str, Piece> = BTreeMap::new();
    let mut start = 0;
    for end in header_offsets(text).chain([text.len()]) {
        let (kind, begins_entry) = header(&text[start..end]);
        let has_unknown_kind = pieces.len() > KINDS_MAX;
        let piece = pieces.entry(kind).or_default();
        // What precedes the first header comes first, because it can hold entries of any kind.
        let is_top = start == 0 && kind.is_empty();
        if begins_entry && piece.bytes >= PIECE_BYTES {
            add(piece.parse(text)?)?;
        }
        piece.sections.push(start..end);
        piece.bytes += end - start;
        if piece.bytes > PIECE_BYTES_MAX {
            return Err(too_large(text, start, PIECE_BYTES_MAX, "bytes"));
        }
        if piece.sections.len() > PIECE_SECTIONS_MAX {
            return Err(too_large(text, start, PIECE_SECTIONS_MAX, "tables"));
        }
        if is_top || has_unknown_kind {
            add(piece.parse(text)?)?;
        }
        start = end;
    }
    pieces
        .values_mut()
        .try_for_each(|piece| add(piece.parse(text)?))
}

fn too_large(text: &str, offset: usize, most: usize, what: &str) -> String {
    format!(
        "line {}: this table or array has more than {most} {what}. Look for a bracket that is not \
         closed, and write long lists as tables such as [[customer]]",
        line_at(text, offset)
    )
}

/// Finds each bracket that is the first token of a line and is not inside a value.
fn header_offsets(text: &str) -> impl Iterator<Item = usize> {
    let (mut depth, mut is_line_start) = (0_usize, true);
    Source::new(text).lex().filter_map(move |token| {
        let kind = token.kind();
        let is_header = kind == TokenKind::LeftSquareBracket && is_line_start && depth == 0;
        match kind {
            TokenKind::LeftSquareBracket | TokenKind::LeftCurlyBracket => depth += 1,
            TokenKind::RightSquareBracket | TokenKind::RightCurlyBracket => {
                depth = depth.saturating_sub(1);
            }
            _ => {}
        }
        is_line_start =
            kind == TokenKind::Newline || (is_line_start && kind == TokenKind::Whitespace);
        is_header.then(|| token.span().start())
    })
}

/// The first key of a section's header, and whether the header begins an entry, as `[[plan]]` does.
/// The key is empty if the section has no header.
fn header(section: &str) -> (&str, bool) {
    let Some(keys) = section.strip_prefix('[') else {
        return ("", false);
    };
    let (first, rest) = keys.split_at(keys.find(['.', ']', '\n']).unwrap_or(keys.len()));
    let kind = match first.trim_matches(['[', ' ', '\t', '"', '\'']) {
        "licence" => "license",
        kind => kind,
    };
    (kind, keys.starts_with('[') && rest.starts_with(']'))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read_all(text: &str) -> Result<(CatalogFile, usize), String> {
        let (mut all, mut pieces) = (CatalogFile::default(), 0);
        read(text, |piece| {
            pieces += 1;
            all.meter.extend(piece.meter);
            all.plan.extend(piece.plan);
            all.customer.extend(piece.customer);
            Ok(())
        })?;
        Ok((all, pieces))
    }

    fn customers(count: usize) -> String {
        let customer = |n| {
            format!(
                "  [[ \"customer\" ]] # [[plan]]\r\nid = \"c{n}\"\nname = '''\n[[plan]]'''\n\
                 time_zone = [\n[[1]],\n]\n[customer.metadata]\nn = \"{n}\"\n"
            )
        };
        (0..count).map(customer).collect()
    }

    #[test]
    fn the_pieces_have_the_entries_of_the_whole_document() {
        let text = format!(
            "meter = [{{ id = \"m\" }}]\n[[plan]]\nid = \"p\"\n{}[[plan.limit]]\nname = \"late\"",
            customers(3000)
        );
        let (all, pieces) = read_all(&text).unwrap();
        assert!(pieces > 5, "{pieces}");
        assert_eq!(all, toml::from_str(&text).unwrap());
    }

    #[test]
    fn an_error_has_its_line_in_the_file() {
        let valid = customers(3000);
        let line = valid.lines().count() + 2;
        for wrong in [
            "[[customer]]\nid = \n",
            "[[plan]]\nlimits = 1\n",
            "\n[[customers]]\n",
        ] {
            let error = read_all(&format!("{valid}{wrong}{valid}")).unwrap_err();
            assert!(error.starts_with(&format!("line {line}: ")), "{error}");
        }
    }
}
