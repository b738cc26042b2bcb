//! Runs one round after the other, and connects again after a failure.

use std::cell::Cell;
use std::pin::pin;
use std::time::{Duration, Instant};

use client::Client;
use tokio::time::sleep;

use crate::error::Error;
use crate::event::Event;
use crate::outbox::{Lag, Outbox};
use crate::round::{End, Round};
use crate::sweep::Sweep;
use crate::table::Table;
use crate::url::DatabaseUrl;

/// The pause after a round without work. LISTEN would need a session, and NOTIFY serialises the application's commits.
const IDLE_PAUSE: Duration = Duration::from_millis(100);

/// The pause after a round that has caught up. Rows gather meanwhile, and share the next transaction.
const BUSY_PAUSE: Duration = Duration::from_millis(10);

/// The pause after a failure doubles from [`IDLE_PAUSE`] up to this time.
const FAILURE_PAUSE_MAX: Duration = Duration::from_secs(2);

/// The time between two reports of the lag.
const LAG_INTERVAL: Duration = Duration::from_secs(60);

/// A relay from a table to a codeq cluster.
pub struct Relay<'a> {
    /// The database.
    pub url: &'a DatabaseUrl,
    /// The table.
    pub table: &'a Table,
    /// The client for the cluster. Its patience should be zero: a round has the table's lock while the client retries.
    pub client: &'a Client,
    /// Receives the reports.
    pub report: &'a dyn Fn(Event<'_>),
}

/// What a relay keeps between its rounds.
struct State {
    outbox: Option<Outbox>,
    /// Whether a connection has ever passed its check.
    has_connected: bool,
    sweep: Sweep,
    next_lag: Instant,
}

impl Relay<'_> {
    /// Relays rows until `stop` is ready. Then it waits for its current request, and records the outcomes.
    ///
    /// # Errors
    /// The setup is wrong at the start. Later, the relay reports each error and retries.
    pub async fn run(&self, stop: impl Future<Output = ()>) -> Result<(), Error> {
        let (mut stop, is_stopping, now) = (pin!(stop), Cell::new(false), Instant::now());
        let mut state = State { outbox: None, has_connected: false, sweep: Sweep::new(now), next_lag: now };
        let (mut is_working, mut failure_pause) = (false, IDLE_PAUSE);
        loop {
            let has_connection = state.outbox.is_some();
            let end = {
                let mut step = pin!(self.step(&mut state, &is_stopping));
                tokio::select! {
                    end = &mut step => end,
                    () = &mut stop => {
                        is_stopping.set(true);
                        if has_connection { step.await } else { return Ok(()) }
                    }
                }
            };
            let pause = match end {
                Err(error @ Error::Setup(_)) if !state.has_connected => return Err(error),
                Err(error) | Ok(Some(End::Interrupted(error))) => {
                    (self.report)(Event::Failed(&error));
                    is_working = false;
                    failure_pause = FAILURE_PAUSE_MAX.min(failure_pause * 2);
                    failure_pause
                }
                Ok(None) => Duration::ZERO,
                // After a failure, another relay's turn says nothing about this one.
                Ok(Some(End::Locked)) if failure_pause > IDLE_PAUSE => IDLE_PAUSE,
                Ok(Some(end)) => {
                    if !std::mem::replace(&mut is_working, true) {
                        (self.report)(Event::Working);
                    }
                    failure_pause = IDLE_PAUSE;
                    match end {
                        End::Behind => Duration::ZERO,
                        End::CaughtUp => BUSY_PAUSE,
                        _ => IDLE_PAUSE,
                    }
                }
            };
            if is_stopping.get() {
                return Ok(());
            }
            tokio::select! {
                () = sleep(pause) => {}
                () = &mut stop => return Ok(()),
            }
        }
    }

    /// Runs a round, or connects and returns `None`. An error closes the connection.
    async fn step(&self, state: &mut State, is_stopping: &Cell<bool>) -> Result<Option<End>, Error> {
        let Some(outbox) = state.outbox.take() else {
            let outbox = Outbox::open(self.url, self.table).await?;
            outbox.check().await?;
            (state.outbox, state.has_connected) = (Some(outbox), true);
            return Ok(None);
        };
        if Instant::now() >= state.next_lag {
            state.next_lag = Instant::now() + LAG_INTERVAL;
            (self.report)(Event::Lag(outbox.lag().await?));
        }
        let (client, report) = (self.client, self.report);
        let end = Round { outbox: &outbox, client, sweep: &mut state.sweep, is_stopping, report }.run().await?;
        state.outbox = Some(outbox);
        Ok(Some(end))
    }
}

/// Returns the lag of a table, whether or not a relay runs.
///
/// # Errors
/// The table cannot be read.
pub async fn lag(url: &DatabaseUrl, table: &Table) -> Result<Lag, Error> {
    Outbox::open(url, table).await?.lag().await
}
