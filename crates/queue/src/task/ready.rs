//! Ready tasks in claim order. Each queue has ten FIFO lists, one for each priority. The tasks themselves contain the
//! links, so adding and removing a task takes the same time for any backlog. The queues of a tenant that have ready
//! tasks take turns.

use crate::state::limiter::Access;
use crate::state::queue::List;
use crate::state::task::{Slot, Stage};
use crate::task::store::TaskStore;

const ARE_READY: &str = "a ready list links ready tasks";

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
            entry.publish_supply();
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
            *self.links(tail).1 = slot;
        }
    }

    /// Removes a ready task from any position of its list.
    pub(super) fn unlink_ready(&mut self, slot: Slot) {
        let task = self.tasks.get(slot);
        let queue = task.queue;
        let priority = usize::from(task.priority);
        let Stage::Ready { before, .. } = task.stage else { panic!("only a ready task is in a ready list") };
        let has_turn = before == Slot::NONE && self.tasks.queues[queue as usize].access == Access::Everyone;
        if has_turn {
            self.give_up_turn(queue, priority);
        }
        self.unlink(slot);
        let entry = &mut self.tasks.queues[queue as usize];
        let is_left = entry.lists[priority].length > 0;
        if entry.limiter.is_none() && entry.access == Access::Everyone {
            entry.offered -= 1;
            entry.publish_supply();
            self.tasks.tenants[entry.owner as usize].ready -= 1;
        } else {
            self.offer(queue);
        }
        if has_turn && is_left {
            self.take_turn(queue, priority);
        }
    }

    /// Removes a task from its list, and changes nothing else.
    pub(super) fn unlink(&mut self, slot: Slot) {
        let Stage::Ready { before, after, .. } = self.tasks.get(slot).stage else { panic!("{ARE_READY}") };
        self.list_of(slot).length -= 1;
        self.join(slot, before, after);
    }

    /// Inserts a ready task into its list behind `before`, and changes nothing else.
    pub(super) fn link_after(&mut self, before: Slot, slot: Slot) {
        let Stage::Ready { after, .. } = self.tasks.get(before).stage else { panic!("{ARE_READY}") };
        self.list_of(slot).length += 1;
        self.join(slot, before, slot);
        self.join(slot, slot, after);
    }

    /// Makes two tasks neighbours in the list of the task `of`. Each can be the end of the list.
    #[inline]
    fn join(&mut self, of: Slot, first: Slot, second: Slot) {
        *(if first == Slot::NONE { &mut self.list_of(of).head } else { self.links(first).1 }) = second;
        *(if second == Slot::NONE { &mut self.list_of(of).tail } else { self.links(second).0 }) = first;
    }

    fn list_of(&mut self, slot: Slot) -> &mut List {
        let task = self.tasks.slab.get(slot);
        &mut self.tasks.queues[task.queue as usize].lists[usize::from(task.priority)]
    }

    /// Returns the links of a task to the one before it and to the one after it.
    fn links(&mut self, slot: Slot) -> (&mut Slot, &mut Slot) {
        let Stage::Ready { before, after, .. } = &mut self.tasks.slab.get_mut(slot).stage else {
            panic!("{ARE_READY}")
        };
        (before, after)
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
