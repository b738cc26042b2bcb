//! Records changes as events for subscribers, and in the histories of tasks.

use std::ops::Range;
use std::sync::Arc;

use base::codec::{Malformed, Write};
use base::rng::mix;
use base::{Incarnation, Millis, ScheduleTime};

use crate::format::events::{EventBuffer, PAUSED, POLICY, RESUMED, TASK};
use crate::format::fields::put_id;
use crate::format::history::{Creation, History};
use crate::format::record::RecordPlace;
use crate::state::extras::Extras;
use crate::state::queue::QueueName;
use crate::state::task::Slot;
use crate::task::store::TaskStore;
use crate::types::bulk::operation_text;
use crate::types::events::{EntryEvents, Queue};
use crate::types::failure::{ErrorDetails, cut_middle, history_stack_bytes_max};
use crate::types::history::{Actor, Entry, HistoryKind, REASON_BYTES_MAX};
use crate::types::id::{TaskId, TaskKey};
use crate::types::signal::{Signal, Transition};
use crate::types::task::TaskView;
use crate::types::task_state::State;

/// Number of signals that are searched for one that a new signal can join.
const JOINED_WITHIN: usize = 16;

/// Size up to which the events of several operations are joined, in bytes.
const JOINED_BYTES_MAX: usize = 1 << 10;

/// Details of a change for the history of a task.
#[derive(Default)]
pub(crate) struct HistoryNote<'a> {
    pub(crate) from: Option<State>,
    pub(crate) to: Option<State>,
    /// The worker that holds the task or requested the change.
    pub(crate) worker: &'a str,
    /// The process of the attempt that ends, see [`TaskStore::recorded_instance`].
    pub(crate) instance: Option<Arc<str>>,
    pub(crate) attempt: u32,
    pub(crate) reason: &'a str,
    /// The details of a failure. With them, even with empty ones, a long reason loses its middle instead of its end.
    pub(crate) details: Option<ErrorDetails<'a>>,
    pub(crate) delay: Option<Millis>,
    pub(crate) lease: Option<Millis>,
}

impl TaskStore {
    /// Records a change of a live task: emits an event and appends an entry to the task's history. Called directly
    /// before or after the change.
    pub(crate) fn note(&mut self, slot: Slot, what: HistoryKind, note: &HistoryNote<'_>) {
        self.save(slot);
        let by_operation = self.originator.operation.map(|id| operation_text(&id));
        let reason = by_operation.as_deref().unwrap_or(note.reason);
        let (short_reason, short_stack);
        let (reason, details) = match note.details {
            None => (&reason[..reason.floor_char_boundary(REASON_BYTES_MAX)], ErrorDetails::default()),
            Some(details) => {
                let used = self.tasks.get(slot).history().len();
                short_reason = cut_middle(reason, REASON_BYTES_MAX);
                short_stack = cut_middle(details.stack, history_stack_bytes_max(used, self.policy.error_bytes_max));
                (&*short_reason, ErrorDetails { stack: &short_stack, ..details })
            }
        };
        let entry = Entry {
            what,
            index: self.entry.index,
            at: self.clocks.schedule,
            actor: self.originator.actor,
            worker: if self.originator.actor == Actor::Worker { note.worker } else { "" },
            instance: note.instance.as_deref().unwrap_or_default(),
            from: note.from,
            to: note.to,
            attempt: note.attempt,
            reason,
            details,
            delay: note.delay,
            lease: note.lease,
            count: 1,
        };
        let task = self.tasks.get(slot);
        let queue = task.queue;
        let key = task.key;
        let created_at = task.created_at;
        let (id, queue) = (self.id(key), self.tasks.queue(queue));
        let encoded = put_task_event(&mut self.events, (&queue.tenant, &queue.command), id, created_at, &entry);
        let entries_max = self.policy.history_entries_max;
        let has_history = !task.history().is_empty();
        if self.is_conserving
            && note.from == Some(State::Leased)
            && matches!(note.to, Some(State::Ready | State::Delayed))
        {
            self.tasks.change_extras(slot, |extras| extras.change_reports(|reports| reports.progress = None));
        }
        // The task itself contains the data of its creation.
        if what != HistoryKind::Created && (entries_max > 0 || has_history) {
            let since = (TaskKey(key).index(), created_at);
            let encoded = &self.events.bytes[encoded];
            let is_conserving = self.is_conserving && entries_max > 0;
            self.tasks.change_extras(slot, |extras| match is_conserving {
                true => conserve(extras, entry, since, entries_max),
                false => extras.history.push(entry, encoded, since, entries_max),
            });
        }
    }

    /// Returns the process that holds a task, for the entry that ends its attempt. Completions have none, so that tasks
    /// without a failure take no more space.
    pub(crate) fn recorded_instance(&self, slot: Slot) -> Option<Arc<str>> {
        self.tasks.get(slot).lease().filter(|_| self.records_instances)?.instance()
    }

    /// Like [`TaskStore::note`], for an ended task, which stays in `state`. Replaces its record by `task` with the
    /// longer history.
    pub(crate) fn note_ended(
        &mut self,
        task: &mut TaskView,
        place: RecordPlace,
        what: HistoryKind,
        state: State,
        reason: &str,
    ) -> Result<(), Malformed> {
        let since = (task.id.key.index(), task.created_at);
        let mut history = History::read(&task.history, since)?;
        let entry = Entry::new(what, self.entry.index, self.clocks.schedule, self.originator.actor);
        let entry = Entry { from: Some(state), to: Some(state), attempt: task.attempts, reason, ..entry };
        let id = self.id(task.id.key.0);
        let encoded = put_task_event(&mut self.events, (&task.tenant, &task.command), id, task.created_at, &entry);
        history.push(entry, &self.events.bytes[encoded], since, self.policy.history_entries_max);
        task.history = history.into_bytes();
        self.replace_record(task, place.slice, place.table);
        Ok(())
    }

    /// Reports the transition of a task in `queue`. Most tasks of a request have equal ones, which share a signal.
    pub(crate) fn count_transition(&mut self, queue: u32, transition: Transition) {
        let queue = self.tasks.queue(queue);
        let mut recent = self.effects.signals.iter_mut().rev().take(JOINED_WITHIN);
        if let Some(Signal::Tasks { tenant, command, transition: last, count }) =
            recent.find(|signal| !matches!(signal, Signal::Events(_)))
            && (&*tenant, &*command, *last) == (&queue.tenant, &queue.command, transition)
        {
            *count += 1;
        } else {
            let (tenant, command) = (queue.tenant.clone(), queue.command.clone());
            self.signal(Signal::Tasks { tenant, command, transition, count: 1 });
        }
    }

    /// Begins an entry. The events before the state was restored are unknown.
    pub(crate) fn begin_events(&mut self) {
        self.events.place = 0;
        if !std::mem::replace(&mut self.events.has_begun, true) {
            let incarnation = Incarnation(self.ids.incarnation());
            self.effects.signals.push(Signal::Begun { shard: self.ids.shard, index: self.entry.index, incarnation });
        }
    }

    /// Emits the events since the previous call. They join the entry's earlier events if those are among the last
    /// signals, which saves an allocation and the observers' work for each operation.
    pub(super) fn flush_events(&mut self) {
        let count = std::mem::take(&mut self.events.count);
        if count == 0 {
            return;
        }
        let (shard, index) = (self.ids.shard, self.entry.index);
        let earlier = self.effects.signals.iter_mut().rev().take(JOINED_WITHIN).find_map(|signal| match signal {
            Signal::Events(events) => Some(events),
            _ => None,
        });
        let earlier = earlier.filter(|earlier| earlier.bytes.len() + self.events.bytes.len() <= JOINED_BYTES_MAX);
        match earlier.filter(|earlier| (earlier.shard, earlier.index) == (shard, index)) {
            Some(earlier) => {
                earlier.count += count;
                earlier.bytes.append(&mut self.events.bytes);
            }
            None => {
                let (term, at, first) = (self.entry.term, self.clocks.schedule, self.events.place);
                let bytes = std::mem::replace(&mut self.events.bytes, Vec::with_capacity(JOINED_BYTES_MAX));
                self.effects.signals.push(Signal::Events(EntryEvents { shard, index, term, at, first, count, bytes }));
            }
        }
        self.events.place += count;
    }

    /// Adds an event for a deleted task.
    pub(crate) fn emit_deleted(&mut self, queue: &QueueName, key: u64, from: Option<State>) {
        let reason = self.originator.operation.map(|id| operation_text(&id)).unwrap_or_default();
        let index = self.entry.index;
        let at = self.clocks.schedule;
        let entry =
            Entry { from, reason: &reason, ..Entry::new(HistoryKind::Deleted, index, at, self.originator.actor) };
        let id = self.id(key);
        put_task_event(&mut self.events, (&queue.tenant, &queue.command), id, ScheduleTime(0), &entry);
    }

    pub(crate) fn emit_paused(&mut self, queue: u32, by: &str, reason: &str, until: Option<ScheduleTime>) {
        let event = Queue { at: self.clocks.schedule, actor: self.originator.actor, by, reason, until };
        self.emit_of_queue(PAUSED, queue, |bytes| event.put(bytes));
    }

    /// Adds an event for a queue whose policy was set. `version` is 0 if it was removed.
    pub(crate) fn emit_policy(&mut self, queue: u32, by: &str, version: u64) {
        let event = Queue { at: self.clocks.schedule, actor: self.originator.actor, by, reason: "", until: None };
        self.emit_of_queue(POLICY, queue, |bytes| {
            event.put(bytes);
            bytes.put_varint(version);
        });
    }

    pub(crate) fn emit_resumed(&mut self, queue: u32) {
        let event = Queue { at: self.clocks.schedule, actor: self.originator.actor, by: "", reason: "", until: None };
        self.emit_of_queue(RESUMED, queue, |bytes| event.put(bytes));
    }

    /// Only the home reports the events of a spread queue, so that subscribers get each once.
    fn emit_of_queue(&mut self, kind: u8, queue: u32, put: impl FnOnce(&mut Vec<u8>)) {
        let queue = self.tasks.queue(queue);
        if !queue.is_mirror() {
            self.events.put(kind, &queue.tenant, &queue.command, put);
        }
    }
}

/// Records an entry within the reserve of its task. What waits again is no larger than before its attempt.
fn conserve(extras: &mut Extras, mut entry: Entry<'_>, since: Creation, entries_max: u32) {
    match (entry.from, entry.to) {
        (Some(State::Leased), Some(State::Ready | State::Delayed)) => {
            return extras.history.only_count(since, Some(State::Leased));
        }
        _ if entry.what == HistoryKind::Ready && !extras.history.is_empty() => {
            return extras.history.only_count(since, None);
        }
        // The record has the error too.
        (_, Some(State::Dead | State::Failed)) => (entry.reason, entry.details) = Default::default(),
        _ => {}
    }
    let mut encoded = Vec::new();
    entry.put(since, &mut encoded);
    extras.history.push(entry, &encoded, since, entries_max);
}

/// Adds an event for a task of this queue. Returns the position of the encoded history entry.
fn put_task_event(
    events: &mut EventBuffer,
    (tenant, command): (&str, &str),
    id: TaskId,
    created_at: ScheduleTime,
    entry: &Entry<'_>,
) -> Range<usize> {
    let state = entry.to.map_or(0, |state| state as u64 + 1);
    events.digest = mix(mix(events.digest ^ id.key.0) ^ (u64::from(entry.attempt) << 8 | state)) >> 1;
    let mut begin = 0;
    events.put(TASK, tenant, command, |bytes| {
        put_id(&id, bytes);
        bytes.put_varint(created_at.0);
        begin = bytes.len();
        entry.put((id.key.index(), created_at), bytes);
    });
    begin..events.bytes.len()
}
