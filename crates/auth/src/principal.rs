//! The sender of a request, and the decision about what it may do.
//!
//! [`Principal::grants_of`] is the only place that reads grants. Routes, lists, single objects and streams ask it
//! through the methods around it. Roles serve only to describe a token, and to explain a refusal.

mod forbidden;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use api::ApiResult;

use crate::action::Action;
use crate::grant::Grant;
use crate::refusal::Refusal;
use crate::roles::{ClusterRole, Membership, Role, Roles};

/// The sender of a request, with its grants.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Principal {
    /// The tenant in which it acts. Empty if its token has none or several, and the request names none.
    pub tenant: Arc<str>,
    /// Subject of the token. For a worker, the worker id.
    pub subject: Arc<str>,
    /// The end of its grants, in seconds since 1970. `None`: they have none.
    until: Option<u64>,
    grants: Arc<[Grant]>,
    roles: Arc<Roles>,
}

/// Decisions.
impl Principal {
    fn grants_of(&self, action: Action) -> impl Iterator<Item = &Grant> {
        self.grants.iter().filter(move |grant| grant.allows(action, &self.tenant))
    }

    /// Whether it has a grant of `action`, on whichever queues.
    pub fn may(&self, action: Action) -> bool {
        action == Action::Open || self.grants_of(action).next().is_some()
    }

    /// Whether it may do `action` on `queue`.
    pub fn may_in(&self, action: Action, queue: &str) -> bool {
        self.grants_of(action).any(|grant| grant.queues.as_ref().is_none_or(|queues| queues.contains(queue)))
    }

    /// Whether it may do `action` on all queues.
    pub fn may_in_all(&self, action: Action) -> bool {
        self.grants_of(action).any(|grant| grant.queues.is_none())
    }

    /// The queues on which it may do `action`. `None` stands for all.
    pub fn queues(&self, action: Action) -> Option<BTreeSet<&str>> {
        let listed = self.grants_of(action).filter_map(|grant| grant.queues.as_ref());
        (!self.may_in_all(action)).then(|| listed.flatten().map(String::as_str).collect())
    }

    /// Narrows the queues that a request names to those on which it may do `action`. `None` stands for all.
    pub fn narrow<T>(&self, action: Action, requested: Option<BTreeSet<T>>) -> Option<BTreeSet<T>>
    where
        T: Ord + for<'a> From<&'a str>,
    {
        let Some(own) = self.queues(action) else { return requested };
        let is_requested = |queue: &T| requested.as_ref().is_none_or(|requested| requested.contains(queue));
        Some(own.into_iter().map(T::from).filter(is_requested).collect())
    }

    /// The time until its grants end. `None`: they have no end.
    pub fn time_left(&self) -> Option<Duration> {
        let end = SystemTime::UNIX_EPOCH.checked_add(Duration::from_secs(self.until?))?;
        Some(end.duration_since(SystemTime::now()).unwrap_or_default())
    }

    /// Checks [`Principal::may`].
    ///
    /// # Errors
    /// The error response.
    pub fn check(&self, action: Action) -> ApiResult<()> {
        if self.may(action) { Ok(()) } else { Err(self.refusal(action)) }
    }

    /// Checks [`Principal::may_in_all`].
    ///
    /// # Errors
    /// The error response.
    pub fn check_all(&self, action: Action) -> ApiResult<()> {
        if self.may_in_all(action) { Ok(()) } else { Err(self.queue_refusal(action, "*")) }
    }

    /// Checks [`Principal::may_in`].
    ///
    /// # Errors
    /// The error response.
    pub fn check_queue(&self, action: Action, queue: &str) -> ApiResult<()> {
        if self.may_in(action, queue) { Ok(()) } else { Err(self.queue_refusal(action, queue)) }
    }
}

/// Kinds of principals.
impl Principal {
    pub(crate) fn new(subject: &str, until: Option<u64>, roles: Roles, wide_reads: bool) -> Principal {
        let tenant = if let [only] = &roles.memberships[..] { only.tenant.clone() } else { "".into() };
        let grants = Grant::all_of(&roles, wide_reads).into();
        Principal { tenant, subject: subject.into(), until, grants, roles: roles.into() }
    }

    /// The principal of requests that need no token.
    pub fn anybody() -> Principal {
        let roles = [Role::Admin, Role::Worker].into();
        let mut member =
            Membership { tenant: "default".into(), roles, works_everywhere: true, ..Membership::default() };
        member.work_in_all_queues();
        let roles = Roles { memberships: vec![member], cluster: [ClusterRole::Admin].into(), binding: None };
        Principal::new("default", None, roles, false)
    }

    /// A principal with a cluster role and no tenant.
    pub(crate) fn with_role(name: &str, role: ClusterRole) -> Principal {
        Principal::new(name, None, Roles { cluster: [role].into(), ..Roles::default() }, false)
    }

    /// This principal in another tenant, with the grants that it has there.
    pub(crate) fn in_tenant(&self, tenant: &str) -> Principal {
        Principal { tenant: tenant.into(), ..self.clone() }
    }

    /// This principal with the grants of `other` too. A token that is bound to a queue gets none.
    pub(crate) fn with(self: Arc<Principal>, other: &Principal) -> Arc<Principal> {
        if self.is_bound() || self.grants == other.grants {
            return self;
        }
        let mut roles = Roles::clone(&self.roles);
        roles.memberships.extend_from_slice(&other.roles.memberships);
        roles.cluster.extend(&other.roles.cluster);
        let grants = self.grants.iter().chain(&*other.grants).cloned().collect();
        Arc::new(Principal { grants, roles: roles.into(), ..Principal::clone(&self) })
    }
}

/// Descriptions.
impl Principal {
    /// Its strongest cluster role.
    pub fn cluster_role(&self) -> Option<ClusterRole> {
        self.roles.cluster.last().copied()
    }

    /// The tenants in which it has a role, if there are several.
    pub fn choice_of_tenants(&self) -> Vec<&str> {
        let tenants: BTreeSet<&str> = self.roles.memberships.iter().map(|member| &*member.tenant).collect();
        if tenants.len() > 1 { tenants.into_iter().collect() } else { Vec::new() }
    }

    /// The name of the strongest of the roles `admin`, `application`, `viewer` and `observer` whose rights it has.
    pub fn role(&self) -> Option<&'static str> {
        match (self.may(Action::Administer), self.may(Action::Inspect), self.may_in_all(Action::ReadPayloads)) {
            (true, ..) => Some("admin"),
            _ if self.may(Action::Control) => Some("application"),
            (_, true, true) => Some("viewer"),
            (_, true, false) => Some("observer"),
            (_, false, _) => None,
        }
    }

    /// The scopes of the token.
    pub fn scopes(&self) -> impl Iterator<Item = &str> {
        self.membership().into_iter().flat_map(|member| &member.scopes).map(String::as_str)
    }

    /// The queues that the token names for a worker, or `*`.
    pub fn event_types(&self) -> Vec<&str> {
        let named: Vec<&str> = self.membership().iter().flat_map(|member| &member.queues).map(String::as_str).collect();
        if named.contains(&"*") { vec!["*"] } else { named }
    }

    /// Whether its issuer has bound it to one queue.
    pub fn is_bound(&self) -> bool {
        self.roles.binding.is_some()
    }

    /// Whether the token names queues for a worker, in any tenant.
    pub(crate) fn has_queues(&self) -> bool {
        self.roles.memberships.iter().any(|member| !member.queues.is_empty())
    }

    /// Checks that the token has the claims of a worker.
    pub(crate) fn as_worker(self: Arc<Principal>) -> Result<Arc<Principal>, Refusal> {
        if self.subject.is_empty() {
            Err(Refusal::NoSubject)
        } else if !self.has_queues() {
            Err(Refusal::WorkerClaims("missing eventTypes"))
        } else if self.roles.memberships.iter().all(|member| member.scopes.is_empty()) {
            Err(Refusal::WorkerClaims("missing scope"))
        } else {
            Ok(self)
        }
    }

    fn membership(&self) -> Option<&Membership> {
        self.roles.memberships.iter().find(|member| member.tenant == self.tenant || member.works_everywhere)
    }
}
