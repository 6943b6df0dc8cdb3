//! The commands that configure sinks and webhooks, and that record how far delivery has come.
//!
//! A sink receives usage records and a webhook receives events. Both are called destinations here.
//! Everything in this module needs cluster version 3, unless it names version 4.

use crate::base::tagged::{Tagged, is_default};
use crate::base::time::LedgerTime;
use crate::model::account::Name;
use crate::model::key_details::SealedSecret;
use crate::protocol::admin::Change;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

/// What a destination receives.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum DestinationKind {
    /// The usage records of the archive.
    Sink,
    /// Events.
    Webhook,
}

impl fmt::Display for DestinationKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Sink => "sink",
            Self::Webhook => "webhook",
        })
    }
}

/// Identifies a sink or a webhook.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct DestinationId {
    /// Whether it is a sink or a webhook.
    pub kind: DestinationKind,
    /// Its id among those of its kind.
    pub name: Name,
}

impl fmt::Display for DestinationId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {}", self.kind, self.name)
    }
}

/// The protocol that a destination speaks.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Format {
    /// Usage records as CloudEvents.
    CloudEvents,
    /// Usage records as Stripe's meter events.
    Stripe,
    /// Events, signed as the Standard Webhooks specification describes.
    StandardWebhooks,
}

/// Which units of a record a sink receives.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum SentUnits {
    /// The included units and the overage.
    Billable,
    /// Only the overage.
    Overage,
    /// Every unit.
    All,
}

/// The settings of a destination. An absent setting has its default, and in an update it keeps its
/// value.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Settings {
    /// Where requests are sent. A stored destination always has one.
    #[serde(skip_serializing_if = "is_default")]
    pub url: Option<String>,
    /// The meters that a sink receives. If there are none, it receives all.
    #[serde(skip_serializing_if = "is_default")]
    pub meters: Option<BTreeSet<Name>>,
    /// The types of events that a webhook receives. If there are none, it receives all.
    #[serde(skip_serializing_if = "is_default")]
    pub events: Option<BTreeSet<String>>,
    /// The most CloudEvents in one request.
    #[serde(skip_serializing_if = "is_default")]
    pub batch_size: Option<u32>,
    /// The field of a customer's metadata that holds its Stripe id.
    #[serde(skip_serializing_if = "is_default")]
    pub customer_field: Option<String>,
    /// Stripe's event name for each meter that has one of its own.
    #[serde(skip_serializing_if = "is_default")]
    pub event_names: Option<BTreeMap<Name, String>>,
    /// Whether the usage of customers without a Stripe id is skipped rather than rejected.
    #[serde(skip_serializing_if = "is_default")]
    pub skip_unmapped: Option<bool>,
    /// Whether sending is stopped.
    #[serde(skip_serializing_if = "is_default")]
    pub paused: Option<bool>,
    /// Which units a sink receives. This and the following settings need cluster version 4.
    #[serde(skip_serializing_if = "is_default")]
    pub send: Option<SentUnits>,
    /// How long after the end of a period Stripe finalizes its invoice.
    #[serde(skip_serializing_if = "is_default")]
    pub invoice_grace_ms: Option<u64>,
    /// For each meter, Stripe's event name for overage that must bypass the price's free tier.
    #[serde(skip_serializing_if = "is_default")]
    pub adjustment_names: Option<BTreeMap<Name, String>>,
}

impl Settings {
    /// These settings, with the values of `old` where they have none.
    #[must_use]
    pub fn or(self, old: Self) -> Self {
        Self {
            url: self.url.or(old.url),
            meters: self.meters.or(old.meters),
            events: self.events.or(old.events),
            batch_size: self.batch_size.or(old.batch_size),
            customer_field: self.customer_field.or(old.customer_field),
            event_names: self.event_names.or(old.event_names),
            skip_unmapped: self.skip_unmapped.or(old.skip_unmapped),
            paused: self.paused.or(old.paused),
            send: self.send.or(old.send),
            invoice_grace_ms: self.invoice_grace_ms.or(old.invoice_grace_ms),
            adjustment_names: self.adjustment_names.or(old.adjustment_names),
        }
    }

    /// True if a sink receives the usage of this meter.
    #[must_use]
    pub fn takes_meter(&self, meter: &Name) -> bool {
        let meters = self.meters.as_ref();
        meters.is_none_or(|it| it.is_empty() || it.contains(meter))
    }

    /// True if sending is stopped.
    #[must_use]
    pub fn is_paused(&self) -> bool {
        self.paused == Some(true)
    }
}

/// A bearer token or signing secret that a change sets.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NewSecret {
    /// The secret, encrypted under the pepper.
    pub sealed: SealedSecret,
    /// True if the node generated it, so that a repeated request carries a different one.
    pub generated: bool,
}

/// An administrator's change to a destination.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DestinationChange {
    /// The destination.
    pub id: DestinationId,
    /// What is done to it.
    pub action: DestinationAction,
}

/// What a [`DestinationChange`] does.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum DestinationAction {
    /// Creates the destination.
    Create {
        /// Its protocol, which never changes.
        format: Format,
        /// Its settings.
        settings: Settings,
        /// Its secret.
        secret: Option<NewSecret>,
        /// True if it also receives what was recorded before it was created.
        from_oldest: bool,
    },
    /// Changes some of its settings.
    Update {
        /// The settings that change.
        settings: Settings,
        /// Its new secret.
        secret: Option<NewSecret>,
    },
    /// Deletes it, with its cursor and its rejections.
    Delete,
    /// Sends the rejected items with these numbers again, or all of them.
    Retry(Option<BTreeSet<u64>>),
    /// Gives up on the rejected items with these numbers, or on all of them.
    Discard(Option<BTreeSet<u64>>),
}

impl DestinationChange {
    /// The change without the bytes of a generated secret, which is the same for every repetition of
    /// one request.
    pub(crate) fn as_requested(&self) -> Tagged<Self> {
        let mut change = self.clone();
        if let DestinationAction::Create { secret, .. } | DestinationAction::Update { secret, .. } =
            &mut change.action
            && let Some(secret) = secret.as_mut().filter(|secret| secret.generated)
        {
            secret.sealed.0.clear();
        }
        Tagged(change)
    }
}

impl From<DestinationChange> for Change {
    fn from(change: DestinationChange) -> Self {
        Self::Destination(Box::new(Tagged(change)))
    }
}

/// The leader's report of what it has sent to a destination.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DeliveryReport {
    /// The destination.
    pub id: DestinationId,
    /// The version of the progress that the leader started from. The ledger ignores the report if
    /// that has changed, so a report that is repeated or late counts nothing twice.
    pub version: u64,
    /// Every item up to this number has been delivered, skipped or rejected.
    pub cursor: u64,
    /// The numbers of the items that the receiver accepted.
    pub delivered: Vec<u64>,
    /// The numbers of the items that are not meant for this destination.
    pub skipped: Vec<u64>,
    /// The items that were set aside, by their numbers.
    pub rejected: BTreeMap<u64, Rejected>,
    /// The new value of the progress's `unconfirmed`.
    pub unconfirmed: BTreeMap<u64, LedgerTime>,
    /// Why the leader stopped before it had sent everything.
    pub error: Option<String>,
    /// What was done with each item that missed its invoice. This and `gone` need cluster version 4.
    #[serde(default, skip_serializing_if = "is_default")]
    pub late: Vec<String>,
    /// The destination's `changed` if its receiver answered 410. It is paused unless it has changed since.
    #[serde(default, skip_serializing_if = "is_default")]
    pub gone: Option<u64>,
}

/// An item that could not be delivered.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Rejected {
    /// The id under which it is sent.
    pub id: String,
    /// What it is about, for people.
    pub summary: String,
    /// Why it could not be delivered.
    pub error: String,
    /// True if an earlier attempt may have arrived, so that sending it again could bill it twice.
    #[serde(default, skip_serializing_if = "is_default")]
    pub in_doubt: bool,
}
