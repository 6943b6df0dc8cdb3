//! Maintains one connection to one peer. It dials on demand, one attempt at a time, with a backoff.
//!
//! The attempt runs in its own task and all callers wait for it. A caller with a short deadline,
//! such as a Raft call, therefore cannot cancel it for the others.

use super::addresses::{HostAddresses, system_lookup};
use super::{Connection, DialError, Endpoint, Protocol};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::Instant;
use tollgate_core::base::ids::NodeId;

/// Wait after the first failed dial; doubles with each further one.
pub const BACKOFF_FIRST: Duration = Duration::from_millis(50);
/// Longest wait between dials: how late a peer that came back is found.
pub const BACKOFF_MAX: Duration = Duration::from_secs(1);

/// A connection that ends sooner than this counts as a failed attempt. Otherwise a peer that admits
/// us and closes immediately, for example after a wrong `Hello`, would be dialed in a tight loop.
pub const LIVED_MIN: Duration = Duration::from_secs(1);

/// One connection to one node, made when asked for. Clones share the same state.
#[derive(Clone, Debug)]
pub struct Dialer {
    shared: Arc<DialerShared>,
}

#[derive(Debug)]
struct DialerShared {
    endpoint: Endpoint,
    node: NodeId,
    addresses: HostAddresses,
    protocol: Protocol,
    state: Mutex<DialState>,
}

type DialOutcome = Option<Result<Connection, DialError>>;

#[derive(Debug)]
enum DialState {
    Idle,
    Dialling {
        outcome: watch::Receiver<DialOutcome>,
        failures: u32,
    },
    Connected {
        connection: Connection,
        since: Instant,
        failures: u32,
    },
    Failed {
        failures: u32,
        until: Instant,
        last: DialError,
    },
}

enum Begun {
    AtOnce(Result<Connection, DialError>),
    Dialling(watch::Receiver<DialOutcome>),
}

impl Dialer {
    /// Will dial `node` at `address` (`host:port`). A name is looked up again at each dial, but
    /// the dial waits for that only if no known address answers.
    #[must_use]
    pub fn new(endpoint: Endpoint, node: NodeId, address: String, protocol: Protocol) -> Self {
        let state = Mutex::new(DialState::Idle);
        Self {
            shared: Arc::new(DialerShared {
                endpoint,
                node,
                addresses: HostAddresses::new(address, system_lookup),
                protocol,
                state,
            }),
        }
    }

    /// Returns the open connection or makes a new one. If this is canceled, the attempt continues
    /// for the next caller.
    ///
    /// # Errors
    /// [`DialError`] of this dial; [`DialError::BackingOff`], at once, while the last failure is
    /// fresh.
    pub async fn connection(&self) -> Result<Connection, DialError> {
        let mut outcome = match self.shared.begin() {
            Begun::AtOnce(answer) => return answer,
            Begun::Dialling(outcome) => outcome,
        };
        let dialled = outcome
            .wait_for(Option::is_some)
            .await
            .ok()
            .and_then(|found| found.clone());
        // The dialing task is dropped only when the runtime shuts down, which also ends this
        // caller.
        dialled.unwrap_or_else(|| Err(self.shared.addresses.unresolved("the runtime stopped")))
    }

    /// The connection, if it is open; never dials.
    #[must_use]
    pub fn open_connection(&self) -> Option<Connection> {
        match &*self.shared.lock() {
            DialState::Connected { connection, .. } if connection.close_reason().is_none() => {
                Some(connection.clone())
            }
            _ => None,
        }
    }
}

impl DialState {
    fn failed(failures: u32, last: DialError) -> Self {
        Self::Failed {
            failures,
            until: Instant::now() + backoff(failures, random()),
            last,
        }
    }
}

impl DialerShared {
    fn lock(&self) -> std::sync::MutexGuard<'_, DialState> {
        // Nothing panics while it is held; each state is valid alone.
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Answers from what is there, or begins a dial unless one is running.
    fn begin(self: &Arc<Self>) -> Begun {
        let mut state = self.lock();
        if let DialState::Connected {
            connection,
            since,
            failures,
        } = &*state
        {
            let Some(source) = connection.close_reason() else {
                return Begun::AtOnce(Ok(connection.clone()));
            };
            let last = DialError::Failed {
                address: connection.remote_address(),
                source,
            };
            *state = if since.elapsed() < LIVED_MIN {
                DialState::failed(failures.saturating_add(1), last)
            } else {
                DialState::Idle
            };
        }
        let failures = match &*state {
            DialState::Dialling { outcome, .. } => return Begun::Dialling(outcome.clone()),
            DialState::Failed { until, last, .. } if *until > Instant::now() => {
                let retry_in = until.saturating_duration_since(Instant::now());
                let last = Box::new(last.clone());
                return Begun::AtOnce(Err(DialError::BackingOff { retry_in, last }));
            }
            DialState::Failed { failures, .. } => *failures,
            DialState::Idle | DialState::Connected { .. } => 0,
        };
        let (sender, outcome) = watch::channel(None);
        *state = DialState::Dialling {
            outcome: outcome.clone(),
            failures,
        };
        tokio::spawn(self.clone().dial(sender));
        Begun::Dialling(outcome)
    }

    async fn dial(self: Arc<Self>, sender: watch::Sender<DialOutcome>) {
        let dialled = self.resolve_and_dial().await;
        {
            let mut state = self.lock();
            let failures = match &*state {
                DialState::Dialling { failures, .. } => *failures,
                _ => 0,
            };
            *state = match &dialled {
                Ok(connection) => DialState::Connected {
                    connection: connection.clone(),
                    since: Instant::now(),
                    failures,
                },
                Err(last) => DialState::failed(failures.saturating_add(1), last.clone()),
            };
        }
        sender.send_replace(Some(dialled));
    }

    async fn resolve_and_dial(&self) -> Result<Connection, DialError> {
        let (node, protocol) = (self.node, self.protocol);
        let dial = |address| {
            let endpoint = self.endpoint.clone();
            async move { endpoint.dial(node, address, protocol).await }
        };
        self.addresses.connect(dial).await
    }
}

/// The delay after `failures` consecutive failures. It doubles up to [`BACKOFF_MAX`]. `random`
/// picks between half and all of it, so that edges that were disconnected together do not reconnect
/// together.
fn backoff(failures: u32, random: u32) -> Duration {
    let doublings = failures.saturating_sub(1).min(16);
    let longest = BACKOFF_FIRST
        .saturating_mul(1 << doublings)
        .min(BACKOFF_MAX);
    longest / 2 + (longest / 2).mul_f64(f64::from(random) / f64::from(u32::MAX))
}

fn random() -> u32 {
    // A wait without jitter is still a wait.
    getrandom::u32().unwrap_or(u32::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn backoff_doubles_to_its_cap_and_never_leaves_its_half() {
        let ms = |failures, random| backoff(failures, random).as_millis();
        assert_eq!(
            [1, 2, 3, 4, 5, 6, 99].map(|n| ms(n, u32::MAX)),
            [50, 100, 200, 400, 800, 1000, 1000]
        );
        assert_eq!([1, 2, 6, 99].map(|n| ms(n, 0)), [25, 50, 500, 500]);
        assert_eq!(ms(u32::MAX, u32::MAX / 2 + 1), 750);
    }
}
