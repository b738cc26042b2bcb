//! What builds on tasks and has replicated state of its own.
//!
//! A feature implements [`feature::Feature`] and is a field of [`list::Features`]. Through these two, the machine gives
//! it each entry's clocks, its turn in a checkpoint, and a say in what the leader proposes. The machine passes it its
//! own operations, together with the narrowest access to tasks that they need:
//!
//! | feature | receives |
//! |---|---|
//! | `owners` | the term and the lease clock |
//! | `subscriptions`, `outbox`, `values`, `channels` | the `Context` of the entry |
//! | `batches` | the `Context` and the outbox |
//! | `held` | [`access::QueueRoom`], to see which queues can take a task |
//! | `callbacks` | [`access::TaskRecords`], to add to the history of an ended task |
//! | `schedules`, `bulk` | [`access::TaskControl`], to create, redrive, cancel and delete tasks |

pub(crate) mod access;
pub(crate) mod batches;
pub(crate) mod bulk;
pub(crate) mod callbacks;
pub(crate) mod channels;
pub(crate) mod feature;
pub(crate) mod held;
pub(crate) mod list;
pub(crate) mod outbox;
pub(crate) mod owners;
pub(crate) mod schedules;
pub(crate) mod subscriptions;
pub(crate) mod values;
