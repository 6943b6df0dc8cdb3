//! Serves the pages of the console and the portal, whose files are in `static/` and are embedded in the binary.
//!
//! The files are the same for everybody and hold no data, so they need no authentication. The
//! console reads and changes everything through the admin API, with its user's credential.

use super::{AdminState, problem};
use axum::Router;
use axum::extract::Path;
use axum::http::{HeaderName, header};
use axum::response::{IntoResponse, Response};
use axum::routing::get;
use std::future::ready;
use std::sync::Arc;

/// The page may load only its own files and talk only to its own node. Trusted types make the
/// browser refuse every assignment that would parse a string as markup.
const POLICY: &str = "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; \
    connect-src 'self'; base-uri 'none'; form-action 'none'; frame-ancestors 'none'; \
    require-trusted-types-for 'script'; trusted-types 'none'";

pub(super) const HEADERS: [(HeaderName, &str); 5] = [
    (header::CONTENT_SECURITY_POLICY, POLICY),
    (header::X_CONTENT_TYPE_OPTIONS, "nosniff"),
    (header::REFERRER_POLICY, "no-referrer"),
    (
        HeaderName::from_static("cross-origin-opener-policy"),
        "same-origin",
    ),
    // Files of two releases must not be mixed after an upgrade.
    (header::CACHE_CONTROL, "no-store"),
];

/// Pairs each path below `static/` with the file's text.
macro_rules! embed {
    ($($path:literal),* $(,)?) => {
        &[$(($path, include_str!(concat!("static/", $path)))),*]
    };
}

type Files = &'static [(&'static str, &'static str)];

/// The parts that both applications use.
const SHARED: Files = embed![
    "lib/api.js",
    "lib/csv.js",
    "lib/dom.js",
    "lib/format.js",
    "styles/base.css",
    "styles/components.css",
    "styles/layout.css",
    "ui/dialog.js",
    "ui/icons.js",
    "ui/keys.js",
    "ui/limits.js",
    "ui/pager.js",
    "ui/parts.js",
    "ui/refusals.js",
    "ui/statements.js",
];

const CONSOLE: Files = embed![
    "icon.svg",
    "index.html",
    "lib/calendar.js",
    "lib/names.js",
    "lib/projection.js",
    "lib/quotas.js",
    "lib/session.js",
    "main.js",
    "pages/approvals.js",
    "pages/audit.js",
    "pages/billing.js",
    "pages/cluster.js",
    "pages/credits.js",
    "pages/customers.js",
    "pages/keys.js",
    "pages/license-forms.js",
    "pages/license.js",
    "pages/limits.js",
    "pages/overview.js",
    "pages/plans.js",
    "pages/search.js",
    "pages/seats.js",
    "pages/sign-in.js",
    "pages/statement-forms.js",
    "pages/usage.js",
    "ui/chart.js",
    "ui/diff.js",
    "ui/shell.js",
    "vendor/uplot/LICENSE",
    "vendor/uplot/uPlot.esm.js",
    "vendor/uplot/uPlot.min.css",
];

const PORTAL: Files = embed!["portal.html", "portal.js", "styles/portal.css",];

/// The routes of `/console` and its files.
pub(super) fn routes() -> Router<Arc<AdminState>> {
    application("/console", "index.html", CONSOLE)
}

/// The routes of `/portal` and its files.
pub(super) fn portal_routes() -> Router<Arc<AdminState>> {
    application("/portal", "portal.html", PORTAL)
}

fn application(base: &'static str, page: &'static str, own: Files) -> Router<Arc<AdminState>> {
    let index = get(move || ready(file(base, own, page)));
    Router::new()
        .route(base, index.clone())
        .route(&format!("{base}/"), index)
        .route(
            &format!("{base}/{{*path}}"),
            get(move |Path(path): Path<String>| ready(file(base, own, &path))),
        )
}

fn file(base: &str, own: Files, path: &str) -> Response {
    let Some((_, text)) = own.iter().chain(SHARED).find(|(name, _)| *name == path) else {
        return problem::not_found(format!("path {base}/{path}")).into_response();
    };
    let content_type = match path.rsplit_once('.') {
        Some((_, "html")) => "text/html; charset=utf-8",
        Some((_, "css")) => "text/css; charset=utf-8",
        Some((_, "js")) => "text/javascript; charset=utf-8",
        Some((_, "svg")) => "image/svg+xml",
        _ => "text/plain; charset=utf-8",
    };
    (HEADERS, [(header::CONTENT_TYPE, content_type)], *text).into_response()
}
