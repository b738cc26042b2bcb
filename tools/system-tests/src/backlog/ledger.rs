//! Records creations and claims, and checks that each task is delivered once and in order.
//!
//! The payload of a task has its *rank*, which stands for its priority and its due time. Ids sort by creation, so rank
//! and id give the *place* of any task in the order, also of one that was never acknowledged.

use std::fmt;
use std::ops::Range;

use anyhow::{Context, Result, bail, ensure};

/// The rank of the tasks that are created ready. Edited tasks have the ranks before it, and delayed ones those behind.
pub(super) const READY: u64 = 2;

/// The number of ranks of delayed tasks.
pub(super) const DUE_TIMES: u64 = 4;

pub(super) const ID_BYTES: usize = 36;

/// The tasks of a queue differ only in the rest of their ids, which has [`KEY_BITS`].
pub(super) const ID_PREFIX_BYTES: usize = 24;
const KEY_BITS: u32 = 48;

/// The rank of a task, followed by the end of its id.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) struct Place(u64);

impl Place {
    /// `id` may be followed by other text.
    pub(super) fn new(rank: u64, id: &str) -> Result<Place> {
        let key = id.get(ID_PREFIX_BYTES..ID_BYTES).and_then(|key| u64::from_str_radix(key, 16).ok());
        Ok(Place((rank << KEY_BITS) | key.with_context(|| format!("{id} is not the id of a task"))?))
    }

    pub(super) fn id(self, prefix: &str) -> String {
        format!("{prefix}{:012x}", self.key())
    }

    fn rank(self) -> u64 {
        self.0 >> KEY_BITS
    }

    fn key(self) -> u64 {
        self.0 & ((1 << KEY_BITS) - 1)
    }
}

impl fmt::Display for Place {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "task {} of rank {}", self.id("…"), self.rank())
    }
}

/// A list of places, as runs of consecutive ones. No run is empty.
#[derive(Clone, Default)]
pub(super) struct Places(Vec<Range<u64>>);

impl Places {
    pub(super) fn push(&mut self, Place(place): Place) {
        self.push_run(place..place + 1);
    }

    pub(super) fn count(&self) -> u64 {
        self.0.iter().map(|run| run.end - run.start).sum()
    }

    fn push_run(&mut self, run: Range<u64>) {
        match self.0.last_mut() {
            Some(last) if last.end == run.start => last.end = run.end,
            _ => self.0.push(run),
        }
    }
}

/// A claim that has returned tasks.
#[derive(Clone)]
pub(super) struct Claim {
    /// The index of its entry.
    pub(super) index: u64,
    pub(super) places: Places,
    /// Whether it was sent after a claim had found no task.
    pub(super) follows_empty: bool,
}

impl Claim {
    fn of(index: u64, places: impl IntoIterator<Item = u64>) -> Claim {
        let mut claim = Claim { index, places: Places::default(), follows_empty: false };
        places.into_iter().for_each(|place| claim.places.push(Place(place)));
        claim
    }
}

/// What the servers have answered.
#[derive(Clone, Default)]
pub(super) struct Ledger {
    /// The acknowledged tasks, without the cancelled ones.
    expected: Places,
    claims: Vec<Claim>,
    pub(super) created: u64,
    pub(super) delivered: u64,
    pub(super) cancelled: u64,
    /// The most tasks that requests without a response can have created, and the most that they can have claimed.
    pub(super) doubtful_tasks: u64,
    pub(super) doubtful_grants: u64,
}

impl Ledger {
    pub(super) fn on_created(&mut self, places: &Places, doubtful: u64) {
        self.expected.0.extend_from_slice(&places.0);
        self.created += places.count();
        self.doubtful_tasks += doubtful;
    }

    pub(super) fn on_claim(&mut self, claim: Claim) {
        self.delivered += claim.places.count();
        self.claims.push(claim);
    }

    /// Returns the numbers of expected tasks that are ready and delayed.
    pub(super) fn waiting(&self) -> [u64; 2] {
        let mut counts = [0; 2];
        for run in &self.expected.0 {
            counts[usize::from(Place(run.start).rank() > READY)] += run.end - run.start;
        }
        counts
    }

    /// Returns the expected tasks of a rank, in their order.
    pub(super) fn of_rank(&self, rank: u64) -> impl Iterator<Item = Place> + use<> {
        let mut runs = self.expected.0.clone();
        runs.retain(|run| Place(run.start).rank() == rank);
        runs.sort_by_key(|run| run.start);
        runs.into_iter().flatten().map(Place)
    }

    /// Returns a task from the middle of a rank, and no longer expects it.
    pub(super) fn take_middle(&mut self, rank: u64) -> Result<Place> {
        let is_long = |run: &&mut Range<u64>| Place(run.start).rank() == rank && run.end - run.start > 1;
        let mut runs: Vec<&mut Range<u64>> = self.expected.0.iter_mut().filter(is_long).collect();
        let middle = runs.len() / 2;
        let run = runs.get_mut(middle).with_context(|| format!("no task has rank {rank}"))?;
        run.end -= 1;
        Ok(Place(run.end))
    }

    /// Expects a task that [`Ledger::take_middle`] has returned, with a new rank.
    pub(super) fn put_back(&mut self, place: Place, rank: u64) {
        self.expected.push(Place((rank << KEY_BITS) | place.key()));
    }

    /// Checks that each expected task was delivered, and no task twice.
    pub(super) fn check_once(&self) -> Result<()> {
        let mut runs: Vec<&Range<u64>> = self.claims.iter().flat_map(|claim| &claim.places.0).collect();
        runs.sort_by_key(|run| run.start);
        let mut all = Places::default();
        for run in runs {
            let is_new = all.0.last().is_none_or(|last| last.end <= run.start);
            ensure!(is_new, "{} was delivered twice", Place(run.start));
            all.push_run(run.clone());
        }
        for run in &self.expected.0 {
            let before = &all.0[..all.0.partition_point(|other| other.start <= run.start)];
            let missing = before.last().map_or(run.start, |other| other.end.max(run.start));
            ensure!(missing >= run.end, "{} was not delivered", Place(missing));
        }
        let further = self.delivered - self.expected.count();
        ensure!(further <= self.doubtful_tasks, "{further} delivered tasks were never acknowledged");
        Ok(())
    }

    /// Checks that the first claims of the tasks have the order of their places. A task whose first claim had no
    /// response arrives late, so `first_claim` supplies the index of that claim. Returns the number of such tasks.
    pub(super) fn check_order(mut self, mut first_claim: impl FnMut(Place) -> Result<Option<u64>>) -> Result<u64> {
        let mut lost = 0_u64;
        loop {
            // No response shows the order of the claims within an entry.
            self.claims.sort_by_key(|claim| (claim.index, claim.places.0.first().map(|run| run.start)));
            let (lost_before, mut restored, mut disorder) = (lost, Vec::<Claim>::new(), None::<String>);
            // The end of the highest run so far, and the index of its claim.
            let (mut end, mut end_index) = (0_u64, 0_u64);
            for claim in &mut self.claims {
                for run in std::mem::take(&mut claim.places.0) {
                    let was_withheld = claim.follows_empty && Place(run.start).rank() <= READY;
                    if run.start >= end && !was_withheld {
                        (end, end_index) = (run.end, claim.index);
                        claim.places.0.push(run);
                        continue;
                    }
                    for place in run.map(Place) {
                        let first = first_claim(place)?;
                        if first.is_none_or(|first| first < claim.index) {
                            lost += 1;
                            ensure!(lost <= self.doubtful_grants, "{place} was claimed twice without a lost response");
                            restored.extend(first.map(|first| Claim::of(first, [place.0])));
                            continue;
                        }
                        ensure!(!was_withheld, "a claim found no task while {place} was ready");
                        let (index, other) = (claim.index, Place(end - 1));
                        let text = format!("{place} was claimed at index {index}, after {other} at {end_index}");
                        // A late task can have put the claims of one entry into the wrong order.
                        ensure!(index == end_index, "{text}");
                        disorder.get_or_insert(text);
                        claim.places.push(place);
                    }
                }
            }
            self.claims.extend(restored);
            match disorder {
                _ if lost > lost_before => {}
                Some(text) => bail!("{text}"),
                None => return Ok(lost),
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Checks claims of the tasks 1 to 4. `lost` has the claims without a response.
    fn verdict(claims: &[(u64, &[u64])], lost: &[(u64, &[u64])]) -> Option<u64> {
        let mut ledger = Ledger { doubtful_grants: 2, ..Ledger::default() };
        ledger.on_created(&Claim::of(0, 1..=4).places, 0);
        for (index, places) in claims {
            ledger.on_claim(Claim { follows_empty: *index > 100, ..Claim::of(*index, places.iter().copied()) });
        }
        ledger.check_once().ok()?;
        let first = |place: Place| lost.iter().chain(claims).find(|claim| claim.1.contains(&place.0));
        ledger.check_order(|place| Ok(first(place).map(|claim| claim.0))).ok()
    }

    /// Goal: a missing, repeated, further or overtaken task fails the check, and so does an early empty claim.
    #[test]
    fn only_the_exact_order_passes() {
        assert_eq!(verdict(&[(8, &[4]), (7, &[3]), (7, &[1, 2])], &[]), Some(0));
        for wrong in [&[1, 2, 4][..], &[1, 2, 2, 3, 4], &[1, 2, 3, 4, 5], &[1, 3, 2, 4]] {
            assert_eq!(verdict(&[(7, wrong)], &[]), None, "{wrong:?}");
        }
        assert_eq!(verdict(&[(7, &[3, 4]), (8, &[1, 2])], &[]), None);
        assert_eq!(verdict(&[(7, &[1, 2]), (101, &[3, 4])], &[]), None);
    }

    /// Goal: a claim without a response must also have taken the right tasks.
    #[test]
    fn a_lost_claim_has_its_place_in_the_order() {
        assert_eq!(verdict(&[(5, &[1]), (7, &[4]), (9, &[3, 2])], &[(6, &[2, 3])]), Some(2));
        assert_eq!(verdict(&[(5, &[1]), (7, &[4]), (9, &[3, 2])], &[(8, &[2, 3])]), None);
        assert_eq!(verdict(&[(5, &[1, 2]), (101, &[3, 4])], &[(6, &[3, 4])]), Some(2));
    }
}
