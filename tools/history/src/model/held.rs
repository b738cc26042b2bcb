//! The tasks of batches that wait for room in their queues. Each release examines all of them.

use super::state::exchange::{home_of, to_home};
use super::state::{HeldTask, Model};
use crate::record::{Answer, BatchCall, Create, Held, Name, Report, State};

/// Size of the released tasks after which an entry releases no more, in bytes.
const RELEASE_BYTES_MAX: u64 = 1 << 20;

impl Model {
    /// Stores the name of a tenant. Tenants receive room in the order of their names.
    pub fn learn_tenant(&mut self, tenant: Name, text: String) {
        self.tenant_texts.insert(tenant, text);
    }

    /// Creates a task that a batch has sent, unless its queue has no room or other tasks wait for it.
    pub(super) fn receive(&mut self, create: &Create, bytes: u64) {
        let (options, queue) = (create.options.values(), (create.tenant, create.command));
        let last = self.held_tasks.iter().rfind(|held| held.queue() == queue);
        let limit = self.check_room(queue).err().or(last.map(|held| held.report.limit));
        let Some(((id, number), limit)) = options.part.zip(limit).filter(|_| options.waits_for_room) else {
            return self.create_part(create);
        };
        self.open(queue);
        self.take_held(id, number);
        let report = Held { id, number, limit, bytes };
        self.held_tasks.push(HeldTask { create: create.clone(), report });
        self.report_held(report);
    }

    /// Creates the tasks that fit at the start of an entry.
    pub(super) fn release_held(&mut self) {
        let (mut last_tenant, mut bytes) = (None, 0);
        for _ in 0..self.batch_limits.step {
            let Some(place) = self.next_held(last_tenant).filter(|_| bytes < RELEASE_BYTES_MAX) else { return };
            let released = self.held_tasks.remove(place);
            last_tenant = Some(released.create.tenant);
            bytes += released.report.bytes;
            self.create_part(&released.create);
            let Err(limit) = self.check_room(released.queue()) else { continue };
            let next = self.held_tasks.iter_mut().find(|held| held.queue() == released.queue());
            if let Some(next) = next.filter(|next| next.report.limit != limit) {
                next.report.limit = limit;
                let report = next.report;
                self.report_held(report);
            }
        }
    }

    /// Tenants take turns. Within a tenant, the queue with the fewest live tasks comes first, then the oldest task.
    fn next_held(&self, last_tenant: Option<Name>) -> Option<usize> {
        let text = |tenant: Name| (self.tenant_texts.get(&tenant), tenant);
        let fits = |place: &usize| {
            let (tenant, command) = self.held_tasks[*place].queue();
            let is_awaited = self.operations.iter().any(|operation| operation.awaits(tenant, command));
            !is_awaited && self.check_room((tenant, command)).is_ok()
        };
        (0..self.held_tasks.len()).filter(fits).min_by_key(|place| {
            let (tenant, command) = self.held_tasks[*place].queue();
            let stats = self.stats(tenant, command);
            let had_turn = last_tenant.is_some_and(|last| text(tenant) <= text(last));
            (had_turn, text(tenant), stats.ready.iter().sum::<u64>() + stats.delayed + stats.leased)
        })
    }

    pub(super) fn withdraw(&mut self, id: u64, number: u32) {
        if let Some(held) = self.take_held(id, number) {
            let report = Report { state: Some(State::Cancelled), ..Report::default() };
            self.report_part(&held.create.options.values(), report);
        }
    }

    fn take_held(&mut self, id: u64, number: u32) -> Option<HeldTask> {
        let place = self.held_tasks.iter().position(|held| (held.report.id, held.report.number) == (id, number))?;
        Some(self.held_tasks.remove(place))
    }

    fn create_part(&mut self, create: &Create) {
        if let Ok(Answer::Created { task, .. }) = self.create(create) {
            self.report_part(&create.options.values(), Report { task: Some(task), ..Report::default() });
        }
    }

    fn report_held(&mut self, held: Held) {
        if home_of(held.id) == self.shard {
            self.hear_held(&held);
        } else {
            self.exchange.send(to_home(held.id, BatchCall::Held(held)));
        }
    }
}
