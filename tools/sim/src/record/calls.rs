//! Translates reads, operations, and the entries of the log that contain them.

use base::ShardId;
use history::record::{self as judged, Call, Digest};
use queue::bulk::BulkStep;
use queue::op::{End, LeaseRef, RetryDelay};
use queue::outbox::OutboxOp;
use queue::queue_policy::Quota;
use queue::{Op, TaskId, TaskKey, TaskView, codec};
use replica::Freshness;

use crate::record::names::Names;
use crate::record::translate::Translate;

impl Translate<judged::Consistency> for Freshness {
    fn translate(&self, _: &mut Names) -> judged::Consistency {
        match *self {
            Freshness::STALE => judged::Consistency::Stale,
            Freshness::AtLeast { index, .. } => judged::Consistency::AtLeast(index.0),
            Freshness::Linearizable => judged::Consistency::Linearizable,
        }
    }
}

/// Translates the read of a task.
pub(crate) fn read(names: &mut Names, tenant: &str, id: &TaskId, freshness: Freshness) -> Call {
    Call::Read { tenant: names.of(tenant), task: id.translate(names), level: freshness.translate(names) }
}

/// Translates an operation as its client means it.
pub fn call(names: &mut Names, shard: u16, op: &Op<'_>) -> Call {
    names.shard = shard;
    match op {
        Op::Create(create) => Call::Create(create.translate(names)),
        Op::Configure(settings) => Call::Configure(Box::new(settings.translate(names))),
        Op::PostponeDeletion(by) => Call::PostponeDeletion(by.0),
        Op::ResetTime => Call::ResetTime,
        Op::Conserve(begins) => Call::Conserve(*begins),
        Op::SetStorageQuota { .. } => Call::SetStorageQuota,
        Op::AllowPaging { .. } => Call::AllowPaging,
        Op::SpreadIfNew { tenant, command, shards } => {
            Call::SpreadIfNew { tenant: names.of(tenant), command: names.of(command), shards: *shards }
        }
        Op::Mirror(mirror) => Call::Mirror(Box::new(mirror.translate(names))),
        Op::Callback(callback) => Call::Callback(callback.translate(names)),
        Op::Schedule(schedule) => Call::Schedule(Box::new(schedule.translate(names))),
        Op::Batch(batch) => Call::Batch(Box::new(batch.translate(names))),
        Op::EndAttempt { lease, end } => end_attempt(names, lease, end),
        Op::Cancel { tenant, task, reason, force, .. } => Call::Cancel {
            tenant: tenant.translate(names),
            task: task.translate(names),
            reason: reason.translate(names),
            force: *force,
        },
        Op::Pause { tenant, command, length, reason, .. } => Call::Pause {
            tenant: tenant.translate(names),
            command: command.translate(names),
            length: length.translate(names),
            reason: reason.translate(names),
        },
        Op::Resume { tenant, command, .. } => {
            Call::Resume { tenant: tenant.translate(names), command: command.translate(names) }
        }
        Op::BulkStart(start) => Call::BulkStart(start.translate(names).into()),
        Op::Claim(claim) => Call::Claim(Box::new(judged::Claim {
            tenant: claim.tenant.translate(names),
            worker: claim.worker.translate(names),
            commands: claim.commands.translate(names),
            order: claim.order.translate(names),
            lease: claim.lease.translate(names),
            instance: (!claim.instance.is_empty()).then(|| names.of(claim.instance)),
            count: u8::try_from(claim.count).expect("simulated workers claim few tasks at a time"),
        })),
        Op::Extend { lease, length } => {
            Call::Extend { lease: lease.translate(names), length: length.translate(names), progress: None }
        }
        Op::Progress { lease, length, percent, .. } => {
            Call::Extend { lease: lease.translate(names), length: length.translate(names), progress: Some(*percent) }
        }
        Op::Save { lease, values } => Call::Save {
            lease: lease.translate(names),
            values: values.iter().map(|(name, value)| (name.translate(names), value.translate(names))).collect(),
        },
        Op::Log { lease, offset, text } => {
            Call::Log { lease: lease.translate(names), offset: *offset, bytes: text.len() as u64 }
        }
        Op::Redrive(redrive) | Op::Readmit(redrive) => {
            let view = recorded(redrive.task, redrive.record);
            Call::Redrive(judged::Redrive {
                tenant: redrive.tenant.translate(names),
                task: redrive.task.translate(names),
                ended_at: redrive.ended_at.translate(names),
                keep_attempts: redrive.keep_attempts,
                delay: redrive.delay.translate(names),
                priority: redrive.priority,
                payload: view.payload.translate(names),
                clears_saved: lacks_saved(&view),
                readmits: matches!(op, Op::Readmit(_)),
            })
        }
        Op::Edit(edit) | Op::Rewrite(edit) => Call::Edit(judged::Edit {
            tenant: edit.tenant.translate(names),
            task: edit.task.translate(names),
            priority: edit.priority,
            schedule: edit.schedule.translate(names),
            payload: edit.payload.translate(names),
            max_attempts: edit.max_attempts,
            webhook: edit.webhook.translate(names),
            clears_saved: matches!(op, Op::Rewrite(_)),
        }),
        Op::SetPolicy(set) => Call::SetPolicy {
            tenant: set.tenant.translate(names),
            command: set.command.translate(names),
            version: set.version,
            rules: set.policy.as_ref().map(|policy| Box::new(policy.translate(names))),
        },
        Op::LimitTenant { tenant, limits } => {
            let rules = judged::QueuePolicy {
                in_flight: limits.in_flight,
                rate: limits.rate.translate(names),
                ..judged::QueuePolicy::default()
            };
            Call::LimitTenant { tenant: tenant.translate(names), rules: rules.into() }
        }
        Op::SetQuota { tenant, quota } => Call::SetQuota {
            tenant: (*tenant != Quota::DEFAULT_TENANT).then(|| tenant.translate(names)),
            tasks: quota.tasks,
            bytes: quota.bytes,
        },
        Op::DeleteQueue { tenant, command, .. } => {
            Call::DeleteQueue { tenant: tenant.translate(names), command: command.translate(names) }
        }
        Op::Amend(amend) => {
            let view = recorded(amend.task, amend.record);
            Call::Amend(judged::Amend {
                tenant: amend.tenant.translate(names),
                task: amend.task.translate(names),
                ended_at: amend.ended_at.translate(names),
                payload: view.payload.translate(names),
                max_attempts: view.max_attempts,
                clears_saved: lacks_saved(&view),
            })
        }
        Op::Delete(delete) => Call::Delete(judged::Delete {
            tenant: delete.tenant.translate(names),
            task: delete.task.translate(names),
            ended_at: delete.ended_at.translate(names),
            key: delete.key.translate(names),
        }),
        Op::Discard(discard) => Call::Discard {
            tenant: discard.tenant.translate(names),
            task: discard.task.translate(names),
            finished_at: discard.finished_at.translate(names),
            key: discard.key.translate(names),
        },
        Op::BulkStep(step) => Call::BulkStep(Box::new(bulk_step(names, shard, step))),
        Op::BulkSetState { tenant, id, to, .. } => Call::BulkSetState {
            tenant: tenant.translate(names),
            operation: id.translate(names),
            to: to.translate(names),
        },
        Op::Outbox(OutboxOp::Deliver(delivery)) => Call::Deliver {
            from: delivery.from.translate(names),
            first: delivery.first,
            items: delivery.operations.iter().map(|item| call(names, shard, &decode(item))).collect(),
            sizes: delivery.operations.iter().map(|item| item.len() as u64).collect(),
        },
        Op::Outbox(OutboxOp::Confirm { by, last }) => Call::Confirm { by: by.0, last: *last },
        Op::PutValue(_) | Op::DeleteValues(_) | Op::Publish { .. } => Call::BesideTasks,
        Op::Declare(_) => Call::Declare,
        Op::SetOwned(owned) => Call::Schedule(Box::new(owned.translate(names))),
        Op::ForgetSessions { idle_since, keep } => Call::ForgetSessions { idle_since: idle_since.0, keep: *keep },
        Op::Subscription(_) => panic!("no client of the simulator subscribes"),
    }
}

fn bulk_step(names: &mut Names, shard: u16, step: &BulkStep<'_>) -> judged::BulkStep {
    let mut translated = judged::BulkStep {
        tenant: step.tenant.translate(names),
        after: step.after,
        counted: step.counted,
        samples: step.samples.translate(names),
        operation: step.id.translate(names),
        last: step.is_last,
        items: Vec::new(),
        barred: Vec::new(),
    };
    for (place, item) in step.items.iter().enumerate() {
        if step.notes.get(place).is_some_and(|note| note.is_barred) {
            translated.barred.push(translated.items.len());
        } else if item.is_empty() {
            translated.counted += 1;
        } else {
            translated.items.push(call(names, shard, &decode(item)));
        }
    }
    translated
}

fn end_attempt(names: &mut Names, lease: &LeaseRef<'_>, end: &End<'_>) -> Call {
    assert!(end.artifacts().is_empty(), "no client of the simulator has artifacts");
    let lease = lease.translate(names);
    match end {
        End::Release { delay } => Call::Release { lease, delay: delay.0 },
        End::Retry { delay, failure } => {
            let (delay, is_exact) = match delay {
                RetryDelay::Backoff => (None, false),
                RetryDelay::Limited(delay) => (Some(delay.0), false),
                RetryDelay::Exact(delay) => (Some(delay.0), true),
            };
            Call::Nack { lease, delay, is_exact, reason: failure.message.translate(names) }
        }
        End::Complete { result, remark, .. } => {
            Call::Complete { lease, result: result.translate(names), error: remark.translate(names) }
        }
        End::Fail { result, failure, .. } => {
            Call::Fail { lease, result: result.translate(names), error: failure.message.translate(names) }
        }
    }
}

fn decode(op: &[u8]) -> Op<'_> {
    codec::decode(op).expect("encoded operations can be decoded")
}

/// The task in the record of an operation.
fn recorded(task: TaskKey, record: &[u8]) -> TaskView {
    let id = TaskId { incarnation: 0, shard: ShardId(0), key: task };
    queue::record::decode(record, id).expect("encoded records can be decoded")
}

fn lacks_saved(task: &TaskView) -> bool {
    task.options.as_ref().is_none_or(|options| options.saved.is_empty())
}

/// Translates an entry of a log.
pub(crate) fn entry(names: &mut Names, node: u16, shard: u16, logged: &base::log::Entry) -> judged::Entry {
    let body = replica::entry_operations(logged).ok().flatten().map(|(header, operations)| {
        let logged = |bytes: &[u8]| {
            let op = decode(bytes);
            // The log has a claim again after it has waited, so the judge needs the number of its request.
            let claim = if let Op::Claim(claim) = &op { claim.worker.rsplit_once('=') } else { None };
            let number = claim.and_then(|(_, number)| number.parse().ok()).unwrap_or(0);
            judged::Logged { number, part: 0, call: call(names, shard, &op) }
        };
        judged::Body {
            proposed_in: header.term.0 as u32,
            lease: header.stamps.lease.0,
            schedule: header.stamps.schedule.0,
            operations: operations.into_iter().map(logged).collect(),
        }
    });
    let index = logged.index.0;
    let term = logged.term.0 as u32;
    judged::Entry { node, shard, index, term, digest: Digest::of(&logged.data), body }
}
