//! The data structures of tasks and queues in memory.
//!
//! Each keeps only itself consistent. `task` owns them, keeps them consistent with each other, and gives the layers
//! above it shared references only.

pub(crate) mod bindings;
pub(crate) mod changes;
pub(crate) mod counts;
pub(crate) mod credit;
pub(crate) mod deadlines;
pub(crate) mod dirty;
pub(crate) mod ended;
pub(crate) mod extras;
pub(crate) mod holders;
pub(crate) mod ids;
pub(crate) mod key_logs;
pub(crate) mod key_set;
pub(crate) mod lanes;
pub(crate) mod ledger;
pub(crate) mod limiter;
pub(crate) mod live;
pub(crate) mod packed;
pub(crate) mod paging;
pub(crate) mod pause;
pub(crate) mod payloads;
pub(crate) mod queue;
mod queue_shares;
pub(crate) mod queue_table;
pub(crate) mod saves;
pub(crate) mod sessions;
pub(crate) mod slab;
pub(crate) mod slice;
pub(crate) mod spread;
pub(crate) mod task;
pub(crate) mod wait_keys;
pub(crate) mod window;
