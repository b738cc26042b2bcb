//! Batches: tasks that belong together, tasks that wait for others, and tasks that are created when a batch ends.
//!
//! One shard stores a batch: its *home*, which its id names. The tasks can be in the queues of all shards. The home
//! decides which tasks can start, and sends their creations to the shards of their queues ([`super::outbox`]). These
//! report each change of such a task to the home, in the entry that changes the task. If a queue is in the home itself,
//! the report takes effect in the same entry.
//!
//! A task depends only on tasks before it, or on all tasks that do not wait for all, so that no cycle is possible. A
//! child batch has the home of its parent, in which it counts as one task. It reports to its parent as a queue does.
//!
//! No entry takes time in proportion to the size of a batch. A change decides on at most `BatchLimits::step` tasks, and
//! later entries continue. A closed batch leaves memory in pages of that size.
//!
//! | a batch is | while | it is stored |
//! |---|---|---|
//! | resident | one of its tasks runs, and for a short time after | in memory, within the limits of its tenant |
//! | dormant | it is idle, but open or with a task that can be redriven | in the checkpoint; an entry wakes it |
//! | closed | nothing can change it any more | in the checkpoint, until its time is over |
//!
//! The home stores a result once. The tasks that depend on it contain a reference, which the server resolves when it
//! returns such a task.
//!
//! Reading order: `part`, `header`, `batch` (their state), `rules` (which task starts when), `update` (the operations),
//! `store`, `resident`, `archive`, `record`, `listing`, `view`, `usage`, `encoding`, `edition`, `legacy`.

pub(crate) mod archive;
pub(crate) mod batch;
pub(crate) mod edition;
pub(crate) mod encoding;
pub(crate) mod header;
pub(crate) mod legacy;
pub mod listing;
pub(crate) mod part;
pub mod record;
pub(crate) mod resident;
pub(crate) mod rules;
pub(crate) mod store;
pub(crate) mod update;
pub(crate) mod usage;
pub(crate) mod view;
