//! Requests between members other than clients' operations. A request has a number and at most one answer; the sender
//! decides how long it waits.
//!
//! ```text
//! request   number (varint), what (1), body
//! response  number (varint), body
//! ```

use std::collections::BTreeMap;

use base::codec::{Malformed, Reader, Write};
use bytes::Bytes;
use tokio::sync::oneshot;

/// Requests to one member that may wait for answers, and requests of one member that are served at the same time; more
/// are refused.
pub(crate) const REQUESTS_MAX: usize = 64;

/// The kind of a request. If it needs a permission, its body begins with the [`crate::admin::action::Actor`], and the
/// receiver checks the permission again.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u8)]
pub(crate) enum RequestKind {
    /// Perform an operator's action, see [`crate::admin::action::Action`].
    Act = 1,
    /// Return events, see [`crate::events::collect`].
    Events = 2,
    /// Write checkpoints, see [`crate::checkpoints::on_demand`].
    Save = 3,
    /// Stage a part of a backup, see [`crate::backup::transfer`].
    Stage = 4,
    /// Return diagnostics, see [`crate::bundle`].
    Describe = 5,
    /// Return the page `/cluster/status`, see [`crate::http::status_of_all`].
    Status = 6,
}

/// An outgoing request.
pub(crate) struct Request {
    number: u64,
    what: RequestKind,
    body: Vec<u8>,
}

impl Request {
    pub(crate) fn encode(&self, bytes: &mut Vec<u8>) {
        bytes.put_varint(self.number);
        bytes.put_u8(self.what as u8);
        bytes.extend_from_slice(&self.body);
    }
}

/// Decodes a request: its number, its kind and its body.
pub(crate) fn read(bytes: &Bytes) -> Result<(u64, RequestKind, Bytes), Malformed> {
    let mut reader = Reader::new(bytes);
    let number = reader.varint()?;
    let what = reader.u8()?;
    let what = [
        RequestKind::Act,
        RequestKind::Events,
        RequestKind::Save,
        RequestKind::Stage,
        RequestKind::Describe,
        RequestKind::Status,
    ]
    .into_iter()
    .find(|known| *known as u8 == what)
    .ok_or(Malformed)?;
    Ok((number, what, bytes.slice_ref(reader.rest())))
}

/// Requests that wait for their answers.
#[derive(Default)]
pub(crate) struct PendingRequests {
    last: u64,
    answers: BTreeMap<u64, oneshot::Sender<Bytes>>,
}

impl PendingRequests {
    /// Creates a request and the receiver of its answer. `None`: too many requests wait already.
    pub(crate) fn begin(&mut self, what: RequestKind, body: Vec<u8>) -> Option<(Request, oneshot::Receiver<Bytes>)> {
        // Requests whose caller no longer waits do not count.
        self.answers.retain(|_, waits| !waits.is_closed());
        if self.answers.len() >= REQUESTS_MAX {
            return None;
        }
        self.last += 1;
        let (sender, answer) = oneshot::channel();
        self.answers.insert(self.last, sender);
        Some((Request { number: self.last, what, body }, answer))
    }

    /// Passes an answer to the caller that waits for it.
    pub(crate) fn end(&mut self, bytes: &Bytes) -> Result<(), Malformed> {
        let mut reader = Reader::new(bytes);
        if let Some(waits) = self.answers.remove(&reader.varint()?) {
            // The caller may no longer wait.
            let _ = waits.send(bytes.slice_ref(reader.rest()));
        }
        Ok(())
    }

    /// Drops all requests; the connection has ended.
    pub(crate) fn clear(&mut self) {
        self.answers.clear();
    }
}
