//! Records when each key was last used, and whether it is used from many networks.
//!
//! Both tables exist only from cluster version 2 on, and have at most one record for each key.

use super::TableLayer;
use super::events::EventKind;
use super::kinds::{KIND_LAST_USE, KIND_MANY_NETWORKS};
use crate::base::table::Table;
use crate::base::tagged::Tagged;
use crate::base::time::{HOUR_MS, LedgerTime};
use crate::model::account::Name;
use crate::protocol::command::ManyNetworks;
use crate::protocol::rules::Rule;
use serde::{Deserialize, Serialize};

/// A key that is used from many networks raises an event only if that was not recorded of it within
/// this time. A key that is always used from many networks therefore raises only one.
pub const MANY_NETWORKS_QUIET_MS: u64 = 14 * 24 * HOUR_MS;
/// How often the record of a key that stays in use from many networks is renewed.
const MANY_NETWORKS_RENEWAL_MS: u64 = 24 * HOUR_MS;

/// The last time that something was recorded of a key.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LastSeen {
    /// That time.
    pub at: LedgerTime,
}

/// The tables of this module, by the id of the key.
#[derive(Clone, Debug)]
pub(in crate::ledger) struct KeyActivity {
    /// This table is stored, but is not part of the digest, because logs that are older than it must
    /// keep their digests. Nothing in `Ledger::apply` may therefore depend on its contents.
    pub(in crate::ledger) last_use: Table<Name, Tagged<LastSeen>>,
    pub(in crate::ledger) many_networks: Table<Name, Tagged<LastSeen>>,
}

impl KeyActivity {
    pub(super) fn new() -> Self {
        Self {
            last_use: Table::new(KIND_LAST_USE),
            many_networks: Table::new(KIND_MANY_NETWORKS),
        }
    }
}

impl TableLayer {
    /// The start of the last hour in which usage of this key was booked, if any has been since the
    /// cluster reached version 2.
    #[must_use]
    pub fn last_use(&self, key: &str) -> Option<LedgerTime> {
        Some(self.key_activity.last_use.get(key)?.at)
    }

    /// Notes usage of a key that is in the catalog.
    pub(in crate::ledger) fn note_use(&mut self, key: &Name, happened: LedgerTime) {
        let at = LedgerTime(happened.hour().saturating_mul(HOUR_MS));
        if self.follows(Rule::KeyActivity) && self.last_use(key.as_str()) < Some(at) {
            let table = &mut self.key_activity.last_use;
            table.put(key.clone(), Tagged(LastSeen { at }));
        }
    }

    /// True if applying this report would change the ledger. A node proposes no other, so a key costs
    /// about one log entry a day, however many edges report it.
    #[must_use]
    pub fn needs_many_networks(&self, report: &ManyNetworks) -> bool {
        self.follows(Rule::KeyActivity)
            && self.catalog.key(report.key.as_str()).is_some()
            && !self.had_many_networks(&report.key, MANY_NETWORKS_RENEWAL_MS)
    }

    pub(in crate::ledger) fn note_many_networks(&mut self, report: &ManyNetworks) {
        if !self.needs_many_networks(report) {
            return;
        }
        if !self.had_many_networks(&report.key, MANY_NETWORKS_QUIET_MS)
            && let Some(key) = self.catalog.key(report.key.as_str())
            && let Some(license) = self.catalog.license(key.license.as_str())
        {
            self.record_event(EventKind::ManyNetworks {
                environment: key.environment,
                customer: license.customer.clone(),
                license: key.license.clone(),
                key: key.id.clone(),
                networks: report.networks,
            });
        }
        let (table, at) = (&mut self.key_activity.many_networks, self.meta.time);
        table.put(report.key.clone(), Tagged(LastSeen { at }));
    }

    fn had_many_networks(&self, key: &Name, within_ms: u64) -> bool {
        let last = self.key_activity.many_networks.get(key);
        last.is_some_and(|last| self.meta.time.since_ms(last.at) < within_ms)
    }
}
