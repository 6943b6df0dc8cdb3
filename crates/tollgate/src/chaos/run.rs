//! Runs a chaos test against an operator's cluster, from the first check of access to the cleanup.
//!
//! Only one fault is active at a time, and the next one starts only after the cluster has
//! recovered. Anything unexpected ends the schedule, so that a cluster in trouble gets no more
//! faults.

use super::catalog::{self, CUSTOMERS, RETRY_DELAY, SMALL_CUSTOMERS, TestCatalog, retry};
use super::checker;
use super::hooks::Shell;
use super::load::{Edge, Load, TURNS};
use super::observed::{KeyIndex, Observed, millis};
use super::recorded::{self, AuditLog, Books, READ_AGAIN};
use super::report::text::{moment, span};
use super::report::{Fault, Recovery, Report};
use super::schedule::Step;
use crate::admin::client::{AdminClient, Patience};
use crate::cli::args::Chaos;
use crate::cli::host::HostPort;
use crate::cli::output::{Exit, Failure, note};
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::{Duration, SystemTime, UNIX_EPOCH};
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout_at};
use tollgate_api::catalog::Route;
use tollgate_api::cluster::NodeStatus;
use tollgate_core::protocol::audit::AuditHead;

const STATUS: &str = "/admin/v1/status";

/// Usage counts as completely reported once the ledger's total has not changed for this long.
const USAGE_SETTLES: Duration = Duration::from_secs(5);

/// A cluster that has passed the checks that change nothing.
pub(crate) struct Target {
    admin: AdminClient,
    nodes: Vec<(HostPort, AdminClient)>,
    edges: Vec<Edge>,
    route: Option<Route>,
    audit_anchor: AuditHead,
}

impl Target {
    /// Checks that every node and edge can be reached, and that the run will be allowed.
    pub(crate) async fn inspect(args: &Chaos) -> Result<Self, Failure> {
        let admin = AdminClient::from_args(&args.admin).await?;
        catalog::check_access(&admin).await?;
        let (mut nodes, mut edges) = (Vec::new(), Vec::new());
        let (mut voters, mut named) = (BTreeSet::new(), BTreeSet::new());
        for host in &args.admin.addr {
            let node = admin.at_host(host).await?;
            let status: NodeStatus = node.get(STATUS).await?;
            named.insert(status.node);
            voters.extend(status.voters);
            nodes.push((host.clone(), node));
        }
        if let Some(missing) = voters.difference(&named).next() {
            return Err(Failure::usage(format!(
                "--addr must name every node, and node {missing} is missing. The run could not see \
                 whether that node has recovered, and the next fault could cost the majority"
            )));
        }
        for host in &args.edge {
            edges.push(Edge::find(host).await?);
        }
        Ok(Self {
            route: catalog::choose_route(&admin).await?,
            audit_anchor: recorded::audit_anchor(&admin).await?,
            admin,
            nodes,
            edges,
        })
    }
}

/// Why the schedule ended early.
enum Abort {
    /// The process received a signal.
    Interrupted,
    /// Service did not return. The message says what still failed.
    NoService(String),
    /// A hook or a change failed.
    Problem(String),
}

struct Run<'a> {
    args: &'a Chaos,
    admin: AdminClient,
    nodes: Vec<(HostPort, AdminClient)>,
    catalog: TestCatalog,
    load: Arc<Load>,
    shell: &'a Shell,
    interrupted: watch::Receiver<bool>,
}

/// Runs the test under the given `name`, and returns a report without its title and setup.
/// `interrupted` becomes true when the run must end early.
///
/// It fails only if the test's records cannot be created. Later problems are part of the report.
pub(crate) async fn run(
    args: &Chaos,
    target: Target,
    name: &str,
    steps: &[Step<'_>],
    shell: &Shell,
    interrupted: watch::Receiver<bool>,
) -> Result<Report, Failure> {
    let checks_each = u64::from(args.rate) * args.duration.as_secs() / TURNS as u64;
    // A change must get past a node that a fault has frozen, while the fault is still active.
    let impatient = target.admin.clone().patient(Patience {
        handshake: Duration::from_secs(2),
        ..Patience::default()
    });
    let catalog = TestCatalog::new(impatient, name, checks_each)?;
    let route = target.route.as_ref();
    note(format!(
        "Creating the plan, customers and test keys of {name}."
    ));
    let deadline = Instant::now() + args.recovery_timeout;
    if let Err(mut failure) = catalog.create(route, deadline).await {
        if failure.exit == Exit::Unavailable {
            failure.message.push_str(&format!(
                "\nNo fault was injected. If licenses whose ids begin with {name} appear, you can \
                 cancel them. Nobody has the secrets of their keys."
            ));
        }
        return Err(failure);
    }

    let since_epoch = SystemTime::now().duration_since(UNIX_EPOCH);
    let mut report = Report {
        started_at: since_epoch.unwrap_or_default().as_secs(),
        recovery_target_ms: Some(millis(args.recovery_timeout)),
        ..Report::default()
    };
    let run = Run {
        load: Arc::new(Load::new(target.edges, &catalog.customers, route)),
        admin: target.admin,
        nodes: target.nodes,
        args,
        catalog,
        shell,
        interrupted,
    };
    tokio::spawn(Arc::clone(&run.load).steady(args.rate));
    let ended = run.exercise(steps, &mut report.faults).await;
    report.duration_ms = run.load.now_ms();
    let mut observed = run.load.finish().await;

    let mut obstacle = "";
    match &ended {
        Ok(()) => {}
        Err(Abort::Interrupted) => report.problems.push("The run was interrupted.".to_owned()),
        Err(Abort::Problem(problem)) => report.problems.push(problem.clone()),
        Err(Abort::NoService(why)) => obstacle = why.as_str(),
    }
    run.say("Comparing the answers with the ledger and the audit log.");
    let reading = run.read_cluster(&observed, target.audit_anchor);
    let (books, logs) = run.unless_interrupted(reading).await.unwrap_or_default();
    let edges = &args.edge;
    report.properties = vec![
        checker::quotas_hold(&observed.quotas, &books),
        checker::metering_is_bounded(&observed.quotas, &books),
        checker::revocations_hold(
            &observed.extra_keys,
            edges,
            run.revocation_bound_ms(),
            ended.is_ok(),
        ),
        checker::service_returns(&report.faults, millis(args.recovery_timeout), obstacle),
        checker::audit_chain_is_intact(target.audit_anchor.0, &logs),
        checker::nothing_is_billed(&observed.quotas, &books),
    ];

    run.say("Revoking the test keys and cancelling their licenses.");
    observed.extra_keys.retain(|it| it.revoked_at_ms.is_none());
    let active: Vec<_> = observed.extra_keys.into_iter().map(|it| it.key).collect();
    match run.catalog.clean_up(&active, run.deadline()).await {
        Ok(()) => report.notes.push(format!(
            "The test keys were revoked and their licenses cancelled. The plan and the customers \
             whose ids begin with {name} stay in the catalog, which never deletes records."
        )),
        Err(failure) => report.problems.push(format!(
            "The cleanup failed, so cancel the licenses whose ids begin with {name} yourself: \
             {failure}"
        )),
    }
    report.traffic = observed.traffic;
    report.limits = observed.quotas.into_iter().map(|it| it.usage).collect();
    for (limit, books) in report.limits.iter_mut().zip(&books) {
        limit.metered = Some(books.metered);
    }
    Ok(report)
}

impl Run<'_> {
    fn say(&self, message: &str) {
        note(format!("{:>7}  {message}", moment(self.load.now_ms())));
    }

    /// The end of a wait for the cluster that begins now.
    fn deadline(&self) -> Instant {
        Instant::now() + self.args.recovery_timeout
    }

    fn revocation_bound_ms(&self) -> u64 {
        checker::revocation_bound_ms(millis(self.args.max_stale))
    }

    async fn unless_interrupted<T>(&self, work: impl Future<Output = T>) -> Result<T, Abort> {
        let mut interrupted = self.interrupted.clone();
        tokio::select! {
            biased;
            _ = interrupted.wait_for(|interrupted| *interrupted) => Err(Abort::Interrupted),
            result = work => Ok(result),
        }
    }

    /// Injects the faults, and then tries what the steady load may have missed.
    async fn exercise(&self, steps: &[Step<'_>], faults: &mut Vec<Fault>) -> Result<(), Abort> {
        let mut key = self.await_service().await.map_err(|abort| match abort {
            Abort::NoService(why) => Abort::Problem(format!(
                "No fault was injected, because the cluster did not serve the test keys: {why}"
            )),
            other => other,
        })?;
        for (number, step) in (1..).zip(steps) {
            self.unless_interrupted(sleep(step.pause)).await?;
            self.say(&format!(
                "Fault {number} of {}: {}.",
                steps.len(),
                step.label()
            ));
            key = self.inject(step, key, faults).await?;
        }
        self.unless_interrupted(self.use_up_quotas()).await?;
        self.unless_interrupted(self.try_revoked_keys()).await?
    }

    /// Injects one fault, revokes the extra key `key` meanwhile, and waits for the recovery. Returns
    /// the extra key that proved the recovery.
    async fn inject(
        &self,
        step: &Step<'_>,
        key: usize,
        faults: &mut Vec<Fault>,
    ) -> Result<usize, Abort> {
        let (hook, label) = (step.fault, step.label());
        let command = async |which: &str, command: &str| {
            let label = format!("The {which} command of {label}");
            self.shell
                .run(&label, command, step.target, hook.timeout)
                .await
        };
        let start_ms = self.load.now_ms();
        // Nothing may return between here and the stop command. A signal lets the start command
        // finish, because the stop command could otherwise overtake it on a remote machine.
        let started = command("start", &hook.start).await;
        if started.is_ok() {
            let fault_ends = Instant::now() + step.length;
            let during = async {
                // If the fault prevents the revocation, it is repeated after the recovery.
                let _ = timeout_at(fault_ends, self.revoke(key, fault_ends)).await;
                tokio::time::sleep_until(fault_ends).await;
            };
            // The wait for service reports an interruption.
            let _ = self.unless_interrupted(during).await;
        }
        let stopped = command("stop", &hook.stop).await;
        let stopped =
            stopped.map_err(|problem| format!("{problem} The fault may still be active."));
        let end_ms = self.load.now_ms();

        let problems: Vec<String> = [started, stopped]
            .into_iter()
            .filter_map(Result::err)
            .collect();
        let served = if problems.is_empty() {
            self.await_service().await
        } else {
            self.say(&problems.join(" "));
            Err(Abort::Problem(problems.join(" ")))
        };
        let took_ms = self.load.now_ms() - end_ms;
        faults.push(Fault {
            kind: hook.name.clone(),
            detail: step.target.to_owned(),
            start_ms,
            end_ms,
            recovery: match &served {
                Ok(_) => Recovery::AfterMs(took_ms),
                Err(Abort::NoService(_)) => Recovery::Never,
                Err(Abort::Interrupted | Abort::Problem(_)) => Recovery::NotMeasured,
            },
        });
        let next_key = served?;
        self.say(&format!(
            "Service was back {} after the fault.",
            span(took_ms)
        ));
        let revoked = self
            .unless_interrupted(self.revoke(key, self.deadline()))
            .await?;
        revoked.map_err(|failure| Abort::Problem(format!("A revocation failed: {failure}")))?;
        Ok(next_key)
    }

    /// Revokes an extra key, unless that has been done.
    async fn revoke(&self, index: usize, deadline: Instant) -> Result<(), Failure> {
        let (key, revoked_at_ms) = {
            let extra = &self.load.observed().extra_keys[index];
            (extra.key.clone(), extra.revoked_at_ms)
        };
        if revoked_at_ms.is_none() {
            self.catalog.revoke(&key, deadline).await?;
            self.load.observed().extra_keys[index].revoked_at_ms = Some(self.load.now_ms());
        }
        Ok(())
    }

    /// Waits until the cluster is in full service, and returns the extra key that was created to
    /// prove it. No edge has a new key in memory, so admitting it takes a working cluster.
    async fn await_service(&self) -> Result<usize, Abort> {
        let mut obstacle = String::new();
        let serving = timeout_at(self.deadline(), self.probe_service(&mut obstacle));
        match self.unless_interrupted(serving).await? {
            Ok(Ok(key)) => Ok(key),
            Ok(Err(failure)) if failure.exit == Exit::Unavailable => {
                Err(Abort::NoService(failure.message))
            }
            Ok(Err(failure)) => Err(Abort::Problem(format!("Creating a key failed: {failure}"))),
            Err(_) => Err(Abort::NoService(obstacle)),
        }
    }

    /// Does the work of [`Self::await_service`], and keeps in `obstacle` what it is waiting for.
    async fn probe_service(&self, obstacle: &mut String) -> Result<usize, Failure> {
        for (host, node) in &self.nodes {
            *obstacle = format!("the node at {host} did not answer.");
            loop {
                match node.get::<NodeStatus>(STATUS).await {
                    // A node that is cut off still names its last leader, but is not confirmed.
                    Ok(status) if status.confirmed_age_ms.is_some() && status.unowned == 0 => break,
                    Ok(_) => *obstacle = format!("the node at {host} lacked a leader or issuers."),
                    Err(failure) => *obstacle = failure.message,
                }
                sleep(RETRY_DELAY).await;
            }
        }
        "the cluster did not commit a new key.".clone_into(obstacle);
        let round = self.load.observed().extra_keys.len();
        let key = self.catalog.extra_key(round)?;
        let index = self.load.observed().add_key(key.clone());
        self.catalog.create_key(&key, self.deadline()).await?;

        let ample = (SMALL_CUSTOMERS..CUSTOMERS).map(KeyIndex::Customer);
        for key in ample.chain([KeyIndex::Extra(index)]) {
            self.load
                .await_answer(key, true, RETRY_DELAY, obstacle)
                .await;
        }
        Ok(index)
    }

    /// Asks for the rest of each small quota that the faults kept the steady load from using up,
    /// and for one unit more.
    async fn use_up_quotas(&self) {
        let deadline = self.deadline();
        for customer in 0..SMALL_CUSTOMERS {
            let mut cost_max = u64::MAX;
            for edge in (0..self.load.edges.len()).cycle() {
                let cost = {
                    let quota = &self.load.observed().quotas[customer];
                    let is_done = quota.is_used_up || quota.exceeded_at_ms.is_some();
                    if is_done || Instant::now() > deadline {
                        break;
                    }
                    (quota.usage.limit - quota.admitted).clamp(1, cost_max)
                };
                let answer = self
                    .load
                    .check(edge, KeyIndex::Customer(customer), cost)
                    .await;
                if !answer.is_ok_and(|answer| answer.allowed) {
                    cost_max = cost.div_ceil(2);
                    sleep(RETRY_DELAY).await;
                }
            }
        }
    }

    /// Waits until no edge may admit a revoked key any more, and then tries each at every edge.
    async fn try_revoked_keys(&self) -> Result<(), Abort> {
        let revoked: Vec<(usize, u64)> = (self.load.observed().extra_keys.iter().enumerate())
            .filter_map(|(index, key)| Some((index, key.revoked_at_ms?)))
            .collect();
        let last_ms = revoked.iter().map(|(_, ms)| *ms).max().unwrap_or(0);
        let due_ms = last_ms + self.revocation_bound_ms() + 1;
        self.say(&format!("Trying every revoked key at {}.", moment(due_ms)));
        sleep(Duration::from_millis(
            due_ms.saturating_sub(self.load.now_ms()),
        ))
        .await;
        for (index, _) in revoked {
            for (number, Edge { host, .. }) in self.load.edges.iter().enumerate() {
                let deadline = self.deadline();
                loop {
                    match self.load.check(number, KeyIndex::Extra(index), 1).await {
                        Ok(answer) if answer.reason != "unavailable" => break,
                        _ if Instant::now() < deadline => sleep(RETRY_DELAY).await,
                        _ => {
                            let problem = format!("The edge at {host} stopped deciding checks.");
                            return Err(Abort::Problem(problem));
                        }
                    }
                }
            }
        }
        Ok(())
    }

    /// Waits for the edges' last reports, and reads the ledger and every node's audit log. The books
    /// are empty if the ledger cannot be read.
    async fn read_cluster(
        &self,
        observed: &Observed,
        anchor: AuditHead,
    ) -> (Vec<Books>, Vec<(HostPort, AuditLog)>) {
        let (admin, customers) = (&self.admin, &self.catalog.customers);
        let most = observed
            .quotas
            .iter()
            .map(|it| it.admitted + it.usage.unknown);
        let (most, deadline) = (most.sum::<u64>(), self.deadline());
        let (mut last, mut changed) = (0, Instant::now());
        while let Ok(metered) = retry(deadline, || recorded::metered(admin, customers)).await {
            if metered != last {
                (last, changed) = (metered, Instant::now());
            }
            // Even when every unit is there, a report that is counted twice may still follow.
            let quiet = if metered >= most {
                USAGE_SETTLES / 2
            } else {
                USAGE_SETTLES
            };
            if (metered > 0 && changed.elapsed() >= quiet) || Instant::now() >= deadline {
                break;
            }
            sleep(READ_AGAIN).await;
        }
        let deadline = self.deadline();
        let books = retry(deadline, || recorded::books(admin, customers)).await;
        let books = books.unwrap_or_else(|failure| {
            self.say(&format!("The ledger could not be read: {failure}"));
            Vec::new()
        });
        let revoked = observed
            .extra_keys
            .iter()
            .filter(|it| it.revoked_at_ms.is_some());
        let revoked: Vec<&str> = revoked.map(|it| it.key.id.as_str()).collect();
        let mut logs = Vec::new();
        for (host, node) in &self.nodes {
            let log = recorded::audit_log(node, anchor, &revoked, self.deadline()).await;
            logs.push((host.clone(), log));
        }
        (books, logs)
    }
}
