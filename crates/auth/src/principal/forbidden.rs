//! Explains why a principal may not do something. Nothing here decides.

use api::{Code, Problem};

use super::Principal;
use crate::action::Action;
use crate::binding::Policy;
use crate::refusal::Refusal;
use crate::roles::ClusterRole;

impl Principal {
    /// The error for a request about a tenant, from a principal that acts in none.
    pub fn no_tenant(&self) -> Box<Problem> {
        let tenants = self.choice_of_tenants().join(", ");
        let detail = if self.may(Action::Operate) {
            "the token belongs to no tenant; name one with the header Codeq-Tenant".into()
        } else if !tenants.is_empty() {
            format!("the token has roles in several tenants ({tenants}); name one with the header Codeq-Tenant")
        } else {
            "the token belongs to no tenant, so it shows only the cluster; use a token of the tenant or of an operator"
                .into()
        };
        Box::new(Problem::new(Code::TenantInvalid, detail).error("invalid tenant claims"))
    }

    pub(super) fn refusal(&self, action: Action) -> Box<Problem> {
        let refuse = |code, detail: &str| Box::new(Problem::new(code, detail));
        let needs = |roles: &str| {
            refuse(Code::OperatorRequired, &format!("this route requires a token with the cluster role {roles}"))
        };
        let has_no_tenant = self.tenant.is_empty();
        let is_member = !self.roles.memberships.is_empty() || self.may(Action::Operate);
        let only_reads = self.membership().is_some_and(|member| member.roles.iter().all(|role| role.only_reads()));
        let lacks_scope = action.scope().filter(|scope| !self.scopes().any(|own| own == *scope));
        match (action, &self.roles.binding, lacks_scope) {
            (Action::Metrics, ..) => needs("metrics, viewer, operator or admin"),
            (Action::ViewCluster, ..) => needs("viewer, operator or admin"),
            (Action::Join, ..) => needs("join, operator or admin"),
            (Action::Operate, ..) => needs("operator or admin"),
            (Action::AdministerCluster, ..) => needs("admin"),
            _ if has_no_tenant && is_member => self.no_tenant(),
            (_, _, Some(scope)) if !only_reads => {
                let problem = Problem::new(Code::MissingScope, format!("this request requires the scope {scope}"));
                Box::new(problem.error("missing scope"))
            }
            (Action::ReadPayloads, ..) if !has_no_tenant => payloads_hidden(),
            (_, Some(binding), _) => {
                let verb = if binding.policy == Policy::Publish { "create" } else { "process" };
                let detail =
                    format!("the token is bound to the queue {}; it can only {verb} and read its tasks", binding.queue);
                Box::new(Problem::new(Code::EventTypeNotAllowed, detail).error("route_not_allowed"))
            }
            (Action::ReadValues, ..) if only_reads => payloads_hidden(),
            _ if only_reads => {
                let role = self.role().unwrap_or_default();
                refuse(Code::ReadOnlyToken, &format!("a token with the role {role} can only read"))
            }
            (Action::Inspect | Action::Control | Action::Administer, ..) => {
                let detail = match action {
                    Action::Administer => "this route requires the scope codeq:admin or the role admin",
                    _ => "this route requires the scope codeq:admin, or the role admin or application",
                };
                Box::new(Problem::new(Code::AdminRequired, detail).error("unauthorized. Admin only"))
            }
            _ if !action.changes_a_tenant() && !self.may(Action::Identify) => {
                let role = self.cluster_role().map(ClusterRole::name).unwrap_or_default();
                refuse(Code::OperatorRequired, &format!("a token with the cluster role {role} cannot use this route"))
            }
            _ if has_no_tenant => self.no_tenant(),
            _ if action.is_work() => Refusal::WorkerClaims("missing eventTypes").problem(),
            _ => refuse(Code::RoleRequired, "this route requires the role producer or admin; the token is a worker's"),
        }
    }

    pub(super) fn queue_refusal(&self, action: Action, queue: &str) -> Box<Problem> {
        if !self.may(action) {
            return self.refusal(action);
        }
        if action == Action::ReadPayloads && self.may_in(Action::ReadTask, queue) {
            return payloads_hidden();
        }
        let (detail, error) = match &self.roles.binding {
            Some(binding) => (
                format!("the token is bound to the queue {}, and cannot use another one", binding.queue),
                if action == Action::Claim { "event type not allowed" } else { "event_type_not_allowed" },
            ),
            None if action == Action::Work => {
                ("the token's event types do not include the queue of the task".into(), "event type not allowed")
            }
            None if action.changes_a_tenant() => {
                (format!("the token's event types do not include the queue {queue}"), "event type not allowed")
            }
            None => {
                let detail = "the token reads only its own queues, and the results of their batches; add the queue or \
                              the role viewer to the token, or set auth.wideReads";
                (detail.into(), "event type not allowed")
            }
        };
        Box::new(Problem::new(Code::EventTypeNotAllowed, detail).error(error))
    }
}

fn payloads_hidden() -> Box<Problem> {
    let detail = "a token with the role observer cannot read or search payloads, results, errors, logs or artifacts";
    Box::new(Problem::new(Code::PayloadsHidden, detail))
}
