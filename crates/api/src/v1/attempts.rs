//! The requests of workers that prefetch tasks or retry them by their own rules.

use serde_json::value::RawValue;

use crate::json::{Int, Seconds, Text};
use crate::json_object;
use crate::v1::limits::PRIORITY_MAX;

json_object! {
    /// Whether the function of a claimed task runs.
    #[schemars(rename = "Start")]
    pub struct StartBody<'a> {
        /// Lease token.
        lease_token: Text<'a> = "leaseToken",
        /// `true`, the default: the attempt counts, and its time limit begins now. `false`: the task is prefetched. Its
        /// time limit does not run, and the expiry of its lease uses no attempt.
        started: bool = "started",
        ..unknown
    }
}

json_object! {
    /// A failed attempt, and the payload of the next one. `maxAttempts` increases by one. The saved state is cleared.
    #[schemars(rename = "Resubmit")]
    pub struct ResubmitBody<'a> {
        /// Lease token.
        #[schemars(required)]
        lease_token: Text<'a> = "leaseToken",
        /// Any JSON value except `null`.
        #[schemars(required)]
        payload: &'a RawValue = "payload",
        /// Delay until the next attempt.
        #[schemars(range(min = 0))]
        delay: Seconds = "delaySeconds",
        /// The new priority. 9 is claimed first.
        #[schemars(range(min = 0, max = PRIORITY_MAX))]
        priority: Int = "priority",
        /// Reason of the failure.
        reason: Text<'a> = "reason",
        /// Class of the exception that ended the attempt. The task keeps 256 bytes.
        error_type: Text<'a> = "errorType",
        /// Stack trace of the exception. The server cuts the middle of a long one.
        error_stack: Text<'a> = "errorStack",
        ..unknown
    }
}
