//! Faults of the machine that a node or an edge runs on.

use crate::cluster::Cluster;
use crate::process::{PROGRAM, Process, get, post, until};
use crate::quota::{allow, credential_with_quota};
use crate::repeats::note_fault;
use crate::tools::must_succeed;
use serde_json::json;
use std::fs;
use std::io::{BufRead, BufReader, Read, Write};
use std::net::TcpStream;
use std::process::Command;

#[test]
fn a_follower_whose_disk_hangs_loses_its_slots_and_gets_them_back() {
    let mut cluster = Cluster::elsewhere();
    let (dir, source) = (
        cluster.dir(),
        concat!(
            env!("CARGO_MANIFEST_DIR"),
            "/tests/end_to_end/operations/hanging_sync.c"
        ),
    );
    must_succeed(
        Command::new("cc")
            .args(["-shared", "-fPIC", "-o", "hang.so", source])
            .current_dir(&dir),
    );
    cluster
        .env
        .insert("LD_PRELOAD", dir.join("hang.so").display().to_string());
    for node in 1..=3 {
        cluster.env.insert("HANG_WHILE", format!("hang-{node}"));
        cluster.start_node(node);
    }
    cluster.env.clear();
    cluster.done("status --wait 2m");
    let customers = (0..12).map(|n| {
        format!(
            "[[customer]]\nid = 'c{n}'\n[[license]]\nid = 'c{n}'\ncustomer = 'c{n}'\nplan = 'p'\n"
        )
    });
    let plan =
        "[[plan]]\nid = 'p'\nlimit = [{ name = 'calls', quota = 1_000_000, window = 'open' }]\n";
    fs::write(
        dir.join("own.toml"),
        plan.to_owned() + &String::from_iter(customers),
    )
    .unwrap();
    cluster.done("apply -f own.toml --reason test");
    let keys = Vec::from_iter(
        (0..12).map(|n| cluster.done(&format!("key create --license c{n} --reason test"))),
    );
    cluster.start_edge();

    let leader = until("a leader", || cluster.done("status")[0]["leader"].as_u64());
    let (follower, at_leader) = (leader % 3 + 1, usize::try_from(leader).unwrap() - 1);
    let slots = || cluster.done("status")[at_leader]["slots"][follower.to_string()].as_u64();
    fs::write(dir.join(format!("hang-{follower}")), "").unwrap();
    note_fault();
    let began = std::time::Instant::now();
    let addr = cluster.admin_address(at_leader + 1);
    cluster.done(&format!(
        "customer create later --reason test --idempotency-key k --addr {addr}"
    ));
    until("the slots to move", || slots().is_none().then_some(()));
    for key in &keys {
        allow(&cluster, key["credential"].as_str().unwrap(), 3);
    }
    eprintln!(
        "all customers were served {:?} after the disk began to hang",
        began.elapsed()
    );
    let status = cluster.command("status").out();
    assert!(
        status.contains(&format!("node {follower} has been waiting for its disk")),
        "{status}"
    );
    until("the node's own warning", || {
        cluster
            .logs()
            .contains("has not finished a sync")
            .then_some(())
    });

    fs::remove_file(dir.join(format!("hang-{follower}"))).unwrap();
    until("the slots to return", slots);
}

#[test]
fn an_edge_whose_log_is_not_read_goes_on_and_counts_what_it_drops() {
    let mut cluster = Cluster::elsewhere();
    cluster.start_nodes();
    let check = json!({ "credential": credential_with_quota(&cluster, 1_000_000) }).to_string();
    // With this filter, each connection that does not speak HTTP adds a line.
    let script = "mkfifo log && TOLLGATE_LOG=tollgate_http=debug,info exec \"$0\" edge --config edge.toml 2> log";
    let mut edge = Process::spawn(
        &cluster.dir(),
        "edge",
        Command::new("sh").args(["-c", script, PROGRAM]),
    );
    let log = until("the pipe", || {
        fs::File::open(cluster.dir().join("log")).ok()
    });
    edge.await_ready(cluster.edge_address());
    for _ in 0..10_000 {
        let mut connection = TcpStream::connect(cluster.edge_address()).unwrap();
        connection.write_all(b"?\r\n\r\n").unwrap();
        connection.read_to_end(&mut Vec::new()).unwrap();
    }
    cluster.restart_oldest_node(1);
    until("an allowed check", || {
        post(&cluster.edge_address(), "/v1/check", &check)?
            .1
            .contains(r#""allowed":true"#)
            .then_some(())
    });
    let reader = std::thread::spawn(|| {
        let mut lines = BufReader::new(log).lines();
        lines.any(|it| it.unwrap().contains("dropped lines of this log"))
    });
    until("the count of dropped lines", || {
        reader.is_finished().then_some(())
    });
    assert!(reader.join().unwrap());
}

#[test]
fn a_ledger_that_a_wrong_clock_has_put_ahead_raises_an_alarm() {
    let mut cluster = Cluster::elsewhere();
    cluster.clocks_ahead = 40 * 86_400;
    cluster.start_nodes();
    cluster.stop_nodes_together();
    cluster.clocks_ahead = 0;
    cluster.start_nodes();
    until("the warning", || {
        cluster
            .command("status")
            .out()
            .contains("minutes ahead of the clocks")
            .then_some(())
    });
    assert!(
        cluster
            .logs()
            .contains("ledger time is ahead of the clocks")
    );
    let nodes = cluster.done("status");
    assert!(
        nodes
            .as_array()
            .unwrap()
            .iter()
            .any(|it| it["alarms"]["clock"] != 0),
        "{nodes}"
    );
}

#[test]
fn idle_connections_leave_a_node_its_files() {
    let cluster = Cluster::elsewhere();
    let script = "ulimit -n 256 && exec \"$0\" server --config node1.toml";
    let node = Process::spawn(
        &cluster.dir(),
        "node",
        Command::new("sh").args(["-c", script, PROGRAM]),
    );
    let metrics = cluster.metrics_address(1);
    until("the node", || get(&metrics, "/livez"));
    let _idle = [(); 300].map(|()| TcpStream::connect(metrics).unwrap());
    assert_eq!(get(&metrics, "/livez").unwrap().0, 200);
    assert!(
        !node.said().contains("Too many open files"),
        "{}",
        node.said()
    );
}
