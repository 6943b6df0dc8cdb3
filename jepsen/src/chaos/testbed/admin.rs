//! Reads and changes the cluster through its admin API and its command line.

use super::super::evidence::Digest;
use super::{Name, Testbed, until};
use futures::future::join_all;
use serde::Deserialize;
use serde_json::Value;
use std::process::Stdio;
use std::time::{Duration, SystemTime, UNIX_EPOCH};
use tollgate::admin_client::{AdminClient, IDEMPOTENCY_KEY};
use tollgate::harness::process::clean_command;
use tollgate::output::Failure;

/// How long a node may take to report its status before it counts as silent.
const STATUS_DEADLINE: Duration = Duration::from_secs(3);

/// The number of slots that the nodes divide among them.
const SLOTS: u64 = 1_024;

/// The part of a node's status that the runner uses.
#[derive(Debug, Clone, Deserialize)]
pub(crate) struct Status {
    pub(crate) node: u64,
    pub(crate) incarnation: u64,
    /// It is 0 for a build that has no cluster versions.
    #[serde(default)]
    pub(crate) cluster_version: u32,
    #[serde(default)]
    pub(crate) supported_cluster_version: u32,
    pub(crate) ledger_index: u64,
    term: u64,
    pub(crate) suspense_units: u64,
    pub(crate) leader: Option<u64>,
    pub(crate) voters: Vec<u64>,
    ledger_time_ms: u64,
    digest: String,
    confirmed_age_ms: Option<u64>,
    slots: std::collections::BTreeMap<u64, u64>,
}

impl Status {
    pub(super) fn slots_of(&self, name: Name) -> u64 {
        let own = self.slots.iter().find(|(id, _)| Name::Node(**id) == name);
        own.map_or(0, |(_, slots)| *slots)
    }
}

impl Testbed {
    /// A client that tries these nodes in order. It has the certificates that are current now.
    pub(crate) fn admin(&self, nodes: &[u64]) -> Result<AdminClient, Failure> {
        AdminClient::new(&self.local().admin(nodes.iter().copied()))
    }

    /// The status of each member that answers. Their digests and times are kept as evidence.
    pub(crate) async fn statuses(&self) -> Vec<Status> {
        let ask = async |node| {
            let admin = self.admin(&[node]).ok()?;
            let status = admin.get::<Status>("/admin/v1/status");
            tokio::time::timeout(STATUS_DEADLINE, status)
                .await
                .ok()?
                .ok()
        };
        let members = self.members().into_iter();
        let statuses = join_all(members.filter(|id| self.runs(Name::Node(*id))).map(ask)).await;
        let statuses: Vec<Status> = statuses.into_iter().flatten().collect();
        let now = SystemTime::now()
            .duration_since(UNIX_EPOCH)
            .unwrap_or_default();
        let now_ms = u64::try_from(now.as_millis()).unwrap_or(u64::MAX);
        let now_ms = now_ms.saturating_add_signed(self.clock_ahead_s * 1_000);
        let mut evidence = self.evidence.borrow_mut();
        for status in &statuses {
            let ahead_ms = status.ledger_time_ms.saturating_sub(now_ms);
            evidence.time_ahead_ms = evidence.time_ahead_ms.max(ahead_ms);
            evidence.terms.entry(status.term).or_insert(self.now_us());
            evidence.digests.insert(Digest {
                position: (status.incarnation, status.ledger_index),
                node: status.node,
                digest: status.digest.clone(),
            });
        }
        statuses
    }

    /// The status of the node that claims to lead in the highest term, if any does.
    pub(super) async fn leader_status(&self) -> Option<Status> {
        let statuses = self.statuses().await.into_iter();
        let leaders = statuses.filter(|status| status.leader == Some(status.node));
        leaders.max_by_key(|status| status.term)
    }

    pub(crate) async fn leader(&self) -> Option<u64> {
        self.leader_status().await.map(|status| status.node)
    }

    /// Waits until a node follows the leader, and has applied all that the leader has now.
    pub(crate) async fn await_catch_up(&self, id: u64) -> Result<(), Failure> {
        until(&format!("node-{id} has caught up"), async || {
            let leader = self.leader_status().await.ok_or("there is no leader")?;
            let own = self.statuses().await.into_iter().find(|it| it.node == id);
            let own = own.filter(|own| own.leader == Some(leader.node));
            let own = own.filter(|own| own.ledger_index >= leader.ledger_index);
            own.map(drop).ok_or_else(|| "it has not".to_owned())
        })
        .await
    }

    /// Waits until a node that has started has its part of the slots, as a careful operator does
    /// before the next step. A campaign does not wait, because other faults move slots meanwhile.
    pub(crate) async fn await_balance(&self, name: Name) -> Result<(), Failure> {
        let (Name::Node(id), true) = (name, self.is_scenario) else {
            return Ok(());
        };
        until(&format!("{name} has its part of the slots"), async || {
            let leader = self.leader_status().await.ok_or("there is no leader")?;
            match leader.slots_of(name) {
                slots if slots >= SLOTS / self.members().len() as u64 => Ok(()),
                slots => Err(format!("it has {slots}")),
            }
        })
        .await?;
        self.await_catch_up(id).await
    }

    /// Returns the members' statuses if they all vote, are in contact with a majority and have
    /// slots. Otherwise it says what is missing.
    pub(crate) async fn healthy(&self) -> Result<Vec<Status>, String> {
        let (members, statuses) = (self.members(), self.statuses().await);
        for id in &members {
            let name = Name::Node(*id);
            let status = statuses.iter().find(|status| status.node == *id);
            let status = status.ok_or_else(|| format!("{name} does not answer"))?;
            if status.leader.is_none() || status.confirmed_age_ms.is_none() {
                return Err(format!("{name} is not in contact with a leader"));
            }
            if status.voters != members {
                return Err(format!(
                    "{name} has the voters {:?}, expected {members:?}",
                    status.voters
                ));
            }
            let owned = members.iter().filter_map(|id| status.slots.get(id));
            if owned.sum::<u64>() != SLOTS || !status.slots.contains_key(id) {
                return Err(format!(
                    "{name} sees the slots divided as {:?}",
                    status.slots
                ));
            }
        }
        Ok(statuses)
    }

    /// Repeats a change at the leader until it succeeds. `key` is its idempotency key.
    pub(crate) async fn ask_leader(
        &self,
        key: &str,
        path: &str,
        body: &Value,
    ) -> Result<Value, Failure> {
        until(&format!("POST {path} succeeds"), async || {
            let leader = self.leader().await.ok_or("there is no leader")?;
            let admin = self.admin(&[leader]).map_err(|failure| failure.message)?;
            let answer = admin.post(path, &[(IDEMPOTENCY_KEY, key)], body).await;
            answer.map_err(|failure| failure.message)
        })
        .await
    }

    /// Runs a `tollgate` command in the run's directory, with access to all members. Returns
    /// its output, and fails with its output and its exit code.
    pub(crate) async fn command(&self, args: &[&str]) -> Result<String, (Option<i32>, String)> {
        let command = clean_command(&self.local().program, &self.dir);
        let mut command = tokio::process::Command::from(command);
        command
            .args(args)
            .env("TOLLGATE_ADDR", self.local().addr(self.members()))
            .env("TOLLGATE_TLS_DIR", "tls")
            .stdin(Stdio::null())
            .kill_on_drop(true);
        let output = tokio::time::timeout(super::DEADLINE, command.output()).await;
        let output = output.map_err(|e| (None, e.to_string()))?;
        let output = output.map_err(|e| (None, e.to_string()))?;
        let text = String::from_utf8_lossy(&[output.stdout, output.stderr].concat())
            .trim()
            .to_owned();
        if output.status.success() {
            Ok(text)
        } else {
            Err((output.status.code(), text))
        }
    }
}
