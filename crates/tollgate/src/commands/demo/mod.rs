//! `tollgate demo`: runs a whole cluster on one machine under faults, and verifies the result.
//!
//! The demo starts three nodes and two edges as processes on loopback, and one node has a wrong
//! clock throughout. It replays the bundled access log through both edges, with each client as a
//! customer. It adds one customer under sustained load (`hot`) and one that exceeds its rate limit
//! (`hasty`). Meanwhile it kills the Raft leader and later an issuer with `kill -9`, raises a quota
//! and revokes a key. The seed determines when the nodes are killed.
//!
//! It sends the load and records the answers with the parts of `tollgate chaos`. The verdict
//! compares those answers with the durable ledger, and does not rely on any state in between.
//! `story` defines the scenario, and `verdict` defines what must hold.

mod cluster;
mod story;
mod verdict;

use crate::admin::responses::{self, Accounts};
use crate::chaos::load::{Edge, Load, Pace};
use crate::chaos::observed::{KeyIndex, millis};
use crate::cli::args::Demo;
use crate::cli::output::{Failure, OutputFormat, TaskProgress, say, show};
use crate::harness::load;
use crate::harness::local_cluster::{NODES, Name, folder};
use crate::harness::process::at;
use cluster::{ASK_EVERY, Cluster, DEADLINE, WRONG_CLOCK, read_status, slots_of};
use hdrhistogram::Histogram;
use serde_json::{Value, json};
use std::collections::BTreeSet;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;
use story::{Kills, Story};
use tokio::task::JoinSet;
use tokio::time::Instant;
use verdict::{Figures, RateLimited, Takeover, Verdict};

/// The log is replayed as fast as this many connections get their answers.
const LOG_CONNECTIONS: usize = 16;

/// The connections and the checks per second of the `hot` customer. This stays below the machine's
/// capacity, because all processes share it and a leader that gets no CPU time is rightly replaced.
const HOT: (usize, u32) = (4, 5_000);

/// The same for the `hasty` customer, which asks for several times its rate limit. With only a few
/// connections, each check would just wait for its unit. With this many, some are refused.
const HASTY: (usize, u32) = (128, 1_000);

/// The longest latency that is recorded, in nanoseconds.
const LATENCY_NS_MAX: u64 = 60_000_000_000;

/// How long the edges take to forget the demand of clients that have stopped.
const FADING: Duration = Duration::from_secs(1);

/// The ledger is considered stable if it has not changed for this long, which is several times the
/// duration of a commit.
const STILL: Duration = Duration::from_millis(300);

/// How long the `hot` customer runs alone, to measure lease traffic under sustained load.
const HOT_ALONE: Duration = Duration::from_secs(2);

/// Runs the command.
///
/// # Errors
/// Fails if a process does not start or a guarantee is violated.
pub async fn run(format: OutputFormat, args: &Demo) -> Result<(), Failure> {
    let (dir, temporary) = folder(args.dir.as_deref(), "demo")?;
    say(
        format,
        format!(
            "The demo keeps its data, certificates and logs in {}",
            dir.display()
        ),
    );
    let kept = |mut failure: Failure| {
        let more = format!("\nlogs and data are kept in {}", dir.display());
        failure.message.push_str(&more);
        failure
    };
    let mut play = Play::start(format, args, &dir).await.map_err(kept)?;
    let verdict = play.act().await.map_err(kept)?;
    show(format, &verdict, Verdict::people)?;
    if !verdict.holds {
        return Err(kept(Failure::failed(
            "a guarantee was violated. See the verdict above",
        )));
    }
    if args.stay {
        play.stay().await?;
    }
    drop(play);
    if temporary && !args.stay {
        std::fs::remove_dir_all(&dir).map_err(at(&dir))?;
    }
    Ok(())
}

/// Prints a step with the time since the start.
fn tell(format: OutputFormat, started: Instant, line: impl std::fmt::Display) {
    let ms = started.elapsed().as_millis();
    say(
        format,
        format!("{:>3}.{:03} s  {line}", ms / 1000, ms % 1000),
    );
}

async fn apply(cluster: &Cluster, toml: &str, reason: &str) -> Result<(), Failure> {
    let file: tollgate_core::catalog::file::CatalogFile =
        toml::from_str(toml).map_err(Failure::failed)?;
    let body = json!({ "file": file, "reason": reason });
    cluster
        .admin
        .post::<Value>("/admin/v1/apply", &[], &body)
        .await
        .map(drop)
}

/// The state of a running demo.
struct Play {
    /// Whether the time that a change takes to reach the edges decides the verdict.
    is_timed: bool,
    format: OutputFormat,
    started: Instant,
    story: Story,
    cluster: Cluster,
    load: Arc<Load>,
    /// The tasks that keep customers under sustained load.
    sustained: JoinSet<()>,
    next_request: usize,
}

impl Play {
    async fn start(format: OutputFormat, args: &Demo, dir: &Path) -> Result<Self, Failure> {
        let (started, story) = (Instant::now(), Story::new(args.seed)?);
        let tell = |line: &str| tell(format, started, line);
        let mut cluster = Cluster::start(dir)?;
        let leader = cluster
            .await_issuers(None)
            .await?
            .leader
            .unwrap_or_default();
        tell(&format!(
            "started three nodes; node {leader} is the leader, and every slot has an issuer"
        ));
        let (node, ahead) = WRONG_CLOCK;
        tell(&format!(
            "the clock of node {node} is deliberately {ahead} s ahead"
        ));
        apply(&cluster, &story.file(), "the demo's customers").await?;
        let count = story.customers.len();
        tell(&format!(
            "created {count} customers, each with a quota and a key"
        ));
        cluster.start_edges().await?;
        tell("started two edges, each connected to every node");
        let mut edges = Vec::new();
        for address in cluster.local.edges() {
            let host = address.to_string().parse().map_err(Failure::failed)?;
            edges.push(Edge::find(&host).await?);
        }
        let load = Arc::new(Load::new(edges, &story.customers, None));
        load.observed().quotas[story.hasty].admissions = Some(Vec::new());
        load.observed().latency = Histogram::new_with_max(LATENCY_NS_MAX, 3).ok();
        Ok(Self {
            is_timed: !args.untimed,
            format,
            started,
            story,
            cluster,
            load,
            sustained: JoinSet::new(),
            next_request: 0,
        })
    }

    fn tell(&self, line: impl std::fmt::Display) {
        tell(self.format, self.started, line);
    }

    async fn act(&mut self) -> Result<Verdict, Failure> {
        let Kills {
            quarter,
            before_first,
            before_second,
            second,
        } = self.story.kills;
        let before = self.leases().await?;
        self.replay(quarter).await?;
        let cold = self.leases().await?.since(&before);
        self.tell("replayed a quarter of the log; most clients are new to the edges (cold)");
        self.sustain(self.story.hot, HOT);
        self.tell("customer `hot` is now sending sustained load to both edges");
        // Let the demand of the log's clients fade first, so that only `hot` is measured.
        tokio::time::sleep(FADING).await;
        let before = self.leases().await?;
        tokio::time::sleep(HOT_ALONE).await;
        let hot = self.leases().await?.since(&before);
        let hasty_since = Instant::now();
        self.sustain(self.story.hasty, HASTY);
        self.tell(format!(
            "customer `hasty` is now sending up to {} checks a second; its \
             limits are {} a second and {} a day",
            HASTY.1,
            story::RATE,
            story::WINDOWS[0].1
        ));
        self.replay(before_first).await?;
        let mut takeovers = vec![self.kill_leader(quarter).await?];
        let changes = self.change_live().await?;
        self.replay(before_second).await?;
        takeovers.push(self.kill_issuer(second, quarter).await?);
        self.replay(self.story.requests.len()).await?;
        let mut observed = self.load.finish().await;
        let admissions = observed.quotas[self.story.hasty].admissions.take();
        let paced = RateLimited::new(&admissions.unwrap_or_default(), hasty_since.elapsed());
        self.cluster.stop_edges()?;
        self.tell(
            "the edges shut down gracefully: they returned their units, reported usage and \
             closed their sessions",
        );
        let ledger = verdict::Ledger {
            accounts: self.final_accounts().await?,
            usage: responses::usage(&self.cluster.admin).await?,
        };
        // Read ledger time before the local clock, so that a slow response can only shrink the
        // difference.
        let ledger_time = read_status(&self.cluster.admin).await?.ledger_time_ms;
        let ledger_ahead_ms = ledger_time.saturating_sub(tollgate_node::base::clock::wall().0);
        Ok(Verdict::new(
            &self.story,
            &observed,
            &ledger,
            Figures {
                ledger_ahead_ms,
                cold,
                hot,
                paced,
                takeovers,
                changes,
            },
        ))
    }

    /// Reads the ledger's accounts once they stop changing. Issuers need a moment to return the
    /// units that the edges gave back.
    async fn final_accounts(&self) -> Result<Accounts, Failure> {
        let deadline = Instant::now() + DEADLINE;
        let mut last = Accounts::read(&self.cluster.admin, None).await?;
        loop {
            tokio::time::sleep(STILL).await;
            let now = Accounts::read(&self.cluster.admin, None).await?;
            if now == last || Instant::now() > deadline {
                return Ok(now);
            }
            last = now;
        }
    }

    /// Returns the replay of the next `count` requests of the log.
    fn next_requests(&mut self, count: usize) -> impl Future<Output = ()> + use<> {
        let from = self.next_request;
        self.next_request = (from + count).min(self.story.requests.len());
        let checks = self.story.requests[from..self.next_request].to_vec();
        let progress =
            TaskProgress::new(self.format, "requests replayed", Some(checks.len() as u64));
        let load = Arc::clone(&self.load);
        async move {
            let pace = Pace {
                per_second: None,
                waiting_max: LOG_CONNECTIONS,
                slows_down: true,
            };
            load.drive(pace, checks.into_iter().inspect(|_| progress.advance(1)))
                .await;
            progress.finish();
        }
    }

    async fn replay(&mut self, count: usize) -> Result<(), Failure> {
        self.next_requests(count).await;
        self.cluster.must_run()
    }

    /// Puts a customer under sustained load, until the load is finished.
    fn sustain(&mut self, customer: usize, (connections, per_second): (usize, u32)) {
        let pace = Pace {
            per_second: Some(per_second),
            waiting_max: connections,
            slows_down: true,
        };
        let key = KeyIndex::Customer(customer);
        let checks = std::iter::repeat((key, self.load.check_of(key, 1)));
        self.sustained
            .spawn(Arc::clone(&self.load).drive(pace, checks));
    }

    async fn kill_leader(&mut self, requests: usize) -> Result<Takeover, Failure> {
        let status = read_status(&self.cluster.admin).await?;
        let Some(leader) = status.leader else {
            return Err(Failure::failed(
                "the cluster has no leader, although every slot has an issuer",
            ));
        };
        self.kill(leader, "the Raft leader", requests).await
    }

    /// Kills the node at index `chosen` among those that issue slots. It may also be the leader.
    async fn kill_issuer(&mut self, chosen: usize, requests: usize) -> Result<Takeover, Failure> {
        let status = read_status(&self.cluster.admin).await?;
        let owners = Vec::from_iter(BTreeSet::from_iter(status.owners.iter().map(|it| it.node)));
        let Some(issuer) = owners.get(chosen % owners.len().max(1)) else {
            return Err(Failure::failed("no node issues any slot"));
        };
        let what = if status.leader == Some(*issuer) {
            "an issuer that leads"
        } else {
            "an issuer"
        };
        self.kill(*issuer, what, requests).await
    }

    /// Kills a node, replays requests meanwhile, and starts it again.
    async fn kill(
        &mut self,
        node: u64,
        what: &'static str,
        requests: usize,
    ) -> Result<Takeover, Failure> {
        let slots = slots_of(&read_status(&self.cluster.admin).await?, node);
        drop(self.cluster.running.remove(&Name::Node(node)));
        let killed = Instant::now();
        self.tell(format!(
            "killed {what} with kill -9: node {node}, which issued {slots} slots, after {} \
             requests",
            self.next_request
        ));
        let replay = self.next_requests(requests);
        let takeover = async {
            let status = self.cluster.await_issuers(Some(node)).await;
            status.map(|_| killed.elapsed())
        };
        let without_issuer = tokio::join!(takeover, replay).0?;
        self.tell(format!(
            "its slots had no issuer for {} ms, and the replay continued meanwhile",
            without_issuer.as_millis()
        ));
        self.cluster.restart(node).await?;
        self.tell(format!("node {node} has restarted and caught up"));
        Ok(Takeover {
            what,
            node,
            slots,
            without_issuer_ms: millis(without_issuer),
        })
    }

    /// Raises a quota and revokes a key under load, and returns how long both edges took to apply
    /// each change.
    async fn change_live(&mut self) -> Result<verdict::Changes, Failure> {
        let (raised, revoked) = (self.story.raised, self.story.revoked);
        apply(
            &self.cluster,
            &self.story.raise(),
            "the customer asked for more",
        )
        .await?;
        let raise = self.time_answer(raised, true).await?;
        let customer = &self.story.customers[raised];
        self.tell(format!(
            "raised the quota of {} from {} to {}; both edges admitted it again after {} ms",
            customer.id,
            story::RAISED.0,
            story::RAISED.1,
            raise.as_millis()
        ));
        let key = &self.story.customers[revoked].key.id;
        let path = format!("/admin/v1/keys/{key}/revoke");
        let body = json!({ "reason": "the demo revokes a key" });
        let _: Value = self.cluster.admin.post(&path, &[], &body).await?;
        let revoke = self.time_answer(revoked, false).await?;
        self.tell(format!(
            "revoked key {key}; both edges refused it after {} ms",
            revoke.as_millis()
        ));
        Ok(verdict::Changes {
            are_judged: self.is_timed,
            raise_ms: millis(raise),
            revoke_ms: millis(revoke),
        })
    }

    /// Sends checks to each edge until it answers as expected, and returns how long that took.
    async fn time_answer(&self, customer: usize, allowed: bool) -> Result<Duration, Failure> {
        let (began, key, mut obstacle) =
            (Instant::now(), KeyIndex::Customer(customer), String::new());
        let answered = self
            .load
            .await_answer(key, allowed, ASK_EVERY, &mut obstacle);
        match tokio::time::timeout(DEADLINE, answered).await {
            Ok(()) => Ok(began.elapsed()),
            Err(_) => Err(Failure::failed(format!(
                "after {} s, {obstacle}",
                DEADLINE.as_secs()
            ))),
        }
    }

    /// Lease round trips and checks at both edges, from their metrics.
    async fn leases(&self) -> Result<verdict::Leases, Failure> {
        let mut sum = verdict::Leases::default();
        for addr in self.cluster.local.edges() {
            let text = load::metrics(*addr).await.map_err(Failure::failed)?;
            sum.add(&text);
        }
        Ok(sum)
    }

    /// Keeps the cluster running until Ctrl-C or SIGTERM. The printed text invites the user to kill
    /// a node, so a dead node is not a failure.
    async fn stay(&mut self) -> Result<(), Failure> {
        self.cluster.start_edges().await?;
        let asked_to_end = super::terminated()?;
        say(self.format, self.what_to_try());
        asked_to_end.await;
        self.cluster.stop_edges()?;
        for node in self.cluster.running.values_mut() {
            if node.must_run().is_ok() {
                node.stop(DEADLINE)?;
            }
        }
        say(
            self.format,
            format!(
                "The demo has stopped. Its data and logs remain in {}",
                self.cluster.local.dir.display()
            ),
        );
        Ok(())
    }

    fn what_to_try(&self) -> String {
        let local = &self.cluster.local;
        let [first, second] = [1, 2].map(|edge| local.http(Name::Edge(edge)));
        let credential = &self.story.customers[self.story.hot].key.credential;
        let (dir, tollgate, admin) = (
            local.dir.display(),
            local.program.display(),
            local.addr(1..=NODES),
        );
        let kill = |node| {
            let pid = self.cluster.running.get(&Name::Node(node))?.pid();
            Some(format!("  kill -9 {pid}   # node {node}\n"))
        };
        let pids: String = (1..=NODES).filter_map(kill).collect();
        format!(
            "
The cluster is still running. Try these commands in another terminal:

  curl -s http://{first}/v1/check -H 'content-type: application/json' \\
    -d '{{\"credential\":\"{credential}\",\"method\":\"GET\",\"path\":\"/v1/orders/7\",\"cost\":1}}'
  curl -s http://{second}/metrics

  export TOLLGATE_ADDR={admin} TOLLGATE_TLS_DIR={dir}/tls
  alias tollgate={tollgate}
  tollgate status
  tollgate usage --customer hot
  tollgate key create --license hot --reason 'another key'
  tollgate audit verify

Kill a node. Checks continue, and `tollgate status` shows which nodes took over its slots:

{pids}  tollgate server --config {dir}/node-1.toml   # starts node 1 again, until Ctrl-C

Data, logs and configuration: {dir}
Press Ctrl-C here to stop the demo."
        )
    }
}
