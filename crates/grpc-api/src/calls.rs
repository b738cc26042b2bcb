//! Recognises the calls of gRPC among requests, and starts their services.

use std::borrow::Cow;
use std::sync::Arc;

use bytes::Bytes;
use hyper::body::Incoming;
use hyper::header::{CONTENT_TYPE, HeaderName, HeaderValue};
use hyper::{HeaderMap, Method, Request, StatusCode, Version};
use observe::workers::Profile;
use transport::{Body, Response, Source};

use crate::exchange::{Exchange, Replies, Requests};
use crate::state::Grpc;
use crate::status::{Kind, Status};
use crate::{hello, producer, standard, worker};

const GRPC: HeaderValue = HeaderValue::from_static("application/grpc");
const ACCEPTED: HeaderValue = HeaderValue::from_static("identity,gzip");

/// Whether a request calls a gRPC service.
pub fn is_call(request: &Request<Incoming>) -> bool {
    let kind = request.headers().get(CONTENT_TYPE).map(HeaderValue::as_bytes).unwrap_or_default();
    request.version() == Version::HTTP_2 && request.method() == Method::POST && kind.starts_with(GRPC.as_bytes())
}

/// The response on a port that serves only gRPC to a request of another kind.
pub fn other_protocol() -> Response {
    let text = "this port serves only gRPC; the port of http.addr serves the HTTP API\n";
    let mut response = Response::new(Body::Whole(Some(Bytes::from_static(text.as_bytes()))));
    *response.status_mut() = StatusCode::UNSUPPORTED_MEDIA_TYPE;
    response
}

/// Starts a service. Its response begins at once and ends with the service.
pub fn serve(grpc: &Arc<Grpc>, request: Request<Incoming>, from: Source) -> Response {
    let (head, body) = request.into_parts();
    let (requests, replies) = (Requests::new(body), Replies::default());
    let authorization = head.headers.get(hyper::header::AUTHORIZATION).map(|value| value.as_bytes().into());
    let proof =
        auth::Proof { authorization, tenant: named_tenant(&head.headers).map(Into::into), from: from.address() };
    let profile = head.headers.get(Profile::HEADER).and_then(|value| value.to_str().ok()).unwrap_or_default().into();
    let opening = hello::Opening { grpc: grpc.clone(), requests, replies: replies.clone(), proof, profile };
    let encoding = head.headers.get("grpc-encoding").map_or(&b"identity"[..], HeaderValue::as_bytes);
    let exchange = match head.uri.path() {
        _ if !matches!(encoding, b"identity" | b"gzip") => {
            let status =
                Status::new(Kind::Unimplemented, "the server accepts messages without compression or with gzip");
            Exchange::new(replies, std::future::ready(status))
        }
        proto::worker::STREAM => Exchange::new(replies, worker::serve(opening)),
        proto::producer::STREAM => Exchange::new(replies, producer::serve(opening)),
        proto::health::CHECK => Exchange::new(replies, standard::check(opening)),
        proto::health::WATCH => Exchange::new(replies, standard::watch(opening)),
        proto::reflection::INFO | proto::reflection::INFO_ALPHA => Exchange::new(replies, standard::reflect(opening)),
        path => {
            let status = Status::new(Kind::Unimplemented, format!("the server has no method {path}"));
            Exchange::new(replies, std::future::ready(status))
        }
    };
    let mut response = Response::new(Body::stream(exchange));
    let headers = response.headers_mut();
    headers.insert(CONTENT_TYPE, GRPC);
    headers.insert(HeaderName::from_static("grpc-accept-encoding"), ACCEPTED);
    headers.insert(HeaderName::from_static("codeq-served-by"), grpc.shared.name.clone());
    response
}

/// Returns the tenant that the metadata of a call names, in this server's spelling or in codeQ's.
fn named_tenant(metadata: &HeaderMap) -> Option<Cow<'_, str>> {
    let value = metadata.get("codeq-tenant").or_else(|| metadata.get("x-codeq-tenant"))?;
    Some(String::from_utf8_lossy(value.as_bytes().trim_ascii()))
}
