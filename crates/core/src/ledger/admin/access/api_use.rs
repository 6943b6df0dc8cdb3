//! Records which certificates and tokens use the admin API, for the access review.
//!
//! Certificates are issued outside the cluster, so this is the only place where it learns of them.

use super::records::{AccessKey, AccessRecord, ApiUse};
use crate::base::tagged::Tagged;
use crate::ledger::admin::AdminLayer;
use crate::model::account::Name;
use crate::protocol::access::AdminRole;

/// The most certificates and tokens whose use is kept. The one that was unused longest makes room.
pub const API_USES_MAX: usize = 20_000;

impl AdminLayer {
    /// When a principal has used the admin API in a role.
    #[must_use]
    pub fn api_use(&self, principal: &Name, role: AdminRole) -> Option<ApiUse> {
        match self.access.get(&AccessKey::Use(principal.clone(), role))? {
            AccessRecord::Use(used) => Some(used.0),
            _ => None,
        }
    }

    /// Every principal that has used the admin API, with its role.
    pub fn api_uses(&self) -> impl Iterator<Item = (&Name, AdminRole, ApiUse)> {
        let first = AccessKey::Use(Name::least(), AdminRole::Admin);
        self.access.range(first..).map_while(|entry| match entry {
            (AccessKey::Use(name, role), AccessRecord::Use(used)) => Some((name, *role, used.0)),
            _ => None,
        })
    }
}

pub(super) fn note(ledger: &mut AdminLayer, principal: &Name, role: AdminRole) {
    let (known, last) = (ledger.api_use(principal, role), ledger.time());
    if known.is_none()
        && ledger.api_uses().count() >= API_USES_MAX
        && let Some((name, role, _)) = ledger.api_uses().min_by_key(|(_, _, used)| used.last)
    {
        let oldest = AccessKey::Use(name.clone(), role);
        ledger.access.remove(&oldest);
    }
    let first = known.map_or(last, |known| known.first);
    let record = AccessRecord::Use(Tagged(ApiUse { first, last }));
    let key = AccessKey::Use(principal.clone(), role);
    ledger.access.put(key, record);
}
