//! The rules of the service that depend on the dialect or on the transport of a request, each with its reason. The
//! limits of lists and messages belong to each transport. `docs/coming-from/codeq.md` lists the differences between the
//! dialects.

use api::json::Seconds;
use api::names::Mistake;
use api::{ApiResult, Code, Problem};
use config::settings::{Dialect, Names};
use queue::Rejection;

use crate::caller::{Caller, Transport};
use crate::error::{MapField, invalid_body};
use crate::operations::Creation;
use crate::warnings::Warnings;

/// Checks a name that resembles a known one. codeQ ignores all unknown names.
///
/// # Errors
/// The dialect refuses such names.
pub fn check(dialect: Dialect, mistake: &Mistake, warnings: &Warnings) -> ApiResult<()> {
    match dialect {
        Dialect::Native => return Err(mistake.problem()),
        Dialect::Codeq => warnings.unknown(&mistake.name),
    }
    Ok(())
}

/// Returns the queue that a producer or a worker means by `name`. White space around a name is no part of it, except
/// in codeQ's HTTP API, where it names another queue.
pub(crate) fn queue_name<'n>(caller: Caller<'_>, names: Names, name: &'n str) -> &'n str {
    if (caller.transport, names) == (Transport::Http, Names::Any) { name } else { name.trim() }
}

/// Returns the problem for a new task whose queue is empty or blank, unless it is that of any invalid name. Each
/// transport keeps the code with which it was released, because clients may compare it.
pub(crate) fn missing_queue(caller: Caller<'_>, sent: &str) -> Option<Box<Problem>> {
    const DETAIL: &str = "command is required";
    match caller.transport {
        Transport::Http => sent.is_empty().then(|| invalid_body(DETAIL).map_field("command")),
        Transport::Grpc => Some(Box::new(Problem::new(Code::InvalidCommand, DETAIL).error(DETAIL))),
    }
}

/// Returns the delay that a nack requests. In codeQ's HTTP API, 0 selects the backoff of the queue.
pub(crate) fn nack_delay(caller: Caller<'_>, delay: Option<Seconds>) -> Option<Seconds> {
    match (caller.transport, caller.dialect) {
        (Transport::Http, Dialect::Codeq) => delay.filter(|Seconds(ms)| *ms != 0),
        _ => delay,
    }
}

/// Returns the outcome of a creation. codeQ returns the first task of a repeated idempotency key, whatever the content
/// of the request.
pub(crate) fn creation(caller: Caller<'_>, outcome: Result<Creation, Rejection>) -> Result<Creation, Rejection> {
    match (caller.dialect, outcome) {
        (Dialect::Codeq, Err(Rejection::KeyConflict { first })) => Ok(Creation::Replayed(first)),
        (_, outcome) => outcome,
    }
}

/// Returns the result of a task that is completed without one. codeQ's gRPC clients decode every result as an object.
pub(crate) fn default_result(caller: Caller<'_>) -> &'static [u8] {
    match caller.transport {
        Transport::Http => b"null",
        Transport::Grpc => b"{}",
    }
}

/// Returns one of the `error` texts that codeQ has for the same mistake.
pub(crate) fn error_text<'t>(caller: Caller<'_>, over_http: &'t str, over_grpc: &'t str) -> &'t str {
    match caller.transport {
        Transport::Http => over_http,
        Transport::Grpc => over_grpc,
    }
}
