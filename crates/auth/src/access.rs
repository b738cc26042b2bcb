//! What a route requires of a token, and why a token is refused.

/// The access that a route requires.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Access {
    /// No token.
    Open,
    /// A producer token, or that of an operator of the cluster.
    Producer,
    /// A worker token with this scope.
    Worker(&'static str),
    /// A worker token. The stream checks the scope of each event.
    WorkerStream,
    /// Any valid token.
    Any,
    /// A producer token of a tenant administrator, or the token of an operator of the cluster.
    Admin,
    /// A token with a cluster role that can view the cluster.
    Viewer,
    /// A token with a cluster role that can connect nodes to each other.
    Join,
    /// A token with a cluster role that can change the cluster.
    Operator,
    /// A token with the cluster role `admin`.
    ClusterAdmin,
    /// Any valid token, including one with the cluster role `metrics`.
    Metrics,
}

/// The reason why a token was refused.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Refusal {
    /// No provider accepts the token.
    Unknown,
    /// The token was valid until its expiry time.
    Expired,
    /// The token has no subject.
    NoSubject,
    /// The tenant claims are missing, invalid or contradictory.
    Tenant,
    /// The token lacks claims that a worker needs. Contains codeQ's message.
    WorkerClaims(&'static str),
    /// The claim that binds the token to a queue is invalid, or contradicts other claims. Contains the reason.
    Binding(&'static str),
}
