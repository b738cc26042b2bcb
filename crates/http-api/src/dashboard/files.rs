//! The files of the web dashboard. They are part of the program, so that every node serves them without a network, a
//! disk or a leader.

use std::io::Read;

use api::{ApiResult, Code, Problem};
use auth::Action;
use config::settings::{DashboardMode, Settings};
use data_encoding::HEXLOWER;
use flate2::read::GzDecoder;
use hyper::Method;
use hyper::header::{
    ACCEPT, ACCEPT_ENCODING, CACHE_CONTROL, CONTENT_ENCODING, CONTENT_SECURITY_POLICY, ETAG, HeaderName, HeaderValue,
    IF_NONE_MATCH, REFERRER_POLICY, VARY, X_CONTENT_TYPE_OPTIONS,
};
use hyper::http::request::Parts;
use sha2::{Digest, Sha256};
use transport::Source;

use crate::call::Call;
use crate::reply::Reply;
use crate::route::{ResponseBody, Route, ready};
use crate::state::HttpState;

/// Paths and compressed contents of all files.
static FILES: &[(&str, &[u8])] = include!(concat!(env!("OUT_DIR"), "/dashboard.rs"));

/// The page that shows every view.
const PAGE: &str = "index.html";

/// Files below this path have a hash of their content in their name.
const HASHED: &str = "assets/";

/// The element in the page that determines where it looks for its files and for the API.
const BASE: &str = "<base href=\"/ui/\"";

/// The page can load and connect only to this server, and its scripts cannot turn text into HTML.
const POLICY: HeaderValue = HeaderValue::from_static(
    "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; connect-src 'self'; base-uri 'self'; \
     form-action 'self'; frame-ancestors 'none'; require-trusted-types-for 'script'; trusted-types 'none'",
);

const OPENER_POLICY: HeaderName = HeaderName::from_static("cross-origin-opener-policy");

pub(crate) fn routes() -> Vec<Route> {
    vec![
        Route::new(Method::GET, "/ui", Action::Open, |ctx, call, _| ready(serve(&ctx.state, call, "")))
            .named("getDashboard", "Show the dashboard")
            .responds(200, ResponseBody::Html)
            .responds(308, ResponseBody::Nothing),
        Route::new(Method::GET, "/ui/{file*}", Action::Open, |ctx, call, file| ready(serve(&ctx.state, call, file)))
            .named("getDashboardFile", "Read a page or a file of the dashboard")
            .responds(200, ResponseBody::Html),
    ]
}

/// Where a browser that asks for `/` finds the dashboard. `None`: the client is no browser, or there is no dashboard.
pub(crate) fn home(state: &HttpState, head: &Parts, from: Source) -> Option<Reply> {
    let is_on = state.settings.dashboard.mode != DashboardMode::Off;
    let is_browser = head.headers.get(ACCEPT).is_some_and(|accept| contains(accept, "text/html"));
    let home = || format!("{}/ui/", state.site.prefix(&head.headers, from));
    (is_on && is_browser).then(|| Reply::empty(303).location(home()))
}

/// A file of the dashboard, or its page for all paths that the page itself interprets.
fn serve(state: &HttpState, call: &Call, name: &str) -> ApiResult<Reply> {
    check_has_dashboard(&state.settings)?;
    let headers = &call.head.headers;
    let prefix = state.site.prefix(headers, call.from);
    if call.head.uri.path() == "/ui" {
        return Ok(Reply::empty(308).location(format!("{prefix}/ui/")));
    }
    let find = |name: &str| FILES.iter().find(|(known, _)| *known == name);
    let (name, compressed) = match find(name) {
        Some(file) => file,
        None if name.starts_with(HASHED) => {
            let detail = "this build has no such file; reload the page";
            return Err(Box::new(Problem::new(Code::RouteNotFound, detail)));
        }
        None if name.starts_with("v1/codeq/") || name.contains("/v1/codeq/") => {
            let detail = "this is an address of the dashboard; give the client the server's URL, which ends before /ui";
            return Err(Box::new(Problem::new(Code::RouteNotFound, detail)));
        }
        None => find(PAGE).expect("a test checks that the page exists"),
    };
    let is_page = *name == PAGE;
    let accepts_gzip = headers.get(ACCEPT_ENCODING).is_some_and(|accepted| contains(accepted, "gzip"));
    let (content, encoding) = match is_page {
        true => (inflated(compressed).replace(BASE, &format!("<base href=\"{prefix}/ui/\"")).into_bytes(), None),
        false if accepts_gzip => (compressed.to_vec(), Some(HeaderValue::from_static("gzip"))),
        false => (inflated_bytes(compressed), None),
    };
    let tag = format!("\"{}\"", HEXLOWER.encode(&Sha256::digest(&content)[..8]));
    let is_known = headers.get(IF_NONE_MATCH).is_some_and(|known| contains(known, &tag));
    let reply = if is_known { Reply::empty(304) } else { Reply::file_of(type_of(name), content) };
    let caching = if name.starts_with(HASHED) { "public, max-age=31536000, immutable" } else { "no-cache" };
    let encrypted = state.site.is_encrypted(headers, call.from);
    let fixed = [
        (CACHE_CONTROL, HeaderValue::from_static(caching)),
        (ETAG, HeaderValue::try_from(tag).expect("hexadecimal digits")),
        (VARY, HeaderValue::from_static("accept-encoding")),
        (CONTENT_SECURITY_POLICY, POLICY),
        (X_CONTENT_TYPE_OPTIONS, HeaderValue::from_static("nosniff")),
        (REFERRER_POLICY, HeaderValue::from_static("no-referrer")),
    ];
    // Without TLS, browsers ignore the policy and log an error.
    let opener = encrypted.then(|| (OPENER_POLICY, HeaderValue::from_static("same-origin")));
    let encoding = encoding.filter(|_| !is_known).map(|encoding| (CONTENT_ENCODING, encoding));
    Ok(reply.headers(fixed.into_iter().chain(opener).chain(encoding)))
}

pub(super) fn check_has_dashboard(settings: &Settings) -> ApiResult<()> {
    match settings.dashboard.mode {
        DashboardMode::Off => Err(Box::new(Problem::new(Code::RouteNotFound, "this node serves no dashboard (ui)"))),
        DashboardMode::Full | DashboardMode::ReadOnly => Ok(()),
    }
}

fn contains(value: &HeaderValue, text: &str) -> bool {
    value.to_str().is_ok_and(|value| value.contains(text))
}

fn inflated(compressed: &[u8]) -> String {
    String::from_utf8(inflated_bytes(compressed)).expect("a test checks that the page is text")
}

fn inflated_bytes(compressed: &[u8]) -> Vec<u8> {
    let mut bytes = Vec::new();
    GzDecoder::new(compressed).read_to_end(&mut bytes).expect("the build has compressed it");
    bytes
}

fn type_of(name: &str) -> &'static str {
    match name.rsplit_once('.').map_or("", |(_, extension)| extension) {
        "html" => "text/html; charset=utf-8",
        "js" => "text/javascript; charset=utf-8",
        "css" => "text/css; charset=utf-8",
        "svg" => "image/svg+xml",
        "png" => "image/png",
        "ico" => "image/x-icon",
        "woff2" => "font/woff2",
        "json" | "map" => "application/json",
        "webmanifest" => "application/manifest+json",
        _ => "text/plain; charset=utf-8",
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Goal: the program contains a page in which the server can set the address of the dashboard.
    #[test]
    fn the_page_has_one_base() {
        let (_, page) = FILES.iter().find(|(name, _)| *name == PAGE).expect("the page is embedded");
        let page = inflated(page);
        assert_eq!(page.matches(BASE).count(), 1, "{BASE} occurs once in dashboard/dist/index.html");
        let before = page.split(BASE).next().unwrap_or_default();
        assert!(!before.contains("href=") && !before.contains("src="), "no address stands before {BASE}");
    }
}
