//! The work that a server does without a request.
//!
//! Each kind of work is a `Duty`: a loop that runs until the server stops. `runner` gives duties a
//! thread, and [`Background`] says which duties share one and in which order they stop.
//!
//! | duty | does |
//! |---|---|
//! | `bulk` | proposes the steps of operations on many tasks |
//! | `schedules` | proposes the tasks of schedules |
//! | `outbox` | passes operations from one shard to another |
//! | `batch_upkeep` | wakes dormant batches, and lets forgotten ones expire |
//! | `sessions` | forgets idle producer sessions if there are too many |
//! | `webhooks` | sends results and notifications |
//! | `backups` | writes backups at an interval, on the leader of the first shard |
//! | `memory` | measures the memory of the process, for its budget |
//! | `local` | reloads files, fetches keys of issuers, watches the log output, updates live figures, sends traces |
//!
//! The first six work for the shards that this node leads. They keep their progress in the replicated state, so the
//! next leader continues where the previous one stopped, and stopping one at any point loses nothing. Between two turns
//! they wait for a `wakeup`, which the state machine's [`Signals`] cause.

mod backups;
mod batch_upkeep;
mod bulk;
mod busy_workers;
mod catch_up;
mod local;
mod memory;
mod outbox;
mod pressure;
mod runner;
mod schedules;
mod sessions;
mod signals;
mod threads;
mod wakeup;
mod webhooks;

pub use catch_up::catch_up;
pub use signals::Signals;
pub use threads::{Background, Dependencies};
