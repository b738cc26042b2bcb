//! The sums in the row of a queue, with which a start need not read the rows of its tasks.

use base::codec::{Malformed, Reader, Write};
use base::rows::{RowReader, RowWriter, Value};

use crate::types::task::PRIORITIES;

/// The columns `backlog` and `dead_letters`. Both are null until the shard allows paging.
#[derive(Default)]
pub(crate) struct QueueSums {
    /// `None` for a short queue.
    pub(crate) backlog: Option<Backlog>,
    /// Slices, each with its number of the queue's dead letters.
    pub(crate) dead: Vec<(u32, u64)>,
}

/// The live tasks of a long queue.
pub(crate) struct Backlog {
    /// The ready tasks of each priority, and the delayed ones of the lease clock and of the schedule clock.
    pub(crate) waiting: Vec<u64>,
    /// The delayed tasks that have had an attempt.
    pub(crate) retrying: u64,
    pub(crate) sizes: Sizes,
}

/// Sums over live tasks.
#[derive(Clone, Copy, Default)]
pub(crate) struct Sizes {
    pub(crate) tasks: u64,
    /// The sizes of their payloads and of their extras, in bytes.
    pub(crate) payloads: u64,
    pub(crate) extras: u64,
    /// The number of tasks that have an error.
    pub(crate) errors: u64,
    /// The number of tasks that reserve results by their size, and what they reserve beyond the result of any task.
    pub(crate) reserving: u64,
    pub(crate) results: u64,
}

impl Sizes {
    /// Combines each sum with that of `other`.
    pub(crate) fn change(&mut self, other: Sizes, combine: impl Fn(u64, u64) -> u64) {
        self.tasks = combine(self.tasks, other.tasks);
        self.payloads = combine(self.payloads, other.payloads);
        self.extras = combine(self.extras, other.extras);
        self.errors = combine(self.errors, other.errors);
        self.reserving = combine(self.reserving, other.reserving);
        self.results = combine(self.results, other.results);
    }
}

impl QueueSums {
    pub(crate) fn put(&self, row: &mut RowWriter<'_>) {
        let backlog = self.backlog.iter().flat_map(|Backlog { waiting, retrying, sizes }| {
            let sums = [*retrying, sizes.tasks, sizes.payloads, sizes.extras, sizes.errors];
            let reserves = (sizes.reserving > 0).then_some([sizes.reserving, sizes.results]);
            waiting.iter().copied().chain(sums).chain(reserves.into_iter().flatten())
        });
        put_numbers(backlog, row);
        put_numbers(self.dead.iter().flat_map(|(slice, count)| [u64::from(*slice), *count]), row);
    }

    pub(crate) fn read(row: &mut RowReader<'_>) -> Result<QueueSums, Malformed> {
        let mut sums = QueueSums::default();
        let mut r = Reader::new(added_bytes(row)?);
        if !r.is_empty() {
            sums.backlog = Some(Backlog {
                waiting: (0..PRIORITIES + 2).map(|_| r.varint()).collect::<Result<_, _>>()?,
                retrying: r.varint()?,
                sizes: Sizes {
                    tasks: r.varint()?,
                    payloads: r.varint()?,
                    extras: r.varint()?,
                    errors: r.varint()?,
                    reserving: added(&mut r)?,
                    results: added(&mut r)?,
                },
            });
        }
        r.finish()?;
        let mut r = Reader::new(added_bytes(row)?);
        while !r.is_empty() {
            sums.dead.push((r.narrow()?, r.varint()?));
        }
        Ok(sums)
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.backlog.is_none() && self.dead.is_empty()
    }
}

fn put_numbers(numbers: impl Iterator<Item = u64>, row: &mut RowWriter<'_>) {
    let mut bytes = Vec::new();
    numbers.for_each(|number| bytes.put_varint(number));
    row.added(if bytes.is_empty() { Value::Null } else { Value::Blob(&bytes) });
}

fn added(r: &mut Reader<'_>) -> Result<u64, Malformed> {
    if r.is_empty() { Ok(0) } else { r.varint() }
}

fn added_bytes<'a>(row: &mut RowReader<'a>) -> Result<&'a [u8], Malformed> {
    Ok(if row.is_empty() { &[] } else { row.maybe_bytes()?.unwrap_or_default() })
}
