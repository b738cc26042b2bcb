//! Collects the writes for the next job of the log, and holds back the messages that depend on a write.

use std::collections::BTreeMap;
use std::mem::take;

use base::{Index, Millis, Mono, ShardId};
use storage::wal::Spare;

use super::writer::LogJob;
use crate::event::{AfterSync, MustSync, Write};

/// Longest time for which a write waits for others if nothing depends on it, such as that of a commit index.
const LINGER_MAX: Millis = Millis(50);

/// Interval at which the log checks its files. An idle log then also syncs, which shows whether its disk responds.
const CHECK_INTERVAL: Millis = Millis(2_000);

/// The job that the writer performs.
struct Running {
    /// What waits for it. `None`: it has no write on which anything depends.
    awaiting: Option<AfterSync>,
    /// Its age in ticks. A pause of the whole process counts as one.
    ticks: u64,
}

/// The loop's side of the log.
pub(crate) struct LogQueue {
    /// See [`crate::RunnerConfig::buffered`].
    buffered: Option<Millis>,
    running: Option<Running>,
    next: LogJob,
    /// Which writes of the next job must be durable, and what waits for them.
    must_sync: MustSync,
    awaiting: AfterSync,
    /// Size of the entries of the next job, in bytes.
    bytes: u64,
    /// When the first write of the next job arrived.
    since: Mono,
    last_sync: Mono,
    /// Entries were written since the last sync.
    has_unsynced: bool,
    next_check: Mono,
}

impl LogQueue {
    pub(crate) fn new(buffered: Option<Millis>, now: Mono) -> LogQueue {
        LogQueue {
            buffered,
            running: None,
            next: LogJob::default(),
            must_sync: MustSync::Nothing,
            awaiting: AfterSync::default(),
            bytes: 0,
            since: now,
            last_sync: now,
            has_unsynced: false,
            next_check: now + CHECK_INTERVAL,
        }
    }

    /// Takes the writes of a turn. Returns `after_sync` if no write of this or an earlier turn holds it back.
    pub(crate) fn add(
        &mut self,
        now: Mono,
        writes: &mut Vec<Write>,
        must_sync: MustSync,
        after_sync: AfterSync,
    ) -> Option<AfterSync> {
        if self.next.writes.is_empty() {
            self.since = now;
        }
        let bytes = |write: &Write| if let Write::Entry(_, entry) = write { entry.data.len() as u64 } else { 0 };
        self.bytes += writes.iter().map(bytes).sum::<u64>();
        self.next.writes.append(writes);
        self.must_sync = self.must_sync.max(must_sync);
        match &mut self.running {
            _ if self.must_sync > MustSync::Nothing => self.awaiting.append(after_sync),
            Some(Running { awaiting: Some(awaiting), .. }) => awaiting.append(after_sync),
            _ => return Some(after_sync),
        }
        None
    }

    /// Lets the next job free the segments before these entries.
    pub(crate) fn release(&mut self, kept_from: &BTreeMap<ShardId, Index>) {
        self.next.kept_from = Some(kept_from.clone());
    }

    pub(crate) fn add_spare(&mut self, spare: Spare) {
        self.next.spares.push(spare);
    }

    /// Returns the next job if it is due and the writer is free.
    pub(crate) fn next_job(&mut self, now: Mono) -> Option<LogJob> {
        if self.running.is_some() {
            return None;
        }
        let promises = self.must_sync > MustSync::Nothing;
        let checks_files = now >= self.next_check;
        let must_sync = match self.buffered {
            None => promises,
            Some(interval) => {
                let is_due = (promises || self.has_unsynced) && now - self.last_sync >= interval;
                is_due || self.must_sync == MustSync::Vote
            }
        };
        let syncs = must_sync || (checks_files && now - self.last_sync >= CHECK_INTERVAL);
        let has_lingered = !self.next.writes.is_empty() && now - self.since >= LINGER_MAX;
        let has_chores = checks_files || self.next.kept_from.is_some() || !self.next.spares.is_empty();
        if !(promises || syncs || has_lingered || has_chores) {
            return None;
        }
        if checks_files {
            self.next_check = now + CHECK_INTERVAL;
        }
        if syncs {
            self.last_sync = now;
        }
        self.has_unsynced = !syncs && (self.has_unsynced || promises);
        self.running = Some(Running { awaiting: promises.then(|| take(&mut self.awaiting)), ticks: 0 });
        (self.must_sync, self.bytes) = (MustSync::Nothing, 0);
        Some(LogJob { syncs, checks_files, ..take(&mut self.next) })
    }

    /// Returns a job that makes all writes durable, to follow the one in progress.
    pub(crate) fn last_job(&mut self) -> LogJob {
        LogJob { syncs: true, ..take(&mut self.next) }
    }

    /// Ends the job in progress. Returns what has waited for it.
    pub(crate) fn on_logged(&mut self) -> Option<AfterSync> {
        self.running.take()?.awaiting
    }

    /// Counts a tick. Returns the age of the job in progress in ticks, and the size of the entries behind it in bytes.
    pub(crate) fn tick(&mut self) -> (u64, u64) {
        let Some(running) = &mut self.running else { return (0, 0) };
        running.ticks += 1;
        (running.ticks, self.bytes)
    }

    /// Returns whether no write is in progress on which anything depends.
    pub(crate) fn is_idle(&self) -> bool {
        self.must_sync == MustSync::Nothing && self.running.as_ref().is_none_or(|running| running.awaiting.is_none())
    }
}

#[cfg(test)]
mod tests {
    use base::Term;
    use base::log::{Entry, HardState};

    use super::*;

    fn entry() -> Vec<Write> {
        vec![Write::Entry(ShardId(0), Entry { index: Index(2), term: Term(1), data: vec![0; 10].into() })]
    }

    /// Adds a turn at the time 0. Returns whether its messages can be sent at once.
    fn passes(log: &mut LogQueue, mut writes: Vec<Write>, must_sync: MustSync) -> bool {
        log.add(Mono(0), &mut writes, must_sync, AfterSync::default()).is_some()
    }

    /// Goal: a turn without writes waits for those of earlier turns, and the writes during a sync share the next one.
    #[test]
    fn later_turns_wait_for_earlier_writes() {
        let mut log = LogQueue::new(None, Mono(0));
        assert!(passes(&mut log, Vec::new(), MustSync::Nothing) && log.next_job(Mono(0)).is_none());
        assert!(!passes(&mut log, entry(), MustSync::Entries));
        assert!(log.next_job(Mono(0)).is_some_and(|job| job.syncs));
        assert!(!passes(&mut log, Vec::new(), MustSync::Nothing));
        assert!(!passes(&mut log, entry(), MustSync::Entries) && !passes(&mut log, entry(), MustSync::Entries));
        assert!(log.next_job(Mono(0)).is_none());
        assert_eq!([log.tick(), log.tick()], [(1, 20), (2, 20)]);
        assert!(log.on_logged().is_some() && !log.is_idle());
        assert_eq!(log.next_job(Mono(0)).map(|job| job.writes.len()), Some(2));
        assert!(log.on_logged().is_some() && log.is_idle());
    }

    /// Goal: a commit index is written soon without a sync, and an idle log probes its disk. Nothing waits for either.
    #[test]
    fn an_idle_log_holds_nothing_back() {
        let mut log = LogQueue::new(None, Mono(0));
        assert!(passes(&mut log, vec![Write::HardState(ShardId(0), HardState::default())], MustSync::Nothing));
        let syncs = [49, 50, 1_999, 2_000].map(|now| {
            let job = log.next_job(Mono(now));
            assert!(passes(&mut log, Vec::new(), MustSync::Nothing) && log.on_logged().is_none());
            job.map(|job| job.syncs)
        });
        assert_eq!(syncs, [None, Some(false), None, Some(true)]);
    }

    /// Goal: buffered entries are synced after the interval, also if no write follows. A vote is synced at once.
    #[test]
    fn buffered_entries_are_synced_in_time() {
        let mut log = LogQueue::new(Some(Millis(100)), Mono(0));
        let turns = [(10, MustSync::Entries), (99, MustSync::Nothing), (100, MustSync::Nothing), (101, MustSync::Vote)];
        let syncs = turns.map(|(now, must_sync)| {
            passes(&mut log, Vec::new(), must_sync);
            let job = log.next_job(Mono(now));
            log.on_logged();
            job.map(|job| job.syncs)
        });
        assert_eq!(syncs, [Some(false), None, Some(true), Some(true)]);
    }
}
