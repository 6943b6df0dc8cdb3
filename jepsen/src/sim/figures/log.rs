//! [`Log`] batches commands into entries with the same bounds as a real leader's proposer.
//!
//! A command that is proposed while a round of entries is being committed waits for the next round.
//! Otherwise it starts a round immediately.

use std::collections::VecDeque;
use tollgate_core::protocol::command::Command;
use tollgate_wire::codec;

/// Entries proposed together.
const ROUND_ENTRIES_MAX: usize = 12;
const COMMANDS_PER_ENTRY_MAX: usize = 8192;
const ENTRY_BYTES_MAX: usize = 64 * 1024;
/// What an entry has before each command, at most.
const LENGTH_BYTES: usize = 3;

/// What is asked of the ledger, by an edge or by the issuer.
pub(super) type Proposal = (Option<usize>, Command);

/// The proposals that are waiting to be batched into log entries.
#[derive(Default)]
pub(super) struct Log {
    held: VecDeque<Proposal>,
    round_is_under_way: bool,
}

impl Log {
    /// Answers whether a round is to begin: what is proposed at the same moment still gets into it.
    pub(super) fn propose(&mut self, proposal: Proposal) -> bool {
        self.held.push_back(proposal);
        !std::mem::replace(&mut self.round_is_under_way, true)
    }

    /// The entries of the next round.
    pub(super) fn begin_round(&mut self) -> Vec<Vec<Proposal>> {
        let mut entries = Vec::new();
        while entries.len() < ROUND_ENTRIES_MAX && !self.held.is_empty() {
            entries.push(self.take_entry());
        }
        entries
    }

    /// The round is in the log. Answers whether the next one is to begin.
    pub(super) fn end_round(&mut self) -> bool {
        self.round_is_under_way = !self.held.is_empty();
        self.round_is_under_way
    }

    fn take_entry(&mut self) -> Vec<Proposal> {
        let (mut entry, mut bytes) = (Vec::new(), 0);
        while entry.len() < COMMANDS_PER_ENTRY_MAX
            && let Some((_, command)) = self.held.front()
        {
            bytes += bytes_of(command);
            if bytes > ENTRY_BYTES_MAX && !entry.is_empty() {
                break;
            }
            entry.extend(self.held.pop_front());
        }
        entry
    }
}

fn bytes_of(command: &Command) -> usize {
    let bytes = codec::encode(command).expect("every command can be encoded");
    LENGTH_BYTES + bytes.len()
}
