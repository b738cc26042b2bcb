//! The filter of a task list.

use std::borrow::Cow;
use std::collections::BTreeSet;
use std::ops::RangeInclusive;
use std::sync::Arc;

use base::colour::plain;

use crate::format::tables::{LIVE, table_of};
use crate::read::fingerprint;
use crate::read::payload_filter::PayloadFilter;
use crate::read::row::ScannedTask;
use crate::read::text::contains;
use crate::types::id::{TaskId, TaskKey};
use crate::types::options::TaskMetadata;
use crate::types::task_state::State;

/// In a filter, stands for all tenants. It is not a valid name.
pub const ALL_TENANTS: &str = "*";

/// Conditions that a task must meet. Absent conditions match every task.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Filter {
    /// The tenant, or [`ALL_TENANTS`].
    pub tenant: Arc<str>,
    /// The names of the queues.
    pub commands: Option<BTreeSet<Arc<str>>>,
    /// The states.
    pub states: BTreeSet<State>,
    /// The task ids.
    pub ids: Option<BTreeSet<TaskId>>,
    /// The key of the task, in any shard.
    pub key: Option<TaskKey>,
    /// The process that holds a lease.
    pub instance: Option<Arc<str>>,
    /// The workers that hold a lease.
    pub workers: Option<BTreeSet<Arc<str>>>,
    /// The name of the schedule that created the task.
    pub schedule: Option<Arc<str>>,
    /// The id of the task's batch, or of a batch that contains it.
    pub batch: Option<Arc<str>>,
    /// The priority, 0 to 9.
    pub priority: Option<RangeInclusive<u64>>,
    /// The number of attempts.
    pub attempts: Option<RangeInclusive<u64>>,
    /// The creation time, in milliseconds since the Unix epoch.
    pub created: Option<RangeInclusive<u64>>,
    /// The end time, in milliseconds since the Unix epoch.
    pub finished: Option<RangeInclusive<u64>>,
    /// What decides on the retention of an ended task.
    pub retained_by: Option<RetainedBy>,
    /// The time at which the task becomes ready, in milliseconds since the Unix epoch.
    pub run_at: Option<RangeInclusive<u64>>,
    /// The idempotency key.
    pub idempotency_key: Option<Arc<str>>,
    /// A substring of the error, with or without its colour codes, in lower case.
    pub error_part: Option<Arc<str>>,
    /// The fingerprint of the error's group or variant.
    pub fingerprint: Option<u64>,
    /// The label of dead letters.
    pub dead_letter_topic: Option<Arc<str>>,
    /// Names and values of labels. The task must have all of them.
    pub labels: BTreeSet<(Box<str>, Box<str>)>,
    /// Whether the task holds up the later ones of its ordering key. Bulk operations do not have this condition.
    pub has_turn: Option<bool>,
    /// The payload. A list reads it only for tasks that meet the other conditions.
    pub payload: PayloadFilter,
}

/// The source of a task's retention time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RetainedBy {
    /// The current settings.
    Settings,
    /// The policy that its queue had when it ended. The retention is over at this time or earlier.
    PolicyUntil(base::ScheduleTime),
}

impl Filter {
    /// Creates a filter for all tasks of a tenant.
    pub fn of(tenant: &Arc<str>) -> Filter {
        Filter {
            tenant: tenant.clone(),
            commands: None,
            states: State::NAMES.iter().map(|(state, _)| *state).collect(),
            ids: None,
            key: None,
            instance: None,
            workers: None,
            schedule: None,
            batch: None,
            priority: None,
            attempts: None,
            created: None,
            finished: None,
            retained_by: None,
            run_at: None,
            idempotency_key: None,
            error_part: None,
            fingerprint: None,
            dead_letter_topic: None,
            labels: BTreeSet::new(),
            has_turn: None,
            payload: PayloadFilter::default(),
        }
    }

    /// Removes the states that contradict other conditions.
    pub(crate) fn narrow(&mut self) {
        if self.dead_letter_topic.is_some() {
            self.states.retain(|state| *state == State::Dead);
        }
        if self.workers.is_some() || self.instance.is_some() {
            self.states.retain(|state| *state == State::Leased);
        }
        if self.run_at.is_some() {
            self.states.retain(|state| *state == State::Delayed);
        }
        if self.finished.is_some() {
            self.states.retain(|state| table_of(*state) != LIVE);
        }
    }

    /// Returns true if the filter selects tasks of all tenants.
    pub fn is_of_all(&self) -> bool {
        *self.tenant == *ALL_TENANTS
    }

    pub(crate) fn has_command(&self, command: &str) -> bool {
        self.commands.as_ref().is_none_or(|commands| commands.contains(command))
    }

    pub(crate) fn has_queue_of(&self, task: &ScannedTask<'_>) -> bool {
        (self.is_of_all() || task.tenant == &*self.tenant) && self.has_command(task.command)
    }

    pub(crate) fn matches(&self, task: &ScannedTask<'_>) -> bool {
        self.has_queue_of(task)
            && self.states.contains(&task.state)
            && holds(&self.priority, Some(u64::from(task.priority)))
            && holds(&self.attempts, Some(u64::from(task.attempts)))
            && holds(&self.created, Some(task.created_at))
            && holds(&self.finished, task.finished_at)
            && holds(&self.run_at, task.run_at)
            && self.workers.as_ref().is_none_or(|workers| workers.contains(task.worker))
            && self.instance.as_deref().is_none_or(|instance| instance == task.instance)
            && self.schedule.as_ref().is_none_or(|name| task.schedule() == Some(&**name))
            && self.batch.as_ref().is_none_or(|id| task.is_in_batch(id))
            && self.idempotency_key.as_ref().is_none_or(|key| **key == *task.idempotency_key)
            && self.error_part.as_ref().is_none_or(|part| error_contains(task.error, part))
            && self.dead_letter_topic.as_ref().is_none_or(|label| task.label() == Some(&**label))
            && self.has_turn.is_none_or(|has_turn| has_turn == task.has_turn)
            && self.labels.iter().all(|(name, value)| task.labelled(name) == Some(&**value))
            && self.fingerprint.is_none_or(|wanted| {
                let details = TaskMetadata::error_details(task.options.as_deref());
                fingerprint::selects(wanted, task.command, task.error, details)
            })
    }
}

fn error_contains(error: &str, part: &str) -> bool {
    contains(error, part) || matches!(plain(error), Cow::Owned(plain) if contains(&plain, part))
}

fn holds(range: &Option<RangeInclusive<u64>>, value: Option<u64>) -> bool {
    range.as_ref().is_none_or(|range| value.is_some_and(|value| range.contains(&value)))
}
