//! The open connections of a listener, and which of them give way when it is full.
//!
//! A fixed limit for each address would refuse the clients behind a NAT or a load balancer while there is
//! room. A full listener closes idle connections of the addresses that have the most instead.

use std::collections::HashMap;
use std::net::{IpAddr, Ipv6Addr};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::time::Duration;
use tokio::task::AbortHandle;
use tokio::time::Instant;

/// A new connection has this long to begin a request before it may have to give way.
const GRACE: Duration = Duration::from_secs(2);
/// One whose last request has ended has this long to send the answer.
const ANSWER_GRACE: Duration = Duration::from_millis(250);

/// Tells whether one connection is in use.
#[derive(Clone)]
pub struct Presence(Arc<Mutex<Use>>);

struct Use {
    running: usize,
    /// Until then it does not give way even if it is idle.
    kept_until: Instant,
}

fn lock(state: &Mutex<Use>) -> MutexGuard<'_, Use> {
    state.lock().unwrap_or_else(PoisonError::into_inner)
}

impl Default for Presence {
    fn default() -> Self {
        Self(Arc::new(Mutex::new(Use {
            running: 0,
            kept_until: Instant::now() + GRACE,
        })))
    }
}

/// Keeps a connection from being closed to make room, until it is dropped.
pub struct Busy(Presence);

impl Presence {
    /// Marks the connection as busy.
    #[must_use]
    pub fn busy(&self) -> Busy {
        lock(&self.0).running += 1;
        Busy(self.clone())
    }
}

impl Drop for Busy {
    fn drop(&mut self) {
        let mut state = lock(&self.0.0);
        state.running -= 1;
        state.kept_until = Instant::now() + ANSWER_GRACE;
    }
}

struct Occupant {
    network: IpAddr,
    state: Weak<Mutex<Use>>,
    task: AbortHandle,
}

/// Connections in the order of their arrival. Those that have closed are dropped from time to time.
#[derive(Default)]
pub(crate) struct Occupants {
    all: Vec<Occupant>,
    sweep_at: usize,
}

impl Occupants {
    pub(crate) fn add(&mut self, peer: IpAddr, presence: &Presence, task: AbortHandle) {
        if self.all.len() >= self.sweep_at {
            self.sweep_at = 2 * self.count() + 64;
        }
        self.all.push(Occupant {
            network: match peer.to_canonical() {
                IpAddr::V6(address) => Ipv6Addr::from_bits(address.to_bits() >> 64 << 64).into(),
                address => address,
            },
            state: Arc::downgrade(&presence.0),
            task,
        });
    }

    /// The number of connections that are still open.
    pub(crate) fn count(&mut self) -> usize {
        self.all.retain(|it| it.state.strong_count() > 0);
        self.all.len()
    }

    /// The same without those that have left HTTP, such as WebSockets. Their task has ended.
    pub(crate) fn count_without_upgraded(&self) -> usize {
        self.all.iter().filter(|it| !it.task.is_finished()).count()
    }

    pub(crate) fn close_all(&self) {
        self.all.iter().for_each(|it| it.task.abort());
    }

    /// Closes up to `most` idle connections, the oldest first. Returns how many that were, and the address
    /// with the most connections.
    pub(crate) fn make_room(&mut self, most: usize) -> Option<(usize, IpAddr)> {
        self.count();
        let mut counts = HashMap::<IpAddr, usize>::new();
        for occupant in &self.all {
            *counts.entry(occupant.network).or_default() += 1;
        }
        let idle = self.all.iter().filter_map(|it| {
            let state = it.state.upgrade()?;
            let Use {
                running,
                kept_until,
            } = *lock(&state);
            (running == 0).then_some((it, kept_until))
        });
        let (idle, now) = (Vec::from_iter(idle), Instant::now());
        let (highest, largest) = idle
            .iter()
            .map(|(it, _)| (counts[&it.network], it.network))
            .max()?;
        let giving_way = idle
            .iter()
            .filter(|(it, kept_until)| 2 * counts[&it.network] > highest && now >= *kept_until);
        let closed = giving_way.take(most).map(|(it, _)| it.task.abort()).count();
        (closed > 0).then_some((closed, largest))
    }
}
