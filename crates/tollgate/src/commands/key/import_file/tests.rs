//! Tests the reader of key files with examples, and with seeded random files.

use super::*;
use crate::cli::args::DateOrder;
use proptest::prelude::*;
use proptest::test_runner::{Config, RngSeed};
use tollgate_core::base::hex;
use tollgate_core::model::identity::Lookup;

/// Reads a file with short keys allowed, which keeps the examples brief.
fn parse(bytes: &[u8]) -> Result<Vec<KeyFileRow>, Vec<String>> {
    let options = KeyFileOptions {
        allow_short_keys: true,
        date_order: None,
    };
    super::parse(bytes.to_vec(), options).map(|file| file.rows)
}

fn sha256(key: &str) -> String {
    hex::encode(&Lookup::imported(key).to_fields().1)
}

/// One of the ways in which a table may be saved.
#[derive(Clone, Debug)]
struct Style {
    delimiter: &'static str,
    line_end: &'static str,
    padding: &'static str,
    names_delimiter: bool,
    is_upper_case: bool,
    /// A line that follows every row, such as an empty one.
    filler: Option<bool>,
    encoding: u8,
}

fn style() -> impl Strategy<Value = Style> {
    let one_of = |words: &'static [&'static str]| prop::sample::select(words);
    let words = (
        one_of(&[",", ";", "\t"]),
        one_of(&["\n", "\r\n", "\r"]),
        one_of(&["", " ", "\u{a0}"]),
    );
    (words, any::<(bool, bool, Option<bool>)>(), 0..4_u8).prop_map(
        |((delimiter, line_end, padding), (names_delimiter, is_upper_case, filler), encoding)| {
            Style {
                delimiter,
                line_end,
                padding,
                names_delimiter,
                is_upper_case,
                filler,
                encoding,
            }
        },
    )
}

impl Style {
    /// Saves rows of a license, a key and a name. Returns the file and the line of each row.
    fn save(&self, rows: &[[String; 3]]) -> (Vec<u8>, Vec<usize>) {
        let cell = |text: &str| match text.contains(self.delimiter) || text.contains('"') {
            true => format!("\"{}\"", text.replace('"', "\"\"")),
            false => format!("{0}{text}{0}", self.padding),
        };
        let header = ["license", "key", "name"].map(|name| match self.is_upper_case {
            true => name.to_uppercase(),
            false => name.to_owned(),
        });
        let (mut lines, mut numbers) = (Vec::new(), Vec::new());
        lines.extend(
            self.names_delimiter
                .then(|| format!("sep={}", self.delimiter)),
        );
        for row in std::iter::once(&header).chain(rows) {
            lines.extend(
                self.filler
                    .map(|has_cells| self.delimiter.repeat(2 * usize::from(has_cells))),
            );
            lines.push(row.each_ref().map(|text| cell(text)).join(self.delimiter));
            numbers.push(lines.len());
        }
        let text = lines.join(self.line_end);
        let marked = format!("\u{feff}{text}{}", self.line_end);
        let bytes = match self.encoding {
            0 => text.into_bytes(),
            1 => marked.into_bytes(),
            2 => marked.encode_utf16().flat_map(u16::to_le_bytes).collect(),
            _ => marked.encode_utf16().flat_map(u16::to_be_bytes).collect(),
        };
        (bytes, numbers.split_off(1))
    }
}

fn table() -> impl Strategy<Value = Vec<[String; 3]>> {
    let row = (
        "[a-z][a-z0-9|@.]{0,9}",
        "[!-~]{0,20}".prop_filter("a masked key", |key| {
            !key.contains("***") && !key.contains("...")
        }),
        "[a-zü€][a-z ,;\"]{0,9}[a-z]",
    );
    prop::collection::vec(row, 1..8).prop_map(|rows| {
        let rows = rows.into_iter().enumerate();
        rows.map(|(at, (license, key, name))| [license, format!("S3CRET{at}{key}x"), name])
            .collect()
    })
}

proptest! {
    #![proptest_config(Config {
        rng_seed: RngSeed::Fixed(28),
        failure_persistence: None,
        ..Config::with_cases(512)
    })]

    #[test]
    fn every_way_of_saving_a_table_gives_the_same_keys_and_lines(rows in table(), style in style()) {
        let (bytes, lines) = style.save(&rows);
        let expected = rows.into_iter().zip(lines).map(|([license, key, name], line)| {
            let (sha256, name) = (sha256(&key), Some(name));
            KeyFileRow { line, entry: ImportedKeyEntry { license, sha256, name, ..Default::default() } }
        });
        prop_assert_eq!(parse(&bytes), Ok(expected.collect()));
    }

    #[test]
    fn every_form_of_json_gives_the_same_keys_as_csv(rows in table(), style in style()) {
        let entries = |bytes: &[u8]| Vec::from_iter(parse(bytes).unwrap().into_iter().map(|row| row.entry));
        let expected = entries(&style.save(&rows).0);
        let objects = Vec::from_iter(rows.iter().map(|[license, key, name]| {
            serde_json::json!({ "licenseId": license, "value": key, "name": name, "tags": [{ "a": "]" }] })
        }));
        let lines: String = objects.iter().map(|object| format!("{object}\n")).collect();
        let listing = format!("{:#}", serde_json::json!({ "count": 1, "items": objects }));
        let array = serde_json::to_string(&objects).unwrap();
        for file in [&lines, &listing, &array] {
            prop_assert_eq!(&entries(file.as_bytes()), &expected);
        }
        for end in (0..array.len()).step_by(7) {
            prop_assert!(parse(&array.as_bytes()[..end]).is_err());
        }
    }

    #[test]
    fn a_damaged_file_causes_no_panic_and_no_problem_shows_a_key(
        rows in table(),
        style in style(),
        edits in prop::collection::vec((any::<prop::sample::Index>(), 0..40_usize, any::<Option<u8>>()), 1..4),
    ) {
        let (mut bytes, _) = style.save(&rows);
        for (at, removed, inserted) in edits {
            let at = at.index(bytes.len() + 1);
            bytes.splice(at..bytes.len().min(at + removed), inserted);
        }
        let problems = parse(&bytes).err().unwrap_or_default();
        prop_assert!(!problems.concat().contains("S3CRET"), "{problems:?}");
    }
}

#[test]
fn json_lines_and_a_windows_code_page_say_the_same_as_csv() {
    let hash = sha256("k2").to_uppercase();
    let csv = format!(
        "licence,key,sha256,name,scopes,expires\n7,k1,,Müller,,\na,,{hash},,,2027-12-31\n7,k1,,Müller\n"
    );
    let json = format!(
        "\n{{\"License\": 7, \"key\": \"k1\", \"name\": \"Müller\", \"scopes\": null}}\r\n\
         {{\"license\": \"a\", \"sha256\": \"{hash}\", \"name\": \"\", \"expires\": \"2027-12-31\"}}\n\n"
    );
    let latin1: Vec<_> = csv.chars().map(|it| u8::try_from(it).unwrap()).collect();
    let rows = parse(csv.as_bytes()).unwrap();
    assert_eq!((rows.len(), &rows[1].entry.sha256), (2, &sha256("k2")));
    assert_eq!(parse(json.as_bytes()).unwrap(), rows);
    assert_eq!(parse(&latin1).unwrap(), rows);
}

#[test]
fn a_mistake_is_told_with_its_line_and_without_the_key() {
    let long = format!("license,key\na,{}", "S3CRET".repeat(700));
    let unclosed = format!("license,key\na,\"S3CRET\n{}", "a,S3CRET\n".repeat(9000));
    for (file, expected) in [
        ("", "line 1: expected the names"),
        ("license,key\n", "the file has no keys"),
        ("S3CRET", "line 1: expected the names"),
        ("\nlicense,S3CRET\n", "line 2: there is no column named key"),
        (
            "license,key,Token\n",
            "line 1: column `key` and column `Token` mean the same",
        ),
        (
            "Name,Key,Enabled,UsagePlanIds,S3CRET\n",
            "line 1: there is no column named license. Add one with the id of each key's license. \
             These are not known: column `UsagePlanIds`, column 5",
        ),
        (
            "license,key,key_active\na,k1,false",
            "line 2: column `key_active` says",
        ),
        (
            "license,key,activated\na,k1,0",
            "line 2: column `activated` says",
        ),
        (
            "license,key,is_locked\na,k1,true",
            "line 2: column `is_locked` says",
        ),
        (
            "license,key,is_test\na,k1,true",
            "line 2: column `is_test` says",
        ),
        (
            "license,key,enabled\na,k1,",
            "line 2: column `enabled` says",
        ),
        (
            "license,key,enabled\na,k1,NULL",
            "line 2: column `enabled` says",
        ),
        (
            "license,key,cidr\na,k1,192.0.2.0/24",
            "line 2: column `cidr` may restrict",
        ),
        (
            "license,key,end_date\na,k1,2030-01-01",
            "line 2: column `end_date` may restrict",
        ),
        (
            "license,key\na,sk_live_xxxx1234",
            "line 2: key: it looks masked",
        ),
        (
            "license,key\na,sk_live_**abcd",
            "line 2: key: it looks masked",
        ),
        (
            "license,key,Enabled\na,k1,FALSE",
            "line 2: column `Enabled` says",
        ),
        (
            "license,key,status\na,k1,S3CRET",
            "line 2: column `status` says",
        ),
        (
            "license,key,revoked_at\na,k1,2020-01-01",
            "line 2: column `revoked_at` says",
        ),
        (
            "license,key,allowed_ips\na,k1,192.0.2.1",
            "line 2: column `allowed_ips` may restrict",
        ),
        (
            "license,key\na,\"S3CRET\n",
            "line 2: a quote is never closed",
        ),
        (
            "license,key\na, \"S3CRET",
            "line 2: key: it begins with an apostrophe or a quote",
        ),
        (
            "license,key,expires\na,S3CRET",
            "line 2: the last row is shorter",
        ),
        (
            "license,key\na,S3CRET-01\na,S3CRET-02\na,S3CRET",
            "line 4: the last row is shorter",
        ),
        (
            "license,key\na,sk-...S3CRET",
            "line 2: key: it looks masked",
        ),
        (
            "license,key\na,${API_KEY}",
            "line 2: key: found a placeholder",
        ),
        (
            "license,key\na,undefined",
            "line 2: key: found a placeholder",
        ),
        (
            "license,key\na,0000000000000000",
            "line 2: key: found a placeholder",
        ),
        (
            "license,hash\na,47DEQpj8HBSa+/TImW+5JCeuQeRkm5NMpJWZG3hSuFU=",
            "line 2: sha256: found the hash of an empty key",
        ),
        (
            "license,key\na,S3CRET\n\nb,S3CRET",
            "line 4: line 2 has the same key for another license",
        ),
        (
            "license,key\na,S3CRET,S3CRET",
            "line 2: cell 3 belongs to no column",
        ),
        ("license,key\na,", "line 2: the row has neither"),
        ("license,key\n,S3CRET", "line 2: license: found nothing"),
        ("license,key\na S3CRET,k1", "line 2: license:"),
        (
            "license,key\na,tg_test_S3CRET",
            "line 2: key: one that begins with tg_live_",
        ),
        (
            "license,key\na,S3CRET\u{200b}",
            "line 2: key: found a character",
        ),
        (
            "license;key\na;1,23457E+15",
            "line 2: key: a spreadsheet has rounded it",
        ),
        (
            "license,key\na,Bearer S3CRET",
            "line 2: key: it begins with",
        ),
        (&long, "line 2: key: found 4200 bytes"),
        (&unclosed, "line 2: the row has more than"),
        ("license,sha256\na,S3CRET", "line 2: sha256:"),
        (
            &format!("license,key,sha256\na,S3CRET,{}", sha256("k1")),
            "line 2: sha256 is not the hash",
        ),
        (
            "license,key,name\na,S3CRET,S3CRET",
            "line 2: name contains the key",
        ),
        ("license,key,scopes\na,k1,S3CRET\\", "line 2: scopes:"),
        ("license,key,expires\na,k1,S3CRET", "line 2: expires:"),
        ("license,key,expires\na,k1,90d", "line 2: expires:"),
        ("license,key,expires\na,k1,01/02/2027", "line 2: expires:"),
        ("{\"S3CRET\": \"a\"}", "line 1: expected the names"),
        (
            "{\"license\": \"a\", \"key\": 12}",
            "line 1: key must be a string",
        ),
        (
            "{\"license\": \"a\", \"key\": \"k1\"}\n\"S3CRET\"",
            "line 2: expected a JSON object",
        ),
        (
            "[\n{\"key\": \"S3CRET\"}]",
            "line 2: there is no column named license",
        ),
        (
            "\n[{\"license\": \"a\",\n\"key\": \"S3CRET",
            "line 2: the JSON that begins here is invalid or cut short on line 3",
        ),
        ("PK\u{3}\u{4}S3CRET", "found a workbook"),
    ] {
        let problems = parse(file.as_bytes()).unwrap_err().concat();
        assert!(problems.starts_with(expected), "{expected}: {problems}");
        assert!(!problems.contains("S3CRET"), "{problems}");
    }
}

#[test]
fn a_hash_may_be_in_hexadecimal_or_in_base64() {
    let hex = sha256("test");
    for hash in [
        "n4bQgYhMfWWaL+qgxVrQFaO/TxsrC4Is0V1sFbDwCgg=",
        "n4bQgYhMfWWaL-qgxVrQFaO_TxsrC4Is0V1sFbDwCgg",
        &format!("\\x{hex}"),
    ] {
        let rows = parse(format!("license,key,Key Hash\na,NULL,{hash}").as_bytes()).unwrap();
        assert_eq!(rows[0].entry.sha256, hex);
    }
}

#[test]
fn titles_and_other_columns_are_left_out_with_a_warning() {
    let header = "id;License;API Key;revoked;Status\n";
    let file = format!("Keys, March\nkey\n\n{header}1;a;=\"001234567890\";NULL;Active\n{header}");
    let file = super::parse(file.into_bytes(), KeyFileOptions::default()).unwrap();
    let [row] = &file.rows[..] else {
        panic!("{file:?}");
    };
    assert_eq!((row.line, &row.entry.sha256), (5, &sha256("001234567890")));
    let warnings = [
        "column `id` is ignored",
        "the rows above the header on line 4 are ignored",
    ];
    assert_eq!(Vec::from_iter(file.warnings), warnings);
}

#[test]
fn an_expiry_is_read_unless_it_is_ambiguous() {
    let read = |cell, order| expiry::read(cell, order).map(|it| it.time.unwrap_or_default());
    let dates = "2027-12-31|20271231|2027/12/31|12/31/2027|31/12/2027|31.12.2027|31.12.27|12/31/27|\
                 31-Dec-27|Dec 31, 2027|31 December 2027|1830211200|1830211200000|12/31/2027 12:00 AM";
    for cell in dates.split('|') {
        assert_eq!(
            read(cell, None).as_deref(),
            Ok("2027-12-31T00:00:00Z"),
            "{cell}"
        );
    }
    let times = "2027-12-31 18:00:00|2027-12-31T18:00|2027-12-31 19:00:00+01|12/31/2027 6:00:00 PM|\
                 2027-12-31 18:00:00.000 UTC|2027-12-31 13:00:00 -0500|31.12.2027, 18:00";
    for cell in times.split('|') {
        assert_eq!(
            read(cell, None).as_deref(),
            Ok("2027-12-31T18:00:00Z"),
            "{cell}"
        );
    }
    for cell in ["Never", "9999-12-31 23:59:59"] {
        assert_eq!(read(cell, None).as_deref(), Ok(""), "{cell}");
    }
    let wrong = "01/02/2027|27/12/31|12/31/99|30.02.2027|46752|0|#N/A|2027-12|2027-12-3|2027-12-31 18:00 CET";
    for cell in wrong.split('|') {
        assert!(read(cell, None).is_err(), "{cell}");
    }
    for (cell, order, day) in [
        ("01/02/2027", DateOrder::Dmy, "2027-02-01"),
        ("01/02/2027", DateOrder::Mdy, "2027-01-02"),
        ("2027/02/01", DateOrder::Mdy, "2027-02-01"),
        ("27/12/31", DateOrder::Ymd, "2027-12-31"),
    ] {
        assert_eq!(read(cell, Some(order)), Ok(format!("{day}T00:00:00Z")));
    }
    assert!(read("12/31/2027", Some(DateOrder::Dmy)).is_err());
}
