//! Protects against cross-site request forgery.
//!
//! A browser presents a client certificate by itself, whichever page made the request. It also says
//! where the request comes from, in headers that a page cannot set. Other clients send neither
//! header, and are not affected.

use crate::admin::problem::Problem;
use axum::extract::Request;
use axum::http::{StatusCode, header};

/// Refuses a changing request that a browser sent for a page of another origin.
pub(super) fn check(request: &Request) -> Result<(), Problem> {
    if request.method().is_safe() || is_same_origin(request) {
        return Ok(());
    }
    Err(Problem::new(
        StatusCode::FORBIDDEN,
        "/problems/cross-site",
        "Cross-site requests cannot make changes",
        "the Sec-Fetch-Site or Origin header shows that a page of another origin sent this \
         request: use the console on this address, or a client that is not a browser",
    ))
}

/// False if a browser says that a page of another origin has sent the request.
pub(in crate::admin) fn is_same_origin(request: &Request) -> bool {
    let headers = request.headers();
    // This header stays right behind a proxy that rewrites `Host`, so it is preferred.
    if let Some(site) = headers.get("sec-fetch-site") {
        return site == "same-origin" || site == "none";
    }
    let Some(origin) = headers.get(header::ORIGIN) else {
        return true;
    };
    let origin = origin.to_str().ok().and_then(|it| it.split_once("://"));
    // HTTP/2 has the host in the URI.
    let authority = request.uri().authority().map(|it| it.as_str());
    let host = authority.or_else(|| headers.get(header::HOST)?.to_str().ok());
    matches!((origin, host), (Some((_, origin)), Some(host)) if origin.eq_ignore_ascii_case(host))
}
