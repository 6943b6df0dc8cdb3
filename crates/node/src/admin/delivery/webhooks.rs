//! `/webhooks`: the endpoints that events are sent to.

use super::common_routes::common_routes;
use super::{Changed, change, changed, checked_url, command, destination_id, seal, status};
use crate::admin::AdminState;
use crate::admin::changes::{About, catch_up, random, read, submit_with_secret};
use crate::admin::problem::{self, Problem};
use crate::admin::roles::{self, Caller};
use crate::admin::routes::{Routes, only};
use crate::delivery::webhook::{secret_of, signing_key};
use axum::body::Body;
use axum::extract::{Path, Query, State};
use axum::http::{HeaderMap, StatusCode};
use axum::{Extension, Json};
use std::collections::BTreeSet;
use std::sync::Arc;
use tollgate_api::delivery::{
    CreateWebhook, DeleteDestination, DeliverySecret, DestinationChanged, RejectedDeliveryList,
    SelectRejected, UpdateWebhook, Webhook, WebhookList,
};
use tollgate_core::ledger::Ledger;
use tollgate_core::ledger::tables::delivery::{Destination, Progress};
use tollgate_core::ledger::tables::events::EventKind;
use tollgate_core::protocol::delivery::{
    DestinationAction, DestinationId, DestinationKind, Format, NewSecret, Settings,
};
use utoipa_axum::routes;

const KIND: DestinationKind = DestinationKind::Webhook;

common_routes! {
    "webhook" receives "events",
    shown as Webhook in WebhookList.webhooks,
    changed by CATALOG
}

/// Create a webhook
#[utoipa::path(
    post, path = "/admin/v1/webhooks", tag = "webhooks", request_body = CreateWebhook,
    responses((status = 201, description = "The webhook was created.", body = DestinationChanged))
)]
async fn create(
    State(state): State<Arc<AdminState>>,
    Extension(caller): Extension<Caller>,
    headers: HeaderMap,
    body: Body,
) -> Result<(StatusCode, Changed), Problem> {
    let request: CreateWebhook = read(body).await?;
    let about = About::new(&caller, &headers, request.reason)?;
    let id = destination_id(KIND, &request.id)?;
    let settings = settings(Some(request.url), request.events, request.paused)?;
    let secret = SigningSecret::given_or_generated(&state, &id, request.secret)?;
    let action = DestinationAction::Create {
        format: Format::StandardWebhooks,
        settings,
        secret: Some(secret.new.clone()),
        from_oldest: false,
    };
    let changed = secret.submit(&state, &about, &id, action).await?;
    Ok((StatusCode::CREATED, changed))
}

/// Change, pause or resume a webhook
#[utoipa::path(
    patch, path = "/admin/v1/webhooks/{id}", tag = "webhooks", request_body = UpdateWebhook,
    params(("id" = String, Path, description = "The webhook's id.")),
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
    let request: UpdateWebhook = read(body).await?;
    let about = About::new(&caller, &headers, request.reason)?;
    let secret = match (request.secret, request.rotate_secret == Some(true)) {
        (None, false) => None,
        (Some(_), true) => {
            return Err(problem::malformed(
                "give either `secret` or `rotate_secret`",
            ));
        }
        (given, _) => Some(SigningSecret::given_or_generated(&state, &id, given)?),
    };
    let action = DestinationAction::Update {
        settings: settings(request.url, request.events, request.paused)?,
        secret: secret.as_ref().map(|secret| secret.new.clone()),
    };
    match secret {
        Some(secret) => secret.submit(&state, &about, &id, action).await,
        None => change(&state, &about, &id, action).await,
    }
}

/// A signing secret that a request sets.
struct SigningSecret {
    plain: DeliverySecret,
    new: NewSecret,
}

impl SigningSecret {
    fn given_or_generated(
        state: &AdminState,
        id: &DestinationId,
        given: Option<DeliverySecret>,
    ) -> Result<Self, Problem> {
        let generated = given.is_none();
        let plain = match given {
            Some(secret) if signing_key(&secret.0).is_some() => secret,
            Some(_) => {
                return Err(problem::malformed(
                    "`secret`: expected `whsec_` followed by 24 to 64 bytes in Base64",
                ));
            }
            None => DeliverySecret(secret_of(&random()?)),
        };
        let new = NewSecret {
            generated,
            ..seal(state, id, &plain.0)?
        };
        Ok(Self { plain, new })
    }

    /// Makes a change that sets this secret, and shows the secret if it was generated.
    async fn submit(
        self,
        state: &AdminState,
        about: &About,
        id: &DestinationId,
        action: DestinationAction,
    ) -> Result<Changed, Problem> {
        if !self.new.generated {
            return change(state, about, id, action).await;
        }
        let reply = submit_with_secret(state, command(about, id, action), &self.plain.0).await?;
        let (revision, Json(mut body)) = changed(id, reply)?;
        // A repeated request has generated another secret, which the ledger ignored.
        let is_stored = || {
            let ledger = state.ledger.read();
            let stored = ledger.destination(id).and_then(|it| it.0.secret.as_ref());
            stored == Some(&self.new.sealed)
        };
        if !is_stored() {
            catch_up(&*state.consensus).await?;
        }
        body.secret = is_stored().then_some(self.plain);
        Ok((revision, Json(body)))
    }
}

fn settings(
    url: Option<String>,
    events: Option<Vec<String>>,
    paused: Option<bool>,
) -> Result<Settings, Problem> {
    let mut named = events.iter().flatten();
    if let Some(unknown) = named.find(|it| !EventKind::TYPES.contains(&it.as_str())) {
        let expected = format!("one of {}", EventKind::TYPES.join(", "));
        return Err(problem::field("events", unknown, &expected));
    }
    Ok(Settings {
        url: checked_url(url)?,
        events: events.map(BTreeSet::from_iter),
        paused,
        ..Settings::default()
    })
}

fn show(
    ledger: &Ledger,
    id: &DestinationId,
    destination: &Destination,
    progress: &Progress,
) -> Webhook {
    let settings = &destination.settings;
    Webhook {
        id: id.name.to_string(),
        url: settings.url.clone().unwrap_or_default(),
        events: settings.events.iter().flatten().cloned().collect(),
        status: status(ledger, id, destination, progress),
    }
}
