//! Finds the parts of a shard's checkpoint that can contain the tasks of a list.

use std::collections::BTreeSet;
use std::ops::ControlFlow;

use base::codec::Malformed;
use base::rows::{Projection, Row, RowView, RowWriter, Scan, TableId, Value};
use base::{Incarnation, ScheduleTime, ShardId, Stamps};

use crate::format::shard_row::ShardRow;
use crate::format::tables::{COMPLETED, DEAD, EPOCHS, FAILED, LIVE, SHARD, SLICES, TABLES};
use crate::read::filter::{Filter, RetainedBy};
use crate::read::order::{KEY_END, Order, Search};
use crate::state::deadlines::delay_clocks;
use crate::state::slice::{Slice, ended_between};
use crate::types::id::{TaskId, TaskKey};
use crate::types::task_state::State;

/// Maximum number of index groups that a list merges for a table. With more groups, it scans the table.
const GROUPS_MAX: usize = 64;

/// The reason why a page could not be read.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Unlisted<E> {
    /// The rows cannot be read.
    Rows(E),
    /// The checkpoint contains an invalid row.
    Damaged {
        /// The shard.
        shard: ShardId,
        /// The table.
        table: TableId,
        /// The key of the row.
        key: i64,
    },
}

/// The data of a shard while a page is read.
pub(super) struct ShardReader<'a, L: ?Sized> {
    pub(super) id: ShardId,
    pub(super) look: &'a mut L,
    /// The clocks on which its delayed tasks wait.
    pub(super) clocks: Stamps,
    pub(super) epochs: Vec<(u64, u64)>,
    /// The range of keys of tasks created in the requested period. The end is exclusive.
    pub(super) keys: (i64, i64),
}

impl<L: RowView + ?Sized> ShardReader<'_, L> {
    pub(super) fn read_state(&mut self) -> Result<(), Unlisted<L::Error>> {
        let id = self.id;
        let damaged = |table, key| Unlisted::Damaged { shard: id, table, key };
        // The row is missing before the first save.
        if let Some(shard) = self.look.row(SHARD, 0, 0)? {
            let row = ShardRow::decode(Row(&shard)).map_err(|Malformed| damaged(SHARD, 0))?;
            self.clocks = delay_clocks(row.clocks, row.outages);
        }
        let mut epochs = Vec::new();
        let mut bad = None;
        self.look.scan(&all_of(EPOCHS, &[Projection::Value(0)]), &mut |_, key, row| {
            match row.reader().number() {
                Ok(incarnation) => epochs.push((key as u64, incarnation)),
                Err(Malformed) => bad = Some(key),
            }
            ControlFlow::Continue(())
        })?;
        self.epochs = epochs;
        bad.map_or(Ok(()), |key| Err(damaged(EPOCHS, key)))
    }

    /// Converts creation times to keys by binary search, because creation times increase with keys.
    pub(super) fn find_keys(&mut self, search: &Search) -> Result<(), Unlisted<L::Error>> {
        if let (Order::Created { .. }, Some(range)) = (search.order, search.filter.created.clone()) {
            let first = self.first_key_at(*range.start())?;
            let end = match range.end().checked_add(1) {
                Some(end) => self.first_key_at(end)?,
                None => KEY_END,
            };
            self.keys = (first, end);
        }
        Ok(())
    }

    /// Returns the smallest key whose task was created at `time` or later.
    fn first_key_at(&mut self, time: u64) -> Result<i64, Unlisted<L::Error>> {
        // Invariant for all tables: tasks before `low` were created earlier, tasks from `high` on were not.
        let (mut low, mut high) = (0, KEY_END);
        for table in [LIVE, COMPLETED, FAILED, DEAD] {
            for slice in self.look.slices(table)? {
                // The table has no row between this key and `high`.
                let mut none_from = high;
                let mut probe = low;
                while low < none_from {
                    match self.first_row(table, slice, probe)?.filter(|(key, _)| *key < none_from) {
                        Some((key, created_at)) if created_at < time => low = key + 1,
                        Some((key, _)) => {
                            high = key;
                            none_from = probe;
                        }
                        None => none_from = probe,
                    }
                    probe = low + (none_from - low) / 2;
                }
            }
        }
        Ok(low)
    }

    /// Returns the key and the creation time of the first row at or after this key.
    fn first_row(&mut self, table: TableId, slice: u32, key: i64) -> Result<Option<(i64, u64)>, Unlisted<L::Error>> {
        let wanted = [Projection::Value(TABLES[usize::from(table)].column("created_at"))];
        let scan = Scan { slice, after: Some((0, key - 1)), ..all_of(table, &wanted) };
        let mut first = None;
        self.look.scan(&scan, &mut |_, key, row| {
            first = row.reader().number().ok().map(|created_at| (key, created_at));
            ControlFlow::Break(())
        })?;
        Ok(first)
    }

    /// Returns the slices of a table that can contain matching tasks.
    pub(super) fn slices(&mut self, table: TableId, filter: &Filter) -> Result<Vec<u32>, Unlisted<L::Error>> {
        let mut slices = self.look.slices(table)?;
        if table == LIVE || (filter.finished.is_none() && filter.retained_by.is_none()) {
            return Ok(slices);
        }
        let wanted: Vec<_> = (0..TABLES[usize::from(SLICES)].columns.len()).map(Projection::Value).collect();
        let (shard, mut all) = (self.id, Vec::new());
        self.look.scan(&all_of(SLICES, &wanted), &mut |_, key, row| {
            all.push(Slice::read(key, row).map_err(|Malformed| Unlisted::Damaged { shard, table: SLICES, key }));
            ControlFlow::Continue(())
        })?;
        let all = all.into_iter().collect::<Result<Vec<_>, Unlisted<L::Error>>>()?;
        let (first, last) = filter.finished.clone().unwrap_or(0..=u64::MAX).into_inner();
        let is_retained_so = |slice: &&Slice| match filter.retained_by {
            None => true,
            Some(RetainedBy::Settings) => slice.drops.is_none(),
            Some(RetainedBy::PolicyUntil(time)) => slice.drops.is_some_and(|drops| drops <= time),
        };
        let matching = ended_between(&all, table, (ScheduleTime(first), ScheduleTime(last))).filter(is_retained_so);
        let matching: BTreeSet<u32> = matching.map(|slice| slice.number).collect();
        slices.retain(|slice| matching.contains(slice));
        Ok(slices)
    }

    /// Returns the index groups that contain all matching rows of a table. Returns `None` if there are too many, and
    /// sets `groups_help` to false.
    pub(super) fn groups(
        &mut self,
        filter: &Filter,
        table: TableId,
        slice: u32,
        groups_help: &mut bool,
    ) -> Result<Option<Vec<Vec<u8>>>, Unlisted<L::Error>> {
        // The groups of the indexes begin with a tenant.
        if filter.is_of_all() {
            return Ok(None);
        }
        let tenant = Value::Text(&filter.tenant);
        let commands: Vec<&str> = filter.commands.iter().flatten().map(|command| &**command).collect();
        if let Some(key) = &filter.idempotency_key {
            let group = |command: &&str| row(&[tenant, Value::Text(command), Value::Text(key)]);
            return Ok(Some(commands.iter().map(group).collect()));
        }
        if !*groups_help {
            return Ok(None);
        }
        let mut groups = Vec::new();
        let index = TABLES[usize::from(table)].index("queue");
        let beginnings: Vec<Vec<u8>> = match filter.commands {
            Some(_) if commands.len() <= GROUPS_MAX => {
                commands.iter().map(|command| row(&[tenant, Value::Text(command)])).collect()
            }
            _ => vec![row(&[tenant])],
        };
        for beginning in beginnings {
            match self.look.groups(table, slice, index, Row(&beginning), GROUPS_MAX)? {
                Some(more) => groups.extend(more),
                None => groups.resize(GROUPS_MAX + 1, Vec::new()),
            }
            if groups.len() > GROUPS_MAX {
                *groups_help = false;
                return Ok(None);
            }
        }
        groups.retain(|group| {
            let mut values = Row(group).reader();
            let _tenant = values.text();
            let command = values.text();
            let state = values.text();
            let priority = values.number();
            command.is_ok_and(|command| filter.has_command(command))
                && state.is_ok_and(|state| State::from_name(state).is_none_or(|state| filter.states.contains(&state)))
                && priority.is_ok_and(|priority| filter.priority.as_ref().is_none_or(|range| range.contains(&priority)))
        });
        Ok(Some(groups))
    }
}

fn all_of<'a>(table: TableId, wanted: &'a [Projection]) -> Scan<'a> {
    Scan { table, slice: 0, index: None, after: None, descending: false, wanted }
}

pub(super) fn id_of(epochs: &[(u64, u64)], shard: ShardId, key: u64) -> TaskId {
    let incarnation = epochs.iter().rev().find(|(first, _)| *first <= key).map_or(0, |(_, incarnation)| *incarnation);
    TaskId::new(Incarnation(incarnation), shard, TaskKey(key))
}

pub(super) fn row(values: &[Value<'_>]) -> Vec<u8> {
    let mut bytes = Vec::new();
    let mut writer = RowWriter::new(&mut bytes);
    values.iter().for_each(|value| writer.value(*value));
    bytes
}
