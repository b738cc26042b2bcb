//! Cluster roles.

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

    /// Whether the role can view the cluster.
    pub fn looks(self) -> bool {
        matches!(self, ClusterRole::Viewer | ClusterRole::Operator | ClusterRole::Admin)
    }

    /// Whether the role can change members and leaders.
    pub fn operates(self) -> bool {
        matches!(self, ClusterRole::Operator | ClusterRole::Admin)
    }
}
