//! Cluster events: each event has a timestamp and is written to the log, and the most recent events are kept.
//!
//! The crates `consensus` and `replica` report what happened, without a time. [`raft`] turns these reports into events,
//! and this module adds the stamps: wall time, a sequence number that continues after a restart, and a reading of the
//! hybrid logical clock. Every peer message carries a reading of that clock, so that the events of several nodes can be
//! sorted in causal order.
//!
//! Every event is a log line with the target `raft`. The last [`crate::NodeConfig::events_max`] events are kept in
//! memory and in a small file. A separate thread writes the file ([`file`]). No other thread waits for it; events that
//! it cannot accept are counted.

pub(crate) mod codec;
pub(crate) mod collect;
pub(crate) mod counts;
pub mod cursor;
pub(crate) mod elections;
pub(crate) mod file;
pub(crate) mod members;
pub(crate) mod raft;
pub(crate) mod reminders;
pub mod timeline;
pub(crate) mod value;

use std::borrow::Cow;
use std::collections::VecDeque;
use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::mpsc::{SyncSender, TrySendError};
use std::time::{Instant, SystemTime};

use base::{Incarnation, Mono, ShardId, Term};
use parking_lot::Mutex;
use replica::Role;
use replica::forming::ClusterId;
use tokio::sync::watch;

use crate::events::reminders::Repeats;
pub use crate::events::value::Value;
use crate::http::values::value_json;

/// Maximum number of events that wait to be written to the file. Further events are only counted.
const UNWRITTEN_MAX: usize = 1_024;

/// Severity of an event.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Level {
    /// Details for diagnosis.
    Debug,
    /// Normal operation.
    Info,
    /// Degraded operation that the node handles itself.
    Warn,
    /// An operator must act.
    Error,
}

impl Level {
    /// Name of the level.
    pub const fn name(self) -> &'static str {
        match self {
            Level::Debug => "debug",
            Level::Info => "info",
            Level::Warn => "warn",
            Level::Error => "error",
        }
    }

    /// Returns the level with this name.
    pub fn of_name(name: &str) -> Option<Level> {
        [Level::Debug, Level::Info, Level::Warn, Level::Error].into_iter().find(|level| level.name() == name)
    }
}

/// Name of an event or a field: static, or decoded from a file or a peer message.
pub type Name = Cow<'static, str>;

/// An event on a node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Event {
    /// Time by the node's wall clock, in microseconds since the Unix epoch.
    pub at_micros: u64,
    /// Reading of the hybrid logical clock, which sorts the events of several nodes: see [`Hlc`].
    pub hlc: u64,
    /// Sequence number on the node, continued after a restart.
    pub seq: u64,
    /// Name of the node.
    pub node: String,
    /// The incarnation of its data directory.
    pub node_id: u64,
    /// Cluster of the node at the time of the event, if any.
    pub cluster: Option<ClusterId>,
    /// Random id of the process, new at each start.
    pub boot: u64,
    /// Raft group. Absent: the event concerns the node or the cluster.
    pub group: Option<ShardId>,
    /// The node's term in the group, 0 without one.
    pub term: Term,
    /// The node's Raft role in the group.
    pub role: Option<Role>,
    /// Stable name of the event, for example `raft.election.won`; see docs/operate/cluster-events.md.
    pub name: Name,
    /// Severity.
    pub level: Level,
    /// Description for people.
    pub text: String,
    /// Additional fields.
    pub fields: Vec<(Name, Value)>,
}

impl Event {
    /// Returns the value of a field.
    pub fn field(&self, name: &str) -> Option<&Value> {
        self.fields.iter().find(|(known, _)| known == name).map(|(_, value)| value)
    }

    /// Returns the value of a numeric field.
    pub fn number(&self, name: &str) -> Option<u64> {
        match self.field(name)? {
            Value::Number(number) => Some(*number),
            _ => None,
        }
    }

    /// Returns the value of a text field.
    pub fn text_of(&self, name: &str) -> Option<&str> {
        match self.field(name)? {
            Value::Text(text) => Some(text),
            _ => None,
        }
    }
}

/// An event without timestamps and node data.
#[derive(Clone, Debug)]
pub(crate) struct Draft {
    pub(crate) name: &'static str,
    pub(crate) level: Level,
    pub(crate) text: String,
    pub(crate) group: Option<ShardId>,
    pub(crate) term: Term,
    pub(crate) role: Option<Role>,
    pub(crate) fields: Vec<(&'static str, Value)>,
    /// Whether the event is kept. Otherwise it is only logged.
    pub(crate) kept: bool,
    /// Subject of a repeating condition. Absent: the event does not report a repeating condition.
    pub(crate) repeats: Option<String>,
}

impl Draft {
    pub(crate) fn new(level: Level, name: &'static str, text: impl Into<String>) -> Draft {
        Draft {
            name,
            level,
            text: text.into(),
            group: None,
            term: Term(0),
            role: None,
            fields: Vec::new(),
            kept: true,
            repeats: None,
        }
    }

    /// Marks the event as a report of a repeating condition, identified by the event's name and `subject`. The
    /// condition is logged when it begins and then at doubling intervals, with the number of occurrences. Only the
    /// latest report is kept.
    pub(crate) fn repeats(self, subject: impl Into<String>) -> Draft {
        Draft { repeats: Some(subject.into()), ..self }
    }

    /// Logs the event without keeping it. Use this for periodic events, which would displace others.
    pub(crate) fn unkept(self) -> Draft {
        Draft { kept: false, ..self }
    }

    /// Adds a field.
    pub(crate) fn with(mut self, name: &'static str, value: impl Into<Value>) -> Draft {
        self.fields.push((name, value.into()));
        self
    }

    /// Sets the group, term and role.
    pub(crate) fn of(mut self, group: ShardId, term: Term, role: Role) -> Draft {
        (self.group, self.term, self.role) = (Some(group), term, Some(role));
        self
    }
}

/// A hybrid logical clock: milliseconds since the Unix epoch in the upper 48 bits, a counter in the lower 16 bits. It
/// never goes back, and it is ahead of every reading received from other nodes. An event caused by a message therefore
/// has a later reading than the events before the message.
#[derive(Debug, Default)]
pub(crate) struct Hlc(AtomicU64);

impl Hlc {
    /// Returns a reading that is later than all previous ones.
    pub(crate) fn tick(&self, wall_ms: u64) -> u64 {
        let next = |last: u64| (last + 1).max(wall_ms << 16);
        next(self.0.update(Ordering::Relaxed, Ordering::Relaxed, next))
    }

    /// The last reading.
    pub(crate) fn last(&self) -> u64 {
        self.0.load(Ordering::Relaxed)
    }

    /// Merges a reading from another node. Ignores a reading that is more than `AHEAD_MAX_MS` ahead of this node's wall
    /// clock.
    pub(crate) fn merge(&self, other: u64, wall_ms: u64) {
        if other >> 16 <= wall_ms + AHEAD_MAX_MS {
            self.0.fetch_max(other, Ordering::Relaxed);
        }
    }
}

/// Largest accepted lead of another node's clock, in milliseconds. Without this limit, one wrong clock would
/// permanently advance all others.
const AHEAD_MAX_MS: u64 = 60_000;

/// Microseconds since 1970.
pub(crate) fn wall_micros() -> u64 {
    SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default().as_micros() as u64
}

/// The node that creates the events.
#[derive(Clone, Debug, Default)]
pub(crate) struct Emitter {
    pub(crate) node: String,
    pub(crate) id: u64,
    pub(crate) boot: u64,
}

/// The events of this node.
pub(crate) struct Events {
    who: Emitter,
    pub(crate) hlc: Hlc,
    ring: Mutex<Ring>,
    /// Maximum number of events to keep.
    max: usize,
    /// Sequence number of the last event. Streams subscribe to it.
    last: watch::Sender<u64>,
    /// Number of events that were not written to the file because its queue was full.
    lost: AtomicU64,
    started: Instant,
}

#[derive(Default)]
struct Ring {
    next_seq: u64,
    cluster: Option<ClusterId>,
    kept: VecDeque<Arc<Event>>,
    file: Option<SyncSender<Arc<Event>>>,
    repeats: Repeats,
}

/// When the ring is full, events with the same name occupy at most 1/`PART_OF_ONE_NAME` of it, so that a frequent event
/// does not displace the elections.
const PART_OF_ONE_NAME: usize = 3;

impl Ring {
    /// Adds an event. Beyond `max` events, removes an old one.
    fn keep(&mut self, event: &Arc<Event>, max: usize) {
        self.kept.push_back(event.clone());
        if self.kept.len() > max {
            let is_like = |other: &Arc<Event>| other.name == event.name;
            let is_noisy = self.kept.iter().filter(|other| is_like(other)).count() > max / PART_OF_ONE_NAME;
            let oldest = if is_noisy { self.kept.iter().position(is_like) } else { None };
            self.kept.remove(oldest.unwrap_or(0));
        }
    }

    /// Removes the event with the sequence number `seq`, if it is still kept.
    fn remove(&mut self, seq: u64) {
        if let Ok(place) = self.kept.binary_search_by_key(&seq, |event| event.seq) {
            self.kept.remove(place);
        }
    }
}

impl Events {
    /// Creates the event log and continues the sequence numbers of the events in `kept`.
    pub(crate) fn new(who: Emitter, kept: Vec<Event>, max: usize) -> Events {
        let next_seq = kept.last().map_or(1, |last| last.seq + 1);
        let hlc = Hlc::default();
        hlc.0.store(kept.iter().map(|event| event.hlc).max().unwrap_or_default(), Ordering::Relaxed);
        let kept = kept.into_iter().map(Arc::new).collect();
        let ring = Mutex::new(Ring { next_seq, kept, ..Ring::default() });
        let last = watch::Sender::new(next_seq - 1);
        let lost = AtomicU64::new(0);
        let started = Instant::now();
        Events { who, hlc, ring, max, last, lost, started }
    }

    /// Opens the queue from which [`file`] takes the events that it writes to the file.
    pub(crate) fn to_file(&self) -> std::sync::mpsc::Receiver<Arc<Event>> {
        let (sender, receiver) = std::sync::mpsc::sync_channel(UNWRITTEN_MAX);
        self.ring.lock().file = Some(sender);
        receiver
    }

    /// Closes the queue of the file. The thread that writes the file then ends.
    pub(crate) fn close(&self) {
        self.ring.lock().file = None;
    }

    pub(crate) fn joined(&self, cluster: ClusterId) {
        self.ring.lock().cluster = Some(cluster);
    }

    /// Stamps an event, logs it and, if `kept` is set, keeps it. Never waits for the disk.
    pub(crate) fn emit(&self, mut draft: Draft) {
        let at_micros = wall_micros();
        let mut ring = self.ring.lock();
        if let Some(subject) = draft.repeats.take() {
            let now = Mono(self.started.elapsed().as_millis() as u64);
            let seq = if draft.kept { ring.next_seq } else { 0 };
            let Some(again) = ring.repeats.on(now, (draft.name, subject), seq) else { return };
            if again.times > 1 {
                draft.text += &format!(" ({} times in {} s)", again.times, again.lasts.0 / 1_000);
                draft = draft.with("times", again.times).with("durationMs", again.lasts.0);
            }
            ring.remove(again.replaces);
        }
        let mut event = Event {
            at_micros,
            hlc: self.hlc.tick(at_micros / 1_000),
            seq: ring.next_seq,
            node: self.who.node.clone(),
            node_id: self.who.id,
            cluster: ring.cluster,
            boot: self.who.boot,
            group: draft.group,
            term: draft.term,
            role: draft.role,
            name: draft.name.into(),
            level: draft.level,
            text: draft.text,
            fields: draft.fields.into_iter().map(|(name, value)| (name.into(), value)).collect(),
        };
        if !draft.kept {
            event.seq = 0;
            drop(ring);
            return log(&event);
        }
        let event = Arc::new(event);
        ring.next_seq += 1;
        ring.keep(&event, self.max);
        if let Some(file) = &ring.file
            && let Err(TrySendError::Full(_)) = file.try_send(event.clone())
        {
            self.lost.fetch_add(1, Ordering::Relaxed);
        }
        drop(ring);
        self.last.send_replace(event.seq);
        log(&event);
    }

    /// Returns the last `max` events after `seq` that match `wanted`, oldest first.
    pub(crate) fn after(&self, seq: u64, max: usize, wanted: impl Fn(&Event) -> bool) -> Vec<Arc<Event>> {
        let ring = self.ring.lock();
        let newest = ring.kept.iter().rev().take_while(|event| event.seq > seq);
        let mut found: Vec<Arc<Event>> = newest.filter(|event| wanted(event)).take(max).cloned().collect();
        drop(ring);
        found.reverse();
        found
    }

    /// Returns the events after the reading `after` of the hybrid logical clock, oldest first.
    pub(crate) fn later(&self, after: u64) -> Vec<Arc<Event>> {
        let ring = self.ring.lock();
        // The lock guarantees that the readings in the ring increase.
        let mut found: Vec<Arc<Event>> =
            ring.kept.iter().rev().take_while(|event| event.hlc > after).cloned().collect();
        drop(ring);
        found.reverse();
        found
    }

    /// Subscribes to the sequence number of the last event.
    pub(crate) fn changes(&self) -> watch::Receiver<u64> {
        self.last.subscribe()
    }

    /// Number of events that were not written to the file because its queue was full.
    pub(crate) fn lost(&self) -> u64 {
        self.lost.load(Ordering::Relaxed)
    }
}

/// Name of a Raft role.
pub fn role_name(role: Role) -> &'static str {
    match role {
        Role::Follower => "follower",
        Role::PreCandidate => "pre-candidate",
        Role::Candidate => "candidate",
        Role::Leader => "leader",
    }
}

/// Writes an event to the log. The additional fields form one log field, `own`, with two formats: `{}` is text, and
/// `{:#}` is the members of a JSON object, each with a leading comma.
fn log(event: &Event) {
    macro_rules! line {
        ($macro:ident, $target:literal) => {
            tracing::$macro!(
                target: $target,
                event = &*event.name,
                node = &*event.node,
                nodeId = %Incarnation(event.node_id),
                clusterId = event.cluster.map(tracing::field::display),
                boot = %Incarnation(event.boot),
                group = event.group.map(|group| group.0),
                term = event.group.map(|_| event.term.0),
                role = event.role.map(role_name),
                seq = (event.seq > 0).then_some(event.seq),
                hlc = event.hlc,
                own = %LogFields(&event.fields),
                "{}",
                event.text
            )
        };
    }
    match event.level {
        // These lines never end, so a filter can hide them and keep the other debug lines.
        Level::Debug if &*event.name == "cluster.health.report" => line!(debug, "raft::health"),
        Level::Debug => line!(debug, "raft"),
        Level::Info => line!(info, "raft"),
        Level::Warn => line!(warn, "raft"),
        Level::Error => line!(error, "raft"),
    }
}

/// The additional fields of an event in the log.
struct LogFields<'a>(&'a [(Name, Value)]);

impl fmt::Display for LogFields<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let is_json = f.alternate();
        for (place, (name, value)) in self.0.iter().enumerate() {
            match (is_json, place) {
                (true, _) => write!(f, ",{name:?}:")?,
                (false, 0) => write!(f, "{name}=")?,
                (false, _) => write!(f, " {name}=")?,
            }
            match value {
                value if is_json => write!(f, "{}", value_json(value))?,
                Value::Number(number) => write!(f, "{number}")?,
                Value::Flag(flag) => write!(f, "{flag}")?,
                Value::Text(text) => write!(f, "{text:?}")?,
                Value::List(texts) => write!(f, "{:?}", texts.join(","))?,
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Goal: a repeating condition is kept once, and a very frequent event does not displace the elections.
    #[test]
    fn one_noisy_kind_does_not_push_elections_out() {
        let events = Events::new(Emitter::default(), Vec::new(), 12);
        let won = || Draft::new(Level::Info, "raft.election.won", "election won");
        (0..4).for_each(|_| events.emit(won()));
        let refused = |from: &str| Draft::new(Level::Warn, "raft.peer.rejected", "expired").repeats(from);
        (0..1_000).for_each(|_| events.emit(refused("b")));
        let kept = || -> Vec<String> {
            events.after(0, usize::MAX, |_| true).iter().map(|event| event.name.to_string()).collect()
        };
        let expected = [["raft.election.won"; 4].as_slice(), &["raft.peer.rejected"]].concat();
        assert_eq!(kept(), expected);
        (0..1_000).for_each(|number| events.emit(refused(&number.to_string())));
        let kept = kept();
        assert_eq!(kept.len(), 12);
        assert_eq!(kept[..5], expected[..]);
    }

    /// Goal: additional fields are valid as text and as members of a JSON object, whatever characters they contain.
    #[test]
    fn own_fields_are_text_and_json() {
        let fields: Vec<(Name, Value)> = vec![
            ("tally".into(), 2_u64.into()),
            ("granted".into(), true.into()),
            ("from".into(), "a \"b\"\n\\".into()),
            ("votesFrom".into(), vec!["a".to_owned(), "b".to_owned()].into()),
        ];
        let own = LogFields(&fields);
        assert_eq!(own.to_string(), r#"tally=2 granted=true from="a \"b\"\n\\" votesFrom="a,b""#);
        let json: serde_json::Value = serde_json::from_str(&format!("{{{}}}", &format!("{own:#}")[1..])).expect("JSON");
        assert_eq!(json["from"], "a \"b\"\n\\");
        assert_eq!((&json["tally"], &json["votesFrom"][1]), (&2.into(), &"b".into()));
        assert_eq!(format!("{:#}", LogFields(&[])), "");
    }
}
