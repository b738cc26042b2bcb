//! The tables and views of a shard's checkpoint.
//!
//! A live task has one row, and a second row for its payload, which is written once. An ended task has one row in a
//! slice of its table. If its payload has a row already, the storage leaves it there.

use base::rows::{Column, Index as RowIndex, RowWriter, Schema, Table, TableId, Value, View};

use crate::types::options::TaskMetadata;
use crate::types::task_state::State;

/// Live tasks.
pub const LIVE: TableId = 0;
/// The payloads of live tasks, under the same keys.
pub const PAYLOADS: TableId = 1;
/// Completed tasks, in slices.
pub const COMPLETED: TableId = 2;
/// Failed and cancelled tasks, in slices.
pub const FAILED: TableId = 3;
/// Dead letters, in slices.
pub const DEAD: TableId = 4;
pub(crate) const QUEUES: TableId = 5;
pub(crate) const TENANTS: TableId = 6;
pub(crate) const KEYS: TableId = 7;
pub(crate) const SLICES: TableId = 8;
pub(crate) const EPOCHS: TableId = 9;
pub(crate) const SHARD: TableId = 10;
pub(crate) const OPERATIONS: TableId = 11;
pub(crate) const CALLBACKS: TableId = 12;
pub(crate) const SUBSCRIPTIONS: TableId = 13;
pub(crate) const ARTIFACTS: TableId = 14;
pub(crate) const SCHEDULES: TableId = 15;
pub(crate) const BATCHES: TableId = 16;
pub(crate) const BATCH_TASKS: TableId = 17;
pub(crate) const OUTBOX: TableId = 18;
pub(crate) const CHANNELS: TableId = 19;
pub(crate) const DORMANT_BATCHES: TableId = 20;
pub(crate) const CLOSED_BATCHES: TableId = 21;
pub(crate) const BATCH_RESULTS: TableId = 22;
pub(crate) const BATCH_REPORTS: TableId = 23;
pub(crate) const SESSIONS: TableId = 24;
pub(crate) const BATCH_PAGES: TableId = 25;
pub(crate) const USAGE: TableId = 27;
pub(crate) const SCHEDULE_OWNERS: TableId = 28;
pub(crate) const HELD_TASKS: TableId = 29;
pub(crate) const SPREAD_QUEUES: TableId = 30;
pub(crate) const VALUE_HEADS: TableId = 31;
/// The contents of values, by their versions.
pub const VALUE_CONTENTS: TableId = 32;
pub(crate) const VALUE_USAGE: TableId = 33;

/// The columns of a table. `NULL` behind the type marks a column that was added in a later version.
macro_rules! columns {
    ($($name:ident $($kind:ident)+),* $(,)?) => {
        &[$(Column { name: stringify!($name), kind: stringify!($($kind)+) }),*]
    };
}

/// These columns have few distinct values, so a list merges the groups that it needs, each ordered by key.
const BY_QUEUE: RowIndex =
    RowIndex { name: "queue", group: &["tenant", "command", "state", "priority"], order: None, present: None };
const BY_KEY: RowIndex = RowIndex {
    name: "key",
    group: &["tenant", "command", "idempotency_key at random"],
    order: None,
    present: Some("idempotency_key"),
};
/// The ids of a task's batch and of the outermost batch around that. Texts of clients cannot contain these markers,
/// because JSON escapes their quotes.
const BATCH: &str = r#"options: 36 after "batch":{"id":""#;
const OUTERMOST: &str = r#"options: 36 after "ancestors":[""#;
const BY_BATCH: RowIndex = RowIndex { name: "batch", group: &[BATCH], order: None, present: Some(BATCH) };
const BY_OUTERMOST: RowIndex =
    RowIndex { name: "outermost", group: &[OUTERMOST], order: None, present: Some(OUTERMOST) };
/// The label by which clients find the task of a Celery call.
pub(crate) const CALL_LABEL: &str = "celery.id";
const CALL: &str = r#"options: 64 after "celery.id":" up to a quote"#;
const BY_CALL: RowIndex = RowIndex { name: "call", group: &[CALL], order: None, present: Some(CALL) };
/// The expiry precedes the labels, which can have the same name. The other two only show that a task has such a key.
const EXPIRY: &str = r#"options: number after "expiresAt":"#;
const ORDERING: &str = r#"options: 1 after "orderingKey":"#;
const FAIRNESS: &str = r#"options: 1 after "fairnessKey":"#;

const STATE_OF_QUEUE: &[&str] = &["tenant", "command", "state"];
const BY_END: RowIndex = RowIndex { name: "finished", group: &[], order: Some("finished_at"), present: None };
const OF_ENDED: &[RowIndex] = &[BY_QUEUE, BY_KEY, BY_END, BY_BATCH, BY_OUTERMOST, BY_CALL];
const STORED_BATCH: &[Column] = columns! {
    id BLOB NULL, tenant TEXT NULL, updated_at INTEGER NULL, record BLOB NULL, created_at INTEGER NULL, name TEXT NULL,
    state TEXT NULL, summary BLOB NULL,
};
const BY_TENANT: RowIndex =
    RowIndex { name: "tenant", group: &["tenant"], order: Some("created_at"), present: Some("summary") };
const OF_BATCHES: &[RowIndex] = &[BY_TENANT, RowIndex { name: "created", group: &[], ..BY_TENANT }];

/// Returns the group of [`BY_CALL`] that contains the tasks with this value of [`CALL_LABEL`].
pub(crate) fn call_group(id: &str) -> Vec<u8> {
    let options = TaskMetadata { labels: [(CALL_LABEL.into(), id.into())].into(), ..TaskMetadata::default() }.to_json();
    let mut group = Vec::new();
    RowWriter::new(&mut group).value(TABLES[usize::from(LIVE)].term(CALL).of_value(Value::Text(&options)));
    group
}

pub(crate) const TABLES: &[Table] = &[
    Table {
        name: "live",
        sliced: false,
        columns: columns! {
            tenant TEXT, command TEXT, state TEXT, priority INTEGER, attempts INTEGER, max_attempts INTEGER,
            created_at INTEGER, updated_at INTEGER, place INTEGER, due_lease INTEGER, due_schedule INTEGER, worker TEXT,
            lease_index INTEGER, lease_suffix BLOB, lease_until INTEGER, cancel_requested INTEGER, cancel_reason TEXT,
            error TEXT, webhook TEXT, idempotency_key TEXT, payload_bytes INTEGER, history BLOB, options TEXT NULL,
            instance TEXT NULL, lease_latest INTEGER NULL, has_turn INTEGER NULL, prefetched INTEGER NULL,
        },
        indexes: &[
            BY_QUEUE,
            BY_KEY,
            RowIndex {
                name: "ready",
                group: &["tenant", "command", "priority"],
                order: Some("place"),
                present: Some("place"),
            },
            RowIndex { name: "due_lease", group: STATE_OF_QUEUE, order: Some("due_lease"), present: Some("due_lease") },
            RowIndex {
                name: "due_schedule",
                group: STATE_OF_QUEUE,
                order: Some("due_schedule"),
                present: Some("due_schedule"),
            },
            BY_BATCH,
            BY_OUTERMOST,
            RowIndex { name: "expiry", group: &[], order: Some(EXPIRY), present: Some(EXPIRY) },
            RowIndex { name: "ordering", group: &[ORDERING], order: None, present: Some(ORDERING) },
            RowIndex { name: "fairness", group: &[FAIRNESS], order: None, present: Some(FAIRNESS) },
            BY_CALL,
        ],
    },
    Table { name: "payloads", sliced: false, columns: columns! { payload TEXT }, indexes: &[] },
    Table { name: "completed", sliced: true, columns: RECORD_COLUMNS, indexes: OF_ENDED },
    Table { name: "failed", sliced: true, columns: RECORD_COLUMNS, indexes: OF_ENDED },
    Table { name: "dead", sliced: true, columns: RECORD_COLUMNS, indexes: OF_ENDED },
    Table {
        name: "queues",
        sliced: false,
        columns: columns! {
            tenant TEXT, command TEXT, created INTEGER, claimed INTEGER, completed INTEGER, failed INTEGER,
            dead INTEGER, cancelled INTEGER, expired INTEGER, rounds BLOB, updated_at INTEGER, paused INTEGER,
            pause_ends INTEGER, paused_until INTEGER, pause_reason TEXT, paused_by TEXT, policy TEXT NULL,
            policy_version INTEGER NULL, policy_created_at INTEGER NULL, policy_updated_at INTEGER NULL,
            rate_credit INTEGER NULL, rate_at INTEGER NULL, rate_opens INTEGER NULL, key_credits BLOB NULL,
            backlog BLOB NULL, dead_letters BLOB NULL,
        },
        indexes: &[],
    },
    Table {
        name: "tenants",
        sliced: false,
        columns: columns! {
            tenant TEXT, rounds BLOB, in_flight_max INTEGER NULL, rate_per_minute INTEGER NULL, rate_burst INTEGER NULL,
            rate_credit INTEGER NULL, rate_at INTEGER NULL, rate_opens INTEGER NULL, quota_tasks INTEGER NULL,
            quota_bytes INTEGER NULL, rate_period INTEGER NULL, quota_stored INTEGER NULL,
        },
        indexes: &[],
    },
    Table {
        name: "idempotency",
        sliced: false,
        columns: columns! { scope BLOB, body BLOB, since INTEGER, window INTEGER NULL, owner INTEGER NULL },
        indexes: &[
            RowIndex { name: "scope", group: &["scope at random"], order: None, present: None },
            RowIndex { name: "window", group: &["window or -1"], order: Some("since"), present: None },
        ],
    },
    Table {
        name: "slices",
        sliced: false,
        columns: columns! {
            ending INTEGER, closes INTEGER, last_keyed INTEGER, drops INTEGER NULL, opens INTEGER NULL,
            held_until INTEGER NULL,
        },
        indexes: &[],
    },
    Table { name: "epochs", sliced: false, columns: columns! { incarnation INTEGER }, indexes: &[] },
    Table {
        name: "shard",
        sliced: false,
        columns: columns! {
            shard INTEGER, lease_clock INTEGER, schedule_clock INTEGER, next_place INTEGER, next_slice INTEGER,
            live_tasks INTEGER, policy BLOB, terms BLOB, next_callback INTEGER NULL, batches BLOB NULL,
            first_session_task INTEGER NULL, records_instances INTEGER NULL, keeps_callbacks INTEGER NULL,
            conserving INTEGER NULL, forgotten_sessions INTEGER NULL, paging_head INTEGER NULL,
            value_version INTEGER NULL, value_expiry INTEGER NULL, last_message INTEGER NULL, outages INTEGER NULL,
            digest INTEGER NULL, time_doubt INTEGER NULL, from_0_4_before INTEGER NULL, adopted_in INTEGER NULL,
            edition INTEGER NULL, signing_key BLOB NULL,
        },
        indexes: &[],
    },
    Table {
        name: "operations",
        sliced: false,
        columns: columns! {
            tenant TEXT, id BLOB, kind TEXT, state TEXT, queues BLOB, request TEXT, dry_run INTEGER, subject TEXT,
            begun INTEGER, position BLOB, steps INTEGER, processed INTEGER, changed INTEGER, skipped INTEGER,
            estimated_total INTEGER, samples BLOB, started_at INTEGER, updated_at INTEGER, finished_at INTEGER,
            error TEXT, details TEXT NULL,
        },
        indexes: &[],
    },
    Table {
        name: "callbacks",
        sliced: false,
        columns: columns! {
            task INTEGER NULL, ending INTEGER NULL, tenant TEXT NULL, command TEXT NULL, url TEXT NULL,
            ended INTEGER NULL, tries INTEGER NULL, due INTEGER NULL, error TEXT NULL, record BLOB NULL,
            slice INTEGER NULL, failed INTEGER NULL,
        },
        indexes: &[],
    },
    Table {
        name: "subscriptions",
        sliced: false,
        columns: columns! {
            id BLOB NULL, tenant TEXT NULL, url TEXT NULL, queues BLOB NULL, mode TEXT NULL, member_of TEXT NULL,
            min_interval INTEGER NULL, ends INTEGER NULL, expires_at INTEGER NULL,
        },
        indexes: &[],
    },
    Table { name: "artifacts", sliced: true, columns: columns! { contents BLOB NULL }, indexes: &[] },
    Table {
        name: "schedules",
        sliced: false,
        columns: columns! {
            tenant TEXT NULL, command TEXT NULL, name TEXT NULL, rule TEXT NULL, missed TEXT NULL, request TEXT NULL,
            task BLOB NULL, paused INTEGER NULL, next INTEGER NULL, found INTEGER NULL, version INTEGER NULL,
            runs INTEGER NULL, last_slot INTEGER NULL, last_task INTEGER NULL, skipped_from INTEGER NULL,
            skipped_to INTEGER NULL, created_at INTEGER NULL, updated_at INTEGER NULL, owner TEXT NULL,
            declared BLOB NULL,
        },
        indexes: &[],
    },
    Table {
        name: "batches",
        sliced: false,
        columns: columns! {
            id BLOB NULL, tenant TEXT NULL, sealed INTEGER NULL, cancelled INTEGER NULL, died INTEGER NULL,
            requests BLOB NULL, created_at INTEGER NULL, updated_at INTEGER NULL, created_in INTEGER NULL,
            details BLOB NULL, name TEXT NULL, state TEXT NULL, summary BLOB NULL,
        },
        indexes: OF_BATCHES,
    },
    Table { name: "batch_tasks", sliced: false, columns: columns! { contents BLOB NULL }, indexes: &[] },
    Table { name: "outbox", sliced: false, columns: columns! { operation BLOB NULL }, indexes: &[] },
    Table {
        name: "channels",
        sliced: false,
        columns: columns! { received INTEGER NULL, sent INTEGER NULL, confirmed INTEGER NULL },
        indexes: &[],
    },
    Table { name: "dormant_batches", sliced: false, columns: STORED_BATCH, indexes: OF_BATCHES },
    Table { name: "closed_batches", sliced: true, columns: STORED_BATCH, indexes: &[BY_TENANT] },
    Table {
        name: "batch_results",
        sliced: false,
        columns: columns! { batch BLOB NULL, number INTEGER NULL, result TEXT NULL },
        indexes: &[],
    },
    Table { name: "batch_reports", sliced: false, columns: columns! { reports BLOB NULL }, indexes: &[] },
    Table {
        name: "sessions",
        sliced: false,
        columns: columns! {
            tenant TEXT NULL, session BLOB NULL, floor INTEGER NULL, ends INTEGER NULL, unsettled BLOB NULL,
        },
        indexes: &[],
    },
    Table {
        name: "batch_pages",
        sliced: true,
        columns: columns! { batch BLOB NULL, first INTEGER NULL, tasks BLOB NULL },
        indexes: &[],
    },
    // The storage manages this table. With it, a payload stays in `payloads` when its task ends.
    Table { name: "orphaned_payloads", sliced: false, columns: &[], indexes: &[] },
    Table {
        name: "usage",
        sliced: true,
        columns: columns! { tenant TEXT NULL, tasks INTEGER NULL, bytes INTEGER NULL, queues BLOB NULL },
        indexes: &[],
    },
    Table {
        name: "schedule_owners",
        sliced: false,
        columns: columns! {
            tenant TEXT NULL, owner TEXT NULL, term INTEGER NULL, renewed INTEGER NULL, lists BLOB NULL,
        },
        indexes: &[],
    },
    Table {
        name: "held_tasks",
        sliced: false,
        columns: columns! {
            queue INTEGER NULL, batch BLOB NULL, number INTEGER NULL, held_by TEXT NULL, task BLOB NULL,
        },
        indexes: &[RowIndex { name: "part", group: &["batch", "number"], order: None, present: None }],
    },
    Table {
        name: "spread_queues",
        sliced: false,
        columns: columns! { tenant TEXT NULL, command TEXT NULL, spread BLOB NULL },
        indexes: &[],
    },
    Table {
        name: "value_heads",
        sliced: false,
        columns: columns! {
            id BLOB NULL, owner INTEGER NULL, expires INTEGER NULL, bytes INTEGER NULL, version INTEGER NULL,
            is_final INTEGER NULL, in_set INTEGER NULL, weight INTEGER NULL, sum INTEGER NULL, members INTEGER NULL,
        },
        indexes: &[
            RowIndex { name: "expiry", group: &[], order: Some("expires"), present: None },
            RowIndex { name: "set", group: &["in_set"], order: Some("version"), present: Some("in_set") },
        ],
    },
    Table {
        name: "value_contents",
        sliced: false,
        columns: columns! {
            tenant TEXT NULL, name TEXT NULL, member TEXT NULL, content TEXT NULL, written_at INTEGER NULL,
        },
        indexes: &[],
    },
    Table {
        name: "value_usage",
        sliced: false,
        columns: columns! { bytes INTEGER NULL, tenant TEXT NULL },
        indexes: &[],
    },
];

/// SQL expression for the id of a row's task, as clients see it.
macro_rules! id_column {
    () => {
        "(SELECT printf('%08x-%04x-8%03x-', (incarnation >> 16) & 4294967295, incarnation & 65535, \
         (SELECT shard FROM shard)) FROM epochs WHERE epochs.key <= task.key ORDER BY epochs.key DESC LIMIT 1) || \
         printf('%04x-%012x', ((task.key >> 48) & 16383) | 32768, task.key & 281474976710655) AS id"
    };
}

macro_rules! status_column {
    () => {
        "CASE state WHEN 'DELAYED' THEN 'PENDING' WHEN 'READY' THEN 'PENDING' WHEN 'LEASED' THEN 'IN_PROGRESS' \
         WHEN 'COMPLETED' THEN 'COMPLETED' ELSE 'FAILED' END AS status"
    };
}

/// The tables and views of the checkpoint.
pub(crate) const SCHEMA: Schema = Schema {
    tables: TABLES,
    views: &[
        View {
            name: "tasks",
            over: &[LIVE, COMPLETED, FAILED, DEAD],
            select: concat!(
                "SELECT ",
                id_column!(),
                ", tenant, command, ",
                status_column!(),
                ", state, priority, attempts, max_attempts, created_at, error, \
                 json_extract(options, '$.error.type') AS error_type, \
                 json_extract(options, '$.error.stack') AS error_stack FROM {tables: key, tenant, command, state, \
                 priority, attempts, max_attempts, created_at, error, options} AS task"
            ),
        },
        View {
            name: "counts",
            over: &[LIVE, COMPLETED, FAILED, DEAD],
            select: "SELECT tenant, command AS queue, state, count(*) AS tasks FROM {table} \
                     GROUP BY tenant, command, state",
        },
    ],
};

/// The columns of the tables of ended tasks, after the key. Times are milliseconds since the Unix epoch.
const RECORD_COLUMNS: &[Column] = &[
    Column { name: "tenant", kind: "TEXT" },
    Column { name: "command", kind: "TEXT" },
    Column { name: "state", kind: "TEXT" },
    Column { name: "priority", kind: "INTEGER" },
    Column { name: "attempts", kind: "INTEGER" },
    Column { name: "max_attempts", kind: "INTEGER" },
    Column { name: "created_at", kind: "INTEGER" },
    Column { name: "finished_at", kind: "INTEGER" },
    Column { name: "ended_at", kind: "INTEGER" },
    Column { name: "error", kind: "TEXT" },
    Column { name: "payload", kind: "TEXT" },
    Column { name: "result", kind: "TEXT" },
    Column { name: "webhook", kind: "TEXT" },
    Column { name: "idempotency_key", kind: "TEXT" },
    Column { name: "history", kind: "BLOB" },
    Column { name: "options", kind: "TEXT NULL" },
];

/// Returns the table for tasks in this state.
pub(crate) fn table_of(state: State) -> TableId {
    match state {
        State::Delayed | State::Ready | State::Leased => LIVE,
        State::Completed => COMPLETED,
        State::Failed | State::Cancelled => FAILED,
        State::Dead => DEAD,
    }
}
