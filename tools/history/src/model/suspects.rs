//! Tasks that may have killed their workers. Source: docs/behaviour/tasks.md.

use base::rng::{mix_all, scale};
use queue::op::Claim;

use super::state::{Model, Queue, Stage};

impl<'a> Model<'a> {
    /// Returns whether the holder of a claim would have too many suspects with this ready task.
    pub(super) fn is_kept_apart(&self, key: u64, claim: &Claim<'a>) -> bool {
        let Some(own) = self.group_max(key, self.tasks[&key].attempts + 1).filter(|_| self.separates_suspects) else {
            return false;
        };
        let group: Vec<usize> = self.suspects_of(claim).into_iter().map(|(most, _)| most).chain([own]).collect();
        group.iter().any(|most| group.len() > *most)
    }

    /// Returns whether a claim may delay another suspect in this entry.
    pub(super) fn can_delay_suspect(&self, claim: &Claim<'a>) -> bool {
        self.delayed_suspects < self.due_per_entry.min(256)
            && self.suspects_of(claim).iter().any(|(_, index)| *index < self.index)
    }

    pub(super) fn delay_suspect(&mut self, queue: Queue<'a>, key: u64) {
        let delayed = self.due_by_delay.iter().chain(&self.due_by_schedule).map(|(_, key)| &self.tasks[key]);
        let retrying = delayed.filter(|item| (item.tenant, item.command) == queue && item.attempts > 0).count() as u64;
        let drawn = mix_all(&[self.incarnation, key, u64::from(self.tasks[&key].attempts), self.index]);
        self.delayed_suspects += 1;
        self.leave(key);
        self.become_ready_after(key, 1 + scale(drawn, 10 * retrying.max(1_000)));
    }

    /// Returns how many suspects the holder of a task may have in this attempt, if the task is one.
    fn group_max(&self, key: u64, attempt: u32) -> Option<usize> {
        let item = &self.tasks[&key];
        let left = item.max_attempts.saturating_sub(attempt);
        (attempt > 2 && item.error == "LEASE_EXPIRED").then(|| 5_usize.pow(left.min(3)))
    }

    /// Returns the limit of each suspect that the holder of a claim has, and the entry of its grant.
    fn suspects_of(&self, claim: &Claim<'a>) -> Vec<(usize, u64)> {
        let held = self.due_by_lease.iter().filter_map(|(_, key)| match self.tasks[key].stage {
            Stage::Leased { worker, instance, attempt, index, .. }
                if (self.tasks[key].tenant, worker, instance) == (claim.tenant, claim.worker, claim.instance) =>
            {
                Some((self.group_max(*key, attempt)?, index))
            }
            _ => None,
        });
        held.collect()
    }
}
