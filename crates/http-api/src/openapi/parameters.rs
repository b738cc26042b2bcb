//! The catalogue of parameters. A route names its own by their keys.

use api::v1::cluster::members::ACTION_MS_MAX;
use api::v1::dashboard::chart::ChartRange;
use api::v1::limits::QUEUE_NAME_PATTERN;
use api::v1::task::{State, Status};
use observe::live::queues::Order;
use queue::batches::BatchState;
use serde_json::{Value, json};
use service::batches::MemberQuery;

use crate::route::Route;

const POSITIONS: &str = "^[0-9]+:[0-9]+:[0-9]+(,[0-9]+:[0-9]+:[0-9]+)*$";
const DURATION: &str = "^[0-9]{1,4}(ms|s|m|h)$";
const BATCH_ID: &str = "^bat-[0-9a-f]{32}$";
const TASK_ID: &str = "^[0-9a-fA-F]{8}(-[0-9a-fA-F]{4}){3}-[0-9a-fA-F]{12}$";
const TASK_ID_OR_REFERENCE: &str =
    "^([0-9a-fA-F]{8}(-[0-9a-fA-F]{4}){3}-[0-9a-fA-F]{12}|bat-[0-9a-f]{32}[.][0-9]{1,10})$";
const TENANT: &str = "^[a-z][a-z0-9-]{1,62}$";
const LABEL: &str = "^[A-Za-z0-9._/-]{1,128}:.{1,128}$";
const RANGE: &str = "^[0-9]+(-[0-9]+)?$";

/// Returns the parameters of a route: those of its path, and then the others.
pub(super) fn of(route: &Route) -> Vec<Value> {
    let in_path = route.path.split('{').skip(1).filter_map(|rest| rest.split_once('}')).map(|(name, _)| {
        let schema = of_path(route.path, name);
        json!({"name": name.trim_end_matches('*'), "in": "path", "required": true, "schema": schema})
    });
    in_path.chain(route.query.iter().flat_map(|key| named(key))).collect()
}

/// Returns the schema of the parameter `name` in `path`.
fn of_path(path: &str, name: &str) -> Value {
    let subject = path.strip_prefix("/v1/codeq/").and_then(|rest| rest.split('/').next());
    match (subject, name) {
        (_, "command" | "owner") | (Some("schedules"), "name") => pattern(QUEUE_NAME_PATTERN),
        (_, "tenant") => pattern(TENANT),
        (Some("tasks"), "id") if path.ends_with("{id}") || path.ends_with("/result") => pattern(TASK_ID_OR_REFERENCE),
        (Some("tasks"), "id") => pattern(TASK_ID),
        (Some("batches"), "id") => pattern(BATCH_ID),
        _ => json!({"type": "string", "minLength": 1}),
    }
}

/// Returns the parameters that a key stands for.
///
/// # Panics
/// The catalogue lacks the key. The tests build the document, so they find it.
fn named(key: &str) -> Vec<Value> {
    match key {
        "read" => vec![
            query("consistency", choice(&["linearizable", "leader", "stale"]), "How fresh the data must be."),
            query("minPosition", pattern(POSITIONS), "Log positions that the data must include."),
            query("maxStaleness", pattern(DURATION), "Maximum age of the data in a stale read."),
            query("wait", pattern(DURATION), "Maximum time to wait for `minPosition`."),
        ],
        "page" => vec![
            query("limit", integer(1, 500), "Maximum number of items."),
            query("cursor", text(), "`nextCursor` of the previous page."),
        ],
        "after" => vec![query("after", text(), "The id of the last event or sample that the client has.")],
        "filter" => vec![
            query("command", list(pattern(QUEUE_NAME_PATTERN)), "Only these queues."),
            query("workerId", list(text()), "Only tasks of these workers."),
            query("scheduleId", text(), "Only tasks of this schedule."),
            query("batchId", pattern(BATCH_ID), "Only tasks of this batch and of its child batches."),
            query("ids", list(text()), "Only these tasks."),
            query("shortId", pattern("^[0-9a-fA-F]{4,16}$"), "Only the tasks with this short id: one in each shard."),
            query("instance", text(), "Only tasks that this process holds."),
            query(
                "payloadContains",
                json!({"type": "string", "minLength": 2, "maxLength": 200}),
                "A text in the payload.",
            ),
            query("payloadField", list(pattern("^[^:.]+(\\.[^:.]+)*:")), "Values in the payload, as path:value."),
            query("priority", pattern(RANGE), "A priority, or a range of priorities."),
            query("attempts", pattern(RANGE), "A number of attempts, or a range."),
            query("createdAfter", time(), "Only tasks that were created after this time."),
            query("createdBefore", time(), "Only tasks that were created before this time."),
            query("finishedAfter", time(), "Only tasks that ended after this time."),
            query("finishedBefore", time(), "Only tasks that ended before this time."),
            query("runAfter", time(), "Only tasks that become ready after this time."),
            query("runBefore", time(), "Only tasks that become ready before this time."),
            query("idempotencyKey", text(), "Only tasks with this key."),
            query("errorContains", json!({"type": "string", "minLength": 2, "maxLength": 100}), "A text in the error."),
            query("fingerprint", pattern("^[0-9a-f]{16}$"), "Only tasks whose error is of this group or variant."),
            query("topic", text(), "Only dead letters with this `deadLetterTopic`."),
            query("label", list(pattern(LABEL)), "Labels, as name:value."),
        ],
        "batchFilter" => vec![
            query("state", list(choice(&BatchState::NAMES.map(|(_, name)| name))), "Only batches in these states."),
            query("name", text(), "Only batches with this name."),
            query("search", text(), "Only batches whose name contains this text, in any letter case."),
            query("label", list(pattern(LABEL)), "Labels, as name:value."),
            query("parentId", pattern(BATCH_ID), "Only the child batches of this batch."),
            query("outermost", flag(), "Only batches without a parent, or only child batches."),
        ],
        "batchResults" => vec![
            query("command", list(pattern(QUEUE_NAME_PATTERN)), "Only the tasks of these queues."),
            query(
                "include",
                choice(&["children", "final", "children,final"]),
                "Adds the results of child batches, or the tasks that wait for all.",
            ),
        ],
        "batchTasks" => vec![
            query("state", list(choice(&MemberQuery::STATES)), "Only the batch's tasks in these states."),
            query("include", choice(&["payload"]), "Adds the payload of each task."),
        ],
        "states" => vec![
            query("state", list(choice(State::NAMES)), "Only tasks in these states. By default all except WAITING."),
            query("status", list(choice(Status::NAMES)), "The same in codeQ's terms."),
        ],
        "turn" => vec![query("hasTurn", flag(), "Only tasks that hold up their ordering key, or only the others.")],
        "order" => {
            vec![query("order", choice(&["-created", "created", "-finished", "queue"]), "The order of the tasks.")]
        }
        "deadOrder" => vec![query("order", choice(&["-finished", "finished"]), "The order of the dead letters.")],
        "include" => vec![query(
            "include",
            choice(&["payload", "result", "payload,result", "preview"]),
            "Further members of each task.",
        )],
        "waitSeconds" => {
            vec![query("waitSeconds", json!({"type": "number", "minimum": 0, "maximum": 60}), "Maximum time to wait.")]
        }
        "waitFor" => vec![query("waitFor", choice(&["finished", "change"]), "What to wait for.")],
        "groupStates" => vec![query("state", list(choice(&["DEAD", "FAILED"])), "The states. By default DEAD.")],
        "groupLimit" => vec![query("limit", integer(1, 200), "Maximum number of groups.")],
        "events" => vec![
            query("command", list(pattern(QUEUE_NAME_PATTERN)), "Only these queues."),
            query("type", list(pattern(r"^(task|queue|topic|operation)\.[a-z_]+$")), "Only events of these types."),
        ],
        "operationKind" => vec![query(
            "kind",
            choice(&["dlq.redrive", "dlq.purge", "queue.purge", "tasks.cancel"]),
            "Only operations of this kind.",
        )],
        "operationDryRun" => vec![query("dryRun", flag(), "Only dry runs, or only the other operations.")],
        "operationState" => vec![query(
            "state",
            choice(&["RUNNING", "STOPPED", "SUCCEEDED", "FAILED"]),
            "Only operations in this state.",
        )],
        "webhookState" => vec![
            query("state", choice(&["PENDING", "FAILED"]), "Only calls in this state."),
            query("urlPrefix", text(), "Only URLs that begin with this text."),
            query("finishedAfter", time(), "Only tasks that ended after this time."),
            query("finishedBefore", time(), "Only tasks that ended before this time."),
            query("command", text(), "Only this queue."),
        ],
        "oneCommand" => vec![query("command", pattern(QUEUE_NAME_PATTERN), "Only this queue.")],
        "prefix" => vec![query("prefix", text(), "Only names that begin with this text.")],
        "nonEmpty" => vec![query("nonEmpty", flag(), "Only queues that have tasks.")],
        "paused" => vec![query("paused", flag(), "Only those that are paused, or only those that are not.")],
        "queueOrder" => vec![
            query("search", text(), "Only queues whose name contains this text, in any letter case."),
            query("order", choice(&Order::NAMES.map(|(_, name)| name)), "The order of the queues."),
        ],
        "queueInclude" => {
            vec![query("include", choice(&["series", "ages", "series,ages"]), "Further members of each queue.")]
        }
        "queueList" => {
            let mut all = ["prefix", "nonEmpty", "paused", "queueOrder"].map(named).concat();
            all.push(query("command", list(pattern(QUEUE_NAME_PATTERN)), "Only these queues."));
            all.push(query("limit", integer(1, 100), "Maximum number of queues."));
            all
        }
        "ifMatch" => vec![header("If-Match", pattern("^[0-9]+$"), "The version that the object must have.")],
        "worker" => vec![header("Codeq-Worker", text(), "The process, such as `host=web-1, slots=8, run=5f3a9c01`.")],
        "successor" => {
            let about = "The id of the leased task whose work this continues, a space, and its lease token.";
            vec![header("Codeq-Successor-Of", text(), about)]
        }
        "prefer" => {
            let about = "With `return=minimal` (RFC 7240), the response omits the `payload` of each new task, or each \
                         `result` that the request contains. A task of an earlier request keeps its payload.";
            vec![header("Prefer", text(), about)]
        }
        "deletionPolicy" => {
            let mut required = query("deletionPolicy", choice(&["Delete"]), "Confirms the deletion.");
            required["required"] = json!(true);
            vec![required]
        }
        "range" => {
            vec![query("range", choice(&["15m", "24h"]), "15 minutes by the second, or 24 hours by the minute.")]
        }
        "chartRange" => {
            vec![query("range", choice(ChartRange::NAMES), "How far the chart reaches back. Default: 15m.")]
        }
        "tenants" => vec![query("include", choice(&["tenants"]), "Lists the tenants, for operators of the cluster.")],
        "topics" => vec![query("topics", text(), "The names of the events to send, separated by commas.")],
        "task" => vec![query("task", text(), "The id of the task of the topic `task`.")],
        "actionWait" => vec![query(
            "wait",
            json!({"type": "number", "minimum": 0, "maximum": ACTION_MS_MAX / 1000}),
            "Maximum seconds to wait.",
        )],
        "force" => vec![query("force", flag(), "Proceeds even if the cluster loses its majority.")],
        "node" => vec![query("node", text(), "The name or the id of a member. If absent, this node.")],
        "all" => vec![query("all", flag(), "Returns the status of every member.")],
        "local" => vec![query("local", flag(), "Saves what this node has applied, without a leader.")],
        "confirm" => vec![query("confirm", text(), "The id of the cluster whose data the backup replaces.")],
        "readiness" => vec![
            query("exclude", text(), "Checks to skip, separated by commas."),
            query("noleader", text(), "If present, skips the checks that need a leader."),
            query("verbose", text(), "If present, returns a line for each check."),
        ],
        "level" => vec![query("level", choice(&["debug", "info", "warn", "error"]), "The lowest level.")],
        "eventType" => vec![query("type", text(), "Only events whose name begins with this text.")],
        "history" => vec![
            query("after", text(), "The `hlc` or the id of the last event that the client has."),
            query("since", pattern("^[0-9]+(ms|s|m|h|d)$"), "Only what is younger than this."),
            query("last", json!({"type": "integer", "minimum": 0}), "Only this number of the latest items."),
            query("group", integer(0, u16::MAX.into()), "Only this shard."),
            query("term", json!({"type": "integer", "minimum": 0}), "Only this term."),
            query("node", text(), "Only events of this node."),
            query("level", choice(&["debug", "info", "warn", "error"]), "The lowest level."),
            query("follow", flag(), "Streams the items, and later ones."),
        ],
        _ => panic!("no parameter has the key {key}"),
    }
}

fn query(name: &str, schema: Value, description: &str) -> Value {
    let mut parameter = json!({"name": name, "in": "query", "description": description});
    parameter["schema"] = schema;
    parameter
}

fn header(name: &str, schema: Value, description: &str) -> Value {
    let mut parameter = query(name, schema, description);
    parameter["in"] = json!("header");
    parameter
}

fn text() -> Value {
    json!({"type": "string"})
}

fn flag() -> Value {
    json!({"type": "boolean"})
}

fn time() -> Value {
    json!({"type": "string", "format": "date-time"})
}

fn pattern(pattern: &str) -> Value {
    json!({"type": "string", "pattern": pattern})
}

fn choice(values: &[&str]) -> Value {
    json!({"type": "string", "enum": values})
}

fn integer(min: u64, max: u64) -> Value {
    json!({"type": "integer", "minimum": min, "maximum": max})
}

fn list(items: Value) -> Value {
    let mut list = json!({"type": "array"});
    list["items"] = items;
    list
}
