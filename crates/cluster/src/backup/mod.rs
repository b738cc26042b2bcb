//! Backups: one file with the checkpoint of every group, and with the data to verify and restore it.
//!
//! The file is an uncompressed tar: `manifest.json`, one SQLite file for each group, and `SHA256SUMS` for all of them
//! (`archive`). `scheduled` manages a directory of such files.
//!
//! Unless the manifest says otherwise, the checkpoints are a consistent cut ([`base::channel`]), so that no operation
//! between shards is lost or repeated. The node freezes the shards that it leads, steps the others to states that fit
//! (`replica::cut`), and drops delivered operations from the copies (`consistency`).
//!
//! For a `restore` into a running cluster, the log of group 0 records *begin*, which blocks operations, then *commit*
//! or *abort*. Before the commit, every voter receives the data (`transfer`), stores it beside its own (`staging`) and
//! checks that it loads (`test_load`). [`crate::recovery`] restores a backup without a running node.

pub(crate) mod archive;
pub(crate) mod consistency;
pub(crate) mod restore;
pub(crate) mod scheduled;
pub(crate) mod staging;
pub(crate) mod state;
pub(crate) mod test_load;
pub(crate) mod transfer;

pub use archive::{NoBackup, Taken, consistency, inspect, verify, verify_stream};
pub use consistency::Consistency;
pub use scheduled::{kept, trim};
pub use storage::backup::{NewFile, WholeFile};

pub use crate::http::manifest::{Manifest, SavedGroup, Verdict};
