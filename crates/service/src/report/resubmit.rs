//! Ends an attempt with a new payload. That needs a producer's permission, because a worker must not choose what other
//! workers run.

use api::json::Int;
use api::v1::ResubmitBody;
use api::{ApiResult, Code, Problem};
use auth::Action;
use base::Position;
use queue::admission::Demand;
use queue::failure::ErrorDetails;
use queue::op::End;

use crate::caller::Caller;
use crate::error::LegacyErrorText;
use crate::operations::{self, AttemptEnd};
use crate::report::details::KeptDetails;
use crate::report::reporting::Reporting;
use crate::report::request::Lease;
use crate::{checks, sight};

impl Reporting {
    /// Fails an attempt, and gives the task another one with a new payload.
    ///
    /// # Errors
    /// The request is invalid, the caller may not create tasks in the queue, or the lease has ended.
    pub async fn resubmit(
        &self,
        caller: Caller<'_>,
        id: &str,
        body: &ResubmitBody<'_>,
    ) -> ApiResult<(Position, AttemptEnd)> {
        let (shards, settings, tenant) = (self.shards(), &self.check().settings, caller.tenant());
        let id = shards.task_id(id, LegacyErrorText::Leases)?;
        shards.check_running()?;
        if !caller.principal.may_in_all(Action::Create) {
            let queues = sight::queues_of(shards, tenant, &[id]).await?;
            queues.iter().try_for_each(|queue| sight::check_task(caller.principal, Action::Create, queue))?;
        }
        let missing =
            |field: &str| Box::new(Problem::new(Code::InvalidField, format!("{field} is required")).field(field));
        let lease = Lease::new(id, Some(body.lease_token.as_deref().ok_or_else(|| missing("leaseToken"))?), "");
        let payload = checks::payload(body.payload.ok_or_else(|| missing("payload"))?.get(), &settings.limits)?;
        let delay = checks::delay(body.delay, &settings.limits)?;
        let priority = body.priority.map(|Int(priority)| checks::nearest_priority(priority, caller.warnings));
        let reason = body.reason.as_deref().unwrap_or_default();
        checks::error_length("reason", reason, settings.policy.error_bytes_max, caller.warnings);
        let details = ErrorDetails {
            kind: body.error_type.as_deref().unwrap_or_default(),
            stack: body.error_stack.as_deref().unwrap_or_default(),
        };
        let (reason, details) =
            KeptDetails::of_failure(shards, tenant, ("reason", reason), details, |_| Demand::Stores, caller.warnings);
        let end = End::Resubmit { delay, failure: details.failure(&reason), payload, priority };
        let proposal = operations::end_attempt(lease.of_tenant(tenant), end);
        self.submit_permitted(tenant, self.check().report(lease, Ok(proposal), LegacyErrorText::Leases)).await
    }
}
