//! `POST /signups`, which creates a customer, a license and a key in one change.

use super::new_key::GeneratedKey;
use super::resource::Resource;
use super::rows;
use super::write::{self, Created, Writer, new_entries, request_hash};
use crate::admin::changes::{external_id, read};
use axum::Json;
use axum::body::Body;
use axum::extract::Extension;
use axum::http::StatusCode;
use serde_json::json;
use tollgate_api::catalog::{SignedUp, Signup, SignupKey};
use tollgate_core::catalog::Catalog;
use tollgate_core::catalog::file::{KeyEntry, field::Field};

/// Sign up a customer
///
/// Creates a customer, a license and a key, either all of them or none. The whole key is shown only
/// in this response.
#[utoipa::path(post, path = "/admin/v1/signups", tag = "customers", request_body = Signup,
    responses((status = 201, description = "What was created.", body = SignedUp)))]
pub(super) async fn sign_up(writer: Writer, body: Body) -> Created<SignedUp> {
    let request: Signup = read(body).await?;
    let (about, fields) = writer.split(&request)?;
    let customer_id = external_id("customer.id", &request.customer.id)?;
    let license_id = match &request.license.id {
        Some(id) => external_id("license.id", id)?,
        None => customer_id.clone(),
    };
    let customer = Resource::Customer(customer_id.clone());
    let license = Resource::License(license_id.clone());
    let (state, hash) = (&*writer.state, request_hash("sign up", &customer, &fields));

    let mut license_entry = json!(request.license);
    license_entry["id"] = json!(license_id);
    license_entry["customer"] = json!(customer_id);
    let SignupKey {
        environment,
        name,
        metadata,
        scopes,
        expires,
        allow_ip,
    } = request.key;
    let key_entry = KeyEntry {
        name: name.map(Field::Text),
        metadata: metadata.as_ref().map(Field::table),
        scopes: scopes.map(Field::list),
        expires: expires.map(Field::Text),
        allow_ip: allow_ip.map(Field::list),
        ..KeyEntry::default()
    };
    let owner = (&customer_id, &license_id);
    let key = GeneratedKey::new(state, (&about, hash), owner, environment, key_entry)?;
    let entries = [
        (&customer, &fields["customer"]),
        (&license, &license_entry),
        (&key.resource, &key.entry),
    ];
    let file = |catalog: &Catalog| new_entries(catalog, &entries);
    let (revision, _) = write::apply(state, &about, hash, Some(&key.credential), &file).await?;

    let signed_up = SignedUp {
        revision: revision.to_string(),
        customer: rows::read(state, &customer).await?,
        license: rows::read(state, &license).await?,
        key: rows::read(state, &key.resource).await?,
        credential: key.into_credential(state),
    };
    Ok((StatusCode::CREATED, (Extension(revision), Json(signed_up))))
}
