//! What the code above the tasks receives from them: the entry that is being applied, and notice of changes.

use base::machine::WaitKey;
use base::{Index, Stamps};

use crate::state::ids::TaskIds;
use crate::types::create::Create;
use crate::types::id::{TaskId, TaskKey};
use crate::types::options::TaskMetadata;
use crate::types::rejection::Rejection;
use crate::types::signal::Signal;
use crate::types::task::TaskView;

/// The entry that is being applied, and the way to its effects.
pub(crate) struct Context<'a> {
    /// The index of the entry.
    pub(crate) index: Index,
    /// The clocks of the entry, forced to be non-decreasing.
    pub(crate) clocks: Stamps,
    pub(crate) ids: &'a TaskIds,
    pub(super) effects: &'a mut EffectBuffer,
}

impl Context<'_> {
    /// Reports something to the node.
    pub(crate) fn signal(&mut self, signal: Signal) {
        self.effects.signals.push(signal);
    }

    /// Resumes the requests that wait for `key`.
    pub(crate) fn wake(&mut self, key: WaitKey) {
        self.effects.woken.push(key);
    }
}

/// The fields of [`base::machine::Effects`], whose type names the state machine.
#[derive(Default)]
pub(crate) struct EffectBuffer {
    pub(crate) woken: Vec<WaitKey>,
    pub(crate) signals: Vec<Signal>,
}

/// Follows the ends of tasks, in the entry that causes them. Only functions that can create, end, redrive or delete a
/// task take an observer.
pub(crate) trait TaskObserver {
    /// A task has ended. Its record is in `slice`.
    fn on_ended(&mut self, task: &TaskView, slice: u32, ctx: &mut Context<'_>);

    /// The ended task `record` is about to be redriven, and will have `options`.
    fn before_redrive(&mut self, record: &TaskView, options: &mut TaskMetadata);

    /// A task is live again.
    fn on_redriven(&mut self, task: &TaskView, ctx: &mut Context<'_>);

    /// A delayed or ready task is about to be deleted.
    fn before_delete(&mut self, task: &TaskView, ctx: &mut Context<'_>);

    /// A live or ended task was deleted.
    fn on_deleted(&mut self, task: TaskKey);

    /// Returns whether `slice` must stay, even if its retention time is over.
    fn holds_slice(&self, slice: u32) -> bool;

    /// The ended tasks in `slice` were deleted, because their retention time is over.
    fn on_slice_dropped(&mut self, slice: u32);

    /// Checks that a new task of `tenant` may start a batch.
    fn check_new_batch(&self, tenant: &str) -> Result<(), Rejection>;

    /// `create` has created `task`, which starts a batch.
    fn on_batch_started(&mut self, task: TaskId, create: &Create<'_>, ctx: &Context<'_>);

    /// Returns whether `task` has started a batch that has not ended.
    fn has_running_batch(&self, task: TaskId) -> bool;
}
