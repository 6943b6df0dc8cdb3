//! The stop signal that all tasks of a node share.
//!
//! Any task can stop the node, and the first reason given is kept. Tasks wait for
//! [`Fatal::stopping`], clean up and return. [`crate::server`] turns the reason into the process's
//! final message and exit code.

use futures::FutureExt;
use std::any::Any;
use std::panic::AssertUnwindSafe;
use std::sync::Arc;
use tokio::sync::watch;

/// Why a node stops.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum StopReason {
    /// It was asked to.
    Asked,
    /// Storage refused a write.
    Storage(String),
    /// The cluster goes on without it.
    Removed,
    /// Its data, pepper or build does not fit the cluster, which a restart cannot change.
    Unfit(String),
    /// It must not go on.
    Fatal(String),
}

/// The exit code of a node that was removed from its cluster. Restarting it gives the same result.
pub const EXIT_REMOVED: i32 = 76;

/// Exit code of a process that met a bug of its own.
pub const EXIT_BUG: i32 = 70;

/// Runs `work` and exits the process with [`EXIT_BUG`] if it panics. A panic leaves state half
/// changed, and a node that runs on such state is worse than one that is down.
pub(crate) fn or_exit<T>(what: impl FnOnce() -> String, work: impl FnOnce() -> T) -> T {
    // Nothing that `work` touched is looked at after a panic.
    match std::panic::catch_unwind(AssertUnwindSafe(work)) {
        Ok(done) => done,
        Err(panic) => {
            let words = words(&*panic);
            let what = what();
            tracing::error!(what, words, "exiting after a panic");
            #[allow(
                clippy::print_stderr,
                reason = "the last words before the end must not depend on a logger"
            )]
            {
                eprintln!("tollgate: {what}: {words}");
            }
            std::process::exit(EXIT_BUG)
        }
    }
}

/// What a panic said.
fn words(panic: &(dyn Any + Send)) -> &str {
    let text = panic.downcast_ref::<String>().map(String::as_str);
    text.or_else(|| panic.downcast_ref::<&str>().copied())
        .unwrap_or("no panic message")
}

/// Runs a task that the node cannot do without, and passes a message to `report` if it panics.
/// Otherwise the node would keep running without that task and the panic would go unnoticed.
pub(crate) async fn or_report(
    what: &str,
    part: impl Future<Output = ()>,
    report: impl FnOnce(String),
) {
    // The node stops after a panic, so state that was left half changed is not used.
    if let Err(panic) = AssertUnwindSafe(part).catch_unwind().await {
        let words = words(&*panic);
        report(format!(
            "{what} crashed because of a bug in Tollgate, and the node cannot run without it: \
             {words}"
        ));
    }
}

/// A node's stop signal, with the reason for stopping. Clones share the same state.
#[derive(Clone, Debug)]
pub struct Fatal {
    reason: Arc<watch::Sender<Option<StopReason>>>,
}

impl Default for Fatal {
    fn default() -> Self {
        Self {
            reason: Arc::new(watch::Sender::new(None)),
        }
    }
}

impl Fatal {
    /// Storage refused a write: the node must not go on.
    pub fn report_storage(&self, words: impl Into<String>) {
        self.stop(StopReason::Storage(words.into()));
    }

    /// Stops the node, with a message for the operator.
    pub fn report(&self, words: impl Into<String>) {
        self.stop(StopReason::Fatal(words.into()));
    }

    /// Stops the node for a reason that would stop it again after a restart.
    pub fn report_unfit(&self, words: impl Into<String>) {
        self.stop(StopReason::Unfit(words.into()));
    }

    /// Runs a part of the node; it stops where that panics.
    ///
    /// The result is boxed, because tokio compiles its code for tasks again for each type of future.
    pub(crate) fn guard(
        self,
        what: &'static str,
        part: impl Future<Output = ()> + Send + 'static,
    ) -> futures::future::BoxFuture<'static, ()> {
        Box::pin(async move { or_report(what, part, |words| self.report(words)).await })
    }

    /// The node is to stop.
    pub fn stop(&self, stop: StopReason) {
        self.reason.send_if_modified(|reason| {
            let first = reason.is_none();
            reason.get_or_insert(stop);
            first
        });
    }

    /// Waits until the node stops.
    pub async fn stopping(&self) {
        self.reason().await;
    }

    /// Waits until the node stops, and says why.
    pub async fn reason(&self) -> StopReason {
        let mut reason = self.reason.subscribe();
        match reason.wait_for(Option::is_some).await {
            Ok(stop) => stop.clone().unwrap_or(StopReason::Asked),
            Err(_) => unreachable!("the sender lives as long as self"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Set in the process that the test below starts: this one.
    const CHILD: &str = "TOLLGATE_TEST_PANIC";

    #[test]
    fn a_panic_ends_the_process_with_words_and_a_code() {
        if std::env::var_os(CHILD).is_some() {
            or_exit(
                || "applying log entry 7".to_owned(),
                || panic!("of {}", "mice"),
            );
        }
        let name = "base::fatal::tests::a_panic_ends_the_process_with_words_and_a_code";
        let output = std::process::Command::new(std::env::current_exe().unwrap())
            .args(["--exact", name, "--nocapture"])
            .env(CHILD, "1")
            .output()
            .unwrap();
        let errors = String::from_utf8_lossy(&output.stderr);
        assert_eq!(output.status.code(), Some(EXIT_BUG), "{errors}");
        assert!(
            errors.contains("tollgate: applying log entry 7: of mice"),
            "{errors}"
        );
    }
}
