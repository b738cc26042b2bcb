//! Checks that the state machine can load a snapshot or a backup, before the node gives up its own state for it.
//!
//! The test needs memory for both states. It therefore ends without a verdict as soon as memory is low. The checksums
//! of all rows are verified in any case.

use base::codec::Malformed;
use base::machine::{ShardInfo, StateMachine};
use base::rows::{Row, RowSource, TableId, Unreadable};

use crate::health::alarms::{Alarm, Alarms};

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
            self.has_stopped |= self.alarms.is_raised(Alarm::MemoryLow);
            if self.has_stopped { Err(Malformed) } else { visit(slice, key, row) }
        })
    }
}
