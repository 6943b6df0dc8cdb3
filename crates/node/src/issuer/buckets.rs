//! Proposes the commands that hand rate buckets to the next issuer. Nothing else repeats them.

use crate::raft::consensus::Proposer;
use futures::StreamExt;
use tollgate_core::protocol::command::Command;

/// How many times each command is proposed. Retries are needed because a drained node transfers its
/// leadership at the same moment.
const ATTEMPTS: usize = 3;
/// The most commands in flight, at up to 32 KiB each. Other commands wait behind no more than these.
const IN_FLIGHT_MAX: usize = 64;

/// Proposes the commands in their order, and warns if one may be lost.
pub(crate) async fn hand_over(proposer: &Proposer, commands: Vec<Command>) {
    let proposals = futures::stream::iter(commands).map(|command| propose(proposer, command));
    let mut results = proposals.buffer_unordered(IN_FLIGHT_MAX);
    let mut lost = 0_usize;
    while let Some(is_accepted) = results.next().await {
        lost += usize::from(!is_accepted);
    }
    if lost > 0 {
        tracing::warn!(
            commands = lost,
            "rate buckets may not have been handed over; if not, the rates of these slots start \
             as after a crash"
        );
    }
}

async fn propose(proposer: &Proposer, command: Command) -> bool {
    for _ in 0..ATTEMPTS {
        if proposer.propose(&command).await.is_ok() {
            return true;
        }
    }
    false
}
