//! What a server does for its clients, whatever the transport.
//!
//! Each subject has a service, which checks a request, applies the rights on queues and the version gate, talks to the
//! shards, and returns a value or an [`api::Problem`]. HTTP and gRPC only translate. A service has only the parts that
//! it needs, and each thread has its own [`Service`].
//!
//! Reading order: [`shards`] is the way to the replicated state, where [`operations`] and [`queries`] tie each
//! operation and query to the type of its outcome. [`create`] is a whole service in few lines. [`dialect`] has the
//! rules that differ between clients.

// The services.
pub mod batches;
pub mod bulk;
pub mod callbacks;
pub mod channels;
pub mod claim;
pub mod create;
pub mod events;
pub mod lists;
pub mod overview;
pub mod queues;
pub mod report;
pub mod schedules;
pub mod subscriptions;
pub mod tasks;
pub mod usage;
pub mod values;

// The way to the replicated state.
pub mod epochs;
pub mod find;
mod holds;
mod long_poll;
pub mod lookup;
pub mod multi_submit;
pub mod operations;
pub mod queries;
mod quota_refusals;
pub mod reading;
pub mod shards;
pub mod spread;
mod writing;

// What requests share.
pub mod admission;
pub mod artifacts;
pub mod caller;
pub mod checks;
pub mod cursor;
pub mod dialect;
pub mod error;
pub mod explain;
pub mod filter;
mod ids;
pub mod options;
mod sight;
pub mod warnings;
pub mod wire;

// State of the whole server.
pub mod batch_queues;
pub mod lifecycle;
pub mod room;
pub mod shared_state;
pub mod waiting;
pub mod webhooks;

/// All services, for one thread.
pub struct Service {
    /// Creates tasks.
    pub creator: create::TaskCreator,
    /// Leases tasks to workers.
    pub claiming: claim::Claiming,
    /// Extends leases and ends attempts.
    pub reporting: report::Reporting,
    /// Reads, cancels, edits and redrives single tasks.
    pub tasks: tasks::Tasks,
    /// Lists, searches and groups tasks.
    pub lists: lists::Lists,
    /// Follows the events of tasks and queues.
    pub events: events::Events,
    /// Reads and administers queues, their policies, tenants and workers.
    pub queues: queues::Queues,
    /// Starts and controls operations on many tasks.
    pub bulk: bulk::Bulk,
    /// Administers schedules.
    pub schedules: schedules::Schedules,
    /// Creates, extends, cancels and reads batches.
    pub batches: batches::Batches,
    /// Administers the subscriptions of workers.
    pub subscriptions: subscriptions::Subscriptions,
    /// Lists and repeats the calls of webhooks.
    pub callbacks: callbacks::Callbacks,
    /// Reads and follows the live figures.
    pub overviews: overview::Overviews,
    /// Stores and reads values with an expiry.
    pub values: values::Values,
    /// Reads what the tenants take of this node.
    pub usage: usage::Usage,
    /// Publishes and reads the messages of channels.
    pub channels: channels::Channels,
}

impl Service {
    /// Returns the services for a thread that uses `shards`.
    pub fn new(parts: &shared_state::SharedState, shards: &shards::Shards) -> Service {
        Service {
            creator: create::TaskCreator::new(parts, shards),
            claiming: claim::Claiming::new(parts, shards),
            reporting: report::Reporting::new(parts, shards),
            tasks: tasks::Tasks::new(parts, shards),
            lists: lists::Lists::new(parts, shards),
            events: events::Events::new(parts, shards),
            queues: queues::Queues::new(parts, shards),
            bulk: bulk::Bulk::new(parts, shards),
            schedules: schedules::Schedules::new(parts, shards),
            batches: batches::Batches::new(parts, shards),
            subscriptions: subscriptions::Subscriptions::new(parts, shards),
            callbacks: callbacks::Callbacks::new(parts, shards),
            overviews: overview::Overviews::new(parts, shards),
            values: values::Values::new(parts, shards),
            usage: usage::Usage::new(shards),
            channels: channels::Channels::new(parts, shards),
        }
    }
}
