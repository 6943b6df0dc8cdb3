//! `tollgate customer`: creates, shows, lists and updates customers.

use super::{ResourceView, create, get, given, list, or_dash, update};
use crate::cli::args;
use crate::cli::output::{Failure, OutputFormat};
use crate::cli::terminal::one_line;
use tollgate_api::catalog::{Customer, CustomerPatch, NewCustomer};

/// Runs the command.
///
/// # Errors
/// Fails with the node's error message.
pub async fn run(format: OutputFormat, command: &args::CustomerCommand) -> Result<(), Failure> {
    match command {
        args::CustomerCommand::Create { fields, target } => {
            let fields = fields.clone();
            let request = NewCustomer {
                id: target.id.clone(),
                name: fields.name,
                time_zone: fields.time_zone,
                billing_day: fields.billing_day,
                metadata: given(fields.metadata),
                reason: Some(target.change.reason.clone()),
            };
            create::<Customer>(format, target, &request).await
        }
        args::CustomerCommand::Get(target) => get::<Customer>(format, target).await,
        args::CustomerCommand::List { search, admin } => {
            list::<Customer>(format, admin, &[("q", search.as_deref())]).await
        }
        args::CustomerCommand::Update {
            fields,
            unset,
            unset_metadata,
            target,
        } => {
            let fields = fields.clone();
            let removed = unset_metadata.iter().map(|key| (key.clone(), None));
            let set = fields
                .metadata
                .into_iter()
                .map(|(key, value)| (key, Some(value)));
            let patch = CustomerPatch {
                name: fields.name.map(Some),
                time_zone: fields.time_zone.map(Some),
                billing_day: fields.billing_day.map(Some),
                metadata: given(removed.chain(set).collect()).map(Some),
                reason: Some(target.change.reason.clone()),
            };
            update::<Customer>(format, target, &patch, unset).await
        }
    }
}

impl ResourceView for Customer {
    const COLLECTION: &str = "customers";
    const COLUMNS: &[&str] = &["customer", "name", "time zone", "billing day"];

    fn row(&self) -> Vec<String> {
        let zone = self.calendar.time_zone.as_ref();
        vec![
            self.id.clone(),
            or_dash(self.name.as_ref()),
            zone.map_or("UTC", |zone| &zone.name).to_owned(),
            self.calendar.billing_day.unwrap_or(1).to_string(),
        ]
    }

    fn details(&self) -> Vec<String> {
        let entries = self.metadata.iter();
        entries
            .map(|(key, value)| format!("metadata {key}: {}", one_line(value)))
            .collect()
    }
}
