//! [`SeatQuestions`]: the questions about seats that have no answer yet, and the checks that wait for
//! them. There is one question for each seat, and it is repeated until it is answered or abandoned.

use crate::driver::Wake;
use crate::driver::leases::WAITERS_MAX;
use crate::principal::credential::Hash;
use std::collections::{BTreeMap, BTreeSet};
use tollgate_core::base::time::Mono;
use tollgate_core::model::account::Name;
use tollgate_core::protocol::seats::{SEAT_ASKS_MAX, SeatAsk, SeatId, SeatIntent};

/// The most open questions.
const QUESTIONS_MAX: usize = 16_384;
/// The most questions that are sent in one round of the driver.
const SENT_AT_ONCE: usize = 8 * SEAT_ASKS_MAX;
/// An unanswered question is repeated after this time, in ms.
const REPEAT_MS: u64 = 300;
/// A question that no check waits for is abandoned at this age, in ms.
const ABANDON_MS: u64 = 5000;

/// A seat, with its hash in the cache and the customer whose changes affect it.
#[derive(Clone, Debug)]
pub(crate) struct Seating {
    pub(crate) hash: Hash,
    pub(crate) seat: SeatId,
    pub(crate) customer: Name,
}

/// An open question.
pub(super) struct SeatQuestion {
    pub(super) seating: Seating,
    /// When it was first asked. The times in an answer count from here, whichever copy was answered.
    pub(super) since: Mono,
    pub(super) waiting: Vec<Wake>,
    intent: SeatIntent,
    send_at: Mono,
    was_sent: bool,
}

/// The result of [`SeatQuestions::take_due`].
#[derive(Default)]
pub(super) struct Due {
    pub(super) asks: Vec<SeatAsk>,
    /// True if one of `asks` was sent before without a usable answer.
    pub(super) has_repeats: bool,
    pub(super) abandoned: Vec<Hash>,
}

/// The open questions, by number, by seat and by when they are sent next.
#[derive(Default)]
pub(super) struct SeatQuestions {
    last_number: u64,
    open: BTreeMap<u64, SeatQuestion>,
    numbers: BTreeMap<Hash, u64>,
    schedule: BTreeSet<(Mono, u64)>,
    /// The number of waiting checks.
    waiting: usize,
}

impl SeatQuestions {
    pub(super) fn len(&self) -> usize {
        self.open.len()
    }

    pub(super) fn is_empty(&self) -> bool {
        self.open.is_empty()
    }

    pub(super) fn hash_of(&self, number: u64) -> Option<Hash> {
        Some(self.open.get(&number)?.seating.hash)
    }

    /// Opens a question, or joins the open one. Returns `wake` if there is no room for it.
    #[must_use]
    pub(super) fn ask(
        &mut self,
        now: Mono,
        seating: Seating,
        intent: SeatIntent,
        wake: Option<Wake>,
    ) -> Option<Wake> {
        let former = self.numbers.get(&seating.hash).copied();
        if (former.is_none() && self.len() >= QUESTIONS_MAX)
            || (wake.is_some() && self.waiting >= WAITERS_MAX)
        {
            return wake;
        }
        if let Some(question) = former.and_then(|number| self.open.get_mut(&number))
            && question.intent >= intent
        {
            self.waiting += usize::from(wake.is_some());
            question.waiting.extend(wake);
            return None;
        }
        // A stronger intent gets a new number, so that the answer to the weaker one is ignored.
        let weaker = former.and_then(|number| self.close(number));
        let mut waiting = weaker.map(|weaker| weaker.waiting).unwrap_or_default();
        waiting.extend(wake);
        self.last_number += 1;
        let question = SeatQuestion {
            seating,
            since: now,
            waiting,
            intent,
            send_at: now,
            was_sent: false,
        };
        self.insert(self.last_number, question);
        None
    }

    fn insert(&mut self, number: u64, question: SeatQuestion) {
        self.waiting += question.waiting.len();
        self.numbers.insert(question.seating.hash, number);
        self.schedule.insert((question.send_at, number));
        self.open.insert(number, question);
    }

    pub(super) fn close(&mut self, number: u64) -> Option<SeatQuestion> {
        let question = self.open.remove(&number)?;
        self.waiting -= question.waiting.len();
        self.numbers.remove(&question.seating.hash);
        self.schedule.remove(&(question.send_at, number));
        Some(question)
    }

    pub(super) fn repeat_at(&mut self, number: u64, send_at: Mono) {
        if let Some(mut question) = self.close(number) {
            question.send_at = send_at;
            self.insert(number, question);
        }
    }

    /// Takes the questions that are to be sent now, and schedules their repetition.
    pub(super) fn take_due(&mut self, now: Mono) -> Due {
        let mut due = Due::default();
        while due.asks.len() < SENT_AT_ONCE
            && let Some(&(_, number)) = self.schedule.first().filter(|(at, _)| *at <= now)
            && let Some(mut question) = self.close(number)
        {
            question.waiting.retain(|wake| !wake.is_canceled());
            if question.waiting.is_empty() && now.since_ms(question.since) >= ABANDON_MS {
                due.abandoned.push(question.seating.hash);
                continue;
            }
            due.has_repeats |= std::mem::replace(&mut question.was_sent, true);
            due.asks.push(SeatAsk {
                number,
                seat: question.seating.seat.clone(),
                intent: question.intent,
            });
            question.send_at = now.plus_ms(REPEAT_MS);
            self.insert(number, question);
        }
        due
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures_channel::oneshot;
    use tollgate_core::model::account::Environment;

    fn seating(place: u64) -> Seating {
        let name = Name::new("acme").unwrap();
        Seating {
            hash: Hash { place, proof: 0 },
            seat: SeatId {
                license: name.clone(),
                environment: Environment::Live,
                user: name.clone(),
            },
            customer: name,
        }
    }

    #[test]
    fn a_claim_replaces_a_look_and_is_repeated_while_a_check_waits() {
        let mut questions = SeatQuestions::default();
        let (wake, woken) = oneshot::channel();
        for (intent, wake) in [
            (SeatIntent::Look, Some(wake)),
            (SeatIntent::Claim, None),
            (SeatIntent::Renew, None),
        ] {
            assert!(questions.ask(Mono(0), seating(1), intent, wake).is_none());
        }
        assert_eq!(questions.hash_of(1), None);
        let mut sent = |now| {
            let due = questions.take_due(Mono(now));
            let intents: Vec<_> = due.asks.iter().map(|ask| ask.intent).collect();
            (intents, due.has_repeats, due.abandoned.len())
        };
        assert_eq!(sent(0), (vec![SeatIntent::Claim], false, 0));
        assert_eq!(sent(REPEAT_MS - 1), (vec![], false, 0));
        assert_eq!(sent(ABANDON_MS), (vec![SeatIntent::Claim], true, 0));
        drop(woken);
        assert_eq!(sent(ABANDON_MS + REPEAT_MS), (vec![], false, 1));
        assert!(questions.is_empty() && questions.waiting == 0);
    }

    #[test]
    fn a_crowd_of_users_is_bounded() {
        let mut questions = SeatQuestions::default();
        let mut is_asked = |place, wake| {
            let refused = questions.ask(Mono(0), seating(place), SeatIntent::Claim, wake);
            refused.is_none()
        };
        let wake = || Some(oneshot::channel().0);
        assert!((0..QUESTIONS_MAX as u64).all(|place| is_asked(place, None)));
        assert!(!is_asked(u64::MAX, wake()));
        assert!(is_asked(0, wake()), "an open question can be joined");
    }
}
