//! Divides usage into included units, credits, grace and overage, from cluster version 4 on.
//!
//! The units of one [`Admitted`] counted in all of its quotas, so each quota includes the first few of
//! them and none after those. A unit is included if every quota includes it. Otherwise a credit pays
//! for it if possible, and the rest is overage or grace. A unit that is only
//! [displaced](super::inclusion) is always grace.
//!
//! A credit pays whether or not an account holds it. Holds only bound what accounts can lease.

use super::AccountLayer;
use super::tally::{CreditFate, Tally};
use crate::base::ids::{SessionId, Units};
use crate::base::tagged::is_default;
use crate::base::time::LedgerTime;
use crate::catalog::history::AsOf;
use crate::catalog::{Catalog, QuotaTerms};
use crate::model::account::Name;
use crate::model::calendar::Span;
use crate::model::catalog::Overage;
use crate::model::terms::UNCAPPED;
use crate::planted::planted;
use crate::protocol::command::SpentLine;
use crate::protocol::rules::Rule;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// Units beyond a quota.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(default)]
pub struct Beyond {
    /// The units that prepaid credits paid for.
    #[serde(skip_serializing_if = "is_default")]
    pub credits: Units,
    /// The billable units.
    #[serde(skip_serializing_if = "is_default")]
    pub overage: Units,
    /// The free units.
    #[serde(skip_serializing_if = "is_default")]
    pub grace: Units,
}

/// Units that were admitted together, with the terms of their admission.
pub(in crate::ledger) struct Admitted<'a> {
    pub(in crate::ledger) quotas: Vec<Counted<'a>>,
    /// The credits that can pay for them, in the order of spending.
    pub(in crate::ledger) credits: Vec<Payer>,
    /// When the customer's quotas had last changed.
    pub(in crate::ledger) since: LedgerTime,
    pub(in crate::ledger) is_trial: bool,
}

/// A quota that units counted in, as it was at their admission.
pub(in crate::ledger) struct Counted<'a> {
    pub(in crate::ledger) line: &'a SpentLine,
    pub(in crate::ledger) terms: Option<QuotaTerms>,
    /// True if the quota had ended unknown to the edge. It still counts, but has no effect on the bill.
    pub(in crate::ledger) has_ended: bool,
    /// The bounds of its window, if the present catalog may not know them.
    pub(in crate::ledger) span: Option<Span>,
}

/// A credit, and the index of the quota that it extends.
pub(in crate::ledger) type Payer = (u64, Option<usize>);

/// The state of one account while its units are divided.
struct Dividing<'a> {
    index: usize,
    line: &'a SpentLine,
    tally: Tally,
    terms: QuotaTerms,
    /// The units that are beyond this quota.
    beyond: Units,
    /// The units that are within it, and are still not included.
    displaced: Units,
    /// The credits that no account held before the units were paid.
    unheld: Units,
    paid: Units,
    /// The part of `paid` that came from credits which this account held.
    paid_from_held: Units,
}

impl AccountLayer {
    /// The credits of a customer that can pay for live units which were admitted at `time`. `own` names
    /// their license and meter, and `catalog` is the one of their admission.
    pub(in crate::ledger) fn payers(
        &self,
        (catalog, as_of): (&Catalog, AsOf),
        (customer, own): (&str, Option<(&Name, &Name)>),
        quotas: &[SpentLine],
        time: LedgerTime,
    ) -> Vec<Payer> {
        let credits = self.credits.of_customer(customer);
        let usable = credits.filter(|(_, it)| it.unspent() > 0 && !it.is_expired(time));
        let mut others = BTreeMap::new();
        let payers = usable.filter_map(|(id, credit)| {
            planted!(held_credit_does_not_pay, {
                (credit.held == 0).then_some(())?;
            });
            planted!(credit_expiry_judged_on_arrival, {
                (!credit.is_expired(self.meta.time)).then_some(())?;
            });
            let (license, meter) = (&credit.license, &credit.meter);
            // A catalog of the past lacks the other licenses that have not changed since, although
            // their plans may have. A license that did not exist yet counts with its present plan.
            let has_license = |it: &&Catalog| it.license(license.as_str()).is_some();
            let catalog = if has_license(&catalog) {
                catalog
            } else {
                let record = self.catalog.license(license.as_str())?;
                let past: &Catalog = others
                    .entry(license)
                    .or_insert_with(|| self.catalog.as_of(record, None, as_of));
                Some(past).filter(has_license).unwrap_or(&self.catalog)
            };
            let extends =
                |it: &SpentLine| catalog.is_extended_by(&it.account.parts(), license, meter);
            let quota = quotas.iter().position(extends);
            let is_own = own == Some((license, meter));
            let has_meter = own.is_none_or(|own| own.1 == meter);
            (is_own || (has_meter && quota.is_some())).then_some((id, quota))
        });
        payers.collect()
    }

    /// Settles units on all of their quotas, and returns those that are not included.
    pub(in crate::ledger) fn divide(
        &mut self,
        session: SessionId,
        admitted: &Admitted<'_>,
    ) -> Beyond {
        let quotas = admitted.quotas.iter().enumerate();
        let mut quotas: Vec<_> = quotas
            .filter_map(|it| self.count(session, admitted, it))
            .collect();
        let is_ignored = |it: &Dividing<'_>| it.terms.shadow || admitted.quotas[it.index].has_ended;
        quotas.sort_by_key(|it| (is_ignored(it), std::cmp::Reverse(it.beyond)));
        let enforced = quotas.partition_point(|it| !is_ignored(it));
        let mut beyond = Beyond::default();
        // Each round takes the units that are beyond exactly the first `count` quotas.
        for count in 1..=enforced {
            let (passed, others) = quotas[..enforced].split_at_mut(count);
            let beyond_of = |quota: Option<&Dividing<'_>>| quota.map_or(0, |it| it.beyond);
            let mut units = beyond_of(passed.last()).saturating_sub(beyond_of(others.first()));
            let is_billed = passed.iter().any(|it| it.terms.overage == Overage::Bill);
            for (credit, extends) in &admitted.credits {
                planted!(credit_pays_only_its_own_quota, {
                    if passed.iter().all(|it| Some(it.index) != *extends) {
                        continue;
                    }
                });
                if units > 0 && (is_billed || passed.iter().any(|it| Some(it.index) == *extends)) {
                    let paid = self.spend_credit(*credit, units);
                    units = units.saturating_sub(paid);
                    beyond.credits = beyond.credits.saturating_add(paid);
                    for it in passed.iter_mut() {
                        let held = self.end_hold(&mut it.tally, *credit, paid, CreditFate::Used);
                        it.paid = it.paid.saturating_add(paid);
                        it.paid_from_held = it.paid_from_held.saturating_add(held);
                    }
                }
            }
            let part = if is_billed {
                &mut beyond.overage
            } else {
                &mut beyond.grace
            };
            *part = part.saturating_add(units);
        }
        let not_included = quotas[..enforced]
            .iter()
            .map(|it| it.beyond.saturating_add(it.displaced));
        let displaced = not_included
            .max()
            .unwrap_or(0)
            .saturating_sub(beyond.total());
        beyond.grace = beyond.grace.saturating_add(displaced);
        quotas.into_iter().for_each(|quota| self.record(quota));
        beyond
    }

    /// Adds a line to its account's row, and finds out how many of its units the quota includes.
    fn count<'a>(
        &mut self,
        session: SessionId,
        admitted: &Admitted<'_>,
        (index, quota): (usize, &Counted<'a>),
    ) -> Option<Dividing<'a>> {
        let (line, account) = (quota.line, &quota.line.account);
        let row = self.spend(session, line, quota.span)?;
        let mut tally = self.tally(account).cloned().unwrap_or_default();
        let mut terms = quota
            .terms
            .or_else(|| self.latest_terms(account, &row, &tally))?;
        tally.terms.get_or_insert(terms);
        let kind = self
            .follows(Rule::FreeDisplacement)
            .then_some(terms.overage);
        if admitted.is_trial && terms.overage == Overage::Bill {
            terms.overage = Overage::Grace;
        }
        let units = tally.count_shadow(line.into(), terms);
        let since = Some(admitted.since).filter(|since| *since > account.parts().window.start());
        let mut total = tally.included(&row).saturating_sub(units);
        planted!(overage_uses_up_a_larger_quota, {
            total = total.saturating_add(tally.overage_total());
        });
        let size = (since, (terms.included, kind));
        let within = kind.map(|_| tally.sizes.within(size, units, total));
        let included = tally.sizes.include(size, units, total);
        let mut displaced = within.unwrap_or(0).saturating_sub(included);
        planted!(displaced_units_billed, {
            displaced = 0;
        });
        let beyond = units.saturating_sub(included).saturating_sub(displaced);
        let unheld = match beyond {
            0 => 0,
            _ => self.unheld_credits(account),
        };
        Some(Dividing {
            index,
            line,
            tally,
            terms,
            beyond,
            displaced,
            unheld,
            paid: 0,
            paid_from_held: 0,
        })
    }

    /// Adds the result of a division to the tally of one account.
    fn record(&mut self, quota: Dividing<'_>) {
        let Dividing {
            line,
            mut tally,
            terms,
            beyond,
            displaced,
            unheld,
            paid,
            paid_from_held,
            ..
        } = quota;
        let rest = beyond.saturating_sub(paid_from_held);
        let held = self
            .take_held(&mut tally, rest, CreditFate::Used)
            .saturating_add(paid_from_held);
        // The credits and the forgiven units in a tally raise the account's limit. Together they must
        // not exceed what this division has taken from the held and the unheld credits. Otherwise a
        // credit that was leased against before could be leased against again.
        let taken = match held.saturating_add(unheld) {
            0 => 0,
            before => before.saturating_sub(self.unheld_credits(&line.account)),
        };
        let credits = match terms.cap {
            UNCAPPED => paid,
            _ => paid.min(taken),
        };
        tally.add_beyond(credits, (terms.overage, beyond.saturating_sub(credits)));
        tally.add_beyond(0, (Overage::Reject, displaced));
        tally.within_cap = tally.overage_total().min(terms.cap).max(tally.within_cap);
        let above_cap = tally.overage_total().saturating_sub(tally.cap(terms));
        tally.forgiven = tally
            .forgiven
            .saturating_add(held.min(taken).saturating_sub(credits).min(above_cap));
        self.store_tally(&line.account, tally, line.into());
    }
}
