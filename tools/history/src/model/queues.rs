//! The creation and deletion of queues.

use queue::{Outcome, Rejection};

use super::state::{Model, Queue, QueueState};

impl<'a> Model<'a> {
    /// Returns a queue. A queue exists from its first task, policy or pause until it is deleted.
    pub(super) fn open(&mut self, queue: Queue<'a>) -> &mut QueueState<'a> {
        if !self.queues.contains_key(&queue) {
            self.open_tenant(queue.0);
            let is_free = |rank: &usize| self.queues.values().all(|other| other.rank != *rank);
            let rank = (0..self.queues.len()).find(is_free).unwrap_or(self.queues.len());
            self.queues.insert(queue, QueueState { rank, ..QueueState::default() });
        }
        self.queues.get_mut(&queue).expect("it is open")
    }

    /// Deletes a queue. Its ended tasks and its idempotency keys remain.
    pub(super) fn delete_queue(&mut self, queue: Queue<'a>) -> Result<Outcome, Rejection> {
        if self.schedules.keys().any(|(tenant, command, _)| (*tenant, *command) == queue) {
            return Err(Rejection::QueueHasSchedules);
        }
        let depth = self.depth(queue);
        let has_held = self.held_tasks.iter().any(|held| held.queue() == queue);
        if has_held || depth.ready.iter().sum::<u64>() + depth.delayed + depth.leased + depth.dead > 0 {
            return Err(Rejection::QueueHasTasks);
        }
        self.end_pause(queue);
        self.rule(queue, None, None)?;
        self.queues.remove(&queue);
        self.rounds.retain(|(of, _), _| *of != queue);
        Ok(Outcome::Done)
    }
}
