//! Replays each shard's log in the reference model and compares every answer, read and export with the model at the
//! same position.
//!
//! Also checks the test clock: a grant must not reach its client before the preceding lease or delay can have ended.
//! Each commit lies between the request and the answer, so this check does not need the server's clock.

use std::collections::{BTreeMap, BTreeSet};

use base::map::IdMap;
use base::{Index, Millis, ShardId};
use queue::batches::batch_text;
use queue::op::{Credential, End, ReadyAt};
use queue::outcome::Grant;
use queue::{Op, Outcome, TaskId};

use crate::History;
use crate::blame::{self, Blame};
use crate::finding::{Finding, Stop};
use crate::history::{Kind, OutcomeKind, Row};
use crate::model::Model;
use crate::place::{Placement, SERVER_ITSELF};
use crate::reached::Reached;
use crate::record::{Body, Call, Export, Received, Run};

/// Stops at the first answer that differs from the model's. Otherwise returns the rare events that the log contains.
pub(crate) fn check(
    history: &History,
    run: &Run,
    placement: &Placement,
) -> Result<BTreeMap<&'static str, usize>, Stop> {
    let mut reached = BTreeMap::new();
    let mut models = Vec::new();
    for shard in 0..run.shards {
        let exports = history.exports.iter().filter(|(_, export)| export.at.shard.0 == shard).collect();
        let nothing = Vec::new();
        let asked = placement.asked.get(&shard).unwrap_or(&nothing);
        let mut replay = Replay {
            history,
            shard,
            model: Model::new(ShardId(shard), run),
            drift_ppm: u64::from(run.drift_ppm),
            real: IdMap::default(),
            granted: BTreeSet::new(),
            reached: Reached::default(),
        };
        replay.run(asked, placement, exports)?;
        replay.reached.marks.into_iter().for_each(|(mark, count)| *reached.entry(mark).or_default() += count);
        models.push(replay.model);
    }
    for receiver in &models {
        if let Some(what) = models.iter().find_map(|sender| receiver.misses(sender, run.healed.is_some())) {
            return Err(Finding::new("S23", what).into());
        }
    }
    if let Some(id) = models.iter().find_map(Model::busy_batch).filter(|_| run.healed.is_some()) {
        let what = format!("batch {} still expects a task or a child batch to end after the drain", batch_text(&id));
        return Err(Finding::new("L4", what).into());
    }
    Ok(reached)
}

struct Replay<'a> {
    history: &'a History,
    shard: u16,
    model: Model<'a>,
    drift_ppm: u64,
    /// Times of live tasks on the test clock, by key.
    real: IdMap<TestClockTimes>,
    /// Claims with unknown outcome that were granted tasks.
    granted: BTreeSet<u32>,
    reached: Reached,
}

/// Times on the test clock, in µs.
#[derive(Clone, Copy, Default)]
struct TestClockTimes {
    /// The earliest end of the current lease.
    lease: u64,
    /// The earliest end of the expired lease. No other worker can have received the task before.
    expired: u64,
    /// The earliest end of the delay.
    delayed: u64,
    /// The operation that started the lease or the delay.
    since: u32,
    /// The operation that closed the last grant, and its entry.
    closed: Option<(u32, Index)>,
}

impl<'a> Replay<'a> {
    fn run(&mut self, asked: &[u32], placement: &Placement, mut exports: Vec<&(Vec<u16>, Export)>) -> Result<(), Stop> {
        let history = self.history;
        let reads = self.reads(placement);
        let mut reads = reads.iter().copied().peekable();
        let mut asked = asked.iter().copied();
        exports.sort_by_key(|(_, export)| export.at.index.0);
        let mut exports = exports.into_iter().peekable();
        let entries = history.logs.get(&self.shard).map(|log| &log.entries);
        let mut last = 0;
        for (index, entry) in entries.into_iter().flatten() {
            // Check reads of an earlier position before applying this entry.
            while let Some(read) = reads.next_if(|read| history.rows[*read as usize].index < *index) {
                self.read(read)?;
            }
            while let Some((nodes, export)) = exports.next_if(|(_, export)| export.at.index.0 < *index) {
                self.export(nodes, export)?;
            }
            last = *index;
            if let Some(body) = entry.body() {
                let count = body.operations.len();
                let asked: Vec<u32> = asked.by_ref().take(count).collect();
                self.entry(*index, body, asked)?;
            }
        }
        for read in reads {
            self.read(read)?;
        }
        for (nodes, export) in exports {
            if export.at.index.0 > last {
                let what = format!(
                    "node {} has applied entry {}:{}, which is missing from every log",
                    nodes[0], self.shard, export.at.index.0
                );
                return Err(Stop::Inconclusive(what));
            }
            self.export(nodes, export)?;
        }
        Ok(())
    }

    /// Returns the operations that were answered from a position without an operation in the log.
    fn reads(&self, placement: &Placement) -> Vec<u32> {
        let rows = &self.history.rows;
        let is_read = |place: &usize| {
            let row = &rows[*place];
            row.outcome == OutcomeKind::Answered && row.shard == self.shard && !placement.in_log[*place]
        };
        let mut reads: Vec<u32> = (0..rows.len()).filter(is_read).map(|place| place as u32).collect();
        reads.sort_by_key(|place| rows[*place as usize].index);
        reads
    }

    fn read(&mut self, place: u32) -> Result<(), Finding> {
        let history = self.history;
        let row = &history.rows[place as usize];
        let Received::Answered { answer, .. } = &row.seen.outcome else { panic!("it was answered") };
        let blame = match &row.seen.call {
            Call::Read(query, _) => {
                let expected = self.model.read(query);
                (*answer != expected).then(|| blame::read(&self.model, query, answer, &expected))
            }
            Call::Write(_, op) => {
                let (op, answer) = (op.op(), row.applied().expect("the answer to a write is an outcome"));
                let expected = self.without_log(&op);
                (*answer != expected).then(|| self.blame(&op, answer, &expected))
            }
        };
        blame.map_or(Ok(()), |blame| Err(self.finding(place, blame, row.index)))
    }

    /// Returns the expected outcome of an operation that the server has answered without the log.
    fn without_log(&mut self, op: &Op<'a>) -> Outcome {
        match op {
            Op::Claim(claim) if !self.model.has_work(claim) => {
                self.reached.nothing(claim, &self.model);
                Outcome::Claimed(Vec::new())
            }
            Op::Create(create) if let Some(rejection) = self.model.full_for(create) => Outcome::Rejected(rejection),
            _ => self.model.clone().apply(op),
        }
    }

    fn blame(&self, op: &Op<'_>, answer: &Outcome, expected: &Outcome) -> Blame {
        blame::outcome(&self.model, op, answer, expected, |task| self.real.get(&task.0)?.closed)
    }

    fn finding(&self, place: u32, (id, what, task): Blame, index: u64) -> Finding {
        let number = self.history.rows[place as usize].number;
        let finding = Finding::new(id, format!("operation {number}: {what}")).by(place as usize).at(self.shard, index);
        match task {
            Some(task) => finding.of(task),
            None => finding,
        }
    }

    fn export(&mut self, nodes: &[u16], export: &Export) -> Result<(), Finding> {
        blame::export(&self.model, export).map_err(|(id, what, task)| {
            let lost = if id == "S1" {
                task.map(|task| self.lost_creates(task, export)).unwrap_or_default()
            } else {
                String::new()
            };
            let what = format!("state of nodes {nodes:?} at {}:{}: {what}{lost}", self.shard, export.at.index.0);
            let finding = Finding::new(id, what).at(self.shard, export.at.index.0);
            match task {
                Some(task) => finding.of(task),
                None => finding,
            }
        })
    }

    /// Describes which of a client's creations are missing. This distinguishes a truncated log from a single lost task.
    fn lost_creates(&self, task: TaskId, export: &Export) -> String {
        let created = |row: &Row| match row.applied() {
            Some(Outcome::Created(new)) if new.id.shard.0 == self.shard => Some(new.id),
            _ => None,
        };
        let rows =
            self.history.rows.iter().filter(|row| row.kind == Kind::Write && row.outcome == OutcomeKind::Answered);
        let all: Vec<(u32, TaskId)> = rows.filter_map(|row| Some((row.client, created(row)?))).collect();
        let Some((client, _)) = all.iter().find(|(_, known)| *known == task) else { return String::new() };
        let of_client: Vec<TaskId> = all.iter().filter(|known| known.0 == *client).map(|known| known.1).collect();
        let here = |task: &TaskId| export.tasks.iter().any(|view| view.id == *task);
        let missing: Vec<usize> = (0..of_client.len()).filter(|place| !here(&of_client[*place])).collect();
        let first = missing[0] + 1;
        let last = missing[missing.len() - 1] + 1;
        let missing = missing.len();
        let all = of_client.len();
        format!(
            "; {missing} of the {all} tasks that client {client} created on this shard are missing, from number \
             {first} to number {last}"
        )
    }

    fn entry(&mut self, index: u64, body: &'a Body, mut asked: Vec<u32>) -> Result<(), Finding> {
        let history = self.history;
        let expired = self.model.begin(index, body.lease, body.schedule);
        self.reached.entry(body.proposed_in, &self.model, &expired);
        for expired in expired {
            let real = self.real.entry(expired.task.key.0).or_default();
            real.expired = real.lease;
            real.delayed = real.lease;
            if let Some(delay) = expired.delay {
                real.delayed = later(real.lease, delay, self.drift_ppm);
            }
        }
        let ops: Vec<_> = body.operations.iter().map(|logged| &logged.op).collect();
        for here in 0..ops.len() {
            let op = ops[here].op();
            self.reached.asked(&op, &self.model);
            let expected = self.model.apply(&op);
            self.reached.answered(&op, &expected);
            self.reached.stepped(&op, &expected, &self.model);
            let answer_of = |place: u32| history.rows.get(place as usize)?.applied();
            let mut answer = answer_of(asked[here]);
            if answer.is_some_and(|answer| !same(answer, &expected)) {
                // Only the answers show the order of identical operations in one entry.
                let equal = (here + 1..ops.len()).filter(|other| ops[*other] == ops[here]);
                let fits = |other: &usize| answer_of(asked[*other]).is_none_or(|answer| same(answer, &expected));
                if let Some(other) = equal.into_iter().find(fits) {
                    asked.swap(here, other);
                    answer = answer_of(asked[here]);
                }
            }
            let place = asked[here];
            if let Some(answer) = answer {
                if !same(answer, &expected) {
                    return Err(self.finding(place, self.blame(&op, answer, &expected), index));
                }
                if let Outcome::Claimed(grants) = answer {
                    grants.iter().for_each(|grant| self.model.learn(grant.task.id, &grant.token));
                }
            }
            if let Some((id, what, task)) = self.model.wrong() {
                let finding = Finding::new(id, what.clone()).at(self.shard, index);
                return Err(task.map_or(finding.clone(), |task| finding.of(task)));
            }
            for (item, answer) in self.model.items().to_vec() {
                self.look_at_the_clock(SERVER_ITSELF, &item, &answer, index)?;
            }
            self.claimed_once(place, &expected, index)?;
            self.look_at_the_clock(place, &op, &expected, index)?;
        }
        Ok(())
    }

    /// A waiting claim may be in the log several times. Only the last attempt, which is the one that is answered, may
    /// be granted tasks.
    fn claimed_once(&mut self, place: u32, answer: &Outcome, index: u64) -> Result<(), Finding> {
        let Outcome::Claimed(grants) = answer else { return Ok(()) };
        let Some(grant) = grants.first() else { return Ok(()) };
        let found = |id, what: &str| Finding::new(id, what).of(grant.task.id).at(self.shard, index);
        if place == SERVER_ITSELF {
            return Err(found("S8", "a claim was granted tasks by an entry whose answer the client did not receive"));
        }
        let row = &self.history.rows[place as usize];
        match row.outcome {
            OutcomeKind::Answered => Ok(()),
            OutcomeKind::Refused => {
                let what = format!("operation {} was definitely rejected, but was granted tasks", row.number);
                Err(found("S17", &what).by(place as usize))
            }
            OutcomeKind::Unknown | OutcomeKind::Silent if self.granted.insert(place) => Ok(()),
            OutcomeKind::Unknown | OutcomeKind::Silent => {
                Err(found("S8", &format!("operation {} was granted tasks twice", row.number)).by(place as usize))
            }
        }
    }

    /// Updates the times on the test clock and checks that a grant did not come too early.
    fn look_at_the_clock(&mut self, place: u32, op: &Op<'_>, answer: &Outcome, index: u64) -> Result<(), Finding> {
        let row = (place != SERVER_ITSELF).then(|| &self.history.rows[place as usize]);
        let t0 = row.map_or(0, |row| row.t0);
        let drift = self.drift_ppm;
        let after = |delay: Millis| later(t0, delay.0, drift);
        match (op, answer) {
            (Op::Claim(_), Outcome::Claimed(grants)) => {
                for grant in grants {
                    if let Some(row) = row.filter(|row| row.outcome == OutcomeKind::Answered) {
                        self.granted_in_time(place, row.t1, grant, index)?;
                    }
                    let real = self.real.entry(grant.task.id.key.0).or_default();
                    let lease = after(grant.length);
                    *real = TestClockTimes { lease, since: place, closed: real.closed, ..TestClockTimes::default() };
                }
            }
            (Op::Create(create), Outcome::Created(new)) => {
                if let ReadyAt::After(delay) = create.schedule {
                    self.real.insert(
                        new.id.key.0,
                        TestClockTimes { delayed: after(delay), since: place, ..TestClockTimes::default() },
                    );
                }
            }
            (Op::Extend { lease, .. } | Op::Progress { lease, .. }, Outcome::Extended { remaining, .. }) => {
                let until = after(*remaining);
                let real = self.real.entry(lease.task.0).or_default();
                if real.lease < until {
                    real.lease = until;
                    real.since = place;
                }
            }
            (Op::Redrive(redrive) | Op::Readmit(redrive), Outcome::Redriven(_)) => {
                let real = self.real.entry(redrive.task.0).or_default();
                *real = TestClockTimes {
                    delayed: after(redrive.delay),
                    since: place,
                    closed: real.closed,
                    ..TestClockTimes::default()
                };
            }
            (Op::Edit(edit) | Op::Rewrite(edit), Outcome::Edited(_)) => {
                if let Some(schedule) = edit.schedule {
                    let real = self.real.entry(edit.task.0).or_default();
                    let delayed = if let ReadyAt::After(delay) = schedule { after(delay) } else { 0 };
                    real.delayed = delayed;
                    real.since = place;
                }
            }
            (Op::EndAttempt { lease, end }, Outcome::Retried { .. } | Outcome::Released) => {
                let delay = match (end, answer) {
                    (_, Outcome::Retried { delay, .. }) | (End::Release { delay }, _) => *delay,
                    _ => Millis(0),
                };
                let closed = match lease.credential {
                    Credential::Token(token) => Some((token.attempt, token.index)),
                    _ => None,
                };
                let real = TestClockTimes { delayed: after(delay), since: place, closed, ..TestClockTimes::default() };
                self.real.insert(lease.task.0, real);
            }
            // Only wall clocks can measure an outage, and they may be wrong.
            (Op::CountOutage(length), _) => {
                self.real.values_mut().for_each(|real| real.delayed = real.delayed.saturating_sub(length.0 * 1_000));
            }
            (_, Outcome::Rejected(_)) => {}
            (Op::EndAttempt { lease, end }, _) if !matches!(end, End::Release { .. }) => {
                self.real.remove(&lease.task.0);
            }
            (Op::Cancel { task, .. }, Outcome::Cancelled(_)) => drop(self.real.remove(&task.0)),
            _ => {}
        }
        Ok(())
    }

    fn granted_in_time(&self, place: u32, t1: u64, grant: &Grant, index: u64) -> Result<(), Finding> {
        let Some(real) = self.real.get(&grant.task.id.key.0) else { return Ok(()) };
        let (id, until, what) = if t1 < real.expired {
            ("S5", real.expired, "the preceding lease")
        } else if t1 < real.delayed {
            ("S11", real.delayed, "the preceding delay")
        } else {
            return Ok(());
        };
        let number = self.history.rows[place as usize].number;
        let what =
            format!("operation {number} was granted a task at {t1} µs, but {what} lasts until at least {until} µs");
        let finding = Finding::new(id, what).of(grant.task.id).at(self.shard, index);
        let finding = if real.since == SERVER_ITSELF { finding } else { finding.by(real.since as usize) };
        Err(finding.by(place as usize))
    }
}

/// Rounding error in milliseconds: clocks are read in whole milliseconds at the start and at the end of a delay, and
/// after a change of leader.
const READING_MS: u64 = 2;

/// Returns the earliest time at which `delay` ms after `from` µs have passed, on a clock that runs fast by up to
/// `drift_ppm`.
fn later(from: u64, delay: u64, drift_ppm: u64) -> u64 {
    let micros =
        u128::from(delay.saturating_sub(READING_MS)) * u128::from(1_000_000 - drift_ppm.min(1_000_000)) / 1_000;
    from.saturating_add(u64::try_from(micros).unwrap_or(u64::MAX))
}

/// Whether an answer matches the expected one. The model does not know the secret part of tokens.
fn same(answer: &Outcome, expected: &Outcome) -> bool {
    match (answer, expected) {
        (Outcome::Claimed(answer), Outcome::Claimed(expected)) => {
            let same = |(one, other): (&Grant, &Grant)| {
                let token = |grant: &Grant| (grant.token.attempt, grant.token.index);
                (&one.task, one.length, token(one)) == (&other.task, other.length, token(other))
            };
            answer.len() == expected.len() && answer.iter().zip(expected).all(same)
        }
        _ => answer == expected,
    }
}
