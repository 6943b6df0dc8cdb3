//! Random calls, waits, resets and refunds under random faults, judged from the callers' side.
//!
//! The judge knows only when each call began and ended, so it counts a call in an interval only if the
//! call lies wholly within it. `LIMITER_SEED_COUNT` plays more seeds.

use super::{EMPTY_CATALOG, Request, call, customer, exhaust, per, request, reset, start, waiting};
use std::cell::Cell;
use std::rc::Rc;
use tollgate_edge::Reason;
use tollgate_jepsen::sim::{Cluster, Rng};

const EDGES: usize = 3;
const RUN_MS: u64 = 30_000;
/// A refill reaches the shares of a lost edge only when they have expired.
const REFILL_LASTS_MS: u64 = 8000;

/// What a finished call has done.
#[derive(Clone, Copy, Debug)]
enum Effect {
    Took(u64),
    Gave(u64),
    Nothing,
}

struct History {
    running: Vec<(u64, Rc<Cell<Option<Effect>>>)>,
    /// The times between which units were taken or given, and their number.
    taken: Vec<(u64, u64, u64)>,
    given: Vec<(u64, u64, u64)>,
}

impl History {
    fn collect(&mut self, now: u64) {
        self.running.retain(|(began, result)| {
            match result.take() {
                Some(Effect::Took(units)) => self.taken.push((*began, now, units)),
                Some(Effect::Gave(units)) => {
                    self.given.push((*began, now + REFILL_LASTS_MS, units));
                }
                Some(Effect::Nothing) => {}
                None => return true,
            }
            false
        });
    }

    /// Checks that no interval has more than the burst, its refill and what was given back in it.
    fn judge(&mut self, seed: u64, (per_second, burst): (u64, u64)) {
        self.taken.sort_by_key(|(_, ended, _)| *ended);
        for &(from, ..) in &self.taken {
            let mut sum = 0;
            for &(_, to, units) in self.taken.iter().filter(|(began, ..)| *began >= from) {
                sum += units;
                let given = self
                    .given
                    .iter()
                    .filter(|(began, ended, _)| *began <= to && *ended >= from);
                let most = burst
                    + per_second * (to - from + 2) * 101 / 100_000
                    + given.map(|it| it.2).sum::<u64>();
                assert!(
                    sum <= most,
                    "seed {seed}: {sum} units from {from} to {to}, of at most {most}"
                );
            }
        }
    }
}

fn begin_call(
    cluster: &mut Cluster,
    rng: &mut Rng,
    request: Request,
    refills: bool,
) -> Rc<Cell<Option<Effect>>> {
    let (edge, burst) = (rng.index(EDGES), request.limit.unwrap().burst());
    let mut request = waiting(request, rng.pick(&[0, 0, 0, 0, 0, 0, 0, 50, 3000]));
    request.cost = rng.pick(&[1, 1, 1, 2]).min(burst);
    let kind = if refills { rng.below(400) } else { 2 };
    cluster.spawn(edge, async move |edge| match kind {
        // A refill that is not confirmed may still take effect.
        0 => (edge.reset_limit(&request).await, Effect::Gave(burst)).1,
        1 => {
            (
                edge.refund_limit(&request).await,
                Effect::Gave(request.cost),
            )
                .1
        }
        _ if edge.limit(&request).await.unwrap().is_allowed() => Effect::Took(request.cost),
        _ => Effect::Nothing,
    })
}

/// Injects a fault. Returns true if the identifier gets a new issuer, which may refund a burst.
fn inject(cluster: &mut Cluster, rng: &mut Rng, customer: &str) -> bool {
    let (edge, issuer, ms) = (
        rng.index(EDGES),
        cluster.issuer_of(customer),
        rng.between(100, 6000),
    );
    match rng.below(7) {
        0 => cluster.cut_off(edge, ms),
        1 => cluster.cut_answers(edge, issuer, ms),
        2 => cluster.duplicate_messages(rng.pick(&[0, 100])),
        3 => cluster.set_edge_distance(rng.pick(&[0, 20, 150])),
        4 => cluster.cut_links(edge, &[issuer], ms),
        5 => {
            cluster.move_slot(customer);
            return true;
        }
        _ => {
            cluster.restart_issuer(issuer);
            return true;
        }
    }
    false
}

fn play(seed: u64) {
    let rng = &mut Rng::stream(seed, "limiter");
    let (per_second, burst) = (rng.pick(&[1, 10, 50]), rng.pick(&[1, 5, 100]));
    let request = request("a", per(per_second, "1s").with_burst(burst).unwrap());
    let cluster = &mut start(seed, EDGES, EMPTY_CATALOG, &[request]);
    let mut history = History {
        running: Vec::new(),
        taken: Vec::new(),
        given: Vec::new(),
    };
    let (has_faults, refills, calls_per_mille) =
        (rng.chance(700), rng.chance(500), rng.pick(&[20, 200, 600]));
    let ends = cluster.now() + RUN_MS;
    while cluster.now() < ends + 15_000 {
        let now = cluster.now();
        if now < ends && rng.chance(calls_per_mille) {
            history
                .running
                .push((now, begin_call(cluster, rng, request, refills)));
        }
        if now < ends && has_faults && rng.chance(2) && inject(cluster, rng, &customer(request)) {
            history
                .given
                .push((now, cluster.now() + REFILL_LASTS_MS, burst));
        }
        cluster.run_for(5);
        history.collect(cluster.now());
    }
    assert!(
        history.running.is_empty(),
        "seed {seed}: a call never ended"
    );
    history.judge(seed, (per_second, burst));
    assert!(history.taken.len() > 5, "seed {seed}: {:?}", history.taken);

    // Once the faults are over, a reset gives the whole burst, and a wait is served.
    cluster.set_edge_distance(0);
    cluster.duplicate_messages(0);
    reset(cluster, 2, request);
    cluster.run_for(20);
    let allowed = exhaust(cluster, request) as u64;
    assert!(
        allowed >= burst,
        "seed {seed}: {allowed} of {burst} after a reset"
    );
    assert_eq!(
        call(cluster, 2, waiting(request, 3000)).reason,
        Reason::Ok,
        "seed {seed}"
    );
}

#[test]
fn no_interval_has_more_than_the_limit_and_service_returns() {
    let count = std::env::var("LIMITER_SEED_COUNT").map_or(8, |it| it.parse().unwrap());
    (1..=count).for_each(play);
}
