//! The consistency of reads: what a client requests, and how old the data is that it gets.

use std::collections::BTreeSet;
use std::sync::Arc;

use api::{ApiResult, Code, Problem};
use base::{Index, Millis, Position, ShardId};
use cluster::Freshness;
use futures_util::future::try_join_all;
use queue::outcome::QueueStats;
use queue::search::Filter;

use crate::queries::{self, Question};
use crate::room::Reservation;
use crate::shards::Shards;

/// How long a read waits for a position: by default, and at most.
const WAIT_DEFAULT: Millis = Millis(2_000);
const WAIT_MAX: Millis = Millis(60_000);

/// The consistency of a read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Consistency {
    /// The read reflects every write that was acknowledged before it.
    Linearizable,
    /// The read reflects the entries that this node has applied.
    Stale,
}

/// The freshness that a client requests. The default leaves it to each kind of read.
#[derive(Clone, Debug, Default)]
pub struct ReadOptions {
    /// The consistency. If only `min_position` is set, the read is stale.
    pub consistency: Option<Consistency>,
    /// The positions that the read must reflect, separated by commas.
    pub min_position: Option<String>,
    /// For a stale read: the maximum time since this node last heard from the leader.
    pub staleness_max: Option<Millis>,
    /// The maximum wait for `min_position`.
    pub wait: Option<Millis>,
}

impl ReadOptions {
    /// Applies the options to the shards. `default` is the consistency if the client names none.
    pub(crate) fn reading<'s>(&self, shards: &'s Shards, default: Consistency) -> ApiResult<Reading<'s>> {
        let positions = self.min_position.as_deref().map(|text| parse_positions(text, shards.count())).transpose()?;
        let default = if positions.is_some() { Consistency::Stale } else { default };
        Ok(Reading {
            shards,
            consistency: self.consistency.unwrap_or(default),
            positions: positions.unwrap_or_default(),
            wait: self.wait.unwrap_or(WAIT_DEFAULT).min(WAIT_MAX),
            staleness_max: self.staleness_max,
        })
    }
}

/// The age of a stale read: the time since this node last heard from the leader, if known.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct LastContact(pub Option<Millis>);

/// The result of a read, with the state that it reflects.
#[derive(Debug)]
pub struct Observed<T> {
    /// The result.
    pub value: T,
    /// The position of each shard that was read.
    pub positions: Vec<Position>,
    /// The age of the oldest part, unless the read was linearizable.
    pub age: Option<LastContact>,
    /// The memory for the response. It must be kept until that is sent.
    pub room: Reservation,
}

impl<T> Observed<T> {
    /// Returns a result that reflects no shard yet.
    pub(crate) fn new(value: T) -> Observed<T> {
        Observed { value, positions: Vec::new(), age: None, room: Reservation::default() }
    }

    /// Converts the result.
    pub(crate) fn map<U>(self, convert: impl FnOnce(T) -> U) -> Observed<U> {
        Observed { value: convert(self.value), positions: self.positions, age: self.age, room: self.room }
    }
}

/// Reads shards with the freshness that one request requires.
pub(crate) struct Reading<'s> {
    shards: &'s Shards,
    consistency: Consistency,
    positions: Vec<Position>,
    wait: Millis,
    staleness_max: Option<Millis>,
}

impl Reading<'_> {
    /// Returns the freshness of a shard. A linearizable read reflects every acknowledged position anyway.
    pub(crate) fn freshness(&self, shard: ShardId) -> Freshness {
        match self.consistency {
            Consistency::Linearizable => Freshness::Linearizable,
            Consistency::Stale => Freshness::AtLeast { index: self.index(shard).unwrap_or_default(), up_to: self.wait },
        }
    }

    /// Returns the index that a shard must have reached, if the client has named any position.
    pub(crate) fn index(&self, shard: ShardId) -> Option<Index> {
        (!self.positions.is_empty()).then(|| index_in(&self.positions, shard))
    }

    /// Returns whether the read accepts any state of this node.
    pub(crate) fn takes_any(&self) -> bool {
        self.consistency == Consistency::Stale && self.positions.is_empty()
    }

    /// Returns the maximum wait for the required state.
    pub(crate) fn wait(&self) -> Millis {
        self.wait
    }

    /// Reads a shard.
    pub(crate) async fn read<T>(&self, shard: ShardId, question: Question<T>) -> ApiResult<(Position, T)> {
        self.shards.read(shard, question, self.freshness(shard)).await
    }

    /// Reads all shards, one after the other.
    pub(crate) async fn read_all<T>(&self, question: impl Fn() -> Question<T>) -> ApiResult<Observed<Vec<T>>> {
        let mut all = Observed::new(Vec::new());
        for shard in self.shards.all() {
            let (position, answer) = self.read(shard, question()).await?;
            self.include(position, &mut all)?;
            all.value.push(answer);
        }
        Ok(all)
    }

    /// Returns the shards that can have tasks that match `filter`, in the state that the read must reflect.
    pub(crate) async fn shards_with(&self, filter: &Filter) -> ApiResult<BTreeSet<ShardId>> {
        let known = self.shards.of_filter(filter);
        if self.takes_any() || known.len() == usize::from(self.shards.count()) {
            return Ok(known);
        }
        for command in filter.commands.iter().flatten() {
            if self.read_home(&filter.tenant, command).await?.1.is_spread {
                return Ok(self.shards.all().collect());
            }
        }
        Ok(known)
    }

    /// Reads the statistics of a whole queue.
    pub(crate) async fn queue(&self, tenant: &Arc<str>, command: &str) -> ApiResult<Observed<Box<QueueStats>>> {
        let (home, stats) = self.read_home(tenant, command).await?;
        let others = self.shards.all().filter(|shard| stats.is_spread && *shard != home.shard);
        let reads: Vec<_> =
            others.map(|shard| self.read(shard, queries::queue(tenant.clone(), command.into()))).collect();
        let mut whole = self.observed(home, stats)?;
        for (position, part) in try_join_all(reads).await? {
            self.include(position, &mut whole)?;
            whole.value.add(&part);
        }
        Ok(whole)
    }

    /// Reads a queue in its home, and finds out whether it has other parts.
    async fn read_home(&self, tenant: &Arc<str>, command: &str) -> ApiResult<(Position, Box<QueueStats>)> {
        let (home, question) = (self.shards.home_of(tenant, command), queries::queue(tenant.clone(), command.into()));
        let (position, mut stats) = self.read(home, question.clone()).await?;
        stats.is_spread |= self.shards.spread_queue(tenant, command).is_some();
        // A client can name the position of a task in another part before this node knows of any.
        for shard in self.shards.all().filter(|shard| *shard != home && self.index(*shard) > Some(Index(0))) {
            if !stats.is_spread && self.consistency == Consistency::Stale {
                stats.is_spread = self.read(shard, question.clone()).await?.1.is_spread;
            }
        }
        Ok((position, stats))
    }

    /// Returns a result that was just read at `position`. Fails if it is older than the client allows.
    pub(crate) fn observed<T>(&self, position: Position, value: T) -> ApiResult<Observed<T>> {
        let mut observed = Observed::new(value);
        self.include(position, &mut observed)?;
        Ok(observed)
    }

    /// Records that a part of a result was just read at `position`. Fails if it is older than the client allows.
    pub(crate) fn include<T>(&self, position: Position, observed: &mut Observed<T>) -> ApiResult<()> {
        observed.positions.push(position);
        observed.age = observed.age.max(self.age(position.shard, Millis(0))?);
        Ok(())
    }

    /// Returns the age of a state that this node replaced `outdated` ago. Fails if it is older than the client allows.
    pub(crate) fn age(&self, shard: ShardId, outdated: Millis) -> ApiResult<Option<LastContact>> {
        match self.consistency {
            Consistency::Linearizable => Ok(None),
            Consistency::Stale => {
                let contact = self.shards.node().contact_age(shard);
                check_age(contact.map(|contact| contact + outdated), self.staleness_max).map(Some)
            }
        }
    }
}

/// Returns the freshness of a read that must reflect a write at `position`.
pub(crate) fn after_write(shards: &Shards, position: Position) -> Freshness {
    Freshness::AtLeast { index: position.index, up_to: shards.propose_timeout() }
}

fn check_age(age: Option<Millis>, longest: Option<Millis>) -> ApiResult<LastContact> {
    match (age, longest) {
        (_, None) => Ok(LastContact(age)),
        (Some(age), Some(longest)) if age <= longest => Ok(LastContact(Some(age))),
        (age, Some(_)) => {
            let age = age.map_or_else(|| "at an unknown time".into(), |Millis(ms)| format!("{ms} ms ago"));
            let detail = format!(
                "this node last heard from the leader {age}; send the request to another node, or increase maxStaleness"
            );
            Err(Box::new(Problem::new(Code::TooStale, detail).retry_after(1000)))
        }
    }
}

fn parse_positions(text: &str, shard_count: u16) -> ApiResult<Vec<Position>> {
    let parse = |part: &str| part.trim().parse().ok().filter(|position: &Position| position.shard.0 < shard_count);
    text.split(',').map(parse).collect::<Option<_>>().ok_or_else(|| {
        let detail = format!(
            "minPosition must be <shard>:<term>:<index>, or several of these separated by commas, not {text:?}"
        );
        Box::new(Problem::new(Code::InvalidPosition, detail).field("minPosition"))
    })
}

/// Returns the last index that `positions` have for a shard, or 0.
fn index_in(positions: &[Position], shard: ShardId) -> Index {
    positions.iter().rfind(|position| position.shard == shard).map_or(Index(0), |position| position.index)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn positions_are_found_by_shard() {
        let at =
            |text: &str| parse_positions(text, 4).map(|all| index_in(&all, ShardId(2))).map_err(|problem| problem.code);
        assert_eq!(at("0:7:4211,2:7:998"), Ok(Index(998)));
        assert_eq!(at("1:7:4211"), Ok(Index(0)));
        for bad in ["", "x", "4:1:1", "2:7", "2:7:998,", "2:7:-1"] {
            assert_eq!(at(bad), Err(Code::InvalidPosition), "{bad:?}");
        }
    }

    #[test]
    fn a_read_is_refused_if_contact_is_older_than_asked_for() {
        let checked = |age: Option<u64>, longest: Option<u64>| {
            check_age(age.map(Millis), longest.map(Millis)).map_err(|problem| problem.code)
        };
        for age in [None, Some(0), Some(99)] {
            assert_eq!(checked(age, None), Ok(LastContact(age.map(Millis))));
        }
        assert_eq!(checked(Some(0), Some(0)), Ok(LastContact(Some(Millis(0)))));
        assert_eq!(checked(Some(2_000), Some(2_000)), Ok(LastContact(Some(Millis(2_000)))));
        assert_eq!(checked(Some(2_001), Some(2_000)), Err(Code::TooStale));
        assert_eq!(checked(None, Some(2_000)), Err(Code::TooStale));
    }
}
