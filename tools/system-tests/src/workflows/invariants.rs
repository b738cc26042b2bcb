//! The rules for a task that enters its queue, whether it is new or redriven.

use anyhow::Result;

use crate::workflows::plan::{CALLBACKS, Plan};
use crate::workflows::property::Property;
use crate::workflows::view::{Room, Task, View};

/// The views before and after one action.
pub(super) struct Change<'a> {
    pub(super) before: &'a View,
    pub(super) after: &'a View,
}

impl Change<'_> {
    pub(super) fn entered(&self) -> impl Iterator<Item = &Task> {
        self.after.live().filter(|task| !self.before.is_live(&task.id))
    }

    /// Also holds before the server has settled.
    pub(super) fn check_cancellation(&self) -> Result<()> {
        self.entered().filter(|task| task.is_member()).try_for_each(|task| {
            let is_cancelled = self.before.batch(&task.batch).is_ok_and(|batch| batch.state() == "CANCELLED");
            Property::Cancellation.check(!is_cancelled, || format!("{task:?} is live"))
        })
    }

    pub(super) fn check_unique_key(&self, plan: &Plan) -> Result<()> {
        let holders: Vec<&Task> = self.after.live().filter(|task| plan.steps[task.step].is_unique).collect();
        Property::Uniqueness.check(holders.len() <= 1, || format!("{holders:?} are live"))
    }

    /// Callbacks can exceed the limits, and so can tasks that return from an attempt.
    pub(super) fn check_limits(&self, room: &Room) -> Result<()> {
        let limited = || self.after.live().filter(|task| task.queue != CALLBACKS);
        for Task { queue, .. } in self.entered() {
            let pending = limited().filter(|task| task.queue == *queue && task.is_pending());
            let pending = pending.filter(|task| !self.before.task(&task.id).is_some_and(Task::is_leased)).count();
            let fits = room.features.max_pending.is_none_or(|max| pending <= max);
            Property::Limits.check(fits, || format!("{pending} tasks of {queue} exceed maxPending"))?;
            let live = limited().filter(|task| room.shares_quota(task, queue)).count();
            let fits = room.features.max_tasks.is_none_or(|max| live <= max);
            Property::Limits.check(fits, || format!("{live} tasks in the shard of {queue} exceed maxTasks"))?;
        }
        Ok(())
    }
}
