//! Warns of the values of a new task that the policy of its queue changes, or that are discarded.

use queue::op::Create;
use queue::options::IdempotencyMode;
use queue::outcome::Created;
use queue::policy::Policy;
use queue::queue_policy::QueuePolicy;

use crate::warnings::Warnings;

/// The values of a new task that may not take effect.
#[derive(Clone, Copy)]
pub struct OwnValues {
    priority: u8,
    max_attempts: Option<u32>,
    /// Whether its payload is meant to replace that of an earlier task.
    replaces: bool,
}

impl OwnValues {
    /// Returns the values that the producer has chosen.
    pub fn of(create: &Create<'_>) -> OwnValues {
        let replaces = create.idempotency_mode() == Some(IdempotencyMode::Replace);
        OwnValues { priority: create.priority, max_attempts: create.max_attempts, replaces }
    }

    /// Warns if the earlier task that answers the creation will not see its payload.
    pub fn replayed(self, warnings: &Warnings) {
        if self.replaces {
            let detail = "the task with this key is running, so the new payload is discarded; with the idempotencyMode \
                          debounce, it would run next";
            warnings.add("payload", detail);
        }
    }

    /// Warns of the values that the policy has changed for a new task.
    pub fn compare(self, created: &Created, warnings: &Warnings) {
        self.warn(created.priority.unwrap_or(self.priority), created.max_attempts, warnings);
    }

    /// Warns of the values that `policy` will change for a task that is created later.
    pub fn foresee(self, policy: &QueuePolicy, general: &Policy, warnings: &Warnings) {
        self.warn(policy.priority(self.priority), policy.attempts(self.max_attempts, general), warnings);
    }

    fn warn(self, priority: u8, max_attempts: u32, warnings: &Warnings) {
        // 0 is also the priority of a task that names none.
        if self.priority > 0 {
            warnings.changed("priority", self.priority, priority, "the policy of the queue has priority tiers");
        }
        if let Some(asked) = self.max_attempts {
            warnings.changed("maxAttempts", asked, max_attempts, "the policy of the queue allows no more");
        }
    }
}
