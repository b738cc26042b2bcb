//! Queues, their policies, the limits and quotas of tenants, and workers.

pub(crate) mod backoff;
mod depths;
mod figures;
mod listing;
mod policies;
mod policy_fields;
mod quotas;
mod ranges;
mod service;
mod strict_json;
mod tenants;
mod workers;

pub use figures::Include;
pub use policies::{Policies, PolicyPatch, PolicyWrite, Required, StoredPolicy};
pub use quotas::{QuotaChange, Quotas};
pub use service::{QueueChange, Queues};
pub use tenants::{LimitsChange, Tenants};
pub use workers::{WorkerFilter, WorkerList};
