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
//! An entry starts or ends at most `BatchLimits::step` tasks of a batch, and later entries continue. It can examine
//! more tasks, if these go on waiting. A closed batch leaves memory in pages of that size.
//!
//! The home stores a result once. The tasks that depend on it contain a reference, which the server resolves when it
//! returns such a task. A batch deletes its results when it closes, and a child batch closes after its parent.
//!
//! # A workflow, a failure and a redrive
//!
//! Take a batch with the tasks `fetch`, `convert` and `report`. `convert` depends on `fetch`. `report` depends on
//! `convert`, and also runs if that fails (`ifFailed: run`). The batch has `onRedrive: repeat`; with `keep`, step 4
//! would revoke nothing. It keeps a [`part::Part`] for each task.
//!
//! 1. `update` receives the request, and `Batch::add` in [`rules`] decides on each part. `fetch` starts: the batch
//!    sends its creation to the shard of its queue. The other parts wait, and keep their creations as *definitions*.
//! 2. A worker completes `fetch`. Its shard sends a report, and `Batch::apply_report` ends the part. Its dependents
//!    become *candidates*, and the next *step* starts `convert`.
//! 3. `convert` uses up its attempts, and is reported as dead. The step starts `report` with that failure as its input.
//!    This input can still change, so the part keeps its definition, and records the [`counters::Basis`] of its start.
//!    When `report` has completed, the batch has ended as failed. It stays stored, because a redrive can continue it.
//! 4. An operator redrives `convert` (`Op::Readmit`). The same task becomes ready in its queue, whose shard reports it
//!    as live. If the batch has become dormant, the report waits until the leader has woken the batch.
//!    `Batch::follow_report` in [`runs`] sees that an ended part is live again, and *revokes* its outcome.
//! 5. The revocation changes the current basis of `report`, so the step finds that part *outdated*. The children that
//!    it has added are *superseded* at once. If its task still runs, the batch cancels it and awaits its end. The part
//!    then discards its [run](counters::Run) and waits again. That revokes its own outcome, so its dependents follow.
//! 6. `convert` completes. The step starts `report` from its definition, as a new task, and the batch succeeds.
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
//! # Modules, in reading order
//!
//! | subject | modules |
//! |---|---|
//! | the state of a batch | `part`, `counters`, `header`, `batch`, `names` |
//! | which task starts when, and which one runs again | `rules`, `runs` |
//! | the operations | `update`; for the children of a running task, `children` and `duplicates` |
//! | where a batch is stored | `store`, `resident`, `archive`, `usage`, `encoding` |
//! | reads | `record`, `saved`, `listing`, `view`, `bars`, `plan` |
//! | the logs of versions 0.3 and 0.4 | `replay` |

pub(crate) mod archive;
pub(crate) mod bars;
pub(crate) mod batch;
pub(crate) mod children;
pub(crate) mod counters;
pub(crate) mod duplicates;
pub(crate) mod encoding;
pub(crate) mod header;
pub mod listing;
pub(crate) mod names;
pub(crate) mod part;
pub(crate) mod plan;
pub mod record;
mod replay;
pub(crate) mod resident;
pub(crate) mod rules;
pub(crate) mod runs;
pub(crate) mod saved;
pub(crate) mod store;
pub(crate) mod update;
pub(crate) mod usage;
pub(crate) mod view;
