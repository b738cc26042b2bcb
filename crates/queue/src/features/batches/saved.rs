//! Reads the parts of a resident or dormant batch from a checkpoint.

use std::ops::ControlFlow;

use base::ShardId;
use base::codec::{Malformed, Reader};
use base::rows::{Projection, Row, RowView, Scan, TableId};

use crate::features::batches::batch::Batch;
use crate::features::batches::part::Part;
use crate::features::batches::resident::{key_of_part, read_header};
use crate::format::tables::{BATCH_TASKS, BATCHES};
use crate::read::checkpoint::Unlisted;
use crate::types::batches::{BatchId, BatchOf, BatchView, PartView};

/// Number and size of the parts after which a call of [`SavedBatch::waiting`] ends.
const CHUNK_PARTS_MAX: u32 = 256;
const CHUNK_BYTES_MAX: usize = 256 << 10;

/// A batch in a checkpoint.
pub(crate) struct SavedBatch {
    shard: ShardId,
    /// Without parts if it is resident.
    batch: Batch,
    /// The row of a resident batch.
    row: Option<u64>,
}

/// Reads the column `summary` of a batch.
pub(crate) fn read_summary(row: Row<'_>) -> Result<BatchView, Malformed> {
    BatchView::decode(row.reader().maybe_bytes()?.ok_or(Malformed)?)
}

impl SavedBatch {
    /// Reads the row `key` of the resident or of the dormant batches.
    pub(crate) fn read<L: RowView + ?Sized>(
        rows: &mut L,
        shard: ShardId,
        (table, key): (TableId, i64),
    ) -> Result<SavedBatch, Unlisted<L::Error>> {
        let batch = rows.row(table, 0, key)?.and_then(|row| read_batch(table, Row(&row)).ok());
        let Some(batch) = batch else { return Err(Unlisted::Damaged { shard, table, key }) };
        Ok(SavedBatch { shard, batch, row: (table == BATCHES).then_some(key as u64) })
    }

    /// Returns the batches that contain it, the outermost first.
    pub(crate) fn ancestors(&self) -> &[BatchId] {
        &self.batch.header.details.ancestors
    }

    /// Returns an existing part, unless it is a callback task. Verifies its checksum.
    pub(crate) fn part<L: RowView + ?Sized>(
        &self,
        rows: &mut L,
        number: u32,
    ) -> Result<Option<PartView>, Unlisted<L::Error>> {
        let Some(row) = self.row else {
            return Ok(self.batch.parts().get(number as usize).and_then(|part| self.view(number, part)));
        };
        let key = key_of_part(row, number);
        match rows.row(BATCH_TASKS, 0, key)?.and_then(|row| read_part(number, Row(&row)).ok()) {
            Some(part) => Ok(self.view(number, &part)),
            None => Err(Unlisted::Damaged { shard: self.shard, table: BATCH_TASKS, key }),
        }
    }

    /// Returns the waiting tasks among some parts from the existing part `first` on, and the number after these parts.
    pub(crate) fn waiting<L: RowView + ?Sized>(
        &self,
        rows: &mut L,
        first: u32,
    ) -> Result<(Vec<PartView>, u32), Unlisted<L::Error>> {
        let if_waiting = |number: u32, part: &Part| self.view(number, part).filter(|part| !part.has_started);
        let end = first + CHUNK_PARTS_MAX;
        let Some(row) = self.row else {
            let parts = (first..end).zip(self.batch.parts().iter().skip(first as usize));
            return Ok((parts.filter_map(|(number, part)| if_waiting(number, part)).collect(), end));
        };
        let key = key_of_part(row, first);
        let (after, wanted) = (Some((0, key - 1)), &[Projection::Value(0)]);
        let scan = Scan { table: BATCH_TASKS, slice: 0, index: None, after, descending: false, wanted };
        let (mut found, mut next, mut bytes) = (Vec::new(), first, 0);
        rows.scan(&scan, &mut |_, key, contents| {
            // The keys of a large batch have a gap. If the row is missing or invalid instead, the next call fails.
            let part = if key == key_of_part(row, next) { read_part(next, contents).ok() } else { None };
            let Some(part) = part else { return ControlFlow::Break(()) };
            found.extend(if_waiting(next, &part));
            next += 1;
            bytes += contents.0.len();
            if next == end || bytes >= CHUNK_BYTES_MAX { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
        })?;
        if next == first {
            return Err(Unlisted::Damaged { shard: self.shard, table: BATCH_TASKS, key });
        }
        Ok((found, next))
    }

    fn view(&self, number: u32, part: &Part) -> Option<PartView> {
        let of = BatchOf { id: self.batch.header.id, from: number, limit: 1 };
        self.batch.views(number, std::slice::from_ref(part), &of).pop()
    }
}

fn read_batch(table: TableId, row: Row<'_>) -> Result<Batch, Malformed> {
    let mut r = row.reader();
    if table == BATCHES {
        return read_header(&mut r).map(Batch::new);
    }
    // The record repeats the columns before it.
    (0..3).try_for_each(|_| r.value().map(drop))?;
    Batch::decode(r.maybe_bytes()?.ok_or(Malformed)?)
}

fn read_part(number: u32, row: Row<'_>) -> Result<Part, Malformed> {
    Part::decode(number, &mut Reader::new(row.reader().maybe_bytes()?.ok_or(Malformed)?))
}
