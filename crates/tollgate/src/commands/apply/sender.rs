//! Sends the requests of a large apply, and moves to another node when one fails.

use super::records::FileRecords;
use crate::admin::client::{AdminClient, Headers};
use crate::cli::output::{Exit, Failure};
use hyper::body::Bytes;
use std::time::{Duration, Instant};
use tollgate_api::catalog::StepApplied;

/// How long one request is repeated. This outlasts an election and the restart of a node.
const RETRY_FOR: Duration = Duration::from_secs(60);

/// The delay before a request is repeated.
const RETRY_PAUSE: Duration = Duration::from_millis(200);

/// Some entries of a file.
#[derive(Clone, Copy, Default)]
pub(super) struct Selection<'a> {
    /// True if the meters, routes, plans and identity providers are included.
    pub(super) definitions: bool,
    pub(super) records: &'a [usize],
}

/// Encodes the body of a step.
pub(super) fn body(
    records: &FileRecords,
    file: Selection<'_>,
    earlier: Selection<'_>,
    reason: &str,
) -> Result<Bytes, Failure> {
    let encode = || {
        let mut body = b"{\"reason\":".to_vec();
        serde_json::to_writer(&mut body, reason)?;
        body.extend_from_slice(b",\"file\":");
        records.write_file(file.definitions, file.records, &mut body)?;
        body.extend_from_slice(b",\"earlier\":");
        records.write_file(earlier.definitions, earlier.records, &mut body)?;
        body.push(b'}');
        serde_json::Result::Ok(body.into())
    };
    encode().map_err(Failure::failed)
}

/// A client that stays with one node for as long as that answers.
pub(super) struct StepSender {
    cluster: AdminClient,
    node: usize,
}

impl StepSender {
    /// Fails at once if no node answers.
    pub(super) async fn connect(cluster: AdminClient) -> Result<Self, Failure> {
        let first = cluster.first_that_answers().await?;
        let mut addrs = cluster.addrs().iter();
        let node = addrs.position(|addr| first.addrs().contains(addr));
        Ok(Self {
            node: node.unwrap_or(0),
            cluster,
        })
    }

    /// Sends a step or its dry run. Both can be repeated safely, because a step states what its
    /// records should be.
    pub(super) async fn send(
        &mut self,
        query: &str,
        headers: &Headers<'_>,
        body: Bytes,
    ) -> Result<StepApplied, Failure> {
        let (path, begun) = (format!("/admin/v1/apply/step{query}"), Instant::now());
        loop {
            let node = self.cluster.at(self.cluster.addrs()[self.node]);
            match node.post_encoded(&path, headers, body.clone()).await {
                Err(failure)
                    if failure.exit == Exit::Unavailable && begun.elapsed() < RETRY_FOR =>
                {
                    self.node = (self.node + 1) % self.cluster.addrs().len();
                    tokio::time::sleep(RETRY_PAUSE).await;
                }
                Err(failure) if failure.status == Some(404) => {
                    return Err(Failure::usage(format!(
                        "{}. An older node accepts at most 1 MiB: upgrade the nodes, or split the file",
                        failure.message
                    )));
                }
                answer => return answer,
            }
        }
    }
}
