//! The servers of a client, the choice among them, and what a connection needs. HTTP calls and streams share them.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use bytes::Bytes;
use hyper::Request;
use hyper::header::{AUTHORIZATION, HeaderMap, HeaderValue, USER_AGENT};

use crate::connection::Endpoint;
use crate::credentials::Credentials;
use crate::race::first_success;
use crate::repeat::AttemptError;
use crate::request::USER_AGENT_NAME;

/// The nodes of one cluster.
pub(crate) struct Servers {
    /// Never empty.
    pub(crate) endpoints: Vec<Endpoint>,
    /// The index of the server that is asked first.
    pub(crate) preferred: Arc<AtomicUsize>,
    /// Whether a server must have answered recently before it gets a request.
    pub(crate) are_probed: bool,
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

    /// Returns the index of the server for the next attempt, which is none of `skipped`. `longest` limits each probe.
    ///
    /// # Errors
    /// No server answers its probe. The error is definite.
    pub(crate) async fn choose(&self, skipped: &[usize], longest: Duration) -> Result<usize, AttemptError> {
        let first = self.candidates(skipped).next();
        if let Some(index) = first.filter(|index| !self.are_probed || self.endpoints[*index].is_trusted()) {
            return Ok(index);
        }
        let probes: Vec<_> = self.candidates(skipped).map(|index| self.probe(index, longest)).collect();
        let index = first_success(probes).await.map_err(|failures| AttemptError::of_probes(&failures))?;
        self.preferred.store(index, Ordering::Relaxed);
        Ok(index)
    }

    /// Prefers the server after `index`.
    pub(crate) fn pass_over(&self, index: usize) {
        let following = (index + 1) % self.endpoints.len();
        // Another call may have switched to the next server already.
        let _ = self.preferred.compare_exchange(index, following, Ordering::Relaxed, Ordering::Relaxed);
    }

    fn candidates(&self, skipped: &[usize]) -> impl Iterator<Item = usize> {
        let preferred = self.preferred.load(Ordering::Relaxed);
        (preferred..self.endpoints.len()).chain(0..preferred).filter(move |index| !skipped.contains(index))
    }

    /// Returns `index` if that server answers, with any status.
    async fn probe(&self, index: usize, longest: Duration) -> Result<usize, AttemptError> {
        let request = Request::get("/healthz").header(USER_AGENT, USER_AGENT_NAME).body(Bytes::new());
        let request = request.expect("the path and the header are valid");
        self.endpoints[index].exchange(&request, self.connect_timeout.min(longest), longest).await.map(|_| index)
    }
}
