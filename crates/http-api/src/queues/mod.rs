//! Routes of queues, their policies, the limits and the usage of tenants, and workers.

pub(crate) mod list;
pub(crate) mod policies;
pub(crate) mod tenants;
pub(crate) mod usage;
pub(crate) mod workers;
