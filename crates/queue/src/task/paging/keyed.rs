//! Which tasks with keys can leave memory, and what stays of them.

use crate::state::packed::Field;
use crate::state::queue::Queue;
use crate::state::task::{Stage, Task};
use crate::task::store::TaskStore;
use crate::types::edition::Edition;

/// The number of ready tasks of a key that stay in memory without a weight: the listed one, and the front of its line.
const STAYING_PER_KEY: u64 = 4;

impl TaskStore {
    /// Returns whether its keys keep a task in memory.
    pub(in crate::task) fn is_pinned_by_keys(&self, task: &Task) -> bool {
        let can_leave = || match task.stage {
            Stage::Ready { .. } => false,
            _ if self.has_turn(task) => false,
            Stage::Delayed(_) | Stage::Leased(_) => true,
            Stage::Held => {
                self.tasks.queue(task.queue).ready() > self.usual_head(task.queue) && !self.is_at_front(task)
            }
        };
        // Under the earlier rules, a claim can pass any number of turns.
        task.has_keys() && !(self.edition >= Edition::V6 && can_leave())
    }

    /// Counts a task with keys that is paged out, or that returns.
    pub(in crate::task) fn count_paged_keys(&mut self, task: &Task, leaves: bool) {
        let change = |count: &mut u64| *count = if leaves { *count + 1 } else { count.saturating_sub(1) };
        if matches!(task.stage, Stage::Held) {
            change(&mut self.keyed(task.queue).paged);
            self.paging.queues.insert(task.queue);
            return;
        }
        // With both keys, a task stays only at the front of its turn, or with the turn.
        let (kind, name) = match (task.text(Field::OrderingKey), task.text(Field::FairnessKey)) {
            _ if task.lease().is_some() => return,
            (Some(name), _) => ("turn", name),
            (None, Some(name)) => ("lane", name),
            (None, None) => return,
        };
        let (delayed, key) = (&mut self.keyed(task.queue).paged_delayed, [kind, name]);
        let rank = if leaves { delayed.by_key.add(&key) } else { delayed.by_key.remove(&key) };
        change(&mut delayed.tasks);
        if rank <= STAYING_PER_KEY {
            change(&mut delayed.staying);
        }
    }

    /// Returns the sum of [`Queue::due_bytes`].
    pub(crate) fn memory_of_due_keys(&self) -> u64 {
        self.paging.queues.iter().filter_map(|queue| self.tasks.queues.get(*queue)).map(Queue::due_bytes).sum()
    }
}
