//! Reads a page of a task list from checkpoints.
//!
//! A page merges several *sources*. A source is a group of an index, or a whole table, read from the end of the
//! previous page. Each source returns its rows by increasing *rank*. A task that exists during the whole listing and
//! keeps its rank is therefore on exactly one page, regardless of changes to other tasks. A task that moves to another
//! table keeps its rank. Rows that no index can exclude are read and skipped within the time limit.
//!
//! On request, the tasks that wait in batches follow the last of the others.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::ops::ControlFlow;
use std::sync::Arc;

use base::rows::{Row, RowView, Scan, TableId, Value};
use base::{ShardId, Stamps};

use crate::format::record;
use crate::format::tables::{CALL_LABEL, COMPLETED, DEAD, FAILED, LIVE, PAYLOADS, TABLES, call_group, table_of};
use crate::read::checkpoint::{ShardReader, Unlisted, id_of, row};
use crate::read::family::Family;
use crate::read::filter::Filter;
use crate::read::order::{KEY_END, Order, Place, Search};
use crate::read::row::{ScannedTask, scanned_columns};
use crate::read::waiting_list::{WaitingPlace, Walk};
use crate::read::waiting_task::WaitingTask;
use crate::types::id::TaskId;
use crate::types::options::TaskMetadata;
use crate::types::task::{PRIORITIES, Payload, TaskView};
use crate::types::task_state::State;

/// Size of the tasks after which a page ends, in bytes.
pub const PAGE_BYTES_MAX: usize = 4 << 20;

/// Number of rows that a source reads at a time: the first time, and at most.
const CHUNK_MIN: usize = 16;
const CHUNK_MAX: usize = 4_096;

/// Maximum number of chunks read to find out whether a full page is the last one.
const LAST_CHUNKS_MAX: usize = 8;

impl<E> From<E> for Unlisted<E> {
    fn from(error: E) -> Unlisted<E> {
        Unlisted::Rows(error)
    }
}

/// The reason why reading stopped.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Reached {
    /// There are no further tasks.
    End,
    /// The page is full.
    Full,
    /// The time limit was reached.
    OutOfTime,
}

/// A list in progress.
#[derive(Clone, Debug)]
pub struct Listing {
    search: Search,
    family: Option<Family>,
    /// The waiting tasks, if the list has them.
    pub waiting: Option<WaitingTasks>,
    /// The positions at which the list continues. A missing shard begins at the start.
    pub places: BTreeMap<ShardId, Place>,
    /// The tasks found, in order.
    pub found: Vec<TaskView>,
    /// Length of the previews, in bytes. 0: none are read.
    preview_bytes: usize,
    /// The beginning of the payload of each task found, and then of each waiting one.
    pub previews: Vec<Vec<u8>>,
    /// The size of the tasks found, and the size after which the page ends.
    pub bytes: usize,
    bytes_max: usize,
    /// The number of tasks that were compared with the filter. Those of other tenants and queues stay secret.
    pub scanned: u64,
}

/// The end of a list: the tasks that wait in batches.
#[derive(Clone, Debug, Default)]
pub struct WaitingTasks {
    /// Where the list continues. `None` while other tasks are left.
    pub place: Option<WaitingPlace>,
    /// The tasks found, in order.
    pub found: Vec<WaitingTask>,
}

/// The large parts of a task, which a scan does not read.
struct Contents {
    payload: Payload,
    result: Option<Arc<[u8]>>,
    history: Vec<u8>,
}

/// A group of an index, or a whole table or slice.
struct Source {
    /// The position of the shard.
    shard: usize,
    table: TableId,
    slice: u32,
    index: Option<(usize, Vec<u8>)>,
    /// Offset added to the order of the index, so that all sources of the list use the same order.
    offset: i64,
    /// The position after which the next rows are read.
    after: Option<Place>,
    /// All rows up to this position were read. `None` if no row was read.
    read_to: Option<Place>,
    /// Rows that were found but are not in the page yet.
    found: VecDeque<(Place, TaskView)>,
    is_at_end: bool,
    chunk: usize,
}

impl Listing {
    /// Creates a list that continues at `places`.
    pub fn new(mut search: Search, places: BTreeMap<ShardId, Place>) -> Listing {
        search.filter.narrow();
        if let Order::Finished { .. } = search.order {
            search.filter.states.retain(|state| table_of(*state) != LIVE);
        }
        Listing {
            search,
            family: None,
            waiting: None,
            places,
            found: Vec::new(),
            preview_bytes: 0,
            previews: Vec::new(),
            bytes: 0,
            bytes_max: PAGE_BYTES_MAX,
            scanned: 0,
        }
    }

    /// Also reads the first `bytes` bytes of each payload. They do not count for the size limit of a page.
    #[must_use]
    pub fn with_previews(self, bytes: usize) -> Listing {
        Listing { preview_bytes: bytes, ..self }
    }

    /// Uses indexes for the batch in the filter, if its family is known.
    #[must_use]
    pub fn with_family(self, family: Option<Family>) -> Listing {
        Listing { family, ..self }
    }

    /// Also lists waiting tasks, and only these if the previous page has ended at `place`. Needs all shards.
    #[must_use]
    pub fn with_waiting(self, place: Option<WaitingPlace>) -> Listing {
        Listing { waiting: Some(WaitingTasks { place, found: Vec::new() }), ..self }
    }

    /// Ends the page after `bytes_max` instead of [`PAGE_BYTES_MAX`].
    #[must_use]
    pub fn with_bytes_max(self, bytes_max: usize) -> Listing {
        Listing { bytes_max, ..self }
    }

    /// Returns the tables in which it searches.
    pub fn tables(&self) -> Vec<TableId> {
        let is_searched = |table: &TableId| self.search.filter.states.iter().any(|state| table_of(*state) == *table);
        [LIVE, COMPLETED, FAILED, DEAD].into_iter().filter(is_searched).collect()
    }

    /// Reads tasks until the page is full, no tasks are left or `has_time` returns false. `places` is then the start of
    /// the next page.
    ///
    /// # Errors
    /// The rows cannot be read, or a row is damaged.
    pub fn read<L: RowView + ?Sized>(
        &mut self,
        mut looks: Vec<(ShardId, &mut L)>,
        has_time: &dyn Fn() -> bool,
    ) -> Result<Reached, Unlisted<L::Error>> {
        let place = self.waiting.as_ref().and_then(|waiting| waiting.place);
        if place.is_none() {
            let reached = self.read_started(&mut looks, has_time)?;
            if reached != Reached::End || self.waiting.is_none() {
                return Ok(reached);
            }
        }
        let (filter, family) =
            (Filter { states: [State::Ready].into(), ..self.search.filter.clone() }, self.family.clone());
        let (shards, place) = (looks.into_iter().collect(), place.unwrap_or_default());
        let mut walk = Walk { shards, filter: &filter, family: family.as_ref(), place, scanned: 0, has_time };
        let is_at_end = walk.read(&mut |task| self.take_waiting(task))?;
        self.scanned += walk.scanned;
        self.waiting.get_or_insert_default().place = Some(walk.place);
        Ok(match (is_at_end, self.is_full()) {
            (true, _) => Reached::End,
            (false, true) => Reached::Full,
            (false, false) => Reached::OutOfTime,
        })
    }

    /// Returns the tasks found, and makes room for the next page.
    pub(super) fn take_page(&mut self) -> Vec<TaskView> {
        self.bytes = 0;
        std::mem::take(&mut self.found)
    }

    fn is_full(&self) -> bool {
        let waiting = self.waiting.as_ref().map_or(0, |waiting| waiting.found.len());
        self.found.len() + waiting >= self.search.limit || self.bytes >= self.bytes_max
    }

    /// Adds a waiting task to the page, unless that is full.
    fn take_waiting(&mut self, mut waiting: WaitingTask) -> bool {
        if self.is_full() {
            return false;
        }
        let task = &mut waiting.task;
        if let (true, Payload::Resident(bytes)) = (self.preview_bytes > 0, &task.payload) {
            self.previews.push(bytes[..bytes.len().min(self.preview_bytes)].to_vec());
        }
        if !self.search.with_payload {
            task.payload = Payload::Stored(task.payload.len() as u32);
        }
        self.bytes += task.payload.resident_bytes() as usize + task.options.as_deref().map_or(0, TaskMetadata::size);
        self.waiting.get_or_insert_default().found.push(waiting);
        true
    }

    /// Reads the tasks that have entered their queues.
    fn read_started<L: RowView + ?Sized>(
        &mut self,
        looks: &mut [(ShardId, &mut L)],
        has_time: &dyn Fn() -> bool,
    ) -> Result<Reached, Unlisted<L::Error>> {
        let mut shards = Vec::new();
        let mut sources = Vec::new();
        for (place, (id, look)) in looks.iter_mut().enumerate() {
            let (id, look) = (*id, &mut **look);
            let mut shard = ShardReader { id, look, clocks: Stamps::default(), epochs: Vec::new(), keys: (0, KEY_END) };
            shard.read_state()?;
            shard.find_keys(&self.search)?;
            self.add_sources(place, &mut shard, &mut sources)?;
            shards.push(shard);
        }
        let reached = self.merge(&mut shards, &mut sources, has_time)?;
        for (place, shard) in shards.iter().enumerate() {
            let of_shard = || sources.iter().filter(|source| source.shard == place);
            // If one source has read no rows, the position of the shard does not change.
            let furthest = || of_shard().filter_map(|source| source.read_to).max();
            let next = of_shard().filter_map(Source::frontier).min().unwrap_or_else(furthest);
            if let Some(next) = next {
                self.places.insert(shard.id, next);
            }
        }
        Ok(reached)
    }

    fn merge<L: RowView + ?Sized>(
        &mut self,
        shards: &mut [ShardReader<'_, L>],
        sources: &mut [Source],
        has_time: &dyn Fn() -> bool,
    ) -> Result<Reached, Unlisted<L::Error>> {
        let mut last_chunks = 0;
        loop {
            // Continue with the source that is furthest behind: its next row is the next of the page, or it must read
            // more.
            let behind = sources.iter_mut().filter_map(|source| {
                let frontier = source.frontier()?;
                // In a tie, the source without rows reads first. Otherwise the page could end with a row beyond that
                // source's frontier, and the next page would begin with the same row.
                let has_rows = !source.found.is_empty();
                Some(((frontier.map(|at| (at.order, source.shard, at.key)), has_rows), source))
            });
            let Some((_, source)) = behind.min_by_key(|(frontier, _)| *frontier) else { return Ok(Reached::End) };
            let is_full = self.is_full();
            let shard = &mut shards[source.shard];
            match source.found.pop_front() {
                // This check is slow for large payloads, so it happens for one task at a time.
                Some((place, view)) if !self.has_payload(shard, source, &view)? => {
                    source.read_to = source.read_to.max(Some(place));
                    last_chunks += usize::from(is_full);
                    if last_chunks > LAST_CHUNKS_MAX || !has_time() {
                        return Ok(if is_full { Reached::Full } else { Reached::OutOfTime });
                    }
                }
                Some(next) if is_full => {
                    source.found.push_front(next);
                    return Ok(Reached::Full);
                }
                Some((place, mut view)) => {
                    self.include(shard, source, &mut view)?;
                    // A source that finds single rows has read no other rows.
                    source.read_to = source.read_to.max(Some(place));
                    self.found.push(view);
                }
                None => {
                    last_chunks += usize::from(is_full);
                    if last_chunks > LAST_CHUNKS_MAX {
                        return Ok(Reached::Full);
                    }
                    // Read every source at least once, so that each page makes progress.
                    if source.read_to.is_some() && !has_time() {
                        return Ok(if is_full { Reached::Full } else { Reached::OutOfTime });
                    }
                    self.read_chunk(shard, source)?;
                }
            }
        }
    }

    /// Reads the payload and the result of a task if they were requested.
    fn include<L: RowView + ?Sized>(
        &mut self,
        shard: &mut ShardReader<'_, L>,
        source: &Source,
        view: &mut TaskView,
    ) -> Result<(), Unlisted<L::Error>> {
        let Search { with_payload, with_result, .. } = self.search;
        let is_live = source.table == LIVE;
        let with_preview = self.preview_bytes > 0;
        // Otherwise the size of its record includes these.
        if !with_payload || is_live {
            self.bytes += view.error.len() + view.options.as_deref().map_or(0, TaskMetadata::size);
        }
        if !with_payload && !with_preview && (!with_result || is_live) {
            return Ok(());
        }
        let (whole, bytes) = shard.read_whole(source, view)?;
        if let (true, Payload::Resident(bytes)) = (with_preview, &whole.payload) {
            self.previews.push(bytes[..bytes.len().min(self.preview_bytes)].to_vec());
        }
        if with_payload {
            (view.payload, view.history) = (whole.payload, whole.history);
        }
        view.result = whole.result.filter(|_| with_result);
        if with_payload || with_result {
            self.bytes += bytes;
        }
        Ok(())
    }

    /// Returns whether the payload of a task meets the conditions of the filter.
    fn has_payload<L: RowView + ?Sized>(
        &mut self,
        shard: &mut ShardReader<'_, L>,
        source: &Source,
        view: &TaskView,
    ) -> Result<bool, Unlisted<L::Error>> {
        let wanted = &self.search.filter.payload;
        if wanted.is_empty() {
            return Ok(true);
        }
        self.scanned += 1;
        Ok(matches!(shard.read_whole(source, view)?.0.payload, Payload::Resident(bytes) if wanted.matches(&bytes)))
    }

    fn read_chunk<L: RowView + ?Sized>(
        &mut self,
        shard: &mut ShardReader<'_, L>,
        source: &mut Source,
    ) -> Result<(), Unlisted<L::Error>> {
        let Search { filter, order, .. } = &self.search;
        let Source { table, offset, .. } = *source;
        let ShardReader { id, clocks, ref epochs, keys, .. } = *shard;
        let descending = order.is_descending();
        let raw = |place: Place| {
            let place = if descending { place.negated() } else { place };
            (place.order - offset, place.key)
        };
        let columns = scanned_columns(table);
        let scan = Scan {
            table,
            slice: source.slice,
            index: source.index.as_ref().map(|(index, group)| (*index, Row(group))),
            after: source.after.map(raw),
            descending,
            wanted: &columns,
        };
        let mut left = source.chunk;
        let mut found = VecDeque::new();
        let mut own = 0;
        let mut reached = None;
        let mut damaged = None;
        shard.look.scan(&scan, &mut |by, key, row| {
            let Ok(task_row) = ScannedTask::read(table, row, clocks) else {
                damaged = Some(key);
                return ControlFlow::Break(());
            };
            let by = match order {
                Order::Created { .. } => task_row.created_at as i64,
                Order::Finished { .. } => task_row.finished_at.unwrap_or_default() as i64,
                Order::Queue => by + offset,
            };
            if order.is_over(filter, by, key, keys) {
                return ControlFlow::Break(());
            }
            let place = Place { order: by, key };
            let place = if descending { place.negated() } else { place };
            reached = Some(place);
            own += usize::from(filter.has_queue_of(&task_row));
            let task = id_of(epochs, id, key as u64);
            let is_named = filter.ids.as_ref().is_none_or(|ids| ids.contains(&task))
                && filter.key.is_none_or(|key| key == task.key);
            if is_named && filter.matches(&task_row) {
                found.push_back((place, task_row.view(task)));
            }
            left -= 1;
            if left == 0 { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
        })?;
        if let Some(key) = damaged {
            return Err(Unlisted::Damaged { shard: id, table, key });
        }
        // Tasks whose payloads decide count when those are read.
        let undecided = if filter.payload.is_empty() { 0 } else { found.len() };
        self.scanned += (own - undecided) as u64;
        source.is_at_end = left > 0;
        source.after = reached.or(source.after);
        source.read_to = source.read_to.max(reached);
        if found.len() - undecided < source.chunk / 2 {
            source.chunk = (source.chunk * 2).min(CHUNK_MAX);
        }
        source.found.extend(found);
        Ok(())
    }

    fn add_sources<L: RowView + ?Sized>(
        &mut self,
        place: usize,
        shard: &mut ShardReader<'_, L>,
        sources: &mut Vec<Source>,
    ) -> Result<(), Unlisted<L::Error>> {
        let Search { filter, order, .. } = &self.search.clone();
        let of_key = filter.key.map(|key| BTreeSet::from([id_of(&shard.epochs, shard.id, key.0)]));
        let ids = of_key.as_ref().or(filter.ids.as_ref());
        let first = sources.len();
        let source = |table: TableId, slice, index: Option<(&str, Vec<u8>)>, offset| Source {
            shard: place,
            table,
            slice,
            index: index.map(|(name, group)| (TABLES[usize::from(table)].index(name), group)),
            offset,
            after: None,
            read_to: None,
            found: VecDeque::new(),
            is_at_end: false,
            chunk: CHUNK_MIN,
        };
        if let Order::Queue = order {
            let command = filter.commands.iter().flatten().next().map_or("", |command| command);
            let queue = [Value::Text(&filter.tenant), Value::Text(command)];
            if filter.states.contains(&State::Ready) {
                for priority in 0..PRIORITIES as i64 {
                    let group = row(&[queue[0], queue[1], Value::Int(priority)]);
                    let offset = (PRIORITIES as i64 - 1 - priority) << PLACE_BITS;
                    sources.push(source(LIVE, 0, Some(("ready", group)), offset));
                }
            } else if filter.states.contains(&State::Delayed) {
                let group = row(&[queue[0], queue[1], Value::Text(State::Delayed.name())]);
                let offset = shard.clocks.schedule.0 as i64 - shard.clocks.lease.0 as i64;
                sources.push(source(LIVE, 0, Some(("due_lease", group.clone())), offset));
                sources.push(source(LIVE, 0, Some(("due_schedule", group)), 0));
            }
        } else {
            let call = filter.labels.iter().find(|(name, _)| **name == *CALL_LABEL).map(|(_, id)| call_group(id));
            for table in self.tables() {
                let mut groups_help = true;
                // Few tasks are leased or have a given key, and other indexes find them.
                let is_leased = table == LIVE && filter.states.is_disjoint(&[State::Ready, State::Delayed].into());
                let family = self.family.as_ref().filter(|_| !is_leased && filter.idempotency_key.is_none());
                let of_family = family.map(Family::groups);
                for slice in shard.slices(table, filter)? {
                    if let Some(ids) = ids {
                        for id in ids {
                            let mut one = source(table, slice, None, 0);
                            shard.read_one(self, &mut one, *id)?;
                            sources.extend((!one.found.is_empty()).then_some(one));
                        }
                    } else if let Order::Finished { .. } = order {
                        sources.push(source(table, slice, Some(("finished", Vec::new())), 0));
                    } else if let Some(group) = &call {
                        sources.push(source(table, slice, Some(("call", group.clone())), 0));
                    } else if let Some(groups) = &of_family {
                        sources.extend(groups.iter().map(|group| source(table, slice, Some(group.clone()), 0)));
                    } else if let Some(groups) = shard.groups(filter, table, slice, &mut groups_help)? {
                        let name = if filter.idempotency_key.is_some() { "key" } else { "queue" };
                        sources.extend(groups.into_iter().map(|group| source(table, slice, Some((name, group)), 0)));
                    } else {
                        sources.push(source(table, slice, None, 0));
                    }
                }
            }
        }
        let begun = self.places.get(&shard.id).copied();
        for source in &mut sources[first..] {
            if ids.is_some() && order != &Order::Queue {
                source.found.retain(|(place, _)| begun.is_none_or(|begun| *place > begun));
                continue;
            }
            source.after = order.beginning(filter, shard.keys).max(begun);
        }
        Ok(())
    }
}

/// Number of bits for a ready task's position in the claim order. The bits above contain its priority.
const PLACE_BITS: u32 = 58;

impl Source {
    /// Returns the position before which all rows were read and taken. Returns `None` if the source has no more rows,
    /// and `Some(None)` if nothing was read yet.
    fn frontier(&self) -> Option<Option<Place>> {
        match self.found.front() {
            // The row itself is not taken yet.
            Some((place, _)) => Some(Some(Place { key: place.key - 1, ..*place })),
            None if self.is_at_end => None,
            None => Some(self.read_to),
        }
    }
}

impl<L: RowView + ?Sized> ShardReader<'_, L> {
    /// Reads the payload of a task, and for an ended one its result and its history. Also returns the size of the row.
    fn read_whole(&mut self, source: &Source, view: &TaskView) -> Result<(Contents, usize), Unlisted<L::Error>> {
        let (shard, key) = (self.id, view.id.key.0 as i64);
        let table = if source.table == LIVE { PAYLOADS } else { source.table };
        let damaged = || Unlisted::Damaged { shard, table, key };
        let row = self.look.row(table, source.slice, key)?.ok_or_else(damaged)?;
        let contents = if table == PAYLOADS {
            let payload = Row(&row).reader().maybe_bytes().ok().flatten().ok_or_else(damaged)?;
            Contents { payload: Payload::Resident(payload.into()), result: None, history: Vec::new() }
        } else {
            let TaskView { payload, result, history, .. } = record::decode(&row, view.id).map_err(|_| damaged())?;
            Contents { payload, result, history }
        };
        Ok((contents, row.len()))
    }

    /// Restricts a source to a single task.
    fn read_one(&mut self, listing: &mut Listing, source: &mut Source, id: TaskId) -> Result<(), Unlisted<L::Error>> {
        let key = id.key.0 as i64;
        let after = if listing.search.order.is_descending() { -key - 1 } else { key - 1 };
        source.after = Some(Place { order: 0, key: after });
        source.chunk = 1;
        listing.read_chunk(self, source)?;
        source.found.retain(|(_, view)| view.id == id);
        source.is_at_end = true;
        source.read_to = None;
        Ok(())
    }
}
