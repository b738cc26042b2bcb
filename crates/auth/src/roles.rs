//! Roles on the cluster, and read-only roles in a tenant.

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

/// A role that reads the data of its tenant and changes nothing.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ReadOnlyRole {
    /// Reads everything.
    Viewer,
    /// Reads no payloads, results, saved state, logs or artifacts.
    Observer,
}

impl ReadOnlyRole {
    /// The role with this name, in any letter case.
    pub(crate) fn named(name: &str) -> Option<ReadOnlyRole> {
        [ReadOnlyRole::Viewer, ReadOnlyRole::Observer].into_iter().find(|role| role.name().eq_ignore_ascii_case(name))
    }

    /// The role that reads most, if a list has only read-only roles. Other lists have no meaning.
    pub(crate) fn of_list(names: &[String]) -> Option<ReadOnlyRole> {
        let roles: Option<Vec<_>> = names.iter().map(|name| ReadOnlyRole::named(name.trim())).collect();
        roles?.into_iter().max_by_key(|role| *role == ReadOnlyRole::Viewer)
    }

    /// The name of the role.
    pub fn name(self) -> &'static str {
        match self {
            ReadOnlyRole::Viewer => "viewer",
            ReadOnlyRole::Observer => "observer",
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_list_of_read_only_roles_restricts() {
        let role = |names: &[&str]| ReadOnlyRole::of_list(&Vec::from_iter(names.iter().map(ToString::to_string)));
        assert_eq!(role(&["observer"]), Some(ReadOnlyRole::Observer));
        assert_eq!(role(&["Viewer", "observer"]), Some(ReadOnlyRole::Viewer));
        assert_eq!([role(&[]), role(&["viewer", "admin"])], [None, None]);
    }
}
