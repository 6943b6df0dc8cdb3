//! [`SeatClaims`]: asks the nodes about the seats of users, and keeps the cache's answers current.
//!
//! A check without an answer asks here and waits. A check that uses an old answer has it renewed in
//! the background. When a customer changes in the catalog, which a release also causes, all of its
//! seats are looked up again, and the cache reaches the new revision only after that.

mod questions;

pub(crate) use questions::Seating;

use super::interface::Replies;
use super::links::Links;
use super::{DriverReply, Output, Wake};
use crate::cache::seats::{SeatCache, SeatStatus, SeatView};
use crate::principal::credential::Hash;
use questions::{SeatQuestion, SeatQuestions};
use std::collections::{BTreeMap, BTreeSet, HashMap};
use tollgate_core::base::ids::{NodeId, Revision};
use tollgate_core::base::tagged::Tagged;
use tollgate_core::base::time::Mono;
use tollgate_core::model::account::Name;
use tollgate_core::protocol::message::EdgeMessage;
use tollgate_core::protocol::seats::{
    SEAT_ASKS_MAX, SeatAnswer, SeatAnswers, SeatAsks, SeatIntent, SeatState,
};

/// The most held seats in the cache. Beyond that, the one that expires first is evicted.
const HELD_MAX: usize = 1_000_000;
/// The most cached answers about users without a seat. The bound is separate, so that invented users
/// never evict a seat.
const UNSEATED_MAX: usize = 65_536;
/// How long it is remembered that a user has no seat, in ms. A count of seats is current for as long.
const UNSEATED_MS: u64 = 1000;
/// Background questions are asked only while fewer than this many questions are open.
const BACKGROUND_MAX: usize = 8 * SEAT_ASKS_MAX;
/// The time after which an outdated answer's question is repeated at another node, in ms.
const ELSEWHERE_MS: u64 = 50;
const NEVER: Mono = Mono(u64::MAX);

/// The driver's record of an answer in the cache.
struct Known {
    seating: Seating,
    is_held: bool,
    until: Mono,
    answered_at: Mono,
    /// The log index that the answer is from.
    index: u64,
}

/// The answers in the cache, and the open questions.
#[derive(Default)]
pub(super) struct SeatClaims {
    known: HashMap<Hash, Known>,
    by_customer: BTreeSet<(Name, Hash)>,
    /// The held seats and the other answers, each in the order in which they expire.
    held: BTreeSet<(Mono, Hash)>,
    unseated: BTreeSet<(Mono, Hash)>,
    /// The held seats that a change of the catalog may have taken away.
    outdated: BTreeSet<Hash>,
    /// Known seats that are to be asked about in the background.
    backlog: BTreeMap<Hash, SeatIntent>,
    questions: SeatQuestions,
    /// The node that is asked, for as long as it answers.
    node: Option<NodeId>,
    replies: Replies,
}

impl SeatClaims {
    pub(super) fn is_empty(&self) -> bool {
        self.known.is_empty()
    }

    pub(super) fn is_waiting(&self) -> bool {
        !self.questions.is_empty()
    }

    /// True while some seat has not been looked up since its customer changed.
    pub(super) fn is_refreshing(&self) -> bool {
        !self.outdated.is_empty()
    }

    /// Forgets every answer and every question. Waiting checks get no reply.
    pub(super) fn clear(&mut self, cache: &SeatCache) {
        self.known.keys().for_each(|hash| cache.remove(*hash));
        *self = Self::default();
    }

    /// Handles a change of these customers, or of all.
    pub(super) fn refresh(&mut self, cache: &SeatCache, customers: Option<&[Name]>) {
        let of_customer = |customer: &Name| {
            let from = self.by_customer.range((customer.clone(), Hash::LEAST)..);
            let theirs = from.take_while(|(of, _)| of == customer);
            theirs.map(|(_, hash)| *hash).collect::<Vec<_>>()
        };
        let changed: Vec<Hash> = match customers {
            Some(customers) => customers.iter().flat_map(of_customer).collect(),
            None => self.known.keys().copied().collect(),
        };
        for hash in changed {
            if self.known.get(&hash).is_some_and(|known| known.is_held) {
                self.outdated.insert(hash);
                self.backlog.entry(hash).or_insert(SeatIntent::Look);
            } else {
                self.forget(cache, hash);
            }
        }
    }

    fn forget(&mut self, cache: &SeatCache, hash: Hash) {
        cache.remove(hash);
        self.backlog.remove(&hash);
        self.unlist(hash);
    }

    /// Removes the driver's record of an answer, and leaves the cache as it is.
    fn unlist(&mut self, hash: Hash) {
        if let Some(known) = self.known.remove(&hash) {
            self.expiries(known.is_held).remove(&(known.until, hash));
            self.by_customer.remove(&(known.seating.customer, hash));
            self.outdated.remove(&hash);
        }
    }

    fn expiries(&mut self, is_held: bool) -> &mut BTreeSet<(Mono, Hash)> {
        match is_held {
            true => &mut self.held,
            false => &mut self.unseated,
        }
    }

    /// Forgets the answers of one kind that have expired, and those beyond its bound.
    fn evict(&mut self, cache: &SeatCache, now: Mono, is_held: bool) {
        let max = if is_held { HELD_MAX } else { UNSEATED_MAX };
        while let Some(&(until, hash)) = self.expiries(is_held).first()
            && (until <= now || self.expiries(is_held).len() >= max)
        {
            self.forget(cache, hash);
        }
    }

    /// Puts an answer from this log index into the cache, and wakes the checks that wait for it.
    fn store(
        &mut self,
        cache: &SeatCache,
        now: Mono,
        question: SeatQuestion,
        (answer, index): (&SeatAnswer, u64),
    ) {
        let (hash, after) = (question.seating.hash, |ms| question.since.plus_ms(ms));
        let briefly = |status| {
            let until = now.plus_ms(UNSEATED_MS);
            Some((status, now.plus_ms(UNSEATED_MS / 2), until))
        };
        let kept = match answer.state {
            SeatState::Held => Some((SeatStatus::Held, NEVER, NEVER)),
            SeatState::Floating { valid_ms, renew_ms } if now < after(valid_ms) => {
                Some((SeatStatus::Held, after(renew_ms), after(valid_ms)))
            }
            // A seat that is about to be freed is renewed by a claim.
            SeatState::Floating { .. } | SeatState::Available => briefly(SeatStatus::Available),
            SeatState::Full => briefly(SeatStatus::Full),
            // The plan has changed, and the edge is about to apply that.
            SeatState::NoSeats => None,
        };
        if let Some((status, renew_at, until)) = kept {
            let (is_held, in_use) = (status == SeatStatus::Held, answer.in_use);
            self.unlist(hash);
            self.evict(cache, now, is_held);
            cache.insert(hash, SeatView { status, in_use }, renew_at, until);
            self.expiries(is_held).insert((until, hash));
            let seating = question.seating;
            self.by_customer.insert((seating.customer.clone(), hash));
            let known = Known {
                seating,
                is_held,
                until,
                answered_at: now,
                index,
            };
            self.known.insert(hash, known);
        } else {
            self.forget(cache, hash);
        }
        for wake in question.waiting {
            self.replies.push(wake, DriverReply::LookAgain);
        }
    }

    /// Turns renewals and outdated seats into questions, as far as there is room.
    fn ask_in_background(&mut self, cache: &SeatCache, now: Mono) {
        for hash in cache.take_due() {
            if let Some(known) = self.known.get(&hash) {
                // A refused request must not claim a seat after it has ended.
                let intent = match known.is_held {
                    true => SeatIntent::Renew,
                    false => SeatIntent::Look,
                };
                self.backlog.insert(hash, intent);
            }
        }
        while self.questions.len() < BACKGROUND_MAX
            && let Some((hash, intent)) = self.backlog.pop_first()
        {
            if let Some(known) = self.known.get(&hash) {
                // Without a waiting check, this cannot fail below `BACKGROUND_MAX`.
                let _ = self.questions.ask(now, known.seating.clone(), intent, None);
            }
        }
    }

    /// Handles a check that needs an answer about a seat. It may have arrived in the meantime.
    pub(super) fn ask(
        &mut self,
        cache: &SeatCache,
        now: Mono,
        seating: Seating,
        intent: SeatIntent,
        wake: Option<Wake>,
    ) {
        let cached = cache.get(now, seating.hash, false);
        let is_answered = match (intent, self.known.get(&seating.hash)) {
            (SeatIntent::Look, Some(known)) => {
                cached.is_some() && now.since_ms(known.answered_at) < UNSEATED_MS
            }
            _ => cached.is_some_and(|seat| seat.status != SeatStatus::Available),
        };
        if is_answered {
            self.replies.push(wake, DriverReply::LookAgain);
        } else if let Some(wake) = self.questions.ask(now, seating, intent, wake) {
            self.replies.push(wake, DriverReply::Busy);
        }
    }

    /// Handles a node's answers. They count only if they are from the newest `known` revision.
    pub(super) fn handle_answers(
        &mut self,
        cache: &SeatCache,
        now: Mono,
        answers: &SeatAnswers,
        known: Revision,
    ) {
        let is_current = answers.revision >= known;
        for answer in &answers.answers {
            let Some(hash) = self.questions.hash_of(answer.number) else {
                continue;
            };
            // A replica that lags must not take back what another node has said.
            let known = self.known.get(&hash);
            if !is_current || known.is_some_and(|known| known.index > answers.index) {
                let soon = now.plus_ms(ELSEWHERE_MS);
                self.questions.repeat_at(answer.number, soon);
            } else if let Some(question) = self.questions.close(answer.number) {
                self.store(cache, now, question, (answer, answers.index));
            }
        }
    }

    /// Drops expired answers, and sends the questions that are new or unanswered.
    pub(super) fn pump(&mut self, cache: &SeatCache, now: Mono, links: &mut Links) {
        self.evict(cache, now, true);
        self.evict(cache, now, false);
        self.ask_in_background(cache, now);
        let due = self.questions.take_due(now);
        for hash in due.abandoned {
            if self.outdated.contains(&hash) {
                self.backlog.entry(hash).or_insert(SeatIntent::Look);
            }
        }
        if due.asks.is_empty() {
            return;
        }
        if due.has_repeats || self.node.is_none_or(|node| links.boot(node).is_none()) {
            self.node = links.any(self.node);
        }
        let Some(node) = self.node else {
            return;
        };
        for asks in due.asks.chunks(SEAT_ASKS_MAX) {
            let asks = asks.to_vec();
            // If this is not sent, the questions are repeated like any that get no answer.
            let message = EdgeMessage::Seats(Tagged(SeatAsks { asks }));
            links.send(node, message);
        }
    }

    pub(super) fn poll_reply(&mut self) -> Option<Output> {
        self.replies.poll()
    }
}
