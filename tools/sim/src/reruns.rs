//! Builds the requests for children, reruns and skips, for the simulator and for the test of the model.

use std::collections::BTreeSet;

use base::rng::{mix, mix_all};
use queue::batches::record::key_of;
use queue::batches::{
    AddTasks, BatchId, BatchOp, BatchView, ChildMatch, Identity, PartRun, PartView, Recognition, Rerun, RerunPlan,
    batch_id, redrive_bar,
};
use queue::op::Create;
use queue::{TaskId, TaskView};

/// Identifies the children in the request of a task in its `run`. Tasks at the same place have the same key, so a
/// longer request extends a shorter one. `choice` selects one of two attempts, the keys that the client has sent, the
/// saved state, and the place of the first task.
pub fn identify_children(request: &mut AddTasks<'_>, run: u32, choice: u64) {
    let Some(parent) = request.parent else { return };
    let adder = mix_all(&[key_of(&parent.batch) as u64, parent.number.into(), run.into(), request.is_new.into()]);
    let digest = |purpose: u64, value: u64| {
        let half = mix_all(&[adder, purpose, value]);
        ((u128::from(half) << 64) | u128::from(mix(half))).to_be_bytes()
    };
    let sizes = request.tasks.iter().filter(|new| new.when.is_none()).map(|new| new.bytes() as u64);
    let contents: Vec<u64> = sizes.collect();
    let saved = [None, Some(0), Some(0), Some(1), Some(2)][(mix(choice) % 5) as usize];
    let first = mix(mix(choice)) % 3 / 2;
    let content = mix_all(&[first, contents.len() as u64, contents.iter().sum::<u64>()]);
    request.body = digest(0, content);
    let mut recognition = Recognition { run, saved, ..Recognition::default() };
    let (attempt, form) = (choice % 2, choice / 2 % 4);
    // In the first form only the key of the request counts, which version 0.4 may have recorded.
    if form > 0 {
        request.key = digest(form, content);
        let identity = |(place, content): (u64, u64)| Identity { key: digest(4, place), content };
        let batch = match form {
            1 => ChildMatch::Key(Identity { key: digest(5, 0), content: attempt }),
            _ => ChildMatch::Content { frame: digest(6, 0), whole: Identity { key: request.body, content } },
        };
        recognition.attempt = attempt;
        recognition.tasks = (first..).zip(contents).map(identity).collect();
        if form == 1 && !request.is_new {
            recognition.unnumbered = (0..recognition.tasks.len() as u32).collect();
        }
        recognition.batch = request.is_new.then_some(batch);
    }
    request.recognition = Some(Box::new(recognition));
}

/// Returns the rerun of a task. It lacks the definitions of tasks that have started before version 0.5, because the
/// batch does not name their queues.
pub fn rerun<'a>(batch: &'a BatchView, from: &PartView) -> BatchOp<'a> {
    let mut plan = RerunPlan::new(from);
    let mut needed = BTreeSet::from([from.number]);
    loop {
        needed.extend(batch.tasks.iter().filter(|part| plan.visit(part)).map(|part| part.number));
        if !plan.needs_pass() {
            break;
        }
    }
    let known = batch.tasks.iter().filter(|part| needed.contains(&part.number) && !part.command.is_empty());
    let definitions = known.map(|part| (part.number, Create::new(&batch.tenant, &part.command, b"1"))).collect();
    let from = Some(PartRun { number: from.number, run: from.run });
    BatchOp::Rerun(Rerun { tenant: &batch.tenant, id: batch.id, definitions, from })
}

/// Returns the ended tasks whose batches do not allow a redrive. `read` finds a batch with its tasks.
pub fn barred(tasks: &[TaskView], mut read: impl FnMut(BatchId) -> Option<BatchView>) -> BTreeSet<TaskId> {
    let barred = |task: &TaskView| {
        let part = task.options.as_ref()?.batch.as_deref()?;
        redrive_bar(part, read(batch_id(&part.id)?).as_ref()).map(|_| task.id)
    };
    tasks.iter().filter(|task| task.ended_at.is_some()).filter_map(barred).collect()
}
