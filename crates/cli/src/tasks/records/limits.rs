//! The limits of the server and of a queue that the check of a file applies.

use api::json::{DEPTH_MAX, is_too_deep};
use client::{AnyRequest, Client, path_segment};
use config::Inputs;
use config::kinds::Value;
use serde_json::value::RawValue;

use crate::output::fields::find;
use crate::tasks::records::args::RecordArgs;
use crate::tasks::spelling::CHECK_TIMEOUT;

/// The levels that a request adds around a payload.
const ENVELOPE: &str = "[[[";

/// A client cannot read the settings of a server, so their defaults apply unless a flag or a policy has a value.
pub(crate) struct Limits {
    payload_bytes_max: usize,
    /// `maxPayloadBytes` in the policy of the queue.
    queue_bytes_max: Option<usize>,
    pub(crate) idempotency_window_ms: u64,
}

impl Limits {
    pub(crate) fn new(args: &RecordArgs) -> Limits {
        let defaults = Inputs { flags: Vec::new(), environment: Vec::new() }.read().values;
        let [Some(Value::Size(bytes)), Some(Value::Duration(window))] =
            ["limits.maxPayloadBytes", "queue.idempotencyWindow"].map(|name| &defaults.get(name).value)
        else {
            unreachable!("these settings have defaults of these kinds");
        };
        let payload_bytes_max = args.max_payload_bytes.unwrap_or(*bytes as usize);
        Limits { payload_bytes_max, queue_bytes_max: None, idempotency_window_ms: window.0 }
    }

    /// Adds the limits of the queue, if it has a policy and the token may read it.
    pub(crate) async fn with_policy(self, client: &Client, queue: &str) -> Limits {
        let request = AnyRequest::get(&format!("/v1/codeq/admin/topics/{}", path_segment(queue)));
        let Ok(Ok(answer)) = tokio::time::timeout(CHECK_TIMEOUT, client.send(request)).await else { return self };
        let topic = String::from_utf8_lossy(&answer.body);
        let number = |path| find(&topic, path)?.parse::<f64>().ok().filter(|number| *number > 0.0);
        let window_ms = number("policy.idempotencyWindowSeconds").map(|seconds| (seconds * 1e3) as u64);
        Limits {
            queue_bytes_max: number("policy.limits.maxPayloadBytes").map(|bytes| bytes as usize),
            idempotency_window_ms: window_ms.unwrap_or(self.idempotency_window_ms),
            ..self
        }
    }

    /// Checks the size and the depth of a payload.
    pub(crate) fn check_payload(&self, payload: &RawValue) -> Result<(), String> {
        let (bytes, bytes_max) = (payload.get().len(), self.payload_bytes_max);
        if let Some(bytes_max) = self.queue_bytes_max.filter(|bytes_max| bytes > *bytes_max) {
            return Err(format!("the payload has {bytes} bytes, and the policy of the queue allows {bytes_max}"));
        }
        if bytes > bytes_max {
            return Err(format!(
                "the payload has {bytes} bytes, and the maximum is {bytes_max}; if the server accepts more, give \
                 --max-payload-bytes"
            ));
        }
        if bytes > DEPTH_MAX && is_too_deep([ENVELOPE, payload.get()].concat().as_bytes()) {
            return Err(format!("the payload is nested deeper than {} levels", DEPTH_MAX - ENVELOPE.len()));
        }
        Ok(())
    }
}
