//! Errors, grouped by their consequence.

use std::error::Error as _;
use std::{fmt, io};

use tokio_postgres::error::SqlState;

/// The reason why a relay cannot work. The text never contains a password.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Error {
    /// The URL, a certificate, the permissions or the table need a correction.
    Setup(String),
    /// PostgreSQL or codeq is unavailable, or does not accept the relay at present.
    Outage(String),
}

impl Error {
    pub(crate) fn of_postgres(error: &tokio_postgres::Error) -> Error {
        if let Some(refusal) = error.as_db_error() {
            let is_missing = [SqlState::UNDEFINED_TABLE, SqlState::UNDEFINED_COLUMN].contains(refusal.code());
            let hint = if is_missing { "; `codeq relay --print-schema` prints the table" } else { "" };
            let text = format!("PostgreSQL: {}{hint}", refusal.message());
            // The classes of authorization, of unknown databases and schemas, and of tables and permissions.
            let is_setup = ["28", "3D", "3F", "42"].iter().any(|class| refusal.code().code().starts_with(class));
            return if is_setup { Error::Setup(text) } else { Error::Outage(text) };
        }
        let Some(cause) = error.source() else { return Error::Outage(format!("PostgreSQL: {error}")) };
        let text = format!("PostgreSQL: {error}: {cause}");
        // rustls reports a certificate that it refuses as invalid data.
        let is_network = cause.downcast_ref::<io::Error>().is_some_and(|io| io.kind() != io::ErrorKind::InvalidData);
        if is_network { Error::Outage(text) } else { Error::Setup(text) }
    }
}

impl fmt::Display for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (Error::Setup(text) | Error::Outage(text)) = self;
        f.write_str(text)
    }
}

impl std::error::Error for Error {}
