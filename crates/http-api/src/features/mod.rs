//! Routes of batches, schedules, operations on many tasks, subscriptions, values, channels and webhooks.

pub(crate) mod batches;
pub(crate) mod bulk;
pub(crate) mod channels;
pub(crate) mod schedules;
pub(crate) mod subscriptions;
pub(crate) mod values;
pub(crate) mod webhooks;
