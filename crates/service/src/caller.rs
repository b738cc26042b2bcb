//! The client of a request, as the service sees it.

use std::collections::BTreeSet;
use std::sync::Arc;

use api::ApiResult;
use auth::{Action, Principal};
use config::settings::Dialect;

use crate::warnings::Warnings;

/// An authenticated client, for the duration of one request.
#[derive(Clone, Copy)]
pub struct Caller<'a> {
    /// Its identity and its rights.
    pub principal: &'a Principal,
    /// What it does in this request. It may do that on some queue of its tenant.
    pub action: Action,
    /// The conventions that it expects.
    pub dialect: Dialect,
    /// The transport of the request. Only [`crate::dialect`] looks at it.
    pub transport: Transport,
    /// Collects the parts of the request that the service changes or ignores.
    pub warnings: &'a Warnings,
}

/// The way on which a request arrives.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Transport {
    /// The HTTP API.
    Http,
    /// A gRPC stream.
    Grpc,
}

impl<'a> Caller<'a> {
    /// Returns the tenant of the request.
    pub fn tenant(self) -> &'a Arc<str> {
        &self.principal.tenant
    }

    /// Checks that it may do its action on `queue`.
    pub(crate) fn check_queue(self, queue: &str) -> ApiResult<()> {
        self.principal.check_queue(self.action, queue)
    }

    /// Returns the queues of a worker that names none. The empty list stands for all, so a worker needs at least one.
    pub(crate) fn all_queues(self) -> ApiResult<Vec<&'a str>> {
        match self.principal.queues(self.action) {
            Some(own) if !own.is_empty() => Ok(own.into_iter().collect()),
            _ => self.principal.check_all(self.action).map(|()| Vec::new()),
        }
    }

    /// Narrows the queues that a request names to those on which it may do its action. `None` stands for all.
    pub(crate) fn narrow<T>(self, requested: Option<BTreeSet<T>>) -> Option<BTreeSet<T>>
    where
        T: Ord + for<'n> From<&'n str>,
    {
        let named = requested.as_ref().map(BTreeSet::len);
        let own = self.principal.narrow(self.action, requested);
        if named > own.as_ref().map(BTreeSet::len) {
            self.warnings.add("command", "the token does not read all of these queues; the list has only its own");
        }
        own
    }
}
