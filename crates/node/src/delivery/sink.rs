//! Prepares the entries of the archive for a sink, and builds its requests.

use super::client::DeliveryRequest;
use super::entry::SinkEntry;
use super::invoice::Invoice;
use super::round::{DeliveryItem, ItemPlan};
use super::stripe;
use tollgate_core::base::time::LedgerTime;
use tollgate_core::ledger::Ledger;
use tollgate_core::ledger::tables::delivery::Destination;
use tollgate_core::protocol::delivery::{Format, SentUnits};

/// The most CloudEvents in one request.
pub(crate) const BATCH_SIZE_MAX: u32 = 500;
const BATCH_SIZE_DEFAULT: u32 = 100;

/// The most items in one request to a destination.
pub(crate) fn batch_size(destination: &Destination) -> u32 {
    match destination.format {
        Format::CloudEvents => destination
            .settings
            .batch_size
            .unwrap_or(BATCH_SIZE_DEFAULT),
        Format::Stripe | Format::StandardWebhooks => 1,
    }
}

/// Which units a sink receives.
pub(crate) fn sent_units(destination: &Destination) -> SentUnits {
    destination
        .settings
        .send
        .unwrap_or(match destination.format {
            Format::Stripe => SentUnits::Billable,
            Format::CloudEvents | Format::StandardWebhooks => SentUnits::All,
        })
}

/// Prepares an entry. `unconfirmed_since` is the time of the first attempt whose result is unknown.
pub(super) fn item(
    ledger: &Ledger,
    destination: &Destination,
    (number, entry): (u64, &SinkEntry),
    unconfirmed_since: Option<LedgerTime>,
    now: LedgerTime,
) -> DeliveryItem {
    let (settings, send) = (&destination.settings, sent_units(destination));
    let (plan, late) = if entry.units(send) == 0 || !settings.takes_meter(&entry.meter) {
        (ItemPlan::Skip, None)
    } else if destination.format == Format::Stripe {
        let labels = ledger.catalog().customer_labels(&entry.customer);
        let stripe_id = labels.metadata.get(stripe::customer_field(settings));
        let invoice = Invoice::of(ledger, entry, send, stripe::invoice_grace_ms(settings), now);
        stripe::meter_event(
            settings,
            (entry, invoice),
            stripe_id.map(String::as_str),
            unconfirmed_since,
            now,
        )
        .unwrap_or_else(|why| (ItemPlan::Reject(why), None))
    } else {
        (ItemPlan::Send(entry.to_cloud_event(send).to_string()), None)
    };
    DeliveryItem {
        number,
        id: entry.id.clone(),
        summary: entry.summary(send),
        plan,
        late,
        recorded: None,
    }
}

/// The request that carries some prepared records.
pub(super) fn message(
    destination: &Destination,
    bodies: &[&str],
    token: Option<&str>,
) -> DeliveryRequest {
    let (content_type, body) = match (destination.format, batch_size(destination)) {
        (Format::Stripe, _) => ("application/x-www-form-urlencoded", bodies.concat()),
        (_, 1) => ("application/cloudevents+json", bodies.concat()),
        _ => (
            "application/cloudevents-batch+json",
            format!("[{}]", bodies.join(",")),
        ),
    };
    let mut headers = vec![("content-type", content_type.to_owned())];
    headers.extend(token.map(|token| ("authorization", format!("Bearer {token}"))));
    if destination.format == Format::Stripe {
        headers.push(("stripe-version", stripe::API_VERSION.to_owned()));
    }
    DeliveryRequest { headers, body }
}
