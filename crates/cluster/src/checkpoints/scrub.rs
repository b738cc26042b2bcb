//! The scrub: a thread that verifies all rows of the checkpoints in the background, so that it finds damage before a
//! client does.
//!
//! The log needs no scrub. A running node sends entries from memory, and reads its log only at the start, where it
//! verifies every record.

use std::collections::BTreeSet;
use std::ops::ControlFlow;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::sync::mpsc::{Receiver, RecvTimeoutError, SyncSender, TryRecvError, sync_channel};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use base::machine::StateMachine;
use base::{Millis, ShardId};
use parking_lot::Mutex;
use storage::checkpoint::{ScrubCursor, Scrubbed, Snapshots};

use crate::events::{Draft, Level};
use crate::state::State;

/// Most bytes of rows that the scrub verifies in a second.
const BYTES_PER_SECOND_MAX: f64 = (8 << 20) as f64;

/// The scrub works for at most 1/`TIME_SHARE` of the time.
const TIME_SHARE: u32 = 20;

/// Interval at which a damaged checkpoint is verified again. Its damaged rows may have been deleted or rewritten.
const RECHECK: Duration = Duration::from_secs(60);

/// The shards to verify at once and at full speed, because they serve nothing during their disputes.
type Urgent = Arc<Mutex<BTreeSet<ShardId>>>;

/// The thread. Dropping this value ends it.
pub(crate) struct Scrub {
    urgent: Urgent,
    /// The sender wakes the thread.
    thread: Option<(SyncSender<()>, JoinHandle<()>)>,
}

impl Scrub {
    /// Starts the thread. Unless `interval` is 0, the first pass begins at once, and one more after each `interval`.
    pub(crate) fn start<S: StateMachine>(state: Arc<State<S>>, interval: Millis) -> std::io::Result<Scrub> {
        let (wake, woken) = sync_channel(1);
        let urgent = Urgent::default();
        let scrubber = Scrubber { state, urgent: urgent.clone(), woken };
        let run = move || match interval {
            Millis(0) => scrubber.pause(Duration::MAX),
            _ => scrubber.run_interval(interval.to_std()),
        };
        let thread =
            std::thread::Builder::new().name("codeq-scrub".into()).spawn(move || while run().is_continue() {})?;
        Ok(Scrub { urgent, thread: Some((wake, thread)) })
    }

    /// Has a shard verified at once, or ends that.
    pub(crate) fn set_urgent(&self, shard: ShardId, is_urgent: bool) {
        if !is_urgent {
            self.urgent.lock().remove(&shard);
        } else if let Some((wake, _)) = &self.thread {
            self.urgent.lock().insert(shard);
            // If the channel is full, the thread wakes anyway.
            let _ = wake.try_send(());
        }
    }

    /// Returns whether the urgent verification of a shard has not ended yet.
    pub(crate) fn is_urgent(&self, shard: ShardId) -> bool {
        self.urgent.lock().contains(&shard)
    }
}

impl Drop for Scrub {
    fn drop(&mut self) {
        if let Some((wake, thread)) = self.thread.take() {
            drop(wake);
            // A panic has been logged where it happened.
            let _ = thread.join();
        }
    }
}

/// The state of the thread. Its methods return `Break` when the node stops.
struct Scrubber<S: StateMachine> {
    state: Arc<State<S>>,
    urgent: Urgent,
    woken: Receiver<()>,
}

impl<S: StateMachine> Scrubber<S> {
    /// Makes one pass over all checkpoints. For the rest of the interval, verifies only the damaged ones.
    fn run_interval(&self, interval: Duration) -> ControlFlow<()> {
        let begun = Instant::now();
        let checkpoints = self.state.checkpoints.snapshots();
        for (shard, checkpoint) in checkpoints.iter() {
            self.verify(*shard, &**checkpoint)?;
        }
        self.state.counters.scrub_passes.fetch_add(1, Ordering::Relaxed);
        let passed = Draft::new(Level::Debug, "storage.scrubbed", "the scrub has read all checkpoints");
        self.state.events.emit(passed.with("durationMs", begun.elapsed().as_millis() as u64).unkept());
        while interval.saturating_sub(begun.elapsed()) > RECHECK {
            self.pause(RECHECK)?;
            for (shard, checkpoint) in
                checkpoints.iter().filter(|(shard, _)| self.state.checkpoints.damage.has(**shard))
            {
                self.verify(*shard, &**checkpoint)?;
            }
        }
        self.pause(interval.saturating_sub(begun.elapsed()))
    }

    /// Verifies one checkpoint up to its first damage, and notes the result.
    fn verify(&self, shard: ShardId, checkpoint: &dyn Snapshots) -> ControlFlow<()> {
        let begun = Instant::now();
        let mut next = Some(ScrubCursor::default());
        while let Some(cursor) = next {
            let step_begun = Instant::now();
            let step = self.step(shard, checkpoint, cursor);
            self.pause(pause_after(step.as_ref().map_or(0, |step| step.bytes), step_begun.elapsed()))?;
            let Some(step) = step else { return ControlFlow::Continue(()) };
            next = step.next;
        }
        self.state.checkpoints.damage.clear(shard, begun);
        ControlFlow::Continue(())
    }

    /// Verifies the next rows. Notes a failure, and then returns `None`.
    fn step(&self, shard: ShardId, checkpoint: &dyn Snapshots, cursor: ScrubCursor) -> Option<Scrubbed> {
        let step = checkpoint.scrub(cursor);
        match &step {
            Ok(step) => drop(self.state.counters.scrubbed_bytes.fetch_add(step.bytes, Ordering::Relaxed)),
            Err(error) if self.state.checkpoints.damage.note(error) => {}
            // No client waits for these reads, so their failure does not stop the node.
            Err(error) => {
                let failed = Draft::new(Level::Warn, "storage.scrub_failed", format!("the scrub failed: {error}"));
                self.state.events.emit(failed.repeats(shard.to_string()));
            }
        }
        step.ok()
    }

    /// Waits for `time`, and verifies the shards that become urgent meanwhile.
    fn pause(&self, time: Duration) -> ControlFlow<()> {
        let begun = Instant::now();
        loop {
            match self.woken.recv_timeout(time.saturating_sub(begun.elapsed())) {
                Ok(()) => self.verify_urgent()?,
                Err(RecvTimeoutError::Timeout) => return ControlFlow::Continue(()),
                Err(RecvTimeoutError::Disconnected) => return ControlFlow::Break(()),
            }
        }
    }

    /// Verifies each urgent shard without pauses, for as long as it is urgent.
    fn verify_urgent(&self) -> ControlFlow<()> {
        let first = || self.urgent.lock().first().copied();
        while let Some(shard) = first() {
            let checkpoint = self.state.checkpoints.snapshots_of(shard).expect("every shard has a checkpoint");
            let mut next = Some(ScrubCursor::default());
            while let Some(cursor) = next.filter(|_| self.urgent.lock().contains(&shard)) {
                if self.woken.try_recv() == Err(TryRecvError::Disconnected) {
                    return ControlFlow::Break(());
                }
                next = self.step(shard, &*checkpoint, cursor).and_then(|step| step.next);
            }
            self.urgent.lock().remove(&shard);
        }
        ControlFlow::Continue(())
    }
}

/// Longest pause between two steps. A step that has waited for the copy of a backup did not use that time.
const PAUSE_MAX: Duration = Duration::from_secs(30);

/// The pause that keeps the scrub within its limits, after a step that verified `bytes` in the time `took`.
fn pause_after(bytes: u64, took: Duration) -> Duration {
    Duration::from_secs_f64(bytes as f64 / BYTES_PER_SECOND_MAX).max(took * (TIME_SHARE - 1)).min(PAUSE_MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Goal: a fast disk is read at the limited rate, and a slow one for the limited share of the time.
    #[test]
    fn the_stricter_limit_decides_the_pause() {
        let pause = |took_ms| pause_after(1 << 20, Duration::from_millis(took_ms)).as_millis();
        assert_eq!([1, 100, 60_000].map(pause), [125, 1_900, 30_000]);
    }
}
