//! Tests the HTTP API over real sockets, with a fake edge.

use expect_test::{Expect, expect};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::sync::oneshot;
use tollgate_edge::{FakeEdge, Reason};
use tollgate_gateway::{Door, HttpConfig};

/// Only a test that hangs reaches this timeout.
const DEADLINE: Duration = Duration::from_secs(30);

struct Served {
    edge: Arc<FakeEdge>,
    address: SocketAddr,
    stop: Option<oneshot::Sender<()>>,
    door: tokio::task::JoinHandle<()>,
}

async fn serve() -> Served {
    let edge = Arc::new(FakeEdge::new());
    let config = HttpConfig {
        listen: "127.0.0.1:0".parse().unwrap(),
    };
    let door = Door::open(edge.clone(), &config).await.unwrap();
    let address = door.local_addr();
    let (stop, stopped) = oneshot::channel();
    let door = tokio::spawn(door.serve(async move { drop(stopped.await) }));
    Served {
        edge,
        address,
        stop: Some(stop),
        door,
    }
}

impl Served {
    /// Sends a raw request and returns the response's status, content type and body.
    async fn send(&self, request: &str) -> String {
        let exchange = async {
            let mut stream = TcpStream::connect(self.address).await.unwrap();
            stream.write_all(request.as_bytes()).await.unwrap();
            let mut answer = String::new();
            // A server that answers early may reset the connection. Keep what was read until then.
            let _ = stream.read_to_string(&mut answer).await;
            answer
        };
        let answer = tokio::time::timeout(DEADLINE, exchange)
            .await
            .expect("must not hang");
        let (head, body) = answer.split_once("\r\n\r\n").unwrap_or((&answer, ""));
        let mut lines = head.lines();
        let status = lines
            .next()
            .unwrap_or_default()
            .trim_start_matches("HTTP/1.1 ")
            .to_owned();
        let kind = lines
            .find_map(|line| line.strip_prefix("content-type: "))
            .unwrap_or("-");
        format!("{status} ({kind})\n{body}\n")
    }

    async fn post(&self, body: &str) -> String {
        self.post_to("check", body).await
    }

    async fn post_to(&self, endpoint: &str, body: &str) -> String {
        self.send(&format!(
            "POST /v1/{endpoint} HTTP/1.1\r\nhost: a\r\nconnection: close\r\ncontent-type: application/json\r\n\
             content-length: {}\r\n\r\n{body}",
            body.len()
        ))
        .await
    }

    async fn get(&self, path: &str) -> String {
        self.send(&format!(
            "GET {path} HTTP/1.1\r\nhost: a\r\nconnection: close\r\n\r\n"
        ))
        .await
    }
}

fn check(found: &str, expected: &Expect) {
    expected.assert_eq(found);
}

#[tokio::test]
async fn every_decision_is_a_200_in_the_released_form() {
    let served = serve().await;
    let key = served
        .edge
        .add_key("acme", &[("daily", 1000), ("calls", 2)])
        .unwrap();
    let body = format!(
        r#"{{"credential":"{key}","method":"GET","path":"/v1/orders/7","client_ip":"203.0.113.9","user":"anna","cost":1,"peek":false}}"#
    );
    check(
        &served.post(&body).await,
        &expect![[r#"
            200 OK (application/json)
            {"allowed":true,"verdict":"allow","reason":"ok","customer":"acme","limits":[{"name":"daily","kind":"quota","limit":1000,"remaining":999,"reset_ms":null,"applies":true},{"name":"calls","kind":"quota","limit":2,"remaining":1,"reset_ms":null,"applies":true}],"retry_after_ms":null,"revision":"1-1","stale_ms":0,"license":"acme","plan":"fake","environment":"live","route":null,"detail":null}
        "#]],
    );
    let two = format!(r#"{{"credential":"{key}","cost":2}}"#);
    check(
        &served.post(&two).await,
        &expect![[r#"
            200 OK (application/json)
            {"allowed":false,"verdict":"refuse","reason":"quota_exceeded","refused_by":"calls","customer":"acme","limits":[{"name":"daily","kind":"quota","limit":1000,"remaining":999,"reset_ms":null,"applies":true},{"name":"calls","kind":"quota","limit":2,"remaining":1,"reset_ms":null,"applies":true}],"retry_after_ms":null,"revision":"1-1","stale_ms":0,"license":"acme","plan":"fake","environment":"live","route":null,"detail":"This request needs 2 units of `requests`, but the quota `calls` has less than that left. Contact the API's provider to raise it."}
        "#]],
    );
    check(
        &served.post("{}").await,
        &expect![[r#"
            200 OK (application/json)
            {"allowed":false,"verdict":"refuse","reason":"credential_missing","customer":null,"limits":[],"retry_after_ms":null,"revision":"1-1","stale_ms":0,"license":null,"plan":null,"environment":null,"route":null,"detail":"This API needs a key. Send it as `Authorization: Bearer <key>` or `x-api-key: <key>`."}
        "#]],
    );
    served.edge.deny(&key, Reason::CredentialRevoked);
    let answer = served.post(&body).await;
    assert!(
        answer.contains(r#""reason":"credential_revoked","customer":null"#),
        "{answer}"
    );
}

#[tokio::test]
async fn looking_takes_nothing() {
    let served = serve().await;
    let key = served.edge.add_key("acme", &[("daily", 1)]).unwrap();
    for _ in 0..3 {
        let answer = served
            .post(&format!(r#"{{"credential":"{key}","peek":true}}"#))
            .await;
        assert!(answer.contains(r#""allowed":true"#), "{answer}");
    }
    let answer = served.post(&format!(r#"{{"credential":"{key}"}}"#)).await;
    assert!(
        answer.contains(r#""allowed":true"#) && answer.contains(r#""remaining":0"#),
        "{answer}"
    );
}

#[tokio::test]
async fn a_reservation_is_settled_once_with_what_it_came_to() {
    let served = serve().await;
    let key = served.edge.add_key("acme", &[("daily", 10)]).unwrap();
    let reserve = async |cost: u64| {
        let body = format!(r#"{{"credential":"{key}","cost":{cost},"ttl_ms":1000}}"#);
        let answer = served.post_to("reserve", &body).await;
        let id = answer.split_once(r#""reservation":"#).unwrap().1;
        (id.trim_end().trim_end_matches('}').to_owned(), answer)
    };
    let (first, answer) = reserve(6).await;
    assert!(answer.contains(r#""allowed":true"#), "{answer}");
    let (none, answer) = reserve(6).await;
    assert!(
        answer.contains(r#""reason":"quota_exceeded","refused_by":"daily""#) && none == "null",
        "{answer}"
    );
    let mut told = String::new();
    for (endpoint, cost) in [
        ("settle", r#","cost":7"#),
        ("settle", r#","cost":2"#),
        ("settle", ""),
        ("release", r#","cost":1"#),
    ] {
        let body = format!(r#"{{"reservation":{first}{cost}}}"#);
        told.push_str(&served.post_to(endpoint, &body).await);
    }
    for (endpoint, body) in [
        ("settle", r#"{"cost":1}"#),
        ("release", r#"{"reservation":"7"}"#),
        ("reserve", r#"{"credential":"k","ttl_ms":900001}"#),
        ("reserve", r#"{"credential":"k","peek":true}"#),
    ] {
        told.push_str(&served.post_to(endpoint, body).await);
    }
    check(
        &told,
        &expect![[r#"
            422 Unprocessable Entity (application/problem+json)
            {"type":"/problems/invalid-field","title":"Invalid field","status":422,"detail":"`cost` is 7 units, but only 6 were reserved; settle those, and report the rest as usage, or send `costs`, which may exceed the reservation","field":"cost"}
            200 OK (application/json)
            {"settled":2,"costs":{"requests":2},"environment":"live"}
            404 Not Found (application/problem+json)
            {"type":"/problems/no-such-reservation","title":"No such reservation","status":404,"detail":"No open reservation has this id. It was already settled or released, it has expired, or its edge has stopped. An edge or a cluster of release 0.2.0 knows it only at the edge that made it."}
            422 Unprocessable Entity (application/problem+json)
            {"type":"/problems/invalid-field","title":"Invalid field","status":422,"detail":"This endpoint has no field `cost`. It accepts: reservation.","field":"cost"}
            400 Bad Request (application/problem+json)
            {"type":"/problems/malformed-body","title":"Malformed body","status":400,"detail":"The body is invalid: missing field `reservation` at line 1 column 10."}
            422 Unprocessable Entity (application/problem+json)
            {"type":"/problems/invalid-field","title":"Invalid field","status":422,"detail":"`reservation` must be the string of 32 hexadecimal digits that /v1/reserve returned.","field":"reservation"}
            422 Unprocessable Entity (application/problem+json)
            {"type":"/problems/invalid-field","title":"Invalid field","status":422,"detail":"`ttl_ms` must be a whole number of milliseconds from 1 to 900000.","field":"ttl_ms"}
            422 Unprocessable Entity (application/problem+json)
            {"type":"/problems/invalid-field","title":"Invalid field","status":422,"detail":"This endpoint has no field `peek`. It accepts: credential, license, method, path, url, headers, client_ip, user, cost, costs, attributes, scopes, feature, explain, ttl_ms, partial, on_expiry.","field":"peek"}
        "#]],
    );
    // Four of ten were given back.
    let (second, _) = reserve(8).await;
    let body = format!(r#"{{"reservation":{second}}}"#);
    let answer = served.post_to("release", &body).await;
    assert!(
        answer.contains(r#"{"settled":0,"environment":"live"}"#),
        "{answer}"
    );
    // A reservation that expires is charged in full.
    let (third, _) = reserve(5).await;
    served.edge.advance_ms(1000);
    let body = format!(r#"{{"reservation":{third},"cost":0}}"#);
    assert!(served.post_to("settle", &body).await.starts_with("404 "));
    let (_, answer) = reserve(4).await;
    assert!(answer.contains(r#""remaining":3"#), "{answer}");
}

#[tokio::test]
async fn use_that_has_happened_counts_whatever_is_left() {
    let served = serve().await;
    let key = served.edge.add_key("acme", &[("daily", 10)]).unwrap();
    let mut told = String::new();
    for cost in [8, 5] {
        let body = format!(r#"{{"credential":"{key}","cost":{cost}}}"#);
        told.push_str(&served.post_to("report", &body).await);
    }
    check(
        &told,
        &expect![[r#"
            200 OK (application/json)
            {"allowed":true,"verdict":"allow","reason":"ok","customer":"acme","limits":[{"name":"daily","kind":"quota","limit":10,"remaining":2,"reset_ms":null,"applies":true}],"retry_after_ms":null,"revision":"1-1","stale_ms":0,"license":"acme","plan":"fake","environment":"live","route":null,"detail":null}
            200 OK (application/json)
            {"allowed":true,"verdict":"allow_overage","reason":"overage","customer":"acme","limits":[{"name":"daily","kind":"quota","limit":10,"remaining":0,"reset_ms":null,"applies":true}],"retry_after_ms":null,"revision":"1-1","stale_ms":0,"license":"acme","plan":"fake","environment":"live","route":null,"detail":null}
        "#]],
    );
}

#[tokio::test]
async fn a_body_that_is_no_check_is_told_which_field_is_wrong() {
    let served = serve().await;
    let mut told = String::new();
    for body in [
        "",
        "{",
        "[1]",
        r#"["tg_live_k",null,null,null,null,1,true]"#,
        r#"{"credential":"k","cots":1}"#,
        r#"{"credential":7}"#,
        r#"{"credential":"k","cost":0}"#,
        r#"{"credential":"k","cost":-1}"#,
        r#"{"credential":"k","cost":1.5}"#,
        r#"{"credential":"k","cost":9223372036854775808}"#,
        r#"{"credential":"k","cost":18446744073709551616}"#,
        r#"{"credential":"k","peek":"yes"}"#,
        r#"{"credential":"k","client_ip":"here"}"#,
        r#"{"credential":"k","method":"G E T"}"#,
        r#"{"credential":"k","path":"orders"}"#,
        r#"{"credential":"k","credential":"l"}"#,
    ] {
        told.push_str(&served.post(body).await);
    }
    check(
        &told,
        &expect![[r#"
            400 Bad Request (application/problem+json)
            {"type":"/problems/malformed-body","title":"Malformed body","status":400,"detail":"The body is not valid JSON: EOF while parsing a value at line 1 column 0."}
            400 Bad Request (application/problem+json)
            {"type":"/problems/malformed-body","title":"Malformed body","status":400,"detail":"The body is not valid JSON: EOF while parsing an object at line 1 column 1."}
            400 Bad Request (application/problem+json)
            {"type":"/problems/malformed-body","title":"Malformed body","status":400,"detail":"The body must be a JSON object. Its fields are: credential, license, method, path, url, headers, client_ip, user, cost, costs, attributes, scopes, feature, explain, peek."}
            400 Bad Request (application/problem+json)
            {"type":"/problems/malformed-body","title":"Malformed body","status":400,"detail":"The body must be a JSON object. Its fields are: credential, license, method, path, url, headers, client_ip, user, cost, costs, attributes, scopes, feature, explain, peek."}
            422 Unprocessable Entity (application/problem+json)
            {"type":"/problems/invalid-field","title":"Invalid field","status":422,"detail":"This endpoint has no field `cots`. It accepts: credential, license, method, path, url, headers, client_ip, user, cost, costs, attributes, scopes, feature, explain, peek.","field":"cots"}
            422 Unprocessable Entity (application/problem+json)
            {"type":"/problems/invalid-field","title":"Invalid field","status":422,"detail":"`credential` must be a string.","field":"credential"}
            422 Unprocessable Entity (application/problem+json)
            {"type":"/problems/invalid-field","title":"Invalid field","status":422,"detail":"`cost` must be a whole number from 1 to 9223372036854775807.","field":"cost"}
            422 Unprocessable Entity (application/problem+json)
            {"type":"/problems/invalid-field","title":"Invalid field","status":422,"detail":"`cost` must be a whole number from 1 to 9223372036854775807.","field":"cost"}
            422 Unprocessable Entity (application/problem+json)
            {"type":"/problems/invalid-field","title":"Invalid field","status":422,"detail":"`cost` must be a whole number from 1 to 9223372036854775807.","field":"cost"}
            422 Unprocessable Entity (application/problem+json)
            {"type":"/problems/invalid-field","title":"Invalid field","status":422,"detail":"`cost` must be a whole number from 1 to 9223372036854775807.","field":"cost"}
            422 Unprocessable Entity (application/problem+json)
            {"type":"/problems/invalid-field","title":"Invalid field","status":422,"detail":"`cost` must be a whole number from 1 to 9223372036854775807.","field":"cost"}
            422 Unprocessable Entity (application/problem+json)
            {"type":"/problems/invalid-field","title":"Invalid field","status":422,"detail":"`peek` must be true or false.","field":"peek"}
            422 Unprocessable Entity (application/problem+json)
            {"type":"/problems/invalid-field","title":"Invalid field","status":422,"detail":"`client_ip` must be an IP address, such as 203.0.113.9 or 2001:db8::1.","field":"client_ip"}
            422 Unprocessable Entity (application/problem+json)
            {"type":"/problems/invalid-field","title":"Invalid field","status":422,"detail":"`method` must be an HTTP method of at most 32 letters, such as GET.","field":"method"}
            422 Unprocessable Entity (application/problem+json)
            {"type":"/problems/invalid-field","title":"Invalid field","status":422,"detail":"`path` must be a string that starts with `/` and is at most 8192 bytes long.","field":"path"}
            400 Bad Request (application/problem+json)
            {"type":"/problems/malformed-body","title":"Malformed body","status":400,"detail":"The body is invalid: duplicate field `credential` at line 1 column 30."}
        "#]],
    );
}

#[tokio::test]
async fn bodies_that_are_too_long_or_of_another_kind_are_refused() {
    let served = serve().await;
    let long = format!(r#"{{"credential":"{}"}}"#, "x".repeat(17 * 1024));
    check(
        &served.post(&long).await,
        &expect![[r#"
            413 Payload Too Large (application/problem+json)
            {"type":"/problems/body-too-long","title":"Body too long","status":413,"detail":"The request body must be at most 16384 bytes long."}
        "#]],
    );
    let chunked = format!(
        "POST /v1/check HTTP/1.1\r\nhost: a\r\nconnection: close\r\ncontent-type: application/json\r\n\
         transfer-encoding: chunked\r\n\r\n{:x}\r\n{long}\r\n0\r\n\r\n",
        long.len()
    );
    assert!(served.send(&chunked).await.starts_with("413 "));
    let form = "POST /v1/check HTTP/1.1\r\nhost: a\r\nconnection: close\r\n\
                content-type: application/x-www-form-urlencoded\r\ncontent-length: 0\r\n\r\n";
    check(
        &served.send(form).await,
        &expect![[r#"
            415 Unsupported Media Type (application/problem+json)
            {"type":"/problems/unsupported-media-type","title":"Unsupported media type","status":415,"detail":"Content-Type must be `application/json`, but it is `application/x-www-form-urlencoded`."}
        "#]],
    );
    let none =
        "POST /v1/check HTTP/1.1\r\nhost: a\r\nconnection: close\r\ncontent-length: 0\r\n\r\n";
    assert!(served.send(none).await.contains("but it is missing"));
    let charset = "POST /v1/check HTTP/1.1\r\nhost: a\r\nconnection: close\r\n\
                   content-type: Application/JSON; charset=utf-8\r\ncontent-length: 2\r\n\r\n{}";
    assert!(served.send(charset).await.starts_with("200 "));
    check(
        &served.get("/v1/check").await,
        &expect![[r#"
            405 Method Not Allowed (application/problem+json)
            {"type":"/problems/method-not-allowed","title":"Method not allowed","status":405,"detail":"`/v1/check` does not accept GET. Use POST /v1/check, /v1/reserve, /v1/extend, /v1/settle, /v1/release, /v1/report or /v1/limit; GET /v1/entitlements, /livez, /readyz or /metrics; or /v1/auth or /v1/auth/nginx with any method."}
        "#]],
    );
    check(
        &served.get("/v2/check").await,
        &expect![[r#"
            404 Not Found (application/problem+json)
            {"type":"/problems/not-found","title":"Not found","status":404,"detail":"There is no endpoint at `/v2/check`. Use POST /v1/check, /v1/reserve, /v1/extend, /v1/settle, /v1/release, /v1/report or /v1/limit; GET /v1/entitlements, /livez, /readyz or /metrics; or /v1/auth or /v1/auth/nginx with any method."}
        "#]],
    );
}

#[tokio::test]
async fn a_body_that_never_comes_is_told_so_and_a_broken_one_ends_its_connection_alone() {
    let served = serve().await;
    let head = "POST /v1/check HTTP/1.1\r\nhost: a\r\nconnection: close\r\ncontent-type: application/json\r\n";
    let broken = format!("{head}transfer-encoding: chunked\r\n\r\n2\r\n{{\"\r\nno length\r\n");
    let answer = served.send(&broken).await;
    assert!(!answer.starts_with("200 "), "{answer}");
    assert!(served.post("{}").await.starts_with("200 "));
    // After `100 Continue` the server is waiting for the body, so its timeout has started.
    let mut stream = TcpStream::connect(served.address).await.unwrap();
    let waits = format!("{head}expect: 100-continue\r\ncontent-length: 20\r\n\r\n");
    stream.write_all(waits.as_bytes()).await.unwrap();
    let mut go_on = [0; "HTTP/1.1 100 Continue\r\n\r\n".len()];
    stream.read_exact(&mut go_on).await.unwrap();
    tokio::time::pause();
    let mut answer = String::new();
    stream.read_to_string(&mut answer).await.unwrap();
    let body = answer.lines().last().unwrap_or_default();
    check(
        body,
        &expect![[
            r#"{"type":"/problems/body-too-slow","title":"Body too slow","status":408,"detail":"The request body did not arrive within 10 s."}"#
        ]],
    );
}

#[tokio::test]
async fn health_says_what_it_looked_at() {
    let served = serve().await;
    check(
        &served.get("/livez").await,
        &expect![[r#"
        200 OK (text/plain; charset=utf-8)
        [+]session: session 1 open under boot 1
        ok

    "#]],
    );
    check(
        &served.get("/readyz").await,
        &expect![[r#"
        200 OK (text/plain; charset=utf-8)
        [+]session: session 1 open under boot 1
        [+]view: last confirmed 0 ms ago, at revision 1-1
        ok

    "#]],
    );
}

#[tokio::test]
async fn metrics_count_checks_by_verdict_and_reason_and_name_no_customer() {
    let served = serve().await;
    let key = served.edge.add_key("acme", &[("daily", 1)]).unwrap();
    for _ in 0..3 {
        served.post(&format!(r#"{{"credential":"{key}"}}"#)).await;
    }
    served.post("nothing").await;
    let page = served.get("/metrics").await;
    for line in [
        r#"tollgate_checks_total{verdict="allow",reason="ok"} 1"#,
        r#"tollgate_checks_total{verdict="refuse",reason="quota_exceeded"} 2"#,
        r#"tollgate_check_duration_seconds_bucket{le="1e-07"} "#,
        r#"tollgate_check_duration_seconds_bucket{le="+Inf"} 3"#,
        "tollgate_check_duration_seconds_count 3",
        "tollgate_edge_view_age_seconds 0",
        "tollgate_edge_leases_total 0",
        "tollgate_edge_ready 1",
        r#"tollgate_http_responses_total{class="2xx"} 3"#,
        r#"tollgate_http_responses_total{class="4xx"} 1"#,
    ] {
        assert!(page.contains(line), "{line} is not in:\n{page}");
    }
    assert!(!page.contains("acme") && !page.contains(&key), "{page}");
    for line in page.lines().filter(|line| line.starts_with("# TYPE ")) {
        let name = line.split(' ').nth(2).unwrap();
        assert!(
            page.contains(&format!("# HELP {name} ")),
            "{name} has no help"
        );
    }
}

/// `released_series.txt` lists the types and series that release 0.1.0 exported.
#[tokio::test]
async fn metrics_have_the_released_names_types_and_labels() {
    let response = serve().await.get("/metrics").await;
    let (status, page) = response.trim_end().split_once('\n').unwrap();
    assert_eq!(status, "200 OK (text/plain; version=0.0.4; charset=utf-8)");
    let page = page.replace(env!("CARGO_PKG_VERSION"), "VERSION");
    let mut series: Vec<_> = page
        .lines()
        .filter(|line| !line.starts_with("# HELP "))
        // These exist only on Linux. The end-to-end test of monitoring covers them.
        .filter(|line| !line.trim_start_matches("# TYPE ").starts_with("process_"))
        // A fake edge has no certificates. The node's test covers this metric.
        .filter(|line| !line.contains("tollgate_certificate_expires"))
        .map(|line| match line.rsplit_once(' ') {
            Some((series, _value)) if !line.starts_with('#') => series,
            _ => line,
        })
        .collect();
    series.sort_unstable();
    let released = include_str!("released_series.txt").lines();
    let added = [
        "# TYPE tollgate_refusals_total counter",
        "# TYPE tollgate_llm_calls_total counter",
        "# TYPE tollgate_llm_tokens_total counter",
        "# TYPE tollgate_llm_usage_anomalies_total counter",
    ];
    let mut expected: Vec<_> = released.chain(added).collect();
    expected.sort_unstable();
    assert_eq!(series, expected);
}

#[tokio::test]
async fn a_field_of_a_related_endpoint_may_be_null_and_nothing_else() {
    let served = serve().await;
    let reservation = format!(r#""reservation":"{}","#, "0".repeat(32));
    for (endpoint, rest, field, value, status) in [
        ("check", "", "ttl_ms", "1", "200 "),
        ("report", "", "ttl_ms", "1", "200 "),
        ("report", "", "peek", "true", "200 "),
        ("reserve", "", "peek", "false", "200 "),
        ("release", &reservation, "cost", "1", "404 "),
    ] {
        let null = format!(r#"{{{rest}"{field}":null}}"#);
        let answer = served.post_to(endpoint, &null).await;
        assert!(answer.starts_with(status), "{answer}");
        let answer = served.post_to(endpoint, &null.replace("null", value)).await;
        let named = answer.contains(&format!(r#""field":"{field}""#));
        assert!(answer.starts_with("422 ") && named, "{answer}");
    }
}

#[tokio::test]
async fn a_problem_never_quotes_a_value() {
    let served = serve().await;
    let fields = [
        "credential",
        "method",
        "path",
        "client_ip",
        "user",
        "cost",
        "peek",
        "ttl_ms",
        "reservation",
        "other",
    ];
    for endpoint in ["check", "report", "reserve", "settle", "release"] {
        for field in fields {
            for value in [r#""s3cret""#, r#"["s3cret"]"#, r#"{"s3cret":1}"#, "s3cret"] {
                let body = format!(r#"{{"{field}":{value}}}"#);
                let answer = served.post_to(endpoint, &body).await;
                assert!(!answer.contains("s3cret"), "{endpoint} {body}: {answer}");
            }
        }
    }
}

#[tokio::test]
async fn what_is_being_sent_when_it_stops_is_answered_and_the_port_is_free() {
    let mut served = serve().await;
    let mut stream = TcpStream::connect(served.address).await.unwrap();
    let body = r#"{"credential":""}"#;
    let head = format!(
        "POST /v1/check HTTP/1.1\r\nhost: a\r\ncontent-type: application/json\r\ncontent-length: {}\r\n\r\n",
        body.len()
    );
    stream.write_all(head.as_bytes()).await.unwrap();
    stream.write_all(&body.as_bytes()[..5]).await.unwrap();
    // Once a second connection has been served, the first one has been accepted too.
    served.get("/livez").await;
    served.stop.take().unwrap().send(()).unwrap();
    stream.write_all(&body.as_bytes()[5..]).await.unwrap();
    let mut answer = String::new();
    tokio::time::timeout(DEADLINE, stream.read_to_string(&mut answer))
        .await
        .unwrap()
        .unwrap();
    assert!(answer.starts_with("HTTP/1.1 200 OK"), "{answer}");
    tokio::time::timeout(DEADLINE, &mut served.door)
        .await
        .unwrap()
        .unwrap();
    tokio::net::TcpListener::bind(served.address).await.unwrap();
}

#[tokio::test]
async fn an_address_in_use_is_named() {
    let served = serve().await;
    let config = HttpConfig {
        listen: served.address,
    };
    let error = Door::open(served.edge.clone(), &config)
        .await
        .err()
        .unwrap()
        .to_string();
    let expected = format!("cannot listen on {} (TCP): ", served.address);
    assert!(
        error.starts_with(&expected) && error.contains("http.listen"),
        "{error}"
    );
}

#[tokio::test]
async fn a_reservation_that_is_null_counts_as_missing() {
    let served = serve().await;
    for body in ["{}", r#"{"reservation":null}"#] {
        let answer = served.post_to("settle", body).await;
        assert!(
            answer.starts_with("400 ") && answer.contains("missing field `reservation`"),
            "{answer}"
        );
    }
}
