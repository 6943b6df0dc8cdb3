//! [`Rotation`]: follows the addresses of the upstream's name, and gives each its turn.

use arc_swap::ArcSwapOption;
use axum::BoxError;
use std::io;
use std::net::{SocketAddr, ToSocketAddrs};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;
use tokio::sync::Mutex;
use tokio::time::Instant;

/// How often the name is looked up while there are requests. The system's resolver tells no TTL.
const LOOKUP_INTERVAL: Duration = Duration::from_secs(5);
/// After this long without a lookup, a request waits for the next one.
const STALE: Duration = Duration::from_secs(30);
/// The most addresses that are used.
const ADDRESSES_MAX: usize = 256;
/// How many other addresses are tried if one does not answer. They share the time for connecting.
const FALLBACKS_MAX: usize = 3;

type LookUp = Box<dyn Fn() -> io::Result<Vec<SocketAddr>> + Send + Sync>;
/// Makes a server of the addresses to try in order. It is also told how many servers there are.
type Connect<S> = Box<dyn Fn(Vec<SocketAddr>, usize) -> Result<S, BoxError> + Send + Sync>;

pub(super) struct Rotation<S> {
    look_up: LookUp,
    connect: Connect<S>,
    current: ArcSwapOption<Answer<S>>,
    /// It is held during a lookup, and has the time and the error of the last one if that failed.
    looking: Arc<Mutex<Option<(Instant, String)>>>,
    turn: AtomicUsize,
}

struct Answer<S> {
    at: Instant,
    addresses: Vec<SocketAddr>,
    servers: Vec<Arc<S>>,
}

impl<S: Send + Sync + 'static> Rotation<S> {
    pub(super) fn of_host(
        host: &str,
        connect: impl Fn(Vec<SocketAddr>, usize) -> Result<S, BoxError> + Send + Sync + 'static,
    ) -> Arc<Self> {
        let host = host.trim_matches(['[', ']']).to_owned();
        Self::new(
            Box::new(move || Ok((&*host, 0).to_socket_addrs()?.collect())),
            Box::new(connect),
        )
    }

    fn new(look_up: LookUp, connect: Connect<S>) -> Arc<Self> {
        Arc::new(Self {
            look_up,
            connect,
            current: ArcSwapOption::empty(),
            looking: Arc::default(),
            turn: AtomicUsize::new(0),
        })
    }

    /// The server for the next request.
    pub(super) async fn next(self: &Arc<Self>) -> Result<Arc<S>, BoxError> {
        let age = self
            .current
            .load()
            .as_ref()
            .map_or(STALE, |it| it.at.elapsed());
        if age >= STALE {
            Box::pin(self.refresh()).await?;
        } else if age >= LOOKUP_INTERVAL && self.looking.try_lock().is_ok() {
            let rotation = self.clone();
            tokio::spawn(async move { rotation.refresh().await });
        }
        let current = self.current.load();
        let servers = &current.as_ref().ok_or("the name has no address")?.servers;
        Ok(servers[self.turn.fetch_add(1, Ordering::Relaxed) % servers.len()].clone())
    }

    /// Looks the name up, unless another task has just done so. The former addresses outlast a failure.
    async fn refresh(self: &Arc<Self>) -> Result<(), BoxError> {
        let asked_at = Instant::now();
        let mut failure = self.looking.clone().lock_owned().await;
        let former = self.current.load_full();
        match (&former, &*failure) {
            (Some(former), _) if former.at.elapsed() < LOOKUP_INTERVAL => return Ok(()),
            (None, Some((at, error))) if *at >= asked_at => return Err(error.as_str().into()),
            _ => {}
        }
        let rotation = self.clone();
        let found = tokio::task::spawn_blocking(move || (rotation.look_up)()).await?;
        let (addresses, servers) = match (self.servers_for(found, former.as_deref()), former) {
            (Ok(new), _) => new,
            (Err(error), Some(former)) => {
                tracing::warn!(%error, "cannot look the upstream's name up, so its former addresses are used");
                (former.addresses.clone(), former.servers.clone())
            }
            (Err(error), None) => {
                *failure = Some((Instant::now(), error.to_string()));
                return Err(error);
            }
        };
        self.current.store(Some(Arc::new(Answer {
            at: Instant::now(),
            addresses,
            servers,
        })));
        Ok(())
    }

    /// A connection may have gone to a fallback, so any change of the addresses replaces all servers.
    fn servers_for(
        &self,
        found: io::Result<Vec<SocketAddr>>,
        former: Option<&Answer<S>>,
    ) -> Result<(Vec<SocketAddr>, Vec<Arc<S>>), BoxError> {
        let mut addresses = found?;
        // A host has an address in each family, so only those of the preferred one take turns.
        let prefers_v6 = addresses
            .first()
            .ok_or("the name has no address")?
            .is_ipv6();
        addresses.sort_by_key(|it| (it.is_ipv6() != prefers_v6, *it));
        addresses.dedup();
        if let Some(former) = former.filter(|it| it.addresses == addresses) {
            return Ok((addresses, former.servers.clone()));
        }
        let (preferred, others) =
            addresses.split_at(addresses.partition_point(|it| it.is_ipv6() == prefers_v6));
        let count = preferred.len().min(ADDRESSES_MAX);
        let servers = (0..count).map(|first| {
            let in_order = preferred
                .iter()
                .cycle()
                .skip(first)
                .take(count.min(1 + FALLBACKS_MAX));
            let in_order = in_order
                .chain(others.iter().take(FALLBACKS_MAX))
                .copied()
                .collect();
            (self.connect)(in_order, count).map(Arc::new)
        });
        let servers = servers.collect::<Result<_, _>>()?;
        Ok((addresses, servers))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn requests_go_to_every_address_that_the_name_has_now() {
        let named = Arc::new(std::sync::Mutex::new(vec![2, 3]));
        let dns = named.clone();
        let look_up = move || {
            Ok(dns
                .lock()
                .unwrap()
                .iter()
                .map(|it| ([192, 0, 2, *it], 0).into())
                .collect())
        };
        let last_bytes = |all: Vec<SocketAddr>, _| {
            Ok(all
                .iter()
                .map(|it| it.ip().to_string()[8..].to_owned())
                .collect::<String>())
        };
        let rotation = Rotation::new(Box::new(look_up), Box::new(last_bytes));
        let after_a_while = async || {
            let mut turns = Vec::new();
            for _ in 0..14 {
                turns.push(rotation.next().await.unwrap().to_string());
                tokio::time::sleep(Duration::from_millis(500)).await;
            }
            turns.split_off(12)
        };
        assert_eq!(after_a_while().await, ["23", "32"]);
        *named.lock().unwrap() = vec![4];
        assert_eq!(after_a_while().await, ["4", "4"]);
        named.lock().unwrap().clear();
        assert_eq!(after_a_while().await, ["4", "4"]);
    }
}
