//! `tollgate token`: creates, lists and revokes admin tokens.

use super::{PAGE, time, typed};
use crate::admin::client::AdminClient;
use crate::admin::responses::{encode, pages};
use crate::cli::args::{ChangeArgs, NewTokenArgs, TokenCommand};
use crate::cli::output::{Failure, OutputFormat, show, table, warn};
use crate::commands::change::post;
use serde_json::json;
use tollgate_api::access::{self as api, CreateToken, CreatedToken, RevokedToken, TOKEN_PREFIX};

const PATH: &str = "/admin/v1/tokens";

/// Runs the command.
///
/// # Errors
/// Fails with the node's error message.
pub async fn run(format: OutputFormat, command: &TokenCommand) -> Result<(), Failure> {
    match command {
        TokenCommand::Create(args) => create(format, args).await,
        TokenCommand::List { all, admin } => {
            let client = AdminClient::from_args(admin).await?;
            let rows = pages(&client, PATH, "tokens", PAGE).await?;
            let mut tokens: Vec<api::Token> = typed(rows.into())?;
            tokens.retain(|token| *all || token.status == "active");
            tokens.sort_by_key(|token| token.created_ms);
            show(format, &tokens, |tokens| to_table(tokens))
        }
        TokenCommand::Revoke { id, change, admin } => {
            if id.starts_with(TOKEN_PREFIX) {
                return Err(Failure::usage(
                    "found a whole token (not shown), expected its id, which is the 12 characters \
                     before the last underscore",
                ));
            }
            let client = AdminClient::from_args(admin).await?;
            let path = format!("{PATH}/{}/revoke", encode(id));
            let body = json!({ "reason": change.reason });
            let done: RevokedToken = typed(post(&client, &path, change, &body).await?)?;
            show(format, &done, |done| match done.changed {
                0 => format!("the token {id} had already expired or been revoked"),
                1 => format!("the token {id} is revoked"),
                all => format!("the token {id} is revoked, and {} created with it", all - 1),
            })
        }
    }
}

async fn create(format: OutputFormat, args: &NewTokenArgs) -> Result<(), Failure> {
    let client = AdminClient::from_args(&args.reach()).await?;
    let default_reason = || format!("a token for {}", args.name);
    let change = ChangeArgs {
        reason: args.reason.clone().unwrap_or_else(default_reason),
        idempotency_key: args.idempotency_key.clone(),
        base_revision: None,
    };
    let body = json!(CreateToken {
        name: args.name.clone(),
        role: args.role.clone(),
        holder: args.holder.clone(),
        lifetime_ms: u64::try_from(args.expires.as_millis()).unwrap_or(u64::MAX),
        reason: Some(change.reason.clone()),
    });
    let created: CreatedToken = typed(post(&client, PATH, &change, &body).await?)?;
    let (id, expires) = (&created.token.id, time(created.token.expires_ms));
    // Only the token goes to standard output, so that it can be redirected to a file.
    match created.credential {
        Some(_) if format == OutputFormat::Json => {}
        Some(_) => warn(format!(
            "the token {id} expires at {expires}. Save it now, because it is shown only once"
        )),
        None => warn(format!(
            "the token {id} was created by an earlier attempt, and its secret is not stored. If \
             you do not have it, revoke the token and create another"
        )),
    }
    show(format, &created, |created| {
        created.credential.clone().unwrap_or_default()
    })
}

fn to_table(tokens: &[api::Token]) -> String {
    if tokens.is_empty() {
        return "there are no tokens to show".to_owned();
    }
    let rows = tokens.iter().map(|token| {
        vec![
            token.id.clone(),
            token.name.clone(),
            token.role.clone(),
            match &token.holder {
                Some(holder) => format!("{holder} (from {})", token.person),
                None => token.person.clone(),
            },
            token.status.clone(),
            time(token.expires_ms),
            token.last_used_ms.map_or_else(|| "never".to_owned(), time),
        ]
    });
    let head = [
        "id",
        "name",
        "role",
        "person",
        "status",
        "expires",
        "last used",
    ];
    table(&head, rows)
}
