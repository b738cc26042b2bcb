//! The place of a request among those of all relays of a table.
//!
//! A request that a relay has given up can still reach the server, after the tasks of later rows. To let the server
//! refuse it, the relays of a table form one producer session. Its sequences are readings of PostgreSQL's clock, which
//! only the holder of the table's lock takes. Each request settles all earlier ones.

use sha2::{Digest, Sha256};

/// The session of a table, and the first sequence of one request.
#[derive(Clone, Copy)]
pub(crate) struct Turn {
    session: u128,
    first: i64,
}

impl Turn {
    /// `table` identifies the table among those of all databases. `microseconds` is the time of PostgreSQL. A request
    /// takes more microseconds than it has rows, so the sequences of two requests do not overlap.
    pub(crate) fn new(table: &str, microseconds: i64) -> Turn {
        let digest = u128::from_be_bytes(*Sha256::digest(table).first_chunk().expect("the hash has 32 bytes"));
        // The first 48 bits of other sessions are their start time. A higher id would keep new sessions in the home of
        // a queue that is spread.
        Turn { session: digest >> 48, first: microseconds }
    }

    /// Returns the session key of the row at `index` in the request.
    pub(crate) fn session_key(self, index: i64) -> String {
        format!("codeq-session:{:032x}:{}:{}", self.session, self.first + index, self.first)
    }
}
