//! The limits of batches. Those on memory apply to each tenant alone, so that no tenant can use up the room of another.

use base::Millis;

/// Maximum number of tasks and child batches in a batch, without its callback tasks.
pub const TASKS_MAX: usize = 1_000_000;

/// Maximum number of tasks that a task names as its dependencies.
pub const DEPENDENCIES_MAX: usize = 100;

/// Maximum size of the results that a task receives from those before it, in bytes. Further results are marked as
/// omitted. One result of the default maximum size fits.
pub const RESULTS_BYTES_MAX: usize = 1 << 20;

/// Maximum number of queues that a batch names as lacking room.
pub const HOLDS_SHOWN_MAX: usize = 100;

/// Maximum number of nested adding tasks among whose children a dependency is sought, if several tasks have its name.
pub const SCOPES_MAX: usize = 32;

/// The limits that tests make small. All replicas of a shard must use the same ones.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct BatchLimits {
    /// Maximum number of tasks in a batch, without its callback tasks.
    pub tasks: usize,
    /// Maximum size of the tasks that wait in a batch, in bytes.
    pub bytes: usize,
    /// Maximum number of tasks of a batch that depend on all. Each change of the batch examines them.
    pub after_all: usize,
    /// Maximum number of batches that contain a batch. Each of its tasks names them.
    pub depth: usize,
    /// Maximum number of batches of a tenant in the memory of a shard.
    pub tenant_batches: usize,
    /// Maximum number of tasks in these batches, with their callback tasks.
    pub tenant_tasks: usize,
    /// Maximum size of the tasks that wait in these batches, in bytes.
    pub tenant_bytes: usize,
    /// Time without a running task and without a change after which a batch becomes dormant.
    pub idle_for: Millis,
    /// Maximum size of the waiting tasks of a dormant batch, in bytes. One entry must carry it back into memory, so a
    /// larger batch stays there.
    pub dormant_bytes: usize,
    /// Maximum number of tasks of a dormant batch, for the same reason.
    pub dormant_tasks: usize,
    /// Maximum number of tasks of a batch that a change or an entry starts, cancels or moves out of memory.
    pub step: usize,
    /// Time for which a closed batch is kept, and time without a change after which any other batch can expire.
    pub kept_for: Millis,
}

impl BatchLimits {
    /// The limits of a server.
    pub const DEFAULT: BatchLimits = BatchLimits {
        tasks: TASKS_MAX,
        bytes: 512 << 20,
        after_all: 100,
        depth: 16,
        tenant_batches: 100_000,
        tenant_tasks: 5_000_000,
        tenant_bytes: 1 << 30,
        idle_for: Millis(10_000),
        dormant_bytes: 4 << 20,
        dormant_tasks: 10_000,
        step: 1_000,
        kept_for: Millis(7 * 24 * 3_600_000),
    };
}

impl Default for BatchLimits {
    fn default() -> BatchLimits {
        BatchLimits::DEFAULT
    }
}

/// A limit that a request has reached. Each variant is the field of [`BatchLimits`] with the same name.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum BatchLimit {
    /// [`BatchLimits::tasks`].
    Tasks,
    /// [`BatchLimits::bytes`].
    Bytes,
    /// [`BatchLimits::tenant_batches`].
    TenantBatches,
    /// [`BatchLimits::tenant_tasks`].
    TenantTasks,
    /// [`BatchLimits::tenant_bytes`].
    TenantBytes,
    /// [`BatchLimits::after_all`].
    AfterAll,
    /// [`BatchLimits::depth`].
    Depth,
}

impl BatchLimit {
    /// All values in the order of the variants.
    pub const ALL: [BatchLimit; 7] = [
        BatchLimit::Tasks,
        BatchLimit::Bytes,
        BatchLimit::TenantBatches,
        BatchLimit::TenantTasks,
        BatchLimit::TenantBytes,
        BatchLimit::AfterAll,
        BatchLimit::Depth,
    ];
}
