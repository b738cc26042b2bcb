//! The tasks that produce the updates of a subscription. Each ends when the subscriber is gone or the server stops.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use auth::{Action, Principal};
use base::Millis;
use cluster::events::cursor::Cursor;
use cluster::http::KEEP_ALIVE;
use observe::live::{Figures, Live};
use queue::{Payload, TaskId, TaskView};
use tokio::sync::mpsc::Sender;
use tokio::time::sleep;

use crate::bulk::{Bulk, operation_to_api};
use crate::events::Events;
use crate::overview::subscription::Update;
use crate::overview::viewer::Viewer;
use crate::shards::Node;
use crate::wire::has_ended;

/// Shortest time between two updates of a task.
const TASK_EVERY: Duration = Duration::from_millis(250);

/// Interval at which a task that has ended is read again. Only a redrive changes it.
const ENDED_EVERY: Duration = Duration::from_secs(2);

/// Sends what changes in the figures, once a second.
pub(super) async fn figures(live: Arc<Live>, mut viewer: Viewer, updates: Sender<Update>) {
    let mut ticks = live.ticks();
    loop {
        let read = move |figures: &mut Figures| (viewer.updates(figures), viewer);
        let Ok((new, returned)) = live.read(read).await else { return };
        viewer = returned;
        for update in new {
            if updates.send(update).await.is_err() {
                return;
            }
        }
        if ticks.changed().await.is_err() {
            return;
        }
    }
}

/// Sends the events of all members: those of this node at once, those of the others within a second.
pub(super) async fn cluster(node: Node, live: Arc<Live>, mut cursor: Cursor, updates: Sender<Update>) {
    let mut own_events = node.event_changes();
    let mut ticks = live.ticks();
    loop {
        let (new, _) = node.collect_events_behind(&cursor).await;
        for event in new {
            cursor.pass(&event);
            if updates.send(Update::Cluster { cursor: cursor.clone(), event: Box::new(event) }).await.is_err() {
                return;
            }
        }
        let is_open = tokio::select! {
            changed = own_events.changed() => changed.is_ok(),
            changed = ticks.changed() => changed.is_ok(),
        };
        if !is_open {
            return;
        }
    }
}

/// Sends the operations on many tasks that have changed, once a second.
pub(super) async fn operations(bulk: Bulk, live: Arc<Live>, principal: Principal, updates: Sender<Update>) {
    let mut previous: Option<BTreeMap<_, _>> = None;
    let mut ticks = live.ticks();
    loop {
        if let Ok(all) = bulk.recent(&principal.tenant).await {
            let states: BTreeMap<_, _> = all.iter().map(|one| (one.id, (one.state, one.processed))).collect();
            for operation in &all {
                let is_news = match &previous {
                    // At first, only operations in progress are news.
                    None => operation.finished_at.is_none(),
                    Some(previous) => previous.get(&operation.id) != states.get(&operation.id),
                };
                let update = || Update::Operation(Box::new(operation_to_api(operation, &principal)));
                if is_news && updates.send(update()).await.is_err() {
                    return;
                }
            }
            previous = Some(states);
        }
        if ticks.changed().await.is_err() {
            return;
        }
    }
}

/// Sends a task after each change. One that the principal may not read does not exist.
pub(super) async fn task(events: Events, principal: Principal, id: TaskId, updates: Sender<Update>) {
    let mut applied = None;
    let mut sent = None;
    loop {
        let wait = applied.map(|applied| (applied, Millis(KEEP_ALIVE.as_millis() as u64)));
        let Ok(found) = events.watch(&principal.tenant, id, wait).await else {
            sleep(ENDED_EVERY).await;
            continue;
        };
        let found = found.filter(|found| principal.may_in(Action::ReadTask, &found.task.command));
        let version = found.as_ref().map(|found| (found.task.updated_at, found.task.state, found.task.history.clone()));
        if sent.as_ref() != Some(&version) {
            sent = Some(version);
            let task = found.as_ref().map(|found| (found.position, Box::new(without_payload(&found.task))));
            if updates.send(Update::Task(task)).await.is_err() {
                return;
            }
        }
        let is_live = found.as_ref().is_some_and(|found| !has_ended(found.task.state));
        applied = found.and_then(|found| found.applied).filter(|_| is_live);
        sleep(if is_live { TASK_EVERY } else { ENDED_EVERY }).await;
    }
}

fn without_payload(task: &TaskView) -> TaskView {
    TaskView { payload: Payload::Stored(task.payload.len() as u32), result: None, ..task.clone() }
}
