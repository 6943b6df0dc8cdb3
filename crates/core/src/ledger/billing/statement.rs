//! Builds the statement of a period, and closes it into the archive and the audit chain.

use super::archive::{ArchiveEntry, sha256};
use super::late::LatePart;
use super::parts::Parts;
use super::periods::{BillingPeriod, TotalKey};
use super::segments::Segment;
use super::split::{MeterUsage, Remainders};
use super::{BillingLayer, by_time};
use crate::base::tagged::{Tagged, is_default};
use crate::base::time::LedgerTime;
use crate::model::account::Name;
use crate::model::catalog::LicenseStatus;
use crate::planted::planted;
use crate::protocol::billing::Part;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::sync::Arc;

/// The bytes that precede a statement's JSON in its hash.
pub const HASH_PREFIX: &[u8] = b"tollgate-statement-1\0";
/// The most corrections that one statement bills.
pub const CORRECTIONS_PER_STATEMENT_MAX: usize = 1000;
/// The most statements that one `Tick` closes. It closes fewer if they have many lines.
pub const CLOSED_PER_TICK_MAX: usize = 256;
/// The most lines in one entry of the archive. A line has less than 900 bytes, so an entry fits
/// into a stored record of 64 KiB.
const LINES_PER_ENTRY_MAX: usize = 48;

/// The live usage of one license in one billing period.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Statement {
    /// The customer.
    pub customer: Name,
    /// The license.
    pub license: Name,
    /// The license's plan at the period's end. Below cluster version 4, it is the one at the close.
    pub plan: Name,
    /// The period.
    pub period: BillingPeriod,
    /// When the cluster began to keep statements, if that was after the period's start. Usage that
    /// was recorded before then is missing.
    #[serde(default, skip_serializing_if = "is_default")]
    pub incomplete_before: Option<LedgerTime>,
    /// The usage, then the late usage, then the corrections, then the segments.
    pub lines: Vec<Line>,
    /// How the statement was closed. A draft has none.
    #[serde(default, skip_serializing_if = "is_default")]
    pub closing: Option<Closing>,
    /// The archive's number of the license's previous statement, or 0 if there is none.
    pub previous: u64,
}

impl Statement {
    /// The SHA-256 of the whole statement, which the audit entry of its closing holds.
    #[must_use]
    pub fn hash(&self) -> [u8; 32] {
        sha256(HASH_PREFIX, self)
    }

    /// The JSON that follows [`HASH_PREFIX`] in the statement's hash.
    #[must_use]
    pub fn hashed_json(&self) -> String {
        serde_json::to_string(self).unwrap_or_default()
    }

    /// The segments, each with its usage. A statement from before cluster version 4 has none.
    #[must_use]
    pub fn segments(&self) -> Vec<(&Segment, Vec<&MeterUsage>)> {
        let mut segments: Vec<(_, Vec<_>)> = Vec::new();
        for line in &self.lines {
            match (line, segments.last_mut()) {
                (Line::Segment(segment), _) => segments.push((segment, Vec::new())),
                (Line::SegmentUsage(usage), Some((_, meters))) => meters.push(usage),
                _ => {}
            }
        }
        segments
    }

    /// The lines, without each [`Line::Late`] whose usage is repeated in the parts that follow it.
    pub fn itemized_lines(&self) -> impl Iterator<Item = &Line> {
        let following = self.lines.iter().skip(1).map(Some).chain([None]);
        let pairs = self.lines.iter().zip(following);
        pairs
            .filter(|pair| !matches!(pair, (Line::Late { .. }, Some(Line::LatePart(_)))))
            .map(|(line, _)| line)
    }

    /// Divides the statement into entries that each fit into a stored record.
    fn into_entries(mut self) -> Vec<ArchiveEntry> {
        let rest = (self.lines).split_off(self.lines.len().min(LINES_PER_ENTRY_MAX));
        let more = rest.chunks(LINES_PER_ENTRY_MAX);
        let first = ArchiveEntry::Statement {
            statement: self,
            more: more.len() as u64,
        };
        let more = more.map(|lines| ArchiveEntry::Lines(lines.to_vec()));
        std::iter::once(first).chain(more).collect()
    }
}

/// One line of a statement.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Line {
    /// Usage that happened in the statement's period.
    Usage(MeterUsage),
    /// Usage that was reported after its own period was closed.
    Late {
        /// The period in which it happened.
        period: Name,
        /// The usage.
        usage: MeterUsage,
    },
    /// A correction by an administrator.
    Correction(Correction),
    /// A segment of the period. This and the next need cluster version 4.
    Segment(Segment),
    /// The part of a [`Line::Usage`] that belongs to the last segment before this line.
    SegmentUsage(MeterUsage),
    /// A part of the last [`Line::Late`] before this line. It needs cluster version 5.
    LatePart(LatePart),
}

/// A correction of a period by an administrator.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Correction {
    /// The period that is corrected.
    pub period: Name,
    /// The meter.
    pub meter: Name,
    /// The part of the usage that is corrected.
    pub part: Part,
    /// The units that are added, or taken off if the number is negative.
    pub units: i64,
    /// Why.
    pub reason: Arc<str>,
    /// Who made it.
    pub by: Name,
    /// When it was made.
    pub time: LedgerTime,
}

/// How a statement was closed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Closing {
    /// When.
    pub time: LedgerTime,
    /// By whom.
    pub by: Name,
    /// Why.
    pub reason: Arc<str>,
    /// The number of the audit entry that holds the statement's hash.
    pub audit_entry: u64,
}

impl BillingLayer {
    /// The statement that a period which is not closed would get if it were closed now.
    #[must_use]
    pub fn draft(&self, license: &Name, period: &BillingPeriod) -> Option<Statement> {
        self.build_statement(license, period, &mut Remainders::new())
    }

    fn build_statement(
        &self,
        license: &Name,
        period: &BillingPeriod,
        remainders: &mut Remainders,
    ) -> Option<Statement> {
        let record = self.catalog.license(license.as_str())?;
        let mut lines = Vec::new();
        let segments = self.segments(record, period);
        let mut plan = segments.last().map_or_else(
            || self.plan_without_segments(record, period),
            |last| last.plan.clone(),
        );
        planted!(statement_names_the_plan_at_its_close, {
            plan = record.plan.clone();
        });
        let mut meters = vec![BTreeMap::<&Name, Parts>::new(); segments.len()];
        for (key, _) in self.period_totals(license, period) {
            let own = match &key.late_for {
                None => Some(period.clone()),
                Some(name) => self.period_named(license, name),
            };
            let mut sum = Parts::default();
            let by_terms = self.parts_of_total(key, own.as_ref(), remainders);
            for (from, mut parts) in by_terms.iter().copied() {
                let at = segments
                    .partition_point(|it| it.from <= from)
                    .saturating_sub(1);
                if let Some(segment) = segments
                    .get(at)
                    .filter(|_| key.late_for.is_none() && parts.units > 0)
                {
                    // Only usage that came without items can still have overage in a trial.
                    if segment.status == LicenseStatus::Trialing {
                        parts = parts.in_trial();
                    }
                    let of_meter = meters[at].entry(&key.meter).or_default();
                    *of_meter = of_meter.plus(parts);
                }
                sum = sum.plus(parts);
            }
            let usage = sum.of_meter(&key.meter);
            lines.push(match key.late_for.clone() {
                None => Line::Usage(usage),
                Some(period) => Line::Late { period, usage },
            });
            if key.late_for.is_some() {
                let parts = self.late_parts(record, own.as_ref(), &key.meter, &by_terms);
                lines.extend(parts.into_iter().map(Line::LatePart));
            }
        }
        let corrections = self.corrections(license, period);
        lines.extend(corrections.map(|(_, it)| Line::Correction(it.clone())));
        for (segment, meters) in segments.into_iter().zip(meters) {
            lines.push(Line::Segment(segment));
            lines.extend(
                meters
                    .iter()
                    .map(|(meter, it)| Line::SegmentUsage(it.of_meter(meter))),
            );
        }
        let upgraded_at = self.billing.head().upgraded_at;
        Some(Statement {
            customer: record.customer.clone(),
            license: license.clone(),
            plan,
            period: period.clone(),
            incomplete_before: upgraded_at.filter(|time| period.start <= *time),
            lines,
            closing: None,
            previous: self.newest_statement(license),
        })
    }

    /// The corrections that an open period bills, by the number of their audit entry.
    pub(in crate::ledger) fn corrections<'a>(
        &'a self,
        license: &Name,
        period: &BillingPeriod,
    ) -> impl Iterator<Item = (u64, &'a Correction)> + use<'a> {
        let key = (license.clone(), period.start);
        let all = (key.clone(), 0)..=(key, u64::MAX);
        let corrections = self.billing.corrections.range(all);
        corrections.map(|((_, number), correction)| (*number, &correction.0))
    }

    /// Puts a correction on the statement of a period that is not closed. Its audit entry must be
    /// the newest one.
    pub(in crate::ledger) fn add_correction(
        &mut self,
        license: &Name,
        period: &BillingPeriod,
        correction: Correction,
    ) {
        let key = (self.open_period(license, period), self.meta.audit_head.0);
        self.archive_correction(license, period, &correction);
        self.billing.corrections.put(key, Tagged(correction));
    }

    /// Closes a period before which the license has no open one. It seals up to `sealable` sums of
    /// the statement and subtracts them from that number. Returns the number of entries that the
    /// statement takes in the archive.
    pub(in crate::ledger) fn close_period(
        &mut self,
        license: &Name,
        period: BillingPeriod,
        (by, reason): (&Name, &Arc<str>),
        sealable: &mut usize,
    ) -> usize {
        let mut remainders = Remainders::new();
        let Some(mut statement) = self.build_statement(license, &period, &mut remainders) else {
            unreachable!("a period belongs to a license, and licenses are never removed");
        };
        statement.closing = Some(Closing {
            time: self.meta.time,
            by: by.clone(),
            reason: reason.clone(),
            audit_entry: self.meta.audit_head.0.saturating_add(1),
        });
        self.billing.keep_remainders(remainders);
        self.retire_unassigned(license);
        self.archive_differences(&statement);
        self.remove_lines(license, &period);
        self.audit_closing(&statement, (by, reason));
        let number = self.archive_newest().saturating_add(1);
        let name = period.name.clone();
        self.billing.note_closed(license, period, number);
        let entries = statement.into_entries();
        let count = entries.len();
        self.append_to_archive(entries);
        *sealable = sealable.saturating_sub(self.seal_statement(license, &name, *sealable));
        count
    }

    fn remove_lines(&mut self, license: &Name, period: &BillingPeriod) {
        let totals = self.period_totals(license, period);
        for key in totals
            .map(|(key, _)| key.clone())
            .collect::<Vec<TotalKey>>()
        {
            self.billing.totals.remove(&key);
            self.billing.beyond.remove(&key);
            for (from, _) in by_time(&self.billing.subtotals, &key) {
                self.billing.subtotals.remove(&(key.clone(), from));
            }
        }
        let corrections = self.corrections(license, period);
        for number in corrections.map(|(number, _)| number).collect::<Vec<_>>() {
            let key = ((license.clone(), period.start), number);
            self.billing.corrections.remove(&key);
        }
    }

    /// Closes periods whose grace time is over, and seals up to `sealable` of their sums.
    pub(super) fn close_due_periods(&mut self, mut sealable: usize) {
        let mut room = CLOSED_PER_TICK_MAX;
        while room > 0
            && let Some((license, period)) = self.next_due_period()
        {
            let (license, period) = (license.clone(), period.clone());
            let Ok(by) = Name::new("tollgate") else {
                unreachable!("this is a valid name");
            };
            let reason = "the period has ended and its grace time is over".into();
            let entries = self.close_period(&license, period, (&by, &reason), &mut sealable);
            room = room.saturating_sub(entries);
        }
    }
}
