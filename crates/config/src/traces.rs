//! Validates the settings of tracing, and reads the files that they name.

use tls::ClientTls;

use crate::notice::Notice;
use crate::settings::traces::{Collector, Endpoint, PAIRS, Pem, Protocol, TraceSettings, headers, pairs};
use crate::table::ratio;
use crate::values::Values;

/// Returns the settings of tracing. `None`: it is off.
pub(crate) fn decide(values: &Values, notices: &mut Vec<Notice>, problems: &mut Vec<String>) -> Option<TraceSettings> {
    values.flag("tracing.enabled").then(|| TraceSettings {
        collector: collector(values, notices, problems),
        resource: resource(values),
        ratio: ratio(values.text("tracing.sampleRatio")).expect("the table bounds it"),
        follows_parent: values.flag("tracing.followParent"),
    })
}

fn collector(values: &Values, notices: &mut Vec<Notice>, problems: &mut Vec<String>) -> Collector {
    let protocol = if values.text("tracing.otlpProtocol") == "grpc" { Protocol::Grpc } else { Protocol::Http };
    let headers = headers(values.maybe_text("tracing.otlpHeaders").unwrap_or_default()).unwrap_or_else(|| {
        problems.push(format!("{}: expected {PAIRS}", values.told("tracing.otlpHeaders")));
        http::HeaderMap::new()
    });
    let (authorities, identity) = certificates(values).unwrap_or_else(|problem| {
        problems.push(problem);
        (None, None)
    });
    Collector {
        url: url(values, protocol, notices),
        protocol,
        headers,
        timeout: values.duration("tracing.otlpTimeout"),
        is_compressed: values.text("tracing.otlpCompression") == "gzip",
        authorities,
        identity,
    }
}

fn url(values: &Values, protocol: Protocol, notices: &mut Vec<Notice>) -> String {
    let is_complete = values.is_given("tracing.otlpTracesEndpoint");
    let name = if is_complete { "tracing.otlpTracesEndpoint" } else { "tracing.otlpEndpoint" };
    if protocol == Protocol::Http && !values.is_given(name) {
        return "http://localhost:4318/v1/traces".into();
    }
    let endpoint = Endpoint::read(values.text(name)).expect("the table bounds it");
    let (origin, path) = (endpoint.origin(protocol, values.flag("tracing.otlpInsecure")), endpoint.path());
    match protocol {
        Protocol::Http if is_complete => origin + path,
        Protocol::Http => format!("{origin}{}/v1/traces", path.trim_end_matches('/')),
        Protocol::Grpc => {
            if !path.trim_matches('/').is_empty() {
                let (address, protocol) = (values.told(name), values.told("tracing.otlpProtocol"));
                notices.push(Notice::warning(format!("the path of {address} has no effect with {protocol}")));
            }
            origin
        }
    }
}

/// Reads the trusted authorities, and this server's certificate with its key.
fn certificates(values: &Values) -> Result<(Option<Pem>, Option<(Pem, Pem)>), String> {
    let read = |name: &str| {
        let content = values.maybe_text(name).map(std::fs::read).transpose();
        content.map(|content| content.map(Pem)).map_err(|cause| format!("cannot read {}: {cause}", values.told(name)))
    };
    let authorities = read("tracing.otlpCa")?;
    let identity = match (read("tracing.otlpCert")?, read("tracing.otlpKey")?) {
        (Some(certificate), Some(key)) => Some((certificate, key)),
        (None, None) => None,
        _ => return Err("tracing.otlpCert and tracing.otlpKey must be set together".into()),
    };
    if authorities.is_some() || identity.is_some() {
        let own = identity.as_ref().map(|(certificate, key)| (&*certificate.0, &*key.0));
        ClientTls::to_others_with(authorities.as_ref().map(|pem| &*pem.0), own)
            .map_err(|why| format!("cannot use tracing.otlpCa, tracing.otlpCert or tracing.otlpKey: {why}"))?;
    }
    Ok((authorities, identity))
}

/// As OpenTelemetry specifies, a service name that is set replaces the one among the attributes.
fn resource(values: &Values) -> Vec<(String, String)> {
    let given = values.maybe_text("tracing.resourceAttributes").unwrap_or_default();
    let mut attributes = pairs(given).expect("the table bounds it");
    let place = if values.is_given("tracing.serviceName") { attributes.len() } else { 0 };
    attributes.insert(place, ("service.name".into(), values.text("tracing.serviceName").into()));
    attributes
}
