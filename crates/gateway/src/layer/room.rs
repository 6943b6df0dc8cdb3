//! [`Room`]: a resource that all callers share, of which none can take what the others need.
//!
//! A caller may hold at most three times what is still free. One caller thus gets three quarters of the room, the
//! next gets three quarters of the rest, and so on, and whoever needs little is still served.

use std::collections::HashMap;
use std::net::IpAddr;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use tokio::sync::Notify;
use tokio::time::Instant;
use tollgate_core::model::account::{Name, network};
use tollgate_edge::Request;

/// How many times the free room one caller may hold.
const TIMES_FREE_MAX: usize = 3;

/// Whom something counts against.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) enum Holder {
    Customer(Name),
    /// Somebody without a credential, or whose credential is not known yet.
    Stranger(Option<IpAddr>),
}

impl Holder {
    /// All requests without a credential have one customer, so they count by their address.
    pub(crate) fn of(request: &Request<'_>, customer: Option<&Name>) -> Self {
        match customer.filter(|_| !request.is_anonymous()) {
            Some(customer) => Self::Customer(customer.clone()),
            None => Self::Stranger(request.source.map(network)),
        }
    }
}

pub(crate) struct Room {
    capacity: usize,
    holder_max: usize,
    state: Mutex<RoomState>,
}

#[derive(Default)]
struct RoomState {
    used: usize,
    holders: HashMap<Holder, Held>,
    released: Arc<Notify>,
}

#[derive(Default)]
struct Held {
    amount: usize,
    released: Arc<Notify>,
    /// When it last gave up on getting more.
    gave_up_at: Option<Instant>,
}

/// A part of a [`Room`], which is given back when this is dropped.
pub(crate) struct Portion {
    room: Arc<Room>,
    holder: Holder,
    amount: usize,
}

/// Why a [`Portion`] cannot grow.
pub(crate) struct NoRoom {
    /// What the holder has already.
    pub(crate) held: usize,
    /// Is told when the holder gives some of that back, or when anybody does if the holder has nothing.
    pub(crate) released: Arc<Notify>,
    /// See [`Portion::give_up`].
    pub(crate) gave_up_at: Option<Instant>,
}

impl Room {
    pub(crate) fn new(capacity: usize, holder_max: usize) -> Arc<Self> {
        Arc::new(Self {
            capacity,
            holder_max,
            state: Mutex::default(),
        })
    }

    /// An empty portion.
    pub(crate) fn portion(self: &Arc<Self>, holder: Holder) -> Portion {
        Portion {
            room: self.clone(),
            holder,
            amount: 0,
        }
    }

    fn state(&self) -> MutexGuard<'_, RoomState> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl RoomState {
    fn add(&mut self, holder: &Holder, amount: usize) {
        self.used += amount;
        self.holders.entry(holder.clone()).or_default().amount += amount;
    }

    fn remove(&mut self, holder: &Holder, amount: usize) {
        let Some(held) = self.holders.get_mut(holder) else {
            return;
        };
        self.used -= amount;
        held.amount -= amount;
        held.released.notify_one();
        self.released.notify_one();
        if held.amount == 0 {
            held.released.notify_waiters();
            self.holders.remove(holder);
        }
    }
}

impl Portion {
    /// Makes the portion at least this large.
    pub(crate) fn grow_to(&mut self, amount: usize) -> Result<(), NoRoom> {
        let more = amount.saturating_sub(self.amount);
        if more == 0 {
            return Ok(());
        }
        let mut state = self.room.state();
        let own = state.holders.get(&self.holder);
        let held = own.map_or(0, |it| it.amount);
        let free = self.room.capacity.saturating_sub(state.used + more);
        if held + more > self.room.holder_max.min(TIMES_FREE_MAX * free) {
            let released = own.map_or(&state.released, |it| &it.released).clone();
            return Err(NoRoom {
                held,
                released,
                gave_up_at: own.and_then(|it| it.gave_up_at),
            });
        }
        state.add(&self.holder, more);
        self.amount = amount;
        Ok(())
    }

    /// Notes that the holder has done without more.
    pub(crate) fn give_up(self) {
        if let Some(held) = self.room.state().holders.get_mut(&self.holder) {
            held.gave_up_at = Some(Instant::now());
        }
    }

    /// Counts the portion against somebody else, once it is known whose it is.
    pub(crate) fn hand_to(&mut self, holder: Holder) {
        if holder != self.holder && self.amount > 0 {
            let mut state = self.room.state();
            state.remove(&self.holder, self.amount);
            state.add(&holder, self.amount);
        }
        self.holder = holder;
    }
}

impl Drop for Portion {
    fn drop(&mut self) {
        if self.amount > 0 {
            self.room.state().remove(&self.holder, self.amount);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_caller_leaves_a_quarter_of_what_it_found() {
        let room = Room::new(1024, usize::MAX);
        let portions = [1, 2, 3, 4].map(|last| {
            let mut portion = room.portion(Holder::Stranger(Some([192, 0, 2, last].into())));
            while portion.grow_to(portion.amount + 1).is_ok() {}
            portion
        });
        assert_eq!(portions.each_ref().map(|it| it.amount), [768, 192, 48, 12]);
        drop(portions);
        assert!(room.state().holders.is_empty());
    }
}
