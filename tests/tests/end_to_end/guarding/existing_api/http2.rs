//! One stream of HTTP/2 does not hold up the others.

use super::super::client::{Connection, bearer, request};
use super::Setup;
use crate::guarding::http2_client::Http2Client;
use crate::guarding::recipes::{Gateway, program};
use crate::process::until;
use crate::tools::{is_missing, must_succeed};
use http_body_util::BodyExt;
use std::process::Command;

#[test]
fn more_streams_run_than_one_connection_to_the_upstream_carries() {
    let mut setup = Setup::without_edge().patient();
    setup.start_edge("", "upstream_protocol = \"http2\"");
    let key = bearer(&setup.key("large").1);
    // The upstream allows 200.
    let mut streams: Vec<_> = (0..210).map(|_| Connection::open(setup.proxy)).collect();
    for stream in &mut streams {
        assert_eq!(
            stream.send("GET /metered/a?endless", &[&key]).head().status,
            200
        );
    }
}

#[test]
fn a_stream_that_is_not_read_loses_its_permit() {
    let mut setup = Setup::without_edge().patient();
    setup.start_edge("", "idle_timeout = \"1s\"");
    let key = setup.key("one-at-a-time").1;
    let mut client = Http2Client::with_window(&setup.upstream.runtime, setup.proxy, Some(1));
    let unread = client.request(
        "GET /metered/a?endless&repeat=100",
        &[("x-api-key", &key)],
        "",
    );
    assert_eq!(unread.status(), 200);
    until("the permit", || {
        (request(setup.proxy, "GET /", &[&bearer(&key)]).status == 200).then_some(())
    });

    // The first stream keeps the connection open, and the second one needs no key.
    let mut client = Http2Client::with_window(&setup.upstream.runtime, setup.proxy, Some(0));
    let _waiting = client.begin(
        "GET /never",
        &[("x-api-key", &setup.key("large").1)],
        "".into(),
    );
    let refusal = client.request("GET /", &[], "").into_body();
    let reset = client.wait(refusal.collect()).unwrap_err();
    assert!(format!("{reset:?}").contains("CANCEL"), "{reset:?}");
}

#[test]
fn what_an_upstream_declines_with_goaway_is_sent_again() {
    let Some(nginx) = program("nginx") else {
        return;
    };
    let mut setup = Setup::without_edge().patient();
    let edits = [
        ("backlog=4096;", "http2; keepalive_requests 25;"),
        ("auth_request /_tollgate;", ""),
    ];
    let _upstream = Gateway::start(&nginx, &setup, &edits);
    setup.start_edge(
        "",
        &format!("upstream = '{}'\nupstream_protocol = 'http2'", setup.front),
    );
    let (key, proxy) = (bearer(&setup.key("large").1), setup.proxy);
    let calls = || {
        let mut client = Connection::open(proxy);
        for _ in 0..25 {
            assert_eq!(client.send("GET /", &[&key]).response().status, 200);
            client
                .send("POST /", &[&key, "content-length: 5"])
                .write("hello");
            assert_eq!(client.response().json()["body"], "hello");
        }
    };
    std::thread::scope(|scope| drop([(); 20].map(|()| scope.spawn(calls))));
    setup.edge.take().unwrap().stop();
    assert_eq!(
        (setup.upstream.requests(), setup.billed("large")),
        (1000, 1000)
    );
}

#[test]
fn curl_gets_the_refusal_of_a_large_upload() {
    if is_missing("guides") {
        return;
    }
    let setup = Setup::without_edge();
    std::fs::write(setup.dir().join("large"), vec![b'a'; 10 << 20]).unwrap();
    let mut curl = Command::new("curl");
    curl.args([
        "-sS",
        "--noproxy",
        "*",
        "--http2-prior-knowledge",
        "--data-binary",
        "@large",
    ]);
    curl.arg(setup.second_proxy.to_string())
        .current_dir(setup.dir());
    assert!(must_succeed(&mut curl).contains("credential_missing"));
}
