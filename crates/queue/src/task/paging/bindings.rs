//! Decides which idempotency keys an entry or a query needs, fetches them, and evicts others.
//!
//! While all keys fit into half of the memory for paging, they stay, and nothing is fetched. Beyond that, an entry
//! with keys waits for one fetch, which looks them up in the index of the table `idempotency`.

use std::collections::BTreeMap;
use std::mem::take;
use std::ops::ControlFlow;

use base::codec::Malformed;
use base::rows::{IndexRange, RowLookup, Unreadable, Value};

use crate::format::tables::{KEYS, TABLES};
use crate::state::bindings::{Binding, KEY_BYTES, KeyNeeds, KeyRow, UNTIL_ENDED};
use crate::state::key_logs::{KeyPlace, KeyScope, OwnWindow};
use crate::task::paging::prepare::{Course, ENTRIES_AHEAD};
use crate::task::store::TaskStore;

/// Maximum length of an idle head.
const HEAD_MAX: u64 = 256;

/// The number of keys that a fetch reads ahead at most, and from which it leaves further queries to the next one.
const ROWS_MAX: usize = 4_096;

/// What a fetch reads.
pub(crate) struct Request {
    scopes: Vec<KeyScope>,
    /// A log, its frontier, and the number of keys to read after it.
    walks: Vec<(OwnWindow, KeyPlace, usize)>,
}

/// What a fetch has read.
#[derive(Default)]
pub(crate) struct Found {
    rows: Vec<KeyRow>,
    searched: Vec<KeyScope>,
    frontiers: Vec<(OwnWindow, Option<KeyPlace>)>,
    damage: Option<Unreadable>,
}

impl TaskStore {
    /// Returns whether any idempotency key is only in the checkpoint.
    pub(crate) fn has_paged_keys(&self) -> bool {
        !self.bindings.is_complete()
    }

    pub(crate) fn knows_key(&self, scope: &KeyScope) -> bool {
        self.bindings.knows(scope)
    }

    /// Returns whether the keys are too many to stay in memory.
    pub(in crate::task) fn has_many_keys(&self) -> bool {
        self.bindings.timed() > self.room_for_keys()
    }

    fn room_for_keys(&self) -> u64 {
        self.paging.bytes_max / 2 / KEY_BYTES
    }

    fn idle_key_head(&self) -> usize {
        (self.room_for_keys() / 2 / self.bindings.logs().windows().len().max(1) as u64).clamp(1, HEAD_MAX) as usize
    }

    /// Keeps the keys of a waiting query in memory, and has the next fetch look for the unknown ones.
    pub(super) fn name_keys(&mut self, scopes: &[KeyScope]) {
        if self.paging.keys.scopes.len() < ROWS_MAX {
            self.paging.keys.scopes.extend(scopes);
        }
    }

    /// Fetches the key of a task that is about to be leased, because its end will need it.
    pub(in crate::task) fn expect_key(&mut self, scope: Option<KeyScope>) {
        let is_wanted = |scope: &KeyScope| !self.knows_key(scope) && self.paging.keys_ahead.len() < ROWS_MAX;
        self.paging.keys_ahead.extend(scope.filter(is_wanted));
    }

    /// Returns whether an entry has its keys, if it has all else. Asks for those that it or the next ones need.
    pub(super) fn prepare_keys(&mut self, course: &Course<'_>, has_others: bool) -> bool {
        if has_others && !self.has_paged_keys() {
            return true;
        }
        // The retention of a task depends on its key.
        let ending = course.ending(self).filter_map(|task| self.scope_of_task(task));
        let scopes: Vec<KeyScope> = course.reach.keys.iter().copied().chain(ending).collect();
        let logs = self.bindings.logs();
        let expired = logs.expired(course.now.lease, self.policy.idempotency_window);
        let mut removable = BTreeMap::<OwnWindow, usize>::new();
        for key in scopes
            .iter()
            .chain(&expired)
            .filter(|scope| self.knows_key(scope))
            .filter_map(|scope| self.bindings.get(scope))
        {
            if key.since != UNTIL_ENDED && logs.is_in_head(key.window, key.place()) {
                *removable.entry(key.window).or_default() += 1;
            }
        }

        let mut is_ready = has_others && scopes.iter().all(|scope| self.knows_key(scope));
        let mut heads = Vec::new();
        for (window, count) in removable {
            let ahead = (count * ENTRIES_AHEAD).min(ROWS_MAX).max(self.idle_key_head());
            let continues = logs.frontiers().contains_key(&window);
            let head = logs.head(window, None).take(count + ahead).count();
            is_ready &= head > count || !continues;
            heads.push((window, count + ahead, continues && head <= count + ahead / 2));
        }
        let wanted = heads.into_iter().filter(|(.., is_short)| *is_short || !is_ready);
        self.paging.keys.heads.extend(wanted.map(|(window, length, _)| (window, length)));
        if !is_ready {
            self.paging.keys.scopes.extend(scopes);
        }
        is_ready
    }

    /// Returns whether the keys have become so few that all should be in memory again.
    fn can_complete_keys(&self) -> bool {
        self.has_paged_keys() && self.bindings.timed() <= self.room_for_keys() / 2
    }

    pub(crate) fn wants_to_page_keys(&self) -> bool {
        let KeyNeeds { scopes, heads } = &self.paging.keys;
        let has_needs = !(scopes.is_empty() && heads.is_empty() && self.paging.keys_ahead.is_empty());
        has_needs || self.can_complete_keys() || self.bindings.is_crowded(self.room_for_keys())
    }

    /// Evicts keys, and begins a fetch if some are missing. No fetch may be in progress.
    pub(crate) fn page_keys(&mut self) -> Option<Request> {
        let mut needs = take(&mut self.paging.keys);
        needs.scopes.extend(take(&mut self.paging.keys_ahead));
        if self.bindings.is_crowded(self.room_for_keys()) {
            self.bindings.evict(self.has_many_keys().then(|| self.idle_key_head()), &needs);
        }
        let scopes = Vec::from_iter(needs.scopes.into_iter().filter(|scope| !self.knows_key(scope)));
        let logs = self.bindings.logs();
        let mut walks = Vec::from_iter(needs.heads.into_iter().filter_map(|(window, length)| {
            let missing = length - logs.head(window, None).take(length).count();
            (missing > 0).then_some((window, *logs.frontiers().get(&window)?, missing))
        }));
        if walks.is_empty() && self.can_complete_keys() {
            walks.extend(logs.frontiers().first_key_value().map(|(window, after)| (*window, *after, ROWS_MAX)));
        }
        (!(scopes.is_empty() && walks.is_empty())).then_some(Request { scopes, walks })
    }

    /// Ends a fetch. What still waits then names its needs again.
    pub(crate) fn load_keys(&mut self, found: Found) -> Result<(), Unreadable> {
        self.bindings.load(found.rows, found.searched, found.frontiers);
        self.paging.keys = KeyNeeds::default();
        found.damage.map_or(Ok(()), Err)
    }
}

impl Request {
    /// A damaged row affects only the search or the walk that meets it.
    pub(crate) fn read(self, rows: &mut dyn RowLookup) -> Found {
        let mut found = Found::default();
        for scope in self.scopes {
            match found.search(rows, &scope) {
                Ok(()) => found.searched.push(scope),
                Err(damage) => found.damage = Some(damage),
            }
        }
        for (window, after, count) in self.walks {
            match found.walk(rows, window, after, count) {
                Ok(frontier) => found.frontiers.push((window, frontier)),
                Err(damage) => found.damage = Some(damage),
            }
        }
        found
    }
}

impl Found {
    fn search(&mut self, rows: &mut dyn RowLookup, scope: &KeyScope) -> Result<(), Unreadable> {
        rows.walk(&key_range("scope", &[Value::Blob(scope)]), &mut |_, key, row| {
            let row = Some(Binding::read(key, row)?).filter(|(_, binding, _)| binding.since != UNTIL_ENDED);
            self.rows.push(row.ok_or(Malformed)?);
            Ok(ControlFlow::Break(()))
        })
    }

    /// Reads up to `count` keys of a log. Returns the place of the last one, or `None` at the end of the log.
    fn walk(
        &mut self,
        rows: &mut dyn RowLookup,
        window: OwnWindow,
        (since, task): KeyPlace,
        count: usize,
    ) -> Result<Option<KeyPlace>, Unreadable> {
        let group = [Value::Int(window.map_or(-1, |window| window.0 as i64))];
        let range = IndexRange { after: Some((since.0 as i64, task as i64)), ..key_range("window", &group) };
        let (full, mut frontier) = (self.rows.len() + count, None);
        rows.walk(&range, &mut |_, key, row| {
            let row @ (_, binding, _) = Binding::read(key, row)?;
            if binding.since == UNTIL_ENDED {
                return Ok(ControlFlow::Break(()));
            }
            self.rows.push(row);
            frontier = (self.rows.len() == full).then(|| binding.place());
            Ok(if frontier.is_some() { ControlFlow::Break(()) } else { ControlFlow::Continue(()) })
        })?;
        Ok(frontier)
    }
}

fn key_range<'a>(index: &str, group: &'a [Value<'a>]) -> IndexRange<'a> {
    IndexRange { table: KEYS, index: TABLES[usize::from(KEYS)].index(index), group, after: None }
}
