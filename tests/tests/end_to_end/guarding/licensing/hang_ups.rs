//! A client cannot lower its price by the moment at which it hangs up.

use super::super::client::{Connection, bearer};
use super::super::metered::CHUNKS;
use super::{Setup, key_id, licenses};
use crate::process::{DEADLINE, Exit, run, until};
use proptest::sample::select;
use proptest::strategy::{Just, Strategy, ValueTree};
use proptest::test_runner::TestRunner;
use serde_json::{Value, json};
use std::net::SocketAddr;
use std::ops::RangeInclusive;
use std::time::{Duration, Instant};

const CATALOG: &str = r#"
meter = [{ id = "units" }, { id = "extra" }]
plan = [{ id = "large", limit = [{ name = "budget", meter = "units", quota = 1_000_000, window = "open" }] }]
route = [
  { id = "fixed", match = "POST /metered/fixed", cost = { requests = 1, units = 10 } },
  { id = "success", match = "POST /metered/success", cost = { requests = 1, units = 10 }, charge_on = "success" },
  { id = "reserved", match = "POST /metered/reserved", reserve = { units = 10 }, charge_on = "success" },
  { id = "header", match = "POST /metered/header", reserve = { units = 100 }, measure = { units = "header:x-tokens-used" }, charge_on = "success" },
  { id = "trailer", match = "POST /metered/trailer", measure = { units = "header:x-tokens-used" } },
  { id = "both", match = "POST /metered/both", reserve = { units = 100 }, measure = { units = "header:x-tokens-used" } },
  { id = "up", match = "POST /metered/up", measure = { units = "request_bytes" }, charge_on = "success" },
  { id = "down", match = "POST /metered/down", measure = { units = "response_bytes" }, charge_on = "success" },
  { id = "time", match = "POST /metered/time", measure = { units = "duration_ms" }, charge_on = "success" },
  { id = "header-time", match = "POST /metered/header-time", reserve = { units = 100 }, measure = { units = "header:x-tokens-used", extra = "duration_ms" } },
  { id = "trailer-down", match = "POST /metered/trailer-down", reserve = { units = 100 }, measure = { units = "header:x-tokens-used", extra = "response_bytes" } },
]
"#;

const ROUTES: [&str; 11] = [
    "fixed",
    "success",
    "reserved",
    "header",
    "trailer",
    "both",
    "up",
    "down",
    "time",
    "header-time",
    "trailer-down",
];
const UPLOAD: &str = "0123456789abcdef";
/// The least time for which a request runs before its client hangs up.
const RUNS_FOR: Duration = Duration::from_millis(10);

/// When the client hangs up.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Moment {
    Upload,
    Wait,
    Download,
    /// It reads the response while its own upload is incomplete.
    Both,
}

/// Makes one request and hangs up. Returns the least and the most that it may be charged on the meters
/// `units` and `extra`.
fn hang_up(
    setup: &Setup,
    front: SocketAddr,
    key: &str,
    (route, moment): (&str, Moment),
    (part, chunks, tokens, has_length): (usize, usize, u64, bool),
) -> [RangeInclusive<u64>; 2] {
    let is_downloading = matches!(moment, Moment::Download | Moment::Both);
    let sent = match moment {
        Moment::Upload | Moment::Both => part,
        Moment::Wait | Moment::Download => UPLOAD.len(),
    };
    let usage = match route {
        "header" | "header-time" => format!("tokens={tokens}&eager"),
        "trailer" | "trailer-down" => format!("trailer={tokens}&eager"),
        "both" => format!("tokens=1&trailer={tokens}&eager"),
        _ if moment == Moment::Both => "eager".to_owned(),
        _ => String::new(),
    };
    let pause = if is_downloading { "late" } else { "hold" };
    let (framing, body) = match (has_length, sent == UPLOAD.len()) {
        (true, _) => ("content-length: 16", UPLOAD[..sent].to_owned()),
        (false, true) => (
            "transfer-encoding: chunked",
            format!("10\r\n{UPLOAD}\r\n0\r\n\r\n"),
        ),
        (false, false) => (
            "transfer-encoding: chunked",
            format!("10\r\n{}", &UPLOAD[..sent]),
        ),
    };

    let metered = &setup.upstream.metered;
    let (began, arrived, uploaded) = (Instant::now(), metered.arrived(), metered.uploaded());
    let mut connection = Connection::open(front);
    let start = format!("POST /metered/{route}?{pause}&repeat={chunks}&{usage}");
    connection
        .send(&start, &[&bearer(key), framing])
        .write(&body);
    until("the request", || {
        (metered.arrived() > arrived && metered.uploaded() == uploaded + sent).then_some(())
    });
    let running_since = Instant::now();
    let (mut received, before_pause) = (0, chunks * CHUNKS[0].len());
    if is_downloading {
        assert_eq!(connection.head().status, 200);
        while received < before_pause {
            received += connection.chunk().unwrap().len();
        }
    }
    let ran_for = until("time to pass", || {
        Some(running_since.elapsed()).filter(|time| *time >= RUNS_FOR)
    });
    connection.hang_up();
    // After a complete upload, the server shows that it has noticed by closing the connection.
    if sent == UPLOAD.len() {
        connection.drain();
    }
    metered.release();
    connection.drain();
    let down = received as u64..=(before_pause + CHUNKS[1].len()) as u64;
    let time = ms(ran_for)..=ms(began.elapsed()) + 1;
    match route {
        "fixed" | "success" | "reserved" => [10..=10, 0..=0],
        "header" | "trailer" | "both" => [tokens..=tokens, 0..=0],
        "header-time" => [tokens..=tokens, time],
        "trailer-down" => [tokens..=tokens, down],
        "up" => [sent as u64..=sent as u64, 0..=0],
        "down" => [down, 0..=0],
        _ => [time, 0..=0],
    }
}

fn ms(time: Duration) -> u64 {
    time.as_millis().try_into().unwrap()
}

/// Hangs up on every route at every moment, in a seeded order and with seeded details. `stop` stops
/// the edge, so that nothing can be added to the usage later.
fn pays_wherever_it_hangs_up(setup: &mut Setup, front: SocketAddr, stop: impl FnOnce(&mut Setup)) {
    let moments = [Moment::Upload, Moment::Wait, Moment::Download, Moment::Both];
    let cases = ROUTES
        .iter()
        .flat_map(|route| moments.map(|moment| (*route, moment)));
    let mut random = TestRunner::deterministic();
    let order = Just(cases.collect::<Vec<_>>()).prop_shuffle();
    let details = (
        1..UPLOAD.len(),
        0..6_usize,
        select(vec![7, 99, 101, 5000]),
        proptest::bool::ANY,
    );
    let mut expected = Vec::new();
    for case in order.new_tree(&mut random).unwrap().current() {
        let (key, details) = (
            setup.key("large").1,
            details.new_tree(&mut random).unwrap().current(),
        );
        let units = hang_up(setup, front, &key, case, details);
        expected.push((format!("{case:?} {details:?}"), key, units));
    }
    let wrong = |setup: &Setup| -> Vec<String> {
        let usage = setup.usage_by_key();
        let wrong = expected.iter().filter_map(|(case, key, units)| {
            let found: &Value = &usage[key_id(key)];
            let charged = |meter: &str| found[meter].as_u64().unwrap_or(0);
            let is_right = charged("requests") == 1
                && units[0].contains(&charged("units"))
                && units[1].contains(&charged("extra"));
            (!is_right).then(|| format!("{case}: {found} is not one request with {units:?} units"))
        });
        wrong.collect()
    };
    let mut last = Vec::new();
    until("the charges", || {
        let found = wrong(setup);
        if found != last {
            println!("{found:#?}");
            last = found;
        }
        last.is_empty().then_some(())
    });
    stop(setup);
    assert_eq!(wrong(setup), [""; 0]);
}

fn start() -> Setup {
    Setup::with_catalog(&format!("{CATALOG}{}", licenses(&["large"]))).patient()
}

#[test]
fn a_client_of_the_proxy_pays_wherever_it_hangs_up() {
    let mut setup = start();
    // The wait is long, so that no charge depends on how busy the machine is.
    setup.start_edge("", "hang_up_wait = \"1h\"");
    let front = setup.proxy;
    pays_wherever_it_hangs_up(&mut setup, front, |setup| setup.edge.take().unwrap().stop());
}

#[test]
fn a_client_of_the_layer_pays_wherever_it_hangs_up() {
    let mut setup = start();
    let (edge, front) = setup.start_layer_with(|layer| layer.with_hang_up_wait(DEADLINE).unwrap());
    pays_wherever_it_hangs_up(&mut setup, front, |setup| {
        let left = setup.upstream.runtime.block_on(edge.close(DEADLINE));
        assert!(left.is_nothing());
    });
}

#[test]
fn a_client_that_stalls_its_upload_pays_for_a_success() {
    let mut setup = start();
    setup.start_edge("", "upstream_timeout = \"1s\"");
    let (key, mut connection) = (setup.key("large").1, Connection::open(setup.proxy));
    connection.send(
        "POST /metered/success",
        &[&bearer(&key), "content-length: 3"],
    );
    connection.write("{}");
    connection.response().problem(408);
    setup.edge.take().unwrap().stop();
    let expected = json!({"requests": 1, "units": 10});
    assert_eq!(setup.usage_by_key()[key_id(&key)], expected);
}

#[test]
fn the_wait_for_a_header_after_a_broken_upload_is_not_charged_as_time() {
    let mut setup = start();
    setup.start_edge("", "hang_up_wait = \"1s\"");
    let (key, metered) = (setup.key("large").1, setup.upstream.metered.clone());
    let (began, mut connection) = (Instant::now(), Connection::open(setup.proxy));
    connection.send(
        "POST /metered/header-time?hold&eager",
        &[&bearer(&key), "transfer-encoding: chunked"],
    );
    connection.write("2\r\n{}\r\n");
    until("the upload", || (metered.uploaded() == 2).then_some(()));
    connection.write("not a length\r\n");
    connection.response().problem(400);
    // The proxy has waited for a second between the error and its answer.
    let most = ms(began.elapsed()) - 1000;
    setup.edge.take().unwrap().stop();
    let usage = setup.usage_by_key()[key_id(&key)].take();
    assert_eq!(usage["units"], 100);
    let time = usage["extra"].as_u64().unwrap_or(0);
    assert!(time <= most, "{time} ms are more than {most}");
}

#[test]
fn apply_warns_of_a_measured_header_without_a_reservation() {
    let setup = start();
    let words = ["apply", "-f", "catalog.toml", "--reason", "a test"];
    let said = run(setup.dir(), &words, &[]);
    assert_eq!(said.exit(), Exit::Ok, "{said}");
    let printed = said.err();
    let warnings: Vec<_> = printed
        .lines()
        .filter(|line| line.contains("route["))
        .collect();
    assert!(
        matches!(warnings[..], [only] if only.contains("route[4].measure.units") && only.contains("reserve")),
        "{said}"
    );
}
