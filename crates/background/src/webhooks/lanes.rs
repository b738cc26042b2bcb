//! Decides which call starts next, so that a slow receiver delays only its own calls.
//!
//! Calls are grouped by tenant, host and path, and the groups of each level take turns. A group starts a call only
//! while its running calls are few compared with the free places, so it always leaves some to the others. A path also
//! has a window, which grows while it answers: one that hangs from the start occupies only a few places.

use std::collections::{HashMap, VecDeque};
use std::sync::Arc;

use reqwest::Url;

/// Running calls per free place for a tenant, a host and a path: alone, they get 3/4, 2/3 and 1/2 of all places.
const WEIGHTS: [usize; 3] = [3, 2, 1];

/// The first window is this part of all places, and at least [`WINDOW_MIN`].
const WINDOW_PART: usize = 16;
const WINDOW_MIN: usize = 4;

/// The receiver of calls: a tenant, and the origin and the path of the URL.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Target([Arc<str>; 3]);

impl Target {
    pub(super) fn of(tenant: &Arc<str>, url: &str) -> Target {
        let parts = Url::parse(url).map(|url| (url.origin().ascii_serialization(), url.path().to_owned()));
        let (origin, path) = parts.unwrap_or_default();
        Target([tenant.clone(), origin.into(), path.into()])
    }
}

/// Waiting calls.
pub(super) struct Lanes<T> {
    all: Group<T>,
    running_max: usize,
}

/// The calls of the node, a tenant, a host or a path. It exists while one waits or runs.
struct Group<T> {
    running: usize,
    members: HashMap<Arc<str>, Group<T>>,
    /// The members with waiting calls.
    turns: VecDeque<Arc<str>>,
    /// Only a path has calls of its own.
    waiting: VecDeque<(Target, T)>,
    /// Answers of a path since the last call without one. Each widens the window.
    answers: usize,
}

impl<T> Lanes<T> {
    pub(super) fn new(running_max: usize) -> Lanes<T> {
        Lanes { all: Group::new(), running_max }
    }

    /// Changes the maximum number of calls at one time. Running calls continue.
    pub(super) fn set_running_max(&mut self, running_max: usize) {
        self.running_max = running_max;
    }

    pub(super) fn push(&mut self, target: &Target, call: T) {
        let mut group = &mut self.all;
        for name in &target.0 {
            let member = group.members.entry(name.clone()).or_insert_with(Group::new);
            if !member.has_waiting() {
                group.turns.push_back(name.clone());
            }
            group = member;
        }
        group.waiting.push_back((target.clone(), call));
    }

    /// Returns the next call to start, if the limits allow one.
    pub(super) fn start(&mut self) -> Option<(Target, T)> {
        let free = self.running_max.checked_sub(self.all.running).filter(|free| *free > 0)?;
        self.all.start(&WEIGHTS, free, (self.running_max / WINDOW_PART).max(WINDOW_MIN))
    }

    /// Ends a call. `has_answered` is `None` if the receiver was not called.
    pub(super) fn end(&mut self, target: &Target, has_answered: Option<bool>) {
        self.all.end(&target.0, has_answered);
    }
}

impl<T> Group<T> {
    fn new() -> Group<T> {
        Group { running: 0, members: HashMap::new(), turns: VecDeque::new(), waiting: VecDeque::new(), answers: 0 }
    }

    fn has_waiting(&self) -> bool {
        !self.turns.is_empty() || !self.waiting.is_empty()
    }

    /// `weights` are those of the levels below. Only groups with a running call are skipped, so the search is short.
    fn start(&mut self, weights: &[usize], free: usize, window: usize) -> Option<(Target, T)> {
        let call = match weights.split_first() {
            None if self.running < window + self.answers => self.waiting.pop_front(),
            None => None,
            Some((weight, below)) => (0..self.turns.len()).find_map(|_| {
                let name = self.turns.pop_front()?;
                let member = self.members.get_mut(&name).expect("a group with a turn is known");
                let call = if member.running < weight * free { member.start(below, free, window) } else { None };
                if member.has_waiting() {
                    self.turns.push_back(name);
                }
                call
            }),
        };
        self.running += usize::from(call.is_some());
        call
    }

    fn end(&mut self, names: &[Arc<str>], has_answered: Option<bool>) {
        self.running -= 1;
        match (names.split_first(), has_answered) {
            (Some((name, below)), _) => {
                let member = self.members.get_mut(name).expect("a group with a call is known");
                member.end(below, has_answered);
                if member.running == 0 && !member.has_waiting() {
                    self.members.remove(name);
                }
            }
            (None, Some(true)) => self.answers += 1,
            (None, Some(false)) => self.answers = 0,
            (None, None) => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn started(lanes: &mut Lanes<u32>) -> usize {
        std::iter::from_fn(|| lanes.start()).count()
    }

    /// Goal: a hanging path leaves room for its host, a hanging host for its tenant, and a tenant for the others.
    #[test]
    fn hanging_receivers_delay_only_their_own_calls() {
        let mut lanes = Lanes::new(64);
        let mut hang = |tenant: &str, url: &dyn Fn(u32) -> String| {
            (0..100).for_each(|call| lanes.push(&Target::of(&tenant.into(), &url(call)), call));
            started(&mut lanes)
        };
        assert_eq!(hang("a", &|call| format!("http://h.test/hang?call={call}")), 4);
        assert_eq!(hang("a", &|call| format!("http://h.test/{call}")), 39);
        assert_eq!(hang("a", &|call| format!("http://h{call}.test/")), 5);
        assert_eq!(hang("b", &|_| "http://h.test/hang".into()), 4);
    }

    /// Goal: a receiver that answers gets half of all places, its calls keep their order, and nothing remains of them.
    #[test]
    fn the_window_grows_with_answers_and_closes_without() {
        let (mut lanes, target) = (Lanes::new(1_000), Target::of(&"a".into(), "http://h.test/"));
        (0..2_000).for_each(|call| lanes.push(&target, call));
        let mut round = |has_answered| {
            let count = started(&mut lanes);
            (0..count).for_each(|_| lanes.end(&target, Some(has_answered)));
            count
        };
        assert_eq!([true, true, true, true, false, true].map(&mut round), [62, 124, 248, 496, 500, 62]);
        for call in 1_492..2_000 {
            assert_eq!(lanes.start(), Some((target.clone(), call)));
            lanes.end(&target, None);
        }
        assert!(lanes.start().is_none() && lanes.all.members.is_empty() && lanes.all.turns.is_empty());
    }
}
