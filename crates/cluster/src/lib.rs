//! Runs a replicated state machine with real threads, clock, disk and network, and provides handles for clients. This
//! crate does not depend on the task queue.
//!
//! An application provides a deterministic state machine: a [`SimpleMachine`] for a small state, or a [`StateMachine`]
//! that stores rows. A [`Node`] replicates it: [`Handle::propose`] applies an operation on every node, [`Handle::read`]
//! queries the state of this node, and [`http::serve`] answers status and health requests.
//! docs/use/clustering-library.md is the introduction, and examples/hello-cluster is a complete program.
//!
//! The items that are hidden from this documentation serve the codeq server, and can change in any release.
//!
//! A node owns a data directory and runs N shards. One thread, the main loop, runs the replica: it takes queued
//! requests, proposes them, applies entries and sends replies. Further threads write and sync the log (one), write
//! checkpoints (one), read single rows from them (one), scan them (two), scrub them (one) and run the peer connections
//! (one). No call blocks an async runtime: clients await replies as futures.
//!
//! Begin with `simple` and `handle`, which an application uses, and with `state`, which the threads share. Each folder
//! introduces its subject:
//!
//! | folder | subject |
//! |---|---|
//! | `start` | settings, identity, start and stop of a node |
//! | `requests` | client requests and their replies |
//! | `driver` | the main loop and the log |
//! | `checkpoints` | writing, reading and verifying checkpoints |
//! | `peer` | connections to other nodes, and snapshots |
//! | `membership` | founding, joining, and the members' versions |
//! | `health` | monitoring, alarms and health reports |
//! | `admin` | operators' actions, and the diagnostic `bundle` |
//! | [`backup`] | backups, and restores into a running cluster |
//! | `offline` | `recovery` and `salvage` without a running node |
//! | `events`, `metrics`, [`http`] | event log, counters, and status over HTTP |
//!
//! Modules import each other in one direction. `State` consists of the folders' parts, which do not import it. Code
//! that needs several parts imports `State`, and `start` imports all subjects.

mod admin;
pub mod backup;
mod checkpoints;
mod clock;
mod config;
mod driver;
mod errors;
#[doc(hidden)]
pub mod events;
#[doc(hidden)]
pub mod fuzz;
mod handle;
mod health;
pub mod http;
mod membership;
mod metrics;
mod offline;
mod peer;
mod requests;
mod simple;
mod start;
mod state;
mod status;

pub use admin::action::{Actor, AdminAction, Done, HOLD, Refused, Retired, Right, TRANSFER_MAX, Target};
#[doc(hidden)]
pub use admin::bundle;
pub use admin::quorum_check::Numbers;
pub use backup::restore::{NotRestored, Upload};
pub use backup::scheduled::BackupDirectory;
/// Messages between shards, for a [`StateMachine`] that sends them.
pub use base::channel;
pub use base::machine::{Admission, Effects, EntryInfo, NextDue, ShardInfo, StateMachine, UnknownOperation, WaitKey};
/// Checkpoint rows: a [`StateMachine`] writes its state to them and restores it from them.
pub use base::rows as checkpoint;
pub use base::{Incarnation, Index, LeaseTime, Millis, Position, ScheduleTime, ShardId, Stamps, Term, codec};
pub use checkpoints::readers::RowsUnavailable;
pub use checkpoints::scans::{Reader, Readers, TimeLimit};
pub use clock::Clock;
pub use config::{Data, Durability, Hooks, NodeConfig, PeerConfig, Room, StartOptions};
pub use errors::{NodeError, StartError};
pub use events::counts::ElectionCounts;
pub use handle::Handle;
pub use health::alarms::AlarmKind;
#[doc(hidden)]
pub use health::overdraft::Overdraft;
#[doc(hidden)]
pub use health::report::{Measured, Missing, NOTES_BYTES_MAX, Report};
pub use http::view;
pub use membership::tokens::{Grant, JoinSecret, Meeting, TOKEN_TTL, TOKEN_TTL_MAX};
pub use metrics::counters::Counters;
pub use metrics::histogram::Histogram;
#[doc(hidden)]
pub use offline::{recovery, salvage};
#[doc(hidden)]
pub use replica::forming;
pub use replica::tokens::JoinToken;
pub use replica::{
    Cause, Configuration, Election, Elections, Fault, Freshness, Member, MemberChange, Members, Operations, Progress,
    Reason, Reply, Role, ShardStatus, Status, Unavailable,
};
pub use requests::replies::{Lane, LaneId};
pub use simple::{Simple, SimpleMachine};
pub use start::builder::Builder;
#[doc(hidden)]
pub use start::disk_defaults::DiskDefaults;
pub use start::node::Node;
pub use status::{Cluster, NodeStatus, Stage};
pub use storage::StorageError;
#[doc(hidden)]
pub use storage::checkpoint::{PAGE_CACHE_BYTES_MAX, limit_filters, limit_page_caches};
pub use storage::checkpoint::{RowReader, StoredRow};
pub use storage::identity::{Identity, recorded as recorded_identity};
#[doc(hidden)]
pub use storage::socket::{self, LocalSocket};
pub use tls::{Fingerprint, PeerPem, PeerTls};
