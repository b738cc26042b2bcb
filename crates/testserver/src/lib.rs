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
use config::Inputs;
use config::table::setting;
use server::{Clock, Server};

/// A server that runs in this process. Clients need no token.
pub struct TestServer {
    server: Server,
    clock: Clock,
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
        // A memory budget would count the memory of the test too.
        let own = [
            ("storage.provider", "memory"),
            ("http.addr", "127.0.0.1:0"),
            ("http.threads", "1"),
            ("memory.budget", "0"),
        ];
        let is_given = |name: &str| settings.iter().any(|(given, _)| *given == name);
        let own = own.into_iter().filter(|(name, _)| !is_given(name));
        let flags = own.chain(settings.iter().copied()).map(|(name, value)| {
            let setting = setting(name).unwrap_or_else(|| panic!("unknown setting {name}"));
            (setting.flag(), value.to_owned())
        });
        let inputs = Inputs { flags: flags.collect(), environment: Vec::new() };
        let configuration = inputs.read().configuration();
        let settings = configuration.unwrap_or_else(|refused| panic!("invalid settings: {refused}")).settings;
        let clock = settings.node.clock.clone();
        let server = Server::start(settings).unwrap_or_else(|exit| panic!("the server failed to start: {exit}"));
        server.node().ready().await;
        TestServer { server, clock }
    }

    /// Returns the server's URL, `http://127.0.0.1:port`.
    pub fn url(&self) -> String {
        format!("http://{}", self.server.addr())
    }

    /// Returns a client of this server.
    pub fn client(&self) -> Client {
        Client::new(&self.url()).expect("the server's URL is valid")
    }

    /// Advances the server's clock. When this returns, the server has applied all delays and leases that ended.
    ///
    /// # Panics
    /// The server does not answer.
    pub async fn advance(&self, by: Duration) {
        self.clock.advance(Millis(by.as_millis() as u64));
        let client = self.client();
        // The first answer may come from a turn of the server's loop that began before the clock changed. The next turn
        // writes the due operations to the log, and the one after it applies them.
        for _ in 0..4 {
            client.queue("none").await.expect("the server answers");
        }
    }

    /// Stops the server. Otherwise its threads run until the process ends.
    ///
    /// # Panics
    /// The server failed.
    pub async fn stop(self) {
        self.server.stop().await.unwrap_or_else(|exit| panic!("the server failed: {exit}"));
    }
}
