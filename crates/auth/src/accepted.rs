//! Turns the roles of a valid token into its principals.

use std::sync::Arc;

use base::Millis;
use serde_json::Value;

use crate::binding::Binding;
use crate::principal::Principal;
use crate::refusal::Refusal;
use crate::roles::{Membership, Role, Roles};

/// The settings that apply to the tokens of all providers.
#[derive(Clone, Debug)]
pub struct Rules {
    /// Tenant of tokens without a tenant claim. `None`: the subject of a static token is its tenant.
    pub default_tenant: Option<String>,
    /// Whether administrators of a tenant also have the cluster role `operator`.
    pub admin_is_operator: bool,
    /// Whether a worker of some queues reads single objects of all queues of its tenant.
    pub wide_reads: bool,
    /// Tolerance for the clocks of issuers.
    pub clock_skew: Millis,
}

impl Default for Rules {
    fn default() -> Rules {
        Rules { default_tenant: None, admin_is_operator: false, wide_reads: false, clock_skew: Millis::from_secs(60) }
    }
}

/// What every kind of token has beside its roles.
#[derive(Clone, Debug, Default)]
pub(crate) struct Identity {
    pub(crate) subject: String,
    /// The claim `codeq_binding`. It only takes rights away, so it also applies beside the rules of an issuer.
    pub(crate) binding: Option<Value>,
    /// The end of the token, in seconds since 1970. `None`: it is a static token.
    pub(crate) until: Option<u64>,
}

/// The principals of a valid token.
#[derive(Clone, Debug)]
pub(crate) struct Accepted {
    /// As the provider of producers accepts it.
    pub(crate) principal: Result<Arc<Principal>, Refusal>,
    /// As the provider of workers accepts it.
    pub(crate) worker: Result<Arc<Principal>, Refusal>,
    /// As a producer that works in all queues. `None`: the token is no producer, or is bound to one queue.
    pub(crate) as_worker: Option<Arc<Principal>>,
}

impl Accepted {
    /// Accepts a token that has the roles `of_producer` on one side, and `of_worker` on the other.
    pub(crate) fn of(
        identity: &Identity,
        of_producer: Result<Roles, Refusal>,
        of_worker: Result<Roles, Refusal>,
        rules: &Rules,
    ) -> Accepted {
        let principal =
            |roles| Arc::new(Principal::new(identity.subject.trim(), identity.until, roles, rules.wide_reads));
        let bind = |roles: Roles| match &identity.binding {
            Some(claim) => bound(roles, claim).map_err(Refusal::Binding),
            None => Ok(roles),
        };
        let of_producer = of_producer.and_then(bind);
        let as_worker = of_producer.clone().ok().and_then(as_worker).map(principal);
        Accepted { principal: of_producer.map(principal), worker: of_worker.and_then(bind).map(principal), as_worker }
    }
}

/// Limits roles to the queue in the claim `codeq_binding`. Other claims must not grant more.
fn bound(mut roles: Roles, claim: &Value) -> Result<Roles, &'static str> {
    let administers = roles.memberships.iter().any(|member| member.roles.contains(&Role::Admin));
    let [member] = &mut roles.memberships[..] else { return Err("the token must have exactly one tenant") };
    let binding = Binding::read(claim, &member.tenant)?;
    if member.queues.iter().any(|queue| *queue != binding.queue) {
        return Err("eventTypes must name only the queue of topicId");
    }
    if administers || !roles.cluster.is_empty() {
        return Err("a token that is bound to a queue cannot administer a tenant or have a cluster role");
    }
    member.queues = [binding.queue.clone()].into();
    Ok(Roles { binding: Some(binding), ..roles })
}

/// Lets a producer work in all queues of its tenants, and an operator in those of every tenant.
fn as_worker(mut roles: Roles) -> Option<Roles> {
    let operates = roles.cluster.iter().any(|role| role.operates());
    if operates && roles.memberships.is_empty() {
        roles.memberships.push(Membership::default());
    }
    let mut works = false;
    for member in
        roles.memberships.iter_mut().filter(|member| operates || member.roles.iter().any(|role| role.produces()))
    {
        member.roles.insert(Role::Worker);
        member.works_everywhere = operates;
        member.work_in_all_queues();
        works = true;
    }
    (works && roles.binding.is_none()).then_some(roles)
}
