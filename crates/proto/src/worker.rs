//! The stream between a worker and the server.

use crate::Timestamp;
use crate::wire::{List, Message, event, messages, nested};

/// Path of the method.
pub const STREAM: &str = "/workerpb.WorkerStream/Stream";

event! { "workerpb": WorkerEvent {
    1 Hello<'a>,
    2 Ready<'a>,
    3 Result<'a>,
    4 Nack<'a>,
    5 Heartbeat<'a>,
    6 Abandon<'a>,
    7 ResultBatch<'a>,
    100 HeartbeatBatch<'a>,
    101 Withdraw,
}}

event! { #[expect(clippy::large_enum_variant, reason = "an event is written or read at once, never kept")]
"workerpb": ServerEvent {
    1 HelloAck<'a>,
    2 TaskAssignment<'a>,
    3 ResultAck<'a>,
    4 HeartbeatAck<'a>,
    5 NackAck<'a>,
    6 AbandonAck<'a>,
    7 ServerError<'a>,
    8 TaskBatch<'a>,
    9 ResultAckBatch<'a>,
    100 HeartbeatAckBatch<'a>,
    101 Drain<'a>,
    102 Cancel<'a>,
    103 Withdrawn,
}}

impl ServerEvent<'_> {
    /// Appends an event with a `TaskBatch`. `write` adds its tasks.
    pub fn write_tasks(ready_id: u64, out: &mut Vec<u8>, write: impl FnOnce(&mut List<'_>)) {
        nested(8, out, |out| {
            write(&mut List::new(1, out));
            TaskBatch { tasks: Vec::new(), ready_id }.write(out);
        });
    }

    /// Appends an event with a `ResultAckBatch`. `write` adds its acknowledgements.
    pub fn write_result_acks(out: &mut Vec<u8>, write: impl FnOnce(&mut List<'_>)) {
        nested(9, out, |out| write(&mut List::new(1, out)));
    }

    /// Appends an event with a `HeartbeatAckBatch`. `write` adds its acknowledgements.
    pub fn write_heartbeat_acks(out: &mut Vec<u8>, write: impl FnOnce(&mut List<'_>)) {
        nested(100, out, |out| write(&mut List::new(1, out)));
    }
}

messages! { "workerpb":
    Hello<'a> {
        1 token: &'a str,
        2 worker_id: &'a str,
        100 features: Vec<&'a str>,
        101 instance: &'a str,
        102 client: &'a str,
        103 slots: u32,
    }
    Ready<'a> {
        1 commands: Vec<&'a str>,
        2 lease_seconds: i32,
        3 count: i32,
        100 ready_id: u64,
        101 order: &'a str,
        102 lease_ms: Option<u64>,
    }
    Result<'a> {
        1 task_id: &'a str,
        2 status: &'a str,
        3 result_json: &'a [u8],
        4 error: &'a str,
        100 lease_token: &'a str,
        101 retryable: bool,
        102 delay_ms: Option<u64>,
        103 artifacts: Vec<Artifact<'a>>,
        104 error_type: &'a str,
        105 error_stack: &'a str,
    }
    Artifact<'a> {
        1 name: &'a str,
        2 url: &'a str,
        3 content: &'a [u8],
        4 content_type: &'a str,
    }
    ResultBatch<'a> {
        1 results: Vec<Result<'a>>,
    }
    Nack<'a> {
        1 task_id: &'a str,
        2 delay_seconds: Option<i32>,
        3 reason: &'a str,
        100 lease_token: &'a str,
        101 delay_ms: Option<u64>,
        102 error_type: &'a str,
        103 error_stack: &'a str,
    }
    Heartbeat<'a> {
        1 task_id: &'a str,
        2 extend_seconds: i32,
        100 lease_token: &'a str,
        101 extend_ms: Option<u64>,
        102 progress: Option<u32>,
        103 progress_text: &'a str,
    }
    HeartbeatBatch<'a> {
        1 heartbeats: Vec<Heartbeat<'a>>,
    }
    Abandon<'a> {
        1 task_id: &'a str,
        100 lease_token: &'a str,
        101 delay_ms: Option<u64>,
    }
    Withdraw {
        1 ready_ids: Vec<u64>,
    }
    HelloAck<'a> {
        1 worker_id: &'a str,
        2 tenant_id: &'a str,
        100 features: Vec<&'a str>,
        101 node_id: &'a str,
        102 max_message_bytes: u32,
        103 default_lease_ms: u64,
    }
    Task<'a> {
        1 id: &'a str,
        2 command: &'a str,
        3 payload: &'a [u8],
        4 priority: i32,
        5 webhook: &'a str,
        6 max_attempts: i32,
        7 status: &'a str,
        8 worker_id: &'a str,
        9 lease_until: &'a str,
        10 attempts: i32,
        11 tenant_id: &'a str,
        12 created_at: Option<Timestamp>,
        13 updated_at: Option<Timestamp>,
        100 lease_token: &'a str,
        101 lease_ms: u64,
        102 position: &'a str,
        103 idempotency_key: &'a str,
        104 trace_parent: &'a str,
        105 trace_state: &'a str,
        106 last_error: &'a str,
        107 error_type: &'a str,
        108 error_stack: &'a str,
        110 schedule_id: &'a str,
        111 scheduled_for_ms: u64,
        112 ordering_key: &'a str,
        113 fairness_key: &'a str,
        114 labels: Vec<Label<'a>>,
        115 expires_at_ms: u64,
        116 attempt_timeout_ms: u64,
        117 progress: Option<u32>,
        118 progress_text: &'a str,
        130 batch_id: &'a str,
        131 depends_on_json: &'a [u8],
        132 saved_state_json: &'a [u8],
    }
    Label<'a> {
        1 name: &'a str,
        2 value: &'a str,
    }
    TaskAssignment<'a> {
        1 task: Option<Task<'a>>,
        100 ready_id: u64,
    }
    TaskBatch<'a> {
        1 tasks: Vec<Task<'a>>,
        100 ready_id: u64,
    }
    ResultAck<'a> {
        1 task_id: &'a str,
        2 ok: bool,
        3 error_message: &'a str,
        100 code: &'a str,
        101 definite: bool,
        102 position: &'a str,
        103 retry_after_ms: u32,
        110 outcome: &'a str,
        111 applied_delay_ms: u64,
    }
    ResultAckBatch<'a> {
        1 acks: Vec<ResultAck<'a>>,
    }
    HeartbeatAck<'a> {
        1 task_id: &'a str,
        2 ok: bool,
        3 error_message: &'a str,
        100 code: &'a str,
        101 definite: bool,
        102 position: &'a str,
        103 retry_after_ms: u32,
        110 lease_ms: u64,
        111 cancel_requested: bool,
    }
    HeartbeatAckBatch<'a> {
        1 acks: Vec<HeartbeatAck<'a>>,
    }
    NackAck<'a> {
        1 task_id: &'a str,
        2 ok: bool,
        3 error_message: &'a str,
        4 applied_delay_seconds: i32,
        5 dlq: bool,
        100 code: &'a str,
        101 definite: bool,
        102 position: &'a str,
        103 retry_after_ms: u32,
        110 applied_delay_ms: u64,
        111 outcome: &'a str,
    }
    AbandonAck<'a> {
        1 task_id: &'a str,
        2 ok: bool,
        3 error_message: &'a str,
        100 code: &'a str,
        101 definite: bool,
        102 position: &'a str,
        103 retry_after_ms: u32,
        110 outcome: &'a str,
    }
    ServerError<'a> {
        1 message: &'a str,
        2 code: &'a str,
        100 ready_id: u64,
        101 error_code: &'a str,
        102 definite: bool,
        103 retry_after_ms: u32,
    }
    Drain<'a> {
        1 grace_ms: u32,
        2 reason: &'a str,
    }
    Cancel<'a> {
        1 task_id: &'a str,
        2 lease_token: &'a str,
        3 reason: &'a str,
        4 forced: bool,
    }
    Withdrawn {
        1 ready_ids: Vec<u64>,
    }
}
