//! Runs real servers as processes, for tests and xtask: starts, stops, pauses and kills them, and sends them requests.

mod commands;
mod folders;
mod http;
mod process;
mod server;
mod test_server;
mod waiting;

pub use commands::{ended, install, printed, require};
pub use folders::{Folder, root, target};
pub use http::{Answer, Client, Unknown, ask};
pub use nix::sys::signal::Signal;
pub use process::{End, Process, processor_seconds, status_bytes};
pub use server::{Server, spawn, start};
pub use test_server::TestServer;
pub use waiting::{PATIENCE, TIMED, check_duration, eventually, eventually_async, free_addrs, is_timed, until};
