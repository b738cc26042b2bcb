//! Whether there is room for an operation. Each operation has a [`Demand`], and [`admit`] alone compares it with the
//! [`Pressure`]. Apply knows nothing of either.
//!
//! A task is admitted once, with all that it will need: [`ShardUsage::reserve`] counts as used until the task ends.
//! So claims, retries, results up to the size of their payloads, deletions and the next tasks of a batch demand no
//! further room. Other demands are *new work*, or the *growth* of work that was accepted, which is refused later.

use crate::types::rejection::Rejection;
use crate::types::session::SessionUsage;

/// The size of a result, or of an error, that a task has reserved on the disk, in bytes.
pub const RESERVED_RESULT_BYTES: usize = 256;

/// The size up to which a task reserves a result as large as its payload, in bytes.
pub const RESERVED_RESULT_BYTES_MAX: usize = 16 << 10;

/// Accepted work can exceed a limit by the limit's own size, and a number of tasks at least by this many. A worker that
/// waits for room for a group of successors runs none of them.
pub const GROWTH_TASKS_MIN: u64 = 10_000;

/// The size of the error that a retried task keeps while its shard [conserves](crate::Op::Conserve), in bytes.
pub const RESERVED_ERROR_BYTES: usize = 46;

/// The memory that a task needs beyond that at its creation, in bytes: to become due, to wait again with a reserved
/// error, and to be sorted at a start.
pub(crate) const RESERVED_MEMORY_BYTES: u64 = 150;

/// The disk space by which the record of a task can exceed its live row, in bytes: a reserved result, and its history.
pub(crate) const RESERVED_DISK_BYTES: u64 = 2 * RESERVED_RESULT_BYTES as u64;

/// The size of a task's row and index entries without its texts, in bytes. It also estimates a live task in memory.
pub const TASK_BYTES: u64 = 160;

/// The further copies of a task that its start from a batch can put on the disk at once: in the outbox, in the log and
/// in its queue.
pub(crate) const START_COPIES: u64 = 3;

/// The most that a row leaves unused in the pages of a checkpoint, in bytes. A row of over half a page takes one.
const UNUSED_BYTES_MAX: u64 = 2_100;

/// Returns the most disk space that a number of rows leave unused in their pages, if their texts have `bytes` in total.
pub(crate) fn unused_bytes(rows: u64, bytes: u64) -> u64 {
    (bytes + bytes / 4).min(rows * UNUSED_BYTES_MAX)
}

/// What an operation needs beyond what is reserved.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Demand {
    /// It frees room, stays within the reserve of its task, or is a repeat.
    Nothing,
    /// It stores this number of bytes in the record of a task.
    EndsTask(usize),
    /// It adds this number of bytes to a live task, which needs them to continue.
    GrowsTask(usize),
    /// A running task adds children or a successor, with payloads of this size.
    Continues(usize),
    /// It stores the task of a schedule, or gives a task a larger payload than the one with which it was admitted.
    GrowsPayload,
    /// It stores something without which all accepted tasks can end: a log, a long error, a policy.
    Stores,
    /// It brings ended tasks back into memory, where they reserve their ends again.
    ReturnsTasks,
    /// It moves admitted tasks from their batch into their queues.
    StartsTasks,
    /// It creates tasks in their queues.
    AddsTasks,
    /// It adds tasks to a batch.
    AddsToBatch,
}

impl Demand {
    /// Returns the size of the growth that it adds to the disk, in bytes.
    pub fn growth_bytes(self) -> u64 {
        match self {
            Demand::EndsTask(bytes) | Demand::GrowsTask(bytes) if bytes > RESERVED_RESULT_BYTES => bytes as u64,
            Demand::Continues(bytes) => TASK_BYTES + bytes as u64,
            _ => 0,
        }
    }
}

/// What is scarce for a tenant. The node that receives a request knows the first two fields, and the leader of a shard
/// the others. The default is no pressure.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Pressure {
    /// The memory of the members.
    pub memory: Level,
    /// Their disks.
    pub disk: Level,
    /// The limit of live tasks in the shard.
    pub live_tasks: Level,
    /// The tenant's quota of stored bytes in the shard, if it is reached, with its size.
    pub quota: Option<(Level, u64)>,
}

/// What a resource still has room for.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Level {
    /// Everything.
    #[default]
    Enough,
    /// What leased tasks need to finish.
    RefusesNewWork,
    /// Only what is reserved.
    RefusesGrowth,
}

impl Level {
    /// Returns the level of a limit of tasks.
    pub fn of_tasks(used: u64, most: u64) -> Level {
        Level::at_limit(used, most, most.max(GROWTH_TASKS_MIN))
    }

    /// Returns the level of a limit of bytes.
    pub fn of_bytes(used: u64, most: u64) -> Level {
        Level::at_limit(used, most, most)
    }

    fn at_limit(used: u64, most: u64, growth: u64) -> Level {
        match used.checked_sub(most) {
            None => Level::Enough,
            Some(beyond) if beyond < growth => Level::RefusesNewWork,
            Some(_) => Level::RefusesGrowth,
        }
    }
}

/// Why an operation is not admitted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Shortage {
    /// See [`Pressure::memory`].
    Memory,
    /// See [`Pressure::disk`].
    Disk,
    /// The shard or the tenant has reached a limit.
    Limit(Rejection),
}

/// Decides whether there is room for a demand.
///
/// # Errors
/// There is none.
pub fn admit(demand: Demand, pressure: &Pressure) -> Result<(), Shortage> {
    let is_growth = matches!(demand, Demand::EndsTask(_) | Demand::GrowsTask(_) | Demand::Continues(_));
    let refusing = if is_growth { Level::RefusesGrowth } else { Level::RefusesNewWork };
    let at = |level: Level, shortage: Shortage| (level >= refusing).then_some(shortage);
    let (memory, disk) = (at(pressure.memory, Shortage::Memory), at(pressure.disk, Shortage::Disk));
    let live_tasks = at(pressure.live_tasks, Shortage::Limit(Rejection::TooManyTasks));
    let quota = pressure.quota.and_then(|(level, most)| at(level, Shortage::Limit(Rejection::StorageQuota { most })));
    let shortage = match demand {
        Demand::Nothing | Demand::EndsTask(..=RESERVED_RESULT_BYTES) => None,
        Demand::EndsTask(_) => disk,
        Demand::GrowsTask(..=RESERVED_RESULT_BYTES) => memory,
        Demand::GrowsTask(_) | Demand::Stores | Demand::ReturnsTasks => disk.or(memory),
        Demand::GrowsPayload | Demand::AddsToBatch => disk.or(memory).or(quota),
        Demand::StartsTasks => live_tasks,
        Demand::AddsTasks | Demand::Continues(_) => disk.or(memory).or(live_tasks).or(quota),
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

impl std::ops::AddAssign for Footprint {
    fn add_assign(&mut self, other: Footprint) {
        *self = Footprint { memory: self.memory + other.memory, disk: self.disk + other.disk };
    }
}

impl std::iter::Sum for Footprint {
    fn sum<I: Iterator<Item = Footprint>>(parts: I) -> Footprint {
        let mut sum = Footprint::default();
        parts.for_each(|part| sum += part);
        sum
    }
}

/// What a shard holds.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ShardUsage {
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
    /// The number of slices of ended tasks.
    pub slices: usize,
    /// The number of tasks in memory that have an error, and so have taken their reserved memory.
    pub retried_tasks: u64,
    /// The number of tasks that wait in batches.
    pub waiting_tasks: u64,
    /// The size of the tasks that have not reached their queues, also of dormant batches, in bytes.
    pub unstarted_bytes: u64,
    /// The part of these that is in memory. Their start copies it.
    pub waiting_bytes: u64,
    /// What the live tasks have reserved for results beyond [`RESERVED_RESULT_BYTES`], in bytes.
    pub result_bytes: u64,
    /// What their records can leave unused in the pages of the checkpoint, in bytes.
    pub unused_bytes: u64,
    /// By how much their results will exceed both if they are like the recent ones of their queues, in bytes.
    pub expected_bytes: u64,
    /// The size of the new rows that the checkpoint lacks, in bytes.
    pub unsaved_bytes: u64,
    /// A limit of the shard, or of the batches of a tenant, that refuses new work.
    pub reached_limit: Option<Rejection>,
    /// See [`crate::Op::Conserve`].
    pub is_conserving: bool,
    /// The producer sessions.
    pub sessions: SessionUsage,
}

impl ShardUsage {
    /// Returns what the accepted tasks can still need until they have ended.
    pub fn reserve(&self) -> Footprint {
        let (tasks, to_start) = (self.live_tasks + self.waiting_tasks, self.waiting_tasks * 2 * TASK_BYTES);
        let to_retry = (tasks - self.paged_tasks - self.retried_tasks) * RESERVED_MEMORY_BYTES;
        let to_end = tasks * RESERVED_DISK_BYTES + self.result_bytes + self.unused_bytes;
        Footprint {
            memory: to_retry + self.due_bytes + to_start + self.waiting_bytes,
            disk: to_end + to_start + self.unstarted_bytes * START_COPIES + self.unsaved_bytes,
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
    /// Returns [`Pressure::quota`].
    pub fn reached_quota(&self) -> Option<(Level, u64)> {
        let quota = self.max.map(|most| (Level::of_bytes(self.live + self.ended, most), most));
        quota.filter(|(level, _)| *level != Level::Enough)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Goal: each demand under each pressure. A dot admits; a letter is the initial of the shortage.
    #[test]
    fn the_table_of_admission() {
        let none = Pressure::default();
        let at = |level| {
            [
                Pressure { memory: level, ..none },
                Pressure { disk: level, ..none },
                Pressure { live_tasks: level, ..none },
                Pressure { quota: Some((level, 5)), ..none },
            ]
        };
        let pressures = [&[none][..], &at(Level::RefusesNewWork), &at(Level::RefusesGrowth)].concat();
        for (demand, expected) in [
            (Demand::Nothing, "........."),
            (Demand::EndsTask(256), "........."),
            (Demand::EndsTask(257), "......D.."),
            (Demand::GrowsTask(256), ".....M..."),
            (Demand::GrowsTask(257), ".....MD.."),
            (Demand::Continues(1), ".....MDTQ"),
            (Demand::GrowsPayload, ".MD.QMD.Q"),
            (Demand::Stores, ".MD..MD.."),
            (Demand::ReturnsTasks, ".MD..MD.."),
            (Demand::StartsTasks, "...T...T."),
            (Demand::AddsTasks, ".MDTQMDTQ"),
            (Demand::AddsToBatch, ".MD.QMD.Q"),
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
