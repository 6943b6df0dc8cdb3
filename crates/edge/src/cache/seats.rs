//! [`SeatCache`]: what this edge has been told about the seats of users.
//!
//! Checks read it without a lock or an allocation. `driver/seats/` fills it and bounds its size.

use super::authorize::Stop;
use super::map::PrincipalMap;
use super::{Found, MissKind, Operation, PrincipalCache};
use crate::api::{Reason, Request};
use crate::principal::credential::Hash;
use crate::principal::{CachedPrincipal, Caller};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::mpsc::{Receiver, SyncSender, sync_channel};
use std::sync::{Arc, Mutex, PoisonError};
use tollgate_core::base::time::Mono;
use tollgate_core::protocol::seats::SeatIntent;

/// The capacity of the queue of answers that are in use and need renewing.
const DUE_MAX: usize = 4096;
/// While an answer that needs renewing stays in use, it is queued again at this interval.
const DUE_AGAIN_MS: u64 = 1000;

/// Whether a user has a seat.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum SeatStatus {
    Held,
    /// The user has none, and one is free.
    Available,
    /// The user has none, and none is free.
    Full,
}

/// What a node said about a user's seat.
#[derive(Clone, Copy, Debug)]
pub(crate) struct SeatView {
    pub(crate) status: SeatStatus,
    /// How many seats of the license were taken.
    pub(crate) in_use: u32,
}

struct CachedSeat {
    view: SeatView,
    /// The answer is not used from this time on.
    until: Mono,
    /// From this time on, a check that uses the answer has it renewed in the background.
    renew_at: AtomicU64,
}

/// The answers about seats, by [`PrincipalCache::seat_hash`].
pub(crate) struct SeatCache {
    /// Clients choose the names of users, but the hash is a keyed SipHash, so they cannot aim at it.
    answers: PrincipalMap<Arc<CachedSeat>>,
    /// This channel is preallocated, so a check can send on it.
    due: SyncSender<Hash>,
    /// Only the driver locks this.
    queued: Mutex<Receiver<Hash>>,
}

impl SeatCache {
    pub(super) fn new() -> Self {
        let (due, queued) = sync_channel(DUE_MAX);
        Self {
            answers: PrincipalMap::new(),
            due,
            queued: Mutex::new(queued),
        }
    }

    /// The answer under this hash, if it is still valid. If `is_use` is set and the answer is getting
    /// old, it is queued for the driver.
    pub(crate) fn get(&self, now: Mono, hash: Hash, is_use: bool) -> Option<SeatView> {
        let pinned = self.answers.pin(hash);
        let seat = pinned.get().filter(|seat| now < seat.until)?;
        let postpone = |at| (at <= now.0).then(|| now.plus_ms(DUE_AGAIN_MS).0);
        let relaxed = Ordering::Relaxed;
        if is_use
            && seat
                .renew_at
                .fetch_update(relaxed, relaxed, postpone)
                .is_ok()
        {
            // If the queue is full, a later check tries again.
            let _ = self.due.try_send(hash);
        }
        Some(seat.view)
    }

    pub(crate) fn insert(&self, hash: Hash, view: SeatView, renew_at: Mono, until: Mono) {
        let seat = CachedSeat {
            view,
            until,
            renew_at: AtomicU64::new(renew_at.0),
        };
        self.answers.insert(hash, Arc::new(seat));
    }

    pub(crate) fn remove(&self, hash: Hash) {
        self.answers.remove(hash);
    }

    /// Takes the hashes that checks have queued for renewal.
    pub(crate) fn take_due(&self) -> Vec<Hash> {
        let queued = self.queued.lock().unwrap_or_else(PoisonError::into_inner);
        queued.try_iter().take(DUE_MAX).collect()
    }

    /// Drops removed answers that no check is reading any more.
    pub(super) fn sweep(&self) {
        self.answers.sweep();
    }
}

impl PrincipalCache {
    /// The hash of the seat that a request takes. All keys of a license share it for one user.
    pub(crate) fn seat_hash(&self, caller: &Caller, user: Option<&str>) -> Hash {
        let user = user.filter(|user| !user.is_empty());
        let kind = u128::from(caller.environment as u8) << 1 | u128::from(user.is_none());
        let names = [caller.license.as_str(), user.unwrap_or(caller.key.as_str())];
        let [license, user] = names.map(|name| self.hash_keys.bits(name.as_bytes()));
        self.hash_keys.hash_of([license, user, kind])
    }

    /// True if the credential is known and its plan has seats.
    pub(crate) fn has_seats(&self, request: &Request<'_>) -> bool {
        let pinned = self.principals.pin(self.hash_of_caller(request));
        let caller = pinned.get().map(|principal| &principal.caller);
        caller.is_some_and(|caller| caller.plan.seats.is_some())
    }

    /// Lets a request on a plan with seats continue if its user has one. A peek continues if the user
    /// would get one, and usage that has happened needs none.
    #[inline(never)]
    pub(super) fn require_seat(
        &self,
        now: Mono,
        principal: &CachedPrincipal,
        found: &mut Found<'_>,
        request: &Request<'_>,
        operation: Operation,
    ) -> Result<(), Stop> {
        let intent = match operation {
            Operation::Record | Operation::Identify => return Ok(()),
            Operation::Peek => SeatIntent::Look,
            Operation::Check | Operation::Begin | Operation::Reserve(_) => SeatIntent::Claim,
        };
        let hash = self.seat_hash(&principal.caller, request.user);
        let seat = self.seats.get(now, hash, intent == SeatIntent::Claim);
        let (result, seat) = match (seat.map(|seat| seat.status), intent) {
            (Some(SeatStatus::Held), _) | (Some(SeatStatus::Available), SeatIntent::Look) => {
                (Ok(()), seat)
            }
            (Some(SeatStatus::Full), _) => (Err(Stop::Decided(Reason::SeatLimit)), seat),
            _ => (Err(Stop::Miss(MissKind::Seat(intent))), None),
        };
        found.seat = seat;
        if result.is_err() {
            principal.note_use();
        }
        result
    }
}
