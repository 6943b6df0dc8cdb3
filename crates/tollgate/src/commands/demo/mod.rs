//! `tollgate demo`: a preset of the chaos test that runs a whole cluster on one machine.
//!
//! The demo starts three nodes and two edges as processes on loopback, and one node has a wrong
//! clock throughout. It replays the bundled access log through both edges, with each client as a
//! customer. It adds one customer under sustained load (`hot`) and one that exceeds its rate limit
//! (`hasty`). Meanwhile it kills the Raft leader and later an issuer with `kill -9`, raises a quota
//! and revokes a key. New keys of a third customer (`probe`) show when service has returned.
//!
//! `story` is the catalog and the load, this module is the schedule and the narration, and `summary`
//! is the output. [`crate::chaos`] sends the load, injects the faults and judges the result.

mod cluster;
mod story;
mod summary;

use crate::admin::client::AdminClient;
use crate::chaos::catalog::TestCatalog;
use crate::chaos::checker;
use crate::chaos::load::Pace;
use crate::chaos::observed::{KeyIndex, millis};
use crate::chaos::run::{ASK_EVERY, Abort, Run, STATUS, Settings, Target};
use crate::cli::args::Demo;
use crate::cli::host::HostPort;
use crate::cli::output::{Failure, OutputFormat, TaskProgress, say, show};
use crate::harness::local_cluster::{EDGES, NODES, Name, folder};
use crate::harness::process::at;
use cluster::{Cluster, DEADLINE, WRONG_CLOCK};
use hdrhistogram::Histogram;
use std::cell::Cell;
use std::collections::BTreeSet;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;
use story::{RAISED, RATE, Story};
use summary::{Changes, Figures, Leases, Summary, Takeover};
use tokio::time::{Instant, sleep};
use tollgate_api::cluster::NodeStatus;
use tollgate_core::model::account::Environment;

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

/// How long the `hot` customer runs alone, to measure lease traffic under sustained load.
const HOT_ALONE: Duration = Duration::from_secs(2);

/// How long service may take to return after a kill. It is the default of `tollgate chaos`.
const RECOVERY_TIMEOUT: Duration = Duration::from_secs(60);

/// Runs the command.
///
/// # Errors
/// Fails if a process does not start, or if a guarantee is violated or could not be tested.
pub async fn run(format: OutputFormat, args: &Demo) -> Result<(), Failure> {
    let (dir, temporary) = folder(args.dir.as_deref(), "demo")?;
    let shown = dir.display();
    say(
        format,
        format!("The demo keeps its data, certificates and logs in {shown}"),
    );
    let kept = |mut failure: Failure| {
        failure
            .message
            .push_str(&format!("\nlogs and data are kept in {shown}"));
        failure
    };
    let play = Play::start(format, args.seed, &dir).await.map_err(kept)?;
    let summary = play.act(!args.untimed).await.map_err(kept)?;
    show(format, &summary, Summary::text)?;
    if !summary.holds {
        return Err(kept(Failure::failed(
            "a guarantee was violated or could not be tested. See the verdict above",
        )));
    }
    if args.stay {
        let hot = &play.story.customers[play.story.hot];
        return play.cluster.stay(format, &hot.key.credential).await;
    }
    drop(play);
    if temporary {
        std::fs::remove_dir_all(&dir).map_err(at(&dir))?;
    }
    Ok(())
}

fn slots_of(status: &NodeStatus, node: u64) -> usize {
    status.slots.get(&node.to_string()).copied().unwrap_or(0)
}

/// Waits until there is a leader, every slot has an issuer, and none of them is `dead`. Returns the
/// leader.
async fn await_issuers(admin: &AdminClient, dead: Option<u64>) -> Result<u64, Failure> {
    let deadline = Instant::now() + DEADLINE;
    while Instant::now() < deadline {
        if let Ok(status) = admin.get::<NodeStatus>(STATUS).await
            && status.unowned + dead.map_or(0, |node| slots_of(&status, node)) == 0
            && let Some(leader) = status.leader.filter(|leader| Some(*leader) != dead)
        {
            return Ok(leader);
        }
        sleep(ASK_EVERY).await;
    }
    let seconds = DEADLINE.as_secs();
    Err(Failure::failed(format!(
        "After {seconds} s, the cluster lacked a leader or issuers."
    )))
}

/// The state of a running demo.
struct Play {
    format: OutputFormat,
    story: Story,
    cluster: Cluster,
    admin: AdminClient,
    run: Run,
    /// The number of the log's requests that have been sent.
    replayed: Cell<usize>,
}

impl Play {
    async fn start(format: OutputFormat, seed: u64, dir: &Path) -> Result<Self, Failure> {
        let (started, story) = (Instant::now(), Story::new(seed)?);
        let tell = move |line: &str| {
            let seconds = started.elapsed().as_secs_f64();
            say(format, format!("{seconds:>7.3} s  {line}"));
        };
        let cluster = Cluster::prepare(dir)?;
        cluster.start(Name::Node, NODES)?;
        let nodes = cluster.local.admin(1..=NODES);
        let admin = AdminClient::new(&nodes)?;
        let leader = await_issuers(&admin, None).await?;
        tell(&format!(
            "Started three nodes. Node {leader} is the leader, and every slot has an issuer."
        ));
        let (node, ahead) = WRONG_CLOCK;
        tell(&format!(
            "The clock of node {node} is deliberately {ahead} s ahead."
        ));
        let catalog = TestCatalog {
            admin: admin.clone(),
            name: "demo".to_owned(),
            environment: Environment::Live,
            limit: story::LIMIT,
            customers: story.customers.clone(),
            ample: story.probe..story.probe + 1,
        };
        catalog
            .create(&story::plans(), Instant::now() + DEADLINE)
            .await?;
        let count = story.customers.len();
        tell(&format!(
            "Created {count} customers, each with a quota and a key."
        ));
        cluster.start(Name::Edge, EDGES)?;
        tell("Started two edges, each connected to every node.");

        let [nodes, edges] = [&nodes.addr, cluster.local.edges()]
            .map(|all| all.iter().copied().map(HostPort::from).collect::<Vec<_>>());
        let target = Target::inspect(admin.clone(), &nodes, &edges).await?;
        let settings = Settings {
            recovery_timeout: RECOVERY_TIMEOUT,
            // No fault outlasts the demo's processes, so a signal may end it at once.
            interrupted: tokio::sync::watch::channel(false).1,
            narrate: Box::new(move |_, line| tell(line)),
        };
        let run = Run::new(target, catalog, settings);
        run.load.observed().quotas[story.hasty].admissions = Some(Vec::new());
        run.load.observed().latency = Histogram::new_with_max(LATENCY_NS_MAX, 3).ok();
        Ok(Self {
            format,
            story,
            cluster,
            admin,
            run,
            replayed: Cell::new(0),
        })
    }

    /// Plays the schedule and has it judged. `is_timed` says whether the time that a change takes to
    /// reach the edges decides the verdict.
    async fn act(&self, is_timed: bool) -> Result<Summary, Failure> {
        let (run, story) = (&self.run, &self.story);
        let played = self.schedule().await;
        // If a process has exited, the end of its log explains more than what followed from that.
        self.cluster.must_run()?;
        let (mut figures, hasty_since) = played.map_err(|abort| match abort {
            Abort::Interrupted => Failure::failed("the demo was interrupted"),
            Abort::NoService(why) => Failure::failed(format!("service did not return: {why}")),
            Abort::Problem(problem) => Failure::failed(problem),
        })?;
        let mut observed = run.finish().await;
        let admissions = observed.quotas[story.hasty].admissions.take();
        let (rate, paced) = RATE.judge(&admissions.unwrap_or_default(), hasty_since.elapsed());
        self.cluster.stop_edges()?;
        run.say(
            "The edges shut down gracefully: they returned their units, reported usage and closed \
             their sessions.",
        );
        let (mut report, books) = run.judge(&observed, None).await;
        // Read ledger time before the local clock, so that a slow response can only shrink the
        // difference.
        let ledger_time = self.admin.get::<NodeStatus>(STATUS).await?.ledger_time_ms;
        figures.ledger_ahead_ms = ledger_time.saturating_sub(tollgate_node::base::clock::wall().0);
        report.properties.extend([
            checker::metering_is_exact(&observed.quotas, &books),
            checker::held_units_are_served(&observed.quotas[story.hot]),
            rate,
            checker::ledger_time_is_guarded(figures.ledger_ahead_ms),
        ]);
        if is_timed {
            let slowest_ms = figures.changes.raise_ms.max(figures.changes.revoke_ms);
            report.properties.push(checker::changes_arrive(slowest_ms));
        }
        Ok(Summary::new(
            story, report, &observed, &books, figures, paced,
        ))
    }

    /// Sends the load and injects the faults. Also returns when the load of `hasty` began.
    async fn schedule(&self) -> Result<(Figures, Instant), Abort> {
        let (run, story, kills) = (&self.run, &self.story, self.story.kills);
        let (mut figures, edges) = (Figures::default(), self.cluster.local.edges());
        run.begin().await?;
        figures.cold = Leases::during(edges, self.replay(kills.quarter)).await?;
        run.say("Replayed a quarter of the log. Most clients are new to the edges (cold).");
        self.sustain(story.hot, HOT);
        run.say("The customer `hot` is now sending sustained load to both edges.");
        // Let the demand of the log's clients fade first, so that only `hot` is measured.
        sleep(FADING).await;
        figures.hot = Leases::during(edges, sleep(HOT_ALONE)).await?;
        let hasty_since = Instant::now();
        self.sustain(story.hasty, HASTY);
        run.say(&format!(
            "The customer `hasty` is now sending up to {} checks a second. Its limits are {} a \
             second and {} a day.",
            HASTY.1,
            RATE.per_second,
            story::WINDOWS[0].1
        ));
        self.replay(kills.before_first).await;
        figures.takeovers.push(self.kill(None).await?);
        figures.changes = self.change().await?;
        self.replay(kills.before_second).await;
        figures.takeovers.push(self.kill(Some(kills.second)).await?);
        self.replay(story.requests.len()).await;
        Ok((figures, hasty_since))
    }

    /// Replays the next `count` requests of the log.
    async fn replay(&self, count: usize) {
        let rest = &self.story.requests[self.replayed.get()..];
        let checks = &rest[..count.min(rest.len())];
        self.replayed.set(self.replayed.get() + checks.len());
        let progress =
            TaskProgress::new(self.format, "requests replayed", Some(checks.len() as u64));
        let pace = Pace {
            per_second: None,
            waiting_max: LOG_CONNECTIONS,
            slows_down: true,
        };
        let checks = checks.iter().cloned().inspect(|_| progress.advance(1));
        Arc::clone(&self.run.load).drive(pace, checks).await;
        progress.finish();
    }

    /// Puts a customer under sustained load, until the run is finished.
    fn sustain(&self, customer: usize, (connections, per_second): (usize, u32)) {
        let pace = Pace {
            per_second: Some(per_second),
            waiting_max: connections,
            slows_down: true,
        };
        let (load, key) = (Arc::clone(&self.run.load), KeyIndex::Customer(customer));
        let checks = std::iter::repeat((key, load.check_of(key, 1)));
        tokio::spawn(load.drive(pace, checks));
    }

    /// Has a node killed while a quarter of the log is replayed. It is the one at index `issuer`
    /// among those that issue slots, or else the leader.
    async fn kill(&self, issuer: Option<usize>) -> Result<Takeover, Abort> {
        let (run, cluster) = (&self.run, &self.cluster);
        let leader = await_issuers(&self.admin, None).await?;
        let status: NodeStatus = self.admin.get(STATUS).await?;
        let owners = Vec::from_iter(BTreeSet::from_iter(status.owners.iter().map(|it| it.node)));
        let (node, what) = match issuer.and_then(|index| owners.get(index % owners.len().max(1))) {
            None => (leader, "the Raft leader"),
            Some(node) if *node == leader => (leader, "an issuer that leads"),
            Some(node) => (*node, "an issuer"),
        };
        let (name, slots, mut took) = (Name::Node(node), slots_of(&status, node), Ok(0));
        let during = async {
            let (killed, replayed) = (Instant::now(), self.replayed.get());
            run.say(&format!(
                "Killed {what} with kill -9: node {node}, which issued {slots} slots, after \
                 {replayed} requests."
            ));
            let takeover = async {
                await_issuers(&self.admin, Some(node)).await?;
                let ms = millis(killed.elapsed());
                run.say(&format!(
                    "Its slots had no issuer for {ms} ms. The replay continues."
                ));
                Ok::<_, Failure>(ms)
            };
            took = tokio::join!(takeover, self.replay(self.story.kills.quarter)).0;
            run.say(&format!("Starting node {node} again."));
        };
        let start = async { cluster.kill(name).map_err(|failure| failure.message) };
        let stop = async { cluster.launch(name).map_err(|failure| failure.message) };
        run.inject(("kill -9", what), start, during, stop).await?;
        Ok(Takeover {
            what,
            node,
            slots,
            without_issuer_ms: took?,
        })
    }

    /// Raises a quota and revokes a key under load.
    async fn change(&self) -> Result<Changes, Abort> {
        let (run, story) = (&self.run, &self.story);
        run.raise(story.raised, RAISED.1).await?;
        let raise_ms = run
            .time_answer(KeyIndex::Customer(story.raised), true)
            .await?;
        run.say(&format!(
            "Raised the quota of {} from {} to {}. Both edges admitted it again after {raise_ms} ms.",
            story.customers[story.raised].id, RAISED.0, RAISED.1
        ));
        let key = &story.customers[story.revoked].key;
        let index = run.load.observed().add_key(key.clone());
        run.revoke(index, run.deadline()).await?;
        let revoke_ms = run.time_answer(KeyIndex::Extra(index), false).await?;
        run.say(&format!(
            "Revoked key {}. Both edges refused it after {revoke_ms} ms.",
            key.id
        ));
        Ok(Changes {
            raise_ms,
            revoke_ms,
        })
    }
}
