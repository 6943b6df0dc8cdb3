//! Writes and verifies exported audit logs, without a cluster.
//!
//! The file has one JSON entry per line, starting with the first entry. Each line must match the
//! entry's serialized form byte for byte, so that added fields are detected too. The hash chain
//! itself is defined in [`tollgate_core::protocol::audit`].

use crate::cli::output::Failure;
use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io::{BufRead, BufReader, BufWriter, Read, Write};
use std::path::{Path, PathBuf};
use std::str::FromStr;
use tollgate_core::base::hex;
use tollgate_core::protocol::audit::{AuditEntry, AuditHead, verify_from};

/// The longest line that is read, in bytes. The strings of an entry are bounded, so real entries
/// are far shorter.
const LINE_BYTES_MAX: u64 = 256 * 1024;

/// The head before the first entry.
pub const FIRST: AuditHead = (0, [0; 32]);

/// The number and hash of an entry, saved earlier as `NUMBER:HASH`. It proves that the log was not
/// replaced or truncated up to that entry.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Anchor {
    seq: u64,
    hash: String,
}

impl FromStr for Anchor {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let parsed = text.split_once(':').and_then(|(seq, hash)| {
            let seq = seq.parse().ok().filter(|seq| *seq > 0)?;
            let digits = hash.len() == 64 && hash.bytes().all(|byte| byte.is_ascii_hexdigit());
            digits.then(|| Self {
                seq,
                hash: hash.to_ascii_lowercase(),
            })
        });
        parsed
            .ok_or_else(|| "expected NUMBER:HASH, as printed by `tollgate audit verify`".to_owned())
    }
}

/// Formats a head as an anchor, `NUMBER:HASH`.
#[must_use]
pub fn anchor_of((seq, hash): AuditHead) -> String {
    format!("{seq}:{}", hex::encode(&hash))
}

/// Verifies that `entries` continue the chain from `head`, and returns the new head. Also checks
/// the anchor if its entry is among them.
///
/// # Errors
/// Returns a message that names the invalid entry.
pub fn follow(
    head: AuditHead,
    entries: &[AuditEntry],
    anchor: Option<&Anchor>,
) -> Result<AuditHead, String> {
    let new = verify_from(head, entries).map_err(|e| e.to_string())?;
    let anchored = anchor.and_then(|a| Some((a, entries.iter().find(|entry| entry.seq == a.seq)?)));
    match anchored {
        Some((anchor, entry)) if hex::encode(&entry.hash) != anchor.hash => Err(format!(
            "entry {} has the hash {}, but the anchor has {}: the log was replaced up to that \
             entry",
            anchor.seq,
            hex::encode(&entry.hash),
            anchor.hash
        )),
        _ => Ok(new),
    }
}

/// Checks the entries of one log against the named heads of other logs.
///
/// # Errors
/// Returns a message that names the entry that differs and the other log.
pub fn agree<'h>(
    entries: &[AuditEntry],
    others: impl Iterator<Item = (&'h str, AuditHead)>,
) -> Result<(), String> {
    for (other, (seq, hash)) in others {
        if let Some(entry) = entries.iter().find(|entry| entry.seq == seq)
            && entry.hash != hash
        {
            return Err(format!(
                "entry {seq} has the hash {} here and {} in the log of {other}, so one of the \
                 logs was altered. Compare both with a saved anchor and with a third node",
                hex::encode(&entry.hash),
                hex::encode(&hash)
            ));
        }
    }
    Ok(())
}

/// Checks that a log that ends at `head` is long enough to contain the anchor.
///
/// # Errors
/// Returns a message with the numbers of the last entry and the anchor.
pub fn reaches(head: AuditHead, anchor: Option<&Anchor>) -> Result<AuditHead, String> {
    match anchor {
        Some(anchor) if anchor.seq > head.0 => Err(format!(
            "the log ends at entry {}, but the anchor is entry {}, so its end is missing. \
             Compare it with the log of another node",
            head.0, anchor.seq
        )),
        _ => Ok(head),
    }
}

/// An export in progress. It is written to a `.part` file and renamed when it is complete.
pub struct AuditFile {
    path: PathBuf,
    part: PathBuf,
    out: BufWriter<File>,
    head: AuditHead,
}

impl AuditFile {
    /// Starts an export. An existing file at `path` is untouched until [`Self::finish`].
    ///
    /// # Errors
    /// Fails if the temporary file cannot be created.
    pub fn create(path: &Path) -> Result<Self, Failure> {
        let mut part = path.as_os_str().to_owned();
        part.push(".part");
        let part = PathBuf::from(part);
        let file =
            File::create(&part).map_err(|e| Failure::usage(format!("{}: {e}", part.display())))?;
        Ok(Self {
            path: path.to_owned(),
            part,
            out: BufWriter::new(file),
            head: FIRST,
        })
    }

    /// The last entry written.
    #[must_use]
    pub fn head(&self) -> AuditHead {
        self.head
    }

    /// Verifies and appends the next entries.
    ///
    /// # Errors
    /// Fails if they do not continue the chain or cannot be written.
    pub fn add(&mut self, entries: &[AuditEntry]) -> Result<(), Failure> {
        self.head = follow(self.head, entries, None).map_err(Failure::failed)?;
        for entry in entries {
            let line = serde_json::to_string(entry).map_err(Failure::failed)?;
            writeln!(self.out, "{line}").map_err(|e| self.failed(&e))?;
        }
        Ok(())
    }

    /// Syncs the file, renames it to its final name and returns its head.
    ///
    /// # Errors
    /// Fails if the file cannot be written or renamed.
    pub fn finish(mut self) -> Result<AuditHead, Failure> {
        let flushed = self.out.flush();
        let synced = flushed.and_then(|()| self.out.get_ref().sync_all());
        let named = synced.and_then(|()| fs::rename(&self.part, &self.path));
        named.map_err(|e| self.failed(&e))?;
        Ok(self.head)
    }

    fn failed(&self, error: &std::io::Error) -> Failure {
        Failure::failed(format!("{}: {error}", self.part.display()))
    }
}

/// Verifies an exported file and returns its head.
///
/// # Errors
/// Fails with the file name and the first invalid line.
pub fn verify(path: &Path, anchor: Option<&Anchor>) -> Result<AuditHead, Failure> {
    verify_signed(path, anchor, &[])
}

/// Like [`verify`], and the log must also contain each of the heads that checkpoints have signed.
///
/// # Errors
/// Fails like [`verify`], or with the first checkpoint that the log does not match.
pub fn verify_signed(
    path: &Path,
    anchor: Option<&Anchor>,
    signed: &[AuditHead],
) -> Result<AuditHead, Failure> {
    verify_file(path, anchor, signed, &mut drop)
}

/// Verifies an exported file, and passes each of its entries to `each`.
///
/// # Errors
/// Fails like [`verify`].
pub fn read(path: &Path, each: &mut dyn FnMut(AuditEntry)) -> Result<(), Failure> {
    verify_file(path, None, &[], each).map(drop)
}

fn verify_file(
    path: &Path,
    anchor: Option<&Anchor>,
    signed: &[AuditHead],
    each: &mut dyn FnMut(AuditEntry),
) -> Result<AuditHead, Failure> {
    let name = path.display();
    let file = File::open(path).map_err(|e| Failure::usage(format!("{name}: {e}")))?;
    verify_lines(BufReader::new(file), anchor, signed, each)
        .map_err(|e| Failure::failed(format!("{name}: {e}")))
}

fn verify_lines(
    mut lines: impl BufRead,
    anchor: Option<&Anchor>,
    signed: &[AuditHead],
    each: &mut dyn FnMut(AuditEntry),
) -> Result<AuditHead, String> {
    let mut unmatched: BTreeSet<AuditHead> = signed.iter().copied().collect();
    unmatched.remove(&FIRST);
    let mut head = FIRST;
    let mut line = Vec::new();
    for number in 1_u64.. {
        line.clear();
        let mut next = lines.by_ref().take(LINE_BYTES_MAX);
        let read = next.read_until(b'\n', &mut line);
        if read.map_err(|e| format!("line {number}: {e}"))? == 0 {
            break;
        }
        let text = line.strip_suffix(b"\n").unwrap_or(&line);
        let entry: AuditEntry = serde_json::from_slice(text)
            .map_err(|e| format!("line {number} is not an audit entry: {e}"))?;
        head = follow(head, std::slice::from_ref(&entry), anchor)
            .map_err(|e| format!("line {number}: {e}"))?;
        unmatched.remove(&head);
        if serde_json::to_vec(&entry).ok().as_deref() != Some(text) {
            return Err(format!(
                "line {number} differs from the exported form of audit entry {}, so it was \
                 altered",
                entry.seq
            ));
        }
        each(entry);
    }
    match unmatched.first() {
        None => reaches(head, anchor),
        Some((seq, _)) if *seq > head.0 => Err(format!(
            "the log ends at entry {}, but a checkpoint has signed entry {seq}. Either its end is \
             missing, or it was exported before the checkpoint was made",
            head.0
        )),
        Some((seq, _)) => Err(format!(
            "entry {seq} does not have the hash that a checkpoint has signed: the log was \
             rewritten at or before that entry"
        )),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tollgate_core::base::ids::Revision;
    use tollgate_core::base::time::LedgerTime;
    use tollgate_core::model::account::Name;
    use tollgate_core::protocol::audit::Action;

    fn chain(length: u64) -> Vec<AuditEntry> {
        let mut previous = [0; 32];
        let entry = |seq| {
            let mut entry = AuditEntry {
                seq,
                time: LedgerTime(seq),
                principal: Name::new("ops").unwrap(),
                action: Action::Create,
                resource: "customer/acme".into(),
                reason: "a test".into(),
                before: None,
                after: Some("{}".into()),
                revision: Revision::default(),
                previous,
                hash: [0; 32],
            };
            entry.hash = entry.computed_hash();
            previous = entry.hash;
            entry
        };
        (1..=length).map(entry).collect()
    }

    #[test]
    fn a_log_that_was_changed_and_shortened_disagrees_with_a_longer_one() {
        let entries = chain(5);
        let check = |head| agree(&entries, std::iter::once(("another", head)));
        assert_eq!(check(entries[2].head()), Ok(()));
        let words = check((3, [9; 32])).unwrap_err();
        assert!(words.starts_with("entry 3 has the hash"), "{words}");
    }

    #[test]
    fn pages_follow_each_other_and_an_anchor_holds() {
        let entries = chain(5);
        let head = follow((0, [0; 32]), &entries[..3], None).unwrap();
        let head = follow(head, &entries[3..], None).unwrap();
        assert_eq!(head, entries[4].head());
        let anchor: Anchor = format!("2:{}", hex::encode(&entries[1].hash))
            .parse()
            .unwrap();
        assert!(follow((0, [0; 32]), &entries, Some(&anchor)).is_ok());

        let mut forged = entries.clone();
        forged[3].reason = "another".into();
        let e = follow((0, [0; 32]), &forged, None).unwrap_err();
        assert!(e.contains("entry 4 does not hash"), "{e}");
        // A completely rewritten log is a valid chain, but it does not match the anchor.
        let anchor: Anchor = format!("2:{}", hex::encode(&entries[2].hash))
            .parse()
            .unwrap();
        let e = follow((0, [0; 32]), &entries, Some(&anchor)).unwrap_err();
        assert!(e.contains("was replaced"), "{e}");
        // Entries travel as JSON.
        let there = serde_json::to_value(&entries).unwrap();
        assert_eq!(
            serde_json::from_value::<Vec<AuditEntry>>(there).unwrap(),
            entries
        );
    }

    #[test]
    fn every_alteration_of_a_file_is_named_by_its_line() {
        let lines: Vec<String> = chain(5)
            .iter()
            .map(|entry| serde_json::to_string(entry).unwrap())
            .collect();
        let verify = |lines: &[String], anchor: Option<&Anchor>| {
            verify_lines((lines.join("\n") + "\n").as_bytes(), anchor, &[], &mut drop)
        };
        let head = chain(5)[4].head();
        assert_eq!(verify(&lines, None), Ok(head));
        let anchor: Anchor = anchor_of(head).parse().unwrap();
        assert_eq!(verify(&lines, Some(&anchor)), Ok(head));

        let altered = |alter: fn(&mut Vec<String>)| {
            let mut lines = lines.clone();
            alter(&mut lines);
            verify(&lines, None).unwrap_err()
        };
        let swapped = altered(|lines| lines.swap(1, 2));
        assert!(
            swapped.starts_with("line 2: found audit entry 3 where entry 2"),
            "{swapped}"
        );
        let removed = altered(|lines| drop(lines.remove(0)));
        assert!(
            removed.starts_with("line 1: found audit entry 2 where entry 1"),
            "{removed}"
        );
        let changed = altered(|lines| lines[3] = lines[3].replace("a test", "a jest"));
        assert!(
            changed.starts_with("line 4: audit entry 4 does not hash"),
            "{changed}"
        );
        let added = altered(|lines| lines[2] = lines[2].replacen('{', "{\"by\":\"me\",", 1));
        assert!(
            added.starts_with("line 3 differs from the exported form"),
            "{added}"
        );
        let cut = altered(|lines| lines[4].truncate(40));
        assert!(cut.starts_with("line 5 is not an audit entry"), "{cut}");
        // Only an anchor reveals that the end of the log was cut off.
        assert!(verify(&lines[..4], None).is_ok());
        let short = verify(&lines[..4], Some(&anchor)).unwrap_err();
        assert!(short.contains("its end is missing"), "{short}");
    }

    #[test]
    fn an_anchor_is_a_number_and_a_hash() {
        for bad in ["", "7", "7:ab", "0:00", "x:y"] {
            assert!(bad.parse::<Anchor>().is_err(), "{bad}");
        }
    }
}
