//! Many operations of one request: those for a shard share an entry, and the outcomes keep the order of the request.

use std::collections::BTreeMap;

use api::{ApiResult, Problem};
use base::{Position, ShardId};
use cluster::{Operations, Unavailable};
use futures_util::future::Either;

use crate::error::unavailable;
use crate::operations::{OutcomeType, Proposal};
use crate::shards::{Applied, Shards};

/// Maximum number of operations that are submitted together. More are submitted in several parts, in their order.
const PART_ITEMS_MAX: usize = 1_000;
/// Size above which a part takes no more operations, in bytes.
const PART_BYTES_MAX: usize = 1 << 20;

/// The items of one request. The outcome of each is a `T`.
pub struct MultiSubmit<T> {
    /// An error marks an item that is not submitted.
    items: Vec<ApiResult<OutcomeType<T>>>,
    by_shard: BTreeMap<ShardId, Part>,
    /// Parts that have reached [`PART_ITEMS_MAX`] or [`PART_BYTES_MAX`].
    full: Vec<(ShardId, Part)>,
}

/// Operations for one shard.
#[derive(Default)]
struct Part {
    operations: Operations,
    /// The index of each operation's item. `None`: the operation only prepares the next one.
    indexes: Vec<Option<usize>>,
}

impl Part {
    /// Returns the admitted operations, and passes the index of each other item to `refuse`.
    fn retain(self, verdicts: Vec<ApiResult<()>>, mut refuse: impl FnMut(usize, Box<Problem>)) -> Part {
        let mut admitted = Part::default();
        for ((operation, index), verdict) in self.operations.iter().zip(self.indexes).zip(verdicts) {
            match verdict {
                Ok(()) => {
                    admitted.operations.push(|bytes| bytes.extend_from_slice(operation));
                    admitted.indexes.push(index);
                }
                Err(problem) => index.into_iter().for_each(|index| refuse(index, problem.clone())),
            }
        }
        admitted
    }
}

/// The outcomes of the items of a request.
pub struct Submitted<T> {
    /// The position of each entry.
    pub positions: Vec<Position>,
    /// The outcome of each item. An error: the item was not proposed, or its outcome is unknown.
    pub items: Vec<ApiResult<Applied<T>>>,
    /// Set if there was no room for any item.
    pub shortage: Option<Box<Problem>>,
}

impl<T> Default for MultiSubmit<T> {
    fn default() -> MultiSubmit<T> {
        MultiSubmit { items: Vec::new(), by_shard: BTreeMap::new(), full: Vec::new() }
    }
}

impl<T> MultiSubmit<T> {
    /// Adds an item that will be submitted to a shard.
    pub fn push(&mut self, shard: ShardId, proposal: &Proposal<'_, T>) {
        self.append(shard, proposal, Some(self.items.len()));
        self.items.push(Ok(proposal.outcome_type()));
    }

    /// Adds an operation that shares the entry of the shard's next item. Its outcome is dropped.
    pub(crate) fn precede(&mut self, shard: ShardId, proposal: &Proposal<'_, ()>) {
        self.append(shard, proposal, None);
    }

    fn append<U>(&mut self, shard: ShardId, proposal: &Proposal<'_, U>, index: Option<usize>) {
        let part = self.by_shard.entry(shard).or_default();
        let is_full = part.operations.len() >= PART_ITEMS_MAX || part.operations.size() >= PART_BYTES_MAX;
        if is_full && part.indexes.last() != Some(&None) {
            self.full.push((shard, std::mem::take(part)));
        }
        part.operations.push(|bytes| proposal.encode(bytes));
        part.indexes.push(index);
    }

    /// Returns the index that the next item gets.
    pub(crate) fn next_index(&self) -> usize {
        self.items.len()
    }

    /// Adds an item that will not be submitted.
    pub fn refuse(&mut self, problem: Box<Problem>) {
        self.items.push(Err(problem));
    }

    /// Returns the shards to which items will be submitted.
    pub fn shards(&self) -> impl Iterator<Item = ShardId> {
        self.by_shard.keys().copied()
    }

    /// Submits all items. The call itself queues the operations, unless there is no room for some.
    ///
    /// # Errors
    /// No item is known to have been applied.
    pub fn submit(self, shards: &Shards) -> impl Future<Output = ApiResult<Submitted<T>>> + use<T> {
        let MultiSubmit { mut items, by_shard, full } = self;
        let submit = |(shard, part): (ShardId, Part)| match shards.screen(shard, &part.operations) {
            None => Either::Left((shards.submit_all(shard, part.operations, None), part.indexes)),
            Some(verdicts) => Either::Right((Box::pin(verdicts), shards.clone(), shard, part)),
        };
        let parts: Vec<_> = full.into_iter().chain(by_shard).map(submit).collect();
        async move {
            let mut positions = Vec::new();
            let mut failure = None;
            let mut replies = Vec::new();
            replies.resize_with(items.len(), || Err(Unavailable::Unknown));
            let mut shortage = None;
            for part in parts {
                let (submitted, indexes) = match part {
                    Either::Left(submitted) => submitted,
                    Either::Right((verdicts, shards, shard, part)) => {
                        let admitted = part.retain(verdicts.await, |index, problem| {
                            shortage.get_or_insert_with(|| problem.clone());
                            items[index] = Err(problem);
                        });
                        if admitted.indexes.iter().all(Option::is_none) {
                            continue;
                        }
                        (shards.submit_all(shard, admitted.operations, None), admitted.indexes)
                    }
                };
                match submitted.await {
                    Ok((position, outcomes)) => {
                        positions.push(position);
                        for (index, outcome) in indexes.into_iter().zip(outcomes) {
                            if let Some(index) = index {
                                replies[index] = Ok((position, outcome));
                            }
                        }
                    }
                    Err(why) => {
                        indexes.into_iter().flatten().for_each(|index| replies[index] = Err(why));
                        failure = Some(graver(failure, why));
                    }
                }
            }
            if let Some(why) = failure.filter(|_| replies.iter().all(Result::is_err)) {
                return Err(unavailable(why));
            }
            let items = items.into_iter().zip(replies).map(|(item, reply)| {
                let outcome_type = item?;
                let (position, outcome) = reply.map_err(unavailable)?;
                Ok((position, outcome_type.read(Some(outcome)).map_err(unavailable)?))
            });
            let shortage = shortage.filter(|_| positions.is_empty());
            Ok(Submitted { shortage, positions, items: items.collect() })
        }
    }
}

/// Chooses the failure to report for a whole request. `Unknown` wins, because part of the request may have taken
/// effect.
fn graver(before: Option<Unavailable>, why: Unavailable) -> Unavailable {
    if before == Some(Unavailable::Unknown) { Unavailable::Unknown } else { why }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_call_is_as_unknown_as_any_of_its_parts() {
        let whole = |parts: &[Unavailable]| parts.iter().fold(None, |before, why| Some(graver(before, *why)));
        use Unavailable::{NoLeader, Overloaded, Unknown};
        for parts in [&[Unknown, Overloaded][..], &[Overloaded, Unknown], &[NoLeader, Unknown, NoLeader]] {
            assert_eq!(whole(parts), Some(Unknown));
        }
        assert_eq!(whole(&[NoLeader, Overloaded]), Some(Overloaded));
    }
}
