//! The heads of values in memory: a cache of the checkpoint, with the changes that it lacks.
//!
//! Invariants:
//!
//! 1. What memory has of a row is current, also that the row does not exist.
//! 2. A row leaves memory only after it is saved, and never during a fetch. So a fetched row that memory lacks is
//!    current.
//! 3. One fetch brings all that the next entry needs, so no eviction can keep it waiting.

use std::collections::{BTreeMap, BTreeSet};
use std::mem::take;
use std::ops::Bound::{Excluded, Included};

use base::rows::{Changes, Unreadable};

use crate::features::values::fetch::{END, Found, Needs, Page, Place, Request, Sequence};
use crate::format::fields::put_or_delete;
use crate::format::tables::VALUE_HEADS;
use crate::format::values::Head;
use crate::types::values::PAGE_MAX;

/// Number of saved rows above which memory forgets them all.
const CACHED_MAX: usize = 4_096;

/// Number of rows from which a fetch leaves further queries to the next one.
const QUERIED_MAX: usize = 2_048;

#[derive(Default)]
pub(crate) struct Heads {
    rows: BTreeMap<i64, Option<Head>>,
    order: BTreeSet<(Sequence, Place)>,
    /// The place up to which memory has all rows of a page.
    pages: BTreeMap<Page, Place>,
    /// The rows that changed since the last freeze, and those of the save in progress.
    changed: BTreeSet<i64>,
    saving: BTreeSet<i64>,
    /// What the entry and the queries that wait can touch.
    wanted: Needs,
}

fn places(head: Head) -> impl Iterator<Item = (Sequence, Place)> {
    let of_set = head.set.map(|set| (Sequence::Members(set), head.version));
    let ranks = of_set.into_iter().chain([(Sequence::Expiry, head.expires.0)]);
    ranks.map(move |(sequence, rank)| (sequence, (rank as i64, head.id.row())))
}

impl Heads {
    pub(super) fn get(&self, row: i64) -> Option<Head> {
        *self.rows.get(&row).expect("the entry or the query is prepared")
    }

    /// Returns the heads of a page, and the first one after it.
    pub(super) fn page(&self, page: Page) -> (Vec<Head>, Option<Head>) {
        let mut heads = self.rows_of(page, self.pages[&page]).filter_map(|row| self.get(row));
        (heads.by_ref().take(PAGE_MAX).collect(), heads.next())
    }

    fn rows_of(&self, page: Page, last: Place) -> impl Iterator<Item = i64> {
        let range = (Excluded((page.of, (page.after, i64::MAX))), Included((page.of, last)));
        self.order.range(range).map(|(_, (_, row))| *row)
    }

    /// Changes or deletes a row. Returns what it was.
    pub(super) fn replace(&mut self, row: i64, head: Option<Head>) -> Option<Head> {
        self.changed.insert(row);
        self.insert(row, head)
    }

    fn insert(&mut self, row: i64, head: Option<Head>) -> Option<Head> {
        let former = self.rows.insert(row, head).flatten();
        for place in former.into_iter().flat_map(places) {
            self.order.remove(&place);
        }
        self.order.extend(head.into_iter().flat_map(places));
        former
    }

    pub(super) fn has(&self, needs: &Needs) -> bool {
        needs.rows.iter().all(|row| self.rows.contains_key(row)) && needs.pages.iter().all(|page| self.has_page(*page))
    }

    fn has_page(&self, page: Page) -> bool {
        self.pages.get(&page).is_some_and(|last| *last == END || self.rows_of(page, *last).nth(PAGE_MAX).is_some())
    }

    /// Adds to the next fetch.
    pub(super) fn want(&mut self, needs: Needs) {
        self.wanted.add(needs);
    }

    pub(super) fn has_room_for_query(&self) -> bool {
        self.wanted.size() < QUERIED_MAX
    }

    fn is_crowded(&self) -> bool {
        self.rows.len() + self.pages.len() > CACHED_MAX + self.changed.len() + self.saving.len()
    }

    pub(crate) fn wants_to_page(&self) -> bool {
        self.wanted.size() > 0 || self.is_crowded()
    }

    /// Evicts, and returns what is missing. No fetch may be in progress.
    pub(crate) fn next_fetch(&mut self) -> Option<Request> {
        if self.is_crowded() {
            self.rows.retain(|row, _| self.changed.contains(row) || self.saving.contains(row));
            self.order.retain(|(_, (_, row))| self.rows.contains_key(row));
            self.pages.clear();
        }
        let mut needs = take(&mut self.wanted);
        needs.rows.retain(|row| !self.rows.contains_key(row));
        needs.pages.retain(|page| !self.has_page(*page));
        let outdated = if needs.pages.is_empty() { BTreeSet::new() } else { &self.changed | &self.saving };
        (needs.size() > 0).then_some(Request { needs, outdated })
    }

    pub(crate) fn load(&mut self, found: Found) -> Result<(), Unreadable> {
        for (row, head) in found.rows {
            if !self.rows.contains_key(&row) {
                self.insert(row, head);
            }
        }
        self.pages.extend(found.pages);
        // What still waits is repeated now, the oldest query first.
        self.wanted = Needs::default();
        found.damage.map_or(Ok(()), Err)
    }

    /// Returns the number of rows in memory.
    pub(super) fn resident(&self) -> u64 {
        self.rows.len() as u64
    }

    /// Returns the number of rows that the next save must write.
    pub(super) fn unsaved(&self) -> u64 {
        self.changed.len() as u64
    }

    pub(super) fn save(&mut self, changes: &mut Changes) {
        self.saving = take(&mut self.changed);
        for row in &self.saving {
            put_or_delete(changes, VALUE_HEADS, *row as u64, self.rows[row].as_ref(), Head::put);
        }
    }

    pub(super) fn saved(&mut self) {
        self.saving.clear();
    }
}
