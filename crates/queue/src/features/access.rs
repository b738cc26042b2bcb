//! The ways in which a feature reaches tasks. None gives it the [`TaskStore`] or another feature.

use std::sync::Arc;

use base::Index;

use crate::format::events::EventBuffer;
use crate::rules::annotate::Annotation;
use crate::rules::edit::{Saved, edit_delayed};
use crate::rules::limits::{is_full, reached_limit};
use crate::rules::{annotate, cancel, create, delete, redrive};
use crate::task::context::{Context, TaskObserver};
use crate::task::store::TaskStore;
use crate::types::batches::RoomLimit;
use crate::types::bulk::{BulkId, Hold};
use crate::types::callbacks::Resend;
use crate::types::create::Create;
use crate::types::id::{TaskId, TaskKey};
use crate::types::op::Op;
use crate::types::outcome::Outcome;
use crate::types::rejection::Rejection;
use crate::types::stats::Depth;

/// Creates and changes tasks under the same rules as the operations of clients.
pub(crate) struct TaskControl<'a, O> {
    store: &'a mut TaskStore,
    observer: &'a mut O,
}

impl<'a, O: TaskObserver> TaskControl<'a, O> {
    pub(crate) fn new(store: &'a mut TaskStore, observer: &'a mut O) -> TaskControl<'a, O> {
        TaskControl { store, observer }
    }

    pub(super) fn context(&mut self) -> Context<'_> {
        self.store.context()
    }

    pub(super) fn events(&mut self) -> &mut EventBuffer {
        self.store.events()
    }

    pub(super) fn create(&mut self, create: &Create<'_>) -> Result<Outcome, Rejection> {
        create::create(self.store, create, self.observer)
    }

    /// Returns whether a task, or the batch that it has started, has not ended.
    pub(super) fn is_unfinished(&self, tenant: &str, task: TaskId) -> bool {
        self.store.live(tenant, task.key).is_some() || self.observer.has_running_batch(task)
    }

    /// Redrives, cancels or deletes one task, or edits a delayed one. Rejects other operations.
    pub(super) fn change(&mut self, op: &Op<'_>) -> Result<Outcome, Rejection> {
        match op {
            Op::Readmit(op) => redrive::readmit(self.store, op, self.observer),
            Op::Redrive(op) => redrive::redrive(self.store, op, self.observer),
            Op::Edit(op) => edit_delayed(self.store, op, Saved::Keep),
            Op::Rewrite(op) => edit_delayed(self.store, op, Saved::Clear),
            Op::Cancel { tenant, task, reason, force } => {
                cancel::cancel(self.store, tenant, *task, reason, *force, self.observer)
            }
            Op::Delete(op) => delete::delete(self.store, op, self.observer),
            _ => Err(Rejection::OperationState),
        }
    }

    /// Returns the limit that keeps an ended task out of its queue now.
    pub(super) fn hold_of(&self, task: TaskKey) -> Option<Hold> {
        redrive::hold_of(self.store, task)
    }

    /// Names a bulk operation as the reason in the histories of the tasks that the current operation changes.
    pub(super) fn act_for_bulk(&mut self, id: BulkId) {
        self.store.act_for_bulk(id);
    }

    /// Returns the sum of `count` over the queues `commands` of a tenant, or over all its queues if `commands` is
    /// empty.
    pub(super) fn count(&self, tenant: &str, commands: &[&str], count: impl Fn(Depth) -> u64) -> u64 {
        let tasks = self.store.tasks();
        let Some(tenant) = tasks.tenant(tenant) else { return 0 };
        let of = |queue: &u32| count(tasks.queue(*queue).depth());
        if commands.is_empty() {
            tenant.queues.values().map(of).sum()
        } else {
            commands.iter().filter_map(|command| tenant.queues.get(*command)).map(of).sum()
        }
    }

    /// Truncates a text to the limit for errors.
    pub(super) fn truncate_error<'t>(&self, text: &'t str) -> &'t str {
        self.store.truncate_error(text)
    }
}

/// Finds ended tasks and adds to their histories. It cannot end a task, so a feature that observes tasks can use it.
pub(crate) struct TaskRecords<'a> {
    store: &'a mut TaskStore,
}

impl<'a> TaskRecords<'a> {
    pub(crate) fn new(store: &'a mut TaskStore) -> TaskRecords<'a> {
        TaskRecords { store }
    }

    pub(super) fn context(&mut self) -> Context<'_> {
        self.store.context()
    }

    pub(super) fn is_live(&self, tenant: &str, task: TaskKey) -> bool {
        self.store.live(tenant, task).is_some()
    }

    /// Returns the slice of an ended task. `None` if its retention time is over.
    pub(super) fn slice_of(&self, resend: &Resend<'_>) -> Option<u32> {
        let (store, Resend { tenant, command, task, ended, slice, .. }) = (&*self.store, *resend);
        match (store.ended().redrivable.get(&task.0), slice) {
            (Some(place), _) => (*place.queue.tenant == *tenant).then_some(place.slice),
            (None, Some(number)) => store.ended().slices.iter().any(|slice| slice.number == number).then_some(number),
            (None, None) => store.queue_id(tenant, command).and_then(|queue| store.slice_of_completed(queue, ended)),
        }
    }

    pub(super) fn annotate(&mut self, annotation: &Annotation<'_>) -> Result<(), Rejection> {
        annotate::annotate(self.store, annotation)
    }
}

/// Shows which queues can take a task. It changes nothing.
#[derive(Clone, Copy)]
pub(crate) struct QueueRoom<'a> {
    store: &'a TaskStore,
}

impl<'a> QueueRoom<'a> {
    pub(crate) fn new(store: &'a TaskStore) -> QueueRoom<'a> {
        QueueRoom { store }
    }

    pub(super) fn tenant(self, queue: u32) -> &'a Arc<str> {
        &self.store.tasks().queue(queue).tenant
    }

    pub(super) fn command(self, queue: u32) -> &'a str {
        &self.store.tasks().queue(queue).command
    }

    /// Returns the limit that refuses a new task of a queue.
    pub(super) fn reached_limit(self, queue: u32) -> Option<RoomLimit> {
        reached_limit(self.store, queue)
    }

    pub(super) fn is_full(self, queue: u32) -> bool {
        is_full(self.store, queue)
    }

    pub(super) fn is_below_quota(self, tenant: &str) -> bool {
        self.store.quota(tenant).check_task().is_ok()
    }

    pub(super) fn live_tasks(self, queue: u32) -> u64 {
        let depth = self.store.tasks().queue(queue).depth();
        depth.ready_total() + depth.delayed + depth.leased
    }

    /// Returns the queues whose tasks or policies have changed after an entry. `None` if this replica does not know.
    pub(super) fn changed_after(self, entry: Index) -> Option<impl Iterator<Item = u32>> {
        Some(self.store.queue_changes().later(entry)?.map(|(_, queue)| queue as u32))
    }
}
