//! Checks recovery after the last fault: every operation is answered, bulk operations end, and every task is completed
//! by workers. The test harness checks what requires a view into the running cluster, such as the leader or the life of
//! an expired lease.

use queue::State;
use queue::bulk::BulkState;

use crate::History;
use crate::finding::{Finding, Stop};
use crate::history::OutcomeKind;
use crate::record::Run;

pub(crate) fn check(history: &History, run: &Run) -> Result<(), Stop> {
    let Some(healed) = run.healed else { return Ok(()) };
    if let Some(place) = history.rows.iter().position(|row| row.outcome == OutcomeKind::Silent && row.t0 >= healed) {
        let row = &history.rows[place];
        let what = format!(
            "operation {} began at {} µs, after the last fault ended at {healed} µs, but was never answered",
            row.number, row.t0
        );
        return Err(Finding::new("L2", what).by(place).into());
    }
    for (nodes, export) in &history.exports {
        if let Some(under_way) = export.operations.iter().find(|progress| progress.state == BulkState::Running) {
            let what = format!("node {} still has a running bulk operation after the drain: {under_way:?}", nodes[0]);
            return Err(Finding::new("L4", what).at(export.at.shard.0, export.at.index.0).into());
        }
        if let Some(due) = export.callbacks.iter().find(|due| due.tries.is_some()) {
            let what = format!("node {} still has an undelivered callback after the drain: {due:?}", nodes[0]);
            return Err(Finding::new("L4", what).of(due.task).at(export.at.shard.0, export.at.index.0).into());
        }
        let live = |state: State| matches!(state, State::Delayed | State::Ready | State::Leased);
        if let Some(view) = export.tasks.iter().find(|view| live(view.state)) {
            let what = format!("node {} still has a task in state {:?} after the drain", nodes[0], view.state);
            return Err(Finding::new("L4", what).of(view.id).at(export.at.shard.0, export.at.index.0).into());
        }
    }
    Ok(())
}
