//! [`Resolves`]: the requests to resolve credentials, one per credential however many checks wait.
//!
//! This module limits the requests, chooses their nodes and retries them. A retry keeps its nonce
//! and its `lease_no`, so a duplicate answer opens no lease twice. `lookups.rs` handles the
//! answers.

use crate::cache::source_limiter::{OpenLookup, Source};
use crate::driver::Wake;
use crate::driver::links::Links;
use crate::principal::credential::{Hash, PresentedCredential};
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use tollgate_core::base::ids::{Boot, LeaseNo, NodeId, Slot, Units};
use tollgate_core::base::time::Mono;
use tollgate_core::protocol::message::{EdgeMessage, Resolve};

/// The most credentials being resolved for checks at once. Further checks get no answer.
pub(super) const RESOLVES_MAX: usize = 4096;
/// The most known credentials being resolved again at once after a catalog change.
pub(super) const REFRESHES_MAX: usize = 256;
/// An unanswered request is repeated to another node after this time, which doubles with each
/// retry.
const REPEAT_MS: u64 = 150;
const REPEAT_MS_MAX: u64 = 2000;
/// The pause before another node is asked after one could not answer.
const ELSEWHERE_MS: u64 = 15;
/// A request that no check waits for is abandoned after this time.
const PATIENCE_MS: u64 = 5000;
/// The most abandoned guesses that are remembered. Beyond that, the oldest one is forgotten.
const ABANDONED_MAX: usize = 4 * RESOLVES_MAX;
/// The units requested with a first resolve. This is enough for a few more checks, but small,
/// because a newly started edge sees most credentials only once.
const FIRST_WANT: Units = 4;

/// A credential that is being resolved.
pub(super) struct Pending {
    pub(super) hash: Hash,
    pub(super) presented: PresentedCredential,
    pub(super) lease_no: LeaseNo,
    /// Checks that wait, with their costs.
    pub(super) waiting: Vec<(Wake, Units)>,
    /// This is set if the credential may be a guess.
    pub(super) guess: Option<OpenLookup>,
    /// True if a catalog change caused the request. It is then never abandoned.
    pub(super) refresh: bool,
    need: Units,
    sent_to: Option<NodeId>,
    tried: u32,
    born: Mono,
    due: Mono,
}

/// The open requests to resolve a credential, and their timers.
#[derive(Default)]
pub(super) struct Resolves {
    last_nonce: u64,
    pending: BTreeMap<u64, Pending>,
    by_hash: BTreeMap<Hash, u64>,
    timers: BTreeSet<(Mono, u64)>,
    /// The credentials that still have to be resolved again after a change.
    to_refresh: VecDeque<Hash>,
    refreshing: usize,
    /// The sources of guesses that were abandoned, by nonce. A late answer still counts against its
    /// source, because guessing would otherwise be free while the nodes are slow.
    abandoned: BTreeMap<u64, Source>,
    pub(super) sent: u64,
}

/// A check whose credential has to be resolved.
pub(crate) struct Asker {
    pub(crate) hash: Hash,
    pub(crate) presented: PresentedCredential,
    pub(crate) cost: Units,
    pub(crate) wake: Option<Wake>,
    pub(crate) source: Source,
}

impl Resolves {
    pub(super) fn is_empty(&self) -> bool {
        self.pending.is_empty() && self.to_refresh.is_empty()
    }

    /// The number of requests that must be answered before a catalog change counts as applied.
    pub(super) fn refreshes(&self) -> usize {
        self.refreshing + self.to_refresh.len()
    }

    /// True if this credential is being resolved.
    pub(super) fn has(&self, hash: Hash) -> bool {
        self.by_hash.contains_key(&hash)
    }

    /// Opens a request under the lease number from `draw`, for a credential that has none. The check
    /// is dropped if too many requests are open.
    pub(super) fn ask(
        &mut self,
        now: Mono,
        asker: Asker,
        guess: Option<OpenLookup>,
        draw: impl FnOnce() -> LeaseNo,
    ) {
        let Asker {
            hash,
            presented,
            cost,
            wake,
            ..
        } = asker;
        if self.pending.len() < RESOLVES_MAX + REFRESHES_MAX {
            let waiting = wake.map(|wake| (wake, cost)).into_iter().collect();
            self.open(now, (hash, presented, cost), draw(), waiting, guess, false);
        }
    }

    /// Lets a check wait for the lookup of its credential, if one is in progress.
    pub(super) fn join(&mut self, hash: Hash, cost: Units, wake: Option<Wake>) {
        let open = self.by_hash.get(&hash);
        if let Some(pending) = open.and_then(|nonce| self.pending.get_mut(nonce)) {
            pending.need = pending.need.max(cost);
            pending.waiting.extend(wake.map(|wake| (wake, cost)));
        }
    }

    fn open(
        &mut self,
        now: Mono,
        (hash, presented, need): (Hash, PresentedCredential, Units),
        lease_no: LeaseNo,
        waiting: Vec<(Wake, Units)>,
        guess: Option<OpenLookup>,
        refresh: bool,
    ) {
        self.last_nonce += 1;
        let pending = Pending {
            hash,
            presented,
            lease_no,
            waiting,
            guess,
            refresh,
            need,
            sent_to: None,
            tried: 0,
            born: now,
            due: now,
        };
        self.timers.insert((now, self.last_nonce));
        self.by_hash.insert(hash, self.last_nonce);
        self.pending.insert(self.last_nonce, pending);
    }

    /// Queues credentials to be resolved again.
    pub(super) fn refresh(&mut self, hashes: Vec<Hash>) {
        self.to_refresh.extend(hashes);
    }

    /// Opens requests for queued credentials, up to [`REFRESHES_MAX`].
    pub(super) fn open_refreshes(
        &mut self,
        now: Mono,
        presented: impl Fn(Hash) -> Option<PresentedCredential>,
        mut draw: impl FnMut() -> LeaseNo,
    ) {
        while self.refreshing < REFRESHES_MAX {
            let Some(hash) = self.to_refresh.pop_front() else {
                return;
            };
            let open = self
                .by_hash
                .get(&hash)
                .and_then(|nonce| self.pending.get_mut(nonce));
            if let Some(pending) = open {
                if !pending.refresh {
                    pending.refresh = true;
                    self.refreshing += 1;
                }
                continue;
            }
            // The caller was removed in the meantime, and will be resolved on its next check.
            let Some(presented) = presented(hash) else {
                continue;
            };
            self.refreshing += 1;
            self.open(now, (hash, presented, 0), draw(), Vec::new(), None, true);
        }
    }

    /// Sends the requests that are due, first to the slot's issuer and then to other nodes in turn.
    pub(super) fn pump(
        &mut self,
        now: Mono,
        boot: Boot,
        links: &mut Links,
        owner: impl Fn(Slot) -> Option<NodeId>,
    ) {
        if self.timers.first().is_none_or(|(due, _)| *due > now) {
            return;
        }
        let up = links.connected();
        while let Some(&(due, nonce)) = self.timers.first() {
            if due > now {
                return;
            }
            self.timers.pop_first();
            let Some(pending) = self.pending.get_mut(&nonce) else {
                continue;
            };
            pending.waiting.retain(|(wake, _)| !wake.is_canceled());
            let patience = now.since_ms(pending.born) < PATIENCE_MS;
            if pending.waiting.is_empty() && !pending.refresh && !patience {
                self.abandon(nonce);
                continue;
            }
            // Any node can answer, but only the issuer can send units along.
            let first = pending.presented.slot.and_then(&owner);
            let first = first.filter(|node| up.contains(node));
            let to = match (pending.tried, first) {
                (0, Some(owner)) => Some(owner),
                _ => another(&up, pending.sent_to.or(first), pending.turn()),
            };
            let pause = match to {
                Some(to) => {
                    self.sent += 1;
                    links.send(to, EdgeMessage::Resolve(pending.question(nonce, boot)));
                    pending.sent_to = Some(to);
                    pending.tried = pending.tried.saturating_add(1);
                    REPEAT_MS
                        .saturating_mul(1 << pending.tried.min(5))
                        .min(REPEAT_MS_MAX)
                        / 2
                }
                None => ELSEWHERE_MS,
            };
            self.set_timer(nonce, now.plus_ms(pause));
        }
    }

    fn set_timer(&mut self, nonce: u64, due: Mono) {
        if let Some(pending) = self.pending.get_mut(&nonce) {
            self.timers.remove(&(pending.due, nonce));
            pending.due = due;
            self.timers.insert((due, nonce));
        }
    }

    /// Retries at another node, because this one could not answer.
    pub(super) fn elsewhere(&mut self, now: Mono, nonce: u64) {
        self.set_timer(nonce, now.plus_ms(ELSEWHERE_MS));
    }

    /// Retries the requests of a node that is down or cannot serve.
    pub(super) fn handle_down(&mut self, now: Mono, node: NodeId) {
        let asked = self
            .pending
            .iter()
            .filter(|(_, pending)| pending.sent_to == Some(node));
        for nonce in asked.map(|(nonce, _)| *nonce).collect::<Vec<_>>() {
            self.set_timer(nonce, now);
        }
    }

    fn abandon(&mut self, nonce: u64) {
        if let Some(guess) = self.close(nonce).and_then(|pending| pending.guess) {
            self.abandoned.insert(nonce, guess.source());
        }
        if self.abandoned.len() > ABANDONED_MAX {
            self.abandoned.pop_first();
        }
    }

    /// The source of a guess that was abandoned. It is returned only once.
    pub(super) fn take_abandoned(&mut self, nonce: u64) -> Option<Source> {
        self.abandoned.remove(&nonce)
    }

    /// Ends a request that was answered or abandoned.
    pub(super) fn close(&mut self, nonce: u64) -> Option<Pending> {
        let pending = self.pending.remove(&nonce)?;
        self.timers.remove(&(pending.due, nonce));
        self.by_hash.remove(&pending.hash);
        if pending.refresh {
            self.refreshing -= 1;
        }
        Some(pending)
    }
}

impl Pending {
    /// Chooses among several nodes. It differs between credentials, so that they spread out.
    fn turn(&self) -> u32 {
        let spread = match self.presented.slot {
            Some(_) => 0,
            None => u32::try_from(self.hash.spread(1 << 16)).unwrap_or_default(),
        };
        self.tried.wrapping_add(spread)
    }

    fn question(&self, nonce: u64, boot: Boot) -> Resolve {
        let want = if self.refresh && self.waiting.is_empty() {
            0
        } else {
            FIRST_WANT
        };
        Resolve {
            boot,
            nonce,
            key: self.presented.key.clone(),
            secret_sha256: self.presented.secret_sha256,
            lease_no: self.lease_no,
            want: want.max(self.need),
            need: self.need,
        }
    }
}

/// A connected node other than the last one, if there is one.
fn another(up: &[NodeId], last: Option<NodeId>, tried: u32) -> Option<NodeId> {
    let others: Vec<NodeId> = up
        .iter()
        .copied()
        .filter(|node| Some(*node) != last)
        .collect();
    let turn = usize::try_from(tried).unwrap_or_default();
    match others.len() {
        0 => up.first().copied(),
        count => others.get(turn % count).copied(),
    }
}
