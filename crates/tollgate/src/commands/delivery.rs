//! `tollgate sink` and `tollgate webhook`.

use super::change;
use crate::admin::client::AdminClient;
use crate::admin::responses::{encode, pages};
use crate::cli::args::{
    ChangeArgs, ConnectionArgs, DestinationChangeArgs, DestinationCommand, Overlap, SelectionArgs,
    SinkCommand, SinkSettings, WebhookCommand, WebhookSettings,
};
use crate::cli::output::{Failure, OutputFormat, number, say, show, table, warn};
use hyper::Method;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};
use std::fs::File;
use std::io::Read;
use std::path::Path;
use tollgate_api::delivery::{
    DeliverySecret, DeliveryStatus, DestinationChanged, RejectedDelivery, SelectRejected,
    UpdateSink, UpdateWebhook,
};
use tollgate_core::base::time::LedgerTime;

/// The number of rows requested per page.
const PAGE: usize = 1000;
/// Reading a secret stops here. The node rejects one that is this long.
const SECRET_BYTES_MAX: u64 = 64 * 1024;

/// Runs `tollgate sink`.
///
/// # Errors
/// Fails with the node's error message, or if the secret cannot be read.
pub async fn sink(format: OutputFormat, command: &SinkCommand) -> Result<(), Failure> {
    let run = DeliveryRun {
        format,
        kind: "sink",
    };
    match command {
        SinkCommand::Create {
            url,
            format,
            from,
            paused,
            settings,
        } => {
            let mut body = json!(sink_fields(settings, Some(url))?);
            (body["format"], body["from"]) = (json!(format), json!(from));
            let args = (&settings.change, &settings.admin);
            run.create(&settings.id, args, *paused, body)
                .await
                .map(drop)
        }
        SinkCommand::Update {
            url,
            all_meters,
            settings,
        } => {
            let mut fields = sink_fields(settings, url.as_ref())?;
            fields.meters = fields.meters.or_else(|| all_meters.then(Vec::new));
            let args = (&settings.change, &settings.admin);
            let updated = run.update(&settings.id, args, json!(fields), "updated");
            updated.await.map(drop)
        }
        SinkCommand::Common(command) => run.common(command).await,
    }
}

fn sink_fields(args: &SinkSettings, url: Option<&String>) -> Result<UpdateSink, Failure> {
    Ok(UpdateSink {
        url: url.cloned(),
        secret: args.secret_file.as_deref().map(read_secret).transpose()?,
        meters: args.meters.clone(),
        batch_size: args.batch_size,
        customer_field: args.customer_field.clone(),
        event_names: args.event_names.clone().map(FromIterator::from_iter),
        skip_unmapped: args.skip_unmapped,
        send: decode(&json!(args.send))?,
        invoice_grace_ms: args.invoice_grace.map(|grace| grace.0),
        adjustment_names: args.adjustment_names.clone().map(FromIterator::from_iter),
        ..UpdateSink::default()
    })
}

/// Runs `tollgate webhook`.
///
/// # Errors
/// Fails with the node's error message, or if the secret cannot be read.
pub async fn webhook(format: OutputFormat, command: &WebhookCommand) -> Result<(), Failure> {
    let run = DeliveryRun {
        format,
        kind: "webhook",
    };
    let (done, expects_secret) = match command {
        WebhookCommand::Create {
            url,
            paused,
            settings,
        } => {
            let body = json!(webhook_fields(settings, Some(url))?);
            let args = (&settings.change, &settings.admin);
            let done = run.create(&settings.id, args, *paused, body).await?;
            (done, settings.secret_file.is_none())
        }
        WebhookCommand::Update {
            url,
            all_events,
            rotate_secret,
            settings,
        } => {
            let mut fields = webhook_fields(settings, url.as_ref())?;
            fields.events = fields.events.or_else(|| all_events.then(Vec::new));
            fields.rotate_secret = Some(*rotate_secret);
            let args = (&settings.change, &settings.admin);
            let updated = run.update(&settings.id, args, json!(fields), "updated");
            (updated.await?, *rotate_secret)
        }
        WebhookCommand::Common(command) => return run.common(command).await,
    };
    match done.secret {
        Some(DeliverySecret(secret)) => say(
            format,
            format!("Its signing secret is shown only this once:\n{secret}"),
        ),
        None if expects_secret => warn(format!(
            "an earlier request made this change, so its secret is not shown. To get a new one, \
             run `tollgate webhook update {} --rotate-secret`",
            done.id
        )),
        None => {}
    }
    Ok(())
}

fn webhook_fields(args: &WebhookSettings, url: Option<&String>) -> Result<UpdateWebhook, Failure> {
    Ok(UpdateWebhook {
        url: url.cloned(),
        events: args.events.clone(),
        secret: args.secret_file.as_deref().map(read_secret).transpose()?,
        ..UpdateWebhook::default()
    })
}

fn read_secret(path: &Path) -> Result<DeliverySecret, Failure> {
    let mut text = String::new();
    let mut read = |from: &mut dyn Read| from.take(SECRET_BYTES_MAX).read_to_string(&mut text);
    let result = if path == Path::new("-") {
        read(&mut std::io::stdin())
    } else {
        File::open(path).and_then(|mut file| read(&mut file))
    };
    // The path is not shown, in case the secret itself was given in its place.
    result.map_err(|error| Failure::usage(format!("cannot read --secret-file: {error}")))?;
    Ok(DeliverySecret(text.trim().to_owned()))
}

fn decode<T: DeserializeOwned>(value: &Value) -> Result<T, Failure> {
    T::deserialize(value)
        .map_err(|error| Failure::failed(format!("the node sent an unexpected response: {error}")))
}

/// A command about sinks or about webhooks.
struct DeliveryRun {
    format: OutputFormat,
    kind: &'static str,
}

impl DeliveryRun {
    fn collection(&self) -> String {
        format!("/admin/v1/{}s", self.kind)
    }

    fn path(&self, id: &str) -> String {
        format!("{}/{}", self.collection(), encode(id))
    }

    /// Sends a change, and prints what `describe` says about the number of things that it changed.
    async fn send(
        &self,
        (method, path): (Method, String),
        (change, admin): (&ChangeArgs, &ConnectionArgs),
        mut body: Value,
        describe: impl FnOnce(u32) -> String,
    ) -> Result<DestinationChanged, Failure> {
        let client = AdminClient::from_args(admin).await?;
        body["reason"] = json!(change.reason);
        if let Some(fields) = body.as_object_mut() {
            fields.retain(|_, value| !value.is_null());
        }
        let done = change::send(&client, method, &path, change, &body).await?;
        let done: DestinationChanged = decode(&done)?;
        show(self.format, &done, |done| describe(done.changed))?;
        done.warnings.iter().for_each(warn);
        Ok(done)
    }

    async fn create(
        &self,
        id: &str,
        args: (&ChangeArgs, &ConnectionArgs),
        paused: bool,
        mut body: Value,
    ) -> Result<DestinationChanged, Failure> {
        (body["id"], body["paused"]) = (json!(id), json!(paused));
        let describe = |_| format!("The {} {id} was created.", self.kind);
        self.send((Method::POST, self.collection()), args, body, describe)
            .await
    }

    async fn update(
        &self,
        id: &str,
        args: (&ChangeArgs, &ConnectionArgs),
        body: Value,
        verb: &str,
    ) -> Result<DestinationChanged, Failure> {
        let describe = |changed| match changed {
            0 => format!("The {} {id} is unchanged.", self.kind),
            _ => format!("The {} {id} was {verb}.", self.kind),
        };
        self.send((Method::PATCH, self.path(id)), args, body, describe)
            .await
    }

    async fn common(&self, command: &DestinationCommand) -> Result<(), Failure> {
        match command {
            DestinationCommand::List { admin } => self.list(admin).await,
            DestinationCommand::Get { id, admin } => {
                let client = AdminClient::from_args(admin).await?;
                let found: Value = client.get(&self.path(id)).await?;
                show(self.format, &found, details)
            }
            DestinationCommand::Rejected { id, admin } => self.rejected(id, admin).await,
            DestinationCommand::Pause(args) => self.set_paused(args, true).await,
            DestinationCommand::Resume(args) => self.set_paused(args, false).await,
            DestinationCommand::Delete(DestinationChangeArgs { id, change, admin }) => {
                let describe = |_| format!("The {} {id} was deleted.", self.kind);
                let request = (Method::DELETE, self.path(id));
                let deleted = self.send(request, (change, admin), json!({}), describe);
                deleted.await.map(drop)
            }
            DestinationCommand::Retry(args) => {
                self.select(args, "retry", "will be sent again").await
            }
            DestinationCommand::Discard(args) => self.select(args, "discard", "discarded").await,
        }
    }

    async fn set_paused(&self, args: &DestinationChangeArgs, paused: bool) -> Result<(), Failure> {
        let verb = if paused { "paused" } else { "resumed" };
        let body = json!({ "paused": paused });
        let updated = self.update(&args.id, (&args.change, &args.admin), body, verb);
        updated.await.map(drop)
    }

    async fn select(
        &self,
        args: &SelectionArgs,
        action: &str,
        result: &str,
    ) -> Result<(), Failure> {
        let DestinationChangeArgs { id, change, admin } = &args.destination;
        let body = SelectRejected {
            numbers: args.numbers.clone(),
            all: Some(args.all),
            reason: None,
        };
        let request = (Method::POST, format!("{}/{action}", self.path(id)));
        let describe = |changed| format!("{changed} {result}.");
        let sent = self.send(request, (change, admin), json!(body), describe);
        sent.await.map(drop)
    }

    async fn list(&self, admin: &ConnectionArgs) -> Result<(), Failure> {
        let client = AdminClient::from_args(admin).await?;
        let plural = format!("{}s", self.kind);
        let found = pages(&client, &self.collection(), &plural, PAGE).await?;
        let mut rows = Vec::new();
        for one in &found {
            let status: DeliveryStatus = decode(&one["status"])?;
            let error = status.last_error.filter(|_| status.failed_attempts > 0);
            rows.push(vec![
                plain(&one["id"]),
                plain(&one["url"]),
                plain(&one["status"]["state"]),
                number(status.delivered),
                number(status.pending),
                lag(status.lag_ms),
                number(status.rejected),
                error.unwrap_or_default(),
            ]);
        }
        let head = [
            "id",
            "url",
            "state",
            "delivered",
            "pending",
            "lag",
            "rejected",
            "error",
        ];
        show(self.format, &found, |found| match found.len() {
            0 => format!("there are no {plural}"),
            _ => table(&head, rows),
        })
    }

    async fn rejected(&self, id: &str, admin: &ConnectionArgs) -> Result<(), Failure> {
        let client = AdminClient::from_args(admin).await?;
        let path = format!("{}/rejected", self.path(id));
        let found = pages(&client, &path, "rejected", PAGE).await?;
        let found: Vec<RejectedDelivery> = decode(&Value::Array(found))?;
        show(self.format, &found, |found| {
            if found.is_empty() {
                return format!("the {} {id} has no rejections", self.kind);
            }
            let rows = found.iter().map(|it| {
                let retrying = if it.retrying { "(being retried) " } else { "" };
                vec![
                    it.number.to_string(),
                    time(it.time_ms),
                    it.id.clone(),
                    it.summary.clone(),
                    format!("{retrying}{}", it.error),
                ]
            });
            table(&["number", "time", "id", "what", "error"], rows)
        })
    }
}

fn time(ms: u64) -> String {
    LedgerTime(ms - ms % 1000).to_string()
}

fn lag(ms: u64) -> String {
    match ms / 1000 {
        seconds @ 0..120 => format!("{seconds}s"),
        seconds @ 120..7200 => format!("{}m", seconds / 60),
        seconds => format!("{}h", seconds / 3600),
    }
}

fn plain(value: &Value) -> String {
    value
        .as_str()
        .map_or_else(|| value.to_string(), str::to_owned)
}

/// One row for each setting and each field of the status that has a value.
fn details(destination: &Value) -> String {
    let parts = [destination, &destination["status"]].into_iter();
    let fields = parts.filter_map(Value::as_object).flatten();
    let rows = fields.filter_map(|(field, value)| {
        let (field, value) = match (field.as_str(), value) {
            ("status" | "recently_late", _) | (_, Value::Null) => return None,
            ("invoice_grace_ms", _) => ("invoice_grace", Overlap(value.as_u64()?).to_string()),
            ("lag_ms", _) => ("lag", lag(value.as_u64()?)),
            ("last_delivery_ms", _) => ("last_delivery", time(value.as_u64()?)),
            ("last_error_ms", _) => ("last_error_time", time(value.as_u64()?)),
            (field, Value::Array(all)) if all.is_empty() => (field, "all".to_owned()),
            (field, _) => (field, plain(value)),
        };
        Some(vec![field.replace('_', " "), value])
    });
    let late = destination["status"]["recently_late"]
        .as_array()
        .into_iter()
        .flatten();
    let late = late.map(|what| vec!["missed its invoice".to_owned(), plain(what)]);
    table(&["field", "value"], rows.chain(late))
}
