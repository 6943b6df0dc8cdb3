//! Shows the observer which shares the edges hold, and what their checks take of them.

use super::super::catalog;
use super::super::check::Check;
use super::super::edge::{Edge, Leaving};
use super::super::situations::Situation;
use super::super::world::World;
use super::Owner;
use super::observer::Valid;
use std::collections::BTreeMap;
use tollgate_core::base::ids::{AskNo, Boot, Units};

/// An edge may use its shares for this long after it has sent a keepalive that was answered.
const TRUSTS_MS: u64 = 5000;

/// The valid shares of one edge.
#[derive(Default, PartialEq, Eq)]
pub(in super::super) struct Holdings {
    valid: BTreeMap<Owner, Valid>,
    /// The contact under which it has permits.
    contacts: BTreeMap<usize, usize>,
}

/// The permit of a running request.
#[derive(Clone, Copy, Debug)]
pub(in super::super) struct Permit {
    pub(super) customer: usize,
    /// The contact that it was taken under, as long as that lasts.
    contact: Option<usize>,
    /// How many passes its edge had made when its share became void.
    void_since: Option<u64>,
}

impl Edge {
    fn is_in_contact(&self, now: u64) -> bool {
        (self.seen.confirmed).is_some_and(|sent| self.mono(now).since_ms(sent) < TRUSTS_MS)
    }
}

impl World {
    /// Notes that a check was admitted, with these grants of issuers. Returns when its units of the
    /// rate count, which is when its issuer decided, and its permit.
    pub(in super::super) fn use_of_shares(
        &mut self,
        number: usize,
        check: &Check,
        grants: &[(Boot, AskNo)],
    ) -> (u64, Option<Permit>) {
        let (customer, now) = (check.customer, self.now);
        let limits = self.scenario.shares.limits.get(customer).copied();
        let (limits, edge) = (limits.unwrap_or_default(), &self.edges[number]);
        let has_rate = check.wants.rate > 0 && limits.rate > 0;
        let has_permit = check.wants.permit && limits.permits > 0;
        let is_in_contact = edge.is_in_contact(now);
        let round_trip_ms = edge
            .process
            .as_ref()
            .map_or(0, |it| it.longest_round_trip_ms());
        let mut passed_at = None;
        for ask in grants.iter().filter(|_| has_rate) {
            let owner = self.scenario.shares.owner(check);
            passed_at = passed_at.max(self.watch.follow(now, owner, *ask, round_trip_ms));
            self.reach(Situation::IssuerAsked);
        }
        let uses_share = has_permit || (has_rate && passed_at.is_none());
        if uses_share && !is_in_contact {
            let text = format!("e{number} uses its shares for {check:?}");
            self.truth.fail("P2 only in contact", None, text);
        }
        let permit = has_permit.then(|| Permit {
            customer,
            contact: self.holdings(number).contacts.get(&customer).copied(),
            void_since: None,
        });
        (passed_at.unwrap_or(now), permit)
    }

    /// Reads the shares of an edge. Permits in use under a contact count even if its share is smaller.
    fn holdings(&mut self, number: usize) -> Holdings {
        let (mut holdings, edge) = (Holdings::default(), &mut self.edges[number]);
        for (account, reading) in edge.at(self.now).iter().flat_map(|it| it.shares()) {
            let Some((owner, is_rate)) = catalog::divided_in(account) else {
                continue;
            };
            let valid = holdings.valid.entry(owner).or_default();
            if is_rate {
                (valid.refill, valid.caps) =
                    (reading.share.refill.units_per_hour(), reading.share.cap);
            } else {
                valid.permits = reading.share.cap;
                holdings.contacts.insert(owner.0, reading.contact);
            }
        }
        // A share that is gone may also have been lowered to nothing, which is no overrun.
        let is_cut_off = !edge.is_in_contact(self.now);
        let mut in_use = BTreeMap::<usize, Units>::new();
        for permit in edge
            .requests
            .values_mut()
            .filter_map(|it| it.permit.as_mut())
        {
            let contact = holdings.contacts.get(&permit.customer).copied();
            if contact.is_none() && permit.contact.is_some() && is_cut_off {
                permit.void_since = Some(edge.seen.passes);
            }
            permit.contact = permit.contact.filter(|_| permit.contact == contact);
            *in_use.entry(permit.customer).or_default() += u64::from(permit.contact.is_some());
        }
        for ((customer, _), valid) in holdings.valid.iter_mut().filter(|(it, _)| it.1 == 0) {
            valid.permits = valid
                .permits
                .max(in_use.get(customer).copied().unwrap_or(0));
        }
        holdings
    }

    /// Judges the shares of all edges if those of this one have changed.
    pub(in super::super) fn inspect_shares(&mut self, number: usize) {
        if self.scenario.shares.is_on() && self.holdings(number) != self.edges[number].seen.shares {
            self.see_shares();
        }
    }

    /// I5 and I6: all edges together may use no more than the limits.
    pub(in super::super) fn see_shares(&mut self) {
        if !self.scenario.shares.is_on() {
            return;
        }
        let mut sums = BTreeMap::<Owner, Valid>::new();
        for number in 0..self.edges.len() {
            let holdings = self.holdings(number);
            self.note_busy_and_quiet(number, &holdings);
            self.edges[number].seen.shares = holdings;
            // An edge that is closing admits nothing, and the ledger may have forgotten it.
            let edge = Some(&self.edges[number]).filter(|it| it.leaving != Leaving::Closing);
            for (owner, valid) in edge.iter().flat_map(|it| &it.seen.shares.valid) {
                let sum = sums.entry(*owner).or_default();
                sum.refill += valid.refill;
                sum.caps += valid.caps;
                sum.permits += valid.permits;
            }
        }
        self.watch.see(self.now, &sums);
        if let Some((customer, check, text)) = self.watch.take_broken() {
            self.truth.fail(check, None, format!("c{customer}: {text}"));
        }
    }

    /// Notes that the user who comes in bursts has got a share, or has given it back.
    fn note_busy_and_quiet(&mut self, number: usize, holdings: &Holdings) {
        if !self.scenario.shares.per_user {
            return;
        }
        let has_share = |it: &Holdings| it.valid.get(&(0, 0)).is_some_and(|it| it.refill > 0);
        match (
            has_share(&self.edges[number].seen.shares),
            has_share(holdings),
        ) {
            (false, true) => self.reach(Situation::SubjectBusy),
            (true, false) if self.scenario.is_calm() => self.reach(Situation::SubjectQuiet),
            _ => {}
        }
    }

    /// True if some edge has a share of a customer's rate or permits.
    pub(in super::super) fn has_shares(&self, customer: usize) -> bool {
        (self.edges.iter()).any(|edge| edge.seen.shares.valid.keys().any(|it| it.0 == customer))
    }

    /// P2: an edge counts the requests that go on after their share has become void.
    pub(in super::super) fn check_overrun(&mut self, number: usize, counted: Units) {
        let edge = &self.edges[number];
        let permits = edge.requests.values().filter_map(|it| it.permit);
        let is_overdue = |it: &Permit| {
            it.void_since
                .is_some_and(|since| since + 2 < edge.seen.passes)
        };
        let outlived = permits.filter(is_overdue).count() as Units;
        if outlived > counted {
            let text = format!(
                "{outlived} requests at e{number} outlived their share, and it counts {counted}"
            );
            self.truth.fail("P2 overrun is counted", None, text);
        }
        if outlived > 0 {
            self.reach(Situation::RequestOutlivesContact);
        }
    }
}
