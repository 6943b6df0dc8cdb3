//! [`SinkEntry`]: what sinks need to know of a usage record or an amendment.

use crate::billing::{ArchiveError, ArchiveReader, views};
use serde_json::{Value, json};
use tollgate_api::usage::{ADJUSTMENT_EVENT_TYPE, UsageRecord};
use tollgate_core::base::time::LedgerTime;
use tollgate_core::ledger::billing::amendment::{Amendment, Billable};
use tollgate_core::ledger::billing::archive::ArchiveEntry;
use tollgate_core::model::account::Name;
use tollgate_core::protocol::delivery::SentUnits;

/// An entry of the archive that a sink can receive.
pub(super) struct SinkEntry {
    pub(super) id: String,
    pub(super) customer: Name,
    pub(super) license: Name,
    pub(super) meter: Name,
    /// The period that it is about. Test usage has none.
    pub(super) period: Option<Name>,
    /// True if the statement of a later period bills it.
    pub(super) is_of_closed_period: bool,
    /// When the usage happened, or the moment of its statement that is nearest to an amendment.
    pub(super) time: LedgerTime,
    /// No backup from before this time leads to the same entry.
    pub(super) received: LedgerTime,
    pub(super) billable: Billable,
    pub(super) source: EntrySource,
}

/// What a [`SinkEntry`] was made from.
pub(super) enum EntrySource {
    Usage(UsageRecord),
    Amendment(Amendment),
}

/// The units that a sink receives of some parts.
pub(super) fn select(billable: Billable, send: SentUnits) -> i128 {
    let included = if send == SentUnits::Overage {
        0
    } else {
        billable.included
    };
    i128::from(included) + i128::from(billable.overage)
}

impl SinkEntry {
    /// Returns `None` for the entries of statements.
    pub(super) fn new(number: u64, entry: ArchiveEntry) -> Option<Self> {
        match entry {
            ArchiveEntry::Usage(it) => {
                // If the record is not divided, an amendment follows when its statement closes.
                let beyond = it.beyond.unwrap_or_default();
                Some(Self {
                    source: EntrySource::Usage(views::usage_record(number, &it)),
                    billable: Billable::new(
                        it.units.saturating_sub(beyond.total()),
                        beyond.overage,
                    ),
                    is_of_closed_period: it.period != it.statement,
                    id: it.id,
                    customer: it.customer,
                    license: it.license,
                    meter: it.meter,
                    period: it.period,
                    time: it.time,
                    received: it.received,
                })
            }
            ArchiveEntry::Amendment(it) => {
                let (start, last) = (
                    it.statement.start,
                    LedgerTime(it.statement.end.0.saturating_sub(1)),
                );
                Some(Self {
                    source: EntrySource::Amendment(it.clone()),
                    billable: it.change,
                    is_of_closed_period: it.period != it.statement.name,
                    id: it.id,
                    customer: it.customer,
                    license: it.license,
                    meter: it.meter,
                    period: Some(it.period),
                    time: it.time.max(start).min(last),
                    // A restored cluster closes the statement again, and finds the same difference.
                    received: if it.before.is_some() { it.time } else { start },
                })
            }
            ArchiveEntry::Statement { .. } | ArchiveEntry::Lines(_) => None,
        }
    }

    /// If this is a refund, looks up what its statement has by now. Usage since the refund may have made
    /// room for it on the invoice.
    pub(super) async fn update_refund(
        &mut self,
        archive: ArchiveReader<'_>,
    ) -> Result<(), ArchiveError> {
        let refund = match &mut self.source {
            EntrySource::Amendment(it) if it.is_refund() => it,
            _ => return Ok(()),
        };
        let (license, start) = (&refund.license, refund.statement.start);
        let (draft, newest) = {
            let ledger = archive.ledger.read();
            let open = ledger.open_periods(license).find(|it| it.start == start);
            let draft = open.and_then(|period| ledger.draft(license, period));
            (draft, ledger.newest_statement(license))
        };
        // Stripe's invoice can stay open for days after the statement has closed.
        let statement = match draft {
            Some(draft) => Some(draft),
            None => archive.statement(newest).await?,
        };
        if let Some(statement) = statement.filter(|it| it.period.start == start) {
            refund.before = Some(refund.refundable(&statement.lines));
        }
        Ok(())
    }

    /// The units that a sink receives. They are 0 if the entry is not meant for it.
    pub(super) fn units(&self, send: SentUnits) -> i128 {
        match (&self.source, send) {
            (EntrySource::Usage(record), _) if record.environment != "live" => 0,
            (EntrySource::Usage(record), SentUnits::All) => record.units.into(),
            (EntrySource::Amendment(_), SentUnits::All) => 0,
            _ => select(self.billable, send),
        }
    }

    /// Describes the entry for people.
    pub(super) fn summary(&self, send: SentUnits) -> String {
        let what = format!("{} {} of {}", self.units(send), self.meter, self.customer);
        match &self.source {
            EntrySource::Usage(record) => format!("{what} at {}", record.hour),
            EntrySource::Amendment(it) => format!("{what} as an adjustment of {}", it.period),
        }
    }

    pub(super) fn to_cloud_event(&self, send: SentUnits) -> Value {
        let mut event = match &self.source {
            EntrySource::Usage(record) => record.to_cloud_event(),
            EntrySource::Amendment(it) => json!({
                "specversion": "1.0",
                "id": it.id,
                "source": "tollgate",
                "type": ADJUSTMENT_EVENT_TYPE,
                "subject": it.customer,
                "time": self.time.to_string(),
                "datacontenttype": "application/json",
                "data": {
                    "customer": it.customer, "license": it.license, "meter": it.meter,
                    "period": it.period, "statement": it.statement.name,
                },
            }),
        };
        event["data"]["units"] = serde_json::to_value(self.units(send)).unwrap_or_default();
        event
    }
}
