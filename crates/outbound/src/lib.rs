//! The HTTP client for calls to other systems: token issuers, webhook receivers, collectors and web applications.
//!
//! `reqwest` does the work. This crate holds what all those calls share: whom they trust, and what they never do.

use std::error::Error;
use std::time::{Duration, SystemTime};

use bytes::Bytes;
use reqwest::redirect::Policy;
use reqwest::{Client, ClientBuilder, Response};
use tls::ClientTls;

/// Begins a client that trusts the authorities of `tls`. It follows no redirect and ignores the proxy variables of the
/// environment, because either could lead a call to a target that nobody has checked.
pub fn builder(tls: &ClientTls) -> ClientBuilder {
    Client::builder()
        .tls_backend_preconfigured(tls.configuration())
        .user_agent(concat!("codeq/", env!("CARGO_PKG_VERSION")))
        .redirect(Policy::none())
        .no_proxy()
}

/// Reads the body of a response.
///
/// # Errors
/// The response breaks off, or has more than `bytes_max` bytes.
pub async fn body(mut response: Response, bytes_max: usize) -> Result<Bytes, String> {
    let mut body = Vec::new();
    while let Some(chunk) = response.chunk().await.map_err(|error| cause(&error))? {
        if body.len() + chunk.len() > bytes_max {
            return Err(format!("the response has more than {bytes_max} bytes"));
        }
        body.extend_from_slice(&chunk);
    }
    Ok(body.into())
}

/// Describes a failed call by its innermost cause. The outer ones only repeat the URL, which can contain a secret.
pub fn cause(error: &reqwest::Error) -> String {
    let innermost = std::iter::successors(error.source(), |&cause| cause.source()).last();
    innermost.map_or_else(|| "the request failed".to_owned(), ToString::to_string)
}

/// Parses the header `Retry-After`: seconds, or a date. A date in the past asks for no delay.
pub fn retry_after(text: &str, now: SystemTime) -> Option<Duration> {
    let until = || Some(httpdate::parse_http_date(text).ok()?.duration_since(now).unwrap_or_default());
    text.parse().ok().map(Duration::from_secs).or_else(until)
}
