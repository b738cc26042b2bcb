//! The servers of a client, the choice among them, and what a connection needs. HTTP calls and streams share them.

use std::pin::pin;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use bytes::Bytes;
use hyper::Request;
use hyper::header::{AUTHORIZATION, HeaderMap, HeaderValue, USER_AGENT};
use tokio::time::timeout;

use crate::connection::Endpoint;
use crate::credentials::Credentials;
use crate::error::Error;
use crate::race::{HEAD_START, first_success};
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

    /// Returns the header `Authorization` of the caller, if the client has a token.
    pub(crate) fn authorization(&self) -> Result<Option<HeaderValue>, Error> {
        self.credentials.as_ref().map(Credentials::header).transpose()
    }

    /// Adds the tenant and a fixed token to the headers of a request. A token that changes is added to each attempt.
    pub(crate) fn identify(&self, headers: &mut HeaderMap) {
        if let Some(header) = self.credentials.as_ref().and_then(Credentials::fixed) {
            headers.insert(AUTHORIZATION, header.clone());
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
        // The first server with a 5xx. A proxy may lack only the route of the probe.
        let fallback = OnceLock::<usize>::new();
        let probes: Vec<_> = self.candidates(skipped).map(|index| self.probe(index, longest, &fallback)).collect();
        let round = HEAD_START * probes.len() as u32;
        let mut race = pin!(first_success(probes));
        let index = loop {
            let outcome = timeout(round, race.as_mut()).await;
            match (outcome, fallback.get().copied()) {
                (Ok(Ok(index)), _) | (_, Some(index)) => break index,
                (Ok(Err(failures)), None) => return Err(AttemptError::of_probes(&failures)),
                (Err(_), None) => {}
            }
        };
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

    /// Returns `index` if that server answers. A 5xx is a failure, and the first one sets `fallback`.
    async fn probe(&self, index: usize, longest: Duration, fallback: &OnceLock<usize>) -> Result<usize, AttemptError> {
        let request = Request::get("/healthz").header(USER_AGENT, USER_AGENT_NAME).body(Bytes::new());
        let request = request.expect("the path and the header are valid");
        let endpoint = &self.endpoints[index];
        let answer = endpoint.exchange(&request, self.connect_timeout.min(longest), longest).await?;
        if answer.status < 500 {
            return Ok(index);
        }
        // Simultaneous calls must not trust this answer.
        endpoint.on_silence();
        fallback.get_or_init(|| index);
        Err(AttemptError::NotSent(format!("status {}", answer.status)))
    }
}
