//! The limits and the deletion of batches in version 0.3, which keeps every batch in memory.

use base::{Millis, ScheduleTime};

use crate::features::batches::resident::Resident;
use crate::types::rejection::Rejection;

/// Maximum number of batches in a shard. Beyond it, the shard deletes those that have ended first.
const BATCHES_MAX: usize = 20_000;

/// Maximum number of batches of a tenant in a shard that have not ended.
const OF_TENANT_MAX: usize = 5_000;

/// Maximum number of tasks in a batch, with its callback tasks.
const TASKS_MAX: usize = 10_000;

/// Maximum number of tasks in the batches of a shard.
const TASKS_OF_SHARD_MAX: usize = 500_000;

/// Maximum size of the waiting tasks and the results in a shard, and of an outbox that accepts results, in bytes.
pub(in crate::features::batches) const BYTES_MAX: usize = 64 << 20;

/// Time after its last change for which a batch is kept, if none of its tasks runs.
const KEPT: Millis = Millis(7 * 24 * 3_600_000);

/// Maximum number of batches that an entry deletes because of their age, and that a request examines to find space.
const SCANNED_MAX: usize = 100;

/// Deletes batches without a change for a long time.
pub(in crate::features::batches) fn tidy(resident: &mut Resident, now: ScheduleTime) {
    for _ in 0..SCANNED_MAX {
        let Some((_, row)) = resident.without_active_task().next().filter(|(changed, _)| *changed + KEPT <= now) else {
            return;
        };
        resident.remove(row);
    }
}

/// Checks the limits for new tasks of the batch in row `of`, or of a new batch. Deletes ended batches if the shard has
/// no space otherwise.
pub(in crate::features::batches) fn make_space(
    resident: &mut Resident,
    tenant: &str,
    of: Option<u64>,
    tasks: usize,
    bytes: usize,
) -> Result<(), Rejection> {
    if of.is_none() && resident.usage_of(tenant).not_ended >= OF_TENANT_MAX {
        return Err(Rejection::BatchFull);
    }
    let known = of.map_or(0, |row| resident.get(row).parts().len());
    if known + tasks > TASKS_MAX || bytes > BYTES_MAX {
        return Err(Rejection::BatchFull);
    }
    while resident.usage().tasks + tasks > TASKS_OF_SHARD_MAX
        || resident.usage().bytes + bytes > BYTES_MAX
        || (of.is_none() && resident.usage().batches >= BATCHES_MAX)
    {
        let oldest = resident.without_active_task().take(SCANNED_MAX).map(|(_, row)| row);
        let ended = oldest.into_iter().find(|row| Some(*row) != of && resident.get(*row).has_ended());
        resident.remove(ended.ok_or(Rejection::BatchFull)?);
    }
    Ok(())
}

/// Returns whether the shard keeps a result of this size.
pub(in crate::features::batches) fn has_space_for(resident: &Resident, bytes: usize) -> bool {
    resident.usage().bytes + bytes <= BYTES_MAX
}
