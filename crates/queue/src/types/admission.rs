//! Whether there is room for an operation. Each operation has a [`Demand`], and [`admit`] alone compares it with the
//! [`Pressure`]. Apply knows nothing of either.
//!
//! A task is admitted once, with all that it will need: [`ShardUsage::reserve`] counts as used until the task ends.
//! So claims, retries, small results, deletions and the next tasks of a batch demand no further room.

use crate::types::rejection::Rejection;
use crate::types::session::SessionUsage;

/// The size of a result, or of an error, that a task has reserved on the disk, in bytes.
pub const RESERVED_RESULT_BYTES: usize = 256;

/// The size of the error that a retried task keeps while its shard [conserves](crate::Op::Conserve), in bytes.
pub const RESERVED_ERROR_BYTES: usize = 46;

/// The memory that a task needs beyond that at its creation, in bytes: to become due, to wait again with a reserved
/// error, and to be sorted at a start.
const RESERVED_MEMORY_BYTES: u64 = 150;

/// The disk space by which the record of a task can exceed its live row, in bytes: a reserved result, and its history.
const RESERVED_DISK_BYTES: u64 = 2 * RESERVED_RESULT_BYTES as u64;

/// The size of a task's row and index entries without its texts, in bytes. It also estimates a live task in memory.
pub const TASK_BYTES: u64 = 160;

/// The further copies of a task that its start from a batch can put on the disk at once: in the outbox, in the log and
/// in its queue.
const START_COPIES: u64 = 3;

/// Size up to which a task may grow although memory is short, so that tasks with steps can end, in bytes.
const SMALL_GROWTH_BYTES: usize = 1 << 10;

/// What an operation needs beyond what is reserved.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Demand {
    /// It frees room, stays within the reserve of its task, or is a repeat.
    Nothing,
    /// It stores this number of bytes in the record of a task.
    EndsTask(usize),
    /// It adds this number of bytes to a live task, which needs them to continue.
    GrowsTask(usize),
    /// It stores the task of a schedule, or gives a task a larger payload than the one with which it was admitted.
    GrowsPayload,
    /// It stores something without which all accepted tasks can end: a log, a long error.
    Stores,
    /// It brings ended tasks back into memory.
    ReturnsTasks,
    /// It moves admitted tasks from their batch into their queues.
    StartsTasks,
    /// It creates tasks in their queues.
    AddsTasks,
    /// It adds tasks to a batch.
    AddsToBatch,
}

impl Demand {
    /// Returns what it takes from [`Pressure::disk_spare`] if it is admitted, in bytes.
    pub fn unreserved_bytes(self) -> u64 {
        match self {
            Demand::EndsTask(bytes) | Demand::GrowsTask(bytes) if bytes > RESERVED_RESULT_BYTES => bytes as u64,
            _ => 0,
        }
    }
}

/// What is scarce for a tenant. The node that receives a request knows the first two fields, and the leader of a shard
/// the others. The default is no pressure.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Pressure {
    /// The memory of the members.
    pub memory: Memory,
    /// Set if the disks are almost full: what running tasks may store beyond their reserves now, in bytes.
    pub disk_spare: Option<u64>,
    /// The shard has its maximum of live tasks.
    pub has_most_tasks: bool,
    /// The waiting tasks of the shard's batches fill their share of the memory.
    pub has_most_waiting: bool,
    /// The tenant has reached this quota of stored bytes in the shard.
    pub reached_quota: Option<u64>,
}

/// How much memory is left.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Memory {
    /// New tasks fit.
    #[default]
    Enough,
    /// The rest is needed for accepted tasks and for requests in progress.
    Short,
    /// Tasks have grown beyond their reserve, and the process is near its limit.
    Exhausted,
}

/// Why an operation is not admitted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Shortage {
    /// See [`Pressure::memory`].
    Memory,
    /// See [`Pressure::disk_spare`].
    Disk,
    /// The shard or the tenant has reached a limit.
    Limit(Rejection),
}

/// Decides whether there is room for a demand.
///
/// # Errors
/// There is none.
pub fn admit(demand: Demand, pressure: &Pressure) -> Result<(), Shortage> {
    let memory = (pressure.memory != Memory::Enough).then_some(Shortage::Memory);
    let disk = pressure.disk_spare.map(|_| Shortage::Disk);
    let spare = disk.filter(|_| Some(demand.unreserved_bytes()) > pressure.disk_spare);
    let limit = |is_reached: bool| is_reached.then_some(Shortage::Limit(Rejection::TooManyTasks));
    let quota = pressure.reached_quota.map(|most| Shortage::Limit(Rejection::StorageQuota { most }));
    let shortage = match demand {
        Demand::Nothing => None,
        Demand::EndsTask(_) => spare,
        Demand::GrowsTask(..=SMALL_GROWTH_BYTES) if pressure.memory == Memory::Exhausted => memory,
        Demand::GrowsTask(bytes) => memory.filter(|_| bytes > SMALL_GROWTH_BYTES).or(spare),
        Demand::GrowsPayload => disk.or(memory).or(quota),
        Demand::Stores => disk.or(memory),
        Demand::ReturnsTasks => memory,
        Demand::StartsTasks => limit(pressure.has_most_tasks),
        Demand::AddsTasks => disk.or(memory).or(limit(pressure.has_most_tasks)).or(quota),
        Demand::AddsToBatch => disk.or(memory).or(limit(pressure.has_most_waiting)).or(quota),
    };
    shortage.map_or(Ok(()), Err)
}

/// An amount of memory and of disk space, in bytes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Footprint {
    /// The memory.
    pub memory: u64,
    /// The disk space.
    pub disk: u64,
}

impl std::iter::Sum for Footprint {
    fn sum<I: Iterator<Item = Footprint>>(parts: I) -> Footprint {
        parts.fold(Footprint::default(), |sum, part| Footprint {
            memory: sum.memory + part.memory,
            disk: sum.disk + part.disk,
        })
    }
}

/// A kind of data that takes room.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Occupant {
    /// Delayed, ready and leased tasks.
    LiveTasks,
    /// Completed, failed and cancelled tasks.
    EndedTasks,
    /// Dead letters.
    DeadLetters,
    /// The batches in memory, and the waiting tasks and the copied results of all.
    Batches,
    /// Bound idempotency keys.
    Keys,
    /// Schedules.
    Schedules,
    /// Producer sessions.
    Sessions,
    /// Values with an expiry.
    Values,
}

/// What a shard holds.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ShardUsage {
    /// An estimate for each kind of data.
    pub occupants: Vec<(Occupant, Footprint)>,
    /// The number of live tasks.
    pub live_tasks: u64,
    /// The number of those that this replica has only in its checkpoint.
    pub paged_tasks: u64,
    /// The memory that those with keys will take when they become due, in bytes.
    pub due_bytes: u64,
    /// An estimate of the live tasks that stay in its memory. The others are on the disk, or on their way there.
    pub staying_tasks: u64,
    /// Whether it is time for [`crate::Op::AllowPaging`].
    pub wants_paging: bool,
    /// Whether the shard still needs [`crate::Op::AdoptRules`].
    pub has_old_rules: bool,
    /// See [`crate::QueueMachine::is_from_0_4`].
    pub is_from_0_4: bool,
    /// The number of slices of ended tasks.
    pub slices: usize,
    /// The number of tasks in memory that have an error, and so have taken their reserved memory.
    pub retried_tasks: u64,
    /// The number of tasks that wait in batches.
    pub waiting_tasks: u64,
    /// The size of the tasks that have not reached their queues, also of dormant batches, in bytes.
    pub unstarted_bytes: u64,
    /// See [`crate::Op::Conserve`].
    pub is_conserving: bool,
    /// The producer sessions.
    pub sessions: SessionUsage,
}

impl ShardUsage {
    /// Returns what the accepted tasks can still need until they have ended.
    pub fn reserve(&self) -> Footprint {
        let (tasks, to_start) = (self.live_tasks + self.waiting_tasks, self.waiting_tasks * 2 * TASK_BYTES);
        Footprint {
            memory: (tasks - self.paged_tasks - self.retried_tasks) * RESERVED_MEMORY_BYTES + self.due_bytes + to_start,
            disk: tasks * RESERVED_DISK_BYTES + to_start + self.unstarted_bytes * START_COPIES,
        }
    }
}

/// What a tenant stores in a shard, with its quota, in bytes. Each task counts [`TASK_BYTES`] beyond its texts.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Storage {
    /// Live tasks, batches and schedules.
    pub live: u64,
    /// Ended tasks with their results and artifacts, including dead letters, the copies in batches, and values.
    pub ended: u64,
    /// The quota that was set for the tenant.
    pub own_max: Option<u64>,
    /// The quota in force: its own, or the default for all tenants.
    pub max: Option<u64>,
}

impl Storage {
    /// Returns the quota if the tenant has reached it.
    pub fn reached_quota(&self) -> Option<u64> {
        self.max.filter(|most| self.live + self.ended >= *most)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Goal: each demand under each pressure. A dot admits; a letter is the initial of the shortage.
    #[test]
    fn the_table_of_admission() {
        let none = Pressure::default();
        let pressures = [
            none,
            Pressure { memory: Memory::Short, ..none },
            Pressure { memory: Memory::Exhausted, ..none },
            Pressure { disk_spare: Some(2_048), ..none },
            Pressure { disk_spare: Some(0), ..none },
            Pressure { has_most_tasks: true, ..none },
            Pressure { has_most_waiting: true, ..none },
            Pressure { reached_quota: Some(5), ..none },
        ];
        for (demand, expected) in [
            (Demand::Nothing, "........"),
            (Demand::EndsTask(256), "........"),
            (Demand::EndsTask(257), "....D..."),
            (Demand::EndsTask(2_048), "....D..."),
            (Demand::EndsTask(2_049), "...DD..."),
            (Demand::GrowsTask(256), "..M....."),
            (Demand::GrowsTask(1_024), "..M.D..."),
            (Demand::GrowsTask(1_025), ".MM.D..."),
            (Demand::GrowsPayload, ".MMDD..Q"),
            (Demand::Stores, ".MMDD..."),
            (Demand::ReturnsTasks, ".MM....."),
            (Demand::StartsTasks, ".....T.."),
            (Demand::AddsTasks, ".MMDDT.Q"),
            (Demand::AddsToBatch, ".MMDD.TQ"),
        ] {
            let letter = |pressure| match admit(demand, pressure) {
                Ok(()) => '.',
                Err(Shortage::Memory) => 'M',
                Err(Shortage::Disk) => 'D',
                Err(Shortage::Limit(Rejection::StorageQuota { most: 5 })) => 'Q',
                Err(Shortage::Limit(_)) => 'T',
            };
            assert_eq!(pressures.iter().map(letter).collect::<String>(), expected, "{demand:?}");
        }
    }
}
