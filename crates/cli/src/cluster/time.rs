//! `codeq cluster reset-time`: corrects the time of a cluster.

use std::process::ExitCode;
use std::time::Duration;

use api::v1::cluster::members::TimeReset;

use crate::cluster::action::{act, post};
use crate::remote::endpoint::EndpointArgs;

pub(super) fn reset_time(endpoint: &EndpointArgs) -> ExitCode {
    let describe = |done: &TimeReset| format!("the cluster's time is now {}", done.time);
    act(endpoint, post("/cluster/time/reset", &serde_json::json!({})), Duration::ZERO, describe)
}
