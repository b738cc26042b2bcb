//! The two ways in which a feature reaches tasks. Neither gives it the [`TaskStore`] or another feature.

use base::ScheduleTime;

use crate::format::events::EventBuffer;
use crate::rules::annotate::Annotation;
use crate::rules::{annotate, cancel, create, delete, redrive};
use crate::task::context::{Context, TaskObserver};
use crate::task::store::TaskStore;
use crate::types::bulk::BulkId;
use crate::types::create::Create;
use crate::types::id::TaskKey;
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

    pub(super) fn is_live(&self, tenant: &str, task: TaskKey) -> bool {
        self.store.live(tenant, task).is_some()
    }

    /// Redrives, cancels or deletes one task. Returns false if `op` is rejected, or is another operation.
    pub(super) fn change(&mut self, op: &Op<'_>) -> bool {
        match op {
            Op::Redrive(op) => redrive::redrive(self.store, op, self.observer).is_ok(),
            Op::Cancel { tenant, task, reason, force } => {
                cancel::cancel(self.store, tenant, *task, reason, *force, self.observer).is_ok()
            }
            Op::Delete(op) => delete::delete(self.store, op, self.observer).is_ok(),
            _ => false,
        }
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

    /// Returns the slice of a task that ended at the time `ended`. `None` if its retention time is over.
    pub(super) fn slice_of(&self, tenant: &str, command: &str, task: TaskKey, ended: ScheduleTime) -> Option<u32> {
        let store = &*self.store;
        match store.ended().redrivable.get(&task.0) {
            Some(place) => Some(place.slice).filter(|_| *place.queue.tenant == *tenant),
            None => store.queue_id(tenant, command).and_then(|queue| store.slice_of_completed(queue, ended)),
        }
    }

    pub(super) fn annotate(&mut self, annotation: &Annotation<'_>) -> Result<(), Rejection> {
        annotate::annotate(self.store, annotation)
    }
}
