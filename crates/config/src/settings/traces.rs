//! The settings of tracing.

use std::fmt;

use base::Millis;
use http::{HeaderMap, HeaderName, HeaderValue, Uri};
use percent_encoding::percent_decode_str;

/// The form of `tracing.otlpHeaders` and `tracing.resourceAttributes`.
pub(crate) const PAIRS: &str = "name=value pairs, separated by commas and percent-encoded";

/// Settings of tracing.
#[derive(Clone, Debug, PartialEq)]
pub struct TraceSettings {
    /// The collector.
    pub collector: Collector,
    /// The attributes that describe this server, such as `service.name`. A later one replaces an earlier one.
    pub resource: Vec<(String, String)>,
    /// The share of the traces to record, from 0 to 1.
    pub ratio: f64,
    /// Whether the caller decides about its trace. `ratio` then applies only to traces that begin at this server.
    pub follows_parent: bool,
}

/// A collector, and how to call it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Collector {
    /// The complete URL to which spans are sent.
    pub url: String,
    /// The protocol.
    pub protocol: Protocol,
    /// Headers of each call. Their values are marked as sensitive.
    pub headers: HeaderMap,
    /// Time limit of a call.
    pub timeout: Millis,
    /// Whether calls are compressed with gzip.
    pub is_compressed: bool,
    /// The authorities to trust instead of those of the system.
    pub authorities: Option<Pem>,
    /// The certificate and the key that this server shows.
    pub identity: Option<(Pem, Pem)>,
}

/// A form of OTLP.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Protocol {
    /// gRPC.
    Grpc,
    /// Protobuf in HTTP requests.
    Http,
}

/// The content of a PEM file.
#[derive(Clone, PartialEq, Eq)]
pub struct Pem(pub Vec<u8>);

impl fmt::Debug for Pem {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} bytes of PEM", self.0.len())
    }
}

/// The address of a collector, as an operator writes it.
pub(crate) struct Endpoint(Uri);

impl Endpoint {
    /// Parses `host`, `host:port`, or an HTTP URL without user information and query.
    pub(crate) fn read(text: &str) -> Option<Endpoint> {
        let uri: Uri = if text.contains("://") { text } else { text.trim_end_matches('/') }.parse().ok()?;
        let authority = uri.authority().filter(|authority| !authority.host().is_empty())?;
        // With user information, the text does not begin with the host. `port_u16` ignores numbers that are too large.
        let port = authority.as_str().strip_prefix(authority.host())?;
        let is_valid = (port.is_empty() || authority.port_u16().is_some())
            && matches!(uri.scheme_str(), None | Some("http" | "https"))
            && uri.query().is_none();
        is_valid.then_some(Endpoint(uri))
    }

    /// The path, as it was written.
    pub(crate) fn path(&self) -> &str {
        self.0.path()
    }

    /// The URL without a path. `is_plain` selects the scheme of an address that has none.
    pub(crate) fn origin(&self, protocol: Protocol, is_plain: bool) -> String {
        let scheme = self.0.scheme_str().unwrap_or(if is_plain { "http" } else { "https" });
        let authority = self.0.authority().expect("`read` has checked it");
        let port = match protocol {
            _ if authority.port().is_some() => "",
            Protocol::Grpc => ":4317",
            Protocol::Http if self.0.scheme().is_none() => ":4318",
            Protocol::Http => "",
        };
        format!("{scheme}://{authority}{port}")
    }
}

/// Parses OpenTelemetry's lists: `name=value` pairs, separated by commas and percent-encoded.
pub(crate) fn pairs(text: &str) -> Option<Vec<(String, String)>> {
    let decoded = |text: &str| Some(percent_decode_str(text.trim()).decode_utf8().ok()?.into_owned());
    let pair = |member: &str| {
        let (name, value) = member.split_once('=').filter(|(name, _)| !name.trim().is_empty())?;
        Some((decoded(name)?, decoded(value)?))
    };
    text.split(',').filter(|member| !member.trim().is_empty()).map(pair).collect()
}

/// Parses [`pairs`] that are valid headers.
pub(crate) fn headers(text: &str) -> Option<HeaderMap> {
    let header = |(name, value): (String, String)| {
        let mut value = HeaderValue::try_from(value).ok()?;
        value.set_sensitive(true);
        Some((HeaderName::try_from(name).ok()?, value))
    };
    pairs(text)?.into_iter().map(header).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn endpoints_are_addresses_or_urls() {
        for (text, protocol, is_plain, expected) in [
            ("localhost:4317", Protocol::Grpc, false, Some("https://localhost:4317")),
            ("localhost:4317/", Protocol::Grpc, true, Some("http://localhost:4317")),
            ("http://collector", Protocol::Grpc, false, Some("http://collector:4317")),
            ("https://[::1]:4317/", Protocol::Grpc, true, Some("https://[::1]:4317")),
            ("https://collector/otlp", Protocol::Http, true, Some("https://collector")),
            ("collector", Protocol::Http, true, Some("http://collector:4318")),
            ("", Protocol::Grpc, true, None),
            ("ftp://collector", Protocol::Grpc, true, None),
            ("user@collector", Protocol::Grpc, true, None),
            ("collector:99999", Protocol::Grpc, true, None),
            ("collector/path", Protocol::Grpc, true, None),
            ("http://collector/?key=1", Protocol::Http, true, None),
        ] {
            let origin = Endpoint::read(text).map(|endpoint| endpoint.origin(protocol, is_plain));
            assert_eq!(origin.as_deref(), expected, "{text}");
        }
    }

    #[test]
    fn headers_are_decoded_and_hidden() {
        let read = headers("Authorization=Basic%20YQ==, x-team = a+b%2Cc,\n").expect("they are valid");
        assert_eq!([&read["authorization"], &read["x-team"]], ["Basic YQ==", "a+b,c"]);
        assert!(!format!("{read:?}").contains("YQ"));
        for text in ["key", "=1", "a b=1", "a=1%0A2", "a=%ff"] {
            assert_eq!(headers(text), None, "{text}");
        }
    }
}
