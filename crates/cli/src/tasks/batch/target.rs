//! The batch that a command names.

use clap::Args;
use client::path_segment;

use crate::tasks::call::CallArgs;

pub(super) const BATCHES: &str = "/v1/codeq/batches";

#[derive(Args)]
pub(crate) struct BatchArgs {
    /// Batch ID.
    id: String,
    #[command(flatten)]
    pub(super) call: CallArgs,
}

impl BatchArgs {
    pub(super) fn path(&self, rest: &str) -> String {
        path_of(&self.id, rest)
    }
}

pub(super) fn path_of(id: &str, rest: &str) -> String {
    format!("{BATCHES}/{}{rest}", path_segment(id))
}
