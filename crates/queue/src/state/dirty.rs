//! The marks of live tasks, queues and tenants that changed since the last checkpoint.

/// The checkpoint to which a changed task belongs.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum DirtyMark {
    /// Unchanged since it was saved.
    #[default]
    Clean,
    /// Changed. `DirtySet::mark` determines whether before or after the freeze.
    Even,
    /// As `Even`, for every second checkpoint.
    Odd,
}

/// The state of a task in the checkpoint.
#[derive(Clone, Copy, Default)]
pub(crate) struct SaveState {
    /// Whether the task changed before or after the last freeze and is not collected yet.
    pub(crate) mark: DirtyMark,
    /// Whether the checkpoint contains a row of the task, or will contain one after the save in progress.
    pub(crate) row: bool,
    /// Whether the same holds for the row of its payload, which is written once.
    pub(crate) payload: bool,
    /// The number of the save that has last written its row.
    pub(crate) save: u8,
}

/// The live tasks, queues and tenants whose rows changed since the last freeze.
pub(crate) struct DirtySet {
    /// The mark of these tasks, queues and tenants.
    pub(crate) mark: DirtyMark,
    pub(crate) tasks: Vec<u64>,
    /// Tasks with rows that left memory, and tasks whose payload row is outdated.
    pub(crate) removed: Vec<(u64, SaveState)>,
    pub(crate) queues: Vec<u32>,
    pub(crate) tenants: Vec<u32>,
}

impl Default for DirtySet {
    fn default() -> DirtySet {
        DirtySet {
            mark: DirtyMark::Even,
            tasks: Vec::new(),
            removed: Vec::new(),
            queues: Vec::new(),
            tenants: Vec::new(),
        }
    }
}
