//! The open connections of a listener, and which of them give way when it is full.
//!
//! A fixed limit for each address would refuse the clients behind a NAT or a load balancer while there is
//! room. A full listener closes idle connections of the addresses that have the most instead.

use std::collections::HashMap;
use std::net::{IpAddr, Ipv6Addr};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;
use tokio::task::AbortHandle;
use tokio::time::Instant;

/// A new connection has this long to begin a request before it may have to give way.
const GRACE: Duration = Duration::from_secs(2);

/// Counts the running requests of one connection.
#[derive(Clone, Default)]
pub struct Presence(Arc<AtomicUsize>);

/// Keeps a connection from being closed to make room, until it is dropped.
pub struct Busy(Presence);

impl Presence {
    /// Marks the connection as busy.
    #[must_use]
    pub fn busy(&self) -> Busy {
        self.0.fetch_add(1, Ordering::Relaxed);
        Busy(self.clone())
    }
}

impl Drop for Busy {
    fn drop(&mut self) {
        self.0.0.fetch_sub(1, Ordering::Relaxed);
    }
}

struct Occupant {
    network: IpAddr,
    since: Instant,
    running: Weak<AtomicUsize>,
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
            since: Instant::now(),
            running: Arc::downgrade(&presence.0),
            task,
        });
    }

    /// The number of connections that are still open.
    pub(crate) fn count(&mut self) -> usize {
        self.all.retain(|it| it.running.strong_count() > 0);
        self.all.len()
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
        let is_idle = |it: &&Occupant| {
            it.running
                .upgrade()
                .is_some_and(|it| it.load(Ordering::Relaxed) == 0)
        };
        let idle = || self.all.iter().filter(is_idle);
        let (highest, largest) = idle().map(|it| (counts[&it.network], it.network)).max()?;
        let gives_way =
            |it: &&Occupant| 2 * counts[&it.network] > highest && it.since.elapsed() >= GRACE;
        let closed = idle()
            .filter(gives_way)
            .take(most)
            .map(|it| it.task.abort())
            .count();
        (closed > 0).then_some((closed, largest))
    }
}
