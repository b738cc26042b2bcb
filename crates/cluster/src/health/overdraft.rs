//! How far the members have passed the limits of their memory and their disks.
//!
//! Behind each limit lies a *margin*, in which a program can still admit the work that matters most. The rest is for
//! the node itself: its log, its checkpoints and its requests in progress.

/// The use of a margin, in bytes. The reserves of accepted work count as used.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Overdraft {
    /// What is used beyond the limit. It can exceed the margin.
    pub used: u64,
    /// The size of the margin.
    pub margin: u64,
    /// The rows that `used` counts because a checkpoint will write them. While it does, they count twice.
    pub unsaved: u64,
}

impl Overdraft {
    /// Returns the part of the margin that is used.
    pub fn depth(self) -> f64 {
        self.used as f64 / self.margin.max(1) as f64
    }

    /// Returns the part of the margin that is used at least: without the rows that can count twice.
    pub fn least_depth(self) -> f64 {
        Overdraft { used: self.used.saturating_sub(self.unsaved), ..self }.depth()
    }

    pub(crate) fn deeper(self, other: Option<Overdraft>) -> Overdraft {
        other.filter(|other| other.depth() > self.depth()).unwrap_or(self)
    }
}

/// The overdrafts of a member at its last checks.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Overdrafts {
    pub(crate) memory: Overdraft,
    pub(crate) disk: Overdraft,
}
