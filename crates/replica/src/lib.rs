//! One replica of N shards, as a value: events go in, effects come out.
//!
//! [`Replica`] joins consensus with a state machine for each shard of a node. It decides which operations form an
//! entry, how the entry is stamped, when waiting requests continue, and which replies can be sent. Its driver owns the
//! threads, the clock, the disk and the sockets, and carries out the [`Effects`]. A replica never blocks: the result of
//! a slow operation arrives as an event.
//!
//! Reading order: [`event`] defines the input and output. `shard` joins the parts, each of which is one file: `batch`
//! forms entries, `stamp` keeps the clocks, [`time`] finds the time of the majority, `writes` orders the writes to the
//! log, `deadlines` computes the next wakeup, `waiters` holds requests open, `reads` confirms linearizable reads,
//! `members` keeps the members of a group, and `elections` its elections. `runner` joins a replica with its `log` and
//! its checkpoints, and defines the order of the steps in a turn. `cut` chooses the states for a backup. `reopen` reads
//! a shard's state at start. [`node`] combines all of them for the server and the simulator. [`forming`] founds a
//! cluster, `first_election` chooses its first leader, [`leadership`] distributes the leaders, [`triage`] deals
//! with ill members, and [`admission`] admits members. [`whereabouts`] chooses the address of a member. [`recall`]
//! handles a node that another cluster lists as its member. [`transfer`] sends and receives snapshots in pieces, and
//! `replies` encodes replies for other nodes. `restores` replaces all data with a backup. `replay` applies entries
//! without a group. `paging` holds entries and queries back until a `fetch` has read their rows from the checkpoint.
//! A `step` lets another thread work for a shard, and `threads` divides the checkpoints among threads. `outages`
//! explains steps of the clock, [`disputes`] compares the states of the members by their [`digests`], and `pacing`
//! slows writes for a new member.

pub mod admission;
mod batch;
mod catch_up;
mod config;
mod cut;
mod deadlines;
pub mod digests;
pub mod disputes;
pub mod elections;
pub mod event;
mod fetch;
mod first_election;
pub mod forming;
pub mod leadership;
mod log;
pub mod members;
pub mod node;
mod outages;
mod pacing;
mod paging;
mod reads;
pub mod recall;
mod reopen;
mod replay;
mod replica;
mod replies;
pub mod restores;
mod runner;
mod shard;
mod stamp;
mod step;
mod threads;
pub mod time;
pub mod tokens;
pub mod transfer;
pub mod triage;
mod waiters;
pub mod whereabouts;
mod writes;

pub use batch::{Operations, entry_operations};
pub use config::ReplicaConfig;
pub use consensus::{
    Cause, Configuration, EventKind, GroupEvent, MemberChange, Message, Progress, Reason, Role, SnapshotOf, Status,
    StepDown, VoteResponse, Won,
};
pub use cut::{CheckpointHold, OnCut};
pub use elections::{Election, Elections, Vote};
pub use event::{
    AfterSync, Client, Effects, Event, Freshness, Install, MustSync, Now, Reply, ShardStatus, Swap, Transition,
    Unavailable, Wait, Write,
};
pub use fetch::{FetchJob, FetchResult};
pub use log::{LogJob, LogWriter, Logged, MakeSpare};
pub use members::{Member, Members};
pub use node::{Node, NodeControl};
pub use reopen::{first_checkpoint, lost_log, restore};
pub use replay::{Replay, ReplayError};
pub use replica::{Replica, RestoreShard};
pub use restores::{RestoreId, RestoreStep, Restores};
pub use runner::{Arrived, Installed, Job, Jobs, OnSaved, OnShown, Runner, RunnerConfig};
pub use shard::{Fault, Halt};
pub use step::{Executor, InOrder, Step, StepKind};
pub use threads::ShardThreads;
pub use tokens::{JoinToken, Joining, TokenStep};
