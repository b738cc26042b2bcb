//! A connection to PostgreSQL. Each call has a time limit, and none leaves a prepared statement in the session.

use std::time::Duration;

use tokio::task::AbortHandle;
use tokio::time::timeout;
use tokio_postgres::config::SslMode;
use tokio_postgres::types::{ToSql, Type};
use tokio_postgres::{Client, Row};
use tokio_postgres_rustls::MakeRustlsConnect;

use crate::error::Error;
use crate::url::DatabaseUrl;

/// Time limit that PostgreSQL applies to a statement, and to a transaction that waits for its relay.
pub(crate) const SERVER_TIMEOUT: Duration = Duration::from_secs(30);

/// Time after which a server that does not even report its time limit counts as lost.
const RESPONSE_TIMEOUT: Duration = SERVER_TIMEOUT.saturating_add(Duration::from_secs(5));

/// Dropping it closes the connection, which rolls back its transaction.
pub(crate) struct Connection {
    client: Client,
    socket: AbortHandle,
}

impl Connection {
    pub(crate) async fn open(url: &DatabaseUrl) -> Result<Connection, Error> {
        let mode = url.encryption.ssl_mode();
        match Connection::open_with(url, mode).await {
            // The handshake has failed, or the server accepts this user only without TLS.
            Err(Error::Setup(first)) if mode == SslMode::Prefer => {
                Connection::open_with(url, SslMode::Disable).await.map_err(|second| match second {
                    Error::Setup(second) if second != first => Error::Setup(format!("{first}; without TLS: {second}")),
                    second => second,
                })
            }
            opened => opened,
        }
    }

    async fn open_with(url: &DatabaseUrl, mode: SslMode) -> Result<Connection, Error> {
        let tls = MakeRustlsConnect::new(url.encryption.tls()?.configuration());
        let mut config = url.config.clone();
        // The library limits only the time to reach each host, and not the handshake.
        let reach = config.get_connect_timeout().copied().unwrap_or_default();
        let longest = reach.saturating_mul(config.get_hosts().len() as u32 + 1);
        let (client, socket) = within(longest, config.ssl_mode(mode).connect(tls)).await?;
        Ok(Connection { client, socket: tokio::spawn(socket).abort_handle() })
    }

    /// Runs statements without parameters.
    pub(crate) async fn run(&self, statements: &str) -> Result<(), Error> {
        within(RESPONSE_TIMEOUT, self.client.batch_execute(statements)).await
    }

    /// Runs one statement and returns its rows.
    pub(crate) async fn query(&self, sql: &str, values: &[(&(dyn ToSql + Sync), Type)]) -> Result<Vec<Row>, Error> {
        within(RESPONSE_TIMEOUT, self.client.query_typed(sql, values)).await
    }
}

impl Drop for Connection {
    fn drop(&mut self) {
        self.socket.abort();
    }
}

async fn within<T>(
    longest: Duration,
    call: impl Future<Output = Result<T, tokio_postgres::Error>>,
) -> Result<T, Error> {
    let silent = |_| Error::Outage(format!("PostgreSQL: no response within {} s", longest.as_secs()));
    timeout(longest, call).await.map_err(silent)?.map_err(|error| Error::of_postgres(&error))
}
