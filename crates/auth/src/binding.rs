//! Tokens that their issuer has bound to one queue, with codeQ's claim `codeq_binding`:
//!
//! ```json
//! {"tid": "acme", "eventTypes": ["mail"], "codeq_binding": {"policy": "Publish", "topicId": "acme.mail"}}
//! ```

use api::{Code, Problem};
use serde_json::Value;

use crate::access::Access;

/// The only queue of a token, and what the token may do there.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Binding {
    /// The name of the queue.
    pub queue: String,
    policy: Policy,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Policy {
    /// Create tasks.
    Publish,
    /// Claim tasks, and report about them.
    Subscribe,
}

impl Binding {
    /// Reads the claim of a token of `tenant`.
    ///
    /// # Errors
    /// The reason why the claim is invalid.
    pub(super) fn read(claim: &Value, tenant: &str) -> Result<Binding, &'static str> {
        let policy = match claim["policy"].as_str() {
            Some("Publish") => Policy::Publish,
            Some("Subscribe") => Policy::Subscribe,
            _ => return Err("policy must be Publish or Subscribe"),
        };
        let queue = claim["topicId"].as_str().and_then(|topic| topic.strip_prefix(tenant)?.strip_prefix('.'));
        match queue {
            None | Some("" | "*") => Err("topicId must be the token's tenant, a dot, and the name of one queue"),
            Some(queue) => Ok(Binding { queue: queue.to_owned(), policy }),
        }
    }

    /// Refuses the kinds of access that the policy does not include.
    pub(super) fn check_access(&self, access: Access) -> Result<(), Box<Problem>> {
        let is_allowed = match access {
            Access::Open | Access::Any => true,
            Access::Producer => self.policy == Policy::Publish,
            Access::Worker(_) | Access::WorkerStream => self.policy == Policy::Subscribe,
            Access::Admin
            | Access::AdminRead
            | Access::Viewer
            | Access::Join
            | Access::Operator
            | Access::ClusterAdmin
            | Access::Metrics => false,
        };
        if is_allowed { Ok(()) } else { Err(self.route_refused()) }
    }

    /// Refuses every other queue.
    pub fn check_queue(&self, queue: &str) -> Result<(), Box<Problem>> {
        if queue == self.queue {
            return Ok(());
        }
        let detail = format!("the token is bound to the queue {}, and cannot use another one", self.queue);
        Err(Box::new(Problem::new(Code::EventTypeNotAllowed, detail).error("event_type_not_allowed")))
    }

    /// The error for a route that the token cannot use.
    pub fn route_refused(&self) -> Box<Problem> {
        let verb = match self.policy {
            Policy::Publish => "create",
            Policy::Subscribe => "process",
        };
        let detail = format!("the token is bound to the queue {}; it can only {verb} and read its tasks", self.queue);
        Box::new(Problem::new(Code::EventTypeNotAllowed, detail).error("route_not_allowed"))
    }
}
