//! Matches the operations in the log with the clients' operations. Every acknowledged operation must be in the log at
//! its position. An operation with unknown outcome took effect if the log has it. An operation that was rejected before
//! the log must not be in it. Every operation in the log must have been requested.

use std::collections::BTreeMap;

use queue::op::End;
use queue::{Op, Outcome, Rejection};

use crate::History;
use crate::finding::{Finding, Stop, Summary};
use crate::history::{Kind, OutcomeKind, Row};
use crate::record::Logged;

/// The match between the log and the clients' operations.
#[derive(Default)]
pub(crate) struct Placement {
    /// For each shard, the row of the client's operation for each operation in the log, in log order. Operations
    /// without effect are left out.
    pub(crate) asked: BTreeMap<u16, Vec<u32>>,
    /// For each row, whether the log contains the operation.
    pub(crate) in_log: Vec<bool>,
    pub(crate) summary: Summary,
}

/// Used instead of a row for operations of the server itself.
pub(crate) const SERVER_ITSELF: u32 = u32::MAX;

/// Operations without a position. They may occur anywhere in the log, or must not occur.
struct Unplaced<'a> {
    by_number: BTreeMap<(u64, u16), u32>,
    /// Operations with unknown outcome, oldest first. Identical operations cannot be distinguished, so the first free
    /// one is matched. It began before the log entry was committed, which is all that the other checks require.
    by_call: BTreeMap<(u16, &'a [u8]), Vec<u32>>,
    /// Answered claims, sorted.
    claims: Vec<((u64, u16), u32)>,
    /// The same claims, sorted by their parameters.
    equal_claims: Vec<(&'a [u8], u32)>,
}

pub(crate) fn check(history: &History) -> Result<Placement, Stop> {
    let mut placement = Placement { in_log: vec![false; history.rows.len()], ..Placement::default() };
    let unplaced = unplaced(history);
    let mut placed: BTreeMap<u16, Vec<u32>> = BTreeMap::new();
    for (place, row) in history.rows.iter().enumerate() {
        if row.outcome == OutcomeKind::Answered {
            placed.entry(row.shard).or_default().push(place as u32);
        }
    }
    for (shard, log) in &history.logs {
        if let Some((index, what)) = &log.conflict {
            return Err(Finding::new("R4", what.clone()).at(*shard, *index).into());
        }
        let mut placed = placed.remove(shard).unwrap_or_default();
        placed.sort_unstable_by_key(|place| {
            let row = &history.rows[*place as usize];
            (row.index, row.number, row.part)
        });
        let asked = shard_log(history, *shard, &placed, &unplaced, &mut placement)?;
        placement.asked.insert(*shard, asked);
    }
    if let Some((shard, rows)) = placed.into_iter().next() {
        let what = format!("operations were answered by shard {shard}, but the history has no log of it");
        return Err(Finding::new("I1", what).by(rows[0] as usize).into());
    }
    for (place, row) in history.rows.iter().enumerate() {
        if matches!(row.outcome, OutcomeKind::Unknown | OutcomeKind::Silent)
            && matches!(row.kind, Kind::Write | Kind::Claim)
        {
            *(if placement.in_log[place] {
                &mut placement.summary.happened
            } else {
                &mut placement.summary.vanished
            }) += 1;
        }
    }
    Ok(placement)
}

fn unplaced(history: &History) -> Unplaced<'_> {
    let mut unplaced =
        Unplaced { by_number: BTreeMap::new(), by_call: BTreeMap::new(), claims: Vec::new(), equal_claims: Vec::new() };
    let mut unknown = Vec::new();
    for (place, row) in history.rows.iter().enumerate() {
        if row.outcome == OutcomeKind::Answered && row.kind == Kind::Claim {
            unplaced.claims.push(((row.number, row.part), place as u32));
            unplaced.equal_claims.push((row.bytes(), place as u32));
        }
        if row.outcome != OutcomeKind::Answered && matches!(row.kind, Kind::Write | Kind::Claim) {
            unplaced.by_number.insert((row.number, row.part), place as u32);
            if row.outcome != OutcomeKind::Refused {
                unknown.push((row.t0, place as u32));
            }
        }
    }
    unplaced.claims.sort_unstable();
    unplaced.equal_claims.sort_unstable();
    unknown.sort_unstable();
    for (_, place) in unknown {
        let row = &history.rows[place as usize];
        unplaced.by_call.entry((row.shard, row.bytes())).or_default().push(place);
    }
    unplaced
}

/// Checks the log of one shard. `placed` has the operations that the shard answered, sorted by index, number and part.
fn shard_log(
    history: &History,
    shard: u16,
    placed: &[u32],
    unplaced: &Unplaced<'_>,
    placement: &mut Placement,
) -> Result<Vec<u32>, Stop> {
    let log = &history.logs[&shard];
    let row = |place: u32| &history.rows[place as usize];
    let mut asked = Vec::new();
    let mut next = 0;
    let mut expected = None;
    let mut taken: BTreeMap<Vec<u8>, usize> = BTreeMap::new();
    // For each entry, the earliest time at which it or a later entry was answered. An operation that began after this
    // time cannot be in the entry.
    let mut answered_by: Vec<u64> = placed.iter().map(|place| row(*place).t1).collect();
    for place in (1..answered_by.len()).rev() {
        answered_by[place - 1] = answered_by[place - 1].min(answered_by[place]);
    }
    for (index, entry) in &log.entries {
        if *index != expected.unwrap_or(*index.min(&2)) {
            let missing = expected.unwrap_or(1);
            return Err(Stop::Inconclusive(format!("entry {shard}:{missing} is missing from the log of every node")));
        }
        expected = Some(index + 1);
        if entry.unseen {
            return Err(Stop::Inconclusive(format!("the history has no content for entry {shard}:{index}")));
        }
        let from = next;
        while next < placed.len() && row(placed[next]).index <= *index {
            next += 1;
        }
        let here = &placed[from..next];
        for place in here {
            // For answers from before the first entry there is no term to compare.
            if row(*place).index == *index && row(*place).term != entry.term {
                return Err(term_differs(row(*place), *place, entry.term).at(shard, *index).into());
            }
        }
        let Some(body) = entry.body() else { continue };
        placement.summary.entries += 1;
        let mut by_call: Vec<(&[u8], u32)> = here.iter().map(|place| (row(*place).bytes(), *place)).collect();
        by_call.sort_unstable();
        for logged in &body.operations {
            placement.summary.logged += 1;
            let call = &logged.op.0[..];
            let found = if logged.number == 0 {
                let first = by_call.partition_point(|(known, _)| *known < call);
                let equal = by_call[first..].iter().take_while(|(known, _)| *known == call);
                let mut free = equal.map(|(_, place)| *place).filter(|place| !placement.in_log[*place as usize]);
                let had_begun = |place: &u32| answered_by.get(from).is_none_or(|by| row(*place).t0 <= *by);
                let unanswered = || {
                    let equal = unplaced.by_call.get(&(shard, call))?;
                    let taken = taken.entry(call.to_vec()).or_default();
                    let first = equal.get(*taken).copied().filter(had_begun)?;
                    *taken += 1;
                    Some(first)
                };
                // A later operation may have been refused at this position without an entry. It is matched last, so
                // that the check of the order reports it if no other operation explains the entry.
                free.clone().find(had_begun).or_else(unanswered).or_else(|| free.next())
            } else {
                let name = (logged.number, logged.part);
                let known = here.binary_search_by_key(&name, |place| (row(*place).number, row(*place).part));
                known.ok().map(|known| here[known]).or_else(|| unplaced.by_number.get(&name).copied())
            };
            let place = match found {
                Some(place) => place,
                None if logged.number == 0 && is_the_servers(&logged.op.op()) => SERVER_ITSELF,
                None if is_in_vain(logged, call, unplaced, &placement.in_log) => SERVER_ITSELF,
                None => return Err(asked_by_nobody(history, logged, shard, *index).into()),
            };
            if place != SERVER_ITSELF {
                check_asker(history, shard, place, logged, placement).map_err(|finding| finding.at(shard, *index))?;
                placement.in_log[place as usize] = true;
            }
            asked.push(place);
        }
        if let Some(place) = here.iter().find(|place| must_be_in_log(row(**place), placement.in_log[**place as usize]))
        {
            let what = format!(
                "operation {} was acknowledged at {shard}:{index}, but that entry does not contain it",
                row(*place).number
            );
            return Err(Finding::new("I1", what).by(*place as usize).at(shard, *index).into());
        }
    }
    // An answer from an entry without operations is valid only if it needed none. An answer from a missing entry is
    // never valid.
    let last = log.entries.keys().next_back().copied().unwrap_or_default();
    for place in placed {
        let row = row(*place);
        if row.index > last || must_be_in_log(row, placement.in_log[*place as usize]) {
            let what = format!(
                "operation {} was answered at {shard}:{}, but the log has no such entry",
                row.number, row.index
            );
            return Err(Finding::new("I1", what).by(*place as usize).at(shard, last).into());
        }
    }
    Ok(asked)
}

/// Whether the operation must be in its entry but was not found there. The server may answer an empty claim without the
/// log, and a creation in a full queue.
fn must_be_in_log(row: &Row, found: bool) -> bool {
    let has_no_effect = || match row.applied() {
        Some(Outcome::Claimed(grants)) => grants.is_empty(),
        Some(Outcome::Rejected(Rejection::QueueFull | Rejection::KeyFull)) => {
            matches!(row.seen.call.op(), Some(Op::Create(_)))
        }
        _ => false,
    };
    match row.kind {
        _ if found => false,
        Kind::Write | Kind::Claim => !has_no_effect(),
        Kind::Linearizable | Kind::AtLeast | Kind::Stale => false,
    }
}

/// Whether the server itself proposes this operation: settings, steps of bulk operations, tries of callbacks,
/// operations on schedules and batches, operations between shards, and the return of a grant that could not be
/// delivered.
fn is_the_servers(op: &Op<'_>) -> bool {
    matches!(
        op,
        Op::Configure(_)
            | Op::Adopt(_)
            | Op::AdoptRules { .. }
            | Op::CountOutage(_)
            | Op::DoubtTime(_)
            | Op::OfferSigningKey(_)
            | Op::PostponeDeletion(_)
            | Op::ResetTime
            | Op::Conserve(_)
            | Op::SetStorageQuota { .. }
            | Op::AllowPaging { .. }
            | Op::SpreadIfNew { .. }
            | Op::Declare(_)
            | Op::SetOwned(_)
            | Op::PutValue(_)
            | Op::DeleteValues(_)
            | Op::Publish { .. }
            | Op::ForgetSessions { .. }
            | Op::BulkStep(_)
            | Op::Callback(_)
            | Op::Schedule(_)
            | Op::Batch(_)
            | Op::Outbox(_)
            | Op::EndAttempt { end: End::Release { .. }, .. }
    )
}

/// Whether this is an earlier attempt of a waiting claim. A waiting claim is logged again when a task may be available,
/// and only the last attempt is answered. The replay checks that the earlier attempts were granted nothing.
fn is_in_vain(logged: &Logged, call: &[u8], unplaced: &Unplaced<'_>, in_log: &[bool]) -> bool {
    let waits = |place: u32| !in_log[place as usize];
    if logged.number == 0 {
        let first = unplaced.equal_claims.partition_point(|(known, _)| *known < call);
        return unplaced.equal_claims[first..]
            .iter()
            .take_while(|(known, _)| *known == call)
            .any(|(_, place)| waits(*place));
    }
    let name = (logged.number, logged.part);
    unplaced.claims.binary_search_by_key(&name, |(known, _)| *known).is_ok_and(|found| waits(unplaced.claims[found].1))
}

fn term_differs(row: &Row, place: u32, term: u64) -> Finding {
    let Row { number, shard, index, .. } = *row;
    let what =
        format!("operation {number} was answered at {shard}:{}:{index}, but that entry has term {term}", row.term);
    let id = if matches!(row.kind, Kind::Write | Kind::Claim) { "I1" } else { "S16" };
    Finding::new(id, what).by(place as usize)
}

/// Checks that the matched client operation may have requested this log operation.
fn check_asker(
    history: &History,
    shard: u16,
    place: u32,
    logged: &Logged,
    placement: &Placement,
) -> Result<(), Finding> {
    let row = &history.rows[place as usize];
    let number = row.number;
    // A claim without a result may have been logged and kept waiting before it was rejected.
    if row.outcome == OutcomeKind::Refused && row.kind != Kind::Claim {
        return Err(Finding::new("S17", format!("operation {number} was definitely rejected, but is in the log"))
            .by(place as usize));
    }
    if logged.number != 0 && placement.in_log[place as usize] && row.kind != Kind::Claim {
        return Err(Finding::new("S8", format!("operation {number} is in the log twice")).by(place as usize));
    }
    if (row.shard, row.bytes()) != (shard, &logged.op.0[..]) {
        let what = format!("operation {number} is {:?}, but the log has {:?}", row.seen.call, logged.op);
        return Err(Finding::new("S2", what).by(place as usize));
    }
    Ok(())
}

/// Explains a log operation that matches no client operation that may be at this position.
fn asked_by_nobody(history: &History, logged: &Logged, shard: u16, index: u64) -> Finding {
    let is_it = |row: &&Row| match logged.number {
        0 => row.bytes() == logged.op.0,
        number => (row.number, row.part) == (number, logged.part),
    };
    let call = &logged.op;
    let found = history.rows.iter().position(|row| row.outcome == OutcomeKind::Answered && is_it(&row));
    let Some(place) = found else {
        return Finding::new("S2", format!("no client sent the logged operation {call:?}")).at(shard, index);
    };
    let row = &history.rows[place];
    // The operation may also be at the position of its answer.
    let entry = history.logs.get(&row.shard).and_then(|log| log.entries.get(&row.index)?.body());
    let also = entry.is_some_and(|body| body.operations.contains(logged));
    let (id, what) = if also {
        ("S8", format!("operation {} is in the log twice: at {} and at {index}", row.number, row.index))
    } else {
        (
            "S16",
            format!(
                "operation {} is at {shard}:{index}, but was answered with {}:{}",
                row.number, row.shard, row.index
            ),
        )
    };
    Finding::new(id, what).by(place).at(shard, index)
}
