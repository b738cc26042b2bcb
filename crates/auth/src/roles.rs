//! The roles of a token, whatever its kind. `grant` says what each role may do.

use std::collections::BTreeSet;
use std::sync::Arc;

use crate::binding::Binding;
use crate::scope;

/// All roles of a token.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Roles {
    pub(crate) memberships: Vec<Membership>,
    pub(crate) cluster: BTreeSet<ClusterRole>,
    /// The only queue that the token can use, if its issuer has bound it to one.
    pub(crate) binding: Option<Binding>,
}

/// The roles of a token in one tenant.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Membership {
    pub(crate) tenant: Arc<str>,
    pub(crate) roles: BTreeSet<Role>,
    /// The queues of [`Role::Worker`]. `*` stands for all.
    pub(crate) queues: BTreeSet<String>,
    /// The scopes of the token. Those of workers limit [`Role::Worker`].
    pub(crate) scopes: BTreeSet<String>,
    /// Whether [`Role::Worker`] applies in every tenant.
    pub(crate) works_everywhere: bool,
}

impl Membership {
    /// Gives it the scopes and the queues of a worker that may do everything.
    pub(crate) fn work_in_all_queues(&mut self) {
        self.scopes.extend(scope::OF_WORKERS.map(str::to_owned));
        self.queues = ["*".into()].into();
    }
}

/// A role in a tenant.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Role {
    /// Reads no payloads, results, saved state, logs or artifacts, and changes nothing.
    Observer,
    /// Reads everything, and changes nothing.
    Viewer,
    Worker,
    /// A token of the producers' provider that names queues and no role. It acts as a producer, but lists only these.
    ProducerWithQueues,
    Producer,
    /// A producer that also redrives, cancels and pauses, but deletes nothing.
    Application,
    Admin,
}

impl Role {
    pub(crate) const NAMES: [(Role, &'static str); 6] = [
        (Role::Producer, "producer"),
        (Role::Worker, "worker"),
        (Role::Application, "application"),
        (Role::Admin, "admin"),
        (Role::Viewer, "viewer"),
        (Role::Observer, "observer"),
    ];

    /// The role with this name, in any letter case.
    pub(crate) fn named(name: &str) -> Option<Role> {
        Role::NAMES.into_iter().find(|(_, known)| known.eq_ignore_ascii_case(name)).map(|(role, _)| role)
    }

    pub(crate) fn produces(self) -> bool {
        matches!(self, Role::ProducerWithQueues | Role::Producer | Role::Application | Role::Admin)
    }

    pub(crate) fn only_reads(self) -> bool {
        matches!(self, Role::Observer | Role::Viewer)
    }
}

/// The rights of a token on the cluster. Independent of tenant administration. Ordered from the weakest to the
/// strongest.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum ClusterRole {
    /// Can read metrics.
    Metrics,
    /// Can connect nodes to each other.
    Join,
    /// Can view the cluster.
    Viewer,
    /// Can also change members and leaders, and create backups.
    Operator,
    /// Can also restore backups, and create join tokens.
    Admin,
}

impl ClusterRole {
    /// All roles with their names.
    pub const NAMES: [(ClusterRole, &'static str); 5] = [
        (ClusterRole::Metrics, "metrics"),
        (ClusterRole::Join, "join"),
        (ClusterRole::Viewer, "viewer"),
        (ClusterRole::Operator, "operator"),
        (ClusterRole::Admin, "admin"),
    ];

    /// The role with this name.
    pub fn named(name: &str) -> Option<ClusterRole> {
        ClusterRole::NAMES.into_iter().find(|(_, known)| *known == name).map(|(role, _)| role)
    }

    /// The name of the role.
    pub fn name(self) -> &'static str {
        ClusterRole::NAMES.into_iter().find(|(role, _)| *role == self).expect("all are listed").1
    }

    /// Whether the role can change members and leaders.
    pub(crate) fn operates(self) -> bool {
        matches!(self, ClusterRole::Operator | ClusterRole::Admin)
    }
}

/// Whether a tenant name matches `^[a-z][a-z0-9-]{1,62}$`.
pub fn is_tenant(name: &str) -> bool {
    let allowed = |byte: u8| byte.is_ascii_lowercase() || byte.is_ascii_digit() || byte == b'-';
    (2..=63).contains(&name.len()) && name.as_bytes()[0].is_ascii_lowercase() && name.bytes().all(allowed)
}
