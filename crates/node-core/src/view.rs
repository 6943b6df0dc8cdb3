//! The replica as the state machines see it, and the proofs that it is current.

use std::collections::VecDeque;
use tollgate_core::base::time::{LedgerClock, LedgerTime, Mono, Received, Sent};
use tollgate_core::ledger::Ledger;
use tollgate_core::model::account::{AccountId, Name};
use tollgate_core::model::catalog::SecretMac;
use tollgate_core::model::key_details::SealedSecret;
use tollgate_core::model::share::CONFIRMATION_TTL_MS;
use tollgate_core::shares::divider;

/// The most proofs that are kept. The replica may not have applied their read indexes yet.
const PROOFS_MAX: usize = 16;

/// What a node can compute with the cluster's pepper.
pub trait Secrets: Send {
    /// What is stored of a secret, given its SHA-256.
    fn mac(&self, secret_sha256: &[u8; 32]) -> SecretMac;
    /// Decrypts the signing secret of a key.
    fn open(&self, key: &Name, sealed: &SealedSecret) -> Option<Vec<u8>>;
}

/// The leader's recent answers, which [`crate::cluster::confirmer`] obtains.
#[derive(Clone, Debug, Default)]
pub struct Proofs {
    /// For each proof, when it was requested and its read index. The newest is last.
    proofs: VecDeque<(Sent, u64)>,
    clock: LedgerClock,
}

impl Proofs {
    /// What is proved of a replica that has applied the log up to this index.
    #[must_use]
    pub fn of_replica(&self, mut applied: Option<u64>) -> Confirmed {
        planted!(confirmation_before_its_index_is_applied, {
            applied = Some(u64::MAX);
        });
        let holds = |(_, read_index): &&(Sent, u64)| applied >= Some(*read_index);
        Confirmed {
            sent: self.proofs.iter().rev().find(holds).map(|(sent, _)| *sent),
            clock: self.clock,
        }
    }

    pub(crate) fn note(&mut self, sent: Sent, read_index: u64) {
        if self.proofs.len() == PROOFS_MAX {
            self.proofs.pop_front();
        }
        self.proofs.push_back((sent, read_index));
    }

    pub(crate) fn hear_time(&mut self, at: Received, told: LedgerTime) {
        self.clock.hear(at, told);
    }

    /// A lower bound for ledger time.
    pub(crate) fn time(&self, now: Mono) -> LedgerTime {
        self.clock.read(now)
    }

    pub(crate) fn void(&mut self) {
        self.proofs.clear();
    }
}

/// How recently the leader has confirmed a replica, and what it said of ledger time.
#[derive(Clone, Copy, Debug)]
pub struct Confirmed {
    /// When the request was sent for the newest proof whose read index the replica has applied.
    pub sent: Option<Sent>,
    /// Ledger time, as the leader last reported it.
    pub clock: LedgerClock,
}

impl Confirmed {
    /// The age of the proof, or `None` if there is none or it is older than [`CONFIRMATION_TTL_MS`].
    #[must_use]
    pub fn age_ms(self, now: Mono) -> Option<u64> {
        let age = now.since_ms(self.sent?.0);
        (age <= CONFIRMATION_TTL_MS).then_some(age)
    }
}

/// A node's replica at one moment, which the shell passes in with every input.
#[derive(Clone, Copy)]
pub struct View<'a> {
    /// The replica.
    pub ledger: &'a Ledger,
    /// What is proved of it.
    pub confirmed: Confirmed,
}

impl View<'_> {
    /// A lower bound for ledger time. The replica's own time stands still while nothing is written.
    pub(crate) fn time(&self, now: Mono) -> LedgerTime {
        self.ledger.time().max(self.confirmed.clock.read(now))
    }

    /// Like [`Self::time`], but returns `None` unless the replica is confirmed.
    pub(crate) fn confirmed_time(&self, now: Mono) -> Option<LedgerTime> {
        self.confirmed.age_ms(now).map(|_| self.time(now))
    }

    /// Calls a function with this view in the form that the divider takes.
    pub(crate) fn divide<R>(&self, with: impl FnOnce(&divider::View<'_>) -> R) -> R {
        let bounds = |account: &AccountId| self.ledger.catalog().bound(account);
        with(&divider::View {
            ledger: self.ledger,
            bounds: &bounds,
            confirmed: self.confirmed.sent,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_proof_counts_once_its_index_is_applied_and_until_it_is_too_old() {
        let mut proofs = Proofs::default();
        assert_eq!(proofs.of_replica(Some(4)).age_ms(Mono(100)), None);
        proofs.note(Sent(Mono(100)), 4);
        proofs.note(Sent(Mono(300)), 5);
        let age = |applied, now| proofs.of_replica(Some(applied)).age_ms(Mono(now));
        assert_eq!(age(4, 400), Some(300), "the newer index is not applied");
        assert_eq!(age(5, 400), Some(100));
        assert_eq!(age(5, 2300), Some(2000));
        assert_eq!(age(5, 2301), None);
    }
}
