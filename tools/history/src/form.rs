//! Checks that the history is valid and has enough operations. Any problem found here is the recorder's, not the
//! server's.

use crate::History;
use crate::finding::Stop;
use crate::history::OutcomeKind;
use crate::record::Run;

pub(crate) fn check(history: &History) -> Result<&Run, Stop> {
    let run = history.run.as_ref().ok_or_else(|| Stop::Inconclusive("the history has no `run` line".into()))?;
    let fault = |what: String| Err(Stop::Inconclusive(what));
    let answered = history.rows.iter().filter(|row| row.outcome == OutcomeKind::Answered).count();
    if answered < run.operations_min as usize {
        return fault(format!("too few operations: {answered} were answered, the minimum is {}", run.operations_min));
    }
    let mut exported = vec![false; usize::from(run.shards)];
    for (nodes, export) in &history.exports {
        match exported.get_mut(usize::from(export.at.shard.0)) {
            Some(seen) => *seen = true,
            None => {
                return fault(format!(
                    "node {} exports shard {}, but the run has only {} shards",
                    nodes[0], export.at.shard.0, run.shards
                ));
            }
        }
    }
    if let Some(shard) = exported.iter().position(|seen| !seen) {
        return fault(format!("no node exports shard {shard}"));
    }
    let mut order: Vec<u32> = (0..history.rows.len() as u32).collect();
    let row = |place: u32| &history.rows[place as usize];
    order.sort_unstable_by_key(|place| (row(*place).number, row(*place).part));
    for pair in order.windows(2) {
        let (one, other) = (row(pair[0]), row(pair[1]));
        if one.number == other.number && (one.part == other.part || one.client != other.client) {
            return fault(format!("duplicate operation: number {}, part {}", other.number, other.part));
        }
    }
    if order.first().is_some_and(|first| row(*first).number == 0) {
        return fault("an operation has no number".into());
    }
    if let Some(row) = history.rows.iter().find(|row| row.t1 < row.t0) {
        return fault(format!("operation {} ended before it began", row.number));
    }
    if let Some(row) = history.rows.iter().find(|row| row.outcome == OutcomeKind::Answered && row.t1 == u64::MAX) {
        return fault(format!("operation {} has an answer, but no end time", row.number));
    }
    order.sort_unstable_by_key(|place| (row(*place).client, row(*place).t0));
    // The time until which the client's operations were open, and the number of the last one.
    let mut open = (0, 0, 0);
    for place in order {
        let row = row(place);
        let (client, until, number) = open;
        let same = client == row.client;
        if same && number != row.number && row.t0 < until {
            return fault(format!("client {client} began operation {} while {number} was open", row.number));
        }
        open = (row.client, if same { until.max(row.t1) } else { row.t1 }, row.number);
    }
    Ok(run)
}
