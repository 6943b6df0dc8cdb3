//! What an edge says beside a usage report about the admission of its units. The date needs cluster
//! version 3 and edge protocol 3, and the [items](UsageItem) need version 4 of both.
//!
//! None of this is part of the report's hash. A report is therefore the same report with or without
//! it, and is counted once in whichever form it arrives first.

use super::command::{Report, SpentLine, UsageLine};
use crate::base::ids::{Incarnation, Revision};
use crate::base::time::LedgerTime;
use serde::{Deserialize, Serialize};

/// The usage in one report comes from one quarter of an hour. Every time zone is a whole number of
/// quarters away from UTC, so no hour or day begins inside one. A period with a billing anchor can, and
/// its usage is then told apart by the window of its `billing_period` quota.
pub const QUARTER_MS: u64 = 15 * 60_000;

/// When the usage of a report happened.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReportDate {
    /// The edge's estimate of ledger time when it collected the newest of that usage.
    pub happened: LedgerTime,
    /// One entry for each usage line, if the report consists of items.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub items: Vec<ItemHead>,
}

/// What a report's lines do not say about an item: its time, the two parts of its revision, and how
/// many of the next spent lines belong to it. It has no field names because a report has hundreds.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ItemHead(LedgerTime, Incarnation, u64, usize);

/// The usage of one meter, together with the quotas that the same units counted in.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct UsageItem {
    /// The caller, the meter and the units.
    pub usage: UsageLine,
    /// One line for each quota. Each has all of the units.
    pub spent: Vec<SpentLine>,
    /// When the first of the units was admitted.
    pub admitted: LedgerTime,
    /// The revision of the catalog under which they were admitted.
    pub revision: Revision,
}

impl UsageItem {
    /// The entry of this item in [`ReportDate::items`].
    #[must_use]
    pub fn head(&self) -> ItemHead {
        let Revision { incarnation, index } = self.revision;
        ItemHead(self.admitted, incarnation, index, self.spent.len())
    }
}

impl ReportDate {
    /// The date of a report without items.
    #[must_use]
    pub fn at(happened: LedgerTime) -> Self {
        Self {
            happened,
            items: Vec::new(),
        }
    }

    /// The items of a report, or `None` if it has none or they do not match its lines.
    #[must_use]
    pub fn items_of(&self, report: &Report) -> Option<Vec<UsageItem>> {
        let mut rest = &report.spent[..];
        let mut items = Vec::with_capacity(self.items.len());
        for (head, usage) in self.items.iter().zip(&report.usage) {
            let ItemHead(admitted, incarnation, index, quotas) = *head;
            let spent = rest.split_off(..quotas)?.to_vec();
            if spent
                .iter()
                .any(|it| it.leased.checked_add(it.unleased) != Some(usage.units))
            {
                return None;
            }
            let (usage, revision) = (usage.clone(), Revision { incarnation, index });
            items.push(UsageItem {
                usage,
                spent,
                admitted,
                revision,
            });
        }
        (rest.is_empty() && items.len() == report.usage.len()).then_some(items)
    }
}
