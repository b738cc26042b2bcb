//! The kinds of tasks that fill a server.

use clap::ValueEnum;

/// The queue of all tasks.
pub(super) const QUEUE: &str = "full";

/// The highest value of `limits.batchCreate`.
const CREATE_COUNT_MAX: usize = 1000;

/// The highest value of `limits.batchClaim`.
const CLAIM_COUNT_MAX: usize = 100;

/// From this size of a disk on, small tasks that stay in memory fill the memory first.
const AMPLE_DISK_MIB: u64 = 1024;

/// A kind of tasks.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(super) enum Kind {
    /// Payloads of 14 bytes.
    Small,
    /// Small tasks that leave memory on a disk of any size.
    Paged,
    /// Payloads of 500 kB.
    Large,
    /// Small tasks with three labels.
    Labelled,
    /// Small tasks with random idempotency keys.
    Keyed,
    /// Small tasks that become due together.
    Delayed,
    /// Small tasks whose two attempts fail with a long error.
    Failing,
    /// Batches of small tasks, of which every second depends on the one before it.
    Batches,
    /// Payloads of 2 kB that are kept for seconds after their end.
    Retention,
}

impl Kind {
    /// The name that selects this kind.
    pub(super) fn name(self) -> String {
        format!("{self:?}").to_lowercase()
    }

    /// Returns the JSON members that all tasks of this kind have. On an ample disk, each small task stays in memory
    /// because it has a fairness key of its own, so that the cases reach both limits. `#` stands for its number.
    pub(super) fn task_members(self, disk_mib: u64) -> String {
        let key = if disk_mib >= AMPLE_DISK_MIB && self != Kind::Paged { ",\"fairnessKey\":\"#\"" } else { "" };
        let small = format!(r#""command":"{QUEUE}","payload":{{"user":12345}}{key}"#);
        match self {
            Kind::Large => members_with_payload(500_000),
            Kind::Retention => members_with_payload(2_000),
            Kind::Failing => small + r#","maxAttempts":2"#,
            Kind::Small | Kind::Paged | Kind::Labelled | Kind::Keyed | Kind::Delayed | Kind::Batches => small,
        }
    }

    /// Returns the JSON members with which a worker ends an attempt.
    pub(super) fn result_members(self) -> String {
        if self != Kind::Failing {
            return r#""status":"COMPLETED","result":{}"#.to_owned();
        }
        let error = "x".repeat(2_000);
        let stack = r"  at Mailer.send (mailer.js:120:17)\n".repeat(20);
        format!(r#""status":"FAILED","retryable":true,"delaySeconds":0,"error":"{error}","errorStack":"{stack}""#)
    }

    /// Tasks in a producer's request.
    pub(super) fn create_count(self) -> usize {
        if self == Kind::Large { 4 } else { CREATE_COUNT_MAX }
    }

    /// Tasks in a worker's claim.
    pub(super) fn claim_count(self) -> usize {
        if self == Kind::Large { 10 } else { CLAIM_COUNT_MAX }
    }
}

/// Returns the JSON members of a task whose payload has `bytes`, including its quotes.
pub(super) fn members_with_payload(bytes: usize) -> String {
    format!(r#""command":"{QUEUE}","payload":"{}""#, "x".repeat(bytes - 2))
}
