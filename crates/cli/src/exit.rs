//! The exit statuses of all commands except `codeq serve`.

use std::process::ExitCode;

use client::{Code, Error};

use crate::output;

/// Invalid command line or settings.
pub(crate) const USAGE: u8 = 2;
/// No leader or no majority.
pub(crate) const UNAVAILABLE: u8 = 3;
/// The change would leave the cluster without a majority.
pub(crate) const QUORUM_AT_RISK: u8 = 4;
/// Permission denied.
pub(crate) const FORBIDDEN: u8 = 5;
/// A health check or another check failed.
pub(crate) const CHECK_FAILED: u8 = 6;
/// Not found: no such task, no task to claim, or the task did not finish in time.
pub(crate) const NOT_FOUND: u8 = 10;
/// The lease has ended or belongs to another token.
const LEASE_LOST: u8 = 11;
/// The response was lost. The server may have executed the request.
pub(crate) const OUTCOME_UNKNOWN: u8 = 12;

/// The statuses, as the help and the reference list them.
pub(crate) const HELP: &str = "Exit status:
  0   success
  1   the command failed, or the server rejected the request
  2   invalid command line or settings
  3   no leader, or no server available
  4   rejected: the cluster would lose its majority
  5   permission denied
  6   a check failed: unhealthy, not ready or damaged
  10  not found: no such task, no task to claim, or not finished in time
  11  the lease was lost
  12  outcome unknown: the response was lost
  codeq serve has its own exit statuses, see codeq serve --help.";

/// The errors for something that does not exist.
const NOT_FOUND_CODES: [Code; 7] = [
    Code::BatchNotFound,
    Code::TaskNotFound,
    Code::ResultNotFound,
    Code::OperationNotFound,
    Code::TopicNotFound,
    Code::ScheduleNotFound,
    Code::WorkerNotFound,
];

/// The exit status for an error of a request.
pub(crate) fn status_of(error: &Error) -> u8 {
    let is = |codes: &[Code]| codes.iter().any(|code| error.is(*code));
    match error {
        Error::Unavailable(_) => UNAVAILABLE,
        Error::Unknown(_) => OUTCOME_UNKNOWN,
        Error::Unusable(_) => USAGE,
        Error::Refused(_) if is(&NOT_FOUND_CODES) => NOT_FOUND,
        Error::Refused(_) if is(&[Code::LeaseLost, Code::NotInProgress, Code::NotOwner]) => LEASE_LOST,
        Error::Refused(problem) if matches!(problem.status, 401 | 403) => FORBIDDEN,
        Error::Refused(_) => 1,
    }
}

/// Prints an error and returns a failure.
pub(crate) fn failed(what: &str) -> ExitCode {
    output::note(&format!("error: {what}"));
    ExitCode::FAILURE
}

/// Prints an error in the command line and returns its status.
pub(crate) fn usage_error(what: &str) -> ExitCode {
    output::note(&format!("error: {what}"));
    ExitCode::from(USAGE)
}
