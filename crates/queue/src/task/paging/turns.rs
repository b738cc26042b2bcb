//! Bounds what claims without a queue can take from each ready list.
//!
//! Any one queue could serve all of them, so each head would have to be that long. But queues take turns, and a list
//! is served in a round only after all others have passed the earlier ones. So a thousand long queues need one task
//! each for a claim of a thousand.

use crate::state::limiter::Access;
use crate::state::queue::Queue;
use crate::state::window::Order;
use crate::types::task::PRIORITIES;

/// For each priority, the first round that the claims of an entry cannot reach. `None`: there is no such bound.
pub(super) struct Rounds([Option<u64>; PRIORITIES]);

impl Rounds {
    /// `queues` belong to one tenant, and the entry neither pauses nor limits any. At most `tasks` leave their lists.
    pub(super) fn of<'a>(queues: impl Iterator<Item = &'a Queue>, tasks: usize) -> Rounds {
        let mut lists: [Vec<(u64, u64)>; PRIORITIES] = Default::default();
        // Limits and keys can end the turns of a queue before it is empty.
        let is_steady =
            |queue: &&Queue| queue.access == Access::Everyone && queue.limiter.is_none() && queue.keyed.is_none();
        for queue in queues.filter(is_steady) {
            for (order, window) in &queue.windows {
                if let Order::Ready(priority) = *order {
                    let priority = usize::from(priority);
                    lists[priority].push((queue.lists[priority].round, window.head as u64 + window.paged));
                }
            }
        }
        let mut rounds = lists.map(|lists| first_unreached(&lists, tasks as u64));
        // A priority that has enough tasks leaves no claim to the lower ones.
        let top = rounds.iter().rposition(Option::is_some).unwrap_or(0);
        rounds[..top].fill(Some(0));
        Rounds(rounds)
    }

    /// Returns how often a list can have its turn.
    pub(super) fn turns(&self, queue: &Queue, order: Order) -> usize {
        let Order::Ready(priority) = order else { return 0 };
        let priority = usize::from(priority);
        self.0[priority].map_or(usize::MAX, |end| end.saturating_sub(queue.lists[priority].round) as usize)
    }
}

/// Returns the first round before which `lists` give up `tasks`, if they have as many. Each has a round and a length.
fn first_unreached(lists: &[(u64, u64)], tasks: u64) -> Option<u64> {
    let served = |end: u64| lists.iter().map(|(round, length)| end.saturating_sub(*round).min(*length)).sum::<u64>();
    let rounds = || lists.iter().map(|(round, _)| *round);
    let (mut low, mut high) = (rounds().min()?, rounds().max()? + tasks);
    while low < high {
        let middle = low.midpoint(high);
        (low, high) = if served(middle) < tasks { (middle + 1, high) } else { (low, middle) };
    }
    (served(high) >= tasks).then_some(high)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_list_that_lags_or_ends_shifts_the_round() {
        assert_eq!(first_unreached(&[(5, 100), (5, 100), (6, 100)], 8), Some(8));
        assert_eq!(first_unreached(&[(0, 100), (50, 100)], 8), Some(8));
        assert_eq!(first_unreached(&[(0, 3), (50, 100)], 8), Some(55));
        assert_eq!(first_unreached(&[(0, 3), (50, 4)], 8), None);
    }
}
