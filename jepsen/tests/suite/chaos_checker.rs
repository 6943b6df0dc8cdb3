//! Each test changes one thing in a good run, and expects the checker to name the broken promise.

use std::process::Command;
use tollgate::chaos::report::{Property, Status};
use tollgate_jepsen::chaos::catalog::{Catalog, DAYS, HOT, Per, Window};
use tollgate_jepsen::chaos::evidence::Requirement as Needs;
use tollgate_jepsen::chaos::evidence::{
    Books, Change, Digest, EdgeKill, Evidence, Injected, Outcome, Recovery, Request, Restore, Row,
    Sample, Timed, What,
};
use tollgate_jepsen::chaos::{checker, saved};

const SECOND: u64 = 1_000_000;

/// A customer of a campaign with a quota of 100 requests, and its position.
const STRICT: &str = "strict-2";
const CUSTOMER: usize = 2;

const USED_UP: Outcome = Outcome::Refused("quota_exceeded");

struct Run {
    evidence: Evidence,
    requests: Vec<Request>,
}

impl Run {
    fn new(catalog: Catalog, requirements: &[Needs]) -> Self {
        let books = Books {
            usage: [].into(),
            rows: Vec::new(),
            suspense: 0,
            credits: [].into(),
            keys: (0..catalog.keys.len()).map(|key| (key, false)).collect(),
            audited: [].into(),
            audit: Ok(String::new()),
            reconciliation: Ok(String::new()),
        };
        let evidence = Evidence {
            catalog,
            requirements: requirements.to_vec(),
            midnight_us: 25 * SECOND,
            books: Some(books),
            ..Evidence::default()
        };
        let requests = Vec::new();
        Self { evidence, requests }
    }

    /// A campaign in which `STRICT` uses its whole quota in the tenth second.
    fn good() -> Self {
        let mut run = Self::new(Catalog::of_campaign(1), &[]);
        run.admit(STRICT, 100, 10);
        run
    }

    /// A scenario in which edge 1 has a fault from second 10 to second 13.
    fn scenario(requirement: Needs) -> Self {
        let mut run = Self::new(Catalog::of_scenario(1, false), &[requirement]);
        run.evidence.faults.push(Injected {
            kind: String::new(),
            victims: vec!["edge-1".to_owned()],
            detail: String::new(),
            from_us: 10 * SECOND,
            to_us: 13 * SECOND,
        });
        run
    }

    fn books(&mut self) -> &mut Books {
        self.evidence.books.as_mut().unwrap()
    }

    /// The first row of the ledger.
    fn row(&mut self) -> &mut Row {
        &mut self.books().rows[0]
    }

    fn metered(&mut self, customer: &str) -> &mut u64 {
        &mut self.books().usage.entry(customer.to_owned()).or_default()[0]
    }

    /// Sets what is metered for `STRICT`, and settled on its account.
    fn bill(&mut self, units: u64) {
        *self.metered(STRICT) = units;
        self.row().settled = units;
    }

    fn request(&mut self, customer: &str, at_s: u64, outcome: Outcome) -> &mut Request {
        self.requests.push(Request {
            sent_us: at_s * SECOND,
            answered_us: at_s * SECOND + 1,
            edge: 1,
            key: self.evidence.catalog.key_of(customer).unwrap(),
            cost: [1, 0, 0],
            outcome,
            is_overage: false,
        });
        self.requests.last_mut().unwrap()
    }

    /// Admits `count` requests, meters them, and settles them on all their accounts.
    fn admit(&mut self, customer: &str, count: u64, at_s: u64) {
        for _ in 0..count {
            self.request(customer, at_s, Outcome::Ok);
        }
        *self.metered(customer) += count;
        let key = self.evidence.catalog.key_of(customer).unwrap();
        for quota in self.evidence.catalog.owner(key).quotas.clone() {
            let subject = match quota.per {
                Per::Key => format!("-/key={}", self.evidence.catalog.keys[key].id),
                Per::License => format!("{customer}/license"),
                _ => "-/customer".to_owned(),
            };
            let window = match quota.window {
                Window::Day => DAYS[usize::from(at_s >= 25)],
                _ => "open",
            };
            let account = format!("live/{customer}/{subject}/{}/{window}", quota.name());
            let rows = &mut self.books().rows;
            match rows.iter_mut().find(|row| row.account == account) {
                Some(row) => row.settled += count,
                None => rows.push(Row {
                    account,
                    settled: count,
                    limit: Some(quota.units),
                    ..Row::default()
                }),
            }
        }
    }

    /// Records an acknowledged and audited change, without applying it to the books.
    fn change(&mut self, what: What, at_s: u64) {
        let reason = format!("{what:?}");
        self.books().audited.insert(reason.clone());
        let (sent_us, acknowledged_us) = (at_s * SECOND, Some(at_s * SECOND + 1));
        self.evidence.changes.push(Change {
            what,
            reason,
            sent_us,
            acknowledged_us,
        });
    }

    fn revoke(&mut self, customer: &str, at_s: u64) {
        let key = self.evidence.catalog.key_of(customer).unwrap();
        self.change(What::RevokeKey(key), at_s);
        self.books().keys.insert(key, true);
    }

    fn kill_edge(&mut self, edge: u64, at_s: u64) {
        let (before_us, after_us) = (at_s * SECOND, at_s * SECOND + 1);
        self.evidence.edge_kills.push(EdgeKill {
            edge,
            before_us,
            after_us,
        });
    }

    fn restore(&mut self, backup_s: u64) {
        self.evidence.restores.push(Restore {
            backup_us: backup_s * SECOND,
            lost_us: (backup_s + 10) * SECOND,
            recovered_us: (backup_s + 15) * SECOND,
        });
    }

    fn judge(&self) -> Vec<Property> {
        let mut requests = self.requests.clone();
        requests.sort_by_key(|request| request.answered_us);
        checker::judge(&checker::Run::new(&self.evidence, &requests)).properties
    }

    /// Expects exactly these promises to be broken. Each is given by some words of its name.
    #[track_caller]
    fn breaks(&self, expected: &[&str]) {
        let mut broken = self.judge();
        broken.retain(|property| property.violation_count > 0);
        assert_eq!(broken.len(), expected.len(), "{broken:#?}");
        for (property, words) in broken.iter().zip(expected) {
            assert!(property.name.contains(words), "{property:#?}");
        }
    }

    fn status(&self, words: &str) -> Status {
        let mut properties = self.judge().into_iter();
        properties
            .find(|it| it.name.contains(words))
            .unwrap()
            .status
    }
}

fn raise(units: u64) -> What {
    What::Raise {
        customer: CUSTOMER,
        units,
    }
}

fn credit(units: u64) -> What {
    What::Credit {
        customer: CUSTOMER,
        units,
    }
}

#[test]
fn one_unit_beyond_a_quota_is_found_even_if_the_quota_is_raised_later() {
    for (raised_s, expected) in [(15, &[][..]), (25, &["No quota"][..])] {
        let mut run = Run::good();
        run.admit(STRICT, 1, 20);
        run.change(raise(180), raised_s);
        run.row().limit = Some(180);
        run.breaks(expected);
    }
}

#[test]
fn a_check_is_held_to_each_of_its_accounts() {
    for per in [Per::Key, Per::License] {
        let mut run = Run::new(Catalog::of_scenario(1, false), &[]);
        let mut customers = run.evidence.catalog.customers.clone().into_iter();
        let customer = customers.find(|it| matches!(it.quotas[..], [first, part] if part.per == per && part.units < first.units));
        let customer = customer.unwrap();
        run.admit(&customer.id, customer.quotas[1].units, 1);
        run.breaks(&[]);
        run.books().rows[1].settled -= 1;
        run.breaks(&["All usage", "Metered usage"]);
        run.admit(&customer.id, 1, 2);
        run.breaks(&["No quota", "All usage", "Metered usage"]);
    }
}

#[test]
fn a_restore_allows_only_the_usage_after_its_backup_to_be_lost_and_admitted_again() {
    for (backup_s, expected) in [(5, &[][..]), (11, &["No quota", "All usage"][..])] {
        let mut run = Run::good();
        run.restore(backup_s);
        run.bill(0);
        run.admit(STRICT, 100, 40);
        run.breaks(expected);
    }
}

#[test]
fn a_restored_cluster_cannot_excuse_what_it_admits_while_it_recovers() {
    let mut run = Run::good();
    // The quota was used up before the backup.
    run.restore(11);
    run.admit(STRICT, 1, 23);
    run.row().excess = 1;
    run.breaks(&["No quota"]);
}

#[test]
fn a_request_without_an_answer_may_be_billed_once() {
    let mut run = Run::good();
    run.requests[0].outcome = Outcome::Unknown;
    for (billed, expected) in [
        (98, &["All usage"][..]),
        (99, &[]),
        (100, &[]),
        (101, &["The ledger issues", "Nobody is billed"]),
    ] {
        run.bill(billed);
        run.breaks(expected);
    }
}

#[test]
fn only_the_last_usage_of_the_killed_edge_may_be_lost() {
    for (edge, at_s, expected) in [
        (1, 11, &[][..]),
        (2, 11, &["All usage"]),
        (1, 12, &["All usage"]),
    ] {
        let mut run = Run::good();
        run.bill(99);
        run.kill_edge(edge, at_s);
        run.breaks(expected);
    }
}

#[test]
fn each_wrong_entry_in_the_books_is_found() {
    type Case = (fn(&mut Run), &'static [&'static str]);
    let cases: [Case; 11] = [
        (|run| run.row().out = 1, &["The ledger issues"]),
        (|run| run.row().excess = 1, &["The ledger issues"]),
        (|run| run.row().limit = None, &["The ledger issues"]),
        (|run| run.row().written_off = 1, &["forfeited or refunded"]),
        (
            |run| run.row().settled = 99,
            &["All usage", "Metered usage"],
        ),
        (
            |run| *run.metered(STRICT) = 101,
            &["Nobody is billed", "Metered usage"],
        ),
        (|run| *run.metered("stranger") = 1, &["Nobody is billed"]),
        (
            |run| run.row().account.insert(0, 'x'),
            &["Nobody is billed", "All usage", "Metered usage"],
        ),
        (|run| run.books().suspense = 1, &["All usage"]),
        (
            |run| run.books().reconciliation = Err(String::new()),
            &["Statements"],
        ),
        (|run| run.books().audit = Err(String::new()), &["audit log"]),
    ];
    for (spoil, expected) in cases {
        let mut run = Run::good();
        spoil(&mut run);
        run.breaks(expected);
    }
}

#[test]
fn a_limit_that_fails_open_may_have_excess_and_a_revoked_key_may_lose_its_limit() {
    let mut run = Run::good();
    run.admit("failopen-22", 1, 10);
    run.books().rows[1].excess = 1;
    run.revoke(STRICT, 20);
    run.row().limit = None;
    run.breaks(&[]);
}

#[test]
fn refunds_must_be_complete_and_excuse_only_what_a_killed_edge_admitted_last() {
    let mut run = Run::good();
    run.evidence.catalog.refunds = true;
    run.admit(STRICT, 2, 20);
    run.bill(100);
    run.row().written_off = 2;
    run.breaks(&["No quota", "All usage"]);
    run.kill_edge(1, 10);
    run.breaks(&[]);
    run.row().written_off = 1;
    run.breaks(&["No quota"]);
    run.row().written_off = 2;
    run.bill(99);
    run.row().out = 1;
    run.breaks(&["forfeited or refunded"]);
}

#[test]
fn each_day_has_its_own_units_and_each_check_is_billed_in_one_of_them() {
    let mut run = Run::scenario(Needs::CrossesMidnight);
    run.admit("daily", 1_999, 10);
    assert_eq!(run.status("midnight"), Status::Untested);
    run.admit("daily", 1_999, 30);
    // This check may count in either day.
    run.admit("daily", 1, 26);
    assert_eq!(run.status("midnight"), Status::Held);
    run.breaks(&[]);
    run.row().settled += 1;
    run.breaks(&["Nobody is billed", "Metered usage"]);
    run.books().rows[1].settled -= 1;
    run.breaks(&[]);
    run.admit("daily", 2, 30);
    run.breaks(&["No quota", "The ledger issues"]);
}

#[test]
fn a_second_burst_is_found_and_a_rate_must_be_contested_at_both_edges() {
    let mut run = Run::good();
    run.admit("paced-20", 8, 20);
    run.admit("paced-20", 8, 30);
    run.request("paced-20", 30, Outcome::Refused("rate_limited"));
    assert_eq!(run.status("No rate"), Status::Untested);
    run.requests[100].edge = 2;
    assert_eq!(run.status("No rate"), Status::Held);
    run.admit("paced-20", 8, 31);
    run.breaks(&["No rate"]);
}

#[test]
fn a_change_may_be_lost_only_between_a_backup_and_its_restore() {
    for what in [
        raise(180),
        credit(5),
        What::CreateKey(99),
        What::RevokeKey(99),
    ] {
        let mut run = Run::good();
        run.change(what, 20);
        run.restore(21);
        run.restore(5);
        run.breaks(&["Every acknowledged change"]);
        run.restore(19);
        run.breaks(&[]);
    }
}

#[test]
fn a_change_that_gives_too_much_or_is_not_audited_is_found() {
    let mut run = Run::good();
    run.change(credit(5), 20);
    run.change(raise(180), 20);
    for (credits, limit, is_right) in [(10, 180, false), (5, 181, false), (5, 180, true)] {
        run.books().credits.insert(CUSTOMER, credits);
        run.row().limit = Some(limit);
        assert_eq!(
            run.status("Every acknowledged change") == Status::Held,
            is_right
        );
    }
    run.books().audited.clear();
    run.breaks(&["Every acknowledged change"]);
}

#[test]
fn a_revoked_key_may_pass_only_until_the_catalog_is_stale_or_all_is_repaired() {
    let mut run = Run::scenario(Needs::Promptness);
    run.revoke("revoked", 20);
    run.evidence.calm_from_us = 60 * SECOND;
    run.admit("revoked", 1, 50);
    run.breaks(&[]);
    run.evidence.calm_from_us = 48 * SECOND;
    run.breaks(&["within a second"]);
    run.admit("revoked", 1, 51);
    run.breaks(&["within a second", "A revoked key"]);
}

#[test]
fn digests_are_compared_within_one_incarnation() {
    let mut run = Run::good();
    let digest = |position, node, digest: &str| Digest {
        position,
        node,
        digest: digest.to_owned(),
    };
    assert_eq!(run.status("same ledger"), Status::Untested);
    let agreeing = [
        digest((1, 9), 1, "a"),
        digest((1, 9), 2, "a"),
        digest((2, 9), 1, "b"),
    ];
    run.evidence.digests.extend(agreeing);
    run.breaks(&[]);
    run.evidence.digests.insert(digest((1, 9), 3, "c"));
    run.breaks(&["same ledger"]);
}

#[test]
fn what_the_runner_saw_go_wrong_fails_the_run() {
    let mut run = Run::good();
    run.evidence.time_ahead_ms = 200_000;
    run.evidence.deaths.push("node-1 panicked".to_owned());
    let (from_us, took_us) = (0, Err("no leader".to_owned()));
    run.evidence.recoveries.push(Recovery { from_us, took_us });
    run.breaks(&["wrong clock", "No process", "Full service"]);
}

#[test]
fn quotas_are_tested_only_by_a_refusal_and_a_request_of_several_units_and_accounts() {
    let mut run = Run::scenario(Needs::LeaderStays);
    run.request("tiny-0", 1, USED_UP);
    run.admit(HOT, 1, 1);
    assert_eq!(run.status("No quota"), Status::Untested);
    run.requests[1].cost[0] = 2;
    assert_eq!(run.status("No quota"), Status::Held);
    run.requests.remove(0);
    assert_eq!(run.status("No quota"), Status::Untested);
}

#[test]
fn each_time_has_its_bound() {
    for (what, words, median_ms, worst_ms) in [
        (Timed::Service, "Service returns", 5_000, 5_000),
        (Timed::LeaderTakeover, "leader's death", 1_000, 2_000),
        (Timed::IssuerTakeover, "issuer's death", 1_000, 2_000),
        (Timed::Election, "elects", 5_000, 5_000),
        (Timed::CatchUp, "catches up", 5_000, 5_000),
        (Timed::Shutdown, "SIGTERM", 20_000, 20_000),
    ] {
        for (median, worst, expected) in [(0, 0, &[][..]), (1, 0, &[words]), (0, 1, &[words])] {
            let mut run = Run::scenario(Needs::Promptness);
            let times = [0, median_ms * 1_000 + median, worst_ms * 1_000 + worst];
            run.evidence.timings = times.map(|us| (what, us)).to_vec();
            run.breaks(expected);
        }
    }
}

#[test]
fn without_faults_no_request_may_fail_from_the_start() {
    let mut run = Run::new(Catalog::of_scenario(1, false), &[Needs::NothingFails]);
    run.request(HOT, 1, Outcome::Ok);
    assert_eq!(run.status("No request"), Status::Held);
    run.request(HOT, 0, Outcome::refused("unavailable"));
    assert_eq!(run.status("No request"), Status::Violated);
}

#[test]
fn each_requirement_on_outcomes_needs_requests_and_finds_a_wrong_one() {
    let held = || Needs::HeldUnitsServe(HOT.to_owned());
    let (limited, unavailable) = (
        Outcome::refused("rate_limited"),
        Outcome::refused("unavailable"),
    );
    for (requirement, words, customer, right, wrong) in [
        (held(), "held units", HOT, Outcome::Ok, USED_UP),
        (held(), "held units", HOT, Outcome::Ok, Outcome::Unknown),
        (Needs::NothingFails, "No request", HOT, USED_UP, unavailable),
        (
            Needs::NothingFails,
            "No request",
            HOT,
            limited,
            Outcome::Unsent,
        ),
        (
            Needs::NothingFails,
            "No request",
            HOT,
            Outcome::Ok,
            Outcome::refused("odd"),
        ),
        (
            Needs::NewUsersPass,
            "new user",
            "slow",
            Outcome::Ok,
            limited,
        ),
        (
            Needs::UnknownKeysFail,
            "unknown key",
            "unknown",
            unavailable,
            Outcome::Ok,
        ),
    ] {
        let mut run = Run::scenario(requirement);
        assert_eq!(run.status(words), Status::Untested);
        run.request(customer, 11, right);
        assert_eq!(run.status(words), Status::Held);
        run.request(customer, 20, wrong);
        assert_eq!(run.status(words), Status::Violated);
    }
}

#[test]
fn a_quota_may_first_refuse_only_when_it_is_nearly_used_up() {
    for (used, cost, expected) in [(1_998, 1, &[][..]), (1_997, 4, &[]), (1_997, 3, &["99.9%"])] {
        let mut run = Run::scenario(Needs::QuotasAreUsable);
        run.admit("daily", used, 1);
        run.request("daily", 2, USED_UP).cost[0] = cost;
        run.admit("daily", 1, 3);
        run.request("daily", 4, USED_UP).cost[0] = 3;
        run.breaks(expected);
    }
}

#[test]
fn a_refusal_at_the_end_is_wrong_if_units_have_long_been_free() {
    for (lost, refused_s, expected) in [(0, 4, &["still refuses"][..]), (1, 4, &[]), (0, 2, &[])] {
        let mut run = Run::scenario(Needs::Promptness);
        run.admit("daily", 1_999, 1);
        run.row().out = lost;
        run.request("daily", refused_s, USED_UP);
        run.breaks(expected);
    }
}

#[test]
fn a_check_that_waits_during_a_cut_is_found_unless_the_whole_machine_stalls() {
    for (waits_ms, stalls_ms, status) in [
        (1, 0, Status::Held),
        (1_900, 0, Status::Violated),
        (1_900, 1_900, Status::Held),
        (1, 2_900, Status::Untested),
    ] {
        let mut run = Run::scenario(Needs::CutsGoUnnoticed);
        run.request(HOT, 10, Outcome::Ok).answered_us += waits_ms * 1_000;
        for ms in (stalls_ms..3_000).step_by(3) {
            let keyless = run.request("keyless", 10, Outcome::refused("credential_missing"));
            keyless.sent_us += ms * 1_000;
            keyless.answered_us += ms * 1_000;
        }
        assert_eq!(run.status("do not wait"), status);
    }
}

#[test]
fn an_election_after_the_first_fault_is_found() {
    let mut run = Run::scenario(Needs::LeaderStays);
    run.evidence.terms.insert(1, SECOND);
    run.breaks(&[]);
    run.evidence.terms.insert(2, 14 * SECOND);
    run.breaks(&["deposes nobody"]);
}

#[test]
fn a_contested_rate_must_be_used() {
    let mut run = Run::scenario(Needs::RateIsUsed);
    run.admit("contested", 551, 11);
    run.admit("contested", 100, 20);
    assert_eq!(run.status("92%"), Status::Violated);
    run.admit("contested", 1, 11);
    assert_eq!(run.status("92%"), Status::Held);
}

#[test]
fn memory_or_a_journal_that_keeps_growing_is_found() {
    let mut run = Run::scenario(Needs::MemoryIsBounded);
    assert_eq!(run.status("growing"), Status::Untested);
    for (memory, journal, expected) in [
        (100, 1, &[][..]),
        (1_000, 0, &["growing"]),
        (0, 4, &["growing"]),
    ] {
        let sample = |second: u64| {
            [1, 2].map(|edge| Sample {
                edge,
                memory_kib: 200_000 + second * memory * (edge - 1),
                journal_kib: 900 + second * journal * (edge - 1),
            })
        };
        run.evidence.samples = (0..100).flat_map(sample).collect();
        run.breaks(expected);
    }
}

#[test]
fn a_saved_run_is_judged_again_and_a_directory_without_one_is_refused() {
    let (dir, mut run) = (tempfile::tempdir().unwrap(), Run::good());
    let check = || {
        let mut chaos = Command::new(env!("CARGO_BIN_EXE_chaos"));
        let output = chaos.arg("check").arg(dir.path()).output().unwrap();
        (
            output.status.code(),
            String::from_utf8(output.stdout).unwrap(),
        )
    };
    assert_eq!(check().0, Some(2));
    for outcome in [Outcome::Ok, Outcome::Unknown, Outcome::Unsent, USED_UP] {
        run.request(STRICT, 20, outcome);
    }
    saved::write(dir.path(), &run.evidence, &run.requests).unwrap();
    assert_eq!(saved::read(dir.path()).unwrap().1, run.requests);
    let (code, printed) = check();
    assert_eq!(code, Some(1));
    assert!(
        printed.contains("was admitted 101 units when at most 100"),
        "{printed}"
    );
    std::fs::write(
        dir.path().join("requests.tsv"),
        "\n1\t2\t1\t0\t1\t0\t0\tfalse\tmaybe",
    )
    .unwrap();
    assert_eq!(check().0, Some(2));
}
