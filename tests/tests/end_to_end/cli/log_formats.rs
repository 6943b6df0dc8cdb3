//! Tests each log format with lines that follow its maker's description.

use proptest::prelude::*;
use tollgate::logs::field::{FieldKey, LogField};
use tollgate::logs::parser::{AccessLog, BadReason, LogEntry};

/// 9 June 2025, 08:30:15 UTC.
const T: u64 = 1_749_457_815_000;

/// Logs of one request each, and that request as [`describe`] writes it.
const SAMPLES: &[(&str, &str)] = &[
    // The common format, with the forms that a client takes.
    (
        r#"192.0.2.1:40112 - ann [09/Jun/2025:10:30:15 +0200] "POST /v2/jobs?x=1 HTTP/1.1" 201 64"#,
        "+0ms 192.0.2.1 POST /v2/jobs 201 user=ann out=64",
    ),
    (
        r#"[2001:db8::5]:40112 - ann lee [09/Jun/2025:08:30:15 +0000] "GET http://a.test HTTP/1.1" 304 -"#,
        "+0ms 2001:db8::5 GET / 304 user=ann lee out=0",
    ),
    (
        r#"2001:db8:: - "" [09/Jun/2025:08:30:15 +0000] "GET / HTTP/1.1" 401 9"#,
        "+0ms 2001:db8:: GET / 401 out=9",
    ),
    (
        r#"unknown, 192.168.1.4, 192.0.2.1, 10.1.0.2 - - [09/Jun/2025:08:30:15 +0000] "GET / HTTP/1.1" 200 9"#,
        "+0ms 192.0.2.1 GET / 200 for=192.0.2.1 out=9",
    ),
    (
        r#"Jun  9 08:30:15 web-1 nginx: 192.0.2.1 - - [09/Jun/2025:08:30:15 +0000] "GET / HTTP/1.1" 200 9"#,
        "+0ms 192.0.2.1 GET / 200 out=9",
    ),
    // Apache's vhost_combined
    (
        r#"jobs.test:443 192.0.2.1 - ann [09/Jun/2025:08:30:15 +0000] "GET /a HTTP/1.1" 200 9 "-" "curl/8""#,
        "+0ms 192.0.2.1 GET /a 200 user=ann out=9",
    ),
    // nginx's main format with a duration, ingress-nginx, and Traefik
    (
        r#"10.1.0.2 - - [09/Jun/2025:08:30:15 +0000] "GET /a HTTP/1.1" 200 9 "-" "a \"b\"" "192.0.2.1, 10.1.0.1" 0.031"#,
        "+0ms 10.1.0.2 GET /a 200 for=192.0.2.1 out=9 took=31ms",
    ),
    (
        r#"192.0.2.1 - - [09/Jun/2025:08:30:15 +0000] "GET /a HTTP/2.0" 200 9 "-" "curl/8" 77 0.031 [jobs-80] [] 10.2.0.8:80 9 0.030 200 4f"#,
        "+0ms 192.0.2.1 GET /a 200 out=9 in=77 took=31ms",
    ),
    (
        r#"192.0.2.1 - - [09/Jun/2025:08:30:15 +0000] "GET /a HTTP/1.1" 200 9 "-" "-" 5 "jobs@file" "http://10.2.0.8:80" 31ms"#,
        "+0ms 192.0.2.1 GET /a 200 out=9 took=31ms",
    ),
    // nginx as JSON
    (
        r#"{"time_local":"09/Jun/2025:08:30:15 +0000","remote_addr":"10.1.0.2","remote_user":"","request":"PUT /a?b HTTP/1.1","status":"204","body_bytes_sent":"0","request_length":"77","request_time":"0.031","http_x_forwarded_for":"192.0.2.1"}"#,
        "+0ms 10.1.0.2 PUT /a 204 for=192.0.2.1 out=0 in=77 took=31ms",
    ),
    (
        r#"{"time_iso8601":"2025-06-09T03:00:15-05:30","remote_addr":"192.0.2.1","request_method":"GET","request_uri":"/a","status":200.0}"#,
        "+0ms 192.0.2.1 GET /a 200",
    ),
    // Caddy
    (
        r#"{"level":"info","ts":1749457815.1254,"logger":"http.log.access.log0","msg":"handled request","request":{"remote_ip":"10.1.0.2","remote_port":"40112","method":"POST","uri":"/a?b","headers":{"X-Forwarded-For":["10.9.9.9","192.0.2.1"]}},"bytes_read":77,"user_id":"ann","duration":0.031,"size":9,"status":201}"#,
        "+125ms 10.1.0.2 POST /a 201 user=ann for=192.0.2.1 out=9 in=77 took=31ms",
    ),
    // Traefik
    (
        r#"{"ClientAddr":"10.1.0.2:40112","ClientHost":"10.1.0.2","ClientUsername":"-","DownstreamContentSize":9,"DownstreamStatus":201,"Duration":31000000,"OriginStatus":500,"RequestContentSize":77,"RequestMethod":"POST","RequestPath":"/a?b","StartUTC":"2025-06-09T08:30:15.125400001Z","request_X-Forwarded-For":"192.0.2.1","level":"info","msg":"","time":"2025-06-09T08:30:16Z"}"#,
        "+125ms 10.1.0.2 POST /a 201 for=192.0.2.1 out=9 in=77 took=31ms",
    ),
    // Envoy, and Istio as text and as JSON
    (
        r#"[2025-06-09T08:30:15.125Z] "POST /a?b HTTP/2" 201 - 77 9 31 30 "192.0.2.1,10.1.0.2" "curl/8" "4f" "jobs.test" "10.2.0.8:80""#,
        "+125ms 192.0.2.1 POST /a 201 for=192.0.2.1 out=9 in=77 took=31ms",
    ),
    (
        r#"[2025-06-09T08:30:15.125Z] "GET /a HTTP/1.1" 0 DC 0 0 31 - "-" "curl/8" "4f" "jobs.test" "-""#,
        "+125ms - GET /a 0 out=0 in=0 took=31ms",
    ),
    (
        r#"[2025-06-09T08:30:15.125Z] "POST /a HTTP/1.1" 201 - via_upstream - "-" 77 9 31 30 "192.0.2.1" "curl/8" "4f" "jobs" "10.2.0.8:80" inbound|80|| 127.0.0.6:5001 10.2.0.8:80 10.1.0.2:40112 - default"#,
        "+125ms 10.1.0.2 POST /a 201 for=192.0.2.1 out=9 in=77 took=31ms",
    ),
    (
        r#"{"start_time":"2025-06-09T08:30:15.125Z","method":"POST","path":"/a","response_code":201,"bytes_received":77,"bytes_sent":9,"duration":31,"x_forwarded_for":null,"downstream_remote_address":"192.0.2.1:40112"}"#,
        "+125ms 192.0.2.1 POST /a 201 out=9 in=77 took=31ms",
    ),
    // HAProxy
    (
        r#"Jun  9 08:30:15 lb-1 haproxy[412]: 10.1.0.2:40112 [09/Jun/2025:08:30:15.125] web~ jobs/a 0/0/1/29/31 201 309 - - ---- 1/1/0/0/0 0/0 {jobs.test|192.0.2.1} {10.2.0.8} "POST https://jobs.test/a?b HTTP/2.0" 0/0/0/0/0 jobs.test/TLSv1.3/X"#,
        "+125ms 10.1.0.2 POST /a 201 for=192.0.2.1 out=309 took=31ms",
    ),
    (
        r#"2001:db8::5:4011 [09/Jun/2025:08:30:15.125] web jobs/a 0/0/1/-1/+31 -1 +0 - - CH-- 1/1/0/0/0 0/0 "GET /cut/off"#,
        "+125ms 2001:db8::5 GET /cut/off 0 out=0 took=31ms",
    ),
    // AWS ALB
    (
        r#"h2 2025-06-09T08:30:15.125400Z app/jobs/1f 192.0.2.1:40112 10.2.0.8:80 0.001 0.029 0.001 201 201 77 309 "POST https://jobs.test:443/a?b HTTP/2.0" "curl/8" X TLSv1.3"#,
        "+125ms 192.0.2.1 POST /a 201 out=309 in=77 took=31ms",
    ),
    (
        r#"http 2025-06-09T08:30:15.125400Z app/jobs/1f 2001:db8::5:4011 - -1 -1 -1 503 - 77 309 "GET http://jobs.test:80/ HTTP/1.1" "-" - -"#,
        "+125ms 2001:db8::5 GET / 503 out=309 in=77",
    ),
    // CloudFront and IIS
    (
        "#Version: 1.0\n#Fields: date time x-edge-location sc-bytes c-ip cs-method cs(Host) cs-uri-stem sc-status cs-bytes time-taken x-forwarded-for\n\
         2025-06-09\t08:30:15\tAMS1\t309\t198.51.100.2\tPOST\tjobs.test\t/a\t201\t77\t0.031\t10.9.9.9,%20192.0.2.1",
        "+0ms 198.51.100.2 POST /a 201 for=192.0.2.1 out=309 in=77 took=31ms",
    ),
    (
        "#Software: Microsoft Internet Information Services 10.0\r\n#Date: 2025-06-09 08:00:00\r\n\
         #Fields: date time s-ip cs-method cs-uri-stem cs-uri-query cs-username c-ip sc-status time-taken X-Forwarded-For\r\n\
         2025-06-09 08:30:15 10.2.0.8 GET /a b=1 CORP\\ann fe80::1%4 200 31 10.9.9.9,+192.0.2.1:40112\r",
        "+0ms fe80::1 GET /a 200 user=CORP\\ann for=192.0.2.1 took=31ms",
    ),
];

fn describe(entry: &LogEntry<'_>) -> String {
    let line = entry.line;
    assert_eq!(line.bytes, entry.response_bytes.unwrap_or(0));
    let after_ms = line.time_ms.wrapping_sub(T);
    let always = format!(
        "+{after_ms}ms {} {} {} {}",
        line.client, line.method, line.path, line.status
    );
    let optional = [
        line.user.map(|user| format!(" user={user}")),
        entry.forwarded_for.map(|client| format!(" for={client}")),
        entry.response_bytes.map(|bytes| format!(" out={bytes}")),
        entry.request_bytes.map(|bytes| format!(" in={bytes}")),
        entry.duration.map(|took| format!(" took={took:?}")),
    ];
    always + &optional.into_iter().flatten().collect::<String>()
}

/// Returns the requests of a log, and the numbers and reasons of its first bad lines.
fn read(source: &[u8], keys: &[&str]) -> (Vec<String>, Vec<(u64, BadReason)>) {
    let keys: Vec<FieldKey> = keys.iter().map(|key| key.parse().unwrap()).collect();
    let mut log = AccessLog::open(source).unwrap().with_keys(&keys);
    let mut requests = Vec::new();
    while let Some(entry) = log.next_entry().unwrap() {
        requests.push(describe(&entry));
    }
    let bad = log.tally().first_bad.iter();
    (requests, bad.map(|bad| (bad.number, bad.reason)).collect())
}

#[test]
fn each_format_is_recognised() {
    for (log, request) in SAMPLES {
        assert_eq!(
            read(log.as_bytes(), &[]),
            (vec![(*request).to_owned()], vec![]),
            "{log}"
        );
    }
}

#[test]
fn joined_logs_are_read_in_utf8_and_utf16_with_byte_order_marks() {
    let samples = || SAMPLES.iter().cycle().take(3 * SAMPLES.len());
    let text: String = samples()
        .flat_map(|(log, _)| ["\u{feff}", log, "\n"])
        .collect();
    let requests: Vec<_> = samples()
        .map(|(_, request)| (*request).to_owned())
        .collect();
    let little: Vec<u8> = text.encode_utf16().flat_map(u16::to_le_bytes).collect();
    let big: Vec<u8> = text.encode_utf16().flat_map(u16::to_be_bytes).collect();
    for source in [text.as_bytes(), &little, &big] {
        assert_eq!(read(source, &[]), (requests.clone(), vec![]));
    }
}

#[test]
fn named_keys_replace_the_usual_ones() {
    let line = br#"{"at":1749457815125,"time":"never","user":"x","auth":{"tenant":42},"net.peer":"192.0.2.1","verb":"GET","url":"/a","ms":31}"#;
    let keys = [
        "time=at",
        "user=auth.tenant",
        "client=net.peer",
        "method=verb",
        "path=url",
        "duration-ms=ms",
    ];
    assert_eq!(
        read(line, &keys).0,
        ["+125ms 192.0.2.1 GET /a 0 user=42 took=31ms"]
    );
    assert_eq!(
        read(line, &[]).1,
        [(1, BadReason::JsonField(LogField::Time))]
    );
    assert_eq!(
        read(line, &keys[..4]).1,
        [(1, BadReason::JsonField(LogField::Path))]
    );
    for wrong in ["user", "user=", "tenant=user"] {
        let error = wrong.parse::<FieldKey>().unwrap_err();
        assert!(
            error.contains("one of time, client, user, forwarded-for"),
            "{error}"
        );
    }
}

#[test]
fn lines_without_a_request_are_named() {
    use BadReason::{Columns, Json, JsonField, MissingColumn, NoRequest, OtherMessage, Timestamp};
    for (log, number, reason) in [
        (
            "#Fields: date time\r2025-06-09 08:30:15\r",
            1,
            BadReason::CarriageReturn,
        ),
        (r#"{"time":"2025-06-09T08:30:15Z","#, 1, Json),
        (
            r#"{"status":200,"path":"/a"}"#,
            1,
            JsonField(LogField::Time),
        ),
        (
            r#"{"msec":"1749457815.125","request":"","status":"400"}"#,
            1,
            NoRequest,
        ),
        (
            r#"{"ts":1749457815.1,"logger":"http.log.error","msg":"refused","request":{"method":"GET","uri":"/"},"status":502}"#,
            1,
            OtherMessage,
        ),
        (
            r#"[2025-06-09T08:30:15.125Z] "- - -" 0 - 77 9 31 - "-" "-" "-" "-" "-""#,
            1,
            NoRequest,
        ),
        (
            "[2025-06-09 08:30:15.125][1][info][main] starting",
            1,
            OtherMessage,
        ),
        (
            "192.0.2.1:40112 [09/Jun/2025:08:30:15.125] web/1: SSL handshake failure",
            1,
            OtherMessage,
        ),
        (
            r#"192.0.2.1:40112 [09/Jun/2025:08:30:15.125] web web/<NOSRV> -1/-1/-1/-1/0 400 0 - - CR-- 1/1/0/0/0 0/0 "<BADREQ>""#,
            1,
            NoRequest,
        ),
        (
            "#Fields: date time cs-method cs-uri-stem\n2025-06-09 08:30:15 GET",
            2,
            Columns,
        ),
        (
            "#Fields: date time cs-method cs-uri-stem\n2025-06-31 08:30:15 GET /",
            2,
            Timestamp,
        ),
        (
            "#Fields: date time cs-method\n2025-06-09 08:30:15 GET",
            2,
            MissingColumn(LogField::Path),
        ),
    ] {
        assert_eq!(
            read(log.as_bytes(), &[]),
            (vec![], vec![(number, reason)]),
            "{log}"
        );
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(2000))]

    #[test]
    fn a_damaged_line_of_any_format_never_panics(
        sample in 0..SAMPLES.len(),
        at: prop::sample::Index,
        removed in 0..12_usize,
        inserted in "[ -~é\u{1F600}]{0,3}|9{20}|1e999",
    ) {
        let mut log = SAMPLES[sample].0.as_bytes().to_vec();
        let at = at.index(log.len());
        log.splice(at..log.len().min(at + removed), inserted.bytes());
        let mut log = AccessLog::open(log.as_slice()).unwrap();
        while let Some(line) = log.next_line().unwrap() {
            prop_assert!(!line.client.is_empty() && !line.path.is_empty() && line.status <= 999);
        }
    }
}
