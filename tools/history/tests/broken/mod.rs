//! Ways to break a valid history. Each simulates one server fault and names the violated property.

use std::collections::BTreeMap;

use base::{Millis, Position, ShardId};
use history::modelled::{NO_TIME, blank_task, created, new_operation, paused};
use history::record::{
    Answer, Body, Call, Consistency, Encoded, Entry, Export, KeyBinding, Line, Logged, Observation, Received, Refusal,
    Work, decode,
};
use queue::bulk::{BulkKind, BulkStep, Operation};
use queue::op::{Create, Credential, End, ReadyAt};
use queue::outcome::{Created, Grant};
use queue::{LeaseToken, Op, Outcome, Payload, Query, Rejection, State, TaskId, TaskKey, TaskView};

use crate::good::{plan, position};

/// The fault, the violated property, and the function that applies the fault. The function returns false if the history
/// has no suitable operation.
pub(crate) type Way = (&'static str, &'static str, fn(&mut Vec<Line>) -> bool);

/// A client that does not occur in valid histories.
const STRANGER: u32 = 9_999;

pub(crate) const WAYS: &[Way] = &[
    ("a created task is missing in every export", "S1", |lines| {
        let mut lost = None;
        exports(lines, |export| {
            let task = *lost.get_or_insert(export.tasks[0].id);
            export.tasks.retain(|view| view.id != task);
        });
        true
    }),
    ("an acknowledged creation is not in the log", "I1", |lines| {
        let number = answered(lines).find(|op| is_plain_creation(op)).map(|op| op.number);
        bodies(lines, |_, body| body.operations.retain(|logged| Some(logged.number) != number));
        number.is_some()
    }),
    ("the entry of an acknowledged creation was replaced by another leader's", "I1", |lines| {
        change(lines, is_plain_creation, |at, _| at.term.0 += 1)
    }),
    ("a read does not find an existing task", "S1", |lines| {
        change_answer(lines, |op| matches!(read(op), Some(Answer::Found(_))), |_, answer| *answer = Answer::Missing)
    }),
    ("a read finds a task that no client created", "S2", |lines| {
        change_answer(
            lines,
            |op| matches!(read(op), Some(Answer::Found(_))),
            |_, answer| {
                let Answer::Found(view) = answer else { return };
                view.payload = wrong_payload();
            },
        )
    }),
    ("the log has an operation that no client sent", "S2", |lines| {
        let call = answered(lines).find(|op| is_plain_creation(op)).map(encoded);
        let Some(call) = call else { return false };
        let mut first = None;
        bodies(lines, |key, body| {
            if *first.get_or_insert(key) == key {
                body.operations.push(Logged { number: 99_999_999, part: 0, op: call.clone() });
            }
        });
        true
    }),
    ("the log has another payload than was sent", "S2", |lines| {
        let number = answered(lines).find(|op| is_plain_creation(op)).map(|op| op.number);
        bodies(lines, |_, body| {
            for logged in body.operations.iter_mut().filter(|logged| Some(logged.number) == number) {
                if let Op::Create(create) = logged.op.op() {
                    logged.op = Encoded::of(&Op::Create(Create { payload: b"wrong", ..create }));
                }
            }
        });
        number.is_some()
    }),
    ("a node has a task that no operation created", "S2", |lines| {
        exports(lines, |export| {
            let mut view = export.tasks[0].clone();
            view.id.key.0 = u64::MAX >> 2;
            export.tasks.push(view);
        });
        true
    }),
    ("two results of one task are accepted", "S3", |lines| {
        let before = lines.clone();
        let ended = completed(&before);
        change(
            lines,
            |op| {
                is_rejected(op)
                    && ends(op)
                        .is_some_and(|(task, by)| matches!(by, Credential::Token(_)) && ended.contains(&(task, by)))
            },
            |_, answer| *answer = Outcome::Finished { at: NO_TIME, attempt: 1 },
        )
    }),
    ("a node stores another result than the accepted one", "S3", |lines| {
        export_task(lines, |view| view.state == State::Completed, |view| view.result = Some(b"wrong"[..].into()))
    }),
    ("a completion is accepted while another worker holds the task", "S4", |lines| {
        change(
            lines,
            |op| ends(op).is_some() && is(op, &Outcome::Rejected(Rejection::LeaseLost { held: true })),
            |_, answer| *answer = Outcome::Finished { at: NO_TIME, attempt: 1 },
        )
    }),
    ("a lease is extended by a forged token", "S4", |lines| {
        change(
            lines,
            |op| {
                matches!(&op.call.op(), Some(Op::Extend { lease, .. }) if lease.credential == Credential::Unknown)
                    && is(op, &Outcome::Rejected(Rejection::LeaseLost { held: true }))
            },
            |_, answer| *answer = Outcome::Extended { remaining: Millis(10), until: NO_TIME, cancel_requested: false },
        )
    }),
    ("one token names two grants", "S4", |lines| {
        let mut suffixes = answered(lines).filter_map(|op| Some(grants(op)?.first()?.token.suffix));
        let Some(suffix) = suffixes.next() else { return false };
        drop(suffixes);
        change(
            lines,
            |op| grants(op).is_some_and(|grants| grants.first().is_some_and(|first| first.token.suffix != suffix)),
            |_, answer| with_grants(answer, |grants| grants[0].token.suffix = suffix),
        )
    }),
    ("a task is granted again before its lease can have expired", "S5", |lines| {
        let Some((place, task)) =
            find_grant(lines, |grant| &*grant.task.error == "LEASE_EXPIRED" && grant.task.attempts == 2)
        else {
            return false;
        };
        // The answer to the first grant, whose lease expired.
        let before = answered(lines)
            .filter(|op| grants(op).is_some_and(|grants| grants.iter().any(|grant| grant.task.id == task)))
            .map(|op| op.t1.unwrap_or_default())
            .next();
        move_to(lines, place, before.unwrap_or_default() + 1);
        true
    }),
    ("a delayed task is granted before its time", "S11", |lines| {
        let delayed: BTreeMap<TaskId, u64> = answered(lines)
            .filter_map(|op| match (&op.call.op(), answer(op)) {
                (
                    Some(Op::Create(Create { schedule: ReadyAt::After(Millis(10..)), .. })),
                    Some(Outcome::Created(Created { id: task, .. })),
                ) => Some((*task, op.t1?)),
                _ => None,
            })
            .collect();
        let first = |grant: &Grant| grant.token.attempt == 1 && delayed.contains_key(&grant.task.id);
        let Some((place, task)) = find_grant(lines, first) else { return false };
        move_to(lines, place, delayed[&task] + 1);
        true
    }),
    ("two careful workers work on one task", "S6", |lines| {
        let Some(Line::Work(work)) = lines.iter().find(|line| matches!(line, Line::Work(_))).cloned() else {
            return false;
        };
        let token = LeaseToken { attempt: work.token.attempt + 1, ..work.token };
        lines.push(Line::Work(Work { token, worker: "stranger".into(), ..work }));
        true
    }),
    ("a repeated creation makes a second task", "S7", |lines| {
        change(
            lines,
            |op| matches!(answer(op), Some(Outcome::Replayed(_))),
            |_, answer| {
                if let Outcome::Replayed(first) = answer {
                    *answer = created(TaskId { key: TaskKey(first.key.0 + 1), ..*first }, 3);
                }
            },
        )
    }),
    ("a repeated creation is answered with another task", "S7", |lines| {
        change(
            lines,
            |op| matches!(answer(op), Some(Outcome::Replayed(_))),
            |_, answer| {
                if let Outcome::Replayed(first) = answer {
                    first.key.0 += 1;
                }
            },
        )
    }),
    ("a key is still bound after its window", "S7", |lines| {
        exports(lines, |export| {
            export.keys.push(KeyBinding { scope: [1; 16], task: export.tasks[0].id });
        });
        true
    }),
    ("an operation takes effect twice", "S8", |lines| {
        let Some((number, call)) = answered(lines).find(|op| is_plain_creation(op)).map(|op| (op.number, encoded(op)))
        else {
            return false;
        };
        let mut later = None;
        bodies(lines, |key, body| {
            if key.1 > 60 && *later.get_or_insert(key) == key {
                body.operations.push(Logged { number, part: 0, op: call.clone() });
            }
        });
        later.is_some()
    }),
    ("a waiting claim is granted tasks by an entry before the one that is answered", "S8", |lines| {
        let granted = |op: &&Observation| grants(op).is_some_and(|grants| !grants.is_empty());
        let claims: Vec<Encoded> = answered(lines).filter(granted).map(encoded).collect();
        // Use an operation that is the first of its entry, so that the task was available at the end of the preceding
        // entry.
        let mut before = None;
        let mut found = None;
        bodies(lines, |key, body| {
            let first = body.operations.first().filter(|logged| claims.contains(&logged.op));
            if let (None, Some(before), Some(first)) = (&found, before, first) {
                found = Some((before, first.clone()));
            }
            before = Some(key);
        });
        let Some((entry, claim)) = found else { return false };
        bodies(lines, |key, body| {
            if key == entry {
                body.operations.push(claim.clone());
            }
        });
        true
    }),
    ("a nack or release with a closed token takes effect again", "S8", |lines| {
        let mut closed = Vec::new();
        let mut found = None;
        for (place, op) in ops(lines) {
            let Some(Op::EndAttempt { lease, end: End::Retry { .. } | End::Release { .. } }) = op.call.op() else {
                continue;
            };
            match (lease.credential, answer(op)) {
                (Credential::Token(token), Some(Outcome::Retried { .. } | Outcome::Released)) => closed.push(token),
                (Credential::Token(token), Some(Outcome::Rejected(Rejection::LeaseLost { held: false })))
                    if closed.contains(&token) =>
                {
                    found = Some(place);
                }
                _ => {}
            }
        }
        found.is_some_and(|place| {
            answer_with(lines, place, Answer::Applied(Outcome::Retried { delay: Millis(3), attempts: 1 }))
        })
    }),
    ("an attempt is counted twice", "S9", |lines| {
        change(
            lines,
            |op| grants(op).is_some_and(|grants| !grants.is_empty()),
            |_, answer| {
                with_grants(answer, |grants| {
                    grants[0].task.attempts += 1;
                    grants[0].token.attempt += 1;
                })
            },
        )
    }),
    ("an expired lease gives its attempt back", "S9", |lines| {
        let Some((place, task)) = find_grant(lines, |grant| &*grant.task.error == "LEASE_EXPIRED") else {
            return false;
        };
        if let Line::Op(op) = &mut lines[place]
            && let Received::Answered { answer: Answer::Applied(Outcome::Claimed(grants)), .. } = &mut op.outcome
        {
            let grant = grants.iter_mut().find(|grant| grant.task.id == task).expect("it was found");
            grant.task.attempts -= 1;
            grant.token.attempt -= 1;
        }
        true
    }),
    ("the last attempt fails, but the task stays live", "S10", |lines| {
        change(
            lines,
            |op| matches!(answer(op), Some(Outcome::DeadLettered { .. })),
            |_, answer| *answer = Outcome::Retried { delay: Millis(5), attempts: 3 },
        )
    }),
    ("a task is dead-lettered with attempts left", "S10", |lines| {
        change(
            lines,
            |op| matches!(answer(op), Some(Outcome::Retried { .. })),
            |_, answer| *answer = Outcome::DeadLettered { attempts: 1 },
        )
    }),
    ("a dead task is not among the dead", "S10", |lines| {
        export_task(lines, |view| view.state == State::Dead, |view| view.state = State::Failed)
    }),
    ("two tasks are granted in the wrong order", "S12", |lines| {
        change(
            lines,
            |op| grants(op).is_some_and(|grants| grants.len() > 1),
            |_, answer| with_grants(answer, |grants| grants.swap(0, 1)),
        )
    }),
    ("a task loses its priority", "S12", |lines| {
        change(
            lines,
            |op| grants(op).is_some_and(|grants| grants.iter().any(|grant| grant.task.priority == 8)),
            |_, answer| {
                with_grants(answer, |grants| {
                    grants
                        .iter_mut()
                        .filter(|grant| grant.task.priority == 8)
                        .for_each(|grant| grant.task.priority = 0);
                })
            },
        )
    }),
    ("a claim takes a task from a paused queue", "S12", |lines| {
        // Move a pause in the log to before a claim that took a task from the queue.
        let pause_of = |op: &Observation| match (&op.call.op(), answer(op), &op.outcome) {
            (Some(Op::Pause { tenant, command, .. }), Some(Outcome::Done), Received::Answered { at, .. }) => {
                Some((tenant.to_string(), command.to_string(), *at))
            }
            _ => None,
        };
        let pauses: Vec<_> = answered(lines).filter_map(pause_of).collect();
        let mut found = None;
        for (tenant, command, at) in pauses {
            let in_queue = |grant: &&Grant| *grant.task.tenant == *tenant && *grant.task.command == *command;
            let next = answered(lines).filter_map(|op| match &op.outcome {
                Received::Answered { at: other, .. } if other.shard.0 == at.shard.0 && other.index.0 < at.index.0 => {
                    let grant = grants(op)?.iter().find(in_queue)?;
                    Some((other.index.0, grant.task.id))
                }
                _ => None,
            });
            found = next.max().map(|(index, task)| (at, index, task)).or(found);
        }
        let Some((at, index, _)) = found else { return false };
        let mut pause = None;
        bodies(lines, |key, body| {
            if key == (at.shard.0, at.index.0) {
                let place = body.operations.iter().position(|logged| matches!(logged.op.op(), Op::Pause { .. }));
                pause = place.map(|place| body.operations.remove(place));
            }
        });
        let Some(pause) = pause else { return false };
        let number = pause.number;
        bodies(lines, |key, body| {
            if key == (at.shard.0, index) {
                body.operations.insert(0, pause.clone());
            }
        });
        let term = term_at(lines, at.shard.0, index);
        for line in lines.iter_mut() {
            if let Line::Op(op) = line
                && op.number == number
                && let Received::Answered { at, .. } = &mut op.outcome
            {
                at.index.0 = index;
                at.term.0 = term;
            }
        }
        true
    }),
    ("a queue is shown as paused after its time", "I6", |lines| {
        exports(lines, |export| export.queues[0].pause = Some(paused("wrong")));
        true
    }),
    ("a leased task is edited", "S4", |lines| {
        let views: BTreeMap<TaskId, TaskView> =
            answered(lines).filter_map(grants).flatten().map(|grant| (grant.task.id, grant.task.clone())).collect();
        let found = ops(lines).find_map(|(place, op)| match &op.call.op() {
            Some(Op::Edit(edit)) if is(op, &Outcome::Rejected(Rejection::IsLeased)) => Some((
                place,
                views.values().find(|view| (view.id.shard, view.id.key) == (shard(op), edit.task))?.clone(),
            )),
            _ => None,
        });
        found.is_some_and(|(place, view)| answer_with(lines, place, Answer::Applied(Outcome::Edited(Box::new(view)))))
    }),
    ("an edited task keeps its payload", "S2", |lines| {
        change(
            lines,
            |op| {
                matches!(&op.call.op(), Some(Op::Edit(edit)) if edit.payload.is_some())
                    && matches!(answer(op), Some(Outcome::Edited(_)))
            },
            |_, answer| {
                if let Outcome::Edited(view) = answer {
                    view.payload = wrong_payload();
                }
            },
        )
    }),
    ("an amended dead task keeps its payload", "S2", |lines| {
        change(
            lines,
            |op| matches!(&op.call.op(), Some(Op::Amend(_))) && matches!(answer(op), Some(Outcome::Edited(_))),
            |_, answer| {
                if let Outcome::Edited(view) = answer {
                    view.payload = wrong_payload();
                }
            },
        )
    }),
    ("an edited task keeps its priority", "S12", |lines| {
        change(
            lines,
            |op| {
                matches!(&op.call.op(), Some(Op::Edit(edit)) if edit.priority.is_some())
                    && matches!(answer(op), Some(Outcome::Edited(_)))
            },
            |_, answer| {
                if let Outcome::Edited(view) = answer {
                    view.priority ^= 1;
                }
            },
        )
    }),
    ("a redriven task has another payload than requested", "S2", |lines| {
        change(
            lines,
            |op| matches!(answer(op), Some(Outcome::Redriven(_))),
            |_, answer| {
                if let Outcome::Redriven(view) = answer {
                    view.payload = wrong_payload();
                }
            },
        )
    }),
    ("a bulk operation processes a task twice", "S8", |lines| {
        change_step(lines, |step| !step.items.is_empty(), |step| step.items.push(step.items[0]))
    }),
    ("a bulk operation processes a task that does not match its filter", "S2", |lines| {
        change_item(
            lines,
            |item| matches!(item, Op::Delete(_)),
            |item| {
                if let Op::Delete(delete) = item {
                    delete.task.0 += 3;
                }
            },
        )
    }),
    ("a bulk operation performs another action than requested", "S2", |lines| {
        change_item(
            lines,
            |item| matches!(item, Op::Cancel { .. }),
            |item| {
                if let Op::Cancel { force, .. } = item {
                    *force = !*force;
                }
            },
        )
    }),
    ("a bulk operation ends without processing a matching task", "S13", |lines| {
        change_step(lines, |step| step.is_last && step.items.len() > 1, |step| step.items.clear())
    }),
    ("a bulk operation counts a task that does not match", "I6", |lines| {
        change_step(lines, |step| step.is_last && step.counted > 0, |step| step.counted += 1_000)
    }),
    ("a bulk operation reports wrong numbers", "I6", |lines| {
        change_answer(
            lines,
            |op| matches!(read(op), Some(Answer::Operations(all)) if all.iter().any(|progress| progress.changed > 0)),
            |_, answer| {
                if let Answer::Operations(all) = answer {
                    all.iter_mut().for_each(|progress| progress.changed *= 2);
                }
            },
        )
    }),
    ("a node has lost a bulk operation", "I6", |lines| {
        exports(lines, |export| drop(export.operations.pop()));
        true
    }),
    ("a bulk operation never ends", "L4", |lines| {
        // The history is valid except for a bulk operation that starts at the very end.
        let (id, plan) = ([7; 16], plan("stranger", BulkKind::DeadPurge));
        let begin = Encoded::of(&Op::BulkStart(plan.begin(id, b"", true, "")));
        let progress = Operation { estimated_total: Some(0), ..new_operation("stranger", id, plan.kind) };
        if let Some(Line::Run(run)) = lines.iter_mut().find(|line| matches!(line, Line::Run(_))) {
            run.plans.insert(id, plan);
        }
        let logs = lines.iter().filter_map(|line| match line {
            Line::Log(entry) if entry.shard == 0 => Some(&**entry),
            _ => None,
        });
        let by_index: BTreeMap<u64, &Entry> = logs.map(|entry| (entry.index, entry)).collect();
        let last = by_index.values().next_back().map(|entry| (entry.index, entry.term));
        let clocks = by_index.values().rev().find_map(|entry| entry.body.clone());
        let (Some((index, term)), Some(clocks)) = (last, clocks) else { return false };
        let at = position(0, term, index + 1);
        let logged = Logged { number: 99_999_996, part: 0, op: begin.clone() };
        let body = Body { proposed_in: at.term.0, operations: vec![logged], ..clocks };
        let entry = Entry { node: 1, shard: 0, index: at.index.0, term: at.term.0, digest: 4, body: Some(body) };
        lines.push(Line::Log(Box::new(entry)));
        exports(lines, |export| {
            if export.at.shard.0 == 0 {
                export.at = at;
                export.operations.push(progress.clone());
            }
        });
        let end = answered(lines).filter_map(|op| op.t1).max().unwrap_or_default();
        lines.push(Line::Op(Box::new(Observation {
            number: 99_999_996,
            part: 0,
            client: STRANGER,
            session: 0,
            node: 1,
            t0: end + 1,
            t1: Some(end + 2),
            call: Call::Write(ShardId(0), begin),
            outcome: Received::Answered { at, answer: Answer::Applied(Outcome::Done) },
        })));
        true
    }),
    ("a claim finds no task although one is ready", "S13", |lines| {
        change(
            lines,
            |op| grants(op).is_some_and(|grants| grants.len() == 1),
            |_, answer| *answer = Outcome::Claimed(Vec::new()),
        )
    }),
    ("a read shows an older state", "S14", |lines| {
        change_answer(
            lines,
            |op| matches!(read(op), Some(Answer::Found(view)) if view.state == State::Leased),
            |_, answer| {
                let Answer::Found(view) = answer else { return };
                view.state = State::Ready;
            },
        )
    }),
    ("a linearizable read does not reflect an acknowledged operation", "S14", |lines| {
        // Skip tasks that had ended long before, because they look the same at the earlier position.
        let old = |op: &Observation| match (&op.call, &op.outcome) {
            (
                Call::Read(Query::Task { .. }, Consistency::Linearizable),
                Received::Answered { at, answer: Answer::Found(view) },
            ) => view.ended_at.is_some_and(|ended| ended.0 + 40 < at.index.0).then_some(*at),
            _ => None,
        };
        let Some((place, at)) = ops(lines).find_map(|(place, op)| Some((place, old(op)?))) else { return false };
        let index = at.index.0 - 20;
        let term = term_at(lines, at.shard.0, index);
        if let Line::Op(op) = &mut lines[place]
            && let Received::Answered { at, .. } = &mut op.outcome
        {
            op.client = STRANGER;
            *at = position(at.shard.0, term, index);
        }
        true
    }),
    ("a read is answered from an earlier entry than requested", "S15", |lines| {
        let found =
            ops(lines).find(|(_, op)| matches!(op.call, Call::Read(Query::Task { .. }, Consistency::AtLeast(_))));
        let Some((place, _)) = found.filter(|(_, op)| read(op).is_some()) else { return false };
        if let Line::Op(op) = &mut lines[place]
            && let Call::Read(_, level) = &mut op.call
        {
            *level = Consistency::AtLeast(u64::MAX);
        }
        true
    }),
    ("positions decrease within a session", "S15", |lines| {
        let late = |op: &Observation| {
            matches!(&op.outcome, Received::Answered { at, .. } if at.index.0 > 100)
                && matches!(op.call, Call::Read(Query::Task { .. }, Consistency::Linearizable))
        };
        let mut last = BTreeMap::new();
        let mut found = None;
        for (place, op) in ops(lines) {
            if let Received::Answered { at, .. } = op.outcome {
                let before = last.insert((op.client, op.session, at.shard.0), at.index.0);
                if late(op) && before.is_some_and(|before| before > 90) {
                    found = Some(place);
                }
            }
        }
        let Some(place) = found else { return false };
        let term = |shard| term_at(lines, shard, 50);
        let terms = [term(0), term(1)];
        if let Line::Op(op) = &mut lines[place]
            && let Received::Answered { at, .. } = &mut op.outcome
        {
            at.index.0 = 50;
            at.term.0 = terms[usize::from(at.shard.0)];
        }
        true
    }),
    ("an answer has the wrong position", "S16", |lines| {
        let indexes: Vec<(u16, u64, u64)> = lines
            .iter()
            .filter_map(|line| match line {
                Line::Log(entry) if entry.body.is_some() => Some((entry.shard, entry.index, entry.term)),
                _ => None,
            })
            .collect();
        let next = |at: Position| indexes.contains(&(at.shard.0, at.index.0 + 1, at.term.0));
        change(
            lines,
            |op| is_plain_creation(op) && matches!(op.outcome, Received::Answered { at, .. } if next(at)),
            |at, _| at.index.0 += 1,
        )
    }),
    ("a lease is extended by the wrong length", "S16", |lines| {
        change(
            lines,
            |op| matches!(answer(op), Some(Outcome::Extended { .. })),
            |_, answer| {
                if let Outcome::Extended { remaining, .. } = answer {
                    remaining.0 += 1;
                }
            },
        )
    }),
    ("a task's id does not match its position in the log", "S16", |lines| {
        change(lines, is_plain_creation, |_, answer| {
            if let Outcome::Created(Created { id: task, .. }) = answer {
                task.key.0 += 500;
            }
        })
    }),
    ("an operation precedes one in the log that was answered before it began", "S16", |lines| {
        let Some((place, at)) = ops(lines).find_map(|(place, op)| match op.outcome {
            Received::Answered { at, .. } if is_plain_creation(op) => Some((place, at)),
            _ => None,
        }) else {
            return false;
        };
        let later = answered(lines).find(|op| {
            let Received::Answered { at: other, .. } = op.outcome else { return false };
            other.shard.0 == at.shard.0 && other.index.0 > at.index.0 + 5 && is_plain_creation(op)
        });
        let Some(after) = later.and_then(|op| op.t1) else { return false };
        move_to(lines, place, after + 1);
        true
    }),
    ("a definitely rejected operation takes effect", "S17", |lines| {
        let found = ops(lines).find(|(_, op)| is_plain_creation(op)).map(|(place, _)| place);
        let Some(Line::Op(op)) = found.map(|place| &mut lines[place]) else { return false };
        op.outcome = Received::Refused(Refusal::Overloaded);
        true
    }),
    ("a definitely rejected claim is granted tasks", "S17", |lines| {
        let granted = |(_, op): &(usize, &Observation)| grants(op).is_some_and(|grants| !grants.is_empty());
        let found = ops(lines).find(granted).map(|(place, _)| place);
        let Some(Line::Op(op)) = found.map(|place| &mut lines[place]) else { return false };
        op.outcome = Received::Refused(Refusal::Overloaded);
        let number = op.number;
        let part = op.part;
        let call = encoded(op);
        bodies(lines, |_, body| {
            for logged in body.operations.iter_mut().filter(|logged| logged.op == call) {
                logged.number = number;
                logged.part = part;
            }
        });
        true
    }),
    ("a tenant reads another tenant's task", "S18", |lines| {
        let owners: BTreeMap<TaskId, TaskView> =
            answered(lines).filter_map(grants).flatten().map(|grant| (grant.task.id, grant.task.clone())).collect();
        let found = ops(lines).find_map(|(place, op)| match (&op.call, read(op)) {
            (Call::Read(Query::Task { id: task, tenant, .. }, _), Some(Answer::Missing)) => {
                let view = owners.get(task).filter(|view| view.tenant != *tenant)?;
                Some((place, view.clone()))
            }
            _ => None,
        });
        found.is_some_and(|(place, view)| answer_with(lines, place, Answer::Found(Box::new(view))))
    }),
    ("a tenant cancels another tenant's task", "S18", |lines| {
        let found = ops(lines).find_map(|(place, op)| match (&op.call.op(), answer(op)) {
            (Some(Op::Cancel { task, tenant, .. }), Some(Outcome::Rejected(_))) => {
                let foreign = answered(lines).filter_map(grants).flatten();
                let mut foreign = foreign.filter(|grant| {
                    (grant.task.id.shard, grant.task.id.key) == (shard(op), *task) && *grant.task.tenant != **tenant
                });
                foreign.next().map(|grant| (place, grant.task.clone()))
            }
            _ => None,
        });
        found.is_some_and(|(place, view)| answer_with(lines, place, Answer::Applied(Outcome::Cancelled(view.into()))))
    }),
    ("a task that has ended is cancelled", "S20", |lines| {
        change(
            lines,
            |op| matches!(&op.call.op(), Some(Op::Cancel { .. })) && matches!(answer(op), Some(Outcome::Cancelled(_))),
            |_, answer| *answer = Outcome::Rejected(Rejection::NotLive),
        )
    }),
    ("a worker is not asked to stop after a cancellation", "S20", |lines| {
        change(
            lines,
            |op| matches!(answer(op), Some(Outcome::Extended { .. })),
            |_, answer| {
                if let Outcome::Extended { cancel_requested, .. } = answer {
                    *cancel_requested = !*cancel_requested;
                }
            },
        )
    }),
    ("two nodes applied different entries", "R4", |lines| {
        let entry = lines.iter_mut().find_map(|line| match line {
            Line::Held(held) if held.node == 2 && held.index == 30 => Some(held),
            _ => None,
        });
        entry.map(|held| held.digest ^= 1).is_some()
    }),
    ("a queue counter is wrong", "I6", |lines| {
        exports(lines, |export| export.queues[0].totals.completed += 1);
        true
    }),
    ("an operation after the last fault is never answered", "L2", |lines| {
        let end = lines.iter().filter_map(|line| if let Line::Op(op) = line { op.t1 } else { None }).max();
        let Some(Line::Op(op)) =
            lines.iter().find(|line| matches!(line, Line::Op(op) if is_plain_creation(op))).cloned()
        else {
            return false;
        };
        lines.push(Line::Op(Box::new(Observation {
            number: 99_999_998,
            client: STRANGER,
            t0: end.unwrap_or_default(),
            t1: None,
            outcome: Received::Silent,
            ..*op
        })));
        true
    }),
    ("a task is never processed", "L4", |lines| {
        // The history is valid except for a creation at the very end.
        let Some(op) = answered(lines).find(|op| is_plain_creation(op)).cloned() else { return false };
        let (Some(Op::Create(create)), Some(Outcome::Created(Created { id, max_attempts, .. }))) =
            (op.call.op(), answer(&op))
        else {
            return false;
        };
        let last = answered(lines).filter_map(|op| op.t1).max().unwrap_or_default();
        let Received::Answered { at, .. } = op.outcome else { return false };
        let mut logs: Vec<Entry> = lines
            .iter()
            .filter_map(|line| match line {
                Line::Log(entry) if entry.shard == at.shard.0 => Some((**entry).clone()),
                _ => None,
            })
            .collect();
        logs.sort_by_key(|entry| (entry.index, entry.body.is_some()));
        let clocks = logs.iter().rev().find_map(|entry| entry.body.clone()).expect("there are operations");
        let (index, term) = logs.last().map(|entry| (entry.index + 1, entry.term)).expect("there are entries");
        let task = TaskId { key: TaskKey(index * 65_536), ..*id };
        let view = TaskView {
            tenant: create.tenant.into(),
            command: create.command.into(),
            payload: Payload::Resident(create.payload.into()),
            priority: create.priority,
            max_attempts: *max_attempts,
            ..blank_task(task)
        };
        exports(lines, |export| {
            if export.at.shard.0 == at.shard.0 {
                export.at = position(at.shard.0, term, index);
                export.tasks.push(view.clone());
                let queue = export.queues.iter_mut();
                let queue = queue.filter(|queue| (&*queue.tenant, &*queue.command) == (create.tenant, create.command));
                queue.for_each(|queue| {
                    queue.totals.created += 1;
                    queue.depth.ready[usize::from(create.priority)] += 1;
                });
            }
        });
        let logged = Logged { number: 99_999_997, part: 0, op: encoded(&op) };
        let body = Body { proposed_in: term, operations: vec![logged], ..clocks };
        let entry = Entry { node: 1, shard: at.shard.0, index, term, digest: 3, body: Some(body) };
        lines.push(Line::Log(Box::new(entry)));
        let answer = Answer::Applied(created(task, *max_attempts));
        let outcome = Received::Answered { at: position(at.shard.0, term, index), answer };
        let t0 = last + 1;
        let t1 = Some(last + 2);
        lines.push(Line::Op(Box::new(Observation { number: 99_999_997, client: STRANGER, t0, t1, outcome, ..op })));
        true
    }),
];

/// Ways to make a history invalid or too short.
pub(crate) const FAULTS: &[(&str, fn(&mut Vec<Line>))] = &[
    ("an entry is missing on every node", |lines| {
        lines.retain(|line| match line {
            Line::Log(entry) => (entry.shard, entry.index) != (0, 40),
            Line::Held(held) => (held.shard, held.index) != (0, 40),
            _ => true,
        });
    }),
    ("an entry without content", |lines| {
        lines.retain(|line| !matches!(line, Line::Log(entry) if (entry.shard, entry.index) == (1, 40)));
    }),
    ("a shard without an export", |lines| {
        lines.retain(|line| !matches!(line, Line::Export(export) if export.at.shard.0 == 1));
    }),
    ("no `run` line", |lines| lines.retain(|line| !matches!(line, Line::Run(_)))),
    ("too few operations", |lines| {
        lines.iter_mut().for_each(|line| {
            if let Line::Run(run) = line {
                run.operations_min = 1_000_000;
            }
        });
    }),
    ("two operations with one number", |lines| {
        let first = lines.iter().find(|line| matches!(line, Line::Op(_))).cloned();
        lines.extend(first);
    }),
    ("a client with two operations open", |lines| {
        let end = answered(lines).filter(|op| op.client == 3).filter_map(|op| op.t1).max();
        let first = lines.iter_mut().find_map(|line| match line {
            Line::Op(op) if op.client == 3 => Some(op),
            _ => None,
        });
        first.expect("it has asked for something").t1 = end;
    }),
];

fn ops(lines: &[Line]) -> impl Iterator<Item = (usize, &Observation)> {
    lines.iter().enumerate().filter_map(|(place, line)| match line {
        Line::Op(op) => Some((place, &**op)),
        _ => None,
    })
}

fn answered(lines: &[Line]) -> impl Iterator<Item = &Observation> {
    ops(lines).map(|(_, op)| op).filter(|op| matches!(op.outcome, Received::Answered { .. }))
}

/// Returns the outcome of a write.
fn answer(op: &Observation) -> Option<&Outcome> {
    match &op.outcome {
        Received::Answered { answer: Answer::Applied(outcome), .. } => Some(outcome),
        _ => None,
    }
}

fn encoded(op: &Observation) -> Encoded {
    Encoded::of(&op.call.op().expect("it is a write"))
}

fn shard(op: &Observation) -> ShardId {
    let Call::Write(shard, _) = op.call else { panic!("it is a write") };
    shard
}

fn wrong_payload() -> Payload {
    Payload::Resident(b"wrong"[..].into())
}

fn is(op: &Observation, expected: &Outcome) -> bool {
    answer(op) == Some(expected)
}

fn is_rejected(op: &Observation) -> bool {
    matches!(answer(op), Some(Outcome::Rejected(_)))
}

fn grants(op: &Observation) -> Option<&[Grant]> {
    match answer(op) {
        Some(Outcome::Claimed(grants)) => Some(grants),
        _ => None,
    }
}

fn with_grants(answer: &mut Outcome, change: impl FnOnce(&mut [Grant])) {
    if let Outcome::Claimed(grants) = answer {
        change(grants);
    }
}

/// Returns the answer of a read.
fn read(op: &Observation) -> Option<&Answer> {
    match (&op.call, &op.outcome) {
        (Call::Read(..), Received::Answered { answer, .. }) => Some(answer),
        _ => None,
    }
}

/// Returns the task and the proof of the lease if the operation completes or fails a task.
fn ends(op: &Observation) -> Option<((ShardId, TaskKey), Credential<'_>)> {
    match op.call.op() {
        Some(Op::EndAttempt { lease, end: End::Complete { .. } | End::Fail { .. } }) => {
            Some(((shard(op), lease.task), lease.credential))
        }
        _ => None,
    }
}

/// Returns the accepted results.
fn completed(lines: &[Line]) -> Vec<((ShardId, TaskKey), Credential<'_>)> {
    let accepted = answered(lines).filter(|op| matches!(answer(op), Some(Outcome::Finished { .. })));
    accepted.filter_map(ends).collect()
}

/// Whether this is a creation without delay and key that created a task. The log has its number, and no other operation
/// depends on it.
fn is_plain_creation(op: &Observation) -> bool {
    matches!(&op.call.op(), Some(Op::Create(Create { schedule: ReadyAt::Now, key: None, .. })))
        && matches!(answer(op), Some(Outcome::Created { .. }))
}

/// Changes the first matching step in the later part of a log.
fn change_step(lines: &mut [Line], fits: impl Fn(&BulkStep<'_>) -> bool, change: impl Fn(&mut BulkStep<'_>)) -> bool {
    let mut found = false;
    bodies(lines, |key, body| {
        for logged in &mut body.operations {
            if let Op::BulkStep(mut step) = logged.op.op()
                && !found
                && key.1 > 60
                && fits(&step)
            {
                found = true;
                change(&mut step);
                logged.op = Encoded::of(&Op::BulkStep(step));
            }
        }
    });
    found
}

/// Changes the first item of the first step in which it matches.
fn change_item(lines: &mut [Line], fits: impl Fn(Op<'_>) -> bool, change: impl Fn(&mut Op<'_>)) -> bool {
    change_step(
        lines,
        |step| step.items.first().is_some_and(|item| fits(decode(item))),
        |step| {
            let mut item = decode(step.items[0]);
            change(&mut item);
            step.items[0] = Encoded::of(&item).0.leak();
        },
    )
}

/// Like [`change_answer`], for the outcome of a write.
fn change(
    lines: &mut [Line],
    fits: impl Fn(&Observation) -> bool,
    change: impl FnOnce(&mut Position, &mut Outcome),
) -> bool {
    change_answer(lines, fits, |at, answer| {
        if let Answer::Applied(outcome) = answer {
            change(at, outcome);
        }
    })
}

/// Changes the first matching answer in the later part of the history.
fn change_answer(
    lines: &mut [Line],
    fits: impl Fn(&Observation) -> bool,
    change: impl FnOnce(&mut Position, &mut Answer),
) -> bool {
    let found = ops(lines).filter(|(place, op)| *place > 500 && fits(op)).map(|(place, _)| place).next();
    let Some(Line::Op(op)) = found.map(|place| &mut lines[place]) else { return false };
    if let Received::Answered { at, answer } = &mut op.outcome {
        change(at, answer);
    }
    true
}

fn answer_with(lines: &mut [Line], place: usize, with: Answer) -> bool {
    if let Line::Op(op) = &mut lines[place]
        && let Received::Answered { answer, .. } = &mut op.outcome
    {
        *answer = with;
    }
    true
}

fn find_grant(lines: &[Line], fits: impl Fn(&Grant) -> bool) -> Option<(usize, TaskId)> {
    ops(lines).find_map(|(place, op)| {
        let grant = grants(op)?.iter().find(|grant| fits(grant))?;
        Some((place, grant.task.id))
    })
}

/// Returns the term of an entry.
fn term_at(lines: &[Line], shard: u16, index: u64) -> u64 {
    let term = |line: &Line| match line {
        Line::Log(entry) if (entry.shard, entry.index) == (shard, index) => Some(entry.term),
        _ => None,
    };
    lines.iter().find_map(term).expect("the log has no gaps")
}

/// Moves an operation to another time and to a new client.
fn move_to(lines: &mut [Line], place: usize, time: u64) {
    if let Line::Op(op) = &mut lines[place] {
        op.client = STRANGER;
        op.t0 = time;
        op.t1 = Some(time + 1);
    }
}

fn exports(lines: &mut [Line], mut change: impl FnMut(&mut Export)) {
    for line in lines {
        if let Line::Export(export) = line {
            change(export);
        }
    }
}

/// Changes the first matching task in every export that has it.
fn export_task(lines: &mut [Line], fits: impl Fn(&TaskView) -> bool, change: impl Fn(&mut TaskView)) -> bool {
    let mut found = false;
    exports(lines, |export| {
        if let Some(view) = export.tasks.iter_mut().find(|view| fits(view)) {
            found = true;
            change(view);
        }
    });
    found
}

/// Calls `change` for every entry with operations. Identical entries of several nodes get the same change.
fn bodies(lines: &mut [Line], mut change: impl FnMut((u16, u64), &mut Body)) {
    for line in lines {
        if let Line::Log(entry) = line {
            let key = (entry.shard, entry.index);
            if entry.term == entry.body.as_ref().map_or(0, |body| body.proposed_in)
                && let Some(body) = &mut entry.body
            {
                change(key, body);
            }
        }
    }
}
