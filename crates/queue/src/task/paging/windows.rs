//! Keeps the window of a sequence consistent with its ready list or its index of delays.

use crate::state::task::{Slot, Stage};
use crate::state::window::{Order, Position, START, Sequence, Window, position_of};
use crate::task::store::TaskStore;

impl TaskStore {
    pub(super) fn window(&self, sequence: Sequence) -> Option<&Window> {
        self.tasks.queues.get(sequence.queue)?.windows.get(&sequence.order)
    }

    /// Returns the window of a sequence, which it opens if necessary.
    pub(super) fn window_mut(&mut self, sequence: Sequence) -> &mut Window {
        self.tasks.queues[sequence.queue as usize].windows.entry(sequence.order).or_insert_with(|| {
            self.paging.queues.insert(sequence.queue);
            Window::default()
        })
    }

    /// Returns the window in which a task waits, and its position.
    #[inline]
    fn window_of(&mut self, slot: Slot) -> Option<(&mut Window, Position)> {
        let task = self.tasks.slab.get(slot);
        let windows =
            Some(&mut self.tasks.queues[task.queue as usize].windows).filter(|windows| !windows.is_empty())?;
        let (sequence, position) = position_of(task)?;
        Some((windows.get_mut(&sequence.order)?, position))
    }

    /// Counts a task that was just delayed. One that becomes ready is always behind the frontier.
    pub(in crate::task) fn enter_window(&mut self, slot: Slot) {
        if let Some((window, position)) = self.window_of(slot) {
            window.head += usize::from(position <= window.frontier);
        }
    }

    /// Removes a task from its window, before it leaves its stage. Returns whether it was a stray.
    #[inline]
    pub(in crate::task) fn leave_window(&mut self, slot: Slot) -> bool {
        let Some((window, position)) = self.window_of(slot) else { return false };
        window.head -= usize::from(position <= window.frontier);
        assert!(window.head > 0 || window.paged == 0, "an entry was prepared, so it leaves a task in each head");
        window.strays.remove(&position).is_some()
    }

    /// Makes the first `length` tasks of a sequence its head. It passes no task that is paged out.
    pub(super) fn set_head(&mut self, sequence: Sequence, length: usize) {
        let limit = self.window(sequence).filter(|window| window.paged > 0).map_or(length, |window| window.head);
        let last = (1..).zip(self.listed_after(sequence, START)).take(length.min(limit)).last();
        let window = self.window_mut(sequence);
        (window.head, window.frontier) = last.unwrap_or((0, START));
    }

    /// Moves the frontier of a window to `position`, up to which all tasks are in memory now.
    pub(super) fn advance(&mut self, sequence: Sequence, position: Position) {
        self.link_strays(sequence, position);
        let frontier = self.window_mut(sequence).frontier;
        let passed = self.listed_after(sequence, frontier).take_while(|next| *next <= position).count();
        let window = self.window_mut(sequence);
        window.head += passed;
        window.frontier = position;
    }

    /// Removes the window of a sequence whose tasks are all in memory.
    pub(super) fn close_window(&mut self, sequence: Sequence) {
        self.link_strays(sequence, (u64::MAX, u64::MAX));
        self.tasks.queues[sequence.queue as usize].windows.remove(&sequence.order);
    }

    /// Merges the strays up to `last` into their ready list.
    fn link_strays(&mut self, sequence: Sequence, last: Position) {
        let Order::Ready(priority) = sequence.order else { return };
        let frontier = self.window_mut(sequence).frontier;
        let mut before = self.linked_near(sequence.queue, priority, frontier);
        while let Some(stray) = self.window_mut(sequence).strays.first_entry().filter(|stray| *stray.key() <= last) {
            let (position, slot) = stray.remove_entry();
            let earlier = self.linked_from(before).take_while(|(other, _)| *other < position);
            self.link_after(earlier.last().expect("the head precedes a stray").1, slot);
            before = slot;
        }
    }

    /// Returns the positions after `after` in a ready list or an index of delays, without ready tasks with keys.
    fn listed_after(&self, Sequence { queue, order }: Sequence, after: Position) -> impl Iterator<Item = Position> {
        let first = match order {
            Order::Ready(priority) => self.linked_near(queue, priority, after),
            Order::Lease | Order::Schedule => Slot::NONE,
        };
        let ready = self.linked_from(first).skip_while(move |(position, _)| *position <= after);
        let ready = ready.filter(|(_, slot)| !self.tasks.get(*slot).has_keys()).map(|(position, _)| position);
        ready.chain(self.tasks.queue(queue).delayed.after(order, after))
    }

    /// Returns the task at a frontier if it is still there, and else the first one of the list.
    fn linked_near(&self, queue: u32, priority: u8, (at, key): Position) -> Slot {
        let is_there = |slot: &Slot| matches!(self.tasks.get(*slot).stage, Stage::Ready { place, .. } if place == at);
        self.tasks.find(key).filter(is_there).unwrap_or(self.tasks.queue(queue).lists[usize::from(priority)].head)
    }

    /// Returns the tasks of a ready list from `next` on.
    fn linked_from(&self, mut next: Slot) -> impl Iterator<Item = (Position, Slot)> {
        std::iter::from_fn(move || {
            let task = (next != Slot::NONE).then(|| self.tasks.get(next))?;
            let Stage::Ready { place, after, .. } = task.stage else { panic!("a ready list links ready tasks") };
            Some(((place, task.key), std::mem::replace(&mut next, after)))
        })
    }
}
