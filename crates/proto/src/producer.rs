//! The stream between a producer and the server.

use crate::Timestamp;
use crate::wire::{List, event, messages, nested};

/// Path of the method.
pub const STREAM: &str = "/producerpb.ProducerStream/Stream";

event! { #[expect(clippy::large_enum_variant, reason = "an event is written or read at once, never kept")]
"producerpb": ProducerEvent {
    1 Hello<'a>,
    2 CreateTask<'a>,
    3 CreateTaskBatch<'a>,
}}

event! { "producerpb": ServerEvent {
    1 HelloAck<'a>,
    2 CreateAck<'a>,
    3 ServerError<'a>,
    4 CreateAckBatch<'a>,
    101 Drain<'a>,
}}

impl ServerEvent<'_> {
    /// Appends an event with a `CreateAckBatch`. `write` adds its acknowledgements.
    pub fn write_acks(out: &mut Vec<u8>, write: impl FnOnce(&mut List<'_>)) {
        nested(4, out, |out| write(&mut List::new(1, out)));
    }
}

messages! { "producerpb":
    Hello<'a> {
        1 token: &'a str,
        100 features: Vec<&'a str>,
        102 client: &'a str,
    }
    CreateTask<'a> {
        1 seq: u64,
        2 command: &'a str,
        3 payload: &'a [u8],
        4 priority: i32,
        5 webhook: &'a str,
        6 max_attempts: i32,
        7 idempotency_key: &'a str,
        8 run_at: Option<Timestamp>,
        9 delay_seconds: i32,
        10 trace_parent: &'a str,
        11 trace_state: &'a str,
        12 deduplication_key: &'a str,
        13 task_id: &'a str,
        14 codeq_expires_at: Option<Timestamp>,
        100 delay_ms: Option<u64>,
        101 ordering_key: &'a str,
        102 fairness_key: &'a str,
        103 idempotency_mode: &'a str,
        104 retry: Option<Retry<'a>>,
        105 expires_at: Option<Timestamp>,
        106 expires_in_ms: Option<u64>,
        107 attempt_timeout_ms: Option<u64>,
        108 labels: Vec<Label<'a>>,
        109 session_key: &'a str,
    }
    Retry<'a> {
        1 policy: &'a str,
        2 base_ms: u64,
        3 max_ms: u64,
    }
    Label<'a> {
        1 name: &'a str,
        2 value: &'a str,
    }
    CreateTaskBatch<'a> {
        1 tasks: Vec<CreateTask<'a>>,
    }
    HelloAck<'a> {
        1 tenant_id: &'a str,
        2 subject: &'a str,
        100 features: Vec<&'a str>,
        101 node_id: &'a str,
        102 max_message_bytes: u32,
    }
    CreateAck<'a> {
        1 seq: u64,
        2 ok: bool,
        3 task_id: &'a str,
        4 error_message: &'a str,
        100 code: &'a str,
        101 definite: bool,
        102 position: &'a str,
        103 replayed: bool,
        104 retry_after_ms: u32,
        105 warnings: Vec<&'a str>,
        110 created_at_ms: u64,
        111 run_at_ms: u64,
        112 max_attempts: u32,
    }
    CreateAckBatch<'a> {
        1 acks: Vec<CreateAck<'a>>,
    }
    ServerError<'a> {
        1 code: &'a str,
        2 message: &'a str,
        101 error_code: &'a str,
    }
    Drain<'a> {
        1 grace_ms: u32,
        2 reason: &'a str,
    }
}
