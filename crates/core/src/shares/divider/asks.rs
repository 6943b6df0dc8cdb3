//! [`CentralQueue`] queues the checks that wait for units from the issuer's central bucket. The edge that
//! was served least recently goes first.
//!
//! No check waits longer than [`ASK_WAIT_MS`]. If its units cannot be there by then, it is refused
//! at once and told when to retry. [`super::allocation`] decides the size and refill rate of the
//! bucket.

use super::refunds::Refunds;
use super::row::EdgeShare;
use super::turn::Turn;
use crate::base::ids::{AskNo, Boot, Units};
use crate::base::time::Mono;
use crate::model::rate::Bucket;
use crate::model::share::{ASK_TTL_MS, Share, distance_factor};
use crate::protocol::message::{ASKS_MAX, Ask, AskAnswer};
use std::collections::{BTreeMap, BTreeSet, VecDeque};

/// The most checks, from all edges together, that wait for units of one account. Every new ask
/// scans them all, and an edge that was served asks again soon, so further checks wait at their
/// edges.
pub const ACCOUNT_ASKS_MAX: usize = 512;
/// The most of one edge, which is what the most distant one has in flight.
const EDGE_ASKS_MAX: usize = ASKS_MAX * distance_factor(u64::MAX);

/// The longest that a check waits, at its edge and here together. The rest of the edge's timeout is
/// left for the round trip.
pub const ASK_WAIT_MS: u64 = 200;
/// The longest that a call of the plain rate limiter waits for the bucket to refill. Such a call says itself
/// whether it wants to wait, and Envoy gives up after 20 ms. It covers the margin for clocks that a
/// [refund](super::refunds) keeps back, because a call that asks again needs the unit of its first ask.
const PROMPT_WAIT_MS: u64 = 15;
/// The retry delay for a check that can never pass under the current limit, which may be raised.
pub(super) const RETRY_MS: u64 = 1000;

const _: () = assert!(ASK_WAIT_MS < ASK_TTL_MS);

#[derive(Clone, Copy, Debug)]
struct QueuedAsk {
    boot: Boot,
    number: AskNo,
    cost: Units,
    until: Mono,
    /// For a call of the plain rate limiter, the earlier time until which it waits for a refill.
    prompt_until: Option<Mono>,
    /// True if the bucket had too few units when the check was first considered.
    lacked: bool,
}

/// The checks that wait for the central bucket of one account.
#[derive(Default)]
pub(super) struct CentralQueue {
    /// In order of arrival.
    waiting: Vec<QueuedAsk>,
    pub(super) refunds: Refunds,
    pub(super) turn: Turn,
}

impl CentralQueue {
    pub(super) fn is_empty(&self) -> bool {
        self.waiting.is_empty()
    }

    /// Queues an ask and ignores repeats. If its edge has too many waiting, the oldest one is
    /// dropped without an answer. If the account has too many waiting, the ask is refused at once,
    /// because without an answer the edge would consider this node unreachable and might let the
    /// check pass.
    pub(super) fn push(&mut self, now: Mono, boot: Boot, ask: &Ask) -> Option<AskAnswer> {
        let number = ask.number;
        let theirs = |waiting: &QueuedAsk| waiting.boot == boot;
        if self.waiting.iter().any(|w| theirs(w) && w.number == number) {
            return None;
        }
        if self.waiting.iter().filter(|w| theirs(w)).count() >= EDGE_ASKS_MAX
            && let Some(at) = self.waiting.iter().position(theirs)
        {
            self.waiting.remove(at);
        }
        let waiting = QueuedAsk {
            boot,
            number,
            cost: ask.cost.max(1),
            // Units granted after this would go to a check that has already timed out.
            until: now.plus_ms(ASK_WAIT_MS.saturating_sub(ask.waited_ms)),
            prompt_until: (ask.account.is_of_limiter()).then(|| now.plus_ms(PROMPT_WAIT_MS)),
            lacked: false,
        };
        if self.waiting.len() >= ACCOUNT_ASKS_MAX {
            // After this delay, all checks that are waiting now have finished.
            return Some(waiting.refused(ASK_WAIT_MS));
        }
        self.waiting.push(waiting);
        None
    }

    /// Lets the asks wait while the issuer may not grant, which says nothing about their rate. Those
    /// that have timed out are told to ask again. Also returns the next timeout.
    pub(super) fn put_off(&mut self, now: Mono) -> (Vec<(Boot, AskAnswer)>, Option<Mono>) {
        let late = self.waiting.extract_if(.., |waiting| now >= waiting.until);
        let answers = late.map(|waiting| (waiting.boot, waiting.refused(AskAnswer::ASK_AGAIN)));
        let answers = answers.collect();
        (
            answers,
            self.waiting.iter().map(|waiting| waiting.until).min(),
        )
    }

    /// Finds the edge of a check that fits the `whole` rate but that `own` cannot serve in time.
    pub(super) fn unserved(&self, now: Mono, whole: Share, own: &mut Bucket) -> Option<Boot> {
        let mut needed: Units = 0;
        let mut possible = self
            .waiting
            .iter()
            .filter(|waiting| waiting.cost <= whole.cap);
        let unserved = possible.find(|waiting| {
            needed = needed.saturating_add(waiting.cost);
            waiting
                .served_at(now, needed, own)
                .is_none_or(|at| at > waiting.refilled_by(now))
        });
        unserved.map(|waiting| waiting.boot)
    }

    /// Serves the checks that can be served now, refuses those that cannot be served in time, and
    /// returns when to try again. `own` is the central bucket of the `whole` rate, whose next units are `claimed` by others. While
    /// `more_comes` back from edges, no check is refused before it times out.
    pub(super) fn serve(
        &mut self,
        (now, more_comes): (Mono, bool),
        (whole, claimed): (Share, Units),
        own: &mut Bucket,
        rows: &mut BTreeMap<Boot, EdgeShare>,
        served: &mut u64,
    ) -> (Vec<(Boot, AskAnswer)>, Option<Mono>) {
        let mut answers = Vec::new();
        let mut kept = Vec::new();
        // The units that are promised to checks earlier in the order.
        let mut ahead = claimed;
        let mut next = None;
        let mut order = AskOrder::new(std::mem::take(&mut self.waiting), rows);
        while let Some(mut waiting) = order.next(rows) {
            let kept_back = self.turn.kept_from(now, waiting.boot);
            let needed = ahead.max(kept_back).saturating_add(waiting.cost);
            let is_next = ahead == 0 && (kept_back == 0 || own.ms_until(now, needed) == Some(0));
            if is_next && own.take(now, waiting.cost) {
                self.turn.note_served(waiting.boot);
                *served = served.saturating_add(1);
                if let Some(row) = rows.get_mut(&waiting.boot) {
                    row.serve(now, *served);
                }
                let ask = (waiting.boot, waiting.number);
                self.refunds.note(now, whole.refill, ask, waiting.cost);
                answers.push((waiting.boot, waiting.passes()));
                continue;
            }
            waiting.lacked = true;
            let wait_ms = waiting
                .served_at(now, needed, own)
                .map(|at| at.since_ms(now));
            match wait_ms {
                Some(wait_ms) if now.plus_ms(wait_ms) <= waiting.refilled_by(now) => {
                    let at = now.plus_ms(wait_ms);
                    next = Some(next.map_or(at, |next: Mono| next.min(at)));
                    ahead = needed;
                    kept.push(waiting);
                }
                _ if more_comes && now < waiting.until => {
                    next = Some(next.map_or(waiting.until, |at: Mono| at.min(waiting.until)));
                    kept.push(waiting);
                }
                _ => {
                    if let Some(wait_ms) = wait_ms.filter(|ms| *ms > ASK_WAIT_MS) {
                        let ask = (waiting.boot, waiting.cost);
                        self.turn.note_refusal(now, ask, wait_ms, *served);
                    }
                    // A check too large for the central bucket must wait for its edge's share,
                    // which cannot fill faster than the whole rate.
                    let of_whole = || {
                        let mut whole = Bucket::empty(now, whole.refill, whole.cap);
                        let may_pass = waiting.cost <= whole.cap();
                        may_pass.then(|| whole.ms_until(now, waiting.cost))?
                    };
                    let retry_ms = wait_ms.or_else(of_whole).map_or(RETRY_MS, |wait_ms| {
                        let early_ms = waiting.prompt_until.map_or(ASK_WAIT_MS, |_| 0);
                        wait_ms.saturating_sub(early_ms).max(1)
                    });
                    answers.push((waiting.boot, waiting.refused(retry_ms)));
                }
            }
        }
        kept.sort_by_key(|waiting| waiting.until);
        self.waiting = kept;
        (answers, next)
    }
}

/// The order in which checks are served. The next one is always the first check of the edge that
/// was served least recently. Among edges that were never served, the earliest check wins.
struct AskOrder {
    /// The checks of each edge, with their positions in order of arrival.
    waiting: BTreeMap<Boot, VecDeque<(usize, QueuedAsk)>>,
    /// Edges ordered by when they were served, and then by the position of their first check.
    edges: BTreeSet<(u64, usize, Boot)>,
    /// The edge of the check returned last. It is reinserted later, because it may have been
    /// served.
    last: Option<Boot>,
}

impl AskOrder {
    fn new(all: Vec<QueuedAsk>, rows: &BTreeMap<Boot, EdgeShare>) -> Self {
        let mut waiting: BTreeMap<Boot, VecDeque<_>> = BTreeMap::new();
        for (place, one) in all.into_iter().enumerate() {
            waiting.entry(one.boot).or_default().push_back((place, one));
        }
        let first = |(boot, theirs): (&Boot, &VecDeque<_>)| place_of(*boot, theirs, rows);
        Self {
            edges: waiting.iter().filter_map(first).collect(),
            waiting,
            last: None,
        }
    }

    fn next(&mut self, rows: &BTreeMap<Boot, EdgeShare>) -> Option<QueuedAsk> {
        if let Some(boot) = self.last
            && let Some(theirs) = self.waiting.get(&boot)
        {
            self.edges.extend(place_of(boot, theirs, rows));
        }
        let (.., boot) = self.edges.pop_first()?;
        self.last = Some(boot);
        let (_, next) = self.waiting.get_mut(&boot)?.pop_front()?;
        Some(next)
    }
}

fn place_of(
    boot: Boot,
    theirs: &VecDeque<(usize, QueuedAsk)>,
    rows: &BTreeMap<Boot, EdgeShare>,
) -> Option<(u64, usize, Boot)> {
    let (place, _) = theirs.front()?;
    let served = rows.get(&boot).map_or(0, EdgeShare::served);
    Some((served, *place, boot))
}

impl QueuedAsk {
    /// When `own` will have supplied the units `needed` for this check and those before it, or
    /// `None` if it never will.
    fn served_at(self, now: Mono, needed: Units, own: &mut Bucket) -> Option<Mono> {
        let wait_ms = own.ms_until(now, needed).filter(|_| self.cost <= own.cap());
        wait_ms.map(|wait_ms| now.plus_ms(wait_ms))
    }

    /// The latest time at which a refill still serves this check.
    fn refilled_by(self, now: Mono) -> Mono {
        self.prompt_until
            .map_or(self.until, |at| at.max(now).min(self.until))
    }

    fn passes(self) -> AskAnswer {
        AskAnswer {
            number: self.number,
            retry_ms: None,
            lacked: self.lacked,
        }
    }

    fn refused(self, retry_ms: u64) -> AskAnswer {
        AskAnswer {
            number: self.number,
            retry_ms: Some(retry_ms),
            lacked: true,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::model::account::AccountId;

    fn ask(number: u64) -> Ask {
        Ask {
            number: AskNo(number),
            account: AccountId::parse("live/acme/-/customer/pace/open").unwrap(),
            cost: 1,
            waited_ms: 0,
        }
    }

    #[test]
    fn asks_beyond_the_bound_are_refused_at_once() {
        let mut asks = CentralQueue::default();
        let mut refused = 0;
        for edge in 0..70 {
            for number in 0..8 {
                let answer = asks.push(Mono(1), Boot(edge), &ask(number));
                refused += usize::from(answer.is_some_and(|answer| answer.retry_ms.is_some()));
            }
        }
        assert_eq!(refused, 70 * 8 - ACCOUNT_ASKS_MAX);
        assert_eq!(asks.waiting.len(), ACCOUNT_ASKS_MAX);
    }

    #[test]
    fn an_edge_that_always_asks_at_the_wrong_moment_gets_its_turn() {
        let whole = Share {
            refill: crate::model::rate::Rate::per_hour(3600).unwrap(),
            cap: 3,
        };
        let mut own = Bucket::empty(Mono(0), whole.refill, whole.cap);
        let (mut asks, mut rows, mut served) = (CentralQueue::default(), BTreeMap::new(), 0);
        let mut passed = [0, 0];
        // A unit comes every second. The first edge asks just then, and the other half-way between.
        for step in 2..82 {
            let (now, edge) = (Mono(step * 500), step % 2);
            asks.push(now, Boot(edge), &ask(step));
            let (answers, _) =
                asks.serve((now, false), (whole, 0), &mut own, &mut rows, &mut served);
            passed[usize::from(edge == 1)] +=
                answers.iter().filter(|it| it.1.retry_ms.is_none()).count();
        }
        assert!(passed[1] >= 8, "{passed:?}");
        assert_eq!(passed[0] + passed[1], 40, "no unit is lost");
    }

    #[test]
    fn the_edge_served_longest_ago_is_next_while_others_are_served() {
        let mut asks = CentralQueue::default();
        for (number, edge) in [1, 2, 1, 3, 2, 1].into_iter().enumerate() {
            asks.push(Mono(1), Boot(edge), &ask(number as u64));
        }
        let mut rows: BTreeMap<Boot, EdgeShare> = (1..4)
            .map(|edge| (Boot(edge), EdgeShare::default()))
            .collect();
        rows.get_mut(&Boot(3)).unwrap().serve(Mono(1), 1);
        let whole = Share {
            refill: crate::model::rate::Rate::per_hour(3600).unwrap(),
            cap: 6,
        };
        let now = Mono(3_600_000);
        let mut own = Bucket::empty(Mono(1), whole.refill, whole.cap);
        let (answers, _) = asks.serve((now, false), (whole, 0), &mut own, &mut rows, &mut 1);
        let order: Vec<u64> = answers.iter().map(|(_, answer)| answer.number.0).collect();
        assert_eq!(order, [0, 1, 3, 2, 4, 5]);
    }
}
