//! What a refusal says. Every tenant can read it, so it describes only that tenant's own data.

use queue::account::Kind;

/// Returns the name of a kind of data, and what frees its room. The first command is the remedy.
pub(super) fn remedy(kind: Kind) -> (&'static str, &'static str) {
    match kind {
        Kind::Tasks => (
            "running and waiting tasks",
            "let workers finish them, or run `codeq queue purge QUEUE`, which deletes the waiting tasks of that queue. \
             `codeq batch cancel ID` stops a batch that keeps growing",
        ),
        Kind::Results => (
            "finished tasks",
            "wait for their retention, or run `codeq task cleanup --older-than 0s`, which deletes them with their \
             results, also unread ones",
        ),
        Kind::DeadLetters => {
            ("dead letters", "run `codeq dlq purge QUEUE`, which deletes them with their payloads and errors")
        }
        Kind::Keys => (
            "idempotency keys and their finished tasks",
            "wait for their window, or run `codeq task cleanup --older-than 0s --keyed`, which deletes all finished \
             tasks with their results and keys, so that a repeated creation creates a second task",
        ),
        Kind::Batches => (
            "batches",
            "let workers finish them, or run `codeq batch cancel ID`, which cancels the unfinished tasks of that batch",
        ),
        Kind::Values => (
            "values, such as the results of Celery",
            "wait for their expiry, or run `codeq value cleanup --older-than 0s`, which deletes them, also unread \
             results and the parts of running chords",
        ),
        Kind::Schedules => ("schedules", "run `codeq schedule delete QUEUE NAME`, which deletes that schedule"),
        Kind::Policies => (
            "queues and their policies",
            "run `codeq queue delete QUEUE`, which deletes an empty queue with its policy",
        ),
        Kind::Webhooks => (
            "subscriptions and calls of webhooks",
            "wait for their delivery or their expiry, or run `codeq webhook purge --all`, which deletes the \
             subscriptions and the undelivered calls. `codeq webhook list` shows the calls and their errors",
        ),
    }
}

pub(super) const OF_OTHERS: &str =
    "this tenant uses little of it, so retry later; the operator sees the cause with `codeq usage --tenant '*'`";

pub(super) const OF_LEASES: &str = "the leases of this tenant use much of it; it gets further tasks when its workers \
                                    have reported some, or their leases have expired. `codeq worker list` shows them";

pub(super) const OF_NODE: &str = "requests in progress and caches use it; retry, or raise the budget";

pub(super) const OF_OTHER_FILES: &str = "other files use most of it; delete some, or enlarge the disk";

pub(super) const OF_READER: &str = "a long read has let SQLite's log grow; wait for a running backup, or end the \
                                    transaction that another program keeps open on a file shard-N.sqlite";
