//! [`WaitingChecks`] tracks the checks that found their cell empty and wait for the issuer.
//!
//! For a rate, each check asks the issuer's central bucket. An answer is used once, and only within
//! [`WaitingChecks::ttl_ms`] of when the check began to wait.
//!
//! [`AskQueue`] keeps abuse cheap for the cluster. An account may have several asks in flight while
//! they succeed, and otherwise only one. After a refusal it sends none until the retry time. The
//! remaining checks queue up and wait for a share. An edge with a share of a saturated rate does
//! not ask at all ([`super::row`]).

use crate::base::ids::{AskNo, Rev, Slot, Units};
use crate::base::time::Mono;
use crate::model::account::AccountId;
use crate::model::share::{ASK_TTL_MS, distance_factor, patience_ms};
use crate::planted::planted;
use crate::protocol::message::{ASKS_MAX, AskAnswer};
use std::collections::BTreeMap;

/// The most checks of one account that queue behind its asks. Further ones are refused at once.
const BEHIND_MAX: usize = 1024;

/// The longest that a refusal is cached, because the limit may be raised.
const REFUSAL_MS: u64 = 1000;

/// For this long after the issuer had too few units, a queued check that times out is attributed to
/// the rate. A refusal is cached for up to half of this time, during which no ask is sent.
const PRESSED_MS: u64 = 2 * REFUSAL_MS;

/// A refusal because a rate has too few units.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Refused {
    /// The refusal applies to checks of at least this cost, and says nothing about cheaper ones.
    pub cost: Units,
    /// Until when the refusal can be reused without asking again.
    pub until: Mono,
    /// When the units will be available.
    pub comes_at: Mono,
}

impl Refused {
    /// A refusal of any cost that expires at once, used when too many checks are waiting.
    pub(super) fn all(now: Mono) -> Self {
        Self {
            cost: 0,
            until: now,
            comes_at: now,
        }
    }
}

/// The result for a check that waited.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AskEnd {
    /// The check may pass. This result is valid once, immediately.
    Passes,
    /// A new share arrived, or the issuer changed, so try the cell again.
    LookAgain,
    /// The limit has too few units.
    Refused(Refused),
    /// The issuer did not answer in time, or could not tell.
    Unanswered,
}

struct WaitingCheck {
    account: AccountId,
    cost: Units,
    since: Mono,
    /// The revision of the cell's share when the check began to wait.
    rev: Rev,
}

/// All waiting checks of an edge, oldest first.
#[derive(Default)]
pub(super) struct WaitingChecks {
    last: AskNo,
    /// The lowest number has waited longest.
    waiting: BTreeMap<AskNo, WaitingCheck>,
    pub(super) round_trip_ms: u64,
}

impl WaitingChecks {
    pub(super) fn ttl_ms(&self) -> u64 {
        patience_ms(ASK_TTL_MS, self.round_trip_ms)
    }

    pub(super) fn is_empty(&self) -> bool {
        self.waiting.is_empty()
    }

    /// Every check that waits, with its account.
    pub(super) fn waiting(&self) -> impl Iterator<Item = (AskNo, &AccountId)> {
        let waiting = self.waiting.iter();
        waiting.map(|(number, waiting)| (*number, &waiting.account))
    }

    /// Registers a waiting check. `rev` is the revision of its cell's share.
    pub(super) fn draw(&mut self, now: Mono, account: &AccountId, cost: Units, rev: Rev) -> AskNo {
        self.last = self.last.next();
        let waiting = WaitingCheck {
            account: account.clone(),
            cost,
            since: now,
            rev,
        };
        self.waiting.insert(self.last, waiting);
        self.last
    }

    /// For how long a check has waited.
    pub(super) fn waited_ms(&self, now: Mono, number: AskNo) -> u64 {
        let waiting = self.waiting.get(&number);
        waiting.map_or(0, |waiting| now.since_ms(waiting.since))
    }

    /// Handles an answer. Returns `None` if the check has already ended. `has_news` says whether an
    /// account's share covers a cost, or is newer than a revision.
    pub(super) fn answer(
        &mut self,
        now: Mono,
        answer: &AskAnswer,
        has_news: impl FnOnce(&AccountId, Units, Rev) -> bool,
    ) -> Option<(AccountId, AskEnd)> {
        let waiting = self.waiting.get(&answer.number)?;
        if now.since_ms(waiting.since) >= self.ttl_ms() {
            return None;
        }
        let end = match answer.retry_ms {
            None => AskEnd::Passes,

            // The issuer's bucket may be empty because its units went into the share that just
            // arrived.
            Some(_) if has_news(&waiting.account, waiting.cost, waiting.rev) => AskEnd::LookAgain,
            Some(AskAnswer::ASK_AGAIN) => AskEnd::Unanswered,
            Some(retry_ms) => AskEnd::Refused(Refused {
                cost: waiting.cost,
                until: now.plus_ms(retry_ms.min(REFUSAL_MS)),
                comes_at: now.plus_ms(retry_ms),
            }),
        };
        let account = waiting.account.clone();
        planted!(ask_answer_used_twice, {
            return Some((account, end));
        });
        self.waiting.remove(&answer.number);
        Some((account, end))
    }

    /// Removes the next check that has timed out.
    pub(super) fn expire(&mut self, now: Mono) -> Option<(AskNo, AccountId)> {
        let (ttl_ms, first) = (self.ttl_ms(), self.waiting.first_entry()?);
        if now.since_ms(first.get().since) < ttl_ms {
            return None;
        }
        let (number, waiting) = first.remove_entry();
        Some((number, waiting.account))
    }

    pub(super) fn end(&mut self, number: AskNo) {
        self.waiting.remove(&number);
    }

    /// Ends every check that waits.
    pub(super) fn end_all(&mut self) -> impl Iterator<Item = AskNo> + use<> {
        std::mem::take(&mut self.waiting).into_keys()
    }

    /// Ends every check that waits for the issuer of a slot.
    pub(super) fn end_slot(&mut self, slot: Slot) -> Vec<(AskNo, AccountId)> {
        let of_slot = |waiting: &WaitingCheck| waiting.account.slot() == slot;
        let waiting = self.waiting.iter().filter(|(_, waiting)| of_slot(waiting));
        let ended = waiting.map(|(number, waiting)| (*number, waiting.account.clone()));
        let ended = ended.collect();
        self.waiting.retain(|_, waiting| !of_slot(waiting));
        ended
    }
}

/// Limits how many asks of one account are in flight, and queues its other checks.
pub(super) struct AskQueue {
    /// The asks in flight. The flag is true if the check was not queued first, so that the issuer
    /// had its full timeout.
    asked: Vec<(AskNo, bool)>,
    /// The current limit on asks in flight.
    most: usize,
    /// What that limit is while asks succeed.
    widest: usize,
    /// The queued checks, with their costs and the same flag.
    behind: Vec<(AskNo, Units, bool)>,
    /// The last refusal.
    refused: Refused,
    /// When the issuer last answered an ask, unless it could not tell.
    answered_at: Option<Mono>,
    /// When the issuer last had too few units for an ask.
    lacked_at: Option<Mono>,
    /// True if the ask that ends next was answered, although only with "ask again".
    is_put_off: bool,
}

impl AskQueue {
    pub(super) fn new() -> Self {
        Self {
            asked: Vec::new(),
            most: ASKS_MAX,
            widest: ASKS_MAX,
            behind: Vec::new(),
            refused: Refused::all(Mono(0)),
            answered_at: None,
            lacked_at: None,
            is_put_off: false,
        }
    }

    /// Returns an immediate refusal if the last refusal still applies or the queue is full.
    pub(super) fn refuses(&self, now: Mono, cost: Units) -> Option<Refused> {
        if now < self.refused.until && cost >= self.refused.cost {
            return Some(self.refused);
        }
        (self.behind.len() >= BEHIND_MAX).then(|| Refused::all(now))
    }

    /// Lets a distant edge make as many asks in a second as a near one. An old refusal no longer holds
    /// it back either, because it would take many of its round trips to widen the limit again.
    pub(super) fn allow_for(&mut self, now: Mono, round_trip_ms: u64) {
        let is_wide = self.most == self.widest;
        self.widest = ASKS_MAX.saturating_mul(distance_factor(round_trip_ms));
        let has_rested = self.asked.is_empty()
            && (self.lacked_at).is_some_and(|at| now.since_ms(at) > PRESSED_MS);
        self.most = if is_wide || has_rested {
            self.widest
        } else {
            self.most.min(self.widest)
        };
    }

    pub(super) fn push(&mut self, number: AskNo, cost: Units) {
        let at_once = self.asked.len() < self.most;
        self.behind.push((number, cost, at_once));
    }

    /// Takes the next check to ask for. It is the newest, because the oldest is about to time out.
    pub(super) fn next(&mut self) -> Option<(AskNo, Units)> {
        if self.asked.len() >= self.most {
            return None;
        }
        let (number, cost, at_once) = self.behind.pop()?;
        self.asked.push((number, at_once));
        Some((number, cost))
    }

    /// Removes and returns all queued checks.
    pub(super) fn take_behind(&mut self) -> Vec<AskNo> {
        self.behind.drain(..).map(|(number, ..)| number).collect()
    }

    /// Removes and returns all checks, whether they have asked or are queued.
    pub(super) fn take_all(&mut self) -> Vec<AskNo> {
        let mut all = self.take_behind();
        all.extend(self.asked.drain(..).map(|(number, _)| number));
        all
    }

    /// Removes the queued checks that the refusal of `ask` also applies to. If the retry time is
    /// immediate, that ask had only waited too long here, and newer checks keep waiting.
    pub(super) fn take_refused(&mut self, now: Mono, ask: AskNo, refused: Refused) -> Vec<AskNo> {
        let was_late = refused.comes_at.since_ms(now) == 1;
        let is_meant = |(number, cost, _): &mut (AskNo, Units, bool)| {
            *cost >= refused.cost && !(was_late && *number > ask)
        };
        let taken = self.behind.extract_if(.., is_meant);
        taken.map(|(number, ..)| number).collect()
    }

    /// True if a check's ask is in flight, and false if it is only queued.
    pub(super) fn was_asked(&self, number: AskNo) -> bool {
        self.asked.iter().any(|(asked, _)| *asked == number)
    }

    /// Records an answer from the issuer.
    pub(super) fn note_answer(&mut self, now: Mono, answer: &AskAnswer) {
        self.is_put_off = answer.retry_ms == Some(AskAnswer::ASK_AGAIN);
        self.answered_at = (!self.is_put_off).then_some(now);
        if answer.lacked {
            self.lacked_at = Some(now);
        }
    }

    /// True if the issuer answered any ask during the wait of a check that times out now.
    pub(super) fn were_answered(&self, now: Mono, ttl_ms: u64) -> bool {
        self.answered_at
            .is_some_and(|at| now.since_ms(at) <= ttl_ms)
    }

    /// True if a check had to queue while the issuer was short of units.
    pub(super) fn was_crowded_out(&self, now: Mono, number: AskNo) -> bool {
        !self.asked.contains(&(number, true))
            && self
                .lacked_at
                .is_some_and(|at| now.since_ms(at) <= PRESSED_MS)
    }

    /// Removes a finished check and adjusts the limit on asks in flight.
    pub(super) fn note_end(&mut self, number: AskNo, end: AskEnd) {
        self.asked.retain(|(asked, _)| *asked != number);
        self.behind.retain(|(behind, ..)| *behind != number);
        let is_put_off = std::mem::take(&mut self.is_put_off);
        match end {
            AskEnd::Passes => self.most = self.most.saturating_mul(2).min(self.widest),
            AskEnd::LookAgain => {}
            AskEnd::Unanswered if is_put_off => {}
            AskEnd::Unanswered => self.most = 1,
            AskEnd::Refused(refused) => {
                self.most = 1;
                self.refused = refused;
            }
        }
    }

    pub(super) fn forget_refusal(&mut self) {
        (self.refused, self.most) = (Refused::all(Mono(0)), self.widest);
    }

    /// Forgets everything, because the slot has a new issuer.
    pub(super) fn reset(&mut self) {
        *self = Self::new();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_check_that_had_no_time_left_is_refused_without_those_that_came_after_it() {
        let now = Mono(5000);
        let behind = |retry_ms| {
            let mut ask_queue = AskQueue::new();
            [1, 3]
                .into_iter()
                .for_each(|number| ask_queue.push(AskNo(number), 1));
            let refused = Refused {
                comes_at: now.plus_ms(retry_ms),
                ..Refused::all(now)
            };
            ask_queue.take_refused(now, AskNo(2), refused)
        };
        assert_eq!(behind(1), [AskNo(1)]);
        assert_eq!(behind(2), [AskNo(1), AskNo(3)]);
    }

    #[test]
    fn only_checks_behind_others_are_crowded_out_however_many_have_given_up_before() {
        let (mut ask_queue, now) = (AskQueue::new(), Mono(5000));
        let refused = AskEnd::Refused(Refused::all(now));
        let answer = AskAnswer {
            number: AskNo(0),
            retry_ms: Some(1),
            lacked: true,
        };
        ask_queue.note_answer(now, &answer);
        ask_queue.note_end(AskNo(0), refused);
        for number in 1..=3 {
            ask_queue.push(AskNo(number), 1);
            ask_queue.next();
        }
        assert!(
            !ask_queue.was_crowded_out(now, AskNo(1)),
            "the way may be long"
        );
        ask_queue.note_end(AskNo(2), refused);
        ask_queue.note_end(AskNo(1), AskEnd::Unanswered);
        assert_eq!(ask_queue.next(), Some((AskNo(3), 1)));
        assert!(ask_queue.was_crowded_out(now, AskNo(3)));
        assert!(!ask_queue.was_crowded_out(now.plus_ms(PRESSED_MS + 1), AskNo(3)));
    }
}
