//! The network of a campaign. Every node sits behind a proxy, through which all other processes
//! reach it, including those that learn its address from the cluster.
//!
//! A proxy tells its clients apart by their source ports. The datagrams from A to B pass B's proxy
//! if A opened the connection, and A's proxy if B did, so one direction of a link needs two rules.

use super::{Name, Testbed};
use crate::proxy::{Block, Direction, Faults};
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::sync::atomic::AtomicU64;

impl Testbed {
    /// Drops the datagrams of each link from its first process to its second. The result counts
    /// them, and is the handle for [`Self::heal`].
    pub(crate) fn cut(&self, links: &[(Name, Name)]) -> Arc<AtomicU64> {
        let dropped = Arc::new(AtomicU64::new(0));
        for (from, to) in links {
            for (server, client, direction) in
                [(to, from, Direction::Out), (from, to, Direction::Back)]
            {
                let Name::Node(server) = server else { continue };
                for client in self.sources(*client) {
                    let dropped = Arc::clone(&dropped);
                    self.nodes.borrow()[server].proxy.block(Block {
                        client,
                        direction,
                        dropped,
                    });
                }
            }
        }
        dropped
    }

    /// Lifts one cut, and leaves the others in place.
    pub(crate) fn heal(&self, cut: &Arc<AtomicU64>) {
        for node in self.nodes.borrow().values() {
            node.proxy.unblock(cut);
        }
    }

    /// Sets the loss, delay, duplication and reordering of all links.
    pub(crate) fn degrade(&self, faults: Faults) {
        for node in self.nodes.borrow().values() {
            node.proxy.set(Direction::Out, faults);
            node.proxy.set(Direction::Back, faults);
        }
    }

    /// The number of datagrams that degraded links have lost so far.
    pub(crate) fn lost_datagrams(&self) -> u64 {
        let nodes = self.nodes.borrow();
        let lost = nodes.values().map(|node| {
            node.proxy.counts(Direction::Out).lost + node.proxy.counts(Direction::Back).lost
        });
        lost.sum()
    }

    /// The addresses from which a process sends. An edge has none while it is not running.
    fn sources(&self, name: Name) -> Vec<SocketAddr> {
        if let Name::Node(id) = name {
            return vec![self.nodes.borrow()[&id].listen.quic];
        }
        let ports = self.with_process(name, |process| process.udp_ports());
        let ports = ports.unwrap_or_default().into_iter();
        ports
            .map(|port| (Ipv4Addr::LOCALHOST, port).into())
            .collect()
    }
}
