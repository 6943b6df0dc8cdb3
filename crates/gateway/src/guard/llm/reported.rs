//! [`Reported`]: what a response has said about its usage so far.

use super::formats::{Count, Meaning};
use super::scanner::Scalar;
use tollgate_core::model::llm::TokenCounts;

/// The tokens of the answer, of a compaction before it, and of an advisor.
pub(super) type Passes = [TokenCounts; 3];

/// The latest value of each [`Count`]. What is not a whole number counts as the largest.
#[derive(Clone, Copy, Default)]
struct Counts([Option<u64>; Count::Total as usize + 1]);

impl Counts {
    fn of(&self, count: Count) -> u64 {
        self.0[count as usize].unwrap_or(0)
    }

    fn has(&self, count: Count) -> bool {
        self.0[count as usize].is_some()
    }

    fn sum(&self, counts: &[Count]) -> u64 {
        counts
            .iter()
            .map(|it| self.of(*it))
            .fold(0, u64::saturating_add)
    }

    fn set(&mut self, count: Count, number: u64) {
        // A server can give its caches in several spellings, and fill only one of them.
        let is_cache = matches!(count, Count::CachedInput | Count::CacheWrite);
        // A later event can have zeros for what it does not repeat.
        let least = if is_cache || number == 0 {
            self.of(count)
        } else {
            0
        };
        self.0[count as usize] = Some(number.max(least));
    }

    fn add(&mut self, other: &Self) {
        for (sum, added) in self.0.iter_mut().zip(other.0) {
            *sum = added.map(|it| it.saturating_add(sum.unwrap_or(0))).or(*sum);
        }
    }

    /// The tokens that caches have read and written.
    fn cached(&self) -> [u64; 2] {
        [
            self.of(Count::CachedInput)
                .max(self.of(Count::OuterCachedInput)),
            self.of(Count::CacheWrite)
                .max(self.of(Count::OuterCacheWrite)),
        ]
    }

    /// The part of [`Count::Input`] that caches have taken.
    fn cached_within_input(&self) -> u64 {
        let outer = self.sum(&[Count::OuterCachedInput, Count::OuterCacheWrite]);
        let all = self
            .sum(&[Count::Input, Count::Output])
            .saturating_add(outer);
        match outer > 0 && self.of(Count::Total) >= all {
            true => 0,
            false => self.cached().into_iter().fold(0, u64::saturating_add),
        }
    }

    fn tokens(&self) -> TokenCounts {
        let [cached_input, written] = self.cached();
        let uncached = self
            .of(Count::Input)
            .saturating_sub(self.cached_within_input());
        let cache_write_1h = self.of(Count::CacheWriteForAnHour).min(written);
        let mut tokens = TokenCounts {
            input: uncached.saturating_add(self.of(Count::OtherInput)),
            cached_input,
            cache_write: written - cache_write_1h,
            cache_write_1h,
            output: self.sum(&[Count::Output, Count::OtherOutput]),
        };
        // Some servers count reasoning only in the total.
        tokens.output = tokens
            .output
            .max(self.of(Count::Total).saturating_sub(tokens.all_input()));
        tokens
    }

    fn is_contradictory(&self) -> bool {
        let parts = self.sum(&[
            Count::Input,
            Count::OtherInput,
            Count::Output,
            Count::OtherOutput,
        ]);
        (self.has(Count::Input) && self.cached_within_input() > self.of(Count::Input))
            || (self.has(Count::Total) && self.of(Count::Total) < parts)
    }
}

/// The passes that a response lists beside its own counts.
#[derive(Default)]
struct ListedPasses {
    /// The sums of the entries that have ended, by their place in [`Passes`].
    sums: [Counts; 3],
    /// The entry that is being read, its place in [`Passes`], and its place in the response.
    open: Counts,
    kind: usize,
    place: (u64, u64),
}

impl ListedPasses {
    fn sums(&self) -> [Counts; 3] {
        let mut sums = self.sums;
        sums[self.kind].add(&self.open);
        sums
    }

    /// Moves on to the entry at this place. A later event repeats the whole list.
    fn enter(&mut self, place: (u64, u64)) {
        if place != self.place {
            let sums = if place.0 == self.place.0 {
                self.sums()
            } else {
                Default::default()
            };
            *self = Self {
                sums,
                place,
                ..Self::default()
            };
        }
    }
}

#[derive(Default)]
pub(super) struct Reported {
    counts: Counts,
    listed: ListedPasses,
    /// The service tier in which the request was served.
    pub(super) tier: Option<String>,
    pub(super) is_finished: bool,
    pub(super) has_error: bool,
    /// True if it has reported usage of a kind that is not charged, or not at its own price.
    pub(super) has_unknown_usage: bool,
    pub(super) is_of_one_answer: bool,
    /// How many events had text, and the number of the last one.
    pub(super) text_pieces: u64,
    last_with_text: u64,
    pub(super) text_bytes: u64,
}

impl Reported {
    pub(super) fn note(
        &mut self,
        meaning: Meaning,
        Scalar {
            start,
            bytes,
            place,
            ..
        }: Scalar<'_>,
    ) {
        let number = || {
            let digits = start.strip_suffix(b".0").unwrap_or(start);
            str::from_utf8(digits).ok()?.parse::<u64>().ok()
        };
        match meaning {
            Meaning::Count(count) => self.counts.set(count, number().unwrap_or(u64::MAX)),
            Meaning::CountOfPass(count) => {
                self.listed.enter(place);
                self.listed.open.set(count, number().unwrap_or(u64::MAX));
            }
            Meaning::KindOfPass => {
                self.listed.enter(place);
                match start {
                    b"compaction" => self.listed.kind = 1,
                    b"advisor_message" => self.listed.kind = 2,
                    // The response's own counts have these already.
                    b"message" => {}
                    _ => self.has_unknown_usage = true,
                }
            }
            // Anthropic reports its fast mode beside the tier.
            Meaning::Tier if self.tier.as_deref() != Some("fast") && bytes > 0 => {
                self.tier = Some(String::from_utf8_lossy(start).to_ascii_lowercase());
            }
            Meaning::UnknownUsage => self.has_unknown_usage |= number() > Some(0),
            Meaning::UsageOfOneAnswer => self.is_of_one_answer = true,
            Meaning::Error => self.has_error |= !matches!(start, b"" | b"false" | b"0"),
            Meaning::Finished => self.is_finished |= bytes > 0,
            Meaning::Text if bytes > 0 => {
                self.text_pieces += u64::from(self.last_with_text != place.0);
                self.last_with_text = place.0;
                self.text_bytes += bytes;
            }
            Meaning::Tier | Meaning::Text | Meaning::Content => {}
        }
    }

    pub(super) fn has_input(&self) -> bool {
        self.counts.has(Count::Input) || self.counts.has(Count::OtherInput)
    }

    /// True if it has all the counts of a call that does or does not produce output.
    pub(super) fn has_counts(&self, has_output: bool) -> bool {
        let has_total = self.counts.has(Count::Total);
        match has_output {
            true => self.has_input() && (has_total || self.counts.has(Count::Output)),
            false => self.has_input() || has_total,
        }
    }

    pub(super) fn is_contradictory(&self) -> bool {
        self.counts.is_contradictory()
    }

    pub(super) fn passes(&self, has_output: bool) -> Passes {
        let ([_, compaction, advisor], mut own) = (self.listed.sums(), self.counts);
        if !has_output && !self.has_input() {
            own.set(Count::Input, own.of(Count::Total));
        }
        [own, compaction, advisor].map(|it| it.tokens())
    }
}
