//! The network of a run. Every node sits behind two proxies. The files of the edges name one, and
//! the other is the node's address in the cluster, which nodes use and edges may learn.
//!
//! A proxy tells its clients apart by their source ports. The datagrams from A to B pass B's proxy
//! if A opened the connection, and A's proxy if B did, so one direction of a link needs two rules.

use super::{Name, Testbed};
use crate::proxy::{Block, Counts, Direction, Faults};
use std::collections::BTreeMap;
use std::fs;
use std::net::{Ipv4Addr, SocketAddr};
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;

/// The positions of a node's two proxies.
pub(super) const FOR_NODES: usize = 0;
pub(super) const FOR_EDGES: usize = 1;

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
                    for proxy in &self.proxies.borrow()[server] {
                        proxy.block(Block {
                            client,
                            direction,
                            dropped: Arc::clone(&dropped),
                        });
                    }
                }
            }
        }
        dropped
    }

    /// Lifts one cut, and leaves the others in place.
    pub(crate) fn heal(&self, cut: &Arc<AtomicU64>) {
        for proxy in self.proxies.borrow().values().flatten() {
            proxy.unblock(cut);
        }
    }

    /// Sets the loss, delay, duplication and reordering of all links, or only of those of edges.
    pub(crate) fn degrade(&self, faults: Faults, only_edges: bool) {
        let first = if only_edges { FOR_EDGES } else { FOR_NODES };
        for proxy in self.proxies.borrow().values().flat_map(|it| &it[first..]) {
            proxy.set(Direction::Out, faults);
            proxy.set(Direction::Back, faults);
        }
    }

    /// The number of datagrams so far, by what the proxies did with them.
    pub(crate) fn datagrams(&self) -> BTreeMap<&'static str, u64> {
        let sum = |count: fn(Counts) -> u64| {
            let proxies = self.proxies.borrow();
            let all = proxies.values().flatten();
            all.map(|it| count(it.counts(Direction::Out)) + count(it.counts(Direction::Back)))
                .sum::<u64>()
        };
        BTreeMap::from([
            ("forwarded", sum(|counts| counts.forwarded)),
            ("lost", sum(|counts| counts.lost)),
            ("cut", sum(|counts| counts.cut)),
            ("doubled", sum(|counts| counts.duplicated)),
            ("reordered", sum(|counts| counts.reordered)),
        ])
    }

    /// The addresses from which a process sends. An edge has none while it is not running.
    fn sources(&self, name: Name) -> Vec<SocketAddr> {
        if let Name::Node(id) = name {
            return vec![self.local().node(id).quic];
        }
        let ports = self.with_process(name, |process| udp_ports(process.pid()));
        let ports = ports.ok().filter(|_| self.runs(name)).into_iter().flatten();
        ports
            .map(|port| (Ipv4Addr::LOCALHOST, port).into())
            .collect()
    }
}

/// The local ports of a process's UDP sockets.
fn udp_ports(pid: u32) -> Vec<u16> {
    let files = fs::read_dir(format!("/proc/{pid}/fd"))
        .into_iter()
        .flatten();
    let files: Vec<PathBuf> = files
        .filter_map(|file| fs::read_link(file.ok()?.path()).ok())
        .collect();
    let own_port = |line: &str| {
        let fields: Vec<&str> = line.split_whitespace().collect();
        let socket = PathBuf::from(format!("socket:[{}]", fields.get(9)?));
        let (_, port) = fields[1].split_once(':')?;
        let port = u16::from_str_radix(port, 16).ok();
        port.filter(|_| files.contains(&socket))
    };
    let table = |name| fs::read_to_string(format!("/proc/{pid}/net/{name}")).unwrap_or_default();
    let tables = ["udp", "udp6"].map(table).concat();
    tables.lines().filter_map(own_port).collect()
}
