//! Collects the tasks of a queue, from one claim or several, for the calls of a handler of many tasks.

use std::sync::Mutex;
use std::time::Duration;

use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel};
use tokio::time::timeout;

use crate::lock::lock;
use crate::worker::leases::Hold;

/// Fills one call after the other.
pub(super) struct Gatherer {
    /// Maximum number of tasks in a call, at least 1.
    size: usize,
    /// Time for which a call waits for further tasks after its first one.
    wait: Duration,
    open: Mutex<Option<OpenCall>>,
}

/// The call that accepts further tasks. Dropping it starts the call.
struct OpenCall {
    tasks: UnboundedSender<Hold>,
    room: usize,
}

/// The tasks of one call, while they arrive.
pub(super) struct Gathering(UnboundedReceiver<Hold>);

impl Gatherer {
    pub(super) fn new(size: usize, wait: Duration) -> Gatherer {
        Gatherer { size, wait, open: Mutex::default() }
    }

    /// Distributes `count` tasks, of which `take` returns the given number. Returns the calls that they begin. The
    /// caller passes each to [`Gatherer::gather`].
    pub(super) fn add(&self, mut count: usize, mut take: impl FnMut(usize) -> Hold) -> Vec<Gathering> {
        let (mut open, mut begun) = (lock(&self.open), Vec::new());
        while count > 0 {
            let OpenCall { tasks, room } = open.take().filter(|call| !call.tasks.is_closed()).unwrap_or_else(|| {
                let (tasks, gathering) = unbounded_channel();
                begun.push(Gathering(gathering));
                OpenCall { tasks, room: self.size }
            });
            let taken = room.min(count);
            count -= taken;
            // A call closes its channel under the lock, so this fails only while the runtime shuts down.
            let _ = tasks.send(take(taken));
            *open = (taken < room).then(|| OpenCall { tasks, room: room - taken });
        }
        begun
    }

    /// Returns the tasks of a call when it is full, its time is over or `enough` resolves.
    pub(super) async fn gather(&self, Gathering(mut arriving): Gathering, enough: impl Future) -> Vec<Hold> {
        let mut holds = Vec::new();
        let until_full = async { while arriving.recv_many(&mut holds, self.size).await > 0 {} };
        tokio::select! {
            biased;
            _ = timeout(self.wait, until_full) => {}
            _ = enough => {}
        }
        let _open = lock(&self.open);
        arriving.close();
        holds.extend(std::iter::from_fn(|| arriving.try_recv().ok()));
        holds
    }
}
