//! Orders the shards of a claim by what they offer, so that priorities and turns hold across shards.
//!
//! The offers come from this node's replicas, and other claims can take their tasks first. So they decide only the
//! order: a claim that finds nothing has still asked every shard.

use std::cmp::Reverse;
use std::sync::atomic::{AtomicU32, Ordering};

use base::ShardId;
use cluster::Freshness;
use futures_util::future::join_all;
use queue::op::{Claim, ClaimOrder};
use queue::outcome::Offer;

use crate::queries;
use crate::shards::Shards;

/// The claims to submit, in order.
pub(super) type Plan<'a> = Vec<(ShardId, Claim<'a>)>;

/// 2^32 divided by the golden ratio. Its multiples spread evenly, and so does each n-th of them. With a plain counter,
/// two workers that alternate would each always get the same shard.
const TURN_STEP: u32 = 0x9E37_79B9;

/// Gives the shards their turns.
#[derive(Default)]
pub(super) struct Ranking {
    turn: AtomicU32,
}

impl Ranking {
    /// Returns the plan with the best shard first.
    pub(super) async fn rank<'a>(&self, shards: &Shards, plan: &Plan<'a>) -> Plan<'a> {
        let reads =
            plan.iter().map(|(shard, claim)| shards.read(*shard, queries::offer(claim.clone()), Freshness::STALE));
        let offers = join_all(reads).await.into_iter().map(|read| read.ok().and_then(|(_, offer)| offer));
        self.by_offers(plan, offers)
    }

    fn by_offers<'a>(&self, plan: &Plan<'a>, offers: impl Iterator<Item = Option<Box<Offer>>>) -> Plan<'a> {
        let (mut offering, mut others) = (Vec::new(), Plan::new());
        for (step, offer) in plan.iter().cloned().zip(offers) {
            match offer {
                Some(offer) => offering.push((step, offer)),
                None => others.push(step),
            }
        }
        offering.sort_by_key(|(_, offer)| (Reverse(offer.priority), offer.ready_since));
        if let [((_, Claim { order: ClaimOrder::Fair, .. }), best), _, ..] = &*offering {
            let equals = offering.iter().take_while(|(_, offer)| offer.priority == best.priority).count();
            let equals = &mut offering[..equals];
            equals.sort_by_key(|((shard, _), _)| *shard);
            let first = self.next_turn(equals.iter().map(|(_, offer)| offer.queues as u64));
            equals.rotate_left(first);
        }
        let rivals: Vec<usize> = offering.iter().skip(1).map(|(_, offer)| offer.priority).collect();
        for (((_, claim), offer), rival) in offering.iter_mut().zip(rivals) {
            // The claim must not continue with tasks that are less urgent than the first one of the next shard.
            let (less_urgent, urgent) = offer.ready.split_at(rival);
            if less_urgent.iter().any(|count| *count > 0) {
                claim.count = urgent.iter().sum::<u64>().clamp(1, claim.count.into()) as u16;
            }
        }
        offering.into_iter().map(|(step, _)| step).chain(others).collect()
    }

    /// Returns the index of a weight. Each gets turns in proportion to its size.
    fn next_turn(&self, weights: impl Iterator<Item = u64> + Clone) -> usize {
        let turn = u64::from(self.turn.fetch_add(TURN_STEP, Ordering::Relaxed));
        let point = (turn * weights.clone().sum::<u64>()) >> u32::BITS;
        let ends = weights.scan(0, |end, weight| {
            *end += weight;
            Some(*end)
        });
        ends.take_while(|end| *end <= point).count()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Goal: turns follow the weights, also for a worker that sends only every second or third claim.
    #[test]
    fn each_worker_meets_the_shards_in_proportion_to_their_queues() {
        for workers in 1..=6 {
            let (ranking, mut turns) = (Ranking::default(), [0_u32; 3]);
            for claim in 0..600 * workers {
                let shard = ranking.next_turn([1, 2, 3].into_iter());
                turns[shard] += u32::from(claim % workers == 0);
            }
            let is_near = turns.iter().zip([100, 200, 300]).all(|(turns, expected)| turns.abs_diff(expected) <= 5);
            assert!(is_near, "{turns:?} with {workers} workers");
        }
    }
}
