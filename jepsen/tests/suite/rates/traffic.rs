//! Compares what passes with what a single bucket would admit, for rare checks, costly checks, batches
//! and load that moves between edges. It also counts the messages when there are many rates.
//!
//! The tables take millions of checks, so they run in the optimized simulator.

use super::sum;
use tollgate_core::base::time::Mono;
use tollgate_core::model::rate::{Bucket, Rate};
use tollgate_jepsen::sim::{Call, Cluster, Limit, Patience, Tally};

/// Checks come in steps of this many ms.
const STEP_MS: u64 = 10;
/// The accounts begin one after the other within this time.
const BEGIN_MS: u64 = 20_000;
const COUNTED_FROM_MS: u64 = 40_000;

/// The checks of one account at one edge.
#[derive(Clone, Copy, Debug)]
enum Load {
    /// So many per minute at random times, in batches of so many.
    Random(u64, u64),
    /// So many at once, every so many ms.
    Every(u64, u64),
    /// The same, each time at the next edge.
    InTurn(u64, u64),
    /// So many per second, at the next edge every 2 s.
    Moving(u64),
}
use Load::{Every, InTurn, Moving, Random};

/// So many single checks per second at random times.
const fn steady(per_second: u64) -> Load {
    Random(per_second * 60, 1)
}

impl Load {
    /// The number of checks in the step that begins `ms` into a run.
    fn checks(self, cluster: &mut Cluster, edge: usize, ms: u64) -> u64 {
        let mut draw = |per_minute, batch| {
            let comes = |_: &u64| cluster.draw(60_000 * batch) < per_minute;
            batch * (0..STEP_MS).filter(comes).count() as u64
        };
        let has_turn = |turn_ms| u64::from(ms / turn_ms % 3 == edge as u64);
        match self {
            Random(per_minute, batch) => draw(per_minute, batch),
            Every(checks, every_ms) => checks * u64::from(ms.is_multiple_of(every_ms)),
            InTurn(checks, every_ms) => {
                checks * has_turn(every_ms) * u64::from(ms.is_multiple_of(every_ms))
            }
            Moving(per_second) => draw(per_second * 60, 1) * has_turn(2000),
        }
    }
}

/// A rate for each of some accounts, and the load of each edge on every one of them.
#[derive(Clone, Debug)]
struct Traffic {
    seed: u64,
    accounts: u32,
    per_minute: u64,
    burst: u64,
    loads: Vec<Load>,
    call: Call,
    /// For how long the results are counted.
    seconds: u64,
    /// The time that each message takes, if that is not a few ms.
    one_way_ms: Option<u64>,
}

/// One account for twenty minutes.
fn traffic(per_minute: u64, burst: u64, loads: &[Load]) -> Traffic {
    Traffic {
        seed: 1,
        accounts: 1,
        per_minute,
        burst,
        loads: loads.to_vec(),
        call: Call::PLAIN,
        seconds: 1200,
        one_way_ms: None,
    }
}

impl Traffic {
    fn of(mut self, accounts: u32, seconds: u64) -> Self {
        (self.accounts, self.seconds) = (accounts, seconds);
        self
    }

    fn costing(mut self, cost: u64) -> Self {
        self.call.cost = cost;
        self
    }

    fn away(mut self, round_trip_ms: u64) -> Self {
        self.one_way_ms = Some(round_trip_ms / 2);
        self
    }

    fn hurried(mut self) -> Self {
        self.call.patience = Patience::Hurried;
        self
    }

    /// The users stand for customers, so they need shares however rarely they call. A check that
    /// cannot wait has that effect.
    fn make_busy(&self, cluster: &mut Cluster, user: u32) {
        let call = Call {
            patience: Patience::Hurried,
            user: Some(user),
            ..self.call
        };
        (0..self.loads.len()).for_each(|edge| cluster.call(edge, 1, call));
    }

    /// Returns what passed in percent of what one bucket admits, and the tally of each edge.
    fn run(&self) -> (f64, Vec<Tally>) {
        let (per_hour, burst) = (self.per_minute * 60, self.burst);
        let mut cluster = Cluster::for_shares(self.seed, self.loads.len());
        if let Some(ms) = self.one_way_ms {
            cluster.set_edge_distance(ms);
            // An edge believes the shortest of its last four round trips.
            cluster.run_for(5000);
        }
        cluster.set_limit(match self.accounts {
            1 => Limit::Rate(per_hour, burst),
            _ => Limit::RatePerUser(per_hour, burst),
        });
        cluster.run_for(1000);
        let mut full = Bucket::empty(Mono(0), Rate::per_hour(per_hour).unwrap(), burst);
        full.put(Mono(0), burst);
        let (mut buckets, mut ideal) = (vec![full; self.accounts as usize], 0);
        let mut busy = 0;
        for ms in (0..(COUNTED_FROM_MS + self.seconds * 1000) / STEP_MS).map(|it| it * STEP_MS) {
            if ms == COUNTED_FROM_MS {
                ideal = 0;
                cluster.take_tallies();
            }
            let begun = usize::try_from(1 + u64::from(self.accounts) * ms / BEGIN_MS).unwrap();
            while self.accounts > 1 && busy < self.accounts && (busy as usize) < begun {
                self.make_busy(&mut cluster, busy);
                busy += 1;
            }
            for (edge, load) in self.loads.iter().enumerate() {
                for (user, bucket) in (0..).zip(&mut buckets).take(begun) {
                    let checks = load.checks(&mut cluster, edge, ms);
                    ideal += (0..checks)
                        .filter(|_| bucket.take(Mono(ms), self.call.cost))
                        .count();
                    let user = Some(user);
                    cluster.call(edge, checks, Call { user, ..self.call });
                }
            }
            cluster.run_for(STEP_MS);
        }
        let tallies = cluster.take_tallies();
        let percent = |of| sum(&tallies, of) as f64 * 100.0 / ideal as f64;
        let (passed, asked) = (percent(|it| it.passed), percent(|it| it.asked));
        let messages = self.messages(&tallies);
        println!(
            "{self:?}: {passed:.1}% pass, {asked:.1}% by a round trip, {messages:.1} messages/s"
        );
        (passed, tallies)
    }

    /// The messages per second of the busiest edge, in both directions.
    fn messages(&self, tallies: &[Tally]) -> f64 {
        tallies.iter().map(|it| it.messages).max().unwrap() as f64 / self.seconds as f64
    }
}

/// Runs all rows before it fails, so that each prints its result.
#[track_caller]
fn assert_all<T>(rows: impl IntoIterator<Item = T>, holds: impl Fn(T) -> bool) {
    let failed = (rows.into_iter().map(holds).enumerate()).filter(|(_, holds)| !holds);
    assert_eq!(
        failed.map(|(row, _)| row).collect::<Vec<_>>(),
        [0; 0],
        "rows that fail"
    );
}

#[test]
fn a_bandwidth_of_ten_gigabytes_a_second_is_divided_like_any_rate() {
    const GB: u64 = 1_000_000_000;
    // Each check is 100 MB, so the rate allows 6,000 of them a minute.
    assert_all([(1, 99.0), (3, 93.0)], |(times, least)| {
        let loads = [3000, 1000, 200].map(|per_minute| Random(times * per_minute, 1));
        let traffic = traffic(600 * GB, 100 * GB, &loads).costing(GB / 10);
        traffic.of(1, 60).run().0 >= least
    });
}

#[test]
#[ignore = "needs the optimized simulator: `cargo xtask rate-messages`"]
fn customers_who_keep_to_their_rates_are_served() {
    let rows = [
        traffic(60, 10, &[Random(10, 1); 3]),
        traffic(600, 20, &[Random(100, 1); 3]),
        traffic(30_000, 1000, &[Random(100, 1); 3]).costing(50),
        traffic(1800, 30, &[steady(9); 3]),
        traffic(3, 10, &[Every(3, 90_000), steady(0), steady(0)]),
        traffic(6000, 100, &[Every(30, 1000), steady(5), steady(5)]),
        traffic(6000, 100, &[InTurn(25, 500); 3]),
        traffic(6000, 100, &[InTurn(80, 1000); 3]),
        traffic(1800, 30, &[Moving(21); 3]),
    ];
    assert_all(rows, |traffic| traffic.run().0 >= 99.5);
}

#[test]
fn load_that_moves_between_distant_edges_is_served() {
    let moving = |rate, load, ms| traffic(rate * 60, rate, &[Moving(load); 3]).away(ms);
    let rows = [
        (moving(10, 7, 500).of(1, 120), 99.0),
        (moving(50, 35, 350).of(1, 60), 99.0),
        (moving(200, 140, 80).of(1, 30), 99.0),
        // This is what was reached, and not a goal.
        (moving(200, 140, 350).of(1, 30), 95.0),
    ];
    assert_all(rows, |(traffic, least)| traffic.run().0 >= least);
}

/// Nothing is recalled for these, so checks are refused while units lie elsewhere. The bounds are what
/// was reached, and not goals.
#[test]
#[ignore = "needs the optimized simulator: `cargo xtask rate-messages`"]
fn customers_whom_only_shares_serve_get_most_of_their_rates() {
    let rows = [
        (traffic(60_000, 1000, &[Random(24_000, 500); 3]), 55.0),
        (traffic(60_000, 1000, &[Moving(700); 3]), 97.0),
        (traffic(60_000, 1000, &[InTurn(800, 1000); 3]), 85.0),
        (traffic(60, 10, &[Random(10, 1); 3]).hurried(), 83.0),
        (traffic(6000, 100, &[InTurn(25, 500); 3]).hurried(), 98.0),
        (traffic(1800, 30, &[Moving(21); 3]).hurried(), 77.0),
    ];
    assert_all(rows, |(traffic, least)| traffic.run().0 >= least);
}

#[test]
#[ignore = "needs the optimized simulator: `cargo xtask rate-messages`"]
fn a_light_edge_is_served_beside_one_that_presses() {
    let slow = [120, 3, 3].map(|per_minute| Random(per_minute, 1));
    assert!(traffic(10, 10, &slow).run().0 >= 92.0);
    assert_all([Every(1, 15_010), Every(4, 5010)], |light| {
        let (used, tallies) = traffic(6000, 100, &[steady(200), light, steady(0)]).run();
        used >= 92.0 && tallies[1].passed >= tallies[1].refused * 9
    });
}

/// True if 20 rates with so many units per second and this burst are used and fairly divided. The first
/// edge and the others get their checks in batches of so many.
fn is_used((rate, burst): (u64, u64), wants: &[u64], batches: [u64; 2]) -> bool {
    let load = |(edge, want): (usize, &u64)| Random(want * 60, batches[edge.min(1)]);
    let loads: Vec<_> = wants.iter().enumerate().map(load).collect();
    let (used, tallies) = traffic(rate * 60, burst, &loads).of(20, 100).run();
    // One bucket admits the same part at every edge. All but the heaviest get four fifths of that.
    let is_fair = |light: &Tally| {
        light.passed * 5 >= (light.passed + light.refused) * rate / wants.iter().sum::<u64>() * 4
    };
    used >= 92.0 && tallies[1..].iter().all(is_fair)
}

#[test]
#[ignore = "needs the optimized simulator: `cargo xtask rate-messages`"]
fn small_bursts_that_are_pressed_are_used() {
    let rows = [
        ((10, 10), &[20, 1, 1][..]),
        ((10, 10), &[20, 3, 3]),
        ((10, 10), &[20, 2, 2, 2]),
        ((10, 10), &[20, 1, 1, 1, 1]),
        ((10, 10), &[5, 5, 5]),
        ((10, 20), &[8, 2, 2]),
        ((10, 20), &[20, 1, 1, 1, 1, 1, 1]),
        ((10, 6), &[20, 1, 1]),
        ((10, 2), &[15]),
        ((10, 3), &[15]),
        ((10, 4), &[8, 8]),
        ((10, 5), &[8, 8]),
        ((10, 10), &[4, 4, 4]),
        ((10, 10), &[8, 2, 2]),
        ((100, 10), &[40, 40, 40]),
        ((100, 10), &[200, 20, 20]),
        ((100, 20), &[80, 20, 20]),
    ];
    assert_all(rows, |(limit, wants)| is_used(limit, wants, [1, 1]));
}

#[test]
#[ignore = "needs the optimized simulator: `cargo xtask rate-messages`"]
fn rates_that_are_pressed_in_batches_are_used() {
    let mut rows = vec![
        (10, [20, 1, 1], [1, 3]),
        (30, [50, 5, 5], [1, 5]),
        (100, [200, 20, 20], [1, 3]),
        (100, [200, 20, 20], [1, 10]),
        (100, [200, 30, 30], [1, 30]),
        (100, [200, 20, 20], [10, 1]),
        (100, [200, 20, 20], [40, 1]),
        (100, [200, 20, 20], [10, 10]),
    ];
    // With large batches at all edges every cap would overflow, so checks ask until far more is wanted.
    for batch in [10, 30, 50] {
        rows.extend([40, 60, 80, 100, 130, 200].map(|want| (100, [want; 3], [batch; 2])));
    }
    assert_all(rows, |(rate, wants, batches)| {
        is_used((rate, rate), &wants, batches)
    });
}

/// Rates per second and the demand of each edge, at which no check waits for the issuer. They have much
/// room, or are far overdrawn.
const FLAT: [(u64, &[u64]); 6] = [
    (100, &[10]),
    (100, &[10, 10, 10]),
    (10, &[20]),
    (10, &[20, 1, 1]),
    (30, &[20, 20, 20]),
    (100, &[90, 60, 20]),
];

/// True if so many rates with a second's worth of burst are used, with at most so many messages per second.
fn is_cheap(accounts: u32, (rate, wants): (u64, &[u64]), most: f64) -> bool {
    let loads: Vec<_> = wants.iter().copied().map(steady).collect();
    let traffic = traffic(rate * 60, rate, &loads).of(accounts, 40);
    let (used, tallies) = traffic.run();
    used >= 92.0 && traffic.messages(&tallies) <= most
}

#[test]
fn one_rate_takes_few_messages() {
    assert_all(FLAT, |row| is_cheap(1, row, 4.0));
}

#[test]
#[ignore = "needs the optimized simulator: `cargo xtask rate-messages`"]
fn a_hundred_rates_take_no_more_messages() {
    assert_all(FLAT, |row| is_cheap(100, row, 4.0));
}

/// An edge with 10,000 rates has this many of each issuer in the smallest cluster.
#[test]
#[ignore = "takes minutes: `cargo xtask rate-messages`"]
fn thousands_of_rates_take_no_more_messages() {
    // In the last row, a tenth of all accounts moves on each tick.
    let flat = FLAT.into_iter().chain([(30, &[50, 20, 5][..])]);
    // The next test judges the row that is left out.
    assert_all(flat.filter(|row| *row != FLAT[3]), |row| {
        is_cheap(3334, row, 4.0)
    });
}

/// Among thousands of rates of 10 a second, a few leave saturation by chance. Their checks then ask
/// the issuer for three seconds. The count of one run depends on how many do, so the mean is judged.
#[test]
#[ignore = "takes minutes: `cargo xtask rate-messages`"]
fn thousands_of_slow_rates_rarely_leave_saturation() {
    let mut traffic = traffic(600, 10, &[20, 1, 1].map(steady)).of(3334, 40);
    let messages = [1, 2, 3, 4, 5, 6].map(|seed| {
        traffic.seed = seed;
        let (used, tallies) = traffic.run();
        assert!(used >= 92.0, "seed {seed}");
        traffic.messages(&tallies)
    });
    let mean = messages.iter().sum::<f64>() / messages.len() as f64;
    assert!(mean <= 10.0, "{messages:?}");
}

#[test]
#[ignore = "takes minutes: `cargo xtask rate-messages`"]
fn thousands_of_rates_whose_checks_ask_are_used() {
    let asking = [
        (100, [30, 10, 5]),
        (30, [12, 12, 12]),
        (10, [1, 1, 1]),
        (40, [10, 10, 10]),
        (33, [10, 10, 10]),
    ];
    assert_all(asking, |(rate, wants)| {
        is_cheap(3334, (rate, &wants), f64::MAX)
    });
}
