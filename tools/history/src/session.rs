//! Checks what each client and each careful worker observed. Positions must not decrease within a session, a token must
//! name only one grant, and only one worker may work on a task at a time.

use std::collections::BTreeMap;

use queue::Outcome;

use crate::History;
use crate::finding::{Finding, Stop};
use crate::history::{Kind, OutcomeKind, Row};
use crate::record::{Call, Consistency};

pub(crate) fn check(history: &History) -> Result<(), Stop> {
    positions(history)?;
    tokens(history)?;
    work(history)?;
    Ok(())
}

fn positions(history: &History) -> Result<(), Finding> {
    let mut order: Vec<u32> = (0..history.rows.len() as u32).collect();
    let row = |place: u32| &history.rows[place as usize];
    order.retain(|place| row(*place).outcome == OutcomeKind::Answered && row(*place).kind != Kind::Stale);
    order.sort_unstable_by_key(|place| (row(*place).client, row(*place).session, row(*place).t0));
    // For each shard, the latest position that the session has seen, and the operation that saw it. Parts of one
    // operation may overlap.
    let mut seen: BTreeMap<u16, (u64, u32)> = BTreeMap::new();
    let mut session = None;
    let mut parts: Vec<u32> = Vec::new();
    for place in order {
        let Row { number, shard, index, kind, .. } = *row(place);
        let this = (row(place).client, row(place).session);
        if session != Some(this) {
            session = Some(this);
            seen.clear();
            parts.clear();
        }
        if parts.last().is_some_and(|last| row(*last).number != number) {
            for part in parts.drain(..) {
                let Row { shard, index, .. } = *row(part);
                let latest = seen.entry(shard).or_insert((index, part));
                *latest = (*latest).max((index, part));
            }
        }
        parts.push(place);
        if let Call::Read(_, Consistency::AtLeast(asked)) = row(place).seen.call
            && index < asked
        {
            let what =
                format!("operation {number} required at least {shard}:{asked}, but was answered from index {index}");
            return Err(Finding::new("S15", what).by(place as usize));
        }
        if matches!(kind, Kind::AtLeast | Kind::Linearizable)
            && let Some((latest, before)) = seen.get(&shard).filter(|(latest, _)| index < *latest)
        {
            let what = format!(
                "operation {number} was answered from {shard}:{index}, although operation {} of the same session saw \
                 index {latest}",
                row(*before).number
            );
            return Err(Finding::new("S15", what).by(*before as usize).by(place as usize));
        }
    }
    Ok(())
}

fn tokens(history: &History) -> Result<(), Finding> {
    let mut known = BTreeMap::new();
    for (place, row) in history.rows.iter().enumerate() {
        let Some(Outcome::Claimed(grants)) = row.applied() else { continue };
        for grant in grants {
            if let Some(before) = known.insert(grant.token.suffix, place as u32) {
                let what = format!("one lease token names two grants: {:?}", grant.token);
                return Err(Finding::new("S4", what).by(before as usize).by(place).of(grant.task.id));
            }
        }
    }
    Ok(())
}

fn work(history: &History) -> Result<(), Finding> {
    let mut work = history.work.clone();
    work.sort_unstable_by_key(|work| (work.task, work.from));
    for pair in work.windows(2) {
        let (one, other) = (&pair[0], &pair[1]);
        if one.task == other.task && one.token != other.token && other.from < one.to {
            let (first, second) = (&one.worker, &other.worker);
            let what =
                format!("two workers worked on one task: {first} until {} µs, {second} from {} µs", one.to, other.from);
            return Err(Finding::new("S6", what).of(one.task));
        }
    }
    Ok(())
}
