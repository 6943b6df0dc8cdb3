//! Measures the memory, the disk space and the time of operations for catalogs of several sizes.
//!
//! Each figure for a node is that of the worst of the three nodes.

use crate::Failure;
use crate::catalog::{CUSTOMERS_PER_PIECE, Catalog};
use crate::cluster::{Cluster, NODES};
use crate::http::Http;
use crate::load::{ALLOWED, Client};
use crate::options::Options;
use crate::process::{Process, wait_for};
use crate::table::{self, Column};
use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

/// The number of keys that are checked, spread evenly from the first customer to the last.
const SAMPLED_KEYS: usize = 20;

/// The time that nodes get to write a checkpoint before their memory and disk space are read.
const SETTLING_TIME: Duration = Duration::from_secs(5);

/// There is no command that takes a snapshot. With these two settings, which are the lowest
/// allowed, a light load of checks causes one within about two minutes.
const FREQUENT_SNAPSHOTS: &str = "raft.snapshot_entries = 1001";
const FREQUENT_REPORTS: &str = r#"report_spacing = "100ms""#;

const SNAPSHOT_POLL_INTERVAL: Duration = Duration::from_millis(2);

pub(crate) fn run(options: &Options) -> Result<(), Failure> {
    let mut columns = Vec::new();
    // The figures so far are printed even after a failure, because they took long to measure.
    let result = options.customers.iter().try_for_each(|&customers| {
        let mut column = Column::new(&customers.to_string());
        let result = measure(options, customers, &mut column);
        columns.push(column);
        result
    });
    if let [first, .., last] = &columns[..] {
        columns.push(last.divided_by(first, "ratio"));
    }
    println!(
        "\nCustomers with one license and one key each. Figures for a node are the worst of three."
    );
    table::print(&columns);
    result
}

fn measure(options: &Options, customers: u32, column: &mut Column) -> Result<(), Failure> {
    let catalog = Catalog::new(customers, options.limits);
    let mut cluster = Cluster::start(options, &format!("sizing-{customers}"), &options.binary)?;
    println!("{customers} customers: {}", cluster.describe());
    let step = |column: &mut Column, name: &str| {
        println!("{customers} customers: {name}");
        column.section(name);
    };

    step(column, "Empty cluster");
    add_footprint(column, &cluster)?;

    step(column, "Apply");
    let per_file = if options.pieces {
        CUSTOMERS_PER_PIECE
    } else {
        catalog.keys.len()
    };
    let files = catalog.write(&cluster.dir.path, per_file)?;
    column.add("files", files.len() as f64, 0);
    column.add("size of the files, MB", file_megabytes(&files)?, 1);
    let (seconds, peak) = timed(|| cluster.apply(&files))?;
    column.add("time, s", seconds, 2);
    column.add("peak RSS of the command, MB", peak, 0);
    add_footprint(column, &cluster)?;

    step(column, "Export");
    let (seconds, peak) = timed(|| cluster.admin("export", &["export"]))?;
    column.add(
        "size of the file, MB",
        file_megabytes(&[cluster.dir.path.join("export.out")])?,
        1,
    );
    column.add("time, s", seconds, 2);
    column.add("peak RSS of the command, MB", peak, 0);
    add_footprint(column, &cluster)?;

    step(column, "Restart, one node at a time");
    let (stop, start) = restart_nodes(&mut cluster, "")?;
    column.add("graceful shutdown, s", stop, 2);
    column.add("start until ready, s", start, 2);
    add_footprint(column, &cluster)?;
    cluster.start_edges(FREQUENT_REPORTS)?;
    check_sampled_keys(&cluster, &catalog)?;
    column.add("sampled keys allowed", SAMPLED_KEYS as f64, 0);

    if options.snapshot {
        step(column, "Snapshot");
        let seconds = cause_snapshot(&mut cluster, &catalog)?;
        column.add("time to write it, s", seconds, 2);
        add_footprint(column, &cluster)?;

        step(column, "A new node catches up by snapshot");
        let (seconds, id) = timed(|| cluster.add_node())?;
        let bytes = cluster.metric(id, "tollgate_raft_snapshot_bytes")?;
        if bytes == 0.0 {
            return Err("the new node caught up without a snapshot".into());
        }
        column.add("size of the snapshot, MB", bytes / 1e6, 1);
        column.add("start until it votes and is ready, s", seconds, 2);
        add_memory(column, &cluster.nodes[id - 1..])?;
        check_sampled_keys(&cluster, &catalog)?;
        column.add("sampled keys allowed", SAMPLED_KEYS as f64, 0);
    }
    Ok(())
}

/// Returns the seconds that `work` took, and its result.
fn timed<T>(work: impl FnOnce() -> Result<T, Failure>) -> Result<(f64, T), Failure> {
    let began = Instant::now();
    let result = work()?;
    Ok((began.elapsed().as_secs_f64(), result))
}

/// Adds the memory and the disk space of the nodes. A peak counts from the node's last start.
fn add_footprint(column: &mut Column, cluster: &Cluster) -> Result<(), Failure> {
    cluster.wait_for_followers()?;
    std::thread::sleep(SETTLING_TIME);
    add_memory(column, &cluster.nodes)?;
    let disk = (1..=NODES)
        .map(|id| disk_bytes(&cluster.data_dir(id)))
        .max();
    column.add("disk of a node, MB", disk.unwrap_or(0) as f64 / 1e6, 0);
    Ok(())
}

fn add_memory(column: &mut Column, nodes: &[Process]) -> Result<(), Failure> {
    let (mut resident, mut peak) = (0.0, 0.0);
    for node in nodes {
        let memory = node.memory()?;
        (resident, peak) = (memory.resident.max(resident), memory.peak.max(peak));
    }
    column.add("RSS of a node, MB", resident, 0);
    column.add("peak RSS of a node, MB", peak, 0);
    Ok(())
}

/// Restarts each node in turn, and returns the longest shutdown and the longest start in seconds.
fn restart_nodes(cluster: &mut Cluster, settings: &str) -> Result<(f64, f64), Failure> {
    let (mut stop, mut start) = (0.0, 0.0);
    for id in 1..=NODES {
        stop = timed(|| cluster.nodes[id - 1].stop())?.0.max(stop);
        start = timed(|| cluster.start_again(id, settings))?.0.max(start);
    }
    Ok((stop, start))
}

/// Fails if a sampled key is refused for any reason other than a takeover that is under way.
fn check_sampled_keys(cluster: &Cluster, catalog: &Catalog) -> Result<(), Failure> {
    let mut edge = Http::open(cluster.edge_addresses()[0])?;
    for sample in 0..SAMPLED_KEYS {
        let number = sample * (catalog.keys.len() - 1) / (SAMPLED_KEYS - 1);
        wait_for("a sampled key to be allowed", || {
            match edge.check(&catalog.keys[number].text)?.as_str() {
                ALLOWED => Ok(true),
                "refused: unavailable" => Ok(false),
                outcome => {
                    Err(format!("the check for customer {number} ended with {outcome:?}").into())
                }
            }
        })?;
    }
    Ok(())
}

/// Sends checks until every node has written a snapshot and dropped the start of its log, so that
/// a new node needs the snapshot. Returns the longest time that writing a snapshot took, in seconds.
fn cause_snapshot(cluster: &mut Cluster, catalog: &Catalog) -> Result<f64, Failure> {
    let dirs: Vec<PathBuf> = (1..=NODES)
        .map(|id| cluster.data_dir(id).join("snapshots"))
        .collect();
    let earlier: Vec<_> = dirs.iter().map(|dir| files_in(dir, "snapshot")).collect();
    let has_snapshot = |cluster: &Cluster, id: usize| {
        let files = files_in(&dirs[id - 1], "snapshot");
        files.iter().any(|file| !earlier[id - 1].contains(file))
            && cluster
                .metric(id, "tollgate_raft_first_log_index")
                .is_ok_and(|first| first > 1.0)
    };
    let is_done = AtomicBool::new(false);
    std::thread::scope(|scope| {
        let watcher = scope.spawn(|| watch_snapshots(&dirs, &is_done));
        let result = restart_nodes(cluster, FREQUENT_SNAPSHOTS).and_then(|_| {
            let edges = cluster
                .edge_addresses()
                .iter()
                .map(|&edge| Http::open(edge));
            let mut edges = edges.collect::<Result<Vec<_>, _>>()?;
            let mut keys = catalog.keys.iter().cycle();
            wait_for("a snapshot on every node", || {
                for (edge, key) in edges.iter_mut().zip(&mut keys) {
                    edge.check(&key.text)?;
                }
                cluster
                    .nodes
                    .iter()
                    .try_for_each(|node| node.cpu().map(drop))?;
                Ok((1..=NODES).all(|id| has_snapshot(cluster, id)))
            })
        });
        is_done.store(true, Ordering::Relaxed);
        let longest = watcher
            .join()
            .map_err(|_| "the snapshot watcher panicked")?;
        result.map(|()| longest.as_secs_f64())
    })
}

/// Returns the longest time for which a `.part` file existed. A node writes a snapshot to such a
/// file, and renames it when it is complete.
fn watch_snapshots(dirs: &[PathBuf], is_done: &AtomicBool) -> Duration {
    let mut first_seen = vec![None; dirs.len()];
    let mut longest = Duration::ZERO;
    while !is_done.load(Ordering::Relaxed) {
        for (dir, first_seen) in dirs.iter().zip(&mut first_seen) {
            if files_in(dir, "part").is_empty() {
                *first_seen = None;
            } else {
                longest = first_seen
                    .get_or_insert_with(Instant::now)
                    .elapsed()
                    .max(longest);
            }
        }
        std::thread::sleep(SNAPSHOT_POLL_INTERVAL);
    }
    longest
}

/// Lists a directory of a running node, in which files can disappear at any time.
fn entries(dir: &Path) -> impl Iterator<Item = PathBuf> {
    let entries = fs::read_dir(dir).into_iter().flatten().flatten();
    entries.map(|entry| entry.path())
}

fn files_in(dir: &Path, extension: &str) -> Vec<PathBuf> {
    let has_extension = |path: &PathBuf| path.extension().is_some_and(|found| found == extension);
    entries(dir).filter(has_extension).collect()
}

/// The space that a file or directory occupies, as `du` counts it.
fn disk_bytes(path: &Path) -> u64 {
    let own = fs::metadata(path).map_or(0, |metadata| metadata.blocks() * 512);
    own + entries(path).map(|entry| disk_bytes(&entry)).sum::<u64>()
}

fn file_megabytes(files: &[PathBuf]) -> Result<f64, Failure> {
    let sizes = files
        .iter()
        .map(|file| Ok(fs::metadata(file)?.len() as f64 / 1e6));
    sizes.sum()
}
