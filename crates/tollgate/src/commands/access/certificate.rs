//! `tollgate certs revoke`.

use crate::admin::client::AdminClient;
use crate::cli::args::CertsCommand;
use crate::cli::input::read_at_most;
use crate::cli::output::{Failure, OutputFormat, show, warn};
use crate::commands::change::post;
use serde_json::json;
use std::fs::File;
use tollgate_api::access::{RevokeCertificate, RevokedCertificate};
use tollgate_wire::revoked::parse_serial;
use tollgate_wire::tls::PEM_BYTES_MAX;

pub(crate) async fn run(format: OutputFormat, command: &CertsCommand) -> Result<(), Failure> {
    let CertsCommand::Revoke {
        certificate,
        change,
        admin,
    } = command;
    let (certificate, reason) = (read(certificate)?, Some(change.reason.clone()));
    let client = AdminClient::from_args(admin).await?;
    let body = json!(RevokeCertificate {
        certificate,
        reason
    });
    let done = post(&client, "/admin/v1/certificates/revoke", change, &body).await?;
    let done: RevokedCertificate = serde_json::from_value(done).map_err(Failure::failed)?;
    if !done.untraced_tokens.is_empty() {
        warn(format!(
            "these tokens are too old to name their certificate, and still work: {}. Find those of \
             its holder with `tollgate token list`, and revoke them",
            done.untraced_tokens.join(", ")
        ));
    }
    if let Some(node) = done.holder.as_ref().filter(|it| it.starts_with("node ")) {
        warn(format!(
            "{node} is cut off for as long as it uses this certificate. Give it a new one before you revoke \
             that of another node, or the cluster may lose its majority"
        ));
    }
    show(format, &done, |done| {
        let holder = done
            .holder
            .as_deref()
            .unwrap_or("whoever has this serial number");
        let subject = format!("certificate {} of {holder}", done.serial);
        match done.changed {
            0 => format!("{subject} was already revoked"),
            changed => format!("revoked {subject}; tokens revoked with it: {}", changed - 1),
        }
    })
}

/// Returns a serial number, or the first certificate of a file. A private key in the same file
/// never leaves this machine.
fn read(argument: &str) -> Result<String, Failure> {
    const BEGIN: &str = "-----BEGIN CERTIFICATE-----";
    const END: &str = "-----END CERTIFICATE-----";
    let bytes = match File::open(argument).and_then(|file| read_at_most(file, PEM_BYTES_MAX)) {
        Ok(bytes) => bytes,
        // A name such as `ada` is a hexadecimal number too.
        Err(_)
            if parse_serial(argument).is_some()
                && (argument.len() >= 8 || argument.starts_with("0x")) =>
        {
            return Ok(argument.to_owned());
        }
        Err(error) => {
            return Err(Failure::usage(format!(
                "{argument} is neither a hexadecimal serial number nor a readable file: {error}"
            )));
        }
    };
    let text = String::from_utf8_lossy(&bytes);
    let section = text
        .split_once(BEGIN)
        .and_then(|(_, rest)| rest.split_once(END));
    let missing = || Failure::usage(format!("{argument} has no PEM section `CERTIFICATE`"));
    Ok(format!("{BEGIN}{}{END}\n", section.ok_or_else(missing)?.0))
}
