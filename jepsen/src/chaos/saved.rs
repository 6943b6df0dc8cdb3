//! Saves the evidence and the requests of a run, and reads them again for `chaos check`.

use super::evidence::{Evidence, Outcome, Request};
use std::fs::File;
use std::io::{self, BufRead, BufReader, BufWriter, Write};
use std::path::Path;

const HEADER: &str = "sent_us\tanswered_us\tedge\tkey\trequests\tpages\ttokens\toverage\toutcome";

/// Writes `evidence.json` and `requests.tsv`.
///
/// # Errors
/// Fails if a file cannot be written.
pub fn write(dir: &Path, evidence: &Evidence, requests: &[Request]) -> io::Result<()> {
    std::fs::write(dir.join("evidence.json"), serde_json::to_vec(evidence)?)?;
    let mut file = BufWriter::new(File::create(dir.join("requests.tsv"))?);
    writeln!(file, "{HEADER}")?;
    for it in requests {
        write!(file, "{}\t{}\t{}\t", it.sent_us, it.answered_us, it.edge)?;
        let ([requests, pages, tokens], word) = (it.cost, it.outcome.word());
        let (key, overage) = (it.key, it.is_overage);
        writeln!(
            file,
            "{key}\t{requests}\t{pages}\t{tokens}\t{overage}\t{word}"
        )?;
    }
    file.flush()
}

/// Reads what [`write()`] wrote.
///
/// # Errors
/// Fails if a file cannot be read, and names a line that is not a request of this run.
pub fn read(dir: &Path) -> io::Result<(Evidence, Vec<Request>)> {
    let evidence: Evidence = serde_json::from_slice(&std::fs::read(dir.join("evidence.json"))?)?;
    let lines = BufReader::new(File::open(dir.join("requests.tsv"))?).lines();
    let mut requests = Vec::new();
    for (line, number) in lines.zip(1..).skip(1) {
        let line = line?;
        let request = parse(&line).filter(|request| request.key < evidence.catalog.keys.len());
        requests.push(request.ok_or_else(|| {
            io::Error::other(format!(
                "line {number} of requests.tsv is `{line}`, expected `{HEADER}`"
            ))
        })?);
    }
    Ok((evidence, requests))
}

fn parse(line: &str) -> Option<Request> {
    let fields: Vec<&str> = line.split('\t').collect();
    let [sent, answered, edge, key, a, b, c, overage, word] = fields[..] else {
        return None;
    };
    let outcomes = [
        Outcome::Ok,
        Outcome::Unsent,
        Outcome::Unknown,
        Outcome::refused(word),
    ];
    Some(Request {
        sent_us: sent.parse().ok()?,
        answered_us: answered.parse().ok()?,
        edge: edge.parse().ok()?,
        key: key.parse().ok()?,
        cost: [a.parse().ok()?, b.parse().ok()?, c.parse().ok()?],
        is_overage: overage.parse().ok()?,
        outcome: outcomes.into_iter().find(|it| it.word() == word)?,
    })
}
