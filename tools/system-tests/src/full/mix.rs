//! What a seed decides: the servers, the sizes and options of the tasks, and the workers.

use std::fmt::Write;

use anyhow::Result;
use base::rng::mix;
use time::OffsetDateTime;
use time::format_description::well_known::Rfc3339;

use crate::cluster::NODES;
use crate::full::dice::Dice;

/// The queue of all tasks.
pub(super) const QUEUE: &str = "full";

/// The highest value of `limits.batchCreate`.
const CREATE_COUNT_MAX: usize = 1000;

/// The approximate size of a producer's request.
const REQUEST_BYTES: usize = 2_000_000;

/// The most that a name and a value of a label have together.
const LABEL_BYTES_MAX: usize = 256;
const LABELS_BYTES_MAX: usize = 16 * LABEL_BYTES_MAX;

/// The number of keys with which each task has its own.
const OWN_KEYS: u64 = u64::MAX;

/// A lease that outlasts the case, so that an operator must end it.
pub(super) const LONG_LEASE_SECONDS: u64 = 36_000;
const SHORT_LEASE_SECONDS: u64 = 30;

/// All tasks of a mix have the same sizes and options, because an error of admission then adds up.
#[derive(Clone, Copy, Debug)]
pub(super) struct Mix {
    pub(super) seed: u64,
    pub(super) node_count: usize,
    pub(super) disk_mib: u64,
    payload_bytes: usize,
    /// At most the reserve of the task.
    result_bytes: usize,
    /// The names and values of all labels of a task.
    label_bytes: usize,
    key_bytes: usize,
    /// The number of different keys.
    ordering_keys: Option<u64>,
    fairness_keys: Option<u64>,
    pub(super) has_idempotency_keys: bool,
    pub(super) delay: Delay,
    /// Whether each request is a batch, in which every second task depends on the one before it.
    pub(super) in_batches: bool,
    /// Whether both attempts of each task fail, with a long error.
    pub(super) fails: bool,
    /// Whether completed tasks are kept for only a few seconds.
    pub(super) has_short_retention: bool,
    pub(super) workers: Workers,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Delay {
    None,
    /// The tasks become due together, whenever the clock is a multiple of `seconds`.
    Waves {
        seconds: u64,
    },
    Day,
}

/// The workers until the servers are killed for the first time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Workers {
    Prompt,
    Slow,
    /// They claim the backlog of the full servers, and never report.
    Silent {
        lease_seconds: u64,
    },
    Absent,
}

impl Mix {
    pub(super) fn draw(seed: u64) -> Mix {
        let mut dice = Dice::new(seed);
        // A task reserves a result of at most 16 KiB, so larger payloads differ little, and are rare.
        let (usual, large) = (dice.size(16, 16 << 10), dice.size(16 << 10, 512 << 10));
        let payload_bytes = if dice.one_in(4) { large } else { usual };
        let reserve = payload_bytes.clamp(256, 16 << 10);
        let (smaller, labels) = (dice.size(16, reserve), dice.size(32, LABELS_BYTES_MAX));
        // With fewer ordering keys, the drain would run only a few tasks at a time.
        let keys = [None, None, Some(dice.size(200, 20_000) as u64), Some(OWN_KEYS)];
        let waves = Delay::Waves { seconds: dice.size(5, 100) as u64 };
        let delay = dice.pick(&[Delay::None, Delay::None, waves, Delay::Day]);
        // A batch would wait for its purged, dead or cancelled tasks, and its tasks can have no idempotency keys.
        let in_batches = dice.one_in(4) && delay != Delay::Day;
        let long = if in_batches { SHORT_LEASE_SECONDS } else { LONG_LEASE_SECONDS };
        let [short, long] = [SHORT_LEASE_SECONDS, long].map(|lease_seconds| Workers::Silent { lease_seconds });
        let workers = dice.pick(&[Workers::Prompt, Workers::Slow, Workers::Absent, short, long, long]);
        Mix {
            seed,
            node_count: dice.pick(&[1, NODES]),
            disk_mib: dice.pick(&[256, 1024]),
            payload_bytes,
            result_bytes: dice.pick(&[smaller, reserve, reserve]),
            label_bytes: dice.pick(&[0, 0, labels, LABELS_BYTES_MAX]),
            key_bytes: dice.size(16, 128),
            ordering_keys: dice.pick(&keys),
            fairness_keys: dice.pick(&keys),
            has_idempotency_keys: dice.one_in(3) && !in_batches,
            delay,
            in_batches,
            fails: dice.one_in(4) && !in_batches,
            // With prompt workers, the servers would never be full.
            has_short_retention: dice.one_in(4) && workers != Workers::Prompt,
            workers: if delay == Delay::Day { Workers::Absent } else { workers },
        }
    }

    /// Tasks in a producer's request.
    pub(super) fn create_count(&self) -> usize {
        (REQUEST_BYTES / (self.payload_bytes + self.label_bytes)).min(CREATE_COUNT_MAX)
    }

    /// Returns the JSON members of a task without labels, keys and delay.
    pub(super) fn common_members(&self) -> String {
        let attempts = if self.fails { 2 } else { 100 };
        format!(r#"{},"maxAttempts":{attempts}"#, members_with_payload(self.payload_bytes))
    }

    /// Returns `count` tasks from the number `first` on, as JSON objects that commas separate.
    pub(super) fn tasks(&self, first: u64, count: usize) -> Result<String> {
        let (members, mut json) = (self.common_members() + &self.delay_member()?, String::new());
        let labels = self.label_bytes.div_ceil(LABEL_BYTES_MAX);
        let half = self.label_bytes / labels.max(1) / 2;
        let names = Vec::from_iter((0..labels).map(|label| format!("{label:0half$}")));
        let (label_padding, key_padding) = ("0".repeat(half.saturating_sub(16)), "0".repeat(self.key_bytes - 16));
        let idempotency_keys = self.has_idempotency_keys.then_some(OWN_KEYS);
        let keys =
            [("ordering", self.ordering_keys), ("fairness", self.fairness_keys), ("idempotency", idempotency_keys)];
        for (place, number) in (first..).take(count).enumerate() {
            write!(json, "{}{{{members}", if place == 0 { "" } else { "," })?;
            for (name, different) in keys.iter().filter_map(|(name, different)| Some((name, (*different)?))) {
                write!(json, r#","{name}Key":"{:016x}{key_padding}""#, mix(number % different))?;
            }
            if labels > 0 {
                let label = |name| format!(r#""{name}":"{number:016x}{label_padding}""#);
                write!(json, r#","labels":{{{}}}"#, Vec::from_iter(names.iter().map(label)).join(","))?;
            }
            match (self.in_batches, place % 2) {
                (true, 0) => write!(json, r#","name":"t{place}"}}"#)?,
                (true, _) => write!(json, r#","dependsOn":["t{}"]}}"#, place - 1)?,
                (false, _) => json.push('}'),
            }
        }
        Ok(json)
    }

    fn delay_member(&self) -> Result<String> {
        Ok(match self.delay {
            Delay::None => String::new(),
            Delay::Waves { seconds } => {
                let due = (OffsetDateTime::now_utc().unix_timestamp() as u64 + 1).next_multiple_of(seconds);
                format!(r#","runAt":"{}""#, OffsetDateTime::from_unix_timestamp(due as i64)?.format(&Rfc3339)?)
            }
            Delay::Day => r#","delaySeconds":86400"#.to_owned(),
        })
    }

    /// Returns the JSON members with which a worker ends an attempt.
    pub(super) fn result_members(&self) -> String {
        if !self.fails {
            let text = "x".repeat(self.result_bytes - r#"{"t":""}"#.len());
            return format!(r#""status":"COMPLETED","result":{{"t":"{text}"}}"#);
        }
        let error = "x".repeat(2_000);
        let stack = r"  at Mailer.send (mailer.js:120:17)\n".repeat(20);
        format!(r#""status":"FAILED","retryable":true,"delaySeconds":0,"error":"{error}","errorStack":"{stack}""#)
    }
}

/// Returns the JSON members of a task whose payload has `bytes`, including its quotes.
pub(super) fn members_with_payload(bytes: usize) -> String {
    format!(r#""command":"{QUEUE}","payload":"{}""#, "x".repeat(bytes - 2))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::full::dice::SEEDS;

    /// Goal: the default seeds have all servers, options and workers, and their tasks are valid JSON.
    #[test]
    fn the_default_seeds_cover_the_space() {
        let mixes = Vec::from_iter((0..SEEDS).map(Mix::draw));
        let all = format!("{mixes:?}");
        let servers = [1, NODES].map(|count| [256, 1024].map(|mib| format!("node_count: {count}, disk_mib: {mib}")));
        let options = ["keys: true", "Waves", "Day", "in_batches: true", "fails: true", "retention: true"];
        let workers = ["Prompt", "Slow", "Absent", "lease_seconds: 30 ", "lease_seconds: 36000 "];
        for part in servers.as_flattened().iter().map(String::as_str).chain(options).chain(workers) {
            assert!(all.contains(part), "no mix has {part}");
        }
        for mix in mixes {
            let tasks: Vec<serde_json::Value> =
                serde_json::from_str(&format!("[{}]", mix.tasks(7, 2).unwrap())).unwrap();
            assert_eq!(tasks[1]["payload"].to_string().len(), mix.payload_bytes);
        }
    }
}
