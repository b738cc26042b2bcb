//! Keeps a backlog on disk. Memory is a cache of the checkpoint: each replica decides on its own which tasks it keeps,
//! and no outcome and no row depends on that. Source: docs/adr/0018-paging.md.
//!
//! A queue has twelve *sequences*: ten ready lists, and the delayed tasks of two clocks. A long one has a *window*.
//! Its *head*, up to the *frontier*, is in memory. Behind it, a task whose row is current can be *paged out*.
//!
//! ```text
//!    head       frontier    paged out, or fetched by key           not saved yet
//!   ■ ■ ■ ■ ■ ■    |    · · · · · · · ■ · · · · · · · · · · · ·    ■ ■ ■ ■
//! ```
//!
//! A *held* task is ready, but waits behind another task with its ordering or fairness key ([`super::keys`]). It is in
//! no sequence, but in the *line* of that key. A line keeps the ids of all its tasks, and the tasks at its front
//! (`lines`). Some tasks are *pinned*, so they stay in memory wherever they are: tasks with such a key in a ready list,
//! and the task that has the turn of an ordering key.
//!
//! Leased tasks have a limit of their own. Of those beyond it, memory keeps the deadlines and the holders.
//!
//! Idempotency keys are paged in the same way (`bindings`).
//!
//! For a claim, [`crate::reach`] counts the tasks that it can take, `prepare` finds the heads and lines that are too
//! short, `fetch` reads their next rows on another thread, and `load` adds them to memory. Heads are refilled some
//! entries ahead, so most claims wait for no read. No entry waits for a payload: a fetch brings payloads while the
//! cache has space, and the service reads the others after the claim is applied.
//!
//! Invariants:
//!
//! 1. An entry is applied only when all that it can touch is in memory, and each head is longer than what it can take
//!    (`prepare`). So the rules know nothing of paging, and the first task of a sequence is always in memory.
//! 2. A task leaves memory only if readers of the checkpoint see its current row, and never during a fetch (`evict`).
//! 3. A fetched row counts only if memory neither has its task nor remembers its removal (`load`). With 2, the task
//!    was then paged out for the whole fetch, and the row is current.
//! 4. Counts and sizes include the tasks that are paged out. The rows of long queues have them for a start (`start`).

pub(crate) mod bindings;
pub(crate) mod evict;
pub(crate) mod fetch;
mod keyed;
mod lines;
pub(crate) mod load;
pub(crate) mod prepare;
pub(crate) mod start;
mod turns;
pub(crate) mod windows;
