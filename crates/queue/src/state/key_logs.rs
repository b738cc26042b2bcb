//! The idempotency keys in memory that have a window, in the order in which they expire.
//!
//! Keys with the same window expire in the order in which they were bound, so each window has a *log*. A log can
//! continue in the checkpoint. Memory then has its *head*, up to a *frontier*, which always includes its first key.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound::{Excluded, Included, Unbounded};

use base::{LeaseTime, Millis};

/// Maximum number of expired keys that an entry removes.
const TIDIED_PER_ENTRY: usize = 4_096;

/// The digest of a tenant, a queue and a key.
pub(crate) type KeyScope = [u8; 16];

/// The window of a queue, if it has one of its own.
pub(crate) type OwnWindow = Option<Millis>;

/// The rank of a key in its log: the time of the binding, and the task.
pub(crate) type KeyPlace = (LeaseTime, u64);

/// The logs of all windows.
#[derive(Default)]
pub(crate) struct KeyLogs {
    /// None is empty.
    logs: BTreeMap<OwnWindow, Log>,
    /// The frontiers of the logs that continue in the checkpoint.
    frontiers: BTreeMap<OwnWindow, KeyPlace>,
    /// (end, task, window) for the first key of each log with an own window.
    ends: BTreeSet<(LeaseTime, u64, Millis)>,
    /// The task of the first key of each log.
    first_tasks: BTreeSet<u64>,
}

type Log = BTreeMap<KeyPlace, KeyScope>;

impl KeyLogs {
    pub(crate) fn windows(&self) -> impl ExactSizeIterator<Item = OwnWindow> {
        self.logs.keys().copied()
    }

    pub(crate) fn frontiers(&self) -> &BTreeMap<OwnWindow, KeyPlace> {
        &self.frontiers
    }

    /// Moves the frontier of a log. `None`: memory has all its keys.
    pub(crate) fn set_frontier(&mut self, window: OwnWindow, frontier: Option<KeyPlace>) {
        match frontier {
            Some(frontier) => self.frontiers.insert(window, frontier),
            None => self.frontiers.remove(&window),
        };
    }

    /// Shortens the head of a log to `length` keys, at least 1, so that the others can leave.
    pub(crate) fn shorten(&mut self, window: OwnWindow, length: usize) {
        let mut rest = self.head(window, None).skip(length - 1).map(|(place, _)| place);
        let (last, next) = (rest.next(), rest.next());
        drop(rest);
        self.frontiers.extend(next.and(last).map(|last| (window, last)));
    }

    pub(crate) fn is_in_head(&self, window: OwnWindow, place: KeyPlace) -> bool {
        self.frontiers.get(&window).is_none_or(|frontier| place <= *frontier)
    }

    /// Returns the keys in the head of a log, or those after one of them.
    pub(crate) fn head(
        &self,
        window: OwnWindow,
        after: Option<KeyPlace>,
    ) -> impl Iterator<Item = (KeyPlace, KeyScope)> {
        let range =
            (after.map_or(Unbounded, Excluded), self.frontiers.get(&window).map_or(Unbounded, |last| Included(*last)));
        self.logs.get(&window).into_iter().flat_map(move |log| log.range(range)).map(|(place, scope)| (*place, *scope))
    }

    /// Returns when the next key expires. `general` is the window of the settings.
    pub(crate) fn next_end(&self, general: Millis) -> Option<LeaseTime> {
        let of_general = self.first(None).map(|(since, _)| since + general);
        of_general.into_iter().chain(self.ends.first().map(|(end, ..)| *end)).min()
    }

    /// Returns the oldest task that has a key.
    pub(crate) fn oldest_task(&self) -> Option<u64> {
        self.first_tasks.first().copied()
    }

    /// Returns the keys in the heads that an entry frees. All replicas must free the same ones: first those with the
    /// general window, then the others by their end.
    pub(crate) fn expired(&self, now: LeaseTime, general: Millis) -> Vec<KeyScope> {
        if self.next_end(general).is_none_or(|end| now < end) {
            return Vec::new();
        }
        let of_general = self.head(None, None).take_while(|((since, _), _)| *since + general <= now);
        let due = self.ends.iter().take_while(|(end, ..)| *end <= now).take(TIDIED_PER_ENTRY);
        let next_of = |window: Millis, after| {
            let (place, scope) = self.head(Some(window), after).next()?;
            Some((place.0 + window, place.1, window, place, scope)).filter(|(end, ..)| *end <= now)
        };
        let mut next: BTreeSet<_> = due.filter_map(|(.., window)| next_of(*window, None)).collect();
        let others = std::iter::from_fn(|| {
            let (.., window, place, scope) = next.pop_first()?;
            next.extend(next_of(window, Some(place)));
            Some(scope)
        });
        of_general.map(|(_, scope)| scope).chain(others).take(TIDIED_PER_ENTRY).collect()
    }

    pub(crate) fn insert(&mut self, window: OwnWindow, place: KeyPlace, scope: KeyScope) {
        let before = self.first(window);
        self.logs.entry(window).or_default().insert(place, scope);
        if before.is_none_or(|first| place < first) {
            self.follow_first(window, before);
        }
    }

    pub(crate) fn remove(&mut self, window: OwnWindow, place: KeyPlace) {
        let before = self.first(window);
        let log = self.logs.get_mut(&window).expect("a key is in the log of its window");
        log.remove(&place);
        if log.is_empty() {
            self.logs.remove(&window);
        }
        if before == Some(place) {
            let has_head = self.first(window).is_some_and(|first| self.is_in_head(window, first));
            assert!(
                has_head || !self.frontiers.contains_key(&window),
                "an entry was prepared, so it leaves each head a key"
            );
            self.follow_first(window, before);
        }
    }

    fn first(&self, window: OwnWindow) -> Option<KeyPlace> {
        self.logs.get(&window)?.first_key_value().map(|(place, _)| *place)
    }

    /// Updates the indexes of first keys. `before` was the first one of this log.
    fn follow_first(&mut self, window: OwnWindow, before: Option<KeyPlace>) {
        let end = |(since, task): KeyPlace| window.map(|window| (since + window, task, window));
        if let Some(before) = before {
            self.first_tasks.remove(&before.1);
            end(before).inspect(|end| _ = self.ends.remove(end));
        }
        if let Some(first) = self.first(window) {
            self.first_tasks.insert(first.1);
            self.ends.extend(end(first));
        }
    }
}
