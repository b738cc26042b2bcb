//! Checks the text that an attempt adds to its log.

use api::json::Int;
use api::v1::LogBody;
use api::{ApiResult, Code, Problem};
use queue::logs::LOG_BYTES_MAX;

use crate::caller::Caller;
use crate::error::LegacyErrorText;
use crate::operations::{self, Proposal};
use crate::report::check::ReportChecks;
use crate::report::request::{Lease, Report};

impl ReportChecks {
    /// Checks text for the log of an attempt.
    pub fn log<'a>(&self, caller: Caller<'a>, lease: Lease<'a>, body: &'a LogBody<'_>) -> Report<'a, ()> {
        self.report(lease, self.check_log(caller, lease, body), LegacyErrorText::Leases)
    }

    fn check_log<'a>(
        &self,
        caller: Caller<'a>,
        lease: Lease<'a>,
        body: &'a LogBody<'_>,
    ) -> ApiResult<Proposal<'a, ()>> {
        let invalid = |field: &str, detail: String| Box::new(Problem::new(Code::InvalidField, detail).field(field));
        let text = body.text.as_deref().filter(|text| text.len() <= LOG_BYTES_MAX);
        let text =
            text.ok_or_else(|| invalid("text", format!("text is required, with at most {LOG_BYTES_MAX} bytes")))?;
        let offset = body.offset.map(|Int(offset)| u64::try_from(offset)).transpose();
        let offset = offset.map_err(|_| invalid("offset", "offset must not be negative".into()))?;
        Ok(operations::log(lease.of_tenant(caller.tenant()), offset, text))
    }
}
