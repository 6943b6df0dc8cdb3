//! `tollgate explain`: asks an edge how it would decide a request, and prints each step.

use super::dev::discovery::Running;
use crate::admin::client::AdminClient;
use crate::admin::responses::encode;
use crate::cli::args::Explain;
use crate::cli::host::HostPort;
use crate::cli::output::{Exit, Failure, OutputFormat, number, show, table, warn};
use crate::cli::terminal::one_line;
use http_body_util::{BodyExt, Full, Limited};
use hyper::body::Bytes;
use hyper::{Request, StatusCode};
use hyper_util::client::legacy::Client;
use hyper_util::rt::TokioExecutor;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::error::Error;
use std::fs::File;
use std::io::{self, Read};
use std::path::Path;
use std::time::Duration;
use tollgate_api::support::{Explanation, Refusal, Refusals};

/// The most bytes that are read from the file with the credential. No access token is longer.
const CREDENTIAL_BYTES_MAX: u64 = 16 * 1024;
/// The largest answer that is read.
const ANSWER_BYTES_MAX: usize = 1024 * 1024;
/// How long the edge may take to answer. It is above the longest `cold_deadline`.
const DEADLINE: Duration = Duration::from_secs(70);

/// Runs the command.
///
/// # Errors
/// Returns [`Failure`] if the file or an option is wrong, or no edge answers. A refusal is no error.
pub async fn run(format: OutputFormat, args: &Explain) -> Result<(), Failure> {
    let mut check = json!({
        "method": args.method,
        "path": args.path,
        "client_ip": args.client_ip,
        "user": args.user,
        "attributes": args.attribute.iter().cloned().collect::<BTreeMap<_, _>>(),
        "costs": args.cost.iter().cloned().collect::<BTreeMap<_, _>>(),
        "scopes": args.scopes,
        "feature": args.feature,
    });
    if args.license.is_some() || args.key.is_some() {
        return by_id(format, args, check).await;
    }
    let credential = args.credential_file.as_deref().map(read_credential);
    check["credential"] = credential.transpose()?.unwrap_or_default().into();
    (check["peek"], check["explain"]) = (true.into(), true.into());
    let Some(edge) = args
        .edge
        .clone()
        .or_else(|| Some(Running::find()?.http.into()))
    else {
        return Err(Failure::usage(
            "no edge was specified. Pass --edge with the URL of an edge's HTTP API, or start \
             `tollgate dev` in this directory",
        ));
    };
    let answered = tokio::time::timeout(DEADLINE, post(&edge, &check)).await;
    let (status, answer) = answered
        .unwrap_or_else(|late| Err(late.into()))
        .map_err(|error| {
            let cause = std::iter::successors(Some(&*error), |error| (*error).source()).last();
            let cause = cause.unwrap_or(&*error);
            Failure::new(
                Exit::Unavailable,
                format!("the edge at {edge} did not answer: {cause}"),
            )
        })?;
    // Any other body is not printed, because another server might repeat the key in it.
    match (status, answer["type"].as_str(), answer["detail"].as_str()) {
        (StatusCode::OK, ..) if answer["explain"].is_array() => show(format, &answer, to_text),
        (_, Some("/problems/invalid-field" | "/problems/body-too-long"), Some(detail)) => Err(
            Failure::usage(format!("the edge rejected the request: {detail}")),
        ),
        (_, Some("/problems/busy"), Some(detail)) => Err(Failure::new(Exit::Unavailable, detail)),
        _ => Err(Failure::failed(format!(
            "{edge} answered with status {status} and no explanation. --edge must name an edge's \
             `http.listen` address, not its proxy or a node"
        ))),
    }
}

/// Has a node pass the question on to an edge, and adds the recent refusals.
async fn by_id(format: OutputFormat, args: &Explain, mut check: Value) -> Result<(), Failure> {
    (check["license"], check["key"]) = (json!(args.license), json!(args.key));
    let client = AdminClient::from_args(&args.admin).await?;
    let explanation: Explanation = client.try_out("/admin/v1/explain", &[], &check).await?;
    let path = format!(
        "/admin/v1/licenses/{}/refusals",
        encode(&explanation.license)
    );
    let Refusals {
        mut refusals,
        edges,
        edges_answered,
    } = client.get(&path).await?;
    if edges_answered < edges {
        warn(format!(
            "only {edges_answered} of {edges} edges have listed their refusals"
        ));
    }
    refusals.retain(|it| args.key.as_ref().is_none_or(|key| it.key == *key));
    let mut answer = json!(explanation);
    answer["refusals"] = json!(refusals);
    show(format, &answer, |answer| {
        format!("{}\n\n{}", to_text(answer), refusal_table(&refusals))
    })
}

fn refusal_table(refusals: &[Refusal]) -> String {
    if refusals.is_empty() {
        return "The edges remember no refusal.".to_owned();
    }
    let rows = refusals.iter().cloned().map(|it| {
        let [route, limit, address] =
            [it.route, it.limit, it.address].map(|it| it.unwrap_or_else(|| "-".to_owned()));
        vec![
            it.time,
            number(it.count),
            it.key,
            route,
            it.reason,
            limit,
            address,
        ]
    });
    let columns = [
        "time", "count", "key", "route", "reason", "limit", "address",
    ];
    format!("Recent refusals:\n{}", table(&columns, rows))
}

fn read_credential(file: &Path) -> Result<String, Failure> {
    let wrong = |problem: &dyn std::fmt::Display| {
        // The name is not repeated if it is a key or a JWT that was passed by mistake.
        let name = file.to_string_lossy();
        Failure::usage(
            match ["tg_live_", "tg_test_", "eyJ"]
                .iter()
                .any(|start| name.contains(start))
            {
                true => format!(
                    "--credential-file must name a file, not give the key itself: {problem}"
                ),
                false => format!("--credential-file {name}: {problem}"),
            },
        )
    };
    let source: Box<dyn Read> = match file == Path::new("-") {
        true => Box::new(io::stdin()),
        false => Box::new(File::open(file).map_err(|error| wrong(&error))?),
    };
    let text = io::read_to_string(source.take(CREDENTIAL_BYTES_MAX + 1));
    let text = text.map_err(|error| wrong(&error))?;
    let credential = text.trim_start_matches('\u{feff}').trim();
    if credential.lines().count() != 1 || text.len() as u64 > CREDENTIAL_BYTES_MAX {
        return Err(wrong(
            &"the file must hold one key or access token, and nothing else",
        ));
    }
    Ok(credential.to_owned())
}

/// Sends a check, and returns the status and the body. A body that is not JSON becomes null.
async fn post(edge: &HostPort, check: &Value) -> Result<(StatusCode, Value), Box<dyn Error>> {
    let request = Request::post(format!("http://{edge}/v1/check"))
        .header("content-type", "application/json")
        .body(Full::new(Bytes::from(check.to_string())))?;
    let client = Client::builder(TokioExecutor::new()).build_http();
    let (head, body) = client.request(request).await?.into_parts();
    let body = Limited::new(body, ANSWER_BYTES_MAX).collect().await;
    let body = body.map_err(|error| error as Box<dyn Error>)?.to_bytes();
    Ok((
        head.status,
        serde_json::from_slice(&body).unwrap_or_default(),
    ))
}

fn to_text(answer: &Value) -> String {
    let steps = answer["explain"].as_array().into_iter().flatten();
    let steps = (1..).zip(steps.filter_map(Value::as_str));
    let mut lines: Vec<_> = steps
        .map(|(number, step)| format!("{number:>2}. {}", one_line(step)))
        .collect();
    let detail = answer["detail"].as_str().map(one_line);
    lines.extend(detail.map(|detail| format!("\nThe client is told: {detail}")));
    lines.join("\n")
}
