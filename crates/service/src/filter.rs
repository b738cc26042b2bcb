//! The filter that selects tasks in lists and in operations on many tasks.

use std::collections::BTreeSet;
use std::ops::RangeInclusive;
use std::sync::Arc;

use api::{ApiResult, Code, Problem};
use auth::Action;
use config::settings::Names;
use queue::batches::batch_id;
use queue::outcome::State;
use queue::search::is_fingerprint;
use queue::search::{Filter, PayloadField};
use queue::{TaskId, TaskKey};

use crate::caller::Caller;
use crate::options::is_label;
use crate::wire;

const STATUSES: [&str; 4] = ["PENDING", "IN_PROGRESS", "COMPLETED", "FAILED"];

/// Maximum number of values of a parameter that can be repeated.
const VALUES_MAX: usize = 100;

/// Allowed length of `errorContains`, in characters. A shorter text matches almost every error, a longer one almost
/// none.
const ERROR_PART: RangeInclusive<usize> = 2..=100;

/// Allowed length of `payloadContains`, in characters.
const PAYLOAD_PART: RangeInclusive<usize> = 2..=200;

/// Maximum number of names in the path of `payloadField`.
const PATH_NAMES_MAX: usize = 16;

/// Collects the conditions of a filter, which clients give as names with values.
pub struct FilterBuilder {
    names: Names,
    filter: Filter,
    commands: Option<BTreeSet<Arc<str>>>,
    states: Option<BTreeSet<State>>,
    statuses: Option<BTreeSet<String>>,
    workers: Option<BTreeSet<Arc<str>>>,
    ids: Option<BTreeSet<TaskId>>,
}

impl FilterBuilder {
    pub(crate) fn new(tenant: &Arc<str>, names: Names) -> FilterBuilder {
        let filter = Filter::of(tenant);
        FilterBuilder { names, filter, commands: None, states: None, statuses: None, workers: None, ids: None }
    }

    /// Adds a condition.
    ///
    /// # Errors
    /// The name is unknown, or the value is invalid.
    pub fn add(&mut self, name: &str, value: &str) -> ApiResult<()> {
        let filter = &mut self.filter;
        match name {
            "command" => put(&mut self.commands, name, self.names.check(value)?.into())?,
            "state" => {
                let state = State::from_name(value).ok_or_else(|| bad(name, value, "a state such as READY or DEAD"))?;
                put(&mut self.states, name, state)?;
            }
            "status" => put(&mut self.statuses, name, value.to_owned())?,
            "workerId" => put(&mut self.workers, name, Arc::from(value))?,
            "scheduleId" => once(&mut filter.schedule, name, Arc::from(value))?,
            "batchId" => {
                batch_id(value).ok_or_else(|| bad(name, value, "the id of a batch"))?;
                once(&mut filter.batch, name, Arc::from(value))?;
            }
            "ids" => {
                for id in value.split(',') {
                    let id = id.trim().parse().map_err(|_| bad(name, id, "a task id"))?;
                    put(&mut self.ids, name, id)?;
                }
            }
            "shortId" => {
                let key = TaskKey::of_short_id(value).ok_or_else(|| bad(name, value, "4 to 16 hexadecimal digits"))?;
                once(&mut filter.key, name, key)?;
            }
            "instance" if value.is_empty() => return Err(bad(name, value, "the name of a worker's process")),
            "instance" => once(&mut filter.instance, name, Arc::from(value))?,
            "payloadContains" => {
                if !PAYLOAD_PART.contains(&value.chars().count()) {
                    return Err(bad(name, value, "a text of 2 to 200 characters"));
                }
                once(&mut filter.payload.part, name, value.to_lowercase().into())?;
            }
            "payloadField" if filter.payload.fields.len() == VALUES_MAX => return Err(too_many(name)),
            "payloadField" => filter.payload.fields.push(payload_field(name, value)?),
            "priority" => once(&mut filter.priority, name, numbers(name, value, 9)?)?,
            "attempts" => once(&mut filter.attempts, name, numbers(name, value, u64::MAX)?)?,
            "createdAfter" => after(&mut filter.created, name, value)?,
            "createdBefore" => before(&mut filter.created, name, value)?,
            "finishedAfter" => after(&mut filter.finished, name, value)?,
            "finishedBefore" => before(&mut filter.finished, name, value)?,
            "runAfter" => after(&mut filter.run_at, name, value)?,
            "runBefore" => before(&mut filter.run_at, name, value)?,
            "idempotencyKey" => once(&mut filter.idempotency_key, name, Arc::from(value))?,
            "errorContains" => {
                if !ERROR_PART.contains(&value.chars().count()) {
                    return Err(bad(name, value, "a text of 2 to 100 characters"));
                }
                once(&mut filter.error_part, name, value.to_lowercase().into())?;
            }
            "fingerprint" => {
                let number = u64::from_str_radix(value, 16).ok().filter(|_| value.len() == 16);
                let expected = "a fingerprint from the current list of groups; list the groups again";
                let number = number.filter(|number| is_fingerprint(*number));
                once(&mut filter.fingerprint, name, number.ok_or_else(|| bad(name, value, expected))?)?;
            }
            "label" => put_label(&mut filter.labels, value)?,
            "topic" => once(&mut filter.dead_letter_topic, name, Arc::from(value))?,
            _ => return Err(unknown_parameter(name)),
        }
        Ok(())
    }

    /// Adds the condition `hasTurn`, which only lists have.
    ///
    /// # Errors
    /// The value is invalid.
    pub fn add_turn(&mut self, name: &str, value: &str) -> ApiResult<()> {
        once(&mut self.filter.has_turn, name, value.parse().map_err(|_| bad(name, value, "true or false"))?)
    }

    /// Limits the filter to the queues of the caller. A condition on payloads or errors would reveal them by its
    /// matches, so it applies only to the queues whose payloads the caller reads.
    pub(crate) fn visible_to(mut self, caller: Caller<'_>) -> ApiResult<FilterBuilder> {
        self.commands = caller.narrow(self.commands);
        if !self.filter.payload.is_empty() || self.filter.error_part.is_some() {
            caller.principal.check(Action::ReadPayloads)?;
            self.commands = caller.principal.narrow(Action::ReadPayloads, self.commands);
        }
        Ok(self)
    }

    /// Returns the filter.
    pub(crate) fn finish(self) -> ApiResult<Filter> {
        let mut filter = Filter { commands: self.commands, workers: self.workers, ids: self.ids, ..self.filter };
        if let Some(states) = self.states {
            filter.states = states;
        }
        if let Some(statuses) = self.statuses {
            if let Some(unknown) = statuses.iter().find(|status| !STATUSES.contains(&status.as_str())) {
                return Err(bad("status", unknown, "PENDING, IN_PROGRESS, COMPLETED or FAILED"));
            }
            filter.states.retain(|state| statuses.contains(wire::state(*state).status().name()));
        }
        if filter.idempotency_key.is_some() && filter.commands.as_ref().is_none_or(|commands| commands.len() != 1) {
            let detail = "idempotencyKey requires exactly one command, because a key is unique only within its queue";
            return Err(Box::new(Problem::new(Code::InvalidFilter, detail).field("idempotencyKey")));
        }
        Ok(filter)
    }

    /// Returns the filter for groups of errors: of dead letters, unless it names failed tasks.
    pub(crate) fn finish_failed(mut self) -> ApiResult<Filter> {
        let states = self.states.get_or_insert_with(|| [State::Dead].into());
        let has_errors = !states.is_empty() && states.iter().all(|state| matches!(state, State::Dead | State::Failed));
        if !has_errors || self.statuses.is_some() {
            let detail = "only dead and failed tasks have groups; set state to DEAD, FAILED or both, without status";
            return Err(Box::new(Problem::new(Code::InvalidFilter, detail).field("state")));
        }
        self.finish()
    }

    /// Returns the filter for dead letters.
    pub(crate) fn finish_dead(self) -> ApiResult<Filter> {
        let names_state = self.states.is_some() || self.statuses.is_some();
        let filter = self.finish()?;
        if names_state {
            let detail = "this route lists only tasks in state DEAD; remove the parameters state and status";
            return Err(Box::new(Problem::new(Code::InvalidFilter, detail).field("state")));
        }
        Ok(Filter { states: [State::Dead].into(), ..filter })
    }
}

/// Adds a value of a condition that can be repeated.
pub(crate) fn put<T: Ord>(list: &mut Option<BTreeSet<T>>, name: &str, value: T) -> ApiResult<()> {
    let list = list.get_or_insert_default();
    list.insert(value);
    if list.len() > VALUES_MAX { Err(too_many(name)) } else { Ok(()) }
}

/// Adds a value of the condition `label`.
pub(crate) fn put_label(labels: &mut BTreeSet<(Box<str>, Box<str>)>, text: &str) -> ApiResult<()> {
    let label = text.split_once(':').filter(|(name, value)| is_label(name, value));
    let (name, value) = label.ok_or_else(|| bad("label", text, "a label such as region:eu"))?;
    labels.insert((name.into(), value.into()));
    if labels.len() > VALUES_MAX { Err(too_many("label")) } else { Ok(()) }
}

fn payload_field(name: &str, text: &str) -> ApiResult<PayloadField> {
    let (path, value) = text.split_once(':').unwrap_or_default();
    let path: Vec<Box<str>> = path.split('.').map(Box::from).collect();
    if path.len() > PATH_NAMES_MAX || path.iter().any(|name| name.is_empty()) {
        return Err(bad(name, text, "a path of up to 16 names and a value, such as order.id:100015"));
    }
    Ok(PayloadField { path, value: value.into() })
}

fn too_many(name: &str) -> Box<Problem> {
    let detail = format!("{name} must have at most {VALUES_MAX} values");
    Box::new(Problem::new(Code::InvalidFilter, detail).field(name))
}

pub(crate) fn once<T>(place: &mut Option<T>, name: &str, value: T) -> ApiResult<()> {
    if place.replace(value).is_some() {
        return Err(Box::new(Problem::new(Code::InvalidFilter, format!("{name} must be given only once")).field(name)));
    }
    Ok(())
}

/// Parses a number such as `5`, or a range such as `3-9`.
fn numbers(name: &str, text: &str, most: u64) -> ApiResult<RangeInclusive<u64>> {
    let (first, last) = text.split_once('-').unwrap_or((text, text));
    let number = |text: &str| text.parse::<u64>().ok().filter(|_| text.bytes().all(|byte| byte.is_ascii_digit()));
    match (number(first), number(last)) {
        (Some(first), Some(last)) if first <= last && last <= most => Ok(first..=last),
        _ => Err(bad(name, text, "a number or a range such as 3-9")),
    }
}

fn time(name: &str, text: &str) -> ApiResult<u64> {
    api::time::parse(text).ok_or_else(|| bad(name, text, "a time such as 2026-01-31T23:59:59Z"))
}

/// Sets the start of a time range. The start is included.
pub(crate) fn after(range: &mut Option<RangeInclusive<u64>>, name: &str, text: &str) -> ApiResult<()> {
    let end = range.as_ref().map_or(u64::MAX, |range| *range.end());
    *range = Some(time(name, text)?..=end);
    Ok(())
}

/// Sets the end of a time range. The end is excluded.
pub(crate) fn before(range: &mut Option<RangeInclusive<u64>>, name: &str, text: &str) -> ApiResult<()> {
    let start = range.as_ref().map_or(0, |range| *range.start());
    *range = Some(match time(name, text)?.checked_sub(1) {
        Some(end) => start..=end,
        // No time is before 0, so the range is empty.
        None => RangeInclusive::new(1, 0),
    });
    Ok(())
}

/// The problem for an invalid value. `right` describes the valid values.
pub fn bad(name: &str, value: &str, right: &str) -> Box<Problem> {
    Box::new(Problem::new(Code::InvalidFilter, format!("{name} must be {right}, not {:?}", cut(value))).field(name))
}

/// The problem for a parameter that the route does not have.
pub fn unknown_parameter(name: &str) -> Box<Problem> {
    let name = cut(name);
    Box::new(Problem::new(Code::InvalidFilter, format!("this route has no parameter {name:?}")).field(name))
}

/// The first 80 characters of a text, to limit the length of messages.
fn cut(text: &str) -> String {
    text.chars().take(80).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(query: &str) -> Result<Filter, (Code, String)> {
        let mut filter = FilterBuilder::new(&"acme".into(), Names::Plain);
        let mut pairs = query.split('&').filter_map(|pair| pair.split_once('='));
        let added = pairs.try_for_each(|(name, value)| filter.add(name, value));
        let filter = added.and_then(|()| filter.finish());
        filter.map_err(|problem| (problem.code, problem.field.unwrap_or_default()))
    }

    #[test]
    fn parameters_make_a_filter() {
        let filter =
            read("command=b&command=a&state=READY&priority=3-9&attempts=2&errorContains=Ab").expect("it is one");
        assert_eq!(filter.commands, Some(BTreeSet::from(["a".into(), "b".into()])));
        assert_eq!(filter.states, BTreeSet::from([State::Ready]));
        assert_eq!((filter.priority, filter.attempts), (Some(3..=9), Some(2..=2)));
        assert_eq!(filter.error_part.as_deref(), Some("ab"));
        let filter = read("createdAfter=1970-01-01T00:00:01Z&createdBefore=1970-01-01T00:00:02Z").expect("it is one");
        assert_eq!(filter.created, Some(1_000..=1_999));
        let filter = read("status=FAILED&state=DEAD&state=READY").expect("it is one");
        assert_eq!(filter.states, BTreeSet::from([State::Dead]));
        assert_eq!(read("").expect("it is one").states.len(), State::NAMES.len());
    }

    #[test]
    fn errors_name_the_invalid_parameter() {
        let too_many = format!(
            "ids={}",
            (0..101).map(|n| format!("00000000-0000-8000-8000-{n:012x}")).collect::<Vec<_>>().join(",")
        );
        for (query, field) in [
            ("colour=red", "colour"),
            ("state=ready", "state"),
            ("status=DONE", "status"),
            ("priority=10", "priority"),
            ("priority=9-3", "priority"),
            ("priority=3&priority=4", "priority"),
            ("attempts=-1", "attempts"),
            ("attempts=+1", "attempts"),
            ("createdAfter=yesterday", "createdAfter"),
            ("errorContains=x", "errorContains"),
            ("fingerprint=12", "fingerprint"),
            ("idempotencyKey=k", "idempotencyKey"),
            ("ids=1", "ids"),
            ("shortId=+123", "shortId"),
            ("payloadContains=x", "payloadContains"),
            ("payloadField=order", "payloadField"),
            ("payloadField=a..b:1", "payloadField"),
            ("batchId=bat-1", "batchId"),
            ("label=region", "label"),
            ("label=:eu", "label"),
            (&too_many, "ids"),
        ] {
            assert_eq!(read(query).map(|_| ()), Err((Code::InvalidFilter, field.into())), "{query}");
        }
        assert_eq!(read("command=a%20b").map(|_| ()), Err((Code::InvalidCommand, "command".into())));
    }
}
