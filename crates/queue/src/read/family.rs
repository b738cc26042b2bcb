//! What a list knows about the batch in its filter, so that it reads few tasks of other batches.

use base::ScheduleTime;
use base::rows::Value;

use crate::read::checkpoint::row;
use crate::types::batches::{BatchId, batch_text};

/// Batches that include the one in a filter and all its descendants. The filter still decides on each task.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Family {
    /// These batches, with the times of their creation.
    Members(Vec<(BatchId, ScheduleTime)>),
    /// A batch without a parent, and all its descendants.
    Outermost(BatchId),
}

impl Family {
    /// Returns the indexes and their groups that contain the tasks, each task once.
    pub(super) fn groups(&self) -> Vec<(&'static str, Vec<u8>)> {
        let group = |id: &BatchId| row(&[Value::Text(&batch_text(id))]);
        match self {
            Family::Members(members) => members.iter().map(|(id, _)| ("batch", group(id))).collect(),
            Family::Outermost(id) => vec![("batch", group(id)), ("outermost", group(id))],
        }
    }

    /// Returns the first and the last time at which one of the batches was created, if they are known.
    pub(super) fn created(&self) -> Option<(ScheduleTime, ScheduleTime)> {
        let Family::Members(members) = self else { return None };
        let times = || members.iter().map(|(_, created_at)| *created_at);
        times().min().zip(times().max())
    }
}
