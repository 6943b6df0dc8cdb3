//! The proxy between clients and upstreams that close early, or do not quite speak HTTP.

use super::Setup;
use crate::guarding::client::{Connection, bearer, request};
use crate::guarding::http2_client::Http2Client;
use http_body_util::BodyExt;
use std::io::{BufRead, BufReader, Write};
use std::net::{TcpListener, TcpStream};
use std::sync::mpsc::{Receiver, channel};
use std::thread;

/// This is more than the buffers of a loopback connection hold.
const UPLOAD_BYTES: usize = 20_000_000;

#[test]
fn the_proxy_copes_with_both_sides() {
    Setup::share(&[
        an_early_answer_reaches_a_client_that_uploads,
        only_a_harmless_request_is_repeated,
        an_odd_request_is_forwarded_or_explained,
        a_refused_upload_keeps_its_connection_or_says_that_it_does_not,
        an_answer_may_have_many_headers_and_names_no_address_of_the_upstream,
        the_upstreams_secret_is_in_no_part_of_an_answer,
    ]);
}

/// Starts an edge whose upstream answers only the first request on each connection, and closes it when
/// another arrives. It refuses a PUT without reading its body. Returns the request lines that arrive.
fn start_with_impatient_upstream(setup: &mut Setup) -> Receiver<String> {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    setup.start_edge(
        "",
        &format!("upstream = '{}'", listener.local_addr().unwrap()),
    );
    let (arrivals, arrived) = channel();
    let serve = move |stream: TcpStream| {
        let mut lines = BufReader::new(&stream).lines().map_while(Result::ok);
        let mut next = || {
            let first = lines.next()?;
            lines.find(String::is_empty)?;
            arrivals.send(first.clone()).ok().map(|()| first)
        };
        let first = next().filter(|line| !line.contains("/crash"))?;
        let status = if first.starts_with("PUT") { 413 } else { 200 };
        let answer = format!("HTTP/1.1 {status} Status\r\ncontent-length: 2\r\n\r\nno");
        (&stream).write_all(answer.as_bytes()).ok()?;
        (status == 200).then(next)
    };
    thread::spawn(move || {
        for stream in listener.incoming().map_while(Result::ok) {
            let serve = serve.clone();
            thread::spawn(move || serve(stream));
        }
    });
    arrived
}

fn an_early_answer_reaches_a_client_that_uploads(setup: &mut Setup, license: &str) {
    let _arrived = start_with_impatient_upstream(setup);
    let (key, body) = (setup.key(license).1, "x".repeat(UPLOAD_BYTES));
    for (key, status) in [("", 401), (&*key, 413)].repeat(12) {
        let mut client = Connection::open(setup.proxy);
        client
            .send(
                "PUT /",
                &[&bearer(key), &format!("content-length: {UPLOAD_BYTES}")],
            )
            .write(&body);
        assert_eq!(client.response().status, status);
    }
}

fn only_a_harmless_request_is_repeated(setup: &mut Setup, license: &str) {
    let arrived = start_with_impatient_upstream(setup);
    let key = bearer(&setup.key(license).1);
    request(setup.proxy, "GET /crash", &[&key]).problem(502);
    assert_eq!(arrived.try_iter().count(), 1, "the connection was new");
    for _ in 0..10 {
        assert_eq!(request(setup.proxy, "GET /", &[&key]).status, 200);
    }
    assert!(arrived.try_iter().count() > 10);
    let statuses = [(); 10].map(|()| request(setup.proxy, "POST /", &[&key]).status);
    assert!(statuses.contains(&502));
    assert_eq!(arrived.try_iter().count(), 10);
    setup.edge.take().unwrap().stop();
    assert_eq!(setup.billed(license), 21);
}

fn an_odd_request_is_forwarded_or_explained(setup: &mut Setup, license: &str) {
    setup.start_edge("", "");
    let key = bearer(&setup.key(license).1);
    let huge = format!("cookie: {}", "a".repeat(200_000));
    for (start, header, status) in [
        ("GET /a b", "a: b", 400),
        ("GET /", "a b", 400),
        ("GET /", &huge, 431),
    ] {
        request(setup.proxy, start, &[header]).problem(status);
        let mut client = Connection::open(setup.proxy);
        let arrived = client
            .send(r#"GET /?q={"ä":1}<"#, &[&key])
            .response()
            .json();
        assert_eq!(arrived["request"], "GET /?q={%22ä%22:1}%3C");
        client.send(start, &[header]).response().problem(status);
    }
}

fn a_refused_upload_keeps_its_connection_or_says_that_it_does_not(setup: &mut Setup, _: &str) {
    setup.start_edge("", "");
    let mut client = Connection::open(setup.proxy);
    for _ in 0..3 {
        let refusal = client.send("POST /", &["content-length: 5"]).response();
        assert_eq!((refusal.status, refusal.header("connection")), (401, None));
        client.write("hello");
    }
    let refusal = client
        .send("POST /", &["content-length: 5000000"])
        .response();
    assert_eq!(refusal.header("connection"), Some("close"));
}

fn an_answer_may_have_many_headers_and_names_no_address_of_the_upstream(
    setup: &mut Setup,
    license: &str,
) {
    let (key, upstream) = (bearer(&setup.key(license).1), setup.upstream.address);
    setup.start_edge("", "");
    let get = |query: &str| request(setup.proxy, &format!("GET /reply?{query}"), &[&key]);
    assert_eq!(
        get(&"set-cookie=a&".repeat(300)).list("set-cookie").len(),
        300
    );
    let links = get(&format!(
        "link=<http://{upstream}/a?page=2>;rel=next,<https://docs.example/>;rel=help"
    ));
    assert_eq!(
        links.list("link"),
        ["</a?page=2>;rel=next", "<https://docs.example/>;rel=help"]
    );
}

fn the_upstreams_secret_is_in_no_part_of_an_answer(setup: &mut Setup, license: &str) {
    std::fs::write(setup.dir().join("secret"), "sk-0123456789/ab+cd").unwrap();
    setup.start_edge(
        "",
        "upstream_protocol = 'http2'\nupstream_secret = { header = 'x-secret', file = 'secret' }",
    );
    let (key, mut client) = (
        setup.key(license).1,
        Http2Client::open(&setup.upstream.runtime, setup.proxy),
    );
    for target in [
        "/reply?status=400&body=sk-0123456789%5C/ab%5Cu002Bcd",
        "/reply?status=302&location=/a?key=sk-0123456789%252Fab%252Bcd",
        "/reply?content-type=text/event-stream&body=error:sk-0123456789/ab%2Bcd",
        "/metered/a?trailer=sk-0123456789/ab%2Bcd",
    ] {
        let (head, body) = client
            .request(&format!("GET {target}"), &[("x-api-key", &key)], "")
            .into_parts();
        let answer = format!("{head:?} {:?}", client.wait(body.collect()).unwrap());
        assert!(
            answer.contains("redacted") && !answer.contains("0123456789"),
            "{answer}"
        );
    }
}
