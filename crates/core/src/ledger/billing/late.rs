//! Divides late usage by the terms that admitted it, so that it can be priced from the statement that
//! bills it.

use super::BillingLayer;
use super::parts::Parts;
use super::periods::BillingPeriod;
use super::segments::Segment;
use super::split::MeterUsage;
use crate::base::time::LedgerTime;
use crate::model::account::Name;
use crate::model::catalog::{License, LicenseStatus};
use crate::protocol::rules::Rule;
use serde::{Deserialize, Serialize};

/// The late usage of one meter that was admitted under one version of a plan and one status.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LatePart {
    /// The period in which it happened.
    pub period: Name,
    /// The plan.
    pub plan: Name,
    /// The plan's version.
    pub plan_version: u32,
    /// The license's status.
    pub status: LicenseStatus,
    /// The usage.
    pub usage: MeterUsage,
}

fn terms(segment: &Segment) -> (&Name, u32, LicenseStatus) {
    (&segment.plan, segment.plan_version, segment.status)
}

impl BillingLayer {
    /// Divides the late usage of a meter, which is given by the time from which its terms held.
    /// `period` is the one in which it happened. The result is empty below cluster version 5, and if
    /// the terms of that period are not known.
    pub(super) fn late_parts(
        &self,
        license: &License,
        period: Option<&BillingPeriod>,
        meter: &Name,
        usage: &[(LedgerTime, Parts)],
    ) -> Vec<LatePart> {
        let Some(period) = period.filter(|_| self.follows(Rule::StatementTerms)) else {
            return Vec::new();
        };
        let segments = self.segments(license, period);
        let mut sums: Vec<(&Segment, Parts)> = Vec::new();
        for (from, parts) in usage.iter().filter(|(_, parts)| parts.units > 0) {
            let begun = segments.iter().rfind(|it| it.from <= *from);
            let Some(segment) = begun.or(segments.first()) else {
                return Vec::new();
            };
            match sums.iter_mut().find(|(it, _)| terms(it) == terms(segment)) {
                Some((_, sum)) => *sum = sum.plus(*parts),
                None => sums.push((segment, *parts)),
            }
        }
        let part = |(segment, sum): (&Segment, Parts)| LatePart {
            period: period.name.clone(),
            plan: segment.plan.clone(),
            plan_version: segment.plan_version,
            status: segment.status,
            usage: sum.of_meter(meter),
        };
        sums.into_iter().map(part).collect()
    }
}
