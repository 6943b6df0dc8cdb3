//! Limits the number of connections from edges, and chooses which to close when the limit is
//! reached.
//!
//! At the limit, an edge with many connections loses its newest one to an edge with fewer. One
//! stolen certificate therefore cannot lock other edges out. The module does no I/O and is used by
//! [`super::connection`].

use std::collections::BTreeMap;
use tollgate_core::model::account::Name;

/// Counts each edge's connections against the node's limit. `C` is what closes a connection.
#[derive(Debug)]
pub(crate) struct ConnectionLimiter<C> {
    places: usize,
    taken: usize,
    /// By edge, then in the order they came.
    edges: BTreeMap<Name, BTreeMap<u64, C>>,
}

/// What becomes of a newcomer.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum LimiterDecision<C> {
    /// There is a place.
    Free,
    /// There is one once this connection, which has none any more, is closed.
    InPlaceOf(C),
    /// There is none.
    Refused,
}

impl<C> ConnectionLimiter<C> {
    /// So many places, all free.
    pub(crate) fn new(places: usize) -> Self {
        Self {
            places,
            taken: 0,
            edges: BTreeMap::new(),
        }
    }

    /// A connection comes; `number` is higher than that of any before.
    pub(crate) fn enter(&mut self, edge: &Name, number: u64, connection: C) -> LimiterDecision<C> {
        let mut entry = LimiterDecision::Free;
        if self.taken >= self.places {
            let has = self.edges.get(edge).map_or(0, BTreeMap::len);
            let most = self.edges.iter_mut().max_by_key(|(_, theirs)| theirs.len());
            // Evict only if that edge still has at least as many as the newcomer afterwards.
            // Otherwise the two would keep evicting each other.
            let evicted = most
                .filter(|(_, theirs)| theirs.len() >= has + 2)
                .and_then(|(_, theirs)| theirs.pop_last());
            let Some((_, evicted)) = evicted else {
                return LimiterDecision::Refused;
            };
            self.taken -= 1;
            entry = LimiterDecision::InPlaceOf(evicted);
        }
        self.taken += 1;
        let theirs = self.edges.entry(edge.clone()).or_default();
        theirs.insert(number, connection);
        entry
    }

    /// A connection has ended. One that lost its place before frees none.
    pub(crate) fn leave(&mut self, edge: &Name, number: u64) {
        if let Some(theirs) = self.edges.get_mut(edge) {
            self.taken -= usize::from(theirs.remove(&number).is_some());
            if theirs.is_empty() {
                self.edges.remove(edge);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_edge_with_many_connections_loses_its_newest_to_others() {
        let name = |edge| Name::new(edge).unwrap();
        let (greedy, one, other) = (&name("greedy"), &name("one"), &name("other"));
        let (mut limiter, mut number) = (ConnectionLimiter::new(4), 0);
        let mut enter = |limiter: &mut ConnectionLimiter<u64>, edge| {
            number += 1;
            limiter.enter(edge, number, number)
        };
        for _ in 0..4 {
            assert_eq!(enter(&mut limiter, greedy), LimiterDecision::Free);
        }
        assert_eq!(
            enter(&mut limiter, greedy),
            LimiterDecision::Refused,
            "of its own"
        );
        assert_eq!(enter(&mut limiter, one), LimiterDecision::InPlaceOf(4));
        assert_eq!(enter(&mut limiter, other), LimiterDecision::InPlaceOf(3));
        assert_eq!(
            enter(&mut limiter, one),
            LimiterDecision::Refused,
            "it has one of four"
        );
        assert_eq!(enter(&mut limiter, greedy), LimiterDecision::Refused);

        // The end of one that had lost its place.
        limiter.leave(greedy, 4);
        assert_eq!(enter(&mut limiter, one), LimiterDecision::Refused);
        limiter.leave(greedy, 1);
        assert_eq!(enter(&mut limiter, one), LimiterDecision::Free);
    }
}
