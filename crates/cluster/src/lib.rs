//! Runs a replicated state machine with real threads, clock, disk and network, and provides handles for clients. This
//! crate does not depend on the task queue.
//!
//! An application provides a deterministic state machine: a [`SimpleMachine`] for a small state, or a [`StateMachine`]
//! that stores rows. A [`Node`] replicates it: [`Handle::propose`] applies an operation on every node, [`Handle::read`]
//! queries the state of this node, and [`http::serve`] answers status and health requests.
//! docs/use/clustering-library.md is the introduction, and examples/hello-cluster is a complete program.
//!
//! A node owns a data directory and runs N shards. One thread, the main loop, runs the replica: it takes queued
//! requests, proposes them, applies entries and sends replies. Further threads write and sync the log (one), write
//! checkpoints (one), read single rows from them (one), scan them (two), scrub them (one) and run the peer connections
//! (one). No call blocks an async runtime: clients await replies as futures.
//!
//! Reading order: `builder` and `simple` (entry points for an application), `handle` and `calls` (requests to a node),
//! `state` (data shared between threads), `driver` (the main loop), then its parts: `inbox` (requests from other
//! threads), `replies`, `log`, `checkpoints`, `rows` and `scans` (work of other threads). Clusters: [`forming`] and
//! `founding` (forming a cluster), `peer` (connections), `routes` (current leaders), `conditions` (monitoring),
//! `operate` and `perform` (administrative actions), [`http`] (status and health over HTTP), [`events`] (event log and
//! election history). Data safety: `damage`, `scrub`, `incomplete`, [`backup`], `consistency`, `kept`, `restoring`,
//! [`recovery`] and [`salvage`]. Diagnostics: [`bundle`].
//!
//! Modules import each other in one direction: modules with plain values (`config`, `status`, `actions`, `health`) do
//! not import `state`, `state` does not import the modules that work on it, and only `builder` imports `node`, which
//! starts all parts.

mod actions;
mod alarms;
pub mod backup;
mod builder;
pub mod bundle;
mod calls;
mod checkpoints;
mod clock;
mod conditions;
mod config;
mod consistency;
mod counters;
mod damage;
mod disk_defaults;
mod driver;
mod errors;
pub mod events;
mod founding;
#[doc(hidden)]
pub mod fuzz;
mod guard;
mod handle;
mod health;
mod histogram;
pub mod http;
mod inbox;
mod incomplete;
mod kept;
mod log;
mod node;
mod open;
mod operate;
mod peer;
mod perform;
mod readers;
mod reading;
pub mod recovery;
mod replies;
mod restoring;
mod routes;
mod rows;
pub mod salvage;
mod scans;
mod scrub;
mod services;
mod simple;
mod staging;
mod state;
mod status;
mod tokens;
mod trial;
mod versions;

pub use actions::{Actor, AdminAction, Done, HOLD, Refused, Retired, Right, TRANSFER_MAX, Target};
pub use alarms::{AlarmKind, ProgramAlarm, alarm_names};
/// Messages between shards, for a [`StateMachine`] that sends them.
pub use base::channel;
pub use base::machine::{Admission, Effects, EntryInfo, NextDue, ShardInfo, StateMachine, UnknownOperation, WaitKey};
/// Checkpoint rows: a [`StateMachine`] writes its state to them and restores it from them.
pub use base::rows as checkpoint;
pub use base::{Incarnation, Index, LeaseTime, Millis, Position, ScheduleTime, ShardId, Stamps, Term, codec};
pub use builder::Builder;
pub use clock::Clock;
pub use config::{Data, Durability, Hooks, NodeConfig, PeerConfig, Room, StartOptions};
pub use counters::{Counters, DamageCounters};
pub use disk_defaults::DiskDefaults;
pub use errors::{NodeError, StartError};
pub use events::counts::ElectionCounts;
pub use guard::Numbers;
pub use handle::Handle;
pub use health::{Measured, Missing, NOTES_BYTES_MAX, Report};
pub use histogram::Histogram;
pub use http::view;
pub use kept::BackupDirectory;
pub use node::Node;
pub use readers::RowsUnavailable;
pub use replica::tokens::JoinToken;
pub use replica::{
    Cause, Configuration, Election, Elections, Fault, Freshness, Member, MemberChange, Members, Operations, Progress,
    Reason, Reply, Role, ShardStatus, Status, Unavailable,
};
pub use replica::{forming, observations};
pub use replies::{Lane, LaneId};
pub use restoring::{NotRestored, Upload};
/// The name of earlier releases.
pub use scans::TimeLimit as Time;
pub use scans::{Reader, Readers, TimeLimit};
pub use simple::{Simple, SimpleMachine};
pub use status::{Cluster, NodeStatus, Stage};
pub use storage::StorageError;
pub use storage::checkpoint::{PAGE_CACHE_BYTES_MAX, RowReader, StoredRow, limit_page_caches};
pub use storage::identity::{Identity, recorded as recorded_identity};
pub use storage::socket::{self, LocalSocket};
pub use tls::{Fingerprint, PeerPem, PeerTls};
pub use tokens::{Grant, JoinSecret, Meeting, TOKEN_TTL, TOKEN_TTL_MAX};
