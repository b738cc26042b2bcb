//! Ready tasks in claim order. Each queue has ten FIFO lists, one for each priority. The tasks themselves contain the
//! links, so adding and removing a task takes the same time for any backlog. The queues of a tenant that have ready
//! tasks take turns.

use crate::state::limiter::Access;
use crate::state::task::{Slot, Stage};
use crate::task::store::TaskStore;

impl TaskStore {
    /// Appends a task to the ready list of its queue and priority. `place` must be greater than that of every ready
    /// task.
    pub(super) fn push_ready(&mut self, slot: Slot, place: u64) {
        let task = self.tasks.get(slot);
        let queue = task.queue;
        let priority = usize::from(task.priority);
        let tail = self.tasks.queues[queue as usize].lists[priority].tail;
        self.tasks.slab.get_mut(slot).stage = Stage::Ready { place, before: tail, after: Slot::NONE };
        let entry = &mut self.tasks.queues[queue as usize];
        let list = &mut entry.lists[priority];
        list.tail = slot;
        list.length += 1;
        if entry.limiter.is_none() && entry.access == Access::Everyone {
            entry.offered += 1;
            self.tasks.tenants[entry.owner as usize].ready += 1;
        } else {
            self.offer(queue);
        }
        if tail == Slot::NONE {
            let entry = &mut self.tasks.queues[queue as usize];
            entry.lists[priority].head = slot;
            if entry.access == Access::Everyone {
                self.take_turn(queue, priority);
            }
        } else {
            match &mut self.tasks.slab.get_mut(tail).stage {
                Stage::Ready { after, .. } => *after = slot,
                _ => panic!("a ready list links ready tasks"),
            }
        }
    }

    /// Removes a ready task from any position of its list.
    pub(super) fn unlink_ready(&mut self, slot: Slot) {
        let task = self.tasks.get(slot);
        let queue = task.queue;
        let priority = usize::from(task.priority);
        let Stage::Ready { before, after, .. } = task.stage else { panic!("only a ready task is in a ready list") };
        let has_turn = before == Slot::NONE && self.tasks.queues[queue as usize].access == Access::Everyone;
        if has_turn {
            self.give_up_turn(queue, priority);
        }
        for (neighbour, is_before) in [(before, true), (after, false)] {
            if neighbour == Slot::NONE {
                let list = &mut self.tasks.queues[queue as usize].lists[priority];
                *(if is_before { &mut list.head } else { &mut list.tail }) = if is_before { after } else { before };
            } else {
                match &mut self.tasks.slab.get_mut(neighbour).stage {
                    Stage::Ready { after: link, .. } if is_before => *link = after,
                    Stage::Ready { before: link, .. } => *link = before,
                    _ => panic!("a ready list links ready tasks"),
                }
            }
        }
        let entry = &mut self.tasks.queues[queue as usize];
        entry.lists[priority].length -= 1;
        let is_left = entry.lists[priority].length > 0;
        if entry.limiter.is_none() && entry.access == Access::Everyone {
            entry.offered -= 1;
            self.tasks.tenants[entry.owner as usize].ready -= 1;
        } else {
            self.offer(queue);
        }
        if has_turn && is_left {
            self.take_turn(queue, priority);
        }
    }

    /// Adds a list to the current round. Called before the list receives its first task.
    pub(super) fn join_round(&mut self, queue: u32, priority: usize) {
        let entry = &mut self.tasks.queues[queue as usize];
        let served = self.tasks.tenants[entry.owner as usize].turns[priority].round;
        let list = &mut entry.lists[priority];
        if list.length == 0 {
            list.round = list.round.max(served);
        }
    }

    /// Adds a list that is not empty to the turns of its tenant.
    pub(super) fn take_turn(&mut self, queue: u32, priority: usize) {
        let place = self.head_place(queue, priority);
        let entry = &mut self.tasks.queues[queue as usize];
        let turns = &mut self.tasks.tenants[entry.owner as usize].turns[priority];
        turns.waiting.insert((entry.lists[priority].round, place, queue));
    }

    pub(super) fn give_up_turn(&mut self, queue: u32, priority: usize) {
        let place = self.head_place(queue, priority);
        let entry = &self.tasks.queues[queue as usize];
        let known = self.tasks.tenants[entry.owner as usize].turns[priority].waiting.remove(&(
            entry.lists[priority].round,
            place,
            queue,
        ));
        assert!(known, "a list with a head has its turn");
    }

    pub(super) fn head_place(&self, queue: u32, priority: usize) -> u64 {
        match self.tasks.get(self.tasks.queues[queue as usize].lists[priority].head).stage {
            Stage::Ready { place, .. } => place,
            _ => panic!("the head of a ready list is ready"),
        }
    }
}
