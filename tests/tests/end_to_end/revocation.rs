//! Tests the revocation of the certificates of people, edges and nodes, and commands beside a node
//! that is cut off.

use crate::cluster::Cluster;
use crate::process::{Exit, get, until};
use crate::quota::{allow, credential_with_quota};
use crate::usage;
use std::fs;

const CERTS: &str = "certs --dir tls --cluster demo";

fn new_token(cluster: &Cluster, name: &str, caller: &str) {
    let line =
        format!("token create --name {name} --role admin --expires 1h --reason test {caller}");
    let token = cluster.done(&line)["credential"].take();
    fs::write(cluster.dir().join(name), token.as_str().unwrap()).unwrap();
}

fn is_refused_by_every_node(cluster: &Cluster, caller: &str) {
    for node in 1..=3 {
        let line = format!("key list --addr {} {caller}", cluster.admin_address(node));
        until(&line, || {
            cluster
                .command(&line)
                .err()
                .contains("was revoked")
                .then_some(())
        });
    }
}

/// Waits until the edge's line about each of these nodes speaks of a revocation.
fn edge_is_shut_out_from(cluster: &Cluster, nodes: &[u64]) {
    until("the edge to lose its connections", || {
        let page = get(&cluster.edge_address(), "/readyz")?.1.to_lowercase();
        let is_closed = |node| {
            page.lines().any(|it| {
                it.contains(&format!("node {node} at"))
                    && it.contains("revoked")
                    && !it.starts_with("[+]")
            })
        };
        nodes.iter().all(is_closed).then_some(())
    });
}

#[test]
fn a_persons_certificate_ends_with_its_tokens_and_leaves_the_renewed_one() {
    let mut cluster = Cluster::elsewhere();
    cluster.start_nodes();
    cluster.done(&format!("{CERTS} --admin ann"));
    new_token(&cluster, "parent", "--admin ann");
    new_token(&cluster, "child", "--token-file parent");
    for kind in ["pem", "key"] {
        let file = |name| cluster.dir().join(format!("tls/admin-{name}.{kind}"));
        fs::copy(file("ann"), file("stolen")).unwrap();
    }
    let renewed = cluster.done(&format!("{CERTS} --admin ann --renew"));
    new_token(&cluster, "later", "--admin ann");
    cluster.done("key list --admin stolen");

    for (argument, error) in [
        (
            "tls/admin-admin.pem",
            "the certificate that it would revoke",
        ),
        ("tls/admin-ann.key", "no PEM section"),
        ("tls/ca.pem", "a node, an edge or a person"),
        ("ada", "neither a hexadecimal serial number"),
    ] {
        cluster
            .command(&format!("certs revoke {argument} --reason test"))
            .fails(Exit::Usage, &[error]);
    }
    let serial = renewed[1]["replaced_serial"].as_str().unwrap();
    assert!(
        cluster
            .dir()
            .join(format!("tls/replaced/{serial}.pem"))
            .exists()
    );
    cluster.done("change policy --require customers --reason test");
    cluster.command("customer create planted --reason test --admin stolen");
    let pending = cluster.done("change list")[0]["id"].take();
    let revoke = format!("certs revoke {} --reason lost", serial.to_uppercase());
    assert_eq!(
        cluster.done(&format!("{revoke} --idempotency-key k"))["changed"],
        3
    );
    assert_eq!(cluster.done(&revoke)["changed"], 0);
    for caller in [
        "--admin stolen",
        "--token-file parent",
        "--token-file child",
    ] {
        is_refused_by_every_node(&cluster, caller);
    }
    cluster.done("key list --token-file later");
    let refusal = cluster
        .command(&format!("change approve {pending} --reason test"))
        .err();
    assert!(refusal.contains("was revoked"), "{refusal}");
    let audit = cluster
        .done("audit list --limit 1000 --admin ann")
        .to_string();
    assert!(audit.contains(&format!("certificate/{serial}")), "{audit}");

    cluster.stop_nodes();
    cluster.start_nodes();
    is_refused_by_every_node(&cluster, "--admin stolen");
}

#[test]
fn a_revoked_leader_and_a_revoked_edge_are_cut_off() {
    let mut cluster = Cluster::elsewhere();
    cluster.start_nodes();
    let key = credential_with_quota(&cluster, 1000);
    cluster.start_edge();
    let leader = until("a leader", || cluster.done("status")[0]["leader"].as_u64());
    cluster.done("certs --dir other --cluster demo --edge a");
    cluster
        .command("certs revoke other/edge-a.pem --reason stolen")
        .fails(Exit::Usage, &["not from this cluster's CA"]);
    let revoked = cluster.when_available(&format!(
        "certs revoke tls/node-{leader}.pem --reason stolen --output json"
    ));
    assert!(revoked.err().contains("lose its majority"), "{revoked}");
    assert_eq!(revoked.json(Exit::Ok)["holder"], format!("node {leader}"));
    edge_is_shut_out_from(&cluster, &[leader]);
    until(
        "a status with one leader and the node that is cut off",
        || {
            let status = cluster.command("status").out();
            let is_named = status.contains(&format!("node {leader} is cut off from the majority"));
            (is_named && status.matches(" leader ").count() == 1).then_some(())
        },
    );

    // Commands go past that node even if it comes first, so they do not read its outdated replica.
    let number = usize::try_from(leader).unwrap();
    let [first, second] = [number, number % 3 + 1].map(|it| cluster.admin_address(it));
    let health = get(&cluster.metrics_address(number), "/readyz").unwrap().1;
    assert!(health.contains("certificate was revoked"), "{health}");
    let addr = format!("--addr {first},{second}");
    cluster.done(&format!(
        "customer create later --reason test --idempotency-key k {addr}"
    ));
    until("the new customer", || {
        cluster
            .done(&format!("customer list {addr}"))
            .to_string()
            .contains("later")
            .then_some(())
    });
    allow(&cluster, &key, 5);
    usage(&cluster, |usage| usage[0]["units"] == 5);

    cluster.done("certs revoke tls/edge-a.pem --reason stolen");
    edge_is_shut_out_from(&cluster, &[1, 2, 3]);
    cluster.lose_edge();
    cluster.done(&format!("{CERTS} --edge a --renew"));
    cluster.start_edge();
    edge_is_shut_out_from(&cluster, &[leader]);
    allow(&cluster, &key, 2);
    usage(&cluster, |usage| usage[0]["units"] == 7);
}
