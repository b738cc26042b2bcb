//! The log lines of a task's attempts.
//!
//! A live task is in memory, so its logs are small. Each keeps its beginning and its end, and the oldest logs make room
//! for new ones. Replicas apply these rules, so their results must not change.

use base::{Index, ScheduleTime};
use serde::{Deserialize, Serialize};

use crate::types::failure::around_gap;

/// Size of the beginning and of the end that a log keeps, in bytes.
const HEAD_BYTES_MAX: usize = 4 << 10;
const TAIL_BYTES_MAX: usize = 12 << 10;

/// Size of the largest log that is kept whole, and of the text in an operation, in bytes.
pub const LOG_BYTES_MAX: usize = HEAD_BYTES_MAX + TAIL_BYTES_MAX;

/// Size limit of all logs of a task, in bytes, and their maximum number.
const TASK_BYTES_MAX: usize = 3 * LOG_BYTES_MAX;
const LOGS_MAX: usize = 50;

/// The logs of a task.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Logs {
    /// The logs of the latest attempts that wrote one, the oldest first.
    pub kept: Vec<AttemptLog>,
    /// The number of earlier logs.
    pub dropped: u64,
}

/// The log of one attempt.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct AttemptLog {
    /// The index of the entry with the claim. Unlike the number of the attempt, it is unique within the task.
    pub claim: u64,
    /// The number of the attempt.
    pub attempt: u32,
    /// The process of the worker. May be empty.
    pub instance: Box<str>,
    /// The time at which the first text arrived.
    pub started_at: ScheduleTime,
    head: String,
    /// The number of bytes between the beginning and the end.
    pub missing: u64,
    tail: String,
}

impl Logs {
    /// Adds text to the log of the attempt that `empty` describes. `offset` is its position in all that the attempt has
    /// logged; `None` stands for the end.
    pub(crate) fn append(&mut self, empty: AttemptLog, offset: Option<u64>, text: &str) {
        if self.kept.last().is_none_or(|last| last.claim != empty.claim) {
            self.kept.push(empty);
        }
        self.kept.last_mut().expect("it was added").append(offset, text);
        while self.kept.len() > LOGS_MAX || self.size() > TASK_BYTES_MAX {
            self.kept.remove(0);
            self.dropped += 1;
        }
    }

    /// Returns the size of the texts.
    pub(crate) fn size(&self) -> usize {
        self.kept.iter().map(|log| log.head.len() + log.tail.len()).sum()
    }
}

impl AttemptLog {
    /// Creates a log without text.
    pub(crate) fn new(claim: Index, attempt: u32, instance: &str, started_at: ScheduleTime) -> AttemptLog {
        let (head, tail) = Default::default();
        AttemptLog { claim: claim.0, attempt, instance: instance.into(), started_at, head, missing: 0, tail }
    }

    /// Returns the text, with a line in place of the missing bytes.
    pub fn text(&self) -> String {
        if self.missing == 0 {
            [&*self.head, &self.tail].concat()
        } else {
            around_gap(&self.head, self.missing, &self.tail)
        }
    }

    /// Returns the number of bytes that the attempt has logged.
    pub fn end(&self) -> u64 {
        self.missing.saturating_add((self.head.len() + self.tail.len()) as u64)
    }

    fn append(&mut self, offset: Option<u64>, text: &str) {
        let end = self.end();
        let offset = offset.unwrap_or(end);
        let known = text.ceil_char_boundary(usize::try_from(end.saturating_sub(offset)).unwrap_or(usize::MAX));
        let mut text = &text[known..];
        // A log has one gap, so the text before a new one joins it.
        if let gap @ 1.. = offset.saturating_add(known as u64).saturating_sub(end) {
            self.missing = self.missing.saturating_add(gap).saturating_add(self.tail.len() as u64);
            self.tail.clear();
        }
        if self.missing == 0 && self.tail.is_empty() {
            let (first, rest) = text.split_at(text.floor_char_boundary(HEAD_BYTES_MAX.saturating_sub(self.head.len())));
            self.head.push_str(first);
            text = rest;
        }
        self.tail.push_str(text);
        let excess = (self.head.len() + self.tail.len()).saturating_sub(LOG_BYTES_MAX);
        let excess = self.tail.ceil_char_boundary(excess);
        self.tail.drain(..excess);
        self.missing = self.missing.saturating_add(excess as u64);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn empty(claim: u64) -> AttemptLog {
        AttemptLog::new(Index(claim), 1, "", ScheduleTime(0))
    }

    #[test]
    fn known_bytes_are_skipped_and_a_gap_is_counted() {
        let mut log = empty(1);
        for (offset, text) in [(Some(0), "one "), (Some(0), "one "), (Some(0), "one two "), (None, "é"), (Some(2), "e")]
        {
            log.append(offset, text);
        }
        assert_eq!(log.text(), "one two é");
        log.append(Some(20), "end");
        assert_eq!((log.text().as_str(), log.end()), ("one two é\n... 10 bytes are missing ...\nend", 23));
        log.append(Some(u64::MAX), "far");
        assert!(log.text().ends_with("far"));
    }

    /// Goal: in parts of any size, a log keeps both ends and counts every byte, and one at the limit is whole.
    #[test]
    fn a_long_log_loses_its_middle() {
        let whole: Vec<char> = "first\n".chars().chain("€".repeat(20_000).chars()).chain("last\n".chars()).collect();
        for length in [1, 7, 5_000] {
            let mut log = empty(1);
            whole.chunks(length).for_each(|part| log.append(Some(log.end()), &String::from_iter(part)));
            assert!(log.head.starts_with("first\n€") && log.tail.ends_with("€last\n"));
            assert_eq!((log.end(), log.head.len() + log.tail.len() <= LOG_BYTES_MAX), (60_011, true));
        }
        let mut log = empty(1);
        log.append(None, &"x".repeat(LOG_BYTES_MAX));
        assert_eq!((log.missing, log.text().len()), (0, LOG_BYTES_MAX));
    }

    #[test]
    fn the_oldest_logs_make_room() {
        for (bytes, kept) in [(LOG_BYTES_MAX, 3), (1, LOGS_MAX)] {
            let mut logs = Logs::default();
            (0..60).for_each(|claim| logs.append(empty(claim), None, &"x".repeat(bytes)));
            assert_eq!((logs.kept.len(), logs.dropped, logs.kept[kept - 1].claim), (kept, 60 - kept as u64, 59));
        }
    }
}
