//! Sends the lookups of credentials, and handles the nodes' answers.

use super::registry::Origin;
use super::resolve::Pending;
use super::{Callers, Context};
use crate::api::Reason;
use crate::cache::Denial;
use crate::driver::DriverReply;
use crate::principal::{Caller, Parts};
use std::sync::Arc;
use tollgate_core::base::ids::{Boot, NodeId, Revision};
use tollgate_core::base::time::Mono;
use tollgate_core::protocol::message::{
    CallerEnd, ResolveAnswer, ResolveOutcome, SlotAnswer, SlotOutcome,
};

impl Callers {
    /// Sends the lookups that are new or unanswered.
    pub(in crate::driver) fn pump_lookups(&mut self, cx: &mut Context<'_>, boot: Boot) {
        self.release_held(cx);
        let presented = |hash| self.registry.presented(hash).cloned();
        (self.resolves).open_refreshes(cx.now, presented, || cx.leases.next_lease_no());
        (self.resolves).pump(cx.now, boot, cx.links, |slot| cx.leases.issuer(slot));
    }

    /// Repeats the lookups that went to a node whose connection has ended.
    pub(in crate::driver) fn handle_down(&mut self, now: Mono, node: NodeId) {
        self.resolves.handle_down(now, node);
    }

    /// Handles a node's answer to a lookup.
    pub(in crate::driver) fn handle_answer(
        &mut self,
        cx: &mut Context<'_>,
        from: (NodeId, Boot),
        answer: ResolveAnswer,
    ) {
        let ResolveAnswer {
            nonce,
            revision,
            outcome,
            lease,
        } = answer;
        if outcome == ResolveOutcome::Invalid
            && let Some(source) = self.resolves.take_abandoned(nonce)
        {
            self.cache.sources.charge(cx.now, source);
        }
        let usable = outcome != ResolveOutcome::Unconfirmed && revision >= cx.catalog.known();
        if !usable {
            self.resolves.elsewhere(cx.now, nonce);
        }
        let caller = match &outcome {
            ResolveOutcome::Principal(info) => {
                Some(self.plans.caller_with(info, &Arc::default(), revision))
            }
            ResolveOutcome::Licensed(info, terms) => Some(self.plans.caller_with(
                info,
                &Arc::new(terms.0.clone()),
                revision,
            )),
            _ => None,
        };
        let Some(pending) = usable.then(|| self.resolves.close(nonce)).flatten() else {
            // The answer is outdated or a duplicate. Its units are still accepted, because they
            // would otherwise stay outstanding with no edge to return them.
            if let (Some(part), Some(caller)) = (&lease, &caller) {
                Self::take_units(cx, from, revision, caller, part);
            }
            return;
        };
        if let Some(caller) = caller {
            let claimed = pending.presented.environment;
            if claimed.is_none_or(|claimed| claimed == caller.environment) {
                return self.admit(cx, from, revision, pending, caller, lease.as_ref());
            }
            // A test key was presented with the live prefix, or the reverse.
            if let Some(part) = &lease {
                Self::take_units(cx, from, revision, &caller, part);
            }
        }
        let reason = match outcome.end() {
            Some(CallerEnd::Revoked) => Reason::CredentialRevoked,
            Some(CallerEnd::KeyExpired) => Reason::CredentialExpired,
            Some(CallerEnd::LicenseSuspended | CallerEnd::LicenseCancelled) => {
                Reason::LicenseSuspended
            }
            Some(CallerEnd::LicenseExpired) => Reason::LicenseExpired,
            None => Reason::CredentialInvalid,
        };
        if let (Some(guess), Reason::CredentialInvalid) = (pending.guess, reason) {
            guess.wrong(cx.now);
        }
        let denial = Denial {
            reason,
            index: revision.index,
            is_cancelled: outcome.end() == Some(CallerEnd::LicenseCancelled),
            caller: match outcome {
                ResolveOutcome::Ended(_, ids) => Some(Arc::new(ids.0)),
                _ => None,
            },
        };
        self.deny(pending.hash, denial);
        for (wake, _) in pending.waiting {
            self.replies.push(wake, DriverReply::LookAgain);
        }
    }

    /// Accepts the units of a `Resolve` whose answer is otherwise ignored.
    fn take_units(
        cx: &mut Context<'_>,
        from: (NodeId, Boot),
        revision: Revision,
        caller: &Caller,
        part: &SlotAnswer,
    ) {
        let SlotOutcome::Lines { lines, .. } = &part.outcome else {
            return;
        };
        let parts = Parts::gather(
            caller,
            &cx.rates.open_cells(cx.leases.lessee(), caller),
            &[],
        );
        // The shares that come with the answer bring units too.
        cx.rates.open(cx.now, &parts.shares);
        for account in &parts.accounts {
            if let Some(line) = lines.iter().find(|line| line.account == account.0) {
                cx.leases.open(cx.now, account, Some(line.lease_no));
            }
        }
        (cx.leases).handle_first_units(cx.now, (from, revision), part, (cx.links, cx.reports));
    }

    /// Adds a resolved caller to the cache, with the units that came with the answer.
    fn admit(
        &mut self,
        cx: &mut Context<'_>,
        from: (NodeId, Boot),
        revision: Revision,
        pending: Pending,
        caller: Arc<Caller>,
        lease: Option<&SlotAnswer>,
    ) {
        let hash = pending.hash;
        self.make_room(cx, hash);
        let time = cx.catalog.ledger_time(cx.now);
        let caller = if time >= caller.ends_at() {
            // A new window has begun since the node answered.
            caller.at(time)
        } else {
            caller
        };
        let former = self.registry.meters(hash, &caller);
        let open = cx.rates.open_cells(cx.leases.lessee(), &caller);
        let parts = Parts::gather(&caller, &open, &former);
        for account in &parts.accounts {
            cx.leases.open(cx.now, account, Some(pending.lease_no));
        }
        if let Some(part) = lease {
            (cx.leases).handle_first_units(cx.now, (from, revision), part, (cx.links, cx.reports));
        }
        if self
            .registry
            .caller(hash)
            .is_some_and(|(before, _)| **before != *caller)
        {
            self.registry.follow(hash);
        }
        let has_subjects = !caller.plan.subject_keys.is_none();
        self.install(
            cx,
            hash,
            caller.clone(),
            Origin::Presented(pending.presented),
            parts,
        );
        for (wake, cost) in pending.waiting {
            match has_subjects {
                // What a check needs depends on its user or address, so it must try again first.
                true => self.replies.push(wake, DriverReply::LookAgain),
                false => {
                    (cx.leases).want_after_lookup(cx.now, caller.prefetched(cost), wake, lease);
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::driver::testing::driver;
    use tollgate_core::model::account::Name;
    use tollgate_core::protocol::message::NodeMessage;

    use crate::principal::testing::info;
    use tollgate_core::base::ids::Incarnation;
    use tollgate_core::base::time::LedgerTime;

    #[test]
    fn a_guess_counts_once_even_if_its_answer_comes_after_it_was_abandoned() {
        use crate::cache::source_limiter::Source;
        use crate::driver::Asker;
        use crate::principal::credential::PresentedCredential;

        let (asked_at, late) = (Mono(1000), Mono(60_000));
        let mut driver = driver(asked_at, 600_000);
        let asker = Asker {
            hash: driver.cache.hash("wrong"),
            presented: PresentedCredential {
                key: Name::new("wrong").unwrap(),
                environment: None,
                secret_sha256: [1; 32],
                slot: None,
            },
            cost: 1,
            wake: None,
            source: Source::of(None),
        };
        driver.with_callers(asked_at, |it, cx| it.resolve(cx, asker));
        driver.with_callers(late, |it, cx| it.pump_lookups(cx, Boot(4)));
        assert!(driver.callers.resolves.is_empty());
        assert_eq!(driver.cache.sources.counts().wrong, 0);
        for _ in 0..2 {
            let answer = ResolveAnswer {
                nonce: 1,
                revision: driver.catalog.known(),
                outcome: ResolveOutcome::Invalid,
                lease: None,
            };
            driver.handle_message(late, (NodeId(1), Boot(7)), NodeMessage::Resolve(answer));
            assert_eq!(driver.cache.sources.counts().wrong, 1);
        }
    }

    #[test]
    fn a_change_that_was_only_heard_of_leaves_the_view_as_old_as_it_was() {
        let revision = |index| Revision {
            incarnation: Incarnation(1),
            index,
        };
        let (proved, now) = (Mono(1000), Mono(5000));
        let mut driver = driver(proved, 600_000);
        driver.begin_reporting();
        driver.hear(NodeId(1), revision(5));
        driver.pump(proved);
        driver.add(proved, driver.cache.hash("k1"), &info("k1", &[]));
        let mut after = |message| {
            driver.handle_message(now, (NodeId(1), Boot(7)), message);
            driver.pump(now);
            (driver.catalog.acted().index, driver.cache.stale_ms(now))
        };
        let revision = revision(7);
        assert_eq!(after(NodeMessage::Push { revision }), (5, Some(4000)));
        let keepalive = NodeMessage::Keepalive {
            sent_mark: now.0,
            contact: 1,
            received_mark: now.0,
            confirmed_age_ms: Some(300),
            time: LedgerTime(0),
            revision,
            routes_index: 0,
        };
        assert_eq!(after(keepalive), (5, Some(4000)));
        // None of its callers has changed, so the confirmation now applies.
        let changes = NodeMessage::Changes {
            revision,
            customers: Some(Vec::new()),
        };
        assert_eq!(after(changes), (7, Some(300)));
    }
}
