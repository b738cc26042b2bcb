//! Bounds what claims without a queue can take from each ready list.
//!
//! Any one queue could serve all of them, so each head would have to be that long. But queues take turns, and a list
//! is served in a round only after all others have passed the earlier ones. So a thousand long queues need one task
//! each for a claim of a thousand.

use crate::state::limiter::Access;
use crate::state::queue::{Queue, Turns};
use crate::state::window::Order;
use crate::types::task::PRIORITIES;

/// For each priority, the first round that the claims of an entry cannot reach. `None`: there is no such bound.
pub(super) struct Rounds([Option<u64>; PRIORITIES]);

impl Rounds {
    /// `queues` belong to one tenant, and the entry neither pauses nor limits any. At most `tasks` leave their lists.
    /// `turns` are those of the tenant, if none of its claims names a queue.
    pub(super) fn of<'a>(
        queues: impl Iterator<Item = &'a Queue>,
        tasks: usize,
        turns: Option<&[Turns; PRIORITIES]>,
    ) -> Rounds {
        let mut lists: [Vec<(u64, u64)>; PRIORITIES] = Default::default();
        // Limits can end the turns of a queue before it is empty.
        for queue in queues.filter(|queue| queue.access == Access::Everyone && queue.limiter.is_none()) {
            for (priority, list) in queue.lists.iter().enumerate().filter(|(_, list)| list.length > 0) {
                let ready = queue.waiting(Order::Ready(priority as u8));
                lists[priority].extend(match &queue.keyed {
                    None => Some((list.round, ready)),
                    // Its list can be empty for a moment, and then skips to the round served last. Only a claim that
                    // names a queue can serve a later round than that of this list.
                    Some(keyed) => turns.map(|turns| {
                        let uncertain = if keyed.turns.is_empty() { 0 } else { queue.held(priority) };
                        (list.round.max(turns[priority].round), ready - u64::from(uncertain))
                    }),
                });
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
