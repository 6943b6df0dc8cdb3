//! [`HostAddresses`]: finds the IP addresses of a peer's name, and dials them until one answers.
//!
//! A dial does not wait for DNS if it knows an address. It starts with the one that worked last
//! time, while a lookup runs in the background. A slow lookup is never canceled, so its answer
//! serves a later dial. Addresses are tried in parallel with a head start for each, as in RFC 8305.

use super::{DialError, HANDSHAKE_DEADLINE};
use std::collections::VecDeque;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;
use std::{fmt, io};
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep_until};

/// How long an address is tried alone before the next one is tried as well.
const HEAD_START: Duration = Duration::from_millis(250);
/// The most addresses of one name that are used.
const ADDRESSES_MAX: usize = 32;

/// A running lookup of `host:port`.
pub(super) type HostLookup = Pin<Box<dyn Future<Output = io::Result<Vec<SocketAddr>>> + Send>>;

/// Starts a lookup with the operating system's resolver.
pub(super) fn system_lookup(name: String) -> HostLookup {
    Box::pin(async move { Ok(tokio::net::lookup_host(name).await?.collect()) })
}

/// What is known about the addresses of one `host:port`.
pub(super) struct HostAddresses {
    name: String,
    resolver: Box<dyn Fn(String) -> HostLookup + Send + Sync>,
    known: Arc<watch::Sender<KnownAddresses>>,
}

#[derive(Clone, Debug, Default)]
struct KnownAddresses {
    /// The address of the last connection, unless a later lookup no longer lists it.
    last_good: Option<SocketAddr>,
    /// The answer of the last successful lookup.
    found: Vec<SocketAddr>,
    /// Why the last lookup failed, if it did.
    error: Option<String>,
    is_looking: bool,
}

impl KnownAddresses {
    /// The addresses that are not in `tried`, in the order in which to dial them.
    fn untried(&self, tried: &[SocketAddr]) -> VecDeque<SocketAddr> {
        let others = self.found.iter().filter(|at| Some(**at) != self.last_good);
        let all = self.last_good.iter().chain(others);
        all.filter(|at| !tried.contains(at)).copied().collect()
    }

    fn handle_answer(&mut self, answer: io::Result<Vec<SocketAddr>>) {
        self.is_looking = false;
        self.error = match answer {
            Ok(found) if found.is_empty() => Some("the DNS lookup returned no addresses".into()),
            Ok(found) => {
                self.last_good = self.last_good.filter(|at| found.contains(at));
                self.found = alternate_families(found);
                None
            }
            Err(error) => Some(error.to_string()),
        };
    }
}

impl HostAddresses {
    pub(super) fn new(
        name: String,
        resolver: impl Fn(String) -> HostLookup + Send + Sync + 'static,
    ) -> Self {
        Self {
            name,
            resolver: Box::new(resolver),
            known: Arc::default(),
        }
    }

    /// Calls `dial` for one address after the other, and returns the first success. The attempts
    /// that are still running are then canceled.
    pub(super) async fn connect<T, F>(&self, dial: impl Fn(SocketAddr) -> F) -> Result<T, DialError>
    where
        T: Send + 'static,
        F: Future<Output = Result<T, DialError>> + Send + 'static,
    {
        if let Ok(address) = self.name.parse() {
            return dial(address).await;
        }
        self.start_lookup();
        let mut updates = self.known.subscribe();
        let mut next_at = Instant::now();
        let lookup_deadline = next_at + HANDSHAKE_DEADLINE;
        let (mut tried, mut attempts, mut failure) = (Vec::new(), JoinSet::new(), None);
        loop {
            let known = updates.borrow_and_update().clone();
            let next = known.untried(&tried).pop_front();
            let awaits_lookup = known.is_looking && Instant::now() < lookup_deadline;
            if next.is_none() && attempts.is_empty() && !awaits_lookup {
                let reason = known.error.as_deref();
                let reason = reason.unwrap_or("the DNS lookup has not finished yet");
                return Err(failure.unwrap_or_else(|| self.unresolved(reason)));
            }
            tokio::select! {
                biased;
                Some(Ok((address, result))) = attempts.join_next() => match result {
                    Ok(connection) => {
                        self.known.send_modify(|known| known.last_good = Some(address));
                        return Ok(connection);
                    }
                    Err(error) => {
                        // A peer that answered says more than an address without a peer.
                        if failure.as_ref().is_none_or(is_unreachable) {
                            failure = Some(error);
                        }
                        next_at = Instant::now();
                    }
                },
                _ = updates.changed(), if known.is_looking => {}
                () = sleep_until(next_at), if next.is_some() => {
                    if let Some(address) = next {
                        let attempt = dial(address);
                        attempts.spawn(async move { (address, attempt.await) });
                        tried.push(address);
                        next_at = Instant::now() + HEAD_START;
                    }
                }
                () = sleep_until(lookup_deadline), if awaits_lookup => {}
                // An attempt panicked or was canceled with the runtime.
                else => {}
            }
        }
    }

    /// Starts a lookup unless one is still running, so that a dead resolver blocks only one thread.
    fn start_lookup(&self) {
        let is_idle = |known: &mut KnownAddresses| !std::mem::replace(&mut known.is_looking, true);
        if self.known.send_if_modified(is_idle) {
            let (lookup, known) = ((self.resolver)(self.name.clone()), self.known.clone());
            tokio::spawn(async move {
                let answer = lookup.await;
                known.send_modify(|known| known.handle_answer(answer));
            });
        }
    }

    pub(super) fn unresolved(&self, reason: &str) -> DialError {
        DialError::Resolve {
            address: self.name.clone(),
            reason: reason.to_owned(),
        }
    }
}

impl fmt::Debug for HostAddresses {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.name)
    }
}

fn is_unreachable(error: &DialError) -> bool {
    matches!(error, DialError::Deadline { .. } | DialError::Local { .. })
}

/// Alternates between IPv6 and IPv4, starting with the family that the resolver put first.
fn alternate_families(found: Vec<SocketAddr>) -> Vec<SocketAddr> {
    let prefers_v6 = found.first().is_some_and(SocketAddr::is_ipv6);
    let (mut turn, mut other): (VecDeque<_>, VecDeque<_>) =
        found.into_iter().partition(|at| at.is_ipv6() == prefers_v6);
    let alternating = std::iter::from_fn(|| {
        let next = turn.pop_front().or_else(|| other.pop_front());
        std::mem::swap(&mut turn, &mut other);
        next
    });
    alternating.take(ADDRESSES_MAX).collect()
}

#[cfg(test)]
mod tests {
    //! The resolver and the dials are both simulated, in paused time, so nothing is sent.

    use super::*;
    use std::sync::atomic::{AtomicUsize, Ordering};
    use tokio::time::sleep;

    const V6: &str = "[::1]:1";
    const OTHER_V6: &str = "[::1]:2";
    const V4: &str = "127.0.0.1:1";
    const OTHER_V4: &str = "127.0.0.1:2";

    /// A name whose lookups take the given ms and give the given answers, one after the other. An
    /// empty answer stands for an error. Also returns the number of lookups so far.
    fn name(lookups: &[(u64, &[&str])]) -> (HostAddresses, Arc<AtomicUsize>) {
        let parse = |all: &[&str]| all.iter().map(|at| at.parse().unwrap()).collect();
        let lookups: Vec<(u64, Vec<SocketAddr>)> =
            lookups.iter().map(|(ms, all)| (*ms, parse(all))).collect();
        let count = Arc::new(AtomicUsize::new(0));
        let counted = count.clone();
        let resolver = move |_| -> HostLookup {
            let number = counted.fetch_add(1, Ordering::Relaxed);
            let (ms, found) = lookups[number.min(lookups.len() - 1)].clone();
            Box::pin(async move {
                sleep(Duration::from_millis(ms)).await;
                match found.is_empty() {
                    true => Err(io::Error::other("the resolver is down")),
                    false => Ok(found),
                }
            })
        };
        (
            HostAddresses::new("gate.test:1".to_owned(), resolver),
            count,
        )
    }

    /// Dials a peer that answers only at `listening`. Returns the ms that it took, or the error.
    async fn dial(addresses: &HostAddresses, listening: &str) -> Result<u128, String> {
        let (listening, began): (SocketAddr, _) = (listening.parse().unwrap(), Instant::now());
        let dial = |address| async move {
            if address != listening {
                sleep(HANDSHAKE_DEADLINE).await;
                return Err(DialError::Deadline { address });
            }
            Ok(())
        };
        let result = addresses.connect(dial).await;
        result
            .map(|()| began.elapsed().as_millis())
            .map_err(|error| error.to_string())
    }

    #[tokio::test(start_paused = true)]
    async fn a_lookup_that_outlasts_a_dial_serves_a_later_one() {
        let (addresses, lookups) = name(&[(5000, &[V4])]);
        for _ in 0..2 {
            let error = dial(&addresses, V4).await.unwrap_err();
            assert!(error.ends_with("has not finished yet"), "{error}");
        }
        assert_eq!(dial(&addresses, V4).await, Ok(1000));
        assert_eq!(lookups.load(Ordering::Relaxed), 1);
        assert_eq!(dial(&addresses, V4).await, Ok(0), "it does not wait again");
    }

    #[tokio::test(start_paused = true)]
    async fn a_dead_address_family_costs_one_head_start_once() {
        let (addresses, _) = name(&[(0, &[V6, OTHER_V6, V4])]);
        assert_eq!(dial(&addresses, V4).await, Ok(250));
        assert_eq!(dial(&addresses, V4).await, Ok(0));
    }

    #[tokio::test(start_paused = true)]
    async fn known_addresses_are_used_while_the_resolver_is_down() {
        let (addresses, _) = name(&[(10, &[]), (10, &[V4]), (10, &[])]);
        let error = dial(&addresses, V4).await.unwrap_err();
        assert_eq!(error, "cannot resolve `gate.test:1`: the resolver is down");
        assert_eq!(dial(&addresses, V4).await, Ok(10));
        for _ in 0..2 {
            assert_eq!(dial(&addresses, V4).await, Ok(0));
            sleep(Duration::from_secs(1)).await;
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_name_that_moves_is_followed_within_one_dial() {
        let (addresses, _) = name(&[(10, &[V4]), (10, &[OTHER_V4])]);
        assert_eq!(dial(&addresses, V4).await, Ok(10));
        assert_eq!(dial(&addresses, OTHER_V4).await, Ok(250));
        let error = dial(&addresses, V4).await.unwrap_err();
        assert!(error.starts_with(OTHER_V4), "the old one is gone: {error}");
    }

    #[tokio::test(start_paused = true)]
    async fn a_refusal_is_reported_rather_than_the_silence_of_another_address() {
        let (addresses, _) = name(&[(0, &[V6, V4])]);
        let dial = |address: SocketAddr| async move {
            if address.is_ipv6() {
                sleep(HANDSHAKE_DEADLINE).await;
                return Err::<(), _>(DialError::Deadline { address });
            }
            Err(DialError::Untrusted {
                address,
                expected: "node 1".to_owned(),
                reason: "expired".to_owned(),
            })
        };
        let error = addresses.connect(dial).await.unwrap_err();
        assert!(matches!(error, DialError::Untrusted { .. }), "{error}");
    }
}
