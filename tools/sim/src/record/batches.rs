//! Translates batches.

use history::record as judged;
use queue::batches::{
    AddTasks, BatchLimit, BatchLimits, BatchOp, ChildMatch, Held, Identity, IfFailed, NewPart, Recognition, Report,
    Rerun, RoomLimit, When,
};
use queue::{Op, codec};

use crate::record::names::Names;
use crate::record::translate::Translate;

impl Translate<u8> for When {
    fn translate(&self, _: &mut Names) -> u8 {
        *self as u8
    }
}

impl Translate<judged::IfFailed> for IfFailed {
    fn translate(&self, _: &mut Names) -> judged::IfFailed {
        match self {
            IfFailed::Wait => judged::IfFailed::Wait,
            IfFailed::Cancel => judged::IfFailed::Cancel,
            IfFailed::Run => judged::IfFailed::Run,
        }
    }
}

impl Translate<judged::NewPart> for NewPart<'_> {
    fn translate(&self, names: &mut Names) -> judged::NewPart {
        judged::NewPart {
            depends_on: self.depends_on.iter().map(|on| (names.of(on.name), on.if_failed.translate(names))).collect(),
            after_all: self.after_all.translate(names),
            when: self.when.translate(names),
            shard: self.shard.translate(names),
            task: self.task.translate(names),
            bytes: self.bytes() as u64,
            name: (!self.name.is_empty()).then(|| names.of(self.name)),
        }
    }
}

impl Translate<judged::AddTasks> for AddTasks<'_> {
    fn translate(&self, names: &mut Names) -> judged::AddTasks {
        judged::AddTasks {
            tenant: self.tenant.translate(names),
            id: self.id.translate(names),
            is_new: self.is_new,
            absent_at: self.absent_at.translate(names),
            key: self.key.translate(names),
            body: self.body.translate(names),
            is_sealed: self.is_sealed,
            tasks: self.tasks.translate(names),
            parent: self.parent.map(|parent| (parent.batch.translate(names), parent.number)),
            recognition: self.recognition.translate(names),
        }
    }
}

impl Translate<judged::Identity> for Identity {
    fn translate(&self, names: &mut Names) -> judged::Identity {
        judged::Identity { key: self.key.translate(names), content: self.content }
    }
}

impl Translate<judged::Recognition> for Recognition {
    fn translate(&self, names: &mut Names) -> judged::Recognition {
        let (batch, frame) = match self.batch {
            None => (None, None),
            Some(ChildMatch::Key(identity)) => (Some(identity), None),
            Some(ChildMatch::Content { frame, whole }) => (Some(whole), Some(frame)),
        };
        judged::Recognition {
            task: self.task.translate(names),
            run: self.run,
            attempt: self.attempt,
            tasks: self.tasks.translate(names),
            unnumbered: self.unnumbered.clone(),
            batch: batch.translate(names),
            frame: frame.translate(names),
        }
    }
}

impl Translate<judged::Held> for Held {
    fn translate(&self, names: &mut Names) -> judged::Held {
        let limit = match self.limit {
            RoomLimit::Pending => judged::Rejection::QueueFull,
            RoomLimit::Tasks => judged::Rejection::TaskQuota,
            RoomLimit::Bytes => judged::Rejection::ByteQuota,
        };
        judged::Held { id: self.id.translate(names), number: self.number, limit, bytes: self.bytes.into() }
    }
}

impl Translate<judged::Rerun> for Rerun<'_> {
    fn translate(&self, names: &mut Names) -> judged::Rerun {
        let mut definitions: Vec<(u32, judged::Create, u64)> = Vec::new();
        for (number, task) in &self.definitions {
            let mut bytes = Vec::new();
            codec::encode(&Op::Create(task.clone()), &mut bytes);
            definitions.push((*number, task.translate(names), bytes.len() as u64));
        }
        let from = self.from.map(|from| (from.number, from.run));
        judged::Rerun { tenant: self.tenant.translate(names), id: self.id.translate(names), definitions, from }
    }
}

impl Translate<judged::Report> for Report {
    fn translate(&self, names: &mut Names) -> judged::Report {
        judged::Report {
            id: self.id.translate(names),
            number: self.number,
            task: self.task.translate(names),
            state: self.state.translate(names),
            run: self.run,
            revision: self.revision,
            tenant: self.tenant.translate(names),
        }
    }
}

impl Translate<judged::BatchCall> for BatchOp<'_> {
    fn translate(&self, names: &mut Names) -> judged::BatchCall {
        match self {
            BatchOp::Add(request) => judged::BatchCall::Add(request.translate(names)),
            BatchOp::Cancel { tenant, id, .. } => {
                judged::BatchCall::Cancel { tenant: tenant.translate(names), id: id.translate(names) }
            }
            BatchOp::Report(report) => judged::BatchCall::Report(report.translate(names)),
            BatchOp::Adopt => judged::BatchCall::Adopt,
            BatchOp::Wake { id, updated_at, .. } => {
                judged::BatchCall::Wake { id: id.translate(names), updated_at: updated_at.translate(names) }
            }
            BatchOp::Expire { id, updated_at, record } => judged::BatchCall::Expire {
                id: id.translate(names),
                updated_at: updated_at.0,
                has_record: !record.is_empty(),
            },
            BatchOp::AdoptReruns => judged::BatchCall::AdoptReruns,
            BatchOp::Held(held) => judged::BatchCall::Held(held.translate(names)),
            BatchOp::Withdraw { id, number } => {
                judged::BatchCall::Withdraw { id: id.translate(names), number: *number }
            }
            BatchOp::Rerun(rerun) => judged::BatchCall::Rerun(rerun.translate(names)),
            BatchOp::Skip { tenant, id, number } => {
                judged::BatchCall::Skip { tenant: tenant.translate(names), id: id.translate(names), number: *number }
            }
        }
    }
}

impl Translate<judged::BatchLimits> for BatchLimits {
    fn translate(&self, names: &mut Names) -> judged::BatchLimits {
        judged::BatchLimits {
            tasks: self.tasks.translate(names),
            bytes: self.bytes.translate(names),
            after_all: self.after_all.translate(names),
            depth: self.depth.translate(names),
            tenant_batches: self.tenant_batches.translate(names),
            tenant_tasks: self.tenant_tasks.translate(names),
            tenant_bytes: self.tenant_bytes.translate(names),
            idle_for: self.idle_for.translate(names),
            dormant_bytes: self.dormant_bytes.translate(names),
            dormant_tasks: self.dormant_tasks.translate(names),
            step: self.step.translate(names),
            kept_for: self.kept_for.translate(names),
        }
    }
}

impl Translate<judged::BatchLimit> for BatchLimit {
    fn translate(&self, _: &mut Names) -> judged::BatchLimit {
        match self {
            BatchLimit::Tasks => judged::BatchLimit::Tasks,
            BatchLimit::Bytes => judged::BatchLimit::Bytes,
            BatchLimit::TenantBatches => judged::BatchLimit::TenantBatches,
            BatchLimit::TenantTasks => judged::BatchLimit::TenantTasks,
            BatchLimit::TenantBytes => judged::BatchLimit::TenantBytes,
            BatchLimit::AfterAll => judged::BatchLimit::AfterAll,
            BatchLimit::Depth => judged::BatchLimit::Depth,
        }
    }
}
