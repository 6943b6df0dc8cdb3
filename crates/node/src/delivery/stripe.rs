//! Builds Stripe's meter events, and holds back those that Stripe could bill twice.

use super::HOUR_MS;
use super::entry::SinkEntry;
use super::invoice::Invoice;
use super::round::ItemPlan;
use std::ops::RangeInclusive;
use tollgate_core::base::time::LedgerTime;
use tollgate_core::ledger::Ledger;
use tollgate_core::protocol::delivery::{DestinationId, Settings};

/// Every request names this version, so that the account's default cannot change Stripe's answers.
pub(super) const API_VERSION: &str = "2025-06-30.basil";
/// The grace periods that an invoice can have. The shortest is Stripe's default.
pub(crate) const INVOICE_GRACE_MS: RangeInclusive<u64> = HOUR_MS..=72 * HOUR_MS;
const CUSTOMER_FIELD_DEFAULT: &str = "stripe_customer_id";
/// The beginning of the reason for setting aside the record of a customer without a Stripe id. Stored
/// rejections are recognized by it, so it must not change.
const UNMAPPED: &str = "the customer's metadata has no";
/// How long after a first attempt a repetition is safe. Stripe promises to recognize an identifier for
/// 24 hours, and one hour is left for clocks that differ.
const STRIPE_REPEAT_MS: u64 = 23 * HOUR_MS;

/// How long after the end of a period Stripe finalizes its invoice.
pub(crate) fn invoice_grace_ms(settings: &Settings) -> u64 {
    settings
        .invoice_grace_ms
        .unwrap_or(*INVOICE_GRACE_MS.start())
}

/// The field of a customer's metadata that holds its Stripe id.
pub(crate) fn customer_field(settings: &Settings) -> &str {
    let field = settings.customer_field.as_deref();
    field.unwrap_or(CUSTOMER_FIELD_DEFAULT)
}

/// True if a record is set aside for this reason because its customer has no Stripe id.
pub(super) fn is_unmapped(reason: &str) -> bool {
    reason.starts_with(UNMAPPED)
}

/// The time of the backup, if this cluster was restored from one that contained the record's usage.
/// The lost cluster may have sent the record at any time since. This ends once the record was set
/// aside as doubtful, because it is then sent only if an administrator names it.
pub(super) fn in_doubt_since_restore(
    ledger: &Ledger,
    id: &DestinationId,
    (number, entry): (u64, &SinkEntry),
) -> Option<LedgerTime> {
    let rejection = ledger.rejections_after(id, number.saturating_sub(1)).next();
    if rejection.is_some_and(|(found, it)| found == number && it.item.in_doubt) {
        return None;
    }
    let mut backups = ledger.restored_backups();
    backups.find(|time| entry.received <= *time)
}

/// Prepares an entry, with a description if it missed its invoice. An error sets the entry aside.
pub(super) fn meter_event(
    settings: &Settings,
    (entry, invoice): (&SinkEntry, Option<Invoice>),
    stripe_id: Option<&str>,
    unconfirmed_since: Option<LedgerTime>,
    now: LedgerTime,
) -> Result<(ItemPlan, Option<String>), String> {
    let Some(stripe_id) = stripe_id.filter(|id| !id.is_empty()) else {
        // A record that is not sent cannot be billed twice, so an earlier attempt does not matter.
        if settings.skip_unmapped == Some(true) {
            return Ok((ItemPlan::Skip, None));
        }
        let doubt = unconfirmed_since.map_or_else(String::new, |since| {
            format!(". Stripe may have accepted this record at {since}, so look there before you retry it")
        });
        return Err(format!("{UNMAPPED} `{}`{doubt}", customer_field(settings)));
    };
    let invoice = invoice.ok_or("its period is no longer known, so invoice it separately")?;
    // Stripe does not promise to recognize an identifier under another event name.
    let bypasses_tiers = |at| invoice.line(entry, at).ok().map(|it| it.bypasses_tiers);
    let is_unsafe = |at: &LedgerTime| {
        now.since_ms(*at) >= STRIPE_REPEAT_MS || bypasses_tiers(*at) != bypasses_tiers(now)
    };
    if let Some(since) = unconfirmed_since.filter(is_unsafe) {
        return Err(format!(
            "Stripe may have accepted this record at {since}, and would no longer recognize a \
             duplicate. Look in Stripe, then discard the record if it is there, or else retry it"
        ));
    }
    let line = invoice.line(entry, now)?;
    let (meter, units) = (&entry.meter, line.units);
    if units == 0 {
        let late = line
            .is_late
            .then(|| "the plan included these units, so nothing is owed".to_owned());
        return Ok((ItemPlan::Skip, late));
    }
    let names = if line.bypasses_tiers {
        &settings.adjustment_names
    } else {
        &settings.event_names
    };
    let name = match names.as_ref().and_then(|names| names.get(meter)) {
        Some(name) => name.as_str(),
        None if line.bypasses_tiers => {
            return Err(format!(
                "{units} units of overage are owed, but the next invoice's free tier could absorb \
                 them. Name a Stripe meter without one in `--adjustment-names {meter}=NAME`, then retry"
            ));
        }
        None => meter.as_str(),
    };
    let late_for = entry.period.iter().filter(|_| line.is_late);
    let form = form_urlencoded::Serializer::new(String::new())
        .append_pair("event_name", name)
        .append_pair("identifier", &entry.id)
        .append_pair("timestamp", &line.time.0.div_ceil(1000).to_string())
        .append_pair("payload[stripe_customer_id]", stripe_id)
        .append_pair("payload[value]", &units.to_string())
        .extend_pairs(late_for.map(|period| ("payload[late_for]", period.as_str())))
        .finish();
    let late = line
        .is_late
        .then(|| format!("sent as {units} units of {name}, dated {}", line.time));
    Ok((ItemPlan::Send(form), late))
}

#[cfg(test)]
mod tests {
    use super::super::invoice::tests::{TIERED, record};
    use super::*;

    #[test]
    fn a_record_goes_to_stripe_only_while_stripe_would_bill_it_exactly_once() {
        let record = record(serde_json::json!({}));
        let entry = (&record, Some(TIERED));
        let at = |hours: u64| LedgerTime(hours * HOUR_MS);
        let plan = |stripe_id, unconfirmed: Option<u64>, now| match meter_event(
            &Settings::default(),
            entry,
            stripe_id,
            unconfirmed.map(at),
            at(now),
        ) {
            Ok((ItemPlan::Send(text), _)) | Err(text) => text,
            Ok(_) => "skipped".to_owned(),
        };
        let form = "event_name=requests&identifier=u1&timestamp=3600\
            &payload%5Bstripe_customer_id%5D=cus_1&payload%5Bvalue%5D=7";
        assert_eq!(plan(Some("cus_1"), Some(2), 24), form);
        assert!(plan(Some("cus_1"), Some(2), 25).contains("may have accepted"));
        assert!(plan(Some("cus_1"), Some(721), 722).contains("may have accepted"));
        assert_eq!(
            plan(None, None, 2),
            "the customer's metadata has no `stripe_customer_id`"
        );
        let in_doubt = plan(None, Some(2), 25);
        assert!(is_unmapped(&in_doubt) && in_doubt.contains("may have accepted"));

        // After a restore, every record that the backup had not delivered counts as attempted.
        let settings = Settings {
            skip_unmapped: Some(true),
            ..Settings::default()
        };
        let unmapped = meter_event(&settings, entry, None, Some(at(2)), at(25));
        assert!(matches!(unmapped, Ok((ItemPlan::Skip, None))));
    }
}
