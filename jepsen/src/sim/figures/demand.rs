//! Measures how many round trips an edge makes for leases while its quotas are far from used up.

use super::Figure;
use super::trial::{Setup, Trial};
use super::zipf::Zipf;

/// So long after the last check every one is answered.
const SETTLE_MS: u64 = 3000;

const ONE_PER_MS: u64 = 10;
pub(super) const ONE_CHECKS: u64 = 1_000_000;

const MANY_ACCOUNTS: usize = 100_000;
const MANY_PER_MS: u64 = 100;
const MANY_CHECKS: u64 = 20_000_000;

const QUIET_GAP_MS: u64 = 120_000;
pub(super) const QUIET_CHECKS: u64 = 200;

/// How many round trips the edge made for its checks, every one of which was admitted.
fn figure(mut trial: Trial, of: &str, checks: u64, most: u64) -> Figure {
    assert_eq!(trial.tally().admitted, checks, "{:?}", trial.tally());
    let hundredths = trial.traffic().asked * 100_000 / checks;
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
fn busy(callers: usize, per_ms: u64, checks: u64) -> Trial {
    let mut trial = Trial::start(Setup::new(1, callers));
    let zipf = Zipf::new(callers);
    trial.load(checks / per_ms, per_ms * 1000, |rng| (0, zipf.draw(rng)));
    trial.run_for(SETTLE_MS);
    trial
}

/// One busy account.
pub(super) fn one_account(checks: u64) -> Figure {
    let trial = busy(1, ONE_PER_MS, checks);
    let of = format!("one account, {} checks/s", ONE_PER_MS * 1000);
    figure(trial, &of, checks, 1)
}

/// An account that is used now and then.
pub(super) fn quiet_account(checks: u64) -> Figure {
    let mut trial = Trial::start(Setup::new(1, 1));
    for _ in 0..checks {
        trial.check(0, 0);
        trial.run_for(QUIET_GAP_MS);
    }
    let of = format!("one account, a check every {} s", QUIET_GAP_MS / 1000);
    figure(trial, &of, checks, 200)
}

/// Many accounts, with the question of whom each key is.
pub(super) fn many_accounts() -> Figure {
    let trial = busy(MANY_ACCOUNTS, MANY_PER_MS, MANY_CHECKS);
    let of = format!(
        "{MANY_ACCOUNTS} accounts by Zipf's law, {} checks/s, {MANY_CHECKS} in all",
        MANY_PER_MS * 1000
    );
    figure(trial, &of, MANY_CHECKS, 20)
}
