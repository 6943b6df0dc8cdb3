//! `tollgate signup`: creates a customer, a license and a key in one change.

use super::{given, typed};
use crate::admin::client::AdminClient;
use crate::cli::args;
use crate::cli::output::{Failure, OutputFormat, show};
use crate::commands::change::post;
use crate::commands::key::secret_arrived;
use serde_json::json;
use tollgate_api::catalog::{CustomerEntry, SignedUp, Signup, SignupKey, SignupLicense};

/// Runs the command.
///
/// # Errors
/// Fails with the node's error message, or if the response with the secret was lost.
pub async fn run(format: OutputFormat, args: &args::SignupArgs) -> Result<(), Failure> {
    let (customer, change) = (args.customer.clone(), &args.target.change);
    let request = Signup {
        customer: CustomerEntry {
            id: args.target.id.clone(),
            name: customer.name,
            time_zone: customer.time_zone,
            billing_day: customer.billing_day,
            metadata: given(customer.metadata),
        },
        license: SignupLicense {
            id: args.license.clone(),
            plan: args.plan.clone(),
            status: args.status.clone(),
            expires: args.expires.clone(),
            ..SignupLicense::default()
        },
        key: SignupKey {
            environment: serde_json::from_value(json!(args.environment)).map_err(Failure::usage)?,
            name: args.key_name.clone(),
            ..SignupKey::default()
        },
        reason: Some(change.reason.clone()),
    };
    let client = AdminClient::from_args(&args.target.admin).await?;
    let done: SignedUp = typed(post(&client, "/admin/v1/signups", change, &json!(request)).await?)?;
    show(format, &done, describe)?;
    secret_arrived(&json!(done.credential), change)
}

fn describe(done: &SignedUp) -> String {
    let (customer, license, key) = (&done.customer.id, &done.license, &done.key.id);
    let secret = match &done.credential {
        Some(credential) => format!("credential, shown only now:\n  {credential}"),
        None => format!(
            "This sign-up was already made with this idempotency key. Its secret was shown then and \
             is not stored.\nIf you did not receive it, give the key a new one:\n  \
             tollgate key rotate {key} --overlap 0 --reason 'its secret was lost'"
        ),
    };
    format!(
        "customer {customer}\nlicense {} on the plan {}\nkey {key}\n{secret}",
        license.id, license.plan
    )
}
