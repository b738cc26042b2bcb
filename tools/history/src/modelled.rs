//! The parts of the server's values that the model predicts. It leaves the other fields empty: mostly timestamps, the
//! history of a task, and texts that no rule reads.

use std::sync::Arc;

use base::{Index, ScheduleTime};
use queue::batches::{Addition, BatchOp};
use queue::bulk::{BulkId, BulkKind, BulkState, Operation};
use queue::logs::{AttemptLog, Logs};
use queue::options::{BatchPart, Progress, TaskMetadata};
use queue::outcome::{Created, Depth, PauseView, QueueStats};
use queue::spread::Mirror;
use queue::{Op, Outcome, Payload, State, TaskId, TaskView};

use crate::record::Answer;

/// A value of which the model predicts only a part.
pub trait Modelled {
    /// Clears the other parts, so that the value can be compared with that of the model.
    #[must_use]
    fn modelled(self) -> Self;
}

impl<T: Modelled> Modelled for Vec<T> {
    fn modelled(self) -> Self {
        self.into_iter().map(T::modelled).collect()
    }
}

impl Modelled for Answer {
    fn modelled(self) -> Self {
        match self {
            Answer::Applied(outcome) => Answer::Applied(outcome.modelled()),
            Answer::Found(task) => Answer::Found(task.modelled().into()),
            Answer::Missing => Answer::Missing,
            Answer::Stats(stats) => Answer::Stats(stats.modelled().into()),
            Answer::Operations(all) => Answer::Operations(all.modelled()),
        }
    }
}

impl Modelled for Outcome {
    fn modelled(mut self) -> Self {
        match &mut self {
            Outcome::Created(new) => return created(new.id, new.max_attempts),
            Outcome::Claimed(grants) => grants.iter_mut().for_each(|grant| grant.task = grant.task.clone().modelled()),
            Outcome::Extended { until: time, .. } | Outcome::Finished { at: time, .. } => *time = NO_TIME,
            Outcome::Cancelled(task) | Outcome::CancelRequested(task) => **task = blank_task(task.id),
            Outcome::Redriven(task) | Outcome::Edited(task) => **task = task.clone().modelled(),
            Outcome::PolicySet { policy, .. } => (policy.created_at, policy.updated_at) = (NO_TIME, NO_TIME),
            Outcome::Added(Addition::Unmatched(id) | Addition::Repeated(id)) => {
                return Outcome::Added(Addition::Done { id: *id, has_discarded: false });
            }
            Outcome::Stored(_) => return Outcome::Done,
            _ => {}
        }
        self
    }
}

/// The payload must be in memory.
impl Modelled for TaskView {
    fn modelled(self) -> Self {
        TaskView {
            instance: None,
            lease_until: None,
            run_at: None,
            created_at: NO_TIME,
            updated_at: NO_TIME,
            finished_at: None,
            options: modelled_options(self.options.as_deref()).stored(),
            history: Vec::new(),
            ..self
        }
    }
}

impl Modelled for QueueStats {
    fn modelled(self) -> Self {
        let QueueStats { tenant, command, depth, totals, pause, .. } = self;
        let pause = pause.map(|pause| paused(&pause.reason));
        QueueStats { tenant, command, depth: Depth { retrying: 0, ..depth }, totals, pause, ..QueueStats::default() }
    }
}

impl Modelled for Operation {
    fn modelled(self) -> Self {
        let Operation { state, steps, processed, changed, skipped, estimated_total, samples, .. } = self;
        let new = new_operation(&self.tenant, self.id, self.kind);
        Operation { state, steps, processed, changed, skipped, estimated_total, samples, ..new }
    }
}

/// For operations that one shard sends to another.
impl Modelled for Op<'_> {
    fn modelled(mut self) -> Self {
        match &mut self {
            Op::Create(create) => create.options = modelled_options(create.options.as_deref()).stored(),
            Op::Batch(BatchOp::Report(report)) => report.result = None,
            Op::Mirror(Mirror { pause: Some(pause), .. }) => pause.by = "",
            _ => {}
        }
        self
    }
}

/// Stands for a time that the model does not predict.
pub const NO_TIME: ScheduleTime = ScheduleTime(0);

pub(crate) fn modelled_options(options: Option<&TaskMetadata>) -> TaskMetadata {
    let Some(all) = options.cloned() else { return TaskMetadata::default() };
    let batch = all.batch.map(|part| {
        let BatchPart { id, number, run, revision, waits_for_room, is_detached, .. } = *part;
        Box::new(BatchPart { id, number, run, revision, waits_for_room, is_detached, ..BatchPart::default() })
    });
    TaskMetadata {
        absent_after_moves: None,
        is_successor: false,
        last_attempt: None,
        session_key: None,
        trace_parent: None,
        trace_state: None,
        dead_letter_topic: None,
        endings: None,
        scheduled: None,
        error: None,
        progress: all.progress.map(|progress| Progress { text: "".into(), ..progress }),
        logs: all.logs.and_then(|logs| logs.kept.last().map(|log| last_log(log.claim, log.end()).into())),
        batch,
        ..all
    }
}

/// Returns logs that have only the claim and the length of the last one. Its whole text counts as missing.
pub(crate) fn last_log(claim: u64, length: u64) -> Logs {
    let mut log = AttemptLog::default();
    (log.claim, log.missing) = (claim, length);
    Logs { kept: vec![log], dropped: 0 }
}

/// Returns the outcome of a creation.
pub fn created(id: TaskId, max_attempts: u32) -> Outcome {
    Outcome::Created(Created { id, at: NO_TIME, run_at: None, max_attempts, priority: None })
}

/// Returns a pause with this reason.
pub fn paused(reason: &str) -> PauseView {
    PauseView { until: None, reason: reason.into(), by: Arc::default() }
}

/// Returns a ready task that has only an id.
pub fn blank_task(id: TaskId) -> TaskView {
    TaskView {
        id,
        tenant: Arc::default(),
        command: Arc::default(),
        payload: Payload::Resident(Arc::default()),
        priority: 0,
        state: State::Ready,
        worker: None,
        instance: None,
        lease_until: None,
        attempts: 0,
        max_attempts: 0,
        error: "".into(),
        run_at: None,
        created_at: NO_TIME,
        updated_at: NO_TIME,
        finished_at: None,
        ended_at: None,
        result: None,
        webhook: "".into(),
        idempotency_key: "".into(),
        cancel_requested: false,
        options: None,
        history: Vec::new(),
    }
}

/// Returns a bulk operation before its first step.
pub fn new_operation(tenant: &str, id: BulkId, kind: BulkKind) -> Operation {
    Operation {
        id,
        tenant: tenant.into(),
        kind,
        commands: Vec::new(),
        request: Arc::default(),
        dry_run: false,
        by: Arc::default(),
        state: BulkState::Running,
        begun: Index(0),
        cursor: Arc::default(),
        steps: 0,
        processed: 0,
        changed: 0,
        skipped: 0,
        estimated_total: None,
        samples: Vec::new(),
        started_at: NO_TIME,
        updated_at: NO_TIME,
        finished_at: None,
        error: Arc::default(),
        details: None,
    }
}
