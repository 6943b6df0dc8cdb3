//! Calls that wait for their turn.

use super::{EMPTY_CATALOG, Request, call, customer, per, request, start, waiting};
use futures::channel::oneshot;
use futures::future::select;
use std::cell::RefCell;
use std::pin::pin;
use std::rc::Rc;
use tollgate_edge::Reason;
use tollgate_jepsen::sim::Cluster;

fn spaced(limit: u64) -> Request {
    request("partner", per(limit, "1s").with_burst(1).unwrap())
}

/// The callers that have had a turn, in order.
type Turns = Rc<RefCell<Vec<usize>>>;

/// Starts a caller that waits for so many turns, and fails if it is refused one.
fn line_up(
    cluster: &mut Cluster,
    edge: usize,
    request: Request,
    (number, times): (usize, usize),
    turns: &Turns,
) {
    let turns = turns.clone();
    cluster.spawn(edge, async move |edge| {
        for _ in 0..times {
            assert_eq!(
                edge.limit(&request).await.unwrap().reason,
                Reason::Ok,
                "caller {number}"
            );
            turns.borrow_mut().push(number);
        }
    });
}

#[test]
pub(super) fn thirty_workers_at_two_edges_get_equal_turns() {
    for distance_ms in [0, 175] {
        let (cluster, turns) = (
            &mut start(1, 2, EMPTY_CATALOG, &[spaced(10)]),
            Turns::default(),
        );
        cluster.set_edge_distance(distance_ms);
        cluster.run_for(5000);
        for worker in 0..30 {
            // The second edge has five times the workers of the first.
            line_up(
                cluster,
                usize::from(worker >= 5),
                waiting(spaced(10), 10_000),
                (worker, 100),
                &turns,
            );
        }
        cluster.run_for(30_000);
        let turns = turns.borrow();
        assert!((285..=304).contains(&turns.len()), "{} turns", turns.len());
        for worker in 0..30 {
            let own = turns.iter().filter(|it| **it == worker).count();
            assert!((9..=11).contains(&own), "worker {worker} had {own} turns");
        }
    }
}

#[test]
fn turns_keep_the_order_of_arrival_through_lost_answers_a_move_and_a_crash() {
    let (cluster, turns) = (
        &mut start(1, 2, EMPTY_CATALOG, &[spaced(1)]),
        Turns::default(),
    );
    for number in 0..25 {
        line_up(
            cluster,
            number % 2,
            waiting(spaced(1), 60_000),
            (number, 1),
            &turns,
        );
        cluster.run_for(30);
    }
    cluster.lose_bucket_answers();
    cluster.run_for(400);
    cluster.heal();
    cluster.run_for(3000);
    cluster.move_slot(&customer(spaced(1)));
    cluster.run_for(5000);
    cluster.kill_node(cluster.issuer_of(&customer(spaced(1))));
    cluster.run_for(45_000);
    let turns = turns.borrow();
    assert_eq!(turns.len(), 25);
    // A new issuer may give the turns of its first second to whoever has reached it by then.
    let late = turns
        .iter()
        .enumerate()
        .filter(|(place, number)| place > &(**number + 2));
    assert_eq!(late.count(), 0, "{turns:?}");
}

#[test]
fn a_turn_that_comes_too_late_is_refused_at_once_and_nobody_passes_the_line() {
    let (cluster, turns) = (
        &mut start(1, 2, EMPTY_CATALOG, &[spaced(1)]),
        Turns::default(),
    );
    (0..4).for_each(|number| line_up(cluster, 0, waiting(spaced(1), 5000), (number, 1), &turns));
    cluster.run_for(50);
    for request in [waiting(spaced(1), 2000), spaced(1)] {
        let before = cluster.now();
        let refused = call(cluster, 1, request);
        assert_eq!(
            (refused.reason, cluster.now() - before < 50),
            (Reason::RateLimited, true)
        );
        assert!(
            (3800..=4000).contains(&refused.retry_after_ms.unwrap()),
            "{refused:?}"
        );
    }
}

#[test]
fn the_turn_of_a_caller_that_has_left_goes_to_the_next() {
    let (cluster, request) = (
        &mut start(1, 2, EMPTY_CATALOG, &[spaced(1)]),
        waiting(spaced(1), 60_000),
    );
    assert!(call(cluster, 0, request).is_allowed());
    let leaving = [(); 10].map(|()| {
        let (leave, left) = oneshot::channel::<()>();
        cluster.spawn(0, async move |edge| {
            drop(select(pin!(edge.limit(&request)), left).await);
        });
        leave
    });
    cluster.run_for(100);
    drop(leaving);
    cluster.with(0, |_| ());
    let before = cluster.now();
    assert!(call(cluster, 1, request).is_allowed());
    assert!(cluster.now() - before < 1000, "{}", cluster.now() - before);

    // The calls of a killed edge lose their turns after a few seconds.
    (0..30).for_each(|number| line_up(cluster, 0, request, (number, 1), &Turns::default()));
    cluster.run_for(100);
    cluster.kill_edge(0);
    let before = cluster.now();
    assert!(call(cluster, 1, request).is_allowed());
    assert!(cluster.now() - before < 5000, "{}", cluster.now() - before);
}

#[test]
fn a_waiting_call_gets_the_units_of_the_shares_and_the_shares_come_back() {
    let hot = request("hot", per(1000, "1s"));
    let cluster = &mut start(1, 2, EMPTY_CATALOG, &[hot]);
    let asks_of_a_run = |cluster: &mut Cluster| {
        let before = cluster.with(0, |edge| edge.status().traffic.asks);
        for _ in 0..500 {
            assert!(call(cluster, 0, hot).is_allowed());
            cluster.run_for(10);
        }
        cluster.with(0, |edge| edge.status().traffic.asks) - before
    };
    asks_of_a_run(cluster);
    assert_eq!(asks_of_a_run(cluster), 0);
    let mut large = waiting(hot, 200);
    large.cost = 900;
    assert!(call(cluster, 1, large).is_allowed());
    asks_of_a_run(cluster);
    assert_eq!(asks_of_a_run(cluster), 0);
}
