//! Finds the key that a command is about, from its public id or from the whole key.
//!
//! A whole key is a secret. It never appears in a message or a URL, and a node gets only its hash.

use crate::admin::client::AdminClient;
use crate::admin::responses::encode;
use crate::cli::args::{ChangeArgs, ConnectionArgs};
use crate::cli::output::{Exit, Failure};
use crate::commands::change::post_as;
use serde_json::{Value, json};
use std::io::{BufRead, IsTerminal, Read};
use tollgate_core::base::hex;
use tollgate_core::model::credential::{self, KEY_ID_CHARS};
use tollgate_core::model::identity::{IMPORTED_KEY_BYTES_MAX, Lookup};
use tollgate_core::model::key_details::SHARED_SECRET_PREFIX;

/// The argument that stands for standard input.
const STDIN: &str = "-";

/// A key that was found.
pub(super) struct LocatedKey {
    /// Its public id.
    pub(super) id: String,
    client: AdminClient,
    /// The command line, with the public id in place of the argument.
    command: Vec<String>,
}

impl LocatedKey {
    /// Finds the key that `argument` names.
    pub(super) async fn find(
        admin: &ConnectionArgs,
        argument: &str,
        change: &ChangeArgs,
    ) -> Result<Self, Failure> {
        let typed = match argument {
            STDIN => read_stdin()?,
            other => other.to_owned(),
        };
        let typed = typed.trim_start_matches('\u{feff}').trim();
        if typed.is_empty() || typed.contains('\n') || typed.len() > IMPORTED_KEY_BYTES_MAX {
            return Err(Failure::usage(format!(
                "expected one key or public id, on one line of at most {IMPORTED_KEY_BYTES_MAX} bytes"
            )));
        }
        let client = AdminClient::from_args(admin).await?;
        let id = public_id(&client, typed).await?;
        if id != typed && change.reason.contains(typed) {
            return Err(Failure::usage(format!(
                "--reason contains the key, and would copy it into the audit log. Write its id {id} instead"
            )));
        }
        let hide = |word: String| if word == argument { id.clone() } else { word };
        let command = std::env::args().map(hide).collect();
        Ok(Self {
            id,
            client,
            command,
        })
    }

    /// Sends a change to `/keys/{id}/{action}`.
    pub(super) async fn post(
        &self,
        action: &str,
        change: &ChangeArgs,
        body: &Value,
    ) -> Result<Value, Failure> {
        let path = format!("/admin/v1/keys/{}/{action}", encode(&self.id));
        post_as(self.command.clone(), &self.client, &path, change, body).await
    }
}

/// Reads one line from a terminal, and everything from a pipe, so that a second key is noticed.
fn read_stdin() -> Result<String, Failure> {
    let stdin = std::io::stdin();
    let mut input = stdin.lock().take(2 * IMPORTED_KEY_BYTES_MAX as u64);
    let mut text = String::new();
    let read = match stdin.is_terminal() {
        true => input.read_line(&mut text),
        false => input.read_to_string(&mut text),
    };
    read.map_err(|error| Failure::usage(format!("cannot read standard input: {error}")))?;
    Ok(text)
}

async fn public_id(client: &AdminClient, typed: &str) -> Result<String, Failure> {
    if credential::has_own_prefix(typed) {
        let parts = credential::parse(typed);
        let parts = parts.map_err(|error| Failure::usage(format!("the key {error}")))?;
        return Ok(parts.key.to_owned());
    }
    let of_secret = typed.strip_prefix(SHARED_SECRET_PREFIX);
    if let Some(id) = of_secret.and_then(|rest| rest.get(..KEY_ID_CHARS)) {
        return Ok(id.to_owned());
    }
    // An imported key can have any form, even that of a public id.
    let (_, sha256) = Lookup::imported(typed).to_fields();
    let body = json!({ "sha256": hex::encode(&sha256) });
    match client
        .try_out::<Value>("/admin/v1/keys/find", &[], &body)
        .await
    {
        Ok(found) => Ok(found["key"].as_str().unwrap_or_default().to_owned()),
        // A node of release 0.1.0 has no such path, and gives this answer too.
        Err(failure) if failure.exit == Exit::NotFound => match typed.len() <= KEY_ID_CHARS {
            true => Ok(typed.to_owned()),
            false => Err(Failure::new(
                Exit::NotFound,
                "there is no key with this value (not shown). Pass the whole key and nothing else, \
                 or a public id from `tollgate key list`",
            )),
        },
        Err(mut failure) => {
            if failure.exit == Exit::Unavailable {
                failure.message.push_str("\nThe change was not applied.");
            }
            Err(failure)
        }
    }
}
