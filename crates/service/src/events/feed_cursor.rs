//! The id of an event in the stream of a tenant.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use base::{Index, ShardId};
use observe::feed::EventPosition;

/// The last event of a shard that a client has received.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Progress {
    /// The feed had no events of the shard when the stream started. The client receives all of them.
    First,
    /// The client has no position in the shard, and may have missed events.
    Lost,
    /// The client has received all events up to this one.
    EventsAfter(EventPosition),
}

/// The client's position in a stream: `<shard>:<life>:<index>:<place>` for each shard, or `<shard>:-` if the position
/// is unknown.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct FeedCursor(pub(super) BTreeMap<ShardId, Progress>);

impl fmt::Display for FeedCursor {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (number, (shard, place)) in self.0.iter().enumerate() {
            let comma = if number > 0 { "," } else { "" };
            match place {
                Progress::First | Progress::Lost => write!(f, "{comma}{}:-", shard.0)?,
                Progress::EventsAfter(EventPosition { life, index, place }) => {
                    write!(f, "{comma}{}:{life:04x}:{index}:{place}", shard.0)?;
                }
            }
        }
        Ok(())
    }
}

impl FeedCursor {
    /// Parses the id of an event. The id must include all of `shards`, and may include others.
    pub(super) fn parse(text: &str, shards: &BTreeSet<ShardId>) -> Option<FeedCursor> {
        let mut places = BTreeMap::new();
        for part in text.split(',') {
            let (shard, place) = part.split_once(':')?;
            let mut numbers = place.split(':');
            let place = if place == "-" {
                Progress::Lost
            } else {
                let life = u16::from_str_radix(numbers.next()?, 16).ok()?;
                let index = Index(numbers.next()?.parse().ok()?);
                Progress::EventsAfter(EventPosition { life, index, place: numbers.next()?.parse().ok()? })
            };
            if place != Progress::Lost && numbers.next().is_some() {
                return None;
            }
            places.insert(ShardId(shard.parse().ok()?), place);
        }
        let has_all = shards.iter().all(|shard| places.contains_key(shard));
        has_all.then_some(FeedCursor(places))
    }
}
