//! What a request does. Each route and each message of a stream has one action.

use crate::scope;

/// Something that a token can be granted. The methods rely on the order: the cluster, then the reads of a tenant, its
/// changes, and the actions of workers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Action {
    /// Needs no token.
    Open,
    /// Read the token's own rights.
    Identify,
    /// Read nodes, leaders, elections, alarms and the totals of the tenant.
    ViewStatus,
    /// Read the metrics of the server and of all tenants.
    Metrics,
    /// Read the events and the settings of the cluster, and the totals of all tenants.
    ViewCluster,
    /// Connect nodes to each other.
    Join,
    /// Change members, leaders and the limits of tenants, and create backups.
    Operate,
    /// Restore backups, manage join tokens, and collect diagnostics.
    AdministerCluster,

    /// Read a task by its id, with its history.
    ReadTask,
    /// Read payloads, and what workers make of them: results, saved state, logs and artifacts.
    ReadPayloads,
    /// Read values and channels. They belong to no queue, and can contain the payloads of any.
    ReadValues,
    /// Read a queue, a schedule or a batch by its name.
    Read,
    /// List, search and follow tasks, queues, schedules, batches and workers.
    List,
    /// Read policies, operations and webhooks.
    Inspect,
    /// Create tasks.
    Create,
    /// Cancel and edit single tasks, and change batches and schedules.
    Manage,
    /// Redrive, rerun and skip tasks, cancel many, and pause queues.
    Control,
    /// Delete tasks and queues, and change policies.
    Administer,

    /// Open a worker's stream. Each of its messages has an action of its own.
    Work,
    /// Claim tasks.
    Claim,
    /// Extend leases, save state and write logs.
    Extend,
    /// Release tasks.
    Release,
    /// Report failed attempts.
    Nack,
    /// Submit results, and add tasks to the batch of a claimed task.
    Complete,
    /// Subscribe to queues.
    Subscribe,
}

/// The provider that must know the token of an action.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Side {
    Producers,
    Workers,
    Either,
}

impl Action {
    /// The actions of workers, each with the scope that grants it.
    pub(crate) const SCOPES: [(Action, &'static str); 6] = [
        (Action::Claim, scope::CLAIM),
        (Action::Extend, scope::HEARTBEAT),
        (Action::Release, scope::ABANDON),
        (Action::Nack, scope::NACK),
        (Action::Complete, scope::RESULT),
        (Action::Subscribe, scope::SUBSCRIBE),
    ];

    /// The scope that grants this action of a worker.
    pub fn scope(self) -> Option<&'static str> {
        Action::SCOPES.into_iter().find(|(action, _)| *action == self).map(|(_, scope)| scope)
    }

    /// Whether it concerns the queues of a tenant, and not the cluster.
    pub fn is_of_tenant(self) -> bool {
        self as u8 >= Action::ReadTask as u8
    }

    /// Whether it changes the data of a tenant.
    pub(crate) fn changes_a_tenant(self) -> bool {
        self as u8 >= Action::Create as u8
    }

    /// Whether only workers do it.
    pub fn is_work(self) -> bool {
        self as u8 >= Action::Work as u8
    }

    pub(crate) fn side(self) -> Side {
        match self {
            Action::ReadValues | Action::Inspect | Action::Create | Action::Manage => Side::Producers,
            Action::Control | Action::Administer => Side::Producers,
            _ if self.is_work() => Side::Workers,
            _ => Side::Either,
        }
    }
}
