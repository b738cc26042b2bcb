//! Work on data directories whose node does not run.
//!
//! [`recovery`] turns a backup, or the data of a lone survivor, into a new cluster of one with a new incarnation. No
//! lease survives that. [`salvage`] drops the damaged rows of a checkpoint that has no intact copy.

pub mod recovery;
pub mod salvage;
