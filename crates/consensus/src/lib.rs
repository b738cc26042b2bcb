//! One Raft group as a value: messages and ticks go in, work comes out. No other crate uses the `raft` crate.
//!
//! The `raft` crate is used unmodified. This crate adds what it leaves to its user:
//!
//! - its only source of randomness, the election timeout, is set from a seed after every step ([`timeouts`]);
//! - messages and entries have our own encoding instead of protobuf, and proposals have none ([`codec`]);
//! - the followers of a leader whose connections have closed elect at once ([`Group::on_closed`]);
//! - [`Work`] separates messages that can be sent before a sync from those that must wait for it;
//! - the entries after a snapshot wait on disk for its recipient (`group/spills.rs`);
//! - guards against the known faults of that crate (`group/guards.rs`, `group/reads.rs` and `group/syncs.rs`).
//!
//! The group does not interpret the operations in its entries.

pub mod codec;
mod configuration;
mod entry_kinds;
mod events;
mod group;
mod log;
mod role;
mod spill;
mod timeouts;
mod unsynced;
mod vacancy;

pub use codec::{Message, SnapshotOf};
pub use configuration::{Configuration, MemberChange, decode_changes};
pub use events::{Cause, EventKind, GroupEvent, Reason, StepDown, VoteResponse, Won};
pub use group::{Group, GroupConfig, LostLog, NotLeader, Progress, Refused, Restored, Status, Ticket, Work};
pub use role::Role;
