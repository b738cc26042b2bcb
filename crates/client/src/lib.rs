//! The Rust SDK of codeq: producers, workers and API calls to a codeq server.
//!
//! | task | API |
//! |---|---|
//! | create one task or a batch | [`Client::create`], [`Client::create_all`] |
//! | create a stream of tasks in the background | [`Client::producer`] |
//! | process tasks | [`Client::worker`] |
//! | wait for the result of a task | [`Client::finished`] |
//! | find tasks and dead letters, and change many | [`Client::tasks`], [`Client::dead_letters`], [`Bulk`] |
//! | log in a handler, and read the logs of a task | [`Job::log`], [`Client::logs`] |
//! | limit a queue, or change its retries | [`Client::set_queue_policy`] |
//! | create tasks at certain times | [`WorkerBuilder::schedules`], [`Client::set_schedule`] |
//! | create tasks that belong together, or depend on each other | [`Client::create_batch`] |
//! | test producers and workers | the crate `codeq-testserver` |
//!
//! The README of this crate lists all features.
//!
//! **Errors and retries.** [`Error::is_definite`] reports whether a failed call certainly had no effect. The client
//! retries a call for up to [`Builder::patience`] if no server accepted the request, or if the answer was lost and the
//! request is idempotent. Task creation is idempotent: the client generates an idempotency key for each task that has
//! none. The client does not retry a claim after a lost answer. Tasks of such a claim become ready again when their
//! leases expire.
//!
//! **Multiple servers.** Pass the URLs of all nodes. The client sends a call to the server that answered last, and
//! probes it first unless that answer is recent. If that server is silent, unreachable or cannot accept the call, the
//! client tries the next one.
//!
//! **Other routes.** [`Client::send`] calls a route that has no method here. `unix:PATH` addresses a server on the
//! same machine by its socket.
//!
//! **Streams.** [`Client::create_all`], producers and workers use gRPC streams if the server offers them, else HTTP.
//! The results are the same.
//!
//! **Limits.** The client limits concurrent calls ([`Builder::calls_max`]), the bytes of tasks that a producer has in
//! flight, the tasks that a worker processes concurrently ([`WorkerBuilder::slots`]) and the size of a response.
//!
//! Reading order: `builder`, `request`, `client` (one call with its retries), `repeat` (when to retry), `error`,
//! `task`, `outcome`, `routes` (one method per route), `producer`, `worker`, `streams`, `servers`, `connection`. Each
//! further feature has a module with its types and its methods of [`Client`].

mod artifact;
mod batch_lists;
mod batch_repair;
mod batch_results;
mod batch_state;
mod batches;
mod builder;
mod bulk;
mod children;
mod client;
mod connection;
mod credentials;
mod error;
mod error_detail;
mod events;
mod filter;
mod hooks;
mod json;
mod key;
mod known;
mod lists;
mod lock;
mod logs;
mod ordering;
mod outcome;
mod page;
mod processes;
mod producer;
mod profile;
mod queues;
mod race;
mod repeat;
mod request;
mod routes;
mod schedules;
mod servers;
mod session;
mod streams;
mod task;
mod topics;
mod warning;
mod webhooks;
mod worker;

pub use api::Code;
pub use api::v1::{
    TenantLimits as TenantPolicy, TenantQuota, Topic as VersionedPolicy, TopicBackoff, TopicLease,
    TopicLimits as QueueLimits, TopicPolicy as QueuePolicy, TopicRetention,
};
pub use artifact::{Artifact, NewArtifact};
pub use batch_lists::{BatchFilter, BatchMember};
pub use batch_repair::NameOrNumber;
pub use batch_results::{BatchResult, ResultsOf};
pub use batch_state::{Batch, BatchCallback, BatchCounts, BatchHold, BatchState};
pub use batches::{BatchTask, BatchTaskState, IfFailed, NewBatch, OnRedrive, WhenFull};
pub use builder::Builder;
pub use bulk::{Bulk, Operation, OperationHold, OperationState};
pub use children::Children;
pub use client::Client;
pub use connection::Answer;
#[doc(hidden)]
pub use connection::{Pieces, Upload};
pub use error::{Error, Problem};
pub use events::{Event, EventFilter, Events};
pub use filter::TaskFilter;
pub use key::idempotency_key;
pub use lists::{DeadLetterGroup, ErrorVariant, HistoryEntry, WorkerInfo};
pub use logs::{AttemptLog, TaskLogs};
pub use outcome::{Extended, Outcome, RESULT_BYTES_MAX, Settled};
pub use page::{Page, Paging};
pub use processes::WorkerProcess;
pub use producer::{Producer, Ticket};
pub use queues::{QueueCounts, QueueStats};
pub use repeat::Repeat;
pub use request::{AnyRequest, path_segment};
pub use routes::leases::Claim;
pub use routes::tasks::{SavedState, TaskEdit};
pub use schedules::{Declared, Missed, NewSchedule, Run, Schedule};
pub use task::{Created, Dependency, Finished, IdempotencyMode, NewTask, ResultRecord, State, Task, Waiting};
/// The certificate authorities that a client trusts and the client certificate, both in PEM.
pub use tls::ClientTls;
pub use topics::QuotaUsage;
pub use warning::Warning;
pub use webhooks::{InvalidWebhook, PendingWebhook, WebhookCall, WebhookFilter};
pub use worker::{AfterFailure, Failure, Handled, Job, Next, Stop, Summary, WorkerBuilder, WorkerEvent};

/// Compiles and runs the programs of the guides.
#[cfg(doctest)]
mod guides {
    #[doc = include_str!("../README.md")]
    struct Readme;
    #[doc = include_str!("../../../docs/use/producers.md")]
    struct Producers;
    #[doc = include_str!("../../../docs/use/workers.md")]
    struct Workers;
    #[doc = include_str!("../../../docs/use/testing.md")]
    struct Testing;
}
