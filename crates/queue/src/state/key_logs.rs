//! The idempotency keys that have a window, in the order in which they expire.
//!
//! Keys with the same window expire in the order in which they were bound, so each window has a log. A log consists of
//! pages, which never move and are freed one by one. A key takes 36 bytes.
//!
//! The first key of a log is never a removed one, so that a restored replica sees the same first keys as the others.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use base::{LeaseTime, Millis};

/// Maximum number of keys in a page.
const PAGE_KEYS: u32 = 1_024;

/// The task of a key that was removed before its turn.
const REMOVED: u64 = u64::MAX;

/// The window of a queue, if it has one of its own.
pub(crate) type OwnWindow = Option<Millis>;

/// The location of a key: the number of its page, times [`PAGE_KEYS`], plus its offset.
#[derive(Clone, Copy)]
pub(crate) struct KeyPlace(u32);

/// A key and its task.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct BoundKey {
    pub(crate) scope: [u8; 16],
    /// The key of the first task.
    pub(crate) task: u64,
    /// The first half of the request's digest. It only decides between two answers, of which neither changes the state.
    pub(crate) body: [u8; 8],
    /// The time of the binding.
    pub(crate) since: LeaseTime,
    /// The window of its queue at that time.
    pub(crate) window: OwnWindow,
}

impl BoundKey {
    /// Returns when the key expires. `general` is the window of the settings.
    pub(crate) fn end(&self, general: Millis) -> LeaseTime {
        self.since + self.window.unwrap_or(general)
    }
}

/// The logs of all windows.
#[derive(Default)]
pub(crate) struct KeyLogs {
    logs: BTreeMap<OwnWindow, Log>,
    pages: Vec<Page>,
    free_pages: Vec<u32>,
    /// (end, task, window) for the first key of each log with an own window.
    ends: BTreeSet<(LeaseTime, u64, Millis)>,
    /// The task of the first key of each log.
    first_tasks: BTreeSet<u64>,
}

#[derive(Default)]
struct Log {
    pages: VecDeque<u32>,
    /// The offset of the first key in the first page.
    head: u32,
}

#[derive(Default)]
struct Page {
    window: OwnWindow,
    /// The time of its first key.
    since: LeaseTime,
    keys: Vec<PackedKey>,
}

#[derive(Clone, Copy)]
#[repr(C, packed(4))]
struct PackedKey {
    scope: [u8; 16],
    task: u64,
    body: [u8; 8],
    /// Milliseconds after the time of the page.
    later: u32,
}

const _: () = assert!(size_of::<PackedKey>() == 36);

impl KeyLogs {
    pub(crate) fn get(&self, KeyPlace(place): KeyPlace) -> BoundKey {
        let page = &self.pages[(place / PAGE_KEYS) as usize];
        let PackedKey { scope, task, body, later } = page.keys[(place % PAGE_KEYS) as usize];
        BoundKey { scope, task, body, since: page.since + Millis(later.into()), window: page.window }
    }

    /// Returns the oldest key with this window.
    pub(crate) fn first(&self, window: OwnWindow) -> Option<BoundKey> {
        let log = self.logs.get(&window)?;
        Some(self.get(KeyPlace(log.pages.front()? * PAGE_KEYS + log.head)))
    }

    /// Returns the earliest end of a key with an own window, and that window.
    pub(crate) fn next_own_end(&self) -> Option<(LeaseTime, Millis)> {
        self.ends.first().map(|(end, _, window)| (*end, *window))
    }

    /// Returns the oldest task that has a key.
    pub(crate) fn oldest_task(&self) -> Option<u64> {
        self.first_tasks.first().copied()
    }

    /// Appends a key whose task is the newest one.
    pub(crate) fn push(&mut self, key: BoundKey) -> KeyPlace {
        let window = key.window;
        let last = self.logs.get(&window).and_then(|log| log.pages.back().copied());
        let fitting = last.and_then(|number| Some((number, self.pages[number as usize].room_at(key.since)?)));
        let (number, later) = fitting.unwrap_or_else(|| (self.add_page(window, key.since), 0));
        let keys = &mut self.pages[number as usize].keys;
        let place = KeyPlace(number * PAGE_KEYS + keys.len() as u32);
        keys.push(PackedKey { scope: key.scope, task: key.task, body: key.body, later });
        if last.is_none() {
            self.note_first(window);
        }
        place
    }

    /// Removes a key. Its memory is freed when the keys before it are gone.
    pub(crate) fn remove(&mut self, place: KeyPlace) {
        let BoundKey { task, since, .. } = self.get(place);
        let page = &mut self.pages[(place.0 / PAGE_KEYS) as usize];
        page.keys[(place.0 % PAGE_KEYS) as usize].task = REMOVED;
        let window = page.window;
        if self.first_tasks.remove(&task) {
            if let Some(window) = window {
                self.ends.remove(&(since + window, task, window));
            }
            self.skip_removed(window);
            self.note_first(window);
        }
    }

    fn add_page(&mut self, window: OwnWindow, since: LeaseTime) -> u32 {
        let number = self.free_pages.pop().unwrap_or_else(|| {
            assert!(self.pages.len() <= (u32::MAX / PAGE_KEYS) as usize, "a shard has fewer than 2^32 keys");
            self.pages.push(Page::default());
            self.pages.len() as u32 - 1
        });
        self.pages[number as usize] = Page { window, since, keys: Vec::new() };
        self.logs.entry(window).or_default().pages.push_back(number);
        number
    }

    /// Advances a log to its first key that is not removed, and frees the pages before it.
    fn skip_removed(&mut self, window: OwnWindow) {
        let log = self.logs.get_mut(&window).expect("a key is in the log of its window");
        while let Some(&number) = log.pages.front() {
            let page = &mut self.pages[number as usize];
            if let Some(skipped) = page.keys[log.head as usize..].iter().position(|key| { key.task } != REMOVED) {
                log.head += skipped as u32;
                return;
            }
            *page = Page::default();
            self.free_pages.push(number);
            log.pages.pop_front();
            log.head = 0;
        }
        self.logs.remove(&window);
    }

    fn note_first(&mut self, window: OwnWindow) {
        let Some(first) = self.first(window) else { return };
        self.first_tasks.insert(first.task);
        self.ends.extend(window.map(|window| (first.since + window, first.task, window)));
    }

    /// Returns the memory of the pages, in bytes.
    #[cfg(test)]
    pub(crate) fn bytes(&self) -> usize {
        self.pages.iter().map(|page| size_of::<Page>() + page.keys.capacity() * size_of::<PackedKey>()).sum()
    }
}

impl Page {
    /// Returns [`PackedKey::later`] for a key that is bound at `since`, if the page can hold it.
    fn room_at(&self, since: LeaseTime) -> Option<u32> {
        let later = u32::try_from(since.0.checked_sub(self.since.0)?).ok()?;
        (self.keys.len() < PAGE_KEYS as usize).then_some(later)
    }
}
