//! The requests that create and update resources. They have the fields of a catalog file.

use super::Feature;
use serde::{Deserialize, Deserializer, Serialize};
use std::collections::BTreeMap;
use utoipa::ToSchema;

/// Reads a field of an update that is present, so that null differs from a field that is left out.
pub(super) fn present<'de, T: Deserialize<'de>, D: Deserializer<'de>>(
    from: D,
) -> Result<Option<T>, D::Error> {
    T::deserialize(from).map(Some)
}

/// Defines the three forms of a resource: its entry in a catalog file, the request that creates it,
/// and the request that updates it. `fixed` fields cannot be updated, and `required` ones cannot be
/// removed.
macro_rules! resource {
    (
        $(#[$entry_doc:meta])* $entry:ident,
        $(#[$new_doc:meta])* $new:ident,
        $(#[$patch_doc:meta])* $patch:ident,
        fixed { $($(#[$fixed_doc:meta])* $fixed:ident,)* }
        required { $($(#[$required_doc:meta])* $required:ident: [$($required_type:tt)+],)* }
        optional { $($(#[$optional_doc:meta])* $optional:ident: [$($optional_type:tt)+],)* }
        $(labeled { $(#[$metadata_doc:meta])* $metadata:ident })?
        $(removable { $remove:ident })?
    ) => {
        $(#[$entry_doc])*
        #[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
        #[serde(deny_unknown_fields)]
        pub struct $entry {
            $($(#[$fixed_doc])* pub $fixed: String,)*
            $(
                $(#[$required_doc])*
                #[serde(default, skip_serializing_if = "Option::is_none")]
                pub $required: Option<$($required_type)+>,
            )*
            $(
                $(#[$optional_doc])*
                #[serde(default, skip_serializing_if = "Option::is_none")]
                pub $optional: Option<$($optional_type)+>,
            )*
            $(
                $(#[$metadata_doc])*
                #[serde(default, skip_serializing_if = "Option::is_none")]
                pub $metadata: Option<BTreeMap<String, String>>,
            )?
            $(
                /// If this is true, the resource is removed from the catalog.
                #[serde(default, skip_serializing_if = "Option::is_none")]
                pub $remove: Option<bool>,
            )?
        }

        $(#[$new_doc])*
        #[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
        #[serde(deny_unknown_fields)]
        pub struct $new {
            $($(#[$fixed_doc])* pub $fixed: String,)*
            $($(#[$required_doc])* pub $required: $($required_type)+,)*
            $(
                $(#[$optional_doc])*
                #[serde(default, skip_serializing_if = "Option::is_none")]
                pub $optional: Option<$($optional_type)+>,
            )*
            $(
                $(#[$metadata_doc])*
                #[serde(default, skip_serializing_if = "Option::is_none")]
                pub $metadata: Option<BTreeMap<String, String>>,
            )?
            /// The reason for the audit log. It may be sent in `X-Tollgate-Reason` instead.
            #[serde(default, skip_serializing_if = "Option::is_none")]
            pub reason: Option<String>,
        }

        $(#[$patch_doc])*
        ///
        /// A field that is left out stays as it is, and null restores its default.
        #[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
        #[serde(deny_unknown_fields)]
        pub struct $patch {
            $(
                $(#[$required_doc])*
                #[serde(default, deserialize_with = "present", skip_serializing_if = "Option::is_none")]
                #[schema(nullable = false)]
                pub $required: Option<$($required_type)+>,
            )*
            $(
                $(#[$optional_doc])*
                #[serde(default, deserialize_with = "present", skip_serializing_if = "Option::is_none")]
                #[schema(value_type = Option<$($optional_type)+>)]
                pub $optional: Option<Option<$($optional_type)+>>,
            )*
            $(
                /// The entries of the metadata to set. Null removes an entry, and the others stay.
                #[serde(default, deserialize_with = "present", skip_serializing_if = "Option::is_none")]
                #[schema(value_type = Option<BTreeMap<String, Option<String>>>)]
                pub $metadata: Option<Option<BTreeMap<String, Option<String>>>>,
            )?
            /// The reason for the audit log. It may be sent in `X-Tollgate-Reason` instead.
            #[serde(default, skip_serializing_if = "Option::is_none")]
            pub reason: Option<String>,
        }
    };
}

resource! {
    /// A customer in a catalog file or a sign-up.
    CustomerEntry,
    /// A customer to create.
    NewCustomer,
    /// The changes to a customer.
    CustomerPatch,
    fixed {
        /// Its id, such as the id that your identity provider gave it.
        id,
    }
    required {}
    optional {
        /// Its name for people: one line of at most 255 bytes.
        name: [String],
        /// The IANA time zone that its windows follow. The default is UTC.
        time_zone: [String],
        /// The day of the month on which billing periods begin, from 1 (the default) to 31.
        billing_day: [u8],
    }
    labeled {
        /// Your own data: at most 50 entries, with keys of 64 bytes and values of 500 bytes.
        metadata
    }
}

resource! {
    /// A license in a catalog file.
    LicenseEntry,
    /// A license to create.
    NewLicense,
    /// The changes to a license.
    LicensePatch,
    fixed {
        /// Its id.
        id,
        /// The customer.
        customer,
    }
    required {
        /// The plan.
        plan: [String],
    }
    optional {
        /// A version of the plan to stay on. By default the license follows the newest.
        plan_version: [u32],
        /// `active` (the default), `trialing`, `past_due`, `suspended` or `cancelled`.
        status: [String],
        /// Its own time zone. By default it has the customer's.
        time_zone: [String],
        /// Its own billing day. By default it has the customer's.
        billing_day: [u8],
        /// What a change of plan does to open windows: `keep` (the default), `prorate` or `reset`.
        on_switch: [String],
        /// When it stops working, as a date or a time such as `2027-12-31T18:00:00Z`.
        expires: [String],
        /// How long it keeps working after it becomes `past_due`. The default is `7d`.
        past_due_grace: [String],
        /// Its own amounts for limits of the plan.
        #[serde(rename = "override")]
        overrides: [Vec<OverrideEntry>],
    }
}

/// A license's own amount for one limit. It has one of `quota`, `rate` and `permits`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct OverrideEntry {
    /// The name of the limit.
    pub limit: String,
    /// The units of a quota.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub quota: Option<u64>,
    /// A rate, such as `10/s`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub rate: Option<String>,
    /// The burst of the rate.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub burst: Option<u64>,
    /// The permits of a concurrency limit.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub permits: Option<u64>,
    /// When the plan's amount applies again, as a date or a time.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub until: Option<String>,
}

resource! {
    /// A plan in a catalog file.
    PlanEntry,
    /// A plan to create.
    NewPlan,
    /// The changes to a plan, which make its next version.
    PlanPatch,
    fixed {
        /// Its id.
        id,
    }
    required {}
    optional {
        /// The scopes that its keys have.
        scopes: [Vec<String>],
        /// Its features, by name.
        features: [BTreeMap<String, Feature>],
        /// How many distinct users a license may have.
        seats: [u32],
        /// The time without use after which a seat is freed, such as `30m`.
        seat_idle: [String],
        /// All its limits. A plan without any is unlimited.
        limit: [Vec<LimitEntry>],
    }
}

/// A limit of a plan. It has one of `quota`, `rate` and `permits`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct LimitEntry {
    /// Its name, which stays the same in all versions of the plan.
    pub name: String,
    /// The meter that it counts. The default is `requests`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub meter: Option<String>,
    /// `customer` (the default), `license`, `key`, `user`, `ip` or `attribute:NAME`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub per: Option<String>,
    /// The units in each window.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub quota: Option<u64>,
    /// The window of the quota, such as `day`, `month`, `billing_period` or `open`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub window: Option<String>,
    /// What happens beyond the quota: `reject` (the default), `bill`, `grace` or `throttle`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub overage: Option<String>,
    /// The most units that are admitted beyond the quota.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub overage_cap: Option<u64>,
    /// With `throttle`: the rate beyond the quota.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub throttle_rate: Option<String>,
    /// With `throttle`: the burst of that rate.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub throttle_burst: Option<u64>,
    /// A rate, such as `10/s` or `600/min`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub rate: Option<String>,
    /// The units that may come at once after a pause.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub burst: Option<u64>,
    /// The number of concurrent requests.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub permits: Option<u64>,
    /// What edges do while no node answers: `deny` (the default), `emergency` or `allow`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub on_unavailable: Option<String>,
    /// The ids of the routes that it applies to. By default it applies to all.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub routes: Option<Vec<String>>,
    /// If this is true, the limit counts what it would refuse and refuses nothing.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub shadow: Option<bool>,
    /// What becomes of units that a crash lost: `forfeit` (the default) or `refund`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub after_crash: Option<String>,
}

resource! {
    /// A meter in a catalog file.
    MeterEntry,
    /// A meter to create.
    NewMeter,
    /// The changes to a meter.
    MeterPatch,
    fixed {
        /// Its id.
        id,
    }
    required {}
    optional {
        /// What one unit is called.
        unit: [String],
    }
}

resource! {
    /// A route in a catalog file.
    RouteEntry,
    /// A route to add to the others.
    NewRoute,
    /// The changes to a route.
    RoutePatch,
    fixed {
        /// Its id.
        id,
    }
    required {
        /// The methods and the path, such as `GET /v1/orders/{id}`.
        #[serde(rename = "match")]
        pattern: [String],
    }
    optional {
        /// If this is true, requests need no credential and nothing is counted.
        public: [bool],
        /// The scopes that a caller needs.
        scopes: [Vec<String>],
        /// The feature that the plan must have.
        feature: [String],
        /// What a request costs, by meter. The default is one unit of `requests`.
        cost: [BTreeMap<String, u64>],
        /// The units that are held while a request runs, by meter.
        reserve: [BTreeMap<String, u64>],
        /// Where the real usage is read afterwards, by meter.
        measure: [BTreeMap<String, String>],
        /// `always` (the default) or `success`.
        charge_on: [String],
    }
}

resource! {
    /// An identity provider in a catalog file.
    IdentityProviderEntry,
    /// An identity provider to create.
    NewIdentityProvider,
    /// The changes to an identity provider.
    IdentityProviderPatch,
    fixed {
        /// Its id.
        id,
    }
    required {
        /// The `iss` claim of its tokens.
        issuer: [String],
        /// The accepted values of `aud`. An empty list says that its tokens have none.
        audience: [Vec<String>],
    }
    optional {
        /// Where its signing keys are. By default they are found by discovery.
        jwks_url: [String],
        /// The claim that holds the client's id. The default is `client_id`.
        client_claim: [String],
        /// Where opaque tokens are introspected.
        introspection_url: [String],
        /// The algorithms that its tokens may be signed with. The default is all supported ones.
        algorithms: [Vec<String>],
    }
    removable { remove }
}

resource! {
    /// An OAuth client in a catalog file.
    OauthClientEntry,
    /// An OAuth client to create.
    NewOauthClient,
    /// The changes to an OAuth client.
    OauthClientPatch,
    fixed {
        /// The id of its identity provider.
        provider,
        /// Its id at the provider.
        id,
    }
    required {
        /// The license that its requests are counted under.
        license: [String],
    }
    optional {}
    removable { remove }
}

resource! {
    /// A signing key in a catalog file.
    SigningKeyEntry,
    /// A public key to create, which verifies signed requests.
    NewSigningKey,
    /// The changes to a signing key.
    SigningKeyPatch,
    fixed {
        /// The `keyid` of its signatures.
        id,
    }
    required {
        /// The license that its requests are counted under.
        license: [String],
        /// `ed25519`, `ecdsa-p256-sha256` or `rsa-pss-sha512`.
        algorithm: [String],
        /// The public key, in PEM.
        public_key: [String],
    }
    optional {}
    removable { remove }
}

resource! {
    /// The caller of requests without a credential, in a catalog file.
    AnonymousEntry,
    /// Admits requests without a credential.
    NewAnonymous,
    /// The changes to the caller of requests without a credential.
    AnonymousPatch,
    fixed {}
    required {
        /// The license that requests without a credential are counted under.
        license: [String],
    }
    optional {}
    removable { remove }
}
