//! Usage that an edge has set aside in a file, because it could not tell whether its cluster has
//! counted it. An administrator imports such a file in parts, each of which fits into one command.

use super::cluster_info::ClusterId;
use super::command::{SpentLine, UsageLine};
use super::report_date::UsageItem;
use crate::base::ids::{Incarnation, Seq, SessionId, Units};
use crate::base::time::LedgerTime;
use crate::model::account::Name;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// The request to bill one part of a file.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct UsageImport {
    /// The part.
    pub part: SetAsidePart,
    /// True if the part is billed even though the ledger may have counted it before.
    pub unverified: bool,
    /// True if usage that the catalog has no license or meter for is left out.
    pub skip_unknown: bool,
}

/// Some usage of one report of a lost session.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SetAsidePart {
    /// A hash of the file and the part's position in it. The ledger imports each id once.
    pub id: Name,
    /// The name of the edge.
    pub edge: Name,
    /// The cluster that had opened the session, if the file says so.
    pub cluster: Option<(Incarnation, ClusterId)>,
    /// The session.
    pub session: SessionId,
    /// The number of the report. Usage that was in no report has the number after `newest`.
    pub seq: Seq,
    /// The number of the newest report that the edge had made.
    pub newest: Seq,
    /// The usage.
    pub lines: Vec<SetAsideLine>,
}

/// One entry of a report.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum SetAsideLine {
    /// The usage of a meter, together with its quotas.
    Item(UsageItem),
    /// The usage of a quota, from before cluster version 4.
    Spent(SpentLine),
    /// The usage of a meter and its date, from before cluster version 4.
    Usage(UsageLine, Option<LedgerTime>),
}

impl SetAsideLine {
    /// The usage of quotas in this entry.
    #[must_use]
    pub fn spent(&self) -> &[SpentLine] {
        match self {
            Self::Item(item) => &item.spent,
            Self::Spent(line) => std::slice::from_ref(line),
            Self::Usage(..) => &[],
        }
    }

    /// The usage of a meter in this entry.
    #[must_use]
    pub fn usage(&self) -> Option<&UsageLine> {
        match self {
            Self::Item(UsageItem { usage, .. }) | Self::Usage(usage, _) => Some(usage),
            Self::Spent(_) => None,
        }
    }
}

/// Sums the units of some entries by meter.
pub fn units_by_meter<'a>(
    lines: impl IntoIterator<Item = &'a SetAsideLine>,
) -> BTreeMap<Name, Units> {
    let mut sums = BTreeMap::<Name, Units>::new();
    for line in lines.into_iter().filter_map(SetAsideLine::usage) {
        let sum = sums.entry(line.meter.clone()).or_default();
        *sum = sum.saturating_add(line.units);
    }
    sums
}

/// Sums the units of some entries by license, and within each by meter.
pub(crate) fn units_by_license(lines: &[SetAsideLine]) -> BTreeMap<&Name, BTreeMap<&Name, Units>> {
    let mut sums = BTreeMap::<_, BTreeMap<_, Units>>::new();
    for line in lines.iter().filter_map(SetAsideLine::usage) {
        let sum = sums
            .entry(&line.license)
            .or_default()
            .entry(&line.meter)
            .or_default();
        *sum = sum.saturating_add(line.units);
    }
    sums
}

/// Sums the units that some entries add to each quota's account.
pub(crate) fn units_by_account(lines: &[SetAsideLine]) -> BTreeMap<&str, Units> {
    let mut sums = BTreeMap::<_, Units>::new();
    for line in lines.iter().flat_map(SetAsideLine::spent) {
        let sum = sums.entry(line.account.as_str()).or_default();
        *sum = sum
            .saturating_add(line.leased)
            .saturating_add(line.unleased);
    }
    sums
}
