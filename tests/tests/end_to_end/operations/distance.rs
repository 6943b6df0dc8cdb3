//! Edges whose round trip to the cluster is 350 ms.

use crate::cluster::Cluster;
use crate::process::{Process, post, until};
use serde_json::{Value, json};
use std::collections::HashMap;
use std::fs;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;
use tokio::net::UdpSocket;
use tokio::runtime::Runtime;
use tollgate_ports::Ports;

const ONE_WAY: Duration = Duration::from_millis(175);

const CATALOG: &str = "
plan = [
  { id = 'rate', limit = [{ name = 'slow', rate = '60/min' }] },
  { id = 'quota', limit = [{ name = 'calls', quota = 1000, window = 'open' }] },
  { id = 'permit', limit = [{ name = 'one', permits = 1 }] },
]
customer = [{ id = 'rate' }, { id = 'quota' }, { id = 'permit' }]
license = [
  { id = 'rate', customer = 'rate', plan = 'rate' },
  { id = 'quota', customer = 'quota', plan = 'quota' },
  { id = 'permit', customer = 'permit', plan = 'permit' },
]
";

/// Passes datagrams on between its clients and `target`, after [`ONE_WAY`].
async fn relay(target: SocketAddr) -> SocketAddr {
    let bind = async || Arc::new(UdpSocket::bind("127.0.0.1:0").await.unwrap());
    let send_later = |socket: &Arc<UdpSocket>, datagram: &[u8], to: SocketAddr| {
        let (socket, datagram) = (socket.clone(), datagram.to_vec());
        tokio::spawn(async move {
            tokio::time::sleep(ONE_WAY).await;
            socket.send_to(&datagram, to).await
        });
    };
    let front = bind().await;
    let address = front.local_addr().unwrap();
    tokio::spawn(async move {
        let (mut clients, mut buffer) = (HashMap::new(), vec![0; 65_535]);
        while let Ok((length, client)) = front.recv_from(&mut buffer).await {
            let back = clients.remove(&client);
            let back = match back {
                Some(back) => back,
                None => {
                    let (back, front) = (bind().await, front.clone());
                    let answers = back.clone();
                    tokio::spawn(async move {
                        let mut buffer = vec![0; 65_535];
                        while let Ok(length) = answers.recv(&mut buffer).await {
                            send_later(&front, &buffer[..length], client);
                        }
                    });
                    back
                }
            };
            send_later(&back, &buffer[..length], target);
            clients.insert(client, back);
        }
    });
    address
}

/// Starts an edge that reaches each node through a relay.
fn start_edge(cluster: &Cluster, relays: &Runtime, http: SocketAddr, settings: &str) -> Process {
    let (name, mut config) = (
        http.port().to_string(),
        fs::read_to_string(cluster.dir().join("edge.toml")).unwrap(),
    );
    cluster.done(&format!("certs --dir tls --cluster demo --edge {name}"));
    for node in (1..=3).map(|node| cluster.quic_address(node)) {
        config = config.replace(&node.to_string(), &relays.block_on(relay(node)).to_string());
    }
    let config = config.replace(&cluster.edge_address().to_string(), &http.to_string());
    let config = config
        .replace("edge-a", &format!("edge-{name}"))
        .replace("[edge]", &format!("[edge]\n{settings}"));
    fs::write(cluster.dir().join(&name), config).unwrap();
    Process::start(&cluster.dir(), "edge", &name, &[])
}

#[test]
fn no_check_within_its_plan_is_refused() {
    let mut cluster = Cluster::elsewhere();
    cluster.start_nodes();
    fs::write(cluster.dir().join("own.toml"), CATALOG).unwrap();
    cluster.done("apply -f own.toml --reason test");
    let [rate, quota, permit] = ["rate", "quota", "permit"].map(|it| {
        cluster.done(&format!("key create --license {it} --reason test"))["credential"].take()
    });
    let (relays, ports) = (Runtime::new().unwrap(), Ports::claim(3).unwrap());
    let [here, there, hasty] = ports.addresses().try_into().unwrap();
    // The long deadline keeps a busy machine from deciding this test.
    let mut edges = [here, there].map(|it| {
        (
            start_edge(&cluster, &relays, it, "cold_deadline = '30s'"),
            it,
        )
    });
    let warned = start_edge(&cluster, &relays, hasty, "cold_deadline = '1s'");
    edges
        .iter_mut()
        .for_each(|(edge, http)| edge.await_ready(*http));
    let call = |edge: SocketAddr, endpoint: &str, body: Value| -> Value {
        post(&edge, &format!("/v1/{endpoint}"), &body.to_string())
            .unwrap()
            .1
            .parse()
            .unwrap()
    };
    let is_allowed = |answer: &Value| assert_eq!(answer["reason"], "ok", "{answer}");
    // The pauses are the customers' own, and keep them within their plans.
    let pause = |ms| std::thread::sleep(Duration::from_millis(ms));

    std::thread::scope(|scope| {
        scope.spawn(|| {
            for _ in 0..5 {
                is_allowed(&call(here, "check", json!({ "credential": rate })));
                pause(2000);
            }
        });
        scope.spawn(|| {
            for (edge, cost) in [(here, 10), (there, 900), (here, 89), (there, 1)] {
                is_allowed(&call(
                    edge,
                    "check",
                    json!({ "credential": quota, "cost": cost }),
                ));
                pause(2000);
            }
            assert_eq!(
                call(here, "check", json!({ "credential": quota }))["reason"],
                "quota_exceeded"
            );
        });
        for edge in [here, there].repeat(3) {
            let reserved = call(edge, "reserve", json!({ "credential": permit }));
            is_allowed(&reserved);
            call(
                edge,
                "settle",
                json!({ "reservation": reserved["reservation"] }),
            );
            pause(1000);
        }
    });
    until("the warning", || {
        warned
            .said()
            .contains("raise `edge.cold_deadline`")
            .then_some(())
    });
    assert!(!edges[0].0.said().contains("cold_deadline"));
}
