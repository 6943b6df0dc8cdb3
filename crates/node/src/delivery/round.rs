//! One round of delivery to a destination: read the next items, send them, and commit a report.

use super::answer::{self, DeliveryVerdict, FailedAttempt, one_line};
use super::client::{Connector, DeliveryClient, ReceiverUrl};
use super::entry::SinkEntry;
use super::{DeliveryContext, last_change, secret, sink, stripe, webhook};
use crate::base::clock;
use crate::raft::consensus::ProposeError;
use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;
use tollgate_core::base::tagged::Tagged;
use tollgate_core::base::time::LedgerTime;
use tollgate_core::ledger::tables::delivery::{Destination, Progress, REJECTIONS_MAX};
use tollgate_core::protocol::command::Command;
use tollgate_core::protocol::delivery::{
    DeliveryReport, DestinationId, DestinationKind, Format, Rejected,
};
use tollgate_core::protocol::rules::Rule;

/// The most items of a round for a destination that takes them one by one.
const SINGLE_ITEMS_MAX: usize = 50;
/// The most items that a round rejects before sending, and also the most that it lets the receiver
/// reject. This keeps a report within one log entry.
const REJECTED_PER_ROUND_MAX: usize = 30;
/// A round starts no request after this long, so that progress is recorded regularly.
const ROUND_MS: u64 = 10_000;

/// A usage record or event, prepared for one destination.
pub(super) struct DeliveryItem {
    pub(super) number: u64,
    pub(super) id: String,
    pub(super) summary: String,
    pub(super) plan: ItemPlan,
    /// What is done with the item, if it missed its invoice.
    pub(super) late: Option<String>,
    /// When an event was recorded. Usage records do not have this.
    pub(super) recorded: Option<LedgerTime>,
}

/// What is to be done with an [`DeliveryItem`].
pub(super) enum ItemPlan {
    /// Send this body.
    Send(String),
    /// The item is not meant for the destination.
    Skip,
    /// The item cannot be sent, for this reason.
    Reject(String),
}

impl DeliveryItem {
    fn body(&self) -> Option<&str> {
        match &self.plan {
            ItemPlan::Send(body) => Some(body),
            ItemPlan::Skip | ItemPlan::Reject(_) => None,
        }
    }

    fn rejected(&self, error: &str) -> (u64, Rejected) {
        let rejected = Rejected {
            id: self.id.clone(),
            summary: one_line(&self.summary),
            error: one_line(error),
            in_doubt: false,
        };
        (self.number, rejected)
    }
}

/// What follows a round.
pub(super) enum Next {
    /// There may be more to send.
    Continue,
    /// There is nothing to send.
    Idle,
    /// So many attempts in a row have failed, and the receiver may have asked for a pause.
    BackOff {
        attempts: u32,
        asked: Option<Duration>,
    },
}

/// The items of a round, in the order of their numbers.
#[derive(Default)]
struct DeliveryBatch {
    items: Vec<DeliveryItem>,
    /// Where the cursor stands once all of them are handled.
    through: u64,
}

impl DeliveryBatch {
    /// Skips the records of customers without a Stripe id, when there is no room to set more of them aside.
    /// Waiting for room would hold up the customers who pay.
    fn skip_unmapped(&mut self, id: &DestinationId) {
        let mut skipped = Vec::new();
        for item in &mut self.items {
            if matches!(&item.plan, ItemPlan::Reject(why) if stripe::is_unmapped(why)) {
                item.plan = ItemPlan::Skip;
                skipped.push(item.summary.as_str());
            }
        }
        if !skipped.is_empty() {
            tracing::warn!(
                destination = %id,
                records = skipped.join("; "),
                "records of customers without a Stripe id are skipped, because {REJECTIONS_MAX} of them \
                 are set aside already. Retry or discard those"
            );
        }
    }
}

/// What became of the items that were to be sent.
#[derive(Default)]
struct SendResults {
    delivered: Vec<u64>,
    rejected: BTreeMap<u64, Rejected>,
    failure: Option<FailedAttempt>,
}

/// A destination as it was when the round began.
struct DeliveryRound<'a> {
    state: &'a DeliveryContext,
    id: &'a DestinationId,
    destination: Destination,
    progress: Progress,
}

/// Runs one round. It fails if the result could not be committed.
pub(super) async fn run(
    state: &DeliveryContext,
    connector: &Connector,
    id: &DestinationId,
) -> Result<Next, ProposeError> {
    let Some(mut round) = DeliveryRound::begin(state, id) else {
        return Ok(Next::Idle);
    };
    let mut sent = SendResults::default();
    let batch = match round.read().await {
        Ok(batch) if batch.items.is_empty() && batch.through <= round.progress.cursor => {
            return Ok(Next::Idle);
        }
        Ok(batch) => batch,
        Err(error) => {
            sent.failure = Some(FailedAttempt::new(&error));
            DeliveryBatch::default()
        }
    };
    let sendable: Vec<&DeliveryItem> = batch
        .items
        .iter()
        .filter(|it| it.body().is_some())
        .collect();
    if !sendable.is_empty() {
        if round.destination.format == Format::Stripe && !round.announce(&sendable).await? {
            return Ok(Next::Idle);
        }
        sent.failure = round.send(connector, &sendable, &mut sent).await.err();
    }
    let mut report = round.report(&batch, &sent);
    for what in &report.late {
        tracing::warn!(destination = %id, what, "a record missed its invoice");
    }
    if !state.ledger.read().follows(Rule::InvoiceDeadlines) {
        (report.late, report.gone) = (Vec::new(), None);
    }
    round.commit(report).await?;
    if let Some((_, first)) = sent.rejected.first_key_value() {
        let (count, error) = (sent.rejected.len(), &first.error);
        tracing::warn!(destination = %id, count, error, "the receiver rejected some items");
    }
    let Some(failure) = sent.failure else {
        return Ok(Next::Continue);
    };
    let ledger = state.ledger.read();
    let attempts = ledger.destination(id).map_or(1, |it| it.1.failed_attempts);
    let error = failure.error;
    tracing::warn!(destination = %id, attempts, error, "a delivery failed and will be repeated");
    let asked = failure.retry_after;
    Ok(Next::BackOff { attempts, asked })
}

impl<'a> DeliveryRound<'a> {
    fn begin(state: &'a DeliveryContext, id: &'a DestinationId) -> Option<Self> {
        let ledger = state.ledger.read();
        let (destination, progress) = ledger.destination(id)?;
        let has_work = progress.cursor < ledger.newest_item(id.kind) || progress.rejected > 0;
        (has_work && !destination.settings.is_paused()).then(|| Self {
            state,
            id,
            destination: destination.clone(),
            progress: progress.clone(),
        })
    }

    /// Reads the items that are to be retried, or else those after the cursor.
    async fn read(&mut self) -> Result<DeliveryBatch, String> {
        let retries: Vec<u64> = {
            let ledger = self.state.ledger.read();
            let rejections = ledger.rejections_after(self.id, 0);
            let retries = rejections.filter(|it| it.1.retry).map(|it| it.0);
            retries.take(REJECTED_PER_ROUND_MAX).collect()
        };
        if !retries.is_empty() {
            let mut batch = DeliveryBatch::default();
            for number in retries {
                let found = self.read_after(number.saturating_sub(1), 1).await?.items;
                let found = found.into_iter().find(|item| item.number == number);
                let missing = || format!("the rejected item {number} cannot be read");
                batch.items.push(found.ok_or_else(missing)?);
            }
            return Ok(batch);
        }
        let unmapped = {
            let ledger = self.state.ledger.read();
            let rejections = ledger.rejections_after(self.id, 0);
            (rejections.filter(|it| stripe::is_unmapped(&it.1.item.error))).count() as u64
        };
        if self.progress.rejected.saturating_sub(unmapped) >= REJECTIONS_MAX {
            return Err(format!(
                "{REJECTIONS_MAX} items have been rejected. Retry or discard them to continue"
            ));
        }
        let limit = match self.destination.format {
            Format::CloudEvents => sink::BATCH_SIZE_MAX as usize,
            Format::Stripe | Format::StandardWebhooks => SINGLE_ITEMS_MAX,
        };
        let mut batch = self.read_after(self.progress.cursor, limit).await?;
        if unmapped >= REJECTIONS_MAX {
            batch.skip_unmapped(self.id);
        }
        let is_rejected = |item: &&DeliveryItem| matches!(item.plan, ItemPlan::Reject(_));
        let mut rejected = batch.items.iter().filter(is_rejected);
        if let Some(last) = rejected.nth(REJECTED_PER_ROUND_MAX - 1).map(|it| it.number) {
            batch.items.retain(|item| item.number <= last);
            batch.through = last;
        }
        Ok(batch)
    }

    async fn read_after(&mut self, after: u64, limit: usize) -> Result<DeliveryBatch, String> {
        if self.id.kind == DestinationKind::Webhook {
            let (ledger, settings) = (self.state.ledger.read(), &self.destination.settings);
            let events = ledger.events_after(after).take(limit);
            let items = Vec::from_iter(events.map_while(|it| webhook::item(&ledger, settings, it)));
            let through = items.last().map_or(after, |item| item.number);
            return Ok(DeliveryBatch { items, through });
        }
        let unreadable = |error| format!("cannot read the archive: {error}");
        let picked = self
            .state
            .archive()
            .picked_after(after, limit, SinkEntry::new);
        let (mut records, through) = picked.await.map_err(unreadable)?;
        if self.destination.format == Format::Stripe {
            for (_, record) in &mut records {
                let updated = record.update_refund(self.state.archive());
                updated.await.map_err(unreadable)?;
            }
        }
        let (ledger, now) = (self.state.ledger.read(), clock::wall());
        if self.destination.format == Format::Stripe {
            for (number, record) in &records {
                if let Some(time) =
                    stripe::in_doubt_since_restore(&ledger, self.id, (*number, record))
                {
                    self.progress.unconfirmed.entry(*number).or_insert(time);
                }
            }
        }
        let items = records.iter().map(|(number, record)| {
            let since = self.progress.unconfirmed.get(number).copied();
            sink::item(&ledger, &self.destination, (*number, record), since, now)
        });
        let items = items.collect();
        Ok(DeliveryBatch { items, through })
    }

    /// Commits that the items are about to be sent, so that a later leader knows how long a repetition
    /// is safe. Returns false if the destination has changed meanwhile.
    async fn announce(&mut self, items: &[&DeliveryItem]) -> Result<bool, ProposeError> {
        let mut report = self.empty_report();
        let now = clock::wall();
        for item in items {
            report.unconfirmed.entry(item.number).or_insert(now);
        }
        let unconfirmed = report.unconfirmed.clone();
        self.commit(report).await?;
        let ledger = self.state.ledger.read();
        let stored = ledger.destination(self.id).map(|(_, progress)| progress);
        let Some(stored) = stored.filter(|stored| stored.unconfirmed == unconfirmed) else {
            return Ok(false);
        };
        self.progress.version = stored.version;
        Ok(true)
    }

    /// The secret, followed by the previous one while that still signs.
    fn secrets(&self) -> Result<Vec<String>, String> {
        let previous = self.destination.previous_secret.iter();
        let previous = previous.filter(|(_, until)| clock::wall() < *until);
        (self.destination.secret.iter())
            .chain(previous.map(|(sealed, _)| sealed))
            .map(|sealed| secret::open(&self.state.pepper, self.id, sealed))
            .collect()
    }

    /// Sends items in order, until one fails or the round is over.
    async fn send(
        &self,
        connector: &Connector,
        items: &[&DeliveryItem],
        sent: &mut SendResults,
    ) -> Result<(), FailedAttempt> {
        let (destination, format) = (&self.destination, self.destination.format);
        let url = destination.settings.url.as_deref().unwrap_or_default();
        let endpoint = ReceiverUrl::parse(url).map_err(|error| FailedAttempt::new(&error))?;
        let secrets = self.secrets().map_err(|error| FailedAttempt::new(&error))?;
        let token = secrets.first().map(String::as_str);
        let mut client = DeliveryClient::new(connector, endpoint);
        let size = sink::batch_size(destination).max(1) as usize;
        let mut requests: VecDeque<&[&DeliveryItem]> = items.chunks(size).collect();
        let until = clock::mono().plus_ms(ROUND_MS);
        while let Some(request @ [first, ..]) = requests.pop_front()
            && last_change(self.state, self.id) == Some(destination.changed)
        {
            let bodies: Vec<&str> = request.iter().filter_map(|item| item.body()).collect();
            let message = match self.id.kind {
                DestinationKind::Sink => sink::message(destination, &bodies, token),
                DestinationKind::Webhook => {
                    webhook::message(&first.id, &bodies.concat(), &secrets, clock::wall())
                }
            };
            let result = client.post(message).await;
            let error = match answer::judge(format, request.len(), &secrets, result) {
                DeliveryVerdict::Delivered => None,
                DeliveryVerdict::Rejected(error) => Some(error),
                DeliveryVerdict::Failed(failure) if self.is_hopeless(&failure, first, sent) => {
                    Some(failure.error)
                }
                DeliveryVerdict::Failed(failure) => return Err(failure),
            };
            match error {
                None => sent.delivered.extend(request.iter().map(|it| it.number)),
                Some(error) if request.len() == 1 => sent.rejected.extend([first.rejected(&error)]),
                // Halving the batch finds the items that the receiver objects to.
                Some(_) => {
                    let (earlier, later) = request.split_at(request.len() / 2);
                    requests.push_front(later);
                    requests.push_front(earlier);
                    continue;
                }
            }
            if sent.rejected.len() >= REJECTED_PER_ROUND_MAX || clock::mono() >= until {
                break;
            }
        }
        Ok(())
    }

    /// True if a request has blocked the items behind it for too long. Stripe's records are set aside
    /// earlier, when a repetition is no longer safe.
    fn is_hopeless(
        &self,
        failure: &FailedAttempt,
        first: &DeliveryItem,
        sent: &SendResults,
    ) -> bool {
        // If each unwanted event had its own patience, a few of them would hold up the others for days.
        let recorded = first.recorded.filter(|_| !failure.may_have_arrived);
        let since = self
            .progress
            .failing_since
            .map(|since| recorded.unwrap_or(since));
        let since = since.zip(failure.patience_ms);
        self.destination.format != Format::Stripe
            && sent.rejected.is_empty()
            && since.is_some_and(|(since, patience)| clock::wall().since_ms(since) >= patience)
    }

    fn empty_report(&self) -> DeliveryReport {
        DeliveryReport {
            id: self.id.clone(),
            version: self.progress.version,
            cursor: self.progress.cursor,
            delivered: Vec::new(),
            skipped: Vec::new(),
            rejected: BTreeMap::new(),
            unconfirmed: self.progress.unconfirmed.clone(),
            error: None,
            late: Vec::new(),
            gone: None,
        }
    }

    /// Reports the items up to the first one that has no result.
    fn report(&self, batch: &DeliveryBatch, sent: &SendResults) -> DeliveryReport {
        let mut report = self.empty_report();
        report.cursor = batch.through;
        report.error = sent.failure.as_ref().map(|failure| failure.error.clone());
        let is_gone = sent.failure.as_ref().is_some_and(|it| it.is_gone);
        report.gone = is_gone.then_some(self.destination.changed);
        for item in &batch.items {
            let number = item.number;
            match (&item.plan, sent.rejected.get(&number)) {
                (ItemPlan::Skip, _) => report.skipped.push(number),
                (ItemPlan::Reject(error), _) => report.rejected.extend([item.rejected(error)]),
                (_, Some(rejected)) => report.rejected.extend([(number, rejected.clone())]),
                _ if sent.delivered.contains(&number) => report.delivered.push(number),
                _ => {
                    report.cursor = report.cursor.min(number.saturating_sub(1));
                    let is_in_doubt = sent.failure.as_ref().is_some_and(|it| it.may_have_arrived);
                    if is_in_doubt && self.destination.format == Format::Stripe {
                        report.unconfirmed.entry(number).or_insert_with(clock::wall);
                    }
                    break;
                }
            }
            let was_unconfirmed = report.unconfirmed.remove(&number).is_some();
            if let Some(rejected) = report.rejected.get_mut(&number) {
                rejected.in_doubt = was_unconfirmed;
            } else if let Some(what) = &item.late {
                report
                    .late
                    .push(one_line(&format!("{}: {what}", item.summary)));
            }
        }
        report
    }

    async fn commit(&self, report: DeliveryReport) -> Result<(), ProposeError> {
        let command = Command::Delivery(Box::new(Tagged(report)));
        self.state.proposer.propose(&command).await.map(drop)
    }
}
