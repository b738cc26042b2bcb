//! Sends the spans of an SDK and of the server to an OpenTelemetry Collector, which requires a client certificate and a
//! token in a header. Both programs are configured by OpenTelemetry's variables alone.

use std::fs;
use std::net::SocketAddr;
use std::process::Command;

use anyhow::{Context, Result, ensure};
use harness::{Client, Process, Server, eventually, free_addrs};
use serde_json::{Value, json};

use crate::docker::printed;
use crate::interop::setup::{Setup, WAIT_MAX, source};
use crate::programs::{install, target};

const TOKEN: &str = "the-key-of-the-collector";

/// The name of the server's node.
const NODE: &str = "node-a";

/// A span as the Collector has written it.
struct Span {
    service: String,
    resource: Value,
    fields: Value,
}

/// Checks both protocols.
///
/// # Errors
/// Fails if the Collector does not build, lacks a span, or accepts one without the token.
pub(super) fn check(setup: &Setup) -> Result<()> {
    let addresses = free_addrs(2)?;
    let (grpc, http) = (addresses[0], addresses[1]);
    let collector = start_collector(setup, grpc, http)?;
    for (protocol, address, queue) in [("grpc", grpc, "over-grpc"), ("http/protobuf", http, "over-http")] {
        let server = start_server(setup, &format!("{queue}-refused"), variables(setup, protocol, address, "wrong"))?;
        Client::connect(server.addr())?.post("/v1/codeq/tasks", r#"{"command": "refused", "payload": 1}"#)?;
        server.process.line(0, &["traces.refused"], WAIT_MAX).context("the Collector accepts a wrong token")?;
        server.process.kill()?;

        let server = start_server(setup, queue, variables(setup, protocol, address, TOKEN))?;
        let mut application = setup.client("traced.py");
        application.args([&server.url(), queue]).envs(variables(setup, "http/protobuf", http, TOKEN));
        let trace = printed(application.env("OTEL_SERVICE_NAME", "shop"))?;
        let lines = eventually(WAIT_MAX, || check_trace(&spans(setup, trace.trim())?, queue))?;
        println!("traces over {protocol}: a wrong token is refused; the Collector has trace {}\n{lines}", trace.trim());
        server.process.kill()?;
    }
    collector.kill()
}

fn start_collector(setup: &Setup, grpc: SocketAddr, http: SocketAddr) -> Result<Process> {
    install(&[("go version", "golang-go")])?;
    let program = target().canonicalize()?.join("collector");
    let mut build = Command::new("go");
    // Without optimisation and debug information, the build takes a fraction of the time.
    build.args(["build", "-buildvcs=false", "-gcflags=all=-N -l -dwarf=false", "-ldflags=-s", "-o"]).arg(&program);
    printed(build.env("CGO_ENABLED", "0").current_dir(source("collector")))?;
    let receiver = |address: SocketAddr| {
        let tls = json!({"cert_file": "own.pem", "key_file": "own.key", "client_ca_file": "ca.pem"});
        json!({"endpoint": address.to_string(), "tls": tls, "auth": {"authenticator": "bearertokenauth"}})
    };
    let configuration = json!({
        "extensions": {"bearertokenauth": {"token": TOKEN}},
        "receivers": {"otlp": {"protocols": {"grpc": receiver(grpc), "http": receiver(http)}}},
        "exporters": {"file": {"path": "spans.json"}},
        "service": {
            "extensions": ["bearertokenauth"],
            "pipelines": {"traces": {"receivers": ["otlp"], "exporters": ["file"]}},
            // Its own metrics would need a fixed port.
            "telemetry": {"metrics": {"level": "none"}},
        },
    });
    fs::write(setup.path("collector.json"), configuration.to_string())?;
    let mut command = setup.command(program);
    command.args(["--config", "file:collector.json"]);
    let collector = Process::start(command, None)?;
    collector.line(0, &["Everything is ready"], WAIT_MAX)?;
    Ok(collector)
}

fn variables(setup: &Setup, protocol: &str, address: SocketAddr, token: &str) -> Vec<(String, String)> {
    let of_exporter = [
        ("PROTOCOL", protocol.to_owned()),
        ("ENDPOINT", format!("https://{address}")),
        ("HEADERS", format!("authorization=Bearer%20{token}")),
        ("COMPRESSION", "gzip".into()),
        ("CERTIFICATE", setup.path("ca.pem")),
        ("CLIENT_CERTIFICATE", setup.path("own.pem")),
        ("CLIENT_KEY", setup.path("own.key")),
    ];
    let of_exporter = of_exporter.into_iter().map(|(name, value)| (format!("OTEL_EXPORTER_OTLP_{name}"), value));
    of_exporter.chain([("OTEL_RESOURCE_ATTRIBUTES".into(), "team=orders".into())]).collect()
}

fn start_server(setup: &Setup, data: &str, variables: Vec<(String, String)>) -> Result<Server> {
    let mut command = setup.command(&setup.codeq);
    command.env_clear().envs(variables).args(["serve", "--tracing-enabled=true", "--node-id", NODE]);
    command.args(["--disk-low", "0", "--disk-critical", "0", "--http-addr", "127.0.0.1:0", "--data-dir", data]);
    Server::ready(Process::start(command, None)?)
}

/// Reads the spans of a trace from the Collector's file, which has a line of OTLP's JSON for each call.
fn spans(setup: &Setup, trace: &str) -> Result<Vec<Span>> {
    let items = |list: &Value| list.as_array().cloned().unwrap_or_default();
    let mut spans = Vec::new();
    for line in fs::read_to_string(setup.path("spans.json"))?.lines() {
        for sent in items(&serde_json::from_str::<Value>(line)?["resourceSpans"]) {
            let resource = &sent["resource"];
            let all = items(&sent["scopeSpans"]).into_iter().flat_map(|scope| items(&scope["spans"]));
            spans.extend(all.filter(|fields| fields["traceId"] == trace).map(|fields| Span {
                service: attribute(resource, "service.name").into(),
                resource: resource.clone(),
                fields,
            }));
        }
    }
    Ok(spans)
}

/// Returns a text attribute of a span or a resource. Empty if it has none.
fn attribute<'a>(owner: &'a Value, name: &str) -> &'a str {
    let found = owner["attributes"].as_array().and_then(|all| all.iter().find(|attribute| attribute["key"] == name));
    found.and_then(|attribute| attribute["value"]["stringValue"].as_str()).unwrap_or_default()
}

/// Checks that the spans lead from the producer through the server to the handler, and returns them as a tree.
fn check_trace(spans: &[Span], queue: &str) -> Result<String> {
    let (send, process) = (format!("send {queue}"), format!("process {queue}"));
    // Service, name and depth.
    let expected = [
        ("shop", "checkout", 0),
        ("shop", &send, 1),
        ("codeq", "POST /v1/codeq/tasks", 2),
        ("codeq", &process, 3),
        ("shop", &process, 3),
    ];
    let mut ancestors: Vec<&Value> = Vec::new();
    let mut lines = Vec::new();
    for (service, name, depth) in expected {
        let span = spans.iter().find(|span| span.service == service && span.fields["name"] == name);
        let span = span.with_context(|| format!("the Collector has no span {name} of {service}"))?;
        ancestors.truncate(depth);
        if let Some(parent) = ancestors.last() {
            ensure!(span.fields["parentSpanId"] == **parent, "{name} of {service} has another parent");
            ensure!(!attribute(&span.fields, "messaging.operation.name").is_empty(), "{name} names no operation");
        }
        ensure!(attribute(&span.resource, "team") == "orders", "{service} lacks the resource attribute");
        ensure!(service != "codeq" || attribute(&span.resource, "service.instance.id") == NODE, "{name} has no node");
        ancestors.push(&span.fields["spanId"]);
        lines.push(format!("{}{service}: {name}", "  ".repeat(depth + 1)));
    }
    Ok(lines.join("\n"))
}
