//! The `[subjects]` section of a node's configuration.

use serde::Deserialize;
use std::num::NonZeroU32;
use tollgate_core::model::subject_memory::SubjectBudgets;

/// The most memory that the node spends on users, addresses and attribute values. It takes only what
/// they need. One customer gets at most half of each budget.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct SubjectsSection {
    /// For their rates and concurrency limits, in MiB. The default is 512.
    pub rates_mib: Option<NonZeroU32>,
    /// For their quotas, in MiB. The default is 4,096.
    pub quotas_mib: Option<NonZeroU32>,
}

impl SubjectsSection {
    /// The budgets in bytes.
    #[must_use]
    pub fn budgets(&self) -> SubjectBudgets {
        let default = SubjectBudgets::default();
        let bytes = |mib: NonZeroU32| u64::from(mib.get()) << 20;
        SubjectBudgets {
            rates: self.rates_mib.map_or(default.rates, bytes),
            quotas: self.quotas_mib.map_or(default.quotas, bytes),
        }
    }
}
