//! Turns the committed rows of a PostgreSQL table into tasks. `codeq relay` is its command line, and
//! `docs/use/relay.md` its guide.
//!
//! The relay works in *rounds*. A round is one transaction: it takes the table's advisory lock, reads the oldest rows,
//! creates their tasks, and deletes the rows that the server has acknowledged. No state of a session outlives a round,
//! so a pooler may give each round another connection.
//!
//! A row is in one of three states:
//!
//! | state | columns | who reads it |
//! |---|---|---|
//! | new | | every round, from the lowest `id`. There is no cursor, because ids commit out of order |
//! | held | `held` | the sweep, a page in each round, so that no number of held rows delays the new ones |
//! | refused | `error` | no round, until an operator clears the error |
//!
//! Invariants:
//!
//! - A row is deleted only after the server has acknowledged its task. Each attempt sends the same idempotency key.
//! - Rows whose order matters share a *lane*. A row is sent only after all earlier rows of its lanes are acknowledged
//!   or deleted. Held and refused rows store their lanes, so that a round finds them through an index.
//! - A request that arrives late replaces no task of a later one: see `turn`.
//! - PostgreSQL has all state that the order depends on. A relay that dies loses only the position of its sweep.
//! - The memory of a relay is that of two pages of rows.

mod run;

mod round;

mod plan;
mod row;
mod sweep;
mod turn;

mod creation;
mod outbox;
mod table;

mod connection;
mod encryption;
mod url;

mod error;
mod event;

pub use error::Error;
pub use event::Event;
pub use outbox::Lag;
pub use run::{Relay, lag};
pub use table::Table;
pub use url::DatabaseUrl;
