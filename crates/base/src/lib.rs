//! Types that all other crates use: ids, time, seeded randomness, checksums, limits, the byte codec, the rows of a
//! checkpoint, the parser for text files that users save, the removal of colour codes, and the interface between a
//! state machine and its replica.
//!
//! This crate does not depend on tasks, logs or sockets. It reads no clock: time is an argument.

pub mod channel;
pub mod checksum;
pub mod codec;
pub mod colour;
pub mod ids;
pub mod limits;
pub mod log;
pub mod machine;
pub mod map;
pub mod rng;
pub mod rows;
pub mod rowstore;
pub mod text;
pub mod time;

pub use ids::{Incarnation, Index, Position, ShardId, Term, is_node_name};
pub use time::{LeaseTime, Millis, Mono, ScheduleTime, Stamps};
