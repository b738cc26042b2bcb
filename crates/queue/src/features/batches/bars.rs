//! Whether the batch of an ended task forbids its redrive.

use crate::types::batches::{BatchView, Standing};
use crate::types::options::BatchPart;

/// Why a task of a batch must not run again.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RedriveBar {
    /// Its batch was cancelled.
    Cancelled,
    /// Its batch has continued without it.
    Skipped,
    /// Its batch has discarded its run, or that of the task that has added it.
    Superseded,
}

impl RedriveBar {
    /// Returns the reason and the next step, for an error message.
    pub fn reason(self) -> &'static str {
        match self {
            RedriveBar::Cancelled => "the batch of the task is cancelled; create another batch",
            RedriveBar::Skipped => "the batch has skipped the task; run `codeq batch rerun` to include it again",
            RedriveBar::Superseded => {
                "the batch no longer counts this task; `codeq batch tasks` lists the current ones"
            }
        }
    }
}

/// Returns why the task at `part` must not be redriven. `batch` has the tasks from its number on, and is `None` if the
/// batch does not exist.
pub fn redrive_bar(part: &BatchPart, batch: Option<&BatchView>) -> Option<RedriveBar> {
    // Since version 0.5, a batch outlasts every task that it still needs.
    let Some(batch) = batch else { return part.waits_for_room.then_some(RedriveBar::Superseded) };
    let Some(task) = batch.tasks.iter().find(|task| task.number == part.number) else {
        let callback = batch.progress.as_ref()?.callbacks.iter().find(|callback| callback.number == part.number)?;
        return (callback.run > part.run).then_some(RedriveBar::Superseded);
    };
    match task.standing {
        _ if batch.is_cancelled => Some(RedriveBar::Cancelled),
        Standing::Skipped => Some(RedriveBar::Skipped),
        Standing::Outdated | Standing::Lost | Standing::Superseded => Some(RedriveBar::Superseded),
        Standing::Counted | Standing::Blocked => (task.run > part.run).then_some(RedriveBar::Superseded),
    }
}
