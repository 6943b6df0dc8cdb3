//! Sinks, which receive usage records, and webhooks, which receive events.

use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::fmt;
use utoipa::ToSchema;

/// A token, an API key or a signing secret.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct DeliverySecret(pub String);

impl fmt::Debug for DeliverySecret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("DeliverySecret")
    }
}

/// The format in which a sink receives usage.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "lowercase")]
pub enum SinkFormat {
    /// CloudEvents 1.0 in JSON.
    CloudEvents,
    /// Stripe's meter events, one in each request.
    Stripe,
}

/// Which units a sink receives.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "lowercase")]
pub enum SinkUnits {
    /// The included units and the overage, with corrections. It suits a price with the plan's tiers.
    Billable,
    /// The overage, with corrections. It suits a price for each unit.
    Overage,
    /// All usage, including credits and grace, without corrections.
    #[default]
    All,
}

/// The first record that a new sink receives.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "lowercase")]
pub enum SinkStart {
    /// The next record that is sealed.
    Now,
    /// The oldest record that is still kept.
    Oldest,
}

/// A request to create a sink.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct CreateSink {
    /// The sink's id.
    pub id: String,
    /// The URL that records are posted to.
    pub url: String,
    /// The format, which cannot be changed later.
    pub format: SinkFormat,
    /// The bearer token that is sent with every request. Stripe requires one. It is never shown.
    pub secret: Option<DeliverySecret>,
    /// Where to start. The default is `now`.
    pub from: Option<SinkStart>,
    /// The meters whose usage is sent. The default is all of them.
    pub meters: Option<Vec<String>>,
    /// CloudEvents only: the most events in one request, from 1 to 500. The default is 100.
    pub batch_size: Option<u32>,
    /// Stripe only: the field of a customer's metadata that holds its Stripe id. The default is
    /// `stripe_customer_id`.
    pub customer_field: Option<String>,
    /// Stripe only: the event name for each meter. The default is the meter's id.
    pub event_names: Option<BTreeMap<String, String>>,
    /// Stripe only: skip the usage of customers without a Stripe id, instead of listing it as
    /// rejected.
    pub skip_unmapped: Option<bool>,
    /// Which units are sent. A new sink has `billable` for Stripe, and otherwise `all`.
    pub send: Option<SinkUnits>,
    /// Stripe only: the account's grace period for finalizing invoices, from 1 to 72 hours. A new sink
    /// has one hour.
    pub invoice_grace_ms: Option<u64>,
    /// Stripe only: for each meter, the event name for late or corrected overage under `billable`.
    pub adjustment_names: Option<BTreeMap<String, String>>,
    /// Create the sink without sending anything yet.
    pub paused: Option<bool>,
    /// The reason, for the audit log.
    pub reason: Option<String>,
}

/// A request to change a sink. Fields that are absent keep their values.
#[derive(Clone, Debug, Default, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct UpdateSink {
    /// The URL. If the sink has a secret, a new URL must come with a secret.
    pub url: Option<String>,
    /// The bearer token.
    pub secret: Option<DeliverySecret>,
    /// The meters whose usage is sent. An empty list means all of them.
    pub meters: Option<Vec<String>>,
    /// CloudEvents only: the most events in one request.
    pub batch_size: Option<u32>,
    /// Stripe only: the field of a customer's metadata that holds its Stripe id.
    pub customer_field: Option<String>,
    /// Stripe only: the event name for each meter. This replaces all earlier names.
    pub event_names: Option<BTreeMap<String, String>>,
    /// Stripe only: skip the usage of customers without a Stripe id.
    pub skip_unmapped: Option<bool>,
    /// Which units are sent. A new sink has `billable` for Stripe, and otherwise `all`.
    pub send: Option<SinkUnits>,
    /// Stripe only: the account's grace period for finalizing invoices, from 1 to 72 hours. A new sink
    /// has one hour.
    pub invoice_grace_ms: Option<u64>,
    /// Stripe only: for each meter, the event name for late or corrected overage under `billable`.
    pub adjustment_names: Option<BTreeMap<String, String>>,
    /// Stop or continue sending. Records wait while the sink is paused.
    pub paused: Option<bool>,
    /// The reason, for the audit log.
    pub reason: Option<String>,
}

/// A billing system that receives usage records.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
pub struct Sink {
    /// The sink's id.
    pub id: String,
    /// The URL that records are posted to.
    pub url: String,
    /// The format.
    pub format: SinkFormat,
    /// Whether a bearer token is sent.
    pub has_secret: bool,
    /// The meters whose usage is sent. An empty list means all of them.
    pub meters: Vec<String>,
    /// The most records in one request.
    pub batch_size: u32,
    /// Stripe only: the field of a customer's metadata that holds its Stripe id.
    pub customer_field: Option<String>,
    /// Stripe only: the event names that differ from the ids of their meters.
    pub event_names: BTreeMap<String, String>,
    /// Stripe only: whether the usage of customers without a Stripe id is skipped.
    pub skip_unmapped: bool,
    /// Which units are sent.
    #[serde(default)]
    pub send: SinkUnits,
    /// Stripe only: how long after the end of a period its invoice is finalized.
    pub invoice_grace_ms: Option<u64>,
    /// Stripe only: the event names for late or corrected overage.
    #[serde(default)]
    pub adjustment_names: BTreeMap<String, String>,
    /// How far delivery has come.
    pub status: DeliveryStatus,
}

/// A page of sinks.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
pub struct SinkList {
    /// The sinks, ordered by id.
    pub sinks: Vec<Sink>,
    /// The value of `after` for the next page, or null on the last page.
    pub next: Option<String>,
}

/// A request to create a webhook.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct CreateWebhook {
    /// The webhook's id.
    pub id: String,
    /// The URL that events are posted to.
    pub url: String,
    /// The types of events to send. The default is all of them, including types added later.
    pub events: Option<Vec<String>>,
    /// The signing secret: `whsec_` and 24 to 64 bytes in Base64. By default one is generated.
    pub secret: Option<DeliverySecret>,
    /// Create the webhook without sending anything yet.
    pub paused: Option<bool>,
    /// The reason, for the audit log.
    pub reason: Option<String>,
}

/// A request to change a webhook. Fields that are absent keep their values.
#[derive(Clone, Debug, Default, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct UpdateWebhook {
    /// The URL.
    pub url: Option<String>,
    /// The types of events to send. An empty list means all of them.
    pub events: Option<Vec<String>>,
    /// A new signing secret. The previous one also signs for another 24 hours.
    pub secret: Option<DeliverySecret>,
    /// Generate the new signing secret, instead of giving it in `secret`.
    pub rotate_secret: Option<bool>,
    /// Stop or continue sending. Events wait while the webhook is paused.
    pub paused: Option<bool>,
    /// The reason, for the audit log.
    pub reason: Option<String>,
}

/// An endpoint that receives events.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
pub struct Webhook {
    /// The webhook's id.
    pub id: String,
    /// The URL that events are posted to.
    pub url: String,
    /// The types of events that are sent. An empty list means all of them.
    pub events: Vec<String>,
    /// How far delivery has come.
    pub status: DeliveryStatus,
}

/// A page of webhooks.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
pub struct WebhookList {
    /// The webhooks, ordered by id.
    pub webhooks: Vec<Webhook>,
    /// The value of `after` for the next page, or null on the last page.
    pub next: Option<String>,
}

/// The condition of a sink or webhook.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "lowercase")]
pub enum DeliveryState {
    /// The last attempt succeeded, or there has been none.
    Active,
    /// The last attempt failed and will be repeated.
    Failing,
    /// An administrator has paused it, or a webhook's endpoint has answered 410.
    Paused,
}

/// How far delivery to a sink or webhook has come. Every node gives the same answer.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
pub struct DeliveryStatus {
    /// The condition.
    pub state: DeliveryState,
    /// The number of the last archive entry or event that has been handled.
    pub cursor: u64,
    /// How many archive entries or events come after the cursor.
    pub pending: u64,
    /// How long entries have been pending without a break. It can be up to a minute too low.
    pub lag_ms: u64,
    /// How many records or events the receiver has accepted.
    pub delivered: u64,
    /// How many were not meant for this receiver, such as test usage.
    pub skipped: u64,
    /// How many were rejected and are waiting to be retried or discarded.
    pub rejected: u64,
    /// How many rejected ones an administrator has discarded.
    pub discarded: u64,
    /// Webhooks only: how many events were deleted before delivery, because too many were waiting.
    pub lost: u64,
    /// Stripe only: how many records missed the invoice of their period. What they owed went onto a
    /// later one.
    #[serde(default)]
    pub late: u64,
    /// What was done with the last ten of them, oldest first.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub recently_late: Vec<String>,
    /// How many attempts in a row have failed.
    pub failed_attempts: u32,
    /// When the receiver last accepted something.
    pub last_delivery_ms: Option<u64>,
    /// Why the most recent failed attempt failed. It stays after delivery has recovered.
    pub last_error: Option<String>,
    /// When that attempt failed.
    pub last_error_ms: Option<u64>,
}

/// A usage record or event that was set aside, so that the ones after it can be delivered.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
pub struct RejectedDelivery {
    /// Its number in the archive or among the events.
    pub number: u64,
    /// The id under which it is sent.
    pub id: String,
    /// What it is about, such as `120 requests of acme`.
    pub summary: String,
    /// Why it was set aside.
    pub error: String,
    /// When it was set aside.
    pub time_ms: u64,
    /// Whether it is about to be sent again.
    pub retrying: bool,
}

/// A page of rejected records or events.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
pub struct RejectedDeliveryList {
    /// The records or events, oldest first.
    pub rejected: Vec<RejectedDelivery>,
    /// The value of `after` for the next page, or null on the last page.
    pub next: Option<String>,
}

/// A request to retry or discard rejected records or events. Give either `numbers` or `all`.
#[derive(Clone, Debug, Default, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct SelectRejected {
    /// Up to 1,000 numbers of rejected records or events.
    pub numbers: Option<Vec<u64>>,
    /// Select all of them.
    pub all: Option<bool>,
    /// The reason, for the audit log.
    pub reason: Option<String>,
}

/// A request to delete a sink or webhook.
#[derive(Clone, Debug, Default, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct DeleteDestination {
    /// The reason, for the audit log.
    pub reason: Option<String>,
}

/// The result of a change to a sink or webhook.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
pub struct DestinationChanged {
    /// The id of the sink or webhook.
    pub id: String,
    /// The catalog's revision after the change.
    pub revision: String,
    /// How many things changed: the sink or webhook itself, or its rejected records or events.
    pub changed: u32,
    /// A signing secret that this request generated. It is shown only once, so a repeated request
    /// does not get it.
    pub secret: Option<DeliverySecret>,
    /// The ways in which the settings of a new sink can lead to wrong invoices.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub warnings: Vec<String>,
}
