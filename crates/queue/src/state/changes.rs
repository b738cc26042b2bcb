//! Remembers recently changed tasks, for requests that wait for a change, and recently changed queues, for dashboards.
//! Not part of the replicated state: after a restart, a node does not know earlier changes and reports every task as
//! changed.

use std::collections::VecDeque;

use base::Index;

/// Number of remembered changes, which take 1 MiB.
const CHANGES_MAX: usize = 65_536;

/// The latest changes, in order.
#[derive(Debug, Default)]
pub(crate) struct RecentChanges {
    /// The index of the entry, and the key of the changed task or the number of the changed queue.
    changes: VecDeque<(Index, u64)>,
    /// All changes by entries after this one are remembered. `None` if no entry was applied yet.
    complete_after: Option<Index>,
    /// The number of changes that waiting requests have not received.
    unreported: usize,
}

impl RecentChanges {
    /// Begins an entry.
    pub(crate) fn begin(&mut self, entry: Index) {
        self.complete_after.get_or_insert(Index(entry.0.saturating_sub(1)));
    }

    /// Records that the entry changed a task.
    pub(crate) fn note(&mut self, entry: Index, task: u64) {
        // A transition announces its task several times.
        if self.unreported > 0 && self.changes.back() == Some(&(entry, task)) {
            return;
        }
        if self.changes.len() == CHANGES_MAX
            && let Some((forgotten, _)) = self.changes.pop_front()
        {
            self.complete_after = Some(forgotten);
        }
        self.changes.push_back((entry, task));
        self.unreported = (self.unreported + 1).min(CHANGES_MAX);
    }

    /// Forgets all changes up to the entry `entry`, so that readers begin anew.
    pub(crate) fn forget(&mut self, entry: Index) {
        self.changes.clear();
        self.unreported = 0;
        self.complete_after = Some(entry);
    }

    /// Returns the tasks changed since the previous call.
    pub(crate) fn take_unreported(&mut self) -> impl Iterator<Item = u64> {
        let unreported = std::mem::take(&mut self.unreported);
        self.changes.range(self.changes.len() - unreported..).map(|(_, task)| *task)
    }

    /// Returns what changed after the entry `after`, in order, each time that it changed. `None` if that is no longer
    /// known.
    pub(crate) fn later(&self, after: Index) -> Option<impl Iterator<Item = (Index, u64)>> {
        let is_known = self.complete_after.is_none_or(|complete| after >= complete);
        let first = self.changes.partition_point(|(entry, _)| *entry <= after);
        is_known.then(|| self.changes.range(first..).copied())
    }

    /// Returns true if the task may have changed after the entry `after`.
    pub(crate) fn has_changed(&self, task: u64, after: Index) -> bool {
        let later = self.changes.iter().rev().take_while(|(entry, _)| *entry > after);
        self.complete_after.is_none_or(|complete| after < complete) || later.map(|(_, key)| *key).any(|key| key == task)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_was_forgotten_counts_as_changed() {
        let mut changes = RecentChanges::default();
        assert!(changes.has_changed(1, Index(0)), "nothing is known yet");
        changes.begin(Index(5));
        changes.note(Index(5), 1);
        changes.begin(Index(6));
        changes.note(Index(6), 2);
        assert_eq!(changes.take_unreported().collect::<Vec<_>>(), [1, 2]);
        assert_eq!(changes.take_unreported().count(), 0);
        assert!(changes.has_changed(1, Index(3)), "entries before the first one here are unknown");
        assert!(changes.has_changed(1, Index(4)) && !changes.has_changed(1, Index(5)));
        assert!(changes.has_changed(2, Index(5)) && !changes.has_changed(2, Index(6)));
        let later = |after| changes.later(Index(after)).map(Iterator::collect::<Vec<_>>);
        assert_eq!((later(3), later(5), later(6)), (None, Some(vec![(Index(6), 2)]), Some(Vec::new())));
        for index in 0..CHANGES_MAX as u64 {
            changes.note(Index(7 + index), 3);
        }
        assert!(changes.has_changed(2, Index(5)), "it was forgotten");
        assert!(!changes.has_changed(2, Index(6)), "it is known of every later entry that it did not");
    }
}
