//! Measures how many round trips an edge makes for leases while its quotas are far from used up.

use super::Figure;
use super::world::{Commit, Setup, World};
use super::zipf::Zipf;
use tollgate_core::base::ids::Units;

/// Nobody comes near its end.
const QUOTA: Units = 1_000_000_000;

/// So long after the last check every one is answered.
const SETTLE_MS: u64 = 3000;

const ONE_PER_MS: u64 = 10;
const ONE_CHECKS: u64 = 1_000_000;

const MANY_ACCOUNTS: usize = 100_000;
const MANY_PER_MS: u64 = 100;
const MANY_CHECKS: u64 = 20_000_000;

const QUIET_GAP_MS: u64 = 120_000;
const QUIET_CHECKS: u64 = 200;

fn world(callers: usize) -> World {
    let setup = Setup {
        edges: 1,
        callers,
        quota: QUOTA,
        commit: Commit::Far,
        day_left_ms: None,
    };
    World::new(1, setup)
}

/// How many round trips the edge made for its checks, every one of which was admitted.
fn figure(world: &World, of: &str, checks: u64, most: u64) -> Figure {
    let tally = world.tally();
    assert_eq!(tally.admitted, checks, "{tally:?}");
    let hundredths = tally.round_trips * 100_000 / checks;
    Figure {
        text: format!(
            "{of}, one edge: {}.{:02} round trips for 1,000 checks (at most {most})",
            hundredths / 100,
            hundredths % 100
        ),
        is_met: hundredths <= most * 100,
    }
}

/// So many checks each millisecond, by Zipf's law.
fn busy(callers: usize, per_ms: u64, checks: u64) -> World {
    let mut world = world(callers);
    let zipf = Zipf::new(callers);
    for _ in 0..checks / per_ms {
        for _ in 0..per_ms {
            let caller = zipf.draw(&mut world.rng);
            world.check(0, caller);
        }
        world.run_until(world.now + 1);
    }
    // The last answers are on their way.
    world.run_until(world.now + SETTLE_MS);
    world
}

/// One busy account.
pub(super) fn one_account() -> Figure {
    let world = busy(1, ONE_PER_MS, ONE_CHECKS);
    let of = format!("one account, {} checks/s", ONE_PER_MS * 1000);
    figure(&world, &of, ONE_CHECKS, 1)
}

/// An account that is used now and then.
pub(super) fn quiet_account() -> Figure {
    let mut world = world(1);
    for _ in 0..QUIET_CHECKS {
        world.check(0, 0);
        world.run_until(world.now + QUIET_GAP_MS);
    }
    let of = format!("one account, a check every {} s", QUIET_GAP_MS / 1000);
    figure(&world, &of, QUIET_CHECKS, 200)
}

/// Many accounts, with the question of whom each key is.
pub(super) fn many_accounts() -> Figure {
    let world = busy(MANY_ACCOUNTS, MANY_PER_MS, MANY_CHECKS);
    let of = format!(
        "{MANY_ACCOUNTS} accounts by Zipf's law, {} checks/s, {MANY_CHECKS} in all",
        MANY_PER_MS * 1000
    );
    figure(&world, &of, MANY_CHECKS, 20)
}
