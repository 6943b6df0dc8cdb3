//! `tollgate demo`: runs a whole cluster on one machine under faults, and verifies the result.
//!
//! The demo starts three nodes and two edges as processes on loopback, and one node has a wrong
//! clock throughout. It replays the bundled access log through both edges, with each client as a
//! customer. It adds one customer under sustained load (`hot`) and one that exceeds its rate limit
//! (`hasty`). Meanwhile it kills the Raft leader and later an issuer with `kill -9`, raises a quota
//! and revokes a key. The seed determines when the nodes are killed.
//!
//! The verdict compares what clients were told with the durable ledger, and does not rely on any
//! state in between. [`story`] defines the scenario, and [`verdict`] defines what must hold.

pub mod story;
pub mod verdict;

use crate::admin::client::AdminClient;
use crate::admin::responses::{self, Accounts};
use crate::cli::args::Demo;
use crate::cli::output::{Failure, OutputFormat, TaskProgress, say, show};
use crate::harness::load::{self, Check, Client, Tally};
use crate::harness::local_cluster::{DEADLINE, LocalCluster, folder};
use serde_json::{Value, json};
use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use story::{Kills, Story};
use tokio::task::JoinHandle;
use tokio::time::Instant;
use tollgate_api::cluster::NodeStatus;
use verdict::{Figures, RateLimited, Takeover, Verdict};

/// The number of connections that replay the log, across both edges.
const LOG_CONNECTIONS: usize = 16;

/// The number of connections of the `hot` customer, across both edges.
const HOT_CONNECTIONS: usize = 4;

/// The checks per second of the `hot` customer. This stays below the machine's capacity, because
/// all processes share it and a leader that gets no CPU time is rightly replaced.
const HOT_PER_SECOND: u32 = 5_000;

/// The number of connections of the `hasty` customer, across both edges. With only a few, each
/// check would just wait for its unit. With this many, some are refused.
const HASTY_CONNECTIONS: usize = 128;

/// The checks per second of the `hasty` customer, which is several times its rate limit.
const HASTY_PER_SECOND: u32 = 1_000;

/// The polling interval while the demo waits for the cluster.
const ASK_EVERY: Duration = Duration::from_millis(10);

/// How long the edges take to forget the demand of clients that have stopped.
const FADING: Duration = Duration::from_secs(1);

/// The ledger is considered stable if it has not changed for this long, which is several times the
/// duration of a commit.
const STILL: Duration = Duration::from_millis(300);

/// The node with a wrong wall clock, and how many seconds that clock is ahead.
const WRONG_CLOCK: (u64, u64) = (3, 90);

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
    let outcome = Play::start(format, args, &dir).await;
    let (verdict, mut play) = match outcome {
        Ok(mut play) => match play.act().await {
            Ok(verdict) => (verdict, play),
            Err(failure) => return Err(kept(failure, &dir)),
        },
        Err(failure) => return Err(kept(failure, &dir)),
    };
    show(format, &verdict, Verdict::people)?;
    if !verdict.holds {
        return Err(kept(
            Failure::failed("a guarantee was violated. See the verdict above"),
            &dir,
        ));
    }
    if args.stay {
        play.stay().await?;
    }
    drop(play);
    if temporary && !args.stay {
        std::fs::remove_dir_all(&dir)
            .map_err(|e| Failure::failed(format!("{}: {e}", dir.display())))?;
    }
    Ok(())
}

fn ms(time: Duration) -> u64 {
    u64::try_from(time.as_millis()).unwrap_or(u64::MAX)
}

fn kept(mut failure: Failure, dir: &std::path::Path) -> Failure {
    let more = format!("\nlogs and data are kept in {}", dir.display());
    failure.message.push_str(&more);
    failure
}

/// The state of a running demo.
struct Play {
    /// Whether the time that a change takes to reach the edges decides the verdict.
    is_timed: bool,
    format: OutputFormat,
    started: Instant,
    story: Story,
    cluster: LocalCluster,
    admin: AdminClient,
    tally: Tally,
    /// Set to stop the tasks in [`Self::loads`].
    ends: Arc<AtomicBool>,
    /// Customers under sustained load, by subject.
    loads: Vec<(usize, JoinHandle<Tally>)>,
    next_request: usize,
}

impl Play {
    async fn start(
        format: OutputFormat,
        args: &Demo,
        dir: &std::path::Path,
    ) -> Result<Self, Failure> {
        let started = Instant::now();
        let story = Story::new(args.seed)?;
        let program = std::env::current_exe().map_err(Failure::failed)?;
        let mut cluster = LocalCluster::prepare(dir, &program)?;
        let (node, ahead) = WRONG_CLOCK;
        cluster.node(node).options = vec![format!("--clock-ahead={ahead}")];
        for node in cluster.nodes() {
            node.start()?;
        }
        let admin = AdminClient::new(&cluster.admin_args())?;
        let tally = Tally::new(story.customers.len());
        let mut this = Self {
            is_timed: !args.untimed,
            format,
            started,
            story,
            cluster,
            admin,
            tally,
            ends: Arc::default(),
            loads: Vec::new(),
            next_request: 0,
        };
        let status = this.wait_for_owners(&[]).await?;
        this.tell(format!(
            "started three nodes; node {} is the leader, and every slot has an issuer",
            status.leader.unwrap_or_default()
        ));
        this.tell(format!(
            "the clock of node {node} is deliberately {ahead} s ahead"
        ));
        let file = this.story.file();
        this.apply(&file, "the demo's customers").await?;
        this.tell(format!(
            "created {} customers, each with a quota and a key",
            this.story.customers.len()
        ));
        for edge in this.cluster.edges() {
            edge.start()?;
        }
        this.wait_for_edges().await?;
        this.tell("started two edges, each connected to every node".to_owned());
        Ok(this)
    }

    fn tell(&self, line: impl std::fmt::Display) {
        let ms = self.started.elapsed().as_millis();
        say(
            self.format,
            format!("{:>3}.{:03} s  {line}", ms / 1000, ms % 1000),
        );
    }

    async fn apply(&self, toml: &str, reason: &str) -> Result<(), Failure> {
        let file: tollgate_core::catalog::file::CatalogFile =
            toml::from_str(toml).map_err(Failure::failed)?;
        let body = json!({ "file": file, "reason": reason });
        let _: Value = self.admin.post("/admin/v1/apply", &[], &body).await?;
        Ok(())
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
        self.load(self.story.hot, HOT_CONNECTIONS, HOT_PER_SECOND);
        self.tell("customer `hot` is now sending sustained load to both edges");
        // Let the demand of the log's clients fade first, so that only `hot` is measured.
        tokio::time::sleep(FADING).await;
        let before = self.leases().await?;
        tokio::time::sleep(HOT_ALONE).await;
        let hot = self.leases().await?.since(&before);
        let hasty_since = Instant::now();
        self.load(self.story.hasty, HASTY_CONNECTIONS, HASTY_PER_SECOND);
        self.tell(format!(
            "customer `hasty` is now sending up to {HASTY_PER_SECOND} checks a second; its \
             limits are {} a second and {} a day",
            story::RATE,
            story::WINDOWS[0].1
        ));
        self.replay(before_first).await?;
        let mut takeovers = vec![self.kill_leader(quarter).await?];
        let changes = self.change_live().await?;
        self.replay(before_second).await?;
        takeovers.push(self.kill_issuer(second, quarter).await?);
        self.replay(self.story.requests.len()).await?;
        self.end_loads().await?;
        let paced = RateLimited::new(&self.tally.timed, hasty_since.elapsed());
        for edge in self.cluster.edges() {
            edge.stop().await?;
        }
        self.tell(
            "the edges shut down gracefully: they returned their units, reported usage and \
             closed their sessions",
        );
        let ledger = verdict::Ledger {
            accounts: self.final_accounts().await?,
            usage: responses::usage(&self.admin).await?,
        };
        // Read ledger time before the local clock, so that a slow response can only shrink the
        // difference.
        let ledger_time = read_status(&self.admin).await?.ledger_time_ms;
        let ledger_ahead_ms = ledger_time.saturating_sub(tollgate_node::base::clock::wall().0);
        Ok(Verdict::new(
            &self.story,
            &self.tally,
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
        let mut last = Accounts::read(&self.admin, None).await?;
        loop {
            tokio::time::sleep(STILL).await;
            let now = Accounts::read(&self.admin, None).await?;
            if now == last || Instant::now() > deadline {
                return Ok(now);
            }
            last = now;
        }
    }

    /// Replays the next `count` requests of the log.
    async fn replay(&mut self, count: usize) -> Result<(), Failure> {
        let from = self.next_request;
        let to = (from + count).min(self.story.requests.len());
        self.next_request = to;
        let checks: Vec<Check> = self.story.requests[from..to].to_vec();
        let progress = Arc::new(TaskProgress::new(
            self.format,
            "requests replayed",
            Some(checks.len() as u64),
        ));
        let told = Arc::clone(&progress);
        let subjects = self.story.customers.len();
        let edges = self.cluster.http.clone();
        let advance = Arc::new(move |steps| told.advance(steps));
        let tally = load::run(
            &edges,
            LOG_CONNECTIONS,
            subjects,
            checks.into_iter(),
            advance,
        )
        .await;
        progress.finish();
        self.tally.merge(&tally);
        self.cluster.must_run()
    }

    /// Puts a customer under sustained load, until [`Self::end_loads`].
    fn load(&mut self, subject: usize, connections: usize, per_second: u32) {
        let ends = Arc::clone(&self.ends);
        let check = self.story.check(subject);
        let checks =
            std::iter::from_fn(move || (!ends.load(Ordering::Relaxed)).then(|| check.clone()));
        let edges = self.cluster.http.clone();
        let subjects = self.story.customers.len();
        let each = u32::try_from(connections).unwrap_or(u32::MAX);
        let interval = Duration::from_secs(1) / per_second * each;
        let load = tokio::spawn(async move {
            let progress = Arc::new(|_| ());
            load::run_spaced(&edges, connections, subjects, checks, progress, interval).await
        });
        self.loads.push((subject, load));
    }

    async fn end_loads(&mut self) -> Result<(), Failure> {
        self.ends.store(true, Ordering::Relaxed);
        for (subject, load) in self.loads.drain(..) {
            let mut tally = load.await.map_err(Failure::failed)?;
            if subject == self.story.hasty {
                // Its checks wait because of the rate limit, so their latency says nothing about
                // the edges.
                tally.latency.reset();
            }
            self.tally.merge(&tally);
        }
        Ok(())
    }

    async fn kill_leader(&mut self, requests: usize) -> Result<Takeover, Failure> {
        let status = read_status(&self.admin).await?;
        let Some(leader) = status.leader else {
            return Err(Failure::failed(
                "the cluster has no leader, although every slot has an issuer",
            ));
        };
        self.kill(leader, "the Raft leader", requests).await
    }

    /// Kills the node at index `chosen` among those that issue slots. It may also be the leader.
    async fn kill_issuer(&mut self, chosen: usize, requests: usize) -> Result<Takeover, Failure> {
        let status = read_status(&self.admin).await?;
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
        let slots = slots_of(&read_status(&self.admin).await?, node);
        self.cluster.node(node).kill()?;
        let killed = Instant::now();
        self.tell(format!(
            "killed {what} with kill -9: node {node}, which issued {slots} slots, after {} \
             requests",
            self.next_request
        ));
        let admin = self.admin.clone();
        let watch = tokio::spawn(async move {
            wait_for_owners(&admin, &[node])
                .await
                .map(|_| killed.elapsed())
        });
        self.replay(requests).await?;
        let without_issuer = watch.await.map_err(Failure::failed)??;
        self.tell(format!(
            "its slots had no issuer for {} ms, and the replay continued meanwhile",
            without_issuer.as_millis()
        ));
        self.cluster.node(node).start()?;
        self.wait_for_node(node).await?;
        self.tell(format!("node {node} has restarted and caught up"));
        Ok(Takeover {
            what,
            node,
            slots,
            without_issuer_ms: ms(without_issuer),
        })
    }

    /// Raises a quota and revokes a key under load, and returns how long both edges took to apply
    /// each change.
    async fn change_live(&mut self) -> Result<verdict::Changes, Failure> {
        let (raised, revoked) = (self.story.raised, self.story.revoked);
        self.apply(&self.story.raise(), "the customer asked for more")
            .await?;
        let acknowledged = Instant::now();
        self.wait_for_answer(raised, true).await?;
        let raise = acknowledged.elapsed();
        let customer = &self.story.customers[raised];
        self.tell(format!(
            "raised the quota of {} from {} to {}; both edges admitted it again after {} ms",
            customer.id,
            story::RAISED.0,
            story::RAISED.1,
            raise.as_millis()
        ));
        let key = self.story.customers[revoked].key.clone();
        let path = format!("/admin/v1/keys/{key}/revoke");
        let body = json!({ "reason": "the demo revokes a key" });
        let _: Value = self.admin.post(&path, &[], &body).await?;
        let acknowledged = Instant::now();
        self.wait_for_answer(revoked, false).await?;
        let revoke = acknowledged.elapsed();
        self.tell(format!(
            "revoked key {key}; both edges refused it after {} ms",
            revoke.as_millis()
        ));
        Ok(verdict::Changes {
            are_judged: self.is_timed,
            raise_ms: ms(raise),
            revoke_ms: ms(revoke),
        })
    }

    /// Sends checks to each edge until it answers as expected. These checks are tallied like all
    /// others.
    async fn wait_for_answer(&mut self, subject: usize, allowed: bool) -> Result<(), Failure> {
        let deadline = Instant::now() + DEADLINE;
        for addr in self.cluster.http.clone() {
            let mut client = Client::new(addr);
            loop {
                let check = self.story.check(subject);
                let asked = Instant::now();
                let outcome = client.check(&check).await;
                self.tally.note(&check, &outcome, asked.into());
                match outcome {
                    Ok(answer) if answer.allowed == allowed => break,
                    Ok(_) if Instant::now() < deadline => tokio::time::sleep(ASK_EVERY).await,
                    Ok(answer) => {
                        return Err(Failure::failed(format!(
                            "{addr} still answers `{}` after {} s",
                            answer.reason,
                            DEADLINE.as_secs()
                        )));
                    }
                    Err(e) => return Err(Failure::failed(e)),
                }
            }
        }
        Ok(())
    }

    async fn wait_for_owners(&mut self, dead: &[u64]) -> Result<NodeStatus, Failure> {
        let status = wait_for_owners(&self.admin, dead).await;
        self.cluster.must_run()?;
        status
    }

    /// Waits until a restarted node responds and has applied everything that the cluster had
    /// applied when the wait began.
    async fn wait_for_node(&mut self, node: u64) -> Result<(), Failure> {
        let index = usize::try_from(node).unwrap_or(0).saturating_sub(1);
        let target = read_status(&self.admin).await?.applied;
        let admin = self.admin.at(self.cluster.admin[index]);
        let deadline = Instant::now() + DEADLINE;
        loop {
            if read_status(&admin)
                .await
                .is_ok_and(|status| status.applied >= target && status.leader.is_some())
            {
                return Ok(());
            }
            self.cluster.must_run()?;
            if Instant::now() > deadline {
                return Err(Failure::failed(format!(
                    "node {node} has not caught up within {} s",
                    DEADLINE.as_secs()
                )));
            }
            tokio::time::sleep(ASK_EVERY).await;
        }
    }

    async fn wait_for_edges(&mut self) -> Result<(), Failure> {
        let deadline = Instant::now() + DEADLINE;
        for addr in self.cluster.http.clone() {
            while !load::is_ready(addr).await {
                self.cluster.must_run()?;
                if Instant::now() > deadline {
                    return Err(Failure::failed(format!(
                        "the edge at {addr} did not become ready within {} s",
                        DEADLINE.as_secs()
                    )));
                }
                tokio::time::sleep(ASK_EVERY).await;
            }
        }
        Ok(())
    }

    /// Lease round trips and checks at both edges, from their metrics.
    async fn leases(&self) -> Result<verdict::Leases, Failure> {
        let mut sum = verdict::Leases::default();
        for addr in &self.cluster.http {
            let text = load::metrics(*addr).await.map_err(Failure::failed)?;
            sum.add(&text);
        }
        Ok(sum)
    }

    /// Keeps the cluster running until Ctrl-C or SIGTERM. The printed text invites the user to kill
    /// a node, so a dead node is not a failure.
    async fn stay(&mut self) -> Result<(), Failure> {
        for edge in self.cluster.edges() {
            edge.start()?;
        }
        self.wait_for_edges().await?;
        let program = std::env::current_exe().map_err(Failure::failed)?;
        let asked_to_end = super::terminated()?;
        say(
            self.format,
            self.what_to_try(&program.display().to_string()),
        );
        asked_to_end.await;
        for edge in self.cluster.edges() {
            edge.stop().await?;
        }
        for node in self.cluster.nodes() {
            if node.must_run().is_ok() {
                node.stop().await?;
            }
        }
        say(
            self.format,
            format!(
                "The demo has stopped. Its data and logs remain in {}",
                self.cluster.dir.display()
            ),
        );
        Ok(())
    }

    fn what_to_try(&self, tollgate: &str) -> String {
        let [first, second] = [self.cluster.http[0], self.cluster.http[1]];
        let credential = &self.story.customers[self.story.hot].credential;
        let dir = self.cluster.dir.display();
        let admin: Vec<String> = self.cluster.admin.iter().map(ToString::to_string).collect();
        let admin = admin.join(",");
        let mut pids = String::new();
        for node in 1..=3 {
            if let Some(pid) = self.cluster.pid(node) {
                pids.push_str(&format!("  kill -9 {pid}   # node {node}\n"));
            }
        }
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

async fn read_status(admin: &AdminClient) -> Result<NodeStatus, Failure> {
    admin.get("/admin/v1/status").await
}

fn slots_of(status: &NodeStatus, node: u64) -> usize {
    status.slots.get(&node.to_string()).copied().unwrap_or(0)
}

/// Polls until every slot is owned by a node that is not in `dead`.
async fn wait_for_owners(admin: &AdminClient, dead: &[u64]) -> Result<NodeStatus, Failure> {
    let unowned = |status: &NodeStatus| {
        status.unowned
            + dead
                .iter()
                .map(|node| slots_of(status, *node))
                .sum::<usize>()
    };
    let deadline = Instant::now() + DEADLINE;
    loop {
        let seen = read_status(admin).await;
        if let Ok(status) = &seen
            && unowned(status) == 0
            && status.leader.is_some_and(|leader| !dead.contains(&leader))
        {
            return seen;
        }
        if Instant::now() > deadline {
            let why = match seen {
                Ok(status) => format!("{} slots have no live issuer", unowned(&status)),
                Err(e) => e.message,
            };
            return Err(Failure::failed(format!(
                "the cluster was not ready after {} s: {why}",
                DEADLINE.as_secs()
            )));
        }
        tokio::time::sleep(ASK_EVERY).await;
    }
}
