//! [`Watchdog`]: finds the requests that run for long, settles them as they run, and ends them.
//!
//! Most requests are short, and must not pay for a task or a timer. A request is therefore only added to a
//! list. One task per list drops the entries of those that have ended, and starts a task for each
//! that is still running after a second.

use super::permit::{Permit, WeakPermit};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use tokio::runtime::Handle;
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep, sleep_until, timeout_at};
use tollgate_edge::Edge;

/// A request is watched from this age on, and a response counts as a stream after this time.
const LONG: Duration = Duration::from_secs(1);
/// How often a list is swept.
const SWEEP_INTERVAL: Duration = Duration::from_millis(250);
/// The task of a list ends after this time without a request.
const IDLE: Duration = Duration::from_secs(60);
/// How often the caller and the quotas of a long request are checked.
const CHECK_INTERVAL: Duration = Duration::from_millis(500);
/// How often the usage of a long request is counted.
const SETTLE_INTERVAL: Duration = Duration::from_secs(3);
/// The number of lists. Threads use different ones, so that they do not wait for each other.
const LISTS: usize = 16;

static THREADS: AtomicUsize = AtomicUsize::new(0);

thread_local! {
    static OWN_LIST: usize = THREADS.fetch_add(1, Ordering::Relaxed) % LISTS;
}

pub(super) struct Watchdog {
    edge: Edge,
    lists: [WatchList; LISTS],
}

/// The alignment gives each list its own cache line.
#[derive(Default)]
#[repr(align(128))]
struct WatchList(Mutex<Arrivals>);

#[derive(Default)]
struct Arrivals {
    /// The requests since the last sweep.
    requests: Vec<WeakPermit>,
    sweeper: Option<JoinHandle<()>>,
}

impl Watchdog {
    pub(super) fn new(edge: Edge) -> Arc<Self> {
        let lists = Default::default();
        Arc::new(Self { edge, lists })
    }

    fn list(&self, index: usize) -> MutexGuard<'_, Arrivals> {
        let WatchList(list) = &self.lists[index];
        list.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Watches a request that has just been admitted. This needs a tokio runtime.
    pub(super) fn add(self: &Arc<Self>, permit: &Permit) {
        let index = OWN_LIST.with(|index| *index);
        let mut list = self.list(index);
        // A task has also finished if its runtime was shut down.
        if list.sweeper.as_ref().is_none_or(JoinHandle::is_finished) {
            let Ok(runtime) = Handle::try_current() else {
                return;
            };
            list.sweeper = Some(runtime.spawn(self.clone().sweep(index)));
        }
        list.requests.push(permit.downgrade());
    }

    async fn sweep(self: Arc<Self>, index: usize) {
        let mut young: Vec<(Instant, WeakPermit)> = Vec::new();
        let (mut arrived, mut swept_at) = (Vec::new(), Instant::now());
        let mut busy_at = swept_at;
        loop {
            sleep(SWEEP_INTERVAL).await;
            let now = Instant::now();
            {
                let mut list = self.list(index);
                if !list.requests.is_empty() || !young.is_empty() {
                    busy_at = now;
                } else if now - busy_at >= IDLE {
                    list.sweeper = None;
                    return;
                }
                std::mem::swap(&mut list.requests, &mut arrived);
            }
            young.retain(|(_, permit)| permit.is_running());
            let running = arrived.drain(..).filter(WeakPermit::is_running);
            young.extend(running.map(|permit| (swept_at, permit)));
            let long = young.partition_point(|(since, _)| now - *since >= LONG);
            for (_, permit) in young.drain(..long) {
                tokio::spawn(watch(self.edge.clone(), permit));
            }
            swept_at = now;
        }
    }
}

/// Checks and settles a long request until it has ended. It holds no [`Permit`] while it waits, so that it
/// never delays the last settlement.
async fn watch(edge: Edge, request: WeakPermit) -> Option<()> {
    let mut settled_at = Instant::now();
    loop {
        let next = Instant::now() + CHECK_INTERVAL;
        let interim = {
            let permit = request.upgrade()?;
            if let Some(reason) = permit.refusal(&edge) {
                permit.end_stream(reason, LONG);
            }
            permit.interim()
        };
        if let Some(interim) = interim {
            // Units that arrive later are found by the next check.
            let _ = timeout_at(next, interim.lease()).await;
            let permit = request.upgrade()?;
            // A response that fails soon after it has begun must not have been charged.
            let since = settled_at.max(permit.responded_at().unwrap_or(settled_at));
            let settles = since.elapsed() >= SETTLE_INTERVAL;
            if settles {
                settled_at = Instant::now();
            }
            if let Some(reason) = permit.advance(interim, settles) {
                permit.end_stream(reason, LONG);
            }
        }
        sleep_until(next).await;
    }
}
