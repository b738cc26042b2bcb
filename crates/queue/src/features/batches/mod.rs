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
//! The home stores a result once. The tasks that depend on it contain a reference, which the server resolves when it
//! returns such a task. A batch deletes its results when it closes, and a child batch closes after its parent.
//!
//! # States
//!
//! Clients see the progress of a batch. Where it is stored is a separate matter.
//!
//! ```text
//!                     seal                no task runs or can start
//! progress    open ─────────▶ running ────────────────────────────────▶ ended
//!                                     ◀──────────── redrive ───────────
//!
//!                      ◀── idle for `idle_for`, and small ──            cannot change any more
//! storage     dormant                                        resident ─────────────────────────▶ closed
//!                      ─── request, redrive or expiry ─────▶
//! ```
//!
//! | word | meaning |
//! |---|---|
//! | open | producers can add tasks. The opposite is *sealed* |
//! | running | sealed, and a task runs or can start |
//! | ended | succeeded, failed or cancelled. A cancellation seals the batch, and clients see it at once |
//! | resident | in memory, within the limits of its tenant |
//! | dormant | in the checkpoint, until an entry carries it back |
//! | closed | in the checkpoint for `kept_for`, or the idempotency window. No task can change it or needs its results |
//! | idle | open or ended, and only a request or a redrive can change it |
//! | behind | resident, with a change that needs further steps. Such a batch is not idle |
//!
//! Reading order: `part`, `header`, `batch`, `names`, `known` (their state), `rules` (which task starts when), `runs`
//! (which one runs again), `update`, `children` (the operations), `store`, `resident`, `archive`, `record`, `listing`,
//! `view`, `bars`, `plan`, `usage`, `encoding`, `edition`, `legacy`.

pub(crate) mod archive;
pub(crate) mod bars;
pub(crate) mod batch;
pub(crate) mod children;
pub(crate) mod edition;
pub(crate) mod encoding;
pub(crate) mod header;
pub(crate) mod known;
pub(crate) mod legacy;
pub mod listing;
pub(crate) mod names;
pub(crate) mod part;
pub(crate) mod plan;
pub mod record;
pub(crate) mod resident;
pub(crate) mod rules;
pub(crate) mod runs;
pub(crate) mod saved;
pub(crate) mod store;
pub(crate) mod update;
pub(crate) mod usage;
pub(crate) mod view;
