//! Reads a key file in CSV: finds its delimiter and its header row, and notices if it was cut short.

use super::columns::{COLUMNS_MAX, KeyFileColumn, KeyFileHeader, no_header};
use super::{KeyFileReader, ROW_BYTES_MAX, row_too_long};
use csv_core::ReadRecordResult;

/// A tab may also be padding, so it comes after the usual ones.
const DELIMITERS: [u8; 4] = *b",;\t|";

/// The most rows above the header, not counting empty ones.
const TITLE_ROWS_MAX: usize = 20;

pub(super) fn read(text: &str, reader: &mut KeyFileReader) {
    let (mut rows, names, titles) = find_header(text);
    let names = match names {
        Ok(names) => names,
        Err(problem) => return reader.problem(rows.line, &problem),
    };
    let names: Vec<_> = names.iter().map(String::as_str).collect();
    let header = match reader.header(&names) {
        Ok(header) => header,
        Err(problem) => return reader.problem(rows.line, &problem),
    };
    if titles > 0 {
        let line = rows.line;
        reader.warn(format!(
            "the rows above the header on line {line} are ignored"
        ));
    }
    let mut cut = CutDetector::default();
    while reader.wants_more() {
        let cells = match rows.next_row() {
            Ok(Some(cells)) => cells,
            Ok(None) => return,
            Err(problem) => return reader.problem(rows.line, &problem),
        };
        let cells: Vec<_> = cells.iter().map(String::as_str).collect();
        // Files that were joined repeat their header.
        if cells == names {
            continue;
        }
        if rows.is_unterminated && cut.is_shorter(&header, names.len(), &cells) {
            let problem = "the last row is shorter than the others and has no line break, so the \
                           file may be cut short. If it is whole, end it with a line break";
            return reader.problem(rows.line, problem);
        }
        cut.note(&header, &cells);
        reader.row(rows.line, &header, &cells);
    }
}

/// Finds the row and the delimiter that give the most of the necessary columns. Returns the rows
/// after it, its cells, and the number of rows above it.
fn find_header(text: &str) -> (CsvRows<'_>, Result<Vec<String>, String>, usize) {
    let (delimiters, start) = match named_delimiter(text) {
        Some((delimiter, start)) => (vec![delimiter], start),
        None => (DELIMITERS.to_vec(), 0),
    };
    let (mut best, mut most) = ((delimiters[0], 0), 0);
    for delimiter in delimiters {
        let mut rows = CsvRows::new(&text[start..], delimiter);
        for titles in 0..=TITLE_ROWS_MAX {
            let Ok(Some(cells)) = rows.next_row() else {
                break;
            };
            let has =
                |is: fn(KeyFileColumn) -> bool| cells.iter().any(|it| is(KeyFileColumn::named(it)));
            let found = u8::from(has(KeyFileColumn::is_secret))
                + u8::from(has(|it| it == KeyFileColumn::License));
            if found > most {
                (best, most) = ((delimiter, titles), found);
            }
            if most == 2 {
                break;
            }
        }
    }
    let (delimiter, titles) = best;
    let mut rows = CsvRows::new(&text[start..], delimiter);
    let names = std::iter::repeat_with(|| rows.next_row()).nth(titles);
    let names = names.and_then(Result::transpose);
    (rows, names.unwrap_or_else(|| Err(no_header())), titles)
}

/// Excel may name the delimiter in a first line such as `sep=;`. Returns it and that line's length.
fn named_delimiter(text: &str) -> Option<(u8, usize)> {
    let first = text.lines().next()?;
    match first.trim_start_matches('"').as_bytes() {
        [b's' | b'S', b'e' | b'E', b'p' | b'P', b'=', named, ..] if named.is_ascii() => {
            Some((*named, first.len()))
        }
        _ => None,
    }
}

/// Splits a text into rows, in buffers of a fixed size.
struct CsvRows<'a> {
    parser: csv_core::Reader,
    rest: &'a [u8],
    /// The line on which the latest row begins.
    line: usize,
    next_line: usize,
    /// True if the latest row ends the file without a line break.
    is_unterminated: bool,
    bytes: Vec<u8>,
    ends: Vec<usize>,
}

impl<'a> CsvRows<'a> {
    fn new(text: &'a str, delimiter: u8) -> Self {
        Self {
            parser: csv_core::ReaderBuilder::new().delimiter(delimiter).build(),
            rest: text.as_bytes(),
            line: 1,
            next_line: 1,
            is_unterminated: false,
            bytes: vec![0; ROW_BYTES_MAX + 2],
            ends: vec![0; COLUMNS_MAX],
        }
    }

    /// The cells of the next row that is not empty.
    fn next_row(&mut self) -> Result<Option<Vec<String>>, String> {
        loop {
            let empty = self.rest.iter().take_while(|byte| **byte == b'\n').count();
            self.rest = &self.rest[empty..];
            self.next_line += empty;
            if self.rest.is_empty() {
                return Ok(None);
            }
            self.line = self.next_line;
            let count = self.parse_row()?;
            let ends = &self.ends[..count];
            let cells = std::iter::once(&0).chain(ends).zip(ends).map(|(from, to)| {
                unpadded(&String::from_utf8_lossy(&self.bytes[*from..*to])).to_owned()
            });
            let cells: Vec<_> = cells.collect();
            if cells.iter().any(|cell| !cell.is_empty()) {
                return Ok(Some(cells));
            }
        }
    }

    /// Fills the buffers with one row, and returns its number of cells.
    fn parse_row(&mut self) -> Result<usize, String> {
        let (mut result, read, written, mut count) =
            (self.parser).read_record(self.rest, &mut self.bytes, &mut self.ends);
        let (row, rest) = self.rest.split_at(read);
        self.rest = rest;
        self.next_line += row.iter().filter(|byte| **byte == b'\n').count();
        self.is_unterminated = result == ReadRecordResult::InputEmpty;
        if self.is_unterminated {
            // A line break ends the row unless a quote is still open.
            let (bytes, ends) = (&mut self.bytes[written..], &mut self.ends[count..]);
            let (last, _, _, more) = self.parser.read_record(b"\n", bytes, ends);
            (result, count) = (last, count + more);
        }
        match result {
            ReadRecordResult::Record => Ok(count),
            ReadRecordResult::OutputEndsFull => {
                Err(format!("the row has more than {COLUMNS_MAX} cells"))
            }
            ReadRecordResult::OutputFull => Err(format!(
                "{}. Check that every quote is closed",
                row_too_long()
            )),
            ReadRecordResult::InputEmpty | ReadRecordResult::End => {
                Err("a quote is never closed, so the file may be cut short".to_owned())
            }
        }
    }
}

/// Removes the spaces around a cell. They hide its quotes from the CSV parser, so those go too, as
/// does the `="…"` that keeps a spreadsheet from reading digits as a number.
fn unpadded(cell: &str) -> &str {
    let cell = cell.trim();
    let opened = cell.strip_prefix('"').or(cell.strip_prefix("=\""));
    let quoted = opened.and_then(|rest| rest.strip_suffix('"'));
    quoted.map_or(cell, str::trim)
}

/// Remembers what the rows so far have in common, to judge a last row without a line break.
#[derive(Default)]
struct CutDetector {
    rows: usize,
    /// The length of the key, while all rows agree on it.
    key_bytes: Option<usize>,
    /// People who type a file leave out the empty cells at the end of a row.
    fewest_cells: Option<usize>,
}

impl CutDetector {
    fn note(&mut self, header: &KeyFileHeader, cells: &[&str]) {
        let bytes = final_key(header, cells).map(str::len);
        self.key_bytes = bytes.filter(|_| self.rows == 0 || bytes == self.key_bytes);
        self.fewest_cells = Some(cells.len().min(self.fewest_cells.unwrap_or(usize::MAX)));
        self.rows += 1;
    }

    fn is_shorter(&self, header: &KeyFileHeader, columns: usize, cells: &[&str]) -> bool {
        let usual = self.key_bytes.filter(|_| self.rows > 1);
        let keys = usual.zip(final_key(header, cells));
        cells.len() < columns.min(self.fewest_cells.unwrap_or(columns))
            || keys.is_some_and(|(usual, key)| key.len() < usual)
    }
}

/// The last cell of a row, if that is its key.
fn final_key<'a>(header: &KeyFileHeader, cells: &[&'a str]) -> Option<&'a str> {
    let (last, before) = cells.split_last()?;
    (header.column(before.len()) == KeyFileColumn::Key).then_some(*last)
}
