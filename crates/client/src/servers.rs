//! The servers of a client, and what a connection to one of them needs. HTTP calls and streams share them.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use hyper::body::Incoming;
use hyper::header::{AUTHORIZATION, HeaderMap, HeaderValue};
use tokio::time::timeout;

use crate::connection::{Endpoint, Upload};
use crate::credentials::Credentials;

/// The nodes of one cluster.
pub(crate) struct Servers {
    /// Never empty.
    pub(crate) endpoints: Vec<Endpoint>,
    /// The index of the server that answered last.
    pub(crate) preferred: AtomicUsize,
    pub(crate) credentials: Option<Credentials>,
    pub(crate) tenant: Option<HeaderValue>,
    /// Time limit for opening a connection.
    pub(crate) connect_timeout: Duration,
}

impl Servers {
    /// The server that receives the next call first.
    pub(crate) fn current(&self) -> &Endpoint {
        &self.endpoints[self.preferred.load(Ordering::Relaxed)]
    }

    /// Adds the token and the tenant to the headers of a request.
    pub(crate) fn identify(&self, headers: &mut HeaderMap) {
        if let Some(credentials) = &self.credentials {
            headers.insert(AUTHORIZATION, credentials.header());
        }
        if let Some(tenant) = &self.tenant {
            headers.insert("codeq-tenant", tenant.clone());
        }
    }

    /// Calls a gRPC method of the server that answered last. Returns the body of the response, or `None` if the server
    /// does not offer the method.
    pub(crate) async fn open_grpc<B: Upload + Unpin>(
        &self,
        path: &str,
        mut metadata: HeaderMap,
        body: B,
    ) -> Option<Incoming> {
        self.identify(&mut metadata);
        let opened = self.current().open_grpc(path, metadata, body);
        timeout(self.connect_timeout, opened).await.ok()?
    }
}
