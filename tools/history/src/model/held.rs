//! The tasks of batches that wait for room in their queues. Each release examines all of them.

use queue::batches::{BatchId, BatchOp, Held, Report, RoomLimit};
use queue::op::Create;
use queue::options::BatchPart;
use queue::{Outcome, Rejection, State};

use super::state::exchange::{batch_of, home_of, to_home};
use super::state::{HeldTask, Model, Queue};

/// Size of the released tasks after which an entry releases no more, in bytes.
const RELEASE_BYTES_MAX: u32 = 1 << 20;

impl<'a> Model<'a> {
    /// Creates a task that a batch has sent, unless its queue has no room or other tasks wait for it.
    pub(super) fn receive(&mut self, create: &Create<'a>, bytes: u32) {
        let queue = (create.tenant, create.command);
        let last = self.held_tasks.iter().rfind(|held| held.queue() == queue);
        let limit = self.reached_limit(queue).or(last.map(|held| held.report.limit));
        let Some((part, limit)) = part_of(create).filter(|part| part.waits_for_room).zip(limit) else {
            return self.create_part(create);
        };
        let (id, number) = (batch_of(part), part.number);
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
            let Some(limit) = self.reached_limit(released.queue()) else { continue };
            let next = self.held_tasks.iter_mut().find(|held| held.queue() == released.queue());
            if let Some(next) = next.filter(|next| next.report.limit != limit) {
                next.report.limit = limit;
                let report = next.report;
                self.report_held(report);
            }
        }
    }

    fn reached_limit(&self, queue: Queue<'a>) -> Option<RoomLimit> {
        self.check_room(queue).err().map(|rejection| match rejection {
            Rejection::QueueFull => RoomLimit::Pending,
            Rejection::TaskQuota { .. } => RoomLimit::Tasks,
            _ => RoomLimit::Bytes,
        })
    }

    /// Tenants take turns in the order of their names. Within a tenant, the queue with the fewest live tasks comes
    /// first, then the oldest task.
    fn next_held(&self, last_tenant: Option<&'a str>) -> Option<usize> {
        let fits = |place: &usize| {
            let (tenant, command) = self.held_tasks[*place].queue();
            let is_awaited = self.operations.iter().any(|operation| operation.awaits(tenant, command));
            !is_awaited && self.check_room((tenant, command)).is_ok()
        };
        (0..self.held_tasks.len()).filter(fits).min_by_key(|place| {
            let (tenant, command) = self.held_tasks[*place].queue();
            let depth = self.depth((tenant, command));
            let had_turn = last_tenant.is_some_and(|last| tenant <= last);
            (had_turn, tenant, depth.ready.iter().sum::<u64>() + depth.delayed + depth.leased)
        })
    }

    pub(super) fn withdraw(&mut self, id: BatchId, number: u32) {
        if let Some(part) = self.take_held(id, number).as_ref().and_then(|held| part_of(&held.create)) {
            let report = Report { state: Some(State::Cancelled), ..Report::default() };
            self.report_part(part, report);
        }
    }

    fn take_held(&mut self, id: BatchId, number: u32) -> Option<HeldTask<'a>> {
        let place = self.held_tasks.iter().position(|held| (held.report.id, held.report.number) == (id, number))?;
        Some(self.held_tasks.remove(place))
    }

    fn create_part(&mut self, create: &Create<'a>) {
        if let (Ok(Outcome::Created(new)), Some(part)) = (self.create(create), part_of(create)) {
            self.report_part(part, Report { task: Some(new.id), ..Report::default() });
        }
    }

    fn report_held(&mut self, held: Held) {
        if home_of(held.id) == self.shard {
            self.hear_held(&held);
        } else {
            self.exchange.send(to_home(held.id, BatchOp::Held(held)));
        }
    }
}

fn part_of<'c>(create: &'c Create<'_>) -> Option<&'c BatchPart> {
    create.options.as_ref()?.batch.as_deref()
}
