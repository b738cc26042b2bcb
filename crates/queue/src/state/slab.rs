//! Stores live tasks in chunks of memory. Growth moves no task and wastes at most one chunk. A chunk without tasks is
//! freed, so that the memory of a backlog returns when the backlog is drained.

use std::collections::BTreeSet;

use base::rng::mix;
use hashbrown::HashTable;

use crate::state::task::{Slot, Task};

/// Number of tasks in a chunk.
const CHUNK: usize = 1024;

/// The index by key shrinks when it has room for this many times its tasks.
const SPARSE: usize = 8;

/// The live tasks of a shard, indexed by slot and by key.
#[derive(Default)]
pub(crate) struct Slab {
    chunks: Vec<Chunk>,
    /// The chunks that are not full. A new task enters the first, so that the last ones become empty.
    with_room: BTreeSet<usize>,
    by_key: HashTable<KeyEntry>,
}

/// Up to [`CHUNK`] tasks.
#[derive(Default)]
struct Chunk {
    tasks: Vec<Option<Task>>,
    /// The gaps in `tasks`.
    free: Vec<u16>,
}

impl Chunk {
    fn len(&self) -> usize {
        self.tasks.len() - self.free.len()
    }

    /// Stores a task in a chunk that is not full, and returns its index.
    fn insert(&mut self, task: Task) -> usize {
        if let Some(index) = self.free.pop().map(usize::from) {
            self.tasks[index] = Some(task);
            return index;
        }
        self.tasks.reserve_exact(CHUNK - self.tasks.len());
        self.tasks.push(Some(task));
        self.tasks.len() - 1
    }

    fn remove(&mut self, index: usize) -> Task {
        self.free.push(index as u16);
        self.tasks[index].take().expect("the slot is in use")
    }
}

/// The location of a task in the index by key. The key is stored only in the task, to save memory. A part of its hash
/// is stored here, so that the table can grow without reading every task.
#[derive(Debug)]
struct KeyEntry {
    hash: u32,
    slot: u32,
}

impl KeyEntry {
    fn new(key: u64, slot: u32) -> KeyEntry {
        KeyEntry { hash: mix(key) as u32, slot }
    }

    /// Distributes the hash over the bits that the table uses.
    fn spread(&self) -> u64 {
        u64::from(self.hash).wrapping_mul(0x9e37_79b9_7f4a_7c15)
    }
}

impl Slab {
    pub(crate) fn len(&self) -> usize {
        self.by_key.len()
    }

    pub(crate) fn find(&self, key: u64) -> Option<Slot> {
        let sought = KeyEntry::new(key, 0);
        let is_it = |entry: &KeyEntry| entry.hash == sought.hash && key_at(&self.chunks, entry.slot) == key;
        self.by_key.find(sought.spread(), is_it).map(|entry| Slot(entry.slot))
    }

    pub(crate) fn insert(&mut self, task: Task) -> Slot {
        assert!(self.find(task.key).is_none(), "a task key is used once");
        let number = self.with_room.first().copied().unwrap_or_else(|| {
            self.with_room.insert(self.chunks.len());
            self.chunks.push(Chunk::default());
            self.chunks.len() - 1
        });
        let key = task.key;
        let chunk = &mut self.chunks[number];
        let slot = u32::try_from(number * CHUNK + chunk.insert(task)).expect("a shard has fewer than 2^32 tasks");
        if chunk.len() == CHUNK {
            self.with_room.remove(&number);
        }
        let entry = KeyEntry::new(key, slot);
        self.by_key.insert_unique(entry.spread(), entry, KeyEntry::spread);
        Slot(slot)
    }

    pub(crate) fn remove(&mut self, slot: Slot) -> Task {
        let sought = KeyEntry::new(self.get(slot).key, slot.0);
        let known = self.by_key.find_entry(sought.spread(), |entry| entry.slot == slot.0);
        known.expect("a task in use is found by its key").remove();
        if self.by_key.capacity() > SPARSE * self.by_key.len().max(CHUNK) {
            self.by_key.shrink_to(2 * self.by_key.len(), KeyEntry::spread);
        }
        let number = slot.0 as usize / CHUNK;
        let chunk = &mut self.chunks[number];
        if chunk.len() == CHUNK {
            self.with_room.insert(number);
        }
        let task = chunk.remove(slot.0 as usize % CHUNK);
        // The first chunk stays, because a short queue becomes empty all the time.
        if chunk.len() == 0 && number > 0 {
            *chunk = Chunk::default();
        }
        task
    }

    /// Returns the first slot in use whose number is at least `number`.
    pub(crate) fn first_from(&self, number: u32) -> Option<Slot> {
        let mut chunks = self.chunks.iter().enumerate().skip(number as usize / CHUNK);
        chunks.find_map(|(place, chunk)| {
            let skipped = (number as usize).saturating_sub(place * CHUNK);
            let index = chunk.tasks.iter().skip(skipped).position(Option::is_some)?;
            Some(Slot((place * CHUNK + skipped + index) as u32))
        })
    }

    pub(crate) fn get(&self, slot: Slot) -> &Task {
        self.chunks[slot.0 as usize / CHUNK].tasks[slot.0 as usize % CHUNK].as_ref().expect("the slot is in use")
    }

    pub(crate) fn get_mut(&mut self, slot: Slot) -> &mut Task {
        self.chunks[slot.0 as usize / CHUNK].tasks[slot.0 as usize % CHUNK].as_mut().expect("the slot is in use")
    }
}

fn key_at(chunks: &[Chunk], slot: u32) -> u64 {
    let task = &chunks[slot as usize / CHUNK].tasks[slot as usize % CHUNK];
    task.as_ref().expect("a slot that has a key is in use").key
}

#[cfg(test)]
mod tests {
    use base::ScheduleTime;

    use super::*;
    use crate::state::dirty::SaveState;
    use crate::state::task::Stage;
    use crate::types::task::Payload;

    fn task(key: u64) -> Task {
        Task {
            key,
            created_at: ScheduleTime(0),
            updated_at: ScheduleTime(0),
            payload: Payload::Stored(0),
            stage: Stage::Ready { place: 0, before: Slot::NONE, after: Slot::NONE },
            extras: None,
            queue: 0,
            attempts: 0,
            max_attempts: 1,
            priority: 0,
            cancel_requested: false,
            saving: SaveState::default(),
        }
    }

    /// Goal: the memory of a backlog is freed when its tasks end, and new tasks fill the first chunks.
    #[test]
    fn a_drained_backlog_frees_its_memory() {
        let mut slab = Slab::default();
        let mut slots: Vec<Slot> = (0..40 * CHUNK as u64).map(|key| slab.insert(task(key))).collect();
        let last = slots.pop().unwrap();
        for (key, slot) in slots.into_iter().enumerate() {
            assert_eq!(slab.remove(slot).key, key as u64);
        }
        assert!((slab.insert(task(u64::MAX)).0 as usize) < CHUNK);
        assert_eq!(slab.chunks.iter().filter(|chunk| chunk.tasks.capacity() > 0).count(), 2);
        assert!(slab.by_key.capacity() <= SPARSE * CHUNK);
        assert_eq!(slab.find(slab.get(last).key), Some(last));
    }
}
