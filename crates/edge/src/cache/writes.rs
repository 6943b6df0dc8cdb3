//! The methods by which the driver adds and removes callers and records how fresh the cache is.

use super::source_limiter::Suspicion;
use super::{Denial, PrincipalCache};
use crate::api::Request;
use crate::principal::CachedPrincipal;
use crate::principal::credential::{Hash, PresentedCredential};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use tollgate_core::base::ids::{Revision, Slot};
use tollgate_core::base::time::{LedgerTime, Mono};
use tollgate_core::model::identity::CredentialKinds;
use tollgate_core::protocol::inquiry::CallerIds;
use tollgate_core::protocol::rules::Rule;

impl PrincipalCache {
    pub(crate) fn hash(&self, credential: &str) -> Hash {
        self.hash_keys.hash(credential)
    }

    /// The hash under which the caller of a request is cached.
    #[inline]
    pub(crate) fn hash_of_caller(&self, request: &Request<'_>) -> Hash {
        self.hash_keys.hash_of_caller(request)
    }

    /// Replaces the kinds of credential that are accepted, unless a node has sent newer ones.
    pub(crate) fn set_accepted(&self, accepted: CredentialKinds) {
        if accepted.revision >= self.accepted.load().revision {
            self.accepted.store(Arc::new(accepted));
        }
    }

    /// Records the highest cluster version that a connected node has named.
    pub(crate) fn set_cluster_version(&self, version: u32) {
        self.cluster_version.store(version, Ordering::Relaxed);
    }

    /// True if the cluster's version is known, and is too old for this rule.
    pub(crate) fn lacks(&self, rule: Rule) -> bool {
        !rule.applies_at(self.cluster_version.load(Ordering::Relaxed))
    }

    pub(crate) fn set_open(&self, open: bool) {
        // ORDERING: SeqCst, paired with `Counts::enter`.
        self.open.store(open, Ordering::SeqCst);
    }

    pub(crate) fn set_fresh_at(&self, at: Mono) {
        self.fresh_at.fetch_max(at.0.max(1), Ordering::Relaxed);
    }

    pub(crate) fn set_admits_when_stale(&self, admits: bool) {
        self.admits_when_stale.store(admits, Ordering::Relaxed);
    }

    pub(crate) fn set_silent(&self, slot: Slot, is_silent: bool) {
        self.silent[slot.index()].store(is_silent, Ordering::Relaxed);
    }

    /// Marks the cache as stale until the next confirmation.
    pub(crate) fn doubt(&self) {
        self.fresh_at.store(0, Ordering::Relaxed);
    }

    /// Records that ledger time is `time` at `now`.
    pub(crate) fn set_ledger_time(&self, now: Mono, time: LedgerTime) {
        let ahead = time.0.wrapping_sub(now.0);
        self.ledger_ahead.store(ahead, Ordering::Relaxed);
    }

    /// Records that ledger time most likely is `date` at `now`.
    pub(crate) fn set_date(&self, now: Mono, date: LedgerTime) {
        self.date_ahead
            .store(date.0.wrapping_sub(now.0), Ordering::Relaxed);
    }

    /// The date of usage that is admitted at `now`. A reservation takes it at once, because the
    /// edge's clock drifts until the reservation ends.
    pub(crate) fn date(&self, now: Mono) -> LedgerTime {
        LedgerTime(now.0.wrapping_add(self.date_ahead.load(Ordering::Relaxed)))
    }

    pub(crate) fn set_revisions(&self, acted: Revision, known: Revision) {
        self.incarnation
            .store(acted.incarnation.0, Ordering::Relaxed);
        self.known.store(known.index, Ordering::Relaxed);
        self.acted.store(acted.index, Ordering::Relaxed);
    }

    /// Whether a check of this credential would find a principal or a denial.
    pub(crate) fn knows(&self, hash: Hash) -> bool {
        let known = self.known.load(Ordering::Relaxed);
        self.has(hash)
            || self
                .denials
                .pin()
                .get(&hash)
                .is_some_and(|denial| denial.index >= known)
    }

    /// True if the caller was active since the last call in a way that its usage cells do not show.
    pub(crate) fn take_use(&self, hash: Hash) -> bool {
        self.principals.pin(hash).get().is_some_and(|principal| {
            let next = principal.next.as_ref();
            principal.take_use() | next.is_some_and(|next| next.take_use())
        })
    }

    /// Why this credential was last refused, unless it has been accepted since.
    pub(crate) fn denial(&self, hash: Hash) -> Option<crate::api::Reason> {
        self.denials.pin().get(&hash).map(|denial| denial.reason)
    }

    /// Whom a credential belongs to, whether it is accepted or not.
    pub(crate) fn owner(&self, hash: Hash) -> Option<CallerIds> {
        match self.principals.pin(hash).get() {
            Some(principal) => Some(principal.caller.ids()),
            None => self.denials.pin().get(&hash)?.caller.as_deref().cloned(),
        }
    }

    /// Says how the lookup of this credential counts against its source, or `None` if it is no guess.
    pub(crate) fn suspicion(
        &self,
        hash: Hash,
        presented: &PresentedCredential,
    ) -> Option<Suspicion> {
        match self.denial(hash) {
            _ if presented.is_authenticated() => None,
            None => Some(Suspicion::New),
            Some(crate::api::Reason::CredentialInvalid) => Some(Suspicion::WrongBefore),
            // The credential is genuine, and its license may be active again.
            Some(_) => None,
        }
    }

    /// True if there is a principal under this hash.
    pub(crate) fn has(&self, hash: Hash) -> bool {
        self.principals.pin(hash).get().is_some()
    }

    /// Adds or replaces a principal.
    pub(crate) fn admit(&self, hash: Hash, principal: Arc<CachedPrincipal>) {
        self.principals.insert(hash, principal);
        self.denials.pin().remove(&hash);
    }

    pub(crate) fn deny(&self, hash: Hash, denial: Denial) {
        // Add the denial first, so that a check always finds either it or the principal.
        self.denials.pin().insert(hash, denial);
        self.forget(hash);
    }

    pub(crate) fn forget(&self, hash: Hash) {
        self.principals.remove(hash);
    }

    /// Drops removed principals that no check is reading any more.
    pub(crate) fn sweep(&self) {
        self.principals.sweep();
        self.seats.sweep();
    }

    pub(crate) fn forget_denial(&self, hash: Hash) {
        self.denials.pin().remove(&hash);
    }

    pub(crate) fn principals(&self) -> usize {
        self.principals.len()
    }
}
