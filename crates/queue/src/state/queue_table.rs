//! The queues of a shard by number.
//!
//! The number of a queue is the key of its row, and orders events that are due at the same time. A new queue gets the
//! lowest unused number. That follows from the rows alone, so a replica that has restarted chooses the same one.

use std::collections::BTreeSet;
use std::ops::{Index, IndexMut};

use crate::state::queue::Queue;

/// The queues of a shard. Indexing panics if no queue has the number.
#[derive(Default)]
pub(crate) struct QueueTable {
    /// The last slot is in use.
    slots: Vec<Option<Box<Queue>>>,
    /// The numbers of the other slots that are not.
    unused: BTreeSet<u32>,
}

impl QueueTable {
    /// Returns the number of queues.
    pub(crate) fn len(&self) -> usize {
        self.slots.len() - self.unused.len()
    }

    pub(crate) fn get(&self, number: u32) -> Option<&Queue> {
        self.slots.get(number as usize)?.as_deref()
    }

    /// Returns the queues in the order of their numbers.
    pub(crate) fn iter(&self) -> impl Iterator<Item = &Queue> {
        self.numbered_from(0).map(|(_, queue)| queue)
    }

    /// Returns the queues from number `first` on, with their numbers.
    pub(crate) fn numbered_from(&self, first: u32) -> impl Iterator<Item = (u32, &Queue)> {
        (first..self.slots.len() as u32).filter_map(|number| Some((number, self.get(number)?)))
    }

    /// Returns the number for a new queue.
    pub(crate) fn lowest_unused(&self) -> u32 {
        self.unused.first().copied().unwrap_or(self.slots.len() as u32)
    }

    /// Adds a queue under an unused number.
    pub(crate) fn insert(&mut self, number: u32, queue: Queue) {
        while self.slots.len() <= number as usize {
            self.unused.insert(self.slots.len() as u32);
            self.slots.push(None);
        }
        assert!(self.unused.remove(&number), "a number belongs to one queue");
        self.slots[number as usize] = Some(Box::new(queue));
    }

    pub(crate) fn remove(&mut self, number: u32) -> Queue {
        let queue = self.slots[number as usize].take().expect("the queue exists");
        self.unused.insert(number);
        while self.slots.last().is_some_and(Option::is_none) {
            self.slots.pop();
            self.unused.pop_last();
        }
        *queue
    }
}

impl Index<usize> for QueueTable {
    type Output = Queue;

    #[inline]
    fn index(&self, number: usize) -> &Queue {
        self.slots[number].as_deref().expect("the queue exists")
    }
}

impl IndexMut<usize> for QueueTable {
    #[inline]
    fn index_mut(&mut self, number: usize) -> &mut Queue {
        self.slots[number].as_deref_mut().expect("the queue exists")
    }
}
