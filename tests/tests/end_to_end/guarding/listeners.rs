//! How an edge's listeners behave under pressure and at shutdown.

use super::client::{Connection, bearer, request};
use super::proxy::{finish_stream, open_stream};
use super::setup::Setup;
use crate::process::{Exit, PROGRAM, Process, get, run, until};
use rustix::process::Signal;
use std::net::{TcpListener, TcpStream};
use std::process::Command;
use std::time::Instant;
use tonic::transport::Endpoint;
use tonic_health::pb::HealthCheckRequest;
use tonic_health::pb::health_check_response::ServingStatus;
use tonic_health::pb::health_client::HealthClient;

fn grpc_health(setup: &Setup) -> ServingStatus {
    setup.upstream.runtime.block_on(async {
        let endpoint = Endpoint::from_shared(format!("http://{}", setup.grpc)).unwrap();
        let mut client = HealthClient::new(endpoint.connect().await.unwrap());
        let service = "envoy.service.auth.v3.Authorization".to_owned();
        client
            .check(HealthCheckRequest { service })
            .await
            .unwrap()
            .into_inner()
            .status()
    })
}

/// Starts the edge under a limit on open files, such as `-n 256`.
pub(super) fn start_with_limit(setup: &mut Setup, limit: &str, proxy: &str) {
    setup.configure_edge("", proxy);
    let script = format!("ulimit {limit} && exec \"$0\" edge --config edge.toml");
    setup.adopt_edge(Process::spawn(
        setup.dir(),
        "edge",
        Command::new("sh").args(["-c", &script, PROGRAM]),
    ));
}

#[test]
fn listeners_behave_under_pressure_and_at_shutdown() {
    Setup::share(&[
        sigterm_fails_the_health_checks_first_and_lets_running_requests_finish,
        a_single_proxy_serves_on_while_a_websocket_keeps_it_from_stopping,
        a_request_that_never_ends_is_cut_off_after_the_drain_timeout,
        clients_cannot_use_up_the_descriptors_of_an_edge,
        a_port_in_use_is_named_with_its_setting,
        an_idle_connection_is_closed_after_the_configured_time,
    ]);
}

fn sigterm_fails_the_health_checks_first_and_lets_running_requests_finish(
    setup: &mut Setup,
    license: &str,
) {
    setup.start_edge("drain_delay = \"5s\"\ndrain_timeout = \"2m\"", "");
    until("gRPC health", || {
        (grpc_health(setup) == ServingStatus::Serving).then_some(())
    });
    let (_, key) = setup.key(license);
    let stream = open_stream(setup, &key);
    let mut idle = Connection::open(setup.http);
    assert_eq!(idle.send("GET /livez", &[]).response().status, 200);

    let edge = setup.edge.take().unwrap();
    edge.signal(Signal::TERM);
    until("unreadiness", || {
        get(&setup.http, "/readyz").filter(|(status, _)| *status == 503)
    });
    until("gRPC health", || {
        (grpc_health(setup) == ServingStatus::NotServing).then_some(())
    });
    assert_eq!(
        request(setup.http, "GET /v1/auth", &[&bearer(&key)]).status,
        200
    );

    assert!(idle.is_closed());
    until("the port to close", || {
        TcpStream::connect(setup.proxy).err()
    });
    finish_stream(stream);
    edge.must_end_cleanly();
    assert_eq!(setup.billed(license), 2);
}

fn a_single_proxy_serves_on_while_a_websocket_keeps_it_from_stopping(
    setup: &mut Setup,
    license: &str,
) {
    setup.start_edge("drain_timeout = \"10m\"", "");
    let (key, mut socket) = (bearer(&setup.key(license).1), Connection::open(setup.proxy));
    let headers = [&key, "Connection: Upgrade", "Upgrade: websocket"];
    assert_eq!(socket.send("GET /socket", &headers).head().status, 101);
    let edge = setup.edge.take().unwrap();
    edge.signal(Signal::TERM);
    until("the stop to begin", || TcpStream::connect(setup.http).err());
    for _ in 0..20 {
        assert_eq!(request(setup.proxy, "GET /", &[&key]).status, 200);
    }
    socket.write("ping\n");
    assert_eq!(socket.line(), "ping");

    // The port then stays closed while a later request finishes, and not for a later WebSocket.
    let (mut later_socket, mut later) =
        (Connection::open(setup.proxy), Connection::open(setup.proxy));
    assert_eq!(
        later_socket.send("GET /socket", &headers).head().status,
        101
    );
    assert_eq!(
        later.send("GET /metered/a?late", &[&key]).head().status,
        200
    );
    drop(socket);
    until("the port to close", || {
        TcpStream::connect(setup.proxy).err()
    });
    let closed_at = Instant::now();
    until("two seconds", || {
        assert!(TcpStream::connect(setup.proxy).is_err());
        (closed_at.elapsed().as_secs() >= 2).then_some(())
    });
    setup.upstream.metered.release();
    assert_eq!(std::iter::from_fn(|| later.chunk()).count(), 2);
    edge.must_end_cleanly();
    assert_eq!(setup.billed(license), 23);
}

fn a_request_that_never_ends_is_cut_off_after_the_drain_timeout(setup: &mut Setup, license: &str) {
    setup.start_edge("drain_timeout = \"200ms\"", "");
    let mut stream = open_stream(setup, &setup.key(license).1);
    setup.edge.take().unwrap().stop();
    assert!(stream.is_closed());
    assert_eq!(setup.billed(license), 1);
}

fn clients_cannot_use_up_the_descriptors_of_an_edge(setup: &mut Setup, license: &str) {
    tollgate_gateway::raise_open_file_limit();
    let authorization = bearer(&setup.key(license).1);

    // A low soft limit is raised, so all connections are served at once.
    start_with_limit(setup, "-S -n 64", "");
    let mut held: Vec<_> = (0..100).map(|_| Connection::open(setup.http)).collect();
    for connection in &mut held {
        assert_eq!(
            connection
                .send("GET /v1/auth", &[&authorization])
                .response()
                .status,
            200
        );
    }
    setup.edge.take().unwrap().stop();

    // Under a low hard limit, the surplus waits in the backlog and the other listeners still answer.
    start_with_limit(setup, "-n 256", "");
    let mut flood: Vec<_> = (0..400).map(|_| Connection::open(setup.proxy)).collect();
    for connection in &mut flood {
        connection.send("GET /", &[&authorization]);
    }
    assert_eq!(
        request(setup.http, "GET /v1/auth", &[&authorization]).status,
        200
    );
    for mut connection in flood {
        assert_eq!(connection.response().status, 200);
    }
    let edge = setup.edge.take().unwrap();
    assert!(
        !edge.said().contains("Too many open files"),
        "{}",
        edge.said()
    );
    edge.stop();
    assert_eq!(setup.billed(license), 100 + 400 + 1);
}

fn a_port_in_use_is_named_with_its_setting(setup: &mut Setup, _: &str) {
    setup.configure_edge("", "");
    for (address, setting) in [(setup.grpc, "grpc.listen"), (setup.proxy, "proxy.listen")] {
        let _taken = TcpListener::bind(address).unwrap();
        let said = run(setup.dir(), &["edge", "--config", "edge.toml"], &[]);
        said.fails(Exit::Failed, &[&address.to_string(), setting]);
    }
}

fn an_idle_connection_is_closed_after_the_configured_time(setup: &mut Setup, _: &str) {
    setup.start_edge("idle_timeout = \"1s\"", "");
    let mut idle = Connection::open(setup.http);
    assert_eq!(idle.send("GET /livez", &[]).response().status, 200);
    // The default of 3 minutes is longer than this waits.
    assert!(idle.is_closed());
}
