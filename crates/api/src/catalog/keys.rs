//! Keys, and the callers that are counted under a key without presenting one.

use super::requests::present;
use crate::common::{is_default, page};
use crate::schema;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use tollgate_core::catalog::file::{ImportedKeyEntry, field::Field};
use tollgate_core::model::account::Environment;
use utoipa::ToSchema;

/// A key. Its secret is never shown here.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Key {
    /// Its public id.
    pub id: String,
    /// `generated`, `imported`, `signing_secret`, `oauth_client`, `signing_key` or `anonymous`.
    pub kind: String,
    /// Its name for people.
    pub name: Option<String>,
    /// Your own data about it.
    #[serde(default)]
    pub metadata: BTreeMap<String, String>,
    /// The OAuth client, signing key or anonymous caller that it stands for.
    pub caller: Option<DeclaredCaller>,
    /// The public key of a signing key, in PEM.
    pub public_key: Option<String>,
    /// True while it is suspended.
    pub suspended: bool,
    /// True if its caller was removed, or moved to another license.
    pub removed: bool,
    /// The license.
    pub license: String,
    /// The license's customer.
    pub customer: Option<String>,
    /// Its environment.
    #[schema(value_type = schema::Environment)]
    pub environment: Environment,
    /// True if it was revoked.
    pub revoked: bool,
    /// When it was revoked.
    pub revoked_at_ms: Option<u64>,
    /// Its restrictions.
    pub terms: KeyTerms,
    /// When each of its secrets is valid.
    pub secrets: Vec<SecretValidity>,
    /// The start of the hour in which it was last used.
    pub last_used_ms: Option<u64>,
}

/// A caller that is recognized by something other than a key.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum DeclaredCaller {
    /// A client of an identity provider.
    OauthClient(OauthClientId),
    /// The holder of a private key that signs requests.
    SigningKey(SigningKeyId),
    /// Whoever presents no credential.
    Anonymous,
}

/// Names a client of an identity provider.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct OauthClientId {
    /// The id of the provider.
    pub provider: String,
    /// The client's id at the provider.
    pub id: String,
}

/// Names a signing key.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct SigningKeyId {
    /// The `keyid` of its signatures.
    pub id: String,
}

/// The restrictions of a key. Those that it does not have are left out.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
pub struct KeyTerms {
    /// The scopes of its plan that it has.
    #[serde(skip_serializing_if = "is_default")]
    pub scopes: Option<Vec<String>>,
    /// When it stops working, in ms since 1970.
    #[serde(skip_serializing_if = "is_default")]
    pub expires: Option<u64>,
    /// The networks that may use it.
    #[serde(skip_serializing_if = "is_default")]
    pub allow_ip: Vec<String>,
}

/// When one secret of a key is valid.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct SecretValidity {
    /// The number of the pepper under which it is hashed.
    pub pepper: u64,
    /// When it was created.
    pub valid_from_ms: u64,
    /// When it stops working, after a rotation.
    pub valid_until_ms: Option<u64>,
}

/// A key to generate.
// The restrictions are untyped here, so that the catalog file's validation reports all their
// mistakes at once.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct NewKey {
    /// The license.
    #[serde(alias = "licence")]
    pub license: String,
    /// Its environment. The default is `live`.
    #[serde(default, skip_serializing_if = "is_default")]
    #[schema(value_type = Option<schema::Environment>)]
    pub environment: Option<Environment>,
    /// Its name for people: one line of at most 255 bytes.
    #[serde(default, skip_serializing_if = "is_default")]
    pub name: Option<String>,
    /// Your own data: at most 50 entries, with keys of 64 bytes and values of 500 bytes.
    #[serde(default, skip_serializing_if = "is_default")]
    pub metadata: Option<BTreeMap<String, String>>,
    /// The scopes of its plan that it has. By default it has all.
    #[serde(default, skip_serializing_if = "is_default")]
    #[schema(value_type = Option<Vec<String>>)]
    pub scopes: Option<Field>,
    /// When it stops working: a duration such as `90d`, a date or a time.
    #[serde(default, skip_serializing_if = "is_default")]
    #[schema(value_type = Option<String>)]
    pub expires: Option<Field>,
    /// The addresses and networks that may use it.
    #[serde(default, skip_serializing_if = "is_default")]
    #[schema(value_type = Option<Vec<String>>)]
    pub allow_ip: Option<Field>,
    /// `hmac-sha256` creates a shared secret for signed requests instead of a bearer key.
    #[serde(default, skip_serializing_if = "is_default")]
    pub signing: Option<String>,
    /// The reason for the audit log. It may be sent in `X-Tollgate-Reason` instead.
    #[serde(default, skip_serializing_if = "is_default")]
    pub reason: Option<String>,
}

/// A new key. Its secret is shown only in this response, and is null if the request is a repeat.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(untagged)]
pub enum CreatedKey {
    /// A shared secret for signed requests.
    Signing {
        /// The catalog's revision.
        revision: String,
        /// The key's public id.
        key: String,
        /// The `keyid` to put into signatures.
        keyid: String,
        /// The secret, whose ASCII bytes are the HMAC key.
        #[schema(required)]
        secret: Option<String>,
        /// `hmac-sha256`.
        algorithm: String,
    },
    /// A bearer key.
    Bearer {
        /// The catalog's revision.
        revision: String,
        /// The key's public id.
        key: String,
        /// The whole key, which callers present.
        #[schema(required)]
        credential: Option<String>,
    },
}

/// The changes to a key. A field that is left out stays as it is, and null restores its default.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(default, deny_unknown_fields)]
pub struct KeyPatch {
    /// Its name for people.
    #[serde(deserialize_with = "present", skip_serializing_if = "is_default")]
    #[schema(value_type = Option<String>)]
    pub name: Option<Option<String>>,
    /// The entries of the metadata to set. Null removes an entry, and the others stay.
    #[serde(deserialize_with = "present", skip_serializing_if = "is_default")]
    #[schema(value_type = Option<BTreeMap<String, Option<String>>>)]
    pub metadata: Option<Option<BTreeMap<String, Option<String>>>>,
    /// The scopes of its plan that it has.
    #[serde(deserialize_with = "present", skip_serializing_if = "is_default")]
    #[schema(value_type = Option<Vec<String>>)]
    pub scopes: Option<Option<Vec<String>>>,
    /// When it stops working, as a date or a time.
    #[serde(deserialize_with = "present", skip_serializing_if = "is_default")]
    #[schema(value_type = Option<String>)]
    pub expires: Option<Option<String>>,
    /// The addresses and networks that may use it.
    #[serde(deserialize_with = "present", skip_serializing_if = "is_default")]
    #[schema(value_type = Option<Vec<String>>)]
    pub allow_ip: Option<Option<Vec<String>>>,
    /// The reason for the audit log. It may be sent in `X-Tollgate-Reason` instead.
    #[serde(skip_serializing_if = "is_default")]
    pub reason: Option<String>,
}

/// A rotation of a key's secret.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(default, deny_unknown_fields)]
pub struct RotateKey {
    /// How long the previous secrets keep working. The default is one day.
    #[serde(skip_serializing_if = "is_default")]
    pub overlap_ms: Option<u64>,
    /// The reason for the audit log. It may be sent in `X-Tollgate-Reason` instead.
    #[serde(skip_serializing_if = "is_default")]
    pub reason: Option<String>,
}

/// A key with a new secret.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct RotatedKey {
    /// The catalog's revision.
    pub revision: String,
    /// The key's public id.
    pub key: String,
    /// The whole key. It is shown only in this response, and is null if the request is a repeat.
    pub credential: Option<String>,
    /// How long the previous secrets keep working.
    pub overlap_ms: u64,
}

/// The result of revoking, suspending or resuming a key.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct KeyChanged {
    /// The catalog's revision.
    pub revision: String,
    /// The key's public id.
    pub key: String,
    /// 1 if the key changed, and 0 if it was in that state already.
    pub changed: u32,
}

/// The keys of another system to import.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct ImportKeys {
    /// At most 1,000 keys.
    #[schema(value_type = Vec<ImportedKey>)]
    pub keys: Vec<ImportedKeyEntry>,
    /// The reason for the audit log. It may be sent in `X-Tollgate-Reason` instead.
    #[serde(default, skip_serializing_if = "is_default")]
    pub reason: Option<String>,
}

/// A key of another system.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct ImportedKey {
    /// The license.
    pub license: String,
    /// The SHA-256 of the whole key, in hexadecimal.
    pub sha256: String,
    /// Its name for people.
    #[serde(default, skip_serializing_if = "is_default")]
    pub name: Option<String>,
    /// The scopes of its plan that it has.
    #[serde(default, skip_serializing_if = "is_default")]
    pub scopes: Option<Vec<String>>,
    /// When it stops working, as a date or a time.
    #[serde(default, skip_serializing_if = "is_default")]
    pub expires: Option<String>,
}

/// The result of an import.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct KeysImported {
    /// True after a dry run.
    pub dry_run: bool,
    /// The catalog's revision.
    pub revision: String,
    /// The number of new keys.
    pub imported: usize,
    /// The number of keys that were imported before.
    pub unchanged: usize,
    /// How many of those are stored with other details than the request states.
    pub differing: usize,
}

/// The hash of an imported key to look for.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct FindKey {
    /// The SHA-256 of the whole key, in hexadecimal.
    pub sha256: String,
}

/// An imported key that was found.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct FoundKey {
    /// Its public id.
    pub key: String,
}

/// A client of an identity provider.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct OauthClient {
    /// The id of the provider.
    pub provider: String,
    /// Its id at the provider.
    pub id: String,
    /// The license that its requests are counted under.
    pub license: String,
    /// The public id of its key, by which it is restricted, suspended or revoked.
    pub key: String,
}

/// A public key that verifies signed requests.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct SigningKey {
    /// The `keyid` of its signatures.
    pub id: String,
    /// The license that its requests are counted under.
    pub license: String,
    /// The algorithm of its signatures.
    pub algorithm: String,
    /// The public key, in PEM.
    pub public_key: String,
    /// The public id of its key, by which it is restricted, suspended or revoked.
    pub key: String,
}

/// The caller of requests without a credential.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Anonymous {
    /// The license that its requests are counted under.
    pub license: String,
    /// The public id of its key, by which it is restricted or suspended.
    pub key: String,
}

page! {
    /// A page of keys.
    KeyPage { keys: Key }
}
page! {
    /// A page of OAuth clients.
    OauthClientPage { oauth_clients: OauthClient }
}
page! {
    /// A page of signing keys.
    SigningKeyPage { signing_keys: SigningKey }
}
