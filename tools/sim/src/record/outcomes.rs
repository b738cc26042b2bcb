//! Translates what clients receive.

use base::Position;
use history::record::{self as judged, Call};
use queue::batches::Addition;
use queue::{Answer, Outcome, Rejection, TaskView};

use crate::record::calls::read;
use crate::record::names::Names;
use crate::record::translate::{Translate, position};
use crate::request::{Request, RequestBody, Response, ResponseBody};

impl Translate<judged::Rejection> for Rejection {
    fn translate(&self, names: &mut Names) -> judged::Rejection {
        match self {
            Rejection::NotLive => judged::Rejection::NotLive,
            Rejection::NotLeased => judged::Rejection::NotLeased,
            Rejection::NotOwner => judged::Rejection::NotOwner,
            Rejection::SequenceSettled => judged::Rejection::SequenceSettled,
            Rejection::WrongShard => judged::Rejection::WrongShard,
            Rejection::IsSpread => judged::Rejection::IsSpread,
            Rejection::NotEnded => judged::Rejection::NotEnded,
            Rejection::RecordChanged => judged::Rejection::RecordChanged,
            Rejection::IsLeased => judged::Rejection::IsLeased,
            Rejection::QueueFull => judged::Rejection::QueueFull,
            Rejection::QueueHasTasks => judged::Rejection::QueueHasTasks,
            Rejection::QueueHasSchedules => judged::Rejection::QueueHasSchedules,
            Rejection::TaskQuota { .. } => judged::Rejection::TaskQuota,
            Rejection::ByteQuota { .. } => judged::Rejection::ByteQuota,
            Rejection::NoCallback => judged::Rejection::NoCallback,
            Rejection::NoSchedule => judged::Rejection::NoSchedule,
            Rejection::NoOperation => judged::Rejection::NoOperation,
            Rejection::NoBatch => judged::Rejection::NoBatch,
            Rejection::BatchSealed => judged::Rejection::BatchSealed,
            Rejection::ParentEnded => judged::Rejection::ParentEnded,
            Rejection::BatchConflict => judged::Rejection::BatchConflict,
            Rejection::BatchDormant => judged::Rejection::BatchDormant,
            Rejection::UnknownDependency { place, .. } => judged::Rejection::UnknownDependency { place: *place },
            Rejection::DuplicateName { place, .. } => judged::Rejection::DuplicateName { place: *place },
            Rejection::OperationState => judged::Rejection::OperationState,
            Rejection::LeaseLost { held, .. } => judged::Rejection::LeaseLost { held: *held },
            Rejection::KeyConflict { first, .. } => judged::Rejection::KeyConflict { first: first.translate(names) },
            Rejection::VersionMismatch { current, .. } => judged::Rejection::VersionMismatch { current: *current },
            Rejection::OperationConflict { with, .. } => {
                judged::Rejection::OperationConflict { with: with.translate(names) }
            }
            Rejection::BatchLimit(limit) => judged::Rejection::BatchLimit(limit.translate(names)),
            other => panic!("no client of the simulator causes {other:?}"),
        }
    }
}

impl Translate<judged::Answer> for Outcome {
    fn translate(&self, names: &mut Names) -> judged::Answer {
        match self {
            Outcome::Released => judged::Answer::Released,
            Outcome::Configured => judged::Answer::Configured,
            Outcome::Done | Outcome::Stored(_) => judged::Answer::Done,
            Outcome::Added(Addition::Done { id, has_discarded }) => {
                judged::Answer::Added { id: id.translate(names), has_discarded: *has_discarded }
            }
            Outcome::Added(Addition::Unmatched(id) | Addition::Repeated(id)) => {
                judged::Answer::Added { id: id.translate(names), has_discarded: false }
            }
            Outcome::Added(Addition::Dormant(id)) => judged::Answer::ChildDormant(id.translate(names)),
            Outcome::Extended { remaining, cancel_requested, .. } => {
                judged::Answer::Extended { remaining: remaining.translate(names), cancel_requested: *cancel_requested }
            }
            Outcome::Retried { delay, attempts, .. } => {
                judged::Answer::Retried { delay: delay.translate(names), attempts: *attempts }
            }
            Outcome::Finished { attempt, .. } => judged::Answer::Finished { attempt: *attempt },
            Outcome::Replayed(first) => judged::Answer::Replayed(first.translate(names)),
            Outcome::Claimed(grants) => judged::Answer::Claimed(grants.translate(names).into()),
            Outcome::Redriven(task) => judged::Answer::Redriven(Box::new(task.translate(names))),
            Outcome::Edited(task) => judged::Answer::Edited(Box::new(task.translate(names))),
            Outcome::Rejected(why) => judged::Answer::Rejected(why.translate(names)),
            Outcome::Created(created) => {
                judged::Answer::Created { task: created.id.translate(names), max_attempts: created.max_attempts }
            }
            Outcome::DeadLettered { attempts } => judged::Answer::Deadlettered { attempts: *attempts },
            Outcome::Cancelled(_) => judged::Answer::Cancelled,
            Outcome::CancelRequested(_) => judged::Answer::CancelRequested,
            Outcome::PolicySet { policy, created } => {
                judged::Answer::PolicySet { version: policy.version, created: *created }
            }
        }
    }
}

/// Translates the response to a request. A page has one read for each task in it, at the position of the checkpoint.
pub(crate) fn outcomes(names: &mut Names, of: &Request, response: &Response) -> (Vec<Call>, Vec<judged::Outcome>) {
    let answered = |at: &Position, answer| judged::Outcome::Answered { at: position(*at), answer };
    let outcomes = match response {
        Ok((at, ResponseBody::Applied(outcomes))) => {
            let outcome = |outcome: &Outcome| match outcome {
                Outcome::Rejected(Rejection::TooManyTasks | Rejection::StorageQuota { .. }) => {
                    judged::Outcome::Refused(judged::Refusal::Overloaded)
                }
                outcome => answered(at, outcome.translate(names)),
            };
            outcomes.iter().map(outcome).collect()
        }
        Ok((at, ResponseBody::Answer(found))) => {
            let found = match found {
                Answer::Task(task) => judged::Answer::Found(Box::new(task.translate(names))),
                Answer::Queue(queue) => judged::Answer::Stats(Box::new(queue.translate(names))),
                Answer::Operations(all) => {
                    judged::Answer::Operations(all.iter().map(|one| one.translate(names)).collect())
                }
                _ => judged::Answer::Missing,
            };
            vec![answered(at, found)]
        }
        Ok((at, ResponseBody::Page(found, _))) => {
            let RequestBody::List(.., freshness) = &of.body else { panic!("only lists have pages") };
            let read = |task: &TaskView| {
                let found = judged::Answer::Found(Box::new(task.translate(names)));
                (read(names, &task.tenant, &task.id, *freshness), answered(at, found))
            };
            return found.iter().map(read).unzip();
        }
        Err(why) => vec![why.clone(); of.calls.len()],
    };
    (of.calls.clone(), outcomes)
}
