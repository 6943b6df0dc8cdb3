//! [`Tickets`]: the requests that Envoy or a middleware has yet to settle.

use crate::guard::RunningRequest;
use std::collections::BTreeMap;
use std::hash::{BuildHasher, RandomState};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use tollgate_core::base::ids::SessionId;
use tollgate_edge::{RESERVATION_TTL_MAX, RESERVATIONS_MAX};

/// How long a ticket is kept. A long download or WebSocket outlives its reservation, and what it used
/// beyond that must still be counted.
const TICKET_TTL: Duration = Duration::from_secs(24 * 3600);
/// The most tickets that are kept. It leaves room for as many old ones as the edge can have reservations.
const TICKETS_MAX: usize = 2 * RESERVATIONS_MAX;

/// Running requests, each under a ticket that only its adapter is told.
///
/// A ticket is a serial number and a keyed hash of it. The key is random, so a ticket of another edge
/// or of an earlier run never settles a request of this one. The edge's session follows after an `@`,
/// so that another edge can pass the ticket on.
#[derive(Default)]
pub(super) struct Tickets {
    key: RandomState,
    table: Mutex<TicketTable>,
}

#[derive(Default)]
struct TicketTable {
    last: u64,
    /// The requests below this number have given up their permits.
    first_with_permits: u64,
    open: BTreeMap<u64, RunningRequest>,
}

impl Tickets {
    fn table(&self) -> MutexGuard<'_, TicketTable> {
        self.table.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn ticket(&self, number: u64) -> String {
        format!("{number}-{:016x}", self.key.hash_one(number))
    }

    /// Keeps a request and returns its ticket. If the table is full, the oldest request counts in full.
    pub(super) fn issue(&self, running: RunningRequest, home: Option<SessionId>) -> String {
        let mut table = self.table();
        if table.open.len() >= TICKETS_MAX {
            table.open.pop_first();
        }
        table.last += 1;
        let number = table.last;
        table.open.insert(number, running);
        format!("{}@{}", self.ticket(number), home.unwrap_or_default())
    }

    /// The session of the edge that issued a ticket.
    pub(super) fn home_of(ticket: &str) -> Option<SessionId> {
        ticket.split_once('@')?.1.parse().ok().map(SessionId)
    }

    /// Removes and returns the request of a ticket.
    pub(super) fn redeem(&self, ticket: &str) -> Option<RunningRequest> {
        let ticket = ticket.split_once('@')?.0;
        let number = ticket.split_once('-')?.0.parse().ok()?;
        let is_genuine = self.ticket(number) == ticket;
        is_genuine.then(|| self.table().open.remove(&number))?
    }

    /// Frees what old requests hold, because their adapter may have lost them. Their permits are released when
    /// their reservation expires, and their tickets much later.
    pub(super) fn expire(&self) {
        let table = &mut *self.table();
        for (number, running) in table.open.range_mut(table.first_with_permits..) {
            if running.age() < RESERVATION_TTL_MAX {
                break;
            }
            running.release_permits();
            table.first_with_permits = number + 1;
        }
        while let Some(oldest) = table.open.first_entry()
            && oldest.get().age() >= TICKET_TTL
        {
            oldest.remove();
        }
    }

    /// True if no request still holds a reservation.
    pub(super) fn is_settled(&self) -> bool {
        let table = self.table();
        table
            .open
            .range(table.first_with_permits..)
            .next()
            .is_none()
    }
}
