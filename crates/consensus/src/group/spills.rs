//! When a leader keeps entries on disk, and how it sends them.
//!
//! A member that is slow, or that receives a snapshot, can lack more entries than memory holds. So until it has reached
//! the leader's checkpoint, the entries that leave the log go to a spill. Dropping a spill is always safe: its
//! recipients get a snapshot.

use base::log::{Entry, SpillJob};

use super::{Group, Progress};

/// Maximum number of chunks that a member has been sent and has not acknowledged.
const WINDOW_CHUNKS: usize = 4;

/// A present member is slow if it lacks more than 1/`SLOW_PART` of the saved entries that an absent one may lack.
const SLOW_PART: u64 = 8;

/// A chunk has the size of a message, unless fewer than this number would fit into a spill.
const CHUNKS_MIN: u64 = 256;

/// Maximum size of the entries that still wait for the disk at the next checkpoint, in bytes.
const UNWRITTEN_BYTES_MAX: u64 = 32 << 20;

/// Number of election timeouts for which a spill waits for a member that is absent or cannot store entries.
const ABSENT_TIMEOUTS_MAX: u64 = 30;

/// Number of election timeouts without a spill after one has failed. Meanwhile a snapshot can succeed from memory.
const PAUSE_TIMEOUTS: u64 = 600;

impl Group {
    /// Sets the maximum size of the spill. The default, 0, allows none. Call it with every tick.
    pub fn limit_spill(&mut self, bytes_max: u64) {
        self.spilling.bytes_max = bytes_max;
        self.follow_recipients();
    }

    /// Begins or ends the spill according to the progress of the members.
    pub(super) fn follow_recipients(&mut self) {
        if self.node.store().spill.as_ref().is_some_and(|spill| spill.bytes > self.spilling.bytes_max) {
            return self.give_up_spill();
        }
        if self.spilling.bytes_max == 0 || self.ticks < self.spilling.paused_until {
            return self.end_spill();
        }
        let recipient = |member: &Progress| Some((member.id, self.last_presence(member)?));
        self.spilling.recipients = self.progress().iter().filter_map(recipient).collect();
        if self.spilling.recipients.is_empty() {
            self.end_spill();
        } else {
            self.node.mut_store().begin_spill();
        }
    }

    /// Returns the tick at which a member was last present, if it needs the spill.
    fn last_presence(&self, member: &Progress) -> Option<u64> {
        let known = self.spilling.recipients.get(&member.id).copied();
        if member.snapshot.is_some() {
            // It answers no heartbeat while it installs the snapshot.
            Some(self.ticks)
        } else if member.replicating && member.matched >= self.node.store().checkpoint() {
            None
        } else if member.active && !self.spared.contains(&member.id) {
            (known.is_some() || self.is_slow(member) || self.wanted_chunk(member).is_some()).then_some(self.ticks)
        } else {
            known.filter(|tick| self.ticks - tick <= ABSENT_TIMEOUTS_MAX * self.config.election_ticks as u64)
        }
    }

    /// Returns whether a member holds too many saved entries in memory.
    fn is_slow(&self, member: &Progress) -> bool {
        let log = self.node.store();
        let kept_after = log.start_of_last(self.spilling.trailing_bytes / SLOW_PART, log.checkpoint().0);
        (log.base()..kept_after).contains(&member.matched.0)
    }

    /// Drops a spill whose writes do not keep up with the checkpoints.
    pub(super) fn give_up_slow_spill(&mut self) {
        if self.node.store().spill.as_ref().is_some_and(|spill| spill.unwritten_bytes > UNWRITTEN_BYTES_MAX) {
            self.give_up_spill();
        }
    }

    fn give_up_spill(&mut self) {
        self.spilling.paused_until = self.ticks + PAUSE_TIMEOUTS * self.config.election_ticks as u64;
        self.end_spill();
    }

    pub(super) fn end_spill(&mut self) {
        self.spilling.recipients.clear();
        self.spilling.must_clear |= self.node.mut_store().spill.take().is_some();
    }

    /// Returns the chunk with a member's next entry, if the member can be sent it now.
    fn wanted_chunk(&self, member: &Progress) -> Option<usize> {
        let spill = self.node.store().spill.as_ref()?;
        let chunk = spill.chunk_of(member.next.0)?;
        let unacknowledged = spill.chunk_of(member.matched.0 + 1).filter(|_| member.replicating).unwrap_or(chunk);
        (member.snapshot.is_none() && chunk < unacknowledged + WINDOW_CHUNKS).then_some(chunk)
    }

    /// Returns the next job for the disk. No other follows before [`Group::on_spilled`].
    pub fn next_spill_job(&mut self) -> Option<SpillJob> {
        if self.spilling.is_busy {
            return None;
        }
        let job = if std::mem::take(&mut self.spilling.must_clear) {
            SpillJob::Clear
        } else if self.spilling.recipients.is_empty() {
            return None;
        } else {
            let wanted: Vec<usize> = self.progress().iter().filter_map(|member| self.wanted_chunk(member)).collect();
            let chunk_bytes = self.config.message_bytes_max.min(self.spilling.bytes_max / CHUNKS_MIN);
            self.node.mut_store().spill.as_mut()?.next_job(chunk_bytes, &wanted)?
        };
        self.spilling.is_busy = true;
        Some(job)
    }

    /// Handles the result of a [`SpillJob`].
    pub fn on_spilled(&mut self, result: Option<Vec<Entry>>) {
        self.spilling.is_busy = false;
        let Some(entries) = result else { return self.give_up_spill() };
        let Some(chunk) = self.node.mut_store().spill.as_mut().and_then(|spill| spill.on_done(entries)) else { return };
        // A chunk can need several messages.
        let mut before = Vec::new();
        loop {
            let mut readers = self.progress();
            readers.retain(|member| self.wanted_chunk(member) == Some(chunk));
            if readers == before {
                return;
            }
            readers.iter().for_each(|member| self.node.raft.send_append(member.id));
            before = readers;
        }
    }
}
