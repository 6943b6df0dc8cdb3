//! Repeats a call that was answered with "unavailable", and counts how often a test has to.
//!
//! A ready cluster must not give that answer, but a busy machine can stall a process until it does. A test
//! that has injected no fault may therefore repeat [`REPEATS_MAX`] calls in all, and fails at the next.
//! After a fault it repeats until the deadline. Signalling, stopping or killing a process counts as a fault,
//! and a test announces any other with [`note_fault`].
//!
//! The count belongs to a thread, because every test has its own.

use crate::guarding::client::Response;
use crate::process::{Exit, Said, until};
use serde_json::Value;
use std::cell::{Cell, RefCell};
use std::fmt::Debug;
use std::time::Duration;

/// The most calls that a test without faults may repeat.
const REPEATS_MAX: usize = 5;

/// How long a client waits before it repeats a call, as `Retry-After` tells it to.
const RETRY_AFTER: Duration = Duration::from_secs(1);

thread_local! {
    static HAS_FAULT: Cell<bool> = const { Cell::new(false) };
    /// The answers that were "unavailable" while there was no fault.
    static REPEATED: RefCell<Vec<String>> = const { RefCell::new(Vec::new()) };
}

/// An answer of a node, an edge or a command.
pub(crate) trait Answer: Debug {
    /// True if it asks for the call to be repeated.
    fn is_unavailable(&self) -> bool;
}

impl Answer for Said {
    fn is_unavailable(&self) -> bool {
        self.exit() == Exit::Unavailable
    }
}

impl Answer for Response {
    fn is_unavailable(&self) -> bool {
        self.status == 503
    }
}

/// A decision of the edge's HTTP API.
impl Answer for Value {
    fn is_unavailable(&self) -> bool {
        self["reason"] == "unavailable"
    }
}

/// A status with its body. The admin API answers 504 if the outcome of a change is unknown.
impl Answer for (u16, Value) {
    fn is_unavailable(&self) -> bool {
        matches!(self.0, 503 | 504) || self.1.is_unavailable()
    }
}

impl Answer for (u16, String) {
    fn is_unavailable(&self) -> bool {
        self.0 == 503
    }
}

/// Makes a call until its answer is not "unavailable". A change must have an idempotency key.
pub(crate) fn when_available<T: Answer>(what: &str, mut call: impl FnMut() -> T) -> T {
    until(what, || {
        let answer = call();
        if !answer.is_unavailable() {
            return Some(answer);
        }
        if !HAS_FAULT.get() {
            count(format!("{what}: {answer:?}"));
            std::thread::sleep(RETRY_AFTER);
        }
        None
    })
}

fn count(answer: String) {
    eprintln!("REPEATED without a fault: {answer}");
    REPEATED.with_borrow_mut(|repeated| {
        repeated.push(answer);
        assert!(
            repeated.len() <= REPEATS_MAX,
            "a cluster without a fault was unavailable more than {REPEATS_MAX} times:\n{}",
            repeated.join("\n")
        );
    });
}

/// Notes that the running test has disturbed its cluster, which may be unavailable from now on.
pub(crate) fn note_fault() {
    HAS_FAULT.set(true);
}

/// Notes that the cluster is ready again, so that repeats count as they did before the fault.
pub(crate) fn note_recovery() {
    HAS_FAULT.set(false);
}

/// Makes one call that fails `failures` times, and returns the number of attempts.
fn attempts_of_a_call(failures: usize) -> usize {
    let mut attempts = 0;
    when_available("a call", || {
        attempts += 1;
        (if attempts <= failures { 503 } else { 200 }, String::new())
    });
    attempts
}

#[test]
#[should_panic(expected = "without a fault was unavailable more than 5 times")]
fn a_cluster_that_fails_every_second_call_fails_a_test_without_faults() {
    for _ in 0..=REPEATS_MAX {
        assert_eq!(attempts_of_a_call(1), 2);
    }
}

#[test]
fn repeats_after_a_fault_are_not_counted() {
    note_fault();
    assert_eq!(attempts_of_a_call(2 * REPEATS_MAX), 2 * REPEATS_MAX + 1);
    note_recovery();
    assert_eq!(attempts_of_a_call(1), 2);
    assert_eq!(REPEATED.with_borrow(Vec::len), 1);
}
