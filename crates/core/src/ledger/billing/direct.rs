//! Prices and posts [direct reports](crate::protocol::direct_report).
//!
//! A node prices a report with its own replica, as an edge would with its cache. The log therefore has
//! only amounts and accounts, and no credential or user. One command then remembers the report and
//! posts it, so no crash can separate the two.

use super::BillingLayer;
use crate::base::ids::{Revision, SessionId, Units};
use crate::base::time::LedgerTime;
use crate::catalog::ProvenKey;
use crate::ledger::accounts::tally::Tally;
use crate::ledger::tables::report_keys::{REPORT_KEYS_MAX, SeenReport};
use crate::model::account::{AccountId, Name};
use crate::model::principal::Principal;
use crate::model::subject::Named;
use crate::model::tariff::{Denied, Needs, Stage, Tariff};
use crate::model::terms::CallerTerms;
use crate::protocol::command::{SpentLine, UsageLine};
use crate::protocol::direct_report::{
    Billed, DirectAnswer, DirectPosting, DirectRefusal, DirectReport, PostedMeter,
    REPORT_AGE_MAX_MS, REPORT_AHEAD_MAX_MS, Receipt, ReportKey,
};
use crate::protocol::report_date::UsageItem;
use crate::protocol::rules::Rule;
use sha2::{Digest, Sha256};
use std::sync::Arc;

/// What a node does with a direct report.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum DirectStep {
    /// It proposes this, and passes the ledger's reply on to the edge.
    Propose(DirectPosting),
    /// It answers from its replica.
    Answer(DirectAnswer),
}

/// Identifies a report among those of its license. Any key of the license may repeat it.
fn report_key(billed: &Billed, session: SessionId, report: &DirectReport) -> ReportKey {
    let own = match &report.idempotency_key {
        Some(key) => format!("key/{key}"),
        None => format!("call/{session}/{}", report.call),
    };
    let hash = Sha256::digest(format!("{}/{}/{own}", billed.environment, billed.license));
    let word = |bytes: Option<&[u8; 8]>| bytes.map_or(0, |bytes| u64::from_le_bytes(*bytes));
    ReportKey([word(hash.first_chunk()), word(hash.last_chunk())])
}

impl BillingLayer {
    /// Decides what to do with the report of a caller whose credential was checked. `now` is a
    /// confirmed lower bound of ledger time.
    ///
    /// Returns `None` if this replica cannot take the report, so that the edge asks another node.
    #[must_use]
    pub fn prepare_direct(
        &self,
        session: SessionId,
        report: &DirectReport,
        key: &ProvenKey,
        now: LedgerTime,
    ) -> Option<DirectStep> {
        if !self.follows(Rule::DirectReports) {
            return None;
        }
        // Usage belongs to the last moment at which its caller was accepted, at the latest.
        let end = self.catalog.end_of(key, now);
        let last = end
            .as_ref()
            .map_or(now, |(at, _)| LedgerTime(at.0.saturating_sub(1)));
        // An earlier time is refused below, but a repeat must be recognized first.
        let first = LedgerTime(now.0.saturating_sub(REPORT_AGE_MAX_MS));
        let time = report.time.unwrap_or(now).min(last);
        let time = self.catalog.last_in_use(&key.key.license, time).max(first);
        let time = time.max(self.catalog.created_at(&key.key.license));
        let (principal, terms) = self.catalog.caller_at(key, time)?;
        let billed = Billed {
            environment: principal.environment,
            customer: principal.customer.clone(),
            license: principal.license.clone(),
            plan: principal.plan.0.clone(),
            key: principal.key.clone(),
        };
        let mut posting = DirectPosting {
            session,
            call: report.call,
            report: report_key(&billed, session, report),
            is_keyed: report.idempotency_key.is_some(),
            fingerprint: report.fingerprint,
            time,
            billed,
            meters: Vec::new(),
        };
        let is_out_of_range =
            |time: LedgerTime| time < first || time.since_ms(now) > REPORT_AHEAD_MAX_MS;
        let grace_ms = self.billing_settings().grace_ms;
        let outcome = if let Some(outcome) = self.outcome_without_posting(&posting) {
            outcome
        } else if let Some((_, refusal)) = end.filter(|(at, _)| now.since_ms(*at) >= grace_ms) {
            Err(refusal)
        } else if report.time.is_some_and(is_out_of_range) {
            Err(DirectRefusal::InvalidTime)
        } else {
            match self.price_direct(report, &principal, terms) {
                Ok(meters) => {
                    posting.meters = meters;
                    return Some(DirectStep::Propose(posting));
                }
                Err(denied) => Err(DirectRefusal::InvalidCosts(denied.to_string())),
            }
        };
        let call = report.call;
        Some(DirectStep::Answer(DirectAnswer { call, outcome }))
    }

    /// The usage of each meter, with the accounts of the quotas that apply to it.
    fn price_direct(
        &self,
        report: &DirectReport,
        principal: &Principal,
        terms: CallerTerms,
    ) -> Result<Vec<PostedMeter>, Denied> {
        let mut named = Named::new(report.user.as_deref(), report.address);
        for (limit, of_limit) in &terms.plan.limits {
            let attribute = of_limit.attribute.as_ref().map(Name::as_str);
            let mut attributes = report.attributes.iter();
            if let Some((_, value)) = attributes.find(|(name, _)| attribute == Some(name)) {
                named.set_attribute(limit.clone(), value);
            }
        }
        let limits = principal.naming(&named).limits;
        let tariff = Tariff::new(
            limits.iter().map(|it| (&it.name, &it.meter)),
            Arc::new(terms),
        );
        let costs = report.costs.iter().map(|(meter, units)| (&**meter, *units));
        let needs = Needs {
            costs: &costs.collect::<Vec<_>>(),
            ..Needs::default()
        };
        let route = (report.route.as_ref()).and_then(|id| self.catalog.route(id.as_str()));
        let charge = tariff.price(route.map(Arc::as_ref), &needs, Stage::Report)?;
        let posted = |(index, units): (usize, Units)| {
            let meter = tariff.meters().get(index).filter(|_| units > 0)?;
            let accounts = |is_shadow: bool| {
                let applying = charge.limits.indexes().filter_map(|at| limits.get(at));
                let quotas = applying.filter(|limit| {
                    let terms = tariff.terms().plan.limits.get(&limit.name);
                    limit.meter == *meter
                        && limit.allowance.quota().is_some()
                        && terms.is_some_and(|terms| terms.shadow) == is_shadow
                });
                quotas.map(|limit| limit.account.clone()).collect()
            };
            Some(PostedMeter {
                meter: meter.clone(),
                units,
                quotas: accounts(false),
                shadows: accounts(true),
            })
        };
        Ok(charge.costs().filter_map(posted).collect())
    }

    /// The outcome of a report that has been seen, or for which there is no room.
    fn outcome_without_posting(
        &self,
        posting: &DirectPosting,
    ) -> Option<Result<Receipt, DirectRefusal>> {
        Some(match self.seen_report(posting.report) {
            Some(seen) if seen.fingerprint == posting.fingerprint => Ok(Receipt {
                billed: posting.billed.clone(),
                overage: seen.overage.clone(),
                is_repeat: seen.call != posting.call,
            }),
            Some(_) => Err(DirectRefusal::Mismatch),
            None if self.remembered_reports() >= REPORT_KEYS_MAX => Err(DirectRefusal::Full),
            None => return None,
        })
    }

    /// Applies a direct report, unless it has been seen.
    pub(in crate::ledger) fn post_direct(&mut self, posting: &DirectPosting) -> DirectAnswer {
        let call = posting.call;
        if let Some(outcome) = self.outcome_without_posting(posting) {
            return DirectAnswer { call, outcome };
        }
        let mut overage = None;
        for meter in &posting.meters {
            overage = self.post_meter(posting, meter).or(overage);
        }
        let seen = SeenReport {
            call,
            fingerprint: posting.fingerprint,
            overage: overage.clone(),
        };
        self.remember_report(posting.report, posting.is_keyed, seen);
        let outcome = Ok(Receipt {
            billed: posting.billed.clone(),
            overage,
            is_repeat: false,
        });
        DirectAnswer { call, outcome }
    }

    /// Posts the usage of one meter, and returns the name of a quota that it went beyond.
    fn post_meter(&mut self, posting: &DirectPosting, posted: &PostedMeter) -> Option<Name> {
        let (billed, units) = (&posting.billed, posted.units);
        let line = UsageLine {
            environment: billed.environment,
            license: billed.license.clone(),
            key: billed.key.clone(),
            meter: posted.meter.clone(),
            units,
        };
        let overage = |ledger: &Self, account: &AccountId| {
            ledger.tally(account).map_or(0, Tally::overage_total)
        };
        let before: Vec<_> = posted.quotas.iter().map(|it| overage(self, it)).collect();
        let spent = posted
            .quotas
            .iter()
            .chain(&posted.shadows)
            .map(|account| SpentLine {
                account: account.clone(),
                leased: 0,
                unleased: units,
            });
        let item = UsageItem {
            usage: line,
            spent: spent.collect(),
            admitted: posting.time,
            revision: Revision::default(),
        };
        self.post_item(posting.session, &item, posting.time);
        for account in posted.quotas.iter().chain(&posted.shadows) {
            self.charge_to_limit(account, units);
        }
        let mut quotas = posted.quotas.iter().zip(before);
        let (account, _) = quotas.find(|(account, before)| overage(self, account) > *before)?;
        Name::new(account.parts().limit).ok()
    }
}
