//! How far the members have passed the limits of their memory and their disks.
//!
//! Behind each limit lies a *margin*, in which a program can still admit the work that matters most. The rest is for
//! the node itself: its log, its checkpoints and its requests in progress.

use base::machine::StateMachine;

use crate::state::State;

/// The use of a margin, in bytes. The reserves of accepted work count as used.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Overdraft {
    /// What is used beyond the limit. It can exceed the margin.
    pub used: u64,
    /// The size of the margin.
    pub margin: u64,
}

impl Overdraft {
    /// Returns the part of the margin that is used.
    pub fn depth(self) -> f64 {
        self.used as f64 / self.margin.max(1) as f64
    }

    fn deeper(self, other: Option<Overdraft>) -> Overdraft {
        other.filter(|other| other.depth() > self.depth()).unwrap_or(self)
    }
}

/// The overdrafts of a member at its last checks.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Overdrafts {
    pub(crate) memory: Overdraft,
    pub(crate) disk: Overdraft,
}

impl<S: StateMachine> State<S> {
    pub(crate) fn overdrafts(&self) -> Overdrafts {
        Overdrafts { memory: self.health.memory_overdraft(), disk: self.health.disk_overdraft() }
    }

    /// Returns the overdraft of the member that lacks memory, or this node's if that is deeper. Reports can be a second
    /// old, and the members hold the same state.
    pub(crate) fn memory_overdraft(&self, lacking: u64) -> Overdraft {
        let reported = self.health.reports.lock().get(&lacking).and_then(|(.., diagnosis)| diagnosis.overdrafts);
        self.health.memory_overdraft().deeper(reported.map(|of| of.memory))
    }

    /// Returns the overdraft within which a majority of the disks is, or this node's if that is deeper.
    pub(crate) fn disk_overdraft(&self) -> Overdraft {
        let (own, voters) = (self.health.disk_overdraft(), self.membership.members().configuration.voters.clone());
        let reports = self.health.reports.lock();
        let of = |id: &u64| if *id == self.me { Some(own) } else { Some(reports.get(id)?.2.overdrafts?.disk) };
        let mut all: Vec<Overdraft> = voters.iter().filter_map(of).collect();
        all.sort_by(|one, other| one.depth().total_cmp(&other.depth()));
        own.deeper(all.get(voters.len() / 2).or(all.last()).copied())
    }
}
