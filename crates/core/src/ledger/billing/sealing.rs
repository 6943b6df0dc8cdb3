//! Sums usage by key, meter and hour, and seals the sums into immutable usage records.
//!
//! Sums belong to a [`Round`]. A new round begins with each hour and whenever an administrator
//! seals, when a close leaves sums unsealed, or when Stripe is about to finalize an invoice.
//! The sums of earlier rounds never change again.

use super::archive::{ArchiveEntry, sha256};
use super::parts::Parts;
use super::periods::Booking;
use super::{BillingLayer, by_time, upsert};
use crate::base::digest::hash64;
use crate::base::hex;
use crate::base::ids::Units;
use crate::base::tagged::is_default;
use crate::base::time::{HOUR_MS, LedgerTime};
use crate::catalog::history::AsOf;
use crate::ledger::accounts::division::Beyond;
use crate::model::account::{Environment, Name};
use crate::model::catalog::LicenseStatus;
use crate::protocol::command::UsageLine;
use crate::protocol::delivery::Format;
use crate::protocol::report_date::QUARTER_MS;
use crate::protocol::rules::Rule;
use serde::{Deserialize, Serialize};

/// The most records that one command seals. The rest is sealed by the following ticks.
pub const SEALED_AT_ONCE_MAX: usize = 2048;
/// How long an early seal waits for the reports of a period's last moments.
const LAST_REPORTS_MS: u64 = 120_000;

/// The time during which a sum received its usage.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Round {
    /// The hour in which the usage was received, counted since 1970.
    pub hour: u64,
    /// How many rounds had been ended before the end of their hour by then.
    pub seals: u64,
    /// A hash of the cluster's id and incarnation at that time. A sum that is restored from a backup
    /// keeps it, so its record gets the same id as before, and later usage gets other ids.
    pub origin: u64,
}

/// What one sum counts. The id of its record is a hash of this.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct UnsealedKey {
    /// When the usage was received.
    pub round: Round,
    /// The license.
    pub license: Name,
    /// Live or test.
    pub environment: Environment,
    /// The key's public id.
    pub key: Name,
    /// The meter.
    pub meter: Name,
    /// The start of the hour in which the usage happened, or of its period if that is later.
    pub time: LedgerTime,
    /// The period in which the usage happened, and the period whose statement bills it. Test usage
    /// has neither.
    pub periods: Option<(Name, Name)>,
}

impl UnsealedKey {
    /// The id of the record that the sum becomes.
    #[must_use]
    pub fn record_id(&self) -> String {
        hex::encode(&sha256(b"tollgate-usage-1\0", self)[..16])
    }

    /// The id of the record with the part of the sum whose terms began at `from`.
    fn part_id(&self, from: LedgerTime) -> String {
        hex::encode(&sha256(b"tollgate-usage-1\0", &(self, from))[..16])
    }

    /// A key that sorts before all sums of a license in a round.
    fn first_of(round: Round, license: Name) -> Self {
        Self {
            round,
            license,
            environment: Environment::Live,
            key: Name::least(),
            meter: Name::least(),
            time: LedgerTime(0),
            periods: None,
        }
    }
}

/// The usage of one meter by one key within one hour, as it is kept in the archive.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct UsageRecord {
    /// 32 hexadecimal digits that identify the record.
    pub id: String,
    /// The start of the hour in which the usage happened, or of its period or its license's terms if
    /// that is later.
    pub time: LedgerTime,
    /// The start of the hour in which the usage was received.
    pub received: LedgerTime,
    /// The customer.
    pub customer: Name,
    /// The license.
    pub license: Name,
    /// Live or test.
    pub environment: Environment,
    /// The key's public id.
    pub key: Name,
    /// The meter.
    pub meter: Name,
    /// The number of units.
    pub units: Units,
    /// The period in which the usage happened.
    #[serde(default, skip_serializing_if = "is_default")]
    pub period: Option<Name>,
    /// The period whose statement bills the usage.
    #[serde(default, skip_serializing_if = "is_default")]
    pub statement: Option<Name>,
    /// The units that were not included. This and the next field are known for live usage from cluster
    /// version 4 on.
    #[serde(default, skip_serializing_if = "is_default")]
    pub beyond: Option<Beyond>,
    /// The plan, its version and the license's status under which the units were admitted.
    #[serde(default, skip_serializing_if = "is_default")]
    pub terms: Option<(Name, u32, LicenseStatus)>,
}

impl BillingLayer {
    fn round(&self) -> Round {
        let cluster = self.cluster_id().map(|entry| entry.id.0);
        Round {
            hour: self.meta.time.hour(),
            seals: self.billing.head().seals,
            origin: hash64(&(cluster, self.meta.incarnation)),
        }
    }

    pub(super) fn add_unsealed(
        &mut self,
        line: &UsageLine,
        happened: LedgerTime,
        booking: Option<Booking>,
        parts: Option<(LedgerTime, Parts)>,
    ) {
        if let Some(booking) = &booking {
            self.plan_early_seal(&line.license, booking.start);
        }
        let hour = LedgerTime(happened.hour().saturating_mul(HOUR_MS));
        let key = UnsealedKey {
            round: self.round(),
            license: line.license.clone(),
            environment: line.environment,
            key: line.key.clone(),
            meter: line.meter.clone(),
            time: booking.as_ref().map_or(hour, |it| it.start.max(hour)),
            periods: booking.map(|it| (it.period, it.statement)),
        };
        upsert(&mut self.billing.unsealed, &key, |sum| {
            *sum = sum.saturating_add(line.units);
        });
        if let Some((from, parts)) = parts {
            upsert(&mut self.billing.unsealed_parts, &(key, from), |sum| {
                *sum = sum.plus(parts);
            });
        }
    }

    /// By default, Stripe finalizes an invoice an hour after its period. If the hourly seal would come
    /// after the end of the period that began at `start`, this ends the round just after the next quarter
    /// of an hour instead. Fixed times keep the number of additional records small.
    fn plan_early_seal(&mut self, license: &Name, start: LedgerTime) {
        let Some(period) = self.billing.open.get(&(license.clone(), start)) else {
            return;
        };
        let (now, end) = (self.meta.time, period.end);
        let is_urgent = end.hour() <= now.hour()
            && now < end.plus_ms(HOUR_MS)
            && self.follows(Rule::InvoiceDeadlines)
            && self.destinations().any(|it| it.1.format == Format::Stripe);
        if is_urgent {
            let from = now.0.saturating_sub(LAST_REPORTS_MS).max(end.0);
            let at = LedgerTime(from.next_multiple_of(QUARTER_MS)).plus_ms(LAST_REPORTS_MS);
            if self
                .billing
                .head()
                .seal_at
                .is_none_or(|planned| at < planned)
            {
                self.billing.update_head(|head| head.seal_at = Some(at));
            }
        }
    }

    /// True if the time of an early seal has come.
    pub(super) fn is_round_due(&self) -> bool {
        self.billing
            .head()
            .seal_at
            .is_some_and(|at| at <= self.meta.time)
    }

    /// The usage of a license that is in no record yet.
    pub fn unsealed_usage<'a>(
        &'a self,
        license: &'a Name,
    ) -> impl Iterator<Item = (&'a UnsealedKey, Units)> {
        let sums = &self.billing.unsealed;
        let first = sums.iter().next().map(|(key, _)| key.round);
        let rounds = std::iter::successors(first, |round| {
            let origin = round.origin.checked_add(1)?;
            let after = UnsealedKey::first_of(Round { origin, ..*round }, Name::least());
            sums.range(after..).next().map(|(key, _)| key.round)
        });
        rounds.flat_map(move |round| {
            sums.range(UnsealedKey::first_of(round, license.clone())..)
                .take_while(move |(key, _)| key.round == round && key.license == *license)
                .map(|(key, units)| (key, *units))
        })
    }

    /// True if sums of earlier rounds are waiting to be sealed.
    #[must_use]
    pub fn has_usage_to_seal(&self) -> bool {
        let first = self.billing.unsealed.iter().next();
        first.is_some_and(|(key, _)| key.round < self.round())
    }

    /// True if any usage is in no record yet.
    pub(in crate::ledger) fn has_unsealed_usage(&self) -> bool {
        !self.billing.unsealed.is_empty()
    }

    /// True if a closed statement still has usage that is in no record, and `is_wanted` accepts its
    /// license and period. The next ticks seal that usage.
    pub fn is_sealing_statement(&self, is_wanted: impl Fn(&Name, &Name) -> bool) -> bool {
        self.due_sums().any(|key| {
            key.periods.as_ref().is_some_and(|(_, on)| {
                is_wanted(&key.license, on)
                    && self.open_periods(&key.license).all(|open| open.name != *on)
            })
        })
    }

    /// The sums of earlier rounds.
    fn due_sums(&self) -> impl Iterator<Item = &UnsealedKey> {
        let round = self.round();
        let keys = self.billing.unsealed.iter().map(|(key, _)| key);
        keys.take_while(move |key| key.round < round)
    }

    pub(super) fn end_round(&mut self) {
        (self.billing).update_head(|head| {
            (head.seals, head.seal_at) = (head.seals.saturating_add(1), None);
        });
    }

    /// Ends the present round and begins to seal it.
    pub(in crate::ledger) fn seal_now(&mut self) {
        self.end_round();
        self.seal_due_usage();
    }

    /// Seals sums of earlier rounds, and returns how many.
    pub(super) fn seal_due_usage(&mut self) -> usize {
        self.seal(self.due_sums().take(SEALED_AT_ONCE_MAX).cloned().collect())
    }

    /// Seals up to `most` of the sums that a closed statement bills, and returns how many. No usage
    /// can be added to them any more, so the round ends only if the ticks must seal the rest.
    pub(super) fn seal_statement(&mut self, license: &Name, period: &Name, most: usize) -> usize {
        let round = self.round();
        let keys = self.unsealed_usage(license).map(|(key, _)| key);
        let billed = keys.filter(|key| key.periods.as_ref().is_some_and(|(_, on)| on == period));
        let billed: Vec<_> = billed.collect();
        let now = billed.iter().copied().take(most).cloned().collect();
        if billed.iter().skip(most).any(|key| key.round >= round) {
            self.end_round();
        }
        self.seal(now)
    }

    fn seal(&mut self, keys: Vec<UnsealedKey>) -> usize {
        let count = keys.len();
        let mut entries = Vec::with_capacity(count);
        for key in keys {
            let units = self.billing.unsealed.remove(&key).unwrap_or(0);
            // Only usage of a known license is summed, and licenses are never removed.
            let Some(license) = self.catalog.license(key.license.as_str()) else {
                continue;
            };
            let (period, statement) = key.periods.clone().unzip();
            let mut undivided = UsageRecord {
                id: key.record_id(),
                time: key.time,
                received: LedgerTime(key.round.hour.saturating_mul(HOUR_MS)),
                customer: license.customer.clone(),
                license: key.license.clone(),
                environment: key.environment,
                key: key.key.clone(),
                meter: key.meter.clone(),
                units,
                period,
                statement,
                beyond: None,
                terms: None,
            };
            for (from, parts) in by_time(&self.billing.unsealed_parts, &key) {
                self.billing.unsealed_parts.remove(&(key.clone(), from));
                undivided.units = undivided.units.saturating_sub(parts.units);
                let state = self.catalog.subscription(&key.license, AsOf::time(from));
                entries.push(ArchiveEntry::Usage(UsageRecord {
                    id: key.part_id(from),
                    time: key.time.max(from),
                    units: parts.units,
                    beyond: Some(parts.beyond),
                    terms: state.map(|it| (it.plan, it.version, it.status)),
                    ..undivided.clone()
                }));
            }
            if undivided.units > 0 {
                entries.push(ArchiveEntry::Usage(undivided));
            }
        }
        self.append_to_archive(entries);
        count
    }
}
