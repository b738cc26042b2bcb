//! A sorted set of task keys that needs little more than their 8 bytes. A `BTreeSet` needs 20 for each.

use std::collections::VecDeque;

/// Maximum number of keys in a chunk.
const CHUNK: usize = 128;

#[derive(Default)]
pub(crate) struct KeySet {
    /// Ascending. None is empty.
    chunks: VecDeque<Vec<u64>>,
    len: usize,
}

impl KeySet {
    pub(crate) fn len(&self) -> usize {
        self.len
    }

    pub(crate) fn first(&self) -> Option<u64> {
        self.chunks.front().map(|chunk| chunk[0])
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = u64> {
        self.chunks.iter().flatten().copied()
    }

    pub(crate) fn contains(&self, key: u64) -> bool {
        self.chunks.get(self.chunk_of(key)).is_some_and(|chunk| chunk.binary_search(&key).is_ok())
    }

    pub(crate) fn insert(&mut self, key: u64) {
        let number = self.chunk_of(key);
        let is_last = number + 1 >= self.chunks.len();
        match self.chunks.get_mut(number).map(|chunk| (chunk.binary_search(&key), chunk)) {
            Some((Ok(_), _)) => return,
            Some((Err(place), chunk)) if chunk.len() < CHUNK => chunk.insert(place, key),
            Some((Err(place), chunk)) if place < CHUNK || !is_last => {
                let rest = chunk.split_off(CHUNK / 2);
                chunk.shrink_to_fit();
                self.chunks.insert(number + 1, rest);
                return self.insert(key);
            }
            // Most keys are newer than all others, and so leave full chunks behind.
            Some(_) => self.chunks.push_back(vec![key]),
            None => {
                self.chunks.reserve_exact(1);
                self.chunks.push_back(vec![key]);
            }
        }
        self.len += 1;
    }

    /// Returns whether the set had the key.
    pub(crate) fn remove(&mut self, key: u64) -> bool {
        let number = self.chunk_of(key);
        let Some(chunk) = self.chunks.get_mut(number) else { return false };
        let Ok(place) = chunk.binary_search(&key) else { return false };
        chunk.remove(place);
        self.len -= 1;
        if chunk.is_empty() {
            self.chunks.remove(number);
            if is_sparse(self.chunks.len(), self.chunks.capacity()) {
                self.chunks.shrink_to(2 * self.chunks.len());
            }
        } else if is_sparse(chunk.len(), chunk.capacity()) {
            chunk.shrink_to_fit();
        }
        true
    }

    /// Returns the number of the only chunk that can have a key.
    fn chunk_of(&self, key: u64) -> usize {
        self.chunks.partition_point(|chunk| chunk[0] <= key).saturating_sub(1)
    }
}

fn is_sparse(len: usize, capacity: usize) -> bool {
    capacity > 4 * (len + 1)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use base::rng::SplitMix;

    use super::*;

    #[test]
    fn it_behaves_like_a_plain_set() {
        let (mut rng, mut set, mut plain) = (SplitMix::new(7), KeySet::default(), BTreeSet::new());
        for step in 0..40_000 {
            let key = if rng.one_in(4) { step / 10 } else { rng.below(4_000) };
            assert_eq!(set.contains(key), plain.contains(&key));
            if rng.below(40_000) > step {
                set.insert(key);
                plain.insert(key);
            } else {
                assert_eq!(set.remove(key), plain.remove(&key));
            }
            assert_eq!((set.len(), set.first()), (plain.len(), plain.first().copied()));
            assert!(step % 500 > 0 || set.iter().eq(plain.iter().copied()));
        }
    }

    #[test]
    fn a_backlog_takes_9_bytes_for_a_key_until_it_is_drained() {
        let bytes = |set: &KeySet| {
            set.chunks.capacity() * size_of::<Vec<u64>>() + set.chunks.iter().map(Vec::capacity).sum::<usize>() * 8
        };
        let mut set = KeySet::default();
        (0..50_000).for_each(|key| set.insert(key));
        assert!(bytes(&set) < 9 * 50_000, "{} bytes", bytes(&set));
        assert!((0..50_000).all(|key| set.remove(key)));
        assert!(bytes(&set) < 100, "{} bytes", bytes(&set));
    }
}
