//! Sends a request that changes the cluster, and prints its result.

use std::process::ExitCode;
use std::time::Duration;

use api::json::to_vec;
use client::{AnyRequest, Repeat};
use serde::{Deserialize, Serialize};

use crate::interrupt::Notice;
use crate::output;
use crate::remote::endpoint::EndpointArgs;
use crate::remote::response::{parse_or_report, report_failure, report_refusal};

/// Time that an action may take, in addition to `--timeout`. The server responds when the action is complete.
pub(crate) const ACTION_TIMEOUT: Duration = Duration::from_secs(65);

/// A POST request that is not repeated if the server may have executed it.
pub(crate) fn post(path: &str, body: &impl Serialize) -> AnyRequest {
    AnyRequest::post(path, to_vec(body), Repeat::IfDefinite)
}

/// Sends the request and prints the result, formatted by `describe`.
pub(crate) fn act<T: for<'a> Deserialize<'a>>(
    endpoint: &EndpointArgs,
    request: AnyRequest,
    extra: Duration,
    describe: impl Fn(&T) -> String,
) -> ExitCode {
    let _notice = Notice::new("the cluster may still complete the action; check with codeq member list".into());
    match endpoint.act(request, extra) {
        Ok(response) if response.status == 200 => {
            let Some(done) = parse_or_report::<T>(&response) else { return ExitCode::FAILURE };
            output::data(&describe(&done));
            ExitCode::SUCCESS
        }
        Ok(response) => report_refusal(&response),
        Err(error) => report_failure(&error),
    }
}
