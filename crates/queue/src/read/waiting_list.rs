//! Finds the tasks that wait in batches, in checkpoints.
//!
//! The walk visits the homes in order, their batches by age, and the parts of each by number. A task keeps this place
//! when its queue holds it or its batch becomes dormant, so it is on exactly one page while it waits.

use std::collections::BTreeMap;
use std::ops::ControlFlow;
use std::sync::Arc;

use base::codec::{Malformed, Reader, Write};
use base::rows::{Projection, Row, RowView, Scan, TableId, Value};
use base::{ScheduleTime, ShardId};

use crate::features::batches::saved::{SavedBatch, read_summary};
use crate::features::held::saved_creation;
use crate::format::create::decode_creation;
use crate::format::tables::{BATCHES, DORMANT_BATCHES, HELD_TASKS, TABLES};
use crate::read::checkpoint::{Unlisted, row};
use crate::read::family::Family;
use crate::read::filter::Filter;
use crate::read::waiting_task::{Surroundings, WaitingTask};
use crate::types::batches::{BatchId, PartView, batch_id, home_of};

/// Number of batches that the walk reads from a table at a time.
const CHUNK: usize = 256;

/// The first part that a list of waiting tasks has not examined. The default is the beginning.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct WaitingPlace {
    home: u16,
    created_at: u64,
    batch: BatchId,
    number: u32,
}

impl WaitingPlace {
    /// Encodes the place for a cursor.
    pub fn encode(&self) -> Vec<u8> {
        let mut bytes = self.batch.to_vec();
        bytes.put_u16(self.home);
        bytes.put_varint(self.created_at);
        bytes.put_u32(self.number);
        bytes
    }

    /// Decodes the output of [`WaitingPlace::encode`].
    ///
    /// # Errors
    /// The bytes are not a place.
    pub fn decode(bytes: &[u8]) -> Result<WaitingPlace, Malformed> {
        let mut r = Reader::new(bytes);
        let place = WaitingPlace { batch: r.array()?, home: r.u16()?, created_at: r.varint()?, number: r.u32()? };
        r.finish()?;
        i64::try_from(place.created_at).map(|_| place).map_err(|_| Malformed)
    }

    fn at(home: ShardId, created_at: u64) -> WaitingPlace {
        WaitingPlace { home: home.0, created_at, ..WaitingPlace::default() }
    }
}

/// A search for waiting tasks.
pub(super) struct Walk<'a, L: ?Sized> {
    /// All shards, because a held task is in the shard of its queue.
    pub(super) shards: BTreeMap<ShardId, &'a mut L>,
    /// Its states include that of ready tasks.
    pub(super) filter: &'a Filter,
    pub(super) family: Option<&'a Family>,
    pub(super) place: WaitingPlace,
    /// The number of tasks that were compared with the filter.
    pub(super) scanned: u64,
    pub(super) has_time: &'a dyn Fn() -> bool,
}

/// A batch that has waiting tasks.
struct Candidate {
    row: (TableId, i64),
    parts: u32,
}

/// The next batches of a home, by the places of their first parts.
#[derive(Default)]
struct Candidates {
    batches: BTreeMap<WaitingPlace, Candidate>,
    /// The creation time from which batches were not read.
    unread: Option<u64>,
}

impl<L: RowView + ?Sized> Walk<'_, L> {
    /// Passes matching tasks to `take`, until it refuses one or the time is over. Returns true if none is left.
    pub(super) fn read(&mut self, take: &mut dyn FnMut(WaitingTask) -> bool) -> Result<bool, Unlisted<L::Error>> {
        if !can_match(self.filter) {
            return Ok(true);
        }
        let only_home = self.wanted_batch().map(|id| home_of(&id));
        let homes = self.shards.range(ShardId(self.place.home)..).map(|(home, _)| *home);
        let homes: Vec<ShardId> = homes.filter(|home| only_home.is_none_or(|only| only == *home)).collect();
        let created = self.family.and_then(Family::created);
        let (first, last) = created.map_or((0, u64::MAX), |(first, last)| (first.0, last.0));
        for home in homes {
            self.place = self.place.max(WaitingPlace::at(home, first));
            loop {
                let Candidates { batches, unread } = self.candidates(home, last)?;
                for (start, candidate) in batches {
                    self.place = self.place.max(start);
                    if !self.read_batch(&candidate, take)? {
                        return Ok(false);
                    }
                }
                let Some(unread) = unread else { break };
                self.place = WaitingPlace::at(home, unread);
                if !(self.has_time)() {
                    return Ok(false);
                }
            }
        }
        Ok(true)
    }

    fn wanted_batch(&self) -> Option<BatchId> {
        self.filter.batch.as_deref().and_then(batch_id)
    }

    fn rows(&mut self, home: ShardId) -> &mut L {
        self.shards.get_mut(&home).expect("the walk visits its own shards")
    }

    /// Returns batches that have parts from the current place on, and that were not created after `last`.
    fn candidates(&mut self, home: ShardId, last: u64) -> Result<Candidates, Unlisted<L::Error>> {
        let (index, group) = match self.filter.is_of_all() {
            true => ("created", Vec::new()),
            false => ("tenant", row(&[Value::Text(&self.filter.tenant)])),
        };
        let (place, mut found) = (self.place, Candidates::default());
        for table in [BATCHES, DORMANT_BATCHES] {
            let definition = &TABLES[usize::from(table)];
            let scan = Scan {
                table,
                slice: 0,
                index: Some((definition.index(index), Row(&group))),
                after: Some((place.created_at as i64 - 1, i64::MAX)),
                descending: false,
                wanted: &[Projection::Value(definition.column("summary"))],
            };
            let (mut count, mut previous, mut invalid) = (0, 0, None);
            self.rows(home).scan(&scan, &mut |created_at, key, summary| {
                let created_at = created_at as u64;
                if created_at > last || found.unread.is_some_and(|unread| created_at >= unread) {
                    return ControlFlow::Break(());
                }
                // The keys of a table do not order the batches of one millisecond, so a chunk ends only between two.
                if count >= CHUNK && created_at != previous {
                    found.unread = Some(created_at);
                    return ControlFlow::Break(());
                }
                (count, previous) = (count + 1, created_at);
                let Ok(batch) = read_summary(summary) else {
                    invalid = Some(key);
                    return ControlFlow::Break(());
                };
                let start = WaitingPlace { batch: batch.id, ..WaitingPlace::at(home, created_at) };
                let end = WaitingPlace { number: batch.parts, ..start };
                if batch.counts.waiting > 0 && end > place {
                    found.batches.insert(start, Candidate { row: (table, key), parts: batch.parts });
                }
                ControlFlow::Continue(())
            })?;
            if let Some(key) = invalid {
                return Err(Unlisted::Damaged { shard: home, table, key });
            }
        }
        found.batches.retain(|start, _| found.unread.is_none_or(|unread| start.created_at < unread));
        Ok(found)
    }

    /// Reads the rest of the batch at the current place. Returns false if the walk must stop.
    fn read_batch(
        &mut self,
        candidate: &Candidate,
        take: &mut dyn FnMut(WaitingTask) -> bool,
    ) -> Result<bool, Unlisted<L::Error>> {
        let home = ShardId(self.place.home);
        let batch = SavedBatch::read(self.rows(home), home, candidate.row)?;
        if self.wanted_batch().is_some_and(|id| id != self.place.batch && !batch.ancestors().contains(&id)) {
            self.place.number = candidate.parts;
            return Ok((self.has_time)());
        }
        while self.place.number < candidate.parts {
            let first = self.place.number;
            let (parts, next) = batch.waiting(self.rows(home), first)?;
            for part in parts {
                self.place.number = part.number;
                // Each call examines at least one part, so that each page makes progress.
                if part.number > first && !(self.has_time)() {
                    return Ok(false);
                }
                if let Some(task) = self.matching(&batch, &part)?
                    && !take(task)
                {
                    return Ok(false);
                }
            }
            self.place.number = next;
            if !(self.has_time)() {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// Returns the task of a waiting part if it matches the filter.
    fn matching(&mut self, batch: &SavedBatch, part: &PartView) -> Result<Option<WaitingTask>, Unlisted<L::Error>> {
        if !self.filter.has_command(&part.command) {
            return Ok(None);
        }
        let Some(definition) = self.definition(part)? else { return Ok(None) };
        self.scanned += 1;
        let (home, created_at) = (ShardId(self.place.home), ScheduleTime(self.place.created_at));
        let mut around =
            Surroundings { batch: self.place.batch, ancestors: batch.ancestors(), created_at, parent: None };
        if decode_creation(&definition).is_ok_and(|create| !around.matches(self.filter, part, &create)) {
            return Ok(None);
        }
        // A scan verifies no checksum.
        batch.part(self.rows(home), part.number)?;
        if let Some(parent) = part.parent {
            around.parent = batch.part(self.rows(home), parent)?.and_then(|parent| parent.task);
        }
        Ok(Some(around.task(part, &definition).expect("an intact row has a valid creation")))
    }

    /// Returns the encoded creation of a waiting part. `None` if a held task has just entered its queue.
    fn definition(&mut self, part: &PartView) -> Result<Option<Arc<[u8]>>, Unlisted<L::Error>> {
        let Some(rows) = self.shards.get_mut(&part.shard).filter(|_| part.held.is_some()) else {
            return Ok(part.definition.clone());
        };
        let group = row(&[Value::Blob(&self.place.batch), Value::Int(part.number.into())]);
        let index = Some((TABLES[usize::from(HELD_TASKS)].index("part"), Row(&group)));
        let scan = Scan { table: HELD_TASKS, slice: 0, index, after: None, descending: false, wanted: &[] };
        let mut found = None;
        rows.scan(&scan, &mut |_, key, _| {
            found = Some(key);
            ControlFlow::Break(())
        })?;
        let Some(key) = found else { return Ok(None) };
        let creation = rows.row(HELD_TASKS, 0, key)?.and_then(|row| saved_creation(&mut Row(&row).reader()).ok());
        creation.map(Some).ok_or(Unlisted::Damaged { shard: part.shard, table: HELD_TASKS, key })
    }
}

/// Returns false if the filter asks for something that no waiting task has.
fn can_match(filter: &Filter) -> bool {
    let texts = [&filter.instance, &filter.schedule, &filter.idempotency_key, &filter.error_part];
    texts.into_iter().all(Option::is_none)
        && filter.ids.is_none()
        && filter.key.is_none()
        && filter.workers.is_none()
        && filter.finished.is_none()
        && filter.fingerprint.is_none()
}
