//! Each test changes one thing in a good run, and expects the checker to name the broken promise.

use tollgate_jepsen::chaos::campaign::catalog::{BURST, CUSTOMERS, Plan, owner};
use tollgate_jepsen::chaos::campaign::checker::judge;
use tollgate_jepsen::chaos::campaign::evidence::{
    Books, Change, Digest, EdgeKill, Evidence, Recovery, Request, Restore, What,
};
use tollgate_jepsen::chaos::history::Outcome;

const SECOND: u64 = 1_000_000;

/// A customer with a quota of 100 requests.
const STRICT: usize = 2;

/// A customer with a rate.
const PACED: usize = 20;

/// The first key that the administrator creates.
const NEW_KEY: usize = CUSTOMERS.len();

struct Run {
    evidence: Evidence,
    requests: Vec<Request>,
}

impl Run {
    /// A run in which `STRICT` uses its whole quota in the tenth second.
    fn good() -> Self {
        assert_eq!(
            (CUSTOMERS[STRICT], CUSTOMERS[PACED]),
            (Plan::Strict, Plan::Paced)
        );
        let books = Books {
            usage: vec![[0; 3]; CUSTOMERS.len()],
            quotas: [].into(),
            credits: [].into(),
            keys: [].into(),
            audited: [].into(),
            audit: Ok(String::new()),
            reconciliation: Ok(String::new()),
        };
        let evidence = Evidence {
            books: Some(books),
            ..Evidence::default()
        };
        let mut run = Self {
            evidence,
            requests: Vec::new(),
        };
        run.admit(STRICT, 100, 10);
        run
    }

    fn books(&mut self) -> &mut Books {
        self.evidence.books.as_mut().unwrap()
    }

    fn request(&mut self, key: usize, at_s: u64, outcome: Outcome) {
        self.requests.push(Request {
            sent_us: at_s * SECOND,
            answered_us: at_s * SECOND + 1,
            edge: 1,
            key,
            route: 0,
            outcome,
            is_overage: false,
        });
    }

    /// Admits and bills `count` requests.
    fn admit(&mut self, key: usize, count: u64, at_s: u64) {
        (0..count).for_each(|_| self.request(key, at_s, Outcome::Ok));
        self.books().usage[owner(key)][0] += count;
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

    fn restore(&mut self, backup_s: u64) {
        self.evidence.restores.push(Restore {
            backup_us: backup_s * SECOND,
            lost_us: (backup_s + 10) * SECOND,
            recovered_us: (backup_s + 15) * SECOND,
        });
    }

    #[track_caller]
    fn breaks(&self, expected: &[&str]) {
        let mut broken = judge(&self.evidence, &self.requests);
        broken.retain(|property| property.violation_count > 0);
        assert_eq!(broken.len(), expected.len(), "{broken:#?}");
        for (property, words) in broken.iter().zip(expected) {
            assert!(property.name.contains(words), "{property:#?}");
        }
    }
}

#[test]
fn one_unit_beyond_a_quota_is_found_even_if_the_quota_is_raised_later() {
    for (raised_s, expected) in [(15, &[][..]), (25, &["No quota"][..])] {
        let mut run = Run::good();
        run.admit(STRICT, 1, 20);
        run.change(
            What::Raise {
                customer: STRICT,
                units: 180,
            },
            raised_s,
        );
        run.books().quotas.insert(STRICT, 180);
        run.breaks(expected);
    }
}

#[test]
fn a_restore_allows_only_the_usage_after_its_backup_to_be_lost_and_admitted_again() {
    for (backup_s, expected) in [(5, &[][..]), (11, &["No quota", "All usage"][..])] {
        let mut run = Run::good();
        run.restore(backup_s);
        run.books().usage[STRICT][0] = 0;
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
    run.breaks(&["No quota"]);
}

#[test]
fn a_request_without_an_answer_may_be_billed_once() {
    let mut run = Run::good();
    run.request(STRICT, 20, Outcome::Unknown);
    run.breaks(&[]);
    run.books().usage[STRICT][0] += 1;
    run.breaks(&[]);
    run.books().usage[STRICT][0] += 1;
    run.breaks(&["Nobody is billed"]);
}

#[test]
fn only_the_last_usage_of_the_killed_edge_may_be_lost() {
    for (edge, at_s, expected) in [
        (1, 11, &[][..]),
        (2, 11, &["All usage"][..]),
        (1, 14, &["All usage"][..]),
    ] {
        let mut run = Run::good();
        run.books().usage[STRICT][0] -= 1;
        let (before_us, after_us) = (at_s * SECOND, at_s * SECOND + 1);
        run.evidence.edge_kills.push(EdgeKill {
            edge,
            before_us,
            after_us,
        });
        run.breaks(expected);
    }
}

#[test]
fn a_second_burst_is_found() {
    let mut run = Run::good();
    run.admit(PACED, BURST, 20);
    run.admit(PACED, BURST, 30);
    run.breaks(&[]);
    run.admit(PACED, BURST, 31);
    run.breaks(&["No rate"]);
}

#[test]
fn a_change_may_be_lost_only_between_a_backup_and_its_restore() {
    for what in [
        What::Raise {
            customer: STRICT,
            units: 180,
        },
        What::Credit {
            customer: STRICT,
            units: 5,
        },
        What::CreateKey(NEW_KEY),
        What::RevokeKey(NEW_KEY),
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
fn a_credit_that_is_added_twice_or_not_audited_is_found() {
    let mut run = Run::good();
    run.change(
        What::Credit {
            customer: STRICT,
            units: 5,
        },
        20,
    );
    run.books().credits.insert(STRICT, 10);
    run.breaks(&["Every acknowledged change"]);
    run.books().credits.insert(STRICT, 5);
    run.breaks(&[]);
    run.books().audited.clear();
    run.breaks(&["Every acknowledged change"]);
}

#[test]
fn a_revoked_key_may_pass_only_until_the_catalog_is_stale() {
    let mut run = Run::good();
    run.change(What::RevokeKey(NEW_KEY), 20);
    run.books().keys.insert(NEW_KEY, true);
    run.admit(NEW_KEY, 1, 49);
    run.breaks(&[]);
    run.admit(NEW_KEY, 1, 51);
    run.breaks(&["A revoked key"]);
}

#[test]
fn digests_are_compared_within_one_incarnation() {
    let mut run = Run::good();
    let digest = |position, node, digest: &str| Digest {
        position,
        node,
        digest: digest.to_owned(),
    };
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
    run.books().reconciliation = Err("a difference".to_owned());
    run.books().audit = Err("a broken chain".to_owned());
    run.evidence.time_ahead_ms = 200_000;
    run.evidence.deaths.push("node-1 panicked".to_owned());
    run.evidence.recoveries.push(Recovery {
        from_us: 0,
        took_us: Err("no leader".to_owned()),
    });
    run.breaks(&[
        "Statements",
        "audit log",
        "wrong clock",
        "No process",
        "Full service",
    ]);
}
