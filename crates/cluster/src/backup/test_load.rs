//! Checks that the state machine can load a snapshot or a backup, before the node gives up its own state for it.
//!
//! The test needs memory for both states. It therefore ends without a verdict as soon as memory is low. The checksums
//! of all rows are verified in any case.

use base::codec::Malformed;
use base::machine::{ShardInfo, StateMachine};
use base::rows::{IndexRange, Row, RowLookup, RowSource, RowVisitor, TableId, Unreadable};

use crate::health::alarms::{AlarmKind, Alarms};

/// Loads the state in `rows` as far as memory allows, and drops it.
///
/// # Errors
/// The state machine has found rows that it cannot read.
pub(crate) fn test_load<S: StateMachine>(
    info: ShardInfo,
    rows: &mut dyn RowSource,
    alarms: &Alarms,
) -> Result<(), Unreadable> {
    let mut rows = WhileMemoryLasts { rows, alarms, has_stopped: false };
    match S::restore(info, &mut rows) {
        Err(unreadable) if !rows.has_stopped => Err(unreadable),
        _ => Ok(()),
    }
}

struct WhileMemoryLasts<'a> {
    rows: &'a mut dyn RowSource,
    alarms: &'a Alarms,
    has_stopped: bool,
}

impl RowSource for WhileMemoryLasts<'_> {
    fn for_each(
        &mut self,
        table: TableId,
        visit: &mut dyn FnMut(u32, i64, Row<'_>) -> Result<(), Malformed>,
    ) -> Result<(), Unreadable> {
        self.rows.for_each(table, &mut |slice, key, row| {
            self.has_stopped |= self.alarms.is_raised(AlarmKind::MemoryLow);
            if self.has_stopped { Err(Malformed) } else { visit(slice, key, row) }
        })
    }

    fn lookup(&mut self) -> Option<&mut dyn RowLookup> {
        self.rows.lookup()?;
        Some(self)
    }

    fn lookup_for(&mut self, tables: &[TableId]) -> Option<&mut dyn RowLookup> {
        self.rows.lookup_for(tables)?;
        Some(self)
    }
}

const HAS_LOOKUP: &str = "the wrapper offers a lookup only if its rows have one";

impl RowLookup for WhileMemoryLasts<'_> {
    fn get(&mut self, table: TableId, slice: u32, key: i64) -> Result<Option<Row<'_>>, Unreadable> {
        self.has_stopped |= self.alarms.is_raised(AlarmKind::MemoryLow);
        if self.has_stopped {
            return Err(Unreadable("memory is low".into()));
        }
        self.rows.lookup_for(&[]).expect(HAS_LOOKUP).get(table, slice, key)
    }

    fn walk(&mut self, range: &IndexRange<'_>, visit: &mut RowVisitor<'_>) -> Result<(), Unreadable> {
        self.rows.lookup_for(&[range.table]).expect(HAS_LOOKUP).walk(range, &mut |order, key, row| {
            self.has_stopped |= self.alarms.is_raised(AlarmKind::MemoryLow);
            if self.has_stopped { Err(Malformed) } else { visit(order, key, row) }
        })
    }
}
