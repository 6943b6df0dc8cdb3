//! The one declaration of every table and field of a catalog file.
//!
//! This crate turns it into the entries of a file, whose values are untyped so that validation can
//! report every mistake. `tollgate-api` turns it into typed requests and their schemas. Its doc
//! comments become the descriptions in the OpenAPI document, so they are written for users.

/// Calls the macro `$define` for the file and for each kind of entry.
///
/// | section | contents |
/// |---|---|
/// | `requests` | The names of the API's requests that create and update the resource. |
/// | `fixed` | The strings that identify the entry, which no request can update. |
/// | `labels` | The name and the metadata. |
/// | `required` | The fields that a request cannot remove. |
/// | `optional` | All other fields. |
/// | `removable` | The flag that removes the resource. |
/// | `refused` | A field that would hold a secret. A file that has it is refused without showing it. |
///
/// A field's type in the API stands in brackets, and `as` names a schema if that type has none.
/// `or` gives a second spelling that only files accept.
#[macro_export]
macro_rules! catalog_entries {
    ($define:ident) => {
        $define! {
            /// A catalog file as JSON. The other spellings of values that files allow are accepted too.
            CatalogFile,
            tables {
                /// Meters.
                meter: [Vec<MeterEntry>],
                /// Routes, which replace all routes of the catalog.
                #[serde(rename = "route")]
                routes: [Option<Vec<RouteEntry>>],
                /// The models of an LLM API.
                model: [Vec<ModelEntry>],
                /// The namespaces of the plain rate limiter.
                namespace: [Vec<NamespaceEntry>],
                /// Plans.
                plan: [Vec<PlanEntry>],
                /// Customers.
                customer: [Vec<CustomerEntry>],
                /// Licenses.
                license or "licence": [Vec<LicenseEntry>],
                /// Keys.
                key: [Vec<KeyEntry>],
                /// Identity providers.
                identity_provider: [Vec<IdentityProviderEntry>],
                /// OAuth clients.
                oauth_client: [Vec<OauthClientEntry>],
                /// Signing keys.
                signing_key: [Vec<SigningKeyEntry>],
                /// The caller of requests without a credential.
                anonymous: [Option<AnonymousEntry>],
                /// How the API reads paths. It replaces what the catalog says about that.
                paths: [Option<PathsEntry>],
            }
        }

        $define! {
            /// Facts about the API that make fewer spellings of a path ambiguous.
            PathsEntry,
            fixed {}
            required {}
            optional {
                /// `same` if the API never serves `/orders/` as another endpoint than `/orders`.
                trailing_slash: [String],
                /// `keep` if the API keeps `%2F` and `%5C` inside their segment.
                encoded_slash: [String],
            }
        }

        $define! {
            /// A customer in a catalog file or a sign-up.
            CustomerEntry,
            requests {
                /// A customer to create.
                NewCustomer,
                /// The changes to a customer.
                CustomerPatch,
            }
            fixed {
                /// Its id, such as the id that your identity provider gave it.
                id,
            }
            labels {
                /// Its name for people: one line of at most 255 bytes.
                name,
                /// Your own data: at most 50 entries, with keys of 64 bytes and values of 500 bytes.
                metadata,
            }
            required {}
            optional {
                /// The IANA time zone that its windows follow. The default is UTC.
                time_zone: [String],
                /// The day of the month on which billing periods begin, from 1 (the default) to 31.
                billing_day: [u8],
            }
        }

        $define! {
            /// A license in a catalog file.
            LicenseEntry,
            requests {
                /// A license to create.
                NewLicense,
                /// The changes to a license.
                LicensePatch,
            }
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
                /// A time such as `2027-01-20T14:37:00Z`. Its billing periods then begin each month on that
                /// day and at that time in UTC, whatever its billing day and its time zone are.
                billing_anchor: [String],
                /// Ends the running billing period now, and begins the next with whole quotas. It sets the
                /// anchor to now, unless the request has one. Only an update of one license accepts it.
                new_period: [bool],
                /// What a change of plan does to open windows: `keep` (the default), `prorate` or `reset`.
                on_switch: [String],
                /// When it stops working: `period-end`, a date, or a time such as `2027-12-31T18:00:00Z`.
                expires: [String],
                /// How long it keeps working after it becomes `past_due`. The default is `7d`.
                past_due_grace: [String],
                /// How many distinct users it may have. By default it has the plan's number.
                seats: [u32],
                /// A later change of its plan or seats. It stays if this is left out, and `{}` cancels it.
                scheduled: [ScheduledEntry],
                /// Its own amounts for limits of the plan.
                #[serde(rename = "override")]
                overrides: [Vec<OverrideEntry>],
            }
        }

        $define! {
            /// A later change of a license. It has `at`, and a plan or seats or both.
            ScheduledEntry,
            fixed {}
            required {}
            optional {
                /// When it takes effect: `period-end`, a date or a time.
                at: [String],
                /// The new plan.
                plan: [String],
                /// A version of the new plan to stay on.
                plan_version: [u32],
                /// What the new plan does to open windows: `keep` (the default), `prorate` or `reset`.
                on_switch: [String],
                /// The license's new number of seats.
                seats: [u32],
                /// If this is true, the license returns to its plan's number of seats.
                unset_seats: [bool],
            }
        }

        $define! {
            /// A license's own amount for one limit. It has one of `quota`, `rate` and `permits`.
            OverrideEntry,
            fixed {
                /// The name of the limit.
                limit,
            }
            required {}
            optional {
                /// The units of a quota.
                quota: [u64],
                /// A rate, such as `10/s`.
                rate: [String],
                /// The burst of the rate.
                burst: [u64],
                /// The permits of a concurrency limit.
                permits: [u64],
                /// When the plan's amount applies again, as a date or a time.
                until: [String],
            }
        }

        $define! {
            /// A plan in a catalog file.
            PlanEntry,
            requests {
                /// A plan to create.
                NewPlan,
                /// The changes to a plan, which make its next version.
                PlanPatch,
            }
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

        $define! {
            /// A limit of a plan. It has one of `quota`, `rate` and `permits`.
            LimitEntry,
            fixed {
                /// Its name, which stays the same in all versions of the plan.
                name,
            }
            required {}
            optional {
                /// The meter that it counts. The default is `requests`.
                meter: [String],
                /// `customer` (the default), `license`, `key`, `user`, `ip` or `attribute:NAME`.
                per: [String],
                /// The units in each window.
                quota: [u64],
                /// The window of the quota, such as `day`, `month`, `billing_period` or `open`.
                window: [String],
                /// What happens beyond the quota: `reject` (the default), `bill`, `grace` or `throttle`.
                overage: [String],
                /// The most units that are admitted beyond the quota.
                overage_cap: [u64],
                /// With `throttle`: the rate beyond the quota.
                throttle_rate: [String],
                /// With `throttle`: the burst of that rate.
                throttle_burst: [u64],
                /// A rate, such as `10/s` or `600/min`.
                rate: [String],
                /// The units that may come at once after a pause.
                burst: [u64],
                /// The number of concurrent requests.
                permits: [u64],
                /// What edges do while no node answers: `deny` (the default), `emergency` or `allow`.
                on_unavailable: [String],
                /// The ids of the routes that it applies to. By default it applies to all.
                routes: [Vec<String>],
                /// If this is true, the limit counts what it would refuse and refuses nothing.
                shadow: [bool],
                /// What becomes of units that a crash lost: `forfeit` (the default) or `refund`.
                after_crash: [String],
            }
        }

        $define! {
            /// A meter in a catalog file.
            MeterEntry,
            requests {
                /// A meter to create.
                NewMeter,
                /// The changes to a meter.
                MeterPatch,
            }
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

        $define! {
            /// A route in a catalog file.
            RouteEntry,
            requests {
                /// A route to add to the others.
                NewRoute,
                /// The changes to a route.
                RoutePatch,
            }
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
                /// `openai`, `anthropic` or `gemini`, if requests also cost what their model's tokens do.
                llm: [String],
                /// What happens if the most that the tokens can cost does not fit: `refuse` (the default) or `shorten`.
                when_short: [String],
                /// The model of all requests, if the path chooses it and not the body.
                model: [String],
                /// Members of a request that are known to make the server add no input.
                text_fields: [Vec<String>],
            }
        }

        $define! {
            /// A model of an LLM API in a catalog file.
            ModelEntry,
            fixed {
                /// Its name in requests, or `*` for all names that no other model has.
                id,
            }
            required {}
            optional {
                /// The most input tokens.
                context: [u64],
                /// The most output tokens of an answer.
                max_output: [u64],
                /// The units per token by meter, for `input`, `output`, `cached_input`, `cache_write` and `cache_write_1h`.
                cost: [BTreeMap<String, BTreeMap<String, serde_json::Number>>] as [BTreeMap<String, BTreeMap<String, f64>>],
                /// Its other names.
                aliases: [Vec<String>],
                /// The feature that the plan must have.
                feature: [String],
                /// `max_tokens` or `max_completion_tokens`, if its server refuses a chat request with both.
                limit_field: [String],
                /// The most tokens of one image. Without it, a request with an image holds `context`.
                image_tokens: [u64],
                /// `false` if its server refuses the field `stream_options`.
                stream_options: [bool],
                /// Other prices for long inputs or service tiers.
                surcharge: [Vec<SurchargeEntry>],
            }
            removable { remove }
        }

        $define! {
            /// Other prices for the requests to a model that meet its conditions.
            SurchargeEntry,
            fixed {}
            required {}
            optional {
                /// It applies if the input has more tokens than this.
                above_input: [u64],
                /// It applies in this service tier.
                service_tier: [String],
                /// The units per token by meter, like the model's.
                cost: [BTreeMap<String, BTreeMap<String, serde_json::Number>>] as [BTreeMap<String, BTreeMap<String, f64>>],
            }
        }

        $define! {
            /// A namespace of the plain rate limiter in a catalog file.
            NamespaceEntry,
            fixed {
                /// Its name in calls, or a domain of Envoy.
                id,
            }
            required {}
            optional {
                /// What calls get during an outage: `deny` (the default) or `allow`.
                on_unavailable: [String],
                /// Whether the answers to Envoy add the `RateLimit-*` headers. The default is true.
                headers: [bool],
                /// Its rules. The first that matches applies.
                rule: [Vec<RuleEntry>],
            }
            removable { remove }
        }

        $define! {
            /// A rule of a namespace. It has either `match` or `descriptor`.
            RuleEntry,
            fixed {}
            required {}
            optional {
                /// The identifiers that it applies to, where `*` stands for any run of characters.
                r#match: [String],
                /// The entries of one of Envoy's descriptors, each as `key` or as `key=pattern`.
                descriptor: [Vec<String>],
                /// The keys of the descriptor whose values all share one count.
                shared: [Vec<String>],
                /// The units of one period. Without a limit, that of the call applies.
                limit: [u64],
                /// The period, such as `15m` or `1d`.
                period: [String],
                /// The most units at once. The default is the limit.
                burst: [u64],
                /// If this is true, everything is allowed and nothing is counted.
                unlimited: [bool],
                /// If this is true, calls beyond the limit are counted in the metrics, but allowed.
                shadow: [bool],
                /// Its name in metrics and in `replaces`.
                name: [String],
                /// The names of the rules that do not apply to a request of Envoy which matches this one.
                replaces: [Vec<String>],
                /// If this is true, a request of Envoy is refused only when all its rules of this kind refuse it.
                quota_mode: [bool],
            }
        }

        $define! {
            /// A key in a catalog file.
            KeyEntry,
            fixed {
                /// Its public id.
                id,
            }
            labels {
                /// Its name for people.
                name,
                /// Your own data about it.
                metadata,
            }
            required {
                /// The license.
                license or "licence": [String],
            }
            optional {
                /// Its environment. The default is `live`.
                environment: [Environment] as [schema::Environment],
                /// The SHA-256 of its secret in hexadecimal, if the key is new.
                secret_sha256: [String],
                /// The scopes of its plan that it has.
                scopes: [Vec<String>],
                /// When it stops working, as a date or a time.
                expires: [String],
                /// The addresses and networks that may use it.
                allow_ip: [Vec<String>],
            }
            refused { secret }
        }

        $define! {
            /// An identity provider in a catalog file.
            IdentityProviderEntry,
            requests {
                /// An identity provider to create.
                NewIdentityProvider,
                /// The changes to an identity provider.
                IdentityProviderPatch,
            }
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
                /// The claims that hold the scopes, such as `realm_access.roles`, in place of `scope`.
                scope_claims: [Vec<String>],
            }
            removable { remove }
            refused { client_secret or "secret" }
        }

        $define! {
            /// An OAuth client in a catalog file.
            OauthClientEntry,
            requests {
                /// An OAuth client to create.
                NewOauthClient,
                /// The changes to an OAuth client.
                OauthClientPatch,
            }
            fixed {
                /// The id of its identity provider.
                provider,
                /// Its id at the provider.
                id,
            }
            required {
                /// The license that its requests are counted under.
                license or "licence": [String],
            }
            optional {}
            removable { remove }
            refused { client_secret or "secret" }
        }

        $define! {
            /// A signing key in a catalog file.
            SigningKeyEntry,
            requests {
                /// A public key to create, which verifies signed requests.
                NewSigningKey,
                /// The changes to a signing key.
                SigningKeyPatch,
            }
            fixed {
                /// The `keyid` of its signatures.
                id,
            }
            required {
                /// The license that its requests are counted under.
                license or "licence": [String],
                /// `ed25519`, `ecdsa-p256-sha256` or `rsa-pss-sha512`.
                algorithm: [String],
                /// The public key, in PEM.
                public_key: [String],
            }
            optional {}
            removable { remove }
            refused { private_key or "secret" }
        }

        $define! {
            /// The caller of requests without a credential, in a catalog file.
            AnonymousEntry,
            requests {
                /// Admits requests without a credential.
                NewAnonymous,
                /// The changes to the caller of requests without a credential.
                AnonymousPatch,
            }
            fixed {}
            required {
                /// The license that requests without a credential are counted under.
                license or "licence": [String],
            }
            optional {}
            removable { remove }
        }
    };
}
