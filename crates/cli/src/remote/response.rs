//! Responses of the cluster API: parses them, and reports their errors with an exit status.

use std::process::ExitCode;

use client::{Error, Problem};
use serde::Deserialize;

use crate::exit::{FORBIDDEN, OUTCOME_UNKNOWN, QUORUM_AT_RISK, UNAVAILABLE, status_of};
use crate::output;
use crate::remote::wording;

/// The response of a server.
#[derive(Debug)]
pub(crate) struct Response {
    pub(crate) status: u16,
    pub(crate) body: String,
}

impl From<client::Answer> for Response {
    fn from(response: client::Answer) -> Response {
        Response { status: response.status, body: String::from_utf8_lossy(&response.body).into_owned() }
    }
}

/// Reports that no server responded, or why no request could be sent.
pub(crate) fn report_failure(error: &anyhow::Error) -> ExitCode {
    output::note(&format!("error: {error:#}"));
    if let Some(hint) = error.downcast_ref().and_then(wording::hint) {
        output::note(&format!("hint: {hint}"));
    }
    error.downcast_ref().map_or(ExitCode::FAILURE, |error: &Error| ExitCode::from(status_of(error)))
}

/// Prints an error response and returns its exit status.
pub(crate) fn report_refusal(response: &Response) -> ExitCode {
    let Problem { code, field, hint, .. } = serde_json::from_str(&response.body).unwrap_or_default();
    let text = wording::of_message(&response.reason(), &code, &field.unwrap_or_default());
    output::note(&format!("error: {text} (status {})", response.status));
    if let Some(hint) = hint {
        output::note(&format!("hint: {}", wording::with_flag_names(&hint, &code, "")));
    }
    match response.status {
        409 if code == "quorum_guard" => ExitCode::from(QUORUM_AT_RISK),
        401 | 403 => ExitCode::from(FORBIDDEN),
        503 => ExitCode::from(UNAVAILABLE),
        504 => ExitCode::from(OUTCOME_UNKNOWN),
        _ => ExitCode::FAILURE,
    }
}

pub(crate) fn parse_or_report<T: for<'a> Deserialize<'a>>(response: &Response) -> Option<T> {
    let read = serde_json::from_str(&response.body);
    if let Err(error) = &read {
        output::note(&format!(
            "error: cannot parse the response of the server: {error}; compare the versions with codeq version --all"
        ));
    }
    read.ok()
}

impl Response {
    /// The reason in an error response.
    pub(crate) fn reason(&self) -> String {
        let Problem { detail, error, .. } = serde_json::from_str(&self.body).unwrap_or_default();
        [detail, error].into_iter().find(|text| !text.is_empty()).unwrap_or_else(|| self.body.trim().into())
    }
}
