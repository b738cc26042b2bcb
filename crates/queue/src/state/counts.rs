//! Counts by the hash of a name, which takes less memory than the name.

use base::map::IdMap;

use crate::state::wait_keys::hash;

#[derive(Default)]
pub(crate) struct Counts(IdMap<u64>);

impl Counts {
    pub(crate) fn get(&self, name: &[&str]) -> u64 {
        self.0.get(&hash(name).0).copied().unwrap_or(0)
    }

    /// Adds one. Returns the count afterwards.
    pub(crate) fn add(&mut self, name: &[&str]) -> u64 {
        let count = self.0.entry(hash(name).0).or_default();
        *count += 1;
        *count
    }

    /// Subtracts one. Returns the count before.
    pub(crate) fn remove(&mut self, name: &[&str]) -> u64 {
        let hash = hash(name).0;
        let Some(count) = self.0.get_mut(&hash) else { return 0 };
        let before = std::mem::replace(count, *count - 1);
        if before == 1 {
            self.0.remove(&hash);
            if self.0.capacity() > 8 * (self.0.len() + 8) {
                self.0.shrink_to(2 * self.0.len());
            }
        }
        before
    }
}
