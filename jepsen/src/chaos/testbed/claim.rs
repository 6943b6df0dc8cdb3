//! Finds the processes that a fault hits, and keeps other faults from killing or restarting them.

use super::super::schedule::Target;
use super::{Name, Testbed, until};
use tollgate::output::Failure;

/// The exclusive use of some processes by one fault, until this value is dropped.
pub(crate) struct Claim<'a> {
    testbed: &'a Testbed,
    pub(crate) names: Vec<Name>,
    /// The names as words, in which the leader is marked.
    pub(crate) words: String,
}

impl Drop for Claim<'_> {
    fn drop(&mut self) {
        self.testbed
            .claimed
            .borrow_mut()
            .retain(|name| !self.names.contains(name));
    }
}

impl Testbed {
    /// Claims the processes that have the role of `target` now. If another fault is using some of
    /// the nodes, it takes others or fewer.
    pub(crate) async fn claim_target(&self, target: Target) -> Result<Claim<'_>, Failure> {
        if let Target::Edge(edge) = target {
            return self.claim(&[Name::Edge(edge)]).await;
        }
        until("a node is free for the next fault", async || {
            let status = self.leader_status().await;
            let leader = status.as_ref().map(|status| Name::Node(status.node));
            let mut free: Vec<Name> = self.members().into_iter().map(Name::Node).collect();
            let size = free.len();
            free.retain(|name| !self.claimed.borrow().contains(name));
            free.sort_by_key(|name| Some(*name) != leader);
            if let Target::Follower(position) = target {
                free.retain(|name| Some(*name) != leader);
                let position = position.checked_rem(free.len()).unwrap_or(0);
                free.rotate_left(position);
            }
            if let (Target::Issuer, Some(status)) = (target, status) {
                free.retain(|name| Some(*name) != leader && status.slots_of(*name) > 0);
                free.sort_by_key(|name| std::cmp::Reverse(status.slots_of(*name)));
            }
            free.truncate(match target {
                Target::Minority => ((size - 1) / 2).max(1),
                Target::Majority => size / 2 + 1,
                Target::AllNodes => size,
                _ => 1,
            });
            self.try_claim(&free, leader)
        })
        .await
    }

    /// Waits until no other fault uses these processes, and claims them.
    pub(crate) async fn claim(&self, names: &[Name]) -> Result<Claim<'_>, Failure> {
        until("processes are free for the next fault", async || {
            self.try_claim(names, None)
        })
        .await
    }

    /// A claim of no process.
    pub(crate) fn no_claim(&self) -> Claim<'_> {
        Claim {
            testbed: self,
            names: Vec::new(),
            words: "the cluster".to_owned(),
        }
    }

    fn try_claim(&self, names: &[Name], leader: Option<Name>) -> Result<Claim<'_>, String> {
        let mut claimed = self.claimed.borrow_mut();
        if names.is_empty() || names.iter().any(|name| claimed.contains(name)) {
            return Err(format!("other faults still use {claimed:?}"));
        }
        claimed.extend(names);
        let role = |name: &Name| {
            if Some(*name) == leader {
                " (the leader)"
            } else {
                ""
            }
        };
        let words: Vec<String> = names
            .iter()
            .map(|name| format!("{name}{}", role(name)))
            .collect();
        Ok(Claim {
            testbed: self,
            names: names.to_vec(),
            words: words.join(", "),
        })
    }
}
