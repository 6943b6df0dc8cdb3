//! Reads access logs in one pass, merges them in time order and feeds them to the backtest.

use crate::logs::interner::Subjects;
use crate::logs::parser::{AccessLog, ReadError};
use crate::logs::subject_field::By;
use std::cmp::Reverse;
use std::collections::BinaryHeap;
use std::collections::binary_heap::PeekMut;
use tollgate_core::backtest::{
    Backtest, Exchange, Late, Response, SUBJECTS_MAX, Second, SubjectNo,
};

/// The number of lines read between progress updates.
const LINES_PER_STEP: u64 = 1 << 16;

/// An open log, with counts of the lines that were skipped.
#[derive(Debug)]
pub(super) struct OpenLog {
    /// Its path.
    pub(super) name: String,
    pub(super) log: AccessLog<'static>,
    /// The number of requests that have no subject.
    pub(super) unnamed: u64,
    /// The number of requests that were too far out of order to be evaluated.
    pub(super) late: u64,
    /// The first late request: its line number, how late it was, and the position of the newest
    /// request before it. That newer request may be the one with the wrong time.
    pub(super) first_late: Option<(u64, Late, String)>,
    /// The error that ended the log early, if any.
    pub(super) failed: Option<ReadError>,
    /// The method, the path and the response of the request that was read last.
    last: (String, String, Response),
}

/// The logs have more distinct subjects than a backtest supports.
#[derive(Debug, thiserror::Error)]
#[error("the logs have more than {SUBJECTS_MAX} subjects. Choose another --by, or split the logs")]
pub(super) struct TooManySubjects;

impl OpenLog {
    pub(super) fn new(name: String, log: AccessLog<'static>) -> Self {
        Self {
            name,
            log,
            unnamed: 0,
            late: 0,
            first_late: None,
            failed: None,
            last: Default::default(),
        }
    }

    /// The next request; `None` at the log's end.
    fn next(
        &mut self,
        by: By,
        subjects: &mut Subjects,
        backtest: &mut Backtest,
    ) -> Result<Option<(Second, SubjectNo)>, TooManySubjects> {
        loop {
            let entry = match self.log.next_entry() {
                Ok(Some(entry)) => entry,
                Ok(None) => return Ok(None),
                Err(error) => {
                    self.failed = Some(error);
                    return Ok(None);
                }
            };
            let Some(name) = by.of_entry(&entry) else {
                self.unnamed += 1;
                continue;
            };
            // A path prefix starts with a slash, but a customer id does not.
            let customer = name.trim_start_matches('/');
            let subject = subjects.number(&name, || backtest.open(customer));
            let subject = subject.ok_or(TooManySubjects)?;
            let (method, path, response) = &mut self.last;
            entry.line.method.clone_into(method);
            entry.line.path.clone_into(path);
            response.status = Some(entry.line.status).filter(|status| *status != 0);
            response.request_bytes = entry.request_bytes;
            response.response_bytes = entry.response_bytes;
            response.duration_ms = entry
                .duration
                .and_then(|took| took.as_millis().try_into().ok());
            return Ok(Some((Second::of_ms(entry.line.time_ms), subject)));
        }
    }
}

/// Feeds every request of every log to `backtest`, always reading next from the log that is
/// furthest behind. `advance` is called periodically with the number of newly read lines.
pub(super) fn read(
    sources: &mut [OpenLog],
    by: By,
    backtest: &mut Backtest,
    mut advance: impl FnMut(u64),
) -> Result<Subjects, TooManySubjects> {
    let mut subjects = Subjects::default();
    let mut heads = BinaryHeap::with_capacity(sources.len());
    for (place, source) in sources.iter_mut().enumerate() {
        if let Some((at, subject)) = source.next(by, &mut subjects, backtest)? {
            heads.push(Reverse((at, place, subject)));
        }
    }
    let (mut read, mut newest) = (0, (Second(0), 0, 0));
    while let Some(mut head) = heads.peek_mut() {
        let Reverse((at, place, subject)) = *head;
        if at > newest.0 {
            newest = (at, place, sources[place].log.line_number());
        }
        let ((method, path, response), mut exchange) = (&sources[place].last, Exchange::default());
        (exchange.method, exchange.path, exchange.response) = (method, path, *response);
        if let Err(late) = backtest.exchange(at, subject, &exchange) {
            sources[place].late += 1;
            if sources[place].first_late.is_none() {
                let newest = format!("{}, line {}", sources[newest.1].name, newest.2);
                let line = sources[place].log.line_number();
                sources[place].first_late = Some((line, late, newest));
            }
        }
        match sources[place].next(by, &mut subjects, backtest)? {
            Some((at, subject)) => *head = Reverse((at, place, subject)),
            None => {
                PeekMut::pop(head);
            }
        }
        read += 1;
        if read == LINES_PER_STEP {
            advance(read);
            read = 0;
        }
    }
    advance(read);
    backtest.finish();
    Ok(subjects)
}
