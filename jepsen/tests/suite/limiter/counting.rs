//! Calls that do not wait: their counts, resets, refunds and rules, and what callers cannot do to others.

use super::{EMPTY_CATALOG, Request, call, customer, exhaust, per, request, reset, start, waiting};
use tollgate_core::model::subject_memory::SubjectBudgets;
use tollgate_core::protocol::message::EdgeMessage;
use tollgate_edge::{CheckRequest, LimitError, LimitRequest, LimitResult, Reason};
use tollgate_jepsen::sim::{Cluster, Rng};

fn peek(mut request: Request) -> Request {
    request.peek = true;
    request
}

#[test]
fn a_quiet_identifier_is_exact_at_two_edges_and_leaves_nothing_in_the_ledger() {
    // One call in 45 minutes is no whole number of calls in an hour.
    for (limit, period, unit_ms) in [(5, "15m", 180_000), (1, "45m", 2_700_000), (3, "7s", 2334)] {
        let login = request("a@example.com", per(limit, period));
        let cluster = &mut start(1, 2, EMPTY_CATALOG, &[login]);
        assert_eq!(call(cluster, 1, peek(login)).remaining, limit);
        for used in 1..=limit {
            let result = call(cluster, usize::from(used % 2 == 0), login);
            assert_eq!(
                (result.reason, result.remaining),
                (Reason::Ok, limit - used)
            );
            assert!(result.reset_ms.abs_diff(used * unit_ms) < 100, "{result:?}");
        }
        for request in [peek(login), login] {
            let refused = call(cluster, 0, request);
            assert_eq!(
                (refused.reason, refused.remaining),
                (Reason::RateLimited, 0)
            );
            assert!(
                refused.retry_after_ms.unwrap().abs_diff(unit_ms) < 100,
                "{refused:?}"
            );
        }
        cluster.run_for(unit_ms.min(180_000) * 102 / 100);
        assert_eq!(exhaust(cluster, login), usize::from(unit_ms <= 180_000));
        assert_eq!(cluster.ledger().accounts().count(), 0);
    }
}

#[test]
fn a_busy_identifier_is_answered_from_memory() {
    let hot = request("hot", per(1000, "1s"));
    let cluster = &mut start(1, 2, EMPTY_CATALOG, &[hot]);
    for round in 0..1000 {
        if round == 500 {
            cluster.take_sent();
        }
        assert!((0..2).all(|edge| call(cluster, edge, hot).is_allowed()));
        cluster.run_for(10);
    }
    let asks = cluster
        .take_sent()
        .into_iter()
        .map(|(.., message)| match message {
            EdgeMessage::Demand(demand) => demand.slots.iter().map(|it| it.asks.len()).sum(),
            EdgeMessage::Report(_) | EdgeMessage::DatedReport(..) => {
                panic!("a bucket reports nothing")
            }
            _ => 0,
        });
    assert_eq!(asks.sum::<usize>(), 0);
}

#[test]
pub(super) fn a_reset_reaches_the_shares_and_the_refusals_of_every_edge() {
    let (quiet, busy) = (
        request("quiet", per(3, "1h")),
        request("busy", per(1000, "1h")),
    );
    let cluster = &mut start(1, 3, EMPTY_CATALOG, &[quiet, busy]);
    assert_eq!(exhaust(cluster, quiet), 3);
    reset(cluster, 2, quiet);
    cluster.run_for(10);
    assert_eq!(exhaust(cluster, quiet), 3);

    // These calls come from shares, which a reset must fill too.
    for _ in 0..150 {
        assert!((0..2).all(|edge| call(cluster, edge, busy).is_allowed()));
        cluster.run_for(10);
    }
    reset(cluster, 2, busy);
    assert_eq!(call(cluster, 2, peek(busy)).remaining, 1000);
    assert!((1000..=1005).contains(&exhaust(cluster, busy)));
}

#[test]
fn a_refund_counts_once_although_its_answer_is_lost_and_never_exceeds_the_limit() {
    for period in ["1h", "1d"] {
        let mut request = request("tokens", per(10, period));
        let cluster = &mut start(1, 2, EMPTY_CATALOG, &[request]);
        let refund = |mut request: Request, cost| {
            request.cost = cost;
            async move |edge: tollgate_edge::Edge| edge.refund_limit(&request).await
        };
        cluster.wait(0, refund(request, 7)).unwrap();
        request.cost = 10;
        assert!(call(cluster, 0, request).is_allowed());
        request.cost = 1;
        cluster.lose_bucket_answers();
        let refunded = cluster.spawn(0, refund(request, 3));
        cluster.run_for(900);
        cluster.heal();
        cluster.run_for(900);
        assert_eq!(refunded.take(), Some(Ok(())));
        assert_eq!(call(cluster, 0, peek(request)).remaining, 3, "{period}");
        assert_eq!(exhaust(cluster, request), 3, "{period}");
    }
}

#[test]
fn a_long_period_is_an_exact_quota_that_nobody_is_billed_for() {
    let daily = request("a", per(100, "1d"));
    let cluster = &mut start(1, 2, EMPTY_CATALOG, &[daily]);
    assert_eq!(exhaust(cluster, daily), 100);
    cluster.run_for(5000);
    let refused = call(cluster, 0, daily);
    let midnight_ms = 86_400_000 - cluster.time().0 % 86_400_000;
    assert_eq!(
        (refused.reason, refused.remaining),
        (Reason::QuotaExceeded, 0)
    );
    assert!(refused.reset_ms.abs_diff(midnight_ms) < 1000, "{refused:?}");
    let ledger = cluster.ledger();
    assert_eq!(
        ledger.accounts().map(|(_, row)| row.settled).sum::<u64>(),
        100
    );
    assert_eq!((ledger.suspense_units(), ledger.newest_event()), (0, 0));

    let errors = cluster.wait(0, async move |edge| {
        (
            edge.reset_limit(&daily).await,
            edge.limit(&waiting(daily, 1)).await.map(drop),
        )
    });
    assert_eq!(
        errors,
        (Err(LimitError::NotABucket), Err(LimitError::NotABucket))
    );
    cluster.sleep(midnight_ms);
    cluster.run_for(30_000);
    assert_eq!(exhaust(cluster, daily), 100);
}

#[test]
fn rules_override_calls_and_change_live() {
    let catalog = |limit: u64| {
        format!(
            r#"[[namespace]]
            id = "api"
            rule = [
              {{ match = "root@*", unlimited = true }},
              {{ match = "*@example.com", limit = {limit}, period = "1h" }},
              {{ match = "trial", shadow = true }},
            ]"#
        )
    };
    let [root, member, trial, other] =
        ["root@example.com", "a@example.com", "trial", "b"].map(|it| request(it, per(2, "1h")));
    let cluster = &mut start(1, 2, &catalog(7), &[member, trial, other]);
    assert_eq!((exhaust(cluster, member), exhaust(cluster, other)), (7, 2));
    assert!((0..5).all(|_| call(cluster, 0, root).limit.is_none()));
    let reasons = [(); 3].map(|()| call(cluster, 0, trial).reason);
    assert_eq!(reasons, [Reason::Ok, Reason::Ok, Reason::Shadow]);
    let without_limit = cluster.wait(0, async |edge| {
        edge.limit(&LimitRequest::new("api", "b")).await
    });
    assert_eq!(without_limit, Err(LimitError::NoLimit));

    cluster.apply(&catalog(0));
    cluster.run_for(1000);
    let refused = call(cluster, 1, member);
    assert_eq!(
        (refused.reason, refused.retry_after_ms),
        (Reason::RateLimited, None)
    );
    cluster.apply(r#"namespace = [{ id = "api", remove = true }]"#);
    cluster.run_for(1000);
    assert_eq!(exhaust(cluster, member), 2);
}

#[test]
fn an_outage_refuses_unless_the_namespace_says_otherwise_and_a_crash_refunds() {
    let closed = request("a", per(3, "1h"));
    let mut open = closed;
    open.namespace = "open";
    let cluster = &mut start(
        1,
        2,
        r#"namespace = [{ id = "open", on_unavailable = "allow" }]"#,
        &[closed, open],
    );
    assert_eq!(exhaust(cluster, closed), 3);
    cluster.move_slot(&customer(closed));
    cluster.run_for(3000);
    assert_eq!(
        exhaust(cluster, closed),
        0,
        "a planned move keeps the level"
    );
    let issuer = cluster.issuer_of(&customer(closed));
    cluster.kill_node(issuer);
    cluster.run_for(15_000);
    assert_eq!(exhaust(cluster, closed), 3);

    // The edge knows that the first identifier has used its limit, and says so during an outage too.
    let closed = request("b", per(3, "1h"));
    cluster.cut_off(0, 600_000);
    for pause_ms in [0, 120_000] {
        cluster.run_for(pause_ms);
        assert_eq!(
            [closed, open].map(|it| call(cluster, 0, it).reason),
            [Reason::Unavailable, Reason::Emergency]
        );
    }
    let before = cluster.now();
    assert!(call(cluster, 0, waiting(open, 60_000)).is_allowed());
    assert_eq!(cluster.now(), before, "a known outage delays nobody");
}

#[test]
fn invented_limits_meet_the_budget_and_leave_room_for_customers() {
    const CATALOG: &str = r#"
        customer = [{ id = "acme" }]
        license = [{ id = "acme", customer = "acme", plan = "pro" }]
        plan = [{ id = "pro", limit = [{ name = "each", per = "user", rate = "5/h" }] }]
    "#;
    let first = request("a", per(1, "1h"));
    let cluster = &mut start(1, 1, CATALOG, &[first]);
    let key = cluster.add_key("acme", "acme");
    while cluster.issuer_of("acme") != cluster.issuer_of(&customer(first)) {
        cluster.move_slot("acme");
    }
    cluster.run_for(15_000);
    let budgets = SubjectBudgets {
        rates: 1 << 20,
        ..SubjectBudgets::default()
    };
    (0..3).for_each(|node| cluster.set_subject_budgets(node, budgets));
    let reasons = Vec::from_iter((1..=600).map(|limit| {
        call(
            cluster,
            0,
            first.with_limit(per(limit, "1h").with_burst(1).unwrap()),
        )
        .reason
    }));
    let admitted = reasons.iter().filter(|it| **it == Reason::Ok).count();
    assert!((400..600).contains(&admitted), "{admitted}");
    assert_eq!(reasons.last(), Some(&Reason::Unavailable));
    assert_eq!(
        call(cluster, 0, first).reason,
        Reason::RateLimited,
        "a known identifier is still decided"
    );
    for user in 0..1000 {
        let key = key.clone();
        let check = async move |edge: tollgate_edge::Edge| {
            edge.check_or_wait(&CheckRequest::new(&key).by_user(&user.to_string()))
                .await
                .reason()
        };
        assert_eq!(cluster.wait(0, check), Reason::Ok);
    }
}

/// Makes as many calls as the limit allows, in groups at random edges. Returns how many were allowed.
fn in_parallel(cluster: &mut Cluster, rng: &mut Rng, request: Request) -> u64 {
    let (group, pause_ms) = (rng.pick(&[1, 4, 15, 50]), rng.pick(&[1, 4, 15]));
    let (mut calls, mut edge) = (Vec::new(), 0);
    for _ in 0..request.limit.unwrap().limit() {
        calls.push(cluster.spawn(edge, async move |edge| edge.limit(&request).await));
        if rng.below(group) == 0 {
            edge = rng.index(2);
            cluster.run_for(rng.below(pause_ms + 1));
        }
    }
    cluster.run_for(2500);
    let results = calls.iter().map(|it| it.take().unwrap().unwrap());
    results.filter(LimitResult::is_allowed).count() as u64
}

#[test]
fn parallel_calls_at_two_near_edges_get_the_whole_limit() {
    let mut short = Vec::new();
    for seed in 1..=3 {
        let rng = &mut Rng::stream(seed, "parallel");
        let limits = (0..20).map(|_| per(rng.pick(&[30, 100, 400]), rng.pick(&["1m", "1h"])));
        let requests = Vec::from_iter(
            limits
                .zip(0..)
                .map(|(it, at)| request(&format!("{at}"), it)),
        );
        let cluster = &mut start(seed, 2, EMPTY_CATALOG, &requests);
        cluster.set_edge_distance(rng.pick(&[0, 10]));
        for request in requests {
            let (limit, allowed) = (
                request.limit.unwrap().limit(),
                in_parallel(cluster, rng, request),
            );
            short.extend((allowed != limit).then_some((seed, allowed, limit)));
        }
    }
    assert_eq!(short, []);
}

#[test]
fn a_flood_of_new_quotas_reaches_the_log_in_turns() {
    let requests = Vec::from_iter((0..400).map(|at| request(&format!("{at}"), per(100, "1d"))));
    let cluster = &mut start(1, 1, EMPTY_CATALOG, &requests);
    let begin = |it| cluster.spawn(0, async move |edge| edge.limit(&it).await.unwrap());
    let mut calls = Vec::from_iter(requests.iter().copied().map(begin));
    while !calls.is_empty() {
        cluster.run_for(1);
        calls.retain(|it| it.take().inspect(|it| assert!(it.is_allowed())).is_none());
        let answered = requests.len() - calls.len();
        assert!(cluster.ledger().accounts().count() <= answered + 128);
    }
}

#[test]
fn a_first_call_passes_although_the_answer_to_its_ask_is_lost() {
    let once = request("a", per(1, "1h"));
    let cluster = &mut start(1, 1, EMPTY_CATALOG, &[once]);
    assert!(call(cluster, 0, peek(once)).is_allowed());
    cluster.cut_answers(0, cluster.issuer_of(&customer(once)), 200);
    let reasons = [0, 0].map(|edge| call(cluster, edge, once).reason);
    assert_eq!(reasons, [Reason::Ok, Reason::RateLimited]);
}
