//! Asks every connected edge how many units of an account it holds, before an operator writes units
//! off.
//!
//! The request is a [`Recall`] that lets edges keep everything, so they only report their holdings.
//! Its numbers count down from the maximum, so the issuer never mistakes a reply for one to its own
//! recalls. The caller must cancel a census that it no longer waits for.

use std::collections::{BTreeMap, BTreeSet};
use tollgate_core::base::ids::Boot;
use tollgate_core::model::account::AccountId;
use tollgate_core::protocol::message::{Held, Recall, Route};

/// The most censuses that run at once. Further ones are not started.
const CENSUSES_MAX: usize = 16;

/// A census, with the answers that it has so far.
pub(super) struct RunningCensus {
    pub(super) account: AccountId,
    unanswered: BTreeSet<Boot>,
    pub(super) answers: Vec<Held>,
}

/// The censuses that are waiting for edges' replies.
#[derive(Default)]
pub(super) struct Censuses {
    begun: u64,
    open: BTreeMap<u64, RunningCensus>,
}

impl Censuses {
    /// Starts a census and returns the message to send to each of `edges`, unless too many are
    /// running.
    pub(super) fn begin(
        &mut self,
        route: Route,
        account: AccountId,
        edges: BTreeSet<Boot>,
    ) -> Option<Recall> {
        if self.open.len() >= CENSUSES_MAX {
            return None;
        }
        let number = u64::MAX - self.begun;
        self.begun += 1;
        let recall = Recall {
            slot: route.slot,
            epoch: route.epoch,
            account: account.clone(),
            number,
            keep: Recall::CENSUS,
        };
        let census = RunningCensus {
            account,
            unanswered: edges,
            answers: Vec::new(),
        };
        self.open.insert(number, census);
        Some(recall)
    }

    /// Records an edge's answer. Returns false if it answers a recall and not a census.
    pub(super) fn take(&mut self, held: &Held) -> bool {
        let is_ours = held.number > u64::MAX - self.begun;
        if let Some(census) = self.open.get_mut(&held.number)
            && census.account == held.account
            && census.unanswered.remove(&held.boot)
        {
            census.answers.push(held.clone());
        }
        is_ours
    }

    pub(super) fn cancel(&mut self, number: u64) {
        self.open.remove(&number);
    }

    /// Removes and returns a census that every edge has answered, with its number.
    pub(super) fn next_ended(&mut self) -> Option<(u64, RunningCensus)> {
        let ended = |(_, census): &(&u64, &RunningCensus)| census.unanswered.is_empty();
        let number = *self.open.iter().find(ended)?.0;
        self.open.remove_entry(&number)
    }
}
