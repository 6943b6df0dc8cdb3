//! The items that set labels, schedule a change of a license, or guard a change. They need at least
//! cluster version 3.

use crate::base::ids::Revision;
use crate::base::tagged::is_default;
use crate::model::account::Name;
use crate::model::labels::{LabelOwner, Labels};
use crate::model::schedule::ScheduledChange;
use crate::protocol::admin::Item;
use crate::protocol::item::{ItemView, TaggedItem};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::fmt;

/// An item that accompanies the records of a change, and is not a record itself.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ResourceItem {
    /// The labels of a customer or key that the same change states.
    Labels(LabelChange),
    /// Marks the change as a request for single resources.
    Guard(Guard),
    /// The scheduled change of a license that the same change states. A license without this item keeps
    /// the one that it has. It needs cluster version 4.
    Schedule {
        /// The license.
        license: Name,
        /// The change that replaces the scheduled one. `None` cancels it.
        change: Option<ScheduledChange>,
    },
    /// A license that the same change states ends its running period, and begins the next. If it states
    /// no billing anchor, that becomes the present. This and the next need cluster version 5.
    NewPeriod(Name),
    /// A license that the same change states expires when its running period ends.
    ExpireAtPeriodEnd(Name),
}

/// New labels for a customer or key.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LabelChange {
    /// The customer or key.
    pub owner: LabelOwner,
    /// The new name. An empty one removes the name, and `None` keeps it.
    #[serde(default, skip_serializing_if = "is_default")]
    pub name: Option<String>,
    /// The metadata that replaces the present one. `None` keeps it.
    #[serde(default, skip_serializing_if = "is_default")]
    pub metadata: Option<BTreeMap<String, String>>,
}

impl LabelChange {
    /// The labels that result from this change.
    #[must_use]
    pub fn applied_to(&self, old: &Labels) -> Labels {
        let name = self.name.as_ref().or(old.name.as_ref());
        Labels {
            name: name.filter(|name| !name.is_empty()).cloned(),
            metadata: self.metadata.as_ref().unwrap_or(&old.metadata).clone(),
        }
    }
}

/// Makes a change safe that a node has computed from the records that it read.
///
/// The ledger answers with a conflict if those records have changed since, so the node can read them
/// again. Unlike a base revision, the guard ignores changes of other records. The routes of a
/// guarded change are added to those of the catalog, instead of replacing them.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Guard {
    /// A hash of what the administrator sent. It identifies a repeated request, whose items may
    /// differ because they were computed from newer records.
    #[serde(with = "crate::base::hex")]
    pub request: [u8; 32],
    /// The catalog's revision when the node read the records.
    pub revision: Revision,
    /// [`crate::catalog::Catalog::hash_of_replaced`] of the change's items at that revision.
    pub replaced: u64,
}

impl Guard {
    /// The guard among the items of a change, if there is one.
    #[must_use]
    pub fn of(items: &[Item]) -> Option<&Self> {
        items.iter().find_map(|item| match item.view() {
            ItemView::Resource(ResourceItem::Guard(guard)) => Some(guard),
            _ => None,
        })
    }
}

impl ResourceItem {
    /// The item's name in messages.
    #[must_use]
    pub fn field(&self) -> String {
        match self {
            Self::Labels(change) => format!("{}.name or metadata", change.owner.field()),
            Self::Schedule { license, .. } => format!("license[{license}].scheduled"),
            Self::NewPeriod(license) => format!("license[{license}].new_period"),
            Self::ExpireAtPeriodEnd(license) => format!("license[{license}].expires"),
            Self::Guard(_) => "request".to_owned(),
        }
    }
}

impl From<ResourceItem> for Item {
    fn from(item: ResourceItem) -> Self {
        TaggedItem::Resource(item).into()
    }
}

/// Ties a catalog file to the records that a dry run compared it with.
///
/// The ledger answers with a conflict if one of them has changed since. Like a base revision, this is no
/// part of the change itself, so it plays no part in idempotency or approvals.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FileGuard {
    /// The catalog's revision at the dry run.
    pub revision: Revision,
    /// [`crate::catalog::Catalog::hash_of_named`] of the file's items at that revision.
    pub named: u64,
}

impl FileGuard {
    /// Reads a guard in the form in which it is displayed.
    #[must_use]
    pub fn parse(text: &str) -> Option<Self> {
        let (revision, named) = text.split_once(':')?;
        Some(Self {
            revision: revision.parse().ok()?,
            named: u64::from_str_radix(named, 16).ok()?,
        })
    }
}

impl fmt::Display for FileGuard {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{:016x}", self.revision, self.named)
    }
}
