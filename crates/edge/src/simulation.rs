//! [`SimulatedEdge`]: a second shell around the driver, which the simulator runs in virtual time.
//!
//! Checks, the driver and the journal's format are those of a real edge. The simulator provides the
//! time, the connections and the disk, and polls the futures of checks itself.

pub use crate::driver::{Arrival, LinkEvent, LinkOutput};

use crate::api::config::EdgeConfig;
use crate::api::status::Left;
use crate::base::clock::simulated::{self, SimulatedTime};
use crate::cache::PrincipalCache;
use crate::driver::journal::{Journal, JournalDisk, JournalError, WriteStep};
use crate::driver::{Driver, DriverReply, DriverRequest, Output};
use crate::principal::credential::HashKeys;
use crate::shell::{Inbox, Mailbox, time};
use crate::{Decision, Edge, Request};
use std::io::{self, Read};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::task::{Context, Poll, Waker};
use tollgate_core::base::ids::{AskNo, SessionId, Units};
use tollgate_core::base::time::Mono;
use tollgate_core::model::account::AccountId;
use tollgate_core::model::share::Share;
use tollgate_core::quota::lessee::LesseeCell as _;

/// A journal's bytes in memory.
struct MemoryDisk(Vec<u8>);

impl JournalDisk for MemoryDisk {
    fn path(&self) -> &Path {
        Path::new("simulated")
    }

    fn read(&self) -> io::Result<(impl Read, u64)> {
        Ok((&self.0[..], self.0.len() as u64))
    }

    fn append(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.0.extend(bytes);
        Ok(())
    }

    fn truncate(&mut self, size_bytes: u64) -> io::Result<()> {
        self.0.truncate(size_bytes.try_into().unwrap_or(usize::MAX));
        Ok(())
    }

    fn replace(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.0 = bytes.to_vec();
        Ok(())
    }

    fn move_aside(&mut self, _: SessionId) -> io::Result<PathBuf> {
        Ok("nowhere".into())
    }
}

/// What a simulated edge does.
#[derive(Debug)]
pub enum EdgeAction {
    /// It wants something done with a connection.
    Link(LinkOutput),
    /// It has begun to write to its journal. Call [`SimulatedEdge::finish_write`] later.
    Write {
        /// True if the write contains a report.
        has_report: bool,
    },
    /// It has just woken the check for which an issuer granted this ask.
    Granted(AskNo),
    /// A check has returned such a grant.
    Unused(AskNo),
    /// It has published its status, as it does after every pass over its cells.
    Published,
    /// Its graceful shutdown has ended.
    Stopped(Left),
}

/// The cell of a quota.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct HeldUnits {
    /// The units that a check could take.
    pub free: Units,
    /// Those, and the units that reservations hold.
    pub held: Units,
    /// The units that checks have used since the cell was opened.
    pub used: Units,
}

/// A share that checks may use now.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ShareReading {
    /// Its size.
    pub share: Share,
    /// A number for the contact with the issuer that keeps it valid.
    pub contact: usize,
}

/// One process of an edge.
pub struct SimulatedEdge {
    edge: Edge,
    driver: Driver,
    inbox: Inbox,
    time: SimulatedTime,
    journal: Option<Journal<MemoryDisk>>,
    /// The write that is under way.
    writing: Vec<WriteStep>,
}

impl SimulatedEdge {
    /// Starts an edge. `disk` has the bytes of its journal, if it keeps one.
    ///
    /// # Errors
    /// Fails if the journal cannot be read.
    pub fn start(
        config: &EdgeConfig,
        disk: Option<Vec<u8>>,
        seed: u64,
    ) -> Result<Self, JournalError> {
        let load = |bytes| Journal::load(MemoryDisk(bytes), &config.cluster, &config.cluster);
        let journal = disk.map(load).transpose()?;
        let max_stale_ms = u64::try_from(config.max_stale.as_millis()).unwrap_or(u64::MAX);
        let cache = Arc::new(PrincipalCache::new(HashKeys::new((seed, 0)), max_stale_ms));
        let kept = journal.as_ref().map(|journal| journal.kept().clone());
        let driver = Driver::new(&config.clone().into(), cache.clone(), kept, seed);
        let (mailbox, inbox) = Mailbox::new(driver.status(Mono(0)));
        Ok(Self {
            edge: Edge::new(cache, mailbox, config.cold_deadline),
            driver,
            inbox,
            time: SimulatedTime {
                nanos: 0,
                of_checks: Mono(0),
            },
            journal,
            writing: Vec::new(),
        })
    }

    /// Sets the edge's monotonic clock. Checks read the time `of_checks`, which may be earlier.
    pub fn set_time(&mut self, nanos: u64, of_checks: Mono) {
        self.time = SimulatedTime { nanos, of_checks };
    }

    fn now(&self) -> Mono {
        Mono(self.time.nanos / 1_000_000)
    }

    /// Uses the edge's handle, or drops something that it has returned, at the edge's time.
    pub fn with<R>(&self, with: impl FnOnce(&Edge) -> R) -> R {
        simulated::at(self.time, || with(&self.edge))
    }

    /// Polls a future that uses the edge's handle. If that has no result yet, this returns the time
    /// at which it must be polled again even if nothing wakes it.
    ///
    /// # Errors
    /// The error is that time.
    pub fn poll<F: Future + Unpin>(
        &self,
        future: &mut F,
        waker: &Waker,
    ) -> Result<F::Output, Mono> {
        let polled = self.with(|_| std::pin::pin!(future).poll(&mut Context::from_waker(waker)));
        let deadline_ms = time::simulated::take_deadline()
            .as_nanos()
            .div_ceil(1_000_000);
        match polled {
            Poll::Ready(result) => Ok(result),
            Poll::Pending => Err(Mono(deadline_ms.try_into().unwrap_or(u64::MAX))),
        }
    }

    /// Passes an event on a connection to the driver.
    pub fn handle_event(&mut self, event: LinkEvent) {
        let now = self.now();
        simulated::at(self.time, || self.driver.handle_event(now, event));
    }

    /// Lets the driver do its periodic work, if that is due.
    pub fn handle_timeout(&mut self) {
        let now = self.now();
        simulated::at(self.time, || self.driver.handle_timeout(now));
    }

    /// When [`SimulatedEdge::handle_timeout`] is due.
    #[must_use]
    pub fn poll_timeout(&self) -> Mono {
        self.driver.poll_timeout()
    }

    /// Passes the requests of checks to the driver, and returns the next thing that the edge does.
    pub fn poll_action(&mut self) -> Option<EdgeAction> {
        let now = self.now();
        simulated::at(self.time, || {
            while let Ok(request) = self.inbox.requests.try_recv() {
                let unused = match request {
                    DriverRequest::Unused { ask, .. } => Some(EdgeAction::Unused(ask)),
                    _ => None,
                };
                self.driver.handle_request(now, request);
                if unused.is_some() {
                    return unused;
                }
            }
            loop {
                return Some(match self.driver.poll_output(now)? {
                    Output::Link(output) => EdgeAction::Link(output),
                    Output::Reply(wake, reply) => match (wake.send(reply), reply) {
                        (Ok(()), DriverReply::Granted(ask)) => EdgeAction::Granted(ask),
                        _ => continue,
                    },
                    Output::Deliver(deliver) => {
                        deliver();
                        continue;
                    }
                    Output::Write(steps) => {
                        let has_report = steps.iter().any(|step| step.report().is_some());
                        self.writing = steps;
                        EdgeAction::Write { has_report }
                    }
                    Output::Status(status) => {
                        self.inbox.status.send_replace(*status);
                        EdgeAction::Published
                    }
                    Output::Stopped(done, left) => {
                        let _ = done.send(left.clone());
                        EdgeAction::Stopped(left)
                    }
                });
            }
        })
    }

    /// Completes the write that is under way.
    pub fn finish_write(&mut self) {
        if let Some(journal) = &mut self.journal {
            let written = journal.write(std::mem::take(&mut self.writing));
            self.driver.handle_written(written);
        }
    }

    /// Ends the process, and returns the bytes of its journal. Of a write that is under way,
    /// `per_mille` reaches the disk.
    #[must_use]
    pub fn crash(mut self, per_mille: usize) -> Option<Vec<u8>> {
        let before = self.journal.as_ref()?.disk().0.clone();
        self.finish_write();
        let after = &self.journal.as_ref()?.disk().0;
        Some(match after.strip_prefix(&before[..]) {
            Some(added) => after[..before.len() + added.len() * per_mille / 1000].to_vec(),
            None if per_mille < 500 => before,
            None => after.clone(),
        })
    }

    /// True if the ledger has acknowledged all usage that the driver has collected.
    #[must_use]
    pub fn is_settled(&self) -> bool {
        self.driver.is_settled()
    }

    /// The cells of all quotas.
    pub fn quotas(&self) -> impl Iterator<Item = (&AccountId, HeldUnits)> {
        self.driver.cells().0.cells().map(|(account, cell)| {
            let (free, held, used) = (cell.free(), cell.held(), cell.used());
            (account, HeldUnits { free, held, used })
        })
    }

    /// The longest round trip that the edge has believed in.
    #[must_use]
    pub fn longest_round_trip_ms(&self) -> u64 {
        self.driver.cells().1.counts().longest_round_trip_ms
    }

    /// The shares that are valid now.
    pub fn shares(&self) -> impl Iterator<Item = (&AccountId, ShareReading)> {
        self.driver.cells().1.cells().filter_map(|(account, cell)| {
            let (share, contact) = simulated::at(self.time, || cell.valid_share())?;
            Some((account, ShareReading { share, contact }))
        })
    }

    /// Finds a request's caller in the cache, without charging anything or asking the driver.
    #[must_use]
    pub fn identify(&self, request: &Request<'_>) -> Decision {
        self.with(|edge| edge.identify(request, None))
    }
}

/// The account of each limit in the plan of a decision's caller.
pub fn accounts(decision: &Decision) -> impl Iterator<Item = &AccountId> {
    decision.accounts()
}
