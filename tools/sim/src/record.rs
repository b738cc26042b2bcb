//! Records what clients saw and what the logs contain, for the judge.

use std::hash::{DefaultHasher, Hasher};

use base::Position;
use history::record::{Answer, Body, Call, Consistency, Encoded, Entry, Logged, Received, Refusal, decode};
pub use history::record::{rule, timetable};
use queue::{Op, Outcome, Query, Rejection, TaskView};
use replica::Freshness;

use crate::request::{Request, RequestBody, Response, ResponseBody};

/// Records a read.
pub(crate) fn read(query: Query, freshness: Freshness) -> Call {
    let level = match freshness {
        Freshness::STALE => Consistency::Stale,
        Freshness::AtLeast { index, .. } => Consistency::AtLeast(index.0),
        Freshness::Linearizable => Consistency::Linearizable,
    };
    Call::Read(query, level)
}

/// Records the response to a request. A page has one read for each task in it, at the position of the checkpoint.
pub(crate) fn received(of: &Request, response: &Response) -> Vec<(Call, Received)> {
    let answered = |at: &Position, answer| Received::Answered { at: *at, answer };
    let received = match response {
        Ok((at, ResponseBody::Applied(outcomes))) => {
            let of_outcome = |outcome: &Outcome| match outcome {
                Outcome::Rejected(Rejection::TooManyTasks | Rejection::StorageQuota { .. }) => {
                    Received::Refused(Refusal::Overloaded)
                }
                outcome => answered(at, Answer::Applied(outcome.clone())),
            };
            outcomes.iter().map(of_outcome).collect()
        }
        Ok((at, ResponseBody::Answer(found))) => {
            let found = match found {
                queue::Answer::Task(task) => Answer::Found(TaskView::clone(task).into()),
                queue::Answer::Queue(queue) => Answer::Stats(queue.clone()),
                queue::Answer::Operations(all) => Answer::Operations(all.clone()),
                _ => Answer::Missing,
            };
            vec![answered(at, found)]
        }
        Ok((at, ResponseBody::Page(found, _))) => {
            let RequestBody::List(.., freshness) = &of.body else { panic!("only lists have pages") };
            let read = |task: &TaskView| {
                let query = Query::Task { tenant: task.tenant.clone(), id: task.id, until_ended: false };
                (read(query, *freshness), answered(at, Answer::Found(task.clone().into())))
            };
            return found.iter().map(read).collect();
        }
        Err(why) => vec![why.clone(); of.calls.len()],
    };
    of.calls.iter().cloned().zip(received).collect()
}

/// Records an entry of a log.
pub(crate) fn entry(node: u16, shard: u16, logged: &base::log::Entry) -> Entry {
    let body = replica::entry_operations(logged).ok().flatten().map(|(header, operations)| {
        let logged = |bytes: &[u8]| {
            // The log has a claim again after it has waited, so the judge needs the number of its request.
            let claim = if let Op::Claim(claim) = decode(bytes) { claim.worker.rsplit_once('=') } else { None };
            let number = claim.and_then(|(_, number)| number.parse().ok()).unwrap_or(0);
            Logged { number, part: 0, op: Encoded(bytes.to_vec()) }
        };
        Body {
            proposed_in: header.term.0,
            lease: header.stamps.lease.0,
            schedule: header.stamps.schedule.0,
            operations: operations.into_iter().map(logged).collect(),
        }
    });
    let mut digest = DefaultHasher::new();
    digest.write(&logged.data);
    Entry { node, shard, index: logged.index.0, term: logged.term.0, digest: digest.finish(), body }
}
