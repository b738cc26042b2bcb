//! Grants, and the grants that each role gives. A token may do what at least one of its grants allows, so a further
//! role never removes a right.

use std::collections::BTreeSet;
use std::sync::Arc;

use crate::action::Action::{
    self, Administer, AdministerCluster, Claim, Complete, Control, Create, Extend, Identify, Inspect, Join, List,
    Manage, Metrics, Nack, Operate, Read, ReadPayloads, ReadTask, ReadValues, Release, ViewCluster, ViewStatus, Work,
};
use crate::binding::{Binding, Policy};
use crate::roles::{ClusterRole, Membership, Role, Roles};

/// Actions on queues of a tenant. Actions on the cluster ignore the tenant and the queues.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Grant {
    actions: Actions,
    /// `None`: every tenant.
    tenant: Option<Arc<str>>,
    /// `None`: every queue.
    pub(crate) queues: Option<BTreeSet<String>>,
}

/// A set of actions.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Actions(u32);

const STATUS: Actions = Actions::of(&[Identify, ViewStatus]);
/// The reads of one object.
const LOOKUPS: Actions = Actions::of(&[ReadTask, Read, ReadPayloads]);
const READS: Actions = STATUS.and(LOOKUPS).with(&[List]);
const OBSERVER: Actions = STATUS.with(&[ReadTask, Read, List, Inspect]);
const VIEWER: Actions = READS.with(&[ReadValues, Inspect]);
const PRODUCER: Actions = READS.with(&[ReadValues, Create, Manage]);
const APPLICATION: Actions = PRODUCER.with(&[Inspect, Control]);
const ADMIN: Actions = APPLICATION.with(&[Administer]);
const CLUSTER_VIEWER: Actions = STATUS.with(&[Metrics, ViewCluster]);
const OPERATOR: Actions = CLUSTER_VIEWER.and(ADMIN).with(&[Join, Operate]);
/// What remains of the roles of a token that is bound to one queue, beside the actions of its policy.
const BOUND: Actions = Actions::of(&[Identify, ReadTask, ReadPayloads]);

impl Actions {
    const fn of(actions: &[Action]) -> Actions {
        match actions {
            [] => Actions(0),
            [first, rest @ ..] => Actions(1 << *first as u32).with(rest),
        }
    }

    const fn with(self, actions: &[Action]) -> Actions {
        self.and(Actions::of(actions))
    }

    const fn and(self, other: Actions) -> Actions {
        Actions(self.0 | other.0)
    }

    fn has(self, action: Action) -> bool {
        self.0 & 1 << action as u32 != 0
    }
}

impl Grant {
    /// The grants of a token. With `wide_reads`, a worker reads single objects of all queues of its tenant.
    pub(crate) fn all_of(roles: &Roles, wide_reads: bool) -> Vec<Grant> {
        let mut grants: Vec<Grant> = roles.cluster.iter().map(|role| Grant::of_cluster(*role)).collect();
        for member in &roles.memberships {
            grants.extend(member.roles.iter().map(|role| Grant::of_tenant(member, *role)));
            if wide_reads && member.roles.contains(&Role::Worker) {
                grants.push(Grant { actions: LOOKUPS, tenant: Some(member.tenant.clone()), queues: None });
            }
        }
        match &roles.binding {
            Some(binding) => grants.into_iter().map(|grant| grant.bound_by(binding)).collect(),
            None => grants,
        }
    }

    /// Whether it allows `action` in `tenant`, on its queues. The empty name is no tenant.
    pub(crate) fn allows(&self, action: Action, tenant: &str) -> bool {
        let is_in_tenant = || self.tenant.as_deref().map_or(!tenant.is_empty(), |own| own == tenant);
        self.actions.has(action) && (!action.is_of_tenant() || is_in_tenant())
    }

    fn of_cluster(role: ClusterRole) -> Grant {
        let actions = match role {
            ClusterRole::Metrics => Actions::of(&[Metrics]),
            ClusterRole::Join => Actions::of(&[Join]),
            ClusterRole::Viewer => CLUSTER_VIEWER,
            ClusterRole::Operator => OPERATOR,
            ClusterRole::Admin => OPERATOR.with(&[AdministerCluster]),
        };
        Grant { actions, tenant: None, queues: None }
    }

    fn of_tenant(member: &Membership, role: Role) -> Grant {
        let everything = |actions| Grant { actions, tenant: Some(member.tenant.clone()), queues: None };
        match role {
            Role::Observer => everything(OBSERVER),
            Role::Viewer => everything(VIEWER),
            Role::ProducerWithQueues => everything(STATUS.and(LOOKUPS).with(&[ReadValues, Create, Manage])),
            Role::Producer => everything(PRODUCER),
            Role::Application => everything(APPLICATION),
            Role::Admin => everything(ADMIN),
            Role::Worker => {
                let scoped = Action::SCOPES.into_iter().filter(|(_, scope)| member.scopes.contains(*scope));
                Grant {
                    actions: scoped.fold(READS.with(&[Work]), |actions, (action, _)| actions.with(&[action])),
                    tenant: (!member.works_everywhere).then(|| member.tenant.clone()),
                    queues: (!member.queues.contains("*")).then(|| member.queues.clone()),
                }
            }
        }
    }

    fn bound_by(self, binding: &Binding) -> Grant {
        let most = match binding.policy {
            Policy::Publish => BOUND.with(&[Create]),
            Policy::Subscribe => BOUND.with(&[Work, Claim, Extend, Release, Nack, Complete]),
        };
        Grant { actions: Actions(self.actions.0 & most.0), queues: Some([binding.queue.clone()].into()), ..self }
    }
}
