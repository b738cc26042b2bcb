//! Translates batches.

use history::record as judged;
use queue::batches::{AddTasks, BatchLimit, BatchLimits, BatchOp, IfFailed, NewPart, Report, When};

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
        }
    }
}

impl Translate<judged::Report> for Report {
    fn translate(&self, names: &mut Names) -> judged::Report {
        judged::Report {
            id: self.id.translate(names),
            number: self.number,
            task: self.task.translate(names),
            state: self.state.translate(names),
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
            other => panic!("no client of the simulator causes {other:?}"),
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
