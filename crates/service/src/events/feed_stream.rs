//! The stream of a tenant's events, from this node's feed.

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use api::v1::resources::Gap;
use base::{Position, ShardId};
use observe::feed::{EventPosition, EventsAfter, Feed};
use queue::events::read;
use tokio::time::{Instant, sleep, sleep_until};

use crate::events::event::Event;
use crate::events::feed_cursor::{FeedCursor, Progress};
use crate::events::selection::Selection;

/// The server closes a stream when more events than this wait for the client. The client can reconnect to receive them.
const WAITING_MAX: usize = 1_000;

/// Maximum number of events in a piece.
const PIECE_MAX: usize = 100;

/// Maximum number of feed chunks to search for one piece.
const CHUNKS_MAX: usize = 8;

/// Delay after new events, so that the events of this time are sent together.
const TOGETHER: Duration = Duration::from_millis(5);

/// A stream of a tenant's events.
pub struct FeedStream {
    feed: Arc<Feed>,
    cursor: FeedCursor,
    selection: Selection,
    /// The client has received all existing events. From then on, `WAITING_MAX` applies.
    is_live: bool,
}

impl FeedStream {
    /// Returns a stream of the events after `known`, and of the future events of the shards that it does not name.
    pub(super) fn start(
        feed: Arc<Feed>,
        selection: Selection,
        shards: impl Iterator<Item = ShardId>,
        known: Option<&FeedCursor>,
    ) -> FeedStream {
        let progress = |shard: ShardId| {
            let known = known.and_then(|known| known.0.get(&shard).copied());
            (shard, known.or_else(|| feed.last(shard).map(Progress::EventsAfter)).unwrap_or(Progress::First))
        };
        let cursor = FeedCursor(shards.map(progress).collect());
        FeedStream { feed, cursor, selection, is_live: false }
    }

    /// Returns the id from which a client resumes at the current place.
    pub fn id(&self) -> String {
        self.cursor.to_string()
    }

    /// Returns the next events, or none after `patience`.
    pub async fn next(&mut self, patience: Duration) -> Vec<Event> {
        let deadline = Instant::now() + patience;
        loop {
            let feed = self.feed.clone();
            let mut grown = pin!(feed.grown());
            grown.as_mut().enable();
            let (events, has_more) = self.piece();
            if !events.is_empty() {
                return events;
            }
            if has_more {
                tokio::task::yield_now().await;
                continue;
            }
            self.is_live = true;
            tokio::select! {
                () = grown => sleep(TOGETHER).await,
                () = sleep_until(deadline) => return Vec::new(),
            }
        }
    }

    /// Completes when too many events wait for the client.
    pub async fn overflows(&self) {
        loop {
            let mut grown = pin!(self.feed.grown());
            grown.as_mut().enable();
            if self.is_live && self.waiting() > WAITING_MAX {
                return;
            }
            grown.await;
            sleep(TOGETHER).await;
        }
    }

    /// Returns the next events, and whether there may be more of them.
    fn piece(&mut self) -> (Vec<Event>, bool) {
        if self.skip_gaps() {
            return (vec![Event::new("gap", self.id(), &Gap { oldest: self.id(), lost: true })], true);
        }
        let (mut events, mut chunks) = (Vec::new(), 0);
        for shard in self.cursor.0.keys().copied().collect::<Vec<_>>() {
            while let Some(Progress::EventsAfter(at)) = self.cursor.0.get(&shard).copied()
                && let Some(EventsAfter::Chunk(chunk)) = self.feed.behind(shard, at)
            {
                if events.len() >= PIECE_MAX || chunks == CHUNKS_MAX {
                    return (events, true);
                }
                chunks += 1;
                for entry in chunk.entries() {
                    for (event, place) in read(shard, entry.events).zip(entry.first..) {
                        let here = EventPosition { index: entry.index, place, ..at };
                        if here <= at || events.len() >= PIECE_MAX {
                            continue;
                        }
                        self.cursor.0.insert(shard, Progress::EventsAfter(here));
                        // This node encoded the events, so they decode.
                        let Ok(event) = event else { continue };
                        if self.selection.includes(&event) {
                            let position = Position { shard, term: entry.term, index: entry.index };
                            let id = self.cursor.to_string();
                            events.push(Event::of(&event, position, id, &self.selection.principal));
                        }
                    }
                }
            }
        }
        (events, false)
    }

    /// Moves the cursor forward to the oldest known event in each shard where the client asks for older ones. Returns
    /// whether the client has missed events.
    fn skip_gaps(&mut self) -> bool {
        let mut is_missing = false;
        for (shard, place) in &mut self.cursor.0 {
            let known = self.feed.oldest(*shard);
            match (*place, known) {
                (Progress::First, Some(oldest)) => *place = Progress::EventsAfter(oldest),
                (Progress::Lost, Some(oldest)) => {
                    is_missing = true;
                    *place = Progress::EventsAfter(oldest);
                }
                (Progress::EventsAfter(at), Some(oldest)) if at.life != oldest.life || at < oldest => {
                    is_missing = true;
                    *place = Progress::EventsAfter(oldest);
                }
                _ => {}
            }
        }
        is_missing
    }

    /// Number of events that wait for the client. Stops counting above `WAITING_MAX`.
    fn waiting(&self) -> usize {
        let mut waiting = 0;
        for (shard, place) in &self.cursor.0 {
            let Progress::EventsAfter(mut at) = *place else { continue };
            while let Some(EventsAfter::Chunk(chunk)) = self.feed.behind(*shard, at) {
                for entry in chunk.entries() {
                    let events = read(*shard, entry.events).zip(entry.first..);
                    let later =
                        events.filter(|(_, place)| EventPosition { index: entry.index, place: *place, ..at } > at);
                    waiting += later
                        .filter(|(event, _)| event.as_ref().is_ok_and(|event| self.selection.includes(event)))
                        .count();
                }
                at = chunk.last(at.life);
                if waiting > WAITING_MAX {
                    return waiting;
                }
            }
        }
        waiting
    }
}
