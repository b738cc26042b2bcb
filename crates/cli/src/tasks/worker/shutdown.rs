//! Signals that stop a worker: after the first one, its programs may finish; the second one kills them.

use std::convert::Infallible;
use std::time::Duration;

use tokio::signal::unix::{Signal, SignalKind, signal};
use tokio::sync::watch;
use tokio::time::{Instant, timeout_at};

use crate::output;

/// Signals within this time count as one: `timeout` and some shells signal the process and then its group.
const DEBOUNCE: Duration = Duration::from_millis(100);

/// The shutdown that signals have requested.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Shutdown {
    NotRequested,
    Graceful,
    Immediate,
}

pub(super) struct Signals {
    interrupt: Signal,
    terminate: Signal,
    /// `None` if `nohup` started the worker, which must then survive the end of its terminal.
    hangup: Option<Signal>,
}

impl Signals {
    /// # Errors
    /// A signal handler cannot be installed.
    pub(super) fn listen() -> std::io::Result<Signals> {
        let hangup = if system::ignores_hangup() { None } else { Some(signal(SignalKind::hangup())?) };
        Ok(Signals { interrupt: signal(SignalKind::interrupt())?, terminate: signal(SignalKind::terminate())?, hangup })
    }

    /// Updates `requested` after each signal, until the process ends.
    pub(super) async fn watch(mut self, requested: watch::Sender<Shutdown>) -> Infallible {
        self.any().await;
        requested.send_replace(Shutdown::Graceful);
        let deadline = Instant::now() + DEBOUNCE;
        while timeout_at(deadline, self.any()).await.is_ok() {}
        output::note("stopping: claiming no more tasks, waiting for running programs; a second signal kills them");
        // A closed terminal sends several SIGHUP.
        tokio::select! {
            _ = self.interrupt.recv() => {}
            _ = self.terminate.recv() => {}
        }
        output::note("stopping immediately: killing running programs and returning their tasks");
        requested.send_replace(Shutdown::Immediate);
        std::future::pending().await
    }

    async fn any(&mut self) {
        let hangup = async {
            match &mut self.hangup {
                Some(hangup) => hangup.recv().await,
                None => std::future::pending().await,
            }
        };
        tokio::select! {
            _ = self.interrupt.recv() => {}
            _ = self.terminate.recv() => {}
            _ = hangup => {}
        }
    }
}

/// Waits until signals have requested at least `what`.
pub(super) async fn requested(mut requests_rx: watch::Receiver<Shutdown>, what: Shutdown) {
    // The sender lives as long as the process.
    let _ = requests_rx.wait_for(|requested| *requested >= what).await;
}
