//! The idempotency keys in memory: a cache of the table `idempotency`, with the changes that it lacks.
//!
//! Invariants:
//!
//! 1. What memory has of a scope is current, also that it is free. Without a frontier, all other scopes are free.
//! 2. A scope leaves memory only after it is saved, and never during a fetch. So a fetched key that memory lacks is
//!    current.
//! 3. Keys without a window stay, because the end of any task can free one.

use std::collections::{BTreeMap, BTreeSet};

use base::codec::Malformed;
use base::map::DigestMap;
use base::rows::{Row, RowWriter, Value};
use base::{LeaseTime, Millis};

use crate::state::key_logs::{KeyLogs, KeyPlace, KeyScope, OwnWindow};
use crate::state::wait_keys::work_of;

/// An estimate of the memory of a key, in bytes.
pub(crate) const KEY_BYTES: u64 = 200;

/// Marks a binding without a window.
pub(crate) const UNTIL_ENDED: LeaseTime = LeaseTime(i64::MAX as u64);

/// The tenant of a key, for the account. Keys from before edition 7 have none.
pub(crate) type Owner = Option<u32>;

/// Returns the owner that the keys of a tenant have. Two tenants rarely share it.
pub(crate) fn owner_of(tenant: &str) -> Owner {
    Some(work_of(tenant).0 as u32)
}

/// The numbers of an owner's keys with a window, and of those without one.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
struct KeyCounts {
    timed: u64,
    until_ended: u64,
}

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
    pub(crate) owner: Owner,
}

/// A binding, as the rules see it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct BoundKey {
    pub(crate) task: u64,
    /// The first half of the request's digest. It only decides between two answers, of which neither changes the state.
    pub(crate) body: [u8; 8],
    pub(crate) since: LeaseTime,
    /// The window of its queue at that time.
    pub(crate) window: OwnWindow,
    pub(crate) owner: Owner,
}

/// The row of a key.
pub(crate) type KeyRow = (KeyScope, Binding, OwnWindow);

impl Binding {
    fn within(self, window: OwnWindow) -> BoundKey {
        BoundKey { task: self.task, body: first_half(&self.body), since: self.since, window, owner: self.owner }
    }

    pub(crate) fn place(&self) -> KeyPlace {
        (self.since, self.task)
    }

    pub(crate) fn put((scope, binding, window): &KeyRow, row: &mut RowWriter<'_>) {
        row.value(Value::Blob(scope));
        row.value(Value::Blob(&binding.body));
        row.number(binding.since.0);
        row.added_number(window.map(|window| window.0));
        row.added_number(binding.owner.map(u64::from));
    }

    pub(crate) fn read(key: i64, row: Row<'_>) -> Result<KeyRow, Malformed> {
        let mut row = row.reader();
        let (scope, body) = (row.maybe_array()?.ok_or(Malformed)?, row.maybe_array()?.ok_or(Malformed)?);
        let (since, window) = (LeaseTime(row.number()?), row.added_number()?.map(Millis));
        let owner = row.added_number()?.map(u32::try_from).transpose().map_err(|_| Malformed)?;
        Ok((scope, Binding { task: u64::try_from(key).map_err(|_| Malformed)?, body, since, owner }, window))
    }
}

impl BoundKey {
    /// Returns when the key expires. `general` is the window of the settings.
    pub(crate) fn end(&self, general: Millis) -> LeaseTime {
        self.since + self.window.unwrap_or(general)
    }

    pub(crate) fn place(&self) -> KeyPlace {
        (self.since, self.task)
    }
}

/// Returns the first half of a digest.
pub(crate) fn first_half(digest: &[u8; 16]) -> [u8; 8] {
    *digest.first_chunk().expect("16 bytes begin with 8")
}

/// What memory knows of a scope.
struct Cached {
    key: Option<BoundKey>,
    /// The number of the save that contains this state.
    save: u64,
}

/// What entries or queries can touch.
#[derive(Default)]
pub(crate) struct KeyNeeds {
    pub(crate) scopes: BTreeSet<KeyScope>,
    /// The lengths of heads.
    pub(crate) heads: BTreeMap<OwnWindow, usize>,
}

/// The bound keys. It can still have expired ones.
#[derive(Default)]
pub(crate) struct KeyBindings {
    cached: DigestMap<Cached>,
    logs: KeyLogs,
    /// The keys without a window. Each belongs to a live task.
    until_ended: DigestMap<Binding>,
    /// The number of keys with a window, including those that are only in the checkpoint.
    timed: u64,
    /// The owners that have keys, in memory or in the checkpoint.
    owners: BTreeMap<Owner, KeyCounts>,
    /// The numbers of the last save that has begun, and of the last one that has ended.
    frozen: u64,
    saved: u64,
    /// The number of scopes that the last eviction had to keep, until the next save.
    kept: usize,
}

impl KeyBindings {
    /// Returns each owner with the number of its keys, and how many of them are in memory. The owners share the cache
    /// in proportion to their keys with a window.
    pub(crate) fn by_owner(&self) -> impl Iterator<Item = (Owner, u64, u64)> {
        self.owners.iter().map(|(owner, KeyCounts { timed, until_ended })| {
            (*owner, timed + until_ended, self.cached.len() as u64 * timed / self.timed.max(1) + until_ended)
        })
    }

    /// Returns the number of keys with a window.
    pub(crate) fn timed(&self) -> u64 {
        self.timed
    }

    pub(crate) fn logs(&self) -> &KeyLogs {
        &self.logs
    }

    /// Returns whether memory has all keys.
    pub(crate) fn is_complete(&self) -> bool {
        self.logs.frontiers().is_empty()
    }

    /// Returns whether memory has the key of a scope, or shows that there is none.
    pub(crate) fn knows(&self, scope: &KeyScope) -> bool {
        self.is_complete() || self.has(scope)
    }

    fn has(&self, scope: &KeyScope) -> bool {
        self.cached.contains_key(scope) || self.until_ended.contains_key(scope)
    }

    /// Returns the key, even if its window is over.
    pub(crate) fn get(&self, scope: &KeyScope) -> Option<BoundKey> {
        let key = self.until_ended.get(scope).map(|binding| binding.within(None));
        let key = key.or_else(|| self.cached.get(scope)?.key);
        assert!(key.is_some() || self.knows(scope), "the entry or the query was prepared for this key");
        key
    }

    /// Binds a key to the newest task, for its own `window` or for the general one. Returns the task to which it was
    /// bound before.
    pub(crate) fn bind(&mut self, scope: KeyScope, binding: Binding, window: OwnWindow) -> Option<u64> {
        let before = self.remove(&scope);
        self.count(binding.owner, binding.since, |count| count + 1);
        self.insert((scope, binding, window), self.frozen + 1);
        before
    }

    /// Frees a key if it is bound to this task. Returns true if it was.
    pub(crate) fn unbind(&mut self, scope: &KeyScope, task: u64) -> bool {
        self.get(scope).is_some_and(|bound| bound.task == task) && self.remove(scope).is_some()
    }

    /// Returns whether a key is bound until this task has ended.
    pub(crate) fn lasts_for(&self, scope: &KeyScope, task: u64) -> bool {
        self.until_ended.get(scope).is_some_and(|binding| binding.task == task)
    }

    /// Removes expired keys. Returns the tasks to which they were bound.
    pub(crate) fn tidy(&mut self, now: LeaseTime, window: Millis) -> Vec<u64> {
        self.logs.expired(now, window).iter().filter_map(|scope| self.remove(scope)).collect()
    }

    /// Changes the numbers that contain a key.
    fn count(&mut self, owner: Owner, since: LeaseTime, change: fn(u64) -> u64) {
        let counts = self.owners.entry(owner).or_default();
        if since == UNTIL_ENDED {
            counts.until_ended = change(counts.until_ended);
        } else {
            (counts.timed, self.timed) = (change(counts.timed), change(self.timed));
        }
        if *counts == KeyCounts::default() {
            self.owners.remove(&owner);
        }
    }

    fn insert(&mut self, (scope, binding, window): KeyRow, save: u64) {
        if binding.since == UNTIL_ENDED {
            self.until_ended.insert(scope, binding);
        } else {
            self.logs.insert(window, binding.place(), scope);
            self.cached.insert(scope, Cached { key: Some(binding.within(window)), save });
        }
    }

    /// Removes a key. Returns its task.
    fn remove(&mut self, scope: &KeyScope) -> Option<u64> {
        let key = self.get(scope)?;
        if self.until_ended.remove(scope).is_none() {
            self.logs.remove(key.window, key.place());
        }
        self.count(key.owner, key.since, |count| count - 1);
        self.cached.insert(*scope, Cached { key: None, save: self.frozen + 1 });
        Some(key.task)
    }

    /// Adds a row at a start, in the order of the tasks. Without `keeps_all`, each log keeps only its first key.
    pub(crate) fn restore(&mut self, row @ (_, binding, window): KeyRow, keeps_all: bool) {
        let is_timed = binding.since != UNTIL_ENDED;
        self.count(binding.owner, binding.since, |count| count + 1);
        let first = (is_timed && !keeps_all).then(|| self.logs.head(window, None).next()).flatten();
        match first {
            Some((first, _)) => self.logs.set_frontier(window, Some(first)),
            None => self.insert(row, 0),
        }
    }

    /// Adds what a fetch has found: keys, the scopes that it has looked for, and the new frontiers of logs.
    pub(crate) fn load(
        &mut self,
        rows: Vec<KeyRow>,
        searched: Vec<KeyScope>,
        frontiers: Vec<(OwnWindow, Option<KeyPlace>)>,
    ) {
        for row in rows {
            if !self.has(&row.0) {
                self.insert(row, 0);
            }
        }
        for scope in searched {
            self.cached.entry(scope).or_insert(Cached { key: None, save: 0 });
        }
        frontiers.into_iter().for_each(|(window, frontier)| self.logs.set_frontier(window, frontier));
    }

    pub(crate) fn on_freeze(&mut self) {
        self.frozen += 1;
    }

    pub(crate) fn on_saved(&mut self) {
        (self.saved, self.kept) = (self.frozen, 0);
    }

    /// Returns whether more than `room` scopes have come since the last eviction.
    pub(crate) fn is_crowded(&self, room: u64) -> bool {
        self.cached.len().saturating_sub(self.kept) as u64 > room
    }

    /// Forgets the saved scopes that are neither needed nor in a head. First shortens each head to `head`, if set.
    pub(crate) fn evict(&mut self, head: Option<usize>, needs: &KeyNeeds) {
        for window in Vec::from_iter(self.logs.windows()) {
            if let Some(head) = head {
                self.logs.shorten(window, head.max(needs.heads.get(&window).copied().unwrap_or(0)));
            }
        }
        self.cached.retain(|scope, Cached { key, save }| {
            let is_in_head = key.is_some_and(|key| self.logs.is_in_head(key.window, key.place()));
            let stays = is_in_head || *save > self.saved || needs.scopes.contains(scope);
            if let Some(key) = key.filter(|_| !stays) {
                self.logs.remove(key.window, key.place());
            }
            stays
        });
        // Under a steady load, as many come again.
        self.cached.shrink_to(self.cached.capacity() / 4);
        self.kept = self.cached.len();
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use base::rng::mix;

    use super::*;

    /// Goal: a key that is freed and bound again within a millisecond, with another window, is bound for that window.
    #[test]
    fn a_key_can_be_bound_again_at_once() {
        let binding = |task| Binding { task, body: [0; 16], since: LeaseTime(0), owner: None };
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

    #[test]
    fn an_entry_frees_the_oldest_4_096_keys() {
        let mut keys = KeyBindings::default();
        for task in 0..5_000 {
            keys.bind(scope(task), Binding { task, body: [0; 16], since: LeaseTime(task), owner: None }, None);
        }
        assert!(keys.tidy(LeaseTime(5_000), Millis(1)).into_iter().eq(0..4_096));
        assert!(keys.tidy(LeaseTime(5_000), Millis(1)).into_iter().eq(4_096..5_000));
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
            now = now + Millis(if random(0, 5_000) == 0 { 1 << 33 } else { random(1, 2) });
            let scope = scope(random(2, 3_000));
            let known =
                plain.get(&scope).map(|(binding, own)| binding.within(own.filter(|_| binding.since != UNTIL_ENDED)));
            assert_eq!(keys.get(&scope), known);
            if let Some(known) = known.filter(|_| random(3, 4) == 0) {
                assert!(!keys.unbind(&scope, task) && keys.unbind(&scope, known.task));
                plain.remove(&scope);
            } else {
                let since = if random(4, 20) == 0 { UNTIL_ENDED } else { now };
                let window = [None, None, None, Some(Millis(50)), Some(Millis(900))][random(5, 5) as usize];
                let binding = Binding { task, body: [task as u8; 16], since, owner: Some(task as u32 % 3) };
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
                let of = |owner| plain.values().filter(|(binding, _)| binding.owner == owner).count() as u64;
                assert!(keys.by_owner().all(|(owner, count, _)| count == of(owner)));
                assert_eq!(keys.logs().next_end(GENERAL), order.iter().map(|(_, end, ..)| *end).min());
                assert_eq!(keys.logs().oldest_task(), order.iter().map(|(_, _, task, _)| *task).min());
                order.retain(|(_, end, ..)| *end <= now);
                let expired = order.iter().filter_map(|(.., scope)| plain.remove(scope));
                assert_eq!(keys.tidy(now, GENERAL), expired.map(|(binding, _)| binding.task).collect::<Vec<_>>());
            }
        }
    }
}
