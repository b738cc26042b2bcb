//! The older forms of proposals, for the time in which a member runs an older version.
//!
//! A request that the older version accepted must still succeed, with the effect that it had there. What has no older
//! form stays as it is, and its [version](super::version) makes the node refuse it.

use std::sync::Arc;

use crate::format::version::{V0_4, V0_6, Version};
use crate::types::backoff::RetryDelay;
use crate::types::callbacks::CallbackOp;
use crate::types::create::Create;
use crate::types::op::{Claim, End};
use crate::types::queue_policy::{OwnBackoff, QueuePolicy};
use crate::types::session::SessionKey;

/// A part of a request that an older form lacks, and whose absence the client can notice.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LeftOut {
    /// The type of an error.
    ErrorType,
    /// The stack trace of an error.
    ErrorStack,
    /// The part of a retry's delay above the maximum of the backoff.
    LongDelay,
    /// The part of the base of a task's backoff above the inherited maximum.
    LongTaskBase,
    /// The same for the backoff of a queue.
    LongQueueBase,
}

/// The content of a proposal that has an older form.
pub trait Fit: Sized {
    /// Returns the form for a cluster whose oldest member has `version`, and what that form lacks.
    fn fit_to(self, version: Version) -> (Self, Vec<LeftOut>);
}

impl Fit for End<'_> {
    fn fit_to(mut self, version: Version) -> (Self, Vec<LeftOut>) {
        let mut left_out = Vec::new();
        if version >= V0_4 {
            return (self, left_out);
        }
        if let End::Retry { delay, .. } = &mut self
            && let RetryDelay::Exact(length) = *delay
        {
            *delay = RetryDelay::Limited(length);
            left_out.push(LeftOut::LongDelay);
        }
        if let End::Retry { failure, .. } | End::Fail { failure, .. } = &mut self
            && let Some(details) = failure.details.take()
        {
            left_out.extend((!details.kind.is_empty()).then_some(LeftOut::ErrorType));
            left_out.extend((!details.stack.is_empty()).then_some(LeftOut::ErrorStack));
        }
        (self, left_out)
    }
}

impl Fit for Create<'_> {
    fn fit_to(mut self, version: Version) -> (Self, Vec<LeftOut>) {
        if let Some(options) = self.options.as_mut().filter(|options| options.session_key.is_some() && version < V0_6) {
            Arc::make_mut(options).session_key = None;
        }
        if let Some(options) = &mut self.options
            && let Some(retry) = options.retry.and_then(|retry| older_backoff(retry, version))
        {
            Arc::make_mut(options).retry = Some(retry);
            return (self, vec![LeftOut::LongTaskBase]);
        }
        (self, Vec::new())
    }
}

impl Fit for QueuePolicy {
    fn fit_to(self, version: Version) -> (Self, Vec<LeftOut>) {
        match older_backoff(self.backoff, version) {
            Some(backoff) => (QueuePolicy { backoff, ..self }, vec![LeftOut::LongQueueBase]),
            None => (self, Vec::new()),
        }
    }
}

fn older_backoff(backoff: OwnBackoff, version: Version) -> Option<OwnBackoff> {
    (backoff.since() > version).then_some(OwnBackoff { keeps_base: false, ..backoff })
}

/// Without a session, the text of the key is an ordinary key, which protects as well.
impl Fit for Option<SessionKey> {
    fn fit_to(self, version: Version) -> (Self, Vec<LeftOut>) {
        (self.filter(|_| version >= V0_4), Vec::new())
    }
}

impl Fit for Claim<'_> {
    fn fit_to(self, version: Version) -> (Self, Vec<LeftOut>) {
        let records_instances = self.records_instances && version >= V0_4;
        (Claim { records_instances, free_slots: self.free_slots.filter(|_| version >= V0_6), ..self }, Vec::new())
    }
}

impl Fit for CallbackOp<'_> {
    fn fit_to(self, version: Version) -> (Self, Vec<LeftOut>) {
        match self {
            CallbackOp::Adopt if version < V0_4 => (CallbackOp::Begin, Vec::new()),
            op => (op, Vec::new()),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::fmt::Debug;

    use base::Millis;

    use super::*;
    use crate::format::version::{ALWAYS, LATER, NEWEST};
    use crate::types::failure::{ErrorDetails, Failure};
    use crate::types::op::ClaimOrder;
    use crate::types::options::TaskMetadata;

    fn check<T: Fit + Clone + Debug + PartialEq>(new: T, old: T, left_out: &[LeftOut]) {
        assert_eq!(new.clone().fit_to(ALWAYS), (old.clone(), left_out.to_vec()));
        assert_eq!(old.clone().fit_to(ALWAYS), (old, Vec::new()));
        assert_eq!(new.clone().fit_to(V0_4), (new, Vec::new()));
    }

    /// Goal: only a member of version 0.3 causes an older form, and only a part that the client has sent is reported.
    #[test]
    fn each_proposal_has_its_older_form() {
        assert_eq!(LATER.last(), Some(&NEWEST));
        let failure = |kind, stack| Failure { message: "no", details: Some(ErrorDetails { kind, stack }) };
        let retry = End::Retry { delay: RetryDelay::Exact(Millis(5)), failure: failure("KeyError", "") };
        check(retry, End::nack(Some(Millis(5)), "no"), &[LeftOut::LongDelay, LeftOut::ErrorType]);
        let fail = |stack| End::Fail { result: None, failure: failure("", stack), artifacts: Vec::new() };
        check(fail("at x"), End::fail(None, "no"), &[LeftOut::ErrorStack]);
        check(fail(""), End::fail(None, "no"), &[]);

        let backoff = |keeps_base| OwnBackoff { keeps_base, ..OwnBackoff::default() };
        let options = |keeps_base| TaskMetadata { retry: Some(backoff(keeps_base)), ..TaskMetadata::default() };
        let create = |keeps_base| Create { options: options(keeps_base).stored(), ..Create::new("t", "q", b"1") };
        check(create(true), create(false), &[LeftOut::LongTaskBase]);
        let policy = |keeps_base| QueuePolicy { backoff: backoff(keeps_base), ..QueuePolicy::default() };
        check(policy(true), policy(false), &[LeftOut::LongQueueBase]);

        let claim = |records_instances| Claim {
            tenant: "t",
            worker: "w",
            instance: "i",
            records_instances,
            commands: Vec::new(),
            order: ClaimOrder::Fair,
            count: 1,
            free_slots: None,
            lease: None,
            bytes_max: Some(1),
        };
        check(claim(true), claim(false), &[]);
        assert_eq!(Claim { free_slots: Some(0), ..claim(true) }.fit_to(V0_4).0, claim(true));
        check(Some(SessionKey { session: [7; 16], sequence: 1, floor: 1 }), None, &[]);
        check(CallbackOp::Adopt, CallbackOp::Begin, &[]);
    }
}
