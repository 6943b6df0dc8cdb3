//! [`View`]: what an edge has seen of the catalog, and the decision on it: the hot path.
//!
//! Owns the two bounded maps (principals, remembered denials), how fresh they are, the reservations, and the counts. Checks
//! read it on any thread without a lock; only the driver writes. Refuses to wait and to ask: it says
//! [`Cold`] and the caller decides whether to. Next: `driver/mod.rs`, which fills it.

use crate::clock;
use crate::counts::{Counts, Entered};
use crate::credential::{self, Hash, HashKeys};
use crate::decision::{CheckRequest, Outcome, Reason};
use crate::held::{PERMITS, has_anyway, take_anyway};
use crate::hot::Hot;
use crate::principal::{LimitCell, Principal};
use crate::principals::{Pinned, Principals};
use crate::purse::{Passed, Purse, Short};
use crate::reservations::Reservations;
use crate::share::{ShareCell, Shared};
use crate::sources::Sources;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use tollgate_core::catalog::{Allowance, OnUnavailable};
use tollgate_core::ids::{Incarnation, Revision, Slot, Units};
use tollgate_core::message::{Principal as Who, PrincipalLimit};
use tollgate_core::time::{LedgerTime, Mono};
use tollgate_counters::FlatMap;

/// Principals an edge remembers; beyond them the one unused for longest is forgotten.
pub(crate) const PRINCIPALS_MAX: usize = 1_000_000;
/// Denied credentials an edge remembers; beyond them the oldest is forgotten.
pub(crate) const DENIALS_MAX: usize = 65_536;
/// What a refusal for lack of an answer suggests to wait, in ms.
const UNAVAILABLE_RETRY_MS: u64 = 1000;
/// What a source that presents too many unknown credentials is told to wait, in ms.
const SOURCE_RETRY_MS: u64 = 1000;

/// A denial that is remembered.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Denial {
    pub(crate) reason: Reason,
    /// Index of the catalog revision it was computed at; void once the edge knows of a higher one.
    pub(crate) index: u64,
}

/// Whether a check takes or only looks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Mode {
    Take,
    /// As `Take`, by a check that has waited.
    Again {
        /// Rates whose issuers have let it pass.
        passed: Passed,
        /// Those that it has lacked units of before: there it counts as demand already.
        lacked: Passed,
    },
    Peek,
}

/// What was missing for a decision; asking and waiting may bring it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Cold {
    /// Nobody has said yet who this is.
    Unknown(Hash),
    /// A cell holds too little, and no refusal stands.
    Short,
    /// The share of this rate, or of these permits, by its place in the plan, has too little; its issuer may have more.
    Paced(usize),
    /// A window of the caller's limits ended, and the next is not prepared.
    Over(Hash),
    /// Limits count apart whom the check names, and nobody stands there yet.
    Apart(Hash),
    /// No session yet, or no proof that the view is current.
    NotReady,
}

/// What a look at the view gave.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Answer {
    /// The decision; where `cold` stands, the one for a caller that does not wait.
    pub(crate) outcome: Outcome,
    pub(crate) cold: Option<Cold>,
}

impl Answer {
    /// The same as a refusal by this limit, by its place in the plan.
    fn by(mut self, limit: usize) -> Self {
        self.outcome.refused_by = u8::try_from(limit).ok();
        self
    }
}

/// What stands under a caller's hash.
#[derive(Clone)]
struct Entry {
    purse: Purse,
    /// When a window of its limits ends; checks take from the next purse then. 0 where limits tell its checks apart: so the
    /// look that every check takes at the time finds them, and no other pays for it.
    ends_at: LedgerTime,
}

// A word more, and a check would wait for two lines of the cache.
const _: () = assert!(FlatMap::<Entry>::LINE_BYTES == 64);

/// See the module's text.
pub(crate) struct View {
    hash_keys: HashKeys,
    /// Who is in it was named by a node.
    principals: Principals<Entry>,
    /// Anyone can get into it: hashed as std hashes.
    denials: papaya::HashMap<Hash, Denial>,
    pub(crate) sources: Sources,
    pub(crate) reservations: Reservations,
    pub(crate) counts: Counts,
    /// Whether checks are answered at all: from the first session until the edge stops.
    open: AtomicBool,
    /// When the view was last proved current, in ms of the edge's clock; 0: never.
    fresh_at: AtomicU64,
    /// How old that proof may look: less than it may be, as the clock of checks may be late.
    max_stale_ms: u64,
    /// What to add to the edge's clock for the least that ledger time can be, in ms; wraps.
    ledger_ahead: AtomicU64,
    incarnation: AtomicU64,
    /// Index of the catalog revision that was acted on.
    acted: AtomicU64,
    /// Index of the highest catalog revision heard of.
    known: AtomicU64,
    /// For each slot, whether its issuer is silent.
    silent: Box<[AtomicBool]>,
}

impl View {
    pub(crate) fn new(hash_keys: HashKeys, max_stale_ms: u64) -> Self {
        Self {
            sources: Sources::new(hash_keys.words()),
            reservations: Reservations::new(name_of_process(&hash_keys)),
            hash_keys,
            principals: Principals::new(),
            denials: papaya::HashMap::default(),
            counts: Counts::new(),
            open: AtomicBool::new(false),
            fresh_at: AtomicU64::new(0),
            max_stale_ms: max_stale_ms.saturating_sub(clock::LATE_MS),
            ledger_ahead: AtomicU64::new(0),
            incarnation: AtomicU64::new(0),
            acted: AtomicU64::new(0),
            known: AtomicU64::new(0),
            silent: Slot::all().map(|_| AtomicBool::new(false)).collect(),
        }
    }

    /// Decides at `now`, which may be [`clock::LATE_MS`] late. `take` takes from the caller's limits, all or none, if
    /// the caller is known and in time. `with` gets the answer, whom it is about, if that is known, and what was taken.
    /// Both run while the check counts as running, so they must not wait.
    ///
    /// `with` stands in each branch, so that the answer of an allowed check is written where the caller
    /// wants it and nowhere else: copying it about cost a quarter of a check.
    #[inline]
    pub(crate) fn decide<T, R>(
        &self,
        now: Mono,
        request: &CheckRequest<'_>,
        mode: Mode,
        take: impl FnOnce(&Purse) -> Result<T, Short>,
        with: impl FnOnce(Answer, Option<&Purse>, Option<T>) -> R,
    ) -> R {
        let entered = self.counts.enter();
        let fresh_at = self.fresh_at.load(Ordering::Relaxed);
        let stale_ms = now.since_ms(Mono(fresh_at));
        let fresh = fresh_at > 0 && stale_ms <= self.max_stale_ms;
        if !(fresh && self.open.load(Ordering::SeqCst)) {
            let answer = self.cold((fresh_at > 0).then_some(stale_ms), Cold::NotReady);
            leave(entered, &answer);
            return with(answer, None, None);
        }
        let hash = self.hash_keys.hash(request.credential);
        let pinned = self.principals.pin(hash);
        let Some(entry) = pinned.get() else {
            let answer = self.stranger(stale_ms, request.credential, hash);
            leave(entered, &answer);
            return with(answer, None, None);
        };
        let time = self.ledger_time(now);
        if time >= entry.ends_at {
            let at = (now, stale_ms, time);
            return self.decide_elsewhere(entered, (hash, entry), at, request, mode, take, with);
        }
        let about = (now, stale_ms, request.cost.units());
        self.settle(entered, &entry.purse, about, mode, take, with)
    }

    /// Takes from a purse, or only looks, and answers. A part of [`View::decide`], which all of its ways share.
    #[inline(always)]
    fn settle<T, R>(
        &self,
        entered: Entered<'_>,
        purse: &Purse,
        (now, stale_ms, cost): (Mono, u64, Units),
        mode: Mode,
        take: impl FnOnce(&Purse) -> Result<T, Short>,
        with: impl FnOnce(Answer, Option<&Purse>, Option<T>) -> R,
    ) -> R {
        match take(purse) {
            Ok(taken) => {
                let answer = self.final_answer(Some(stale_ms), Reason::Ok, None);
                let result = with(answer, Some(purse), Some(taken));
                entered.leave(Reason::Ok);
                result
            }
            Err(short @ (Short::Pace(..) | Short::Room)) => {
                purse.principal().note_use();
                let answer = self.paced(stale_ms, short, purse.principal(), cost, mode);
                let result = with(answer, Some(purse), None);
                leave(entered, &answer);
                result
            }
            Err(Short::Units(limit)) => {
                purse.principal().note_use();
                let time = self.ledger_time(now);
                let only_looks = mode == Mode::Peek && !self.goes_on_alone(purse.principal().who());
                match remembered((now, time), purse.principal(), (limit, cost), only_looks) {
                    Some((limit, retry)) => {
                        let reason = Reason::QuotaExceeded;
                        let answer = self.final_answer(Some(stale_ms), reason, retry).by(limit);
                        let result = with(answer, Some(purse), None);
                        entered.leave(Reason::QuotaExceeded);
                        result
                    }
                    None => {
                        let answer = self.cold(Some(stale_ms), Cold::Short);
                        let result = with(answer, Some(purse), None);
                        entered.leave_cold();
                        result
                    }
                }
            }
        }
    }

    /// A share of a rate, or of permits, has too little, or too many reservations stand.
    #[cold]
    fn paced(
        &self,
        stale_ms: u64,
        short: Short,
        principal: &Principal,
        units: Units,
        mode: Mode,
    ) -> Answer {
        let Short::Pace(limit, wait_ms) = short else {
            // Nobody need be asked: only the end of one makes room.
            let retry = Some(UNAVAILABLE_RETRY_MS);
            return self.final_answer(Some(stale_ms), Reason::Unavailable, retry);
        };
        let Some(LimitCell::Share(cell)) = principal.cell(limit) else {
            return self.cold(Some(stale_ms), Cold::NotReady);
        };
        let (reason, cost) = match cell.units() {
            Shared::Rate(_) => (Reason::RateLimited, units),
            Shared::Permits(_) => (Reason::ConcurrencyExceeded, PERMITS),
        };
        let refused = |retry| self.final_answer(Some(stale_ms), reason, retry).by(limit);
        let limit_of = principal.who().limits.get(limit);
        if let Some(Allowance::Rate(pace)) = limit_of.map(|limit| limit.allowance)
            && cost > pace.burst
        {
            // It can never pass, however long it waits.
            return refused(None);
        }
        let (passed, is_new) = match mode {
            Mode::Take => (Passed::default(), true),
            Mode::Again { passed, lacked } => (passed, !lacked.has(limit)),
            Mode::Peek => (Passed::default(), false),
        };
        if is_new {
            cell.note_lack(cost);
        }
        let now = clock::now();
        if let Some(retry) = cell.refused_for_ms(now, cost) {
            return refused(Some(sooner(retry, wait_ms)));
        }
        let mut first = limit;
        if let Some((place, rate)) = slowest_rate(principal, now, units, passed) {
            if let Some(retry) = rate.refused_for_ms(now, units) {
                let retry = Some(sooner(retry, rate.comes_in_ms(units)));
                let answer = self.final_answer(Some(stale_ms), Reason::RateLimited, retry);
                return answer.by(place);
            }
            if place != limit && !cell.is_of_permits() {
                first = place;
            }
        }
        let answer = match wait_ms {
            Some(_) => refused(wait_ms),
            None => self.cold(Some(stale_ms), Cold::Paced(limit)),
        };
        // A look asks for nothing.
        let cold = (mode != Mode::Peek).then_some(Cold::Paced(first));
        Answer { cold, ..answer }
    }

    /// As [`View::decide`], where a check does not simply take from its credential's purse: a window ended, or limits
    /// count apart whom it names. On its own, so that other checks do not pay for it.
    #[inline(never)]
    #[allow(
        clippy::too_many_arguments,
        reason = "what `decide` has, and what it found"
    )]
    fn decide_elsewhere<T, R>(
        &self,
        entered: Entered<'_>,
        found: (Hash, &Entry),
        (now, stale_ms, time): (Mono, u64, LedgerTime),
        request: &CheckRequest<'_>,
        mode: Mode,
        take: impl FnOnce(&Purse) -> Result<T, Short>,
        with: impl FnOnce(Answer, Option<&Purse>, Option<T>) -> R,
    ) -> R {
        match self.elsewhere(&mut None, found, time, request) {
            Ok(purse) => {
                let about = (now, stale_ms, request.cost.units());
                self.settle(entered, purse, about, mode, take, with)
            }
            Err(cold) => {
                let answer = self.cold(Some(stale_ms), cold);
                leave(entered, &answer);
                with(answer, None, None)
            }
        }
    }

    /// The purse that such a check takes from, or what is missing. `apart` keeps that of whom the check names.
    fn elsewhere<'p>(
        &self,
        apart: &'p mut Option<Pinned<Entry>>,
        (credential, entry): (Hash, &'p Entry),
        time: LedgerTime,
        request: &CheckRequest<'_>,
    ) -> Result<&'p Purse, Cold> {
        let naming = entry.purse.principal().naming;
        let within = self.hash_keys.within(credential.bits(), naming, request);
        let entry = match within {
            None => entry,
            Some(hash) => {
                let found = apart.insert(self.principals.pin(hash)).get();
                found.ok_or(Cold::Apart(hash))?
            }
        };
        let lasts = |purse: &&Purse| time < purse.principal().ends_at();
        // The next may be over, too: a machine that slept wakes windows later.
        let purse = entry.purse.and_next().find(lasts);
        purse.ok_or_else(|| Cold::Over(within.unwrap_or(credential)))
    }

    /// A credential that is no known principal's.
    #[cold]
    fn stranger(&self, stale_ms: u64, presented: &str, hash: Hash) -> Answer {
        let stale_ms = Some(stale_ms);
        if presented.is_empty() {
            return self.final_answer(stale_ms, Reason::CredentialMissing, None);
        }
        if !credential::is_well_formed(presented) {
            return self.final_answer(stale_ms, Reason::CredentialInvalid, None);
        }
        let known = self.known.load(Ordering::Relaxed);
        match self.denials.pin().get(&hash) {
            Some(denial) if denial.index >= known => {
                self.final_answer(stale_ms, denial.reason, None)
            }
            _ => self.cold(stale_ms, Cold::Unknown(hash)),
        }
    }

    #[inline]
    fn final_answer(&self, stale_ms: Option<u64>, reason: Reason, retry: Option<u64>) -> Answer {
        let revision = self.revision();
        let outcome = Outcome {
            reason,
            retry_after_ms: retry,
            revision,
            stale_ms,
            refused_by: None,
        };
        Answer {
            outcome,
            cold: None,
        }
    }

    #[cold]
    fn cold(&self, stale_ms: Option<u64>, cold: Cold) -> Answer {
        let retry = Some(UNAVAILABLE_RETRY_MS);
        let answer = self.final_answer(stale_ms, Reason::Unavailable, retry);
        Answer {
            cold: Some(cold),
            ..answer
        }
    }

    /// Decides while nobody can be asked, as the caller's limits say; `None` where they do not let it go on, or one has nothing
    /// left that it needs, and of callers that are not known.
    #[cold]
    pub(crate) fn go_on(
        &self,
        now: Mono,
        request: &CheckRequest<'_>,
        mode: Mode,
    ) -> Option<Arc<Principal>> {
        let may_lack = |limit: &PrincipalLimit| limit.on_unavailable == OnUnavailable::Allow;
        let units = request.cost.units();
        self.decide_anyway(now, request, Reason::Emergency, |principal| {
            self.goes_on(now, principal.who())
                && match mode {
                    Mode::Peek => has_anyway(principal, units, may_lack),
                    Mode::Take | Mode::Again { .. } => {
                        self.count_anyway(principal, units, may_lack)
                    }
                }
        })
    }

    /// Whether a caller's limits let its checks go on while its issuer cannot be asked. One that denies lets them use what is
    /// held, as ever, but not on a stale view.
    fn goes_on(&self, now: Mono, who: &Who) -> bool {
        // Permits say nothing of checks, which need none; and where nothing says to go on, none does.
        let says = |limit: &&PrincipalLimit| !matches!(limit.allowance, Allowance::Permits(_));
        let denies = |limit: &PrincipalLimit| limit.on_unavailable == OnUnavailable::Deny;
        let mut limits = who.limits.iter().filter(says);
        !limits.clone().all(denies) && (self.is_ready(now) || !limits.any(denies))
    }

    /// Whether the issuer of a slot has not answered for a while: see `driver/silence.rs`.
    pub(crate) fn is_silent(&self, slot: Slot) -> bool {
        self.silent[slot.index()].load(Ordering::Relaxed)
    }

    /// Whether a caller's checks go on without its issuer, which is silent.
    #[cold]
    pub(crate) fn goes_on_alone(&self, who: &Who) -> bool {
        self.is_silent(Slot::of(who.customer.as_str())) && self.goes_on(clock::of_checks(), who)
    }

    /// Where whom a check names is to stand before [`View::go_on`] can decide; `None` where that would not help.
    #[cold]
    pub(crate) fn to_tell_apart(&self, now: Mono, request: &CheckRequest<'_>) -> Option<Hash> {
        let hash = self.hash(request.credential);
        let pinned = self.principals.pin(hash);
        let entry = pinned.get()?;
        if !self.goes_on(now, entry.purse.principal().who()) {
            return None;
        }
        match self.elsewhere(&mut None, (hash, entry), self.ledger_time(now), request) {
            Err(Cold::Apart(hash)) => Some(hash),
            _ => None,
        }
    }

    /// Counts use that has happened, of every quota what there is and the rest without a lease; `None` of callers that
    /// are not known.
    #[cold]
    pub(crate) fn record(
        &self,
        now: Mono,
        request: &CheckRequest<'_>,
        reason: Reason,
    ) -> Option<Arc<Principal>> {
        self.decide_anyway(now, request, reason, |principal| {
            self.count_anyway(principal, request.cost.units(), |_| true)
        })
    }

    /// As [`take_anyway`], and meters it; whether it was taken.
    fn count_anyway(
        &self,
        principal: &Principal,
        units: Units,
        may_lack: impl Fn(&PrincipalLimit) -> bool,
    ) -> bool {
        let extra = &self.reservations.extra;
        let meter = |unleased| extra.add(principal.who(), units, unleased);
        take_anyway(principal, units, may_lack).map(meter).is_ok()
    }

    /// The caller of a check, however stale the view is, if `admits` does.
    fn decide_anyway(
        &self,
        now: Mono,
        request: &CheckRequest<'_>,
        reason: Reason,
        admits: impl FnOnce(&Principal) -> bool,
    ) -> Option<Arc<Principal>> {
        let entered = self.counts.enter();
        if !self.open.load(Ordering::SeqCst) {
            return None;
        }
        let hash = self.hash(request.credential);
        let pinned = self.principals.pin(hash);
        let entry = pinned.get()?;
        let time = self.ledger_time(now);
        let mut apart = None;
        let purse = if time < entry.ends_at {
            &entry.purse
        } else {
            self.elsewhere(&mut apart, (hash, entry), time, request)
                .ok()?
        };
        let principal = purse.principal();
        if !admits(principal) {
            return None;
        }
        entered.leave(reason);
        Some(principal.clone())
    }

    /// The answer to a source that presents too many unknown credentials.
    pub(crate) fn throttled(&self, answer: &Answer) -> Outcome {
        let retry_after_ms = Some(SOURCE_RETRY_MS);
        Outcome {
            reason: Reason::RateLimited,
            retry_after_ms,
            ..answer.outcome
        }
    }

    /// Counts a decision that was made after waiting.
    pub(crate) fn count(&self, reason: Reason) {
        self.counts.enter().leave(reason);
    }

    /// The catalog revision that was acted on.
    #[inline]
    pub(crate) fn revision(&self) -> Revision {
        Revision {
            incarnation: Incarnation(self.incarnation.load(Ordering::Relaxed)),
            index: self.acted.load(Ordering::Relaxed),
        }
    }

    /// The least that ledger time can be.
    #[inline]
    pub(crate) fn ledger_time(&self, now: Mono) -> LedgerTime {
        LedgerTime(
            now.0
                .wrapping_add(self.ledger_ahead.load(Ordering::Relaxed)),
        )
    }

    /// How old the last proof is that the view was current.
    pub(crate) fn stale_ms(&self, now: Mono) -> Option<u64> {
        let at = self.fresh_at.load(Ordering::Relaxed);
        (at > 0).then(|| now.since_ms(Mono(at)))
    }

    /// Whether checks are answered.
    pub(crate) fn is_ready(&self, now: Mono) -> bool {
        self.open.load(Ordering::SeqCst)
            && self
                .stale_ms(now)
                .is_some_and(|stale| stale <= self.max_stale_ms)
    }
}

/// What only the driver does.
impl View {
    pub(crate) fn hash(&self, credential: &str) -> Hash {
        self.hash_keys.hash(credential)
    }

    pub(crate) fn set_open(&self, open: bool) {
        // ORDERING: SeqCst, paired with `Counts::enter`.
        self.open.store(open, Ordering::SeqCst);
    }

    pub(crate) fn set_fresh_at(&self, at: Mono) {
        self.fresh_at.fetch_max(at.0.max(1), Ordering::Relaxed);
    }

    pub(crate) fn set_silent(&self, slot: Slot, is_silent: bool) {
        self.silent[slot.index()].store(is_silent, Ordering::Relaxed);
    }

    /// Nothing proves any more that the view is current.
    pub(crate) fn doubt(&self) {
        self.fresh_at.store(0, Ordering::Relaxed);
    }

    /// Says what ledger time is at `now`.
    pub(crate) fn set_ledger_time(&self, now: Mono, time: LedgerTime) {
        let ahead = time.0.wrapping_sub(now.0);
        self.ledger_ahead.store(ahead, Ordering::Relaxed);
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

    /// Whether a caller was used since the last call in a way that its meters do not show.
    pub(crate) fn take_use(&self, hash: Hash) -> bool {
        self.principals.pin(hash).get().is_some_and(|entry| {
            let principals = entry.purse.and_next().map(Purse::principal);
            principals.fold(false, |is_used, principal| principal.take_use() | is_used)
        })
    }

    /// Whether a credential's caller stands here.
    pub(crate) fn has(&self, hash: Hash) -> bool {
        self.principals.pin(hash).get().is_some()
    }

    /// Takes in a caller, or gives it another purse.
    pub(crate) fn admit(&self, hash: Hash, purse: Purse) {
        let ends_at = if purse.principal().naming.is_none() {
            purse.principal().ends_at()
        } else {
            LedgerTime(0)
        };
        self.principals.insert(hash, Entry { purse, ends_at });
        self.denials.pin().remove(&hash);
    }

    /// Gives a caller pockets, if its purse can have them.
    pub(crate) fn heat(&self, hash: Hash) -> Option<Arc<Hot>> {
        let (purse, hot) = self.principals.pin(hash).get()?.purse.heated()?;
        self.admit(hash, purse);
        Some(hot)
    }

    /// Takes them from it again.
    pub(crate) fn cool(&self, hash: Hash) {
        let pinned = self.principals.pin(hash);
        if let Some(purse) = pinned.get().and_then(|entry| entry.purse.cooled()) {
            self.admit(hash, purse);
        }
    }

    pub(crate) fn deny(&self, hash: Hash, denial: Denial) {
        // The denial first: in between the credential is either still known or already denied.
        self.denials.pin().insert(hash, denial);
        self.forget(hash);
    }

    pub(crate) fn forget(&self, hash: Hash) {
        self.principals.remove(hash);
    }

    /// Lets go of purses that no check can find any more: see [`Principals::sweep`].
    pub(crate) fn sweep(&self) {
        self.principals.sweep();
    }

    pub(crate) fn forget_denial(&self, hash: Hash) {
        self.denials.pin().remove(&hash);
    }

    pub(crate) fn principals(&self) -> usize {
        self.principals.len()
    }
}

/// A number that no other process has: its keys are drawn at random, and do not follow from their hash.
#[allow(
    clippy::cast_possible_truncation,
    reason = "one half is as good as the other"
)]
fn name_of_process(hash_keys: &HashKeys) -> u64 {
    hash_keys.bits(b"the name of this process") as u64
}

#[inline]
fn leave(entered: Entered<'_>, answer: &Answer) {
    match answer.cold {
        None => entered.leave(answer.outcome.reason),
        Some(_) => entered.leave_cold(),
    }
}

/// A quota had too little: `Some` where its issuer said that nothing is left, with the quota that refuses longest, by its
/// place in the plan, and when to ask again; `None`: ask.
#[inline(never)]
fn remembered(
    (now, time): (Mono, LedgerTime),
    principal: &Principal,
    (limit, cost): (usize, Units),
    only_looks: bool,
) -> Option<(usize, Option<u64>)> {
    use crate::cell::Refused;
    let refusal = |(limit, cell): (&PrincipalLimit, &LimitCell)| {
        let LimitCell::Quota(cell) = cell else {
            return None;
        };
        let whole = limit.allowance.quota().map_or(0, |quota| quota.units);
        Some(match (cell.refused(now, cost)?, cell.ends_at()) {
            // No window ever has so many.
            _ if cost > whole => None,
            (Refused::Now { retry_after_ms }, _) => Some(retry_after_ms),
            (Refused::ForGood, LedgerTime::NEVER) => None,
            // The next window brings new units.
            (Refused::ForGood, ends_at) => Some(ends_at.0.saturating_sub(time.0)),
        })
    };
    let Some(first) = principal.cells().nth(limit).and_then(refusal) else {
        // A look asks for nothing: by the last word there is too little.
        return only_looks.then_some((limit, Some(UNAVAILABLE_RETRY_MS)));
    };
    let lasts = |retry: Option<u64>| retry.unwrap_or(u64::MAX);
    let mut longest = (limit, first);
    for (place, limited) in principal.cells().enumerate() {
        if place != limit
            && let Some(retry) = refusal(limited)
            && lasts(retry) > lasts(longest.1)
        {
            longest = (place, retry);
        }
    }
    Some(longest)
}

/// When there is enough for a check, in ms: from the issuer, or from the share here if it ever has.
fn sooner(issuer_ms: u64, share_ms: Option<u64>) -> u64 {
    share_ms.map_or(issuer_ms, |share_ms| share_ms.min(issuer_ms))
}

/// The caller's rate that has too little for longest, by its issuer's last word, and its place in the plan. It goes first:
/// units of another would be taken for nothing. Those that let the check pass have given it theirs.
#[cold]
fn slowest_rate(
    principal: &Principal,
    now: Mono,
    cost: Units,
    passed: Passed,
) -> Option<(usize, &ShareCell)> {
    let cells = principal.cells().enumerate();
    let short = cells.filter_map(|(limit, (_, cell))| match cell {
        LimitCell::Share(cell) if !(passed.has(limit) || cell.is_of_permits()) => {
            let is_refused =
                cell.issuer_has_at(cost) > now || cell.refused_for_ms(now, cost).is_some();
            (is_refused && cell.level() < cost).then_some((limit, cell))
        }
        _ => None,
    });
    short.max_by_key(|(_, cell)| {
        (
            cell.refused_for_ms(now, cost).is_some(),
            cell.issuer_has_at(cost),
        )
    })
}

/// Whether a check of `cost` would probably pass: units here, or else by the issuer's last word.
#[cold]
pub(crate) fn look(principal: &Principal, now: Mono, cost: Units) -> Result<(), Short> {
    for (place, (limit, cell)) in principal.cells().enumerate() {
        cell.gather_for(cost);
        match cell {
            LimitCell::Quota(cell) => {
                let quota = limit.allowance.quota().map_or(0, |quota| quota.units);
                let here = cell.quota().free() >= cost;
                let elsewhere = cell.refused(now, cost).is_none() && cell.remaining(quota) >= cost;
                if !(here || elsewhere) {
                    return Err(Short::Units(place));
                }
            }
            LimitCell::Share(cell) => {
                let exact = clock::now();
                let is_rate = matches!(cell.units(), Shared::Rate(_));
                if matches!(limit.allowance, Allowance::Rate(pace) if cost > pace.burst) {
                    return Err(Short::Pace(place, None));
                }
                if is_rate && cell.level() < cost && cell.refused_for_ms(exact, cost).is_some() {
                    return Err(Short::Pace(place, cell.comes_in_ms(cost)));
                }
            }
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cell::EdgeCell;
    use crate::principal::Parts;
    use crate::purse::tests::who;
    use std::collections::BTreeMap;
    use tollgate_core::account::{Window, WindowId};
    use tollgate_core::calendar::Calendar;
    use tollgate_core::catalog::Pace;
    use tollgate_core::lessee::{Cell as _, Refusal};
    use tollgate_core::message::LeaseState;
    use tollgate_core::rate::Rate;
    use tollgate_core::sharer::Refused;

    const OWN: &str = "live/acme/-/key=k1/calls/open";

    #[test]
    fn a_guess_that_is_denied_puts_out_nobody_who_stands_at_its_place() {
        let view = View::new(HashKeys::new((1, 2)), 2000);
        let credential = format!("tg_live_{}", "a".repeat(50));
        let who = who("k1", &[(OWN, "requests")]);
        let parts = Parts::gather(&who, &BTreeMap::new(), &[]);
        view.admit(view.hash(&credential), Purse::new(who, &parts));
        let denial = Denial {
            reason: Reason::CredentialInvalid,
            index: 0,
        };
        let proof = !view.hash(&credential).proof;
        let guess = Hash {
            proof,
            ..view.hash(&credential)
        };
        view.deny(guess, denial);
        assert!(view.has(view.hash(&credential)) && !view.has(guess));
        view.deny(view.hash(&credential), denial);
        assert!(!view.has(view.hash(&credential)));
        assert!(view.knows(view.hash(&credential)), "as denied");
    }

    fn day(number: u64) -> LedgerTime {
        LedgerTime((20_000 + number) * 86_400_000)
    }

    /// A caller with a quota for each day, and a view that answers.
    fn daily() -> (View, Who) {
        let view = View::new(HashKeys::new((1, 2)), 600_000);
        view.set_open(true);
        view.set_fresh_at(Mono(10));
        let mut who = Who::clone(&who("k1", &[(OWN, "requests")]));
        let limit = &mut who.limits[0];
        limit.calendar = Some(Calendar::default());
        limit.account = limit
            .account
            .in_window(WindowId::starting(Window::Day, day(0)));
        (view, who)
    }

    #[test]
    fn a_quota_that_is_used_up_tells_when_it_begins_anew() {
        let (view, mut who) = daily();
        let endless = who.limits[0].account.in_window(WindowId::OPEN);
        who.limits.push(PrincipalLimit {
            account: endless,
            calendar: None,
            ..who.limits[0].clone()
        });
        let parts = Parts::gather(&who, &BTreeMap::new(), &[]);
        view.admit(view.hash("k1"), Purse::new(Arc::new(who), &parts));
        view.set_ledger_time(Mono(20), LedgerTime(day(1).0 - 5000));
        let check = CheckRequest::new("k1");
        let refused = |(_, cell): &(_, EdgeCell)| {
            cell.set_refusal(Some(Refusal {
                state: LeaseState::NoneForGood,
                until: None,
                need: 1,
            }));
            let take = |purse: &Purse| purse.take(1, Passed::default());
            let outcome = |answer: Answer, _: Option<&Purse>, _| answer.outcome;
            let outcome = view.decide(Mono(20), &check, Mode::Take, take, outcome);
            assert_eq!(outcome.reason, Reason::QuotaExceeded);
            cell.deposit(9);
            outcome.retry_after_ms
        };
        let told: Vec<_> = parts.accounts.iter().map(refused).collect();
        assert_eq!(told, [Some(5000), None]);
        // Both refuse: tomorrow the other one still does.
        for (_, cell) in &parts.accounts {
            assert!(cell.withdraw(Units::MAX) > 0);
        }
        let take = |purse: &Purse| purse.take(1, Passed::default());
        let outcome = |answer: Answer, _: Option<&Purse>, _| answer.outcome;
        let both = view.decide(Mono(20), &check, Mode::Take, take, outcome);
        assert_eq!((both.retry_after_ms, both.refused_by), (None, Some(1)));
    }

    #[test]
    fn no_issuer_is_asked_for_a_unit_that_another_rate_would_waste() {
        let view = View::new(HashKeys::new((1, 2)), 600_000);
        view.set_open(true);
        view.set_fresh_at(Mono(10));
        let accounts = ["live/acme/-/customer/all/open", OWN];
        let mut who = Who::clone(&who("k1", &accounts.map(|account| (account, "requests"))));
        for limit in &mut who.limits {
            let (rate, burst) = (Rate::per_hour_at_most(1), 1);
            limit.allowance = Allowance::Rate(Pace { rate, burst });
        }
        let parts = Parts::gather(&who, &BTreeMap::new(), &[]);
        view.admit(view.hash("k1"), Purse::new(Arc::new(who), &parts));
        let answer_on = |passed| {
            let take = |purse: &Purse| purse.take(1, passed);
            let answer = |answer: Answer, _: Option<&Purse>, _| answer;
            let mode = Mode::Again {
                passed,
                lacked: passed,
            };
            view.decide(Mono(20), &CheckRequest::new("k1"), mode, take, answer)
        };
        let answer = || answer_on(Passed::default());
        assert_eq!(answer().cold, Some(Cold::Paced(0)));
        parts.shares[1].1.refuse(Refused {
            cost: 1,
            until: Mono(u64::MAX),
            comes_at: Mono(u64::MAX),
        });
        // Its issuer let this one pass, and refused the next.
        let mut second = Passed::default();
        second.add(1);
        assert_eq!(answer_on(second).cold, Some(Cold::Paced(0)));
        assert_eq!(answer().cold, None);
        let refused = answer().outcome;
        assert_eq!(
            (refused.reason, refused.refused_by),
            (Reason::RateLimited, Some(1)),
            "not by the first, which could be asked"
        );
        // The refusal is over, as the limit may have been raised.
        parts.shares[1].1.refuse(Refused {
            cost: 1,
            until: Mono(0),
            comes_at: Mono(u64::MAX),
        });
        assert_eq!(answer().cold, Some(Cold::Paced(1)));
    }

    #[test]
    fn no_check_counts_in_a_prepared_window_that_is_over_too() {
        let (view, who) = daily();
        let credential = format!("tg_live_{}", "a".repeat(50));
        let [today, tomorrow] = [0, 1].map(|number| Arc::new(who.at(day(number))));
        let parts = |who| Parts::gather(who, &BTreeMap::new(), &[]);
        let next = Purse::new(tomorrow.clone(), &parts(&tomorrow));
        let purse = Purse::followed_by(today.clone(), &parts(&today), next);
        view.admit(view.hash(&credential), purse);
        let cold = |time: LedgerTime| {
            view.set_ledger_time(Mono(20), time);
            let check = CheckRequest::new(&credential);
            let take = |purse: &Purse| purse.take(1, Passed::default());
            view.decide(Mono(20), &check, Mode::Take, take, |answer, _, _| {
                answer.cold
            })
        };
        // Empty, but of the right day.
        for time in [day(0), day(1), LedgerTime(day(2).0 - 1)] {
            assert!(matches!(cold(time), Some(Cold::Short)), "{time:?}");
        }
        assert!(matches!(cold(day(2)), Some(Cold::Over(_))));
    }

    #[test]
    fn a_view_ends_earlier_by_as_much_as_the_clock_of_checks_may_be_late() {
        let view = View::new(HashKeys::new((1, 2)), 2000);
        view.set_open(true);
        view.set_fresh_at(Mono(10));
        let reason = |now| {
            let nobody = CheckRequest::new("");
            let now = Mono(now);
            let take = |_: &Purse| unreachable!("nobody is known");
            view.decide(
                now,
                &nobody,
                Mode::Take,
                take,
                |answer, _, _: Option<()>| answer.outcome.reason,
            )
        };
        let last = 10 + 2000 - clock::LATE_MS;
        assert_eq!(reason(last), Reason::CredentialMissing);
        assert_eq!(reason(last + 1), Reason::Unavailable);
        assert!(view.is_ready(Mono(last)) && !view.is_ready(Mono(last + 1)));
    }
}
