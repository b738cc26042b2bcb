//! Commands that run a server, or work with files on this machine and need no server.
//!
//! | subject | modules |
//! |---|---|
//! | servers | `serve`, `dev`, `test_server`, and their log: `logs` |
//! | settings | `config`, `flags`, `environment` |
//! | data directories | `db`, `recover`, `new_cluster` |
//! | generated files | `certificates`, `credentials`, `shell`, and `new_file`, which writes them |

pub(crate) mod certificates;
pub(crate) mod config;
pub(crate) mod credentials;
pub(crate) mod db;
pub(crate) mod dev;
pub(crate) mod environment;
pub(crate) mod flags;
mod logs;
pub(crate) mod new_cluster;
mod new_file;
pub(crate) mod recover;
pub(crate) mod serve;
pub(crate) mod shell;
pub(crate) mod test_server;
