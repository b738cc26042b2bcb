//! Past events, elections and timelines of the cluster over HTTP.

use base::ShardId;
use base::machine::StateMachine;
use replica::Election;
use serde_json::Value as Json;

use crate::events::cursor::Cursor;
use crate::events::{Event, Level, timeline, wall_micros};
use crate::handle::Handle;
use crate::http::answers::HttpAnswer;
use crate::http::elections::{ElectionView, ElectionsView, TimelineView, ToldView, event_json};

/// Default for the number of events in one response.
const EVENTS_MAX: usize = 10_000;

/// Filters from the query string.
#[derive(Clone, Debug, Default)]
pub(super) struct Filters {
    /// Returns only events after this cursor.
    after: Cursor,
    /// Returns only events whose name begins with this prefix.
    kind: Option<String>,
    group: Option<u16>,
    term: Option<u64>,
    level: Option<Level>,
    node: Option<String>,
    /// Returns only the last `last` items.
    pub(super) last: Option<usize>,
    /// Returns only items younger than this, in milliseconds.
    since_ms: Option<u64>,
}

impl Filters {
    pub(super) fn of(query: &str) -> Result<Filters, &'static str> {
        let mut filters = Filters::default();
        for pair in query.split('&').filter(|pair| !pair.is_empty()) {
            let (name, value) = pair.split_once('=').unwrap_or((pair, ""));
            let number = || value.parse::<u64>();
            match name {
                "after" => filters.after = Cursor::parse(value).ok_or("after must be the hlc or the id of an event")?,
                "type" => filters.kind = Some(value.into()),
                "group" => filters.group = Some(value.parse().map_err(|_| "group must be a number")?),
                "term" => filters.term = Some(number().map_err(|_| "term must be a number")?),
                "level" => {
                    filters.level = Some(Level::of_name(value).ok_or("level must be debug, info, warn or error")?)
                }
                "node" => filters.node = Some(value.into()),
                "last" => filters.last = Some(value.parse().map_err(|_| "last must be a number")?),
                "since" => {
                    filters.since_ms =
                        Some(milliseconds(value).ok_or("since must be a duration, such as 90s, 10m or 1h")?)
                }
                _ => {}
            }
        }
        Ok(filters)
    }

    /// The cursor after which events match `after` and `since`.
    pub(super) fn cursor(&self) -> Cursor {
        let since = self.since_ms.map_or(0, |since| (wall_micros() / 1_000).saturating_sub(since) << 16);
        self.after.clone().not_before(since)
    }

    /// The lower bound for elections, as a reading of the hybrid logical clock.
    fn from(&self) -> u64 {
        self.cursor().of(0)
    }

    /// Continues after `cursor` and drops the initial limits: the client has already received everything before it.
    pub(super) fn go_on(&mut self, cursor: Cursor) {
        (self.after, self.since_ms, self.last) = (cursor, None, None);
    }

    pub(super) fn wants(&self, event: &Event) -> bool {
        self.kind.as_ref().is_none_or(|kind| event.name.starts_with(kind.as_str()))
            && self.group.is_none_or(|group| event.group == Some(ShardId(group)))
            && self.term.is_none_or(|term| event.group.is_some() && event.term.0 == term)
            && self.level.is_none_or(|level| event.level >= level)
            && self.node.as_ref().is_none_or(|node| event.node == *node)
    }
}

fn milliseconds(text: &str) -> Option<u64> {
    let digits = text.find(|letter: char| !letter.is_ascii_digit())?;
    let factor = match &text[digits..] {
        "ms" => 1,
        "s" => 1_000,
        "m" => 60_000,
        "h" => 3_600_000,
        "d" => 86_400_000,
        _ => return None,
    };
    text[..digits].parse::<u64>().ok()?.checked_mul(factor)
}

/// Answers `GET` for `/cluster/events`, `/cluster/elections` and `/cluster/timeline`. Returns `None` for any other
/// path. `query`: the part of the URL after the question mark. Events and timelines include those of the other nodes,
/// with a timeout of one second.
pub async fn look_back<S: StateMachine>(handle: &Handle<S>, path: &str, query: &str) -> Option<HttpAnswer> {
    let filters = match Filters::of(query) {
        Ok(filters) => filters,
        Err(problem) => return Some(HttpAnswer::refused(400, "invalid_field", problem)),
    };
    Some(match path.trim_end_matches('/') {
        "/cluster/events" => {
            let (events, missing) = handle.collect_events_behind(&filters.cursor()).await;
            let mut events: Vec<Json> = events.iter().filter(|event| filters.wants(event)).map(event_json).collect();
            events.drain(..events.len().saturating_sub(filters.last.unwrap_or(EVENTS_MAX)));
            let mut answer = HttpAnswer::lines(&events);
            answer.missing = missing;
            answer
        }
        "/cluster/elections" => {
            let elections = ElectionsView { elections: views(&filters, &recorded(handle, &filters)) };
            HttpAnswer::json(200, &elections)
        }
        "/cluster/timeline" => HttpAnswer::json(200, &timeline_of(handle, &filters).await),
        _ => return None,
    })
}

/// The recorded elections that match `filters`, ordered by the time of the victory.
pub(super) fn recorded<S: StateMachine>(handle: &Handle<S>, filters: &Filters) -> Vec<(ShardId, Election)> {
    let from_ms = filters.from() >> 16;
    let mut all = Vec::new();
    for group in (0..handle.identity().shards).map(ShardId) {
        if filters.group.is_some_and(|wanted| wanted != group.0) {
            continue;
        }
        let of_group = handle.elections(group);
        let wanted = |election: &&Election| {
            election.won_at.0 >= from_ms && filters.term.is_none_or(|term| term == election.term.0)
        };
        all.extend(of_group.iter().filter(wanted).map(|election| (group, election.clone())));
    }
    all.sort_by_key(|(group, election)| (election.won_at, *group, election.term));
    all
}

pub(super) fn views(filters: &Filters, elections: &[(ShardId, Election)]) -> Vec<ElectionView> {
    let skipped = elections.len().saturating_sub(filters.last.unwrap_or(usize::MAX));
    elections[skipped..].iter().map(|(group, election)| ElectionView::of(*group, election)).collect()
}

async fn timeline_of<S: StateMachine>(handle: &Handle<S>, filters: &Filters) -> TimelineView {
    let (events, missing) = handle.collect_events(0).await;
    let elections = timelines(handle, filters, &events).into_iter().map(|(_, timeline)| timeline).collect();
    TimelineView { elections, missing }
}

/// The elections that match `filters`, each with its events and the reading of the hybrid logical clock at the victory.
/// `events` are merged with [`timeline::merged`].
pub(super) fn timelines<S: StateMachine>(
    handle: &Handle<S>,
    filters: &Filters,
    events: &[Event],
) -> Vec<(u64, ToldView)> {
    let from = filters.from();
    let last = filters.last.unwrap_or(usize::MAX);
    let mut all = Vec::new();
    for group in (0..handle.identity().shards).map(ShardId) {
        if filters.group.is_some_and(|wanted| wanted != group.0) {
            continue;
        }
        let records = handle.elections(group);
        all.extend(timeline::elections(group, records.iter(), events));
    }
    let began = |timeline: &timeline::ElectionEvents| match (&timeline.election, timeline.events.last()) {
        (Some(election), _) => election.won_at.0 << 16,
        (None, Some(event)) => event.hlc,
        (None, None) => 0,
    };
    all.retain(|timeline| began(timeline) >= from && filters.term.is_none_or(|term| term == timeline.term));
    all.sort_by_key(|timeline| (began(timeline), timeline.group, timeline.term));
    all.drain(..all.len().saturating_sub(last));
    let of_node = |event: &&Event| {
        let node = filters.node.as_ref().is_none_or(|node| event.node == *node);
        node && filters.level.is_none_or(|level| event.level >= level)
    };
    let view = |timeline: &timeline::ElectionEvents| ToldView {
        election: timeline.election.as_ref().map(|election| ElectionView::of(timeline.group, election)),
        group: timeline.group.0,
        term: timeline.term,
        events: timeline.events.iter().filter(of_node).map(event_json).collect(),
    };
    all.iter().map(|timeline| (began(timeline), view(timeline))).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Goal: invalid values are rejected, and unknown parameters are ignored.
    #[test]
    fn a_query_is_read_or_refused() {
        let filters = Filters::of("last=2&since=10m&group=0&level=debug&color=red").expect("it is understood");
        assert_eq!(
            (filters.last, filters.since_ms, filters.group, filters.level),
            (Some(2), Some(600_000), Some(0), Some(Level::Debug))
        );
        for wrong in ["last=x", "since=10", "since=m", "level=loud", "group=70000", "after=now"] {
            assert!(Filters::of(wrong).is_err(), "{wrong}");
        }
    }
}
