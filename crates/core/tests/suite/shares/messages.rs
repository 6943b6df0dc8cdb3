//! Counts the messages between an issuer and each of its edges when there are many rates.

use crate::shares::traffic::{STEP_MS, Traffic, percent};

/// So many rates, with a second's worth of burst, are each wanted so many times a second at each
/// edge. Answers the messages a second of the busiest pair, both ways, and what passed of what
/// could, in percent.
fn measure(accounts: u32, per_second: u64, wants: &[u64]) -> (f64, f64) {
    let traffic = Traffic {
        accounts,
        per_hour: per_second * 3600,
        burst: per_second,
        edges: wants.len(),
        checks: &|edge, _, chance| chance.percent(wants[edge] * STEP_MS / 10).into(),
        cost: 1,
        waits: true,
        seconds: 40,
    };
    let tallies = traffic.run();
    let most = tallies.iter().map(|tally| tally.messages).max().unwrap();
    let messages = most as f64 / traffic.seconds as f64;
    let used = percent(&tallies, |tally| tally.passed);
    println!(
        "{accounts} rates of {per_second}/s, each wanted {wants:?}: {messages:.2} messages a second, {used:.2} % passed of what could"
    );
    (messages, used)
}

/// Rates a second and what each edge wants of them, where no check waits for the issuer: with much
/// room, or far overdrawn.
const FLAT: [(u64, &[u64]); 6] = [
    (100, &[10]),
    (100, &[10, 10, 10]),
    (10, &[20]),
    (10, &[20, 1, 1]),
    (30, &[20, 20, 20]),
    (100, &[90, 60, 20]),
];

fn stay_flat(accounts: u32) {
    for (rate, wants) in FLAT {
        let (messages, used) = measure(accounts, rate, wants);
        assert!(messages <= 4.0 && used >= 92.0);
    }
}

#[test]
fn figures_of_messages_stay_flat_over_many_rates() {
    stay_flat(1);
    stay_flat(100);
}

/// What an edge with 10,000 rates has of each issuer in the smallest cluster.
#[test]
#[ignore = "takes minutes: `cargo xtask rate-messages`"]
fn figures_of_messages_stay_flat_over_thousands_of_rates() {
    const ACCOUNTS: u32 = 3334;
    stay_flat(ACCOUNTS);
    // A tenth of all accounts moves on each beat.
    let (messages, used) = measure(ACCOUNTS, 30, &[50, 20, 5]);
    assert!(messages <= 4.0 && used >= 92.0);
    println!("Checks ask here, so only what passes is judged (docs/internals/rates.md):");
    for (rate, wants) in [
        (100, [30, 10, 5]),
        (30, [12, 12, 12]),
        (10, [1, 1, 1]),
        (40, [10, 10, 10]),
        (33, [10, 10, 10]),
    ] {
        let (_, used) = measure(ACCOUNTS, rate, &wants);
        assert!(used >= 92.0);
    }
}
