//! Stores sessions and indexes them by boot, start, identity and the time they were last heard
//! from.
//!
//! The indexes depend only on the sessions, not on the order in which those were written. Every
//! change goes through [`SessionRegistry::put`], [`SessionRegistry::update`] or [`SessionRegistry::remove`], which keep
//! them up to date. The rules for sessions are in [`super::sessions`].

use super::absence::Absence;
use super::kinds::{KIND_ABSENCE, KIND_SESSION};
use super::sessions::Session;
use crate::base::ids::{Boot, Nonce, SessionId};
use crate::base::table::Table;
use crate::base::time::LedgerTime;
use crate::model::account::Name;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;

/// What the registry says of an edge's boot.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum EdgeBoot {
    /// The latest boot of an open session.
    Live(SessionId),
    /// A later boot of its session exists, or the session ended.
    Fenced,
    /// This boot has not been assigned yet at this log index, so the replica is lagging.
    NotYet,
}

/// All edge sessions, with their indexes.
#[derive(Clone, Debug)]
pub(crate) struct SessionRegistry {
    sessions: Table<SessionId, Session>,
    /// The latest boot of each open session.
    boots: BTreeMap<Boot, SessionId>,
    /// Every open session by its start: a repeat of an unanswered first open finds its session.
    starts: BTreeSet<(Name, Nonce, SessionId)>,
    /// Every session by its last command.
    seen: BTreeSet<(LedgerTime, SessionId)>,
    identities: BTreeMap<Name, OfIdentity>,
    /// No index, but records of their own: some of `boots`.
    pub(in crate::ledger) absent: Table<Boot, Absence>,
}

/// The sessions of one identity.
#[derive(Clone, Debug, Default)]
struct OfIdentity {
    all: usize,
    closed: BTreeSet<(LedgerTime, SessionId)>,
}

impl SessionRegistry {
    pub(crate) fn new() -> Self {
        Self {
            sessions: Table::new(KIND_SESSION),
            boots: BTreeMap::new(),
            starts: BTreeSet::new(),
            seen: BTreeSet::new(),
            identities: BTreeMap::new(),
            absent: Table::new(KIND_ABSENCE),
        }
    }

    pub(crate) fn get(&self, id: SessionId) -> Option<&Session> {
        self.sessions.get(&id)
    }

    pub(crate) fn put(&mut self, id: SessionId, session: Session) {
        self.remove(id);
        self.enter(id, &session);
        self.sessions.put(id, session);
    }

    /// Changes a session in place; nothing happens when there is none.
    pub(crate) fn update(&mut self, id: SessionId, change: impl FnOnce(&mut Session)) {
        let Some(old) = self.sessions.get(&id) else {
            return;
        };
        let before = IndexedFields::of(old);
        let identity = old.identity.clone();
        self.sessions.update(&id, change);
        let Some(new) = self.sessions.get(&id) else {
            return;
        };
        let after = IndexedFields::of(new);
        if after.closed || after.boot != before.boot {
            self.absent.remove(&before.boot);
        }
        if before != after {
            self.leave(id, identity.clone(), before);
            self.stand(id, identity, after);
        }
    }

    pub(crate) fn remove(&mut self, id: SessionId) {
        if let Some(old) = self.sessions.remove(&id) {
            let standing = IndexedFields::of(&old);
            self.absent.remove(&old.boot);
            self.leave(id, old.identity, standing);
        }
    }

    fn enter(&mut self, id: SessionId, session: &Session) {
        self.stand(id, session.identity.clone(), IndexedFields::of(session));
    }

    fn stand(&mut self, id: SessionId, identity: Name, standing: IndexedFields) {
        self.seen.insert((standing.seen, id));
        let of = self.identities.entry(identity.clone()).or_default();
        of.all = of.all.saturating_add(1);
        if standing.closed {
            of.closed.insert((standing.seen, id));
        } else {
            self.boots.insert(standing.boot, id);
            self.starts.insert((identity, standing.nonce, id));
        }
    }

    fn leave(&mut self, id: SessionId, identity: Name, standing: IndexedFields) {
        self.seen.remove(&(standing.seen, id));
        if let Some(of) = self.identities.get_mut(&identity) {
            of.all = of.all.saturating_sub(1);
            of.closed.remove(&(standing.seen, id));
            if of.all == 0 {
                self.identities.remove(&identity);
            }
        }
        if !standing.closed {
            self.boots.remove(&standing.boot);
            self.starts.remove(&(identity, standing.nonce, id));
        }
    }

    /// The newest open session of an identity under a start number.
    pub(crate) fn started(&self, identity: &Name, nonce: Nonce) -> Option<(SessionId, &Session)> {
        let of = |session| (identity.clone(), nonce, SessionId(session));
        let (_, _, id) = self.starts.range(of(0)..=of(u64::MAX)).next_back()?;
        self.sessions.get(id).map(|session| (*id, session))
    }

    /// The open session whose latest boot this is.
    pub(crate) fn of_boot(&self, boot: Boot) -> Option<SessionId> {
        self.boots.get(&boot).copied()
    }

    /// The latest boot of each open session, in order.
    pub(crate) fn boots(&self) -> impl Iterator<Item = (Boot, SessionId)> {
        self.boots.iter().map(|(boot, id)| (*boot, *id))
    }

    /// How many sessions an identity has, open or closed.
    pub(crate) fn count_of(&self, identity: &Name) -> usize {
        self.identities.get(identity).map_or(0, |of| of.all)
    }

    /// The closed session of an identity that was closed first.
    pub(crate) fn oldest_closed(&self, identity: &Name) -> Option<SessionId> {
        let closed = &self.identities.get(identity)?.closed;
        closed.first().map(|(_, id)| *id)
    }

    /// Sessions whose last command came before a moment, the longest silent first.
    pub(crate) fn silent_since(&self, time: LedgerTime) -> impl Iterator<Item = SessionId> {
        let silent = self.seen.range(..(time, SessionId(0)));
        silent.map(|(_, id)| *id)
    }

    /// How many are open.
    pub(crate) fn open(&self) -> usize {
        self.boots.len()
    }

    /// How many there are.
    pub(crate) fn len(&self) -> usize {
        self.sessions.len()
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = (SessionId, &Session)> {
        self.sessions.iter().map(|(id, session)| (*id, session))
    }

    pub(crate) fn after(&self, id: SessionId) -> impl Iterator<Item = (SessionId, &Session)> {
        let later = self.sessions.range((Bound::Excluded(id), Bound::Unbounded));
        later.map(|(id, session)| (*id, session))
    }

    /// The session with the highest id that is not above `id`.
    pub(crate) fn at_or_before(&self, id: SessionId) -> Option<(SessionId, &Session)> {
        let (id, session) = self.sessions.range(..=id).next_back()?;
        Some((*id, session))
    }

    pub(crate) fn digest(&self) -> u128 {
        self.sessions.digest().wrapping_add(self.absent.digest())
    }

    pub(crate) fn take_dirty(&mut self) -> BTreeSet<SessionId> {
        self.sessions.take_dirty()
    }
}

/// What the indexes know of a session.
#[derive(Clone, Copy, PartialEq, Eq)]
struct IndexedFields {
    boot: Boot,
    nonce: Nonce,
    seen: LedgerTime,
    closed: bool,
}

impl IndexedFields {
    fn of(session: &Session) -> Self {
        Self {
            boot: session.boot,
            nonce: session.nonce,
            seen: session.seen,
            closed: session.closed,
        }
    }
}
