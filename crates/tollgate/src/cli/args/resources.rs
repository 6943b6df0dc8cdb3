//! Options of `customer`, `license`, `plan` and `signup`.

use super::{ChangeArgs, ConnectionArgs};
use clap::{Args, Subcommand};
use serde::Deserialize;
use serde::de::DeserializeOwned;
use std::collections::BTreeMap;
use tollgate_api::catalog::{Feature, LimitEntry, OverrideEntry};

/// The resource that a command creates or updates.
#[derive(Debug, Args)]
pub struct ResourceChange {
    /// Its id.
    pub id: String,
    /// The reason, idempotency key and base revision.
    #[command(flatten)]
    pub change: ChangeArgs,
    /// The connection to the admin API.
    #[command(flatten)]
    pub admin: ConnectionArgs,
}

/// The resource that a command shows.
#[derive(Debug, Args)]
pub struct ResourceId {
    /// Its id.
    pub id: String,
    /// The connection to the admin API.
    #[command(flatten)]
    pub admin: ConnectionArgs,
}

/// The subcommands of `customer`.
#[derive(Debug, Subcommand)]
pub enum CustomerCommand {
    /// Create a customer. `tollgate signup` also creates a license and a key.
    Create {
        /// The customer's fields.
        #[command(flatten)]
        fields: CustomerFields,
        /// The customer.
        #[command(flatten)]
        target: ResourceChange,
    },
    /// Show a customer.
    Get(ResourceId),
    /// List or search customers.
    List {
        /// List only the customers whose id or name contains this text.
        #[arg(long)]
        search: Option<String>,
        /// The connection to the admin API.
        #[command(flatten)]
        admin: ConnectionArgs,
    },
    /// Change some fields of a customer. The others stay as they are.
    Update {
        /// The fields to change.
        #[command(flatten)]
        fields: CustomerFields,
        /// Restore the default of a field.
        #[arg(long, value_name = "FIELD", value_parser = ["name", "metadata", "time-zone", "billing-day"])]
        unset: Vec<String>,
        /// Remove one entry of the metadata.
        #[arg(long, value_name = "KEY")]
        unset_metadata: Vec<String>,
        /// The customer.
        #[command(flatten)]
        target: ResourceChange,
    },
}

/// The fields of a customer.
#[derive(Clone, Debug, Args)]
pub struct CustomerFields {
    /// The customer's name for people.
    #[arg(long)]
    pub name: Option<String>,
    /// An entry of your own data about the customer. This option can be repeated.
    #[arg(long, value_name = "KEY=VALUE", value_parser = pair)]
    pub metadata: Vec<(String, String)>,
    /// The time zone that the customer's windows follow, such as Europe/Berlin.
    #[arg(long)]
    pub time_zone: Option<String>,
    /// The day of the month on which the customer's billing periods begin.
    #[arg(long)]
    pub billing_day: Option<u8>,
}

/// The subcommands of `license`.
#[derive(Debug, Subcommand)]
pub enum LicenseCommand {
    /// Create a license, which puts a customer on a plan.
    Create {
        /// The customer.
        #[arg(long)]
        customer: String,
        /// The plan.
        #[arg(long)]
        plan: String,
        /// The license's other fields.
        #[command(flatten)]
        fields: LicenseFields,
        /// The license.
        #[command(flatten)]
        target: ResourceChange,
    },
    /// Show a license.
    #[command(visible_alias = "show")]
    Get(ResourceId),
    /// List licenses.
    List {
        /// List only the licenses of this customer.
        #[arg(long)]
        customer: Option<String>,
        /// The connection to the admin API.
        #[command(flatten)]
        admin: ConnectionArgs,
    },
    /// Change some fields of a license, such as its plan or status. The others stay as they are.
    Update {
        /// The plan to switch to.
        #[arg(long)]
        plan: Option<String>,
        /// What the switch does to open windows: keep (the default), prorate or reset.
        #[arg(long)]
        on_switch: Option<String>,
        /// End the running billing period now, and begin the next with whole quotas. This sets the
        /// billing anchor to now, unless --billing-anchor is given.
        #[arg(long)]
        new_period: bool,
        /// Change the plan or the seats later: at period-end, on a date, or at a time such as
        /// 2027-12-31T18:00:00Z. This replaces a change that is already scheduled.
        #[arg(long, value_name = "WHEN", conflicts_with_all = [
            "status", "time_zone", "billing_day", "expires", "past_due_grace", "overrides",
            "billing_anchor", "new_period",
        ])]
        at: Option<String>,
        /// Cancel the change that was scheduled with --at.
        #[arg(long, conflicts_with = "at")]
        cancel_scheduled: bool,
        /// The other fields to change.
        #[command(flatten)]
        fields: LicenseFields,
        /// Restore the default of a field.
        #[arg(long, value_name = "FIELD", value_parser = [
            "plan-version", "time-zone", "billing-day", "expires", "past-due-grace", "override", "seats",
            "billing-anchor",
        ])]
        unset: Vec<String>,
        /// The license.
        #[command(flatten)]
        target: ResourceChange,
    },
}

/// The optional fields of a license.
#[derive(Clone, Debug, Args)]
pub struct LicenseFields {
    /// A version of the plan to stay on, instead of following the newest.
    #[arg(long)]
    pub plan_version: Option<u32>,
    /// The status: active, trialing, past_due, suspended or cancelled.
    #[arg(long)]
    pub status: Option<String>,
    /// A time zone that differs from the customer's.
    #[arg(long)]
    pub time_zone: Option<String>,
    /// A billing day that differs from the customer's.
    #[arg(long)]
    pub billing_day: Option<u8>,
    /// Begin billing periods each month on the day and at the time of this moment in UTC, such as
    /// 2027-01-20T14:37:00Z.
    #[arg(long, value_name = "TIME", conflicts_with = "billing_day")]
    pub billing_anchor: Option<String>,
    /// When the license stops working: period-end, a date, or a time such as 2027-12-31T18:00:00Z.
    #[arg(long)]
    pub expires: Option<String>,
    /// How long the license keeps working after it becomes past_due, such as 7d.
    #[arg(long)]
    pub past_due_grace: Option<String>,
    /// How many distinct users the license may have, instead of the plan's number.
    #[arg(long)]
    pub seats: Option<u32>,
    /// The license's own amount for a limit, such as 'limit = "calls", quota = 5000'. This option can
    /// be repeated, and replaces all overrides.
    #[arg(long = "override", value_name = "FIELDS", value_parser = inline_table::<OverrideEntry>)]
    pub overrides: Vec<OverrideEntry>,
}

/// The subcommands of `plan`.
#[derive(Debug, Subcommand)]
pub enum PlanCommand {
    /// Create a plan.
    Create {
        /// The plan's fields.
        #[command(flatten)]
        fields: PlanFields,
        /// The plan.
        #[command(flatten)]
        target: ResourceChange,
    },
    /// Show the newest version of a plan.
    Get(ResourceId),
    /// List every version of every plan.
    List {
        /// The connection to the admin API.
        #[command(flatten)]
        admin: ConnectionArgs,
    },
    /// Make the next version of a plan, in which some fields are changed.
    Update {
        /// The fields to change.
        #[command(flatten)]
        fields: PlanFields,
        /// Restore the default of a field.
        #[arg(long, value_name = "FIELD", value_parser = ["limit", "scopes", "features", "seats", "seat-idle"])]
        unset: Vec<String>,
        /// The plan.
        #[command(flatten)]
        target: ResourceChange,
    },
}

/// The fields of a plan.
#[derive(Clone, Debug, Args)]
pub struct PlanFields {
    /// A limit with the fields of a catalog file, such as 'name = "calls", quota = 1000, window =
    /// "month"'. This option can be repeated, and replaces all limits.
    #[arg(long, value_name = "FIELDS", value_parser = inline_table::<LimitEntry>)]
    pub limit: Vec<LimitEntry>,
    /// The scopes that the plan's keys have, separated by commas.
    #[arg(long, value_delimiter = ',')]
    pub scopes: Vec<String>,
    /// All features of the plan, such as 'export = true, projects = 5'.
    #[arg(long, value_name = "FIELDS", value_parser = inline_table::<BTreeMap<String, Feature>>)]
    pub features: Option<BTreeMap<String, Feature>>,
    /// How many distinct users a license may have.
    #[arg(long)]
    pub seats: Option<u32>,
    /// The time without use after which a seat is freed, such as 30m.
    #[arg(long)]
    pub seat_idle: Option<String>,
}

/// Options of `signup`.
#[derive(Debug, Args)]
#[command(mut_arg("id", |id| id.value_name("CUSTOMER").help("The id of the new customer")))]
pub struct SignupArgs {
    /// The plan of the license.
    #[arg(long)]
    pub plan: String,
    /// The customer's fields.
    #[command(flatten)]
    pub customer: CustomerFields,
    /// The id of the license. By default it is the id of the customer.
    #[arg(long, alias = "licence")]
    pub license: Option<String>,
    /// The status of the license, such as trialing.
    #[arg(long)]
    pub status: Option<String>,
    /// When the license stops working: a date, or a time such as 2027-12-31T18:00:00Z.
    #[arg(long)]
    pub expires: Option<String>,
    /// The key's name for people.
    #[arg(long)]
    pub key_name: Option<String>,
    /// The key's environment.
    #[arg(long, default_value = "live", value_parser = ["live", "test"])]
    pub environment: String,
    /// The customer.
    #[command(flatten)]
    pub target: ResourceChange,
}

fn pair(text: &str) -> Result<(String, String), &'static str> {
    let (key, value) = text
        .split_once('=')
        .ok_or("expected KEY=VALUE, such as crm_id=42")?;
    Ok((key.to_owned(), value.to_owned()))
}

/// Reads the fields of a TOML inline table, which are given without its braces.
fn inline_table<T: DeserializeOwned>(fields: &str) -> Result<T, String> {
    #[derive(Deserialize)]
    #[serde(deny_unknown_fields)]
    struct Document<T> {
        table: T,
    }
    let document = toml::from_str::<Document<T>>(&format!("table = {{ {fields} }}"));
    document.map(|document| document.table).map_err(|error| {
        format!("{}. Write the fields as in a catalog file, with commas between them and strings in quotes", error.message())
    })
}
