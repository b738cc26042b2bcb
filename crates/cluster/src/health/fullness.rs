//! Combines the overdrafts of the members into those by which this node admits work.

use base::machine::StateMachine;

use crate::health::alarms::AlarmKind;
use crate::health::disk::who_lacks_room;
use crate::health::overdraft::{Overdraft, Overdrafts};
use crate::state::State;

impl<S: StateMachine> State<S> {
    pub(crate) fn overdrafts(&self) -> Overdrafts {
        Overdrafts { memory: self.health.memory_overdraft(), disk: self.health.disk_overdraft() }
    }

    /// Returns the overdraft of the member that lacks memory, or this node's if that is deeper. Reports can be a second
    /// old, and the members hold the same state.
    pub(crate) fn memory_overdraft(&self, lacking: u64) -> Overdraft {
        let reported = self.health.reports.lock().get(&lacking).map(|(_, report)| report.overdrafts.memory);
        self.health.memory_overdraft().deeper(reported)
    }

    /// Returns this node's share of the space above the limit of the disks. Its own disk stands for all, because
    /// reports are too old for a flood. It does not count if a majority has far more space, or if it alone is low.
    pub(crate) fn disk_headroom(&self) -> u64 {
        let is_low_alone = self.health.alarms.is_raised(AlarmKind::SpaceLow) && who_lacks_room(self).is_none();
        let (own, members) = (self.health.space.lock().free, self.membership.members());
        let above_limit = self.health.disk_above_limit();
        let reports = self.health.reports.lock();
        let has_more = |id: u64| reports.get(&id).is_some_and(|(_, report)| report.free_bytes / 2 > own);
        let counts = !is_low_alone && !members.configuration.is_majority(has_more);
        let share = |bytes| bytes / members.configuration.members().len().max(1) as u64;
        above_limit.filter(|_| counts).map_or(u64::MAX, share)
    }

    /// Returns the overdraft within which a majority of the disks is, or this node's if that is deeper.
    pub(crate) fn disk_overdraft(&self) -> Overdraft {
        let (own, voters) = (self.health.disk_overdraft(), self.membership.members().configuration.voters);
        let reports = self.health.reports.lock();
        let of = |id: &u64| if *id == self.me { Some(own) } else { Some(reports.get(id)?.1.overdrafts.disk) };
        let mut all: Vec<Overdraft> = voters.iter().filter_map(of).collect();
        all.sort_by(|one, other| one.depth().total_cmp(&other.depth()));
        own.deeper(all.get(voters.len() / 2).or(all.last()).copied())
    }
}
