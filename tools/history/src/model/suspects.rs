//! Tasks that may have killed their workers. Source: docs/behaviour/tasks.md.

use queue::op::Claim;

use super::state::{Model, Stage};

impl<'a> Model<'a> {
    /// Returns whether a claim stops at this ready task, because its holder would have too many suspects.
    pub(super) fn is_kept_apart(&self, key: u64, claim: &Claim<'a>) -> bool {
        let group_max = |key: u64, attempt: u32| {
            let item = &self.tasks[&key];
            let left = item.max_attempts.saturating_sub(attempt);
            (attempt > 2 && item.error == "LEASE_EXPIRED").then(|| 5_usize.pow(left.min(3)))
        };
        let Some(own) = group_max(key, self.tasks[&key].attempts + 1).filter(|_| self.separates_suspects) else {
            return false;
        };
        let held = self.due_by_lease.iter().filter_map(|(_, key)| match self.tasks[key].stage {
            Stage::Leased { worker, instance, attempt, .. }
                if (self.tasks[key].tenant, worker, instance) == (claim.tenant, claim.worker, claim.instance) =>
            {
                group_max(*key, attempt)
            }
            _ => None,
        });
        let group: Vec<usize> = held.chain([own]).collect();
        group.iter().any(|most| group.len() > *most)
    }
}
