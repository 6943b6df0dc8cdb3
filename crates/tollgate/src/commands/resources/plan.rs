//! `tollgate plan`: creates, shows, lists and updates plans.

use super::{ResourceView, create, get, given, list, or_dash, update};
use crate::cli::args;
use crate::cli::output::{Failure, OutputFormat};
use crate::cli::terminal::to_toml;
use std::collections::BTreeMap;
use tollgate_api::catalog::{NewPlan, Plan, PlanPatch};

/// Runs the command.
///
/// # Errors
/// Fails with the node's error message.
pub async fn run(format: OutputFormat, command: &args::PlanCommand) -> Result<(), Failure> {
    match command {
        args::PlanCommand::Create { fields, target } => {
            let fields = fields.clone();
            let request = NewPlan {
                id: target.id.clone(),
                scopes: given(fields.scopes),
                features: fields.features,
                seats: fields.seats,
                seat_idle: fields.seat_idle,
                limit: given(fields.limit),
                reason: Some(target.change.reason.clone()),
            };
            create::<Plan>(format, target, &request).await
        }
        args::PlanCommand::Get(target) => get::<Plan>(format, target).await,
        args::PlanCommand::List { admin } => list::<Plan>(format, admin, &[]).await,
        args::PlanCommand::Update {
            fields,
            unset,
            target,
        } => {
            let fields = fields.clone();
            let patch = PlanPatch {
                scopes: given(fields.scopes).map(Some),
                features: fields.features.map(Some),
                seats: fields.seats.map(Some),
                seat_idle: fields.seat_idle.map(Some),
                limit: given(fields.limit).map(Some),
                reason: Some(target.change.reason.clone()),
            };
            update::<Plan>(format, target, &patch, unset).await
        }
    }
}

impl ResourceView for Plan {
    const COLLECTION: &str = "plans";
    const COLUMNS: &[&str] = &["plan", "version", "limits", "seats"];

    fn row(&self) -> Vec<String> {
        let limits: Vec<&str> = self
            .limits
            .iter()
            .map(|limit| limit.name.as_str())
            .collect();
        vec![
            self.id.clone(),
            self.version.to_string(),
            or_dash((!limits.is_empty()).then(|| limits.join(", "))),
            or_dash(self.terms.seats.as_ref().map(|seats| seats.count)),
        ]
    }

    /// The plan as a catalog file states it.
    fn details(&self) -> Vec<String> {
        let files = self
            .definition
            .iter()
            .map(|plan| BTreeMap::from([("plan", [plan])]));
        let texts = files.filter_map(|file| to_toml(&file).ok());
        texts.map(|text| format!("\n{}", text.trim_end())).collect()
    }
}
