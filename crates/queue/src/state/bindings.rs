//! The idempotency keys that are bound to tasks.
//!
//! A shard can hold a day of keys, so their layout is compact: `key_logs` stores each key once, and an index has only
//! its place. Together they take 42 to 48 bytes for a key.

use base::map::DigestMap;
use base::{LeaseTime, Millis};
use hashbrown::HashTable;

use crate::state::key_logs::{BoundKey, KeyLogs, KeyPlace};

/// The binding of an idempotency key, as the checkpoint stores it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Binding {
    /// The key of the first task.
    pub(crate) task: u64,
    /// The digest of the request.
    pub(crate) body: [u8; 16],
    /// The time of the binding, at which the idempotency window begins. [`UNTIL_ENDED`]: the key is bound until the
    /// task has ended.
    pub(crate) since: LeaseTime,
}

/// Marks a binding without a window.
pub(crate) const UNTIL_ENDED: LeaseTime = LeaseTime(i64::MAX as u64);

/// The bound keys, by scope digest. It can still have expired ones.
pub(crate) struct KeyBindings {
    logs: KeyLogs,
    /// The places of the keys in `logs`, divided by the last byte of the scope. Each table grows on its own, so growth
    /// needs little spare memory and delays no entry for long.
    index: Vec<HashTable<KeyPlace>>,
    /// The keys without a window. Each belongs to a live task.
    until_ended: DigestMap<Binding>,
}

/// Maximum number of expired keys that an entry removes.
const TIDIED_PER_ENTRY: usize = 4_096;

impl Default for KeyBindings {
    fn default() -> KeyBindings {
        KeyBindings { logs: KeyLogs::default(), index: vec![HashTable::new(); 256], until_ended: DigestMap::default() }
    }
}

impl KeyBindings {
    pub(crate) fn count(&self) -> usize {
        self.index.iter().map(HashTable::len).sum::<usize>() + self.until_ended.len()
    }

    /// Frees a key if it is bound to this task. Returns true if it was.
    pub(crate) fn unbind(&mut self, scope: &[u8; 16], task: u64) -> bool {
        self.get(scope).is_some_and(|bound| bound.task == task) && self.remove(scope).is_some()
    }

    /// Binds a key to the newest task, for its own `window` or for the general one. Returns the task to which it was
    /// bound before.
    pub(crate) fn bind(&mut self, scope: [u8; 16], binding: Binding, window: Option<Millis>) -> Option<u64> {
        let before = self.remove(&scope);
        if binding.since == UNTIL_ENDED {
            self.until_ended.insert(scope, binding);
        } else {
            let place = self.logs.push(binding.of(scope, window));
            let rehash = |place: &KeyPlace| hash(&self.logs.get(*place).scope);
            self.index[table(&scope)].insert_unique(hash(&scope), place, rehash);
        }
        before
    }

    /// Removes expired keys. Returns the tasks to which they were bound.
    pub(crate) fn tidy(&mut self, now: LeaseTime, window: Millis) -> Vec<u64> {
        let mut freed = Vec::new();
        while freed.len() < TIDIED_PER_ENTRY
            && let Some(expired) = self.first_expired(now, window)
        {
            self.remove(&expired.scope);
            freed.push(expired.task);
        }
        freed
    }

    /// Returns when the next key expires.
    pub(crate) fn next_end(&self, window: Millis) -> Option<LeaseTime> {
        let general = self.logs.first(None).map(|first| first.end(window));
        general.into_iter().chain(self.logs.next_own_end().map(|(end, _)| end)).min()
    }

    /// Returns the oldest task whose key has a window.
    pub(crate) fn oldest_task(&self) -> Option<u64> {
        self.logs.oldest_task()
    }

    /// All replicas must free the same keys: first those with the general window, then the others by their end.
    fn first_expired(&self, now: LeaseTime, window: Millis) -> Option<BoundKey> {
        self.logs.first(None).filter(|first| first.end(window) <= now).or_else(|| {
            let (_, own) = self.logs.next_own_end().filter(|(end, _)| *end <= now)?;
            self.logs.first(Some(own))
        })
    }

    /// Returns the key, even if its window is over.
    pub(crate) fn get(&self, scope: &[u8; 16]) -> Option<BoundKey> {
        match self.index[table(scope)].find(hash(scope), |place| self.logs.get(*place).scope == *scope) {
            Some(place) => Some(self.logs.get(*place)),
            None => self.until_ended.get(scope).map(|binding| binding.of(*scope, None)),
        }
    }

    /// Removes a key. Returns its task.
    fn remove(&mut self, scope: &[u8; 16]) -> Option<u64> {
        let table = &mut self.index[table(scope)];
        let Ok(found) = table.find_entry(hash(scope), |place| self.logs.get(*place).scope == *scope) else {
            return self.until_ended.remove(scope).map(|binding| binding.task);
        };
        let (place, _) = found.remove();
        if table.capacity() > 8 * table.len() {
            table.shrink_to(2 * table.len(), |place| hash(&self.logs.get(*place).scope));
        }
        let task = self.logs.get(place).task;
        self.logs.remove(place);
        Some(task)
    }
}

impl Binding {
    fn of(self, scope: [u8; 16], window: Option<Millis>) -> BoundKey {
        BoundKey { scope, task: self.task, body: first_half(&self.body), since: self.since, window }
    }
}

/// Returns the first half of a digest.
pub(crate) fn first_half(digest: &[u8; 16]) -> [u8; 8] {
    *digest.first_chunk().expect("16 bytes begin with 8")
}

/// A digest is uniformly distributed, so its bytes serve as the hash.
fn hash(scope: &[u8; 16]) -> u64 {
    u64::from_le_bytes(first_half(scope))
}

fn table(scope: &[u8; 16]) -> usize {
    usize::from(scope[15])
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use base::rng::mix;

    use super::*;

    /// Goal: a key that is freed and bound again within a millisecond, with another window, is bound for that window.
    #[test]
    fn a_key_can_be_bound_again_at_once() {
        let binding = |task| Binding { task, body: [0; 16], since: LeaseTime(0) };
        let general = Millis(100);
        let own = Some(Millis(10));
        for (first, second, kept) in [(own, None, 99), (None, own, 9)] {
            let mut keys = KeyBindings::default();
            keys.bind([7; 16], binding(1), first);
            assert!(keys.unbind(&[7; 16], 1));
            keys.bind([7; 16], binding(2), second);
            assert!(keys.tidy(LeaseTime(kept), general).is_empty());
            assert_eq!(keys.tidy(LeaseTime(100), general), [2]);
        }
    }

    fn scope(number: u64) -> [u8; 16] {
        (u128::from(mix(number)) << 64 | u128::from(mix(!number))).to_le_bytes()
    }

    fn bytes(keys: &KeyBindings) -> usize {
        keys.logs.bytes() + keys.index.iter().map(HashTable::allocation_size).sum::<usize>()
    }

    #[test]
    fn a_key_takes_less_than_50_bytes_until_it_expires() {
        const COUNT: u64 = 60_000;
        let mut keys = KeyBindings::default();
        for task in 0..COUNT {
            keys.bind(scope(task), Binding { task, body: [0; 16], since: LeaseTime(task) }, None);
        }
        assert!(bytes(&keys) < 50 * COUNT as usize, "{} bytes", bytes(&keys));
        let freed = keys.tidy(LeaseTime(COUNT), Millis(1));
        assert!(freed.into_iter().eq(0..TIDIED_PER_ENTRY as u64), "an entry frees the oldest keys");
        while !keys.tidy(LeaseTime(COUNT), Millis(1)).is_empty() {}
        assert!(bytes(&keys) < 4_096, "{} bytes", bytes(&keys));
    }

    /// Goal: keys are found, replaced and freed as in a plain map, and expire in the order that all releases use.
    #[test]
    fn keys_behave_like_a_map() {
        const GENERAL: Millis = Millis(3_000);
        let mut keys = KeyBindings::default();
        let mut plain: BTreeMap<[u8; 16], (Binding, Option<Millis>)> = BTreeMap::new();
        let mut now = LeaseTime(0);
        for task in 0..20_000 {
            let random = |salt: u64, end: u64| mix(task * 8 + salt) % end;
            // Some steps are longer than the times in a page can differ.
            now = now + Millis(if random(0, 5_000) == 0 { 1 << 33 } else { random(1, 2) });
            let scope = scope(random(2, 3_000));
            let known =
                plain.get(&scope).map(|(binding, own)| binding.of(scope, own.filter(|_| binding.since != UNTIL_ENDED)));
            assert_eq!(keys.get(&scope), known);
            if let Some(known) = known.filter(|_| random(3, 4) == 0) {
                assert!(!keys.unbind(&scope, task) && keys.unbind(&scope, known.task));
                plain.remove(&scope);
            } else {
                let since = if random(4, 20) == 0 { UNTIL_ENDED } else { now };
                let window = [None, None, None, Some(Millis(50)), Some(Millis(900))][random(5, 5) as usize];
                let binding = Binding { task, body: [task as u8; 16], since };
                plain.insert(scope, (binding, window));
                assert_eq!(keys.bind(scope, binding, window), known.map(|known| known.task));
            }
            if random(6, 200) == 0 {
                let timed = plain.iter().filter(|(_, (binding, _))| binding.since != UNTIL_ENDED);
                let mut order: Vec<_> = timed
                    .map(|(scope, (binding, own))| {
                        (own.is_some(), binding.since + own.unwrap_or(GENERAL), binding.task, *scope)
                    })
                    .collect();
                order.sort_unstable();
                assert_eq!(keys.next_end(GENERAL), order.iter().map(|(_, end, ..)| *end).min());
                assert_eq!(keys.oldest_task(), order.iter().map(|(_, _, task, _)| *task).min());
                order.retain(|(_, end, ..)| *end <= now);
                let expired = order.iter().filter_map(|(.., scope)| plain.remove(scope));
                assert_eq!(keys.tidy(now, GENERAL), expired.map(|(binding, _)| binding.task).collect::<Vec<_>>());
            }
        }
    }
}
