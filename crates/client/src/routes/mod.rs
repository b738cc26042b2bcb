//! The routes for single tasks, one method each: `create` for producers, `leases` for workers, `results` for waiting,
//! and `tasks` for reading and changing. This file has what the methods of all routes share.

pub(crate) mod create;
pub(crate) mod leases;
mod results;
pub(crate) mod tasks;

use api::Code;
use bytes::Bytes;
use hyper::Method;

use crate::client::Client;
use crate::error::Error;
use crate::repeat::Repeat;
use crate::request::Call;

/// Size limit of a batch, in bytes: a quarter of the server's limit.
pub(crate) const BATCH_BYTES_MAX: usize = 4 << 20;

impl Client {
    pub(crate) fn get(&self, path: &str) -> Result<Call, Error> {
        self.prepare(Method::GET, path, Bytes::new(), Repeat::Always)
    }

    pub(crate) fn post(&self, path: &str, body: Bytes, repeat: Repeat) -> Result<Call, Error> {
        // Every node accepts every request. `redirect=false` makes a node forward the request instead of redirecting
        // the client.
        self.prepare(Method::POST, &format!("{path}?redirect=false"), body, repeat)
    }
}

/// Converts the error `absent` to `None`.
pub(crate) fn optional<T>(answer: Result<T, Error>, absent: Code) -> Result<Option<T>, Error> {
    match answer {
        Ok(found) => Ok(Some(found)),
        Err(error) if error.is(absent) => Ok(None),
        Err(error) => Err(error),
    }
}
