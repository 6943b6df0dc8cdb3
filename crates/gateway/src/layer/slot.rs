//! A running request's place in the proxy, which stands for its connections and its buffers.
//!
//! The place is taken before anything is counted, so a request that finds none costs nothing.

use super::room::{Holder, NoRoom, Portion, Room};
use crate::problem::{self, Problem};
use crate::rare_warning::RareWarning;
use http::{HeaderValue, header};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, timeout_at};
use tollgate_http::{Busy, Presence};

/// How long a request waits for one of its caller's other requests to end.
const WAIT_MAX: Duration = Duration::from_secs(2);

static FULL: RareWarning = RareWarning::new();

/// The request extension with which the proxy asks the layer for a [`Slot`].
#[derive(Clone)]
pub(crate) struct SlotWanted {
    pub(crate) room: Arc<Room>,
    pub(crate) connection: Presence,
}

/// The layer adds this to an allowed request, inside an `Arc`.
pub(crate) struct Slot {
    pub(super) portion: Portion,
    _busy: Busy,
}

impl SlotWanted {
    pub(super) async fn take(&self, holder: Holder) -> Result<Slot, Problem> {
        let (mut portion, mut deadline) = (self.room.portion(holder.clone()), None);
        let busy = self.connection.busy();
        while let Err(NoRoom {
            held,
            released,
            gave_up_at,
        }) = portion.grow_to(1)
        {
            let deadline = *deadline.get_or_insert_with(|| Instant::now() + WAIT_MAX);
            // A waiting request holds a connection, so those of a caller that keeps being refused do not wait.
            let is_vain =
                Instant::now() >= deadline || gave_up_at.is_some_and(|it| it.elapsed() < WAIT_MAX);
            if is_vain {
                portion.give_up();
                return Err(refusal(&holder, held));
            }
            let _ = timeout_at(deadline, released.notified()).await;
        }
        Ok(Slot {
            portion,
            _busy: busy,
        })
    }
}

fn refusal(holder: &Holder, held: usize) -> Problem {
    if FULL.is_due() {
        tracing::warn!(
            ?holder,
            held,
            "a caller has as many running requests as the proxy allows; a higher limit on open files gives more"
        );
    }
    let mut problem = problem::no_room(held, "running requests");
    // This frees the connection at once. HTTP/2 leaves the header out.
    problem
        .headers_mut()
        .insert(header::CONNECTION, HeaderValue::from_static("close"));
    problem
}
