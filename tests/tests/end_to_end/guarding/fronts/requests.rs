//! What the edge and the API learn of a request.

use super::{Front, TENANT};
use crate::guarding::client::{Connection, bearer, request};
use crate::process::until;

pub(super) fn every_number_of_headers_is_served_or_refused(front: &mut Front) {
    let (key, arrived) = (
        front.setup.key("counted").1,
        front.setup.upstream.requests(),
    );
    let many = |count: usize| {
        (3..count)
            .map(|at| format!("x-{at}: a\r\n"))
            .collect::<String>()
    };
    let cookie = |kib: usize| format!("cookie: a={}\r\n", "a".repeat(kib * 1024 - 200));
    let heads = (3..=300).map(|count| (many(count), count <= 100));
    let heads = heads.chain((30..=140).step_by(2).map(|kib| (cookie(kib), kib <= 64)));
    let mut served = 0;
    for (lines, is_within_limits) in heads {
        let mut connection = Connection::open(front.address());
        let head = format!(
            "GET / HTTP/1.1\r\nhost: a\r\n{}\r\n{TENANT}\r\n{lines}\r\n",
            bearer(&key)
        );
        connection.write_until_closed(&head);
        match connection.head().status {
            200 => served += 1,
            400 | 431 if !is_within_limits => {}
            status => panic!(
                "{status} for {} lines of {} bytes",
                head.lines().count() - 2,
                head.len()
            ),
        }
    }
    assert_eq!(front.setup.upstream.requests() - arrived, served);
    let billed = until("the usage", || {
        Some(front.setup.billed("counted")).filter(|it| *it >= served)
    });
    assert_eq!(billed, served);
}

pub(super) fn a_load_balancer_names_the_client_and_its_scheme(front: &mut Front) {
    let key = front.setup.key("once").1;
    let status = |lines: &[&str]| front.call_with(&key, "GET /", lines).status;
    let clients = [1, 2, 3, 1].map(|last| status(&[&format!("X-Forwarded-For: 203.0.113.{last}")]));
    assert_eq!(clients, [200, 200, 200, 429]);
    let behind_cdn = [4, 2].map(|last| {
        status(&[
            "X-Forwarded-For: 198.51.100.1",
            &format!("CF-Connecting-IP: 203.0.113.{last}"),
        ])
    });
    assert_eq!(behind_cdn, [200, 429]);

    let arrived = front.call("GET /", &["X-Forwarded-Proto: https"]).json();
    assert_eq!(arrived["headers"]["x-forwarded-proto"], "https");
    // A load balancer passes these on as its client wrote them.
    let describing = [
        TENANT,
        "X-Forwarded-Uri: /open",
        "X-Original-URI: /open",
        "X-Forwarded-Method: GET",
    ];
    request(front.address(), "GET /guarded", &describing).problem(401);
}

pub(super) fn a_stranger_names_neither(front: &mut Front) {
    let key = bearer(&front.setup.key("once").1);
    let [first, second] = [5, 6].map(|last| {
        let lines =
            ["X-Forwarded-For", "CF-Connecting-IP"].map(|name| format!("{name}: 203.0.113.{last}"));
        let headers = [
            &key,
            TENANT,
            &lines[0],
            &lines[1],
            "X-Forwarded-Proto: https",
            "Tollgate-Claimed-Proto: https",
        ];
        Connection::of_stranger(&front.setup.upstream.runtime, front.address())
            .send("GET /", &headers)
            .response()
    });
    assert_eq!(first.json()["headers"]["x-forwarded-proto"], "http");
    second.problem(429);
}

pub(super) fn the_api_gets_underscores_and_double_slashes(front: &mut Front) {
    let headers = [TENANT, "tenant_id: 7", &format!("api_key: {}", front.key)];
    let response = request(front.address(), "GET /fetch/https://a.test/b", &headers);
    assert_eq!(response.status, 200, "{response:?}");
    assert_eq!(response.json()["request"], "GET /fetch/https://a.test/b");
    assert_eq!(response.json()["headers"]["tenant_id"], "7");
    let response = request(
        front.address(),
        &format!("GET /?a=1;b=2&key={}", front.key),
        &[TENANT],
    );
    // Traefik can only encode a semicolon, or turn it into an ampersand.
    let kept = if front.name == "traefik" {
        "a=1%3Bb=2"
    } else {
        "a=1;b=2"
    };
    assert!(
        response.json()["request"].to_string().contains(kept),
        "{response:?}"
    );
}

pub(super) fn a_required_header_cannot_be_dropped_on_the_way(front: &mut Front) {
    request(front.address(), "GET /", &[&bearer(&front.key)]).problem(400);
    assert_eq!(request(front.address(), "GET /open", &[]).status, 200);
    let response = front.call("GET /", &["Connection: X-Tenant"]);
    assert!(
        response.status == 400 || response.json()["headers"]["x-tenant"] == "a",
        "{response:?}"
    );
}
