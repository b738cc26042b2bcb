//! Takes the tasks that batches send to the queues of this shard: creates or holds each, and reports to its batch.

use crate::features::access::QueueRoom;
use crate::features::batches::update::batch_of;
use crate::features::held::HeldTasks;
use crate::features::list::Observers;
use crate::format::create::decode_creation;
use crate::rules::create;
use crate::task::store::TaskStore;
use crate::types::batches::{BatchId, Held};
use crate::types::create::Create;

/// What the arrival of a task changes. It connects features, and has no state of its own.
pub(crate) struct Arrival<'a> {
    pub(crate) store: &'a mut TaskStore,
    pub(crate) held: &'a mut HeldTasks,
    pub(crate) observers: &'a mut Observers,
}

impl Arrival<'_> {
    /// Creates a task, or holds its `encoded` form.
    pub(crate) fn receive(&mut self, task: &Create<'_>, encoded: &[u8]) {
        if let Some((id, part)) = batch_of(task.options.as_deref())
            && part.waits_for_room
            && let Some(queue) = self.store.open_queue(task.tenant, task.command)
            && let Some(limit) = self.held.obstacle(queue, QueueRoom::new(self.store))
        {
            let report = Held { id, number: part.number, limit, bytes: encoded.len() as u32 };
            self.held.hold(queue, report, encoded, QueueRoom::new(self.store));
            self.observers.update_batches(&self.store.context()).report_held(report);
        } else {
            self.create(task);
        }
    }

    /// Creates the held tasks that fit, up to the limits of an entry.
    pub(crate) fn release(&mut self) {
        let (entry, step) = (self.store.entry().index, self.observers.batches.limits.step);
        let mut release = self.held.begin_release(entry, step, QueueRoom::new(self.store));
        while let Some((queue, encoded)) = self.held.release(&mut release, QueueRoom::new(self.store)) {
            self.create(&decode_creation(&encoded).expect("it was decoded before"));
            if let Some(report) = self.held.on_released(queue, QueueRoom::new(self.store)) {
                self.observers.update_batches(&self.store.context()).report_held(report);
            }
        }
    }

    /// Drops a held task. If it has entered its queue meanwhile, its batch receives that report and cancels it.
    pub(crate) fn withdraw(&mut self, id: BatchId, number: u32) {
        let Some(encoded) = self.held.withdraw(id, number, QueueRoom::new(self.store)) else { return };
        let task = decode_creation(&encoded).expect("it was decoded before");
        if let Some((_, part)) = batch_of(task.options.as_deref()) {
            self.observers.update_batches(&self.store.context()).report_withdrawal(id, part);
        }
    }

    fn create(&mut self, task: &Create<'_>) {
        let Some((id, part)) = batch_of(task.options.as_deref()) else { return };
        let outcome = create::create(self.store, task, &mut *self.observers);
        self.observers.update_batches(&self.store.context()).report_creation(id, part, &outcome);
    }
}
