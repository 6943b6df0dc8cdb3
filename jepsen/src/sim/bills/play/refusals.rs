//! What a customer looks up after a quota has refused a request.

use super::Player;
use crate::sim::bills::model::{Quota, Source, Usage, Window};
use crate::sim::bills::rules::Observation;
use tollgate_core::ledger::billing::statement::Line;
use tollgate_core::model::account::{Name, Per};
use tollgate_edge::Reason;

impl Player {
    pub(super) fn observe(&mut self, observation: Observation) {
        self.customer.observations.push((self.now(), observation));
    }

    /// Repeats a refused request once all usage has arrived. If a quota refuses it again, this notes what
    /// the customer's credits and statements say at that moment.
    pub(super) fn insist(&mut self, edge: usize, mut usage: Usage) {
        if usage.caller.is_test || usage.source != Source::Edge {
            return;
        }
        self.await_recovery();
        self.await_usage();
        self.await_news();
        let decision = self.call(edge, &usage, async |call| call.check_or_wait().await);
        if decision.is_allowed() {
            usage.admitted = self.now();
            return self.send(edge, usage);
        }
        let name = decision
            .refused_by()
            .filter(|_| decision.reason() == Reason::QuotaExceeded);
        let (license, terms) = (usage.caller.license, self.terms());
        let mut own = terms.quotas(license).into_iter();
        let own = own.find(|it| Some(it.name) == name.map(Name::as_str));
        let Some(quota) = own.and_then(|it| terms.in_force(license, &it)) else {
            return;
        };
        let cost = usage
            .costs
            .iter()
            .find(|it| it.0 == quota.meter)
            .map_or(0, |it| it.1);
        let (free_credits, billed) = (self.free_credits(license, &quota), self.billed(&quota));
        self.observe(Observation::Refusal {
            quota,
            cost,
            free_credits,
            billed,
        });
    }

    /// The credits that are listed as free, and as extending a quota of a license.
    fn free_credits(&self, license: usize, quota: &Quota) -> u64 {
        let (ledger, id) = (self.cluster.ledger(), self.license_id(license));
        let credits = ledger.credits_after(0).map(|it| it.1).filter(|credit| {
            let owner = ledger.catalog().license(credit.license.as_str());
            let extended = owner.and_then(|it| ledger.catalog().credited_quota(it, &credit.meter));
            credit.customer.as_str() == self.customer.id()
                && extended.is_some_and(|it| {
                    it.name.as_str() == quota.name
                        && (it.per == Per::Customer || credit.license == id)
                })
        });
        credits.map(|it| it.free(self.cluster.time())).sum()
    }

    /// The units that the running period's drafts charge for on a quota's meter. It is `None` if the
    /// drafts cannot explain a refusal: during a trial, or while units are reserved, cut off or forfeited.
    fn billed(&mut self, quota: &Quota) -> Option<u64> {
        let has_trial = self
            .terms()
            .licenses
            .values()
            .any(|it| it.status == "trialing");
        let is_settled = self.reservations.is_empty() && self.outage.is_none() && !self.has_crashed;
        (quota.window == Window::Period && is_settled && !has_trial).then_some(())?;
        let (ledger, now, mut billed) = (self.cluster.ledger(), self.now(), 0);
        for number in 0..self.customer.keys.len() {
            (!self.customer.model.is_closed(now, number, now)).then_some(())?;
            let id = self.license_id(number);
            let draft = ledger.draft(&id, &ledger.period_at(&id, self.cluster.time())?)?;
            for line in &draft.lines {
                if let Line::Usage(usage) = line
                    && usage.meter.as_str() == quota.meter
                {
                    billed += usage.overage + usage.credits;
                }
            }
        }
        Some(billed)
    }
}
