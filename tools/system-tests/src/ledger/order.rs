//! Checks that each task of one queue is delivered once and in order.
//!
//! The payload of a task has its *rank*, which stands for its priority and its due time. Ids sort by creation, so rank
//! and id give the *place* of any task in the order, also of one that was never acknowledged.

use std::fmt;

use anyhow::{Context, Result, bail, ensure};

use crate::ledger::{Claim, Id, Ids, Ledger};

/// The rank of the tasks that are created ready. Edited tasks have the ranks before it, and delayed ones those behind.
pub(crate) const READY: u64 = 2;

/// The number of ranks of delayed tasks.
pub(crate) const DUE_TIMES: u64 = 4;

pub(crate) const ID_BYTES: usize = 36;

/// The tasks of a queue differ only in the rest of their ids, which has [`KEY_BITS`].
pub(crate) const ID_PREFIX_BYTES: usize = 24;
const KEY_BITS: u32 = 48;

/// The rank of a task, followed by the end of its id.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) struct Place(pub(crate) Id);

impl Place {
    /// `id` may be followed by other text.
    pub(crate) fn new(rank: u64, id: &str) -> Result<Place> {
        let key = id.get(ID_PREFIX_BYTES..ID_BYTES).and_then(|key| Id::from_str_radix(key, 16).ok());
        Ok(Place((Id::from(rank) << KEY_BITS) | key.with_context(|| format!("{id} is not the id of a task"))?))
    }

    pub(crate) fn id(self, prefix: &str) -> String {
        format!("{prefix}{:012x}", self.key())
    }

    fn rank(self) -> u64 {
        (self.0 >> KEY_BITS) as u64
    }

    fn key(self) -> Id {
        self.0 & ((1 << KEY_BITS) - 1)
    }
}

impl fmt::Display for Place {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "task {} of rank {}", self.id("…"), self.rank())
    }
}

impl Claim {
    fn of(index: u64, places: impl IntoIterator<Item = Id>) -> Claim {
        let mut claim = Claim { index, places: Ids::default(), follows_empty: false };
        places.into_iter().for_each(|place| claim.places.push(place));
        claim
    }
}

impl Ledger {
    pub(crate) fn on_claim(&mut self, claim: Claim) {
        self.delivered.append(&claim.places);
        self.claims.push(claim);
    }

    /// Returns the numbers of expected tasks that are ready and delayed.
    pub(crate) fn waiting(&self) -> [u64; 2] {
        let mut counts = [0; 2];
        for run in &self.expected.runs {
            counts[usize::from(Place(run.start).rank() > READY)] += (run.end - run.start) as u64;
        }
        counts
    }

    /// Returns the expected tasks of a rank, in their order.
    pub(crate) fn of_rank(&self, rank: u64) -> impl Iterator<Item = Place> + use<> {
        self.expected
            .sorted()
            .0
            .runs
            .into_iter()
            .filter(move |run| Place(run.start).rank() == rank)
            .flatten()
            .map(Place)
    }

    /// Returns a task from the middle of a rank, and no longer expects it.
    pub(crate) fn take_middle(&mut self, rank: u64) -> Result<Place> {
        let mut runs = self.expected.runs.clone();
        runs.retain(|run| Place(run.start).rank() == rank && run.end - run.start > 2);
        let run = runs.get(runs.len() / 2).with_context(|| format!("no task has rank {rank}"))?;
        let middle = run.start.midpoint(run.end);
        let at = self.expected.runs.iter().position(|other| other == run).expect("the run is a copy");
        self.expected.runs.splice(at..=at, [run.start..middle, middle + 1..run.end]);
        self.expected.count -= 1;
        Ok(Place(middle))
    }

    /// Expects a task that [`Ledger::take_middle`] has returned, with a new rank.
    pub(crate) fn put_back(&mut self, place: Place, rank: u64) {
        self.expected.push((Id::from(rank) << KEY_BITS) | place.key());
    }

    /// Checks that each expected task was delivered, and no task twice.
    pub(crate) fn check_once(&self) -> Result<()> {
        if let Some(repeated) = self.delivered.sorted().1 {
            bail!("{} was delivered twice", Place(repeated));
        }
        if let Some(missing) = self.expected.without(&self.delivered).next() {
            bail!("{} was not delivered", Place(missing));
        }
        self.check_responses().and_then(|()| self.check_unacknowledged())
    }

    /// Checks that the first claims of the tasks have the order of their places. A task whose first claim had no
    /// response arrives late, so `first_claim` supplies the index of that claim. Returns the number of such tasks.
    pub(crate) fn check_order(mut self, mut first_claim: impl FnMut(Place) -> Result<Option<u64>>) -> Result<u64> {
        let mut lost = 0_u64;
        loop {
            // No response shows the order of the claims within an entry.
            self.claims.sort_by_key(|claim| (claim.index, claim.places.runs.first().map(|run| run.start)));
            let (lost_before, mut restored, mut disorder) = (lost, Vec::<Claim>::new(), None::<String>);
            // The end of the highest run so far, and the index of its claim.
            let (mut end, mut end_index) = (0, 0);
            for claim in &mut self.claims {
                for run in std::mem::take(&mut claim.places).runs {
                    let was_withheld = claim.follows_empty && Place(run.start).rank() <= READY;
                    if run.start >= end && !was_withheld {
                        (end, end_index) = (run.end, claim.index);
                        claim.places.push_run(run);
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
                        claim.places.push(place.0);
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
    fn verdict(claims: &[(u64, &[Id])], lost: &[(u64, &[Id])]) -> Option<u64> {
        let mut ledger = Ledger { doubtful_grants: 2, ..Ledger::default() };
        ledger.expected.push_run(1..5);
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
