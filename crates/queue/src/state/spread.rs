//! The parts of spread queues in a shard, and their rows in the checkpoint. A part is never removed.

use std::collections::BTreeMap;
use std::sync::Arc;

use base::ShardId;
use base::codec::{Malformed, Reader, Write};
use base::rows::{Changes, RowReader, Value};

use crate::format::tables::SPREAD_QUEUES;
use crate::types::spread::{QueuePart, SessionMarks, Spread};

/// The parts of all tenants.
#[derive(Default)]
pub(crate) struct QueueParts {
    rows: BTreeMap<i64, Arc<QueuePart>>,
    /// The keys of the rows, by tenant and name.
    keys: BTreeMap<Arc<str>, BTreeMap<Arc<str>, i64>>,
    /// The rows that changed since the last freeze.
    changed: Vec<i64>,
}

impl QueueParts {
    pub(crate) fn all(&self) -> impl ExactSizeIterator<Item = &Arc<QueuePart>> {
        self.rows.values()
    }

    /// Returns the number of spread queues of each tenant.
    pub(crate) fn counts(&self) -> impl Iterator<Item = (&Arc<str>, u64)> {
        self.keys.iter().map(|(tenant, names)| (tenant, names.len() as u64))
    }

    pub(crate) fn count_of(&self, tenant: &str) -> usize {
        self.keys.get(tenant).map_or(0, BTreeMap::len)
    }

    pub(crate) fn get(&self, tenant: &str, command: &str) -> Option<&Arc<QueuePart>> {
        self.rows.get(self.keys.get(tenant)?.get(command)?)
    }

    /// Adds or replaces the part of a queue.
    pub(crate) fn put(&mut self, part: Arc<QueuePart>) {
        let key = self.insert(self.rows.last_key_value().map_or(0, |(last, _)| last + 1), part);
        self.changed.push(key);
    }

    /// Returns the key of the part's row, which is `unused` for a new queue.
    fn insert(&mut self, unused: i64, part: Arc<QueuePart>) -> i64 {
        let key = *self.keys.entry(part.tenant.clone()).or_default().entry(part.command.clone()).or_insert(unused);
        self.rows.insert(key, part);
        key
    }

    /// Lists the changes since the previous call.
    pub(crate) fn save(&mut self, changes: &mut Changes) {
        for key in std::mem::take(&mut self.changed) {
            let (part, mut spread) = (&self.rows[&key], Vec::new());
            part.spread.encode(&mut spread);
            part.spread.encode_additions(&mut spread);
            if part.spread.moves > 0 {
                spread.extend(part.earlier.0);
                spread.put_varint(part.earlier.1);
            }
            changes.put(SPREAD_QUEUES, 0, key, |row| {
                row.text(&part.tenant);
                row.text(&part.command);
                row.value(Value::Blob(&spread));
            });
        }
    }

    /// Adds the part in the row `key`.
    pub(crate) fn restore(&mut self, shard: ShardId, key: i64, row: &mut RowReader<'_>) -> Result<(), Malformed> {
        let (tenant, command) = (row.text()?, row.text()?);
        let r = &mut Reader::new(row.maybe_bytes()?.ok_or(Malformed)?);
        let spread = Spread::decode(r)?.with_additions(r)?;
        let earlier = if spread.moves > 0 { (r.array()?, r.varint()?) } else { SessionMarks::default() };
        let part = QueuePart::new(tenant, command, shard, spread, earlier);
        self.insert(u32::try_from(key).map_err(|_| Malformed)?.into(), part);
        Ok(())
    }
}
