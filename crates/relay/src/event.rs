//! What a running relay reports.

use crate::error::Error;
use crate::outbox::Lag;

/// A report of a running relay.
#[derive(Clone, Copy, Debug)]
pub enum Event<'a> {
    /// A round has succeeded: the first one, or the first one after a failure.
    Working,
    /// A round has failed. The relay retries.
    Failed(&'a Error),
    /// The relay has deleted this number of rows, whose tasks exist.
    Relayed(usize),
    /// The relay has stored an error in a row.
    Refused {
        /// The `id` of the row.
        row: i64,
        /// The error.
        reason: &'a str,
    },
    /// The server cannot accept a row at present. The relay retries it.
    Postponed {
        /// The `id` of the row.
        row: i64,
        /// The server's answer.
        reason: &'a str,
    },
    /// The server has changed or ignored a part of a task.
    Warning(&'a client::Warning),
    /// The state of the table, once a minute.
    Lag(Lag),
}
