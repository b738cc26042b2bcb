//! One round: a transaction that reads rows, creates their tasks, and records the outcomes.

use std::cell::Cell;
use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use client::Client;

use crate::creation::{Answer, Outcome, create};
use crate::error::Error;
use crate::event::Event;
use crate::outbox::{Outbox, Page};
use crate::plan::{Plan, Verdict};
use crate::row::Row;
use crate::sweep::{Progress, Sweep};

/// Time after which a round plans no additional request. It keeps the transaction short, and limits what a crash
/// repeats.
const SENDING_TIME_MAX: Duration = Duration::from_secs(1);

/// How a round has ended, if its transaction is committed.
pub(crate) enum End {
    /// Another relay has the lock.
    Locked,
    /// The round has changed no row.
    Idle,
    /// The round has handled all rows that it could see.
    CaughtUp,
    /// Rows remain for the next round.
    Behind,
    /// A request has failed. The round has recorded the outcomes of the earlier ones.
    Interrupted(Error),
}

pub(crate) struct Round<'a> {
    pub(crate) outbox: &'a Outbox,
    pub(crate) client: &'a Client,
    pub(crate) sweep: &'a mut Sweep,
    pub(crate) is_stopping: &'a Cell<bool>,
    pub(crate) report: &'a dyn Fn(Event<'_>),
}

impl Round<'_> {
    /// # Errors
    /// A statement has failed. The rows stay in the table, although some of their tasks may exist.
    pub(crate) async fn run(mut self) -> Result<End, Error> {
        let begun = Instant::now();
        if !self.outbox.begin().await? {
            return self.outbox.commit().await.map(|()| End::Locked);
        }
        let held = match self.sweep.position(begun) {
            Some(after) => self.outbox.held_rows(after).await?,
            None => Page::default(),
        };
        let new = self.outbox.new_rows().await?;
        let mut open_held: BTreeSet<i64> = held.rows.iter().map(|row| row.id).collect();
        let next_page = open_held.last().copied().filter(|_| held.has_more);
        let rows: Vec<Row> = held.rows.into_iter().chain(new.rows).collect();
        let (count, blockers) = (rows.len(), self.outbox.blockers(&rows).await?);

        let mut plan = Plan::new(rows, blockers);
        let failure = self.send(&mut plan).await?;
        let changed = self.outbox.settle(&plan.decided).await?;
        self.outbox.commit().await?;

        (self.report)(Event::Relayed(plan.decided.iter().filter(|(_, verdict)| *verdict == Verdict::Delete).count()));
        for (row, verdict) in &plan.decided {
            open_held.remove(&row.id);
            if let Verdict::Refuse(reason) = verdict {
                (self.report)(Event::Refused { row: row.id, reason });
            }
        }
        let after = open_held.first().map(|id| id - 1).or(next_page);
        let wasted = if changed == 0 && failure.is_none() { begun.elapsed() } else { Duration::ZERO };
        self.sweep.advance(&Progress { after, wasted }, Instant::now());
        Ok(match failure {
            Some(error) => End::Interrupted(error),
            None if new.has_more || held.has_more || plan.decided.len() < count => End::Behind,
            None if changed > 0 => End::CaughtUp,
            None => End::Idle,
        })
    }

    /// Sends rows until all are decided, the time is over or the relay stops. Returns the failure of a request.
    async fn send(&mut self, plan: &mut Plan) -> Result<Option<Error>, Error> {
        let begun = Instant::now();
        // The halves of a request that was refused as a whole; the first one is last.
        let mut parts: Vec<Vec<Row>> = Vec::new();
        while !self.is_stopping.get() && (!parts.is_empty() || begun.elapsed() < SENDING_TIME_MAX) {
            let mut rows = parts.pop().unwrap_or_else(|| plan.next_request(|row| self.sweep.is_full(row)));
            if rows.is_empty() {
                break;
            }
            // Without its lock, this relay could replace a newer task of another relay by an older one.
            let (turn, locked) = self.outbox.take_turn(&rows).await?;
            // The deletion of a row that an operator is changing would stop the whole round.
            let in_use = rows.extract_if(.., |row| row.is_held && !locked.contains(&row.id));
            in_use.for_each(|row| plan.decide(row, Verdict::Hold));
            if rows.is_empty() {
                continue;
            }
            match create(self.client, &rows, turn, self.report).await {
                Ok(Answer::Each(outcomes)) => {
                    for (row, outcome) in rows.into_iter().zip(outcomes) {
                        let verdict = self.verdict(&row, outcome);
                        plan.decide(row, verdict);
                    }
                }
                Ok(Answer::Split) => parts.extend([rows.split_off(rows.len() / 2), rows]),
                Err(error) => return Ok(Some(error)),
            }
        }
        Ok(None)
    }

    fn verdict(&mut self, row: &Row, outcome: Outcome) -> Verdict {
        let (reason, full) = match outcome {
            Outcome::Created => return Verdict::Delete,
            Outcome::Refused(reason) => return Verdict::Refuse(reason),
            Outcome::QueueFull(reason) => (reason, Some(row.queue)),
            Outcome::KeyFull(reason) => (reason, Some(row.fairness_key)),
            Outcome::Later(reason) => (reason, None),
        };
        full.into_iter().for_each(|digest| self.sweep.note_full(digest));
        (self.report)(Event::Postponed { row: row.id, reason: &reason });
        Verdict::Hold
    }
}
