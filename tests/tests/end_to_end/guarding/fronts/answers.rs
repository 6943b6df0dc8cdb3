//! What a client, or a cache on its way, gets back.

use super::{Front, TENANT};
use crate::guarding::client::request;
use crate::guarding::http2_client::Http2Client;

pub(super) fn a_paid_answer_is_private_unless_the_api_decides(front: &mut Front) {
    let answer = |own: &str| front.call(&format!("GET /reply?{own}"), &[]);
    if front.name == "traefik" {
        assert_eq!(
            answer("cache-control=max-age=60").header("cdn-cache-control"),
            Some("private")
        );
        return;
    }
    assert_eq!(answer("").list("cache-control"), ["private"]);
    for (own, expected) in [
        ("max-age=60", &["max-age=60", "private"][..]),
        ("private", &["private"]),
        ("no-store", &["no-store"]),
        ("max-age=60,+Public", &["max-age=60", "Public"]),
        ("s-maxage=60", &["s-maxage=60"]),
    ] {
        assert_eq!(
            answer(&format!("cache-control={own}")).list("cache-control"),
            expected
        );
    }
    assert_eq!(
        request(front.address(), "GET /open", &[]).header("cache-control"),
        None
    );
}

pub(super) fn an_api_that_names_an_origin_decides_about_cookies(front: &mut Front) {
    let response = front.call(
        "GET /reply?access-control-allow-origin=*",
        &["Origin: https://app.example.com"],
    );
    let found =
        ["origin", "credentials"].map(|it| response.header(&format!("access-control-allow-{it}")));
    assert_eq!(found, [Some("*"), None]);
}

pub(super) fn a_redirect_keeps_a_key_of_the_query(front: &mut Front) {
    // Traefik leaves the key in the query, where the API's own redirect finds it.
    if front.name == "traefik" {
        return;
    }
    let key = &front.key;
    for (location, expected) in [
        ("/a/", format!("/a/?key={key}")),
        (
            "http://api.example/a/?b",
            format!("http://api.example/a/?b&key={key}"),
        ),
        (
            "http://other.example/a/",
            "http://other.example/a/".to_owned(),
        ),
        ("//other.example/a/", "//other.example/a/".to_owned()),
    ] {
        let start = format!("GET /reply?status=307&location={location}&key={key}");
        let response = request(front.address(), &start, &[TENANT]);
        assert_eq!(
            (response.header("location"), response.header("key")),
            (Some(&*expected), None)
        );
    }
}

pub(super) fn a_refusal_offers_basic(front: &mut Front) {
    let refusal = request(front.address(), "GET /", &[TENANT]);
    assert_eq!(
        refusal.list("www-authenticate"),
        [r#"Bearer realm="api""#, r#"Basic realm="api""#]
    );
}

pub(super) fn a_grpc_call_gets_its_own_status(front: &mut Front) {
    if !matches!(front.name, "proxy" | "envoy" | "traefik") {
        return;
    }
    let mut client = Http2Client::open(&front.setup.upstream.runtime, front.address());
    let mut status = |key: &str, more: (&str, &str)| {
        let headers = [
            ("content-type", "application/grpc"),
            ("x-api-key", key),
            more,
        ];
        let response = client.request(
            "POST /reply?grpc-status=0&content-type=application/grpc",
            &headers,
            "",
        );
        response
            .headers()
            .get("grpc-status")
            .unwrap_or_else(|| panic!("{response:?}"))
            .clone()
    };
    assert_eq!(status(&front.key, ("x-tenant", "a")), "0");
    assert_eq!(status(&front.setup.key("spent").1, ("x-tenant", "a")), "8");
    assert_eq!(status(&front.key, ("x-other", "a")), "3");
}
