//! Translates bulk operations.

use history::record as judged;
use queue::bulk::steps::Plan;
use queue::bulk::{BulkId, BulkKind, BulkState, Operation};
use queue::op::BulkStart;

use crate::record::names::Names;
use crate::record::translate::Translate;

impl Translate<u64> for BulkId {
    fn translate(&self, _: &mut Names) -> u64 {
        u64::from_le_bytes(*self.first_chunk().expect("16 bytes have 8"))
    }
}

impl Translate<judged::BulkState> for BulkState {
    fn translate(&self, _: &mut Names) -> judged::BulkState {
        match self {
            BulkState::Running => judged::BulkState::Running,
            BulkState::Stopped => judged::BulkState::Stopped,
            BulkState::Succeeded => judged::BulkState::Succeeded,
            BulkState::Failed => panic!("the requests of the simulator are valid"),
        }
    }
}

impl Translate<judged::BulkStart> for BulkStart<'_> {
    fn translate(&self, names: &mut Names) -> judged::BulkStart {
        let Plan { kind, filter, keep_attempts, priority, delay, reason, force, clears_saved, .. } =
            names.plans[&self.id].clone();
        judged::BulkStart {
            tenant: self.tenant.translate(names),
            commands: self.commands.translate(names),
            dry_run: self.dry_run,
            operation: self.id.translate(names),
            action: match kind {
                BulkKind::DeadRedrive => judged::BulkAction::Redrive {
                    keep_attempts,
                    delay: delay.0,
                    priority,
                    clears_saved,
                    readmits: self.is_checked,
                },
                BulkKind::DeadPurge => judged::BulkAction::PurgeDead,
                BulkKind::QueuePurge => judged::BulkAction::Purge,
                BulkKind::Cancel => judged::BulkAction::Cancel { reason: reason.as_str().translate(names), force },
            },
            states: filter.states.iter().map(|state| state.translate(names)).collect(),
            attempts: filter.attempts.map(|range| (*range.start() as u32, *range.end() as u32)),
            priority: filter.priority.map(|range| (*range.start() as u8, *range.end() as u8)),
            all: self.takes_all,
        }
    }
}

impl Translate<judged::Progress> for Operation {
    fn translate(&self, names: &mut Names) -> judged::Progress {
        judged::Progress {
            tenant: self.tenant.translate(names),
            steps: self.steps,
            processed: self.processed,
            changed: self.changed,
            skipped: self.skipped,
            samples: self.samples.translate(names),
            operation: self.id.translate(names),
            state: self.state.translate(names),
            expected: self.estimated_total,
        }
    }
}
