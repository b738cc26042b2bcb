//! The creation and deletion of queues.

use super::state::{Model, Queue, QueueState};
use crate::record::{Answer, Rejection};

impl Model {
    /// Returns a queue. A queue exists from its first task, policy or pause until it is deleted.
    pub(super) fn open(&mut self, queue: Queue) -> &mut QueueState {
        if !self.queues.contains_key(&queue) {
            self.open_tenant(queue.0);
            let is_free = |rank: &usize| self.queues.values().all(|other| other.rank != *rank);
            let rank = (0..self.queues.len()).find(is_free).unwrap_or(self.queues.len());
            self.queues.insert(queue, QueueState { rank, ..QueueState::default() });
        }
        self.queues.get_mut(&queue).expect("it is open")
    }

    /// Deletes a queue. Its ended tasks and its idempotency keys remain.
    pub(super) fn delete_queue(&mut self, queue: Queue) -> Result<Answer, Rejection> {
        if self.schedules.keys().any(|(tenant, command, _)| (*tenant, *command) == queue) {
            return Err(Rejection::QueueHasSchedules);
        }
        let stats = self.stats(queue.0, queue.1);
        let has_held = self.held_tasks.iter().any(|held| held.queue() == queue);
        if has_held || stats.ready.iter().sum::<u64>() + stats.delayed + stats.leased + stats.dead > 0 {
            return Err(Rejection::QueueHasTasks);
        }
        self.end_pause(queue);
        self.rule(queue, None, None)?;
        self.queues.remove(&queue);
        self.rounds.retain(|(of, _), _| *of != queue);
        Ok(Answer::Done)
    }
}
