//! `/sinks`: the billing systems that usage records are pushed to.

use super::common_routes::common_routes;
use super::{Changed, change, checked_url, destination_id, seal, status};
use crate::admin::AdminState;
use crate::admin::changes::{About, catch_up, name, read};
use crate::admin::problem::{self, Problem};
use crate::admin::roles::{self, Caller};
use crate::admin::routes::{Routes, only};
use crate::delivery::{
    BATCH_SIZE_MAX, INVOICE_GRACE_MS, batch_size, customer_field, invoice_grace_ms, sent_units,
};
use axum::body::Body;
use axum::extract::{Path, Query, State};
use axum::http::{HeaderMap, StatusCode};
use axum::{Extension, Json};
use std::collections::BTreeMap;
use std::collections::BTreeSet;
use std::sync::Arc;
use tollgate_api::delivery::{
    CreateSink, DeleteDestination, DeliverySecret, DestinationChanged, RejectedDeliveryList,
    SelectRejected, Sink, SinkFormat, SinkList, SinkStart, SinkUnits, UpdateSink,
};
use tollgate_core::ledger::Ledger;
use tollgate_core::ledger::tables::delivery::{Destination, Progress};
use tollgate_core::model::account::Name;
use tollgate_core::model::terms::METERS_MAX;
use tollgate_core::protocol::delivery::{
    DestinationAction, DestinationId, DestinationKind, Format, NewSecret, SentUnits, Settings,
};
use utoipa_axum::routes;

/// The longest bearer token, in bytes.
const SECRET_BYTES_MAX: usize = 8192;
/// The longest event name or metadata field, in bytes. It is Stripe's limit for event names.
const WORD_BYTES_MAX: usize = 100;
const KIND: DestinationKind = DestinationKind::Sink;

common_routes! {
    "sink" receives "records",
    shown as Sink in SinkList.sinks,
    changed by BALANCES
}

/// Create a sink
#[utoipa::path(
    post, path = "/admin/v1/sinks", tag = "sinks", request_body = CreateSink,
    responses((status = 201, description = "The sink was created.", body = DestinationChanged))
)]
async fn create(
    State(state): State<Arc<AdminState>>,
    Extension(caller): Extension<Caller>,
    headers: HeaderMap,
    body: Body,
) -> Result<(StatusCode, Changed), Problem> {
    let request: CreateSink = read(body).await?;
    let about = About::new(&caller, &headers, request.reason)?;
    let id = destination_id(KIND, &request.id)?;
    let fields = UpdateSink {
        url: Some(request.url),
        secret: None,
        meters: request.meters,
        batch_size: request.batch_size,
        customer_field: request.customer_field,
        event_names: request.event_names,
        skip_unmapped: request.skip_unmapped,
        paused: request.paused,
        send: request.send,
        invoice_grace_ms: request.invoice_grace_ms,
        adjustment_names: request.adjustment_names,
        reason: None,
    };
    let action = DestinationAction::Create {
        format: match request.format {
            SinkFormat::CloudEvents => Format::CloudEvents,
            SinkFormat::Stripe => Format::Stripe,
        },
        settings: settings(&state, fields).await?,
        secret: token(&state, &id, request.secret)?,
        from_oldest: request.from == Some(SinkStart::Oldest),
    };
    let (revision, Json(mut created)) = change(&state, &about, &id, action).await?;
    if request.format == SinkFormat::Stripe && request.send != Some(SinkUnits::Overage) {
        // A plan may have been applied through another node a moment ago. The sink exists either way.
        let _ = catch_up(&*state.consensus).await;
        created.warnings = tier_warnings(&state.ledger.read(), &id);
    }
    Ok((StatusCode::CREATED, (revision, Json(created))))
}

/// The warnings about a Stripe sink that sends included units too.
fn tier_warnings(ledger: &Ledger, id: &DestinationId) -> Vec<String> {
    let Some((Destination { settings, .. }, _)) = ledger.destination(id) else {
        return Vec::new();
    };
    let (catalog, sink, mut warnings) = (ledger.catalog(), &id.name, Vec::new());
    let billing = catalog.plans().find_map(|plan| {
        let mut meters = catalog.meters_with_billed_overage(plan);
        Some((&plan.id, meters.find(|it| settings.takes_meter(it))?))
    });
    if let Some((plan, meter)) = billing {
        warnings.push(format!(
            "the plan {plan} bills overage on {meter}, and this sink also sends the included units. Stripe's \
             price then needs a free tier, which bills the wrong amount after an upgrade within a period. \
             Use a price for each unit, and run `tollgate sink update {sink} --send overage`"
        ));
    }
    if settings.skip_unmapped != Some(true) {
        warnings.push(format!(
            "this sink sets aside every record of a customer without `{}` in its metadata. If some of your \
             customers never pay, run `tollgate sink update {sink} --skip-unmapped`",
            customer_field(settings)
        ));
    }
    warnings
}

/// Change, pause or resume a sink
#[utoipa::path(
    patch, path = "/admin/v1/sinks/{id}", tag = "sinks", request_body = UpdateSink,
    params(("id" = String, Path, description = "The sink's id.")),
    responses((status = 200, description = "The change was made.", body = DestinationChanged))
)]
async fn update(
    State(state): State<Arc<AdminState>>,
    Extension(caller): Extension<Caller>,
    Path(id): Path<String>,
    headers: HeaderMap,
    body: Body,
) -> Result<Changed, Problem> {
    let id = destination_id(KIND, &id)?;
    let mut request: UpdateSink = read(body).await?;
    let about = About::new(&caller, &headers, request.reason.take())?;
    let action = DestinationAction::Update {
        secret: token(&state, &id, request.secret.take())?,
        settings: settings(&state, request).await?,
    };
    change(&state, &about, &id, action).await
}

fn token(
    state: &AdminState,
    id: &DestinationId,
    secret: Option<DeliverySecret>,
) -> Result<Option<NewSecret>, Problem> {
    let Some(DeliverySecret(secret)) = secret else {
        return Ok(None);
    };
    let fits_a_header = secret.bytes().all(|byte| byte.is_ascii_graphic());
    if !fits_a_header || !(1..=SECRET_BYTES_MAX).contains(&secret.len()) {
        return Err(problem::malformed(format!(
            "`secret`: expected 1 to {SECRET_BYTES_MAX} printable ASCII characters without spaces"
        )));
    }
    seal(state, id, &secret).map(Some)
}

async fn settings(state: &AdminState, fields: UpdateSink) -> Result<Settings, Problem> {
    let is_invalid = |size: &u32| !(1..=BATCH_SIZE_MAX).contains(size);
    if let Some(size) = fields.batch_size.filter(is_invalid) {
        let expected = format!("1 to {BATCH_SIZE_MAX}");
        return Err(problem::field("batch_size", &size.to_string(), &expected));
    }
    let meters = fields.meters.map(|meters| {
        let names = meters.iter().map(|meter| name("meters", meter));
        names.collect::<Result<BTreeSet<_>, _>>()
    });
    let meters = meters.transpose()?;
    require_meters(state, "meters", meters.iter().flatten().collect()).await?;
    if let Some(ms) = fields
        .invoice_grace_ms
        .filter(|it| !INVOICE_GRACE_MS.contains(it))
    {
        return Err(problem::field(
            "invoice_grace_ms",
            &ms.to_string(),
            "1 to 72 hours",
        ));
    }
    let customer_field = fields.customer_field.map(|it| word("customer_field", it));
    Ok(Settings {
        url: checked_url(fields.url)?,
        meters,
        events: None,
        batch_size: fields.batch_size,
        customer_field: customer_field.transpose()?,
        event_names: event_names(state, "event_names", fields.event_names).await?,
        adjustment_names: event_names(state, "adjustment_names", fields.adjustment_names).await?,
        send: fields.send.map(|send| match send {
            SinkUnits::Billable => SentUnits::Billable,
            SinkUnits::Overage => SentUnits::Overage,
            SinkUnits::All => SentUnits::All,
        }),
        invoice_grace_ms: fields.invoice_grace_ms,
        skip_unmapped: fields.skip_unmapped,
        paused: fields.paused,
    })
}

/// Checks a map from meters to Stripe's event names.
async fn event_names(
    state: &AdminState,
    field: &str,
    names: Option<BTreeMap<String, String>>,
) -> Result<Option<BTreeMap<Name, String>>, Problem> {
    let Some(names) = names else {
        return Ok(None);
    };
    let mut checked = BTreeMap::new();
    for (meter, event) in names {
        checked.insert(name(field, &meter)?, word(field, event)?);
    }
    require_meters(state, field, checked.keys().collect()).await?;
    Ok(Some(checked))
}

/// Rejects a meter that the catalog does not know, because a misspelled one would silently keep usage
/// from being billed.
async fn require_meters(
    state: &AdminState,
    field: &str,
    meters: Vec<&Name>,
) -> Result<(), Problem> {
    if meters.len() > METERS_MAX {
        return Err(problem::malformed(format!(
            "`{field}`: expected at most {METERS_MAX} meters"
        )));
    }
    let unknown = || {
        let ledger = state.ledger.read();
        let catalog = ledger.catalog();
        // Plans of cluster version 1 count on meters that are not declared.
        let is_in_a_plan = |meter: &Name| {
            catalog
                .plans()
                .any(|plan| plan.limits.iter().any(|limit| limit.meter == *meter))
        };
        meters
            .iter()
            .find(|meter| !catalog.has_meter(meter.as_str()) && !is_in_a_plan(meter))
    };
    if unknown().is_some() {
        catch_up(&*state.consensus).await?;
    }
    unknown().map_or(Ok(()), |meter| {
        Err(problem::field(
            field,
            meter.as_str(),
            "a meter of the catalog",
        ))
    })
}

fn word(field: &str, text: String) -> Result<String, Problem> {
    if !(1..=WORD_BYTES_MAX).contains(&text.len()) || text.chars().any(char::is_control) {
        return Err(problem::malformed(format!(
            "`{field}`: expected 1 to {WORD_BYTES_MAX} bytes without control characters"
        )));
    }
    Ok(text)
}

fn show(
    ledger: &Ledger,
    id: &DestinationId,
    destination: &Destination,
    progress: &Progress,
) -> Sink {
    let (settings, is_stripe) = (&destination.settings, destination.format == Format::Stripe);
    let names = |names: &Option<BTreeMap<Name, String>>| {
        let pairs = names.iter().flatten();
        pairs
            .map(|(meter, name)| (meter.to_string(), name.clone()))
            .collect()
    };
    Sink {
        id: id.name.to_string(),
        url: settings.url.clone().unwrap_or_default(),
        format: if is_stripe {
            SinkFormat::Stripe
        } else {
            SinkFormat::CloudEvents
        },
        has_secret: destination.secret.is_some(),
        meters: settings
            .meters
            .iter()
            .flatten()
            .map(Name::to_string)
            .collect(),
        batch_size: batch_size(destination),
        customer_field: is_stripe.then(|| customer_field(settings).to_owned()),
        event_names: names(&settings.event_names),
        adjustment_names: names(&settings.adjustment_names),
        send: match sent_units(destination) {
            SentUnits::Billable => SinkUnits::Billable,
            SentUnits::Overage => SinkUnits::Overage,
            SentUnits::All => SinkUnits::All,
        },
        invoice_grace_ms: is_stripe.then(|| invoice_grace_ms(settings)),
        skip_unmapped: settings.skip_unmapped == Some(true),
        status: status(ledger, id, destination, progress),
    }
}
