//! Decides which rows of a round are sent together, and which ones wait. It does no I/O.

use std::collections::{HashMap, HashSet};

use api::v1::limits::BATCH_ITEMS_MAX;

use crate::row::{Lane, Row};

/// Size at which a request takes no additional row, in bytes.
const REQUEST_BYTES_MAX: usize = 1 << 20;

/// What a round does with a row.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Verdict {
    /// Its task exists.
    Delete,
    /// It waits for the sweep.
    Hold,
    /// It waits for an operator, with this error.
    Refuse(String),
}

/// The rows of one round.
pub(crate) struct Plan {
    /// The rows that are neither sent nor decided, by id.
    pending: Vec<Row>,
    /// For each lane, the lowest id of a row that stays in the table.
    blockers: HashMap<Lane, i64>,
    pub(crate) decided: Vec<(Row, Verdict)>,
}

impl Plan {
    /// `blockers` has the first held or refused row of each lane, apart from `rows`.
    pub(crate) fn new(mut rows: Vec<Row>, blockers: HashMap<Lane, i64>) -> Plan {
        rows.sort_by_key(|row| row.id);
        Plan { pending: rows, blockers, decided: Vec::new() }
    }

    /// Returns the rows of the next request, at most one of each lane, or none if all rows are decided. Each row of the
    /// previous request must have its verdict.
    pub(crate) fn next_request(&mut self, is_full: impl Fn(&Row) -> bool) -> Vec<Row> {
        let (mut request, mut bytes) = (Vec::new(), 0);
        // The lanes of earlier rows that have no verdict yet.
        let mut open = HashSet::new();
        for row in std::mem::take(&mut self.pending) {
            let is_first = !row.lanes().any(|lane| open.contains(&lane));
            let is_blocked = row.lanes().any(|lane| self.blockers.get(&lane).is_some_and(|first| *first < row.id));
            match &row.body {
                Err(reason) => {
                    let verdict = Verdict::Refuse(reason.clone());
                    self.decide(row, verdict);
                }
                Ok(_) if is_first && (is_blocked || is_full(&row)) => self.decide(row, Verdict::Hold),
                Ok(body) => {
                    open.extend(row.lanes());
                    if is_first && request.len() < BATCH_ITEMS_MAX && bytes < REQUEST_BYTES_MAX {
                        bytes += body.len();
                        request.push(row);
                    } else {
                        self.pending.push(row);
                    }
                }
            }
        }
        request
    }

    pub(crate) fn decide(&mut self, row: Row, verdict: Verdict) {
        for lane in row.lanes().filter(|_| verdict != Verdict::Delete) {
            self.blockers.entry(lane).and_modify(|first| *first = row.id.min(*first)).or_insert(row.id);
        }
        self.decided.push((row, verdict));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Rows with ids from 1 and these lanes, of which 0 is none.
    fn plan(lanes: &[(Lane, Lane)], blockers: &[(Lane, i64)]) -> Plan {
        let row = |(id, (ordering, unique)): (i64, &(Lane, Lane))| Row {
            id,
            is_held: false,
            body: Ok("{}".into()),
            ordering_lane: Some(*ordering).filter(|lane| *lane != 0),
            unique_lane: Some(*unique).filter(|lane| *lane != 0),
            queue: 0,
            fairness_key: 0,
        };
        Plan::new((1..).zip(lanes).map(row).collect(), blockers.iter().copied().collect())
    }

    /// Returns the ids in each request, and those of the held rows.
    fn play(mut plan: Plan, refused: &[i64], full: &[i64]) -> (Vec<Vec<i64>>, Vec<i64>) {
        let mut requests = Vec::new();
        loop {
            let request = plan.next_request(|row| full.contains(&row.id));
            if request.is_empty() {
                let held = plan.decided.iter().filter(|(_, verdict)| *verdict == Verdict::Hold);
                return (requests, held.map(|(row, _)| row.id).collect());
            }
            requests.push(request.iter().map(|row| row.id).collect());
            for row in request {
                let verdict = if refused.contains(&row.id) { Verdict::Refuse("no".into()) } else { Verdict::Delete };
                plan.decide(row, verdict);
            }
        }
    }

    #[test]
    fn a_request_has_one_row_of_each_lane() {
        let rows = plan(&[(1, 0), (1, 2), (0, 2), (0, 0), (3, 0), (0, 0)], &[]);
        assert_eq!(play(rows, &[], &[]), (vec![vec![1, 4, 5, 6], vec![2], vec![3]], vec![]));
    }

    #[test]
    fn a_row_that_stays_holds_back_its_lanes_and_no_others() {
        let rows = || plan(&[(1, 0), (1, 2), (0, 2), (3, 0), (3, 0)], &[]);
        assert_eq!(play(rows(), &[1], &[]), (vec![vec![1, 4], vec![5]], vec![2, 3]));
        assert_eq!(play(rows(), &[], &[4]), (vec![vec![1], vec![2], vec![3]], vec![4, 5]));
    }

    #[test]
    fn a_row_outside_the_round_holds_back_only_later_ones() {
        assert_eq!(play(plan(&[(1, 0), (0, 0), (1, 0)], &[(1, 2)]), &[], &[]), (vec![vec![1, 2]], vec![3]));
    }

    #[test]
    fn requests_are_limited() {
        let lengths = |plan| play(plan, &[], &[]).0.iter().map(Vec::len).collect::<Vec<_>>();
        assert_eq!(lengths(plan(&[(0, 0); 250], &[])), [100, 100, 50]);
        let mut large = plan(&[(0, 0); 3], &[]);
        large.pending[1].body = Ok(" ".repeat(REQUEST_BYTES_MAX));
        assert_eq!(lengths(large), [2, 1]);
    }
}
