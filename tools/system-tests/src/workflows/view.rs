//! All tasks and batches as the server shows them, and whether they have caught up with each other.

use std::collections::BTreeMap;

use anyhow::{Context, Result, ensure};
use serde_json::Value;

use crate::workflows::api::Api;
use crate::workflows::plan::{CALLBACKS, Features};

#[derive(Default)]
pub(super) struct View {
    /// In the order of their steps, which does not depend on the timing of the shards.
    pub(super) tasks: Vec<Task>,
    /// In the order of their names.
    pub(super) batches: Vec<Batch>,
    /// A batch has changed during the reads.
    is_torn: bool,
}

/// Here and in [`Member`], an absent text is empty.
#[derive(Clone, Debug)]
pub(super) struct Task {
    pub(super) id: String,
    pub(super) step: usize,
    pub(super) edition: u64,
    pub(super) queue: String,
    pub(super) state: String,
    pub(super) batch: String,
    /// Its place in the order of creation.
    pub(super) place: usize,
    pub(super) has_attempts_left: bool,
}

pub(super) struct Batch {
    pub(super) id: String,
    pub(super) shown: Value,
    pub(super) members: Vec<Member>,
}

/// A task, a child batch or a callback, as its batch shows it.
#[derive(Clone, Debug)]
pub(super) struct Member {
    pub(super) number: u64,
    pub(super) name: String,
    pub(super) state: String,
    pub(super) task: String,
    pub(super) child: String,
    pub(super) is_skipped: bool,
    is_outdated: bool,
    /// The queue in which it waits for room.
    held_in: Option<String>,
}

/// The limits of a seed, and the shard of each queue.
pub(super) struct Room {
    pub(super) features: Features,
    pub(super) shards: BTreeMap<&'static str, u64>,
}

impl View {
    pub(super) fn read(api: &mut Api) -> Result<View> {
        let listed = api.list("/batches", "")?;
        let tasks = api.list("/tasks", "&include=payload&order=created")?;
        let mut tasks: Vec<Task> = tasks.iter().enumerate().map(|(place, task)| Task::new(place, task)).collect();
        tasks.sort_by_key(|task| task.step);
        let mut batches = Vec::new();
        for shown in &listed {
            let id = text(&shown["batchId"]);
            let members = api.list(&format!("/batches/{id}/tasks"), "")?.iter().map(Member::new).collect();
            batches.push(Batch { id, shown: shown.clone(), members });
        }
        batches.sort_by_key(|batch| text(&batch.shown["name"]));
        Ok(View { tasks, batches, is_torn: api.list("/batches", "")? != listed })
    }

    pub(super) fn batch(&self, id: &str) -> Result<&Batch> {
        self.batches.iter().find(|batch| batch.id == id).with_context(|| format!("the list lacks the batch {id}"))
    }

    pub(super) fn task(&self, id: &str) -> Option<&Task> {
        self.tasks.iter().find(|task| task.id == id)
    }

    pub(super) fn live(&self) -> impl Iterator<Item = &Task> {
        self.tasks.iter().filter(|task| task.is_pending() || task.is_leased())
    }

    pub(super) fn is_live(&self, id: &str) -> bool {
        self.live().any(|task| task.id == id)
    }

    pub(super) fn members(&self) -> impl Iterator<Item = &Member> {
        self.batches.iter().flat_map(|batch| &batch.members)
    }

    /// Returns the members of the batches that have neither succeeded nor been cancelled, with the ids of these.
    pub(super) fn open_members(&self) -> impl Iterator<Item = (&str, &Member)> {
        let open = self.batches.iter().filter(|batch| batch.can_continue());
        open.flat_map(|batch| batch.members.iter().map(move |member| (batch.id.as_str(), member)))
    }

    /// Fails while a change is under way between a queue and a batch, or between two batches.
    pub(super) fn check_settled(&self, room: &Room) -> Result<()> {
        ensure!(!self.is_torn, "the batches keep changing");
        for task in self.tasks.iter().filter(|task| task.is_pending() && task.is_member()) {
            let is_needed = self.open_members().any(|(_, member)| member.task == task.id && !member.is_outdated);
            ensure!(is_needed, "no batch needs {task:?}");
        }
        for member in self.members() {
            ensure!(self.is_current(member)?, "{member:?} differs from its task or its child batch");
            let has_room = member.held_in.as_ref().is_some_and(|queue| room.exists(self, queue));
            ensure!(!has_room, "{member:?} waits although its queue has room");
        }
        self.batches.iter().try_for_each(|batch| self.check_batch(batch).with_context(|| batch.shown.to_string()))
    }

    fn check_batch(&self, batch: &Batch) -> Result<()> {
        ensure!(batch.state() != "RUNNING" || self.live().next().is_some(), "it runs without a live task");
        if batch.can_continue() && batch.shown["parentId"].is_string() {
            let is_needed = self.open_members().any(|(_, member)| member.child == batch.id && !member.is_skipped);
            ensure!(is_needed, "its parent does not need it");
        }
        ensure!(items(&batch.shown["called"]).all(|call| call["taskId"].is_string()), "a callback has no task");
        if batch.state() == "CANCELLED" {
            ensure!(batch.shown["counts"]["waiting"] == 0, "it has waiting tasks");
            return Ok(());
        }
        for callback in items(&batch.shown["callbacks"]).map(Member::new) {
            ensure!(self.is_current(&callback)?, "{callback:?} differs from its task");
        }
        Ok(())
    }

    fn is_current(&self, member: &Member) -> Result<bool> {
        let is_active = member.state == "ACTIVE";
        if member.child.is_empty() || member.is_skipped {
            return Ok(is_active == self.is_live(&member.task));
        }
        let child = self.batch(&member.child)?;
        let runs = child.state() == "RUNNING" || child.shown["counts"]["active"] != 0;
        // A child batch can also wait for a leased task that no longer counts.
        let may_run = runs || (child.state() == "CANCELLED" && self.live().any(Task::is_leased));
        Ok(if is_active { may_run } else { !runs && (member.state == "COMPLETED") == (child.state() == "SUCCEEDED") })
    }
}

impl Task {
    fn new(place: usize, task: &Value) -> Task {
        Task {
            id: text(&task["id"]),
            step: number(&task["payload"]["step"]) as usize,
            edition: number(&task["payload"]["edition"]),
            queue: text(&task["command"]),
            state: text(&task["state"]),
            batch: text(&task["batchId"]),
            place,
            has_attempts_left: number(&task["attempts"]) < number(&task["maxAttempts"]),
        }
    }

    pub(super) fn is_pending(&self) -> bool {
        matches!(self.state.as_str(), "READY" | "DELAYED")
    }

    pub(super) fn is_leased(&self) -> bool {
        self.state == "LEASED"
    }

    pub(super) fn has_failed(&self) -> bool {
        is_failure(&self.state)
    }

    /// Whether it is a task of a batch. A callback is none.
    pub(super) fn is_member(&self) -> bool {
        !self.batch.is_empty() && self.queue != CALLBACKS
    }
}

impl Batch {
    pub(super) fn state(&self) -> &str {
        self.shown["state"].as_str().unwrap_or_default()
    }

    pub(super) fn can_continue(&self) -> bool {
        matches!(self.state(), "RUNNING" | "FAILED")
    }
}

impl Member {
    fn new(member: &Value) -> Member {
        Member {
            number: number(&member["number"]),
            name: text(&member["name"]),
            state: text(&member["state"]),
            task: text(&member["taskId"]),
            child: text(&member["childBatchId"]),
            is_skipped: member["skipped"] == true,
            is_outdated: member["outdated"] == true,
            held_in: member["heldBy"].is_string().then(|| text(&member["command"])),
        }
    }

    pub(super) fn has_failed(&self) -> bool {
        is_failure(&self.state) && !self.is_skipped
    }
}

impl Room {
    /// Whether `queue` accepts another task.
    pub(super) fn exists(&self, view: &View, queue: &str) -> bool {
        let pending = view.live().filter(|task| task.queue == queue && task.is_pending()).count();
        let live = view.live().filter(|task| self.shares_quota(task, queue)).count();
        self.features.max_pending.is_none_or(|max| pending < max)
            && self.features.max_tasks.is_none_or(|max| live < max)
    }

    pub(super) fn shares_quota(&self, task: &Task, queue: &str) -> bool {
        self.shards.get(task.queue.as_str()) == self.shards.get(queue)
    }
}

fn is_failure(state: &str) -> bool {
    matches!(state, "FAILED" | "DEAD" | "CANCELLED")
}

/// The API omits empty texts, zeros and empty lists. This function and the next two restore them.
pub(super) fn text(value: &Value) -> String {
    value.as_str().unwrap_or_default().to_owned()
}

pub(super) fn number(value: &Value) -> u64 {
    value.as_u64().unwrap_or_default()
}

pub(super) fn items(value: &Value) -> impl Iterator<Item = &Value> {
    value.as_array().into_iter().flatten()
}
