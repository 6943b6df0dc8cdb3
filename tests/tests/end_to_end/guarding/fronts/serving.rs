//! The API stays up under many connections, and while an edge is away.

use super::{Front, TENANT};
use crate::guarding::client::{Connection, bearer};
use crate::process::{get, until};
use tollgate_ports::Ports;

pub(super) fn two_thousand_connections_stay_open(front: &mut Front) {
    let (other, address, mut sockets) = (front.setup.key("globex").1, front.address(), Vec::new());
    for key in [&front.key, &front.key, &front.key, &other] {
        let headers = [
            &bearer(key),
            TENANT,
            "Connection: Upgrade",
            "Upgrade: websocket",
            "Sec-WebSocket-Version: 13",
            "Sec-WebSocket-Key: dGhlIHNhbXBsZSBub25jZQ==",
        ];
        for _ in 0..500 {
            let mut socket = Connection::open(address);
            assert_eq!(
                socket.send("GET /socket", &headers).head().status,
                101,
                "{}",
                sockets.len()
            );
            sockets.push(socket);
        }
    }
    assert_eq!(front.call_with(&other, "GET /", &[]).status, 200);
    for socket in &mut sockets {
        socket.write("ping\n");
        assert_eq!(socket.line(), "ping");
    }
}

pub(super) fn one_of_two_edges_may_be_unready_or_restart(front: &mut Front) {
    let statuses = |front: &Front| [(); 20].map(|()| front.call("GET /", &[]).status);
    for number in [0, 1, 0] {
        front.stop_edge(number);
        assert_eq!(statuses(front), [200; 20], "without edge {number}");
        front.start_edge(number);
        // Traefik sends nothing to an edge before its next health check.
        if front.name == "traefik" {
            until("a check at the new edge", || {
                assert_eq!(front.call("GET /", &[]).status, 200);
                let metrics = get(&front.edges[number].http, "/metrics").unwrap().1;
                (!metrics.contains("tollgate_check_duration_seconds_count 0\n")).then_some(())
            });
        }
    }

    front.stop_edge(0);
    let (section, nowhere) = (front.setup.edge_section(), Ports::claim(1).unwrap());
    let node = section
        .split(['"', '\''])
        .find(|it| it.starts_with("127.0.0.1:"))
        .unwrap();
    let section = section.replace(node, &nowhere.addresses()[0].to_string());
    front.spawn_edge(0, &section.replace("cold_deadline = \"1m\"", ""));
    let readiness = until("the edge to listen", || {
        get(&front.edges[0].http, "/readyz")
    });
    assert_eq!(readiness.0, 503);
    // Without health checks, every second request would fail.
    until("the next health check", || {
        (statuses(front) == [200; 20]).then_some(())
    });
    assert_eq!(statuses(front), [200; 20]);
}
