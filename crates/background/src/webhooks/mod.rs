//! Outgoing calls: callbacks with the results of tasks, and notifications of ready tasks.
//!
//! The leader of a shard sends the calls of its tasks. The [`Inbox`] collects the signals of the state machine, and the
//! [`Dispatcher`] starts the calls within the limits of each tenant and target (`lanes`). `callbacks` delivers a
//! callback, and `backoff` decides on its next try; `ready` selects the subscriptions that `notifications` notifies.
//! `sender` signs and sends a call with one of the `clients`, which reach only addresses that the settings allow. The
//! [`Keeper`] saves the results of waiting callbacks from the retention.

mod backoff;
mod callbacks;
mod clients;
mod courier;
mod dispatcher;
mod inbox;
mod keeper;
mod lanes;
mod notifications;
mod ready;
mod sender;

pub(super) use courier::Courier;
pub(super) use dispatcher::Dispatcher;
pub(super) use inbox::Inbox;
pub(super) use keeper::Keeper;
