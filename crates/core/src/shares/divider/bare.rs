//! [`BareBuckets`] holds the quiet subjects of one rate: a level and two times for each, under its hash.
//!
//! A bare bucket is the compact form of an allocation that has no shares and no waiting checks. It is
//! forgotten once it is full, because a subject that was never seen has a full bucket too.
//! `subjects.rs` converts between the two forms.

use super::refunds::Refunds;
use crate::base::time::Mono;
use crate::model::account::AccountId;
use crate::model::rate::Bucket;
use crate::model::share::Share;
use crate::model::subject::SubjectHash;
use crate::protocol::command::SubjectLine;
use std::collections::BTreeMap;

/// What a bare bucket counts as in the budget. It has 32 bytes, in a tree whose nodes are two thirds full.
pub const BARE_BUCKET_BYTES: u64 = 56;
/// What a rate with bare buckets counts as itself, if it is one of the plain rate limiter. Its callers can
/// invent any number of those.
const LIMITER_RATE_BYTES: u64 = 1024;
/// The pause between two rounds of the sweep that forgets full buckets.
const ROUND_PAUSE_MS: u64 = 1000;
/// The pause between two steps of a round.
const STEP_PAUSE_MS: u64 = 10;

/// The bucket of one quiet subject.
#[derive(Clone, Copy, Debug)]
pub(super) struct Bare {
    /// See [`Bucket::contents`].
    contents: (u64, Mono),
    /// When the bucket is full, under this and all earlier limits.
    pub(super) full_at: Mono,
}

impl Bare {
    /// Stores a bucket for a whole rate. It is not forgotten before `kept_until`.
    pub(super) fn new(now: Mono, mut bucket: Bucket, kept_until: Mono) -> Self {
        let fills_ms = bucket.ms_until(now, bucket.cap()).unwrap_or(0);
        Self {
            contents: bucket.contents(),
            full_at: kept_until.max(now.plus_ms(fills_ms)),
        }
    }

    pub(super) fn bucket(self, whole: Share) -> Bucket {
        Bucket::holding(self.contents, whole.refill, whole.cap)
    }
}

/// The bare buckets of one rate.
pub(super) struct BareBuckets {
    /// The rate that the buckets refill by.
    whole: Share,
    buckets: BTreeMap<SubjectHash, Bare>,
    /// The recent grants to all of these subjects.
    pub(super) refunds: Refunds,
    /// Where the sweep continues, or `None` between two rounds.
    sweep_from: Option<SubjectHash>,
    /// The earliest time at which there is something to forget, among what this round has seen or missed.
    earliest: Mono,
    /// The time of this rate's entry in the schedule of sweeps.
    pub(super) due: Option<Mono>,
}

impl BareBuckets {
    pub(super) fn new(whole: Share) -> Self {
        Self {
            whole,
            buckets: BTreeMap::new(),
            refunds: Refunds::default(),
            sweep_from: None,
            earliest: Mono(u64::MAX),
            due: None,
        }
    }

    pub(super) fn len(&self) -> usize {
        self.buckets.len()
    }

    /// What the buckets count as in the budget.
    pub(super) fn bytes(&self, rate: &AccountId) -> u64 {
        let is_invented = !self.buckets.is_empty() && rate.is_of_limiter();
        let own = if is_invented { LIMITER_RATE_BYTES } else { 0 };
        (self.len() as u64)
            .saturating_mul(BARE_BUCKET_BYTES)
            .saturating_add(own)
    }

    /// The bucket of a subject, unless it is full.
    pub(super) fn get(&self, now: Mono, subject: SubjectHash) -> Option<Bare> {
        let bare = self.buckets.get(&subject).copied();
        bare.filter(|bare| now < bare.full_at)
    }

    pub(super) fn remove(&mut self, subject: SubjectHash) {
        self.buckets.remove(&subject);
    }

    /// Stores the bucket of a subject, unless it is full.
    pub(super) fn insert(&mut self, now: Mono, subject: SubjectHash, bare: Bare) {
        if now < bare.full_at {
            self.buckets.insert(subject, bare);
        }
        self.earliest = self.earliest.min(now);
    }

    /// Adds the handed-over buckets. A subject that this issuer has served keeps its level, which may
    /// have started full.
    pub(super) fn inherit(
        &mut self,
        now: Mono,
        inherited: impl Iterator<Item = (SubjectHash, Bare)>,
    ) {
        let served = std::mem::take(&mut self.buckets);
        self.buckets = inherited.filter(|(_, bare)| now < bare.full_at).collect();
        for (subject, mut bare) in served {
            if let Some(inherited) = self.buckets.get(&subject) {
                bare.full_at = bare.full_at.max(inherited.full_at);
            }
            self.buckets.insert(subject, bare);
        }
        self.earliest = now;
    }

    /// Follows a change of the limit, as [`Bucket::reshape`] does for each bucket.
    pub(super) fn set_whole(&mut self, now: Mono, whole: Share) {
        let before = std::mem::replace(&mut self.whole, whole);
        if before == whole {
            return;
        }
        self.refunds = Refunds::default();
        for bare in self.buckets.values_mut().filter(|bare| now < bare.full_at) {
            let mut bucket = bare.bucket(before);
            bucket.reshape(now, whole.refill, whole.cap);
            *bare = Bare::new(now, bucket, bare.full_at);
        }
    }

    /// The buckets that are not full, for the next issuer.
    pub(super) fn lines(&self, now: Mono) -> Vec<SubjectLine> {
        let kept = self.buckets.iter().filter(|(_, bare)| now < bare.full_at);
        let line = |(subject, bare): (&SubjectHash, &Bare)| SubjectLine {
            subject: *subject,
            parts: bare.bucket(self.whole).parts(now),
            kept_ms: bare.full_at.since_ms(now),
        };
        kept.map(line).collect()
    }

    /// Looks at up to `steps` buckets and forgets the full ones. Returns how many steps are left.
    pub(super) fn sweep(&mut self, now: Mono, steps: usize) -> usize {
        let from = self.sweep_from.take().unwrap_or_else(|| {
            self.earliest = Mono(u64::MAX);
            self.refunds.forget_old(now);
            SubjectHash::default()
        });
        let (mut buckets, mut full, mut left) = (self.buckets.range(from..), Vec::new(), steps);
        for (subject, bare) in buckets.by_ref().take(steps) {
            match bare.full_at <= now {
                true => full.push(*subject),
                false => self.earliest = self.earliest.min(bare.full_at),
            }
            left = left.saturating_sub(1);
        }
        self.sweep_from = buckets.next().map(|(subject, _)| *subject);
        full.into_iter().for_each(|subject| self.remove(subject));
        left
    }

    /// When the sweep should next run, or `None` if nothing is left.
    pub(super) fn next_sweep(&self, now: Mono) -> Option<Mono> {
        if self.sweep_from.is_some() {
            return Some(now.plus_ms(STEP_PAUSE_MS));
        }
        let soon = now.plus_ms(ROUND_PAUSE_MS);
        match (self.refunds.is_empty(), self.buckets.is_empty()) {
            (false, _) => Some(soon),
            (true, false) => Some(soon.max(self.earliest)),
            (true, true) => None,
        }
    }
}
