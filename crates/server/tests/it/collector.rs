//! A trace collector on loopback, for OTLP over gRPC and over HTTP.

use std::collections::{BTreeMap, VecDeque};
use std::convert::Infallible;
use std::sync::{Arc, Mutex};

use base::Millis;
use bytes::Bytes;
use config::settings::{Protocol, Settings, TraceSettings};
use data_encoding::HEXLOWER;
use harness::PATIENCE;
use http_body_util::{BodyExt, Full};
use hyper::body::{Body, Incoming};
use hyper::header::{HeaderName, HeaderValue};
use hyper::server::conn::{http1, http2};
use hyper::service::service_fn;
use hyper::{HeaderMap, Request, Response};
use hyper_util::rt::{TokioExecutor, TokioIo};
use opentelemetry_proto::tonic::collector::trace::v1::{
    ExportTracePartialSuccess, ExportTraceServiceRequest, ExportTraceServiceResponse,
};
use opentelemetry_proto::tonic::common::v1::any_value::Value;
use opentelemetry_proto::tonic::trace::v1::status::StatusCode;
use prost::Message;
use tokio::net::TcpListener;
use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel};

use crate::server::settings;

/// The key that every call must have.
const KEY: &str = "a 100%25 secret";

/// A span as the collector sees it.
#[derive(Debug)]
pub(crate) struct Seen {
    pub(crate) trace: String,
    pub(crate) state: String,
    pub(crate) id: String,
    pub(crate) parent: String,
    pub(crate) name: String,
    pub(crate) has_failed: bool,
    /// Texts and numbers by name, with those of the resource.
    attributes: BTreeMap<String, String>,
}

impl Seen {
    pub(crate) fn attribute(&self, name: &str) -> &str {
        self.attributes.get(name).unwrap_or_else(|| panic!("no {name} in {self:?}"))
    }
}

/// How the collector answers a call.
#[derive(Clone, Copy, PartialEq)]
pub(crate) enum Answer {
    Accept,
    RejectOne,
    Unavailable,
    Refuse,
}

type Answers = Arc<Mutex<VecDeque<Answer>>>;

pub(crate) struct Collector {
    url: String,
    protocol: Protocol,
    spans: UnboundedReceiver<Seen>,
}

impl Collector {
    /// Starts a collector that gives `answers`, and then accepts everything.
    pub(crate) async fn start(protocol: Protocol, answers: &[Answer]) -> Collector {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port is free");
        let path = if protocol == Protocol::Http { "/v1/traces" } else { "" };
        let url = format!("http://{}{path}", listener.local_addr().expect("it listens"));
        let (sender, spans) = unbounded_channel();
        let answers: Answers = Arc::new(Mutex::new(answers.iter().copied().collect()));
        tokio::spawn(async move {
            while let Ok((stream, _)) = listener.accept().await {
                let (sender, answers, stream) = (sender.clone(), answers.clone(), TokioIo::new(stream));
                let service = service_fn(move |request| collect(request, protocol, answers.clone(), sender.clone()));
                match protocol {
                    Protocol::Grpc => {
                        tokio::spawn(http2::Builder::new(TokioExecutor::new()).serve_connection(stream, service))
                    }
                    Protocol::Http => tokio::spawn(http1::Builder::new().serve_connection(stream, service)),
                };
            }
        });
        Collector { url, protocol, spans }
    }

    /// The settings of a server that sends all its traces here.
    pub(crate) fn settings(&self) -> Settings {
        let collector = config::settings::Collector {
            url: self.url.clone(),
            protocol: self.protocol,
            headers: HeaderMap::from_iter([(HeaderName::from_static("x-key"), HeaderValue::from_static(KEY))]),
            timeout: Millis(30_000),
            is_compressed: false,
            authorities: None,
            identity: None,
        };
        let resource = vec![("service.name".into(), "queue".into())];
        Settings {
            tracing: Some(TraceSettings { collector, resource, ratio: 1.0, follows_parent: true }),
            ..settings()
        }
    }

    /// The next spans that it has answered for good, by name.
    pub(crate) async fn spans(&mut self, count: usize) -> Vec<Seen> {
        let mut spans = Vec::new();
        while spans.len() < count {
            let span = tokio::time::timeout(PATIENCE, self.spans.recv()).await;
            spans.push(span.unwrap_or_else(|_| panic!("only {spans:?}")).expect("the collector is running"));
        }
        spans.sort_by(|one, other| one.name.cmp(&other.name));
        spans
    }
}

async fn collect(
    request: Request<Incoming>,
    protocol: Protocol,
    answers: Answers,
    spans: UnboundedSender<Seen>,
) -> Result<Response<impl Body<Data = Bytes, Error = Infallible>>, Infallible> {
    let (path, content_type, prefix_bytes) = match protocol {
        Protocol::Grpc => ("/opentelemetry.proto.collector.trace.v1.TraceService/Export", "application/grpc", 5),
        Protocol::Http => ("/v1/traces", "application/x-protobuf", 0),
    };
    assert_eq!(request.uri().path(), path);
    assert_eq!([&request.headers()["content-type"], &request.headers()["x-key"]], [content_type, KEY]);
    let body = request.into_body().collect().await.expect("a message").to_bytes();
    let answer = answers.lock().expect("no thread has panicked").pop_front().unwrap_or(Answer::Accept);
    if answer != Answer::Unavailable {
        for seen in read(&body[prefix_bytes..]) {
            // The test may have ended.
            let _ = spans.send(seen);
        }
    }
    let rejection = ExportTracePartialSuccess { rejected_spans: 1, error_message: "too old".into() };
    let partial_success = (answer == Answer::RejectOne).then_some(rejection);
    let message = ExportTraceServiceResponse { partial_success }.encode_to_vec();
    let (http_status, grpc_status) = match answer {
        Answer::Accept | Answer::RejectOne => (200, 0),
        Answer::Unavailable => (503, 14),
        Answer::Refuse => (401, 16),
    };
    let (status, body, trailers) = match protocol {
        Protocol::Grpc => {
            let mut framed = Vec::new();
            proto::framed(&mut framed, |out| out.extend(&message));
            let status = (HeaderName::from_static("grpc-status"), HeaderValue::from(grpc_status));
            (200, framed, Some(Ok(HeaderMap::from_iter([status]))))
        }
        Protocol::Http => (http_status, message, None),
    };
    let body = Full::new(Bytes::from(body)).with_trailers(async { trailers });
    Ok(Response::builder().status(status).header("content-type", content_type).body(body).expect("a response"))
}

fn read(message: &[u8]) -> Vec<Seen> {
    let request = ExportTraceServiceRequest::decode(message).expect("a request");
    let sent = &request.resource_spans[0];
    let resource = &sent.resource.as_ref().expect("a resource").attributes;
    let seen = sent.scope_spans[0].spans.iter().map(|span| {
        assert!(span.start_time_unix_nano > 0 && span.end_time_unix_nano >= span.start_time_unix_nano, "{span:?}");
        let attributes = resource.iter().chain(&span.attributes).map(|attribute| {
            let text = match attribute.value.clone().and_then(|value| value.value) {
                Some(Value::StringValue(text)) => text,
                Some(Value::IntValue(number)) => number.to_string(),
                other => panic!("{other:?} is neither a text nor a number"),
            };
            (attribute.key.clone(), text)
        });
        Seen {
            trace: HEXLOWER.encode(&span.trace_id),
            state: span.trace_state.clone(),
            id: HEXLOWER.encode(&span.span_id),
            parent: HEXLOWER.encode(&span.parent_span_id),
            name: span.name.clone(),
            has_failed: span.status.as_ref().is_some_and(|status| status.code() == StatusCode::Error),
            attributes: attributes.collect(),
        }
    });
    seen.collect()
}
