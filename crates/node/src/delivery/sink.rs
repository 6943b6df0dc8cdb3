//! Turns usage records into CloudEvents and into Stripe's meter events.

use super::HOUR_MS;
use super::client::DeliveryRequest;
use super::round::{DeliveryItem, ItemPlan};
use tollgate_api::usage::UsageRecord;
use tollgate_core::base::time::LedgerTime;
use tollgate_core::ledger::Ledger;
use tollgate_core::ledger::tables::delivery::Destination;
use tollgate_core::model::account::Name;
use tollgate_core::protocol::delivery::{DestinationId, Format, Settings};

/// The most CloudEvents in one request.
pub(crate) const BATCH_SIZE_MAX: u32 = 500;
const BATCH_SIZE_DEFAULT: u32 = 100;
const CUSTOMER_FIELD_DEFAULT: &str = "stripe_customer_id";

/// Stripe accepts no usage that is older than this.
const STRIPE_AGE_MAX_MS: u64 = 35 * 24 * HOUR_MS;
/// How long after a first attempt a repetition is safe. Stripe promises to recognize an identifier for
/// 24 hours, and one hour is left for clocks that differ.
const STRIPE_REPEAT_MS: u64 = 23 * HOUR_MS;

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

/// The field of a customer's metadata that holds its Stripe id.
pub(crate) fn customer_field(settings: &Settings) -> &str {
    let field = settings.customer_field.as_deref();
    field.unwrap_or(CUSTOMER_FIELD_DEFAULT)
}

/// The time of the backup, if this cluster was restored from one that contained the record's usage.
/// The lost cluster may have sent the record at any time since. This ends once the record was set
/// aside as doubtful, because it is then sent only if an administrator names it.
pub(super) fn in_doubt_since_restore(
    ledger: &Ledger,
    id: &DestinationId,
    (number, record): (u64, &UsageRecord),
) -> Option<LedgerTime> {
    let rejection = ledger.rejections_after(id, number.saturating_sub(1)).next();
    if rejection.is_some_and(|(found, it)| found == number && it.item.in_doubt) {
        return None;
    }
    let mut backups = ledger.restored_backups();
    backups.find(|time| record.received_ms <= time.0)
}

/// Prepares a record. `unconfirmed_since` is the time of the first attempt whose result is unknown.
pub(super) fn item(
    ledger: &Ledger,
    destination: &Destination,
    (number, record): (u64, &UsageRecord),
    unconfirmed_since: Option<LedgerTime>,
    now: LedgerTime,
) -> DeliveryItem {
    let settings = &destination.settings;
    let meters = settings.meters.as_ref();
    let is_wanted = meters.is_none_or(|it| it.is_empty() || it.contains(record.meter.as_str()));
    let plan = if record.environment != "live" || record.units == 0 || !is_wanted {
        ItemPlan::Skip
    } else if destination.format == Format::Stripe {
        let customer = Name::new(&record.customer).ok();
        let labels = customer.map(|id| ledger.catalog().customer_labels(&id));
        let stripe_id = labels.and_then(|it| it.metadata.get(customer_field(settings)));
        let stripe_id = stripe_id.map(String::as_str);
        meter_event(settings, record, stripe_id, unconfirmed_since, now)
    } else {
        ItemPlan::Send(record.to_cloud_event().to_string())
    };
    let UsageRecord {
        units,
        meter,
        customer,
        hour,
        ..
    } = record;
    DeliveryItem {
        number,
        id: record.id.clone(),
        summary: format!("{units} {meter} of {customer} at {hour}"),
        plan,
    }
}

fn meter_event(
    settings: &Settings,
    record: &UsageRecord,
    stripe_id: Option<&str>,
    unconfirmed_since: Option<LedgerTime>,
    now: LedgerTime,
) -> ItemPlan {
    let stripe_id = stripe_id.filter(|id| !id.is_empty());
    // A record that is not sent cannot be billed twice, so an earlier attempt does not matter.
    if stripe_id.is_none() && settings.skip_unmapped == Some(true) {
        return ItemPlan::Skip;
    }
    if let Some(since) = unconfirmed_since.filter(|at| now.since_ms(*at) >= STRIPE_REPEAT_MS) {
        return ItemPlan::Reject(format!(
            "Stripe may have accepted this record at {since}, and would no longer recognize a \
             duplicate. Look in Stripe, then discard the record if it is there, or else retry it"
        ));
    }
    let Some(stripe_id) = stripe_id else {
        let field = customer_field(settings);
        return ItemPlan::Reject(format!("the customer's metadata has no `{field}`"));
    };
    if now.since_ms(LedgerTime(record.time_ms)) > STRIPE_AGE_MAX_MS {
        let why = "Stripe accepts no usage that is older than 35 days, so invoice it separately";
        return ItemPlan::Reject(why.to_owned());
    }
    let names = settings.event_names.as_ref();
    let name = names.and_then(|names| names.get(record.meter.as_str()));
    let form = form_urlencoded::Serializer::new(String::new())
        .append_pair("event_name", name.unwrap_or(&record.meter))
        .append_pair("identifier", &record.id)
        .append_pair("timestamp", &(record.time_ms / 1000).to_string())
        .append_pair("payload[stripe_customer_id]", stripe_id)
        .append_pair("payload[value]", &record.units.to_string())
        .finish();
    ItemPlan::Send(form)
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
    DeliveryRequest { headers, body }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_record_goes_to_stripe_only_while_stripe_would_bill_it_exactly_once() {
        let record = UsageRecord {
            id: "u1".to_owned(),
            meter: "requests".to_owned(),
            units: 7,
            time_ms: HOUR_MS,
            ..UsageRecord::default()
        };
        let at = |hours: u64| LedgerTime(hours * HOUR_MS);
        let plan = |stripe_id, unconfirmed: Option<u64>, now| {
            let settings = Settings::default();
            match meter_event(&settings, &record, stripe_id, unconfirmed.map(at), at(now)) {
                ItemPlan::Send(text) | ItemPlan::Reject(text) => text,
                ItemPlan::Skip => "skipped".to_owned(),
            }
        };
        let form = "event_name=requests&identifier=u1&timestamp=3600\
            &payload%5Bstripe_customer_id%5D=cus_1&payload%5Bvalue%5D=7";
        assert_eq!(plan(Some("cus_1"), Some(2), 24), form);
        assert!(plan(Some("cus_1"), Some(2), 25).contains("may have accepted"));
        assert_eq!(plan(Some("cus_1"), None, 1 + 35 * 24), form);
        assert!(plan(Some("cus_1"), None, 2 + 35 * 24).contains("35 days"));
        assert!(plan(None, None, 2).contains("`stripe_customer_id`"));

        // After a restore, every record that the backup had not delivered counts as attempted.
        let settings = Settings {
            skip_unmapped: Some(true),
            ..Settings::default()
        };
        let unmapped = meter_event(&settings, &record, None, Some(at(2)), at(25));
        assert!(matches!(unmapped, ItemPlan::Skip));
    }
}
