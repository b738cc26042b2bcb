//! Decides when the checkpoints return unused disk space: in short steps between the jobs of their thread.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use base::{Millis, ShardId};
use storage::StorageError;
use storage::checkpoint::{Checkpoint, Reclaimed};

use crate::checkpoints::damage::Damage;
use crate::clock::Clock;
use crate::config::NodeConfig;
use crate::health::alarms::AlarmKind;
use crate::health::state::HealthState;

/// Minimum time for which space must be unused before it is returned. It is at least two checkpoint intervals.
const UNUSED_MIN: Millis = Millis(10_000);

/// Interval between two searches for unused space.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// Pause after a step that has left work. It leaves the disk to the syncs of the log.
const STEP_PAUSE: Duration = Duration::from_millis(20);

/// Returns unused space of the shards of one thread.
#[derive(Clone)]
pub(crate) struct Reclaimer {
    clock: Clock,
    period: Millis,
    /// While the disk has little free space, space returns at once.
    health: Arc<HealthState>,
    /// The shard with which the search continues, and when.
    next: ShardId,
    due: Instant,
    /// Whether the log has reported that the file system takes no pages back.
    has_warned: bool,
}

impl Reclaimer {
    pub(crate) fn new(config: &NodeConfig, health: Arc<HealthState>) -> Reclaimer {
        Reclaimer {
            clock: config.clock.clone(),
            period: UNUSED_MIN.max(Millis(config.checkpoint_interval.0.saturating_mul(2))),
            health,
            next: ShardId(0),
            due: Instant::now() + POLL_INTERVAL,
            has_warned: false,
        }
    }

    /// Returns the time until [`Reclaimer::on_idle`] is due.
    pub(super) fn pause(&self) -> Duration {
        self.due.saturating_duration_since(Instant::now())
    }

    /// Takes a step for each shard, until one has more work or [`STEP_PAUSE`] has passed.
    pub(super) fn on_idle(
        &mut self,
        checkpoints: &mut BTreeMap<ShardId, Box<dyn Checkpoint>>,
        damage: &Damage,
    ) -> Result<(), StorageError> {
        let start = Instant::now();
        for (shard, checkpoint) in checkpoints.range_mut(self.next..) {
            if start.elapsed() >= STEP_PAUSE || self.step(*shard, &mut **checkpoint, damage)? {
                (self.next, self.due) = (*shard, Instant::now() + STEP_PAUSE);
                return Ok(());
            }
        }
        (self.next, self.due) = (ShardId(0), Instant::now() + POLL_INTERVAL);
        Ok(())
    }

    /// Takes one step for a shard. Returns whether it has left work.
    pub(super) fn step(
        &mut self,
        shard: ShardId,
        checkpoint: &mut dyn Checkpoint,
        damage: &Damage,
    ) -> Result<bool, StorageError> {
        // The list of free pages of a damaged file may name pages that are in use.
        if damage.has(shard) {
            return Ok(false);
        }
        let period = if self.health.alarms.is_raised(AlarmKind::SpaceLow) { Millis(0) } else { self.period };
        let reclaimed = checkpoint.reclaim(self.clock.now().mono, period);
        self.health.kept_bytes.lock().insert(shard, checkpoint.kept_bytes());
        match reclaimed {
            Ok(Reclaimed::Part) => return Ok(true),
            Ok(Reclaimed::All) | Err(StorageError::Busy { .. }) => {}
            Ok(Reclaimed::Refused(error)) => {
                if !std::mem::replace(&mut self.has_warned, true) {
                    tracing::warn!(event = "storage.space_kept", "{error}; the file keeps them for new rows");
                }
            }
            Ok(Reclaimed::Held { file, log_bytes }) => tracing::warn!(
                event = "storage.reader_open",
                "{file}-wal has grown to {} MiB because another program keeps a read transaction open on {file}; end \
                 that transaction",
                log_bytes >> 20
            ),
            // The next step tries again.
            Err(error) if error.is_full() => {}
            Err(error) if damage.note(&error) => {}
            Err(error) => return Err(error),
        }
        Ok(false)
    }
}
