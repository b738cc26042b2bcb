//! Values with an expiry. They are in the checkpoint, and memory has only those that were used recently. Source:
//! docs/adr/0020-values-and-channels.md.
//!
//! `store` has the rules, `heads` the cache on which they work, and `fetch` fills it. `mend` repairs a checkpoint.

pub(crate) mod fetch;
pub(crate) mod heads;
pub(crate) mod mend;
pub(crate) mod store;
