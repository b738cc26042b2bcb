//! Reads the request of an operation on many tasks. The leader reads the stored request again to run it.

use std::collections::BTreeSet;
use std::ops::RangeInclusive;
use std::sync::Arc;

use api::json::{Object, Text};
use api::v1::WhenFull;
use api::v1::resources::{CancelMany, Lenient, PurgeDead, PurgeQueue, RedriveMany};
use api::{ApiResult, Code, Problem, names};
use base::Millis;
use config::settings::Names;
use queue::bulk::steps::Plan;
use queue::bulk::{BulkKind, Operation};
use queue::outcome::State;
use serde::Deserialize;
use serde_json::{Map, Value};

use crate::batches::choices::when_full;
use crate::bulk::conditions::{Conditions, check_values};
use crate::bulk::notes::Notes;
use crate::bulk::waiting::Covered;
use crate::error::invalid_body;
use crate::filter::FilterBuilder;
use crate::tasks::{clears_saved, keeps_attempts};

/// Default rate of redrives, in tasks per second. A purge or a cancellation competes with the workers for its tasks, so
/// it runs at the maximum rate.
const RATE_DEFAULT: u64 = 100;

/// Maximum size of a request in bytes. Limited because the request is stored with the operation.
const REQUEST_BYTES_MAX: usize = 16 << 10;

/// The states of the tasks that a redrive can take.
const REDRIVE_STATES: [State; 4] = [State::Dead, State::Failed, State::Cancelled, State::Delayed];

/// The state of a task that waits in its batch.
const WAITING: &str = "WAITING";

/// The fields whose absence makes an operation change more tasks.
const NARROWING: [&str; 4] = ["filter", "states", "dryRun", "dryRunId"];

/// The conditions on what never changes in a task.
const STABLE: [&str; 9] =
    ["command", "ids", "batchId", "scheduleId", "label", "orderingKey", "fairnessKey", "createdAfter", "createdBefore"];

/// A parsed request.
#[derive(Debug)]
pub(super) struct Request {
    pub(super) plan: Plan,
    /// Whether the request selects all tasks of its queues.
    pub(super) takes_all: bool,
    /// The name of a condition with an empty list, because of which the request selects no task.
    pub(super) empty_list: Option<String>,
    /// The tasks of batches that it covers, although they have not entered their queues.
    pub(super) waiting: Covered,
    /// The dry run that bounds it.
    pub(super) dry_run_id: Option<String>,
    /// Whether no change of a live task can make it match.
    pub(super) is_stable: bool,
    /// The field `all` of a purge of dead letters.
    all: bool,
}

/// Upper limits for requests.
#[derive(Clone, Copy, Debug)]
pub(super) struct Bounds {
    /// Queue names.
    pub(super) names: Names,
    /// Maximum rate, in tasks per second.
    pub(super) rate_max: u64,
    /// Maximum rate of a request that names none.
    pub(super) default_rate_max: u64,
    /// Maximum delay of a task.
    pub(super) delay_max: Millis,
}

/// Returns the plan of a stored operation. It runs as it was accepted, even if this node has lower limits. This node's
/// `rate_max` only limits the rate of a request that names none.
///
/// # Errors
/// Another version has accepted a request that this version cannot read.
pub fn plan_of(operation: &Operation, rate_max: u64) -> ApiResult<Plan> {
    let Operation { kind, tenant, commands, request, .. } = operation;
    let command = commands.first().filter(|_| *kind == BulkKind::QueuePurge).map(|command| &**command);
    let bounds =
        Bounds { names: Names::Any, rate_max: u64::MAX, default_rate_max: rate_max, delay_max: Millis(u64::MAX) };
    let mut request = parse_object(request)?;
    Notes::take(&mut request);
    let plan = Scope { kind: *kind, tenant, command, bounds: &bounds }.read(&request)?.plan;
    Ok(Plan { is_checked: operation.details.is_some(), ..plan })
}

impl Request {
    /// Parses a new request for an operation of this kind. `command` is the queue to purge.
    pub(super) fn read(
        kind: BulkKind,
        tenant: &Arc<str>,
        command: Option<&str>,
        json: &[u8],
        bounds: &Bounds,
    ) -> ApiResult<Request> {
        if json.len() > REQUEST_BYTES_MAX {
            return Err(invalid_body(format!("the request exceeds {REQUEST_BYTES_MAX} bytes")));
        }
        let request = Scope { kind, tenant, command, bounds }.read(&parse_new(json)?)?;
        let deletes_everything = kind == BulkKind::DeadPurge && request.takes_all && request.plan.commands().is_empty();
        if request.all && !request.takes_all {
            return Err(bad("all", "all selects every dead letter, so it cannot have a condition other than queues"));
        }
        if deletes_everything && !request.all && !request.plan.dry_run {
            let detail = "the purge has no condition; name a queue in filter, or set all to true to delete the dead \
                          letters of all queues";
            return Err(Box::new(Problem::new(Code::ConfirmationRequired, detail).field("all")));
        }
        Ok(request)
    }
}

/// Returns the text of a checked request as it is stored with its operation.
pub(super) fn to_store(json: &[u8], notes: &Notes) -> ApiResult<Vec<u8>> {
    let mut request = parse_object(json)?;
    let fields = request.as_object_mut().expect("it was parsed as an object");
    // The field selects nothing, and a leader of 0.6 would fail the operation because of it.
    fields.retain(|name, _| !name.eq_ignore_ascii_case("all"));
    notes.add_to(&mut request);
    Ok(request.to_string().into_bytes())
}

/// What is known of an operation before its body is read.
struct Scope<'a> {
    kind: BulkKind,
    tenant: &'a Arc<str>,
    command: Option<&'a str>,
    bounds: &'a Bounds,
}

type Field<T> = Option<Lenient<T>>;

impl Scope<'_> {
    fn read(&self, json: &Value) -> ApiResult<Request> {
        match self.kind {
            BulkKind::DeadRedrive => self.redrive(fields_of(json)?),
            BulkKind::DeadPurge => self.purge_dead(fields_of(json)?),
            BulkKind::QueuePurge => self.purge_queue(fields_of(json)?),
            BulkKind::Cancel => self.cancel(fields_of(json)?),
        }
    }

    fn redrive(&self, body: RedriveMany<'_>) -> ApiResult<Request> {
        check_names(&body, body.unknown.as_ref())?;
        let mut request = self.request(body.filter, body.rate, body.dry_run, body.dry_run_id)?;
        if let Some(Lenient(names)) = body.states {
            let detail = "states must be one or more of DEAD, FAILED, CANCELLED and DELAYED";
            let states = states_of(names, &REDRIVE_STATES).ok_or_else(|| bad("states", detail))?;
            request.plan.filter.states = states;
            request.takes_all = false;
        }
        request.plan.clears_saved = clears_saved(text("savedState", body.saved_state)?.as_deref())?.unwrap_or(false);
        request.plan.waits_for_room = when_full(text("whenFull", body.when_full)?.as_deref())? == WhenFull::Wait;
        request.plan.force = flag("force", body.force)?;
        request.plan.keep_attempts = keeps_attempts(text("attempts", body.attempts)?.as_deref())?;
        if let Some(Lenient(seconds)) = body.delay {
            let ms = seconds.map(|seconds| seconds * 1000.0);
            let ms = ms.filter(|ms| (0.0..=self.bounds.delay_max.0 as f64).contains(ms));
            let problem = || Problem::new(Code::InvalidDelay, "delaySeconds must be from 0 to queue.maxDelay");
            request.plan.delay = Millis(ms.ok_or_else(|| Box::new(problem().field("delaySeconds")))? as u64);
        }
        request.plan.priority = number("priority", body.priority, 0..=9)?.map(|priority| priority as u8);
        Ok(request)
    }

    fn purge_dead(&self, body: PurgeDead<'_>) -> ApiResult<Request> {
        check_names(&body, body.unknown.as_ref())?;
        let request = self.request(body.filter, body.rate, body.dry_run, body.dry_run_id)?;
        check_confirmed(&request.plan, body.confirm, "purge")?;
        Ok(Request { all: flag("all", body.all)?, ..request })
    }

    fn purge_queue(&self, body: PurgeQueue<'_>) -> ApiResult<Request> {
        check_names(&body, body.unknown.as_ref())?;
        let mut request = self.request(body.filter, body.rate, body.dry_run, body.dry_run_id)?;
        if let Some(Lenient(names)) = body.states {
            let states = states_of(names, self.kind.states());
            let states = states.ok_or_else(|| bad("states", "states must be a list of READY, DELAYED or both"))?;
            request.takes_all &= states == request.plan.filter.states;
            request.waiting =
                if states.contains(&State::Ready) { request.waiting.min(Covered::Held) } else { Covered::None };
            request.plan.filter.states = states;
        }
        check_confirmed(&request.plan, body.confirm, self.command.unwrap_or_default())?;
        Ok(request)
    }

    fn cancel(&self, body: CancelMany<'_>) -> ApiResult<Request> {
        check_names(&body, body.unknown.as_ref())?;
        let mut request = self.request(body.filter, body.rate, body.dry_run, body.dry_run_id)?;
        request.plan.reason = text("reason", body.reason)?.unwrap_or_default();
        request.plan.force = flag("force", body.force)?;
        Ok(request)
    }

    /// Reads the fields that all kinds have.
    fn request(
        &self,
        filter: Field<Map<String, Value>>,
        rate: Field<u64>,
        dry_run: Field<bool>,
        dry_run_id: Field<String>,
    ) -> ApiResult<Request> {
        let dry_run = flag("dryRun", dry_run)?;
        let rate = number("ratePerSecond", rate, 1..=self.bounds.rate_max)?;
        let conditions = Conditions::read(typed("filter", filter, "filter must be an object")?.unwrap_or_default())?;
        self.check_conditions(&conditions)?;
        let mut filter = FilterBuilder::new(self.tenant, self.bounds.names);
        let states: Vec<&str> = conditions.values_of("state").collect();
        // A filter has a waiting task as a ready one.
        let for_filter =
            |name: &str, value| if (name, value) == ("state", WAITING) { State::Ready.name() } else { value };
        conditions.pairs.iter().try_for_each(|(name, value)| filter.add(name, for_filter(name, value)))?;
        self.command.iter().try_for_each(|command| filter.add("command", command))?;
        let mut filter = filter.finish()?;
        filter.states.retain(|state| self.kind.states().contains(state));
        let is_of_any_state = conditions.names().all(|name| !["state", "status"].contains(&name));
        let waiting = match filter.states.contains(&State::Ready) && conditions.empty_list.is_none() {
            true if is_of_any_state || states.contains(&WAITING) => Covered::All,
            true => Covered::Held,
            false => Covered::None,
        };
        if states.contains(&WAITING) && !states.contains(&State::Ready.name()) {
            filter.states.remove(&State::Ready);
        }
        if conditions.empty_list.is_some() {
            filter.ids = Some(BTreeSet::new());
        }
        let plan = Plan {
            kind: self.kind,
            filter,
            keep_attempts: false,
            clears_saved: false,
            priority: None,
            delay: Millis(0),
            reason: String::new(),
            force: false,
            waits_for_room: true,
            rate: rate.unwrap_or(self.default_rate()),
            dry_run,
            is_checked: true,
        };
        let takes_all = conditions.empty_list.is_none() && conditions.names().all(|name| name == "command");
        let dry_run_id = text("dryRunId", dry_run_id)?;
        let is_stable = self.kind == BulkKind::Cancel && conditions.names().all(|name| STABLE.contains(&name));
        Ok(Request { plan, takes_all, empty_list: conditions.empty_list, waiting, dry_run_id, is_stable, all: false })
    }

    fn default_rate(&self) -> u64 {
        match self.kind {
            BulkKind::DeadPurge | BulkKind::QueuePurge | BulkKind::Cancel => self.bounds.default_rate_max,
            BulkKind::DeadRedrive => RATE_DEFAULT.min(self.bounds.default_rate_max),
        }
    }

    fn check_conditions(&self, conditions: &Conditions) -> ApiResult<()> {
        let refused = |field: &str, detail: &str| Err(Box::new(Problem::new(Code::InvalidFilter, detail).field(field)));
        if self.kind == BulkKind::Cancel && conditions.pairs.is_empty() && conditions.empty_list.is_none() {
            return refused("filter", "filter requires at least one condition, such as command or ids");
        }
        if self.kind != BulkKind::Cancel
            && let Some(name) = conditions.names().find(|name| matches!(*name, "state" | "status"))
        {
            return refused(name, "this route does not support a filter by state");
        }
        if self.command.is_some() && conditions.names().any(|name| name == "command") {
            return refused("command", "the path already contains the queue; remove command from filter");
        }
        Ok(())
    }
}

/// Returns the states with these names, if there are any and all are `allowed`.
fn states_of(names: Option<Vec<String>>, allowed: &[State]) -> Option<BTreeSet<State>> {
    let state = |name: &String| State::from_name(name).filter(|state| allowed.contains(state));
    names?.iter().map(state).collect::<Option<BTreeSet<State>>>().filter(|states| !states.is_empty())
}

/// Returns the request that redrives the dead and failed tasks of a batch. `json` has the other fields.
///
/// # Errors
/// `json` is not an object, or names a batch itself.
pub fn redrive_of_batch(id: &str, json: &[u8]) -> ApiResult<Vec<u8>> {
    let mut request = parse_new(json)?;
    let filter = &mut request["filter"];
    if !(filter.is_object() || filter.is_null()) || filter.get("batchId").is_some() {
        return Err(bad("filter", "filter must be an object without batchId, which the path contains"));
    }
    filter["batchId"] = id.into();
    Ok(with_states(request))
}

/// Returns the request that redrives tasks of any state. The conditions of `json` on the state become `states`.
///
/// # Errors
/// `json` is not an object, or its conditions on the state are invalid.
pub fn redrive_of_tasks(json: &[u8]) -> ApiResult<Vec<u8>> {
    let mut request = parse_new(json)?;
    let take = |name: &str| request.get_mut("filter")?.as_object_mut()?.remove_entry(name);
    let conditions = Conditions::read(["state", "status"].into_iter().filter_map(take).collect())?;
    if let Some(name) = &conditions.empty_list {
        // `states` cannot be empty, so this condition stays in the filter.
        request["filter"][name] = Value::Array(Vec::new());
    }
    if !conditions.pairs.is_empty() {
        if !request["states"].is_null() {
            return Err(bad("states", "filter already selects states; remove states"));
        }
        let mut filter = FilterBuilder::new(&Arc::default(), Names::Any);
        conditions.pairs.iter().try_for_each(|(name, value)| filter.add(name, value))?;
        // The status PENDING includes ready tasks, which need no retry.
        let names_state = conditions.names().any(|name| name == "state");
        let states = filter.finish()?.states.into_iter().filter(|state| names_state || *state != State::Ready);
        request["states"] = states.map(State::name).collect();
    }
    Ok(with_states(request))
}

/// Encodes a redrive that takes dead and failed tasks, unless it names other states.
fn with_states(mut request: Value) -> Vec<u8> {
    if request["states"].is_null() {
        request["states"] = ["DEAD", "FAILED"].as_slice().into();
    }
    request.to_string().into_bytes()
}

/// Parses a new request, and refuses a value that has been lost on its way.
fn parse_new(json: &[u8]) -> ApiResult<Value> {
    let request = parse_object(json)?;
    let nulls = request.as_object().into_iter().flatten().filter(|(_, value)| value.is_null());
    for name in nulls.map(|(name, _)| names::camel_case(name)) {
        if let Some(field) = NARROWING.into_iter().find(|field| field.eq_ignore_ascii_case(&name)) {
            return Err(bad(field, &format!("{field} is null; give it a value, or leave it out")));
        }
    }
    request["filter"].as_object().into_iter().try_for_each(check_values)?;
    Ok(request)
}

/// Parses a JSON object. An empty text and `null` count as an object without fields.
fn parse_object(json: &[u8]) -> ApiResult<Value> {
    let is_blank = json.iter().all(u8::is_ascii_whitespace);
    let object: Option<Map<_, _>> = if is_blank { None } else { serde_json::from_slice(json).map_err(malformed)? };
    // Names have any letter case. A route that adds to the filter must find it, or it would replace the conditions.
    let named = |(name, value): (String, Value)| {
        (if name.eq_ignore_ascii_case("filter") { "filter".into() } else { name }, value)
    };
    Ok(Value::Object(object.into_iter().flatten().map(named).collect()))
}

fn fields_of<'a, T: Deserialize<'a>>(object: &'a Value) -> ApiResult<T> {
    T::deserialize(object).map_err(malformed)
}

fn malformed(error: impl std::fmt::Display) -> Box<Problem> {
    invalid_body(format!("invalid body: {error}"))
}

/// Refuses the first unknown field, in every dialect: an ignored condition would select other tasks.
fn check_names(body: &impl Object, unknown: Option<&Text<'_>>) -> ApiResult<()> {
    let Some(name) = unknown else { return Ok(()) };
    Err(match body.mistakes().iter().find(|mistake| *mistake.name == **name) {
        Some(mistake) => mistake.problem(),
        None => bad(&name.chars().take(100).collect::<String>(), "unknown field"),
    })
}

fn check_confirmed(plan: &Plan, confirm: Field<String>, word: &str) -> ApiResult<()> {
    if text("confirm", confirm)?.as_deref() == Some(word) || plan.dry_run {
        return Ok(());
    }
    let detail = format!("to delete the tasks permanently, set confirm to {word:?}");
    Err(Box::new(Problem::new(Code::ConfirmationRequired, detail).field("confirm")))
}

fn typed<T>(name: &str, field: Field<T>, detail: &str) -> ApiResult<Option<T>> {
    field.map(|Lenient(value)| value.ok_or_else(|| bad(name, detail))).transpose()
}

fn flag(name: &str, field: Field<bool>) -> ApiResult<bool> {
    Ok(typed(name, field, "expected true or false")?.unwrap_or(false))
}

fn text(name: &str, field: Field<String>) -> ApiResult<Option<String>> {
    typed(name, field, "expected a string")
}

fn number(name: &str, field: Field<u64>, range: RangeInclusive<u64>) -> ApiResult<Option<u64>> {
    let in_range = field.map(|Lenient(number)| Lenient(number.filter(|number| range.contains(number))));
    typed(name, in_range, &format!("{name} must be an integer from {} to {}", range.start(), range.end()))
}

fn bad(name: &str, detail: &str) -> Box<Problem> {
    Box::new(Problem::new(Code::InvalidField, detail).field(name))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(kind: BulkKind, command: Option<&str>, request: &str) -> Result<Request, (Code, String)> {
        let bounds = Bounds { names: Names::Plain, rate_max: 500, default_rate_max: 500, delay_max: Millis(1_000_000) };
        Request::read(kind, &"acme".into(), command, request.as_bytes(), &bounds)
            .map_err(|problem| (problem.code, problem.field.unwrap_or_default()))
    }

    #[test]
    fn requests_are_understood() {
        let Request { plan, takes_all, .. } = read(BulkKind::DeadRedrive, None, "").expect("everything is asked for");
        assert!(takes_all && plan.commands().is_empty() && plan.filter.commands.is_none());
        assert_eq!(plan.rate, 100);
        let request = r#"{"filter": {"command": ["a", "b"], "attempts": 3, "errorContains": "No"}, "attempts": "keep",
            "priority": 9, "delaySeconds": 1.5, "ratePerSecond": 500, "dryRun": true}"#;
        let Request { plan, takes_all, .. } = read(BulkKind::DeadRedrive, None, request).expect("it is one");
        assert_eq!(plan.commands(), ["a", "b"]);
        assert_eq!((plan.keep_attempts, plan.priority, plan.delay), (true, Some(9), Millis(1_500)));
        assert_eq!((plan.filter.attempts.clone(), plan.filter.error_part.as_deref()), (Some(3..=3), Some("no")));
        assert_eq!(plan.filter.states, [State::Dead].into());
        assert!(plan.dry_run && !takes_all);
        let request = r#"{"confirm": "a", "states": ["READY"]}"#;
        let Request { plan, takes_all, .. } = read(BulkKind::QueuePurge, Some("a"), request).expect("it is one");
        assert_eq!((plan.commands(), plan.filter.states.clone()), (vec!["a"], [State::Ready].into()));
        assert_eq!(plan.rate, 500, "a purge runs at the maximum rate");
        assert!(!takes_all);
        let request = r#"{"filter": {"command": "a", "state": "LEASED"}}"#;
        let Request { plan, .. } = read(BulkKind::Cancel, None, request).expect("it is one");
        assert_eq!(plan.filter.states, [State::Leased].into());
    }

    /// Goal: a retry takes its states from its filter.
    #[test]
    fn a_retry_is_a_redrive_with_states() {
        use State::{Cancelled, Dead, Delayed, Failed};
        let retry = |json: &str| {
            let json = String::from_utf8(redrive_of_tasks(json.as_bytes()).ok()?).ok()?;
            let Request { plan, .. } = read(BulkKind::DeadRedrive, None, &json).ok()?;
            Some(Vec::from_iter(plan.filter.states))
        };
        for (json, expected) in [
            ("", Some(vec![Failed, Dead])),
            (r#"{"savedState": "keep"}"#, Some(vec![Failed, Dead])),
            (r#"{"filter": {"state": ["CANCELLED", "DEAD"]}}"#, Some(vec![Dead, Cancelled])),
            (r#"{"filter": {"status": "PENDING"}}"#, Some(vec![Delayed])),
            (r#"{"filter": {"state": ["READY", "DEAD"]}}"#, None),
            (r#"{"filter": {"state": "DEAD"}, "states": ["FAILED"]}"#, None),
            (r#"{"states": ["COMPLETED"]}"#, None),
            (r#"{"savedState": "drop"}"#, None),
            (r#"{"filter": 7}"#, None),
        ] {
            assert_eq!(retry(json), expected, "{json}");
        }
    }

    /// Goal: a stored purge runs as it was accepted, also on a leader that does not know `all`.
    #[test]
    fn a_stored_purge_needs_no_field_all() {
        let json = r#"{"All": true, "confirm": "purge"}"#;
        read(BulkKind::DeadPurge, None, json).expect("it is valid");
        assert_eq!(&*to_store(json.as_bytes(), &Notes::default()).expect("it is valid"), br#"{"confirm":"purge"}"#);
    }

    #[test]
    fn the_redrive_of_a_batch_keeps_its_filter_in_any_letter_case() {
        let json = redrive_of_batch("b", br#"{"Filter": {"ids": []}}"#).expect("it is valid");
        assert_eq!(String::from_utf8_lossy(&json), r#"{"filter":{"batchId":"b","ids":[]},"states":["DEAD","FAILED"]}"#);
    }

    #[test]
    fn a_low_maximum_also_limits_the_default_rate() {
        let bounds = Bounds { names: Names::Any, rate_max: u64::MAX, default_rate_max: 10, delay_max: Millis(0) };
        for (request, rate) in [("{}", 10), (r#"{"ratePerSecond": 70}"#, 70)] {
            let read = Request::read(BulkKind::DeadRedrive, &"acme".into(), None, request.as_bytes(), &bounds);
            assert_eq!(read.expect("it is one").plan.rate, rate);
        }
    }

    #[test]
    fn what_cannot_be_carried_out_is_named() {
        use BulkKind::{Cancel, DeadPurge, DeadRedrive, QueuePurge};
        for (kind, command, request, code, field) in [
            (DeadRedrive, None, "[1]", Code::InvalidBody, ""),
            (DeadRedrive, None, r#"{"colour": 1}"#, Code::InvalidField, "colour"),
            (DeadRedrive, None, r#"{"filter": 7}"#, Code::InvalidField, "filter"),
            (DeadRedrive, None, r#"{"filter": {"colour": "red"}}"#, Code::InvalidFilter, "colour"),
            (DeadRedrive, None, r#"{"filter": {"command": {}}}"#, Code::InvalidFilter, "command"),
            (DeadRedrive, None, r#"{"filter": {"state": "DEAD"}}"#, Code::InvalidFilter, "state"),
            (DeadRedrive, None, r#"{"ratePerSecond": 501}"#, Code::InvalidField, "ratePerSecond"),
            (DeadRedrive, None, r#"{"ratePerSecond": 0}"#, Code::InvalidField, "ratePerSecond"),
            (DeadRedrive, None, r#"{"priority": 10}"#, Code::InvalidField, "priority"),
            (DeadRedrive, None, r#"{"delaySeconds": -1}"#, Code::InvalidDelay, "delaySeconds"),
            (DeadRedrive, None, r#"{"attempts": "some"}"#, Code::InvalidField, "attempts"),
            (DeadRedrive, None, r#"{"dryRun": "yes"}"#, Code::InvalidField, "dryRun"),
            (DeadPurge, None, "{}", Code::ConfirmationRequired, "confirm"),
            (DeadPurge, None, r#"{"confirm": "yes"}"#, Code::ConfirmationRequired, "confirm"),
            (QueuePurge, Some("a"), r#"{"confirm": "b"}"#, Code::ConfirmationRequired, "confirm"),
            (QueuePurge, Some("a"), r#"{"confirm": "a", "states": ["LEASED"]}"#, Code::InvalidField, "states"),
            (QueuePurge, Some("a"), r#"{"confirm": "a", "states": []}"#, Code::InvalidField, "states"),
            (QueuePurge, Some("a"), r#"{"confirm": "a", "filter": {"command": "b"}}"#, Code::InvalidFilter, "command"),
            (Cancel, None, "{}", Code::InvalidFilter, "filter"),
        ] {
            let found = read(kind, command, request).map(|_| ());
            assert_eq!(found, Err((code, field.into())), "{} {request}", kind.name());
        }
        let long = format!(r#"{{"filter": {{"ids": "{}"}}}}"#, "x".repeat(REQUEST_BYTES_MAX));
        assert_eq!(read(Cancel, None, &long).map(|_| ()), Err((Code::InvalidBody, String::new())));
    }
}
