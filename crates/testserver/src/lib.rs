//! An in-memory codeq server for tests. It runs the production server code in the test's process, on a free port, and
//! its clock can be advanced.
//!
//! ```
//! use std::time::Duration;
//!
//! use codeq_client::{Claim, NewTask};
//! use codeq_testserver::TestServer;
//!
//! # #[tokio::main(flavor = "current_thread")]
//! # async fn main() -> Result<(), codeq_client::Error> {
//! let server = TestServer::start().await;
//! let client = server.client();
//! client.create(NewTask::new("mail", "hello")?.delay(Duration::from_secs(3600))).await?;
//! assert!(client.claim(&Claim::of(["mail"])).await?.is_empty());
//!
//! server.advance(Duration::from_secs(3600)).await;
//! assert_eq!(client.claim(&Claim::of(["mail"])).await?.len(), 1);
//! server.stop().await;
//! # Ok(())
//! # }
//! ```
//!
//! The server's clock also advances with real time. Programs under test use their own clocks: for example, a worker
//! extends its leases by the clock of the test's runtime. The server leaves no data behind.

use std::time::Duration;

use base::Millis;
use codeq_client::Client;
use config::table::setting;
use server::{Server, test_inputs};

/// A server that runs in this process. Clients need no token.
pub struct TestServer {
    server: Server,
}

impl TestServer {
    /// Starts a server and waits until it accepts tasks. Requires a Tokio runtime.
    ///
    /// # Panics
    /// No port or thread is available.
    pub async fn start() -> TestServer {
        TestServer::with(&[]).await
    }

    /// Starts a server with `settings`, pairs of name and value such as `("queue.lease.default", "5s")`. Other settings
    /// have the server's defaults, except that the data is kept in memory.
    ///
    /// # Panics
    /// A setting is unknown or invalid, or no port or thread is available.
    pub async fn with(settings: &[(&str, &str)]) -> TestServer {
        let flags = settings.iter().copied().map(|(name, value)| {
            let setting = setting(name).unwrap_or_else(|| panic!("unknown setting {name}"));
            (setting.flag(), value.to_owned())
        });
        let configuration = test_inputs(flags.collect()).read().configuration();
        let settings = configuration.unwrap_or_else(|refused| panic!("invalid settings: {refused}")).settings;
        let server = Server::start(settings).unwrap_or_else(|exit| panic!("the server failed to start: {exit}"));
        server.node().ready().await;
        TestServer { server }
    }

    /// Returns the server's URL, `http://127.0.0.1:port`.
    pub fn url(&self) -> String {
        format!("http://{}", self.server.addr())
    }

    /// Returns a client of this server.
    pub fn client(&self) -> Client {
        Client::new(&self.url()).expect("the server's URL is valid")
    }

    /// Advances the server's clock. When this returns, the due delays and leases have ended, and the due schedules
    /// have run.
    ///
    /// # Panics
    /// The server does not answer.
    pub async fn advance(&self, by: Duration) {
        let advanced = self.server.advance(Millis(by.as_millis() as u64)).await;
        advanced.unwrap_or_else(|problem| panic!("the server failed: {}", problem.detail));
    }

    /// Stops the server. Otherwise its threads run until the process ends.
    ///
    /// # Panics
    /// The server failed.
    pub async fn stop(self) {
        self.server.stop().await.unwrap_or_else(|exit| panic!("the server failed: {exit}"));
    }
}
