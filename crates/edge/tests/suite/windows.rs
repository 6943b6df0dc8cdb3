//! Tests of checks that continue while a daily window ends.

use crate::world::{World, limit, until};
use tollgate_core::base::ids::Units;
use tollgate_core::base::time::LedgerTime;
use tollgate_core::model::account::Per;
use tollgate_core::model::catalog::{Allowance, Limit, Overage, Quota};
use tollgate_core::model::window::Window;
use tollgate_edge::{CheckRequest, Reason};

/// 2026-12-18T00:00:00Z.
const MIDNIGHT: LedgerTime = LedgerTime(1_797_552_000_000);
/// How long before it the edge starts.
const BEFORE_MS: u64 = 3000;

pub(crate) fn daily(units: Units) -> Limit {
    let (window, overage) = (Window::Day, Overage::Reject);
    Limit {
        allowance: Allowance::Quota(Quota {
            units,
            window,
            overage,
        }),
        ..limit("daily", Per::Customer, 0)
    }
}

fn world_before_midnight() -> World {
    let world = World::with_nodes(1);
    let mut state = world.state();
    let elapsed = state.time().since_ms(state.begins);
    state.begins = LedgerTime(MIDNIGHT.0 - BEFORE_MS - elapsed);
    drop(state);
    world
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_new_day_begins_for_a_caller_in_use_without_a_check_that_waits() {
    let world = world_before_midnight();
    let key = world.state().add_customer("acme", &[daily(1_000_000)]);
    let edge = world.edge("e").await;
    let request = CheckRequest::new(&key);
    let mut admitted = 0;
    // Until the edge knows how much is used, at the pace of what follows: who takes all that comes
    // may end with an empty cell.
    while world.state().time().plus_ms(1000) < MIDNIGHT {
        assert!(edge.check_or_wait(&request).await.is_allowed());
        admitted += 1;
        tokio::time::sleep(std::time::Duration::from_millis(2)).await;
    }
    until("the day is over", || {
        let decision = edge.check(&request);
        let time = world.state().time();
        assert_eq!(decision.reason(), Reason::Ok, "at {time:?}");
        admitted += 1;
        time > MIDNIGHT.plus_ms(1000)
    })
    .await;
    let decision = edge.check(&request);
    let day = 24 * 3_600_000;
    let reset_ms = decision.limits().next().unwrap().reset_ms.unwrap();
    assert!((day - 60_000..day).contains(&reset_ms), "{reset_ms}");
    let settled = || {
        let state = world.state();
        let days = state.ledger.accounts().map(|(account, row)| {
            let window = account.parts().window;
            (window.start(), row.settled)
        });
        days.collect::<Vec<_>>()
    };
    until("all is settled", || {
        let sum: Units = settled().iter().map(|(_, units)| units).sum();
        sum > admitted
    })
    .await;
    let days = settled();
    assert_eq!(days.len(), 2, "{days:?}");
    assert_eq!(days[1].0, MIDNIGHT);
    assert!(days.iter().all(|(_, units)| *units > 0), "{days:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_quota_that_was_used_up_is_there_again_with_the_new_day_and_never_sooner() {
    let world = world_before_midnight();
    let key = world.state().add_customer("acme", &[daily(3)]);
    let edge = world.edge("e").await;
    let request = CheckRequest::new(&key);
    for _ in 0..3 {
        assert!(edge.check_or_wait(&request).await.is_allowed());
    }
    let decision = edge.check_or_wait(&request).await;
    assert_eq!(decision.reason(), Reason::QuotaExceeded);
    let reset_ms = decision.limits().next().unwrap().reset_ms.unwrap();
    assert!(reset_ms <= BEFORE_MS + 100, "{reset_ms}");
    let mut first = None;
    until("units are there again", || {
        let allowed = edge.check(&request).is_allowed();
        if allowed {
            first = Some(world.state().time());
        }
        allowed
    })
    .await;
    assert!(first >= Some(MIDNIGHT), "{first:?}");
    assert!(edge.check_or_wait(&request).await.is_allowed());
    assert!(edge.check_or_wait(&request).await.is_allowed());
    assert_eq!(
        edge.check_or_wait(&request).await.reason(),
        Reason::QuotaExceeded
    );
}
